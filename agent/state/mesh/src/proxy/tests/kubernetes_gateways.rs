//! Tests for the listeners, routes and backends of Kubernetes Gateways.

mod tls;

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    types::{
        claim::Claim,
        gateway_api::{
            Attachment, BackendReference, CertificateRecord, Encoded, GatewayRecord,
            ListenerProtocol::{self, Http, Https, Tcp},
            ListenerRecord, ObjectName, PolicyRecord, Record, RecordChanges, RecordKey, RecordKind,
            RecordUpdate, RouteRecord, RouteRule,
        },
        kubernetes::{PortProtocol, ServiceRoute, SliceEndpoint},
    },
};

use super::{
    gateways::{assert_wakes, listeners, registration, snapshot},
    kubernetes::{api_service_route, endpoint_slice, ready_endpoint, store_route_command},
    resolvers::write_resolver,
    transparent::{apply_command_and_list_changed_topics, intention_command, state_with_services},
    *,
};
use crate::{
    explain::{Resolution, RouteQuery, explain_routes},
    fixtures::pod_gateway_instance,
    gateway::backend_services,
};

fn in_shop(name: &str) -> ObjectName {
    ObjectName { namespace: "shop".to_owned(), name: name.to_owned() }
}

fn edge() -> NodeService {
    pod_gateway_instance("shop", "edge")
}

fn store_command(kind: RecordKind, name: &str, record: Record) -> Command {
    let key = RecordKey { kind, name: in_shop(name) };
    let updated = vec![RecordUpdate { key, digest: String::new(), record: Arc::new(record) }];
    let changes = RecordChanges { cluster: "kubernetes".to_owned(), updated, removed: Vec::new() };
    Command::GatewayRecords(Box::new(changes))
}

/// Each listener is named after its port and hostname. An HTTPS listener uses the Secret `tls`.
fn state_with_listeners(listeners: &[(ListenerProtocol, u16, &str)]) -> State {
    let listener = |&(protocol, port, hostname): &(ListenerProtocol, u16, &str)| ListenerRecord {
        name: format!("{port}{hostname}"),
        port,
        protocol,
        hostname: hostname.to_owned(),
        certificates: (protocol == Https).then(|| in_shop("tls")).into_iter().collect(),
        policies: Vec::new(),
    };
    let record =
        GatewayRecord { listeners: listeners.iter().map(listener).collect(), ..<_>::default() };
    let mut state = state_with_services(&["spare"]);
    apply(&mut state, store_command(RecordKind::Gateway, "edge", Record::Gateway(record)));
    for (service, namespace) in [("api", "shop"), ("vault", "bank")] {
        let (service, namespace) = (service.to_owned(), namespace.to_owned());
        let claim = Claim { service, namespace, ..Claim::default() };
        apply(&mut state, Command::Claim(ClaimCommand::Set(claim)));
    }
    state
}

/// Returns a route from a path prefix to port 80 of the Service `api`.
fn route(name: &str, listener: &str, hostnames: &[&str], prefix: &str) -> RouteRecord {
    let protocol = if prefix.is_empty() { PortProtocol::Tcp } else { PortProtocol::Http };
    let backend = BackendReference { service: in_shop("api"), port: 80, protocol, tls: None };
    let split = v1::GatewaySplit { backend: backend.id(), weight: 1, ..<_>::default() };
    let actions = v1::GatewayRoute { name: name.to_owned(), splits: vec![split], ..<_>::default() };
    let comparison = Some(Comparison::Prefix(prefix.to_owned()));
    let path = Some(v1::TextMatch { comparison, ignore_case: false });
    let conditions =
        (!prefix.is_empty()).then(|| Encoded(v1::HttpMatch { path, ..<_>::default() }));
    RouteRecord {
        created: 10,
        attachments: vec![Attachment {
            gateway: in_shop("edge"),
            listener: listener.to_owned(),
            hostnames: hostnames.iter().map(|it| (*it).to_owned()).collect(),
            ..Attachment::default()
        }],
        rules: vec![RouteRule {
            matches: Vec::from_iter(conditions),
            actions: Encoded(actions),
            ..<_>::default()
        }],
        backends: vec![backend],
        services: Vec::new(),
    }
}

fn route_command(route: RouteRecord) -> Command {
    let name = route.rules[0].actions.0.name.clone();
    store_command(RecordKind::HttpRoute, &name, Record::Route(route))
}

/// Describes each virtual host as `ID: ROUTE ROUTE > FALLBACK`.
fn describe_hosts(state: &State) -> Vec<String> {
    let describe = |host: &v1::VirtualHost| {
        let names = Vec::from_iter(host.routes.iter().map(|route| route.name.as_str()));
        format!("{}: {} > {}", host.id, names.join(" "), host.fallback)
    };
    snapshot(state, &edge(), None).virtual_hosts.iter().map(describe).collect()
}

fn state_with_backend(service: ServiceRoute) -> State {
    let mut state = state_with_listeners(&[(Http, 80, "")]);
    apply(&mut state, route_command(route("r", "80", &[], "/")));
    assert_wakes(&mut state, &edge(), store_route_command("kubernetes", service));
    state
}

/// Describes the only backend as `NAME: ENDPOINT ENDPOINT`.
fn describe_backend(state: &State) -> String {
    let response = snapshot(state, &edge(), None);
    let [upstream] = &response.upstreams[..] else { panic!("{response:?}") };
    assert_eq!(response.virtual_hosts[0].routes[0].splits[0].service, upstream.service);
    assert_eq!(response.routings.len(), 1);
    let endpoints = upstream.endpoints.iter().map(|it| match it.spiffe_id.rsplit_once('/') {
        Some((_, service)) if !it.is_plaintext => {
            format!("{service}@{}", it.pod.as_ref().map_or(0, |pod| pod.target_port))
        }
        None if it.is_plaintext => format!("{}:{}", it.address, it.port),
        _ => panic!("{it:?}"),
    });
    format!("{}: {}", upstream.service, Vec::from_iter(endpoints).join(" "))
}

fn describe_endpoints(endpoints: Vec<SliceEndpoint>) -> String {
    describe_backend(&state_with_backend(api_service_route(endpoints)))
}

#[test]
fn hosts_fall_back_within_their_listener() {
    let mut state = state_with_listeners(&[(Http, 80, ""), (Http, 80, "*.bank.test")]);
    for route in [
        route("all", "80", &[], "/"),
        route("exact", "80", &["eu.shop.test", "eu.bank.test"], "/"),
        route("wide", "80", &["*.test"], "/"),
        route("bank", "80*.bank.test", &["us.bank.test"], "/"),
        route("lost", "81", &[], "/"),
    ] {
        assert_wakes(&mut state, &edge(), route_command(route));
    }
    let expected = [
        "80/*: all > ",
        "80/*.test: wide > 80/*",
        "80/eu.shop.test: exact > 80/*.test",
        "80/*.bank.test:  > ",
        "80/us.bank.test: bank > 80/*.bank.test",
    ];
    let mut hosts = describe_hosts(&state);
    hosts.sort_by_key(|host| expected.iter().position(|it| it == host));
    assert_eq!(hosts, expected);
}

#[test]
fn longer_path_wins_and_then_the_older_route() {
    let mut state = state_with_listeners(&[(Http, 80, "")]);
    for route in [
        route("b", "80", &[], "/"),
        route("a", "80", &[], "/"),
        RouteRecord { created: 1, ..route("old", "80", &[], "/") },
        route("long", "80", &[], "/long"),
    ] {
        apply(&mut state, route_command(route));
    }
    assert_eq!(describe_hosts(&state), ["80/*: long old a b > "]);
}

#[test]
fn keys_reach_only_the_gateways_own_pods() {
    let mut state = state_with_listeners(&[(Https, 443, ""), (Http, 443, "plain.test")]);
    apply(&mut state, route_command(route("r", "443", &[], "/")));
    let without_key = snapshot(&state, &edge(), None);
    assert_eq!(listeners(&without_key)[0].tls, Some(v1::GatewayTls::default()));
    assert_eq!(without_key.virtual_hosts, []);

    let pair = CertificateRecord { certificate: "chain".to_owned(), private_key: "key".into() };
    assert_wakes(
        &mut state,
        &edge(),
        store_command(RecordKind::Secret, "tls", Record::Certificate(pair)),
    );
    register(&mut state, "node1-virtual", edge(), CheckStatus::Passing);
    assert_eq!(describe_hosts(&state), ["443/*: r > "]);
    let count = |gateway| snapshot(&state, &gateway, None).gateway.unwrap().certificates.len();
    let others = [registration(ServiceKind::ApiGateway), pod_gateway_instance("bank", "edge")];
    assert_eq!((count(edge()), others.map(count)), (1, [0, 0]));
}

#[test]
fn tcp_listener_opens_for_its_oldest_route() {
    let mut state = state_with_listeners(&[(Tcp, 5432, "")]);
    assert_eq!(listeners(&snapshot(&state, &edge(), None)), []);
    let mut newer = route("a", "5432", &[], "");
    newer.rules[0].actions.0.splits[0].weight = 7;
    apply(&mut state, route_command(newer));
    apply(&mut state, route_command(RouteRecord { created: 1, ..route("b", "5432", &[], "") }));
    let response = snapshot(&state, &edge(), None);
    let listener = &listeners(&response)[0];
    assert_eq!(
        (listener.tcp_backend.as_str(), listener.tcp_splits[0].weight),
        ("shop/api:80:tcp", 1)
    );
    assert_eq!(response.routings, []);
}

#[test]
fn only_endpoints_without_a_sidecar_are_plaintext() {
    let (in_mesh, outside) = (ready_endpoint(1, "api"), ready_endpoint(2, ""));
    assert_eq!(describe_endpoints(vec![in_mesh.clone()]), "api: api@8080");
    assert_eq!(describe_endpoints(vec![outside.clone()]), "api.shop.svc: 10.1.0.2:8080");
    let mut state = state_with_backend(api_service_route(vec![in_mesh, outside]));
    assert_eq!(describe_backend(&state), "api: api@8080 10.1.0.2:8080");
    assert_wakes(&mut state, &edge(), intention_command("edge", "api", IntentionAction::Deny));
    assert_eq!(describe_backend(&state), "api: api@8080");
}

#[test]
fn slice_cannot_expose_the_mesh_pods_of_another_namespace() {
    let mut state = state_with_backend(api_service_route(vec![ready_endpoint(1, "vault")]));
    assert_eq!(describe_backend(&state), "api.shop.svc: ");
    register(&mut state, "node1-virtual", edge(), CheckStatus::Passing);
    assert!(backend_services(&state, ServiceKind::ApiGateway, "edge").is_empty());
}

#[test]
fn resolver_applies_to_the_default_port_and_to_a_service_without_pods() {
    let pods = || vec![ready_endpoint(1, "api")];
    let slices = vec![endpoint_slice("api-1", &[("http", 9090)], pods())];
    for (service, expected) in [
        (api_service_route(pods()), "api: spare@0"),
        (api_service_route(Vec::new()), "api: spare@0"),
        (ServiceRoute { slices, ..api_service_route(Vec::new()) }, "api: api@9090"),
    ] {
        let mut state = state_with_backend(service);
        write_resolver(&mut state, "api", json!({"Redirect": {"Service": "spare"}}));
        assert_eq!(describe_backend(&state), expected);
        register(&mut state, "node1-virtual", edge(), CheckStatus::Passing);
        let query = RouteQuery {
            source: "edge",
            destination: "api",
            request: None,
            has_host: false,
            resolution: Resolution::Chain,
            datacenter: "dc1",
            remote: None,
            default_policies: crate::intention::DefaultPolicies::ALLOW,
            viewer: None,
        };
        let other_ports = explain_routes(&state, query).unwrap().gateway.unwrap().other_ports;
        assert_eq!(other_ports, Vec::from_iter(expected.ends_with("9090").then_some(9090)));
    }
}

#[test]
fn resolver_cannot_expose_a_service_of_another_namespace() {
    let mut state = state_with_backend(api_service_route(vec![ready_endpoint(1, "api")]));
    register(&mut state, "vault", sidecar_for_service("vault", 21000), CheckStatus::Passing);
    write_resolver(&mut state, "api", json!({"Redirect": {"Service": "vault"}}));
    assert_eq!(describe_backend(&state), "api: ");
    let reason = snapshot(&state, &edge(), None).upstreams.remove(0).unsupported;
    assert!(reason.contains("ReferenceGrant"), "{reason}");
}

#[test]
fn endpoint_change_wakes_the_backends_but_not_the_routes() {
    let mut state = state_with_backend(api_service_route(vec![ready_endpoint(1, "")]));
    for (endpoints, wakes_routes) in [
        (vec![ready_endpoint(2, "")], false),
        (vec![ready_endpoint(2, "api")], true),
        (vec![ready_endpoint(2, "api"), ready_endpoint(3, "api")], false),
        (Vec::new(), true),
    ] {
        let mut routes = WatchSet::default();
        crate::proxy::compile(&state, &mut routes, Subject::Proxy(&edge()), TEST_OPTIONS).unwrap();
        let command = store_route_command("kubernetes", api_service_route(endpoints));
        let changed = apply_command_and_list_changed_topics(&mut state.clone(), command.clone());
        assert_eq!(routes.iter().any(|it| changed.contains(it)), wakes_routes, "{changed:?}");
        assert_wakes(&mut state, &edge(), command);
    }
}

#[test]
fn route_is_denied_until_its_policy_is_stored() {
    let mut state = state_with_listeners(&[(Http, 80, ""), (Tcp, 5432, "")]);
    for mut record in [route("http", "80", &[], "/"), route("tcp", "5432", &[], "")] {
        record.rules[0].policies = vec![in_shop("guard")];
        apply(&mut state, route_command(record));
    }
    let describe = |state: &State| {
        let response = snapshot(state, &edge(), None);
        let route = &response.virtual_hosts[0].routes[0];
        assert_eq!(route.access_policies, ["shop/guard"]);
        let of_ports =
            Vec::from_iter(listeners(&response).iter().map(|it| it.access_policies.len()));
        let policy = &response.gateway.as_ref().unwrap().access_policies[0];
        (policy.problem.is_empty(), route.jwt.len(), of_ports)
    };
    assert_eq!(describe(&state), (false, 0, vec![0, 1]));
    // No TCP connection can meet a JWT requirement, so its port closes.
    for (jwt, expected) in
        [(None, (true, 0, vec![0, 1])), (Some(<_>::default()), (true, 1, vec![0]))]
    {
        let record = Record::Policy(Box::new(PolicyRecord { jwt, ..<_>::default() }));
        assert_wakes(
            &mut state,
            &edge(),
            store_command(RecordKind::GatewayAccessPolicy, "guard", record),
        );
        assert_eq!(describe(&state), expected);
    }
}
