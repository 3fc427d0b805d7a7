//! Tests of the rules and aliases that a pod gets from Services with other names.

use lictor_api::types::kubernetes::PodSettings;

use super::{
    identity::{blue_pod, service},
    registrar::selections::{HEADLESS_LINGER_TIME, LINGER_TIME, SETTLE_TIME},
    *,
};

fn green_pod() -> Vec<Arc<Pod>> {
    let metadata = json!({"labels": {"color": "green"}});
    vec![blue_pod(json!({"metadata": metadata, "spec": {"serviceAccountName": "v2"}}))]
}

/// Returns the Services with rules in the pod, the former ones, the services of which the pod is an
/// instance, and the Services whose routes may lead to it.
fn describe(leader: &Leader<'_>, servers: &MemoryServers) -> [String; 4] {
    let state = servers.state();
    let rows = || state.instances.values().map(|instance| &instance.service);
    let own = rows().filter(|row| row.aliased_identity().is_none());
    let settings = own.filter_map(PodSettings::of).next().unwrap();
    let instances = rows().filter(|row| row.mesh_destination().is_none());
    let pods = leader.registrar.mesh_pods().unwrap();
    [
        Vec::from_iter(settings.selected_by.into_keys()),
        Vec::from_iter(settings.formerly_selected_by.into_keys()),
        Vec::from_iter(instances.map(|row| row.service.to_string())),
        pods.values().next().unwrap().served.clone().unwrap(),
    ]
    .map(|names| names.join(","))
}

#[tokio::test(start_paused = true)]
async fn pod_has_the_rules_before_the_calls_and_until_they_have_moved() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    for (color, pause, expected) in [
        ("blue", Duration::ZERO, ["", "", "", ""]),
        ("green", Duration::ZERO, ["web", "", "", ""]),
        ("green", SETTLE_TIME, ["web", "", "web", "web"]),
        ("blue", Duration::ZERO, ["web", "", "web", "web"]),
        ("blue", SETTLE_TIME, ["web", "", "", ""]),
        ("blue", LINGER_TIME, ["", "web", "", ""]),
    ] {
        if !pause.is_zero() {
            assert!(leader.registrar.next_reconcile_time() <= Instant::now() + pause);
        }
        sleep(pause).await;
        leader.reconcile(green_pod(), &[service("shop", "web", color)], all_namespaces()).await;
        assert_eq!(describe(&leader, &servers), expected, "{color} after {pause:?}");
    }
    assert!(servers.state().ended.is_empty(), "the pod kept its name");
}

#[tokio::test(start_paused = true)]
async fn pod_keeps_the_rules_of_a_headless_service_while_dns_caches_its_address() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    for (color, pause, rules) in [
        ("blue", Duration::ZERO, ""),
        ("green", Duration::ZERO, "web"),
        ("blue", Duration::ZERO, "web"),
        ("blue", SETTLE_TIME, "web"),
        ("blue", Duration::from_secs(30), "web"),
        ("blue", HEADLESS_LINGER_TIME, ""),
    ] {
        sleep(pause).await;
        let mut headless = service("shop", "web", color);
        Arc::make_mut(&mut headless).spec.as_mut().unwrap().cluster_ip = Some("None".to_owned());
        leader.reconcile(green_pod(), &[headless], all_namespaces()).await;
        assert_eq!(describe(&leader, &servers)[0], rules, "{color} after {pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn service_adds_nothing_with_a_foreign_name_or_on_old_servers() {
    for (owner, level) in [("bank", 18), ("shop", 17)] {
        let servers = MemoryServers::default();
        let claim = Claim { service: "web".into(), namespace: owner.into(), ..Claim::default() };
        servers.state().claims.insert("web".to_owned(), claim);
        let mut leader = Leader::new(&servers);
        leader.view.lock().set_feature_level(level);
        for color in ["blue", "green"] {
            leader.reconcile(green_pod(), &[service("shop", "web", color)], all_namespaces()).await;
            leader.settle().await;
        }
        assert_eq!(describe(&leader, &servers)[..3], ["", "", ""], "{owner}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_versions_of_an_argo_rollout_have_the_name_of_its_service() {
    let servers = MemoryServers::default();
    let mut leader = Leader::new(&servers);
    let labels = json!({"color": "blue", "rollouts-pod-template-hash": "new"});
    let pods = || vec![blue_pod(json!({"metadata": {"labels": labels}}))];
    for (version, instances) in [("old", ""), ("new", "web")] {
        let mut web = Service::clone(&service("shop", "web", "blue"));
        let selector = web.spec.as_mut().unwrap().selector.as_mut().unwrap();
        selector.insert("rollouts-pod-template-hash".to_owned(), version.to_owned());
        leader.reconcile(pods(), &[Arc::new(web)], all_namespaces()).await;
        leader.settle().await;
        assert_eq!(describe(&leader, &servers)[2], instances);
        let registered = leader.registrar.mesh_pods().unwrap();
        assert_eq!(registered.values().next().unwrap().proxies[0].service, "web");
    }
}
