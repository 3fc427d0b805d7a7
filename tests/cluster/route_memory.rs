//! Compares the estimates for routes on Kubernetes Services with the memory of a real sidecar.
//!
//! The test plays the operator. Its sidecar is transparent, and may call only the service `api`.

use std::{
    fs,
    net::{Ipv4Addr, TcpStream},
    process::Command,
    sync::Arc,
};

use harness::{Agent, Process, binary::binary, eventually, ports, usage::memory_kib};
use lictor_api::{
    mesh::v1,
    types::{
        gateway_api::{
            BackendReference, Encoded, GATEWAY_RECORDS_PATH, ObjectName, Record, RecordChanges,
            RecordKey, RecordKind, RecordUpdate, RouteRecord, RouteRule, ServiceParent,
        },
        kubernetes::PortProtocol,
        route_memory::{ENDPOINT_BYTES, MAX_NAMESPACE_ROUTE_BYTES, OpenRouteLimit},
    },
};
use serde_json::{Value, json};

use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime};

use crate::pod_api_server::{self, NAMESPACE, POD_NAME};

const CLUSTER: &str = "east";
const TOKEN: &str = "6e3c1a52-7b0d-4f69-9d38-2c54f1a7b8e0";

struct Cluster {
    agent: Agent,
    /// Runs the API server.
    _runtime: Runtime,
    pod_files: TempDir,
    addresses: u32,
}

fn object(namespace: &str, name: impl ToString) -> ObjectName {
    ObjectName { namespace: namespace.to_owned(), name: name.to_string() }
}

/// Returns a route on the first `ports` of a Service. Without backends, it redirects. With
/// several rules, each has a long match.
fn route(parent: &ObjectName, ports: u16, rules: usize, backends: &[ObjectName]) -> RouteRecord {
    let backend = |it: &ObjectName| BackendReference {
        tls: None,
        service: it.clone(),
        port: 1,
        protocol: PortProtocol::Http,
    };
    let backends = Vec::from_iter(backends.iter().map(backend));
    let split =
        |it: &BackendReference| v1::GatewaySplit { backend: it.id(), weight: 1, ..<_>::default() };
    let rule = |number: usize| {
        let text = if rules > 1 { "a".repeat(500) } else { String::new() };
        let comparison = Some(v1::text_match::Comparison::Regex(format!("/{number}/{text}.+")));
        let path = Some(v1::TextMatch { comparison, ignore_case: false });
        let actions = v1::GatewayRoute {
            name: format!("{}.{}/{number}", parent.name, parent.namespace),
            redirect: backends.is_empty().then(v1::Redirect::default),
            splits: backends.iter().map(split).collect(),
            ..<_>::default()
        };
        let matches = vec![Encoded(v1::HttpMatch { path, ..<_>::default() })];
        RouteRule { matches, actions: Encoded(actions), ..<_>::default() }
    };
    RouteRecord {
        rules: (0..rules).map(rule).collect(),
        services: (1..=ports).map(|port| ServiceParent { service: parent.clone(), port }).collect(),
        backends,
        ..RouteRecord::default()
    }
}

impl Cluster {
    fn start() -> Self {
        let (runtime, pod_files) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let mut config = pod_api_server::server_settings(listener.local_addr().unwrap());
        let tokens = json!({ "initial_management": TOKEN, "default": TOKEN });
        config["acl"] = json!({ "enabled": true, "default_policy": "deny", "tokens": tokens });
        config["log_level"] = "info".into();
        let roots = pod_files.path().join("roots.pem");
        runtime.spawn(pod_api_server::serve(listener, roots.clone()));
        fs::write(pod_files.path().join("token"), pod_api_server::token()).unwrap();
        let cluster =
            Self { agent: Agent::dev(config), _runtime: runtime, pod_files, addresses: 0 };
        let sources = json!([{ "Name": POD_NAME, "Action": "allow" }]);
        let intentions = json!({ "Kind": "service-intentions", "Name": "api", "Sources": sources });
        cluster.put("/v1/config", &intentions);
        cluster.put(&format!("/v1/internal/claims/{POD_NAME}"), &json!({ "Namespace": NAMESPACE }));
        eventually("the published roots", || roots.exists().then_some(()));
        cluster
    }

    #[track_caller]
    fn put(&self, path: &str, body: &Value) {
        let response = self.agent.put(path, &body.to_string());
        assert!(
            matches!(response.trim(), "" | "true") || response.starts_with('{'),
            "{path}: {response}"
        );
    }

    fn next_address(&mut self) -> Ipv4Addr {
        self.addresses += 1;
        Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits() + self.addresses)
    }

    /// `pods` has the mesh service of each endpoint, or `None` for one without a sidecar.
    fn add_service(&mut self, name: &ObjectName, ports: u16, pods: &[Option<&str>]) {
        let endpoints = Vec::from_iter(pods.iter().map(|service| {
            let address = self.next_address();
            let proxy = |it| json!({ "Service": it, "Address": address, "Port": 20000, "DefaultPort": 80 });
            json!({ "Address": address, "State": "ready", "Proxies": Vec::from_iter(service.map(proxy)) })
        }));
        let route = json!({
            "Namespace": name.namespace, "Name": name.name, "ClusterIPs": [self.next_address()],
            "Ports": Value::from_iter((1..=ports).map(|it| json!({ "Name": format!("p{it}"), "Port": it }))),
            "Slices": [{ "Name": "1", "Ports": [{ "Name": "p1", "Port": 80 }], "Endpoints": endpoints }],
        });
        let changes = json!({ "Cluster": CLUSTER, "Updated": [{ "Route": route }] });
        self.put("/v1/internal/service-routes", &changes);
    }

    fn add_route(&self, route: RouteRecord) {
        let key =
            RecordKey { kind: RecordKind::HttpRoute, name: route.services[0].service.clone() };
        let record = Arc::new(Record::Route(route));
        let updated = vec![RecordUpdate { key, digest: "1".to_owned(), record }];
        let changes = RecordChanges { cluster: CLUSTER.to_owned(), updated, removed: Vec::new() };
        self.put(GATEWAY_RECORDS_PATH, &json!(changes));
    }

    /// Registers the pod's proxy with a new port for redirected connections, and returns that port.
    fn register_pod(&self, public_port: u16) -> u16 {
        let redirected = ports::free();
        let proxy = json!({
            "Kind": "connect-proxy", "Service": format!("{POD_NAME}-sidecar-proxy"), "Port": public_port,
            "Meta": {
                "managed-by": "lictor-operator", "pod-uid": POD_NAME, "pod-name": POD_NAME,
                "k8s-namespace": NAMESPACE, "k8s-cluster": CLUSTER,
            },
            "Proxy": {
                "DestinationServiceName": POD_NAME, "Mode": "transparent",
                "TransparentProxy": { "OutboundListenerPort": redirected },
                "Config": { "lictor_pod": { "transparent": true } },
            },
        });
        let node_meta = json!({ "synthetic-node": "true", "k8s-cluster": CLUSTER });
        let request = json!({ "Node": "worker", "Address": "127.0.0.1", "NodeMeta": node_meta, "Service": proxy });
        self.put("/v1/catalog/register", &request);
        redirected
    }

    /// Returns the peak memory of a new sidecar that receives its configuration twice. A pod keeps
    /// the state file in memory, and writes a new one before it removes the old one.
    fn measure_peak_bytes(&self) -> usize {
        let (directory, public_port) = (tempfile::tempdir().unwrap(), ports::free());
        let [annotations, state, log] =
            ["annotations", "state", "log"].map(|it| directory.path().join(it));
        fs::write(&annotations, "").unwrap();
        fs::create_dir(&state).unwrap();
        let wait_for_port = |port| {
            eventually("the new port", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok());
        };
        let first = self.register_pod(public_port);
        let mut command = Command::new(binary("lictor-sidecar"));
        command.arg(format!("--server=https://127.0.0.1:{}", self.agent.ports.grpc_tls));
        command.args(["--server-name=server.dc1.consul", "--memory-mib=64", "--service", POD_NAME]);
        command.arg("--roots-file").arg(self.pod_files.path().join("roots.pem"));
        command.arg("--token-file").arg(self.pod_files.path().join("token"));
        command.arg("--state-dir").arg(&state).arg("--annotations-file").arg(&annotations);
        let sidecar = Process::start(&mut command, &log);
        wait_for_port(first);
        // New upstreams make the sidecar open a new stream.
        let upstreams = format!("lictor.dev/connect-service-upstreams=\"api:{}\"", ports::free());
        fs::write(&annotations, upstreams).unwrap();
        let count_streams = || sidecar.log().matches("configuration stream open").count();
        eventually("a second stream", || (count_streams() == 2).then_some(()));
        wait_for_port(self.register_pod(public_port));
        let saved = eventually("the saved state", || {
            let files = fs::read_dir(&state).unwrap().flatten();
            files.filter_map(|it| Some(it.metadata().ok()?.len())).max().filter(|it| *it > 512)
        });
        let [peak, code] = ["VmHWM", "RssFile"].map(|it| memory_kib(sidecar.id(), it).unwrap());
        usize::try_from(((peak - code) << 10) + 2 * saved).unwrap()
    }

    /// Adds `routes`, and checks that a sidecar then needs at most `limit` more bytes.
    #[track_caller]
    fn assert_growth(&self, routes: Vec<RouteRecord>, limit: usize) {
        let before = self.measure_peak_bytes();
        routes.into_iter().for_each(|route| self.add_route(route));
        let growth = self.measure_peak_bytes().saturating_sub(before);
        assert!(growth <= limit, "the sidecar has grown by {growth} bytes, above {limit}");
        // Smaller growth would mean that the routes have not arrived, or that the limit is too strict.
        assert!(growth >= limit / 8, "the sidecar has grown by only {growth} of {limit} bytes");
    }
}

/// `shape` has the ports, rules and backends of each route.
fn check_callable_routes(count: usize, (ports, rules, backends): (u16, usize, usize)) {
    let mut cluster = Cluster::start();
    let routes = Vec::from_iter((0..count).map(|number| {
        let parent = object("shop", number);
        let backends =
            Vec::from_iter((0..backends).map(|it| object("shop", format!("{number}-{it}"))));
        cluster.add_service(&parent, ports, &[]);
        backends.iter().for_each(|it| cluster.add_service(it, 1, &[Some("api")]));
        route(&parent, ports, rules, &backends)
    }));
    let estimate: usize = routes.iter().map(RouteRecord::bytes_in_sidecar).sum();
    assert!(estimate <= MAX_NAMESPACE_ROUTE_BYTES, "{estimate}");
    cluster.assert_growth(routes, estimate + count * backends * ENDPOINT_BYTES);
}

#[test]
fn estimate_covers_canaries() {
    check_callable_routes(400, (1, 1, 2));
}

#[test]
fn estimate_covers_many_ports() {
    check_callable_routes(30, (50, 1, 1));
}

#[test]
fn estimate_covers_large_rules() {
    check_callable_routes(16, (10, 16, 1));
}

/// Each of eight namespaces attaches far more than its limit.
fn check_open_routes(services: usize, ports: u16, endpoints: usize) -> Cluster {
    let (mut cluster, mut routes) = (Cluster::start(), Vec::new());
    for number in 0..8 * services {
        let parent = object(&format!("team-{}", number % 8), number);
        cluster.add_service(&parent, ports, &vec![None; endpoints]);
        let backends = Vec::from_iter((endpoints > 0).then(|| parent.clone()));
        routes.push(route(&parent, ports, 1, &backends));
    }
    cluster.assert_growth(routes, OpenRouteLimit::Cluster.bytes());
    cluster
}

#[test]
fn redirects_of_other_namespaces_stay_within_the_limit() {
    let cluster = check_open_routes(25, 50, 0);
    let expected =
        ["HTTPRoute team-", "pods in other namespaces ignore the route", "more routes exceed"];
    let report = String::from_utf8(cluster.agent.cli(&["doctor"]).stdout).unwrap();
    assert!(expected.iter().all(|part| report.contains(part)), "{report}");
}

#[test]
fn endpoints_of_other_namespaces_stay_within_the_limit() {
    check_open_routes(20, 1, 300);
}
