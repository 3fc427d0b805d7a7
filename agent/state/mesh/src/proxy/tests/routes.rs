//! Tests for the HTTP routes and clusters of explicit upstreams.

use CheckStatus::Passing;
use lictor_api::mesh::v1::{Protocol, Route, load_balancer::Policy as BalancerPolicy};

use super::{
    resolvers::{
        DB_UPSTREAM, describe_nodes, register_version, version_subsets, write_entry, write_resolver,
    },
    transparent::{compile_with_topics, state_with_services},
    *,
};

/// Returns a mesh in which every service speaks HTTP, with one proxy for each of `services`.
pub(super) fn http_mesh(services: &[&str]) -> State {
    let mut state = state_with_services(services);
    write_entry(&mut state, "proxy-defaults", "global", json!({"Config": {"protocol": "http"}}));
    state
}

pub(super) fn write_router(state: &mut State, name: &str, routes: Value) {
    write_entry(state, "service-router", name, json!({"Routes": routes}));
}

pub(super) fn write_splitter(state: &mut State, name: &str, splits: Value) {
    write_entry(state, "service-splitter", name, json!({"Splits": splits}));
}

pub(super) fn prefix_route(prefix: &str, destination: Value) -> Value {
    json!({"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": destination})
}

fn db_routes(state: &State) -> Vec<Route> {
    compile(state, &web_proxy()).routings[DB_UPSTREAM].routes.clone()
}

#[test]
fn http_service_gets_a_default_route_only_on_current_sidecars() {
    let state = http_mesh(&["db"]);
    let routes = db_routes(&state);
    let [Route { name, r#match: None, request_timeout_ms: 0, splits, .. }] = &routes[..] else {
        panic!("{routes:?}");
    };
    assert_eq!((&**name, &*splits[0].cluster, &*splits[0].target), ("default", "", "db"));
    let older = CompileOptions { supports_http: false, ..TEST_OPTIONS };
    assert!(compile_with_topics(&state, &web_proxy(), older).0.routings.is_empty());
}

#[test]
fn splitter_has_one_cluster_per_target_with_a_weight() {
    let mut state = http_mesh(&["a", "b"]);
    register_version(&mut state, "db", "v1", Passing);
    register_version(&mut state, "db", "v2", Passing);
    write_resolver(&mut state, "db", json!({"DefaultSubset": "v1", "Subsets": version_subsets()}));
    let splits = json!([
        {"Weight": 89.99, "ServiceSubset": "v1"},
        {"Weight": 10.01, "ServiceSubset": "v2", "RequestHeaders": {"Set": {"x-canary": "1"}}},
        {"Weight": 0, "Service": "a"},
    ]);
    write_splitter(&mut state, "db", splits);
    let compiled = compile(&state, &web_proxy());
    let splits = &compiled.routings[DB_UPSTREAM].routes[0].splits;
    let canary = "db:127.0.0.1:5000/v2.db.default.default.dc1";
    let found: Vec<_> = splits.iter().map(|it| (&*it.target, it.weight, &*it.cluster)).collect();
    assert_eq!(found, [("v1.db", 8999, ""), ("v2.db", 1001, canary)]);
    assert_eq!(splits[1].request_headers.as_ref().unwrap().set[0].name, "x-canary");
    assert_eq!(compiled.clusters.keys().collect::<Vec<_>>(), [canary]);
    assert_eq!(describe_nodes(&compiled.clusters[canary]), "db-v2 | ");
    assert_eq!(describe_nodes(&compiled.upstreams[DB_UPSTREAM]), "db-v1 | ");
}

#[test]
fn only_the_default_route_uses_the_timeout_of_the_resolver() {
    let mut state = http_mesh(&["a", "db"]);
    write_resolver(&mut state, "db", json!({"RequestTimeout": "7s"}));
    let settings = json!({"RequestTimeout": "2s", "IdleTimeout": "1s", "PrefixRewrite": "/",
        "NumRetries": 3, "RetryOn": ["5xx"]});
    let routes = [("/own", settings), ("/unset", json!({})), ("/a", json!({"Service": "a"}))];
    write_router(
        &mut state,
        "db",
        routes.into_iter().map(|(path, to)| prefix_route(path, to)).collect(),
    );
    let routes = db_routes(&state);
    let timeouts: Vec<_> = routes.iter().map(|it| (&*it.name, it.request_timeout_ms)).collect();
    assert_eq!(timeouts, [("1", 2_000), ("2", 0), ("3", 0), ("default", 7_000)]);
    assert_eq!((routes[0].idle_timeout_ms, &*routes[0].prefix_rewrite), (1_000, "/"));
    assert_eq!(routes[0].retry.as_ref().unwrap().max_retries, 3);
    assert!(routes[0].r#match.is_some() && routes[3].r#match.is_none());
}

#[test]
fn each_target_has_its_own_protocol_and_load_balancer() {
    let mut state = http_mesh(&["a", "db"]);
    write_entry(&mut state, "service-defaults", "a", json!({"Protocol": "grpc"}));
    let balancer = json!({"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 64},
        "HashPolicies": [{"SourceIP": true}]});
    write_resolver(&mut state, "a", json!({"LoadBalancer": balancer}));
    write_router(&mut state, "db", json!([prefix_route("/a", json!({"Service": "a"}))]));
    let compiled = compile(&state, &web_proxy());
    let splits = compiled.routings[DB_UPSTREAM].routes.iter().map(|route| &route.splits[0]);
    let found: Vec<_> = splits.map(|it| (it.protocol(), it.hash_policies.len())).collect();
    assert_eq!(found, [(Protocol::Grpc, 1), (Protocol::Http, 0)]);
    let balancer = compiled.clusters.values().next().unwrap().load_balancer.unwrap();
    assert_eq!((balancer.policy(), balancer.min_ring_size), (BalancerPolicy::RingHash, 64));
    assert_eq!(compiled.upstreams[DB_UPSTREAM].load_balancer, None);
}

#[test]
fn upstream_protocol_overrides_that_of_the_service() {
    let mut state = http_mesh(&["a", "db"]);
    write_router(&mut state, "db", json!([prefix_route("/a", json!({"Service": "a"}))]));
    add_query(&mut state, json!({"ID": "q", "Name": "q", "Service": {"Service": "db"}}));
    let central = json!({"UpstreamConfig": {"Overrides": [{"Name": "db", "Protocol": "grpc"}]}});
    write_entry(&mut state, "service-defaults", "web", central);
    let query = |port: u16, config: Value| {
        json!({"DestinationName": "q", "DestinationType": "prepared_query",
            "LocalBindPort": port, "Config": config})
    };
    let web = web_proxy_with_upstreams(json!([
        {"DestinationName": "db", "LocalBindPort": 1},
        {"DestinationName": "db", "LocalBindPort": 2, "Config": {"protocol": "tcp"}},
        query(3, json!({})),
        query(4, json!({"protocol": "HTTP2"})),
    ]));
    let compiled = compile(&state, &web);
    let protocols =
        |routes: &[Route]| routes.iter().map(|it| it.splits[0].protocol()).collect::<Vec<_>>();
    let found: Vec<(&str, Vec<Protocol>)> =
        compiled.routings.values().map(|it| (&*it.upstream, protocols(&it.routes))).collect();
    let expected = [
        ("db:127.0.0.1:1", vec![Protocol::Grpc; 2]),
        ("prepared_query:q:127.0.0.1:4", vec![Protocol::Http2]),
    ];
    assert_eq!(found, expected);
}

#[test]
fn request_limits_apply_to_every_cluster() {
    let mut state = http_mesh(&["a", "db"]);
    write_router(&mut state, "db", json!([prefix_route("/a", json!({"Service": "a"}))]));
    let limits = json!({"Limits": {"MaxConcurrentRequests": 2, "MaxPendingRequests": 3},
        "PassiveHealthCheck": {"EnforcingConsecutive5xx": 40}});
    write_entry(
        &mut state,
        "service-defaults",
        "web",
        json!({"UpstreamConfig": {"Defaults": limits}}),
    );
    let compiled = compile(&state, &web_proxy());
    let clusters = compiled.upstreams.values().chain(compiled.clusters.values());
    let limits = clusters.map(|it| {
        let enforcing = it.passive_health_check.as_ref().unwrap().enforcing_percent;
        [it.max_concurrent_requests, it.max_pending_requests, enforcing]
    });
    assert_eq!(limits.collect::<Vec<_>>(), [[Some(2), Some(3), Some(40)]; 2]);
}

#[test]
fn unreachable_default_target_does_not_close_the_other_routes() {
    let mut state = http_mesh(&["a"]);
    write_resolver(
        &mut state,
        "db",
        json!({"DefaultSubset": "s", "Subsets": {"s": {"Filter": "Nope == 1"}}}),
    );
    write_router(&mut state, "db", json!([prefix_route("/a", json!({"Service": "a"}))]));
    let compiled = compile(&state, &web_proxy());
    assert_eq!(compiled.upstreams[DB_UPSTREAM].unsupported, "");
    let routes = &compiled.routings[DB_UPSTREAM].routes;
    let cluster = |route: &Route| &compiled.clusters[&route.splits[0].cluster];
    assert_eq!(describe_nodes(cluster(&routes[0])), "a | ");
    assert!(cluster(&routes[1]).unsupported.contains("\"Nope\""));
}

#[test]
fn router_can_have_a_thousand_routes_to_different_services() {
    let mut state = http_mesh(&[]);
    let route = |number: u32| {
        let destination = json!({"Service": format!("inventory-{number}"), "RequestTimeout": "5s"});
        prefix_route(&format!("/api/v1/resource-{number}/"), destination)
    };
    write_router(&mut state, "db", (0..1_000).map(route).collect());
    let compiled = compile(&state, &web_proxy());
    assert_eq!(compiled.upstreams[DB_UPSTREAM].unsupported, "");
    assert_eq!(
        (compiled.routings[DB_UPSTREAM].routes.len(), compiled.clusters.len()),
        (1_001, 1_000)
    );
}

#[test]
fn limits_the_size_of_repeated_splits_and_routes() {
    let mut state = http_mesh(&[]);
    let headers = json!({"Set": {"x-large": "x".repeat(4_000)}});
    let split =
        |service: &str| json!({"Weight": 50, "Service": service, "RequestHeaders": headers});
    write_splitter(&mut state, "db", json!([split("a"), split("b")]));
    let routes = |count: usize| Value::from(vec![prefix_route("/", json!({})); count]);
    write_router(&mut state, "db", routes(1_100));
    let reason = compile(&state, &web_proxy()).upstreams[DB_UPSTREAM].unsupported.clone();
    assert!(reason.contains("use fewer routes"), "{reason}");

    write_router(&mut state, "db", routes(600));
    let upstream = |port: u16| json!({"DestinationName": "db", "LocalBindPort": port});
    let compiled = compile(&state, &web_proxy_with_upstreams((1..=5).map(upstream).collect()));
    assert_eq!(compiled.routings.len(), 3);
    assert!(compiled.upstreams["db:127.0.0.1:5"].unsupported.contains("declare fewer upstreams"));
}

#[test]
fn endpoint_limit_counts_the_endpoints_of_all_clusters() {
    let mut state = http_mesh(&[]);
    for number in 0..500 {
        register_version(&mut state, "a", &number.to_string(), Passing);
    }
    write_resolver(&mut state, "db", json!({"Failover": {"*": {"Service": "a"}}}));
    write_router(&mut state, "db", json!([prefix_route("/a", json!({"Service": "a"}))]));
    let upstream = |port: u16| json!({"DestinationName": "db", "LocalBindPort": port});
    let compiled = compile(&state, &web_proxy_with_upstreams((1..=140).map(upstream).collect()));
    assert_eq!(compiled.clusters.len(), 131);
}

#[test]
fn omitted_routes_are_reported_for_sidecars_without_http_support() {
    let omits_rules = |state: &State, supports_http| {
        let (options, proxy) = (CompileOptions { supports_http, ..TEST_OPTIONS }, web_proxy());
        let topics = &mut WatchSet::default();
        compile_messages(state, topics, Subject::Proxy(&proxy), options).unwrap().omits_http_rules
    };
    let mut state = http_mesh(&["a", "db"]);
    assert!(!omits_rules(&state, false));
    write_router(&mut state, "db", json!([prefix_route("/a", json!({"Service": "a"}))]));
    assert!(omits_rules(&state, false) && !omits_rules(&state, true));
}

#[test]
fn service_defaults_without_a_protocol_inherit_that_of_proxy_defaults() {
    let mut state = http_mesh(&["db"]);
    write_entry(&mut state, "service-defaults", "db", json!({"MaxInboundConnections": 5}));
    assert_eq!(db_routes(&state)[0].splits[0].protocol(), Protocol::Http);
    write_resolver(&mut state, "db", json!({"ConnectTimeout": "1s"}));
    assert_eq!(db_routes(&state)[0].splits[0].protocol(), Protocol::Http);
    write_entry(&mut state, "service-defaults", "db", json!({"Protocol": "tcp"}));
    assert!(compile(&state, &web_proxy()).routings.is_empty());
}

#[test]
fn default_connect_timeout_is_shorter_for_http() {
    for (state, expected) in [(http_mesh(&["db"]), 5_000), (state_with_services(&["db"]), 10_000)] {
        let compiled = compile(&state, &web_proxy());
        assert_eq!(compiled.upstreams[DB_UPSTREAM].connect_timeout_ms, expected);
    }
}
