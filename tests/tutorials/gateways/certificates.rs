//! TLS versions, certificate selection and certificate changes.

use std::{fs, process::Command, time::Duration};

use harness::{deadline, eventually};
use serde_json::json;

use super::fixture::{Edge, outcome_on, tls_listener, wait_for_certificate};
use crate::rig::tls::{Certificate, TLS_12, TLS_13, peer_certificate};

pub(super) fn version_limits_apply(edge: &mut Edge) {
    edge.write_certificate("versions", &["shop.test"]);
    let both = edge.serve_blue("both-versions", tls_listener(&["versions"]));
    for (name, field, value, allowed, rejected) in [
        ("min-version", "MinVersion", "TLSv1_3", &*TLS_13, &*TLS_12),
        ("max-version", "MaxVersion", "TLSv1_2", &*TLS_12, &*TLS_13),
    ] {
        both.with_tls(allowed).wait_for_outcome("GET /", "blue");
        assert_eq!(both.handshake(allowed).unwrap().conn.alpn_protocol(), Some(&b"http/1.1"[..]));

        let mut listener = tls_listener(&["versions"]);
        listener["TLS"][field] = json!(value);
        let limited = edge.serve_blue(name, listener);
        limited.with_tls(allowed).wait_for_outcome("GET /", "blue");
        assert!(limited.handshake(rejected).is_err(), "{field} has no effect");
    }
}

pub(super) fn server_name_selects_the_certificate(edge: &mut Edge) {
    let first = edge.write_certificate("first", &["shop.test", "127.0.0.1"]);
    let wildcard = edge.write_certificate("wildcard", &["*.apps.test"]);
    let exact = edge.write_certificate("exact", &["blog.test", "mail.apps.test"]);
    let client = edge.serve_blue("sni", tls_listener(&["first", "wildcard", "exact"]));
    client.with_tls(&TLS_13).wait_for_outcome("GET /", "blue");
    for (host, expected) in [
        ("shop.test", &first),
        ("blog.test", &exact),
        ("mail.apps.test", &exact),
        ("wiki.apps.test", &wildcard),
        // A client sends no server name for an IP address.
        ("127.0.0.1", &first),
    ] {
        for config in [&*TLS_12, &*TLS_13] {
            let stream = client.with_host(host).handshake(config).expect(host);
            assert!(peer_certificate(&stream) == expected.der, "wrong certificate for {host}");
        }
    }
}

pub(super) fn inline_change_keeps_connections_open(edge: &mut Edge) {
    let old = edge.write_certificate("renewed", &["shop.test"]);
    let client = edge.serve_blue("renewed", tls_listener(&["renewed"])).with_tls(&TLS_13);
    client.wait_for_outcome("GET /", "blue");
    wait_for_certificate(client, &old);
    let mut open = client.connect();
    assert_eq!(outcome_on(&mut open), "blue");
    wait_for_certificate(client, &edge.write_certificate("renewed", &["shop.test"]));
    assert_eq!(outcome_on(&mut open), "blue");
}

pub(super) fn broken_file_keeps_the_previous_certificate(edge: &mut Edge) {
    let [certificate_path, key_path] =
        ["on-disk.pem", "on-disk-key.pem"].map(|name| edge.mesh.agent.dir().join(name));
    let write_files = || {
        let certificate = Certificate::issue(&["shop.test"]);
        fs::write(&certificate_path, &certificate.pem).unwrap();
        fs::write(&key_path, &certificate.key_pem).unwrap();
        certificate
    };
    let old = write_files();
    let entry = json!({ "Certificate": certificate_path, "PrivateKey": key_path });
    edge.mesh.write_entry("file-system-certificate", "on-disk", entry);
    let reference = json!({ "Kind": "file-system-certificate", "Name": "on-disk" });
    let listener = json!({ "TLS": { "Certificates": [reference] } });
    let client = edge.serve_blue("files", listener).with_tls(&TLS_13);
    client.wait_for_outcome("GET /", "blue");
    let mut open = client.connect();
    assert_eq!(outcome_on(&mut open), "blue");

    fs::write(&certificate_path, &old.pem[..old.pem.len() / 2]).unwrap();
    eventually("the broken file at /failures", || {
        edge.gateway.admin.outcome("GET /failures", &[]).contains("on-disk").then_some(())
    });
    assert!(peer_certificate(&client.handshake(&TLS_13).unwrap()) == old.der);

    let expired = Certificate::issue_until(&["shop.test"], 2020);
    fs::write(&certificate_path, &expired.pem).unwrap();
    fs::write(&key_path, &expired.key_pem).unwrap();
    eventually("the expiry at /failures", || {
        edge.gateway.admin.outcome("GET /failures", &[]).contains("it expired").then_some(())
    });
    assert!(peer_certificate(&client.handshake(&TLS_13).unwrap()) == old.der);

    wait_for_certificate(client, &write_files());
    assert_eq!(outcome_on(&mut open), "blue");
}

#[test]
#[ignore = "needs openssl"]
fn server_name_with_a_port_gets_the_default_certificate() {
    let mut edge = Edge::start("api");
    let first = edge.write_certificate("first", &["shop.test"]);
    edge.write_certificate("second", &["blog.test"]);
    let client = edge.serve_blue("ports", tls_listener(&["first", "second"]));
    client.with_tls(&TLS_13).wait_for_outcome("GET /", "blue");
    // The gateway lacks X448, so it asks for a second ClientHello.
    for (flags, hellos) in [("-tls1_2", 1), ("-tls1_3", 1), ("-groups X448:P-256", 2)] {
        for name in ["shop.test:8443", "a_b.test:1", "192.0.2.1:443", "[::1]:443"] {
            let mut command = Command::new("openssl");
            command
                .args(["s_client", "-ign_eof", "-msg", "-servername", name])
                .args(flags.split(' '));
            command.args(["-connect", &format!("127.0.0.1:{}", client.port)]);
            let request = "GET / HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n";
            let output = deadline::output_within(&mut command, request, Duration::from_secs(30));
            let printed = crate::text(&output.unwrap());
            assert!(printed.contains("HTTP/1.1 200"), "{name} {flags}: {printed}");
            assert!(first.pem.lines().take(3).all(|it| printed.contains(it)), "{printed}");
            assert_eq!(printed.matches("ClientHello").count(), hellos, "{printed}");
        }
    }
}
