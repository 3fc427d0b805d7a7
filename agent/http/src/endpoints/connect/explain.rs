//! `/v1/internal/explain`: the routes, targets and intentions between two services, for `lictor
//! explain` and the web UI.

use lictor_api::{
    ServiceName,
    types::config_entry::{
        API_GATEWAY, HTTP_ROUTE, INGRESS_GATEWAY, JWT_PROVIDER, MESH, PROXY_DEFAULTS,
        SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
        TCP_ROUTE,
    },
};
use lictor_core::{
    acl::Access,
    state::{State, Topic, WatchSet},
};
use lictor_mesh::explain::{RouteQuery, explain_routes};
use lictor_runtime::pool;

use super::{
    intentions::source_and_destination,
    sample_request::{has_host, sample_request},
};
use crate::{Context, HttpError, Request, Response, ResponseExt};

/// The kinds of config entries that an explanation depends on.
const ENTRY_KINDS: [&str; 12] = [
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
];

/// `GET /v1/internal/explain?source=&destination=`, with optional `?path=`, `?method=` and
/// `?header=`.
///
/// Read access to the destination reveals its discovery chain, as in `/v1/discovery-chain`. The
/// health and the intentions of each target need their own permissions, and so do the entry and
/// the routes of a gateway.
pub(crate) async fn explain_traffic(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (source, destination) = source_and_destination(&cx, &request)?;
    let service = ServiceName::from(destination.as_str());
    cx.authorize(&Access::read_service(&service))?;
    let sample = sample_request(&request, &destination)?.map(Box::new);
    let mut topics = WatchSet::from(Topic::Mesh);
    for kind in ENTRY_KINDS {
        topics.add(Topic::ConfigKind(kind.into()));
    }
    let (meta, state) = cx.read(&request, topics, |state| Box::new(State::clone(state))).await?;
    cx.authorize(&Access::read_service(&service))?;
    let viewer = cx.viewer()?;
    let datacenter = cx.agent.config.load().datacenter.clone();
    let default_allow = cx.agent.config.load().connect.default_allow;
    let query = RouteQuery {
        source: &source,
        destination: &destination,
        request: sample.as_deref(),
        has_host: has_host(&request),
        datacenter: &datacenter,
        default_allow,
        viewer: viewer.as_ref(),
    };
    // A router can have many regular expressions, which are slow to compile.
    let explanation = pool::run(|| explain_routes(&state, query)).await?;
    Ok(Response::json(&explanation)?.with_meta(&meta))
}
