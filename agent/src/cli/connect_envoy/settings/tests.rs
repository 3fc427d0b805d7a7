use super::*;

fn parse(key: &str, value: Value) -> (Settings, Vec<String>) {
    let environment = |name: &str| match name {
        "HOST_IP" => Some("fd00::1".to_owned()),
        "SINK" => Some("udp://10.0.0.2:8125".to_owned()),
        "TOKEN" => Some("SECRET".to_owned()),
        _ => None,
    };
    Settings::parse(&BTreeMap::from([(key.to_owned(), value)]), &environment)
}

fn valid(key: &str, value: Value) -> Settings {
    let (settings, errors) = parse(key, value);
    assert!(errors.is_empty(), "{errors:?}");
    settings
}

#[test]
fn sink_urls_become_addresses() {
    let udp = |address: &str| socket_address(address.parse().unwrap());
    for (url, expected) in [
        ("udp://127.0.0.1:8125", udp("127.0.0.1:8125")),
        ("udp://[::1]:8125", udp("[::1]:8125")),
        ("udp://${HOST_IP}:8125", udp("[fd00::1]:8125")),
        ("$SINK", udp("10.0.0.2:8125")),
        ("unix:///run/${TOKEN}", json!({ "pipe": { "path": "/run/${TOKEN}" } })),
    ] {
        for key in ["envoy_statsd_url", "envoy_dogstatsd_url"] {
            assert_eq!(valid(key, json!(url)).sinks[0]["typed_config"]["address"], expected);
        }
    }
}

#[test]
fn tags_are_lowercased_and_default_to_one() {
    let tags = valid("envoy_stats_tags", json!(["Team=a", "canary", "team=b=C"])).tags;
    assert_eq!(json!(tags), json!({ "canary": "1", "team": "b=C" }));
    assert_eq!(json!(valid("envoy_stats_tags", json!("a=b")).tags), json!({ "a": "b" }));
}

#[test]
fn parses_intervals_addresses_and_json() {
    let interval = valid("envoy_stats_flush_interval", json!("1m0.05s")).flush_interval;
    assert_eq!(interval.as_deref(), Some("60.050s"));
    let (text, address) = (json!(":9102"), "0.0.0.0:9102".parse::<SocketAddr>().ok());
    assert_eq!(valid("envoy_prometheus_bind_addr", text.clone()).prometheus_address, address);
    assert_eq!(valid("envoy_stats_bind_addr", text.clone()).stats_address, address);
    assert_eq!(valid("envoy_ready_bind_addr", text).ready_address, address);
    assert_eq!(valid("envoy_ready_bind_addr", json!("")).ready_address, None);

    let two = json!(r#"{"name": "a"}, {"name": "b"}"#);
    let expected = [json!({ "name": "a" }), json!({ "name": "b" })];
    assert_eq!(valid("envoy_extra_static_clusters_json", two.clone()).clusters, expected);
    assert_eq!(valid("envoy_extra_static_listeners_json", two.clone()).listeners, expected);
    assert_eq!(valid("envoy_extra_stats_sinks_json", two).sinks, expected);
    assert_eq!(valid("envoy_stats_config_json", json!("{}")).stats_config, Some(json!({})));
    assert_eq!(valid("envoy_tracing_json", json!("{}")).tracing, Some(json!({})));
}

#[test]
fn errors_name_the_key_and_hide_the_environment() {
    let nested = format!("{}1{}", "{\"a\":".repeat(100), "}".repeat(100));
    let large = json!({ "a": "a".repeat(MAX_JSON_BYTES) }).to_string();
    for (key, value, expected) in [
        ("envoy_statsd_url", json!("tcp://127.0.0.1:1"), "udp://IP:PORT"),
        ("envoy_statsd_url", json!("udp://statsd:8125"), "udp://IP:PORT"),
        ("envoy_statsd_url", json!("udp://${TOKEN}:1"), "udp://IP:PORT"),
        ("envoy_dogstatsd_url", json!("$TOKEN"), "variable \"TOKEN\""),
        ("envoy_dogstatsd_url", json!("$UNSET"), "variable \"UNSET\""),
        ("envoy_stats_tags", json!(["=a"]), "name=value"),
        ("envoy_stats_tags", json!({ "a": "b" }), "list of strings"),
        ("envoy_stats_flush_interval", json!("5m"), "less than 5m"),
        ("envoy_stats_flush_interval", json!(10), "must be a string"),
        ("envoy_prometheus_bind_addr", json!("9102"), "0.0.0.0:9102"),
        ("envoy_stats_config_json", json!("{}, \"admin\": {}"), "a JSON object"),
        ("envoy_tracing_json", json!("[]"), "a JSON object"),
        ("envoy_tracing_json", json!(nested), "levels of nesting"),
        ("envoy_tracing_json", json!(large), "bytes"),
        ("envoy_extra_stats_sinks_json", json!("{}], \"admin\": [{}"), "separated by commas"),
        ("envoy_extra_static_listeners_json", json!("[{}]"), "without brackets"),
        ("envoy_extra_static_clusters_json", json!("{\"name\":\"local_agent\"}"), "another name"),
    ] {
        let message = parse(key, value).1.concat();
        assert!(message.starts_with(key) && message.contains(expected), "{key}: {message}");
        assert!(!message.contains("SECRET"), "{message}");
    }
}
