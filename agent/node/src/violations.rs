//! Refuses the requests that break an enforced rule of the security profile. Also remembers those
//! that break any rule, for `lictor doctor -security`.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lictor_api::types::security::Violation;
use lictor_core::acl::{Caller, PermissionDenied, Principal};
use lictor_telemetry::metrics::SECURITY_VIOLATIONS;

/// The default lifetime of a certificate, so each running proxy makes a request within it.
const RETENTION: Duration = Duration::from_secs(72 * 3600);
const MAX_CALLERS: usize = 256;
const MAX_PER_CALLER: usize = 8;

/// The recent violations of each caller, oldest first.
type ByCaller = BTreeMap<String, Vec<(Instant, Violation)>>;

pub struct Violations {
    by_caller: Mutex<ByCaller>,
    started: Instant,
}

impl Default for Violations {
    fn default() -> Self {
        Self { by_caller: Mutex::default(), started: Instant::now() }
    }
}

impl Violations {
    /// Records the violations of one request, and returns the first enforced one as an error.
    pub fn enforce(
        &self,
        caller: &Caller,
        violations: Vec<Violation>,
    ) -> Result<(), PermissionDenied> {
        let refusal = violations.iter().find(|it| it.is_enforced).map(Violation::to_string);
        let result = if refusal.is_some() { "refused" } else { "accepted" };
        for violation in violations {
            SECURITY_VIOLATIONS.with(&[&violation.rule, result]).increment();
            self.record(caller.principal(), violation);
        }
        refusal.map_or(Ok(()), |it| Err(PermissionDenied::Profile(it)))
    }

    fn record(&self, principal: &Principal, violation: Violation) {
        let caller = match principal {
            Principal::Token(accessor) => format!("the token {accessor}"),
            _ => "a caller without a token".to_owned(),
        };
        let mut all = self.lock();
        let own = all.entry(caller).or_default();
        own.retain(|(_, it)| {
            (&it.rule, &it.service) != (&violation.rule, &violation.service)
                || it.service.is_empty() && it.problem != violation.problem
        });
        own.drain(..own.len().saturating_sub(MAX_PER_CALLER - 1));
        own.push((Instant::now(), violation));
        if all.len() > MAX_CALLERS {
            let oldest = all.values().filter_map(|it| Some(it.last()?.0)).min();
            all.retain(|_, it| it.last().map(|last| last.0) != oldest);
        }
    }

    /// Accessor IDs need `acl:read`, so the texts have them only with `names_tokens`.
    pub fn recent(&self, names_tokens: bool) -> Vec<Violation> {
        let mut recent = Vec::new();
        for (caller, own) in &*self.lock() {
            let caller = if names_tokens { caller } else { "a caller" };
            recent.extend(own.iter().filter(|it| it.0.elapsed() < RETENTION).map(|(at, it)| {
                Violation {
                    problem: format!("request of {caller}: {}", it.problem),
                    age_seconds: Some(at.elapsed().as_secs()),
                    ..it.clone()
                }
            }));
        }
        recent
    }

    pub fn observed_time(&self) -> Duration {
        self.started.elapsed().min(RETENTION)
    }

    fn lock(&self) -> MutexGuard<'_, ByCaller> {
        self.by_caller.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_cannot_displace_the_records_of_another() {
        let all = Violations::default();
        let record = |token: &str, service: usize| {
            let violation = Violation { service: service.to_string(), ..<_>::default() };
            all.record(&Principal::Token(token.into()), violation);
        };
        let mentions = |names_tokens| {
            all.recent(names_tokens).iter().filter(|it| it.problem.contains("shop")).count()
        };
        (0..2).for_each(|_| record("shop", 0));
        (0..1000).for_each(|service| record("blog", service));
        assert_eq!(
            (all.recent(true).len(), mentions(true), mentions(false)),
            (MAX_PER_CALLER + 1, 1, 0)
        );
        (0..1000).for_each(|token| record(&token.to_string(), 0));
        assert!(all.recent(true).len() <= MAX_CALLERS && mentions(true) == 0);
    }
}
