//! Agent startup and offline validation of the configuration.
//!
//! Listeners are bound first, so that a port conflict fails startup early. Consensus starts next,
//! followed by the components that depend on it.

use std::{
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lictor_api::GoDuration;
use lictor_auth::{
    kubernetes::{self, Kubernetes, KubernetesError},
    login::Logins,
};
use lictor_cluster::{
    acl::{self, Acl, GlobalTokens},
    forward::Forwarder,
    prepared_query::Executor,
    primary::Primary,
    views::{MAX_STREAM_AGE, Stream, ViewToken, Views},
};
use lictor_config::RuntimeConfig;
use lictor_consensus::{BootClock, Consensus, KeyFileError, Keyring, LogWrites, PeerDirectory};
use lictor_core::{acl::identity::InvalidIdentity, state::view::View};
use lictor_http::{
    routes::Route,
    server::{Grpc, Listener, ServerLimits, serve},
};
use lictor_local::{LocalState, RegistrationError};
use lictor_mesh::proxy::CompileCache;
use lictor_node::{
    Agent, PoolError, Pools, ServerRole,
    data_dir::{self, DataDirError},
};
use lictor_runtime::{Tasks, dedicated::DedicatedRuntime, driver_watchdog::start_watchdog};
use lictor_server::{
    Server,
    ca::{MeshCa, install_crypto_provider, server_tls::ListenerTls},
    rebuild::RebuildMonitor,
    remote_services::RemoteServices,
    replication::{Progress, Secondary},
    tokens::InitialTokens,
};
use lictor_store::Store;
use lictor_telemetry::audit::{AuditLog, SinkError};
use lictor_transport::{
    connections::Connections, dial::guard::Own, servers::Servers, tls::TlsError,
};
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{Mutex, mpsc, watch},
};
use tokio_util::task::TaskTracker;

use super::{
    ListenError, Running, config_files, file_limit,
    handover::{Handover, duplicate_listeners},
    last_seen,
    listeners::{self, BoundSockets},
    pid_file::PidFile,
    running::Ports,
    tasks::BackgroundTasks,
};

/// A failure to start an agent. No component is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// This server was down for longer than `server_rejoin_age_max`. COMPAT: the text before the
    /// advice is Consul's.
    #[error(
        "refusing to rejoin cluster because server has been offline for more than the configured \
         server_rejoin_age_max ({}); keep its data directory, which may be the only copy. To start \
         with this data, raise or remove that key. To join as a new server, check that the other \
         servers have a leader (lictor operator raft list-peers), and then move the directory aside",
        GoDuration(*.0)
    )]
    OfflineTooLong(Duration),
    #[error(transparent)]
    Audit(#[from] SinkError),
    /// The PID file cannot be written.
    #[error("pid_file {path:?}")]
    PidFile { path: PathBuf, source: io::Error },
    /// Certificate files are unreadable or invalid.
    #[error("configuring TLS")]
    Tls(#[from] TlsError),
    /// The file with the encryption key for the CA's private key is unreadable or invalid.
    #[error("connect.ca_encryption_key_file {path:?}")]
    CaEncryptionKey { path: PathBuf, source: KeyFileError },
    /// The Kubernetes client cannot be configured.
    #[error("configuring Kubernetes")]
    Kubernetes(#[from] KubernetesError),
    /// The operating system failed to allocate a thread or a file descriptor.
    #[error("starting the threads for Raft and gossip")]
    Runtime(#[source] io::Error),
    /// The process has no file descriptors left.
    #[error("duplicating the listeners")]
    Duplicate(#[source] io::Error),
    /// A gossip pool failed to start.
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// Raft failed to start.
    #[error("starting consensus")]
    Consensus(#[from] lictor_consensus::StartError),
    /// The DNS domain is not a valid name.
    #[error(transparent)]
    Domain(#[from] lictor_dns::ZoneError),
    /// A token in `acl.initial_tokens` is invalid.
    #[error("reading acl.initial_tokens")]
    InitialToken(#[from] InvalidIdentity),
    /// A configured service or check is invalid.
    #[error("registering the configured services and checks")]
    Registration(#[from] RegistrationError),
}

/// Runs the configuration checks of [`Running::start`] that need no port, data directory or network
/// access.
///
/// # Errors
/// Returns the error that would make startup fail.
pub fn validate(config: &RuntimeConfig) -> Result<(), StartError> {
    install_crypto_provider();
    ListenerTls::load(config)?;
    lictor_dns::Zone::new(config)?;
    if let Some(cluster) = &config.kubernetes {
        kubernetes::check(cluster)?;
    }
    if config.server {
        load_keyring(config)?;
        InitialTokens::new(&config.acl, acl::hash)?;
    }
    Pools::joins(config)?;
    // Do not open the data directory, which a running agent may be using.
    let in_memory = RuntimeConfig { data_dir: None, ..config.clone() };
    LocalState::open(&in_memory, &data_dir::node_id(None, config.node_id.as_deref())?)?;
    Ok(())
}

impl Running {
    /// Starts an agent that serves `routes` as its HTTP API. `routes` must be sorted by path.
    ///
    /// No component is left running after an error.
    pub fn start(
        config: RuntimeConfig,
        routes: &'static [Route],
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::start_with_kubernetes(kubernetes::connect, config, routes)
    }

    /// Starts an agent like [`Self::start`], but uses `connect` to reach the Kubernetes API server.
    pub fn start_with_kubernetes(
        connect: kubernetes::Connect,
        config: RuntimeConfig,
        routes: &'static [Route],
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Return a boxed future. With an `async fn`, every calling crate would compile the large
        // startup future again.
        Box::pin(async move {
            Box::pin(Self::start_inner(connect, config, routes, &Handover::default())).await
        })
    }

    /// Starts an agent like [`Self::start`], with the sockets and tokens of its predecessor.
    pub fn resume<'a>(
        config: RuntimeConfig,
        routes: &'static [Route],
        handover: &'a mut Handover,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        handover.close_unused(&config.listen);
        Box::pin(Self::start_inner(kubernetes::connect, config, routes, handover))
    }

    async fn start_inner(
        connect: kubernetes::Connect,
        mut config: RuntimeConfig,
        routes: &'static [Route],
        handover: &Handover,
    ) -> Result<Self, StartError> {
        install_crypto_provider();
        // Record the configuration files' modification times first, so that a change during the
        // slow parts of startup triggers a reload.
        let files = config.auto_reload.then(|| config_files::read_file_stamps(&config));
        let tls = Arc::new(ListenerTls::load(&config)?);
        let http = listeners::bind_http(&config.listen, &tls.https, handover).await?;
        let grpc = listeners::bind_grpc(&config.listen, &tls.grpc, handover).await?;
        let dns = listeners::bind_dns(&config.listen, handover)?;
        let sockets = duplicate_listeners(&http, &grpc, &dns).map_err(StartError::Duplicate)?;
        let ports = Ports { sockets, dns: dns.addresses().to_vec() };
        let (zone, cluster) = (lictor_dns::Zone::new(&config)?, start_cluster_runtime(&config)?);
        let server_rpc = cluster.enter(listeners::bind_server_rpc(&config)).await?;
        let _data_dir = data_dir::open_configured(&mut config)?;
        check_server_downtime(&config)?;
        let audit = AuditLog::start(&config, !handover.sockets.is_empty())?;
        let _pid_file = config.pid_file.as_deref().map(PidFile::write).transpose()?;
        let node_id = data_dir::node_id(config.data_dir.as_deref(), config.node_id.as_deref())?;
        let local = Arc::new(LocalState::open(&config, &node_id)?);
        let kubernetes = config.kubernetes.clone().map(|it| Kubernetes::connect(it, connect));
        let kubernetes = kubernetes.transpose()?.map(Arc::new);
        let peers = build_peer_directory(&config, &tls);
        let pools = cluster.enter(Box::pin(Pools::start(&config, &node_id))).await?;
        let bound = BoundSockets {
            http: &http,
            grpc: &grpc,
            dns: &dns,
            server_rpc: server_rpc.as_ref(),
            pools: &pools,
        };
        let own = bound.own_addresses(&config)?;
        let forwarder = Arc::new(build_forwarder(&config, &peers));
        let (tasks, store) = (Tasks::new().on(&Handle::current()), Arc::new(Store::default()));
        let primary = Primary::new(&config, forwarder.clone(), store.clone()).map(Arc::new);
        let acl = build_acl_resolver(&config, &store, &forwarder, primary.clone(), &tasks);
        acl.tokens().inherit(&handover.tokens);
        let (role, views) = if config.server {
            let remote = build_remote_services(&store, &acl, &forwarder, &pools, &tasks);
            let outside = (remote, kubernetes.clone(), audit.clone());
            let role = start_server(&config, &node_id, &store, &peers, &cluster, outside).await?;
            (Some(with_secondary(role, &config, primary, &acl)), None)
        } else {
            (None, Some(start_catalog_views(&config, &local, &store, &forwarder, &acl, &tasks)))
        };
        let (requests, received) = mpsc::channel(16);
        let agent = Arc::new(Agent {
            tickets: lictor_local::tickets::Tickets::new(config.data_dir.as_deref()),
            config: ArcSwap::from_pointee(config),
            node_id,
            store,
            role,
            pools,
            views,
            response_cache: Arc::default(),
            events: Arc::default(),
            forwarder,
            local,
            acl,
            logins: Arc::new(Logins::new(own.clone()).with_kubernetes(kubernetes.clone())),
            dns: Arc::new(ArcSwap::from_pointee(zone)),
            tls,
            kubernetes,
            leaving: tasks.shutdown().child_token(),
            upgrading: <_>::default(),
            calls: TaskTracker::new(),
            requests,
            reloaded: watch::Sender::default(),
            audit,
            saved_proxy_defaults: <_>::default(),
        });
        let background = BackgroundTasks { agent, routes, tasks, cluster };
        let exhausted = background.agent.pools.run(&peers.servers, &background.cluster_tasks());
        background.start_agent_tasks(server_rpc, &peers, own);
        background.start_config_reload(files);
        handover.wait_for_servers(&background.agent, &peers.servers).await;
        background.start_dns(dns);
        background.start_http(http, grpc);
        let requests = Mutex::new(received);
        let BackgroundTasks { agent, tasks, cluster: _cluster, .. } = background;
        Ok(Self { agent, requests, exhausted, tasks, ports, _cluster, _pid_file, _data_dir })
    }
}

impl BackgroundTasks {
    fn start_agent_tasks(&self, server_rpc: Option<TcpListener>, peers: &PeerDirectory, own: Own) {
        self.start_server_tasks(server_rpc);
        self.start_transport_tasks(peers);
        self.start_node_tasks(own);
        self.start_metrics();
    }

    /// Starts the server-only tasks. Does nothing on a client agent.
    fn start_server_tasks(&self, server_rpc: Option<TcpListener>) {
        let Some(role) = &self.agent.role else { return };
        self.start_cluster_tasks(role);
        self.start_mesh_tasks(role);
        if let Some(listener) = server_rpc {
            self.start_server_rpc(role, listener);
        }
    }

    /// Starts serving the HTTP API and the public gRPC services.
    fn start_http(&self, listeners: Vec<Listener>, grpc_listeners: Vec<Listener>) {
        let tasks = &self.tasks;
        if let Err(error) = start_watchdog(tasks, Some(self.cluster.handle().clone())) {
            tracing::warn!(%error, "failed to start the watchdog; a slow request may delay other requests");
        }
        let routes = lictor_grpc::service(self.agent.clone(), tasks.shutdown().clone());
        let grpc = Grpc { routes, listeners: grpc_listeners };
        let bounds = ServerLimits::for_open_files(file_limit::raise());
        // If the accept task fails, the agent stops, because an agent is useless without an HTTP
        // listener. Each connection runs in its own task, so a panic in a connection does not stop
        // the agent.
        let http = serve(self.api(), listeners, Some(grpc), bounds, tasks.clone());
        tasks.spawn("http.accept", http);
    }
}

fn check_server_downtime(config: &RuntimeConfig) -> Result<(), StartError> {
    let Some(dir) = config.data_dir.as_deref().filter(|_| config.server) else { return Ok(()) };
    last_seen::check_downtime(dir, config.join.server_rejoin_age_max, SystemTime::now())
}

/// Starts a dedicated runtime for Raft, Raft connections and gossip.
///
/// Request handlers never run on this runtime, so a slow handler cannot cause an election or a
/// failed gossip probe.
fn start_cluster_runtime(config: &RuntimeConfig) -> Result<DedicatedRuntime, StartError> {
    // A server gets two threads, so that one can send heartbeats while the other applies Raft log
    // entries.
    let threads = if config.server { 2 } else { usize::from(config.serf_lan_port != 0) };
    DedicatedRuntime::start("cluster", threads).map_err(StartError::Runtime)
}

/// Creates the ACL resolver. A server reads its own state, and a client agent queries the servers.
fn build_acl_resolver(
    config: &RuntimeConfig,
    store: &Arc<Store>,
    forwarder: &Arc<Forwarder>,
    primary: Option<Arc<Primary>>,
    tasks: &Tasks,
) -> Arc<Acl> {
    let source = match config.server {
        true => acl::Source::State(store.clone()),
        false => acl::Source::Servers(acl::Servers::new(config, forwarder.clone(), tasks.clone())),
    };
    let acl = Acl::new(config, source);
    let Some(primary) = primary else { return Arc::new(acl) };
    let global = GlobalTokens::new(config, primary, store.clone(), tasks.clone());
    Arc::new(acl.with_global_tokens(global))
}

/// Adds the components of a server in a secondary datacenter, if `primary` is set.
fn with_secondary(
    role: ServerRole,
    config: &RuntimeConfig,
    primary: Option<Arc<Primary>>,
    acl: &Arc<Acl>,
) -> ServerRole {
    let secondary = primary.map(|primary| Secondary {
        server: role.server.clone(),
        primary,
        acl: acl.clone(),
        progress: role.replication.clone(),
        replicates_tokens: config.acl.replicates_tokens,
    });
    ServerRole { secondary: secondary.map(Arc::new), ..role }
}

/// Loads the key that encrypts the CA's private key, if configured.
fn load_keyring(config: &RuntimeConfig) -> Result<Keyring, StartError> {
    let Some(path) = &config.connect.ca_encryption_key_file else { return Ok(Keyring::default()) };
    Keyring::load(path).map_err(|source| StartError::CaEncryptionKey { path: path.clone(), source })
}

/// Starts Raft and the server components that depend on it, such as the certificate authority.
async fn start_server(
    config: &RuntimeConfig,
    node_id: &str,
    store: &Arc<Store>,
    peers: &PeerDirectory,
    cluster: &DedicatedRuntime,
    (remote_services, kubernetes, audit): (Arc<RemoteServices>, Option<Arc<Kubernetes>>, AuditLog),
) -> Result<ServerRole, StartError> {
    let keyring = load_keyring(config)?;
    let initial_tokens = match config.is_secondary_server() && config.acl.replicates_tokens {
        // Create no initial tokens, because this datacenter replicates its tokens from the primary
        // datacenter.
        true => InitialTokens::default(),
        false => InitialTokens::new(&config.acl, acl::hash)?,
    };
    let settings = lictor_consensus::RaftSettings {
        node_id: node_id.to_owned(),
        node_name: config.node_name.clone(),
        address: SocketAddr::new(config.advertise_addr, config.server_port),
        data_dir: config.data_dir.clone(),
        bootstrap_expect: config.bootstrap_expect,
        multiplier: config.performance.raft_multiplier,
        compaction: lictor_consensus::Compaction {
            threshold: config.raft.snapshot_threshold,
            interval: config.raft.snapshot_interval,
            trailing: config.raft.trailing_logs,
        },
        keyring: keyring.clone(),
        log_writes: LogWrites::Thread,
        boot_clock: BootClock::Machine,
        peers: peers.clone(),
    };
    let consensus = cluster.enter(Consensus::start(settings, store.clone())).await?;
    let hold_timeout = config.performance.rpc_hold_timeout;
    let server = Arc::new(Server::new(store.clone(), consensus, peers.clone(), hold_timeout));
    let authority = MeshCa::new(server.clone(), config.datacenter.clone())
        .with_primary_datacenter(
            config.is_secondary_server().then(|| config.primary_datacenter.clone()),
        )
        .with_kubernetes(kubernetes)
        .with_audit_log(audit)
        .with_configured_vault(config.connect.ca.vault.clone());
    let authority = Arc::new(authority.with_key_encryption(keyring));
    let replication = Arc::new(Progress::default());
    let (reads, writes) = Default::default();
    Ok(ServerRole {
        rebuild: Arc::new(RebuildMonitor::new(&server, config.kubernetes.is_some())),
        server,
        authority,
        compile_cache: Arc::new(CompileCache::new(rand::random())),
        protected_addresses: Arc::default(),
        remote_services,
        initial_tokens,
        peer_streams: Arc::default(),
        replication,
        secondary: None,
        reads,
        writes,
    })
}

fn build_remote_services(
    store: &Arc<Store>,
    acl: &Arc<Acl>,
    forwarder: &Arc<Forwarder>,
    pools: &Pools,
    tasks: &Tasks,
) -> Arc<RemoteServices> {
    let (store, acl, forwarder) = (store.clone(), acl.clone(), forwarder.clone());
    let queries = Executor { store, acl, forwarder, wan: pools.wan.clone() };
    Arc::new(RemoteServices::new(queries, tasks.clone()))
}

fn build_peer_directory(config: &RuntimeConfig, tls: &ListenerTls) -> PeerDirectory {
    PeerDirectory {
        connections: Arc::new(Connections::new(tls.rpc.clone())),
        servers: Arc::new(Servers::default()),
        datacenter: config.datacenter.clone(),
    }
}

fn build_forwarder(config: &RuntimeConfig, peers: &PeerDirectory) -> Forwarder {
    let forwarder = Forwarder::new(
        peers.connections.clone(),
        peers.servers.clone(),
        config.datacenter.clone(),
        config.node_name.clone(),
        config.performance.rpc_hold_timeout,
    );
    forwarder.allow_plaintext(config.security.allows_plaintext);
    forwarder
}

/// Starts a client agent's views, which are local copies of catalog data that the servers keep up
/// to date over a stream. The view of the agent's own node stays open until shutdown. Other views
/// are opened on demand.
fn start_catalog_views(
    config: &RuntimeConfig,
    local: &LocalState,
    store: &Arc<Store>,
    forwarder: &Arc<Forwarder>,
    acl: &Arc<Acl>,
    tasks: &Tasks,
) -> Arc<Views> {
    let datacenter = config.datacenter.clone();
    let stream = Stream {
        forwarder: forwarder.clone(),
        datacenter: datacenter.clone(),
        view: View::node(&local.node().name),
        token: ViewToken::OfAgent(acl.clone()),
        store: store.clone(),
        disconnected: Arc::default(),
        max_age: MAX_STREAM_AGE,
    };
    stream.start(tasks);
    Views::new(forwarder.clone(), datacenter, acl.clone(), tasks.clone())
}
