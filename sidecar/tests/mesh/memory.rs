//! Admission of connections under memory pressure, on the sidecar binary.
//!
//! `tests/tutorials/routing/memory.rs` measures the memory for each protocol.

use std::{io, net::SocketAddr};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::{sleep, timeout},
};

use crate::support::{
    Ca, RunningProgram, TEST_TIMEOUT, TRUST_DOMAIN, TlsProxyCommand, eventually, sidecar_binary,
};

/// A number of stalled connections that the sidecar must accept within its memory limit.
const STALLED_READER_COUNT: usize = 100;
/// Size of the application's response. It exceeds what all socket buffers between two applications
/// can hold, even at their maximum size.
const RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// Starts an application that greets each client with one byte, and answers a one-byte request with
/// a very long response.
fn start_long_response_server() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(64 * 1024).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1024).unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                stream.write_u8(0).await?;
                stream.read_u8().await?;
                let part = vec![7; 16 * 1024];
                for _ in 0..RESPONSE_BYTES / part.len() {
                    stream.write_all(&part).await?;
                }
                stream.shutdown().await
            });
        }
    });
    address
}

/// Connects to the application through the sidecars, and receives its greeting.
async fn connect(sidecar: &RunningProgram) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(sidecar.address).await?;
    timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("a greeting or a reset in time")?;
    Ok(stream)
}

/// Opens a connection and requests a long response without reading it, so that the connection
/// stalls.
async fn open_stalled_connection(sidecar: &RunningProgram) -> io::Result<TcpStream> {
    let mut stream = connect(sidecar).await?;
    stream.write_u8(0).await?;
    Ok(stream)
}

/// Starts the application, its sidecar and the client's sidecar.
async fn start() -> (RunningProgram, RunningProgram) {
    let ca = Ca::new(TRUST_DOMAIN);
    let sidecar = TlsProxyCommand::sidecar(sidecar_binary());
    let store = sidecar.server(&ca, (&ca, "store"), start_long_response_server()).await;
    let web = sidecar.client(&ca, (&ca, "web"), store.address, "store").await;
    (store, web)
}

#[tokio::test]
async fn rejects_new_connections_until_stalled_ones_can_be_reset() {
    lictor_sidecar::raise_file_limit();
    let (store, web) = start().await;
    let mut readers = Vec::new();
    for _ in 0..STALLED_READER_COUNT {
        readers.push(open_stalled_connection(&web).await.expect("the connection is admitted"));
    }
    // The sidecar resets old stalled connections instead of refusing new ones. A burst stalls
    // together, so its connections are recent even on a slow machine.
    let mut burst = Vec::new();
    let is_refused = loop {
        let Ok(reader) = connect(&web).await else { break true };
        burst.push(reader);
        if burst.len() == 2 * STALLED_READER_COUNT {
            break false;
        }
    };
    if !is_refused {
        for reader in &mut burst {
            reader.write_u8(0).await.unwrap();
        }
        eventually("a connection is refused", || async { connect(&web).await.is_err() }).await;
    }
    eventually("the refusal is logged", || async {
        [&store, &web].iter().any(|sidecar| sidecar.log().contains("result=\"memory_pressure\""))
    })
    .await;
    // A reader counts as stopped after 30 seconds.
    let admitted = async {
        while connect(&web).await.is_err() {
            sleep(TEST_TIMEOUT / 100).await;
        }
    };
    timeout(3 * TEST_TIMEOUT, admitted).await.expect("a connection is admitted");
}
