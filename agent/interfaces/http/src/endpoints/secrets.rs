//! The security rules for responses that contain secrets.
//!
//! INVARIANT: a caller gets a secret only if it could replace it. For replicated data, the caller's
//! permissions in the primary datacenter decide.
//!
//! Each check counts its violation, so run it only if the response has such a secret.

use lictor_api::types::{
    acl::HIDDEN_SECRET,
    config_entry::{ConfigEntry, INLINE_CERTIFICATE},
    replication::DatacenterRole,
    security::Rule,
};
use lictor_cluster::acl;
use lictor_core::{
    acl::{Access, Principal},
    state::State,
};

use super::{Context, HttpError, Request};

/// Refuses the request, unless ACLs are disabled.
fn enforce(cx: &Context, rule: Rule, problem: String) -> Result<(), HttpError> {
    cx.enforce(|_| vec![rule.violation("", problem)])
}

/// Checks that the response can carry a private key. `key` describes it for the error.
pub(super) fn check_connection(
    cx: &Context,
    request: &Request,
    key: &str,
) -> Result<(), HttpError> {
    if !request.is_plaintext() || cx.agent.allows_plaintext_keys() {
        return Ok(());
    }
    enforce(cx, Rule::PlaintextKeys, format!("{key} would cross the network in plaintext"))
}

pub(super) fn check_gossip_keys(cx: &Context) -> Result<(), HttpError> {
    if cx.authorize(&Access::Keyring { write: true }).is_ok() {
        return Ok(());
    }
    enforce(cx, Rule::GossipKeys, "listing the gossip keys reveals them".to_owned())
}

/// Checks a read of the inline keys that this datacenter stores.
pub(super) fn check_inline_keys(cx: &Context, request: &Request) -> Result<(), HttpError> {
    let is_copy = cx.agent.secondary().is_some()
        && cx.agent.store.snapshot().datacenter_role(true) != DatacenterRole::Independent;
    if is_copy {
        return check_primary_inline_keys(cx, request);
    }
    if cx.authorize(&Access::Mesh { write: true }).is_err() {
        let problem = "the PrivateKey of an inline-certificate needs write access";
        enforce(cx, Rule::InlineKeys, problem.to_owned())?;
    }
    check_connection(cx, request, "the PrivateKey of an inline-certificate")
}

/// Checks a read of the primary's inline keys in a secondary.
pub(super) fn check_primary_inline_keys(cx: &Context, request: &Request) -> Result<(), HttpError> {
    if !may_in_primary(cx, &Access::Mesh { write: true })? {
        let problem =
            "the PrivateKey of an inline-certificate needs write access in the primary datacenter";
        enforce(cx, Rule::InlineKeys, problem.to_owned())?;
    }
    check_connection(cx, request, "the PrivateKey of an inline-certificate")
}

pub(super) fn has_inline_key(entry: &ConfigEntry) -> bool {
    entry.kind() == INLINE_CERTIFICATE
}

pub(super) fn hide_inline_key(entry: &mut ConfigEntry) {
    match entry {
        ConfigEntry::InlineCertificate(entry) => HIDDEN_SECRET.clone_into(&mut entry.private_key),
        // Another version stored this entry with other fields.
        ConfigEntry::Document(document) if document["Kind"] == INLINE_CERTIFICATE => {
            document["PrivateKey"] = HIDDEN_SECRET.into();
        }
        _ => {}
    }
}

/// Checks a read of stored global tokens by a caller with `acl:write` in this datacenter. `holder`
/// names the data that contains them.
pub(super) fn check_global_secrets(cx: &Context, holder: &str) -> Result<(), HttpError> {
    if !cx.agent.secondary().is_some_and(|it| it.replicates_tokens) {
        return Ok(());
    }
    check_primary_secrets(cx, holder)
}

/// Like [`check_global_secrets`], for the token of a prepared query.
pub(super) fn check_query_token(cx: &Context, secret: &str) -> Result<(), HttpError> {
    match acl::stored(&cx.agent.store.snapshot(), &acl::hash(secret)) {
        Some(stored) if stored.token.local => Ok(()),
        Some(_) => check_global_secrets(cx, "a prepared query"),
        // The primary may know this token.
        None => check_primary_secrets(cx, "a prepared query"),
    }
}

fn check_primary_secrets(cx: &Context, holder: &str) -> Result<(), HttpError> {
    if may_in_primary(cx, &Access::Acl { write: true })? {
        return Ok(());
    }
    enforce(cx, Rule::GlobalSecrets, format!("{holder} contains the secret of a global token"))
}

/// Uses only this server's data, so that backups work while the primary is unreachable.
fn may_in_primary(cx: &Context, access: &Access<'_>) -> Result<bool, HttpError> {
    let Some(caller) = cx.viewer()? else { return Ok(true) };
    let Some(secondary) = cx.agent.secondary() else { return Ok(caller.may(access)) };
    let hash = match cx.token()? {
        Some(token) => token.secret_hash,
        None if *caller.principal() == Principal::Anonymous => acl::ANONYMOUS,
        // The Unix socket and the operator have no token to evaluate.
        None => return Ok(caller.may(access)),
    };
    let resolve =
        |state: &State| cx.agent.acl.caller_in(secondary.primary.datacenter(), state, &hash);
    // Without token replication, the stored tokens are this datacenter's own.
    let replicated = secondary.replicates_tokens.then(|| resolve(&cx.agent.store.snapshot()));
    let in_primary = replicated.flatten().or_else(|| {
        let encoded = cx.agent.acl.encoded_global_token(&hash)?;
        resolve(&State::from_snapshot(&encoded).ok()?)
    });
    Ok(in_primary.is_some_and(|it| it.may(access)))
}
