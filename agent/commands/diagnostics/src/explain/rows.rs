//! Selects the traffic rows for `lictor explain`, and compares their failures with the current
//! configuration.

use lictor_api::{
    failure::Class,
    types::{
        explain::{ExplainedSplit, ExplainedTarget},
        traffic::{CountedBy, TrafficRow, TrafficStatus},
    },
};

use super::{
    facts::{ExplainFacts, is_healthy},
    routing::{is_explained_datacenter, is_export_target, reachable_routes},
};
use crate::diagnosis::traffic::{dialed_service, explained_name};

/// Time between two reads of the traffic. The leader shares one round of reports for at most this
/// long.
pub(super) const SECOND_READ_DELAY_SECONDS: u64 = 2;

/// The failures that concern a whole target, whatever the route of the call.
const TARGET_FAILURES: [Class; 5] = [
    Class::DialFailed,
    Class::ConnectFailed,
    Class::HandshakeFailed,
    Class::IdentityRefused,
    Class::ExternalFailed,
];

/// What failed calls mean under the current configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relevance {
    /// Nothing shows that the next call would succeed.
    Current,
    /// The configuration no longer causes the failure, or no longer uses the target.
    Outdated,
    /// L7 permissions deny some requests and allow others.
    SomeRequests,
}

/// Returns the rows of all callers of the destination. With a request, only those of its route, and
/// those that show an outage of its targets.
pub(super) fn destination_rows(facts: &ExplainFacts) -> impl Iterator<Item = &TrafficRow> {
    let explanation = facts.explanation().filter(|_| facts.has_request);
    let requested = explanation.and_then(|explanation| explanation.routes.first());
    let rows = facts.traffic_rows().iter().filter(move |row| !is_other_upstream(facts, row));
    let matches_no_rule =
        explanation.is_some_and(|it| it.attached.is_some() && it.routes.is_empty());
    rows.filter(move |row| match requested {
        None if matches_no_rule => is_dialed(facts, row) && has_only_unmatched_calls(row),
        Some(_) if facts.gateway().is_none() && has_only_unmatched_calls(row) => false,
        None => is_dialed(facts, row) || facts.is_destination(&row.destination),
        Some(_) if row.route.is_empty() => serving_split(facts, row).is_some(),
        Some(_) if is_target_down(facts, row) => serving_split(facts, row).is_some(),
        Some(_) if has_gateway_route(row) => {
            let mut taken = facts.gateway().into_iter().flat_map(|gateway| &gateway.routes);
            let is_attached = requested.is_some_and(|route| route.name == row.route);
            is_dialed(facts, row) && (is_attached || taken.any(|route| route.name == row.route))
        }
        Some(route) => is_dialed(facts, row) && row.route == route.name,
    })
}

pub(super) fn source_rows(facts: &ExplainFacts) -> impl Iterator<Item = &TrafficRow> {
    destination_rows(facts).filter(move |row| is_source_row(facts, row))
}

/// A caller with the source's name in another datacenter has its own sidecars and upstreams.
pub(super) fn is_source_row(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    let name = explained_name(&row.source, &row.source_datacenter);
    facts.is_source(&name) && (row.source_datacenter.is_empty() || name != row.source)
}

/// Returns whether `row` counts calls to a datacenter that the explained upstream does not use.
fn is_other_upstream(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    let is_plain = row.destination_datacenter.is_empty() && facts.upstream.is_plain();
    !is_plain && !is_explained_datacenter(facts, &row.destination_datacenter)
}

/// The routes of API gateways and Kubernetes Services label their calls with `ROUTE/RULE`.
fn has_gateway_route(row: &TrafficRow) -> bool {
    row.route.contains('/')
}

fn has_only_unmatched_calls(row: &TrafficRow) -> bool {
    let failures = &row.total.failures;
    !failures.is_empty() && failures.iter().all(|it| it.reason == Class::NoRoute.as_str())
}

fn is_local_destination(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    facts.is_destination(&row.destination) && row.destination_datacenter.is_empty()
}

fn is_dialed(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    facts.is_destination(dialed_service(row))
        || is_source_row(facts, row) && is_export_target(facts, &row.destination)
}

/// Returns whether the last call of `row` failed to reach its target, and no later call did.
fn is_target_down(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    let failure = row.recent.failures.first().or(row.total.failures.first());
    let has_later_success = |other: &TrafficRow| {
        (&other.destination, &other.subset) == (&row.destination, &row.subset)
            && other.destination_datacenter == row.destination_datacenter
            && other.seconds_since_success.is_some_and(|age| Some(age) < row.seconds_since_failure)
    };
    row.has_last_call_failed
        && failure
            .and_then(|failure| Class::parse(&failure.reason))
            .is_some_and(|class| TARGET_FAILURES.contains(&class))
        && !facts.traffic_rows().iter().any(has_later_success)
}

/// Returns the split that sends traffic to the target of `row` now.
fn serving_split<'a>(facts: &'a ExplainFacts, row: &TrafficRow) -> Option<&'a ExplainedSplit> {
    let explanation = facts.explanation().filter(|_| is_dialed(facts, row))?;
    let is_target = |target: &ExplainedTarget| {
        let mut names = target.pod_services.iter().chain([&target.service]);
        names.any(|name| name.eq_ignore_ascii_case(&row.destination))
            && target.location().eq_ignore_ascii_case(&row.destination_datacenter)
            && (row.subset.is_empty() || target.subset == row.subset)
    };
    let concerns_all_routes = row.route.is_empty()
        || has_gateway_route(row) && explanation.attached.is_none()
        || is_target_down(facts, row);
    reachable_routes(explanation)
        .filter(|route| concerns_all_routes || route.name == row.route)
        .flat_map(|route| &route.splits)
        .find(|split| split.percent > 0.0 && split.active().is_some_and(is_target))
}

/// Returns whether the target of `row` no longer gets traffic, as after the rollback of a canary.
pub(super) fn is_retired(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    row.counted_by == CountedBy::Source
        && is_dialed(facts, row)
        && facts.explanation().is_some_and(|explanation| !explanation.is_truncated)
        && serving_split(facts, row).is_none()
}

/// Returns whether the routes of a Kubernetes Service still reject the calls of `row`, or `None` if
/// the failure has another cause. Such calls have no target.
fn is_still_rejected(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> Option<bool> {
    let is_own = facts.gateway().is_none() && is_source_row(facts, row);
    let explanation = facts.explanation().filter(|it| is_own && !it.is_truncated)?;
    let mut routes = explanation.routes.iter();
    match Class::parse(reason)? {
        Class::NoRoute => {
            Some(explanation.attached.is_some() && routes.all(|it| !it.conditions.is_empty()))
        }
        Class::InvalidRoute => Some(routes.any(|route| {
            route.name == row.route && route.splits.iter().any(|split| split.error_status > 0)
        })),
        _ => None,
    }
}

pub(super) fn relevance(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> Relevance {
    if let Some(is_rejected) = is_still_rejected(facts, row, reason) {
        return if is_rejected { Relevance::Current } else { Relevance::Outdated };
    }
    if is_retired(facts, row) {
        return Relevance::Outdated;
    }
    let split = serving_split(facts, row);
    let allowed = split.and_then(|split| split.decision.as_ref()).filter(|it| it.allowed);
    match Class::parse(reason) {
        Some(Class::NoEndpoints) if has_healthy_instance(facts, row, split) => Relevance::Outdated,
        Some(Class::Denied) => denial_relevance(facts, row, split),
        Some(Class::JwtRefused)
            if facts.has_request && allowed.is_some_and(|it| it.jwt_providers.is_empty()) =>
        {
            Relevance::SomeRequests
        }
        _ => Relevance::Current,
    }
}

fn has_healthy_instance(
    facts: &ExplainFacts,
    row: &TrafficRow,
    split: Option<&ExplainedSplit>,
) -> bool {
    match split.and_then(|split| split.active()?.healthy) {
        Some(healthy) => healthy > 0,
        None => {
            row.subset.is_empty()
                && is_local_destination(facts, row)
                && facts.destination.endpoints.iter().flatten().any(is_healthy)
        }
    }
}

fn denial_relevance(
    facts: &ExplainFacts,
    row: &TrafficRow,
    split: Option<&ExplainedSplit>,
) -> Relevance {
    // A TCP caller cannot tell a denial by ext-authz from a denial by an intention.
    if split.is_some_and(|split| split.has_external_authorization && !split.is_http) {
        return Relevance::Current;
    }
    match split.and_then(|split| split.decision.as_ref()) {
        Some(decision) if !decision.allowed => Relevance::Current,
        Some(decision) if decision.depends_on_request => Relevance::SomeRequests,
        Some(decision) if facts.has_request && !decision.detail.is_empty() => {
            Relevance::SomeRequests
        }
        Some(_) => Relevance::Outdated,
        None if is_local_destination(facts, row) && facts.is_connection_allowed() == Ok(true) => {
            Relevance::Outdated
        }
        None => Relevance::Current,
    }
}

/// Returns whether failures with `reason` count as an outage only if they continue.
pub(super) fn needs_confirmation(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> bool {
    match relevance(facts, row, reason) {
        Relevance::Current => false,
        Relevance::Outdated => true,
        Relevance::SomeRequests => !facts.has_request && row.recent.errors == row.recent.requests,
    }
}

pub(super) fn needs_second_read(facts: &ExplainFacts) -> bool {
    source_rows(facts).filter(|row| row.status >= TrafficStatus::Denied).any(|row| {
        row.recent.failures.iter().any(|failure| needs_confirmation(facts, row, &failure.reason))
    })
}

/// Returns whether the second read shows new failures with `reason`.
pub(super) fn is_continuing(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> bool {
    let Some(earlier_rows) = &facts.earlier_rows else { return false };
    let count = |row: &TrafficRow| {
        row.total.failures.iter().find(|it| it.reason == reason).map_or(0, |it| it.count)
    };
    let earlier = earlier_rows.iter().find(|earlier| row_key(earlier) == row_key(row));
    // A change needs a moment to reach the sidecars, so failures before a run of successes do not
    // count.
    let max_age = if row.has_last_call_failed { SECOND_READ_DELAY_SECONDS } else { 0 };
    // A count can fall despite new failures, because old minutes leave the period.
    earlier.map_or(0, count) != count(row)
        && row.seconds_since_failure.is_some_and(|age| age <= max_age)
}

fn row_key(row: &TrafficRow) -> ([&str; 7], &str) {
    (row.route_labels(), &row.gateway)
}
