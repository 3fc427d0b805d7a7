//! Compiles the listeners and routes of a Kubernetes Gateway from the operator's records.

mod backends;
mod listener_hosts;
mod policies;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use lictor_api::{
    mesh::v1,
    types::gateway_api::{
        ClientsRecord, ListenerProtocol, ListenerRecord, MAX_CERTIFICATE_BYTES, MAX_GATEWAY_BYTES,
        ObjectName, PodGateway, RecordKind, RouteRecord, RouteRule,
    },
};
use lictor_core::state::{State, Topic, WatchSet};
use lictor_rules::gateway::{HostMap, HostPattern};

use self::{listener_hosts::ListenerHosts, policies::Protection};
use super::model::GatewayRoutes;

const SECRET_PREFIX: &str = "secret/";

/// Returns the Kubernetes Gateway whose pods are registered as the service `name`.
pub fn pod_gateway(state: &State, name: &str) -> Option<PodGateway> {
    state.catalog.service_instances(name).find_map(|instance| PodGateway::of(instance.service))
}

/// Returns the Secret behind the ID of a listener's certificate.
pub(crate) fn secret_of(id: &str) -> Option<ObjectName> {
    let (namespace, name) = id.strip_prefix(SECRET_PREFIX)?.split_once('/')?;
    Some(ObjectName { namespace: namespace.to_owned(), name: name.to_owned() })
}

/// The result is empty until the operator has stored the gateway.
pub(crate) fn compile(state: &State, topics: &mut WatchSet, gateway: &PodGateway) -> GatewayRoutes {
    let kind = RecordKind::Gateway.as_str();
    topics.add(Topic::kubernetes_object(&gateway.cluster, kind, &gateway.name));
    let Some(record) = state.gateway_records.gateway(gateway) else {
        return GatewayRoutes::default();
    };
    let mut compiler = Compiler {
        state,
        topics,
        gateway,
        listeners: Vec::new(),
        owners: BTreeMap::new(),
        certificates: BTreeSet::new(),
        certificate_bytes: 0,
        routes: GatewayRoutes::default(),
    };
    record.listeners.iter().for_each(|listener| compiler.add_listener(listener));

    let mut routes = Vec::from_iter(state.gateway_records.routes(gateway));
    routes.sort_by_key(|(key, route)| (route.created, &key.name));
    let mut bytes = 0;
    for (_, route) in routes {
        // The operator stays below the limit, so this only bounds the memory during its writes.
        let total = route.bytes_on(&gateway.name).saturating_add(bytes);
        if total <= MAX_GATEWAY_BYTES {
            bytes = total;
            compiler.add_route(route);
        }
    }
    compiler.finish(&record.clients)
}

/// Returns one route for each match. `name_of` returns a backend's name in metrics, by its ID.
/// `protect` applies a rule's policies to its actions.
pub(crate) fn expand_rules(
    route: &RouteRecord,
    name_of: impl Fn(&str) -> Option<String>,
    mut protect: impl FnMut(&RouteRule, &mut v1::GatewayRoute),
) -> Vec<v1::GatewayRoute> {
    let mut expanded = Vec::with_capacity(route.rules.len());
    for rule in &route.rules {
        let mut actions = rule.actions.0.clone();
        actions.matches_whole_segments = true;
        for split in &mut actions.splits {
            split.service = name_of(&split.backend).unwrap_or_default();
        }
        protect(rule, &mut actions);
        let with_match = |conditions: &v1::HttpMatch| v1::GatewayRoute {
            r#match: Some(conditions.clone()),
            ..actions.clone()
        };
        expanded.extend(rule.matches.iter().map(|it| with_match(&it.0)));
        if rule.matches.is_empty() {
            expanded.push(actions);
        }
    }
    expanded
}

struct Compiler<'a> {
    state: &'a State,
    topics: &'a mut WatchSet,
    gateway: &'a PodGateway,
    listeners: Vec<Listener<'a>>,
    /// For each port, the position of the listener for each host.
    owners: BTreeMap<u16, HostMap<usize>>,
    certificates: BTreeSet<&'a ObjectName>,
    certificate_bytes: usize,
    routes: GatewayRoutes,
}

struct Listener<'a> {
    record: &'a ListenerRecord,
    certificates: Vec<v1::ListenerCertificate>,
    hosts: ListenerHosts,
    protection: Protection,
    /// The oldest route of a TCP listener.
    tcp_route: Option<v1::GatewayRoute>,
}

impl<'a> Compiler<'a> {
    fn add_listener(&mut self, record: &'a ListenerRecord) {
        let hosts = ListenerHosts::new(record);
        let Ok(pattern) = HostPattern::parse(hosts.own_host()) else { return };
        // INVARIANT: the listeners of a port have one protocol, so that no route for HTTPS is
        // served without TLS.
        let mut on_port = self.listeners.iter().filter(|it| it.record.port == record.port);
        if on_port.any(|it| it.record.protocol != record.protocol) {
            return;
        }
        self.owners.entry(record.port).or_default().insert(pattern, self.listeners.len());
        let usable = record.certificates.iter().filter(|secret| self.admit_certificate(secret));
        let certificates = Vec::from_iter(usable.map(|secret| v1::ListenerCertificate {
            id: format!("{SECRET_PREFIX}{}/{}", secret.namespace, secret.name),
            host: record.hostname.clone(),
        }));
        let protection = self.resolve_policies(&record.policies);
        self.listeners.push(Listener { record, certificates, hosts, protection, tcp_route: None });
    }

    fn resolve_policies(&mut self, names: &[ObjectName]) -> Protection {
        Protection::resolve(self.state, self.topics, self.gateway, names, &mut self.routes)
    }

    /// Returns whether the certificate is stored and fits within [`MAX_CERTIFICATE_BYTES`].
    fn admit_certificate(&mut self, secret: &'a ObjectName) -> bool {
        let cluster = &self.gateway.cluster;
        self.topics.add(Topic::kubernetes_object(cluster, RecordKind::Secret.as_str(), secret));
        let Some(stored) = self.state.gateway_records.certificate(cluster, secret) else {
            return false;
        };
        let total = self.certificate_bytes + stored.bytes();
        if total <= MAX_CERTIFICATE_BYTES && self.certificates.insert(secret) {
            self.certificate_bytes = total;
        }
        self.certificates.contains(secret)
    }

    fn add_route(&mut self, route: &RouteRecord) {
        let mut rules = None;
        for attachment in route.attachments.iter().filter(|it| it.gateway == self.gateway.name) {
            let is_named = |it: &Listener<'_>| it.record.name == attachment.listener;
            let Some(position) = self.listeners.iter().position(is_named) else { continue };
            let Listener { record, certificates, tcp_route, .. } = &self.listeners[position];
            let record = *record;
            if tcp_route.is_some()
                || record.protocol == ListenerProtocol::Https && certificates.is_empty()
            {
                continue;
            }
            let rules: &Vec<_> = rules.get_or_insert_with(|| self.expand_rules(route));
            let listener = &mut self.listeners[position];
            let mut rules = Cow::Borrowed(rules);
            if !listener.protection.is_empty() {
                rules.to_mut().iter_mut().for_each(|rule| listener.protection.add_to(rule));
            }
            if record.protocol == ListenerProtocol::Tcp {
                listener.tcp_route = rules.first().cloned();
                continue;
            }
            if attachment.hostnames.is_empty() {
                listener.hosts.add(None, &rules);
            }
            // A host belongs to the listener with the most specific hostname on its port.
            let owners = &self.owners[&record.port];
            for host in attachment.hostnames.iter().filter(|it| owners.find(it) == Some(&position))
            {
                listener.hosts.add(Some(host), &rules);
            }
        }
    }

    /// Returns one route for each match, and adds the backends.
    fn expand_rules(&mut self, route: &RouteRecord) -> Vec<v1::GatewayRoute> {
        let of_rules = route.rules.iter().map(|rule| self.resolve_policies(&rule.policies));
        let mut of_rules = Vec::from_iter(of_rules).into_iter();
        let backends = &mut self.routes.backends;
        for reference in &route.backends {
            let resolve = || backends::resolve(self.state, self.topics, self.gateway, reference);
            backends.entry(reference.id()).or_insert_with(resolve);
        }
        let name_of = |id: &str| Some(backends.get(id)?.service.clone());
        expand_rules(route, name_of, |_, actions| {
            of_rules.next().unwrap_or_default().add_to(actions)
        })
    }

    fn finish(self, clients: &ClientsRecord) -> GatewayRoutes {
        let Self { listeners, mut routes, .. } = self;
        let mut ports = BTreeMap::<u16, v1::GatewayListener>::new();
        for Listener { record, certificates, hosts, tcp_route, .. } in listeners {
            let empty = v1::GatewayListener { port: record.port.into(), ..clients.to_listener() };
            if record.protocol == ListenerProtocol::Tcp {
                // Without a backend the port stays closed, because an empty backend selects HTTP.
                // So does a JWT requirement, which no connection can meet.
                let v1::GatewayRoute { splits: tcp_splits, access_policies, .. } =
                    tcp_route.filter(|route| route.jwt.is_empty()).unwrap_or_default();
                if let Some(first) = tcp_splits.iter().find(|it| !it.backend.is_empty()) {
                    let tcp_backend = first.backend.clone();
                    let message = v1::GatewayListener {
                        tcp_backend,
                        tcp_splits,
                        access_policies,
                        trusted_hops: 0,
                        ..empty
                    };
                    ports.entry(record.port).or_insert(message);
                }
                continue;
            }
            let message = ports.entry(record.port).or_insert(empty);
            if record.protocol == ListenerProtocol::Https {
                message.tls.get_or_insert_default().certificates.extend(certificates);
            }
            routes.virtual_hosts.extend(hosts.into_virtual_hosts());
        }
        routes.listeners = ports.into_values().collect();
        routes
    }
}
