//! Verifies the JSON Web Tokens (JWTs) that intentions and the routes of gateways require.
//!
//! INVARIANT: no part of a token appears in an error or a log.
//!
//! INVARIANT: the application receives a provider's payload header only from this module, and never
//! from a client.

mod download;
mod key_source;
mod location;
#[cfg(test)]
mod tests;
mod token;
mod token_cache;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use http::{HeaderMap, HeaderName, request::Parts};
use lictor_api::{mesh::v1, names::fold};
use lictor_rules::Verdict;
use lictor_sidecar_base::outcome::{Class, Outcome};

use self::{
    key_source::KeySource,
    location::TokenLocations,
    token::{Token, TokenError},
    token_cache::TokenCache,
};
use super::connector::Connector;

/// COMPAT: log filters select this target.
const LOG_TARGET: &str = "lictor_sidecar::authorization::jwt";

/// The JWT providers that the intentions or the routes of a gateway refer to.
pub struct JwtProviders {
    /// Keyed by the name in normalized case.
    by_name: BTreeMap<String, Arc<Provider>>,
}

struct Provider {
    settings: v1::JwtProvider,
    locations: TokenLocations,
    payload_header: Option<HeaderName>,
    keys: Arc<KeySource>,
    verified: TokenCache,
}

impl JwtProviders {
    /// Takes unchanged providers and key sets from `previous`.
    pub fn new(
        providers: &[v1::JwtProvider],
        previous: Option<&Self>,
        connector: &Connector,
    ) -> Self {
        let compile = |settings: &v1::JwtProvider| {
            let name = fold(&settings.name).into_owned();
            let provider = match previous.and_then(|previous| previous.by_name.get(&name)) {
                Some(old) if old.settings == *settings => Arc::clone(old),
                Some(old) if old.settings.keys == settings.keys => {
                    Provider::new(settings, Arc::clone(&old.keys))
                }
                _ => Provider::new(settings, KeySource::new(settings, connector)),
            };
            (name, provider)
        };
        Self { by_name: providers.iter().map(compile).collect() }
    }

    /// Also removes spellings with `_` for `-`, which CGI-style frameworks treat as the same name.
    pub fn remove_payload_headers(&self, headers: &mut HeaderMap) {
        for name in self.by_name.values().filter_map(|provider| provider.payload_header.as_ref()) {
            let spellings = headers.keys().filter(|other| is_same_cgi_name(name, other));
            let spellings: Vec<HeaderName> = spellings.cloned().collect();
            for spelling in spellings {
                headers.remove(spelling);
            }
        }
    }

    /// Starts to load the prefetched key sets that are missing or expire within `margin`. Returns
    /// whether any provider uses prefetching.
    pub fn prefetch(&self, margin: Duration) -> bool {
        let mut is_prefetching = false;
        for provider in self.by_name.values().filter(|provider| provider.keys.is_prefetched()) {
            provider.keys.start_load_if_due(margin, false);
            is_prefetching = true;
        }
        is_prefetching
    }

    /// Checks all JWT requirements of `verdict`. See [`Self::verify_requirements`].
    pub(super) async fn verify_request(
        &self,
        verdict: Verdict<'_>,
        request: &mut Parts,
    ) -> Result<(), Outcome> {
        let requirements: Vec<_> = verdict.jwt.into_iter().flatten().collect();
        let refuse = |problems: &str| refusal_outcome(verdict.permission, problems);
        self.verify_requirements(&requirements, request, refuse).await
    }

    /// Checks all `requirements`. On success, removes the tokens that are not forwarded and adds the
    /// payload headers. Otherwise passes the problem with each provider to `refuse`.
    pub async fn verify_requirements(
        &self,
        requirements: &[&v1::JwtRequirement],
        request: &mut Parts,
        refuse: impl FnOnce(&str) -> Outcome,
    ) -> Result<(), Outcome> {
        let mut accepted = Vec::new();
        for requirement in requirements {
            match self.satisfy_requirement(requirement, request).await {
                Ok(provider_and_token) => accepted.push(provider_and_token),
                Err(problems) => return Err(refuse(&problems.join("; "))),
            }
        }
        // Several requirements can use the same token, so the request changes only after all checks.
        for (provider, _) in &accepted {
            let removed = provider.locations.remove_tokens(request);
            removed.map_err(|error| Outcome::because(Class::BadRequest, error))?;
        }
        for (provider, token) in &accepted {
            if let Some(name) = &provider.payload_header
                && let Some(payload) = token.payload_header(provider.settings.pad_payload_header)
            {
                request.headers.insert(name.clone(), payload);
            }
        }
        Ok(())
    }

    /// Returns the first provider that accepts the request, or the problem with each provider.
    async fn satisfy_requirement(
        &self,
        requirement: &v1::JwtRequirement,
        request: &Parts,
    ) -> Result<(&Provider, Arc<Token>), Vec<String>> {
        let mut problems = Vec::new();
        for wanted in &requirement.providers {
            let name = &wanted.name;
            let Some(provider) = self.by_name.get(&*fold(name)) else {
                problems.push(format!("provider {name:?} does not exist"));
                continue;
            };
            match provider.verify_tokens(&wanted.claims, request).await {
                Ok(token) => return Ok((&**provider, token)),
                Err(error) => problems.push(format!("provider {name:?}: {error}")),
            }
        }
        Err(problems)
    }
}

impl Provider {
    fn new(settings: &v1::JwtProvider, keys: Arc<KeySource>) -> Arc<Self> {
        let payload_header = HeaderName::from_bytes(settings.payload_header.as_bytes()).ok();
        if payload_header.is_none() && !settings.payload_header.is_empty() {
            tracing::warn!(
                target: LOG_TARGET,
                provider = %settings.name,
                header = %settings.payload_header,
                "the JWT payload is not forwarded, because the header name is invalid"
            );
        }
        Arc::new(Self {
            settings: settings.clone(),
            locations: TokenLocations::new(&settings.locations),
            payload_header,
            keys,
            verified: TokenCache::new(settings.cache_size),
        })
    }

    /// Verifies the tokens in this provider's locations, and returns the first. All of them must be
    /// valid, because the application may read any of them.
    async fn verify_tokens(
        &self,
        claims: &[v1::JwtClaim],
        request: &Parts,
    ) -> Result<Arc<Token>, TokenError> {
        let mut first = None;
        let texts = self.locations.find_tokens(request)?;
        for text in texts {
            let token = self.verify_token(text).await?;
            token.check_required_claims(claims)?;
            first.get_or_insert(token);
        }
        first.ok_or(TokenError::Missing)
    }

    async fn verify_token(&self, text: &str) -> Result<Arc<Token>, TokenError> {
        let cached = self.verified.get(text);
        let token = match &cached {
            Some(cached) => Arc::clone(&cached.token),
            None => Arc::new(Token::parse(text)?),
        };
        // These checks come first, so that a token of another issuer causes no download.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        token.check_registered_claims(&self.settings, now)?;
        let keys = self.keys.keys_for(token.key_id()).await.map_err(TokenError::NoKeySet)?;
        if !cached.is_some_and(|cached| cached.was_verified_with(&keys)) {
            token.verify_signature(&keys)?;
            self.verified.insert(text, &token, &keys);
        }
        Ok(token)
    }
}

fn refusal_outcome(permission: Option<usize>, problems: &str) -> Outcome {
    let reason = match permission {
        Some(index) => {
            format!("permission {} matches, but needs a valid JWT: {problems}", index + 1)
        }
        None => format!("the intention requires a valid JWT: {problems}"),
    };
    Outcome::because(Class::JwtRefused, reason)
}

pub(crate) fn is_same_cgi_name(first: &HeaderName, second: &HeaderName) -> bool {
    let normalize = |byte: u8| if byte == b'_' { b'-' } else { byte };
    first.as_str().bytes().map(normalize).eq(second.as_str().bytes().map(normalize))
}
