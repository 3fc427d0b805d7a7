//! Tests that limit the size of the future that lives as long as a proxied connection.
//!
//! A listener allows ten thousand connections, so each kilobyte in that future costs a busy sidecar
//! ten megabytes. Setup work, such as handshakes and lookups, is boxed and freed before data is
//! copied.

use std::{mem::size_of_val, net::Ipv4Addr, sync::Arc};

use lictor_sidecar_base::drain::Drain;
use lictor_sidecar_net::listener::Accepted;
use tokio::net::{TcpListener, TcpStream};

use crate::{config::Limits, control::state::State, inbound::Inbound, outbound::Outbound};

const MAX_INBOUND_FUTURE_BYTES: usize = 1_920;
const MAX_OUTBOUND_FUTURE_BYTES: usize = 1_920;

async fn accepted_connection() -> Accepted {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
    client.unwrap();
    let (stream, peer) = accepted.unwrap();
    Accepted { stream, peer, slot: None }
}

#[tokio::test]
async fn inbound_future_stays_small() {
    let state = Arc::new(State::new(Vec::new(), true));
    let inbound = Arc::new(Inbound::new(state, Limits::default(), Drain::default(), None));
    let bytes = size_of_val(&inbound.serve(accepted_connection().await));
    assert!(bytes <= MAX_INBOUND_FUTURE_BYTES, "{bytes} bytes");
}

#[tokio::test]
async fn outbound_future_stays_small() {
    let state = Arc::new(State::new(Vec::new(), true));
    let outbound = Arc::new(Outbound::new("web", state, Limits::default(), Drain::default()));
    let bytes = size_of_val(&outbound.serve_listener(accepted_connection().await));
    assert!(bytes <= MAX_OUTBOUND_FUTURE_BYTES, "{bytes} bytes");
}
