//! Translates between catalog names and the namespace forms that users write, based on the claims.

use std::collections::BTreeMap;

use lictor_api::{
    client::Client,
    contract::LICTOR_PREFIX,
    names::{ANY, fold},
    namespace::{self, DEFAULT, Pattern, QUALIFIED_NAMES_LABEL},
    types::claim::{Claim, MACHINES},
    upstream::split_namespace_label,
};

use super::{check_status, decode, is_filtered, send, shell_quote};

/// Path of the endpoint that records which Kubernetes namespace owns each service name.
pub const CLAIMS_API_PATH: &str = "/v1/internal/claims";

/// The Kubernetes namespace that owns each service name.
#[derive(Debug, Default)]
pub struct NameOwners {
    /// Namespaces by lowercase service name.
    owners: BTreeMap<String, String>,
    /// Whether ACLs may have hidden some claims.
    is_partial: bool,
}

impl NameOwners {
    /// Fetches the claims that the token may read. A failed request is treated as an empty list,
    /// because the caller's other requests report unresponsive servers.
    pub async fn fetch(client: &Client) -> Self {
        let Ok(response) = send(client, CLAIMS_API_PATH, &[("stale", "")]).await else {
            return Self::default();
        };
        let is_partial = is_filtered(&response);
        let claims: Vec<Claim> = decode(check_status(response, "")).unwrap_or_default();
        let owners = claims.into_iter().map(|claim| (claim.service, claim.namespace)).collect();
        Self { owners, is_partial }
    }

    pub fn from_pairs(pairs: &[(&str, &str)]) -> Self {
        let owners = pairs.iter().map(|(name, owner)| ((*name).to_owned(), (*owner).to_owned()));
        Self { owners: owners.collect(), is_partial: false }
    }

    /// Returns `None` for an unclaimed name, and for a name of machines outside Kubernetes.
    pub fn owner(&self, service: &str) -> Option<&str> {
        self.owners.get(&*fold(service)).map(String::as_str).filter(|owner| *owner != MACHINES)
    }

    /// Returns the claimed service names, without the `*.NAMESPACE` records.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.owners.keys().map(String::as_str).filter(|name| !Pattern::parse(name).is_wildcard())
    }

    /// Returns the namespace of `name`, if that namespace is qualified.
    pub fn qualified_namespace_of(&self, name: &str) -> Option<&str> {
        let (_, suffix) = namespace::split(name)?;
        // A token that may read only some services can lack access to the `*.NAMESPACE` record.
        let owner = self
            .owner(&namespace::wildcard(suffix))
            .or_else(|| self.owner(name).filter(|_| self.is_partial));
        owner.filter(|owner| owner.eq_ignore_ascii_case(suffix))
    }

    /// Returns a name that `namespace` owns, but that `*.NAMESPACE` does not match.
    pub fn first_plain_name(&self, namespace: &str) -> Option<&str> {
        self.services().find(|name| {
            self.owner(name).is_some_and(|owner| owner.eq_ignore_ascii_case(namespace))
                && !Pattern::Namespace(namespace).matches(name)
        })
    }

    /// Returns the catalog name or pattern for `prod/api`, `prod/*`, `*/*` or `api.svc.prod.ns`.
    /// Any other text is unchanged.
    pub fn resolve(&self, text: &str) -> String {
        match split_explicit_namespace(text) {
            _ if !lictor_api::peer_name::split(text).0.is_empty() => text.to_owned(),
            None => text.to_owned(),
            Some((ANY, ANY | DEFAULT)) => ANY.to_owned(),
            Some((ANY, space)) => namespace::wildcard(space),
            Some((name, space)) => namespace::resolve(name, space, |name| self.owner(name))
                .unwrap_or_else(|| namespace::qualify(name, space).into_owned()),
        }
    }

    /// Returns the catalog name that `text` means in an upstream of the service `source`.
    pub fn resolve_upstream(&self, text: &str, source: &str) -> String {
        match self.qualified_namespace_of(source) {
            Some(own) if text != ANY && split_explicit_namespace(text).is_none() => {
                match namespace::split_unclaimed(text, |name| self.owner(name).is_some()) {
                    Some((name, space)) if name != ANY => self.resolve(&format!("{space}/{name}")),
                    _ => namespace::qualify_reference(text, own).into_owned(),
                }
            }
            _ => self.resolve(text),
        }
    }

    /// Returns how `source` writes `service` in an upstream. This is the inverse of
    /// [`Self::resolve_upstream`].
    pub fn upstream_name(&self, service: &str, source: &str) -> String {
        match (self.qualified_namespace_of(source), self.short_name_and_namespace(service)) {
            (Some(own), Some((short, space))) if short != ANY && space == own => short.to_owned(),
            (Some(_), Some((short, space))) if short != ANY => format!("{short}.svc.{space}.ns"),
            _ => service.to_owned(),
        }
    }

    /// Splits a catalog name into the `name` and `namespace` fields of a custom resource. Returns
    /// `None` if the short name would contain a dot, because such a name is written in full.
    pub fn short_name_and_namespace<'a>(&'a self, service: &'a str) -> Option<(&'a str, &'a str)> {
        let (short, space) = match self.qualified_namespace_of(service) {
            Some(space) => (namespace::split(service)?.0, space),
            None if service == ANY => (ANY, ANY),
            None => (service, self.owner(service).unwrap_or(DEFAULT)),
        };
        (!short.contains('.')).then_some((short, space))
    }

    /// Returns the command that lists the `ServiceIntentions` resources for `destination`.
    pub fn list_resources_command(&self, destination: &str) -> String {
        match self.qualified_namespace_of(destination) {
            Some(space) => format!("kubectl -n {space} get serviceintentions"),
            None => "kubectl get serviceintentions -A".to_owned(),
        }
    }

    /// Returns the change to a `ServiceIntentions` resource that allows `source`, or `None` if no
    /// namespace owns `service`.
    pub fn resource_advice(&self, source: &str, service: &str) -> Option<String> {
        let namespace = self.qualified_namespace_of(service).or_else(|| self.owner(service))?;
        let source = match self.short_name_and_namespace(source) {
            Some((short, own)) if own == namespace => yaml_scalar(short),
            Some((short, other)) => {
                format!("{}, namespace: {}", yaml_scalar(short), yaml_scalar(other))
            }
            None => yaml_scalar(source),
        };
        let destination =
            self.short_name_and_namespace(service).map_or(service, |(short, _)| short);
        Some(format!(
            "to allow it, set the source {{name: {source}, action: allow}} in a ServiceIntentions \
             resource with the destination {{name: {}}}: kubectl -n {} get serviceintentions",
            yaml_scalar(destination),
            shell_quote(namespace)
        ))
    }
}

/// Quotes a wildcard, because a leading `*` starts a YAML alias.
fn yaml_scalar(name: &str) -> String {
    if name.starts_with('*') { format!("{name:?}") } else { name.to_owned() }
}

/// Returns the commands that give `namespace` qualified names.
pub fn conversion_commands(namespace: &str) -> String {
    format!(
        "kubectl label namespace {namespace} {LICTOR_PREFIX}{QUALIFIED_NAMES_LABEL}=true, then \
         lictor claims qualify {namespace}"
    )
}

/// Splits `prod/api`, `default/prod/api` or `api.svc.prod.ns` into `api` and `prod`.
fn split_explicit_namespace(text: &str) -> Option<(&str, &str)> {
    match text.split('/').collect::<Vec<_>>()[..] {
        [ANY, ANY] => Some((ANY, ANY)),
        [space, name] | [DEFAULT, space, name] if namespace::is_namespace_name(space) => {
            Some((name, space))
        }
        _ => split_namespace_label(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners() -> NameOwners {
        NameOwners::from_pairs(&[
            ("*.prod", "prod"),
            ("*.staging", "staging"),
            ("api.prod", "prod"),
            ("cart", "shop"),
            ("vm", MACHINES),
        ])
    }

    #[test]
    fn resolves_all_namespace_forms() {
        for (text, expected) in [
            ("api", "api"),
            ("api.prod", "api.prod"),
            ("prod/api", "api.prod"),
            ("api.svc.prod.ns", "api.prod"),
            ("default/api", "api"),
            ("default/default/api", "api"),
            ("shop/cart", "cart"),
            ("bank/cart", "cart.bank"),
            ("prod/*", "*.prod"),
            ("default/*", "*"),
            ("*/*", "*"),
            ("*/api", "*/api"),
        ] {
            assert_eq!(owners().resolve(text), expected, "{text}");
        }
    }

    #[test]
    fn upstream_names_resolve_to_the_same_service() {
        let owners = owners();
        for (source, service, written) in [
            ("web.prod", "api.prod", "api"),
            ("web.prod", "api.staging", "api.svc.staging.ns"),
            ("web.prod", "cart", "cart.svc.shop.ns"),
            ("web.prod", "vm", "vm.svc.default.ns"),
            ("web.prod", "a.b.prod", "a.b.prod"),
            ("web.prod", "*.prod", "*.prod"),
            ("web.prod", "*", "*"),
            ("web.v2", "vm", "vm"),
            ("web", "api.prod", "api.prod"),
        ] {
            assert_eq!(owners.upstream_name(service, source), written);
            assert_eq!(owners.resolve_upstream(written, source), service);
        }
        assert_eq!(owners.resolve_upstream("vm.default", "web.prod"), "vm");
        assert_eq!(owners.resolve_upstream("old.shop.svc", "edge.prod"), "old.shop.svc");
    }

    #[test]
    fn hidden_wildcard_claim_is_inferred_from_the_service_claim() {
        let mut owners = NameOwners::from_pairs(&[("web.prod", "prod")]);
        assert_eq!(owners.qualified_namespace_of("web.prod"), None);
        owners.is_partial = true;
        assert_eq!(owners.qualified_namespace_of("web.prod"), Some("prod"));
    }

    #[test]
    fn only_plain_namespaces_have_plain_names() {
        assert_eq!(owners().first_plain_name("Shop"), Some("cart"));
        assert_eq!(owners().first_plain_name("prod"), None);
        let owners = NameOwners::from_pairs(&[("web", DEFAULT)]);
        assert_eq!(owners.first_plain_name(DEFAULT), None);
    }
}
