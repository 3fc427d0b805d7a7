//! The rule `verified-federation`. Remote addresses are only labels here: no test connects to them.

use std::time::SystemTime;

use lictor_api::{default_policy::AclMode, server::v1::replication_server::Replication as _};
use lictor_cluster::{forward::Forwarder, primary::Primary};
use lictor_core::state::Cluster;
use lictor_testing::tls::{Ca, DAY};
use lictor_transport::{connections::Connections, servers::KnownServer, tls::InternalRpc};

use super::*;
use crate::auto_encrypt::tests::agents::TestServer;

const REMOTE: &str = "192.0.2.1:8300";

fn request<T>(address: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(Caller {
        address: address.parse().unwrap(),
        role: Role::Open,
        is_plaintext: true,
    });
    request
}

fn assert_refused<T>(result: Result<T, Status>) {
    let message = result.err().map(|it| it.message().to_owned()).unwrap_or_default();
    assert!(message.contains("verified-federation"), "{message:?}");
}

#[tokio::test]
async fn server_without_verification_serves_only_loopback() {
    let ca = Ca::new();
    let server = TestServer::start(&ca, |config| {
        config.tls.verify_server_hostname = false;
        (config.acl.enabled, config.acl.default_allow) = (true, false);
        config.security.allows_plaintext = true;
    })
    .await;
    let agent = server.running.agent().clone();
    let is_recorded = agent.store.wait_for(|state, topics| {
        topics.add(Topic::Replication);
        state.cluster.denies_by_default().then_some(())
    });
    timeout(Duration::from_secs(20), is_recorded).await.unwrap();
    let service = Replication::new(agent.clone(), agent.server().unwrap().clone());
    let watch = |address: &str| service.watch_endpoints(request(address, <_>::default()));
    let mut open = watch(REMOTE).await.unwrap().into_inner();

    agent.forwarder.allow_plaintext(false);
    assert_refused(open.next().await.unwrap());
    assert_refused(watch(REMOTE).await);
    assert_refused(service.follow(request(REMOTE, <_>::default())).await);
    assert_refused(service.follow_acls(request(REMOTE, <_>::default())).await);
    assert_refused(service.sign_intermediate(request(REMOTE, <_>::default())).await);
    drop(watch("127.0.0.1:8300").await.unwrap());

    agent.forwarder.allow_plaintext(true);
    drop(watch(REMOTE).await.unwrap());
    server.stop().await;
}

#[tokio::test]
async fn secondary_needs_both_verification_settings() {
    let ca = Ca::new();
    ca.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
    let (open, mut closed) = <(Cluster, Cluster)>::default();
    closed.access_defaults.primary = Some(AclMode::Deny);
    for (incoming, hostname) in [(true, true), (true, false), (false, true)] {
        let config = ca.config("server", true, |config| {
            config.primary_datacenter = "main".to_owned();
            config.tls.internal_rpc.verify_incoming = incoming;
            config.tls.verify_server_hostname = hostname;
        });
        let connections = Arc::new(Connections::new(Arc::new(InternalRpc::load(&config).unwrap())));
        let forwarder =
            Forwarder::new(connections, Arc::default(), "dc1".into(), "s1".into(), Duration::ZERO);
        assert_eq!(federation::violation(&forwarder, &closed), None);
        forwarder.servers().replace(vec![KnownServer {
            datacenter: "main".to_owned(),
            name: "s2".to_owned(),
            id: "s2".to_owned(),
            address: REMOTE.parse().unwrap(),
            expect: 1,
            started: 1,
        }]);
        let is_verified = incoming && hostname;
        assert_eq!(federation::violation(&forwarder, &closed).is_none(), is_verified);
        let primary = Primary::new(&config, Arc::new(forwarder), Arc::default()).unwrap();
        assert_eq!(primary.is_refused(&closed), !is_verified);
        assert!(!primary.is_refused(&open));
    }
}
