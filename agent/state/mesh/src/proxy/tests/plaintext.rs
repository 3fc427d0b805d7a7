//! Tests the names of addresses for which a proxy has no route.

use lictor_api::types::kubernetes::ServiceRoute;
use serde_json::json;

use super::{
    kubernetes::{
        api_service_route, endpoint_slice, named_ports, pod_proxy, ready_endpoint,
        store_route_command,
    },
    *,
};
use crate::{
    fixtures,
    plaintext::{AddressIndex, workload_name},
    security::protected_addresses,
};

#[test]
fn addresses_have_names_only_in_their_own_cluster() {
    let mut state = fixtures::mesh_with_api();
    for service in ["gone", "db"] {
        fixtures::register_instance(&mut state, json!(pod_proxy(service, "10.1.0.1")), "passing");
    }
    let route = api_service_route(vec![ready_endpoint(1, "db"), ready_endpoint(2, "")]);
    apply(&mut state, store_route_command("east", route));
    let [east, west] = ["east", "west"].map(|cluster| AddressIndex::new(&state, cluster));
    for (address, port, expected) in [
        ([10, 96, 0, 1], 80, Some(("db", true))),
        ([10, 96, 0, 1], 81, None),
        ([10, 1, 0, 1], 5432, Some(("db", true))),
        ([10, 1, 0, 2], 8080, Some(("db", false))),
        ([192, 0, 2, 1], 80, None),
    ] {
        let found = east.destination(&state, address.into(), port);
        assert_eq!(found.as_ref().map(|it| (&*it.name, it.requires_mtls)), expected, "{address:?}");
        assert_eq!(west.destination(&state, address.into(), port), None);
    }
    assert_eq!([1, 2].map(|last| east.caller([10, 1, 0, last].into())), [Some("db"), None]);
}

#[test]
fn pods_of_a_workload_share_a_name() {
    for suffix in ["", "-0", "-x2x7k", "-7d4b9c6f5-x2x7k", "-29310480-x2x7k"] {
        assert_eq!(workload_name(&format!("shop-worker{suffix}")), "shop-worker");
    }
}

/// Registers a pod at `10.1.0.LAST` with the ports 8080 and 9090. Port 9090 bypasses its sidecar.
fn register_pod(state: &mut State, service: &str, last: u8) {
    let mut proxy = pod_proxy(service, &format!("10.1.0.{last}"));
    let settings = json!({"own_ports": [8080, 9090], "auxiliary_ports": [9090, 20200],
        "second_address": format!("fd00::{last}")});
    proxy.proxy.local_service_port = 0;
    proxy.proxy.config.insert("lictor_pod".to_owned(), settings);
    fixtures::register_instance(state, json!(proxy), "critical");
}

#[test]
fn scrape_of_a_sidecar_is_no_call_to_its_service() {
    let mut state = State::default();
    register_pod(&mut state, "api", 1);
    let index = AddressIndex::new(&state, "east");
    let is_call = |port| index.destination(&state, [10, 1, 0, 1].into(), port).is_some();
    assert_eq!([8080, 9090, 20200].map(is_call), [true, true, false]);
}

fn protected_in_east(state: &State) -> Vec<String> {
    let found = protected_addresses::find(state).remove("east").unwrap_or_default();
    found.iter().map(ToString::to_string).collect()
}

#[test]
fn cluster_ip_is_protected_only_if_all_of_its_endpoints_are() {
    let mut state = fixtures::mesh_with_api();
    register_pod(&mut state, "db", 1);
    let of_pod = ["10.1.0.1:8080", "[fd00::1]:8080"];
    let route = |endpoints: Vec<_>| ServiceRoute {
        external_ips: vec![[192, 0, 2, 1].into()],
        ports: named_ports(&[("http", 80), ("metrics", 90)]),
        slices: vec![endpoint_slice("db", &[("http", 8080), ("metrics", 9090)], endpoints)],
        ..api_service_route(Vec::new())
    };
    for (cluster, endpoints, expected) in [
        ("west", vec![ready_endpoint(1, "db")], &of_pod[..]),
        ("east", vec![], &of_pod[..]),
        ("east", vec![ready_endpoint(1, "db"), ready_endpoint(2, "")], &of_pod[..]),
        ("east", vec![ready_endpoint(1, "db")], &[of_pod[0], "10.96.0.1:80", of_pod[1]][..]),
    ] {
        apply(&mut state, store_route_command(cluster, route(endpoints)));
        assert_eq!(protected_in_east(&state), expected);
    }
    let entry = json!({"Kind": "service-defaults", "Name": "db", "MutualTLSMode": "permissive"});
    let mesh = json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true});
    for entry in [entry, mesh] {
        assert_eq!(protected_in_east(&state).len(), 3);
        let entry = ConfigEntry::read(entry).unwrap();
        let command = ConfigEntryCommand::Upsert { entry, expected: None };
        apply(&mut state, Command::ConfigEntry(Box::new(command)));
    }
    assert_eq!(protected_in_east(&state), [""; 0]);
}
