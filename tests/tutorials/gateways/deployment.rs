//! Gateways that run with ACLs on a client agent, or from a bootstrap file as under Nomad.

use std::{
    fs,
    net::{TcpStream, UdpSocket},
    process::Command,
    time::Duration,
};

use harness::{Agent, Process, binary::binary, deadline, eventually, ports};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::fixture::{Edge, GATEWAY, Gateway, wait_for_closed_port};
use crate::{
    rig::{client::Client, http1::TIMEOUT, mesh::Mesh},
    text,
};

const MANAGEMENT_TOKEN: &str = "root";

/// Returns a mesh whose server treats requests without a token as management requests, and a client
/// agent that does not.
fn start_cluster_with_acls() -> (Mesh, Agent) {
    let acl =
        |tokens: Value| json!({ "enabled": true, "default_policy": "deny", "tokens": tokens });
    let tokens = json!({ "initial_management": MANAGEMENT_TOKEN, "default": MANAGEMENT_TOKEN });
    let gossip_port = ports::free();
    let server = Agent::dev(json!({ "acl": acl(tokens), "ports": { "serf_lan": gossip_port } }));
    let client = Agent::dev(json!({
        "server": false, "node_name": "client", "retry_join": [format!("127.0.0.1:{gossip_port}")],
        "acl": acl(json!({ "agent": MANAGEMENT_TOKEN })),
    }));
    (Mesh::with_agent(server), client)
}

/// Returns the secret of a token that may write only `service`, and may read services and nodes.
fn create_token(server: &Agent, service: &str) -> String {
    let rules = format!(
        "service \"{service}\" {{ policy = \"write\" }}\n\
         service_prefix \"\" {{ policy = \"read\" }}\n\
         node_prefix \"\" {{ policy = \"read\" }}"
    );
    server.put("/v1/acl/policy", &json!({ "Name": service, "Rules": rules }).to_string());
    let token = json!({ "Policies": [{ "Name": service }] });
    let response = server.put("/v1/acl/token", &token.to_string());
    let token: Value = serde_json::from_str(&response).expect(&response);
    token["SecretID"].as_str().unwrap().to_owned()
}

#[test]
fn gateway_runs_on_a_client_agent_with_a_minimal_token() {
    let (mut mesh, agent) = start_cluster_with_acls();
    mesh.write_entry("service-defaults", "blue", json!({ "Protocol": "http" }));
    let _blue = mesh.start_instance("blue", "blue");
    let [health, client] = [(); 2].map(|()| Client::new(ports::free()));
    let command_with_token_of = |service: &str| {
        let mut command = Gateway::command(&agent, "ingress", health.port);
        command.env("CONSUL_HTTP_TOKEN", create_token(&mesh.agent, service));
        command
    };
    let denied = deadline::output(&mut command_with_token_of("other")).unwrap();
    let printed = text(&denied);
    assert!(!denied.status.success() && printed.contains("Permission denied"), "{printed}");

    let mut gateway = Gateway::start(&agent, &mut command_with_token_of(GATEWAY), "-admin-bind");
    health.wait_until_ready("the port in -address");
    let instances = || mesh.agent.get_json(&format!("/v1/catalog/service/{GATEWAY}"));
    let instance = eventually("the gateway in the catalog", || instances().get(0).cloned());
    assert_eq!(instance["ServiceKind"], "ingress-gateway");
    assert_eq!(instance["Node"], "client");
    assert_eq!(instance["ServicePort"], health.port);

    // The default policy is deny, so the request also needs the intention that the command creates.
    let expose = format!(
        "connect expose -service blue -ingress-gateway {GATEWAY} -port {} -protocol http -host {}",
        client.port, client.host
    );
    mesh.agent.cli_stdout(&Vec::from_iter(expose.split(' ')));
    client.wait_for_outcome("GET /", "blue");
    mesh.delete_entry("service-intentions", "blue");
    client.wait_for_outcome("GET /", "403 denied");

    gateway.process.signal(Signal::SIGTERM);
    assert!(gateway.process.wait(TIMEOUT).success(), "{}", gateway.process.log());
    eventually("the gateway to deregister", || (instances() == json!([])).then_some(()));
    wait_for_closed_port(client);
}

pub(super) fn nomad_gateway_starts_from_a_bootstrap_file(edge: &mut Edge) {
    const ADDRESS: [u8; 4] = [127, 0, 0, 3];
    let agent = &edge.mesh.agent;
    let [client, admin] = [(); 2].map(|()| Client::new(ports::free()));
    let listener = json!({ "Port": client.port, "Services": [{ "Name": "db" }] });
    edge.mesh.write_entry("ingress-gateway", "nomad-edge", json!({ "Listeners": [listener] }));
    let config = json!({
        "envoy_gateway_bind_addresses": { "db": { "Address": "127.0.0.1", "Port": client.port } },
        "envoy_gateway_no_default_bind": true,
        "connect_timeout_ms": 5000,
    });
    let service = json!({
        "Kind": "ingress-gateway", "ID": "_nomad-task-1", "Name": "nomad-edge",
        "Address": "127.0.0.3", "Port": client.port, "Proxy": { "Config": config },
    });
    assert_eq!(agent.put("/v1/agent/service/register", &service.to_string()), "");

    let bootstrap = format!(
        "connect envoy -grpc-addr 127.0.0.1:{} -admin-bind 127.0.0.1:{} -address 127.0.0.1:{} \
         -gateway ingress -proxy-id _nomad-task-1 -bootstrap",
        agent.ports.grpc,
        admin.port,
        ports::free()
    );
    let file = agent.dir().join("envoy_bootstrap.json");
    fs::write(&file, agent.cli_stdout(&Vec::from_iter(bootstrap.split(' ')))).unwrap();
    let mut command = Command::new(binary("lictor-sidecar"));
    command.arg("-c").arg(file).args(["-l", "info", "--concurrency", "1", "--disable-hot-restart"]);
    let _gateway = Process::start(&mut command, &agent.dir().join("nomad-edge.log"));
    admin.wait_until_ready("the gateway");
    client.wait_for_outcome("GET /", "db");
    let on_registered_address = TcpStream::connect(("127.0.0.3", client.port));
    assert!(on_registered_address.is_err(), "envoy_gateway_no_default_bind has no effect");

    eventually("the gateway in DNS", || {
        resolves_to(agent, "db.ingress.consul", ADDRESS).then_some(())
    });
    assert!(!resolves_to(agent, "blue.ingress.consul", ADDRESS));
}

/// Returns whether the agent's DNS response for `name` has an A record with `address`. Unlike
/// `Agent::dig`, this needs no other program.
fn resolves_to(agent: &Agent, name: &str, address: [u8; 4]) -> bool {
    const HEADER_WITH_ONE_QUESTION: [u8; 12] = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
    let mut query = HEADER_WITH_ONE_QUESTION.to_vec();
    for label in name.split('.').chain([""]) {
        query.push(u8::try_from(label.len()).unwrap());
        query.extend(label.bytes());
    }
    query.extend(TYPE_A_CLASS_IN);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket.send_to(&query, ("127.0.0.1", agent.ports.dns)).unwrap();
    let mut response = [0; 512];
    let length = socket.recv(&mut response).unwrap();
    // An A record ends with its type, class, TTL, data length and address.
    let mut records = response[..length].windows(14);
    records.any(|record| record.starts_with(&TYPE_A_CLASS_IN) && record.ends_with(&address))
}

#[test]
fn health_port_opens_only_when_the_listeners_are_open() {
    let mesh = Mesh::start_without_entries();
    let (busy, health) = (ports::free(), Client::new(ports::free()));
    let occupant = std::net::TcpListener::bind(("127.0.0.1", busy)).unwrap();
    let listener = json!({ "Name": "main", "Port": busy, "Protocol": "http" });
    mesh.write_entry("api-gateway", GATEWAY, json!({ "Listeners": [listener] }));
    let admin = Client::new(ports::free());
    let mut command = Gateway::command(&mesh.agent, "api", health.port);
    command.args(["-admin-bind", &format!("127.0.0.1:{}", admin.port)]);
    let _gateway = Process::start(&mut command, &mesh.agent.dir().join("gateway.log"));
    eventually("the busy port at /ready", || {
        let response = admin.try_connect().ok()?.exchange("GET /ready", &[], b"").ok()?;
        String::from_utf8_lossy(&response.body).contains("already in use").then_some(())
    });
    assert!(health.try_connect().is_err());
    drop(occupant);
    health.wait_until_ready("the health port");
}
