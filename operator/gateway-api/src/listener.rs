//! One listener of a Gateway, with the routes that have attached to it.

mod allowed_routes;
mod certificates;
mod checks;

use lictor_api::types::gateway_api::{ListenerProtocol, ListenerRecord, RecordKey, RecordKind};

pub(super) use self::certificates::Certificates;
use self::{
    allowed_routes::RouteFilter,
    checks::{check_binding, check_settings, find_conflict, find_overlap, parse_protocol},
};
use crate::{
    conditions::{ACCEPTED, CONFLICTED, Conditions, OVERLAPPING_TLS, PROGRAMMED, RESOLVED_REFS},
    hostnames::HostClaims,
    objects::{GatewaySpec, ListenerSpec, ListenerStatus},
    problem::Problem,
    route::Route,
};

pub(super) struct Listener<'a> {
    pub(super) spec: &'a ListenerSpec,
    /// A listener that is rejected only for its settings has a record without certificates.
    pub(super) record: Option<ListenerRecord>,
    pub(super) filter: RouteFilter<'a>,
    pub(super) rejection: Option<Problem>,
    conflict: Option<Problem>,
    overlap: Option<Problem>,
    unresolved: Option<Problem>,
    attached_routes: i64,
    http_hosts: HostClaims<'a>,
    grpc_hosts: HostClaims<'a>,
    /// The oldest TCPRoute, which gets all connections.
    pub(super) tcp_route: Option<&'a RecordKey>,
}

/// Fails if the listener is rejected.
pub(super) fn check_listener(
    spec: &ListenerSpec,
    gateway: &GatewaySpec,
    reserved_ports: &[u16],
) -> Result<(), Problem> {
    check_binding(spec, reserved_ports)?;
    find_conflict(spec, &gateway.listeners).map_or(Ok(()), Err)?;
    check_settings(spec, &gateway.tls.frontend)
}

impl<'a> Listener<'a> {
    pub(super) fn new(
        spec: &'a ListenerSpec,
        (namespace, gateway): (&'a str, &GatewaySpec),
        reserved_ports: &[u16],
        certificates: &mut Certificates<'_>,
    ) -> Self {
        let conflict = find_conflict(spec, &gateway.listeners);
        let binding = check_binding(spec, reserved_ports).ok().filter(|_| conflict.is_none());
        let rejection = check_listener(spec, gateway, reserved_ports).err();
        let protocol = parse_protocol(spec);
        let (names, of_certificates) = if protocol == Some(ListenerProtocol::Https) {
            let references = spec.tls.as_ref().map(|tls| tls.certificate_refs.as_slice());
            certificates.resolve(references.unwrap_or_default(), rejection.is_none())
        } else {
            (Vec::new(), None)
        };
        let (filter, of_filter) = RouteFilter::new(&spec.allowed_routes, protocol, namespace);
        let record = binding.map(|(port, protocol)| ListenerRecord {
            name: spec.name.clone(),
            port,
            protocol,
            hostname: spec.hostname.clone(),
            certificates: names,
            policies: Vec::new(),
        });
        Self {
            spec,
            record,
            filter,
            rejection,
            conflict,
            overlap: find_overlap(spec, &gateway.listeners),
            unresolved: of_certificates.or(of_filter),
            attached_routes: 0,
            http_hosts: HostClaims::default(),
            grpc_hosts: HostClaims::default(),
            tcp_route: None,
        }
    }

    /// Returns whether the listener is accepted and has a certificate if it needs one.
    pub(super) fn can_serve(&self) -> bool {
        let is_complete = |record: &ListenerRecord| {
            record.protocol != ListenerProtocol::Https || !record.certificates.is_empty()
        };
        self.rejection.is_none() && self.record.as_ref().is_some_and(is_complete)
    }

    /// Returns an attached route of the other kind that shares a host with an HTTPRoute or
    /// GRPCRoute. `hostnames` are as in an attachment.
    pub(super) fn rival(&self, kind: RecordKind, hostnames: &[&str]) -> Option<&'a RecordKey> {
        let others = match kind {
            RecordKind::HttpRoute => &self.grpc_hosts,
            RecordKind::GrpcRoute => &self.http_hosts,
            _ => return None,
        };
        if hostnames.is_empty() {
            return others.owner(&self.spec.hostname);
        }
        hostnames.iter().find_map(|hostname| others.owner(hostname))
    }

    /// Routes must attach oldest first. `hostnames` are as in an attachment.
    pub(super) fn attach(&mut self, route: &'a Route, hostnames: &[&'a str]) {
        self.attached_routes += i64::from(route.rejection.is_none());
        let spec = self.spec;
        let claims = match route.key.kind {
            RecordKind::HttpRoute => &mut self.http_hosts,
            RecordKind::GrpcRoute => &mut self.grpc_hosts,
            _ => {
                self.tcp_route = self.tcp_route.or(Some(&route.key));
                return;
            }
        };
        let inherited = hostnames.is_empty().then_some(spec.hostname.as_str());
        for hostname in hostnames.iter().copied().chain(inherited) {
            claims.claim(hostname, &route.key);
        }
    }

    /// `of_gateway` is the reason why the Gateway is not programmed.
    pub(super) fn status(
        &self,
        generation: Option<i64>,
        of_gateway: Option<&Problem>,
    ) -> ListenerStatus {
        let unprogrammed = if self.can_serve() {
            of_gateway.map(|it| {
                it.clone().with_reason(if it.reason == "Invalid" { "Invalid" } else { "Pending" })
            })
        } else {
            let cause = self.rejection.as_ref().or(self.unresolved.as_ref());
            cause.map(|it| it.clone().with_reason("Invalid"))
        };
        let mut conditions = Conditions::new(generation);
        conditions.report(ACCEPTED, self.rejection.as_ref(), "the listener is accepted");
        conditions.report(PROGRAMMED, unprogrammed.as_ref(), "the listener is ready");
        conditions.report(RESOLVED_REFS, self.unresolved.as_ref(), "all references are resolved");
        conditions.warn(CONFLICTED, self.conflict.as_ref());
        conditions.warn(OVERLAPPING_TLS, self.overlap.as_ref());
        ListenerStatus {
            name: self.spec.name.clone(),
            supported_kinds: self.filter.supported_kinds(),
            attached_routes: self.attached_routes,
            conditions: conditions.list,
        }
    }
}
