//! Tests of pod registration against in-memory servers.

mod chains;
mod chart_gateways;
mod gateways;
mod identity;
mod namespaces;
mod selection;

use std::{collections::BTreeSet, net::IpAddr, sync::LazyLock};

use kube::{api::ObjectMeta, core::PartialObjectMetaExt as _, runtime::watcher::Event};
use lictor_api::types::{
    catalog,
    claim::{Claim, EndedPod, MACHINES},
    health::CheckStatus,
};
use lictor_operator_base::config::Config;
use serde_json::json;

use super::{addresses::Addresses, *};
use crate::{
    catalog::plan,
    context::chains::{Chains, StoredChains},
    metrics,
    servers::memory::MemoryServers,
};

static EAST_CONFIG: LazyLock<Config> =
    LazyLock::new(|| Config { cluster: "east".to_owned(), ..Config::for_tests() });

/// A simulated operator leader: the pod registration state and its cached Kubernetes objects.
struct Leader<'a> {
    registrar: Registrar<'a, MemoryServers>,
    view: Mutex<View>,
}

impl<'a> Leader<'a> {
    fn new(servers: &'a MemoryServers) -> Self {
        Self::of(servers, &EAST_CONFIG)
    }

    fn of(servers: &'a MemoryServers, config: &'a Config) -> Self {
        let mut view = View::default();
        view.set_feature_level(lictor_api::types::kubernetes::SELECTION_LEVEL);
        view.set_chains(Chains { stored: Some(StoredChains::default()), ..Chains::default() });
        Self { registrar: Registrar::new(servers, config), view: Mutex::new(view) }
    }

    /// Returns the cluster IPs that a leader without earlier assignments would send.
    fn addresses(&self) -> Addresses {
        self.registrar.wanted_addresses(&self.view.lock(), &Addresses::new()).by_service
    }

    /// Replaces the cached Kubernetes objects with exactly these objects, reconciles, and returns
    /// the resulting warnings.
    async fn reconcile(
        &mut self,
        pods: Vec<Arc<Pod>>,
        services: &[Arc<Service>],
        namespaces: BTreeSet<String>,
    ) -> Vec<Notice> {
        {
            let mut view = self.view.lock();
            send_list_events(pods.iter().map(|pod| Pod::clone(pod)), |event| view.pod(event));
            send_list_events(services.iter().map(|one| Service::clone(one)), |event| {
                view.service(event)
            });
            let namespace = |name| {
                let meta = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
                meta.into_response_partial::<Namespace>()
            };
            send_list_events(namespaces.into_iter().map(namespace), |event| view.namespace(event));
            send_list_events([], |event| view.node(event));
            send_list_events([], |event| view.manual_slice(event));
        }
        self.reconcile_dirty_pods().await
    }

    /// Lets each pod pass through the phases of a changed selection.
    async fn settle(&mut self) {
        for pause in [registrar::selections::SETTLE_TIME, registrar::selections::LINGER_TIME] {
            sleep(pause).await;
            self.reconcile_dirty_pods().await;
        }
    }

    async fn reconcile_dirty_pods(&mut self) -> Vec<Notice> {
        let mut notices = Vec::new();
        loop {
            notices.extend(
                self.registrar.reconcile_dirty_pods(&self.view).await.into_values().flatten(),
            );
            if !self.registrar.has_more {
                return notices;
            }
        }
    }
}

fn send_list_events<K>(objects: impl IntoIterator<Item = K>, mut take: impl FnMut(Event<K>)) {
    take(Event::Init);
    objects.into_iter().for_each(|object| take(Event::InitApply(object)));
    take(Event::InitDone);
}

/// Returns a pod and a Service that gives the pod its name. The Service in namespace `bank` is the
/// oldest.
fn pod_and_service(namespace: &str) -> (Arc<Pod>, Arc<Service>) {
    let mut pod = Pod::clone(&pod("web-x", &format!("uid-{namespace}"), true));
    pod.metadata.namespace = Some(namespace.to_owned());
    pod.metadata.labels = Some([("app".to_owned(), "web".to_owned())].into());
    pod.spec.as_mut().unwrap().service_account_name = None;
    let day = if namespace == "bank" { 1 } else { 2 };
    let service = json!({
        "metadata": {
            "name": "web", "namespace": namespace, "uid": namespace,
            "creationTimestamp": format!("2026-01-{day:02}T00:00:00Z"),
        },
        "spec": {"selector": {"app": "web"}},
    });
    (Arc::new(pod), Arc::new(serde_json::from_value(service).unwrap()))
}

/// Returns the namespaces that exist.
fn all_namespaces() -> BTreeSet<String> {
    ["bank", "shop"].map(ToOwned::to_owned).into()
}

fn pod(name: &str, uid: &str, ready: bool) -> Arc<Pod> {
    let status = if ready { "True" } else { "False" };
    let pod = json!({
        "metadata": {
            "name": name, "namespace": "shop", "uid": uid,
            "annotations": {"lictor.dev/connect-service": "web"},
        },
        "spec": {"nodeName": "k0", "serviceAccountName": "web", "containers": []},
        "status": {
            "podIP": "10.0.0.7", "hostIP": "192.0.2.1",
            "conditions": [{"type": "Ready", "status": status}],
        },
    });
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn registered_instances(servers: &MemoryServers) -> Vec<(String, String, CheckStatus)> {
    let state = servers.state();
    let uid = |meta: &BTreeMap<String, String>| meta["pod-uid"].clone();
    let instances = state.instances.values();
    instances
        .map(|one| (one.service.id.to_string(), uid(&one.service.meta), one.check.status))
        .filter(|(id, ..)| !id.ends_with("-sidecar-proxy"))
        .collect()
}

fn expected_instance(id: &str, uid: &str, ready: bool) -> (String, String, CheckStatus) {
    let status = if ready { CheckStatus::Passing } else { CheckStatus::Critical };
    (id.to_owned(), uid.to_owned(), status)
}

#[tokio::test]
async fn registers_updates_and_deregisters_pods() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod("web-0", "u1", false)], &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-0-web", "u1", false)]);
    leader.reconcile(vec![pod("web-0", "u1", true)], &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-0-web", "u1", true)]);
    leader.reconcile(vec![pod("web-0", "u2", true)], &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-0-web", "u2", true)]);
    leader.reconcile(vec![], &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), []);
    assert!(servers.state().nodes.is_empty(), "the empty node is removed");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_when_nothing_changed() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    for _ in 0..3 {
        leader.reconcile(vec![pod("web-0", "u1", true)], &[], all_namespaces()).await;
        sleep(super::super::RESYNC_INTERVAL).await;
    }
    Leader::new(&servers).reconcile(vec![pod("web-0", "u1", true)], &[], all_namespaces()).await;
    assert_eq!(servers.state().index, 2, "the node, then the pod");
}

#[tokio::test(start_paused = true)]
async fn retries_and_reports_rejected_pod_without_blocking() {
    let servers = MemoryServers::default();
    servers.state().broken.insert("web-0-web".to_owned());
    let mut leader = Leader::new(&servers);
    let pods = vec![pod("web-0", "u0", true), pod("web-1", "u1", true)];
    assert_eq!(leader.reconcile(pods, &[], all_namespaces()).await, []);
    assert_eq!(registered_instances(&servers), [expected_instance("web-1-web", "u1", true)]);
    assert!(leader.registrar.is_current, "a rejected pod does not make the catalog stale");
    let due = leader.registrar.next_reconcile_time();
    assert!(due - Instant::now() < Duration::from_secs(1));
    sleep_until(due).await;
    assert_eq!(leader.reconcile_dirty_pods().await[0].reason, "NotRegistered");
    servers.state().broken.clear();
    sleep_until(leader.registrar.next_reconcile_time()).await;
    assert_eq!(leader.reconcile_dirty_pods().await, []);
    assert_eq!(registered_instances(&servers).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn pod_unsupported_by_old_servers_blocks_no_others() {
    let servers = MemoryServers::default();
    servers.state().broken.insert("transparent".to_owned());
    let mut transparent = Pod::clone(&pod("web-0", "u0", true));
    let redirect = serde_json::from_value(json!([{"name": "lictor-redirect"}])).unwrap();
    transparent.spec.as_mut().unwrap().init_containers = redirect;
    let mut leader = Leader::new(&servers);
    let is_refused = |notices: Vec<Notice>| notices.iter().any(|it| it.reason == "NotRegistered");
    let pods = vec![Arc::new(transparent), pod("web-1", "u1", true)];
    leader.reconcile(pods, &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-1-web", "u1", true)]);
    for _ in 0..2 {
        sleep_until(leader.registrar.next_reconcile_time()).await;
        let began = Instant::now();
        assert!(is_refused(leader.reconcile_dirty_pods().await));
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    }
    servers.state().broken.clear();
    sleep_until(leader.registrar.next_reconcile_time()).await;
    assert!(!is_refused(leader.reconcile_dirty_pods().await));
    assert_eq!(registered_instances(&servers).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn id_collision_adds_stable_uid_suffix() {
    let servers = MemoryServers::default();
    let of = |name: &str, service: &str| {
        let mut pod = Pod::clone(&pod(name, &format!("u-{service}"), true));
        let annotation = ("lictor.dev/connect-service".to_owned(), service.to_owned());
        pod.metadata.annotations = Some([annotation].into());
        pod.spec.as_mut().unwrap().service_account_name = Some(service.to_owned());
        Arc::new(pod)
    };
    let pods = || vec![of("db-0", "shop-db"), of("db-0-shop", "db")];
    let expect = [
        expected_instance("db-0-shop-db", "u-shop-db", true),
        expected_instance("db-0-shop-db-u-db", "u-db", true),
    ];
    let mut leader = Leader::new(&servers);
    leader.reconcile(pods(), &[], all_namespaces()).await;
    sleep_until(leader.registrar.next_reconcile_time()).await;
    leader.reconcile_dirty_pods().await;
    assert_eq!(registered_instances(&servers), expect);
    leader.reconcile(pods(), &[], all_namespaces()).await;
    Leader::new(&servers).reconcile(pods(), &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), expect);
}

#[tokio::test(start_paused = true)]
async fn rereads_after_concurrent_change() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    for instance in servers.state().instances.values_mut() {
        instance.service.modify_index = 99;
        instance.check.modify_index = 99;
    }
    leader.reconcile(vec![pod("web-0", "u0", false)], &[], all_namespaces()).await;
    assert_eq!(
        registered_instances(&servers),
        [expected_instance("web-0-web", "u0", true)],
        "a concurrent change is kept"
    );
    sleep_until(leader.registrar.next_reconcile_time()).await;
    leader.reconcile_dirty_pods().await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-0-web", "u0", false)]);
}

#[tokio::test]
async fn a_thousand_pods_take_forty_transactions_at_most() {
    let servers = MemoryServers::default();
    let pods = (0..1000).map(|n| pod(&format!("web-{n}"), &format!("u{n}"), true)).collect();
    Leader::new(&servers).reconcile(pods, &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers).len(), 1000);
    assert!(servers.state().index <= 40, "{}", servers.state().index);
}

#[tokio::test]
async fn removes_only_this_clusters_orphans() {
    let servers = MemoryServers::default();
    let west = Config { cluster: "west".to_owned(), ..Config::for_tests() };
    Leader::new(&servers).reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    Leader::of(&servers, &west)
        .reconcile(vec![pod("web-9", "u9", true)], &[], all_namespaces())
        .await;
    let mut next = Leader::new(&servers);
    next.reconcile(vec![pod("web-1", "u1", true)], &[], all_namespaces()).await;
    let expect =
        [expected_instance("web-1-web", "u1", true), expected_instance("web-9-web", "u9", true)];
    assert_eq!(registered_instances(&servers), expect);
}

#[tokio::test(start_paused = true)]
async fn renamed_cluster_keeps_its_pods() {
    let servers = MemoryServers::default();
    let pods = || vec![pod("web-0", "u0", true)];
    Leader::new(&servers).reconcile(pods(), &[], all_namespaces()).await;
    servers.transact(&plan::heartbeat("east", "operator-0", "now", None)).await.unwrap().unwrap();
    let former_cluster = Some("east".to_owned());
    let renamed = Config { cluster: "k8s-1".to_owned(), former_cluster, ..Config::for_tests() };
    let mut leader = Leader::of(&servers, &renamed);
    leader.reconcile(pods(), &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-0-web", "u0", true)]);
    assert!(!leader.registrar.is_rename_complete, "the rename needs a second full read");
    for node in servers.state().nodes.values() {
        assert_eq!((&*node.name, &*node.meta["k8s-cluster"]), ("k0-virtual", "k8s-1"));
    }
    sleep_until(leader.registrar.next_reconcile_time()).await;
    leader.reconcile_dirty_pods().await;
    assert!(leader.registrar.is_rename_complete);
}

#[tokio::test]
async fn writes_nothing_if_catalog_is_unreadable() {
    let servers = MemoryServers::default();
    servers.state().broken.insert("catalog".to_owned());
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    assert!(servers.state().writes.is_empty());
    assert_eq!(leader.registrar.known_owners(), None, "owners must stay unknown");
}

#[tokio::test(start_paused = true)]
async fn avoids_node_name_used_by_host_outside_kubernetes() {
    let servers = MemoryServers::default();
    let machine = catalog::Node { modify_index: 7, ..catalog::Node::default() };
    servers.state().nodes.insert("k0-virtual".into(), machine);
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    sleep_until(leader.registrar.next_reconcile_time()).await;
    leader.reconcile_dirty_pods().await;
    let state = servers.state();
    let nodes: BTreeSet<&str> = state.instances.keys().map(|(node, _)| &**node).collect();
    assert_eq!(nodes, ["k0-east-virtual"].into());
}

#[tokio::test]
async fn a_name_is_not_taken_over_while_its_pods_restart() {
    let servers = MemoryServers::default();
    let (owner, own) = pod_and_service("shop");
    let (stranger, foreign) = pod_and_service("bank");
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![owner], std::slice::from_ref(&own), all_namespaces()).await;
    let notices = leader.reconcile(vec![stranger], &[own, foreign], all_namespaces()).await;
    assert_eq!(notices[0].reason, "ServiceNameTaken");
    assert_eq!(registered_instances(&servers), [], "no other namespace took the name");
}

#[tokio::test]
async fn new_leader_reads_owner_from_catalog() {
    let servers = MemoryServers::default();
    let (owner, own) = pod_and_service("shop");
    let (stranger, foreign) = pod_and_service("bank");
    Leader::new(&servers)
        .reconcile(vec![owner], std::slice::from_ref(&own), all_namespaces())
        .await;
    let notices =
        Leader::new(&servers).reconcile(vec![stranger], &[own, foreign], all_namespaces()).await;
    assert_eq!(notices[0].reason, "ServiceNameTaken");
}

#[tokio::test]
async fn name_stays_owned_after_scale_to_zero() {
    let servers = MemoryServers::default();
    let (owner, own) = pod_and_service("bank");
    let (stranger, foreign) = pod_and_service("shop");
    let services = [own, foreign];
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![owner], &services, all_namespaces()).await;
    leader.reconcile(vec![], &services, all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [], "scaled to zero");
    let notices =
        Leader::new(&servers).reconcile(vec![stranger], &services, all_namespaces()).await;
    assert_eq!(notices[0].reason, "ServiceNameTaken");
    assert_eq!(registered_instances(&servers), []);
}

#[tokio::test]
async fn releases_name_only_when_namespace_is_deleted() {
    let servers = MemoryServers::default();
    let ((owner, own), (stranger, foreign)) = (pod_and_service("shop"), pod_and_service("bank"));
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![owner], &[own], all_namespaces()).await;
    let (pods, services) = (vec![stranger], [foreign]);
    assert_eq!(leader.reconcile(pods.clone(), &services, all_namespaces()).await.len(), 1);
    let left = ["bank".to_owned()].into();
    assert_eq!(leader.reconcile(pods, &services, left).await, []);
    assert_eq!(registered_instances(&servers), [expected_instance("web-x-web", "uid-bank", true)]);
    assert_eq!(servers.state().claims["web"].namespace, "bank");
}

#[tokio::test(start_paused = true)]
async fn reports_service_name_owned_outside_kubernetes() {
    let servers = MemoryServers::default();
    servers.state().machines.insert("web".to_owned());
    let (pod, service) = pod_and_service("shop");
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod], &[service], all_namespaces()).await;
    for pause in [Duration::from_secs(1), super::super::RESYNC_INTERVAL] {
        sleep(pause).await;
        let notices = leader.reconcile_dirty_pods().await;
        assert_eq!((notices.len(), notices[0].reason), (1, "ServiceNameTaken"));
        assert!(notices[0].note.ends_with("lictor claims set web shop"), "{notices:?}");
        assert_eq!(registered_instances(&servers), []);
        assert_eq!(servers.state().claims["web"].namespace, MACHINES);
    }

    "shop".clone_into(&mut servers.state().claims.get_mut("web").unwrap().namespace);
    leader.registrar.claims = None;
    assert_eq!(leader.reconcile_dirty_pods().await, []);
    assert_eq!(registered_instances(&servers), [expected_instance("web-x-web", "uid-shop", true)]);
}

#[tokio::test]
async fn keeps_service_names_owned_by_newly_joined_cluster() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    let (service, namespace) = ("ledger".to_owned(), "elsewhere".to_owned());
    let claim = Claim { service, namespace, ..Claim::default() };
    servers.state().claims.insert("ledger".to_owned(), claim);
    leader.registrar.claims = None;
    leader.reconcile_dirty_pods().await;
    assert!(servers.state().claims.contains_key("ledger"), "it has no node yet");
}

#[tokio::test]
async fn records_owners_of_thousands_of_service_names() {
    let (servers, (pod, service)) = (MemoryServers::default(), pod_and_service("bank"));
    let named = |number: usize| {
        let mut service = Service::clone(&service);
        service.metadata.name = Some(format!("{number:063}"));
        Arc::new(service)
    };
    let services: Vec<_> = (0..4000).map(named).collect();
    Leader::new(&servers).reconcile(vec![pod], &services, all_namespaces()).await;
    assert_eq!(servers.state().claims.len(), services.len());
}

#[tokio::test(start_paused = true)]
async fn registers_no_pod_before_name_owner_is_stored() {
    let servers = MemoryServers::default();
    servers.state().broken.insert("claim".to_owned());
    let mut leader = Leader::new(&servers);
    leader.reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    assert!(servers.state().writes.is_empty());
    servers.state().broken.clear();
    leader.reconcile_dirty_pods().await;
    assert_eq!(registered_instances(&servers).len(), 1);
}

#[tokio::test]
async fn contested_name_goes_to_namespace_that_has_the_service() {
    let (servers, elsewhere) = (MemoryServers::default(), MemoryServers::default());
    let (owner, own) = pod_and_service("bank");
    let (services, by_account) = ([own], pod("web-0", "u0", true));
    Leader::new(&servers).reconcile(vec![Arc::clone(&by_account)], &[], all_namespaces()).await;
    Leader::new(&elsewhere).reconcile(vec![Arc::clone(&owner)], &services, all_namespaces()).await;
    let instances = elsewhere.state().instances.clone();
    servers.state().instances.extend(instances);
    // Simulate instances registered by an older release, which did not record the owners of service
    // names.
    servers.state().claims.clear();
    assert_eq!(registered_instances(&servers).len(), 2);
    let pods = vec![owner, by_account];
    let notices = Leader::new(&servers).reconcile(pods, &services, all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("web-x-web", "uid-bank", true)]);
    assert_eq!(notices[0].about.name.as_deref(), Some("web-0"));
}

#[tokio::test(start_paused = true)]
async fn revokes_certificate_when_pod_ends_or_loses_service_name() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let revoked = || std::mem::take(&mut servers.state().ended);
    let (running, service) = pod_and_service("shop");
    let pod = EndedPod { service: "web".to_owned(), uid: "uid-shop".to_owned() };
    let services = [service];
    leader.reconcile(vec![running.clone()], &services, all_namespaces()).await;
    leader.reconcile(vec![running.clone()], &[], all_namespaces()).await;
    leader.settle().await;
    let left = (registered_instances(&servers).len(), revoked().len());
    assert_eq!(left, (0, 0), "only the Service was deleted");
    leader.reconcile(vec![], &[], all_namespaces()).await;
    assert_eq!(revoked(), std::slice::from_ref(&pod));
    leader.reconcile(vec![], &[], all_namespaces()).await;
    assert!(revoked().is_empty(), "once");

    leader.reconcile(vec![running], &services, all_namespaces()).await;
    for claim in servers.state().claims.values_mut() {
        claim.namespace = "bank".to_owned();
    }
    leader.registrar.claims = None;
    leader.reconcile_dirty_pods().await;
    assert_eq!(
        (revoked(), registered_instances(&servers)),
        (vec![pod], vec![]),
        "the name was reassigned"
    );
}

#[tokio::test]
async fn revokes_every_service_of_multi_service_pod() {
    let servers = MemoryServers::default();
    let (pod, service) = pod_and_service("shop");
    let (mut pod, mut admin) = (Pod::clone(&pod), Service::clone(&service));
    let annotations = ["connect-service", "sidecar-services"].map(|name| (name, "web,admin"));
    let annotations = annotations.into_iter().chain([("connect-service-port", "1,2")]);
    let annotation = |(name, value): (&str, &str)| (format!("lictor.dev/{name}"), value.to_owned());
    pod.metadata.annotations = Some(annotations.map(annotation).collect());
    admin.metadata.name = Some("admin".to_owned());
    let services = [service, Arc::new(admin)];
    let mut leader = Leader::new(&servers);
    assert_eq!(leader.reconcile(vec![Arc::new(pod)], &services, all_namespaces()).await, []);
    assert_eq!(registered_instances(&servers).len(), 2);
    leader.reconcile(vec![], &services, all_namespaces()).await;
    let ended: Vec<_> = servers.state().ended.iter().map(|pod| pod.service.clone()).collect();
    assert_eq!(ended, ["web", "admin"]);
}

#[tokio::test]
async fn sends_addresses_once_and_only_for_transparent_pods() {
    let (plain, service) = pod_and_service("shop");
    let mut transparent = Pod::clone(&plain);
    let redirect = serde_json::from_value(json!([{"name": "lictor-redirect"}])).unwrap();
    transparent.spec.as_mut().unwrap().init_containers = redirect;
    let transparent = Arc::new(transparent);
    let at = |address: &str| {
        let mut service = Service::clone(&service);
        service.spec.as_mut().unwrap().cluster_ips = Some(vec![address.to_owned()]);
        [Arc::new(service)]
    };
    let servers = MemoryServers::default();
    let (mut leader, mut published) = (Leader::new(&servers), Addresses::new());
    for (pod, address, requests) in [
        (&plain, "10.96.0.1", 0),
        (&transparent, "10.96.0.1", 1),
        (&transparent, "10.96.0.1", 0),
        (&transparent, "10.96.0.2", 1),
    ] {
        leader.reconcile(vec![Arc::clone(pod)], &at(address), all_namespaces()).await;
        servers.state().writes.clear();
        let wanted = leader.addresses();
        addresses::update(&servers, &wanted, &mut published).await.unwrap();
        assert_eq!(servers.state().writes.len(), requests, "{address}");
    }
    assert_eq!(json!(servers.state().addresses), json!({"web": ["10.96.0.2"]}));

    let mut renamed = Pod::clone(&transparent);
    let name = ("lictor.dev/connect-service".to_owned(), "api".to_owned());
    renamed.metadata.annotations = Some([name].into());
    renamed.spec.as_mut().unwrap().service_account_name = Some("api".to_owned());
    leader.reconcile(vec![Arc::new(renamed)], &at("10.96.0.2"), all_namespaces()).await;
    let wanted = leader.addresses();
    assert_eq!(json!(wanted), json!({"api": []}), "the former name has no instances");
}

#[tokio::test]
async fn falls_back_to_ipv4_for_old_servers() {
    let servers = MemoryServers::default();
    let (mut both, mut ipv4, mut published) =
        (Addresses::new(), Addresses::new(), Addresses::new());
    for (service, last) in [("api", 1_u8), ("web", 2)] {
        let mut instance = plan::Instance::default();
        instance.service.proxy.destination_service_name = service.to_owned();
        servers.state().instances.insert(("k0-virtual".into(), service.into()), instance);
        let address = IpAddr::from([10, 96, 0, last]);
        let other = IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, u16::from(last)]);
        ipv4.insert(service.to_owned(), vec![address]);
        both.insert(service.to_owned(), vec![other, address]);
    }
    // While the servers reject IPv6 addresses, each retry sends one request to test for IPv6
    // support.
    for (are_old, requests) in [(true, 3), (true, 1), (false, 2), (false, 0)] {
        let broken = are_old.then(|| "ipv6".to_owned());
        servers.state().broken = broken.into_iter().collect();
        servers.state().writes.clear();
        let updated = addresses::update(&servers, &both, &mut published).await;
        assert_eq!((updated.is_err(), servers.state().writes.len()), (are_old, requests));
        assert_eq!(&servers.state().addresses, if are_old { &ipv4 } else { &both });
    }
}

#[tokio::test]
async fn writes_new_pods_last_and_removes_empty_nodes() {
    let servers = MemoryServers::default();
    Leader::new(&servers).reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    let mut moved = Pod::clone(&pod("web-1", "u1", true));
    moved.spec.as_mut().unwrap().node_name = Some("k1".to_owned());
    servers.state().writes.clear();
    Leader::new(&servers).reconcile(vec![Arc::new(moved)], &[], all_namespaces()).await;
    assert_eq!(
        servers.state().writes,
        [
            "cas k1-virtual",
            "delete-cas web-0-web",
            "delete-cas web-0-web-sidecar-proxy",
            "cas web-1-web",
            "set shop/web-1-web",
            "cas web-1-web-sidecar-proxy",
            "set shop/web-1-web-sidecar-proxy",
            "delete-cas k0-virtual",
        ]
    );
}

#[tokio::test]
async fn uninstall_removes_only_own_records() {
    let servers = MemoryServers::default();
    let west = Config { cluster: "west".to_owned(), ..Config::for_tests() };
    Leader::new(&servers).reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces()).await;
    Leader::of(&servers, &west)
        .reconcile(vec![pod("web-9", "u9", true)], &[], all_namespaces())
        .await;
    clear(&servers, &EAST_CONFIG).await.unwrap();
    assert_eq!(registered_instances(&servers), [expected_instance("web-9-web", "u9", true)]);
    assert_eq!(servers.state().nodes.len(), 1);
}

#[test]
fn catalog_read_and_write_errors_increment_failure_metric() {
    let moved = metrics::capture_metrics(async {
        for broken in ["catalog", "txn"] {
            let servers = MemoryServers::default();
            servers.state().broken.insert(broken.to_owned());
            Leader::new(&servers)
                .reconcile(vec![pod("web-0", "u0", true)], &[], all_namespaces())
                .await;
        }
    });
    let expect = "lictor_operator_controller_failures_total{controller=\"pods\"} 2";
    assert!(moved.contains(expect), "{moved}");
}

#[test]
fn reports_conflicting_service_annotations_once() {
    let annotations = json!({
        "lictor.dev/service-sync": "true", "consul.hashicorp.com/service-sync": "false",
    });
    let metadata = json!({"namespace": "shop", "name": "web", "annotations": annotations});
    let service: Service = serde_json::from_value(json!({"metadata": metadata})).unwrap();
    let (events, mut queue) = mpsc::channel(9);
    let mut announcer = NoticePublisher { events, published: BTreeMap::new() };
    let mut view = View::default();
    for port in [json!(null), json!({"ports": [{"port": 80}]})] {
        let service = Service { spec: serde_json::from_value(port).unwrap(), ..service.clone() };
        view.service(Event::Apply(service));
        announcer.announce(annotation_conflict_notices(&mut view));
    }
    assert_eq!(queue.try_recv().unwrap().reason, "ConflictingAnnotations");
    assert!(queue.try_recv().is_err(), "once");
}
