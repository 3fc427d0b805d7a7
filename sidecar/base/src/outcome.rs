//! The outcome of a connection, as reported by metrics and the access log.

use std::{fmt, io};

pub use lictor_api::failure::{Class, FailureCause};
use lictor_copy::MemoryPressure;

/// Which kind of listener accepted the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// From the mesh to the application.
    Inbound,
    /// From the application to the mesh.
    Outbound,
}

impl Side {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inbound => "inbound",
            Self::Outbound => "outbound",
        }
    }
}

/// The result class of a connection, and the reason for a failure.
#[derive(Debug, Clone)]
pub struct Outcome {
    pub class: Class,
    pub cause: FailureCause,
    pub reason: Option<String>,
}

impl From<MemoryPressure> for Outcome {
    fn from(refusal: MemoryPressure) -> Self {
        Self::because(Class::MemoryPressure, refusal)
    }
}

impl Outcome {
    pub fn new(class: Class) -> Self {
        Self { class, cause: FailureCause::Unknown, reason: None }
    }

    pub fn because(class: Class, reason: impl fmt::Display) -> Self {
        Self { class, cause: FailureCause::Unknown, reason: Some(reason.to_string()) }
    }

    #[must_use]
    pub fn with_cause(self, cause: FailureCause) -> Self {
        Self { cause, ..self }
    }

    pub fn copy_failed(error: io::Error) -> Self {
        let class = if MemoryPressure::is_cause_of(&error) { Class::Stalled } else { Class::Reset };
        Self::because(class, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_does_not_grow_connection_futures() {
        assert_eq!(size_of::<Outcome>(), size_of::<(Class, Option<String>)>());
    }

    #[test]
    fn dashboard_uses_the_same_failure_classes() {
        let dashboard = include_str!("../../../charts/lictor/monitoring/mesh.json");
        let ordinary = Class::NON_FAILURES.map(Class::as_str).join("|");
        let excluded = format!(r#"result!~\"{ordinary}\""#);
        assert!(dashboard.contains(&excluded), "no panel has {excluded}");
    }
}
