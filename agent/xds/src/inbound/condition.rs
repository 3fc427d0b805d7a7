//! Boolean conditions for Envoy's RBAC filter.

use std::collections::HashMap;

use envoy_types::pb::{
    envoy::{
        config::rbac::v3::{
            Permission, Policy, Principal, Rbac, permission,
            principal::{Identifier, Set},
        },
        extensions::filters::http::rbac::v3 as filter,
    },
    google::protobuf::Any,
};

use crate::message::pack;

#[derive(Clone)]
pub(super) enum Condition {
    Constant(bool),
    Test(Box<Identifier>),
}

/// One of an ordered list of rules.
pub(super) struct Step {
    pub(super) allows: Condition,
    /// The requests that no later step may allow.
    pub(super) blocks: Condition,
}

impl From<Identifier> for Condition {
    fn from(identifier: Identifier) -> Self {
        Self::Test(Box::new(identifier))
    }
}

impl Condition {
    pub(super) fn all(conditions: impl IntoIterator<Item = Self>) -> Self {
        Self::combine(conditions, true, Identifier::AndIds)
    }

    pub(super) fn any(conditions: impl IntoIterator<Item = Self>) -> Self {
        Self::combine(conditions, false, Identifier::OrIds)
    }

    pub(super) fn negated(self) -> Self {
        match self {
            Self::Constant(value) => Self::Constant(!value),
            Self::Test(test) => Identifier::NotId(Box::new(principal(*test))).into(),
        }
    }

    /// Holds if a step allows the request and no earlier step blocks it.
    ///
    /// RBAC has no order. Halving the list keeps the size near linear, and the depth within the
    /// limit of Envoy's protobuf parser.
    pub(super) fn first_match(steps: &[Step]) -> Self {
        match steps {
            [] => Self::Constant(false),
            [step] => step.allows.clone(),
            _ => {
                let (early, late) = steps.split_at(steps.len() / 2);
                let is_blocked = Self::any(early.iter().map(|step| step.blocks.clone()));
                let late = Self::all([is_blocked.negated(), Self::first_match(late)]);
                Self::any([Self::first_match(early), late])
            }
        }
    }

    /// Returns the settings of a filter that denies all other requests.
    pub(super) fn into_filter(self) -> Any {
        let policies = match self {
            Self::Constant(true) => return pack(filter::Rbac::default()),
            Self::Constant(false) => HashMap::new(),
            Self::Test(test) => {
                let permissions = vec![Permission { rule: Some(permission::Rule::Any(true)) }];
                let principals = vec![principal(*test)];
                let policy = Policy { permissions, principals, ..Policy::default() };
                HashMap::from([("intentions".to_owned(), policy)])
            }
        };
        let rules = Some(Rbac { policies, ..Rbac::default() });
        pack(filter::Rbac { rules, ..filter::Rbac::default() })
    }

    fn combine(
        conditions: impl IntoIterator<Item = Self>,
        neutral: bool,
        set: fn(Set) -> Identifier,
    ) -> Self {
        let mut tests = Vec::new();
        for condition in conditions {
            match condition {
                Self::Constant(value) if value == neutral => {}
                Self::Constant(value) => return Self::Constant(value),
                Self::Test(test) => tests.push(*test),
            }
        }
        match tests.len() {
            0 | 1 => tests.pop().map_or(Self::Constant(neutral), Self::from),
            _ => set(Set { ids: tests.into_iter().map(principal).collect() }).into(),
        }
    }
}

fn principal(identifier: Identifier) -> Principal {
    Principal { identifier: Some(identifier) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the result and the depth. `Any(value)` stands for a test that has this result.
    fn evaluate(identifier: &Identifier) -> (bool, usize) {
        let of = |it: &Principal| evaluate(it.identifier.as_ref().unwrap());
        let fold = |set: &Set, neutral: bool| {
            let results: Vec<_> = set.ids.iter().map(of).collect();
            let depth = results.iter().map(|it| it.1).max().unwrap();
            (results.iter().all(|it| it.0 == neutral) == neutral, depth + 2)
        };
        match identifier {
            Identifier::Any(value) => (*value, 1),
            Identifier::NotId(inner) => (!of(inner).0, of(inner).1 + 1),
            Identifier::AndIds(set) => fold(set, true),
            Identifier::OrIds(set) => fold(set, false),
            _ => unreachable!(),
        }
    }

    /// Each rule is a pair of `allows` and `matches`.
    fn first_match(rules: &[(bool, bool)]) -> Condition {
        let steps = rules.iter().map(|&(allows, matches)| {
            let (test, never) = (Identifier::Any(matches).into(), Condition::Constant(false));
            match allows {
                true => Step { allows: test, blocks: never },
                false => Step { allows: never, blocks: test },
            }
        });
        Condition::first_match(&steps.collect::<Vec<_>>())
    }

    proptest! {
        #[test]
        fn first_matching_rule_decides(
            rules in prop::collection::vec((any::<bool>(), prop::bool::weighted(0.2)), 0..20),
        ) {
            let result = match first_match(&rules) {
                Condition::Constant(value) => value,
                Condition::Test(test) => evaluate(&test).0,
            };
            prop_assert_eq!(result, rules.iter().find(|it| it.1).is_some_and(|it| it.0));
        }
    }

    #[test]
    fn many_alternating_rules_stay_shallow() {
        let rules: Vec<_> = (0..128).map(|position| (position % 2 == 0, false)).collect();
        let Condition::Test(test) = first_match(&rules) else { panic!("no rule is left") };
        assert!(evaluate(&test).1 <= 4 * 8, "{}", evaluate(&test).1);
    }
}
