//! Tests of service naming and name ownership.

use serde_json::{Value, json};

use super::*;

fn pod(extra: Value) -> Pod {
    let mut pod = json!({
        "metadata": {"name": "web-7d4b9-x", "namespace": "shop", "labels": {"app": "web"}},
        "spec": {"serviceAccountName": "runner", "containers": [
            {"name": "app", "ports": [{"name": "http", "containerPort": 8080}]},
        ]},
    });
    json_patch::merge(&mut pod, &extra);
    serde_json::from_value(pod).unwrap()
}

fn service(name: &str, extra: Value) -> Service {
    let mut service = json!({
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]},
    });
    json_patch::merge(&mut service, &extra);
    serde_json::from_value(service).unwrap()
}

fn named(pod: &Pod, services: &[Service]) -> Name {
    name(pod, &selecting_services(pod, services.iter()), Naming::Plain)
}

#[test]
fn derives_service_name_from_first_available_source() {
    let web = [service("web", json!({}))];
    let annotated =
        |key: &str, value: &str| pod(json!({"metadata": {"annotations": {key: value}}}));
    let check = |pod: &Pod, services: &[Service], expect: &str| {
        assert_eq!(named(pod, services).service, expect);
    };
    check(&annotated("lictor.dev/connect-service", "pay"), &web, "pay");
    check(&annotated("consul.hashicorp.com/kubernetes-service", "other"), &web, "other");
    check(&pod(json!({})), &web, "web");
    check(&pod(json!({})), &[], "runner");
    let pod = |mut extra: Value| {
        extra["spec"] = json!({"serviceAccountName": "default"});
        pod(extra)
    };
    check(
        &pod(json!({"metadata": {"labels": {"app.kubernetes.io/name": "x"}}})),
        &[],
        "default.shop",
    );
    let empty = json!({"metadata": {"annotations": {"lictor.dev/connect-service": ""}}});
    check(&pod(empty), &[], "default.shop");
}

#[test]
fn ignored_or_non_matching_services_do_not_name_pod() {
    for extra in [
        json!({"metadata": {"labels": {"consul.hashicorp.com/service-ignore": "true"}}}),
        json!({"metadata": {"namespace": "other"}}),
        json!({"spec": {"selector": {"tier": "front"}}}),
        json!({"spec": {"selector": null}}),
    ] {
        let services = [service("web", extra.clone())];
        assert_eq!(named(&pod(json!({})), &services).kubernetes_service, None, "{extra}");
    }
}

#[test]
fn prefers_service_account_name_without_service() {
    let owned = |kind: &str, name: &str, account: &str| {
        let owner = json!({
            "apiVersion": "v1", "uid": "u", "controller": true, "kind": kind, "name": name,
        });
        let labels = json!({"app.kubernetes.io/name": "suite"});
        let metadata = json!({"ownerReferences": [owner], "labels": labels});
        named(&pod(json!({"metadata": metadata, "spec": {"serviceAccountName": account}})), &[])
    };
    let check = |kind, name, account, expect: &str| {
        assert_eq!(owned(kind, name, account).service, expect, "{kind} {name} of {account}");
    };
    check("Job", "backup-29934126", "backup", "backup");
    check("Job", "shop-migrate", "shop", "shop");
    check("StatefulSet", "db", "db", "db");
    check("StatefulSet", "db", "default", "default.shop");
}

#[test]
fn ranks_services_by_account_then_cluster_ip() {
    let headless = |name: &str| service(name, json!({"spec": {"clusterIP": "None"}}));
    let with_address = |name: &str| service(name, json!({"spec": {"clusterIP": "10.96.0.1"}}));
    let services = [headless("app-headless"), with_address("app-http"), with_address("runner")];
    let chosen = named(&pod(json!({})), &services);
    assert_eq!((chosen.service.as_str(), chosen.ambiguous), ("runner", vec![]));
    let chosen = named(&pod(json!({})), &services[..2]);
    assert_eq!((chosen.service.as_str(), chosen.ambiguous), ("app-http", vec![]));
}

#[test]
fn ranks_services_by_annotated_port_then_name() {
    let services = [
        service("zeta", json!({"spec": {"ports": [{"port": 80, "targetPort": "http"}]}})),
        service("alpha", json!({"spec": {"ports": [{"port": 81, "targetPort": 9000}]}})),
    ];
    let plain = named(&pod(json!({})), &services);
    assert_eq!((plain.service.as_str(), plain.ambiguous.len()), ("alpha", 2));
    let annotations =
        json!({"metadata": {"annotations": {"lictor.dev/connect-service-port": "http,9000"}}});
    assert_eq!(named(&pod(annotations), &services).service, "zeta");
}

#[test]
fn adding_service_does_not_rename_pods() {
    let created = |name: &str, day: u8, address: &str| {
        let time = format!("2026-01-{day:02}T00:00:00Z");
        let metadata = json!({"creationTimestamp": time});
        service(name, json!({"metadata": metadata, "spec": {"clusterIP": address}}))
    };
    let services = ["front", "front-canary"].map(|name| created(name, 1, "10.96.0.1"));
    let services = [&services[..], &[created("a-public", 2, "10.96.0.2")]].concat();
    assert_eq!(named(&pod(json!({})), &services).service, "front");
    // Recreating a Service does not rename the pod either.
    let labeled = pod(json!({"metadata": {"labels": {"app.kubernetes.io/name": "web"}}}));
    let services = [created("a-public", 1, "10.96.0.1"), created("web", 2, "None")];
    let chosen = named(&labeled, &services);
    assert_eq!((chosen.service.as_str(), chosen.ambiguous), ("web", vec![]));
}

fn check_pod_claim(pod: &Pod, services: &[Service], owners: &Owners) -> Result<(), ClaimError> {
    let selecting = selecting_services(pod, services.iter());
    let naming = Naming::Plain;
    check_claim(pod, &name(pod, &selecting, naming), &selecting, owners, naming)
}

fn owners_with_web_owner(namespace: &str) -> Owners {
    Owners::from([("web".to_owned(), namespace.to_owned())])
}

fn pod_with_account(account: &str) -> Pod {
    pod(json!({
        "metadata": {"annotations": {"lictor.dev/connect-service": account}},
        "spec": {"serviceAccountName": account},
    }))
}

#[test]
fn pod_may_use_name_of_its_service_account() {
    assert_eq!(check_pod_claim(&pod_with_account("web"), &[], &Owners::new()), Ok(()));
    assert_eq!(
        check_pod_claim(&pod_with_account("web"), &[], &owners_with_web_owner("shop")),
        Ok(())
    );
}

#[test]
fn rejects_name_owned_by_other_namespace() {
    let services = [service("web", json!({}))];
    for (pod, services) in [(pod_with_account("web"), &[][..]), (pod(json!({})), &services[..])] {
        let refused = check_pod_claim(&pod, services, &owners_with_web_owner("bank")).unwrap_err();
        assert!(matches!(refused, ClaimError::NotOwned(_)), "{refused}");
        let text = refused.to_string();
        assert!(text.starts_with("service name \"web\" belongs to namespace \"bank\": "), "{text}");
        assert!(text.contains("annotation connect-service"), "the fix is named: {text}");
        assert!(text.ends_with("lictor claims set web shop"), "{text}");
    }
}

#[test]
fn rejects_service_name_owned_outside_kubernetes() {
    let refused =
        check_pod_claim(&pod_with_account("web"), &[], &owners_with_web_owner(claim::MACHINES))
            .unwrap_err();
    let text = refused.to_string();
    assert!(text.starts_with("service name \"web\" belongs to machines"), "{text}");
    assert!(text.ends_with("lictor claims set web shop"), "{text}");
    let owners = Owners::from([("consul".to_owned(), claim::MACHINES.to_owned())]);
    let refused =
        check_pod_claim(&pod_with_account("consul"), &[], &owners).unwrap_err().to_string();
    assert!(refused.starts_with("service name \"consul\" belongs to the servers"), "{refused}");
}

#[test]
fn only_its_own_namespace_gets_a_fallback_name() {
    let unnamed = pod(json!({"spec": {"serviceAccountName": "default"}}));
    assert_eq!(check_pod_claim(&unnamed, &[], &Owners::new()), Ok(()));
    let impostor = pod_with_account("default.bank");
    let refusal = Err(ClaimError::ForeignFallback("default.bank".to_owned()));
    assert_eq!(check_pod_claim(&impostor, &[], &Owners::new()), refusal);
    let stored = Owners::from([("default.bank".to_owned(), "shop".to_owned())]);
    assert_eq!(check_pod_claim(&impostor, &[], &stored), Ok(()), "an existing claim stays");
}

#[test]
fn default_service_account_grants_no_service_name() {
    let named = pod(json!({
        "metadata": {"annotations": {"lictor.dev/connect-service": "default"}},
        "spec": {"serviceAccountName": null},
    }));
    assert_eq!(check_pod_claim(&named, &[], &Owners::new()), Err(ClaimError::DefaultAccount));
    let services = [service("default", json!({}))];
    assert_eq!(check_pod_claim(&named, &services, &Owners::new()), Ok(()), "a Service grants it");
}

#[test]
fn pod_may_use_name_of_service_that_selects_it() {
    let services = [service("web", json!({}))];
    assert_eq!(check_pod_claim(&pod(json!({})), &services, &Owners::new()), Ok(()));
    assert_eq!(check_pod_claim(&pod(json!({})), &services, &owners_with_web_owner("shop")), Ok(()));
}

#[test]
fn annotation_alone_grants_no_service_name() {
    let stranger =
        pod(json!({"metadata": {"annotations": {"lictor.dev/connect-service": "payments"}}}));
    let services = [service("web", json!({}))];
    let refused = check_pod_claim(&stranger, &services, &Owners::new()).unwrap_err();
    for part in ["\"payments\"", "\"runner\"", "\"shop\""] {
        assert!(refused.to_string().contains(part), "{refused}");
    }
}

/// Returns a Service `web` created in `namespace` on the given day of January.
fn created(namespace: &str, day: u8, uid: &str) -> Arc<Service> {
    let metadata = json!({
        "namespace": namespace, "uid": uid, "creationTimestamp": format!("2026-01-{day:02}T00:00:00Z"),
    });
    Arc::new(service("web", json!({"metadata": metadata})))
}

/// Computes the namespace that owns each service name from the Services alone, without stored
/// ownership records.
fn owners_without_claims(services: &[Arc<Service>]) -> Owners {
    compute_owners(&[], &BTreeSet::new(), [], services, Naming::Plain)
}

#[test]
fn unowned_name_goes_to_namespace_with_oldest_service() {
    let check = |services: &[Arc<Service>], expect: &str| {
        assert_eq!(owners_without_claims(services), owners_with_web_owner(expect));
    };
    check(&[created("bank", 2, "a"), created("shop", 1, "b")], "shop");
    check(&[created("shop", 1, "b"), created("bank", 2, "a")], "shop");
    check(&[created("shop", 1, "b"), created("bank", 1, "a")], "bank");
}

#[test]
fn ignored_and_selectorless_services_own_no_name() {
    for extra in [
        json!({"metadata": {"labels": {"lictor.dev/service-ignore": "true"}}}),
        json!({"spec": {"selector": null, "type": "ExternalName", "externalName": "web.bank"}}),
    ] {
        let services = [Arc::new(service("web", extra.clone()))];
        assert_eq!(owners_without_claims(&services), Owners::new(), "{extra}");
    }
    let mut bare = service("web", json!({}));
    bare.spec.as_mut().unwrap().selector = Some(BTreeMap::new());
    assert_eq!(owners_without_claims(&[Arc::new(bare)]), Owners::new(), "an empty selector");
}

#[test]
fn recorded_name_owner_overrides_service_in_other_namespace() {
    let (foreign, naming) = ([created("bank", 1, "a")], Naming::Plain);
    let (service, namespace) = ("web".to_owned(), "shop".to_owned());
    let claims = [Claim { service, namespace, ..Claim::default() }];
    let owners = compute_owners(&claims, &BTreeSet::new(), [], &foreign, naming);
    assert_eq!(owners, owners_with_web_owner("shop"));
    assert_eq!(new_claims(&claims, &owners, &foreign, naming), []);
    let [made] = &new_claims(&[], &owners_with_web_owner("bank"), &foreign, naming)[..] else {
        panic!()
    };
    assert_eq!((made.namespace.as_str(), made.by), ("bank", ClaimedBy::Service));
}

#[test]
fn limits_names_per_namespace() {
    let mut many: Owners = (0..MAX_NAMES).map(|n| (format!("n{n}"), "shop".to_owned())).collect();
    let refused = ClaimError::TooMany("shop".to_owned());
    assert_eq!(check_pod_claim(&pod_with_account("web"), &[], &many), Err(refused));
    many.insert("web".to_owned(), "shop".to_owned());
    assert_eq!(
        check_pod_claim(&pod_with_account("web"), &[], &many),
        Ok(()),
        "an owned name is exempt from the limit"
    );
}

#[test]
fn ownership_is_case_insensitive() {
    let shouting = pod(json!({"metadata": {"annotations": {"lictor.dev/connect-service": "WEB"}}}));
    let refused =
        check_pod_claim(&shouting, &[service("web", json!({}))], &owners_with_web_owner("bank"))
            .unwrap_err();
    assert!(matches!(refused, ClaimError::NotOwned(_)), "{refused}");
}

#[test]
fn supports_namespace_suffix() {
    let naming = Naming::WithNamespace;
    let services = [created("bank", 1, "a"), created("shop", 2, "b")];
    let owners = compute_owners(&[], &BTreeSet::new(), [], &services, naming);
    let expected = [("web-bank", "bank"), ("web-shop", "shop")];
    assert_eq!(owners, expected.map(|(name, owner)| (name.to_owned(), owner.to_owned())).into());
    let check = |pod: &Pod, expect: &str| {
        let selecting = selecting_services(pod, services.iter().map(AsRef::as_ref));
        let name = name(pod, &selecting, naming);
        assert_eq!(name.service, expect);
        check_claim(pod, &name, &selecting, &owners, naming)
    };
    assert_eq!(check(&pod(json!({})), "web-shop"), Ok(()));
    let annotation = json!({"lictor.dev/kubernetes-service": "web"});
    let chosen = pod(json!({"metadata": {"annotations": annotation}}));
    assert_eq!(check(&chosen, "web-shop"), Ok(()));
    let unselected = pod(json!({"metadata": {"labels": {"app": "job"}}}));
    assert_eq!(check(&unselected, "runner-shop"), Ok(()));
    let related = related_service_names(&unselected, Some("web-shop"), naming);
    assert_eq!(related, BTreeSet::from(["runner", "web", "web-shop"]));
    // A name from an annotation gets no suffix, but the pod must still qualify for it.
    assert_eq!(check(&pod_with_account("web"), "web"), Ok(()));
    let other =
        pod(json!({"metadata": {"annotations": {"lictor.dev/connect-service": "web-bank"}}}));
    assert!(matches!(check(&other, "web-bank"), Err(ClaimError::NotOwned(_))));
}
