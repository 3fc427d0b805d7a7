//! The configuration of a gateway's listener, as its connections see it.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use http::{HeaderValue, header};
use lictor_api::mesh::v1;
use lictor_copy::PublicTlsConfig;
use lictor_l7::saved_head::SavedHead;
use lictor_rules::{
    InvalidRule,
    gateway::{ForwardingTrust, HostMap, HostPattern, Redirect, Route, Sections},
};
use lictor_sidecar_authorization::{JwtProviders, access_policy::AccessPolicies};
use lictor_sidecar_base::{
    capacity::Capacity,
    drain::Drain,
    outcome::{Class, Outcome},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::client_certificates::ClientValidation;
use crate::{
    config::Limits,
    control::{snapshot::Snapshot, state::State, upstream::bind_address},
    outbound::Outbound,
    routes::virtual_host::{HostChain, VirtualHost, VirtualHosts},
};

/// The upstreams of a gateway, by ID.
pub(super) type Backends = HashMap<Box<str>, Arc<Outbound>>;

/// What all connections of a gateway share.
pub(super) struct Environment {
    pub(super) state: Arc<State>,
    pub(super) limits: Limits,
    pub(super) drain: Drain,
    pub(super) capacity: Arc<Capacity>,
}

pub(super) struct Listener {
    pub(super) environment: Arc<Environment>,
    config: watch::Sender<Arc<ListenerConfig>>,
    /// Signals the changes of `config` that can exclude the client of an open connection.
    admission: watch::Sender<()>,
    /// Canceled when the listener is removed, or when a graceful shutdown starts.
    pub(super) closing: CancellationToken,
    /// Canceled when the listener is removed.
    removed: CancellationToken,
}

/// Everything that decides a connection or a request.
#[derive(Clone)]
pub(super) struct ListenerConfig {
    pub(super) settings: Arc<ListenerSettings>,
    pub(super) hosts: Arc<HostMap<Arc<VirtualHost>>>,
    /// The virtual hosts of all ports, from which `hosts` was built.
    pub(super) hosts_source: Arc<VirtualHosts>,
    pub(super) backends: Arc<Backends>,
    pub(super) policies: Arc<Policies>,
}

/// The settings for the requests of all listeners.
pub(super) struct Policies {
    pub(super) jwt_providers: JwtProviders,
    pub(super) access: AccessPolicies,
    pub(super) normalization: v1::RequestNormalization,
}

/// A compiled [`v1::GatewayListener`].
#[derive(Default)]
pub(super) struct ListenerSettings {
    pub(super) addresses: Vec<SocketAddr>,
    /// Whether the listener only answers health checks.
    pub(super) is_for_health: bool,
    /// The weighted backends of a TCP listener. `None` for an HTTP listener.
    pub(super) tcp_route: Option<Route>,
    pub(super) tls: Option<ListenerTls>,
    pub(super) sections: Sections,
    pub(super) proxy_protocol: bool,
    pub(super) trust: ForwardingTrust,
    pub(super) https_redirect: Option<Redirect>,
    pub(super) adds_forwarded_headers: bool,
    pub(super) hsts: Option<HeaderValue>,
    pub(super) max_header_bytes: u32,
    pub(super) max_connections_per_client: Option<usize>,
}

pub(super) struct ListenerTls {
    pub(super) config: PublicTlsConfig,
    /// The same without ALPN, if a section terminates TLS for whole connections.
    pub(super) for_tls_routes: Option<PublicTlsConfig>,
    pub(super) clients: Option<Arc<ClientValidation>>,
}

/// The settings that an open connection cannot follow. If they change, the listener is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Health,
    Clients { is_tcp: bool, has_tls: bool, proxy_protocol: bool },
}

impl ListenerSettings {
    pub(super) fn compile(
        message: &v1::GatewayListener,
        tls: Option<ListenerTls>,
    ) -> Result<Self, InvalidRule> {
        let parse = |address: &String| {
            let invalid = || InvalidRule(format!("{address:?} is not a valid listen address"));
            bind_address(address, message.port).ok_or_else(invalid)
        };
        let redirect = message.https_redirect.as_ref().map(|it| Redirect::compile(it, None));
        let hsts = HeaderValue::try_from(&message.hsts)
            .map_err(|_| InvalidRule("Headers.HSTS is not a header value".to_owned()))?;
        let per_client = message.max_connections_per_client as usize;
        Ok(Self {
            addresses: message.addresses.iter().map(parse).collect::<Result<_, _>>()?,
            is_for_health: false,
            tcp_route: is_tcp(message).then(|| compile_tcp_route(message)).transpose()?,
            tls,
            sections: Sections::compile(&message.sections)?,
            proxy_protocol: message.proxy_protocol,
            trust: ForwardingTrust::compile(message)?,
            https_redirect: redirect.transpose()?,
            adds_forwarded_headers: message.adds_forwarded_headers,
            hsts: Some(hsts).filter(|it| !it.is_empty()),
            max_header_bytes: message.max_header_bytes,
            max_connections_per_client: Some(per_client).filter(|limit| *limit > 0),
        })
    }

    pub(super) fn for_health_checks(address: SocketAddr) -> Self {
        Self { addresses: vec![address], is_for_health: true, ..Self::default() }
    }

    pub(super) fn client_validation(&self) -> Option<&ClientValidation> {
        self.tls.as_ref()?.clients.as_deref()
    }

    pub(super) fn mode(&self) -> Mode {
        if self.is_for_health {
            return Mode::Health;
        }
        let is_tcp = self.tcp_route.is_some();
        let has_tls = self.tls.is_some() || self.sections.has_tls_routes();
        Mode::Clients { is_tcp, has_tls, proxy_protocol: self.proxy_protocol }
    }
}

impl ListenerConfig {
    /// Returns the virtual hosts for a `host` header or a TLS server name.
    pub(super) fn find_hosts(&self, name: &str) -> Option<HostChain<'_>> {
        self.hosts.find(name).map(|first| HostChain { first, all: &self.hosts_source })
    }

    /// Applies the networks of the access policies to a running request. It outlives the removal of
    /// its route.
    pub(super) fn recheck_request(
        &self,
        client: IpAddr,
        request: &SavedHead,
    ) -> Result<(), Outcome> {
        let head = request.restore().ok_or_else(|| Outcome::new(Class::Revoked))?;
        let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let Some(hosts) = self.find_hosts(host.unwrap_or_default()) else { return Ok(()) };
        let guards = hosts.guards(&head, &self.policies.normalization);
        let policies = guards.iter().flat_map(|guard| &guard.policies);
        self.policies.access.select(policies)?.check_networks(client)
    }
}

pub(super) fn is_tcp(message: &v1::GatewayListener) -> bool {
    !(message.tcp_backend.is_empty() && message.tcp_splits.is_empty())
}

fn compile_tcp_route(message: &v1::GatewayListener) -> Result<Route, InvalidRule> {
    let mut splits = message.tcp_splits.clone();
    if splits.is_empty() {
        let backend = message.tcp_backend.clone();
        splits.push(v1::GatewaySplit { backend, weight: 1, ..<_>::default() });
    }
    let access_policies = message.access_policies.clone();
    Route::compile(&v1::GatewayRoute { splits, access_policies, ..<_>::default() })
}

impl Listener {
    pub(super) fn new(environment: &Arc<Environment>, config: Arc<ListenerConfig>) -> Arc<Self> {
        Arc::new(Self {
            environment: Arc::clone(environment),
            config: watch::Sender::new(config),
            admission: watch::Sender::default(),
            closing: environment.drain.begun.child_token(),
            removed: CancellationToken::new(),
        })
    }

    pub(super) fn config(&self) -> Arc<ListenerConfig> {
        Arc::clone(&self.config.borrow())
    }

    pub(super) fn replace_config(&self, config: Arc<ListenerConfig>) {
        let old = self.config.send_replace(Arc::clone(&config));
        let admits_alike = Arc::ptr_eq(&old.settings, &config.settings)
            && Arc::ptr_eq(&old.policies, &config.policies)
            && Arc::ptr_eq(&old.hosts_source, &config.hosts_source);
        if !admits_alike {
            self.admission.send_replace(());
        }
    }

    /// Returns the first error of `check`, which gets each configuration that can exclude a client.
    pub(super) async fn wait_until_excluded(
        &self,
        mut check: impl FnMut(&ListenerConfig) -> Result<(), Outcome>,
    ) -> Outcome {
        let mut changes = self.admission.subscribe();
        loop {
            if let Err(excluded) = check(&self.config()) {
                return excluded;
            }
            // The listener owns the sender, so the channel stays open.
            drop(changes.changed().await);
        }
    }

    /// Subscribes to the changes that can exclude a client. Call this before [`Self::config`].
    pub(super) fn admission_changes(&self) -> watch::Receiver<()> {
        self.admission.subscribe()
    }

    /// Returns when the open connections must be reset, after a shutdown or after the removal of
    /// the listener.
    pub(super) async fn wait_for_end_of_grace(&self) {
        let Environment { drain, limits, .. } = &*self.environment;
        self.closing.cancelled().await;
        let after_removal = async {
            self.removed.cancelled().await;
            tokio::time::sleep(limits.drain).await;
        };
        Box::pin(drain.cut.run_until_cancelled(after_removal)).await;
    }

    /// Closes the HTTP connections of a removed listener after their running requests. A client
    /// that ignores the close finds no route and no backend.
    pub(super) fn retire(&self) {
        let (hosts, hosts_source, backends) = Default::default();
        let config = ListenerConfig { hosts, hosts_source, backends, ..(*self.config()).clone() };
        self.replace_config(Arc::new(config));
        self.removed.cancel();
        self.closing.cancel();
    }
}

/// Returns the virtual hosts of each port.
pub(super) fn index_hosts(snapshot: &Snapshot) -> HashMap<u32, HostMap<Arc<VirtualHost>>> {
    let mut by_port: HashMap<u32, HostMap<_>> = HashMap::new();
    for virtual_host in snapshot.virtual_hosts.values() {
        let hosts = by_port.entry(virtual_host.port).or_default();
        for pattern in &virtual_host.hosts {
            hosts.insert(pattern.clone(), Arc::clone(virtual_host));
        }
    }
    by_port
}

/// Returns the hostnames of the TLS listeners and of their routes.
pub(super) fn tls_hosts(settings: &v1::Gateway, snapshot: &Snapshot) -> Vec<HostPattern> {
    let secure = BTreeMap::from_iter(
        settings.listeners.iter().filter_map(|it| Some((it.port, it.tls.as_ref()?))),
    );
    let own =
        secure.values().flat_map(|it| &it.certificates).flat_map(|it| HostPattern::parse(&it.host));
    let routed = snapshot.virtual_hosts.values().filter(|it| secure.contains_key(&it.port));
    own.chain(routed.flat_map(|it| it.hosts.iter().cloned())).collect()
}
