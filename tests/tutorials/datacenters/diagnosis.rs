//! Diagnostics cover all datacenters that share their config entries.

use std::fs;

use harness::within;
use serde_json::{Value, json};

use super::{
    member::{LIMIT, Member},
    workload::{Workload, upstream},
};
use crate::text;

#[test]
fn plan_suggest_and_doctor_cover_the_secondary_and_miss_it() {
    let fast = json!({"gossip_wan": {"probe_interval": "1s", "probe_timeout": "500ms", "suspicion_mult": 3}});
    let primary = Member::primary(&fast);
    let mut secondary = primary.secondary("dc2", &fast);
    let _workloads = [(&primary, "web", "dc1"), (&secondary, "batch", "dc2")].map(
        |(member, name, datacenter)| {
            let api = Workload::start(member, "api", &[]);
            let caller = Workload::start(member, name, &[upstream("api", "")]);
            caller.wait_for_response(0, datacenter);
            (api, caller)
        },
    );
    let expect_plan = |member: &Member, denied: &str, code: i32, expected: &str| {
        let sources = json!([{"Name": denied, "Action": "deny"}]);
        let entry = json!({"Kind": "service-intentions", "Name": "api", "Sources": sources});
        fs::write(member.agent.dir().join("deny.json"), entry.to_string()).unwrap();
        within(LIMIT, expected, || {
            let output = member.run("intention plan -detailed-exitcode deny.json");
            (output.status.code() == Some(code) && text(&output).contains(expected)).then_some(())
        });
    };
    for member in [&primary, &secondary] {
        expect_plan(member, "nobody", 0, "No changes");
        expect_plan(member, "web", 2, "1 would lose access");
        expect_plan(member, "batch", 2, "1 would lose access");
    }
    let suggested = primary.run("intention suggest -format json").stdout;
    let entries: Value = serde_json::from_slice(&suggested).unwrap();
    assert_eq!([0, 1].map(|at| entries[0]["Sources"][at]["Name"].clone()), ["web", "batch"]);

    secondary.kill();
    primary.wait_for_warning("all servers of datacenter dc2");
    assert!(text(&primary.run("doctor")).contains("all servers of datacenter dc2"));
    expect_plan(&primary, "nobody", 2, "errors above for: dc2");
    secondary.restart();
    within(LIMIT, "the end of the warning", || primary.report().problems.is_empty().then_some(()));
}

#[test]
fn datacenter_is_missed_after_a_restart_until_its_removal() {
    let mut primary = Member::primary(&json!({}));
    let mut secondary = primary.secondary("dc2", &json!({}));
    within(LIMIT, "the record", || {
        primary.agent.process.log().contains("datacenter recorded").then_some(())
    });
    secondary.kill();
    primary.kill();
    primary.restart();
    primary.wait_for_warning("all servers of datacenter dc2");
    assert!(!primary.run("force-leave -wan -prune any.dc3").status.success());
    assert!(primary.run("force-leave -wan -prune any.dc2").status.success());
    assert_eq!(primary.report().problems, []);
}

#[test]
fn gateway_of_another_datacenter_causes_no_warning() {
    let primary = Member::primary(&json!({}));
    let secondary = primary.secondary("dc2", &json!({}));
    for name in ["running", "stopped"] {
        let listeners = json!([{"Name": "main", "Port": 8080, "Protocol": "http"}]);
        primary.write(&json!({"Kind": "api-gateway", "Name": name, "Listeners": listeners}));
    }
    primary
        .must("PUT /v1/agent/service/register", &json!({"Name": "running", "Kind": "api-gateway"}));
    primary.write(&json!({"Kind": "service-defaults", "Name": "shop", "Protocol": "http"}));
    primary.write(&json!({"Kind": "service-resolver", "Name": "shop", "ConnectTimeout": "1s"}));
    let rules = json!([{"Services": [{"Name": "shop"}]}]);
    primary.write(&json!({"Kind": "http-route", "Name": "shop", "Parents": [{"Name": "running"}], "Rules": rules}));
    primary.must("PUT /v1/agent/service/register", &json!({"Name": "shop"}));
    secondary.wait_for_entries_of(&primary);
    within(LIMIT, "only the warning about the stopped gateway", || {
        let report = text(&secondary.run("doctor"));
        let is_alarm = |line: &str| {
            line.starts_with("warning") && (line.contains("running") || line.contains("shop"))
        };
        (report.contains("stopped has no healthy") && !report.lines().any(is_alarm)).then_some(())
    });
}
