//! The habits of Java's and Go's HTTP/2 clients.

use std::{future::poll_fn, io::Write as _};

use bytes::Bytes;
use http::Request;
use serde_json::json;
use tokio::{runtime::Builder, time::timeout};

use super::fixture::{Edge, prefix_rule};
use crate::rig::{application::INTERCEPT, grpc, http1::TIMEOUT};

pub(super) fn upload_completes_after_an_early_response(edge: &mut Edge) {
    let gateway = edge.serve("early", json!({}), &[prefix_rule("/known", "blue")]);
    gateway.wait_for_outcome("GET /known", "blue");
    let upload = async {
        let mut client = grpc::handshake(grpc::connect(gateway.port).await).await;
        let request = Request::post("http://shop.test/other").body(()).unwrap();
        let (response, mut body) = client.send_request(request, false).unwrap();
        let mut left = 4 << 20;
        while left > 0 {
            body.reserve_capacity(left);
            let count = poll_fn(|cx| body.poll_capacity(cx)).await.unwrap().unwrap();
            left -= count;
            body.send_data(Bytes::from(vec![0; count]), left == 0).unwrap();
        }
        assert_eq!(response.await.unwrap().status(), 404);
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(TIMEOUT, Box::pin(upload)).await }).unwrap();
}

pub(super) fn unescaped_query_is_served_from_the_hpack_table(edge: &mut Edge) {
    const GET_OVER_HTTP: &[u8] = &[0x82, 0x86];
    const NEWEST_ENTRY: u8 = 0x80 | 62;
    let gateway = edge.serve_blue("hpack", json!({}));
    gateway.wait_for_outcome("GET /", "blue");
    let field = |start: &[u8], text: &str| [start, &[text.len() as u8], text.as_bytes()].concat();
    let (name, value) = INTERCEPT.split_once(": ").unwrap();
    let others = [field(&[1], "shop.test"), field(&field(&[0], name), value)].concat();
    let mut socket = gateway.open_socket().unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    for (stream, path) in [(1, field(&[0x44], r#"/?f={"a":1}"#)), (3, vec![NEWEST_ENTRY])] {
        let block = [GET_OVER_HTTP, &path, &others].concat();
        let header = [0, 0, block.len() as u8, 1, 5, 0, 0, 0, stream];
        socket.write_all(&[&header[..], &block].concat()).unwrap();
        let (request, mut server) = edge.blue.intercepted_request();
        assert_eq!(request.target(), "/?f={%22a%22:1}");
        server.send_response_head(204, &["connection: close"]);
    }
}
