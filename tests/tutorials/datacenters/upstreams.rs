//! Sidecars reach the services of another datacenter.

use harness::within;
use serde_json::{Value, json};

use super::{
    member::{LIMIT, Member, intention},
    workload::{Workload, start_crossing_pairs, upstream},
};
use crate::{stays, text};

const SUBSCRIPTIONS_METRIC: &str = "lictor.mesh.remote_services";

fn redirect(name: &str, service: &str, datacenter: &str) -> Value {
    json!({"Kind": "service-resolver", "Name": name,
        "Redirect": {"Service": service, "Datacenter": datacenter}})
}

/// `update` is `pass` or `fail`.
fn update_check(member: &Member, service: &str, update: &str) {
    member.must(&format!("PUT /v1/agent/check/{update}/{service}"), &Value::Null);
}

#[test]
fn remote_callers_share_one_subscription_and_obey_intentions() {
    let primary = Member::primary(&json!({}));
    let secondary = primary.secondary("dc2", &json!({}));
    let (_apis, [in_dc1, in_dc2]) = start_crossing_pairs(&primary, &secondary);
    let others =
        ["batch", "report"].map(|name| Workload::start(&primary, name, &[upstream("api", "dc2")]));
    in_dc2.wait_for_response(0, "dc1");
    for caller in others.iter().chain([&in_dc1]) {
        caller.wait_for_response(0, "dc2");
    }

    // A changed resolver updates the gauge before its next interval.
    primary.write(&json!({"Kind": "service-resolver", "Name": "unused", "ConnectTimeout": "1s"}));
    let has_one_subscription = || primary.gauge(SUBSCRIPTIONS_METRIC) == Some(1.0);
    within(LIMIT, "one subscription", || has_one_subscription().then_some(()));
    stays("one subscription", has_one_subscription);

    primary.write(&intention("api", "deny"));
    for caller in [&in_dc1, &in_dc2] {
        caller.wait_for_response(0, "");
    }
    stays("only web is denied", || in_dc1.call(0).is_empty() && others[0].call(0) == "dc2");
    primary.delete("/v1/config/service-intentions/api");
    in_dc1.wait_for_response(0, "dc2");
    in_dc2.wait_for_response(0, "dc1");
}

#[test]
fn redirect_split_and_query_failover_cross_datacenters() {
    const REDIRECT: usize = 0;
    const SPLIT: usize = 1;
    const QUERY: usize = 2;
    let primary = Member::primary(&json!({}));
    let http = json!({"protocol": "http"});
    primary.write(&json!({"Kind": "proxy-defaults", "Name": "global", "Config": http}));
    primary.write(&redirect("api-dc2", "api", "dc2"));
    let splits = json!([{"Weight": 50, "Service": "api"}, {"Weight": 50, "Service": "api-dc2"}]);
    primary.write(&json!({"Kind": "service-splitter", "Name": "both", "Splits": splits}));
    let service = json!({"Service": "api", "Failover": {"Datacenters": ["dc2"]}});
    primary.must("POST /v1/query", &json!({"Name": "nearest", "Service": service}));
    let secondary = primary.secondary("dc2", &json!({}));

    let _apis = [&primary, &secondary].map(|member| Workload::start(member, "api", &[]));
    let query =
        json!({"DestinationType": "prepared_query", "DestinationName": "nearest", "Config": http});
    let web =
        Workload::start(&primary, "web", &[upstream("api-dc2", ""), upstream("both", ""), query]);
    web.wait_for_response(REDIRECT, "dc2");
    web.wait_for_response(SPLIT, "dc1");
    web.wait_for_response(SPLIT, "dc2");
    web.wait_for_response(QUERY, "dc1");
    stays("the routes", || web.call(REDIRECT) == "dc2" && web.call(QUERY) == "dc1");

    for (update, datacenter) in [("fail", "dc2"), ("pass", "dc1")] {
        update_check(&primary, "api", update);
        web.wait_for_response(QUERY, datacenter);
        stays("the query's datacenter", || web.call(QUERY) == datacenter);
    }
}

#[test]
fn unknown_datacenter_is_named_and_delays_no_local_update() {
    const LOCAL: usize = 2;
    let server = Member::primary(&json!({}));
    server.write(&redirect("billing", "billing", "nowhere"));
    let upstreams = [upstream("billing", ""), upstream("api", "missing"), upstream("db", "")];
    let web = Workload::start(&server, "web", &upstreams);
    let _database = Workload::start(&server, "db", &[]);
    web.wait_for_response(LOCAL, "dc1");
    for (update, expected) in [("fail", ""), ("pass", "dc1")] {
        update_check(&server, "db", update);
        web.wait_for_response(LOCAL, expected);
    }
    assert_eq!([web.call(0), web.call(1)], ["", ""]);

    for datacenter in ["nowhere", "missing"] {
        server.wait_for_logged_warning(&[datacenter, "is unknown"]);
    }
    let output = server.run("explain web billing");
    assert!(!output.status.success() && text(&output).contains("nowhere"), "{}", text(&output));
}
