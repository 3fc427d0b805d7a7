//! Applies generated operations to a mesh of two datacenters, and compares its traffic with a
//! model. docs/development/mesh-model.md has the commands.
//!
//! Read [`topology`], [`model`] and [`operations`] first. [`run`] and [`timeline`] judge the
//! traffic, and [`exclusions`] lists the known differences.

mod application;
mod balancing;
mod callers;
mod catalog;
mod client;
mod deployment;
mod diagnosis;
mod entries;
mod exclusions;
mod fixed_seeds;
mod gateways;
mod listeners;
mod model;
mod operations;
mod operator;
mod peer;
mod peer_calls;
mod peer_gateways;
mod pod;
mod reaction;
mod registration;
mod run;
mod secrets;
mod sequence;
mod teams;
mod timeline;
mod topology;

use std::{
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::{Duration, Instant},
};

use harness::Family;

use self::{
    fixed_seeds::{FIXED_SEEDS, HIDDEN_FAULTS, OPERATIONS_PER_SEED, ROUTINE_WORK},
    operations::Operation,
    run::Run,
};
use crate::settings;

struct Failure {
    /// The number of operations, including the failed one.
    performed: usize,
    problem: String,
}

#[test]
fn traffic_agrees_with_the_model() {
    let count = settings::count("LICTOR_MODEL_OPERATIONS", OPERATIONS_PER_SEED);
    let shorten_for = minutes("LICTOR_MODEL_SHORTEN_MINUTES");
    let check_seed = |seed: u64| {
        let operations = [&[Operation::Intrude][..], &sequence::generate(seed, count)];
        let family = if seed % 4 < 2 { Family::Ipv4 } else { Family::Ipv6 };
        check(&format!("seed {seed}"), family, &operations.concat(), shorten_for);
    };
    let seeds = settings::read("LICTOR_MODEL_SEEDS", |text| {
        let seeds = text.split(',').map(|seed| seed.trim().parse::<u64>());
        seeds.collect::<Result<Vec<_>, _>>().map_err(|_| "use whole numbers, such as 7,8".into())
    });
    let replay = settings::read("LICTOR_MODEL_REPLAY", |path| {
        let unreadable = |error| format!("use the absolute path of a readable file: {error}");
        sequence::parse(&fs::read_to_string(path).map_err(unreadable)?)
    });
    let family = settings::read("LICTOR_MODEL_FAMILY", |text| match &*text.to_lowercase() {
        "ipv4" => Ok(Family::Ipv4),
        "ipv6" => Ok(Family::Ipv6),
        _ => Err("use ipv4 or ipv6".into()),
    });
    assert!(
        family.is_none() || seeds.is_none(),
        "unset LICTOR_MODEL_FAMILY: a seed has its family"
    );
    let family = family.unwrap_or(Family::Ipv4);
    match (seeds, replay, minutes("LICTOR_MODEL_MINUTES")) {
        (Some(seeds), None, None) => seeds.into_iter().for_each(check_seed),
        (None, Some(operations), None) => check("the replay", family, &operations, shorten_for),
        (None, None, duration) => {
            let is_full_run = env::var_os("LICTOR_TEST_FULL").is_some();
            if is_full_run || duration.is_none() {
                check("routine work", family, &ROUTINE_WORK, shorten_for);
            }
            if is_full_run {
                check("the hidden faults", family, &HIDDEN_FAULTS, shorten_for);
                FIXED_SEEDS.into_iter().for_each(check_seed);
            }
            let started = Instant::now();
            while started.elapsed() < duration.unwrap_or_default() {
                check_seed(rand::random::<u32>().into());
            }
        }
        _ => panic!("set only one of LICTOR_MODEL_SEEDS, _REPLAY and _MINUTES"),
    }
}

fn minutes(variable: &str) -> Option<Duration> {
    env::var_os(variable).map(|_| Duration::from_secs(60 * settings::count(variable, 0) as u64))
}

fn check(name: &str, family: Family, operations: &[Operation], shorten_for: Option<Duration>) {
    let Err(mut failure) = run_on_new_mesh(name, family, operations) else { return };
    let mut operations = operations[..failure.performed].to_vec();
    if let Some(limit) = shorten_for {
        println!("{name} failed: {}", failure.problem);
        let started = Instant::now();
        operations = sequence::shorten(operations, |candidate| {
            let has_time = started.elapsed() < limit;
            failure =
                has_time.then(|| run_on_new_mesh("a shorter list", family, candidate))?.err()?;
            Some(failure.performed)
        });
    }
    panic!(
        "{name} failed: {}\nTo repeat it, set LICTOR_MODEL_FAMILY={family:?}, save these lines and \
         name the file in LICTOR_MODEL_REPLAY:\n{}\n",
        failure.problem,
        sequence::print(&operations)
    );
}

fn run_on_new_mesh(name: &str, family: Family, operations: &[Operation]) -> Result<(), Failure> {
    println!("{name}: {} operations on {family:?}", operations.len());
    let (mut run, mut performed) = (Run::start(family), 0);
    // The harness panics if an agent rejects an operation. That failure needs its list too.
    let result = catch_unwind(AssertUnwindSafe(|| {
        run.wait_until_ready()?;
        operations.iter().try_for_each(|operation| {
            performed += 1;
            // The proxies' logs use the same clock.
            println!("{:.3} {performed:>3} {operation:?}", jiff::Timestamp::now());
            let before = run.model().clone();
            let step = run.perform(*operation)?;
            let diagnosed = run.wait_for_diagnosis(&before)?;
            let (count, time) = (step.observations, step.reaction_time(|_| true).as_secs_f64());
            println!(
                "{count:>34} results, all as expected after {time:.1} s; diagnosis: {diagnosed:.1?}"
            );
            Ok(())
        })
    }));
    result.unwrap_or_else(|_| Err("see the panic above".to_owned())).map_err(|problem| {
        if let Some(directory) = env::var_os("LICTOR_KEEP") {
            run.mesh.copy_logs(Path::new(&directory));
        }
        Failure { performed, problem }
    })
}
