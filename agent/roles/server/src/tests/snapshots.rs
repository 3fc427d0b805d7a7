//! Tests snapshots and autopilot with several servers.

use lictor_api::types::operator::AutopilotConfiguration;
use lictor_core::fsm::{ClusterCommand, FEATURE_LEVEL, RestoreCommand};
use lictor_membership::MemberStatus;
use tokio::sync::watch;

use super::*;
use crate::{
    archive::{UploadedArchive, tests::consul_archive},
    autopilot,
    consul_import::tests::consul_state,
    snapshots::{
        self,
        WeakerSecurity::{self, Accept},
    },
};

const REFUSE: WeakerSecurity = WeakerSecurity::Refuse(lictor_core::state::ServerDefaults {
    acls: lictor_api::default_policy::AclMode::Deny,
    denies_calls: true,
});

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_through_follower_reaches_every_server() {
    let cluster = TestCluster::start(&["a", "b", "c"]).await;
    let leader = cluster.wait_for_leader_index().await;
    let follower = &cluster.members[cluster.follower_index(leader)].server;
    for key in 0..50 {
        follower.propose(kv_set_command(&format!("k/{key}"), "v")).await.unwrap();
    }
    let (meta, capture) = follower.capture_snapshot(Consistency::Default).await.unwrap();
    let archive = capture.write_archive(Vec::new()).unwrap();
    assert!(meta.index > 50);
    follower.propose(kv_set_command("lost", "v")).await.unwrap();
    let seen = follower.store().snapshot().index;
    follower
        .restore_snapshot(UploadedArchive::Memory(archive.into()), REFUSE, Vec::new())
        .await
        .unwrap();
    for member in &cluster.members {
        assert_eq!(read_kv_value(&member.server, "lost", Consistency::Default).await, None);
        assert_eq!(read_kv_value(&member.server, "k/49", Consistency::Default).await.unwrap(), "v");
        assert!(member.server.store().snapshot().index > seen);
    }
    // Writes still work after the restore, and all servers have the same state.
    follower.propose(kv_set_command("after", "v")).await.unwrap();
    for member in &cluster.members {
        read_kv_value(&member.server, "after", Consistency::Default).await.unwrap();
    }
    let bytes = |at: usize| cluster.members[at].server.store().snapshot().to_snapshot().unwrap();
    assert!(bytes(0) == bytes(1) && bytes(1) == bytes(2));
    cluster.stop().await;
}

#[tokio::test]
async fn consul_archive_is_converted_and_indexes_continue_above_it() {
    let server = crate::testing::start_single_server().await;
    let cluster = ClusterCommand { id: "c".to_owned(), feature_level: FEATURE_LEVEL };
    server.propose(Command::Cluster(cluster)).await.unwrap();
    let authority = crate::ca::MeshCa::new(server.clone(), "dc1");
    authority.initialize_ca(&Default::default()).await.unwrap();
    server.propose(kv_set_command("replaced", "v")).await.unwrap();
    let key = serde_json::json!({"Key": "saved", "Value": "v", "ModifyIndex": 40});
    let state = consul_state(&[(2, key), (35, serde_json::json!("a peering"))]);
    let upload = |state: &[u8]| UploadedArchive::Memory(consul_archive(state).into());

    server
        .restore_snapshot(upload(&state[..state.len() - 1]), REFUSE, Vec::new())
        .await
        .unwrap_err();
    assert!(server.store().snapshot().kv.get("replaced").is_some());

    let warnings =
        server.restore_snapshot(upload(&state), REFUSE, Vec::new()).await.unwrap().warnings;
    assert_eq!((&*warnings[0].record_type, warnings[0].count), ("Peering", 1));
    server.propose(kv_set_command("later", "v")).await.unwrap();
    let restored = server.store().snapshot();
    assert!(restored.kv.get("replaced").is_none());
    assert_eq!(restored.kv.get("saved").unwrap().modify_index, 40);
    assert!(restored.kv.get("later").unwrap().modify_index > 500);
    assert!(restored.ca.is_some(), "a snapshot without a CA keeps the cluster's CA");
}

#[tokio::test]
async fn restore_that_weakens_security_needs_consent() {
    let server = crate::testing::start_single_server().await;
    let cluster = ClusterCommand { id: "c".to_owned(), feature_level: FEATURE_LEVEL };
    server.propose(Command::Cluster(cluster)).await.unwrap();
    server.propose(kv_set_command("replaced", "v")).await.unwrap();
    let rules = r#"keys "a" { policy = "deny" }"#;
    let policy = serde_json::json!({"ID": "p", "Name": "limited", "Rules": rules});
    let archive = consul_archive(&consul_state(&[(19, policy)]));
    let upload = || UploadedArchive::Memory(archive.clone().into());

    let error =
        server.restore_snapshot(upload(), REFUSE, Vec::new()).await.unwrap_err().to_string();
    for expected in ["limited", "flag -accept-weaker-security", "?accept-weaker-security"] {
        assert!(error.contains(expected), "{error}");
    }
    assert!(server.store().snapshot().kv.get("replaced").is_some());

    let warnings = server.restore_snapshot(upload(), Accept, Vec::new()).await.unwrap().warnings;
    assert!(warnings[0].weakens_security, "{warnings:?}");
    assert!(server.store().snapshot().acl.policy("p").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_completes_after_client_disconnects() {
    let cluster = TestCluster::start(&["a"]).await;
    let server = &cluster.members[cluster.wait_for_leader_index().await].server;
    let (_, capture) = server.capture_snapshot(Consistency::Default).await.unwrap();
    let archive = capture.write_archive(Vec::new()).unwrap();
    server.propose(kv_set_command("lost", "v")).await.unwrap();
    let staged = wait_until(|| server.store().snapshot().staged().is_some());
    tokio::select! {
        // Wait until partial restore data appears (`staged`) or the restore finishes. A fast
        // restore may finish before its partial data is observed.
        () = staged => {}
        restored = server.restore_snapshot(UploadedArchive::Memory(archive.into()), REFUSE, Vec::new()) => {
            restored.unwrap();
        }
    }
    wait_until(|| server.store().snapshot().kv.get("lost").is_none()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_restore_does_not_overwrite_later_restore() {
    let cluster = TestCluster::start(&["a"]).await;
    let server = &cluster.members[cluster.wait_for_leader_index().await].server;
    let archive = async || {
        let (_, capture) = server.capture_snapshot(Consistency::Default).await.unwrap();
        UploadedArchive::Memory(capture.write_archive(Vec::new()).unwrap().into())
    };
    let old = archive().await;
    server.propose(kv_set_command("kept", "v")).await.unwrap();
    let new = archive().await;
    assert!(server.restore_snapshot(old, REFUSE, Vec::new()).now_or_never().is_none());
    server.restore_snapshot(new, REFUSE, Vec::new()).await.unwrap();
    // The second restore waited for the first one to end.
    assert!(server.store().snapshot().kv.get("kept").is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discards_stalled_restore() {
    let cluster = TestCluster::start(&["a"]).await;
    let server = &cluster.members[cluster.wait_for_leader_index().await].server;
    let begin = RestoreCommand::Begin { id: "of a dead server".to_owned() };
    server.propose(Command::Restore(begin)).await.unwrap();
    let seen = snapshots::discard_snapshot_restore_if_stalled(server, None).await;
    assert!(
        seen.is_some() && server.store().snapshot().staged() == seen,
        "the restore may still continue"
    );
    snapshots::discard_snapshot_restore_if_stalled(server, seen).await;
    wait_until(|| server.store().snapshot().staged().is_none()).await;
    cluster.stop().await;
}

/// Returns the gossip members for these servers.
fn gossip_members(members: &[&TestServer], status: MemberStatus) -> Vec<lictor_membership::Member> {
    let member = |member: &&TestServer| {
        let tags = [
            ("role", "consul".to_owned()),
            ("dc", "dc1".to_owned()),
            ("id", member.known.id.clone()),
            ("port", member.known.address.port().to_string()),
        ];
        lictor_membership::Member {
            name: member.known.name.clone(),
            address: member.known.address,
            status,
            tags: Arc::new(tags.map(|(tag, value)| (tag.to_owned(), value)).into()),
            protocol: 2,
            delegate: 4,
        }
    };
    members.iter().map(member).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autopilot_promotes_new_server_and_removes_failed_server() {
    let mut cluster = TestCluster::start(&["a", "b", "c"]).await;
    let leader = cluster.wait_for_leader_index().await;
    let server = cluster.members[leader].server.clone();
    let alive = |cluster: &TestCluster| {
        Arc::new(gossip_members(&cluster.members.iter().collect::<Vec<_>>(), MemberStatus::Alive))
    };
    let (gossip, members) = watch::channel(alive(&cluster));
    let inputs = autopilot::AutopilotInputs {
        leader_id: cluster.members[leader].known.id.clone(),
        datacenter: "dc1".to_owned(),
        members,
        defaults: AutopilotConfiguration::default(),
    };
    let until_deposed = CancellationToken::new();
    let task = tokio::spawn(autopilot::manage_raft_membership(
        server.clone(),
        inputs,
        until_deposed.clone(),
    ));
    cluster.add_server("d").await;
    gossip.send_replace(alive(&cluster));
    let voters = || server.consensus().peers().iter().filter(|peer| peer.voter).count();
    wait_until(|| voters() == 4).await;
    wait_until(|| {
        server.autopilot().load().as_ref().is_some_and(|report| report.servers.len() == 4)
    })
    .await;

    let failing = cluster.members.pop().unwrap();
    let mut members = gossip_members(&[&failing], MemberStatus::Failed);
    members.extend(alive(&cluster).iter().cloned());
    gossip.send_replace(Arc::new(members));
    failing.stop().await;
    wait_until(|| voters() == 3).await;
    wait_until(|| server.consensus().peers().len() == 3).await;
    assert!(server.propose(kv_set_command("k", "v")).await.unwrap());
    until_deposed.cancel();
    task.await.unwrap();
    assert!(server.autopilot().load().is_none());
    cluster.stop().await;
}
