//! The benchmark `tests/bench/run.sh health`: how long new calls to another datacenter go wrong
//! after a fault. lictor's sidecar and Envoy call the same instances at the same time.

use super::{
    model::{Fault, Mode},
    operations::Operation::{self, Break, Repair, SetMaintenance, SetMode},
    run::Run,
    topology::{Caller, Dc, Flow, Instance, Node, Part, Service, Style},
};
use crate::settings;

/// Returns each fault with its name and its repair.
fn faults(mode: Mode) -> Vec<(String, Operation, Operation)> {
    let mut faults = Vec::from([Service::Db, Service::Api, Service::Feed].map(|service| {
        let instance = Instance(service, Dc::Dc2, 1);
        let name = format!("Maintenance, `{}`", service.protocol().name());
        (name, SetMaintenance(instance, true), SetMaintenance(instance, false))
    }));
    let gateway = (mode != Mode::None).then_some(("gateway", Node::Border(Dc::Dc2, 1)));
    for (role, node) in [("instance", Node::Apps(Dc::Dc2, 1))].into_iter().chain(gateway) {
        let machine = Part::Machine(node);
        faults.push((
            format!("Silent {role} machine"),
            Break(machine, Fault::CutOff),
            Repair(machine),
        ));
    }
    faults
}

#[test]
#[ignore = "tests/bench/run.sh health runs it"]
fn on_demand_install_envoy() {
    assert!(harness::tools::envoy().is_file());
}

#[test]
#[ignore = "tests/bench/run.sh health runs it"]
fn on_demand_reaction_times() {
    let rounds = settings::count("ROUNDS", 1);
    let mut run = Run::start(harness::Family::Ipv4);
    run.wait_until_ready().unwrap_or_else(|problem| panic!("{problem}"));
    let mut perform = |operation| run.perform(operation).unwrap_or_else(|it| panic!("{it}"));
    println!("\n| Mode | Fault | lictor, s | Envoy, s |\n|---|---|---|---|");
    for mode in [Mode::Local, Mode::Remote, Mode::None] {
        perform(SetMode(mode));
        for (name, fault, repair) in faults(mode) {
            let steps = Vec::from_iter((0..rounds).map(|_| (perform(fault), perform(repair)).0));
            let [ours, envoy] = [Caller::Web, Caller::EnvoyShop].map(|caller| {
                let is_call = |flow: Flow| flow.caller == caller && flow.style != Style::LongStream;
                steps.iter().map(|step| step.reaction_time(is_call)).max().unwrap().as_secs_f64()
            });
            println!("| {mode:?} | {name} | {ours:.1} | {envoy:.1} |");
        }
    }
}
