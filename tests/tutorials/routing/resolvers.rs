//! Resolvers and splitters.

use std::collections::BTreeSet;

use harness::eventually;
use serde_json::{Value, json};

use crate::rig::{
    application::Application,
    client::Client,
    mesh::{Mesh, run_checks},
};

/// The service `api` has the instances `v1` and `v2`, with the weights 3 and 1. The service `spare`
/// has one instance, and `alias` has none.
struct Services {
    mesh: Mesh,
    api: Client,
    alias: Client,
    _applications: [Application; 3],
}

impl Services {
    fn start(protocol: &str) -> Self {
        let mut mesh = Mesh::start(protocol);
        let v1 = Application::start("v1");
        mesh.start_sidecar("api", "v1", v1.port, 3);
        let applications =
            [v1, mesh.start_instance("api", "v2"), mesh.start_instance("spare", "spare")];
        let [api, alias] = mesh.start_caller(["api", "alias"]);
        api.wait_for_applications(&["v1", "v2"]);
        Self { mesh, api, alias, _applications: applications }
    }

    /// Writes the resolver of `api`, and adds a subset for each instance.
    fn write_resolver(&self, mut resolver: Value) {
        resolver["Subsets"] = json!({
            "v1": { "Filter": "Service.Meta.version == v1", "OnlyPassing": true },
            "v2": { "Filter": "Service.Meta.version == v2" },
        });
        self.mesh.write_entry("service-resolver", "api", resolver);
    }

    fn split_between_subsets(&self, v2_percent: u32) {
        let splits = json!([
            { "Weight": 100 - v2_percent, "ServiceSubset": "v1" },
            { "Weight": v2_percent, "ServiceSubset": "v2" },
        ]);
        self.mesh.write_entry("service-splitter", "api", json!({ "Splits": splits }));
    }
}

#[test]
fn resolvers_apply_to_tcp() {
    let services = Services::start("tcp");
    run_checks!(
        &services,
        [
            default_subset_selects_instances,
            redirect_selects_another_service,
            failover_takes_targets_in_order_and_returns
        ]
    );
}

#[test]
fn resolvers_and_splitters_apply_to_http() {
    let services = Services::start("http");
    run_checks!(
        &services,
        [
            service_without_instances_gets_503,
            round_robin_follows_instance_weights,
            default_subset_selects_instances,
            redirect_selects_another_service,
            failover_takes_targets_in_order_and_returns,
            header_hash_keeps_users_on_one_instance,
            generated_cookie_keeps_clients_on_one_instance,
            route_changes_fail_no_request,
            nested_split_weights_multiply,
        ]
    );
}

fn service_without_instances_gets_503(services: &Services) {
    assert_eq!(services.alias.outcome("GET /", &[]), "503 no_endpoints");
}

fn round_robin_follows_instance_weights(services: &Services) {
    let counts = services.api.count_outcomes(80, "GET /");
    assert!(counts.keys().eq(["v1", "v2"]) && counts["v1"].abs_diff(60) <= 3, "{counts:?}");
}

fn default_subset_selects_instances(services: &Services) {
    for subset in ["v2", "v1"] {
        services.write_resolver(json!({ "DefaultSubset": subset }));
        services.api.wait_for_applications(&[subset]);
    }
}

fn redirect_selects_another_service(services: &Services) {
    let redirect = json!({ "Redirect": { "Service": "api", "ServiceSubset": "v2" } });
    services.mesh.write_entry("service-resolver", "alias", redirect);
    services.alias.wait_for_applications(&["v2"]);
}

fn failover_takes_targets_in_order_and_returns(services: &Services) {
    let Services { mesh, api, .. } = services;
    let targets = json!([{ "ServiceSubset": "v2" }, { "Service": "spare" }]);
    let failover = json!({ "v1": { "Targets": targets } });
    services.write_resolver(json!({ "DefaultSubset": "v1", "Failover": failover }));
    api.wait_for_applications(&["v1"]);
    api.assert_no_request_fails_during(|| {
        // A warning is enough, because the subset `v1` has `OnlyPassing`.
        mesh.set_health("v1", "warn");
        api.wait_for_applications(&["v2"]);
        mesh.set_health("v2", "fail");
        api.wait_for_applications(&["spare"]);
        mesh.set_health("v2", "pass");
        mesh.set_health("v1", "pass");
        api.wait_for_applications(&["v1"]);
    });
}

fn header_hash_keeps_users_on_one_instance(services: &Services) {
    let policies = json!([{ "Field": "header", "FieldValue": "x-user" }]);
    let balancer = json!({ "Policy": "ring_hash", "HashPolicies": policies });
    services.write_resolver(json!({ "LoadBalancer": balancer }));
    services.api.wait_for_applications(&["v1", "v2"]);

    let mut connection = services.api.connect();
    let mut instance_of = |user: u32| {
        connection.exchange("GET /", &[&format!("x-user: {user}")], b"").unwrap().outcome()
    };
    // The odd count shifts a round robin between the two passes.
    let first: Vec<String> = (0..61).map(&mut instance_of).collect();
    let second: Vec<String> = (0..61).map(&mut instance_of).collect();
    assert_eq!(first, second);
    let used: BTreeSet<&str> = first.iter().map(String::as_str).collect();
    assert_eq!(used, BTreeSet::from(["v1", "v2"]));
}

fn generated_cookie_keeps_clients_on_one_instance(services: &Services) {
    let settings = json!({ "TTL": "10m", "Path": "/cart" });
    let policies = json!([{ "Field": "cookie", "FieldValue": "shard", "CookieConfig": settings }]);
    let balancer = json!({ "Policy": "maglev", "HashPolicies": policies });
    services.write_resolver(json!({ "LoadBalancer": balancer }));
    for _ in 0..10 {
        let (instance, set_cookie) = eventually("the sidecar to set a cookie", || {
            let response = services.api.send("GET /cart", &[]);
            Some((response.outcome(), response.header_values("set-cookie").pop()?.to_owned()))
        });
        let (cookie, attributes) = set_cookie.split_once("; ").unwrap();
        assert!(cookie.starts_with("shard="), "{set_cookie}");
        assert!(attributes.contains("Max-Age=600") && attributes.contains("Path=/cart"));
        for _ in 0..3 {
            let response = services.api.send("GET /cart", &[&format!("cookie: a=b; {cookie}")]);
            assert_eq!(response.outcome(), instance);
            assert!(response.header_values("set-cookie").is_empty(), "{response:?}");
        }
    }
}

fn route_changes_fail_no_request(services: &Services) {
    let Services { mesh, api, .. } = services;
    services.write_resolver(json!({ "DefaultSubset": "v1" }));
    api.wait_for_applications(&["v1"]);
    api.assert_no_request_fails_during(|| {
        for (percent, instances) in [(50, &["v1", "v2"][..]), (100, &["v2"]), (0, &["v1"])] {
            services.split_between_subsets(percent);
            api.wait_for_applications(instances);
        }
        let routes = json!([{ "Destination": { "Service": "spare" } }]);
        mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
        api.wait_for_applications(&["spare"]);
        mesh.agent.cli_stdout(&["config", "delete", "-kind=service-router", "-name=api"]);
        api.wait_for_applications(&["v1"]);
    });
}

fn nested_split_weights_multiply(services: &Services) {
    services.split_between_subsets(75);
    let splits = json!([{ "Weight": 20, "Service": "spare" }, { "Weight": 80, "Service": "api" }]);
    services.mesh.write_entry("service-splitter", "alias", json!({ "Splits": splits }));
    services.alias.wait_for_applications(&["spare", "v1", "v2"]);

    let counts = services.alias.count_outcomes(400, "GET /");
    assert!(counts.keys().eq(["spare", "v1", "v2"]), "{counts:?}");
    for (instance, expected) in [("spare", 80), ("v1", 80), ("v2", 240)] {
        // The tolerance is at least five standard deviations.
        assert!(counts[instance].abs_diff(expected) <= 50, "{counts:?}");
    }
}
