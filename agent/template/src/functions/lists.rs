//! List and map functions: membership, indexing, grouping, and JSON, YAML and TOML conversion.

use std::cmp::Ordering;

use serde_json::{Map, Value, json};

use super::{
    ANY, Arguments, Function, Scope, builder, integer, list, maps::insert_nested, selector, text,
    yaml,
};
use crate::{
    bytes::{bytes_to_text, text_to_bytes},
    encode::{JsonStyle, to_json, to_toml, to_yaml},
    print::format_value,
    shared::Shared,
    value::{compare, has_integer_keys, is_true, kind},
};

pub(super) static FUNCTIONS: &[Function] = &[
    builder("byKey", 1, 1, by_key),
    builder("byTag", 1, 1, by_tag),
    builder("contains", 2, 2, |_, a| Ok(is_in(&a[1], &a[0]).into())),
    builder("containsAll", 2, 2, |_, a| Ok(list(a, 0)?.iter().all(|it| is_in(&a[1], it)).into())),
    builder("containsAny", 2, 2, |_, a| Ok(list(a, 0)?.iter().any(|it| is_in(&a[1], it)).into())),
    builder("containsNone", 2, 2, |_, a| {
        Ok((!list(a, 0)?.iter().any(|it| is_in(&a[1], it))).into())
    }),
    builder("containsNotAll", 2, 2, |_, a| {
        Ok((!list(a, 0)?.iter().all(|it| is_in(&a[1], it))).into())
    }),
    builder("explode", 1, 1, explode),
    builder("in", 2, 2, |_, a| Ok(is_in(&a[0], &a[1]).into())),
    selector("index", 1, ANY, index),
    builder("len", 1, 1, |_, a| match &*a[0] {
        Value::String(text) => Ok(text_to_bytes(text).len().into()),
        Value::Array(items) => Ok(items.len().into()),
        Value::Object(object) => Ok((object.len() - usize::from(has_integer_keys(object))).into()),
        other => Err(format!("{} has no length", kind(other))),
    }),
    builder("parseJSON", 1, 1, |_, a| match text(a, 0)? {
        "" => Ok(json!({})),
        text => serde_json::from_str(text).map(with_floats).map_err(|error| error.to_string()),
    }),
    builder("parseYAML", 1, 1, |_, a| match text(a, 0)? {
        "" => Ok(json!({})),
        text => yaml::read(text),
    }),
    builder("slice", 1, 4, slice),
    selector("sprig_coalesce", 0, ANY, |_, a| {
        Ok(a.iter().find(|value| is_true(value)).cloned().unwrap_or_default())
    }),
    selector("sprig_default", 1, ANY, |_, a| {
        Ok(a.get(1).filter(|given| is_true(given)).unwrap_or(&a[0]).clone())
    }),
    builder("sprig_dict", 0, ANY, dict),
    builder("sprig_empty", 1, 1, |_, a| Ok((!is_true(&a[0])).into())),
    selector("sprig_first", 1, 1, |_, a| list(a, 0).map(|_| a[0].item(0).unwrap_or_default())),
    selector("sprig_last", 1, 1, |_, a| {
        Ok(a[0].item(list(a, 0)?.len().saturating_sub(1)).unwrap_or_default())
    }),
    builder("sprig_list", 0, ANY, |scope, a| a.iter().map(|value| scope.copy(value)).collect()),
    selector("sprig_ternary", 3, 3, |_, a| Ok(a[usize::from(!is_true(&a[2]))].clone())),
    builder("toJSON", 1, 1, |_, a| json_text(a, false, true)),
    builder("toJSONPretty", 1, 1, |_, a| json_text(a, true, true)),
    builder("toTOML", 1, 1, |_, a| Ok(to_toml(&a[0])?.into())),
    builder("toUnescapedJSON", 1, 1, |_, a| json_text(a, false, false)),
    builder("toUnescapedJSONPretty", 1, 1, |_, a| json_text(a, true, false)),
    builder("toYAML", 1, 1, |_, a| Ok(to_yaml(&a[0])?.into())),
];

/// Returns whether a list contains an element, or a string contains a substring.
fn is_in(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Array(items), _) => {
            items.iter().any(|item| compare(item, part) == Some(Ordering::Equal))
        }
        (Value::String(text), Value::String(part)) => text.contains(part),
        _ => false,
    }
}

/// Groups KV pairs by the first segment of their key, and strips that segment.
fn by_key(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut groups = Map::new();
    for pair in list(a, 0)? {
        let key = pair["Key"].as_str().unwrap_or_default();
        let Some((group, rest)) = key.split_once('/').filter(|(_, rest)| !rest.is_empty()) else {
            continue;
        };
        let mut pair = pair.clone();
        pair["Key"] = rest.into();
        let group = groups.entry(group).or_insert_with(|| json!({}));
        group[rest] = pair;
    }
    Ok(groups.into())
}

/// Groups services or instances by their tags.
fn by_tag(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut groups = Map::new();
    for service in list(a, 0)? {
        for tag in service["Tags"].as_array().into_iter().flatten() {
            let group = groups.entry(tag.as_str().unwrap_or_default());
            if let Value::Array(group) = group.or_insert_with(|| json!([])) {
                group.push(scope.copy(service)?);
            }
        }
    }
    Ok(groups.into())
}

/// Converts KV pairs to nested maps, splitting each key at slashes.
fn explode(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut root = Map::new();
    for pair in list(a, 0)? {
        let key = pair["Key"].as_str().unwrap_or_default();
        insert_nested(&mut root, key, pair["Value"].clone())?;
    }
    Ok(root.into())
}

/// Builds a map from alternating keys and values.
fn dict(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut map = Map::new();
    for at in (0..a.len()).step_by(2) {
        let value = a.get(at + 1).map_or(Ok("".into()), |value| scope.copy(value))?;
        map.insert(format_value(&a[at]), value);
    }
    Ok(map.into())
}

/// Indexes into nested lists and maps: `index x 1 "a"` is `x[1]["a"]`.
fn index(_: &mut Scope<'_>, a: &Arguments) -> Result<Shared, String> {
    (1..a.len()).try_fold(a[0].clone(), |found, at| {
        if !found.is_array() && !a[at].is_number() {
            return found.member(text(a, at)?, false);
        }
        let index = integer(a, at)?;
        let position = usize::try_from(index).ok();
        match &*found {
            Value::Array(_) => {
                let item = position.and_then(|position| found.item(position));
                item.ok_or_else(|| format!("the list has no item {index}"))
            }
            Value::String(text) => {
                let byte = position.and_then(|position| text_to_bytes(text).get(position).copied());
                let byte = byte.ok_or_else(|| format!("the string has no byte {index}"))?;
                Ok(Value::from(byte).into())
            }
            _ => found.member(&index.to_string(), false),
        }
    })
}

/// Implements `slice x from to` for strings and lists.
fn slice(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let index_at = |at: usize| -> Result<Option<usize>, String> {
        if a.len() <= at {
            return Ok(None);
        }
        Ok(Some(usize::try_from(integer(a, at)?).map_err(|_| "slice index is negative")?))
    };
    let (from, to) = (index_at(1)?.unwrap_or(0), index_at(2)?);
    let part = match &*a[0] {
        Value::String(text) => {
            let bytes = text_to_bytes(text);
            bytes.get(from..to.unwrap_or(bytes.len())).map(bytes_to_text).map(Value::from)
        }
        Value::Array(items) => items.get(from..to.unwrap_or(items.len())).map(Value::from),
        other => return Err(format!("cannot slice {}", kind(other))),
    };
    part.ok_or_else(|| "invalid slice range".to_owned())
}

fn json_text(a: &Arguments, is_pretty: bool, escapes_html: bool) -> Result<Value, String> {
    Ok(to_json(&a[0], JsonStyle { is_pretty, escapes_html })?.into())
}

/// COMPAT: Go decodes every JSON number as a float. A million therefore prints as `1e+06`, and
/// `divide` does not round.
pub(super) fn with_floats(value: Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().into(),
        Value::Array(items) => items.into_iter().map(with_floats).collect(),
        Value::Object(map) => map.into_iter().map(|(key, it)| (key, with_floats(it))).collect(),
        other => other,
    }
}
