//! Tests that each warning appears only where it is true.

use k8s_openapi::api::core::v1::{Pod, Service};
use lictor_api::{
    pod_rules::{PodRules, RULES_ANNOTATION},
    types::config_entry::ConfigEntry,
};
use lictor_injection::overruled::WrittenIntentions;
use lictor_operator_base::{config::Config, contract::REDIRECT};
use serde_json::{Value, json};

use super::{super::enforcement::find_unenforced, *};

/// A cluster with at most one pod. The pod is in namespace `shop` and has the identity `db`.
struct Cluster {
    pods: PodExposures,
    rules: MeshSecurityRules,
    config: Config,
    unprotected: BTreeSet<(String, String)>,
}

impl Cluster {
    /// Creates a cluster with one ServiceIntentions object in `namespace`.
    fn with_intentions(namespace: &str, destination: &str) -> Self {
        let about = ObjectReference { namespace: Some(namespace.to_owned()), ..<_>::default() };
        let mut rules = MeshSecurityRules::default();
        rules.intentions.push((about, written(destination, &[])));
        Self {
            pods: PodExposures::default(),
            rules,
            config: Config::for_tests(),
            unprotected: BTreeSet::new(),
        }
    }

    /// Sets the pod, which the Service `db-rw` of the given type selects at port 5432.
    fn set_pod(&mut self, pod: Value, service_type: &str) {
        self.set_pod_and_service(pod, &json!({"spec": {"type": service_type}}));
    }

    /// Sets the pod, and merges `patch` into the Service `db-rw`.
    fn set_pod_and_service(&mut self, pod: Value, patch: &Value) {
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let spec = json!({"ports": [{"port": 80, "targetPort": 5432}]});
        let mut service = json!({"metadata": {"name": "db-rw"}, "spec": spec});
        json_patch::merge(&mut service, patch);
        let service: Service = serde_json::from_value(service).unwrap();
        let key = ("shop".to_owned(), "db-0".to_owned());
        self.pods.set(&key, Some(PodExposure::of(&pod, &["DB"], &[&service])));
    }

    fn set_mode(&mut self, kind: &str, name: &str, mode: &str) {
        let entry = json!({"Kind": kind, "Name": name, "MutualTLSMode": mode});
        self.rules.record_mtls_mode(&ConfigEntry::read(entry).unwrap());
    }

    fn allow_permissive_mode(&mut self) {
        let mesh = json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true});
        self.rules.record_mtls_mode(&ConfigEntry::read(mesh).unwrap());
    }

    /// Returns all warnings as `REASON: NOTE` lines.
    fn warnings(&self) -> String {
        let mut notices =
            find_unenforced(&self.pods, Some(&self.unprotected), &self.rules, &self.config);
        notices.extend(find_exposure_warnings(&self.pods, &self.rules));
        let lines: Vec<_> =
            notices.iter().map(|it| format!("{}: {}", it.reason, it.note)).collect();
        lines.join("\n")
    }

    fn assert_only_warning(&self, reason: &str, part: &str) {
        let text = self.warnings();
        assert!(text.starts_with(reason) && text.contains(part) && !text.contains('\n'), "{text}");
    }
}

fn written(destination: &str, sources: &[(&str, &str)]) -> WrittenIntentions {
    let sources = sources.iter().map(|(name, action)| json!({"name": name, "action": action}));
    let spec = json!({"sources": Vec::from_iter(sources)});
    WrittenIntentions::new(destination.to_owned(), &spec)
}

fn direct_pod() -> Value {
    json!({"spec": {"containers": [{"name": "app", "ports": [{"containerPort": 5432}]}]}})
}

/// Returns a transparent pod in which the ports in the list `open` bypass the sidecar.
fn transparent_pod(open: &str) -> Value {
    let mut pod = direct_pod();
    let command = ["redirect".to_owned(), format!("--open-inbound-port={open}")];
    pod["spec"]["initContainers"] = json!([{"name": REDIRECT, "command": command}]);
    pod
}

#[test]
fn ports_are_reported_only_while_they_are_open() {
    let mut cluster = Cluster::with_intentions("shop", "db");
    assert_eq!(cluster.warnings(), "", "there are no pods");
    cluster.set_pod(transparent_pod("20000,20200"), "ClusterIP");
    assert_eq!(cluster.warnings(), "");
    cluster.allow_permissive_mode();
    cluster.set_mode("proxy-defaults", "global", "permissive");
    cluster.assert_only_warning("PortsOpen", "permissive mode");
    cluster.set_mode("service-defaults", "db", "strict");
    assert_eq!(cluster.warnings(), "");

    let mut excluding = transparent_pod("5432,9187,20000");
    excluding["metadata"] =
        json!({"annotations": {"lictor.dev/transparent-proxy-exclude-inbound-ports": "9187"}});
    cluster.set_pod(excluding, "ClusterIP");
    cluster.assert_only_warning("PortsOpen", "bypass its sidecar: 5432, 9187;");
    cluster.set_pod(direct_pod(), "ClusterIP");
    cluster.assert_only_warning("PortsOpen", "no transparent proxy");
    cluster.config.inject.closed_namespaces.push("shop".to_owned());
    assert_eq!(cluster.warnings(), "");
}

#[test]
fn pod_without_a_sidecar_counts_for_its_service_and_its_wildcards() {
    let owners = [("db-rw", "shop"), ("*.bank", "bank")];
    for (namespace, destination, (of, service), is_reported) in [
        ("shop", "db-rw", ("shop", "db-rw"), true),
        ("shop", "db-rw", ("other", "db-rw"), false),
        ("shop", "db", ("shop", "db-rw"), true),
        ("shop", "db", ("shop", "cache"), false),
        ("bank", "*.bank", ("bank", "cache"), true),
        ("lictor", "*", ("shop", "db-rw"), true),
        ("lictor", "*", ("bank", "cache"), false),
    ] {
        let mut cluster = Cluster::with_intentions(namespace, destination);
        cluster.rules.owners = owners.map(|(name, owner)| (name.into(), owner.into())).into();
        cluster.set_pod(transparent_pod("20000"), "ClusterIP");
        cluster.unprotected.insert((of.to_owned(), service.to_owned()));
        let warnings = cluster.warnings();
        assert_eq!(warnings.starts_with("NoSidecar"), is_reported, "{destination} {of}/{service}");
    }
}

#[test]
fn permissive_mode_without_permission_opens_no_port() {
    let mut cluster = Cluster::with_intentions("shop", "db");
    cluster.set_pod(transparent_pod("20000"), "ClusterIP");
    cluster.set_mode("service-defaults", "db", "permissive");
    assert_eq!(cluster.warnings(), "");
    cluster.allow_permissive_mode();
    cluster.assert_only_warning("PortsOpen", "permissive mode");
}

#[test]
fn only_admin_namespaces_learn_about_pods_of_other_namespaces() {
    for (namespace, is_told) in [("lictor", true), ("bank", false)] {
        let mut cluster = Cluster::with_intentions(namespace, "db");
        cluster.set_pod(direct_pod(), "ClusterIP");
        assert_eq!(cluster.warnings().starts_with("PortsOpen"), is_told, "{namespace}");
    }
}

#[test]
fn open_ports_are_reported_for_the_services_that_select_the_pod() {
    let mut cluster = Cluster::with_intentions("shop", "db-rw");
    let pod: Pod = serde_json::from_value(direct_pod()).unwrap();
    let mut exposure = PodExposure::of(&pod, &["db"], &[]);
    exposure.add_selecting_services("db", &[("db-rw".to_owned(), [5432].into())].into());
    cluster.pods.set(&("shop".to_owned(), "db-0".to_owned()), Some(exposure));
    cluster.assert_only_warning("PortsOpen", "any pod can connect to db-rw");
}

#[test]
fn external_services_are_reported_only_while_their_target_port_requires_mtls() {
    for service_type in ["LoadBalancer", "NodePort"] {
        let mut cluster = Cluster::with_intentions("shop", "other");
        let rules = PodRules { open_ports: [5432].into(), ..PodRules::default() };
        let mut with_plugin = transparent_pod("");
        with_plugin["metadata"] = json!({"annotations": {RULES_ANNOTATION: rules.to_json()}});
        for open in [direct_pod(), transparent_pod("5432,20000"), with_plugin] {
            cluster.set_pod(open, service_type);
            assert_eq!(cluster.warnings(), "");
        }
        cluster.set_pod(transparent_pod("20000"), service_type);
        cluster.assert_only_warning("ExternalTrafficRefused", "target ports: 5432;");
        cluster.allow_permissive_mode();
        cluster.set_mode("service-defaults", "db", "permissive");
        assert_eq!(cluster.warnings(), "");
    }
}

#[test]
fn open_target_port_is_reported_unless_it_belongs_to_the_sidecar() {
    let mut cluster = Cluster::with_intentions("shop", "db");
    let mut pod = transparent_pod("5432,20000,20200");
    pod["spec"]["containers"] = json!([{"name": "app"}]);
    let ports = json!([{"port": 5432}, {"port": 20000}, {"port": 20200}]);
    cluster.set_pod_and_service(pod, &json!({"spec": {"ports": ports}}));
    cluster.assert_only_warning("PortsOpen", "bypass its sidecar: 5432;");
}

#[test]
fn service_with_external_ips_is_reported() {
    let mut cluster = Cluster::with_intentions("shop", "other");
    let service = json!({"spec": {"externalIPs": ["192.0.2.9"]}});
    cluster.set_pod_and_service(transparent_pod("20000"), &service);
    cluster.assert_only_warning("ExternalTrafficRefused", "target ports: 5432;");
}

#[test]
fn scraped_service_is_reported_only_while_its_metrics_port_requires_mtls() {
    let service = |scrape: &str, port: Option<&str>| {
        let annotations = json!({"prometheus.io/scrape": scrape, "prometheus.io/port": port});
        json!({"metadata": {"annotations": annotations}})
    };
    let mut cluster = Cluster::with_intentions("shop", "other");
    for (pod, scrape) in
        [(direct_pod(), "true"), (transparent_pod("9187"), "true"), (transparent_pod(""), "false")]
    {
        cluster.set_pod_and_service(pod, &service(scrape, Some("9187")));
        assert_eq!(cluster.warnings(), "");
    }
    for (port, expected) in [(Some("9187"), "ports: 9187;"), (None, "ports: 5432;")] {
        cluster.set_pod_and_service(transparent_pod("20000"), &service("true", port));
        cluster.assert_only_warning("MetricsUnreachable", expected);
    }
    cluster.allow_permissive_mode();
    cluster.set_mode("service-defaults", "db", "permissive");
    assert_eq!(cluster.warnings(), "");
}

#[test]
fn allow_is_reported_if_another_name_of_its_port_denies_the_source() {
    for (other, sources, is_overruled) in [
        ("db-ro", &[("web", "deny")][..], true),
        ("db", &[("*", "deny")], true),
        ("db-ro", &[("*", "deny"), ("web", "allow")], false),
        ("db-ro", &[("batch", "deny")], false),
        ("db-admin", &[("web", "deny")], false),
    ] {
        let mut cluster = Cluster::with_intentions("shop", "unrelated");
        let pod: Pod = serde_json::from_value(transparent_pod("20000")).unwrap();
        let mut exposure = PodExposure::of(&pod, &["DB"], &[]);
        let ports = [("db-rw", 5432), ("db-ro", 5432), ("db-admin", 9000)];
        let ports = ports.map(|(name, port)| (name.to_owned(), [port].into()));
        exposure.add_selecting_services("DB", &ports.into());
        cluster.pods.set(&("shop".to_owned(), "db-0".to_owned()), Some(exposure));
        for rules in [written("db-rw", &[("web", "allow")]), written(other, sources)] {
            cluster.rules.intentions.push((ObjectReference::default(), rules));
        }
        match is_overruled {
            true => cluster.assert_only_warning("Conflict", &format!("of {other} deny web")),
            false => assert_eq!(cluster.warnings(), "", "{other}: {sources:?}"),
        }
    }
}
