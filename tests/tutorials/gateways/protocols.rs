//! TCP, WebSocket and gRPC through an API gateway.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use rustls::ClientConfig;
use serde_json::json;
use tokio::{net::TcpListener, runtime::Builder, sync::mpsc::unbounded_channel, time::timeout};
use tokio_rustls::TlsConnector;

use super::fixture::{Edge, prefix_rule, tls_listener};
use crate::rig::{
    grpc::{self, Calls, MESSAGE},
    http1::TIMEOUT,
    tls::{TLS_12, TLS_13, server_name},
    websocket::assert_websocket_works,
};

pub(super) fn tcp_service_is_reached_by_both_kinds_of_route(edge: &mut Edge) {
    edge.write_certificate("tcp", &["shop.test"]);
    let [plain, secure] =
        [("tcp", json!({})), ("tcp-tls", tls_listener(&["tcp"]))].map(|(name, mut listener)| {
            listener["Name"] = json!(name);
            listener["Protocol"] = json!("tcp");
            let client = edge.add_listener(listener);
            edge.write_tcp_route(name, name);
            client
        });
    plain.wait_for_outcome("GET /", "db");
    // An HTTP listener would reject this path.
    assert_eq!(plain.outcome("GET /%00", &[]), "db");
    secure.with_tls(&TLS_13).wait_for_outcome("GET /", "db");
    assert_eq!(secure.with_tls(&TLS_12).outcome("GET /%00", &[]), "db");
    assert_ne!(secure.outcome("GET /", &[]), "db");

    edge.serve("http-to-tcp", json!({}), &[prefix_rule("/", "db")]).wait_for_outcome("GET /", "db");
}

pub(super) fn large_uploads_pass_over_tls(edge: &mut Edge) {
    edge.write_certificate("upload", &["shop.test"]);
    let http = edge.serve_blue("upload", tls_listener(&["upload"]));
    let mut listener = tls_listener(&["upload"]);
    (listener["Name"], listener["Protocol"]) = (json!("upload-tcp"), json!("tcp"));
    let tcp = edge.add_listener(listener);
    edge.write_tcp_route("upload-tcp", "upload-tcp");
    let body: Vec<u8> = (0..=250).cycle().take(2 << 20).collect();
    for config in [&TLS_12, &TLS_13] {
        let (http, tcp) = (http.with_tls(config), tcp.with_tls(config));
        http.wait_for_outcome("GET /", "blue");
        assert_eq!(http.post("/", &body).outcome(), "blue");
        assert!(edge.blue.take_last_request().body == body);
        tcp.wait_for_outcome("GET /", "db");
        assert_eq!(tcp.post("/", &body).outcome(), "db");
    }
}

pub(super) fn websockets_pass_through(edge: &mut Edge) {
    edge.write_certificate("websocket", &["shop.test"]);
    let plain = edge.serve_blue("websocket", json!({}));
    let secure = edge.serve_blue("websocket-tls", tls_listener(&["websocket"]));
    for client in [plain, secure.with_tls(&TLS_13), secure.with_tls(&TLS_12)] {
        client.wait_for_outcome("GET /", "blue");
        assert_websocket_works(client, &edge.blue);
    }
}

pub(super) fn grpc_trailers_arrive_over_tls(edge: &mut Edge) {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    edge.mesh.write_entry("service-defaults", "feed", json!({ "Protocol": "grpc" }));
    edge.mesh.start_sidecar("feed", "feed", listener.local_addr().unwrap().port(), 1);
    edge.mesh.agent.wait_for_passing("feed-sidecar-proxy", 1);
    edge.write_certificate("grpc", &["shop.test"]);
    let rules = [prefix_rule("/", "blue"), prefix_rule("/a.Feed/", "feed")];
    let gateway = edge.serve("grpc", tls_listener(&["grpc"]), &rules);
    gateway.with_tls(&TLS_13).wait_for_outcome("GET /", "blue");
    let mut config = ClientConfig::clone(&TLS_13);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let connector = TlsConnector::from(Arc::new(config));

    let call = async {
        let (sender, accepted) = unbounded_channel();
        tokio::spawn(grpc::serve(listener, sender));
        let socket = grpc::connect(gateway.port).await;
        let stream = connector.connect(server_name(gateway.host), socket).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let client = grpc::handshake(stream).await;
        let mut calls = Calls { url: "https://shop.test/a.Feed/Call", client, accepted };
        let (mut client, mut server) = calls.open().await;
        // The response starts before the request ends, so buffering would cause a timeout.
        server.sender.send_data(MESSAGE, false).unwrap();
        client.read(MESSAGE.len()).await;
        client.sender.send_data(MESSAGE, true).unwrap();
        server.read(MESSAGE.len()).await;

        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("9"));
        trailers.insert("grpc-message", HeaderValue::from_static("sold out"));
        server.sender.send_trailers(trailers.clone()).unwrap();
        assert!(client.receiver.data().await.is_none());
        assert_eq!(client.receiver.trailers().await.unwrap(), Some(trailers));
    };
    runtime.block_on(async { timeout(TIMEOUT, Box::pin(call)).await }).unwrap();
}
