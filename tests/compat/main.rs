//! Compatibility with the Consul ecosystem: HashiCorp's Go client tests, third-party clients,
//! Prometheus, scripts, and the files that ship with the binary.
//!
//! `go.mod` pins the Go client, whose tests start agents by running `consul` from `PATH`. It also
//! pins HashiCorp's HCL library, which generates the goldens of `lictor-hcl`.

mod api;
mod clients;
mod daemon;
mod data_directories;
mod lock;
mod moving;
mod prometheus;
mod proxy;
mod released;
mod rust_client;
mod shipped;
mod template;

use std::{fs, path::Path, process::Command};

use harness::{Agent, binary::binary, ports, tools};
use serde_json::json;

/// Checks the expected results of the HCL parser's golden tests against HashiCorp's Go library.
/// `UPDATE_GOLDEN=1` rewrites the golden files, and adds the expected output to cases that only
/// have an input.
#[test]
#[ignore = "needs go and a download of its modules"]
fn hcl_goldens_match_go_library() {
    tools::require(&["go"]);
    let output = Command::new("go")
        .args(["test", ".", "-run", "^TestHCL$", "-count=1"])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("compat"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// Creates the TLS certificates that the tests of HashiCorp's Go client expect in `../test`. The
/// published Go module does not include them. Those tests must run in `dir/api`.
fn certificates(dir: &Path) {
    for make in [
        "tls ca create",
        "tls cert create -server -additional-dnsname consul.test",
        "tls cert create -client",
    ] {
        let mut command = Command::new(binary("lictor"));
        let made = command.args(make.split(' ')).current_dir(dir).output().unwrap();
        assert!(made.status.success(), "{make}: {}", String::from_utf8_lossy(&made.stderr));
    }
    fs::create_dir(dir.join("api")).unwrap();
    for folder in ["ca_path", "client_certs", "hostname"] {
        fs::create_dir_all(dir.join("test").join(folder)).unwrap();
    }
    for (made, name) in [
        ("consul-agent-ca.pem", "ca_path/rootca.crt"),
        ("consul-agent-ca.pem", "client_certs/rootca.crt"),
        ("consul-agent-ca.pem", "hostname/CertAuth.crt"),
        ("dc1-server-consul-0.pem", "client_certs/server.crt"),
        ("dc1-server-consul-0-key.pem", "client_certs/server.key"),
        ("dc1-client-consul-0.pem", "client_certs/client.crt"),
        ("dc1-client-consul-0-key.pem", "client_certs/client.key"),
        ("dc1-client-consul-0.pem", "hostname/Alice.crt"),
        ("dc1-client-consul-0-key.pem", "hostname/Alice.key"),
    ] {
        fs::copy(dir.join(made), dir.join("test").join(name)).unwrap();
    }
}

#[test]
#[ignore = "needs curl"]
fn https_requires_client_certificate() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let file = |name: &str| dir.path().join("test/client_certs").join(name);
    let https = ports::free();
    let _agent = Agent::dev(json!({
        "ports": { "https": https },
        "tls": { "https": {
            "ca_file": file("rootca.crt"), "cert_file": file("server.crt"),
            "key_file": file("server.key"), "verify_incoming": true,
        }},
    }));
    let (url, ca) = (format!("https://localhost:{https}/"), file("rootca.crt"));
    let refused = tools::run("curl", &["-sS", "--cacert", ca.to_str().unwrap(), &url]);
    let printed = String::from_utf8_lossy(&refused.stderr);
    assert!(printed.contains("certificate required"), "{printed}");
}
