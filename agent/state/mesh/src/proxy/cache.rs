//! The results that all proxies of one server share.
//!
//! INVARIANT: a key names everything about a proxy that its result depends on. In particular, a
//! token that may not read the whole catalog never gets the endpoints of another token.

use std::{
    collections::BTreeSet,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use lictor_api::{
    ServiceName,
    types::{
        config_entry::ConfigEntry,
        gateway_api::{BackendReference, Record},
        prepared_query::PreparedQuery,
    },
    upstream::MeshGatewayMode,
};
use lictor_core::{
    acl::Caller,
    state::{
        Folded,
        service_route::{RouteKey, StoredRoute},
    },
};

use super::{
    config::{AttachedRouteList, Endpoint, ResolvedUpstream, ServicePort},
    endpoints::Candidates,
    memo::{Identity, Memo},
    service_route::CallerLocation,
    shared_list::SharedList,
    upstream_chain::UpstreamChain,
};
use crate::{locality::Locality, peering::PeerService, remote::RemoteKey};

const MIB: u64 = 1 << 20;

/// Discovery chains and endpoints that are compiled and encoded once per change.
///
/// Use one cache for the successive states of one server, because it recognizes a state by indexes.
pub struct CompileCache {
    seed: u128,
    pub(super) chains: Memo<ChainKey, ChainInputs, Arc<SharedChain>>,
    pub(super) targets: Memo<TargetKey, TargetInputs, SharedCandidates>,
    pub(super) upstreams: Memo<UpstreamKey, UpstreamInputs, Arc<ResolvedUpstream>>,
    pub(super) service_ports: Memo<ServicePortsKey, UpstreamInputs, Arc<[ResolvedPort]>>,
    /// By Service, port and the namespace of the routes.
    pub(super) attached_routes:
        Memo<(RouteKey, u16, String), Vec<Identity<Record>>, AttachedRouteList>,
    /// By source service and HTTP support.
    pub(super) scopes: Memo<(String, bool), ScopeInputs, Option<Arc<Scope>>>,
    /// By upstream ID. The input is the hash of the routes.
    encoded_routes: Memo<String, u64, Arc<[u8]>>,
}

impl CompileCache {
    /// `seed` must be random. Otherwise users could construct changes with equal hashes, which
    /// streams would not send.
    pub fn new(seed: u128) -> Self {
        Self {
            seed,
            chains: Memo::with_capacity(32 * MIB),
            targets: Memo::with_capacity(64 * MIB),
            upstreams: Memo::with_capacity(64 * MIB),
            service_ports: Memo::with_capacity(64 * MIB),
            attached_routes: Memo::with_capacity(64 * MIB),
            scopes: Memo::with_capacity(16 * MIB),
            encoded_routes: Memo::with_capacity(16 * MIB),
        }
    }

    /// Evicts the results that no proxy has requested since the previous call.
    pub fn evict_unused(&self) {
        self.chains.evict_unused();
        self.targets.evict_unused();
        self.upstreams.evict_unused();
        self.service_ports.evict_unused();
        self.attached_routes.evict_unused();
        self.scopes.evict_unused();
        self.encoded_routes.evict_unused();
    }

    pub(crate) fn hash(&self, value: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.seed, value).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the encoding of the routes with the hash `routes` for one upstream ID.
    pub(crate) fn encode_routes_once(
        &self,
        id: &str,
        routes: u64,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Arc<[u8]> {
        self.encoded_routes.get(id.to_owned(), routes, || {
            let encoded = Arc::<[u8]>::from(encode());
            (encoded.clone(), encoded.len())
        })
    }
}

impl fmt::Debug for CompileCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("CompileCache").finish_non_exhaustive()
    }
}

/// A caller that may read only a part of the catalog. Its results are its own, because they depend
/// on its permissions, and their errors name its token.
#[derive(Debug, Clone)]
pub(super) struct RestrictedViewer(pub(super) Caller);

impl PartialEq for RestrictedViewer {
    fn eq(&self, other: &Self) -> bool {
        self.0.principal() == other.0.principal() && self.0.has_same_permissions(&other.0)
    }
}

impl Eq for RestrictedViewer {}

impl Hash for RestrictedViewer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.principal().hash(hasher);
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct ChainKey {
    pub(super) service: Folded<ServiceName>,
    /// The datacenter in which the chain starts, in lower case. Empty for the proxy's own.
    pub(super) datacenter: String,
    /// Empty for a service of this cluster.
    pub(super) peer: String,
    /// The protocol override, or an empty string.
    pub(super) protocol: String,
    pub(super) gateway_mode: Option<MeshGatewayMode>,
    pub(super) supports_http: bool,
    pub(super) supports_sni: bool,
    pub(super) supports_peering: bool,
    pub(super) supports_port_rules: bool,
}

pub(super) struct ChainInputs {
    pub(super) origin: u64,
    /// Every config entry that the chain may have read, whether or not it exists.
    pub(super) entries: Vec<Option<Identity<ConfigEntry>>>,
    /// Two indexes of the config entry table at which `entries` were current.
    pub(super) confirmed_at: [u64; 2],
}

/// A compiled chain, and the services that it depends on.
pub(super) struct SharedChain {
    pub(super) key: ChainKey,
    pub(super) chain: UpstreamChain,
    /// The chain's own service, and a superset of the services of its targets. The name `*` stands
    /// for the mesh gateways.
    pub(super) services: Vec<Folded<ServiceName>>,
    /// The targets in other datacenters, without duplicates.
    pub(super) remote_services: Vec<RemoteKey>,
    pub(super) peer_services: Vec<PeerService>,
    /// The encoded size of the routes.
    pub(super) route_bytes: usize,
    /// Whether the service has a router, a splitter or a resolver.
    pub(super) is_configured: bool,
    pub(super) uses_locality: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct TargetKey {
    pub(super) service: Folded<ServiceName>,
    pub(super) remote_datacenter: Option<Arc<str>>,
    pub(super) peer: Option<Arc<str>>,
    pub(super) subset_name: String,
    pub(super) supports_sni: bool,
    pub(super) filter: String,
    pub(super) only_passing: bool,
    pub(super) locality: Option<Locality>,
    pub(super) viewer: Option<RestrictedViewer>,
}

#[derive(PartialEq)]
pub(super) struct TargetInputs {
    pub(super) origin: u64,
    pub(super) endpoints_index: Option<u64>,
}

pub(super) type SharedCandidates = Result<Candidates<SharedList<Endpoint>>, String>;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum UpstreamKey {
    Chain { chain: ChainKey, locality: Option<Locality>, viewer: Option<RestrictedViewer> },
    PreparedQuery { id: String, chain: ChainKey, viewer: Option<RestrictedViewer> },
    PodAddresses { service: Folded<ServiceName>, viewer: Option<RestrictedViewer> },
    SelectedPods(RouteKey),
    MeshGatewayBackend(TargetKey),
    RouteBackend { ports: Box<ServicePortsKey>, backend: BackendReference },
}

#[derive(Default, PartialEq)]
pub(super) struct UpstreamInputs {
    pub(super) origin: u64,
    pub(super) endpoints_indexes: Vec<Option<u64>>,
    pub(super) chain: Option<Identity<SharedChain>>,
    pub(super) query: Option<Arc<PreparedQuery>>,
    /// The failover targets of `query`, which depend on the distances between datacenters.
    pub(super) query_failover: Vec<RemoteKey>,
    pub(super) kubernetes_service: Option<Identity<StoredRoute>>,
}

/// Only pods receive the routes of Kubernetes Services, and they may read the whole catalog.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct ServicePortsKey {
    pub(super) service: RouteKey,
    /// `None` for a Service that leads to several mesh services.
    pub(super) chain: Option<ChainKey>,
    /// The mesh services that the caller may connect to.
    pub(super) allowed: Vec<String>,
    pub(super) location: CallerLocation,
    pub(super) locality: Option<Locality>,
    pub(super) allows_plaintext: bool,
    pub(super) supports_http_target_ports: bool,
    /// Whether the `appProtocol` of the Service's ports applies although the service is TCP.
    pub(super) is_lenient: bool,
}

/// The upstream for some addresses of one port of a Kubernetes Service.
pub(super) struct ResolvedPort {
    pub(super) id: String,
    pub(super) matches: ServicePort,
    pub(super) resolved: Arc<ResolvedUpstream>,
}

/// The services that the routes of a transparent proxy may depend on.
#[derive(Debug)]
pub(super) struct Scope {
    /// A superset of the services that the proxy has routes for, and of the targets of their
    /// discovery chains.
    pub(super) services: BTreeSet<Folded<ServiceName>>,
    /// The `*.NAMESPACE` patterns whose members are among `services`.
    pub(super) wildcards: Vec<Folded<ServiceName>>,
}

pub(super) struct ScopeInputs {
    pub(super) entries_index: u64,
    /// A new feature level can link destinations without a change to any entry.
    pub(super) destination_count: usize,
    /// `None` for a scope without wildcards, which does not depend on the catalog.
    pub(super) services_index: Option<u64>,
}
