//! Decides whether an inbound HTTP request may reach the application.
//!
//! A request is normalized first. It must then pass the intentions, the JWT requirements, the rate
//! limits and the external authorization services, in this order. A denied request therefore uses
//! up no rate limit, and never reaches an external service.
//!
//! INVARIANT: every request is decided with the current configuration. Key sets, verified tokens,
//! token buckets and connections are kept across updates that do not change their settings.

#![forbid(unsafe_code)]

pub mod access_policy;
pub mod client_certificate;
mod client_rates;
mod connector;
mod external;
mod jwt;
pub mod key_health;
pub mod policy;
mod query;
mod rate_limit;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header, request::Parts};
use lictor_api::{SpiffeId, holder::HolderId, mesh::v1};
use lictor_l7::{request_body::ClientBody, saved_head::SavedHead};
use lictor_rules::{NormalizationError, normalize_request};
use lictor_sidecar_base::outcome::{Class, Outcome};
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::{
    connector::{Connector, DialBackend},
    external::Origin,
    jwt::JwtProviders,
};
use self::{external::ExternalServices, rate_limit::RateLimits};
use crate::policy::{Allowed, Denied, Policy, Source};

/// Interval at which prefetched key sets are checked for expiry.
const PREFETCH_INTERVAL: Duration = Duration::from_secs(1);

/// The authenticated client of an inbound connection.
#[derive(Debug, Clone)]
pub struct Caller {
    pub id: SpiffeId,
    /// Whether a peered cluster has issued the certificate.
    pub is_peered: bool,
    pub holder: Option<HolderId>,
    pub address: SocketAddr,
    pub local_address: SocketAddr,
    pub local_id: SpiffeId,
    /// The requested port of the application. `None` is the default port.
    pub port: Option<u16>,
    /// Whether the intentions allowed some requests when the connection was opened.
    pub was_admitted: bool,
}

impl Caller {
    pub fn source(&self) -> Source<'_> {
        let source = Source::new(&self.id, self.is_peered, self.holder).at_port(self.port);
        if self.was_admitted { source.admitted() } else { source }
    }
}

/// The result for a request that may reach the application.
#[derive(Debug)]
pub struct Admission {
    /// The headers to add to the response.
    pub response_headers: Option<Box<HeaderMap>>,
    /// Whether the intention has L7 permissions and none of them matches.
    pub is_unmatched: bool,
}

/// The result for a request that may not reach the application.
#[derive(Debug)]
pub struct Refusal {
    pub outcome: Outcome,
    /// `None` selects the standard response for the outcome's class.
    pub response: Option<Response<Bytes>>,
}

/// The body of a request that is being authorized.
pub trait BodySource: Sync {
    /// Returns the first `limit` bytes or fewer, and whether they are the whole body. The bytes are
    /// not consumed, so several services can read them.
    ///
    /// A WebSocket handshake has an empty body. The data after the upgrade is not part of it.
    ///
    /// # Errors
    /// The body is broken, too slow, or does not fit into memory. The request must be denied.
    fn read_prefix(
        &self,
        limit: usize,
    ) -> impl Future<Output = Result<(Bytes, bool), Outcome>> + Send;
}

impl BodySource for ClientBody {
    fn read_prefix(
        &self,
        limit: usize,
    ) -> impl Future<Output = Result<(Bytes, bool), Outcome>> + Send {
        ClientBody::read_prefix(self, limit)
    }
}

/// The current configuration of one proxy.
pub trait ConfigSource {
    /// Returns the channel of the intentions, which is empty until they are known.
    fn policy(&self) -> &watch::Sender<Option<Arc<Policy>>>;
    fn proxy(&self) -> Option<Arc<v1::Proxy>>;
}

/// Authorizes the inbound requests and connections of one proxy.
pub struct Authorizer<C> {
    config: Arc<C>,
    connector: Connector,
    compiled: Mutex<Option<Arc<CompiledChecks>>>,
}

/// All checks, compiled from one policy and one proxy configuration.
struct CompiledChecks {
    policy: Arc<Policy>,
    proxy: Option<Arc<v1::Proxy>>,
    normalization: v1::RequestNormalization,
    /// Whether the service is TCP, and only some ports declare HTTP.
    is_lenient: bool,
    jwt_providers: JwtProviders,
    rate_limits: Arc<RateLimits>,
    external_services: ExternalServices,
}

impl<C: ConfigSource> Authorizer<C> {
    pub fn new(config: Arc<C>, connector: Connector) -> Self {
        Self { config, connector, compiled: Mutex::default() }
    }

    /// Normalizes and authorizes a request. The JWT providers and external services may change its
    /// headers and query string.
    pub async fn authorize_request(
        &self,
        caller: &Caller,
        request: &mut Parts,
        body: &impl BodySource,
    ) -> Result<Admission, Box<Refusal>> {
        let checks = self.current_checks().ok_or_else(|| Refusal::standard(not_ready()))?;
        let Allowed { verdict, is_unmatched } = checks.apply_intentions(caller, request)?;
        if verdict.jwt.iter().any(Option::is_some) {
            let verification = Box::pin(checks.jwt_providers.verify_request(verdict, request));
            verification.await.map_err(Refusal::standard)?;
        }
        checks.rate_limits.charge(request, &checks.normalization).map_err(Refusal::standard)?;
        if checks.external_services.is_empty() {
            return Ok(Admission { response_headers: None, is_unmatched });
        }
        let response_headers = Box::pin(checks.external_services.check_request(
            Origin::of_caller(caller),
            request,
            body,
        ))
        .await?;
        Ok(Admission { response_headers, is_unmatched })
    }

    /// Returns why the current intentions deny a running request, if they do. JWTs are not verified
    /// again, because a request may outlive its token.
    pub fn find_new_denial(&self, caller: &Caller, request: &SavedHead) -> Option<Outcome> {
        let outcome = match self.current_checks().zip(request.restore()) {
            Some((checks, mut head)) => checks.apply_intentions(caller, &mut head).err()?.outcome,
            None => not_ready(),
        };
        Some(Outcome { class: Class::Revoked, ..outcome })
    }

    /// Asks the external authorization services about a TCP connection that the intentions allow.
    pub async fn authorize_connection(&self, caller: &Caller) -> Result<(), Outcome> {
        let checks = self.current_checks().ok_or_else(not_ready)?;
        if checks.external_services.is_empty() {
            return Ok(());
        }
        Box::pin(checks.external_services.check_connection(caller)).await
    }

    /// Keeps the key sets of providers with `FetchAsynchronously` loaded, so that no request has to
    /// wait for them.
    pub async fn prefetch_keys(&self) -> ! {
        let mut policies = self.config.policy().subscribe();
        loop {
            let is_prefetching = self
                .current_checks()
                .is_some_and(|checks| checks.jwt_providers.prefetch(2 * PREFETCH_INTERVAL));
            tokio::select! {
                // This cannot fail, because `self.config` owns the sender.
                _ = policies.changed() => {}
                () = tokio::time::sleep(PREFETCH_INTERVAL), if is_prefetching => {}
            }
        }
    }

    /// Returns the checks for the current configuration, or `None` if there is no policy yet.
    fn current_checks(&self) -> Option<Arc<CompiledChecks>> {
        // Read the configuration under this lock, so that older checks never replace newer ones.
        let mut compiled = self.compiled.lock();
        let policy = self.config.policy().borrow().clone()?;
        let proxy = self.config.proxy();
        let is_current = compiled.as_ref().is_some_and(|checks| {
            Arc::ptr_eq(&checks.policy, &policy)
                && checks.proxy.as_ref().map(Arc::as_ptr) == proxy.as_ref().map(Arc::as_ptr)
        });
        if !is_current {
            let checks = CompiledChecks::new(policy, proxy, compiled.as_deref(), &self.connector);
            *compiled = Some(Arc::new(checks));
        }
        compiled.clone()
    }
}

impl<C> fmt::Debug for Authorizer<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Authorizer").finish_non_exhaustive()
    }
}

impl CompiledChecks {
    fn new(
        policy: Arc<Policy>,
        proxy: Option<Arc<v1::Proxy>>,
        previous: Option<&Self>,
        connector: &Connector,
    ) -> Self {
        let lenient = proxy.as_ref().and_then(|proxy| proxy.lenient_http.as_ref());
        let inbound = proxy.as_ref().and_then(|proxy| proxy.inbound_http.as_ref()).or(lenient);
        let is_lenient = lenient.is_some();
        let normalization = inbound.and_then(|inbound| inbound.normalization).unwrap_or_default();
        let jwt_providers = JwtProviders::new(
            policy.jwt_providers(),
            previous.map(|checks| &checks.jwt_providers),
            connector,
        );
        let rate_limits = RateLimits::updated(
            &previous.map(|checks| Arc::clone(&checks.rate_limits)).unwrap_or_default(),
            inbound.map(|inbound| inbound.rate_limits.as_slice()).unwrap_or_default(),
        );
        let external_services = ExternalServices::new(
            proxy.as_ref().map(|proxy| proxy.external_authorization.as_slice()).unwrap_or_default(),
            previous.map(|checks| &checks.external_services),
            connector,
        );
        Self {
            policy,
            proxy,
            normalization,
            is_lenient,
            jwt_providers,
            rate_limits,
            external_services,
        }
    }

    /// Normalizes a request, and decides it.
    fn apply_intentions(
        &self,
        caller: &Caller,
        request: &mut Parts,
    ) -> Result<Allowed<'_>, Box<Refusal>> {
        // No rule reads the path of a caller that could also send any bytes.
        if !(self.is_lenient && self.policy.admit(caller.source()).is_ok()) {
            normalize_request(request, &self.normalization).map_err(normalization_refusal)?;
        }
        // A permission can match a payload header, so a forged one must be gone by then.
        self.jwt_providers.remove_payload_headers(&mut request.headers);
        self.policy.decide_request(caller.source(), request, &self.normalization).map_err(
            |denied| {
                let is_ambiguous = matches!(denied, Denied::Ambiguous(_));
                let class = if is_ambiguous { Class::BadRequest } else { Class::Denied };
                Refusal::standard(Outcome::because(class, denied))
            },
        )
    }
}

impl Refusal {
    fn standard(outcome: Outcome) -> Box<Self> {
        Box::new(Self { outcome, response: None })
    }
}

fn not_ready() -> Outcome {
    Outcome::because(Class::NotReady, "no intentions known yet")
}

pub fn normalization_refusal(error: NormalizationError) -> Box<Refusal> {
    let target = match error {
        NormalizationError::Rejected(reason) => {
            return Refusal::standard(Outcome::because(Class::BadRequest, reason));
        }
        NormalizationError::Redirect(target) => target,
    };
    // A browser reads a location that starts with `//` or `/\` as the name of another host.
    let location = format!("/{}", target.trim_start_matches(['/', '\\']));
    let response = HeaderValue::try_from(location).ok().map(|location| {
        let mut response = empty_response(StatusCode::TEMPORARY_REDIRECT);
        response.headers_mut().insert(header::LOCATION, location);
        response
    });
    let reason = "the path has escaped slashes, so the client is redirected to the unescaped path";
    Box::new(Refusal { outcome: Outcome::because(Class::BadRequest, reason), response })
}

fn empty_response(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}
