//! Flags for the listeners that only Kubernetes pods need. The injection webhook sets the
//! corresponding environment variables when a pod's annotations override the defaults.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use clap::Args;
use lictor_api::contract::{
    ENV_EXPOSE, ENV_GRACEFUL_SHUTDOWN_PATH, ENV_GRACEFUL_STARTUP_PATH, ENV_HIDE_CALLER_ADDRESS,
    ENV_HOOK_SOURCES, ENV_IGNORE_CONSUL_ANNOTATIONS, ENV_LIFECYCLE, ENV_NODE_IP, ENV_READY,
    ENV_RELAYS,
};
use lictor_api::pod_relay::{HookSource, Relay};
use lictor_sidecar::pod::{Exposed, Lifecycle, Settings, hook_clients::HookClients};

/// Default address in a pod of the HTTP listener through which the application waits for its
/// sidecar or shuts it down.
const POD_LIFECYCLE_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 20600);

#[derive(Debug, Args)]
#[command(next_help_heading = "Pod")]
pub(super) struct PodFlags {
    /// Loopback address at which the application can wait for the sidecar or shut it down [in a
    /// pod: 127.0.0.1:20600; otherwise off]
    #[arg(long, env = ENV_LIFECYCLE, value_name = "ADDR:PORT")]
    lifecycle: Option<SocketAddr>,
    /// Lifecycle path at which a POST request has the effect of SIGTERM
    #[arg(
        long,
        env = ENV_GRACEFUL_SHUTDOWN_PATH,
        value_name = "PATH",
        default_value = "/graceful_shutdown",
        value_parser = parse_url_path
    )]
    graceful_shutdown_path: String,
    /// Lifecycle path at which a GET request blocks until the sidecar is ready
    #[arg(
        long,
        env = ENV_GRACEFUL_STARTUP_PATH,
        value_name = "PATH",
        default_value = "/graceful_startup",
        value_parser = parse_url_path
    )]
    graceful_startup_path: String,
    /// Address that serves GET /ready, without details, for kubelet's HTTP probes [default: off]
    #[arg(long, env = ENV_READY, value_name = "ADDR:PORT")]
    ready: Option<SocketAddr>,
    /// Port that forwards probes to an application on loopback: PORT=http://ADDR:PORT/PATH for one
    /// HTTP path, PORT=tcp://ADDR:PORT for TCP and gRPC probes; repeatable
    #[arg(long, env = ENV_EXPOSE, value_name = "PORT=URL", value_delimiter = ',')]
    expose: Vec<Exposed>,
    /// The probes and hooks to relay for kubelet, as the JSON that the injection webhook writes
    #[arg(long, env = ENV_RELAYS, value_name = "JSON", value_parser = parse_relays, hide_env_values = true)]
    relays: Option<Relays>,
    /// Clients that may call the relayed hooks: a network, or "node" for --node-ip and the default
    /// gateways; repeatable or separated by commas [default: all]
    #[arg(long, env = ENV_HOOK_SOURCES, value_name = "CIDR", value_delimiter = ',')]
    hook_sources: Vec<HookSource>,
    /// Address of the pod's node, for --hook-sources
    #[arg(long, env = ENV_NODE_IP, value_name = "IP")]
    node_ip: Option<IpAddr>,
    /// In a transparent pod, connect to the application from the pod's address instead of the
    /// caller's
    #[arg(long, env = ENV_HIDE_CALLER_ADDRESS)]
    pub(super) hide_caller_address: bool,
    /// Read only lictor.dev/ annotations, for clusters that also run Consul
    #[arg(long, env = ENV_IGNORE_CONSUL_ANNOTATIONS)]
    pub(super) ignore_consul_annotations: bool,
}

#[derive(Debug, Clone, Default)]
struct Relays(Vec<Relay>);

fn parse_relays(text: &str) -> Result<Relays, serde_json::Error> {
    serde_json::from_str(text).map(Relays)
}

impl PodFlags {
    /// Returns the listener settings. In a pod, the lifecycle listener is on by default.
    pub(super) fn into_settings(self, is_in_pod: bool) -> Settings {
        let lifecycle = self.lifecycle.or(is_in_pod.then_some(POD_LIFECYCLE_ADDRESS));
        let lifecycle = lifecycle.map(|listen| Lifecycle {
            listen,
            shutdown_path: self.graceful_shutdown_path,
            startup_path: self.graceful_startup_path,
        });
        let (Relays(relays), mut exposed) = (self.relays.unwrap_or_default(), self.expose);
        exposed.retain(|it| relays.iter().all(|relay| relay.listen != it.port()));
        exposed.extend(relays.into_iter().map(Exposed::from));
        let hook_clients = Arc::new(HookClients::new(self.hook_sources, self.node_ip));
        Settings { lifecycle, ready: self.ready, exposed, hook_clients }
    }
}

/// Parses a URL path.
pub(super) fn parse_url_path(text: &str) -> Result<String, &'static str> {
    if text.starts_with('/') { Ok(text.to_owned()) } else { Err("a path must start with /") }
}
