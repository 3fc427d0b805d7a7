//! Resolves the backends of a route.

use std::collections::BTreeSet;

use lictor_api::{
    mesh::v1,
    types::{
        gateway_api::{BackendReference, ObjectName, RecordKey, RecordKind, RouteRecord},
        kubernetes::PortProtocol,
    },
};

use crate::{
    backend_tls::{PolicyKey, TlsPolicies},
    grants::Grants,
    inputs::Inputs,
    names::quote_object,
    problem::Problem,
    route::{Backend, ERROR_STATUS, Route, Rule},
};

/// The effect of a BackendTLSPolicy on a backend.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TlsUse {
    Applied,
    /// The clients' own TLS passes through.
    Unneeded,
    /// The callers are sidecars, which cannot open TLS.
    Impossible,
}

/// Resolves the backends of one object.
pub(super) struct BackendResolver<'a, 'r> {
    inputs: Inputs<'a>,
    /// `None` if the object needs none.
    grants: Option<&'r Grants<'a>>,
    policies: &'r TlsPolicies<'a>,
    tls_use: TlsUse,
    /// The policies that concern the resolved backends.
    pub(super) concerned: BTreeSet<PolicyKey<'a>>,
}

/// The parts of a route's record while its rules are resolved.
#[derive(Default)]
struct ResolvedBackends {
    backends: BTreeSet<BackendReference>,
    first_problem: Option<Problem>,
}

impl<'a, 'r> BackendResolver<'a, 'r> {
    pub(super) fn new(
        inputs: Inputs<'a>,
        grants: Option<&'r Grants<'a>>,
        policies: &'r TlsPolicies<'a>,
        tls_use: TlsUse,
    ) -> Self {
        Self { inputs, grants, policies, tls_use, concerned: BTreeSet::new() }
    }

    /// Returns the record of a route without attachments, and the problem of its first invalid backend.
    pub(super) fn resolve_route(&mut self, route: &Route) -> (RouteRecord, Option<Problem>) {
        let (mut rules, mut found) = (Vec::new(), ResolvedBackends::default());
        for rule in &route.rules {
            let mut template = rule.template.clone();
            let splits = template.as_mut().map_or(&mut [][..], |it| &mut it.actions.0.splits);
            self.resolve_splits(&route.key, rule, splits, &mut found);
            self.resolve_mirrors(&route.key, rule, splits, &mut found);
            rules.extend(template);
        }
        let backends = found.backends.into_iter().collect();
        (
            RouteRecord { created: route.created, rules, backends, ..RouteRecord::default() },
            found.first_problem,
        )
    }

    fn resolve_splits(
        &mut self,
        route: &RecordKey,
        rule: &Rule,
        splits: &mut [v1::GatewaySplit],
        found: &mut ResolvedBackends,
    ) {
        for (index, backend) in rule.backends.iter().enumerate() {
            let resolved = backend.as_ref().map_err(Problem::clone);
            let resolved =
                found.keep_problem(resolved.and_then(|it| self.resolve(route, route.kind, it)));
            // The split of a disabled rule already has an error status.
            let Some(split) = splits.get_mut(index).filter(|it| it.error_status == 0) else {
                continue;
            };
            match resolved {
                Some(reference) => {
                    split.backend = reference.id();
                    found.backends.insert(reference);
                }
                None => split.error_status = ERROR_STATUS,
            }
        }
    }

    /// An invalid mirror is left out, and its rule keeps serving.
    fn resolve_mirrors(
        &mut self,
        route: &RecordKey,
        rule: &Rule,
        splits: &mut [v1::GatewaySplit],
        found: &mut ResolvedBackends,
    ) {
        for mirror in &rule.mirrors {
            let resolved = mirror.as_ref().map_err(Problem::clone).and_then(|mirror| {
                self.inputs.check_tls_level("request mirrors")?;
                Ok((mirror, self.resolve(route, route.kind, &mirror.backend)?))
            });
            let Some((mirror, reference)) = found.keep_problem(resolved) else { continue };
            let (numerator, denominator) = mirror.share;
            for (index, split) in splits.iter_mut().enumerate() {
                if split.error_status == 0 && mirror.split.is_none_or(|own| own == index) {
                    let (backend, service) = (reference.id(), String::new());
                    split.mirrors.push(v1::RequestMirror {
                        backend,
                        service,
                        numerator,
                        denominator,
                    });
                    found.backends.insert(reference.clone());
                }
            }
        }
    }

    /// Resolves a reference from the object `from`. `traffic` is the kind of route that has its protocol.
    pub(super) fn resolve(
        &mut self,
        from: &RecordKey,
        traffic: RecordKind,
        Backend { service: name, port }: &Backend,
    ) -> Result<BackendReference, Problem> {
        // The grant comes first, so that a status reveals nothing about another namespace's Services.
        if let Some(grants) = self.grants {
            grants.check((from.kind.as_str(), &from.name.namespace), "Service", name)?;
        }
        let invalid = |reason: &'static str, problem: &str| {
            Problem::new(reason, format!("the Service {} {problem}", quote_object(name)))
        };
        let service = self.inputs.services.get(&(name.namespace.clone(), name.name.clone()));
        let service = service.ok_or_else(|| {
            invalid("BackendNotFound", "does not exist: create it, or correct backendRefs")
        })?;
        if service.is_external_name {
            let problem =
                "has the unsupported type ExternalName: use a Service with EndpointSlices";
            return Err(invalid("UnsupportedValue", problem));
        }
        let Some(found) = service.ports.iter().find(|it| it.number == *port) else {
            let problem = format!("has no TCP port {port}: use one of the ports in its spec");
            return Err(invalid("BackendNotFound", &problem));
        };
        if self.tls_use == TlsUse::Applied {
            self.concerned.extend(self.policies.concerned(name, service, &found.name));
        }
        let tls = match (self.policies.find(name, &found.name), self.tls_use) {
            (None, _) | (_, TlsUse::Unneeded) => None,
            (Some(policy), TlsUse::Applied) => Some(self.policies.settings(policy)?),
            (Some(_), TlsUse::Impossible) => return Err(needs_gateway(name, *port)),
        };
        let protocol = match (traffic, found.declared) {
            _ if traffic.routes_connections() => PortProtocol::Tcp,
            (_, Some(PortProtocol::Tcp)) if tls.is_none() => {
                let problem = format!(
                    "declares an appProtocol for port {port} that is not plaintext HTTP: add a \
                     BackendTLSPolicy for HTTPS, or use another port or a TCPRoute"
                );
                return Err(invalid("UnsupportedProtocol", &problem));
            }
            (RecordKind::GrpcRoute, _) => PortProtocol::Grpc,
            (_, None | Some(PortProtocol::Tcp)) => PortProtocol::Http,
            (_, Some(declared)) => declared,
        };
        Ok(BackendReference { service: name.clone(), port: *port, protocol, tls })
    }
}

impl ResolvedBackends {
    fn keep_problem<T>(&mut self, result: Result<T, Problem>) -> Option<T> {
        result.map_err(|problem| self.first_problem.get_or_insert(problem)).ok()
    }
}

/// Returns the problem of a TLS backend for the sidecars that follow a route on a Service.
pub(super) fn needs_gateway(service: &ObjectName, port: u16) -> Problem {
    let message = format!(
        "the Service {} has a BackendTLSPolicy for port {port}, which only Gateways apply: use a \
         port without TLS, because sidecars already use mTLS",
        quote_object(service)
    );
    Problem::new("UnsupportedProtocol", message)
}
