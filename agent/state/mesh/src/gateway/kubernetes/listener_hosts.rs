//! Arranges the routes of one listener of a Kubernetes Gateway into virtual hosts.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{mesh::v1, types::gateway_api::ListenerRecord};
use lictor_rules::gateway::{HostRank, sort_by_rank};

use crate::gateway::api_listeners::ANY_HOST;

pub(super) struct ListenerHosts {
    port: u32,
    own_host: String,
    /// By host, in the order in which they were added.
    routes: BTreeMap<String, Vec<(HostRank, v1::GatewayRoute)>>,
    /// The hosts that deny all requests. `None` stands for all hosts of the listener.
    closed: BTreeSet<Option<String>>,
}

impl ListenerHosts {
    pub(super) fn new(listener: &ListenerRecord) -> Self {
        let mut routes = BTreeMap::new();
        let own_host = match listener.hostname.as_str() {
            "" => ANY_HOST,
            host => {
                // An empty virtual host keeps its requests away from the port's other listeners.
                routes.insert(host.to_owned(), Vec::new());
                host
            }
        };
        Self {
            port: listener.port.into(),
            own_host: own_host.to_owned(),
            routes,
            closed: BTreeSet::new(),
        }
    }

    pub(super) fn own_host(&self) -> &str {
        &self.own_host
    }

    /// Adds routes to one host, or to all hosts of the listener if `host` is `None`. `wider` is the
    /// `wider_hostname` of their attachment.
    pub(super) fn add(&mut self, host: Option<&str>, wider: &str, added: &[v1::GatewayRoute]) {
        let rank = match host {
            None => HostRank::Inherited,
            Some(host) if host == self.own_host && !wider.is_empty() => {
                HostRank::Wider(wider.len())
            }
            Some(_) => HostRank::Named,
        };
        let routes = self.routes.entry(host.unwrap_or(&self.own_host).to_owned()).or_default();
        for mut route in added.iter().cloned() {
            let keeps_port = |it: &&mut v1::Redirect| it.port == 0 && it.scheme.is_empty();
            if let Some(redirect) = route.redirect.as_mut().filter(keeps_port) {
                redirect.port = self.port;
            }
            routes.push((rank, route));
        }
    }

    /// Makes one host deny all requests, or all hosts of the listener if `host` is `None`.
    pub(super) fn close(&mut self, host: Option<&str>) {
        self.closed.insert(host.map(str::to_owned));
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.contains(&None)
    }

    pub(super) fn into_virtual_hosts(mut self) -> impl Iterator<Item = v1::VirtualHost> {
        if self.is_closed() {
            self.routes.clear();
        }
        for host in std::mem::take(&mut self.closed) {
            // A route without splits fails every request.
            let host = host.unwrap_or_else(|| self.own_host.clone());
            self.routes.insert(host, vec![(HostRank::Named, v1::GatewayRoute::default())]);
        }
        let port = self.port;
        let id = move |host: &str| format!("{port}/{host}");
        let fallback = |host: &String| self.find_fallback(host).map(id).unwrap_or_default();
        let fallbacks = Vec::from_iter(self.routes.keys().map(fallback));
        self.routes.into_iter().zip(fallbacks).map(move |((host, routes), fallback)| {
            let routes = sort_by_rank(routes);
            let (id, hosts) = (id(&host), vec![host]);
            v1::VirtualHost { id, port, hosts, routes, fallback, ..<_>::default() }
        })
    }

    /// Returns the listener's most specific other host that covers `host`.
    fn find_fallback(&self, host: &str) -> Option<&str> {
        let wildcards = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
        let mut broader = wildcards.chain([ANY_HOST.to_owned()]).filter(|it| it != host);
        broader.find_map(|it| Some(self.routes.get_key_value(&it)?.0.as_str()))
    }
}
