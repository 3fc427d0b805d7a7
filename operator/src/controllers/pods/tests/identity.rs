//! Tests of identity-only pods, of the pods that routes use, and of the Services that hold names.

use lictor_api::pod::PodId;
use lictor_operator_base::config::SyncCatalog;
use serde_json::Value;

use super::*;

const UID: &str = "0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11";
pub(super) const PASSING: CheckStatus = CheckStatus::Passing;
pub(super) const CRITICAL: CheckStatus = CheckStatus::Critical;

/// Returns the pod `p` with the label `color: blue` and the default ServiceAccount.
pub(super) fn blue_pod(extra: Value) -> Arc<Pod> {
    let mut pod = json!({
        "metadata": {"name": "p", "namespace": "shop", "uid": UID, "labels": {"color": "blue"}},
        "spec": {"nodeName": "k0", "containers": []},
        "status": {"podIP": "10.0.0.7", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    json_patch::merge(&mut pod, &extra);
    Arc::new(serde_json::from_value(pod).unwrap())
}

pub(super) fn service(namespace: &str, name: &str, color: &str) -> Arc<Service> {
    let service = json!({
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"selector": {"color": color}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    Arc::new(serde_json::from_value(service).unwrap())
}

#[track_caller]
pub(super) fn assert_catalog(servers: &MemoryServers, expected: &[(&str, CheckStatus)]) {
    let state = servers.state();
    let found = state.instances.values().map(|one| (one.service.id.as_str(), one.check.status));
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

fn claimed_names(servers: &MemoryServers) -> Vec<String> {
    let state = servers.state();
    state.claims.values().map(|claim| format!("{}/{}", claim.namespace, claim.service)).collect()
}

#[tokio::test(start_paused = true)]
async fn selector_change_replaces_the_registration_in_one_transaction() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let instance = [("p-web", PASSING), ("p-web-sidecar-proxy", PASSING)];
    let identity = [("p-web-sidecar-proxy", CRITICAL)];
    let steps = [("blue", &instance[..]), ("green", &identity[..]), ("blue", &instance[..])];
    // The first transaction creates the node.
    for (transactions, (color, expected)) in (2_u64..).zip(steps) {
        let (pods, services) = (vec![blue_pod(json!({}))], [service("shop", "web", color)]);
        assert_eq!(leader.reconcile(pods, &services, all_namespaces()).await, []);
        sleep(registrar::selections::SETTLE_TIME).await;
        leader.reconcile_dirty_pods().await;
        assert_catalog(&servers, expected);
        assert_eq!(servers.state().index, transactions);
    }
    assert!(servers.state().ended.is_empty(), "the pod never lost its identity");
}

#[tokio::test(start_paused = true)]
async fn new_leader_keeps_and_revokes_the_name_of_an_identity_only_pod() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let pods = || vec![blue_pod(json!({}))];
    leader.reconcile(pods(), &[service("shop", "web", "blue")], all_namespaces()).await;
    leader.reconcile(pods(), &[], all_namespaces()).await;
    leader.settle().await;
    servers.state().writes.clear();
    let mut next = Leader::new(&servers);
    assert_eq!(next.reconcile(pods(), &[], all_namespaces()).await, []);
    assert!(servers.state().writes.is_empty());
    assert_catalog(&servers, &[("p-web-sidecar-proxy", CRITICAL)]);
    next.reconcile(vec![], &[], all_namespaces()).await;
    assert_catalog(&servers, &[]);
    assert_eq!(servers.state().ended, [EndedPod { service: "web".into(), uid: UID.into() }]);
}

#[tokio::test]
async fn new_leader_keeps_the_name_of_a_pod_that_another_service_selects() {
    let servers = MemoryServers::default();
    let pods = || vec![blue_pod(json!({}))];
    Leader::new(&servers)
        .reconcile(pods(), &[service("shop", "web", "blue")], all_namespaces())
        .await;
    let services = [service("shop", "api", "blue"), service("shop", "web", "blue")];
    Leader::new(&servers).reconcile(pods(), &services, all_namespaces()).await;
    let names = ["p-api", "p-api-sidecar-proxy", "p-web", "p-web-sidecar-proxy"];
    assert_catalog(&servers, &names.map(|id| (id, PASSING)));
    assert_eq!(
        servers.state().instances.values().next().unwrap().service.aliased_identity(),
        Some("web")
    );
}

#[tokio::test]
async fn service_that_does_not_select_a_pod_removes_it_from_its_instances() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let pods = || vec![pod("web-0", "u0", true)];
    let instance = [("web-0-web", PASSING), ("web-0-web-sidecar-proxy", PASSING)];
    leader.reconcile(pods(), &[], all_namespaces()).await;
    assert_catalog(&servers, &instance);
    leader.reconcile(pods(), &[service("shop", "web", "green")], all_namespaces()).await;
    assert_catalog(&servers, &[("web-0-web-sidecar-proxy", CRITICAL)]);
    leader.reconcile(pods(), &[], all_namespaces()).await;
    assert_catalog(&servers, &instance);
}

#[tokio::test(start_paused = true)]
async fn identity_only_pod_has_a_critical_instance_until_the_servers_support_routes() {
    let servers = MemoryServers::default();
    servers.set_supports_routes(false);
    let mut leader = Leader::new(&servers);
    let pods = vec![blue_pod(json!({"spec": {"serviceAccountName": "web"}}))];
    leader.reconcile(pods, &[], all_namespaces()).await;
    assert_catalog(&servers, &[("p-web", CRITICAL), ("p-web-sidecar-proxy", CRITICAL)]);
    servers.set_supports_routes(true);
    let due = leader.registrar.next_reconcile_time();
    assert!(due - Instant::now() <= Duration::from_secs(10));
    sleep_until(due).await;
    leader.reconcile_dirty_pods().await;
    assert_catalog(&servers, &[("p-web-sidecar-proxy", CRITICAL)]);
}

#[tokio::test]
async fn mesh_pods_have_both_addresses_and_the_former_name() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    assert_eq!(leader.registrar.mesh_pods(), None);
    let status = json!({"podIPs": [{"ip": "10.0.0.7"}, {"ip": "fd00::7"}]});
    for name in ["web", "api"] {
        let metadata = json!({"annotations": {"lictor.dev/connect-service": name}});
        let pods = vec![blue_pod(json!({"metadata": metadata, "status": status}))];
        let services = [service("shop", name, "blue")];
        leader.reconcile(pods, &services, all_namespaces()).await;
    }
    let pods = leader.registrar.mesh_pods().unwrap();
    let [first, second] = ["10.0.0.7", "fd00::7"].map(|text| text.parse::<IpAddr>().unwrap());
    let pod = &pods[&first];
    assert_eq!((pod.id, pod.namespace.as_str()), (PodId::of_uid(UID), "shop"));
    let [proxy] = &pod.proxies[..] else { panic!("{pod:?}") };
    assert_eq!((proxy.service.as_str(), proxy.former_service.as_str()), ("api", "web"));
    assert_eq!((proxy.address, proxy.port, proxy.default_port), (first, 20000, 8080));
    assert!(Arc::ptr_eq(pod, &leader.registrar.mesh_pods().unwrap()[&second]));
}

#[tokio::test]
async fn reused_address_belongs_to_the_newer_registration() {
    for names in [["a", "b"], ["b", "a"]] {
        let servers = MemoryServers::default();
        let (mut leader, mut pods) = (Leader::new(&servers), Vec::new());
        for name in names {
            let metadata = json!({"name": name, "uid": name});
            pods.push(blue_pod(
                json!({"metadata": metadata, "spec": {"serviceAccountName": name}}),
            ));
            leader.reconcile(pods.clone(), &[], all_namespaces()).await;
        }
        let found = leader.registrar.mesh_pods().unwrap();
        assert_eq!(found[&IpAddr::from([10, 0, 0, 7])].proxies[0].service, names[1]);
    }
}

#[tokio::test]
async fn service_holds_its_name_only_with_an_injected_pod_or_a_custom_resource() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let services = [
        service("bank", "cache", "blue"),
        service("bank", "db", "blue"),
        service("shop", "cache", "blue"),
    ];
    leader.reconcile(vec![], &services, all_namespaces()).await;
    assert!(claimed_names(&servers).is_empty());
    let pending = blue_pod(json!({"status": null}));
    leader.reconcile(vec![pending], &services, all_namespaces()).await;
    assert_eq!(claimed_names(&servers), ["shop/cache"]);
    let configured = [("bank", "cache"), ("bank", "db"), ("bank", "no-service")];
    let configured = configured.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
    leader.view.lock().set_configured_names(configured.into());
    leader.reconcile_dirty_pods().await;
    assert_eq!(claimed_names(&servers), ["shop/cache", "bank/db"]);
}

#[tokio::test]
async fn released_name_is_not_claimed_again_after_the_pods_left_the_mesh() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let services = [service("shop", "web", "blue")];
    leader.reconcile(vec![blue_pod(json!({}))], &services, all_namespaces()).await;
    leader.reconcile(vec![], &services, all_namespaces()).await;
    assert_eq!(claimed_names(&servers), ["shop/web"]);
    servers.state().claims.clear();
    leader.registrar.claims = None;
    leader.reconcile_dirty_pods().await;
    assert!(claimed_names(&servers).is_empty());
}

#[tokio::test]
async fn synced_service_holds_its_name_only_if_it_is_synced_under_that_name() {
    for (namespace_suffix, expected) in [(true, &[][..]), (false, &["shop/web"][..])] {
        let sync_catalog =
            SyncCatalog { enabled: true, namespace_suffix, ..SyncCatalog::default() };
        let config = Config { sync_catalog, ..Config::for_tests() };
        let (servers, services) = (MemoryServers::default(), [service("shop", "web", "blue")]);
        Leader::of(&servers, &config).reconcile(vec![], &services, all_namespaces()).await;
        assert_eq!(claimed_names(&servers), expected);
    }
}

#[tokio::test]
async fn deselected_pod_keeps_its_default_port() {
    let servers = MemoryServers::default();
    for color in ["blue", "green", "red"] {
        let (pods, services) = (vec![blue_pod(json!({}))], [service("shop", "web", color)]);
        Leader::new(&servers).reconcile(pods, &services, all_namespaces()).await;
        let state = servers.state();
        let ports = state.instances.values().map(|one| one.service.proxy.local_service_port);
        assert_eq!(ports.max(), Some(8080), "{color}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_name_of_a_multi_service_pod_follows_its_own_service() {
    let annotations = json!({
        "lictor.dev/connect-service": "web,admin", "lictor.dev/sidecar-services": "web,admin",
        "lictor.dev/connect-service-port": "8080,9090",
    });
    let both = [("p-admin-sidecar-proxy", CRITICAL), ("p-web-sidecar-proxy", CRITICAL)];
    let one = [("p-admin", PASSING), ("p-admin-sidecar-proxy", PASSING), both[1]];
    for account in ["web", "default"] {
        let servers = MemoryServers::default();
        let mut leader = Leader::new(&servers);
        let pod = blue_pod(json!({
            "metadata": {"annotations": annotations}, "spec": {"serviceAccountName": account},
        }));
        for (web, admin, expected) in [
            ("blue", "blue", None),
            ("green", "blue", Some(&one[..])),
            ("green", "green", Some(&both[..])),
        ] {
            let services = [service("shop", "web", web), service("shop", "admin", admin)];
            leader.reconcile(vec![Arc::clone(&pod)], &services, all_namespaces()).await;
            leader.settle().await;
            if let Some(expected) = expected {
                assert_catalog(&servers, expected);
            }
        }
        assert!(servers.state().ended.is_empty(), "the pod never lost an identity");
    }
}

#[tokio::test(start_paused = true)]
async fn addresses_are_cleared_once_the_service_selects_no_injected_pod() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let blue = blue_pod(json!({"spec": {"initContainers": [{"name": "lictor-redirect"}]}}));
    let metadata = json!({"name": "q", "uid": "q", "labels": {"color": "green"}});
    let pending = blue_pod(json!({"metadata": metadata, "status": null}));
    for (color, expected) in
        [("blue", json!({"web": ["10.96.0.1"]})), ("green", json!({})), ("red", json!({"web": []}))]
    {
        let mut web = Service::clone(&service("shop", "web", color));
        web.spec.as_mut().unwrap().cluster_ips = Some(vec!["10.96.0.1".to_owned()]);
        let pods = vec![Arc::clone(&blue), Arc::clone(&pending)];
        leader.reconcile(pods, &[Arc::new(web)], all_namespaces()).await;
        leader.settle().await;
        assert_eq!(json!(leader.addresses()), expected, "{color}");
    }
}

#[tokio::test(start_paused = true)]
async fn pod_keeps_its_name_on_servers_that_have_only_the_claims() {
    let ([before, after], kept) = (<[MemoryServers; 2]>::default(), watch::Sender::default());
    let (mut leader, pods) = (Leader::new(&before), || vec![blue_pod(json!({}))]);
    leader.registrar.load_kept_names(&kept, &leader.view.lock());
    leader.reconcile(pods(), &[service("shop", "web", "blue")], all_namespaces()).await;
    assert!(kept.borrow().is_empty(), "the Service still gives the name");
    let renamed = [service("shop", "other", "blue")];
    leader.reconcile(pods(), &renamed, all_namespaces()).await;
    leader.settle().await;

    after.state().claims.clone_from(&before.state().claims);
    let mut next = Leader::new(&after);
    next.registrar.load_kept_names(&kept, &leader.view.lock());
    next.reconcile(pods(), &renamed, all_namespaces()).await;
    let alias = [("p-other", PASSING), ("p-other-sidecar-proxy", PASSING)];
    assert_catalog(&after, &[alias[0], alias[1], ("p-web-sidecar-proxy", CRITICAL)]);
    next.reconcile(vec![], &renamed, all_namespaces()).await;
    assert!(kept.borrow().is_empty());
}
