//! Attaches routes to Services, for the traffic inside the mesh.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    list::join_first,
    types::{
        gateway_api::{
            BackendReference, ObjectName, RecordKind, RouteRecord, SERVICE_PARENTS_LEVEL,
            ServiceParent,
        },
        route_memory::{BACKEND_BYTES, MAX_NAMESPACE_ROUTE_BYTES},
    },
};
use lictor_validation::quote;

use super::{
    limits::{LIMIT_EXCEEDED, check_size},
    parent::{parent_status, route_conditions},
    ports::{NO_MATCHING_PARENT, select_ports},
};
use crate::{
    conditions::{IGNORED_BY_CALLERS, OVERRIDES_ENTRIES},
    inputs::{Inputs, RouteConflicts},
    names::{object_name, quote_object},
    objects::{ParentReference, RouteParentStatus},
    problem::{Problem, check_fields},
    route::Route,
};

/// Maximum number of names in one list of a status.
const MAX_LISTED: usize = 10;

/// A reference to a Service.
pub(super) struct Parent<'a> {
    reference: &'a ParentReference,
    service: ObjectName,
    /// Never an empty list.
    ports: Result<Vec<u16>, Problem>,
}

pub(super) struct ServiceAttacher<'a> {
    inputs: Inputs<'a>,
    /// The oldest GRPCRoute of each namespace on each port.
    grpc_routes: BTreeMap<(&'a str, ServiceParent), &'a ObjectName>,
    /// By namespace.
    admitted: BTreeMap<&'a str, AdmittedRoutes>,
}

#[derive(Default)]
struct AdmittedRoutes {
    bytes: usize,
    backends: BTreeSet<BackendReference>,
}

impl Parent<'_> {
    /// Returns whether the Service is in the route's namespace. The route then applies to all callers.
    pub(super) fn is_local_to(&self, route: &Route) -> bool {
        self.service.namespace == route.key.name.namespace
    }

    fn selected(&self) -> impl Iterator<Item = ServiceParent> {
        let ports = self.ports.iter().flatten();
        ports.map(|&port| ServiceParent { service: self.service.clone(), port })
    }
}

impl<'a> ServiceAttacher<'a> {
    /// `routes` are sorted by age.
    pub(super) fn new(inputs: Inputs<'a>, routes: &[&'a Route]) -> Self {
        let mut attacher = Self { inputs, grpc_routes: BTreeMap::new(), admitted: BTreeMap::new() };
        let grpc_routes = routes.iter().filter(|it| it.key.kind == RecordKind::GrpcRoute);
        for &route in grpc_routes.filter(|route| has_effect(route)) {
            let name = &route.key.name;
            for port in attacher.find_parents(route).iter().flat_map(Parent::selected) {
                attacher.grpc_routes.entry((&name.namespace, port)).or_insert(name);
            }
        }
        attacher
    }

    pub(super) fn find_parents(&self, route: &'a Route) -> Vec<Parent<'a>> {
        let references = route.parents.iter().filter(|_| self.inputs.service_conflicts.is_some());
        let parents = references.filter(|it| it.is_service()).map(|reference| {
            let namespace = reference.namespace.as_ref().unwrap_or(&route.key.name.namespace);
            let service = object_name(namespace, &reference.name);
            Parent { reference, ports: self.bind(route, reference, &service), service }
        });
        parents.collect()
    }

    /// Adds the ports of `parents` to `record`, or rejects the parents if a limit is exceeded.
    pub(super) fn admit(
        &mut self,
        route: &'a Route,
        record: &mut RouteRecord,
        parents: &mut [Parent<'_>],
    ) {
        let selected = BTreeSet::from_iter(parents.iter().flat_map(Parent::selected));
        if selected.is_empty() || !has_effect(route) {
            return;
        }
        record.services = selected.into_iter().collect();
        let namespace = route.key.name.namespace.as_str();
        let admitted = self.admitted.entry(namespace).or_default();
        let shared = record.backends.iter().filter(|it| admitted.backends.contains(it)).count();
        let total =
            admitted.bytes.saturating_add(record.bytes_in_sidecar() - shared * BACKEND_BYTES);
        let message = match check_size(record) {
            Ok(()) if total <= MAX_NAMESPACE_ROUTE_BYTES => {
                admitted.bytes = total;
                return admitted.backends.extend(record.backends.iter().cloned());
            }
            Ok(()) => format!(
                "this route and the older routes of the namespace {} on Services need more than {} \
                 MiB in a sidecar: use fewer routes, ports or matches",
                quote(namespace),
                MAX_NAMESPACE_ROUTE_BYTES >> 20
            ),
            Err(message) => message,
        };
        record.services.clear();
        for parent in parents.iter_mut().filter(|parent| parent.ports.is_ok()) {
            parent.ports = Err(Problem::new(LIMIT_EXCEEDED, message.as_str()));
        }
    }

    /// `unresolved` is the problem of the route's backends.
    pub(super) fn status(
        &self,
        route: &Route,
        parent: &Parent<'_>,
        unresolved: Option<&Problem>,
    ) -> RouteParentStatus {
        let filtered = route.rules.iter().position(|rule| rule.access_filter.is_some()).map(|index| {
            Problem::unsupported(format!(
                "Rule {}: only Gateways apply the filter ExternalAuth, so the rule's requests to the \
                 Service get status 500: use a separate route for the Service",
                index + 1
            ))
        });
        let acceptance = parent.ports.as_ref().and_then(|ports| match &filtered {
            Some(problem) => Err(problem),
            None => Ok(self.describe_acceptance(route, parent, ports)),
        });
        let is_accepted = acceptance.is_ok() && route.rejection.is_none();
        let skipped = skipped_fields(route);
        let mut conditions = route_conditions(route, acceptance, unresolved, skipped.as_ref());
        let key = (route.key.clone(), parent.service.clone());
        if let Some(conflicts) = self.inputs.service_conflicts.and_then(|all| all.get(&key))
            && is_accepted
        {
            conditions.warn(OVERRIDES_ENTRIES, describe_overridden(conflicts).as_ref());
            conditions.warn(IGNORED_BY_CALLERS, describe_callers(conflicts).as_ref());
        }
        parent_status(parent.reference, conditions)
    }

    fn bind(
        &self,
        route: &Route,
        reference: &ParentReference,
        name: &ObjectName,
    ) -> Result<Vec<u16>, Problem> {
        check_reference(route, reference)?;
        let invalid = |reason, problem: &str| {
            Problem::new(reason, format!("the Service {} {problem}", quote_object(name)))
        };
        let service = self.inputs.services.get(&(name.namespace.clone(), name.name.clone()));
        let service = service.ok_or_else(|| {
            invalid(NO_MATCHING_PARENT, "does not exist: create it, or correct parentRefs")
        })?;
        if service.is_external_name || service.is_headless {
            let problem = "has no ClusterIP, which selects the route: use another Service";
            return Err(invalid("UnsupportedValue", problem));
        }
        let mut ports = select_ports(route.key.kind, reference, &service.ports)?;
        if self.inputs.feature_level < SERVICE_PARENTS_LEVEL {
            let message = "routes on Services need newer lictor servers: upgrade all of them";
            return Err(Problem::new("Pending", message));
        }
        // The specification lets the more specific kind win, whatever its age.
        let rival = |port: u16| {
            let key =
                (route.key.name.namespace.as_str(), ServiceParent { service: name.clone(), port });
            self.grpc_routes.get(&key).filter(|_| route.key.kind == RecordKind::HttpRoute).copied()
        };
        let first_rival = ports.iter().find_map(|port| rival(*port));
        ports.retain(|port| rival(*port).is_none());
        match first_rival.filter(|_| ports.is_empty()) {
            Some(rival) => Err(Problem::new(
                "Conflicted",
                format!(
                    "the GRPCRoute {} has the same port: use another port",
                    quote_object(rival)
                ),
            )),
            None => Ok(ports),
        }
    }

    fn describe_acceptance(&self, route: &Route, parent: &Parent<'_>, ports: &[u16]) -> String {
        let callers = match parent.is_local_to(route) {
            true => String::new(),
            false => format!(" in the namespace {}", quote(&route.key.name.namespace)),
        };
        let listed = join_first(ports, MAX_LISTED);
        let message = format!("transparent pods{callers} follow the route on port {listed}");
        let ParentReference { port, section_name, .. } = parent.reference;
        let key = (parent.service.namespace.clone(), parent.service.name.clone());
        let all = self.inputs.services.get(&key).into_iter().flat_map(|service| &service.ports);
        let others = Vec::from_iter(all.map(|it| it.number).filter(|it| !ports.contains(it)));
        if port.is_some() || section_name.is_some() || others.is_empty() {
            return message;
        }
        format!(
            "{message}, but not on port {}: for another HTTP port, set its appProtocol or add it to \
             parentRefs",
            join_first(others, MAX_LISTED)
        )
    }
}

/// A rejected route leaves its Service as it is. If its cause may restrict access, the route still
/// fails the requests that it matches.
fn has_effect(route: &Route) -> bool {
    let has_matches = route.rules.iter().any(|rule| rule.template.is_some());
    has_matches && (route.rejection.is_none() || route.causes.iter().any(|it| it.may_restrict))
}

fn check_reference(route: &Route, reference: &ParentReference) -> Result<(), Problem> {
    check_fields("parentRefs", &reference.unknown)?;
    if !matches!(reference.group.as_deref(), Some("" | "core")) {
        let message = "a Service is in the core API group: set group: \"\" in parentRefs";
        return Err(Problem::new(NO_MATCHING_PARENT, message));
    }
    if route.key.kind.routes_connections() {
        let kind = route.key.kind.as_str();
        let message =
            format!("a {kind} cannot attach to a Service: use a Gateway, or a ServiceResolver");
        return Err(Problem::unsupported(message));
    }
    Ok(())
}

fn skipped_fields(route: &Route) -> Option<Problem> {
    if route.hostnames.is_none() || !route.parents.iter().all(ParentReference::is_service) {
        return route.skipped.clone();
    }
    let own = "hostnames has no effect on a Service, whose address selects the route: remove it";
    let others = route.skipped.iter().map(|it| it.message.as_str());
    Some(Problem::unsupported(Vec::from_iter(others.chain([own])).join("; ")))
}

fn describe_overridden(conflicts: &RouteConflicts) -> Option<Problem> {
    let entries = conflicts.overridden_entries.iter().map(|it| format!("{} {}", it.kind, it.name));
    let message = format!(
        "the route takes precedence, so its requests skip {}: move those rules into the route",
        join_first(entries, MAX_LISTED)
    );
    (!conflicts.overridden_entries.is_empty())
        .then(|| Problem::new("RouteTakesPrecedence", message))
}

fn describe_callers(conflicts: &RouteConflicts) -> Option<Problem> {
    let causes = [
        (
            "ExplicitUpstream",
            &conflicts.upstream_callers,
            "the explicit upstreams of",
            "remove them, and call the Service's name from a transparent pod",
        ),
        ("OldSidecar", &*conflicts.old_sidecars, "the old sidecars of", "restart these pods"),
    ];
    let of_workloads = causes.into_iter().filter(|(_, names, ..)| !names.is_empty()).map(
        |(reason, names, subject, fix)| {
            (reason, format!("{subject} {} ignore the route: {fix}", join_first(names, MAX_LISTED)))
        },
    );
    let of_limit = conflicts.exceeded_limit.map(|it| (LIMIT_EXCEEDED, it.describe().join(": ")));
    let (reasons, messages): (Vec<_>, Vec<_>) = of_limit.into_iter().chain(of_workloads).unzip();
    Some(Problem::new(reasons.first()?, messages.join("; ")))
}
