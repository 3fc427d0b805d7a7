//! The JSON Web Key Set (RFC 7517 section 5) in the `JWKS` field of a `jwt-provider` entry.
//!
//! INVARIANT: sidecars never receive a symmetric key. The owner of any service can name a provider
//! in an intention and read the sidecar's configuration, and could then sign tokens with that key.

use serde::Deserialize;
use serde_json::{Value, json};

const PUBLIC_KEY_TYPES: [&str; 3] = ["RSA", "EC", "OKP"];

#[derive(Default, Deserialize)]
pub struct InlineKeySet {
    /// Sidecars interpret the parameters of each key.
    keys: Vec<Value>,
}

impl InlineKeySet {
    /// Returns a set without keys if `json` is not a key set.
    pub fn parse(json: &[u8]) -> Self {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        serde_json::from_slice(json).unwrap_or_default()
    }

    pub(crate) fn has_symmetric_key(&self) -> bool {
        self.keys.iter().any(|key| key["kty"] == "oct")
    }

    pub(crate) fn public_keys(&self) -> impl Iterator<Item = &Value> {
        self.keys.iter().filter(|key| PUBLIC_KEY_TYPES.iter().any(|kind| key["kty"] == *kind))
    }

    /// Encodes a key set with only the public keys.
    pub fn to_public_json(&self) -> String {
        let keys: Vec<&Value> = self.public_keys().collect();
        json!({ "keys": keys }).to_string()
    }
}
