//! Two datacenters in which only the servers and the mesh gateways reach the other side.

use harness::{Machine, binary::binary, fault::net, tools};
use http::Method;
use serde_json::json;

use crate::{
    federation::{Federation, send_until_accepted},
    host::{
        Host, NO_RESPONSE, call_upstream, create_token, wait_for_instances, write_entry,
        write_http_entries, write_intention,
    },
};

const CALLER: &str = "web";
const MESH_GATEWAY: &str = "mesh-gateway";
const TERMINATING_GATEWAY: &str = "egress";

// The caller's ports for the services of the other datacenter.
const DB_PORT: u16 = 9001;
const API_PORT: u16 = 9002;
const LEGACY_PORT: u16 = 9003;
const DIRECT_PORT: u16 = 9004;
const UPSTREAMS: [(&str, u16); 4] =
    [("db", DB_PORT), ("api", API_PORT), ("legacy", LEGACY_PORT), ("direct", DIRECT_PORT)];
/// The port and path of each call through the gateways, and the instance that responds.
const CALLS: [(u16, &str, &str); 4] = [
    (DB_PORT, "/", "db"),
    (API_PORT, "/", "api-v1"),
    (API_PORT, "/v2", "api-v2"),
    (LEGACY_PORT, "/", "legacy"),
];

/// The client machines of one datacenter.
struct Site {
    other_datacenter: &'static str,
    /// Runs the applications, their sidecars and a terminating gateway.
    workloads: Host,
    /// Runs two mesh gateways. Its second address is in a network that both datacenters share.
    border: Host,
}

impl Site {
    fn start(federation: &Federation, number: u8, other_datacenter: &'static str) -> Self {
        let server = &federation.primary.servers[0];
        let [workloads, border] = federation.start_clients(number, ["workloads", "border"]);
        let (workloads, border) = (Host::new(workloads), Host::new(border));
        let mut site = Self { other_datacenter, workloads, border };
        site.start_mesh_gateways(server, &format!("10.0.1.{number}"));
        site.start_external_service(server, &format!("dc{number}"));
        site.start_mesh_services(server, &format!("dc{number}"));
        site
    }

    fn start_mesh_gateways(&mut self, server: &Machine, wan: &str) {
        let (lan, token) = (self.border.machine.address(), create_token(server, &[MESH_GATEWAY]));
        self.border.machine.namespace().ip(&["addr", "add", &format!("{wan}/24"), "dev", "eth0"]);
        for (id, lan_port, wan_port) in [("first", 8443, 9443), ("second", 8444, 9444)] {
            let (lan, wan) = (format!("{lan}:{lan_port}"), format!("{wan}:{wan_port}"));
            let flags = format!(
                "-gateway mesh -register -service {MESH_GATEWAY} -proxy-id {id} -address {lan} \
                 -wan-address {wan} -bind-address lan={lan} -bind-address wan={wan}"
            );
            self.border.start_proxy(id, &token, &flags);
        }
    }

    /// Only the terminating gateway can reach `legacy`, because it listens on loopback.
    fn start_external_service(&mut self, server: &Machine, datacenter: &str) {
        let (host, token) =
            (&mut self.workloads, create_token(server, &[TERMINATING_GATEWAY, "legacy"]));
        let flags = format!(
            "-gateway terminating -register -service {TERMINATING_GATEWAY} -address {}:8443",
            host.machine.address()
        );
        host.start_proxy(TERMINATING_GATEWAY, &token, &flags);
        host.start_application(8000, &format!("legacy in {datacenter}"));
        let service = json!({"Name": "legacy", "Address": "127.0.0.1", "Port": 8000});
        send_until_accepted(&host.machine, &Method::PUT, "/v1/agent/service/register", &service);
    }

    fn start_mesh_services(&mut self, server: &Machine, datacenter: &str) {
        for (id, name, version, port) in [
            ("db", "db", "v1", 8001),
            ("api-v1", "api", "v1", 8002),
            ("api-v2", "api", "v2", 8003),
            ("direct", "direct", "v1", 8004),
        ] {
            self.workloads.start_application(port, &format!("{id} in {datacenter}"));
            let service =
                json!({"ID": id, "Name": name, "Port": port, "Meta": {"version": version}});
            self.workloads.start_sidecar(service, &json!({}), &create_token(server, &[name]));
        }
        let other = self.other_datacenter;
        let upstreams = UPSTREAMS.map(|(name, port)| {
            json!({"DestinationName": name, "Datacenter": other, "LocalBindPort": port})
        });
        let (service, proxy) =
            (json!({"Name": CALLER, "Port": 8005}), json!({"Upstreams": upstreams}));
        self.workloads.start_sidecar(service, &proxy, &create_token(server, &[CALLER]));
    }

    fn clients(&self) -> [&Machine; 2] {
        [&self.workloads.machine, &self.border.machine]
    }

    fn wait_for_response(&self, port: u16, path: &str, instance: &str) {
        let expected = format!("{instance} in {}", self.other_datacenter);
        self.workloads.wait_for_output(&call_upstream(port, path), &expected);
    }

    fn assert_every_call_succeeds(&self) {
        for (port, path, instance) in CALLS {
            let expected = format!("{instance} in {}", self.other_datacenter);
            self.workloads.assert_output(&call_upstream(port, path), &expected, 6);
        }
    }
}

#[test]
fn calls_cross_through_mesh_gateways_and_survive_the_loss_of_one() {
    tools::require(&["curl"]);
    let federation = Federation::start(&binary("lictor"));
    let server = &federation.primary.servers[0];
    write_entries(server);
    let mut sites = [Site::start(&federation, 1, "dc2"), Site::start(&federation, 2, "dc1")];
    for site in &sites {
        site.wait_for_response(DIRECT_PORT, "/", "direct");
    }

    separate_networks(&federation, &sites);
    for site in &sites {
        site.workloads.assert_output(&call_upstream(DIRECT_PORT, "/"), NO_RESPONSE, 1);
        let path = format!("/v1/health/service/{MESH_GATEWAY}?passing");
        wait_for_instances(&site.border.machine, &path, &[MESH_GATEWAY; 2]);
    }
    for site in &sites {
        for (port, path, instance) in CALLS {
            site.wait_for_response(port, path, instance);
        }
        site.assert_every_call_succeeds();
        site.workloads.assert_output(&call_upstream(API_PORT, "/admin"), "403", 1);
    }

    // The calls start at once, while the catalog still lists the killed gateway as passing.
    for (position, gateway) in [(0, "first"), (1, "second")] {
        sites[position].border.kill(gateway);
        sites.iter().for_each(Site::assert_every_call_succeeds);
    }

    for (service, port) in [("db", DB_PORT), ("legacy", LEGACY_PORT)] {
        write_intention(server, CALLER, service, "deny");
        for site in &sites {
            site.workloads.wait_for_output(&call_upstream(port, "/"), NO_RESPONSE);
        }
    }
    sites.iter().for_each(|site| site.wait_for_response(API_PORT, "/", "api-v1"));
}

fn write_entries(server: &Machine) {
    let linked = json!([{"Name": "legacy"}]);
    for entry in [
        json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "local"}}),
        json!({"Kind": "service-defaults", "Name": "direct", "MeshGateway": {"Mode": "none"}}),
        json!({"Kind": "terminating-gateway", "Name": TERMINATING_GATEWAY, "Services": linked}),
    ] {
        write_entry(server, &entry);
    }
    write_http_entries(server, CALLER, "api");
    for service in ["db", "legacy", "direct"] {
        write_intention(server, CALLER, service, "allow");
    }
}

/// Cuts the first address of each client machine off from the other datacenter.
fn separate_networks(federation: &Federation, [first, second]: &[Site; 2]) {
    net::partition(&first.clients(), &second.clients()).unwrap();
    net::partition(&first.clients(), &Vec::from_iter(&federation.secondary.servers)).unwrap();
    net::partition(&second.clients(), &Vec::from_iter(&federation.primary.servers)).unwrap();
}
