//! Translates JWT providers and requirements.
//!
//! The JWT filter rejects nothing. It records the claims of each valid token, and the RBAC filter
//! then requires them. Without the JWT filter, all requests that need a token are denied. The
//! [scripts](super::scripts) find the tokens beforehand, and remove them afterwards.
//!
//! INVARIANT: a replaced filter runs no background download. Its last request destroys it on a worker
//! thread, and cancelling a download there crashes Envoy. So each version of the filter has its own
//! refresh clusters, which are removed first.

use std::time::Duration;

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
    jwt_filter::{JwtFilter, Member},
    scripts::token_headers,
};
use crate::{
    cluster, matcher,
    message::{data, http_uri, millis, number, socket_address},
    request::Features,
    resource::{Content, Group},
    tls,
};

/// The metadata namespace of the verified claims.
const CLAIMS_NAMESPACE: &str = "envoy.filters.http.jwt_authn";
pub(crate) const KEY_CLUSTER_PREFIX: &str = "jwt-provider:";
/// The name of a service or an upstream cannot start like this.
const REFRESH_CLUSTER_PREFIX: &str = "#jwt-refresh:";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The root certificates on Debian, Ubuntu, Alpine and in Envoy's image. Envoy has no default, and
/// verifies nothing without a file.
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Adds the clusters of remote key sets to `group`.
pub(super) fn translate_providers(
    name: &'static str,
    providers: &[&v1::JwtProvider],
    group: &mut Group,
) -> JwtFilter {
    let version =
        Content::new(providers.iter().flat_map(|it| it.encode_to_vec()).collect()).version;
    let mut members = Vec::new();
    for provider in providers {
        match translate_keys(provider, &version, group) {
            Some((keys, refreshed_keys)) => members.push(Member {
                name: provider.name.clone(),
                tokens: translate_provider(provider, keys),
                refreshed_keys,
            }),
            None => group.report(format!(
                "the jwt-provider {:?} accepts no token: its URI is invalid",
                provider.name
            )),
        }
    }
    JwtFilter { name, members }
}

pub(crate) fn is_refresh_cluster(name: &str) -> bool {
    name.starts_with(REFRESH_CLUSTER_PREFIX)
}

/// Holds if the request has a valid token that meets `requirement`, or if there is no requirement.
pub(super) fn has_token(requirement: Option<&v1::JwtRequirement>, features: Features) -> Condition {
    let Some(requirement) = requirement else { return Condition::Constant(true) };
    Condition::any(requirement.providers.iter().map(|provider| {
        let [_, header] = token_headers(&provider.name);
        let [first, second] =
            [&provider.name, &header].map(|it| has_claims(it, &provider.claims, features));
        let is_alone =
            Condition::from(Identifier::Header(matcher::header(&header, None))).negated();
        Condition::all([first, Condition::any([is_alone, second])])
    }))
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

fn translate_provider(provider: &v1::JwtProvider, keys: JwksSourceSpecifier) -> [JwtProvider; 2] {
    let [first_header, second_header] = token_headers(&provider.name);
    let only = |name| vec![JwtHeader { name, value_prefix: String::new() }];
    let cache = JwtCacheConfig { jwt_cache_size: provider.cache_size, ..Default::default() };
    let first = JwtProvider {
        issuer: provider.issuer.clone(),
        audiences: provider.audiences.clone(),
        jwks_source_specifier: Some(keys),
        from_headers: only(first_header),
        forward: true,
        payload_in_metadata: provider.name.clone(),
        // Zero would select Envoy's default of a minute.
        clock_skew_seconds: provider.clock_skew_seconds.max(1),
        jwt_cache_config: Some(cache),
        ..JwtProvider::default()
    };
    let second = JwtProvider {
        from_headers: only(second_header.clone()),
        payload_in_metadata: second_header,
        ..first.clone()
    };
    [first, second]
}

/// Returns the source of the keys, and for remote keys also one with background downloads.
fn translate_keys(
    provider: &v1::JwtProvider,
    version: &str,
    group: &mut Group,
) -> Option<(JwksSourceSpecifier, Option<RemoteJwks>)> {
    let local = |it| Some((JwksSourceSpecifier::LocalJwks(data(it)), None));
    let remote = match provider.keys.as_ref()? {
        Keys::KeySet(json) => return local(Specifier::InlineString(json.clone())),
        Keys::KeySetFile(path) => return local(Specifier::Filename(path.clone())),
        Keys::RemoteKeySet(remote) => remote,
    };
    let cluster_name = format!("{KEY_CLUSTER_PREFIX}{}:keys", provider.name);
    let refresh_name = format!("{REFRESH_CLUSTER_PREFIX}{}:{version}", provider.name);
    let plain = key_set_cluster(&cluster_name, remote)?;
    let refresh =
        Cluster { alt_stat_name: cluster_name.clone(), ..key_set_cluster(&refresh_name, remote)? };
    for mut resource in [&plain, &refresh].map(cluster::resource) {
        // The previous version of a rejected cluster would keep an issuer that is no longer trusted.
        resource.fallbacks.push(None);
        group.add(resource);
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
    Some((on_demand, Some(source(&refresh_name, Some(background)))))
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
