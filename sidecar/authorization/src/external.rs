//! Asks external services whether a request or connection is allowed (`builtin/ext-authz`). The
//! services see the same protocols as with Envoy.
//!
//! INVARIANT: a service that fails or has unusable settings denies the request, unless its settings
//! allow requests on errors. A limit of the sidecar always denies the request.

mod client;
mod grpc_service;
mod headers;
mod http_service;
mod messages;
#[cfg(test)]
mod tests;

use std::{net::SocketAddr, sync::Arc, time::Instant};

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode, request::Parts};
use lictor_api::{
    SpiffeId,
    error::chain,
    mesh::{MAX_AUTHORIZATION_BODY_BYTES, v1},
};
use lictor_runtime::log_throttle::LogThrottle;
use lictor_sidecar_base::outcome::{Class, FailureCause, Outcome};
use lictor_sidecar_net::fetch::Failure;

use self::{grpc_service::GrpcService, http_service::HttpService};
use super::{BodySource, Caller, Refusal, connector::Connector, empty_response};

/// COMPAT: log filters select this target.
const LOG_TARGET: &str = "lictor_sidecar::authorization::external";

/// The services that must all allow a request or connection, in order.
pub(super) struct ExternalServices(Vec<Arc<ExternalService>>);

/// The two ends of the connection that is checked.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    address: SocketAddr,
    local_address: SocketAddr,
    /// Those of the caller and of this proxy. `None` for the client of a gateway.
    ids: Option<[&'a SpiffeId; 2]>,
}

struct ExternalService {
    settings: v1::ExternalAuthorization,
    protocol: ServiceProtocol,
    ignored_failures: LogThrottle,
}

enum ServiceProtocol {
    Http(HttpService),
    Grpc(GrpcService),
    /// Holds the reason why the service cannot be asked.
    Unusable(String),
}

enum Decision {
    /// Holds the headers for the application's response.
    Allow(HeaderMap),
    /// Holds the response for the client.
    Deny(Response<Bytes>),
}

/// The reason why a check has no decision.
#[derive(Debug)]
enum CheckError {
    /// The service is unreachable or silent, or it reports an error.
    Service(Failure),
    /// The sidecar reached a limit, or cannot use the response. This never allows a request,
    /// because a client could cause it on purpose.
    Local(Failure),
}

/// The part of a request's body that a service receives. It is never empty.
struct BodyPrefix {
    data: Bytes,
    is_partial: bool,
}

impl<'a> Origin<'a> {
    pub fn of_client(address: SocketAddr, local_address: SocketAddr) -> Self {
        Self { address, local_address, ids: None }
    }

    pub(super) fn of_caller(caller: &'a Caller) -> Self {
        let Caller { id, address, local_address, local_id, .. } = caller;
        Self { address: *address, local_address: *local_address, ids: Some([id, local_id]) }
    }
}

impl CheckError {
    fn service(error: impl Into<Failure>) -> Self {
        Self::Service(error.into())
    }

    fn local(error: impl Into<Failure>) -> Self {
        Self::Local(error.into())
    }
}

impl ExternalServices {
    /// Takes unchanged services, with their connections, from `previous`.
    pub(super) fn new(
        services: &[v1::ExternalAuthorization],
        previous: Option<&Self>,
        connector: &Connector,
    ) -> Self {
        let existing = previous.map(|previous| previous.0.as_slice()).unwrap_or_default();
        let compile = |settings: &v1::ExternalAuthorization| {
            let unchanged = existing.iter().find(|service| service.settings == *settings).cloned();
            unchanged.unwrap_or_else(|| Arc::new(ExternalService::new(settings, connector)))
        };
        Self(services.iter().map(compile).collect())
    }

    pub(super) fn has_settings(&self, settings: &v1::ExternalAuthorization) -> bool {
        self.0.iter().map(|service| &service.settings).eq([settings])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies the services' changes to an allowed request, and returns the headers that they add
    /// to its response.
    pub(super) async fn check_request(
        &self,
        origin: Origin<'_>,
        request: &mut Parts,
        body: &impl BodySource,
    ) -> Result<Option<Box<HeaderMap>>, Box<Refusal>> {
        let mut response_headers = HeaderMap::new();
        for service in &self.0 {
            let prefix = service.read_body(body).await?;
            let added = service.check(origin, Some(&mut *request), prefix.as_ref()).await?;
            for (name, value) in &added {
                response_headers.append(name.clone(), value.clone());
            }
        }
        Ok((!response_headers.is_empty()).then(|| Box::new(response_headers)))
    }

    pub(super) async fn check_connection(&self, caller: &Caller) -> Result<(), Outcome> {
        for service in &self.0 {
            service
                .check(Origin::of_caller(caller), None, None)
                .await
                .map_err(|refusal| refusal.outcome)?;
        }
        Ok(())
    }
}

impl ExternalService {
    fn new(settings: &v1::ExternalAuthorization, connector: &Connector) -> Self {
        let protocol = if !settings.unavailable.is_empty() {
            Err(Failure::from(settings.unavailable.as_str()))
        } else if settings.grpc {
            GrpcService::new(settings, connector).map(ServiceProtocol::Grpc)
        } else {
            HttpService::new(settings, connector).map(ServiceProtocol::Http)
        };
        let protocol = protocol.unwrap_or_else(|error| {
            let effect = if settings.allow_on_error { "allowed without it" } else { "denied" };
            tracing::warn!(target: LOG_TARGET, %error, "ext-authz is unusable, so inbound traffic is {effect}");
            ServiceProtocol::Unusable(error.to_string())
        });
        Self { settings: settings.clone(), protocol, ignored_failures: LogThrottle::default() }
    }

    /// Returns `None` if the service needs no body, or the request has none.
    async fn read_body(&self, body: &impl BodySource) -> Result<Option<BodyPrefix>, Box<Refusal>> {
        let is_usable = !matches!(self.protocol, ServiceProtocol::Unusable(_));
        let Some(settings) = self.settings.request_body.filter(|_| is_usable) else {
            return Ok(None);
        };
        // Servers reject a higher limit, but a stored entry can have one.
        let limit = settings.max_bytes.min(MAX_AUTHORIZATION_BODY_BYTES) as usize;
        let (data, is_whole) = body.read_prefix(limit).await.map_err(Refusal::standard)?;
        if !is_whole && !settings.allow_partial {
            let reason = format!("the request body exceeds the ext-authz limit of {limit} bytes");
            return Err(Box::new(Refusal {
                outcome: Outcome::because(Class::BadRequest, reason),
                response: Some(empty_response(StatusCode::PAYLOAD_TOO_LARGE)),
            }));
        }
        Ok((!data.is_empty()).then_some(BodyPrefix { data, is_partial: !is_whole }))
    }

    /// Checks a request, or a TCP connection if `request` is `None`. Returns the headers for the
    /// response.
    async fn check(
        &self,
        origin: Origin<'_>,
        request: Option<&mut Parts>,
        body: Option<&BodyPrefix>,
    ) -> Result<HeaderMap, Box<Refusal>> {
        let decision = match (&self.protocol, request) {
            (ServiceProtocol::Grpc(service), request) => service.check(origin, request, body).await,
            (ServiceProtocol::Http(service), Some(request)) => {
                service.check(origin, request, body).await
            }
            (ServiceProtocol::Http(_), None) => {
                let reason = "an HTTP ext-authz service cannot authorize a TCP connection; use a \
                              GrpcService, or give this service an HTTP protocol";
                return Err(failure_refusal(reason, None));
            }
            (ServiceProtocol::Unusable(reason), _) if self.settings.allow_on_error => {
                return self.handle_failure(reason).map(|()| HeaderMap::new());
            }
            (ServiceProtocol::Unusable(reason), _) => {
                return Err(failure_refusal(&format!("ext-authz is unusable: {reason}"), None));
            }
        };
        match decision {
            Ok(Decision::Allow(headers)) => Ok(headers),
            Ok(Decision::Deny(response)) => {
                let (address, status) = (&self.settings.address, response.status().as_u16());
                let reason = format!("denied by the ext-authz service at {address} with {status}");
                let outcome = Outcome::because(Class::ExternalDenied, reason)
                    .with_cause(FailureCause::AuthorizerDenied);
                Err(Box::new(Refusal { outcome, response: Some(response) }))
            }
            Err(CheckError::Service(error)) => {
                self.handle_failure(&chain(&*error)).map(|()| HeaderMap::new())
            }
            Err(CheckError::Local(error)) => {
                let (address, error) = (&self.settings.address, chain(&*error));
                let reason = format!("no usable ext-authz decision from {address}: {error}");
                Err(self.error_refusal(&reason))
            }
        }
    }

    fn handle_failure(&self, error: &str) -> Result<(), Box<Refusal>> {
        let address = &self.settings.address;
        if !self.settings.allow_on_error {
            let reason = format!("the ext-authz service at {address} failed: {error}");
            return Err(self.error_refusal(&reason));
        }
        if let Some(count) = self.ignored_failures.add("failure", Instant::now()) {
            tracing::warn!(target: LOG_TARGET, %address, error, count, "ext-authz failed, and traffic was allowed");
        }
        Ok(())
    }

    fn error_refusal(&self, reason: &str) -> Box<Refusal> {
        failure_refusal(reason, final_status(self.settings.status_on_error).map(empty_response))
    }
}

fn failure_refusal(reason: &str, response: Option<Response<Bytes>>) -> Box<Refusal> {
    Box::new(Refusal {
        outcome: Outcome::because(Class::ExternalFailed, reason)
            .with_cause(FailureCause::AuthorizerFailed),
        response,
    })
}

/// Returns `code` as a status, if a final response can have it.
fn final_status(code: u32) -> Option<StatusCode> {
    let code = u16::try_from(code).ok().filter(|code| (200..600).contains(code))?;
    StatusCode::from_u16(code).ok()
}
