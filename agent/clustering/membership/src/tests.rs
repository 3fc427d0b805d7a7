//! Tests with real pools on loopback addresses and shortened timings.

mod gate;
mod join;
mod keys;
mod message;
mod status;
mod verify;

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{Member, MemberStatus, Pool, PoolSettings, Profile, StartError, TagsError, Timing};

/// Timeout for every wait in these tests, long enough for a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn settings(name: &str) -> PoolSettings {
    let mut settings = PoolSettings::new(
        name,
        &format!("id-{name}"),
        "127.0.0.1:0".parse().unwrap(),
        Profile::Lan,
    );
    settings.tags = [("dc", "dc1"), ("role", "consul"), ("port", "8300"), ("build", "1.21.4")]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    settings.timing = Timing {
        probe_interval: Duration::from_millis(200),
        probe_timeout: Duration::from_millis(100),
        suspicion_mult: 2,
        gossip_interval: Duration::from_millis(20),
        push_pull_interval: Duration::from_secs(1),
        reconnect_interval: Duration::from_millis(300),
        reap_interval: Duration::from_millis(200),
        leave_propagate: Duration::from_millis(200),
        connect_timeout: Duration::from_secs(2),
        ..Timing::of(Profile::Lan)
    };
    settings
}

async fn start(name: &str) -> Pool {
    Pool::start(settings(name)).await.unwrap()
}

async fn start_joined_pools(names: &[&str]) -> Vec<Pool> {
    let mut pools: Vec<Pool> = Vec::new();
    for name in names {
        let pool = start(name).await;
        if let Some(first) = pools.first() {
            assert_eq!(pool.join(&[first.local_address()]).await.unwrap(), 1);
        }
        pools.push(pool);
    }
    for pool in &pools {
        wait_for_members(pool, |members| {
            members.iter().filter(|m| m.is_alive()).count() == names.len()
        })
        .await;
    }
    pools
}

async fn wait_for_members(pool: &Pool, wanted: impl Fn(&[Member]) -> bool) -> Arc<Vec<Member>> {
    let mut changes = pool.changes();
    let found = timeout(TEST_TIMEOUT, changes.wait_for(|members| wanted(members))).await;
    found.unwrap_or_else(|_| panic!("members are {:?}", pool.members())).unwrap().clone()
}

async fn wait_for_status(pool: &Pool, name: &str, status: MemberStatus) {
    wait_for_members(pool, |members| members.iter().any(|m| m.name == name && m.status == status))
        .await;
}

async fn stop(pools: impl IntoIterator<Item = Pool>) {
    for pool in pools {
        pool.shutdown().await;
    }
}

#[tokio::test]
async fn members_see_each_other_and_tag_updates() {
    let pools = start_joined_pools(&["a", "b", "c"]).await;
    let members = pools[0].members();
    assert_eq!(members.iter().map(|m| m.name.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
    let c = &members[2];
    assert_eq!(c.address, pools[2].local_address());
    assert_eq!(c.server_address(), Some("127.0.0.1:8300".parse().unwrap()));
    assert_eq!(
        (c.node_id(), c.datacenter(), c.build(), c.is_server()),
        ("id-c", "dc1", "1.21.4", true)
    );
    let mut tags = pools[2].tags();
    tags.insert("build".into(), "2.0.0".into());
    pools[2].set_tags(tags).await.unwrap();
    wait_for_members(&pools[1], |members| members.iter().any(|m| m.build() == "2.0.0")).await;
    stop(pools).await;
}

#[tokio::test]
async fn rejects_oversized_tags() {
    let pool = start("a").await;
    let mut tags = pool.tags();
    tags.insert("long".into(), "x".repeat(500));
    assert!(pool.set_tags(tags.clone()).await.is_err());
    let settings = PoolSettings { tags, ..settings("b") };
    assert!(matches!(Pool::start(settings).await, Err(StartError::Tags(_))));
    pool.shutdown().await;
}

#[tokio::test]
async fn set_tags_fails_after_shutdown() {
    let pool = start("a").await;
    pool.shutdown().await;
    let before = pool.tags();
    let mut tags = before.clone();
    tags.insert("build".into(), "2.0.0".into());
    assert!(matches!(pool.set_tags(tags).await, Err(TagsError::Stopped)));
    assert_eq!(pool.tags(), before);
}

#[tokio::test]
async fn start_error_names_address_in_use() {
    let pool = start("a").await;
    let bind = pool.local_address();
    let refused = Pool::start(PoolSettings { bind, ..settings("b") }).await.err().unwrap();
    assert_eq!(refused.to_string(), format!("failed to listen for gossip on {bind}"));
    pool.shutdown().await;
}

#[tokio::test]
async fn coordinates_are_learned_from_probes() {
    let pools = start_joined_pools(&["a", "b"]).await;
    let far = async {
        loop {
            if let Some(there) = pools[0].coordinate_of("b") {
                return pools[0].coordinate().distance_to(&there).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(TEST_TIMEOUT, far).await.unwrap() < Duration::from_secs(1));
    assert_eq!(pools[0].coordinate_of("unknown"), None);
    stop(pools).await;
}
