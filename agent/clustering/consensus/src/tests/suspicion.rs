//! Tests of fast failover and its interaction with leases.
//!
//! Tests with several servers simulate time and the network, so machine load does not affect them.

use std::{io, sync::Mutex};

use futures_util::future::BoxFuture;
use lictor_transport::{
    connections::Connections,
    listener::{RpcLimits, serve},
    network::{Io, Listener, Network},
};
use tempfile::TempDir;
use tokio::{
    io::{DuplexStream, duplex},
    net::TcpListener,
    sync::mpsc,
    time::{Instant, sleep},
};
use tonic::service::Routes;

use super::{heartbeats::MemoryListener, *};
use crate::suspicion::DeadLeaderDetector;

/// Consul's default for `performance.raft_multiplier`.
const RAFT_MULTIPLIER: u32 = 5;
/// The earliest time at which a follower requests votes without fast failover.
const MIN_ELECTION_TIME: Duration = Duration::from_millis(700 + 350);
/// Simulated connection latency, and the polling interval.
const SHORT_DELAY: Duration = Duration::from_millis(1);

/// An in-memory network. Connections to an address without a listener are refused.
#[derive(Default)]
pub(super) struct MemoryListeners(Mutex<BTreeMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>>);

impl Network for MemoryListeners {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Io>>> {
        Box::pin(async move {
            // Without this delay, a retry loop would keep simulated time from advancing.
            sleep(SHORT_DELAY).await;
            let (near, far) = duplex(1 << 16);
            let port = self.0.lock().unwrap().get(&address).cloned();
            if port.is_none_or(|port| port.send(far).is_err()) {
                return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
            }
            Ok(Box::new(near) as Box<dyn Io>)
        })
    }
}

/// A server with its data directory and listener.
pub(super) struct TestServer {
    pub(super) consensus: Consensus,
    pub(super) peer: Peer,
    data: TempDir,
    port: Tasks,
}

impl TestServer {
    pub(super) async fn start(
        network: &Arc<MemoryListeners>,
        peer: Peer,
        data: TempDir,
        multiplier: u32,
    ) -> Self {
        let begun = Instant::now();
        let settings = RaftSettings {
            node_id: peer.node_id.clone(),
            node_name: peer.node_name.clone(),
            address: peer.address,
            bootstrap_expect: 0,
            multiplier,
            log_writes: LogWrites::Inline,
            boot_clock: BootClock::Simulated(Arc::new(move || begun.elapsed())),
            peers: PeerDirectory {
                connections: Arc::new(Connections::over(network.clone())),
                ..PeerDirectory::none("dc1")
            },
            ..test_settings(Some(data.path()))
        };
        let consensus = Consensus::start(settings, Arc::default()).await.unwrap();
        let (sender, receiver) = mpsc::unbounded_channel();
        network.0.lock().unwrap().insert(peer.address, sender);
        let port = Tasks::new();
        let serving = serve(
            Listener::Other(Box::new(MemoryListener(Arc::new(tokio::sync::Mutex::new(receiver))))),
            Arc::default(),
            Routes::new(consensus.service()),
            RpcLimits { connections: 0, handshake: TEST_TIMEOUT, anonymous_paths: &[] },
            port.clone(),
        );
        port.spawn("test.port", serving);
        Self { consensus, peer, data, port }
    }

    /// Waits until the leader is a server whose node ID is not `gone`.
    async fn wait_for_new_leader(&self, gone: &str) {
        let mut leader = self.consensus.leader();
        let is_another = |now: &Option<Leader>| now.as_ref().is_some_and(|now| now.node_id != gone);
        let known = timeout(TEST_TIMEOUT, leader.wait_for(is_another)).await;
        assert!(known.expect("timed out waiting for a leader").is_ok());
    }

    /// Stops the server without notifying its peers, and returns its data directory.
    pub(super) async fn stop(self) -> TempDir {
        self.port.stop(Duration::ZERO).await;
        self.consensus.shutdown().await;
        self.data
    }
}

fn peer(number: u16) -> Peer {
    Peer {
        node_id: Uuid::from_u128(number.into()).to_string(),
        node_name: format!("server-{number}"),
        address: ([127, 0, 0, 1], number).into(),
        voter: true,
    }
}

/// Starts three servers, with the first as leader, and waits until all have applied the initial
/// entries.
pub(super) async fn start_three_servers(network: &Arc<MemoryListeners>) -> [TestServer; 3] {
    let start = |number| {
        TestServer::start(network, peer(number), tempfile::tempdir().unwrap(), RAFT_MULTIPLIER)
    };
    let [first, second, third] = [1, 2, 3].map(start);
    let members = [first.await, second.await, third.await];
    let leader = &members[0].consensus;
    leader.bootstrap(&[1, 2, 3].map(peer)).await.unwrap();
    leader.engine.trigger().elect(false).await.unwrap();
    // Startup is complete once the cluster has an ID, because the last initial log entry assigns
    // the ID.
    let has_all = |member: &TestServer| {
        let applied = member.consensus.applied_index();
        leader.cluster().is_some() && applied == leader.last_index()
    };
    let all_have = async {
        while !members.iter().all(has_all) {
            sleep(SHORT_DELAY).await;
        }
    };
    timeout(TEST_TIMEOUT, all_have).await.expect("timed out waiting for the cluster");
    members
}

#[tokio::test(start_paused = true)]
async fn replaces_dead_leader_before_election_timeout() {
    let [leader, second, third] = start_three_servers(&Arc::default()).await;
    let gone = leader.peer.node_id.clone();
    leader.stop().await;
    let begun = Instant::now();
    for member in [&second, &third] {
        member.wait_for_new_leader(&gone).await;
    }
    assert!(begun.elapsed() < MIN_ELECTION_TIME * RAFT_MULTIPLIER, "{:?}", begun.elapsed());
    for member in [second, third] {
        member.stop().await;
    }
}

/// Returns whether a new leader is elected while the old leader still serves reads under its lease.
///
/// The lease depends on one follower. That follower is restarted with `multiplier` as its
/// `raft_multiplier`, which determines how long it refuses to vote after the restart.
async fn elects_new_leader_during_lease(multiplier: u32) -> bool {
    let network = Arc::default();
    let [leader, third, follower] = start_three_servers(&network).await;
    // Close two ports. The leader keeps running, but refuses connections and cannot reach the third
    // server. The third server concludes that the leader is dead. It requests votes 350 ms and
    // 1,050 ms after it is first allowed to.
    leader.port.stop(Duration::ZERO).await;
    third.port.stop(Duration::ZERO).await;
    third.consensus.calls.promise.wait_until_expired().await;
    // The follower restarts at an address that only the third server knows.
    let moved = Peer { address: peer(4).address, ..follower.peer.clone() };
    let follower = TestServer::start(&network, moved, follower.stop().await, multiplier).await;
    let Peer { node_id, address, .. } = &follower.peer;
    third.consensus.peers.servers.record_address(node_id, *address, u64::MAX);
    let mut is_replaced = false;
    // The loop runs for at least 1,350 ms, because the leader's lease was renewed by a heartbeat
    // shortly before the follower stopped.
    while leader.consensus.is_fresh() {
        is_replaced |= third.consensus.is_engine_leader();
        sleep(SHORT_DELAY).await;
    }
    for member in [leader, third, follower] {
        member.stop().await;
    }
    is_replaced
}

#[tokio::test(start_paused = true)]
async fn lease_stays_safe_across_follower_restart() {
    assert!(
        !elects_new_leader_during_lease(RAFT_MULTIPLIER).await,
        "the follower forgot its promise"
    );
    assert!(
        elects_new_leader_during_lease(1).await,
        "the test must detect a promise that is too short"
    );
}

#[tokio::test]
async fn suspects_leader_only_if_connection_is_refused() {
    let (consensus, _) = start(None).await;
    let suspicion = DeadLeaderDetector::new(&consensus);
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    assert!(!suspicion.refuses_connections(listener.local_addr().unwrap()).await);
    let closed = TcpListener::bind(("127.0.0.1", 0)).await.unwrap().local_addr().unwrap();
    assert!(suspicion.refuses_connections(closed).await);
    consensus.shutdown().await;
}

#[tokio::test]
async fn rejects_votes_after_recent_leader_contact() {
    let (consensus, _) = start(None).await;
    let service = consensus.raft_service();
    assert!(
        service.reject_vote_during_lease(false).is_none(),
        "no leader has contacted this server"
    );
    tokio::time::pause();
    service.promise.renew();
    tokio::time::advance(consensus.lease.length).await;
    assert!(
        !service.reject_vote_during_lease(false).unwrap().granted,
        "clocks may differ in speed"
    );
    assert!(
        service.reject_vote_during_lease(true).is_none(),
        "a leadership transfer ends the lease"
    );
    tokio::time::advance(consensus.lease.length / 5).await;
    assert!(service.reject_vote_during_lease(false).is_none());
    tokio::time::resume();
    consensus.shutdown().await;
}
