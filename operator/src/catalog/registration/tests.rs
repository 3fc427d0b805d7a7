//! Tests of the catalog instances computed for pods.

mod identity;
mod model;

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;

fn pod(name: &str, namespace: &str, extra: Value) -> Arc<Pod> {
    let mut pod = json!({
        "metadata": {
            "name": name, "namespace": namespace, "uid": format!("uid-{namespace}-{name}"),
            "creationTimestamp": "2026-01-01T00:00:00Z", "labels": {"app": "web"},
            "annotations": {"consul.hashicorp.com/service-tags": "v1,$POD_NAME"},
        },
        "spec": {"nodeName": "k0", "serviceAccountName": "runner", "containers": [
            {"name": "app", "ports": [{"name": "http", "containerPort": 8080}]},
        ]},
        "status": {
            "phase": "Running", "podIP": "10.0.0.7", "hostIP": "192.0.2.1",
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    });
    json_patch::merge(&mut pod, &extra);
    Arc::new(serde_json::from_value(pod).unwrap())
}

/// Returns a Service named `web` in `namespace`. The Service in namespace `shop` is older than the
/// others.
fn service(namespace: &str) -> Arc<Service> {
    let service = json!({
        "metadata": {
            "name": "web", "namespace": namespace, "uid": namespace,
            "creationTimestamp": if namespace == "shop" { "2026-01-01T00:00:00Z" } else { "2026-01-02T00:00:00Z" },
        },
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    Arc::new(serde_json::from_value(service).unwrap())
}

/// Computes a pod's desired state, given Services `web` in two namespaces. `shop` owns the name.
fn desired_with_default_services(pod: &Pod, registered: Option<&str>) -> DesiredState {
    desired_with_services(pod, registered, &[service("shop"), service("bank")])
}

fn desired_with_services(
    pod: &Pod,
    registered: Option<&str>,
    services: &[Arc<Service>],
) -> DesiredState {
    let mut owners = claims::compute_owners(&[], &BTreeSet::new(), [], services, Naming::Plain);
    let services: Vec<&Service> = services.iter().map(AsRef::as_ref).collect();
    desired_state(pod, registered, context(&services, &BTreeSet::new()), &mut owners)
}

fn context<'a>(services: &'a [&Service], foreign_nodes: &'a BTreeSet<NodeName>) -> PodContext<'a> {
    PodContext {
        services,
        registered_proxies: &[],
        is_terminating: false,
        locality: None,
        zone: "",
        foreign_nodes,
        has_id_conflict: false,
        cluster: "east",
        release_namespace: "lictor",
        has_gateway_api: false,
        naming: Naming::Plain,
        supports_routes: true,
        supports_selection: true,
        transitions: Transitions::default(),
        protocols: None,
    }
}

fn instances(desired: DesiredState) -> [Instance; 2] {
    let DesiredInstances::Instances(instances) = desired.wanted else { panic!("{desired:?}") };
    instances.try_into().unwrap()
}

#[test]
fn a_pod_becomes_an_instance_and_its_proxy() {
    let desired = desired_with_default_services(&pod("web-0", "shop", json!({})), None);
    let node = desired.node.clone().unwrap();
    assert_eq!((&*node.name, &*node.address), ("k0-virtual", "192.0.2.1"));
    assert_eq!(node.meta["synthetic-node"], "true");
    let [instance, proxy] = instances(desired);
    assert_eq!(&*instance.service.id, "web-0-web");
    assert_eq!(&*proxy.service.id, "web-0-web-sidecar-proxy");
    assert_eq!((&*instance.service.address, instance.service.port), ("10.0.0.7", 8080));
    assert_eq!(instance.service.tags, ["v1", "web-0"]);
    assert_eq!(
        serde_json::to_value(&instance.service.meta).unwrap(),
        json!({
            "k8s-cluster": "east", "k8s-namespace": "shop", "k8s-service-name": "web",
            "managed-by": "lictor-operator", "pod-name": "web-0", "pod-uid": "uid-shop-web-0",
        })
    );
    let check = &instance.check;
    assert_eq!((&*check.node, &*check.check_id), ("k0-virtual", "shop/web-0-web"));
    assert_eq!(check.name, "Kubernetes Readiness Check");
    assert_eq!(
        (&*check.check_type, &*check.output),
        ("kubernetes-readiness", "Kubernetes health checks passing")
    );
    let target = &proxy.service.proxy;
    assert_eq!((proxy.service.kind, proxy.service.port), (ServiceKind::ConnectProxy, 20000));
    assert_eq!(
        (&*proxy.service.service, &*target.destination_service_id),
        ("web-sidecar-proxy", "web-0-web")
    );
    assert_eq!((&*target.local_service_address, target.local_service_port), ("127.0.0.1", 8080));
    assert_eq!(target.mode, "direct", "regardless of proxy-defaults");
    assert_eq!(proxy.check.check_id, "shop/web-0-web-sidecar-proxy");
}

#[test]
fn maps_readiness_to_health_and_skips_inactive_pods() {
    let check = |extra: Value, expect: Option<CheckStatus>| {
        let wanted =
            desired_with_default_services(&pod("web-0", "shop", extra.clone()), None).wanted;
        let status = match &wanted {
            DesiredInstances::Instances(instances) => Some(instances[1].check.status),
            _ => None,
        };
        assert_eq!(status, expect, "{extra}");
    };
    let (passing, critical) = (Some(CheckStatus::Passing), Some(CheckStatus::Critical));
    let ready = |status| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
    check(ready("True"), passing);
    check(ready("False"), critical);
    check(ready("Unknown"), critical);
    check(json!({"status": {"conditions": null}}), critical);
    check(json!({"status": {"phase": "Succeeded"}}), None);
    check(json!({"status": {"phase": "Failed", "reason": "Evicted"}}), None);
    check(json!({"status": {"podIP": null}}), None);
    check(json!({"spec": {"nodeName": null}}), None);
}

#[test]
fn terminating_pod_stays_registered_as_critical() {
    let ending = json!({"metadata": {"deletionTimestamp": "2026-01-02T00:00:00Z"}});
    let ending = pod("web-0", "shop", ending);
    let critical = DesiredInstances::Same(CheckStatus::Critical);
    assert_eq!(desired_with_default_services(&ending, Some("web")).wanted, critical);
    let mut owners = Owners::from([("web".to_owned(), "shop".to_owned())]);
    let nodes = BTreeSet::new();
    let desired = desired_state(&ending, Some("web"), context(&[], &nodes), &mut owners);
    assert_eq!((desired.wanted, desired.notices), (critical, vec![]));
    // In a terminating namespace, Services may be deleted before pods.
    let pod = pod("web-0", "shop", json!({}));
    let going = PodContext { is_terminating: true, ..context(&[], &nodes) };
    let desired = desired_state(&pod, Some("web"), going, &mut owners);
    assert_eq!(desired.wanted, DesiredInstances::Same(CheckStatus::Passing));
    assert_eq!(desired_state(&pod, None, going, &mut owners).notices, vec![]);
}

#[test]
fn rejects_name_owned_by_other_namespace() {
    let account = json!({
        "metadata": {
            "labels": {"app": "other"}, "annotations": {"lictor.dev/connect-service": "web"},
        },
        "spec": {"serviceAccountName": "web"},
    });
    for (extra, names) in [(json!({}), &["web.bank"][..]), (account, &[])] {
        let desired = desired_with_default_services(&pod("evil", "bank", extra), None);
        assert_eq!(desired.services, names);
        assert_eq!(desired.wanted == DesiredInstances::Nothing, names.is_empty());
        let [notice] = &desired.notices[..] else { panic!("one notice") };
        assert_eq!(notice.reason, "ServiceNameTaken");
        assert!(notice.note.contains("belongs to namespace \"shop\""), "{}", notice.note);
        assert_eq!(notice.about.name.as_deref(), Some("evil"));
    }
}

#[test]
fn avoids_node_name_of_other_cluster() {
    let (service, foreign) = (service("shop"), BTreeSet::from(["k0-virtual".into()]));
    let pod = pod("web-0", "shop", json!({}));
    let desired = desired_state(&pod, None, context(&[&service], &foreign), &mut Owners::new());
    assert_eq!(desired.node.unwrap().name, "k0-east-virtual");
}

#[test]
fn meta_annotations_cannot_override_reserved_keys() {
    let annotations = json!({"metadata": {"annotations": {
        "lictor.dev/service-meta-team": "x",
        "lictor.dev/service-meta-self": "$POD_NAME",
        "lictor.dev/service-meta-pod-uid": "another",
        "lictor.dev/connect-service-port": "9999",
    }}});
    let [instance, _] =
        instances(desired_with_default_services(&pod("web-0", "shop", annotations), None));
    let meta = &instance.service.meta;
    assert_eq!((meta["team"].as_str(), meta["self"].as_str()), ("x", "web-0"));
    assert_eq!(meta["pod-uid"], "uid-shop-web-0");
    assert_eq!(instance.service.port, 9999);
}

#[test]
fn invalid_edit_is_reported_and_keeps_registration() {
    let edited = |annotation: &str, value: &str| {
        let edited = json!({"metadata": {"annotations": {annotation: value}}});
        desired_with_default_services(&pod("web-0", "shop", edited), Some("web"))
    };
    let desired = edited("lictor.dev/connect-service-upstreams", "db:x");
    assert_eq!(desired.notices[0].reason, "InvalidAnnotation");
    assert!(desired.notices[0].note.contains("\"db:x\""));
    assert_eq!(desired.services, ["web"]);
    let tags = "v1,".repeat(30_000);
    for (annotation, value, reason) in [
        ("lictor.dev/connect-service-port", "nosuch", "NoPort"),
        ("lictor.dev/connect-service", "payments", "ServiceNameTaken"),
        ("lictor.dev/service-tags", tags.as_str(), "InvalidAnnotation"),
    ] {
        let desired = edited(annotation, value);
        assert_eq!(desired.wanted, DesiredInstances::Same(CheckStatus::Passing), "{annotation}");
        assert_eq!(desired.notices.last().unwrap().reason, reason);
    }
}

#[test]
fn takes_port_from_annotation_then_service_then_container() {
    let service = |ports: Value| {
        let mut service = serde_json::to_value(&*service("shop")).unwrap();
        service["spec"]["ports"] = ports;
        Arc::new(serde_json::from_value::<Service>(service).unwrap())
    };
    let none = json!({"spec": {"containers": [{"name": "app"}]}});
    let check = |extra: &Value, ports: Value, expect: Result<u16, &str>| {
        let desired = desired_with_services(
            &pod("web-0", "shop", extra.clone()),
            None,
            &[service(ports.clone())],
        );
        let found = match &desired.wanted {
            DesiredInstances::Instances(instances) if desired.notices.is_empty() => {
                Ok(instances[0].service.port)
            }
            _ => Err(desired.notices[0].reason),
        };
        assert_eq!(found, expect, "{extra} {ports}");
    };
    check(&json!({}), json!([{"port": 80, "targetPort": "http"}]), Ok(8080));
    check(&json!({}), json!([{"port": 53, "protocol": "UDP"}]), Ok(8080));
    check(&none, json!([{"port": 80, "targetPort": 9000}]), Ok(9000));
    check(&none, json!([{"port": 80}]), Ok(80));
    // A pod that lacks the named target port and declares no ports is identity-only. Its only
    // catalog entry is the proxy, which has no default application port.
    let services = [service(json!([{"port": 80, "targetPort": "http"}]))];
    let desired = desired_with_services(&pod("web-0", "shop", none.clone()), None, &services);
    assert_eq!(desired.notices, []);
    let DesiredInstances::Instances(entries) = &desired.wanted else { panic!("{desired:?}") };
    let [proxy] = &entries[..] else { panic!("{desired:?}") };
    assert!(lictor_api::types::kubernetes::is_identity_only(&proxy.service));
    assert_eq!(proxy.service.proxy.local_service_port, 0);
    let init = |restart_policy: Value| {
        let ports = json!([{"name": "login", "containerPort": 4443}]);
        let container = json!({"name": "proxy", "restartPolicy": restart_policy, "ports": ports});
        json!({"spec": {"initContainers": [container]}})
    };
    let (mut native_sidecar, login) =
        (init(json!("Always")), json!([{"port": 80, "targetPort": "login"}]));
    check(&native_sidecar, login.clone(), Ok(4443));
    check(&init(Value::Null), login.clone(), Err("NoPort"));
    check(&json!({}), login, Err("NoPort"));
    native_sidecar["metadata"] =
        json!({"annotations": {"lictor.dev/connect-service-port": "login"}});
    check(&native_sidecar, json!([{"port": 80}]), Ok(4443));
    // A client-only pod, such as a Job with a Service just for its host name.
    check(&none, json!([]), Ok(0));
}

#[test]
fn several_ports_are_registered_by_name_and_one_is_the_default() {
    let several = |default: &str| {
        let annotations = json!({
            "lictor.dev/connect-service-port": "http, 9090,http",
            "lictor.dev/connect-service-default-port": default,
        });
        let pod = pod("web-0", "shop", json!({"metadata": {"annotations": annotations}}));
        instances(desired_with_default_services(&pod, None))
    };
    let port = |name: &str, port, default| ServicePort { name: name.to_owned(), port, default };
    let [instance, proxy] = several("");
    assert_eq!(instance.service.ports, [port("http", 8080, true), port("9090", 9090, false)]);
    assert_eq!(instance.service.port, 8080);
    assert_eq!(instance.service.meta["port-9090"], "9090");
    assert_eq!((proxy.service.ports, proxy.service.port), (vec![], 20000));
    let [instance, proxy] = several("9090");
    assert_eq!((instance.service.port, proxy.service.proxy.local_service_port), (9090, 9090));
}

#[test]
fn duplicate_port_name_falls_back_to_number() {
    let container = |name: &str, port: u16| {
        let port = json!({"name": "http", "containerPort": port});
        json!({"name": name, "ports": [port]})
    };
    let pod = json!({
        "metadata": {"annotations": {"lictor.dev/connect-service-port": "8080,9090"}},
        "spec": {"containers": [container("app", 8080), container("admin", 9090)]},
    });
    let [instance, _] =
        instances(desired_with_default_services(&self::pod("web-0", "shop", pod), None));
    let names: Vec<_> = instance.service.ports.iter().map(|port| port.name.as_str()).collect();
    assert_eq!(names, ["http", "9090"]);
}

/// Returns a pod created with the services `web` and `web-admin`, and a Service for each.
fn multi_service_pod(annotations: Value) -> (Arc<Pod>, [Arc<Service>; 2]) {
    let mut metadata = json!({"annotations": {
        "lictor.dev/connect-service": "web,web-admin",
        "lictor.dev/connect-service-port": "http,9090",
        "lictor.dev/sidecar-services": "web,web-admin",
    }});
    json_patch::merge(&mut metadata["annotations"], &annotations);
    let mut admin = Service::clone(&service("shop"));
    admin.metadata.name = Some("web-admin".to_owned());
    (pod("web-0", "shop", json!({"metadata": metadata})), [service("shop"), Arc::new(admin)])
}

#[test]
fn multi_service_pod_has_proxy_port_per_service() {
    let (pod, services) = multi_service_pod(json!({}));
    let desired = desired_with_services(&pod, None, &services);
    assert_eq!(desired.services, ["web", "web-admin"]);
    assert_eq!(desired.notices, []);
    let DesiredInstances::Instances(instances) = desired.wanted else { panic!("registered") };
    let found = instances.iter().map(|instance| {
        let service = &instance.service;
        (service.id.as_str(), service.port, service.proxy.local_service_port)
    });
    let expected = [
        ("web-0-web", 8080, 0),
        ("web-0-web-sidecar-proxy", 20000, 8080),
        ("web-0-web-admin", 9090, 0),
        ("web-0-web-admin-sidecar-proxy", 20001, 9090),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

/// Only one proxy in a pod can be transparent, because a second would need the same outbound
/// listener port.
#[test]
fn only_first_proxy_is_transparent() {
    let (pod, services) = multi_service_pod(json!({}));
    let mut pod = Pod::clone(&pod);
    let redirect = serde_json::from_value(json!([{"name": "lictor-redirect"}])).unwrap();
    pod.spec.as_mut().unwrap().init_containers = redirect;
    let DesiredInstances::Instances(instances) =
        desired_with_services(&pod, None, &services).wanted
    else {
        panic!()
    };
    let proxies = instances.iter().filter(|one| one.service.kind == ServiceKind::ConnectProxy);
    let proxies = proxies.map(|one| &one.service.proxy);
    let found: Vec<_> = proxies
        .map(|proxy| (proxy.mode.as_str(), proxy.transparent_proxy.outbound_listener_port))
        .collect();
    assert_eq!(found, [("transparent", 15001), ("direct", 0)]);
}

#[test]
fn rejected_service_does_not_affect_others() {
    let (pod, services) = multi_service_pod(json!({}));
    for registered in [None, Some("web-admin")] {
        let desired = desired_with_services(&pod, registered, &services[..1]);
        assert_eq!((desired.services, desired.notices.len()), (vec!["web".to_owned()], 1));
    }
}

#[test]
fn edit_cannot_change_multi_service_list() {
    let (services, port) = ("lictor.dev/connect-service", "lictor.dev/connect-service-port");
    let edited = |edit: Value| {
        let (pod, services) = multi_service_pod(edit);
        desired_with_services(&pod, Some("web-admin"), &services)
    };
    let desired = edited(json!({services: "web-admin,web"}));
    assert_eq!(desired.services, ["web", "web-admin"]);
    assert!(desired.notices[0].note.ends_with("applies only to new pods"));
    let desired = edited(json!({port: "http"}));
    assert_eq!(desired.wanted, DesiredInstances::Same(CheckStatus::Passing), "one has no port");
    // Editing the annotation that the webhook wrote has no effect either.
    let many = "web,".repeat(10_000) + "web-admin";
    let desired = edited(json!({"lictor.dev/sidecar-services": many}));
    assert_eq!(desired.wanted, DesiredInstances::Same(CheckStatus::Passing));
    // A pod created with one service keeps that service.
    let annotations = json!({"metadata": {"annotations": {services: "web,db", port: "http,9090"}}});
    let desired = desired_with_default_services(&pod("web-0", "shop", annotations), Some("web"));
    assert_eq!(desired.wanted, DesiredInstances::Same(CheckStatus::Passing));
}

#[test]
fn instances_inherit_node_locality() {
    let place = Locality { region: "eu".to_owned(), zone: "eu-1".to_owned() };
    let (service, nodes) = (service("shop"), BTreeSet::new());
    let services = [&*service];
    let context = PodContext { locality: Some(&place), ..context(&services, &nodes) };
    let desired =
        desired_state(&pod("web-0", "shop", json!({})), None, context, &mut Owners::new());
    for instance in instances(desired) {
        assert_eq!(instance.service.locality.as_deref(), Some(&place));
    }
}

#[test]
fn warns_about_an_upstream_in_an_unknown_namespace() {
    for (namespace, is_warned) in [("shop", false), ("default", false), ("shpo", true)] {
        let mut pod = Pod::clone(&pod("web-0", "shop", json!({})));
        let key = "lictor.dev/connect-service-upstreams".to_owned();
        pod.annotations_mut().insert(key, format!("db.svc.{namespace}.ns:5432"));
        let notices = desired_with_services(&pod, None, &[service("shop")]).notices;
        assert_eq!(
            notices.iter().any(|it| it.reason == "UnknownNamespace"),
            is_warned,
            "{namespace}"
        );
    }
}
