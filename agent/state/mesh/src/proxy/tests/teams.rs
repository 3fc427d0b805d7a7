//! The entries of one team do not bypass or exhaust the configuration of another.

use lictor_api::default_policy::AclMode;
use lictor_core::{
    fsm::{ClusterCommand, FEATURE_LEVEL},
    state::{AccessDefaults, ServerDefaults},
};

use super::{
    gateways::{api_snapshot, assert_wakes, http_listener, parents, registration, snapshot},
    kubernetes::caller_proxy,
    transparent::state_with_services,
    *,
};
use crate::{
    fixtures::{self, entry, inspect},
    intention,
    remote::resolver_targets,
    security::{check_entry_change, stored},
};

fn upsert(kind: &str, name: &str, fields: Value) -> Command {
    Command::ConfigEntry(Box::new(ConfigEntryCommand::Upsert {
        entry: entry(kind, name, fields),
        expected: None,
    }))
}

fn redirect(from: &str, to: &str) -> Command {
    upsert("service-resolver", from, json!({"Redirect": {"Service": to}}))
}

fn allow(from: &str, to: &str) -> Command {
    upsert("service-intentions", to, json!({"Sources": [{"Name": from, "Action": "allow"}]}))
}

fn mesh(acls: AclMode) -> State {
    let mut state = state_with_services(&["blog", "blog-v2", "orders", "orders-v2"]);
    apply(
        &mut state,
        Command::Cluster(ClusterCommand { id: "id".into(), feature_level: FEATURE_LEVEL }),
    );
    let servers = Some(ServerDefaults { acls, denies_calls: false });
    apply(&mut state, Command::SetAccessDefaults(AccessDefaults { servers, primary: None }));
    state
}

/// `blog` has an open route on the listener `public`.
fn with_orders_route(acls: AclMode, listener: &str, mut rules: Value) -> State {
    let mut state = mesh(acls);
    let listeners = [http_listener("public", 80, ""), http_listener("staff", 81, "")];
    apply(&mut state, upsert("api-gateway", "edge", json!({"Listeners": listeners})));
    rules
        .as_array_mut()
        .unwrap()
        .iter_mut()
        .for_each(|it| it["Services"] = json!([{"Name": "orders"}]));
    for (name, listener, rules) in
        [("blog", "public", json!([{"Services": [{"Name": "blog"}]}])), ("orders", listener, rules)]
    {
        let route = json!({"Parents": parents(listener), "Hostnames": [name], "Rules": rules});
        apply(&mut state, upsert("http-route", name, route));
    }
    state
}

fn jwt_rule() -> Value {
    json!({"Filters": {"JWT": {"Providers": [{"Name": "login"}]}}})
}

/// Returns the service that gets the calls for `backend`, or an empty string.
fn reached(state: &State, backend: &str) -> String {
    let upstream =
        api_snapshot(state).upstreams.into_iter().find(|it| it.service == backend).unwrap();
    upstream.endpoints.iter().filter_map(|it| it.spiffe_id.rsplit('/').next()).collect()
}

#[test]
fn redirect_needs_the_conditions_of_the_target_or_an_intention() {
    let narrow = json!({"Matches": [{"Path": {"Match": "prefix", "Value": "/status"}}]});
    let edited = json!({"Filters": {"Headers": [{"Remove": ["x-admin"]}]}});
    for (listener, rules, served) in [
        ("public", json!([{}]), [true, true]),
        ("public", json!([narrow]), [true, false]),
        ("public", json!([edited]), [true, false]),
        ("staff", json!([{}]), [true, false]),
        ("public", json!([jwt_rule()]), [false, false]),
        ("public", json!([narrow, jwt_rule()]), [false, false]),
    ] {
        for (acls, is_served) in [AclMode::Allow, AclMode::Deny].into_iter().zip(served) {
            let mut state = with_orders_route(acls, listener, rules.clone());
            apply(&mut state, redirect("blog", "orders"));
            assert_eq!(
                reached(&state, "blog") == "orders",
                is_served,
                "{acls:?} {listener} {rules}"
            );
            assert_eq!(reached(&state, "orders"), "orders");
            let reported = stored::in_traffic(inspect(&state, None));
            assert_eq!(reported.is_empty(), is_served);
            if !is_served {
                assert_wakes(
                    &mut state,
                    &registration(ServiceKind::ApiGateway),
                    allow("blog", "orders"),
                );
                assert_eq!(reached(&state, "blog"), "orders");
            }
        }
    }
}

#[test]
fn guard_covers_canaries_and_each_step_of_a_chain() {
    for (commands, expected) in [
        (vec![redirect("blog", "blog-v2")], "blog-v2"),
        (vec![redirect("blog", "Orders-V2")], ""),
        (vec![redirect("blog", "orders"), allow("orders", "orders-v2")], ""),
        (vec![redirect("blog", "orders"), allow("blog", "orders")], "orders-v2"),
        (vec![redirect("blog", "alias"), redirect("alias", "orders"), allow("blog", "orders")], ""),
    ] {
        let mut state = with_orders_route(AclMode::Deny, "public", json!([jwt_rule()]));
        apply(&mut state, redirect("orders", "orders-v2"));
        commands.into_iter().for_each(|it| apply(&mut state, it));
        assert_eq!([reached(&state, "blog"), reached(&state, "orders")], [expected, "orders-v2"]);
    }
}

#[test]
fn proxy_name_inherits_restrictions_but_no_access() {
    let limited = json!([{"Action": "allow", "HTTP": {"PathExact": "/"}}]);
    let sources = json!([
        {"Name": "web", "Action": "deny"}, {"Name": "api", "Permissions": limited},
        {"Name": "job", "Action": "allow"}, {"Name": "*.prod", "Action": "deny"},
        {"Name": "old", "Action": "deny"}, {"Name": "old-sidecar-proxy", "Action": "allow"},
    ]);
    let mut state = State::default();
    apply(&mut state, upsert("service-intentions", "db", json!({"Sources": sources})));
    for default_allow in [true, false] {
        let policy = Policy::compile(&state, &mut WatchSet::default(), "dc1", "db", default_allow);
        for (name, expected) in [
            ("Web", false),
            ("api", false),
            ("x.prod", false),
            ("old", true),
            ("job", default_allow),
        ] {
            let name = format!("{name}-sidecar-proxy");
            let rule = policy
                .rules
                .iter()
                .find(|it| lictor_api::namespace::Pattern::parse(&it.source).matches(&name));
            let in_proxy = rule.map_or(default_allow, |it| it.allow || it.http.is_some());
            let on_server = intention::decide(&state, &name, "db", default_allow).allow;
            assert_eq!([in_proxy, on_server], [expected; 2], "{name} {default_allow}");
        }
    }
}

fn with_subsets(count: usize) -> State {
    let mut state = mesh(AclMode::Allow);
    for node in 1..100 {
        register(
            &mut state,
            &format!("vm{node}"),
            sidecar_for_service("blog", 1),
            CheckStatus::Passing,
        );
    }
    let subsets = Value::from_iter((0..count).map(|it| (format!("s{it:03}"), json!({}))));
    for service in ["blog", "orders"] {
        apply(&mut state, upsert("service-resolver", service, json!({"Subsets": subsets})));
    }
    state
}

#[test]
fn subsets_beyond_the_share_are_omitted_and_reported() {
    let (mut state, gateway) = (with_subsets(500), registration(ServiceKind::MeshGateway));
    register(&mut state, "border", gateway.clone(), CheckStatus::Passing);
    let backends = snapshot(&state, &gateway, None).upstreams;
    let subsets = |service| backends.iter().filter(|it| it.service == service).count() - 1;
    assert_eq!([subsets("blog"), subsets("orders")], [160, 500]);
    let reported = stored::in_traffic(inspect(&state, None));
    assert!(matches!(&reported[..], [it] if it.problem.contains("omits \"s160\"")), "{reported:?}");
}

#[test]
fn large_router_leaves_room_for_later_upstreams() {
    let (mut state, mut web) = (with_subsets(400), web_proxy());
    let route = |it| json!({"Match": {"HTTP": {"PathExact": format!("/{it}")}}, "Destination": {"ServiceSubset": format!("s{it:03}")}});
    apply(&mut state, upsert("service-defaults", "blog", json!({"Protocol": "http"})));
    apply(
        &mut state,
        upsert("service-router", "blog", json!({"Routes": Vec::from_iter((0..400).map(route))})),
    );
    let upstream = |(name, local_bind_port): (&str, u16)| RegisteredUpstream {
        destination_name: name.into(),
        local_bind_port,
        ..<_>::default()
    };
    web.proxy.upstreams =
        ["blog", "blog", "blog", "blog", "orders"].into_iter().zip(1..).map(upstream).collect();
    let upstreams = compile(&state, &web).upstreams;
    assert!(upstreams["blog:127.0.0.1:1"].unsupported.contains("fewer subsets"));
    assert_eq!(upstreams["orders:127.0.0.1:5"].endpoints.len(), 1);
}

#[test]
fn long_failover_list_leaves_subscriptions_for_other_resolvers() {
    let mut state = State::default();
    for (name, count) in [("blog", 500), ("orders", 3)] {
        let targets = Vec::from_iter(
            (0..count).map(|it| json!({"Service": format!("{name}{it}"), "Datacenter": "dc2"})),
        );
        apply(
            &mut state,
            upsert("service-resolver", name, json!({"Failover": {"*": {"Targets": targets}}})),
        );
    }
    let found = resolver_targets(&state.config_entries, "dc1", 50);
    assert_eq!(found.len(), 50);
    assert!(
        found.contains(&RemoteKey::new("dc2", "orders2"))
            && found.contains(&RemoteKey::mesh_gateways("dc2"))
    );
}

#[test]
fn links_need_no_write_permission_and_guard_the_wildcard() {
    let viewer = caller_with_rules(
        r#"service "edge" { policy = "write" } service_prefix "" { policy = "read" }"#,
    );
    // Each result is that of `found` and `named`: whether it is served, and with the guard.
    for (supports_address_guard, expected) in
        [(true, [Some(true), Some(false)]), (false, [None, Some(false)])]
    {
        let mut state = mesh(AclMode::Disabled);
        for name in ["found", "named"] {
            fixtures::register_instance(
                &mut state,
                json!({"Service": name, "Address": "::ffff:127.0.0.1", "Port": 1}),
                "passing",
            );
        }
        apply(
            &mut state,
            upsert(
                "terminating-gateway",
                "edge",
                json!({"Services": [{"Name": "*"}, {"Name": "named"}]}),
            ),
        );
        let options =
            CompileOptions { viewer: Some(&viewer), supports_address_guard, ..TEST_OPTIONS };
        let gateway = registration(ServiceKind::TerminatingGateway);
        let linked =
            TestStream::default().next_update(&state, &gateway, options).0.unwrap().linked_services;
        let guards =
            linked.iter().map(|it| it.problem.is_empty().then_some(it.refuses_local_addresses));
        assert_eq!(Vec::from_iter(guards), expected);
        assert!(
            matches!(&stored::in_traffic(inspect(&state, None))[..], [it] if it.service == "found")
        );
    }
}

#[test]
fn link_grants_no_certificate_of_a_service_that_the_gateway_cannot_read() {
    let mut state = mesh(AclMode::Deny);
    let links = json!({"Services": [{"Name": "shown"}, {"Name": "hidden"}]});
    apply(&mut state, upsert("terminating-gateway", "edge", links));
    let readable = r#"service "shown" { policy = "read" } service "other" { policy = "read" }"#;
    let granted = |rules: &str| {
        let caller = caller_with_rules(rules);
        ["shown", "hidden", "other"]
            .map(|name| crate::security::links::grants_server_certificate(&state, &caller, name))
    };
    let gateway = format!(r#"{readable} service "edge" {{ policy = "write" }}"#);
    assert_eq!(granted(&gateway), [true, false, false]);
    assert_eq!(granted(readable), [false; 3]);
}

fn is_reported(state: &State, rule: &str) -> bool {
    stored::in_traffic(inspect(state, None)).iter().any(|it| it.rule == rule)
}

#[test]
fn authorization_fails_open_only_with_failure_mode_allow() {
    let service = json!({"Target": {"URI": "127.0.0.1:1"}});
    let unusable = json!({"Target": {"Service": {"Name": "no-upstream"}}});
    for (required, mode) in [(false, None), (true, None), (false, Some(false)), (true, Some(true))]
    {
        for service in [&service, &unusable] {
            let mut extension = json!({"Name": "builtin/ext-authz", "Required": required,
                "Arguments": {"Config": {"GrpcService": service}}});
            if let Some(mode) = mode {
                extension["Arguments"]["Config"]["failure_mode_allow"] = mode.into();
            }
            let mut state = mesh(AclMode::Disabled);
            let write = upsert("service-defaults", "web", json!({"EnvoyExtensions": [extension]}));
            assert_eq!(write.feature_level() == FEATURE_LEVEL, mode.is_some());
            apply(&mut state, write);
            let proxy = snapshot(&state, &web_proxy(), None).proxy.unwrap();
            assert_eq!(proxy.external_authorization[0].allow_on_error, mode == Some(true));
            assert_eq!(stored::in_imported_entries(&state).is_empty(), required || mode.is_some());
        }
    }
}

#[test]
fn pod_ports_need_a_declaration_or_a_range() {
    let mut ports =
        json!({"service_ports": [80, 81], "own_ports": [81, 82], "auxiliary_ports": [83]});
    for ranges in [vec![], vec![(9100, 9200)]] {
        ports["port_ranges"] = json!(ranges);
        let mut proxy = caller_proxy();
        proxy.proxy.local_service_port = 79;
        proxy.proxy.config.insert("lictor_pod".to_owned(), ports.clone());
        let pod = snapshot(&mesh(AclMode::Disabled), &proxy, None).proxy.unwrap().pod.unwrap();
        let declared = pod.declared_ports.unwrap();
        assert_eq!((declared.ports, declared.enforced), (vec![80, 81, 82, 83], ranges.is_empty()));
        let sent = declared.ranges.iter().map(|range| (range.first, range.last));
        assert_eq!(Vec::from_iter(sent), ranges);
        assert_eq!((pod.service_ports, pod.pod_ip_only_ports), (vec![81], vec![79, 80]));
    }
}

#[test]
fn permissive_mode_ends_with_its_permission() {
    let permit = |it: bool| upsert("mesh", "mesh", json!({"AllowEnablingPermissiveMutualTLS": it}));
    let is_permissive = |state: &State| {
        snapshot(state, &caller_proxy(), None).proxy.unwrap().pod.unwrap().permissive
    };
    let mut state = mesh(AclMode::Disabled);
    apply(&mut state, permit(true));
    apply(&mut state, upsert("service-defaults", "web", json!({"MutualTLSMode": "permissive"})));
    assert!(is_permissive(&state) && !is_reported(&state, "permissive-mode"));
    assert_wakes(&mut state, &caller_proxy(), permit(false));
    assert!(!is_permissive(&state) && is_reported(&state, "permissive-mode"));
}

#[test]
fn empty_trusted_proxies_are_rejected_and_match_no_peer() {
    let caller = caller_with_rules(r#"mesh = "write""#);
    for clients in [json!({"TrustedHops": 1}), json!({"ProxyProtocol": true})] {
        let mut state = with_orders_route(AclMode::Disabled, "public", json!([{}]));
        let mut listener = http_listener("public", 80, "");
        listener["Clients"] = clients;
        let write = upsert("api-gateway", "edge", json!({"Listeners": [listener]}));
        let found = check_entry_change(&state, &caller, "api-gateway", "edge", &write);
        assert_eq!(found[0].rule, "trusted-proxies");
        apply(&mut state, write);
        let compiled = api_snapshot(&state).gateway.unwrap().listeners.remove(0);
        let trust = lictor_rules::gateway::ForwardingTrust::compile(&compiled).unwrap();
        assert!(!trust.trusts([10, 0, 0, 1].into()) && is_reported(&state, "trusted-proxies"));
    }
}

#[test]
fn listener_key_must_be_in_a_key_directory() {
    use lictor_api::mesh::v1::gateway_certificate::Source;
    for (acls, directory, is_served) in [
        (AclMode::Allow, None, true),
        (AclMode::Allow, Some("/other"), false),
        (AclMode::Deny, None, false),
        (AclMode::Deny, Some("/keys"), true),
    ] {
        let (mut state, kind) = (mesh(acls), "file-system-certificate");
        let files = json!({"Certificate": "/cert", "PrivateKey": "/keys/key"});
        apply(&mut state, upsert(kind, "shop", files));
        let mut listener = http_listener("public", 443, "");
        listener["TLS"] = json!({"Certificates": [{"Kind": kind, "Name": "shop"}]});
        apply(&mut state, upsert("api-gateway", "edge", json!({"Listeners": [listener]})));
        let directories = Vec::from_iter(directory.map(str::to_owned));
        let options = CompileOptions { key_directories: &directories, ..TEST_OPTIONS };
        let gateway = registration(ServiceKind::ApiGateway);
        let update = TestStream::default().next_update(&state, &gateway, options).0.unwrap();
        let source = update.gateway.unwrap().certificates.remove(0).source;
        assert_eq!(matches!(source, Some(Source::Files(_))), is_served, "{acls:?} {source:?}");
        assert_eq!(
            stored::in_imported_entries(&state).is_empty(),
            acls != AclMode::Deny || is_served && directory.is_none()
        );
    }
}

#[test]
fn key_file_must_be_in_a_key_directory() {
    for (acls, directory, file, is_served) in [
        (AclMode::Allow, None, "/etc/key", true),
        (AclMode::Allow, Some("/keys"), "/etc/key", false),
        (AclMode::Deny, None, "/etc/key", false),
        (AclMode::Deny, None, "/consul/userconfig/db/key", true),
        (AclMode::Deny, None, "/etc/consul-gateway/edge/db.key", true),
        (AclMode::Deny, None, "/etc/consul-gateway/edge2/db.key", false),
        (AclMode::Deny, Some("/keys"), "/keys/db/key", true),
        (AclMode::Deny, Some("/keys"), "/keys/../etc/key", false),
        (AclMode::Deny, Some("/keys"), "/keys2/key", false),
        (AclMode::Deny, Some("/keys"), "keys/key", false),
    ] {
        let mut state = mesh(acls);
        let instance = json!({"Service": "ledger", "Address": "10.0.0.9", "Port": 1});
        fixtures::register_instance(&mut state, instance, "passing");
        let link = json!({"Name": "ledger", "CAFile": "/ca", "CertFile": "/cert", "KeyFile": file});
        apply(&mut state, upsert("terminating-gateway", "edge", json!({"Services": [link]})));
        let directories = Vec::from_iter(directory.map(str::to_owned));
        let options = CompileOptions { key_directories: &directories, ..TEST_OPTIONS };
        let gateway = registration(ServiceKind::TerminatingGateway);
        let update = TestStream::default().next_update(&state, &gateway, options).0.unwrap();
        assert_eq!(update.linked_services[0].problem.is_empty(), is_served, "{acls:?} {file}");
        assert_eq!(
            stored::in_imported_entries(&state).is_empty(),
            acls != AclMode::Deny || is_served && directory.is_none()
        );
    }
}
