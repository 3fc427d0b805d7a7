//! Tests of identity-only pods, and of the settings that are stored with each proxy.

use lictor_api::{
    types::{config_entry::ConfigEntry, kubernetes::is_identity_only},
    wire,
};

use super::*;
use crate::catalog::plan::InstanceSummary;

/// Returns a pod with the ServiceAccount `web` that the Service `web` does not select.
fn unselected_pod(kind: &str, workload: &str, extra: Value) -> Arc<Pod> {
    let owner =
        json!({"apiVersion": "v1", "uid": "u", "controller": true, "kind": kind, "name": workload});
    let mut patch = json!({
        "metadata": {"labels": {"app": "other"}, "ownerReferences": [owner]},
        "spec": {"serviceAccountName": "web"},
    });
    json_patch::merge(&mut patch, &extra);
    pod("x", "shop", patch)
}

/// Returns the pod's service name, and whether the pod is registered as identity-only.
fn name_and_is_identity_only(desired: DesiredState) -> (String, bool) {
    assert_eq!(desired.notices, []);
    let DesiredInstances::Instances(instances) = desired.wanted else { panic!("not registered") };
    let proxy = instances.last().unwrap();
    let is_only_proxy = is_identity_only(&proxy.service);
    assert_eq!(instances.len(), if is_only_proxy { 1 } else { 2 });
    assert_eq!(proxy.check.status == CheckStatus::Critical, is_only_proxy);
    (proxy.service.proxy.destination_service_name.clone(), is_only_proxy)
}

fn proxy_settings(desired: DesiredState) -> Vec<PodSettings> {
    let DesiredInstances::Instances(instances) = desired.wanted else { panic!("not registered") };
    instances.iter().filter_map(|instance| PodSettings::of(&instance.service)).collect()
}

#[test]
fn unselected_pod_is_an_instance_only_under_its_own_name_and_without_a_service() {
    let labeled = json!({"metadata": {"labels": {"app.kubernetes.io/name": "web"}}});
    let annotated = json!({"metadata": {"annotations": {"lictor.dev/connect-service": "web"}}});
    let mut worker = labeled.clone();
    worker["spec"] = json!({"containers": [{"name": "app"}]});
    for (kind, workload, extra, expected) in [
        ("StatefulSet", "web", json!({}), false),
        ("StatefulSet", "web-v2", labeled, false),
        ("StatefulSet", "web-v2", annotated.clone(), false),
        ("StatefulSet", "mailer", json!({}), true),
        ("StatefulSet", "mailer", worker, true),
        ("Job", "web-migrate", json!({}), true),
        ("Job", "web-migrate", annotated, true),
        ("Job", "web", json!({}), true),
    ] {
        let pod = unselected_pod(kind, workload, extra.clone());
        let register_with = |services: &[Arc<Service>]| {
            name_and_is_identity_only(desired_with_services(&pod, None, services))
        };
        assert_eq!(register_with(&[]), ("web".to_owned(), expected), "{kind} {workload} {extra}");
        assert_eq!(
            register_with(&[service("shop")]),
            ("web".to_owned(), true),
            "{kind} {workload} {extra}"
        );
    }
}

#[test]
fn deselected_pod_keeps_its_name_while_its_namespace_owns_it() {
    let annotation = json!({"lictor.dev/connect-service": "web"});
    for (account, annotations) in
        [("default", json!({})), ("runner", json!({})), ("default", annotation)]
    {
        let extra = json!({
            "metadata": {"annotations": annotations}, "spec": {"serviceAccountName": account},
        });
        let pod = unselected_pod("StatefulSet", "blue", extra);
        let mut desired = desired_with_services(&pod, Some("web"), &[service("shop")]);
        let warning = desired.notices.pop().map(|notice| notice.reason);
        assert_eq!(warning, (account == "runner").then_some("ServiceNameChanges"));
        assert_eq!(name_and_is_identity_only(desired), ("web".to_owned(), true), "{account}");
        let desired = desired_with_services(&pod, Some("web"), &[service("bank")]);
        assert!(!desired.services.contains(&"web".to_owned()), "{account}");
        assert!(!matches!(desired.wanted, DesiredInstances::Same(_)), "{account}");
    }
}

#[test]
fn new_service_renames_only_a_pod_that_has_not_started() {
    let pod = |phase: &str| pod("worker-0", "shop", json!({"status": {"phase": phase}}));
    let services = [service("shop")];
    let with_owner = |pod: &Pod| {
        let services: Vec<&Service> = services.iter().map(AsRef::as_ref).collect();
        let mut owners = Owners::from([("runner".to_owned(), "shop".to_owned())]);
        desired_state(pod, Some("runner"), context(&services, &BTreeSet::new()), &mut owners)
    };
    assert_eq!(name_and_is_identity_only(with_owner(&pod("Pending"))), ("web".to_owned(), false));
    let mut desired = with_owner(&pod("Running"));
    let note = desired.notices.pop().unwrap().note;
    assert!(note.contains("its replacement will make its calls as \"web\""), "{note}");
    assert!(note.ends_with("lictor.dev/connect-service: \"runner\" to the pod template"), "{note}");
    // The Service `web` must not make the pod an instance of `runner`.
    assert_eq!(name_and_is_identity_only(desired), ("runner".to_owned(), true));
}

#[test]
fn http_service_registers_its_http_port_and_the_declared_protocols() {
    let mut web = serde_json::to_value(&*service("shop")).unwrap();
    web["spec"]["ports"] =
        json!([{"port": 6379}, {"port": 80, "targetPort": "http", "appProtocol": "http"}]);
    let web: Service = serde_json::from_value(web).unwrap();
    for (protocol, default_port) in [("http", 8080), ("tcp", 6379)] {
        let mut protocols = ServiceProtocols::default();
        let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
        protocols.record(&ConfigEntry::read(entry).unwrap());
        let (services, nodes) = ([&web], BTreeSet::new());
        let context = PodContext { protocols: Some(&protocols), ..context(&services, &nodes) };
        let pod = pod("web-0", "shop", json!({}));
        let [_, proxy] = instances(desired_state(&pod, None, context, &mut Owners::new()));
        assert_eq!(proxy.service.proxy.local_service_port, default_port);
        assert_eq!(proxy.service.proxy.config[PORT_PROTOCOLS_KEY], json!({"8080": "http"}));
    }
}

#[test]
fn deselected_pod_with_an_invalid_edit_gets_no_traffic() {
    let extra = json!({"metadata": {"annotations": {"lictor.dev/connect-service-port": "nosuch"}}});
    let pod = unselected_pod("StatefulSet", "web", extra);
    let desired = desired_with_default_services(&pod, Some("web"));
    assert_eq!(desired.wanted, DesiredInstances::Same(CheckStatus::Critical));
}

#[test]
fn settings_list_the_ports_of_all_selecting_services() {
    let extra = json!({
        "metadata": {"annotations": {
            "lictor.dev/connect-service-port": "7000", "prometheus.io/port": "9102",
        }},
        "spec": {"initContainers": [{"name": "lictor-redirect"}]},
        "status": {"podIPs": [{"ip": "10.0.0.7"}, {"ip": "fd00::7"}]},
    });
    let ignored: Service = serde_json::from_value(json!({
        "metadata": {
            "name": "stats", "namespace": "shop", "labels": {"lictor.dev/service-ignore": "true"},
        },
        "spec": {
            "selector": {"app": "web"}, "ports": [{"port": 9090}, {"port": 53, "protocol": "UDP"}],
        },
    }))
    .unwrap();
    let (web, nodes) = (service("shop"), BTreeSet::new());
    let services = [&*web, &ignored];
    let context = PodContext { zone: "eu-1", ..context(&services, &nodes) };
    let desired = desired_state(&pod("web-0", "shop", extra), None, context, &mut Owners::new());
    let expected = PodSettings {
        transparent: true,
        second_address: Some("fd00::7".parse().unwrap()),
        node: "k0".to_owned(),
        zone: "eu-1".to_owned(),
        service_ports: vec![7000, 8080, 9090],
        foreign_ports: Vec::new(),
        own_ports: vec![7000, 8080],
        auxiliary_ports: vec![9102],
        ..PodSettings::default()
    };
    assert_eq!(proxy_settings(desired), [expected]);
}

#[test]
fn settings_have_the_annotated_port_ranges() {
    let (web, nodes) = (service("shop"), BTreeSet::new());
    for (text, expected) in [("4369, 9100-9200", vec![(4369, 4369), (9100, 9200)]), ("1-", vec![])]
    {
        let mut pod = pod("web-0", "shop", json!({}));
        let annotations =
            std::sync::Arc::make_mut(&mut pod).metadata.annotations.get_or_insert_default();
        annotations.insert("lictor.dev/inbound-port-ranges".to_owned(), text.to_owned());
        let desired = desired_state(&pod, None, context(&[&*web], &nodes), &mut Owners::new());
        assert_eq!(proxy_settings(desired)[0].port_ranges, expected);
    }
}

#[test]
fn each_proxy_of_a_multi_service_pod_excludes_the_other_ports() {
    let (pod, services) = multi_service_pod(json!({}));
    let found = proxy_settings(desired_with_services(&pod, None, &services));
    let ports: Vec<_> =
        found.into_iter().map(|one| (one.service_ports, one.foreign_ports)).collect();
    assert_eq!(ports, [(vec![8080], vec![9090]), (vec![9090], vec![8080])]);
}

#[test]
fn summary_is_equal_after_the_servers_decode_the_registration() {
    let [_, proxy] =
        instances(desired_with_default_services(&pod("web-0", "shop", json!({})), None));
    let service = wire::from_slice(&serde_json::to_vec(&proxy.service).unwrap()).unwrap();
    let decoded = Instance { service, check: proxy.check.clone() };
    assert_eq!(InstanceSummary::of(&decoded), InstanceSummary::of(&proxy));
}

#[test]
fn selected_pod_without_the_named_target_port_is_identity_only() {
    let mut named = serde_json::to_value(&*service("shop")).unwrap();
    named["spec"]["ports"] = json!([{"port": 80, "targetPort": "public"}]);
    let named = [Arc::new(serde_json::from_value::<Service>(named).unwrap())];
    let selected = json!({"metadata": {"labels": {"app": "web"}}});
    let mut worker = selected.clone();
    worker["spec"] = json!({"containers": [{"name": "app"}]});
    for (kind, extra, expected) in [
        ("Job", &selected, None),
        ("StatefulSet", &worker, None),
        ("StatefulSet", &selected, Some("NoPort")),
    ] {
        let pod = unselected_pod(kind, "other", extra.clone());
        let mut desired = desired_with_services(&pod, None, &named);
        assert_eq!(desired.notices.pop().map(|notice| notice.reason), expected, "{kind} {extra}");
        assert_eq!(proxy_default_port(&desired), 0);
        assert_eq!(name_and_is_identity_only(desired), ("web".to_owned(), true), "{kind} {extra}");
    }
    // Kubernetes makes a Job an endpoint if the target port is a number.
    let job = unselected_pod("Job", "other", worker);
    assert_eq!(
        name_and_is_identity_only(desired_with_default_services(&job, None)),
        ("web".to_owned(), false)
    );
}

fn proxy_default_port(desired: &DesiredState) -> u16 {
    let DesiredInstances::Instances(instances) = &desired.wanted else { panic!("not registered") };
    instances.last().unwrap().service.proxy.local_service_port
}

#[test]
fn new_identity_only_pod_has_a_default_port_only_by_annotation() {
    let annotated =
        json!({"metadata": {"annotations": {"lictor.dev/connect-service-port": "http"}}});
    for (extra, expected) in [(json!({}), 0), (annotated, 8080)] {
        let pod = unselected_pod("Job", "web-migrate", extra);
        assert_eq!(proxy_default_port(&desired_with_default_services(&pod, None)), expected);
    }
}

#[test]
fn pod_without_a_name_has_the_fallback_until_a_service_selects_it() {
    let default_account = json!({"spec": {"serviceAccountName": "default"}});
    let (fallback, nodes) = ("default.bank", BTreeSet::new());
    let pod = pod("web-0", "bank", default_account);
    let desired = |services: &[&Service], registered, web_owner: &str| {
        let owners = [("web", web_owner), (fallback, "bank")];
        let mut owners = owners.map(|(name, owner)| (name.to_owned(), owner.to_owned())).into();
        desired_state(&pod, registered, context(services, &nodes), &mut owners)
    };
    let (web, name) = (service("bank"), name_and_is_identity_only);
    assert_eq!(name(desired(&[], None, "bank")), (fallback.to_owned(), true));
    assert_eq!(name(desired(&[&web], Some(fallback), "bank")), ("web".to_owned(), false));
    // The Service has another namespace's name, so the pod gets a stand-in.
    let mut refused = desired(&[&web], Some(fallback), "shop");
    let notice = refused.notices.pop().unwrap();
    assert_eq!(notice.reason, "ServiceNameTaken");
    assert!(notice.note.ends_with("this pod has the name \"web.bank\""), "{notice:?}");
    assert_eq!(name(refused), ("web.bank".to_owned(), false));
    assert_eq!(name(desired(&[&web], Some("web.bank"), "bank")), ("web".to_owned(), false));
}
