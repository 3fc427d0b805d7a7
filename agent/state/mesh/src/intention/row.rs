//! One intention, borrowed from its `service-intentions` entry.
//!
//! When intentions are listed individually, each intention repeats the metadata of its config
//! entry. An entry may have thousands of intentions, so a list of owned [`Intention`]s could be a
//! thousand times the size of the entry.

use std::collections::BTreeMap;

use lictor_api::{
    names::fold,
    namespace::{self, Pattern},
    peer_name,
    types::{
        config_entry::{IntentionPermission, JwtRequirement},
        intention::{Intention, IntentionAction, ServiceIntentions, SourceIntention},
    },
};
use serde::{Serialize, Serializer};

/// One intention, borrowed from a `service-intentions` entry. Serializes exactly like an owned
/// [`Intention`].
#[derive(Debug, Clone, Copy)]
pub struct IntentionRef<'a> {
    /// The `service-intentions` entry of the destination service.
    pub entry: &'a ServiceIntentions,
    /// The element of `entry.sources` that defines this intention.
    pub source: &'a SourceIntention,
}

/// The fields of [`Intention`], borrowed.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct BorrowedIntentionFields<'a> {
    #[serde(rename = "ID", skip_serializing_if = "str::is_empty")]
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(rename = "SourceNS")]
    source_ns: &'a str,
    source_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    source_peer: &'a str,
    #[serde(rename = "DestinationNS")]
    destination_ns: &'a str,
    destination_name: &'a str,
    source_type: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<IntentionAction>,
    #[serde(skip_serializing_if = "<[IntentionPermission]>::is_empty")]
    permissions: &'a [IntentionPermission],
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    jwt: Option<&'a JwtRequirement>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    meta: &'a BTreeMap<String, String>,
    precedence: u32,
    create_index: u64,
    modify_index: u64,
}

impl<'a> IntentionRef<'a> {
    pub(super) fn all(entry: &'a ServiceIntentions) -> impl Iterator<Item = Self> {
        entry.sources.iter().map(move |source| Self { entry, source })
    }

    /// Finds the intention for the source service `source` in a stored config entry, ignoring case.
    pub(crate) fn find(entry: &'a ServiceIntentions, source: &str) -> Option<Self> {
        let name = &*fold(source);
        // Stored sources are sorted by pattern.
        let wanted = Pattern::parse(name);
        let found = entry.sources.binary_search_by_key(&wanted, |row| Pattern::parse(&row.name));
        Some(Self { entry, source: &entry.sources[found.ok()?] })
    }

    /// Returns whether this intention allows a TCP connection. An intention with L7 permissions
    /// or a JWT requirement does not.
    pub fn allows(self) -> bool {
        self.source.action == Some(IntentionAction::Allow) && !self.inspects_requests()
    }

    /// Returns whether this intention can allow a TCP connection or an HTTP request.
    pub fn may_allow(self) -> bool {
        self.source.action == Some(IntentionAction::Allow) || !self.source.permissions.is_empty()
    }

    /// Returns whether this intention decides each HTTP request separately.
    pub fn inspects_requests(self) -> bool {
        !self.source.permissions.is_empty() || self.may_allow() && self.jwt().is_some()
    }

    /// Returns whether this intention has a JWT requirement or a permission that denies.
    pub(super) fn restricts_requests(self) -> bool {
        let rules = super::convert_request_rules(self, false);
        rules.is_some_and(|rules| rules.as_ref().map_or(true, super::restricts_requests))
    }

    /// Returns the JWT requirement of the config entry, unless it names no provider.
    fn jwt(self) -> Option<&'a JwtRequirement> {
        self.entry.jwt.as_ref().filter(|jwt| !jwt.providers.is_empty())
    }

    pub(crate) fn to_intention(self) -> Intention {
        let fields = self.fields();
        Intention {
            id: fields.id.to_owned(),
            description: fields.description.to_owned(),
            source_ns: fields.source_ns.to_owned(),
            source_name: fields.source_name.to_owned(),
            source_peer: fields.source_peer.to_owned(),
            destination_ns: fields.destination_ns.to_owned(),
            destination_name: fields.destination_name.to_owned(),
            source_type: fields.source_type.to_owned(),
            action: fields.action,
            permissions: fields.permissions.to_vec(),
            jwt: fields.jwt.cloned(),
            meta: fields.meta.clone(),
            precedence: fields.precedence,
            create_index: fields.create_index,
            modify_index: fields.modify_index,
        }
    }

    fn fields(self) -> BorrowedIntentionFields<'a> {
        let Self { entry, source } = self;
        let destination = &source.written.destination;
        let (source_peer, source_name) = peer_name::split(source.written_name());
        BorrowedIntentionFields {
            id: &source.legacy_id,
            description: &source.description,
            source_ns: namespace::DEFAULT,
            source_name,
            source_peer,
            destination_ns: namespace::DEFAULT,
            destination_name: if destination.is_empty() { &entry.name } else { destination },
            source_type: &source.source_type,
            action: source.action,
            permissions: &source.permissions,
            jwt: self.jwt(),
            meta: if source.legacy_meta.is_empty() { &entry.meta } else { &source.legacy_meta },
            precedence: source.shown_precedence(),
            create_index: entry.create_index,
            modify_index: entry.modify_index,
        }
    }
}

impl Serialize for IntentionRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.fields().serialize(serializer)
    }
}
