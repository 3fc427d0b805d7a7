//! More slow downloads than fit into a gateway with 256 MiB and a sidecar with 64 MiB.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use harness::{eventually, ports, tools, wait::pause};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::fixture::{Edge, Gateway, prefix_rule};
use crate::rig::{client::Client, http1::TIMEOUT, nginx::start_nginx, resources::raise_file_limit};

const CLIENTS: usize = 600;
/// With buffers of the usual size, about 120 downloads fit.
const MIN_ADMITTED: usize = 300;
const CLIENTS_PER_ROUND: usize = 10;
const READ_BYTES: usize = 16 << 10;
const READ_INTERVAL: Duration = Duration::from_millis(300);

/// Returns `None` after status 503.
fn start_download(client: Client) -> Option<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(READ_BYTES).unwrap();
    socket.set_tcp_mss(1460).unwrap();
    socket.set_read_timeout(Some(6 * TIMEOUT)).unwrap();
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], client.port)).into()).unwrap();
    let (mut socket, mut start) = (TcpStream::from(socket), [0; 12]);
    socket
        .write_all(b"GET /large HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n")
        .unwrap();
    socket.read_exact(&mut start).unwrap();
    socket.set_nonblocking(true).unwrap();
    assert!(matches!(&start[9..], b"200" | b"503"), "{}", start.escape_ascii());
    start.ends_with(b"200").then_some(socket)
}

#[test]
#[ignore = "needs nginx and optimized binaries: set LICTOR_BIN_DIR"]
fn admitted_downloads_complete_and_small_pages_are_served() {
    tools::require(&["nginx"]);
    raise_file_limit();
    let mut edge = Edge::start_with("api", |agent| {
        let mut command = Gateway::command(agent, "api", ports::free());
        Gateway::start(agent, command.arg("-memory-mib=256"), "-admin-bind")
    });
    let (_nginx, [port, ..]) = start_nginx(edge.mesh.agent.dir());
    edge.mesh.start_sidecar("site", "site", port, 1);
    let client = edge.serve("site", json!({}), &[prefix_rule("/", "site")]);
    let serves_page = || client.outcome("GET /echo", &[]).starts_with("GET");
    eventually("the route", || serves_page().then_some(()));

    let mut downloads = Vec::new();
    for _ in 0..CLIENTS / CLIENTS_PER_ROUND {
        downloads.extend((0..CLIENTS_PER_ROUND).filter_map(|_| Some((start_download(client)?, 0))));
        for (socket, bytes) in &mut downloads {
            match socket.read(&mut [0; READ_BYTES]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => *bytes += read.unwrap(),
            }
        }
        assert!(serves_page(), "beside {} downloads", downloads.len());
        pause(READ_INTERVAL);
    }
    assert!((MIN_ADMITTED..CLIENTS).contains(&downloads.len()), "{} admitted", downloads.len());
    for (mut socket, bytes) in downloads {
        socket.set_nonblocking(false).unwrap();
        assert!(bytes + socket.read_to_end(&mut Vec::new()).unwrap() > 3 << 20);
    }
}
