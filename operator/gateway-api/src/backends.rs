//! Resolves the backends of a route.

use std::collections::BTreeSet;

use lictor_api::types::{
    gateway_api::{BackendReference, RecordKey, RecordKind, RouteRecord},
    kubernetes::PortProtocol,
};

use crate::{
    backend_tls::TlsBackends,
    grants::Grants,
    inputs::{BackendService, ObjectMap},
    names::quote_object,
    problem::Problem,
    route::{Backend, ERROR_STATUS, Route},
};

/// Returns the record of a route without attachments, and the problem of its first invalid backend.
/// `grants` is `None` if the route needs none.
pub(super) fn resolve_backends(
    route: &Route,
    services: &ObjectMap<BackendService>,
    grants: Option<&Grants<'_>>,
    tls_backends: &TlsBackends<'_>,
) -> (RouteRecord, Option<Problem>) {
    let (mut rules, mut backends, mut unresolved) = (Vec::new(), BTreeSet::new(), None);
    for rule in &route.rules {
        let mut template = rule.template.clone();
        for (index, backend) in rule.backends.iter().enumerate() {
            let resolved = match backend {
                Ok(backend) => {
                    resolve(&route.key, route.key.kind, backend, services, grants, tls_backends)
                }
                Err(problem) => Err(problem.clone()),
            };
            let split = template.as_mut().and_then(|it| it.actions.0.splits.get_mut(index));
            // The split of a disabled rule already has an error status.
            match (resolved, split.filter(|split| split.error_status == 0)) {
                (Ok(reference), Some(split)) => {
                    split.backend = reference.id();
                    backends.insert(reference);
                }
                (Ok(_), None) => {}
                (Err(problem), split) => {
                    unresolved = unresolved.or(Some(problem));
                    if let Some(split) = split {
                        split.error_status = ERROR_STATUS;
                    }
                }
            }
        }
        rules.extend(template);
    }
    let backends = backends.into_iter().collect();
    (RouteRecord { created: route.created, rules, backends, ..RouteRecord::default() }, unresolved)
}

/// Resolves a reference from the object `route`. `traffic` is the kind of route that has its protocol.
pub(super) fn resolve(
    route: &RecordKey,
    traffic: RecordKind,
    Backend { service: name, port }: &Backend,
    services: &ObjectMap<BackendService>,
    grants: Option<&Grants<'_>>,
    tls_backends: &TlsBackends<'_>,
) -> Result<BackendReference, Problem> {
    // The grant comes first, so that a status reveals nothing about another namespace's Services.
    if let Some(grants) = grants {
        grants.check((route.kind, route.name.namespace.as_str()), "Service", name)?;
    }
    let invalid = |reason: &'static str, problem: &str| {
        Problem::new(reason, format!("the Service {} {problem}", quote_object(name)))
    };
    let service = services.get(&(name.namespace.clone(), name.name.clone())).ok_or_else(|| {
        invalid("BackendNotFound", "does not exist: create it, or correct backendRefs")
    })?;
    if service.is_external_name {
        let problem = "has the unsupported type ExternalName: use a Service with EndpointSlices";
        return Err(invalid("UnsupportedValue", problem));
    }
    let Some(found) = service.ports.iter().find(|it| it.number == *port) else {
        let problem = format!("has no TCP port {port}: use one of the ports in its spec");
        return Err(invalid("BackendNotFound", &problem));
    };
    if tls_backends.contains(name, &found.name) {
        let problem = format!(
            "has a BackendTLSPolicy for port {port}, which is not supported: remove the policy, and \
             add the pods to the mesh for mTLS"
        );
        return Err(invalid("UnsupportedProtocol", &problem));
    }
    let protocol = match (traffic, found.declared) {
        (RecordKind::TcpRoute, _) => PortProtocol::Tcp,
        (_, Some(PortProtocol::Tcp)) => {
            let problem = format!(
                "declares an appProtocol for port {port} that is not plaintext HTTP: use another \
                 port, or a TCPRoute"
            );
            return Err(invalid("UnsupportedProtocol", &problem));
        }
        (RecordKind::GrpcRoute, _) => PortProtocol::Grpc,
        (_, declared) => declared.unwrap_or(PortProtocol::Http),
    };
    Ok(BackendReference { service: name.clone(), port: *port, protocol })
}
