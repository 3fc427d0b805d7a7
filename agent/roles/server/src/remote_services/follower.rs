//! The task that keeps one service of another datacenter up to date.
//!
//! INVARIANT: a failed stream never removes endpoints. Only the other datacenter does, or a change
//! of trust domain. The empty servers of a primary that is being rebuilt remove none.

use std::{
    collections::BTreeMap,
    future::pending,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use arc_swap::ArcSwap;
use lictor_api::server::{
    PROTOCOL_VERSION,
    v1::{self, replication_client::ReplicationClient},
};
use lictor_cluster::{
    federation,
    forward::{ForwardError, Forwarder},
    views::apply_message,
};
use lictor_core::state::{State, Topic};
use lictor_mesh::remote::{RemoteKey, RemoteMesh, RemoteProblem, RemoteService};
use lictor_runtime::{Tasks, backoff::Backoff};
use lictor_store::Store;
use lictor_transport::{
    MAX_REQUEST_BYTES,
    connections::{Connection, Connections},
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};

const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(100);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How long a failure to connect stands for all services of the datacenter.
const CONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Timeout for the first message, which a server without a leader does not send.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without a stream after which proxies prefer other targets. An election in the other
/// datacenter ends sooner, so it moves no traffic.
const STALE_AFTER: Duration = Duration::from_secs(15);

/// How long a temporary failure lasts before it is logged. A new server needs a moment to join the
/// WAN pool.
const WARN_AFTER: Duration = Duration::from_secs(3);

/// The parts that the tasks of all services share.
pub(super) struct Followers {
    store: Arc<Store>,
    forwarder: Arc<Forwarder>,
    /// Separate connections, so that the streams cannot delay replication or forwarded requests.
    connections: Connections,
    /// `None` until this datacenter has a CA.
    trust_domain: watch::Sender<Option<String>>,
    published: ArcSwap<RemoteMesh>,
    /// Serializes the updates of `published`.
    writer: Mutex<()>,
    datacenters: Mutex<BTreeMap<Arc<str>, Weak<Datacenter>>>,
}

/// The parts that the tasks for one datacenter share.
#[derive(Default)]
struct Datacenter {
    /// The last failure to connect. The lock lets one task dial for thousands.
    connect_failure: tokio::sync::Mutex<Option<(Instant, Failure)>>,
    logged_problem: Mutex<Option<RemoteProblem>>,
}

struct Follower {
    shared: Arc<Followers>,
    datacenter: Arc<Datacenter>,
    key: RemoteKey,
    closed: CancellationToken,
}

struct OpenStream {
    server: SocketAddr,
    messages: Streaming<v1::WatchResponse>,
    view: State,
}

/// A problem, and its cause for the log.
type Failure = (RemoteProblem, String);

impl Followers {
    pub(super) fn new(store: Arc<Store>, forwarder: Arc<Forwarder>) -> Self {
        let connections = forwarder.connections().separate();
        let (trust_domain, published, writer, datacenters) = Default::default();
        Self { store, forwarder, connections, trust_domain, published, writer, datacenters }
    }

    pub(super) fn snapshot(&self) -> Arc<RemoteMesh> {
        self.published.load_full()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut RemoteMesh)) {
        let _writer = self.writer.lock();
        let mut remote = RemoteMesh::clone(&self.published.load());
        change(&mut remote);
        self.published.store(Arc::new(remote));
    }

    /// Follows a service until `tasks` shuts down.
    pub(super) fn start(self: &Arc<Self>, key: RemoteKey, tasks: &Tasks) {
        let closed = tasks.shutdown().clone();
        let datacenter = self.datacenter(&key.datacenter);
        let follower = Arc::new(Follower { shared: self.clone(), datacenter, key, closed });
        // Safe to restart after a panic: every stream starts with all endpoints.
        tasks.restart_until_shutdown("mesh.remote_service", move || {
            let follower = follower.clone();
            async move { follower.run().await }
        });
    }

    pub(super) fn forget_unused_datacenters(&self) {
        self.datacenters.lock().retain(|_, datacenter| datacenter.strong_count() > 0);
    }

    fn datacenter(&self, name: &Arc<str>) -> Arc<Datacenter> {
        let mut datacenters = self.datacenters.lock();
        let datacenter = datacenters.get(name).and_then(Weak::upgrade).unwrap_or_default();
        datacenters.insert(name.clone(), Arc::downgrade(&datacenter));
        datacenter
    }

    /// Restarts all streams if the trust domain of this datacenter has changed.
    pub(super) fn set_trust_domain(&self, current: Option<String>) {
        if *self.trust_domain.borrow() != current {
            self.trust_domain.send_replace(current);
        }
    }
}

impl Follower {
    async fn run(&self) {
        let mut changes = self.shared.trust_domain.subscribe();
        let mut last_index = 0;
        loop {
            let trust_domain = changes.borrow_and_update().clone();
            let follow = async {
                match &trust_domain {
                    Some(trust_domain) => self.follow(trust_domain, &mut last_index).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = follow => {}
            }
        }
    }

    /// Opens one stream, and publishes its messages until it ends. `last_index` belongs to the last
    /// published view.
    async fn follow(&self, trust_domain: &str, last_index: &mut u64) {
        let OpenStream { server, mut messages, mut view } = tokio::select! {
            // Boxed, so that a task with an open stream stays small.
            opened = Box::pin(self.open_with_retries(trust_domain)) => opened,
            never = self.mark_stale_later() => never,
        };
        let datacenter = &*self.key.datacenter;
        if self.datacenter.logged_problem.lock().take().is_some() {
            tracing::info!(datacenter, "receiving mesh endpoints from the datacenter");
        }
        loop {
            if awaits_restore(&view, *last_index) && self.follows_primary() {
                self.mark_stale();
            } else {
                *last_index = view.index;
                self.publish(|_| Some(RemoteService::Current(view.catalog.mesh(None))));
            }
            let Ok(Some(message)) = messages.message().await else { break };
            if self.check_federation(server).is_err() {
                break;
            }
            let Ok(next) = apply_message(&view, message) else { break };
            view = next;
        }
        self.shared.forwarder.report_failure(datacenter, server);
        sleep(MIN_RETRY_INTERVAL).await;
    }

    async fn mark_stale_later(&self) -> OpenStream {
        sleep(STALE_AFTER).await;
        self.mark_stale();
        pending().await
    }

    fn mark_stale(&self) {
        self.publish(|known| match known {
            RemoteService::Current(mesh) => Some(RemoteService::Stale(mesh.clone())),
            RemoteService::Stale(_) | RemoteService::Unavailable(_) => None,
        });
    }

    fn follows_primary(&self) -> bool {
        let state = self.shared.store.snapshot();
        let primary = state.ca.as_ref().and_then(|ca| ca.primary.as_ref());
        primary.is_some_and(|primary| primary.datacenter == *self.key.datacenter)
    }

    async fn open_with_retries(&self, trust_domain: &str) -> OpenStream {
        let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
        let mut servers = self.shared.forwarder.servers().changes();
        let started = Instant::now();
        loop {
            let (problem, cause) = match self.open(trust_domain).await {
                Ok(opened) => return opened,
                Err(failure) => failure,
            };
            self.publish(|known| match known {
                RemoteService::Unavailable(known) if *known == problem => None,
                // During an upgrade, another server of the datacenter may have the new version.
                // A rebuilt primary has another trust domain until its restore.
                RemoteService::Current(_) | RemoteService::Stale(_)
                    if problem != RemoteProblem::OtherTrustDomain || self.follows_primary() =>
                {
                    None
                }
                _ => Some(RemoteService::Unavailable(problem)),
            });
            if !problem.is_temporary() || started.elapsed() >= WARN_AFTER {
                self.warn(problem, &cause);
            }
            tokio::select! {
                () = sleep(backoff.next_pause()) => {}
                Ok(()) = servers.changed() => {}
            }
        }
    }

    async fn connect(&self) -> Result<(SocketAddr, Connection), Failure> {
        let mut last_failure = self.datacenter.connect_failure.lock().await;
        if let Some((at, failure)) = &*last_failure
            && at.elapsed() < CONNECT_PAUSE
        {
            return Err(failure.clone());
        }
        let Followers { forwarder, connections, .. } = &*self.shared;
        match forwarder.connect_to_any_server(connections, &self.key.datacenter).await {
            Ok(connected) => Ok(connected),
            Err(error @ ForwardError::NoPath(_)) => {
                Err((RemoteProblem::Unknown, error.to_string()))
            }
            Err(error) => {
                let failure = (RemoteProblem::Unreachable, error.to_string());
                *last_failure = Some((Instant::now(), failure.clone()));
                Err(failure)
            }
        }
    }

    fn check_federation(&self, server: SocketAddr) -> Result<(), Failure> {
        let state = self.shared.store.snapshot();
        let refusal = federation::refusal(&self.shared.forwarder, &state.cluster, server);
        refusal.map_or(Ok(()), |it| Err((RemoteProblem::Unreachable, it.to_string())))
    }

    async fn open(&self, trust_domain: &str) -> Result<OpenStream, Failure> {
        let (server, connection) = self.connect().await?;
        self.check_federation(server)?;
        let request = v1::EndpointsRequest {
            protocol_version: PROTOCOL_VERSION,
            service: self.key.service.as_str().to_owned(),
            trust_domain: trust_domain.to_owned(),
        };
        let opened = timeout(OPEN_TIMEOUT, async {
            let client = ReplicationClient::new(connection);
            let mut client = client.max_decoding_message_size(MAX_REQUEST_BYTES);
            let mut messages = client.watch_endpoints(request).await?.into_inner();
            let first = messages.message().await?;
            let first = first.ok_or_else(|| Status::unavailable("the server ended the stream"))?;
            let view = apply_message(&State::default(), first);
            let view = view.map_err(|error| Status::data_loss(error.to_string()))?;
            Ok(OpenStream { server, messages, view })
        });
        let opened = opened.await.unwrap_or_else(|_| Err(Status::unavailable("no response")));
        opened.map_err(|status| {
            let problem = match status.code() {
                Code::InvalidArgument => RemoteProblem::OtherTrustDomain,
                Code::NotFound => RemoteProblem::NoCa,
                Code::Unimplemented => RemoteProblem::OldVersion,
                _ => RemoteProblem::Unreachable,
            };
            if problem != RemoteProblem::OtherTrustDomain {
                self.shared.forwarder.report_failure(&self.key.datacenter, server);
            }
            (problem, format!("{server}: {}", status.message()))
        })
    }

    /// Replaces the published service with the result of `next`, unless that is `None`.
    fn publish(&self, next: impl FnOnce(&RemoteService) -> Option<RemoteService>) {
        let Some(service) = next(self.shared.snapshot().get(&self.key)) else { return };
        self.shared.update(|remote| {
            // A closed subscription has been removed, and must not return.
            if !self.closed.is_cancelled() {
                remote.insert(self.key.clone(), service);
            }
        });
        self.shared.store.wake(Topic::Connect(self.key.service.clone()));
    }

    /// Logs each problem of a datacenter once, whatever the number of its services.
    fn warn(&self, problem: RemoteProblem, cause: &str) {
        let RemoteKey { datacenter, service } = &self.key;
        if self.datacenter.logged_problem.lock().replace(problem) != Some(problem) {
            let (service, fix) = (service.as_str(), problem.fix());
            let problem = problem.describe(datacenter);
            tracing::warn!(service, cause, fix, "mesh endpoints are not updated: {problem}");
        }
    }
}

/// Returns whether `view` is empty because its servers have lost their data.
fn awaits_restore(view: &State, last_index: u64) -> bool {
    view.index < last_index && view.restored_at() == 0 && view.catalog.nodes().next().is_none()
}
