//! `/v1/agent/service(s)`: the agent's local services.

use std::collections::BTreeMap;

use lictor_api::{
    GoDuration, ServiceId,
    contract::META_POD_UID,
    envoy_settings::{
        ANY_PROXY, BOOTSTRAP_PARAMETER, RESTRICTED_FIELD, TICKET_FIELD, TICKET_PARAMETER,
    },
    go::{self, parse_bool},
    types::{
        agent::{AgentService, ServiceDefinition},
        catalog::{NodeService, Weights},
    },
};
use lictor_core::acl::Access;
use lictor_local::{LocalState, RegistrationError, Source, tickets::Ticket};
use lictor_mesh::security::{check_instance, check_instance_on_client};
use lictor_node::violations::refuse;
use lictor_telemetry::audit::{self, Action, Event, Object};
use tokio::time::{Instant, timeout_at};

use super::{alias_tokens, change, maintenance_reason};
use crate::{
    RequestExt, ResponseExt,
    endpoints::{Context, HttpError, Request, Response, catalog::destination},
};

/// `GET /v1/agent/services`: returns all local services, keyed by ID.
pub(crate) async fn list(cx: Context, request: Request) -> Result<Response, HttpError> {
    let filter = request.filter::<AgentService>().await?;
    let datacenter = cx.agent.config.load().datacenter.clone();
    let table = cx.agent.local.snapshot();
    let mut own: Vec<_> = table.services().collect();
    let filtered =
        cx.retain_visible(&mut own, |caller, local| caller.may(&access(&local.service, false)))?;
    let rows = own.iter().map(|local| AgentService::new(&local.service, &datacenter)).collect();
    let rows = request.filtering(|| filter.apply(rows)).await?;
    let rows = BTreeMap::from_iter(rows.into_iter().map(|row| (row.id.clone(), row)));
    Ok(Response::json(&rows)?.filtered(filtered))
}

/// `GET /v1/agent/service/:id`: returns one service. Blocks while its content hash equals `?hash`.
pub(crate) async fn get(cx: Context, request: Request) -> Result<Response, HttpError> {
    let id = id_in_path(&request)?;
    let known = request.param("hash").unwrap_or_default();
    let wait = match request.param("wait").filter(|text| !text.is_empty()) {
        Some(text) => Some(text.parse::<GoDuration>().map_err(|_| HttpError::InvalidWait)?.0),
        None => None,
    };
    let deadline = Instant::now() + cx.wait(wait);
    let datacenter = cx.agent.config.load().datacenter.clone();
    let mut changes = cx.agent.local.changes();
    loop {
        changes.mark_unchanged();
        cx.refresh().await?;
        let table = cx.agent.local.snapshot();
        let local = table.service(&id).ok_or_else(|| HttpError::UnknownServiceId(id.clone()))?;
        cx.authorize(&access(&local.service, false))?;
        let mut row = AgentService::new(&local.service, &datacenter);
        if request.has(BOOTSTRAP_PARAMETER) {
            return Response::json(&serde_json::json!({
                RESTRICTED_FIELD: cx.agent.restricts_bootstraps(),
            }));
        }
        if request.has(TICKET_PARAMETER) {
            let ticket = ticket_for(&local.service, &request).ok_or(HttpError::TicketRequest)?;
            audit::note(|record| {
                record.event = Event::SecretRead;
                record.objects.push(Action::Read.on("proxy-ticket", ticket.proxy_id.as_str()));
            });
            let issued = Box::pin(cx.agent.tickets.issue(&ticket)).await;
            let issued = issued.map_err(|error| HttpError::Ticket(error.to_string()))?;
            return Response::json(&serde_json::json!({ TICKET_FIELD: issued }));
        }
        row.content_hash = content_hash(&row)?;
        let same = row.content_hash == known;
        if !same || !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            return Ok(Response::json(&row)?.with_header("x-consul-contenthash", &row.content_hash));
        }
    }
}

/// A ticket grants less than the presented token, so it needs no further permission.
fn ticket_for(proxy: &NodeService, request: &Request) -> Option<Ticket> {
    Some(Ticket {
        token: request.token().filter(|it| !it.is_empty())?.to_owned(),
        proxy_id: request.tail().to_owned(),
        service: proxy.proxy_identity()?.to_owned(),
        kind: proxy.kind,
        allows_sidecar: request.param(TICKET_PARAMETER) == Some(ANY_PROXY),
    })
}

/// `PUT /v1/agent/service/register`: registers a service with its checks and sidecar.
pub(crate) async fn register(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut definition: ServiceDefinition = request.decode()?;
    audit::note(|it| {
        let (id, name) = (definition.id.as_str(), definition.name.as_str());
        let instance = Action::Set.on("instance", if id.is_empty() { name } else { id });
        it.objects.push(Object { new: name.into(), ..instance });
    });
    // The token that registers the service is also used to sync it to the catalog.
    if let Some(token) = request.token().filter(|token| !token.is_empty()) {
        definition.token = token.into();
    }
    let caller = cx.caller()?;
    let token = alias_tokens::effective(&cx, &caller, &definition.token);
    alias_tokens::set_in_service(&mut definition, &token);
    // Check write access to the service name early. The `admit` closure later authorizes the checks
    // and the sidecar that the definition expands to.
    if !definition.name.is_empty() {
        let of_pod = definition.meta.contains_key(META_POD_UID);
        caller.authorize(&Access::Service { name: &definition.name, write: true, of_pod })?;
        alias_tokens::authorize_service(&cx, &definition)?;
        cx.enforce_local_shares().await?;
    }
    // COMPAT: if `?replace-existing-checks` is present, it counts as true unless its value is
    // explicitly false.
    let replace = request.param("replace-existing-checks");
    let replace = replace.is_some_and(|value| parse_bool(value) != Some(false));
    let (node, registered) = (cx.agent.local.node(), cx.agent.local.snapshot());
    let (state, agent) = (cx.agent.store.snapshot(), cx.agent.clone());
    let admit = move |service: Option<&NodeService>| {
        let Some(service) = service else {
            let of_node = Access::Node { name: &node.name, write: true, synthetic: false };
            return caller.authorize(&of_node);
        };
        caller.authorize(&access(service, true))?;
        // The registration may replace an instance in the catalog, which requires write access to
        // that instance. A server must check this here, because it syncs its services to the
        // catalog without a token. On a client agent the catalog is empty, and the servers check
        // the access during the sync.
        if let Some(replaced) = state.catalog.service(&node.name, &service.id) {
            caller.authorize(&access(replaced, true))?;
        }
        destination(service).map_or(Ok(()), |access| caller.authorize(&access))?;
        if agent.server().is_some() {
            return refuse(check_instance(&state, &caller, &node.name, "", service));
        }
        // As on a server, an unchanged registration may be repeated.
        let old = registered.service(&service.id);
        let is_new = old.is_none_or(|old| !old.service.same_registration(service));
        let settings = agent.acl.security_settings().filter(|_| is_new);
        refuse(settings.and_then(|settings| check_instance_on_client(&settings, &caller, service)))
    };
    let register = move |local: &LocalState| {
        local.register_service_if(definition, Source::Http, replace, admit)
    };
    change(&cx, register).await
}

/// `PUT /v1/agent/service/deregister/:id`: removes an instance with its checks and sidecar.
pub(crate) async fn deregister(cx: Context, request: Request) -> Result<Response, HttpError> {
    let id = authorized_service_id(&cx, &request)?;
    change(&cx, move |local| local.deregister_service(&id)).await
}

/// `PUT /v1/agent/service/maintenance/:id`: enables or disables maintenance mode for an instance.
pub(crate) async fn set_service_maintenance(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    let reason = maintenance_reason(&request)?;
    let id = authorized_service_id(&cx, &request)?;
    change(&cx, move |local| local.set_maintenance(Some(&id), reason.as_deref())).await
}

/// Returns the ID in the path if the instance is registered and the caller may change it.
fn authorized_service_id(cx: &Context, request: &Request) -> Result<ServiceId, HttpError> {
    let id = id_in_path(request)?;
    let table = cx.agent.local.snapshot();
    let local = table.service(&id).ok_or_else(|| RegistrationError::UnknownService(id.clone()))?;
    cx.authorize(&access(&local.service, true))?;
    Ok(id)
}

fn id_in_path(request: &Request) -> Result<ServiceId, HttpError> {
    let id = ServiceId::from(request.tail());
    if id.is_empty() { Err(HttpError::MissingServiceId) } else { Ok(id) }
}

/// Returns the access that reading or changing an instance requires.
pub(super) fn access(service: &NodeService, write: bool) -> Access<'_> {
    Access::Service {
        name: &service.service,
        write,
        of_pod: service.meta.contains_key(META_POD_UID),
    }
}

/// Computes the content hash of a service, which blocking queries pass as `?hash=`. Changes to a
/// field that is not hashed do not wake blocked requests.
///
/// COMPAT: for a typical service the hash equals Consul's, which covers every field except the
/// datacenter and the locality.
fn content_hash(row: &AgentService) -> Result<String, HttpError> {
    let text = |text: &str| go::hash(text.as_bytes());
    let number = |number: u64| go::hash(&number.to_le_bytes());
    let flag = |flag: bool| go::hash(&[u8::from(flag)]);
    // Go hashes a nil pointer as the number 0.
    let nothing = number(0);
    let tags = row.tags.iter().fold(0, |before, tag| go::hash_pair(before, text(tag)));
    let meta = row.meta.iter().map(|(key, value)| go::hash_pair(text(key), text(value)));
    let addresses = row.tagged_addresses.iter().map(|(tag, at)| {
        let fields = [("Address", text(&at.address)), ("Port", number(at.port.into()))];
        go::hash_pair(text(tag), go::hash_struct("ServiceAddress", &fields))
    });
    let Weights { passing, warning } = row.weights;
    let weights = [("Passing", number(passing.into())), ("Warning", number(warning.into()))];
    let native = [("Native", flag(true)), ("SidecarService", nothing)];
    let connect = match row.connect.native {
        true => go::hash_struct("AgentServiceConnect", &native),
        false => nothing,
    };
    // Fields specific to proxies and multi-port services are hashed as JSON.
    let proxy = match row.proxy.is_some() || !row.ports.is_empty() {
        true => serde_json::to_vec(&(row.kind, &row.proxy, &row.ports)).map(|json| go::hash(&json)),
        false => Ok(nothing),
    };
    let fields = [
        ("Kind", text("")),
        ("ID", text(&row.id)),
        ("Service", text(&row.service)),
        ("Tags", tags),
        ("Meta", meta.fold(0, |all, entry| all ^ entry)),
        ("Port", number(row.port.into())),
        ("Address", text(&row.address)),
        ("SocketPath", text(&row.socket_path)),
        ("TaggedAddresses", addresses.fold(0, |all, entry| all ^ entry)),
        ("Weights", go::hash_struct("AgentWeights", &weights)),
        ("EnableTagOverride", flag(row.enable_tag_override)),
        ("CreateIndex", nothing),
        ("ModifyIndex", nothing),
        ("ContentHash", text("")),
        ("Proxy", proxy.map_err(HttpError::Encode)?),
        ("Connect", connect),
        ("PeerName", text("")),
    ];
    Ok(format!("{:x}", go::hash_struct("AgentService", &fields)))
}
