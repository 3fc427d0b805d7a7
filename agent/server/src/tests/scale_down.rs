//! Tests of servers that terminate while their StatefulSet is scaled down.

use super::*;
use crate::scale_down::ScaleDown;

const PODS: [&str; 3] = ["server-0", "server-1", "server-2"];

/// Runs one server's part of a scale-down.
///
/// These servers have no gossip pool, so the test takes the place of autopilot. It removes a
/// departed server once `server-0` leads and at most `max_peers` servers are left.
async fn terminate(member: &Member, first: &Server, replicas: u32, max_peers: usize) {
    let (node_id, pod) = (member.known.id.as_str(), member.known.name.as_str());
    let removal = async {
        until(|| first.is_leader() && first.consensus().peers().len() <= max_peers).await;
        while first.remove(node_id).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    let scale_down = ScaleDown { server: &member.server, node_id, pod, replicas };
    let finished = Box::pin(scale_down.run(removal.boxed()));
    timeout(DEADLINE, finished).await.expect("the scale-down ends");
}

async fn start_with_leader(leader: usize) -> Cluster {
    let cluster = Cluster::start(&PODS).await;
    loop {
        let current = cluster.leader().await;
        if current == leader {
            return cluster;
        }
        let successor = cluster.members[leader].known.id.as_str();
        cluster.members[current].server.consensus().transfer_leader(Some(successor)).await.ok();
    }
}

fn peer_names(server: &Server) -> Vec<String> {
    server.consensus().peers().into_iter().map(|peer| peer.node_name).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remaining_server_is_sole_voter_when_all_terminate_at_once() {
    for leader in [0, 2] {
        let mut cluster = start_with_leader(leader).await;
        let (surplus, first) = (cluster.members.split_off(1), &cluster.members[0]);
        let exits = surplus.into_iter().map(|member| async move {
            terminate(&member, &first.server, 1, 3).await;
            member.stop().await;
        });
        let remaining = async {
            terminate(first, &first.server, 1, 3).await;
            assert_eq!(peer_names(&first.server), ["server-0"]);
        };
        tokio::join!(join_all(exits), remaining);
        assert!(first.server.propose(set("k", "v")).await.unwrap());
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_surplus_server_is_removed_first() {
    let mut cluster = start_with_leader(1).await;
    cluster.members.pop().unwrap().stop().await;
    let (second, first) = (cluster.members.pop().unwrap(), cluster.members[0].server.clone());
    terminate(&second, &first, 1, 2).await;
    second.stop().await;
    assert_eq!(peer_names(&first), ["server-0"]);
    assert!(first.propose(set("k", "v")).await.unwrap());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_and_scaling_to_zero_remove_no_server() {
    let cluster = start_with_leader(0).await;
    let first = cluster.members[0].server.clone();
    for replicas in [0, 3, 5] {
        for member in &cluster.members {
            terminate(member, &first, replicas, 3).await;
        }
        assert_eq!(peer_names(&first).len(), 3, "{replicas} replicas");
    }
    cluster.stop().await;
}
