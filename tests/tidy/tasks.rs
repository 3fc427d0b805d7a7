//! Tasks and threads must be started with `lictor_runtime::Tasks`, which gives them names and
//! notices when they die.

use super::{
    imports::{Source, sources},
    product_crates, root,
};

/// Crates that may start tasks without `Tasks`. `agent/shared/runtime` implements `Tasks`, and the others
/// are short-lived API clients.
const EXEMPT_CRATES: [&str; 4] = [
    "agent/shared/runtime/src",
    "agent/api/src",
    "agent/commands/cli/src",
    "agent/commands/diagnostics/src",
];
/// Functions and types that start a task or thread without going through `Tasks`.
const SPAWN_APIS: [&str; 8] = [
    "tokio::spawn",
    "task::spawn",
    "thread::spawn",
    "thread::Builder",
    "thread::Builder::new",
    "TaskTracker",
    "JoinSet",
    "TokioExecutor",
];
/// Modules that may start a task or thread without `Tasks`. Each entry has the crate, the module
/// and the reason.
const EXEMPT_MODULES: [(&str, &str, &str); 9] = [
    (
        "agent/support/telemetry/src",
        "audit/sink",
        "its output may block indefinitely; doctor reports that",
    ),
    (
        "agent/clustering/consensus/src",
        "log_store/open",
        "the thread reports its own failure and is joined",
    ),
    ("agent/roles/node/src", "lib", "tracks in-flight calls, which run in other tasks"),
    ("agent/roles/node/src", "gauges", "writes to stderr, which may block indefinitely"),
    ("agent/roles/app/src", "start", "creates the tracker of in-flight calls"),
    ("agent/roles/auth/src", "kubernetes/api_server", "a failed connection fails its request"),
    (
        "agent/commands/template-runner/src",
        "local_host",
        "the threads of a plugin end with the plugin",
    ),
    ("operator/src", "controllers/api_server", "a mock API server for tests"),
    ("operator/src", "controllers/gateways/workloads", "joins its writes, and panics with them"),
];

/// Lists the modules that start a task or thread without going through `Tasks`.
fn find_unsupervised_spawns(sources: &[Source]) -> Vec<String> {
    let starts = |name: &&String| {
        SPAWN_APIS.iter().any(|it| {
            name == it || name.ends_with(&format!("::{it}")) || name.contains(&format!("{it}::"))
        })
    };
    let found = |source: &Source| {
        let names: Vec<_> = source.names.iter().filter(starts).cloned().collect();
        (!names.is_empty()).then(|| format!("{} names {}", source.module, names.join(", ")))
    };
    sources.iter().filter_map(found).collect()
}

#[test]
fn every_task_has_a_name_and_an_owner() {
    for path in product_crates().into_iter().filter(|src| !EXEMPT_CRATES.contains(&src.as_str())) {
        let mut sources = sources(&root().join(&path));
        sources.retain(|source| {
            !EXEMPT_MODULES.iter().any(|(src, module, _)| *src == path && *module == source.module)
        });
        assert_eq!(
            find_unsupervised_spawns(&sources),
            Vec::<String>::new(),
            "{path}: start these with lictor_runtime::Tasks, so that none dies unnoticed"
        );
    }
}

#[test]
fn detects_tasks_without_an_owner() {
    let found = |text: &str| find_unsupervised_spawns(&[Source::parse("a", text)]);
    assert_eq!(found("fn f() { tokio::spawn(g()); }"), ["a names tokio::spawn"]);
    assert_eq!(found("use std::thread; fn f() { thread::spawn(g); }"), ["a names thread::spawn"]);
    assert_eq!(
        found("use tokio_util::task::TaskTracker;"),
        ["a names tokio_util::task::TaskTracker"]
    );
    assert_eq!(found("fn f(tasks: &Tasks) { tasks.spawn(\"a\", g()); }"), Vec::<String>::new());
}
