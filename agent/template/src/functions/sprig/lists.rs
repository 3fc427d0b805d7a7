//! Sprig's list functions. A `must` variant equals its plain function, because both fail the
//! rendering on an error.

use std::collections::HashSet;

use serde_json::Value;

use super::{charge_read, copy_part, to_integer};
use crate::{
    encode::{JsonStyle, to_json},
    functions::{
        ANY, Arguments, Function, Scope, builder, check_result_size, integer, list, selector, text,
    },
    print::format_value,
    value::is_true,
};

pub(super) static FUNCTIONS: &[Function] = &[
    builder("sprig_append", 2, 2, append),
    builder("sprig_chunk", 2, 2, chunk),
    builder("sprig_compact", 1, 1, compact),
    builder("sprig_concat", 0, ANY, concatenate),
    builder("sprig_has", 2, 2, has_item),
    builder("sprig_initial", 1, 1, drop_last),
    builder("sprig_join", 2, 2, |scope, a| {
        let (separator, texts) = (text(a, 0)?, to_strings(scope, &a[1])?);
        check_result_size(texts.len(), separator.len())?;
        Ok(texts.join(separator).into())
    }),
    builder("sprig_mustAppend", 2, 2, append),
    builder("sprig_mustChunk", 2, 2, chunk),
    builder("sprig_mustCompact", 1, 1, compact),
    selector("sprig_mustFirst", 1, 1, |_, a| list(a, 0).map(|_| a[0].item(0).unwrap_or_default())),
    builder("sprig_mustHas", 2, 2, has_item),
    builder("sprig_mustInitial", 1, 1, drop_last),
    selector("sprig_mustLast", 1, 1, |_, a| {
        Ok(a[0].item(list(a, 0)?.len().saturating_sub(1)).unwrap_or_default())
    }),
    builder("sprig_mustPrepend", 2, 2, prepend),
    builder("sprig_mustPush", 2, 2, append),
    builder("sprig_mustRest", 1, 1, drop_first),
    builder("sprig_mustReverse", 1, 1, reverse),
    builder("sprig_mustSlice", 1, 3, slice),
    builder("sprig_mustUniq", 1, 1, drop_duplicates),
    builder("sprig_mustWithout", 1, ANY, drop_items),
    builder("sprig_prepend", 2, 2, prepend),
    builder("sprig_push", 2, 2, append),
    builder("sprig_rest", 1, 1, drop_first),
    builder("sprig_reverse", 1, 1, reverse),
    builder("sprig_slice", 1, 3, slice),
    builder("sprig_sortAlpha", 1, 1, |scope, a| {
        let mut texts = to_strings(scope, &a[0])?;
        texts.sort_unstable();
        Ok(texts.into())
    }),
    builder("sprig_toStrings", 1, 1, |scope, a| Ok(to_strings(scope, &a[0])?.into())),
    builder("sprig_tuple", 0, ANY, |scope, a| a.iter().map(|value| scope.copy(value)).collect()),
    builder("sprig_uniq", 1, 1, drop_duplicates),
    builder("sprig_without", 1, ANY, drop_items),
];

fn copy_items<'v>(
    scope: &mut Scope<'_>,
    items: impl IntoIterator<Item = &'v Value>,
) -> Result<Vec<Value>, String> {
    items.into_iter().map(|item| copy_part(scope, item)).collect()
}

/// Converts the items that are not nil to strings. Any other value counts as a list of one item.
fn to_strings(scope: &mut Scope<'_>, value: &Value) -> Result<Vec<String>, String> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let texts: Vec<String> =
        items.iter().filter(|item| !item.is_null()).map(format_value).collect();
    scope.spend(texts.iter().map(String::len).sum())?;
    Ok(texts)
}

fn append(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut items = copy_items(scope, list(a, 0)?)?;
    items.push(scope.copy(&a[1])?);
    Ok(items.into())
}

fn prepend(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut items = copy_items(scope, list(a, 0)?)?;
    items.insert(0, scope.copy(&a[1])?);
    Ok(items.into())
}

fn concatenate(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut items = Vec::new();
    for at in 0..a.len() {
        for item in list(a, at)? {
            items.push(scope.copy(item)?);
        }
    }
    Ok(items.into())
}

fn chunk(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let length = usize::try_from(integer(a, 0)?).ok().filter(|length| *length > 0);
    let chunks = list(a, 1)?.chunks(length.ok_or("the chunk size must be at least 1")?);
    chunks.map(|chunk| scope.copy(&Value::from(chunk))).collect()
}

fn compact(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    charge_read(scope, &a[0])?;
    Ok(copy_items(scope, list(a, 0)?.iter().filter(|item| is_true(item)))?.into())
}

fn has_item(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    charge_read(scope, &a[1])?;
    Ok(list(a, 1)?.contains(&a[0]).into())
}

fn drop_first(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    Ok(copy_items(scope, list(a, 0)?.iter().skip(1))?.into())
}

fn drop_last(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let items = list(a, 0)?;
    Ok(copy_items(scope, &items[..items.len().saturating_sub(1)])?.into())
}

fn reverse(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    Ok(copy_items(scope, list(a, 0)?.iter().rev())?.into())
}

fn drop_duplicates(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    // Equal values have equal JSON, whose keys are sorted. The set keeps the time linear.
    let style = JsonStyle { is_pretty: false, escapes_html: false };
    let (mut seen, mut items) = (HashSet::new(), Vec::new());
    for item in copy_items(scope, list(a, 0)?)? {
        if seen.insert(to_json(&item, style)?) {
            items.push(item);
        }
    }
    Ok(items.into())
}

fn drop_items(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let mut items = copy_items(scope, list(a, 0)?)?;
    for unwanted in &a[1..] {
        charge_read(scope, &a[0])?;
        items.retain(|item| *item != **unwanted);
    }
    Ok(items.into())
}

fn slice(scope: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    let items = list(a, 0)?;
    if items.is_empty() {
        return Ok(Value::Null);
    }
    let index = |at: usize, default: usize| match a.get(at) {
        Some(value) => usize::try_from(to_integer(value)).map_err(|_| "an index is negative"),
        None => Ok(default),
    };
    let (start, end) = (index(1, 0)?, index(2, items.len())?);
    let outside = || format!("{start} to {end} is outside a list of {} items", items.len());
    Ok(copy_items(scope, items.get(start..end).ok_or_else(outside)?)?.into())
}
