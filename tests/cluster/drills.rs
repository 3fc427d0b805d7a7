//! Fault drills: each drill injects one fault into a mesh that carries 2,000 new connections per
//! second to two instances of a service. Only calls in flight to a killed or partitioned instance
//! may fail.
//!
//! The server, each instance and the client run on separate machines, and `tests/bench/pump.rs`
//! generates the load. A drill ends when both instances respond again. The whole run takes four
//! minutes and needs an idle host, so it is started by `drills.sh`.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpStream},
    process::{Child, Stdio},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use harness::{
    Machine, Network, Process,
    binary::binary,
    fault::{clock, net, process},
    wait::pause,
    within,
};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::json;

const PUMP_BINARY: &str = env!("CARGO_BIN_EXE_pump");
/// The address at which the client's sidecar accepts calls to the upstream service.
const UPSTREAM_ADDRESS: &str = "127.0.0.1:5000";
/// Arguments of the load generator `pump`: mode, address, clients, bytes, calls per second, and 0
/// to run until stdin closes.
const LOAD_ARGUMENTS: [&str; 6] = ["connections", UPSTREAM_ADDRESS, "1000", "64", "2000", "0"];
/// The port of each sidecar's public listener. `ADMIN_PORT` and `METRICS_PORT` listen on loopback
/// only.
const PUBLIC_PORT: u16 = 20000;
const ADMIN_PORT: u16 = 19000;
const METRICS_PORT: u16 = 20200;
/// Names of three sidecar metrics: successful inbound connections, certificate expiry, and whether
/// a server is connected.
const SERVED_CALLS_METRIC: &str =
    r#"lictor_sidecar_connections_closed_total{side="inbound",service="api",result="ok"}"#;
const CERTIFICATE_EXPIRY_METRIC: &str = "lictor_sidecar_certificate_expiry_timestamp_seconds ";
const SERVER_CONNECTED_METRIC: &str = "lictor_sidecar_server_connected ";
/// Timeout of every wait for a condition. It must exceed one minute, because sidecars check the
/// wall clock only once per minute.
const WAIT_TIMEOUT: Duration = Duration::from_secs(80);
/// Time limit for the whole test. After this time, the test fails instead of injecting another
/// fault.
const TEST_TIME_LIMIT: Duration = Duration::from_secs(270);

const TABLE_HEADER: &str = "\
| what happens | calls | failed | lost in flight | p99, ms | longest gap between responses, ms |
|---|---|---|---|---|---|";
const TABLE_FOOTNOTE: &str = "\
Calls are lost in flight when a process is killed or an instance is partitioned. A call that
may have reached an application is never retried on another instance.";

/// The time span in which a fault may break calls that are in flight. Times are in Unix
/// milliseconds.
pub(crate) struct LossWindow {
    from: u128,
    to: u128,
}

/// A function that injects one fault, usually into the first service instance. It returns the time
/// span in which calls in flight may be lost.
type FaultScenario = fn(&mut TestMesh) -> Option<LossWindow>;

const FAULT_SCENARIOS: [(&str, FaultScenario); 11] = [
    ("an instance is restarted, its sidecar first", restart),
    ("an application is killed", kill_application),
    ("a sidecar is killed", kill_sidecar),
    ("nothing reaches an instance, or comes from it, for 8 s", cut_off),
    ("by an instance's clock every certificate has ended", step_clock),
    ("the servers are away for 20 s", stop_server),
    ("every certificate is renewed", renew),
    ("the root is rotated", rotate_root),
    ("the old root is removed", remove_root),
    ("nobody reads the log of the client's sidecar for 8 s", stop_log_reader),
    ("200 downloads stand still beside", stall_readers),
];

#[test]
#[ignore = "takes four minutes and the whole machine: run tests/cluster/drills.sh"]
fn no_call_fails_while_one_of_two_instances_is_disrupted() {
    let mut stage = TestMesh::start();
    let (start, mut all_failed) = (Instant::now(), 0);
    println!("{TABLE_HEADER}");
    for (what, drill) in FAULT_SCENARIOS {
        assert!(start.elapsed() < TEST_TIME_LIMIT, "no time is left for: {what}");
        let CallStats { calls, failed, lost, p99, gap, failures } = stage.run(drill);
        println!("| {what} | {calls} | {failed} | {lost} | {p99:.1} | {gap:.1} |");
        for FailedCall { began, ended, reason } in failures {
            println!("    from {began} to {ended}: {reason}");
        }
        all_failed += failed;
    }
    println!("\n{TABLE_FOOTNOTE}");
    assert_eq!(all_failed, 0, "calls failed; the first failures are listed below each row");
}

/// The results of the calls that were made while one fault was tested.
struct CallStats {
    calls: usize,
    /// Number of failed calls, excluding the calls that were lost in flight and are counted in
    /// `lost`.
    failed: usize,
    lost: usize,
    /// The 99th percentile of the latency. This field and `gap` are in milliseconds.
    p99: f64,
    gap: f64,
    /// Details of the first failed calls.
    failures: Vec<FailedCall>,
}

/// A failed call. Times are in Unix milliseconds.
struct FailedCall {
    began: u128,
    ended: u128,
    reason: String,
}

/// A running process of the load generator `pump`.
struct LoadGenerator(Child);

impl LoadGenerator {
    fn start(client: &Machine) -> Self {
        let mut pump = client.command(PUMP_BINARY);
        pump.args(LOAD_ARGUMENTS)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Self(pump.spawn().unwrap())
    }

    fn end(self) -> CallStats {
        // `wait_with_output` closes stdin, which ends the run.
        let output = self.0.wait_with_output().unwrap();
        let [figures, failures] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        let numbers = figures.split_whitespace().map(|number| number.parse::<f64>().unwrap());
        let [_, millions, _, p99, gap, failed] = numbers.collect::<Vec<_>>()[..] else {
            panic!("the load has failed: {figures}{failures}");
        };
        let failed = failed as usize;
        let calls = (millions * 1e6).round() as usize + failed;
        let failures = failures.lines().filter_map(|line| {
            let mut words = line.splitn(3, ' ');
            let (began, ended) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some(FailedCall { began, ended, reason: words.next()?.to_owned() })
        });
        let failures = failures.collect();
        CallStats { calls, failed, lost: 0, p99: p99 / 1e3, gap: gap / 1e3, failures }
    }
}

fn unix_millis() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()
}

/// A server, two instances of a service, and a client of that service.
struct TestMesh {
    applications: [Process; 2],
    /// The process that reads the log output of the client's sidecar from a pipe.
    reader: Process,
    server: Machine,
    /// The machine of the calling service. It runs a sidecar instead of an agent, so
    /// `Machine::agent` holds the sidecar process. The same is true for the machines in
    /// `instances`.
    client: Machine,
    instances: [Machine; 2],
    _network: Network,
}

impl TestMesh {
    /// Starts all processes and waits until calls reach both instances.
    fn start() -> Self {
        let network = Network::alone();
        let machine = |name, host| network.machine(name, Ipv4Addr::new(10, 0, 0, host));
        let mut server = machine("server", 1);
        let config = json!({
            "server": true, "bootstrap_expect": 1, "bind_addr": "10.0.0.1",
            "client_addr": "0.0.0.0", "connect": {"ca_config": {"leaf_cert_ttl": "1h"}},
        });
        server.write_config("server.json", &config);
        server.start(&[]);
        eventually("a leader", || server.put("/v1/kv/ready", "") == "true");

        let mut client = machine("web", 2);
        let mut instances = [machine("api-1", 3), machine("api-2", 4)];
        let applications = instances.each_ref().map(start_application);
        for instance in &mut instances {
            register_instance(&server, instance);
            instance.agent = Some(start_instance_sidecar(instance));
        }
        assert!(client.sh("mkfifo log.pipe").status.success());
        let mut reader = client.command("sh");
        // Filter out the per-call log lines, which would fill the disk.
        reader.args(["-c", "exec grep --line-buffered -v 'connection closed' < log.pipe"]);
        let reader = Process::start(&mut reader, &client.dir().join("reader.log"));
        let arguments = ["--service", "web", "--upstream", "api:5000"];
        client.agent = Some(start_sidecar(&client, &arguments, "2> log.pipe"));

        let stage = Self { applications, reader, server, client, instances, _network: network };
        for machine in stage.sidecars() {
            let is_ready = || fetch_page(machine, ADMIN_PORT, "/ready").contains(" 200 OK");
            eventually("a sidecar to be ready", is_ready);
        }
        let load = LoadGenerator::start(&stage.client);
        stage.wait_for_both_instances();
        load.end();
        stage
    }

    /// Injects one fault under load, and waits until both service instances respond again.
    fn run(&mut self, drill: FaultScenario) -> CallStats {
        let load = LoadGenerator::start(&self.client);
        self.wait_for_both_instances();
        let killed = drill(self);
        self.wait_for_both_instances();
        let mut stats = load.end();
        if let Some(LossWindow { from, to }) = killed {
            let all = stats.failures.len();
            stats.failures.retain(|call| call.ended < from || call.began > to);
            stats.lost = all - stats.failures.len();
            stats.failed -= stats.lost;
        }
        stats
    }

    /// Waits until each instance has served at least one more call.
    fn wait_for_both_instances(&self) {
        let answered = || {
            let answered =
                |instance| read_metric(instance, SERVED_CALLS_METRIC).unwrap_or_default();
            self.instances.each_ref().map(answered)
        };
        let before = answered();
        eventually("both instances to respond", || {
            answered().iter().zip(before).all(|(now, before)| *now > before)
        });
    }

    /// Returns the machines with sidecars.
    fn sidecars(&self) -> [&Machine; 3] {
        let [one, two] = &self.instances;
        [&self.client, one, two]
    }

    /// Runs `change` and waits until every sidecar has a newer certificate.
    fn expect_certificate_renewal(&self, change: impl FnOnce()) {
        let ends = || {
            self.sidecars()
                .map(|machine| read_metric(machine, CERTIFICATE_EXPIRY_METRIC).unwrap_or_default())
        };
        let before = ends();
        change();
        eventually("every certificate to be renewed", || {
            ends().iter().zip(before).all(|(now, before)| *now > before)
        });
    }

    /// Sets the clocks of all sidecars `seconds` ahead.
    fn set_clocks(&self, seconds: i64) {
        for machine in self.sidecars() {
            clock::set(machine.pid(), seconds).unwrap();
        }
    }
}

/// Waits for a condition, polling slowly because the probes are expensive.
fn eventually(what: &str, holds: impl Fn() -> bool) {
    within(WAIT_TIMEOUT, what, || {
        pause(Duration::from_millis(100));
        holds().then_some(())
    });
}

/// Starts the application of an instance.
fn start_application(instance: &Machine) -> Process {
    let mut command = instance.command(PUMP_BINARY);
    Process::start(command.args(["serve", "127.0.0.1:8080"]), &instance.dir().join("app.log"))
}

/// Registers an instance and its sidecar. The instance ID is the machine's name.
fn register_instance(server: &Machine, instance: &Machine) {
    let address = instance.address().to_string();
    let check = json!({"TCP": format!("{address}:{PUBLIC_PORT}"), "Interval": "1s"});
    let service = json!({
        "ID": instance.name(), "Name": "api", "Address": address, "Port": 8080,
        "Connect": {"SidecarService": {"Port": PUBLIC_PORT, "Check": check}},
    });
    assert_eq!(server.put("/v1/agent/service/register", &service.to_string()), "");
}

/// Starts an instance's sidecar, with an access log of failures only.
fn start_instance_sidecar(instance: &Machine) -> Process {
    let level = "info,lictor_sidecar::access=warn";
    start_sidecar(instance, &["--sidecar-for", instance.name(), "--log-level", level], "")
}

/// Starts a sidecar. `output` is a shell redirection for its log.
fn start_sidecar(machine: &Machine, arguments: &[&str], output: &str) -> Process {
    let mut command = machine.command("sh");
    command.args(["-c", &format!("exec \"$0\" \"$@\" {output}")]).arg(binary("lictor-sidecar"));
    command.args(["--server", "http://10.0.0.1:8500"]).args(arguments);
    command.args(["--admin", &format!("127.0.0.1:{ADMIN_PORT}")]);
    command.args(["--metrics", &format!("127.0.0.1:{METRICS_PORT}")]);
    Process::start(&mut command, &machine.dir().join("sidecar.log"))
}

/// Fetches `path` from a sidecar's loopback port. Returns the response with its headers, or an
/// empty string on failure.
fn fetch_page(machine: &Machine, port: u16, path: &str) -> String {
    let get = || {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        write!(stream, "GET {path} HTTP/1.1\r\nhost: drill\r\nconnection: close\r\n\r\n")?;
        let mut page = String::new();
        stream.read_to_string(&mut page)?;
        Ok::<_, io::Error>(page)
    };
    machine.namespace().inside(get).unwrap_or_default()
}

/// Returns the value of a sidecar's metric, or `None` if the metric is unavailable.
fn read_metric(machine: &Machine, name: &str) -> Option<f64> {
    let page = fetch_page(machine, METRICS_PORT, "/metrics");
    page.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.parse().ok()
}

/// Restarts the first service instance. Its sidecar stops before the application, as under a
/// service manager, so the application has no calls in flight when it stops.
fn restart(stage: &mut TestMesh) -> Option<LossWindow> {
    let (instance, application) = (&mut stage.instances[0], &mut stage.applications[0]);
    assert_eq!(instance.end(Signal::SIGTERM), Some(0));
    application.signal(Signal::SIGTERM);
    application.wait(WAIT_TIMEOUT);
    *application = self::start_application(instance);
    instance.agent = Some(start_instance_sidecar(instance));
    None
}

fn kill_application(stage: &mut TestMesh) -> Option<LossWindow> {
    let from = unix_millis();
    stage.applications[0].kill();
    let to = unix_millis();
    pause(Duration::from_secs(3));
    stage.applications[0] = start_application(&stage.instances[0]);
    Some(LossWindow { from, to })
}

fn kill_sidecar(stage: &mut TestMesh) -> Option<LossWindow> {
    let instance = &mut stage.instances[0];
    let from = unix_millis();
    process::kill(instance).unwrap();
    let to = unix_millis();
    pause(Duration::from_secs(3));
    instance.agent = Some(start_instance_sidecar(instance));
    Some(LossWindow { from, to })
}

/// Partitions the first instance from the client. The server can still reach the instance, so the
/// instance stays in the client's endpoint list.
fn cut_off(stage: &mut TestMesh) -> Option<LossWindow> {
    let (client, instance) = (&stage.client, &stage.instances[0]);
    let from = unix_millis();
    net::partition(&[client], &[instance]).unwrap();
    let to = unix_millis();
    pause(Duration::from_secs(8));
    net::heal(client);
    net::heal(instance);
    Some(LossWindow { from, to })
}

/// Sets the first instance's clock two hours ahead. The instance then rejects all client
/// certificates as expired, while clients still accept the instance's certificate.
fn step_clock(stage: &mut TestMesh) -> Option<LossWindow> {
    let instance = &stage.instances[0];
    clock::set(instance.pid(), 2 * 3600).unwrap();
    eventually("certificates to be refused", || {
        instance.agent.as_ref().unwrap().log().contains("identity_refused")
    });
    pause(Duration::from_secs(3));
    clock::set(instance.pid(), 0).unwrap();
    None
}

fn stop_server(stage: &mut TestMesh) -> Option<LossWindow> {
    process::kill(&mut stage.server).unwrap();
    pause(Duration::from_secs(20));
    stage.server.restart();
    eventually("every sidecar to reconnect to the server", || {
        stage
            .sidecars()
            .iter()
            .all(|machine| read_metric(machine, SERVER_CONNECTED_METRIC) == Some(1.0))
    });
    None
}

/// Triggers certificate renewal by setting the sidecars' clocks fifty minutes ahead. The
/// certificates are valid for one hour.
fn renew(stage: &mut TestMesh) -> Option<LossWindow> {
    stage.expect_certificate_renewal(|| stage.set_clocks(50 * 60));
    stage.set_clocks(0);
    None
}

fn rotate_root(stage: &mut TestMesh) -> Option<LossWindow> {
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let config = json!({
        "Provider": "consul", "Config": {"LeafCertTTL": "1h", "PrivateKey": key},
    });
    stage.expect_certificate_renewal(|| {
        let response = stage.server.put("/v1/connect/ca/configuration", &config.to_string());
        assert_eq!(response, "");
    });
    None
}

fn remove_root(stage: &mut TestMesh) -> Option<LossWindow> {
    let roots = stage.server.get_json("/v1/connect/ca/roots");
    let ids = roots["Roots"].as_array().unwrap().iter().map(|root| root["ID"].as_str().unwrap());
    let old: Vec<&str> = ids.filter(|id| roots["ActiveRootID"] != *id).collect();
    assert_eq!(old.len(), 1, "{roots}");
    let path = format!("/v1/connect/ca/roots/{}", old[0]);
    let removed = stage.server.local().request(Method::DELETE, &path, "").unwrap();
    assert!(removed.status.is_success(), "{}", removed.text());
    pause(Duration::from_secs(3));
    None
}

fn stop_log_reader(stage: &mut TestMesh) -> Option<LossWindow> {
    stage.reader.signal(Signal::SIGSTOP);
    pause(Duration::from_secs(8));
    stage.reader.signal(Signal::SIGCONT);
    eventually("the log to report dropped lines", || {
        stage.reader.log().contains("log lines were dropped")
    });
    None
}

fn stall_readers(stage: &mut TestMesh) -> Option<LossWindow> {
    let mut hold = stage.client.command(PUMP_BINARY);
    hold.args(["hold", UPSTREAM_ADDRESS, "200", "1073741824"]);
    let readers = Process::start(&mut hold, &stage.client.dir().join("readers.log"));
    eventually("200 downloads to have begun", || readers.log().starts_with("200"));
    pause(Duration::from_secs(8));
    None
}
