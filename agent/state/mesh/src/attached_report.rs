//! Lists the attached routes with the settings and callers that conflict with them.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    failure::UnappliedCause,
    names::fold,
    types::{
        attached_route::{
            AttachedRoute, AttachedRoutesReport, AttachedRule, BackendShare, OverriddenEntry,
        },
        config_entry::{SERVICE_ROUTER, SERVICE_SPLITTER, unapplied::UnappliedEntry},
        gateway_api::{BackendReference, RouteRecord, RouteRule, ServiceParent},
    },
    upstream::is_other_datacenter,
};
use lictor_core::{
    acl::{Access, Resource},
    state::{State, attached_route::AttachedRecord, service_route::RouteKey},
};

use crate::{
    attached_routes::{backend_port, redirect_status},
    explain::{describe_match, percent, resolve_targets, upstream_service},
    inspection::Inspection,
    routing::has_chain,
};

/// The services that register an upstream, by the upstream's service.
type UpstreamCallers = BTreeMap<String, BTreeSet<String>>;

/// Returns the routes that the viewer may read, and whether any is hidden. With `service`, lists
/// only the routes from or to that mesh service, and adds their rules.
pub fn report_routes(
    inspection: Inspection<'_>,
    service: Option<&str>,
) -> (AttachedRoutesReport, bool) {
    let (state, mut report, mut is_filtered) =
        (inspection.state, AttachedRoutesReport::default(), false);
    let table = state.gateway_records.attached();
    let callers = if table.is_empty() { <_>::default() } else { upstream_callers(inspection) };
    for (parent, attached) in table.all() {
        report.is_truncated = (inspection.is_expired)();
        if report.is_truncated {
            break;
        }
        let involved = || involved_services(state, parent, attached.route);
        if service.is_some_and(|name| !involved().contains(&*fold(name))) {
            continue;
        }
        let Some(mut route) = summarize(inspection, parent, attached) else {
            is_filtered = true;
            continue;
        };
        route.empty_backends = empty_backends(inspection, parent, attached.route);
        if route.caller_namespace().is_none() {
            let names = route.mesh_services.iter().filter_map(|it| callers.get(it)).flatten();
            route.upstream_callers = BTreeSet::from_iter(names).into_iter().cloned().collect();
        }
        if service.is_some() {
            let rules = attached.route.rules.iter();
            route.rules = rules.map(|rule| describe_rule(attached.route, rule)).collect();
        }
        report.routes.push(route);
    }
    (report, is_filtered)
}

/// Returns the routers and splitters that the requests of a readable route skip.
pub fn overridden_entries(inspection: Inspection<'_>) -> Vec<UnappliedEntry> {
    let mut warnings = BTreeMap::new();
    for (parent, attached) in inspection.state.gateway_records.attached().all() {
        let Some(route) = summarize(inspection, parent, attached) else { continue };
        for entry in &route.overridden_entries {
            warnings.entry(entry.clone()).or_insert_with(|| route.override_warning());
        }
    }
    let describe = |(OverriddenEntry { kind, name }, warning)| UnappliedEntry {
        kind,
        name,
        partial: true,
        warning,
        cause: UnappliedCause::AttachedRoute,
    };
    warnings.into_iter().map(describe).collect()
}

/// Returns `None` unless the viewer may read the route. That takes `mesh:read`, or read access to
/// the Service's mesh services if the route applies to all callers.
fn summarize(
    inspection: Inspection<'_>,
    parent: &RouteKey,
    AttachedRecord { key, route, .. }: AttachedRecord<'_>,
) -> Option<AttachedRoute> {
    let state = inspection.state;
    let mesh_services = mesh_services(state, parent);
    let is_for_all_callers = key.name.namespace == parent.name.namespace;
    let is_readable = inspection.viewer.is_none_or(|it| it.may(&Access::Mesh { write: false }))
        || is_for_all_callers
            && !mesh_services.is_empty()
            && mesh_services.iter().all(|name| inspection.may_read_service(name));
    let mut overridden_entries = Vec::new();
    for name in is_readable.then(|| involved_services(state, parent, route))? {
        for kind in [SERVICE_ROUTER, SERVICE_SPLITTER] {
            if state.config_entries.get(kind, &name).is_some() && inspection.may_read_service(&name)
            {
                overridden_entries.push(OverriddenEntry { kind: kind.into(), name: name.clone() });
            }
        }
    }
    let own = route.services.iter().filter(|it| it.service == parent.name);
    Some(AttachedRoute {
        cluster: parent.cluster.clone(),
        route: key.clone(),
        service: parent.name.clone(),
        ports: own.map(|it| it.port).collect(),
        mesh_services: mesh_services.into_iter().collect(),
        rules: Vec::new(),
        empty_backends: Vec::new(),
        overridden_entries,
        upstream_callers: Vec::new(),
        exceeded_limit: state.open_routes.exceeded_limit(parent).filter(|_| is_for_all_callers),
    })
}

/// A Service without pods in the mesh can be the address of a discovery chain with its name.
fn mesh_services(state: &State, service: &RouteKey) -> BTreeSet<String> {
    let of_pods = state.service_routes.get(service).into_iter().flat_map(|it| &it.mesh_services);
    let mut names = BTreeSet::from_iter(of_pods.map(|it| it.as_str().to_owned()));
    if names.is_empty() {
        let own = state.claims.resolve(&service.name.name, &service.name.namespace);
        names.extend(own.filter(|name| has_chain(&state.config_entries, name)));
    }
    names
}

fn involved_services(state: &State, parent: &RouteKey, route: &RouteRecord) -> BTreeSet<String> {
    let backends = route.backends.iter().map(|it| parent.sibling(&it.service));
    backends.chain([parent.clone()]).flat_map(|it| mesh_services(state, &it)).collect()
}

/// Endpoints are hidden unless the viewer may read all nodes and the backend's services.
fn empty_backends(
    inspection: Inspection<'_>,
    parent: &RouteKey,
    route: &RouteRecord,
) -> Vec<ServiceParent> {
    if inspection.viewer.is_some_and(|viewer| !viewer.may_read_all(Resource::Node)) {
        return Vec::new();
    }
    let splits = route.rules.iter().flat_map(|rule| &rule.actions.0.splits);
    let used = BTreeSet::from_iter(splits.filter(|it| it.weight > 0).map(|it| &it.backend));
    let is_empty = |backend: &&BackendReference| {
        let key = parent.sibling(&backend.service);
        resolve_targets(inspection.catalogs(), &key, backend.port).iter().all(|target| {
            target.healthy == 0
                && target.problem.is_none()
                && inspection.may_read_service(&target.service)
        })
    };
    let backends = route.backends.iter().filter(|it| used.contains(&it.id()));
    backends.filter(is_empty).map(backend_port).collect()
}

fn upstream_callers(inspection: Inspection<'_>) -> UpstreamCallers {
    let (state, mut callers) = (inspection.state, UpstreamCallers::new());
    for name in state.catalog.service_names() {
        for instance in state.catalog.service_instances(name.as_str()) {
            let proxy = &instance.service.proxy;
            let caller = &proxy.destination_service_name;
            if proxy.upstreams.is_empty() || !inspection.may_read_service(caller) {
                continue;
            }
            let local = proxy
                .upstreams
                .iter()
                .filter(|it| !is_other_datacenter(&it.datacenter, inspection.datacenter));
            for service in local.filter_map(|it| upstream_service(state, caller, it)) {
                callers.entry(fold(&service).into_owned()).or_default().insert(caller.clone());
            }
        }
    }
    callers
}

fn describe_rule(route: &RouteRecord, rule: &RouteRule) -> AttachedRule {
    let actions = &rule.actions.0;
    let splits = actions.splits.iter().filter(|_| actions.redirect.is_none());
    let backends = splits.map(|split| {
        let backend = route.backends.iter().find(|it| it.id() == split.backend);
        BackendShare {
            backend: backend.map(|it| backend_port(it).to_string()).unwrap_or_default(),
            percent: percent(split, &actions.splits),
        }
    });
    AttachedRule {
        name: actions.name.clone(),
        matches: rule.matches.iter().map(|it| describe_match(Some(&it.0))).collect(),
        redirect_status: redirect_status(actions),
        backends: backends.collect(),
    }
}
