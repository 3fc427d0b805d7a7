//! Access to the root of a [`Shared`] value, for functions that replace it with a changed version.

use std::sync::Arc;

use serde_json::Value;

use super::{Shared, Step};

impl Shared {
    /// Returns the outermost value that contains this one.
    pub(crate) fn root(&self) -> &Arc<Value> {
        &self.root
    }

    /// Returns the number of lists and maps that enclose this value.
    pub(crate) fn depth(&self) -> usize {
        self.path.len()
    }

    /// Returns a handle to the same position in another root.
    pub(crate) fn with_root(self, root: Arc<Value>) -> Self {
        Self { root, path: self.path }
    }

    /// Returns the value at the same position in `root`, if that position exists.
    pub(crate) fn locate_mut<'v>(&self, root: &'v mut Value) -> Option<&'v mut Value> {
        self.path.iter().try_fold(root, |value, step| match step {
            Step::Key(key) => value.get_mut(&**key),
            Step::Index(index) => value.get_mut(*index),
        })
    }
}
