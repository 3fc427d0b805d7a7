//! Sidecars on a VM: bootstrap files, exposed checks, metrics and the admin port.

use std::{fs, net::UdpSocket, path::PathBuf, process::Command, time::Duration};

use harness::{Agent, Process, binary::binary, eventually, fetch, ports, tools, within};
use serde_json::{Value, json};

use crate::{Web, text};

const TOKEN: &str = "5c1d0e7a-93b4-4f26-8a71-2d6e4b0c9f38";

fn get(port: u16, path: &str) -> String {
    fetch::get(&format!("http://127.0.0.1:{port}{path}"))
}

/// Starts an agent with ACLs, the service `web`, and gRPC over TLS. Writes the CA to `ca.pem`.
fn start_secured_agent(certificates: &tempfile::TempDir, sidecar: &Value) -> Agent {
    for arguments in [["tls", "ca", "create", "-days=1"], ["tls", "cert", "create", "-server"]] {
        let mut command = Command::new(binary("lictor"));
        let output = command.args(arguments).current_dir(certificates).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
    }
    let file = |name: &str| certificates.path().join(name);
    fs::copy(file("consul-agent-ca.pem"), file("ca.pem")).unwrap();
    let tokens = json!({ "initial_management": TOKEN, "agent": TOKEN, "config_file_service_registration": TOKEN });
    let agent = Agent::dev(json!({
        "acl": { "enabled": true, "default_policy": "deny", "tokens": tokens },
        "tls": { "grpc": {
            "cert_file": file("dc1-server-consul-0.pem"), "key_file": file("dc1-server-consul-0-key.pem"),
        } },
        "service": { "name": "web", "port": 1, "connect": { "sidecar_service": sidecar } },
    }));
    // A ready agent may not have created its management token or synced its services yet.
    within(Duration::from_secs(60), "the sidecar to be in the catalog", || {
        let services = agent.cli(&["catalog", "services", "-token", TOKEN]);
        text(&services).contains("web-sidecar-proxy").then_some(())
    });
    agent
}

fn write_bootstrap_file(agent: &Agent, flags: &[&str]) -> PathBuf {
    let command = ["connect", "envoy", "-bootstrap", "-sidecar-for", "web", "-token", TOKEN];
    let path = agent.dir().join("bootstrap.json");
    fs::write(&path, agent.cli_stdout(&[&command, flags].concat())).unwrap();
    path
}

/// Returns a proxy `Config` with every bootstrap key except `envoy_stats_config_json`, which would
/// replace the tags.
fn config_with_bootstrap_keys() -> Value {
    let address =
        |port: u16| json!({ "socket_address": { "address": "127.0.0.1", "port_value": port } });
    let extension = |type_name: &str, mut config: Value| {
        config["@type"] = json!(format!("type.googleapis.com/envoy.{type_name}"));
        json!({ "name": type_name, "typed_config": config })
    };
    let cluster = |name: &str| json!({ "name": name, "connect_timeout": "1s" });
    let proxy = json!({ "stat_prefix": "extra", "cluster": "other" });
    let proxy = extension("extensions.filters.network.tcp_proxy.v3.TcpProxy", proxy);
    let listener = json!({ "address": address(9105), "filter_chains": [{ "filters": [proxy] }] });
    let sink = extension("config.metrics.v3.StatsdSink", json!({ "address": address(8126) }));
    let zipkin = json!({
        "collector_cluster": "zipkin",
        "collector_endpoint": "/api/v2/spans",
        "collector_endpoint_version": "HTTP_JSON",
    });
    let tracing = json!({ "http": extension("config.trace.v3.ZipkinConfig", zipkin) });
    json!({
        "envoy_statsd_url": "udp://127.0.0.1:8125",
        "envoy_dogstatsd_url": "unix:///run/dogstatsd.sock",
        "envoy_extra_stats_sinks_json": sink.to_string(),
        "envoy_stats_tags": ["team=shop", "canary"],
        "envoy_stats_flush_interval": "10s",
        "envoy_prometheus_bind_addr": "127.0.0.1:9102",
        "envoy_stats_bind_addr": "127.0.0.1:9103",
        "envoy_ready_bind_addr": "127.0.0.1:9104",
        "envoy_extra_static_clusters_json": format!("{}, {}", cluster("zipkin"), cluster("other")),
        "envoy_extra_static_listeners_json": listener.to_string(),
        "envoy_tracing_json": tracing.to_string(),
    })
}

fn write_proxy_defaults(agent: &Agent, config: &Value) {
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config });
    let path = agent.dir().join("proxy-defaults.json");
    fs::write(&path, entry.to_string()).unwrap();
    agent.cli_stdout(&["config", "write", "-token", TOKEN, path.to_str().unwrap()]);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn envoy_accepts_bootstrap_file() {
    let certificates = tempfile::tempdir().unwrap();
    let sidecar = json!({ "proxy": { "config": config_with_bootstrap_keys() } });
    let agent = start_secured_agent(&certificates, &sidecar);
    let validate = |flags: &[&str]| {
        let file = write_bootstrap_file(&agent, flags);
        let mut envoy = Command::new(tools::envoy());
        let output = envoy.args(["--mode", "validate", "-c"]).arg(&file).output().unwrap();
        assert!(output.status.success(), "{flags:?}: {}", text(&output));
        fs::read_to_string(file).unwrap()
    };
    let flag =
        |name: &str, file: &str| format!("-{name}={}", certificates.path().join(file).display());
    let certificate = flag("prometheus-cert-file", "dc1-server-consul-0.pem");
    let key = flag("prometheus-key-file", "dc1-server-consul-0-key.pem");
    let ca = flag("grpc-ca-file", "ca.pem");
    let socket = "-grpc-addr=unix://alloc/tmp/consul_grpc.sock";
    for flags in [
        &[][..],
        &[socket, "-admin-bind=127.0.0.2:19001", "-address=127.0.0.1:19101"],
        &[socket, &ca],
        &["-grpc-addr=https://localhost:8503", &ca],
        &["-grpc-addr=https://[::1]:8503", &ca],
        &[certificate.as_str(), &key, &flag("prometheus-ca-file", "ca.pem")],
        &[certificate.as_str(), &key, &flag("prometheus-ca-path", "")],
        &["-prometheus-backend-port=20100", &flag("admin-access-log-path", "admin.log")],
    ] {
        assert!(validate(flags).contains("ZipkinConfig"));
    }
    let stats_config = json!({ "stats_matcher": { "reject_all": false } });
    write_proxy_defaults(&agent, &json!({ "envoy_stats_config_json": stats_config.to_string() }));
    assert!(validate(&[]).contains("stats_matcher"));
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn connect_envoy_publishes_metrics_and_hides_the_token() {
    let [admin, metrics, public] = [(); 3].map(|()| ports::free());
    let (certificates, envoy) = (tempfile::tempdir().unwrap(), tools::envoy());
    let dogstatsd = UdpSocket::bind("127.0.0.1:0").unwrap();
    let config = json!({ "bind_address": "127.0.0.1", "envoy_stats_tags": ["team=shop"] });
    let sidecar = json!({ "port": public, "proxy": { "config": config } });
    let agent = start_secured_agent(&certificates, &sidecar);
    let defaults = json!({
        "envoy_prometheus_bind_addr": format!("127.0.0.1:{metrics}"),
        "envoy_dogstatsd_url": "$DOGSTATSD_URL",
        "envoy_stats_flush_interval": "100ms",
        "envoy_stats_tags": ["team=overridden"],
    });
    write_proxy_defaults(&agent, &defaults);

    let mut command = Command::new(binary("lictor"));
    command.args(["connect", "envoy", "-sidecar-for", "web", "-http-addr", &agent.url("")]);
    command.args(["-token", TOKEN, "-enable-config-gen-logging", "-envoy-binary"]).arg(&envoy);
    command.arg(format!("-admin-bind=127.0.0.1:{admin}")).args(["--", "--concurrency", "1"]);
    command.env("DOGSTATSD_URL", format!("udp://{}", dogstatsd.local_addr().unwrap()));
    let process = Process::start(&mut command, &agent.dir().join("envoy.log"));
    let scraped = within(Duration::from_secs(30), "Envoy to serve metrics", || {
        Some(get(metrics, "/metrics")).filter(|body| body.contains("envoy_server_live"))
    });
    for label in [
        r#"team="shop""#,
        r#"local_cluster="web""#,
        r#"consul_source_service="web""#,
        r#"consul_source_datacenter="dc1""#,
    ] {
        assert!(scraped.contains(label), "{label} is missing");
    }
    assert!(get(admin, "/server_info").contains("version"));
    for path in ["/server_info", "/metrics/../server_info", "/metrics/%2e%2e/server_info", "/"] {
        assert_eq!(get(metrics, path), "", "{path}");
    }

    let mut datagram = [0; 2048];
    dogstatsd.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let length = dogstatsd.recv(&mut datagram).unwrap();
    assert!(String::from_utf8_lossy(&datagram[..length]).contains("team:shop"));

    let arguments = fs::read_to_string(format!("/proc/{}/cmdline", process.id())).unwrap();
    assert!(arguments.contains("--config-path") && !arguments.contains(TOKEN), "{arguments}");
    assert!(!process.log().contains(TOKEN));
}

#[test]
fn sidecar_starts_from_bootstrap_file_without_logging_token() {
    let (certificates, admin, metrics) =
        (tempfile::tempdir().unwrap(), ports::free(), ports::free());
    let config = json!({ "envoy_prometheus_bind_addr": format!("127.0.0.1:{metrics}"), "envoy_stats_tags": ["a=b"] });
    let agent = start_secured_agent(&certificates, &json!({ "proxy": { "config": config } }));
    let file = write_bootstrap_file(
        &agent,
        &[
            &format!("-grpc-addr=https://localhost:{}", agent.ports.grpc_tls),
            &format!("-grpc-ca-file={}", certificates.path().join("ca.pem").display()),
            &format!("-admin-bind=127.0.0.1:{admin}"),
        ],
    );
    let mut command = Command::new(binary("lictor-sidecar"));
    command.arg("-c").arg(file).args([
        "-l",
        "trace",
        "--concurrency",
        "1",
        "--disable-hot-restart",
    ]);
    let sidecar = Process::start(&mut command, &agent.dir().join("sidecar.log"));
    eventually("the sidecar to be ready", || (get(admin, "/ready") == "ready").then_some(()));
    assert!(get(metrics, "/metrics").contains("lictor_sidecar_server_connected 1"));
    assert!(!sidecar.log().contains(TOKEN) && !agent.process.log().contains(TOKEN));
    assert!(!agent.process.log().contains("envoy_"), "{}", agent.process.log());
}

#[test]
fn sidecar_reads_token_from_environment_or_exits() {
    let (certificates, admin) = (tempfile::tempdir().unwrap(), ports::free());
    let agent = start_secured_agent(&certificates, &json!({}));
    let start = |token: &str| {
        let mut command = Command::new(binary("lictor-sidecar"));
        command.args(["--sidecar-for", "web", "--server", &agent.url("")]);
        command.arg(format!("--admin=127.0.0.1:{admin}")).env("CONSUL_HTTP_TOKEN", token);
        Process::start(&mut command, &agent.dir().join("sidecar.log"))
    };
    assert_eq!(start("").wait(Duration::from_secs(20)).code(), Some(1));
    let _sidecar = start(TOKEN);
    eventually("the sidecar to be ready", || (get(admin, "/ready") == "ready").then_some(()));
}

#[test]
fn invalid_bootstrap_file_gives_one_line_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("envoy_bootstrap.json");
    for (content, expected) in
        [(None, "such file"), (Some("{"), "not JSON"), (Some("{}"), "node.id")]
    {
        if let Some(content) = content {
            fs::write(&file, content).unwrap();
        }
        let output = Command::new(binary("lictor-sidecar")).arg("-c").arg(&file).output().unwrap();
        let message = text(&output);
        assert_eq!((output.status.code(), message.lines().count()), (Some(1), 1), "{message}");
        assert!(
            message.contains("envoy_bootstrap.json") && message.contains(expected),
            "{message}"
        );
    }
}

#[test]
fn connect_proxy_serves_exposed_checks_metrics_and_readiness() {
    let [exposed, admin, metrics] = [(); 3].map(|()| ports::free());
    let agent =
        Agent::dev(json!({ "ports": { "expose_min_port": exposed, "expose_max_port": exposed } }));
    let web = Web::start(agent.dir(), "web", &[]);
    let service = json!({
        "Name": "web", "Port": web.port,
        "Check": { "HTTP": format!("{}healthz", web.url()), "Interval": "1s" },
        "Connect": { "SidecarService": { "Proxy": { "Expose": { "Checks": true } } } },
    });
    assert_eq!(agent.put("/v1/agent/service/register", &service.to_string()), "");
    let check = || agent.get_json("/v1/health/checks/web")[0].clone();
    eventually("the check to fail without its proxy", || {
        check()["Output"].as_str()?.contains(&format!(":{exposed}")).then_some(())
    });
    assert_eq!(
        (&check()["Status"], &check()["ExposedPort"]),
        (&json!("critical"), &json!(exposed))
    );

    let mut command = Command::new(binary("lictor"));
    command.args(["connect", "proxy", "-sidecar-for", "web", "-http-addr", &agent.url("")]);
    command.args([format!("-admin-bind=:{admin}"), format!("-metrics-bind=localhost:{metrics}")]);
    let _proxy = Process::start(&mut command, &agent.dir().join("proxy.log"));
    agent.wait_for_passing("web", 1);
    assert_eq!([get(exposed, "/healthz"), get(exposed, "/")], ["ok", "not found"]);
    eventually("the proxy to be ready", || (get(admin, "/ready") == "ready").then_some(()));
    assert!(get(metrics, "/metrics").contains("lictor_sidecar_server_connected 1"));
}
