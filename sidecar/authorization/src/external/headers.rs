//! Rules for the headers that are exchanged with an authorization service.

use http::{HeaderMap, HeaderName, HeaderValue, request::Parts};
use lictor_api::mesh::v1;
use lictor_rules::authorization_headers::is_protected;
use lictor_sidecar_net::fetch::Failure;

use super::Origin;

const CLIENT_CERTIFICATE: &str = "x-forwarded-client-cert";
/// Tells a service whether it received only a part of the body. A client's value is removed.
pub(super) const PARTIAL_BODY: &str = "x-envoy-auth-partial-body";

/// Returns the `x-forwarded-client-cert` header for a service. Policies often read the caller's
/// identity from this header, so it is built from the verified certificate and never copied.
pub(super) fn identity_header(
    origin: Origin<'_>,
) -> Result<Option<(HeaderName, HeaderValue)>, Failure> {
    let Some([caller, own]) = origin.ids else { return Ok(None) };
    let value = HeaderValue::try_from(format!("By={own};URI={caller}"))?;
    Ok(Some((HeaderName::from_static(CLIENT_CERTIFICATE), value)))
}

/// Describes the request of a gateway's client, as services for single sign-on expect. The values
/// replace those of the client and of trusted proxies.
pub(super) fn add_forwarded_headers(
    request: &Parts,
    headers: &mut HeaderMap,
) -> Result<(), Failure> {
    let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
    let copied = |name: &str| request.headers.get(name).cloned();
    for (name, value) in [
        ("x-forwarded-for", copied("x-forwarded-for")),
        ("x-forwarded-proto", copied("x-forwarded-proto")),
        ("x-forwarded-host", copied("host")),
        ("x-forwarded-method", Some(HeaderValue::from_str(request.method.as_str())?)),
        ("x-forwarded-uri", Some(HeaderValue::from_bytes(target.as_bytes())?)),
    ] {
        headers.extend(value.map(|value| (Some(HeaderName::from_static(name)), value)));
    }
    Ok(())
}

/// Parses the headers that are added to every authorization request.
pub(super) fn parse_added_headers(headers: &[v1::Header]) -> Result<HeaderMap, Failure> {
    let mut parsed = HeaderMap::new();
    for header in headers {
        // The error omits the value, which is often a credential.
        let invalid = || format!("the header {:?} cannot be added to requests", header.name);
        let name = HeaderName::from_bytes(header.name.as_bytes()).ok();
        let name = name.filter(|name| name == "host" || !is_protected(name)).ok_or_else(invalid)?;
        let value = HeaderValue::from_str(&header.value).map_err(|_| invalid())?;
        parsed.try_append(name, value)?;
    }
    Ok(parsed)
}
