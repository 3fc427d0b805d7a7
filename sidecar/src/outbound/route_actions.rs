//! Applies a matched Gateway API route to a request, in a gateway or in a sidecar: the split, the
//! filters, and the way to the backend.

use std::{cell::LazyCell, sync::Arc};

use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use lictor_rules::{
    InvalidRule, Variables,
    gateway::{FORWARDED_HOST, Redirect, Split, preflight_method},
};
use lictor_sidecar_authorization::Refusal;
use lictor_sidecar_base::outcome::{Class, Outcome};
use rand::RngExt as _;

use super::{
    Outbound,
    mirror::Original,
    request::{GatewayRoute, RequestContext, record_original_path},
};
use crate::{
    l7::{Exchange, ResponseBody},
    routes::virtual_host::MeteredRoute,
};

/// The proxy's own response to a request.
pub(crate) enum Reply {
    Failure(Box<Refusal>),
    Success(Box<Response<()>>),
}

/// A request's route, and the split that it has drawn.
pub(crate) struct Selected<'a> {
    route: &'a MeteredRoute,
    position: Option<usize>,
    /// The client's `origin` header, before any filter changes it.
    origin: Option<HeaderValue>,
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self::Failure(Box::new(Refusal { outcome, response: None }))
    }
}

impl Reply {
    pub(crate) fn with_status(status: StatusCode) -> Box<Response<()>> {
        let mut response = Box::new(Response::new(()));
        *response.status_mut() = status;
        response
    }

    pub(crate) fn redirect(redirect: &Redirect, head: &Parts, is_https: bool) -> Self {
        redirect.location(head, is_https).map_or_else(Self::bad_request, |location| {
            let mut response = Self::with_status(redirect.status);
            response.headers_mut().insert(header::LOCATION, location);
            Self::Success(response)
        })
    }

    pub(crate) fn bad_request(error: InvalidRule) -> Self {
        Outcome::because(Class::BadRequest, error).into()
    }

    /// Answers a preflight request if the route of the announced request has a CORS policy. Browsers
    /// send no credentials with it, so it needs no JWT.
    pub(crate) fn to_preflight<'a>(
        head: &mut Parts,
        find_route: impl FnOnce(&Parts) -> Option<&'a MeteredRoute>,
    ) -> Option<Self> {
        let announced = preflight_method(head)?;
        let own = std::mem::replace(&mut head.method, announced);
        let found = find_route(head);
        head.method = own;
        let mut response = Self::with_status(StatusCode::NO_CONTENT);
        *response.headers_mut() = found?.actions.cors.as_ref()?.answer_preflight(&head.headers);
        Some(Self::Success(response))
    }

    pub(crate) fn send(self, exchange: Box<Exchange>) -> Response<ResponseBody> {
        match self {
            Self::Failure(refusal) => exchange.reject(refusal.outcome, refusal.response),
            Self::Success(response) => exchange.answer(*response),
        }
    }
}

impl<'a> Selected<'a> {
    /// Draws a split, and gives the request its metrics.
    pub(crate) fn draw(route: &'a MeteredRoute, head: &Parts, exchange: &mut Exchange) -> Self {
        let MeteredRoute { actions, metrics, .. } = route;
        let position = actions.draw_split(|total| rand::rng().random_range(0..total));
        let position = position.filter(|_| actions.redirect.is_none());
        exchange.record.telemetry.set_route(&metrics[position.unwrap_or(0)]);
        let origin = actions.cors.as_ref().and_then(|_| head.headers.get(header::ORIGIN).cloned());
        Self { route, position, origin }
    }

    pub(crate) fn split(&self) -> Option<&'a Split> {
        self.position.map(|at| &self.route.actions.splits[at])
    }

    /// Applies the filters to the request, and returns its split.
    pub(crate) fn edit_request(
        &self,
        head: &mut Parts,
        variables: &Variables,
        is_https: bool,
    ) -> Result<GatewayRoute<'a>, Reply> {
        let MeteredRoute { actions, metrics, .. } = self.route;
        if let Some(redirect) = &actions.redirect {
            return Err(Reply::redirect(redirect, head, is_https));
        }
        let Some(split) = self.split() else {
            let reason = "the route is not valid, or has no service; see its status";
            return Err(Outcome::because(Class::InvalidRoute, reason).into());
        };
        for changes in actions.request_headers.iter().chain(&split.request_headers) {
            changes.edit_request(head, variables);
        }
        if let Some(change) = &split.path {
            record_original_path(head);
            head.uri = change.apply(&head.uri).map_err(Reply::bad_request)?;
        }
        if let Some(original) =
            split.host.clone().and_then(|it| head.headers.insert(header::HOST, it))
        {
            head.headers.entry(FORWARDED_HOST).or_insert(original);
        }
        Ok(GatewayRoute { split, has_name: !metrics[0].route.is_empty(), keeps_http2: false })
    }

    /// `split` is `None` for a response that the proxy has made before it chose a backend.
    pub(crate) fn edit_response(
        &self,
        split: Option<&Split>,
        response: &mut Response<ResponseBody>,
        head: &Parts,
        variables: &Variables,
    ) {
        let actions = &self.route.actions;
        for changes in
            split.iter().flat_map(|it| &it.response_headers).chain(&actions.response_headers)
        {
            changes.edit_response(response.headers_mut(), head, variables);
        }
        if let Some(cors) = &actions.cors {
            cors.apply(self.origin.as_ref(), response.headers_mut());
        }
    }

    /// Forwards an edited request to the backend of `split`, and copies it to the mirrors.
    pub(crate) async fn forward<'b>(
        &self,
        split: &Split,
        find_backend: impl Fn(&str) -> Option<&'b Arc<Outbound>>,
        head: &mut Parts,
        exchange: Box<Exchange>,
        context: &RequestContext<'_>,
    ) -> Response<ResponseBody> {
        if !split.mirrors.is_empty() && !exchange.is_upgrade() {
            self.start_mirrors(split, &find_backend, head, &exchange, context);
        }
        if let Some(status) = split.error_status {
            let outcome = Outcome::because(Class::InvalidRoute, "the route's backend is not valid");
            return exchange.reject_with_status(outcome, Some(status));
        }
        if let Some(router) = find_backend(&split.backend).and_then(|backend| backend.router()) {
            return router.respond(head, exchange, context).await;
        }
        Outbound::reject_as_backend(find_backend(&split.backend), exchange)
    }

    fn start_mirrors<'b>(
        &self,
        split: &Split,
        find_backend: impl Fn(&str) -> Option<&'b Arc<Outbound>>,
        head: &Parts,
        exchange: &Exchange,
        context: &RequestContext<'_>,
    ) {
        let original = LazyCell::new(|| {
            Arc::new(Original {
                head: head.clone(),
                source: Arc::clone(exchange.record.telemetry.source()),
                variables: context.variables,
                keeps_http2: context.gateway.is_some_and(|it| it.keeps_http2),
            })
        });
        let metrics = self.position.and_then(|at| self.route.mirror_metrics.get(at));
        for (mirror, metrics) in split.mirrors.iter().zip(metrics.into_iter().flatten()) {
            if mirror.draw(|total| rand::rng().random_range(0..total))
                && let Some(backend) = find_backend(&mirror.backend)
            {
                backend.mirror(Arc::clone(&original), exchange, Arc::clone(metrics));
            }
        }
    }
}
