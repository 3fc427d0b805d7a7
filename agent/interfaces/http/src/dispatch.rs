//! Dispatches a request: looks up the route, picks the datacenter and adds the common response
//! headers.
//!
//! A request passes through `handle_request`, `dispatch`, `dispatch_method` and
//! `handle_or_forward`. The last function runs the handler on this agent's state, runs it on a
//! cached view (`cached`), or forwards the request to a server. To debug a stale response, start
//! there and at the response cache in `lictor_node`.

use std::{
    io::{self, Read},
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use lictor_api::{
    NodeName, Secret,
    client::{Answer, ClientError},
    default_policy::DEFAULT_POLICY_KEY,
    types::{acl::ANONYMOUS_SECRET, rebuild::POSITION_PARAMETER},
    wire,
};
use lictor_node::Agent;
use lictor_server::archive::UploadedArchive;
use lictor_telemetry::{
    audit::{Event, note},
    metrics,
};
use lictor_transport::MAX_REQUEST_BYTES;
use tokio::{task, time::timeout};

use super::{
    Context, HttpError, Peer, Request, Response, audit, cached, primary,
    routes::{self, Handler, Route, RouteMatch},
    translate,
};
use crate::ResponseExt;

/// Header that reports the default ACL policy. Set on every response.
const DEFAULT_ACL_POLICY_HEADER: HeaderName =
    HeaderName::from_static("x-consul-default-acl-policy");
/// Maximum number of times a request is forwarded: from a client agent to a server, then to a
/// server in another datacenter. More hops mean that agents disagree about a server's datacenter.
const MAX_HOPS: u8 = 2;
/// Path prefixes exempt from `limits.request_limits`, because operators need them during overload.
const RATE_LIMIT_EXEMPT_PATHS: [&str; 3] = ["/v1/operator/", "/v1/snapshot", "/v1/status/"];
/// Path of the web UI in the route table.
const UI_ROUTE_PATH: &str = "/ui/";
/// Header that is `true` if the agent translates addresses (`translate_wan_addrs`).
const TRANSLATE_ADDRESSES_HEADER: HeaderName =
    HeaderName::from_static("x-consul-translate-addresses");

/// An agent's HTTP API, independent of any listener.
#[derive(Clone)]
pub struct Api {
    pub agent: Arc<Agent>,
    /// The route table, sorted by path.
    pub routes: &'static [Route],
}

impl Api {
    /// Handles one request. Handler errors and panics are converted to error responses.
    pub fn handle(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let found = find(&self.agent, self.routes, request.path());
            handle_request(&self.agent, found, request).await
        })
    }

    /// Sends an in-process request to this agent, as a loopback client that presents `token`.
    ///
    /// # Errors
    /// [`ClientError::Request`] or [`ClientError::TokenHeader`] if the request cannot be built.
    pub async fn request_local(
        &self,
        token: Option<&Secret>,
        method: Method,
        target: String,
        body: Bytes,
    ) -> Result<Answer, ClientError> {
        let invalid = |source| ClientError::Request { url: target.clone(), source };
        let head = http::Request::builder().method(method).uri(&target).body(());
        let (head, ()) = head.map_err(invalid)?.into_parts();
        // Use a TCP peer, because Unix socket clients bypass ACLs.
        let client = Peer::Tcp(SocketAddr::from(([127, 0, 0, 1], 0)));
        let mut request = Request::new(head, body, client).expect("the target is percent-encoded");
        if let Some(token) = token {
            // An invalid header value would be dropped, and the default token would apply instead.
            HeaderValue::from_str(token.expose()).map_err(|_| ClientError::TokenHeader)?;
            request.set_token(token);
        }
        let response = self.handle(request).await;
        Ok(Answer::new(target, response.status, response.headers.into_map(), response.body))
    }
}

/// Looks up the route for a path, including the configurable path of the web UI.
pub(super) fn find(agent: &Agent, routes: &'static [Route], path: &str) -> RouteMatch {
    let found = routes::find(routes, path);
    if !matches!(found, RouteMatch::Nothing) {
        return found;
    }
    let is_below = agent.config.load().ui.strip_base_path(path).is_some();
    if is_below { routes::find(routes, UI_ROUTE_PATH) } else { found }
}

/// Handles a request whose route has already been looked up.
pub(super) async fn handle_request(
    agent: &Arc<Agent>,
    found: RouteMatch,
    request: Request,
) -> Response {
    let (indented, translates) = {
        let config = agent.config.load();
        (config.pretty_json, config.translate_wan_addrs)
    };
    let pretty = request.has("pretty");
    let gzip = request.accepts_gzip();
    let mut response = match agent.audit.is_enabled() {
        true => dispatch_with_audit(agent, found, request).await,
        false => catch_errors(dispatch(agent, found, request)).await,
    };
    // Remove the header from a forwarded response. Only the agent that received the request from
    // the client reports whether addresses are translated.
    response.headers.remove(&TRANSLATE_ADDRESSES_HEADER);
    if translates {
        response = response.with(TRANSLATE_ADDRESSES_HEADER, HeaderValue::from_static("true"));
    }
    response
        .with(DEFAULT_ACL_POLICY_HEADER, HeaderValue::from_static(agent.acl.default_policy()))
        .finish(indented, pretty, gzip)
}

/// Boxed, so that requests without an audit log keep their size.
fn dispatch_with_audit(
    agent: &Arc<Agent>,
    found: RouteMatch,
    request: Request,
) -> BoxFuture<'_, Response> {
    let (record, path) = (audit::begin(agent, &request), found.route().map_or("", |it| it.path));
    // Each wrapper would copy the large future.
    let handling = catch_errors(Box::pin(dispatch(agent, found, request)));
    let handling = handling.inspect(move |response| note(|it| audit::finish(it, path, response)));
    Box::pin(agent.audit.scope(record, handling))
}

/// Names the caller of a request that a server has handled.
async fn audit_forwarded_caller(agent: &Arc<Agent>, request: &Request, status: StatusCode) {
    let mut is_recorded = false;
    note(|it| is_recorded = it.event != Event::Request || status == StatusCode::FORBIDDEN);
    if is_recorded && !status.is_server_error() {
        // Usually the token is cached. The server's record names the caller in any case.
        drop(timeout(Duration::from_secs(1), Context::identify(agent, request)).await);
    }
}

/// Converts handler errors and panics to responses, so that a panic fails only one request.
///
/// This is not an `async fn`, because that future would store `handling` twice.
fn catch_errors(
    handling: impl Future<Output = Result<Response, HttpError>>,
) -> impl Future<Output = Response> {
    AssertUnwindSafe(handling).catch_unwind().map(|result| {
        result.unwrap_or(Err(HttpError::Panicked)).unwrap_or_else(HttpError::into_response)
    })
}

async fn dispatch(
    agent: &Arc<Agent>,
    found: RouteMatch,
    request: Request,
) -> Result<Response, HttpError> {
    match found {
        RouteMatch::Route(route) => {
            request.strip(route.path)?;
            dispatch_method(agent, route, request).await
        }
        RouteMatch::Moved(path) => Ok(Response::moved(&path, &request)),
        RouteMatch::Root if agent.config.load().ui.enabled => {
            Ok(Response::moved(&agent.config.load().ui.path, &request))
        }
        RouteMatch::Root => Ok(Response::text(
            StatusCode::OK,
            "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent \
             configuration and restart.",
        )),
        RouteMatch::Nothing => Err(HttpError::UnknownPath { v1: request.path().contains("/v1/") }),
    }
}

/// Selects the handler for the request's method and records the request duration.
async fn dispatch_method(
    agent: &Arc<Agent>,
    route: &'static Route,
    request: Request,
) -> Result<Response, HttpError> {
    if request.method() == Method::OPTIONS {
        return Ok(Response::empty(StatusCode::OK).with_header("allow", &route.allow()));
    }
    let Some(action) = route.action(request.method()) else {
        return Err(HttpError::MethodNotAllowed {
            method: request.method().clone(),
            allow: route.allow(),
        });
    };
    note(|it| it.event = audit::event(route.path, request.method(), request.tail()));
    let started = Instant::now();
    // A forwarded request is timed by the agent that received it from the client.
    let times = (!request.peer.is_forwarded()).then(|| route.latency_metric(action));
    let result = handle_or_forward(agent, route, action.handler, request).await;
    if let Some(times) = times {
        times.observe_since(started);
    }
    result
}

/// Runs the handler on this agent, or forwards the request to a server.
async fn handle_or_forward(
    agent: &Arc<Agent>,
    route: &'static Route,
    handler: Handler,
    mut request: Request,
) -> Result<Response, HttpError> {
    // Regular agents never forward requests for agent-local routes. Reject such a request, because
    // the forwarding peer's certificate does not authorize the original caller.
    if route.agent_local && request.peer.is_forwarded() {
        return Err(HttpError::ForwardedAgentLocal(route.path));
    }
    crate::request::check_parameters(&request)?;
    crate::request::check_limits(&request, route)?;
    if route.issues_token || route.returns_token && request.token().is_none_or(str::is_empty) {
        request.set_token(&ANONYMOUS_SECRET.into());
    }
    if let Some(datacenter) = target_datacenter(agent, route, &request) {
        let forward_to_server = |request| forward(agent, route, datacenter, request);
        let response = cached::respond(agent, route, handler, request, forward_to_server);
        return Box::pin(response).await;
    }
    check_request_limits(agent, route, request.method())?;
    // A forwarded request can have the position of another datacenter.
    if agent.server().is_some()
        && !request.peer.is_forwarded()
        && let Some(position) = request.param(POSITION_PARAMETER)
    {
        let context = Context::identify(agent, &request).await?;
        Box::pin(crate::endpoints::rebuild::check_position(context, position)).await?;
    }
    if route.writes_to_primary
        && agent.secondary().is_some()
        && let Some(response) = Box::pin(primary::forward_write(agent, route, &request)).await?
    {
        Box::pin(audit_forwarded_caller(agent, &request, response.status)).await;
        return Ok(response);
    }
    let context = match route.is_public {
        true => Context::unauthenticated(agent),
        false => Context::identify(agent, &request).await?,
    };
    let is_cached = cached::is_cache_requested(route, &request);
    let response = context.run(route, handler, request).await?;
    Ok(if is_cached { cached::mark_as_cache_hit(response) } else { response })
}

/// Applies `limits.request_limits` to a request that this agent handles as a server.
///
/// # Errors
/// [`HttpError::LeaderLimit`] for a write on the leader, otherwise [`HttpError::RequestLimit`].
fn check_request_limits(agent: &Agent, route: &Route, method: &Method) -> Result<(), HttpError> {
    let is_read = *method == Method::GET;
    let is_limited = !route.agent_local
        && !RATE_LIMIT_EXEMPT_PATHS.iter().any(|path| route.path.starts_with(path));
    if !is_limited || agent.admits(is_read) {
        return Ok(());
    }
    match agent.server() {
        Some(server) if !is_read && server.is_leader() => Err(HttpError::LeaderLimit),
        _ => Err(HttpError::RequestLimit),
    }
}

/// Forwards a request to a server of `datacenter`.
///
/// # Errors
/// [`HttpError::NoDatacenter`] after [`MAX_HOPS`] hops, [`HttpError::RateLimited`] above
/// `limits.rpc_rate`, and [`HttpError::Forward`] otherwise.
async fn forward(
    agent: &Arc<Agent>,
    route: &Route,
    datacenter: String,
    mut request: Request,
) -> Result<Response, HttpError> {
    if request.hops() >= MAX_HOPS {
        return Err(HttpError::NoDatacenter);
    }
    request.add_hop();
    if let Some(archive) = request.archive.take() {
        request.body = buffer_archive(UploadedArchive::File(archive)).await?;
    }
    let config = agent.config.load_full();
    let limit = config.limits.rpc_rate.filter(|_| agent.server().is_none());
    if !agent.forwarder.admits(limit) {
        metrics::CLIENT_RPC_EXCEEDED.increment();
        return Err(HttpError::RateLimited);
    }
    let own_node = &agent.local.node().name;
    request.fill_in_agent(own_node);
    if route.fills_in_node && !request.peer.is_forwarded() {
        fill_in_node(&mut request, own_node);
    }
    if route.adds_policy && !request.peer.is_forwarded() {
        request.set_param(DEFAULT_POLICY_KEY, agent.default_policy().as_str());
    }
    let has_token = request.token().is_some_and(|token| !token.is_empty());
    if !has_token
        && !request.peer.is_forwarded()
        && let Some(token) = agent.acl.tokens().default_token()
    {
        request.set_token(&token);
    }
    note(|it| it.forwarded_to = datacenter.as_str().into());
    let response = agent.forwarder.http(&datacenter, &request, config.queries.max_wait).await?;
    if agent.audit.is_enabled() {
        Box::pin(audit_forwarded_caller(agent, &request, response.status)).await;
    }
    // Only the agent that received the request from the client translates addresses.
    let is_remote = request.datacenter().is_some_and(|requested| requested != config.datacenter);
    let translates = config.translate_wan_addrs && is_remote && !request.peer.is_forwarded();
    let translates = translates && route.has_addresses;
    Ok(if translates { translate::with_wan_addresses(response) } else { response })
}

/// Reads an uploaded snapshot archive into memory so that it can be forwarded. At most
/// `MAX_REQUEST_BYTES` are read. An archive that is cut off at this length is still rejected as too
/// large.
async fn buffer_archive(archive: UploadedArchive) -> Result<Bytes, HttpError> {
    let read = task::spawn_blocking(move || -> io::Result<Bytes> {
        let mut body = Vec::new();
        archive.open()?.take(MAX_REQUEST_BYTES as u64).read_to_end(&mut body)?;
        Ok(body.into())
    });
    let body = read.await.map_err(io::Error::other).flatten();
    body.map_err(|error| HttpError::Archive(error.into()))
}

/// Sets `Node` in the JSON body to this agent's node name if the field is missing or empty.
/// Otherwise the server that receives the forwarded request would use its own node name. An invalid
/// body is forwarded unchanged for the server to reject.
fn fill_in_node(request: &mut Request, node: &NodeName) {
    let mut body = match &request.body[..] {
        [] => serde_json::Value::Object(serde_json::Map::new()),
        text => serde_json::from_slice(text).unwrap_or_default(),
    };
    let Some(members) = body.as_object_mut() else { return };
    let is_named = members.iter().any(|(key, value)| {
        wire::same_key(key, "Node") && value.as_str().is_some_and(|name| !name.is_empty())
    });
    if !is_named {
        members.retain(|key, _| !wire::same_key(key, "Node"));
        members.insert("Node".to_owned(), node.to_string().into());
        request.body = body.to_string().into();
    }
}

/// Returns the datacenter to forward the request to, or `None` to handle it here.
///
/// Every agent handles agent-local routes itself. A server also handles requests for its own
/// datacenter.
fn target_datacenter(agent: &Agent, route: &Route, request: &Request) -> Option<String> {
    if route.agent_local {
        return None;
    }
    let own_datacenter = &agent.config.load().datacenter;
    let requested = request.datacenter().unwrap_or(own_datacenter);
    match agent.server() {
        // A follower with a full disk has stale state, so it forwards to another server.
        Some(server) if requested == own_datacenter && !server.is_stalled_by_full_disk() => None,
        Some(_) => Some(requested.to_owned()),
        // A client agent only knows its own datacenter's servers, which forward the request again.
        None => Some(own_datacenter.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn handler_panic_becomes_500() {
        let response = catch_errors(async { panic!("a bug") }).await;
        assert_eq!((response.status.as_u16(), &response.body[..]), (500, &b"internal error"[..]));
    }
}
