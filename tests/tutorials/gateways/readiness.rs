//! The health port, as a load balancer sees it.

use std::{fs, net::TcpStream, process::Command};

use harness::{Process, binary::binary, eventually, ports};
use nix::sys::signal::Signal;
use serde_json::json;

use super::fixture::{GATEWAY, wait_for_certificate};
use crate::rig::{client::Client, mesh::Mesh, tls::Certificate};

#[test]
fn gateway_is_ready_only_while_it_can_serve() {
    let mesh = Mesh::start_without_entries();
    let [health, admin, secure] = [(); 3].map(|()| Client::new(ports::free()));
    let use_certificates = |names: &[&str]| {
        let references = names.iter().map(|name| {
            let path = mesh.agent.dir().join(name);
            mesh.write_entry(
                "file-system-certificate",
                name,
                json!({ "Certificate": path, "PrivateKey": path }),
            );
            json!({ "Kind": "file-system-certificate", "Name": name })
        });
        let tls = json!({ "Certificates": Vec::from_iter(references) });
        let listener =
            json!({ "Name": "main", "Port": secure.port, "Protocol": "http", "TLS": tls });
        mesh.write_entry("api-gateway", GATEWAY, json!({ "Listeners": [listener] }));
    };
    let write_file = |it: &Certificate| {
        fs::write(mesh.agent.dir().join("shop"), format!("{}{}", it.pem, it.key_pem)).unwrap()
    };
    let assert_closed_for = |reason: &str| {
        eventually(reason, || {
            let response = admin.try_connect().ok()?.exchange("GET /ready", &[], b"").ok()?;
            (response.status() == 503 && String::from_utf8_lossy(&response.body).contains(reason))
                .then_some(())
        });
        assert!(health.try_connect().is_err());
    };
    use_certificates(&["shop", "unwritten"]);
    let arguments = format!(
        "connect proxy -gateway api -register -service {GATEWAY} -address :{} -admin-bind 127.0.0.1:{} -shutdown-delay 1h",
        health.port, admin.port
    );
    let mut command = Command::new(binary("lictor"));
    command.args(arguments.split(' ')).env("CONSUL_HTTP_ADDR", mesh.agent.url(""));
    let gateway = Process::start(&mut command, &mesh.agent.dir().join("gateway.log"));
    assert_closed_for("No such file");
    write_file(&Certificate::issue_until(&["shop.test"], 2020));
    assert_closed_for("it expired");

    let certificate = Certificate::issue(&["shop.test"]);
    write_file(&certificate);
    health.wait_until_ready("the health port");
    for proxy_header in [&b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"[..], b"PROXY UNKNOWN\r\n"] {
        for port in [health, admin] {
            Client { proxy_header, ..port }.wait_until_ready("the port behind a PROXY header");
        }
    }
    TcpStream::connect(("127.0.0.2", health.port)).expect("the port is open on every address");
    use_certificates(&["unwritten"]);
    assert_closed_for("no listener has a usable certificate");
    use_certificates(&["shop"]);
    health.wait_until_ready("the health port");

    let deleted =
        mesh.agent.cli(&["config", "delete", "-kind=file-system-certificate", "-name=shop"]);
    assert!(deleted.status.success());
    assert_closed_for("no listener has a usable certificate");
    use_certificates(&["shop"]);
    health.wait_until_ready("the health port");

    for path in ["/v1/agent/maintenance", "/v1/agent/service/maintenance/edge"] {
        mesh.agent.put(&format!("{path}?enable=true"), "");
        health.wait_for_outcome("GET /ready", "503 not_ready");
        wait_for_certificate(secure, &certificate);
        mesh.agent.put(&format!("{path}?enable=false"), "");
        health.wait_until_ready("the health port");
    }

    gateway.signal(Signal::SIGTERM);
    health.wait_for_outcome("GET /ready", "503 not_ready");
    wait_for_certificate(secure, &certificate);
}
