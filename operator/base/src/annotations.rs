//! Reads annotations and labels under either supported prefix.
//!
//! `lictor.dev/NAME` and `consul.hashicorp.com/NAME` are equivalent. If both are set, `lictor.dev/`
//! takes precedence and [`conflicts`] reports the pair. Booleans and tag lists are parsed as Consul
//! parses them. [`table`] lists all names. This module performs no I/O.

pub mod table;

use std::collections::BTreeMap;

use lictor_api::{
    contract::{CONSUL_PREFIX, LICTOR_PREFIX},
    go::parse_bool,
};

use crate::contract::POD_NAME_VARIABLE;

/// Maximum number of edits in a misspelled name.
const MAX_TYPOS: usize = 3;

/// Annotations or labels of an object.
pub type Pairs = BTreeMap<String, String>;

/// An annotation has an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{annotation}: {value:?} is not {expected}")]
pub struct InvalidValue {
    /// Annotation name, without the prefix.
    pub annotation: String,
    pub value: String,
    /// Description of the valid values, for example "a boolean".
    pub expected: &'static str,
}

/// Parses the annotation `name` with `read`. Returns `None` if it is not set.
///
/// `expected` describes the valid values in the error that is returned when `read` fails.
pub fn parse<T>(
    pairs: &Pairs,
    name: &str,
    expected: &'static str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, InvalidValue> {
    let Some(value) = get(pairs, name) else { return Ok(None) };
    let invalid =
        || InvalidValue { annotation: name.to_owned(), value: value.to_owned(), expected };
    read(value).map(Some).ok_or_else(invalid)
}

/// Parses the annotation `name` like Go's `strconv.ParseBool`. Returns `None` if it is not set.
pub fn boolean(pairs: &Pairs, name: &str) -> Result<Option<bool>, InvalidValue> {
    parse(pairs, name, "a boolean", parse_bool)
}

/// Parses the annotation `name` as ports and ranges, such as `4369,9100-9200`. Returns the first and
/// last port of each.
pub fn port_ranges(pairs: &Pairs, name: &str) -> Result<Vec<(u16, u16)>, InvalidValue> {
    const MAX_RANGES: usize = 64;
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let (first, last): (u16, u16) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        (0 < first && first <= last).then_some((first, last))
    };
    let ranges = parse(pairs, name, "a list of up to 64 ports or ascending ranges", |text| {
        let ranges: Vec<(u16, u16)> = text.split(',').map(range).collect::<Option<_>>()?;
        (ranges.len() <= MAX_RANGES).then_some(ranges)
    });
    ranges.map(Option::unwrap_or_default)
}

/// Fails for a misspelling of `name`. Use it where a missing annotation would admit more traffic.
pub fn check_spelling(pairs: &Pairs, name: &str) -> Result<(), InvalidValue> {
    let mut names = pairs.keys().filter_map(|key| {
        key.strip_prefix(LICTOR_PREFIX).or_else(|| key.strip_prefix(CONSUL_PREFIX))
    });
    let typo = names.find(|it| (1..=MAX_TYPOS).contains(&strsim::osa_distance(it, name)));
    typo.map_or(Ok(()), |typo| {
        let expected = "the correct spelling of this name";
        Err(InvalidValue { annotation: name.to_owned(), value: typo.to_owned(), expected })
    })
}

/// Removes keys with Consul's prefix, for clusters that also run Consul on Kubernetes.
pub fn remove_consul_keys(pairs: &mut Pairs) {
    pairs.retain(|key, _| !key.starts_with(CONSUL_PREFIX));
}

/// Returns the value of `name` under either prefix. An empty value counts as unset, because Helm
/// templates often render empty values.
pub fn get<'a>(pairs: &'a Pairs, name: &str) -> Option<&'a str> {
    let under = |prefix: &str| pairs.get(&format!("{prefix}{name}"));
    let value = under(LICTOR_PREFIX).or_else(|| under(CONSUL_PREFIX)).map(String::as_str);
    value.filter(|value| !value.is_empty())
}

/// Splits the value of `name` at commas. Returns an empty list if it is not set.
pub fn list<'a>(pairs: &'a Pairs, name: &str) -> Vec<&'a str> {
    get(pairs, name).into_iter().flat_map(|value| value.split(',')).map(str::trim).collect()
}

/// Returns the values whose name starts with `stem`, keyed by the rest of the name.
pub fn starting_with<'a>(pairs: &'a Pairs, stem: &str) -> BTreeMap<&'a str, &'a str> {
    let mut found = BTreeMap::new();
    // Insert the `lictor.dev/` values last, so that they overwrite values with Consul's prefix.
    for prefix in [CONSUL_PREFIX, LICTOR_PREFIX] {
        for (key, value) in pairs {
            let rest = key.strip_prefix(prefix).and_then(|name| name.strip_prefix(stem));
            if let Some(rest) = rest.filter(|rest| !rest.is_empty()) {
                found.insert(rest, value.as_str());
            }
        }
    }
    found
}

/// Returns a warning for each name that has different values under the two prefixes.
pub fn conflicts(pairs: &Pairs) -> Vec<String> {
    let both = pairs.iter().filter_map(|(key, ours)| {
        let name = key.strip_prefix(LICTOR_PREFIX)?;
        let theirs = pairs.get(&format!("{CONSUL_PREFIX}{name}"))?;
        (ours != theirs).then_some((name, ours, theirs))
    });
    both.map(|(name, ours, theirs)| {
        format!(
            "{LICTOR_PREFIX}{name} is {ours:?} and overrides {CONSUL_PREFIX}{name}, which is \
             {theirs:?}"
        )
    })
    .collect()
}

/// Parses the comma-separated `service-tags` annotation.
///
/// `\,` is a literal comma. Tags are trimmed, empty tags are dropped, and a tag that is exactly
/// `$POD_NAME` becomes the pod name.
pub fn parse_tags(text: &str, pod_name: &str) -> Vec<String> {
    let mut items = vec![String::new()];
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\\' if rest.next_if_eq(&',').is_some() => push_to_last_item(&mut items, ','),
            ',' => items.push(String::new()),
            c => push_to_last_item(&mut items, c),
        }
    }
    let tag = |item: &String| match item.trim() {
        POD_NAME_VARIABLE => pod_name.to_owned(),
        tag => tag.to_owned(),
    };
    items.iter().map(tag).filter(|tag| !tag.is_empty()).collect()
}

/// Parses a URL path: a slash followed by printable ASCII characters other than space.
pub fn parse_path(text: &str) -> Option<String> {
    let is_path = text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_path.then(|| text.to_owned())
}

fn push_to_last_item(items: &mut [String], c: char) {
    items.last_mut().expect("the list starts with one item").push(c);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_pairs(list: &[(&str, &str)]) -> Pairs {
        list.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn lictor_prefix_takes_precedence_with_warning() {
        let both = make_pairs(&[
            ("lictor.dev/connect-service", "a"),
            ("consul.hashicorp.com/connect-service", "b"),
            ("lictor.dev/service-tags", "same"),
            ("consul.hashicorp.com/service-tags", "same"),
        ]);
        assert_eq!(get(&both, "connect-service"), Some("a"));
        assert_eq!(
            get(&make_pairs(&[("lictor.dev/connect-service", "")]), "connect-service"),
            None
        );
        let [warning] = &conflicts(&both)[..] else { panic!("one conflict") };
        for part in ["connect-service", "\"a\"", "\"b\""] {
            assert!(warning.contains(part), "{warning}");
        }
    }

    #[test]
    fn meta_is_compared_key_by_key() {
        let both = make_pairs(&[
            ("consul.hashicorp.com/service-meta-team", "x"),
            ("consul.hashicorp.com/service-meta-tier", "y"),
            ("lictor.dev/service-meta-team", "z"),
        ]);
        let found = starting_with(&both, "service-meta-");
        assert_eq!(found, BTreeMap::from([("team", "z"), ("tier", "y")]));
    }

    #[test]
    fn tags_support_escapes_and_pod_name() {
        let check = |text, expect: &[&str]| assert_eq!(parse_tags(text, "web-0"), expect, "{text}");
        check("a,b", &["a", "b"]);
        check(" a , b,", &["a", "b"]);
        check(r"a\,b,c", &["a,b", "c"]);
        check("$POD_NAME,x$POD_NAME", &["web-0", "x$POD_NAME"]);
        check(r"a\b", &[r"a\b"]);
        check("", &[]);
    }
}
