//! Decision logic must be deterministic, so it may not use a runtime, I/O, a clock or randomness.

use super::{
    imports::{Source, is_within, sources},
    root,
};

/// The modules that must be deterministic, by crate. An empty list stands for the whole crate.
const DETERMINISTIC_MODULES: [(&str, &[&str]); 22] = [
    ("agent/state/core/src", &[]),
    ("agent/support/hcl/src", &[]),
    ("agent/shared/jwt/src", &[]),
    ("agent/state/mesh/src", &[]),
    ("agent/state/observed/src", &[]),
    ("agent/shared/rules/src", &[]),
    ("agent/commands/template/src", &[]),
    ("agent/shared/validation/src", &[]),
    ("agent/state/xds/src", &[]),
    (
        "agent/commands/diagnostics/src",
        &[
            "doctor/judge",
            "doctor/traffic",
            "explain/catalog",
            "explain/connection",
            "explain/judge",
            "explain/rows",
            "explain/traffic",
        ],
    ),
    ("agent/interfaces/dns/src", &["name", "lookup", "answer", "truncate"]),
    ("agent/roles/node/src", &["security_warnings"]),
    ("agent/roles/server/src", &["autopilot/plan"]),
    ("agent/clustering/transport/src", &["dial/guard"]),
    ("sidecar/src", &["control/snapshot", "outbound/destination", "upstream/cluster"]),
    ("sidecar/authorization/src", &["policy"]),
    ("sidecar/base/src", &["target"]),
    ("sidecar/net/src", &["protocol/frame"]),
    ("operator/src", &["catalog", "controllers/pods/view"]),
    ("operator/base/src", &["annotations", "claims", "corefile", "pod", "protocols"]),
    ("operator/gateway-api/src", &[]),
    ("operator/injection/src", &[]),
];
/// Rust paths that a deterministic module may not use.
const NONDETERMINISTIC_PATHS: [&str; 13] = [
    "tokio",
    "rand::random",
    "rand::random_range",
    "rand::rng",
    "hyper",
    "tonic",
    "std::fs",
    "std::io::stdin",
    "std::net::TcpStream",
    "std::net::UdpSocket",
    "std::thread",
    "Instant::now",
    "SystemTime::now",
];

/// Lists the uses of [`NONDETERMINISTIC_PATHS`] paths in `modules` and their submodules.
fn find_nondeterministic_paths(modules: &[&str], sources: &[Source]) -> Vec<String> {
    let is_pure = |source: &&Source| {
        modules.is_empty() || modules.iter().any(|module| is_within(&source.module, module))
    };
    let mut found = Vec::new();
    // The module `fault_injection` is exempt. It reads the environment, but only in builds that are
    // never shipped.
    for source in sources.iter().filter(is_pure).filter(|source| source.module != "fault_injection")
    {
        for name in &source.names {
            let matches = |impure: &&str| {
                name == *impure
                    || name.starts_with(&format!("{impure}::"))
                    || name.ends_with(&format!("::{impure}"))
            };
            if NONDETERMINISTIC_PATHS.iter().any(matches) {
                found.push(format!("{} uses {name}", source.module));
            }
        }
    }
    found
}

#[test]
fn pure_modules_use_no_runtime_clock_randomness_or_files() {
    for (src, modules) in DETERMINISTIC_MODULES {
        let sources = sources(&root().join(src));
        for module in modules {
            let exists = sources.iter().any(|source| source.module == *module);
            assert!(exists, "{src}/{module}.rs does not exist: update DETERMINISTIC_MODULES");
        }
        assert_eq!(find_nondeterministic_paths(modules, &sources), Vec::<String>::new(), "{src}");
    }
}

#[test]
fn detects_a_clock_randomness_and_a_task() {
    let clock = [Source::parse("state/kv", "fn f() -> Instant { std::time::Instant::now() }")];
    assert_eq!(
        find_nondeterministic_paths(&["state"], &clock),
        ["state/kv uses std::time::Instant::now"]
    );
    let random = [Source::parse("plan", "fn f() -> u8 { rand::random() }")];
    assert_eq!(find_nondeterministic_paths(&[], &random), ["plan uses rand::random"]);
    let task = [Source::parse("plan", "fn f() { tokio::spawn(async {}); }")];
    assert_eq!(find_nondeterministic_paths(&["plan"], &task), ["plan uses tokio::spawn"]);
    assert!(find_nondeterministic_paths(&["state"], &task).is_empty());
}
