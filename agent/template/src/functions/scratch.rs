//! The `scratch.*` functions, a key/value store that lasts for one rendering.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::{Arguments, Function, Scope, builder, selector, text};
use crate::value::{members, record};

pub(super) static FUNCTIONS: &[Function] = &[
    builder("scratch", 0, 0, |_, _| Ok(record("scratch", Vec::new()))),
    selector("scratch.Get", 1, 1, |scope, a| {
        Ok(scope.scratch.get(text(a, 0)?).cloned().unwrap_or_default().into())
    }),
    builder("scratch.Key", 1, 1, |scope, a| Ok(scope.scratch.contains_key(text(a, 0)?).into())),
    builder("scratch.MapSet", 3, 3, |scope, a| set_in_map(scope, a, true)),
    builder("scratch.MapSetX", 3, 3, |scope, a| set_in_map(scope, a, false)),
    builder("scratch.MapValues", 1, 1, |scope, a| {
        match scope.scratch.get(text(a, 0)?).map(Arc::as_ref) {
            Some(Value::Object(map)) => {
                Ok(members(map).into_iter().map(|(_, value)| value.clone()).collect())
            }
            _ => Ok(Value::Null),
        }
    }),
    builder("scratch.Set", 2, 2, |scope, a| {
        let value = scope.copy(&a[1])?;
        scope.scratch.insert(text(a, 0)?.to_owned(), Arc::new(value));
        Ok("".into())
    }),
    builder("scratch.SetX", 2, 2, |scope, a| {
        let value = scope.copy(&a[1])?;
        scope.scratch.entry(text(a, 0)?.to_owned()).or_insert_with(|| Arc::new(value));
        Ok("".into())
    }),
];

/// Sets a key in a scratch map, creating the map if needed.
fn set_in_map(scope: &mut Scope<'_>, a: &Arguments, replaces: bool) -> Result<Value, String> {
    let (name, key, value) = (text(a, 0)?, text(a, 1)?, scope.copy(&a[2])?);
    let map = scope.scratch.entry(name.to_owned()).or_insert_with(|| Arc::new(Map::new().into()));
    // Copies the map only while a variable still holds a result of `scratch.Get`.
    let Value::Object(map) = Arc::make_mut(map) else {
        return Err(format!("{name:?} is not a map"));
    };
    if replaces || !map.contains_key(key) {
        map.insert(key.to_owned(), value);
    }
    Ok("".into())
}
