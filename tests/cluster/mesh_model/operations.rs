//! The operations: how each one is drawn, changes the model, and is performed on the mesh.
//!
//! A new operation needs a variant, a line in [`GENERATORS`] and an arm in `update`. It needs an arm
//! in `perform` unless it only changes config entries.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _, seq::IteratorRandom as _};
use serde::{Deserialize, Serialize};

use self::Operation::*;
use super::{
    balancing::{self, Defect},
    deployment::{Deployment, rotate_root},
    gateways, listeners,
    model::{Access, DefaultPolicy, EdgeRules, Fault, Mode, Model, Resolver, Source},
    operator,
    peer::Change,
    pod,
    registration::Registration,
    secrets, teams,
    topology::{Caller, Dc, Instance, Node, Part, Protocol, Service, Version},
};

/// With more faults, most calls would be free to fail.
const MAX_FAULTS: usize = 2;
/// A proxy can miss three. The third may come while it reconnects.
const MAX_MISSED_ROTATIONS: u8 = 2;

/// `None` removes a setting.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Operation {
    Add(Instance),
    Remove(Instance),
    SetMaintenance(Instance, bool),
    SetIntention(Source, Service, Option<Access>),
    /// Denies a caller through the secondary, while a Kubernetes resource manages the intentions.
    DenyInEmergency(Caller, Service),
    /// Reloads all agents.
    SetDefaultPolicy(DefaultPolicy),
    SetResolver(Service, Option<Resolver>),
    SetDefaultSubset(Service, Option<Version>),
    SetSplitter(Service, Option<u8>),
    SetAdminRoute(Service, Option<Version>),
    /// Attaches an HTTPRoute or a GRPCRoute to the Kubernetes Service.
    SetAttachedRoute(Service, Option<u8>),
    /// Gives the Kubernetes Service another name than its pods, and an `appProtocol`.
    SetServiceRenamed(Service, bool),
    SetExposed(Service, bool),
    SetEdgeRules(Service, Option<EdgeRules>),
    SetLegacyLinked(bool),
    SetMode(Mode),
    TakePort(Service),
    FreePort,
    SetCertificateExpired(bool),
    RotateRoot,
    /// Restores a snapshot with other intentions in the primary, and repairs it as an operator does.
    Rebuild,
    /// Sets the round-trip time in milliseconds.
    DelayWan(u16),
    Break(Part, Fault),
    Repair(Part),
    /// Kills a process, or all processes of a machine, and starts them again at once.
    Restart(Part),
    /// Restarts a proxy while all servers of its datacenter are paused.
    RestartWithoutServers(Part),
    UpgradeAgent(Node),
    /// Restores a snapshot without any entry, instance or proxy token in the secondary.
    RestoreSecondary,
    Drain(Part),
    RenewCertificate,
    /// Gives the host names of the external service other addresses.
    MoveLegacy,
    /// Another team tries to take over `db` and the mesh gateways.
    Intrude,
    /// Upgrades an agent in place to a file without the default deny, calls it without a token, and
    /// undoes the change.
    WeakenAclFile(Node),
    /// Writes a new token into a proxy's file. With `true`, the old one is then revoked.
    RotateToken(Part, bool),
    /// Gives the servers a new first encryption key, with two rounds of restarts in place.
    RotateEncryptionKey(Dc),
    /// Starts a program that never listens under `lictor run`, beside this instance.
    RunFailingProgram(Instance),
    /// Makes an instance slow or failing until a caller avoids it.
    Degrade(Instance, Defect),
    Peering(Change),
}

type Generator = fn(&mut StdRng, &Model) -> Option<Operation>;

/// Each generator has a relative weight. It may return an operation that does not apply.
const GENERATORS: &[(u32, Generator)] = &[
    (3, |rng, model| {
        Instance::all().filter(|it| !model.instances.contains(it)).choose(rng).map(Add)
    }),
    (2, |rng, model| Some(Remove(instance(rng, model)?))),
    (5, |rng, model| Some(SetMaintenance(instance(rng, model)?, true))),
    (4, |rng, model| Some(SetMaintenance(*model.in_maintenance.iter().choose(rng)?, false))),
    (6, |rng, _| Some(SetIntention(source(rng), service(rng), Some(one_of(rng, ACCESSES))))),
    (3, |rng, model| {
        let (service, source) = *model.config.intentions.keys().choose(rng)?;
        Some(SetIntention(source, service, None))
    }),
    (5, |rng, _| Some(SetResolver(service(rng), Some(Resolver::FailoverToOtherDc)))),
    (3, |rng, _| Some(SetResolver(service(rng), one_of(rng, RESOLVERS)))),
    (2, |rng, _| Some(SetDefaultSubset(service(rng), one_of(rng, SUBSETS)))),
    (4, |rng, _| Some(SetSplitter(service(rng), one_of(rng, SPLITS)))),
    (8, |rng, _| Some(SetAttachedRoute(service(rng), one_of(rng, SPLITS)))),
    (4, |rng, _| Some(SetAdminRoute(service(rng), one_of(rng, SUBSETS)))),
    (4, |rng, _| Some(SetExposed(service(rng), rng.random_bool(0.7)))),
    (5, |rng, _| Some(SetEdgeRules(service(rng), one_of(rng, EDGE_RULES)))),
    (4, |rng, _| Some(SetLegacyLinked(rng.random_bool(0.8)))),
    (8, |rng, _| Some(SetMode(one_of(rng, MODES)))),
    (2, |_, _| Some(RotateRoot)),
    (3, |_, _| Some(Rebuild)),
    (5, |rng, _| Some(DelayWan(one_of(rng, [0, 40, 180, 320])))),
    (3, |rng, model| Some(Break(process(rng, model)?, Fault::Killed))),
    (4, |rng, model| Some(Break(process(rng, model)?, Fault::Paused))),
    (1, |rng, _| Some(Break(machine(rng), Fault::Paused))),
    (3, |rng, _| Some(Break(machine(rng), Fault::CutOff))),
    (2, |rng, _| Some(Break(one_of(rng, [Part::ProxyWan, Part::Wan]), Fault::CutOff))),
    (2, |rng, model| Some(Break(Part::Application(instance(rng, model)?), Fault::Hung))),
    (2, |rng, model| Some(Break(Part::Sidecar(instance(rng, model)?), Fault::TokenDeleted))),
    (1, |rng, model| Some(Break(Part::Sidecar(instance(rng, model)?), Fault::TokenRevoked))),
    (4, |rng, model| Some(RotateToken(process(rng, model)?, rng.random()))),
    (2, |rng, _| Some(TakePort(service(rng)))),
    (5, |_, _| Some(FreePort)),
    (1, |rng, _| Some(SetDefaultPolicy(one_of(rng, DEFAULT_POLICIES)))),
    (1, |_, _| Some(SetCertificateExpired(true))),
    (6, |_, _| Some(SetCertificateExpired(false))),
    (14, |rng, model| model.faults.keys().choose(rng).copied().map(Repair)),
    (3, |rng, model| process(rng, model).map(Restart)),
    (1, |rng, _| Some(Restart(machine(rng)))),
    (2, |rng, model| process(rng, model).map(RestartWithoutServers)),
    (3, |rng, _| Some(UpgradeAgent(one_of(rng, Node::all())))),
    (1, |_, _| Some(RestoreSecondary)),
    (4, |rng, model| process(rng, model).map(Drain)),
    (1, |_, _| Some(RenewCertificate)),
    (2, |_, _| Some(MoveLegacy)),
    (16, |rng, model| Some(Peering(Change::draw(rng, model)))),
];

const MODES: [Mode; 3] = [Mode::None, Mode::Local, Mode::Remote];
const ACCESSES: [Access; 3] = [Access::Allow, Access::Deny, Access::DenyAdmin];
const DEFAULT_POLICIES: [DefaultPolicy; 3] =
    [DefaultPolicy::Deny, DefaultPolicy::Allow, DefaultPolicy::DenyOnClients];
const EDGE_RULES: [Option<EdgeRules>; 4] =
    [None, Some(EdgeRules::Admit), Some(EdgeRules::Exclude), Some(EdgeRules::ExcludeFromAdmin)];
const SPLITS: [Option<u8>; 4] = [None, Some(0), Some(50), Some(100)];
const SUBSETS: [Option<Version>; 3] = [None, Some(Version::V1), Some(Version::V2)];
const RESOLVERS: [Option<Resolver>; 4] = [
    None,
    Some(Resolver::Redirect(Dc::Dc1)),
    Some(Resolver::Redirect(Dc::Dc2)),
    Some(Resolver::FailoverToSubset(Version::V2)),
];

impl Operation {
    /// Draws the start of a list. Most faults matter only with gateways or a failover target.
    pub(super) fn draw_opening(rng: &mut StdRng) -> [Self; 2] {
        [SetMode(one_of(rng, MODES)), SetResolver(service(rng), Some(Resolver::FailoverToOtherDc))]
    }

    pub(super) fn draw(rng: &mut StdRng, model: &Model) -> Option<Self> {
        let (_, generate) = GENERATORS.choose_weighted(rng, |(weight, _)| *weight).unwrap();
        generate(rng, model)
    }

    /// Returns the model after the operation, or `None` if it is impossible or changes nothing.
    pub(super) fn apply(self, before: &Model) -> Option<Model> {
        let mut model = before.clone();
        self.update(&mut model)?;
        model.replicate();
        let keeps_model = matches!(
            self,
            RotateRoot
                | Rebuild
                | Intrude
                | WeakenAclFile(_)
                | RotateToken(..)
                | RotateEncryptionKey(_)
                | RunFailingProgram(_)
                | Degrade(..)
                | RestoreSecondary
                | Drain(_)
                | RenewCertificate
                | Restart(_)
                | RestartWithoutServers(_)
                | UpgradeAgent(_)
                | Peering(Change::KillLeader(_) | Change::RotateRoot)
        );
        (model != *before || keeps_model).then_some(model)
    }

    fn update(self, model: &mut Model) -> Option<()> {
        let is_http = |service: Service| service.protocol() != Protocol::Tcp;
        match self {
            Add(it) if is_intact(model, it) => include(&mut model.instances, it, true),
            Remove(it) if is_intact(model, it) => {
                model.instances.remove(&it);
                model.in_maintenance.remove(&it);
            }
            SetMaintenance(it, is_on) if is_intact(model, it) && model.instances.contains(&it) => {
                include(&mut model.in_maintenance, it, is_on);
            }
            SetIntention(from, to, access) if is_http(to) || access != Some(Access::DenyAdmin) => {
                set(&mut model.config.intentions, (to, from), access);
            }
            DenyInEmergency(caller, service)
                if model.faults.is_empty()
                    && model.config.intentions.keys().any(|(to, _)| *to == service) =>
            {
                model.config.intentions.insert((service, Source::Caller(caller)), Access::Deny);
            }
            SetDefaultPolicy(policy) if model.faults.is_empty() => model.default_policy = policy,
            SetResolver(it, resolver) => set(&mut model.config.resolvers, it, resolver),
            SetDefaultSubset(it, subset) => set(&mut model.config.default_subsets, it, subset),
            SetSplitter(it, percent) if is_http(it) && percent <= Some(100) => {
                set(&mut model.config.splitters, it, percent);
            }
            SetAdminRoute(it, to) if is_http(it) => set(&mut model.config.admin_routes, it, to),
            SetAttachedRoute(it, percent)
                if it.has_kubernetes_service() && percent <= Some(100) =>
            {
                set(&mut model.config.attached_routes, it, percent);
            }
            SetServiceRenamed(of, is_on) => include(&mut model.config.renamed_services, of, is_on),
            SetExposed(Service::Db, _) if model.is_certificate_expired => return None,
            SetExposed(it, is_exposed) => include(&mut model.config.unexposed, it, !is_exposed),
            SetEdgeRules(it, Some(EdgeRules::ExcludeFromAdmin)) if !is_http(it) => return None,
            SetEdgeRules(it, rules) => set(&mut model.config.edge_rules, it, rules),
            SetLegacyLinked(is_linked) => model.config.is_legacy_linked = is_linked,
            SetMode(mode) => model.config.mode = mode,
            TakePort(it) if model.taken_port.is_none() => model.taken_port = Some(it),
            FreePort => model.taken_port = None,
            // The certificate must reach the gateway before it expires. Only a route opens its listener.
            SetCertificateExpired(it)
                if model.faults.is_empty() && !model.config.unexposed.contains(&Service::Db) =>
            {
                model.is_certificate_expired = it
            }
            RenewCertificate => SetCertificateExpired(false).update(model)?,
            MoveLegacy => model.is_legacy_moved ^= true,
            Drain(it)
                if model.faults.is_empty() && model.taken_port.is_none() && is_gateway(it) => {}
            RotateRoot if model.missed_rotations < MAX_MISSED_ROTATIONS => {
                model.missed_rotations += 1
            }
            // The model has no notion of a change of health while proxies wait.
            Rebuild | RestoreSecondary if model.faults.is_empty() => {}
            Intrude | WeakenAclFile(_) | RotateEncryptionKey(_) if model.faults.is_empty() => {}
            RunFailingProgram(it) if model.faults.is_empty() && !it.is_external() => {}
            Degrade(instance, _) if balancing::can_degrade(model, instance) => {}
            Peering(it) if model.faults.is_empty() => it.update(&mut model.config.peering)?,
            DelayWan(millis) => model.wan_round_trip_ms = millis,
            Break(it, fault) if can_break(model, it, fault) => {
                model.faults.insert(it, fault);
                model.revocations += usize::from(model.is_revoked(it));
            }
            RotateToken(it, revokes)
                if is_agent_proxy_without_faults(model, it) && !it.is_envoy() =>
            {
                model.revocations += usize::from(revokes);
            }
            // The token would not reach the secondary.
            Repair(part) if lacks_token(model, part) && model.has_fault(Part::Wan) => return None,
            Repair(it) => _ = model.faults.remove(&it),
            Restart(it) if it.node().is_some() && can_disturb(model, it) => {}
            RestartWithoutServers(it)
                if is_agent_proxy_without_faults(model, it)
                    && Registration::of(it).public_port().is_some() => {}
            UpgradeAgent(it) if can_disturb(model, Part::Agent(it)) => {}
            _ => return None,
        }
        if model.faults.is_empty() {
            model.missed_rotations = 0;
        }
        Some(())
    }

    pub(super) fn perform(self, mesh: &mut Deployment, before: &Model, after: &Model) {
        match self {
            Add(instance) => instance.processes().into_iter().for_each(|it| mesh.add(it)),
            Remove(instance) => {
                instance.processes().into_iter().rev().for_each(|it| mesh.remove(it))
            }
            SetMaintenance(instance, is_on) => mesh.set_maintenance(instance, is_on),
            SetDefaultPolicy(policy) => mesh.set_default_policy(policy),
            SetAttachedRoute(service, _) => pod::write_route(mesh, after, service),
            SetServiceRenamed(..) => pod::write_services(mesh, after),
            TakePort(service) => {
                mesh.port_holder = Some(listeners::take_port(mesh, after, service))
            }
            FreePort => mesh.port_holder.take().unwrap().kill(),
            MoveLegacy => gateways::publish_external_addresses(mesh, after),
            Drain(part) => gateways::drain(mesh, after, part),
            SetCertificateExpired(_) | RenewCertificate => {
                listeners::replace_certificate(mesh, after)
            }
            RotateRoot => rotate_root(mesh.server(after, Dc::Dc1)),
            Peering(change) => change.perform(mesh, after),
            Rebuild => operator::restore_and_rebuild(mesh, after),
            DenyInEmergency(caller, service) => {
                operator::deny_in_emergency(mesh, after, caller, service)
            }
            Intrude => teams::intrude(mesh, after),
            WeakenAclFile(node) => teams::weaken_acl_file(mesh, node),
            RotateToken(part, revokes) => teams::rotate_token(mesh, after, part, revokes),
            RotateEncryptionKey(dc) => secrets::rotate_key(mesh, dc),
            RunFailingProgram(it) => mesh.run_failing_program(it),
            Degrade(instance, defect) => balancing::degrade(mesh, after, instance, defect),
            DelayWan(_) => mesh.delay_wan(after),
            Break(part, fault) => mesh.inject(before, part, fault),
            Repair(part) => mesh.repair(before, part, before.faults[&part]),
            Restart(part) => {
                mesh.inject(before, part, Fault::Killed);
                mesh.repair(before, part, Fault::Killed);
            }
            RestartWithoutServers(part) => mesh.restart_without_servers(part),
            UpgradeAgent(node) => mesh.upgrade_agent(node),
            RestoreSecondary => {
                // The snapshot is from the start, when the servers denied by default.
                let verb = match before.default_policy {
                    DefaultPolicy::Deny => "restore",
                    _ => "restore -accept-weaker-security",
                };
                mesh.run_snapshot_command(Node::Server(Dc::Dc2, 1), verb);
            }
            _ => mesh.write_entries(after),
        }
        pod::follow_health(mesh, before, after);
    }

    /// Returns the parts whose calls may fail for a while, and the cause. No other call may fail.
    pub(super) fn disturbances(self, before: &Model) -> Vec<(Part, Fault)> {
        match self {
            Remove(instance) | Degrade(instance, Defect::Failing) => {
                vec![(Part::Application(instance), Fault::Killed)]
            }
            // Calls fail over while only one datacenter has applied the change.
            SetLegacyLinked(_) => {
                Dc::ALL.map(|dc| (Part::TerminatingGateway(dc, 1), Fault::Killed)).into()
            }
            Restart(part) | Drain(part) | RotateToken(part, true) => vec![(part, Fault::Killed)],
            RestartWithoutServers(part) => {
                vec![(part, Fault::Killed), reconnect(part.node().unwrap().dc())]
            }
            // A client agent ends its proxies' streams, so that they get its new policy.
            SetDefaultPolicy(_) => Dc::ALL.map(reconnect).into(),
            UpgradeAgent(node) | WeakenAclFile(node) => vec![reconnect(node.dc())],
            RotateEncryptionKey(dc) => vec![reconnect(dc)],
            Peering(Change::KillLeader(_)) => vec![reconnect(Dc::Dc1)],
            // The catalog is empty until the agents have synced.
            RestoreSecondary => Node::all()
                .filter(|it| it.dc() == Dc::Dc2)
                .map(|it| (Part::Machine(it), Fault::Killed))
                .collect(),
            Break(part, fault) => vec![(part, fault)],
            Repair(part) => vec![(part, before.faults[&part])],
            _ => Vec::new(),
        }
    }
}

/// A disturbed server delays updates, but excuses no failure.
fn reconnect(dc: Dc) -> (Part, Fault) {
    (Part::Agent(Node::Server(dc, 1)), Fault::Killed)
}

fn lacks_token(model: &Model, part: Part) -> bool {
    matches!(model.faults.get(&part), Some(Fault::TokenDeleted | Fault::TokenRevoked))
}

/// Returns whether neither the instance nor its agent has a fault.
fn is_intact(model: &Model, instance: Instance) -> bool {
    let works = |part| model.is_passing(part) && !model.has_fault(part);
    Instance::all().any(|it| it == instance) && instance.processes().into_iter().all(works)
}

/// Excludes the pod, which has no ACL token and no saved state.
fn is_agent_proxy_without_faults(model: &Model, part: Part) -> bool {
    part.is_proxy() && part != Part::POD && model.faults.is_empty() && can_disturb(model, part)
}

fn is_gateway(part: Part) -> bool {
    Part::gateways().any(|it| it == part) || matches!(part, Part::Caller(it) if it.is_gateway())
}

fn can_break(model: &Model, part: Part, fault: Fault) -> bool {
    let is_possible = match part {
        // The model has no notion of a caller with outdated routes, so callers only restart.
        _ if matches!(part.node(), Some(Node::Callers(_))) => false,
        Part::Application(_) => matches!(fault, Fault::Killed | Fault::Hung),
        Part::Sidecar(_) if matches!(fault, Fault::TokenDeleted | Fault::TokenRevoked) => {
            !model.has_fault(Part::Wan)
        }
        _ if matches!(fault, Fault::Hung | Fault::TokenDeleted | Fault::TokenRevoked) => false,
        Part::Machine(_) => true,
        Part::ProxyWan | Part::Wan => fault == Fault::CutOff,
        _ => fault != Fault::CutOff,
    };
    is_possible && model.faults.len() < MAX_FAULTS && can_disturb(model, part)
}

/// The WAN, each machine and each group of servers have one fault at most, which keeps the quorum.
fn can_disturb(model: &Model, part: Part) -> bool {
    let domain = |part: Part| match part.node() {
        Some(Node::Server(dc, _)) => Some(Node::Server(dc, 1)),
        node => node,
    };
    let exists = match part {
        Part::Application(it) | Part::Sidecar(it) => {
            model.instances.contains(&it) && it.processes().contains(&part)
        }
        _ => part.node().is_none_or(|node| Node::all().any(|it| it == node)),
    };
    exists && model.faults.keys().all(|broken| domain(*broken) != domain(part))
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    map.remove(&key);
    map.extend(value.map(|value| (key, value)));
}

fn include<T: Ord>(set: &mut BTreeSet<T>, item: T, is_included: bool) {
    set.remove(&item);
    set.extend(is_included.then_some(item));
}

fn one_of<T>(rng: &mut StdRng, choices: impl IntoIterator<Item = T>) -> T {
    choices.into_iter().choose(rng).unwrap()
}

fn service(rng: &mut StdRng) -> Service {
    one_of(rng, Service::ALL)
}

fn source(rng: &mut StdRng) -> Source {
    let wildcards = [Source::ProdNamespace, Source::Any];
    one_of(rng, Caller::ALL.map(Source::Caller).into_iter().chain(wildcards))
}

fn instance(rng: &mut StdRng, model: &Model) -> Option<Instance> {
    model.instances.iter().choose(rng).copied()
}

fn machine(rng: &mut StdRng) -> Part {
    Part::Machine(one_of(rng, Node::all()))
}

fn process(rng: &mut StdRng, model: &Model) -> Option<Part> {
    Some(match rng.random_range(0..8) {
        0 => Part::Application(instance(rng, model)?),
        1 | 2 => Part::Sidecar(instance(rng, model)?),
        3 | 4 => one_of(rng, Part::gateways()),
        5 => Part::Caller(one_of(rng, Caller::ALL)),
        _ => Part::Agent(one_of(rng, Node::all())),
    })
}
