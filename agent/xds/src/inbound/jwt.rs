//! Translates JWT providers and requirements.
//!
//! The JWT filter rejects nothing. It records the claims of each valid token, and the RBAC filter
//! then requires them. Without the JWT filter, all requests that need a token are denied.

use std::{collections::HashMap, time::Duration};

use envoy_types::pb::{
    envoy::{
        config::{
            cluster::v3::Cluster,
            core::v3::{BackoffStrategy, RetryPolicy, data_source::Specifier},
            rbac::v3::{SourcedMetadata, principal::Identifier},
        },
        extensions::filters::http::jwt_authn::v3::{
            JwksAsyncFetch, JwtAuthentication, JwtCacheConfig, JwtHeader, JwtProvider,
            JwtRequirement, JwtRequirementAndList, JwtRequirementOrList, RemoteJwks,
            RequirementRule, jwt_provider::JwksSourceSpecifier, jwt_requirement::RequiresType,
            requirement_rule::RequirementType,
        },
        r#type::matcher::v3::{
            ListMatcher, MetadataMatcher, ValueMatcher, list_matcher,
            metadata_matcher::{PathSegment, path_segment::Segment},
            value_matcher::MatchPattern,
        },
    },
    google::protobuf::{Any, Empty},
};
use http::Uri;
use lictor_api::mesh::v1::{
    self, Protocol, jwt_location::Location, jwt_provider::Keys, remote_key_set::TrustedCa,
};
use prost::Message as _;

use super::condition::Condition;
use crate::{
    cluster, matcher,
    message::{data, http_uri, millis, number, pack, socket_address},
    resource::Group,
    routes::all_requests,
    tls,
};

/// The metadata namespace of the verified claims.
const CLAIMS_NAMESPACE: &str = "envoy.filters.http.jwt_authn";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The root certificates on Debian, Ubuntu, Alpine and in Envoy's image. Envoy has no default, and
/// verifies nothing without a file.
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Returns the settings of the JWT filter, or `None` without a usable provider. Adds the clusters of
/// remote key sets to `group`.
pub(super) fn translate_providers(providers: &[v1::JwtProvider], group: &mut Group) -> Option<Any> {
    let (mut encoded, mut requirements) = (Vec::new(), Vec::new());
    for provider in providers {
        let name = provider.name.clone();
        let Some(keys) = translate_keys(provider, group) else {
            group.report(format!("the jwt-provider {name:?} accepts no token: its URI is invalid"));
            continue;
        };
        // Each provider is a message of its own, because a map would encode in random order.
        let providers = HashMap::from([(name.clone(), translate_provider(provider, keys))]);
        encoded.extend(JwtAuthentication { providers, ..Default::default() }.encode_to_vec());
        let choices =
            [RequiresType::ProviderName(name), RequiresType::AllowMissingOrFailed(Empty {})];
        let choices = JwtRequirementOrList { requirements: choices.map(requirement).into() };
        requirements.push(requirement(RequiresType::RequiresAny(choices)));
    }
    let all = match requirements.len() {
        0 | 1 => requirements.pop()?,
        _ => requirement(RequiresType::RequiresAll(JwtRequirementAndList { requirements })),
    };
    let requirement_type = Some(RequirementType::Requires(all));
    let rules = vec![RequirementRule { r#match: Some(all_requests()), requirement_type }];
    let mut filter = pack(JwtAuthentication { rules, ..Default::default() });
    filter.value.extend(encoded);
    Some(filter)
}

/// Holds if the request has a valid token that meets `requirement`, or if there is no requirement.
pub(super) fn has_token(requirement: Option<&v1::JwtRequirement>) -> Condition {
    let Some(requirement) = requirement else { return Condition::Constant(true) };
    Condition::any(requirement.providers.iter().map(|provider| {
        let is_valid = claim_matches(&provider.name, &[], MatchPattern::PresentMatch(true));
        let claims = provider.claims.iter().map(|claim| {
            let text = MatchPattern::StringMatch(matcher::exact(&claim.value));
            let item = Box::new(ValueMatcher { match_pattern: Some(text.clone()) });
            let list = ListMatcher { match_pattern: Some(list_matcher::MatchPattern::OneOf(item)) };
            let forms = [text, MatchPattern::ListMatch(Box::new(list))];
            Condition::any(forms.map(|value| claim_matches(&provider.name, &claim.path, value)))
        });
        Condition::all(claims.chain([is_valid]))
    }))
}

fn claim_matches(provider: &str, path: &[String], value: MatchPattern) -> Condition {
    let keys = std::iter::once(provider).chain(path.iter().map(String::as_str));
    let path = keys.map(|key| PathSegment { segment: Some(Segment::Key(key.to_owned())) });
    let metadata_matcher = Some(MetadataMatcher {
        filter: CLAIMS_NAMESPACE.to_owned(),
        path: path.collect(),
        value: Some(ValueMatcher { match_pattern: Some(value) }),
        invert: false,
    });
    Identifier::SourcedMetadata(SourcedMetadata { metadata_matcher, ..Default::default() }).into()
}

fn requirement(requires_type: RequiresType) -> JwtRequirement {
    JwtRequirement { requires_type: Some(requires_type) }
}

fn translate_provider(provider: &v1::JwtProvider, keys: JwksSourceSpecifier) -> JwtProvider {
    let cache = JwtCacheConfig { jwt_cache_size: provider.cache_size, ..Default::default() };
    let mut translated = JwtProvider {
        issuer: provider.issuer.clone(),
        audiences: provider.audiences.clone(),
        jwks_source_specifier: Some(keys),
        forward: provider.locations.iter().any(|location| location.forward),
        forward_payload_header: provider.payload_header.clone(),
        pad_forward_payload_header: provider.pad_payload_header,
        payload_in_metadata: provider.name.clone(),
        // Zero would select Envoy's default of a minute.
        clock_skew_seconds: provider.clock_skew_seconds.max(1),
        jwt_cache_config: Some(cache),
        ..JwtProvider::default()
    };
    for v1::JwtLocation { location, value_prefix, .. } in provider.locations.clone() {
        match location {
            Some(Location::Header(name)) => {
                translated.from_headers.push(JwtHeader { name, value_prefix });
            }
            Some(Location::QueryParameter(name)) => translated.from_params.push(name),
            Some(Location::Cookie(name)) => translated.from_cookies.push(name),
            None => {}
        }
    }
    translated
}

fn translate_keys(provider: &v1::JwtProvider, group: &mut Group) -> Option<JwksSourceSpecifier> {
    let local = |specifier| Some(JwksSourceSpecifier::LocalJwks(data(specifier)));
    let remote = match provider.keys.as_ref()? {
        Keys::KeySet(json) => return local(Specifier::InlineString(json.clone())),
        Keys::KeySetFile(path) => return local(Specifier::Filename(path.clone())),
        Keys::RemoteKeySet(remote) => remote,
    };
    let cluster_name = format!("jwt-provider:{}:keys", provider.name);
    let mut resource = cluster::resource(&key_set_cluster(&cluster_name, remote)?);
    // The previous version of a rejected cluster would keep an issuer that is no longer trusted.
    resource.fallbacks.push(None);
    group.add(resource);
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
    Some(JwksSourceSpecifier::RemoteJwks(RemoteJwks {
        http_uri: http_uri(
            remote.url.clone(),
            &cluster_name,
            or_default(remote.request_timeout_ms),
        ),
        cache_duration: millis(remote.cache_duration_ms).filter(|_| remote.cache_duration_ms > 0),
        // The listener must not wait for the download.
        async_fetch: remote
            .prefetch
            .then(|| JwksAsyncFetch { fast_listener: true, ..Default::default() }),
        retry_policy: (remote.max_retries > 0).then_some(retries),
    }))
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
