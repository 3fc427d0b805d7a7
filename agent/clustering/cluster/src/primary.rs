//! The connection from a server of a secondary datacenter to the primary.
//!
//! INVARIANT: every exchange starts with a probe on the connection that it then uses. The probe
//! shows that the server is reachable, has a leader, and belongs to the cluster that this
//! datacenter replicates. A failed probe therefore means that nothing was changed.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use lictor_api::{
    server::{
        PROTOCOL_VERSION,
        v1::{self, replication_client::ReplicationClient},
    },
    types::{
        replication::{DETACH_COMMAND, FOLLOW_COMMAND},
        security::Rule,
    },
};
use lictor_config::RuntimeConfig;
use lictor_core::state::{
    Replication,
    acl::SecretHash,
    replication::{Position, PrimaryCluster},
};
use lictor_runtime::backoff::Backoff;
use lictor_store::Store;
use lictor_telemetry::metrics;
use lictor_transport::{
    MAX_REQUEST_BYTES,
    connections::Connection,
    servers::{CLUSTER_ID_HEADER, KnownServer},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, Streaming};

use crate::{
    federation,
    forward::{Forwarder, is_broken},
    message::{Request, Response},
};

/// Timeout of one probe. A server without a leader responds sooner.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A primary datacenter that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the primary datacenter {datacenter:?} {problem}")]
pub struct PrimaryError {
    pub datacenter: String,
    pub problem: PrimaryProblem,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PrimaryProblem {
    #[error("is unreachable: {0}")]
    Unreachable(String),
    /// The datacenter is configured as a secondary of the named one, or still follows it.
    #[error("is not a primary: it replicates from {0:?}")]
    NotPrimary(String),
    #[error("was wiped or replaced: its cluster ID is {found}, not {expected}")]
    Replaced { expected: String, found: String },
    /// `primary_datacenter` has changed. Holds the previous primary.
    #[error("is not the one that this datacenter replicated, which was {0:?}")]
    Changed(String),
    #[error("has lost writes: it lacks changes that this datacenter has copied")]
    LostWrites,
    #[error("runs a version that does not replicate config entries")]
    OldVersion,
    /// Holds the description of this server's missing TLS settings.
    #[error("is refused by the security rule verified-federation: {0}")]
    Unverified(String),
}

impl PrimaryProblem {
    /// Describes the problem without addresses or IDs, for callers without a valid token.
    pub fn summary(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "is unreachable",
            Self::NotPrimary(_) => "is not a primary",
            Self::Replaced { .. } => "was wiped or replaced",
            Self::Changed(_) => "is not the one that this datacenter replicated",
            Self::LostWrites => "has lost writes",
            Self::OldVersion => "runs an older version",
            Self::Unverified(_) => "is refused by the security rule verified-federation",
        }
    }
}

impl PrimaryError {
    /// Returns the remedy, for an administrator of the secondary.
    pub fn fix(&self) -> String {
        let primary = &self.datacenter;
        match self.problem {
            PrimaryProblem::Unreachable(_) => format!(
                "check that {primary} has a leader, and that `lictor members -wan` lists its \
                 servers; if not, check primary_datacenter and retry_join_wan"
            ),
            PrimaryProblem::Changed(_) => format!("accept {primary} with `{FOLLOW_COMMAND}`"),
            PrimaryProblem::NotPrimary(_) => format!(
                "set the same primary_datacenter on all servers; to promote {primary}, also run \
                 `{DETACH_COMMAND}` there"
            ),
            PrimaryProblem::Replaced { .. } | PrimaryProblem::LostWrites => {
                format!("restore the data of {primary}, and accept it with `{FOLLOW_COMMAND}`")
            }
            PrimaryProblem::Unverified(_) => Rule::VerifiedFederation.fix().to_owned(),
            PrimaryProblem::OldVersion => {
                format!("upgrade the servers of {primary}, or run `{DETACH_COMMAND}`")
            }
        }
    }
}

/// The primary datacenter, as seen from a server of a secondary.
pub struct Primary {
    datacenter: String,
    forwarder: Arc<Forwarder>,
    store: Arc<Store>,
}

/// A connection to a server of another datacenter that has just responded.
pub struct ProbedServer {
    forwarder: Arc<Forwarder>,
    address: SocketAddr,
    connection: Connection,
    /// `None` if the server's version has no replication service.
    pub description: Option<v1::Description>,
}

impl Primary {
    /// Returns `None` unless this agent is a server of a secondary datacenter.
    pub fn new(
        config: &RuntimeConfig,
        forwarder: Arc<Forwarder>,
        store: Arc<Store>,
    ) -> Option<Self> {
        let datacenter = config.primary_datacenter.clone();
        config.is_secondary_server().then_some(Self { datacenter, forwarder, store })
    }

    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    pub fn error(&self, problem: PrimaryProblem) -> PrimaryError {
        PrimaryError { datacenter: self.datacenter.clone(), problem }
    }

    /// Returns whether a security rule forbids the connection to any server of the primary.
    pub fn is_refused(&self, cluster: &lictor_core::state::Cluster) -> bool {
        let servers = self.forwarder.servers().to_try(&self.datacenter);
        servers.iter().any(|it| federation::refusal(&self.forwarder, cluster, it.address).is_some())
    }

    /// Connects to the cluster that this datacenter replicates.
    pub async fn connect(&self) -> Result<ProbedServer, PrimaryError> {
        // Read this before the probe, so that the probe's indexes are at least as recent.
        let replication = self.store.snapshot().replication.clone();
        let server = self
            .connect_if(&replication, |description| check_history(description, &replication))
            .await?;
        match (&server.description, &replication.primary) {
            (None, _) if replication.is_halted => Err(self.error(PrimaryProblem::LostWrites)),
            // An older version reports no cluster ID, but rejects a request that names another.
            (None, Some(known)) => {
                let id = HeaderValue::from_str(&known.cluster_id);
                let id = id.map_err(|_| self.error(PrimaryProblem::OldVersion))?;
                let headers =
                    HeaderMap::from_iter([(HeaderName::from_static(CLUSTER_ID_HEADER), id)]);
                Ok(ProbedServer { connection: server.connection.with_headers(headers), ..server })
            }
            _ => Ok(server),
        }
    }

    /// Connects to any cluster that is the primary now, even if it replaced the known one.
    pub async fn connect_for_review(
        &self,
        copy: &Replication,
    ) -> Result<ProbedServer, PrimaryError> {
        self.connect_if(copy, |_| Ok(())).await
    }

    /// Tries the primary's servers until the hold timeout, and returns one that passes `check`.
    /// A server of an older version is returned only if no other one responds.
    async fn connect_if(
        &self,
        copy: &Replication,
        check: impl Fn(&v1::Description) -> Result<(), PrimaryProblem>,
    ) -> Result<ProbedServer, PrimaryError> {
        let deadline = Instant::now() + self.forwarder.hold_timeout();
        let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
        loop {
            let servers = self.forwarder.servers().to_try(&self.datacenter);
            let mut reason = "the WAN pool has no live server of it".to_owned();
            let (mut rejected, mut older) = (None, None);
            let cluster = self.store.snapshot().cluster.clone();
            for server in &servers {
                if let Some(it) = federation::refusal(&self.forwarder, &cluster, server.address) {
                    rejected = Some(PrimaryProblem::Unverified(it.problem));
                    continue;
                }
                let copied = [copy.entries.index, copy.acls.index];
                match ProbedServer::probe(&self.forwarder, server, copied).await {
                    Ok(probed) => match &probed.description {
                        Some(it) => match check_is_primary(it).and_then(|()| check(it)) {
                            Ok(()) => return Ok(probed),
                            Err(problem) => rejected = Some(problem),
                        },
                        None => drop(older.get_or_insert(probed)),
                    },
                    Err(failure) => reason = failure,
                }
                if Instant::now() >= deadline {
                    break;
                }
            }
            match (rejected, older) {
                (Some(problem), _) => return Err(self.error(problem)),
                (None, Some(older)) => return Ok(older),
                (None, None) if servers.is_empty() || Instant::now() >= deadline => {
                    return Err(self.error(PrimaryProblem::Unreachable(reason)));
                }
                (None, None) => {}
            }
            sleep(backoff.next_pause()).await;
        }
    }
}

fn check_is_primary(description: &v1::Description) -> Result<(), PrimaryProblem> {
    let sources = [&description.primary_datacenter, &description.followed_datacenter];
    match sources.into_iter().find(|name| !name.is_empty() && **name != description.datacenter) {
        Some(source) => Err(PrimaryProblem::NotPrimary(source.clone())),
        None => Ok(()),
    }
}

/// Checks that a primary has everything that this datacenter has copied from it. The
/// description must answer a probe for the same `replication`.
pub fn check_history(
    description: &v1::Description,
    replication: &Replication,
) -> Result<(), PrimaryProblem> {
    let Some(expected) = &replication.primary else { return Ok(()) };
    if *expected != identity(description) {
        if expected.datacenter != description.datacenter {
            return Err(PrimaryProblem::Changed(expected.datacenter.clone()));
        }
        let (expected, found) = (expected.cluster_id.clone(), description.cluster_id.clone());
        return Err(PrimaryProblem::Replaced { expected, found });
    }
    let lacks = |copy: Position, index, epoch: Option<u64>| {
        index < copy.index || copy.epoch != 0 && epoch.is_some_and(|epoch| epoch != copy.epoch)
    };
    let is_behind =
        lacks(replication.entries, description.entries_index, description.copied_entries_epoch)
            || lacks(replication.acls, description.acl_index, description.copied_acl_epoch);
    if is_behind || replication.is_halted { Err(PrimaryProblem::LostWrites) } else { Ok(()) }
}

pub fn identity(description: &v1::Description) -> PrimaryCluster {
    let v1::Description { datacenter, cluster_id, .. } = description.clone();
    PrimaryCluster { datacenter, cluster_id }
}

impl ProbedServer {
    /// Probes a server with [`Self::describe`]. After a failure, later calls prefer another server.
    pub async fn probe(
        forwarder: &Arc<Forwarder>,
        server: &KnownServer,
        copied: [u64; 2],
    ) -> Result<Self, String> {
        let (datacenter, address) = (server.datacenter.as_str(), server.address);
        let probed = async {
            let connection = forwarder.connections().connect(address, datacenter).await;
            let connection = connection.map_err(|error| error.to_string())?;
            let forwarder = forwarder.clone();
            let server = Self { forwarder, address, connection, description: None };
            match server.describe(copied).await {
                Ok(it) if it.datacenter == datacenter => {
                    Ok(Self { description: Some(it), ..server })
                }
                Ok(it) => Err(format!("{address} belongs to datacenter {:?}", it.datacenter)),
                Err(status) if status.code() == Code::Unimplemented => Ok(server),
                Err(status) => Err(format!("{address}: {}", status.message())),
            }
        };
        probed.await.inspect_err(|_| forwarder.report_failure(datacenter, address))
    }

    /// Returns a new description, which includes every write that the datacenter has acknowledged.
    /// It has the epochs of `copied`, which are an index of config entries and one of ACL data.
    pub async fn describe(&self, copied: [u64; 2]) -> Result<v1::Description, Status> {
        let [copied_entries_index, copied_acl_index] = copied;
        self.send_describe(v1::DescribeRequest {
            copied_entries_index,
            copied_acl_index,
            ..<_>::default()
        })
        .await
    }

    pub async fn describe_custom_resources(&self) -> Result<v1::Description, Status> {
        self.send_describe(v1::DescribeRequest { with_custom_resources: true, ..<_>::default() })
            .await
    }

    async fn send_describe(&self, request: v1::DescribeRequest) -> Result<v1::Description, Status> {
        let request = v1::DescribeRequest { protocol_version: PROTOCOL_VERSION, ..request };
        let mut client = self.client();
        let reply = timeout(PROBE_TIMEOUT, client.describe(request));
        let reply = reply.await.unwrap_or_else(|_| Err(Status::unavailable("no response in time")));
        reply.map(tonic::Response::into_inner).inspect_err(|status| {
            if is_broken(status.code()) {
                self.forwarder.connections().forget(self.address);
            }
        })
    }

    /// Sends an HTTP API request once. After FAILED_PRECONDITION, the request had no effect.
    pub async fn http(
        &self,
        request: &Request,
        longest_wait: Duration,
    ) -> Result<Response, Status> {
        if let Some(description) = &self.description {
            metrics::RPC_CROSS_DC.with(&[&description.datacenter]).increment();
        }
        self.forwarder.http_on(self.connection.clone(), request, longest_wait).await
    }

    /// Opens the stream of config entries. `entries_index` identifies the caller's copy, or is 0.
    pub async fn follow(
        &self,
        token: &SecretHash,
        entries_index: u64,
    ) -> Result<Streaming<v1::FollowResponse>, Status> {
        let (protocol_version, secret_hash) = (PROTOCOL_VERSION, Bytes::copy_from_slice(token));
        let request = v1::FollowRequest { protocol_version, secret_hash, entries_index };
        Ok(self.client().follow(request).await?.into_inner())
    }

    /// Opens the stream of ACL data.
    pub async fn follow_acls(
        &self,
        token: &SecretHash,
        with_tokens: bool,
    ) -> Result<Streaming<v1::FollowAclsResponse>, Status> {
        let (protocol_version, secret_hash) = (PROTOCOL_VERSION, Bytes::copy_from_slice(token));
        let request = v1::FollowAclsRequest { protocol_version, secret_hash, with_tokens };
        Ok(self.client().follow_acls(request).await?.into_inner())
    }

    pub async fn follow_holders(
        &self,
        request: v1::HoldersRequest,
    ) -> Result<Streaming<v1::HoldersResponse>, Status> {
        Ok(self.client().follow_holders(request).await?.into_inner())
    }

    pub async fn share_holders(&self, request: v1::HoldersRequest) -> Result<(), Status> {
        self.client().share_holders(request).await.map(drop)
    }

    pub async fn get_roots(&self, request: v1::RootsRequest) -> Result<v1::RootsResponse, Status> {
        Ok(self.client().get_roots(request).await?.into_inner())
    }

    pub async fn sign_intermediate(
        &self,
        request: v1::IntermediateRequest,
    ) -> Result<v1::IntermediateResponse, Status> {
        Ok(self.client().sign_intermediate(request).await?.into_inner())
    }

    /// Fetches a global token like [`Forwarder::resolve_token`].
    pub(crate) async fn resolve_token(&self, token: &SecretHash) -> Result<Option<Bytes>, Status> {
        let (protocol_version, secret_hash) = (PROTOCOL_VERSION, Bytes::copy_from_slice(token));
        let request = v1::ResolveTokenRequest { protocol_version, secret_hash };
        Ok(self.client().resolve_global_token(request).await?.into_inner().state)
    }

    fn client(&self) -> ReplicationClient<Connection> {
        ReplicationClient::new(self.connection.clone()).max_decoding_message_size(MAX_REQUEST_BYTES)
    }
}
