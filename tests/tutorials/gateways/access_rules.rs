//! Client networks, request rates and body limits of gateways.

use std::{fs, process::Command};

use bytes::Bytes;
use harness::{Process, ports, tools};
use http::Request;
use serde_json::{Value, json};
use tokio::{runtime::Builder, time::timeout};

use super::fixture::{Edge, GATEWAY, filtered_rule, is_rejected, outcome_on, prefix_rule};
use crate::rig::{application::INTERCEPT, client::Client, grpc, http1::TIMEOUT, stream::Stream};

const OFFICE: [u8; 4] = [127, 0, 1, 5];
const GUEST: [u8; 4] = [127, 0, 1, 200];
const BANNED: [u8; 4] = [127, 0, 1, 6];
const OUTSIDER: [u8; 4] = [127, 0, 2, 5];
const DENIED: &str = "403 address_denied";
const LIMITED: &str = "429 rate_limited";
const TOO_LARGE: &str = "413 bad_request";

pub(super) fn protected_rule(prefix: &str, access: &Value) -> Value {
    filtered_rule(prefix, json!({ "Access": access }))
}

/// The allowance does not refill during a test.
fn hourly_rate(requests: u32) -> Value {
    json!({ "RateLimit": { "Requests": requests, "Per": "1h" } })
}

fn outcomes<const N: usize>(client: Client, request: &str, headers: &[&str]) -> [String; N] {
    std::array::from_fn(|_| client.outcome(request, headers))
}

pub(super) fn listener_and_route_networks_combine(edge: &mut Edge) {
    let listener = json!({ "Access": { "AllowedNetworks": ["127.0.1.0/24"], "DeniedNetworks": ["127.0.1.6"] } });
    let admin = json!({ "AllowedNetworks": ["127.0.1.0/25", "127.0.2.0/24"] });
    let client = edge.serve(
        "networks",
        listener,
        &[prefix_rule("/", "blue"), protected_rule("/admin", &admin)],
    );
    client.with_source(OFFICE).wait_for_outcome("GET /admin", "blue");
    let forged = ["x-forwarded-for: 127.0.1.5", "x-real-ip: 127.0.1.5", "forwarded: for=127.0.1.5"];
    for (source, expected) in [
        (OFFICE, ["blue", "blue"]),
        (GUEST, ["blue", DENIED]),
        (BANNED, [DENIED, DENIED]),
        (OUTSIDER, [DENIED, DENIED]),
    ] {
        let found =
            ["GET /", "GET /admin"].map(|it| client.with_source(source).outcome(it, &forged));
        assert_eq!(found, expected, "{source:?}");
    }
    edge.blue.take_requests();
    for path in ["//admin", "/%61dmin", "/a/../admin", "/a/..%2fadmin", "/admin;a", "/ADMIN"] {
        let status = client.with_source(GUEST).send(&format!("GET {path}"), &[]).status();
        assert!(matches!(status, 400 | 403), "{path}: {status}");
    }
    assert!(edge.blue.take_requests().is_empty());
    edge.mesh.expect_output(
        &format!("explain {GATEWAY} blue"),
        0,
        &["127.0.1.0/25", "address_denied"],
    );
}

pub(super) fn changed_list_applies_to_open_connections(edge: &mut Edge) {
    let client = edge.serve_blue("changed", json!({})).with_source(OFFICE);
    client.wait_for_outcome("GET /", "blue");
    let mut connection = client.connect();
    assert_eq!(outcome_on(&mut connection), "blue");
    let mut networks =
        Vec::from_iter((0..10_000).map(|it| format!("10.{}.{}.0/25", it / 256, it % 256)));
    networks.push("::ffff:127.0.1.5".to_owned());
    for (access, expected) in
        [(json!({ "DeniedNetworks": networks }), DENIED), (Value::Null, "blue")]
    {
        edge.write_http_route("changed", "changed", &[], &[protected_rule("/", &access)]);
        client.wait_for_outcome("GET /", expected);
        assert_eq!(outcome_on(&mut connection), expected);
        assert_eq!(client.with_source(GUEST).outcome("GET /", &[]), "blue");
    }
}

pub(super) fn new_deny_ends_only_its_running_requests(edge: &mut Edge) {
    let client = edge.serve_blue("running", json!({}));
    client.wait_for_outcome("GET /", "blue");
    let [denied, mut other_path, mut other_client] =
        [(GUEST, "/admin/events"), (GUEST, "/events"), (OFFICE, "/admin/events")]
            .map(|(source, path)| Stream::start(client.with_source(source), path, &edge.blue));
    let mut waiting = client.with_source(GUEST).start_request("GET /admin/poll", &[INTERCEPT]);
    let _unanswered = edge.blue.intercepted_request();

    let admin = protected_rule("/admin", &json!({ "AllowedNetworks": ["127.0.1.5"] }));
    edge.write_http_route("running", "running", &[], &[admin, prefix_rule("/", "blue")]);
    denied.assert_is_cut_off();
    assert_eq!(waiting.read_message().unwrap().outcome(), DENIED);
    other_path.assert_continues();
    other_client.assert_continues();
}

pub(super) fn each_client_has_its_own_rate(edge: &mut Edge) {
    let rules = [prefix_rule("/", "blue"), protected_rule("/login", &hourly_rate(2))];
    let client = edge.serve("rates", json!({}), &rules);
    client.wait_for_outcome("GET /", "blue");
    for source in [OFFICE, GUEST] {
        assert_eq!(
            outcomes(client.with_source(source), "GET /login", &[]),
            ["blue", "blue", LIMITED]
        );
    }
    let limited = client.with_source(OFFICE);
    let wait = limited.send("GET /login", &[]).header_values("retry-after").concat();
    assert!((1700..=1800).contains(&wait.parse().unwrap()), "{wait}");
    assert_eq!(limited.outcome("GET /", &[]), "blue");

    let [root, login] = rules;
    edge.write_http_route("rates", "rates", &[], &[root, login, prefix_rule("/new", "green")]);
    client.wait_for_outcome("GET /new", "green");
    assert_eq!(limited.outcome("GET /login", &[]), LIMITED, "a change reset the allowance");
}

pub(super) fn large_bodies_are_rejected(edge: &mut Edge) {
    let rules =
        [prefix_rule("/", "blue"), protected_rule("/small", &json!({ "MaxBodyBytes": 10 }))];
    let client = edge.serve("bodies", json!({}), &rules);
    client.wait_for_outcome("GET /small", "blue");
    edge.blue.take_requests();
    assert_eq!(client.post("/small", &[0; 11]).outcome(), TOO_LARGE);
    let announced = ["content-length: 1000000", "expect: 100-continue"];
    assert_eq!(client.start_request("POST /small", &announced).read_head().unwrap().status(), 413);
    let post_chunks = |chunks: &[&str]| {
        let mut connection = client.start_request("POST /small", &["transfer-encoding: chunked"]);
        chunks.iter().for_each(|chunk| connection.send_chunk(chunk));
        connection.read_message().unwrap().outcome()
    };
    assert_eq!(post_chunks(&["12345", "678901"]), TOO_LARGE);
    assert!(edge.blue.take_requests().is_empty());
    assert_eq!(post_chunks(&["12345", "67890", ""]), "blue");

    let mut connection = client.connect();
    for (request, length) in [("POST /small", 10), ("POST /small", 10), ("POST /", 1000)] {
        assert_eq!(connection.exchange(request, &[], &vec![0; length]).unwrap().outcome(), "blue");
    }
}

pub(super) fn large_http2_body_is_rejected(edge: &mut Edge) {
    let gateway = edge.serve_blue("http2-bodies", json!({ "Access": { "MaxBodyBytes": 1000 } }));
    gateway.wait_for_outcome("GET /", "blue");
    let uploads = async {
        let mut client = grpc::handshake(grpc::connect(gateway.port).await).await;
        for (length, status) in [(1001, 413), (1000, 200)] {
            let request = Request::post("http://shop.test/").body(()).unwrap();
            let (response, mut body) = client.send_request(request, false).unwrap();
            body.send_data(Bytes::from(vec![0; 600]), false).unwrap();
            body.send_data(Bytes::from(vec![0; length - 600]), true).unwrap();
            assert_eq!(response.await.unwrap().status(), status);
        }
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(TIMEOUT, Box::pin(uploads)).await }).unwrap();
}

pub(super) fn tcp_listener_applies_networks_and_rate(edge: &mut Edge) {
    let mut access = hourly_rate(100);
    access["AllowedNetworks"] = json!(["127.0.1.0/24"]);
    let client = edge.add_listener(json!({ "Name": "tcp", "Protocol": "tcp", "Access": access }));
    edge.write_tcp_route("tcp", "tcp");
    client.with_source(GUEST).wait_for_outcome("GET /", "db");
    assert!(is_rejected(client.with_source(OUTSIDER)));
    let admitted = (0..102).filter(|_| !is_rejected(client.with_source(OFFICE)));
    assert_eq!(admitted.count(), 100);
}

/// Follows the checks that cause each kind of denial.
pub(super) fn denials_are_no_failed_calls(edge: &mut Edge) {
    let client = edge.serve("last", json!({}), &[prefix_rule("/", "green")]);
    client.wait_for_outcome("GET /", "green");
    let table = edge.mesh.expect_output("top -once", 0, &["last/1"]);
    for reason in ["address_denied", "rate_limited", "bad_request"] {
        assert!(!table.contains(reason), "{table}");
    }
}

pub(super) fn invalid_rules_are_rejected(edge: &mut Edge) {
    for (protocol, access, expected) in [
        ("http", json!({ "AllowedNetworks": ["10.0.0.1/8"] }), "10.0.0.0/8"),
        ("http", json!({ "AllowedNetworks": [], "MaxBodyBytes": 5 }), "AllowedNetworks is empty"),
        ("http", json!({}), "would admit every client"),
        ("http", json!({ "MaxBodyBytes": -1 }), "MaxBodyBytes is -1"),
        ("http", json!({ "AllowedNetwork": ["10.0.0.0/8"] }), "AllowedNetwork"),
        ("http", json!({ "RateLimit": { "Burst": 5 } }), "RateLimit.Requests"),
        ("http", json!({ "ExternalAuth": {} }), "ExternalAuth.Service"),
        (
            "http",
            json!({ "ExternalAuth": { "Service": "blue", "AllowedResponseHeaders": ["Upgrade"] } }),
            "\"upgrade\" for the backend",
        ),
        ("tcp", json!({ "MaxBodyBytes": 5 }), "MaxBodyBytes"),
        ("tcp", json!({ "ExternalAuth": { "Service": "blue" } }), "ExternalAuth"),
    ] {
        let listener = json!({ "Name": "a", "Port": 80, "Protocol": protocol, "Access": access });
        let error =
            edge.mesh.try_write_entry("api-gateway", "other", json!({ "Listeners": [listener] }));
        assert!(error.contains(expected), "{access}: {error}");
    }
}

pub(super) fn ingress_listener_and_service_rules_combine(edge: &mut Edge) {
    let client = edge.add_listener(json!({
        "Access": { "DeniedNetworks": ["127.0.1.6"] },
        "Services": [
            { "Name": "blue", "Hosts": ["blue.test"], "Access": { "AllowedNetworks": ["127.0.1.0/25"] } },
            { "Name": "green", "Hosts": ["green.test"] },
        ],
    }));
    client.with_source(OFFICE).with_host("blue.test").wait_for_outcome("GET /", "blue");
    for (source, expected) in [(GUEST, [DENIED, "green"]), (BANNED, [DENIED, DENIED])] {
        let outcome = |host| client.with_source(source).with_host(host).outcome("GET /", &[]);
        assert_eq!(["blue.test", "green.test"].map(outcome), expected);
    }
    edge.remove_listener(client);
}

pub(super) fn rules_apply_to_the_client_behind_haproxy(edge: &mut Edge) {
    const BALANCER: &str = "127.0.3.1";
    tools::require(&["haproxy"]);
    let mut access = hourly_rate(2);
    access["AllowedNetworks"] = json!(["127.0.1.0/24", BALANCER]);
    let rules = [prefix_rule("/", "blue"), protected_rule("/admin", &access)];
    for (name, mut clients, options, server_options) in [
        ("forwarded", json!({ "TrustedHops": 1 }), "mode http\noption forwardfor", ""),
        ("proxy-v2", json!({ "ProxyProtocol": true }), "mode tcp", "send-proxy-v2"),
    ] {
        clients["TrustedProxies"] = json!([BALANCER]);
        let gateway = edge.serve(name, json!({ "Clients": clients }), &rules);
        let (front, file) = (Client::new(ports::free()), edge.mesh.agent.dir().join("haproxy.cfg"));
        let configuration = format!(
            "global\nmaxconn 100\nlisten edge\n{options}\nbind 127.0.0.1:{}\n\
             timeout connect 5s\ntimeout client 30s\ntimeout server 30s\n\
             server gateway 127.0.0.1:{} source {BALANCER} {server_options}\n",
            front.port, gateway.port
        );
        fs::write(&file, configuration).unwrap();
        let log = file.with_extension("log");
        let _haproxy = Process::start(Command::new("haproxy").arg("-f").arg(&file), &log);
        front.wait_for_outcome("GET /", "blue");

        let (outsider, as_office) = (front.with_source(OUTSIDER), ["x-forwarded-for: 127.0.1.5"]);
        assert_eq!(outsider.outcome("GET /admin", &[]), DENIED, "{name}");
        assert_eq!(outcomes(outsider, "GET /admin", &as_office), [DENIED; 3], "{name}");
        for source in [GUEST, OFFICE] {
            let (client, as_other) = (front.with_source(source), ["x-forwarded-for: 127.0.1.99"]);
            assert_eq!(outcomes(client, "GET /admin", &[]), ["blue", "blue", LIMITED], "{name}");
            assert_eq!(client.outcome("GET /admin", &as_other), LIMITED, "{name}");
        }
        let proxy_header = b"PROXY TCP4 127.0.1.77 127.0.0.1 40000 80\r\n";
        for direct in [gateway, Client { proxy_header, ..gateway }] {
            let outcome = direct
                .with_source(OUTSIDER)
                .outcome("GET /admin", &["x-forwarded-for: 127.0.1.77"]);
            assert_ne!(outcome, "blue", "{name}");
        }
    }
}
