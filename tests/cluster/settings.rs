//! Parses the suite's environment variables. An invalid value fails the test.

use std::{env, fs::File, num::NonZeroUsize};

use crate::nemesis::Kind;

/// Returns the positive number in the variable `name`, or `default` if it is unset.
pub(crate) fn count(name: &str, default: usize) -> usize {
    read(name, parse_count).unwrap_or(default)
}

pub(crate) fn seed() -> u64 {
    let parse = |text: &str| text.parse().map_err(|_| "use a whole number".to_owned());
    read("LICTOR_CLUSTER_SEED", parse).unwrap_or(1)
}

pub(crate) fn fault_kinds() -> Vec<Kind> {
    read("LICTOR_CLUSTER_KINDS", parse_kinds).unwrap_or_else(|| Kind::ALL.to_vec())
}

pub(crate) fn report_file() -> Option<File> {
    read("LICTOR_CLUSTER_REPORT", |path| {
        let file = File::options().create(true).append(true).open(path);
        file.map_err(|error| format!("use a writable file: {error}"))
    })
}

pub(crate) fn read<T>(name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
    let text = env::var_os(name)?.to_string_lossy().into_owned();
    Some(parse(&text).unwrap_or_else(|fix| panic!("{name} is '{text}'; {fix}")))
}

fn parse_count(text: &str) -> Result<usize, String> {
    text.parse().map(NonZeroUsize::get).map_err(|_| "use a positive whole number".to_owned())
}

fn parse_kinds(names: &str) -> Result<Vec<Kind>, String> {
    let find = |name: &str| {
        let kind = Kind::ALL.into_iter().find(|kind| format!("{kind:?}") == name.trim());
        kind.ok_or_else(|| format!("replace '{name}' with one of {:?}", Kind::ALL))
    };
    let mut kinds = names.split(',').map(find).collect::<Result<Vec<_>, _>>()?;
    // Only the seed determines the order of faults.
    kinds.sort();
    kinds.dedup();
    Ok(kinds)
}

#[test]
fn counts_are_positive() {
    assert_eq!(parse_count("3"), Ok(3));
    for text in ["0", "", "-1", "2k"] {
        assert!(parse_count(text).is_err(), "{text}");
    }
}

#[test]
fn unknown_fault_kind_is_named() {
    assert_eq!(parse_kinds("Pause, Kill,Pause"), Ok(vec![Kind::Kill, Kind::Pause]));
    let error = parse_kinds("Kill,Pase").unwrap_err();
    assert!(error.starts_with("replace 'Pase' with one of [Kill, Pause,"), "{error}");
    assert!(parse_kinds("").is_err());
}
