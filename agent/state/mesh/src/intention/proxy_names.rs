//! Extends the restrictions of a source to `NAME-sidecar-proxy`, because a service identity gets
//! certificates for both names. An intention for that name still decides by itself.
//!
//! The second name never inherits an allow, because another token may have only that name.

use std::sync::LazyLock;

use lictor_api::{
    contract::SIDECAR_PROXY_SUFFIX,
    names::fold,
    namespace::{self, Pattern, patterns_matching},
    peer_name,
    types::intention::{IntentionAction, ServiceIntentions, SourceIntention},
};
use lictor_core::state::ConfigEntries;

use super::IntentionRef;

/// Stands for the denial that follows from an intention with permissions.
static DENIAL: LazyLock<SourceIntention> = LazyLock::new(|| SourceIntention {
    name: format!("*{SIDECAR_PROXY_SUFFIX}"),
    action: Some(IntentionAction::Deny),
    ..SourceIntention::default()
});

/// Returns the second source that `intention` denies at `destination`, if any.
pub(crate) fn denied_proxy_name(
    entries: &ConfigEntries,
    destination: &str,
    intention: IntentionRef<'_>,
) -> Option<String> {
    let source = intention.source;
    let covers_both = matches!(
        Pattern::parse(peer_name::split(&source.name).1),
        Pattern::Any | Pattern::Namespace(namespace::DEFAULT)
    );
    if covers_both || source.action == Some(IntentionAction::Allow) {
        return None;
    }
    let name = format!("{}{SIDECAR_PROXY_SUFFIX}", source.name);
    let mut stored = patterns_matching(destination).filter_map(|it| entries.intentions_for(&it));
    stored.all(|entry| IntentionRef::find(entry, &name).is_none()).then_some(name)
}

/// Returns a deny if `pattern` is the [`denied_proxy_name`] of an intention in `entry`.
pub(super) fn find_denial<'a>(
    entries: &ConfigEntries,
    destination: &str,
    entry: &'a ServiceIntentions,
    pattern: &str,
) -> Option<IntentionRef<'a>> {
    let intention = IntentionRef::find(entry, fold(pattern).strip_suffix(SIDECAR_PROXY_SUFFIX)?)?;
    denied_proxy_name(entries, destination, intention)?;
    Some(if intention.may_allow() { IntentionRef { entry, source: &DENIAL } } else { intention })
}
