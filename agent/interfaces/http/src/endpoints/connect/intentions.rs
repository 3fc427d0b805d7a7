//! `/v1/connect/intentions*`: a flat view of the `service-intentions` config entries.
//!
//! A write changes one source of one destination. The state machine maintains the entry and
//! computes precedence.
//!
//! INVARIANT: a name is authorized as written in the request but stored in lower case, so that
//! intentions are case-insensitive.
//!
//! COMPAT: `POST` and the operations by ID are Consul's legacy endpoints.

use std::{collections::BTreeMap, slice};

use http::request::Parts;
use lictor_api::{
    ServiceName,
    names::{ANY, fold},
    namespace, peer_name,
    query::QueryMeta,
    types::{
        config_entry::{
            ConfigEntry, InvalidEntry, JWT_PROVIDER, JwtRequirement, MESH, SERVICE_INTENTIONS,
            WrittenForm, read_permissions,
        },
        intention::{Intention, ServiceIntentions, SourceIntention},
    },
    upstream::split_namespace_label,
    wire::{self, DecodeError},
};
use lictor_core::{
    acl::Access,
    fsm::{Command, IntentionCommand},
    state::{State, Topic, WatchSet},
};
use lictor_mesh::{
    explain::{Traffic, explain_decision},
    intention,
};
use lictor_runtime::pool;
use serde_json::json;

use super::super::{
    Context, HttpError, Request, Response,
    config_entry::{enforce_rules, validate_change},
    managed_entry::{Change, respect_owner, with_owner_warning},
    write_warning::with_warning,
};
use super::sample_request::sample_request;
use crate::{RequestExt, ResponseExt};

/// Maximum number of `?name=` parameters in a request to `/v1/connect/intentions/match`. The limit
/// bounds the response size, because names that differ only in case each get a copy of the same
/// intentions.
const MAX_NAMES: usize = 64;

/// Response header with the servers' default intention policy, `allow` or `deny`. The agent that
/// forwards the request may be configured differently.
const DEFAULT_POLICY_HEADER: &str = "x-lictor-default-intention-policy";

/// `GET /v1/connect/intentions`.
pub(crate) async fn list(cx: Context, request: Request) -> Result<Response, HttpError> {
    let filter = request.filter::<Intention>().await?;
    let (meta, entries) = read(&cx, &request, |state| state.config_entries.clone()).await?;
    let mut visible: Vec<_> = entries.intentions().collect();
    let filtered = cx.retain_visible(&mut visible, |caller, entry| {
        caller.may(&Access::Intention { destination: &entry.name, write: false })
    })?;
    let all = intention::list(visible);
    let default = if cx.agent.default_policy().allows() { "allow" } else { "deny" };
    Ok(Response::json(&request.filtering(|| filter.apply(all)).await?)?
        .with_meta(&meta)
        .filtered(filtered)
        .with_header(DEFAULT_POLICY_HEADER, default))
}

/// `POST /v1/connect/intentions`: creates an intention with a new ID. Fails if it already exists.
pub(crate) async fn create(cx: Context, request: Request) -> Result<Response, HttpError> {
    let wanted = decode(&cx, &request)?;
    if !wanted.id.is_empty() {
        return Err(HttpError::IntentionIdGiven);
    }
    // Authorize first, so that the error does not reveal whether the intention exists.
    cx.authorize(&Access::Intention { destination: &wanted.destination_name, write: true })?;
    let state = cx.current().await?;
    if let Some(old) = intention::exact(&state, &wanted.source_name, &wanted.destination_name) {
        return Err(HttpError::DuplicateIntention(intention::describe(&old)));
    }
    let id = uuid::Uuid::new_v4().to_string();
    let response = Response::json(&json!({ "ID": id }))?;
    upsert(&cx, &request, Intention { id, ..wanted }, response).await
}

/// `GET /v1/connect/intentions/exact?source=&destination=`.
pub(crate) async fn get_exact(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (source, destination) = source_and_destination(&cx, &request)?;
    let access = Access::Intention { destination: &destination, write: false };
    cx.authorize(&access)?;
    let found = read(&cx, &request, |state| intention::exact(state, &source, &destination)).await?;
    cx.authorize(&access)?;
    respond_with_intention(found)
}

/// `PUT /v1/connect/intentions/exact?source=&destination=`: insert or replace.
pub(crate) async fn put_exact(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (source, destination) = source_and_destination(&cx, &request)?;
    let wanted = decode(&cx, &request)?;
    if !wanted.meta.is_empty() {
        return Err(HttpError::IntentionMeta);
    }
    let source_name = with_peer(&wanted.source_peer, source);
    let wanted = Intention { source_name, destination_name: destination, ..wanted };
    let response = Response::json(&true)?;
    upsert(&cx, &request, wanted, response).await
}

/// `DELETE /v1/connect/intentions/exact?source=&destination=`.
pub(crate) async fn delete_exact(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (source, destination) = source_and_destination(&cx, &request)?;
    delete(&cx, &request, &source, &destination).await
}

/// `GET /v1/connect/intentions/match?by=&name=`: returns the intentions that match each name.
pub(crate) async fn list_matching_intentions(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    let matching = match required_parameter(&request, "by")? {
        "source" => intention::for_source,
        "destination" => intention::for_destination,
        _ => return Err(HttpError::InvalidMatchBy),
    };
    reject_peer_parameter(&request)?;
    required_parameter(&request, "name")?;
    let mut names = BTreeMap::new();
    for name in request.params("name") {
        names.insert(name, service_name(&cx, "name", name)?);
        if names.len() > MAX_NAMES {
            return Err(HttpError::TooManyNames(MAX_NAMES));
        }
    }
    let authorize = || {
        let mut destinations = names.values();
        destinations.try_for_each(|destination| {
            cx.authorize(&Access::Intention { destination, write: false })
        })
    };
    authorize()?;
    cx.agent.wait_until_checked().await?;
    let (meta, state) = read(&cx, &request, State::clone).await?;
    authorize()?;
    // Proxies authorize connections with this list.
    cx.agent.require_intentions(&state)?;
    cx.agent.require_rebuilt(&state)?;
    let entries = &state.config_entries;
    let found =
        BTreeMap::from_iter(names.iter().map(|(given, name)| (*given, matching(entries, name))));
    Ok(Response::json(&found)?.with_meta(&meta))
}

/// `GET /v1/connect/intentions/check?source=&destination=`. With `?path=`, `?method=` or
/// `?header=`, it checks an HTTP request instead of a TCP connection.
pub(crate) async fn check_connection_allowed(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    let (source, destination) = source_and_destination(&cx, &request)?;
    // COMPAT: read access to the destination service is sufficient.
    let service = ServiceName::from(destination.as_str());
    cx.authorize(&Access::read_service(&service))?;
    cx.agent.wait_until_checked().await?;
    if let Some(sample) = sample_request(&request, &destination)? {
        return Box::pin(check_request_allowed(&cx, &request, &source, &destination, sample)).await;
    }
    let (meta, allowed) = read(&cx, &request, |state| {
        cx.agent.require_intentions(state)?;
        cx.agent.require_rebuilt(state)?;
        let default_allow = cx.agent.default_policies().all_allow(state, &destination);
        let name = intention::deciding_name(state, &source, &destination);
        Ok::<_, HttpError>(intention::decide(state, &source, &name, default_allow).allow)
    })
    .await?;
    cx.authorize(&Access::read_service(&service))?;
    Ok(Response::json(&json!({ "Allowed": allowed? }))?.with_meta(&meta))
}

/// Needs read access to the intentions, because the response reveals their permissions.
async fn check_request_allowed(
    cx: &Context,
    request: &Request,
    source: &str,
    destination: &str,
    mut sample: Parts,
) -> Result<Response, HttpError> {
    let access = Access::Intention { destination, write: false };
    cx.authorize(&access)?;
    let mut topics = WatchSet::default();
    for kind in [JWT_PROVIDER, MESH, SERVICE_INTENTIONS] {
        topics.add(Topic::ConfigKind(kind.into()));
    }
    let (meta, state) = cx.read(request, topics, State::clone).await?;
    cx.authorize(&access)?;
    cx.agent.require_intentions(&state)?;
    cx.agent.require_rebuilt(&state)?;
    let default_allow = cx.agent.default_policies().all_allow(&state, destination);
    let traffic = Traffic::Request(&mut sample);
    // Permissions can have many regular expressions, which are slow to compile.
    let decision =
        pool::run(|| explain_decision(&state, source, destination, default_allow, traffic)).await;
    Ok(Response::json(&decision)?.with_meta(&meta))
}

/// `GET /v1/connect/intentions/:id`.
pub(crate) async fn get_by_id(cx: Context, request: Request) -> Result<Response, HttpError> {
    let id = intention_id_in_path(&request)?;
    let (meta, found) = read(&cx, &request, |state| intention::by_id(state, id)).await?;
    if let Some(Intention { destination_name, .. }) = &found {
        cx.authorize(&Access::Intention { destination: &fold(destination_name), write: false })?;
    }
    respond_with_intention((meta, found))
}

/// `PUT /v1/connect/intentions/:id`: updates an intention. The source may change.
pub(crate) async fn put_by_id(cx: Context, request: Request) -> Result<Response, HttpError> {
    let id = intention_id_in_path(&request)?;
    let wanted = decode(&cx, &request)?;
    let old = require_intention(&cx, id).await?;
    if !old.destination_name.eq_ignore_ascii_case(&wanted.destination_name) {
        return Err(HttpError::IntentionDestination);
    }
    // The upsert also removes the previous intention with this ID.
    let response = Response::json(&json!({ "ID": id }))?;
    upsert(&cx, &request, Intention { id: id.to_owned(), ..wanted }, response).await
}

/// `DELETE /v1/connect/intentions/:id`.
pub(crate) async fn delete_by_id(cx: Context, request: Request) -> Result<Response, HttpError> {
    let old = require_intention(&cx, intention_id_in_path(&request)?).await?;
    delete(&cx, &request, &old.source(), &fold(&old.destination_name)).await
}

/// Runs a possibly blocking read that waits for changes to intentions.
async fn read<T>(
    cx: &Context,
    request: &Request,
    find: impl FnOnce(&State) -> T,
) -> Result<(QueryMeta, T), HttpError> {
    cx.read(request, Topic::ConfigKind(SERVICE_INTENTIONS.into()), find).await
}

/// Responds with the intention, or with 404 if there is none. Both responses include the query
/// metadata headers.
fn respond_with_intention(
    (meta, found): (QueryMeta, Option<Intention>),
) -> Result<Response, HttpError> {
    let response = match found {
        Some(intention) => Response::json(&intention)?,
        None => HttpError::NoIntention.into_response(),
    };
    Ok(response.with_meta(&meta))
}

/// Decodes an intention and converts its names to catalog names.
///
/// COMPAT: the ignored fields are read-only fields that the Go client echoes back, and two fields
/// from before Consul 1.9 that never had an effect.
fn decode(cx: &Context, request: &Request) -> Result<Intention, HttpError> {
    reject_peer_parameter(request)?;
    const IGNORED_FIELDS: [&str; 5] =
        ["CreatedAt", "DefaultAddr", "DefaultPort", "Hash", "UpdatedAt"];
    let mut body: serde_json::Value = serde_json::from_slice(&request.body)
        .map_err(|error| HttpError::Decode(DecodeError::Syntax(error.to_string())))?;
    if let Some(members) = body.as_object_mut() {
        members.retain(|key, _| !IGNORED_FIELDS.iter().any(|ignored| wire::same_key(key, ignored)));
    }
    let given: Intention = wire::from_value(body).map_err(HttpError::Decode)?;
    let name = |parameter, namespace: &str, name: &str| match namespace {
        // The endpoint for exact names takes them from the query instead.
        _ if name.is_empty() => Ok(String::new()),
        "" | namespace::DEFAULT => service_name(cx, parameter, name),
        _ => service_name(cx, parameter, &format!("{namespace}/{name}")),
    };
    Ok(Intention {
        source_name: with_peer(
            &given.source_peer,
            name("source", &given.source_ns, &given.source_name)?,
        ),
        destination_name: name("destination", &given.destination_ns, &given.destination_name)?,
        ..given
    })
}

/// Validates and writes one intention. Returns `response`, with a warning about likely mistakes.
async fn upsert(
    cx: &Context,
    request: &Request,
    wanted: Intention,
    response: Response,
) -> Result<Response, HttpError> {
    let source = SourceIntention {
        name: fold(&wanted.source_name).into_owned(),
        peer: String::new(),
        action: wanted.action,
        permissions: read_permissions(wanted.permissions)?,
        precedence: 0,
        source_type: wanted.source_type,
        description: wanted.description,
        legacy_id: wanted.id,
        legacy_meta: wanted.meta,
        written: WrittenForm::new(&wanted.source_name, &wanted.destination_name),
    };
    let destination = fold(&wanted.destination_name).into_owned();
    let entry = ServiceIntentions {
        name: destination.clone(),
        sources: vec![source.clone()],
        ..ServiceIntentions::default()
    };
    intention::validate(&entry).map_err(HttpError::InvalidIntention)?;
    cx.authorize(&Access::Intention { destination: &wanted.destination_name, write: true })?;
    if !source.legacy_id.is_empty() {
        let entries = &cx.current().await?.config_entries;
        intention::check_ids(entries, &destination, slice::from_ref(&source))
            .map_err(HttpError::InvalidIntention)?;
    }
    if let Some(jwt) = &wanted.jwt {
        require_unchanged_jwt(cx, &destination, jwt).await?;
    }
    let is_l7 = !source.permissions.is_empty();
    let command = IntentionCommand::Upsert { destination, source };
    let command = Command::Intention(Box::new(command));
    let mut command =
        enforce_rules(cx, SERVICE_INTENTIONS, &wanted.destination_name, command).await?;
    if is_l7 {
        command = validate_change(cx, command).await?;
    }
    let Change { command, warning } = respect_owner(cx, request, command).await?;
    // Only a release has a condition.
    if !cx.propose(command).await? {
        let text = "the operator has changed the entry in the meantime: try again";
        return Err(HttpError::ManagedEntry(text.to_owned()));
    }
    Ok(with_warning(cx, response, ConfigEntry::ServiceIntentions(entry), warning).await)
}

/// Rejects a JWT requirement that differs from the stored one, because it applies to all sources of
/// the destination. An equal one is accepted, so that clients can write back what they have read.
async fn require_unchanged_jwt(
    cx: &Context,
    destination: &str,
    jwt: &JwtRequirement,
) -> Result<(), HttpError> {
    let state = cx.current().await?;
    let stored = state.config_entries.intentions_for(destination);
    if stored.and_then(|entry| entry.jwt.as_ref()) == Some(jwt) {
        return Ok(());
    }
    let problem = "JWT cannot be changed here; it belongs to the service-intentions config entry";
    Err(InvalidEntry::Rule(problem.to_owned()).into())
}

async fn delete(
    cx: &Context,
    request: &Request,
    source: &str,
    destination: &str,
) -> Result<Response, HttpError> {
    cx.authorize(&Access::Intention { destination, write: true })?;
    let command = IntentionCommand::Delete {
        destination: fold(destination).into(),
        source: fold(source).into(),
    };
    let command = Command::Intention(Box::new(command));
    let command = enforce_rules(cx, SERVICE_INTENTIONS, destination, command).await?;
    let Change { command, warning } = respect_owner(cx, request, command).await?;
    match cx.propose(command).await? {
        true => Ok(with_owner_warning(Response::json(&true)?, warning)),
        false => Err(HttpError::NoIntention),
    }
}

/// Adds the `SourcePeer` of a request to a source that names no peer itself.
fn with_peer(peer: &str, source: String) -> String {
    match peer_name::split(&source).0 {
        "" => peer_name::join(peer, &source).into_owned(),
        _ => source,
    }
}

async fn require_intention(cx: &Context, id: &str) -> Result<Intention, HttpError> {
    intention::by_id(&*cx.current().await?, id).ok_or(HttpError::NoIntention)
}

fn intention_id_in_path(request: &Request) -> Result<&str, HttpError> {
    let id = request.tail();
    if uuid::Uuid::parse_str(id).is_err() {
        return Err(HttpError::IntentionId);
    }
    Ok(id)
}

pub(super) fn source_and_destination(
    cx: &Context,
    request: &Request,
) -> Result<(String, String), HttpError> {
    reject_peer_parameter(request)?;
    let name = |parameter| service_name(cx, parameter, required_parameter(request, parameter)?);
    Ok((name("source")?, name("destination")?))
}

fn reject_peer_parameter(request: &Request) -> Result<(), HttpError> {
    match request.param("peer").unwrap_or_default() {
        "" => Ok(()),
        _ => Err(HttpError::IntentionPeer),
    }
}

fn required_parameter<'a>(
    request: &'a Request,
    parameter: &'static str,
) -> Result<&'a str, HttpError> {
    request
        .param(parameter)
        .filter(|value| !value.is_empty())
        .ok_or(HttpError::MissingParameter(parameter))
}

/// Returns the catalog name for `name`, `namespace/name`, `default/namespace/name` or
/// `name.svc.namespace.ns`.
pub(super) fn service_name(
    cx: &Context,
    parameter: &'static str,
    text: &str,
) -> Result<String, HttpError> {
    let (peer, name) = peer_name::split(text);
    if !peer.is_empty() {
        if parameter == "destination" {
            return Err(HttpError::DestinationPeer(text.to_owned()));
        }
        // The claims of this cluster say nothing about a peer's namespaces.
        let name =
            name.split_once('/').map_or(name.into(), |(space, it)| namespace::qualify(it, space));
        return Ok(peer_name::join(peer, &name).into_owned());
    }
    let labeled = split_namespace_label(text).map(|(name, namespace)| vec![namespace, name]);
    let found = match labeled.unwrap_or_else(|| text.split('/').collect())[..] {
        [name] => Some(name.to_owned()),
        [namespace, name] | ["default", namespace, name] => match (namespace, name) {
            (namespace::DEFAULT, _) | (ANY, ANY) => Some(name.to_owned()),
            _ => {
                let claims = &cx.agent.store.snapshot().claims;
                namespace::resolve(name, namespace, |name| claims.owner(name))
            }
        },
        _ => None,
    };
    found.ok_or_else(|| HttpError::IntentionName { parameter, value: text.to_owned() })
}
