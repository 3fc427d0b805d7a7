//! Builds the conditions of a status.

use lictor_api::names::prefix;

use crate::{objects::Condition, problem::Problem};

pub(super) const ACCEPTED: &str = "Accepted";
pub(super) const CONFLICTED: &str = "Conflicted";
/// Names a hostname of a route whose requests go to another listener.
pub(super) const HOST_TAKEN: &str = "lictor.dev/HostnameTaken";
/// Names the callers of a Service that bypass its route.
pub(super) const IGNORED_BY_CALLERS: &str = "lictor.dev/IgnoredByCallers";
/// Warns about a valid CORS filter that allows credentials from every origin.
pub(super) const INSECURE_CORS: &str = "lictor.dev/InsecureCORS";
pub(super) const INSECURE_VALIDATION: &str = "InsecureFrontendValidationMode";
pub(super) const NO_WEIGHTED_BACKEND: &str = "lictor.dev/NoWeightedBackend";
pub(super) const OVERLAPPING_TLS: &str = "OverlappingTLSConfig";
/// Names the routers and splitters that the requests of a Service's route skip.
pub(super) const OVERRIDES_ENTRIES: &str = "lictor.dev/OverridesConfigEntries";
pub(super) const PARTIALLY_INVALID: &str = "PartiallyInvalid";
pub(super) const PROGRAMMED: &str = "Programmed";
pub(super) const RESOLVED_REFS: &str = "ResolvedRefs";
/// Names an unsupported field that restricts no access, and so is safe to skip.
pub(super) const UNSUPPORTED_FIELD: &str = "lictor.dev/UnsupportedField";
/// Names the objects of a Gateway. False if their pods serve, but cannot be updated or scaled.
pub(super) const WORKLOAD: &str = "lictor.dev/Workload";

/// Far below the CRDs' limit, because one object can have hundreds of conditions.
const MAX_MESSAGE_BYTES: usize = 2 << 10;

/// The conditions for one generation of an object, without transition times.
pub(super) struct Conditions {
    generation: Option<i64>,
    pub(super) list: Vec<Condition>,
}

impl Conditions {
    pub(super) fn new(generation: Option<i64>) -> Self {
        Self { generation, list: Vec::new() }
    }

    /// Adds a condition that is true, with the message `success`, unless there is a problem.
    pub(super) fn report(&mut self, kind: &str, problem: Option<&Problem>, success: &str) {
        match problem {
            Some(problem) => self.push(kind, "False", problem.reason, &problem.message),
            None => {
                self.push(kind, "True", if kind == WORKLOAD { "Created" } else { kind }, success)
            }
        }
    }

    /// Adds a true condition only if there is a problem.
    pub(super) fn warn(&mut self, kind: &str, problem: Option<&Problem>) {
        if let Some(problem) = problem {
            self.push(kind, "True", problem.reason, &problem.message);
        }
    }

    fn push(&mut self, kind: &str, status: &str, reason: &str, message: &str) {
        self.list.push(Condition {
            r#type: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: prefix(message, MAX_MESSAGE_BYTES).to_owned(),
            observed_generation: self.generation,
            ..Condition::default()
        });
    }
}
