//! Converts `service-intentions` entries to `ServiceIntentions` resources, and back.
//!
//! INVARIANT: a name is written only in a form that the operator resolves to exactly that catalog
//! name. Only these forms are read, so this module needs none of the operator's rules for expanding
//! namespaces.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use lictor_api::{
    contract::{CONSUL_PREFIX, META_K8S_RESOURCE},
    names::{ANY, fold, prefix},
    namespace::{self, DEFAULT, Pattern},
    types::config_entry::{ConfigEntry, SERVICE_INTENTIONS, list, text},
};
use serde_json::{Map, Value, json};

use crate::diagnosis::owners::NameOwners;

const API_VERSION: &str = "consul.hashicorp.com/v1alpha1";
const KIND: &str = "ServiceIntentions";
/// The CRD's limit for a service name.
const MAX_NAME_BYTES: usize = 128;
/// The CRD's limit for the sources of a resource.
const MAX_SOURCES: usize = 512;
/// Kubernetes' limit for a DNS label, less room for a suffix that makes a name unique.
const MAX_OBJECT_NAME_BYTES: usize = 56;

/// The stored entries by lowercase destination. The value is the defining resource, as
/// `namespace/name`.
pub(super) type StoredEntries = BTreeMap<String, Option<String>>;

pub(super) fn index_stored_entries(entries: &[ConfigEntry]) -> StoredEntries {
    let resource = |entry: &ConfigEntry| entry.meta(META_K8S_RESOURCE).map(str::to_owned);
    entries.iter().map(|entry| (entry.name().to_ascii_lowercase(), resource(entry))).collect()
}

/// Builds resources with unique names.
pub(super) struct ResourceWriter<'a> {
    owners: &'a NameOwners,
    stored: &'a StoredEntries,
    chart_namespace: &'a str,
    /// The existing and the new resources, as `namespace/name`.
    taken: BTreeSet<String>,
}

impl<'a> ResourceWriter<'a> {
    pub(super) fn new(
        owners: &'a NameOwners,
        stored: &'a StoredEntries,
        chart_namespace: &'a str,
    ) -> Self {
        let taken = stored.values().flatten().cloned().collect();
        Self { owners, stored, chart_namespace, taken }
    }

    /// Returns the resource for an entry, and a note if applying it needs attention.
    ///
    /// # Errors
    /// Fails if no resource has the same meaning as the entry.
    pub(super) fn write(&mut self, entry: &Value) -> anyhow::Result<(Value, Option<String>)> {
        let destination = text(entry, "Name").to_ascii_lowercase();
        let (metadata, note) = self.metadata(&destination);
        let scope = Scope::new(self.owners, text(&metadata, "namespace"));
        let spec = scope.spec(&destination, &without_other_resources(entry))?;
        let resource =
            json!({"apiVersion": API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec});
        Ok((resource, note))
    }

    fn metadata(&mut self, destination: &str) -> (Value, Option<String>) {
        let (owners, stored, chart) = (self.owners, self.stored, self.chart_namespace);
        let existing = stored.get(destination);
        if let Some((space, name)) = existing.and_then(|it| it.as_deref()?.split_once('/')) {
            let note = format!(
                "{destination}: this replaces the resource {space}/{name}. Add the new sources to \
                 your own manifest too."
            );
            return (json!({"name": name, "namespace": space}), Some(note));
        }
        let qualified = owners.qualified_namespace_of(destination);
        if let (None, Some(space)) = (existing, qualified.or_else(|| owners.owner(destination))) {
            let short = namespace::split(destination).filter(|_| qualified.is_some());
            let name = self.unique_name(space, short.map_or(destination, |(short, _)| short));
            return (json!({"name": name, "namespace": space}), None);
        }
        let name = self.unique_name(chart, destination);
        let mut metadata = json!({"name": name, "namespace": chart});
        let mut reason = "no namespace owns this name";
        if existing.is_some() {
            metadata["annotations"][format!("{CONSUL_PREFIX}migrate-entry")] = "true".into();
            reason = "the resource adopts an entry from the CLI or API, without its IDs and Meta";
        }
        let note = format!(
            "{destination}: {reason}. The resource must be in the chart's namespace; set \
             -chart-namespace if that is not {chart}."
        );
        (metadata, Some(note))
    }

    /// Returns a valid object name that does not replace the resource of another destination.
    fn unique_name(&mut self, space: &str, service: &str) -> String {
        let label = service.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let base = match prefix(&label, MAX_OBJECT_NAME_BYTES).trim_matches('-') {
            "" => "intentions",
            base => base,
        };
        let (mut name, mut number) = (base.to_owned(), 1);
        while !self.taken.insert(format!("{space}/{name}")) {
            number += 1;
            name = format!("{base}-{number}");
        }
        name
    }
}

/// Omits the sources that only other resources have added to a shared entry. A copy would keep such
/// a source in force after its own resource is deleted.
fn without_other_resources(entry: &Value) -> Value {
    let main = text(&entry["Meta"], META_K8S_RESOURCE);
    let mut own = entry.clone();
    if let Some(Value::Array(sources)) = own.get_mut("Sources") {
        sources.retain(|source| {
            let listed = text(&source["LegacyMeta"], META_K8S_RESOURCE);
            listed.is_empty() || listed.split(',').any(|resource| resource == main)
        });
    }
    own
}

/// Converts a resource in the form that [`ResourceWriter`] produces.
///
/// # Errors
/// Fails for other kinds, and for names that only the operator can resolve.
pub(super) fn read_resource(resource: &Value, owners: &NameOwners) -> anyhow::Result<ConfigEntry> {
    let kind = text(resource, "kind");
    ensure!(kind == KIND, "the kind is {kind:?}, but only {KIND} resources can be planned");
    let scope = Scope::new(owners, text(&resource["metadata"], "namespace"));
    ensure!(
        !scope.namespace.is_empty() || !scope.mesh_has_qualified_names(),
        "set metadata.namespace, because it decides the meaning of short names"
    );
    let spec = &resource["spec"];
    let mut entry = spec.as_object().cloned().context("spec is missing")?;
    let mut sources = Vec::new();
    for source in list(spec, "sources") {
        let mut fields = source.as_object().cloned().context("a source must be an object")?;
        fields.retain(|key, _| key != "name" && key != "namespace");
        fields.insert("Name".to_owned(), scope.catalog_name(source)?.into());
        sources.push(Value::Object(fields));
    }
    let destination = scope.catalog_name(&spec["destination"])?;
    entry.retain(|key, _| key != "destination" && key != "sources");
    entry.insert("Kind".to_owned(), SERVICE_INTENTIONS.into());
    entry.insert("Name".to_owned(), destination.as_str().into());
    entry.insert("Sources".to_owned(), sources.into());
    let entry = ConfigEntry::read(entry.into())?;
    scope.check_wildcards(&destination, list(&entry.to_value(), "Sources"))?;
    Ok(entry)
}

/// The namespace of a resource, which decides the meaning of its names.
struct Scope<'a> {
    owners: &'a NameOwners,
    namespace: &'a str,
    is_qualified: bool,
}

impl<'a> Scope<'a> {
    fn new(owners: &'a NameOwners, namespace: &'a str) -> Self {
        Self { owners, namespace, is_qualified: has_qualified_names(owners, namespace) }
    }

    fn mesh_has_qualified_names(&self) -> bool {
        self.owners.services().any(|name| self.owners.qualified_namespace_of(name).is_some())
    }

    fn spec(&self, destination: &str, entry: &Value) -> anyhow::Result<Value> {
        let sources = list(entry, "Sources");
        ensure!(sources.len() <= MAX_SOURCES, "a resource has at most {MAX_SOURCES} sources");
        self.check_wildcards(destination, sources)?;
        // The claims may be unreadable. The explicit namespace is correct in both cases.
        let may_be_qualified =
            namespace::split(destination).is_some_and(|it| it.1 == self.namespace);
        let plain_namespace = if self.is_qualified || may_be_qualified { DEFAULT } else { "" };
        let mut written = Vec::new();
        for source in sources {
            let mut fields = self.reference(&fold(text(source, "Name")), plain_namespace)?;
            for key in ["Action", "Permissions", "Description"] {
                fields.extend(source.get(key).map(|it| (camel_case(key), camel_case_keys(it))));
            }
            written.push(Value::Object(fields));
        }
        let destination = self.reference(destination, plain_namespace)?;
        let mut spec = json!({"destination": destination, "sources": written});
        if let Some(jwt) = entry.get("JWT") {
            spec["jwt"] = camel_case_keys(jwt);
        }
        Ok(spec)
    }

    /// Returns the `name` and `namespace` fields for a catalog name. `plain_namespace` is the
    /// namespace for a name that is written in full.
    fn reference(
        &self,
        service: &str,
        plain_namespace: &str,
    ) -> anyhow::Result<Map<String, Value>> {
        let (name, space) = match (Pattern::parse(service), namespace::split(service)) {
            (Pattern::Any, _) => (ANY, ANY),
            (Pattern::Namespace(space), _) => (ANY, space),
            (Pattern::Service(_), Some((short, space)))
                if !short.contains('.')
                    && self.owners.qualified_namespace_of(service).is_some() =>
            {
                (short, if space == self.namespace { "" } else { space })
            }
            (Pattern::Service(_), _) => (service, plain_namespace),
        };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        ensure!(
            name == ANY || (name.len() <= MAX_NAME_BYTES && name.bytes().all(is_allowed)),
            "the name {service:?} is not valid in a resource"
        );
        let fields = [("name", name), ("namespace", space)].into_iter();
        let fields = fields.filter(|(_, value)| !value.is_empty());
        Ok(fields.map(|(key, value)| (key.to_owned(), Value::from(value))).collect())
    }

    /// The inverse of [`Self::reference`].
    fn catalog_name(&self, reference: &Value) -> anyhow::Result<String> {
        Ok(match (text(reference, "name"), text(reference, "namespace")) {
            ("", _) => bail!("the destination and each source need a name"),
            (ANY, ANY) => ANY.to_owned(),
            (name, "") if !self.is_qualified => name.to_owned(),
            (name, "") if name == ANY || name.contains('.') => {
                bail!("the name {name:?} needs a namespace field in a qualified namespace")
            }
            (name, "") => format!("{name}.{}", self.namespace),
            (ANY, space) => namespace::wildcard(space),
            (name, DEFAULT) => name.to_owned(),
            (name, space) if has_qualified_names(self.owners, space) => {
                namespace::qualify(name, space).into_owned()
            }
            (name, space) => bail!(
                "namespace {space:?} has no qualified names; write the catalog name of {name:?} \
                 with namespace: default"
            ),
        })
    }

    /// Fails if a namespace wildcard would match other services in a resource than in an entry.
    fn check_wildcards(&self, destination: &str, sources: &[Value]) -> anyhow::Result<()> {
        let owners = self.owners;
        let differs = |pattern: &str| {
            format!("{pattern} matches other services in a resource than in a config entry")
        };
        if let Some(space) = Pattern::parse(destination).namespace() {
            ensure!(has_qualified_names(owners, space), "{}", differs(destination));
        }
        let listed = BTreeSet::from_iter(sources.iter().map(|it| text(it, "Name").to_lowercase()));
        for source in sources {
            let name = fold(text(source, "Name"));
            let Some(space) = Pattern::parse(&name).namespace() else { continue };
            let is_deny = text(source, "Action") == "deny";
            // The operator adds a source for each claimed name that the wildcard stands for.
            let mut unlisted = owners.services().filter(|service| !listed.contains(*service));
            let is_exact = if space == DEFAULT {
                let is_dotted = |service: &str| {
                    namespace::namespace_of(service) != DEFAULT
                        && owners.qualified_namespace_of(service).is_none()
                };
                // In all other cases, the operator reads this source as `*`.
                let is_narrow = self.is_qualified
                    || listed.contains(ANY)
                    || (!is_deny && self.mesh_has_qualified_names());
                is_narrow && !unlisted.any(is_dotted)
            } else {
                has_qualified_names(owners, space)
                    || (is_deny && !unlisted.any(|service| owners.owner(service) == Some(space)))
            };
            ensure!(is_exact, "{}", differs(&name));
        }
        Ok(())
    }
}

fn has_qualified_names(owners: &NameOwners, space: &str) -> bool {
    // ACLs can hide the claim on the wildcard, but show the claims of single services.
    owners.qualified_namespace_of(&namespace::wildcard(space)).is_some()
        || owners.services().any(|name| owners.qualified_namespace_of(name) == Some(space))
}

fn camel_case_keys(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let members = members.iter().map(|(key, it)| (camel_case(key), camel_case_keys(it)));
            Value::Object(members.collect())
        }
        Value::Array(items) => items.iter().map(camel_case_keys).collect(),
        other => other.clone(),
    }
}

/// Converts `PathPrefix` to `pathPrefix`, and `HTTP` to `http`.
fn camel_case(key: &str) -> String {
    let end = key.find(|it: char| !it.is_ascii_uppercase()).unwrap_or(key.len());
    format!("{}{}", key[..end].to_ascii_lowercase(), &key[end..])
}

#[cfg(test)]
mod tests;
