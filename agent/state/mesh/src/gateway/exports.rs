//! Lists the services that are exported to peers.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    contract::CONSUL_SERVICE,
    names::fold,
    types::{
        config_entry::{ExportedServices, ServiceConsumer},
        peering::{Consumers, ServiceExport},
    },
};
use lictor_core::state::State;

use super::catalog::{WILDCARD, typical_services};

const ENTRY_NAME: &str = "default";

/// Returns the exported names and their peers, with `*` expanded. The servers are never exported.
fn exports(state: &State) -> impl Iterator<Item = (&str, &[ServiceConsumer])> {
    let entry = state.config_entries.find::<ExportedServices>(ENTRY_NAME);
    let all = entry.into_iter().flat_map(|entry| &entry.services).flat_map(|service| {
        let names: Vec<&str> = match service.name.as_str() {
            WILDCARD => typical_services(state).collect(),
            name => vec![name],
        };
        names.into_iter().map(|name| (name, &service.consumers[..]))
    });
    all.filter(|(name, _)| !name.eq_ignore_ascii_case(CONSUL_SERVICE))
}

/// Returns the services that are exported to `peer`, each in one spelling.
pub fn exported_to<'a>(state: &'a State, peer: &str) -> Vec<&'a str> {
    let own = exports(state).filter(|(_, consumers)| consumers.iter().any(|it| it.peer == peer));
    BTreeMap::from_iter(own.map(|(name, _)| (fold(name), name))).into_values().collect()
}

/// Returns the services that are exported to at least one peer, sorted by name.
pub fn exported(state: &State) -> Vec<ServiceExport> {
    let mut exported: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for (name, consumers) in exports(state) {
        let peers = consumers.iter().map(|consumer| &consumer.peer);
        exported.entry(name).or_default().extend(peers.filter(|peer| !peer.is_empty()));
    }
    exported.retain(|_, peers| !peers.is_empty());
    let export = |(name, peers): (&str, BTreeSet<&String>)| ServiceExport {
        service: name.to_owned(),
        consumers: Consumers { peers: peers.into_iter().cloned().collect() },
    };
    exported.into_iter().map(export).collect()
}
