//! Tests for the listeners and routes of API gateways.

use lictor_api::mesh::v1::{GatewayRoute, VirtualHost};
use prost::Message as _;

use super::{
    gateways::{
        api_snapshot, assert_wakes, http_listener, listeners, parents, registration, rule_to,
        state_with_listeners, store, store_command, store_route, store_tcp_route,
    },
    resolvers::write_entry,
    *,
};

/// Describes each virtual host as `ID: ROUTE ROUTE`.
fn describe_hosts(state: &State) -> Vec<String> {
    let describe = |host: &VirtualHost| {
        let names = Vec::from_iter(host.routes.iter().map(|route| route.name.as_str()));
        format!("{}: {}", host.id, names.join(" "))
    };
    api_snapshot(state).virtual_hosts.iter().map(describe).collect()
}

pub(super) fn tls_listener(name: &str, port: u16, host: &str, certificate: &str) -> Value {
    let mut listener = http_listener(name, port, host);
    listener["TLS"] =
        json!({"Certificates": [{"Kind": "inline-certificate", "Name": certificate}]});
    listener
}

pub(super) fn key_pair(name: &str) -> Value {
    json!({"Certificate": format!("certificate of {name}"), "PrivateKey": format!("key of {name}")})
}

#[test]
fn route_hosts_are_intersected_with_those_of_the_listener() {
    let mut state = state_with_listeners(json!([
        http_listener("any", 80, ""),
        http_listener("shops", 81, "*.shop.test"),
        http_listener("bank", 82, "Bank.test:82"),
    ]));
    store_route(&mut state, "fallback", "shops", &[], "a");
    store_route(&mut state, "eu", "", &["EU.shop.test", "eu.shop.test"], "a");
    store_route(&mut state, "wide", "", &["*.test"], "a");
    store_route(&mut state, "invalid", "", &["not a host"], "a");
    store_route(&mut state, "lost", "unknown", &[], "a");
    let expected = [
        "80/*.test: wide/1",
        "80/eu.shop.test: eu/1",
        "81/eu.shop.test: eu/1 fallback/1",
        "81/*.shop.test: wide/1 fallback/1",
        "82/bank.test: wide/1",
    ];
    assert_eq!(describe_hosts(&state), expected);
}

#[test]
fn host_belongs_to_its_most_specific_listener() {
    let mut different_options = http_listener("proxied", 80, "proxied.test");
    different_options["Clients"] = json!({"TrustedHops": 1});
    let mut state = state_with_listeners(json!([
        http_listener("any", 80, ""),
        http_listener("admin", 80, "*.admin.test"),
        http_listener("duplicate", 80, "*.admin.test"),
        tls_listener("secure", 80, "secure.test", "none"),
        different_options,
        {"Name": "tcp", "Port": 80, "Protocol": "tcp"},
    ]));
    store_route(&mut state, "public", "any", &[], "a");
    store_route(&mut state, "thief", "any", &["eu.admin.test", "*.admin.test"], "a");
    for section in ["duplicate", "secure", "proxied"] {
        store_route(&mut state, section, section, &[], "b");
    }
    store_tcp_route(&mut state, "raw", "tcp", "b");
    assert_eq!(describe_hosts(&state), ["80/*: public/1", "80/*.admin.test: "]);
    let response = api_snapshot(&state);
    let [listener] = listeners(&response) else { panic!("{response:?}") };
    assert!(listener.tls.is_none() && listener.tcp_backend.is_empty());
    assert_eq!((listener.trusted_hops, response.upstreams.len()), (0, 1));
}

#[test]
fn routes_are_ordered_by_precedence_and_then_by_age() {
    let mut state = state_with_listeners(json!([http_listener("web", 80, "")]));
    let path = |kind: &str, value: &str| json!({"Match": kind, "Value": value});
    let (shop, field) = (path("prefix", "/shop"), json!([{"Match": "present", "Name": "x"}]));
    for (name, matches) in [
        ("all", json!([])),
        ("older", json!([{"Path": shop}])),
        ("newer", json!([{"Path": shop}])),
        ("query", json!([{"Path": shop, "Query": field}])),
        ("header", json!([{"Path": shop, "Headers": field}])),
        ("method", json!([{"Path": shop, "Method": "PUT"}])),
        ("longer", json!([{"Path": path("segment-prefix", "/shop/cart")}])),
        ("exact", json!([{"Path": path("exact", "/")}])),
    ] {
        let mut rule = rule_to("a");
        rule["Matches"] = matches;
        store(&mut state, "http-route", name, json!({"Parents": parents(""), "Rules": [rule]}));
    }
    let expected = "80/*: exact/1 longer/1 method/1 header/1 query/1 older/1 newer/1 all/1";
    assert_eq!(describe_hosts(&state), [expected]);
}

#[test]
fn tcp_listener_is_closed_without_a_route_and_keeps_the_oldest() {
    let mut state = state_with_listeners(json!([{"Name": "tcp", "Port": 80, "Protocol": "tcp"}]));
    store_route(&mut state, "http", "tcp", &[], "a");
    assert!(listeners(&api_snapshot(&state)).is_empty());
    store_tcp_route(&mut state, "older", "tcp", "b");
    store_tcp_route(&mut state, "newer", "tcp", "a");
    let response = api_snapshot(&state);
    assert_eq!(listeners(&response)[0].tcp_backend, "b:tcp");
    assert_eq!((response.upstreams.len(), response.virtual_hosts.len()), (1, 0));
}

#[test]
fn listener_jwt_policies_apply_to_its_routes() {
    let jwt = |name: &str| json!({"JWT": {"Providers": [{"Name": name}]}});
    let mut guarded = http_listener("guarded", 80, "");
    (guarded["Override"], guarded["Default"]) = (jwt("override"), jwt("default"));
    let mut state = state_with_listeners(json!([guarded, http_listener("open", 81, "")]));
    let keys = json!({"JSONWebKeySet": {"Local": {"Filename": "/etc/keys.json"}}});
    for name in ["override", "unused"] {
        write_entry(&mut state, "jwt-provider", name, keys.clone());
    }
    let mut with_own = rule_to("a");
    with_own["Filters"] = jwt("own");
    let route = json!({"Parents": parents(""), "Rules": [with_own, rule_to("a")]});
    store(&mut state, "http-route", "shop", route);

    let response = api_snapshot(&state);
    let describe = |route: &GatewayRoute| {
        Vec::from_iter(route.jwt.iter().map(|it| it.providers[0].name.as_str())).join(" ")
    };
    let routes = response.virtual_hosts.iter().flat_map(|host| &host.routes);
    assert_eq!(
        Vec::from_iter(routes.map(describe)),
        ["own override", "default override", "own", ""]
    );
    let providers = response.gateway.unwrap().jwt_providers;
    assert_eq!(Vec::from_iter(providers.iter().map(|it| it.name.as_str())), ["override"]);
}

#[test]
fn gateway_receives_only_the_keys_of_its_served_listeners() {
    let mut state = state_with_listeners(json!([
        tls_listener("shop", 443, "shop.test", "Shop"),
        tls_listener("bank", 443, "", "bank"),
        tls_listener("conflicted", 443, "shop.test", "conflicted"),
        tls_listener("waiting", 444, "", "missing"),
    ]));
    for name in ["shop", "bank", "conflicted", "unreferenced"] {
        store(&mut state, "inline-certificate", name, key_pair(name));
    }
    let response = api_snapshot(&state);
    let sent = String::from_utf8_lossy(&response.encode_to_vec()).into_owned();
    assert_eq!(sent.matches("key of ").count(), 2);
    assert!(sent.contains("key of shop") && sent.contains("key of bank"));
    assert!(!format!("{response:?}").contains("key of "));
    let certificates = |position: usize| {
        let tls = listeners(&response)[position].tls.as_ref().expect("the listener uses TLS");
        Vec::from_iter(tls.certificates.iter().map(|it| format!("{} {}", it.id, it.host)))
    };
    assert_eq!(certificates(0), ["inline-certificate/shop shop.test", "inline-certificate/bank "]);
    assert!(certificates(1).is_empty());

    let command = store_command("inline-certificate", "missing", key_pair("missing"));
    assert_wakes(&mut state, &registration(ServiceKind::ApiGateway), command);
    assert_eq!(api_snapshot(&state).gateway.unwrap().certificates.len(), 3);
}

#[test]
fn entry_of_a_newer_version_has_no_effect() {
    let mut state = state_with_listeners(json!([http_listener("web", 80, "")]));
    let document = json!({"Kind": "http-route", "Name": "new", "Parents": parents(""),
        "Rules": [rule_to("a")], "Restriction": true});
    let command =
        ConfigEntryCommand::Upsert { entry: ConfigEntry::Document(document), expected: None };
    apply(&mut state, Command::ConfigEntry(Box::new(command)));
    assert!(describe_hosts(&state).is_empty());
}

#[test]
fn five_thousand_hosts_fit_in_the_size_limit() {
    let mut state = state_with_listeners(json!([http_listener("web", 80, "")]));
    let hosts = Vec::from_iter((0..5_000).map(|number| format!("host-{number}.example.com")));
    store_route(&mut state, "many", "", &Vec::from_iter(hosts.iter().map(String::as_str)), "a");
    store_route(&mut state, "fallback", "", &[], "b");
    let response = api_snapshot(&state);
    assert_eq!((response.virtual_hosts.len(), response.upstreams.len()), (5_001, 2));
}

#[test]
fn oversized_route_with_a_jwt_requirement_closes_its_listener() {
    let hosts = Vec::from_iter((0..2_000).map(|number| format!("host-{number}.test")));
    let header = json!([{"Set": {"x-large": "x".repeat(10_000)}}]);
    for (jwt, expected) in [
        (Value::Null, &["80/*: open/1", "81/*: open/1"][..]),
        (json!({"Providers": [{"Name": "sso"}]}), &["81/*: open/1"]),
    ] {
        let listeners = json!([http_listener("web", 80, ""), http_listener("other", 81, "")]);
        let mut state = state_with_listeners(listeners);
        store_route(&mut state, "open", "", &[], "a");
        let mut rule = rule_to("b");
        rule["Filters"] = json!({"Headers": header, "JWT": jwt});
        let route = json!({"Parents": parents("web"), "Hostnames": hosts, "Rules": [rule]});
        store(&mut state, "http-route", "large", route);
        assert_eq!(describe_hosts(&state), expected);
    }
}
