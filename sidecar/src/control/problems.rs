//! Lists the current problems of a proxy, for its status and its metrics.

use std::time::{Duration, SystemTime};

use lictor_api::{
    failure::FailureCause,
    mesh::v1::{ReportedProblem, reported_problem::Code},
    types::proxy_problem::ProxyProblemCode,
};
use lictor_runtime::clock::unix_now;
use lictor_sidecar_net::tls::material::LeafSummary;

use super::{socket_balancer, state::State};

/// A starting proxy has no certificate for a moment.
const FIRST_CERTIFICATE_TIME: Duration = Duration::from_secs(10);
/// A renewal is overdue in this last part of the lifetime.
const OVERDUE_DIVISOR: u32 = 10;
/// How long a caller with an old TLS version stays a problem after its last handshake.
const OLD_TLS_PERIOD: Duration = Duration::from_secs(300);

/// The most severe problems come first.
pub(crate) fn current(state: &State) -> Vec<ReportedProblem> {
    let mut problems = listener_problems(state);
    problems.extend_from_slice(&state.origin_problems.borrow());
    problems.extend(state.key_health.check(unix_now().cast_signed()));
    problems.extend(
        state.snapshot.borrow().withdrawal.iter().map(|it| problem(Code::AccessWithdrawn, it)),
    );
    problems.extend(state.traffic.waiting_calls());
    problems.extend(has_old_tls_caller(state).then(|| problem(Code::OldTlsCaller, "")));
    let is_transparent = !state.listeners.borrow().redirected.is_empty();
    let rewritten = socket_balancer::evidence().filter(|_| is_transparent);
    problems.extend(rewritten.map(|evidence| problem(Code::AddressesRewritten, &evidence)));
    problems.extend(state.save_error.borrow().iter().map(|it| problem(Code::StateNotSaved, it)));
    let errors =
        [state.snapshot.borrow().rejection.clone(), state.upstreams_error.borrow().clone()];
    problems.extend(errors.iter().flatten().map(|error| problem(Code::ConfigNotApplied, error)));
    let needs_certificate =
        state.started.elapsed() > FIRST_CERTIFICATE_TIME && !state.has_no_identity();
    let code = match &*state.certs.current().borrow() {
        Some(identity) if identity.is_revoked() => Some(Code::IdentityUnusable),
        Some(identity) => expiry_code(identity.leaf(), SystemTime::now()),
        None => needs_certificate.then_some(Code::IdentityUnusable),
    };
    problems.extend(code.map(|code| problem(code, "")));
    if state.snapshot.borrow().routes_exports() {
        let code = match &*state.listener_leaf.borrow() {
            Some(leaf) => expiry_code(leaf.summary(), SystemTime::now()),
            None => state.server_failure.borrow().as_ref().map(|_| Code::IdentityUnusable),
        };
        problems.extend(code.map(|code| problem(code, "the certificate for routed exports")));
    }
    problems.sort_by_key(|problem| ProxyProblemCode::from(problem.code()));
    problems
}

fn has_old_tls_caller(state: &State) -> bool {
    let is_exported =
        |it: &State| it.policy.borrow().as_ref().is_some_and(|it| !it.peered_cas().is_empty());
    state.failures.has_recent_inbound(FailureCause::OldTlsVersion, OLD_TLS_PERIOD)
        && (is_exported(state) || state.linked.borrow().values().any(|it| is_exported(it)))
}

pub(crate) fn problem(code: Code, detail: &str) -> ReportedProblem {
    ReportedProblem { code: code.into(), detail: detail.to_owned(), ..ReportedProblem::default() }
}

fn listener_problems(state: &State) -> Vec<ReportedProblem> {
    let snapshot = state.snapshot.borrow().clone();
    let (listeners, now) = (state.listeners.borrow(), unix_now().cast_signed());
    let of_gateway = listeners.gateway.problems.iter().filter(|(period, _)| period.contains(&now));
    let mut problems = Vec::from_iter(of_gateway.map(|(_, problem)| problem.clone()));
    if let Some(Err(error)) = &listeners.public {
        problems.push(problem(Code::ListenerClosed, error));
    }
    for (key, bound) in &listeners.upstreams {
        let Err(error) = bound else { continue };
        // The key has the name as it was written.
        let target = snapshot.targets.values().find(|it| it.bind.as_ref() == Some(&key.bind));
        let upstream = target.map_or(&key.service, |it| &it.service).clone();
        problems.push(ReportedProblem { upstream, ..problem(Code::ListenerClosed, error) });
    }
    problems
}

fn expiry_code(leaf: &LeafSummary, now: SystemTime) -> Option<Code> {
    let Ok(left) = leaf.not_after.duration_since(now) else { return Some(Code::IdentityUnusable) };
    let lifetime = leaf.not_after.duration_since(leaf.not_before).unwrap_or_default();
    (left < lifetime / OVERDUE_DIVISOR).then_some(Code::IdentityExpiring)
}

#[cfg(test)]
mod tests {
    use lictor_api::mesh::v1;

    use super::*;
    use crate::control::snapshot::Snapshot;

    #[test]
    fn overdue_renewal_precedes_the_expiry() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let spiffe_id = "spiffe://td.consul/ns/default/dc/dc1/svc/web".parse().unwrap();
        let leaf = LeafSummary { spiffe_id, not_before: at(0), not_after: at(100) };
        let codes = [75, 95, 101].map(|now| expiry_code(&leaf, at(now)));
        assert_eq!(codes, [None, Some(Code::IdentityExpiring), Some(Code::IdentityUnusable)]);
    }

    #[test]
    fn rejection_lasts_until_a_valid_snapshot() {
        let (state, mut snapshot) = (State::new(Vec::new(), false), Snapshot::default());
        let invalid = v1::Upstream { bind_port: u32::MAX, ..<_>::default() };
        for (upstreams, is_whole, expected) in
            [(vec![invalid], true, true), (vec![], false, true), (vec![], true, false)]
        {
            snapshot.apply(v1::WatchResponse { upstreams, snapshot: is_whole, ..<_>::default() });
            state.publish(snapshot.clone());
            assert_eq!(
                current(&state).iter().any(|it| it.code() == Code::ConfigNotApplied),
                expected
            );
        }
    }
}
