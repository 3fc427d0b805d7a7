//! Selects the terminating gateways and mesh gateways through which a proxy reaches a target.
//!
//! INVARIANT: a gateway is an endpoint of a target only while the target has a healthy instance.
//! Failover therefore works as it does without gateways.
//!
//! INVARIANT: a target that needs a gateway is never reached directly.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use lictor_api::{
    SpiffeId,
    types::{health::CheckStatus, prepared_query::ServiceQuery},
    upstream::MeshGatewayMode,
};
use lictor_core::state::{Instance, catalog::links::Link};

use super::{
    config::{Endpoint, GatewayHop},
    endpoints::{Candidates, CatalogReader, TargetSelector, address_of, is_visible},
};
use crate::{
    remote::{RemoteKey, RemoteMesh, RemoteProblem, RemoteService},
    server_name::server_name,
    targets::is_selective,
};

const OLD_PROXY: &str = "the sidecar or its client agent is too old to use gateways: upgrade both";

/// The mesh gateways that one proxy may use.
#[derive(Clone, Copy)]
pub(super) struct MeshGateways<'a> {
    pub(super) reader: CatalogReader<'a>,
    /// The gateways of the proxy's own datacenter.
    pub(super) local: Option<&'a Link>,
    pub(super) remote: &'a RemoteMesh,
}

/// The reason why no mesh gateway leads to a datacenter.
pub(super) enum NoMeshGateway {
    /// The gateways of the datacenter are not known.
    Unknown(RemoteProblem),
    /// A message for the administrator.
    Unusable(String),
}

impl CatalogReader<'_> {
    /// Adds the terminating gateways of `link` to the candidates of `target`.
    ///
    /// # Errors
    /// A message for the administrator if the proxy cannot use them and has no other endpoint.
    pub(super) fn add_terminating_gateways(
        &self,
        candidates: &mut Candidates,
        target: &TargetSelector<'_>,
        link: &Link,
    ) -> Result<(), String> {
        let has_instance = link.destination.is_some()
            || link.instances().any(|instance| target.subset.includes_healthy(&instance));
        if !has_instance {
            return Ok(());
        }
        let gateways = match self.usable_gateways(Some(link)) {
            Ok(gateways) => gateways,
            Err(_) if candidates.examined > 0 => return Ok(()),
            Err(reason) => return Err(reason),
        };
        let datacenter = target.remote.map_or(self.datacenter, |key| &key.datacenter);
        let identity = SpiffeId::service(self.trust_domain, datacenter, &link.name).to_string();
        let server_name =
            server_name(target.service, target.subset_name, datacenter, self.trust_domain);
        let route = GatewayHop { server_name, ..GatewayHop::default() };
        candidates.examined += gateways.len();
        for gateway in gateways {
            let endpoint = hop(gateway, target.remote.is_some(), &identity, &route);
            candidates.tiers[target.tier(|| Some(gateway))].push(endpoint);
        }
        Ok(())
    }

    /// Returns the healthy gateways of `link` that the viewer may see.
    fn usable_gateways<'l>(&self, link: Option<&'l Link>) -> Result<Vec<Instance<'l>>, String> {
        if !self.supports_sni {
            return Err(OLD_PROXY.to_owned());
        }
        let all = link.into_iter().flat_map(Link::gateways);
        let healthy = all.filter(|it| it.status != CheckStatus::Critical);
        let (visible, hidden): (Vec<_>, Vec<_>) =
            healthy.partition(|gateway| is_visible(self.viewer, gateway));
        if visible.is_empty() && !hidden.is_empty() {
            return Err(
                "the token may see no instance of the gateway: it needs 'service:read' on \
                        the gateway and 'node:read' on its nodes"
                    .to_owned(),
            );
        }
        Ok(visible)
    }
}

impl<'a> MeshGateways<'a> {
    /// Returns the healthy mesh gateways of another datacenter.
    pub(super) fn of_datacenter(
        &self,
        datacenter: &str,
    ) -> Result<Vec<Instance<'a>>, NoMeshGateway> {
        let key = RemoteKey::mesh_gateways(datacenter);
        match self.remote.get(&key) {
            RemoteService::Unavailable(problem) => Err(NoMeshGateway::Unknown(*problem)),
            _ => self.healthy(self.remote.link(&key), datacenter),
        }
    }

    /// Returns the gateways that lead to `instances`, which are a subset of the service `target`.
    pub(super) fn endpoints(
        &self,
        mode: MeshGatewayMode,
        target: &RemoteKey,
        subset: &str,
        instances: &[&Endpoint],
    ) -> Result<Vec<Endpoint>, NoMeshGateway> {
        let Some(Endpoint { spiffe_id, .. }) = instances.first() else { return Ok(Vec::new()) };
        let RemoteKey { datacenter, service } = target;
        // This hasher has no random key, so a proxy keeps its connections when it switches servers.
        let mut backends = DefaultHasher::new();
        instances.hash(&mut backends);
        // The mode `local` needs both gateways.
        let mut gateways = self.of_datacenter(datacenter)?;
        if mode == MeshGatewayMode::Local {
            gateways.iter().for_each(|gateway| address_of(*gateway, true).hash(&mut backends));
            gateways = self.healthy(self.local, self.reader.datacenter)?;
        }
        // The pods of a Kubernetes Service can have different names.
        let others = instances.iter().map(|instance| &instance.spiffe_id);
        let others = std::collections::BTreeSet::from_iter(others.filter(|id| *id != spiffe_id));
        let route = GatewayHop {
            other_spiffe_ids: others.into_iter().cloned().collect(),
            server_name: server_name(
                service.as_str(),
                subset,
                datacenter,
                self.reader.trust_domain,
            ),
            backend_count: instances.len().try_into().unwrap_or(u32::MAX),
            backend_hash: backends.finish(),
            ..GatewayHop::default()
        };
        let is_remote = mode == MeshGatewayMode::Remote;
        Ok(gateways.into_iter().map(|gateway| hop(gateway, is_remote, spiffe_id, &route)).collect())
    }

    /// Returns this datacenter's gateways, which forward to the endpoints `of_peer`.
    pub(super) fn toward_peer(
        &self,
        of_peer: &[&Endpoint],
    ) -> Result<Vec<Endpoint>, NoMeshGateway> {
        let Some(Endpoint { spiffe_id, gateway: Some(next), .. }) = of_peer.first() else {
            return Ok(Vec::new());
        };
        let mut backends = DefaultHasher::new();
        of_peer.hash(&mut backends);
        let sidecars = next.name.is_empty().then(|| of_peer.len().try_into().unwrap_or(u32::MAX));
        let route = GatewayHop {
            backend_count: sidecars.unwrap_or(next.backend_count),
            backend_hash: backends.finish(),
            ..(**next).clone()
        };
        let gateways = self.healthy(self.local, self.reader.datacenter)?;
        Ok(gateways.into_iter().map(|gateway| hop(gateway, false, spiffe_id, &route)).collect())
    }

    fn healthy(
        &self,
        link: Option<&'a Link>,
        datacenter: &str,
    ) -> Result<Vec<Instance<'a>>, NoMeshGateway> {
        let gateways = self.reader.usable_gateways(link).map_err(NoMeshGateway::Unusable)?;
        if gateways.is_empty() {
            let reason = format!("datacenter {datacenter:?} has no healthy mesh gateway");
            return Err(NoMeshGateway::Unusable(reason));
        }
        Ok(gateways)
    }
}

/// Checks that a prepared query selects all healthy instances, because a gateway chooses among all.
pub(super) fn check_query(query: &ServiceQuery) -> Result<(), String> {
    match is_selective(query) {
        true => Err("a gateway cannot apply the filters of a prepared query: use a subset of a \
                     service-resolver"
            .to_owned()),
        false => Ok(()),
    }
}

fn hop(gateway: Instance<'_>, is_remote: bool, identity: &str, route: &GatewayHop) -> Endpoint {
    let name = gateway.service.service.to_string();
    Endpoint {
        spiffe_id: identity.to_owned(),
        gateway: Some(Box::new(GatewayHop { name, ..route.clone() })),
        ..address_of(gateway, is_remote)
    }
}
