//! `PUT /v1/txn`: applies a list of operations atomically and in order (Consul "Transactions HTTP
//! API").
//!
//! A read-only transaction supports the read consistency modes. Any other transaction becomes one
//! Raft log entry. If an operation fails or is not authorized, nothing changes and the response is
//! 409 with a list of errors.
//!
//! INVARIANT: every key, node, instance and check that an operation changes is authorized before
//! anything is proposed. Results are filtered by the entries actually returned, not by the names in
//! the request.

mod access;
mod operation;

use std::borrow::Cow;

use http::StatusCode;
use lictor_api::{
    query::QueryOptions,
    types::{
        kv::KvPair,
        txn::{MAX_OPERATIONS, TxnError, TxnOp},
    },
    wire,
};
use lictor_core::{
    acl::Caller,
    fsm::{
        self, Command, Operation, TxnOutcome,
        txn::{KvOperation, KvVerb, TxnResult},
    },
    state::{State, WatchSet},
};
use lictor_mesh::security;
use lictor_telemetry::audit::{self, Event};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    Context, HttpError, Request, Response,
    catalog::{Renames, may_rename, names},
};
use crate::{RequestExt, ResponseExt, audit::note_denial, request::retain_visible};

/// Maximum total size of all `get-tree` results in one transaction. Without a limit, one small
/// transaction could list every key a hundred times. If that transaction also contained a write,
/// every server would repeat the listing when it applies the Raft log.
const MAX_LISTED_BYTES: usize = 64 << 20;
/// Estimated response overhead per key-value pair.
const KV_PAIR_OVERHEAD_BYTES: usize = 100;
/// Error for an operation that exceeds [`MAX_LISTED_BYTES`].
const LIST_TOO_LONG: &str =
    "too many keys for a transaction response: list them with GET /v1/kv/PREFIX?recurse";

/// Runs a transaction.
pub(super) async fn run(cx: Context, request: Request) -> Result<Response, HttpError> {
    let (limit, value_limit) = {
        let limits = &cx.agent.config.load().limits;
        (limits.txn_max_bytes, limits.kv_max_value_bytes)
    };
    if request.body.len() > limit {
        return Err(HttpError::TxnTooLarge { bytes: request.body.len(), limit });
    }
    let body = wire::parse(&request.body).map_err(HttpError::TxnDecode)?;
    // Count the operations before decoding them, because an operation of three JSON bytes (`{},`)
    // takes thousands of bytes of memory once decoded.
    let count = body.as_array().map_or(0, Vec::len);
    if count > MAX_OPERATIONS {
        return Err(HttpError::TooManyOperations(count));
    }
    let ops: Vec<TxnOp> = wire::from_value(body).map_err(HttpError::TxnDecode)?;
    let mut pairs = ops.iter().filter_map(|op| op.kv.as_ref());
    if let Some(pair) = pairs.find(|pair| pair.value.len() > value_limit) {
        let (key, bytes) = (pair.key.clone(), pair.value.len());
        return Err(HttpError::TxnValueTooLarge { key, bytes, limit: value_limit });
    }
    let datacenter = cx.agent.config.load().datacenter.clone();
    let convert = |op| operation::convert(op, &datacenter).map_err(|error| error.to_string());
    let converted: Vec<Result<Operation, String>> = ops.into_iter().map(convert).collect();
    let (meta, state) = if converted.iter().flatten().all(Operation::is_read) {
        audit::note(|it| it.event = Event::Request);
        // COMPAT: ignore `?index`, because a transaction is never a blocking query.
        let options = QueryOptions { index: 0, ..request.options()? };
        let (meta, state) = cx.server()?.query(&options, &WatchSet::default()).await?;
        (Some(meta), state)
    } else if converted.iter().flatten().all(|operation| matches!(operation, Operation::Kv(_))) {
        // Key permissions depend only on the key name, so a stale state is fine.
        (None, cx.server()?.store().snapshot())
    } else if converted.iter().flatten().any(|operation| {
        matches!(operation, Operation::Node { node, .. } if may_rename(&cx, &node.name, &node.id))
    }) {
        (None, cx.current().await?)
    } else {
        (None, cx.state_for_authorization().await?)
    };
    // Resolve the caller once and reuse it to filter the response, so that a committed transaction
    // does not fail because its token was deleted in the meantime.
    let caller = cx.caller()?;
    let operations = match validate_and_authorize(&caller, &state, converted) {
        Ok(operations) => operations,
        Err(errors) => return respond(TxnOutcome { errors, ..TxnOutcome::default() }, &caller),
    };
    match meta {
        Some(meta) => Ok(respond(fsm::txn::read(&state, &operations), &caller)?.with_meta(&meta)),
        None => respond_to_commit(submit(&cx, &state, &caller, operations).await?, &caller),
    }
}

/// Submits authorized operations as one transaction. If an operation renames a node, the removal of
/// the old node is added before it.
async fn submit(
    cx: &Context,
    state: &State,
    caller: &Caller,
    operations: Vec<Operation>,
) -> Result<fsm::Response, HttpError> {
    let (indexes, operations): (Vec<u64>, _) =
        match Renames::new(cx, state, caller).expand(operations) {
            Ok(expanded) => expanded.into_iter().unzip(),
            Err(error) => {
                let outcome = TxnOutcome { errors: vec![error], ..TxnOutcome::default() };
                return Ok(fsm::Response::Transaction(outcome));
            }
        };
    let mut response = cx.submit(Command::Transaction(operations)).await?;
    if let fsm::Response::Transaction(outcome) = &mut response {
        for error in &mut outcome.errors {
            error.op_index = indexes[error.op_index as usize];
        }
    }
    Ok(response)
}

/// Converts the state machine's result to an HTTP response.
///
/// # Errors
/// [`HttpError::UnexpectedResponse`] if the result belongs to another command type. The outcome of
/// the transaction is then unknown.
fn respond_to_commit(response: fsm::Response, caller: &Caller) -> Result<Response, HttpError> {
    match response {
        fsm::Response::Transaction(outcome) => respond(outcome, caller),
        other => {
            tracing::error!(response = ?other, "unexpected result type for a transaction");
            Err(HttpError::UnexpectedResponse)
        }
    }
}

/// Returns the operations if all are valid and authorized. Otherwise returns an error for each
/// rejected operation.
fn validate_and_authorize(
    caller: &Caller,
    state: &State,
    converted: Vec<Result<Operation, String>>,
) -> Result<Vec<Operation>, Vec<TxnError>> {
    let (mut operations, mut errors, mut room) = (Vec::new(), Vec::new(), MAX_LISTED_BYTES);
    let mut preview = Cow::Borrowed(state);
    for (op_index, converted) in (0..).zip(converted) {
        let checked = converted.and_then(|operation| {
            for access in access::required_permissions(state, &operation) {
                caller.authorize(&access).map_err(note_denial)?;
            }
            names::check_operation(state, &operation).map_err(|error| error.to_string())?;
            let violations = security::check_operation(&mut preview, caller, &operation);
            lictor_node::violations::refuse(violations).map_err(note_denial)?;
            if !reserve_response_bytes(state, &operation, &mut room) {
                return Err(LIST_TOO_LONG.to_owned());
            }
            Ok(operation)
        });
        match checked {
            Ok(operation) => operations.push(operation),
            Err(what) => errors.push(TxnError { op_index, what }),
        }
    }
    if errors.is_empty() { Ok(operations) } else { Err(errors) }
}

/// Subtracts the size of a `get-tree` result from `room`, the number of bytes still allowed in the
/// response. Returns `false` if the result does not fit.
fn reserve_response_bytes(state: &State, operation: &Operation, room: &mut usize) -> bool {
    let Operation::Kv(KvOperation { verb: KvVerb::GetTree, key, .. }) = operation else {
        return true;
    };
    state.kv.list(key).all(|pair| {
        let left = room.checked_sub(pair.key.len() + pair.value.len() + KV_PAIR_OVERHEAD_BYTES);
        *room = left.unwrap_or_default();
        left.is_some()
    })
}

/// The response body.
///
/// COMPAT: `Results` is `null` if an operation failed. Otherwise it must be a list, even an empty
/// one, because clients iterate over it. `Errors` and the collections inside nodes, instances and
/// checks are `null` when empty.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnResponseBody<'a> {
    results: Option<Vec<ResultEntry<'a>>>,
    errors: Option<&'a [TxnError]>,
}

/// One element of `Results`.
#[derive(Serialize)]
#[serde(untagged)]
enum ResultEntry<'a> {
    /// A key-value pair. It is serialized without an intermediate JSON value, because a response
    /// may contain thousands of pairs.
    Kv {
        #[serde(rename = "KV")]
        pair: &'a KvPair,
    },
    /// A node, instance or check.
    Other(Value),
}

/// Builds the response, omitting results that the caller may not see.
fn respond(outcome: TxnOutcome, caller: &Caller) -> Result<Response, HttpError> {
    let TxnOutcome { mut results, errors } = outcome;
    let filtered = retain_visible(Some(caller), &mut results, access::may_see);
    let results = results.iter().map(to_result_entry).collect::<Result<Vec<_>, _>>();
    let results = results.map_err(HttpError::Encode)?;
    let response = Response::json(&TxnResponseBody {
        results: errors.is_empty().then_some(results),
        errors: Some(&*errors).filter(|errors| !errors.is_empty()),
    })?;
    let response = response.filtered(filtered);
    Ok(if errors.is_empty() { response } else { response.with_status(StatusCode::CONFLICT) })
}

fn to_result_entry(result: &TxnResult) -> serde_json::Result<ResultEntry<'_>> {
    let (name, mut row) = match result {
        TxnResult::Kv(pair) => return Ok(ResultEntry::Kv { pair }),
        TxnResult::Node(node) => ("Node", serde_json::to_value(node)?),
        TxnResult::Service(service) => ("Service", serde_json::to_value(service)?),
        TxnResult::Check(check) => ("Check", serde_json::to_value(check)?),
    };
    for field in ["Meta", "ServiceTags", "TaggedAddresses", "Tags"] {
        if let Some(value) = row.get_mut(field)
            && (*value == json!([]) || *value == json!({}))
        {
            *value = Value::Null;
        }
    }
    Ok(ResultEntry::Other(json!({ name: row })))
}

#[cfg(test)]
mod tests {
    use lictor_core::acl::Principal;

    use super::*;

    #[test]
    fn unexpected_command_result_is_an_error() {
        let caller = Caller::unrestricted(Principal::Local);
        let refused = respond_to_commit(fsm::Response::Applied(true), &caller).unwrap_err();
        assert_eq!((refused.status().as_u16(), &*refused.to_string()), (500, "internal error"));
        let done = fsm::Response::Transaction(TxnOutcome::default());
        assert_eq!(respond_to_commit(done, &caller).unwrap().status.as_u16(), 200);
    }
}
