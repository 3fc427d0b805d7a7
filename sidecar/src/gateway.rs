//! Runs the proxy as an ingress gateway or an API gateway, for clients outside the mesh.
//! Terminating gateways and mesh gateways are in [`sni`].
//!
//! A request passes two stages. The gateway's route selects a backend, which is an upstream without
//! a listener. The backend's own routes then apply, as they do for the application of a sidecar.
//!
//! INVARIANT: a listener's configuration is replaced as a whole, after its backends have their
//! endpoints. Open connections use the new configuration from their next request.

mod backend_tls;
mod cas;
mod certificates;
mod client_certificates;
mod connection;
mod defect;
mod listener;
mod requests;
pub(crate) mod sni;
mod sockets;
mod tcp_route;
mod terminating;
mod tls;
mod watchdog;

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::SocketAddr,
    ops::Range,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use lictor_api::mesh::v1::{self, listener_section, reported_problem::Code};
use lictor_rules::gateway::{HostMap, HostPattern};
use lictor_runtime::accept::{ConnectionLimiter, WhenFull};
use lictor_sidecar_authorization::{
    Connector, DialBackend, JwtProviders, access_policy::AccessPolicies,
};
use lictor_sidecar_base::{
    capacity::{Amount, Capacity},
    drain::Drain,
};
use lictor_sidecar_net::{
    listener::{Accepted, accept},
    tls::{
        certs::Identity,
        expiry::{ALWAYS, has_passed},
        material::Leaf,
    },
};
use lictor_sidecar_telemetry::metrics;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;
use tokio::{sync::watch, time::sleep};

use self::{
    backend_tls::TlsBackends,
    cas::CaStore,
    certificates::Certificates,
    listener::{Backends, Environment, Listener, ListenerConfig, ListenerSettings, Mode, Policies},
    sockets::Sockets,
    tls::TlsBuilder,
};
use crate::{
    config::Limits,
    control::{
        problems::problem,
        snapshot::Snapshot,
        state::{GatewayStatus, State},
    },
    outbound::Outbound,
    upstream::ClusterHandle,
};

/// Interval at which certificate files, prefetched key sets and busy ports are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// COMPAT: an older process has its health port on another address, so it closes that port instead
/// of handing it over.
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(5);
const HANDOVER_TIME: Duration = Duration::from_secs(5);
const PASSTHROUGH: listener_section::Mode = listener_section::Mode::Passthrough;

/// The listeners of a gateway.
pub(crate) struct Gateway {
    environment: Arc<Environment>,
    health_address: Option<SocketAddr>,
    /// The inputs of `policies` and of the listeners' settings.
    settings: Arc<v1::Gateway>,
    identities: watch::Receiver<Option<Arc<Identity>>>,
    listener_leaves: watch::Receiver<Option<Leaf>>,
    certificates: Certificates,
    cas: CaStore,
    tls: TlsBuilder,
    tls_backends: TlsBackends,
    connector: Connector,
    policies: Arc<Policies>,
    /// Shared with the clients of authorization services.
    backends: Arc<Mutex<Arc<Backends>>>,
    /// By port. The ports of invalid listeners are absent.
    listener_settings: BTreeMap<u32, Arc<ListenerSettings>>,
    /// The errors of the invalid listeners, by port.
    listener_errors: BTreeMap<u32, String>,
    ports: BTreeMap<u32, Port>,
    has_been_ready: bool,
    needs_polling: bool,
}

/// The sockets of one listener.
struct Port {
    listener: Arc<Listener>,
    mode: Mode,
    sockets: Sockets,
}

impl Gateway {
    pub(crate) fn new(
        state: &Arc<State>,
        limits: &Limits,
        drain: &Drain,
        health_address: Option<SocketAddr>,
    ) -> Self {
        // Stalled bodies and the configuration need the other half of the memory.
        let capacity =
            Amount { bytes: lictor_copy::memory_limit() / 2, connections: limits.max_connections };
        let connector = Connector::new(drain.clone(), Arc::clone(&state.key_health));
        Self {
            environment: Arc::new(Environment {
                state: Arc::clone(state),
                limits: limits.clone(),
                drain: drain.clone(),
                capacity: Capacity::new(capacity),
            }),
            health_address,
            settings: Arc::default(),
            identities: state.certs.current().subscribe(),
            listener_leaves: state.listener_leaf.subscribe(),
            certificates: Certificates::new(state.key_directories.clone()),
            cas: CaStore::default(),
            tls: TlsBuilder::new(limits.post_quantum),
            tls_backends: TlsBackends::default(),
            policies: Arc::new(Policies {
                jwt_providers: JwtProviders::new(&[], None, &connector),
                access: AccessPolicies::default(),
                normalization: v1::RequestNormalization::default(),
            }),
            connector,
            backends: Arc::default(),
            listener_settings: BTreeMap::new(),
            listener_errors: BTreeMap::new(),
            ports: BTreeMap::new(),
            has_been_ready: false,
            needs_polling: false,
        }
    }

    /// Returns when [`Self::reconcile`] is due although the configuration has not changed.
    pub(crate) async fn wait_until_outdated(&mut self) {
        let awaits_health_port = self.environment.state.started.elapsed() < HANDOVER_TIME
            && self
                .ports
                .values()
                .any(|it| it.mode == Mode::Health && it.sockets.first_error().is_some());
        let interval = if awaits_health_port { HANDOVER_POLL_INTERVAL } else { POLL_INTERVAL };
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let expiry = self.unusable_from().and_then(|it| u64::try_from(it).ok()?.checked_sub(now));
        tokio::select! {
            () = sleep(Duration::from_secs(expiry.unwrap_or(0) + 1)), if expiry.is_some() => {}
            _ = self.identities.changed() => {}
            _ = self.listener_leaves.changed() => {}
            () = sleep(interval), if self.needs_polling => {}
        }
    }

    /// Leaves the ports to a new process. The open connections keep following the configuration.
    pub(crate) fn release_ports(&mut self) {
        self.ports.values_mut().for_each(|port| port.sockets = Sockets::default());
    }

    /// Applies the configuration, and opens and closes listeners.
    pub(crate) async fn reconcile(
        &mut self,
        settings: &Arc<v1::Gateway>,
        snapshot: &Snapshot,
    ) -> GatewayStatus {
        let has_new_settings = !Arc::ptr_eq(&self.settings, settings);
        self.settings = Arc::clone(settings);
        let mesh_key = self.mesh_key();
        let failures = &self.environment.state.failures;
        let hosts = || listener::tls_hosts(settings, snapshot);
        let served = listener_certificates(settings);
        let has_new_certificates =
            self.certificates.update(&served, mesh_key.as_ref(), hosts, failures).await;
        if has_new_settings {
            self.cas.update(settings).await;
            self.tls_backends.update(settings, &mut self.cas);
            self.update_policies();
        }
        if has_new_settings || has_new_certificates {
            self.compile_listeners();
            metrics::listener_expiry(self.certificates.first_expiry());
        }
        self.update_health_listener();
        self.update_backends(snapshot);
        self.close_removed_ports().await;
        self.update_ports(snapshot);
        let listener_error = self.unready_reason(mesh_key.is_some());
        if listener_error.is_none() && !std::mem::replace(&mut self.has_been_ready, true) {
            self.update_health_listener();
            self.update_ports(snapshot);
        }
        self.needs_polling = self.policies.jwt_providers.prefetch(2 * POLL_INTERVAL)
            | self.certificates.needs_polling()
            | self.ports.values().any(|port| port.sockets.first_error().is_some());
        GatewayStatus {
            listener_error,
            unusable_from: self.unusable_from(),
            certificate_error: self.certificates.first_problem(),
            problems: self.problems(snapshot),
        }
    }

    fn problems(&self, snapshot: &Snapshot) -> Vec<(Range<i64>, v1::ReportedProblem)> {
        let mut routed = HashMap::<_, Vec<_>>::new();
        for host in snapshot.virtual_hosts.values() {
            routed.entry(host.port).or_default().extend(&host.hosts);
        }
        let mut problems = Vec::new();
        for v1::GatewayListener { port, tls, .. } in &self.settings.listeners {
            let bind_error = self.ports.get(port).and_then(|it| it.sockets.first_error());
            let error = bind_error.or(self.listener_errors.get(port));
            let closed = error.map(|error| (ALWAYS, Code::ListenerClosed, error.clone()));
            let used = tls.iter().flat_map(|tls| &tls.certificates);
            let of_certificates = used.flat_map(|it| self.certificates.problems(&it.id));
            let missing = tls.iter().filter(|it| it.certificates.is_empty()).map(|_| {
                (ALWAYS, Code::CertificateUnusable, "the listener has no certificate".to_owned())
            });
            let of_certificates = of_certificates.chain(missing);
            let settings = self.listener_settings.get(port);
            let of_clients = settings.and_then(|it| it.client_validation()?.problem.clone());
            let of_certificates =
                of_certificates.chain(of_clients.map(|it| (ALWAYS, Code::CertificateUnusable, it)));
            let mut routed = routed.remove(port).unwrap_or_default();
            routed.retain(|host| {
                let HostPattern::Exact(name) = host else { return false };
                settings.is_some_and(|it| it.sections.mode(name) != Some(PASSTHROUGH))
            });
            let mismatch = tls.as_ref().and_then(|tls| self.certificates.mismatch(tls, &routed));
            problems.extend(closed.into_iter().chain(of_certificates).chain(mismatch).map(
                |(period, code, detail)| {
                    (
                        period,
                        v1::ReportedProblem {
                            code: code.into(),
                            port: *port,
                            detail,
                            ..<_>::default()
                        },
                    )
                },
            ));
        }
        let unusable = self.policies.access.first_problem();
        problems.extend(unusable.map(|it| (ALWAYS, problem(Code::AccessPolicyUnusable, &it))));
        let of_backends = self.tls_backends.problems().into_iter();
        problems.extend(of_backends.map(|(period, code, detail)| (period, problem(code, &detail))));
        problems.sort_by_key(|(_, problem)| problem.code);
        problems
    }

    fn unready_reason(&self, has_mesh_key: bool) -> Option<String> {
        let mut own_ports = self.ports.values().filter(|port| port.mode != Mode::Health);
        let bind_error = own_ports.find_map(|port| port.sockets.first_error());
        let error = bind_error.or(self.listener_errors.values().next());
        let is_unusable = self.unusable_from().is_some_and(has_passed);
        (error.cloned())
            .or_else(|| (!has_mesh_key).then(|| "waiting for a certificate".to_owned()))
            .or_else(|| self.certificates.missing_files())
            .or_else(|| self.certificates.first_problem().filter(|_| is_unusable))
            .or_else(|| is_unusable.then(|| "no listener has a usable certificate".to_owned()))
    }

    /// A listener without TLS keeps the gateway in service. It may carry the renewal's challenge.
    fn unusable_from(&self) -> Option<i64> {
        let needs_no_certificate = self.settings.listeners.iter().any(|it| {
            it.tls.is_none() && (it.https_redirect.is_none() || it.trusted_hops > 0)
                || it.sections.iter().any(|section| section.mode() == PASSTHROUGH)
        });
        // The servers omit a certificate whose entry is missing.
        let has_none = listener_certificates(&self.settings).is_empty()
            && self.settings.listeners.iter().any(|it| it.tls.is_some());
        self.certificates
            .unusable_from()
            .or(has_none.then_some(i64::MIN))
            .filter(|_| !needs_no_certificate)
    }

    /// The port is open only while the gateway can serve, so that the agent's TCP check can tell.
    fn update_health_listener(&mut self) {
        if self.unusable_from().is_some_and(has_passed) {
            self.listener_settings.retain(|_, it| !it.is_for_health);
        } else if let Some(address) = self.health_address.filter(|_| self.has_been_ready) {
            let health = || Arc::new(ListenerSettings::for_health_checks(address));
            self.listener_settings.entry(address.port().into()).or_insert_with(health);
        }
    }

    /// Returns the mesh certificate for the listeners, once it has been issued.
    fn mesh_key(&mut self) -> Option<Arc<CertifiedKey>> {
        let without_names =
            self.identities.borrow_and_update().as_ref().map(|it| Arc::clone(it.certified_key()));
        let with_names = self
            .listener_leaves
            .borrow_and_update()
            .as_ref()
            .map(|it| Arc::clone(it.certified_key()));
        if self.settings.mesh_certificate_names.is_empty() { without_names } else { with_names }
    }

    fn update_policies(&mut self) {
        let (previous, settings) = (&self.policies.jwt_providers, &self.settings);
        let backends = Arc::clone(&self.backends);
        let dial: DialBackend = Arc::new(move |id| {
            let backend = backends.lock().get(id).cloned();
            backend
                .ok_or_else(|| io::Error::other("the gateway has no such backend"))?
                .connect_locally()
        });
        self.policies = Arc::new(Policies {
            access: self.policies.access.updated(&settings.access_policies, &self.connector, &dial),
            jwt_providers: JwtProviders::new(
                &settings.jwt_providers,
                Some(previous),
                &self.connector,
            ),
            normalization: v1::RequestNormalization {
                keep_raw_path: false,
                ..settings.normalization.unwrap_or_default()
            },
        });
    }

    /// An invalid listener stays closed, because any part of it may restrict access.
    fn compile_listeners(&mut self) {
        (self.listener_settings, self.listener_errors) = Default::default();
        for message in &self.settings.listeners {
            let tls = self.tls.build(message, &self.certificates, &mut self.cas);
            match tls.and_then(|tls| ListenerSettings::compile(message, tls)) {
                Ok(settings) => {
                    drop(self.listener_settings.insert(message.port, Arc::new(settings)))
                }
                Err(error) => {
                    tracing::error!(port = message.port, %error, "the listener is invalid and stays closed");
                    let error =
                        format!("the listener on port {} is invalid: {error}", message.port);
                    self.listener_errors.insert(message.port, error);
                }
            }
        }
    }

    /// A backend keeps its connections and its health across updates, unless its TLS settings
    /// change. Requests that are running keep a removed backend alive.
    fn update_backends(&mut self, snapshot: &Snapshot) {
        let Environment { state, limits, drain, .. } = &*self.environment;
        let known = Arc::clone(&self.backends.lock());
        let update = |(id, target): (&String, &Arc<lictor_sidecar_base::target::Target>)| {
            let tls = self.tls_backends.get(id);
            let kept = known.get(id.as_str());
            let kept =
                kept.filter(|it| it.cluster.tls.as_ref().map(Arc::as_ptr) == tls.map(Arc::as_ptr));
            let backend = kept.cloned().unwrap_or_else(|| {
                let (state, tasks) = (Arc::clone(state), drain.tasks.clone());
                let cluster = ClusterHandle::new(&target.service, state, limits.clone(), tasks);
                Arc::new(Outbound::of_cluster(cluster.with_tls(tls.cloned()), drain.clone()))
            });
            backend.update(id, target, snapshot);
            (id.as_str().into(), backend)
        };
        *self.backends.lock() = Arc::new(snapshot.targets.iter().map(update).collect());
    }

    /// This runs first, because a new listener may need the same address.
    async fn close_removed_ports(&mut self) {
        for (number, port) in &mut self.ports {
            let wanted = self.listener_settings.get(number).filter(|it| it.mode() == port.mode);
            let kept = wanted.map(|it| it.addresses.as_slice()).unwrap_or_default();
            port.sockets.close_all_except(kept).await;
        }
        self.ports.retain(|number, port| {
            self.listener_settings.get(number).is_some_and(|it| it.mode() == port.mode)
        });
    }

    fn update_ports(&mut self, snapshot: &Snapshot) {
        let mut hosts_by_port: Option<HashMap<u32, HostMap<_>>> = None;
        for (number, settings) in &self.listener_settings {
            let known = self.ports.get(number).map(|port| port.listener.config());
            let known = known.filter(|it| Arc::ptr_eq(&it.hosts_source, &snapshot.virtual_hosts));
            let hosts = known.map(|it| Arc::clone(&it.hosts)).unwrap_or_else(|| {
                let all = hosts_by_port.get_or_insert_with(|| listener::index_hosts(snapshot));
                Arc::new(all.remove(number).unwrap_or_default())
            });
            let config = Arc::new(ListenerConfig {
                settings: Arc::clone(settings),
                hosts,
                hosts_source: Arc::clone(&snapshot.virtual_hosts),
                backends: Arc::clone(&self.backends.lock()),
                policies: Arc::clone(&self.policies),
            });
            let port = self.ports.entry(*number).or_insert_with(|| Port {
                listener: Listener::new(&self.environment, Arc::clone(&config)),
                mode: settings.mode(),
                sockets: Sockets::default(),
            });
            port.listener.replace_config(config);
            if !self.environment.state.replaced.is_cancelled() {
                settings.addresses.iter().for_each(|address| port.listen(*address));
            }
        }
    }
}

fn listener_certificates(settings: &v1::Gateway) -> Vec<&v1::GatewayCertificate> {
    settings.certificates.iter().filter(|it| it.id != settings.backend_certificate).collect()
}

impl Port {
    fn listen(&mut self, address: SocketAddr) {
        self.sockets.listen(address, |socket| {
            let (listener, drain) = (Arc::clone(&self.listener), &self.listener.environment.drain);
            let serve =
                move |accepted: Accepted| connection::serve(Arc::clone(&listener), accepted);
            // The capacity limits the connections, because it can evict others for a new one.
            let unlimited = ConnectionLimiter::new(usize::MAX, WhenFull::Refuse);
            accept(socket, &unlimited, &drain.public, &drain.connections, serve)
        });
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.listener.retire();
    }
}
