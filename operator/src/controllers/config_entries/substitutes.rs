//! Builds the entries that the operator stores while a change cannot be applied.
//!
//! Without a substitute, the previous entry or the default intention policy would stay in effect.
//! That could allow requests without a JWT or mTLS, or keep redirecting a service's traffic.
//!
//! INVARIANT: a substitute for intentions allows no request that the custom resource denies, except
//! by permissions that the servers already store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lictor_api::names::ANY;
use lictor_api::{
    names::fold,
    types::config_entry::{
        ConfigEntry, IntentionAction, IntentionPermission, JWT_PROVIDER, JwtRequirement,
        SERVICE_INTENTIONS, ServiceIntentions,
    },
};
use lictor_crds::merge;
use lictor_operator_base::config::Config;

use super::{
    conflict::Conflict,
    entry::{self, normal},
    objects::Object,
    plan::{Plan, StoredEntries},
};
use crate::servers::{Entry, Servers, ServersError};

/// The possible substitutes for one entry, in order of preference.
pub(super) struct Substitutes(Vec<ConfigEntry>);

impl Substitutes {
    pub(super) fn only(entry: ConfigEntry) -> Self {
        Self(vec![entry])
    }

    /// Returns the substitutes for intentions that the servers rejected. Returns `None` if they
    /// require no JWT.
    pub(super) fn for_rejected_write(entry: &Entry) -> Option<Self> {
        let intentions = entry.intentions()?;
        find_missing_provider(intentions, &BTreeSet::new())?;
        Some(Self::for_intentions(intentions, &BTreeSet::new()))
    }

    /// Returns the substitute for rejected intentions of several resources. It changes no
    /// permissions, so that one resource's invalid rule does not hold up the others' plain sources.
    pub(super) fn for_rejected_merge(entry: &Entry, stored: &StoredEntries) -> Option<Self> {
        let mut merged = entry.intentions()?.clone();
        let known = find_stored(stored, SERVICE_INTENTIONS, &entry::key(entry));
        let known = known.and_then(Entry::intentions);
        // The stored entry can have the sources of a resource that was just deleted.
        if !merge::is_merged(&merged) && !known.is_some_and(merge::is_merged) {
            return None;
        }
        let known = known.map_or(&[][..], |known| &known.sources);
        for source in merged.sources.iter_mut().filter(|source| !source.permissions.is_empty()) {
            let previous = known.iter().find(|known| known.name == source.name);
            source.permissions =
                previous.map(|known| known.permissions.clone()).unwrap_or_default();
            source.action = source.permissions.is_empty().then_some(IntentionAction::Deny);
        }
        Some(Self::only(ConfigEntry::ServiceIntentions(merged)))
    }

    /// Returns the substitute for an entry whose deletion the servers rejected. Any namespace can
    /// prevent that deletion with a route that needs a subset or the protocol.
    pub(super) fn for_rejected_removal(entry: &Entry) -> Option<Self> {
        let Entry::Config(mut entry) = entry.clone() else { return None };
        match &mut entry {
            ConfigEntry::ServiceResolver(resolver) => {
                resolver.redirect = None;
                resolver.failover.clear();
            }
            ConfigEntry::ServiceDefaults(it) if it.mutual_tls_mode == "permissive" => {
                it.mutual_tls_mode.clear()
            }
            ConfigEntry::ProxyDefaults(it) => it.mutual_tls_mode.clear(),
            _ => return None,
        }
        Some(Self(vec![entry]))
    }

    /// The second substitute has no L7 rule at all, so the servers accept it for any protocol.
    fn for_intentions(intentions: &ServiceIntentions, providers: &BTreeSet<String>) -> Self {
        let restricted = restrict_to_providers(intentions, providers);
        let mut l4_only = restrict_to_providers(intentions, &BTreeSet::new());
        for source in l4_only.sources.iter_mut().filter(|source| !source.permissions.is_empty()) {
            (source.action, source.permissions) = (Some(IntentionAction::Deny), Vec::new());
        }
        Self(vec![
            ConfigEntry::ServiceIntentions(restricted),
            ConfigEntry::ServiceIntentions(l4_only),
        ])
    }

    /// Writes the first substitute that the servers accept, unless they already store it.
    pub(super) async fn store(
        self,
        servers: &impl Servers,
        stored: &StoredEntries,
    ) -> Result<(), ServersError> {
        let mut result = Ok(());
        for substitute in self.0 {
            let kind = substitute.kind().to_owned();
            let substitute = Entry::Config(substitute);
            let known = find_stored(stored, &kind, &entry::key(&substitute));
            if known.is_some_and(|known| normal(known) == normal(&substitute)) {
                return Ok(());
            }
            result = servers.put_entry(&substitute).await;
            if !result.as_ref().is_err_and(ServersError::is_content_rejection) {
                break;
            }
        }
        result
    }
}

/// Marks the ServiceIntentions objects in `plan` as refused if they require a JWT provider that
/// will not exist once the plan is applied. Returns the substitutes for their entries.
///
/// The servers delete a provider only if no intentions name it, so the substitutes must be stored
/// before the plan is applied.
pub(super) fn refuse_intentions_without_provider(
    plan: &mut Plan,
    stored: &StoredEntries,
    config: &Config,
) -> Vec<Substitutes> {
    let providers = planned_providers(plan, stored);
    let mut substitutes = Vec::new();
    let mut check = |object: &Arc<Object>, entry: &Entry| {
        let Some(intentions) = entry.intentions() else { return true };
        let Some(provider) = find_missing_provider(intentions, &providers) else { return true };
        let (provider, release) = (provider.to_owned(), config.namespace.clone());
        plan.refused.push((Arc::clone(object), Conflict::MissingJwtProvider { provider, release }));
        substitutes.push(Substitutes::for_intentions(intentions, &providers));
        false
    };
    plan.writes.retain(|(object, entry)| check(object, entry));
    let intentions = stored.get(SERVICE_INTENTIONS).into_iter().flatten();
    let intentions: BTreeMap<String, &Entry> =
        intentions.map(|found| (entry::key(found), found)).collect();
    plan.synced.retain(|object| {
        object.kind.entry != SERVICE_INTENTIONS
            || intentions.get(&entry::name(object)).is_none_or(|found| check(object, found))
    });
    substitutes
}

/// Returns the lowercase names of the JWT providers that exist once `plan` is applied.
fn planned_providers(plan: &Plan, stored: &StoredEntries) -> BTreeSet<String> {
    let written = plan.writes.iter().map(|(_, entry)| entry);
    let all = stored.get(JWT_PROVIDER).into_iter().flatten().chain(written);
    let mut providers: BTreeSet<String> = all.filter_map(provider_name).collect();
    for removed in plan.removals.iter().filter_map(provider_name) {
        providers.remove(&removed);
    }
    providers
}

fn provider_name(entry: &Entry) -> Option<String> {
    matches!(entry, Entry::Config(config) if config.kind() == JWT_PROVIDER)
        .then(|| entry::key(entry))
}

fn find_stored<'a>(stored: &'a StoredEntries, kind: &str, key: &str) -> Option<&'a Entry> {
    stored.get(kind)?.iter().find(|found| entry::key(found) == key)
}

/// Returns a provider that `intentions` require and that is not one of `providers`.
///
/// Ignores the destination `*`. The servers never accept a JWT requirement for it, and a substitute
/// would deny traffic in the whole mesh.
fn find_missing_provider<'a>(
    intentions: &'a ServiceIntentions,
    providers: &BTreeSet<String>,
) -> Option<&'a str> {
    let missing = intentions.jwt_provider_names().find(|name| !providers.contains(&*fold(name)));
    missing.filter(|_| intentions.name != ANY)
}

/// Removes all other providers from the JWT requirements of `intentions`. Denies each source that
/// has a requirement without any remaining provider.
fn restrict_to_providers(
    intentions: &ServiceIntentions,
    providers: &BTreeSet<String>,
) -> ServiceIntentions {
    let mut restricted = intentions.clone();
    let denies_all = !retain_providers(&mut restricted.jwt, providers);
    for source in &mut restricted.sources {
        let mut is_denied = denies_all;
        for permission in &mut source.permissions {
            if let IntentionPermission::Parsed(permission) = permission {
                is_denied |= !retain_providers(&mut permission.jwt, providers);
            }
        }
        if is_denied {
            (source.action, source.permissions) = (Some(IntentionAction::Deny), Vec::new());
        }
    }
    restricted
}

/// Removes all other providers from a requirement, and removes a requirement that is then empty.
/// Returns false if the requirement has lost its last provider.
fn retain_providers(
    requirement: &mut Option<JwtRequirement>,
    providers: &BTreeSet<String>,
) -> bool {
    let Some(mut jwt) = requirement.take().filter(|jwt| !jwt.providers.is_empty()) else {
        return true;
    };
    jwt.providers.retain(|provider| providers.contains(&*fold(&provider.name)));
    *requirement = (!jwt.providers.is_empty()).then_some(jwt);
    requirement.is_some()
}
