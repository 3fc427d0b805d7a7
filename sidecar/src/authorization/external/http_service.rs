//! Asks an HTTP authorization service.
//!
//! The service receives the request's method, path and selected headers, without the body. Status
//! 200 allows the request, and a 5xx status is a failure. Any other response goes to the client.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header, request::Parts,
};
use http_body_util::Full;
use lictor_api::mesh::v1;
use lictor_rules::TextMatcher;

use super::{
    Decision,
    client::{ServiceClient, ServiceResponse},
    headers::{identity_header, is_protected, parse_added_headers},
};
use crate::{
    authorization::{Caller, connector::Connector},
    net::fetch::Failure,
};

/// The response header in which a service lists request headers to remove, separated by commas.
const HEADERS_TO_REMOVE: &str = "x-envoy-auth-headers-to-remove";

pub(super) struct HttpService {
    client: ServiceClient,
    path_prefix: String,
    added_headers: HeaderMap,
    allowed_headers: HeaderNames,
    upstream_headers: HeaderNames,
    appended_upstream_headers: HeaderNames,
    client_headers: HeaderNames,
    client_headers_on_success: HeaderNames,
}

/// A set of header names, given as patterns.
struct HeaderNames(Vec<TextMatcher>);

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
            appended_upstream_headers: HeaderNames::compile(&settings.appended_upstream_headers)?,
            client_headers: HeaderNames::compile(&settings.client_headers)?,
            client_headers_on_success: HeaderNames::compile(&settings.client_headers_on_success)?,
        })
    }

    pub(super) async fn check(
        &self,
        caller: &Caller,
        request: &mut Parts,
    ) -> Result<Decision, Failure> {
        let check = self.check_request(caller, request)?;
        let response = self.client.send(check).await?;
        let (status, headers) = (response.head.status, &response.head.headers);
        if status == StatusCode::OK {
            self.change_request_headers(headers, &mut request.headers);
            let is_added = |name: &HeaderName| self.client_headers_on_success.contains(name);
            Ok(Decision::Allow(select_headers(headers, is_added)))
        } else if (200..500).contains(&status.as_u16()) {
            Ok(Decision::Deny(self.denial(response)))
        } else {
            Err(format!("the response has status {status}").into())
        }
    }

    fn check_request(
        &self,
        caller: &Caller,
        request: &Parts,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let mut headers = select_headers(&request.headers, |name| {
            name == header::AUTHORIZATION || self.allowed_headers.contains(name)
        });
        if let Some(host) = request.headers.get(header::HOST) {
            headers.insert(header::HOST, host.clone());
        }
        let (name, identity) = identity_header(caller)?;
        if self.allowed_headers.contains(&name) {
            headers.insert(name, identity);
        }
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        headers.extend(self.added_headers.clone());
        let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
        let mut check = Request::builder()
            .method(request.method.clone())
            .uri(format!("{}{target}", self.path_prefix))
            .body(Full::default())?;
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
        let lists = from_service.get_all(HEADERS_TO_REMOVE);
        for name in lists.iter().flat_map(|list| list.as_bytes().split(|byte| *byte == b',')) {
            if let Ok(name) = HeaderName::from_bytes(name.trim_ascii())
                && !is_protected(&name)
            {
                headers.remove(name);
            }
        }
    }

    fn denial(&self, response: ServiceResponse) -> Response<Bytes> {
        let mut denial = Response::new(response.body.unwrap_or_default());
        *denial.status_mut() = response.head.status;
        *denial.headers_mut() = select_headers(&response.head.headers, |name| {
            self.client_headers.0.is_empty()
                || self.client_headers.contains(name)
                || name == header::WWW_AUTHENTICATE
                || name == header::LOCATION
        });
        denial
    }
}

impl HeaderNames {
    fn compile(patterns: &[v1::TextMatch]) -> Result<Self, Failure> {
        let compile = |pattern: &v1::TextMatch| {
            TextMatcher::compile(&v1::TextMatch { ignore_case: true, ..pattern.clone() })
        };
        Ok(Self(patterns.iter().map(compile).collect::<Result<_, _>>()?))
    }

    fn contains(&self, name: &HeaderName) -> bool {
        self.0.iter().any(|pattern| pattern.matches(name.as_str().as_bytes()))
    }
}

/// Copies the selected headers, except for protected ones.
fn select_headers(headers: &HeaderMap, is_selected: impl Fn(&HeaderName) -> bool) -> HeaderMap {
    let selected = headers.iter().filter(|(name, _)| !is_protected(name) && is_selected(name));
    selected.map(|(name, value)| (name.clone(), value.clone())).collect()
}
