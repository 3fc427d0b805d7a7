//! Checks platform requirements on the release's pods and Services: quotas, lost and tainted nodes,
//! IPv6, OpenShift and firewalls. Also checks that unrelated pods do not depend on the release.

use serde_yaml::Value;

use crate::{
    helm,
    objects::{containers, objects, pod, shipped, text},
    run,
};

/// Renders the chart with `--set` settings and returns its objects.
fn render_with(settings: &str) -> Vec<Value> {
    let helm = helm();
    let render = run(&helm, "template", "default", &[&format!("--set={settings}")]);
    objects(&render.unwrap_or_else(|error| panic!("{settings}: {error}")))
}

/// Returns the objects of one kind. Panics if there are none.
fn objects_of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    let found: Vec<_> = objects.iter().filter(|object| text(&object["kind"]) == kind).collect();
    assert!(!found.is_empty(), "there is a {kind}");
    found
}

/// Parses a settings file of the operator or the servers from its ConfigMap.
fn parse_settings_file(objects: &[Value], file: &str) -> Value {
    let found = objects.iter().find_map(|object| object["data"][file].as_str());
    serde_yaml::from_str(found.expect(file)).expect("JSON is YAML")
}

/// Users must be able to set a CPU limit on every container, because a ResourceQuota on
/// `limits.cpu` rejects containers without one.
#[test]
#[ignore = "needs helm"]
fn resource_limits_apply_to_every_container() {
    let limits = "server.resources.limits.cpu=2,connectInject.resources.limits.cpu=2,\
                  connectInject.sidecarProxy.resources.limits.cpu=2";
    let objects = render_with(limits);
    let pods = objects.iter().filter_map(pod);
    let containers: Vec<_> = pods.flat_map(containers).collect();
    assert!(containers.len() > 2);
    for container in containers {
        assert_eq!(text(&container["resources"]["limits"]["cpu"]), "2", "{container:?}");
    }
    let sidecar = &parse_settings_file(&objects, "operator.json")["sidecar"];
    assert_eq!(text(&sidecar["resources"]["limits"]["cpu"]), "2");
}

#[test]
#[ignore = "needs helm"]
fn pods_have_probes_and_leave_lost_nodes_within_a_minute() {
    let objects = render_with("server.replicas=3");
    let operator = &objects_of_kind(&objects, "Deployment")[0]["spec"];
    assert_eq!(operator["replicas"].as_u64(), Some(2));
    let tolerations = operator["template"]["spec"]["tolerations"].as_sequence();
    for toleration in tolerations.expect("it tolerates lost nodes for a while") {
        let seconds = toleration["tolerationSeconds"].as_u64();
        assert!(seconds.is_some_and(|seconds| seconds <= 60), "{toleration:?}");
    }
    for workload in [operator, &objects_of_kind(&objects, "StatefulSet")[0]["spec"]] {
        let spread = &workload["template"]["spec"]["topologySpreadConstraints"];
        assert!(!spread.is_null(), "replicas must be spread");
        for container in containers(&workload["template"]) {
            for probe in ["livenessProbe", "readinessProbe"] {
                assert!(!container[probe].is_null(), "{probe}: {container:?}");
            }
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn node_selectors_and_tolerations_apply_to_every_pod() {
    let shipped = shipped();
    let of_set = shipped.iter().filter(|(name, _)| name.starts_with("everything: "));
    for (name, pod) in of_set.filter_map(|(name, object)| Some((name, pod(object)?))) {
        let spec = &pod["spec"];
        assert_eq!(text(&spec["nodeSelector"]["kubernetes.io/os"]), "linux", "{name}");
        let mut tolerations = spec["tolerations"].as_sequence().into_iter().flatten();
        assert!(tolerations.any(|toleration| text(&toleration["key"]) == "mesh"), "{name}");
    }
}

/// Clusters such as AKS can have Windows nodes, which accept any pod without an OS selector.
#[test]
#[ignore = "needs helm"]
fn every_pod_selects_linux_nodes() {
    for settings in
        ["global.name=mesh", "server.nodeSelector.pool=a,connectInject.nodeSelector.pool=a"]
    {
        let objects = render_with(settings);
        for pod in objects.iter().filter_map(pod) {
            assert_eq!(text(&pod["spec"]["nodeSelector"]["kubernetes.io/os"]), "linux", "{pod:?}");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn dual_stack_applies_to_services_and_listeners() {
    let objects = render_with("global.dualStack.enabled=true");
    for service in objects_of_kind(&objects, "Service") {
        assert_eq!(text(&service["spec"]["ipFamilyPolicy"]), "PreferDualStack", "{service:?}");
    }
    let servers = parse_settings_file(&objects, "server.json");
    let addresses = &servers["addresses"];
    for address in [&servers["bind_addr"], &addresses["https"], &addresses["grpc_tls"]] {
        assert_eq!(text(address), "::");
    }
    assert!(text(&addresses["dns"]).contains("::"));
}

#[test]
#[ignore = "needs helm"]
fn openshift_pods_set_no_user_id() {
    let objects = render_with(
        "global.openshift.enabled=true,connectInject.transparentProxy.defaultEnabled=false",
    );
    for pod in objects.iter().filter_map(pod) {
        let all = serde_yaml::to_string(pod).expect("YAML");
        assert!(!all.contains("runAsUser") && !all.contains("fsGroup:"), "{all}");
    }
    assert!(parse_settings_file(&objects, "operator.json")["sidecar"]["runAsUser"].is_null());
}

/// The firewall of a private cluster lets the API server reach only certain ports, so users must be
/// able to choose the webhook's port.
#[test]
#[ignore = "needs helm"]
fn webhook_port_is_configurable() {
    let objects = render_with("connectInject.webhookPort=10250");
    let webhook = &parse_settings_file(&objects, "operator.json")["webhook"];
    assert_eq!(text(&webhook["listen"]), "[::]:10250");
    let operator = pod(objects_of_kind(&objects, "Deployment")[0]).expect("it has pods");
    let ports = containers(operator).flat_map(|one| one["ports"].as_sequence());
    let mut ports = ports.flatten().filter(|port| text(&port["name"]) == "webhook");
    assert_eq!(ports.next().and_then(|port| port["containerPort"].as_u64()), Some(10250));
}

/// AKS adds its own namespaces to webhook selectors unless the webhook opts out.
#[test]
#[ignore = "needs helm"]
fn webhook_opts_out_of_aks_enforcer() {
    let objects = render_with("connectInject.default=true");
    let webhook = objects_of_kind(&objects, "MutatingWebhookConfiguration")[0];
    let annotation = &webhook["metadata"]["annotations"]["admissions.enforcer/disabled"];
    assert_eq!(text(annotation), "true");
    for webhook in webhook["webhooks"].as_sequence().expect("a list") {
        let selector = serde_yaml::to_string(&webhook["namespaceSelector"]).expect("YAML");
        assert!(selector.contains("kubernetes.azure.com/managedby"), "{selector}");
    }
}

/// On EKS, the API server can reach a pod's address only if the cluster uses Amazon's network
/// plugin. With other plugins, the webhook needs the host network.
#[test]
#[ignore = "needs helm"]
fn webhook_supports_host_network() {
    let objects = render_with("connectInject.hostNetwork=true");
    let operator = &objects_of_kind(&objects, "Deployment")[0]["spec"];
    let pod = &operator["template"]["spec"];
    assert_eq!(pod["hostNetwork"].as_bool(), Some(true));
    assert_eq!(text(&pod["dnsPolicy"]), "ClusterFirstWithHostNet", "it looks up the servers");
    // The rolling update must not start an extra operator pod. With host networking, that pod could
    // wait forever for a node on which the webhook's port is free.
    assert_eq!(operator["strategy"]["rollingUpdate"]["maxSurge"].as_u64(), Some(0));
    let of_servers = &objects_of_kind(&objects, "StatefulSet")[0]["spec"]["template"]["spec"];
    assert!(of_servers["hostNetwork"].is_null());
}

/// GKE Autopilot rejects a release with objects in `kube-system`.
#[test]
#[ignore = "needs helm"]
fn kube_system_is_untouched_unless_coredns_is_managed() {
    for manage in [false, true] {
        let objects = render_with(&format!("dns.coredns.manage={manage}"));
        let is_there = |object: &Value| text(&object["metadata"]["namespace"]) == "kube-system";
        assert_eq!(objects.iter().any(is_there), manage);
    }
}

/// Network plugins, storage drivers and node agents must be able to start before the operator.
#[test]
#[ignore = "needs helm"]
fn pods_without_opt_in_do_not_depend_on_webhook() {
    for default in [false, true] {
        let setting = format!("connectInject.default={default}");
        let objects = render_with(&setting);
        let webhooks =
            objects_of_kind(&objects, "MutatingWebhookConfiguration")[0]["webhooks"].as_sequence();
        for webhook in webhooks.expect("a list") {
            let conditions = webhook["matchConditions"].as_sequence().into_iter().flatten();
            let conditions: Vec<_> = conditions.map(|one| text(&one["name"])).collect();
            let (policy, needed): (_, &[&str]) =
                match text(&webhook["clientConfig"]["service"]["path"]) {
                    "/mutate" => ("Fail", &["asked"]),
                    "/check" => ("Ignore", &[]),
                    _ => ("Fail", &["not-asked", "has-a-network", "not-a-static-pod", "on-linux"]),
                };
            assert_eq!(text(&webhook["failurePolicy"]), policy, "{setting}");
            for name in needed {
                assert!(conditions.contains(name), "{setting}: {conditions:?}");
            }
            let selector = serde_yaml::to_string(&webhook["namespaceSelector"]).expect("YAML");
            assert!(selector.contains("kube-system"), "{setting}: {selector}");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn webhook_validates_every_consul_crd() {
    let objects = render_with("crds.install=true,global.peering.enabled=true");
    let definitions = objects_of_kind(&objects, "CustomResourceDefinition");
    let mut plurals: Vec<_> =
        definitions.iter().map(|one| text(&one["spec"]["names"]["plural"])).collect();
    // An invalid policy must be stored, so that it denies its routes. A rejected one leaves them open.
    plurals.retain(|plural| *plural != "gatewayaccesspolicies");
    plurals.sort_unstable();
    let webhooks =
        objects_of_kind(&objects, "MutatingWebhookConfiguration")[0]["webhooks"].as_sequence();
    let is_check = |one: &&Value| text(&one["clientConfig"]["service"]["path"]) == "/check";
    let check = webhooks.expect("a list").iter().find(is_check).expect("a webhook at /check");
    let resources = check["rules"][0]["resources"].as_sequence().expect("a list");
    assert_eq!(resources.iter().map(text).collect::<Vec<_>>(), plurals);
}
