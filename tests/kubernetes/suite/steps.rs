//! Runs the steps of the suite, in order or concurrently.

use std::{
    env, panic,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Instant,
};

use crate::kubectl::Cluster;

/// Modules whose steps need the nodes or the images of `tests/kubernetes/cluster`.
const TEST_CLUSTER_MODULES: [&str; 10] = [
    "adoption",
    "defaults",
    "rebuild",
    "chart_gateways",
    "cni",
    "datacenters",
    "gateway",
    "peering::consul",
    "programs",
    "services",
];

/// Steps and modules that only a full run includes. No routine step may depend on their effects.
const SLOW_STEPS: [&str; 9] = [
    "gateway::production::drain_fails_no_request",
    "servers::scale_down_keeps_leader",
    "peering::consul",
    "migration",
    "programs::redis",
    "defaults::rollback_from_strict_keeps_the_server",
    "rebuild",
    "adoption::remove_release",
    "datacenters",
];

pub(crate) fn is_full_run() -> bool {
    env::var_os("LICTOR_TEST_FULL").is_some()
}

/// One step of the suite.
pub(crate) struct Step {
    /// The module path of the step's function, such as `dns::block_is_kept`.
    pub(crate) name: &'static str,
    /// The behavior that the step checks.
    pub(crate) description: &'static str,
    /// The function that runs the step. It panics if the check fails.
    pub(crate) run: fn(&Cluster),
}

/// Steps that run in order.
pub(crate) type Sequence = &'static [Step];
/// Sequences that run concurrently. The phase ends when all of them have ended.
pub(crate) type Phase = &'static [Sequence];

/// Builds a [`Sequence`] from entries of the form `function => "description",`.
macro_rules! sequence {
    ($($function:path => $description:literal,)+) => {
        &[$($crate::steps::Step {
            name: stringify!($function),
            description: $description,
            run: $function,
        }),+]
    };
}
pub(crate) use sequence;

impl Step {
    /// Returns whether `name` is the name of this step or of its module.
    fn is_named(&self, name: &str) -> bool {
        self.name.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    }

    fn run_on(&self, cluster: &Cluster) {
        let needs_test_cluster = TEST_CLUSTER_MODULES.iter().any(|module| self.is_named(module));
        if needs_test_cluster && !cluster.is_test_cluster() {
            println!("- {}: skipped, because it needs the cluster that run.sh creates", self.name);
            return;
        }
        run_timed_step(self.name, self.description, || (self.run)(cluster));
    }
}

/// Runs one step and prints its description and duration.
pub(crate) fn run_timed_step(name: &str, description: &str, step: impl FnOnce()) {
    println!("- {name}: {description}");
    let start = Instant::now();
    step();
    println!("  {name}: {:.1} s", start.elapsed().as_secs_f32());
}

pub(crate) fn run_all_phases(cluster: &Cluster, phases: &[Phase]) {
    for phase in phases {
        let failed = &AtomicBool::new(false);
        thread::scope(|scope| {
            for &sequence in *phase {
                scope.spawn(move || run_sequence(cluster, sequence, failed));
            }
        });
    }
}

/// Runs the steps of `sequence` in order. Stops early if a concurrent sequence has failed, so that
/// the latest logs still show the cause.
fn run_sequence(cluster: &Cluster, sequence: Sequence, failed: &AtomicBool) {
    for step in sequence.iter().take_while(|_| !failed.load(Ordering::Relaxed)) {
        if !is_full_run() && SLOW_STEPS.iter().any(|name| step.is_named(name)) {
            println!("- {}: skipped, because LICTOR_TEST_FULL is not set", step.name);
            continue;
        }
        if let Err(cause) = panic::catch_unwind(panic::AssertUnwindSafe(|| step.run_on(cluster))) {
            failed.store(true, Ordering::Relaxed);
            println!("  {}: FAILED", step.name);
            panic::resume_unwind(cause);
        }
    }
}

/// Runs the named steps and modules one at a time, in the order of `names`.
pub(crate) fn run_named_steps(cluster: &Cluster, phases: &[Phase], names: &str) {
    let all: Vec<&Step> = phases.iter().copied().flatten().copied().flatten().collect();
    let mut selected: Vec<&Step> = Vec::new();
    for name in names.split_whitespace() {
        let count = selected.len();
        selected.extend(all.iter().copied().filter(|step| step.is_named(name)));
        if selected.len() == count {
            let known: Vec<&str> = all.iter().map(|step| step.name).collect();
            panic!("LICTOR_STEPS: {name:?} is not a step. The steps are:\n{}", known.join("\n"));
        }
    }
    assert!(!selected.is_empty(), "LICTOR_STEPS is empty: name a step, or unset the variable");
    for step in selected {
        step.run_on(cluster);
    }
}
