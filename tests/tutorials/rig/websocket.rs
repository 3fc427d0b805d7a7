//! A WebSocket exchange between a client and an application.

use super::{
    application::{Application, INTERCEPT},
    client::Client,
};

/// Asserts that an upgraded connection carries data in both directions, and that it closes.
pub(crate) fn assert_websocket_works(client: Client, application: &Application) {
    let headers = [INTERCEPT, "connection: Upgrade", "upgrade: websocket", "sec-websocket-key: a"];
    let mut client = client.start_request("GET /chat", &headers);
    let (request, mut server) = application.intercepted_request();
    assert_eq!(request.header_values("upgrade"), ["websocket"]);
    assert_eq!(request.header_values("sec-websocket-key"), ["a"]);
    // The first data shares a packet with the head, so it is already in the sidecar's HTTP buffer.
    server
        .send("HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\nhi\r\n");
    let response = client.read_head().unwrap();
    assert_eq!((response.status(), response.header_values("upgrade")), (101, vec!["websocket"]));
    assert_eq!(client.read_line().unwrap(), "hi");
    client.send("bye\r\n");
    assert_eq!(server.read_line().unwrap(), "bye");
    drop(server);
    assert_eq!(client.read_line().unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
}
