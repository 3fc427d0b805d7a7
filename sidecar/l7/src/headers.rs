//! Validates requests, and converts requests and responses between connections and HTTP versions.
//!
//! After [`prepare_request`], every request has the same form: a URI without scheme and authority,
//! one `host` header, and no header that applies only to the client's connection.

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, Version,
    header::{self, Entry},
    request::Parts,
    uri::{Authority, PathAndQuery, Scheme},
};
use hyper::body::Body;

use lictor_sidecar_base::outcome::{Class, Outcome};

use crate::target::repair_authority;

pub const CLIENT_CERTIFICATE: HeaderName = HeaderName::from_static("x-forwarded-client-cert");
/// Marks a response of the destination's sidecar to a request that its application did not receive.
pub const UNREACHED: HeaderName = HeaderName::from_static("x-lictor-unreached");
/// Marks the first response on a connection between two lictor sidecars.
pub const LICTOR_PEER: HeaderName = HeaderName::from_static("x-lictor-peer");
pub const VOUCHED_CALLER: HeaderName =
    HeaderName::from_static(lictor_api::types::peering::CALLER_HEADER);
pub const REASON: HeaderName = HeaderName::from_static(lictor_api::mesh::REASON_HEADER);
pub const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const WEBSOCKET: HeaderValue = HeaderValue::from_static("websocket");

/// Headers that apply to one connection (RFC 9110, section 7.6.1).
fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade"
    )
}

/// Returns whether a client's header is dropped although it is not hop-by-hop. CGI and WSGI servers
/// treat `_` in a name like `-`, so every spelling of the certificate header is dropped.
fn is_reserved(name: &HeaderName) -> bool {
    let name = name.as_str();
    // This proxy answers `expect: 100-continue` itself.
    name == "expect"
        || name.len() == CLIENT_CERTIFICATE.as_str().len()
            && name.replace('_', "-") == CLIENT_CERTIFICATE.as_str()
}

/// Validates a request and brings it into the common form. `default_host` is used for an HTTP/1.0
/// request without a `host` header. A WebSocket request keeps its `upgrade` header, and with
/// `is_lenient` so does a request for another protocol.
pub(crate) fn prepare_request(
    head: &mut Parts,
    default_host: &str,
    is_lenient: bool,
) -> Result<(), Outcome> {
    if head.method == Method::CONNECT {
        return Err(Outcome::because(Class::Unsupported, "the method CONNECT is not supported"));
    }
    head.extensions.clear();
    move_authority_to_host_header(head, default_host)?;
    let headers = &mut head.headers;
    if head.version == Version::HTTP_2 {
        if has_several(headers, &header::CONTENT_LENGTH) {
            return Err(bad_request("the request has several Content-Length headers"));
        }
        join_cookies(headers);
    }
    if headers.keys().any(|name| is_hop_by_hop(name) || is_reserved(name)) {
        remove_client_headers(headers, head.version, is_lenient)?;
    }
    Ok(())
}

/// Adds the scheme of a sidecar's client, unless an earlier proxy has named one.
pub(crate) fn add_default_scheme(headers: &mut HeaderMap) {
    headers.entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static("http"));
}

fn move_authority_to_host_header(head: &mut Parts, default_host: &str) -> Result<(), Outcome> {
    let invalid = || bad_request("the Host header is not valid");
    if has_several(&head.headers, &header::HOST) {
        return Err(bad_request("the request has several Host headers"));
    }
    if let Some(authority) = head.uri.authority() {
        let host = HeaderValue::from_str(authority.as_str()).map_err(|_| invalid())?;
        head.headers.insert(header::HOST, host);
        let path = head.uri.path_and_query().cloned();
        head.uri = path.ok_or_else(|| bad_request("the request has no path"))?.into();
    }
    if !(head.uri.path().starts_with('/') || head.method == Method::OPTIONS && head.uri == "*") {
        return Err(bad_request("the path does not start with /"));
    }
    let host = match head.headers.entry(header::HOST) {
        Entry::Occupied(host) => host.into_mut(),
        Entry::Vacant(missing) if head.version == Version::HTTP_10 => {
            let host = HeaderValue::from_str(default_host).ok().filter(|host| !host.is_empty());
            missing.insert(host.unwrap_or(HeaderValue::from_static("localhost")))
        }
        Entry::Vacant(_) => return Err(bad_request("the request has no Host header")),
    };
    let is_invalid = |byte: &u8| !byte.is_ascii_graphic() || b"@/\\?#".contains(byte);
    if host.as_bytes().iter().any(is_invalid) { Err(invalid()) } else { Ok(()) }
}

fn remove_client_headers(
    headers: &mut HeaderMap,
    version: Version,
    is_lenient: bool,
) -> Result<(), Outcome> {
    if has_other_transfer_coding(headers) {
        return Err(bad_request("the only supported Transfer-Encoding is chunked"));
    }
    let lists =
        |name, item: &[u8]| list_items(headers, name).any(|it| it.eq_ignore_ascii_case(item));
    let accepts_trailers = lists(&header::TE, b"trailers");
    let wants_upgrade = version == Version::HTTP_11 && lists(&header::CONNECTION, b"upgrade");
    // Any other offer is ignored (RFC 9110, section 7.8). A tunnel could carry unchecked requests.
    // Java's client offers `h2c` with every request, and works without it.
    let upgrade = match wants_upgrade {
        true if lists(&header::UPGRADE, b"websocket") => Some(WEBSOCKET),
        true if is_lenient && !lists(&header::UPGRADE, b"h2c") => {
            headers.get(header::UPGRADE).cloned()
        }
        _ => None,
    };
    remove_hop_by_hop_headers(headers);
    remove_matching(headers, is_reserved);
    if accepts_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = upgrade {
        mark_upgrade(headers, protocol);
    }
    Ok(())
}

/// Returns whether a body has a transfer coding that this proxy cannot remove.
pub(crate) fn has_other_transfer_coding(headers: &HeaderMap) -> bool {
    let mut codings = list_items(headers, &header::TRANSFER_ENCODING);
    codings
        .next()
        .is_some_and(|it| !it.eq_ignore_ascii_case(b"chunked") || codings.next().is_some())
}

/// Returns whether a client waits for status 100 before it sends its body.
pub(crate) fn expects_continue(head: &Parts) -> bool {
    let expectation = head.headers.get(header::EXPECT).filter(|_| head.version != Version::HTTP_10);
    expectation.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

/// Removes the fields from a request's trailers that a client may not send as headers either.
pub(crate) fn remove_reserved_trailers(trailers: &mut HeaderMap) {
    remove_matching(trailers, |name| is_reserved(name) || is_hop_by_hop(name));
}

/// Returns the end of a chunked body with `trailers`. Fields that affect the framing are left out.
pub(crate) fn encode_last_chunk(trailers: &HeaderMap) -> Vec<u8> {
    let mut text = b"0\r\n".to_vec();
    for (name, value) in trailers {
        if !is_hop_by_hop(name) && name != header::CONTENT_LENGTH {
            text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
    }
    text.extend_from_slice(b"\r\n");
    text
}

pub(crate) fn mark_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

/// Returns whether a request in the common form, or a 101 response, switches to WebSocket.
pub fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Removes the headers that apply to one connection, including those that `connection` names.
pub fn remove_hop_by_hop_headers(headers: &mut HeaderMap) {
    if !headers.keys().any(is_hop_by_hop) {
        return;
    }
    // RFC 9112, section 6.3: `Content-Length` must not be forwarded with `Transfer-Encoding`.
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    let is_option = |item: &&[u8]| {
        [&b"keep-alive"[..], b"close", b"host", b"content-length"]
            .iter()
            .any(|known| item.eq_ignore_ascii_case(known))
    };
    let named = list_items(headers, &header::CONNECTION).filter(|item| !is_option(item));
    let named: Vec<_> = named.filter_map(|item| HeaderName::from_bytes(item).ok()).collect();
    for name in named {
        headers.remove(name);
    }
    remove_matching(headers, is_hop_by_hop);
}

/// Removes the headers from an application's response that only a sidecar may send.
pub fn remove_sidecar_markers(headers: &mut HeaderMap) {
    if headers.keys().any(|name| name.as_str().starts_with("x-lictor-")) {
        for marker in [UNREACHED, LICTOR_PEER, REASON] {
            headers.remove(marker);
        }
    }
}

/// Removes the headers of a request that HTTP/2 forbids. A route may have added them.
pub(crate) fn remove_illegal_http2_headers(headers: &mut HeaderMap) {
    remove_matching(headers, |name| is_hop_by_hop(name) && name != header::TE);
    if headers.get_all(header::TE).iter().any(|value| value != "trailers") {
        headers.remove(header::TE);
    }
}

fn remove_matching(headers: &mut HeaderMap, matches: fn(&HeaderName) -> bool) {
    while let Some(name) = headers.keys().find(|name| matches(name)).cloned() {
        headers.remove(name);
    }
}

/// Returns the items of a header whose values are comma-separated lists.
fn list_items<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn has_several(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get_all(name).iter().nth(1).is_some()
}

/// HTTP/2 may split the `cookie` header, and HTTP/1.1 allows only one (RFC 9113, section 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    if has_several(headers, &header::COOKIE) {
        let parts: Vec<_> =
            headers.get_all(header::COOKIE).iter().map(|it| it.as_bytes()).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&parts.join(&b"; "[..])) {
            headers.insert(header::COOKIE, joined);
        }
    }
}

/// Builds the request for one attempt from a request in the common form.
pub fn build_request<B: Body>(
    head: &Parts,
    is_http2: bool,
    body: B,
) -> Result<Request<B>, Outcome> {
    let mut headers = head.headers.clone();
    let (uri, version) = if is_http2 {
        let host = headers.remove(header::HOST);
        let authority = host.and_then(|host| match repair_authority(host.as_bytes()) {
            Some(repaired) => Authority::try_from(repaired).ok(),
            None => Authority::try_from(host.as_bytes()).ok(),
        });
        let mut uri = http::uri::Parts::default();
        (uri.scheme, uri.authority) = (Some(Scheme::HTTP), authority);
        let path = head.uri.path_and_query().cloned();
        uri.path_and_query = Some(path.unwrap_or(PathAndQuery::from_static("/")));
        let uri = Uri::from_parts(uri).map_err(|_| bad_request("the Host header is not valid"))?;
        (uri, Version::HTTP_2)
    } else {
        if !body.is_end_stream() {
            // Without this header, hyper would drop the body of a GET request.
            if !headers.contains_key(header::CONTENT_LENGTH) {
                headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }
        } else if matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
            // Some servers respond with status 411 to these methods without a length.
            headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        (head.uri.clone(), Version::HTTP_11)
    };
    let mut request = Request::new(body);
    (*request.method_mut(), *request.uri_mut()) = (head.method.clone(), uri);
    (*request.version_mut(), *request.headers_mut()) = (version, headers);
    if !head.extensions.is_empty() {
        request.extensions_mut().clone_from(&head.extensions);
    }
    Ok(request)
}

/// Some HTTP/2 servers reject a request whose scheme differs from the connection's.
pub fn set_https_scheme<B>(request: &mut Request<B>) {
    let mut parts = request.uri().clone().into_parts();
    parts.scheme = Some(Scheme::HTTPS);
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
}

fn bad_request(reason: &str) -> Outcome {
    Outcome::because(Class::BadRequest, reason)
}

#[cfg(test)]
mod tests;
