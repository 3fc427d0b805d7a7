//! Tests of namespaces with qualified names.

use serde_json::Value;

use super::*;

impl Leader<'_> {
    /// Applies a namespace. An empty `label` leaves `qualified-names` unset.
    fn apply_namespace(&self, name: &str, label: &str) {
        let object =
            json!({"metadata": {"name": name, "labels": {"lictor.dev/qualified-names": label}}});
        self.view.lock().namespace(Event::Apply(serde_json::from_value(object).unwrap()));
    }

    /// Applies a Deployment's pod with the label `app: WORKLOAD`, at the address `10.0.0.HOST`.
    fn apply_pod(&self, namespace: &str, workload: &str, account: &str, host: u8, phase: &str) {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": workload,
            "uid": "r", "controller": true});
        let pod = json!({
            "metadata": {"name": format!("{workload}-0"), "namespace": namespace, "uid": format!("u{host}"),
                "labels": {"app": workload}, "ownerReferences": [owner]},
            "spec": {"nodeName": "k0", "serviceAccountName": account, "containers": []},
            "status": {"podIP": format!("10.0.0.{host}"), "phase": phase},
        });
        self.view.lock().pod(Event::Apply(serde_json::from_value(pod).unwrap()));
    }

    fn apply_service(&self, namespace: &str, name: &str, workload: Option<&str>) {
        let selector = workload.map(|workload| json!({"app": workload}));
        let service = json!({"metadata": {"name": name, "namespace": namespace}, "spec": {
            "selector": selector, "clusterIPs": ["10.96.0.1"], "ports": [{"port": 80, "targetPort": 8080}]}});
        self.view.lock().service(Event::Apply(serde_json::from_value(service).unwrap()));
    }

    /// Reconciles, and returns the warnings about pods and namespaces as `REASON: NOTE`.
    async fn warnings(&mut self) -> String {
        let mut notices = self.reconcile_dirty_pods().await;
        notices.extend(
            self.registrar.take_namespace_notices().into_iter().flatten().flat_map(|it| it.1),
        );
        notices
            .iter()
            .map(|it| format!("{}: {}\n", it.reason, it.note))
            .collect::<Vec<_>>()
            .concat()
    }
}

/// Returns `POD=NAME:DEFAULT_PORT` for each proxy, with `?` in place of `=` if it is identity-only.
/// Omits aliases.
fn identities(servers: &MemoryServers) -> Vec<String> {
    let state = servers.state();
    let proxies = state.instances.values().filter(|it| it.service.id.ends_with("-sidecar-proxy"));
    let proxies = proxies.filter(|proxy| proxy.service.aliased_identity().is_none());
    let show = |service: &catalog::NodeService| {
        let catalog::ConnectProxyConfig {
            destination_service_name: name,
            local_service_port: port,
            ..
        } = &service.proxy;
        let sign = if service.proxy.destination_service_id.is_empty() { '?' } else { '=' };
        format!("{}{sign}{name}:{port}", service.meta["pod-name"])
    };
    let mut shown: Vec<_> = proxies.map(|it| show(&it.service)).collect();
    shown.sort();
    shown
}

fn claimed_names(servers: &MemoryServers) -> Vec<String> {
    servers.state().claims.keys().cloned().collect()
}

#[tokio::test]
async fn same_objects_get_a_name_in_each_namespace_even_before_it_is_seen() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    for (namespace, host) in [("prod", 1), ("staging", 2)] {
        leader.apply_service(namespace, "api", Some("web"));
        leader.apply_pod(namespace, "web", "default", host, "Pending");
        assert_eq!(leader.warnings().await, "");
        leader.apply_namespace(namespace, "true");
        assert_eq!(leader.warnings().await, "");
    }
    assert_eq!(identities(&servers), ["web-0=api.prod:8080", "web-0=api.staging:8080"]);
    assert_eq!(claimed_names(&servers), ["*.prod", "*.staging", "api.prod", "api.staging"]);
}

#[tokio::test]
async fn chart_value_qualifies_only_eligible_namespaces() {
    let mut config = Config::for_tests();
    config.inject.qualified_names = true;
    config.inject.admin_namespaces.push("admins".to_owned());
    let servers = MemoryServers::default();
    let mut leader = Leader::of(&servers, &config);
    for name in ["prod", "default", "admins", "kube-system", &config.namespace] {
        leader.apply_namespace(name, "");
    }
    leader.apply_namespace("plain", "false");
    assert_eq!(leader.warnings().await, "");
    assert_eq!(claimed_names(&servers), ["*.prod"]);
    leader.apply_namespace("prod", "false");
    leader.warnings().await;
    assert_eq!(claimed_names(&servers), [""; 0], "it owns no name");
}

#[tokio::test]
async fn label_does_not_rename_a_namespace_that_owns_names() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    for (namespace, label, host) in [("shop", "", 1), ("prod", "true", 2)] {
        leader.apply_namespace(namespace, label);
        leader.apply_pod(namespace, "web", "web", host, "Running");
    }
    leader.warnings().await;
    leader.apply_namespace("shop", "true");
    leader.apply_namespace("prod", "");
    let warnings = leader.warnings().await;
    assert!(warnings.contains("lictor claims qualify shop"), "{warnings}");
    assert!(warnings.contains("NamesStayQualified: "), "{warnings}");
    assert_eq!(identities(&servers), ["web-0=web.prod:0", "web-0=web:0"]);

    servers.state().claims.remove("web");
    servers.set_qualified("shop", true).await.unwrap();
    leader.registrar.claims = None;
    leader.warnings().await;
    assert_eq!(identities(&servers), ["web-0=web.prod:0", "web-0=web.shop:0"]);
    assert!(!claimed_names(&servers).contains(&"web".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn no_pod_keeps_or_takes_the_suffix_of_a_qualified_namespace() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.apply_namespace("evil", "");
    leader.apply_pod("evil", "early", "api.prod", 1, "Running");
    leader.warnings().await;
    leader.apply_namespace("prod", "true");
    leader.apply_pod("prod", "api", "api", 2, "Pending");
    leader.apply_pod("evil", "late", "db.prod", 3, "Pending");
    let warnings = leader.warnings().await;
    assert!(warnings.contains("get no service name yet: api.prod is in use"), "{warnings}");
    assert!(warnings.contains(r#""db.prod" is reserved for namespace "prod""#), "{warnings}");
    assert_eq!(identities(&servers), ["early-0?api.prod:0", "late-0?db.prod.evil:0"]);
    assert!(!leader.registrar.stored_owners().unwrap().contains_key("*.prod"));

    servers.state().claims.remove("api.prod");
    leader.registrar.claims = None;
    leader.warnings().await;
    sleep_until(leader.registrar.next_reconcile_time()).await;
    leader.warnings().await;
    let expected = ["api-0=api.prod:0", "early-0?api.prod.evil:0", "late-0?db.prod.evil:0"];
    assert_eq!(identities(&servers), expected);
    assert!(servers.state().ended.iter().any(|pod| pod.uid == "u1"));
}

#[tokio::test]
async fn invalid_label_gives_no_name() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.apply_namespace("prod", "yes");
    leader.apply_service("prod", "api", Some("api"));
    leader.apply_pod("prod", "api", "api", 1, "Pending");
    assert!(leader.warnings().await.contains(r#"qualified-names: "yes" is not "true""#));
    assert_eq!(claimed_names(&servers), [""; 0]);
}

#[tokio::test]
async fn canary_shares_its_applications_identity_in_any_order_of_events() {
    let steps: [fn(&Leader<'_>); 4] = [
        |it| it.apply_service("prod", "shop-canary", Some("next")),
        |it| it.apply_pod("prod", "next", "shop", 1, "Pending"),
        |it| it.apply_service("prod", "shop", Some("primary")),
        |it| it.apply_pod("prod", "primary", "shop", 2, "Pending"),
    ];
    for (first, is_reversed) in (0..4).flat_map(|first| [(first, false), (first, true)]) {
        let servers = MemoryServers::default();
        let mut leader = Leader::new(&servers);
        leader.apply_namespace("prod", "true");
        for offset in 0..4 {
            steps[(first + if is_reversed { 4 - offset } else { offset }) % 4](&leader);
            leader.warnings().await;
        }
        assert_eq!(identities(&servers), ["next-0?shop.prod:8080", "primary-0=shop.prod:8080"]);
    }
}

#[tokio::test(start_paused = true)]
async fn instances_follow_the_endpoints_of_a_service_without_selector() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.apply_namespace("prod", "true");
    leader.apply_service("prod", "pg", None);
    leader.apply_pod("prod", "one", "pg", 1, "Running");
    leader.apply_pod("prod", "two", "pg", 2, "Running");
    for (primary, replica, expected) in [
        (json!([{"addresses": ["10.0.0.1"]}]), "two", ["one-0=pg.prod:5432", "two-0?pg.prod:8080"]),
        (json!([]), "two", ["one-0?pg.prod:5432", "two-0?pg.prod:8080"]),
        (json!([{"addresses": ["10.0.0.2"]}]), "one", ["one-0?pg.prod:8080", "two-0=pg.prod:5432"]),
    ] {
        leader.apply_service("prod", "pg-repl", Some(replica));
        let slice: Value = json!({"addressType": "IPv4", "endpoints": primary, "ports": [{"port": 5432}],
            "metadata": {"name": "pg-1", "namespace": "prod", "labels": {"kubernetes.io/service-name": "pg"}}});
        leader.view.lock().manual_slice(Event::Apply(serde_json::from_value(slice).unwrap()));
        assert_eq!(leader.warnings().await, "");
        leader.settle().await;
        assert_eq!(identities(&servers), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn service_for_another_port_leaves_the_first_one_in_the_catalog() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    leader.apply_namespace("prod", "true");
    leader.apply_service("prod", "web", Some("green"));
    leader.apply_pod("prod", "green", "green", 1, "Running");
    leader.warnings().await;
    let admin = json!({"metadata": {"name": "admin", "namespace": "prod"},
        "spec": {"selector": {"app": "green"}, "ports": [{"port": 9090}]}});
    leader.view.lock().service(Event::Apply(serde_json::from_value(admin).unwrap()));
    leader.warnings().await;
    leader.settle().await;
    assert_eq!(identities(&servers), ["green-0=green.prod:8080"]);
    let ids = Vec::from_iter(registered_instances(&servers).into_iter().map(|(id, ..)| id));
    assert_eq!(ids, ["green-0-green.prod", "green-0-web.prod"]);
}
