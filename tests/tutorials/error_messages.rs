//! Checks that error messages make sense to users who do not know Rust or its libraries.

use std::fs;

use harness::Agent;
use serde_json::json;

use crate::text;

/// Fragments of library errors that must not reach users.
const LIBRARY_ERROR_FRAGMENTS: [&str; 8] = [
    "(os error",
    "address syntax",
    "cannot parse",
    "expected i",
    "expected u",
    "invalid digit",
    "regex parse",
    "'--",
];

/// Asserts that an error message is not empty and contains no `LIBRARY_ERROR_FRAGMENTS`.
fn assert_plain_error_message(request: &str, printed: &str) {
    assert!(!printed.trim().is_empty(), "{request}: the error message is empty");
    for word in LIBRARY_ERROR_FRAGMENTS {
        assert!(!printed.contains(word), "{request}: {printed}");
    }
}

#[test]
fn connect_proxy_suggests_the_service_id_and_the_flag() {
    let agent = Agent::dev(json!({}));
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#);
    agent.put("/v1/agent/service/register", r#"{"Name": "api", "ID": "api-1", "Port": 81}"#);
    for (flag, value, expected) in [
        ("-sidecar-for", "wbe", r#"did you mean "web"?"#),
        ("-sidecar-for", "api", r#"did you mean "api-1"?"#),
        ("-sidecar-for", "web", "Add connect { sidecar_service {} }"),
        ("-sidecar-for", "batch", "Register the service"),
        ("-metrics", "127.0.0.1:0", "did you mean -metrics-bind?"),
    ] {
        let output = agent.cli(&["connect", "proxy", flag, value]);
        assert!(!output.status.success() && text(&output).contains(expected), "{}", text(&output));
    }
}

#[test]
fn errors_contain_no_library_jargon() {
    let agent = Agent::dev(json!({}));
    let (port, none) = (agent.dir().join("port.json"), agent.dir().join("none"));
    fs::write(&port, r#"{"service": {"name": "a", "port": 70000}}"#).unwrap();
    for arguments in [
        "agent -config-file NONE.hcl",
        "agent -dev -http-port x",
        "agent -dev -http-port HTTP",
        "catalog nodes -filter (",
        "connect ca set-config -config-file NONE",
        "connect proxy -service a -listen x",
        "event -name e -node (",
        "keyring -install x",
        "kv get",
        "kv get -ca-file NONE k",
        "kv get -http-addr 127.0.0.1:1 k",
        "kv get -token-file NONE k",
        "kv get k -http-addr x",
        "kv put k @NONE",
        "members -status (",
        "operator autopilot set-config -min-quorum x",
        "services register -name a -port 70000",
        "services register -name a -port x",
        "services register NONE.json",
        "snapshot inspect NONE",
        "snapshot restore NONE",
        "tls cert create -server -additional-ipaddress x",
        "validate PORT",
    ] {
        let arguments = arguments.replace("PORT", port.to_str().unwrap());
        let arguments = arguments.replace("NONE", none.to_str().unwrap());
        let arguments = arguments.replace("HTTP", &agent.ports.http.to_string());
        let output = agent.cli(&arguments.split(' ').collect::<Vec<_>>());
        assert!(!output.status.success(), "{arguments}: {}", text(&output));
        assert_plain_error_message(&arguments, &text(&output));
    }
    for (path, body) in [
        ("/v1/agent/service/register", r#"{"Name": "a", "Port": 70000}"#),
        ("/v1/agent/service/register", r#"{"Name": "a", "Port": -1}"#),
        ("/v1/catalog/register", r#"{"Node": "n", "Address": "a", "Check": {"Status": 1}}"#),
        ("/v1/event/fire/e?node=(", ""),
        ("/v1/kv/k?cas=x", ""),
        ("/v1/session/create", r#"{"LockDelay": "x"}"#),
    ] {
        let printed = agent.put(path, body);
        assert!(printed != "true" && !printed.starts_with('{'), "{path} {body}: {printed}");
        assert_plain_error_message(path, &printed);
    }
}
