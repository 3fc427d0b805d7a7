//! HTTP on the other ports of a pod.

use std::net::SocketAddr;

use lictor_api::mesh::v1;

use crate::support::{HttpApplication, SidecarPair, eventually, request};

const FORGED: &str = "GET / HTTP/1.1\r\nx-forwarded-client-cert: forged\r\nend:";

/// Starts an application that responds with its name and the head of the request.
async fn start_application(name: &'static str) -> HttpApplication {
    HttpApplication::respond(move |head, _| {
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{name}: {head}")
    })
    .await
}

/// Makes the caller's upstream lead to `ports` of the destination's pod, as HTTP or as TCP.
fn route_to_ports(pair: &SidecarPair, default: SocketAddr, ports: &[u16], is_http: bool) {
    let endpoint = |port: &u16| {
        let (target_port, default_port) = ((*port).into(), default.port().into());
        let pod = Some(v1::PodEndpoint { target_port, default_port, ..<_>::default() });
        v1::Endpoint { pod, ..pair.endpoint() }
    };
    pair.server.mesh.update_sidecar_config("ports-caller", |config| {
        config.upstreams[0].endpoints = ports.iter().map(endpoint).collect();
        let split = v1::Split { weight: 1, protocol: v1::Protocol::Http.into(), ..<_>::default() };
        let routes = vec![v1::Route { splits: vec![split], ..<_>::default() }];
        let routing = v1::Routing { upstream: config.upstreams[0].id.clone(), routes };
        config.routings = is_http.then_some(routing).into_iter().collect();
    });
}

#[tokio::test]
async fn only_ports_declared_as_http_get_the_identity_header() {
    let default = start_application("default").await.address;
    let second = start_application("second").await.address.port();
    let undeclared = start_application("undeclared").await.address.port();
    let closed = crate::support::unused_port();
    let pair = SidecarPair::start_with_app("ports-caller", "ports-api", default).await;
    pair.server.mesh.update_sidecar_config("ports-api", |config| {
        let (proxy, protocol) = (config.proxy.as_mut().unwrap(), v1::Protocol::Http.into());
        let port_protocols =
            [second, closed].map(|port| v1::PortProtocol { port: port.into(), protocol });
        let (address, port_protocols) = ("127.0.0.1".to_owned(), port_protocols.into());
        proxy.pod = Some(v1::Pod { address, port_protocols, ..<_>::default() });
        proxy.inbound_http = Some(v1::InboundHttp { protocol, ..<_>::default() });
    });
    let identity = "/svc/ports-caller";
    for (name, port, is_http, header) in [
        ("second: ", second, true, identity),
        ("default: ", default.port(), true, identity),
        ("second: ", second, false, identity),
        ("undeclared: ", undeclared, false, "forged"),
    ] {
        route_to_ports(&pair, default, &[port], is_http);
        eventually(name, || async {
            let response = request(pair.bind, FORGED).await.unwrap_or_default();
            let is_forged = response.contains("forged");
            response.contains(name)
                && response.contains(header)
                && is_forged == (header == "forged")
        })
        .await;
    }

    // A request fails over if an instance's application does not listen.
    route_to_ports(&pair, default, &[closed, second], true);
    let reaches_second =
        || async { request(pair.bind, FORGED).await.unwrap().contains("second: ") };
    eventually("the endpoints arrive", reaches_second).await;
    for _ in 0..10 {
        assert!(reaches_second().await);
    }
}
