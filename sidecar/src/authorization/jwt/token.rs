//! Parses a JWT (RFC 7519) and checks its claims. Parsing does not verify the signature.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http::HeaderValue;
use jsonwebtoken::Algorithm;
use lictor_api::mesh::v1;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Map, Value};

const MAX_TOKEN_BYTES: usize = 32 * 1024;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the request has no token")]
    Missing,
    #[error("the request has too many tokens")]
    TooMany,
    #[error("the token is larger than {MAX_TOKEN_BYTES} bytes")]
    TooLarge,
    #[error("the token is malformed")]
    Malformed,
    #[error("the token's algorithm or a critical extension is not supported")]
    Unsupported,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token has another issuer")]
    OtherIssuer,
    #[error("the token has another audience")]
    OtherAudience,
    #[error("the token's claim {0:?} does not have the required value")]
    Claim(String),
    #[error("the key set is unavailable: {0}")]
    NoKeySet(String),
    #[error("no key matches the token's key ID and algorithm")]
    NoMatchingKey,
    #[error("the token's signature is invalid")]
    Signature,
}

pub(super) struct Token {
    pub(super) algorithm: Algorithm,
    key_id: Option<String>,
    /// The header and the payload, as they were signed.
    pub(super) signed_text: String,
    pub(super) signature: String,
    /// Untyped, because an intention can require any claim.
    claims: Map<String, Value>,
}

#[derive(Deserialize)]
struct TokenHeader {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

impl Token {
    pub(super) fn parse(text: &str) -> Result<Self, TokenError> {
        if text.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLarge);
        }
        let (signed_text, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = signed_text.split_once('.').ok_or(TokenError::Malformed)?;
        let header: TokenHeader = decode_segment(header)?;
        if header.crit.is_some() {
            return Err(TokenError::Unsupported);
        }
        Ok(Self {
            // `Algorithm` has no variant for `none`.
            algorithm: header.alg.parse().map_err(|_| TokenError::Unsupported)?,
            key_id: header.kid.filter(|id| !id.is_empty()),
            signed_text: signed_text.to_owned(),
            signature: signature.to_owned(),
            claims: decode_segment(payload)?,
        })
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.key_id.as_deref()
    }

    /// Checks `exp`, `nbf`, `iss` and `aud`. `now` is the time since the Unix epoch.
    pub(super) fn check_registered_claims(
        &self,
        provider: &v1::JwtProvider,
        now: Duration,
    ) -> Result<(), TokenError> {
        let (now, skew) = (now.as_secs_f64(), f64::from(provider.clock_skew_seconds));
        if self.time_claim("exp")?.is_some_and(|expiry| now >= expiry + skew) {
            return Err(TokenError::Expired);
        }
        if self.time_claim("nbf")?.is_some_and(|start| now + skew < start) {
            return Err(TokenError::NotYetValid);
        }
        let issuer = self.claims.get("iss").and_then(Value::as_str);
        if !provider.issuer.is_empty() && issuer != Some(provider.issuer.as_str()) {
            return Err(TokenError::OtherIssuer);
        }
        let is_named = |audience: &String| claim_has_value(self.claims.get("aud"), audience);
        if !provider.audiences.is_empty() && !provider.audiences.iter().any(is_named) {
            return Err(TokenError::OtherAudience);
        }
        Ok(())
    }

    pub(super) fn check_required_claims(&self, claims: &[v1::JwtClaim]) -> Result<(), TokenError> {
        let is_unmet =
            |claim: &&v1::JwtClaim| !claim_has_value(self.claim_at(&claim.path), &claim.value);
        match claims.iter().find(is_unmet) {
            Some(claim) => Err(TokenError::Claim(claim.path.join("."))),
            None => Ok(()),
        }
    }

    /// Returns the payload in base64url.
    pub(super) fn payload_header(&self, is_padded: bool) -> Option<HeaderValue> {
        let (_, payload) = self.signed_text.split_once('.')?;
        let padding = if is_padded { payload.len().next_multiple_of(4) - payload.len() } else { 0 };
        HeaderValue::try_from(format!("{payload}{}", "=".repeat(padding))).ok()
    }

    fn time_claim(&self, name: &str) -> Result<Option<f64>, TokenError> {
        self.claims.get(name).map(|time| time.as_f64().ok_or(TokenError::Malformed)).transpose()
    }

    fn claim_at(&self, path: &[String]) -> Option<&Value> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(self.claims.get(first)?, |claim, key| claim.get(key))
    }
}

fn decode_segment<T: DeserializeOwned>(segment: &str) -> Result<T, TokenError> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(segment).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| TokenError::Malformed)
}

/// Returns whether a claim is the string `wanted`, or a list that contains it.
fn claim_has_value(claim: Option<&Value>, wanted: &str) -> bool {
    match claim {
        Some(Value::String(text)) => text == wanted,
        Some(Value::Array(items)) => items.iter().any(|item| item.as_str() == Some(wanted)),
        _ => false,
    }
}
