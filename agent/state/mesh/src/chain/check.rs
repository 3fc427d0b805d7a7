//! Checks a config entry change against the other entries: every discovery chain must compile,
//! gateways, intentions and rate limits must match the protocols of their services, and the JWT
//! providers that intentions, gateways and routes name must exist.
//!
//! The proposer runs this check. The state machine cannot, because servers of different versions
//! could disagree. Two concurrent changes may therefore both pass and conflict with each other. The
//! next change to the same services is then rejected.

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::types::config_entry::{
    API_GATEWAY, ChainOverrides, ConfigEntry, HTTP_ROUTE, INGRESS_GATEWAY, IngressListener,
    InvalidEntry, JWT_PROVIDER, PROXY_DEFAULTS, RateLimits, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
    SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER, ServiceDefaults, ServiceIntentions,
    TERMINATING_GATEWAY,
};
use lictor_core::{
    fsm::{self, Command, ConfigEntryCommand, IntentionCommand},
    state::{ConfigEntries, State, watch::ChangedTopics},
};

use super::{CompiledChain, Location, Node, TCP, compile, http_advice, is_http, protocol, reject};

/// Returns whether the `appProtocol` of a Kubernetes Service gives a TCP service an HTTP port.
pub(crate) type DeclaresHttp<'a> = &'a dyn Fn(&str) -> bool;

/// The config entry kinds that become nodes of a discovery chain.
static NODE_KINDS: [&str; 3] = [SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER];

/// Checks that the config entries would still be consistent after applying `command`.
/// `declares_http` is a [`DeclaresHttp`] that also gets the state after the command, and whether an
/// unknown `appProtocol` suffices. It does not if the command removes the service's HTTP protocol.
///
/// # Errors
/// [`InvalidEntry::Rule`] if the entries would conflict with each other.
pub(crate) fn check_change(
    state: &State,
    command: &Command,
    declares_http: impl Fn(&State, &str, bool) -> bool,
) -> Result<(), InvalidEntry> {
    let (kind, name) = match command {
        Command::ConfigEntry(command) => match &**command {
            ConfigEntryCommand::Upsert { entry, .. } => (entry.kind(), entry.name()),
            ConfigEntryCommand::Delete { kind, name, .. } => (kind.as_str(), name.as_str()),
        },
        Command::Intention(command) => match &**command {
            IntentionCommand::Upsert { destination, .. }
            | IntentionCommand::Delete { destination, .. } => (SERVICE_INTENTIONS, &**destination),
        },
        _ => return Ok(()),
    };
    crate::permissive::check_mode_change_allowed(&state.config_entries, command)?;
    let mut next_state = state.clone();
    fsm::apply(
        &mut next_state,
        state.raft_index() + 1,
        command.clone(),
        &mut ChangedTopics::default(),
    );
    let declares_http = |service: &str| {
        declares_http(&next_state, service, !is_http(&protocol(&state.config_entries, service)))
    };
    let entries = &next_state.config_entries;
    EntryChange { kind, name, entries, declares_http: &declares_http }.check()
}

/// Returns the part of `entry` that needs an HTTP protocol, if any.
fn feature_needing_http(entry: &ServiceIntentions) -> Option<&'static str> {
    if entry.sources.iter().any(|source| !source.permissions.is_empty()) {
        return Some("L7 intentions permissions");
    }
    entry.jwt.as_ref().map(|_| "a JWT requirement")
}

/// Checks one stored entry against the others. Unlike [`check_change`], it does not report the
/// entries that depend on `entry`, which the caller may not be allowed to read. The protocol of an
/// ingress listener is not checked, because it overrides that of its services.
pub(crate) fn check_stored(
    entries: &ConfigEntries,
    entry: &ConfigEntry,
    declares_http: DeclaresHttp<'_>,
) -> Result<(), InvalidEntry> {
    let change = EntryChange { kind: entry.kind(), name: entry.name(), entries, declares_http };
    match entry {
        ConfigEntry::ServiceIntentions(intentions) => {
            change.check_intention_protocol(intentions)?;
            change.check_jwt_providers()
        }
        ConfigEntry::ApiGateway(_) | ConfigEntry::HttpRoute(_) => change.check_jwt_providers(),
        ConfigEntry::ServiceDefaults(defaults) => check_rate_limit_protocol(entries, defaults),
        _ if NODE_KINDS.contains(&entry.kind()) => change.chain(entry.name()).map(drop),
        _ => Ok(()),
    }
}

/// Rejects rate limits for a service whose protocol is not based on HTTP.
pub(crate) fn check_rate_limit_protocol(
    entries: &ConfigEntries,
    defaults: &ServiceDefaults,
) -> Result<(), InvalidEntry> {
    if defaults.rate_limits.as_ref().is_none_or(|limits| *limits == RateLimits::default()) {
        return Ok(());
    }
    require_http(&defaults.name, &protocol(entries, &defaults.name), "RateLimits")
}

/// Identifies the config entry that is being written or deleted, and holds all config entries as
/// they would be after that change.
struct EntryChange<'a> {
    kind: &'a str,
    name: &'a str,
    entries: &'a ConfigEntries,
    declares_http: DeclaresHttp<'a>,
}

impl EntryChange<'_> {
    fn check(&self) -> Result<(), InvalidEntry> {
        self.check_chains()?;
        self.check_gateways()?;
        for entry in self.affected_entries(SERVICE_INTENTIONS) {
            let ConfigEntry::ServiceIntentions(intentions) = entry else { continue };
            self.check_intention_protocol(intentions)
                .map_err(|error| self.name_dependent(entry, error))?;
        }
        self.check_rate_limits()?;
        self.check_jwt_providers()
    }

    /// Adds the name of `dependent` to the error about a rejected change of a protocol, or of another
    /// service's routing.
    fn name_dependent(&self, dependent: &ConfigEntry, error: InvalidEntry) -> InvalidEntry {
        let (kind, name) = (dependent.kind(), dependent.name());
        let is_foreign = NODE_KINDS.contains(&kind) && !self.name.eq_ignore_ascii_case(name);
        let is_named = matches!(self.kind, SERVICE_DEFAULTS | PROXY_DEFAULTS)
            || is_foreign && self.chain(self.name).is_ok();
        if !is_named || self.changes_entry(kind, name) {
            return error;
        }
        InvalidEntry::Rule(format!(
            "{error}; to make this change anyway, first change or delete the {kind} entry {name:?}"
        ))
    }

    fn check_intention_protocol(&self, entry: &ServiceIntentions) -> Result<(), InvalidEntry> {
        let Some(feature) = feature_needing_http(entry) else { return Ok(()) };
        let own_protocol = protocol(self.entries, &entry.name);
        let checked = require_http(&entry.name, &self.chain(&entry.name)?.protocol, feature);
        checked.or_else(|error| {
            (!is_http(&own_protocol) && (self.declares_http)(&entry.name))
                .then_some(())
                .ok_or(error)
        })
    }

    fn check_rate_limits(&self) -> Result<(), InvalidEntry> {
        for entry in self.affected_entries(SERVICE_DEFAULTS) {
            let ConfigEntry::ServiceDefaults(defaults) = entry else { continue };
            check_rate_limit_protocol(self.entries, defaults)
                .map_err(|error| self.name_dependent(entry, error))?;
        }
        Ok(())
    }

    /// Rejects an entry that names a missing JWT provider, and the deletion of a provider that is
    /// in use. The messages are Consul's.
    fn check_jwt_providers(&self) -> Result<(), InvalidEntry> {
        let is_missing = |provider: &str| self.entries.get(JWT_PROVIDER, provider).is_none();
        if let Some(entry) = self.entries.get(self.kind, self.name)
            && let Some(provider) = jwt_providers(entry).into_iter().find(|name| is_missing(name))
        {
            return reject(format!(
                "Referenced JWT Provider does not exist. Provider Name: {provider}"
            ));
        }
        if self.kind != JWT_PROVIDER || !is_missing(self.name) {
            return Ok(());
        }
        let uses_provider = |entry: &&Arc<ConfigEntry>| {
            jwt_providers(entry).iter().any(|name| name.eq_ignore_ascii_case(self.name))
        };
        for (kind, noun) in [
            (SERVICE_INTENTIONS, "intention"),
            (API_GATEWAY, API_GATEWAY),
            (HTTP_ROUTE, HTTP_ROUTE),
        ] {
            if let Some(user) = self.entries.list(kind).find(uses_provider) {
                return reject(format!(
                    "cannot delete jwt provider config entry referenced by an {noun}. Provider \
                     name: {}, {noun} name: {}",
                    self.name,
                    user.name()
                ));
            }
        }
        Ok(())
    }

    fn changes_entry(&self, kind: &str, name: &str) -> bool {
        self.kind == kind && self.name.eq_ignore_ascii_case(name)
    }

    /// Returns whether this config entry change can affect the discovery chain of `service`.
    fn affects_chain(&self, service: &str) -> bool {
        let is_per_service = self.kind == SERVICE_DEFAULTS || NODE_KINDS.contains(&self.kind);
        self.kind == PROXY_DEFAULTS || is_per_service && self.name.eq_ignore_ascii_case(service)
    }

    /// Returns the config entries of `kind` that this change could make invalid. Only a change to
    /// `proxy-defaults` affects all of them.
    fn affected_entries(&self, kind: &'static str) -> Vec<&ConfigEntry> {
        if self.kind == PROXY_DEFAULTS {
            return self.entries.list(kind).map(Arc::as_ref).collect();
        }
        let affects_service = self.affects_chain(self.name);
        let own = self.entries.get(kind, self.name);
        let own = own.filter(|_| affects_service || self.kind == kind);
        let others = affects_service.then(|| self.entries.entries_routing_to(self.name));
        let others = others.into_iter().flatten().filter(|entry| entry.kind() == kind);
        own.into_iter().chain(others).map(Arc::as_ref).collect()
    }

    fn check_chains(&self) -> Result<(), InvalidEntry> {
        let links = NODE_KINDS.iter().flat_map(|kind| self.affected_entries(kind));
        // Compile each chain once. Resolvers come first, so a router or splitter replaces them as
        // the entry that an error names.
        let mut services = BTreeMap::new();
        services.extend(links.map(|entry| (entry.name(), entry)));
        for (service, entry) in services {
            self.chain(service).map_err(|error| self.name_dependent(entry, error))?;
        }
        Ok(())
    }

    fn chain(&self, service: &str) -> Result<CompiledChain, InvalidEntry> {
        // The datacenter and trust domain do not affect whether a chain compiles, so placeholders
        // suffice.
        let location = Location { datacenter: "dc1", trust_domain: "" };
        compile(self.entries, service, location, &ChainOverrides::default())
    }

    fn check_gateways(&self) -> Result<(), InvalidEntry> {
        for (kind, other) in
            [(INGRESS_GATEWAY, TERMINATING_GATEWAY), (TERMINATING_GATEWAY, INGRESS_GATEWAY)]
        {
            let exists = |kind| self.entries.get(kind, self.name).is_some();
            if self.kind == kind && exists(kind) && exists(other) {
                return reject(format!(
                    "cannot create a {kind:?} config entry with name {:?}, a {other:?} config \
                     entry with that name already exists",
                    self.name
                ));
            }
        }
        for entry in self.affected_entries(INGRESS_GATEWAY) {
            let ConfigEntry::IngressGateway(gateway) = entry else { continue };
            let is_written = self.changes_entry(INGRESS_GATEWAY, &gateway.name);
            for listener in &gateway.listeners {
                let services = listener.services.iter().map(|service| service.name.as_str());
                services
                    .filter(|service| {
                        *service != "*" && (is_written || self.affects_chain(service))
                    })
                    .try_for_each(|service| self.check_listener(listener, service, is_written))
                    .map_err(|error| self.name_dependent(entry, error))?;
            }
        }
        Ok(())
    }

    fn check_listener(
        &self,
        listener: &IngressListener,
        service: &str,
        is_written: bool,
    ) -> Result<(), InvalidEntry> {
        let chain = self.chain(service)?;
        let (expected, actual) = (&listener.protocol, &chain.protocol);
        // COMPAT: a service behind an ingress gateway's TCP listener may change its protocol to
        // HTTP, as long as the service has no router or splitter.
        let is_resolved = matches!(chain.nodes.get(&chain.start_node), Some(Node::Resolver { .. }));
        if expected == actual || !is_written && expected == TCP && is_resolved {
            return Ok(());
        }
        reject(format!(
            "service {service:?} has protocol {actual:?}, which does not match defined listener \
             protocol {expected:?}"
        ))
    }
}

/// Returns the names of the JWT providers that `entry` requires.
fn jwt_providers(entry: &ConfigEntry) -> Vec<&str> {
    if let ConfigEntry::ServiceIntentions(intentions) = entry {
        return intentions.jwt_provider_names().collect();
    }
    let providers = entry.gateway_jwt_requirements().into_iter().flat_map(|jwt| &jwt.providers);
    providers.map(|provider| provider.name.as_str()).collect()
}

/// Rejects a `feature` that needs HTTP if the protocol of `service` is not based on HTTP.
fn require_http(service: &str, protocol: &str, feature: &str) -> Result<(), InvalidEntry> {
    if is_http(protocol) {
        return Ok(());
    }
    reject(format!(
        "service {service:?} has protocol {protocol:?}, which is incompatible with {feature}; {}",
        http_advice(service)
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn write_checks_only_entries_that_reference_its_service() {
        let mut state = State::default();
        let mut route = |service: &str, target: &str| {
            let routes = json!([{"Destination": {"Service": target}}]);
            let entry = json!({"Kind": SERVICE_ROUTER, "Name": service, "Routes": routes});
            let entry = ConfigEntry::read(entry).unwrap();
            let command = Box::new(ConfigEntryCommand::Upsert { entry, expected: None });
            let index = state.index + 1;
            fsm::apply(
                &mut state,
                index,
                Command::ConfigEntry(command),
                &mut ChangedTopics::default(),
            );
        };
        (0..50).for_each(|number| route(&format!("other-{number}"), "elsewhere"));
        for (service, target) in [("db", "x"), ("moved", "db"), ("web", "DB"), ("moved", "x")] {
            route(service, target);
        }
        let restored = State::from_snapshot(&state.to_snapshot().unwrap()).unwrap();
        for entries in [&state.config_entries, &restored.config_entries] {
            let checked = |kind, name| -> Vec<String> {
                let changed = EntryChange { kind, name, entries, declares_http: &|_| false };
                changed
                    .affected_entries(SERVICE_ROUTER)
                    .iter()
                    .map(|it| it.name().to_owned())
                    .collect()
            };
            assert_eq!(checked(SERVICE_DEFAULTS, "db"), ["db", "web"]);
            assert_eq!(checked(SERVICE_INTENTIONS, "db"), [""; 0]);
            assert_eq!(checked(PROXY_DEFAULTS, "global").len(), 53);
        }
    }
}
