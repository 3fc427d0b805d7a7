//! Collects the routes and backends of one gateway, within a size limit.

use lictor_api::{mesh::v1, types::config_entry::AccessRules};
use lictor_core::state::{State, WatchSet};
use lictor_rules::gateway::access_policy;
use prost::Message as _;

use super::model::{Backend, BackendProtocol, GatewayRoutes};
use crate::upstream_name;

/// Maximum total size of one gateway's routes, hosts and backends. Every host has its own copy of
/// its routes, so a few entries could otherwise expand to gigabytes.
///
/// INVARIANT: a snapshot fits in the 64 MiB that sidecars and relays accept. It also holds up to
/// 16 MiB of the backends' own routes, about 16 MiB of endpoints, 2 MiB of CAs, and 4 MiB each of
/// certificates, JWT providers and access policies.
pub(super) const MAX_BYTES: usize = 16 << 20;
/// Added for each route, split and host, which need far more memory than their encoded size.
pub(super) const OVERHEAD_BYTES: usize = 128;

pub(super) struct RouteBuilder<'a> {
    pub(super) state: &'a State,
    pub(super) topics: &'a mut WatchSet,
    /// The gateway's service name.
    pub(super) gateway: &'a str,
    pub(super) routes: GatewayRoutes,
    bytes: usize,
}

impl<'a> RouteBuilder<'a> {
    pub(super) fn new(state: &'a State, topics: &'a mut WatchSet, gateway: &'a str) -> Self {
        Self { state, topics, gateway, routes: GatewayRoutes::default(), bytes: 0 }
    }

    /// Counts `bytes` against [`MAX_BYTES`]. Returns false and counts nothing if they do not fit.
    pub(super) fn reserve(&mut self, bytes: usize) -> bool {
        let fits = bytes <= MAX_BYTES - self.bytes;
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// Returns an HTTP backend without limits for a service name in a config entry.
    pub(super) fn resolve(&mut self, written: &str) -> Backend {
        let (service, rejection) =
            match upstream_name::resolve(self.state, self.topics, self.gateway, written) {
                Ok(service) => (service.into_owned(), None),
                Err(reason) => (written.to_owned(), Some(reason)),
            };
        Backend { service, rejection, ..Backend::default() }
    }

    /// Returns the backend's upstream ID.
    pub(super) fn add_backend(&mut self, backend: Backend) -> String {
        let id = backend.id();
        self.routes.backends.entry(id.clone()).or_insert(backend);
        id
    }

    /// Adds the policy for `rules` and its authorization service. Returns its ID.
    pub(super) fn add_policy(
        &mut self,
        rules: Option<&AccessRules>,
        id: impl FnOnce() -> String,
    ) -> Option<String> {
        let (rules, id) = (rules?, id());
        if self.routes.policies.get(&id).is_none() {
            let policy = self.compile_policy(rules);
            self.routes.policies.insert(&id, policy);
        }
        Some(id)
    }

    fn compile_policy(&mut self, rules: &AccessRules) -> Result<v1::AccessPolicy, String> {
        let mut policy = access_policy(rules).map_err(|error| error.0)?;
        if let Some(service) = &mut policy.authorization {
            let protocol = if service.grpc { BackendProtocol::Grpc } else { BackendProtocol::Http };
            let backend = Backend { protocol, ..self.resolve(&service.address) };
            if !self.reserve(backend_bytes(&backend.service)) {
                return Err(format!(
                    "the gateway's routes exceed {MAX_BYTES} bytes: use fewer routes"
                ));
            }
            service.address.clone_from(&backend.service);
            policy.authorization_backend = self.add_backend(backend);
        }
        Ok(policy)
    }

    pub(super) fn set_backend(&mut self, split: &mut v1::GatewaySplit, backend: Backend) {
        split.service.clone_from(&backend.service);
        split.backend = self.add_backend(backend);
    }
}

pub(super) fn route_bytes(route: &v1::GatewayRoute) -> usize {
    route.encoded_len() + OVERHEAD_BYTES * (1 + route.splits.len())
}

/// A host is also part of the ID of its virtual host.
pub(super) fn host_bytes(host: &str) -> usize {
    OVERHEAD_BYTES + 2 * host.len()
}

/// Estimates the size of a backend's `Upstream` and `Routing` messages without endpoints. They
/// repeat the service's name up to six times.
pub(super) fn backend_bytes(service: &str) -> usize {
    2 * OVERHEAD_BYTES + 6 * service.len()
}
