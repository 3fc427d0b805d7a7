//! Template queries: their syntax, the HTTP API request for each, and the conversion of responses
//! to the values that templates see.
//!
//! COMPAT: structs have the same fields as in consul-template, in the same order. Namespaces,
//! partitions and peers are not supported.

mod records;
mod vault;

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

pub use self::vault::{VaultOperation, VaultRequest};
use crate::{
    bytes::bytes_to_text,
    value::{NIL_FIELDS, check_definition, record},
};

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
    tag: String,
    datacenter: String,
    near: String,
    /// Health states to include, for example `passing` or `any`.
    states: Vec<String>,
}

/// A struct field: its name, its JSON pointer in the response, and its zero value if absent.
type Field = (&'static str, &'static str, ZeroValue);

#[derive(Clone, Copy)]
enum ZeroValue {
    Text,
    Number,
    Bool,
    List,
    /// A list that is never nil in Go.
    EmptyList,
    Map,
    Time,
    OptionalTime,
    CheckDefinition,
    /// A nested struct, a list of structs and a map of structs, each with the struct's type name.
    Struct(&'static str, &'static [Field]),
    ListOf(&'static str, &'static [Field]),
    MapOf(&'static str, &'static [Field]),
}

const INSTANCE: &[Field] = &[
    ("Node", "/Node/Node", ZeroValue::Text),
    ("NodeID", "/Node/ID", ZeroValue::Text),
    ("NodeAddress", "/Node/Address", ZeroValue::Text),
    ("NodeTaggedAddresses", "/Node/TaggedAddresses", ZeroValue::Map),
    ("NodeMeta", "/Node/Meta", ZeroValue::Map),
    ("ServiceMeta", "/Service/Meta", ZeroValue::Map),
    ("Address", "/Service/Address", ZeroValue::Text),
    (
        "ServiceTaggedAddresses",
        "/Service/TaggedAddresses",
        ZeroValue::MapOf("ServiceAddress", records::SERVICE_ADDRESS),
    ),
    ("ID", "/Service/ID", ZeroValue::Text),
    ("Name", "/Service/Service", ZeroValue::Text),
    ("Tags", "/Service/Tags", ZeroValue::List),
    ("Checks", "/Checks", ZeroValue::ListOf("HealthCheck", records::CHECK)),
    ("Status", "/Status", ZeroValue::Text),
    ("Port", "/Service/Port", ZeroValue::Number),
    ("Weights", "/Service/Weights", ZeroValue::Struct("AgentWeights", records::WEIGHTS)),
];

const NODE: &[Field] = &[
    ("ID", "/ID", ZeroValue::Text),
    ("Node", "/Node", ZeroValue::Text),
    ("Address", "/Address", ZeroValue::Text),
    ("Datacenter", "/Datacenter", ZeroValue::Text),
    ("TaggedAddresses", "/TaggedAddresses", ZeroValue::Map),
    ("Meta", "/Meta", ZeroValue::Map),
];

const NODE_SERVICE: &[Field] = &[
    ("ID", "/ID", ZeroValue::Text),
    ("Service", "/Service", ZeroValue::Text),
    ("Tags", "/Tags", ZeroValue::List),
    ("Meta", "/Meta", ZeroValue::Map),
    ("Port", "/Port", ZeroValue::Number),
    ("Address", "/Address", ZeroValue::Text),
    ("EnableTagOverride", "/EnableTagOverride", ZeroValue::Bool),
];

const ROOT: &[Field] = &[
    ("ID", "/ID", ZeroValue::Text),
    ("Name", "/Name", ZeroValue::Text),
    ("RootCertPEM", "/RootCert", ZeroValue::Text),
    ("Active", "/Active", ZeroValue::Bool),
    ("CreateIndex", "/CreateIndex", ZeroValue::Number),
    ("ModifyIndex", "/ModifyIndex", ZeroValue::Number),
];

const LEAF: &[Field] = &[
    ("SerialNumber", "/SerialNumber", ZeroValue::Text),
    ("CertPEM", "/CertPEM", ZeroValue::Text),
    ("PrivateKeyPEM", "/PrivateKeyPEM", ZeroValue::Text),
    ("Service", "/Service", ZeroValue::Text),
    ("ServiceURI", "/ServiceURI", ZeroValue::Text),
    ("ValidAfter", "/ValidAfter", ZeroValue::Time),
    ("ValidBefore", "/ValidBefore", ZeroValue::Time),
    ("CreateIndex", "/CreateIndex", ZeroValue::Number),
    ("ModifyIndex", "/ModifyIndex", ZeroValue::Number),
];

const PAIR: &[Field] = &[
    ("Path", "/Path", ZeroValue::Text),
    ("Key", "/Key", ZeroValue::Text),
    ("Value", "/Value", ZeroValue::Text),
    ("CreateIndex", "/CreateIndex", ZeroValue::Number),
    ("ModifyIndex", "/ModifyIndex", ZeroValue::Number),
    ("LockIndex", "/LockIndex", ZeroValue::Number),
    ("Flags", "/Flags", ZeroValue::Number),
    ("Session", "/Session", ZeroValue::Text),
];

impl Query {
    /// Parses a query string of the form `tag.name@datacenter~near|states`. Each kind supports a
    /// subset of these parts.
    pub(crate) fn parse(kind: Kind, written: &str) -> Result<Self, String> {
        let mut rest = written;
        let is_service = matches!(kind, Kind::Connect | Kind::Service);
        let states = if is_service { states(split_suffix(&mut rest, '|'))? } else { Vec::new() };
        let near =
            if is_service || kind == Kind::Nodes { split_suffix(&mut rest, '~') } else { "" };
        let mut datacenter = "";
        if !matches!(kind, Kind::File | Kind::Leaf) {
            datacenter = split_suffix(&mut rest, '@');
            let tenancy = split_suffix(&mut rest, '?');
            let is_default = |part: &str| matches!(part, "" | "ns=default" | "partition=default");
            if rest.contains('?') || !tenancy.split('&').all(is_default) {
                return Err(format!(
                    "{written:?} uses a namespace, partition or peer, which is unsupported"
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
        let [name, tag, datacenter, near] = [rest, tag, datacenter, near].map(str::to_owned);
        Ok(Self { kind, name, vault: None, tag, datacenter, near, states })
    }

    /// Returns the endpoint and the query parameters of the HTTP request. If the endpoint ends in a
    /// slash, the caller appends the query's name.
    pub fn request(&self) -> (&'static str, Vec<(&'static str, &str)>) {
        let texts =
            [("dc", &self.datacenter), ("near", &self.near), ("tag", &self.tag)].into_iter();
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

    /// Converts a response body or a file's contents to the value that templates see. The body is
    /// `null` for a KV key that does not exist.
    ///
    /// # Errors
    /// Fails if a KV value is not valid base64.
    pub fn read(&self, mut body: Value) -> Result<Value, String> {
        Ok(match self.kind {
            Kind::File | Kind::Vault => body,
            Kind::Leaf => object("LeafCert", LEAF, &mut body),
            Kind::Roots => {
                let root = |mut root: Value| object("CARoot", ROOT, &mut root);
                entries(take_member(&mut body, "Roots")).into_iter().map(root).collect()
            }
            Kind::Datacenters | Kind::ReachableDatacenters => sorted(body),
            Kind::ExportedServices => {
                let services = objects("ExportedService", records::EXPORTED_SERVICE, body);
                self.ordered(services, ["Service", ""])
            }
            Kind::Peerings => {
                self.ordered(objects("Peering", records::PEERING, body), ["PeeringState", "Name"])
            }
            Kind::Key => match entries(body).first() {
                None => Value::Null,
                Some(entry) => bytes_to_text(&bytes(entry)?).into(),
            },
            Kind::Keys => self.pairs(entries(body))?,
            Kind::Connect | Kind::Service => self.instances(entries(body)),
            Kind::Nodes => {
                let node = |mut node: Value| object("Node", NODE, &mut node);
                self.ordered(entries(body).into_iter().map(node).collect(), ["Node", "Address"])
            }
            Kind::Node => self.node(body),
            Kind::Services => {
                let Value::Object(services) = body else { return Ok(json!([])) };
                let service = |(name, tags): (String, Value)| {
                    record("CatalogSnippet", vec![("Name", name.into()), ("Tags", sorted(tags))])
                };
                self.ordered(services.into_iter().map(service).collect(), ["Name", ""])
            }
        })
    }

    fn instances(&self, entries: Vec<Value>) -> Value {
        let mut instances = Vec::new();
        for mut entry in entries {
            let status = status(&entry["Checks"]);
            if !self.states.iter().any(|state| state == "any" || state == status) {
                continue;
            }
            let node_address = entry["Node"]["Address"].clone();
            if let Some(service) = entry["Service"].as_object_mut() {
                let address = service.entry("Address").or_insert(Value::Null);
                if address.as_str().unwrap_or_default().is_empty() {
                    *address = node_address;
                }
                let tags = service.entry("Tags").or_insert(Value::Null);
                *tags = sorted(tags.take());
            }
            entry["Status"] = status.into();
            instances.push(object("HealthService", INSTANCE, &mut entry));
        }
        self.ordered(instances, ["Node", "ID"])
    }

    fn pairs(&self, entries: Vec<Value>) -> Result<Value, String> {
        let mut pairs = Vec::new();
        for mut entry in entries {
            let path = entry["Key"].as_str().unwrap_or_default().to_owned();
            let key = path.strip_prefix(&self.name).unwrap_or(&path).trim_start_matches('/');
            entry["Value"] = bytes_to_text(&bytes(&entry)?).into();
            entry["Key"] = key.into();
            entry["Path"] = path.into();
            pairs.push(object("KeyPair", PAIR, &mut entry));
        }
        Ok(pairs.into())
    }

    fn node(&self, mut body: Value) -> Value {
        let mut services = Vec::new();
        if let Value::Object(node_services) = take_member(&mut body, "Services") {
            for mut service in
                entries(node_services.into_iter().map(|(_, service)| service).collect())
            {
                service["Tags"] = sorted(take_member(&mut service, "Tags"));
                services.push(object("CatalogNodeService", NODE_SERVICE, &mut service));
            }
        }
        let mut node = take_member(&mut body, "Node");
        if !node.is_null() {
            node = object("Node", NODE, &mut node);
        }
        let services = self.ordered(services, ["Service", "ID"]);
        record("CatalogNode", vec![("Node", node), ("Services", services)])
    }

    /// Sorts entries by two fields, unless `near` has already sorted them by network distance.
    fn ordered(&self, mut entries: Vec<Value>, by: [&str; 2]) -> Value {
        if self.near.is_empty() {
            let text =
                |entry: &Value, name: &str| entry[name].as_str().unwrap_or_default().to_owned();
            entries.sort_by_cached_key(|entry| by.map(|name| text(entry, name)));
        }
        entries.into()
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

/// Returns the objects in a JSON array, dropping other elements.
fn entries(body: Value) -> Vec<Value> {
    let Value::Array(mut entries) = body else { return Vec::new() };
    entries.retain(Value::is_object);
    entries
}

/// Sorts a JSON array of strings.
fn sorted(texts: Value) -> Value {
    let Value::Array(mut texts) = texts else { return json!([]) };
    texts.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    texts.into()
}

/// Moves a member out of an object. Returns `null` if it is absent.
fn take_member(value: &mut Value, name: &str) -> Value {
    value.get_mut(name).map_or(Value::Null, Value::take)
}

/// Builds the struct `name` by moving `fields` out of a response entry.
fn object(name: &str, fields: &[Field], entry: &mut Value) -> Value {
    let (mut values, mut nil_fields) = (Vec::with_capacity(fields.len() + 1), Vec::new());
    for (field, pointer, zero) in fields {
        // `Value::pointer_mut` would allocate for each part of the pointer.
        let found = pointer.split('/').skip(1).try_fold(&mut *entry, Value::get_mut);
        let found = found.map_or(Value::Null, Value::take);
        if found.is_null()
            && matches!(zero, ZeroValue::List | ZeroValue::Map | ZeroValue::MapOf(..))
        {
            nil_fields.push(*field);
        }
        values.push((*field, field_value(found, *zero)));
    }
    if !nil_fields.is_empty() {
        values.push((NIL_FIELDS, nil_fields.into()));
    }
    record(name, values)
}

/// Builds a struct from each object of a JSON array.
fn objects(name: &str, fields: &[Field], list: Value) -> Vec<Value> {
    entries(list).into_iter().map(|mut entry| object(name, fields, &mut entry)).collect()
}

/// Converts a member of a response, which is `null` if absent, to the value of a struct field.
fn field_value(mut found: Value, zero: ZeroValue) -> Value {
    match zero {
        ZeroValue::OptionalTime if found.is_null() => Value::Null,
        ZeroValue::Time | ZeroValue::OptionalTime => records::time_record(&found),
        ZeroValue::CheckDefinition => check_definition(&found),
        ZeroValue::Struct(name, fields) => object(name, fields, &mut found),
        ZeroValue::ListOf(name, fields) => objects(name, fields, found).into(),
        ZeroValue::MapOf(name, fields) => {
            let entries = found.as_object_mut().into_iter().flatten();
            entries.map(|(key, entry)| (key.clone(), object(name, fields, entry))).collect()
        }
        _ if !found.is_null() => found,
        ZeroValue::Text => "".into(),
        ZeroValue::Number => 0.into(),
        ZeroValue::Bool => false.into(),
        ZeroValue::List | ZeroValue::EmptyList => json!([]),
        ZeroValue::Map => json!({}),
    }
}

/// Decodes the base64 value of a KV entry.
fn bytes(entry: &Value) -> Result<Vec<u8>, String> {
    let decoded = STANDARD.decode(entry["Value"].as_str().unwrap_or_default());
    decoded.map_err(|_| "its value is not base64".to_owned())
}

/// Returns the worst status among an instance's checks.
pub(crate) fn status(checks: &Value) -> &'static str {
    let order = ["passing", "warning", "critical", "maintenance"];
    let worst = checks.as_array().into_iter().flatten().map(|check| {
        let id = check["CheckID"].as_str().unwrap_or_default();
        if id == "_node_maintenance" || id.starts_with("_service_maintenance:") {
            return 3;
        }
        order.iter().position(|state| check["Status"] == *state).unwrap_or(0)
    });
    order[worst.max().unwrap_or(0)]
}
