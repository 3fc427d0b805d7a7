//! Qualified service names in certificates, intentions, upstreams and metrics.

use std::time::Duration;

use lictor_sidecar::{
    Config,
    config::{Source, Subject},
};
use tokio::{net::TcpStream, time::timeout};

use crate::support::{
    HOUR, Server, SidecarPair, client_config, config, destination, eventually,
    exchange_on_connection, install_metrics, request, round_trip, start, start_echo_server,
    sum_metric, unused_address, wait_until_ready,
};

#[tokio::test]
async fn pod_that_requests_a_short_name_gets_one_certificate() {
    for subject in [Subject::Service("web".to_owned()), Subject::SidecarFor("web".to_owned())] {
        let server = Server::start(HOUR);
        server.mesh.namespace.set("prod").unwrap();
        let mut config = config(server.address, "web");
        let Source::Servers(servers) = &mut config.source else { panic!("servers") };
        servers.subject = subject;
        let pod = start(config);
        wait_until_ready(&pod).await;
        assert_eq!(pod.handle.certificate().unwrap().spiffe_id, server.mesh.ca.id("web.prod"));
        server.mesh.set_intentions("web.prod", false, &[]);
        let mut signed = server.mesh.watch_signed_count();
        let renewal = signed.wait_for(|count| *count > 1);
        assert!(timeout(Duration::from_millis(500), renewal).await.is_err(), "early renewal");
    }
}

#[tokio::test]
async fn namespace_wildcard_applies_to_the_name_in_the_certificate() {
    let pair = SidecarPair::start_echo("web.shop", "echo").await;
    pair.server.mesh.set_intentions("echo", false, &[("*.bank", true), ("*.default", true)]);
    eventually("the client is denied", || async { !pair.echoes().await }).await;
    pair.server.mesh.set_intentions("echo", false, &[("*.shop", true)]);
    eventually("the client is allowed", || pair.echoes()).await;
}

#[tokio::test]
async fn new_catalog_name_keeps_the_listener_and_its_connections() {
    let (server, admin) = (Server::start(HOUR), unused_address());
    let pair = SidecarPair::start(server, "web", "moved", start_echo_server().await, |config| {
        config.admin = Some(admin);
    })
    .await;
    let mut open = pair.connect().await;
    round_trip(&mut open, b"before").await;

    let unreachable = pair.server.mesh.endpoint("moved.prod", unused_address());
    pair.server.mesh.update_sidecar_config("web", |response| {
        response.upstreams[0].resolved_service = "moved.prod".to_owned();
        response.upstreams[0].endpoints = vec![unreachable];
    });
    let ejections =
        r#"lictor_sidecar_endpoint_failures_total{service="moved.prod",service_namespace="prod"}"#;
    eventually("the ejection has the catalog name", || async {
        !pair.echoes().await && pair.metric_sum(ejections).await > 0.0
    })
    .await;
    eventually("the failure has the catalog name", || async {
        request(admin, "GET /failures").await.unwrap().contains(r#""moved.prod""#)
    })
    .await;
    for name in ["moved", "moved.prod"] {
        assert_eq!(pair.source.handle.upstream_address(name), Some(pair.bind), "{name}");
    }
    round_trip(&mut open, b"after").await;
}

#[tokio::test]
async fn connection_before_the_configuration_has_the_catalog_name() {
    let (server, bind, metrics) = (Server::start(HOUR), unused_address(), unused_address());
    let early = destination(&server, "early.prod", start_echo_server().await).await;
    let endpoint = server.mesh.endpoint("early.prod", early.handle.public_address().unwrap());
    server.mesh.set_upstream("web", "early", bind, &[endpoint]);
    server.mesh.update_sidecar_config("web", |response| {
        response.upstreams[0].resolved_service = "early.prod".to_owned();
    });
    server.mesh.holds_streams.send_replace(true);
    let web = start(Config {
        metrics: Some((metrics, install_metrics())),
        ..client_config(&server, "web", "early", bind)
    });
    eventually("the listener is open", || async { web.handle.upstream_address("early").is_some() })
        .await;
    let stream = TcpStream::connect(bind).await.unwrap();
    server.mesh.holds_streams.send_replace(false);
    let response = exchange_on_connection(async { Ok(stream) }, b"hello!").await;
    assert_eq!(response.unwrap(), b"hello!");

    let labels = r#"side="outbound",service="early.prod",service_namespace="prod""#;
    for (metric, value) in [
        (format!(r#"lictor_sidecar_connections_closed_total{{{labels},result="ok"}}"#), 1.0),
        (format!("lictor_sidecar_sent_bytes_total{{{labels}}}"), 6.0),
        (format!("lictor_sidecar_received_bytes_total{{{labels}}}"), 6.0),
    ] {
        eventually(&metric, || async { sum_metric(metrics, &metric).await == Some(value) }).await;
    }
}
