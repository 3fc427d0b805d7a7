//! TLS listeners, client certificates and TLS backends.

use lictor_api::{
    mesh::v1::listener_section::Mode,
    types::{
        gateway_api::{BackendTls, ClientValidation, ListenerProtocol::Passthrough},
        kubernetes::{PORT_PROTOCOLS_KEY, PortProtocols},
    },
};

use super::*;
use crate::{
    explain::gateway_report::{Selection, report_gateways},
    fixtures::{entry, inspect, store},
    intention::DefaultPolicies,
    proxy::tests::kubernetes::pod_proxy,
};

fn store_ca(pem: &str) -> Command {
    store_command(RecordKind::ConfigMap, "ca", Record::CaBundle { pem: pem.to_owned() })
}

/// Port 443 verifies its clients. Port 8443 has HTTPS and passthrough. Port 80 has a TLS backend.
fn state_with_tls() -> State {
    let mut state = state_with_listeners(&[
        (Http, 80, ""),
        (Https, 443, ""),
        (Https, 8443, ""),
        (Passthrough, 8443, "db.test"),
    ]);
    let pair = CertificateRecord { certificate: "chain".to_owned(), private_key: "key".into() };
    apply(&mut state, store_command(RecordKind::Secret, "tls", Record::Certificate(pair)));
    let gateway = lictor_api::types::gateway_api::PodGateway::of(&edge()).unwrap();
    let validation =
        ClientValidation { ports: vec![443], ca_bundles: vec![in_shop("ca")], is_optional: false };
    let stored = state.gateway_records.gateway(&gateway).unwrap().clone();
    let record = GatewayRecord { client_validations: vec![validation], ..stored };
    apply(&mut state, store_command(RecordKind::Gateway, "edge", Record::Gateway(record)));

    let mut secure = route("secure", "80", &[], "/");
    let tls = BackendTls {
        server_name: "api.test".to_owned(),
        ca_bundles: vec!["ca".to_owned()],
        ..<_>::default()
    };
    secure.backends[0].tls = Some(Arc::new(tls));
    secure.rules[0].actions.0.splits[0].backend = secure.backends[0].id();
    apply(&mut state, route_command(secure));
    apply(&mut state, route_command(route("db", "8443db.test", &[], "")));
    let service = api_service_route(vec![ready_endpoint(1, "")]);
    apply(&mut state, store_route_command("kubernetes", service));
    state
}

#[test]
fn missing_ca_keeps_the_requirement() {
    let mut state = state_with_tls();
    let describe = |state: &State| {
        let settings = snapshot(state, &edge(), None).gateway.unwrap();
        let of_clients = settings.listeners[1].tls.clone().unwrap().client_cas;
        let cas = [of_clients, settings.backend_tls[0].cas.clone()].map(Option::unwrap);
        (settings.ca_bundles, cas.map(|it| (it.bundles, it.problem.is_empty())))
    };
    assert_eq!(describe(&state), (vec![], [(vec![], false), (vec![], false)]));
    for pem in ["first", "second"] {
        assert_wakes(&mut state, &edge(), store_ca(pem));
        assert_eq!(describe(&state), (vec![pem.to_owned()], [(vec![0], true), (vec![0], true)]));
    }
}

#[test]
fn older_gateway_serves_nothing_that_it_cannot_protect() {
    let mut state = state_with_tls();
    apply(&mut state, store_ca("pem"));
    let current = snapshot(&state, &edge(), None);
    let modes = listeners(&current)[2].sections.iter().map(v1::ListenerSection::mode);
    assert_eq!(Vec::from_iter(modes), [Mode::Https, Mode::Passthrough]);

    let options = CompileOptions { supports_gateway_tls: false, ..TEST_OPTIONS };
    let old = TestStream::default().next_update(&state, &edge(), options).0.unwrap();
    assert_eq!(Vec::from_iter(listeners(&old).iter().map(|it| it.port)), [80, 8443]);
    let id = &current.gateway.as_ref().unwrap().backend_tls[0].backend;
    for (response, expected) in [(&current, 1), (&old, 0)] {
        let backend = response.upstreams.iter().find(|it| it.id == *id).unwrap();
        let host = response.virtual_hosts.iter().find(|it| it.id == "8443/db.test").unwrap();
        assert_eq!([backend.endpoints.len(), host.routes.len()], [expected; 2]);
    }
}

#[test]
fn closed_host_does_not_fall_back() {
    let mut state = state_with_listeners(&[(Http, 80, "")]);
    apply(&mut state, route_command(route("all", "80", &[], "/")));
    let mut closed = route("large", "80", &["a.test"], "/admin");
    closed.attachments[0].is_closed = true;
    apply(&mut state, route_command(closed));
    let hosts = snapshot(&state, &edge(), None).virtual_hosts;
    let host = hosts.iter().find(|it| it.id == "80/a.test").unwrap();
    assert_eq!(host.routes, [v1::GatewayRoute::default()]);
}

#[test]
fn diagnosis_follows_the_protocol_of_the_backends_port() {
    let mut state = state_with_tls();
    register(&mut state, "node1-virtual", edge(), CheckStatus::Passing);
    let service = api_service_route(vec![ready_endpoint(1, "api")]);
    apply(&mut state, store_route_command("kubernetes", service));
    store(&mut state, entry("service-defaults", "api", json!({"Protocol": "http"})));
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let sources = json!({"Sources": [{"Name": "edge", "Permissions": permissions}]});
    store(&mut state, entry("service-intentions", "api", sources));
    let query = RouteQuery {
        source: "edge",
        destination: "api",
        request: None,
        has_host: false,
        resolution: Resolution::Chain,
        datacenter: "dc1",
        remote: None,
        default_policies: DefaultPolicies::DENY,
        viewer: None,
    };
    for (declared, expected) in
        [(None, (vec![80], true)), (Some(PortProtocol::Tcp), (vec![], false))]
    {
        let mut proxy = pod_proxy("api", "10.1.0.1");
        let protocols = PortProtocols(declared.map(|it| (8080, it)).into_iter().collect());
        proxy.proxy.config.insert(PORT_PROTOCOLS_KEY.to_owned(), protocols.to_value());
        register(&mut state, "node1-virtual", proxy, CheckStatus::Passing);

        let explained = explain_routes(&state, query).unwrap();
        let is_allowed = explained.routes[0].splits[0].decision.as_ref().unwrap().allowed;
        assert_eq!((explained.gateway.unwrap().tls_to_http_ports, is_allowed), expected);
        let (mut report, _) =
            report_gateways(inspect(&state, None), DefaultPolicies::DENY, Selection::All);
        let backend = report.gateways.remove(0).backends.remove(0);
        assert_eq!((backend.tls_to_http_ports, backend.denied_target.is_empty()), expected);
    }
}
