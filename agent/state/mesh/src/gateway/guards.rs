//! Keeps the discovery chain of one backend from bypassing the routes of another.
//!
//! A chain runs with the gateway's identity, but the backend's owner writes it. Each backend guards
//! itself and those targets of its chain that have no route, such as its canary. Another chain may
//! enter them only if its own routes have the same conditions, or with an intention.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    names::fold,
    namespace::patterns_matching,
    types::{
        claim::MACHINES,
        intention::IntentionAction,
        security::{Rule, Violation},
    },
};
use lictor_core::state::{ConfigEntries, State, Topic, WatchSet};
use prost::Message as _;

use super::model::GatewayRoutes;
use crate::{
    intention::find_deciding_intention,
    routing::{CHAIN_KINDS, TARGET_KINDS, service_key},
};

/// The conditions of one gateway's routes, by the lower-case name of their backend.
#[derive(Debug, Clone)]
pub(crate) struct Guards {
    gateway: String,
    backends: BTreeMap<String, Conditions>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Requirement {
    /// In its encoded form.
    Jwt(Vec<u8>),
    /// The number of a set of networks and an authorization service. Equal policies share it.
    Access(usize),
}

/// Numbers the policies that restrict who may call. Limits on the rate and the body do not count.
#[derive(Default)]
struct Restrictions<'a> {
    by_id: BTreeMap<&'a str, Option<usize>>,
    by_content: BTreeMap<Vec<u8>, usize>,
}

#[derive(Debug, Clone, Default)]
struct Conditions {
    on_some_route: BTreeSet<Requirement>,
    on_all_routes: BTreeSet<Requirement>,
    ports: BTreeSet<u32>,
    /// The ports with a route that forwards every request unchanged.
    open_ports: BTreeSet<u32>,
}

/// A step from `source` to `target` in the chain of `backend` that breaks `rule`.
#[derive(Debug, Clone)]
pub(crate) struct Refusal {
    pub(crate) rule: Rule,
    pub(crate) gateway: String,
    pub(crate) backend: String,
    pub(crate) source: String,
    pub(crate) target: String,
    /// The backend whose routes have the bypassed conditions.
    pub(crate) guardian: String,
}

/// The targets that get no calls from one backend's routes.
pub(crate) type RefusedTargets = BTreeMap<String, Violation>;

impl Guards {
    pub(crate) fn new(gateway: &str, routes: &GatewayRoutes) -> Self {
        let mut backends = BTreeMap::<String, Conditions>::new();
        let mut add = |id: &str, port, required: &BTreeSet<Requirement>, is_open| {
            if let Some(backend) = routes.backends.get(id).filter(|it| !it.is_outside_mesh()) {
                let conditions = backends.entry(fold(&backend.service).into()).or_default();
                conditions.add(port, required, is_open);
            }
        };
        let mut restrictions = Restrictions::default();
        for listener in &routes.listeners {
            let required = restrictions.of(routes, &listener.access_policies);
            let ids =
                listener.tcp_splits.iter().map(|it| &it.backend).chain([&listener.tcp_backend]);
            ids.for_each(|id| add(id, listener.port, &required, true));
        }
        for host in &routes.virtual_hosts {
            for route in &host.routes {
                let mut required = restrictions.of(routes, &route.access_policies);
                required.extend(route.jwt.iter().map(|it| Requirement::Jwt(it.encode_to_vec())));
                for split in &route.splits {
                    add(&split.backend, host.port, &required, is_open(route, split));
                    split
                        .mirrors
                        .iter()
                        .for_each(|it| add(&it.backend, host.port, &required, false));
                }
                // The chain of an authorization service also runs with the gateway's identity.
                for policy in routes.policies.select(&route.access_policies) {
                    add(&policy.authorization_backend, host.port, &BTreeSet::new(), false);
                }
            }
        }
        Self { gateway: gateway.to_owned(), backends }
    }

    pub(crate) fn refusals(&self, state: &State, topics: &mut WatchSet) -> Vec<Refusal> {
        let entries = &state.config_entries;
        let mut guardians = BTreeMap::<String, BTreeSet<&str>>::new();
        for backend in self.backends.keys() {
            for service in walk(entries, backend, backend, |_, to| !self.backends.contains_key(to))
            {
                topics.add(Topic::Connect(service_key(&service)));
                guardians.entry(service).or_default().insert(backend);
            }
        }
        let (mut refusals, nobody) = (Vec::new(), BTreeSet::new());
        for (backend, conditions) in &self.backends {
            walk(entries, backend, backend, |source, target| {
                // The conditions of the source's guardians were checked on the way to it.
                let [passed, ahead] =
                    [source, target].map(|it| guardians.get(it).unwrap_or(&nobody));
                let others = ahead.difference(passed).filter(|it| *it != backend);
                let broken = others
                    .filter_map(|it| Some((conditions.broken_rule(&self.backends[*it])?, *it)))
                    .filter(|(rule, _)| {
                        *rule == Rule::GatewayJwt || state.cluster.denies_by_default()
                    })
                    .min();
                let Some((rule, guardian)) =
                    broken.filter(|it| !is_permitted(state, topics, it.0, source, target))
                else {
                    return true;
                };
                let [gateway, backend, source, target, guardian] =
                    [&*self.gateway, backend, source, target, guardian].map(String::from);
                refusals.push(Refusal { rule, gateway, backend, source, target, guardian });
                false
            });
        }
        refusals
    }

    /// Returns the refusals by backend. Each also covers the targets behind its own.
    pub(crate) fn refused_targets(
        &self,
        state: &State,
        topics: &mut WatchSet,
    ) -> BTreeMap<String, RefusedTargets> {
        let mut by_backend = BTreeMap::<String, RefusedTargets>::new();
        for refusal in self.refusals(state, topics) {
            let (Refusal { backend, target, .. }, violation) = (&refusal, refusal.violation());
            let refused = by_backend.entry(backend.clone()).or_default();
            let is_new = |_: &str, to: &str| to != backend && !refused.contains_key(to);
            let behind = walk(&state.config_entries, backend, target, is_new);
            refused.extend(behind.into_iter().map(|it| (it, violation.clone())));
        }
        by_backend
    }
}

impl<'a> Restrictions<'a> {
    fn of(&mut self, routes: &'a GatewayRoutes, ids: &'a [String]) -> BTreeSet<Requirement> {
        let numbers = routes.policies.select(ids).filter_map(|policy| {
            *self.by_id.entry(&policy.id).or_insert_with(|| {
                let (id, next) = (String::new(), self.by_content.len());
                let content =
                    v1::AccessPolicy { id, rate_limit: None, max_body_bytes: 0, ..policy.clone() };
                let content = Some(content.encode_to_vec()).filter(|it| !it.is_empty())?;
                Some(*self.by_content.entry(content).or_insert(next))
            })
        });
        numbers.map(Requirement::Access).collect()
    }
}

impl Conditions {
    fn add(&mut self, port: u32, required: &BTreeSet<Requirement>, is_open: bool) {
        self.on_all_routes =
            if self.ports.is_empty() { required.clone() } else { &self.on_all_routes & required };
        self.on_some_route.extend(required.iter().cloned());
        self.ports.insert(port);
        self.open_ports.extend(is_open.then_some(port));
    }

    /// A router can rewrite the path, so any route of this backend can stand for any of `guardian`.
    fn broken_rule(&self, guardian: &Self) -> Option<Rule> {
        if !guardian.on_some_route.is_subset(&self.on_all_routes) {
            return Some(Rule::GatewayJwt);
        }
        (!self.ports.is_subset(&guardian.open_ports)).then_some(Rule::GatewayConditions)
    }
}

impl Refusal {
    pub(crate) fn violation(&self) -> Violation {
        let Self { rule, gateway, backend, source, target, guardian } = self;
        let conditions = match rule {
            Rule::GatewayJwt => "JWT requirement or access rules",
            _ => "ports, matches or filters",
        };
        // The reader may lack permission to see another guardian.
        let route = if guardian == target { "its own route" } else { "another route to it" };
        let problem = format!(
            "{source:?} forwards calls of the gateway {gateway:?} to {target:?}, which bypasses the {conditions} of {route}"
        );
        rule.traffic_violation(backend, problem)
    }
}

fn is_open(route: &v1::GatewayRoute, split: &v1::GatewaySplit) -> bool {
    let matches_all = route.r#match.as_ref().is_none_or(|it| {
        let path = it.path.as_ref().and_then(|path| path.comparison.as_ref());
        path.is_none_or(
            |path| matches!(path, Comparison::Prefix(text) if matches!(&**text, "" | "/")),
        ) && it.headers.is_empty()
            && it.query_parameters.is_empty()
            && it.methods.is_empty()
    });
    let mut changes = route.request_headers.iter().chain(&split.request_headers);
    matches_all && split.path.is_none() && changes.all(|it| *it == v1::HeaderChanges::default())
}

/// The default policy does not count, because it is no decision of the target's owner.
fn is_permitted(
    state: &State,
    topics: &mut WatchSet,
    rule: Rule,
    source: &str,
    target: &str,
) -> bool {
    patterns_matching(source).for_each(|it| topics.add(Topic::intentions_from(&it)));
    let [own, other] = [source, target].map(|service| {
        topics.add(Topic::Claim(service_key(service)));
        state.claims.owner(service).filter(|it| *it != MACHINES)
    });
    let intention = find_deciding_intention(&state.config_entries, source, target);
    rule == Rule::GatewayConditions && own.is_some() && own == other
        || intention.is_some_and(|it| it.source.action == Some(IntentionAction::Allow))
}

/// Returns `start`, and the services behind it in the chain of `backend`. `follows` decides each step.
fn walk(
    entries: &ConfigEntries,
    backend: &str,
    start: &str,
    mut follows: impl FnMut(&str, &str) -> bool,
) -> BTreeSet<String> {
    let (mut reached, mut pending) = (BTreeSet::from([start.to_owned()]), vec![start.to_owned()]);
    while let Some(source) = pending.pop() {
        let kinds = if source == backend { &CHAIN_KINDS[..] } else { &TARGET_KINDS };
        let own = kinds.iter().filter_map(|kind| entries.get(kind, &source));
        for target in BTreeSet::from_iter(own.flat_map(|it| it.destinations()).map(fold)) {
            if follows(&source, &target) && reached.insert(target.to_string()) {
                pending.push(target.into_owned());
            }
        }
    }
    reached
}
