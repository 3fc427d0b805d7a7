use std::sync::Arc;

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    types::{
        explain::RouteExplanation,
        gateway_api::{
            Attachment, BackendReference, Encoded, ObjectName, Record, RecordChanges, RecordKey,
            RecordKind, RecordUpdate, RouteRecord, RouteRule,
        },
        kubernetes::PortProtocol,
        traffic::TrafficRow,
    },
    wire,
};
use lictor_core::{fsm::Command, state::State};
use serde_json::json;

use super::{QUERY, apply};
use crate::{
    explain::{
        RouteQuery, explain_routes,
        gateway_report::{Selection, report_gateways},
        is_call_outside_mesh,
    },
    fixtures::{entry, inspect, mesh_with_api, pod_gateway_instance, store},
    intention::DefaultPolicies,
};

const OLD: &str = "old.shop.svc";
const EDGE: RouteQuery<'_> = RouteQuery {
    source: "edge",
    destination: OLD,
    default_policies: DefaultPolicies::DENY,
    ..QUERY
};

fn object(name: &str) -> ObjectName {
    ObjectName { namespace: "shop".to_owned(), name: name.to_owned() }
}

fn update(kind: RecordKind, name: &str, record: Record) -> RecordUpdate {
    let key = RecordKey { kind, name: object(name) };
    RecordUpdate { key, digest: name.to_owned(), record: Arc::new(record) }
}

/// Returns a route that sends 3 of 4 calls to `service`, and the rest to an invalid backend. A
/// route without a host is a TCPRoute.
fn route(name: &str, host: &str, prefix: &str, service: &str) -> RecordUpdate {
    let is_tcp = host.is_empty();
    let (kind, listener, protocol) = if is_tcp {
        (RecordKind::TcpRoute, "tcp", PortProtocol::Tcp)
    } else {
        (RecordKind::HttpRoute, "http", PortProtocol::Http)
    };
    let backend = BackendReference { service: object(service), port: 80, protocol, tls: None };
    let splits = vec![
        v1::GatewaySplit { backend: backend.id(), weight: 3, ..Default::default() },
        v1::GatewaySplit { error_status: 500, weight: 1, ..Default::default() },
    ];
    let actions = v1::GatewayRoute { name: format!("{name}/1"), splits, ..Default::default() };
    let comparison = Some(Comparison::Prefix(prefix.to_owned()));
    let path = Some(v1::TextMatch { comparison, ignore_case: false });
    let matches = (!is_tcp).then(|| Encoded(v1::HttpMatch { path, ..Default::default() }));
    let attachment = Attachment {
        gateway: object("edge"),
        listener: listener.to_owned(),
        hostnames: Vec::from_iter((!is_tcp).then(|| host.to_owned())),
        ..Attachment::default()
    };
    let record = RouteRecord {
        services: Vec::new(),
        created: 0,
        attachments: vec![attachment],
        rules: vec![RouteRule {
            matches: Vec::from_iter(matches),
            actions: Encoded(actions),
            ..<_>::default()
        }],
        backends: vec![backend],
    };
    update(kind, name, Record::Route(record))
}

/// The Service `old` has one ready endpoint without a sidecar. Config entries with the gateway's
/// name have a problem.
fn kubernetes_gateway() -> State {
    let mut state = mesh_with_api();
    let instance = pod_gateway_instance("shop", "edge");
    let registration = json!({"Node": "n1", "Address": "192.0.2.2", "Service": instance});
    apply(&mut state, Command::Register(wire::from_value(registration).unwrap()));

    let listeners = json!({"Listeners": [
        {"Name": "http", "Port": 80, "Protocol": "HTTP"},
        {"Name": "tcp", "Port": 9000, "Protocol": "TCP"},
    ]});
    let updated = vec![
        update(
            RecordKind::Gateway,
            "edge",
            Record::Gateway(serde_json::from_value(listeners).unwrap()),
        ),
        route("exact", "a.shop.test", "/new", "new"),
        route("wildcard", "*.shop.test", "/old", "old"),
        route("raw", "", "", "db"),
    ];
    let changes = RecordChanges { cluster: "kubernetes".to_owned(), updated, removed: Vec::new() };
    apply(&mut state, Command::GatewayRecords(Box::new(changes)));

    let endpoints = json!([{"Address": "10.1.0.1"}, {"Address": "10.1.0.2", "State": "not-ready"}]);
    let service = json!({"Namespace": "shop", "Name": "old", "Ports": [{"Port": 80}],
        "Slices": [{"Name": "a", "Ports": [{"Port": 8080}], "Endpoints": endpoints}]});
    let changes = json!({"Cluster": "kubernetes", "Updated": [{"Route": service}]});
    apply(&mut state, Command::ServiceRoutes(serde_json::from_value(changes).unwrap()));

    let tls = json!({"Certificates": [{"Name": "missing"}]});
    let listeners = json!([{"Name": "https", "Port": 443, "Protocol": "http", "TLS": tls}]);
    store(&mut state, entry("api-gateway", "edge", json!({"Listeners": listeners})));
    state
}

fn explain_path(state: &State, path: &str) -> RouteExplanation {
    let builder = http::Request::builder().uri(path).header("host", "a.shop.test");
    let request = builder.body(()).unwrap().into_parts().0;
    explain_routes(state, RouteQuery { request: Some(&request), has_host: true, ..EDGE }).unwrap()
}

#[test]
fn request_falls_back_to_the_routes_of_a_wildcard_host() {
    let state = kubernetes_gateway();
    for (path, name) in [("/new", Some("exact")), ("/old", Some("wildcard")), ("/other", None)] {
        let route = explain_path(&state, path).gateway.unwrap().routes.remove(0);
        assert_eq!(route.forwards_to(OLD), path == "/old", "{route:?}");
        assert_eq!(route.kubernetes_route.map(|key| key.name), name.map(object), "{path}");
    }
}

#[test]
fn backend_outside_the_mesh_has_endpoints_and_no_decision() {
    let state = kubernetes_gateway();
    for (destination, protocol, healthy) in
        [(OLD, "http", Some(1)), ("db.shop.svc", "tcp", Some(0)), ("typo.shop.svc", "http", None)]
    {
        let explanation = explain_routes(&state, RouteQuery { destination, ..EDGE }).unwrap();
        let split = &explanation.routes[0].splits[0];
        assert_eq!((&*explanation.protocol, split.targets[0].healthy), (protocol, healthy));
        assert_eq!(split.decision, None);
        let gateway = explanation.gateway.unwrap();
        assert!(gateway.is_outside_mesh && !gateway.has_entry && gateway.problems.is_empty());
        assert_eq!(gateway.kubernetes_gateway, Some(object("edge")));
    }
    let in_mesh = explain_routes(&state, RouteQuery { destination: "api", ..EDGE }).unwrap();
    assert!(!in_mesh.routes[0].splits[0].decision.as_ref().unwrap().allowed);
}

#[test]
fn report_lists_the_gateway_once_without_denials_or_entry_problems() {
    let state = kubernetes_gateway();
    for selection in [Selection::All, Selection::Gateway("edge"), Selection::Backend(OLD)] {
        let (report, _) = report_gateways(inspect(&state, None), DefaultPolicies::DENY, selection);
        let [gateway] = &report.gateways[..] else { panic!("{report:?}") };
        assert!(report.problems.is_empty() && !gateway.has_entry, "{report:?}");
        assert_eq!(gateway.kubernetes_gateway, Some(object("edge")));
        assert!(gateway.backends.iter().any(|it| it.service == OLD), "{report:?}");
        assert!(
            gateway.backends.iter().all(|it| it.is_outside_mesh && it.denied_target.is_empty())
        );
    }
}

#[test]
fn tcp_listener_lists_all_splits() {
    let state = kubernetes_gateway();
    let query = RouteQuery { destination: "db.shop.svc", ..EDGE };
    let route = explain_routes(&state, query).unwrap().gateway.unwrap().routes.remove(0);
    let splits = route.splits.iter().map(|it| (&*it.service, it.percent, it.is_outside_mesh));
    assert_eq!(Vec::from_iter(splits), [("db.shop.svc", 75.0, true), ("", 25.0, false)]);
}

#[test]
fn only_a_gateway_calls_services_outside_the_mesh() {
    let state = kubernetes_gateway();
    for (source, destination, seconds_since_success, expected) in [
        ("edge", OLD, None, true),
        ("deleted", OLD, Some(60), true),
        ("api", OLD, None, false),
        ("edge", "api", Some(1), false),
        ("edge", "api.svc", Some(1), false),
    ] {
        let (source, destination) = (source.to_owned(), destination.to_owned());
        let row = TrafficRow { source, destination, seconds_since_success, ..Default::default() };
        assert_eq!(is_call_outside_mesh(&state, &row), expected, "{row:?}");
    }
}

#[test]
fn mirror_is_listed_with_its_share_of_all_requests() {
    let mut state = kubernetes_gateway();
    let mut changed = route("exact", "a.shop.test", "/new", "new");
    let Record::Route(record) = Arc::make_mut(&mut changed.record) else { panic!("a route") };
    let copy = BackendReference { service: object("old"), ..record.backends[0].clone() };
    let mirror =
        v1::RequestMirror { backend: copy.id(), numerator: 1, denominator: 5, ..<_>::default() };
    record.rules[0].actions.0.splits[0].mirrors.push(mirror);
    record.backends.push(copy);
    let changes = RecordChanges {
        cluster: "kubernetes".to_owned(),
        updated: vec![changed],
        removed: Vec::new(),
    };
    apply(&mut state, Command::GatewayRecords(Box::new(changes)));
    let route = explain_path(&state, "/new").gateway.unwrap().routes.remove(0);
    assert!(route.forwards_to(OLD), "{route:?}");
    assert_eq!(Vec::from_iter(route.mirrors.iter().map(|it| it.percent)), [15.0]);
}
