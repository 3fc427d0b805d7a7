//! Tests the names of addresses for which a proxy has no route.

use serde_json::json;

use super::{
    kubernetes::{api_service_route, pod_proxy, ready_endpoint, store_route_command},
    *,
};
use crate::{
    fixtures,
    plaintext::{AddressIndex, workload_name},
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
