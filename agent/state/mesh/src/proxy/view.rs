//! Resolves upstreams for one proxy at one point in time, through the [`CompileCache`].
//!
//! INVARIANT: a chain is compiled again only if one of its config entries has changed. The
//! endpoints of a target are selected again only if one of its instances has changed.

mod gateways;
mod peers;
mod prepared_query;

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::{
    ServiceName,
    mesh::v1,
    names::fold,
    types::{
        config_entry::{ConfigEntry, GLOBAL, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_ROUTER},
        kubernetes::{PortProtocol, PortProtocols, is_identity_only},
    },
    upstream::{MeshGatewayMode, is_other_datacenter},
};
use lictor_core::{
    acl::{Caller, Resource},
    state::{
        ConfigEntries, Folded, Instance, State,
        catalog::{
            links::{ALL_SERVICES, Link},
            mesh::Mesh,
        },
        peering::Peerings,
        service_route::StoredRoute,
    },
};
use prost::Message as _;

use super::{
    CompileOptions,
    cache::{
        ChainInputs, ChainKey, CompileCache, ResolvedPort, RestrictedViewer, ServicePortsKey,
        SharedCandidates, SharedChain, TargetInputs, TargetKey, UpstreamInputs, UpstreamKey,
    },
    config::{Endpoint, ResolvedUpstream},
    endpoints::{Candidates, CatalogReader, TargetSelector, is_visible, pod_endpoint},
    failover::FindCandidates,
    gateway_hops::MeshGateways,
    memo::{Computed, Identity},
    upstream_chain::{ChainContext, ChainOptions, UpstreamChain},
    upstream_settings::UpstreamSettings,
};
use crate::{
    chain::Location,
    locality::Locality,
    remote::{RemoteKey, RemoteMesh},
    routing::{TARGET_KINDS, add_chain_targets, has_chain, service_key},
    selection::insists_on_tcp,
};

/// The approximate memory use of a cluster or a route, without its strings and lists.
const STRUCT_BYTES: usize = 512;
/// The approximate memory use of the record that identifies one input.
const INPUT_BYTES: usize = 16;

/// The config entries and mesh endpoints that one proxy sees.
#[derive(Debug, Clone)]
pub(super) struct MeshView {
    pub(super) cache: Arc<CompileCache>,
    pub(super) entries: ConfigEntries,
    /// Includes the targets of all chains that the view resolves.
    pub(super) mesh: Mesh,
    pub(super) remote: Arc<RemoteMesh>,
    pub(super) peerings: Peerings,
    pub(super) trust_domain: String,
    pub(super) datacenter: String,
    pub(super) supports_http: bool,
    pub(super) supports_sni: bool,
    pub(super) supports_peering: bool,
    pub(super) supports_port_rules: bool,
    /// The mode in the proxy's registration.
    gateway_mode: Option<MeshGatewayMode>,
    pub(super) locality: Option<Locality>,
    /// `None` may see all instances.
    viewer: Option<RestrictedViewer>,
    entries_index: u64,
    /// A hash of the inputs of all results: the trust domain, the datacenter and the last restore.
    origin: u64,
}

impl MeshView {
    /// Returns `None` until the CA is initialized.
    pub(super) fn new(
        cache: &Arc<CompileCache>,
        state: &State,
        locality: Option<Locality>,
        gateway_mode: Option<MeshGatewayMode>,
        options: CompileOptions<'_>,
    ) -> Option<Self> {
        let trust_domain = state.ca.as_ref()?.trust_domain();
        Some(Self {
            origin: cache.hash((&trust_domain, options.datacenter, state.restored_at())),
            cache: cache.clone(),
            entries: state.config_entries.clone(),
            mesh: state.catalog.mesh(None),
            remote: options.remote.cloned().unwrap_or_default(),
            peerings: state.peerings.clone(),
            trust_domain,
            datacenter: options.datacenter.to_owned(),
            supports_http: options.supports_http,
            supports_sni: options.supports_sni,
            supports_peering: options.supports_peering,
            supports_port_rules: options.supports_port_rules,
            gateway_mode,
            locality,
            viewer: options.viewer.and_then(restricted),
            entries_index: state.entries_index(),
        })
    }

    /// Returns whether both views have the same results for the same entries and instances.
    pub(super) fn has_same_perspective(&self, other: &Self) -> bool {
        self.viewer == other.viewer
            && self.trust_domain == other.trust_domain
            && self.datacenter == other.datacenter
            && self.locality == other.locality
            && self.supports_http == other.supports_http
            && self.supports_sni == other.supports_sni
            && self.supports_peering == other.supports_peering
            && self.supports_port_rules == other.supports_port_rules
            && self.gateway_mode == other.gateway_mode
    }

    pub(super) fn reader(&self) -> CatalogReader<'_> {
        let viewer = self.viewer.as_ref().map(|viewer| &viewer.0);
        let Self { trust_domain, datacenter, supports_sni, .. } = self;
        CatalogReader { trust_domain, datacenter, viewer, supports_sni: *supports_sni }
    }

    pub(super) fn mesh_gateways(&self) -> MeshGateways<'_> {
        let local = self.mesh.link(&service_key(ALL_SERVICES));
        MeshGateways { reader: self.reader(), local, remote: &self.remote }
    }

    /// Returns the options for a chain that starts in the proxy's datacenter.
    pub(super) fn chain_options<'s>(&self, settings: &'s UpstreamSettings) -> ChainOptions<'s> {
        let gateway_mode = self.gateway_mode.or(settings.gateway_mode);
        ChainOptions { datacenter: "", peer: "", protocol: settings.protocol(), gateway_mode }
    }

    /// Returns the terminating gateways of a target's service, in the target's datacenter.
    fn link(&self, target: &TargetSelector<'_>) -> Option<&Link> {
        let link = match target.remote {
            Some(key) => self.remote.link(key),
            None => self.mesh.link(&service_key(target.service)),
        };
        link.filter(|_| target.service != ALL_SERVICES && target.peer.is_none())
    }

    pub(super) fn visible_instances(
        &self,
        service: &Folded<ServiceName>,
    ) -> impl Iterator<Item = Instance<'_>> {
        self.mesh.endpoints(service).filter(|it| is_visible(self.reader().viewer, it))
    }

    /// Returns all instances of a target's service, in the target's datacenter.
    pub(super) fn instances(
        &self,
        target: &TargetSelector<'_>,
    ) -> impl Iterator<Item = Instance<'_>> + use<'_> {
        let remote = target.remote.map(|key| self.remote.endpoints(key));
        let local: Vec<_> = match remote {
            None if target.peer.is_none() => {
                self.mesh.endpoints(&service_key(target.service)).collect()
            }
            _ => Vec::new(),
        };
        local.into_iter().chain(remote.into_iter().flatten())
    }

    pub(super) fn chain(&self, service: &str, options: ChainOptions<'_>) -> Arc<SharedChain> {
        let key = self.chain_key(service, options);
        let is_current = |(): &(), inputs: &mut ChainInputs, chain: &Arc<SharedChain>| {
            if inputs.origin != self.origin {
                return false;
            }
            if !inputs.confirmed_at.contains(&self.entries_index) {
                if inputs.entries != self.chain_entries(&chain.key, &chain.services) {
                    return false;
                }
                let newest = inputs.confirmed_at[0].max(inputs.confirmed_at[1]);
                inputs.confirmed_at = [newest, self.entries_index];
            }
            true
        };
        let compile = |()| self.compile_chain(self.chain_key(service, options));
        self.cache.chains.find(key, (), is_current, compile)
    }

    /// Returns the routes of a chain, and the catalog's endpoints for its targets. The caller
    /// checks that the viewer may read the chain's own service.
    pub(super) fn resolve(&self, chain: &Arc<SharedChain>) -> Arc<ResolvedUpstream> {
        let (locality, viewer) = (self.locality_for(chain), self.viewer.clone());
        let key = UpstreamKey::Chain { chain: chain.key.clone(), locality, viewer };
        self.resolve_once(key, self.chain_inputs(chain), || {
            let mut resolved =
                self.resolve_with(&chain.chain, &|target| self.find_authorized(chain, target));
            if let Some(protocol) = self.declared_protocol(&chain.key) {
                resolved.declare_protocol(chain.key.service.as_str(), protocol);
            }
            resolved
        })
    }

    /// Returns the `appProtocol` of the default port of a service's pods, unless a setting overrides
    /// it. All pods of a Service get the same declaration, so one pod stands for all.
    fn declared_protocol(&self, key: &ChainKey) -> Option<PortProtocol> {
        let is_local = key.peer.is_empty() && key.datacenter.is_empty();
        if !(key.supports_port_rules && is_local && key.protocol.is_empty())
            || insists_on_tcp(&self.entries, key.service.as_str())
        {
            return None;
        }
        let mut proxies = self.mesh.endpoints(&key.service).map(|instance| instance.service);
        let proxy = proxies.find(|proxy| !is_identity_only(proxy))?;
        PortProtocols::of(proxy).get(proxy.proxy.local_service_port)
    }

    fn find_authorized(
        &self,
        chain: &SharedChain,
        target: &TargetSelector<'_>,
    ) -> SharedCandidates {
        if target.service != chain.key.service.as_str() {
            self.authorize_target(target)?;
        }
        self.find_candidates(target)
    }

    /// Selects the endpoints of all targets of `chain`, without caching the result.
    pub(super) fn resolve_with(
        &self,
        chain: &UpstreamChain,
        find_candidates: FindCandidates<'_>,
    ) -> ResolvedUpstream {
        ResolvedUpstream::resolve(
            chain,
            self.locality.as_ref(),
            self.mesh_gateways(),
            find_candidates,
        )
    }

    /// Returns the pods of a service, as endpoints that are reached by their own addresses.
    pub(super) fn resolve_pods(&self, service: &Folded<ServiceName>) -> Arc<ResolvedUpstream> {
        let viewer = self.viewer.clone();
        let key = UpstreamKey::PodAddresses { service: service.clone(), viewer };
        self.resolve_once(key, self.inputs([service], &[]), || {
            let pod = |instance| pod_endpoint(instance, &self.trust_domain, &self.datacenter);
            let pods = self.visible_instances(service).filter_map(pod).collect();
            ResolvedUpstream::from_endpoints(pods, None)
        })
    }

    /// Returns the upstreams for the ports of a Kubernetes Service. `resolve` may depend only on
    /// the other arguments and on the instances of the chain's services.
    pub(super) fn resolve_service_ports(
        &self,
        key: &ServicePortsKey,
        stored: &Arc<StoredRoute>,
        chain: Option<&Arc<SharedChain>>,
        resolve: impl FnOnce() -> Vec<ResolvedPort>,
    ) -> Arc<[ResolvedPort]> {
        let inputs = self.service_inputs(stored, chain);
        let input_bytes = inputs.endpoints_indexes.len() * INPUT_BYTES;
        self.cache.service_ports.get(key.clone(), inputs, || {
            let ports = resolve();
            let port_bytes = |port: &ResolvedPort| {
                upstream_bytes(&port.resolved)
                    + size_of_val(&*port.matches.plaintext_endpoints)
                    + size_of_val(&*port.matches.addresses)
            };
            let bytes = ports.iter().map(port_bytes).sum::<usize>();
            (ports.into(), input_bytes + bytes)
        })
    }

    /// Checks that the viewer may read `service`.
    pub(super) fn authorize_service(&self, service: &str) -> Result<(), String> {
        if self.viewer.is_none() {
            return Ok(());
        }
        let key = service_key(service);
        let name = self.mesh.link(&key).map_or(service, |link| &link.name);
        self.reader().authorize_service(name, self.mesh.endpoints(&key))
    }

    fn authorize_target(&self, target: &TargetSelector<'_>) -> Result<(), String> {
        // The `service:write` of any proxy's token also grants reading the imports.
        if self.viewer.is_none() || target.peer.is_some() {
            return Ok(());
        }
        let name = self.link(target).map_or(target.service, |link| &link.name);
        self.reader().authorize_service(name, self.instances(target))
    }

    fn target_key(&self, target: &TargetSelector<'_>) -> TargetKey {
        TargetKey {
            service: service_key(target.service),
            remote_datacenter: target.remote.map(|key| key.datacenter.clone()),
            peer: target.peer.map(|key| key.peer.clone()),
            subset_name: target.subset_name.to_owned(),
            supports_sni: self.supports_sni,
            filter: target.definition.filter.clone(),
            only_passing: target.definition.only_passing,
            locality: target.origin.cloned(),
            viewer: self.viewer.clone(),
        }
    }

    /// Returns the healthy instances and terminating gateways of a target that the viewer may see.
    pub(super) fn find_candidates(&self, target: &TargetSelector<'_>) -> SharedCandidates {
        if let Some(service) = target.peer {
            return self.find_in_peer(target, service);
        }
        let key = self.target_key(target);
        let endpoints_index = match target.remote {
            Some(remote) => self.remote.version(remote),
            None => self.mesh.endpoints_index(&key.service),
        };
        self.cache.targets.get(key, TargetInputs { origin: self.origin, endpoints_index }, || {
            let reader = self.reader();
            let found =
                reader.find_candidates(target, self.instances(target)).and_then(|mut found| {
                    if let Some(link) = self.link(target) {
                        reader.add_terminating_gateways(&mut found, target, link)?;
                    }
                    Ok(found)
                });
            let tiers = found.iter().flat_map(|candidates| &candidates.tiers);
            let bytes = tiers.map(|tier| endpoint_bytes(tier)).sum::<usize>();
            (found.map(Candidates::share), STRUCT_BYTES + bytes)
        })
    }

    /// Returns the proxy's locality if the endpoints of `chain` depend on it.
    pub(super) fn locality_for(&self, chain: &SharedChain) -> Option<Locality> {
        self.locality.as_ref().filter(|_| chain.uses_locality).cloned()
    }

    pub(super) fn service_inputs(
        &self,
        stored: &Arc<StoredRoute>,
        chain: Option<&Arc<SharedChain>>,
    ) -> UpstreamInputs {
        let inputs = chain.map_or_else(|| self.inputs([], &[]), |chain| self.chain_inputs(chain));
        UpstreamInputs { kubernetes_service: Some(Identity::of(stored)), ..inputs }
    }

    pub(super) fn resolve_once(
        &self,
        key: UpstreamKey,
        inputs: UpstreamInputs,
        resolve: impl FnOnce() -> ResolvedUpstream,
    ) -> Arc<ResolvedUpstream> {
        let input_bytes = inputs.endpoints_indexes.len() * INPUT_BYTES;
        self.cache.upstreams.get(key, inputs, || {
            let resolved = resolve();
            let bytes = upstream_bytes(&resolved);
            (Arc::new(resolved), input_bytes + bytes)
        })
    }

    fn inputs<'s>(
        &self,
        services: impl IntoIterator<Item = &'s Folded<ServiceName>>,
        remote_services: &[RemoteKey],
    ) -> UpstreamInputs {
        let indexes = services.into_iter().map(|service| self.mesh.endpoints_index(service));
        let versions = remote_services.iter().map(|key| self.remote.version(key));
        UpstreamInputs {
            origin: self.origin,
            endpoints_indexes: indexes.chain(versions).collect(),
            ..UpstreamInputs::default()
        }
    }

    fn chain_inputs(&self, chain: &Arc<SharedChain>) -> UpstreamInputs {
        let mut inputs = self.inputs(&chain.services, &chain.remote_services);
        inputs.endpoints_indexes.extend(chain.peer_services.iter().map(|it| self.peer_version(it)));
        UpstreamInputs { chain: Some(Identity::of(chain)), ..inputs }
    }

    fn chain_key(&self, service: &str, options: ChainOptions<'_>) -> ChainKey {
        let ChainOptions { datacenter, peer, protocol, gateway_mode } = options;
        let is_remote = is_other_datacenter(datacenter, &self.datacenter);
        ChainKey {
            service: service_key(service),
            datacenter: if is_remote { fold(datacenter).into_owned() } else { String::new() },
            peer: peer.to_owned(),
            protocol: protocol.to_owned(),
            gateway_mode,
            supports_http: self.supports_http,
            supports_sni: self.supports_sni,
            supports_peering: self.supports_peering,
            supports_port_rules: self.supports_port_rules,
        }
    }

    fn chain_entries(
        &self,
        key: &ChainKey,
        services: &[Folded<ServiceName>],
    ) -> Vec<Option<Identity<ConfigEntry>>> {
        let kinds = || TARGET_KINDS.into_iter().chain([SERVICE_DEFAULTS]);
        let names = services.iter().flat_map(|it| kinds().map(|kind| (kind, it.as_str())));
        let names = names.chain([(SERVICE_ROUTER, key.service.as_str()), (PROXY_DEFAULTS, GLOBAL)]);
        names.map(|(kind, name)| self.entries.get(kind, name).map(Identity::of)).collect()
    }

    fn compile_chain(&self, key: ChainKey) -> Computed<ChainInputs, Arc<SharedChain>> {
        let datacenter = if key.datacenter.is_empty() { &self.datacenter } else { &key.datacenter };
        let context = ChainContext {
            entries: &self.entries,
            location: Location { datacenter, trust_domain: &self.trust_domain },
            own_datacenter: &self.datacenter,
            supports_http: key.supports_http,
            gateway_mode: key.gateway_mode,
        };
        let chain = UpstreamChain::compile(context, &key.peer, key.service.as_str(), &key.protocol);
        let mut services = BTreeSet::from([key.service.clone()]);
        add_chain_targets(&self.entries, &mut services);
        let remote_services = BTreeSet::from_iter(chain.remote_services());
        let gateways = remote_services.iter().find(|key| key.service.as_str() == ALL_SERVICES);
        services.extend(gateways.map(|key| key.service.clone()));
        if chain.resolvers().flat_map(|it| &it.targets).any(|it| it.uses_own_gateway_to_peer()) {
            services.insert(service_key(ALL_SERVICES));
        }
        let peer_services = Vec::from_iter(BTreeSet::from_iter(chain.peer_services().cloned()));
        services.extend(peer_services.iter().map(|key| key.service.clone()));
        let services = Vec::from_iter(services);
        let entries = self.chain_entries(&key, &services);
        let bytes = route_bytes(&chain.routes)
            + chain.resolvers().map(|it| it.approximate_bytes()).sum::<usize>()
            + entries.len() * INPUT_BYTES;
        let uses_locality = chain.resolvers().any(|resolver| resolver.prioritizes_locality);
        let shared = SharedChain {
            route_bytes: chain.routes.iter().map(|route| route.encoded_len()).sum(),
            is_configured: key.peer.is_empty() && has_chain(&self.entries, key.service.as_str()),
            remote_services: Vec::from_iter(remote_services),
            peer_services,
            uses_locality,
            key,
            chain,
            services,
        };
        let confirmed_at = [self.entries_index; 2];
        let inputs = ChainInputs { origin: self.origin, entries, confirmed_at };
        Computed { inputs, value: Arc::new(shared), bytes }
    }
}

/// Returns `None` for a caller that may read every node and service, as a service identity may.
fn restricted(caller: &Caller) -> Option<RestrictedViewer> {
    let sees_all = caller.may_read_all(Resource::Node) && caller.may_read_all(Resource::Service);
    (!sees_all).then(|| RestrictedViewer(caller.clone()))
}

/// Shared lists count for each of their holders, because each holder keeps them alive.
fn upstream_bytes(resolved: &ResolvedUpstream) -> usize {
    let lists = resolved.clusters().flat_map(|it| [&it.endpoints, &it.backup_endpoints]);
    route_bytes(&resolved.routes)
        + resolved.clusters().count() * STRUCT_BYTES
        + lists.map(|list| endpoint_bytes(list)).sum::<usize>()
}

/// Counts the strings twice, for the endpoints and for their encoding.
fn endpoint_bytes(endpoints: &[Endpoint]) -> usize {
    let strings = endpoints.iter().map(|it| it.address.len() + it.spiffe_id.len() + it.node.len());
    size_of_val(endpoints) + 2 * strings.sum::<usize>()
}

fn route_bytes(routes: &[v1::Route]) -> usize {
    routes.iter().map(|route| STRUCT_BYTES + 4 * route.encoded_len()).sum()
}
