//! Proxies connections from the application to the mesh. Each upstream has its own listener.
//! Connections that the kernel redirects share one listener (see [`redirected`]).
//!
//! A listener opens before its endpoints are known, so that applications can start immediately. The
//! first connections wait for the configuration, up to the connect timeout. Connections also wait
//! that long after a service loses its last instance, because a restarted kubelet briefly reports
//! every pod of its node as not ready.
//!
//! [`upstream::connect()`] tries instances until one accepts the connection. Any later failure
//! resets both sides, and so does the removal of the peer's root certificate. After a clean close,
//! the TLS connection to the instance returns to the pool.
//!
//! The connections of an upstream with HTTP routes are served request by request (see [`http`]).

mod attached;
mod destination;
mod forward;
mod gateway_stream;
mod http;
mod mirror;
mod passthrough;
pub(crate) mod redirected;
mod replay;
pub(crate) mod request;
pub(crate) mod route_actions;
mod router;
mod routes;

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_copy::{Group, Work};
use lictor_l7::{detect::starts_request, server::ClientStream};
use lictor_runtime::accept::{ConnectionLimiter, WhenFull};
use lictor_sidecar_base::{
    count::{ConnectionCounter, ConnectionGuard},
    drain::Drain,
    outcome::{Class, Outcome, Side},
    target::Target,
};
use lictor_sidecar_net::{
    listener::{Accepted, UNIX_PEER_ADDRESS, prepare_accepted, reset},
    unix,
};
use lictor_sidecar_telemetry::{access_log::Record, traffic::Labels};
use socket2::SockRef;
use tokio::{net::TcpStream, sync::watch};

use self::destination::Destination;
use self::{
    attached::{AttachedRoutes, Backends},
    destination::EndpointChooser,
    http::{FindRouter, HttpRoutes, starts_with_request},
    replay::ReplayBuffer,
    router::Router,
};
use crate::{
    config::Limits,
    control::{snapshot::Snapshot, state::State},
    routes::port_routes::PortRoutes,
    upstream::{
        self, ClusterHandle, EstablishedStream,
        cluster::{Attempt, Instance, Selection},
        connection::{self, Connected},
        pool::Connection,
    },
};

/// The proxy for one upstream.
#[derive(Debug)]
pub(crate) struct Outbound {
    pub(crate) cluster: Arc<ClusterHandle>,
    /// `None` if the upstream is proxied as TCP.
    routes: watch::Sender<Option<HttpRoutes>>,
    drain: Drain,
    open: ConnectionCounter,
    /// The running copies of requests, if the upstream is a mirror.
    copies: ConnectionCounter,
    group: Group,
    chooser: EndpointChooser,
}

/// The reason why a connection does not go through the mesh.
enum NotEstablished {
    Failed(Outcome),
    /// The pod at this address has a sidecar that cannot reach the port. Holds the bytes that were
    /// already read from the application.
    NoTargetPorts(SocketAddr, Vec<u8>),
}

impl Outbound {
    pub(crate) fn new(service: &str, state: Arc<State>, limits: Limits, drain: Drain) -> Self {
        Self::of_cluster(ClusterHandle::new(service, state, limits, drain.tasks.clone()), drain)
    }

    pub(crate) fn of_cluster(cluster: impl Into<Arc<ClusterHandle>>, drain: Drain) -> Self {
        Self {
            cluster: cluster.into(),
            routes: watch::Sender::default(),
            drain,
            open: ConnectionCounter::new(),
            copies: ConnectionCounter::new(),
            group: Group::unique(),
            chooser: EndpointChooser::default(),
        }
    }

    /// Replaces the endpoints and the routes of the upstream, whose ID in `snapshot` is `id`. Open
    /// TCP connections and running requests are not affected.
    pub(crate) fn update(&self, id: &str, target: &Arc<Target>, snapshot: &Snapshot) {
        let previous = self.router();
        let build =
            |routes| Router::build(routes, previous.as_ref(), &self.cluster, &snapshot.clusters);
        // Set the router first, because early connections wait for the endpoints and then choose
        // between HTTP and TCP.
        self.routes.send_replace(snapshot.routes.get(id).map(build).map(HttpRoutes::Chain));
        self.cluster.update(Some(target));
    }

    /// Like [`Self::update`], for a Service port whose attached routes replace its own.
    fn attach(&self, target: &Arc<Target>, routes: &Arc<PortRoutes>, backends: &Arc<Backends>) {
        let (routes, backends) = (Arc::clone(routes), Arc::clone(backends));
        let attached = AttachedRoutes { dialed: Arc::clone(&self.cluster), routes, backends };
        self.routes.send_replace(Some(HttpRoutes::Attached(Arc::new(attached))));
        self.cluster.update(Some(target));
    }

    /// Makes the HTTP connections of a removed upstream close after their next request.
    pub(crate) fn retire(&self) {
        self.routes.send_replace(None);
    }

    pub(crate) fn router(&self) -> Option<Arc<Router>> {
        match &*self.routes.borrow() {
            Some(HttpRoutes::Chain(router)) => Some(Arc::clone(router)),
            Some(HttpRoutes::Attached(_)) | None => None,
        }
    }

    fn http_routes(&self) -> Option<HttpRoutes> {
        self.routes.borrow().clone()
    }

    /// Proxies one connection that the upstream's own listener has accepted.
    pub(crate) fn serve_listener(self: Arc<Self>, accepted: Accepted) -> impl Future<Output = ()> {
        let upstream = Arc::clone(&self);
        let find_router = || -> FindRouter { Box::new(move || upstream.http_routes()) };
        self.serve(accepted, Destination::Any, find_router)
    }

    /// Opens a connection to the upstream for the proxy's own requests.
    pub(crate) fn connect_locally(self: Arc<Self>) -> io::Result<TcpStream> {
        let ((client, stream), peer) = (unix::pair()?, UNIX_PEER_ADDRESS);
        // The callers limit their own connections.
        let slot = ConnectionLimiter::new(1, WhenFull::Refuse).try_take_connection_slot(peer.ip());
        let tasks = self.drain.tasks.clone();
        tasks.spawn_transient(
            "local connection",
            self.serve_listener(Accepted { stream, peer, slot }),
        );
        Ok(client)
    }

    /// Proxies one accepted connection and records its outcome. `find_router` is called if the
    /// connection carries HTTP.
    fn serve(
        self: Arc<Self>,
        accepted: Accepted,
        destination: Destination,
        find_router: impl FnOnce() -> FindRouter,
    ) -> impl Future<Output = ()> {
        // An `async fn` would store the socket twice: as its argument and as a variable.
        let Accepted { mut stream, peer, slot } = accepted;
        async move {
            let mut record = Record::open(Side::Outbound, self.cluster.service_label(), peer);
            record.is_pending_call =
                !matches!(destination, Destination::Outside(_) | Destination::NotRedirected);
            let outcome = if slot.is_some() {
                let proxied = self.proxy(&mut stream, &mut record, destination, find_router);
                tokio::select! {
                    outcome = proxied => outcome,
                    () = self.drain.cut.cancelled() => Outcome::new(Class::Drained),
                }
            } else {
                Outcome::new(Class::TooMany)
            };
            if !record.is_plaintext() {
                return self.close_connection(stream, record, &outcome);
            }
            // A failed connection still has zero linger, so this resets it.
            drop((stream, slot));
            Box::pin(record.close_plaintext(outcome, &*self.cluster.state)).await;
        }
    }

    /// Records the outcome of a connection, and resets the connection if it has failed.
    fn close_connection(&self, stream: TcpStream, mut record: Record, outcome: &Outcome) {
        if outcome.class != Class::Ok {
            reset(stream);
        }
        self.count_connection(&mut record, None, outcome.class, &[]);
        record.close(outcome, &self.cluster.state.failures);
    }

    /// Adds a TCP connection to the traffic counters. Does nothing before the servers have sent the
    /// upstream, because its catalog name is unknown.
    fn count_connection(
        &self,
        record: &mut Record,
        instance: Option<&Arc<Instance>>,
        result: Class,
        first_bytes: &[u8],
    ) {
        let Some(cluster) = self.cluster.current() else { return };
        let (target, peer) = (&cluster.target, cluster.peer(instance));
        // A Kubernetes Service with the pods of several services is named after any one of them.
        let is_shared = target.service_port.is_some() && target.active_target.is_none();
        let dialed = if is_shared { &peer.service } else { &target.service };
        // Only the first result of a connection names the instance that served it.
        if record.is_pending_call {
            record.peer_datacenter.clone_from(&peer.datacenter);
            record.gateway = instance.and_then(|instance| instance.gateway.clone());
        }
        let labels = Labels::outbound(dialed, &peer.service, &peer.subset)
            .in_datacenter(peer.datacenter.as_deref())
            .through_gateway(instance.and_then(|instance| instance.gateway_name()));
        record.count_call(&self.cluster.state.traffic, &labels, result);
        if starts_request(first_bytes) && self.routes.borrow().is_none() {
            self.cluster.state.traffic.note_http(&labels);
        }
    }

    /// Admits a connection, and proxies it as HTTP or as TCP.
    async fn proxy(
        &self,
        application: &mut TcpStream,
        record: &mut Record,
        destination: Destination,
        find_router: impl FnOnce() -> FindRouter,
    ) -> Outcome {
        let is_routed = matches!(destination, Destination::Any | Destination::Next(_));
        if is_routed && self.cluster.current().is_none() {
            if !Box::pin(self.cluster.wait_for_endpoints()).await {
                return Outcome::because(Class::NotReady, "no endpoints known yet");
            }
            // The catalog name arrives with the endpoints.
            record.service = self.cluster.service_label();
        }
        let mut router = self.http_routes().filter(|_| is_routed);
        if router.as_ref().is_some_and(HttpRoutes::are_lenient)
            && !Box::pin(starts_with_request(application)).await
        {
            router = None;
        }
        // For HTTP, an upstream's own limit applies to the connections to its instances.
        let limit = match router {
            Some(_) => self.cluster.limits.max_connections,
            None => self.cluster.max_connections(),
        };
        let _counted = match self.admit_application(application, limit) {
            Ok(counted) => counted,
            Err(refused) => return refused,
        };
        let Some(router) = router else {
            return self.proxy_tcp(application, record, destination).await;
        };
        record.is_pending_call = false;
        let handler = self.upstream_handler(record, router, find_router());
        Box::pin(self.proxy_http(application, record, handler)).await
    }

    /// Connects to an endpoint and copies until both directions have ended.
    async fn proxy_tcp(
        &self,
        application: &mut TcpStream,
        record: &mut Record,
        destination: Destination,
    ) -> Outcome {
        let destination = match self.resolve_destination(destination).await {
            Destination::Outside(to) => {
                return Box::pin(self.fall_back(application, to, &[], record)).await;
            }
            Destination::Plaintext(to) => {
                return Box::pin(self.pass_through(application, to, &[], record)).await;
            }
            Destination::NotRedirected => {
                let reason = "this port accepts only connections that the kernel redirected";
                return Outcome::because(Class::Unsupported, reason);
            }
            Destination::UnknownPort(to) => {
                record.dst_addr = Some(to);
                let reason =
                    format_args!("the Service at {} has no TCP port {}", to.ip(), to.port());
                return Outcome::because(Class::NoEndpoints, reason);
            }
            in_mesh => in_mesh,
        };
        let connecting = Box::pin(self.connect_to_instance(Some(application), record, destination));
        let established = match connecting.await {
            Ok((Connected::Mesh(upstream), attempt)) => (upstream, attempt),
            Ok((Connected::Plaintext(_), _)) => {
                return Outcome::because(Class::Unsupported, "the endpoint has no identity");
            }
            Err(NotEstablished::Failed(outcome)) => return outcome,
            // COMPAT: an older caller reaches this port without mTLS, so upgrading the caller must
            // not break the connection. A transparent pod refuses it.
            Err(NotEstablished::NoTargetPorts(to, early_data)) => {
                record.identity = None;
                return Box::pin(self.fall_back(application, to, &early_data, record)).await;
            }
        };
        // Apply no idle timeout here, because the destination's sidecar enforces it.
        let client = ClientStream::Application(application);
        self.copy(client, established, record, Duration::MAX).await
    }

    /// Admits a connection of the application, and sets its socket options.
    fn admit_application(
        &self,
        application: &TcpStream,
        limit: usize,
    ) -> Result<ConnectionGuard<'_>, Outcome> {
        let counted = self.admit_connection(limit)?;
        prepare_accepted(application).map_err(|error| Outcome::because(Class::Reset, error))?;
        // With zero linger, dropping the socket after an error sends a reset instead of a clean
        // close. The call fails only on a closed socket.
        drop(application.set_zero_linger());
        Ok(counted)
    }

    fn admit_connection(&self, limit: usize) -> Result<ConnectionGuard<'_>, Outcome> {
        let Some(counted) = self.open.add(limit) else {
            let reason = format_args!(
                "limit of {limit} connections reached (the upstream's max_connections, or \
                 --max-connections of the sidecar)"
            );
            return Err(Outcome::because(Class::TooMany, reason));
        };
        // Each HTTP request has an admission of its own.
        self.group.admit(if self.routes.borrow().is_some() {
            Work::Request
        } else {
            Work::Transfer
        })?;
        Ok(counted)
    }

    /// Copies until both directions have ended, or until `idle_timeout` has passed without data.
    async fn copy(
        &self,
        mut client: ClientStream<'_>,
        (mut upstream, _attempt): (Box<Connection>, Attempt),
        record: &Record,
        idle_timeout: Duration,
    ) -> Outcome {
        let copied = tokio::select! {
            // Poll the trust check first, so that no more bytes are copied after the peer's root CA
            // is removed.
            biased;
            () = upstream.peer.wait_until_distrusted(self.cluster.state.certs.current().subscribe()) => {
                Err(Outcome::because(Class::Revoked, "the peer's certificate or root CA was revoked"))
            }
            copied = client.copy_to_instance(&mut upstream.stream, &record.bytes, self.group) => {
                copied.map_err(Outcome::copy_failed)
            }
            idle = record.track_until_idle(idle_timeout) => Err(idle),
        };
        match copied {
            Ok(()) => {
                drop(SockRef::from(client.tcp()).set_linger(None));
                connection::keep(upstream, &self.drain);
                Outcome::new(Class::Ok)
            }
            Err(failed) => {
                reset(upstream.stream.into_tcp());
                failed
            }
        }
    }

    /// Waits for an upstream that has lost its last instance, and applies the settings of a
    /// Kubernetes Service to the choice of an endpoint.
    async fn resolve_destination(&self, destination: Destination) -> Destination {
        match destination {
            Destination::Next(dialed) if !Box::pin(self.cluster.wait_for_instance()).await => {
                Destination::Outside(dialed)
            }
            Destination::Any | Destination::Next(_) => match self.cluster.target() {
                Some(target) => self.chooser.choose(&target, Instant::now(), &mut rand::rng()),
                None => Destination::Any,
            },
            other => other,
        }
    }

    /// Connects to an instance of the upstream, and forwards the bytes that the application has
    /// sent in the meantime.
    async fn connect_to_instance(
        &self,
        application: Option<&TcpStream>,
        record: &mut Record,
        destination: Destination,
    ) -> Result<EstablishedStream, NotEstablished> {
        let (only, pod_port) = match destination {
            Destination::Instance(address) => (Some(address), None),
            Destination::Pod(to) => (Some(to.ip()), Some(to.port())),
            _ => (None, None),
        };
        let selection = Selection { only, ..Selection::default() };
        let mut replay = ReplayBuffer::new(application, pod_port);
        let mut instance = None;
        let found =
            upstream::connect(&self.cluster, selection, &mut replay, record, &mut instance).await;
        let established = found.map_err(|outcome| match replay.unsupported_target {
            // After any other failure, the early data may have reached an application.
            Some(to) if outcome.class == Class::Unsupported => {
                NotEstablished::NoTargetPorts(to, replay.early_data().to_vec())
            }
            _ => {
                self.count_connection(record, instance.as_ref(), outcome.class, &[]);
                NotEstablished::Failed(outcome)
            }
        })?;
        self.count_connection(record, instance.as_ref(), Class::Ok, replay.early_data());
        *record.bytes.sent.get_mut() += replay.early_data().len() as u64;
        Ok(established)
    }
}
