//! Evaluates the alert on failed requests in a real Prometheus, which scrapes a mock sidecar.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use harness::{Process, fetch, ports, tools, within};
use lictor_api::client::path_and_query;
use serde_json::{Value, json};

use crate::read;

const OK: &str = r#"code="2xx",result="ok""#;
const SERVER_ERROR: &str = r#"code="5xx",result="ok""#;
/// The side, target and further labels of each counter, and its increase per scrape. The name of
/// each target describes its case. A counter with `grpc_status` belongs to the gRPC metric.
const COUNTERS: [(&str, &str, &str, u64); 21] = [
    ("outbound", "healthy", OK, 100_000),
    ("outbound", "healthy", r#"code="4xx",result="ok""#, 10_000),
    ("outbound", "healthy", r#"code="none",result="reset""#, 10_000),
    ("outbound", "healthy", r#"grpc_status="5""#, 10_000),
    ("outbound", "canary", OK, 190),
    ("outbound", "canary", SERVER_ERROR, 10),
    ("outbound", "outage", r#"code="5xx",result="no_endpoints""#, 100),
    ("outbound", "denied", r#"code="4xx",result="denied""#, 100),
    ("outbound", "grpc-error", OK, 200),
    ("outbound", "grpc-error", r#"grpc_status="13""#, 10),
    // The next two targets have 0.8% errors, and would exceed the threshold if they counted twice.
    ("outbound", "rare-http-failure", OK, 9920),
    ("outbound", "rare-http-failure", r#"code="5xx",result="request_timeout""#, 80),
    ("outbound", "rare-grpc-failure", OK, 9920),
    ("outbound", "rare-grpc-failure", r#"code="2xx",result="request_timeout""#, 80),
    ("outbound", "rare-grpc-failure", r#"grpc_status="14""#, 80),
    ("outbound", "retried", OK, 100),
    ("inbound", "retried", OK, 100),
    ("inbound", "retried", SERVER_ERROR, 100),
    ("inbound", "retried", r#"grpc_status="14""#, 100),
    ("outbound", "none", r#"code="4xx",result="bad_request""#, 100),
    ("outbound", "none", r#"grpc_status="13""#, 100),
];
/// The labels of a target whose only request fails, at the second scrape.
const SINGLE_FAILURE: &str = r#"side="outbound",service="api",target="single",code="5xx""#;

fn metrics_page(scrape: u64) -> String {
    let mut page = format!("lictor_sidecar_requests_total{{{SINGLE_FAILURE}}} {}\n", scrape.min(1));
    for (side, target, labels, increase) in COUNTERS {
        let name = if labels.contains("grpc_status") { "grpc_responses" } else { "requests" };
        let labels = format!(r#"side="{side}",service="api",target="{target}",{labels}"#);
        page += &format!("lictor_sidecar_{name}_total{{{labels}}} {}\n", increase * scrape);
    }
    page
}

/// Serves [`metrics_page`] until it is dropped.
struct MockSidecar {
    port: u16,
    is_stopped: Arc<AtomicBool>,
}

impl MockSidecar {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let port = listener.local_addr().expect("the listener has an address").port();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_stopped);
        thread::spawn(move || {
            let streams = listener.incoming().map_while(Result::ok);
            for (stream, scrape) in streams.take_while(|_| !shared.load(Relaxed)).zip(0..) {
                // Prometheus repeats a failed scrape.
                drop(respond(stream, &metrics_page(scrape)));
            }
        });
        Self { port, is_stopped }
    }
}

impl Drop for MockSidecar {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
        // The connection wakes the thread that is blocked in `accept`.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

fn respond(mut stream: TcpStream, body: &str) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(&stream), String::new());
    while reader.read_line(&mut head)? > "\r\n".len() {}
    stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes())
}

fn alert_expression() -> String {
    let groups = read("charts/lictor/monitoring/rules.yaml");
    let groups: Vec<Value> = serde_yaml::from_str(&groups).expect("rules are YAML");
    let mut rules = groups.iter().filter_map(|group| group["rules"].as_array()).flatten();
    let rule = rules.find(|rule| rule["alert"] == "LictorRequestsFail").expect("the alert exists");
    rule["expr"].as_str().expect("an expression").to_owned()
}

#[test]
#[ignore = "needs micromamba and a download of Prometheus"]
fn alert_names_exactly_the_failing_targets() {
    let program = tools::from_conda("prometheus", "2.34.0");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (sidecar, port) = (MockSidecar::start(), ports::free());
    let targets = json!([{"targets": [format!("127.0.0.1:{}", sidecar.port)]}]);
    let job = json!({"job_name": "mock", "scrape_interval": "250ms", "static_configs": targets});
    let config = json!({"scrape_configs": [job]}).to_string();
    std::fs::write(directory.path().join("prometheus.yml"), config).expect("a writable directory");
    let _prometheus = Process::start(
        Command::new(program)
            .current_dir(directory.path())
            .arg(format!("--web.listen-address=127.0.0.1:{port}")),
        &directory.path().join("log"),
    );
    let query = |expression: &str| -> Vec<Value> {
        let path = path_and_query("/api/v1/query", &[("query", expression)]);
        let response = fetch::get(&format!("http://127.0.0.1:{port}{path}"));
        let response: Value = serde_json::from_str(&response).unwrap_or_default();
        response["data"]["result"].as_array().cloned().unwrap_or_default()
    };

    within(Duration::from_secs(30), "four scrapes", || query("sum_over_time(up[5m]) >= 4").pop());
    let alerts = query(&alert_expression());
    let mut failing: Vec<&str> =
        alerts.iter().filter_map(|alert| alert["metric"]["target"].as_str()).collect();
    failing.sort_unstable();
    assert_eq!(failing, ["canary", "denied", "grpc-error", "outage"]);
}
