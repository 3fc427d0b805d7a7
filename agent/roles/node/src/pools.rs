//! This agent's gossip pools.
//!
//! The LAN pool contains the agents of this datacenter. Servers also join the WAN pool, which
//! contains the servers of all datacenters. The list of known servers is derived from the members
//! of both.

mod cluster;
mod flood;
mod lookup;
mod servers;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use lictor_api::network::Network;
use lictor_api::{
    CONSUL_VERSION,
    contract::{ROLE_CLIENT, ROLE_SERVER, TAG_ROLE},
    default_policy::DEFAULT_POLICY_KEY,
};
use lictor_config::{RuntimeConfig, runtime::JoinPool};
use lictor_membership::{
    Keyring, KeyringError, Member, MemberStatus, Pool, PoolSettings, Profile, StartError, Timing,
    join::{self, Resolve, Target, TargetError},
};
use lictor_runtime::{TaskFailed, Tasks};
use lictor_transport::servers::Servers;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A failure to start the gossip pools.
#[derive(Debug, thiserror::Error)]
pub enum PoolError {
    /// The addresses, the tags or the keys are invalid.
    #[error("starting the {pool} pool")]
    Start {
        /// LAN or WAN.
        pool: &'static str,
        source: StartError,
    },
    /// The gossip keyring cannot be read or written.
    #[error("opening the gossip keys")]
    Keyring(#[from] KeyringError),
    /// A join target cannot be parsed.
    #[error("{key}: {source}")]
    Target {
        /// The configuration key.
        key: &'static str,
        source: TargetError,
    },
}

/// The enabled pools.
pub struct Pools {
    /// The agents of this datacenter.
    pub lan: Option<Pool>,
    /// The servers of all datacenters.
    pub wan: Option<Pool>,
    /// Resolves the host names and auto-join entries in join targets.
    pub resolver: Arc<dyn Resolve>,
    join_lan: join::JoinSettings,
    join_wan: join::JoinSettings,
    /// The file in which a client agent stores the ID of its cluster.
    cluster_file: Option<PathBuf>,
}

impl Pools {
    /// Starts the pools that the configuration enables. Nothing is left running on error.
    pub async fn start(config: &RuntimeConfig, node_id: &str) -> Result<Self, PoolError> {
        let (join_lan, join_wan) = Self::joins(config)?;
        let lan = match config.serf_lan_port {
            0 => None,
            port => {
                let bind = SocketAddr::new(config.serf_lan_bind, port);
                let mut settings =
                    pool_settings(config, node_id, Profile::Lan, bind, config.advertise_addr)?;
                settings.timing.reconnect_timeout = config.gossip.reconnect_timeout;
                Some(start_pool(settings).await?)
            }
        };
        let wan = match config.serf_wan_port {
            port if config.server && port != 0 => {
                let bind = SocketAddr::new(config.serf_wan_bind, port);
                let mut settings =
                    pool_settings(config, node_id, Profile::Wan, bind, config.advertise_addr_wan)?;
                settings.timing.reconnect_timeout = config.gossip.reconnect_timeout_wan;
                Some(start_pool(settings).await?)
            }
            _ => None,
        };
        let data_dir = config.data_dir.as_deref().filter(|_| !config.server);
        let cluster_file = data_dir.map(|data_dir| data_dir.join("serf/cluster"));
        Ok(Self { lan, wan, resolver: join_lan.resolver.clone(), join_lan, join_wan, cluster_file })
    }

    /// Returns the join settings for the LAN pool and the WAN pool, in that order.
    pub fn joins(
        config: &RuntimeConfig,
    ) -> Result<(join::JoinSettings, join::JoinSettings), PoolError> {
        let resolver: Arc<dyn Resolve> = Arc::new(lookup::JoinResolver::from_environment());
        let join = |key, pool, port| join_settings(key, pool, port, resolver.clone());
        Ok((
            join("retry_join", &config.join.lan, config.serf_lan_port)?,
            join("retry_join_wan", &config.join.wan, config.serf_wan_port)?,
        ))
    }

    /// Spawns tasks that join the pools and keep `servers` in sync with their members.
    ///
    /// Returns a token that is cancelled when all join attempts are exhausted and the agent must
    /// exit.
    pub fn run(&self, servers: &Arc<Servers>, tasks: &Tasks) -> CancellationToken {
        let shutdown = tasks.shutdown();
        let exhausted = CancellationToken::new();
        for (pool, settings) in [(&self.lan, &self.join_lan), (&self.wan, &self.join_wan)] {
            let Some(pool) = pool else { continue };
            // Start the join task even without `retry_join` targets, because an isolated agent also
            // retries its peers' last known addresses.
            let (pool, settings) = (pool.clone(), settings.clone());
            let (until, gave_up) = (shutdown.clone(), exhausted.clone());
            // Safe to restart: the task first checks whether this agent is alone.
            tasks.restart("gossip.join", move || {
                let (pool, settings) = (pool.clone(), settings.clone());
                let (until, gave_up) = (until.clone(), gave_up.clone());
                async move {
                    if let Err(error) = join::run(pool, settings, until.clone()).await {
                        tracing::error!(target: "agent", %error, "Retry join failed");
                        gave_up.cancel();
                    }
                    until.cancelled().await;
                }
            });
        }
        if let (Some(lan), Some(wan)) = (&self.lan, &self.wan) {
            let (lan, wan, until) = (lan.clone(), wan.clone(), shutdown.clone());
            // Safe to restart: the task compares both pools from scratch.
            tasks.restart("gossip.flood", move || {
                flood::run(lan.clone(), wan.clone(), until.clone())
            });
        }
        let (lan, wan) = (self.lan.clone(), self.wan.clone());
        let (known, file, until) = (servers.clone(), self.cluster_file.clone(), shutdown.clone());
        // Safe to restart: the task rebuilds the list from all members.
        tasks.restart("gossip.servers", move || {
            servers::follow(lan.clone(), wan.clone(), known.clone(), file.clone(), until.clone())
        });
        exhausted
    }

    /// Returns the enabled pools. COMPAT: the WAN pool comes first, as in Consul.
    pub fn all(&self) -> impl Iterator<Item = &Pool> {
        self.wan.iter().chain(&self.lan)
    }

    /// Subscribes to the members of the LAN pool. Without a LAN pool, the only member is this
    /// agent.
    pub fn lan_members(
        &self,
        config: &RuntimeConfig,
        node_id: &str,
    ) -> watch::Receiver<Arc<Vec<Member>>> {
        if let Some(pool) = &self.lan {
            return pool.changes();
        }
        let alone = Member {
            name: config.node_name.clone(),
            address: SocketAddr::new(config.advertise_addr, config.serf_lan_port),
            status: MemberStatus::Alive,
            tags: tags(config, node_id).into(),
            protocol: 2,
            delegate: 4,
        };
        watch::channel(Arc::new(vec![alone])).1
    }

    /// Returns the live servers of other clusters that use this datacenter's name. Requests from
    /// other datacenters may go to either cluster.
    pub fn namesakes(&self) -> Vec<Member> {
        let wan = self.wan.as_ref();
        wan.map(|pool| servers::namesakes(&pool.members(), &pool.tags())).unwrap_or_default()
    }

    /// Waits until a task that a pool depends on has failed.
    pub async fn failed(&self) -> TaskFailed {
        let failed = async |pool: &Option<Pool>| match pool {
            Some(pool) => pool.failed().await,
            None => std::future::pending().await,
        };
        tokio::select! {
            failed = failed(&self.lan) => failed,
            failed = failed(&self.wan) => failed,
        }
    }

    /// Announces in every pool that this agent is leaving permanently.
    pub async fn leave(&self) {
        for pool in [&self.wan, &self.lan].into_iter().flatten() {
            pool.leave().await;
        }
    }

    /// Announces in every pool that this agent is stopping temporarily and may return at another
    /// address.
    pub async fn withdraw(&self) {
        for pool in [&self.wan, &self.lan].into_iter().flatten() {
            pool.withdraw().await;
        }
    }

    /// Stops gossiping without an announcement.
    pub async fn shutdown(&self) {
        for pool in [&self.wan, &self.lan].into_iter().flatten() {
            pool.shutdown().await;
        }
    }
}

async fn start_pool(settings: PoolSettings) -> Result<Pool, PoolError> {
    let pool = settings.profile.name();
    Pool::start(settings).await.map_err(|source| PoolError::Start { pool, source })
}

fn join_settings(
    key: &'static str,
    configured: &JoinPool,
    port: u16,
    resolver: Arc<dyn Resolve>,
) -> Result<join::JoinSettings, PoolError> {
    let parsed = configured.targets.iter().map(|target| Target::parse_configured(target, port));
    Ok(join::JoinSettings {
        resolver,
        targets: parsed
            .collect::<Result<_, _>>()
            .map_err(|source| PoolError::Target { key, source })?,
        retry_interval: configured.interval,
        retry_max: configured.max,
    })
}

fn pool_settings(
    config: &RuntimeConfig,
    node_id: &str,
    profile: Profile,
    bind: SocketAddr,
    advertise: IpAddr,
) -> Result<PoolSettings, PoolError> {
    let (name, file) = match profile {
        Profile::Lan => (config.node_name.clone(), "local"),
        Profile::Wan => (format!("{}.{}", config.node_name, config.datacenter), "remote"),
    };
    let directory = config.data_dir.as_deref().map(|data_dir| data_dir.join("serf"));
    let keyring_file = directory
        .as_deref()
        .filter(|_| !config.gossip.disable_keyring_file)
        .map(|directory: &Path| directory.join(format!("{file}.keyring")));
    let encrypt = config.gossip.encrypt.as_ref().map(|key| key.expose_base64());
    let allowed = match profile {
        Profile::Lan => &config.gossip.allowed_lan,
        Profile::Wan => &config.gossip.allowed_wan,
    };
    Ok(PoolSettings {
        timing: pool_timing(config, profile),
        advertise: SocketAddr::new(advertise, bind.port()),
        tags: tags(config, node_id),
        keyring: Keyring::open(keyring_file.as_deref(), encrypt.as_deref())?,
        verify_incoming: config.gossip.verify_incoming,
        verify_outgoing: config.gossip.verify_outgoing,
        // A socket at `::` reports IPv4 senders as `::ffff:a.b.c.d`, which the engine compares as is.
        allowed: allowed.iter().flat_map(Network::spellings).collect(),
        snapshot: directory.map(|directory| directory.join(format!("{file}.snapshot"))),
        rejoin_after_leave: config.join.rejoin_after_leave,
        ..PoolSettings::new(&name, node_id, bind, profile)
    })
}

/// Returns a pool's default timing with the values of `gossip_lan` or `gossip_wan` applied.
fn pool_timing(config: &RuntimeConfig, profile: Profile) -> Timing {
    let configured = match profile {
        Profile::Lan => config.gossip.timing_lan,
        Profile::Wan => config.gossip.timing_wan,
    };
    let default = Timing::of(profile);
    Timing {
        probe_interval: configured.probe_interval.unwrap_or(default.probe_interval),
        probe_timeout: configured.probe_timeout.unwrap_or(default.probe_timeout),
        suspicion_mult: configured.suspicion_mult.unwrap_or(default.suspicion_mult),
        gossip_interval: configured.gossip_interval.unwrap_or(default.gossip_interval),
        gossip_nodes: configured.gossip_nodes.unwrap_or(default.gossip_nodes),
        retransmit_mult: configured.retransmit_mult.unwrap_or(default.retransmit_mult),
        ..default
    }
}

/// Returns the gossip tags of this agent. COMPAT: names and values are Consul's, except for the
/// `lictor` tag, the default policies and the exception for bootstraps.
pub fn tags(config: &RuntimeConfig, node_id: &str) -> BTreeMap<String, String> {
    let mut tags: BTreeMap<&str, String> = BTreeMap::from([
        ("dc", config.datacenter.clone()),
        ("segment", String::new()),
        ("id", node_id.to_owned()),
        ("vsn", "2".to_owned()),
        ("vsn_min", "2".to_owned()),
        ("vsn_max", "3".to_owned()),
        // The format is `version:revision`, with an empty revision. COMPAT: Nomad treats an agent
        // without this tag as older than Consul 0.7.2.
        ("build", format!("{CONSUL_VERSION}:")),
        // `build` holds the emulated Consul version, so it cannot show the progress of an upgrade.
        ("lictor", env!("CARGO_PKG_VERSION").to_owned()),
        ("acls", u8::from(config.acl.enabled).to_string()),
        (DEFAULT_POLICY_KEY, crate::default_policy::configured_policy(config).as_str().to_owned()),
        (crate::access_defaults::ACL_MODE_TAG, config.acl.mode().as_str().to_owned()),
    ]);
    if config.connect.allows_bootstrap_overrides {
        tags.insert(crate::security_exceptions::BOOTSTRAP_OVERRIDES_TAG, "1".to_owned());
    }
    if config.server {
        tags.extend([
            (TAG_ROLE, ROLE_SERVER.to_owned()),
            ("raft_vsn", "3".to_owned()),
            ("port", config.server_port.to_string()),
            ("wan_join_port", config.serf_wan_port.to_string()),
            ("ft_fs", "1".to_owned()),
            ("ft_si", "1".to_owned()),
        ]);
        match config.bootstrap_expect {
            0 => None,
            1 => tags.insert("bootstrap", "1".to_owned()),
            expect => tags.insert("expect", expect.to_string()),
        };
        let listeners =
            [("grpc_port", &config.listen.grpc), ("grpc_tls_port", &config.listen.grpc_tls)];
        for (tag, addresses) in listeners {
            if let Some(address) = addresses.first() {
                tags.insert(tag, address.port().to_string());
            }
        }
    } else {
        tags.insert(TAG_ROLE, ROLE_CLIENT.to_owned());
    }
    BTreeMap::from_iter(tags.into_iter().map(|(tag, value)| (tag.to_owned(), value)))
}
