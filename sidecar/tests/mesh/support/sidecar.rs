//! Sidecars under test, each a task of the test's runtime.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use lictor_api::upstream::Upstream;
use lictor_sidecar::{
    Config, Handle, Sidecar,
    config::{Credential, Limits, Servers, Source, Subject, Upstreams},
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{TEST_TIMEOUT, server::Server};

/// A sidecar that runs as a task of the test. Dropping it starts a graceful shutdown.
pub(crate) struct Running {
    pub(crate) handle: Handle,
    pub(crate) stop: CancellationToken,
    pub(crate) task: JoinHandle<Result<(), lictor_sidecar::Error>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Returns a minimal configuration for `service`.
pub(crate) fn config(server: SocketAddr, service: &str) -> Config {
    Config {
        source: Source::Servers(Servers {
            state_file: None,
            registers_later: false,
            key_directories: Box::default(),
            addresses: vec![format!("http://{server}").parse().unwrap()],
            tls: None,
            credential: Credential::Anonymous,
            subject: Subject::Service(service.to_owned()),
        }),
        upstreams: Upstreams::Fixed(vec![]),
        public_listener: None,
        gateway_health_listener: None,
        hides_caller_address: false,
        local_app: None,
        admin: None,
        metrics: None,
        limits: Limits { drain: Duration::from_secs(10), ..Limits::default() },
    }
}

/// Starts a sidecar; it need not be ready yet.
pub(crate) fn start(config: Config) -> Running {
    start_multi_service_sidecar(config, Vec::new())
}

/// Starts a sidecar for several services.
pub(crate) fn start_multi_service_sidecar(config: Config, others: Vec<Config>) -> Running {
    let (sidecar, handle) = Sidecar::of_several(config, others);
    let stop = CancellationToken::new();
    let task = tokio::spawn(sidecar.run(stop.clone()));
    Running { handle, stop, task }
}

/// Waits until a sidecar is ready.
pub(crate) async fn wait_until_ready(running: &Running) {
    let ready = tokio::time::timeout(TEST_TIMEOUT, running.handle.ready()).await;
    assert!(ready.is_ok(), "not ready: {:?}", running.handle.check());
}

/// Starts the sidecar of `service` in front of the application at `app`.
pub(crate) async fn destination(server: &Server, service: &str, app: SocketAddr) -> Running {
    let running = start(Config {
        public_listener: Some((Ipv4Addr::LOCALHOST, 0).into()),
        local_app: Some(app),
        ..config(server.address, service)
    });
    wait_until_ready(&running).await;
    running
}

/// Returns the configuration of a sidecar for the client service `name`. It has one upstream,
/// `service`, with the local address `bind`.
pub(crate) fn client_config(
    server: &Server,
    name: &str,
    service: &str,
    bind: SocketAddr,
) -> Config {
    Config {
        upstreams: Upstreams::Fixed(vec![local_upstream(service, bind)]),
        ..config(server.address, name)
    }
}

/// Returns an upstream as parsed from `--upstream`.
pub(crate) fn local_upstream(service: &str, bind: SocketAddr) -> Upstream {
    format!("{service}:{}:local_bind_address={}", bind.port(), bind.ip()).parse().unwrap()
}
