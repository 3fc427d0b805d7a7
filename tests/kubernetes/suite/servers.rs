//! Tests the three servers: voters, certificates, a rolling restart under load, a lost volume, a
//! scale-down, the roots ConfigMap and logins.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    chain, install,
    kubectl::{Cluster, DEMO, SYSTEM, eventually, request},
    stream::Stream,
};

const SERVER_PODS: [&str; 3] = ["lictor-server-0", "lictor-server-1", "lictor-server-2"];
/// Reads the catalog in a loop from outside the mesh, retrying each read once.
const READ_LOOP_SCRIPT: &str = r#"
get() {
  printf 'GET /v1/catalog/services HTTP/1.1\r\nHost: lictor\r\nX-Consul-Token: TOKEN\r\nConnection: close\r\n\r\n' |
    timeout 8 openssl s_client -quiet -ign_eof -connect lictor-server.lictor.svc:8501 2>/dev/null | grep -q consul
}
i=0; while :; do i=$((i + 1)); if get || get; then echo "ok $i"; else echo "failed $i"; fi; done"#;
/// Writes the keys `rolling/$i` in a loop, trying the next server when one fails.
pub(crate) const WRITER: &str = r#"
put() {
  for pod in 0 1 2; do
    timeout 8 kubectl -n lictor exec lictor-server-$pod -- /lictor kv put rolling/$1 $1 >/dev/null 2>&1 && return
  done
  return 1
}
i=0; while :; do i=$((i + 1)); if put $i || put $i; then echo "ok $i"; else echo "failed $i"; fi; done"#;

/// One server's view of the Raft state.
#[derive(Debug, PartialEq, Eq)]
struct RaftView {
    state: String,
    voters: BTreeSet<String>,
    learners: usize,
}

/// Runs a `lictor` command in a server's pod.
fn run_lictor(cluster: &Cluster, pod: &str, command: &[&str]) -> Result<String, String> {
    cluster.try_kubectl(&[&["-n", SYSTEM, "exec", pod, "--", "/lictor"], command].concat())
}

fn raft_view(cluster: &Cluster, pod: &str) -> Result<RaftView, String> {
    let info = run_lictor(cluster, pod, &["info"])?;
    let stat = |name: &str| {
        let found = info.lines().find_map(|line| line.trim().strip_prefix(&format!("{name} = ")));
        found.map(str::to_owned).ok_or_else(|| format!("{pod} does not report {name}: {info}"))
    };
    let servers = stat("latest_configuration")?;
    let voter = |server: &str| {
        let id = server.strip_prefix("Voter ID:")?.split(' ').next()?;
        Some(id.to_owned())
    };
    let servers: Vec<&str> = servers.split("Suffrage:").skip(1).collect();
    let voters: BTreeSet<String> = servers.iter().filter_map(|server| voter(server)).collect();
    Ok(RaftView { state: stat("state")?, learners: servers.len() - voters.len(), voters })
}

/// Waits until all servers agree on three voters and one leader. Returns the leader's pod and the
/// voters' IDs.
fn wait_for_three_voters(cluster: &Cluster, seconds: u64) -> (&'static str, BTreeSet<String>) {
    eventually("three voters and one leader", seconds, || {
        let views: Vec<RaftView> =
            SERVER_PODS.iter().map(|pod| raft_view(cluster, pod)).collect::<Result<_, _>>()?;
        let leaders: Vec<&str> = SERVER_PODS
            .into_iter()
            .zip(&views)
            .filter(|(_, view)| view.state == "Leader")
            .map(|(pod, _)| pod)
            .collect();
        let same = views.iter().all(|view| view.voters == views[0].voters && view.learners == 0);
        match leaders[..] {
            [leader] if same && views[0].voters.len() == 3 => Ok((leader, views[0].voters.clone())),
            _ => Err(format!("{views:?}")),
        }
    })
}

/// Returns the UIDs and addresses of the servers' pods.
fn pod_uids_and_addresses(cluster: &Cluster) -> BTreeSet<String> {
    let label = "app.kubernetes.io/component=server";
    let each = "jsonpath={range .items[*]}{.metadata.uid} {.status.podIP}{\"\\n\"}{end}";
    let pods = cluster.kubectl(&["-n", SYSTEM, "get", "pods", "-l", label, "-o", each]);
    pods.split_whitespace().map(str::to_owned).collect()
}

/// Ready servers have a leader, three voters, and a complete gossip pool encrypted with the
/// operator's key.
pub(crate) fn three_vote(cluster: &Cluster) {
    let (leader, _) = wait_for_three_voters(cluster, 5);
    println!("  {leader} leads");
    for pod in SERVER_PODS {
        let members =
            run_lictor(cluster, pod, &["members"]).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(members.matches(" alive ").count(), 3, "{pod}: {members}");
    }
    let file = "go-template={{index .data \"gossip.json\" | base64decode}}";
    let file = ["-n", SYSTEM, "get", "secret", "lictor-server-keys", "-o", file];
    let file: Value = serde_json::from_str(&cluster.kubectl(&file)).expect("configuration");
    let key = file["encrypt"].as_str().expect("a key");
    let ring = run_lictor(cluster, SERVER_PODS[0], &["keyring", "-list"]);
    let ring = ring.unwrap_or_else(|error| panic!("{error}"));
    assert!(ring.contains(&format!("{key} [3/3]")), "{ring}");
}

/// Each server presents its own certificate, which expires within four days.
pub(crate) fn own_certificates(cluster: &Cluster) {
    if env::var_os("LICTOR_KUBE_DIR").is_none() {
        println!("  skipped: an external cluster may block clients from the servers' RPC port");
        return;
    }
    let certificate = |pod: &&str| {
        let server = format!("{pod}.lictor-server-peers.{SYSTEM}.svc:8300");
        let ask = format!(
            "timeout 8 openssl s_client -connect {server} </dev/null 2>/dev/null | \
             openssl x509 -noout -serial -checkend 345600"
        );
        // Cluster DNS caches negative answers for a pod's name for a few seconds.
        eventually("a server presents a short-lived certificate", 30, || {
            let shown = cluster.client(&ask);
            let is_good = shown.starts_with("serial=") && shown.contains("will expire");
            if is_good { Ok(shown) } else { Err(format!("{pod}: {shown}")) }
        })
    };
    let shown: BTreeSet<String> = SERVER_PODS.iter().map(certificate).collect();
    assert_eq!(shown.len(), SERVER_PODS.len(), "two servers share a certificate: {shown:?}");
}

/// `helm upgrade` restarts the operator and, one by one, the servers. Reads, writes and mesh
/// traffic must keep working meanwhile.
pub(crate) fn rolling_restart(cluster: &Cluster) {
    let before = pod_uids_and_addresses(cluster);
    let reads = Stream::exec("client", &READ_LOOP_SCRIPT.replace("TOKEN", cluster.token()));
    reads.wait_for("a read is answered", 20, |line| line == "ok 1");
    let writes = Stream::shell(WRITER);
    writes.wait_for("a write is acknowledged", 20, |line| line == "ok 1");
    let call = chain::CALL;
    let calls = Stream::exec(
        "client",
        &format!("while :; do {call} || {call} || echo failed; echo; sleep 0.1; done"),
    );
    calls.wait_for("calls succeed", 10, |line| line == "HashiCorp Japan");

    let restart = Instant::now();
    install::upgrade(cluster);
    println!("  all servers restarted in {:.1} s", restart.elapsed().as_secs_f32());
    assert!(
        pod_uids_and_addresses(cluster).is_disjoint(&before),
        "every pod and every address is new"
    );
    wait_for_three_voters(cluster, 30);

    let calls = calls.arrived();
    let failed = calls.iter().filter(|(_, line)| line == "failed").count();
    println!("  {} calls, {failed} failed", calls.len());
    assert_eq!(failed, 0, "calls do not depend on the servers");
    let reads = reads.arrived();
    let failed = reads.iter().filter(|(_, line)| line.starts_with("failed")).count();
    println!("  {} reads, {failed} failed", reads.len());
    assert_eq!(failed, 0, "a client that tries twice sees no error");
    let writes = writes.arrived();
    let failed: Vec<_> = writes.iter().filter(|(_, line)| line.starts_with("failed")).collect();
    let pause = writes.windows(2).map(|pair| pair[1].0 - pair[0].0).max();
    println!("  {} writes, {} failed, longest pause {pause:?}", writes.len(), failed.len());
    assert!(failed.is_empty(), "some server takes each write: {failed:?}");
    let acknowledged = writes.iter().filter_map(|(_, line)| line.strip_prefix("ok "));
    wait_for_all_writes(
        cluster,
        SERVER_PODS[0],
        &["1"].into_iter().chain(acknowledged).collect::<Vec<_>>(),
    );
}

/// Waits until the local state of the server in `pod` has every acknowledged write.
fn wait_for_all_writes(cluster: &Cluster, pod: &str, acknowledged: &[&str]) {
    let read = ["kv", "get", "-stale", "-recurse", "rolling/"];
    eventually("all acknowledged writes are there", 10, || {
        let held = run_lictor(cluster, pod, &read)?;
        let held: BTreeMap<&str, &str> = held
            .lines()
            .filter_map(|line| line.strip_prefix("rolling/")?.split_once(':'))
            .collect();
        let lost: Vec<_> = acknowledged.iter().filter(|key| held.get(*key) != Some(*key)).collect();
        if lost.is_empty() { Ok(()) } else { Err(format!("{pod} lacks {lost:?}")) }
    });
}

/// A server that returns with an empty volume joins as a new server, catches up and replaces the
/// old voter.
pub(crate) fn lost_volume(cluster: &Cluster) {
    let (leader, voters) = wait_for_three_voters(cluster, 5);
    let held = run_lictor(cluster, leader, &["kv", "get", "-keys", "rolling/"]);
    let held = held.unwrap_or_else(|error| panic!("{error}"));
    let keys: Vec<&str> = held.lines().filter_map(|line| line.strip_prefix("rolling/")).collect();
    assert!(keys.len() > 10, "too few keys to test catching up: {held}");

    let lost = Instant::now();
    let claim = format!("data-{leader}");
    let uid = |kind: &str, name: &str| {
        cluster.try_kubectl(&["-n", SYSTEM, "get", kind, name, "-o", "jsonpath={.metadata.uid}"])
    };
    let old = uid("pvc", &claim).unwrap_or_else(|error| panic!("{error}"));
    cluster.kubectl(&["-n", SYSTEM, "delete", "pvc", &claim, "--wait=false"]);
    cluster.kubectl(&["-n", SYSTEM, "delete", "pod", leader]);
    eventually("the server is there again", 90, || {
        let ready = "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}";
        match cluster.try_kubectl(&["-n", SYSTEM, "get", "pod", leader, "-o", ready])?.as_str() {
            "True" if uid("pvc", &claim)? != old => Ok(()),
            ready => Err(format!("Ready is {ready:?}")),
        }
    });
    println!("  {leader} without its volume is ready after {:.1} s", lost.elapsed().as_secs_f32());
    let (_, now) = wait_for_three_voters(cluster, 60);
    println!("  three vote after {:.1} s", lost.elapsed().as_secs_f32());
    assert_eq!(now.intersection(&voters).count(), 2, "one voter is new: {voters:?}, {now:?}");
    wait_for_all_writes(cluster, leader, &keys);
    assert!(lost.elapsed() < Duration::from_secs(120), "it takes less than two minutes");
}

/// Lowers the replicas and changes the pod template at once, as `helm rollback` does, so that all
/// three pods terminate together. The surplus servers then return with their old volumes.
pub(crate) fn scale_down_keeps_leader(cluster: &Cluster) {
    let (_, voters) = wait_for_three_voters(cluster, 30);
    let stateful_set = ["-n", SYSTEM, "patch", "statefulset", "lictor-server", "-p"];
    let patch = |spec: Value| {
        let patch = json!({"spec": spec}).to_string();
        cluster.kubectl(&[&stateful_set[..], &[patch.as_str()]].concat())
    };
    let before = pod_uids_and_addresses(cluster);
    patch(json!({"replicas": 1, "template": {"metadata": {"annotations": {"suite": "fewer"}}}}));
    eventually("the restarted server accepts writes alone", 60, || {
        let pods = pod_uids_and_addresses(cluster);
        if !pods.is_disjoint(&before) {
            return Err(format!("old pods are still there: {pods:?}"));
        }
        run_lictor(cluster, SERVER_PODS[0], &["kv", "put", "rolling/alone", "alone"])
    });
    patch(json!({"replicas": 3}));
    assert_eq!(wait_for_three_voters(cluster, 90).1, voters, "the same servers vote again");
    for pod in SERVER_PODS {
        wait_for_all_writes(cluster, pod, &["alone"]);
    }
    let ready = ["rollout", "status", "statefulset/lictor-server", "--timeout=60s"];
    cluster.kubectl(&[&["-n", SYSTEM], &ready[..]].concat());
}

/// The servers restore the roots ConfigMap, and the operator restores its copies.
pub(crate) fn roots_are_restored(cluster: &Cluster) {
    let read = |namespace: &str| {
        let roots = "jsonpath={.data.roots\\.pem}";
        cluster.try_kubectl(&["-n", namespace, "get", "configmap", "lictor-roots", "-o", roots])
    };
    let roots = read(SYSTEM).unwrap_or_else(|error| panic!("{error}"));
    assert!(roots.contains("BEGIN CERTIFICATE"), "{roots}");
    let edit = ["patch", "configmap", "lictor-roots", "-p", r#"{"data":{"roots.pem":""}}"#];
    let delete = ["delete", "configmap", "lictor-roots", "--wait=false"];
    for change in [&edit[..], &delete[..]] {
        for namespace in [SYSTEM, DEMO] {
            cluster.kubectl(&[&["-n", namespace], change].concat());
            eventually("the roots are restored", 5, || match read(namespace)? {
                found if found == roots => Ok(()),
                found => Err(format!("{namespace} has {found:?}")),
            });
        }
    }
}

/// An auth method without a host accepts this cluster's ServiceAccount tokens, and grants nothing
/// without a binding rule.
pub(crate) fn service_accounts_log_in(cluster: &Cluster) {
    let acl = |arguments: &str| {
        let command: Vec<&str> = ["acl"].into_iter().chain(arguments.split(' ')).collect();
        run_lictor(cluster, SERVER_PODS[0], &command).unwrap_or_else(|error| panic!("{error}"))
    };
    let log_in = |flags: &[&str]| {
        let token = cluster.kubectl(&[&["-n", DEMO, "create", "token", "default"], flags].concat());
        let body = json!({"AuthMethod": "suite", "BearerToken": token}).to_string();
        let response = cluster.client(&request("POST", "/v1/acl/login", "", &body));
        response.split(' ').nth(1).unwrap_or_default().to_owned()
    };
    acl("auth-method create -name suite -type kubernetes");
    assert_eq!(log_in(&[]), "403", "no binding rule matches");
    acl("binding-rule create -method suite -bind-type service -bind-name suite-login");
    assert_eq!(log_in(&[]), "200");
    assert_eq!(log_in(&["--audience=lictor"]), "200");
    assert_eq!(log_in(&["--audience=other"]), "403");
    acl("auth-method delete -name suite");
}
