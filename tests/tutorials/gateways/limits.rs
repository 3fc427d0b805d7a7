//! Connection limits, and a gateway with a limit of 64 MiB under many slow clients.

use std::{fs, io, process::Command, sync::Arc};

use harness::{Agent, binary::binary, eventually, ports};
use rustls::ClientConnection;
use serde_json::json;

use super::fixture::{Edge, GATEWAY, Gateway, is_closed, is_rejected, outcome_on, tls_listener};
use crate::rig::{
    application::INTERCEPT,
    client::Client,
    http1::{Connection, request_head},
    resources::{MEMORY_LIMIT_KIB, raise_file_limit, status_kib},
    tls::{TLS_13, server_name},
};

const SLOW_CLIENTS: usize = 2_000;
/// The number of slow clients that connect between two ordinary requests.
const BATCH: usize = 200;
/// Below the default limit on a request head, so the gateway has to buffer it.
const PARTIAL_HEAD_BYTES: usize = 48 << 10;

#[derive(Clone, Copy)]
enum Stall {
    Silent,
    Handshake,
    Head,
    Idle,
    Upload,
}

const STALLS: [Stall; 5] =
    [Stall::Silent, Stall::Handshake, Stall::Head, Stall::Idle, Stall::Upload];

pub(super) fn max_connections_applies_to_each_client(edge: &mut Edge) {
    let client = edge.serve_blue("limited", json!({ "Clients": { "MaxConnections": 3 } }));
    client.wait_for_outcome("GET /", "blue");
    let [busy, idle] = [[127, 0, 2, 1], [127, 0, 2, 2]].map(|source| client.with_source(source));
    let requests = [(); 3]
        .map(|()| (busy.start_request("GET /", &[INTERCEPT]), edge.blue.intercepted_request().1));
    assert!(is_rejected(busy) || busy.outcome("GET /", &[]).starts_with("503"));
    assert_eq!(client.outcome("GET /", &[]), "blue");
    for (mut waiting, mut server) in requests {
        server.send_response_head(204, &[]);
        assert_eq!(waiting.read_head().unwrap().status(), 204);
    }
    busy.wait_for_outcome("GET /", "blue");

    let [mut oldest, _middle, mut newest] = [(); 3].map(|()| {
        let mut connection = idle.connect();
        assert_eq!(outcome_on(&mut connection), "blue");
        connection
    });
    idle.wait_for_outcome("GET /", "blue");
    assert_eq!(outcome_on(&mut newest), "blue");
    eventually("the oldest idle connection to close", || is_closed(&mut oldest).then_some(()));
}

/// The code of an unoptimized binary takes a large part of the limit, so it does not count here.
#[test]
fn ordinary_client_is_served_beside_slow_clients() {
    let edge = serve_beside_slow_clients();
    let [peak, code] =
        ["VmHWM", "RssFile"].map(|field| status_kib(&edge.gateway.process, field).unwrap());
    assert!(peak < MEMORY_LIMIT_KIB + code, "the peak is {peak} KiB, with {code} KiB of code");
}

#[test]
#[ignore = "needs optimized binaries: set LICTOR_BIN_DIR"]
fn slow_clients_fit_the_memory_limit() {
    let edge = serve_beside_slow_clients();
    let peak = status_kib(&edge.gateway.process, "VmHWM").unwrap();
    assert!(peak < MEMORY_LIMIT_KIB, "the peak is {peak} KiB");
}

fn start_gateway_with_memory_limit(agent: &Agent) -> Gateway {
    let service = json!({
        "Kind": "api-gateway", "Name": GATEWAY, "Address": "127.0.0.1", "Port": ports::free(),
    });
    assert_eq!(agent.put("/v1/agent/service/register", &service.to_string()), "");
    let mut command = Command::new(binary("lictor-sidecar"));
    command.args(["--server", &agent.url(""), "--proxy-id", GATEWAY]);
    command.arg(format!("--memory-mib={}", MEMORY_LIMIT_KIB / 1024));
    Gateway::start(agent, &mut command, "--admin")
}

fn serve_beside_slow_clients() -> Edge {
    raise_file_limit();
    let mut edge = Edge::start_with("api", start_gateway_with_memory_limit);
    edge.write_certificate("secure", &["shop.test"]);
    let plain = edge.serve_blue("plain", json!({}));
    let secure = edge.serve_blue("secure", tls_listener(&["secure"])).with_tls(&TLS_13);
    secure.wait_for_outcome("GET /", "blue");

    let (mut stalled, mut uploads, mut most_files) = (Vec::new(), Vec::new(), 0);
    for number in 0..SLOW_CLIENTS {
        let (stall, group) = (STALLS[number % STALLS.len()], number / STALLS.len());
        // Handshakes are slow in debug builds, so most clients do not use TLS.
        let uses_tls = matches!(stall, Stall::Handshake) || group.is_multiple_of(7);
        let mut client = if uses_tls { secure } else { plain };
        // Half of the slow clients share the ordinary client's address.
        if group % 2 == 1 {
            client = client.with_source([127, 0, 1, u8::try_from(group % 40).unwrap()]);
        }
        // The gateway may reject or close any of these connections.
        let list = if matches!(stall, Stall::Upload) { &mut uploads } else { &mut stalled };
        list.extend(open_stalled(client, stall).ok());

        if (number + 1).is_multiple_of(BATCH) {
            uploads.retain_mut(|upload| upload.try_send("a").is_ok());
            for ordinary in [plain, secure] {
                let outcome = ordinary.outcome("GET /", &[]);
                assert_eq!(outcome, "blue", "after {} slow clients", number + 1);
            }
            let files = fs::read_dir(format!("/proc/{}/fd", edge.gateway.process.id())).unwrap();
            most_files = most_files.max(files.count());
        }
    }
    assert!(most_files > BATCH, "the gateway had at most {most_files} open files");
    assert_eq!(secure.post("/", &vec![b'a'; 256 << 10]).outcome(), "blue");
    edge
}

fn open_stalled(client: Client, stall: Stall) -> io::Result<Connection> {
    let mut connection = match stall {
        Stall::Silent | Stall::Handshake => Connection::new(client.open_socket()?),
        Stall::Head | Stall::Idle | Stall::Upload => client.try_connect()?,
    };
    match stall {
        Stall::Silent => {}
        Stall::Handshake => connection.try_send(client_hello(client.host))?,
        Stall::Head => {
            let padding = "a".repeat(PARTIAL_HEAD_BYTES);
            connection.try_send(format!("GET / HTTP/1.1\r\nx-padding: {padding}"))?;
        }
        Stall::Idle => {
            connection.exchange("GET /", &[], b"")?;
        }
        Stall::Upload => {
            connection.try_send(request_head("POST /", &["content-length: 1000"]) + "a")?;
        }
    }
    Ok(connection)
}

fn client_hello(host: &str) -> Vec<u8> {
    let mut session = ClientConnection::new(Arc::clone(&*TLS_13), server_name(host)).unwrap();
    let mut hello = Vec::new();
    session.write_tls(&mut hello).unwrap();
    hello
}
