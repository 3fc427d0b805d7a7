//! Opens and closes listeners as the configuration changes.
//!
//! There is one listener per upstream, whether it comes from flags, annotations or the
//! registration. There is also the public listener, and one listener per IP family for redirected
//! connections. A permissive pod also listens for connections without mTLS. A gateway
//! has only the listeners of its config entry or its registration.
//!
//! Upstream listeners open before their endpoints are known. A busy port is logged
//! once and retried every [`BIND_RETRY_INTERVAL`], while the other listeners keep serving.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use lictor_api::{contract::PLAINTEXT_PORT, error::chain, upstream::Upstream};
use lictor_redirect::rules::loopbacks;
use lictor_runtime::{
    Tasks,
    accept::{ConnectionLimiter, Connections, WhenFull},
};
use lictor_sidecar_base::{
    race::{BoxFuture, first_completed},
    target::{Bind, Target, UpstreamKey},
};
use lictor_sidecar_net::listener::{Accepted, Listening, accept, open};
use lictor_sidecar_telemetry::metrics;
use tokio::sync::watch;

use crate::{
    control::{
        snapshot::Snapshot,
        state::{GatewayStatus, Listeners},
        upstream::bind_address,
    },
    gateway::{Gateway, sni::SniGateway},
    inbound::{Inbound, plaintext},
    outbound::{Outbound, redirected::Redirected},
};

/// The listeners of one sidecar.
pub(crate) struct Supervisor {
    public: Option<SocketAddr>,
    inbound: Arc<Inbound>,
    open_public: Option<(SocketAddr, BoundListener)>,
    /// Limit on all outbound connections. It is one eighth above the per-upstream limit, so that a
    /// hanging upstream cannot starve the others.
    slots: Arc<ConnectionLimiter>,
    open: BTreeMap<UpstreamKey, (Arc<Outbound>, Result<BoundListener, String>)>,
    /// `None` if the proxy of another service handles redirected connections.
    redirected: Option<Arc<Redirected>>,
    /// The IPv4 and IPv6 listeners for redirected connections.
    open_redirected: [Option<(SocketAddr, BoundListener)>; 2],
    /// The listener for inbound connections without mTLS.
    plaintext_listener: Option<(SocketAddr, BoundListener)>,
    gateway_health_listener: Option<SocketAddr>,
    /// `None` unless the servers configure this proxy as an ingress gateway or an API gateway.
    gateway: Option<Box<Gateway>>,
    /// `None` unless the servers configure this proxy as a terminating gateway or a mesh gateway.
    sni_gateway: Option<SniGateway>,
}

/// A bound listener. Dropping it stops its accept loop.
struct BoundListener {
    address: Bind,
    listening: Listening,
}

/// The upstreams that need a listener, with their IDs and endpoints. A value is `None` until the servers
/// have sent that upstream.
type DesiredListeners<'a> = BTreeMap<UpstreamKey, Option<(&'a str, &'a Arc<Target>)>>;

/// Pause between attempts to bind ports that were in use.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Supervisor {
    /// Creates a supervisor that serves `inbound` at `public`, or else at the registered address.
    /// With `redirects`, it also handles redirected connections.
    pub(crate) fn new(public: Option<SocketAddr>, inbound: Inbound, redirects: bool) -> Self {
        let Inbound { state, limits, drain, .. } = &inbound;
        let redirected = || Redirected::new(Arc::clone(state), limits.clone(), drain.clone());
        let per_upstream = limits.max_connections;
        Self {
            public,
            open_public: None,
            slots: ConnectionLimiter::new(
                per_upstream.saturating_add(per_upstream.div_ceil(8)),
                WhenFull::Refuse,
            ),
            open: BTreeMap::new(),
            redirected: redirects.then(redirected).map(Arc::new),
            open_redirected: [None, None],
            plaintext_listener: None,
            gateway_health_listener: None,
            gateway: None,
            sni_gateway: None,
            inbound: Arc::new(inbound),
        }
    }

    pub(crate) fn with_gateway_health_listener(self, address: Option<SocketAddr>) -> Self {
        Self { gateway_health_listener: address, ..self }
    }

    /// Follows the configuration. Never returns.
    pub(crate) async fn run(mut self) -> ! {
        self.manage_listeners().await;
        self.release_ports();
        // The open connections of a gateway get new access rules only from here.
        let mut snapshots = self.inbound.state.snapshot.subscribe();
        loop {
            let snapshot = Arc::clone(&snapshots.borrow_and_update());
            Box::pin(self.reconcile_gateway(&snapshot)).await;
            tokio::select! {
                _ = snapshots.changed() => {}
                () = self.wait_until_gateway_is_outdated() => {}
            }
        }
    }

    fn release_ports(&mut self) {
        self.open.clear();
        (self.open_public, self.open_redirected, self.plaintext_listener) = Default::default();
        self.gateway.iter_mut().for_each(|gateway| gateway.release_ports());
        self.sni_gateway.iter_mut().for_each(SniGateway::release_ports);
    }

    /// Opens and closes listeners as the upstreams and the registration change, until a new process
    /// has taken over the ports.
    async fn manage_listeners(&mut self) {
        let state = Arc::clone(&self.inbound.state);
        let mut snapshots = state.snapshot.subscribe();
        let mut own = state.local_upstreams.subscribe();
        let mut others: Vec<_> = state.others.iter().map(|it| it.snapshot.subscribe()).collect();
        while !state.replaced.is_cancelled() {
            let snapshot = Arc::clone(&snapshots.borrow_and_update());
            let wanted = desired_listeners(&own.borrow_and_update(), &snapshot);
            let mut status = Listeners {
                are_configured: snapshot.policy.is_some(),
                public: self.open_public(&snapshot),
                ..<_>::default()
            };
            self.close_removed_upstreams(&wanted).await;
            for (key, target) in wanted {
                let bound = self.open_upstream(&key, target, &snapshot);
                status.upstreams.insert(key, bound);
            }
            status.redirected = self.open_redirected(&snapshot);
            status.plaintext = self.reconcile_plaintext_listener();
            status.gateway = Box::pin(self.reconcile_gateway(&snapshot)).await;
            let shared = status.public.iter().chain(&status.redirected).chain(&status.plaintext);
            let mut all = shared.chain(status.upstreams.values());
            let incomplete = all.any(Result::is_err);
            state.listeners.send_if_modified(|current| {
                let changed = *current != status;
                *current = status;
                changed
            });
            tokio::select! {
                _ = snapshots.changed() => {}
                _ = own.changed() => {}
                () = state.replaced.cancelled() => {}
                () = self.wait_until_gateway_is_outdated() => {}
                () = wait_for_any_snapshot_change(&mut others) => {}
                () = tokio::time::sleep(BIND_RETRY_INTERVAL), if incomplete => {}
            }
        }
    }

    async fn reconcile_gateway(&mut self, snapshot: &Snapshot) -> GatewayStatus {
        let sni_listener = snapshot.gateway.as_ref().and_then(|it| it.sni_listener.as_ref());
        let is_other_kind = snapshot.policy.is_some()
            && snapshot.withdrawal.is_none()
            && sni_listener.is_none_or(|it| it.terminates_tls);
        if is_other_kind && !self.inbound.limits.source_cidrs.is_empty() {
            (self.gateway, self.sni_gateway) = (None, None);
            let error = "--source-cidrs requires a mesh gateway; remove the flag".to_owned();
            return GatewayStatus { listener_error: Some(error), ..GatewayStatus::default() };
        }
        let (Some(settings), None) = (&snapshot.gateway, &snapshot.withdrawal) else {
            (self.gateway, self.sni_gateway) = (None, None);
            return GatewayStatus::default();
        };
        let Inbound { state, limits, drain, .. } = &*self.inbound;
        if let Some(listener) = &settings.sni_listener {
            self.gateway = None;
            let terminates_tls = listener.terminates_tls;
            self.sni_gateway.take_if(|gateway| gateway.terminates_tls() != terminates_tls);
            let gateway = self
                .sni_gateway
                .get_or_insert_with(|| SniGateway::new(state, limits, drain, terminates_tls));
            return gateway.reconcile(listener, snapshot).await;
        }
        self.sni_gateway = None;
        let gateway = self.gateway.get_or_insert_with(|| {
            Box::new(Gateway::new(state, limits, drain, self.gateway_health_listener))
        });
        gateway.reconcile(settings, snapshot).await
    }

    async fn wait_until_gateway_is_outdated(&mut self) {
        match (&mut self.gateway, &mut self.sni_gateway) {
            (Some(gateway), _) => Box::pin(gateway.wait_until_outdated()).await,
            (None, Some(gateway)) => Box::pin(gateway.wait_until_outdated()).await,
            (None, None) => std::future::pending().await,
        }
    }

    /// Closes the listeners of removed upstreams. This runs first, because a new upstream may need
    /// the same port.
    async fn close_removed_upstreams(&mut self, wanted: &DesiredListeners<'_>) {
        let others = self.open.keys().filter(|key| !wanted.contains_key(*key));
        let others: Vec<UpstreamKey> = others.cloned().collect();
        for key in others {
            let Some((outbound, bound)) = self.open.remove(&key) else { continue };
            outbound.retire();
            if let Ok(bound) = bound {
                bound.listening.close().await;
            }
        }
    }

    /// Opens the upstream's listener if it is not open, and updates its endpoints.
    fn open_upstream(
        &mut self,
        key: &UpstreamKey,
        listed: Option<(&str, &Arc<Target>)>,
        snapshot: &Snapshot,
    ) -> Result<Bind, String> {
        let Inbound { state, limits, drain, .. } = &*self.inbound;
        let (outbound, bound) = self.open.entry(key.clone()).or_insert_with(|| {
            let outbound =
                Outbound::new(&key.service, Arc::clone(state), limits.clone(), drain.clone());
            (Arc::new(outbound), Err(String::new()))
        });
        // The servers do not know this local upstream, so fail with "no endpoints" instead of
        // waiting.
        let bind = || Some(key.bind.clone());
        let unknown = || Arc::new(Target::new(key.service.clone(), bind(), Vec::new()));
        match listed {
            Some((id, target)) => outbound.update(id, target, snapshot),
            None if snapshot.policy.is_some() => outbound.update("", &unknown(), snapshot),
            None => {}
        }
        if bound.is_err() {
            let serve = {
                let outbound = Arc::clone(outbound);
                move |accepted: Accepted| Arc::clone(&outbound).serve_listener(accepted)
            };
            let now = listen(&key.bind, &self.slots, &drain.tasks, &drain.connections, serve);
            report_bind(&key.service, bound.as_ref().err(), &now);
            *bound = now;
        }
        bound.as_ref().map(|bound| bound.address.clone()).map_err(Clone::clone)
    }

    /// Opens the public listener, moving it if the registration's address has changed.
    fn open_public(&mut self, snapshot: &Snapshot) -> Option<Result<Bind, String>> {
        if let Some(reason) = &snapshot.withdrawal {
            self.open_public = None;
            return Some(Err(reason.clone()));
        }
        if snapshot.gateway.is_some() {
            // A pod opens the listener before it knows that it is a gateway.
            self.open_public = None;
            return None;
        }
        let before = self.inbound.state.listeners.borrow().public.clone().and_then(Result::err);
        let registered = snapshot.proxy.as_ref().and_then(|proxy| {
            let address = match proxy.bind_address.as_str() {
                "" => "0.0.0.0",
                address => address,
            };
            bind_address(address, proxy.bind_port)
        });
        let Some(wanted) = self.public.or(registered) else {
            self.open_public = None;
            let proxy = snapshot.proxy.as_ref().filter(|proxy| proxy.bind_port != 0)?;
            let (address, port) = (&proxy.bind_address, proxy.bind_port);
            let refused =
                Err(format!("{address:?} with port {port} is not a valid listen address"));
            report_bind("public", before.as_ref(), &refused);
            return Some(refused.map(|bound| bound.address));
        };
        let inbound = Arc::clone(&self.inbound);
        let serve = move |accepted: Accepted| Arc::clone(&inbound).serve(accepted);
        let Inbound { slots, drain, .. } = &*self.inbound;
        Some(ensure_listening(&mut self.open_public, wanted, || {
            let bound = listen(&wanted.into(), slots, &drain.public, &drain.connections, serve);
            report_bind("public", before.as_ref(), &bound);
            bound
        }))
    }

    /// Opens the listener for connections without mTLS while a service of the pod needs it.
    fn reconcile_plaintext_listener(&mut self) -> Option<Result<Bind, String>> {
        let Inbound { state, slots, drain, .. } = &*self.inbound;
        if self.redirected.is_none() || !plaintext::needs_listener(state) {
            self.plaintext_listener = None;
            return None;
        }
        let before = state.listeners.borrow().plaintext.clone().and_then(Result::err);
        let wanted = SocketAddr::from((Ipv6Addr::UNSPECIFIED, PLAINTEXT_PORT));
        let inbound = Arc::clone(&self.inbound);
        let serve = move |accepted: Accepted| Arc::clone(&inbound).serve_plaintext(accepted);
        Some(ensure_listening(&mut self.plaintext_listener, wanted, || {
            let bound = listen(&wanted.into(), slots, &drain.public, &drain.connections, serve);
            report_bind("plaintext", before.as_ref(), &bound);
            bound
        }))
    }

    /// Opens the listeners for redirected connections, if configured, and updates their routes.
    fn open_redirected(&mut self, snapshot: &Snapshot) -> Vec<Result<Bind, String>> {
        let port = snapshot.proxy.as_ref().map_or(0, |proxy| proxy.redirected_port);
        let port = u16::try_from(port).ok().filter(|port| *port > 0);
        let Some((redirected, port)) = self.redirected.as_ref().zip(port) else {
            self.open_redirected = [None, None];
            return Vec::new();
        };
        redirected.update(snapshot);
        let Inbound { state, drain, .. } = &*self.inbound;
        let mut before = state.listeners.borrow().redirected.clone().into_iter();
        let mut opened: Vec<Result<Bind, String>> = Vec::new();
        for (loopback, open) in loopbacks().iter().zip(&mut self.open_redirected) {
            // If several proxies share a machine, the same proxy must own both IP families.
            if opened.iter().any(Result::is_err) {
                *open = None;
                break;
            }
            let wanted = SocketAddr::new(*loopback, port);
            let redirected = Arc::clone(redirected);
            let serve = move |accepted: Accepted| Arc::clone(&redirected).serve(accepted);
            let before = before.next().and_then(Result::err);
            opened.push(ensure_listening(open, wanted, || {
                let bound =
                    listen(&wanted.into(), &self.slots, &drain.tasks, &drain.connections, serve);
                report_bind("redirected", before.as_ref(), &bound);
                bound
            }));
        }
        opened
    }
}

/// Waits until the configuration of one of the pod's other services changes.
async fn wait_for_any_snapshot_change(snapshots: &mut [watch::Receiver<Arc<Snapshot>>]) {
    let changes = snapshots.iter_mut().map(|it| -> BoxFuture<'_, _> { Box::pin(it.changed()) });
    // The senders live as long as the supervisor, so the result is never an error.
    drop(first_completed(&mut changes.collect()).await);
}

/// Makes sure that `open` listens at `wanted`. A listener at another address is closed first.
fn ensure_listening(
    open: &mut Option<(SocketAddr, BoundListener)>,
    wanted: SocketAddr,
    listen: impl FnOnce() -> Result<BoundListener, String>,
) -> Result<Bind, String> {
    if let Some((address, bound)) = open
        && *address == wanted
    {
        return Ok(bound.address.clone());
    }
    *open = None;
    let bound = listen()?;
    let address = bound.address.clone();
    *open = Some((wanted, bound));
    Ok(address)
}

/// Merges the local upstreams with those from the servers. A local upstream wins a port conflict,
/// because the servers' list lags behind an edit.
fn desired_listeners<'a>(own: &[Upstream], snapshot: &'a Snapshot) -> DesiredListeners<'a> {
    // Reversed, so that the first of two targets with the same key wins.
    let listed = snapshot.targets.iter().rev();
    let listed =
        listed.filter_map(|(id, target)| Some((target.key()?, Some((id.as_str(), target)))));
    let listed = BTreeMap::from_iter(listed);
    let mut wanted = BTreeMap::from_iter(own.iter().map(|upstream| {
        let key = UpstreamKey::from(upstream);
        let target = listed.get(&key).copied().flatten();
        (key, target)
    }));
    let taken = BTreeSet::from_iter(own.iter().map(|upstream| Bind::from(upstream.bind())));
    wanted.extend(listed.into_iter().filter(|(key, _)| !taken.contains(&key.bind)));
    wanted
}

/// Opens `wanted` and starts accepting; `serve` runs once per connection.
fn listen<F: Future<Output = ()> + Send + 'static>(
    wanted: &Bind,
    slots: &Arc<ConnectionLimiter>,
    owner: &Tasks,
    connections: &Connections,
    serve: impl Fn(Accepted) -> F + Send + Sync + 'static,
) -> Result<BoundListener, String> {
    let (listener, address) = open(wanted).map_err(|error| chain(&error))?;
    Ok(BoundListener { address, listening: accept(listener, slots, owner, connections, serve) })
}

/// Logs a successful bind, or a bind error that differs from the previous one.
fn report_bind(listener: &str, before: Option<&String>, bound: &Result<BoundListener, String>) {
    match bound {
        Ok(bound) => tracing::info!(listener, addr = %bound.address, "listening"),
        Err(error) if Some(error) != before => {
            metrics::bind_failed();
            tracing::error!(listener, %error, "failed to listen, retrying");
        }
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::{
        net::TcpListener,
        pin::pin,
        task::{Context, Waker},
    };

    use rustix::time::{ClockId, clock_gettime};

    use super::*;
    use crate::control::state::State;

    fn snapshot(upstreams: u16) -> Snapshot {
        let target = |port: u16| {
            let bind = Some(SocketAddr::from(([127, 0, 0, 1], port)).into());
            let target = Target::new(format!("service-{port}"), bind, Vec::new());
            (port.to_string(), Arc::new(target))
        };
        Snapshot {
            targets: BTreeMap::from_iter((1..=upstreams).map(target)),
            ..Snapshot::default()
        }
    }

    #[test]
    fn local_upstreams_win_port_conflicts() {
        let own = ["service-1:1", "other:2"].map(|text| text.parse::<Upstream>().unwrap());
        let snapshot = snapshot(3);
        let wanted = desired_listeners(&own, &snapshot);
        let known = wanted.iter().map(|(key, target)| (&*key.service, target.is_some()));
        let known: Vec<_> = known.collect();
        assert_eq!(known, [("other", false), ("service-1", true), ("service-3", true)]);
    }

    /// Returns this thread's CPU time, which other load on the machine does not affect.
    fn cpu_time() -> Duration {
        Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
    }

    /// Measures `desired_listeners` without a running supervisor, because the cost of binding ports
    /// would hide quadratic behavior.
    #[test]
    fn matching_upstreams_is_not_quadratic() {
        let fastest = |upstreams: u16| {
            let own = |port: u16| format!("own:{port}:local_bind_address=127.0.0.2");
            let own = (1..=upstreams).map(|port| own(port).parse::<Upstream>().unwrap());
            let own: Vec<Upstream> = own.collect();
            let snapshot = snapshot(upstreams);
            let look = |_| {
                let before = cpu_time();
                assert_eq!(desired_listeners(&own, &snapshot).len(), 2 * usize::from(upstreams));
                cpu_time().saturating_sub(before)
            };
            (0..10).map(look).min().unwrap()
        };
        let (few, many) = (fastest(1_000), fastest(16_000));
        // A quadratic algorithm would take 256 times as long.
        assert!(many < few * 100, "{few:?}, then {many:?}");
    }

    /// Returns the minimum CPU time that a running supervisor needs to apply a snapshot.
    fn cost_of_a_change(upstreams: u16) -> Duration {
        // All upstreams use the same busy port, so they need no file descriptors.
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let services = (0..upstreams).map(|number| format!("service-{number}"));
        let own = services.clone().map(|service| format!("{service}:{}", address.port()));
        let state = Arc::new(State::new(own.map(|own| own.parse().unwrap()).collect(), true));
        let target = |service: String| {
            (service.clone(), Arc::new(Target::new(service, Some(address.into()), Vec::new())))
        };
        let targets = BTreeMap::from_iter(services.map(target));
        let inbound = Inbound::new(Arc::clone(&state), <_>::default(), <_>::default(), None);
        let mut running = pin!(Supervisor::new(None, inbound, false).run());
        let change = |_| {
            state.listeners.send_replace(Listeners::default());
            state.publish(Snapshot { targets: targets.clone(), ..Snapshot::default() });
            let before = cpu_time();
            assert!(running.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            let cost = cpu_time().saturating_sub(before);
            assert_eq!(state.listeners.borrow().upstreams.len(), usize::from(upstreams));
            cost
        };
        (0..4).map(change).min().unwrap()
    }

    #[tokio::test]
    async fn applying_a_snapshot_is_not_quadratic() {
        let (few, many) = (cost_of_a_change(500), cost_of_a_change(8_000));
        // A quadratic algorithm would take up to 256 times as long.
        assert!(many < few * 64, "{few:?}, then {many:?}");
    }
}
