//! The headers that a proxy may exchange with an authorization service.

use http::HeaderName;
use lictor_api::types::config_entry::ExternalAuth;

use crate::error::InvalidRule;

/// The headers in which a gateway describes the verified certificate of its client. A backend's
/// sidecar replaces the first one with the gateway's own certificate.
pub const CERTIFICATE_HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("x-forwarded-client-cert"),
    HeaderName::from_static("x-lictor-client-cert"),
];

/// Returns whether a header is neither copied nor changed on behalf of a service. These headers
/// control the framing or the connection, or belong to the proxy.
pub fn is_protected(name: &HeaderName) -> bool {
    const PROTECTED: [&str; 11] = [
        "connection",
        "content-length",
        "expect",
        "host",
        "keep-alive",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "x-forwarded-client-cert",
    ];
    PROTECTED.contains(&name.as_str()) || name.as_str().starts_with("x-lictor-")
}

/// Returns whether a gateway may copy a header from the service's response into the request.
pub fn may_reach_backend(name: &HeaderName) -> bool {
    const FOR_PROXIES: [&str; 4] =
        ["authority", "http2-settings", "proxy-authenticate", "proxy-authorization"];
    !is_protected(name) && !FOR_PROXIES.contains(&name.as_str())
}

/// Checks that a gateway can copy every header that a new `ExternalAuth` lists. In a stored one,
/// the gateway skips such headers.
///
/// # Errors
/// The first header that is never copied.
pub fn check_listed_headers(service: &ExternalAuth) -> Result<(), InvalidRule> {
    let is_grpc = service.protocol.eq_ignore_ascii_case("grpc");
    let reaches_service = |name: &HeaderName| {
        is_grpc
            || !is_protected(name)
            || CERTIFICATE_HEADERS.contains(name)
            || matches!(name.as_str(), "host" | "content-length")
    };
    let check = |names: &[String], is_copied: &dyn Fn(&HeaderName) -> bool, receiver: &str| {
        let mut names = names.iter().filter_map(|name| HeaderName::try_from(name).ok());
        names.find(|name| !is_copied(name)).map_or(Ok(()), |name| {
            Err(InvalidRule(format!(
                "ExternalAuth lists the header {name:?} for the {receiver}, but only the gateway \
                 may set it: remove it from the list"
            )))
        })
    };
    check(&service.allowed_headers, &reaches_service, "service")?;
    check(&service.allowed_response_headers, &may_reach_backend, "backend")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_reject_the_headers_that_are_never_copied() {
        for (name, for_service, for_backend) in [
            ("Cookie", true, true),
            ("*", true, true),
            ("Host", true, false),
            ("X-Lictor-Client-Cert", true, false),
            ("Proxy-Authorization", true, false),
            ("HTTP2-Settings", true, false),
            ("Transfer-Encoding", false, false),
            ("x-lictor-reason", false, false),
        ] {
            let list = vec![name.to_owned()];
            let sent = ExternalAuth { allowed_headers: list.clone(), ..<_>::default() };
            let copied = ExternalAuth { allowed_response_headers: list, ..<_>::default() };
            let results = [sent, copied].map(|service| check_listed_headers(&service).is_ok());
            assert_eq!(results, [for_service, for_backend], "{name}");
        }
    }
}
