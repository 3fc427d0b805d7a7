use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use lictor_config::RuntimeConfig;
use lictor_transport::tls::role::{self, Role};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    InitCommand,
    add::wan_hosts,
    files::{GeneratedFile, extend_directory},
};
use crate::go_flags::parse;

fn init(dir: &Path, flags: &str) -> anyhow::Result<String> {
    let mut words: Vec<&str> = flags.split_whitespace().collect();
    words.push(dir.to_str().unwrap());
    parse::<InitCommand>(&words)?.execute()
}

fn cluster(flags: &str) -> (TempDir, PathBuf) {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("cluster");
    init(&dir, flags).unwrap();
    (temp, dir)
}

fn read(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap()
}

fn config(dir: &Path, folder: &str) -> Value {
    serde_json::from_str(&read(&dir.join(folder), "agent.json")).unwrap()
}

fn load(dir: &Path, folder: &str) -> RuntimeConfig {
    let mut source = lictor_config::files::load(&[dir.join(folder)], None).unwrap();
    source.bind_addr = Some("127.0.0.1".to_owned());
    lictor_config::build(source, false, Vec::new()).unwrap()
}

fn certificate(dir: &Path, folder: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(dir.join(folder).join("cert.pem")).unwrap()
}

fn has_name(dir: &Path, folder: &str, name: &str) -> bool {
    let der = certificate(dir, folder);
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).unwrap();
    let names = parsed.subject_alternative_name().unwrap().unwrap();
    names.value.general_names.contains(&x509_parser::extensions::GeneralName::DNSName(name))
}

/// Returns all paths below `dir` with their contents, and checks that they are private.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        if path.is_dir() {
            found.extend(snapshot(&path));
        }
        let text = fs::read_to_string(&path).unwrap_or_default();
        found.insert(path, text);
    }
    found
}

fn assert_rejected(dir: &Path, flags: &str, message: &str) {
    let before = snapshot(dir);
    let error = format!("{:#}", init(dir, flags).unwrap_err());
    assert!(error.contains(message), "{flags}: {error}");
    assert_eq!(snapshot(dir), before, "{flags}");
}

#[test]
fn new_cluster_uses_defaults() {
    let (_temp, dir) = cluster("");
    assert_eq!(load(&dir, "server-1").datacenter, "dc1");
    assert_eq!(config(&dir, "server-1")["bootstrap_expect"], 1);
    assert!(config(&dir, "server-1")["security"].is_null());
    assert!(has_name(&dir, "server-1", "server-1.server.dc1.consul"));
    assert!(!dir.join("client-1").exists());
}

fn assert_has_quotas_and_short_certificates(dir: &Path, folder: &str) {
    let server = load(dir, folder);
    assert_eq!(server.connect.ca.leaf_cert_ttl.0.as_secs(), 24 * 3600);
    assert_eq!((server.limits.quotas.kv_bytes, server.limits.quotas.nodes), (64 << 20, 10_000));
}

#[test]
fn servers_have_quotas_and_short_certificates_with_any_profile_flag() {
    for flags in ["", "-profile consul", "-profile strict"] {
        let (_temp, dir) = cluster(flags);
        assert_has_quotas_and_short_certificates(&dir, "server-1");
        assert!(config(&dir, "server-1")["security"].is_null(), "{flags}");
    }
}

#[test]
fn extends_directory_with_security_profile_and_without_quotas() {
    let (_temp, dir) = cluster("-retry-join a");
    let mut primary = config(&dir, "server-1");
    primary.as_object_mut().unwrap().remove("limits");
    primary["connect"].as_object_mut().unwrap().remove("ca_config");
    primary["security"] =
        json!({ "profile": "strict", "except": ["entry-share"], "mesh_gateways": ["border"] });
    fs::write(dir.join("server-1/agent.json"), primary.to_string()).unwrap();

    init(&dir, "-add-client web -profile strict").unwrap();
    init(&dir, "-add-datacenter dc2 -retry-join b").unwrap();
    assert!(config(&dir, "web")["security"].is_null());
    assert_eq!(config(&dir, "dc2-server-1")["security"], json!({ "mesh_gateways": ["border"] }));
    assert_has_quotas_and_short_certificates(&dir, "dc2-server-1");
}

#[test]
fn added_client_matches_initial_client() {
    let (_temp, dir) = cluster("-clients 1 -datacenter East -domain mesh -retry-join 10.0.0.1");
    let printed = init(&dir, "-add-client web_1").unwrap();
    let (added, mut expected) = (config(&dir, "web_1"), config(&dir, "client-1"));
    let token = added["acl"]["tokens"]["agent"].as_str().unwrap();
    assert_ne!(expected["acl"]["tokens"]["agent"], token);
    expected["node_name"] = json!("web_1");
    expected["acl"]["tokens"]["agent"] = json!(token);
    assert_eq!(added, expected);
    assert_eq!(load(&dir, "web_1").datacenter, "east");
    assert_eq!(snapshot(&dir.join("web_1")).len(), 4);
    assert!(has_name(&dir, "web_1", "client.east.mesh"));
    assert_eq!(role::of_certificates(&[certificate(&dir, "web_1")], "mesh"), Role::Client);
    let script = read(&dir, "web_1-tokens.sh");
    assert!(script.contains(token) && script.contains("-node-identity web_1:east"), "{script}");
    assert!(!printed.contains(token) && printed.contains("gossip key"), "{printed}");
}

#[test]
fn added_datacenter_is_a_secondary() {
    let (_temp, dir) = cluster("-retry-join 10.0.0.1:8301");
    let printed =
        init(&dir, "-add-datacenter DC2 -servers 3 -clients 1 -retry-join 10.1.0.1").unwrap();
    let (primary, server) = (config(&dir, "server-1"), config(&dir, "dc2-server-3"));
    assert!(load(&dir, "dc2-server-3").is_secondary_server());
    assert!(has_name(&dir, "dc2-server-3", "server.dc2.consul"));
    assert!(has_name(&dir, "dc2-server-3", "dc2-server-3.server.dc2.consul"));
    assert_eq!(server["retry_join_wan"], json!(["10.0.0.1"]));
    assert_eq!(server["bootstrap_expect"], 3);
    assert_eq!(server["acl"]["enable_token_replication"], true);
    for key in ["encrypt", "security", "limits", "connect", "default_intention_policy", "tls"] {
        assert_eq!(server[key], primary[key], "{key}");
    }
    assert!(!server.to_string().contains("initial_"));
    let key = |folder: &str| read(&dir.join(folder), "ca-encryption.key");
    assert_eq!(key("dc2-server-1"), key("dc2-server-3"));
    assert_ne!(key("dc2-server-1"), key("server-1"));
    let script = read(&dir, "dc2-tokens.sh");
    assert_eq!(script.matches("-secret ").count(), 5);
    for kind in ["agent", "replication"] {
        let secret = server["acl"]["tokens"][kind].as_str().unwrap();
        assert!(script.contains(secret) && !printed.contains(secret), "{kind}");
    }

    init(&dir, "-add-client web-1 -datacenter dc2").unwrap();
    for folder in ["dc2-client-1", "web-1"] {
        assert_eq!(load(&dir, folder).primary_datacenter, "dc1");
        assert_eq!(config(&dir, folder)["retry_join"], json!(["10.1.0.1"]));
        assert!(config(&dir, folder)["acl"]["tokens"]["replication"].is_null());
        assert!(has_name(&dir, folder, "client.dc2.consul"));
        assert_eq!(snapshot(&dir.join(folder)).len(), 4);
    }
}

#[test]
fn cluster_without_retry_join_needs_addresses() {
    let (_temp, dir) = cluster("");
    assert_rejected(&dir, "-add-client web", "add -retry-join with");
    assert_rejected(&dir, "-add-datacenter dc2 -retry-join b", "add -retry-join-wan with");
    init(&dir, "-add-client web -retry-join a").unwrap();
    assert_eq!(config(&dir, "web")["retry_join"], json!(["a"]));
    init(&dir, "-add-datacenter dc2 -retry-join b -retry-join-wan a:9302").unwrap();
    assert_eq!(config(&dir, "dc2-server-1")["retry_join_wan"], json!(["a:9302"]));
}

#[test]
fn reads_files_with_bom_and_crlf() {
    let (_temp, dir) = cluster("-retry-join a");
    for file in ["server-1/agent.json", "ca/consul-agent-ca.pem", "ca/consul-agent-ca-key.pem"] {
        let text = read(&dir, file).replace('\n', "\r\n");
        fs::write(dir.join(file), format!("\u{feff}{text}")).unwrap();
    }
    init(&dir, "-add-client web").unwrap();
    assert!(has_name(&dir, "web", "client.dc1.consul"));
}

#[test]
fn rejects_bad_input_without_changes() {
    let (_temp, dir) = cluster("-clients 1 -retry-join a");
    init(&dir, "-add-datacenter dc2 -retry-join b").unwrap();
    init(&dir, "-add-client web-server-1").unwrap();
    for (flags, message) in [
        ("", "cluster exists already"),
        ("-add-client client-1", "client-1 exists already"),
        ("-add-client dc2", "dc2-tokens.sh exists already"),
        ("-add-client ca", "\"ca\" is reserved"),
        ("-add-client server-2", "\"server-2\" is reserved"),
        ("-add-client Web", "\"Web\" is not a valid name"),
        ("-add-client web-", "not a valid name"),
        ("-add-client ../web", "not a valid name"),
        ("-add-client a -datacenter web", "no datacenter \"web\"; choose one of dc1, dc2,"),
        ("-add-client a -add-datacenter dc3", "Cannot use both"),
        ("-add-client a -servers 1", "-servers has no effect"),
        ("-add-client a -clients 0", "-clients has no effect"),
        ("-add-client a -domain consul", "-domain has no effect"),
        ("-add-client a -retry-join-wan a", "-retry-join-wan has no effect"),
        ("-retry-join-wan a", "-retry-join-wan has no effect"),
        ("-add-datacenter dc3 -datacenter dc1", "-datacenter has no effect"),
        ("-add-datacenter dc3", "needs -retry-join"),
        ("-add-datacenter dc.3 -retry-join c", "not a valid name"),
        ("-add-datacenter dc1 -retry-join c", "already has the datacenter \"dc1\""),
        ("-add-datacenter dc2 -retry-join c", "already has the datacenter \"dc2\""),
        ("-add-datacenter web -retry-join c", "web-server-1 exists already"),
    ] {
        assert_rejected(&dir, flags, message);
    }
}

#[test]
fn rejects_incomplete_directories() {
    let (_temp, dir) = cluster("-retry-join a");
    assert_rejected(&dir.join("ca"), "-add-client web", "has no server-1/agent.json");
    fs::remove_file(dir.join("ca/consul-agent-ca-key.pem")).unwrap();
    assert_rejected(&dir, "-add-client web", "consul-agent-ca-key.pem, which is needed");
    fs::write(dir.join("server-1/agent.json"), "{}").unwrap();
    assert_rejected(&dir, "-add-client web", "is not a configuration from");
}

#[test]
fn failed_write_removes_only_new_paths() {
    let (_temp, dir) = cluster("");
    let before = snapshot(&dir);
    let files = [("", "script"), ("web", "a"), ("web", "missing/b")]
        .map(|(folder, name)| GeneratedFile::new(folder, name, String::new()));
    extend_directory(&dir, &files).unwrap_err();
    assert_eq!(snapshot(&dir), before);
}

#[test]
fn wan_hosts_have_no_ports_or_auto_join_entries() {
    let lan = ["a:8301", "a", "fd00::1", "[fd00::2]:8301", "[fd00::3]", "provider=k8s", "{{ x }}"];
    assert_eq!(wan_hosts(&lan.map(str::to_owned)), ["a", "fd00::1", "[fd00::2]", "[fd00::3]"]);
}
