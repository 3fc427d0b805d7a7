//! Tests of the annotations that configure the sidecar container.

use lictor_operator_base::annotations::table::PODS;

use super::*;

/// Annotations that only registration or validation reads.
const NON_CONTAINER_ANNOTATIONS: [&str; 10] = [
    "connect-inject",
    "connect-service",
    "connect-service-port",
    "connect-service-default-port",
    "connect-service-upstreams",
    "inbound-port-ranges",
    "kubernetes-service",
    "service-tags",
    "service-meta-*",
    "proxy-config-map",
];

fn pod(annotations: &[(&str, &str)], spec: &Value) -> Pod {
    let mut object = json!({
        "metadata": {"annotations": {}},
        "spec": {"containers": [{
            "name": "app",
            "ports": [{"name": "http", "containerPort": 8080}],
            "readinessProbe": {"httpGet": {"port": "http"}},
        }]},
    });
    for (name, value) in annotations {
        object["metadata"]["annotations"][format!("lictor.dev/{name}")] = (*value).into();
    }
    for (field, value) in spec.as_object().into_iter().flatten() {
        object["spec"][field] = value.clone();
    }
    serde_json::from_value(object).unwrap()
}

fn inject_with_config(annotations: &[(&str, &str)], config: &Config) -> Result<Sidecar, String> {
    let pod = pod(annotations, &Value::Null);
    sidecar(&pod, &[], config, AdmissionContext::default()).map_err(|error| error.to_string())
}

fn inject(annotations: &[(&str, &str)]) -> Result<Sidecar, String> {
    inject_with_config(annotations, &Config::for_tests())
}

/// Returns the value of a variable of the sidecar.
fn env_value(sidecar: &Sidecar, name: &str) -> Option<String> {
    let mut variables = sidecar.container["env"].as_array()?.iter();
    variables.find(|variable| variable["name"] == name)?["value"].as_str().map(str::to_owned)
}

#[test]
fn every_documented_container_annotation_changes_the_sidecar() {
    for row in PODS.iter().filter(|row| !NON_CONTAINER_ANNOTATIONS.contains(&row.name)) {
        // Some annotations take effect only together with others.
        let others: &[&str] = match row.name {
            "enable-metrics" | "enable-metrics-merging" => &[],
            name if name.starts_with("transparent-proxy-") => &["transparent-proxy"],
            _ => &["enable-metrics", "enable-metrics-merging"],
        };
        let needed: Vec<_> = others.iter().map(|name| (*name, "true")).collect();
        let shown = |annotations: &[(&str, &str)]| format!("{:?}", inject(annotations).unwrap());
        let changed = shown(&[&needed[..], &[(row.name, row.example)]].concat());
        assert_ne!(changed, shown(&needed), "{}={}", row.name, row.example);
        let default = row.default.trim_matches('`');
        if default.parse::<u32>().is_ok() || default.starts_with('/') || default == "false" {
            let same = shown(&[&needed[..], &[(row.name, default)]].concat());
            assert_eq!(same, shown(&needed), "{row:?}");
        }
    }
}

#[test]
fn omits_variables_with_default_values() {
    let plain = inject(&[]).unwrap();
    assert_eq!(plain.container["env"].as_array().unwrap().len(), 8);
    assert!(plain.annotations.is_empty() && plain.warnings.is_empty() && plain.relays.is_none());
    let mut config = Config::for_tests();
    config.sidecar.metrics.address = "0.0.0.0".parse().unwrap();
    assert_eq!(env_value(&inject_with_config(&[], &config).unwrap(), "LICTOR_METRICS"), None);
}

#[test]
fn loopback_metrics_are_not_advertised() {
    let mut config = Config::for_tests();
    config.sidecar.metrics.address = "127.0.0.1".parse().unwrap();
    let sidecar = inject_with_config(&[("enable-metrics", "true")], &config).unwrap();
    assert_eq!(sidecar.container["ports"], json!([]));
    assert_eq!(env_value(&sidecar, "LICTOR_METRICS").unwrap(), "127.0.0.1:20200");
    assert!(sidecar.annotations.is_empty());
}

#[test]
fn the_chart_decides_whether_sidecars_offer_post_quantum_keys() {
    let mut config = Config::for_tests();
    config.sidecar.post_quantum = false;
    let actual = env_value(&inject_with_config(&[], &config).unwrap(), "LICTOR_POST_QUANTUM");
    assert_eq!(actual.as_deref(), Some("false"));
}

#[test]
fn rejects_invalid_annotation_by_name() {
    for (name, value, expect) in [
        ("enable-metrics", "yes", "enable-metrics: \"yes\" is not a boolean"),
        ("prometheus-scrape-port", "20000", "\"20000\" is not a free port number"),
        ("prometheus-scrape-port", "8080", "container \"app\" has port 8080"),
        ("prometheus-scrape-port", "20600", "has port 20600"),
        ("prometheus-scrape-path", "metrics", "is not a path that begins with /"),
        ("sidecar-probe-period-seconds", "5s", "is not a whole number"),
        ("sidecar-proxy-startup-failure-seconds", "-1", "is not a number of seconds"),
        ("consul-envoy-proxy-concurrency", "65", "is not a number of threads from 0 to 64"),
    ] {
        let error = inject(&[(name, value)]).unwrap_err();
        assert!(error.contains(expect), "{error:?} should contain {expect:?}");
    }
}

#[test]
fn records_services_of_multi_service_pod() {
    let two = [("connect-service", "web, admin"), ("connect-service-port", "http,1")];
    let actual = |annotations: &[(&str, &str)]| inject(annotations).unwrap().annotations;
    let services = |value: &str| ("lictor.dev/sidecar-services".to_owned(), value.to_owned());
    assert_eq!(actual(&two), [services("web,admin")]);
    let copy = [("connect-service", "web"), ("sidecar-services", "web,admin")];
    assert_eq!(actual(&copy), [services("web")]);
    let error = inject(&[&two[..], &[("prometheus-scrape-port", "20001")]].concat()).unwrap_err();
    assert!(error.contains("has port 20001"), "{error}");
}

#[test]
fn startup_timeout_is_independent_of_probe_period() {
    let startup = |annotations: &[(&str, &str)]| {
        let probe = inject(annotations).unwrap().container["startupProbe"].clone();
        (probe["periodSeconds"].as_u64(), probe["failureThreshold"].as_u64())
    };
    assert_eq!(startup(&[]), (Some(1), Some(60)));
    assert_eq!(env_value(&inject(&[]).unwrap(), ENV_PROBE_WAIT).as_deref(), Some("10"));
    assert_eq!(startup(&[("sidecar-probe-check-timeout-seconds", "2")]), (Some(1), Some(600)));
    assert_eq!(startup(&[("sidecar-probe-period-seconds", "70")]), (Some(70), Some(9)));
    assert_eq!(startup(&[("sidecar-proxy-startup-failure-seconds", "0")]), (None, None));
}

/// There are no periodic probes by default, because exec probes would use more node resources than
/// the sidecar itself.
#[test]
fn has_only_startup_probe_by_default() {
    let container = inject(&[]).unwrap().container;
    assert!(container["readinessProbe"].is_null() && container["livenessProbe"].is_null());
    let timeout = container["startupProbe"]["timeoutSeconds"].as_u64();
    assert!(timeout > Some(12), "the sidecar gives up first: {timeout:?}");
}

#[test]
fn pod_with_the_default_account_waits_for_its_sidecar_without_a_warning() {
    let pod = pod(&[], &json!({"containers": [{"name": "app"}]}));
    for is_transparent in [Some(true), Some(false)] {
        let context = AdmissionContext { is_transparent, ..AdmissionContext::default() };
        let sidecar = sidecar(&pod, &[], &Config::for_tests(), context).unwrap();
        assert!(sidecar.container["startupProbe"].is_object() && sidecar.warnings.is_empty());
    }
}

#[test]
fn sidecar_inherits_pod_user_unless_it_is_root() {
    let user = |user: Option<u32>, spec: Value| {
        let mut config = Config::for_tests();
        config.sidecar.run_as_user = user;
        let sidecar = sidecar(&pod(&[], &spec), &[], &config, AdmissionContext::default()).unwrap();
        sidecar.container["securityContext"]["runAsUser"].as_u64()
    };
    assert_eq!(user(Some(7), json!({})), Some(7));
    assert_eq!(user(None, json!({"securityContext": {"runAsUser": 1000}})), None);
    assert_eq!(user(None, json!({"securityContext": {"runAsUser": 0}})), Some(65532));
}

#[test]
fn pod_security_rejects_only_the_privileged_init_container() {
    for (transparent, has_plugin, is_rejected) in
        [("true", false, true), ("true", true, false), ("false", false, false)]
    {
        let mut config = Config::for_tests();
        config.sidecar.transparent_proxy.cni = has_plugin;
        let pod = pod(&[("transparent-proxy", transparent)], &Value::Null);
        let context =
            AdmissionContext { restrictive_pod_security: Some("baseline"), ..<_>::default() };
        let error = sidecar(&pod, &[], &config, context).err();
        assert_eq!(error, is_rejected.then(|| InjectionError::PodSecurity("baseline".to_owned())));
    }
}

#[test]
fn pod_overrides_namespace_and_chart_for_transparent_proxy() {
    let is_transparent = |chart: bool, namespace: Option<bool>, own: &str, account: &str| {
        let mut config = Config::for_tests();
        config.sidecar.transparent_proxy.enabled = chart;
        let spec = json!({"containers": [{"name": "app"}], "serviceAccountName": account});
        let pod = pod(&[("transparent-proxy", own)], &spec);
        let context = AdmissionContext { is_transparent: namespace, ..AdmissionContext::default() };
        let sidecar = sidecar(&pod, &[], &config, context).unwrap();
        let has_own_user = sidecar.container["securityContext"]["runAsUser"] == 5995;
        assert_eq!(sidecar.redirect.is_some(), has_own_user);
        assert_eq!(sidecar.annotations.is_empty(), !has_own_user);
        has_own_user
    };
    assert!(!is_transparent(false, None, "", "web") && is_transparent(true, None, "", "web"));
    assert!(!is_transparent(true, Some(false), "", "web"));
    assert!(is_transparent(false, Some(true), "", "web"));
    assert!(!is_transparent(true, Some(true), "false", "web"));
    assert!(is_transparent(true, Some(true), "", "default"));
    assert!(is_transparent(false, None, "true", "default"));
}

#[test]
fn rejects_invalid_transparent_proxy_settings() {
    let refused = |annotation: (&str, &str), spec: &Value| {
        let pod = pod(&[("transparent-proxy", "true"), annotation], spec);
        let refused = sidecar(&pod, &[], &Config::for_tests(), AdmissionContext::default());
        refused.unwrap_err().to_string()
    };
    for (name, value, expect) in [
        ("exclude-inbound-ports", "80,http", "inbound-ports: \"http\" is not a port number"),
        ("exclude-inbound-ports", "443=lb", "\"443=lb\" is not a port number, or a port with a"),
        ("exclude-outbound-ports", "0", "outbound-ports: \"0\" is not a port number"),
        ("exclude-outbound-cidrs", "fd00::/8,all", "cidrs: \"all\" is not a network"),
        ("exclude-outbound-cidrs", "10.0.0.0/33", "\"10.0.0.0/33\" is not a network"),
        ("exclude-uids", "root", "exclude-uids: \"root\" is not a numeric user ID"),
    ] {
        let name = format!("transparent-proxy-{name}");
        let error = refused((name.as_str(), value), &Value::Null);
        assert!(error.contains(expect), "{error:?} should contain {expect:?}");
    }
    for port in [15001, 15006] {
        let (text, expected) = (port.to_string(), format!("has port {port}"));
        assert!(
            refused(("prometheus-scrape-port", text.as_str()), &Value::Null).contains(&expected)
        );
        let spec = json!({"containers": [{"name": "app", "ports": [{"containerPort": port}]}]});
        assert!(refused(("service-tags", ""), &spec).contains(&expected));
    }
    let user = json!({"securityContext": {"runAsUser": 5995}});
    let error = refused(("service-tags", ""), &user);
    assert!(error.starts_with("container \"app\" runs as user 5995"), "{error}");
}

#[test]
fn rejects_more_exclusions_than_the_cni_plugin_accepts() {
    let ports: Vec<String> = (1..=201).map(|port| port.to_string()).collect();
    let ports = ports.join(",");
    let annotations = [
        ("transparent-proxy", "true"),
        ("transparent-proxy-exclude-outbound-ports", ports.as_str()),
    ];
    let mut config = Config::for_tests();
    inject_with_config(&annotations, &config).unwrap();
    config.sidecar.transparent_proxy.cni = true;
    let error = inject_with_config(&annotations, &config).unwrap_err();
    assert!(error.contains("201 entries exceed the CNI plugin's limit of 200"), "{error}");
}

#[test]
fn keeps_the_pods_unprivileged_port_sysctl_unless_it_blocks_a_sidecar_port() {
    let start = |name: &str, value: &str| {
        let spec = json!({"securityContext": {"sysctls": [{"name": name, "value": value}]}});
        let pod = pod(&[("prometheus-scrape-port", "90")], &spec);
        let sidecar = sidecar(&pod, &[], &Config::for_tests(), AdmissionContext::default());
        sidecar.map(|sidecar| sidecar.unprivileged_port_start).map_err(|error| error.to_string())
    };
    assert_eq!(start("net.ipv4.tcp_syncookies", "1"), Ok(Some(0)));
    assert_eq!(start("net.ipv4.ip_unprivileged_port_start", "90"), Ok(None));
    assert_eq!(start("net/ipv4/ip_unprivileged_port_start", "0"), Ok(None));
    let error = start("net.ipv4.ip_unprivileged_port_start", "91").unwrap_err();
    assert!(error.contains("to \"91\": set it to 90 or less"), "{error}");
}

#[test]
fn warns_about_ineffective_settings() {
    let config = r#"{"local_connect_timeout_ms": 5, "envoy_dogstatsd_url": "udp://x"}"#;
    let grace = "sidecar-proxy-lifecycle-shutdown-grace-period-seconds";
    let exclusion = ("transparent-proxy-exclude-uids", "0");
    let annotations = [("proxy-config-map", config), (grace, "60"), exclusion];
    let warnings = inject(&annotations).unwrap().warnings;
    let [uids, setting, seconds] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(uids.contains("exclude-uids has no effect without transparent-proxy"));
    assert!(setting.contains("\"envoy_dogstatsd_url\"") && seconds.contains("30 seconds"));
}

#[test]
fn warns_about_unsupported_upstream_targets() {
    let upstreams = "ledger:7001:dc2?mesh_gateway_mode=local,web.svc:81:9000,db:82,mail:83:dc2,\
                     cache:84:dc2?mesh_gateway_mode=none";
    let upstreams = lictor_api::upstream::parse(upstreams).unwrap();
    let (pod, config) = (pod(&[], &Value::Null), Config::for_tests());
    let warnings =
        sidecar(&pod, &upstreams, &config, AdmissionContext::default()).unwrap().warnings;
    let [port] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(port.starts_with("upstream web:") && port.contains("the service's default port"));
}

#[test]
fn keeps_prometheus_annotations_unless_merging() {
    let sidecar = |merging: &str| {
        let annotations = [("enable-metrics", "true"), ("enable-metrics-merging", merging)];
        let mut pod = pod(&annotations, &Value::Null);
        let pairs = pod.metadata.annotations.as_mut().unwrap();
        pairs.insert("prometheus.io/port".to_owned(), "9113".to_owned());
        super::sidecar(&pod, &[], &Config::for_tests(), AdmissionContext::default()).unwrap()
    };
    let apart = sidecar("false");
    assert!(apart.annotations.is_empty() && apart.warnings[0].contains("20200"));
    let merged = sidecar("true");
    let merge = env_value(&merged, "LICTOR_METRICS_MERGE").unwrap();
    assert_eq!(merge, "http://127.0.0.1:9113/metrics");
    assert!(merged.annotations.contains(&("prometheus.io/port".to_owned(), "20200".to_owned())));
}

#[test]
fn annotation_overrides_the_charts_hook_sources() {
    let mut config = Config::for_tests();
    let sources = |config: &Config, annotations: &[(&str, &str)]| {
        let sidecar = inject_with_config(annotations, config)?;
        let has_node = sidecar.container["env"].to_string().contains("status.hostIP");
        Ok::<_, String>((env_value(&sidecar, ENV_HOOK_SOURCES), has_node))
    };
    assert_eq!(sources(&config, &[]), Ok((None, false)));
    config.sidecar.hook_sources = vec![HookSource::Node];
    assert_eq!(sources(&config, &[]), Ok((Some("node".into()), true)));
    let own = sources(&config, &[("hook-sources", "10.0.0.0/8, node")]);
    assert_eq!(own, Ok((Some("10.0.0.0/8,node".into()), true)));
    for invalid in [("hook-sources", "nodes"), ("hook-sources", "node,"), ("hook-source", "node")] {
        assert!(sources(&config, &[invalid]).unwrap_err().contains("hook-source"), "{invalid:?}");
    }
}

#[test]
fn hook_sources_are_reported_if_the_hooks_are_not_relayed() {
    let mut config = Config::for_tests();
    config.sidecar.hook_sources = vec![HookSource::Node];
    let spec = json!({"containers": [{
        "name": "app",
        "ports": [{"containerPort": 8080}],
        "lifecycle": {"preStop": {"httpGet": {"port": 8080}}},
    }]});
    let warnings = |annotations: &[(&str, &str)]| {
        let injected = sidecar(&pod(annotations, &spec), &[], &config, AdmissionContext::default());
        injected.map(|it| it.warnings.concat()).map_err(|error| error.to_string())
    };
    let (own, transparent) = (("hook-sources", "node"), ("transparent-proxy", "true"));
    for direct in [&[][..], &[transparent, ("transparent-proxy-overwrite-probes", "false")]] {
        assert!(warnings(direct).unwrap().contains("connectInject.hookSources cannot restrict"));
        let refusal = warnings(&[direct, &[own]].concat()).unwrap_err();
        assert!(refusal.starts_with("hook-sources cannot restrict"), "{refusal}");
    }
    for relayed in [transparent, ("probe-localhost", "true")] {
        assert_eq!(warnings(&[relayed, own]), Ok(String::new()));
    }
}

#[test]
fn annotation_overrides_the_charts_choice_of_the_caller_address() {
    for (of_chart, of_pod, is_hidden) in [
        (true, None, false),
        (true, Some("false"), true),
        (false, None, true),
        (false, Some("true"), false),
    ] {
        let mut config = Config::for_tests();
        let transparent = &mut config.sidecar.transparent_proxy;
        (transparent.enabled, transparent.caller_address) = (true, of_chart);
        let annotation = of_pod.map(|value| (CALLER_ADDRESS_ANNOTATION, value));
        let sidecar = inject_with_config(annotation.as_slice(), &config).unwrap();
        assert_eq!(env_value(&sidecar, ENV_HIDE_CALLER_ADDRESS).is_some(), is_hidden);
    }
    let warnings = inject(&[(CALLER_ADDRESS_ANNOTATION, "true")]).unwrap().warnings;
    assert_eq!(
        warnings,
        ["transparent-proxy-caller-address has no effect without transparent-proxy"]
    );
}
