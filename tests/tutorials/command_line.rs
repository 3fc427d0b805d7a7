//! Tests the CLI as a new user meets it: help, version, and the hints after common mistakes.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, TcpListener},
    os::unix::process::CommandExt,
    process::{Command, Output},
    time::Duration,
};

use harness::{Agent, Process, binary::binary, eventually, ports};
use serde_json::json;

use crate::text;

/// Secret of the initial management token.
const MANAGEMENT_TOKEN: &str = "11111111-1111-4111-8111-111111111111";
/// Secret of a token that may not access the KV store.
const UNPRIVILEGED_TOKEN: &str = "22222222-2222-4222-8222-222222222222";

/// Runs the binary under the program name `program`, with space-separated arguments.
fn run_as_program(program: &str, arguments: &str) -> Output {
    Command::new(binary("lictor")).arg0(program).args(arguments.split(' ')).output().unwrap()
}

/// Runs `lictor` with space-separated arguments, asserts that it succeeds and returns its stdout.
#[track_caller]
fn lictor_stdout(arguments: &str) -> String {
    let output = run_as_program("lictor", arguments);
    assert!(output.status.success(), "{arguments}: {}", text(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs `lictor` with space-separated arguments against `agent`.
fn run_against_agent(agent: &Agent, arguments: &str) -> Output {
    agent.cli(&arguments.split(' ').collect::<Vec<_>>())
}

/// Asserts that `printed` contains all `fragments`, in the given order.
#[track_caller]
fn assert_contains_in_order(printed: &str, fragments: &[&str]) {
    let mut rest = printed;
    for fragment in fragments {
        let Some((_, after)) = rest.split_once(*fragment) else {
            panic!("{fragment:?} is missing or out of order in:\n{printed}")
        };
        rest = after;
    }
}

/// Asserts that a command exited with `code`, and printed `error` followed by `hint` on stderr.
#[track_caller]
fn assert_error_with_hint(output: &Output, code: i32, error: &str, hint: &str) {
    assert_eq!(output.status.code(), Some(code), "{}", text(output));
    assert_contains_in_order(&String::from_utf8_lossy(&output.stderr), &[error, hint]);
}

/// Returns the first word of each indented line of a command list.
fn listed_top_level_commands(list: &str) -> Vec<&str> {
    list.lines().filter_map(|line| line.strip_prefix("    ")?.split(' ').next()).collect()
}

#[test]
fn overview_lists_each_top_level_command_once() {
    let (overview, full_list) = (lictor_stdout("-h"), lictor_stdout("help -all"));
    let mut listed = listed_top_level_commands(&overview);
    assert_eq!(listed[..5], ["demo", "cluster", "run", "init", "agent"]);
    listed.sort_unstable();
    let expected = BTreeSet::from_iter(listed_top_level_commands(&full_list));
    assert_eq!(listed, Vec::from_iter(expected), "update COMMAND_SECTIONS in help.rs");
}

#[test]
fn help_command_matches_help_flag() {
    for command in ["agent", "kv put", "acl", "operator raft"] {
        let help = lictor_stdout(&format!("help {command}"));
        assert!(help.starts_with(&format!("Usage: lictor {command} ")), "{help}");
        assert_eq!(help, lictor_stdout(&format!("{command} -h")));
    }
    assert_error_with_hint(&run_as_program("lictor", "acl"), 1, "Subcommands:", "acl token list");
    assert_error_with_hint(&run_as_program("lictor", "help agnet"), 127, "Unknown", "\"agent\"?");
}

#[test]
fn help_shows_examples_then_flags_then_connection_flags() {
    let put = lictor_stdout("kv put -h");
    assert_contains_in_order(
        &put,
        &["Write a key", "Examples:", "\n  KEY ", "\n  -cas  ", "Connection flags:", "-http-addr"],
    );
    let agent = lictor_stdout("agent -h");
    assert_contains_in_order(
        &agent,
        &["Examples:", "\n  -dev  ", "\n  -data-dir DIR ", "\nPorts:\n", "\nLogging:\n"],
    );
    assert!(!put.contains(" --") && !agent.contains(" --"), "{put}{agent}");
}

#[test]
fn unsupported_consul_command_names_the_alternative() {
    for (arguments, code, alternative) in [
        ("help namespace", 127, "ACL policies"),
        ("namespace list", 127, "ACL policies"),
        ("partition list", 127, "datacenter"),
        ("resource list", 127, "lictor config"),
        ("troubleshoot ports", 127, "lictor doctor"),
    ] {
        let output = run_as_program("lictor", arguments);
        assert_error_with_hint(&output, code, "does not support", alternative);
        assert!(!text(&output).contains("did you mean"), "{}", text(&output));
    }
}

#[test]
fn first_version_line_depends_on_program_name() {
    let version = env!("CARGO_PKG_VERSION");
    let as_consul = |arguments: &str| text(&run_as_program("/usr/bin/consul", arguments));
    for arguments in ["version", "-version"] {
        let (own, consul) = (lictor_stdout(arguments), as_consul(arguments));
        assert!(own.starts_with(&format!("lictor v{version}\n")), "{own}");
        assert!(consul.starts_with("Consul v1."), "{consul}");
        for printed in [own, consul] {
            assert!(printed.contains(&format!("\nRevision lictor-{version}\n")), "{printed}");
        }
    }
    assert_eq!(lictor_stdout("version -format=json"), as_consul("version -format=json"));
}

#[test]
fn members_shows_lictor_version_in_last_column() {
    let members = Agent::dev(json!({})).cli_stdout(&["members"]);
    let last_column: Vec<_> = members.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(last_column, ["Lictor", env!("CARGO_PKG_VERSION")]);
}

#[test]
fn acl_errors_end_with_next_step() {
    let tokens = json!({ "initial_management": MANAGEMENT_TOKEN });
    let acl = json!({ "enabled": true, "default_policy": "deny", "tokens": tokens });
    let agent = Agent::dev(json!({ "acl": acl }));
    let create = format!(
        "acl token create -token {MANAGEMENT_TOKEN} -secret {UNPRIVILEGED_TOKEN} \
         -service-identity db"
    );
    eventually("the first token", || {
        run_against_agent(&agent, &create).status.success().then_some(())
    });
    let unprivileged_put = format!("kv put -token {UNPRIVILEGED_TOKEN} a b");
    for (arguments, code, error, hint) in [
        ("kv put a b", 1, "403 (Permission denied", "Pass a token"),
        (unprivileged_put.as_str(), 1, "403 (Permission denied", "Use another token"),
        ("kv put -token unknown a b", 1, "403 (ACL not found)", "expired or deleted"),
        ("members", 2, "No members are visible", "node:read"),
        ("catalog nodes", 0, "No nodes match", "node:read"),
        ("catalog services", 0, "No services match", "service:read"),
        ("connect proxy -sidecar-for web", 1, "registered for web\n", "CONSUL_HTTP_TOKEN"),
    ] {
        assert_error_with_hint(&run_against_agent(&agent, arguments), code, error, hint);
    }
}

#[test]
fn request_errors_end_with_next_step() {
    let dir = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["agent.example".to_owned()]).unwrap();
    let (cert_file, key_file) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert_file, parameters.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    let https = ports::free();
    let agent = Agent::dev(json!({
        "ports": { "https": https },
        "tls": { "https": { "cert_file": cert_file, "key_file": key_file } },
    }));
    agent.cli_stdout(&["intention", "create", "web", "db"]);
    let no_agent = format!("members -http-addr 127.0.0.1:{}", ports::free());
    let http_to_https = format!("members -http-addr 127.0.0.1:{https}");
    let https_to_http = format!("members -http-addr https://127.0.0.1:{}", agent.ports.http);
    for (arguments, error, hint) in [
        ("intention create web db", "500 (duplicate intention found", "deletes its L7 permissions"),
        ("acl token list", "401 (ACL support disabled", "acl.enabled"),
        ("kv get -datacenter dc9 a", "No path to datacenter", "lictor catalog datacenters"),
        (no_agent.as_str(), "connection refused", "lictor agent -dev"),
        (http_to_https.as_str(), "HTTP request to an HTTPS server", "with https://"),
        (https_to_http.as_str(), "HTTP response to HTTPS client", "write http://"),
    ] {
        assert_error_with_hint(&run_against_agent(&agent, arguments), 1, error, hint);
    }
}

#[test]
fn doctor_warns_about_critical_service() {
    let agent = Agent::dev(json!({ "service": { "name": "web", "check": { "ttl": "1h" } } }));
    eventually("doctor to report the critical service", || {
        let output = agent.cli(&["doctor"]);
        let is_reported = text(&output).contains("1 service is critical: web on node1");
        (is_reported && output.status.success()).then_some(())
    });
}

#[test]
fn init_explains_bind_address_ui_and_service_token() {
    let dir = tempfile::tempdir().unwrap();
    let mut init = Command::new(binary("lictor"));
    let output = init.args(["init", "cluster"]).current_dir(dir.path()).output().unwrap();
    assert_contains_in_order(
        &text(&output),
        &["-bind ADDRESS", "The web UI is off", "acl token create", "token = \"SECRET_ID\""],
    );
}

#[test]
fn demo_runs_while_default_agent_ports_are_taken() {
    // A port that cannot be bound is already in use, which serves this test equally well.
    let _listeners =
        [8300, 8301, 8302, 8500, 8600].map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(binary("lictor"));
    let mut demo = Process::start(command.args(["demo", "-once"]), &dir.path().join("demo.log"));
    assert!(demo.wait(Duration::from_secs(120)).success(), "{}", demo.log());
    assert_contains_in_order(
        &demo.log(),
        &["HashiCorp Japan", "both versions responded", "403 Forbidden", "200 OK: Hashi"],
    );
}
