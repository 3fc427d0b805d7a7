//! Tests of the objects that a Gateway gets.

use k8s_openapi::api::core::v1::Service;
use lictor_operator_base::{claims::Naming, pod};

use super::{
    super::fixtures::{decode, gateway, spec},
    *,
};

fn pairs(key: &str, value: &str) -> Pairs {
    Pairs::from([(key.to_owned(), value.to_owned())])
}

fn annotated(name: &str, value: &str) -> WorkloadSpec {
    WorkloadSpec {
        gateway_annotations: pairs(&format!("lictor.dev/{name}"), value),
        ..spec("edge")
    }
}

fn build(spec: &WorkloadSpec) -> Workload {
    Workload::build(&gateway("edge"), spec.clone(), &Config::for_tests())
}

#[test]
fn service_selects_a_restricted_gateway_pod_and_stays_outside_the_mesh() {
    let workload = build(&annotated("sidecar-proxy-cpu-limit", "2"));
    let mut template =
        workload.deployment(&Objects::default()).unwrap()["spec"]["template"].clone();
    let container = &template["spec"]["containers"][0];
    assert_eq!(container["resources"]["limits"]["cpu"], "2");
    assert_eq!(container["securityContext"]["runAsNonRoot"], true);
    let delay = json!({"name": "LICTOR_SHUTDOWN_DELAY", "value": "5s"});
    assert!(container["env"].as_array().unwrap().contains(&delay));
    assert_eq!(template["spec"]["terminationGracePeriodSeconds"], 40);

    template["metadata"]["namespace"] = "shop".into();
    let (pod, service) = (
        decode::<Pod>(template),
        decode::<Service>(workload.service(&Objects::default()).unwrap()),
    );
    assert!(pod::is_gateway(&pod) && pod::matches_selector(&service, &pod));
    assert_eq!(pod::target_ports(&pod, &service).collect::<Vec<_>>(), [80, 443]);
    assert_eq!(Naming::Plain.addressed_name_and_namespace(&service), None);
}

#[test]
fn only_a_new_account_restarts_the_pods() {
    let template = |spec: &WorkloadSpec, uid: &str| {
        let account = Some(decode(json!({"metadata": {"uid": uid}})));
        build(spec).deployment(&Objects { account, ..Objects::default() }).unwrap()["spec"]["template"]
            .clone()
    };
    let changed = WorkloadSpec { ports: vec![8080], ..annotated("gateway-replicas", "3") };
    assert_eq!(template(&spec("edge"), "a"), template(&changed, "a"));
    assert_ne!(template(&spec("edge"), "a"), template(&spec("edge"), "b"));
}

#[test]
fn replicas_stay_within_the_range_unless_annotated() {
    let mut config = Config::for_tests();
    (config.gateway_api.replicas, config.gateway_api.max_replicas) = (2, Some(5));
    for (annotation, existing, expected) in
        [("", None, 2), ("", Some(4), 4), ("", Some(1), 2), ("", Some(9), 5), ("7", Some(4), 7)]
    {
        let spec = annotated("gateway-replicas", annotation);
        let workload = Workload::build(&gateway("edge"), spec, &config);
        let deployment = Some(decode(json!({"spec": {"replicas": existing}})));
        let deployment =
            workload.deployment(&Objects { deployment, ..Objects::default() }).unwrap();
        assert_eq!(deployment["spec"]["replicas"], expected, "{annotation:?} {existing:?}");
    }
}

#[test]
fn infrastructure_reaches_every_object_but_keeps_the_selector() {
    let mut labels = pairs("team", "web");
    labels.extend(pairs(GATEWAY_NAME_LABEL, "other"));
    let annotations = pairs("lictor.dev/service-sync", "false");
    let workload = build(&WorkloadSpec { labels, annotations, ..spec("edge") });
    let deployment = workload.deployment(&Objects::default()).unwrap();
    let template = &deployment["spec"]["template"];
    for object in [&workload.account, &workload.service, &workload.budget, &deployment, template] {
        let meta = &object["metadata"];
        assert_eq!(meta["labels"]["team"], "web");
        assert_eq!(meta["labels"][GATEWAY_NAME_LABEL], "edge");
        assert_eq!(meta["annotations"]["lictor.dev/service-sync"], "false");
    }
}

#[test]
fn long_gateway_name_is_no_label_value() {
    let workload = Workload::build(&gateway(&"a".repeat(64)), spec("a-1f"), &Config::for_tests());
    assert_eq!(
        workload.service(&Objects::default()).unwrap()["spec"]["selector"][GATEWAY_NAME_LABEL],
        "a-1f"
    );
}

#[test]
fn invalid_settings_are_named() {
    let identity = pairs("consul.hashicorp.com/connect-service", "payments");
    let status = pairs("lictor.dev/connect-inject-status", "injected");
    for (spec, expected) in [
        (annotated("gateway-replicas", "1001"), "gateway-replicas: \"1001\""),
        (annotated("gateway-service-type", "Headless"), "gateway-service-type: \"Headless\""),
        (annotated("sidecar-proxy-cpu-limit", "fast"), "cpu-limit: \"fast\""),
        (annotated("gateway-workload-name", "Edge"), "workload-name: \"Edge\""),
        (annotated("gateway-source-ranges", "10.0.0.0/8,office"), "a list of networks"),
        (annotated("gateway-node-ports", "81:30080"), "PORT:NODE_PORT"),
        (annotated("gateway-node-ports", "80:30080,80:30081"), "PORT:NODE_PORT"),
        (annotated("gateway-external-traffic-policy", "local"), "Cluster or Local"),
        (annotated("gateway-shutdown-delay-seconds", "5s"), "from 0 to 3600"),
        (WorkloadSpec { annotations: identity, ..spec("edge") }, "connect-service\" is reserved"),
        (WorkloadSpec { labels: status, ..spec("edge") }, "inject-status\" is reserved"),
    ] {
        let message = build(&spec).invalid.unwrap();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn scaling_stays_until_the_setting_changes() {
    for (applied, replicas, expected) in [("1", 4, 4), ("1", 0, 0), ("3", 4, 1)] {
        let metadata = json!({"annotations": {GATEWAY_CONFIGURED_REPLICAS: applied}});
        let deployment =
            Some(decode(json!({"metadata": metadata, "spec": {"replicas": replicas}})));
        let deployment =
            build(&spec("edge")).deployment(&Objects { deployment, ..<_>::default() }).unwrap();
        assert_eq!(deployment["spec"]["replicas"], expected);
    }
}

#[test]
fn annotations_configure_the_service_unless_its_type_lacks_the_field() {
    for (name, value, field, expected) in [
        ("load-balancer-class", "a.test/b", "/spec/loadBalancerClass", json!("a.test/b")),
        ("external-traffic-policy", "Local", "/spec/externalTrafficPolicy", json!("Local")),
        (
            "source-ranges",
            "10.0.0.0/8, fd00::/8",
            "/spec/loadBalancerSourceRanges",
            json!(["10.0.0.0/8", "fd00::/8"]),
        ),
        ("node-ports", "443:30443", "/spec/ports/1/nodePort", json!(30443)),
    ] {
        let mut spec = annotated(&format!("gateway-{name}"), value);
        assert_eq!(
            build(&spec).service(&Objects::default()).unwrap().pointer(field),
            Some(&expected)
        );
        spec.gateway_annotations.extend(pairs("lictor.dev/gateway-service-type", "ClusterIP"));
        assert!(
            Workload::build(&gateway("edge"), spec, &Config::for_tests()).invalid.is_some(),
            "{name}"
        );
    }
}

#[test]
fn existing_load_balancer_keeps_its_class_and_its_pinned_address() {
    let addresses = vec![Some([192, 0, 2, 1].into())];
    let workload =
        build(&WorkloadSpec { addresses, ..annotated("gateway-load-balancer-class", "new") });
    let pinned = Some("192.0.2.1");
    for (assigned, requested, expected) in
        [("192.0.2.1", None, None), ("192.0.2.1", pinned, pinned), ("192.0.2.2", None, pinned)]
    {
        let service = decode::<Service>(json!({
            "spec": {"type": "LoadBalancer", "loadBalancerClass": "old", "loadBalancerIP": requested},
            "status": {"loadBalancer": {"ingress": [{"ip": assigned}]}},
        }));
        let spec = workload.service_settings.spec(Some(&service));
        assert_eq!(
            (spec.load_balancer_ip.as_deref(), spec.load_balancer_class.as_deref()),
            (expected, Some("old"))
        );
        assert!(workload.service_settings.unapplied(Some(&service)).is_some());
    }
}

#[test]
fn invalid_annotation_holds_back_neither_ports_nor_source_ranges() {
    let current = json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]});
    let existing = Objects { service: Some(decode(json!({"spec": current}))), ..<_>::default() };
    for (name, ranges, is_created) in [
        ("replicas", "10.0.0.1/32", true),
        ("node-ports", "10.0.0.1/32", false),
        ("source-ranges", "10.0.0.0/8", false),
    ] {
        let mut spec = annotated("gateway-source-ranges", "10.0.0.1");
        spec.gateway_annotations.extend(pairs(&format!("lictor.dev/gateway-{name}"), "typo"));
        let service = &build(&spec).service(&existing).unwrap()["spec"];
        assert_eq!(
            json!([
                service["type"],
                service["ports"][1]["port"],
                service["loadBalancerSourceRanges"]
            ]),
            json!(["LoadBalancer", 443, [ranges]])
        );
        assert_eq!(build(&spec).service(&Objects::default()).is_some(), is_created, "{name}");
    }
}

#[test]
fn misspelled_source_ranges_create_no_load_balancer() {
    for name in ["gateway-source-range", "gateway-sourceRanges", "gateway-soruce-ranges"] {
        let workload = build(&annotated(name, "10.0.0.0/8"));
        assert_eq!(workload.service(&Objects::default()), None, "{name}");
        assert!(workload.invalid.unwrap().contains(name));
    }
}

#[test]
fn leftover_annotations_keep_no_internal_gateway_public() {
    let current = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"});
    let existing = Objects { service: Some(decode(json!({"spec": current}))), ..<_>::default() };
    let mut spec = annotated("gateway-service-type", "ClusterIP");
    let expected = build(&spec).service(&existing).unwrap();
    spec.gateway_annotations.extend(pairs("lictor.dev/gateway-source-ranges", "10.0.0.0/8"));
    spec.gateway_annotations.extend(pairs("lictor.dev/gateway-node-ports", "443:30443"));
    assert_eq!(build(&spec).service(&existing).unwrap()["spec"], expected["spec"]);
}

#[test]
fn only_a_new_load_balancer_gets_the_local_traffic_policy() {
    let policy = |type_: &str, current: Option<Value>| {
        let existing = Objects {
            service: current.map(|spec| decode(json!({"spec": spec}))),
            ..<_>::default()
        };
        let service = build(&annotated("gateway-service-type", type_)).service(&existing).unwrap();
        service["spec"]["externalTrafficPolicy"].clone()
    };
    let older = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Cluster"});
    assert_eq!(policy("LoadBalancer", None), "Local");
    assert_eq!(policy("LoadBalancer", Some(older)), "Cluster");
    assert_eq!(policy("NodePort", None), Value::Null);
}
