//! Collects finished spans into batches, and sends them to a collector as OTLP over HTTP.

use std::{
    future::pending,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::{sync::Notify, time::timeout};
use url::{Host, Position, Url};

use super::{otlp::encode_spans, span::Span};
use crate::net::{dial::DnsCache, fetch::Failure};

/// A batch is sent as soon as it has this many spans.
const BATCH_SIZE: usize = 256;
/// Maximum time for which a span waits for its batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of spans that wait for export. Further spans are dropped.
pub(super) const MAX_QUEUED_SPANS: usize = 1024;
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The path that is used if the collector's URL has none.
const DEFAULT_PATH: &str = "/v1/traces";

/// Spans that wait for export. An empty queue has no buffer and no timer.
#[derive(Debug, Default)]
pub(super) struct SpanQueue {
    contents: Mutex<QueueContents>,
    grown: Notify,
}

#[derive(Debug, Default)]
struct QueueContents {
    spans: Vec<Span>,
    dropped: usize,
}

impl SpanQueue {
    pub(super) fn push(&self, span: Span) {
        let mut contents = self.lock_contents();
        if contents.spans.len() >= MAX_QUEUED_SPANS {
            contents.dropped += 1;
            return;
        }
        contents.spans.push(span);
        if matches!(contents.spans.len(), 1 | BATCH_SIZE) {
            self.grown.notify_one();
        }
    }

    /// Waits until a batch is due. Returns its spans, and the number of spans that did not fit.
    pub(super) async fn next_batch(&self) -> (Vec<Span>, usize) {
        self.wait_for_length(1).await;
        // After the delay, the batch is sent whatever its size.
        let _ = timeout(BATCH_DELAY, self.wait_for_length(BATCH_SIZE)).await;
        let QueueContents { spans, dropped } = mem::take(&mut *self.lock_contents());
        (spans, dropped)
    }

    async fn wait_for_length(&self, length: usize) {
        while self.lock_contents().spans.len() < length {
            self.grown.notified().await;
        }
    }

    fn lock_contents(&self) -> MutexGuard<'_, QueueContents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The messages omit the URL, which may contain a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidCollectorUrl {
    #[error("{0}; expected a URL such as http://collector:4318/v1/traces")]
    Syntax(url::ParseError),
    #[error("the scheme {0:?} is not supported; use a URL that starts with http://")]
    Scheme(String),
    #[error("a user name or password is not supported; remove it from the URL")]
    Credentials,
}

/// The destination of a proxy's spans.
#[derive(Debug)]
pub(super) struct Collector {
    host: String,
    port: u16,
    /// The value of the `Host` header.
    pub(super) authority: String,
    path_and_query: String,
    /// The service under whose name the spans are reported.
    service: String,
}

impl Collector {
    pub(super) fn parse(url: &str, service: &str) -> Result<Self, InvalidCollectorUrl> {
        let mut url = Url::parse(url).map_err(InvalidCollectorUrl::Syntax)?;
        let host = match (url.scheme(), url.host()) {
            ("http", Some(Host::Ipv6(address))) => address.to_string(),
            ("http", Some(host)) => host.to_string(),
            (scheme, _) => return Err(InvalidCollectorUrl::Scheme(scheme.to_owned())),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err(InvalidCollectorUrl::Credentials);
        }
        if url.path() == "/" {
            url.set_path(DEFAULT_PATH);
        }
        Ok(Self {
            host,
            port: url.port().unwrap_or(80),
            authority: url[Position::BeforeHost..Position::AfterPort].to_owned(),
            path_and_query: url[Position::BeforePath..Position::AfterQuery].to_owned(),
            service: service.to_owned(),
        })
    }

    /// Sends one batch on a new connection.
    pub(super) async fn export(&self, dns: &DnsCache, spans: &[Span]) -> Result<(), Failure> {
        let body = Bytes::from(encode_spans(&self.service, spans)?);
        match timeout(EXPORT_TIMEOUT, self.post(dns, body)).await {
            Ok(Ok(status)) if status.is_success() => Ok(()),
            Ok(Ok(status)) => Err(format!("the collector responded with {status}").into()),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(format!("no response within {EXPORT_TIMEOUT:?}").into()),
        }
    }

    async fn post(&self, dns: &DnsCache, body: Bytes) -> Result<StatusCode, Failure> {
        let request = Request::post(self.path_and_query.as_str())
            .header(header::HOST, self.authority.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))?;
        let stream = dns.dial(&self.host, self.port).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let connection = async {
            // Ignore the connection's error, because the pending request fails with it too.
            drop(connection.await);
            pending().await
        };
        let response = tokio::select! {
            biased;
            response = sender.send_request(request) => response,
            never = connection => never,
        };
        Ok(response?.status())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collector_url_has_a_default_port_and_path() {
        let parts = |url: &str| {
            let it = Collector::parse(url, "web").unwrap();
            format!("{} {} {} {}", it.host, it.port, it.authority, it.path_and_query)
        };
        assert_eq!(parts("http://collector"), "collector 80 collector /v1/traces");
        assert_eq!(parts("http://[::1]:4318/in?a=1"), "::1 4318 [::1]:4318 /in?a=1");
    }

    #[test]
    fn collector_url_must_be_plain_http_without_credentials() {
        let error = |url: &str| Collector::parse(url, "web").unwrap_err();
        assert_eq!(error("https://collector"), InvalidCollectorUrl::Scheme("https".into()));
        assert_eq!(error("http://user:secret@collector"), InvalidCollectorUrl::Credentials);
        assert!(matches!(error("/v1/traces"), InvalidCollectorUrl::Syntax(_)));
    }
}
