//! `?cached`: responses served from the agent cache, with `X-Cache` and `Age` (Consul "Agent
//! caching").
//!
//! A client agent serves the instances of a service, including blocking queries, from a view that
//! it streams from the servers. The first request for a service opens the view and is a MISS. The
//! age of a view is zero while its stream is connected, and otherwise the time since the stream
//! broke. A stream that fails silently is detected after ten seconds.
//!
//! A server has the full state. Its response is as fresh as a default read and is a HIT of age
//! zero.
//!
//! Supported `Cache-Control` directives:
//! - `max-age` limits the age of the response.
//! - `must-revalidate` always queries a server.
//! - `stale-if-error` is the maximum age to accept when no server is reachable.

use std::{sync::Arc, time::Duration};

use http::Method;
use lictor_api::query::{Consistency, QueryMeta, QueryOptions};
use lictor_cluster::{acl::AclError, views::Cached};
use lictor_core::state::{State, Topic, WatchSet, view::View};
use lictor_node::Agent;
use lictor_runtime::backoff::extended;
use tokio::time::sleep;

use super::{
    Context, HttpError, Request, Response,
    routes::{Handler, Route},
};

/// The `Cache-Control` directives of a request.
#[derive(Debug, Default, PartialEq, Eq)]
struct CacheControl {
    /// Whether the response must come from a server.
    revalidate: bool,
    max_age: Option<Duration>,
    stale_if_error: Duration,
}

impl CacheControl {
    /// Parses `Cache-Control`, ignoring invalid directives (RFC 9111 section 4.2.1).
    fn read(request: &Request) -> Self {
        let mut policy = Self::default();
        let header = request.cache_control().unwrap_or_default();
        for directive in header.split(',') {
            let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
            let seconds = value.trim().trim_matches('"').parse().ok().map(Duration::from_secs);
            match (name.trim().to_ascii_lowercase().as_str(), seconds) {
                ("must-revalidate", _) => policy.revalidate = true,
                ("max-age", Some(age)) => policy.max_age = Some(age),
                ("stale-if-error", Some(age)) => policy.stale_if_error = age,
                _ => {}
            }
        }
        // COMPAT: `max-age=0` is the only way for the Go client to bypass the cache.
        policy.revalidate |= policy.max_age == Some(Duration::ZERO);
        policy
    }

    /// Returns whether the directives allow a cached response of this age.
    fn accepts(&self, age: Duration) -> bool {
        !self.revalidate && self.max_age.is_none_or(|limit| age <= limit)
    }
}

/// Returns whether the request has `?cached` and its route supports caching.
pub(super) fn is_cache_requested(route: &Route, request: &Request) -> bool {
    request.has("cached") && request.method() == Method::GET && route.is_cached
}

/// Returns the cached view (a local copy of a service's instances) that can serve the request, if
/// any. Requests that need network coordinates, config entries or imports must go to a server.
fn view_for_request(route: &Route, request: &Request) -> Option<View> {
    let parameters = ["consistent", "near", "merge-central-config"];
    let needs_server = parameters.iter().any(|parameter| request.has(parameter))
        || request.param("peer").is_some_and(|peer| !peer.is_empty());
    if needs_server || !is_cache_requested(route, request) || request.tail().is_empty() {
        return None;
    }
    let name = request.tail().into();
    if route.uses_service_view {
        return Some(View::service(&name));
    }
    route.uses_connect_view.then(|| View::connect(&name))
}

/// Marks a response from a server's own state as a cache hit of age zero.
pub(super) fn mark_as_cache_hit(response: Response) -> Response {
    response.with_header("x-cache", "HIT").with_header("age", "0")
}

/// Serves a request on a client agent from a cached view, which is a local copy of a service's
/// instances. Calls `forward_to_server` if no view applies or the view is too old for the request.
pub(super) async fn respond<F>(
    agent: &Arc<Agent>,
    route: &'static Route,
    handler: Handler,
    request: Request,
    forward_to_server: impl FnOnce(Request) -> F,
) -> Result<Response, HttpError>
where
    F: Future<Output = Result<Response, HttpError>>,
{
    let own = agent.config.load().datacenter.clone();
    let is_here = request.datacenter().is_none_or(|asked| asked == own);
    let view = view_for_request(route, &request).filter(|_| is_here);
    let (Some(views), Some(view)) = (&agent.views, view) else {
        return forward_to_server(request).await;
    };
    let policy = CacheControl::read(&request);
    // Authenticate first, so that a caller with an invalid token cannot make this agent subscribe
    // to a service's instances on the servers.
    let mut context = Context::identify(agent, &request).await?;
    let token_hash = agent.acl.token_hash(request.token());
    let Some(cached) = views.cached(&(view, token_hash)).await else {
        return Ok(forward_to_server(request).await?.with_header("x-cache", "MISS"));
    };
    if !policy.accepts(cached.age) {
        let fresh = forward_to_server(request.clone()).await;
        match fresh {
            Err(_) if !policy.revalidate && cached.age <= policy.stale_if_error => {}
            fresh => return Ok(fresh?.with_header("x-cache", "MISS")),
        }
    }
    let (hit, age) = (cached.hit, cached.age);
    context.view = Some(Box::new(cached));
    let response = context.run(route, handler, request).await?;
    let response = response.with_header("x-consul-query-backend", "streaming");
    Ok(match hit {
        true => {
            response.with_header("x-cache", "HIT").with_header("age", &age.as_secs().to_string())
        }
        false => response.with_header("x-cache", "MISS"),
    })
}

/// Returns the state of a cached view. If the request has `?index`, first blocks until the view
/// changes, as a server would.
///
/// # Errors
/// [`AclError::NotFound`] if the view's token no longer exists.
pub(super) async fn query_view(
    view: &Cached,
    options: &QueryOptions,
    topics: &WatchSet,
) -> Result<(QueryMeta, Arc<State>), AclError> {
    let is_over = view.store.wait_for(|state, topics| {
        // Every update replaces the whole cached view and wakes all watchers. It therefore does not
        // matter which watch topic is registered here.
        topics.add(Topic::Nodes);
        // If the requested index is higher than the index of the state, the client got it from an
        // earlier cluster. Respond at once, because that index may never be reached.
        (view.is_refused() || options.index > state.index.max(1)).then_some(())
    });
    let state = match (options.index, options.wait) {
        (0, _) => view.store.snapshot(),
        (index, wait) => tokio::select! {
            state = view.store.changed_after(index, topics) => state,
            () = is_over => view.store.snapshot(),
            () = sleep(extended(wait.unwrap_or_default())) => view.store.snapshot(),
        },
    };
    if view.is_refused() {
        return Err(AclError::NotFound);
    }
    let meta = QueryMeta {
        index: topics.index(&state),
        last_contact_ms: u64::try_from(view.age.as_millis()).unwrap_or(u64::MAX),
        known_leader: view.age.is_zero(),
        consistency: Consistency::Stale,
    };
    Ok((meta, state))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::header::CACHE_CONTROL;

    use super::*;
    use crate::Peer;

    fn parse_cache_control(header: &str) -> CacheControl {
        let head = http::Request::get("/").header(CACHE_CONTROL, header).body(()).unwrap();
        CacheControl::read(&Request::new(head.into_parts().0, Bytes::new(), Peer::Unix).unwrap())
    }

    #[test]
    fn cache_control_limits_response_age() {
        let seconds = Duration::from_secs;
        assert!(parse_cache_control("").accepts(seconds(1_000_000)));
        let bounded = parse_cache_control("max-age=30, stale-if-error=90");
        assert!(bounded.accepts(seconds(30)) && !bounded.accepts(seconds(31)));
        assert_eq!(bounded.stale_if_error, seconds(90));
        assert!(!parse_cache_control("Must-Revalidate").accepts(Duration::ZERO));
        assert!(!parse_cache_control("max-age=0").accepts(Duration::ZERO));
        assert_eq!(parse_cache_control("max-age=soon, no-transform"), CacheControl::default());
    }
}
