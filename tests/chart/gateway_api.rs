//! Checks the values of the Gateway API, and their conversion from Consul's values.

use std::path::Path;

use serde_json::{Value, json};

use crate::{
    helm,
    objects::{objects, shipped},
    released::parse_settings_file,
    render_values,
};

/// The defaults of both blocks, from all versions of Consul's chart. `apiGateway` is turned on.
const CONSUL_DEFAULTS: &str = r#"
connectInject:
  apiGateway:
    manageExternalCRDs: true
    manageNonStandardCRDs: false
    managedGatewayClass:
      nodeSelector: null
      tolerations: null
      serviceType: LoadBalancer
      copyAnnotations: {service: null}
      metrics: {enabled: "-", port: null, path: null}
      resources: {requests: {memory: 100Mi, cpu: 100m}, limits: {memory: 100Mi, cpu: 100m}}
      scaling: {enabled: false}
      deployment: {defaultInstances: 1, maxInstances: 1, minInstances: 1}
      openshiftSCCName: restricted-v2
      mapPrivilegedContainerPorts: 0
      resourceJob: {resources: {requests: {memory: 50Mi, cpu: 50m}}}
    serviceAccount: {annotations: null}
apiGateway:
  enabled: true
  image: null
  imageEnvoy: envoyproxy/envoy:v1.25.11
  logLevel: info
  managedGatewayClass: {enabled: true, useHostPorts: false, deployment: null}
  consulNamespaces: {consulDestinationNamespace: default, mirroringK8S: false}
  serviceAccount: {annotations: null}
  controller: {replicas: 1, service: {annotations: null}}
  resources: {requests: {memory: 100Mi, cpu: 100m}, limits: {memory: 100Mi, cpu: 100m}}
  initCopyConsulContainer: {resources: {requests: {memory: 25Mi, cpu: 50m}}}
"#;

/// Returns the operator's setting `gatewayApi`, and the whole render.
fn gateway_settings(helm: &Path, values: &str) -> (Value, String) {
    let render = render_values(helm, values).expect(values);
    (parse_settings_file(&render, "operator")["gatewayApi"].clone(), render)
}

#[test]
#[ignore = "needs helm"]
fn consul_defaults_turn_the_feature_on() {
    let (settings, render) = gateway_settings(&helm(), CONSUL_DEFAULTS);
    assert_eq!(settings["classNames"], json!(["lictor", "consul", "consul-api-gateway"]));
    assert_eq!(settings["resources"]["limits"], json!({"cpu": "100m", "memory": "100Mi"}));
    for note in [
        "connectInject.apiGateway turns on the Gateway API",
        "manageExternalCRDs is ignored: lictor installs no Gateway API CRDs",
        "apiGateway.controller is ignored",
    ] {
        assert!(render.contains(note), "{note}");
    }
}

#[test]
#[ignore = "needs helm"]
fn disabled_feature_changes_no_object() {
    let helm = helm();
    let render = |values: &str| objects(&render_values(&helm, values).expect(values));
    let expected = render("{}");
    for values in [
        &*format!("{CONSUL_DEFAULTS}gatewayAPI: {{enabled: false}}"),
        "apiGateway: {enabled: false, managedGatewayClass: {serviceType: NodePort}}",
        "{connectInject: {apiGateway: {manageExternalCRDs: null}}, gatewayAPI: {replicas: 2}}",
        "connectInject: {apiGateway: {manageExternalCRDs: false}}",
    ] {
        assert!(render(values) == expected, "{values}");
    }
    let values = "connectInject: {enabled: false, apiGateway: {manageExternalCRDs: true}}";
    assert_eq!(gateway_settings(&helm, values).0, Value::Null);
}

#[test]
#[ignore = "needs helm"]
fn consul_values_are_converted() {
    let values = r#"
connectInject:
  apiGateway:
    managedGatewayClass:
      nodeSelector: |
        pool: edge
      tolerations: |
        - {key: edge, value: 1, tolerationSeconds: 0}
      serviceType: NodePort
      copyAnnotations:
        service:
          annotations: |
            - example.com/hostname
      resources: {limits: {memory: 1Gi}}
      deployment: {minInstances: 2, maxInstances: 4}
      metrics: {enabled: false}
gatewayAPI: {maxReplicas: 6}
"#;
    let (settings, render) = gateway_settings(&helm(), values);
    let expected = json!({
        "enabled": true,
        "meshRoutes": true,
        "classNames": ["lictor", "consul"],
        "replicas": 2,
        "minReplicas": 2,
        "maxReplicas": 6,
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}},
        "serviceType": "NodePort",
        "serviceAnnotations": {},
        "copiedAnnotations": ["example.com/hostname"],
        "nodeSelector": {"pool": "edge"},
        "tolerations": [{"key": "edge", "value": "1", "tolerationSeconds": 0}],
    });
    assert_eq!(settings, expected);
    assert!(render.contains("maxInstances is ignored: gatewayAPI.maxReplicas takes precedence"));
    assert!(render.contains("managedGatewayClass.metrics.enabled is ignored"));
}

#[test]
#[ignore = "needs helm"]
fn invalid_values_are_rejected() {
    let helm = helm();
    let own = |values: &str| format!("gatewayAPI: {{enabled: true, {values}}}");
    let consul = |values: &str| format!("apiGateway: {{managedGatewayClass: {{{values}}}}}");
    for (values, says) in [
        (
            own("service: {type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}"),
            "no effect on the type NodePort",
        ),
        (own("minReplicas: 2"), "replicas is 1, but minReplicas is 2"),
        (own("replicas: 3, maxReplicas: 2"), "and maxReplicas is 2"),
        (own("tolerations: '[edge]'"), "gatewayAPI.tolerations has the entry \"edge\""),
        (own("tolerations: [{tolerationSeconds: soon}]"), "use a whole number"),
        (own("nodeSelector: {pool: [edge]}"), "gatewayAPI.nodeSelector contains [\"edge\"]"),
        (consul("deployment: {defaultInstances: 3, maxInstances: 1}"), "in Consul's values"),
        (consul("servicetype: NodePort"), "unknown key; did you mean serviceType?"),
        (consul("resources: {limit: {cpu: 1}}"), "resources.limit: unknown key"),
    ] {
        let error = render_values(&helm, &values).expect_err(&values);
        assert!(error.contains(says), "{values}: {error}");
    }
}

#[test]
#[ignore = "needs helm"]
fn gateway_pods_reach_the_servers_and_are_scraped() {
    let shipped = shipped();
    let spec = |title: &str| {
        let found = shipped.iter().find(|(name, _)| *name == format!("everything: {title}"));
        json!(found.expect(title).1["spec"])
    };
    let label = "lictor.dev/connect-inject-status";
    let peer = json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {label: "gateway"}}});
    let rule = json!({"ports": [{"port": "grpc-tls"}], "from": [peer]});
    assert_eq!(spec("NetworkPolicy/mesh-server")["ingress"][1], rule);
    let injected = json!({"matchLabels": {label: "injected"}});
    assert_eq!(spec("NetworkPolicy/mesh-workloads")["podSelector"], injected);
    let scraped = json!({"key": label, "operator": "In", "values": ["injected", "gateway"]});
    assert_eq!(
        spec("PodMonitor/mesh-sidecars")["selector"],
        json!({"matchExpressions": [scraped]})
    );
}

#[test]
#[ignore = "needs helm"]
fn chart_gateway_with_several_replicas_has_a_budget() {
    for (entry, expected) in [
        ("", false),
        ("replicas: 2", true),
        ("autoscaled: true", true),
        ("replicas: 2, disruptionBudget: {enabled: false}", false),
    ] {
        let values =
            format!("ingressGateways: {{enabled: true, gateways: [{{name: edge, {entry}}}]}}");
        let render = render_values(&helm(), &values).expect(&values);
        assert_eq!(render.contains("name: lictor-gateway-lictor-edge"), expected, "{entry}");
    }
}

#[test]
#[ignore = "needs helm"]
fn turning_the_feature_off_keeps_the_permissions_for_statuses() {
    let served = "gateway.networking.k8s.io/v1";
    for (value, api, expected) in
        [("false", served, true), ("null", served, false), ("false", "v1", false)]
    {
        let flags = [format!("--set=gatewayAPI.enabled={value}"), format!("--api-versions={api}")];
        let render = crate::run(&helm(), "template", "default", &[&flags[0], &flags[1]]).unwrap();
        assert_eq!(render.contains(" gateways/status"), expected, "{value} {api}");
    }
}

#[test]
#[ignore = "needs helm"]
fn mesh_routes_follow_the_gateway_api_or_stand_alone() {
    let helm = helm();
    for (values, expected) in [
        ("enabled: true", json!(true)),
        ("enabled: true, meshRoutes: false", json!(false)),
        ("enabled: false", Value::Null),
    ] {
        let (settings, _) = gateway_settings(&helm, &format!("gatewayAPI: {{{values}}}"));
        assert_eq!(settings["meshRoutes"], expected, "{values}");
    }
    let (settings, render) = gateway_settings(&helm, "gatewayAPI: {meshRoutes: true}");
    assert_eq!(settings, json!({"meshRoutes": true}));
    let plain = render_values(&helm, "{}").unwrap();
    let rules = render.lines().filter(|it| it.contains("verbs:") && it.contains("apiGroups:"));
    let added = Vec::from_iter(rules.filter(|it| !plain.contains(it)));
    assert!(added.iter().any(|it| it.contains("httproutes/status")), "{added:#?}");
    let allowed = ["[gateway.networking.k8s.io]", "[gatewayaccesspolicies"];
    assert!(added.iter().all(|it| allowed.iter().any(|part| it.contains(part))), "{added:#?}");
}
