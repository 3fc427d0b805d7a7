//! Attaches access policies to listeners and to the rules of routes.
//!
//! INVARIANT: a policy that is invalid, unresolved or too new for the servers denies the requests of
//! its targets. They never reach a broader route.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::{
    mesh::v1,
    names::fold,
    types::gateway_api::{
        Encoded, ObjectName, POLICIES_LEVEL, PolicyRecord, Record, RecordKey, RecordKind,
        RouteRecord,
    },
};
use lictor_validation::quote;

use crate::{
    backend_tls::{PolicyKey, PolicyUses, TlsPolicies},
    backends::{BackendResolver, TlsUse},
    conditions::{ACCEPTED, Conditions, RESOLVED_REFS},
    gateway::ManagedGateway,
    grants::Grants,
    inputs::Inputs,
    names::object_name,
    objects::{AccessTarget, LISTENER_SET, PolicyStatus},
    outputs::{BackendUse, Outputs},
    policy::Policy,
    problem::Problem,
    route::{AccessRules, Route, disable},
};

const OLD_SERVERS: &str = "access rules need newer lictor servers: upgrade all of them";
const TARGET_NOT_FOUND: &str = "TargetNotFound";

/// The namespace, kind and name of an object.
type TargetKey<'a> = (&'a str, &'a str, &'a str);

pub(super) struct Protector<'a, 'r> {
    inputs: Inputs<'a>,
    grants: &'a Grants<'a>,
    tls_policies: &'r TlsPolicies<'a>,
    by_target: BTreeMap<TargetKey<'a>, Vec<(&'a Policy, &'a AccessTarget)>>,
    /// The objects that a Gateway of this controller serves.
    served: BTreeSet<TargetKey<'a>>,
    /// The first problem between each policy and one of its targets.
    mismatches: BTreeMap<&'a RecordKey, Problem>,
    /// By the name of the record, which is that of a policy or derived from one or from a route.
    records: BTreeMap<ObjectName, Resolved<'a>>,
}

struct Resolved<'a> {
    record: PolicyRecord,
    /// The record denies everything if this is set.
    problem: Option<Problem>,
    owner: ObjectReference,
    gateways: BTreeSet<ObjectName>,
    /// The BackendTLSPolicies that concern the authorization service.
    tls_policies: BTreeSet<PolicyKey<'a>>,
}

/// A listener, or a rule of a route.
struct Section<'s> {
    name: &'s str,
    is_tcp: bool,
}

impl<'a, 'r> Protector<'a, 'r> {
    pub(super) fn new(
        inputs: Inputs<'a>,
        grants: &'a Grants<'a>,
        tls_policies: &'r TlsPolicies<'a>,
    ) -> Self {
        let (by_target, served, mismatches, records) = Default::default();
        let mut protector =
            Self { inputs, grants, tls_policies, by_target, served, mismatches, records };
        for policy in inputs.access_policies.values() {
            for target in &policy.targets {
                protector
                    .by_target
                    .entry(target_key(policy, target))
                    .or_default()
                    .push((policy, target));
            }
            protector.add_record(
                policy.key.name.clone(),
                &policy.key,
                policy.reference(),
                policy.rules.as_ref(),
            );
        }
        protector
    }

    /// A policy for the whole Gateway also covers the listeners of its ListenerSets.
    pub(super) fn protect_gateway(&mut self, gateway: &mut ManagedGateway<'a>) {
        let sections = |is_named: &dyn Fn(usize) -> bool| {
            Vec::from_iter(gateway.listeners.iter().enumerate().map(|(position, listener)| {
                Section {
                    name: if is_named(position) { &listener.spec.name } else { "" },
                    is_tcp: listener.protocol.is_some_and(|it| !it.is_http()),
                }
            }))
        };
        let key = (gateway.key.0.as_str(), RecordKind::Gateway.as_str(), gateway.key.1.as_str());
        self.served.insert(key);
        let own = gateway.own_listeners();
        let mut policies = self.find_policies(key, &sections(&|at| own.contains(&at)));
        let named = sections(&|_| true);
        for set in &gateway.sets {
            let Ok(own) = set.listeners.clone() else { continue };
            let key = (set.key.0.as_str(), LISTENER_SET, set.key.1.as_str());
            self.served.insert(key);
            let of_set = self.find_policies(key, &named[own.clone()]);
            policies[own].iter_mut().zip(of_set).for_each(|(all, added)| all.extend(added));
        }
        for (listener, names) in gateway.listeners.iter_mut().zip(policies) {
            self.mark_used(&names, [&gateway.name]);
            if !names.is_empty() && self.has_old_servers() {
                listener.rejection.get_or_insert_with(|| Problem::new("Pending", OLD_SERVERS));
            } else if let Some(record) = &mut listener.record {
                record.policies = names;
            }
        }
    }

    /// Adds the policies to the rules of `record`. Returns the problem of the first one that denies
    /// everything.
    pub(super) fn protect_route(
        &mut self,
        route: &'a Route,
        record: &mut RouteRecord,
        has_gateway: bool,
    ) -> Option<Problem> {
        let RecordKey { kind, name: ObjectName { namespace, name } } = &route.key;
        let (key, is_tcp) =
            ((namespace.as_str(), kind.as_str(), name.as_str()), kind.routes_connections());
        let sections =
            Vec::from_iter(route.rules.iter().map(|it| Section { name: &it.name, is_tcp }));
        let mut policies = vec![Vec::new(); sections.len()];
        if has_gateway {
            self.served.insert(key);
            policies = self.find_policies(key, &sections);
        }
        let rules = route.rules.iter().zip(policies).enumerate();
        let mut first_problem = None;
        for ((index, (rule, mut names)), stored) in
            rules.filter(|(_, (rule, _))| rule.template.is_some()).zip(&mut record.rules)
        {
            if let Some(filter) = rule.access_filter.as_deref().filter(|_| has_gateway) {
                let own =
                    object_name(namespace, &format!("{}/{name}/{}", kind.as_str(), index + 1));
                self.add_record(own.clone(), &route.key, route.reference(), filter.as_ref());
                names.push(own);
            }
            first_problem = first_problem.or_else(|| self.find_denial(&names, route));
            self.mark_used(&names, record.attachments.iter().map(|it| &it.gateway));
            if !names.is_empty() && self.has_old_servers() {
                disable(stored);
                // No token meets this requirement, which also covers other spellings of the path.
                stored.actions.0.jwt.push(v1::JwtRequirement::default());
                first_problem.get_or_insert_with(|| Problem::new("Pending", OLD_SERVERS));
            } else {
                stored.policies = names;
            }
        }
        first_problem
    }

    pub(super) fn finish(self, tls_uses: &mut PolicyUses<'a>, outputs: &mut Outputs) {
        for (key, policy) in self.inputs.access_policies {
            outputs.policy_statuses.insert(key.clone(), self.status(policy));
        }
        let is_stored = !self.has_old_servers();
        let used = self.records.into_iter().filter(|(_, it)| is_stored && !it.gateways.is_empty());
        for (name, Resolved { record, owner, gateways, tls_policies, .. }) in used {
            for policy in tls_policies {
                tls_uses.entry(policy).or_default().extend(gateways.iter().cloned());
            }
            outputs.backend_uses.extend(record.authorizer.iter().map(|backend| BackendUse {
                route: owner.clone(),
                gateways: gateways.iter().cloned().collect(),
                services: vec![backend.service.clone()],
                parents: Vec::new(),
            }));
            let key = RecordKey { kind: RecordKind::GatewayAccessPolicy, name };
            outputs.records.insert(key, Arc::new(Record::Policy(Box::new(record))));
        }
    }

    fn has_old_servers(&self) -> bool {
        self.inputs.feature_level < POLICIES_LEVEL
    }

    fn add_record(
        &mut self,
        name: ObjectName,
        from: &RecordKey,
        owner: ObjectReference,
        rules: Result<&AccessRules, &Problem>,
    ) {
        let mut resolver = BackendResolver::new(
            self.inputs,
            Some(self.grants),
            self.tls_policies,
            TlsUse::Applied,
        );
        let resolved =
            rules.map_err(Problem::clone).and_then(|AccessRules { template, authorizer }| {
                let authorizer = authorizer.as_ref().map(|(backend, is_grpc)| {
                    let traffic =
                        if *is_grpc { RecordKind::GrpcRoute } else { RecordKind::HttpRoute };
                    resolver.resolve(from, traffic, backend)
                });
                Ok(PolicyRecord { authorizer: authorizer.transpose()?, ..template.clone() })
            });
        let problem = resolved.as_ref().err().cloned();
        let record = resolved.unwrap_or_else(|Problem { message: problem, .. }| PolicyRecord {
            rules: Encoded(v1::AccessPolicy { problem, ..<_>::default() }),
            ..<_>::default()
        });
        self.records.insert(
            name,
            Resolved {
                record,
                problem,
                owner,
                gateways: BTreeSet::new(),
                tls_policies: resolver.concerned,
            },
        );
    }

    /// Returns the names of the records for each section. A policy for an unknown section denies
    /// all sections, because any of them may be the intended one.
    fn find_policies(
        &mut self,
        key: TargetKey<'a>,
        sections: &[Section<'_>],
    ) -> Vec<Vec<ObjectName>> {
        let mut found = vec![Vec::new(); sections.len()];
        let (_, kind, object) = key;
        for (policy, target) in self.by_target.get(&key).cloned().unwrap_or_default() {
            let mut name = policy.key.name.clone();
            let mut wanted = target.section_name.as_deref();
            if let Some(missing) =
                wanted.take_if(|it| sections.iter().all(|known| known.name != *it))
            {
                let message = format!(
                    "the {kind} {} has no listener or rule {}, so it denies all requests: correct sectionName",
                    quote(object),
                    quote(missing)
                );
                let problem = Problem::new(TARGET_NOT_FOUND, message);
                name.name = format!("{}/{kind}/{object}", name.name);
                self.add_record(name.clone(), &policy.key, policy.reference(), Err(&problem));
                self.mismatches.entry(&policy.key).or_insert(problem);
            }
            for (section, names) in sections.iter().zip(&mut found) {
                if wanted.is_some_and(|it| it != section.name) || names.contains(&name) {
                    continue;
                }
                let rules = policy.rules.as_ref().ok().filter(|_| section.is_tcp);
                if let Some((cause, effect)) = rules.and_then(AccessRules::tcp_problem) {
                    let message = format!(
                        "{cause}, so the {kind} {} {effect} TCP connections: select HTTP listeners with sectionName",
                        quote(object)
                    );
                    self.mismatches.entry(&policy.key).or_insert(Problem::new("Invalid", message));
                }
                names.push(name.clone());
            }
        }
        found
    }

    fn mark_used<'g>(
        &mut self,
        names: &[ObjectName],
        gateways: impl IntoIterator<Item = &'g ObjectName> + Clone,
    ) {
        for name in names {
            if let Some(resolved) = self.records.get_mut(name) {
                resolved.gateways.extend(gateways.clone().into_iter().cloned());
            }
        }
    }

    /// An invalid filter is left out, because the route reports its invalid rules itself.
    fn find_denial(&self, names: &[ObjectName], route: &Route) -> Option<Problem> {
        names.iter().filter_map(|name| self.records.get(name)).find_map(|it| {
            let problem = it.problem.as_ref()?;
            if it.owner == route.reference() {
                return (!problem.may_restrict).then(|| problem.clone());
            }
            let policy = quote(it.owner.name.as_deref().unwrap_or_default());
            let message = format!(
                "the GatewayAccessPolicy {policy} denies all requests: {}",
                problem.message
            );
            Some(Problem::new("PolicyInvalid", message))
        })
    }

    fn status(&self, policy: &Policy) -> PolicyStatus {
        let is_missing = |it: &&AccessTarget| !self.served.contains(&target_key(policy, it));
        let missing = policy.targets.iter().find(is_missing).map(|AccessTarget { kind, name, .. }| {
            let message = format!(
                "no Gateway of lictor serves the {kind} {} in this namespace, so the policy does not protect it: correct targetRefs",
                quote(name)
            );
            Problem::new(TARGET_NOT_FOUND, message)
        });
        let pending = self.has_old_servers().then(|| Problem::new("Pending", OLD_SERVERS));
        let of_targets = self.mismatches.get(&policy.key).or(missing.as_ref());
        let rejection = policy.rules.as_ref().err().or(of_targets).or(pending.as_ref());
        let of_backend = self.records.get(&policy.key.name).and_then(|it| it.problem.clone());
        let unresolved = of_backend.filter(|_| policy.rules.is_ok()).or_else(|| {
            let known = self.inputs.jwt_providers?;
            let name = policy.jwt_providers().find(|name| !known.contains(&*fold(name)))?;
            let message = format!(
                "the JWTProvider {} does not exist, so it accepts no token: create it",
                quote(name)
            );
            Some(Problem::new("JWTProviderNotFound", message))
        });
        let mut conditions = Conditions::new(policy.generation);
        conditions.report(ACCEPTED, rejection, "the policy applies to all of its targets");
        conditions.report(RESOLVED_REFS, unresolved.as_ref(), "all references are resolved");
        PolicyStatus { conditions: conditions.list }
    }
}

fn target_key<'a>(policy: &'a Policy, target: &'a AccessTarget) -> TargetKey<'a> {
    (&policy.key.name.namespace, &target.kind, &target.name)
}
