//! Sends buffered HTTP requests to services other than an agent, such as Vault.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper_util::{client::legacy, rt::TokioExecutor};

use super::{
    Config, ConfigError,
    connect::{Connector, connector, reason},
};

/// A request that produced no complete response.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("{0}")]
    Connection(String),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

/// A connection pool. It adds no headers and has no response timeout. Clones share the pool.
#[derive(Clone)]
pub struct Transport {
    http: legacy::Client<Connector, Full<Bytes>>,
    base_url: String,
}

impl Transport {
    /// Creates a pool from the address and the TLS settings of `config`. Sends no request.
    pub fn new(config: &Config) -> Result<Self, ConfigError> {
        let (connector, base_url) = connector(config)?;
        Ok(Self { http: legacy::Client::builder(TokioExecutor::new()).build(connector), base_url })
    }

    /// Returns the URL of the configured address, without a trailing slash.
    pub fn base_url(&self) -> &str {
        &self.base_url
    }

    /// Sends a request and reads a response body of at most `max_bytes`.
    pub fn send(
        &self,
        request: Request<Bytes>,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Response<Bytes>, TransportError>> {
        Box::pin(async move {
            let response = self.http.request(request.map(Full::new)).await;
            let response = response.map_err(|error| TransportError::Connection(reason(&error)))?;
            let (parts, body) = response.into_parts();
            match Limited::new(body, max_bytes).collect().await {
                Ok(body) => Ok(Response::from_parts(parts, body.to_bytes())),
                Err(error) if error.is::<LengthLimitError>() => {
                    Err(TransportError::TooLarge(max_bytes))
                }
                Err(error) => Err(TransportError::Connection(reason(&*error))),
            }
        })
    }
}
