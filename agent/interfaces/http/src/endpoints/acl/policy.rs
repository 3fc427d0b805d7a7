//! `/v1/acl/policy` and `/v1/acl/policies`.

use lictor_api::types::{
    acl::{GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID, Policy, PolicyListStub},
    config_entry::unapplied::WARNING_HEADER,
};
use lictor_core::{acl::DecodedRules, feature_level::LENIENT_ACL_RULES_LEVEL, fsm::AclCommand};
use lictor_server::acl_validation::check_policy_name;

use super::{
    AclObjectLookup, authorize, content_hash, delete_acl_object, get_acl_object, id_in_path, read,
    store_acl_object, up_to_date_state,
};
use crate::{
    RequestExt, ResponseExt,
    endpoints::{Context, HttpError, Request, Response},
};

/// The term for this kind of ACL object in error messages.
const ACL_OBJECT_KIND: &str = "policy";
const INVALID_RULES_WARNING: &str = "the rules are invalid, so every request of the policy's \
    tokens is denied: update the policy to see the error";

/// `GET /v1/acl/policies`.
pub(crate) async fn list(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, false)?;
    let (meta, policies) = read(&cx, &request, |state| state.acl.policies()).await?;
    authorize(&cx, false)?;
    let stubs: Vec<_> = policies.iter().map(|policy| to_list_stub(policy)).collect();
    Ok(Response::json(&stubs)?.with_meta(&meta))
}

fn to_list_stub(policy: &Policy) -> PolicyListStub {
    PolicyListStub {
        id: policy.id.clone(),
        name: policy.name.clone(),
        description: policy.description.clone(),
        datacenters: Some(policy.datacenters.clone()).filter(|named| !named.is_empty()),
        hash: policy.hash.clone(),
        create_index: policy.create_index,
        modify_index: policy.modify_index,
    }
}

/// `GET /v1/acl/policy/:id`.
pub(crate) async fn get(cx: Context, request: Request) -> Result<Response, HttpError> {
    get_acl_object(&cx, &request, ACL_OBJECT_KIND, |state, id| {
        Some(respond_with_stored_policy(&*state.acl.policy(id)?))
    })
    .await
}

/// `GET /v1/acl/policy/name/:name`.
pub(crate) async fn get_by_name(cx: Context, request: Request) -> Result<Response, HttpError> {
    let find: AclObjectLookup =
        |state, name| Some(respond_with_stored_policy(&*state.acl.policy_by_name(name)?));
    get_acl_object(&cx, &request, ACL_OBJECT_KIND, find).await
}

/// Responds with a policy and its warnings. A restored or replicated policy may even be invalid.
fn respond_with_stored_policy(policy: &Policy) -> Result<Response, HttpError> {
    let warning = match DecodedRules::decode(&policy.rules) {
        Ok(decoded) => decoded.warning(),
        Err(_) => Some(INVALID_RULES_WARNING.to_owned()),
    };
    respond_with_warning(policy, warning)
}

fn respond_with_warning(policy: &Policy, warning: Option<String>) -> Result<Response, HttpError> {
    let response = Response::json(policy)?;
    Ok(match warning {
        Some(warning) => response.with_header(WARNING_HEADER, &warning),
        None => response,
    })
}

/// `PUT /v1/acl/policy`: creates a policy.
pub(crate) async fn create(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, true)?;
    let wanted: Policy = request.decode()?;
    if !wanted.id.is_empty() {
        return Err(HttpError::AclIdGiven(ACL_OBJECT_KIND));
    }
    write_policy(&cx, Policy { id: uuid::Uuid::new_v4().to_string(), ..wanted }, None).await
}

/// `PUT /v1/acl/policy/:id`: replaces a policy.
pub(crate) async fn update(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, true)?;
    let wanted: Policy = request.decode()?;
    let id = id_in_path(ACL_OBJECT_KIND, &request, &wanted.id)?.to_owned();
    reject_builtin(&id, "Changing")?;
    let old = up_to_date_state(&cx)
        .await?
        .acl
        .policy(&id)
        .ok_or(HttpError::AclNotFound(ACL_OBJECT_KIND))?;
    write_policy(&cx, Policy { id, ..wanted }, Some(&old)).await
}

async fn write_policy(
    cx: &Context,
    wanted: Policy,
    old: Option<&Policy>,
) -> Result<Response, HttpError> {
    check_policy_name(&wanted.name)?;
    let warning = validate_rules(cx, &wanted.rules).await?;
    let mut policy = Policy { create_index: 0, modify_index: 0, hash: String::new(), ..wanted };
    policy.hash =
        content_hash(&(&policy.name, &policy.description, &policy.rules, &policy.datacenters))?;
    let command = AclCommand::SetPolicy { policy: policy.clone(), replaces: old.is_some() };
    policy.modify_index =
        store_acl_object(cx, command).await?.ok_or(HttpError::AclNotFound(ACL_OBJECT_KIND))?;
    policy.create_index = old.map_or(policy.modify_index, |old| old.create_index);
    if let Some(warning) = &warning {
        tracing::warn!(policy = %policy.name, "{warning}");
    }
    respond_with_warning(&policy, warning)
}

/// Checks that the rules are valid, that they lose no restriction, and that every server can parse
/// them. Returns their warning.
///
/// The feature level is not tied to the Raft command, because a secondary datacenter with older
/// servers must keep replicating ACLs, including the deletion of tokens.
async fn validate_rules(cx: &Context, text: &str) -> Result<Option<String>, HttpError> {
    let decoded = DecodedRules::decode(text).map_err(HttpError::AclRules)?;
    if let Some(error) = decoded.write_error() {
        return Err(HttpError::AclRules(error.clone()));
    }
    if decoded.needs_lenient_parser {
        cx.server()?.wait_for_feature_level(LENIENT_ACL_RULES_LEVEL).await?;
    }
    Ok(decoded.warning())
}

/// `DELETE /v1/acl/policy/:id`.
pub(crate) async fn delete(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, true)?;
    reject_builtin(request.tail(), "Deleting")?;
    delete_acl_object(&cx, &request, ACL_OBJECT_KIND, AclCommand::DeletePolicy).await
}

fn reject_builtin(id: &str, change: &str) -> Result<(), HttpError> {
    let name = match id {
        GLOBAL_MANAGEMENT_ID => "global-management",
        GLOBAL_READ_ONLY_ID => "builtin/global-read-only",
        _ => return Ok(()),
    };
    Err(HttpError::AclInvalid(format!("{change} the builtin {name} policy is not permitted")))
}
