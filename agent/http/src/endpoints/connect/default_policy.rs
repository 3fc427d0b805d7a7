//! Makes explanations and intention checks agree with client agents that deny by default.

use std::collections::HashSet;

use lictor_api::{
    default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy},
    types::explain::RouteExplanation,
};
use lictor_core::state::State;
use lictor_node::Agent;

pub(super) struct DefaultPolicies {
    pub(super) servers_allow: bool,
    /// The nodes that deny although the servers allow, in lower case.
    restricted: HashSet<String>,
}

impl DefaultPolicies {
    pub(super) fn of(agent: &Agent) -> Self {
        let (own, servers_allow) =
            (agent.default_policy(), agent.config.load().connect.default_allow);
        let members = agent
            .pools
            .lan
            .as_ref()
            .filter(|_| servers_allow)
            .map(|it| it.members())
            .unwrap_or_default();
        let restricted = members.iter().filter(|member| {
            member
                .tags
                .get(DEFAULT_POLICY_KEY)
                .is_some_and(|it| DefaultPolicy::from_name(it).restricts(own))
        });
        Self { servers_allow, restricted: restricted.map(|it| it.name.to_lowercase()).collect() }
    }

    pub(super) fn are_uniform(&self) -> bool {
        self.restricted.is_empty()
    }

    /// Returns whether all instances of `service` admit a call without an intention.
    pub(super) fn allow(&self, state: &State, service: &str) -> bool {
        let mut instances = state.catalog.connect_instances_and_gateways(service);
        self.servers_allow
            && (self.are_uniform()
                || !instances.any(|it| self.restricted.contains(&it.node.name.to_lowercase())))
    }

    /// Takes the decisions of restricted services from `denying`, the explanation for default deny.
    pub(super) fn restrict(
        &self,
        state: &State,
        explanation: &mut RouteExplanation,
        denying: RouteExplanation,
    ) {
        let splits = explanation.routes.iter_mut().flat_map(|it| &mut it.splits);
        for (split, denying) in splits.zip(denying.routes.into_iter().flat_map(|it| it.splits)) {
            if split
                .targets
                .get(split.active_target)
                .is_some_and(|it| !self.allow(state, &it.service))
            {
                split.decision = denying.decision;
            }
            for (target, denying) in split.targets.iter_mut().zip(denying.targets) {
                if !self.allow(state, &target.service) {
                    target.decision = denying.decision;
                }
            }
        }
    }
}
