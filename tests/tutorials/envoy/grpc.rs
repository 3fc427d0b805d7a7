//! gRPC calls from Envoy, and to an authorization service.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use harness::{eventually, tools};
use http::{HeaderMap, Response};
use serde_json::json;
use tokio::{net::TcpListener, runtime::Runtime, sync::mpsc};

use crate::rig::{
    grpc,
    mesh::{Mesh, Pair},
};

/// Responds to every call with a `CheckResponse`, which follows the returned switch.
fn start_authorizer(runtime: &Runtime) -> (u16, Arc<AtomicBool>) {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let (port, allows) = (listener.local_addr().unwrap().port(), Arc::new(AtomicBool::new(true)));
    let ((sender, mut calls), switch) = (mpsc::unbounded_channel(), allows.clone());
    runtime.spawn(grpc::serve(listener, sender));
    runtime.spawn(async move {
        while let Some((mut request, mut responder)) = calls.recv().await {
            while let Some(Ok(_)) = request.body_mut().data().await {}
            let head =
                Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let Ok(mut body) = responder.send_response(head, false) else { continue };
            let code = if allows.load(Relaxed) { 0 } else { 7 };
            _ = body.send_data(Bytes::from(vec![0, 0, 0, 0, 4, 0x0a, 2, 0x08, code]), false);
            _ = body
                .send_trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]));
        }
    });
    (port, switch)
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn call_with_the_authority_of_a_unix_socket_succeeds_and_is_counted() {
    let (mut mesh, runtime) = (Mesh::start("grpc"), Runtime::new().unwrap());
    mesh.start_sidecar("api", "api", start_authorizer(&runtime).0, 1);
    mesh.envoy = Some(tools::envoy());
    let [client] = mesh.start_caller(["api"]);
    eventually("a successful call", || {
        client.with_host("tmp%2Fapi.sock").outcome(
            "POST /shop.Carts/Get",
            &["content-type: application/grpc", "content-length: 0"],
        );
        mesh.admin_of("web")
            .outcome("GET /stats", &[])
            .contains("grpc.shop.Carts.Get.success")
            .then_some(())
    });
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn grpc_service_authorizes_requests_and_connections() {
    let runtime = Runtime::new().unwrap();
    for (protocol, denial) in [("http", "403"), ("tcp", "error")] {
        let (mut mesh, (port, allows)) = (Mesh::start(protocol), start_authorizer(&runtime));
        let config = json!({ "GrpcService": { "Target": { "URI": format!("127.0.0.1:{port}"), "Timeout": "5s" } } });
        let extension = json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": { "Config": config } });
        mesh.write_entry("service-defaults", "api", json!({ "EnvoyExtensions": [extension] }));
        mesh.envoy = Some(tools::envoy());
        let pair = Pair::start_in(mesh);
        allows.store(false, Relaxed);
        assert!(pair.client.outcome("GET /", &[]).starts_with(denial), "{protocol}");
    }
}
