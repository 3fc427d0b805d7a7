//! Fetches the instances and the intention decision of each target in another datacenter.
//!
//! Each datacenter has its own default policy, and an independent one has its own intentions. Only
//! its servers can therefore decide.

use std::time::Duration;

use futures_util::future::join_all;
use lictor_api::{
    client::{Client, Config},
    types::{
        catalog::ServiceKind,
        explain::{
            DIRECT_PARAMETER, EXPLAIN_PATH, ExplainedSplit, ExplainedTarget, GatewayHop,
            RouteExplanation,
        },
    },
};

use super::{
    facts::{ExplainFacts, MAX_REMOTE_CALLS, RemoteCall, RemoteTarget},
    requests::catalog_entries,
    routing::all_splits,
};
use crate::diagnosis::{FetchError, Fetched, fetch_with_timeout};

const WAN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn gather(config: &Config, facts: &mut ExplainFacts) {
    let calls = facts.explanation().map(select_calls).unwrap_or_default();
    let source = facts.source.name.as_str();
    let targets = join_all(calls.into_iter().map(|call| examine(config, source, call))).await;
    add_targets(facts, targets.into_iter().flatten().collect());
}

/// Lists the active targets first. Skips a datacenter with a known problem, which would only delay
/// the command.
pub(super) fn select_calls(explanation: &RouteExplanation) -> Vec<RemoteCall> {
    let active = all_splits(explanation).filter_map(|split| Some((split, split.active()?)));
    let all = all_splits(explanation)
        .flat_map(|split| split.targets.iter().map(move |target| (split, target)));
    let mut calls = Vec::new();
    for (split, target) in active.chain(all) {
        let call = RemoteCall::new(split, target);
        let is_reachable = !target.datacenter.is_empty() && target.problem.is_empty();
        if is_reachable && calls.len() < MAX_REMOTE_CALLS && !calls.contains(&call) {
            calls.push(call);
        }
    }
    calls
}

/// Stores `targets`, and copies their decisions and inbound settings into the routes.
pub(super) fn add_targets(facts: &mut ExplainFacts, targets: Vec<RemoteTarget>) {
    let routes = facts.routing.iter_mut().flatten().flat_map(|it| &mut it.routes);
    for split in routes.flat_map(|route| &mut route.splits) {
        let calls = Vec::from_iter(split.targets.iter().map(|it| RemoteCall::new(split, it)));
        for (index, call) in calls.iter().enumerate() {
            let found = targets.iter().find(|target| target.call == *call);
            let Some(Ok(inbound)) = found.map(|target| &target.inbound) else { continue };
            if let Some(there) = inbound.targets.first() {
                add_terminating_gateways(&mut split.targets[index], there);
            }
            if index == split.active_target {
                split.is_http = inbound.is_http;
                split.local_request_timeout_ms = inbound.local_request_timeout_ms;
                split.has_external_authorization = inbound.has_external_authorization;
                split.decision.clone_from(&inbound.decision);
            } else {
                split.targets[index].decision.clone_from(&inbound.decision);
            }
        }
    }
    facts.remote = targets;
}

/// Adds what only the target's datacenter knows: the TLS settings, the gateways that do not run,
/// and a missing link.
fn add_terminating_gateways(target: &mut ExplainedTarget, there: &ExplainedTarget) {
    let is_external = target.external.is_some() || target.healthy == Some(0);
    if is_external && !there.gateways.is_empty() {
        target.gateways.retain(|hop| hop.kind != ServiceKind::TerminatingGateway);
        for hop in &there.gateways {
            target
                .gateways
                .push(GatewayHop { datacenter: target.datacenter.clone(), ..hop.clone() });
        }
    }
    if target.healthy == Some(0) && !there.problem.is_empty() {
        target.problem.clone_from(&there.problem);
        target.fix = format!("in datacenter {}, {}", target.datacenter, there.fix);
    }
}

async fn examine(config: &Config, source: &str, call: RemoteCall) -> Option<RemoteTarget> {
    let datacenter = Some(call.datacenter.clone());
    let client = Client::new(Config { datacenter, ..config.clone() }).ok()?;
    let (entries, inbound) = tokio::join!(
        Box::pin(catalog_entries(WAN_TIMEOUT, &client, &call.service)),
        Box::pin(fetch_inbound(&client, source, &call)),
    );
    Some(RemoteTarget { call, entries, inbound })
}

async fn fetch_inbound(
    client: &Client,
    source: &str,
    call: &RemoteCall,
) -> Fetched<ExplainedSplit> {
    let mut query =
        vec![("source", source), ("destination", call.service.as_str()), (DIRECT_PARAMETER, "")];
    if let Some(request) = &call.request {
        query.extend([("method", request.method.as_str()), ("path", request.path.as_str())]);
        query.extend(request.headers.iter().map(|header| ("header", header.as_str())));
    }
    let explanation: RouteExplanation =
        fetch_with_timeout(WAN_TIMEOUT, client, EXPLAIN_PATH, &query, "").await?;
    let split = explanation.routes.into_iter().flat_map(|route| route.splits).next();
    split
        .filter(|split| split.decision.is_some())
        .ok_or_else(|| FetchError::Permission(format!("'intention:read' on {:?}", call.service)))
}
