//! Tests of snapshot transfer over a real socket.

use lictor_transport::listener::{RpcLimits, serve};
use tokio::net::TcpListener;
use tonic::service::Routes;

use super::*;

/// When a follower reports a snapshot as damaged, the leader must write a new one. Otherwise the
/// follower would receive the same damaged snapshot after every restart.
#[tokio::test]
async fn leader_replaces_snapshot_reported_as_damaged() {
    transfer_after_damage(&[], &[]).await;
}

#[tokio::test]
async fn receiver_seals_a_snapshot_with_its_own_key() {
    transfer_after_damage(&[1], &[2]).await;
}

async fn transfer_after_damage(leader_keys: &[u8], learner_keys: &[u8]) {
    let [directory, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (leader, _) = start_with_keys(Some(directory.path()), leader_keys).await;
    for round in 0..3 {
        write_keys(&leader, round * 10..(round + 1) * 10).await;
        take_snapshot(&leader).await;
    }
    wait_until_log_purged(&leader).await;
    corrupt_file(&list_snapshot_files(directory.path())[1]);

    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let peer = Peer {
        node_id: Uuid::from_u128(2).to_string(),
        node_name: "beta".to_owned(),
        address: listener.local_addr().unwrap(),
        voter: false,
    };
    let new = RaftSettings {
        node_id: peer.node_id.clone(),
        address: peer.address,
        bootstrap_expect: 0,
        keyring: keyring(learner_keys),
        ..test_settings(Some(other.path()))
    };
    let store = Arc::new(Store::default());
    let learner = Consensus::start(new, store.clone()).await.unwrap();
    let (port, routes) = (Tasks::new(), Routes::new(learner.service()));
    let bounds = RpcLimits { connections: 0, handshake: TEST_TIMEOUT, anonymous_paths: &[] };
    let serving = tokio::spawn(serve(listener, Arc::default(), routes, bounds, port.clone()));

    leader.add_learner(&peer).await.unwrap();
    let last = leader.last_index();
    let learned = async { while learner.applied(last).await == Err(ConsensusError::NoLeader) {} };
    timeout(TEST_TIMEOUT, learned).await.expect("timed out waiting for the learner to catch up");
    assert_eq!(count_test_keys(&store.snapshot()), 30);
    port.shutdown().cancel();
    leader.shutdown().await;
    learner.shutdown().await;
    serving.await.unwrap();
    assert_eq!(sealing::has_plaintext(other.path()), learner_keys.is_empty());
}
