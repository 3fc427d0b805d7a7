//! The data that `lictor explain` gathers from the agent and from the sidecars.

use std::collections::BTreeMap;

use lictor_api::{
    SpiffeId,
    names::join_host_port,
    peer_name,
    types::{
        catalog::{ServiceKind, Upstream},
        config_entry::unapplied::UnappliedEntry,
        connect::CaRootList,
        explain::{
            ExplainedSplit, ExplainedTarget, ForwardedRequest, GatewayHop, RouteExplanation,
        },
        gateway::{GatewayExplanation, is_gateway},
        gateway_api::{ObjectName, PodGateway},
        health::{CheckServiceNode, CheckStatus},
        intention::Intention,
        replication::ReplicationReport,
        traffic::{TrafficRow, TrafficSummary},
    },
    upstream::is_other_datacenter,
};

use super::envoys::Envoys;
pub(super) use crate::diagnosis::reports::ConnectionFailure;
use crate::diagnosis::{
    FetchError, Fetched,
    envoy::ProxyProblems,
    mtls::MtlsModeSettings,
    owners::NameOwners,
    probe::SidecarProbe,
    traffic::{Evidence, visible},
};

/// Maximum number of calls to other datacenters that are checked there.
pub(super) const MAX_REMOTE_CALLS: usize = 8;

/// The agent responses and probe results from which `lictor explain` derives its findings.
#[derive(Debug)]
pub(super) struct ExplainFacts {
    /// The leader's address, or empty if there is no leader.
    pub(super) leader: Fetched<String>,
    /// All service names, with their tags.
    pub(super) names: Fetched<BTreeMap<String, Vec<String>>>,
    pub(super) source: CatalogEntries,
    pub(super) destination: CatalogEntries,
    /// The destination as given on the command line.
    pub(super) destination_argument: String,
    pub(super) owners: NameOwners,
    /// Response of the intention check. Its `Allowed` key says whether the source may connect.
    pub(super) allowed: Fetched<BTreeMap<String, bool>>,
    /// Intentions that match the destination, keyed by its name, highest precedence first.
    pub(super) intentions: Fetched<BTreeMap<String, Vec<Intention>>>,
    /// The upstream that `routing` describes.
    pub(super) upstream: UpstreamChoice,
    /// The routes and targets of the destination. `None` if the agent is too old to explain them.
    pub(super) routing: Fetched<Option<RouteExplanation>>,
    pub(super) remote: Vec<RemoteTarget>,
    pub(super) hops: Vec<HopFacts>,
    /// Whether `routing` was requested for one HTTP request.
    pub(super) has_request: bool,
    pub(super) roots: Fetched<CaRootList>,
    /// All config entries that the servers store but do not fully apply, including entries for
    /// unrelated services.
    pub(super) unapplied: Vec<UnappliedEntry>,
    pub(super) mtls: MtlsModeSettings,
    /// `None` if the agent is too old, or the request failed.
    pub(super) replication: Option<ReplicationReport>,
    /// The reason why all proxies wait for Kubernetes.
    pub(super) rebuild_wait: Option<String>,
    /// Sidecar probe results by address.
    pub(super) shown: BTreeMap<String, SidecarProbe>,
    pub(super) failures: Vec<SidecarFailures>,
    /// Whether the user has chosen the admin addresses in `failures`.
    pub(super) are_sidecars_given: bool,
    /// The traffic that involves the destination.
    pub(super) traffic: Evidence<TrafficSummary>,
    /// The rows of the first read, if `traffic` is the result of a second one.
    pub(super) earlier_rows: Option<Vec<TrafficRow>>,
    /// Failures from the status reports that the leader has authenticated. All outbound failures
    /// are those of the source.
    pub(super) reported: Vec<ConnectionFailure>,
    /// The problems of the other targets and of the gateways before them.
    pub(super) other_envoy_problems: Vec<ProxyProblems>,
    /// The current time in Unix seconds.
    pub(super) now: i64,
}

impl ExplainFacts {
    pub(super) fn explanation(&self) -> Option<&RouteExplanation> {
        self.routing.as_ref().ok()?.as_ref()
    }

    pub(super) fn gateway(&self) -> Option<&GatewayExplanation> {
        self.explanation()?.gateway.as_ref()
    }

    /// Returns the kind of the source, if it is a gateway.
    pub(super) fn gateway_kind(&self) -> Option<ServiceKind> {
        let mut registered = self.source.instances.iter().flatten().map(|row| row.service.kind);
        self.gateway().map(|it| it.kind).or_else(|| registered.find(|kind| is_gateway(*kind)))
    }

    /// Returns the Gateway object of the source, if it is a Kubernetes gateway.
    pub(super) fn kubernetes_gateway(&self) -> Option<ObjectName> {
        let explained = self.gateway().and_then(|it| it.kubernetes_gateway.clone());
        let mut rows = self.source.instances.iter().flatten();
        explained.or_else(|| Some(rows.find_map(|row| PodGateway::of(&row.service))?.name))
    }

    /// Returns whether the destination is a gateway's backend without sidecars and intentions.
    pub(super) fn is_outside_mesh(&self) -> bool {
        self.gateway().is_some_and(|gateway| gateway.is_outside_mesh)
    }

    /// Returns the proxies that make the source's calls.
    pub(super) fn source_proxies(&self) -> &Fetched<Vec<CheckServiceNode>> {
        if self.gateway_kind().is_some() { &self.source.instances } else { &self.source.endpoints }
    }

    pub(super) fn is_source(&self, service: &str) -> bool {
        service.eq_ignore_ascii_case(&self.source.name)
    }

    pub(super) fn is_destination(&self, service: &str) -> bool {
        service.eq_ignore_ascii_case(&self.destination.name)
    }

    pub(super) fn is_connection_allowed(&self) -> Result<bool, &FetchError> {
        self.allowed.as_ref().map(|response| response.get("Allowed") == Some(&true))
    }

    pub(super) fn traffic_rows(&self) -> &[TrafficRow] {
        visible(&self.traffic).map(|summary| summary.rows.as_slice()).unwrap_or_default()
    }

    /// Returns whether a proxy reports its traffic, which proves that it runs.
    pub(super) fn is_reporting(&self, proxy: &CheckServiceNode) -> bool {
        visible(&self.traffic).is_some_and(|summary| {
            !summary.coverage.silent_proxies.iter().any(|silent| {
                silent.node.eq_ignore_ascii_case(proxy.node.name.as_str())
                    && silent.proxy_id == proxy.service.id.as_str()
            })
        })
    }

    /// Returns how the source writes `service` in an upstream.
    pub(super) fn upstream_name(&self, service: &str) -> String {
        self.owners.upstream_name(service, &self.source.name)
    }

    /// Returns the catalog name that `written` means in an upstream of the source.
    pub(super) fn resolve_upstream(&self, written: &str) -> String {
        self.owners.resolve_upstream(written, &self.source.name)
    }

    /// Returns the registered upstream that `routing` describes, and its sidecar.
    pub(super) fn registered_upstream(&self) -> Option<(&CheckServiceNode, &Upstream)> {
        let UpstreamChoice { datacenter, peer, query } = &self.upstream;
        self.upstreams().find(|(proxy, upstream)| match query {
            Some(name) => {
                is_query(upstream) && upstream.destination_name.eq_ignore_ascii_case(name)
            }
            None if !peer.is_empty() => {
                upstream.destination_peer == *peer
                    && self.is_destination(&upstream.destination_name)
            }
            None => {
                let named = other_datacenter(&upstream.datacenter, proxy);
                self.names_destination(upstream)
                    && named.eq_ignore_ascii_case(other_datacenter(datacenter, proxy))
            }
        })
    }

    /// Returns the datacenter of each registered upstream for the destination. The name of the
    /// source's own datacenter is empty.
    pub(super) fn upstream_datacenters(&self) -> impl Iterator<Item = &str> {
        let upstreams = self.upstreams().filter(|(_, upstream)| self.names_destination(upstream));
        upstreams.map(|(proxy, upstream)| other_datacenter(&upstream.datacenter, proxy))
    }

    /// Returns the peer of each registered upstream with the destination's name.
    pub(super) fn upstream_peers(&self) -> impl Iterator<Item = &str> {
        let upstreams =
            self.upstreams().filter(|(_, it)| self.is_destination(&it.destination_name));
        upstreams.map(|(_, it)| it.destination_peer.as_str()).filter(|peer| !peer.is_empty())
    }

    /// Returns whether the caller of an inbound failure is `source`, which may be in a peer.
    pub(super) fn is_failure_from(&self, failure: &ConnectionFailure, source: &str) -> bool {
        let (peer, service) = peer_name::split(source);
        let domains = self.roots.as_ref().ok().zip(failure.identity.parse::<SpiffeId>().ok());
        let is_local = domains
            .is_none_or(|(own, id)| own.trust_domain.eq_ignore_ascii_case(id.trust_domain()));
        failure.is_from(service) && is_local == peer.is_empty()
    }

    /// Returns the names of the prepared queries in the source's registered upstreams.
    pub(super) fn query_upstreams(&self) -> impl Iterator<Item = &str> {
        let queries = self.upstreams().filter(|(_, upstream)| is_query(upstream));
        queries.map(|(_, upstream)| upstream.destination_name.as_str())
    }

    /// Returns the failures of each reporting instance of a gateway.
    pub(super) fn hop_reports(&self, hop: &GatewayHop) -> &[Vec<ConnectionFailure>] {
        self.hop_facts(hop).map(|it| it.reports.as_slice()).unwrap_or_default()
    }

    pub(super) fn hop_facts(&self, hop: &GatewayHop) -> Option<&HopFacts> {
        self.hops.iter().find(|it| it.entries.name == hop.name && it.datacenter == hop.datacenter)
    }

    pub(super) fn remote_target(
        &self,
        split: &ExplainedSplit,
        target: &ExplainedTarget,
    ) -> Option<&RemoteTarget> {
        let call = RemoteCall::new(split, target);
        self.remote.iter().find(|remote| remote.call == call)
    }

    fn upstreams(&self) -> impl Iterator<Item = (&CheckServiceNode, &Upstream)> {
        let proxies = self.source.endpoints.iter().flatten();
        proxies.flat_map(|row| row.service.proxy.upstreams.iter().map(move |it| (row, it)))
    }

    fn names_destination(&self, upstream: &Upstream) -> bool {
        !is_query(upstream)
            && upstream.destination_peer.is_empty()
            && self.is_destination(&self.resolve_upstream(&upstream.destination_name))
    }
}

/// Selects one of the source's upstreams for the destination.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct UpstreamChoice {
    /// May be empty for the source's own datacenter.
    pub(super) datacenter: String,
    /// Empty for a service of this cluster.
    pub(super) peer: String,
    /// The name or ID of a prepared query.
    pub(super) query: Option<String>,
}

impl UpstreamChoice {
    /// Returns whether the upstream names only a service.
    pub(super) fn is_plain(&self) -> bool {
        self.datacenter.is_empty() && self.peer.is_empty() && self.query.is_none()
    }

    /// Returns a phrase such as `db in datacenter dc2`.
    pub(super) fn describe(&self, destination: &str) -> String {
        match (&self.query, self.datacenter.as_str()) {
            (Some(query), _) => format!("the prepared query {query}"),
            _ if !self.peer.is_empty() => format!("{destination} in peer {}", self.peer),
            (None, "") => destination.to_owned(),
            (None, datacenter) => format!("{destination} in datacenter {datacenter}"),
        }
    }
}

/// A call as it arrives at a service in another datacenter.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RemoteCall {
    pub(super) datacenter: String,
    pub(super) service: String,
    pub(super) request: Option<ForwardedRequest>,
}

impl RemoteCall {
    pub(super) fn new(split: &ExplainedSplit, target: &ExplainedTarget) -> Self {
        Self {
            datacenter: target.datacenter.clone(),
            service: target.service.clone(),
            request: split.forwarded_request.clone(),
        }
    }
}

/// The responses of another datacenter about one call.
#[derive(Debug)]
pub(super) struct RemoteTarget {
    pub(super) call: RemoteCall,
    pub(super) entries: CatalogEntries,
    /// The decision and the settings of the target's sidecars.
    pub(super) inbound: Fetched<ExplainedSplit>,
}

/// The instances and the reported failures of a terminating gateway or a mesh gateway.
#[derive(Debug)]
pub(super) struct HopFacts {
    /// Empty for the local datacenter.
    pub(super) datacenter: String,
    pub(super) entries: CatalogEntries,
    /// The failures of each healthy instance that reports.
    pub(super) reports: Vec<Vec<ConnectionFailure>>,
}

/// The catalog entries of a service.
#[derive(Debug)]
pub(super) struct CatalogEntries {
    /// The catalog name. Its letter case may differ from the registration.
    pub(super) name: String,
    pub(super) instances: Fetched<Vec<CheckServiceNode>>,
    /// The service's sidecars and its mesh-native instances.
    pub(super) endpoints: Fetched<Vec<CheckServiceNode>>,
    /// Whether a terminating gateway is registered for the service.
    pub(super) is_linked: bool,
    /// Read only for the source and the destination.
    pub(super) envoys: Envoys,
}

impl CatalogEntries {
    /// Removes the terminating gateways from `endpoints`. They refuse the probe for sidecars.
    pub(super) fn new(
        name: &str,
        instances: Fetched<Vec<CheckServiceNode>>,
        mut endpoints: Fetched<Vec<CheckServiceNode>>,
    ) -> Self {
        let is_hop = |row: &CheckServiceNode| row.service.kind == ServiceKind::TerminatingGateway;
        let is_linked = endpoints.iter().flatten().any(is_hop);
        if let Ok(rows) = &mut endpoints {
            rows.retain(|row| !is_hop(row));
        }
        Self { name: name.to_owned(), instances, endpoints, is_linked, envoys: Envoys::default() }
    }

    /// Returns whether the service needs a terminating gateway instead of sidecars. `targets` are
    /// its explained targets.
    pub(super) fn is_external<'a>(
        &self,
        mut targets: impl Iterator<Item = &'a ExplainedTarget>,
    ) -> bool {
        let needs_gateway = |target: &ExplainedTarget| {
            !target.problem.is_empty()
                || target.gateways.iter().any(|hop| hop.kind == ServiceKind::TerminatingGateway)
        };
        self.endpoints.iter().flatten().next().is_none()
            && (self.is_linked || targets.any(needs_gateway))
    }
}

/// The admin address of a sidecar and its recent failures.
pub(super) type SidecarFailures = (String, Fetched<Vec<ConnectionFailure>>);

fn is_query(upstream: &Upstream) -> bool {
    upstream.destination_type == "prepared_query"
}

/// Returns `name`, or an empty string if `proxy` runs in that datacenter.
fn other_datacenter<'a>(name: &'a str, proxy: &CheckServiceNode) -> &'a str {
    if is_other_datacenter(name, &proxy.node.datacenter) { name } else { "" }
}

/// Returns whether an instance has no critical check.
pub(super) fn is_healthy(row: &CheckServiceNode) -> bool {
    row.checks.iter().all(|check| check.status != CheckStatus::Critical)
}

/// Returns the host name or IP address of an instance. Falls back to the node's address.
pub(super) fn host(row: &CheckServiceNode) -> &str {
    let own = &row.service.address;
    if own.is_empty() { &row.node.address } else { own }
}

/// Returns the `host:port` address of an instance.
pub(super) fn address(row: &CheckServiceNode) -> String {
    join_host_port(host(row), row.service.port)
}
