//! Each test adds a fault to the data of a healthy cluster and checks what `lictor explain`
//! reports.

mod calls;
mod datacenters;
mod envoy;
mod gateways;
mod hops;
mod namespaces;
mod routing;

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::types::{
    connect::{CaRoot, CaRootList},
    health::CheckServiceNode,
};
use serde_json::{Value, json};

use super::*;
use crate::{
    diagnosis::{
        mtls::MtlsModeSettings,
        owners::NameOwners,
        probe::{Certificate, PortState, SidecarProbe},
        traffic::Visible,
    },
    explain::{
        envoys::Envoys,
        facts::{CatalogEntries, UpstreamChoice},
    },
};

const NOW: i64 = 1_800_000_000;
const DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";
const DB: &str = "10.0.0.2:21000";

/// Returns a health endpoint entry with one check.
fn health_entry_json(id: &str, port: u16, check: &Value) -> Value {
    let proxy = json!({
        "DestinationServiceName": "db", "DestinationServiceID": "db",
        "LocalServiceAddress": "127.0.0.1", "LocalServicePort": 5432,
        "Upstreams": [{"DestinationName": "db", "LocalBindPort": 5000}],
    });
    let kind = if id.ends_with("proxy") { "connect-proxy" } else { "" };
    json!({
        "Node": {"Node": "n1", "Address": "10.0.0.2"},
        "Service": {"Kind": kind, "ID": id, "Service": id, "Port": port, "Proxy": proxy},
        "Checks": [check],
    })
}

fn from_json<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Returns the data of a healthy cluster in which the service `web` can reach the service `db`.
fn healthy_facts() -> ExplainFacts {
    let passing = json!({"CheckID": "c", "Status": "passing"});
    let catalog_entries = |name: &str| CatalogEntries {
        name: name.to_owned(),
        instances: Ok(from_json(json!([health_entry_json(name, 80, &passing)]))),
        endpoints: Ok(from_json(json!([health_entry_json("db-sidecar-proxy", 21000, &passing)]))),
        is_linked: false,
        envoys: Envoys::default(),
    };
    let certificate = Certificate {
        identity: format!("spiffe://{DOMAIN}/ns/default/dc/dc1/svc/db"),
        not_before: NOW - 3600,
        not_after: NOW + 3 * 86_400,
        is_trusted: true,
    };
    let not_after = "2036-01-01T00:00:00Z".to_owned();
    let root = CaRoot { id: "r".to_owned(), not_after, ..CaRoot::default() };
    ExplainFacts {
        leader: Ok("10.0.0.1:8300".to_owned()),
        names: Ok(from_json(json!({"consul": [], "db": [], "web": []}))),
        source: catalog_entries("web"),
        destination: catalog_entries("db"),
        destination_argument: "db".to_owned(),
        owners: NameOwners::default(),
        allowed: Ok(from_json(json!({"Allowed": true}))),
        intentions: Ok(from_json(json!({"db": []}))),
        upstream: UpstreamChoice::default(),
        routing: Ok(None),
        remote: Vec::new(),
        hops: Vec::new(),
        has_request: false,
        roots: Ok(CaRootList {
            active_root_id: "r".to_owned(),
            trust_domain: DOMAIN.to_owned(),
            roots: vec![root],
        }),
        unapplied: Vec::new(),
        mtls: MtlsModeSettings::default(),
        replication: None,
        rebuild_wait: None,
        shown: BTreeMap::from([(DB.to_owned(), SidecarProbe::Certificate(certificate))]),
        failures: Vec::new(),
        are_sidecars_given: false,
        traffic: Ok(Some(Visible {
            value: from_json(json!({"Seconds": 900})),
            is_filtered: false,
        })),
        earlier_rows: None,
        reported: Vec::new(),
        other_envoy_problems: Vec::new(),
        now: NOW,
    }
}

/// Injects a fault and returns the worst verdict and the text of its first finding.
fn worst_finding(inject: impl FnOnce(&mut ExplainFacts)) -> (Verdict, String) {
    let mut facts = healthy_facts();
    inject(&mut facts);
    let findings = evaluate_facts(&facts);
    let worst = findings.iter().map(|finding| finding.verdict).max().unwrap();
    let first = findings.into_iter().find(|finding| finding.verdict == worst).unwrap();
    assert!(worst == Verdict::Ok || !first.mend.is_empty(), "{first:?}");
    (worst, first.text)
}

fn assert_fault_is_reported(
    expected: Verdict,
    contains: &str,
    inject: impl FnOnce(&mut ExplainFacts),
) {
    let (verdict, text) = worst_finding(inject);
    assert!(verdict == expected && text.contains(contains), "{contains:?}: {verdict:?} {text}");
}

#[test]
fn reachable_service_has_only_ok_findings() {
    let findings = evaluate_facts(&healthy_facts());
    let texts: Vec<&str> = findings.iter().map(|finding| finding.text.as_str()).collect();
    assert_eq!(
        texts,
        [
            "web runs on n1",
            "127.0.0.1:5000 on n1 forwards to db",
            "db runs on n1",
            "1 of 1 sidecars of db are healthy",
            "no intention matches, and the default allows it",
            "the sidecar at 10.0.0.2:21000 belongs to db; its certificate expires in 3 days",
            "the mesh's root certificate expires in 3272 days",
            "web -> 127.0.0.1:5000 -> 10.0.0.2:21000 -> 127.0.0.1:5432",
            "no calls from web were counted in the last 15 min",
        ]
    );
    assert!(findings.iter().all(|finding| finding.verdict == Verdict::Ok));
}

#[test]
fn reports_missing_or_outdated_replication() {
    for (role, error, verdict, contains) in [
        ("waiting", "", Verdict::Broken, "sidecars get no configuration"),
        ("following", "denied", Verdict::Warning, "in dc2 may be outdated: denied"),
        ("independent", "", Verdict::Warning, "dc2 is independent"),
        ("following", "", Verdict::Ok, "web runs on n1"),
    ] {
        let report = json!({"Datacenter": "dc2", "Role": role, "ConfigEntries": {"Error": error}});
        assert_fault_is_reported(verdict, contains, |facts| {
            facts.replication = Some(from_json(report));
        });
    }
    assert_fault_is_reported(Verdict::Unknown, "cannot be checked: this datacenter", |facts| {
        let reason = lictor_api::error::MISSING_INTENTIONS.to_owned();
        facts.allowed = Err(FetchError::Rejected(reason));
    });
}

#[test]
fn transparent_proxy_needs_no_upstream() {
    let mut facts = healthy_facts();
    let sidecar = Arc::make_mut(&mut facts.source.endpoints.as_mut().unwrap()[0].service);
    sidecar.proxy.upstreams.clear();
    sidecar.proxy.mode = "transparent".to_owned();
    let findings = evaluate_facts(&facts);
    assert!(findings.iter().all(|finding| finding.verdict == Verdict::Ok), "{findings:?}");
    assert!(findings.iter().any(|finding| finding.text.contains("redirected")), "{findings:?}");
}

#[test]
fn reports_missing_registrations() {
    let none = || Ok(Vec::new());
    assert_fault_is_reported(
        Verdict::Broken,
        "no service dbb is registered; did you mean db?",
        |facts| {
            facts.destination = CatalogEntries::new("dbb", none(), none());
        },
    );
    assert_fault_is_reported(Verdict::Broken, "registered without a sidecar", |facts| {
        facts.destination.endpoints = none();
    });
    assert_fault_is_reported(
        Verdict::Warning,
        "no service wbe is registered; did you mean web?",
        |facts| {
            facts.source = CatalogEntries::new("wbe", none(), none());
        },
    );
    assert_fault_is_reported(Verdict::Warning, "web is registered without a sidecar", |facts| {
        facts.source.endpoints = none();
    });
    assert_fault_is_reported(
        Verdict::Warning,
        "upstream for db; found one for unknown service bd",
        |facts| {
            let sidecar = Arc::make_mut(&mut facts.source.endpoints.as_mut().unwrap()[0].service);
            sidecar.proxy.upstreams[0].destination_name = "bd".to_owned();
        },
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "127.0.0.1:5000 cannot be used: a peer has no datacenters",
        |facts| {
            let sidecar = Arc::make_mut(&mut facts.source.endpoints.as_mut().unwrap()[0].service);
            sidecar.proxy.upstreams[0].destination_peer = "east".to_owned();
            sidecar.proxy.upstreams[0].datacenter = "dc2".to_owned();
            facts.upstream.peer = "east".to_owned();
            let node = &mut facts.source.endpoints.as_mut().unwrap()[0].node;
            Arc::make_mut(node).datacenter = "dc1".to_owned();
        },
    );
    assert_fault_is_reported(Verdict::Unknown, "not visible without 'service:read'", |facts| {
        facts.destination.instances = Err(FetchError::Permission("'service:read'".to_owned()));
    });
}

#[test]
fn reports_application_check_instead_of_alias_check() {
    let critical = |id: &str, name: &str, output: &str| {
        json!({
            "CheckID": id, "Name": name, "ServiceID": "db", "Status": "critical", "Output": output,
        })
    };
    let unhealthy = |check: Value, behind: Value| {
        move |facts: &mut ExplainFacts| {
            facts.destination.instances =
                Ok(from_json(json!([health_entry_json("db", 80, &behind)])));
            facts.destination.endpoints =
                Ok(from_json(json!([health_entry_json("db-sidecar-proxy", 21000, &check)])));
        }
    };
    let alias = critical("a", "Connect Sidecar Aliasing db", "");
    let full = critical("b", "disk", "disk full\u{1b}[2J\nmore");
    let expected = "check \"disk\" of db on n1 is critical: disk full[2J";
    assert_fault_is_reported(Verdict::Broken, expected, unhealthy(alias.clone(), full));
    let dead = critical("serfHealth", "Serf Health Status", "Agent not live or unreachable");
    assert_fault_is_reported(
        Verdict::Broken,
        "the agent of node n1 is dead",
        unhealthy(alias, dead),
    );
}

#[test]
fn reports_deciding_intention_with_precedence() {
    let deny = |list: Value| {
        move |facts: &mut ExplainFacts| {
            facts.allowed = Ok(from_json(json!({"Allowed": false})));
            facts.intentions = Ok(from_json(json!({ "db": list })));
        }
    };
    let of = |source: &str, precedence: u32| json!({"SourceName": source, "DestinationName": "db", "Precedence": precedence});
    assert_fault_is_reported(
        Verdict::Broken,
        "the intention web => db (exact match, precedence 9) denies it",
        deny(json!([of("api", 9), of("web", 9), of("*", 8)])),
    );
    let any = "the intention * => db (any source, precedence 8) denies it";
    assert_fault_is_reported(Verdict::Broken, any, deny(json!([of("api", 9), of("*", 8)])));
    assert_fault_is_reported(
        Verdict::Broken,
        "no intention matches, and the default denies it",
        deny(json!([])),
    );
}

#[test]
fn reports_sidecar_port_and_certificate_problems() {
    let shows = |shown: SidecarProbe| {
        move |facts: &mut ExplainFacts| facts.shown = BTreeMap::from([(DB.to_owned(), shown)])
    };
    let certificate = |edit: fn(&mut Certificate)| {
        let mut facts = healthy_facts();
        let Some(SidecarProbe::Certificate(mut certificate)) = facts.shown.remove(DB) else {
            unreachable!("the healthy facts contain a certificate")
        };
        edit(&mut certificate);
        shows(SidecarProbe::Certificate(certificate))
    };
    let closed = shows(SidecarProbe::NoResponse(PortState::Closed));
    assert_fault_is_reported(Verdict::Broken, "nothing listens at 10.0.0.2:21000", closed);
    assert_fault_is_reported(Verdict::Broken, "is not a sidecar", shows(SidecarProbe::NotSidecar));
    assert_fault_is_reported(
        Verdict::Warning,
        "no response",
        shows(SidecarProbe::NoResponse(PortState::Unreachable)),
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "expired 60 min ago",
        certificate(|it| it.not_after = NOW - 3600),
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "a clock is wrong",
        certificate(|it| it.not_before = NOW + 600),
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "any of the cluster's roots",
        certificate(|it| it.is_trusted = false),
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "was issued by another cluster",
        certificate(|it| it.identity = "spiffe://other.consul/ns/default/dc/dc1/svc/db".to_owned()),
    );
}

#[test]
fn alias_presents_the_certificate_of_its_pod() {
    let mut facts = healthy_facts();
    let alias =
        std::sync::Arc::make_mut(&mut facts.destination.endpoints.as_mut().unwrap()[0].service);
    let meta = [("pod-uid", "u"), ("k8s-pod-identity", "green")];
    alias.meta.extend(meta.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let Some(SidecarProbe::Certificate(shown)) = facts.shown.get_mut(DB) else { unreachable!() };
    shown.identity = shown.identity.replace("/svc/db", "/svc/green");
    let findings = evaluate_facts(&facts);
    let certificate = findings.iter().find(|finding| finding.subject == "certificate").unwrap();
    assert_eq!(certificate.verdict, Verdict::Ok, "{certificate:?}");
}

#[test]
fn verdict_is_unknown_without_leader() {
    assert_fault_is_reported(Verdict::Unknown, "has no leader", |facts| {
        facts.leader = Ok(String::new());
        facts.destination.endpoints =
            Err(FetchError::NoResponse("no response within 1s".to_owned()));
    });
}

#[test]
fn reports_only_failures_between_source_and_destination() {
    let expected = "10 s ago a connection from 10.0.0.9:1 failed: dial_failed: refused";
    assert_fault_is_reported(Verdict::Warning, expected, |facts| {
        let failure = |service: &str, error: &str| {
            json!({
                "TimestampSeconds": NOW - 10, "Side": "inbound", "Service": service,
                "Peer": "10.0.0.9:1", "Result": "dial_failed", "Error": error,
            })
        };
        let list = json!([failure("api", "other"), failure("db", "refused")]);
        facts.failures = vec![("127.0.0.1:19000".to_owned(), Ok(from_json(list)))];
    });
}

#[test]
fn reports_only_unapplied_entries_affecting_connection() {
    for (kind, name, expected) in [
        ("service-splitter", "DB", Verdict::Warning),
        ("service-defaults", "web", Verdict::Warning),
        ("proxy-defaults", "global", Verdict::Warning),
        ("service-splitter", "web", Verdict::Ok),
        ("service-defaults", "mail", Verdict::Ok),
        ("ingress-gateway", "db", Verdict::Ok),
    ] {
        let entry = from_json(json!({"Kind": kind, "Name": name, "Warning": "not applied"}));
        assert_eq!(
            worst_finding(|facts| facts.unapplied = vec![entry]).0,
            expected,
            "{kind}/{name}"
        );
    }
}

/// Returns the catalog entry of a pod's sidecar proxy. An empty `instance` ID describes a pod that
/// has a mesh identity but no service instance.
fn pod_proxy(mode: &str, instance: &str) -> CheckServiceNode {
    let status = if instance.is_empty() { "critical" } else { "passing" };
    let check = json!({"CheckID": "c", "Status": status});
    let mut entry = health_entry_json("db-sidecar-proxy", 21000, &check);
    entry["Service"]["Meta"] = json!({"pod-uid": "uid"});
    entry["Service"]["Proxy"] =
        json!({"DestinationServiceName": "db", "DestinationServiceID": instance, "Mode": mode});
    from_json(entry)
}

fn explain_summary(facts: &ExplainFacts) -> String {
    build_explain_report(evaluate_facts(facts), "web", "db").summary
}

#[test]
fn summary_claims_a_connection_only_if_the_upstream_is_known() {
    let mut facts = healthy_facts();
    facts.source.endpoints = Ok(vec![pod_proxy("transparent", "web")]);
    assert_eq!(explain_summary(&facts), "web reaches db");
    facts.source.endpoints = Ok(vec![pod_proxy("transparent", "web"), pod_proxy("direct", "web")]);
    let text = explain_summary(&facts);
    let warning = "The mesh allows web to call db, but check this first: 1 of 2 pods";
    assert!(text.starts_with(warning), "{text}");
    assert!(text.ends_with("the Service address of db bypasses it"), "{text}");
    facts.source.endpoints = Ok(Vec::new());
    assert!(explain_summary(&facts).starts_with("The mesh allows web to call db, but"));
}

#[test]
fn permissive_mode_counts_only_while_the_mesh_entry_allows_it() {
    for is_forbidden in [false, true] {
        let mut facts = healthy_facts();
        facts.mtls = from_json(json!({
            "service_defaults": [{"Name": "db", "MutualTLSMode": "permissive"}],
            "mesh_forbids_permissive": is_forbidden,
        }));
        facts.destination.endpoints = Ok(vec![pod_proxy("transparent", "db")]);
        assert_eq!(explain_summary(&facts).contains("permissive mode"), !is_forbidden);
    }
}

#[test]
fn denied_calls_reach_an_open_port_unless_the_caller_refuses_them() {
    for (mode, expected) in [("", Verdict::Broken), ("permissive", Verdict::Warning)] {
        let (verdict, text) = worst_finding(|facts| {
            facts.allowed = Ok(from_json(json!({"Allowed": false})));
            facts.source.endpoints = Ok(vec![pod_proxy("transparent", "web")]);
            facts.destination.endpoints = Ok(vec![pod_proxy("direct", "db")]);
            facts.mtls = from_json(json!({
                "service_defaults": [{"Name": "db", "MutualTLSMode": mode}],
            }));
        });
        assert_eq!(verdict, expected, "{mode}: {text}");
    }
}

#[test]
fn reports_destination_ports_that_are_open_without_mtls() {
    assert_fault_is_reported(Verdict::Warning, "1 of 1 pods of db have no transparent", |facts| {
        facts.destination.endpoints = Ok(vec![pod_proxy("direct", "db")]);
    });
    for (own, mesh_wide, is_open) in
        [("permissive", "", true), ("", "permissive", true), ("strict", "permissive", false)]
    {
        let mut facts = healthy_facts();
        facts.mtls = from_json(json!({
            "service_defaults": [{"Name": "DB", "MutualTLSMode": own}],
            "proxy_defaults": [{"Name": "global", "MutualTLSMode": mesh_wide}],
        }));
        assert_eq!(explain_summary(&facts), "web reaches db", "the mode applies only to pods");
        facts.destination.endpoints = Ok(vec![pod_proxy("transparent", "db")]);
        assert_eq!(
            explain_summary(&facts).contains("permissive mode"),
            is_open,
            "{own} {mesh_wide}"
        );
    }
}

#[test]
fn identity_only_proxies_are_callers_and_not_failed_instances() {
    let mut facts = healthy_facts();
    facts.source.instances = Ok(Vec::new());
    facts.source.endpoints = Ok(vec![pod_proxy("transparent", "")]);
    facts.destination.endpoints =
        Ok(vec![pod_proxy("transparent", ""), pod_proxy("transparent", "db")]);
    assert_eq!(explain_summary(&facts), "web reaches db");
    assert_fault_is_reported(Verdict::Unknown, "are not instances", |facts| {
        facts.destination.endpoints = Ok(vec![pod_proxy("transparent", "")]);
    });
}
