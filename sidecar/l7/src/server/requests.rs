//! Checks the requests of a connection, and passes them to its handler.

use std::{future::ready, sync::Arc};

use http::{HeaderValue, Response, StatusCode, Version, header, request::Parts};
use lictor_sidecar_base::{
    outcome::{Class, Outcome, Side},
    race::BoxFuture,
};

use crate::{
    exchange::{Exchange, ResponseBody},
    headers::{add_default_scheme, prepare_request},
    incoming::IncomingBody,
    record::RequestRecord,
    request_body::UploadHandle,
    session::{Role, Session},
    target::unmask_target,
};

/// Default limit for the headers of a request. Envoy has the same limits.
const DEFAULT_MAX_HEADER_BYTES: usize = 60 << 10;
const MAX_HEADERS: usize = 100;
/// The limits on a lenient port. Go's server allows this size.
const LENIENT_MAX_HEADER_BYTES: usize = 1 << 20;
const LENIENT_MAX_HEADERS: usize = 1_000;
/// Allowance for the headers that the calling sidecar and its routes add to a request.
const ADDED_HEADER_BYTES: usize = 4 << 10;
const ADDED_HEADERS: usize = 28;

/// The response that a [`Handler`] produces. Errors are responses too.
pub type PendingResponse<R> = BoxFuture<'static, Response<ResponseBody<R>>>;

/// Forwards the requests of one connection.
pub trait Handler<R>: Send + Sync {
    /// Returns the host of an HTTP/1.0 request that has no `host` header.
    fn default_host(&self) -> &str;

    /// Starts the record of a request, which may be malformed.
    fn begin_record(&self, head: &mut Parts) -> R;

    /// Handles a request in the common form (see [`crate::headers`]).
    fn handle(self: Arc<Self>, head: Parts, exchange: Box<Exchange<R>>) -> PendingResponse<R>;
}

pub(super) struct Dispatcher<R> {
    pub(super) session: Arc<Session>,
    handler: Arc<dyn Handler<R>>,
    pub(super) max_headers: usize,
    pub(super) max_header_bytes: usize,
}

/// The reason for a rejection, and a status that replaces the standard one.
type Rejection = (Outcome, Option<StatusCode>);

impl<R: RequestRecord> Dispatcher<R> {
    pub(super) fn new(
        session: Arc<Session>,
        handler: Arc<dyn Handler<R>>,
        configured_bytes: u32,
    ) -> Self {
        let (mut max_headers, mut max_header_bytes) = match configured_bytes {
            0 => (MAX_HEADERS, DEFAULT_MAX_HEADER_BYTES),
            bytes => (MAX_HEADERS, bytes as usize),
        };
        if session.is_lenient {
            max_headers = LENIENT_MAX_HEADERS;
            max_header_bytes = max_header_bytes.max(LENIENT_MAX_HEADER_BYTES);
        }
        if session.side == Side::Inbound {
            max_headers += ADDED_HEADERS;
            max_header_bytes += ADDED_HEADER_BYTES;
        }
        Self { session, handler, max_headers, max_header_bytes }
    }

    /// Starts a request. Returns its response, and a handle to its upload.
    pub(super) fn dispatch(
        &self,
        mut head: Parts,
        body: IncomingBody,
    ) -> (PendingResponse<R>, UploadHandle) {
        let running = self.session.begin_request();
        let is_http2 = head.version == Version::HTTP_2;
        let checked = if is_http2 {
            self.check_http2(&mut head)
        } else {
            self.check_http1(&mut head, running.number)
        };
        let record = self.handler.begin_record(&mut head);
        let exchange = Exchange::begin(running, record, &head, body);
        let Err((outcome, status)) = checked else {
            let upload = exchange.upload.handle().clone();
            return (Arc::clone(&self.handler).handle(head, exchange), upload);
        };
        let mut response = exchange.reject_with_status(outcome, status);
        if !is_http2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        (Box::pin(ready(response)), UploadHandle::default())
    }

    fn check_http1(&self, head: &mut Parts, number: u64) -> Result<(), Rejection> {
        let bad_request = |reason| (Outcome::because(Class::BadRequest, reason), None);
        let masked = {
            let scanner = &mut self.session.http1().scanner;
            if scanner.first_ambiguous_request().is_some_and(|first| number >= first) {
                return Err(bad_request(
                    "the request has both Content-Length and Transfer-Encoding",
                ));
            }
            scanner.take_masked_bytes(number)
        };
        self.prepare(head)?;
        if masked.is_empty() {
            return Ok(());
        }
        unmask_target(head, &masked).ok_or_else(|| bad_request("the request target is not valid"))
    }

    fn check_http2(&self, head: &mut Parts) -> Result<(), Rejection> {
        let too_large = |reason: String| {
            let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            Err((Outcome::because(Class::BadRequest, reason), Some(status)))
        };
        let count = head.headers.len();
        // HTTP/2 clients send each cookie as a header of its own.
        let cookies = || head.headers.get_all(header::COOKIE).iter().count();
        if count > self.max_headers && count - cookies() > self.max_headers {
            return too_large(format!("the request has more than {} headers", self.max_headers));
        }
        let target_bytes = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
        let sizes = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        if target_bytes + sizes.sum::<usize>() > self.max_header_bytes {
            return too_large(format!(
                "the request's headers exceed {} bytes",
                self.max_header_bytes
            ));
        }
        self.prepare(head)
    }

    fn prepare(&self, head: &mut Parts) -> Result<(), Rejection> {
        prepare_request(head, self.handler.default_host(), self.session.is_lenient)
            .map_err(|outcome| (outcome, None))?;
        if self.session.role() != Role::Gateway {
            add_default_scheme(&mut head.headers);
        }
        Ok(())
    }
}
