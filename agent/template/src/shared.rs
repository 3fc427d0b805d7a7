//! Reference-counted values whose fields and items can be selected without a copy.
//!
//! A template often looks up one entry of a large map in every iteration of a `range`. Copying the
//! map for each lookup would make rendering quadratic.

mod versions;

use std::{ops::Deref, sync::Arc};

use serde_json::Value;

use crate::value::member;

/// A shared handle to a value or to a part of a larger value.
#[derive(Clone, Default)]
pub(crate) struct Shared {
    root: Arc<Value>,
    /// The path from `root` to the value.
    path: Vec<Step>,
}

#[derive(Clone)]
enum Step {
    Key(Arc<str>),
    Index(usize),
}

impl Shared {
    /// Selects a member of a map or struct. See [`member`] for the handling of missing keys.
    pub(crate) fn member(&self, name: &str, strict: bool) -> Result<Self, String> {
        match member(self, name, strict)? {
            // Small values are copied. This also covers missing keys, which have no path.
            scalar @ (Value::Null | Value::Bool(_) | Value::Number(_)) => Ok(scalar.clone().into()),
            Value::String(text) if text.is_empty() => Ok(Value::from("").into()),
            // An implied field of a struct has no path either.
            implied if self.get(name).is_none() => Ok(implied.clone().into()),
            _ => Ok(self.select(Step::Key(name.into()))),
        }
    }

    /// Selects an item of a list.
    pub(crate) fn item(&self, index: usize) -> Option<Self> {
        self.get(index).map(|_| self.select(Step::Index(index)))
    }

    fn select(&self, step: Step) -> Self {
        let path = self.path.iter().cloned().chain([step]).collect();
        Self { root: Arc::clone(&self.root), path }
    }
}

impl Deref for Shared {
    type Target = Value;

    fn deref(&self) -> &Value {
        self.path.iter().fold(&self.root, |value, step| match step {
            Step::Key(key) => &value[&**key],
            Step::Index(index) => &value[index],
        })
    }
}

impl From<Arc<Value>> for Shared {
    fn from(root: Arc<Value>) -> Self {
        Self { root, path: Vec::new() }
    }
}

impl From<Value> for Shared {
    fn from(value: Value) -> Self {
        Arc::new(value).into()
    }
}
