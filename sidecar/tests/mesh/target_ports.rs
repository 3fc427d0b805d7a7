//! Routing to the ports of Kubernetes Services and pods, and permissive mode.
//!
//! The local network namespace plays both pods. The calling application dials the remote machine's
//! address, where a relay leads back to the destination's sidecar.

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use lictor_api::{contract::PLAINTEXT_PORT, mesh::v1};
use lictor_redirect::Rules;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{
    IpFamilyAddresses, SidecarPair, TcpRelay, TestNamespaces, connect_as, eventually,
    exchange_on_connection, listen, start_sidecar_without_reuse, unused_port,
};

const ROOT_UID: u32 = 0;
const APPLICATION_UID: u32 = 1000;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const CLUSTER_IP: [u8; 4] = [10, 96, 0, 1];

/// Serves `NAME from SOURCE_IP: `, followed by an echo. Returns the port.
fn spawn_echo_server(listener: tokio::net::TcpListener, name: &'static str) -> u16 {
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, from)) = listener.accept().await {
            tokio::spawn(async move {
                stream.write_all(format!("{name} from {}: ", from.ip()).as_bytes()).await?;
                let (mut read, mut write) = stream.split();
                tokio::io::copy(&mut read, &mut write).await
            });
        }
    });
    port
}

/// Returns the response that the calling application gets, or `None` if the connection fails.
async fn call(to: impl Into<SocketAddr>) -> Option<String> {
    let connecting = async { connect_as(APPLICATION_UID, to.into()) };
    let response = exchange_on_connection(connecting, b"hi").await.ok()?;
    Some(String::from_utf8(response).unwrap())
}

/// A transparent caller, and a transparent destination pod with four application ports.
struct Pods {
    pair: SidecarPair,
    relay: TcpRelay,
    default_port: u16,
    second_port: u16,
    /// A port that listens on loopback and that a Service names.
    named_loopback_port: u16,
    /// A port that listens on loopback and that no Service names.
    private_port: u16,
}

impl Pods {
    async fn start_caller_and_destination(machines: &TestNamespaces) -> Self {
        let IpFamilyAddresses { here, there, .. } = machines.families[0];
        let default_port = spawn_echo_server(listen(Ipv4Addr::UNSPECIFIED.into()), "default");
        let pair =
            SidecarPair::start_with_app("caller", "db", (LOOPBACK, default_port).into()).await;
        let pods = Self {
            relay: TcpRelay::with_listener(machines.run_remotely(|| listen(there)), pair.public),
            pair,
            default_port,
            second_port: spawn_echo_server(listen(here), "second"),
            named_loopback_port: spawn_echo_server(listen(LOOPBACK), "named"),
            private_port: spawn_echo_server(listen(LOOPBACK), "private"),
        };
        let port = unused_port();
        pods.pair.server.mesh.update_sidecar_config("db", |response| {
            response.proxy.as_mut().unwrap().pod = Some(v1::Pod {
                address: here.to_string(),
                transparent: true,
                // A Service may name any port, including one of the sidecar's own.
                service_ports: vec![pods.named_loopback_port.into(), port.into()],
                ..<_>::default()
            });
        });
        pods.pair.server.mesh.update_sidecar_config("caller", |response| {
            response.proxy.as_mut().unwrap().redirected_port = port.into();
        });
        Rules { port, excluded_users: vec![ROOT_UID], ..Rules::default() }.apply().unwrap();
        pods.add_service_port(1, pods.endpoint(pods.relay.address, port));
        pods
    }

    fn endpoint(&self, sidecar: SocketAddr, target_port: u16) -> v1::Endpoint {
        let (target_port, default_port) = (target_port.into(), self.default_port.into());
        let pod = Some(v1::PodEndpoint { target_port, default_port, ..<_>::default() });
        v1::Endpoint { pod, ..self.pair.server.mesh.endpoint("db", sidecar) }
    }

    fn add_upstream(&self, upstream: v1::Upstream) {
        let upstream = v1::Upstream { service: "db".to_owned(), ..upstream };
        self.pair.server.mesh.update_sidecar_config("caller", |it| it.upstreams.push(upstream));
    }

    fn add_service_port(&self, port: u16, endpoint: v1::Endpoint) {
        self.add_upstream(v1::Upstream {
            id: format!("shop/db:{port}"),
            service_port: Some(v1::ServicePort {
                addresses: vec![IpAddr::from(CLUSTER_IP).to_string()],
                port: port.into(),
                is_cluster_ip: true,
                ..<_>::default()
            }),
            endpoints: vec![endpoint],
            ..<_>::default()
        });
    }
}

/// Waits until the application `name` answers at `to` and sees the address `from`.
async fn wait_for_response_from(to: impl Into<SocketAddr> + Copy, name: &str, from: IpAddr) {
    let expected = format!("{name} from {from}: hi");
    eventually(&expected, || async { call(to).await.as_ref() == Some(&expected) }).await;
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn undeclared_port_is_refused_until_a_range_covers_it() {
    let machines = TestNamespaces::new();
    let pods = Pods::start_caller_and_destination(&machines).await;
    let mesh = std::sync::Arc::clone(&pods.pair.server.mesh);
    pods.add_service_port(80, pods.endpoint(pods.relay.address, pods.default_port));
    pods.add_service_port(81, pods.endpoint(pods.relay.address, pods.second_port));
    let port = u32::from(pods.second_port);
    for ranges in [vec![], vec![v1::PortRange { first: port, last: port }]] {
        let enforced = ranges.is_empty();
        mesh.update_sidecar_config("db", |response| {
            let pod = response.proxy.as_mut().unwrap().pod.as_mut().unwrap();
            pod.declared_ports = Some(v1::DeclaredPorts { ports: Vec::new(), enforced, ranges });
        });
        wait_for_response_from((CLUSTER_IP, 80), "default", machines.families[0].here).await;
        let follows_rule = || async { call((CLUSTER_IP, 81)).await.is_none() == enforced };
        eventually("the sidecar follows the rule", follows_rule).await;
    }
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn service_ports_reach_their_target_ports_from_the_pod_address() {
    let machines = TestNamespaces::new();
    let (pods, here) =
        (Pods::start_caller_and_destination(&machines).await, machines.families[0].here);
    let targets = [
        (80, pods.default_port, "default"),
        (81, pods.second_port, "second"),
        (82, pods.named_loopback_port, "named"),
    ];
    for (port, target, name) in targets {
        pods.add_service_port(port, pods.endpoint(pods.relay.address, target));
        wait_for_response_from((CLUSTER_IP, port), name, here).await;
    }
    assert_eq!(call((CLUSTER_IP, 83)).await, None, "the Service has no such port");
    assert_eq!(call((CLUSTER_IP, 1)).await, None, "the target port is the sidecar's");
    let refused =
        || async { pods.pair.closed_connection_count("inbound", "dial_failed").await > 0.0 };
    eventually("the destination counts the refusal", refused).await;

    pods.pair.server.mesh.set_intentions("db", false, &[]);
    for (port, _, name) in targets {
        eventually(name, || async { call((CLUSTER_IP, port)).await.is_none() }).await;
    }
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn pod_address_reaches_every_port_except_private_ones() {
    let machines = TestNamespaces::new();
    let pods = Pods::start_caller_and_destination(&machines).await;
    let IpFamilyAddresses { here, there, .. } = machines.families[0];
    let (id, endpoints) = ("db:pods".to_owned(), vec![pods.endpoint(pods.relay.address, 0)]);
    pods.add_upstream(v1::Upstream { id, pod_addresses: true, endpoints, ..<_>::default() });
    wait_for_response_from((there, pods.second_port), "second", here).await;
    // These calls reuse the TLS connection, so each stream must carry its own port.
    let connections = pods.relay.connections();
    for (port, name) in [(pods.default_port, "default"), (pods.second_port, "second")].repeat(5) {
        assert_eq!(call((there, port)).await, Some(format!("{name} from {here}: hi")));
    }
    assert!(pods.relay.connections() < connections + 10, "no connection was reused");
    assert_eq!(call((there, pods.private_port)).await, None);
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn renamed_pod_is_reached_while_it_has_its_old_certificate() {
    let machines = TestNamespaces::new();
    let pods = Pods::start_caller_and_destination(&machines).await;
    let mut renamed = pods.endpoint(pods.relay.address, pods.default_port);
    let new_id = pods.pair.server.mesh.ca.id("renamed").to_string();
    let old_id = std::mem::replace(&mut renamed.spiffe_id, new_id);
    pods.add_service_port(81, renamed.clone());
    renamed.pod.as_mut().unwrap().former_spiffe_id = old_id;
    pods.add_service_port(80, renamed);
    wait_for_response_from((CLUSTER_IP, 80), "default", machines.families[0].here).await;
    assert_eq!(call((CLUSTER_IP, 81)).await, None, "no other identity is accepted");
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn older_sidecar_never_gets_a_connection_for_another_port() {
    let machines = TestNamespaces::new();
    let pods = Pods::start_caller_and_destination(&machines).await;
    let IpFamilyAddresses { here, there, .. } = machines.families[0];
    let older = start_sidecar_without_reuse(
        pods.pair.server.mesh.ca.leaf(&[pods.pair.server.mesh.ca.id("db").to_string()]),
    )
    .await;
    let older = TcpRelay::with_listener(machines.run_remotely(|| listen(there)), older);
    let open_port = spawn_echo_server(machines.run_remotely(|| listen(there)), "open");
    pods.add_service_port(82, pods.endpoint(older.address, 1));
    pods.add_service_port(80, pods.endpoint(older.address, pods.default_port));
    pods.add_service_port(81, pods.endpoint(older.address, open_port));
    wait_for_response_from((CLUSTER_IP, 81), "open", here).await;
    assert_eq!(call((CLUSTER_IP, 80)).await.as_deref(), Some("hi"), "the older sidecar echoes");
    assert_eq!(call((CLUSTER_IP, 82)).await, None, "the port is closed without mTLS");
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn permissive_mode_opens_and_closes_the_pods_ports() {
    let machines = TestNamespaces::new();
    let (pods, here) =
        (Pods::start_caller_and_destination(&machines).await, machines.families[0].here);
    let (excluded_users, open_ports) = (vec![ROOT_UID], vec![20000]);
    let plaintext_port = Some(PLAINTEXT_PORT);
    Rules { port: 15001, excluded_users, open_ports, plaintext_port, ..<_>::default() }
        .apply()
        .unwrap();
    let connect = |port| machines.run_remotely(|| connect_as(ROOT_UID, (here, port).into()));
    let call = |port| exchange_on_connection(async move { connect(port) }, b"hi");
    let is_refused =
        || connect(pods.second_port).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused);
    let set_permissive = |permissive| {
        pods.pair.server.mesh.update_sidecar_config("db", |response| {
            response.proxy.as_mut().unwrap().pod.as_mut().unwrap().permissive = permissive;
        });
    };
    assert!(is_refused());

    set_permissive(true);
    let expected = format!("second from {here}: hi").into_bytes();
    eventually("a client without mTLS is served", || async {
        call(pods.second_port).await.is_ok_and(|response| response == expected)
    })
    .await;
    for port in [pods.named_loopback_port, pods.private_port, PLAINTEXT_PORT] {
        assert!(call(port).await.is_err(), "{port}");
    }
    let mut open = connect(pods.default_port).unwrap();
    open.read_exact(&mut [0; 7]).await.unwrap();

    set_permissive(false);
    let ended = exchange_on_connection(
        async { open.read_to_end(&mut Vec::new()).await.map(|_| open) },
        b"",
    );
    assert_eq!(ended.await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    eventually("the port is closed again", || async { is_refused() }).await;
}
