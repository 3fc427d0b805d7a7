//! A peered cluster, and the operations on its peering with the primary datacenter.
//!
//! The peer's caller is a namesake of `web`, and the peer allows its own namesake of `buyer`.

use std::net::Ipv4Addr;

use harness::{Machine, Network};
use http::Method;
use rand::{RngExt as _, rngs::StdRng};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    application::Application,
    deployment::{Deployment, put, rotate_root},
    model::{Model, Peering},
    topology::{Caller, Dc, Flow, Instance, Node, Part, Service, Style, values},
};
use crate::{
    federation::{get, send_until_accepted, wait_for},
    host::{Host, create_token, write_entry},
};

/// The mesh's name for the peer.
pub(super) const PEER: &str = "far";
/// The peer's name for the mesh.
const MESH: &str = "near";
/// The mesh's caller of the peer.
const BUYER: &str = "buyer";
/// The peer's only instance. It borrows a name that clients can parse.
pub(super) const PEER_INSTANCE: Instance = Instance(Service::Db, Dc::Dc2, 1);

values! {
    /// The mesh exports `legacy`, and the peer exports `db`.
    pub(super) enum Side { Mesh, Peer }

    pub(super) enum Change {
        /// The first one starts the peer.
        Establish,
        Delete,
        SetExported(Side, bool),
        /// Adds or removes the intention for the other side's caller.
        SetAllowed(Side, bool),
        /// Kills the leader, and starts it again at once.
        KillLeader(Side),
        RotateRoot,
    }
}

pub(super) struct Peer {
    servers: Vec<Machine>,
    pub(super) host: Host,
    _application: Application,
}

impl Side {
    pub(super) const ALL: [Self; 2] = [Self::Mesh, Self::Peer];

    /// Returns the calls to this side. Each flow has a port that is free on the caller's machine.
    pub(super) fn flows(self) -> [Flow; 2] {
        let (caller, service, dc) = match self {
            Self::Mesh => (Caller::Web, Service::Legacy, Dc::Dc1),
            Self::Peer => (Caller::Jobs, Service::Db, Dc::Dc2),
        };
        [Style::NewConnections, Style::LongStream].map(|style| Flow {
            caller,
            service,
            dc,
            style,
            is_admin: false,
        })
    }

    fn upstream(self) -> Value {
        let [Flow { caller, service, dc, .. }, _] = self.flows();
        let peer = [MESH, PEER][self as usize];
        json!({"Upstreams": [{
            "DestinationName": service.name(), "DestinationPeer": peer,
            "LocalBindPort": caller.upstream_port(service, dc), "MeshGateway": {"Mode": "remote"},
        }]})
    }
}

impl Change {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        let (side, is_on) = (Side::ALL[usize::from(rng.random::<bool>())], rng.random_bool(0.7));
        match rng.random_range(0..12) {
            0..3 => Self::Establish,
            3 => Self::Delete,
            4..6 => Self::SetExported(side, is_on),
            6..9 => Self::SetAllowed(side, is_on),
            9..11 => Self::KillLeader(side),
            _ => Self::RotateRoot,
        }
    }

    /// Returns `None` if the change is impossible.
    pub(super) fn update(self, peering: &mut Option<Peering>) -> Option<()> {
        let initial = Peering { is_established: false, exports: [true; 2], allows: [false; 2] };
        let peering = match self {
            Self::Establish => peering.get_or_insert(initial),
            _ => peering.as_mut()?,
        };
        match self {
            Self::Establish | Self::Delete => peering.is_established = self == Self::Establish,
            Self::SetExported(side, is_on) => peering.exports[side as usize] = is_on,
            Self::SetAllowed(side, is_on) => peering.allows[side as usize] = is_on,
            Self::KillLeader(_) | Self::RotateRoot => {}
        }
        Some(())
    }

    pub(super) fn perform(self, mesh: &mut Deployment, model: &Model) {
        if mesh.peer.is_none() {
            mesh.peer = Some(Peer::start(&mesh.network));
            let token = create_token(mesh.server(model, Dc::Dc1), &[BUYER]);
            let host = mesh.host_of(Part::Agent(Node::Callers(Dc::Dc1)));
            host.start_sidecar(json!({"Name": BUYER}), &Side::Peer.upstream(), &token);
        }
        mesh.write_entries(model);
        let (server, peer) = (mesh.server(model, Dc::Dc1), mesh.peer.as_ref().unwrap());
        peer.write_entries(model.config.peering.unwrap());
        match self {
            Self::Establish => {
                let token = post(&peer.host.machine, "token", json!({"PeerName": MESH}));
                let request = json!({"PeerName": PEER, "PeeringToken": token["PeeringToken"]});
                post(server, "establish", request);
            }
            Self::Delete => {
                let path = format!("/v1/peering/{PEER}");
                send_until_accepted(server, &Method::DELETE, &path, &Value::Null);
            }
            Self::KillLeader(Side::Mesh) => {
                let servers = Dc::Dc1.servers();
                let leader = servers[find_leader(&servers.map(|it| mesh.machine(it)))];
                restart(&mut mesh.host_of(Part::Agent(leader)).machine);
            }
            Self::KillLeader(Side::Peer) => {
                let leader = find_leader(&Vec::from_iter(&peer.servers));
                restart(&mut mesh.peer.as_mut().unwrap().servers[leader]);
            }
            Self::RotateRoot => rotate_root(&peer.host.machine),
            Self::SetExported(..) | Self::SetAllowed(..) => {}
        }
    }
}

impl Peer {
    fn start(network: &Network) -> Self {
        let start = |number: u8, flags: &[&str]| {
            let address = Ipv4Addr::new(10, 0, 0, 200 + number);
            let mut machine = network.machine(&format!("{PEER}-{number}"), address);
            let config = json!({
                "bind_addr": machine.ip(), "addresses": {"grpc_tls": machine.ip()},
                "retry_join": [machine.family().address(Ipv4Addr::new(10, 0, 0, 201))],
                "retry_interval": "1s", "performance": {"raft_multiplier": 1},
                "default_intention_policy": "deny",
            });
            machine.write_config("peer.json", &config);
            machine.launch(flags);
            machine
        };
        let servers = Vec::from([1, 2, 3].map(|it| start(it, &["-server", "-bootstrap-expect=3"])));
        let mut host = Host::new(start(4, &[]));
        put(&host.machine, "/v1/kv/ready", &json!(true));
        let application = Application::start(&host.machine, PEER_INSTANCE);
        let service = json!({"Name": Service::Db.name(), "Port": PEER_INSTANCE.port()});
        host.start_sidecar(service, &json!({}), "");
        host.start_sidecar(json!({"Name": Caller::Web.name()}), &Side::Mesh.upstream(), "");
        Self { servers, host, _application: application }
    }

    pub(super) fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.servers.iter().chain([&self.host.machine])
    }

    fn write_entries(&self, peering: Peering) {
        let mut sources = [BUYER, "*"].map(|it| json!({"Name": it, "Action": "allow"})).to_vec();
        sources.extend(allowed_source(peering, Side::Peer));
        let name = Service::Db.name();
        let intentions = json!({"Kind": "service-intentions", "Name": name, "Sources": sources});
        write_entry(&self.host.machine, &intentions);
        write_entry(&self.host.machine, &exports_entry(peering, Side::Peer));
    }
}

/// Returns the source that `side` adds to the intentions of its export.
pub(super) fn allowed_source(peering: Peering, side: Side) -> Option<Value> {
    let (name, peer) = [(Caller::Web.name(), PEER), (BUYER, MESH)][side as usize];
    peering.allows[side as usize].then(|| json!({"Name": name, "Peer": peer, "Action": "allow"}))
}

pub(super) fn exports_entry(peering: Peering, side: Side) -> Value {
    let (name, peer) = (side.flows()[0].service.name(), [PEER, MESH][side as usize]);
    let export = json!({"Name": name, "Consumers": [{"Peer": peer}]});
    let services = peering.exports[side as usize].then_some(export);
    json!({"Kind": "exported-services", "Name": "default", "Services": services.as_slice()})
}

fn post(agent: &Machine, action: &str, body: Value) -> Value {
    let path = format!("/v1/peering/{action}");
    wait_for(&path, || {
        let response = agent.local().request(Method::POST, &path, &body.to_string())?;
        response.success().and_then(|it| it.document()).map_err(|error| error.to_string())
    })
}

fn find_leader(servers: &[&Machine]) -> usize {
    wait_for("a leader", || {
        let leader = get(servers[0], "/v1/status/leader")?;
        let found = servers.iter().position(|it| leader == it.socket(8300).to_string());
        found.ok_or_else(|| leader.to_string())
    })
}

/// Returns when the cluster accepts writes again.
fn restart(server: &mut Machine) {
    server.kill();
    server.restart();
    put(server, "/v1/kv/ready", &json!(true));
}
