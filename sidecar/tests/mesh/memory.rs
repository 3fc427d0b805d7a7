//! Memory use with stalled readers, measured on the sidecar binary.

use std::{
    collections::HashSet,
    fs, io,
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

use crate::support::{
    Ca, RunningProgram, TEST_TIMEOUT, TRUST_DOMAIN, TlsProxyCommand, eventually, sidecar_binary,
};

/// The default memory limit of a sidecar in a pod.
const MEMORY_LIMIT_KIB: u64 = 64 * 1024;
/// A number of stalled connections that the sidecar must accept within its memory limit.
const STALLED_READER_COUNT: usize = 100;
/// A number of stalled connections that would need about twice the sidecar's memory limit.
const EXCESSIVE_STALLED_READER_COUNT: usize = 600;
/// Size of the application's response. It exceeds what all socket buffers between two applications
/// can hold, even at their maximum size.
const RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// Returns a process's resident memory plus its socket queues, as a control group counts it.
fn memory_usage_kib(program: &RunningProgram) -> u64 {
    let id = program.child.id().unwrap();
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    let resident: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    let open = fs::read_dir(format!("/proc/{id}/fd")).unwrap();
    let open = open.filter_map(|file| fs::read_link(file.unwrap().path()).ok());
    let mut uncounted: HashSet<PathBuf> = open.collect();
    let queued = |socket: &str| {
        let fields: Vec<&str> = socket.split_whitespace().collect();
        let (queues, inode) = (fields[4].split(':'), fields[9]);
        let bytes = queues.map(|bytes| u64::from_str_radix(bytes, 16).unwrap());
        // The kernel repeats lines if other processes open sockets while the file is read.
        uncounted.remove(Path::new(&format!("socket:[{inode}]"))).then(|| bytes.sum::<u64>())
    };
    let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
    resident + sockets.lines().skip(1).filter_map(queued).sum::<u64>() / 1024
}

/// Starts an application that greets each client with one byte, and answers a one-byte request with
/// a very long response. The number of response bytes written is added to `sent`.
fn start_long_response_server(sent: Arc<AtomicUsize>) -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(64 * 1024).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1024).unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let sent = Arc::clone(&sent);
            tokio::spawn(async move {
                stream.write_u8(0).await?;
                stream.read_u8().await?;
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
async fn start(sent: &Arc<AtomicUsize>) -> (RunningProgram, RunningProgram) {
    let ca = Ca::new(TRUST_DOMAIN);
    let sidecar = TlsProxyCommand::sidecar(sidecar_binary());
    let store =
        sidecar.server(&ca, (&ca, "store"), start_long_response_server(Arc::clone(sent))).await;
    let web = sidecar.client(&ca, (&ca, "web"), store.address, "store").await;
    (store, web)
}

/// Waits until the application's count of sent bytes stops growing, which means that all buffers
/// are full.
async fn wait_until_stalled(sent: &AtomicUsize) {
    let standstill = async {
        let mut before = 0;
        while before == 0 || before != sent.load(Relaxed) {
            before = sent.load(Relaxed);
            sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(TEST_TIMEOUT, standstill).await.expect("the transfers stall");
}

#[tokio::test]
#[ignore = "needs an optimized binary: use --release, or set LICTOR_BIN_DIR"]
async fn hundred_stalled_readers_fit_in_memory_limit() {
    let sent = Arc::default();
    let (store, web) = start(&sent).await;
    let mut readers = Vec::new();
    for _ in 0..STALLED_READER_COUNT {
        readers.push(open_stalled_connection(&web).await.unwrap());
    }
    wait_until_stalled(&sent).await;
    let (store, web) = (memory_usage_kib(&store), memory_usage_kib(&web));
    assert!(store < MEMORY_LIMIT_KIB && web < MEMORY_LIMIT_KIB, "{store} and {web} KiB");

    // The stalled connections are still usable.
    let mut response = Vec::new();
    let first = readers.first_mut().unwrap();
    timeout(TEST_TIMEOUT, first.read_to_end(&mut response)).await.unwrap().unwrap();
    assert_eq!(response.len(), RESPONSE_BYTES);
}

#[tokio::test]
#[ignore = "needs an optimized binary: use --release, or set LICTOR_BIN_DIR"]
async fn resets_longest_stalled_connections_before_memory_runs_out() {
    lictor_sidecar::raise_file_limit();
    let sent = Arc::default();
    let (store, web) = start(&sent).await;
    let mut idle = connect(&web).await.unwrap();
    let mut readers = Vec::new();
    for _ in 0..EXCESSIVE_STALLED_READER_COUNT {
        readers.push(connect(&web).await.unwrap());
    }
    let oldest = open_stalled_connection(&web).await.unwrap();
    wait_until_stalled(&sent).await;
    for reader in &mut readers {
        reader.write_u8(0).await.unwrap();
    }
    wait_until_stalled(&sent).await;
    let used = [memory_usage_kib(&store), memory_usage_kib(&web)];
    assert!(used.iter().all(|used| *used < MEMORY_LIMIT_KIB), "{used:?} KiB");

    let is_reset = |reader: &TcpStream| reader.take_error().unwrap().is_some();
    assert!(is_reset(&oldest));
    let survivors = readers.iter().filter(|reader| !is_reset(reader)).count();
    assert!(survivors >= STALLED_READER_COUNT / 2, "{survivors} survivors");
    eventually("the reset is logged", || async { web.log().contains("result=\"stalled\"") }).await;

    idle.write_u8(0).await.unwrap();
    timeout(TEST_TIMEOUT, idle.read_u8()).await.unwrap().expect("an idle connection is not reset");
}

#[tokio::test]
async fn rejects_new_connections_until_stalled_ones_can_be_reset() {
    lictor_sidecar::raise_file_limit();
    let sent = Arc::default();
    let (store, web) = start(&sent).await;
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
    eventually("a connection is admitted", || async { connect(&web).await.is_ok() }).await;
}
