//! A terminating gateway between a caller's sidecar and services outside the mesh.

mod fixture;

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use lictor_api::mesh::v1::{self, Protocol, text_match::Comparison};
use rustls::version::{TLS12, TLS13};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use self::fixture::{CALLER, Egress, GATEWAY, expect_page, external};
use crate::support::{
    Ca, HttpApplication, Server, TEST_TIMEOUT, eventually, exchange, request, round_trip,
    start_echo_server, start_tls_server, unused_address,
};

/// Starts an application that responds with its name and the head of the request.
async fn start_application(name: &'static str) -> SocketAddr {
    let respond = move |head: &str, _: u16| {
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{name}: {head}")
    };
    HttpApplication::respond(respond).await.address
}

/// Waits until the echo server behind `bind` is reachable, and returns an open connection to it.
async fn open_echo(bind: SocketAddr) -> TcpStream {
    eventually("the echo arrives", || async {
        exchange(bind, b"ping").await.is_ok_and(|echo| echo == b"ping")
    })
    .await;
    let mut stream = TcpStream::connect(bind).await.unwrap();
    round_trip(&mut stream, b"open").await;
    stream
}

async fn expect_reset(stream: &mut TcpStream) {
    let read = timeout(TEST_TIMEOUT, stream.read(&mut [0])).await.expect("an end in time");
    assert!(read.is_err(), "{read:?}");
}

fn write_file(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn origin_tls(ca_path: &str, server_name: &str) -> Option<v1::OriginTls> {
    let (ca_path, server_name) = (ca_path.to_owned(), server_name.to_owned());
    Some(v1::OriginTls { ca_path, client: None, server_name })
}

#[tokio::test]
async fn denying_or_unlinking_ends_only_the_connections_of_that_service() {
    let (egress, echo) = (Egress::start().await, [external(start_echo_server().await)]);
    let db = egress.link("db", Protocol::Tcp, None, &echo).await;
    let queue = egress.link("queue", Protocol::Tcp, None, &echo).await;
    let (mut to_db, mut to_queue) = (open_echo(db).await, open_echo(queue).await);

    egress.update("db", |linked| linked.intentions = Some(v1::Intentions::default()));
    expect_reset(&mut to_db).await;
    assert!(exchange(db, b"ping").await.unwrap_or_default().is_empty());
    round_trip(&mut to_queue, b"still open").await;

    let reports = &egress.server.mesh.reports;
    eventually("the denial is reported for its service", || async {
        reports.collect(GATEWAY).await;
        let mut series = reports.received_from(GATEWAY).into_iter().flat_map(|it| it.report.series);
        series.any(|it| {
            it.linked_service == "db"
                && it.peer == CALLER
                && it.failures.iter().any(|failure| failure.reason == "denied")
        })
    })
    .await;

    egress.server.mesh.update_sidecar_config(GATEWAY, |config| {
        config.linked_services.retain(|linked| linked.service != "queue");
    });
    expect_reset(&mut to_queue).await;
    assert!(exchange(queue, b"ping").await.unwrap_or_default().is_empty());
}

#[tokio::test]
async fn connection_limit_applies_to_each_linked_service() {
    let (egress, echo) = (Egress::start().await, [external(start_echo_server().await)]);
    let db = egress.link("db", Protocol::Tcp, None, &echo).await;
    let queue = egress.link("queue", Protocol::Tcp, None, &echo).await;
    let mut open = open_echo(db).await;
    let set_limit = |limit: u32| {
        egress.update("db", |it| it.proxy.as_mut().unwrap().max_inbound_connections = limit);
    };

    set_limit(1);
    eventually("a second connection is refused", || async {
        exchange(db, b"ping").await.unwrap_or_default().is_empty()
            && egress.failures().await.contains("max_inbound_connections")
    })
    .await;
    round_trip(&mut open, b"still open").await;
    let _to_queue = [open_echo(queue).await, open_echo(queue).await];

    set_limit(3);
    drop(open_echo(db).await);
}

#[tokio::test]
async fn certificates_of_linked_services_are_renewed_without_interruption() {
    let egress = Egress::start_with(Server::start(Duration::from_secs(6))).await;
    let echo = [external(start_echo_server().await)];
    let db = egress.link("db", Protocol::Tcp, None, &echo).await;
    let mut open = open_echo(db).await;
    let signed = egress.server.mesh.watch_signed_count();
    // The caller, the gateway and `db` each renew twice. By then, their first certificates expire.
    let traffic = async {
        while *signed.borrow() < 9 {
            assert_eq!(exchange(db, b"ping").await.unwrap(), b"ping");
            round_trip(&mut open, b"the old connection").await;
        }
    };
    timeout(TEST_TIMEOUT, traffic).await.expect("two renewals in time");
    assert_eq!(exchange(db, b"ping").await.unwrap(), b"ping");
}

#[tokio::test]
async fn server_name_selects_the_subset_and_the_permissions() {
    let egress = Egress::start().await;
    let [one, two] = [start_application("one").await, start_application("two").await].map(external);
    let all = [one.clone(), two.clone(), external(unused_address())];
    let web = egress.link("web", Protocol::Http, None, &all).await;
    let subset = egress.add_backend("web", "v2", Protocol::Http, &[two]).await;
    let other = egress.link("other", Protocol::Http, None, &[one]).await;
    for (bind, name) in [(web, "one: "), (web, "two: "), (subset, "two: "), (other, "one: ")] {
        expect_page(bind, "GET /admin", name).await;
    }
    for _ in 0..6 {
        assert!(request(web, "GET /").await.unwrap().starts_with("HTTP/1.1 200 "));
        assert!(request(subset, "GET /").await.unwrap().contains("two: "));
    }

    egress.update("web", |linked| {
        let comparison = Some(Comparison::Prefix("/admin".to_owned()));
        let path = Some(v1::TextMatch { comparison, ignore_case: false });
        let r#match = Some(v1::HttpMatch { path, ..<_>::default() });
        let permissions = vec![v1::Permission { allow: false, r#match, jwt: None }];
        let http = Some(v1::HttpIntention { permissions, otherwise_allow: true, jwt: None });
        let source = CALLER.to_owned();
        let list = vec![v1::Intention { source, allow: false, precedence: 9, http }];
        linked.intentions = Some(v1::Intentions { list, ..<_>::default() });
    });
    expect_page(web, "GET /admin", "HTTP/1.1 403 ").await;
    for (bind, line, status) in
        [(subset, "GET /admin", "403"), (subset, "GET /", "200"), (other, "GET /admin", "200")]
    {
        let page = request(bind, line).await.unwrap();
        assert_eq!(&page[9..12], status, "{line}: {page}");
    }
}

#[tokio::test]
async fn requested_port_changes_neither_the_backend_nor_its_protocol() {
    let egress = Egress::start().await;
    let (linked, unlinked) = (start_application("linked").await, start_application("other").await);
    egress.link("web", Protocol::Http, None, &[external(linked)]).await;
    let bind = egress.add_backend("web", "tcp", Protocol::Tcp, &[external(linked)]).await;
    expect_page(bind, "GET /", "linked: ").await;
    let (target_port, default_port) = (unlinked.port().into(), linked.port().into());
    let pod = Some(v1::PodEndpoint { target_port, default_port, ..<_>::default() });
    let moved = unused_address();
    egress.server.mesh.update_sidecar_config(CALLER, |config| {
        let upstream = config.upstreams.last_mut().unwrap();
        (upstream.bind_address, upstream.bind_port) = (moved.ip().to_string(), moved.port().into());
        upstream.endpoints[0].pod = pod;
    });
    expect_page(moved, "GET /", "HTTP/1.1 200 ").await;
    let page = request(moved, "GET /").await.unwrap();
    assert!(page.contains("linked: ") && page.contains("x-forwarded-client-cert"), "{page}");
}

#[tokio::test]
async fn host_name_of_an_endpoint_replaces_the_host_header() {
    let (egress, application) = (Egress::start().await, start_application("web").await);
    let named = v1::Endpoint { address: "localhost".to_owned(), ..external(application) };
    let by_name = egress.link("web", Protocol::Http, None, &[named]).await;
    let by_ip = egress.add_backend("web", "ip", Protocol::Http, &[external(application)]).await;
    expect_page(by_name, "GET /", &format!("host: localhost:{}\r\n", application.port())).await;
    expect_page(by_ip, "GET /", "host: test\r\n").await;
    let page = request(by_ip, "GET / HTTP/1.1\r\nx-lictor-peer: 1\r\nend:").await.unwrap();
    assert!(page.contains(&format!("/svc/{CALLER}")) && !page.contains("x-lictor-"), "{page}");
    egress.update("web", |linked| linked.rewrites_host = false);
    expect_page(by_name, "GET /", "host: test\r\n").await;
}

#[tokio::test]
async fn local_address_is_refused_after_its_lookup_and_in_the_pool() {
    let application = start_application("web").await;
    for (host, protocol) in [("localhost", Protocol::Http), ("0.0.0.0", Protocol::Tcp)] {
        let egress = Egress::start().await;
        let endpoint = v1::Endpoint { address: host.to_owned(), ..external(application) };
        let bind = egress.link("web", protocol, None, &[endpoint]).await;
        expect_page(bind, "GET /", "200 OK").await;
        egress.update("web", |linked| linked.refuses_local_addresses = true);
        egress.expect_failure(bind, "wildcard-links").await;
        assert!(!request(bind, "GET /").await.unwrap_or_default().contains("200 OK"));
    }
}

#[tokio::test]
async fn tls_origination_carries_each_protocol() {
    let (egress, folder, ca) =
        (Egress::start().await, tempfile::tempdir().unwrap(), Ca::new("bank.test"));
    let windows_text = format!("\u{feff}{}", ca.pem().replace('\n', "\r\n"));
    let tls = origin_tls(&write_file(folder.path(), "ca.pem", &windows_text), "bank.test");
    let [old, new] = [&TLS12, &TLS13]
        .map(|version| [external(start_tls_server(&ca, "bank.test", version, None))]);
    let tcp = egress.link("tcp", Protocol::Tcp, tls.clone(), &old).await;
    let http = egress.link("http", Protocol::Http, tls.clone(), &new).await;
    let grpc = egress.link("grpc", Protocol::Grpc, tls, &new).await;
    expect_page(tcp, "GET /", "alpn=none").await;
    expect_page(http, "GET /", "alpn=http/1.1").await;
    expect_page(grpc, "GET /", "alpn=h2 https://test/ \"https\"").await;

    let mut socket = TcpStream::connect(http).await.unwrap();
    let upgrade =
        "GET / HTTP/1.1\r\nhost: test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    socket.write_all(upgrade.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(TEST_TIMEOUT, socket.read_u8()).await.unwrap().unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&head));
    round_trip(&mut socket, b"frame").await;
}

#[tokio::test]
async fn changed_tls_settings_and_files_are_verified_on_a_new_connection() {
    let (egress, folder) = (Egress::start().await, tempfile::tempdir().unwrap());
    let (ca, other_ca) = (Ca::new("bank.test"), Ca::new("other.test"));
    let ca_path = write_file(folder.path(), "ca.pem", &ca.pem());
    let bank = [external(start_tls_server(&ca, "bank.test", &TLS13, None))];
    let bind = egress.link("bank", Protocol::Http, origin_tls(&ca_path, "bank.test"), &bank).await;
    let missing = format!("{ca_path}.missing");
    // Without a configured name, the gateway verifies the IP address.
    for (tls, failure) in [
        (origin_tls(&missing, "bank.test"), missing.as_str()),
        (origin_tls(&ca_path, "shop.test"), "shop.test"),
        (origin_tls(&ca_path, ""), "set SNI to a name"),
    ] {
        expect_page(bind, "GET /", "alpn=").await;
        egress.update("bank", |linked| linked.tls = tls);
        expect_page(bind, "GET /", "HTTP/1.1 503 ").await;
        egress.expect_failure(bind, failure).await;
        egress.update("bank", |linked| linked.tls = origin_tls(&ca_path, "bank.test"));
    }
    expect_page(bind, "GET /", "alpn=").await;
    write_file(folder.path(), "ca.pem", &other_ca.pem());
    egress.expect_failure(bind, "add the server's CA to CAFile").await;
}

#[tokio::test]
async fn gateway_presents_its_client_certificate() {
    let (egress, folder) = (Egress::start().await, tempfile::tempdir().unwrap());
    let ca = Ca::new("bank.test");
    let tls = origin_tls(&write_file(folder.path(), "ca.pem", &ca.pem()), "bank.test");
    let bank = [external(start_tls_server(&ca, "bank.test", &TLS13, Some(&ca)))];
    let bind = egress.link("bank", Protocol::Http, tls, &bank).await;
    egress.expect_failure(bind, "set CertFile").await;
    let (certificate, key) = ca.server_leaf("egress.test");
    let client = v1::KeyPairFiles {
        certificate_path: write_file(folder.path(), "client.pem", &certificate),
        private_key_path: write_file(folder.path(), "client.key", &key),
    };
    egress.update("bank", |linked| linked.tls.as_mut().unwrap().client = Some(client));
    expect_page(bind, "GET /", "alpn=").await;
    let replaced = std::time::Instant::now();
    write_file(folder.path(), "client.key", &ca.server_leaf("other.test").1);
    egress.expect_failure(bind, "use the certificate's own key").await;
    assert!(replaced.elapsed().as_secs() >= 5, "the previous pair has a grace period");
}

#[tokio::test]
async fn failing_services_do_not_affect_a_working_one() {
    let (egress, echo) = (Egress::start().await, [external(start_echo_server().await)]);
    // The control plane refuses to sign this name.
    egress.link("forbidden", Protocol::Tcp, None, &echo).await;
    let closed = [external(unused_address())];
    let closed_http = egress.link("closed-http", Protocol::Http, None, &closed).await;
    let closed_tcp = egress.link("closed-tcp", Protocol::Tcp, None, &closed).await;
    let working = egress.link("working", Protocol::Tcp, None, &echo).await;
    let mut open = open_echo(working).await;
    expect_page(closed_http, "GET /", "x-lictor-reason: dial_failed").await;
    assert!(request(closed_http, "GET /").await.unwrap().starts_with("HTTP/1.1 503 "));
    egress.expect_failure(closed_tcp, "closed-tcp").await;

    // From now on, the control plane signs a name other than the requested one.
    egress.server.mesh.namespace.set("prod").unwrap();
    egress.link("renamed", Protocol::Tcp, None, &echo).await;
    for failure in ["is not yours", "renamed.prod"] {
        eventually(failure, || async { egress.failures().await.contains(failure) }).await;
    }
    round_trip(&mut open, b"still open").await;
    drop(open_echo(working).await);
}

#[tokio::test]
async fn status_lists_standing_problems_without_a_call_until_they_are_fixed() {
    let (egress, folder) = (Egress::start().await, tempfile::tempdir().unwrap());
    // Only a registered proxy has a status.
    egress.server.mesh.update_sidecar_config(GATEWAY, |config| {
        config.proxy.as_mut().unwrap().proxy_id = GATEWAY.to_owned();
    });
    let tls = origin_tls(&write_file(folder.path(), "ca.pem", "no certificate"), "bank.test");
    let closed = [external(unused_address())];
    egress.link("bank", Protocol::Tcp, tls, &closed).await;
    egress.link("db", Protocol::Tcp, None, &closed).await;
    egress.update("db", |linked| linked.problem = "Permission denied".to_owned());
    let unusable = || {
        let reports = egress.server.mesh.reports.received_from(GATEWAY);
        let status = reports.into_iter().rev().find_map(|it| it.report.status);
        let failures = status.unwrap_or_default().failures.into_iter();
        let problems = failures.take_while(|it| it.is_inbound && it.result == "link_unusable");
        Vec::from_iter(problems.map(|it| it.service))
    };
    eventually("both problems are reported", || async { unusable() == ["db", "bank"] }).await;
    assert!(egress.failures().await.contains("it needs certificates in PEM format"));

    write_file(folder.path(), "ca.pem", &Ca::new("bank.test").pem());
    egress.update("db", |linked| linked.problem.clear());
    eventually("no problem is reported", || async { unusable().is_empty() }).await;
}
