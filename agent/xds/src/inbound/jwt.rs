//! Translates JWT providers and requirements.
//!
//! The JWT filter rejects nothing. It records the claims of each valid token, and the RBAC filter
//! then requires them. Without the JWT filter, all requests that need a token are denied. The
//! [scripts](super::scripts) find the tokens beforehand, and remove them afterwards.
//!
//! INVARIANT: a replaced filter runs no background download. Its last request destroys it on a worker
//! thread, and cancelling a download there crashes Envoy. So each version of the filter has its own
//! refresh clusters, which are removed first.

use std::{collections::BTreeMap, time::Duration};

use envoy_types::pb::envoy::{
    config::{
        cluster::v3::Cluster,
        core::v3::{BackoffStrategy, RetryPolicy, data_source::Specifier},
        rbac::v3::principal::Identifier,
    },
    extensions::filters::http::jwt_authn::v3::{
        JwksAsyncFetch, JwtCacheConfig, JwtHeader, JwtProvider, RemoteJwks,
        jwt_provider::JwksSourceSpecifier,
    },
    r#type::matcher::v3::value_matcher::MatchPattern,
};
use http::Uri;
use lictor_api::mesh::v1::{self, Protocol, jwt_provider::Keys, remote_key_set::TrustedCa};
use prost::Message as _;

use super::{
    condition::{Condition, any_item},
    jwt_filter::{FilterProvider, JwtFilter},
    prerequisites::{Prerequisites, ProviderId},
    scripts::{TOKENS, TOKENS_ARE_PREPARED, failure_keys, token_headers},
};
use crate::{
    cluster, matcher,
    message::{data, http_uri, millis, number, socket_address},
    request::Features,
    resource::{Content, Group, Resource},
    tls,
};

/// The metadata namespace of the verified claims.
const CLAIMS_NAMESPACE: &str = "envoy.filters.http.jwt_authn";
pub(crate) const KEY_CLUSTER_PREFIX: &str = "jwt-provider:";
/// COMPAT: the end of a key cluster's name in version 127823c5, and still in Envoy's metrics.
const LEGACY_CLUSTER_SUFFIX: &str = ":keys";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The root certificates on Debian, Ubuntu, Alpine and in Envoy's image. Envoy has no default, and
/// verifies nothing without a file.
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Adds the clusters of remote key sets to `group`.
pub(super) fn translate_providers(
    name: &'static str,
    providers: &[(ProviderId, &v1::JwtProvider)],
    refresh_clusters: &BTreeMap<ProviderId, String>,
    group: &mut Group,
) -> JwtFilter {
    let mut translated = Vec::new();
    for &(id, provider) in providers {
        match translate_keys(provider, refresh_clusters.get(&id).map(String::as_str), group) {
            Some((keys, refreshed_keys)) => {
                translated.push(translate_provider(id, provider, keys, refreshed_keys));
            }
            None => group.report(format!(
                "the jwt-provider {:?} accepts no token: its URI is invalid",
                provider.name
            )),
        }
    }
    JwtFilter { name, providers: translated }
}

pub(crate) fn is_legacy_key_cluster(name: &str) -> bool {
    name.starts_with(KEY_CLUSTER_PREFIX) && name.ends_with(LEGACY_CLUSTER_SUFFIX)
}

/// Translates JWT requirements into conditions on the claims that the JWT filters record.
pub(super) struct TokenChecks<'a> {
    ids: BTreeMap<&'a str, ProviderId>,
    features: Features,
}

impl<'a> TokenChecks<'a> {
    pub(super) fn new(needed: &'a Prerequisites, features: Features) -> Self {
        Self { ids: needed.providers().map(|(id, it)| (&*it.name, id)).collect(), features }
    }

    /// Holds if the request has a valid token for `requirement`, or if there is no requirement.
    pub(super) fn meets(&self, requirement: Option<&v1::JwtRequirement>) -> Condition {
        let Some(requirement) = requirement else { return Condition::Constant(true) };
        Condition::any(requirement.providers.iter().filter_map(|provider| {
            let [first, second] = token_headers(*self.ids.get(&*provider.name)?);
            let is_valid = |key: &str| has_claims(key, &provider.claims, self.features);
            let is_alone =
                Condition::from(Identifier::Header(matcher::header(&second, None))).negated();
            // COMPAT: the draining listeners of version 127823c5 have no script, and no second version.
            let is_legacy = has_prepared_tokens(self.features).negated();
            Some(Condition::all([
                is_valid(&provider.name),
                Condition::any([has_claims(&first, &[], self.features), is_legacy]),
                Condition::any([is_alone, is_valid(&second)]),
            ]))
        }))
    }
}

fn has_prepared_tokens(features: Features) -> Condition {
    let is_true = MatchPattern::BoolMatch(true);
    Condition::metadata(features, TOKENS, [TOKENS_ARE_PREPARED], is_true)
}

/// Tests the token that the JWT filter has recorded under `key`.
fn has_claims(key: &str, claims: &[v1::JwtClaim], features: Features) -> Condition {
    let claim_matches = |path: &[String], value| {
        let keys = [key].into_iter().chain(path.iter().map(String::as_str));
        Condition::metadata(features, CLAIMS_NAMESPACE, keys, value)
    };
    let claims = claims.iter().map(|claim| {
        let text = MatchPattern::StringMatch(matcher::exact(&claim.value));
        Condition::any(
            [text.clone(), any_item(text)].map(|value| claim_matches(&claim.path, value)),
        )
    });
    Condition::all(claims.chain([claim_matches(&[], MatchPattern::PresentMatch(true))]))
}

fn translate_provider(
    id: ProviderId,
    provider: &v1::JwtProvider,
    keys: JwksSourceSpecifier,
    refreshed_keys: Option<RemoteJwks>,
) -> FilterProvider {
    let [first_header, second_header] = token_headers(id);
    let [failure_key, refresh_failure_key] = failure_keys(id);
    let only = |name| vec![JwtHeader { name, value_prefix: String::new() }];
    let cache = JwtCacheConfig { jwt_cache_size: provider.cache_size, ..Default::default() };
    let first = JwtProvider {
        issuer: provider.issuer.clone(),
        audiences: provider.audiences.clone(),
        jwks_source_specifier: Some(keys),
        from_headers: only(first_header.clone()),
        forward: true,
        // COMPAT: the intentions of version 127823c5 read the claims under this name.
        payload_in_metadata: provider.name.clone(),
        // During an edit, this shows which version of the provider has verified the token.
        header_in_metadata: first_header,
        // Zero would select Envoy's default of a minute.
        clock_skew_seconds: provider.clock_skew_seconds.max(1),
        // A cached token outlasts its key. Only local keys come with a new filter, and a new cache.
        jwt_cache_config: refreshed_keys.is_none().then_some(cache),
        ..JwtProvider::default()
    };
    let second = JwtProvider {
        from_headers: only(second_header.clone()),
        payload_in_metadata: second_header,
        header_in_metadata: String::new(),
        ..first.clone()
    };
    let refreshed = refreshed_keys.map(|keys| JwtProvider {
        jwks_source_specifier: Some(JwksSourceSpecifier::RemoteJwks(keys)),
        failed_status_in_metadata: refresh_failure_key,
        ..first.clone()
    });
    let first = JwtProvider { failed_status_in_metadata: failure_key, ..first };
    FilterProvider { id, name: provider.name.clone(), first, second, refreshed }
}

/// Returns the source of the keys, and for remote keys also one with background downloads.
fn translate_keys(
    provider: &v1::JwtProvider,
    refresh_name: Option<&str>,
    group: &mut Group,
) -> Option<(JwksSourceSpecifier, Option<RemoteJwks>)> {
    let local = |it| Some((JwksSourceSpecifier::LocalJwks(data(it)), None));
    let remote = match provider.keys.as_ref()? {
        Keys::KeySet(json) => return local(Specifier::InlineString(json.clone())),
        Keys::KeySetFile(path) => return local(Specifier::Filename(path.clone())),
        Keys::RemoteKeySet(remote) => remote,
    };
    if provider.cache_size > 0 {
        group.report_ignored(format!(
            "CacheConfig of the jwt-provider {:?} has no effect: Envoy would accept a cached token \
             after the removal of its remote key",
            provider.name
        ));
    }
    let refresh_name = refresh_name?;
    let stat_name = format!("{KEY_CLUSTER_PREFIX}{}{LEGACY_CLUSTER_SUFFIX}", provider.name);
    // A cluster never changes, because that would fail the requests that wait for its keys.
    let server = Content::new(key_set_cluster("", remote)?.encode_to_vec()).version;
    let cluster_name = format!("{KEY_CLUSTER_PREFIX}{}:{server}", provider.name);
    for name in [&*cluster_name, refresh_name] {
        let alt_stat_name = stat_name.clone();
        let cluster = Cluster { alt_stat_name, ..key_set_cluster(name, remote)? };
        let jwt_provider = Some(provider.name.as_str().into());
        group.add(Resource { jwt_provider, ..cluster::resource(&cluster) });
    }
    let retry_back_off = (remote.retry_base_interval_ms > 0).then(|| BackoffStrategy {
        base_interval: millis(remote.retry_base_interval_ms),
        max_interval: millis(remote.retry_max_interval_ms)
            .filter(|_| remote.retry_max_interval_ms > 0),
    });
    let retries = RetryPolicy {
        num_retries: number(remote.max_retries),
        retry_back_off,
        ..Default::default()
    };
    let source = |cluster: &str, async_fetch| RemoteJwks {
        http_uri: http_uri(remote.url.clone(), cluster, or_default(remote.request_timeout_ms)),
        cache_duration: millis(remote.cache_duration_ms).filter(|_| remote.cache_duration_ms > 0),
        async_fetch,
        retry_policy: (remote.max_retries > 0).then(|| retries.clone()),
    };
    // The listener must not wait for a key server.
    let background = JwksAsyncFetch { fast_listener: true, ..Default::default() };
    let on_demand = JwksSourceSpecifier::RemoteJwks(source(&cluster_name, None));
    Some((on_demand, Some(source(refresh_name, Some(background)))))
}

fn key_set_cluster(name: &str, remote: &v1::RemoteKeySet) -> Option<Cluster> {
    let uri: Uri = remote.url.parse().ok()?;
    let (host, has_tls) = (uri.host()?.trim_matches(['[', ']']), uri.scheme_str()? != "http");
    let address =
        socket_address(host, uri.port_u16().unwrap_or(if has_tls { 443 } else { 80 }).into());
    let ca = data(match remote.trusted_ca.clone() {
        Some(TrustedCa::CaPem(pem)) => Specifier::InlineString(pem),
        Some(TrustedCa::CaFile(path)) => Specifier::Filename(path),
        Some(TrustedCa::CaEnvironmentVariable(name)) => Specifier::EnvironmentVariable(name),
        None => Specifier::Filename(SYSTEM_ROOTS.to_owned()),
    });
    Some(Cluster {
        transport_socket: has_tls.then(|| tls::web_client(host, ca)),
        ..cluster::fixed(name, address, Protocol::Http, or_default(remote.connect_timeout_ms))
    })
}

fn or_default(timeout_ms: u32) -> Duration {
    if timeout_ms == 0 { DEFAULT_TIMEOUT } else { Duration::from_millis(timeout_ms.into()) }
}
