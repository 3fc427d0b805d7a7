use std::net::Ipv4Addr;

use futures_util::FutureExt as _;
use lictor_api::{
    mesh::v1::{UpstreamRequest, WatchResponse, watch_request::Subject},
    types::{
        config_entry::ConfigEntry,
        rebuild::{INSTALLING_NOTE, synced_note},
    },
};
use lictor_core::{
    fsm::{Command, ConfigEntryCommand},
    state::heartbeat::placeholder,
};
use lictor_http::Peer;
use lictor_runtime::accept::ConnectionLimiter;

use super::*;
use crate::tests::{TestAgent, claim_web, pod, register_east_pod, register_pod};

/// Returns a stream for the service `web` with the upstream `db`.
fn web_service_watch(agent: &Arc<Agent>, requester: Requester) -> Box<MeshUpdates> {
    let db = UpstreamRequest { service: "db".to_owned(), bind_port: 9191, ..<_>::default() };
    let request = WatchRequest { protocol_version: 1, upstreams: vec![db], ..<_>::default() };
    let slot = ConnectionLimiter::with_connection_limits(1, 0)
        .try_take_connection_slot(Ipv4Addr::LOCALHOST.into())
        .unwrap();
    let target = Target::Service("web".to_owned());
    MeshUpdates::new(Watch::new(agent, requester, target, request, None, slot).unwrap())
}

async fn local_watch(agent: &Arc<Agent>) -> Box<MeshUpdates> {
    let requester = identity::identify(agent, &<_>::default(), Some(Peer::Unix)).await;
    web_service_watch(agent, requester.unwrap())
}

async fn next_update(updates: &mut MeshUpdates) -> WatchResponse {
    let update = tokio::time::timeout(Duration::from_secs(10), updates.next()).await;
    update.expect("an update in time").unwrap().to_message().unwrap()
}

#[tokio::test]
async fn only_its_own_token_and_no_endpoint_outdates_the_config_of_a_stream() {
    let test = TestAgent::start_with(|config| config.acl.enabled = true).await;
    let agent = test.running.agent();
    test.store_service_token("own", "web", false).await;
    let (credential, caller) = agent.acl.caller(Some("own")).await.unwrap();
    let mut updates = web_service_watch(agent, Requester::Other(credential, caller));
    next_update(&mut updates).await;
    // The server's own writes may have raced with the first compilation.
    while updates.watch.config_inputs.changed().now_or_never().is_some() {
        updates.watch.compile_changes().unwrap();
    }
    test.store_service_token("other", "web", false).await;
    test.register_db_proxy_on_node("node", "passing").await;
    assert!(
        updates.watch.upstream_inputs.take_change() && !updates.watch.config_inputs.take_change()
    );
    test.store_service_token("own", "web", true).await;
    assert!(updates.watch.config_inputs.take_change());
    drop(updates);
    test.stop().await;
}

#[tokio::test]
async fn required_authorization_denies_unless_the_request_declares_http_support() {
    let test = TestAgent::start_with(|config| config.connect.default_allow = true).await;
    let agent = test.running.agent();
    let entry = r#"{"Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [{
        "Name": "builtin/ext-authz", "Required": true,
        "Arguments": {"Config": {"GrpcService": {"Target": {"URI": "127.0.0.1:9191"}}}}}]}"#;
    let entry = ConfigEntry::read(entry.parse().unwrap()).unwrap();
    let command = Box::new(ConfigEntryCommand::Upsert { entry, expected: None });
    agent.server().unwrap().propose(Command::ConfigEntry(command)).await.unwrap();
    for supports_http in [false, true] {
        let mut updates = local_watch(agent).await;
        (updates.watch.request.protocol_version, updates.watch.request.supports_http) =
            (u32::MAX, supports_http);
        let intentions = next_update(&mut updates).await.intentions.unwrap();
        assert_eq!(intentions.default_allow, supports_http);
        assert_eq!(updates.watch.has_logged_omitted_rules, !supports_http);
    }
    test.stop().await;
}

#[tokio::test]
async fn slow_stream_gets_the_newest_state_and_keeps_no_endpoints() {
    let test = TestAgent::start().await;
    let mut updates = local_watch(test.running.agent()).await;
    let mut kept = Vec::new();
    for nodes in [0..1, 1..100] {
        for node in nodes.clone() {
            test.register_db_proxy_on_node(&format!("node-{node}"), "passing").await;
        }
        assert_eq!(next_update(&mut updates).await.upstreams[0].endpoints.len(), nodes.end);
        kept.push(format!("{:?}", updates.encoder).len());
    }
    assert!(kept[1] < kept[0] + 100, "{kept:?}");
    test.register_db_proxy_on_node("node-0", "critical").await;
    test.register_db_proxy_on_node("node-100", "passing").await;
    let replaced = next_update(&mut updates).await;
    assert!(replaced.upstreams[0].endpoints.iter().any(|it| it.node == "node-100"));
    let Compiled { config, upstreams, index } = updates.watch.compile_changes().unwrap().unwrap();
    let repeated = updates.encoder.encode(config, upstreams, index);
    assert!(repeated.is_none(), "sent an update without a change");
    drop(updates);
    test.stop().await;
}

#[tokio::test]
async fn pod_gets_no_update_and_no_certificate_during_a_rebuild() {
    let agent = TestAgent::start().await;
    let (shared, pod) = (agent.running.agent(), pod());
    claim_web(shared, "shop").await;
    register_pod(shared).await;
    let set_note = async |note: &str| {
        let command = Command::Register(placeholder("dc1", "east", note));
        shared.server().unwrap().propose(command).await.unwrap();
    };
    // An older operator writes no note.
    for (holding, releasing) in [(INSTALLING_NOTE, &*synced_note(0)), (&*synced_note(7), "")] {
        let mut updates = web_service_watch(shared, pod.clone());
        let requested = Some(Subject::Service("web".to_owned()));
        updates.watch.target = crate::subject::find(shared, &pod, requested, "").await.unwrap();
        set_note(holding).await;
        assert!(updates.watch.compile_changes().unwrap().is_none());
        let mut signing = Box::pin(identity::authorized_service(shared, &pod, "web"));
        assert!(signing.as_mut().now_or_never().is_none());
        set_note(releasing).await;
        assert!(next_update(&mut updates).await.intentions.is_some());
        assert_eq!(signing.await.unwrap().name, "web");
    }
    agent.stop().await;
}

/// Returns the next changes of the protected addresses, as added and removed ports.
async fn next_protected_ports(updates: &mut MeshUpdates) -> [Vec<u32>; 2] {
    loop {
        let update = next_update(updates).await;
        if update.changes_protected_addresses() {
            let lists = [update.protected_addresses, update.removed_protected_addresses];
            return lists.map(|list| list.iter().map(|it| it.port).collect());
        }
    }
}

#[tokio::test]
async fn transparent_pod_follows_the_protected_addresses() {
    let test = TestAgent::start().await;
    let (agent, pod) = (test.running.agent(), pod());
    claim_web(agent, "shop").await;
    register_pod(agent).await;
    register_east_pod(agent, "db", 5432).await;
    let mut updates = web_service_watch(agent, pod.clone());
    let requested = Some(Subject::Service("web".to_owned()));
    updates.watch.target = crate::subject::find(agent, &pod, requested, "").await.unwrap();
    let snapshot = next_update(&mut updates).await;
    assert!(snapshot.snapshot && snapshot.protected_addresses.len() == 1);
    register_east_pod(agent, "db", 6543).await;
    assert_eq!(next_protected_ports(&mut updates).await, [vec![6543], vec![5432]]);
    assert!(!next_update(&mut *local_watch(agent).await).await.changes_protected_addresses());
    drop(updates);
    test.stop().await;
}
