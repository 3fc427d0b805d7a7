//! One listener of a Gateway or a ListenerSet, with the routes that have attached to it.

mod allowed_routes;
mod certificates;
mod checks;

use std::collections::BTreeMap;

use lictor_api::types::gateway_api::{ListenerProtocol, ListenerRecord, RecordKey, RecordKind};
use lictor_validation::quote;

use self::{
    allowed_routes::RouteFilter,
    checks::{check_binding, check_settings, find_overlap, parse_protocol},
};
pub(super) use self::{
    certificates::{Certificates, INVALID as INVALID_CERTIFICATE, Referrer},
    checks::find_conflict,
};
use crate::{
    client_validation::ClientValidations,
    conditions::{ACCEPTED, CONFLICTED, Conditions, OVERLAPPING_TLS, PROGRAMMED, RESOLVED_REFS},
    hostnames::{HostClaims, intersect},
    inputs::Inputs,
    objects::{GatewaySpec, ListenerSpec, ListenerStatus},
    problem::Problem,
    route::Route,
};

pub(super) struct Listener<'a> {
    pub(super) spec: &'a ListenerSpec,
    pub(super) protocol: Option<ListenerProtocol>,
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
    /// The oldest TCPRoute or TLSRoute of each hostname, which gets all of its connections.
    connection_routes: BTreeMap<&'a str, &'a RecordKey>,
}

/// What the listeners of one Gateway share.
pub(super) struct ListenerContext<'a> {
    pub(super) inputs: Inputs<'a>,
    pub(super) gateway: &'a GatewaySpec,
    pub(super) certificates: Certificates<'a>,
    pub(super) validations: ClientValidations<'a>,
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
    /// `name` is that of the record, and unique in the Gateway. `owner` has the listener.
    pub(super) fn new(
        (spec, name): (&'a ListenerSpec, String),
        owner: Referrer<'a>,
        conflict: Option<Problem>,
        context: &mut ListenerContext<'a>,
    ) -> Self {
        let ListenerContext { inputs, gateway, certificates, validations } = context;
        let protocol = parse_protocol(spec);
        let binding = check_binding(spec, inputs.reserved_ports).and_then(|(port, protocol)| {
            conflict.clone().map_or(Ok(()), Err)?;
            if protocol.has_server_name() && !protocol.is_http() {
                inputs.check_tls_level("TLS listeners")?;
            }
            Ok((port, protocol))
        });
        let terminates_tls = protocol.is_some_and(ListenerProtocol::terminates_tls);
        let client_cas = validations.cas_of(spec.port).filter(|_| terminates_tls);
        let rejection = binding.as_ref().err().cloned().or_else(|| {
            let of_cas = || {
                client_cas.map(|it| it.check().and(inputs.check_tls_level("client certificates")))
            };
            check_settings(spec, &gateway.tls.frontend).err().or_else(|| of_cas()?.err())
        });
        let (names, of_certificates) = if terminates_tls {
            let references = spec.tls.as_ref().map(|tls| tls.certificate_refs.as_slice());
            certificates.resolve(owner, references.unwrap_or_default(), rejection.is_none())
        } else {
            (Vec::new(), None)
        };
        let (filter, of_filter) = RouteFilter::new(&spec.allowed_routes, protocol, owner.1);
        let record = binding.ok().map(|(port, protocol)| ListenerRecord {
            name,
            port,
            protocol,
            hostname: spec.hostname.clone(),
            certificates: names,
            policies: Vec::new(),
        });
        Self {
            spec,
            protocol,
            record,
            filter,
            rejection,
            conflict,
            overlap: None,
            unresolved: of_certificates.or_else(|| client_cas?.unresolved.clone()).or(of_filter),
            attached_routes: 0,
            http_hosts: HostClaims::default(),
            grpc_hosts: HostClaims::default(),
            connection_routes: BTreeMap::new(),
        }
    }

    /// Compares the hostnames of all listeners of a Gateway.
    pub(super) fn mark_overlaps(all: &mut [Self]) {
        let specs = Vec::from_iter(all.iter().map(|it| it.spec));
        all.iter_mut().for_each(|it| it.overlap = find_overlap(it.spec, &specs));
    }

    /// Returns whether the listener is accepted and has a certificate if it needs one.
    pub(super) fn can_serve(&self) -> bool {
        let is_complete = |record: &ListenerRecord| {
            !record.protocol.terminates_tls() || !record.certificates.is_empty()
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

    /// Returns an older TCPRoute or TLSRoute that takes connections from `route`. `hostnames` are as
    /// in an attachment.
    pub(super) fn older_route(&self, route: &Route, hostnames: &[&str]) -> Option<&'a RecordKey> {
        let names = self.ranked_hostnames(route, hostnames);
        let mut oldest =
            names.into_iter().filter_map(|name| self.connection_routes.get(name).copied());
        oldest.find(|oldest| **oldest != route.key)
    }

    /// Returns the value of `Attachment::wider_hostname` for `route`.
    pub(super) fn wider_hostname<'r>(&self, route: &'r Route) -> Option<&'r str> {
        let own = self.spec.hostname.as_str();
        let names = route.hostnames.iter().flatten().map(String::as_str);
        let covering = names.filter(|name| intersect(own, name) == Some(own));
        covering.max_by_key(|name| (*name == own, name.len())).filter(|name| *name != own)
    }

    /// Returns the route's own names for `hostnames`, or an empty one if it has none. Age decides
    /// only between routes with an equal name.
    fn ranked_hostnames<'r>(&self, route: &'r Route, hostnames: &[&'r str]) -> Vec<&'r str> {
        let wider = self.wider_hostname(route);
        let original =
            |name: &&'r str| wider.filter(|_| *name == self.spec.hostname).unwrap_or(name);
        hostnames.iter().map(original).chain(hostnames.is_empty().then_some("")).collect()
    }

    /// Routes must attach oldest first. `hostnames` are as in an attachment.
    pub(super) fn attach(&mut self, route: &'a Route, hostnames: &[&'a str]) {
        self.attached_routes += i64::from(route.rejection.is_none());
        let spec = self.spec;
        let claims = match route.key.kind {
            RecordKind::HttpRoute => &mut self.http_hosts,
            RecordKind::GrpcRoute => &mut self.grpc_hosts,
            _ => {
                for hostname in self.ranked_hostnames(route, hostnames) {
                    self.connection_routes.entry(hostname).or_insert(&route.key);
                }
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
            self.conflict.clone().or(cause.map(|it| it.clone().with_reason("Invalid")))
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

/// Describes the listeners that do not serve.
pub(super) fn describe_invalid<'a>(
    listeners: impl IntoIterator<Item = &'a Listener<'a>>,
) -> Problem {
    let invalid = listeners.into_iter().filter(|it| !it.can_serve()).filter_map(|listener| {
        let message = &listener.rejection.as_ref().or(listener.unresolved.as_ref())?.message;
        Some(format!("the listener {} is rejected: {message}", quote(&listener.spec.name)))
    });
    Problem::new("ListenersNotValid", invalid.collect::<Vec<_>>().join("; "))
}
