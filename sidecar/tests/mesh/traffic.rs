//! Traffic reports: the counts, their delivery, and the status.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    traffic::MAX_SERIES_PER_REPORT,
};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::support::{
    HOUR, HttpApplication, Server, SidecarPair, TEST_TIMEOUT, client_config, eventually, request,
    round_trip, start, start_echo_server, unused_address, wait_until_ready,
};

fn target(service: &str, subset: &str) -> v1::ServiceSubset {
    v1::ServiceSubset { service: service.to_owned(), subset: subset.to_owned(), ..<_>::default() }
}

fn path_match(path: &str) -> v1::HttpMatch {
    let comparison = Some(Comparison::Exact(path.to_owned()));
    v1::HttpMatch { path: Some(v1::TextMatch { comparison, ignore_case: false }), ..<_>::default() }
}

fn route(name: &str, path: &str, cluster: &str) -> v1::Route {
    let (cluster, protocol) = (cluster.to_owned(), v1::Protocol::Http.into());
    let splits = vec![v1::Split { cluster, weight: 1, protocol, ..<_>::default() }];
    v1::Route { name: name.to_owned(), r#match: Some(path_match(path)), splits, ..<_>::default() }
}

fn set_routes(config: &mut v1::WatchResponse, routes: Vec<v1::Route>) {
    config.routings = vec![v1::Routing { upstream: config.upstreams[0].id.clone(), routes }];
}

/// Waits until the sidecar of `service` has applied its configuration, without making a call. The
/// sidecar reopens its report stream for the new proxy ID.
async fn register(server: &Server, service: &str, proxy_id: &str) {
    server.mesh.update_sidecar_config(service, |config| {
        config.proxy.as_mut().unwrap().proxy_id = proxy_id.to_owned();
    });
    eventually("the proxy reports with its new ID", || async {
        server.mesh.reports.received_from(service).iter().any(|it| it.reporter.proxy_id == proxy_id)
    })
    .await;
}

async fn assert_status(to: SocketAddr, path: &str, status: u16) {
    let response = request(to, &format!("GET {path}")).await.unwrap();
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {response}");
}

#[tokio::test]
async fn both_sidecars_count_each_tcp_connection_once() {
    let pair = SidecarPair::start_echo("web", "counted").await;
    let mesh = &pair.server.mesh;
    assert!(pair.echoes().await && pair.echoes().await);
    drop(TcpStream::connect(pair.public).await.unwrap());
    let mut open = pair.connect().await;
    round_trip(&mut open, b"one").await;
    mesh.reports.expect_totals("web", &["tcp to counted: calls=3"]).await;
    eventually("one connection is open", || async {
        let series = mesh.reports.collect("web").await.report.series;
        series.iter().map(|it| (it.calls, it.open_connections)).eq([(0, 1)])
    })
    .await;

    // The intention also resets the open connection, which is no further call.
    mesh.set_intentions("counted", false, &[]);
    register(&pair.server, "counted", "denying").await;
    assert!(!pair.echoes().await);
    let outbound = ["tcp to counted: calls=4", "tcp to counted: denied=1"];
    mesh.reports.expect_totals("web", &outbound).await;
    let inbound = ["tcp from web: calls=4", "tcp from web: denied=1"];
    mesh.reports.expect_totals("counted", &inbound).await;

    let watch_clients = mesh.watch_clients.lock().unwrap().clone();
    for received in mesh.reports.received_from("web") {
        assert!(watch_clients.contains(&received.client), "the stream has its own connection");
        assert_eq!(received.report.status, None, "an unregistered proxy has no status");
    }
}

#[tokio::test]
async fn requests_count_once_for_their_final_destination() {
    let app = HttpApplication::respond(|head, _| {
        let status = if head.starts_with("GET /fail ") { 500 } else { 200 };
        format!("HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
    })
    .await;
    let pair = SidecarPair::start_with_app("web", "shop", app.address).await;
    let mesh = &pair.server.mesh;
    mesh.update_sidecar_config("shop", |config| {
        let inbound = v1::InboundHttp { protocol: v1::Protocol::Http.into(), ..<_>::default() };
        config.proxy.as_mut().unwrap().inbound_http = Some(inbound);
        let deny = v1::Permission { allow: false, r#match: Some(path_match("/admin")), jwt: None };
        let allow = v1::Permission { allow: true, r#match: Some(path_match("/fail")), jwt: None };
        let permissions = vec![deny, allow];
        let http = Some(v1::HttpIntention { permissions, otherwise_allow: true, jwt: None });
        let intention = v1::Intention { source: "web".into(), allow: false, precedence: 9, http };
        config.intentions.as_mut().unwrap().list = vec![intention];
    });
    let failing_over = v1::Upstream {
        id: "failover".to_owned(),
        endpoints: vec![mesh.endpoint("shop", unused_address())],
        active_target: Some(target("shop", "v1")),
        backup_endpoints: vec![pair.endpoint()],
        backup_target: Some(target("shop", "v2")),
        ..<_>::default()
    };
    let active_target = Some(target("moved", "typo"));
    let empty = v1::Upstream { id: "empty".to_owned(), active_target, ..<_>::default() };
    mesh.update_sidecar_config("web", |config| {
        let retry = v1::RetryPolicy { max_retries: 2, status_codes: vec![500], ..<_>::default() };
        let routes = vec![
            v1::Route { retry: Some(retry), ..route("1", "/fail", "") },
            route("2", "/admin", ""),
            route("3", "/backup", "failover"),
            route("4", "/empty", "empty"),
        ];
        set_routes(config, routes);
        config.clusters = vec![failing_over, empty];
    });
    register(&pair.server, "shop", "shop-proxy").await;
    register(&pair.server, "web", "web-proxy").await;

    for (path, status) in
        [("/fail", 500), ("/admin", 403), ("/backup", 200), ("/empty", 503), ("/unrouted", 503)]
    {
        assert_status(pair.bind, path, status).await;
    }
    let outbound = [
        "http to moved upstream=shop subset=typo route=4: calls=1",
        "http to moved upstream=shop subset=typo route=4: no_endpoints=1",
        "http to shop route=1: calls=1",
        "http to shop route=1: http_500=1",
        "http to shop route=2: calls=1",
        "http to shop route=2: denied=1",
        "http to shop subset=v2 route=3: calls=1",
        "http to shop: calls=1",
        "http to shop: no_endpoints=1",
    ];
    mesh.reports.expect_totals("web", &outbound).await;
    let inbound = [
        "http from web: calls=5",
        "http from web: denied=1",
        "http from web: http_500=3",
        "http from web: unmatched=1",
    ];
    mesh.reports.expect_totals("shop", &inbound).await;
    eventually("the status has the failures", || async {
        let mut statuses = mesh.reports.received_from("web").into_iter().map(|it| it.report.status);
        statuses.any(|status| status.is_some_and(|it| !it.failures.is_empty()))
    })
    .await;
}

#[tokio::test]
async fn abandoned_upload_is_no_success() {
    let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pair = SidecarPair::start_with_app("web", "uploads", app.local_addr().unwrap()).await;
    let mesh = &pair.server.mesh;
    mesh.update_sidecar_config("web", |config| set_routes(config, vec![route("1", "/", "")]));
    register(&pair.server, "web", "web-proxy").await;
    let mut client = pair.connect().await;
    client.write_all(b"PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\npart").await.unwrap();
    let _forwarded = timeout(TEST_TIMEOUT, app.accept()).await.unwrap().unwrap();
    drop(client);
    mesh.reports
        .expect_totals(
            "web",
            &["http to uploads route=1: abandoned=1", "http to uploads route=1: calls=1"],
        )
        .await;
}

#[tokio::test]
async fn unacknowledged_report_is_repeated_on_the_next_stream() {
    let mut pair = SidecarPair::start_echo("web", "repeated").await;
    let reports = Arc::clone(&pair.server.mesh.reports);
    reports.collect("web").await;
    reports.omits_acknowledgments.store(true, SeqCst);
    assert!(pair.echoes().await);
    // A scheduled report may precede the round, which then stays unanswered.
    reports.start_round();
    eventually("the call is reported", || async { !reports.totals("web").is_empty() }).await;
    assert!(pair.echoes().await);
    let before = reports.received_from("web");
    reports.omits_acknowledgments.store(false, SeqCst);
    pair.server.restart();

    reports.expect_totals("web", &["tcp to repeated: calls=2"]).await;
    let (first, second) = (before.last().unwrap(), &reports.received_from("web")[before.len()]);
    assert_eq!(
        (&first.reporter, first.report.sequence),
        (&second.reporter, second.report.sequence)
    );
    let (first, second) = (&first.report.series[0], &second.report.series[0]);
    assert_eq!((first.calls, second.calls), (1, 1));
    assert!(second.first_call_age_ms > first.first_call_age_ms);
}

#[tokio::test]
async fn calls_beyond_the_limit_go_into_the_overflow_series() {
    let (mut server, bind) = (Server::start(HOUR), unused_address());
    let reports = Arc::clone(&server.mesh.reports);
    let names: Vec<String> = (0..MAX_SERIES_PER_REPORT).map(|it| format!("s{it}")).collect();
    server.mesh.set_upstream("web", "wide", bind, &[]);
    server.mesh.update_sidecar_config("web", |config| {
        set_routes(config, names.iter().map(|it| route("1", &format!("/{it}"), it)).collect());
        let cluster =
            |it: &String| v1::Upstream { id: it.clone(), service: it.clone(), ..<_>::default() };
        config.clusters = names.iter().map(cluster).collect();
    });
    // All calls accumulate while the first report is unacknowledged.
    reports.omits_acknowledgments.store(true, SeqCst);
    let sidecar = start(client_config(&server, "web", "wide", bind));
    wait_until_ready(&sidecar).await;
    eventually("the stream is open", || async { !reports.received_from("web").is_empty() }).await;
    for name in &names {
        assert_status(bind, &format!("/{name}"), 503).await;
    }
    reports.omits_acknowledgments.store(false, SeqCst);
    server.restart();

    reports.collect("web").await;
    let totals = reports.totals("web");
    assert_eq!(totals[..2], ["http to : calls=4", "http to : no_endpoints=4"]);
    assert_eq!(totals.len(), 2 * (MAX_SERIES_PER_REPORT - 3));
}

#[tokio::test]
async fn older_agent_gets_the_status_through_the_unary_call() {
    let server = Server::start(HOUR);
    server.mesh.reports.is_unimplemented.store(true, SeqCst);
    server.mesh.update_sidecar_config("web", |config| {
        config.proxy.as_mut().unwrap().proxy_id = "web-proxy".to_owned();
    });
    let mut pair =
        SidecarPair::start(server, "web", "older", start_echo_server().await, |_| ()).await;
    let mesh = Arc::clone(&pair.server.mesh);
    let unary_reports = || mesh.unary_reports.lock().unwrap().clone();
    eventually("the status arrives", || async { !unary_reports().is_empty() }).await;
    let report = unary_reports().remove(0);
    assert_eq!((report.proxy_id.as_str(), report.service.as_str()), ("web-proxy", "web"));

    mesh.reports.is_unimplemented.store(false, SeqCst);
    pair.server.restart();
    mesh.reports.collect("web").await;
    assert_eq!(mesh.reports.received_from("web")[0].report.status, report.status);
    assert_eq!(unary_reports().len(), 1);
}

#[tokio::test]
async fn shutdown_reports_the_remaining_calls_and_waits_briefly() {
    let mut pair = SidecarPair::start_echo("job", "flushed").await;
    let reports = Arc::clone(&pair.server.mesh.reports);
    // Every sidecar answers every round. An answer that stayed unacknowledged would hold back the
    // last report, so both must have answered the last round.
    reports.collect("job").await;
    let round = reports.collect("flushed").await.report.round;
    let has_answered = || reports.received_from("job").iter().any(|it| it.report.round == round);
    eventually("both sidecars answer the round", || async { has_answered() }).await;
    reports.omits_acknowledgments.store(true, SeqCst);
    assert!(pair.echoes().await);
    let begun = Instant::now();
    for sidecar in [&pair.source, &pair.destination] {
        sidecar.stop.cancel();
    }
    for task in [&mut pair.source.task, &mut pair.destination.task] {
        timeout(TEST_TIMEOUT, task)
            .await
            .expect("ends without an acknowledgment")
            .unwrap()
            .unwrap();
    }
    assert!(begun.elapsed() >= Duration::from_secs(1), "{:?}", begun.elapsed());
    assert_eq!(reports.totals("job"), ["tcp to flushed: calls=1"]);
    assert_eq!(reports.totals("flushed"), ["tcp from job: calls=1"]);
}
