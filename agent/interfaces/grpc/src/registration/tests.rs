use lictor_api::{
    types::{claim::Claim, config_entry::ConfigEntry},
    wire,
};
use lictor_core::{
    fsm::{self, ClaimCommand, ClusterCommand, Command, ConfigEntryCommand},
    state::watch::ChangedTopics,
};
use serde_json::{Value, json};

use super::*;

/// Returns the pod under test: `shop/web-0`, an instance of `web`.
fn identity() -> (Identity, Pod) {
    let pod = Pod { name: "web-0".to_owned(), uid: "u-1".to_owned() };
    let identity = Identity {
        namespace: "shop".to_owned(),
        service_account: "web-account".to_owned(),
        pod: Some(pod.clone()),
    };
    (identity, pod)
}

/// Makes a Kubernetes namespace the owner of a service name.
fn set_claim(state: &mut State, service: &str, namespace: &str) {
    let (service, namespace) = (service.to_owned(), namespace.to_owned());
    let claim = Claim { service, namespace, ..Claim::default() };
    let (index, command) = (state.index + 1, Command::Claim(ClaimCommand::Set(claim)));
    fsm::apply(state, index, command, &mut ChangedTopics::default());
}

/// Returns a state in which the pod's namespace owns every service name in these tests, so that no
/// entry is rejected because of its name.
fn state_with_claims() -> State {
    let mut state = State::default();
    for service in ["payments", "public", "shop", "web"] {
        set_claim(&mut state, service, "shop");
    }
    state
}

/// Writes a registration directly to the state, bypassing validation and authorization.
fn register(state: &mut State, registration: &Value) {
    let request = wire::from_slice(registration.to_string().as_bytes()).unwrap();
    let index = state.index + 1;
    let command = Command::Register(Box::new(request));
    fsm::apply(state, index, command, &mut ChangedTopics::default());
}

/// Returns the operator's registration of the pod as an instance of `service`.
pub(crate) fn instance(service: &str) -> Value {
    json!({
        "Node": "n1-virtual", "Address": "10.0.0.1", "NodeMeta": {"synthetic-node": "true"},
        "Service": {
            "ID": format!("web-0-{service}"), "Service": service, "Port": 8080,
            "Meta": {
                "pod-uid": "u-1", "pod-name": "web-0", "k8s-namespace": "shop",
                "managed-by": "lictor-operator",
            },
        },
    })
}

/// Returns the registration of the sidecar for [`instance`].
pub(crate) fn proxy(service: &str) -> Value {
    let mut proxy = instance(service);
    let row = &mut proxy["Service"];
    row["Kind"] = json!("connect-proxy");
    row["ID"] = json!(format!("web-0-{service}-sidecar-proxy"));
    row["Service"] = json!(format!("{service}-sidecar-proxy"));
    row["Proxy"] = json!({
        "DestinationServiceName": service,
        "DestinationServiceID": format!("web-0-{service}"),
    });
    proxy
}

/// Returns the only registration of a pod that has the identity `service` but no instance.
fn identity_only_proxy(service: &str) -> Value {
    replace_field(proxy(service), "/Service/Proxy/DestinationServiceID", json!(""))
}

/// Replaces the value at a JSON pointer.
fn replace_field(mut registration: Value, pointer: &str, value: Value) -> Value {
    *registration.pointer_mut(pointer).unwrap() = value;
    registration
}

/// Looks up the test pod's registrations. Returns the service name that `Sign` would use, the proxy
/// ID that `Watch` would use, and the ignored catalog entries with the reason for each.
fn found(state: &State) -> (Option<String>, Option<String>, Vec<(String, &'static str)>) {
    let (identity, pod) = identity();
    let owner = PodRegistrations::new(&identity, &pod);
    let instance = owner.service_name(state, "payments");
    let proxy = owner.proxy(state, None).map(|(_, found)| found.id.to_string());
    let mismatches =
        owner.mismatches(state).map(|(row, reason)| (row.service.id.to_string(), reason));
    (instance, proxy, mismatches.collect())
}

/// Returns forged registrations that have the pod's UID, each with its expected mismatch reason.
fn forged_registrations() -> Vec<(Value, &'static str)> {
    let named = |node: &str| replace_field(instance("payments"), "/Node", json!(node));
    let ordinary = |node: &str| replace_field(named(node), "/NodeMeta", json!({}));
    let meta = |key: &str, value: &str| {
        replace_field(named("a-virtual"), &format!("/Service/Meta/{key}"), json!(value))
    };
    let mut gateway = named("a-virtual");
    gateway["Service"]["Kind"] = json!("terminating-gateway");
    let elsewhere = |key: &str, value: &str| {
        let row = replace_field(proxy("web"), &format!("/Service/Proxy/{key}"), json!(value));
        replace_field(row, "/Service/ID", json!("a-proxy"))
    };
    let without_instance = replace_field(proxy("web"), "/Node", json!("a-virtual"));
    let identity_only = |pointer: &str, value: Value| {
        let row = replace_field(identity_only_proxy("payments"), "/Node", json!("a-virtual"));
        replace_field(row, pointer, value)
    };
    vec![
        (identity_only("/NodeMeta", json!({})), "synthetic-node"),
        (identity_only("/Service/Meta/managed-by", json!("somebody")), "managed-by"),
        (identity_only("/Service/Meta/k8s-namespace", json!("evil")), "k8s-namespace"),
        (identity_only("/Service/Meta/pod-name", json!("evil-1")), "pod-name"),
        (identity_only("/Service/Proxy/DestinationServiceName", json!("unclaimed")), "claim"),
        (ordinary("agent-one"), "synthetic-node"),
        (ordinary("z-agent"), "synthetic-node"),
        (meta("managed-by", "somebody"), "managed-by"),
        (meta("k8s-namespace", "evil"), "k8s-namespace"),
        (meta("pod-name", "evil-1"), "pod-name"),
        (gateway, "account"),
        (elsewhere("DestinationServiceName", "public"), "destination"),
        (elsewhere("DestinationServiceID", "public-1"), "destination"),
        (elsewhere("DestinationServiceID", "web-0-web-sidecar-proxy"), "destination"),
        (without_instance, "destination"),
    ]
}

#[test]
fn pod_uid_alone_grants_no_identity() {
    for (forged, reason) in forged_registrations() {
        let mut state = state_with_claims();
        register(&mut state, &forged);
        let id = forged["Service"]["ID"].as_str().unwrap().to_owned();
        assert_eq!(found(&state), (None, None, vec![(id, reason)]), "{forged}");
    }
}

#[test]
fn forged_entry_never_overrides_real_registration() {
    for (forged, reason) in forged_registrations() {
        for is_first in [true, false] {
            let mut state = state_with_claims();
            if is_first {
                register(&mut state, &forged);
            }
            register(&mut state, &instance("web"));
            register(&mut state, &proxy("web"));
            if !is_first {
                register(&mut state, &forged);
            }
            let (instance, proxy, mismatches) = found(&state);
            assert_eq!(instance.as_deref(), Some("web"), "{forged}");
            assert_eq!(proxy.as_deref(), Some("web-0-web-sidecar-proxy"), "{forged}");
            assert_eq!(mismatches.len(), 1, "{forged}");
            assert_eq!(mismatches[0].1, reason, "{forged}");
        }
    }
}

#[test]
fn identity_requires_claim_on_service_name() {
    let mut state = State::default();
    register(&mut state, &instance("web"));
    register(&mut state, &proxy("web"));
    let refused = ["web-0-web", "web-0-web-sidecar-proxy"].map(|id| (id.to_owned(), "claim"));
    assert_eq!(found(&state), (None, None, refused.to_vec()), "the name is unclaimed");
    set_claim(&mut state, "Web", "bank");
    assert_eq!(found(&state), (None, None, refused.to_vec()));
    set_claim(&mut state, "web", "shop");
    assert_eq!(found(&state).0.as_deref(), Some("web"));
}

#[test]
fn identity_only_proxy_grants_identity_and_stream() {
    let mut state = state_with_claims();
    register(&mut state, &identity_only_proxy("web"));
    let granted = (Some("web".to_owned()), Some("web-0-web-sidecar-proxy".to_owned()), Vec::new());
    assert_eq!(found(&state), granted);
}

#[test]
fn stream_follows_pod_that_gains_and_loses_its_instance() {
    let mut state = state_with_claims();
    register(&mut state, &identity_only_proxy("web"));
    let (identity, pod) = identity();
    let owner = PodRegistrations::new(&identity, &pod);
    let (node, first) = owner.proxy(&state, None).unwrap();
    let destination_id = |state: &State| {
        assert_eq!(owner.service_name(state, "").as_deref(), Some("web"));
        owner.follow(state, &node, &first).unwrap().1.proxy.destination_service_id.clone()
    };
    register(&mut state, &instance("web"));
    register(&mut state, &proxy("web"));
    assert_eq!(destination_id(&state), "web-0-web");

    register(&mut state, &identity_only_proxy("web"));
    let removal = json!({"Node": "n1-virtual", "ServiceID": "web-0-web"});
    let (index, removal) = (state.index + 1, wire::from_value(removal).unwrap());
    fsm::apply(&mut state, index, Command::Deregister(removal), &mut ChangedTopics::default());
    assert_eq!(destination_id(&state), "");
}

#[test]
fn multi_service_pod_gets_only_requested_proxy() {
    let mut state = state_with_claims();
    for service in ["web", "shop"] {
        register(&mut state, &instance(service));
        register(&mut state, &proxy(service));
    }
    let (identity, pod) = identity();
    let found = |service| {
        let found = PodRegistrations::new(&identity, &pod).proxy(&state, Some(service));
        found.map(|(_, proxy)| proxy.id.to_string())
    };
    assert_eq!(found("web").as_deref(), Some("web-0-web-sidecar-proxy"));
    assert_eq!(found("shop").as_deref(), Some("web-0-shop-sidecar-proxy"));
    assert_eq!(
        found("payments"),
        None,
        "the namespace owns the name, but the pod has no such proxy"
    );
}

#[test]
fn newest_instance_wins_regardless_of_node_order() {
    for nodes in [["a-virtual", "b-virtual"], ["b-virtual", "a-virtual"]] {
        let mut state = state_with_claims();
        for (node, service) in nodes.into_iter().zip(["web", "shop"]) {
            register(&mut state, &replace_field(instance(service), "/Node", json!(node)));
            register(&mut state, &replace_field(proxy(service), "/Node", json!(node)));
        }
        let newest =
            (Some("shop".to_owned()), Some("web-0-shop-sidecar-proxy".to_owned()), Vec::new());
        assert_eq!(found(&state), newest, "{nodes:?}");
        let (identity, pod) = identity();
        let requested = PodRegistrations::new(&identity, &pod).service_name(&state, "web");
        assert_eq!(requested.as_deref(), Some("web"), "the requested service takes precedence");
    }
}

#[test]
fn stream_follows_renamed_pod_to_its_own_proxy_on_the_same_port() {
    let mut state = state_with_claims();
    register(&mut state, &identity_only_proxy("web"));
    let (identity, pod) = identity();
    let owner = PodRegistrations::new(&identity, &pod);
    let (node, first) = owner.proxy(&state, None).unwrap();
    let followed = |state: &State| Some(owner.follow(state, &node, &first)?.1.id.to_string());
    let removal = json!({"Node": "n1-virtual", "ServiceID": "web-0-web-sidecar-proxy"});
    let (index, removal) = (state.index + 1, wire::from_value(removal).unwrap());
    fsm::apply(&mut state, index, Command::Deregister(removal), &mut ChangedTopics::default());
    for (service, pointer, value) in [
        ("public", "/Service/Port", json!(20001)),
        ("payments", "/Service/Meta/pod-uid", json!("u-2")),
        ("unclaimed", "/Service/Port", json!(first.port)),
    ] {
        register(&mut state, &replace_field(identity_only_proxy(service), pointer, value));
        assert_eq!(followed(&state), None, "{service}");
    }
    register(&mut state, &identity_only_proxy("shop"));
    assert_eq!(followed(&state).as_deref(), Some("web-0-shop-sidecar-proxy"));
}

#[test]
fn only_a_terminating_gateway_gets_the_names_that_its_entry_links() {
    let (identity, pod) = identity();
    for (kind, expected) in [("terminating-gateway", true), ("mesh-gateway", false)] {
        let mut state = state_with_claims();
        let mut commands = vec![Command::Cluster(ClusterCommand {
            id: "cluster".to_owned(),
            feature_level: fsm::FEATURE_LEVEL,
        })];
        for (gateway, service) in [("public", "billing"), ("other", "payroll")] {
            let entry = json!({"Kind": "terminating-gateway", "Name": gateway,
                "Services": [{"Name": service}]});
            let entry = ConfigEntry::read(entry).unwrap();
            let command = ConfigEntryCommand::Upsert { entry, expected: None };
            commands.push(Command::ConfigEntry(Box::new(command)));
        }
        for command in commands {
            let index = state.index + 1;
            fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
        }
        let mut gateway = instance("public");
        gateway["Service"]["Kind"] = json!(kind);
        gateway["Service"]["Meta"]["k8s-service-name"] = json!("web-account");
        register(&mut state, &gateway);
        let owner = PodRegistrations::new(&identity, &pod);
        let served =
            ["billing", "BILLING", "payroll", "web", "*"].map(|it| owner.serves_link(&state, it));
        assert_eq!(served, [expected, false, false, false, false]);
        assert_eq!(owner.service_name(&state, "billing").as_deref(), Some("public"));
    }
}

#[test]
fn alias_grants_no_identity() {
    let mut state = state_with_claims();
    for mut alias in [instance("payments"), proxy("payments")] {
        alias["Service"]["Meta"]["k8s-pod-identity"] = json!("web");
        register(&mut state, &alias);
    }
    assert_eq!(found(&state), (None, None, Vec::new()));
    register(&mut state, &identity_only_proxy("web"));
    assert_eq!(found(&state).1.as_deref(), Some("web-0-web-sidecar-proxy"));
}
