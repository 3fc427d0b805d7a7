//! Tests of annotation validation.

use serde_json::{Value, json};

use super::*;

fn pod(annotations: Value) -> Pod {
    serde_json::from_value(json!({
        "metadata": {"annotations": annotations},
        "spec": {"containers": [{
            "name": "app",
            "ports": [{"name": "http", "containerPort": 8080}],
        }]},
    }))
    .unwrap()
}

fn inject(name: &str, value: &str) -> Result<Verdict, InjectionError> {
    let mut annotations = json!({"consul.hashicorp.com/connect-inject": "true"});
    annotations[format!("lictor.dev/{name}")] = value.into();
    validate(&pod(annotations), false)
}

fn assert_rejected(name: &str, value: &str, expect: &str) {
    let error = inject(name, value).expect_err(value).to_string();
    assert!(error.contains(expect), "{error:?} should contain {expect:?}");
}

fn assert_accepted(name: &str, value: &str) -> Injection {
    match inject(name, value) {
        Ok(Verdict::Inject(injection)) => injection,
        other => panic!("{name}={value}: {other:?}"),
    }
}

#[test]
fn only_opted_in_pods_are_injected() {
    assert_eq!(validate(&pod(json!({})), false), Ok(Verdict::Skip));
    assert!(matches!(validate(&pod(json!({})), true), Ok(Verdict::Inject(_))));
    let off = pod(json!({"lictor.dev/connect-inject": "f"}));
    assert_eq!(validate(&off, true), Ok(Verdict::Skip));
    assert_rejected("connect-inject", "yes", "connect-inject: \"yes\"");
}

#[test]
fn service_and_port_are_checked() {
    assert_accepted("connect-service", "web");
    assert_accepted("connect-service-port", "http");
    assert_accepted("connect-service-port", "9090");
    assert_rejected("connect-service", "a b", "\"a b\"");
    assert_rejected("connect-service-port", "grpc", "connect-service-port: \"grpc\"");
    assert_rejected("connect-service-port", "http,nope", "\"nope\"");
    assert_rejected("connect-service-port", "0", "\"0\"");
    assert_rejected(
        "connect-service-default-port",
        "nope",
        "connect-service-default-port: \"nope\"",
    );
}

#[test]
fn multi_service_pod_needs_one_port_per_service() {
    let with = |services: &str, ports: &str, upstreams: &str| {
        let annotations = json!({
            "lictor.dev/connect-inject": "true", "lictor.dev/connect-service": services,
            "lictor.dev/connect-service-port": ports,
            "lictor.dev/connect-service-upstreams": upstreams,
        });
        validate(&pod(annotations), false).map_err(|error| error.to_string())
    };
    assert!(with("web, web-admin", "http, 9090", "db:20002").is_ok());
    let many = ["a,b,c,d,e,f,g,h,i", "1,2,3,4,5,6,7,8,9"];
    for [services, ports] in [["web,admin", "http"], ["web,admin", ""], ["web,WEB", "1,2"], many] {
        let error = with(services, ports, "").unwrap_err();
        assert!(error.contains("a pod can have up to 8 distinct services"), "{error}");
    }
    let error = with("web,admin", "1,2", "db:20001").unwrap_err();
    assert!(error.ends_with("a port of the sidecar itself"), "{error}");
}

#[test]
fn empty_annotation_counts_as_unset() {
    let empty = pod(json!({"lictor.dev/connect-inject": ""}));
    assert!(matches!(validate(&empty, true), Ok(Verdict::Inject(_))));
    assert_accepted("connect-service", "");
    assert_accepted("connect-service-port", "");
    assert_accepted("proxy-config-map", "");
}

#[test]
fn parses_upstreams_and_names_invalid_item() {
    let upstreams =
        assert_accepted("connect-service-upstreams", "corp-app:5001,hashi-app:5000").upstreams;
    assert_eq!(upstreams.len(), 2);
    assert_rejected("connect-service-upstreams", "a:1,b:x", "\"b:x\"");
    assert_rejected("connect-service-upstreams", "a:5000,b:5000", "a:5000");
    assert_rejected("connect-service-upstreams", "a:8080", "container \"app\"");
    assert_rejected("connect-service-upstreams", "a:20000", "the sidecar itself");
    // Referring to a container port by name is allowed.
    assert_eq!(assert_accepted("connect-service-upstreams", "a:http").upstreams[0].bind_port, 8080);
}

#[test]
fn udp_ports_do_not_conflict() {
    let mut object = serde_json::to_value(pod(json!({
        "lictor.dev/connect-inject": "true", "lictor.dev/connect-service-upstreams": "a:5300",
    })))
    .unwrap();
    object["spec"]["containers"][0]["ports"] = json!([
        {"containerPort": 5300, "protocol": "UDP"}, {"containerPort": 20000, "protocol": "UDP"},
    ]);
    let object: Pod = serde_json::from_value(object).unwrap();
    assert!(validate(&object, false).is_ok());
}

#[test]
fn rejects_reserved_and_invalid_meta_keys() {
    assert_accepted("service-meta-team", "x");
    assert_rejected("service-meta-pod-uid", "x", "service-meta-pod-uid");
    assert_rejected("service-meta-k8s-namespace", "x", "set by the operator");
    assert_rejected("service-meta-a.b", "x", "service-meta-a.b");
}

#[test]
fn port_ranges_must_ascend() {
    assert_accepted("inbound-port-ranges", "4369, 9100-9200,1-65535");
    for invalid in ["9200-9100", "0-5", "1-65536", "http", "1,,2", "1-2-3", &["1"; 65].join(",")] {
        assert_rejected("inbound-port-ranges", invalid, "ports or ascending ranges");
    }
}

#[test]
fn proxy_config_must_be_json_object() {
    assert_accepted("proxy-config-map", r#"{"local_connect_timeout_ms": 1}"#);
    assert_rejected("proxy-config-map", "local_connect_timeout_ms: 1", "not a JSON object");
    assert_rejected("proxy-config-map", "[]", "not a JSON object");
}

#[test]
fn different_values_under_both_prefixes_are_a_warning() {
    let both = pod(json!({
        "lictor.dev/connect-inject": "true",
        "consul.hashicorp.com/connect-inject": "false",
    }));
    let Ok(Verdict::Inject(injection)) = validate(&both, false) else { panic!("own prefix wins") };
    assert_eq!(injection.warnings.len(), 1);
}

#[test]
fn rejects_container_name_and_port_conflicts() {
    let change = |path: &str, value: Value| {
        let pod = pod(json!({"lictor.dev/connect-inject": "true"}));
        let mut object = serde_json::to_value(pod).unwrap();
        object["spec"]["initContainers"] = json!([{"name": "first"}]);
        *object.pointer_mut(path).unwrap() = value;
        validate(&serde_json::from_value::<Pod>(object).unwrap(), false)
    };
    for list in ["containers", "initContainers"] {
        let named = change(&format!("/spec/{list}/0/name"), "lictor-sidecar".into());
        assert_eq!(named, Err(InjectionError::Container("lictor-sidecar".to_owned())), "{list}");
    }
    let taken = change("/spec/containers/0/ports/0/containerPort", 20000.into());
    assert!(matches!(taken, Err(InjectionError::PortTaken { port: 20000, .. })));
}

#[test]
fn rejects_unsupported_pods() {
    for (field, value, error) in [
        ("hostNetwork", json!(true), InjectionError::HostNetwork),
        ("os", json!({"name": "windows"}), InjectionError::Windows),
        ("nodeSelector", json!({"kubernetes.io/os": "windows"}), InjectionError::Windows),
        ("volumes", json!([{"name": "lictor-sidecar", "emptyDir": {}}]), InjectionError::Volume),
    ] {
        let pod = pod(json!({"lictor.dev/connect-inject": "true"}));
        let mut object = serde_json::to_value(pod).unwrap();
        object["spec"][field] = value;
        let object: Pod = serde_json::from_value(object).unwrap();
        assert_eq!(validate(&object, false), Err(error), "{field}");
    }
}

#[test]
fn skips_mirror_pods() {
    let mirror = json!({"kubernetes.io/config.mirror": "x", "lictor.dev/connect-inject": "true"});
    assert_eq!(validate(&pod(mirror), true), Ok(Verdict::Skip));
}

#[test]
fn rejects_too_many_ports_and_upstreams() {
    let many = |count: usize, item: &str| {
        (1..=count).map(|port| format!("{item}{port}")).collect::<Vec<_>>().join(",")
    };
    assert_rejected("connect-service-port", &many(MAX_PORTS + 1, ""), "101 ports exceed the limit");
    let upstreams = many(upstream::MAX_UPSTREAMS, "db:");
    assert_eq!(assert_accepted("connect-service-upstreams", &upstreams).upstreams.len(), 1000);
    let mut object = serde_json::to_value(pod(json!({
        "lictor.dev/connect-inject": "true", "lictor.dev/connect-service-upstreams": upstreams,
    })))
    .unwrap();
    object["spec"]["initContainers"] = vec![json!({"name": "first"}); 5].into();
    let error = validate(&serde_json::from_value(object).unwrap(), false);
    assert_eq!(error, Err(InjectionError::TooManyVariables(1000, 6)));
}

#[test]
fn rejects_oversized_annotations() {
    let text = "x".repeat(MAX_ANNOTATION_BYTES);
    assert!(matches!(inject("service-tags", &text), Err(InjectionError::TooLarge(_))));
}

#[test]
fn gateway_label_skips_only_a_gateway() {
    let verdict = |spec: Value| {
        let gateway = json!({"name": "lictor-gateway", "command": ["/lictor-sidecar"]});
        let mut pod = json!({
            "metadata": {"labels": {"lictor.dev/connect-inject-status": "gateway"}},
            "spec": {"containers": [gateway]},
        });
        json_patch::merge(&mut pod["spec"], &spec);
        validate(&serde_json::from_value(pod).unwrap(), true)
    };
    assert_eq!(verdict(json!({})), Ok(Verdict::Skip));
    let command = json!(["/lictor-sidecar"]);
    for spec in [
        json!({"containers": [{"name": "app", "command": command}]}),
        json!({"containers": [{"name": "lictor-gateway"}]}),
        json!({"containers": [{"name": "lictor-gateway", "command": command, "args": ["probe"]}]}),
        json!({"containers": [{"name": "lictor-gateway", "command": command}, {"name": "app"}]}),
        json!({"initContainers": [{"name": "app"}]}),
    ] {
        assert!(matches!(verdict(spec.clone()), Ok(Verdict::Inject(_))), "{spec}");
    }
    let reserved = verdict(json!({"initContainers": [{"name": SIDECAR}]}));
    assert_eq!(reserved, Err(InjectionError::Container(SIDECAR.to_owned())));
}

#[test]
fn solver_label_alone_skips_no_injection() {
    for (change, is_skipped) in [
        (json!({}), true),
        (json!({"metadata": {"labels": null}}), false),
        (json!({"metadata": {"generateName": "web-"}}), false),
        (json!({"metadata": {"annotations": {"lictor.dev/connect-inject": "true"}}}), false),
        (
            json!({"spec": {"containers": [{"name": "app", "ports": [{"containerPort": 8089}]}]}}),
            false,
        ),
    ] {
        let labels = json!({"acme.cert-manager.io/http01-solver": "true"});
        let mut pod = json!({
            "metadata": {"generateName": "cm-acme-http-solver-", "labels": labels},
            "spec": {"containers": [{"name": "acmesolver", "ports": [{"containerPort": 8089}]}]},
        });
        json_patch::merge(&mut pod, &change);
        let verdict = validate(&serde_json::from_value(pod).unwrap(), true).unwrap();
        assert_eq!(verdict == Verdict::Skip, is_skipped, "{change}");
    }
}
