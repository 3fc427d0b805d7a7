//! Tests of which routes are computed, and of the join with mesh pods.

use lictor_api::{pod::PodId, types::kubernetes::EndpointState};
use serde_json::json;

use super::*;
use crate::controllers::routes::{
    fixtures::{
        address, list_events, mesh_pod, mesh_pods, patched_service, patched_slice, service, slice,
    },
    mesh_pod::MeshPod,
};

/// A view, and the routes that it has produced.
struct Fixture {
    view: RouteInputs,
    stored: RoutesByName,
}

impl Fixture {
    fn new(services: Vec<Service>, slices: Vec<EndpointSlice>, pods: MeshPods) -> Self {
        let mut fixture =
            Self { view: RouteInputs::new(&Config::for_tests()), stored: RoutesByName::new() };
        list_events(services).into_iter().for_each(|event| fixture.view.apply_service_event(event));
        list_events(slices).into_iter().for_each(|event| fixture.view.apply_slice_event(event));
        fixture.view.set_mesh_pods(pods);
        fixture.recompute();
        fixture
    }

    /// Stores the changed routes, and returns the names of the recomputed Services.
    fn recompute(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        for DesiredRoute { name, route, .. } in self.view.take_changed_routes(&self.stored) {
            names.push(name.name.clone());
            self.stored.remove(&name);
            self.stored.extend(route.map(|route| (name, route)));
        }
        names
    }

    fn set_mesh_pods(&mut self, pods: MeshPods) -> Vec<String> {
        self.view.set_mesh_pods(pods);
        self.recompute()
    }

    fn route(&self, name: &str) -> Option<&ServiceRoute> {
        self.stored.values().find(|route| route.name == name)
    }

    /// Returns the state of each endpoint of a route, and the services of its proxies.
    fn endpoints(&self, name: &str) -> Vec<(EndpointState, Vec<&str>)> {
        let endpoints = self.route(name).unwrap().endpoints().map(|endpoint| {
            let services = endpoint.proxies.iter().map(|proxy| proxy.service.as_str());
            (endpoint.state, services.collect::<Vec<_>>())
        });
        endpoints.collect()
    }
}

#[test]
fn every_service_that_leads_to_the_mesh_has_a_route() {
    let fixture = Fixture::new(
        vec![service("db"), service("db-rw"), service("plain")],
        vec![slice("db-rw-a", "db-rw", [1, 2]), slice("plain-a", "plain", [2])],
        mesh_pods("DB", [1]),
    );
    assert_eq!(fixture.route("db").unwrap().mesh_service, "db");
    assert_eq!(fixture.route("db-rw").unwrap().mesh_service, "");
    let expected = [(EndpointState::Ready, vec!["DB"]), (EndpointState::Ready, vec![])];
    assert_eq!(fixture.endpoints("db-rw"), expected);
    assert_eq!(fixture.route("plain"), None);
}

#[test]
fn service_without_selector_uses_hand_written_slices() {
    let services = vec![patched_service("web", &json!({"spec": {"selector": null}}))];
    let slices =
        vec![patched_slice("a", "web", &json!({"endpoints": [{"addresses": [address(1)]}]}))];
    let fixture = Fixture::new(services, slices, mesh_pods("web", [1]));
    assert_eq!(fixture.endpoints("web"), [(EndpointState::Ready, vec!["web"])]);
    assert_eq!(fixture.route("web").unwrap().mesh_service, "");
}

#[test]
fn mesh_service_must_be_in_the_same_namespace() {
    let pod = MeshPod { namespace: "bank".to_owned(), ..mesh_pod("web", 1) };
    let pods = MeshPods::from([(address(1), Arc::new(pod))]);
    let mut fixture = Fixture::new(vec![service("web")], Vec::new(), pods);
    assert_eq!(fixture.route("web"), None);
    assert_eq!(fixture.set_mesh_pods(mesh_pods("web", [1])), ["web"]);
    assert_eq!(fixture.route("web").unwrap().mesh_service, "web");
}

#[test]
fn mesh_service_may_have_the_namespace_suffix() {
    let mut fixture = Fixture::new(Vec::new(), Vec::new(), mesh_pods("web", [1]));
    fixture.view.naming = Naming::WithNamespace;
    fixture.view.apply_service_event(Event::Apply(service("web")));
    fixture.recompute();
    assert_eq!(fixture.route("web").unwrap().mesh_service, "web");
    let both = mesh_pods("web", [1]).into_iter().chain(mesh_pods("web-shop", [2]));
    fixture.set_mesh_pods(both.collect());
    assert_eq!(fixture.route("web").unwrap().mesh_service, "web-shop");
}

#[test]
fn endpoint_is_not_ready_while_another_pod_has_its_address() {
    let slices = vec![slice("web-a", "web", [1])];
    let mut fixture = Fixture::new(vec![service("web")], slices, mesh_pods("web", [1]));
    let other = MeshPod { id: Some(PodId(99)), ..mesh_pod("db", 1) };
    fixture.set_mesh_pods(MeshPods::from([(address(1), Arc::new(other))]));
    assert_eq!(fixture.endpoints("web"), [(EndpointState::NotReady, vec!["web"])]);
}

#[test]
fn deregistered_pod_keeps_its_proxies_until_it_leaves_the_slice() {
    let slices = vec![slice("web-a", "web", [1, 2])];
    let mut fixture = Fixture::new(vec![service("web")], slices, mesh_pods("web", [1, 2]));
    let meshed = || (EndpointState::Ready, vec!["web"]);
    assert_eq!(fixture.set_mesh_pods(mesh_pods("web", [2])), ["web"]);
    assert_eq!(fixture.endpoints("web"), [meshed(), meshed()]);

    // A pod without a sidecar takes over the address.
    let mut reused = slice("web-a", "web", [99, 2]);
    reused.endpoints[0].addresses = vec![address(1).to_string()];
    fixture.view.apply_slice_event(Event::Apply(reused));
    fixture.recompute();
    assert_eq!(fixture.endpoints("web"), [(EndpointState::Ready, vec![]), meshed()]);
}

#[test]
fn recomputes_only_affected_services() {
    let mut fixture = Fixture::new(
        vec![service("a"), service("b"), service("c")],
        vec![slice("a-1", "a", [1]), slice("b-1", "b", [2, 3]), slice("c-1", "c", [4])],
        mesh_pods("web", [1, 2, 4]),
    );
    assert!(fixture.set_mesh_pods(mesh_pods("web", [1, 2, 4])).is_empty());
    assert_eq!(fixture.set_mesh_pods(mesh_pods("web", 1..=4)), ["b"]);

    fixture.view.apply_slice_event(Event::Apply(slice("b-1", "b", [3, 2])));
    let labeled = patched_service("a", &json!({"metadata": {"labels": {"team": "shop"}}}));
    fixture.view.apply_service_event(Event::Apply(labeled));
    assert!(!fixture.view.has_dirty_services(), "neither change affects a route");

    fixture.view.apply_slice_event(Event::Apply(slice("a-1", "c", [1])));
    assert_eq!(fixture.recompute(), ["a", "c"]);
    assert_eq!(fixture.route("a"), None);
    assert_eq!(fixture.endpoints("c").len(), 2);
}

#[test]
fn new_list_removes_objects_whose_deletion_was_missed() {
    let mut fixture = Fixture::new(
        vec![service("db"), service("web")],
        vec![slice("db-a", "db", [1]), slice("web-a", "web", [1])],
        mesh_pods("web", [1]),
    );
    list_events([service("web")])
        .into_iter()
        .for_each(|event| fixture.view.apply_service_event(event));
    list_events([]).into_iter().for_each(|event| fixture.view.apply_slice_event(event));
    fixture.recompute();
    assert_eq!(fixture.route("db"), None);
    assert!(fixture.endpoints("web").is_empty());
    assert!(fixture.view.slices_by_service.is_empty());
}

impl Fixture {
    /// Restarts the view with the Gateway API enabled. The stored routes stay.
    fn restart_with_gateways(&mut self, services: Vec<Service>, slices: Vec<EndpointSlice>) {
        let mut config = Config::for_tests();
        config.gateway_api.enabled = true;
        self.view = RouteInputs::new(&config);
        list_events(services).into_iter().for_each(|event| self.view.apply_service_event(event));
        list_events(slices).into_iter().for_each(|event| self.view.apply_slice_event(event));
        self.view.set_mesh_pods(mesh_pods("web", [1]));
        assert!(!self.view.is_synced());
        list_events([]).iter().for_each(|event| self.view.apply_pod_event(event));
        assert!(self.view.is_synced());
        self.recompute();
    }

    fn set_gateway_backends(&mut self, names: &[&str]) -> Vec<&str> {
        let keys = names.iter().map(|name| ("shop".to_owned(), (*name).to_owned()));
        self.view.set_gateway_backends(keys.collect());
        self.recompute();
        self.stored.values().map(|route| route.name.as_str()).collect()
    }
}

#[test]
fn backends_of_gateways_have_routes_that_survive_a_restart() {
    let headless = patched_service("headless", &json!({"spec": {"clusterIPs": ["None"]}}));
    let services = vec![headless, service("plain"), service("web")];
    let slices = vec![slice("a", "headless", [1]), slice("b", "plain", [2])];
    let mut fixture = Fixture::new(Vec::new(), Vec::new(), MeshPods::new());
    fixture.restart_with_gateways(services.clone(), slices.clone());
    assert_eq!(fixture.set_gateway_backends(&[]), ["web"]);
    assert_eq!(fixture.set_gateway_backends(&["headless", "plain"]), ["headless", "plain", "web"]);
    assert_eq!(fixture.endpoints("headless"), [(EndpointState::Ready, vec!["web"])]);

    fixture.restart_with_gateways(services, slices);
    assert_eq!(fixture.stored.len(), 3);
    assert_eq!(fixture.set_gateway_backends(&["plain"]), ["plain", "web"]);
}

#[test]
fn unregistered_pod_with_a_sidecar_is_no_plaintext_backend() {
    let by_address = json!({"endpoints": [{"addresses": [address(2)]}]});
    let slices = vec![slice("a", "api", [2, 3]), patched_slice("b", "api", &by_address)];
    let mut fixture = Fixture::new(Vec::new(), Vec::new(), MeshPods::new());
    fixture.restart_with_gateways(vec![service("api")], slices);
    fixture.set_gateway_backends(&["api"]);
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"namespace": "shop", "name": "api-2", "uid": "00000000-0000-0002-8000-000000000000"},
        "spec": {"containers": [], "initContainers": [{"name": "lictor-sidecar"}]},
        "status": {"podIPs": [{"ip": address(2)}]},
    }))
    .unwrap();
    let mut states_after = |event| {
        fixture.view.apply_pod_event(&event);
        fixture.recompute();
        Vec::from_iter(fixture.endpoints("api").into_iter().map(|(state, _)| state))
    };
    let (ready, not_ready) = (EndpointState::Ready, EndpointState::NotReady);
    assert_eq!(states_after(Event::Apply(pod.clone())), [not_ready, ready, not_ready]);
    assert_eq!(states_after(Event::Delete(pod)), [ready; 3]);
}

/// Returns pods named `runner`, of which the `governed` ones have the rules of the Service `web`.
fn runner_pods(governed: &[u16]) -> MeshPods {
    let pod = |number| {
        let mut pod = mesh_pod("runner", number);
        pod.proxies[0].selected_by.extend(governed.contains(&number).then(|| "web".to_owned()));
        pod.served = Some(Vec::new());
        (address(number), Arc::new(pod))
    };
    [1, 2].map(pod).into()
}

fn headless_service() -> Service {
    patched_service("web", &json!({"spec": {"clusterIP": "None", "clusterIPs": ["None"]}}))
}

#[test]
fn headless_route_gets_new_pods_at_once_and_keeps_old_ones_while_they_have_the_rules() {
    let slices = vec![slice("web-a", "web", [1])];
    let mut fixture = Fixture::new(vec![headless_service()], slices, runner_pods(&[1, 2]));
    let states = |fixture: &Fixture| {
        let endpoints = fixture.route("web").unwrap().endpoints();
        Vec::from_iter(endpoints.map(|endpoint| (endpoint.address, endpoint.state)))
    };
    let (old, new) = ((address(1), EndpointState::NotReady), (address(2), EndpointState::Ready));
    for _ in 0..2 {
        fixture.view.apply_slice_event(Event::Apply(slice("web-a", "web", [2])));
        fixture.view.mark_all_dirty(std::iter::empty());
        fixture.recompute();
        assert_eq!(states(&fixture), [new, old]);
    }
    fixture.set_mesh_pods(runner_pods(&[2]));
    assert_eq!(states(&fixture), [new]);
}

#[test]
fn headless_service_needs_no_ports_for_a_route() {
    let slices = vec![patched_slice("web-a", "web", &json!({"ports": null}))];
    let fixture = Fixture::new(vec![headless_service()], slices, runner_pods(&[1]));
    assert_eq!(fixture.endpoints("web"), [(EndpointState::Ready, vec!["runner"])]);
}
