//! Runs three servers with simulated time and networking (turmoil). A seed determines the faults
//! and their timing, and simulated minutes take about a second.
//!
//! The simulation runs production code from `Server` down to HTTP/2, including Raft, forwarding to
//! the leader, session expiry and log files. It has these limits:
//!
//! - The disk is real. Log writes happen inline ([`LogWrites::Inline`]) and take no simulated time,
//!   because simulated time would not wait for the writer thread.
//! - The seed fixes faults and latencies, but not Raft's election timeouts. A failing seed may need
//!   several runs to fail again.
//! - Everything runs on one thread, so races between threads are not covered.

mod copies;
mod faults;
mod leases;
mod sessions;
mod watches;
mod writes;

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use futures_util::future::BoxFuture;
use lictor_consensus::{BootClock, Compaction, LogWrites, StartError};
use lictor_transport::{
    connections::Connections,
    network::{Accept, Io, Listener, Network},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::sync::mpsc;
use turmoil::Sim;

use self::faults::{Fault, ScheduledFaultEvent};
use super::*;

const SERVER_RPC_PORT: u16 = 8300;
const SIMULATION_TICK: Duration = Duration::from_millis(5);
/// How long a request waits for a leader. Shorter than some elections, so that the tests also see
/// "no leader" errors.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the cluster to recover after a fault. Longer than an election, and longer than the
/// timeout of calls on a broken connection.
const RECOVERY_TIME: Duration = Duration::from_secs(8);

type ServerJob = Box<dyn FnOnce(Arc<Server>) -> BoxFuture<'static, ()> + Send>;
/// A task that runs alongside each server. Receives the host's index and the server.
type SimulationWorkload = Arc<dyn Fn(usize, Arc<Server>) -> BoxFuture<'static, ()> + Send + Sync>;

struct SimulatedTcp;

impl Network for SimulatedTcp {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Io>>> {
        Box::pin(async move {
            let stream = turmoil::net::TcpStream::connect(address).await?;
            Ok(Box::new(stream) as Box<dyn Io>)
        })
    }
}

/// A listener on a simulated host.
struct SimulatedListener(turmoil::net::TcpListener);

impl Accept for SimulatedListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Io>, SocketAddr)>> {
        Box::pin(async move {
            let (stream, address) = self.0.accept().await?;
            Ok((Box::new(stream) as Box<dyn Io>, address))
        })
    }
}

/// The state of a host that survives server restarts.
struct SimulatedHost {
    known: KnownServer,
    data: tempfile::TempDir,
    bootstrapped: AtomicBool,
    /// Total seconds for which the simulated machine has been suspended. The machine's boot clock
    /// includes this time.
    suspended: Arc<AtomicU64>,
    server: Mutex<Option<Arc<Server>>>,
    jobs: mpsc::UnboundedSender<ServerJob>,
    queue: tokio::sync::Mutex<mpsc::UnboundedReceiver<ServerJob>>,
}

struct Simulation {
    sim: Sim<'static>,
    hosts: Vec<Arc<SimulatedHost>>,
    random: SmallRng,
    events: VecDeque<ScheduledFaultEvent>,
    current: Option<(Fault, usize)>,
}

/// Receives the result of a closure that runs on a simulated server. Stays empty if the server
/// crashes first.
struct JobHandle<T>(Arc<Mutex<Option<T>>>);

impl<T> JobHandle<T> {
    fn take(&self) -> Option<T> {
        self.0.lock().take()
    }
}

/// Returns the simulated time. Must be called from a simulated host.
fn simulated_time() -> Duration {
    turmoil::sim_elapsed().unwrap()
}

impl SimulatedHost {
    fn server(&self) -> Option<Arc<Server>> {
        self.server.lock().clone()
    }

    fn boot_clock(&self) -> BootClock {
        let (started, suspended) = (Instant::now(), self.suspended.clone());
        let suspended = move || Duration::from_secs(suspended.load(Ordering::SeqCst));
        BootClock::Simulated(Arc::new(move || started.elapsed() + suspended()))
    }

    async fn start_consensus(&self, directory: &Arc<Servers>, store: &Arc<Store>) -> Consensus {
        loop {
            let settings = RaftSettings {
                node_id: self.known.id.clone(),
                node_name: self.known.name.clone(),
                address: self.known.address,
                data_dir: Some(self.data.path().to_owned()),
                bootstrap_expect: 0,
                multiplier: 1,
                // Use a low threshold, so that a server that was down for a while has to catch up
                // from a snapshot.
                compaction: Compaction { threshold: 40, ..Compaction::default() },
                log_writes: LogWrites::Inline,
                keyring: lictor_consensus::Keyring::default(),
                boot_clock: self.boot_clock(),
                peers: simulated_peer_directory(directory),
            };
            match Consensus::start(settings, store.clone()).await {
                // The host has restarted, but a thread of the previous server instance has not
                // closed the Raft log yet.
                Err(StartError::InUse { .. }) => tokio::time::sleep(SIMULATION_TICK).await,
                started => return started.unwrap(),
            }
        }
    }

    /// Runs a server until the host crashes.
    async fn run_server(
        self: Arc<Self>,
        host_index: usize,
        directory: Arc<Servers>,
        workload: SimulationWorkload,
    ) -> turmoil::Result {
        let store = Arc::new(Store::default());
        let consensus = self.start_consensus(&directory, &store).await;
        let server = Arc::new(Server::new(
            store,
            consensus,
            simulated_peer_directory(&directory),
            HOLD_TIMEOUT,
        ));
        let listener = turmoil::net::TcpListener::bind(("0.0.0.0", SERVER_RPC_PORT)).await?;
        let tasks = Tasks::new();
        tokio::spawn(serve(
            Listener::Other(Box::new(SimulatedListener(listener))),
            Arc::default(),
            crate::peer_service::server_to_server_routes(&server),
            RpcLimits { connections: 0, handshake: TEST_TIMEOUT, anonymous_paths: &[] },
            tasks.clone(),
        ));
        let leading = server.clone();
        let begin = move |term: &Tasks| {
            let (leading, until) = (leading.clone(), term.shutdown().clone());
            let run = move || {
                crate::sessions::expire_sessions_and_lock_delays(leading.clone(), until.clone())
            };
            term.restart("leader.sessions", run);
        };
        tokio::spawn(leader::supervise_leader_tasks(server.clone(), begin, tasks));
        if host_index == 0 && !self.bootstrapped.swap(true, Ordering::Relaxed) {
            let peers: Vec<Peer> = directory.known().iter().map(to_voting_peer).collect();
            server.consensus().bootstrap(&peers).await.unwrap();
        }
        *self.server.lock() = Some(server.clone());
        tokio::spawn(workload(host_index, server.clone()));
        let mut queue = self.queue.lock().await;
        while let Some(job) = queue.recv().await {
            tokio::spawn(job(server.clone()));
        }
        Ok(())
    }
}

/// Creates a data directory, in memory if possible. The simulation does not depend on durability.
fn create_data_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn simulated_peer_directory(directory: &Arc<Servers>) -> PeerDirectory {
    let connections = Arc::new(Connections::over(Arc::new(SimulatedTcp)));
    PeerDirectory { connections, servers: directory.clone(), ..PeerDirectory::none("dc1") }
}

fn to_voting_peer(known: &KnownServer) -> Peer {
    Peer {
        node_id: known.id.clone(),
        node_name: known.name.clone(),
        address: known.address,
        voter: true,
    }
}

impl Simulation {
    /// Starts a cluster, waits for a leader, and schedules random faults up to the time `until`.
    fn start(
        seed: u64,
        until: Duration,
        workload: impl Fn(usize, Arc<Server>) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        let random = SmallRng::seed_from_u64(seed);
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(3600))
            .tick_duration(SIMULATION_TICK)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(30))
            .tcp_capacity(4096)
            .build();
        let workload: SimulationWorkload = Arc::new(workload);
        let (directory, mut hosts) = (Arc::new(Servers::default()), Vec::new());
        for name in ["a", "b", "c"] {
            let (jobs, queue) = mpsc::unbounded_channel();
            hosts.push(Arc::new(SimulatedHost {
                known: KnownServer {
                    datacenter: "dc1".to_owned(),
                    name: name.to_owned(),
                    id: Uuid::new_v5(&Uuid::NAMESPACE_DNS, name.as_bytes()).to_string(),
                    address: (sim.lookup(name), SERVER_RPC_PORT).into(),
                    expect: 0,
                    started: 1,
                },
                data: create_data_dir(),
                bootstrapped: AtomicBool::default(),
                suspended: Arc::default(),
                server: Mutex::default(),
                jobs,
                queue: tokio::sync::Mutex::new(queue),
            }));
        }
        directory.replace(hosts.iter().map(|host| host.known.clone()).collect());
        for (host_index, host) in hosts.iter().enumerate() {
            let (host, directory, workload) = (host.clone(), directory.clone(), workload.clone());
            sim.host(host.known.name.clone(), move || {
                host.clone().run_server(host_index, directory.clone(), workload.clone())
            });
        }
        let mut this = Self { sim, hosts, events: VecDeque::new(), current: None, random };
        this.run_until("all servers know a leader", |this| {
            this.servers().filter(|server| server.known_leader()).count() == 3
        });
        let from = this.now();
        this.events = faults::random_fault_schedule(&mut this.random, from, until);
        this
    }

    fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Returns the running servers.
    fn servers(&self) -> impl Iterator<Item = Arc<Server>> {
        self.hosts.iter().filter_map(|host| host.server())
    }

    /// Returns the index of a random host.
    fn random_host_index(&mut self) -> usize {
        self.random.random_range(0..self.hosts.len())
    }

    /// Applies the fault events that are due and advances the simulation by one tick.
    fn step(&mut self) {
        while self.events.front().is_some_and(|event| event.at <= self.now()) {
            let event = self.events.pop_front().unwrap();
            self.apply_fault_event(event);
        }
        self.sim.step().unwrap();
    }

    fn run_for(&mut self, length: Duration) {
        let end = self.now() + length;
        while self.now() < end {
            self.step();
        }
    }

    fn run_until(&mut self, condition: &str, reached: impl Fn(&Self) -> bool) {
        let limit = self.now() + TEST_TIMEOUT;
        while !reached(self) {
            assert!(self.now() < limit, "timed out waiting until {condition}");
            self.step();
        }
    }

    /// Queues a job on a server. The job starts on the next tick, or after a crashed server
    /// restarts.
    fn queue_job<T, F>(
        &self,
        host_index: usize,
        job: impl FnOnce(Arc<Server>) -> F + Send + 'static,
    ) -> JobHandle<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let handle = Arc::new(Mutex::new(None));
        let slot = handle.clone();
        let job: ServerJob = Box::new(move |server| {
            Box::pin(async move {
                let result = job(server).await;
                *slot.lock() = Some(result);
            })
        });
        assert!(self.hosts[host_index].jobs.send(job).is_ok(), "the queue outlives the server");
        JobHandle(handle)
    }

    /// Submits a command through a server and waits for the result.
    fn submit(&mut self, host_index: usize, command: Command) -> Result<Response, ServerError> {
        let handle =
            self.queue_job(host_index, |server| async move { server.submit(command).await });
        self.wait_for_job(&handle)
    }

    /// Waits for the result of a job.
    fn wait_for_job<T>(&mut self, handle: &JobHandle<T>) -> T {
        let limit = self.now() + TEST_TIMEOUT;
        loop {
            if let Some(result) = handle.take() {
                return result;
            }
            assert!(self.now() < limit, "a job takes too long");
            self.step();
        }
    }
}

impl Simulation {
    /// Retries an idempotent command until it succeeds. A connection broken by a fault can lose a
    /// response even after the fault has ended.
    fn submit_until_applied(&mut self, host_index: usize, command: &Command) {
        let limit = self.now() + TEST_TIMEOUT;
        while self.submit(host_index, command.clone()) != Ok(Response::Applied(true)) {
            assert!(self.now() < limit, "a write does not succeed");
        }
    }
}
