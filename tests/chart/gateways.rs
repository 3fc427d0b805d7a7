//! Checks the terminating, ingress and mesh gateways.

use serde_json::{Value, json};

use crate::{helm, released::find_object, render_values};

/// The keys that only some versions of Consul's chart have, and the forms of its defaults.
const CONSUL_VALUES: &str = r#"
meshGateway:
  enabled: true
  logLevel: ""
  service: {enabled: true, nodePort: null, annotations: null, additionalSpec: null}
  hostNetwork: false
  dnsPolicy: null
  hostPort: null
  topologySpreadConstraints: ""
  initServiceInitContainer: {resources: {limits: {cpu: 50m}}}
  affinity: |
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: rack
          labelSelector:
            matchLabels:
              app: {{ template "consul.name" . }}
              component: mesh-gateway
ingressGateways:
  enabled: true
  defaults:
    service: {ports: [{port: 8080, nodePort: null}]}
    terminationGracePeriodSeconds: 10
    consulNamespace: default
terminatingGateways:
  enabled: true
  gateways: [{name: egress, consulNamespace: shop, initCopyConsulContainer: {resources: {}}}]
"#;

fn render(values: &str) -> String {
    render_values(&helm(), values).unwrap_or_else(|error| panic!("{error}"))
}

fn object(render: &str, title: &str) -> Value {
    serde_json::to_value(find_object(render, title)).expect("manifests have string keys")
}

fn pod_template(render: &str, gateway: &str) -> Value {
    object(render, &format!("Deployment/lictor-{gateway}"))["spec"]["template"].take()
}

fn variable<'a>(pod: &'a Value, name: &str) -> &'a Value {
    let env = pod["spec"]["containers"][0]["env"].as_array().expect("the gateway has variables");
    &env.iter().find(|variable| variable["name"] == name).expect(name)["value"]
}

#[test]
#[ignore = "needs helm"]
fn mesh_gateway_gets_its_source_networks() {
    let render = render("meshGateway: {enabled: true, sourceCIDRs: [10.0.0.0/8, 'fd00::/8']}");
    let pod = pod_template(&render, "mesh-gateway");
    assert_eq!(variable(&pod, "LICTOR_SOURCE_CIDRS"), "10.0.0.0/8,fd00::/8");
}

#[test]
#[ignore = "needs helm"]
fn pods_have_the_form_that_the_operator_registers() {
    let render = render(
        "
global: {metrics: {enabled: true}}
server: {enabled: false}
externalServers: {enabled: true, hosts: [a.example], k8sAuthMethodHost: 'https://k.example'}
terminatingGateways: {enabled: true}
ingressGateways: {enabled: true}
meshGateway: {enabled: true}
",
    );
    for kind in ["terminating-gateway", "ingress-gateway", "mesh-gateway"] {
        let (pod, name) = (pod_template(&render, kind), format!("lictor-{kind}"));
        let (metadata, spec) = (&pod["metadata"], &pod["spec"]);
        assert_eq!(metadata["labels"]["lictor.dev/connect-inject-status"], "gateway");
        assert_eq!(metadata["annotations"]["lictor.dev/gateway-kind"], kind);
        assert_eq!(metadata["annotations"]["lictor.dev/gateway-consul-service-name"], kind);
        assert_eq!(metadata["annotations"]["prometheus.io/port"], "20200");
        assert_eq!(spec["containers"][0]["name"], "lictor-gateway");
        assert_eq!(spec["containers"][0]["command"], json!(["/lictor-sidecar"]));
        assert_eq!(variable(&pod, "LICTOR_SERVERS"), "a.example:8503");
        assert_eq!(spec["serviceAccountName"], name);
        find_object(&render, &format!("ServiceAccount/{name}"));
        find_object(&render, &format!("Service/{name}"));
    }
}

#[test]
#[ignore = "needs helm"]
fn entries_override_defaults_and_merge_annotations() {
    let render = render(
        "
terminatingGateways:
  enabled: true
  defaults: {extraVolumes: [{type: secret, name: db.ca, items: [{key: a, path: b}]}]}
ingressGateways:
  enabled: true
  defaults:
    replicas: 2
    annotations: 'a: default'
    service: {type: NodePort, annotations: {a: default, b: default}}
  gateways:
    - {name: first, replicas: 0, annotations: {b: own}, service: {ports: [{port: 80, nodePort: 30080}], annotations: {b: own}}}
    - {name: second}
",
    );
    for (gateway, replicas, port, annotation) in
        [("first", 0, 80, "own"), ("second", 2, 8080, "default")]
    {
        let deployment = object(&render, &format!("Deployment/lictor-{gateway}"));
        assert_eq!(deployment["spec"]["replicas"], replicas);
        let annotations = &deployment["spec"]["template"]["metadata"]["annotations"];
        assert_eq!(annotations["a"], "default");
        assert_eq!(annotations["b"].is_null(), gateway == "second");
        let service = object(&render, &format!("Service/lictor-{gateway}"));
        assert_eq!(service["metadata"]["annotations"], json!({"a": "default", "b": annotation}));
        assert_eq!(service["spec"]["type"], "NodePort");
        assert_eq!(service["spec"]["ports"][0]["port"], port);
        assert_eq!(
            service["spec"]["selector"]["ingress-gateway-name"],
            service["metadata"]["name"]
        );
    }
    let spec = &pod_template(&render, "terminating-gateway")["spec"];
    let (mount, volume) = (&spec["containers"][0]["volumeMounts"][1], &spec["volumes"][1]);
    assert_eq!(mount["mountPath"], "/consul/userconfig/db.ca");
    assert_eq!(mount["name"], volume["name"]);
    let secret = json!({"secretName": "db.ca", "items": [{"key": "a", "path": "b"}]});
    assert_eq!(volume["secret"], secret);
}

#[test]
#[ignore = "needs helm"]
fn mesh_gateway_announces_its_wan_address() {
    let render = render(
        "
meshGateway:
  enabled: true
  consulServiceName: bridge
  containerPort: 9443
  hostPort: 9444
  wanAddress: {source: Static, static: '2001:db8::1', port: 9445}
  annotations: {lictor.dev/gateway-kind: terminating-gateway}
",
    );
    let pod = pod_template(&render, "mesh-gateway");
    for (name, value) in [
        ("gateway-kind", "mesh-gateway"),
        ("gateway-consul-service-name", "bridge"),
        ("mesh-gateway-container-port", "9443"),
        ("gateway-wan-address-source", "Static"),
        ("gateway-wan-address-static", "2001:db8::1"),
        ("gateway-wan-port", "9445"),
    ] {
        assert_eq!(pod["metadata"]["annotations"][format!("lictor.dev/{name}")], value);
    }
    let port = json!({"name": "gateway-9443", "containerPort": 9443, "hostPort": 9444});
    assert_eq!(pod["spec"]["containers"][0]["ports"][0], port);
}

#[test]
#[ignore = "needs helm"]
fn consul_values_work_or_get_a_note() {
    let render = render(CONSUL_VALUES);
    for note in [
        "meshGateway.affinity selects Consul's pods",
        "meshGateway.initServiceInitContainer",
        "terminatingGateways.gateways[0].consulNamespace is ignored",
        "terminatingGateways.gateways[0].initCopyConsulContainer",
    ] {
        assert!(render.contains(note), "{note}");
    }
    let affinity = pod_template(&render, "mesh-gateway")["spec"]["affinity"].to_string();
    assert!(affinity.contains(r#""app.kubernetes.io/component":"mesh-gateway""#), "{affinity}");
    let ingress = pod_template(&render, "ingress-gateway");
    assert_eq!(ingress["spec"]["terminationGracePeriodSeconds"], 10);
    assert_eq!(variable(&ingress, "LICTOR_DRAIN"), "4s");
}

#[test]
#[ignore = "needs helm"]
fn invalid_gateways_are_reported_together() {
    let values = "
global: {enableConsulNamespaces: true}
meshGateway: {enabled: true, hostNetwork: true, containerPort: 21000, wanAddress: {source: Static}}
ingressGateways:
  enabled: true
  defaults: {service: {ports: []}}
  gateways: [{name: edge, service: {Type: NodePort}}, {name: operator, consulNamespace: shop}]
terminatingGateways:
  enabled: true
  gateways: [{name: edge}, {name: a-name-that-is-too-long-for-the-name-of-a-kubernetes-service}]
";
    let rejection = render_values(&helm(), values).expect_err("the values are invalid");
    for line in [
        "meshGateway.hostNetwork: gateways cannot use the host network",
        "meshGateway: the gateway's pod already uses port 21000",
        "meshGateway.wanAddress.static is missing",
        "ingressGateways.gateways[0] has no port",
        "ingressGateways.gateways[0].service.Type: unknown key; did you mean type?",
        "ingressGateways.gateways[1].consulNamespace: the chart's gateways have unqualified names",
        "ingressGateways.gateways[1]: another gateway or component has the name \"operator\"",
        "terminatingGateways.gateways[0]: another gateway or component has the name \"edge\"",
        "exceeds 63 characters",
    ] {
        assert!(rejection.contains(line), "{line:?} is not in {rejection}");
    }
}
