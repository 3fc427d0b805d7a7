//! Tests of the registration of gateway pods.

use lictor_api::types::gateway_api::PodGateway;
use serde_json::Value;

use super::*;

fn gateway_config() -> Config {
    let mut config = Config::clone(&EAST_CONFIG);
    config.gateway_api.enabled = true;
    config
}

fn gateway_pod(namespace: &str, extra: Value) -> Arc<Pod> {
    let mut pod = json!({
        "metadata": {
            "name": "edge-0", "namespace": namespace, "uid": namespace,
            "labels": {"lictor.dev/connect-inject-status": "gateway"},
            "annotations": {"lictor.dev/connect-service": "web"},
        },
        "spec": {
            "nodeName": "k0", "serviceAccountName": "edge",
            "containers": [{"name": "lictor-gateway", "command": ["/lictor-sidecar"]}],
        },
        "status": {"podIP": "10.0.0.9", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    json_patch::merge(&mut pod, &extra);
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn selecting_service(namespace: &str, name: &str, ports: &[u16]) -> Arc<Service> {
    let ports: Vec<Value> = ports.iter().map(|port| json!({"port": port})).collect();
    let service = json!({
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"selector": {"lictor.dev/connect-inject-status": "gateway"}, "ports": ports},
    });
    Arc::new(serde_json::from_value(service).unwrap())
}

#[tokio::test]
async fn gateway_is_one_instance_with_the_name_of_its_account() {
    for (namespace, has_suffix, name) in [("lictor", false, "edge"), ("shop", true, "edge-shop")] {
        let (servers, mut config) = (MemoryServers::default(), gateway_config());
        config.inject.namespace_suffix = has_suffix;
        let namespaces = || BTreeSet::from([namespace.to_owned()]);
        let services = [
            selecting_service(namespace, "edge", &[443, 80]),
            selecting_service(namespace, "web", &[8]),
        ];
        let mut leader = Leader::of(&servers, &config);
        let pods = vec![gateway_pod(namespace, json!({}))];
        assert_eq!(leader.reconcile(pods, &services, namespaces()).await, []);

        let instances: Vec<_> = servers.state().instances.values().cloned().collect();
        let [instance] = &instances[..] else { panic!("{instances:?}") };
        assert_eq!(instance.service.service.to_string(), name);
        assert_eq!((instance.service.port, instance.check.status), (80, CheckStatus::Passing));
        let record = PodGateway::of(&instance.service).unwrap().name;
        assert_eq!((record.namespace.as_str(), record.name.as_str()), (namespace, "edge"));
        assert_eq!(servers.state().claims.len(), 1, "no Service claims a name");
        assert_eq!(servers.state().claims[name].namespace, namespace);
        assert!(leader.registrar.mesh_pods().unwrap().is_empty());

        Leader::of(&servers, &config).reconcile(vec![], &services, namespaces()).await;
        assert_eq!(registered_instances(&servers), []);
        let ended = EndedPod { service: name.to_owned(), uid: namespace.to_owned() };
        assert!(servers.state().ended.contains(&ended));
    }
}

#[tokio::test]
async fn gateway_cannot_use_the_name_of_another_namespace() {
    let (servers, config) = (MemoryServers::default(), gateway_config());
    let pods = ["bank", "shop"].map(|namespace| gateway_pod(namespace, json!({}))).to_vec();
    let notices = Leader::of(&servers, &config).reconcile(pods, &[], all_namespaces()).await;
    assert_eq!(registered_instances(&servers), [expected_instance("edge-0-edge", "bank", true)]);
    assert!(notices[0].note.contains("namespace \"bank\": rename the Gateway"), "{notices:?}");
}

#[tokio::test]
async fn gateway_label_alone_registers_nothing() {
    let application = json!({"spec": {
        "serviceAccountName": "web",
        "containers": [{"name": "app"}], "initContainers": [{"name": "lictor-sidecar"}],
    }});
    for (is_enabled, extra) in [
        (false, json!({})),
        (true, json!({"spec": {"serviceAccountName": "default"}})),
        (true, application),
    ] {
        let (servers, mut config) = (MemoryServers::default(), gateway_config());
        config.gateway_api.enabled = is_enabled;
        let pods = vec![gateway_pod("shop", extra.clone())];
        Leader::of(&servers, &config).reconcile(pods, &[], all_namespaces()).await;
        assert_eq!(registered_instances(&servers), [], "{extra}");
    }
}

#[tokio::test]
async fn application_does_not_get_the_name_of_a_gateway() {
    let (servers, config) = (MemoryServers::default(), gateway_config());
    let application = gateway_pod(
        "shop",
        json!({
            "metadata": {"labels": {"lictor.dev/connect-inject-status": "injected"}, "annotations": null},
            "spec": {"containers": [{"name": "app"}], "initContainers": [{"name": "lictor-sidecar"}]},
        }),
    );
    let mut service = Service::clone(&selecting_service("shop", "edge", &[80]));
    service.metadata.annotations = Some([("lictor.dev/gateway".into(), "edge".into())].into());
    let notices = Leader::of(&servers, &config)
        .reconcile(vec![application], &[service.into()], all_namespaces())
        .await;
    assert_eq!(registered_instances(&servers), []);
    assert!(notices.iter().any(|it| it.note.contains("belongs to the Gateway")), "{notices:?}");
}
