//! Calls between datacenters, and a change of the trust domain.

use std::{net::SocketAddr, time::Duration};

use lictor_api::mesh::v1;
use lictor_sidecar::{
    Config,
    config::{ServerTls, Source, TrustedCas},
};
use tokio::time::timeout;
use tonic::Status;

use crate::support::{
    Ca, HOUR, HttpApplication, Running, Server, SidecarPair, client_config, config, destination,
    eventually, exchange, request, start, start_echo_server, unused_address, wait_until_ready,
};

const NEW_TRUST_DOMAIN: &str = "66666666-7777-8888-9999-000000000000.consul";

/// The client `web` in dc1, and the destination `remote-api` in dc2.
struct TwoDatacenters {
    dc1: Server,
    dc2: Server,
    _sidecars: [Running; 2],
    endpoint: v1::Endpoint,
    bind: SocketAddr,
    admin: SocketAddr,
}

fn remote_target() -> v1::ServiceSubset {
    let (service, datacenter) = ("remote-api".to_owned(), "dc2".to_owned());
    v1::ServiceSubset { service, datacenter, subset: String::new() }
}

impl TwoDatacenters {
    /// The client's upstream starts with a pending target and no endpoints.
    async fn start(app: SocketAddr, is_http: bool) -> Self {
        let dc1 = Server::start(HOUR);
        let dc2 = dc1.start_secondary("dc2");
        let (bind, admin) = (unused_address(), unused_address());
        dc1.mesh.set_upstream("web", "remote-api", bind, &[]);
        dc1.mesh.update_sidecar_config("web", |config| {
            let upstream = &mut config.upstreams[0];
            upstream.active_target = Some(remote_target());
            upstream.pending_targets = vec![remote_target()];
            upstream.remote_problem = "dc2 is unreachable".to_owned();
            if is_http {
                let protocol = v1::Protocol::Http.into();
                let splits = vec![v1::Split { weight: 1, protocol, ..<_>::default() }];
                let routes = vec![v1::Route { splits, ..<_>::default() }];
                config.routings = vec![v1::Routing { upstream: upstream.id.clone(), routes }];
            }
        });
        dc2.mesh.update_sidecar_config("remote-api", |config| {
            let http = v1::InboundHttp { protocol: v1::Protocol::Http.into(), ..<_>::default() };
            config.proxy.as_mut().unwrap().inbound_http = is_http.then_some(http);
        });
        dc2.mesh.set_intentions("remote-api", false, &[("web", true)]);
        let api = destination(&dc2, "remote-api", app).await;
        let endpoint = dc2.mesh.endpoint("remote-api", api.handle.public_address().unwrap());
        let web =
            start(Config { admin: Some(admin), ..client_config(&dc1, "web", "remote-api", bind) });
        wait_until_ready(&web).await;
        Self { dc1, dc2, _sidecars: [web, api], endpoint, bind, admin }
    }

    fn load_target(&self) {
        self.dc1.mesh.update_sidecar_config("web", |config| {
            let upstream = &mut config.upstreams[0];
            upstream.endpoints = vec![self.endpoint.clone()];
            upstream.pending_targets.clear();
            upstream.remote_problem.clear();
        });
    }

    async fn wait_for_failure(&self, text: &str) {
        eventually(text, || async {
            request(self.admin, "GET /failures").await.unwrap().contains(text)
        })
        .await;
    }
}

#[tokio::test]
async fn first_connection_waits_for_a_pending_target_and_both_sides_name_the_datacenter() {
    let setup = TwoDatacenters::start(start_echo_server().await, false).await;
    let mut call = Box::pin(exchange(setup.bind, b"hello!"));
    assert!(timeout(Duration::from_millis(50), &mut call).await.is_err(), "it did not wait");
    setup.load_target();
    assert_eq!(call.await.unwrap(), b"hello!");
    let (outbound, inbound) = (&setup.dc1.mesh.reports, &setup.dc2.mesh.reports);
    outbound.expect_totals("web", &["tcp to remote-api datacenter=dc2: calls=1"]).await;
    inbound.expect_totals("remote-api", &["tcp from web datacenter=dc1: calls=1"]).await;

    // The same service in another datacenter is another identity.
    let spiffe_id = setup.dc1.mesh.ca.id("remote-api").to_string();
    let local = v1::Endpoint { spiffe_id, ..setup.endpoint.clone() };
    setup.dc1.mesh.set_upstream("web", "remote-api", setup.bind, &[local]);
    eventually("the instance is rejected", || async {
        !exchange(setup.bind, b"hello!").await.is_ok_and(|echo| echo == b"hello!")
    })
    .await;
    setup.wait_for_failure("identity_refused").await;
}

#[tokio::test]
async fn connection_without_endpoints_logs_the_remote_problem() {
    let setup = TwoDatacenters::start(unused_address(), false).await;
    drop(exchange(setup.bind, b"hello!").await);
    setup.wait_for_failure("no healthy instance: dc2 is unreachable").await;
    setup.wait_for_failure(r#""PeerDatacenter":"dc2""#).await;
}

#[tokio::test]
async fn request_hides_the_remote_problem_and_succeeds_once_the_target_is_loaded() {
    let app = HttpApplication::start("HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await;
    let setup = TwoDatacenters::start(app.address, true).await;
    let response = request(setup.bind, "GET /").await.unwrap();
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.ends_with("no healthy instance\n"), "{response}");
    setup.wait_for_failure("no healthy instance: dc2 is unreachable").await;
    setup.wait_for_failure(r#""PeerDatacenter":"dc2""#).await;

    setup.load_target();
    eventually("the request succeeds", || async {
        request(setup.bind, "GET /").await.unwrap().starts_with("HTTP/1.1 204")
    })
    .await;
    let head = app.request_heads().remove(0);
    assert!(head.contains(&format!("URI={}", setup.dc1.mesh.ca.id("web"))), "{head}");
    let inbound = ["http from web datacenter=dc1: calls=1"];
    setup.dc2.mesh.reports.expect_totals("remote-api", &inbound).await;
}

#[tokio::test]
async fn sidecars_follow_a_new_trust_domain_without_a_restart() {
    let pair = SidecarPair::start_echo("web", "switched").await;
    assert!(pair.echoes().await);
    let mut signed = pair.server.mesh.watch_signed_count();
    pair.server.mesh.replace_ca(NEW_TRUST_DOMAIN);
    pair.publish_endpoints(&[pair.endpoint()]);
    // A renewal for a root rotation would take up to 30 s.
    let renewed = timeout(Duration::from_secs(5), signed.wait_for(|count| *count >= 4));
    assert!(renewed.await.is_ok(), "not renewed at once");
    eventually("the service responds in the new trust domain", || async {
        let id = pair.destination.handle.certificate().unwrap().spiffe_id;
        id.trust_domain() == NEW_TRUST_DOMAIN && pair.echoes().await
    })
    .await;
}

#[tokio::test]
async fn renewal_returns_to_the_stream_connection_if_new_connections_fail() {
    let (server, ca_file) = (Server::start_tls(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(ca_file.path(), server.mesh.ca.pem()).unwrap();
    let mut settings = config(server.address, "web");
    let Source::Servers(servers) = &mut settings.source else { unreachable!() };
    servers.addresses = vec![format!("https://{}", server.address).parse().unwrap()];
    servers.tls = Some(ServerTls {
        roots: TrustedCas::File(ca_file.path().to_owned()),
        server_name: Some("server.dc1.consul".to_owned()),
    });
    let web = start(settings);
    wait_until_ready(&web).await;

    // After a switch, the root in the file no longer matches the certificate of the servers.
    std::fs::write(ca_file.path(), Ca::new("other.consul").pem()).unwrap();
    *server.mesh.sign_failures.lock().unwrap() = vec![Status::unavailable("no leader")];
    server.mesh.replace_ca(NEW_TRUST_DOMAIN);
    eventually("it has a certificate of the new trust domain", || async {
        web.handle.certificate().unwrap().spiffe_id.trust_domain() == NEW_TRUST_DOMAIN
    })
    .await;
}
