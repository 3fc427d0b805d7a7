//! Template queries: their syntax, and the HTTP API request for each.
//!
//! Namespaces and partitions are not supported.

mod records;
mod response;
mod secret;
mod vault;

use std::fmt;

pub(crate) use response::worst_status;
pub use vault::{VaultOperation, VaultRequest};

/// The kind of data that a query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The mesh-capable instances of a service, such as its sidecars.
    Connect,
    /// The names of all datacenters.
    Datacenters,
    /// The services that are exported to peers.
    ExportedServices,
    /// A local file. The query's name is the path.
    File,
    /// The value of one KV key.
    Key,
    /// All KV pairs with the query's name as their prefix.
    Keys,
    /// A service's leaf certificate.
    Leaf,
    /// One node with its services. An empty name selects the agent's own node.
    Node,
    Nodes,
    /// The cluster peerings. An agent without the endpoint has none.
    Peerings,
    /// Like `Datacenters`, but the caller drops each datacenter that fails a consistent read.
    ReachableDatacenters,
    /// The mesh CA's root certificates.
    Roots,
    /// The instances of a service.
    Service,
    /// The names of all services with their tags.
    Services,
    /// A secret, a list of secrets or a certificate. The query's name is the path in Vault.
    Vault,
}

/// A piece of external data that a template depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    pub kind: Kind,
    /// The service name, node name, key or path. Empty for kinds that list everything.
    pub name: String,
    /// Set if the kind is [`Kind::Vault`].
    pub vault: Option<VaultRequest>,
    /// Whether the template waits while the key is absent or the prefix is empty. True for `key`,
    /// `safeLs` and `safeTree`.
    pub waits_for_data: bool,
    tag: String,
    datacenter: String,
    near: String,
    peer: String,
    /// Health states to include, for example `passing` or `any`.
    states: Vec<String>,
}

impl Query {
    /// Parses a query string of the form `tag.name?peer=p@datacenter~near|states`. Each kind
    /// supports a subset of these parts.
    pub(crate) fn parse(kind: Kind, written: &str) -> Result<Self, String> {
        let mut rest = written;
        let is_service = matches!(kind, Kind::Connect | Kind::Service);
        let states = if is_service { states(split_suffix(&mut rest, '|'))? } else { Vec::new() };
        let near =
            if is_service || kind == Kind::Nodes { split_suffix(&mut rest, '~') } else { "" };
        let (mut datacenter, mut peer) = ("", "");
        if !matches!(kind, Kind::File | Kind::Leaf) {
            datacenter = split_suffix(&mut rest, '@');
            let tenancy = split_suffix(&mut rest, '?');
            let mut is_supported = !rest.contains('?');
            for part in tenancy.split('&') {
                match part.strip_prefix("peer=") {
                    Some(name) if is_service => peer = name,
                    _ => is_supported &= matches!(part, "" | "ns=default" | "partition=default"),
                }
            }
            if !is_supported {
                return Err(format!(
                    "{written:?} uses a namespace, partition or peer, which is unsupported here"
                ));
            }
        }
        let mut tag = "";
        if is_service {
            (tag, rest) = rest.rsplit_once('.').unwrap_or(("", rest));
            let is_part = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
            if rest.is_empty() || !rest.chars().all(is_part) {
                return Err(format!("{written:?} is not tag.name@datacenter~near|states"));
            }
        }
        if matches!(kind, Kind::Key | Kind::Keys) {
            rest = rest.strip_prefix('/').unwrap_or(rest);
        }
        let [name, tag, datacenter, near, peer] =
            [rest, tag, datacenter, near, peer].map(str::to_owned);
        Ok(Self {
            kind,
            name,
            vault: None,
            waits_for_data: false,
            tag,
            datacenter,
            near,
            peer,
            states,
        })
    }

    /// Returns the endpoint and the query parameters of the HTTP request. If the endpoint ends in a
    /// slash, the caller appends the query's name.
    pub fn request(&self) -> (&'static str, Vec<(&'static str, &str)>) {
        let texts = [
            ("dc", &self.datacenter),
            ("near", &self.near),
            ("peer", &self.peer),
            ("tag", &self.tag),
        ]
        .into_iter();
        let texts = texts.filter(|(_, text)| !text.is_empty());
        let mut parameters: Vec<_> = texts.map(|(name, text)| (name, text.as_str())).collect();
        if self.states == ["passing"] {
            parameters.push(("passing", ""));
        }
        if self.kind == Kind::Keys {
            parameters.push(("recurse", ""));
        }
        (self.endpoint(), parameters)
    }

    fn endpoint(&self) -> &'static str {
        match self.kind {
            Kind::Connect => "/v1/health/connect/",
            Kind::Datacenters | Kind::ReachableDatacenters => "/v1/catalog/datacenters",
            Kind::ExportedServices => "/v1/exported-services",
            Kind::File => "file ",
            Kind::Key | Kind::Keys => "/v1/kv/",
            Kind::Leaf => "/v1/agent/connect/ca/leaf/",
            Kind::Node => "/v1/catalog/node/",
            Kind::Nodes => "/v1/catalog/nodes",
            Kind::Peerings => "/v1/peerings",
            Kind::Roots => "/v1/agent/connect/ca/roots",
            Kind::Service => "/v1/health/service/",
            Kind::Services => "/v1/catalog/services",
            Kind::Vault => "Vault ",
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.endpoint(), self.name)
    }
}

/// Removes the last `mark` and everything after it from `text`, and returns the part after `mark`.
fn split_suffix<'t>(text: &mut &'t str, mark: char) -> &'t str {
    let Some((before, after)) = text.rsplit_once(mark) else { return "" };
    *text = before;
    after
}

/// Parses a comma-separated list of health states. The default is `passing`.
fn states(written: &str) -> Result<Vec<String>, String> {
    let states = written.split(',').map(str::trim).filter(|state| !state.is_empty());
    let mut states: Vec<String> = states.map(str::to_owned).collect();
    let known = ["any", "critical", "maintenance", "passing", "warning"];
    if let Some(state) = states.iter().find(|state| !known.contains(&state.as_str())) {
        return Err(format!("{state:?} is not one of {}", known.join(", ")));
    }
    if states.is_empty() {
        states.push("passing".to_owned());
    }
    states.sort();
    Ok(states)
}
