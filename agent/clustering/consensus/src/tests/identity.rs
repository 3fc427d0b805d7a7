//! Tests of the cluster identity, and of safety after restarts and data loss.

use lictor_transport::listener::{RpcLimits, serve};
use openraft::raft::VoteRequest;
use tokio::net::TcpListener;
use tonic::service::Routes;
use uuid::Uuid;

use super::*;
use crate::{cluster::AcknowledgedEntry, types::Vote};

fn stored_cluster_id(store: &Store) -> Uuid {
    store.snapshot().cluster.id.parse().unwrap()
}

#[tokio::test]
async fn cluster_id_is_assigned_at_bootstrap_and_persists() {
    let directory = tempfile::tempdir().unwrap();
    let (consensus, store) = start(Some(directory.path())).await;
    let cluster_id = stored_cluster_id(&store);
    assert_eq!(consensus.cluster(), Some(cluster_id));
    consensus.shutdown().await;
    let (consensus, store) = start(Some(directory.path())).await;
    assert_eq!((consensus.cluster(), stored_cluster_id(&store)), (Some(cluster_id), cluster_id));
    consensus.shutdown().await;
    let (other, store) = start(None).await;
    assert_ne!(stored_cluster_id(&store), cluster_id);
    other.shutdown().await;
}

#[tokio::test]
async fn rejects_calls_from_another_cluster() {
    let (consensus, store) = start(None).await;
    let service = consensus.raft_service();
    service.check_caller_cluster(stored_cluster_id(&store), true).unwrap();
    let other = Uuid::from_u128(7);
    let refused = service.check_caller_cluster(other, true).unwrap_err();
    let text = format!(
        "is not a member of cluster {other}: it belongs to cluster {}",
        stored_cluster_id(&store)
    );
    assert!(refused.message().ends_with(&text), "{}", refused.message());
    consensus.shutdown().await;
}

#[tokio::test]
async fn new_server_joins_first_cluster_that_contacts_it() {
    let directory = tempfile::tempdir().unwrap();
    let waiting = RaftSettings { bootstrap_expect: 0, ..test_settings(Some(directory.path())) };
    let (first, second) = (Uuid::from_u128(1), Uuid::from_u128(2));
    for _ in 0..2 {
        let consensus = Consensus::start(waiting.clone(), Arc::default()).await.unwrap();
        let service = consensus.raft_service();
        service.check_caller_cluster(first, false).unwrap();
        service.check_caller_cluster(second, false).unwrap_err();
        drop(service);
        consensus.shutdown().await;
    }
}

#[tokio::test]
async fn voter_without_data_stops() {
    let waiting = RaftSettings { bootstrap_expect: 0, ..test_settings(None) };
    let consensus = Consensus::start(waiting, Arc::default()).await.unwrap();
    consensus.raft_service().check_caller_cluster(Uuid::from_u128(1), true).unwrap_err();
    let failure = timeout(TEST_TIMEOUT, consensus.failed()).await.unwrap().to_string();
    assert!(failure.contains(NODE_ID) && failure.contains("with a new node ID"), "{failure}");
    consensus.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn removed_server_can_restart_and_rejoin() {
    let network = Arc::default();
    let [removed, second, third] = suspicion::start_three_servers(&network).await;
    let peer = removed.peer.clone();
    removed.consensus.remove(&peer.node_id).await.unwrap();
    let data = removed.stop().await;
    let removed = suspicion::TestServer::start(&network, peer.clone(), data, 1).await;
    let is_member = || removed.consensus.peers().iter().any(|it| it.node_id == peer.node_id);
    assert!(!is_member());
    let rejoined = async {
        while !is_member() {
            for member in [&second, &third] {
                // Try both servers and ignore errors, because only the leader can add a learner.
                drop(member.consensus.add_learner(&peer).await);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(60), rejoined)
        .await
        .expect("timed out waiting for the server to rejoin");
    for member in [removed, second, third] {
        member.stop().await;
    }
}

#[tokio::test]
async fn rejects_directory_with_missing_log() {
    let directory = tempfile::tempdir().unwrap();
    let (consensus, _) = start(Some(directory.path())).await;
    write_keys(&consensus, 0..5).await;
    consensus.shutdown().await;
    let log = directory.path().join("raft/log");
    fs::rename(&log, directory.path().join("elsewhere")).unwrap();
    let text = start_error(test_settings(Some(directory.path()))).await;
    assert!(text.contains("raft/log is missing") && text.contains("move the data"), "{text}");
    assert!(!log.exists(), "a failed start must not create a log");
    fs::create_dir(&log).unwrap();
    fs::write(log.join("0000000002.tmp"), "partial segment").unwrap();
    assert!(
        start_error(test_settings(Some(directory.path()))).await.contains("raft/log is missing")
    );
    // Without a cluster ID file, a snapshot shows that the directory once had a log.
    fs::remove_file(directory.path().join("raft/cluster")).unwrap();
    fs::write(directory.path().join("raft/snapshots/00000000000000000005.snap"), "").unwrap();
    assert!(
        start_error(test_settings(Some(directory.path()))).await.contains("raft/log is missing")
    );
}

#[tokio::test]
async fn restarted_server_temporarily_refuses_votes() {
    let directory = tempfile::tempdir().unwrap();
    let (consensus, _) = start(Some(directory.path())).await;
    assert!(
        consensus.raft_service().reject_vote_during_lease(false).is_none(),
        "the server has never followed a leader"
    );
    consensus.shutdown().await;
    let slow = RaftSettings { multiplier: 10, ..test_settings(Some(directory.path())) };
    let consensus = Consensus::start(slow, Arc::default()).await.unwrap();
    let service = consensus.raft_service();
    assert!(!service.reject_vote_during_lease(false).unwrap().granted);
    assert!(
        service.reject_vote_during_lease(true).is_none(),
        "a leadership transfer ends the lease"
    );
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(7)).await;
    assert!(service.reject_vote_during_lease(false).is_none());
    tokio::time::resume();
    consensus.shutdown().await;
}

#[tokio::test]
async fn restarted_server_refuses_votes_after_voting_for_candidate() {
    let directory = tempfile::tempdir().unwrap();
    let waiting = RaftSettings {
        bootstrap_expect: 0,
        multiplier: 10,
        ..test_settings(Some(directory.path()))
    };
    let consensus = Consensus::start(waiting.clone(), Arc::default()).await.unwrap();
    let request = VoteRequest::new(Vote::new(2, ServerId::from(9)), None);
    assert!(consensus.engine.vote(request).await.unwrap().vote_granted);
    consensus.shutdown().await;
    let consensus = Consensus::start(waiting, Arc::default()).await.unwrap();
    assert!(!consensus.raft_service().reject_vote_during_lease(false).unwrap().granted);
    consensus.shutdown().await;
}

#[tokio::test]
async fn snapshot_write_failure_is_not_fatal() {
    let directory = tempfile::tempdir().unwrap();
    let (consensus, store) = start(Some(directory.path())).await;
    let snapshots = directory.path().join("raft/snapshots");
    fs::remove_dir(&snapshots).unwrap();
    let before = metrics::FAILED_SNAPSHOTS.total();
    write_keys(&consensus, 0..5).await;
    consensus.engine.trigger().snapshot().await.unwrap();
    wait_until(&consensus, |_| metrics::FAILED_SNAPSHOTS.total() > before).await;
    write_keys(&consensus, 5..10).await;
    assert_eq!(count_test_keys(&store.snapshot()), 10);
    consensus.shutdown().await;
}

#[tokio::test]
async fn stops_when_acknowledged_entries_are_missing() {
    let (consensus, store) = start(None).await;
    let (last, term) = (write_keys(&consensus, 0..5).await, consensus.term());
    let (service, cluster) = (consensus.raft_service(), stored_cluster_id(&store));
    let check = |term, index| {
        service.check_has_acknowledged_entry(cluster, AcknowledgedEntry { term, index })
    };
    check(term, last).unwrap();
    check(term - 1, last + 9).unwrap();
    assert!(futures_util::FutureExt::now_or_never(consensus.failed()).is_none());
    check(term, last + 1).unwrap_err();
    let failure = timeout(TEST_TIMEOUT, consensus.failed()).await.unwrap();
    assert!(matches!(failure, Failure::LostData { .. }), "{failure}");
    // Raft must stop by itself, before the agent shuts it down.
    let ended = async {
        while consensus.propose(kv_set_command("k", "v")).await != Err(ConsensusError::ShuttingDown)
        {
        }
    };
    timeout(TEST_TIMEOUT, ended).await.expect("timed out waiting for Raft to stop");
    consensus.shutdown().await;
}

#[tokio::test]
async fn rejects_copy_of_running_server() {
    let [directory, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let (address, elsewhere) = (listener.local_addr().unwrap(), ([127, 0, 0, 1], 1).into());
    let own =
        RaftSettings { address, bootstrap_expect: 0, ..test_settings(Some(directory.path())) };
    let consensus = Consensus::start(own.clone(), Arc::default()).await.unwrap();
    let peer = |node_id: &str, address: SocketAddr| Peer {
        node_id: node_id.to_owned(),
        node_name: "alpha".to_owned(),
        address,
        voter: true,
    };
    let other = peer(&Uuid::from_u128(2).to_string(), elsewhere);
    consensus.bootstrap(&[peer(NODE_ID, address), other]).await.unwrap();
    consensus.shutdown().await;
    let mut copying = std::process::Command::new("cp");
    copying.arg("-a").arg(directory.path().join(".")).arg(copy.path());
    assert!(copying.status().unwrap().success());

    let consensus = Consensus::start(own.clone(), Arc::default()).await.unwrap();
    let (port, routes) = (Tasks::new(), Routes::new(consensus.service()));
    let bounds = RpcLimits { connections: 0, handshake: TEST_TIMEOUT, anonymous_paths: &[] };
    let serving = tokio::spawn(serve(listener, Arc::default(), routes, bounds, port.clone()));
    let data_dir = Some(copy.path().to_owned());
    let text = start_error(RaftSettings { address: elsewhere, data_dir, ..own }).await;
    assert!(text.contains(&format!("which runs at {address}")), "{text}");
    port.shutdown().cancel();
    consensus.shutdown().await;
    serving.await.unwrap();
}
