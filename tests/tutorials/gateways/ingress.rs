//! Listeners, hosts and the mesh certificate of an ingress gateway.

use std::sync::Arc;

use harness::eventually;
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, pem::PemObject as _},
    server::ParsedCertificate,
    version::TLS13,
};
use serde_json::json;

use super::fixture::{Edge, GATEWAY, is_rejected, outcome_on};
use crate::rig::{
    http1::Connection,
    tls::{client_config, peer_certificate, server_name},
};

pub(super) fn explain_follows_the_listeners(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Services": [{ "Name": "blue" }] }));
    client.with_host("blue.ingress.consul").wait_for_outcome("GET /", "blue");
    edge.assert_explained("blue", "green");
}

pub(super) fn most_specific_host_wins(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Services": [
        { "Name": "green", "Hosts": ["*.shop.test"] },
        { "Name": "blue", "Hosts": ["shop.test", "www.shop.test"] },
    ] }));
    client.wait_for_outcome("GET /", "blue");
    for (host, expected) in [
        ("www.shop.test", "blue"),
        ("WWW.Shop.test:8080", "blue"),
        ("eu.shop.test", "green"),
        ("a.eu.shop.test", "green"),
        ("myshop.test", "404 no_route"),
        // `Hosts` replaces the default host.
        ("blue.ingress.consul", "404 no_route"),
    ] {
        assert_eq!(client.with_host(host).outcome("GET /", &[]), expected, "{host}");
    }
}

pub(super) fn headers_are_changed(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Services": [{
        "Name": "blue", "Hosts": ["shop.test"],
        "RequestHeaders": {
            "Add": { "x-tag": "gateway" }, "Set": { "x-zone": "public" }, "Remove": ["x-debug"],
        },
        "ResponseHeaders": { "Set": { "x-frame-options": "deny" } },
    }] }));
    client.wait_for_outcome("GET /", "blue");
    let response = client.send("GET /", &["x-tag: client", "x-zone: internal", "x-debug: 1"]);
    assert_eq!(response.header_values("x-frame-options"), ["deny"]);
    let request = edge.blue.take_last_request();
    assert_eq!(request.header_values("x-tag"), ["client", "gateway"]);
    assert_eq!(request.header_values("x-zone"), ["public"]);
    assert!(request.header_values("x-debug").is_empty(), "{request:?}");
}

pub(super) fn wildcard_exposes_services_with_the_same_protocol(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Services": [{ "Name": "*" }] }));
    client.with_host("blue.ingress.consul").wait_for_outcome("GET /", "blue");
    client.with_host("green.ingress.dc1.example.test").wait_for_outcome("GET /", "green");
    for host in ["db.ingress.consul", "late.ingress.consul", "blue.test"] {
        assert_eq!(client.with_host(host).outcome("GET /", &[]), "404 no_route", "{host}");
    }
    let _late = edge.mesh.start_instance("late", "late");
    client.with_host("late.ingress.consul").wait_for_outcome("GET /", "late");
}

pub(super) fn router_and_splitter_apply(edge: &mut Edge) {
    let splits = ["blue", "green"].map(|service| json!({ "Service": service, "Weight": 50 }));
    edge.mesh.write_entry("service-splitter", "shop", json!({ "Splits": splits }));
    let route = json!({
        "Match": { "HTTP": { "PathPrefix": "/stable/" } },
        "Destination": { "Service": "blue", "PrefixRewrite": "/" },
    });
    edge.mesh.write_entry("service-router", "shop", json!({ "Routes": [route] }));
    let client =
        edge.add_listener(json!({ "Services": [{ "Name": "shop", "Hosts": ["shop.test"] }] }));
    client.wait_for_applications(&["blue", "green"]);
    let counts = client.count_outcomes(20, "GET /stable/cart");
    assert!(counts.keys().eq(["blue"]), "{counts:?}");
    assert_eq!(edge.blue.take_last_request().target(), "/cart");
}

pub(super) fn mesh_certificate_follows_the_hosts(edge: &mut Edge) {
    let roots = edge.mesh.agent.get_json("/v1/connect/ca/roots");
    let root = roots["Roots"][0]["RootCert"].as_str().unwrap();
    let root = CertificateDer::from_pem_slice(root.as_bytes()).unwrap();
    let config = Arc::new(client_config(root, &TLS13));
    let listener = |hosts: &[&str]| {
        let services = json!([{ "Name": "blue", "Hosts": hosts }, { "Name": "green" }]);
        json!({ "TLS": { "Enabled": true }, "Services": services })
    };
    let client = edge.add_listener(listener(&["shop.test"]));
    let handshake = |host: &'static str| {
        let what = format!("a mesh certificate for {host}");
        eventually(&what, || client.with_host(host).handshake(&config).ok())
    };
    let connect = |host: &'static str| Connection::new(handshake(host)).with_host(host);
    assert_eq!(outcome_on(&mut connect("green.ingress.consul")), "green");
    let mut open = connect("shop.test");
    assert_eq!(outcome_on(&mut open), "blue");
    assert!(client.with_host("new.test").handshake(&config).is_err());

    let hosts = ["shop.test", "new.test", "server.dc1.consul", "*.dc1.consul"];
    edge.replace_listener(client, listener(&hosts));
    assert_eq!(outcome_on(&mut connect("new.test")), "blue");
    assert_eq!(outcome_on(&mut open), "blue");
    let certificate = peer_certificate(&handshake("new.test"));
    let certificate = ParsedCertificate::try_from(&certificate).unwrap();
    let as_server = verify_server_name(&certificate, &server_name("server.dc1.consul"));
    assert!(as_server.is_err(), "the gateway's certificate is valid for a server's name");
}

pub(super) fn redirect_needs_no_services(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "RedirectToHTTPS": { "Port": 8443 } }));
    let response = eventually("the listener", || {
        client.try_connect().ok()?.exchange("GET /cart", &[], b"").ok()
    });
    assert_eq!(response.status(), 308);
    assert_eq!(response.header_values("location"), ["https://shop.test:8443/cart"]);
}

pub(super) fn intentions_apply_to_tcp(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Protocol": "tcp", "Services": [{ "Name": "db" }] }));
    client.wait_for_outcome("GET /", "db");
    let sources = json!({ "Sources": [{ "Name": GATEWAY, "Action": "deny" }] });
    edge.mesh.write_entry("service-intentions", "db", sources);
    eventually("the intention to deny the gateway", || is_rejected(client).then_some(()));
    edge.mesh.delete_entry("service-intentions", "db");
    client.wait_for_outcome("GET /", "db");
}
