//! The compact, validated form of a route. It depends on no other object, so it is built only when
//! the route changes.

mod access_rules;
mod actions;
mod backend;
mod filters;
mod matches;
mod mirrors;
mod optional;
mod rule;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::types::gateway_api::{RecordKey, RecordKind};

pub(super) use self::{
    access_rules::AccessRules,
    backend::Backend,
    rule::{ERROR_STATUS, Rule, disable},
};
use self::{matches::Match, optional::remove_optional_fields};
use crate::{
    hostnames::check_hostname,
    names::object_name,
    objects::{
        GrpcRoute, HttpRoute, Object, ParentReference, RouteSpec, RouteStatus, RuleSpec, TcpRoute,
        TlsRoute,
    },
    problem::{Problem, check_fields},
};

/// An HTTPRoute, GRPCRoute, TCPRoute or TLSRoute.
#[derive(Debug, PartialEq)]
pub struct Route {
    pub(super) key: RecordKey,
    api_version: String,
    uid: Option<String>,
    resource_version: Option<String>,
    pub(super) generation: Option<i64>,
    /// Creation time in Unix seconds.
    pub(super) created: i64,
    /// Without duplicates.
    pub(super) parents: Vec<ParentReference>,
    /// The valid hostnames. `None` matches all hosts, and an empty list matches none.
    pub(super) hostnames: Option<Vec<String>>,
    pub(super) rules: Vec<Rule>,
    /// The reason why no rule is valid. The valid matches still get status 500, so that their
    /// requests do not reach a broader route.
    pub(super) rejection: Option<Problem>,
    /// Lists the invalid rules of a route that also has valid ones.
    pub(super) dropped_rules: Option<Problem>,
    /// The problems behind `rejection` and `dropped_rules`, without the positions of their rules.
    pub(super) causes: Vec<Problem>,
    /// Lists the unsupported fields without which the route serves.
    pub(super) skipped: Option<Problem>,
    pub(super) status: RouteStatus,
}

impl Route {
    pub fn from_http(route: HttpRoute) -> Self {
        Self::new(RecordKind::HttpRoute, route)
    }

    pub fn from_grpc(route: GrpcRoute) -> Self {
        Self::new(RecordKind::GrpcRoute, route)
    }

    pub fn from_tcp(route: TcpRoute) -> Self {
        Self::new(RecordKind::TcpRoute, route)
    }

    pub fn from_tls(route: TlsRoute) -> Self {
        Self::new(RecordKind::TlsRoute, route)
    }

    /// Returns the valid references to backends and mirrors.
    pub(super) fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.rules.iter().flat_map(|rule| {
            rule.backends
                .iter()
                .flatten()
                .chain(rule.mirrors.iter().flatten().map(|it| &it.backend))
        })
    }

    pub fn resource_version(&self) -> Option<&str> {
        self.resource_version.as_deref()
    }

    /// Returns whether both routes are the same generation of the same object.
    pub fn has_same_spec(&self, other: &Route) -> bool {
        self.uid == other.uid && self.generation == other.generation
    }

    /// The specification permits credentials with a wildcard origin, so this is only a warning.
    pub(super) fn insecure_cors(&self) -> Option<Problem> {
        self.rules.iter().enumerate().find_map(|(index, rule)| {
            let cors = rule.template.as_ref()?.actions.0.cors.as_ref();
            let origins = &cors.filter(|it| it.allow_credentials)?.allow_origins;
            let origin = origins.iter().find(|it| matches_every_host(it))?;
            let message = format!(
                "Rule {}: cors.allowCredentials with the origin {origin:?} lets every website read \
                 responses with your users' cookies: list the origins, or remove allowCredentials",
                index + 1
            );
            Some(Problem::new("CredentialsFromAnyOrigin", message))
        })
    }

    /// The specification permits such a rule, so this is only a warning.
    pub(super) fn zero_weights(&self) -> Option<Problem> {
        let index = self.rules.iter().position(|rule| {
            let splits = rule.template.as_ref().map_or(&[][..], |it| &it.actions.0.splits);
            !splits.is_empty() && splits.iter().all(|split| split.weight == 0)
        })?;
        let message =
            format!("Rule {}: all weights are 0, so every call fails: raise a weight", index + 1);
        Some(Problem::new("ZeroWeights", message))
    }

    pub(super) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(self.api_version.clone()),
            kind: Some(self.key.kind.as_str().to_owned()),
            namespace: Some(self.key.name.namespace.clone()),
            name: Some(self.key.name.name.clone()),
            uid: self.uid.clone(),
            ..ObjectReference::default()
        }
    }

    fn new<M: Match>(kind: RecordKind, route: Object<RouteSpec<M>, RouteStatus>) -> Self {
        let (api_version, created) = (route.served_version(), route.created());
        let Object { metadata, mut spec, status, .. } = route;
        let namespace = metadata.namespace.unwrap_or_default();
        let name = object_name(&namespace, &metadata.name.unwrap_or_default());
        let key = RecordKey { kind, name };
        let skipped = skip_optional_fields(&mut spec);
        let problem = check_spec(kind, &spec).err();
        let (rules, problems) = convert_rules(&key, &spec.rules, problem.is_some());
        let causes = problem.iter().chain(problems.iter().map(|(_, it)| it)).cloned().collect();
        let (rejection, dropped_rules) = match summarize(&problems) {
            _ if problem.is_some() => (problem, None),
            None => (None, None),
            Some(all) if problems.len() == rules.len() => (Some(all), None),
            Some(all) => (None, Some(Problem::unsupported(format!("Dropped {}", all.message)))),
        };
        let mut parents = Vec::with_capacity(spec.parent_refs.len());
        for parent in spec.parent_refs {
            if !parents.contains(&parent) {
                parents.push(parent);
            }
        }
        let mut hostnames = spec.hostnames;
        let has_hostnames = !hostnames.is_empty();
        hostnames.retain(|hostname| check_hostname(hostname).is_ok());
        Self {
            key,
            api_version,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            generation: metadata.generation,
            created,
            parents,
            hostnames: has_hostnames.then_some(hostnames),
            rules,
            rejection,
            dropped_rules,
            causes,
            skipped,
            status: status.unwrap_or_default(),
        }
    }
}

fn matches_every_host(origin: &str) -> bool {
    origin == "*" || origin.ends_with("://*")
}

fn skip_optional_fields<M>(spec: &mut RouteSpec<M>) -> Option<Problem> {
    let fields = BTreeSet::from_iter(spec.rules.iter_mut().flat_map(remove_optional_fields));
    let describe = |field| format!("{field} is not supported, and has no effect: remove it");
    let mut messages = Vec::from_iter(fields.into_iter().map(describe));
    if spec.use_default_gateways.as_ref().is_some_and(|it| it != "None") {
        messages.push(
            "useDefaultGateways is not supported: name each Gateway in parentRefs".to_owned(),
        );
    }
    (!messages.is_empty()).then(|| Problem::unsupported(messages.join("; ")))
}

fn check_spec<M>(kind: RecordKind, spec: &RouteSpec<M>) -> Result<(), Problem> {
    check_fields("spec", &spec.unknown)?;
    if kind == RecordKind::TcpRoute && !spec.hostnames.is_empty() {
        return Err(Problem::unsupported("a TCPRoute cannot have hostnames: remove them"));
    }
    spec.hostnames.iter().try_for_each(|hostname| check_hostname(hostname))
}

/// Returns all rules, and the position and first problem of each invalid rule.
fn convert_rules<M: Match>(
    key: &RecordKey,
    specs: &[RuleSpec<M>],
    is_rejected: bool,
) -> (Vec<Rule>, Vec<(usize, Problem)>) {
    let (mut rules, mut problems) = (Vec::with_capacity(specs.len()), Vec::new());
    for (index, spec) in specs.iter().enumerate() {
        let position = index + 1;
        let (mut rule, problem) = Rule::new(key, position, spec);
        if is_rejected || problem.is_some() {
            rule.template.iter_mut().for_each(disable);
        }
        rules.push(rule);
        problems.extend(problem.map(|it| (position, it)));
    }
    (rules, problems)
}

fn summarize(problems: &[(usize, Problem)]) -> Option<Problem> {
    let messages = problems.iter().map(|(position, it)| format!("Rule {position}: {}", it.message));
    Some(Problem::new(problems.first()?.1.reason, Vec::from_iter(messages).join("; ")))
}
