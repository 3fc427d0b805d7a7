//! The stored form of the `service-intentions` entry.

use std::{cmp::Reverse, collections::BTreeMap, mem};

use serde::{Deserialize, Deserializer, Serialize};

use super::{IntentionPermission, JwtRequirement};
use crate::{namespace::Pattern, peer_name, types::is_default};

/// The decision for a matching connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntentionAction {
    /// New connections are denied, and open connections are closed.
    #[default]
    Deny,
    /// Connections are allowed.
    Allow,
}

impl IntentionAction {
    /// Returns the action's name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Allow => "allow",
        }
    }
}

/// One source of a `service-intentions` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceIntention {
    /// Service name, `*.NAMESPACE` or `*`, in lower case once it is stored. A source in a peer has
    /// the form of [`peer_name::join`].
    pub name: String,
    /// Set only by [`ServiceIntentions::to_written_form`]. Reading an entry moves it into `name`, so
    /// that no reader takes a peer's service for a local one.
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
    /// Whether to allow or deny connections. `None` if the source has L7 `permissions` instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<IntentionAction>,
    /// L7 permissions. A source that has any is denied if the destination's protocol is TCP.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permissions: Vec<IntentionPermission>,
    /// Priority among matching intentions, set by the server. The highest value wins, and then the
    /// narrowest source. It is 9 without wildcards, and 8 if only the source is a wildcard. It is 7
    /// if the destination is a namespace. For the destination `*`, it is 6, or 5 with a wildcard
    /// source.
    pub precedence: u32,
    /// Always `consul`.
    #[serde(rename = "Type")]
    pub source_type: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    /// The UUID of an intention created through the legacy endpoints, or empty.
    #[serde(rename = "LegacyID", skip_serializing_if = "is_default")]
    pub legacy_id: String,
    /// The meta of an intention created through the legacy endpoints.
    #[serde(skip_serializing_if = "is_default")]
    pub legacy_meta: BTreeMap<String, String>,
    /// Set only in stored entries, never in requests or responses.
    #[serde(skip_serializing_if = "is_default")]
    pub written: WrittenForm,
}

/// The order and letter case in which a client wrote an intention. Stored sources are sorted and in
/// lower case, but clients such as Terraform compare a response with their request.
///
/// INVARIANT: only responses use these fields. They never affect authorization.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WrittenForm {
    /// Orders the sources of one precedence. Sources with equal positions keep the stored order.
    #[serde(skip_serializing_if = "is_default")]
    pub position: u32,
    /// The source's name if it has upper-case letters, or else empty.
    #[serde(skip_serializing_if = "is_default")]
    pub source: String,
    /// The destination's name if it has upper-case letters, or else empty.
    #[serde(skip_serializing_if = "is_default")]
    pub destination: String,
}

impl WrittenForm {
    /// Records the letter case of two names. Wildcards always read back in lower case, because
    /// clients do not recognize `*.Prod` as one.
    pub fn new(source: &str, destination: &str) -> Self {
        let spelling = |name: &str| {
            let has_capitals = name.bytes().any(|byte| byte.is_ascii_uppercase());
            if has_capitals && !name.contains('*') { name.to_owned() } else { String::new() }
        };
        Self { position: 0, source: spelling(source), destination: spelling(destination) }
    }
}

impl SourceIntention {
    /// Returns the source's name in the letter case of the request.
    pub fn written_name(&self) -> &str {
        if self.written.source.is_empty() { &self.name } else { &self.written.source }
    }

    /// Returns the precedence for responses. The stored one ignores the wildcard of a peer, because
    /// servers of all versions must compute the same value.
    pub fn shown_precedence(&self) -> u32 {
        let (peer, pattern) = peer_name::split(&self.name);
        match self.precedence {
            9 | 6 if !peer.is_empty() && Pattern::parse(pattern).is_wildcard() => {
                self.precedence - 1
            }
            stored => stored,
        }
    }

    /// Returns the key by which responses sort the sources of an entry.
    pub fn response_order(&self) -> (Reverse<u32>, u32) {
        (Reverse(self.precedence), self.written.position)
    }
}

/// The `service-intentions` config entry: all sources of one destination.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIntentions {
    /// The destination: a service name, `*.NAMESPACE` or `*`, in lower case once it is stored.
    pub name: String,
    /// Sources, highest precedence first.
    #[serde(deserialize_with = "read_sources")]
    pub sources: Vec<SourceIntention>,
    /// The JWT that every allowed request from the sources must carry.
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtRequirement>,
    /// User-defined key/value pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: BTreeMap<String, String>,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

fn read_sources<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<SourceIntention>, D::Error> {
    let mut sources = Vec::<SourceIntention>::deserialize(input)?;
    for source in sources.iter_mut().filter(|it| !it.peer.is_empty()) {
        source.name = peer_name::join(&mem::take(&mut source.peer), &source.name).into_owned();
    }
    Ok(sources)
}

impl ServiceIntentions {
    /// Records the order and letter case of a request in [`SourceIntention::written`], and then
    /// converts the names to lower case.
    pub fn record_written_form(&mut self) {
        for (position, source) in (0..).zip(&mut self.sources) {
            source.written = WrittenForm { position, ..WrittenForm::new(&source.name, &self.name) };
        }
        self.fold_names();
    }

    /// Converts a stored entry to a response, with the order and letter case of the request.
    pub fn to_written_form(&self) -> Self {
        let mut entry = self.clone();
        entry.sources.sort_by_key(SourceIntention::response_order);
        if let Some(first) = entry.sources.first()
            && !first.written.destination.is_empty()
        {
            entry.name.clone_from(&first.written.destination);
        }
        for source in &mut entry.sources {
            let written = mem::take(&mut source.written);
            if !written.source.is_empty() {
                source.name = written.source;
            }
            source.precedence = source.shown_precedence();
            let (peer, name) = peer_name::split(&source.name);
            if !peer.is_empty() {
                (source.peer, source.name) = (peer.to_owned(), name.to_owned());
            }
        }
        entry.sources.sort_by_key(|source| Reverse(source.precedence));
        entry
    }

    /// Converts the destination and source names to ASCII lower case, in which they are stored and
    /// compared. See [`fold`](crate::names::fold).
    pub fn fold_names(&mut self) {
        self.name.make_ascii_lowercase();
        self.sources.iter_mut().for_each(|source| source.name.make_ascii_lowercase());
    }

    /// Returns the names of the JWT providers that the entry and its permissions require. A name
    /// can occur more than once.
    pub fn jwt_provider_names(&self) -> impl Iterator<Item = &str> {
        let permissions = self.sources.iter().flat_map(|source| &source.permissions);
        let of_permissions = permissions.filter_map(|permission| match permission {
            IntentionPermission::Parsed(permission) => permission.jwt.as_ref(),
            IntentionPermission::Unparsed(_) => None,
        });
        let requirements = self.jwt.iter().chain(of_permissions);
        requirements.flat_map(|jwt| &jwt.providers).map(|provider| provider.name.as_str())
    }
}
