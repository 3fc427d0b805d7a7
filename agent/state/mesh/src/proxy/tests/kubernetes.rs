//! Tests for the routes to Kubernetes Services and pod addresses, and for a pod's inbound settings.

use IntentionAction::{Allow, Deny};
use lictor_api::{
    contract::{META_K8S_CLUSTER, POD_PROXY_PORT},
    types::kubernetes::{
        EndpointProxy, EndpointSlice, EndpointState, NamedPort, POD_SETTINGS_KEY, PodSettings,
        RouteChanges, RouteUpdate, ServiceRoute, SliceEndpoint,
    },
};
use lictor_core::{feature_level::SERVICE_ROUTES_LEVEL, fsm::ClusterCommand};
use proptest::prelude::*;

use super::{
    transparent::{
        apply_command_and_list_changed_topics, compile_with_topics, intention_command,
        state_with_services, upsert_entry_command,
    },
    *,
};

/// Returns the proxy of a transparent pod on `node1`, in zone `a` of the cluster `east`.
pub(super) fn pod_proxy(service: &str, address: &str) -> NodeService {
    let mut proxy = sidecar_for_service(service, POD_PROXY_PORT);
    address.clone_into(&mut proxy.address);
    proxy.proxy.mode = "transparent".to_owned();
    proxy.meta.insert(META_POD_UID.to_owned(), "uid".to_owned());
    proxy.meta.insert(META_K8S_CLUSTER.to_owned(), "east".to_owned());
    let (node, zone) = ("node1".to_owned(), "a".to_owned());
    let settings = PodSettings { transparent: true, node, zone, ..PodSettings::default() };
    proxy.proxy.config.insert(POD_SETTINGS_KEY.to_owned(), settings.to_value());
    proxy
}

pub(super) fn caller_proxy() -> NodeService {
    pod_proxy("web", "10.1.0.100")
}

/// Returns a ready endpoint at `10.1.0.LAST`. It has a sidecar unless `service` is empty.
pub(super) fn ready_endpoint(last: u8, service: &str) -> SliceEndpoint {
    let address = [10, 1, 0, last].into();
    let proxy = EndpointProxy {
        service: service.to_owned(),
        former_service: String::new(),
        selected_by: Vec::new(),
        address,
        port: POD_PROXY_PORT,
        default_port: 8080,
    };
    SliceEndpoint {
        address,
        state: EndpointState::Ready,
        pod: None,
        node: "node1".to_owned(),
        for_zones: Vec::new(),
        for_nodes: Vec::new(),
        proxies: (!service.is_empty()).then_some(proxy).into_iter().collect(),
    }
}

pub(super) fn named_ports(ports: &[(&str, u16)]) -> Vec<NamedPort> {
    ports
        .iter()
        .map(|&(name, port)| NamedPort { name: name.to_owned(), port, protocol: None })
        .collect()
}

pub(super) fn endpoint_slice(
    name: &str,
    targets: &[(&str, u16)],
    endpoints: Vec<SliceEndpoint>,
) -> Arc<EndpointSlice> {
    Arc::new(EndpointSlice { name: name.to_owned(), ports: named_ports(targets), endpoints })
}

/// Returns the Service `shop/api` at 10.96.0.1, whose port 80 leads to port 8080.
pub(super) fn api_service_route(endpoints: Vec<SliceEndpoint>) -> ServiceRoute {
    ServiceRoute {
        namespace: "shop".to_owned(),
        name: "api".to_owned(),
        cluster_ips: vec![[10, 96, 0, 1].into()],
        ports: named_ports(&[("http", 80)]),
        slices: vec![endpoint_slice("api-1", &[("http", 8080)], endpoints)],
        ..ServiceRoute::default()
    }
}

pub(super) fn store_route_command(cluster: &str, route: ServiceRoute) -> Command {
    let updated = vec![RouteUpdate { route, removed_slices: Vec::new() }];
    let changes = RouteChanges { cluster: cluster.to_owned(), updated, removed: Vec::new() };
    Command::ServiceRoutes(Box::new(changes))
}

pub(super) fn compile_caller_upstreams(
    state: &State,
    options: CompileOptions<'_>,
) -> Vec<Upstream> {
    diff(None, &compile_with_topics(state, &caller_proxy(), options).0, 1).upstreams
}

/// Describes each route as `ADDRESSES:PORT -> BACKEND...`. A backend is `SERVICE@IP:TARGET_PORT`,
/// or `IP:TARGET_PORT` without a sidecar.
pub(super) fn describe_routes(upstreams: &[Upstream]) -> Vec<String> {
    let route = |upstream: &Upstream| {
        let port = upstream.service_port.as_ref()?;
        let in_mesh = upstream.endpoints.iter().map(|it| {
            let service = it.spiffe_id.rsplit('/').next().unwrap();
            format!("{service}@{}:{}", it.address, it.pod.as_ref().unwrap().target_port)
        });
        let backends: Vec<_> = in_mesh.chain(port.plaintext_endpoints.clone()).collect();
        Some(format!("{}:{} -> {}", port.addresses.join(","), port.port, backends.join(" ")))
    };
    upstreams.iter().filter_map(route).collect()
}

fn compile_and_describe_routes(service: ServiceRoute) -> Vec<String> {
    let mut state = state_with_services(&[]);
    apply(&mut state, store_route_command("east", service));
    describe_routes(&compile_caller_upstreams(&state, TEST_OPTIONS))
}

#[test]
fn each_service_port_leads_to_the_target_port_of_each_slice() {
    let service = ServiceRoute {
        ports: named_ports(&[("http", 80), ("admin", 9090)]),
        slices: vec![
            endpoint_slice(
                "new",
                &[("admin", 9091), ("http", 8080)],
                vec![ready_endpoint(1, "api")],
            ),
            endpoint_slice(
                "old",
                &[("http", 3000)],
                vec![ready_endpoint(2, "legacy"), ready_endpoint(3, "")],
            ),
            endpoint_slice("twice", &[("http", 3000)], vec![ready_endpoint(2, "legacy")]),
        ],
        ..api_service_route(Vec::new())
    };
    let expected = [
        "10.96.0.1:80 -> api@10.1.0.1:8080 legacy@10.1.0.2:3000 10.1.0.3:3000",
        "10.96.0.1:9090 -> api@10.1.0.1:9091",
    ];
    assert_eq!(compile_and_describe_routes(service), expected);
}

#[test]
fn port_of_a_second_service_uses_that_services_proxy() {
    let mut pod = ready_endpoint(1, "api");
    let (service, first) = ("api-admin".to_owned(), pod.proxies[0].clone());
    pod.proxies.push(EndpointProxy { service, port: 20001, default_port: 9090, ..first });
    let targets = [("admin", 9090), ("debug", 6060)];
    let slices = vec![endpoint_slice("api-1", &targets, vec![pod])];
    let service =
        ServiceRoute { ports: named_ports(&targets), slices, ..api_service_route(Vec::new()) };
    let expected =
        ["10.96.0.1:6060 -> api@10.1.0.1:6060", "10.96.0.1:9090 -> api-admin@10.1.0.1:9090"];
    assert_eq!(compile_and_describe_routes(service), expected);
}

#[test]
fn terminating_endpoints_are_used_only_without_ready_ones() {
    let in_state = |last, state| SliceEndpoint { state, ..ready_endpoint(last, "api") };
    let mut endpoints = vec![
        in_state(1, EndpointState::NotReady),
        in_state(2, EndpointState::Terminating),
        in_state(3, EndpointState::Ready),
    ];
    for expected in ["api@10.1.0.3:8080", "api@10.1.0.2:8080", ""] {
        assert_eq!(
            compile_and_describe_routes(api_service_route(endpoints.clone())),
            [format!("10.96.0.1:80 -> {expected}")]
        );
        endpoints.pop();
    }
}

#[test]
fn topology_hints_apply_only_if_complete_and_matching() {
    let selected = |hints: [(&str, &str); 2]| {
        let list = |hint: &str| hint.split_whitespace().map(str::to_owned).collect();
        let endpoints = (1..).zip(hints).map(|(last, (zone, node))| SliceEndpoint {
            for_zones: list(zone),
            for_nodes: list(node),
            ..ready_endpoint(last, "api")
        });
        let route = compile_and_describe_routes(api_service_route(endpoints.collect())).remove(0);
        [route.contains("10.1.0.1:"), route.contains("10.1.0.2:")]
    };
    assert_eq!(selected([("a", ""), ("b", "")]), [true, false]);
    assert_eq!(selected([("a", ""), ("", "")]), [true, true]);
    assert_eq!(selected([("b", ""), ("c", "")]), [true, true]);
    assert_eq!(selected([("a", "node2"), ("a", "node1")]), [false, true]);
    assert_eq!(selected([("a", "node2"), ("b", "node3")]), [true, false]);
}

#[test]
fn node_local_policy_applies_to_cluster_ips_only() {
    let remote = SliceEndpoint { node: "node2".to_owned(), ..ready_endpoint(2, "api") };
    let service = ServiceRoute {
        is_node_local: true,
        external_ips: vec![[192, 0, 2, 1].into()],
        ..api_service_route(vec![ready_endpoint(1, "api"), remote])
    };
    let expected = [
        "10.96.0.1:80 -> api@10.1.0.1:8080",
        "192.0.2.1:80 -> api@10.1.0.1:8080 api@10.1.0.2:8080",
    ];
    assert_eq!(compile_and_describe_routes(service), expected);
}

#[test]
fn each_ip_family_uses_its_own_endpoints() {
    let mut service = api_service_route(vec![ready_endpoint(1, "api")]);
    service.cluster_ips.push("fd96::1".parse().unwrap());
    let ipv6 = SliceEndpoint { address: "fd01::2".parse().unwrap(), ..ready_endpoint(2, "") };
    service.slices.push(endpoint_slice("api-2", &[("http", 8080)], vec![ipv6]));
    let expected = ["10.96.0.1:80 -> api@10.1.0.1:8080", "fd96::1:80 -> [fd01::2]:8080"];
    assert_eq!(compile_and_describe_routes(service), expected);
}

#[test]
fn routes_need_an_intention_the_same_cluster_and_a_current_sidecar() {
    let mut state = state_with_services(&[]);
    let closed = CompileOptions { default_allow: false, ..TEST_OPTIONS };
    apply(
        &mut state,
        store_route_command("west", api_service_route(vec![ready_endpoint(9, "db")])),
    );
    apply(
        &mut state,
        store_route_command(
            "east",
            api_service_route(vec![
                ready_endpoint(1, "db"),
                ready_endpoint(2, ""),
                ready_endpoint(3, "denied"),
            ]),
        ),
    );
    apply(&mut state, intention_command("web", "api", Allow));
    assert_eq!(
        compile_caller_upstreams(&state, closed),
        [],
        "intentions name the pods, not the Service"
    );
    apply(&mut state, intention_command("web", "db", Allow));
    let both = ["10.96.0.1:80 -> db@10.1.0.1:8080 10.1.0.2:8080"];
    assert_eq!(describe_routes(&compile_caller_upstreams(&state, closed)), both);
    assert_eq!(
        compile_caller_upstreams(&state, CompileOptions { supports_target_ports: false, ..closed }),
        []
    );

    let only = json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}});
    apply(&mut state, upsert_entry_command(only));
    assert_eq!(
        describe_routes(&compile_caller_upstreams(&state, closed)),
        ["10.96.0.1:80 -> db@10.1.0.1:8080"]
    );
}

#[test]
fn pod_addresses_are_routed_whatever_their_health() {
    let mut state = state_with_services(&["db"]);
    register(&mut state, "n1", pod_proxy("db", "10.1.0.1"), CheckStatus::Critical);
    let found = compile_caller_upstreams(&state, TEST_OPTIONS);
    let addresses = |upstream: &Upstream| {
        (upstream.pod_addresses, upstream.endpoints.iter().map(|it| it.address.clone()).collect())
    };
    let expected = [(true, vec!["10.1.0.1".to_owned()]), (false, vec!["10.0.0.1".to_owned()])];
    assert_eq!(found.iter().map(addresses).collect::<Vec<_>>(), expected);
    assert_eq!(found[0].endpoints[0].pod.as_ref().unwrap().default_port, 8080);
    let older = CompileOptions { supports_target_ports: false, ..TEST_OPTIONS };
    assert_eq!(compile_caller_upstreams(&state, older), found[1..]);
}

#[test]
fn pod_addresses_are_not_routed_until_every_server_supports_them() {
    let mut state = state_with_ca();
    let raise =
        |feature_level| Command::Cluster(ClusterCommand { id: String::new(), feature_level });
    apply(&mut state, raise(SERVICE_ROUTES_LEVEL - 1));
    register(&mut state, "n1", pod_proxy("db", "10.1.0.1"), CheckStatus::Passing);
    let before = compile(&state, &caller_proxy());
    assert!(!diff(None, &before, 1).upstreams.iter().any(|it| it.pod_addresses));
    let (index, mut touched) = (state.index + 1, ChangedTopics::default());
    fsm::apply(&mut state, index, raise(SERVICE_ROUTES_LEVEL), &mut touched);
    assert!(touched.is_everything_changed());
    let added = diff(Some(&before), &compile(&state, &caller_proxy()), 2).upstreams;
    assert_eq!(added.iter().map(|it| &it.id).collect::<Vec<_>>(), ["db:pods"]);
}

#[test]
fn service_defaults_override_the_global_mtls_mode() {
    let mut state = state_with_services(&[]);
    let is_permissive =
        |state: &State| compile(state, &caller_proxy()).proxy.pod.unwrap().permissive;
    let mesh = json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true});
    apply(&mut state, upsert_entry_command(mesh));
    assert!(!is_permissive(&state));
    for (kind, name, mode, expected) in [
        ("proxy-defaults", "global", "permissive", true),
        ("service-defaults", "web", "strict", false),
        ("service-defaults", "web", "", true),
        ("proxy-defaults", "global", "", false),
        ("service-defaults", "web", "permissive", true),
    ] {
        let entry = json!({"Kind": kind, "Name": name, "MutualTLSMode": mode});
        apply(&mut state, upsert_entry_command(entry));
        assert_eq!(is_permissive(&state), expected, "{kind} {mode}");
    }
}

/// Returns a command that may change the routes of the caller.
fn generated_command(kind: u8, service: &str, flag: bool) -> Command {
    let action = if flag { Allow } else { Deny };
    let named =
        |endpoints| ServiceRoute { name: format!("svc-{flag}"), ..api_service_route(endpoints) };
    match kind {
        0 => store_route_command(
            "east",
            named(vec![ready_endpoint(1, service), ready_endpoint(2, "")]),
        ),
        1 => store_route_command(
            "east",
            named(vec![ready_endpoint(3, service), ready_endpoint(4, "a")]),
        ),
        2 => {
            let (cluster, removed) = ("east".to_owned(), vec![named(Vec::new()).route_name()]);
            Command::ServiceRoutes(Box::new(RouteChanges { cluster, removed, updated: Vec::new() }))
        }
        3 => intention_command("web", service, action),
        4 => intention_command("web", "*", action),
        5 => register_command(service, pod_proxy(service, "10.1.0.1"), CheckStatus::Critical),
        _ => upsert_entry_command(
            json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": flag}}),
        ),
    }
}

proptest! {
    /// Every change to the routes must wake the stream, and the updates must add up to the full
    /// configuration.
    #[test]
    fn accumulated_route_updates_equal_full_snapshot(
        commands in proptest::collection::vec((0..7_u8, "[aBc]", any::<bool>()), 0..30),
        default_allow in any::<bool>(),
    ) {
        let options = CompileOptions { default_allow, ..TEST_OPTIONS };
        let by_id = |upstreams: Vec<Upstream>| upstreams.into_iter().map(|it| (it.id.clone(), it));
        let mut state = state_with_services(&[]);
        let (mut before, mut topics) = compile_with_topics(&state, &caller_proxy(), options);
        let mut known = BTreeMap::new();
        for (kind, service, flag) in commands {
            let command = generated_command(kind, &service, flag);
            let touched = apply_command_and_list_changed_topics(&mut state, command);
            let (now, watched) = compile_with_topics(&state, &caller_proxy(), options);
            let delta = diff(Some(&before), &now, 0);
            let is_woken = topics.iter().any(|topic| touched.contains(topic));
            prop_assert!(is_woken || delta == WatchResponse::default(), "{:?}", delta);
            known.retain(|id, _| !delta.removed_upstreams.contains(id));
            known.extend(by_id(delta.upstreams));
            prop_assert_eq!(&known, &by_id(diff(None, &now, 0).upstreams).collect());
            (before, topics) = (now, watched);
        }
    }
}
