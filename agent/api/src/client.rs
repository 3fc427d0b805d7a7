//! An HTTP API client, used by the CLI and the operator.
//!
//! The client uses HTTP/1.1 over TCP, TLS or Unix sockets and reuses connections. It resolves names
//! with hickory-resolver, because static binaries have no `getaddrinfo`. Responses have size and
//! time limits. Error messages match those of Consul's CLI.

mod config;
mod connect;
mod error;
mod transfer;
mod transport;

use std::{io, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper_util::{client::legacy, rt::TokioExecutor};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    GoDuration,
    wire::{self, DecodeError},
};

pub use config::{Config, ConfigError, Token};
pub use error::ClientError;
pub use transfer::{Download, Upload};
pub use transport::{Transport, TransportError};

/// Characters escaped in a name: everything except letters, digits and `-_.~/`. Slashes are kept
/// because KV keys are paths.
const NAME: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');
/// Characters escaped in a whole path. `%` is kept because names are already [escaped](escape).
const PATH: &AsciiSet = &NAME.remove(b'%');
/// Characters escaped in a query parameter value: everything except letters, digits and `-_.~`.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Maximum size of a response body that is buffered in memory.
const MAX_RESPONSE_BYTES: usize = 512 * 1024 * 1024;
/// Default timeout for the response headers and for each body chunk. Agents finish every request
/// sooner than this, except blocking queries.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The wait time assumed for a blocking query without a valid `wait` parameter.
const DEFAULT_WAIT: GoDuration = GoDuration::from_secs(600);

/// Escapes a name for use at the end of a URL path.
///
/// Agents redirect paths that contain an empty, `.` or `..` segment. If the name has such a
/// segment, its slashes and dots are escaped too, so that the agent receives it unchanged.
pub fn escape(name: &str) -> String {
    const WHOLE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    let mut segments = name.strip_suffix('/').unwrap_or(name).split('/');
    let is_clean = segments.all(|segment| !matches!(segment, "" | "." | ".."));
    utf8_percent_encode(name, if is_clean { NAME } else { WHOLE }).to_string()
}

/// A fully buffered HTTP response with any status.
#[derive(Debug, Clone)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    url: String,
}

impl Answer {
    /// Creates a response that did not arrive over the network, for example from an in-process
    /// handler. `url` is the URL of the request.
    pub fn new(url: String, status: StatusCode, headers: HeaderMap, body: Bytes) -> Self {
        Self { status, headers, body, url }
    }

    async fn receive(
        method: &Method,
        url: String,
        response: Response<Incoming>,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let (parts, body) = response.into_parts();
        let (mut body, mut received) = (Limited::new(body, MAX_RESPONSE_BYTES), BytesMut::new());
        loop {
            let frame = timeout(limit, body.frame()).await;
            let frame = frame.map_err(|_| ClientError::timed_out(method, &url, limit))?.transpose();
            match frame.map_err(|error| ClientError::body(method, &url, &*error))? {
                None => break,
                Some(frame) => received.extend(frame.into_data()),
            }
        }
        let body = received.freeze();
        Ok(Self { status: parts.status, headers: parts.headers, body, url })
    }

    /// Returns the body as a string, replacing invalid UTF-8.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Decodes the JSON body, ignoring unknown fields.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        wire::from_slice_lossy(&self.body).map_err(|source| self.decode_error(source))
    }

    /// Parses the body as untyped JSON. Unlike [`Self::json`], this keeps object keys exactly as
    /// the agent wrote them.
    pub fn document(&self) -> Result<Value, ClientError> {
        wire::parse(&self.body).map_err(|source| self.decode_error(source))
    }

    fn decode_error(&self, source: DecodeError) -> ClientError {
        ClientError::Decode { url: self.url.clone(), source }
    }

    /// Returns the `X-Consul-Index` header, or 0 if it is missing or invalid.
    pub fn index(&self) -> u64 {
        self.headers
            .get("x-consul-index")
            .and_then(|value| value.to_str().ok()?.parse().ok())
            .unwrap_or(0)
    }

    /// Returns this response if its status is 2xx, and [`ClientError::Status`] otherwise.
    pub fn success(self) -> Result<Self, ClientError> {
        if self.status.is_success() { Ok(self) } else { Err(self.status_error()) }
    }

    fn status_error(&self) -> ClientError {
        ClientError::Status { status: self.status, body: self.text().trim_end().to_owned() }
    }
}

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A client for one agent. Clones share a connection pool.
#[derive(Clone)]
pub struct Client {
    http: legacy::Client<connect::Connector, Body>,
    base: String,
    config: Config,
    timeout: Duration,
}

impl Client {
    /// Creates a client without connecting. Fails if the address or the TLS settings are invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        let (connector, base) = connect::connector(&config)?;
        let http = legacy::Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { http, base, config, timeout: RESPONSE_TIMEOUT })
    }

    /// Sets the timeout for the response headers and for each body chunk. The default is two
    /// minutes, and [`Duration::MAX`] disables it. The wait time of a blocking query is added to
    /// the timeout.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the agent's address as a URL without a path.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// Sends a GET request and returns the response regardless of its status.
    pub async fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Answer, ClientError> {
        self.send(Method::GET, path, query, Bytes::new()).await
    }

    /// Sends a GET request and decodes the JSON response. A non-2xx status is an error.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, ClientError> {
        self.get(path, query).await?.success()?.json()
    }

    /// Sends a PUT request with a JSON body. A non-2xx status is an error.
    pub async fn put_json(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: &impl Serialize,
    ) -> Result<Answer, ClientError> {
        let body = serde_json::to_vec(body).map_err(ClientError::Encode)?;
        self.send(Method::PUT, path, query, body.into()).await?.success()
    }

    /// Sends a PUT request with a raw body. A non-2xx status is an error.
    pub async fn put(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, ClientError> {
        self.send(Method::PUT, path, query, body).await?.success()
    }

    /// Sends a DELETE request. A non-2xx status is an error.
    pub async fn delete(&self, path: &str, query: &[(&str, &str)]) -> Result<Answer, ClientError> {
        self.send(Method::DELETE, path, query, Bytes::new()).await?.success()
    }

    /// Sends a request with the configured datacenter, consistency mode and token, and returns the
    /// response regardless of its status.
    ///
    /// The caller must [escape] a name at the end of `path`. This method escapes the remaining
    /// characters that are invalid in a URL, and the values in `query`.
    ///
    /// # Errors
    /// [`ClientError::Request`], [`ClientError::Token`] and [`ClientError::TokenHeader`] mean that
    /// nothing was sent. After [`ClientError::Transport`] or [`ClientError::TooLarge`], the request
    /// may have been executed.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, ClientError> {
        let (url, response) = self.request(&method, path, query, in_memory(body)).await?;
        Answer::receive(&method, url, response, self.timeout).await
    }

    /// Sends a GET request and streams the response body. A non-2xx status is an error.
    pub async fn download(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Download, ClientError> {
        let body = in_memory(Bytes::new());
        let (url, response) = self.request(&Method::GET, path, query, body).await?;
        if response.status().is_success() {
            return Ok(Download::new(url, response.into_body(), self.timeout));
        }
        Err(Answer::receive(&Method::GET, url, response, self.timeout).await?.status_error())
    }

    /// Sends a file in a PUT request. The timeout covers the whole upload and the wait for the
    /// response. A non-2xx status is an error.
    pub async fn upload(
        &self,
        path: &str,
        query: &[(&str, &str)],
        file: Upload,
    ) -> Result<Answer, ClientError> {
        let (url, response) = self.request(&Method::PUT, path, query, file.boxed_unsync()).await?;
        Answer::receive(&Method::PUT, url, response, self.timeout).await?.success()
    }

    /// Sends a request and returns its URL and the response, without reading the body.
    fn request<'a>(
        &'a self,
        method: &'a Method,
        path: &'a str,
        query: &'a [(&'a str, &'a str)],
        body: Body,
    ) -> BoxFuture<'a, Result<(String, Response<Incoming>), ClientError>> {
        Box::pin(async move {
            let url = self.url(path, query);
            let mut request = Request::builder().method(method.clone()).uri(&url);
            if let Some((name, value)) = self.config.token.header()? {
                request = request.header(name, value);
            }
            if let Some(user_and_password) = &self.config.basic_auth {
                let encoded = BASE64_STANDARD.encode(user_and_password.expose());
                request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
            }
            let request = request
                .header(header::USER_AGENT, concat!("lictor/", env!("CARGO_PKG_VERSION")))
                .body(body)
                .map_err(|source| ClientError::Request { url: url.clone(), source })?;
            let limit = self.timeout.saturating_add(max_blocking_wait(query));
            let response = timeout(limit, self.http.request(request)).await;
            let response = response.map_err(|_| ClientError::timed_out(method, &url, limit))?;
            let response = response.map_err(|error| {
                let reason = connect::reason(&error);
                ClientError::Transport { method: method.clone(), url: url.clone(), reason }
            })?;
            Ok((url, response))
        })
    }

    fn url(&self, path: &str, query: &[(&str, &str)]) -> String {
        let common = [
            self.config.datacenter.as_deref().map(|datacenter| ("dc", datacenter)),
            self.config.stale.then_some(("stale", "")),
        ];
        let query: Vec<(&str, &str)> =
            query.iter().copied().chain(common.into_iter().flatten()).collect();
        format!("{}{}", self.base, path_and_query(path, &query))
    }
}

/// Builds the percent-encoded request target.
pub fn path_and_query(path: &str, query: &[(&str, &str)]) -> String {
    let mut target = utf8_percent_encode(path, PATH).to_string();
    for (i, (name, value)) in query.iter().enumerate() {
        target.push(if i == 0 { '?' } else { '&' });
        target.push_str(name);
        if !value.is_empty() {
            target.push('=');
            target.extend(utf8_percent_encode(value, QUERY));
        }
    }
    target
}

/// Returns the longest time that an agent may block this request. A request without an index, or
/// with index 0, does not block.
fn max_blocking_wait(query: &[(&str, &str)]) -> Duration {
    let value =
        |name: &str| query.iter().find(|(given, _)| *given == name).map(|(_, value)| *value);
    match value("index") {
        None | Some("0") => Duration::ZERO,
        Some(_) => value("wait").and_then(|wait| wait.parse().ok()).unwrap_or(DEFAULT_WAIT).0,
    }
}

/// Wraps buffered bytes as a request body.
fn in_memory(body: Bytes) -> Body {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use tokio::time::Instant;

    use super::*;

    fn client(address: &str) -> Result<Client, ConfigError> {
        Client::new(Config { address: address.to_owned(), ..Config::default() })
    }

    #[test]
    fn parses_consul_address_forms() {
        for (address, base) in [
            ("", "http://127.0.0.1:8500"),
            ("10.0.0.1:8500", "http://10.0.0.1:8500"),
            ("https://consul.example:8501/", "https://consul.example:8501"),
            ("unix:///run/consul.sock", "http://localhost"),
        ] {
            assert_eq!(client(address).unwrap().base(), base, "{address}");
        }
        for address in ["ftp://x", "http://", "a b"] {
            assert!(client(address).is_err(), "{address}");
        }
    }

    #[test]
    fn reads_environment_and_redacts_secrets() {
        let config = Config::from_vars(|name| match name {
            "CONSUL_HTTP_ADDR" => Some("x:1".to_owned()),
            "CONSUL_HTTP_TOKEN" => Some("s3cret".to_owned()),
            "CONSUL_HTTP_SSL" => Some("true".to_owned()),
            "CONSUL_HTTP_AUTH" => Some("user:passw0rd".to_owned()),
            "CONSUL_CAPATH" => Some("/roots".to_owned()),
            _ => None,
        })
        .unwrap();
        assert!(config.tls && config.address == "x:1");
        assert_eq!(config.ca_path, Some("/roots".into()));
        assert_eq!(config.basic_auth.as_ref().map(crate::Secret::expose), Some("user:passw0rd"));
        let printed = format!("{config:?}");
        assert!(!printed.contains("s3cret") && !printed.contains("passw0rd"), "{printed}");
        let odd = |name: &str| (name == "CONSUL_HTTP_SSL").then(|| "yes".to_owned());
        let error = Config::from_vars(odd).unwrap_err().to_string();
        assert_eq!(error, "CONSUL_HTTP_SSL is \"yes\"; set it to true or false");
    }

    #[test]
    fn paths_and_queries_are_escaped() {
        let client = client("").unwrap();
        let url = client.url("/v1/kv/a b/ü?", &[("recurse", ""), ("separator", "/&")]);
        assert_eq!(url, "http://127.0.0.1:8500/v1/kv/a%20b/%C3%BC%3F?recurse&separator=%2F%26");
    }

    #[test]
    fn escaped_names_are_not_escaped_again() {
        for (name, path) in [
            ("web", "web"),
            ("dir/sub/", "dir/sub/"),
            ("dir/", "dir/"),
            ("50% off", "50%25%20off"),
            ("http://h/x", "http%3A%2F%2Fh%2Fx"),
            ("/x", "%2Fx"),
            ("a/../b", "a%2F%2E%2E%2Fb"),
            ("..", "%2E%2E"),
            ("", ""),
        ] {
            assert_eq!(escape(name), path);
            let url = client("").unwrap().url(&format!("/v1/kv/{path}"), &[]);
            assert_eq!(url, format!("http://127.0.0.1:8500/v1/kv/{path}"));
        }
    }

    #[tokio::test]
    async fn reads_response_sent_before_request() {
        const RESPONSE: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 9\r\n\
            Connection: close\r\n\r\ntoo many\n";
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = client(&listener.local_addr().unwrap().to_string()).unwrap();
        // Imitates an agent at its connection limit: respond immediately, shut down the write side,
        // then read the start of the request.
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                stream.write_all(RESPONSE).unwrap();
                stream.shutdown(std::net::Shutdown::Write).unwrap();
                if stream.read(&mut [0; 4096]).is_err() {
                    return;
                }
            }
        });
        for body in [Bytes::new(), Bytes::from(vec![b'x'; 8 << 20])] {
            for _ in 0..20 {
                let error = client.put("/v1/kv/x", &[], body.clone()).await.unwrap_err();
                assert_eq!(error.to_string(), "Unexpected response code: 429 (too many)");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_includes_blocking_query_wait() {
        // The listener never calls `accept`, but the kernel still completes connections.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let client = client(&address).unwrap();
        for (query, seconds) in [
            (&[("index", "0"), ("wait", "1m")][..], 120),
            (&[], 120),
            (&[("index", "7"), ("wait", "1m")], 180),
            (&[("index", "7")], 720),
        ] {
            let started = Instant::now();
            let error = client.get("/v1/kv/x", query).await.unwrap_err();
            assert!(error.is_retryable(), "{error}");
            assert_eq!(started.elapsed().as_secs(), seconds, "{error}");
        }
        let error = client.with_timeout(Duration::from_secs(9)).get("/", &[]).await.unwrap_err();
        assert_eq!(error.to_string(), format!("Get \"http://{address}/\": no answer within 9s"));
    }

    #[tokio::test]
    async fn stalled_response_body_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = client(&listener.local_addr().unwrap().to_string()).unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf").unwrap();
            // Keep the connection open until the client closes it.
            while stream.read(&mut [0; 4096]).unwrap() > 0 {}
        });
        let client = client.with_timeout(Duration::from_millis(100));
        let error = client.get("/v1/kv/x", &[]).await.unwrap_err().to_string();
        assert!(error.ends_with("no answer within 100ms"), "{error}");
    }

    #[tokio::test]
    async fn https_to_http_port_suggests_http_scheme() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = client(&format!("https://{}", listener.local_addr().unwrap())).unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
            // Keep the connection open until the client closes it.
            while matches!(stream.read(&mut [0; 4096]), Ok(1..)) {}
        });
        let error = client.get("/v1/kv/x", &[]).await.unwrap_err().to_string();
        assert!(error.contains("server gave HTTP response to HTTPS client"), "{error}");
        assert!(error.ends_with("write http:// in front of its address"), "{error}");
    }

    #[tokio::test]
    async fn distinguishes_oversized_body_from_transport_error() {
        let limited = Limited::new(Full::new(Bytes::from_static(b"four")), 3);
        let error = limited.collect().await.unwrap_err();
        let error = ClientError::body(&Method::GET, "http://a/v1/kv/", &*error);
        assert_eq!(
            error.to_string(),
            "the response of http://a/v1/kv/ is larger than 536870912 bytes"
        );
        assert!(!error.is_retryable());
        let broken = ClientError::body(&Method::GET, "http://a/", &io::Error::other("reset"));
        assert_eq!(broken.to_string(), "Get \"http://a/\": reset");
        assert!(broken.is_retryable());
    }

    #[tokio::test]
    async fn connection_refused_message_matches_consul() {
        // A socket that is bound but not listening refuses connections and reserves the port.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        let error = client(&format!("127.0.0.1:{port}"))
            .unwrap()
            .get("/v1/status/leader", &[])
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "Get \"http://127.0.0.1:{port}/v1/status/leader\": dial tcp 127.0.0.1:{port}: connect: connection refused"
            )
        );
        assert!(error.is_retryable());
    }
}
