//! The running mesh: its machines, agents, proxies and applications.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use harness::{
    Family, Machine, Network,
    binary::binary,
    fault::{net, wan::Wan},
};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{
    application::Application,
    entries::entries,
    gateways, listeners,
    model::{DefaultPolicy, Fault, Model},
    peer::Peer,
    pod,
    registration::Registration,
    topology::{Caller, Dc, Instance, Node, Part},
};
use crate::{
    federation::{self, Federation, MANAGEMENT_TOKEN, get, send_until_accepted, wait_for},
    host::{Host, write_entry},
};

pub(super) const KEY_FILE: &str = "encryption.key";
pub(super) const AUDIT_FILE: &str = "audit.log";
const FIRST_KEY: &str = "bW9kZWwtdGVzdC1rZXktb2YtdGhpcnR5LXR3by1ieXQ=\n";

pub(super) struct Deployment {
    /// The applications and proxies in the catalog.
    registered: BTreeSet<Part>,
    pub(super) applications: BTreeMap<Instance, Application>,
    pub(super) port_holder: Option<Application>,
    /// The request that creates each proxy's token.
    pub(super) tokens: BTreeMap<Part, Value>,
    written_entries: Vec<Value>,
    wan: Wan,
    hosts: BTreeMap<Node, Host>,
    pub(super) peer: Option<Peer>,
    pub(super) network: Network,
}

impl Deployment {
    pub(super) fn start(model: &Model, family: Family) -> Self {
        let mut mesh = Self::start_agents(family);
        for dc in Dc::ALL {
            let path = "/v1/internal/qualified-namespaces/prod";
            put(mesh.server(model, dc), path, &Value::Null);
        }
        mesh.run_snapshot_command(Node::Server(Dc::Dc2, 1), "save");
        listeners::write_certificate(&mesh, model);
        gateways::publish_external_addresses(&mesh, model);
        mesh.write_entries(model);
        let instances = model.instances.iter().flat_map(|instance| instance.processes());
        let callers = Caller::ALL.map(Part::Caller);
        let parts = Vec::from_iter(instances.chain(Part::gateways()).chain(callers));
        mesh.create_tokens(model);
        pod::start_api_server(mesh.machine(Node::Callers(Dc::Dc1)));
        pod::write_services(&mesh, model);
        parts.into_iter().for_each(|part| mesh.add(part));
        mesh
    }

    fn start_agents(family: Family) -> Self {
        let federation = Federation::start_with(&binary("lictor"), family, configure_server);
        let names = ["callers", "apps1", "apps2", "border1", "border2"];
        let clients = [1, 2].map(|number| federation.start_clients(number, names));
        let Federation { primary, secondary, network } = federation;
        let mut sites = [primary.servers, secondary.servers];
        sites.iter_mut().zip(clients).for_each(|(site, clients)| site.extend(clients));
        let router = network.machine("router", Ipv4Addr::new(10, 0, 0, 254));
        let wan = Wan::between(router, &Vec::from_iter(&sites[0]), &Vec::from_iter(&sites[1]));
        let hosts = Node::all().zip(sites.into_iter().flatten().map(Host::new)).collect();
        let (registered, applications, port_holder, tokens, written_entries) = Default::default();
        Self {
            registered,
            applications,
            port_holder,
            tokens,
            written_entries,
            wan,
            hosts,
            peer: None,
            network,
        }
    }

    fn create_tokens(&mut self, model: &Model) {
        let sidecars = Instance::all().filter(|it| !it.is_external()).map(Part::Sidecar);
        let proxies = sidecars.chain(Part::gateways()).chain(Caller::ALL.map(Part::Caller));
        for part in proxies.filter(|it| *it != Part::POD) {
            let token = create_token(self.server(model, Dc::Dc1), &Registration::of(part));
            self.tokens.insert(part, token);
        }
        wait_for("replicated tokens", || {
            let list = get(self.server(model, Dc::Dc2), "/v1/acl/tokens")?.to_string();
            self.tokens
                .values()
                .all(|token| list.contains(token["AccessorID"].as_str().unwrap()))
                .then_some(())
                .ok_or(list)
        });
    }

    pub(super) fn machine(&self, node: Node) -> &Machine {
        &self.hosts[&node].machine
    }

    pub(super) fn host_of(&mut self, part: Part) -> &mut Host {
        self.hosts.get_mut(&part.node().unwrap()).unwrap()
    }

    /// Returns a server without a fault.
    pub(super) fn server(&self, model: &Model, dc: Dc) -> &Machine {
        let works = |node: &Node| model.is_passing(Part::Agent(*node));
        self.machine(dc.servers().into_iter().find(works).unwrap())
    }

    /// Writes the changed entries in the primary, and deletes those that the model no longer has.
    pub(super) fn write_entries(&mut self, model: &Model) {
        let (server, wanted) = (self.server(model, Dc::Dc1), entries(&model.config));
        for entry in wanted.iter().filter(|entry| !self.written_entries.contains(entry)) {
            write_entry(server, entry);
        }
        let kept = BTreeSet::from_iter(wanted.iter().map(entry_path));
        for path in self.written_entries.iter().map(entry_path).filter(|it| !kept.contains(it)) {
            send_until_accepted(server, &Method::DELETE, &path, &Value::Null);
        }
        self.written_entries = wanted;
    }

    /// Registers and starts an application or a proxy.
    pub(super) fn add(&mut self, part: Part) {
        if part == Part::POD {
            pod::register(self);
        } else {
            let machine = &self.host_of(part).machine;
            let definition = Registration::of(part).definition(machine.ip());
            put(machine, "/v1/agent/service/register", &definition);
        }
        self.registered.insert(part);
        self.start_process(part);
    }

    pub(super) fn remove(&mut self, part: Part) {
        let path = format!("/v1/agent/service/deregister/{}", Registration::of(part).id);
        put(&self.host_of(part).machine, &path, &Value::Null);
        self.registered.remove(&part);
        self.kill_process(part);
    }

    /// The program's sidecar listens for three seconds, and must get no call.
    pub(super) fn run_failing_program(&self, beside: Instance) {
        let (machine, name) = (self.machine(beside.node()), beside.0.name());
        let token = self.write_token_file(Part::Sidecar(beside));
        let flags = format!("-token-file '{}' -name {name} -port 7999", token.display());
        let output = machine.sh(&format!("consul run {flags} -- sh -c 'sleep 3; exit 3'"));
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        let services = get(machine, "/v1/agent/services").unwrap().to_string();
        assert!(!services.contains(&format!("{name}-7999")), "{services}");
    }

    pub(super) fn set_maintenance(&self, instance: Instance, is_on: bool) {
        let path = format!("/v1/agent/service/maintenance/{instance}?enable={is_on}");
        put(self.machine(instance.node()), &path, &Value::Null);
    }

    /// Starts with the agents that deny, so that no step allows more than the old or new policy.
    pub(super) fn set_default_policy(&self, policy: DefaultPolicy) {
        let allows = |node: &Node| match policy {
            DefaultPolicy::DenyOnClients => matches!(node, Node::Server(..)),
            _ => policy == DefaultPolicy::Allow,
        };
        let (allowing, denying): (Vec<_>, Vec<_>) = Node::all().partition(allows);
        for (nodes, action) in [(denying, "deny"), (allowing, "allow")] {
            for machine in nodes.into_iter().map(|it| self.machine(it)) {
                machine.write_config("policy.json", &json!({"default_intention_policy": action}));
                put(machine, "/v1/agent/reload", &Value::Null);
            }
        }
    }

    pub(super) fn run_snapshot_command(&self, server: Node, verb: &str) {
        let command = format!("consul snapshot {verb} -token {MANAGEMENT_TOKEN} saved.snap");
        wait_for(&command, || {
            let output = self.machine(server).sh(&command);
            output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
        });
    }

    pub(super) fn upgrade_agent(&mut self, node: Node) {
        self.host_of(Part::Agent(node)).machine.upgrade();
    }

    /// A proxy opens its port only when it has a configuration.
    pub(super) fn restart_without_servers(&mut self, part: Part) {
        let servers = part.node().unwrap().dc().servers().map(Part::Agent);
        servers.into_iter().for_each(|it| self.signal(it, Signal::SIGSTOP));
        self.kill_process(part);
        self.start_process(part);
        let port = Registration::of(part).public_port().unwrap();
        self.host_of(part)
            .wait_for_output(&format!("ss -Hltn sport = {port} | head -1 | wc -l"), "1");
        servers.into_iter().for_each(|it| self.signal(it, Signal::SIGCONT));
    }

    pub(super) fn delay_wan(&self, model: &Model) {
        self.wan.set_round_trip(Duration::from_millis(model.wan_round_trip_ms.into()));
        if !model.has_fault(Part::Wan) {
            let [one, other] = Dc::ALL.map(|dc| self.server(model, dc));
            self.wan.verify_delay(one, other).unwrap();
        }
    }

    pub(super) fn inject(&mut self, model: &Model, part: Part, fault: Fault) {
        match (fault, part.node()) {
            (Fault::Killed, _) => self.for_each_process(part, Self::kill_process),
            (Fault::Paused, _) => self.signal(part, Signal::SIGSTOP),
            (Fault::Hung, _) => self.set_hung(part, true),
            (Fault::TokenDeleted | Fault::TokenRevoked, _) => {
                self.delete_token(model, &self.tokens[&part], fault == Fault::TokenRevoked)
            }
            (Fault::CutOff, Some(node)) => {
                net::isolate(self.machine(node), self.machine(Node::Callers(node.dc()))).unwrap();
            }
            (Fault::CutOff, None) => self.wan.set_dropped(&self.wan_users(part), true),
        }
    }

    pub(super) fn repair(&mut self, model: &Model, part: Part, fault: Fault) {
        match (fault, part.node()) {
            (Fault::Killed, _) => self.for_each_process(part, Self::start_process),
            (Fault::Paused, _) => self.signal(part, Signal::SIGCONT),
            (Fault::Hung, _) => self.set_hung(part, false),
            (Fault::TokenDeleted | Fault::TokenRevoked, _) => {
                put(self.server(model, Dc::Dc1), "/v1/acl/token", &self.tokens[&part])
            }
            (Fault::CutOff, Some(node)) => net::reconnect(self.machine(node)),
            (Fault::CutOff, None) => self.wan.set_dropped(&self.wan_users(part), false),
        }
    }

    pub(super) fn delete_token(&self, model: &Model, token: &Value, revokes: bool) {
        let (server, accessor) =
            (self.server(model, Dc::Dc1), token["AccessorID"].as_str().unwrap());
        if revokes {
            put(server, "/v1/connect/ca/revocations", &json!({"AccessorID": accessor}));
        }
        send_until_accepted(
            server,
            &Method::DELETE,
            &format!("/v1/acl/token/{accessor}"),
            &Value::Null,
        );
    }

    pub(super) fn write_token_file(&self, part: Part) -> PathBuf {
        let path = self
            .machine(part.node().unwrap())
            .dir()
            .join(format!("{}.token", Registration::of(part).id));
        fs::write(&path, self.tokens[&part]["SecretID"].as_str().unwrap()).unwrap();
        path
    }

    fn set_hung(&self, part: Part, is_hung: bool) {
        let Part::Application(instance) = part else { panic!("{part:?} cannot hang") };
        self.applications[&instance].is_hung.send_replace(is_hung);
    }

    fn wan_users(&self, wan: Part) -> Vec<IpAddr> {
        let users = Node::all().filter(|it| wan == Part::Wan || !matches!(it, Node::Server(..)));
        users.map(|node| self.machine(node).ip()).collect()
    }

    /// Visits one process, or a machine's agent and then its other processes.
    fn for_each_process(&mut self, part: Part, visit: impl Fn(&mut Self, Part)) {
        let Part::Machine(node) = part else { return visit(self, part) };
        let others = self.registered.clone().into_iter().filter(|it| it.node() == Some(node));
        [Part::Agent(node)].into_iter().chain(others).for_each(|process| visit(self, process));
    }

    fn start_process(&mut self, part: Part) {
        match part {
            Part::Agent(_) => self.host_of(part).machine.restart(),
            Part::Application(instance) => {
                let application = Application::start(self.machine(instance.node()), instance);
                self.applications.insert(instance, application);
            }
            Part::POD => {
                let command = pod::sidecar_command(self);
                self.host_of(part).spawn(&Registration::of(part).id, &command);
            }
            _ => {
                let registration = Registration::of(part);
                let command = registration.command(&self.write_token_file(part));
                self.host_of(part).spawn(&registration.id, &command);
            }
        }
    }

    fn kill_process(&mut self, part: Part) {
        match part {
            Part::Agent(_) => self.host_of(part).machine.kill(),
            Part::Application(instance) => self.applications.remove(&instance).unwrap().kill(),
            _ => self.host_of(part).kill(&Registration::of(part).id),
        }
    }

    pub(super) fn signal(&mut self, part: Part, signal: Signal) {
        self.for_each_process(part, |mesh, part| match part {
            Part::Agent(_) => mesh.host_of(part).machine.signal(signal),
            // Applications are tasks of the test's process.
            Part::Application(_) => {}
            _ => mesh.host_of(part).process(&Registration::of(part).id).signal(signal),
        });
    }

    pub(super) fn copy_logs(&self, to: &Path) {
        let machines = self.hosts.values().map(|it| &it.machine);
        for machine in machines.chain(self.peer.iter().flat_map(Peer::machines)) {
            let to = to.join(machine.name());
            fs::create_dir_all(&to).unwrap();
            for file in fs::read_dir(machine.dir()).unwrap().flatten() {
                if file.path().extension().is_some_and(|extension| extension == "log") {
                    fs::copy(file.path(), to.join(file.file_name())).unwrap();
                }
            }
        }
    }
}

fn configure_server(server: &Machine) {
    let [key, log] = [KEY_FILE, AUDIT_FILE].map(|name| server.dir().join(name));
    fs::write(&key, FIRST_KEY).unwrap();
    let audit = json!({"enabled": true, "sink": {"file": {"path": log}}});
    let config = json!({"connect": {"ca_encryption_key_file": key}, "audit": audit});
    server.write_config("secrets.json", &config);
    if server.name().starts_with(Dc::Dc1.name()) {
        server.write_config(
            "kubernetes.json",
            &crate::pod_api_server::server_settings(pod::api_server_address(server.family())),
        );
    }
}

pub(super) fn put(machine: &Machine, path: &str, body: &Value) {
    send_until_accepted(machine, &Method::PUT, path, body);
}

pub(super) fn rotate_root(agent: &Machine) {
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let config = json!({"Provider": "consul", "Config": {"PrivateKey": key}});
    put(agent, "/v1/connect/ca/configuration", &config);
}

pub(super) fn create_token(server: &Machine, proxy: &Registration) -> Value {
    let name = format!("proxy-{}", rand::random::<u64>());
    put(server, "/v1/acl/policy", &json!({"Name": name, "Rules": proxy.acl_rules()}));
    let request = json!({"Policies": [{"Name": name}]});
    let token = wait_for("a new token", || federation::put(server, "/v1/acl/token", &request));
    Value::from_iter(["AccessorID", "SecretID", "Policies"].map(|key| (key, token[key].clone())))
}

fn entry_path(entry: &Value) -> String {
    let [kind, name] = ["Kind", "Name"].map(|key| entry[key].as_str().unwrap());
    format!("/v1/config/{kind}/{name}")
}
