//! `/v1/internal/explain`: the routes, targets and intentions between two services, for `lictor
//! explain` and the web UI.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lictor_api::{
    ServiceName,
    types::{
        config_entry::{
            API_GATEWAY, HTTP_ROUTE, INGRESS_GATEWAY, JWT_PROVIDER, MESH, PROXY_DEFAULTS,
            SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, SERVICE_ROUTER,
            SERVICE_SPLITTER, TCP_ROUTE, TERMINATING_GATEWAY,
        },
        explain::{
            DIRECT_PARAMETER, ExplainedTarget, RouteExplanation, UPSTREAM_DATACENTER_PARAMETER,
            UPSTREAM_PEER_PARAMETER,
        },
        prepared_query::PreparedQuery,
    },
    upstream::PREPARED_QUERY,
};
use lictor_cluster::prepared_query;
use lictor_core::{
    acl::Access,
    state::{State, Topic, WatchSet},
};
use lictor_mesh::{
    explain::{Resolution, RouteQuery, explain_routes},
    remote::{RemoteKey, RemoteMesh},
};
use lictor_runtime::pool;

use super::{
    intentions::source_and_destination,
    sample_request::{has_host, sample_request},
};
use crate::{Context, HttpError, Request, Response, ResponseExt, endpoints::remote_mesh};

/// The kinds of config entries that an explanation depends on.
const ENTRY_KINDS: [&str; 13] = [
    API_GATEWAY,
    HTTP_ROUTE,
    INGRESS_GATEWAY,
    JWT_PROVIDER,
    MESH,
    PROXY_DEFAULTS,
    SERVICE_DEFAULTS,
    SERVICE_INTENTIONS,
    SERVICE_RESOLVER,
    SERVICE_ROUTER,
    SERVICE_SPLITTER,
    TCP_ROUTE,
    TERMINATING_GATEWAY,
];

/// Maximum wait for the targets of a new resolver. `lictor explain` waits one second for its first
/// response.
const RESOLVER_WAIT: Duration = Duration::from_millis(500);
/// Maximum wait for the targets of an upstream or a query, which may need a new WAN connection.
const UPSTREAM_WAIT: Duration = Duration::from_secs(2);

/// `GET /v1/internal/explain?source=&destination=`, with optional `?path=`, `?method=`, `?header=`,
/// `?upstream-dc=` and `?direct`. The destination may be `prepared_query:NAME`.
///
/// Read access to the destination reveals its discovery chain, as in `/v1/discovery-chain`. The
/// health and the intentions of each target need their own permissions, and so do the entry and
/// the routes of a gateway.
pub(crate) async fn explain_traffic(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (source, written) = source_and_destination(&cx, &request)?;
    let prepared = match written.strip_prefix(PREPARED_QUERY) {
        Some(name) => Some((name.to_owned(), find_query(&cx, name).await?)),
        None => None,
    };
    let destination = prepared.as_ref().map_or(written, |(_, query)| query.service.service.clone());
    let service = ServiceName::from(destination.as_str());
    cx.authorize(&Access::read_service(&service))?;
    let sample = sample_request(&request, &destination)?.map(Box::new);
    let mut topics = WatchSet::from(Topic::Mesh);
    for kind in ENTRY_KINDS {
        topics.add(Topic::ConfigKind(kind.into()));
    }
    cx.agent.wait_until_checked().await?;
    let (meta, state) = cx.read(&request, topics, |state| Box::new(State::clone(state))).await?;
    cx.authorize(&Access::read_service(&service))?;
    cx.agent.require_rebuilt(&state)?;
    let peer = request.param(UPSTREAM_PEER_PARAMETER).unwrap_or_default();
    let resolution = match (&prepared, request.param(UPSTREAM_DATACENTER_PARAMETER)) {
        (Some((name, query)), _) => Resolution::PreparedQuery { name, query: &query.service },
        _ if request.has(DIRECT_PARAMETER)
            || !lictor_api::peer_name::split(&source).0.is_empty() =>
        {
            cx.agent.require_intentions(&state)?;
            Resolution::Direct
        }
        _ if !peer.is_empty() => Resolution::InPeer(peer),
        (None, Some(datacenter)) if !datacenter.is_empty() => Resolution::ChainIn(datacenter),
        (None, _) => Resolution::Chain,
    };
    let (viewer, remote) = (cx.viewer()?, cx.remote_mesh().unwrap_or_default());
    let datacenter = cx.agent.config.load().datacenter.clone();
    let policies = cx.agent.default_policies();
    let query = RouteQuery {
        source: &source,
        destination: &destination,
        request: sample.as_deref(),
        has_host: has_host(&request),
        resolution,
        datacenter: &datacenter,
        remote: Some(&*remote),
        default_policies: &policies,
        viewer: viewer.as_ref(),
    };
    // A router can have many regular expressions, which are slow to compile.
    let mut explanation = pool::run(|| explain_routes(&state, query)).await?;
    let missing = missing_services(&explanation, &remote);
    if !missing.is_empty() {
        let is_chain = matches!(resolution, Resolution::Chain);
        let max_wait = if is_chain { RESOLVER_WAIT } else { UPSTREAM_WAIT };
        let loaded = Box::pin(remote_mesh::load(&cx, missing, max_wait)).await?;
        let query = RouteQuery { remote: Some(&loaded), ..query };
        explanation = pool::run(|| explain_routes(&state, query)).await?;
    }
    Ok(Response::json(&explanation)?.with_meta(&meta))
}

/// The explanation reveals the query's failover, so a named query needs `query:read`.
async fn find_query(cx: &Context, name: &str) -> Result<Arc<PreparedQuery>, HttpError> {
    let state = cx.agent.store.snapshot();
    let is_costly = prepared_query::needs_compiling(&state, name);
    let query = pool::run_if(is_costly, || prepared_query::resolve_upstream(&state, name)).await?;
    if query.is_named() {
        cx.authorize(&Access::Query { name: &query.name, write: false })?;
    }
    Ok(query)
}

/// Returns the remote targets and mesh gateways without a first response. Only a target that the
/// caller may read has a problem or a mode, so the caller cannot subscribe to other services.
fn missing_services(explanation: &RouteExplanation, remote: &RemoteMesh) -> BTreeSet<RemoteKey> {
    let splits = explanation.routes.iter().flat_map(|route| &route.splits);
    let targets = splits.flat_map(|split| &split.targets).filter(|it| !it.datacenter.is_empty());
    let keys = targets.flat_map(|target| {
        let ExplainedTarget { service, datacenter, problem, mesh_gateway_mode, .. } = target;
        let service = (!problem.is_empty()).then(|| RemoteKey::new(datacenter, service));
        let gateways =
            (!mesh_gateway_mode.is_empty()).then(|| RemoteKey::mesh_gateways(datacenter));
        service.into_iter().chain(gateways)
    });
    remote_mesh::missing(keys, remote)
}
