//! Explains this cluster's side of a call to or from a peer.

use lictor_api::{
    peer_name,
    types::{explain::ExplainedTarget, gateway::PathProblem, peering::PeeringState},
    upstream::MeshGatewayMode,
};
use lictor_core::{acl::Caller, state::State};

use super::{Resolution, RouteExplainer, RouteQuery};
use crate::{
    mesh_gateway::target_mode,
    peering::{ExportTarget, PeerProblem, PeerService, inbound_problem},
    routing::SubsetFilter,
    targets::ResolvedTarget,
};

/// Returns the protocol of an upstream in a peer.
pub(super) fn declared_protocol<'a>(state: &'a State, query: RouteQuery<'_>) -> Option<&'a str> {
    let Resolution::InPeer(peer) = query.resolution else { return None };
    let protocol = PeerService::new(peer, query.destination).protocol(&state.peerings);
    (!protocol.is_empty() && query.viewer.is_none_or(Caller::may_read_imports)).then_some(protocol)
}

impl RouteExplainer<'_> {
    pub(super) fn explain_peer_target(&self, resolved: ResolvedTarget) -> ExplainedTarget {
        let ResolvedTarget { service, peer, healthy, peer_problem, .. } = resolved;
        if !self.query.viewer.is_none_or(Caller::may_read_imports) {
            return ExplainedTarget { service, peer, ..ExplainedTarget::default() };
        }
        let name = peer_name::join(&peer, &service);
        let mode = target_mode(&self.state.config_entries, &name, self.source_mode);
        let problem = peer_problem
            .or((mode == MeshGatewayMode::Local).then_some(PeerProblem::LocalGatewayMode));
        let healthy = Some(if problem.is_some() { 0 } else { healthy });
        let is_down =
            self.state.peerings.get(&peer).is_some_and(|it| it.state == PeeringState::Failing);
        let problem = problem.or(is_down.then_some(PeerProblem::Disconnected));
        let PathProblem { problem, fix, .. } =
            problem.map(|it| it.explain(&peer, &service)).unwrap_or_default();
        ExplainedTarget { service, peer, healthy, problem, fix, ..ExplainedTarget::default() }
    }

    /// Returns why all calls fail if the source is in a peer.
    pub(super) fn refusal_of_peer(&self) -> Option<PathProblem> {
        let RouteQuery { source, destination, datacenter, .. } = self.query;
        let peer = Some(peer_name::split(source).0).filter(|it| !it.is_empty())?;
        Some(inbound_problem(self.state, datacenter, peer, destination)?.explain(peer, destination))
    }
}

/// Returns the target of the export that a source in a peer calls.
pub(super) fn resolve_export(state: &State, query: RouteQuery<'_>) -> Option<ResolvedTarget> {
    let is_from_peer = !peer_name::split(query.source).0.is_empty();
    let target = ExportTarget::find(&state.config_entries, query.datacenter, query.destination);
    let ExportTarget { service, subset_name, subset } = target.filter(|_| is_from_peer)?;
    let filter = SubsetFilter::compile(&subset).ok()?;
    let resolved = query.catalogs(state).resolve(None, &service, |it| filter.includes_healthy(it));
    Some(ResolvedTarget { subset: subset_name, ..resolved })
}
