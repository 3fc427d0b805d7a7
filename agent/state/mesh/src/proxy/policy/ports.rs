//! Adds the intentions of the Services that select a pod to the pod's own.
//!
//! INVARIANT: on each port, the narrowest destination decides. Among equally narrow ones a deny
//! wins, and otherwise one allow suffices.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    contract::META_K8S_NAMESPACE,
    mesh::v1,
    namespace::namespace_of,
    types::{
        catalog::NodeService,
        config_entry::SERVICE_INTENTIONS,
        kubernetes::{PodSettings, PortsByService},
    },
};
use lictor_core::state::{State, Topic, WatchSet};

use super::{PeerPolicy, Policy, Rule, combine_rules};
use crate::{intention::restricts_requests, routing::service_key};

/// Stands for the default port in [`PortPolicy::ports`].
const DEFAULT_PORT: u16 = 0;

/// The rules of the ports that the same Services select.
#[derive(Debug, Clone)]
pub struct PortPolicy {
    /// Includes 0 if one of them is the default port.
    pub ports: Vec<u16>,
    pub rules: Vec<Rule>,
    /// The rules together with those of former Services. Empty if there are none.
    pub rules_for_open_connections: Vec<Rule>,
}

/// The policies of the Services whose intentions can differ from the pod's own, by name.
type OtherPolicies<'a> = BTreeMap<&'a str, Policy>;

impl Policy {
    /// Adds the rules of the Services that select the pod of `proxy`, or that once did.
    pub(in crate::proxy) fn add_selecting_services(
        &mut self,
        state: &State,
        topics: &mut WatchSet,
        datacenter: &str,
        proxy: &NodeService,
    ) {
        let Some(pod) = PodSettings::of(proxy) else { return };
        let selections = pod.selected_by.iter().chain(&pod.formerly_selected_by);
        let (mut others, mut ports) = (OtherPolicies::new(), BTreeSet::<u16>::new());
        for (name, targeted) in selections {
            if adds_rules(state, topics, proxy, name) {
                let policy = Self::compile(state, topics, datacenter, name, self.default_allow);
                others.insert(name, policy);
                ports.extend(targeted);
            }
        }
        let default_port = proxy.proxy.local_service_port;
        let mut groups = BTreeMap::<[Vec<&str>; 2], Vec<u16>>::new();
        for port in ports {
            let names = [&pod.selected_by, &pod.formerly_selected_by];
            let group = groups.entry(names.map(|all| names_at(all, port, &others))).or_default();
            group.extend((port == default_port).then_some(DEFAULT_PORT).into_iter().chain([port]));
        }
        for ([current, former], ports) in groups {
            let merge = |names: &[&str]| {
                let lists = names.iter().map(|name| others[name].rules.as_slice());
                merge_rules(&Vec::from_iter([self.rules.as_slice()].into_iter().chain(lists)))
            };
            let rules_for_open_connections =
                if former.is_empty() { Vec::new() } else { merge(&[&*current, &*former].concat()) };
            let rules = merge(&current);
            self.ports.push(PortPolicy { ports, rules, rules_for_open_connections });
        }
        // A peer reaches only the default port.
        let exported = names_at(&pod.selected_by, default_port, &others);
        for peer in exported.into_iter().flat_map(|name| &others[name].peers) {
            self.add_peer(peer);
        }
        for other in others.into_values() {
            self.revocations.extend(other.revocations);
            for provider in other.jwt_providers {
                if self.jwt_providers.iter().all(|known| known.name != provider.name) {
                    self.jwt_providers.push(provider);
                }
            }
        }
    }

    /// Applies the rules of the default port to all ports, for a proxy that has only one list.
    pub(in crate::proxy) fn flatten_ports(&mut self) {
        let mut groups = std::mem::take(&mut self.ports).into_iter();
        if let Some(group) = groups.find(|group| group.ports.contains(&DEFAULT_PORT)) {
            self.rules = group.rules;
        }
    }

    fn add_peer(&mut self, other: &PeerPolicy) {
        let Some(known) = self.peers.iter_mut().find(|known| known.roots.peer == other.roots.peer)
        else {
            return self.peers.push(other.clone());
        };
        known.rules = merge_rules(&[&known.rules, &other.rules]);
        if known.roots.roots_pem.is_empty() {
            known.roots.clone_from(&other.roots);
        }
        known.is_routed &= other.is_routed;
    }
}

/// Returns whether the Service `name` has other rules than the pod, and may apply them.
fn adds_rules(state: &State, topics: &mut WatchSet, proxy: &NodeService, name: &str) -> bool {
    topics.add(Topic::Claim(service_key(name)));
    topics.add(Topic::config_entry(SERVICE_INTENTIONS, name));
    let namespace = proxy.meta.get(META_K8S_NAMESPACE);
    namespace.is_some_and(|namespace| state.claims.check(name, namespace).is_ok())
        && (state.config_entries.intentions_for(name).is_some()
            || namespace_of(name) != namespace_of(&proxy.proxy.destination_service_name)
            || !state.peerings.is_empty())
}

fn names_at<'a>(all: &'a PortsByService, port: u16, others: &OtherPolicies<'_>) -> Vec<&'a str> {
    let targeting = all.iter().filter(|(_, ports)| ports.contains(&port));
    targeting.map(|(name, _)| name.as_str()).filter(|name| others.contains_key(name)).collect()
}

fn merge_rules(lists: &[&[Rule]]) -> Vec<Rule> {
    combine_rules(lists, |deciding| {
        let mut rules = Vec::from_iter(deciding.iter().copied().flatten());
        let destination_rank = rules.iter().map(|rule| rule.destination_rank).max().unwrap_or(0);
        rules.retain(|rule| rule.destination_rank == destination_rank);
        let denial = Rule { destination_rank, ..Rule::default() };
        if !rules.iter().all(|rule| rule.may_allow()) {
            return denial;
        }
        let allows_all = rules.iter().any(|rule| rule.allow);
        let inspecting = Vec::from_iter(rules.iter().filter_map(|rule| rule.http.as_ref()));
        if allows_all && !inspecting.iter().copied().any(restricts_requests) {
            return Rule { allow: true, ..denial };
        }
        Rule { http: merge_request_rules(inspecting, allows_all), ..denial }
    })
}

/// Merges L7 intentions. The most restrictive one keeps its order, and the denials of the others
/// precede it. An allow that needs another JWT is dropped, because a request has one requirement.
fn merge_request_rules(
    mut all: Vec<&v1::HttpIntention>,
    allows_rest: bool,
) -> Option<v1::HttpIntention> {
    all.sort_by_key(|rules| (rules.jwt.is_none(), !restricts_requests(rules)));
    let (first, others) = all.split_first()?;
    let is_compatible = |rules: &v1::HttpIntention| rules.jwt.is_none() || rules.jwt == first.jwt;
    let denials = others.iter().flat_map(|rules| &rules.permissions).filter(|rule| !rule.allow);
    let compatible = others.iter().filter(|rules| is_compatible(rules));
    let allows = compatible.clone().flat_map(|rules| &rules.permissions).filter(|rule| rule.allow);
    Some(v1::HttpIntention {
        permissions: denials.chain(&first.permissions).chain(allows).cloned().collect(),
        otherwise_allow: allows_rest
            || first.otherwise_allow
            || compatible.into_iter().any(|rules| rules.otherwise_allow),
        jwt: first.jwt.clone(),
    })
}
