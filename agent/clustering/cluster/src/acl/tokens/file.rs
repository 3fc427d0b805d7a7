//! The file that holds the tokens set through the API.
//!
//! COMPAT: the name and the token fields are Consul's. Consul and lictor 0.5.0 write no digests.

use std::{fs, io, path::Path};

use lictor_api::wire;
use lictor_config::runtime::{AgentTokens, TokenPersistence};
use lictor_runtime::files::write_atomically;
use serde::{Deserialize, Serialize};

pub(super) const NAME: &str = "acl-tokens.json";

/// The content of the file.
#[derive(Clone, Default, Serialize)]
pub(super) struct TokenFile {
    #[serde(flatten)]
    pub(super) tokens: AgentTokens,
    /// The digests of the tokens that were configured when the file was written.
    pub(super) configured_sha256: Option<AgentTokens>,
}

/// The fields of the file besides the tokens.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Digests {
    configured_sha256: Option<AgentTokens>,
}

impl TokenFile {
    /// Reads the file. If it is unusable, logs a warning and returns no tokens. The agent can then
    /// still start, and the operator can set the tokens again.
    pub(super) fn read(path: &Path, persistence: TokenPersistence) -> Self {
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(target: "agent", ?path, %error, "unable to load persisted tokens; set them again");
                }
                return Self::default();
            }
        };
        // A decoding error can quote a secret, so it is not logged.
        let Some(file) = Self::decode(&bytes) else {
            tracing::warn!(target: "agent", ?path, "the file of persisted tokens is damaged; set the tokens again");
            return Self::default();
        };
        let is_own = file.configured_sha256.is_some() || has_own_field_order(&bytes);
        if !is_own && persistence != TokenPersistence::OwnAndConsul {
            tracing::warn!(target: "agent", ?path, "ignoring Consul's persisted tokens; set acl.enable_token_persistence to true to import them");
            return Self::default();
        }
        file
    }

    /// Replaces the file, and makes it readable only by its owner.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        write_atomically(path, &serde_json::to_vec(self)?)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let Digests { configured_sha256 } = wire::from_slice_lossy(bytes).ok()?;
        Some(Self { tokens: wire::from_slice_lossy(bytes).ok()?, configured_sha256 })
    }
}

/// Returns whether the fields are in lictor's order. lictor writes all of them, from `default` to
/// `replication`. Consul omits unset tokens, and writes `replication` first.
fn has_own_field_order(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    text.starts_with(r#"{"default":"#) && text.contains(r#","replication":"#)
}
