//! The arguments of the `builtin/ext-authz` extension, which asks an external service to authorize
//! inbound traffic (Consul "External authorization extension configuration reference").
//!
//! INVARIANT: an argument that would change Envoy's decision either works or is rejected.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::Deserialize;
use serde_json::{Map, Value};

use super::defaults::EnvoyExtension;
use crate::{
    GoDuration,
    mesh::{
        MAX_AUTHORIZATION_BODY_BYTES,
        v1::{self, text_match::Comparison},
    },
    wire::{self, Findings},
};

/// The name of the extension.
pub const EXT_AUTHZ: &str = "builtin/ext-authz";

/// The Envoy filters that forward traffic. Sidecars always authorize just before that step.
const FORWARDING_FILTERS: [&str; 2] =
    ["envoy.filters.http.router", "envoy.filters.network.tcp_proxy"];

/// A valid `builtin/ext-authz` extension.
#[derive(Debug, Clone, PartialEq)]
pub struct ExtAuthz {
    pub target: ExtAuthzTarget,
    /// The settings for sidecars. `address` is empty, because it can differ between proxies.
    pub settings: v1::ExternalAuthorization,
}

/// The location of an authorization service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExtAuthzTarget {
    /// A loopback address on the proxy's host.
    Address(SocketAddr),
    /// A mesh service, which must be an explicit upstream of the proxy.
    Service(String),
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Arguments {
    proxy_type: String,
    listener_type: String,
    insert_options: InsertOptions,
    config: FilterConfig,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct InsertOptions {
    location: String,
    filter_name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct FilterConfig {
    grpc_service: Option<GrpcService>,
    http_service: Option<HttpService>,
    status_on_error: u32,
    transport_api_version: String,
    bootstrap_metadata_labels_key: String,
    include_peer_certificate: bool,
    metadata_context_namespaces: Vec<String>,
    with_request_body: Option<BodySettings>,
    /// [`failure_mode_allow`] reads it, also from arguments that are invalid otherwise.
    #[serde(rename = "FailureModeAllow")]
    _failure_mode_allow: bool,
    /// Harmless, because it only names Envoy's metrics.
    #[serde(rename = "StatPrefix")]
    _stat_prefix: String,
    /// Harmless, because an inbound request has only one route.
    #[serde(rename = "ClearRouteCache")]
    _clear_route_cache: bool,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct BodySettings {
    max_request_bytes: Option<u64>,
    allow_partial_message: bool,
    pack_as_bytes: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct GrpcService {
    target: Target,
    authority: String,
    initial_metadata: Vec<AddedHeader>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HttpService {
    target: Target,
    path_prefix: String,
    authorization_request: AuthorizationRequest,
    authorization_response: AuthorizationResponse,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Target {
    service: TargetService,
    #[serde(rename = "URI")]
    uri: String,
    timeout: GoDuration,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TargetService {
    name: String,
    namespace: String,
    partition: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AuthorizationRequest {
    allowed_headers: Vec<NameMatcher>,
    headers_to_add: Vec<AddedHeader>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AuthorizationResponse {
    allowed_upstream_headers: Vec<NameMatcher>,
    allowed_upstream_headers_to_append: Vec<NameMatcher>,
    allowed_client_headers: Vec<NameMatcher>,
    allowed_client_headers_on_success: Vec<NameMatcher>,
    dynamic_metadata_from_headers: Vec<NameMatcher>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AddedHeader {
    key: String,
    value: String,
}

/// A condition on the name of a header. Exactly one comparison is set.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NameMatcher {
    contains: String,
    exact: String,
    prefix: String,
    safe_regex: String,
    suffix: String,
    ignore_case: bool,
}

impl ExtAuthz {
    /// Reads and validates the arguments of a `builtin/ext-authz` extension.
    ///
    /// # Errors
    /// Returns a message that names the first invalid or unsupported argument, and the fix.
    pub fn parse(extension: &EnvoyExtension) -> Result<Self, String> {
        if extension.name != EXT_AUTHZ {
            return Err(format!("the extension {:?} is not {EXT_AUTHZ}", extension.name));
        }
        if !extension.consul_version.is_empty() || !extension.envoy_version.is_empty() {
            return Err("ConsulVersion and EnvoyVersion are not supported, because the extension \
                        applies to every sidecar; remove them"
                .to_owned());
        }
        let arguments = Arguments::decode(&extension.arguments)?;
        arguments.check_placement()?;
        let config = arguments.config;
        config.check_supported()?;
        let mut parsed = match (config.grpc_service, config.http_service) {
            (Some(grpc), None) => grpc
                .into_extension()
                .map_err(|problem| format!("Arguments.Config.GrpcService.{problem}"))?,
            (None, Some(http)) => http
                .into_extension()
                .map_err(|problem| format!("Arguments.Config.HttpService.{problem}"))?,
            _ => {
                return Err("Arguments.Config: exactly one of GrpcService or HttpService must be \
                            set"
                .to_owned());
            }
        };
        parsed.settings.allow_on_error = failure_mode_allow(extension) == Some(true);
        parsed.settings.status_on_error = config.status_on_error;
        parsed.settings.request_body = config.with_request_body.unwrap_or_default().convert()?;
        Ok(parsed)
    }

    /// Rejects a body limit above the maximum. This is not part of [`Self::parse`], because a
    /// stored extension that fails there would deny all traffic. Sidecars lower its limit.
    pub(super) fn check_body_limit(&self) -> Result<(), String> {
        match self.settings.request_body {
            Some(body) if body.max_bytes > MAX_AUTHORIZATION_BODY_BYTES => Err(format!(
                "Arguments.Config.WithRequestBody.MaxRequestBytes must be at most \
                 {MAX_AUTHORIZATION_BODY_BYTES} (1 MiB); lower it, and set AllowPartialMessage to \
                 accept longer bodies"
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the argument `Config.FailureModeAllow`. Only with it does traffic pass while the
/// authorization service fails. In Consul, omitting `Required` has that effect too.
pub fn failure_mode_allow(extension: &EnvoyExtension) -> Option<bool> {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Arguments {
        config: Config,
    }
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Config {
        failure_mode_allow: Option<bool>,
    }
    let document = Value::Object(extension.arguments.clone());
    let arguments: Arguments = wire::from_document(document, &mut Findings::default()).ok()?;
    arguments.config.failure_mode_allow.filter(|_| extension.name == EXT_AUTHZ)
}

impl BodySettings {
    /// Returns `None` for an empty block.
    fn convert(self) -> Result<Option<v1::AuthorizationBody>, String> {
        if self == Self::default() {
            return Ok(None);
        }
        let max_bytes = self
            .max_request_bytes
            .filter(|bytes| *bytes > 0)
            .ok_or("Arguments.Config.WithRequestBody.MaxRequestBytes must be at least 1")?;
        Ok(Some(v1::AuthorizationBody {
            max_bytes: u32::try_from(max_bytes).unwrap_or(u32::MAX),
            allow_partial: self.allow_partial_message,
            pack_as_bytes: self.pack_as_bytes,
        }))
    }
}

impl Arguments {
    fn decode(arguments: &Map<String, Value>) -> Result<Self, String> {
        let mut findings = Findings::default();
        let decoded = wire::from_document(Value::Object(arguments.clone()), &mut findings);
        if let Some(unknown) = findings.unknown.first() {
            return Err(format!(
                "Arguments.{} is unknown or repeated; use each of these keys at most once: {}",
                unknown.path,
                unknown.known.join(", ")
            ));
        }
        decoded.map_err(|error| format!("Arguments: {error}"))
    }

    /// Checks that the extension asks for the only place where sidecars can run it.
    fn check_placement(&self) -> Result<(), String> {
        for (name, given, supported) in [
            ("ProxyType", &self.proxy_type, "connect-proxy"),
            ("ListenerType", &self.listener_type, "inbound"),
        ] {
            if !given.is_empty() && given != supported {
                return Err(format!(
                    "Arguments.{name} {given:?} is not supported; set it to {supported:?}"
                ));
            }
        }
        let InsertOptions { location, filter_name } = &self.insert_options;
        let is_before = matches!(location.as_str(), "BeforeFirstMatch" | "BeforeLastMatch");
        if location.is_empty() || is_before && FORWARDING_FILTERS.contains(&filter_name.as_str()) {
            return Ok(());
        }
        Err("Arguments.InsertOptions is not supported, because sidecars always call the service \
             after checking intentions; remove it"
            .to_owned())
    }
}

impl FilterConfig {
    fn check_supported(&self) -> Result<(), String> {
        const NO_METADATA: &str = "sidecars do not have Envoy's metadata";
        let version = self.transport_api_version.to_ascii_lowercase();
        let has_labels = !self.bootstrap_metadata_labels_key.is_empty();
        let has_namespaces = !self.metadata_context_namespaces.is_empty();
        let unsupported = [
            ("BootstrapMetadataLabelsKey", has_labels, NO_METADATA),
            ("MetadataContextNamespaces", has_namespaces, NO_METADATA),
            (
                "IncludePeerCertificate",
                self.include_peer_certificate,
                "sidecars send the caller's SPIFFE ID but not its certificate",
            ),
            (
                "TransportApiVersion",
                !matches!(version.as_str(), "" | "auto" | "v3"),
                "sidecars use version 3 of the API",
            ),
        ];
        if let Some((name, _, reason)) = unsupported.into_iter().find(|(_, is_set, _)| *is_set) {
            return Err(format!(
                "Arguments.Config.{name} is not supported, because {reason}; remove it"
            ));
        }
        match self.status_on_error {
            0 | 200..=599 => Ok(()),
            status => Err(format!(
                "Arguments.Config.StatusOnError must be a status from 200 to 599, not {status}"
            )),
        }
    }
}

impl GrpcService {
    fn into_extension(self) -> Result<ExtAuthz, String> {
        if !self.authority.bytes().all(|byte| byte.is_ascii_graphic() && !b"/?#".contains(&byte)) {
            return Err(format!("Authority {:?} must be HOST or HOST:PORT", self.authority));
        }
        let settings = v1::ExternalAuthorization {
            grpc: true,
            timeout_ms: self.target.timeout_ms(),
            authority: self.authority,
            added_headers: convert_headers("InitialMetadata", self.initial_metadata)?,
            ..v1::ExternalAuthorization::default()
        };
        Ok(ExtAuthz { target: self.target.into_location()?, settings })
    }
}

impl HttpService {
    fn into_extension(self) -> Result<ExtAuthz, String> {
        let Self { target, path_prefix, authorization_request: request, authorization_response } =
            self;
        let is_path = path_prefix.starts_with('/')
            && path_prefix.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
        if !path_prefix.is_empty() && !is_path {
            return Err(format!("PathPrefix {path_prefix:?} must be a path that starts with '/'"));
        }
        let response = authorization_response;
        if !response.dynamic_metadata_from_headers.is_empty() {
            return Err("AuthorizationResponse.DynamicMetadataFromHeaders is not supported, \
                        because sidecars do not have Envoy's metadata; remove it"
                .to_owned());
        }
        let from_response = |field: &str, matchers: Vec<NameMatcher>| {
            convert_matchers(&format!("AuthorizationResponse.{field}"), matchers)
        };
        let settings = v1::ExternalAuthorization {
            timeout_ms: target.timeout_ms(),
            path_prefix,
            added_headers: convert_headers(
                "AuthorizationRequest.HeadersToAdd",
                request.headers_to_add,
            )?,
            allowed_headers: convert_matchers(
                "AuthorizationRequest.AllowedHeaders",
                request.allowed_headers,
            )?,
            upstream_headers: from_response(
                "AllowedUpstreamHeaders",
                response.allowed_upstream_headers,
            )?,
            appended_upstream_headers: from_response(
                "AllowedUpstreamHeadersToAppend",
                response.allowed_upstream_headers_to_append,
            )?,
            client_headers: from_response("AllowedClientHeaders", response.allowed_client_headers)?,
            client_headers_on_success: from_response(
                "AllowedClientHeadersOnSuccess",
                response.allowed_client_headers_on_success,
            )?,
            ..v1::ExternalAuthorization::default()
        };
        Ok(ExtAuthz { target: target.into_location()?, settings })
    }
}

impl Target {
    /// Rounds up, because 0 would select the default timeout.
    fn timeout_ms(&self) -> u32 {
        self.timeout.0.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u32::MAX)
    }

    fn into_location(self) -> Result<ExtAuthzTarget, String> {
        let TargetService { name, namespace, partition } = self.service;
        if name.is_empty() == self.uri.is_empty() {
            return Err("Target: exactly one of Service or URI must be set".to_owned());
        }
        if [namespace, partition].iter().any(|given| !matches!(given.as_str(), "" | "default")) {
            return Err("Target.Service: only the default namespace and partition exist".to_owned());
        }
        if !name.is_empty() {
            return Ok(ExtAuthzTarget::Service(name));
        }
        parse_loopback_address(&self.uri).map(ExtAuthzTarget::Address).ok_or_else(|| {
            format!(
                "Target.URI {:?} must be a loopback address without TLS, such as \
                 \"127.0.0.1:9191\"; use Target.Service for a service on another host",
                self.uri
            )
        })
    }
}

fn parse_loopback_address(uri: &str) -> Option<SocketAddr> {
    let address = match uri.split_once("://") {
        Some(("http" | "grpc" | "tcp", address)) => address,
        Some(_) => return None,
        None => uri,
    };
    let address = match address.strip_prefix("localhost:") {
        Some(port) => SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port.parse().ok()?),
        None => address.parse::<SocketAddr>().ok()?,
    };
    (address.ip().is_loopback() && address.port() != 0).then_some(address)
}

fn convert_headers(field: &str, headers: Vec<AddedHeader>) -> Result<Vec<v1::Header>, String> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let convert = |(index, AddedHeader { key, value }): (usize, AddedHeader)| {
        if key.is_empty() || !key.bytes().all(is_token) {
            return Err(format!("{field}[{index}].Key {key:?} is not a valid header name"));
        }
        // The message omits the value, which is often a credential.
        if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
            return Err(format!("{field}[{index}].Value must not contain control characters"));
        }
        Ok(v1::Header { name: key.to_ascii_lowercase(), value })
    };
    headers.into_iter().enumerate().map(convert).collect()
}

fn convert_matchers(field: &str, matchers: Vec<NameMatcher>) -> Result<Vec<v1::TextMatch>, String> {
    let convert = |(index, matcher): (usize, NameMatcher)| {
        let NameMatcher { contains, exact, prefix, safe_regex, suffix, ignore_case } = matcher;
        // Servers have this feature, so they reject an expression that sidecars cannot compile.
        #[cfg(feature = "pattern")]
        if !safe_regex.is_empty() {
            const MAX_COMPILED_BYTES: usize = 256 << 10;
            crate::pattern::Compiler::new(MAX_COMPILED_BYTES)
                .compile(&safe_regex)
                .map_err(|error| format!("{field}[{index}].SafeRegex {safe_regex:?}: {error}"))?;
        }
        let non_empty = |text: String| (!text.is_empty()).then_some(text);
        let given = [
            non_empty(contains).map(Comparison::Contains),
            non_empty(exact).map(Comparison::Exact),
            non_empty(prefix).map(Comparison::Prefix),
            non_empty(safe_regex).map(Comparison::Regex),
            non_empty(suffix).map(Comparison::Suffix),
        ];
        let mut given = given.into_iter().flatten();
        match (given.next(), given.next()) {
            (comparison @ Some(_), None) => Ok(v1::TextMatch { comparison, ignore_case }),
            _ => Err(format!(
                "{field}[{index}]: exactly one of Contains, Exact, Prefix, SafeRegex or Suffix \
                 must be set"
            )),
        }
    };
    matchers.into_iter().enumerate().map(convert).collect()
}

#[cfg(test)]
mod tests;
