//! A datacenter with one terminating gateway, two callers and the servers outside the mesh.

use std::{
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
};

use harness::{Machine, Network, certificate::ServerCertificate, tools};
use http::Method;
use serde_json::{Value, json};

use crate::{
    federation::{MANAGEMENT_TOKEN, put, send_until_accepted, wait_for},
    host::{Host, create_token, write_entry},
};

pub(super) const GATEWAY: &str = "egress";
/// The caller with explicit upstreams.
pub(super) const WEB: &str = "web";
/// The transparent caller.
pub(super) const SHOP: &str = "shop";

const SERVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
pub(super) const GATEWAY_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
pub(super) const SHOP_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 3);
pub(super) const OUTSIDE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 4);

pub(super) const TLS_HOST: &str = "secure.example.test";
/// The TLS server's second name, which is no destination.
pub(super) const OTHER_TLS_HOST: &str = "other.example.test";
pub(super) const HTTP_HOST: &str = "www.example.test";
pub(super) const MAIL_HOST: &str = "mail.example.test";

/// The name and port of each plain HTTP server outside the mesh. Port 443 has the TLS server
/// `secure`, and port 25 has the server `mail`, which sends first.
const HTTP_SERVERS: [(&str, u16); 8] = [
    ("www", 80),
    ("ledger", 8001),
    ("standby", 8002),
    ("payroll", 8003),
    ("archive", 8004),
    ("search-v1", 8005),
    ("search-v2", 8006),
    ("printer", 8007),
];
/// The upstreams of [`WEB`].
const UPSTREAMS: [(&str, u16); 5] =
    [("ledger", 9001), ("billing", 9002), ("search", 9003), ("payroll", 9004), ("archive", 9005)];

/// Responds to one HTTP request with the server's name and the client's address.
const HTTP_SCRIPT: &str = r#"
while read -r line && [ ${#line} -gt 1 ]; do :; done
body="$1 for $SOCAT_PEERADDR"
printf 'HTTP/1.1 200 OK\r\nContent-Length: %s\r\nConnection: close\r\n\r\n%s' ${#body} "$body"
"#;

pub(super) struct Egress {
    /// A client agent with the gateway and [`WEB`].
    pub(super) client: Host,
    /// A client agent with [`SHOP`].
    pub(super) shop: Host,
    pub(super) server: Machine,
    _outside: Host,
    /// The CA of the TLS server.
    pub(super) ca_file: PathBuf,
}

impl Egress {
    pub(super) fn start(network: &Network) -> Self {
        tools::require(&["curl", "dig", "setpriv", "socat"]);
        let [server, client, shop] = start_agents(network);
        let (mut client, mut shop) = (Host::new(client), Host::new(shop));
        for name in [TLS_HOST, HTTP_HOST, MAIL_HOST] {
            client.machine.add_host(OUTSIDE_ADDRESS, name);
        }
        // The sidecar cannot resolve the other names, so it must find them in the traffic.
        shop.machine.add_host(OUTSIDE_ADDRESS, MAIL_HOST);

        let gateway_token = create_token(&server, &[GATEWAY]);
        let flags = format!(
            "-gateway terminating -register -service {GATEWAY} -address {GATEWAY_ADDRESS}:8443"
        );
        client.start_proxy(GATEWAY, &gateway_token, &flags);
        let upstreams =
            UPSTREAMS.map(|(name, port)| json!({"DestinationName": name, "LocalBindPort": port}));
        for (host, name, proxy) in [
            (&mut client, WEB, json!({"Upstreams": upstreams})),
            (&mut shop, SHOP, json!({"Mode": "transparent"})),
        ] {
            let service = json!({"Name": name, "Port": 8080});
            host.start_sidecar(service, &proxy, &create_token(&server, &[name]));
        }
        // The agent and the sidecar run as root, whose connections are not redirected. The kernel
        // redirects a connection to a virtual IP only if it has a route.
        let output = shop.machine.sh(&format!(
            "ip route add 240.0.0.0/4 dev eth0 && \
             consul connect redirect-traffic -token={MANAGEMENT_TOKEN} -proxy-uid 0 \
             -proxy-inbound-port 21000 -exclude-inbound-port 8301"
        ));
        assert!(output.status.success(), "{output:?}");

        let certificate = ServerCertificate::issue(&[TLS_HOST, OTHER_TLS_HOST]);
        let ca_file = network.dir().join("outside-ca.pem");
        fs::write(&ca_file, &certificate.ca_pem).unwrap();
        fs::set_permissions(network.dir(), Permissions::from_mode(0o755)).unwrap();
        let outside = start_outside_servers(network, &certificate);
        Self { client, shop, server, _outside: outside, ca_file }
    }

    /// Replaces the gateway's config entry.
    pub(super) fn link(&self, services: &Value) {
        let entry = json!({"Kind": "terminating-gateway", "Name": GATEWAY, "Services": services});
        write_entry(&self.server, &entry);
    }

    /// Registers the outside server `id` as an instance of `service`, with a check in `status`.
    pub(super) fn register(&self, service: &str, id: &str, status: &str) {
        let mut servers = HTTP_SERVERS.into_iter().chain([("secure", 443)]);
        let (_, port) = servers.find(|(name, _)| *name == id).unwrap();
        let version = id.split_once('-').map_or("v1", |(_, version)| version);
        let registration = json!({
            "Node": "outside", "Address": OUTSIDE_ADDRESS,
            "Service": {"ID": id, "Service": service, "Port": port, "Meta": {"version": version}},
            "Check": {"CheckID": id, "Name": id, "ServiceID": id, "Status": status},
        });
        send_until_accepted(&self.server, &Method::PUT, "/v1/catalog/register", &registration);
    }
}

/// Returns the local port of an upstream of [`WEB`].
pub(super) fn upstream_port(service: &str) -> u16 {
    UPSTREAMS.into_iter().find(|(name, _)| *name == service).unwrap().1
}

/// Returns the response of the outside server `name` to a connection from the gateway.
pub(super) fn through_gateway(name: &str) -> String {
    format!("{name} for {GATEWAY_ADDRESS}")
}

/// Returns a shell command that prints the addresses of `name` in the local agent's DNS.
pub(super) fn dig(name: &str) -> String {
    format!("dig +short +tries=1 +time=3 @127.0.0.1 -p 8600 {name}")
}

/// Starts a server and two client agents.
fn start_agents(network: &Network) -> [Machine; 3] {
    let machines = [("server", SERVER_ADDRESS), ("client", GATEWAY_ADDRESS), (SHOP, SHOP_ADDRESS)];
    let machines = machines.map(|(name, address)| {
        let tokens = json!({"agent": MANAGEMENT_TOKEN, "dns": MANAGEMENT_TOKEN});
        let mut config = json!({
            "bind_addr": address, "retry_join": [SERVER_ADDRESS], "retry_interval": "1s",
            "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
        });
        if address == SERVER_ADDRESS {
            config["server"] = json!(true);
            config["bootstrap_expect"] = json!(1);
            config["acl"]["tokens"]["initial_management"] = json!(MANAGEMENT_TOKEN);
        }
        let mut machine = network.machine(name, address);
        machine.write_config("agent.json", &config);
        machine.use_token(MANAGEMENT_TOKEN);
        machine.launch(&[]);
        machine
    });
    for machine in &machines {
        wait_for("an agent to accept writes", || put(machine, "/v1/kv/ready", &json!(true)));
    }
    machines
}

fn start_outside_servers(network: &Network, certificate: &ServerCertificate) -> Host {
    let mut host = Host::new(network.machine("outside", OUTSIDE_ADDRESS));
    fs::write(host.machine.dir().join("http.sh"), HTTP_SCRIPT).unwrap();
    fs::write(host.machine.dir().join("server.pem"), &certificate.key_pair_pem).unwrap();
    let mut listen = |name: &str, listener: &str, handler: &str| {
        host.spawn(name, &format!("socat {listener},pf=ip4,fork,reuseaddr '{handler}'"));
    };
    for (name, port) in HTTP_SERVERS {
        listen(name, &format!("TCP-LISTEN:{port}"), &format!("EXEC:sh http.sh {name}"));
    }
    listen("secure", "OPENSSL-LISTEN:443,cert=server.pem,verify=0", "EXEC:sh http.sh secure");
    listen("mail", "TCP-LISTEN:25", "SYSTEM:echo mail for $SOCAT_PEERADDR");
    host
}
