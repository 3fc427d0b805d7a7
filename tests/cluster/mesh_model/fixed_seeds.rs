//! The seeds and operation lists of a full run. A routine run checks only the routine work.
//!
//! A new generator changes the operations of the seeds, so a test checks that they still include
//! the main combinations.

use super::{
    balancing::Defect,
    model::{Access, DefaultPolicy, EdgeRules, Fault, Mode, Model, Resolver, Source},
    operations::Operation::{self, *},
    peer::{Change, Side},
    sequence::generate,
    topology::{Caller, Dc, Flow, Instance, Node, Part, Service, Version},
};

/// The first seed runs on IPv6.
pub(super) const FIXED_SEEDS: [u64; 2] = [328_550, 93_327];
pub(super) const OPERATIONS_PER_SEED: usize = 16;

const TCP_APPLICATION: Part = Part::Application(Instance(Service::Db, Dc::Dc1, 1));
const HTTP_APPLICATION: Part = Part::Application(Instance(Service::Api, Dc::Dc2, 1));
const SIDECAR: Part = Part::Sidecar(Instance(Service::Feed, Dc::Dc2, 2));

/// Faults that pass every health check. No short seed has all of them.
pub(super) const HIDDEN_FAULTS: [Operation; 10] = [
    SetCertificateExpired(true),
    SetCertificateExpired(false),
    Break(SIDECAR, Fault::TokenDeleted),
    Repair(SIDECAR),
    TakePort(Service::Legacy),
    FreePort,
    Break(TCP_APPLICATION, Fault::Hung),
    Break(HTTP_APPLICATION, Fault::Hung),
    Repair(TCP_APPLICATION),
    Repair(HTTP_APPLICATION),
];

/// The deny for `feed` must hold until the end.
pub(super) const ROUTINE_WORK: [Operation; 61] = [
    Degrade(Instance(Service::Api, Dc::Dc1, 1), Defect::Slow),
    Degrade(Instance(Service::Feed, Dc::Dc1, 1), Defect::Failing),
    SetEdgeRules(Service::Db, Some(EdgeRules::Exclude)),
    SetEdgeRules(Service::Api, Some(EdgeRules::ExcludeFromAdmin)),
    SetIntention(Source::Caller(Caller::Web), Service::Api, Some(Access::DenyAdmin)),
    SetIntention(Source::Caller(Caller::Web), Service::Api, None),
    SetEdgeRules(Service::Api, Some(EdgeRules::Exclude)),
    SetEdgeRules(Service::Api, Some(EdgeRules::ExcludeFromAdmin)),
    SetEdgeRules(Service::Db, Some(EdgeRules::Admit)),
    SetAttachedRoute(Service::Feed, Some(50)),
    SetSplitter(Service::Api, Some(100)),
    SetServiceRenamed(Service::Api, true),
    SetAttachedRoute(Service::Api, Some(0)),
    SetSplitter(Service::Api, None),
    SetIntention(Source::Any, Service::Api, None),
    SetDefaultPolicy(DefaultPolicy::DenyOnClients),
    SetDefaultPolicy(DefaultPolicy::Allow),
    SetDefaultPolicy(DefaultPolicy::DenyOnClients),
    SetIntention(Source::Any, Service::Api, Some(Access::Allow)),
    SetIntention(Source::ProdNamespace, Service::Db, Some(Access::Deny)),
    SetIntention(Source::ProdNamespace, Service::Db, None),
    DenyInEmergency(Caller::Web, Service::Feed),
    SetServiceRenamed(Service::Api, false),
    RotateToken(SIDECAR, false),
    RotateToken(Part::Caller(Caller::Web), false),
    RotateToken(Part::Caller(Caller::Jobs), true),
    RotateToken(Part::TerminatingGateway(Dc::Dc2, 1), true),
    MoveLegacy,
    RenewCertificate,
    Drain(Part::Caller(Caller::ApiGateway)),
    Drain(Part::TerminatingGateway(Dc::Dc1, 1)),
    UpgradeAgent(Node::Apps(Dc::Dc2, 2)),
    UpgradeAgent(Node::Server(Dc::Dc1, 1)),
    WeakenAclFile(Node::Apps(Dc::Dc1, 1)),
    WeakenAclFile(Node::Server(Dc::Dc2, 2)),
    RestartWithoutServers(SIDECAR),
    RestartWithoutServers(Part::Caller(Caller::EnvoyShop)),
    RotateEncryptionKey(Dc::Dc2),
    RestoreSecondary,
    SetAttachedRoute(Service::Api, Some(100)),
    Intrude,
    SetAttachedRoute(Service::Api, None),
    RunFailingProgram(Instance(Service::Api, Dc::Dc1, 1)),
    Break(SIDECAR, Fault::TokenDeleted),
    Repair(SIDECAR),
    Peering(Change::Establish),
    Peering(Change::SetAllowed(Side::Mesh, true)),
    Peering(Change::SetAllowed(Side::Peer, true)),
    SetIntention(Source::Caller(Caller::Web), Service::Legacy, Some(Access::Deny)),
    SetSplitter(Service::Legacy, Some(100)),
    Peering(Change::RotateRoot),
    Peering(Change::KillLeader(Side::Peer)),
    RotateRoot,
    SetSplitter(Service::Legacy, None),
    Peering(Change::SetGatewayLost(true)),
    Peering(Change::KillLeader(Side::Mesh)),
    Peering(Change::SetExported(Side::Mesh, false)),
    Peering(Change::SetExported(Side::Mesh, true)),
    SetAdminRoute(Service::Legacy, Some(Version::V2)),
    Peering(Change::SetExported(Side::Peer, false)),
    Peering(Change::Delete),
];

/// An operation, and the state after it.
type Combination = fn(Operation, &Model) -> bool;

const COMBINATIONS: [&[Combination]; 2] = [
    &[
        |it, model| {
            model.config.mode == Mode::Local
                && matches!(it, Break(Part::Machine(Node::Border(..)), Fault::CutOff))
        },
        |it, _| matches!(it, Repair(_)),
        |it, _| matches!(it, SetIntention(_, _, Some(Access::Deny))),
        |it, _| matches!(it, SetSplitter(..) | SetAdminRoute(..)),
        |it, _| matches!(it, Add(_)),
        |it, _| it == RotateRoot,
        |it, _| it == Rebuild,
    ],
    &[
        |it, model| {
            model.config.mode == Mode::Remote
                && matches!(it, SetMaintenance(instance, true) if gateway_must_avoid(instance, model))
        },
        |_, model| has_failover(model) && model.wan_round_trip_ms >= 180,
        |it, model| has_failover(model) && it == Break(Part::ProxyWan, Fault::CutOff),
        |it, _| matches!(it, SetIntention(_, _, Some(Access::DenyAdmin))),
        |it, _| matches!(it, Restart(_)),
        |it, _| matches!(it, SetAttachedRoute(..)),
    ],
];

/// Returns whether calls from the other datacenter continue, and would otherwise reach `instance`.
fn gateway_must_avoid(instance: Instance, model: &Model) -> bool {
    let mut healthy = model.clone();
    healthy.in_maintenance.remove(&instance);
    let is_affected = |flow: Flow| {
        flow.caller.dc() != instance.dc()
            && healthy.expect(flow).instances.contains(&instance)
            && model.expect(flow).instances.iter().any(|it| it.dc() == instance.dc())
            && model.expect(flow).skipped_targets == 0
    };
    model.faults.is_empty() && !instance.is_external() && Flow::all().into_iter().any(is_affected)
}

fn has_failover(model: &Model) -> bool {
    model.config.resolvers.values().any(|resolver| *resolver == Resolver::FailoverToOtherDc)
}

fn includes(seed: u64, combinations: &[Combination]) -> bool {
    let (mut model, mut missing) = (Model::initial(), combinations.to_vec());
    for operation in generate(seed, OPERATIONS_PER_SEED) {
        model = operation.apply(&model).unwrap();
        missing.retain(|matches| !matches(operation, &model));
    }
    missing.is_empty()
}

#[test]
fn fixed_seeds_include_the_main_combinations() {
    let first_from = |at: usize| {
        (FIXED_SEEDS[at]..).step_by(2).take(100_000).find(|seed| includes(*seed, COMBINATIONS[at]))
    };
    assert_eq!([0, 1].map(first_from), FIXED_SEEDS.map(Some), "use the seeds on the left");
}
