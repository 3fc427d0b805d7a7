//! Agents, proxies and gateways with their default addresses, on machines with one IP family.

use std::net::Ipv4Addr;

use harness::{Family, Machine, Network, tools};
use http::Method;
use serde_json::{Value, json};

use crate::{
    federation::{get, send_until_accepted, wait_for},
    host::{Host, curl, write_entry},
};

const INGRESS_PORT: u16 = 8081;
const API_GATEWAY_PORT: u16 = 8082;
/// Only the connections of other users than root are redirected.
const AS_USER: &str = "setpriv --reuid 1000";

/// `apps` runs the service `api` and one gateway of each kind.
struct Site {
    server: Host,
    apps: Host,
    network: Network,
}

impl Site {
    fn start(family: Family) -> Self {
        tools::require(&["curl", "dig", "setpriv"]);
        let network = Network::with_family(family);
        let mut server = Host::new(network.machine("server", Ipv4Addr::new(10, 0, 0, 1)));
        server.machine.start(&["-server", "-bootstrap-expect=1"]);
        let mut apps = start_client(&network, &server, 2);
        apps.start_application(8080, "api");
        register(&apps, "api", &json!({}));
        apps.spawn("api", "consul connect proxy -sidecar-for api");

        let listeners = json!([{"Port": INGRESS_PORT, "Services": [{"Name": "api"}]}]);
        let entry = json!({"Kind": "ingress-gateway", "Name": "ingress", "Listeners": listeners});
        write_entry(&apps.machine, &entry);
        let listeners = json!([{"Name": "tcp", "Port": API_GATEWAY_PORT, "Protocol": "tcp"}]);
        let entry = json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners});
        write_entry(&apps.machine, &entry);
        let route = json!({"Kind": "tcp-route", "Name": "api", "Services": [{"Name": "api"}],
            "Parents": [{"Kind": "api-gateway", "Name": "edge"}]});
        write_entry(&apps.machine, &route);
        apps.spawn(
            "edge",
            "consul connect proxy -gateway api -register -service edge -address :8446",
        );
        for (kind, port) in [("ingress", 8443), ("mesh", 8444), ("terminating", 8445)] {
            let flags = format!("-gateway {kind} -register -service {kind} -address :{port}");
            apps.spawn(kind, &format!("consul connect proxy {flags}"));
        }
        let site = Self { server, apps, network };
        for port in [INGRESS_PORT, API_GATEWAY_PORT] {
            let gateway = site.apps.machine.socket(port);
            site.server.wait_for_output(&curl(&format!("http://{gateway}")), "api");
        }
        for name in ["api-sidecar-proxy", "ingress", "mesh", "terminating"] {
            wait_for_check(&site.server.machine, name, "passing", "");
        }
        site
    }
}

fn wait_for_check(server: &Machine, service: &str, status: &str, output: &str) {
    wait_for(&format!("a {status} check of {service}"), || {
        let checks = get(server, &format!("/v1/health/checks/{service}"))?;
        let is_found = checks.as_array().unwrap().iter().any(|check| {
            (check["Type"].as_str(), check["Status"].as_str()) == (Some("tcp"), Some(status))
                && check["Output"].as_str().unwrap().contains(output)
        });
        is_found.then_some(()).ok_or_else(|| checks.to_string())
    });
}

fn start_client(network: &Network, server: &Host, number: u8) -> Host {
    let mut machine = network.machine(&format!("client{number}"), Ipv4Addr::new(10, 0, 0, number));
    if network.family() == Family::Ipv6 {
        // A check can fail before its proxy listens. The catalog must get the later output at once.
        let config = json!({
            "addresses": {"dns": "::"}, "ports": {"grpc": 8502}, "check_update_interval": "0s",
        });
        machine.write_config("listeners.json", &config);
        // The agent must not consider a deprecated address.
        machine.stdout(&format!("ip address add fd01::{number} dev eth0 nodad preferred_lft 0"));
        add_docker_bridge(&machine);
    }
    machine.start(&["-retry-join", &server.machine.ip().to_string(), "-retry-interval=1s"]);
    Host::new(machine)
}

fn add_docker_bridge(machine: &Machine) {
    let output = machine.sh("ip link add docker0 type bridge && ip link set docker0 up \
         && ip address add 172.17.0.1/16 dev docker0");
    assert!(output.status.success(), "{output:?}");
}

fn register(host: &Host, name: &str, proxy: &Value) {
    let connect = json!({"SidecarService": {"Proxy": proxy}});
    let service = json!({"Name": name, "Port": 8080, "Connect": connect});
    send_until_accepted(&host.machine, &Method::PUT, "/v1/agent/service/register", &service);
}

#[test]
fn ipv4_machines_open_no_ipv6_port() {
    let site = Site::start(Family::Ipv4);
    for host in [&site.server, &site.apps] {
        host.assert_output("ss -Hlntu6", "", 1);
        host.assert_output("dig +short -p 8600 @127.0.0.1 api.virtual.consul AAAA", "", 1);
    }
}

#[test]
fn ipv6_only_machines_work_with_defaults() {
    let mut site = Site::start(Family::Ipv6);
    for port in [8443, 8444, 8445, 8446] {
        let command = format!("nc -z {} {port} && echo open", site.apps.machine.ip());
        site.server.assert_output(&command, "open", 1);
    }

    let envoy = format!("envoy -envoy-binary='{}'", tools::envoy().display());
    for (number, proxy) in [(3, "proxy"), (4, envoy.as_str())] {
        let mut caller = start_client(&site.network, &site.server, number);
        let name = format!("web{number}");
        register(&caller, &name, &json!({"Mode": "transparent"}));
        caller.spawn(&name, &format!("consul connect {proxy} -sidecar-for {name}"));
        let output = caller.machine.sh(&format!(
            "ip -6 route add default dev eth0 && echo nameserver ::1 > /etc/resolv.conf && \
             consul connect redirect-traffic -proxy-id {name}-sidecar-proxy -proxy-uid 0 \
             -exclude-inbound-port 8301 -consul-dns-ip ::1 -consul-dns-port 8600"
        ));
        assert!(output.status.success(), "{output:?}");
        caller.wait_for_output(&format!("{AS_USER} {}", curl("http://api.virtual.consul")), "api");
        // Callers dial the node's address.
        let command = format!("nc -z {} 21000 && echo open", caller.machine.ip());
        site.server.wait_for_output(&command, "open");
    }

    let report = site.apps.machine.stdout("consul doctor");
    assert!(report.contains("responds at [::1]:8600"), "{report}");

    let upstream =
        json!({"DestinationName": "api", "LocalBindAddress": "[::1]", "LocalBindPort": 9191});
    register(&site.apps, "bracketed", &json!({"Upstreams": [upstream]}));
    site.apps.spawn("bracketed", "consul connect proxy -sidecar-for bracketed");
    site.apps.wait_for_output(&curl("http://[::1]:9191"), "api");
    let destination = json!({"Addresses": ["[fd00::9]"], "Port": 443});
    let entry = json!({"Kind": "service-defaults", "Name": "far", "Destination": destination});
    write_entry(&site.apps.machine, &entry);
    let stored = site.server.machine.get_json("/v1/config/service-defaults/far");
    assert_eq!(stored["Destination"]["Addresses"], json!(["fd00::9"]));

    register(&site.apps, "old", &json!({"Config": {"bind_address": "0.0.0.0"}}));
    site.apps.spawn("old", "consul connect proxy -sidecar-for old");
    site.apps.wait_for_output("nc -z 127.0.0.1 21002 && echo open", "open");
    wait_for_check(&site.server.machine, "old-sidecar-proxy", "critical", "[::1]:21002");
    let explanation = site.apps.machine.stdout("consul explain api old");
    assert!(explanation.contains("callers use IPv6"), "{explanation}");

    register(&site.apps, "hidden", &json!({"Config": {"bind_address": "::1"}}));
    site.apps.spawn("hidden", "consul connect proxy -sidecar-for hidden");
    wait_for_check(
        &site.server.machine,
        "hidden-sidecar-proxy",
        "critical",
        "not on the node's IPv6 address",
    );
    let explanation = site.apps.machine.stdout("consul explain api hidden");
    assert!(explanation.contains("cannot reach its bind_address ::1"), "{explanation}");
}

#[test]
fn unreachable_addresses_fail_their_checks() {
    let network = Network::with_family(Family::Ipv6);
    let mut server = network.machine("server", Ipv4Addr::new(10, 0, 0, 1));
    add_docker_bridge(&server);
    server.stdout("ip address add 10.0.0.1/24 dev eth0");
    let address = server.ip().to_string();
    server.start(&["-server", "-bootstrap-expect=1", "-advertise", &address]);

    let mut bridged = network.machine("bridged", Ipv4Addr::new(10, 0, 0, 2));
    add_docker_bridge(&bridged);
    bridged.start(&["-advertise=172.17.0.1", "-bind=::", "-retry-join", &address]);

    let mut dual = network.machine("dual", Ipv4Addr::new(10, 0, 0, 3));
    dual.stdout("ip address add 10.0.0.3/24 dev eth0");
    let both = json!({"advertise_addr_ipv4": "10.0.0.3", "advertise_addr_ipv6": dual.ip()});
    dual.write_config("addresses.json", &both);
    dual.start(&["-bind=::", "-retry-join", &address]);
    let mut dual = Host::new(dual);
    register(&dual, "old", &json!({"Config": {"bind_address": "0.0.0.0"}}));
    dual.spawn("old", "consul connect proxy -sidecar-for old");
    wait_for_check(&server, "old-sidecar-proxy", "warning", "not on the node's IPv6 address");
    let gateway = "consul connect proxy -gateway ingress -register -address :8444 -service";
    dual.spawn("edge", &format!("{gateway} edge -bind-address lan=127.0.0.1:8444"));
    wait_for_check(&server, "edge", "critical", "no bind address of the gateway accepts");

    let gossip_check = |server: &Machine, node: &str| {
        let checks = get(server, &format!("/v1/health/node/{node}"))?;
        let mut checks = checks.as_array().unwrap().iter();
        let check = checks.find(|it| it["CheckID"] == "serfHealth").ok_or("no gossip check")?;
        Ok::<_, String>(check.clone())
    };
    let wait_for_probe = |server: &Machine| {
        wait_for("a probe", || {
            let log = server.log();
            log.contains("unreachable address in another IP family").then_some(()).ok_or(log)
        });
    };
    wait_for_probe(&server);
    wait_for("a passing node", || {
        let check = gossip_check(&server, "dual")?;
        (check["Status"] == "passing").then_some(()).ok_or_else(|| check.to_string())
    });
    let critical = wait_for("a critical node", || {
        let check = gossip_check(&server, "bridged")?;
        (check["Status"] == "critical").then_some(check).ok_or_else(|| server.log())
    });

    // A new leader must not report the node as passing before its first probe.
    server.kill();
    server.restart();
    wait_for_probe(&server);
    assert_eq!(gossip_check(&server, "bridged").unwrap()["ModifyIndex"], critical["ModifyIndex"]);
}
