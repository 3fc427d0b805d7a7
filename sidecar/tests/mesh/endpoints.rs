//! Load balancing as instances are added, removed and fail.

use std::{
    cell::Cell,
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use crate::support::{
    Ca, RunningProgram, SidecarPair, TEST_TIMEOUT, TRUST_DOMAIN, TlsProxyCommand, eventually,
    exchange, run_tool, sidecar_binary, start_echo_server, unused_address,
};

/// How long the sidecar ejects a failing endpoint from load balancing the first time.
const FIRST_EJECTION_TIME: Duration = Duration::from_secs(1);

#[tokio::test]
async fn ejects_dead_endpoint_without_losing_connections() {
    let pair = SidecarPair::start_echo("web", "half-dead").await;
    let dead = pair.server.mesh.endpoint("half-dead", unused_address());
    pair.publish_endpoints(&[dead, pair.endpoint()]);
    let failures =
        || pair.metric_sum("lictor_sidecar_endpoint_failures_total{service=\"half-dead\"}");

    // Connect until the dead endpoint has been tried. Once the sidecar has received the new
    // endpoint list, half of the connections try that endpoint first.
    let tried = async {
        loop {
            let before = Instant::now();
            assert!(pair.echoes().await);
            if failures().await > 0.0 {
                return before;
            }
        }
    };
    let before = timeout(TEST_TIMEOUT, tried).await.expect("the dead endpoint is tried");
    for _ in 0..20 {
        assert!(pair.echoes().await);
        let failures = failures().await;
        assert!(
            failures == 1.0 || before.elapsed() >= FIRST_EJECTION_TIME,
            "{failures} within the pause"
        );
    }
}

#[tokio::test]
async fn rejects_connections_until_an_instance_appears() {
    let pair = SidecarPair::start_echo("web", "absent").await;
    pair.publish_endpoints(&[]);
    eventually("connections are rejected with no_endpoints", || async {
        !pair.echoes().await && pair.closed_connection_count("outbound", "no_endpoints").await > 0.0
    })
    .await;
    pair.publish_endpoints(&[pair.endpoint()]);
    eventually("the new instance is used", || pair.echoes()).await;
}

#[tokio::test]
async fn survives_brief_removal_of_all_instances() {
    let pair = SidecarPair::start_echo("web", "restarted").await;
    for _ in 0..10 {
        pair.publish_endpoints(&[]);
        let back = async {
            // Wait long enough for the sidecar to receive the empty endpoint list while the test's
            // connection is pending.
            sleep(Duration::from_millis(50)).await;
            pair.publish_endpoints(&[pair.endpoint()]);
        };
        let (echoes, ()) = tokio::join!(pair.echoes(), back);
        assert!(echoes);
    }
}

#[tokio::test]
async fn survives_removal_of_all_instances_during_an_attempt() {
    let pair = SidecarPair::start_echo("web", "interrupted").await;
    let stalling = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = pair.server.mesh.endpoint("interrupted", stalling.local_addr().unwrap());
    pair.publish_endpoints(&[endpoint]);
    let is_back = Cell::new(false);
    let interrupt = async {
        let attempt = stalling.accept().await.unwrap();
        pair.publish_endpoints(&[]);
        // The sidecar applies the removal no later than it opens this listener.
        let marker = unused_address();
        pair.server.mesh.set_upstream("web", "marker", marker, &[]);
        eventually("the instance is removed", || async {
            TcpStream::connect(marker).await.is_ok()
        })
        .await;
        drop(attempt);
        let failures = r#"lictor_sidecar_endpoint_failures_total{service="interrupted""#;
        eventually("the attempt has failed", || async { pair.metric_sum(failures).await > 0.0 })
            .await;
        pair.publish_endpoints(&[pair.endpoint()]);
        is_back.set(true);
    };
    let echo = async {
        while !is_back.get() {
            assert!(pair.echoes().await);
        }
    };
    timeout(TEST_TIMEOUT, async { tokio::join!(interrupt, echo) }).await.unwrap();
}

/// Sets a process's soft limit on open files.
fn limit_descriptors(program: &RunningProgram, limit: u64) {
    let (pid, limit) = (program.pid.to_string(), format!("--nofile={limit}:"));
    run_tool("prlimit", &["--pid", &pid, &limit]);
}

#[tokio::test]
#[ignore = "needs prlimit"]
async fn descriptor_exhaustion_ejects_no_instance() {
    let ca = Ca::new(TRUST_DOMAIN);
    let sidecar = TlsProxyCommand::sidecar(sidecar_binary());
    let db = sidecar.server(&ca, (&ca, "db"), start_echo_server().await).await;
    let sidecar = TlsProxyCommand {
        client: "static --log-level warn --ca ca --cert cert --key key --listen $LISTEN \
                 --endpoint $TO --spiffe-id $ID",
        ..sidecar
    };
    let web = sidecar.client(&ca, (&ca, "web"), db.address, "db").await;
    let ready = timeout(TEST_TIMEOUT, web.manager.recv(&mut [0; 64])).await;
    ready.expect("ready in time").unwrap();

    let open = fs::read_dir(format!("/proc/{}/fd", web.pid)).unwrap();
    let open = open.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let open: BTreeSet<u64> = open.map(|number| number.parse().unwrap()).collect();
    // Leave exactly one free descriptor, for the accepted connection.
    limit_descriptors(&web, (0..).filter(|number| !open.contains(number)).nth(1).unwrap());
    assert!(exchange(web.address, b"hello!").await.is_err());
    eventually("the failure is logged", || async { web.log().contains("connect_failed") }).await;

    limit_descriptors(&web, 1024);
    eventually("connections are accepted again", || async {
        exchange(web.address, b"hello!").await.is_ok_and(|response| response == b"hello!")
    })
    .await;
    assert!(!web.log().contains("ejected"), "{}", web.log());
}
