//! Sends requests to an authorization service over pooled HTTP/1.1 or HTTP/2 connections.
//!
//! No connection is pooled during a shutdown. The service can be one of this sidecar's upstreams,
//! and an idle connection to it would then delay the shutdown.

use std::{
    error::Error as _,
    future::poll_fn,
    io::{self, ErrorKind},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response, uri::Authority};
use hyper::rt::Executor as _;
use lictor_api::mesh::{REASON_HEADER, v1};
use lictor_sidecar_base::outcome::Class;
use lictor_sidecar_net::{
    fetch::Failure,
    http_client::{ClientError, HeaderLimits, ReceivedBody, Sender},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};

use super::CheckError;
use crate::connector::Connector;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_REQUESTS: usize = 256;
const MAX_QUEUED_REQUESTS: usize = 1024;
/// Maximum wait for a slot, unless the service's timeout is longer.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_POOLED_CONNECTIONS: usize = 32;
const MAX_BODY_BYTES: usize = 64 * 1024;
const HEADER_LIMITS: HeaderLimits = HeaderLimits { bytes: 96 * 1024, count: 256 };
/// The reasons with which a sidecar on the way to a mesh service reports one of its limits.
/// Oversized response headers are an `upstream_reset`.
const LIMIT_REASONS: [Class; 8] = [
    Class::BadRequest,
    Class::MemoryPressure,
    Class::RateLimited,
    Class::Stalled,
    Class::TooMany,
    Class::TooManyHandshakes,
    Class::TooManyRequests,
    Class::UpstreamReset,
];

pub(super) struct ServiceClient {
    host: String,
    port: u16,
    is_http2: bool,
    timeout: Duration,
    connector: Connector,
    /// One permit for each request that is queued or in progress.
    admissions: Semaphore,
    /// One permit for each request in progress.
    slots: Semaphore,
    /// The idle HTTP/1.1 connections, or the shared HTTP/2 connections.
    pool: Arc<Mutex<Vec<Connection>>>,
}

struct Connection {
    sender: Sender,
    /// Counts the handles of an HTTP/2 connection: one in the pool, and one for each request.
    handles: Arc<()>,
    /// The service's limit on concurrent requests. It is 1 until a higher limit is known.
    max_requests: Arc<AtomicUsize>,
}

impl ServiceClient {
    pub(super) fn new(
        settings: &v1::ExternalAuthorization,
        connector: &Connector,
    ) -> Result<Self, Failure> {
        let invalid = || format!("the address {:?} is not HOST:PORT", settings.address);
        let (mut host, mut port) = (String::new(), 0);
        if !connector.has_backend() {
            let address: Authority = settings.address.parse().map_err(|_| invalid())?;
            (host, port) = (address.host().to_owned(), address.port_u16().ok_or_else(invalid)?);
        }
        Ok(Self {
            host,
            port,
            is_http2: settings.grpc,
            timeout: match settings.timeout_ms {
                0 => DEFAULT_TIMEOUT,
                millis => Duration::from_millis(millis.into()),
            },
            connector: connector.clone(),
            admissions: Semaphore::new(MAX_CONCURRENT_REQUESTS + MAX_QUEUED_REQUESTS),
            slots: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            pool: Arc::default(),
        })
    }

    /// Waits for a slot, and then starts the service's timeout. The request is built after the
    /// wait, so that queued requests hold no copy of their bodies.
    pub(super) async fn send(
        &self,
        build_request: impl FnOnce() -> Result<Request<Bytes>, Failure>,
    ) -> Result<Response<ReceivedBody>, CheckError> {
        let _admission = self.admissions.try_acquire().map_err(|_| {
            CheckError::local(format!("the queue of {MAX_QUEUED_REQUESTS} checks is full"))
        })?;
        let max_wait = self.timeout.max(QUEUE_TIMEOUT);
        let Ok(Ok(_slot)) = timeout(max_wait, self.slots.acquire()).await else {
            return Err(CheckError::local(format!("the check was queued for {max_wait:?}")));
        };
        let request = build_request().map_err(CheckError::Local)?;
        match Box::pin(self.exchange(request)).await {
            // The proxies on the way have responded, and a gateway's client must not read their text.
            Ok(response) if self.connector.has_backend() => match response
                .headers()
                .get(REASON_HEADER)
            {
                Some(reason) => Err(CheckError::local(format!("the call ended with {reason:?}"))),
                None => Ok(response),
            },
            Ok(response) => check_limit_reason(&response).map(|()| response),
            // The sidecar closes its own connections and upstream listeners at this point.
            Err(_) if self.connector.drain.tasks.shutdown().is_cancelled() => {
                Err(CheckError::local("the sidecar is shutting down"))
            }
            Err(error) => Err(error),
        }
    }

    /// Decides whether the service or the sidecar caused an error. A response that the sidecar
    /// cannot read may be a denial, so it never counts as a failure of the service.
    pub(super) fn classify(&self, error: ClientError) -> CheckError {
        match error {
            ClientError::TimedOut => {
                CheckError::service(format!("no response within {:?}", self.timeout))
            }
            ClientError::Http(error) if is_broken_connection(&error) => CheckError::service(error),
            error => CheckError::local(error),
        }
    }

    async fn exchange(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<ReceivedBody>, CheckError> {
        let deadline = Instant::now() + self.timeout;
        if let Some(connection) = self.take_pooled() {
            match self.send_on(connection, request.clone(), deadline).await {
                // The service may have just closed the connection. A check is safe to repeat.
                Err(ClientError::Http(error)) if is_broken_connection(&error) => {}
                result => return result.map_err(|error| self.classify(error)),
            }
        }
        let connecting = timeout_at(deadline, Box::pin(self.connect())).await;
        let connection = connecting.map_err(|_| self.classify(ClientError::TimedOut))??;
        let is_upload = !self.is_http2 && !request.body().is_empty();
        self.send_on(connection, request, deadline).await.map_err(|error| match error {
            // A service that denies without reading the body resets the connection. The reset can
            // discard the denial.
            ClientError::Http(error) if is_upload => CheckError::local(error),
            error => self.classify(error),
        })
    }

    async fn send_on(
        &self,
        mut connection: Connection,
        request: Request<Bytes>,
        deadline: Instant,
    ) -> Result<Response<ReceivedBody>, ClientError> {
        let response = connection.sender.send(request, MAX_BODY_BYTES, Some(deadline)).await?;
        if response.body().error.is_none() {
            self.return_to_pool(connection);
        }
        Ok(response)
    }

    async fn connect(&self) -> Result<Connection, CheckError> {
        let stream = self.connector.connect(&self.host, self.port).await.map_err(|error| {
            if error.is_local() { CheckError::local(error) } else { CheckError::service(error) }
        })?;
        let classify = |error: hyper::Error| self.classify(error.into());
        let max_requests = Arc::new(AtomicUsize::new(1));
        let sender = if self.is_http2 {
            let handshake = Sender::http2(stream, HEADER_LIMITS, self.connector.clone());
            let (sender, mut connection) = handshake.await.map_err(classify)?;
            let max_requests = Arc::clone(&max_requests);
            // Only the connection knows the limit. It is polled for every request.
            self.spawn_connection(poll_fn(move |context| {
                max_requests.store(connection.current_max_send_streams(), Relaxed);
                Pin::new(&mut connection).poll(context)
            }));
            sender
        } else {
            let (sender, connection) =
                Sender::http1(stream, HEADER_LIMITS).await.map_err(classify)?;
            self.spawn_connection(connection);
            sender
        };
        Ok(Connection { sender, handles: Arc::default(), max_requests })
    }

    /// Drives a connection, which closes once all of its senders are dropped. Its errors are
    /// ignored, because a pending request fails with them too.
    fn spawn_connection(
        &self,
        connection: impl Future<Output = hyper::Result<()>> + Send + 'static,
    ) {
        let (pool, begun) = (Arc::downgrade(&self.pool), self.connector.drain.begun.clone());
        self.connector.execute(async move {
            let mut connection = pin!(connection);
            if begun.run_until_cancelled(&mut connection).await.is_some() {
                return;
            }
            if let Some(pool) = pool.upgrade() {
                lock_pool(&pool).clear();
            }
            drop(connection.await);
        });
    }

    fn take_pooled(&self) -> Option<Connection> {
        let mut pool = lock_pool(&self.pool);
        pool.retain(|connection| !connection.sender.is_closed());
        if self.is_http2 { pool.iter().find_map(Connection::share) } else { pool.pop() }
    }

    fn return_to_pool(&self, connection: Connection) {
        let mut pool = lock_pool(&self.pool);
        let capacity = pool.iter().map(|pooled| pooled.max_requests.load(Relaxed));
        let is_needed = pool.len() < MAX_POOLED_CONNECTIONS
            && capacity.fold(0, usize::saturating_add) < MAX_CONCURRENT_REQUESTS;
        let is_shared = Arc::strong_count(&connection.handles) > 1;
        if is_needed && !is_shared && !self.connector.drain.begun.is_cancelled() {
            pool.push(connection);
        }
    }
}

impl Connection {
    /// Returns another handle if the connection has a free stream. A request must not wait for a
    /// stream, because that wait would count toward the service's timeout.
    fn share(&self) -> Option<Self> {
        let Sender::Http2(sender) = &self.sender else { return None };
        let requests = Arc::strong_count(&self.handles) - 1;
        (requests < self.max_requests.load(Relaxed)).then(|| Self {
            sender: Sender::Http2(sender.clone()),
            handles: Arc::clone(&self.handles),
            max_requests: Arc::clone(&self.max_requests),
        })
    }
}

/// Returns whether the service closed or reset the connection or the stream.
fn is_broken_connection(error: &hyper::Error) -> bool {
    let cause = error.source();
    if let Some(cause) = cause.and_then(|cause| cause.downcast_ref::<h2::Error>()) {
        return cause.is_remote() || cause.is_io();
    }
    if let Some(cause) = cause.and_then(|cause| cause.downcast_ref::<io::Error>()) {
        return matches!(
            cause.kind(),
            ErrorKind::BrokenPipe
                | ErrorKind::ConnectionAborted
                | ErrorKind::ConnectionReset
                | ErrorKind::NotConnected
                | ErrorKind::UnexpectedEof
        );
    }
    error.is_canceled() || error.is_closed() || error.is_incomplete_message()
}

fn check_limit_reason(response: &Response<ReceivedBody>) -> Result<(), CheckError> {
    let Some(reason) = response.headers().get(REASON_HEADER) else { return Ok(()) };
    // A 4xx response is a denial already, and the client should see its status.
    let is_denial = response.status().is_client_error();
    match LIMIT_REASONS.into_iter().map(Class::as_str).find(|limit| *reason == **limit) {
        Some(limit) if !is_denial => {
            Err(CheckError::local(format!("a sidecar rejected the check with {limit}")))
        }
        _ => Ok(()),
    }
}

fn lock_pool(pool: &Mutex<Vec<Connection>>) -> MutexGuard<'_, Vec<Connection>> {
    pool.lock()
}

#[cfg(test)]
mod tests {
    use lictor_sidecar_base::drain::Drain;
    use tokio::{net::TcpListener, time::sleep};

    use super::*;

    /// Returns a client with the default timeout, and its service, which never responds.
    async fn silent_service() -> (ServiceClient, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let settings = v1::ExternalAuthorization { address, ..<_>::default() };
        (
            ServiceClient::new(&settings, &Connector::new(Drain::default(), <_>::default()))
                .unwrap(),
            listener,
        )
    }

    /// Returns the error of a check, and the seconds until it occurred.
    async fn failed_check(client: &ServiceClient) -> (CheckError, u64) {
        let start = Instant::now();
        let error = client.send(|| Ok(Request::default())).await.unwrap_err();
        (error, start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_starts_after_the_wait_for_a_slot() {
        let (client, _listener) = silent_service().await;
        let slots = client.slots.try_acquire_many(256).unwrap();
        let release = async move {
            sleep(Duration::from_secs(3)).await;
            drop(slots);
        };
        let (result, ()) = tokio::join!(failed_check(&client), release);
        assert!(matches!(result, (CheckError::Service(_), 4)), "{result:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn long_wait_and_full_queue_are_local_errors() {
        let (client, _listener) = silent_service().await;
        let _slots = client.slots.try_acquire_many(256).unwrap();
        assert!(matches!(failed_check(&client).await, (CheckError::Local(_), 5)));
        let _admissions = client.admissions.try_acquire_many(256 + 1024).unwrap();
        assert!(matches!(failed_check(&client).await, (CheckError::Local(_), 0)));
    }

    #[tokio::test]
    async fn http2_connection_is_shared_only_while_it_has_a_free_stream() {
        let (client, _listener) = silent_service().await;
        let client = ServiceClient { is_http2: true, ..client };
        let connection = client.connect().await.unwrap();
        let first = connection.share().unwrap();
        assert!(connection.share().is_none());
        drop(first);
        assert!(connection.share().is_some());
    }
}
