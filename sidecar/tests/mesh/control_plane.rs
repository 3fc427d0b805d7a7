//! Tests of server outages, token and root CA changes, and upstreams from the annotations file.

use std::{path::Path, sync::atomic::Ordering, time::Duration};

use lictor_api::mesh::v1;
use lictor_sidecar::{
    Config,
    config::{
        AnnotationsFile, Credential, ServerTls, Servers, Source, Subject, TrustedCas, Upstreams,
    },
};
use tokio::{net::TcpListener, time::timeout};

use crate::support::{
    Ca, HOUR, Server, SidecarPair, TRUST_DOMAIN, config, eventually, request, start,
    start_echo_server, unused_address, wait_until_ready,
};

#[tokio::test]
async fn serves_during_server_outage_and_catches_up() {
    let mut pair = SidecarPair::start_echo("web", "echo").await;
    assert!(pair.echoes().await);
    pair.server.kill();
    for _ in 0..5 {
        assert!(pair.echoes().await);
    }
    assert_eq!(pair.source.handle.check(), Ok(()));

    pair.publish_endpoints(&[]);
    pair.server.restart();
    eventually("the change made meanwhile has arrived", || async { !pair.echoes().await }).await;
}

#[tokio::test]
async fn lagging_server_cannot_revert_a_deny() {
    let pair = SidecarPair::start_echo("web", "echo").await;
    let mesh = &pair.server.mesh;
    mesh.set_intentions("echo", true, &[("web", false)]);
    eventually("the deny is applied", || async { !pair.echoes().await }).await;
    let allow = |index| {
        mesh.update_sidecar_config("echo", |response| {
            let intentions = v1::Intentions { default_allow: true, ..<_>::default() };
            (response.index, response.intentions) = (index, Some(intentions));
        });
    };
    allow(1);
    mesh.wait_for_watches(3).await;
    assert!(!pair.echoes().await, "an older configuration was applied");
    allow(100);
    eventually("a newer configuration is applied", || pair.echoes()).await;
}

#[tokio::test]
async fn reopens_configuration_stream_after_twenty_minutes() {
    let pair = SidecarPair::start_echo("web", "moving").await;
    let watched = &pair.server.mesh.watched;
    let before = watched.load(Ordering::Relaxed);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(20 * 60)).await;
    tokio::time::resume();
    eventually("both sidecars have asked again", || async {
        watched.load(Ordering::Relaxed) >= before + 2
    })
    .await;
    pair.publish_endpoints(&[]);
    eventually("the new stream is followed", || async { !pair.echoes().await }).await;
}

#[tokio::test]
async fn keeps_serving_without_permission_and_recovers() {
    let mut pair = SidecarPair::start_echo("web", "echo").await;
    pair.server.mesh.refuses.store(true, Ordering::Relaxed);
    pair.server.restart();
    pair.server.mesh.wait_for_watches(4).await;
    assert!(pair.echoes().await);
    assert_eq!(pair.source.handle.check(), Ok(()));
    pair.publish_endpoints(&[]);
    pair.server.mesh.refuses.store(false, Ordering::Relaxed);
    eventually("the change made meanwhile has arrived", || async { !pair.echoes().await }).await;
}

#[tokio::test]
async fn receives_fifty_thousand_instances() {
    let pair = SidecarPair::start_echo("web", "large").await;
    pair.publish_endpoints(&[]);
    eventually("no instance is left", || async { !pair.echoes().await }).await;
    pair.publish_endpoints(&vec![pair.endpoint(); 50_000]);
    eventually("the new instances are used", || pair.echoes()).await;
}

/// Returns a configuration like that of a sidecar in a pod. It connects to the server over TLS, and
/// reads the trusted roots and its token from files in `folder`.
fn pod_config(server: &Server, folder: &Path, name: &str) -> Config {
    Config {
        source: Source::Servers(Servers {
            state_file: None,
            registers_later: false,
            key_directories: Box::default(),
            addresses: vec![
                format!("https://localhost:{}", server.address.port()).parse().unwrap(),
            ],
            tls: Some(ServerTls {
                roots: TrustedCas::File(folder.join("roots.pem")),
                server_name: Some(name.to_owned()),
            }),
            credential: Credential::TokenFile(folder.join("token")),
            subject: Subject::Service("web".to_owned()),
        }),
        ..config(server.address, "web")
    }
}

#[tokio::test]
async fn reloads_token_and_roots_and_checks_server_name() {
    let server = Server::start_tls();
    *server.mesh.token.lock().unwrap() = Some("fresh");
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("token"), "stale\n").unwrap();
    let foreign = Ca::new(TRUST_DOMAIN);
    std::fs::write(folder.path().join("roots.pem"), foreign.pem()).unwrap();

    let web = start(pod_config(&server, folder.path(), "server.dc1.consul"));
    let misled = start(pod_config(&server, folder.path(), "server.dc2.consul"));
    std::fs::write(folder.path().join("roots.pem"), server.mesh.ca.pem()).unwrap();
    std::fs::write(folder.path().join("token"), "fresh\n").unwrap();
    wait_until_ready(&web).await;
    // The `misled` sidecar has the same token and root certificates as `web`, but expects a
    // different server name. It must never become ready.
    let deceived = timeout(Duration::from_secs(1), misled.handle.ready()).await;
    assert!(deceived.is_err() && misled.handle.certificate().is_none());
}

#[tokio::test]
async fn applies_annotation_changes_unless_a_port_is_busy() {
    let (folder, admin) = (tempfile::tempdir().unwrap(), unused_address());
    let file = folder.path().join("annotations");
    let write = |list: &str| {
        // Write a temporary file and rename it, so that the sidecar never sees a partly written
        // file. The kubelet does the same with a symbolic link.
        let next = folder.path().join("next");
        let line = format!("lictor.dev/connect-service-upstreams=\"{list}\"\n");
        std::fs::write(&next, line).unwrap();
        std::fs::rename(next, &file).unwrap();
    };
    let pair = SidecarPair::start(
        Server::start(HOUR),
        "web",
        "echo",
        start_echo_server().await,
        |config| {
            let Upstreams::Fixed(list) = &config.upstreams else { panic!("a fixed list") };
            let bind = list[0].bind();
            write(&format!("echo:{}:local_bind_address={}", bind.port(), bind.ip()));
            let file = AnnotationsFile { path: file.clone(), ignores_consul: false };
            (config.upstreams, config.admin) = (Upstreams::Annotations(file), Some(admin));
        },
    )
    .await;
    assert!(pair.echoes().await);

    let (late, owner) = (unused_address(), TcpListener::bind(unused_address()).await.unwrap());
    let taken = owner.local_addr().unwrap();
    let list = [late, taken].map(|at| format!("late:{}:local_bind_address={}", at.port(), at.ip()));
    write(&list.join(","));
    let reason = format!("{taken} is already in use");
    eventually("the reason is reported", || async {
        request(admin, "GET /ready").await.unwrap().contains(&reason)
    })
    .await;
    assert!(request(admin, "GET /failures").await.unwrap().contains(&reason));
    assert_eq!(pair.source.handle.check(), Ok(()), "the pod keeps serving");
    assert_eq!(pair.source.handle.upstream_address("late"), None, "nothing of the list is used");
    assert!(pair.echoes().await);

    drop(owner);
    eventually("the new list is applied", || async {
        pair.source.handle.upstream_address("late").is_some()
    })
    .await;
}

#[tokio::test]
async fn rejected_pod_retries_and_reports_the_reason() {
    let server = Server::start(HOUR);
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("token"), "any").unwrap();
    let mut config = config(server.address, "forbidden");
    let Source::Servers(servers) = &mut config.source else { panic!("servers") };
    servers.credential = Credential::TokenFile(folder.path().join("token"));
    let pod = start(config);
    let reason = "waiting for a certificate: service \"forbidden\" is not yours";
    eventually("the reason is reported", || async { pod.handle.check() == Err(reason.to_owned()) })
        .await;
    assert!(!pod.task.is_finished());
}
