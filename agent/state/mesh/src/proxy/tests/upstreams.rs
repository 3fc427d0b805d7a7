//! Tests of the endpoints and limits of explicit upstreams.

use super::*;

/// The number of endpoints per proxy must be limited, because one change to a large service makes
/// the servers recompile thousands of proxy configurations.
#[test]
fn limits_total_endpoints_per_proxy() {
    let mut state = state_with_ca();
    for number in 0..1_000 {
        register(
            &mut state,
            &format!("n{number}"),
            sidecar_for_service("db", 21001),
            CheckStatus::Passing,
        );
    }
    let mut web = web_proxy();
    let upstream = web.proxy.upstreams[0].clone();
    let ports =
        (5_000..6_000).map(|port| RegisteredUpstream { local_bind_port: port, ..upstream.clone() });
    web.proxy.upstreams = ports.collect();
    let upstreams = compile(&state, &web).upstreams;
    let served = upstreams.values().filter(|upstream| upstream.unsupported.is_empty());
    assert_eq!(served.map(|upstream| upstream.endpoints.len()).collect::<Vec<_>>(), [1_000; 131]);
    assert_eq!(upstreams.len(), 1_000);
    assert!(upstreams["db:127.0.0.1:5999"].unsupported.contains("131072 instances at most"));
}

#[test]
fn endpoints_include_warning_but_not_critical_instances() {
    let mut state = state_with_ca();
    register(&mut state, "n1", sidecar_for_service("db", 21001), CheckStatus::Critical);
    register(&mut state, "n2", sidecar_for_service("db", 21002), CheckStatus::Warning);
    let compiled = compile(&state, &web_proxy());
    let ports: Vec<u32> = compiled.upstreams["db:127.0.0.1:5000"]
        .endpoints
        .iter()
        .map(|endpoint| endpoint.port)
        .collect();
    assert_eq!(ports, [21002]);
}

#[test]
fn unregistered_proxy_gets_requested_upstreams() {
    let requested = [UpstreamRequest {
        service: "socat".to_owned(),
        bind_port: 9191,
        ..UpstreamRequest::default()
    }];
    let options = CompileOptions { upstreams: &requested, ..TEST_OPTIONS };
    let mut state = state_with_ca();
    register(&mut state, "n1", sidecar_for_service("socat", 21000), CheckStatus::Passing);
    let compiled =
        compile_messages(&state, &mut WatchSet::default(), Subject::Service("web2"), options)
            .unwrap();
    assert_eq!(compiled.proxy, Proxy { service: "web2".to_owned(), ..Proxy::default() });
    assert_eq!(compiled.upstreams["socat:127.0.0.1:9191"].endpoints.len(), 1);
}

/// A token with write access to one service can declare any upstream for that service's proxy.
/// Declaring an upstream must not reveal instances that the token may not read.
#[test]
fn filters_endpoints_by_proxy_token() {
    let mut state = state_with_ca();
    register(&mut state, "n1", sidecar_for_service("db", 21001), CheckStatus::Passing);
    add_query(&mut state, json!({"ID": "q", "Name": "any-db", "Service": {"Service": "db"}}));
    let web = web_proxy_with_upstreams(json!([
        {"DestinationName": "db", "LocalBindPort": 5000},
        {"DestinationName": "any-db", "LocalBindPort": 5001, "DestinationType": "prepared_query"},
    ]));
    let no_permissions = Caller::new(Principal::Anonymous, Arc::default());
    for (viewer, endpoints) in [(None, 1), (Some(&no_permissions), 0)] {
        let options = CompileOptions { viewer, ..TEST_OPTIONS };
        let compiled =
            compile_messages(&state, &mut WatchSet::default(), Subject::Proxy(&web), options);
        let upstreams = compiled.unwrap().upstreams;
        assert_eq!(upstreams.len(), 2);
        for upstream in upstreams.values() {
            assert_eq!(upstream.endpoints.len(), endpoints, "{upstream:?}");
            let refusal = "lacks permission 'service:read' on \"db\"";
            assert_eq!(upstream.unsupported.contains(refusal), endpoints == 0, "{upstream:?}");
        }
    }
}

#[test]
fn unsupported_upstream_reports_reason() {
    let requested = [UpstreamRequest {
        service: "told".to_owned(),
        bind_port: 5001,
        ..UpstreamRequest::default()
    }];
    let options = CompileOptions { upstreams: &requested, ..TEST_OPTIONS };
    let web = web_proxy_with_upstreams(json!([
        {"DestinationName": "db", "LocalBindPort": 5001},
        {"DestinationName": "nearest-db", "LocalBindPort": 5002,
            "DestinationType": "prepared_query"},
    ]));
    let mut state = state_with_ca();
    register(&mut state, "n1", sidecar_for_service("db", 21001), CheckStatus::Passing);
    let topics = &mut WatchSet::default();
    let compiled = compile_messages(&state, topics, Subject::Proxy(&web), options).unwrap();
    for (id, reason) in [
        ("db:127.0.0.1:5001", "the proxy was started with \"told\" there"),
        ("prepared_query:nearest-db:127.0.0.1:5002", "\"nearest-db\": Query not found"),
    ] {
        let upstream = &compiled.upstreams[id];
        assert!(upstream.unsupported.contains(reason), "{}", upstream.unsupported);
        assert!(upstream.endpoints.is_empty());
    }
    assert_eq!(compiled.upstreams["told:127.0.0.1:5001"].unsupported, "");
}

#[test]
fn registration_limits_override_service_defaults() {
    let mut web = web_proxy_with_upstreams(json!([
        {"DestinationName": "own", "LocalBindPort": 5000, "Config": {
            "connect_timeout_ms": 100, "limits": [{"max_connections": "7"}],
            "passive_health_check": {"max_failures": 5, "base_ejection_time": "30s"}}},
        {"DestinationName": "special", "LocalBindPort": 5001},
        {"DestinationName": "other", "LocalBindPort": 5002},
    ]));
    web.proxy.local_service_socket_path = "/run/web.sock".to_owned();
    let entry = json!({"Kind": "service-defaults", "Name": "web", "MaxInboundConnections": 9,
        "LocalConnectTimeoutMs": 250, "UpstreamConfig": {
            "Defaults": {"ConnectTimeoutMs": 200, "Limits": {"MaxConnections": 1}},
            "Overrides": [{"Name": "Special", "PassiveHealthCheck": {
                "Interval": "5s", "MaxFailures": 2, "EnforcingConsecutive5xx": 0}}]}});
    let entry = ConfigEntry::read(entry).unwrap();
    let mut state = state_with_ca();
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    apply(&mut state, Command::ConfigEntry(Box::new(command)));

    let compiled = compile(&state, &web);
    let proxy = &compiled.proxy;
    assert_eq!((proxy.max_inbound_connections, proxy.local_connect_timeout_ms), (9, 250));
    assert_eq!(proxy.local_socket_path, "/run/web.sock");
    let health = |max_failures, base_ejection_time_ms, percent| {
        Some(PassiveHealthCheck {
            max_failures,
            base_ejection_time_ms,
            max_ejection_percent: percent,
            enforcing_percent: percent,
        })
    };
    for (id, timeout, connections, health) in [
        ("own:127.0.0.1:5000", 100, 7, health(5, 30_000, None)),
        ("special:127.0.0.1:5001", 200, 1, health(2, 0, Some(0))),
        ("other:127.0.0.1:5002", 200, 1, None),
    ] {
        let upstream = &compiled.upstreams[id];
        assert_eq!(upstream.connect_timeout_ms, timeout, "{id}");
        assert_eq!(upstream.max_connections, Some(connections), "{id}");
        assert_eq!(upstream.passive_health_check, health, "{id}");
    }
}
