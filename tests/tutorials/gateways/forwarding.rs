//! The client's address and scheme, with and without proxies in front of the gateway.

use harness::eventually;
use serde_json::json;

use super::fixture::{Edge, GATEWAY, is_rejected, prefix_rule, tls_listener};
use crate::rig::{client::Client, tls::TLS_13};

const TRUSTED: [u8; 4] = [127, 0, 0, 5];
const UNTRUSTED: [u8; 4] = [127, 0, 0, 6];
const CLAIMED: [&str; 2] =
    ["x-forwarded-for: 203.0.113.9, 198.51.100.7", "x-forwarded-proto: https"];
const PROXY_V1: &[u8] = b"PROXY TCP4 198.51.100.1 127.0.0.1 40000 443\r\n";
/// TCP from 198.51.100.2:40000 to 127.0.0.1:443.
const PROXY_V2: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc6\x33\x64\x02\x7f\0\0\x01\x9c\x40\x01\xbb";

/// Sends the headers [`CLAIMED`], and returns the addresses and the scheme that `blue` receives.
#[track_caller]
fn forwarded(edge: &Edge, client: Client) -> [String; 2] {
    client.wait_for_outcome("GET /", "blue");
    assert_eq!(client.outcome("GET /", &CLAIMED), "blue");
    let request = edge.blue.take_last_request();
    ["x-forwarded-for", "x-forwarded-proto"].map(|name| request.header_values(name).join(" | "))
}

pub(super) fn identity_headers_are_dropped(edge: &mut Edge) {
    let client = edge.serve_blue("identity", json!({}));
    client.wait_for_outcome("GET /", "blue");
    let headers = [
        "forwarded: for=forged",
        "x-real-ip: forged",
        "x-forwarded-for: forged",
        "x_forwarded_for: forged",
        "X-Forwarded-Host: forged",
        "x-forwarded-proto: forged",
        "x-forwarded-client-cert: URI=spiffe://forged.test/svc/admin",
        "x-envoy-original-path: /forged",
        "x-lictor-reason: forged",
        "x-cart: kept",
    ];
    assert_eq!(client.outcome("GET /", &headers), "blue");
    let request = edge.blue.take_last_request();
    assert!(request.headers.iter().all(|(_, value)| !value.contains("forged")), "{request:?}");
    assert_eq!(request.header_values("x-cart"), ["kept"]);
    let identity = request.header_values("x-forwarded-client-cert").concat();
    assert!(identity.contains("/svc/edge"), "{identity}");
}

pub(super) fn only_trusted_hops_name_the_client(edge: &mut Edge) {
    let direct = edge.serve_blue("no-hops", json!({}));
    assert_eq!(forwarded(edge, direct.with_source(TRUSTED)), ["127.0.0.5", "http"]);

    let clients = json!({ "TrustedHops": 1, "TrustedProxies": ["0.0.0.0/0"] });
    let any_proxy = edge.serve_blue("one-hop", json!({ "Clients": clients }));
    let found = forwarded(edge, any_proxy.with_source(UNTRUSTED));
    assert_eq!(found, ["198.51.100.7, 127.0.0.6", "https"]);

    let clients = json!({ "TrustedHops": 1, "TrustedProxies": ["127.0.0.4/31"] });
    let listed = edge.serve_blue("listed-hop", json!({ "Clients": clients }));
    assert_eq!(forwarded(edge, listed.with_source(TRUSTED)), ["198.51.100.7, 127.0.0.5", "https"]);
    assert_eq!(forwarded(edge, listed.with_source(UNTRUSTED)), ["127.0.0.6", "http"]);
}

pub(super) fn proxy_protocol_names_the_client(edge: &mut Edge) {
    let clients = json!({ "ProxyProtocol": true, "TrustedProxies": ["127.0.0.5"] });
    let plain = edge.serve_blue("proxy", json!({ "Clients": clients })).with_source(TRUSTED);
    edge.write_certificate("proxy", &["shop.test"]);
    let mut listener = tls_listener(&["proxy"]);
    listener["Clients"] = clients;
    let secure = edge.serve_blue("proxy-tls", listener).with_source(TRUSTED).with_tls(&TLS_13);
    for (proxy_header, address) in [(PROXY_V1, "198.51.100.1"), (PROXY_V2, "198.51.100.2")] {
        assert_eq!(forwarded(edge, Client { proxy_header, ..plain }), [address, "http"]);
        assert_eq!(forwarded(edge, Client { proxy_header, ..secure }), [address, "https"]);
        assert!(is_rejected(Client { proxy_header, ..plain.with_source(UNTRUSTED) }));
    }
    assert!(is_rejected(plain), "a connection without the header was accepted");
    assert!(is_rejected(Client { proxy_header: b"PROXY TCP4 nonsense\r\n", ..plain }));
    assert!(edge.blue.take_requests().is_empty());
}

pub(super) fn plain_requests_are_redirected_to_https(edge: &mut Edge) {
    let listener = json!({
        "RedirectToHTTPS": {},
        "Clients": { "TrustedHops": 1, "TrustedProxies": ["127.0.0.5"] },
    });
    let client = edge.serve_blue("to-https", listener).with_host("shop.test:8080");
    let (trusted, untrusted) = (client.with_source(TRUSTED), client.with_source(UNTRUSTED));
    eventually("an HTTPS request to pass the trusted proxy", || {
        (trusted.outcome("GET /", &CLAIMED) == "blue").then_some(())
    });
    edge.blue.take_requests();
    for (sender, headers) in
        [(trusted, &[][..]), (trusted, &["x-forwarded-proto: http"]), (untrusted, &CLAIMED)]
    {
        let response = sender.send("GET /cart?id=7", headers);
        assert_eq!(response.status(), 308, "{headers:?}");
        assert_eq!(response.header_values("location"), ["https://shop.test/cart?id=7"]);
    }
    assert!(edge.blue.take_requests().is_empty());
}

pub(super) fn access_log_describes_the_client(edge: &mut Edge) {
    let defaults = json!({ "Config": { "protocol": "http" }, "AccessLogs": { "Enabled": true } });
    edge.mesh.write_entry("proxy-defaults", "global", defaults);
    let clients = json!({ "TrustedHops": 1, "TrustedProxies": ["127.0.0.1"] });
    let client = edge.serve_blue("logged", json!({ "Clients": clients }));
    client.wait_for_outcome("GET /", "blue");
    let headers = ["x-forwarded-for: 203.0.113.9", "user-agent: a status=500"];
    client.connect().exchange("POST /logged", &headers, b"1234567").unwrap();
    let line = eventually("the log line", || {
        edge.gateway.process.log().lines().find(|it| it.contains("path=/logged")).map(str::to_owned)
    });
    for field in [
        "client=203.0.113.9 ",
        "shop.test",
        "user_agent=\"a status=500\"",
        "request_bytes=7 ",
        "response_bytes=4 ",
        "headers_ms=",
    ] {
        assert!(line.contains(field), "{field} in {line}");
    }
}

pub(super) fn listener_adds_forwarded_headers_and_hsts(edge: &mut Edge) {
    let listener = json!({
        "Headers": { "Forwarded": true, "HSTS": "max-age=60" },
        "Clients": { "TrustedHops": 1, "TrustedProxies": ["127.0.0.5"] },
    });
    let client = edge
        .serve("headers", listener, &[prefix_rule("/cart", "blue")])
        .with_host("shop.test:8080");
    client.wait_for_outcome("GET /cart", "blue");
    let sent = [CLAIMED, ["x-forwarded-host: outer.test", "x-real-ip: 192.0.2.1"]].concat();
    for (source, hsts, expected) in [
        (UNTRUSTED, "", ["shop.test:8080", "8080", "127.0.0.6"]),
        (TRUSTED, "max-age=60", ["outer.test", "443", "198.51.100.7"]),
    ] {
        for request in ["GET /cart", "GET /unrouted"] {
            let response = client.with_source(source).send(request, &sent);
            assert_eq!(response.header_values("strict-transport-security").concat(), hsts);
        }
        let (request, names) =
            (edge.blue.take_last_request(), ["x-forwarded-host", "x-forwarded-port", "x-real-ip"]);
        assert_eq!(names.map(|name| request.header_values(name).concat()), expected);
    }
}

pub(super) fn only_acme_routes_are_exempt_from_the_redirect(edge: &mut Edge) {
    let rules = [prefix_rule("/.well-known/acme-challenge/", "green"), prefix_rule("/", "blue")];
    let client = edge.serve("acme", json!({}), &rules);
    client.wait_for_outcome("GET /", "blue");
    edge.replace_listener(client, json!({ "Name": "acme", "RedirectToHTTPS": {} }));
    eventually("the redirect", || (client.send("GET /", &[]).status() == 308).then_some(()));
    assert_eq!(client.outcome("GET /.well-known/acme-challenge/a", &[]), "green");
    assert_eq!(client.send("GET /.well-known/acme-challenge/../../cart", &[]).status(), 308);

    edge.mesh.write_entry("service-defaults", GATEWAY, json!({ "MaxInboundConnections": 1 }));
    let report = crate::text(&edge.mesh.agent.cli(&["doctor"]));
    for finding in ["http-route/acme: Rules[1]", "service-defaults/edge"] {
        assert!(report.contains(finding), "{report}");
    }
}
