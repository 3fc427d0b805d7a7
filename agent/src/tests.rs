//! Checks that `docs/reference/missing.md` lists every Consul feature that lictor lacks, with a
//! reason.
//!
//! The lists in `tests/compat/surface` are compared with lictor's routes, commands, configuration
//! keys and DNS names. `UPDATE_GOLDEN=1` removes implemented features from the page and adds
//! missing features with the reason `?`. The test fails until each `?` is replaced.

mod manual;
mod released;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use hickory_proto::rr::Name;
use lictor_api::wire::{Findings, from_document};
use lictor_config::{Source, keys::Kind};
use lictor_dns::{
    Zone,
    name::{Question, Scope, Subject, parse},
};
use lictor_http::endpoints::ROUTES;
use serde_json::{Value, json};

use crate::cli;

/// Returns the path of a file in `tests/compat`.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/compat").join(name)
}

/// Returns the lines of a file in `tests/compat/surface`, without comments and blank lines.
fn read_surface_list(name: &str) -> Vec<String> {
    let text = fs::read_to_string(path("surface").join(name)).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

fn missing_endpoints() -> Vec<String> {
    let exists = |path: &str, method: &str| {
        let mut routes = ROUTES.iter().filter(|route| route.path == path);
        routes.any(|route| route.methods.iter().any(|action| action.method.as_str() == method))
    };
    let mut missing = Vec::new();
    for line in read_surface_list("http.txt") {
        let (path, methods) = line.split_once(' ').unwrap();
        let absent = methods.split(' ').filter(|method| !exists(path, method));
        missing.extend(absent.map(|method| format!("{method} {path}")));
    }
    missing
}

fn missing_commands() -> Vec<String> {
    let (lines, commands) = (read_surface_list("cli.txt"), cli::all_commands());
    let (mut common, mut missing) = (BTreeMap::new(), Vec::new());
    for line in &lines {
        let (path, flags) = line.split_once(": ").unwrap_or((line.trim_end_matches(':'), ""));
        let flags: Vec<&str> = flags.split_whitespace().collect();
        if path.chars().all(|letter| letter.is_ascii_uppercase()) {
            common.insert(path, flags);
            continue;
        }
        let Some(subcommand) = commands.iter().find(|subcommand| subcommand.path() == path) else {
            missing.push(format!("consul {path}"));
            continue;
        };
        let command = subcommand.command();
        let lacks = |flag: &str| {
            command.get_arguments().all(|argument| argument.get_long() != flag.strip_prefix('-'))
        };
        for flag in flags {
            match common.get(flag) {
                // A flag that many commands share is reported once, without a command name.
                Some(common) => {
                    let absent = common.iter().filter(|flag| lacks(flag));
                    missing.extend(absent.map(|flag| (*flag).to_owned()));
                }
                None if lacks(flag) => missing.push(format!("consul {path} {flag}")),
                None => {}
            }
        }
    }
    missing
}

/// Returns the unsupported configuration keys. An unsupported block is reported instead of its
/// keys.
fn missing_config_keys() -> Vec<String> {
    let table = Source::table().rows();
    let is_ignored = |key: &str| {
        let mut rows = table.iter().filter(|row| row.dotted() == key);
        rows.any(|row| row.key.kind == Kind::Ignored)
    };
    let is_unknown = |key: &str| {
        let document = key.rsplit('.').fold(Value::Null, |inner, name| json!({ name: inner }));
        let mut findings = Findings::default();
        // Ignore errors about the null value, because only unknown keys matter here.
        from_document::<Source>(document, &mut findings).ok();
        !findings.unknown.is_empty()
    };
    let mut missing = Vec::new();
    for line in read_surface_list("config.txt") {
        let (block, keys) = line.split_once(": ").unwrap();
        for name in keys.split(' ') {
            let key = if block == "-" { name.to_owned() } else { format!("{block}.{name}") };
            let blocks = key.match_indices('.').map(|(dot, _)| &key[..dot]);
            let mut keys = blocks.chain([key.as_str()]);
            missing.extend(keys.find(|key| is_ignored(key) || is_unknown(key)).map(str::to_owned));
        }
    }
    missing
}

fn missing_dns_names() -> Vec<String> {
    let config = lictor_config::build(Source::default(), true, Vec::new()).unwrap();
    let zone = Zone::new(&config).unwrap();
    let is_missing = |line: &String| {
        let (question, expected) = line.split_once(" = ").unwrap();
        let (name, _) = question.split_once(' ').unwrap();
        let name = Name::from_ascii(format!("{name}.")).unwrap();
        (describe_dns_name(parse(&zone, &name)).as_deref() != Some(expected))
            .then(|| question.to_owned())
    };
    read_surface_list("dns.txt").iter().filter_map(is_missing).collect()
}

/// Describes a parsed DNS name in the notation of `dns.txt`.
fn describe_dns_name(scope: Scope<'_>) -> Option<String> {
    let Question { datacenter, peer, subject, .. } = match scope {
        Scope::Inside(question) => question,
        Scope::Reverse(address) => return address.map(|address| format!("names of {address}")),
        Scope::Outside | Scope::ReversePrefix => return None,
    };
    let subject = match subject {
        Subject::Node(name) => format!("node {name}"),
        Subject::Service { name, tag: None } => format!("service {name}"),
        Subject::Service { name, tag: Some(tag) } => format!("service {name} with tag {tag}"),
        Subject::Port { service, port } => format!("service {service} at its port {port}"),
        Subject::Connect(name) => format!("mesh endpoints of {name}"),
        Subject::PreparedQuery(name) => format!("prepared query {name}"),
        Subject::Address(address) => format!("address {address}"),
        Subject::Domain => "the domain".to_owned(),
        Subject::Virtual(name) => format!("virtual address of {name}"),
        Subject::Ingress(name) => format!("ingress gateways of {name}"),
        Subject::Branch | Subject::Malformed => return None,
    };
    Some(match (datacenter, peer) {
        (Some(datacenter), _) => format!("{subject} in {datacenter}"),
        (None, Some(peer)) => format!("{subject} of peer {peer}"),
        (None, None) => subject,
    })
}

/// Parses a table row of `missing.md` into the missing features and the reason.
fn row(line: &str) -> Option<(Vec<&str>, &str)> {
    let (features, reason) = line.strip_prefix("| `")?.strip_suffix(" |")?.split_once(" | ")?;
    Some((features.split('`').step_by(2).collect(), reason))
}

/// Returns the page updated to list exactly `missing`. The table must be at the end of the page.
fn update_missing_page(page: &str, missing: &BTreeSet<String>) -> String {
    let (mut lines, mut unlisted) = (Vec::new(), missing.clone());
    for line in page.lines() {
        let Some((mut features, reason)) = row(line) else {
            lines.push(line.to_owned());
            continue;
        };
        features.retain(|item| unlisted.remove(*item));
        if !features.is_empty() {
            lines.push(format!("| `{}` | {reason} |", features.join("`, `")));
        }
    }
    lines.extend(unlisted.iter().map(|item| format!("| `{item}` | ? |")));
    lines.join("\n") + "\n"
}

#[test]
fn missing_consul_features_are_documented() {
    let missing =
        [missing_endpoints(), missing_commands(), missing_config_keys(), missing_dns_names()];
    let missing: BTreeSet<String> = missing.into_iter().flatten().collect();
    let file = path("../../docs/reference/missing.md");
    let page = fs::read_to_string(&file).unwrap();
    let corrected = update_missing_page(&page, &missing);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&file, &corrected).unwrap();
    } else {
        let named = page.lines().filter_map(row).flat_map(|(features, _)| features);
        let (named, missing): (BTreeSet<&str>, BTreeSet<&str>) =
            (named.collect(), missing.iter().map(String::as_str).collect());
        let (unlisted, implemented) = (&missing - &named, &named - &missing);
        assert!(
            unlisted.is_empty() && implemented.is_empty(),
            "docs/reference/missing.md omits {unlisted:?} and lists the implemented \
             {implemented:?}; run with UPDATE_GOLDEN=1 to update it"
        );
    }
    let unexplained: Vec<_> = corrected.lines().filter(|line| line.ends_with("| ? |")).collect();
    assert!(
        unexplained.is_empty(),
        "add a reason in docs/reference/missing.md for: {unexplained:#?}"
    );
}
