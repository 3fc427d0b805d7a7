//! A set of protobuf messages that the sidecar stream adds, replaces and removes by ID.

use std::{collections::BTreeMap, ops::Deref};

/// Messages by ID. The large parts of the messages can be replaced by their hashes.
#[derive(Debug, Clone)]
pub(crate) struct MessageMap<M> {
    messages: BTreeMap<String, M>,
    /// The hashes of the parts that [`Self::detach_payloads`] removed, by message ID.
    payload_hashes: BTreeMap<String, u64>,
}

impl<M> Default for MessageMap<M> {
    fn default() -> Self {
        Self { messages: BTreeMap::new(), payload_hashes: BTreeMap::new() }
    }
}

impl<M> Deref for MessageMap<M> {
    type Target = BTreeMap<String, M>;

    fn deref(&self) -> &Self::Target {
        &self.messages
    }
}

impl<M: Clone + PartialEq> MessageMap<M> {
    pub(super) fn insert(&mut self, id: String, message: M) {
        self.messages.insert(id, message);
    }

    /// Removes a part of each message with `take`, and remembers its hash for comparisons. Returns
    /// the parts by message ID.
    pub(super) fn detach_payloads<P>(
        &mut self,
        take: impl Fn(&mut M) -> P,
        hash: impl Fn(&P) -> u64,
    ) -> BTreeMap<String, P> {
        let mut payloads = BTreeMap::new();
        for (id, message) in &mut self.messages {
            let payload = take(message);
            self.payload_hashes.insert(id.clone(), hash(&payload));
            payloads.insert(id.clone(), payload);
        }
        payloads
    }

    /// Appends the messages that were added or changed since `old`, and the IDs of removed ones.
    pub(super) fn append_changes(
        &self,
        old: Option<&Self>,
        changed: &mut Vec<M>,
        removed: &mut Vec<String>,
    ) {
        for (id, message) in &self.messages {
            let is_known = old.is_some_and(|old| {
                old.messages.get(id) == Some(message)
                    && old.payload_hashes.get(id) == self.payload_hashes.get(id)
            });
            if !is_known {
                changed.push(message.clone());
            }
        }
        let old_ids = old.into_iter().flat_map(|old| old.messages.keys());
        removed.extend(old_ids.filter(|id| !self.messages.contains_key(*id)).cloned());
    }
}
