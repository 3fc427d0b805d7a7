//! Tests of finding, reporting and evicting unprotected pods, with a fake API server.

use serde_json::{Value, json};

use super::{gap::NamespaceSettings, *};
use crate::controllers::api_server;

const LABELED_AT: &str = "2026-01-01T00:01:00Z";
const BEFORE: &str = "2026-01-01T00:00:30Z";
const AFTER: &str = "2026-01-01T00:02:00Z";
const LATEST: &str = "2026-01-01T00:03:00Z";

fn pod(name: &str, created: &str, extra: Value) -> Value {
    let owner = json!({"apiVersion": "v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": true});
    let mut pod = json!({
        "metadata": {
            "name": name, "uid": name, "namespace": "shop", "creationTimestamp": created,
            "ownerReferences": [owner],
        },
        "spec": {"nodeName": "k0", "containers": [{"name": "app"}]},
    });
    json_patch::merge(&mut pod, &extra);
    pod
}

fn annotated(name: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {format!("lictor.dev/{name}"): value}}})
}

fn pod_without_rules() -> Value {
    let mut extra = annotated("redirect-rules", "{}");
    extra["spec"] =
        json!({"initContainers": [{"name": "lictor-sidecar"}, {"name": "lictor-redirect"}]});
    extra["status"] = json!({"initContainerStatuses": [{
        "name": "lictor-redirect", "image": "", "imageID": "", "ready": false, "restartCount": 1,
        "state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 1}},
    }]});
    pod("early", AFTER, extra)
}

fn written_by(manager: &str, time: &str, fields: Value) -> Value {
    json!({"manager": manager, "time": time, "fieldsV1": fields})
}

/// The objects of a fake API server, and the requests that changed something.
#[derive(Default)]
struct Cluster {
    pods: Vec<Value>,
    has_cni_plugin: bool,
    history: Option<String>,
    /// Whether the chart was first installed after all pods had started.
    is_installed_late: bool,
    writes: Vec<String>,
}

impl Cluster {
    fn respond(&mut self, method: &str, path: &str, query: &str) -> Value {
        let list = |items: Vec<Value>| json!({"metadata": {}, "items": items});
        let last = path.rsplit('/').next().unwrap();
        if method != "GET" {
            self.writes.push(path.split("/namespaces/").nth(1).unwrap().to_owned());
            return json!({"metadata": {}});
        }
        match last {
            "namespaces" => list(vec![json!({"metadata": {
                "name": "shop", "labels": {"lictor.dev/connect-inject": "true"},
                "managedFields": [
                    written_by("kubectl", LABELED_AT, json!({"f:metadata": {"f:labels": {"f:lictor.dev/connect-inject": {}}}})),
                    written_by("other", AFTER, json!({"f:metadata": {"f:labels": {"f:team": {}}}})),
                ],
            }})]),
            "pods" if query.contains("cni") => {
                let status = if self.has_cni_plugin { "True" } else { "False" };
                list(vec![json!({"status": {"conditions": [{"type": "Ready", "status": status}]}})])
            }
            "pods" => {
                let name = query.split("metadata.name%3D").nth(1);
                let lists_other_statuses = query.contains("inject-status%21%3Dinjected");
                let is_asked = |pod: &&Value| match name {
                    Some(name) => pod["metadata"]["name"] == name,
                    None => lists_other_statuses || pod["metadata"]["labels"].is_null(),
                };
                list(self.pods.iter().filter(is_asked).cloned().collect())
            }
            _ if last.ends_with("-injection-history") => {
                json!({"data": self.history.as_ref().map(|text| json!({"namespaces.json": text}))})
            }
            _ if self.is_installed_late => json!({"metadata": {
                "creationTimestamp": LATEST,
                "managedFields": [written_by("helm", LATEST, json!({"f:webhooks": {}}))],
            }}),
            _ => json!({"metadata": {"managedFields": [
                written_by("helm", "2026-01-01T00:00:00Z", json!({"f:webhooks": {}})),
                written_by("lictor-operator-webhook", AFTER, json!({"f:webhooks": {}})),
            ]}}),
        }
    }
}

/// Searches twice and evicts what is due. Returns the unprotected pods, and the writes.
async fn run_passes(cluster: Cluster) -> (UnprotectedPods, Vec<String>) {
    let cluster = Arc::new(Mutex::new(cluster));
    let served = Arc::clone(&cluster);
    let (context, _stop) = api_server::context(move |request| {
        let (uri, method) = (request.uri(), request.method().as_str());
        let body = served.lock().respond(method, uri.path(), uri.query().unwrap_or_default());
        match uri.path().ends_with("/budgeted/eviction") {
            true => (429, json!({"kind": "Status", "status": "Failure", "code": 429})),
            false => (200, body),
        }
    })
    .await;
    let mut config = Config::for_tests();
    config.sidecar.transparent_proxy.cni = true;
    let config = Arc::new(config);
    let single_attempt = context.single_attempt_client.clone();
    let mut context = Context::new(context.client.clone(), Arc::clone(&config), ());
    context.single_attempt_client = single_attempt;
    let mut namespaces = Namespaces::default();
    namespaces.set_labels("shop", &[("lictor.dev/connect-inject".into(), "true".into())].into());
    namespaces.refresh(&context).await.unwrap();
    let mut search = Search::default();
    for _ in 0..2 {
        search.run(&context, &namespaces).await.unwrap();
    }
    let injected = InjectedPods { config, pods: Mutex::default(), changed: Arc::default() };
    let pods = relevant_pods(&search, &injected, &namespaces);
    let mut evictor = Evictor::new(Instant::now() - Duration::from_secs(10));
    for _ in 0..=pods.len() {
        evictor.evict_next(&context, &pods, &namespaces).await.unwrap();
    }
    let writes = cluster.lock().writes.clone();
    (pods, writes)
}

#[tokio::test]
async fn lists_every_gap_and_evicts_only_a_controlled_pod_that_is_newer_than_the_label() {
    let pods = vec![
        pod("missed", AFTER, json!({})),
        pod("older", BEFORE, json!({})),
        pod("same-second", LABELED_AT, json!({})),
        pod("bare", AFTER, json!({"metadata": {"ownerReferences": null}})),
        pod("annotated", AFTER, annotated("connect-inject", "true")),
        pod("outside", AFTER, annotated("connect-inject", "false")),
        pod("host", AFTER, json!({"spec": {"hostNetwork": true}})),
        pod("ending", AFTER, json!({"metadata": {"deletionTimestamp": AFTER}})),
        pod("elsewhere", AFTER, json!({"metadata": {"namespace": "other"}})),
    ];
    let (pods, writes) = run_passes(Cluster { pods, ..Cluster::default() }).await;
    let expected =
        [&["shop/events"; 5][..], &["shop/pods/missed/eviction", "shop/events"]].concat();
    assert_eq!(writes, expected);
    let checks = report::operations("east", &pods).into_iter().filter_map(|it| it.check);
    let written = checks.filter(|it| it.verb == "set").map(|it| it.check.output);
    let lists: Vec<String> = written.map(|it| it.split(": ").nth(1).unwrap().to_owned()).collect();
    let missed = "shop/annotated, shop/bare, shop/missed, shop/older, shop/same-second";
    assert_eq!(lists, [missed, "shop/outside", "shop/host"]);
}

#[tokio::test]
async fn first_installation_evicts_the_pods_that_are_newer_than_their_label() {
    let pods = vec![pod("early", AFTER, json!({})), pod("older", BEFORE, json!({}))];
    let (_, writes) =
        run_passes(Cluster { pods, is_installed_late: true, ..Cluster::default() }).await;
    assert_eq!(writes[2..], ["shop/pods/early/eviction", "shop/events"]);
}

#[test]
fn namespaces_that_change_at_a_restart_are_listed_once() {
    let gap = Gap::TransparentAtRestart { is_rejected: false };
    let pods = [("bank", "a", true), ("shop", "a", false), ("shop", "b", false)].map(
        |(namespace, name, rejects_transparent_pods)| {
            let settings = NamespaceSettings {
                is_transparent: true,
                rejects_transparent_pods,
                ..<_>::default()
            };
            let gap = gap.in_namespace(settings).unwrap();
            let pod = UnprotectedPod { gap, uid: String::new(), created: 0, controller: None };
            ((namespace.to_owned(), name.to_owned()), pod)
        },
    );
    let checks =
        report::operations("east", &pods.into()).into_iter().filter_map(|write| write.check);
    let lists =
        Vec::from_iter(checks.filter(|write| write.verb == "set").map(|write| write.check.output));
    assert!(
        lists[0].ends_with("an intention: shop") && lists[1].ends_with("container: bank"),
        "{lists:?}"
    );
    assert_eq!(gap.in_namespace(NamespaceSettings::default()), None);
}

#[tokio::test]
async fn blocked_eviction_is_reported_and_delays_no_other_pod() {
    let pods = vec![pod("budgeted", AFTER, json!({})), pod("web", AFTER, json!({}))];
    let (_, writes) = run_passes(Cluster { pods, ..Cluster::default() }).await;
    let expected =
        ["shop/pods/budgeted/eviction", "shop/events", "shop/pods/web/eviction", "shop/events"];
    assert_eq!(writes[2..], expected);
}

#[test]
fn event_names_one_cause_and_one_fix() {
    for (created, controller, keeps, expected) in [
        (9, Some("web"), false, "did not respond when it was created: the operator will evict it"),
        (9, Some("web"), true, "did not respond when it was created: restart its workload"),
        (9, None, false, "did not respond when it was created: create it again from its manifest"),
        (1, Some("web"), false, "its injection settings: restart its workload"),
    ] {
        let (gap, controller) =
            (Gap::NoSidecar { is_annotated: false }, controller.map(str::to_owned));
        let pod = UnprotectedPod { gap, uid: String::new(), created, controller };
        let mut config = Config::for_tests();
        config.inject.keep_unprotected_pods = keeps;
        let note = search::missed_note(&pod, Some(5), &config);
        assert!(note.ends_with(expected), "{note}");
    }
}

#[tokio::test]
async fn keeps_the_pods_of_a_namespace_whose_opt_out_was_removed() {
    let (pods, history) = (vec![pod("web", AFTER, json!({}))], Some(r#"{"shop":null}"#.to_owned()));
    let (_, writes) = run_passes(Cluster { pods, history, ..Cluster::default() }).await;
    assert_eq!(writes, ["lictor/configmaps/lictor-injection-history", "shop/events"]);
}

#[tokio::test]
async fn evicts_a_pod_without_rules_once_its_node_has_the_plugin() {
    for (has_cni_plugin, expected) in
        [(false, &[][..]), (true, &["shop/pods/early/eviction", "shop/events"][..])]
    {
        let pods = vec![pod_without_rules()];
        let (_, writes) = run_passes(Cluster { pods, has_cni_plugin, ..Cluster::default() }).await;
        assert_eq!(writes, expected);
    }
}

#[test]
fn injected_pod_has_a_gap_only_if_application_ports_are_open() {
    let gap = |open: Option<&str>| {
        let relays = r#"[{"listen": 20400, "port": 80, "type": "tcp"}]"#;
        let mut containers = vec![json!({
            "name": "lictor-sidecar", "ports": [{"containerPort": 20200}],
            "env": [{"name": "LICTOR_RELAYS", "value": relays}],
        })];
        containers.extend(open.map(|ports| {
            json!({"name": "lictor-redirect", "command": [format!("--open-inbound-port={ports}")]})
        }));
        let pod = pod("web", AFTER, json!({"spec": {"initContainers": containers}}));
        let pod = UnprotectedPod::of(serde_json::from_value(pod).unwrap(), &Config::for_tests());
        pod.map(|pod| pod.gap)
    };
    assert_eq!(gap(Some("20000,20200,20400")), None);
    assert_eq!(gap(Some("9090,20000,20200,20400")), Some(Gap::OpenPorts(vec![9090])));
    assert_eq!(gap(None), Some(Gap::TransparentAtRestart { is_rejected: false }));
}

#[test]
fn gap_counts_only_where_protection_is_asked_for() {
    let (plain, excluded) = (
        NamespaceSettings { is_allowed: true, ..NamespaceSettings::default() },
        NamespaceSettings::default(),
    );
    for gap in [Gap::NoSidecar { is_annotated: false }, Gap::OptedOut, Gap::NotTransparent] {
        assert_eq!(gap.in_namespace(plain), None);
        let asking = NamespaceSettings { injects: true, is_transparent: true, ..plain };
        assert_eq!(gap.in_namespace(asking), Some(gap));
    }
    let labeled = NamespaceSettings { has_transparent_label: true, ..plain };
    let missing = Gap::NoSidecar { is_annotated: false };
    assert_eq!(missing.in_namespace(labeled), Some(Gap::InjectionOff));
    let annotated = Gap::NoSidecar { is_annotated: true };
    assert_eq!(annotated.in_namespace(excluded), Some(Gap::ExcludedNamespace));
}

#[tokio::test]
async fn gateway_label_exempts_only_a_gateway() {
    let gateway = json!({"name": "lictor-gateway", "command": ["/lictor-sidecar"]});
    let labeled = |name, containers: Value| {
        let metadata = json!({"labels": {"lictor.dev/connect-inject-status": "gateway"}});
        pod(name, AFTER, json!({"metadata": metadata, "spec": {"containers": containers}}))
    };
    let pods =
        vec![labeled("edge", json!([gateway])), labeled("web", json!([gateway, {"name": "app"}]))];
    let (pods, writes) = run_passes(Cluster { pods, ..Cluster::default() }).await;
    assert_eq!(pods.keys().map(|key| key.1.as_str()).collect::<Vec<_>>(), ["web"]);
    assert_eq!(writes, ["shop/events", "shop/pods/web/eviction", "shop/events"]);
}
