//! Parses a JSON Web Key Set (RFC 7517), and verifies signatures with its keys.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde_json::Value;

use super::token::{Token, TokenError};

/// Maximum number of keys that are tried for one token. A token without a key ID fits many keys.
const MAX_KEYS_PER_TOKEN: usize = 16;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// First byte of an uncompressed point on an elliptic curve.
const UNCOMPRESSED_POINT_TAG: u8 = 4;

pub(super) struct KeySet(Vec<VerificationKey>);

struct VerificationKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the key set names one.
    algorithm: Option<Algorithm>,
    material: DecodingKey,
}

#[derive(Deserialize)]
struct KeySetDocument {
    /// Each key is decoded separately, so that an unsupported key does not invalidate the others.
    keys: Vec<Value>,
}

#[derive(Deserialize)]
struct KeyDocument {
    kid: Option<String>,
    alg: Option<Algorithm>,
    #[serde(flatten)]
    parameters: KeyParameters,
}

#[derive(Deserialize)]
#[serde(tag = "kty")]
enum KeyParameters {
    #[serde(rename = "RSA")]
    Rsa { n: String, e: String },
    #[serde(rename = "EC")]
    EllipticCurve { crv: String, x: String, y: String },
    #[serde(rename = "OKP")]
    Edwards { crv: String, x: String },
    #[serde(rename = "oct")]
    Secret { k: String },
}

impl KeySet {
    /// Parses a key set, and logs how many of its keys are unusable. `provider` is for that log.
    pub(super) fn parse(provider: &str, document: &[u8]) -> Result<Self, &'static str> {
        let document = document.strip_prefix(BYTE_ORDER_MARK).unwrap_or(document);
        // The parser's own error is dropped, because it can quote a secret key.
        let mut entries = serde_json::from_slice::<KeySetDocument>(document)
            .map_err(|_| "the key set is not a JSON object with a list of \"keys\"")?
            .keys;
        entries.retain(|entry| entry.get("use").and_then(Value::as_str) != Some("enc"));
        let total = entries.len();
        let keys: Vec<_> = entries.into_iter().filter_map(VerificationKey::parse).collect();
        if keys.len() < total {
            tracing::warn!(
                provider,
                skipped = total - keys.len(),
                usable = keys.len(),
                "skipped malformed or unsupported JWT keys; supported are RSA, P-256, P-384, \
                 Ed25519 and HMAC"
            );
        }
        Ok(Self(keys))
    }

    pub(super) fn has_key(&self, key_id: Option<&str>) -> bool {
        self.0.iter().any(|key| key.matches_id(key_id))
    }

    pub(super) fn verify_signature(&self, token: &Token) -> Result<(), TokenError> {
        let fits = |key: &&VerificationKey| {
            // The family check keeps a public key from being used as an HMAC secret.
            key.material.family() == token.algorithm.family()
                && key.algorithm.is_none_or(|algorithm| algorithm == token.algorithm)
                && key.matches_id(token.key_id())
        };
        let (signature, message) = (token.signature.as_str(), token.signed_text.as_bytes());
        let mut error = TokenError::NoMatchingKey;
        for key in self.0.iter().filter(fits).take(MAX_KEYS_PER_TOKEN) {
            match jsonwebtoken::crypto::verify(signature, message, &key.material, token.algorithm) {
                Ok(true) => return Ok(()),
                Ok(false) | Err(_) => error = TokenError::Signature,
            }
        }
        Err(error)
    }
}

impl VerificationKey {
    fn parse(entry: Value) -> Option<Self> {
        let KeyDocument { kid, alg, parameters } = serde_json::from_value(entry).ok()?;
        let material = match parameters {
            KeyParameters::Rsa { n, e } => {
                DecodingKey::from_rsa_raw_components(&decode_integer(&n)?, &decode_integer(&e)?)
            }
            KeyParameters::EllipticCurve { crv, x, y } => {
                DecodingKey::from_ec_der(&decode_point(&crv, [&x, &y])?)
            }
            KeyParameters::Edwards { crv, x } if crv == "Ed25519" => {
                DecodingKey::from_ed_der(&decode_base64(&x)?)
            }
            KeyParameters::Edwards { .. } => return None,
            KeyParameters::Secret { k } => DecodingKey::from_secret(&decode_base64(&k)?).ok()?,
        };
        Some(Self { id: kid.filter(|id| !id.is_empty()), algorithm: alg, material })
    }

    /// IDs are compared only if both the key and the token have one.
    fn matches_id(&self, key_id: Option<&str>) -> bool {
        self.id.as_deref().zip(key_id).is_none_or(|(own, wanted)| own == wanted)
    }
}

/// Decodes base64url. Also accepts padding and standard base64, which some providers publish.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    BASE64_URL_SAFE_NO_PAD.decode(text).ok()
}

/// Decodes a big-endian integer, and removes its leading zeros.
fn decode_integer(text: &str) -> Option<Vec<u8>> {
    Some(decode_base64(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn decode_point(curve: &str, coordinates: [&String; 2]) -> Option<Vec<u8>> {
    let coordinate_bytes: usize = match curve {
        "P-256" => 32,
        "P-384" => 48,
        _ => return None,
    };
    let mut point = vec![UNCOMPRESSED_POINT_TAG];
    for coordinate in coordinates {
        let coordinate = decode_integer(coordinate)?;
        point.extend(std::iter::repeat_n(0, coordinate_bytes.checked_sub(coordinate.len())?));
        point.extend(coordinate);
    }
    Some(point)
}
