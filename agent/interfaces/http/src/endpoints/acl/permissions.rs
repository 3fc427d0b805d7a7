//! `POST /v1/internal/acl/authorize`: checks a list of permissions for the caller.
//!
//! COMPAT: web UIs for Consul call this endpoint to decide which controls to show.

use lictor_api::{NodeName, ServiceName};
use lictor_core::acl::{Access, Caller};
use serde::{Deserialize, Serialize};

use super::require_acls_enabled;
use crate::{
    RequestExt, ResponseExt,
    endpoints::{Context, HttpError, Request, Response},
};

/// Maximum number of permission checks per request.
const MAX_CHECKS: usize = 64;

/// One permission to check: a resource, an optional name, and `read`, `list` or `write`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PermissionCheck {
    resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    segment: String,
    access: String,
    /// Whether the caller has this permission. The handler fills in this field for the response.
    allow: bool,
}

/// Returns the submitted checks with `Allow` filled in. Any caller may check its own permissions.
pub(crate) async fn check_permissions(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    require_acls_enabled(&cx)?;
    let mut checks: Vec<PermissionCheck> = request.decode()?;
    if checks.len() > MAX_CHECKS {
        return Err(HttpError::TooManyPermissionChecks(MAX_CHECKS));
    }
    let caller = cx.caller()?;
    for check in &mut checks {
        check.allow = has_permission(&caller, check)?;
    }
    Response::json(&checks)
}

fn has_permission(caller: &Caller, check: &PermissionCheck) -> Result<bool, HttpError> {
    let (resource, name) = (check.resource.as_str(), check.segment.as_str());
    let level = check.access.to_ascii_lowercase();
    let write = match (resource, level.as_str()) {
        (_, "read") => false,
        (_, "write") => true,
        ("key", "list") => return Ok(caller.may(&Access::KeyList { prefix: name })),
        ("key", "write-prefix") => return Ok(caller.may(&Access::KeyTree { prefix: name })),
        _ => {
            let (resource, access) = (check.resource.clone(), check.access.clone());
            return Err(HttpError::UnknownAccess { resource, access });
        }
    };
    let (node, service) = (NodeName::from(name), ServiceName::from(name));
    let access = match resource {
        "acl" => Access::Acl { write },
        "agent" => Access::Agent { node: name, write },
        "event" => Access::Event { name, write },
        "intention" => Access::Intention { destination: name, write },
        "key" => Access::Key { key: name, write },
        "keyring" => Access::Keyring { write },
        "mesh" => Access::Mesh { write },
        "operator" => Access::Operator { write },
        "peering" => Access::Peering { write },
        "node" => Access::Node { name: &node, write, synthetic: false },
        "query" => Access::Query { name, write },
        "service" => Access::Service { name: &service, write, of_pod: false },
        "session" => Access::Session { node: name, write },
        _ => return Err(HttpError::UnknownResource(check.resource.clone())),
    };
    Ok(caller.may(&access))
}
