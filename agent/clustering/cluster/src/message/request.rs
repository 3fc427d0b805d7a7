//! A parsed request: path, query parameters, relevant headers, body and sender.
//!
//! INVARIANT: a request holds no reference to the connection's read buffer. Otherwise a blocking
//! query would keep the buffer alive while it waits.

use std::{
    borrow::Cow,
    fs::File,
    net::{IpAddr, SocketAddr},
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method,
    header::{ACCEPT_ENCODING, AUTHORIZATION, CACHE_CONTROL},
    request::Parts,
};
use lictor_api::Secret;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::message::{headers, parameters::Parameters};

/// Characters that Go escapes in a query string.
const QUERY_ESCAPE_SET: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Header that marks a request that a server forwarded to the leader. If the receiver is not the
/// leader, it responds with status 421 and does not execute the request. The header is ignored
/// unless another agent sent it.
pub const TO_LEADER: HeaderName = HeaderName::from_static("x-lictor-to-leader");

/// Header that counts how many times a request has been forwarded. The header is ignored unless
/// another agent sent it.
const HOPS_HEADER: HeaderName = HeaderName::from_static("x-lictor-hops");

/// Header that marks an HTTP request or a gRPC call that has crossed a plaintext connection beyond
/// loopback. It can only restrict, so it is accepted from any sender.
pub const PLAINTEXT_HEADER: &str = "x-lictor-plaintext";
const PLAINTEXT_NAME: HeaderName = HeaderName::from_static(PLAINTEXT_HEADER);

const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-consul-token");

/// Consul Enterprise headers, with Consul's capitalization.
const ENTERPRISE_HEADERS: [(HeaderName, &str); 2] = [
    (HeaderName::from_static("x-consul-namespace"), "X-Consul-Namespace"),
    (HeaderName::from_static("x-consul-partition"), "X-Consul-Partition"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the path or the query is not percent-encoded UTF-8")]
pub struct MalformedRequest;

/// The remote end of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    Tcp(SocketAddr),
    /// A Unix socket client, authorized by the socket's file permissions.
    Unix,
    /// Another agent that is forwarding a client's request.
    Forwarded {
        /// Address of the forwarding agent.
        address: SocketAddr,
        /// True if the forwarding agent is a server in this datacenter that has already authorized
        /// the request.
        is_authorized: bool,
    },
}

impl Peer {
    /// Returns the address of the client, or of the forwarding agent.
    pub fn ip(self) -> Option<std::net::IpAddr> {
        match self {
            Self::Tcp(address) | Self::Forwarded { address, .. } => Some(address.ip()),
            Self::Unix => None,
        }
    }

    /// Adds [`PLAINTEXT_HEADER`] to a request from this peer, unless the connection is private: it
    /// has TLS, or it does not leave this machine.
    pub fn mark_if_plaintext(self, is_private: bool, headers: &mut HeaderMap) {
        if !is_private && self.ip().is_some_and(|ip| !ip.to_canonical().is_loopback()) {
            headers.insert(PLAINTEXT_NAME, HeaderValue::from_static("1"));
        }
    }

    /// Returns whether another agent forwarded the request.
    pub fn is_forwarded(self) -> bool {
        matches!(self, Self::Forwarded { .. })
    }

    /// Returns whether another server has authorized the request.
    pub fn is_authorized(self) -> bool {
        matches!(self, Self::Forwarded { is_authorized: true, .. })
    }
}

/// An HTTP API request. The content is on the heap because every future on the way to the handler
/// stores the request, often twice. Clones share the content until one of them changes it.
#[derive(Clone)]
pub struct Request(Arc<Content>);

/// The content of a [`Request`].
#[derive(Clone)]
pub struct Content {
    /// The body. Its size limit has already been enforced.
    pub body: Bytes,
    /// The uploaded snapshot archive, if the request has one. `body` is empty in that case.
    pub archive: Option<Arc<File>>,
    pub peer: Peer,
    method: Method,
    /// The raw path and query.
    uri: String,
    path_bytes: usize,
    /// Depends only on the path, so clones can share it.
    tail: OnceLock<String>,
    parameters: Parameters,
    headers: Headers,
    origin: Origin,
}

/// The origin of a request forwarded by another agent in this datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// Node name of the forwarding agent.
    pub agent: String,
    /// Address of the original client, if it connected over TCP.
    pub client: Option<IpAddr>,
}

/// The request headers that the agent uses.
#[derive(Clone)]
struct Headers {
    token: Option<Secret>,
    cache_control: Option<String>,
    accepts_gzip: bool,
    enterprise: Option<&'static str>,
    is_to_leader: bool,
    is_plaintext: bool,
    hops: u8,
}

impl Headers {
    fn read(headers: &HeaderMap, peer: Peer) -> Self {
        let text = |name: HeaderName| headers::get(headers, &name)?.to_str().ok();
        // Decode lossily, so that a token with invalid bytes is rejected instead of being treated
        // as absent.
        let lossy = |name: HeaderName| {
            let value = headers::get(headers, &name).filter(|value| !value.is_empty())?;
            Some(String::from_utf8_lossy(value.as_bytes()))
        };
        let bearer = || {
            let credentials = lossy(AUTHORIZATION)?;
            let (scheme, token) = credentials.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| Secret::from(token.trim()))
        };
        let from_agent = |name| text(name).filter(|_| peer.is_forwarded());
        Self {
            token: lossy(TOKEN_HEADER).map(|token| Secret::from(&*token)).or_else(bearer),
            cache_control: text(CACHE_CONTROL).map(str::to_owned),
            accepts_gzip: text(ACCEPT_ENCODING).is_some_and(accepts_gzip),
            enterprise: ENTERPRISE_HEADERS.into_iter().find_map(|(name, written)| {
                text(name).filter(|value| !value.is_empty()).map(|_| written)
            }),
            is_to_leader: from_agent(TO_LEADER).is_some(),
            is_plaintext: headers::get(headers, &PLAINTEXT_NAME).is_some(),
            hops: from_agent(HOPS_HEADER).and_then(|hops| hops.parse().ok()).unwrap_or(0),
        }
    }
}

impl Request {
    /// Parses the head of a request.
    ///
    /// # Errors
    /// Fails if the query is not percent-encoded UTF-8.
    pub fn new(head: Parts, body: Bytes, peer: Peer) -> Result<Self, MalformedRequest> {
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        Ok(Self(Arc::new(Content {
            body,
            archive: None,
            peer,
            uri: uri(path, query),
            path_bytes: path.len(),
            tail: OnceLock::new(),
            parameters: Parameters::read(query).map_err(|_| MalformedRequest)?,
            headers: Headers::read(&head.headers, peer),
            origin: Origin::default(),
            method: head.method,
        })))
    }

    pub fn method(&self) -> &Method {
        &self.0.method
    }

    /// Returns the raw path, without the query.
    pub fn path(&self) -> &str {
        &self.0.uri[..self.0.path_bytes]
    }

    /// Returns the percent-decoded path after the route's prefix, such as a key or a service name.
    /// The result may be empty or contain slashes.
    pub fn tail(&self) -> &str {
        self.0.tail.get().map_or("", String::as_str)
    }

    /// Returns all decoded query parameters in request order.
    pub fn query(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.parameters.pairs()
    }

    /// Returns the first value of a query parameter. A parameter without a value yields `""`.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.0.parameters.get(name)
    }

    /// Returns all values of a repeated query parameter.
    pub fn params(&self, name: &str) -> impl Iterator<Item = &str> {
        self.query().filter(move |(key, _)| *key == name).map(|(_, value)| value)
    }

    /// Returns whether a query parameter is present, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.param(name).is_some()
    }

    /// Returns how many times the request has been forwarded.
    pub fn hops(&self) -> u8 {
        self.0.headers.hops
    }

    /// Increments the count of how many times the request has been forwarded.
    pub fn add_hop(&mut self) {
        self.headers.hops = self.hops().saturating_add(1);
    }

    /// Returns whether any hop was a plaintext connection beyond loopback.
    pub fn is_plaintext(&self) -> bool {
        self.0.headers.is_plaintext
    }

    pub fn mark_plaintext(&mut self) {
        self.headers.is_plaintext = true;
    }

    pub fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
    }

    /// Returns the node name of the agent that first received the request, if that is another agent
    /// in this datacenter.
    pub fn agent(&self) -> Option<&str> {
        Some(self.0.origin.agent.as_str()).filter(|agent| !agent.is_empty())
    }

    /// Returns the client's address, if known.
    pub fn client(&self) -> Option<IpAddr> {
        match self.peer {
            Peer::Tcp(address) => Some(address.ip()),
            Peer::Unix | Peer::Forwarded { .. } => self.0.origin.client,
        }
    }

    /// Returns whether the forwarding server expects this server to be the leader.
    pub fn is_to_leader(&self) -> bool {
        self.0.headers.is_to_leader
    }

    /// Marks the request as addressed to the leader. Call this before forwarding.
    pub fn mark_to_leader(&mut self) {
        self.headers.is_to_leader = true;
    }

    /// Replaces `near=_agent` with this agent's node name before forwarding. Otherwise the receiver
    /// would resolve `_agent` to itself.
    pub fn fill_in_agent(&mut self, node: &str) {
        if self.peer.is_forwarded() || !self.params("near").any(|near| near == "_agent") {
            return;
        }
        let named = format!("near={}", utf8_percent_encode(node, QUERY_ESCAPE_SET));
        let means_agent = |pair: &str| {
            let decoded = Parameters::read(pair).unwrap_or_default();
            decoded.pairs().any(|pair| pair == ("near", "_agent"))
        };
        let pair = |pair| if means_agent(pair) { named.as_str() } else { pair };
        let query = self.raw_query().split('&').map(pair).collect::<Vec<_>>().join("&");
        self.set_query(&query);
    }

    /// Replaces the query string. `query` must be validly escaped.
    fn set_query(&mut self, query: &str) {
        self.uri = uri(self.path(), query);
        self.parameters = Parameters::read(query).expect("what was escaped can be read");
    }

    /// Returns the raw path and query.
    pub fn uri(&self) -> &str {
        &self.0.uri
    }

    /// Overrides the datacenter that the client requested.
    pub fn set_datacenter(&mut self, name: &str) {
        self.replace_params(&["dc", "datacenter"], name);
    }

    pub fn set_param(&mut self, name: &str, value: &str) {
        self.replace_params(&[name], value);
    }

    fn replace_params(&mut self, spellings: &[&str], value: &str) {
        let named = format!("{}={}", spellings[0], utf8_percent_encode(value, QUERY_ESCAPE_SET));
        let mut pairs = self.query_pairs_excluding(spellings);
        pairs.push(&named);
        let query = pairs.join("&");
        self.set_query(&query);
    }

    /// Removes the `index` and `hash` query parameters, so that a blocking query returns
    /// immediately.
    pub fn unblock(&mut self) {
        let query = self.query_pairs_excluding(&["index", "hash"]).join("&");
        self.set_query(&query);
    }

    /// Returns the raw `name=value` pairs, except those in `names`.
    fn query_pairs_excluding(&self, names: &[&str]) -> Vec<&str> {
        let is_other = |pair: &&str| {
            let decoded = Parameters::read(pair).unwrap_or_default();
            !pair.is_empty() && !decoded.pairs().any(|(key, _)| names.contains(&key))
        };
        self.raw_query().split('&').filter(is_other).collect()
    }

    /// Returns the datacenter that the client requested.
    pub fn datacenter(&self) -> Option<&str> {
        ["datacenter", "dc"]
            .into_iter()
            .find_map(|name| self.param(name).filter(|value| !value.is_empty()))
    }

    /// Returns the raw query string.
    pub fn raw_query(&self) -> &str {
        self.0.uri.get(self.0.path_bytes + 1..).unwrap_or_default()
    }

    /// Returns the query as Go encodes it, sorted by key. Omits the token.
    pub fn encoded_query(&self) -> String {
        let encode =
            |text| utf8_percent_encode(text, QUERY_ESCAPE_SET).to_string().replace("%20", "+");
        let mut pairs: Vec<_> = self.query().filter(|(key, _)| *key != "token").collect();
        pairs.sort_by_key(|(key, _)| *key);
        let pairs = pairs.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Returns the client's token from `?token=`, `X-Consul-Token` or `Authorization: Bearer`, in
    /// that order of precedence.
    pub fn token(&self) -> Option<&str> {
        let in_query = self.param("token").filter(|token| !token.is_empty());
        in_query.or_else(|| self.0.headers.token.as_ref().map(Secret::expose))
    }

    /// Returns the `Cache-Control` header.
    pub fn cache_control(&self) -> Option<&str> {
        self.0.headers.cache_control.as_deref()
    }

    /// Returns whether the client accepts a gzip response.
    pub fn accepts_gzip(&self) -> bool {
        self.0.headers.accepts_gzip
    }

    /// Returns the name of a non-empty Consul Enterprise header, if the request has any.
    pub fn enterprise_header(&self) -> Option<&'static str> {
        self.0.headers.enterprise
    }

    /// Returns the headers that the receiver of a forwarded request needs.
    pub fn forwarded_headers(&self) -> impl Iterator<Item = (HeaderName, String)> {
        let Headers { token, is_to_leader, hops, .. } = &self.0.headers;
        let token = token.as_ref().map(|token| (TOKEN_HEADER, token.expose().to_owned()));
        let to_leader = is_to_leader.then(|| (TO_LEADER, "1".to_owned()));
        let hops = (*hops > 0).then(|| (HOPS_HEADER, hops.to_string()));
        let plaintext = self.is_plaintext().then(|| (PLAINTEXT_NAME, "1".to_owned()));
        [plaintext, token, to_leader, hops].into_iter().flatten()
    }

    /// Replaces the request's token header. Does nothing if `token` is not a valid HTTP header
    /// value, because no ACL token can have such a secret.
    pub fn set_token(&mut self, token: &Secret) {
        if HeaderValue::from_str(token.expose()).is_ok() {
            self.headers.token = Some(token.clone());
        }
    }

    /// Removes the client's token, from both the query and the headers.
    pub fn remove_token(&mut self) {
        let query = self.query_pairs_excluding(&["token"]).join("&");
        self.set_query(&query);
        self.headers.token = None;
    }

    /// Strips the route prefix `path` and stores the decoded remainder, which [`Self::tail`]
    /// returns.
    ///
    /// # Errors
    /// Fails if the remainder is not percent-encoded UTF-8.
    pub fn strip(&self, path: &str) -> Result<(), MalformedRequest> {
        let rest = self.path().strip_prefix(path).unwrap_or_default();
        let tail = percent_decode(rest)?;
        self.0.tail.get_or_init(|| tail.into_owned());
        Ok(())
    }
}

impl Deref for Request {
    type Target = Content;

    fn deref(&self) -> &Content {
        &self.0
    }
}

impl DerefMut for Request {
    fn deref_mut(&mut self) -> &mut Content {
        Arc::make_mut(&mut self.0)
    }
}

/// Returns whether an `Accept-Encoding` value allows gzip (RFC 9110 section 12.5.3).
fn accepts_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let refused = weight.trim().strip_prefix("q=").is_some_and(|q| q.parse() == Ok(0.0));
        matches!(name.trim(), "gzip" | "*") && !refused
    })
}

fn uri(path: &str, query: &str) -> String {
    let mark = if query.is_empty() { "" } else { "?" };
    [path, mark, query].concat()
}

fn percent_decode(text: &str) -> Result<Cow<'_, str>, MalformedRequest> {
    percent_decode_str(text).decode_utf8().map_err(|_| MalformedRequest)
}

#[cfg(test)]
mod tests {
    use http::Uri;

    use super::*;

    #[test]
    fn request_does_not_retain_read_buffer() {
        let buffer = Bytes::from("/v1/kv/a%20b?near=n&index=7 secret gzip max-age=3".to_owned());
        let part = |text: &str| {
            let at = std::str::from_utf8(&buffer).unwrap().find(text).unwrap();
            buffer.slice(at..at + text.len())
        };
        let value = |text| HeaderValue::from_maybe_shared(part(text)).unwrap();
        let uri = Uri::from_maybe_shared(part("/v1/kv/a%20b?near=n&index=7")).unwrap();
        let head = http::Request::get(uri)
            .header(TOKEN_HEADER, value("secret"))
            .header(ACCEPT_ENCODING, value("gzip"))
            .header(CACHE_CONTROL, value("max-age=3"));
        let (head, ()) = head.body(()).unwrap().into_parts();
        assert!(!buffer.is_unique());
        let request = Request::new(head, Bytes::new(), Peer::Unix).unwrap();
        request.strip("/v1/kv/").unwrap();
        assert!(buffer.is_unique());
        assert_eq!((request.tail(), request.param("index")), ("a b", Some("7")));
        assert_eq!((request.token(), request.cache_control()), (Some("secret"), Some("max-age=3")));
        assert!(request.accepts_gzip());
    }

    #[test]
    fn clones_share_their_content_until_one_changes() {
        let head = http::Request::get("/v1/kv/a?index=7").body(()).unwrap();
        let request = Request::new(head.into_parts().0, Bytes::new(), Peer::Unix).unwrap();
        let mut clone = request.clone();
        request.strip("/v1/kv/").unwrap();
        assert!(Arc::ptr_eq(&request.0, &clone.0));
        clone.unblock();
        assert_eq!((request.uri(), clone.uri()), ("/v1/kv/a?index=7", "/v1/kv/a"));
    }

    #[test]
    fn unblock_keeps_other_parameters() {
        let head =
            http::Request::get("/v1/kv/a?raw&index=7&wait=1m&has%68=x&dc=b").body(()).unwrap();
        let mut request = Request::new(head.into_parts().0, Bytes::new(), Peer::Unix).unwrap();
        request.unblock();
        assert_eq!(request.uri(), "/v1/kv/a?raw&wait=1m&dc=b");
        request.set_datacenter("c");
        assert_eq!(request.uri(), "/v1/kv/a?raw&wait=1m&dc=c");
        assert!(!request.has("index") && !request.has("hash"));
    }

    #[test]
    fn uses_first_non_empty_token() {
        for (uri, header, authorization, expected) in [
            ("/?token=a", "b", "Bearer c", Some("a")),
            ("/?token=", "b", "Bearer c", Some("b")),
            ("/", "ä", "Bearer c", Some("ä")),
            ("/", "", "bearer c", Some("c")),
            ("/", "", "Basic c", None),
        ] {
            let head = http::Request::get(uri)
                .header(TOKEN_HEADER, header.as_bytes())
                .header(AUTHORIZATION, authorization);
            let (head, ()) = head.body(()).unwrap().into_parts();
            let request = Request::new(head, Bytes::new(), Peer::Unix).unwrap();
            assert_eq!(request.token(), expected, "{uri} {header:?} {authorization}");
        }
    }
}
