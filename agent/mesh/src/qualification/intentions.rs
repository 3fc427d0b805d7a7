//! Checks that intentions keep their effect if a namespace is converted to qualified names.

use lictor_api::{
    contract::{META_K8S_PINNED_SOURCES, META_K8S_RESOURCE},
    namespace::{Pattern, namespace_of, patterns_matching, qualify, wildcard},
    types::intention::{IntentionAction, ServiceIntentions},
};
use lictor_core::state::State;

use super::error::QualificationError;
use crate::intention::{self, IntentionRef};

/// After a conversion, the namespace's resources would protect its own names instead of the mesh.
pub(super) fn check_not_administrative(
    state: &State,
    namespace: &str,
) -> Result<(), QualificationError> {
    let is_foreign = |name: &str| {
        Pattern::parse(name).is_wildcard()
            || state.claims.owner(name).is_some_and(|it| it != namespace)
    };
    let mut own =
        state.config_entries.intentions().filter(|entry| is_resource_in(entry, namespace));
    own.find(|entry| is_foreign(&entry.name)).map_or(Ok(()), |entry| {
        let (namespace, destination) = (namespace.to_owned(), entry.name.clone());
        Err(QualificationError::Administrative { namespace, destination })
    })
}

/// Checks that the namespace's resources restrict no other namespace's service by a short name, and
/// that a source `*` does not become narrower.
pub(super) fn check_own_sources(state: &State, namespace: &str) -> Result<(), QualificationError> {
    let own = state.config_entries.intentions().filter(|entry| is_resource_in(entry, namespace));
    let changes = |IntentionRef { entry, source }: &IntentionRef<'_>| {
        let pinned = entry.meta.get(META_K8S_PINNED_SOURCES);
        let is_safe = match Pattern::parse(&source.name) {
            Pattern::Any => false,
            Pattern::Namespace(_) => true,
            Pattern::Service(name) => {
                source.action == Some(IntentionAction::Allow)
                    || name.contains('.')
                    || state.claims.owner(name) == Some(namespace)
            }
        };
        !is_safe && !pinned.is_some_and(|names| names.split(',').any(|name| name == source.name))
    };
    intention::list(own).into_iter().find(changes).map_or(Ok(()), |it| {
        let (source_name, destination) = (it.source.name.clone(), it.entry.name.clone());
        Err(QualificationError::SourceChanges { source_name, destination })
    })
}

/// Checks that each intention that restricts `service` has a counterpart for its qualified name.
pub(super) fn check_counterparts(
    state: &State,
    namespace: &str,
    service: &str,
) -> Result<(), QualificationError> {
    let lapsing = lapsing_as_source(state, namespace, service)
        .or_else(|| lapsing_as_destination(state, namespace, service));
    lapsing.map_or(Ok(()), |IntentionRef { entry, source }| {
        let (source_name, destination) = (source.name.clone(), entry.name.clone());
        let [renamed, ..] = successors(namespace, service);
        Err(QualificationError::IntentionLapses { source_name, destination, renamed })
    })
}

fn lapsing_as_source<'a>(
    state: &'a State,
    namespace: &str,
    service: &str,
) -> Option<IntentionRef<'a>> {
    let (old, new) = (predecessors(service), successors(namespace, service));
    state.config_entries.intentions().find_map(|entry| {
        let row = old.iter().find_map(|name| IntentionRef::find(entry, name))?;
        let is_rewritten = row.source.name == service && is_resource_in(entry, namespace);
        let has_counterpart = new.iter().any(|name| IntentionRef::find(entry, name).is_some());
        (!row.allows() && !is_rewritten && !has_counterpart).then_some(row)
    })
}

fn lapsing_as_destination<'a>(
    state: &'a State,
    namespace: &str,
    service: &str,
) -> Option<IntentionRef<'a>> {
    let entry_for = |name: &String| state.config_entries.intentions_for(name);
    let new = Vec::from_iter(successors(namespace, service).iter().filter_map(entry_for));
    let has_counterpart = |old_source: &str| {
        let is_renamed = state.claims.owner(old_source) == Some(namespace);
        let [renamed, ..] = successors(namespace, old_source);
        let source = if is_renamed { &renamed } else { old_source };
        let deciding = new.iter().find_map(|entry| {
            patterns_matching(source).find_map(|name| IntentionRef::find(entry, &name))
        });
        // An allow for the same source is deliberate. A broader one may be an oversight.
        deciding.is_some_and(|row| row.source.name == source || !row.allows())
    };
    let old = predecessors(service);
    let old = old.iter().filter_map(entry_for).filter(|entry| !is_resource_in(entry, namespace));
    intention::list(old).into_iter().find(|row| !row.allows() && !has_counterpart(&row.source.name))
}

/// Returns the patterns that stop matching `service` after the conversion, narrowest first.
fn predecessors(service: &str) -> [String; 2] {
    [service.to_owned(), wildcard(namespace_of(service))]
}

/// Returns the patterns that can match `service` after the conversion, the likeliest name first.
fn successors(namespace: &str, service: &str) -> [String; 3] {
    let short = service.strip_suffix(&format!("-{namespace}")).unwrap_or(service);
    [qualify(short, namespace).into(), qualify(service, namespace).into(), wildcard(namespace)]
}

/// The operator rewrites the entries of a namespace's own resources with the new names.
fn is_resource_in(entry: &ServiceIntentions, namespace: &str) -> bool {
    let resource = entry.meta.get(META_K8S_RESOURCE).and_then(|it| it.split_once('/'));
    resource.is_some_and(|(found, _)| found == namespace)
}
