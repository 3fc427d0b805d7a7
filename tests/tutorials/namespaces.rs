//! Runs `lictor claims`, `intention`, `explain` and `doctor` with qualified service names.

use std::time::{Duration, Instant};

use harness::{Agent, wait::pause};
use serde_json::json;

use crate::text;

/// Runs a command and returns its stdout and stderr.
fn run(agent: &Agent, command: &str) -> String {
    text(&agent.cli(&Vec::from_iter(command.split(' '))))
}

/// Retries a read-only command until it prints `expected`. On a busy host, responses can exceed the
/// one-second timeout of `explain` and `doctor`.
#[track_caller]
fn expect_output(agent: &Agent, command: &str, expected: &str) {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let printed = run(agent, command);
        if printed.contains(expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{command}: expected {expected:?}, not {printed}");
        pause(Duration::from_millis(100));
    }
}

/// Registers a service and a sidecar that has the upstream `db`. No sidecar is running.
fn register(agent: &Agent, name: &str) {
    let proxy = json!({
        "DestinationServiceName": name, "DestinationServiceID": name,
        "Upstreams": [{ "DestinationName": "db", "LocalBindPort": 5000 }],
    });
    let (sidecar, port) = (format!("{name}-sidecar-proxy"), harness::ports::free());
    for service in [
        json!({ "Service": name, "Port": 80 }),
        json!({ "Kind": "connect-proxy", "Service": sidecar, "Port": port, "Proxy": proxy }),
    ] {
        let row = json!({ "Node": "vm", "Address": "127.0.0.1", "Service": service });
        assert_eq!(agent.put("/v1/catalog/register", &row.to_string()), "true", "{row}");
    }
}

#[test]
fn commands_accept_and_report_qualified_names() {
    let agent = Agent::dev(json!({ "default_intention_policy": "deny" }));
    assert_eq!(agent.put("/v1/internal/qualified-namespaces/prod", ""), "true");
    assert_eq!(agent.put("/v1/internal/qualified-namespaces/staging", ""), "true");
    agent.cli_stdout(&["claims", "set", "cart", "shop"]);
    for name in ["api.prod", "db.prod", "api.staging"] {
        register(&agent, name);
    }
    assert_eq!(
        run(&agent, "intention create prod/* prod/*"),
        "Created: prod/* => prod/* (allow)\n"
    );
    agent.cli_stdout(&["intention", "create", "-deny", "*.staging", "db.prod"]);
    agent.cli_stdout(&["intention", "create", "*.prdo", "ledger"]);
    let created = run(&agent, "intention create *.shop ledger");
    assert!(created.contains("Warning: *.shop does not match the plain names"), "{created}");

    for (command, expected) in [
        ("claims", "qualified namespace"),
        ("intention check api.prod prod/db", "Allowed"),
        ("intention check api.prod db.svc.prod.ns", "Allowed"),
        ("intention check api.prod db", "db means db.prod"),
        ("claims qualify shpo", "owns no service name"),
        ("intention check staging/api db.prod", "Denied"),
        ("intention get staging/* prod/db", "*.staging"),
        ("intention match prod/db", "*.staging => db.prod (deny)\n*.prod => *.prod (allow)"),
        ("explain prod/api db", "db means db.prod, because api.prod is in namespace prod"),
        ("explain api.prod db", "127.0.0.1:5000 on vm forwards to db.prod"),
        (
            "explain api.prod db",
            "*.prod => *.prod (source and destination namespaces, precedence 7",
        ),
        ("explain api.staging db", "no service db.staging is registered; did you mean db.prod?"),
        ("explain api.staging db", "write db.svc.prod.ns in this command"),
        ("explain api.staging db.svc.prod.ns", "lictor intention create api.staging db.prod"),
        ("explain api db.prod", "did you mean api.prod or api.staging?"),
        ("explain *.staging db.prod", "intention create -replace '*.staging' db.prod"),
        ("doctor", "*.prdo in the intention *.prdo => ledger matches no service"),
        ("doctor", "does not match the plain names of namespace shop, such as cart"),
    ] {
        expect_output(&agent, command, expected);
    }
    let listed = run(&agent, "intention list -namespace staging");
    assert!(listed.contains("*.staging") && listed.lines().count() == 2, "{listed}");
    agent.cli_stdout(&["intention", "delete", "staging/*", "prod/db"]);
    expect_output(&agent, "intention list -namespace staging", "There are no intentions in");

    agent.cli_stdout(&["claims", "qualify", "shop", "-force"]);
    let claims = run(&agent, "claims");
    assert!(claims.contains("*.shop") && !claims.contains("cart"), "{claims}");
}
