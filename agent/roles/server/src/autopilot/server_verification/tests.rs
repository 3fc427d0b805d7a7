use std::{sync::Arc, time::SystemTime};

use lictor_config::RuntimeConfig;
use lictor_runtime::Tasks;
use lictor_testing::tls::{Ca, DAY};
use lictor_transport::{
    listener::{RpcLimits, serve},
    tls::InternalRpc,
};
use tokio::net::TcpListener;
use tonic::service::Routes;

use super::*;

/// Starts a server RPC listener with a certificate for `names`, and returns its gossip member.
async fn start_member_with_certificate(
    ca: &Ca,
    name: &str,
    names: &[&str],
    tasks: &Tasks,
) -> GossipServer {
    ca.issue(name, names, SystemTime::now() + DAY);
    let config = ca.config(name, true, |_| {});
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let tls = Arc::new(InternalRpc::load(&config).unwrap());
    let bounds = RpcLimits::new(&config, &[]);
    tasks.spawn_transient(
        "test.rpc",
        serve(listener, tls, Routes::default(), bounds, tasks.clone()),
    );
    GossipServer {
        node_id: name.to_owned(),
        node_name: name.to_owned(),
        address,
        liveness: GossipStatus::Alive,
        version: String::new(),
    }
}

#[tokio::test]
async fn only_members_with_server_certificates_are_verified() {
    let (ca, tasks) = (Ca::new(), Tasks::new());
    let server = start_member_with_certificate(&ca, "server", &["server.dc1.consul"], &tasks).await;
    let client = start_member_with_certificate(&ca, "client", &["client.dc1.consul"], &tasks).await;
    let unnamed = start_member_with_certificate(&ca, "unnamed", &["host1.example"], &tasks).await;
    let elsewhere =
        start_member_with_certificate(&ca, "elsewhere", &["server.dc2.consul"], &tasks).await;
    let all = vec![client, elsewhere, server.clone(), unnamed.clone()];
    let connections = |edit: fn(&mut RuntimeConfig)| {
        Connections::new(Arc::new(InternalRpc::load(&ca.config("server", true, edit)).unwrap()))
    };
    let settings: [fn(&mut RuntimeConfig); 3] = [
        |_| {},
        |config| config.tls.verify_server_hostname = false,
        |config| config.tls.internal_rpc.verify_incoming = false,
    ];
    for edit in settings {
        let (connections, mut verifier) = (connections(edit), ServerVerifier::default());
        for _ in 0..2 {
            let verified =
                verifier.retain_verified_servers(&connections, "dc1", &[], all.clone()).await;
            assert_eq!(verified, std::slice::from_ref(&server));
        }
        // Claiming a peer's node ID from a different address does not skip verification.
        let stolen = GossipServer { node_id: "server".to_owned(), ..unnamed.clone() };
        let (node_id, node_name) = (server.node_id.clone(), server.node_name.clone());
        let peers = [Peer { node_id, node_name, address: server.address, voter: true }];
        let verified = verifier
            .retain_verified_servers(&connections, "dc1", &peers, vec![stolen, server.clone()])
            .await;
        assert_eq!(verified, std::slice::from_ref(&server));
    }
    let open = Connections::new(Arc::default());
    assert_eq!(
        ServerVerifier::default().retain_verified_servers(&open, "dc1", &[], all.clone()).await,
        all
    );
    tasks.stop(DAY).await;
}
