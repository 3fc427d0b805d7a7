//! Checks the exact text of the warnings that operators see at startup.

use std::path::Path;

use lictor_config::files;
use serde_json::{Value, json};

use super::*;

/// Returns the warnings for a minimal configuration extended with `keys`.
fn warnings_for_mode(keys: &Value, dev: bool, gossip_is_encrypted: bool) -> Vec<String> {
    let mut document = json!({"bind_addr": "192.0.2.1", "data_dir": "/data", "node_name": "n1"});
    for (key, value) in keys.as_object().unwrap() {
        document[key] = value.clone();
    }
    let source = files::parse(Path::new("test.json"), &document.to_string()).unwrap();
    let config = lictor_config::build(source, dev, Vec::new()).unwrap();
    security_warnings(&config, gossip_is_encrypted).iter().map(ToString::to_string).collect()
}

fn warning_lines(keys: &Value) -> Vec<String> {
    warnings_for_mode(keys, false, false)
}

/// Returns a server configuration with mTLS between agents and a default-deny intention policy.
fn secure_config() -> Value {
    json!({
        "server": true,
        "default_intention_policy": "deny",
        "tls": {"internal_rpc": {"verify_incoming": true, "verify_server_hostname": true}},
    })
}

fn warnings_with_override(key: &str, value: Value) -> Vec<String> {
    let mut keys = secure_config();
    keys[key] = value;
    warnings_for_mode(&keys, false, true)
}

const GOSSIP_WARNING: &str = "gossip is not encrypted: anyone with access to port 8301 can read it and join the cluster; to fix this, give every agent the same key in encrypt (lictor keygen generates one)";
const SERVER_RPC_WARNING: &str = "server RPC accepts connections without a certificate: anyone with access to port 8300 can impersonate an agent of the cluster; to fix this, set verify_incoming and verify_outgoing in tls.internal_rpc, with ca_file, cert_file and key_file (lictor tls creates them)";
const INTENTIONS_WARNING: &str = "connections that no intention matches are allowed: every service in the mesh can reach every other; to fix this, set default_intention_policy to deny";

#[test]
fn default_server_has_three_warnings() {
    assert_eq!(
        warning_lines(&json!({"server": true})),
        [GOSSIP_WARNING, SERVER_RPC_WARNING, INTENTIONS_WARNING]
    );
}

#[test]
fn loopback_server_warns_only_about_intentions() {
    assert_eq!(
        warning_lines(&json!({"server": true, "bind_addr": "127.0.0.1"})),
        [INTENTIONS_WARNING]
    );
}

#[test]
fn default_client_has_two_warnings() {
    assert_eq!(
        warning_lines(&json!({})),
        [
            GOSSIP_WARNING,
            "servers are not verified: anyone between this agent and a server can read and modify their traffic; to fix this, set verify_outgoing in tls.internal_rpc, with ca_file (lictor tls creates one)",
        ]
    );
}

#[test]
fn warns_once_per_exposed_listener() {
    let mut keys = secure_config();
    keys["client_addr"] = json!("0.0.0.0");
    keys["ports"] = json!({"https": 8501, "grpc": 8502});
    let acl = "to fix this, set acl.enabled to true and acl.default_policy to deny, or set";
    assert_eq!(
        warnings_for_mode(&keys, false, true),
        [
            format!(
                "HTTP requires no credentials on 0.0.0.0:8500: anyone with access to it can read and change everything; {acl} addresses.http to a loopback address"
            ),
            format!(
                "HTTPS requires no credentials on 0.0.0.0:8501: anyone with access to it can read and change everything; {acl} addresses.https to a loopback address"
            ),
            format!(
                "gRPC requires no credentials on 0.0.0.0:8502: anyone with access to it can get certificates for any service; {acl} addresses.grpc to a loopback address"
            ),
            format!(
                "gRPC-TLS requires no credentials on 0.0.0.0:8503: anyone with access to it can get certificates for any service; {acl} addresses.grpc_tls to a loopback address"
            ),
            format!(
                "DNS requires no credentials on 0.0.0.0:8600: anyone with access to it can read the catalog; {acl} addresses.dns to a loopback address"
            ),
        ]
    );
}

#[test]
fn lists_every_non_loopback_address() {
    let keys = json!({
        "addresses": {"http": "127.0.0.1 192.0.2.1 ::1 2001:db8::1"},
        "tls": {"internal_rpc": {"verify_outgoing": true}},
    });
    assert_eq!(
        warnings_for_mode(&keys, false, true),
        [
            "HTTP requires no credentials on 192.0.2.1:8500, [2001:db8::1]:8500: anyone with access to it can read and change everything; to fix this, set acl.enabled to true and acl.default_policy to deny, or set addresses.http to a loopback address"
        ]
    );
}

#[test]
fn warns_about_script_checks_on_exposed_api() {
    let mut keys = secure_config();
    keys["acl"] = json!({"enabled": true, "default_policy": "deny"});
    keys["enable_script_checks"] = json!(true);
    assert_eq!(warnings_for_mode(&keys, false, true), Vec::<String>::new());
    keys["addresses"] = json!({"http": "0.0.0.0"});
    assert_eq!(
        warnings_for_mode(&keys, false, true),
        [
            "script checks are accepted through the HTTP API on 0.0.0.0:8500: anyone allowed to register a check can run commands on this machine; to fix this, set enable_local_script_checks instead of enable_script_checks, or addresses.http and addresses.https to a loopback address"
        ]
    );
}

#[test]
fn warns_about_remote_exec_without_acls() {
    let mut keys = secure_config();
    keys["disable_remote_exec"] = json!(false);
    assert_eq!(
        warnings_for_mode(&keys, false, true),
        [
            "anyone with access to the HTTP API of any agent can run commands on this machine (lictor exec); to fix this, set disable_remote_exec to true, or acl.enabled to true and acl.default_policy to deny"
        ]
    );
    keys["acl"] = json!({"enabled": true, "default_policy": "deny"});
    assert_eq!(warnings_for_mode(&keys, false, true), Vec::<String>::new());
}

#[test]
fn warns_when_plaintext_gossip_is_accepted() {
    assert_eq!(
        warnings_with_override("encrypt_verify_incoming", json!(false)),
        [
            "gossip in plain text is accepted: anyone with access to port 8301 can join the cluster; to fix this, set encrypt_verify_incoming to true"
        ]
    );
}

#[test]
fn no_warnings_when_secure_or_in_dev_mode() {
    assert_eq!(warnings_for_mode(&secure_config(), false, true), Vec::<String>::new());
    let acl = json!({"enabled": true, "default_policy": "deny"});
    let mut keys = secure_config();
    (keys["acl"], keys["client_addr"]) = (acl, json!("0.0.0.0"));
    assert_eq!(warnings_for_mode(&keys, false, true), Vec::<String>::new());
    let certificates = json!({"defaults": {"verify_incoming": true},
        "internal_rpc": {"verify_incoming": true, "verify_server_hostname": true}});
    let mut keys = secure_config();
    (keys["tls"], keys["ports"]) = (certificates, json!({"https": 8501}));
    keys["addresses"] = json!({"https": "0.0.0.0", "grpc_tls": "0.0.0.0"});
    assert_eq!(warnings_for_mode(&keys, false, true), Vec::<String>::new());
    let open = json!({"client_addr": "0.0.0.0", "enable_script_checks": true});
    assert_eq!(warnings_for_mode(&open, true, false), Vec::<String>::new());
}

#[test]
fn warns_when_server_names_are_not_verified() {
    let tls = json!({"internal_rpc": {"verify_incoming": true, "verify_outgoing": true}});
    assert_eq!(
        warnings_with_override("tls", tls),
        [
            "server names are not verified: a server of one datacenter can impersonate a server of another; to fix this, set verify_server_hostname in tls.internal_rpc"
        ]
    );
}
