//! Compiles the listeners and routes of a Kubernetes Gateway from the operator's records.

mod backends;
mod listener_hosts;
mod policies;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use lictor_api::{
    mesh::v1::{self, listener_section::Mode},
    types::gateway_api::{
        Attachment, GatewayRecord, ListenerProtocol, ListenerRecord, MAX_CERTIFICATE_BYTES,
        MAX_GATEWAY_BYTES, ObjectName, PodGateway, RecordKind, RouteRecord, RouteRule,
    },
};
use lictor_core::state::{State, Topic, WatchSet};
use lictor_rules::gateway::{HostMap, HostPattern};

use self::{listener_hosts::ListenerHosts, policies::Protection};
use super::{model::GatewayRoutes, tls_settings::CaSource};

const SECRET_PREFIX: &str = "secret/";
/// One Secret can be the certificate of a listener and the gateway's client certificate.
const CLIENT_SECRET_PREFIX: &str = "client/";
/// Further hosts of oversized routes close their whole listener.
const MAX_CLOSED_HOSTS: usize = 1024;

/// Returns the Kubernetes Gateway whose pods are registered as the service `name`.
pub fn pod_gateway(state: &State, name: &str) -> Option<PodGateway> {
    state.catalog.service_instances(name).find_map(|instance| PodGateway::of(instance.service))
}

/// Returns the Secret behind the ID of a certificate.
pub(crate) fn secret_of(id: &str) -> Option<ObjectName> {
    let secret =
        id.strip_prefix(SECRET_PREFIX).or_else(|| id.strip_prefix(CLIENT_SECRET_PREFIX))?;
    let (namespace, name) = secret.split_once('/')?;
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
        positions: BTreeMap::new(),
        owners: BTreeMap::new(),
        certificates: BTreeSet::new(),
        certificate_bytes: 0,
        closed_hosts: 0,
        routes: GatewayRoutes::default(),
    };
    if let Some(secret) =
        record.backend_certificate.as_ref().filter(|it| compiler.admit_certificate(it))
    {
        compiler.routes.tls.certificate =
            format!("{CLIENT_SECRET_PREFIX}{}/{}", secret.namespace, secret.name);
    }
    let client_cas = compiler.add_client_cas(record);
    record.listeners.iter().for_each(|listener| compiler.add_listener(listener));

    let mut routes = Vec::from_iter(state.gateway_records.routes(gateway));
    routes.sort_by_key(|(key, route)| (route.created, &key.name));
    let mut bytes = 0;
    for (_, route) in routes {
        // The operator stays below the limit, so this only bounds the memory during its writes.
        let total = route.bytes_on(&gateway.name).saturating_add(bytes);
        let fits = total <= MAX_GATEWAY_BYTES;
        bytes = if fits { total } else { bytes };
        let mut rules = None;
        for attachment in route.attachments.iter().filter(|it| it.gateway == gateway.name) {
            if attachment.is_closed || !fits && route.has_policies() {
                compiler.close_hosts(attachment);
            } else if fits {
                compiler.attach(route, attachment, &mut rules);
            }
        }
    }
    compiler.finish(record, &client_cas)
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
            split.mirrors.retain_mut(|mirror| {
                mirror.service = name_of(&mirror.backend).unwrap_or_default();
                !mirror.service.is_empty()
            });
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
    /// The position of each listener, by its name.
    positions: BTreeMap<&'a str, usize>,
    /// For each port, its first protocol, and the position of the listener for each host.
    owners: BTreeMap<u16, (ListenerProtocol, HostMap<usize>)>,
    certificates: BTreeSet<&'a ObjectName>,
    certificate_bytes: usize,
    closed_hosts: usize,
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
        // INVARIANT: all listeners of a port use TLS, or none does. No route for HTTPS is therefore
        // served without TLS.
        let (protocol, owners) =
            self.owners.entry(record.port).or_insert((record.protocol, HostMap::default()));
        if !protocol.can_share_port(record.protocol) {
            return;
        }
        owners.insert(pattern, self.listeners.len());
        self.positions.entry(&record.name).or_insert(self.listeners.len());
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

    /// Returns the TLS settings of each port whose clients need a certificate.
    fn add_client_cas(&mut self, record: &GatewayRecord) -> BTreeMap<u16, v1::GatewayTls> {
        let mut by_port = BTreeMap::new();
        for validation in &record.client_validations {
            let source =
                CaSource { state: self.state, topics: self.topics, cluster: &self.gateway.cluster };
            let settings = v1::GatewayTls {
                client_cas: Some(self.routes.tls.add_cas(source, &validation.ca_bundles)),
                admits_unverified_clients: validation.is_optional,
                ..<_>::default()
            };
            by_port.extend(validation.ports.iter().map(|port| (*port, settings.clone())));
        }
        by_port
    }

    fn add_backend_tls(&mut self, id: &str) {
        let service = self.routes.backends.get(id).and_then(|it| it.kubernetes.as_ref());
        let Some((service, tls)) = service.and_then(|it| Some((it, it.tls.as_ref()?))) else {
            return;
        };
        let source =
            CaSource { state: self.state, topics: self.topics, cluster: &self.gateway.cluster };
        self.routes.tls.add_backend(source, id, &service.key.name.namespace, tls);
    }

    /// A host belongs to the listener with the most specific hostname on its port.
    fn owned_hosts<'h>(&self, position: usize, attachment: &'h Attachment) -> Vec<Option<&'h str>> {
        if attachment.hostnames.is_empty() {
            return vec![None];
        }
        let (_, owners) = &self.owners[&self.listeners[position].record.port];
        let owned = attachment.hostnames.iter().filter(|it| owners.find(it) == Some(&position));
        owned.map(|host| Some(host.as_str())).collect()
    }

    fn close_hosts(&mut self, attachment: &Attachment) {
        let Some(&position) = self.positions.get(attachment.listener.as_str()) else { return };
        for host in self.owned_hosts(position, attachment) {
            self.closed_hosts += 1;
            self.listeners[position]
                .hosts
                .close(host.filter(|_| self.closed_hosts <= MAX_CLOSED_HOSTS));
        }
    }

    /// `rules` keeps the expanded rules for the route's other attachments.
    fn attach(
        &mut self,
        route: &RouteRecord,
        attachment: &Attachment,
        rules: &mut Option<Vec<v1::GatewayRoute>>,
    ) {
        let Some(&position) = self.positions.get(attachment.listener.as_str()) else { return };
        let Listener { record, certificates, tcp_route, .. } = &self.listeners[position];
        let protocol = record.protocol;
        if tcp_route.is_some() || protocol.terminates_tls() && certificates.is_empty() {
            return;
        }
        let hosts = self.owned_hosts(position, attachment);
        let mut rules = Cow::Borrowed(&*rules.get_or_insert_with(|| self.expand_rules(route)));
        let listener = &mut self.listeners[position];
        if !listener.protection.is_empty() {
            rules.to_mut().iter_mut().for_each(|rule| listener.protection.add_to(rule));
        }
        match protocol {
            ListenerProtocol::Tcp => listener.tcp_route = rules.first().cloned(),
            _ => {
                for host in hosts {
                    listener.hosts.add(host, &attachment.wider_hostname, &rules);
                }
            }
        }
    }

    /// Returns one route for each match, and adds the backends.
    fn expand_rules(&mut self, route: &RouteRecord) -> Vec<v1::GatewayRoute> {
        let of_rules = route.rules.iter().map(|rule| self.resolve_policies(&rule.policies));
        let mut of_rules = Vec::from_iter(of_rules).into_iter();
        for reference in &route.backends {
            let (id, state, gateway) = (reference.id(), self.state, self.gateway);
            let resolve = || backends::resolve(state, self.topics, gateway, reference);
            self.routes.backends.entry(id.clone()).or_insert_with(resolve);
            self.add_backend_tls(&id);
        }
        let name_of = |id: &str| Some(self.routes.backends.get(id)?.service.clone());
        expand_rules(route, name_of, |_, actions| {
            of_rules.next().unwrap_or_default().add_to(actions)
        })
    }

    fn finish(
        mut self,
        gateway: &GatewayRecord,
        client_cas: &BTreeMap<u16, v1::GatewayTls>,
    ) -> GatewayRoutes {
        let authorizers = self.routes.policies.authorization_backends();
        authorizers.iter().for_each(|id| self.add_backend_tls(id));
        let Self { listeners, mut routes, .. } = self;
        let mut ports = BTreeMap::<u16, v1::GatewayListener>::new();
        for Listener { record, certificates, hosts, tcp_route, .. } in listeners {
            let port = record.port;
            let empty = v1::GatewayListener { port: port.into(), ..gateway.clients.to_listener() };
            let mode = match record.protocol {
                ListenerProtocol::Tcp => {
                    let route = tcp_route.filter(|_| !hosts.is_closed());
                    if let Some(message) = route.and_then(|route| tcp_listener(route, empty)) {
                        ports.entry(port).or_insert(message);
                    }
                    continue;
                }
                ListenerProtocol::Http => None,
                ListenerProtocol::Https => Some(Mode::Https),
                ListenerProtocol::Tls => Some(Mode::Terminate),
                ListenerProtocol::Passthrough => Some(Mode::Passthrough),
            };
            let message = ports.entry(port).or_insert(empty);
            let host = hosts.own_host().to_owned();
            message.sections.extend(mode.map(|it| v1::ListenerSection { host, mode: it.into() }));
            if record.protocol.terminates_tls() {
                let settings = || client_cas.get(&port).cloned().unwrap_or_default();
                message.tls.get_or_insert_with(settings).certificates.extend(certificates);
            }
            for mut host in hosts.into_virtual_hosts() {
                if let Some(mode) = mode.filter(|it| *it != Mode::Https) {
                    host.routes.truncate(1);
                    routes.tls_hosts.insert(host.id.clone(), mode);
                }
                routes.virtual_hosts.push(host);
            }
        }
        routes.listeners = ports.into_values().collect();
        routes
    }
}

/// Without a backend the port stays closed, because an empty backend selects HTTP. So it does with
/// a JWT requirement, which no connection can meet.
fn tcp_listener(
    route: v1::GatewayRoute,
    empty: v1::GatewayListener,
) -> Option<v1::GatewayListener> {
    let v1::GatewayRoute { splits: tcp_splits, access_policies, jwt, .. } = route;
    let tcp_backend = tcp_splits.iter().find(|it| !it.backend.is_empty())?.backend.clone();
    let listener =
        v1::GatewayListener { tcp_backend, tcp_splits, access_policies, trusted_hops: 0, ..empty };
    jwt.is_empty().then_some(listener)
}
