//! Tests of the route controller against in-memory servers. The clock is paused.

use std::collections::BTreeSet;

use kube::runtime::watcher::Event;
use lictor_api::types::kubernetes::{RouteChanges, ServiceRoute};
use serde_json::json;

use super::{
    fixtures::{list_events, mesh_pods, patched_service, service, slice},
    *,
};
use crate::{
    controllers::{MAX_RETRY_INTERVAL, RESYNC_INTERVAL},
    servers::memory::MemoryServers,
};

/// The controller of cluster `east`, which was once named `west`. It stops when this is dropped.
struct RunningController {
    servers: Arc<MemoryServers>,
    handle: Arc<RouteControllerHandle>,
    events: mpsc::Receiver<Notice>,
    _task: tokio::task::JoinSet<()>,
}

fn renamed_config() -> Config {
    let former_cluster = Some("west".to_owned());
    Config { cluster: "east".to_owned(), former_cluster, ..Config::for_tests() }
}

impl RunningController {
    fn start() -> Self {
        let (servers, config) = (Arc::new(MemoryServers::default()), renamed_config());
        let handle = Arc::new(RouteControllerHandle::new(&config));
        let (sender, events) = mpsc::channel(8);
        let mut task = tokio::task::JoinSet::new();
        let shared = (Arc::clone(&servers), Arc::clone(&handle));
        task.spawn(
            async move { run_route_controller(&*shared.0, &config, &shared.1, sender).await },
        );
        Self { servers, handle, events, _task: task }
    }

    /// Starts with Services that each have the slices `NAME-a` and `NAME-b`, with one pod each.
    fn with_services(names: &[&str]) -> Self {
        let leader = Self::start();
        leader.apply_service_events(list_events(names.iter().map(|name| service(name))));
        let slices = names.iter().flat_map(|name| {
            [slice(&format!("{name}-a"), name, [1]), slice(&format!("{name}-b"), name, [2])]
        });
        leader.apply_slice_events(list_events(slices));
        leader.handle.set_mesh_pods(mesh_pods("web", 1..=3));
        leader
    }

    fn apply_service_events(&self, events: impl IntoIterator<Item = Event<Service>>) {
        events.into_iter().for_each(|event| self.handle.apply_service_event(event));
    }

    fn apply_slice_events(&self, events: impl IntoIterator<Item = Event<EndpointSlice>>) {
        events
            .into_iter()
            .for_each(|event| self.handle.update_inputs(|view| view.apply_slice_event(event)));
    }

    /// Advances the clock past one batch, and returns the changes applied since the last call.
    async fn wait_for_changes(&self) -> Vec<RouteChanges> {
        self.changes_after(DEBOUNCE_INTERVAL).await
    }

    async fn changes_after(&self, time: Duration) -> Vec<RouteChanges> {
        sleep(time + Duration::from_millis(5)).await;
        std::mem::take(&mut self.servers.state().route_changes)
    }
}

fn store_route(servers: &MemoryServers, cluster: &str, name: &str) {
    let route = ServiceRoute { namespace: "shop".into(), name: name.into(), ..Default::default() };
    let mut state = servers.state();
    state.routes.entry(cluster.to_owned()).or_default().insert(route.route_name(), route);
}

/// Returns the stored routes as `CLUSTER/NAME`.
fn stored_route_names(servers: &MemoryServers) -> Vec<String> {
    let mut names = Vec::new();
    for (cluster, routes) in &servers.state().routes {
        names.extend(routes.keys().map(|route| format!("{cluster}/{}", route.name)));
    }
    names
}

/// Returns a line for each update: the Service, then `+SLICE` or `-SLICE` for each slice.
fn summarize_updates(changes: &[RouteChanges]) -> Vec<String> {
    let lines = changes.iter().flat_map(|changes| &changes.updated).map(|update| {
        let mut words = vec![update.route.name.clone()];
        words.extend(update.route.slices.iter().map(|slice| format!("+{}", slice.name)));
        words.extend(update.removed_slices.iter().map(|name| format!("-{name}")));
        words.join(" ")
    });
    lines.collect()
}

#[tokio::test(start_paused = true)]
async fn changes_nothing_until_all_inputs_are_known() {
    let inputs: [fn(&RunningController); 3] = [
        |leader| leader.apply_service_events(list_events([service("web")])),
        |leader| leader.apply_slice_events(list_events([slice("web-a", "web", [1])])),
        |leader| leader.handle.set_mesh_pods(mesh_pods("web", [1])),
    ];
    for first in 0..inputs.len() {
        let leader = RunningController::start();
        store_route(&leader.servers, "east", "deleted");
        for provide in inputs.iter().cycle().skip(first).take(inputs.len()) {
            assert!(leader.wait_for_changes().await.is_empty());
            provide(&leader);
        }
        assert_eq!(summarize_updates(&leader.wait_for_changes().await), ["web +web-a"]);
        assert_eq!(stored_route_names(&leader.servers), ["east/web"]);
    }
}

#[tokio::test(start_paused = true)]
async fn route_waits_until_its_new_pod_has_the_rules_of_the_service() {
    for gets_rules in [true, false] {
        let leader = RunningController::with_services(&["web"]);
        let set_new_pod = |served: &[&str]| {
            let mut pod = fixtures::mesh_pod("runner", 3);
            pod.served = Some(served.iter().map(|name| (*name).to_owned()).collect());
            let mut pods = mesh_pods("web", 1..=2);
            pods.insert(fixtures::address(3), Arc::new(pod));
            leader.handle.set_mesh_pods(pods);
        };
        set_new_pod(&["preview"]);
        leader.wait_for_changes().await;
        leader.apply_slice_events([Event::Apply(slice("web-b", "web", [3]))]);
        assert!(leader.changes_after(holds::MAX_HOLD / 2).await.is_empty());
        let changes = if gets_rules {
            set_new_pod(&["preview", "web"]);
            leader.wait_for_changes().await
        } else {
            leader.changes_after(holds::MAX_HOLD).await
        };
        assert_eq!(summarize_updates(&changes), ["web +web-b"]);
    }
}

#[tokio::test(start_paused = true)]
async fn sends_only_what_changed() {
    let leader = RunningController::with_services(&["db", "web"]);
    assert_eq!(
        summarize_updates(&leader.wait_for_changes().await),
        ["db +db-a +db-b", "web +web-a +web-b"]
    );

    leader.apply_slice_events([Event::Apply(slice("web-b", "web", [2, 3]))]);
    leader.apply_slice_events([Event::Delete(slice("db-a", "db", [1]))]);
    let changes = leader.wait_for_changes().await;
    assert_eq!(summarize_updates(&changes), ["db -db-a", "web +web-b"]);
    assert_eq!(changes.len(), 1, "both updates share a request");

    let sticky = patched_service("web", &json!({"spec": {"sessionAffinity": "ClientIP"}}));
    leader.apply_service_events([Event::Apply(sticky), Event::Delete(service("db"))]);
    assert_eq!(summarize_updates(&leader.wait_for_changes().await), ["web"]);
    assert_eq!(stored_route_names(&leader.servers), ["east/web"]);
    assert!(leader.changes_after(RESYNC_INTERVAL).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn splits_large_services_and_slices_into_small_requests() {
    let leader = RunningController::start();
    leader.apply_service_events(list_events([service("web")]));
    leader.apply_slice_events(list_events([
        slice("a", "web", 1..=1000),
        slice("b", "web", 1001..=2000),
    ]));
    // The long service name makes each slice larger than a request.
    leader.handle.set_mesh_pods(mesh_pods(&"w".repeat(400), 1..=2000));
    let changes = leader.wait_for_changes().await;
    for request in &changes {
        assert!(serde_json::to_vec(request).unwrap().len() < 400 << 10);
    }
    let addresses = || {
        let state = leader.servers.state();
        let endpoints = state.routes["east"].values().flat_map(ServiceRoute::endpoints);
        endpoints.map(|endpoint| endpoint.address).collect::<BTreeSet<_>>()
    };
    assert_eq!(addresses().len(), 2000);
    assert!(leader.changes_after(RESYNC_INTERVAL).await.is_empty());

    leader.apply_slice_events([Event::Apply(slice("a", "web", [1]))]);
    leader.wait_for_changes().await;
    assert_eq!(addresses().len(), 1001);
}

#[tokio::test(start_paused = true)]
async fn rejected_service_gets_one_event_and_blocks_no_other() {
    let mut leader = RunningController::with_services(&["api", "db", "queue", "web"]);
    leader.servers.state().invalid_routes.insert("db".to_owned());
    leader.wait_for_changes().await;
    assert_eq!(stored_route_names(&leader.servers), ["east/api", "east/queue", "east/web"]);
    let Notice { about, reason, note } = leader.events.try_recv().unwrap();
    assert_eq!((about.uid.as_deref(), reason), (Some("uid-db"), "RouteRejected"));
    assert!(note.ends_with("the route is invalid"), "{note}");

    leader.changes_after(RESYNC_INTERVAL).await;
    assert!(leader.events.is_empty(), "the same warning is not repeated");
    leader.servers.state().invalid_routes.clear();
    assert_eq!(summarize_updates(&leader.changes_after(RESYNC_INTERVAL).await), ["db +db-a +db-b"]);
}

#[tokio::test(start_paused = true)]
async fn reads_routes_again_after_a_failed_write() {
    let leader = RunningController::with_services(&["web"]);
    leader.wait_for_changes().await;
    leader.servers.state().broken.insert("route response".to_owned());
    leader.apply_slice_events([Event::Apply(slice("web-c", "web", [3]))]);
    assert_eq!(summarize_updates(&leader.wait_for_changes().await), ["web +web-c"]);

    // Only a read reveals that the servers applied the write.
    leader.servers.state().broken.clear();
    leader.apply_slice_events([Event::Delete(slice("web-c", "web", [3]))]);
    assert_eq!(summarize_updates(&leader.changes_after(MAX_RETRY_INTERVAL).await), ["web -web-c"]);
}

#[tokio::test(start_paused = true)]
async fn repairs_routes_after_a_snapshot_restore() {
    let leader = RunningController::with_services(&["web"]);
    leader.wait_for_changes().await;
    leader.servers.state().routes.clear();
    store_route(&leader.servers, "east", "deleted");
    leader.changes_after(RESYNC_INTERVAL).await;
    assert_eq!(stored_route_names(&leader.servers), ["east/web"]);
}

#[tokio::test(start_paused = true)]
async fn waits_for_servers_to_support_routes() {
    let leader = RunningController::with_services(&["web"]);
    leader.servers.set_supports_routes(false);
    assert!(leader.changes_after(RESYNC_INTERVAL).await.is_empty());
    assert!(!leader.handle.has_former_routes(), "old servers do not hold up a rename");
    leader.servers.set_supports_routes(true);
    let changes = leader.changes_after(ROUTE_SUPPORT_RETRY_INTERVAL).await;
    assert_eq!(summarize_updates(&changes), ["web +web-a +web-b"]);
}

#[tokio::test(start_paused = true)]
async fn removes_routes_of_the_former_name_last() {
    let leader = RunningController::with_services(&["web"]);
    store_route(&leader.servers, "west", "web");
    store_route(&leader.servers, "other", "web");
    assert!(leader.handle.has_former_routes());
    let changes = leader.wait_for_changes().await;
    let clusters: Vec<&str> = changes.iter().map(|changes| changes.cluster.as_str()).collect();
    assert_eq!(clusters, ["east", "west"]);
    assert_eq!(stored_route_names(&leader.servers), ["east/web", "other/web"]);
    assert!(!leader.handle.has_former_routes());
}

#[tokio::test]
async fn uninstall_removes_own_routes_and_tolerates_old_servers() {
    let (servers, config) = (MemoryServers::default(), renamed_config());
    for cluster in ["east", "other", "west"] {
        store_route(&servers, cluster, "web");
    }
    clear(&servers, &config).await.unwrap();
    assert_eq!(stored_route_names(&servers), ["other/web"]);
    servers.set_supports_routes(false);
    clear(&servers, &config).await.unwrap();
}
