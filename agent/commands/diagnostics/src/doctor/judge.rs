//! Evaluates the data that `lictor doctor` gathered. This module does no I/O, so tests need no
//! agent.

use std::collections::BTreeSet;

use lictor_api::{
    contract::{K8S_CHECK_TYPE, SIDECAR_PROXY_SUFFIX},
    failure::JoinCause,
    types::{proxy_problem::ProxyProblemCode, rebuild::RebuildStatus},
};

use super::{
    authority, certificates, default_policy, degraded, entries, envoy,
    facts::{AgentSelf, DnsProbe, DoctorFacts, gossip_address},
    gateways, rebuild, traffic,
};
use crate::{
    diagnosis::{
        FetchError, Finding, Verdict, format_duration,
        gateway::GATEWAY,
        one_line,
        probe::PortState,
        proxies::{self, PROXY},
        shell_quote,
        traffic::visible,
    },
    dns::DnsResult,
    members::is_server,
};

/// Clock skew above which the clocks are considered unsynchronized, in seconds.
const SKEW_WARNING_SECONDS: i64 = 5;
/// Clock skew above which the verdict is "broken", in seconds. Tokens and certificates then expire
/// at the wrong time.
const SKEW_BROKEN_SECONDS: i64 = 60;
/// Distinguishes a lagging server from an unreachable one. An unhealthy server is reported as
/// lagging if gossip shows it as alive and it contacted the leader within this many seconds.
const RECENT_CONTACT_SECONDS: u64 = 5;
/// Free space below which a disk causes a warning, provided that less than 10% is free.
const LOW_DISK_SPACE_BYTES: u64 = 10 << 30;
/// Free space below which a server will soon fail to write its Raft log.
const CRITICAL_DISK_SPACE_BYTES: u64 = 100 << 20;
/// Suggested fix when the cluster has no leader and the agent rejects the user's token. The agent
/// then does not report its join errors. Only its recovery token works without servers.
const CHECK_LOG_ADVICE: &str = "check the agent's log (journalctl -u consul) for join errors such \
                                as a wrong gossip key, or pass acl.tokens.agent_recovery as -token \
                                to show them here; see docs/operations/recovery.md";
/// Suggested fix when servers on Kubernetes have no Raft leader. After a scale-down of the
/// StatefulSet, the deleted servers may still be Raft voters. Their volumes still exist, so raising
/// the replica count restores the quorum.
const RAISE_REPLICAS_ADVICE: &str = "if the chart value server.replicas was lowered, for example \
                                     by helm rollback, raise it to its previous value again; \
                                     otherwise find out why the other servers are not running";
/// Advice for join errors that the agent's own configuration causes.
const JOIN_ERROR_ADVICE: [(JoinCause, &str); 5] = [
    (
        JoinCause::UnencryptedPeer,
        "check that retry_join uses the gossip port (8301, or 8302 for the WAN) and that all \
         agents have the same key (encrypt); HashiCorp Consul agents cannot be joined",
    ),
    (
        JoinCause::GossipKey,
        "use the same key on all agents; if this agent missed a lictor keyring rotation, set \
         encrypt to the new key and move serf/local.keyring out of its data_dir",
    ),
    (
        JoinCause::OtherDatacenter,
        "set datacenter to match, or join that datacenter with retry_join_wan",
    ),
    (JoinCause::NameInUse, "change node_name on one of the two agents"),
    (
        JoinCause::AutoJoin,
        "check the provider= entry, the agent's cloud credentials and its access to the cloud \
         API; see docs/vms/auto-join.md",
    ),
];
/// COMPAT: older agents report only a message, and the cause decides the verdict without a leader.
const OLDER_JOIN_ERRORS: [(&str, JoinCause); 5] = [
    ("does not speak encrypted", JoinCause::UnencryptedPeer),
    ("encrypted", JoinCause::GossipKey),
    ("is of datacenter", JoinCause::OtherDatacenter),
    ("is used by", JoinCause::NameInUse),
    ("auto-join", JoinCause::AutoJoin),
];
/// Advice for all other join errors.
const JOIN_ADDRESS_ADVICE: &str = "list running agents with their gossip port in retry_join (8301) \
                                   or retry_join_wan (8302); HashiCorp Consul agents cannot be \
                                   joined";
/// Advice for the join errors of an agent that has lost its servers.
const REJOIN_ADVICE: &str = "the agent rejoins when the servers return; if they are running, check \
                             the network path to them";

/// Returns the results of all checks of `lictor doctor`, starting with the checks of the agent.
pub(super) fn evaluate_facts(facts: &DoctorFacts) -> Vec<Finding> {
    let (own, leader) = (&facts.own, leader_finding(facts));
    let has_leader = leader.verdict == Verdict::Ok;
    // Without a leader, the agent cannot resolve ACL tokens, so every other check would fail too.
    // Report only the missing leader.
    if !has_leader && cannot_resolve_tokens(facts) {
        return vec![certificates::request_finding(&facts.ready).unwrap_or(leader)];
    }
    if let Err(error @ (FetchError::UnknownToken | FetchError::UnverifiedToken(_))) = own {
        return vec![Finding::unknown("token", error)];
    }
    let mut findings = vec![match own {
        Ok(own) => agent_identity_finding(facts, own),
        Err(missing) => Finding::unknown("agent", missing),
    }];
    // The cause comes first: lost servers cause join errors, and a failed join hides the leader.
    if !has_leader && has_lost_servers(facts) {
        findings.push(leader);
        findings.extend(join_error_findings(facts, Verdict::Warning, REJOIN_ADVICE));
    } else {
        let verdict = if has_leader { Verdict::Warning } else { Verdict::Broken };
        findings.extend(join_error_findings(facts, verdict, JOIN_ADDRESS_ADVICE));
        findings.push(leader);
    }
    if has_leader {
        findings.extend(readiness_finding(facts));
        findings.extend(server_health_findings(facts));
        findings.extend(single_server_pod_finding(facts));
    }
    findings.extend(failed_member_findings(facts));
    findings.extend(facts.members.iter().flat_map(|it| default_policy::findings(it)));
    let (replication, other_datacenters) = facts.federation.findings();
    findings.extend(replication);
    findings.extend(envoy::findings(&facts.envoy_problems));
    let has_operator = facts.own.as_ref().is_ok_and(|own| own.diagnosis.operator.is_some());
    findings.extend(rebuild::findings(&facts.rebuild, has_operator));
    // A waiting proxy has no stream, and the rebuild's finding has the fix for that.
    let is_held = visible(&facts.rebuild).is_some_and(RebuildStatus::holds_all_proxies);
    let problems = visible(&facts.traffic).into_iter().flat_map(|it| &it.problems);
    findings.extend(proxies::findings(
        problems.filter(|it| !is_held || it.code != ProxyProblemCode::Disconnected),
    ));
    findings
        .extend(visible(&facts.traffic).and_then(|it| proxies::unanswered_finding(&it.unanswered)));
    findings.extend(super::security::findings(&facts.security));
    findings.extend(degraded::findings(&facts.degraded));
    findings.extend(traffic::findings(&facts.traffic, &facts.empty_targets));
    findings.extend(gateways::findings(
        &facts.gateways,
        &facts.gateway_statuses,
        facts.links.warnings(),
        &facts.namespace_wildcards.owners,
    ));
    // The gateway check reads only the configuration, which must not look like a working gateway.
    if findings.iter().any(|it| it.subject == PROXY) {
        findings.retain(|it| it.subject != GATEWAY || it.verdict != Verdict::Ok);
    }
    findings.extend(critical_services_finding(facts));
    findings.extend(super::addresses::finding(facts));
    findings.extend(clock_skew_findings(facts));
    findings.extend(dns_server_finding(facts, has_leader));
    findings.extend(authority::findings(facts, has_leader));
    if let Ok(own) = own {
        findings.extend(duplicate_datacenter_finding(own));
        findings.extend(rejected_registration_finding(own));
        findings.extend(rejected_ticket_finding(own));
        findings.extend(disk_space_finding(own));
        findings.extend(certificates::findings(&own.diagnosis, facts.now));
        findings.extend(own.diagnosis.open_doors.iter().map(|door| {
            Finding::new(Verdict::Warning, "open door", door.open.as_str(), door.close.as_str())
        }));
        findings.extend(system_resolver_finding(facts, own));
        findings.extend(operator_webhook_finding(facts, own));
    }
    findings.extend(facts.mesh_bypass_services.bypass_warnings());
    findings.extend(facts.namespace_wildcards.warnings());
    findings.extend(super::attached_routes::findings(&facts.attached_routes));
    findings.extend(entries::findings(&facts.unapplied, &facts.gateways, has_leader));
    // The summary quotes the first warning, which should be about this datacenter.
    findings.extend(other_datacenters);
    findings.extend(super::peering::findings(&facts.peerings, facts.servers.is_ok()));
    findings.extend(super::peering::call_findings(&facts.peer_calls));
    findings.extend(facts.elsewhere.clone());
    findings
}

/// Returns whether the request to `/v1/agent/self` failed in a way that suggests the agent cannot
/// resolve ACL tokens. If the cluster has no leader, such a failure does not prove that the token
/// is invalid.
fn cannot_resolve_tokens(facts: &DoctorFacts) -> bool {
    matches!(
        facts.own,
        Err(FetchError::UnknownToken
            | FetchError::UnverifiedToken(_)
            | FetchError::Rejected(_)
            | FetchError::NoResponse(_))
    )
}

/// Reports the name, role and datacenter of the agent that responded.
fn agent_identity_finding(facts: &DoctorFacts, own: &AgentSelf) -> Finding {
    let kind = if own.config.server { "server" } else { "client agent" };
    let (node, datacenter) = (&own.config.node_name, &own.config.datacenter);
    Finding::ok("agent", format!("{node}, a {kind} of {datacenter}, responds at {}", facts.address))
}

/// Reports failed attempts to join the cluster. `fallback` is the advice for unreachable addresses.
fn join_error_findings(facts: &DoctorFacts, verdict: Verdict, fallback: &str) -> Vec<Finding> {
    let errors = facts.own.iter().flat_map(|own| &own.diagnosis.joining);
    let findings = errors.map(|(pool, reason)| {
        let text =
            format!("the agent failed to join another server ({pool}): {}", one_line(reason));
        Finding::new(verdict, "joining", text, join_error_advice(facts, pool).unwrap_or(fallback))
    });
    findings.collect()
}

fn join_error_advice(facts: &DoctorFacts, pool: &str) -> Option<&'static str> {
    let diagnosis = &facts.own.as_ref().ok()?.diagnosis;
    let cause = diagnosis.join_causes.get(pool).copied().or_else(|| {
        let message = diagnosis.joining.get(pool)?;
        OLDER_JOIN_ERRORS.iter().find(|(words, _)| message.contains(words)).map(|it| it.1)
    })?;
    JOIN_ERROR_ADVICE.iter().find(|(known, _)| *known == cause).map(|it| it.1)
}

/// Returns whether the agent has known other servers, and its configuration does not prevent it
/// from joining them. Meaningful only without a leader.
fn has_lost_servers(facts: &DoctorFacts) -> bool {
    let is_misconfigured = join_error_advice(facts, "LAN").is_some();
    let has_known_servers = voter_count(facts) > 1 || !failed_servers(facts).is_empty();
    has_known_servers && !is_misconfigured && pending_bootstrap_finding(facts).is_none()
}

/// Returns the number of Raft voters, or 0 on a client agent.
fn voter_count(facts: &DoctorFacts) -> usize {
    let servers =
        facts.own.as_ref().ok().and_then(|own| own.stats.raft.get("latest_configuration"));
    servers.map_or(0, |servers| servers.matches("Suffrage:Voter").count())
}

fn failed_servers(facts: &DoctorFacts) -> Vec<&str> {
    facts.failed().filter(|it| is_server(&it.tags)).map(|it| it.name.as_str()).collect()
}

/// Reports a server that is still waiting to bootstrap or join its first cluster.
fn pending_bootstrap_finding(facts: &DoctorFacts) -> Option<Finding> {
    let own = facts.own.as_ref().ok()?;
    if own.stats.raft.get("latest_configuration").is_none_or(|servers| servers != "[]") {
        return None;
    }
    let (text, mend) = match own.debug_config.bootstrap_expect {
        0 => (
            "this server has no cluster and is waiting to be added to one".to_owned(),
            "add an existing server to retry_join, or set bootstrap_expect for a new cluster",
        ),
        expected => {
            let known = facts.members.iter().flatten().filter(|it| is_server(&it.tags)).count();
            (
                format!(
                    "no cluster yet: waiting for {expected} servers (bootstrap_expect), found \
                     {known}"
                ),
                "start the other servers with the same bootstrap_expect and retry_join; use 1 for \
                 a single server",
            )
        }
    };
    Some(Finding::new(Verdict::Broken, "leader", text, mend))
}

/// Reports the cluster's leader, or the reason why there is none.
fn leader_finding(facts: &DoctorFacts) -> Finding {
    if let Some(awaiting_bootstrap) = pending_bootstrap_finding(facts) {
        return awaiting_bootstrap;
    }
    let gone = failed_servers(facts);
    let restart = "start the missing servers, or restore the network to them; only if they are \
                   permanently lost, list the remaining servers in raft/peers.json (see \
                   docs/operations/recovery.md)";
    let (text, mend) = match &facts.leader {
        Ok(address) if !address.is_empty() => {
            return Finding::ok("leader", format!("the leader is {address}"));
        }
        Ok(_) => {
            let (voters, names) = (voter_count(facts), gone.join(", "));
            let cause = match gone.len() {
                0 => "a quorum of servers must be running and connected".to_owned(),
                count if (1..=2 * count).contains(&voters) => {
                    format!("the quorum is lost; failed servers: {names}")
                }
                _ => format!("failed servers: {names}"),
            };
            (format!("the cluster has no leader, so writes fail; {cause}"), restart)
        }
        Err(missing) if !gone.is_empty() => (
            format!(
                "this agent cannot reach a server: {missing}; failed servers: {}",
                gone.join(", ")
            ),
            restart,
        ),
        Err(missing) => (
            format!("this agent cannot reach a server: {missing}"),
            "start a server, or join one with lictor join ADDRESS and add it to retry_join",
        ),
    };
    let mend = match &facts.own {
        Ok(own) if own.diagnosis.operator.is_some() => RAISE_REPLICAS_ADVICE,
        // The cluster may be running without this server. Do not suggest `peers.json`, which would
        // create a second cluster.
        Ok(own) if !own.diagnosis.joining.is_empty() && !has_lost_servers(facts) => {
            "fix the join error first; if the other servers are permanently lost, see \
             docs/operations/recovery.md"
        }
        _ if cannot_resolve_tokens(facts) => CHECK_LOG_ADVICE,
        _ => mend,
    };
    Finding::new(Verdict::Broken, "leader", text, mend)
}

/// Reports why the agent is not ready, if applicable.
fn readiness_finding(facts: &DoctorFacts) -> Option<Finding> {
    let Err(FetchError::Rejected(missing)) = &facts.ready else { return None };
    if let Some(finding) = certificates::request_finding(&facts.ready) {
        return Some(finding);
    }
    let text = format!("the agent is not ready: {missing}");
    let mend = "if this persists, check the agent's log (lictor monitor)";
    Some(Finding::new(Verdict::Broken, "agent", text, mend))
}

/// Reports each unhealthy server, or that all servers are healthy.
fn server_health_findings(facts: &DoctorFacts) -> Vec<Finding> {
    let health = match &facts.servers {
        Err(missing) => return vec![Finding::unknown("servers", missing)],
        Ok(health) => health,
    };
    let unhealthy = facts.unhealthy().map(|server| {
        let (name, address) = (&server.name, &server.address);
        let has_recent_contact = server.last_contact.0.as_secs() < RECENT_CONTACT_SECONDS;
        if has_recent_contact && server.serf_status == "alive" {
            let text = format!("server {name} at {address} is lagging behind the leader");
            let mend = "if this persists, check its CPU, disk, network and log";
            return Finding::new(Verdict::Warning, "servers", text, mend);
        }
        let seen = describe_port_probe(facts, address, "server RPC");
        let text = format!("the leader cannot reach server {name} at {address}{seen}");
        let mend = format!(
            "start it, or run lictor operator raft remove-peer -id={} if it is permanently gone",
            shell_quote(&server.id)
        );
        Finding::new(Verdict::Broken, "servers", text, mend)
    });
    let mut findings: Vec<Finding> = unhealthy.collect();
    if findings.is_empty() {
        let (all, spare) = (health.servers.len(), health.failure_tolerance);
        let text = format!("{all} of {all} are healthy; {spare} can fail without an outage");
        findings.push(Finding::ok("servers", text));
    }
    findings
}

/// Warns if the only server is a pod of the chart, because a routine drain of its node stops it.
fn single_server_pod_finding(facts: &DoctorFacts) -> Option<Finding> {
    facts.own.as_ref().ok()?.diagnosis.operator.as_ref()?;
    let [server] = &facts.servers.as_ref().ok()?.servers[..] else { return None };
    let text = format!(
        "{} is the only server, so no mesh pod can start while a drain has evicted it; with a \
         node-local volume, it cannot move to another node",
        server.name
    );
    let mend = "for production, set the chart value server.replicas=3";
    server
        .name
        .ends_with("-server-0")
        .then(|| Finding::new(Verdict::Warning, "servers", text, mend))
}

/// Reports each failed gossip member, or that none has failed.
fn failed_member_findings(facts: &DoctorFacts) -> Vec<Finding> {
    let members = match &facts.members {
        Err(missing) => return vec![Finding::unknown("members", missing)],
        Ok(members) => members,
    };
    let failed = facts.failed().map(|member| {
        let name = &member.name;
        let address = gossip_address(member).map(|at| at.to_string()).unwrap_or_default();
        let seen = describe_port_probe(facts, &address, "gossip");
        let text = format!("{name} at {address} does not respond to gossip{seen}");
        let mend = format!(
            "start it, or run lictor force-leave {} if it is permanently gone",
            shell_quote(name)
        );
        Finding::new(Verdict::Broken, "members", text, mend)
    });
    let mut findings: Vec<Finding> = failed.collect();
    if findings.is_empty() {
        let text = format!("0 of {} members have failed", members.len());
        findings.push(Finding::ok("members", text));
    }
    findings
}

/// Warns about services with a critical health check, and quotes the output of one such check.
/// Maintenance mode also creates a critical check, which is ignored because it is intentional.
///
/// The checks of pod proxies are ignored too. Such a check either repeats the check of the pod's
/// instance, or is always critical because the pod has only an identity.
fn critical_services_finding(facts: &DoctorFacts) -> Option<Finding> {
    let is_switch = |id: &str| id.starts_with("_service_maintenance") || id == "_node_maintenance";
    let switches = facts.critical_checks.iter().filter(|check| is_switch(&check.check_id));
    let nodes_with_maintenance = BTreeSet::from_iter(switches.map(|check| &check.node));
    let mut checks = facts.critical_checks.iter().filter(|check| {
        let is_pod_proxy = check.check_type == K8S_CHECK_TYPE
            && check.service_name.ends_with(SIDECAR_PROXY_SUFFIX);
        // An alias repeats another check, which is listed itself.
        let is_maintenance = is_switch(&check.check_id)
            || check.check_type == "alias" && nodes_with_maintenance.contains(&check.node);
        !(check.service_name.is_empty() || is_maintenance || is_pod_proxy)
    });
    let services: BTreeSet<&String> = checks.clone().map(|check| &check.service_name).collect();
    let first = checks.next()?;
    let count = match services.len() {
        1 => "1 service is critical:".to_owned(),
        count => format!("{count} services are critical, including"),
    };
    let mut text = format!("{count} {} on {}", first.service_name, first.node);
    if !first.output.is_empty() {
        text += &format!(" ({})", one_line(&first.output));
    }
    let mend = "fix the service or its health check; the web UI and /v1/health/state/critical list \
                all failing checks";
    Some(Finding::new(Verdict::Warning, "services", text, mend))
}

/// Describes the result of probing `address` from this machine. The text is appended to a finding
/// about an agent that its peers cannot reach. `what` names the protocol, such as `gossip`.
fn describe_port_probe(facts: &DoctorFacts, address: &str, what: &str) -> String {
    let seen = match facts.ports.get(address) {
        None => return String::new(),
        Some(PortState::Closed) => "nothing listens there",
        Some(PortState::Unreachable) => "the machine is down, or a firewall drops the traffic",
        Some(PortState::Open) => {
            return format!(
                ": the port is reachable from here, so {what} is blocked between the agents"
            );
        }
    };
    format!(": {seen}")
}

/// Compares the agent's clock with this machine's clock and with a server's clock.
fn clock_skew_findings(facts: &DoctorFacts) -> Vec<Finding> {
    let agent = facts.agent_clock;
    let server = agent.zip(facts.server_clock).map(|(agent, server)| agent - server);
    let others = [(agent, "this machine's"), (server, "its server's")];
    let apart = others.into_iter().filter_map(|(ahead, other)| {
        let ahead = ahead.filter(|ahead| ahead.abs() > SKEW_WARNING_SECONDS)?;
        let direction = if ahead > 0 { "ahead of" } else { "behind" };
        let verdict =
            if ahead.abs() > SKEW_BROKEN_SECONDS { Verdict::Broken } else { Verdict::Warning };
        let text = format!("the agent's clock is {} {direction} {other}", format_duration(ahead));
        let mend =
            "run timedatectl set-ntp true on both machines; certificates need correct clocks";
        Some(Finding::new(verdict, "clock", text, mend))
    });
    let mut findings: Vec<Finding> = apart.collect();
    if findings.is_empty() && agent.is_some() {
        findings.push(Finding::ok("clock", "the clocks are in sync"));
    }
    findings
}

/// Reports whether the agent's DNS server is enabled and answers queries.
fn dns_server_finding(facts: &DoctorFacts, has_leader: bool) -> Option<Finding> {
    let own = &facts.own.as_ref().ok()?.debug_config;
    let warning = |text: String, mend: &str| Finding::new(Verdict::Warning, "dns", text, mend);
    if own.dns_addrs.is_empty() {
        let mend = "set ports.dns if this agent should serve DNS";
        return Some(warning("the agent's DNS is off".to_owned(), mend));
    }
    let DnsProbe { address, agent, .. } = facts.dns.as_ref()?;
    Some(match agent {
        // A client agent cannot answer DNS queries without a server.
        DnsResult::NoAnswer if !has_leader => return None,
        DnsResult::NoAnswer => Finding::new(
            Verdict::Broken,
            "dns",
            format!("no answer from DNS at {address}"),
            "check the firewall and the agent's log (lictor monitor)",
        ),
        DnsResult::NoSuchName if own.acls_enabled => warning(
            format!(
                "DNS at {address} returns no services: its token lacks permission to read them"
            ),
            "lictor acl set-agent-token dns TOKEN; create the token with \
             -templated-policy=builtin/dns",
        ),
        _ => Finding::ok("dns", format!("responds at {address}")),
    })
}

/// Warns if the system resolver does not forward queries to the agent. Skipped in dev mode, where
/// users query the DNS port directly.
fn system_resolver_finding(facts: &DoctorFacts, own: &AgentSelf) -> Option<Finding> {
    let DnsProbe { address, agent, machine } = facts.dns.as_ref()?;
    if own.debug_config.dev_mode || (*agent, *machine) != (DnsResult::Exists, DnsResult::NoSuchName)
    {
        return None;
    }
    let domain = own.debug_config.dns_domain.trim_end_matches('.');
    if own.diagnosis.operator.is_some() {
        let text = format!("cluster DNS does not forward names in {domain} to the servers");
        let mend = "set the chart value dns.coredns.manage=true if pods use such names";
        return Some(Finding::new(Verdict::Warning, "resolver", text, mend));
    }
    let text = format!("this machine's resolver does not forward names in {domain} to the agent");
    let mend = format!("forward {domain} to {address} if local programs use such names");
    Some(Finding::new(Verdict::Warning, "resolver", text, mend))
}

/// Checks that the operator is running, since it injects sidecars and registers pods.
fn operator_webhook_finding(facts: &DoctorFacts, own: &AgentSelf) -> Option<Finding> {
    let (namespace, name) = own.diagnosis.operator.as_ref()?.split_once('/')?;
    let (verdict, text) = match facts.webhook? {
        PortState::Open => return Some(Finding::ok("operator", "the webhook is reachable")),
        PortState::Closed => (
            Verdict::Broken,
            "no operator is ready: pods that request a sidecar are rejected, pods that rely on a \
             namespace label may start without one, and the catalog is not updated",
        ),
        PortState::Unreachable => {
            (Verdict::Warning, "the operator's webhook is unreachable from the server's pod")
        }
    };
    let mend = format!("run kubectl -n {namespace} describe deployment {name}, and check its log");
    Some(Finding::new(verdict, "operator", text, mend))
}

/// Reports another cluster in the WAN pool that uses the same datacenter name.
fn duplicate_datacenter_finding(own: &AgentSelf) -> Option<Finding> {
    let (first, datacenter) = (own.diagnosis.namesakes.first()?, &own.config.datacenter);
    let text = format!(
        "{first} is a server of another cluster that is also named {datacenter}: other \
         datacenters may send requests to either cluster"
    );
    let mend = "rename one cluster by changing datacenter on all of its agents";
    Some(Finding::new(Verdict::Broken, "datacenter", text, mend))
}

/// Reports local registrations that the servers rejected.
fn rejected_registration_finding(own: &AgentSelf) -> Option<Finding> {
    let reason = one_line(own.diagnosis.refusal.as_deref()?);
    let text = format!("the servers rejected some of this agent's registrations: {reason}");
    // The agent has only the text of the servers' response.
    let mend = match reason.contains("limits.quotas.") {
        true => {
            "deregister unused services, or raise that quota on the servers; the agent's log names the rejected ones"
        }
        false => {
            "the agent's log names the rejected ones. Register each service again with a token \
             that may write it; for the node, run lictor acl set-agent-token agent TOKEN"
        }
    };
    Some(Finding::new(Verdict::Broken, "registration", text, mend))
}

/// Any caller can present an invalid ticket, so this is only a warning and names no proxy.
fn rejected_ticket_finding(own: &AgentSelf) -> Option<Finding> {
    let cause = own.diagnosis.rejected_ticket.as_ref()?;
    let text = format!("this agent recently rejected a proxy's ticket: {cause}");
    let fix = "run lictor connect envoy again for each proxy that gets no updates, with -http-addr \
               and -grpc-addr of the same agent";
    Some(Finding::new(Verdict::Warning, "proxies", text, fix))
}

/// Reports the free space on the file system of the agent's data directory.
fn disk_space_finding(own: &AgentSelf) -> Option<Finding> {
    let path = own.debug_config.data_dir.as_deref()?;
    let disk = own.diagnosis.disk.as_ref()?;
    let (free, total) = (disk.free_bytes, disk.total_bytes);
    let text = format!("{} MiB of {} MiB are free for {path}", free >> 20, total >> 20);
    let verdict = match free {
        ..CRITICAL_DISK_SPACE_BYTES => Verdict::Broken,
        ..LOW_DISK_SPACE_BYTES if free < total / 10 => Verdict::Warning,
        _ => return Some(Finding::ok("disk", text)),
    };
    let mend = "free up space on that disk (df -h, du -xh), or move data_dir to a larger one";
    Some(Finding::new(verdict, "disk", format!("low disk space: {text}"), mend))
}

#[cfg(test)]
mod tests;
