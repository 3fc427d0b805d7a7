//! Tests for the rules, routes and protocols that selecting Services give a pod.

use IntentionAction::{Allow, Deny};
use lictor_api::{
    contract::{META_K8S_NAMESPACE, META_POD_IDENTITY},
    mesh::v1::HttpIntention,
    namespace::Pattern,
    types::kubernetes::{
        POD_SETTINGS_KEY, PORT_PROTOCOLS_KEY, PodSettings, PortProtocol, PortProtocols,
        ServiceRoute,
    },
};
use proptest::prelude::*;

use super::{
    kubernetes::{
        api_service_route, caller_proxy, compile_caller_upstreams, describe_routes, pod_proxy,
        ready_endpoint, store_route_command,
    },
    namespaces::claim,
    transparent::{
        apply_command_and_list_changed_topics, compile_with_topics, intention_command,
        state_with_services, upsert_entry_command,
    },
    *,
};
use crate::{
    explain::{Resolution, RouteQuery, explain_routes},
    intention,
    validation::check_change,
};

const DEFAULT_DENY: CompileOptions<'_> = CompileOptions { default_allow: false, ..TEST_OPTIONS };

/// Returns a state in which the namespace `shop` owns all names of these tests.
fn shop_state() -> State {
    let mut state = state_with_services(&[]);
    ["green", "api", "admin"].iter().for_each(|name| claim(&mut state, name, "shop"));
    state
}

/// Returns the proxy of a pod named `green`, whose default port is 8080.
fn green_pod(selected_by: &[(&str, u16)], formerly: &[(&str, u16)]) -> NodeService {
    let ports = |all: &[(&str, u16)]| {
        all.iter().map(|&(name, port)| (name.to_owned(), [port].into())).collect()
    };
    let mut proxy = pod_proxy("green", "10.1.0.1");
    let settings = PodSettings {
        selected_by: ports(selected_by),
        formerly_selected_by: ports(formerly),
        service_ports: vec![8080, 9090],
        ..PodSettings::of(&proxy).unwrap()
    };
    proxy.proxy.config.insert(POD_SETTINGS_KEY.to_owned(), settings.to_value());
    proxy.meta.insert(META_K8S_NAMESPACE.to_owned(), "shop".to_owned());
    proxy
}

/// Registers `pod` under the name of the Service `api`, as the operator does.
fn register_alias(state: &mut State, pod: &NodeService) {
    let mut alias = pod.clone();
    (alias.id, alias.service) = ("api-proxy".into(), "api-sidecar-proxy".into());
    alias.proxy.destination_service_name = "api".to_owned();
    alias.proxy.destination_service_id = "api".to_owned();
    alias.meta.insert(META_POD_IDENTITY.to_owned(), "green".to_owned());
    register(state, "n1", alias, CheckStatus::Passing);
}

fn declare_http(pod: &mut NodeService) {
    let protocols = PortProtocols([(8080, PortProtocol::Http)].into());
    pod.proxy.config.insert(PORT_PROTOCOLS_KEY.to_owned(), protocols.to_value());
}

fn first_update(state: &State, pod: &NodeService, options: CompileOptions<'_>) -> WatchResponse {
    diff(None, &compile_with_topics(state, pod, options).0, 1)
}

fn deciding<'a>(list: &'a [Intention], source: &str) -> Option<&'a Intention> {
    let matching = list.iter().filter(|rule| Pattern::parse(&rule.source).matches(source));
    matching.max_by_key(|rule| rule.precedence)
}

fn rule_at(state: &State, pod: &NodeService, port: u32, source: &str) -> Option<Intention> {
    let intentions = first_update(state, pod, DEFAULT_DENY).intentions.unwrap();
    let group = intentions.ports.iter().find(|group| group.ports.contains(&port));
    deciding(group.map_or(&intentions.list, |group| &group.list), source).cloned()
}

fn admits(state: &State, pod: &NodeService, port: u32, source: &str) -> bool {
    rule_at(state, pod, port, source).is_some_and(|rule| rule.allow)
}

/// Returns the Service `api`, whose only pod is named `green`.
fn route_to_green() -> ServiceRoute {
    let mut endpoint = ready_endpoint(1, "green");
    endpoint.proxies[0].selected_by = vec!["api".to_owned()];
    ServiceRoute { own_service: "api".to_owned(), ..api_service_route(vec![endpoint]) }
}

fn path_intentions(destination: &str, action: &str, path: &str) -> Command {
    let permission = json!({"Action": action, "HTTP": {"PathPrefix": path}});
    let sources = json!([{"Name": "web", "Permissions": [permission]}]);
    upsert_entry_command(
        json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}),
    )
}

#[test]
fn service_governs_only_the_ports_that_it_targets() {
    let (mut state, pod) = (shop_state(), green_pod(&[("api", 8080), ("admin", 9090)], &[]));
    let (_, topics) = compile_with_topics(&state, &pod, DEFAULT_DENY);
    let allow = intention_command("web", "api", Allow);
    let changed = apply_command_and_list_changed_topics(&mut state, allow);
    assert!(topics.iter().any(|topic| changed.contains(topic)), "the pod gets the new rule");
    apply(&mut state, intention_command("ops", "admin", Allow));
    let admitted = |source| [0, 8080, 9090, 7070].map(|port| admits(&state, &pod, port, source));
    assert_eq!(admitted("web"), [true, true, false, false]);
    assert_eq!(admitted("ops"), [false, false, true, false]);
}

#[test]
fn service_of_another_namespace_adds_no_rules() {
    let (mut state, pod) = (shop_state(), green_pod(&[("api", 8080)], &[]));
    apply(&mut state, intention_command("web", "api", Allow));
    assert!(admits(&state, &pod, 8080, "web"));
    claim(&mut state, "api", "bank");
    assert!(!admits(&state, &pod, 8080, "web"));
}

#[test]
fn former_service_admits_only_open_connections() {
    let (mut state, pod) = (shop_state(), green_pod(&[], &[("api", 8080)]));
    apply(&mut state, intention_command("web", "api", Allow));
    assert!(!admits(&state, &pod, 8080, "web"));
    let intentions = first_update(&state, &pod, DEFAULT_DENY).intentions.unwrap();
    assert!(deciding(&intentions.ports[0].for_open_connections, "web").unwrap().allow);
}

#[test]
fn proxy_with_one_list_gets_the_rules_of_the_default_port() {
    let (mut state, pod) = (shop_state(), green_pod(&[("api", 8080), ("admin", 9090)], &[]));
    apply(&mut state, intention_command("web", "api", Allow));
    apply(&mut state, intention_command("ops", "admin", Allow));
    let options = CompileOptions { supports_port_rules: false, ..DEFAULT_DENY };
    let intentions = first_update(&state, &pod, options).intentions.unwrap();
    assert_eq!(intentions.ports, []);
    assert!(deciding(&intentions.list, "web").unwrap().allow);
    assert_eq!(deciding(&intentions.list, "ops"), None);
}

#[test]
fn denied_path_stays_denied_beside_an_allow_for_another_name() {
    let (mut state, pod) = (shop_state(), green_pod(&[("api", 8080)], &[]));
    apply(&mut state, intention_command("web", "green", Allow));
    apply(&mut state, path_intentions("api", "allow", "/public"));
    assert!(admits(&state, &pod, 8080, "web"), "one allow suffices");
    apply(&mut state, path_intentions("api", "deny", "/admin"));
    let rule = rule_at(&state, &pod, 8080, "web").unwrap();
    let HttpIntention { permissions, otherwise_allow, .. } = rule.http.unwrap();
    let denies_path = permissions.len() == 1 && !permissions[0].allow;
    assert!(!rule.allow && denies_path && otherwise_allow, "{permissions:?}");
}

proptest! {
    /// `intention check`, the pod's sidecar and the documented rule agree.
    #[test]
    fn narrowest_destination_decides_and_a_deny_wins(
        actions in prop::array::uniform8(prop::option::of(any::<bool>())),
    ) {
        let (mut state, pod) = (shop_state(), green_pod(&[("api", 8080), ("admin", 8080)], &[]));
        register_alias(&mut state, &pod);
        let destinations = ["green", "api", "admin", "*"];
        for (destination, actions) in destinations.iter().zip(actions.chunks(2)) {
            for (source, allows) in ["web", "*"].iter().zip(actions) {
                let Some(allows) = allows else { continue };
                let action = if *allows { Allow } else { Deny };
                apply(&mut state, intention_command(source, destination, action));
            }
        }
        let verdicts = Vec::from_iter(actions.chunks(2).map(|pair| pair[0].or(pair[1])));
        let of_services = verdicts[..3].iter().flatten().copied().min();
        let expected = of_services.or(verdicts[3]).unwrap_or(false);
        prop_assert_eq!(admits(&state, &pod, 8080, "web"), expected);
        let name = intention::deciding_name(&state, "web", "api");
        prop_assert_eq!(intention::decide(&state, "web", &name, false).allow, expected);
    }
}

#[test]
fn check_and_explain_follow_a_service_without_registrations_to_its_port() {
    let mut state = shop_state();
    let pod = green_pod(&[("api", 9090), ("admin", 9090)], &[]);
    register(&mut state, "n1", pod, CheckStatus::Passing);
    let mut route = route_to_green();
    Arc::make_mut(&mut route.slices[0]).ports[0].port = 9090;
    apply(&mut state, store_route_command("east", route));
    apply(&mut state, intention_command("web", "green", Allow));
    assert_eq!(intention::deciding_name(&state, "web", "api"), "green");
    apply(&mut state, intention_command("web", "admin", Deny));
    assert_eq!(intention::deciding_name(&state, "web", "api"), "admin");

    let query = RouteQuery {
        source: "web",
        destination: "api",
        request: None,
        has_host: false,
        resolution: Resolution::Chain,
        datacenter: "dc1",
        remote: None,
        default_policies: intention::DefaultPolicies::ALLOW,
        viewer: None,
    };
    let split = explain_routes(&state, query).unwrap().routes.remove(0).splits.remove(0);
    assert_eq!(split.targets[0].pod_services, ["green"]);
    assert_eq!(split.targets[0].healthy, Some(1));
    assert!(!split.decision.unwrap().allowed);
}

#[test]
fn callers_of_the_service_reach_pods_with_another_name() {
    let mut state = shop_state();
    apply(&mut state, store_route_command("east", route_to_green()));
    let upstreams = |state: &State| compile_caller_upstreams(state, DEFAULT_DENY);
    assert_eq!(upstreams(&state), []);
    let (_, topics) = compile_with_topics(&state, &caller_proxy(), DEFAULT_DENY);
    let allow = intention_command("web", "api", Allow);
    let changed = apply_command_and_list_changed_topics(&mut state, allow);
    assert!(topics.iter().any(|topic| changed.contains(topic)));
    let allowed = upstreams(&state);
    assert_eq!(describe_routes(&allowed), ["10.96.0.1:80 -> green@10.1.0.1:8080"]);
    let by_address = allowed.iter().find(|upstream| upstream.id == "shop/api:pods").unwrap();
    assert!(by_address.endpoints[0].spiffe_id.ends_with("/svc/green"));

    for (allowing, denying) in [("api", "green"), ("green", "api")] {
        apply(&mut state, intention_command("web", allowing, Allow));
        apply(&mut state, intention_command("web", denying, Deny));
        let routes = describe_routes(&upstreams(&state));
        assert!(routes.iter().all(|route| !route.contains("green@")), "{denying}: {routes:?}");
    }
}

#[test]
fn upstream_expects_the_pods_own_name_behind_an_alias() {
    let mut state = shop_state();
    register_alias(&mut state, &green_pod(&[("api", 8080)], &[]));
    let mut web = web_proxy();
    web.proxy.upstreams[0].destination_name = "api".to_owned();
    let upstreams = first_update(&state, &web, TEST_OPTIONS).upstreams;
    assert!(upstreams[0].endpoints[0].spiffe_id.ends_with("/svc/green"), "{upstreams:?}");
}

#[test]
fn declared_protocol_applies_unless_service_defaults_choose_one() {
    let (mut state, mut pod) = (shop_state(), green_pod(&[("api", 8080)], &[]));
    declare_http(&mut pod);
    let mut route = route_to_green();
    route.ports[0].protocol = Some(PortProtocol::Http);
    apply(&mut state, store_route_command("east", route));
    register_alias(&mut state, &pod);
    let mut explicit = web_proxy();
    explicit.proxy.upstreams[0].destination_name = "api".to_owned();
    for (written, is_lenient, is_strict) in
        [("", true, false), ("tcp", false, false), ("http", false, true)]
    {
        let defaults = json!({"Kind": "service-defaults", "Name": "api", "Protocol": written});
        apply(&mut state, upsert_entry_command(defaults));
        let proxy = first_update(&state, &pod, TEST_OPTIONS).proxy.unwrap();
        let inbound = (proxy.lenient_http.is_some(), proxy.inbound_http.is_some());
        assert_eq!(inbound, (is_lenient, is_strict), "{written:?}");
        for caller in [&caller_proxy(), &explicit] {
            let routings = first_update(&state, caller, TEST_OPTIONS).routings;
            let routes = Vec::from_iter(routings.iter().flat_map(|routing| &routing.routes));
            let has = |lenient| routes.iter().any(|route| route.is_lenient == lenient);
            assert_eq!((has(true), has(false)), (is_lenient, is_strict), "{written:?}");
            assert!(routes.iter().all(|route| route.retry.is_none()));
        }
    }
}

#[test]
fn l7_intentions_need_only_a_declared_protocol() {
    let (mut state, mut pod) = (shop_state(), green_pod(&[("api", 8080)], &[]));
    let write = path_intentions("api", "allow", "/public");
    check_change(&state, &write).expect("the first pod may declare HTTP");
    register_alias(&mut state, &pod);
    assert!(check_change(&state, &write).is_err());
    declare_http(&mut pod);
    register_alias(&mut state, &pod);
    check_change(&state, &write).unwrap();
    apply(&mut state, write);
    let tcp = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "tcp"});
    assert!(check_change(&state, &upsert_entry_command(tcp)).is_err());
}
