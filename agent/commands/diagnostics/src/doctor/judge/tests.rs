//! Each test adds a fault to the data of a healthy cluster and checks what `lictor doctor` reports.

mod ca;
mod calls;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;
use crate::{
    diagnosis::traffic::Visible,
    doctor::{bypass::MeshBypassServices, replication::Federation, wildcards::NamespaceWildcards},
};

const NOW: i64 = 1_800_000_000;

fn from_json<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Returns the `/v1/agent/self` response of a healthy server.
fn agent_self_response() -> Value {
    json!({
        "Config": {"Datacenter": "dc1", "NodeName": "s1", "Server": true},
        "DebugConfig": {
            "DNSAddrs": ["tcp://10.0.0.1:8600", "udp://10.0.0.1:8600"], "DNSDomain": "consul.",
            "DataDir": "/data", "SerfAdvertiseAddrLAN": "tcp://10.0.0.1:8301",
        },
        "Diagnosis": {"Disk": {"FreeBytes": 50u64 << 30, "TotalBytes": 100u64 << 30}},
    })
}

fn member_json(name: &str, ip: &str, status: u8) -> Value {
    json!({"Name": name, "Addr": ip, "Port": 8301, "Status": status, "Tags": {"role": "consul"}})
}

/// Returns the facts of a healthy server in a two-server cluster.
fn healthy_facts() -> DoctorFacts {
    let servers = json!([
        {"ID": "1", "Name": "s1", "Address": "10.0.0.1:8300", "Healthy": true},
        {"ID": "2", "Name": "s2", "Address": "10.0.0.2:8300", "Healthy": true},
    ]);
    DoctorFacts {
        address: "http://10.0.0.1:8500".to_owned(),
        ready: Ok(()),
        own: Ok(from_json(agent_self_response())),
        leader: Ok("10.0.0.1:8300".to_owned()),
        agent_clock: Some(1),
        server_clock: Some(0),
        members: Ok(from_json(json!([
            member_json("s1", "10.0.0.1", 1),
            member_json("s2", "10.0.0.2", 1)
        ]))),
        servers: Ok(from_json(json!({"Healthy": true, "FailureTolerance": 0, "Servers": servers}))),
        roots: Err(FetchError::Rejected("Connect must be enabled".to_owned())),
        unapplied: Ok(from_json(json!({}))),
        gateway_statuses: Vec::new(),
        mesh_bypass_services: MeshBypassServices::default(),
        namespace_wildcards: NamespaceWildcards::default(),
        critical_checks: Vec::new(),
        traffic: Ok(Some(Visible::default())),
        empty_targets: Ok(Some(Visible::default())),
        gateways: Ok(Some(Visible::default())),
        attached_routes: Ok(None),
        links: crate::doctor::links::LinkReports::default(),
        degraded: Ok(Some(Visible::default())),
        envoy_problems: Ok(Some(Visible::default())),
        federation: Federation::default(),
        ports: BTreeMap::from([("10.0.0.1:8301".to_owned(), PortState::Open)]),
        dns: Some(DnsProbe {
            address: "10.0.0.1:8600".parse().unwrap(),
            agent: DnsResult::Exists,
            machine: DnsResult::Exists,
        }),
        rebuild: Ok(None),
        security: Ok(None),
        peerings: Ok(None),
        peer_calls: Ok(None),
        webhook: None,
        elsewhere: None,
        now: NOW,
    }
}

/// Injects a fault and asserts that it causes exactly one finding, with a suggested fix.
fn assert_fault_is_reported(
    expected: Verdict,
    contains: &str,
    inject: impl FnOnce(&mut DoctorFacts),
) {
    let mut facts = healthy_facts();
    inject(&mut facts);
    let findings = evaluate_facts(&facts);
    let bad: Vec<_> = findings.iter().filter(|finding| finding.verdict != Verdict::Ok).collect();
    let [finding] = bad[..] else { panic!("{contains:?}: {bad:?}") };
    assert!(finding.verdict == expected && finding.text.contains(contains), "{finding:?}");
    assert!(!finding.mend.is_empty(), "{finding:?}");
}

#[test]
fn reports_configuration_that_envoy_rejected() {
    assert_fault_is_reported(Verdict::Broken, "the proxy db-proxy on n1: cannot bind", |facts| {
        let failures = json!([{"Result": "config_rejected", "Error": "cannot bind"}]);
        let proxy = json!({"Node": "n1", "ProxyID": "db-proxy", "Failures": failures});
        let value = from_json(json!({"Proxies": [proxy]}));
        facts.envoy_problems = Ok(Some(Visible { value, is_filtered: false }));
    });
}

#[test]
fn healthy_server_has_only_ok_findings() {
    let findings = evaluate_facts(&healthy_facts());
    let texts: Vec<&str> = findings.iter().map(|finding| finding.text.as_str()).collect();
    assert_eq!(
        texts,
        [
            "s1, a server of dc1, responds at http://10.0.0.1:8500",
            "the leader is 10.0.0.1:8300",
            "2 of 2 are healthy; 0 can fail without an outage",
            "0 of 2 members have failed",
            "no mesh calls were counted in the last minute",
            "the agent is reachable at 10.0.0.1:8301",
            "the clocks are in sync",
            "responds at 10.0.0.1:8600",
            "51200 MiB of 102400 MiB are free for /data",
        ]
    );
}

#[test]
fn reports_replication_errors() {
    assert_fault_is_reported(Verdict::Broken, "was wiped", |facts| {
        let problem = json!({"IsError": true, "Message": "dc1 was wiped", "Fix": "follow it"});
        let report = json!({"Role": "following", "Problems": [problem]});
        facts.federation = Federation::Reports(from_json(report), Vec::new());
    });
}

#[test]
fn warns_about_critical_services_but_not_maintenance() {
    let critical = |id: &str, service: &str| json!({"Node": "s1", "CheckID": id, "ServiceName": service, "Output": "timeout"});
    assert_fault_is_reported(
        Verdict::Warning,
        "1 service is critical: web on s1 (timeout)",
        |facts| {
            facts.critical_checks = from_json(json!([
                critical("_service_maintenance:db", "db"),
                critical("disk", ""),
                critical("http", "web"),
                critical("tcp", "web"),
            ]));
        },
    );
    assert_fault_is_reported(
        Verdict::Warning,
        "2 services are critical, including db on s1",
        |facts| {
            facts.critical_checks =
                from_json(json!([critical("tcp", "db"), critical("http", "web")]));
        },
    );
}

#[test]
fn reports_cluster_problems() {
    assert_fault_is_reported(
        Verdict::Broken,
        "s2 at 10.0.0.2:8301 does not respond to gossip: nothing listens",
        |facts| {
            facts.members = Ok(from_json(json!([member_json("s2", "10.0.0.2", 4)])));
            facts.ports.insert("10.0.0.2:8301".to_owned(), PortState::Closed);
        },
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "cannot reach server s2 at 10.0.0.2:8300: the machine",
        |facts| {
            facts.servers.as_mut().unwrap().servers[1].healthy = false;
            facts.ports.insert("10.0.0.2:8300".to_owned(), PortState::Unreachable);
        },
    );
    assert_fault_is_reported(Verdict::Warning, "server s2 at 10.0.0.2:8300 is lagging", |facts| {
        let slow = &mut facts.servers.as_mut().unwrap().servers[1];
        (slow.healthy, slow.serf_status) = (false, "alive".to_owned());
    });
    assert_fault_is_reported(Verdict::Broken, "has no leader", |facts| {
        facts.leader = Ok(String::new())
    });
    assert_fault_is_reported(Verdict::Broken, "cannot reach a server: No known", |facts| {
        facts.leader = Err(FetchError::Rejected("No known Consul servers".to_owned()));
    });
    assert_fault_is_reported(
        Verdict::Warning,
        "failed to join another server (LAN): Failed to join",
        |facts| {
            let problem = "Failed to join 10.0.0.9:8301: Connection refused".to_owned();
            facts.own.as_mut().unwrap().diagnosis.joining.insert("LAN".to_owned(), problem);
        },
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "waiting for 3 servers (bootstrap_expect), found 2",
        |facts| {
            let own = facts.own.as_mut().unwrap();
            own.debug_config.bootstrap_expect = 3;
            own.stats.raft.insert("latest_configuration".to_owned(), "[]".to_owned());
        },
    );
    assert_fault_is_reported(Verdict::Unknown, "not visible without 'operator:read'", |facts| {
        facts.servers = Err(FetchError::Permission("'operator:read'".to_owned()));
    });
}

#[test]
fn reports_agent_problems() {
    let own = |edit: fn(&mut Value)| {
        move |facts: &mut DoctorFacts| {
            let mut own = agent_self_response();
            edit(&mut own);
            facts.own = Ok(from_json(own));
        }
    };
    assert_fault_is_reported(Verdict::Broken, "not ready: not a voter yet", |facts| {
        facts.ready = Err(FetchError::Rejected("not a voter yet".to_owned()));
    });
    assert_fault_is_reported(Verdict::Unknown, "does not recognize the token", |facts| {
        facts.own = Err(FetchError::UnknownToken)
    });
    assert_fault_is_reported(Verdict::Broken, "10.0.0.1:8301, where nothing listens", |facts| {
        facts.ports.insert("10.0.0.1:8301".to_owned(), PortState::Closed);
    });
    assert_fault_is_reported(
        Verdict::Broken,
        "advertises loopback address 127.0.0.1:8301",
        own(|own| own["DebugConfig"]["SerfAdvertiseAddrLAN"] = json!("tcp://127.0.0.1:8301")),
    );
    assert_fault_is_reported(Verdict::Warning, "c1 advertises [fd00::3]:8301", |facts| {
        facts.members.as_mut().unwrap().push(from_json(member_json("c1", "fd00::3", 1)));
    });
    assert_fault_is_reported(Verdict::Broken, "no answer from DNS", |facts| {
        facts.dns.as_mut().unwrap().agent = DnsResult::NoAnswer;
    });
    assert_fault_is_reported(
        Verdict::Warning,
        "its token lacks permission to read them",
        |facts| {
            facts.own.as_mut().unwrap().debug_config.acls_enabled = true;
            facts.dns.as_mut().unwrap().agent = DnsResult::NoSuchName;
        },
    );
    assert_fault_is_reported(
        Verdict::Warning,
        "resolver does not forward names in consul",
        |facts| {
            facts.dns.as_mut().unwrap().machine = DnsResult::NoSuchName;
        },
    );
    assert_fault_is_reported(
        Verdict::Broken,
        "rejected some of this agent's registrations",
        |facts| {
            facts.own.as_mut().unwrap().diagnosis.refusal = Some("Permission denied".to_owned());
        },
    );
    assert_fault_is_reported(Verdict::Broken, "s9.dc1 is a server of another cluster", |facts| {
        facts.own.as_mut().unwrap().diagnosis.namesakes = vec!["s9.dc1".to_owned()];
    });
    assert_fault_is_reported(
        Verdict::Broken,
        "cannot sign sidecar certificates: the key is encrypted",
        |facts| {
            let problem = Some("the key is encrypted".to_owned());
            facts.own.as_mut().unwrap().diagnosis.authority = problem;
        },
    );
    let sealed = own(|own| own["Diagnosis"]["Vault"] = json!("Vault is sealed"));
    assert_fault_is_reported(Verdict::Warning, "provider fails: Vault is sealed", sealed);
    let full = own(|own| own["Diagnosis"]["Disk"]["FreeBytes"] = json!(50 << 20));
    assert_fault_is_reported(Verdict::Broken, "low disk space: 50 MiB", full);
    let low = own(|own| own["Diagnosis"]["Disk"]["FreeBytes"] = json!(5u64 << 30));
    assert_fault_is_reported(Verdict::Warning, "low disk space: 5120 MiB", low);
    assert_fault_is_reported(
        Verdict::Warning,
        "the certificate in /a.pem expires in 3 days",
        own(|own| own["Diagnosis"]["Certificates"] = json!({"/a.pem": NOW + 3 * 86_400})),
    );
    let rejected = own(|own| own["Diagnosis"]["RejectedTicket"] = json!("it is damaged"));
    assert_fault_is_reported(Verdict::Warning, "a proxy's ticket: it is damaged", rejected);
    let door = json!([{"Open": "gossip is not encrypted", "Close": "set encrypt"}]);
    assert_fault_is_reported(Verdict::Warning, "gossip is not encrypted", |facts| {
        facts.own.as_mut().unwrap().diagnosis.open_doors = from_json(door);
    });
}

#[test]
fn reports_kubernetes_problems() {
    let in_kubernetes = |facts: &mut DoctorFacts| {
        let operator = "lictor/lictor-operator".to_owned();
        facts.own.as_mut().unwrap().diagnosis.operator = Some(operator);
    };
    assert_fault_is_reported(
        Verdict::Warning,
        "cluster DNS does not forward names in consul",
        |facts| {
            in_kubernetes(facts);
            facts.dns.as_mut().unwrap().machine = DnsResult::NoSuchName;
        },
    );
    assert_fault_is_reported(Verdict::Broken, "no operator is ready", |facts| {
        in_kubernetes(facts);
        facts.webhook = Some(PortState::Closed);
    });
}

/// A server that failed to join may be cut off from a cluster that is still running. Recovering it
/// with `peers.json` would create a second cluster.
#[test]
fn does_not_suggest_peers_json_after_failed_join() {
    let mut facts = healthy_facts();
    facts.leader = Ok(String::new());
    let problem = "node name s1 is used by agent 1 at 10.0.0.9:8301".to_owned();
    facts.own.as_mut().unwrap().diagnosis.joining.insert("LAN".to_owned(), problem);
    let findings = evaluate_facts(&facts);
    let leader = findings.iter().find(|finding| finding.subject == "leader").unwrap();
    assert!(leader.mend.starts_with("fix the join error first"), "{leader:?}");
}

#[test]
fn lost_quorum_comes_before_its_consequences() {
    let mut facts = healthy_facts();
    facts.leader = Ok(String::new());
    let members = [("s1", 1), ("s2", 4), ("s3", 4)];
    let members = members.map(|(name, status)| member_json(name, "10.0.0.2", status));
    facts.members = Ok(from_json(json!(members)));
    let own = facts.own.as_mut().unwrap();
    let voters = format!("[{}]", ["{Suffrage:Voter ID:x Address:y}"; 3].join(" "));
    own.stats.raft.insert("latest_configuration".to_owned(), voters);
    own.diagnosis.joining.insert("LAN".to_owned(), "Connection refused".to_owned());
    let findings = evaluate_facts(&facts);
    let first = findings.iter().find(|finding| finding.verdict != Verdict::Ok).unwrap();
    assert!(first.text.ends_with("the quorum is lost; failed servers: s2, s3"), "{first:?}");
    assert!(first.mend.starts_with("start the missing servers"), "{first:?}");
    assert!(findings.iter().all(|finding| !finding.mend.contains("retry_join")), "{findings:?}");

    let joining = &mut facts.own.as_mut().unwrap().diagnosis.joining;
    joining.insert("LAN".to_owned(), "gossip is encrypted with another key".to_owned());
    assert_eq!(evaluate_facts(&facts)[1].subject, "joining");
}

/// Without a leader, a token error is misleading. A client agent needs a server to resolve tokens,
/// and a new server has no tokens yet.
#[test]
fn reports_missing_leader_instead_of_token_errors() {
    let silence = FetchError::NoResponse("no response within 1s".to_owned());
    for missing in [
        FetchError::UnknownToken,
        silence,
        FetchError::Rejected("no server can be asked".to_owned()),
    ] {
        assert_fault_is_reported(Verdict::Broken, "has no leader", |facts| {
            facts.leader = Ok(String::new());
            facts.members = Err(missing.clone());
            facts.own = Err(missing);
        });
    }
}

#[test]
fn reports_clock_skew_to_local_machine_and_server() {
    assert_fault_is_reported(Verdict::Warning, "10 s ahead of this machine's", |facts| {
        (facts.agent_clock, facts.server_clock) = (Some(10), Some(10));
    });
    assert_fault_is_reported(Verdict::Broken, "2 min behind its server's", |facts| {
        (facts.agent_clock, facts.server_clock) = (Some(0), Some(120));
    });
}

#[test]
fn warns_about_unapplied_entries_up_to_limit() {
    let entry = json!({"Kind": "service-router", "Name": "web", "Warning": "not applied"});
    assert_fault_is_reported(Verdict::Warning, "service-router/web: not applied", |facts| {
        facts.unapplied = Ok(from_json(json!({"Entries": [entry]})));
    });
    let unapplied = Ok(from_json(json!({"Entries": vec![entry; 25]})));
    let findings = evaluate_facts(&DoctorFacts { unapplied, ..healthy_facts() });
    assert_eq!(findings.iter().filter(|finding| finding.subject == "config entry").count(), 11);
    assert_eq!(findings.last().unwrap().text, "15 more config entries are not fully applied");
}

#[test]
fn reports_entries_that_were_not_validated() {
    assert_fault_is_reported(Verdict::Unknown, "7 config entries were not validated", |facts| {
        facts.unapplied = Ok(from_json(json!({"Unchecked": 7})));
    });
    assert_fault_is_reported(Verdict::Unknown, "were not validated: timeout", |facts| {
        facts.unapplied = Err(FetchError::NoResponse("timeout".to_owned()));
    });
}

#[test]
fn warns_about_traffic_that_can_bypass_the_mesh() {
    let expected = "traffic of a, b, c, d, e and 2 more services can bypass the mesh: pods without";
    assert_fault_is_reported(Verdict::Warning, expected, |facts| {
        facts.mesh_bypass_services.not_transparent = ('a'..='g').map(String::from).collect();
    });
    assert_fault_is_reported(Verdict::Warning, "of db can bypass the mesh: permissive", |facts| {
        facts.mesh_bypass_services.permissive = vec!["db".to_owned()];
    });
    assert_fault_is_reported(Verdict::Warning, "pods without a sidecar: shop/web", |facts| {
        let check = json!({"Output": "pods without a sidecar: shop/web", "Notes": "restart them"});
        facts.mesh_bypass_services.unprotected_pods = vec![from_json(check)];
    });
}

#[test]
fn pod_proxies_do_not_count_as_critical_services() {
    let check =
        |service: &str| json!({"Node": "n", "ServiceName": service, "Type": K8S_CHECK_TYPE});
    assert_fault_is_reported(Verdict::Warning, "1 service is critical: web on n", |facts| {
        let services = ["job-sidecar-proxy", "web", "web-sidecar-proxy"];
        facts.critical_checks = from_json(json!(services.map(check)));
    });
}

#[test]
fn suggests_more_replicas_without_a_leader_on_kubernetes() {
    let mut facts = healthy_facts();
    facts.leader = Ok(String::new());
    facts.own.as_mut().unwrap().diagnosis.operator = Some("lictor/lictor-operator".to_owned());
    let findings = evaluate_facts(&facts);
    let leader = findings.iter().find(|finding| finding.subject == "leader").unwrap();
    assert!(leader.mend.contains("server.replicas"), "{leader:?}");
}

#[test]
fn unlinked_destination_is_reported_once() {
    let entry = json!({"Kind": "service-defaults", "Name": "site", "Partial": true,
        "Warning": "reworded", "Cause": "unlinked_destination"});
    let problem = "site lacks a link";
    let path = json!({"Problem": problem, "Fix": "link it", "Cause": "unlinked_destination",
        "Service": "site"});
    assert_fault_is_reported(Verdict::Warning, problem, |facts| {
        facts.unapplied = Ok(from_json(json!({"Entries": [entry]})));
        let value = from_json(json!({"PathProblems": [path]}));
        facts.gateways = Ok(Some(Visible { value, is_filtered: false }));
    });
}

#[test]
fn join_advice_follows_the_cause_and_not_the_message() {
    for (cause, advice) in [("name_in_use", "change node_name"), ("newer", "list running agents")] {
        let mut facts = healthy_facts();
        let diagnosis = &mut facts.own.as_mut().unwrap().diagnosis;
        diagnosis.joining = from_json(json!({"LAN": "encrypted.example refused"}));
        diagnosis.join_causes = from_json(json!({"LAN": cause}));
        let findings = evaluate_facts(&facts);
        assert!(findings.iter().any(|finding| finding.mend.starts_with(advice)), "{findings:?}");
    }
}
