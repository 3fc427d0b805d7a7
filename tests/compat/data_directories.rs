//! Checks that this version reads the data directories of all released versions.
//!
//! `record_data_directory.py` has recorded each directory with the binary of its release, together
//! with that binary's responses. The keys below `early/` are in a Raft snapshot, and those below
//! `late/` are in later log entries. The other kinds of records are split in the same way.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use harness::{Process, binary::binary, fetch, ports, tools, within};
use http::Method;
use lictor_api::client::{Answer, Client, Config, Token};
use nix::sys::signal::Signal;
use rustls::{
    RootCertStore,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, UnixTime, pem::PemObject},
    server::WebPkiClientVerifier,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Builder;

const GOLDENS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/data-directories");
const DEADLINE: Duration = Duration::from_secs(60);
const NEW_KEY: &str = "/v1/kv/written-after-the-upgrade";

#[test]
fn level_0_opens() {
    check_directory_opens(0);
}

#[test]
fn level_8_opens() {
    check_directory_opens(8);
}

#[test]
fn level_9_opens() {
    check_directory_opens(9);
}

#[test]
fn level_16_opens() {
    check_directory_opens(16);
}

#[test]
fn level_17_opens() {
    check_directory_opens(17);
}

fn check_directory_opens(level: u32) {
    let directory = Directory::unpack(level);
    directory.assert_snapshot_lacks_late_keys();

    let mut server = directory.start_server();
    directory.assert_recorded_responses("the first start");
    assert_eq!(directory.send(Method::PUT, NEW_KEY, "1").text().trim(), "true");
    directory.assert_recorded_root_signs_leaf("web");
    server.signal(Signal::SIGTERM);
    server.wait(DEADLINE);

    // The first start may have converted the directory to the current format.
    let _server = directory.start_server();
    directory.assert_recorded_responses("the second start");
    assert_eq!(directory.send(Method::GET, &format!("{NEW_KEY}?raw"), "").text(), "1");
    directory.assert_recorded_root_signs_leaf("api");

    assert_start_needs_snapshot(level);
}

/// Shows that the log alone does not have the early records.
fn assert_start_needs_snapshot(level: u32) {
    let directory = Directory::unpack(level);
    for snapshot in directory.snapshots() {
        fs::remove_file(snapshot).unwrap();
    }
    let mut server = directory.launch_server();
    assert!(!server.wait(DEADLINE).success());
    assert!(server.log().contains("the raft log starts after one"), "{}", server.log());
}

/// The contents of `level-N.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Recording {
    /// The server's configuration, without ports.
    config: Value,
    /// The management token, which versions without ACLs ignore.
    token: String,
    responses: Vec<Response>,
}

/// The released version's response to a GET request.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    path: String,
    /// The request's token, unless it is the management token.
    token: Option<String>,
    status: u16,
    /// Absent for an error.
    body: Option<Value>,
}

/// A copy of a recorded data directory, with a configuration for free ports.
struct Directory {
    recording: Recording,
    http_port: u16,
    root: TempDir,
}

impl Directory {
    fn unpack(level: u32) -> Self {
        let path = format!("{GOLDENS}/level-{level}.json");
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let recording: Recording = serde_json::from_str(&text).unwrap();
        let root = tempfile::tempdir().unwrap();
        let archive = format!("{GOLDENS}/level-{level}.tar.gz");
        let target = root.path().to_str().unwrap();
        tools::must("tar", &["--no-same-owner", "-xzf", &archive, "-C", target]);

        // A single server replaces its stored Raft address when it starts on another port.
        let (mut config, http_port) = (recording.config.clone(), ports::free());
        config["ports"] = json!({
            "http": http_port, "dns": ports::free(), "grpc": ports::free(),
            "grpc_tls": ports::free(), "server": ports::free(), "serf_lan": ports::free(),
            "serf_wan": ports::free(),
        });
        fs::write(root.path().join("agent.json"), config.to_string()).unwrap();
        Self { recording, http_port, root }
    }

    fn snapshots(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.root.path().join("data/raft/snapshots")).unwrap();
        files.map(|file| file.unwrap().path()).collect()
    }

    fn launch_server(&self) -> Process {
        let mut command = Command::new(binary("lictor"));
        command.args(["agent", "-config-file=agent.json", "-data-dir=data"]);
        Process::start(command.current_dir(self.root.path()), &self.root.path().join("agent.log"))
    }

    fn start_server(&self) -> Process {
        let mut server = self.launch_server();
        let url = format!("http://127.0.0.1:{}/v1/agent/ready", self.http_port);
        within(DEADLINE, "the server to be ready", || {
            assert!(server.is_running(), "the server ended:\n{}", server.log());
            (fetch::get(&url) == "ready").then_some(())
        });
        // Otherwise an older snapshot and the log could hide that the newest one is unreadable.
        assert!(!server.log().contains("ignoring unusable snapshot"), "{}", server.log());
        server
    }

    fn send(&self, method: Method, path: &str, body: &'static str) -> Answer {
        self.send_with_token(&self.recording.token, method, path, body)
    }

    /// Sends a request. The query of `path` may have one parameter, without a value.
    fn send_with_token(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: &'static str,
    ) -> Answer {
        let (path, query) = match path.split_once('?') {
            Some((path, parameter)) => (path, vec![(parameter, "")]),
            None => (path, Vec::new()),
        };
        let address = format!("127.0.0.1:{}", self.http_port);
        let config = Config { address, token: Token::Acl(token.to_owned()), ..Config::default() };
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let _context = runtime.enter();
        let client = Client::new(config).unwrap();
        runtime.block_on(client.send(method, path, &query, body.into())).unwrap()
    }

    fn recorded_body(&self, path: &str) -> &Value {
        let found = self.recording.responses.iter().find(|response| response.path == path);
        found.and_then(|response| response.body.as_ref()).expect(path)
    }

    /// Shows that only the log has the late records. A snapshot is named after its last index.
    fn assert_snapshot_lacks_late_keys(&self) {
        let index = |path: &Path| path.file_stem()?.to_str()?.parse::<u64>().ok();
        let newest = self.snapshots().iter().filter_map(|path| index(path)).max().unwrap();
        for (prefix, is_in_snapshot) in [("early", true), ("late", false)] {
            let pairs = self.recorded_body(&format!("/v1/kv/{prefix}/?recurse"));
            for pair in pairs.as_array().unwrap() {
                let created = pair["CreateIndex"].as_u64().unwrap();
                assert_eq!(created <= newest, is_in_snapshot, "snapshot {newest} and {pair}");
            }
        }
    }

    fn assert_recorded_responses(&self, step: &str) {
        let mut found = Vec::new();
        for recorded in &self.recording.responses {
            let (path, status) = (&recorded.path, recorded.status);
            let token = recorded.token.as_ref().unwrap_or(&self.recording.token);
            let answer = self.send_with_token(token, Method::GET, path, "");
            if answer.status.as_u16() != status {
                found.push(format!("{path}: {} instead of {status}", answer.status));
            } else if let Some(body) = &recorded.body {
                found.extend(differences(path, body, &answer.json::<Value>().unwrap()));
            }
        }
        assert!(found.is_empty(), "the data differs after {step}:\n{}", found.join("\n"));
    }

    /// Shows that the CA's private key was read, which no response contains.
    fn assert_recorded_root_signs_leaf(&self, service: &str) {
        let mut roots = RootCertStore::empty();
        let root = &self.recorded_body("/v1/connect/ca/roots")["Roots"][0]["RootCert"];
        roots.add(certificates(root).remove(0)).unwrap();
        let provider = Arc::new(default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);

        let answer = self.send(Method::GET, &format!("/v1/agent/connect/ca/leaf/{service}"), "");
        let leaf: Value = answer.success().unwrap().json().unwrap();
        let chain = certificates(&leaf["CertPEM"]);
        let verifier = verifier.build().unwrap();
        verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).unwrap();
    }
}

fn certificates(pem: &Value) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_str().unwrap().as_bytes()).map(Result::unwrap).collect()
}

/// Describes the values of `recorded` that `actual` lacks or has changed. Objects may gain fields.
fn differences(place: &str, recorded: &Value, actual: &Value) -> Vec<String> {
    match (recorded, actual) {
        (Value::Object(recorded), Value::Object(actual)) => recorded
            .iter()
            .flat_map(|(name, value)| match actual.get(name) {
                Some(other) => differences(&format!("{place} .{name}"), value, other),
                None => vec![format!("{place} .{name}: missing instead of {value}")],
            })
            .collect(),
        (Value::Array(recorded), Value::Array(actual)) if recorded.len() == actual.len() => {
            let compare = |index: usize| {
                differences(&format!("{place} [{index}]"), &recorded[index], &actual[index])
            };
            (0..recorded.len()).flat_map(compare).collect()
        }
        _ if recorded == actual => Vec::new(),
        _ => vec![format!("{place}: {actual} instead of {recorded}")],
    }
}

#[test]
fn comparison_accepts_only_added_fields() {
    let recorded = json!([{"Key": "a", "Value": null}]);
    let count = |actual: Value| differences("/v1/kv/a", &recorded, &actual).len();
    assert_eq!(count(json!([{"Key": "a", "Value": null, "Flags": 0}])), 0);
    assert_eq!(count(json!([{"Key": "b", "Value": null}])), 1);
    assert_eq!(count(json!([{"Key": "a"}])), 1);
    assert_eq!(count(json!([{"Key": "a", "Value": null}, {"Key": "b"}])), 1);
}
