//! Decides whether an object may refer to a Service, Secret or ConfigMap in another namespace.

use std::collections::BTreeMap;

use lictor_api::types::gateway_api::{ObjectName, RecordKind};
use lictor_operator_base::contract::OWN_GROUP;
use lictor_validation::quote;

use crate::{
    inputs::ObjectMap,
    names::quote_object,
    objects::{GROUP, GrantSpec, GrantTarget, ReferenceGrant},
    problem::{Problem, check_fields},
};

/// The namespace and kind of a referring object, and the namespace of its target.
type Direction<'a> = (&'a str, &'a str, &'a str);
/// The kind and name of a target. `None` covers all names.
type Target<'a> = (&'a str, Option<&'a str>);

#[derive(Default)]
pub(crate) struct Grants<'a> {
    /// Each target has the problem of its grant, unless a grant without a problem covers it.
    targets: BTreeMap<Direction<'a>, BTreeMap<Target<'a>, Option<String>>>,
}

impl<'a> Grants<'a> {
    pub(super) fn new(grants: &'a ObjectMap<ReferenceGrant>) -> Self {
        let mut index = Self::default();
        for ((namespace, name), grant) in grants {
            let problem = check_grant(&grant.spec).err().map(|problem| {
                format!("the ReferenceGrant {} has no effect: {}", quote(name), problem.message)
            });
            for from in grant.spec.from.iter().filter(|it| it.group == group_of(&it.kind)) {
                let direction = (from.namespace.as_str(), from.kind.as_str(), namespace.as_str());
                let targets = index.targets.entry(direction).or_default();
                for GrantTarget { kind, name, .. } in
                    grant.spec.to.iter().filter(|it| it.group.is_empty())
                {
                    let target = (kind.as_str(), name.as_deref());
                    if problem.is_none() || !targets.contains_key(&target) {
                        targets.insert(target, problem.clone());
                    }
                }
            }
        }
        index
    }

    /// Checks a reference to `target`, whose kind belongs to the core API group.
    pub(super) fn check(
        &self,
        (from_kind, from_namespace): (&str, &str),
        kind: &str,
        target: &ObjectName,
    ) -> Result<(), Problem> {
        if target.namespace == from_namespace {
            return Ok(());
        }
        let targets = self.targets.get(&(from_namespace, from_kind, target.namespace.as_str()));
        let names = [Some(target.name.as_str()), None];
        let found = names.map(|name| targets.and_then(|it| it.get(&(kind, name))));
        if found.into_iter().flatten().any(Option::is_none) {
            return Ok(());
        }
        let fix = found.into_iter().flatten().find_map(Clone::clone).unwrap_or_else(|| {
            format!(
                "create a ReferenceGrant in its namespace, from the kind {from_kind} in the \
                 namespace {}",
                quote(from_namespace)
            )
        });
        let message =
            format!("access to the {kind} {} is not granted: {fix}", quote_object(target));
        Err(Problem::new("RefNotPermitted", message))
    }
}

fn group_of(kind: &str) -> &'static str {
    if kind == RecordKind::GatewayAccessPolicy.as_str() { OWN_GROUP } else { GROUP }
}

fn check_grant(spec: &GrantSpec) -> Result<(), Problem> {
    check_fields("spec", &spec.unknown)?;
    spec.from.iter().try_for_each(|it| check_fields("from", &it.unknown))?;
    spec.to.iter().try_for_each(|it| check_fields("to", &it.unknown))
}
