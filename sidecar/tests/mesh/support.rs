//! Test fixtures: a control plane, sidecars, applications and clients.

mod applications;
mod ca;
mod control_plane;
mod foreign;
mod metrics;
mod network;
mod pages;
mod pair;
mod program;
mod relay;
mod reports;
mod server;
mod sidecar;
mod tls_server;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

pub(crate) use self::{
    applications::{
        StoppableEcho, UnresponsiveListener, exchange, exchange_on_connection, round_trip,
        start_counting_echo, start_echo_server,
    },
    ca::{Ca, TEST_POD_ID},
    foreign::{
        start_sidecar_without_reuse, start_third_party_proxy, tls_connect, tls_echo,
        tls_echo_with_alpn, tls_handshake, tls_handshake_for,
    },
    metrics::{install_metrics, sum_metric},
    network::{IpFamilyAddresses, TestNamespaces, as_user, connect_as, listen},
    pages::{HttpApplication, request},
    pair::SidecarPair,
    program::{RunningProgram, TlsProxyCommand, run_tool, sidecar_binary},
    relay::TcpRelay,
    server::Server,
    sidecar::{
        Running, client_config, config, destination, local_upstream, start,
        start_multi_service_sidecar, wait_until_ready,
    },
    tls_server::start_tls_server,
};

pub(crate) const TRUST_DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";
/// Timeout of every step of a test.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// Returns a free port on a random loopback address, which other tests are unlikely to use.
pub(crate) fn unused_address() -> SocketAddr {
    let [a, b, c, ..] = rand::random::<[u8; 16]>();
    let ip = IpAddr::V4(Ipv4Addr::new(127, a.clamp(1, 254), b, c.clamp(1, 254)));
    pick_port(ip)
}

/// Returns a port that is free on every address.
pub(crate) fn unused_port() -> u16 {
    pick_port(Ipv4Addr::UNSPECIFIED.into()).port()
}

/// The socket must not listen. A child process that another test starts holds a copy of it until
/// `exec`, and would block the port.
fn pick_port(ip: IpAddr) -> SocketAddr {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((ip, 0).into()).unwrap();
    socket.local_addr().unwrap()
}

/// Polls until `condition` holds; panics with `what` after [`TEST_TIMEOUT`].
pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, condition: impl Fn() -> F) {
    let holds = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(tokio::time::timeout(TEST_TIMEOUT, holds).await.is_ok(), "{what} never came true");
}
