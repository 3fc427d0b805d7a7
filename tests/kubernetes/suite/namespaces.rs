//! Tests qualified names with the example in two namespaces, and the conversion of a third.
//!
//! All steps share the example's pods and those of `namespaces/workloads.yaml`:
//!
//! | Pod | Namespace | Services | Purpose |
//! |---|---|---|---|
//! | `pg-0`, `pg-1` | staging | `pg` | Patroni's layout |
//! | `japan-canary` | staging | `japan-app` | A second version of an example service |
//! | `shop-primary`, `shop-canary` | production | `shop` | Flagger's layout |
//! | `till` | legacy | `till`, `till-admin` | Plain names until the conversion |

pub(crate) mod calls;
pub(crate) mod claims;
pub(crate) mod intentions;
pub(crate) mod rollouts;

use std::net::Ipv4Addr;

use self::calls::{Caller, wait_for_calls};
use crate::{
    chain, dns,
    kubectl::{
        Cluster, LEGACY_NAMESPACE as LEGACY, PRODUCTION_NAMESPACE as PRODUCTION, QUALIFIED_LABEL,
        STAGING_NAMESPACE as STAGING, TRANSPARENT_LABELS, eventually,
    },
};

const NAMESPACES: [&str; 3] = [STAGING, PRODUCTION, LEGACY];

const PG: Caller = Caller { namespace: STAGING, pod: "pg-0" };
const JAPAN_CANARY: Caller = Caller { namespace: STAGING, pod: "japan-canary" };
const SHOP_PRIMARY: Caller = Caller { namespace: PRODUCTION, pod: "shop-primary" };
const SHOP_CANARY: Caller = Caller { namespace: PRODUCTION, pod: "shop-canary" };

// The explicit upstreams in `workloads.yaml`. Those named `OWN_` have a short name.
const OWN_JAPAN_APP: &str = "127.0.0.1:5000";
const OWN_PG: &str = "127.0.0.1:5001";
const OWN_SHOP: &str = "127.0.0.1:5002";
const OWN_TILL: &str = "127.0.0.1:5003";
const PG_IN_STAGING: &str = "127.0.0.1:5004";
const HASHI_APP_IN_PRODUCTION: &str = "127.0.0.1:5005";
const SHOP_IN_PRODUCTION: &str = "127.0.0.1:5006";
const TILL_IN_DEFAULT: &str = "127.0.0.1:5007";
const TILL_IN_LEGACY: &str = "127.0.0.1:5008";
const TILL_ADMIN_IN_LEGACY: &str = "127.0.0.1:5009";

/// Returns the example's manifests, adapted so that each response names `namespace`.
fn example_manifests(cluster: &Cluster, namespace: &str) -> String {
    let annotation = |key: &str, value: &str| format!("consul.hashicorp.com/{key}: \"{value}\"");
    let annotate = |tag: &str, key: &str, value: &str| {
        let tags = annotation("service-tags", &format!("{tag},kubernetes"));
        (tags.clone(), format!("{tags}\n        {}", annotation(key, value)))
    };
    let idle = "labels: {app: unintentionalapp}}\nspec:";
    let edits = [
        ("--prefix=Hashi".to_owned(), format!("--prefix=Hashi@{namespace} ")),
        ("--prefix=Japan".to_owned(), format!("--prefix=Japan@{namespace}")),
        // `corp-app` calls through the transparent proxy.
        (annotation("connect-service-upstreams", "japan-app:5000"), String::new()),
        (
            r#"Corp ", "--upstream=http://127.0.0.1:5000"#.to_owned(),
            format!(r#"Corp@{namespace} ", "--upstream=http://japan-app:8080"#),
        ),
        // `hashicorpjapan-app` uses only explicit upstreams, and accepts the client pod's calls.
        annotate("hashicorpjapanapp", "transparent-proxy", "false"),
        annotate("japanapp", "service-meta-version", "stable"),
        // Other pods make the denied calls, which saves a pod in each namespace.
        (idle.to_owned(), format!("{idle}\n  replicas: 0")),
    ];
    edits.iter().fold(chain::manifests(cluster), |manifests, (from, to)| {
        assert!(manifests.contains(from.as_str()), "the example no longer contains {from:?}");
        manifests.replacen(from.as_str(), to, 1)
    })
}

/// Applies the objects of `workloads.yaml` that match a label selector.
fn apply_workloads(cluster: &Cluster, selector: &str) {
    let yaml = include_str!("namespaces/workloads.yaml").replace("TOOLS_IMAGE", &cluster.tools);
    let applied = cluster.run("kubectl", &["apply", "-l", selector, "-f", "-"], &yaml);
    applied.unwrap_or_else(|error| panic!("{error}"));
}

fn wait_for_all(cluster: &Cluster, namespace: &str, kind: &str, condition: &str) {
    let condition = format!("--for=condition={condition}");
    cluster.kubectl(&["-n", namespace, "wait", &condition, kind, "--all", "--timeout=150s"]);
}

/// Returns the address of the only pod that matches a label selector.
fn pod_address(cluster: &Cluster, namespace: &str, selector: &str) -> String {
    let address = "jsonpath={.items[*].status.podIP}";
    let address = cluster.kubectl(&["-n", namespace, "get", "pods", "-l", selector, "-o", address]);
    assert_eq!(address.split_whitespace().count(), 1, "{namespace} {selector}: {address}");
    address
}

/// Waits until the example in `namespace` responds from its own pods. `last` is the response of
/// its `japan-app`.
fn wait_for_chain(cluster: &Cluster, namespace: &str, last: &str) {
    let expected = format!("Hashi@{namespace} Corp@{namespace} {last}");
    let line = calls::command(&format!("hashicorpjapan-app.{namespace}:8080"));
    eventually(&expected, 30, || calls::require_only(&cluster.client(&line), &expected));
}

/// Returns the response of the example's `japan-app` in `namespace`.
fn japan_response(namespace: &str) -> String {
    format!("Japan@{namespace}")
}

/// Waits until `name` resolves to exactly `address`, or to nothing if `address` is empty.
fn wait_for_record(cluster: &Cluster, name: &str, address: &str) {
    eventually(name, 30, || match cluster.client(&format!("dig +short {name}")) {
        answer if answer == address => Ok(()),
        answer => Err(format!("{answer:?} instead of {address:?}")),
    });
}

/// Creates the qualified namespaces and starts all pods.
pub(crate) fn deploy(cluster: &Cluster) {
    cluster.kubectl(
        &[&["delete", "namespace", "--ignore-not-found", "--timeout=120s"], &NAMESPACES[..]]
            .concat(),
    );
    for namespace in [STAGING, PRODUCTION] {
        cluster
            .recreate_namespace(namespace, &[&TRANSPARENT_LABELS[..], &[QUALIFIED_LABEL]].concat());
    }
    cluster.recreate_namespace(LEGACY, &TRANSPARENT_LABELS);
    for namespace in [STAGING, PRODUCTION] {
        let applied = cluster.apply_to(namespace, &example_manifests(cluster, namespace));
        applied.unwrap_or_else(|error| panic!("{error}"));
    }
    apply_workloads(cluster, "");
    for namespace in [STAGING, PRODUCTION] {
        wait_for_all(cluster, namespace, "deployment", "Available");
    }
    for namespace in NAMESPACES {
        wait_for_all(cluster, namespace, "pod", "Ready");
        wait_for_all(cluster, namespace, "serviceintentions", "Synced");
        // The entry service has an open port, so its intentions are never fully enforced.
        let wait = "wait --for=condition=Effective serviceintentions --timeout=60s \
                    --field-selector=metadata.name!=hashicorpjapan-app";
        cluster.kubectl(&Vec::from_iter(["-n", namespace].into_iter().chain(wait.split(' '))));
    }
}

pub(crate) fn each_chain_stays_in_its_namespace(cluster: &Cluster) {
    let check = |source: &str, destination: &str| {
        let names = [format!("corp-app.{source}"), format!("japan-app.{destination}")];
        cluster.lictor(&["intention", "check", &names[0], &names[1]])
    };
    for (namespace, other) in [(STAGING, PRODUCTION), (PRODUCTION, STAGING)] {
        wait_for_chain(cluster, namespace, &japan_response(namespace));
        assert_eq!(check(namespace, namespace).as_deref(), Ok("Allowed"));
        let denial = check(namespace, other).expect_err("the other namespace is denied");
        assert!(denial.contains("Denied"), "{denial}");
    }
}

/// Staging has neither `shop` nor `till`. Both allow `pg`, so only the name decides these calls.
pub(crate) fn short_upstream_never_falls_back(cluster: &Cluster) {
    wait_for_calls(
        cluster,
        &[
            PG.reaches(SHOP_IN_PRODUCTION, "shop-primary"),
            PG.reaches(TILL_IN_LEGACY, "till"),
            PG.reaches(TILL_IN_DEFAULT, "till"),
        ],
    );
    calls::assert_calls(cluster, &[PG.fails(OWN_SHOP), PG.fails(OWN_TILL)]);
}

pub(crate) fn dns_resolves_each_namespace(cluster: &Cluster) {
    for namespace in [STAGING, PRODUCTION] {
        let address = pod_address(cluster, namespace, "app=hashi-app");
        wait_for_record(cluster, &format!("hashi-app.service.{namespace}.ns.consul"), &address);
    }
    for unqualified in ["hashi-app.service.consul", "hashi-app.service.default.ns.consul"] {
        dns::expect_addresses(cluster, "hashi-app", unqualified, 20);
    }
    wait_for_record(cluster, &format!("shop.service.{STAGING}.ns.consul"), "");

    let shop = format!("shop.virtual.{PRODUCTION}.ns.consul");
    wait_for_calls(cluster, &[PG.reaches(&shop, "shop-primary")]);
    let addresses = [STAGING, PRODUCTION].map(|namespace| {
        cluster.client(&format!("dig +short japan-app.virtual.{namespace}.ns.consul"))
    });
    let is_address = |answer: &String| answer.parse::<Ipv4Addr>().is_ok();
    assert!(addresses.iter().all(is_address) && addresses[0] != addresses[1], "{addresses:?}");
}

pub(crate) fn delete(cluster: &Cluster) {
    cluster.kubectl(&[&["delete", "namespace", "--wait=false"], &NAMESPACES[..]].concat());
}
