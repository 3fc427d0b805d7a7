//! Tests lookups through cluster DNS and the DNS Service, and how quickly they track pod changes.

use std::time::Duration;

use serde_json::json;

use crate::{
    kubectl::{Cluster, DEMO, SYSTEM, eventually, request},
    stream::Stream,
    workloads,
};

/// Runs `dig +short` in the client pod and returns the sorted lines.
fn dig(cluster: &Cluster, question: &str) -> Vec<String> {
    let mut lines: Vec<_> = cluster
        .client(&format!("dig +short +time=2 +tries=1 {question}"))
        .lines()
        .map(str::to_owned)
        .collect();
    lines.sort();
    lines
}

/// Waits until a query returns exactly the addresses of an application's pods.
pub(crate) fn expect_addresses(cluster: &Cluster, app: &str, question: &str, seconds: u64) {
    eventually(question, seconds, || {
        let wanted = cluster.addresses(app);
        let record_type = if wanted.iter().any(|it| it.contains(':')) { "AAAA" } else { "A" };
        let answer = dig(cluster, &format!("{question} {record_type}"));
        if answer == wanted { Ok(()) } else { Err(format!("{answer:?} instead of {wanted:?}")) }
    });
}

/// Returns the cluster IP of the DNS Service.
fn dns_service_address(cluster: &Cluster) -> String {
    cluster.kubectl(&[
        "-n",
        SYSTEM,
        "get",
        "service",
        "lictor-dns",
        "-o",
        "jsonpath={.spec.clusterIP}",
    ])
}

/// A pod resolves a service name through its `resolv.conf`, CoreDNS and the Corefile block that the
/// operator manages.
pub(crate) fn cluster_dns_answers(cluster: &Cluster) {
    // kubelet takes up to about a minute to refresh the Corefile's volume.
    expect_addresses(cluster, "japan-app", "japan-app.service.consul", 120);
    let answer = cluster.client("dig +noall +comments nosuch.service.consul");
    assert!(answer.contains("NXDOMAIN"), "{answer}");
}

/// Queries the DNS Service over UDP and TCP.
pub(crate) fn dns_service_answers(cluster: &Cluster) {
    let address = dns_service_address(cluster);
    for transport in ["+notcp", "+tcp"] {
        expect_addresses(
            cluster,
            "japan-app",
            &format!("{transport} @{address} japan-app.service.consul"),
            5,
        );
    }
    expect_addresses(
        cluster,
        "japan-app",
        &format!("@{address} japanapp.japan-app.service.consul"),
        5,
    );
    let answer =
        cluster.client(&format!("dig +noall +answer @{address} consul.service.consul ANY"));
    assert!(answer.contains("IN\tA"), "the servers are a service too: {answer}");
}

/// SRV records have the application's port (8080) for a `service` name, and the sidecar's port
/// (20000) for a `connect` name.
pub(crate) fn srv_carries_the_ports(cluster: &Cluster) {
    for (name, port) in
        [("japan-app.service.consul", "8080"), ("japan-app.connect.consul", "20000")]
    {
        for server in [String::new(), format!("@{}", dns_service_address(cluster))] {
            let answer = dig(cluster, &format!("{server} {name} SRV"));
            assert_eq!(answer.len(), 1, "{name} {server}: {answer:?}");
            assert_eq!(answer[0].split(' ').nth(2), Some(port), "{name} {server}: {answer:?}");
        }
    }
}

/// A Service outside the mesh that opts in to catalog sync gets a DNS name.
pub(crate) fn synced_service_resolves(cluster: &Cluster) {
    let service = "apiVersion: v1\nkind: Service\nmetadata:\n  name: outside\n  \
                   annotations: {lictor.dev/service-sync: \"true\"}\n\
                   spec: {selector: {app: default}, ports: [{port: 80, targetPort: http}]}\n";
    cluster.apply(service).unwrap_or_else(|error| panic!("{error}"));
    let name = format!("@{} outside-{DEMO}.service.consul", dns_service_address(cluster));
    expect_addresses(cluster, "default", &name, 20);
}

/// The operator restores its block in the CoreDNS Corefile if the block or its marker comments are
/// removed. If a user has written a block for the mesh domain, the operator keeps the user's block
/// and does not add its own.
pub(crate) fn block_is_kept(cluster: &Cluster) {
    let map = ["-n", "kube-system", "get", "configmap/coredns", "-o", "jsonpath={.data.Corefile}"];
    let read = || cluster.kubectl(&map);
    let write = |corefile: &str| {
        let patch = json!({"data": {"Corefile": corefile}}).to_string();
        let change = ["patch", "configmap/coredns", "--type=merge", "-p", patch.as_str()];
        cluster.kubectl(&[&["-n", "kube-system"], &change[..]].concat());
    };
    let own = read();
    let Some((others, block)) = own.split_once("# BEGIN lictor") else {
        println!("  skipped: the managed block is not in the coredns ConfigMap");
        return;
    };
    let bare = own.lines().filter(|line| !(line.starts_with('#') && line.contains(" lictor")));
    let bare: String = bare.map(|line| format!("{line}\n")).collect();
    let address = dns_service_address(cluster);
    let foreign = format!("{others}consul:53 {{\n    errors\n    forward . {address}\n}}\n");
    assert!(block.contains("consul:53 {") && bare != own, "{own}");
    for damaged in [others, bare.as_str(), foreign.as_str(), others] {
        write(damaged);
        if damaged == foreign {
            let note = cluster.event("kube-system", "DomainNotForwarded", "coredns");
            assert!(note.contains("the operator did not write"), "{note}");
            assert_eq!(read(), foreign.trim(), "the user's block is unchanged");
            continue;
        }
        eventually("the block is there again, once", 20, || match read() {
            corefile if corefile == own => Ok(()),
            corefile => Err(corefile),
        });
    }
}

/// A pod that becomes unready leaves DNS, the catalog and its callers' endpoints within two
/// seconds, and returns when it is ready again.
pub(crate) fn not_ready_leaves(cluster: &Cluster) {
    workloads::apply_caller(cluster);
    workloads::apply_echo(cluster);
    let address = dns_service_address(cluster);
    expect_addresses(cluster, "echo", &format!("@{address} echo.service.consul"), 20);
    cluster.kubectl(&["-n", DEMO, "wait", "--for=condition=Ready", "pod/caller", "--timeout=60s"]);
    let look = |server: &str| {
        let line = format!(
            "for i in $(seq 300); do echo \"[$(dig +short +time=1 +tries=1 {server} echo.service.consul)]\"; sleep 0.05; done"
        );
        Stream::exec("client", &line)
    };
    let (direct, cluster_dns) = (look(&format!("@{address}")), look(""));
    let call = "while :; do timeout 1 wget -qO- http://127.0.0.1:5000 || echo []; sleep 0.05; done";
    let calls = Stream::exec("caller", call);
    let ready = "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}{\"\\n\"}";
    let pod = cluster.kubectl(&[
        "-n",
        DEMO,
        "get",
        "pods",
        "-l",
        "app=echo",
        "-o",
        "jsonpath={.items[0].metadata.name}",
    ]);
    let watch = Stream::kubectl(&["-n", DEMO, "get", "pod", &pod, "-w", "-o", ready]);
    watch.wait_for("the pod is watched", 10, |line| line == "True");
    direct.wait_for("DNS has the pod", 10, |line| line != "[]");
    calls.wait_for("the pod is called", 10, |line| line == pod);
    cluster.kubectl(&["-n", DEMO, "exec", &pod, "-c", "app", "--", "rm", "/tmp/ready"]);
    let not_ready = watch.wait_for("the pod becomes NotReady", 20, |line| line == "False");
    for (name, stream) in
        [("the DNS Service", direct), ("cluster DNS", cluster_dns), ("its callers", calls)]
    {
        // Each output line is one lookup or call. The first empty result shows when the pod was
        // removed.
        let gone = stream.wait_for(name, 15, |line| line == "[]");
        let took = gone.saturating_duration_since(not_ready);
        println!("  {name}: {} ms", took.as_millis());
        assert!(took < Duration::from_secs(2), "{name}: the pod left after {took:?}");
    }
    let checks = cluster.client(&request("GET", "/v1/health/checks/echo", cluster.token(), ""));
    assert!(checks.contains("critical") && !checks.contains("passing"), "{checks}");
    cluster.kubectl(&["-n", DEMO, "exec", &pod, "-c", "app", "--", "touch", "/tmp/ready"]);
    expect_addresses(cluster, "echo", &format!("@{address} echo.service.consul"), 20);
    let calls = Stream::exec("caller", call);
    calls.wait_for("the pod is called again", 5, |line| line == pod);
}

/// A force-deleted pod is removed from the catalog even without a graceful shutdown.
pub(crate) fn killed_pod_leaves(cluster: &Cluster) {
    let list =
        ["-n", DEMO, "get", "pods", "-l", "app=echo", "-o", "jsonpath={.items[0].metadata.name}"];
    let pod = cluster.kubectl(&list);
    cluster.kubectl(&["-n", DEMO, "delete", "pod", &pod, "--grace-period=0", "--force"]);
    cluster.kubectl(&["-n", DEMO, "rollout", "status", "deployment/echo", "--timeout=60s"]);
    expect_addresses(
        cluster,
        "echo",
        &format!("@{} echo.service.consul", dns_service_address(cluster)),
        20,
    );
}
