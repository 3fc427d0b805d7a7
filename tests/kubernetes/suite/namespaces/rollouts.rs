//! Tests canaries and failovers in qualified namespaces.

use serde_json::json;

use super::{
    OWN_JAPAN_APP, OWN_PG, OWN_SHOP, PG, PG_IN_STAGING, PRODUCTION, SHOP_CANARY,
    SHOP_IN_PRODUCTION, SHOP_PRIMARY, STAGING,
    calls::{assert_calls, wait_for_calls},
    intentions::set_sources,
    japan_response, pod_address, wait_for_chain, wait_for_record,
};
use crate::kubectl::Cluster;

/// Moves all of staging's requests for `japan-app` to the canary, and back.
pub(crate) fn canary_stays_in_its_namespace(cluster: &Cluster) {
    let allow = |name: &str| json!({"name": name, "action": "allow"});
    set_sources(cluster, STAGING, "japan-app", json!([allow("corp-app"), allow("pg")]));
    set_sources(cluster, PRODUCTION, "japan-app", json!([allow("corp-app"), allow("shop")]));
    let (stable, production) = (japan_response(STAGING), japan_response(PRODUCTION));
    for (percent, response) in [(100, "japan-canary"), (0, stable.as_str())] {
        let splits = json!({"splits": [
            {"weight": 100 - percent, "serviceSubset": "stable"},
            {"weight": percent, "serviceSubset": "canary"},
        ]});
        cluster.apply_resources(STAGING, "Effective", &[("ServiceSplitter", "japan-app", splits)]);
        wait_for_chain(cluster, STAGING, response);
        wait_for_calls(
            cluster,
            &[
                PG.reaches(OWN_JAPAN_APP, response),
                SHOP_PRIMARY.reaches(OWN_JAPAN_APP, &production),
            ],
        );
        wait_for_chain(cluster, PRODUCTION, &production);
    }
}

pub(crate) fn flagger_canary_has_application_identity(cluster: &Cluster) {
    // The intentions of `shop` and `pg` allow only the source `shop` from production.
    let pg = format!("{}:8080", pod_address(cluster, STAGING, "member=pg-0"));
    wait_for_calls(
        cluster,
        &[
            SHOP_CANARY.reaches(&pg, "pg-0"),
            SHOP_CANARY.reaches(OWN_SHOP, "shop-primary"),
            PG.reaches(&format!("shop-canary.{PRODUCTION}"), "shop-canary"),
            PG.reaches(&format!("shop-primary.{PRODUCTION}"), "shop-primary"),
        ],
    );
    assert_calls(
        cluster,
        &[
            PG.reaches(&format!("shop.{PRODUCTION}"), "shop-primary"),
            PG.reaches(SHOP_IN_PRODUCTION, "shop-primary"),
        ],
    );
    let primary = pod_address(cluster, PRODUCTION, "app=shop-primary");
    wait_for_record(cluster, &format!("shop.service.{PRODUCTION}.ns.consul"), &primary);
}

/// Changes the labels and Endpoints as Patroni does after an election. Returns the address of
/// `primary`.
fn promote(cluster: &Cluster, primary: &str, replica: &str) -> String {
    for (pod, role) in [(primary, "role=primary"), (replica, "role=replica")] {
        cluster.kubectl(&["-n", STAGING, "label", "--overwrite", "pod", pod, role]);
    }
    let address = pod_address(cluster, STAGING, "role=primary");
    let endpoints = json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {"name": "pg"},
        "subsets": [{"addresses": [{"ip": address}], "ports": [{"port": 8080}]}],
    });
    cluster.apply_to(STAGING, &endpoints.to_string()).unwrap_or_else(|error| panic!("{error}"));
    address
}

pub(crate) fn calls_follow_patroni_failover(cluster: &Cluster) {
    for (primary, replica) in [("pg-0", "pg-1"), ("pg-1", "pg-0")] {
        let address = promote(cluster, primary, replica);
        wait_for_calls(
            cluster,
            &[
                SHOP_PRIMARY.reaches(&format!("pg.{STAGING}"), primary),
                SHOP_PRIMARY.reaches(&format!("pg-repl.{STAGING}"), replica),
                SHOP_PRIMARY.reaches(PG_IN_STAGING, primary),
                PG.reaches(OWN_PG, primary),
            ],
        );
        wait_for_record(cluster, &format!("pg.service.{STAGING}.ns.consul"), &address);
    }
}
