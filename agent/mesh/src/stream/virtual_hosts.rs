//! Finds the virtual hosts that a gateway does not have yet.

use std::{collections::BTreeMap, mem};

use lictor_api::mesh::v1;
use prost::Message as _;

use crate::proxy::CompileCache;

/// The hashes of the virtual hosts that a stream has sent, by ID.
#[derive(Debug, Default)]
pub(super) struct SentHosts(BTreeMap<String, u64>);

impl SentHosts {
    /// Records `hosts` as sent. Returns the added or changed ones, and the IDs of the removed ones.
    pub(super) fn update(
        &mut self,
        mut hosts: Vec<v1::VirtualHost>,
        cache: &CompileCache,
    ) -> (Vec<v1::VirtualHost>, Vec<String>) {
        let mut previous = mem::take(&mut self.0);
        let mut hashes = Vec::with_capacity(hosts.len());
        hosts.retain(|host| {
            let hash = cache.hash(host.encode_to_vec());
            let (id, previous_hash) = previous.remove_entry(&host.id).unzip();
            hashes.push((id.unwrap_or_else(|| host.id.clone()), hash));
            previous_hash != Some(hash)
        });
        self.0 = hashes.into_iter().collect();
        (hosts, previous.into_keys().collect())
    }
}
