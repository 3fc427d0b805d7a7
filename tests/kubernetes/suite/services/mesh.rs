//! Checks the behavior that the mesh adds to Services, with the pods of the parent module.

use std::net::{IpAddr, SocketAddr};

use super::{
    BLUE, GREEN,
    calls::{
        Case,
        Expected::{All, Failure},
        assert_expected_responses, case,
    },
    pod_address,
};
use crate::kubectl::{Cluster, MESH_NAMESPACE, PLAIN_NAMESPACE, SYSTEM, eventually};

/// The URLs of the pod `blue` that only its own containers may reach: a port that no Service names,
/// an upstream, and the sidecar's admin and lifecycle endpoints.
const PRIVATE_URLS: [&str; 4] = ["7072", "5000", "19000/ready", "20600/graceful_startup"];

const PORT_ACCESS_CASES: &[Case] = &[
    case("a Service port bound to loopback", "store:7071", All(&["blue:7071", "green:7071"])),
    case(
        "private ports",
        "$blue:7072 $blue:5000 $blue:19000/ready $blue:20600/graceful_startup",
        Failure,
    ),
    case("an undeclared port", "$blue:6161", Failure),
    case("a port in a declared range", "$green:6161", All(&["green:6161"])),
    case("a Service that names an upstream's port", "store-blue:5000", Failure),
    case(
        "a caller without an intention",
        "store store:81 store:9090 store:7070 store:7071 store-blue store-all store-manual \
         store.virtual.consul $blue:8080 $blue:9090 $green:6060 $red:8080",
        Failure,
    )
    .called_by("visitor"),
    case("the same caller outside the mesh", "$bare:8080", All(&["bare:8080"]))
        .called_by("visitor"),
    case("an upstream on port 80", "127.0.0.1:80", All(&[BLUE, GREEN])).called_by("explicit"),
];

const PERMISSIVE_MESH: &str = "apiVersion: consul.hashicorp.com/v1alpha1
kind: Mesh
metadata: {name: mesh}
spec: {allowEnablingPermissiveMutualTLS: true}
";

/// Checks that intentions apply to every port, and that other pods cannot reach a pod's private
/// loopback ports.
pub(crate) fn only_permitted_ports_are_reachable(cluster: &Cluster) {
    // The refusals prove something only if these URLs work inside the pod.
    for url in PRIVATE_URLS {
        let line = format!("timeout 5 wget -qO- http://127.0.0.1:{url}");
        eventually(&line, 30, || cluster.exec(MESH_NAMESPACE, "blue", &line));
    }
    assert_expected_responses(cluster, &[MESH_NAMESPACE], PORT_ACCESS_CASES);
}

/// Covers both families in a dual-stack cluster.
pub(crate) fn every_address_is_protected(cluster: &Cluster) {
    let service = "{apiVersion: v1, kind: Service, metadata: {name: store-dual}, spec: {selector: \
                   {color: blue}, ipFamilyPolicy: PreferDualStack, ports: [{port: 8080}]}}";
    let hosts = |namespace: &str| {
        cluster.apply_to(namespace, service).unwrap_or_else(|error| panic!("{error}"));
        let path = "jsonpath={.items[0].status.podIPs[*].ip} {.items[1].spec.clusterIPs[*]}";
        let listed = cluster.kubectl(&[
            "-n",
            namespace,
            "get",
            "pod/blue",
            "service/store-dual",
            "-o",
            path,
        ]);
        Vec::from_iter(listed.split(' ').map(|ip| SocketAddr::new(ip.parse().expect(ip), 8080)))
    };
    let expect = |namespace: &str, caller: &str, host: &str, response: &str| {
        let line = format!("timeout 5 wget -qO- 'http://{host}' 2>/dev/null || echo refused");
        eventually(&format!("{caller} gets {response:?} from {host}"), 30, || {
            let found = cluster.exec(namespace, caller, &line)?;
            if found == response { Ok(()) } else { Err(found) }
        });
    };
    for host in hosts(PLAIN_NAMESPACE) {
        expect(PLAIN_NAMESPACE, "bare", &host.to_string(), BLUE);
    }
    for host in hosts(MESH_NAMESPACE) {
        for (caller, response) in [("buyer", BLUE), ("bare", "refused"), ("visitor", "refused")] {
            expect(MESH_NAMESPACE, caller, &host.to_string(), response);
        }
    }
    assert_expected_responses(
        cluster,
        &[MESH_NAMESPACE],
        &[case("a virtual address", "store.virtual.consul", All(&[BLUE, GREEN]))],
    );
}

pub(crate) fn application_sees_the_callers_address(cluster: &Cluster) {
    let line = "timeout 5 wget -qO- http://green-close/cgi-bin/source";
    let source =
        eventually("the application responds", 30, || cluster.exec(MESH_NAMESPACE, "buyer", line));
    let address: IpAddr = source.trim_matches(['[', ']']).parse().expect(&source);
    let get = ["-n", MESH_NAMESPACE, "get", "pod/buyer", "-o", "jsonpath={.status.podIP}"];
    assert_eq!(address.to_canonical().to_string(), cluster.kubectl(&get));
}

/// Callers without a sidecar reach a transparent pod only while its service is permissive.
pub(crate) fn plaintext_requires_permissive_mode(cluster: &Cluster) {
    let apply = |namespace: &str, yaml: &str| {
        cluster.apply_to(namespace, yaml).unwrap_or_else(|error| panic!("{error}"));
        let synced = ["wait", "--for=condition=Synced", "--timeout=60s", "-f", "-"];
        let synced = cluster.run("kubectl", &[&["-n", namespace], &synced[..]].concat(), yaml);
        synced.unwrap_or_else(|error| panic!("{error}"));
    };
    let set_mode = |mode: &str| {
        let yaml = format!(
            "apiVersion: consul.hashicorp.com/v1alpha1\nkind: ServiceDefaults\n\
             metadata: {{name: store}}\nspec: {{mutualTLSMode: {mode}}}\n"
        );
        apply(MESH_NAMESPACE, &yaml);
    };
    let ports = "store.lictor-mesh store.lictor-mesh:9090";
    let responses = All(&[BLUE, GREEN, "blue:9090", "green:9090"]);
    let private = "blue.store-peers.lictor-mesh:7072 blue.store-peers.lictor-mesh:5000 \
                   blue.store-peers.lictor-mesh:19000/ready";
    assert_expected_responses(
        cluster,
        &[PLAIN_NAMESPACE],
        &[case("the default mode", ports, Failure)],
    );

    apply(SYSTEM, PERMISSIVE_MESH);
    set_mode("permissive");
    let permissive =
        [case("permissive mode", ports, responses), case("private ports", private, Failure)];
    assert_expected_responses(cluster, &[PLAIN_NAMESPACE], &permissive);
    assert_expected_responses(
        cluster,
        &[MESH_NAMESPACE],
        &[case("a mesh caller in permissive mode", ports, responses)],
    );

    set_mode("strict");
    assert_expected_responses(cluster, &[PLAIN_NAMESPACE], &[case("strict mode", ports, Failure)]);
    cluster.kubectl(&["-n", MESH_NAMESPACE, "delete", "servicedefaults", "store"]);
    cluster.kubectl(&["-n", SYSTEM, "delete", "meshes", "mesh"]);
}

/// A Job with the ServiceAccount `store` calls as `store`, and is not an instance of that service.
pub(crate) fn job_uses_service_account_identity(cluster: &Cluster) {
    let job = "job/store-migration";
    let kubectl =
        |arguments: &[&str]| cluster.try_kubectl(&[&["-n", MESH_NAMESPACE], arguments].concat());
    let run = |arguments: &[&str]| kubectl(arguments).unwrap_or_else(|error| panic!("{error}"));
    run(&["delete", job, "--ignore-not-found", "--cascade=foreground"]);
    cluster
        .apply_to(MESH_NAMESPACE, include_str!("job.yaml"))
        .unwrap_or_else(|error| panic!("{error}"));
    run(&["wait", "--for=jsonpath={.status.ready}=1", job, "--timeout=90s"]);
    let response = eventually("the Job makes its call", 20, || {
        let log = kubectl(&["logs", job, "-c", "app"])?;
        if log.is_empty() { Err("its log is empty".to_owned()) } else { Ok(log) }
    });
    assert_eq!(response, "blue:9090");

    let mut instances = ["blue", "green"].map(|pod| pod_address(cluster, MESH_NAMESPACE, pod));
    instances.sort();
    eventually("DNS has only the ready pods that the Service selects", 20, || {
        let found =
            cluster.client("dig +short store.service.consul A store.service.consul AAAA | sort");
        if found.lines().eq(&instances) {
            Ok(())
        } else {
            Err(format!("{found}, not {instances:?}"))
        }
    });
    // kubectl may report an error, because the container exits as soon as the file exists.
    drop(cluster.exec(MESH_NAMESPACE, job, "touch /tmp/done"));
    run(&["wait", "--for=condition=Complete", job, "--timeout=60s"]);
}

/// A Prometheus outside the mesh gets the application's metrics from the address in the pod's
/// annotations.
pub(crate) fn prometheus_scrapes_annotated_address(cluster: &Cluster) {
    let annotation = |name: &str| format!("{{.metadata.annotations.prometheus\\.io/{name}}}");
    let (port, path) = (annotation("port"), annotation("path"));
    let host = pod_address(cluster, MESH_NAMESPACE, "green");
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let rest = format!("jsonpath={port}{path}");
    let rest = cluster.kubectl(&["-n", MESH_NAMESPACE, "get", "pod", "green", "-o", &rest]);
    let url = format!("'http://{host}:{rest}'");
    eventually(&url, 20, || match cluster.client(&format!("timeout 5 wget -qO- {url}")) {
        page if page.lines().any(|line| line == "store_orders_total 7") => Ok(()),
        page => Err(page),
    });
}
