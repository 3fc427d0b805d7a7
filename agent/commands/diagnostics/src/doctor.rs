//! `lictor doctor`: diagnoses problems with an agent and its cluster, and suggests fixes.

mod addresses;
mod application_ports;
mod attached_routes;
mod authority;
mod bypass;
mod certificates;
mod default_policy;
mod degraded;
mod elsewhere;
mod entries;
mod envoy;
mod facts;
mod gateways;
mod judge;
mod links;
mod peering;
mod rebuild;
mod replication;
mod security;
mod traffic;
mod wildcards;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    process::ExitCode,
    time::Duration,
};

use lictor_api::{
    client::{Answer, Client},
    contract::CONSUL_SERVICE,
    types::{
        attached_route::ATTACHED_ROUTES_PATH,
        config_entry::unapplied::REPORT_PATH,
        gateway::{GATEWAYS_PATH, PATHS_PARAMETER},
        peering::{CALL_PROBLEMS_PATH, PEERINGS_PATH},
        rebuild::REBUILD_PATH,
        security::SECURITY_PATH,
        traffic::EMPTY_TARGETS_PATH,
    },
};
use tokio::{task::JoinSet, time::timeout};

use super::{
    Subcommand,
    api_flags::AgentFlags,
    diagnosis::{
        DiagnosisReport, Fetched, Verdict, check_is_agent, check_status, clock_ahead, decode,
        envoy::fetch_problems,
        fetch, fetch_unfiltered, now,
        probe::{self, PortState, is_local},
        proxies::UNANSWERED,
        reach, send,
        traffic::{fetch_evidence, fetch_traffic, no_leader},
    },
    dns::{DnsResult, probe_name},
};
use bypass::MeshBypassServices;
use facts::{CriticalCheck, DnsProbe, DoctorFacts};
use links::LinkReports;
use replication::Federation;
use wildcards::NamespaceWildcards;

/// Maximum number of ports to probe.
const MAX_PROBED_PORTS: usize = 16;
/// Timeout of each DNS query.
const DNS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct DoctorCommand {
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
    /// List only what the security rules refuse, their exceptions, and open application ports
    #[arg(long)]
    security: bool,
    #[command(flatten)]
    api: AgentFlags,
}

impl Subcommand for DoctorCommand {
    const PATH: &'static str = "doctor";
    const ABOUT: &'static str = "Diagnose problems with an agent or its cluster";
    const DETAILS: &'static str = concat!(
        "\
Checks the agent's address, ports, DNS, clock, disk and token permissions, and the cluster's leader,
servers and members. Also reports join errors, critical services, expiring certificates, insecure
settings, stored config entries that are invalid or not applied, and pods whose traffic can bypass
the mesh. It warns about intentions for '*.NAMESPACE' if that namespace has plain names or no
services. In a server pod, it checks the operator too. With several datacenters, it checks
replication and the mesh CA in each of them. An intermediate CA causes a warning as soon as its
renewal is overdue.

Failing calls in the mesh and subsets that match no instance count as broken. Denied calls cause a
warning. So do a gateway without a healthy instance, an unhealthy status of a gateway or route, and
a backend that denies its gateway. It also warns about a Destination that no terminating gateway
links, about a mesh gateway mode that is in use without a healthy mesh gateway, and about a route of
a Kubernetes Service whose backend has no ready endpoint. With peers, it reports a stream that is
down, an upstream without an export, and an export without an intention.

A proxy with a taken port or an unusable certificate counts as broken. The verdict is unknown if a
healthy proxy does not respond to the servers, has not applied its configuration, or has hanging calls.

With -security, it warns about applications that listen beyond loopback although they have a
sidecar. This check covers only the agent's node, and must run on that node.

Examples:
  lictor doctor
  lictor doctor -security
  lictor doctor -token-file management.token -format json

Exit codes: 0 if nothing is broken, 1 if something is broken, 2 if a check could not run.",
        format_help!()
    );

    // Exit code 1 is reserved for the result "something is broken".
    const ERROR_CODE: u8 = 2;

    async fn run(self) -> anyhow::Result<ExitCode> {
        let config = self.api.config()?;
        let client = Client::new(config.clone())?;
        if self.security {
            return Box::pin(security::review(&client)).await.print(&self.format);
        }
        let findings = match Box::pin(gather_facts(&client)).await {
            Ok(facts) => judge::evaluate_facts(&facts),
            Err(reason) => {
                vec![Box::pin(reach::diagnose_unreachable_agent(&client, &config, &reason)).await]
            }
        };
        let has_unanswered = findings.iter().any(|it| it.subject == UNANSWERED);
        let report = DiagnosisReport::new(findings, |verdict, text| match verdict {
            Verdict::Ok if has_unanswered => {
                "The checks pass, but some calls are either idle or hang. lictor top lists them."
                    .to_owned()
            }
            Verdict::Ok => "No problems found.".to_owned(),
            Verdict::Warning => {
                format!("The agent and the cluster work, but check this first: {text}")
            }
            Verdict::Unknown => format!("Some checks could not confirm health: {text}"),
            Verdict::Broken => format!("Broken: {text}"),
        });
        report.print(&self.format)
    }
}

/// Collects the data for the diagnosis. Queries the agent's endpoints concurrently, then probes the
/// ports named in the responses and reads the traffic and the replication state.
///
/// # Errors
/// Returns the reason if the agent does not respond.
async fn gather_facts(client: &Client) -> Result<DoctorFacts, String> {
    let mesh = async {
        tokio::join!(
            MeshBypassServices::fetch(client),
            NamespaceWildcards::fetch(client),
            gateways::fetch_statuses(client)
        )
    };
    let (ready, own, leader, members, servers, roots, unapplied, mesh, critical) = tokio::join!(
        send_with_clock(client, "/v1/agent/ready"),
        fetch(client, "/v1/agent/self", &[("diagnosis", "")], ""),
        send_with_clock(client, "/v1/status/leader"),
        fetch_unfiltered(client, "/v1/agent/members", "'node:read' on every node"),
        fetch(client, "/v1/operator/autopilot/health", &[], ""),
        fetch(client, "/v1/connect/ca/roots", &[("stale", "")], ""),
        fetch(client, REPORT_PATH, &[], ""),
        Box::pin(mesh),
        fetch::<Vec<CriticalCheck>>(client, "/v1/health/state/critical", &[("stale", "")], ""),
    );
    check_is_agent(&ready.0)?;
    let mut facts = DoctorFacts {
        address: client.base().to_owned(),
        ready: ready.0.and_then(|response| check_status(response, "")).map(drop),
        own,
        leader: decode(leader.0.and_then(|response| check_status(response, ""))),
        agent_clock: ready.1,
        server_clock: leader.1,
        members,
        servers,
        roots,
        unapplied,
        mesh_bypass_services: mesh.0,
        namespace_wildcards: mesh.1,
        gateway_statuses: mesh.2,
        critical_checks: critical.unwrap_or_default(),
        traffic: no_leader(),
        empty_targets: no_leader(),
        gateways: no_leader(),
        attached_routes: no_leader(),
        links: LinkReports::default(),
        envoy_problems: Ok(None),
        degraded: Ok(None),
        rebuild: Ok(None),
        security: Ok(None),
        peerings: Ok(None),
        peer_calls: Ok(None),
        federation: Federation::default(),
        ports: BTreeMap::new(),
        dns: None,
        elsewhere: None,
        webhook: None,
        now: now(),
    };
    (facts.ports, facts.dns, facts.webhook) =
        tokio::join!(probe_ports(&facts), probe_dns(&facts), probe_webhook(&facts));
    if facts.leader.as_ref().is_ok_and(|leader| !leader.is_empty()) {
        Box::pin(add_leader_facts(client, &mut facts)).await;
    }
    Ok(facts)
}

/// Without a leader, these requests would wait until their timeout.
async fn add_leader_facts(client: &Client, facts: &mut DoctorFacts) {
    let (
        calls,
        empty_targets,
        gateways,
        attached_routes,
        links,
        envoys,
        degraded,
        rebuild,
        federation,
        security,
        peerings,
        peer_calls,
        (),
    ) = tokio::join!(
        fetch_traffic(client, &[]),
        fetch_evidence(client, EMPTY_TARGETS_PATH, &[]),
        Box::pin(fetch_evidence(client, GATEWAYS_PATH, &[(PATHS_PARAMETER, "")])),
        Box::pin(fetch_evidence(client, ATTACHED_ROUTES_PATH, &[])),
        Box::pin(LinkReports::fetch(client)),
        Box::pin(fetch_problems(client, "")),
        Box::pin(degraded::fetch(client)),
        Box::pin(fetch_evidence(client, REBUILD_PATH, &[])),
        Box::pin(Federation::fetch(client)),
        Box::pin(fetch_evidence(client, SECURITY_PATH, &[])),
        Box::pin(fetch_evidence(client, PEERINGS_PATH, &[])),
        Box::pin(fetch_evidence(client, CALL_PROBLEMS_PATH, &[])),
        entries::retry_if_slow(client, &mut facts.unapplied),
    );
    (facts.traffic, facts.empty_targets, facts.federation) = (calls, empty_targets, federation);
    (facts.gateways, facts.links, facts.rebuild) = (gateways, links, rebuild);
    (facts.envoy_problems, facts.degraded, facts.security) = (envoys, degraded, security);
    (facts.attached_routes, facts.peerings, facts.peer_calls) =
        (attached_routes, peerings, peer_calls);
    facts.elsewhere = Box::pin(elsewhere::omit(client, facts)).await;
}

/// Sends a request and also returns how many seconds the responder's clock is ahead.
async fn send_with_clock(client: &Client, path: &str) -> (Fetched<Answer>, Option<i64>) {
    let response = send(client, path, &[]).await;
    let ahead = response.as_ref().ok().and_then(clock_ahead);
    (response, ahead)
}

/// Probes this agent's advertised port and the ports of failed members and unhealthy servers.
async fn probe_ports(facts: &DoctorFacts) -> BTreeMap<String, PortState> {
    let mut probes = JoinSet::new();
    for address in facts.addresses_to_probe().take(MAX_PROBED_PORTS) {
        probes.spawn(async move {
            let port = probe::probe_port(&address.ip().to_string(), address.port()).await;
            (address.to_string(), port)
        });
    }
    BTreeMap::from_iter(probes.join_all().await)
}

/// Looks up the `consul` service through the agent's DNS server and the system resolver. Returns
/// `None` if the agent has no DNS address reachable from this machine.
async fn probe_dns(facts: &DoctorFacts) -> Option<DnsProbe> {
    let own = &facts.own.as_ref().ok()?.debug_config;
    let mut address: SocketAddr =
        own.dns_addrs.iter().find_map(|address| address.strip_prefix("udp://")?.parse().ok())?;
    let is_agent_local = is_local(&facts.address);
    if address.ip().is_unspecified() && is_agent_local {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    if !is_agent_local && (address.ip().is_loopback() || address.ip().is_unspecified()) {
        return None;
    }
    let name = format!("{CONSUL_SERVICE}.service.{}", own.dns_domain);
    let (agent, machine) = tokio::join!(probe_name_with_timeout(Some(address), &name), async {
        match is_agent_local {
            true => probe_name_with_timeout(None, &name).await,
            false => DnsResult::NoAnswer,
        }
    });
    Some(DnsProbe { address, agent, machine })
}

/// Probes the Service of the operator's webhook, which routes only to ready replicas. Returns
/// `None` outside Kubernetes.
async fn probe_webhook(facts: &DoctorFacts) -> Option<PortState> {
    let operator = facts.own.as_ref().ok()?.diagnosis.operator.as_ref()?;
    let (namespace, name) = operator.split_once('/')?;
    let release = name.strip_suffix("-operator").filter(|_| is_local(&facts.address))?;
    Some(probe::probe_port(&format!("{release}-webhook.{namespace}.svc"), 443).await)
}

/// Runs [`probe_name`] with a timeout.
async fn probe_name_with_timeout(server: Option<SocketAddr>, name: &str) -> DnsResult {
    timeout(DNS_TIMEOUT, Box::pin(probe_name(server, name))).await.unwrap_or(DnsResult::NoAnswer)
}
