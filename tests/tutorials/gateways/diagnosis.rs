//! `lictor doctor` and `explain` report a listener that cannot serve, until it is repaired.

use std::{fs, net::TcpListener};

use harness::ports;
use serde_json::json;

use super::fixture::{Edge, prefix_rule};
use crate::rig::{client::Client, tls::Certificate};

#[test]
fn listener_problems_are_reported_without_any_request() {
    let mut edge = Edge::start("api");
    let expect = |edge: &Edge, code: i32, text: &str| {
        for command in ["doctor", "explain edge blue"] {
            edge.mesh.expect_output(command, code, &[text]);
        }
    };
    let client = Client::new(ports::free());
    let other_program = TcpListener::bind(("127.0.0.1", client.port)).unwrap();
    let [path, key_path] = ["shop.pem", "shop-key.pem"].map(|it| edge.mesh.agent.dir().join(it));
    let files = json!({ "Certificate": path, "PrivateKey": key_path });
    edge.mesh.write_entry("file-system-certificate", "shop", files);
    let tls = json!({ "Certificates": [{ "Kind": "file-system-certificate", "Name": "shop" }] });
    edge.replace_listener(client, json!({ "Name": "main", "Protocol": "http", "TLS": tls }));
    edge.write_http_route("main", "main", &[], &[prefix_rule("/", "blue")]);
    expect(&edge, 1, &format!("does not listen on port {}", client.port));
    drop(other_program);
    expect(&edge, 1, "shop.pem");
    for (year, code, text) in [(2020, 1, "expired at"), (2100, 0, ""), (2020, 0, "keeps an old")] {
        let certificate = Certificate::issue_until(&["shop.test"], year);
        fs::write(&path, &certificate.pem).unwrap();
        fs::write(&key_path, &certificate.key_pem).unwrap();
        expect(&edge, code, text);
    }
}
