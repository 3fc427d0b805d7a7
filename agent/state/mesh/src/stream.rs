//! Translates a proxy's configuration into the `lictor.mesh.v1` stream that lictor's sidecar reads.

mod called_peers;
mod duration;
mod inbound;
mod outbound;
mod sent_items;
mod upstream_changes;

use std::sync::Arc;

use lictor_api::mesh::v1;
use lictor_core::state::{catalog::revoked::RevokedPods, changed_keys};
use prost::Message;

pub use self::inbound::intentions;
use self::{
    called_peers::CalledPeers,
    inbound::{linked_service_message, proxy_message},
    sent_items::SentItems,
    upstream_changes::{SentUpstreams, Update},
};
use crate::proxy::{
    CompileCache, ProxyConfig, ProxyUpstreams, Revocations, TransparentListener, TrustBundle,
};

/// Larger than the buffers of an HTTP/2 connection. A growing buffer would leave used blocks of
/// their sizes, and the idle connections that reuse those blocks would keep the pages resident.
const INITIAL_BUFFER_BYTES: usize = 48 << 10;

/// The bytes of a [`v1::WatchResponse`]. It has no `Debug`, because it may contain private keys.
pub struct EncodedWatchResponse(pub Vec<u8>);

impl EncodedWatchResponse {
    pub fn to_message(&self) -> Result<v1::WatchResponse, prost::DecodeError> {
        v1::WatchResponse::decode(&*self.0)
    }

    /// Adds the fields that are set in `other`.
    pub fn merge(&mut self, other: &v1::WatchResponse) {
        self.0.extend(other.encode_to_vec());
    }
}

impl From<v1::WatchResponse> for EncodedWatchResponse {
    fn from(response: v1::WatchResponse) -> Self {
        Self(response.encode_to_vec())
    }
}

/// Encodes the successive configurations of one stream as deltas.
///
/// It keeps hashes of what it has sent, so its size does not grow with endpoints, routes or
/// intentions.
#[derive(Debug)]
pub struct DeltaEncoder {
    cache: Arc<CompileCache>,
    has_started: bool,
    roots: Option<u64>,
    proxy: Option<u64>,
    intentions: Option<u64>,
    gateway: Option<u64>,
    peer_roots: Option<u64>,
    called_peers: CalledPeers,
    virtual_hosts: SentItems,
    linked_services: SentItems,
    /// The revoked pods, and all other revocations.
    revoked: [Revocations; 2],
    declared: SentUpstreams,
    /// A transparent proxy may have thousands of routes, so even their hashes are not kept.
    transparent: Option<Box<TransparentListener>>,
}

impl DeltaEncoder {
    /// `cache` must be the one that compiles the upstreams.
    pub fn new(cache: Arc<CompileCache>) -> Self {
        Self {
            cache,
            has_started: false,
            roots: None,
            proxy: None,
            intentions: None,
            gateway: None,
            peer_roots: None,
            called_peers: CalledPeers::default(),
            virtual_hosts: SentItems::default(),
            linked_services: SentItems::default(),
            revoked: Default::default(),
            declared: SentUpstreams::default(),
            transparent: None,
        }
    }

    /// Returns the difference from the previous configuration, or `None` if there is no difference.
    /// The first response is a complete snapshot. Later calls may omit an unchanged `config`.
    pub fn encode(
        &mut self,
        config: Option<ProxyConfig>,
        upstreams: ProxyUpstreams,
        index: u64,
    ) -> Option<EncodedWatchResponse> {
        let mut response = config.map(|config| self.diff_config(config)).unwrap_or_default();
        response.snapshot = !std::mem::replace(&mut self.has_started, true);
        let encoded = Vec::with_capacity(INITIAL_BUFFER_BYTES);
        let mut update =
            Update { cache: &self.cache, response, encoded, called_peers: &mut self.called_peers };
        self.declared.update(upstreams.declared, &mut update);
        let transparent = upstreams.transparent.map(Box::new);
        let [before, now] = TransparentListener::possibly_changed_routes(
            self.transparent.as_deref(),
            transparent.as_deref(),
        );
        SentUpstreams::of(before, &self.cache).update(now, &mut update);
        // Store the new listener even if nothing is sent. The next comparison is then cheaper,
        // because listeners from nearby points in time share more of their persistent maps.
        self.transparent = transparent;
        let Update { mut response, mut encoded, .. } = update;
        let peers = self.called_peers.list_if_changed(&upstreams.peerings);
        response.called_peers =
            peers.and_then(|it| if_changed(&self.cache, &mut self.peer_roots, it));
        if encoded.is_empty() && response.encoded_len() == 0 {
            return None;
        }
        response.index = index;
        encoded.extend(response.encode_to_vec());
        Some(EncodedWatchResponse(encoded))
    }

    fn diff_config(&mut self, config: ProxyConfig) -> v1::WatchResponse {
        let cache = &*self.cache;
        let mut proxy = v1::Proxy {
            service: config.service,
            redirected_port: config.redirection.map_or(0, |it| it.port.into()),
            mesh_destinations_only: config.redirection.is_some_and(|it| it.mesh_destinations_only),
            accepts_traffic_reports: config.accepts_traffic_reports,
            ..proxy_message(config.inbound, config.request_handling)
        };
        let mut linked = Vec::new();
        let (gateway, hosts) = match config.gateway {
            Some(gateway) => {
                linked.extend(gateway.linked_services.into_iter().map(linked_service_message));
                proxy.proxy_id = gateway.proxy_id;
                proxy.metrics_address = gateway.metrics_address.unwrap_or_default();
                (if_changed(cache, &mut self.gateway, gateway.settings), gateway.virtual_hosts)
            }
            // A proxy that is no longer registered as a gateway must close its listeners.
            None => (self.gateway.take().map(|_| v1::Gateway::default()), Vec::new()),
        };
        let (virtual_hosts, removed_virtual_hosts) =
            self.virtual_hosts.update(hosts, |host| &host.id, cache);
        let (linked_services, removed_linked_services) =
            self.linked_services.update(linked, |it| &it.service, cache);
        let intentions = if_changed(cache, &mut self.intentions, intentions(&config.policy));
        let revoked = [config.policy.revocations, config.revoked.by_service];
        let revocations = self
            .revoked
            .iter()
            .zip(&revoked)
            .flat_map(|(old, new)| diff_revocations(old, new))
            .collect();
        self.revoked = revoked;
        v1::WatchResponse {
            roots: if_changed(cache, &mut self.roots, roots(config.trust_bundle)),
            proxy: if_changed(cache, &mut self.proxy, proxy),
            intentions,
            gateway,
            virtual_hosts,
            removed_virtual_hosts,
            linked_services,
            removed_linked_services,
            revocations,
            ..v1::WatchResponse::default()
        }
    }
}

/// Returns `message` unless `sent` is its hash, and records it as sent.
fn if_changed<M: Message>(cache: &CompileCache, sent: &mut Option<u64>, message: M) -> Option<M> {
    let hash = cache.hash(message.encode_to_vec());
    (sent.replace(hash) != Some(hash)).then_some(message)
}

/// Returns the holders that were revoked or reinstated between `old` and `new`.
fn diff_revocations(old: &Revocations, new: &Revocations) -> Vec<v1::Revocation> {
    let none = RevokedPods::new();
    let changes = changed_keys(old, new).map(|service| {
        let [old, new] = [old, new].map(|it| it.get(&service).unwrap_or(&none));
        let missing_from = |ids: &RevokedPods| {
            changed_keys(old, new).filter(|id| !ids.contains_key(id)).map(|id| id.0).collect()
        };
        v1::Revocation {
            service: service.to_string(),
            revoked: missing_from(old),
            reinstated: missing_from(new),
        }
    });
    changes.filter(|change| !(change.revoked.is_empty() && change.reinstated.is_empty())).collect()
}

pub fn roots(bundle: TrustBundle) -> v1::Roots {
    let TrustBundle { trust_domain, datacenter, roots_der } = bundle;
    v1::Roots { trust_domain, datacenter, roots_der }
}
