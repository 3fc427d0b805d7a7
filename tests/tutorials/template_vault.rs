//! Renders secrets and certificates from a real Vault with `lictor template`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use harness::{Process, binary::binary, eventually, ports, tools, within};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Value, json};

use crate::template_inputs::Renderer;

const ROOT_TOKEN: &str = "root-token";
/// Lifetime of the tokens whose renewal is tested.
const TOKEN_TTL: Duration = Duration::from_secs(4);

/// A Vault server in dev mode, which has a KV version 2 engine at `secret/`.
struct DevVault {
    program: PathBuf,
    address: String,
    dir: PathBuf,
    _process: Process,
}

impl DevVault {
    fn start(dir: &Path) -> Self {
        // Vault also listens on the next port.
        let (program, listen) = (tools::vault(), format!("127.0.0.1:{}", ports::consecutive(2)));
        let mut server = Command::new(&program);
        server.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id", ROOT_TOKEN]);
        server.args(["-dev-listen-address", &listen]).env("HOME", dir);
        let process = Process::start(&mut server, &dir.join("vault.log"));
        eventually("Vault to start", || process.log().contains("Root Token: ").then_some(()));
        let address = format!("http://{listen}");
        Self { program, address, dir: dir.to_owned(), _process: process }
    }

    /// Runs a command of Vault's CLI as root, and returns its output.
    fn cli(&self, arguments: &str) -> String {
        let mut command = Command::new(&self.program);
        command
            .args(arguments.split(' '))
            .current_dir(&self.dir)
            .env_clear()
            .env("HOME", &self.dir);
        command.env("VAULT_ADDR", &self.address).env("VAULT_TOKEN", ROOT_TOKEN);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Returns the command that renders `text` to the file `name`.
    fn template_command(&self, token: &str, name: &str, text: &str) -> Command {
        fs::write(self.dir.join(format!("{name}.ctmpl")), text).unwrap();
        let mut command = Command::new(binary("lictor"));
        command.args(["template", "-log-level=trace", &format!("-template={name}.ctmpl:{name}")]);
        command.current_dir(&self.dir).env_clear();
        command.env("VAULT_ADDR", &self.address).env("VAULT_TOKEN", token);
        command
    }

    fn write_policy(&self, name: &str, path: &str, capabilities: &str) {
        let rule = format!("path {path:?} {{ capabilities = [{capabilities}] }}");
        fs::write(self.dir.join("policy.hcl"), rule).unwrap();
        self.cli(&format!("policy write {name} policy.hcl"));
    }

    /// Mounts an auth method at `kubernetes/` with the role `app`, and returns a JWT for that role.
    /// The JWT method accepts the same login request as the Kubernetes method.
    fn enable_login(&self, role_settings: &str) -> String {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        fs::write(self.dir.join("issuer.pem"), key.public_key_pem()).unwrap();
        self.cli("auth enable -path=kubernetes jwt");
        let config = "jwt_validation_pubkeys=@issuer.pem jwt_supported_algs=ES256";
        self.cli(&format!("write auth/kubernetes/config {config}"));
        let role = "role_type=jwt user_claim=sub bound_audiences=vault";
        self.cli(&format!("write auth/kubernetes/role/app {role} {role_settings}"));
        let claims = json!({"sub": "app", "aud": "vault", "iat": 1, "exp": 4_000_000_000_u64});
        let encode = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
        let signed = format!("{}.{}", encode(&json!({"alg": "ES256"})), encode(&claims));
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der());
        let signature = key.unwrap().sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
    }

    fn render_once(&self, name: &str, text: &str) -> String {
        let output = self.template_command(ROOT_TOKEN, name, text).arg("-once").output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{log}");
        assert!([ROOT_TOKEN, "plum", "PRIVATE KEY"].iter().all(|it| !log.contains(it)), "{log}");
        fs::read_to_string(self.dir.join(name)).unwrap()
    }
}

#[test]
#[ignore = "needs micromamba and a download of Vault"]
fn renders_and_renews_vault_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let vault = DevVault::start(dir.path());
    vault.cli("secrets enable -path=old -version=1 kv");
    vault.cli("write old/app word=plum");
    vault.cli("secrets enable pki");
    vault.cli("write pki/root/generate/internal common_name=root ttl=24h key_type=ec");
    vault.cli("write pki/roles/app allow_any_name=true key_type=ec ttl=1h");
    vault.cli("kv put secret/app word=pear");

    let write = vault.render_once("write", "{{(secret `secret/app` `word=fig`).Data.version}}");
    assert_eq!(write, "2");
    let text = "{{(secret `old/app`).Data.word}} {{(secret `secret/app`).Data.data.word}} \
        {{(secret `secret/data/app?version=1`).Data.data.word}} {{secrets `secret/`}}";
    assert_eq!(vault.render_once("kv", text), "plum fig pear [app]");

    let text = "{{with pkiCert `pki/issue/app` `common_name=app`}}{{.Cert}}{{.Key}}{{.CA}}{{end}}";
    let bundle = vault.render_once("bundle", text);
    assert_eq!(bundle.matches("-----BEGIN ").count(), 3);
    assert_eq!(vault.render_once("bundle", text), bundle);

    // The process renews its own token, and the token that its template creates.
    let ttl = format!("ttl={}s", TOKEN_TTL.as_secs());
    let own = vault.cli(&format!("token create -field=token -{ttl}"));
    let text = format!("{{{{(secret `auth/token/create` `{ttl}`).Auth.ClientToken}}}}");
    let mut command = vault.template_command(&own, "token", &text);
    let renderer = Process::start(&mut command, &dir.path().join("template.log"));
    let read_token = || fs::read_to_string(dir.path().join("token")).ok();
    let (created, started) = (eventually("the created token", read_token), Instant::now());
    eventually("the first lifetime to end", || (started.elapsed() > TOKEN_TTL).then_some(()));
    assert_eq!(read_token().unwrap(), created);
    for token in [&own, &created] {
        let lookup = vault.cli(&format!("token lookup -format=json {token}"));
        let lookup: Value = serde_json::from_str(&lookup).unwrap();
        assert!(lookup["data"]["last_renewal"].is_string(), "{}", renderer.log());
        assert!(!renderer.log().contains(token.as_str()));
    }
}

#[test]
#[ignore = "needs micromamba and a download of Vault"]
fn merges_slashes_reads_plain_responses_and_hides_arguments() {
    let dir = tempfile::tempdir().unwrap();
    let vault = DevVault::start(dir.path());
    vault.cli("kv put secret/apps/shop word=fig");
    let text = "{{(secret `secret//apps//shop`).Data.data.word}} {{secrets `secret//apps`}} \
        {{(secret `sys/health`).Data.sealed}}";
    assert_eq!(vault.render_once("paths", text), "fig [shop] false");

    // Vault quotes the excessive TTL in a warning.
    let text = "{{(secret `auth/token/create` `ttl=999999h`).Auth.Renewable}}";
    let mut command = vault.template_command(ROOT_TOKEN, "warning", text);
    let log = String::from_utf8(command.arg("-once").output().unwrap().stderr).unwrap();
    assert!(log.contains("warnings from Vault are hidden") && !log.contains("999999"), "{log}");

    let text = "{{secret `auth/token/create` `ttl=plum`}}";
    let mut command = vault.template_command(ROOT_TOKEN, "error", text);
    let log = String::from_utf8(command.arg("-once").output().unwrap().stderr).unwrap();
    assert!(log.contains("with status 400") && !log.contains("plum"), "{log}");
}

#[test]
#[ignore = "needs micromamba and a download of Vault"]
fn deleted_or_denied_secret_does_not_block_other_inputs() {
    let dir = tempfile::tempdir().unwrap();
    let vault = DevVault::start(dir.path());
    for name in ["denied", "destroyed", "live", "removed", "soft"] {
        vault.cli(&format!("kv put secret/{name} word={name}"));
    }
    vault.write_policy("all", "secret/*", r#""read", "list""#);
    let token = vault.cli("token create -field=token -policy=all -policy=later");
    let text = "{{range split ` ` `denied destroyed live removed soft`}}\
        {{with (secret (print `secret/` .)).Data.data}}{{.word}}{{else}}nil{{end}} {{end}}\
        {{len (secrets `secret`)}}";
    let mut command = vault.template_command(&token, "out", text);
    command.args(["-log-level=warn", "-vault-default-lease-duration=1s"]);
    let renderer = Renderer::start(&mut command, dir.path());
    renderer.wait_for_output("denied destroyed live removed soft 5");

    vault.write_policy("later", "secret/data/denied", r#""deny""#);
    vault.cli("kv destroy -versions=1 secret/destroyed");
    vault.cli("kv metadata delete secret/removed");
    vault.cli("kv delete secret/soft");
    for name in ["denied", "removed", "soft"] {
        renderer.wait_for_log(&format!("secret/{name}: "));
    }
    vault.cli("kv put secret/live word=new");
    renderer.wait_for_output("denied nil new removed soft 4");
    let log = renderer.process.log();
    assert_eq!(log.matches("keeping its last value").count(), 3, "{log}");
}

#[test]
#[ignore = "needs micromamba and a download of Vault"]
fn leased_secret_is_replaced_before_its_login_expires() {
    let dir = tempfile::tempdir().unwrap();
    let vault = DevVault::start(dir.path());
    vault.write_policy("app", "auth/token/create", r#""update""#);
    let jwt = vault.enable_login("token_policies=app token_ttl=20s token_max_ttl=25s");
    // Vault revokes a child token together with its parent, long before its own lease ends.
    let text = "{{(secret `auth/token/create` `ttl=1h`).Auth.ClientToken}}";
    let mut command = vault.template_command("", "out", text);
    command.env("VAULT_K8S_AUTH_ROLE_NAME", "app").env("VAULT_K8S_SERVICE_ACCOUNT_TOKEN", &jwt);
    let renderer = Renderer::start(&mut command, dir.path());
    let first =
        eventually("the first token", || Some(renderer.output()).filter(|it| !it.is_empty()));
    let second = within(Duration::from_secs(60), "a new token", || {
        Some(renderer.output()).filter(|token| *token != first)
    });
    vault.cli(&format!("token lookup {second}"));
    let log = renderer.process.log();
    assert!(!log.contains("permission denied") && !log.contains(&jwt), "{log}");
}

#[test]
#[ignore = "needs micromamba and a download of Vault"]
fn secret_in_the_name_of_another_input_is_hidden() {
    let dir = tempfile::tempdir().unwrap();
    let vault = DevVault::start(dir.path());
    vault.cli("kv put secret/shop word=plum");
    let text = "{{with secret `secret/shop`}}{{file (print `users/` .Data.data.word)}}{{end}}";
    let renderer =
        Renderer::start(&mut vault.template_command(ROOT_TOKEN, "out", text), dir.path());
    renderer.wait_for_log("file users/[hidden]: failed");
    renderer.wait_for_log("waiting for file users/[hidden]");
    let log = renderer.process.log();
    assert!(!log.contains("plum"), "{log}");
}
