//! Nomad's Connect jobs on a real Nomad, with `lictor-sidecar` or Envoy.

mod host;

use std::path::Path;

use harness::{Network, binary::binary, tools};
use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use serde_json::{Value, json};

use host::{ADDRESS, Host};

const NANOS_PER_SECOND: u64 = 1_000_000_000;
const NOBODY_USER_ID: &str = "65534";

/// Returns a Nomad task group in bridge mode whose application listens only on loopback. The
/// application responds with `prefix`, followed by the responses that it fetches from `urls`.
fn task_group(host: &Host, name: &str, prefix: &str, urls: &[&str], proxy: &Value) -> Value {
    let mut arguments = ["demo", "app", "-listen=127.0.0.1:8080", "-prefix", prefix].to_vec();
    arguments.extend(urls.iter().flat_map(|url| ["-upstream", url]));
    let sidecar = sidecar_task(&host.machine.dir().join("bin/lictor-sidecar"));
    json!({
        "Name": name,
        "Networks": [{ "Mode": "bridge" }],
        "Services": [{
            "Name": name,
            "PortLabel": "8080",
            "Connect": { "SidecarService": { "Proxy": proxy }, "SidecarTask": sidecar },
        }],
        "Tasks": [{
            "Name": "app",
            "Driver": "raw_exec",
            "Config": { "command": binary("lictor"), "args": arguments },
        }],
    })
}

/// Returns a Nomad sidecar task that runs `program` with the arguments and the working directory
/// that Nomad gives to an Envoy container.
fn sidecar_task(program: &Path) -> Value {
    let arguments = json!([
        "-c",
        "cd \"$NOMAD_ALLOC_DIR/..\" && exec \"$0\" \"$@\"",
        program,
        "-c",
        "${NOMAD_SECRETS_DIR}/envoy_bootstrap.json",
        "-l",
        "${meta.connect.log_level}",
        "--concurrency",
        "${meta.connect.proxy_concurrency}",
        "--disable-hot-restart",
    ]);
    json!({ "Driver": "raw_exec", "ShutdownDelay": 0, "Config": { "command": "/bin/sh", "args": arguments } })
}

fn upstreams(list: &[(&str, u16)]) -> Value {
    let upstream =
        |&(name, port): &(&str, u16)| json!({ "DestinationName": name, "LocalBindPort": port });
    json!({ "Upstreams": list.iter().map(upstream).collect::<Value>() })
}

/// Makes the application of a Nomad task group listen on every address, and maps it to port 8080 of
/// the host.
fn publish_port(group: &mut Value) {
    group["Networks"][0]["ReservedPorts"] = json!([{ "Label": "http", "Value": 8080, "To": 8080 }]);
    group["Tasks"][0]["Config"]["args"][2] = json!("-listen=0.0.0.0:8080");
}

/// Returns a shell command that fetches the published application's page, or prints `failed`.
fn fetch_front_page_command() -> String {
    format!("curl -sf -m 8 http://{ADDRESS}:8080/ || echo failed")
}

fn exposed_check() -> Value {
    json!([{
        "Name": "alive", "Type": "http", "Path": "/healthz", "Expose": true,
        "Interval": NANOS_PER_SECOND, "Timeout": NANOS_PER_SECOND,
    }])
}

fn wait_for_sidecar(host: &Host, service: &str) {
    host.wait_for(&Host::query(&format!("health/connect/{service}?passing"), "length"), "1");
}

#[test]
fn tutorial_services_work_with_acls_and_workload_identity() {
    let network = Network::new();
    let host = Host::start(&network, true);
    let (first, second) = ("http://127.0.0.1:5000", "http://127.0.0.1:5001");
    let mut front = task_group(
        &host,
        "front",
        "",
        &[first, second],
        &upstreams(&[("hashi", 5000), ("corp", 5001)]),
    );
    publish_port(&mut front);
    host.submit(&[
        front,
        task_group(&host, "hashi", "Hashi", &[], &json!({})),
        task_group(&host, "corp", "Corp ", &[first], &upstreams(&[("japan", 5000)])),
        task_group(&host, "japan", "Japan", &[], &json!({})),
    ]);
    for service in ["front", "hashi", "corp", "japan"] {
        wait_for_sidecar(&host, service);
    }
    let logins = Host::query(
        "acl/tokens",
        "[.[] | select(.AuthMethod) | .ServiceIdentities[]?.ServiceName] | sort",
    );
    host.wait_for(&logins, r#"["corp","front","hashi","japan"]"#);
    assert_eq!(
        host.run(&fetch_front_page_command()),
        "failed",
        "no intention allows a connection yet"
    );
    for pair in ["front hashi", "front corp", "corp japan"] {
        host.must(&format!("consul intention create {pair}"));
    }
    host.wait_for(&fetch_front_page_command(), "HashiCorp Japan");
    host.must("consul intention create -replace -deny corp japan");
    host.wait_for(&fetch_front_page_command(), "failed");

    let tokens = host.run(&Host::query("acl/tokens", ".[] | select(.AuthMethod) | .SecretID"));
    assert_eq!(tokens.lines().map(str::len).collect::<Vec<_>>(), [36; 4], "one token per service");
    let logs = host.run("cat nomad/alloc/*/alloc/logs/connect-proxy-*.stderr.0 agent-1.log");
    assert!(logs.contains("certificate_ms"), "the sidecars' logs were read: {logs}");
    assert!(tokens.lines().all(|token| !logs.contains(token)), "a log contains a token");
    assert!(!host.machine.log().contains("envoy_stats_tags"), "{}", host.machine.log());
    host.must("$NOMAD job stop -detach mesh");
    host.wait_for("consul catalog services | grep -v -e nomad -e consul", "");
    host.wait_for(&logins, "[]");
}

#[test]
fn exposed_check_passes_and_exposes_no_other_path() {
    let network = Network::new();
    let host = Host::start(&network, false);
    let mut api = task_group(&host, "api", "secret", &[], &json!({}));
    api["Services"][0]["Checks"] = exposed_check();
    host.submit(&[api]);
    host.wait_for(&Host::query("health/checks/api", "map(.Status)"), r#"["passing"]"#);
    let port = host
        .run(&Host::query("catalog/connect/api", ".[0].ServiceProxy.Expose.Paths[0].ListenerPort"));
    assert_eq!(host.run(&format!("curl -s http://{ADDRESS}:{port}/healthz")), "ok");
    assert_eq!(host.run(&format!("curl -s http://{ADDRESS}:{port}/")), "not found");
}

#[test]
fn transparent_job_reaches_virtual_name() {
    let network = Network::new();
    let host = Host::start(&network, false);
    check_transparent_job(&host, "lictor-sidecar");
}

#[test]
fn envoy_runs_a_transparent_job_with_an_exposed_check() {
    let envoy = tools::envoy();
    let network = Network::new();
    let host = Host::start(&network, false);
    // The sidecar's user may not read the cache.
    std::fs::copy(envoy, host.machine.dir().join("bin/envoy")).unwrap();
    check_transparent_job(&host, "envoy");
    let versions = Host::query("agent/self", ".xDS.SupportedProxies.envoy[0]");
    assert_eq!(host.run(&versions), SUPPORTED_ENVOY_VERSIONS[0]);
}

#[test]
fn envoy_sends_an_ip_destination_through_its_gateway() {
    let envoy = tools::envoy();
    let network = Network::new();
    let host = Host::start(&network, false);
    let program = host.machine.dir().join("bin/envoy");
    std::fs::copy(envoy, &program).unwrap();
    let destination = json!({ "Addresses": [ADDRESS], "Port": 8081 });
    let entry = json!({ "Kind": "service-defaults", "Name": "legacy", "Destination": destination });
    host.must(&format!("echo '{entry}' | consul config write -"));
    let mut legacy = task_group(&host, "legacy", "Legacy", &[], &json!({}));
    (legacy["Services"], legacy["Networks"]) = (json!([]), json!([]));
    legacy["Tasks"][0]["Config"]["args"][2] = json!("-listen=0.0.0.0:8081");
    let front = transparent_front(&host, &program, &format!("http://{ADDRESS}:8081"));
    let terminating = json!({ "Terminating": { "Services": [{ "Name": "legacy" }] } });
    host.submit(&[legacy, front, gateway_group(&host, "egress", None, terminating)]);
    for (action, expected) in
        [("allow", "Hello Legacy"), ("deny", "failed"), ("allow", "Hello Legacy")]
    {
        host.must(&format!("consul intention create -replace -{action} front legacy"));
        host.wait_for(&fetch_front_page_command(), expected);
    }
}

fn transparent_front(host: &Host, program: &Path, url: &str) -> Value {
    let transparent =
        json!({ "TransparentProxy": { "UID": NOBODY_USER_ID, "ExcludeInboundPorts": ["http"] } });
    let mut front = task_group(host, "front", "Hello ", &[url], &transparent);
    publish_port(&mut front);
    front["Services"][0]["Connect"]["SidecarTask"] = sidecar_task(program);
    front["Services"][0]["Connect"]["SidecarTask"]["User"] = json!("nobody");
    front
}

/// `japan` gets traffic only while its exposed check passes.
fn check_transparent_job(host: &Host, program: &str) {
    let program = host.machine.dir().join("bin").join(program);
    let mut japan = task_group(host, "japan", "Japan", &[], &json!({}));
    japan["Services"][0]["Connect"]["SidecarTask"] = sidecar_task(&program);
    japan["Services"][0]["Checks"] = exposed_check();
    let front = transparent_front(host, &program, "http://japan.virtual.consul:80");
    host.submit(&[front, japan]);
    host.wait_for(&fetch_front_page_command(), "Hello Japan");
    host.must("consul intention create -deny front japan");
    host.wait_for(&fetch_front_page_command(), "failed");
}

/// Returns a Nomad task group in bridge mode that runs only a gateway. `gateway` is the `gateway`
/// block. `port` is published on the host and registered as the service's port.
fn gateway_group(host: &Host, name: &str, port: Option<u16>, mut gateway: Value) -> Value {
    gateway["Proxy"] = json!({});
    let sidecar = sidecar_task(&host.machine.dir().join("bin/lictor-sidecar"));
    let mut group = json!({
        "Name": name,
        "Networks": [{ "Mode": "bridge" }],
        "Services": [{ "Name": name, "Connect": { "Gateway": gateway, "SidecarTask": sidecar } }],
    });
    if let Some(port) = port {
        let published = json!({ "Label": "public", "Value": port, "To": port });
        group["Networks"][0]["ReservedPorts"] = json!([published]);
        group["Services"][0]["PortLabel"] = json!("public");
    }
    group
}

/// A request passes an ingress gateway, `front` and a terminating gateway, and ends at `legacy`.
#[test]
fn gateway_jobs_forward_traffic() {
    const INGRESS_PORT: u16 = 8081;
    const WAN_PORT: u16 = 8443;
    tools::require(&["openssl"]);
    let network = Network::new();
    let host = Host::start(&network, false);
    let mut legacy = task_group(&host, "legacy", "Legacy", &[], &json!({}));
    legacy["Services"] = json!([{ "Name": "legacy", "PortLabel": "http" }]);
    publish_port(&mut legacy);
    let proxy = upstreams(&[("legacy", 5000)]);
    let listener =
        json!({ "Port": INGRESS_PORT, "Protocol": "tcp", "Services": [{ "Name": "front" }] });
    let ingress = json!({ "Ingress": { "Listeners": [listener] } });
    let terminating = json!({ "Terminating": { "Services": [{ "Name": "legacy" }] } });
    host.submit(&[
        legacy,
        task_group(&host, "front", "Hello ", &["http://127.0.0.1:5000"], &proxy),
        gateway_group(&host, "edge", Some(INGRESS_PORT), ingress),
        gateway_group(&host, "egress", None, terminating),
        gateway_group(&host, "border", Some(WAN_PORT), json!({ "Mesh": {} })),
    ]);
    let request = format!("curl -sf -m 8 http://{ADDRESS}:{INGRESS_PORT}/ || echo failed");
    host.wait_for(&request, "Hello Legacy");
    host.must("consul intention create -deny front legacy");
    host.wait_for(&request, "failed");

    // A mesh gateway passes TLS through, so the client sees the certificate of the sidecar.
    let domain = host.run(&Host::query("connect/ca/roots", ".TrustDomain"));
    let identity = format!(
        "timeout 8 openssl s_client -connect {ADDRESS}:{WAN_PORT} \
         -servername front.default.dc1.internal.{domain} 2> /dev/null | \
         openssl x509 -noout -ext subjectAltName | grep -o '/svc/[a-z]*'"
    );
    host.wait_for(&identity, "/svc/front");
}

#[test]
fn workload_identity_lets_a_terminating_gateway_serve_its_link() {
    let network = Network::new();
    let host = Host::start(&network, true);
    let mut legacy = task_group(&host, "legacy", "Legacy", &[], &json!({}));
    legacy["Services"] = json!([{ "Name": "legacy", "PortLabel": "http" }]);
    publish_port(&mut legacy);
    let proxy = upstreams(&[("legacy", 5000)]);
    let mut front = task_group(&host, "front", "Hello ", &["http://127.0.0.1:5000"], &proxy);
    publish_port(&mut front);
    front["Networks"][0]["ReservedPorts"][0]["Value"] = json!(8081);
    let terminating = json!({ "Terminating": { "Services": [{ "Name": "legacy" }] } });
    host.submit(&[legacy, front, gateway_group(&host, "egress", None, terminating)]);
    host.must("consul intention create front legacy");
    host.wait_for(&format!("curl -sf -m 8 http://{ADDRESS}:8081/"), "Hello Legacy");
}

#[test]
fn cni_plugin_checks_rules_and_reports_json_errors() {
    let network = Network::new();
    let machine = network.machine("cni", ADDRESS);
    std::os::unix::fs::symlink(binary("lictor"), machine.dir().join("bin/consul-cni")).unwrap();
    let call = |command: &str, user: &str| {
        let settings = json!({ "ProxyUserID": user, "ProxyInboundPort": 21000 });
        let config = json!({ "cniVersion": "0.4.0", "prevResult": { "ips": [] } });
        let output = machine.sh(&format!(
            "echo '{config}' | CNI_COMMAND={command} CNI_NETNS=/proc/self/ns/net \
             CNI_ARGS='CONSUL_IPTABLES_CONFIG={settings}' consul-cni"
        ));
        (output.status.success(), serde_json::from_slice(&output.stdout).unwrap_or(Value::Null))
    };
    assert!(!call("CHECK", "101").0);
    let (succeeded, error) = call("ADD", "envoy");
    assert!(!succeeded && error["msg"].as_str().unwrap().contains("ProxyUserID"), "{error}");
    assert_eq!(call("ADD", "101"), (true, json!({ "ips": [] })));
    assert_eq!([call("CHECK", "101").0, call("CHECK", "101").0, call("DEL", "101").0], [true; 3]);
    assert!(machine.stdout("nft list table inet lictor").contains("skuid 101"));
    assert!(
        call("VERSION", "").1["supportedVersions"].as_array().unwrap().contains(&json!("0.4.0"))
    );
}

/// Compares the memory of four idle sidecars with four idle Envoys in the same job.
///
/// PSS divides shared code among the processes, while RSS shows the cost of a single process.
#[test]
#[ignore = "a measurement: run it with --ignored --nocapture"]
fn idle_sidecar_memory_beside_envoy() {
    const SIDECAR_COUNT: usize = 4;
    let envoy = tools::envoy();
    let network = Network::alone();
    let host = Host::start(&network, false);
    let mut groups = Vec::new();
    for number in 0..SIDECAR_COUNT {
        let proxy = upstreams(&[("web0", 5000)]);
        let mut peer = task_group(&host, &format!("peer{number}"), "", &[], &proxy);
        peer["Services"][0]["Connect"]["SidecarTask"] = sidecar_task(&envoy);
        groups.extend([peer, task_group(&host, &format!("web{number}"), "", &[], &proxy)]);
    }
    host.submit(&groups);
    for kind in ["web", "peer"] {
        (0..SIDECAR_COUNT).for_each(|number| wait_for_sidecar(&host, &format!("{kind}{number}")));
    }
    let largest_kib = |program: &str, field: &str| {
        let command = format!(
            "for pid in $(pgrep -f '^[^ ]*/{program} -c /run/alloc/'); do \
             awk '/^{field}:/ {{ print $2 }}' /proc/$pid/smaps_rollup; done"
        );
        harness::within(host::LIMIT, program, || {
            let output = host.run(&command);
            let sizes: Vec<u32> = output.lines().filter_map(|line| line.parse().ok()).collect();
            (sizes.len() == SIDECAR_COUNT).then(|| sizes.into_iter().max())?
        })
    };
    for program in ["lictor-sidecar", "envoy"] {
        let (pss, rss) = (largest_kib(program, "Pss"), largest_kib(program, "Rss"));
        println!("idle {program}: PSS {pss} KiB, RSS {rss} KiB");
    }
    assert!(largest_kib("lictor-sidecar", "Pss") <= 6 << 10);
}
