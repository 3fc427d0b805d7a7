//! Instances whose handshake takes longer than the shortest delay of a parallel attempt.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use tokio::{io::copy_bidirectional, net::TcpStream, time::sleep};

use crate::support::{
    SidecarPair, destination, eventually, listen, start_counting_echo, start_echo_server,
};

const HANDSHAKE_DELAY: Duration = Duration::from_millis(700);

fn start_slow_relay(to: SocketAddr) -> SocketAddr {
    let listener = listen(Ipv4Addr::LOCALHOST.into());
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                sleep(HANDSHAKE_DELAY).await;
                copy_bidirectional(&mut client, &mut TcpStream::connect(to).await?).await
            });
        }
    });
    address
}

#[tokio::test]
async fn new_instance_gets_calls_although_another_has_pooled_connections() {
    let pair = SidecarPair::start_with_app("web", "distant", start_echo_server().await).await;
    let application = start_counting_echo().await;
    let sidecar = destination(&pair.server, "distant", application.address).await;
    let slow = start_slow_relay(sidecar.handle.public_address().unwrap());
    pair.publish_endpoints(&[pair.endpoint(), pair.server.mesh.endpoint("distant", slow)]);
    eventually("the new instance gets a call", || async {
        assert!(pair.echoes().await);
        application.connections_and_bytes().0 > 0
    })
    .await;
}
