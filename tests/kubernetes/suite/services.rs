//! Checks that Kubernetes Services have the same meaning inside the mesh as outside.
//!
//! A plain namespace and a transparent namespace get the same manifests, `services/both.yaml`. The
//! same calls must reach the same pods and ports in both. Each case also states its expected
//! responses, so that two equal failures do not pass.
//!
//! | Pod | Identity | Node | Ready |
//! |---|---|---|---|
//! | `blue` | `store` | node1 | Yes |
//! | `green` | `store` | node2 | Yes |
//! | `grey`, `red` | `store` | node1 | Never |
//! | `bare` | No sidecar | node1 | Yes |
//! | `buyer` | `buyer` | node1 | Yes |

mod calls;
pub(crate) mod mesh;

use serde_json::json;

use self::calls::{
    Case,
    Expected::{All, Failure, OneOf},
    FAILURE, assert_expected_responses, case,
};
use crate::{
    kubectl::{Cluster, MESH_NAMESPACE, PLAIN_NAMESPACE, TRANSPARENT_LABELS},
    stream::Stream,
};

const BOTH_NAMESPACES: [&str; 2] = [PLAIN_NAMESPACE, MESH_NAMESPACE];
const BLUE: &str = "blue:8080";
const GREEN: &str = "green:8080";

const ROUTING_CASES: &[Case] = &[
    case("the first port of a Service", "store", All(&[BLUE, GREEN])),
    case("the second port of a Service", "store:9090", All(&["blue:9090", "green:9090"])),
    case("a named port that differs between pods", "store:81", All(&["blue:8081", "green:8082"])),
    case("ports that only the pods have", "store:8080 store:6060", Failure),
    case("a port bound to the pod IP", "store:7070", All(&["blue:7070", "green:7070"])),
    case("another Service of the same pod", "store-blue", All(&["blue:9090"])),
    case("a Service without a ready pod", "store-red", Failure),
    case(
        "the addresses of a headless Service",
        "$(in_url $(dig +search +short store-headless A store-headless AAAA) | sed s/$/:9090/)",
        All(&["blue:9090", "green:9090"]),
    ),
    case("a pod IP and a port of no Service", "$green:6161", All(&["green:6161"])),
    case("the IP of an unready pod", "$red:8080 $red:9090", All(&["red:8080", "red:9090"])),
    case("the name of an unready pod", "grey.store-peers:8081", All(&["grey:8081"])),
    case("publishNotReadyAddresses", "store-all", All(&[BLUE, GREEN, "grey:8080"])),
    case("session affinity", "store-sticky", OneOf(&[BLUE, GREEN])),
    case("PreferClose", "store-close", All(&[BLUE])),
    case("PreferSameZone", "store-zone", All(&[BLUE])),
    case("PreferSameNode", "store-node", All(&[BLUE])),
    case("PreferClose without a close pod", "green-close", All(&[GREEN])),
    case("internalTrafficPolicy Local", "store-local", All(&[BLUE])),
    case("internalTrafficPolicy Local without a local pod", "green-local", Failure),
    case("a Service without a selector", "store-manual", All(&["green:9090"])),
    case("a Service with a pod outside the mesh", "store-mixed", All(&[BLUE, "bare:8080"])),
    case("a call from node2 to node1", "store-blue", All(&["blue:9090"])).called_by("green"),
    case("the closest pod on node2", "store-close store-zone store-local", All(&[GREEN]))
        .called_by("green"),
];

/// Creates the plain and the mesh namespace with their pods, and waits until all containers run.
pub(crate) fn create_namespaces_and_pods(cluster: &Cluster) {
    let apply = |namespace: &str, yaml: &str| {
        cluster.apply_to(namespace, yaml).unwrap_or_else(|error| panic!("{error}"));
    };
    // The plain Services are older. They must not keep the mesh from using the same names.
    cluster.recreate_namespace(PLAIN_NAMESPACE, &[]);
    apply(PLAIN_NAMESPACE, include_str!("services/both.yaml"));
    cluster.recreate_namespace(MESH_NAMESPACE, &TRANSPARENT_LABELS);
    apply(MESH_NAMESPACE, include_str!("services/both.yaml"));
    apply(MESH_NAMESPACE, include_str!("services/mesh.yaml"));
    for namespace in BOTH_NAMESPACES {
        let ready = ["wait", "--for=condition=ContainersReady", "pod", "--all", "--timeout=150s"];
        cluster.kubectl(&[&["-n", namespace], &ready[..]].concat());
        let labels = json!({"kubernetes.io/service-name": "store-manual"});
        let address = pod_address(cluster, namespace, "green");
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "manual", "labels": labels},
            "addressType": if address.contains(':') { "IPv6" } else { "IPv4" },
            "ports": [{"name": "", "port": 9090}],
            "endpoints": [{"addresses": [address]}],
        });
        apply(namespace, &slice.to_string());
    }
    let injected = "lictor.dev/connect-inject-status=injected";
    let names = "jsonpath={.items[*].metadata.name}";
    let pods = BOTH_NAMESPACES.map(|namespace| {
        cluster.kubectl(&["-n", namespace, "get", "pods", "-l", injected, "-o", names])
    });
    assert_eq!(pods, ["", "blue buyer explicit green grey red visitor"], "the pods with a sidecar");
}

fn pod_address(cluster: &Cluster, namespace: &str, pod: &str) -> String {
    cluster.kubectl(&["-n", namespace, "get", "pod", pod, "-o", "jsonpath={.status.podIP}"])
}

pub(crate) fn routing_matches_kube_proxy(cluster: &Cluster) {
    assert_expected_responses(cluster, &BOTH_NAMESPACES, ROUTING_CASES);
}

/// Moves the Service `store` from `blue` to `green` under continuous calls. Both pods have the
/// identity `store` throughout.
pub(crate) fn calls_follow_selector_change(cluster: &Cluster) {
    let select = |color: Option<&str>| {
        let patch = json!({"spec": {"selector": {"color": color}}}).to_string();
        for namespace in BOTH_NAMESPACES {
            cluster.kubectl(&["-n", namespace, "patch", "service", "store", "-p", &patch]);
        }
    };
    select(Some("blue"));
    assert_expected_responses(
        cluster,
        &BOTH_NAMESPACES,
        &[case("before the switch", "store", All(&[BLUE]))],
    );

    let call = format!("timeout 5 wget -qO- http://store || echo {FAILURE}");
    let line = format!("rm -f /tmp/stop; until [ -e /tmp/stop ]; do {call}; sleep 0.02; done");
    let streams = BOTH_NAMESPACES.map(|namespace| {
        let exec = ["-n", namespace, "exec", "buyer", "-c", "app", "--", "sh", "-c", &line];
        let calls = Stream::kubectl(&exec);
        calls.wait_for("calls reach blue", 20, |response| response == BLUE);
        calls
    });
    select(Some("green"));
    let [plain, mesh] = streams.map(|calls| {
        let (mut failed, mut consecutive) = (0, 0);
        calls.wait_for("50 consecutive calls reach green", 40, |response| {
            failed += u32::from(response != BLUE && response != GREEN);
            consecutive = if response == GREEN { consecutive + 1 } else { 0 };
            consecutive == 50
        });
        failed
    });
    for namespace in BOTH_NAMESPACES {
        let stopped = cluster.exec(namespace, "buyer", "touch /tmp/stop");
        stopped.unwrap_or_else(|error| panic!("{error}"));
    }
    assert!(mesh == 0 || plain > 0, "{mesh} calls failed in the mesh, and none outside");

    let after = [
        case("after the switch", "store", All(&[GREEN])),
        case("another Service of the deselected pod", "store-blue", All(&["blue:9090"])),
    ];
    assert_expected_responses(cluster, &BOTH_NAMESPACES, &after);
    select(None);
}

pub(crate) fn delete_namespaces(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", PLAIN_NAMESPACE, MESH_NAMESPACE, "--wait=false"]);
}
