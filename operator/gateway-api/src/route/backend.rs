//! Validates a reference to a backend.

use lictor_api::types::gateway_api::ObjectName;
use lictor_validation::quote;

use crate::{names::object_name, objects::BackendSpec, problem::Problem};

/// A reference to a port of a Service.
#[derive(Debug, PartialEq)]
pub(crate) struct Backend {
    pub(crate) service: ObjectName,
    pub(crate) port: u16,
}

pub(super) fn backend(route_namespace: &str, spec: &BackendSpec) -> Result<Backend, Problem> {
    let kind = spec.kind.as_deref().unwrap_or("Service");
    if !spec.group.is_empty() || kind != "Service" {
        let (name, kind, group) = (quote(&spec.name), quote(kind), quote(&spec.group));
        let message =
            format!("the backend {name} has the kind {kind} in the group {group}: use a Service");
        return Err(Problem::new("InvalidKind", message));
    }
    let port = spec.port.and_then(|port| u16::try_from(port).ok()).ok_or_else(|| {
        let message = format!("the backend {} has no valid port: set one", quote(&spec.name));
        Problem::new("BackendNotFound", message)
    })?;
    let namespace = spec.namespace.as_deref().unwrap_or(route_namespace);
    Ok(Backend { service: object_name(namespace, &spec.name), port })
}
