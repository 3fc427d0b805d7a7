//! Sprig's dictionary functions. Where Go returns keys or values in random order, they are sorted
//! by key.

use serde_json::{Map, Value};

use super::{changed_maps::MapChange, copy_part};
use crate::{
    functions::{ANY, Arguments, Function, Scope, builder, selector, text},
    shared::Shared,
    value::{kind, members},
};

pub(super) static FUNCTIONS: &[Function] = &[
    selector("sprig_dig", 3, ANY, dig),
    selector("sprig_get", 2, 2, |_, a| {
        Ok(entry(&a[0], text(a, 1)?)?.unwrap_or_else(|| Value::from("").into()))
    }),
    builder("sprig_hasKey", 2, 2, |_, a| Ok(entry(&a[0], text(a, 1)?)?.is_some().into())),
    builder("sprig_keys", 0, ANY, |scope, a| {
        let mut keys = Vec::new();
        for map in a {
            for (key, _) in entries(map)? {
                keys.push(scope.copy(&Value::from(key.as_str()))?);
            }
        }
        Ok(keys.into())
    }),
    selector("sprig_merge", 1, ANY, |scope, a| merge(scope, a, false)),
    selector("sprig_mergeOverwrite", 1, ANY, |scope, a| merge(scope, a, true)),
    selector("sprig_mustMerge", 1, ANY, |scope, a| merge(scope, a, false)),
    selector("sprig_mustMergeOverwrite", 1, ANY, |scope, a| merge(scope, a, true)),
    builder("sprig_omit", 1, ANY, omit),
    builder("sprig_pick", 1, ANY, pick),
    builder("sprig_pluck", 1, ANY, |scope, a| {
        let mut found = Vec::new();
        for map in &a[1..] {
            if let Some(value) = entry(map, text(a, 0)?)? {
                found.push(scope.copy(&value)?);
            }
        }
        Ok(found.into())
    }),
    selector("sprig_set", 3, 3, |scope, a| {
        let change = MapChange::Set(text(a, 1)?.to_owned(), scope.copy(&a[2])?);
        scope.spend(text(a, 1)?.len())?;
        scope.request_map_change(&a[0], change)
    }),
    selector("sprig_unset", 2, 2, |scope, a| {
        scope.request_map_change(&a[0], MapChange::Unset(text(a, 1)?.to_owned()))
    }),
    builder("sprig_values", 1, 1, |scope, a| {
        entries(&a[0])?.into_iter().map(|(_, value)| copy_part(scope, value)).collect()
    }),
];

/// Returns the value as a map, or `None` for nil, which is an empty map.
fn as_map(value: &Value) -> Result<Option<&Map<String, Value>>, String> {
    match value {
        Value::Object(map) => Ok(Some(map)),
        Value::Null => Ok(None),
        other => Err(format!("expected a map, not {}", kind(other))),
    }
}

fn entries(map: &Value) -> Result<Vec<(&String, &Value)>, String> {
    Ok(as_map(map)?.map(members).unwrap_or_default())
}

fn entry(map: &Shared, key: &str) -> Result<Option<Shared>, String> {
    let has_key = as_map(map)?.is_some_and(|map| map.contains_key(key));
    has_key.then(|| map.member(key, false)).transpose()
}

/// Implements `dig "key" "key" default map`.
fn dig(_: &mut Scope<'_>, a: &Arguments) -> Result<Shared, String> {
    let default_at = a.len() - 2;
    let mut found = a[default_at + 1].clone();
    for at in 0..default_at {
        let Some(inner) = entry(&found, text(a, at)?)? else { return Ok(a[default_at].clone()) };
        found = inner;
    }
    Ok(found)
}

fn pick(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut picked = Map::new();
    for at in 1..a.len() {
        let key = text(a, at)?;
        if let Some(value) = entry(&a[0], key)? {
            picked.insert(key.to_owned(), copy_part(scope, &value)?);
        }
    }
    Ok(picked.into())
}

fn omit(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    as_map(&a[0])?;
    let Value::Object(mut kept) = copy_part(scope, &a[0])? else { return Ok(Map::new().into()) };
    for at in 1..a.len() {
        kept.swap_remove(text(a, at)?);
    }
    Ok(kept.into())
}

/// Merges the other arguments into the first.
fn merge(scope: &mut Scope<'_>, a: &Arguments, overwrites: bool) -> Result<Shared, String> {
    let mut sources = Vec::new();
    for source in &a[1..] {
        as_map(source)?;
        if let Value::Object(source) = scope.copy(source)? {
            sources.push(source);
        }
    }
    let target = if a[0].is_null() { Value::from(Map::new()).into() } else { a[0].clone() };
    scope.request_map_change(&target, MapChange::Merge { sources, overwrites })
}
