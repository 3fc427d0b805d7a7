//! `lictor doctor` and `explain` report a listener that cannot serve, until it is repaired.

use std::{fs, net::TcpListener, time::Duration};

use harness::{fetch, ports, within};
use serde_json::json;

use super::fixture::{Edge, Gateway, prefix_rule};
use crate::rig::{client::Client, tls::Certificate};

const EXPIRY_GAUGE: &str = "lictor_sidecar_listener_certificate_expiry_timestamp_seconds";

#[test]
fn listener_problems_are_reported_without_any_request() {
    let metrics = format!("127.0.0.1:{}", ports::free());
    let mut edge = Edge::start_with("api", |agent| {
        let mut command = Gateway::command(agent, "api", ports::free());
        Gateway::start(agent, command.args(["-metrics-bind", &metrics]), "-admin-bind")
    });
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
    for (year, served_year, code, text) in
        [(2020, 2020, 1, "expired at"), (2100, 2100, 0, ""), (2020, 2100, 0, "keeps an old")]
    {
        let certificate = Certificate::issue_until(&["shop.test"], year);
        fs::write(&path, &certificate.pem).unwrap();
        fs::write(&key_path, &certificate.key_pem).unwrap();
        expect(&edge, code, text);
        let expiry = rcgen::date_time_ymd(served_year, 1, 1).unix_timestamp();
        within(Duration::from_secs(30), "the expiry of the served certificate", || {
            let page = fetch::get(&format!("http://{metrics}/metrics"));
            let line = page.lines().find(|line| line.starts_with(EXPIRY_GAUGE))?;
            let value: f64 = line.rsplit_once(' ')?.1.parse().ok()?;
            let problems =
                format!(r#"problems{{code="certificate_unusable",verdict="broken"}} {code}"#);
            (value as i64 == expiry && page.contains(&problems)).then_some(())
        });
    }
}
