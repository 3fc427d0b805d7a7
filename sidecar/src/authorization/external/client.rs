//! Sends requests to an authorization service over pooled HTTP/1.1 or HTTP/2 connections.
//!
//! No connection is pooled during a shutdown. The service can be one of this sidecar's upstreams,
//! and an idle connection to it would then delay the shutdown.

use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, response::Parts, uri::Authority};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
    rt::Executor as _,
};
use hyper_util::rt::TokioIo;
use lictor_api::mesh::v1;
use tokio::{sync::Semaphore, time::timeout};

use crate::{authorization::connector::Connector, net::fetch::Failure};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
/// Further requests wait, and the wait counts toward their timeout.
const MAX_CONCURRENT_REQUESTS: usize = 256;
const MAX_IDLE_CONNECTIONS: usize = 32;
const MAX_BODY_BYTES: usize = 64 * 1024;

pub(super) struct ServiceClient {
    host: String,
    port: u16,
    is_http2: bool,
    timeout: Duration,
    connector: Connector,
    permits: Semaphore,
    /// The idle HTTP/1.1 connections, or the one shared HTTP/2 connection.
    pool: Arc<Mutex<Vec<RequestSender>>>,
}

pub(super) struct ServiceResponse {
    pub(super) head: Parts,
    /// `None` if the body is too large or incomplete. A denial must stay a denial in that case.
    pub(super) body: Option<Bytes>,
    pub(super) trailers: Option<HeaderMap>,
}

enum RequestSender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl ServiceClient {
    pub(super) fn new(
        settings: &v1::ExternalAuthorization,
        connector: &Connector,
    ) -> Result<Self, Failure> {
        let invalid = || format!("the address {:?} is not HOST:PORT", settings.address);
        let address: Authority = settings.address.parse().map_err(|_| invalid())?;
        Ok(Self {
            host: address.host().to_owned(),
            port: address.port_u16().ok_or_else(invalid)?,
            is_http2: settings.grpc,
            timeout: match settings.timeout_ms {
                0 => DEFAULT_TIMEOUT,
                millis => Duration::from_millis(millis.into()),
            },
            connector: connector.clone(),
            permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            pool: Arc::default(),
        })
    }

    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<ServiceResponse, Failure> {
        let exchange = timeout(self.timeout, Box::pin(self.exchange(request))).await;
        exchange.map_err(|_| format!("no response within {:?}", self.timeout))?
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<ServiceResponse, Failure> {
        let _permit = self.permits.acquire().await?;
        // The service may have just closed a pooled connection. A check is safe to repeat.
        if let Some(mut sender) = self.take_pooled()
            && let Ok(response) = sender.send(request.clone()).await
        {
            return Ok(self.read_response(response, sender).await);
        }
        let mut sender = Box::pin(self.connect()).await?;
        let response = sender.send(request).await?;
        Ok(self.read_response(response, sender).await)
    }

    async fn read_response(
        &self,
        response: Response<Incoming>,
        sender: RequestSender,
    ) -> ServiceResponse {
        let (head, body) = response.into_parts();
        let Ok(collected) = Limited::new(body, MAX_BODY_BYTES).collect().await else {
            return ServiceResponse { head, body: None, trailers: None };
        };
        self.return_to_pool(sender);
        let trailers = collected.trailers().cloned();
        ServiceResponse { head, body: Some(collected.to_bytes()), trailers }
    }

    async fn connect(&self) -> Result<RequestSender, Failure> {
        let stream = TokioIo::new(self.connector.connect(&self.host, self.port).await?);
        if self.is_http2 {
            let (sender, connection) = http2::handshake(self.connector.clone(), stream).await?;
            self.spawn_connection(connection);
            Ok(RequestSender::Http2(sender))
        } else {
            let (sender, connection) = http1::handshake(stream).await?;
            self.spawn_connection(connection);
            Ok(RequestSender::Http1(sender))
        }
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

    fn take_pooled(&self) -> Option<RequestSender> {
        let mut pool = lock_pool(&self.pool);
        pool.retain(|sender| !sender.is_closed());
        if let Some(RequestSender::Http2(shared)) = pool.last() {
            return Some(RequestSender::Http2(shared.clone()));
        }
        pool.pop()
    }

    fn return_to_pool(&self, sender: RequestSender) {
        let mut pool = lock_pool(&self.pool);
        if self.is_http2 {
            pool.clear();
        }
        if pool.len() < MAX_IDLE_CONNECTIONS && !self.connector.drain.begun.is_cancelled() {
            pool.push(sender);
        }
    }
}

impl RequestSender {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        match self {
            Self::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request).await
            }
            Self::Http2(sender) => sender.send_request(request).await,
        }
    }
}

fn lock_pool(pool: &Mutex<Vec<RequestSender>>) -> MutexGuard<'_, Vec<RequestSender>> {
    pool.lock().unwrap_or_else(PoisonError::into_inner)
}
