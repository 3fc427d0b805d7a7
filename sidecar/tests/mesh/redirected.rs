//! Transparent proxying: the kernel's redirection rules, and the routing of redirected connections.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use lictor_api::mesh::v1;
use lictor_redirect::Rules;
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use crate::support::{
    IpFamilyAddresses, SidecarPair, TEST_TIMEOUT, TcpRelay, TestNamespaces, as_user, connect_as,
    eventually, exchange_on_connection, listen, round_trip, start_echo_server, unused_port,
};

/// The user that runs the test and its sidecars.
const ROOT_UID: u32 = 0;
/// User IDs for the test's sockets. The firewall rules redirect connections of the user
/// `APPLICATION_UID` to the sidecar, and exclude connections of the user `EXCLUDED_UID`.
const APPLICATION_UID: u32 = 1000;
const EXCLUDED_UID: u32 = 2000;

async fn accept(listener: &TcpListener) -> TcpStream {
    timeout(TEST_TIMEOUT, listener.accept()).await.expect("a connection in time").unwrap().0
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn rules_redirect_outbound_and_restrict_inbound() {
    let machines = TestNamespaces::new();
    let sidecar = listen(Ipv4Addr::LOCALHOST.into());
    let rules = Rules { port: sidecar.local_addr().unwrap().port(), ..Rules::default() };
    let refused = rules.apply().unwrap_err().to_string();
    assert!(refused.starts_with("user 0 listens at 127.0.0.1:"), "{refused}");
    for family in machines.families {
        check_redirection_rules(&machines, family).await;
    }
}

/// Checks the firewall redirection rules for several users, and for connections to and from the
/// simulated remote machine.
async fn check_redirection_rules(
    machines: &TestNamespaces,
    &IpFamilyAddresses { loopback, here, there, .. }: &IpFamilyAddresses,
) {
    let [server, excluded] = machines.run_remotely(|| [listen(there), listen(there)]);
    let [to, excluded_to] = [&server, &excluded].map(|it| it.local_addr().unwrap());
    let sidecar = listen(loopback);
    let port = sidecar.local_addr().unwrap().port();
    let (excluded_users, excluded_ports) = (vec![ROOT_UID, EXCLUDED_UID], vec![excluded_to.port()]);
    let mut rules = Rules { port, excluded_users, excluded_ports, ..Rules::default() };
    rules.apply().unwrap();

    let _led = connect_as(APPLICATION_UID, to).unwrap();
    let led = accept(&sidecar).await;
    let led = SockRef::from(&led);
    let meant = if to.is_ipv4() { led.original_dst_v4() } else { led.original_dst_v6() };
    assert_eq!(meant.unwrap().as_socket(), Some(to));
    for (user, to, listener) in [
        (EXCLUDED_UID, to, &server),
        (ROOT_UID, to, &server),
        (APPLICATION_UID, excluded_to, &excluded),
        (APPLICATION_UID, sidecar.local_addr().unwrap(), &sidecar),
    ] {
        let _direct = connect_as(user, to).unwrap();
        let direct = accept(listener).await;
        assert_eq!(direct.local_addr().unwrap(), to, "{user}");
    }

    // Replacing the rules does not affect open connections.
    let [open, closed] = [listen(here), listen(here)];
    let [open_to, closed_to] = [&open, &closed].map(|it| it.local_addr().unwrap());
    let mut established = machines.run_remotely(|| connect_as(ROOT_UID, closed_to)).unwrap();
    let accepted = accept(&closed).await;
    rules.excluded_networks = vec![format!("{here}/24").parse().unwrap()];
    rules.open_ports = vec![open_to.port()];
    rules.apply().unwrap();
    let _direct = connect_as(APPLICATION_UID, to).unwrap();
    accept(&server).await;
    let _admitted = machines.run_remotely(|| connect_as(ROOT_UID, open_to)).unwrap();
    accept(&open).await;
    let refused = machines.run_remotely(|| connect_as(ROOT_UID, closed_to)).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    for (network, is_admitted) in [(there, true), (here, false)] {
        let listed =
            format!("{}={network}/{}", closed_to.port(), if here.is_ipv4() { 32 } else { 128 });
        rules.network_ports = vec![listed.parse().unwrap()];
        rules.apply().unwrap();
        let connected = machines.run_remotely(|| connect_as(ROOT_UID, closed_to));
        assert_eq!(connected.is_ok(), is_admitted, "{listed}");
    }
    let (mut read, mut write) = accepted.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut read, &mut write).await });
    round_trip(&mut established, b"still there").await;
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn rules_redirect_dns_queries() {
    let machines = TestNamespaces::new();
    let there = Ipv4Addr::new(10, 9, 0, 2);
    // If the configured resolver is on port 53, all DNS queries are redirected to it. If it is on
    // another port, only the queries sent to port 53 of its own address are redirected.
    for (port, asked) in [(53, "10.9.0.9:53"), (8600, "10.9.0.2:53")] {
        let resolver = machines.run_remotely(|| UdpSocket::bind((there, port))).unwrap();
        let led_to = Some(SocketAddr::from((there, port)));
        Rules { port: 15001, resolver: led_to, ..Rules::default() }.apply().unwrap();
        let application = as_user(APPLICATION_UID, || UdpSocket::bind("0.0.0.0:0")).unwrap();
        application.send_to(b"query", asked).unwrap();
        resolver.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        assert_eq!(resolver.recv(&mut [0; 64]).unwrap(), b"query".len(), "{asked}");
    }
}

/// Returns whether an application that dials `to` reaches an echo server.
async fn echoes(to: SocketAddr) -> bool {
    let response =
        exchange_on_connection(async { connect_as(APPLICATION_UID, to) }, b"hello!").await;
    response.is_ok_and(|response| response == b"hello!")
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn routes_virtual_ips_and_passes_through_other_traffic() {
    let machines = TestNamespaces::new();
    let pair = SidecarPair::start_echo("caller", "called").await;
    // Set up the simulated remote machine with one mesh instance and, for each IP version, one echo
    // server outside the mesh.
    let IpFamilyAddresses { nowhere, there, .. } = machines.families[0];
    let instance = TcpRelay::with_listener(machines.run_remotely(|| listen(there)), pair.public);
    let outside = start_echo_server().await;
    let serve = |family: &IpFamilyAddresses| {
        TcpRelay::with_listener(machines.run_remotely(|| listen(family.there)), outside)
    };
    let servers: Vec<TcpRelay> = machines.families.iter().map(serve).collect();
    let port = unused_port();
    let endpoint = pair.server.mesh.endpoint("called", instance.address);
    pair.server.mesh.update_sidecar_config("caller", |response| {
        response.proxy.as_mut().unwrap().redirected_port = port.into();
        response.upstreams.push(v1::Upstream {
            id: "called:virtual".to_owned(),
            service: "called".to_owned(),
            virtual_addresses: machines.families.iter().map(|it| it.nowhere.to_string()).collect(),
            endpoints: vec![endpoint],
            ..<_>::default()
        });
    });
    Rules { port, excluded_users: vec![ROOT_UID], ..Rules::default() }.apply().unwrap();
    for (family, server) in machines.families.iter().zip(&servers) {
        eventually("the service answers", || echoes((family.nowhere, 80).into())).await;
        assert!(echoes(server.address).await);
        assert_eq!((instance.connections() > 0, server.connections()), (true, 1));
    }

    // Remove the last instance, and connect before it is added back.
    let mut gone = None;
    pair.server.mesh.update_sidecar_config("caller", |response| gone = response.upstreams.pop());
    // Wait long enough for the sidecar to receive a configuration change while the test's
    // connection is pending.
    let moment = || sleep(Duration::from_millis(50));
    moment().await;
    let back = async {
        moment().await;
        pair.server
            .mesh
            .update_sidecar_config("caller", |response| response.upstreams.extend(gone));
    };
    let (is_answered, ()) = tokio::join!(echoes((nowhere, 80).into()), back);
    assert!(is_answered);

    let closed = |result: &str| {
        let labels = r#"side="outbound",service="original-destination""#;
        let counter = "lictor_sidecar_connections_closed_total";
        let (pair, counter) = (&pair, format!("{counter}{{{labels},result=\"{result}\"}}"));
        async move { pair.metric_sum(&counter).await }
    };
    for family in machines.families {
        let before = closed("unsupported").await;
        assert!(
            !echoes((family.loopback, port).into()).await,
            "a direct connection must be rejected"
        );
        eventually("that is counted", || async { closed("unsupported").await > before }).await;
    }
    for server in &servers {
        let routed = SocketAddr::from((nowhere, 80));
        pair.server.mesh.update_sidecar_config("caller", |response| {
            response.protected_addresses = vec![server.address.into(), routed.into()];
        });
        eventually("the address is refused", || async { !echoes(server.address).await }).await;
        let before = server.connections();
        assert!(!echoes(server.address).await && server.connections() == before);
        assert!(echoes(routed).await, "a route takes precedence");
    }
    eventually("that is counted, too", || async { closed("denied").await > 0.0 }).await;
    pair.server.mesh.update_sidecar_config("caller", |it| it.protected_addresses.clear());
    eventually("the address is reached again", || echoes(servers[0].address)).await;

    pair.server.mesh.update_sidecar_config("caller", |response| {
        response.proxy.as_mut().unwrap().mesh_destinations_only = true;
    });
    eventually("only the mesh is reached", || async { !echoes(servers[0].address).await }).await;

    pair.server.mesh.update_sidecar_config("caller", |response| {
        let upstream = response.upstreams.iter_mut().find(|it| it.id == "called:virtual");
        upstream.unwrap().dialed_directly = true;
    });
    let itself = || echoes((there, 8080).into());
    eventually("an instance answers at its own address", itself).await;
}
