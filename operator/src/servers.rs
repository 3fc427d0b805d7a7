//! The operator's interface to the lictor servers. It covers the catalog, config entries, Service
//! routes, Gateway API records, peerings, and claims, which record the namespace that owns each
//! service name.
//!
//! [`http`] is the real implementation of [`Servers`]. Controller tests use an in-memory
//! implementation.

use std::{collections::BTreeSet, net::IpAddr};

use lictor_api::{
    Secret,
    types::{
        attached_route::AttachedRoutesReport,
        catalog::Node,
        claim::{Claim, ClaimChanges},
        gateway::GatewayReport,
        gateway_api::{RecordChanges, RecordDigest},
        kubernetes::{RouteChanges, ServiceRoute},
        peering::{EstablishRequest, Peering, TokenRequest},
        txn::{TxnError, TxnOp},
    },
};

pub use self::entry::{Entry, RegisteredInstance};
use crate::catalog::plan::Instance;

mod entry;
pub mod fence;
pub mod http;
#[cfg(test)]
pub(crate) mod memory;

/// A failed request to the servers. The request can always be retried. After a `Changed` error, the
/// caller must first read the record again.
#[derive(Debug, thiserror::Error)]
pub enum ServersError {
    /// No server could be reached, or none responded in time.
    #[error("servers not reachable for {what}")]
    Unreachable {
        /// Description of the request, for example `PUT /v1/txn`.
        what: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A server responded with an error status.
    #[error("servers rejected {what} with status {status}: {body}")]
    Refused {
        /// Description of the request.
        what: String,
        status: u16,
        /// The server's error message.
        body: String,
    },
    /// A check-and-set failed, because the record changed after it was read.
    #[error("{0} changed since it was read")]
    Changed(String),
}

impl ServersError {
    /// Returns whether the servers lack the requested endpoint. An older server responds with 404.
    /// A newer server responds with 501 until all servers are upgraded.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Refused { status: 404 | 501, .. })
    }

    /// Returns whether the same request may succeed soon.
    pub fn is_transient(&self) -> bool {
        !matches!(self, Self::Refused { status, .. } if !matches!(*status, 429 | 503 | 507))
    }

    /// Returns whether the servers may accept a write with other content. They do not after a 403
    /// or 503, which a secondary datacenter returns if it cannot forward writes to the primary.
    pub fn is_content_rejection(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if !matches!(*status, 403 | 503))
    }
}

/// The result of a transaction: the new modify index of each operation (0 for a delete), or the
/// failed operations.
pub type Outcome = Result<Vec<u64>, Vec<TxnError>>;

/// The server operations that the operator uses.
pub trait Servers: Send + Sync + 'static {
    /// Reads the synthetic catalog nodes of all Kubernetes clusters. A synthetic node has no agent,
    /// and is created by an operator.
    fn nodes(&self) -> impl Future<Output = Result<Vec<Node>, ServersError>> + Send;

    /// Reads the instances on a node, each with its check.
    fn instances(
        &self,
        node: &str,
    ) -> impl Future<Output = Result<Vec<Instance>, ServersError>> + Send;

    /// Reads the lowercase names of the services registered by machines outside Kubernetes.
    fn services_of_machines(
        &self,
    ) -> impl Future<Output = Result<BTreeSet<String>, ServersError>> + Send;

    /// Applies catalog operations atomically.
    fn transact(
        &self,
        operations: &[TxnOp],
    ) -> impl Future<Output = Result<Outcome, ServersError>> + Send;

    /// Reads the ownership records (claims) of all service names, and the Raft index of their last
    /// change. This is a blocking query: it waits up to a few seconds for that index to differ from
    /// `index`. It returns immediately if `index` is 0.
    fn claims(
        &self,
        index: u64,
    ) -> impl Future<Output = Result<(u64, Vec<Claim>), ServersError>> + Send;

    /// Updates the owners of service names. First releases the names of deleted namespaces, then
    /// assigns unowned names to their new namespaces.
    fn claim(
        &self,
        changes: &ClaimChanges,
    ) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Turns qualified names on or off for a namespace that owns no name. The status 409 means that
    /// the servers have found an obstacle, which their message describes.
    fn set_qualified(
        &self,
        namespace: &str,
        is_qualified: bool,
    ) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Replaces the addresses that transparent proxies map to a service.
    ///
    /// Returns [`ServersError::Changed`] if the mesh has no such service.
    fn assign_addresses(
        &self,
        service: &str,
        addresses: &[IpAddr],
    ) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Returns whether all servers are new enough to store Service routes.
    fn supports_routes(&self) -> impl Future<Output = Result<bool, ServersError>> + Send;

    /// Reads the stored Service routes of a Kubernetes cluster.
    fn routes(
        &self,
        cluster: &str,
    ) -> impl Future<Output = Result<Vec<ServiceRoute>, ServersError>> + Send;

    /// Updates and removes Service routes atomically.
    fn change_routes(
        &self,
        changes: &RouteChanges,
    ) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Reads the digests of a Kubernetes cluster's Gateway API records. With older servers, the
    /// error is [unsupported](ServersError::is_unsupported).
    fn gateway_records(
        &self,
        cluster: &str,
    ) -> impl Future<Output = Result<Vec<RecordDigest>, ServersError>> + Send;

    /// Reads the registered gateways, with the targets that deny them.
    fn gateway_report(&self) -> impl Future<Output = Result<GatewayReport, ServersError>> + Send;

    /// Reads the routes that are attached to the Services of all Kubernetes clusters.
    fn attached_routes(
        &self,
    ) -> impl Future<Output = Result<AttachedRoutesReport, ServersError>> + Send;

    /// Updates and removes Gateway API records atomically.
    fn change_gateway_records(
        &self,
        changes: &RecordChanges,
    ) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Reads all config entries of a kind, or the instances of Registration objects.
    fn entries(
        &self,
        kind: &'static str,
    ) -> impl Future<Output = Result<Vec<Entry>, ServersError>> + Send;

    /// Creates or replaces an entry, using its `ModifyIndex` for check-and-set (0 to create).
    fn put_entry(&self, entry: &Entry) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Deletes an entry, using its `ModifyIndex` for check-and-set.
    fn delete_entry(&self, entry: &Entry) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Reads all peerings, with the current state of their streams.
    fn peerings(&self) -> impl Future<Output = Result<Vec<Peering>, ServersError>> + Send;

    /// Creates or updates an acceptor's peering. The new token invalidates the previous one.
    fn generate_peering_token(
        &self,
        request: &TokenRequest,
    ) -> impl Future<Output = Result<Secret, ServersError>> + Send;

    /// Creates or updates a dialer's peering. This uses up the token.
    fn establish_peering(
        &self,
        request: &EstablishRequest,
    ) -> impl Future<Output = Result<(), ServersError>> + Send;

    /// Deletes a peering of any owner, if it exists.
    fn delete_peering(&self, name: &str) -> impl Future<Output = Result<(), ServersError>> + Send;
}
