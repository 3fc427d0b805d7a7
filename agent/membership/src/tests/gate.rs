//! Who becomes a member, and who keeps a name that others claim.

use bytes::Bytes;
use memberlist::proto::MaybeResolvedAddress;
use serf::event::EventProducer;

use super::*;
use crate::{
    engine::{self, Engine},
    gate::LocalMember,
};

#[tokio::test]
async fn an_agent_outside_of_the_allowed_networks_becomes_no_member() {
    let allowed = vec!["127.0.0.1/32".to_owned()];
    let a = Pool::start(Settings { allowed, ..settings("a") }).await.unwrap();
    let (inside, mut outside) = (start("inside").await, settings("outside"));
    outside.bind = "127.0.0.3:0".parse().unwrap();
    outside.advertise = outside.bind;
    let outside = Pool::start(outside).await.unwrap();
    // Whether it is told that it has not joined, counts for nothing.
    drop(outside.join(&[a.local_address()]).await);
    inside.join(&[a.local_address()]).await.unwrap();
    let members = until(&a, |members| members.iter().any(|m| m.name == "inside")).await;
    assert!(members.iter().all(|m| m.name != "outside"), "{members:?}");
    stop([a, inside, outside]).await;
}

/// The settings of another agent of a name, on another address.
fn namesake(name: &str, id: &str, role: &str) -> Settings {
    let mut settings = settings(name);
    (settings.bind, settings.node_id) = ("127.0.0.3:0".parse().unwrap(), id.to_owned());
    settings.advertise = settings.bind;
    settings.tags.insert("role".into(), role.to_owned());
    settings
}

#[tokio::test]
async fn a_living_agent_keeps_its_name_whoever_else_claims_it() {
    let pools = joined(&["a", "b", "c"]).await;
    let before = pools[0].members();
    // Through another member, and through the holder itself.
    for (role, through) in [("node", 0), ("consul", 2)] {
        let newcomer = Pool::start(namesake("c", "id-newcomer", role)).await.unwrap();
        let refused = newcomer.join(&[pools[through].local_address()]).await.unwrap_err();
        let there = pools[2].local_address();
        let text = refused.to_string();
        let says = format!("node name c is used by agent id-c at {there}, which is alive: ");
        assert!(text.starts_with(&says), "{text}");
        assert_eq!(newcomer.members().len(), 1, "it learned nothing");
        // Its farewell is not the holder's.
        newcomer.leave().await;
        newcomer.shutdown().await;
    }
    // Longer than it takes to find a member dead.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for pool in &pools {
        assert_eq!(pool.members(), before);
    }
    stop(pools).await;
}

#[tokio::test]
async fn a_newcomer_gets_the_name_once_its_holder_has_died() {
    let pools = joined(&["a", "b", "c"]).await;
    let newcomer = Pool::start(namesake("c", "id-newcomer", "consul")).await.unwrap();
    pools[2].shutdown().await;
    newcomer.join(&[pools[0].local_address()]).await.unwrap();
    for pool in [&pools[0], &pools[1], &newcomer] {
        until(pool, |members| {
            members.iter().filter(|m| m.is_alive()).count() == 3
                && members.iter().any(|m| m.node_id() == "id-newcomer")
        })
        .await;
    }
    stop(pools.into_iter().chain([newcomer])).await;
}

/// Starts an engine under a name without the gate that keeps ours out, started at the end of time.
async fn stranger(name: &str) -> Engine {
    let settings = namesake(name, "id-stranger", "consul");
    let settings = Settings { bind: engine::free_address(settings.bind).unwrap(), ..settings };
    let mut tags = settings.tags.clone();
    tags.extend([("id".into(), "id-stranger".into()), ("st".into(), u64::MAX.to_string())]);
    let careless = LocalMember::new("nobody", settings.bind, settings.profile, "dc1", 0);
    let (transport, options) =
        (engine::transport(&settings, settings.bind).unwrap(), engine::options(&settings, &tags));
    let (producer, _) = EventProducer::bounded(64);
    let gate = engine::delegate(Arc::new(careless));
    Engine::with_event_producer_and_delegate(transport, options, producer, gate).await.unwrap()
}

#[tokio::test]
async fn a_claim_with_a_start_in_the_future_neither_ends_nor_moves_the_holder() {
    let pools = joined(&["a", "b", "c"]).await;
    let stranger = stranger("c").await;
    for pool in &pools {
        let address = MaybeResolvedAddress::resolved(pool.local_address());
        stranger.join(address, true).await.unwrap();
    }
    // Longer than it takes to find a member dead.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let there = pools[2].local_address();
    for pool in &pools {
        until(pool, |members| members.iter().any(|m| m.address == there && m.is_alive())).await;
        assert_eq!(pool.members().len(), 3);
    }
    assert!(pools[2].fire("deploy", Bytes::new()).await.is_ok(), "it gossips on");
    engine::stop(&stranger).await;
    stop(pools).await;
}

#[tokio::test]
async fn a_dead_namesake_with_a_later_start_does_not_end_a_newcomer() {
    let (a, newcomer) = (start("a").await, start("c").await);
    let stranger = stranger("c").await;
    stranger.join(MaybeResolvedAddress::resolved(a.local_address()), true).await.unwrap();
    until_status(&a, "c", MemberStatus::Alive).await;
    engine::stop(&stranger).await;
    until_status(&a, "c", MemberStatus::Failed).await;
    newcomer.join(&[a.local_address()]).await.unwrap();
    let there = newcomer.local_address();
    until(&a, |members| members.iter().any(|m| m.address == there && m.is_alive())).await;
    until_status(&newcomer, "a", MemberStatus::Alive).await;
    assert!(newcomer.fire("deploy", Bytes::new()).await.is_ok(), "it gossips on");
    stop([a, newcomer]).await;
}

#[tokio::test]
async fn another_datacenter_stays_out_of_the_lan_pool() {
    let a = start("a").await;
    let mut other = settings("b");
    other.tags.insert("dc".into(), "dc2".into());
    let other = Pool::start(other).await.unwrap();
    let refused = other.join(&[a.local_address()]).await.unwrap_err().to_string();
    assert!(refused.contains("datacenter"), "{refused}");
    assert_eq!(a.members().len(), 1);
    stop([a, other]).await;
}
