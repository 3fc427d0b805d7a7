//! What readers that stand still may cost, measured at the program itself.

use std::{
    collections::HashSet,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::{sleep, timeout},
};

use crate::support::{Ca, Peer, Program, TEST_TIMEOUT, TRUST_DOMAIN};

/// What a pod's sidecar has.
const LIMIT_KIB: u64 = 64 * 1024;
const READERS: usize = 200;
/// More than the kernel keeps between two applications, also where sidecars let it keep all it will.
const RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// Returns the memory of a program with what waits in its sockets, as a control group counts it.
fn kib(program: &Program) -> u64 {
    let id = program.child.id().unwrap();
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    let resident: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    let open = fs::read_dir(format!("/proc/{id}/fd")).unwrap();
    let open = open.filter_map(|file| fs::read_link(file.unwrap().path()).ok());
    let open: HashSet<PathBuf> = open.collect();
    let queued = |socket: &str| {
        let fields: Vec<&str> = socket.split_whitespace().collect();
        let (queues, inode) = (fields[4].split(':'), fields[9]);
        let bytes = queues.map(|bytes| u64::from_str_radix(bytes, 16).unwrap());
        open.contains(Path::new(&format!("socket:[{inode}]"))).then(|| bytes.sum::<u64>())
    };
    let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
    resident + sockets.lines().skip(1).filter_map(queued).sum::<u64>() / 1024
}

/// Starts an application that sends each client a long response, and counts what it has sent.
fn respond(sent: Arc<AtomicUsize>) -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(64 * 1024).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1024).unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let sent = Arc::clone(&sent);
            tokio::spawn(async move {
                let part = vec![7; 16 * 1024];
                for _ in 0..RESPONSE_BYTES / part.len() {
                    stream.write_all(&part).await?;
                    sent.fetch_add(part.len(), Relaxed);
                }
                stream.shutdown().await
            });
        }
    });
    address
}

#[tokio::test]
async fn two_hundred_readers_that_stand_still_fit_into_a_pod() {
    let (ca, sent) = (Ca::new(TRUST_DOMAIN), Arc::new(AtomicUsize::new(0)));
    let sidecar = Peer::sidecar(env!("CARGO_BIN_EXE_lictor-sidecar"));
    let store = sidecar.server(&ca, (&ca, "store"), respond(Arc::clone(&sent))).await;
    let web = sidecar.client(&ca, (&ca, "web"), store.address, "store").await;

    let mut readers = Vec::new();
    for _ in 0..READERS {
        readers.push(TcpStream::connect(web.address).await.unwrap());
    }
    let standstill = async {
        let mut before = 0;
        while before == 0 || before != sent.load(Relaxed) {
            before = sent.load(Relaxed);
            sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(TEST_TIMEOUT, standstill).await.expect("the readers stand still");
    let (store, web) = (kib(&store), kib(&web));
    assert!(store < LIMIT_KIB && web < LIMIT_KIB, "{store} and {web} KiB");

    // It was not the end of any.
    let mut response = Vec::new();
    let last = readers.last_mut().unwrap();
    timeout(TEST_TIMEOUT, last.read_to_end(&mut response)).await.unwrap().unwrap();
    assert_eq!(response.len(), RESPONSE_BYTES);
}
