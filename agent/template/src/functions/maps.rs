//! Functions that build maps: grouping by metadata or port, nesting, merging and splitting.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{Arguments, Function, Scope, builder, list, text};
use crate::{
    MAX_DEPTH,
    value::{integer_map, is_true, kind, members, struct_name},
};

type Object = Map<String, Value>;

pub(super) static FUNCTIONS: &[Function] = &[
    builder("byMeta", 2, 2, by_meta),
    builder("byPort", 1, 1, by_port),
    builder("explodeMap", 1, 1, explode_map),
    builder("mergeMap", 2, 2, |scope, a| merged(scope, a, false)),
    builder("mergeMapWithOverride", 2, 2, |scope, a| merged(scope, a, true)),
    builder("splitToMap", 3, 3, split_to_map),
];

/// Copies the argument at index `at` as a map. Nil is an empty map.
fn copied_map(scope: &mut Scope<'_>, a: &Arguments, at: usize) -> Result<Object, String> {
    match scope.copy(&a[at])? {
        Value::Object(map) if struct_name(&map).is_none() => Ok(map),
        Value::Object(_) => Err("expected a map, not a struct".to_owned()),
        Value::Null => Ok(Map::new()),
        other => Err(format!("expected a map, not {}", kind(&other))),
    }
}

/// Groups instances by service metadata. `byMeta "zone,rank|int"` gives keys such as `a_00005`.
fn by_meta(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let (names, mut groups) = (text(a, 0)?, Map::new());
    for instance in list(a, 1)? {
        let parts = names.split(',').map(|name| group_name_part(&instance["ServiceMeta"], name));
        let name = parts.collect::<Result<Vec<String>, String>>()?.join("_");
        scope.spend(name.len())?;
        let is_kept = |c: char| c.is_ascii_alphanumeric() || c == '-';
        let group = groups.entry(name.replace(|c: char| !is_kept(c), "_"));
        if let Value::Array(group) = group.or_insert_with(|| json!([])) {
            group.push(scope.copy(instance)?);
        }
    }
    Ok(groups.into())
}

fn group_name_part(meta: &Value, name: &str) -> Result<String, String> {
    let value = |name: &str| meta[name].as_str().filter(|value| !value.is_empty());
    let Some(name) = name.strip_suffix("|int") else {
        return Ok(value(name).map_or_else(|| format!("_no_{name}_"), str::to_owned));
    };
    let value = value(name).unwrap_or("0");
    match value.parse::<i64>() {
        Ok(number) => Ok(format!("{number:05}")),
        Err(_) => Err(format!("the value {value:?} of {name} is not an integer")),
    }
}

fn by_port(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut groups: BTreeMap<i64, Vec<Value>> = BTreeMap::new();
    for instance in list(a, 0)? {
        let port = instance["Port"].as_i64().ok_or("expected a list of service instances")?;
        groups.entry(port).or_default().push(scope.copy(instance)?);
    }
    Ok(integer_map(groups))
}

fn explode_map(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut root = Map::new();
    for (key, value) in members(&copied_map(scope, a, 0)?) {
        insert_nested(&mut root, key, value.clone())?;
    }
    // Checks the depth, which the keys have added to.
    scope.copy(&Value::Object(root))
}

/// Stores `value` in nested maps, one for each part of `key` that ends in a slash.
pub(super) fn insert_nested(root: &mut Object, key: &str, value: Value) -> Result<(), String> {
    if key.split('/').count() > MAX_DEPTH {
        return Err(format!("{key:?} has more than {MAX_DEPTH} parts"));
    }
    let mut parts = key.split('/');
    let name = parts.next_back().unwrap_or_default();
    let mut map = root;
    for part in parts {
        let Value::Object(inner) = map.entry(part).or_insert_with(|| json!({})) else {
            return Err(format!("{key:?}: {part:?} is both a key and a folder"));
        };
        map = inner;
    }
    if !name.is_empty() {
        map.insert(name.to_owned(), value);
    }
    Ok(())
}

fn merged(scope: &mut Scope<'_>, a: &Arguments, overrides: bool) -> Result<Value, String> {
    let mut target = copied_map(scope, a, 0)?;
    merge_into(&mut target, copied_map(scope, a, 1)?, overrides);
    Ok(target.into())
}

/// Merges nested maps. Without `overrides`, only missing and empty values are replaced.
fn merge_into(target: &mut Object, source: Object, overrides: bool) {
    for (name, value) in source {
        if value.is_null() && !overrides {
            continue;
        }
        match (target.entry(name).or_insert(Value::Null), value) {
            (Value::Object(inner), Value::Object(value)) => merge_into(inner, value, overrides),
            (old, value) if overrides || !is_true(old) => *old = value,
            _ => {}
        }
    }
}

/// Implements `splitToMap "," "=" text`. Entries without the second separator are skipped.
fn split_to_map(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let (between_entries, after_key, whole) = (text(a, 0)?, text(a, 1)?, text(a, 2)?.trim());
    let entries = whole.split(between_entries).filter(|entry| !entry.is_empty());
    Ok(entries.filter_map(|entry| entry.split_once(after_key)).collect())
}
