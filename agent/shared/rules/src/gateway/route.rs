//! The actions of one gateway route.

use std::time::Duration;

use http::{HeaderValue, StatusCode};
use lictor_api::mesh::v1;

use super::{
    cors::{Cors, check_credentials},
    hosts::is_authority,
    matches::RouteMatches,
    path_change::{PathChange, check_is_literal},
    redirect::Redirect,
};
use crate::{
    error::InvalidRule, header_editor::HeaderEditor, path::PathForm, retry::RetryConditions,
};

/// A compiled [`v1::GatewayRoute`], without its conditions. Rare settings are boxed, because a
/// gateway can have thousands of routes.
#[derive(Debug, Clone, Default)]
pub struct Route {
    /// See [`is_acme_route`].
    pub is_acme: bool,
    pub guard: Guard,
    pub cors: Option<Box<Cors>>,
    pub redirect: Option<Box<Redirect>>,
    pub request_headers: Vec<HeaderEditor>,
    pub response_headers: Vec<HeaderEditor>,
    /// In the order of the route's message.
    pub splits: Vec<Split>,
}

/// The conditions under which a route admits a request.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    pub jwt: Box<[v1::JwtRequirement]>,
    /// The IDs of access policies.
    pub policies: Box<[String]>,
}

/// A compiled [`v1::GatewaySplit`].
#[derive(Debug, Clone)]
pub struct Split {
    pub backend: Box<str>,
    pub error_status: Option<StatusCode>,
    pub path: Option<Box<PathChange>>,
    pub host: Option<HeaderValue>,
    pub request_timeout: Option<Duration>,
    pub idle_timeout: Option<Duration>,
    pub retry: Option<Box<RetryConditions>>,
    pub request_headers: Vec<HeaderEditor>,
    pub response_headers: Vec<HeaderEditor>,
    pub mirrors: Box<[Mirror]>,
    /// The total weight of this split and the ones before it.
    cumulative_weight: u64,
}

/// A compiled [`v1::RequestMirror`].
#[derive(Debug, Clone)]
pub struct Mirror {
    pub backend: Box<str>,
    numerator: u32,
    denominator: u32,
}

/// Checks a new route of a config entry. Unlike a route of the Kubernetes Gateway API, it may not
/// allow credentials from every origin.
///
/// # Errors
/// The first invalid condition or action.
pub fn check_route(route: &v1::GatewayRoute) -> Result<(), InvalidRule> {
    check_usable_route(route)?;
    route.cors.as_ref().map_or(Ok(()), check_credentials)
}

/// Checks that a gateway can use a new route, and that the route can match a request.
///
/// # Errors
/// The first invalid condition or action.
pub fn check_usable_route(route: &v1::GatewayRoute) -> Result<(), InvalidRule> {
    RouteMatches::compile([route])?.conditions().check_paths(PathForm::Normalized)?;
    let rewrites = route.splits.iter().map(|split| &split.path);
    let changes = rewrites.chain(route.redirect.iter().map(|redirect| &redirect.path));
    changes.flatten().try_for_each(check_is_literal)?;
    Route::compile(route).map(drop)
}

/// Returns whether a route serves only ACME challenges. They are exempt from a listener's redirect
/// to HTTPS, which may have no certificate yet.
pub fn is_acme_route(route: &v1::GatewayRoute) -> bool {
    use v1::text_match::Comparison::{Exact, Prefix};
    let path = route.r#match.as_ref().and_then(|it| it.path.as_ref()?.comparison.as_ref());
    matches!(path, Some(Exact(it) | Prefix(it)) if it.starts_with("/.well-known/acme-challenge"))
}

impl Guard {
    pub fn of(route: &v1::GatewayRoute) -> Self {
        Self { jwt: route.jwt.as_slice().into(), policies: route.access_policies.as_slice().into() }
    }

    pub fn is_empty(&self) -> bool {
        self.jwt.is_empty() && self.policies.is_empty()
    }
}

impl Route {
    /// Compiles the actions of a route.
    ///
    /// # Errors
    /// The first invalid action.
    pub fn compile(route: &v1::GatewayRoute) -> Result<Self, InvalidRule> {
        let (mut splits, mut total) = (Vec::with_capacity(route.splits.len()), 0);
        for split in &route.splits {
            total += u64::from(split.weight);
            splits.push(Split::compile(split, route, total)?);
        }
        let redirect = route.redirect.as_ref().map(|it| Redirect::compile(it, Some(route)));
        Ok(Self {
            is_acme: is_acme_route(route),
            guard: Guard::of(route),
            cors: route.cors.as_ref().map(Cors::compile).transpose()?.map(Box::new),
            redirect: redirect.transpose()?.map(Box::new),
            request_headers: compile_editors(&route.request_headers)?,
            response_headers: compile_editors(&route.response_headers)?,
            splits,
        })
    }

    /// Returns the position of a split that is drawn by weight, or `None` if no split has a weight.
    /// `random_below` returns a random number below its argument.
    pub fn draw_split(&self, random_below: impl FnOnce(u64) -> u64) -> Option<usize> {
        let total = self.splits.last().map(|it| it.cumulative_weight).filter(|it| *it > 0)?;
        let ticket = if self.splits.len() == 1 { 0 } else { random_below(total) };
        Some(self.splits.partition_point(|split| split.cumulative_weight <= ticket))
    }
}

impl Split {
    /// Returns the settings for the copy of a request, which is never retried.
    pub fn for_mirror(timeout: Duration) -> Self {
        Self {
            backend: Box::default(),
            error_status: None,
            path: None,
            host: None,
            request_timeout: Some(timeout),
            idle_timeout: None,
            retry: Some(Box::default()),
            request_headers: Vec::new(),
            response_headers: Vec::new(),
            mirrors: Box::default(),
            cumulative_weight: 1,
        }
    }

    fn compile(
        split: &v1::GatewaySplit,
        route: &v1::GatewayRoute,
        cumulative_weight: u64,
    ) -> Result<Self, InvalidRule> {
        let host = match split.host.as_str() {
            "" => None,
            host => {
                Some(HeaderValue::from_str(host).ok().filter(|_| is_authority(host)).ok_or_else(
                    || {
                        InvalidRule(format!(
                            "URLRewrite has the Hostname {host:?}: use a name such as example.com"
                        ))
                    },
                )?)
            }
        };
        let error_status = (split.error_status != 0).then(|| {
            let code = u16::try_from(split.error_status).ok().filter(|code| *code >= 400);
            let status = code.and_then(|code| StatusCode::from_u16(code).ok());
            status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
        });
        let timeout = |millis: u64| (millis > 0).then(|| Duration::from_millis(millis));
        let path = split.path.as_ref().map(|path| PathChange::compile(path, Some(route)));
        Ok(Self {
            backend: split.backend.as_str().into(),
            error_status,
            path: path.transpose()?.map(Box::new),
            host,
            request_timeout: timeout(split.request_timeout_ms),
            idle_timeout: timeout(split.idle_timeout_ms),
            retry: split
                .retry
                .as_ref()
                .map(RetryConditions::for_gateway)
                .transpose()?
                .map(Box::new),
            request_headers: compile_editors(&split.request_headers)?,
            response_headers: compile_editors(&split.response_headers)?,
            mirrors: split.mirrors.iter().map(Mirror::compile).collect(),
            cumulative_weight,
        })
    }
}

impl Mirror {
    fn compile(message: &v1::RequestMirror) -> Self {
        let v1::RequestMirror { numerator, denominator, .. } = *message;
        Self { backend: message.backend.as_str().into(), numerator, denominator }
    }

    /// Decides whether a request is copied. `random_below` returns a random number below its argument.
    pub fn draw(&self, random_below: impl FnOnce(u32) -> u32) -> bool {
        self.numerator > 0
            && (self.numerator >= self.denominator
                || random_below(self.denominator) < self.numerator)
    }
}

fn compile_editors(changes: &[v1::HeaderChanges]) -> Result<Vec<HeaderEditor>, InvalidRule> {
    changes.iter().map(|changes| HeaderEditor::compile(Some(changes))).collect()
}
