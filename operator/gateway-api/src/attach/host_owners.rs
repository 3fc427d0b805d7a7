//! Finds the hostnames that a route loses to a more specific listener.

use std::collections::BTreeMap;

use lictor_rules::gateway::{HostMap, HostPattern};
use lictor_validation::quote;

use super::{Bindings, parent::Parent};
use crate::{gateway::ManagedGateway, problem::Problem};

/// For each port of one Gateway, the positions of the listeners that have a hostname.
pub(super) struct HostOwners(BTreeMap<u16, HostMap<usize>>);

impl HostOwners {
    pub(super) fn new(gateway: &ManagedGateway<'_>) -> Self {
        let mut by_port = BTreeMap::<u16, HostMap<usize>>::new();
        for (position, listener) in gateway.listeners.iter().enumerate() {
            if let Some(record) = listener.record.as_ref().filter(|it| !it.hostname.is_empty())
                && let Ok(pattern) = HostPattern::parse(&record.hostname)
            {
                by_port.entry(record.port).or_default().insert(pattern, position);
            }
        }
        Self(by_port)
    }

    /// `all` has the route's listeners from all of its parents.
    pub(super) fn find_loss(
        &self,
        gateway: &ManagedGateway<'_>,
        parent: &Parent<'_>,
        all: &Bindings<'_>,
    ) -> Option<Problem> {
        parent.bindings.iter().flatten().find_map(|binding| {
            let port = gateway.listeners[binding.listener].record.as_ref()?.port;
            let owners = self.0.get(&port)?;
            let mut owned = binding.hostnames.iter().filter_map(|it| Some((it, *owners.find(it)?)));
            let (host, owner) = owned.find(|(_, at)| !all.contains_key(&(parent.gateway, *at)))?;
            let message = format!(
                "the more specific listener {} gets the host {} on port {port}, even while it is \
                 invalid: attach the route to that listener, or remove the listener",
                quote(&gateway.listeners[owner].record.as_ref()?.name),
                quote(host)
            );
            Some(Problem::new("MoreSpecificListener", message))
        })
    }
}
