use lictor_api::{types::health::CheckStatus, wire};
use lictor_core::{
    fsm::{self, Command},
    state::watch::ChangedTopics,
};
use serde_json::{Value, json};

use super::*;

fn service(query: Value) -> ServiceQuery {
    serde_json::from_value(query).unwrap()
}

/// Returns an instance with one passing check and one warning check.
fn sample_instance() -> CheckServiceNode {
    serde_json::from_value(json!({
        "Node": {"Node": "n", "Meta": {"os": "linux", "rack": "7"}},
        "Service": {"Service": "web", "Tags": ["Primary", "v1"], "Meta": {"version": "2"}},
        "Checks": [
            {"CheckID": "alive", "Status": "passing"},
            {"CheckID": "load", "Status": "warning"}
        ]
    }))
    .unwrap()
}

#[test]
fn instance_must_match_all_criteria() {
    for (query, expected) in [
        (json!({}), true),
        (json!({"OnlyPassing": true}), false),
        (json!({"OnlyPassing": true, "IgnoreCheckIDs": ["load"]}), true),
        (json!({"Tags": ["primary"]}), true),
        (json!({"Tags": ["primary", "V1", "!v2"]}), true),
        (json!({"Tags": ["primary", "v2"]}), false),
        (json!({"Tags": ["!PRIMARY"]}), false),
        (json!({"Tags": [""]}), false),
        (json!({"NodeMeta": {"os": "linux", "rack": "7"}}), true),
        (json!({"NodeMeta": {"os": "linux", "rack": "8"}}), false),
        (json!({"NodeMeta": {"none": ""}}), false),
        (json!({"ServiceMeta": {"version": "2"}}), true),
        (json!({"ServiceMeta": {"os": "linux"}}), false),
    ] {
        assert_eq!(matches_query(&service(query.clone()), &sample_instance()), expected, "{query}");
    }
    let mut critical = sample_instance();
    let load = Arc::make_mut(&mut critical.checks[1]);
    load.status = CheckStatus::Critical;
    assert!(!matches_query(&service(json!({})), &critical));
    assert!(matches_query(&service(json!({"IgnoreCheckIDs": ["load"]})), &critical));
}

#[test]
fn failover_order_is_nearest_first_without_duplicates() {
    let nearest = ["dc3", "dc2", "dc4"].map(str::to_owned);
    for (failover, expected) in [
        (json!({}), ""),
        (json!({"NearestN": 2}), "dc3 dc2"),
        (json!({"NearestN": 9}), "dc3 dc2 dc4"),
        (json!({"Datacenters": ["dc4", "unknown", "dc4", "dc2"]}), "dc4 dc2"),
        (json!({"NearestN": 1, "Datacenters": ["dc2", "dc3"]}), "dc3 dc2"),
        (
            json!({"Targets": [{"Datacenter": "dc2"}, {"Peer": "east"}, {"Datacenter": "dc3"}]}),
            "dc2 east dc3",
        ),
    ] {
        let order = failover_targets(&serde_json::from_value(failover.clone()).unwrap(), &nearest);
        let order = Vec::from_iter(order.into_iter().map(|it| it.datacenter + &it.peer));
        assert_eq!(order.join(" "), expected, "{failover}");
    }
}

#[test]
fn rejects_invalid_queries_with_consul_messages() {
    let web = json!({"Service": "web"});
    let failover =
        |failover: Value| json!({"Name": "n", "Service": {"Service": "web", "Failover": failover}});
    for (query, expected) in [
        (json!({"Service": web}), "Must be bound to a session"),
        (json!({"Name": "n"}), "Must provide a Service name to query"),
        (
            json!({"Name": "n", "Token": "<hidden>", "Service": web}),
            "Bad Token '<hidden>', it looks like a query definition with a redacted token was submitted",
        ),
        (failover(json!({"NearestN": -1})), "Bad NearestN '-1', must be >= 0"),
        (
            failover(json!({"NearestN": 1, "Targets": [{"Datacenter": "dc2"}]})),
            "Targets cannot be populated with NearestN or Datacenters",
        ),
        (failover(json!({"Targets": [{"Peer": "Other"}]})), "\"Other\" is not a valid peer name"),
        (
            failover(json!({"Targets": [{"Peer": "east", "Datacenter": "dc2"}]})),
            "a failover target cannot have both Peer and Datacenter",
        ),
        (
            json!({"Name": "n", "Service": {"Service": "web", "SamenessGroup": "g"}}),
            "sameness groups are an enterprise-only feature",
        ),
        (
            json!({"Name": "n", "Service": web, "DNS": {"TTL": "soon"}}),
            "Bad DNS TTL 'soon': time: invalid duration \"soon\"",
        ),
    ] {
        let query: PreparedQuery = serde_json::from_value(query).unwrap();
        let error = check(&query).unwrap_err().to_string();
        assert_eq!(error, format!("Invalid prepared query: {expected}"));
    }
    let template = json!({"Template": {"Type": "nope"}, "Service": web});
    let refused = check(&serde_json::from_value(template).unwrap()).unwrap_err();
    assert_eq!(refused.to_string(), "failed compiling template: Bad Template.Type 'nope'");
    let bound = json!({"Session": "s", "Service": web, "DNS": {"TTL": "1m"}});
    assert_eq!(check(&serde_json::from_value(bound).unwrap()), Ok(()));
}

#[test]
fn near_resolves_agent_client_ip_or_node() {
    let mut state = State::default();
    let node = r#"{"Node":"host","Address":"10.0.0.7"}"#;
    let command = Command::Register(wire::from_slice(node.as_bytes()).unwrap());
    fsm::apply(&mut state, 1, command, &mut ChangedTopics::default());
    let client = |address: &str| -> Option<IpAddr> { Some(address.parse().unwrap()) };
    for (near, own, client, expected) in [
        ("", "", None, None),
        ("", "_agent", None, Some("receiver")),
        ("other", "_agent", None, Some("other")),
        ("_ip", "other", client("10.0.0.7"), Some("host")),
        ("", "_ip", client("::ffff:10.0.0.7"), Some("host")),
        ("", "_ip", client("10.0.0.8"), None),
        ("", "_ip", None, None),
    ] {
        let options = ExecuteOptions {
            query: "q",
            near,
            agent: "receiver",
            client,
            limit: 0,
            connect: false,
            caller: acl::local(),
            secret: None,
        };
        let query = ServiceQuery { near: own.to_owned(), ..ServiceQuery::default() };
        let found = options.near(&state, &query);
        assert_eq!(found.as_deref(), expected, "{near} {own} {client:?}");
    }
}
