//! Open streams end with their caller's permission, and not with other changes.

use harness::{eventually, tools};
use serde_json::json;

use crate::rig::{
    application::INTERCEPT,
    client::Client,
    mesh::{CALLER, Mesh, Pair},
};

fn replaced_listeners(admin: Client) -> String {
    admin.outcome("GET /stats?filter=listener_modified", &[])
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn only_a_lost_permission_ends_a_websocket() {
    let mut mesh = Mesh::start("http");
    (mesh.envoy, mesh.envoy_flags) = (Some(tools::envoy()), &["--drain-time-s", "1"]);
    let write = |mesh: &Mesh, sources| {
        mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }))
    };
    write(&mesh, json!([{ "Name": "*.staging", "Action": "deny" }]));
    let Pair { mesh, application, client } = Pair::start_in(mesh);
    let mut socket = client
        .start_request("GET /chat", &[INTERCEPT, "connection: upgrade", "upgrade: websocket"]);
    let (_, mut server) = application.intercepted_request();
    server.send("HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n");
    assert_eq!(socket.read_head().unwrap().status(), 101);
    let mut is_open = || server.try_send("hi\r\n").is_ok() && socket.read_line().is_ok();

    let before = replaced_listeners(mesh.admin_of("api-1"));
    write(
        &mesh,
        json!([{ "Name": CALLER, "Permissions": [{ "Action": "deny", "HTTP": { "PathExact": "/admin" } }] }]),
    );
    client.wait_for_outcome("GET /admin", "403");
    assert!(is_open() && before.ends_with(": 0\n"), "{before}");

    write(&mesh, json!([{ "Name": "*.default", "Action": "deny" }]));
    eventually("the end of the WebSocket", || (!is_open()).then_some(()));
    assert_eq!(replaced_listeners(mesh.admin_of("api-1")), before.replace('0', "1"));
}
