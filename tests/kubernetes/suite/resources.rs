//! Checks that custom resources of every kind are synced to the servers and removed on deletion.

use crate::kubectl::{Cluster, DEMO, SYSTEM, eventually, request};

/// One valid custom resource of each kind. The fields are the kind, name, spec, the servers' API
/// path for it, and a string expected in that API's response. `N` is replaced with a version
/// number.
#[rustfmt::skip]
const VALID_RESOURCES: [[&str; 5]; 11] = [
    ["ServiceDefaults", "ledger", "{protocol: http, localConnectTimeoutMs: 900N}",
        "config/service-defaults/ledger", "900N"],
    ["ServiceResolver", "ledger", "{subsets: {vN: {onlyPassing: true}}}",
        "config/service-resolver/ledger", "\"vN\""],
    ["ServiceSplitter", "ledger", "{splits: [{weight: 100, requestHeaders: {set: {by: vN}}}]}",
        "config/service-splitter/ledger", "\"vN\""],
    ["ServiceRouter", "ledger", "{routes: [{match: {http: {pathPrefix: /vN}}}]}",
        "config/service-router/ledger", "\"/vN\""],
    ["ServiceIntentions", "ledger",
        "{destination: {name: ledger}, sources: [{name: vN, action: allow}]}",
        "config/service-intentions/ledger", "\"vN\""],
    ["JWTProvider", "login", "{jsonWebKeySet: {local: {filename: /keys.json}}, issuer: vN}",
        "config/jwt-provider/login", "\"vN\""],
    ["ProxyDefaults", "global", "{config: {by: vN}}", "config/proxy-defaults/global", "\"vN\""],
    ["Mesh", "mesh", "{tls: {incoming: {tlsMinVersion: TLSv1_N}}}", "config/mesh/mesh", "TLSv1_N"],
    ["TerminatingGateway", "exit", "{services: [{name: vN}]}",
        "config/terminating-gateway/exit", "\"vN\""],
    ["IngressGateway", "entrance",
        "{listeners: [{port: 9000, protocol: tcp, services: [{name: vN}]}]}",
        "config/ingress-gateway/entrance", "\"vN\""],
    ["Registration", "ledger",
        "{node: ledger-host, address: 192.0.2.7, service: {name: ledger, port: 900N}}",
        "catalog/service/ledger", "900N"],
];

/// Invalid objects: kind, name, spec and the expected error message.
#[rustfmt::skip]
const INVALID_RESOURCES: [[&str; 4]; 8] = [
    ["ServiceIntentions", "a", "{destination: {name: a}, sources: [{name: b}]}",
        "exactly one of action and permissions must be set"],
    ["ServiceIntentions", "a",
        "{destination: {name: a}, sources: [{name: b, action: allow, samenessGroup: c}]}",
        "resources cannot name sameness groups"],
    ["ServiceDefaults", "a", "{upstreamConfig: {}, destination: {addresses: [b], port: 1}}",
        "upstreamConfig and destination exclude each other"],
    ["ServiceResolver", "a", "{redirect: {service: b}, failover: {\"*\": {service: c}}}",
        "redirect and failover exclude each other"],
    ["ServiceSplitter", "a", "{splits: [{weight: 50}]}",
        "the weights of all splits together must be 100"],
    ["ServiceRouter", "a", "{routes: [{destination: {prefixRewrite: /}}]}",
        "destination.prefixRewrite needs match.http.pathExact or match.http.pathPrefix"],
    ["JWTProvider", "a", "{jsonWebKeySet: {}}", "exactly one of local and remote must be set"],
    ["Mesh", "a", "{}", "there is one Mesh for the whole mesh, called mesh"],
];

fn resource_manifest(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: consul.hashicorp.com/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\n\
         spec: {spec}\n"
    )
}

/// Returns the manifests of all `VALID_RESOURCES`, with `n` as the version number. Kinds that
/// configure the whole mesh must be applied to the release's namespace.
fn valid_manifests(n: &str) -> String {
    VALID_RESOURCES
        .map(|[kind, name, spec, ..]| resource_manifest(kind, name, &spec.replace('N', n)))
        .concat()
}

/// Returns the kinds in `VALID_RESOURCES` for which the servers return the object with version
/// number `n`.
fn synced_kinds(cluster: &Cluster, n: &str) -> Vec<&'static str> {
    let ask = |[_, _, _, path, _]: [&str; 5]| {
        format!(
            "{} | tr -d '\\r\\n'; echo .\n",
            request("GET", &format!("/v1/{path}"), cluster.token(), "")
        )
    };
    let answers = cluster.client(&VALID_RESOURCES.map(ask).concat());
    let found = VALID_RESOURCES.iter().zip(answers.lines());
    let found = found.filter(|([kind, name, .., seen], response)| {
        let seen = seen.replace('N', n);
        if *kind != "JWTProvider" {
            return response.contains(&seen);
        }
        // Reading a provider needs `mesh:read`, which the client pod lacks.
        let read = ["/lictor", "config", "read", "-kind", "jwt-provider", "-name", name];
        let exec = [&["-n", SYSTEM, "exec", "lictor-server-0", "--"], &read[..]].concat();
        cluster.try_kubectl(&exec).is_ok_and(|entry| entry.contains(&seen))
    });
    found.map(|([kind, ..], _)| *kind).collect()
}

/// Creating or updating a custom resource updates the corresponding entry on the servers.
pub(crate) fn follow_their_objects(cluster: &Cluster) {
    for n in ["2", "3"] {
        let objects = valid_manifests(n);
        cluster.apply_to(SYSTEM, &objects).unwrap_or_else(|error| panic!("{error}"));
        let synced = ["-n", SYSTEM, "wait", "--for=condition=Synced", "--timeout=30s", "-f", "-"];
        cluster.run("kubectl", &synced, &objects).unwrap_or_else(|error| panic!("{error}"));
        eventually("the servers have all of them", 10, || match synced_kinds(cluster, n) {
            shown if shown.len() == VALID_RESOURCES.len() => Ok(()),
            shown => Err(format!("only {shown:?} in version {n}")),
        });
    }
}

/// Deletes all objects while the operator is down. No finalizer may block the deletion.
pub(crate) fn delete(cluster: &Cluster) {
    let delete = ["-n", SYSTEM, "delete", "--timeout=10s", "-f", "-"];
    cluster
        .run("kubectl", &delete, &valid_manifests("3"))
        .unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(
        synced_kinds(cluster, "3").len(),
        VALID_RESOURCES.len(),
        "the servers are unchanged while the operator is down"
    );
}

/// Waits until the servers have removed the deleted objects.
pub(crate) fn are_gone(cluster: &Cluster) {
    eventually("the servers have none of them", 30, || match synced_kinds(cluster, "3") {
        shown if shown.is_empty() => Ok(()),
        shown => Err(format!("still {shown:?}")),
    });
}

/// The API server rejects invalid objects with a reason.
pub(crate) fn refusals_say_why(cluster: &Cluster) {
    let all =
        INVALID_RESOURCES.map(|[kind, name, spec, _]| resource_manifest(kind, name, spec)).concat();
    let dry_run = ["-n", SYSTEM, "apply", "--dry-run=server", "-f", "-"];
    let refusals = cluster.run("kubectl", &dry_run, &all).expect_err("all are refused");
    for [kind, .., sentence] in INVALID_RESOURCES {
        assert!(refusals.contains(sentence), "{kind}: {sentence}: {refusals}");
    }
}

/// A mesh-wide object in an application's namespace gets a warning, and is shown as not effective.
pub(crate) fn misplaced_objects_are_reported(cluster: &Cluster) {
    let spec = "{destination: {name: \"*\"}, sources: [{name: \"*\", action: deny}]}";
    let manifest = resource_manifest("ServiceIntentions", "deny-all", spec);
    let apply = ["-n", DEMO, "apply", "--warnings-as-errors", "-f", "-"];
    let warning = cluster.run("kubectl", &apply, &manifest).expect_err("there is a warning");
    assert!(warning.contains("create it in namespace lictor"), "{warning}");
    let object = "serviceintentions/deny-all";
    cluster.kubectl(&["-n", DEMO, "wait", "--for=condition=Effective=False", object]);
    let table = cluster.kubectl(&["-n", DEMO, "get", object]);
    assert!(table.contains("EFFECTIVE") && table.contains(" False "), "{table}");
    cluster.kubectl(&["-n", DEMO, "delete", object]);
}
