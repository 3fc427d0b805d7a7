//! Tests for the access rules in the config entries of gateways.

use lictor_api::mesh::v1;

use super::{
    gateways::{
        api_snapshot, http_listener, listeners, parents, registration, rule_to,
        state_with_listeners, store, store_tcp_route,
    },
    resolvers::write_resolver,
    *,
};

fn office() -> Value {
    json!({"AllowedNetworks": ["10.0.0.0/8"]})
}

/// `/a` leads to `a` and `/b` to `b`, with one `Access` block each.
fn state_with_rules(of_a: &Value, of_b: &Value) -> State {
    let tcp = json!({"Name": "tcp", "Port": 5432, "Protocol": "tcp", "Access": office()});
    let mut state = state_with_listeners(json!([http_listener("http", 80, ""), tcp]));
    let rules = [("a", of_a), ("b", of_b)].map(|(service, access)| {
        let mut rule = rule_to(service);
        rule["Matches"] = json!([{"Path": {"Match": "prefix", "Value": format!("/{service}")}}]);
        rule["Filters"] = json!({"Access": access});
        rule
    });
    store(&mut state, "http-route", "r", json!({"Parents": parents("http"), "Rules": rules}));
    state
}

fn policies(response: &WatchResponse) -> &[v1::AccessPolicy] {
    &response.gateway.as_ref().unwrap().access_policies
}

#[test]
fn old_gateway_denies_protected_routes_and_closes_tcp_listeners() {
    let mut state = state_with_rules(&office(), &Value::Null);
    store_tcp_route(&mut state, "t", "tcp", "a");
    let current = api_snapshot(&state);
    assert_eq!((policies(&current).len(), listeners(&current)[1].access_policies.len()), (2, 1));

    let options = CompileOptions { supports_access_policies: false, ..TEST_OPTIONS };
    let gateway = registration(ServiceKind::ApiGateway);
    let old = TestStream::default().next_update(&state, &gateway, options).0.unwrap();
    assert_eq!(Vec::from_iter(listeners(&old).iter().map(|it| it.port)), [80]);
    let required = old.virtual_hosts[0].routes.iter().map(|it| (&*it.name, it.jwt.len()));
    assert_eq!(Vec::from_iter(required), [("r/1", 1), ("r/2", 0)]);
    assert!(old.gateway.unwrap().jwt_providers.is_empty());
}

#[test]
fn invalid_stored_rule_denies_its_route() {
    let response = api_snapshot(&state_with_rules(&json!({"DeniedNetworks": ["a"]}), &Value::Null));
    let [id] = &response.virtual_hosts[0].routes[0].access_policies[..] else {
        panic!("{response:?}")
    };
    let policy = policies(&response).iter().find(|it| it.id == *id).unwrap();
    assert!(policy.problem.starts_with("DeniedNetworks[0]"), "{policy:?}");
}

#[test]
fn chain_of_another_backend_cannot_bypass_networks() {
    let rate = json!({"RateLimit": {"Requests": 1}});
    for (of_a, of_b, is_refused) in [
        (Value::Null, office(), true),
        (json!({"AllowedNetworks": ["0.0.0.0/0"]}), office(), true),
        (office(), office(), false),
        (Value::Null, rate, false),
    ] {
        let mut state = state_with_rules(&of_a, &of_b);
        write_resolver(&mut state, "a", json!({"Redirect": {"Service": "b"}}));
        let response = api_snapshot(&state);
        let reaches_b = |it: &&Upstream| it.endpoints.iter().any(|it| it.spiffe_id.ends_with("/b"));
        let count = response.upstreams.iter().filter(reaches_b).count();
        assert_eq!(count, if is_refused { 1 } else { 2 }, "{of_a} {of_b}");
    }
}
