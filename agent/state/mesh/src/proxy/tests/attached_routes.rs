//! Tests of the HTTPRoutes that are attached to Kubernetes Services.

use IntentionAction::{Allow, Deny};
use lictor_api::{
    contract::META_K8S_NAMESPACE,
    mesh::v1::{self, service_port::Role},
    types::{
        explain::RouteExplanation,
        gateway_api::{
            BackendReference, Encoded, ObjectName, Record, RecordChanges, RecordKey, RecordKind,
            RecordUpdate, RouteRecord, RouteRule, ServiceParent,
        },
        kubernetes::{PortProtocol, RouteChanges, ServiceRoute, SliceEndpoint},
        route_memory::{ENDPOINT_BYTES, OpenRouteLimit},
    },
};
use proptest::prelude::*;

use super::{
    kubernetes::{
        api_service_route, caller_proxy, endpoint_slice, named_ports, pod_proxy, ready_endpoint,
        store_route_command,
    },
    transparent::{
        apply_command_and_list_changed_topics, intention_command, state_with_services,
        upsert_entry_command,
    },
    *,
};
use crate::{
    attached_report::{overridden_entries, report_routes},
    explain::{Resolution, RouteQuery, explain_routes},
    inspection::Inspection,
    intention::DefaultPolicies,
};

const CLOSED: CompileOptions<'_> = CompileOptions { default_allow: false, ..TEST_OPTIONS };

fn object(namespace: &str, name: &str) -> ObjectName {
    ObjectName { namespace: namespace.to_owned(), name: name.to_owned() }
}

fn caller_in(namespace: &str) -> NodeService {
    let mut proxy = caller_proxy();
    proxy.meta.insert(META_K8S_NAMESPACE.to_owned(), namespace.to_owned());
    proxy
}

/// Stores the Service `shop/NAME` with the ports 80 and 81. It has one endpoint for each of `pods`,
/// which are mesh services, or empty for a pod without a sidecar.
fn service_command(name: &str, pods: &[&str]) -> Command {
    let last = name.bytes().last().unwrap();
    let endpoints = pods.iter().zip(0..).map(|(pod, at)| ready_endpoint(last + 100 * at, pod));
    let slices = vec![endpoint_slice("1", &[("http", 8080), ("other", 9090)], endpoints.collect())];
    let route = ServiceRoute {
        name: name.to_owned(),
        cluster_ips: vec![[10, 96, 0, last].into()],
        ports: named_ports(&[("http", 80), ("other", 81)]),
        slices,
        ..api_service_route(Vec::new())
    };
    store_route_command("east", route)
}

fn route_key(namespace: &str, parent: &str) -> RecordKey {
    RecordKey { kind: RecordKind::HttpRoute, name: object(namespace, parent) }
}

/// Attaches the route `NAMESPACE/PARENT` to port 80 of `shop/PARENT`.
fn route_command(namespace: &str, parent: &str, weights: &[(&str, u32)]) -> Command {
    let record = route_record(namespace, &object("shop", parent), weights);
    record_command(route_key(namespace, parent), record)
}

/// The backends are in the parent's namespace.
fn route_record(namespace: &str, parent: &ObjectName, weights: &[(&str, u32)]) -> RouteRecord {
    let backend = |name| BackendReference {
        tls: None,
        service: object(&parent.namespace, name),
        port: 80,
        protocol: PortProtocol::Http,
    };
    let split = |&(name, weight)| v1::GatewaySplit {
        backend: backend(name).id(),
        weight,
        ..<_>::default()
    };
    let (name, splits) =
        (format!("{}.{namespace}/1", parent.name), weights.iter().map(split).collect());
    let actions = Encoded(v1::GatewayRoute { name, splits, ..<_>::default() });
    RouteRecord {
        rules: vec![RouteRule { matches: vec![Encoded::default()], actions, ..<_>::default() }],
        backends: weights.iter().map(|(name, _)| backend(name)).collect(),
        services: vec![ServiceParent { service: parent.clone(), port: 80 }],
        ..RouteRecord::default()
    }
}

fn record_command(key: RecordKey, record: RouteRecord) -> Command {
    let record = Arc::new(Record::Route(record));
    let updated = vec![RecordUpdate { key, digest: String::new(), record }];
    Command::GatewayRecords(Box::new(RecordChanges {
        cluster: "east".into(),
        updated,
        removed: Vec::new(),
    }))
}

fn state_with(commands: impl IntoIterator<Item = Command>) -> State {
    let mut state = state_with_services(&[]);
    commands.into_iter().for_each(|command| apply(&mut state, command));
    state
}

fn snapshot(state: &State, namespace: &str, options: CompileOptions<'_>) -> WatchResponse {
    TestStream::default().next_update(state, &caller_in(namespace), options).0.unwrap()
}

fn decode_routes(host: &v1::VirtualHost) -> Vec<v1::GatewayRoute> {
    <v1::VirtualHost as prost::Message>::decode(&*host.encoded_routes).unwrap().routes
}

/// Describes each split as `ROUTE: WEIGHT -> ENDPOINTS`, or with `denied` for the endpoints.
fn describe(snapshot: &WatchResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for route in snapshot.virtual_hosts.iter().flat_map(decode_routes) {
        for split in &route.splits {
            let backend = snapshot.upstreams.iter().find(|it| it.id == split.backend).unwrap();
            let endpoints =
                backend.endpoints.iter().map(|it| match it.spiffe_id.rsplit_once('/') {
                    Some((_, service)) => service,
                    None => "plaintext",
                });
            let is_denied = backend.service_port.as_ref().unwrap().role() == Role::DeniedBackend;
            let names = Vec::from_iter(endpoints.chain(is_denied.then_some("denied"))).join(" ");
            lines.push(format!("{}: {} -> {names}", route.name, split.weight));
        }
    }
    lines
}

fn canary() -> [Command; 3] {
    [
        service_command("a", &["stable"]),
        service_command("b", &["canary"]),
        route_command("shop", "a", &[("a", 9), ("b", 1)]),
    ]
}

#[test]
fn intentions_decide_for_each_backend() {
    for (allowed, expected) in [
        (&["stable", "canary"][..], &["a.shop/1: 9 -> stable", "a.shop/1: 1 -> canary"][..]),
        (&["stable"], &["a.shop/1: 9 -> stable", "a.shop/1: 1 -> denied"]),
        (&["canary"], &["a.shop/1: 9 -> denied", "a.shop/1: 1 -> canary"]),
        (&["other"], &[]),
    ] {
        let intentions = allowed.iter().map(|name| intention_command("web", name, Allow));
        let sent = snapshot(&state_with(canary().into_iter().chain(intentions)), "shop", CLOSED);
        assert_eq!(describe(&sent), expected);
        let has_stable = sent
            .upstreams
            .iter()
            .flat_map(|it| &it.endpoints)
            .any(|it| it.spiffe_id.ends_with("stable"));
        assert_eq!(has_stable, allowed.contains(&"stable"));
    }
}

#[test]
fn route_of_a_caller_replaces_that_of_the_service_in_its_namespace_only() {
    let state = state_with(canary().into_iter().chain([route_command("team", "a", &[("b", 1)])]));
    assert_eq!(describe(&snapshot(&state, "team", TEST_OPTIONS)), ["a.team/1: 1 -> canary"]);
    for namespace in ["shop", "tea", "team2"] {
        assert_eq!(
            describe(&snapshot(&state, namespace, TEST_OPTIONS))[0],
            "a.shop/1: 9 -> stable"
        );
    }
}

#[test]
fn older_sidecar_gets_no_attached_route() {
    let options = CompileOptions { supports_attached_routes: false, ..TEST_OPTIONS };
    let sent = snapshot(&state_with(canary()), "shop", options);
    let mut roles = sent.upstreams.iter().filter_map(|it| Some(it.service_port.as_ref()?.role()));
    assert!(sent.virtual_hosts.is_empty() && roles.all(|role| role == Role::Frontend));
}

#[test]
fn service_outside_the_mesh_keeps_its_other_ports() {
    let mut state =
        state_with([service_command("a", &[""]), route_command("shop", "a", &[("a", 1)])]);
    let sent = snapshot(&state, "shop", CLOSED);
    assert_eq!(describe(&sent), ["a.shop/1: 1 -> plaintext"]);
    let ports = sent.upstreams.iter().filter_map(|it| it.service_port.as_ref());
    let ports = Vec::from_iter(ports.map(|it| (it.port, it.role())));
    assert_eq!(ports, [(80, Role::RoutesOnly), (80, Role::Backend)]);

    let closed = json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}});
    for command in [
        upsert_entry_command(closed),
        service_command("b", &["canary"]),
        route_command("shop", "b", &[("a", 1)]),
    ] {
        apply(&mut state, command);
    }
    assert_eq!(describe(&snapshot(&state, "shop", TEST_OPTIONS)), ["b.shop/1: 1 -> "]);
}

/// Stores a Service without sidecars, whose route to itself needs `percent` of a namespace's limit.
fn large_open_service(namespace: &str, name: &str, percent: usize, created: i64) -> [Command; 2] {
    let count = OpenRouteLimit::Namespace.bytes() * percent / 100 / ENDPOINT_BYTES;
    let endpoint = |at: usize| SliceEndpoint {
        address: [10, 1, (at >> 8) as u8, at as u8].into(),
        ..ready_endpoint(0, "")
    };
    let route = ServiceRoute {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ports: named_ports(&[("http", 80)]),
        slices: vec![endpoint_slice("1", &[("http", 8080)], (0..count).map(endpoint).collect())],
        ..api_service_route(Vec::new())
    };
    let mut record = route_record(namespace, &object(namespace, name), &[(name, 1)]);
    record.created = created;
    [store_route_command("east", route), record_command(route_key(namespace, name), record)]
}

fn routed_services(state: &State, namespace: &str) -> Vec<String> {
    let hosts = snapshot(state, namespace, CLOSED).virtual_hosts;
    hosts.iter().map(|it| it.id.split(':').next().unwrap().to_owned()).collect()
}

#[test]
fn open_routes_above_a_limit_reach_only_their_own_namespace() {
    let of_shop = [("new", 40, 3), ("old", 70, 1), ("small", 10, 4)]
        .map(|(name, percent, created)| large_open_service("shop", name, percent, created));
    let of_others = (1..=4).map(|at| large_open_service(&format!("n{at}"), "a", 90, 10 + at));
    let mut state = state_with(of_shop.into_iter().chain(of_others).flatten());
    assert_eq!(routed_services(&state, "team"), ["n1/a", "n2/a", "n3/a", "shop/old", "shop/small"]);
    assert!(routed_services(&state, "shop").contains(&"shop/new".to_owned()));
    let routes = inspect(&state, |it| report_routes(it, None)).0.routes;
    let omitted = routes.iter().filter_map(|it| Some((it.route.to_string(), it.exceeded_limit?)));
    let expected = [
        ("HTTPRoute n4/a", OpenRouteLimit::Cluster),
        ("HTTPRoute shop/new", OpenRouteLimit::Namespace),
    ];
    assert_eq!(Vec::from_iter(omitted), expected.map(|(name, limit)| (name.to_owned(), limit)));

    for (namespace, expected) in [("team", Some(OpenRouteLimit::Namespace)), ("shop", None)] {
        register(&mut state, "n1", caller_in(namespace), CheckStatus::Passing);
        assert_eq!(explain(&state, "web", "new.shop").attached.unwrap().exceeded_limit, expected);
    }
}

#[test]
fn new_open_route_displaces_no_other_service() {
    let services =
        [("first", 1), ("second", 2)].map(|(name, at)| large_open_service("shop", name, 40, at));
    let mut state = state_with(services.into_iter().flatten());
    let [large_backend, _] = large_open_service("shop", "large", 40, 0);
    let mut added = route_record("shop", &object("shop", "first"), &[("large", 1)]);
    added.created = 3;
    apply(&mut state, large_backend);
    apply(&mut state, record_command(route_key("shop", "added"), added));
    assert_eq!(routed_services(&state, "team"), ["shop/second"]);
}

#[test]
fn routes_share_a_backend() {
    let second = [service_command("c", &[]), route_command("shop", "c", &[("b", 1)])];
    let sent = snapshot(&state_with(canary().into_iter().chain(second)), "shop", TEST_OPTIONS);
    let is_backend =
        |it: &&Upstream| it.service_port.as_ref().is_some_and(|it| it.role() == Role::Backend);
    assert_eq!((describe(&sent).len(), sent.upstreams.iter().filter(is_backend).count()), (3, 2));
}

fn inspect<T>(state: &State, read: impl FnOnce(Inspection<'_>) -> T) -> T {
    read(Inspection { state, datacenter: "dc1", remote: None, viewer: None, is_expired: &|| false })
}

#[test]
fn backend_follows_its_resolver_but_not_its_splitter() {
    let entries = [
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-splitter", "Name": "stable", "Splits": [{"Weight": 100, "Service": "spare"}]}),
        json!({"Kind": "service-resolver", "Name": "canary", "RequestTimeout": "3s", "Redirect": {"Service": "spare"}}),
        json!({"Kind": "service-resolver", "Name": "spare", "RequestTimeout": "2s"}),
    ];
    let mut state = state_with(canary().into_iter().chain(entries.map(upsert_entry_command)));
    register(&mut state, "n1", sidecar_for_service("spare", 21000), CheckStatus::Passing);
    let sent = snapshot(&state, "shop", TEST_OPTIONS);
    assert_eq!(describe(&sent), ["a.shop/1: 9 -> stable", "a.shop/1: 1 -> spare"]);
    let redirected = sent.routings.iter().find(|it| it.upstream == "shop/b:80:http");
    assert_eq!(redirected.unwrap().routes[0].request_timeout_ms, 2000);
    let [overridden] = &inspect(&state, overridden_entries)[..] else { panic!("one entry") };
    assert_eq!((&*overridden.kind, &*overridden.name), ("service-splitter", "stable"));
    assert!(overridden.warning.starts_with("HTTPRoute shop/a takes precedence"), "{overridden:?}");
}

#[test]
fn report_names_empty_backends_and_registered_upstreams() {
    let route = route_command("shop", "a", &[("a", 1), ("b", 1), ("c", 0)]);
    let mut state = state_with([service_command("a", &["db"]), service_command("b", &[]), route]);
    register(&mut state, "n1", web_proxy(), CheckStatus::Passing);
    let (report, _) = inspect(&state, |it| report_routes(it, Some("db")));
    let [route] = &report.routes[..] else { panic!("{report:?}") };
    assert_eq!(
        Vec::from_iter(route.empty_backends.iter().map(ToString::to_string)),
        ["b.shop.svc:80"]
    );
    assert_eq!(route.upstream_callers, ["web"]);
    assert_eq!(
        Vec::from_iter(route.rules[0].backends.iter().map(|it| it.percent)),
        [50.0, 50.0, 0.0]
    );
    assert!(inspect(&state, |it| report_routes(it, Some("web"))).0.routes.is_empty());

    let viewer = caller_with_rules(r#"service "web" { policy = "read" }"#);
    let (hidden, is_filtered) =
        inspect(&state, |it| report_routes(Inspection { viewer: Some(&viewer), ..it }, None));
    assert!(hidden.routes.is_empty() && is_filtered);
}

fn explain(state: &State, source: &str, destination: &str) -> RouteExplanation {
    let query = RouteQuery {
        source,
        destination,
        request: None,
        has_host: false,
        resolution: Resolution::Chain,
        datacenter: "dc1",
        remote: None,
        default_policies: DefaultPolicies::ALLOW,
        viewer: None,
    };
    explain_routes(state, query).unwrap()
}

#[test]
fn explanation_follows_the_route_only_for_a_transparent_pod() {
    let intentions = [("stable", Allow), ("canary", Deny)]
        .map(|(name, action)| intention_command("web", name, action));
    let mut state = state_with(canary().into_iter().chain(intentions));
    register(&mut state, "n1", caller_in("shop"), CheckStatus::Passing);
    register(&mut state, "n1", sidecar_for_service("machine", 21000), CheckStatus::Passing);
    let explained = explain(&state, "web", "stable");
    assert_eq!(explained.attached.unwrap().routes, [route_key("shop", "a")]);
    let splits = explained.routes[0].splits.iter().map(|it| {
        (
            it.backend.as_str(),
            it.percent,
            it.targets[0].healthy,
            it.decision.as_ref().unwrap().allowed,
        )
    });
    let expected =
        [("a.shop.svc:80", 90.0, Some(1), true), ("b.shop.svc:80", 10.0, Some(1), false)];
    assert_eq!(Vec::from_iter(splits), expected);
    assert_eq!(explain(&state, "machine", "stable").attached, None);
    assert_eq!(explain(&state, "web", "canary").attached, None);
}

#[test]
fn explanation_has_the_decision_of_a_mirror() {
    let mut record = route_record("shop", &object("shop", "a"), &[("a", 1), ("b", 0)]);
    let backend = record.backends[1].id();
    let mirror = v1::RequestMirror { backend, numerator: 1, denominator: 10, ..<_>::default() };
    record.rules[0].actions.0.splits[0].mirrors.push(mirror);
    let changes =
        [record_command(route_key("shop", "a"), record), intention_command("web", "canary", Deny)];
    let mut state = state_with(canary().into_iter().chain(changes));
    register(&mut state, "n1", caller_in("shop"), CheckStatus::Passing);
    let [mirror] = explain(&state, "web", "stable").routes.remove(0).mirrors.try_into().unwrap();
    let is_allowed = mirror.decision.unwrap().allowed;
    assert_eq!((&*mirror.backend, mirror.percent, is_allowed), ("b.shop.svc:80", 10.0, false));
}

fn generated_command(kind: u8, [first, second]: [&str; 2], flag: bool) -> Command {
    let namespace = if flag { "shop" } else { "team" };
    let cluster = "east".to_owned();
    match kind {
        0 => service_command(first, &[second]),
        1 => service_command(first, if flag { &[""] } else { &[] }),
        2 => service_command(first, &[second, if flag { "a" } else { "" }]),
        3 => {
            let removed = vec![object("shop", first)];
            Command::ServiceRoutes(Box::new(RouteChanges { cluster, removed, updated: Vec::new() }))
        }
        4 | 5 => route_command(namespace, first, &[(second, kind.into())]),
        6 => route_command(namespace, first, &[]),
        7 => {
            let removed = vec![route_key(namespace, first)];
            Command::GatewayRecords(Box::new(RecordChanges {
                cluster,
                removed,
                updated: Vec::new(),
            }))
        }
        8 => intention_command("web", first, if flag { Allow } else { Deny }),
        9 => upsert_entry_command(
            json!({"Kind": "service-resolver", "Name": first, "Failover": {"*": {"Service": format!("{second}-spare")}}}),
        ),
        10 => {
            let (name, status) = (
                format!("{first}-spare"),
                if flag { CheckStatus::Passing } else { CheckStatus::Critical },
            );
            register_command(&name, pod_proxy(&name, "10.1.1.1"), status)
        }
        11 | 12 => {
            let [service, route] =
                large_open_service("shop", first, 55, second.as_bytes()[0].into());
            if kind == 11 { service } else { route }
        }
        _ => upsert_entry_command(
            json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": flag}}),
        ),
    }
}

/// What a sidecar has, by ID.
#[derive(Debug, Default, PartialEq)]
struct Received(
    BTreeMap<String, Upstream>,
    BTreeMap<String, v1::VirtualHost>,
    BTreeMap<String, v1::Routing>,
);

impl Received {
    fn apply(&mut self, update: WatchResponse) {
        self.0.retain(|id, _| !update.removed_upstreams.contains(id));
        self.0.extend(update.upstreams.into_iter().map(|it| (it.id.clone(), it)));
        self.1.retain(|id, _| !update.removed_virtual_hosts.contains(id));
        self.1.extend(update.virtual_hosts.into_iter().map(|it| (it.id.clone(), it)));
        self.2.retain(|id, _| !update.removed_routings.contains(id));
        self.2.extend(update.routings.into_iter().map(|it| (it.upstream.clone(), it)));
    }
}

proptest! {
    /// Every change must wake the stream, and its updates must add up to a restored server's snapshot.
    #[test]
    fn updates_of_attached_routes_equal_a_snapshot(
        commands in proptest::collection::vec((0..14_u8, "[abc]", "[abc]", any::<bool>()), 0..40),
        default_allow in any::<bool>(),
    ) {
        let options = CompileOptions { default_allow, ..TEST_OPTIONS };
        let (mut state, mut stream) = (state_with([]), TestStream::default());
        let (_, mut topics) = stream.next_update(&state, &caller_in("team"), options);
        let mut received = Received::default();
        for (kind, first, second, flag) in commands {
            let command = generated_command(kind, [&first, &second], flag);
            let touched = apply_command_and_list_changed_topics(&mut state, command);
            let (update, watched) = stream.next_update(&state, &caller_in("team"), options);
            let is_woken = topics.iter().any(|topic| touched.contains(topic));
            prop_assert!(is_woken || update.is_none(), "{:?}", update);
            received.apply(update.unwrap_or_default());
            let splits = received.1.values().flat_map(decode_routes).flat_map(|it| it.splits);
            prop_assert!(splits.into_iter().all(|split| received.0.contains_key(&split.backend)));
            topics = watched;
        }
        let mut expected = Received::default();
        expected.apply(snapshot(&State::from_snapshot(&state.to_snapshot().unwrap()).unwrap(), "team", options));
        prop_assert_eq!(received, expected);
    }
}
