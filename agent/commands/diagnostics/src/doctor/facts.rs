//! The data that `lictor doctor` gathers from the agent and from network probes.

use std::{collections::BTreeMap, net::SocketAddr};

use lictor_api::{
    failure::JoinCause,
    types::{
        agent::Member,
        attached_route::AttachedRoutesReport,
        config_entry::unapplied::Report,
        connect::CaRootList,
        gateway::GatewayReport,
        operator::{OperatorHealth, ServerHealth},
        peering::{CallProblem, Peering},
        rebuild::RebuildStatus,
        security::SecurityReport,
        traffic::{EmptyTarget, TrafficSummary},
    },
};
use serde::Deserialize;

use super::{
    bypass::MeshBypassServices, links::LinkReports, replication::Federation,
    wildcards::NamespaceWildcards,
};
use crate::{
    diagnosis::{Fetched, Finding, envoy::ProblemList, probe::PortState, traffic::Evidence},
    dns::DnsResult,
};

/// Gossip status code of a failed member.
const MEMBER_STATUS_FAILED: u8 = 4;
pub(super) const MEMBER_STATUS_ALIVE: u8 = 1;

/// The agent responses and probe results from which `lictor doctor` derives its findings.
#[derive(Debug)]
pub(super) struct DoctorFacts {
    /// The agent's URL.
    pub(super) address: String,
    /// The agent's readiness. The error gives the reason if the agent is not ready.
    pub(super) ready: Fetched<()>,
    pub(super) own: Fetched<AgentSelf>,
    /// The leader's address, or empty if there is no leader.
    pub(super) leader: Fetched<String>,
    /// How far the agent's clock is ahead of this machine's, in seconds.
    pub(super) agent_clock: Option<i64>,
    /// How far the responding server's clock is ahead of this machine's, in seconds.
    pub(super) server_clock: Option<i64>,
    pub(super) members: Fetched<Vec<Member>>,
    pub(super) servers: Fetched<OperatorHealth>,
    pub(super) roots: Fetched<CaRootList>,
    pub(super) unapplied: Fetched<Report>,
    pub(super) mesh_bypass_services: MeshBypassServices,
    /// The checks in which operators list the Gateways and routes with a problem.
    pub(super) gateway_statuses: Vec<lictor_api::types::health::HealthCheck>,
    pub(super) namespace_wildcards: NamespaceWildcards,
    /// The critical health checks that the token may read. Empty if the request failed.
    pub(super) critical_checks: Vec<CriticalCheck>,
    pub(super) traffic: Evidence<TrafficSummary>,
    pub(super) empty_targets: Evidence<Vec<EmptyTarget>>,
    pub(super) gateways: Evidence<GatewayReport>,
    pub(super) attached_routes: Evidence<AttachedRoutesReport>,
    pub(super) links: LinkReports,
    pub(super) envoy_problems: Evidence<ProblemList>,
    pub(super) degraded: Evidence<ProblemList>,
    pub(super) rebuild: Evidence<RebuildStatus>,
    pub(super) security: Evidence<SecurityReport>,
    pub(super) peerings: Evidence<Vec<Peering>>,
    pub(super) peer_calls: Evidence<Vec<CallProblem>>,
    pub(super) federation: Federation,
    /// Lists the gateways and services that the checks omit.
    pub(super) elsewhere: Option<Finding>,
    /// Port probe results by address.
    pub(super) ports: BTreeMap<String, PortState>,
    pub(super) dns: Option<DnsProbe>,
    /// Probe result for the operator's webhook. `None` outside Kubernetes.
    pub(super) webhook: Option<PortState>,
    /// The current time in Unix seconds.
    pub(super) now: i64,
}

/// A failing health check, as listed by `/v1/health/state/critical`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct CriticalCheck {
    pub(super) node: String,
    #[serde(rename = "CheckID")]
    pub(super) check_id: String,
    /// Name of the checked service. Empty if the check applies to a whole node.
    pub(super) service_name: String,
    pub(super) output: String,
    #[serde(rename = "Type")]
    pub(super) check_type: String,
}

/// Results of looking up the `consul` service, which exists in every cluster.
#[derive(Debug)]
pub(super) struct DnsProbe {
    /// Address of the agent's DNS server.
    pub(super) address: SocketAddr,
    /// Result from the agent's DNS server.
    pub(super) agent: DnsResult,
    /// Result from the system resolver, which is queried only if the agent is local.
    pub(super) machine: DnsResult,
}

/// The parts of the `/v1/agent/self` response that the diagnosis uses.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AgentSelf {
    pub(super) config: AgentConfig,
    pub(super) debug_config: AgentDebugConfig,
    pub(super) stats: AgentStats,
    pub(super) diagnosis: Diagnosis,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AgentConfig {
    pub(super) datacenter: String,
    pub(super) node_name: String,
    pub(super) server: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AgentDebugConfig {
    #[serde(rename = "ACLsEnabled")]
    pub(super) acls_enabled: bool,
    pub(super) bootstrap_expect: u32,
    pub(super) dev_mode: bool,
    /// DNS listener addresses, prefixed with `udp://` or `tcp://`.
    #[serde(rename = "DNSAddrs")]
    pub(super) dns_addrs: Vec<String>,
    #[serde(rename = "DNSDomain")]
    pub(super) dns_domain: String,
    pub(super) data_dir: Option<String>,
    /// Advertised gossip address, for example `tcp://10.0.0.1:8301`.
    #[serde(rename = "SerfAdvertiseAddrLAN")]
    pub(super) serf_advertise: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AgentStats {
    pub(super) raft: BTreeMap<String, String>,
}

/// Diagnostic state reported by lictor agents. Consul agents omit it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Diagnosis {
    pub(super) open_doors: Vec<SecurityWarning>,
    pub(super) disk: Option<DiskSpace>,
    /// Certificate expiry in Unix seconds, by file name.
    pub(super) certificates: BTreeMap<String, i64>,
    /// The expiry of the certificate from the mesh CA, if its renewal is overdue.
    pub(super) overdue_certificate: Option<i64>,
    /// The same for connections to other systems, by description.
    pub(super) overdue_external_certificates: BTreeMap<String, i64>,
    /// The error that prevents this server from signing mesh certificates.
    pub(super) authority: Option<String>,
    /// Whether `authority` is about a missing or expired intermediate CA.
    pub(super) lacks_intermediate: bool,
    /// The error from this server's last contact with Vault, if Vault is the CA provider.
    pub(super) vault: Option<String>,
    /// The error from the last join attempt, for each gossip pool (LAN or WAN) in which the agent
    /// has not found another member.
    pub(super) joining: BTreeMap<String, String>,
    /// The code for each error in `joining`. Older agents omit it.
    pub(super) join_causes: BTreeMap<String, JoinCause>,
    /// Servers in the WAN pool that belong to another cluster with the same datacenter name.
    pub(super) namesakes: Vec<String>,
    /// The error with which the servers rejected some of the agent's registrations.
    pub(super) refusal: Option<String>,
    /// The cause of a recent rejection of a proxy's ticket.
    pub(super) rejected_ticket: Option<String>,
    /// The operator's ServiceAccount as `namespace/name`. `None` outside Kubernetes.
    pub(super) operator: Option<String>,
}

/// A warning about an insecure agent setting. The `open` field describes the risk, and the `close`
/// field describes the fix.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct SecurityWarning {
    pub(super) open: String,
    pub(super) close: String,
}

/// Space on the file system of the data directory.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DiskSpace {
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
}

impl DoctorFacts {
    /// Returns the members that gossip has marked as failed.
    pub(super) fn failed(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().flatten().filter(|member| member.status == MEMBER_STATUS_FAILED)
    }

    /// Returns the servers that autopilot reports as unhealthy.
    pub(super) fn unhealthy(&self) -> impl Iterator<Item = &ServerHealth> {
        let servers = self.servers.iter().flat_map(|health| &health.servers);
        servers.filter(|server| !server.healthy)
    }

    /// Returns the agent's advertised gossip address, or `None` if it has no gossip port.
    pub(super) fn advertised(&self) -> Option<SocketAddr> {
        let address = &self.own.as_ref().ok()?.debug_config.serf_advertise;
        let address: SocketAddr = address.strip_prefix("tcp://")?.parse().ok()?;
        (address.port() != 0).then_some(address)
    }

    /// Returns the addresses to probe: this agent, failed members and unhealthy servers.
    pub(super) fn addresses_to_probe(&self) -> impl Iterator<Item = SocketAddr> {
        let members = self.failed().filter_map(gossip_address);
        let servers = self.unhealthy().filter_map(|server| server.address.parse().ok());
        self.advertised().into_iter().chain(members).chain(servers)
    }
}

pub(super) fn gossip_address(member: &Member) -> Option<SocketAddr> {
    Some(SocketAddr::new(member.addr.parse().ok()?, member.port))
}
