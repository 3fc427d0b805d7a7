//! Translates the public listener's handling of HTTP requests: its filters, routes and rate limits.

use std::{collections::HashMap, net::Ipv4Addr, time::Duration};

use envoy_types::pb::{
    envoy::{
        config::{
            core::v3::{
                ExtensionConfigSource, HttpProtocolOptions, RuntimeFractionalPercent,
                TypedExtensionConfig, http_protocol_options::HeadersWithUnderscoresAction,
            },
            route::v3::{Route, RouteConfiguration},
        },
        extensions::filters::{
            http::{
                ext_authz::v3::ExtAuthz, jwt_authn::v3::JwtAuthentication,
                local_ratelimit::v3::LocalRateLimit, rbac::v3::Rbac,
            },
            network::http_connection_manager::v3::{
                HttpConnectionManager, HttpFilter,
                http_connection_manager::{
                    ForwardClientCertDetails, InternalAddressConfig, PathWithEscapedSlashesAction,
                    SetCurrentClientCertDetails,
                },
                http_filter::ConfigType,
            },
        },
        r#type::v3::{FractionalPercent, TokenBucket},
    },
    google::protobuf::Any,
};
use lictor_api::mesh::v1::{self, EscapedSlashes, Protocol, UnderscoreHeaders};
use lictor_mesh::proxy::ProxyConfig;
use prost::{Message as _, Name as _};

use super::{
    APPLICATION_CLUSTER, PUBLIC_LISTENER, condition::Condition, external_authorization, intentions,
    jwt,
};
use crate::{
    listener::{Settings, http_filter, named_routes},
    message::{duration, flag, from_stream, number, pack, single_address},
    resource::{Content, Group, Kind, Resource},
    routes,
};

const JWT_FILTER: &str = "jwt-providers";
const INTENTIONS_FILTER: &str = "intentions";
const RATE_LIMIT_FILTER: &str = "envoy.filters.http.local_ratelimit";
/// `proxy-defaults` and `service-defaults` can each add one service without a new listener.
const MIN_AUTHORIZATION_FILTERS: usize = 2;

/// Adds the filters that authorize requests to `group`, and returns their names in order.
pub(super) fn translate_filters(config: &ProxyConfig, group: &mut Group) -> Vec<String> {
    let (policy, handling) = (&config.policy, &config.request_handling);
    let http = handling.inbound_http.as_ref();
    let mut names = Vec::new();
    let mut add = |group: &mut Group, name: String, filter: Option<Any>, allows_without: bool| {
        let encode = |config: Any| {
            TypedExtensionConfig { name: name.clone(), typed_config: Some(config) }.encode_to_vec()
        };
        let replacement = Condition::Constant(allows_without).into_filter();
        let fallbacks = vec![Some(Content::new(encode(replacement.clone())))];
        let resource =
            Resource::new(Kind::HttpFilter, &name, encode(filter.unwrap_or(replacement)));
        group.add(Resource { fallbacks, ..resource });
        names.push(name);
    };
    let providers = http.and_then(|_| jwt::translate_providers(&policy.jwt_providers, group));
    add(group, JWT_FILTER.to_owned(), providers, true);
    let keeps_raw_path = http.and_then(|it| it.normalization).is_some_and(|it| it.keep_raw_path);
    let allowed = intentions::translate(policy, !keeps_raw_path, group);
    add(group, INTENTIONS_FILTER.to_owned(), Some(allowed.into_filter()), false);
    let services = &handling.external_authorization;
    for position in 0..services.len().max(MIN_AUTHORIZATION_FILTERS) {
        let service = services.get(position);
        let filter =
            http.and(service).and_then(|it| external_authorization::request_filter(it, group));
        let is_optional = service.is_none_or(|it| it.allow_on_error);
        add(group, format!("ext-authz-{}", position + 1), filter, is_optional);
    }
    names
}

/// Returns the resources that [`manager`] refers to.
pub(super) fn dependents(filters: &[String]) -> Vec<(Kind, String)> {
    let filters = filters.iter().map(|name| (Kind::HttpFilter, name.clone()));
    filters.chain([(Kind::Routes, PUBLIC_LISTENER.to_owned())]).collect()
}

pub(super) fn manager(
    http: &v1::InboundHttp,
    filter_names: &[String],
    idle_timeout: Duration,
    settings: &Settings,
) -> HttpConnectionManager {
    let mut filters: Vec<HttpFilter> = filter_names.iter().map(|name| named_filter(name)).collect();
    // Denied requests use up no limit, and limited ones reach no authorization service.
    let after_intentions =
        filter_names.iter().take_while(|name| *name != INTENTIONS_FILTER).count() + 1;
    filters.insert(after_intentions, http_filter(RATE_LIMIT_FILTER, pack(without_limit())));
    let normalization = http.normalization.unwrap_or_default();
    let names_caller = !http.omit_client_certificate && http.protocol() != Protocol::Grpc;
    let client_certificate = match names_caller {
        true => ForwardClientCertDetails::SanitizeSet,
        false => ForwardClientCertDetails::Sanitize,
    };
    let underscores = match normalization.underscore_headers() {
        UnderscoreHeaders::Allow => HeadersWithUnderscoresAction::Allow,
        UnderscoreHeaders::Reject => HeadersWithUnderscoresAction::RejectRequest,
        UnderscoreHeaders::Drop => HeadersWithUnderscoresAction::DropHeader,
    };
    let escaped_slashes = match normalization.escaped_slashes() {
        EscapedSlashes::Keep => PathWithEscapedSlashesAction::KeepUnchanged,
        EscapedSlashes::Reject => PathWithEscapedSlashesAction::RejectRequest,
        EscapedSlashes::UnescapeAndRedirect => PathWithEscapedSlashesAction::UnescapeAndRedirect,
        EscapedSlashes::UnescapeAndForward => PathWithEscapedSlashesAction::UnescapeAndForward,
    };
    HttpConnectionManager {
        normalize_path: flag(!normalization.keep_raw_path),
        merge_slashes: normalization.merge_slashes,
        path_with_escaped_slashes_action: escaped_slashes.into(),
        common_http_protocol_options: Some(HttpProtocolOptions {
            idle_timeout: duration(idle_timeout),
            headers_with_underscores_action: underscores.into(),
            ..HttpProtocolOptions::default()
        }),
        stream_idle_timeout: duration(idle_timeout),
        forward_client_cert_details: client_certificate.into(),
        set_current_client_cert_details: names_caller.then(|| SetCurrentClientCertDetails {
            subject: flag(true),
            cert: true,
            chain: true,
            uri: true,
            ..SetCurrentClientCertDetails::default()
        }),
        // An internal client could keep the headers in `internal_only_headers`.
        internal_address_config: Some(InternalAddressConfig {
            cidr_ranges: vec![single_address(Ipv4Addr::UNSPECIFIED.into())],
            unix_sockets: false,
        }),
        ..settings.http_manager(PUBLIC_LISTENER, named_routes(PUBLIC_LISTENER), filters)
    }
}

/// Returns one route for each rate limit, and one for the remaining requests.
pub(super) fn translate_routes(config: &ProxyConfig, http: &v1::InboundHttp) -> Resource {
    let to_application =
        |requests| routes::to_cluster(requests, APPLICATION_CLUSTER, http.request_timeout_ms);
    let limited = http.rate_limits.iter().map(|limit| Route {
        typed_per_filter_config: HashMap::from([(RATE_LIMIT_FILTER.to_owned(), rate_limit(limit))]),
        ..to_application(routes::route_match(limit.r#match.as_ref()))
    });
    let all = limited.chain([to_application(routes::all_requests())]);
    // A client must not supply the claims that a provider forwards.
    let payload_headers = config.policy.jwt_providers.iter().map(|it| &it.payload_header);
    let payload_headers = payload_headers.filter(|name| !name.is_empty());
    let spellings = payload_headers.flat_map(|name| [name.clone(), name.replace('-', "_")]);
    routes::resource(&RouteConfiguration {
        internal_only_headers: spellings.collect(),
        ..routes::configuration(PUBLIC_LISTENER, all.collect())
    })
}

fn named_filter(name: &str) -> HttpFilter {
    let source = ExtensionConfigSource {
        config_source: from_stream(),
        type_urls: vec![Rbac::type_url(), JwtAuthentication::type_url(), ExtAuthz::type_url()],
        ..ExtensionConfigSource::default()
    };
    let config_type = Some(ConfigType::ConfigDiscovery(source));
    HttpFilter { name: name.to_owned(), config_type, ..HttpFilter::default() }
}

fn without_limit() -> LocalRateLimit {
    LocalRateLimit { stat_prefix: PUBLIC_LISTENER.to_owned(), ..LocalRateLimit::default() }
}

fn rate_limit(limit: &v1::RateLimit) -> Any {
    let always = Some(RuntimeFractionalPercent {
        default_value: Some(FractionalPercent { numerator: 100, ..Default::default() }),
        runtime_key: String::new(),
    });
    pack(LocalRateLimit {
        token_bucket: Some(TokenBucket {
            max_tokens: limit.burst,
            tokens_per_fill: number(limit.requests_per_second),
            fill_interval: duration(Duration::from_secs(1)),
        }),
        filter_enabled: always.clone(),
        filter_enforced: always,
        // The retry condition `envoy-ratelimited` looks for this header.
        response_headers_to_add: vec![routes::appended_header("x-envoy-ratelimited", "true")],
        ..without_limit()
    })
}
