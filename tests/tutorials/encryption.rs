//! Encryption at rest: marked secrets stay out of all files, and keys can be added and rotated.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use harness::{Agent, Process, Vault, binary::binary, eventually, tools, within};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::text;

const MANAGEMENT_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000001";
const AGENT_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000002";
const RECOVERY_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000003";
const DNS_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000004";
const REPLICATION_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000005";
const SERVICE_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000006";
const QUERY_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000007";
const REVIEWER_JWT: &str = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJyZXZpZXdlciJ9.bWFya2Vy";
const LOGIN_JWT: &str = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJsb2dpbiJ9.bWFya2Vy";
const JWKS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
const KV_VALUE: &str = "marked-kv-value";

const GOSSIP_KEY: &[u8; 32] = b"gossip-key-marker-of-32-bytes-..";
const OLD_KEY: &[u8; 32] = b"old-encryption-key-of-32-bytes-.";
const NEW_KEY: &[u8; 32] = b"new-encryption-key-of-32-bytes-.";

/// Byte strings to search for, by name.
type Markers = BTreeMap<String, Vec<u8>>;

/// A server with ACLs, trace logging and an audit log.
struct Server {
    agent: Agent,
    dir: TempDir,
    /// Markers that a server without a key stores in plaintext.
    stored: Markers,
    /// Markers that no server may store.
    never_stored: Markers,
    /// API paths, each with a secret that its response must contain.
    readable: Vec<(&'static str, String)>,
    /// Numbers the services, so that no certificate comes from a cache.
    certificates: u32,
}

impl Server {
    fn start(keys: &[&[u8; 32]]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let agent = Agent::server(prepare_config(dir.path(), keys));
        let mut never_stored = Markers::new();
        for secret in [RECOVERY_TOKEN, DNS_TOKEN, REPLICATION_TOKEN, LOGIN_JWT] {
            never_stored.insert(secret.to_owned(), secret.into());
        }
        for (name, key) in [("gossip key", GOSSIP_KEY), ("old key", OLD_KEY), ("new key", NEW_KEY)]
        {
            never_stored.extend(encodings(name, key));
        }
        let stored = Markers::new();
        let server =
            Self { agent, dir, stored, never_stored, readable: Vec::new(), certificates: 0 };
        server.wait_for_token(MANAGEMENT_TOKEN);
        server
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn raft_dir(&self) -> PathBuf {
        self.agent.dir().join("data/raft")
    }

    fn get(&self, path: &str) -> String {
        self.agent.get(&format!("/v1/{path}?token={MANAGEMENT_TOKEN}"))
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Output {
        let url = self.agent.url(&format!("/v1/{path}"));
        let (header, body) = (format!("X-Consul-Token: {MANAGEMENT_TOKEN}"), body.to_string());
        tools::run(
            "curl",
            &["-sS", "--fail-with-body", "-X", method, "-H", &header, "-d", &body, &url],
        )
    }

    fn put(&self, path: &str, body: &Value) {
        assert_success(&self.send("PUT", path, body));
    }

    fn snapshot(&self, command: &str, name: &str) -> Output {
        self.agent.cli(&["snapshot", command, "-token", MANAGEMENT_TOKEN, &self.path(name)])
    }

    fn wait_for_token(&self, token: &str) {
        let path = format!("/v1/acl/token/self?token={token}");
        eventually("the token to resolve", || self.agent.get(&path).contains(token).then_some(()));
    }

    fn mark(&mut self, name: &str, secret: &str) {
        self.stored.insert(name.to_owned(), secret.into());
    }

    /// Returns a new certificate and its key, which becomes a marker.
    fn marked_key_pair(&mut self, name: &str) -> (String, String) {
        let flags = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                     -subj /CN=a.example -addext subjectAltName=DNS:a.example -keyout";
        let path = self.path("key.pem");
        let arguments: Vec<&str> = flags.split(' ').chain([path.as_str()]).collect();
        let certificate = tools::must("openssl", &arguments);
        let key = fs::read_to_string(&path).unwrap();
        self.mark(name, secret_line(&key));
        (format!("{certificate}\n"), key)
    }

    fn plant_tokens(&mut self) {
        let node = json!({ "NodeName": "node1", "Datacenter": "dc1" });
        self.put("acl/token", &json!({ "SecretID": AGENT_TOKEN, "NodeIdentities": [node] }));
        let web = json!({ "ServiceName": "web" });
        self.put("acl/token", &json!({ "SecretID": SERVICE_TOKEN, "ServiceIdentities": [web] }));
        for token in [MANAGEMENT_TOKEN, AGENT_TOKEN, SERVICE_TOKEN] {
            self.mark(token, token);
            let (name, hash) = (format!("hash of {token}"), digest(&SHA256, token.as_bytes()));
            self.never_stored.extend(encodings(&name, hash.as_ref()));
            self.stored.insert(name, msgpack_integers(hash.as_ref()));
        }

        let query = json!({ "Name": "web", "Token": QUERY_TOKEN, "Service": { "Service": "web" } });
        assert_success(&self.send("POST", "query", &query));
        self.mark("prepared query token", QUERY_TOKEN);
        self.readable.push(("query", QUERY_TOKEN.to_owned()));
    }

    fn plant_secrets(&mut self) {
        self.plant_tokens();
        self.put("kv/marked", &json!(KV_VALUE));
        self.readable.push(("kv/marked", BASE64_STANDARD.encode(json!(KV_VALUE).to_string())));

        let (certificate, key) = self.marked_key_pair("inline key");
        let entry = json!({
            "Kind": "inline-certificate", "Name": "edge",
            "Certificate": certificate, "PrivateKey": key,
        });
        self.put("config", &entry);
        self.readable.push(("config/inline-certificate/edge", secret_line(&key).to_owned()));

        // The agent refuses to dial its own port, so the login takes the error path.
        let method = json!({ "Name": "pods", "Type": "kubernetes", "Config": {
            "Host": format!("https://127.0.0.1:{}", self.agent.ports.grpc_tls),
            "CACert": certificate, "ServiceAccountJWT": REVIEWER_JWT,
        }});
        self.put("acl/auth-method", &method);
        self.mark("auth method credential", REVIEWER_JWT);
        self.readable.push(("acl/auth-method/pods", REVIEWER_JWT.to_owned()));
        let login = json!({ "AuthMethod": "pods", "BearerToken": LOGIN_JWT }).to_string();
        tools::must("curl", &["-sS", "-d", &login, &self.agent.url("/v1/acl/login")]);

        let jwks = BASE64_STANDARD.encode(JWKS);
        let provider = json!({
            "Kind": "jwt-provider", "Name": "issuer", "JSONWebKeySet": { "Local": { "JWKS": jwks } },
        });
        self.put("config", &provider);
        self.mark("local JWKS", &jwks);
        self.readable.push(("config/jwt-provider/issuer", jwks));

        let (certificate, key) = self.marked_key_pair("listener key");
        let changes = json!({ "Cluster": "east", "Updated": [{
            "Key": { "Kind": "Secret", "Name": { "Namespace": "shop", "Name": "tls" } },
            "Digest": "d1",
            "Record": { "Certificate": { "Certificate": certificate, "PrivateKey": key } },
        }]});
        self.put("internal/gateway-records", &changes);

        let (_, key) = self.marked_key_pair("CA key");
        let ca = json!({ "Provider": "consul", "Config": { "PrivateKey": key } });
        self.put("connect/ca/configuration", &ca);
        // Also matches the keys that the server generates.
        self.mark("any private key", "BEGIN PRIVATE KEY");
    }

    /// Creates a root in a new mount. The token `hidden` selects the stored token.
    fn use_vault(&self, vault: &Vault, token: &str, mount: &str) {
        let config = json!({ "Address": vault.address, "Token": token, "RootPKIPath": mount });
        self.put("connect/ca/configuration", &json!({ "Provider": "vault", "Config": config }));
    }

    fn assert_secrets_work(&mut self) {
        for token in [MANAGEMENT_TOKEN, AGENT_TOKEN, SERVICE_TOKEN] {
            self.wait_for_token(token);
        }
        for (path, secret) in &self.readable {
            let response = self.get(path);
            assert!(response.contains(secret.as_str()), "{path}: {response}");
        }
        self.certificates += 1;
        let path = format!("agent/connect/ca/leaf/service-{}", self.certificates);
        eventually("a certificate", || self.get(&path).contains("BEGIN CERTIFICATE").then_some(()));
    }

    fn force_raft_snapshot(&self) {
        let index = |name: &str| -> u64 {
            let agent: Value = serde_json::from_str(&self.get("agent/self")).unwrap();
            agent["Stats"]["raft"][name].as_str().unwrap().parse().unwrap()
        };
        let last_write = index("last_log_index");
        within(Duration::from_secs(30), "a Raft snapshot", || {
            self.put("kv/filler", &json!(index("last_log_index")));
            (index("last_snapshot_index") > last_write).then_some(())
        });
    }

    fn unpack(&self, name: &str) -> PathBuf {
        let target = self.path(&format!("{name}.unpacked"));
        fs::create_dir(&target).unwrap();
        tools::must("tar", &["-xzf", &self.path(name), "-C", &target]);
        target.into()
    }

    fn assert_no_secret_in(&self, path: &Path) {
        let found = [find(&self.stored, path), find(&self.never_stored, path)].concat();
        assert!(found.is_empty(), "{} contains {found:?}", path.display());
    }

    /// Saves `archive`, and searches it, the Raft log and a new Raft snapshot.
    fn check_storage(&self, archive: &str, is_sealed: bool) {
        self.force_raft_snapshot();
        assert_success(&self.snapshot("save", archive));
        let raft = self.raft_dir();
        for path in [raft.join("log"), raft.join("snapshots"), self.unpack(archive)] {
            if is_sealed {
                self.assert_no_secret_in(&path);
            } else {
                let all: Vec<String> = self.stored.keys().cloned().collect();
                assert_eq!(find(&self.stored, &path), all, "{}", path.display());
            }
        }
        assert_eq!(contains_text(&raft, KV_VALUE), !is_sealed);
        for command in ["inspect", "decode"] {
            assert_success(&self.agent.cli(&["snapshot", command, &self.path(archive)]));
        }
    }

    /// Also searches the log, because the next start overwrites it.
    fn stop(&mut self) {
        self.agent.stop();
        self.assert_no_secret_in(&self.agent.dir().join("agent.log"));
    }

    fn set_keys(&self, keys: &[&[u8; 32]]) {
        self.agent.write_config("01-test.json", &prepare_config(self.dir.path(), keys));
    }

    fn restart(&mut self, keys: &[&[u8; 32]]) {
        self.stop();
        self.set_keys(keys);
        self.agent.restart();
        self.assert_secrets_work();
    }

    fn restore(&mut self, archive: &str) {
        self.put("kv/marked", &json!("changed"));
        assert_success(&self.snapshot("restore", archive));
        self.assert_secrets_work();
    }

    /// Waits until the Raft files use a single key other than `previous`, and returns its ID.
    fn wait_until_sealed(&self, previous: &str) -> String {
        within(Duration::from_secs(60), "sealing to finish", || {
            let keys = fs::read_to_string(self.raft_dir().join("keys")).ok()?;
            let id = keys.trim();
            let report = text(&self.agent.cli(&["doctor", "-token", MANAGEMENT_TOKEN]));
            let is_finished = !report.contains("has not finished sealing");
            (is_finished && id.len() == 16 && id != previous).then(|| id.to_owned())
        })
    }

    fn assert_start_fails(&self, keys: &[&[u8; 32]], missing_id: &str) {
        self.set_keys(keys);
        let before = read_files(&self.raft_dir());
        let dir = self.agent.dir().display();
        let (config, data) =
            (format!("-config-dir={dir}/consul.d"), format!("-data-dir={dir}/data"));
        let flags = ["agent", "-server", "-bootstrap-expect=1", "-bind=127.0.0.1", &config, &data];
        assert_key_is_missing(&self.agent.cli(&flags), missing_id);
        let is_unchanged = read_files(&self.raft_dir()) == before;
        assert!(is_unchanged, "the failed start changed the Raft files");
    }

    fn assert_restore_fails(&self, archive: &str, missing_id: &str) {
        self.put("kv/newer", &json!("value"));
        let before = self.get("kv/newer");
        assert_key_is_missing(&self.snapshot("restore", archive), missing_id);
        assert_eq!(self.get("kv/newer"), before);
    }
}

/// Writes the key file, if there are keys, and returns the server's configuration.
fn prepare_config(dir: &Path, keys: &[&[u8; 32]]) -> Value {
    let mut config = json!({
        "log_level": "trace",
        "encrypt": BASE64_STANDARD.encode(GOSSIP_KEY),
        "raft_snapshot_threshold": 16,
        "raft_snapshot_interval": "0s",
        "audit": { "enabled": true, "sink": { "file": { "path": dir.join("audit/audit.json") } } },
        "acl": { "enabled": true, "default_policy": "deny", "tokens": {
            "initial_management": MANAGEMENT_TOKEN, "agent": AGENT_TOKEN, "dns": DNS_TOKEN,
            "agent_recovery": RECOVERY_TOKEN, "replication": REPLICATION_TOKEN,
        }},
    });
    if !keys.is_empty() {
        let lines: Vec<String> = keys.iter().map(|key| BASE64_STANDARD.encode(key)).collect();
        let path = dir.join("encryption.key");
        fs::write(&path, lines.join("\n")).unwrap();
        config["connect"] = json!({ "ca_encryption_key_file": path });
    }
    config
}

/// Returns a line that is unique to a P-256 key. A single line also matches in escaped JSON.
fn secret_line(pem: &str) -> &str {
    pem.lines().nth(2).unwrap()
}

/// Returns the forms in which a binary secret could be written.
fn encodings(name: &str, bytes: &[u8]) -> [(String, Vec<u8>); 4] {
    let hex = bytes.iter().flat_map(|byte| format!("{byte:02x}").into_bytes()).collect();
    [
        (format!("{name}, raw"), bytes.to_vec()),
        (format!("{name}, hex"), hex),
        (format!("{name}, base64"), BASE64_STANDARD.encode(bytes).into_bytes()),
        (format!("{name}, debug format"), format!("{bytes:?}").into_bytes()),
    ]
}

/// Encodes the elements of a byte array as the state does.
fn msgpack_integers(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().flat_map(|&byte| if byte < 0x80 { vec![byte] } else { vec![0xcc, byte] }).collect()
}

/// Reads a file or a directory tree. Skips the files that a running server deletes meanwhile.
fn read_files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| read_files(&entry.unwrap().path())).collect(),
        Err(_) => fs::read(path).into_iter().map(|bytes| (path.to_owned(), bytes)).collect(),
    }
}

/// Returns the names of the markers that occur in the files at `path`.
fn find(markers: &Markers, path: &Path) -> Vec<String> {
    let files: Vec<Vec<u8>> = read_files(path).into_values().collect();
    assert!(!files.is_empty(), "{} has no files", path.display());
    // Skipping preallocated space keeps the search fast in a debug build.
    let blocks = files.iter().flat_map(|file| file.chunks(4096));
    let bytes = blocks.filter(|block| **block != [0_u8; 4096]).collect::<Vec<_>>().concat();
    let occurs = |marker: &[u8]| bytes.windows(marker.len()).any(|window| window == marker);
    let found = markers.iter().filter(|(_, marker)| occurs(marker.as_slice()));
    found.map(|(name, _)| name.clone()).collect()
}

fn contains_text(path: &Path, wanted: &str) -> bool {
    !find(&Markers::from([(String::new(), wanted.as_bytes().to_vec())]), path).is_empty()
}

#[track_caller]
fn assert_success(output: &Output) {
    assert!(output.status.success(), "{}", text(output));
}

#[track_caller]
fn assert_key_is_missing(output: &Output, id: &str) {
    let message = text(output);
    assert!(!output.status.success(), "{message}");
    assert!(message.contains(&format!("the encryption key {id} is missing")), "{message}");
}

/// Plants all markers, and searches the storage with the built-in CA and then with Vault.
fn plant_and_check_storage(server: &mut Server, vault: &Vault, is_sealed: bool) {
    server.plant_secrets();
    server.assert_secrets_work();
    server.check_storage("builtin.snap", is_sealed);

    // Vault's intermediate replaces the marked CA key in the state.
    let ca_key = server.stored.remove_entry("CA key");
    server.use_vault(vault, Vault::ROOT_TOKEN, "first");
    server.mark("Vault token", Vault::ROOT_TOKEN);
    server.check_storage("vault.snap", is_sealed);
    server.stored.extend(ca_key);
}

/// The control, which shows that the search can find each marker.
#[test]
fn server_without_a_key_stores_every_marker() {
    let vault = Vault::start();
    plant_and_check_storage(&mut Server::start(&[]), &vault, false);
}

#[test]
fn no_secret_reaches_raft_files_archives_logs_or_debug_bundle() {
    let vault = Vault::start();
    let mut server = Server::start(&[OLD_KEY]);
    let mut command = Command::new(binary("lictor"));
    command.args(["debug", "-duration=10s", "-interval=5s", "-token", MANAGEMENT_TOKEN]);
    command.args(["-http-addr", &server.agent.url(""), "-output", &server.path("debug")]);
    let mut debug = Process::start(&mut command, &server.dir.path().join("debug.log"));
    eventually("the log capture to start", || {
        server.agent.process.log().contains("/v1/agent/monitor").then_some(())
    });

    plant_and_check_storage(&mut server, &vault, true);
    server.restore("vault.snap");
    server.use_vault(&vault, "hidden", "restored");
    assert!(debug.wait(Duration::from_secs(60)).success(), "{}", debug.log());
    server.restart(&[OLD_KEY]);
    server.use_vault(&vault, "hidden", "restarted");
    server.restore("builtin.snap");
    server.restart(&[OLD_KEY]);
    server.stop();

    server.assert_no_secret_in(&server.raft_dir());
    for path in [server.dir.path().join("audit"), server.unpack("debug.tar.gz")] {
        assert!(contains_text(&path, "/v1/acl/token"), "{} lacks the writes", path.display());
        assert!(!contains_text(&path, KV_VALUE), "{} has a KV value", path.display());
        server.assert_no_secret_in(&path);
    }
}

#[test]
fn existing_data_survives_sealing_and_key_rotation() {
    let mut server = Server::start(&[]);
    server.plant_secrets();
    server.check_storage("plaintext.snap", false);

    server.restart(&[OLD_KEY]);
    let old_id = server.wait_until_sealed("plaintext");
    server.assert_no_secret_in(&server.raft_dir());
    server.check_storage("old.snap", true);

    server.restart(&[OLD_KEY, NEW_KEY]);
    server.restart(&[NEW_KEY, OLD_KEY]);
    server.wait_until_sealed(&old_id);
    server.restart(&[NEW_KEY]);
    server.assert_restore_fails("old.snap", &old_id);

    server.restart(&[NEW_KEY, OLD_KEY]);
    server.restore("old.snap");
    server.restore("plaintext.snap");
    server.check_storage("new.snap", true);
}

#[test]
fn missing_or_wrong_key_stops_a_start_and_a_restore() {
    let mut server = Server::start(&[OLD_KEY]);
    server.plant_secrets();
    let id = server.wait_until_sealed("plaintext");
    assert_success(&server.snapshot("save", "sealed.snap"));
    for (key, is_reported) in [(OLD_KEY, false), (NEW_KEY, true)] {
        server.set_keys(&[key]);
        let report = text(&server.agent.cli(&["doctor", "-token", MANAGEMENT_TOKEN]));
        assert_eq!(report.contains("cannot restart"), is_reported, "{report}");
    }
    server.stop();

    for keys in [Vec::new(), vec![NEW_KEY]] {
        server.assert_start_fails(&keys, &id);
        let other = Server::start(&keys);
        fs::copy(server.path("sealed.snap"), other.path("sealed.snap")).unwrap();
        other.assert_restore_fails("sealed.snap", &id);
    }

    server.set_keys(&[OLD_KEY]);
    server.agent.restart();
    server.assert_secrets_work();
}
