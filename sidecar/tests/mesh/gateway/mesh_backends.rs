//! A gateway's backends with a sidecar, at a port other than the default one.

use lictor_api::mesh::v1::{self, Protocol};

use super::fixture::{Gateway, NAME, start_named_application};
use crate::support::{HOUR, Server, destination, eventually};

#[tokio::test]
async fn target_port_is_reached_under_intentions() {
    let default = start_named_application("default").await.address;
    let second = start_named_application("second").await.address.port();
    for (is_http_service, is_http_port) in [(false, false), (true, false), (true, true)] {
        let server = Server::start(HOUR);
        server.mesh.update_sidecar_config("api", |config| {
            let (proxy, protocol) = (config.proxy.as_mut().unwrap(), Protocol::Http.into());
            let declared =
                is_http_port.then_some(v1::PortProtocol { port: second.into(), protocol });
            let (address, port_protocols) = ("127.0.0.1".to_owned(), Vec::from_iter(declared));
            proxy.pod = Some(v1::Pod { address, port_protocols, ..<_>::default() });
            proxy.inbound_http =
                is_http_service.then(|| v1::InboundHttp { protocol, ..<_>::default() });
        });
        let sidecar = destination(&server, "api", default).await;
        let (target_port, default_port) = (second.into(), default.port().into());
        let endpoint = v1::Endpoint {
            pod: Some(v1::PodEndpoint { target_port, default_port, ..<_>::default() }),
            ..server.mesh.endpoint("api", sidecar.handle.public_address().unwrap())
        };
        let gateway = Gateway::start_with(server, Protocol::Http, &[endpoint], |_| ()).await;
        for page in [gateway.get().await, gateway.get_over_tcp().await] {
            assert!(page.ends_with("second"), "{is_http_service} {is_http_port}: {page}");
        }

        let mesh = &gateway.server.mesh;
        let is_denied = || async { gateway.get().await.starts_with("HTTP/1.1 403 ") };
        mesh.set_intentions("api", true, &[(NAME, false)]);
        eventually("the intention denies the gateway", is_denied).await;
        assert!(!gateway.get_over_tcp().await.ends_with("second"));

        if is_http_port {
            continue;
        }
        // An HTTP intention cannot check the requests to a TCP port, so it denies them.
        mesh.set_intentions("api", true, &[]);
        let is_allowed = || async { gateway.get().await.ends_with("second") };
        eventually("the intention is removed", is_allowed).await;
        mesh.update_sidecar_config("api", |config| {
            config.intentions.as_mut().unwrap().list.push(v1::Intention {
                source: NAME.to_owned(),
                precedence: 9,
                http: Some(v1::HttpIntention { otherwise_allow: true, ..<_>::default() }),
                ..<_>::default()
            });
        });
        eventually("the HTTP intention denies the gateway", is_denied).await;
    }
}
