//! Sprig's functions for values of any type: emptiness, reflection, copies and JSON.

use serde_json::Value;

use super::charge_read;
use crate::{
    encode::{JsonStyle, to_json},
    functions::{ANY, Arguments, Function, Scope, builder, lists::with_floats, text},
    print::{format_value, go_type},
    value::is_true,
};

pub(super) static FUNCTIONS: &[Function] = &[
    builder("sprig_all", 0, ANY, |_, a| Ok(a.iter().all(|value| is_true(value)).into())),
    builder("sprig_any", 0, ANY, |_, a| Ok(a.iter().any(|value| is_true(value)).into())),
    builder("sprig_deepCopy", 1, 1, |scope, a| scope.copy(&a[0])),
    builder("sprig_deepEqual", 2, 2, |scope, a| {
        charge_read(scope, &a[0])?;
        Ok((*a[0] == *a[1]).into())
    }),
    builder("sprig_fail", 1, 1, |_, a| Err(text(a, 0)?.to_owned())),
    builder("sprig_fromJson", 1, 1, |scope, a| Ok(parse_json(scope, a)?.unwrap_or_default())),
    builder("sprig_kindIs", 2, 2, |_, a| Ok((text(a, 0)? == go_kind(&a[1])).into())),
    builder("sprig_kindOf", 1, 1, |_, a| Ok(go_kind(&a[0]).into())),
    builder("sprig_mustDeepCopy", 1, 1, |scope, a| scope.copy(&a[0])),
    builder("sprig_mustFromJson", 1, 1, |scope, a| {
        parse_json(scope, a)?.map_err(|error| error.to_string())
    }),
    builder("sprig_mustToJson", 1, 1, to_compact_json),
    builder("sprig_mustToPrettyJson", 1, 1, to_pretty_json),
    builder("sprig_mustToRawJson", 1, 1, to_raw_json),
    builder("sprig_toJson", 1, 1, to_compact_json),
    builder("sprig_toPrettyJson", 1, 1, to_pretty_json),
    builder("sprig_toRawJson", 1, 1, to_raw_json),
    builder("sprig_toString", 1, 1, |_, a| Ok(format_value(&a[0]).into())),
    builder("sprig_typeIs", 2, 2, |_, a| Ok((text(a, 0)? == go_type(&a[1])).into())),
    builder("sprig_typeIsLike", 2, 2, |_, a| {
        let (wanted, name) = (text(a, 0)?, go_type(&a[1]));
        Ok((name == wanted || name.strip_prefix('*') == Some(wanted)).into())
    }),
    builder("sprig_typeOf", 1, 1, |_, a| Ok(go_type(&a[0]).into())),
];

/// Returns the name of the value's `reflect.Kind` in Go.
fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "invalid",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => match go_type(value) {
            name if name.starts_with("map[") => "map",
            name if name.starts_with('*') => "ptr",
            _ => "struct",
        },
    }
}

/// The outer error is the work limit, and the inner one is invalid JSON.
fn parse_json(scope: &mut Scope<'_>, a: &Arguments) -> Result<serde_json::Result<Value>, String> {
    let json = text(a, 0)?;
    scope.spend(json.len())?;
    Ok(serde_json::from_str(json).map(with_floats))
}

fn to_raw_json(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    Ok(to_json(&a[0], JsonStyle { is_pretty: false, escapes_html: false })?.into())
}

fn to_compact_json(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    Ok(to_json(&a[0], JsonStyle { is_pretty: false, escapes_html: true })?.into())
}

fn to_pretty_json(_: &mut Scope<'_>, a: &Arguments) -> Result<Value, String> {
    Ok(to_json(&a[0], JsonStyle { is_pretty: true, escapes_html: true })?.into())
}
