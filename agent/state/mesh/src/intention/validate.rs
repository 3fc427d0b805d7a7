//! Validation of a `service-intentions` entry before it is proposed.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    contract::SOURCE_TYPE_CONSUL,
    names::fold,
    namespace::Pattern,
    peer_name,
    types::{
        intention::{ServiceIntentions, SourceIntention},
        peering::is_peer_name,
    },
};

/// Maximum length of a description or a meta value.
const MAX_TEXT_BYTES: usize = 512;
const MAX_META_PAIRS: usize = 64;
const MAX_META_KEY_BYTES: usize = 128;

/// Error returned by [`validate`]. The messages are Consul's, and the HTTP API returns them as is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant is its documentation")]
pub enum InvalidIntention {
    #[error("Name is required")]
    Name,
    #[error("Name: wildcard character '*' cannot be used with partial values")]
    PartialWildcard,
    #[error("At least one source is required")]
    NoSources,
    #[error("Sources[{0}].Name is required")]
    SourceName(usize),
    #[error("Sources[{0}].Name: wildcard character '*' cannot be used with partial values")]
    SourcePartialWildcard(usize),
    #[error("Sources[{0}].Peer {1:?} must be the name of one peer, in lower case")]
    SourcePeer(usize, String),
    #[error(
        "Sources[{0}].Name {1:?} is not a service: write a peer's service as peer:PEER/SERVICE"
    )]
    SourcePeerForm(usize, String),
    #[error("Sources[{0}].Type must be set to 'consul'")]
    SourceType(usize),
    #[error("Sources[{0}].Description exceeds maximum length {MAX_TEXT_BYTES}")]
    Description(usize),
    #[error("Sources[{0}].Action must be set to 'allow' or 'deny'")]
    ActionMissing(usize),
    #[error("Sources[{0}].Action must be omitted if Permissions are specified")]
    ActionWithPermissions(usize),
    #[error(
        "Sources[{0}].Permissions cannot be specified on intentions with wildcarded destinations"
    )]
    PermissionsOnWildcard(usize),
    #[error(
        "JWT cannot be specified on intentions with wildcarded destinations, because TCP services \
         cannot verify tokens; set it for each destination"
    )]
    JwtOnWildcard,
    #[error("Sources[{0}] defines {1:?} more than once")]
    SourceTwice(usize, String),
    #[error("Sources[{0}].LegacyID {1:?} belongs to another intention; omit it")]
    IdTaken(usize, String),
    #[error(
        "invalid Meta: Node metadata cannot contain more than {MAX_META_PAIRS} key/value pairs"
    )]
    MetaPairs,
    #[error("invalid Meta: Key cannot be blank")]
    MetaKeyBlank,
    #[error("invalid Meta: Key is too long (limit: {MAX_META_KEY_BYTES} characters)")]
    MetaKey,
    #[error("invalid Meta: Value is too long (limit: {MAX_TEXT_BYTES} characters)")]
    MetaValue,
}

impl InvalidIntention {
    /// Returns the message with the field names of the `/v1/connect/intentions` endpoints.
    pub fn flat(&self) -> String {
        let text = self.to_string();
        match self {
            Self::Name => "DestinationName must be set".to_owned(),
            Self::SourceName(_) => "SourceName must be set".to_owned(),
            Self::PartialWildcard => format!("Destination{text}"),
            _ => text
                .replace("Sources[0].Name", "SourceName")
                .replace("Sources[0].Peer", "SourcePeer")
                .replace("Sources[0].Type", "SourceType")
                .replace("Sources[0].LegacyID", "ID")
                .replace("Sources[0].", ""),
        }
    }
}

/// Checks an entry that a client wants to write.
///
/// # Errors
/// Returns the first problem found.
pub fn validate(entry: &ServiceIntentions) -> Result<(), InvalidIntention> {
    if entry.name.is_empty() {
        return Err(InvalidIntention::Name);
    }
    if has_partial_wildcard(&entry.name) {
        return Err(InvalidIntention::PartialWildcard);
    }
    if entry.sources.is_empty() {
        return Err(InvalidIntention::NoSources);
    }
    let is_wildcard = Pattern::parse(&entry.name).is_wildcard();
    if is_wildcard && entry.jwt.is_some() {
        return Err(InvalidIntention::JwtOnWildcard);
    }
    let (mut seen, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for (index, source) in entry.sources.iter().enumerate() {
        validate_source(index, source, is_wildcard)?;
        if !seen.insert(fold(&source.name)) {
            return Err(InvalidIntention::SourceTwice(index, source.name.clone()));
        }
        if !source.legacy_id.is_empty() && !ids.insert(&source.legacy_id) {
            return Err(InvalidIntention::IdTaken(index, source.legacy_id.clone()));
        }
    }
    validate_meta(&entry.meta)?;
    entry.sources.iter().try_for_each(|source| validate_meta(&source.legacy_meta))
}

fn validate_meta(meta: &BTreeMap<String, String>) -> Result<(), InvalidIntention> {
    if meta.len() > MAX_META_PAIRS {
        return Err(InvalidIntention::MetaPairs);
    }
    for (key, value) in meta {
        match (key.len(), value.len()) {
            (0, _) => return Err(InvalidIntention::MetaKeyBlank),
            (key, _) if key > MAX_META_KEY_BYTES => return Err(InvalidIntention::MetaKey),
            (_, value) if value > MAX_TEXT_BYTES => return Err(InvalidIntention::MetaValue),
            _ => {}
        }
    }
    Ok(())
}

fn validate_source(
    index: usize,
    source: &SourceIntention,
    any_destination: bool,
) -> Result<(), InvalidIntention> {
    let (peer, name) = peer_name::split(source.written_name());
    if name.is_empty() {
        return Err(InvalidIntention::SourceName(index));
    }
    if !peer.is_empty() && !is_peer_name(peer) {
        return Err(InvalidIntention::SourcePeer(index, peer.to_owned()));
    }
    if fold(name).split('@').any(|part| peer_name::of_location(part).is_some()) {
        return Err(InvalidIntention::SourcePeerForm(index, name.to_owned()));
    }
    if has_partial_wildcard(name) {
        return Err(InvalidIntention::SourcePartialWildcard(index));
    }
    if !matches!(source.source_type.as_str(), "" | SOURCE_TYPE_CONSUL) {
        return Err(InvalidIntention::SourceType(index));
    }
    if source.description.len() > MAX_TEXT_BYTES {
        return Err(InvalidIntention::Description(index));
    }
    match (source.action.is_some(), !source.permissions.is_empty()) {
        (false, false) => Err(InvalidIntention::ActionMissing(index)),
        (true, true) => Err(InvalidIntention::ActionWithPermissions(index)),
        (false, true) if any_destination => Err(InvalidIntention::PermissionsOnWildcard(index)),
        _ => Ok(()),
    }
}

fn has_partial_wildcard(name: &str) -> bool {
    !Pattern::parse(name).is_wildcard() && name.contains('*')
}
