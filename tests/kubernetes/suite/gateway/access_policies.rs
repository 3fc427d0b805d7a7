//! Access policies on a route of the Gateway `kiosk`, which trusts one forwarded address.

use serde_json::{Value, json};

use super::{
    BACKEND_RESPONSE, apply, kubectl,
    production::{expect, route},
};
use crate::kubectl::{Cluster, eventually};

const PATH: &str = "/index.html";
const POLICY: &str = "gatewayaccesspolicy/guard";

fn apply_policy(cluster: &Cluster, mut spec: Value) {
    spec["targetRefs"] = json!([{"kind": "HTTPRoute", "name": "private"}]);
    let policy = json!({"apiVersion": "lictor.dev/v1alpha1", "kind": "GatewayAccessPolicy", "metadata": {"name": "guard"}, "spec": spec});
    apply(cluster, &policy.to_string());
}

fn wait_for_status(cluster: &Cluster, object: &str, expected: &str) {
    eventually(&format!("the status of {object} has {expected}"), 30, || {
        let status = kubectl(cluster, &["get", object, "-o=jsonpath={.status}"]);
        if status.contains(expected) { Ok(()) } else { Err(status) }
    });
}

fn request_from(address: &str) -> String {
    format!("{PATH} -H 'x-forwarded-for: {address}'")
}

pub(crate) fn restricts_one_route(cluster: &Cluster) {
    let rate = json!({"requests": 2, "per": "1h"});
    apply_policy(
        cluster,
        json!({"allowedNetworks": ["192.0.2.0/24"], "rateLimit": rate, "maxBodyBytes": 3}),
    );
    wait_for_status(cluster, POLICY, "TargetNotFound");
    let rule = json!({"matches": [{"path": {"value": PATH}}], "backendRefs": [{"name": "kiosk", "port": 80}]});
    apply(cluster, &route("private", &rule));
    kubectl(cluster, &["wait", "--for=condition=Accepted", POLICY]);
    expect(cluster, &request_from("203.0.113.9"), " 403");
    expect(cluster, "/", BACKEND_RESPONSE);
    expect(cluster, &request_from("192.0.2.1"), " 429");
    expect(cluster, &request_from("192.0.2.2"), BACKEND_RESPONSE);
    expect(cluster, &(request_from("192.0.2.3") + " -d 1234"), " 413");
}

pub(crate) fn invalid_policy_denies_its_route(cluster: &Cluster) {
    apply_policy(cluster, json!({"alowedNetworks": ["192.0.2.0/24"]}));
    wait_for_status(cluster, POLICY, "alowedNetworks");
    wait_for_status(cluster, "httproute/private", "PolicyInvalid");
    expect(cluster, &request_from("192.0.2.4"), " 500");
    expect(cluster, "/", BACKEND_RESPONSE);
    eventually("doctor reports the policy", 30, || {
        let report = cluster.lictor(&["doctor"]).unwrap_or_else(|report| report);
        if report.contains("/guard (Invalid)") { Ok(()) } else { Err(report) }
    });
}

/// The backend is also the authorization service. It responds with 200 only to paths that exist.
pub(crate) fn asks_for_a_login(cluster: &Cluster) {
    apply_policy(cluster, json!({"jwt": {"providers": [{"name": "absent"}]}}));
    wait_for_status(cluster, POLICY, "JWTProviderNotFound");
    expect(cluster, PATH, " 403");
    for (service, prefix, expected) in [
        ("kiosk", "/absent", " 404"),
        ("kiosk", "/cgi-bin/seen", BACKEND_RESPONSE),
        ("absent", "/", " 500"),
    ] {
        let backend = json!({"name": service, "port": 80});
        let settings = json!({"protocol": "HTTP", "backendRef": backend, "http": {"path": prefix}});
        apply_policy(cluster, json!({"externalAuth": settings}));
        expect(cluster, PATH, expected);
    }
    wait_for_status(cluster, POLICY, "BackendNotFound");
    kubectl(cluster, &["delete", POLICY]);
    expect(cluster, PATH, BACKEND_RESPONSE);
    kubectl(cluster, &["delete", "httproute/private"]);
}
