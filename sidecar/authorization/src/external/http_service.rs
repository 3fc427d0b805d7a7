//! Asks an HTTP authorization service.
//!
//! The service receives the request's method, path and selected headers, and optionally its body.
//! Status 200 allows the request, and a 5xx status is a failure. Any other response goes to the
//! client.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header, request::Parts,
};
use lictor_api::mesh::v1;
use lictor_rules::{
    TextMatcher,
    authorization_headers::{CERTIFICATE_HEADERS, is_protected, may_reach_backend},
};
use lictor_sidecar_net::{
    fetch::Failure,
    http_client::{ClientError, ReceivedBody},
};

use super::{
    BodyPrefix, CheckError, Decision, Origin,
    client::ServiceClient,
    headers::{PARTIAL_BODY, add_forwarded_headers, identity_header, parse_added_headers},
};
use crate::{connector::Connector, jwt::is_same_cgi_name};

/// The response header in which a service lists request headers to remove, separated by commas.
const HEADERS_TO_REMOVE: HeaderName = HeaderName::from_static("x-envoy-auth-headers-to-remove");

pub(super) struct HttpService {
    client: ServiceClient,
    path_prefix: String,
    added_headers: HeaderMap,
    allowed_headers: HeaderNames,
    upstream_headers: HeaderNames,
    /// The whole names among `upstream_headers`.
    named_upstream_headers: Vec<HeaderName>,
    appended_upstream_headers: HeaderNames,
    client_headers: HeaderNames,
    client_headers_on_success: HeaderNames,
}

/// A set of header names, given as patterns.
pub(super) struct HeaderNames(Vec<TextMatcher>);

impl HttpService {
    pub(super) fn new(
        settings: &v1::ExternalAuthorization,
        connector: &Connector,
    ) -> Result<Self, Failure> {
        let prefix = &settings.path_prefix;
        let is_path = prefix.starts_with('/') && prefix.parse::<http::Uri>().is_ok();
        if !prefix.is_empty() && !is_path {
            return Err(format!("the path prefix {prefix:?} is not a path such as /check").into());
        }
        Ok(Self {
            client: ServiceClient::new(settings, connector)?,
            path_prefix: prefix.clone(),
            added_headers: parse_added_headers(&settings.added_headers)?,
            allowed_headers: HeaderNames::compile(&settings.allowed_headers)?,
            upstream_headers: HeaderNames::compile(&settings.upstream_headers)?,
            named_upstream_headers: settings
                .upstream_headers
                .iter()
                .filter_map(whole_name)
                .collect(),
            appended_upstream_headers: HeaderNames::compile(&settings.appended_upstream_headers)?,
            client_headers: HeaderNames::compile(&settings.client_headers)?,
            client_headers_on_success: HeaderNames::compile(&settings.client_headers_on_success)?,
        })
    }

    pub(super) async fn check(
        &self,
        origin: Origin<'_>,
        request: &mut Parts,
        body: Option<&BodyPrefix>,
    ) -> Result<Decision, CheckError> {
        let response = self.client.send(|| self.check_request(origin, request, body)).await?;
        let status = response.status();
        if status != StatusCode::OK && (200..500).contains(&status.as_u16()) {
            let mut denial = self.denial(response);
            if request.uri.path().contains("//") {
                self.remove_prefix_from_redirect(&mut denial);
            }
            return Ok(Decision::Deny(denial));
        }
        let (mut head, received) = response.into_parts();
        if let Some(error @ ClientError::TooLarge(_)) = received.error {
            return Err(CheckError::local(error));
        }
        if status != StatusCode::OK {
            return Err(CheckError::service(format!("the response has status {status}")));
        }
        let added = select_headers(&head.headers, |it| self.client_headers_on_success.contains(it));
        if origin.ids.is_none() {
            head.headers = select_headers(&head.headers, |name| {
                may_reach_backend(name)
                    && !list_items(&head.headers, header::CONNECTION).any(|own| own == name)
                    && (!describes_response(name) || self.named_upstream_headers.contains(name))
            });
            self.remove_forged_headers(&head.headers, &mut request.headers);
        }
        self.change_request_headers(&head.headers, &mut request.headers);
        Ok(Decision::Allow(added))
    }

    /// A client must not supply a header that the service may set, even if the service omits it.
    fn remove_forged_headers(&self, from_service: &HeaderMap, headers: &mut HeaderMap) {
        let returned = from_service.keys().filter(|name| self.upstream_headers.contains(name));
        let reserved = Vec::from_iter(returned.chain(&self.named_upstream_headers));
        let is_forged = |name: &&HeaderName| {
            !is_protected(name) && reserved.iter().any(|it| is_same_cgi_name(it, name))
        };
        for name in Vec::from_iter(headers.keys().filter(is_forged).cloned()) {
            headers.remove(name);
        }
    }

    fn check_request(
        &self,
        origin: Origin<'_>,
        request: &Parts,
        body: Option<&BodyPrefix>,
    ) -> Result<Request<Bytes>, Failure> {
        let mut headers = select_headers(&request.headers, |name| {
            name == header::AUTHORIZATION || self.allowed_headers.contains(name)
        });
        if let Some(host) = request.headers.get(header::HOST) {
            headers.insert(header::HOST, host.clone());
        }
        match identity_header(origin)? {
            Some((name, identity)) if self.allowed_headers.contains(&name) => {
                headers.insert(name, identity);
            }
            Some(_) => {}
            None => {
                add_forwarded_headers(request, &mut headers)?;
                // The gateway has removed the client's own values.
                for name in
                    CERTIFICATE_HEADERS.iter().filter(|name| self.allowed_headers.contains(name))
                {
                    headers.extend(
                        request.headers.get(name).map(|value| (name.clone(), value.clone())),
                    );
                }
            }
        }
        headers.remove(PARTIAL_BODY);
        if let Some(body) = body {
            let is_partial = if body.is_partial { "true" } else { "false" };
            headers.insert(PARTIAL_BODY, HeaderValue::from_static(is_partial));
        }
        let data = body.map(|body| body.data.clone()).unwrap_or_default();
        headers.insert(header::CONTENT_LENGTH, data.len().into());
        headers.extend(self.added_headers.clone());
        let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
        let mut check = Request::builder()
            .method(request.method.clone())
            .uri(format!("{}{target}", self.path_prefix))
            .body(data)?;
        *check.headers_mut() = headers;
        Ok(check)
    }

    fn change_request_headers(&self, from_service: &HeaderMap, headers: &mut HeaderMap) {
        // Extending by a whole map replaces the existing values of its names.
        headers.extend(select_headers(from_service, |name| self.upstream_headers.contains(name)));
        let appended = select_headers(from_service, |name| {
            self.appended_upstream_headers.contains(name) && !self.upstream_headers.contains(name)
        });
        for (name, value) in &appended {
            headers.append(name.clone(), value.clone());
        }
        for name in list_items(from_service, HEADERS_TO_REMOVE).filter(|name| !is_protected(name)) {
            headers.remove(name);
        }
    }

    /// Go's servers redirect a path with `//` to its clean form. That includes the path prefix, which
    /// means nothing to the client.
    fn remove_prefix_from_redirect(&self, denial: &mut Response<Bytes>) {
        let is_cleanup = matches!(denial.status().as_u16(), 301 | 307 | 308);
        // A browser reads a location that starts with `//` or `/\` as the name of another host.
        if let Some(location) =
            denial.headers_mut().get_mut(header::LOCATION).filter(|_| is_cleanup)
            && let Some(path @ [b'/', rest @ ..]) =
                location.as_bytes().strip_prefix(self.path_prefix.as_bytes())
            && !matches!(rest, [b'/' | b'\\' | b'\t', ..])
            && let Ok(path) = HeaderValue::from_bytes(path)
        {
            *location = path;
        }
    }

    /// An incomplete or oversized body is left out, and the status and the headers are kept.
    fn denial(&self, response: Response<ReceivedBody>) -> Response<Bytes> {
        let (head, body) = response.into_parts();
        let mut denial = Response::new(body.into_complete().unwrap_or_default());
        *denial.status_mut() = head.status;
        *denial.headers_mut() = select_headers(&head.headers, |name| {
            self.client_headers.is_empty_or_contains(name)
                || name == header::WWW_AUTHENTICATE
                || name == header::LOCATION
        });
        denial
    }
}

impl HeaderNames {
    pub(super) fn compile(patterns: &[v1::TextMatch]) -> Result<Self, Failure> {
        let compile = |pattern: &v1::TextMatch| {
            TextMatcher::compile(&v1::TextMatch { ignore_case: true, ..pattern.clone() })
        };
        Ok(Self(patterns.iter().map(compile).collect::<Result<_, _>>()?))
    }

    pub(super) fn is_empty_or_contains(&self, name: &HeaderName) -> bool {
        self.0.is_empty() || self.contains(name)
    }

    fn contains(&self, name: &HeaderName) -> bool {
        self.0.iter().any(|pattern| pattern.matches(name.as_str().as_bytes()))
    }
}

fn whole_name(pattern: &v1::TextMatch) -> Option<HeaderName> {
    match pattern.comparison.as_ref()? {
        v1::text_match::Comparison::Exact(name) => name.parse().ok(),
        _ => None,
    }
}

/// Returns the header names that the header `list` has, separated by commas.
fn list_items(headers: &HeaderMap, list: HeaderName) -> impl Iterator<Item = HeaderName> {
    let values = headers.get_all(list).into_iter();
    let items = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.filter_map(|item| HeaderName::from_bytes(item.trim_ascii()).ok())
}

/// On a request, these headers would misdescribe the client's body, so `*` does not include them.
fn describes_response(name: &HeaderName) -> bool {
    name.as_str().starts_with("content-") || name == header::SET_COOKIE
}

/// Copies the selected headers, except for protected ones.
fn select_headers(headers: &HeaderMap, is_selected: impl Fn(&HeaderName) -> bool) -> HeaderMap {
    let selected = headers.iter().filter(|(name, _)| !is_protected(name) && is_selected(name));
    selected.map(|(name, value)| (name.clone(), value.clone())).collect()
}
