//! Renders secrets and certificates from a real Vault with `lictor template`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use harness::{Process, binary::binary, eventually, ports, tools};
use serde_json::Value;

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
        command.args(arguments.split(' ')).env_clear().env("HOME", &self.dir);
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
