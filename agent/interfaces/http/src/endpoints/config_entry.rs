//! `/v1/config`: config entries (Consul "Config HTTP API"). Entry names are case-insensitive.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_api::{
    ServiceName,
    envoy_settings::{BOOTSTRAP_PARAMETER, NEEDS_TICKET_FIELD, RESTRICTED_FIELD},
    names::fold,
    types::config_entry::{
        ConfigEntry, InvalidEntry, MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
        SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
        kinds::{self, Field},
        unapplied::Report,
    },
    types::security::Rule,
};
use lictor_config::files;
use lictor_core::{
    acl::Access,
    fsm::{Command, ConfigEntryCommand},
    state::{State, Topic, WatchSet},
};
use lictor_filter::Filter;
use lictor_mesh::{
    attached_report, gateway, inspection::Inspection, intention, security, validation,
};
use lictor_runtime::pool;
use tokio::task;

use super::{
    Context, HttpError, Request, Response,
    managed_entry::{Change, respect_owner, with_owner_warning},
    secrets,
    write_warning::with_warning,
};
use crate::{RequestExt, ResponseExt};

/// Maximum size of the text that [`parse`] accepts. It is small, because any caller may send one.
const MAX_PARSED_BYTES: usize = 128 << 10;
/// Time after which [`list_unapplied`] validates no further entry.
const MAX_REVIEW_TIME: Duration = Duration::from_secs(5);

/// Returns the fields of a config entry kind. The Consul Enterprise kind `sameness-group` has no
/// fields.
fn config_kind_fields(kind: &str) -> Result<&'static [Field], HttpError> {
    match kinds::find(kind) {
        Some(kind) => Ok(kind.fields),
        None if kind == "sameness-group" => Ok(&[]),
        None => Err(HttpError::UnknownKind(kind.to_owned())),
    }
}

/// Returns the permission required to read or write an entry, or `None` if any caller may.
pub(super) fn required_permission<'a>(
    kind: &str,
    name: &'a ServiceName,
    write: bool,
) -> Option<Access<'a>> {
    Some(match kind {
        SERVICE_INTENTIONS => Access::Intention { destination: name, write },
        SERVICE_DEFAULTS | SERVICE_RESOLVER | SERVICE_ROUTER | SERVICE_SPLITTER => {
            Access::Service { name, write, of_pod: false }
        }
        "api-gateway" | "bound-api-gateway" | "ingress-gateway" | "terminating-gateway"
            if !write =>
        {
            Access::read_service(name)
        }
        // Any caller may read `mesh` and `proxy-defaults` entries, because every proxy needs them.
        MESH | PROXY_DEFAULTS if !write => return None,
        _ => Access::Mesh { write },
    })
}

pub(super) fn authorize(
    cx: &Context,
    kind: &str,
    name: &str,
    write: bool,
) -> Result<(), HttpError> {
    required_permission(kind, &name.into(), write).map_or(Ok(()), |access| cx.authorize(&access))
}

/// Checks that the caller may read the services to which a router, splitter or resolver leads.
pub(super) fn authorize_routing_targets(
    cx: &Context,
    entry: &ConfigEntry,
) -> Result<(), HttpError> {
    if matches!(entry.kind(), SERVICE_RESOLVER | SERVICE_ROUTER | SERVICE_SPLITTER) {
        for destination in entry.destinations() {
            cx.authorize(&Access::read_service(&destination.into()))?;
        }
    }
    Ok(())
}

/// Applies the security rules to a change of an entry. `name` has the spelling of the request.
pub(super) async fn enforce_rules(
    cx: &Context,
    kind: &str,
    name: &str,
    command: Command,
) -> Result<Command, HttpError> {
    let Some(caller) = cx.viewer()? else { return Ok(command) };
    let (state, kind, name) = (cx.current().await?, kind.to_owned(), name.to_owned());
    let check =
        move || (security::check_entry_change(&state, &caller, &kind, &name, &command), command);
    let (violations, command) =
        task::spawn_blocking(check).await.map_err(|_| HttpError::Panicked)?;
    cx.enforce(|_| violations).map(|()| command)
}

/// `PUT /v1/config`: writes an entry, optionally with `?cas`. Returns whether it was written.
pub(super) async fn put(cx: Context, request: Request) -> Result<Response, HttpError> {
    let syntax = |error: serde_json::Error| InvalidEntry::Document(error.to_string());
    let document = serde_json::from_slice(&request.body).map_err(syntax)?;
    let mut entry = match cx.agent.store.snapshot().cluster.feature_level {
        lictor_core::feature_level::WRITTEN_TENANCY_LEVEL.. => {
            ConfigEntry::read_with_tenancy(document)?
        }
        _ => ConfigEntry::read(document)?,
    };
    validation::check_entry(&entry)?;
    let name = entry.name().to_owned();
    authorize(&cx, entry.kind(), &name, true)?;
    if let ConfigEntry::ServiceIntentions(entry) = &mut entry {
        entry.record_written_form();
        if entry.sources.iter().any(|source| !source.legacy_id.is_empty()) {
            let entries = &cx.current().await?.config_entries;
            intention::check_ids(entries, &entry.name, &entry.sources)
                .map_err(|error| InvalidEntry::Rule(error.to_string()))?;
        }
    }
    authorize_routing_targets(&cx, &entry)?;
    if !entry.access_rules().is_empty()
        && let Some(datacenter) = cx.agent.datacenter_without_access_rules()
    {
        let problem = format!(
            "the datacenter {datacenter:?} cannot apply Access, so its gateways would stay open: \
             upgrade all of its servers first"
        );
        return Err(InvalidEntry::Rule(problem).into());
    }
    let expected = request.number("cas")?;
    let command = ConfigEntryCommand::Upsert { entry: entry.clone(), expected };
    let (is_written, warning) = propose(&cx, &request, entry.kind(), &name, command).await?;
    if !is_written {
        return Response::json(&false);
    }
    let response = Response::json(&true)?;
    Ok(with_warning(&cx, response, entry, warning).await)
}

/// `POST /v1/internal/ui/parse-config-entry`: converts an entry from HCL or JSON text to the JSON
/// that `PUT /v1/config` takes. It needs no permission, because it reads and writes no state.
pub(super) async fn parse(_cx: Context, request: Request) -> Result<Response, HttpError> {
    let size = request.body.len();
    if size > MAX_PARSED_BYTES {
        let problem = format!(
            "the entry has {size} bytes, and the editor's limit is {MAX_PARSED_BYTES}; write it \
             with `lictor config write`"
        );
        return Err(InvalidEntry::Document(problem).into());
    }
    let entry = pool::run(|| {
        let text = files::decode_text(request.body.to_vec()).map_err(|error| error.to_string());
        let document = text.and_then(|text| files::to_json(&text));
        ConfigEntry::read(document.map_err(InvalidEntry::Document)?)
    });
    Response::json(&entry.await?)
}

/// `GET /v1/internal/saved-proxy-defaults`. Every token may read that entry.
pub(super) async fn saved_proxy_defaults(cx: Context, _: Request) -> Result<Response, HttpError> {
    let missing =
        || HttpError::NoEntry { kind: PROXY_DEFAULTS.to_owned(), name: "global".to_owned() };
    Ok(Response::encoded_json(
        cx.agent.saved_proxy_defaults.load_full().ok_or_else(missing)?.to_vec(),
    ))
}

/// `GET /v1/internal/unapplied-config`: lists the config entry kinds and stored entries with
/// settings that have no effect or are invalid.
pub(super) async fn list_unapplied(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut topics = WatchSet::default();
    kinds::all().iter().for_each(|kind| topics.add(Topic::ConfigKind(kind.name.into())));
    let (meta, stored) = cx.read(&request, topics, |state| state.config_entries.clone()).await?;
    // Filter first, because reviewing an entry compiles its regular expressions.
    let mut readable: Vec<_> = stored.all().collect();
    let filtered = cx.retain_visible(&mut readable, |caller, entry| {
        let name = entry.name().into();
        required_permission(entry.kind(), &name, false).is_none_or(|access| caller.may(&access))
    })?;
    let (state, viewer) = (cx.agent.store.snapshot(), cx.viewer()?);
    let report = pool::run(|| {
        let mut report = review_entries(&state, &readable, MAX_REVIEW_TIME);
        let inspection = Inspection {
            state: &state,
            datacenter: cx.agent.forwarder.datacenter(),
            remote: None,
            viewer: viewer.as_ref(),
            is_expired: &|| false,
        };
        report.entries.extend(
            readable.iter().filter_map(|it| validation::ignored_by_gateway(inspection, it)),
        );
        report.entries.extend(attached_report::overridden_entries(inspection));
        report
    })
    .await;
    Ok(Response::json(&report)?.with_meta(&meta).filtered(filtered))
}

/// Validates entries for at most `limit`. The remaining entries get only the cheap checks.
fn review_entries(state: &State, readable: &[&Arc<ConfigEntry>], limit: Duration) -> Report {
    let started = Instant::now();
    let mut report = Report::default();
    for entry in readable {
        let review = if started.elapsed() < limit {
            validation::review_stored_entry(state, entry)
        } else {
            report.unchecked += 1;
            validation::unapplied_settings(&state.config_entries, entry)
        };
        report.entries.extend(review);
    }
    report
}

/// Validates the change, then replicates it. Returns whether it applied, and the warning about the
/// entry's owner.
async fn propose(
    cx: &Context,
    request: &Request,
    kind: &str,
    name: &str,
    command: ConfigEntryCommand,
) -> Result<(bool, Option<String>), HttpError> {
    let command = enforce_rules(cx, kind, name, Command::ConfigEntry(Box::new(command))).await?;
    let Change { command, warning } = respect_owner(cx, request, command).await?;
    let is_applied = cx.propose(validate_change(cx, command).await?).await?;
    Ok((is_applied, warning.filter(|_| is_applied)))
}

/// Checks that the written rules compile and that all config entries remain consistent. Runs on the
/// blocking pool, because one entry can have hundreds of regular expressions or affected chains.
pub(super) async fn validate_change(cx: &Context, command: Command) -> Result<Command, HttpError> {
    let state = cx.current().await?;
    let checked = move || validation::check_change(&state, &command).map(|()| command);
    let checked = task::spawn_blocking(checked).await.map_err(|_| HttpError::Panicked)?;
    Ok(checked?)
}

/// `GET /v1/config/:kind/:name`, or all entries of a kind with `GET /v1/config/:kind`; `?filter`.
pub(super) async fn get(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (kind, name) = request.tail().split_once('/').unwrap_or((request.tail(), ""));
    if kind.is_empty() {
        return Err(HttpError::MissingKindAndName);
    }
    let fields = config_kind_fields(kind)?;
    let mut topics = WatchSet::from(Topic::ConfigKind(Arc::from(kind)));
    gateway::watch_status(&mut topics, kind);
    let for_status = |state: &State| gateway::has_status(kind).then(|| Box::new(state.clone()));
    if name.is_empty() {
        let filter = request.param("filter").unwrap_or_default();
        let filter = request.filtering(|| Filter::over_entries(filter, fields)).await?;
        let (meta, (mut entries, state)) = cx
            .read(&request, topics, |state| {
                (Vec::from_iter(state.config_entries.list(kind).cloned()), for_status(state))
            })
            .await?;
        let filtered = cx.retain_visible(&mut entries, |caller, entry| {
            required_permission(kind, &entry.name().into(), false)
                .is_none_or(|access| caller.may(&access))
        })?;
        let mut entries = to_response_form(&cx, state, entries).await?;
        // Hide the keys first, because a filter could test their content.
        hide_private_keys(&cx, &request, &mut entries);
        let entries = request.filtering(|| filter.apply(entries)).await?;
        return Ok(Response::json(&entries)?.with_meta(&meta).filtered(filtered));
    }
    authorize(&cx, kind, name, false)?;
    let (meta, (entry, state)) = cx
        .read(&request, topics, |state| {
            (state.config_entries.get(kind, name).cloned(), for_status(state))
        })
        .await?;
    authorize(&cx, kind, name, false)?;
    let mut entries = to_response_form(&cx, state, Vec::from_iter(entry)).await?;
    hide_private_keys(&cx, &request, &mut entries);
    let entry = entries.pop();
    if kind == PROXY_DEFAULTS
        && request.has(BOOTSTRAP_PARAMETER)
        && let Some(restricted) = with_envoy_rules(&cx, entry.as_deref())
    {
        return Ok(Response::json(&restricted)?.with_meta(&meta));
    }
    let response = match entry {
        Some(entry) => Response::json(&entry)?,
        None => HttpError::NoEntry { kind: kind.into(), name: name.into() }.into_response(),
    };
    Ok(response.with_meta(&meta))
}

/// Adds the rules of the stored profile for `connect envoy` of 0.5.0, which must keep them until its
/// machine is upgraded. Returns `None` if it has none.
fn with_envoy_rules(cx: &Context, entry: Option<&ConfigEntry>) -> Option<serde_json::Value> {
    let settings = cx.agent.store.snapshot().cluster.security.clone();
    let [restricted, ticket] = [Rule::EnvoyBootstrap, Rule::EnvoyToken]
        .map(|rule| settings.profile_has(rule).then_some(true));
    let config = match entry {
        Some(ConfigEntry::ProxyDefaults(defaults)) => Some(&defaults.config),
        _ => None,
    };
    restricted.or(ticket).map(|_| {
        serde_json::json!({ "Config": config, RESTRICTED_FIELD: restricted, NEEDS_TICKET_FIELD: ticket })
    })
}

fn hide_private_keys(cx: &Context, request: &Request, entries: &mut [Arc<ConfigEntry>]) {
    let has_keys = entries.iter().any(|entry| secrets::has_inline_key(entry));
    if has_keys && secrets::check_inline_keys(cx, request).is_err() {
        for entry in entries {
            secrets::hide_inline_key(Arc::make_mut(entry));
        }
    }
}

/// Converts stored entries for a response. `state` is set if their kind has a status.
async fn to_response_form(
    cx: &Context,
    state: Option<Box<State>>,
    stored: Vec<Arc<ConfigEntry>>,
) -> Result<Vec<Arc<ConfigEntry>>, HttpError> {
    let Some(state) = state else { return Ok(stored.into_iter().map(to_written_form).collect()) };
    let viewer = cx.viewer()?;
    // The status of a route needs its regular expressions and all other routes of its gateways.
    let entries = pool::run(move || {
        let mut entries = Vec::from_iter(stored.into_iter().map(Arc::unwrap_or_clone));
        gateway::with_visible_status(&state, viewer.as_ref(), &mut entries);
        Vec::from_iter(entries.into_iter().map(Arc::new))
    });
    Ok(entries.await)
}

/// Restores the order and letter case of intentions. Other kinds are stored as they are returned.
fn to_written_form(entry: Arc<ConfigEntry>) -> Arc<ConfigEntry> {
    if let ConfigEntry::ServiceIntentions(intentions) = &*entry {
        return Arc::new(ConfigEntry::ServiceIntentions(intentions.to_written_form()));
    }
    entry
}

/// `DELETE /v1/config/:kind/:name`: returns `{}`, or with `?cas` whether the entry was deleted.
pub(super) async fn delete(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (kind, name) = match request.tail().split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => (kind, name),
        _ => return Err(HttpError::MissingKindOrName),
    };
    config_kind_fields(kind)?;
    authorize(&cx, kind, name, true)?;
    let expected = request.number("cas")?;
    let command =
        ConfigEntryCommand::Delete { kind: kind.into(), name: fold(name).into(), expected };
    let (deleted, warning) = propose(&cx, &request, kind, name, command).await?;
    let response = match expected {
        Some(_) => Response::json(&deleted)?,
        None => Response::json(&serde_json::Map::new())?,
    };
    Ok(with_owner_warning(response, warning))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn review_counts_the_entries_after_its_time_limit() {
        let routes = json!([{"Match": {"HTTP": {"PathRegex": "("}}}]);
        let router = json!({"Kind": SERVICE_ROUTER, "Name": "web", "Routes": routes});
        let router = Arc::new(ConfigEntry::read(router).unwrap());
        let review = |limit| {
            let report = review_entries(&State::default(), &[&router], limit);
            (report.entries.len(), report.unchecked)
        };
        assert_eq!(review(Duration::MAX), (1, 0));
        assert_eq!(review(Duration::ZERO), (0, 1));
    }
}
