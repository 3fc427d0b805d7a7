//! `/v1/internal/intentions/*`: compares intentions with the observed calls, for `lictor intention
//! suggest` and `lictor intention plan`. These endpoints write nothing.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use lictor_api::{
    ServiceName,
    limits::{LimitExceeded, MAX_LARGE_ITEMS},
    names::ANY,
    namespace::Pattern,
    types::{
        config_entry::{ConfigEntry, InvalidEntry, SERVICE_INTENTIONS},
        observed::{Observation, Plan, Suggestion},
    },
};
use lictor_core::{
    acl::{Access, Caller, Principal, Resource},
    feature_level::OBSERVED_CALLS_LEVEL,
    state::{State, observed_calls::ObservedPair},
};
use lictor_mesh::validation;
use lictor_observed::{Rehearsal, Scenario, format_time, suggest_intentions};
use lictor_runtime::pool;
use serde::Deserialize;
use serde_json::Value;

use super::intentions::service_name;
use crate::{
    Context, HttpError, Request, Response, ResponseExt,
    endpoints::{
        config_entry,
        traffic::{current_coverage, may_read_service},
    },
    request::retain_visible,
};

/// Time after which a plan validates no further entry. One entry can affect every discovery chain.
const MAX_VALIDATION_TIME: Duration = Duration::from_secs(10);

/// A [`PlanRequest`](lictor_api::types::observed::PlanRequest) with undecoded entries, so that they
/// get the validation of a write.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct PlanBody {
    entries: Vec<Value>,
    default_deny: bool,
}

/// `GET /v1/internal/intentions/suggest`, with optional `?destination=` and `?include-denied`.
pub(crate) async fn suggest(cx: Context, request: Request) -> Result<Response, HttpError> {
    let destination = match request.param("destination").filter(|name| !name.is_empty()) {
        Some(name) => service_name(&cx, "destination", name)?,
        None => ANY.to_owned(),
    };
    cx.authorize(&Access::Intention { destination: &destination, write: false })?;
    let include_denied = request.has("include-denied")
        && matches!(request.param("include-denied"), None | Some("" | "true" | "1"));
    let (state, scope) = collect_latest_calls(&cx).await?;
    let viewer = cx.viewer()?;
    let policies = cx.agent.default_policies();
    pool::run(|| {
        let (observation, mut pairs) = readable_pairs(&state, viewer.as_ref(), scope);
        let wanted = Pattern::parse(&destination);
        // A namespace with plain names owns its services, but they lack its suffix.
        let is_owned = |service: &str| {
            wanted
                .namespace()
                .is_some_and(|namespace| state.claims.owner(service) == Some(namespace))
        };
        pairs.retain(|pair| wanted.matches(pair.destination) || is_owned(pair.destination));
        let is_filtered = observation.is_filtered;
        let suggestion = suggest_intentions(&state, &pairs, &policies, include_denied);
        let response = Response::json(&Suggestion { observation, ..suggestion });
        response.map(|response| response.filtered(is_filtered))
    })
    .await
}

/// `POST /v1/internal/intentions/plan`.
pub(crate) async fn plan(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Intention { destination: ANY, write: false })?;
    let body: PlanBody = serde_json::from_slice(&request.body)
        .map_err(|error| InvalidEntry::Document(error.to_string()))?;
    let entries = read_entries(&cx, body.entries)?;
    let (state, scope) = collect_latest_calls(&cx).await?;
    let viewer = cx.viewer()?;
    let scenario = Scenario {
        default_policies: &cx.agent.default_policies(),
        switches_to_deny: body.default_deny,
        requires_mtls: body.default_deny,
    };
    pool::run(|| -> Result<Response, HttpError> {
        let rehearsal = rehearse(&state, viewer.as_ref(), entries)?;
        let (observation, pairs) = readable_pairs(&state, viewer.as_ref(), scope);
        let is_filtered = observation.is_filtered;
        let plan = Plan { observation, changes: rehearsal.changes(&pairs, scenario) };
        Ok(Response::json(&plan)?.filtered(is_filtered))
    })
    .await
}

/// Decodes and authorizes the entries of a plan.
fn read_entries(cx: &Context, documents: Vec<Value>) -> Result<Vec<ConfigEntry>, HttpError> {
    if documents.len() > MAX_LARGE_ITEMS {
        let field = "Entries".to_owned();
        return Err(LimitExceeded::Items { field, limit: MAX_LARGE_ITEMS }.into());
    }
    let read = |document: Value| -> Result<ConfigEntry, HttpError> {
        let entry = ConfigEntry::read(document)?;
        validation::check_entry(&entry)?;
        config_entry::authorize(cx, entry.kind(), entry.name(), false)?;
        config_entry::authorize_routing_targets(cx, &entry)?;
        Ok(entry)
    };
    documents.into_iter().map(read).collect()
}

fn rehearse<'a>(
    state: &'a State,
    viewer: Option<&Caller>,
    entries: Vec<ConfigEntry>,
) -> Result<Rehearsal<'a>, HttpError> {
    let (mut rehearsal, started) = (Rehearsal::new(state), Instant::now());
    for (validated, entry) in entries.into_iter().enumerate() {
        if started.elapsed() > MAX_VALIDATION_TIME {
            return Err(HttpError::PlanTooSlow { validated });
        }
        let (kind, name) = (entry.kind().to_owned(), entry.name().to_owned());
        if let Err(error) = rehearsal.write(entry) {
            if viewer.is_none_or(|caller| may_see_error(caller, &kind, &name)) {
                return Err(error.into());
            }
            return Err(HttpError::HiddenPlanError { kind, name });
        }
    }
    Ok(rehearsal)
}

/// A validation error can name other entries. A writer would get it from a write anyway, and the
/// errors of intentions concern only their destination.
fn may_see_error(caller: &Caller, kind: &str, name: &str) -> bool {
    let name = ServiceName::from(name);
    may_read_all_pairs(caller)
        || kind == SERVICE_INTENTIONS && caller.may(&Access::read_service(&name))
        || config_entry::required_permission(kind, &name, true).is_some_and(|it| caller.may(&it))
}

fn may_read_all_pairs(caller: &Caller) -> bool {
    caller.may_read_all(Resource::Service) && caller.may_read_all(Resource::Intention)
}

/// Asks the sidecars for their latest calls, and returns a state that has them. The observation
/// has only the coverage and the datacenters.
async fn collect_latest_calls(cx: &Context) -> Result<(Arc<State>, Observation), HttpError> {
    let level = cx.current().await?.cluster.feature_level;
    if level < OBSERVED_CALLS_LEVEL {
        return Err(HttpError::ObservedCallsUnsupported { wanted: OBSERVED_CALLS_LEVEL, level });
    }
    let coverage = current_coverage(cx).await?;
    let mut other_datacenters = cx.agent.forwarder.servers().datacenters();
    other_datacenters.extend(cx.agent.lost_datacenters());
    other_datacenters.sort();
    other_datacenters.dedup();
    let (state, own) = (cx.current().await?, cx.agent.forwarder.datacenter());
    other_datacenters.retain(|name| name != own);
    let policy_datacenter = state.replication.followed_datacenter().unwrap_or(own).to_owned();
    Ok((state, Observation { coverage, other_datacenters, policy_datacenter, ..<_>::default() }))
}

fn readable_pairs<'a>(
    state: &'a State,
    viewer: Option<&Caller>,
    scope: Observation,
) -> (Observation, Vec<ObservedPair<'a>>) {
    let (calls, now) = (&state.observed_calls, Timestamp::now().as_second());
    let viewer = viewer.filter(|caller| !may_read_all_pairs(caller));
    let mut pairs: Vec<_> = calls.pairs(now).collect();
    let has_hidden = retain_visible(viewer, &mut pairs, |caller, pair| {
        caller.may(&Access::Intention { destination: pair.destination, write: false })
            && caller.may(&Access::read_service(&pair.destination.into()))
            && may_read_service(caller, pair.source)
    });
    // A caller without a token must not learn whether hidden pairs exist.
    let is_anonymous = viewer.is_some_and(|caller| *caller.principal() == Principal::Anonymous);
    let observation = Observation {
        since: calls.since(now).map(format_time).unwrap_or_default(),
        until: format_time(now),
        pairs: pairs.len(),
        has_overflow: calls.has_overflow(now),
        is_filtered: has_hidden || is_anonymous,
        ..scope
    };
    (observation, pairs)
}
