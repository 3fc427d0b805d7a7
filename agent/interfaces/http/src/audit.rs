//! Starts and completes the audit record of an HTTP request.

mod objects;

use std::fmt::Display;

use bytes::Bytes;
use http::{Method, StatusCode, request::Parts};
use lictor_api::types::{acl::HIDDEN_SECRET, config_entry::INLINE_CERTIFICATE};
use lictor_cluster::{
    acl::tokens::Purpose,
    message::{Peer, Request, Response},
};
use lictor_consensus::Committed;
use lictor_core::fsm::{self, Command};
use lictor_node::Agent;
use lictor_telemetry::audit::{self, Event, Outcome, Record, Source};

/// The query parameters that select an object or an action. Others may have secrets.
const PARAMETERS: [&str; 13] = [
    "address",
    "cas",
    "datacenter",
    "dc",
    "destination",
    "dry-run",
    "enable",
    "force",
    "id",
    "prune",
    "recurse",
    "source",
    "wan",
];
/// Users sometimes put a token's secret into these paths, in place of its accessor ID or purpose.
const TOKEN_PATHS: [&str; 4] = [
    "/v1/acl/token/",
    "/v1/agent/token/",
    "/v1/internal/token-proxies/",
    "/v1/operator/join-token/",
];
/// Some of these handlers write without [`note_commit`], so a server error may follow a change.
const DIRECT_WRITE_PATHS: [&str; 3] = ["/v1/connect/ca/", "/v1/operator/", "/v1/snapshot"];

pub(crate) fn begin(agent: &Agent, request: &Request) -> Record {
    let mut source = Source { address: request.peer.ip(), ..Source::default() };
    if request.peer.is_forwarded() {
        (source.agent, source.client) =
            (request.agent().unwrap_or_default().into(), request.client());
    }
    let mut operation = [request.method().as_str(), " ", request.path()].concat();
    if let Some(tail) = TOKEN_PATHS.iter().find_map(|it| request.path().strip_prefix(it)) {
        let (name, start) =
            (tail.strip_suffix("/clone").unwrap_or(tail), operation.len() - tail.len());
        let is_public = matches!(name, "" | "self")
            || Purpose::from_name(name).is_some()
            || agent.store.snapshot().acl.join_token(name).is_some()
            || agent.store.snapshot().acl.token(name).is_some();
        if !is_public {
            operation.replace_range(start..start + name.len(), HIDDEN_SECRET);
        }
    }
    for (at, (name, value)) in request.query().filter(|it| PARAMETERS.contains(&it.0)).enumerate() {
        operation.extend([if at == 0 { "?" } else { "&" }, name, "=", value]);
    }
    Record::new(Event::Request, operation, source)
}

/// Returns the event of a request to the route `path`. A new route's writes count by default.
pub(crate) fn event(path: &str, method: &Method, tail: &str) -> Event {
    match (*method == Method::GET, path) {
        (true, "/v1/config/") if tail.to_ascii_lowercase().starts_with(INLINE_CERTIFICATE) => {
            Event::SecretRead
        }
        (true, "/v1/query/") if !tail.ends_with("/execute") => Event::SecretRead,
        (
            true,
            "/v1/acl/auth-method/"
            | "/v1/acl/token/"
            | "/v1/acl/tokens"
            | "/v1/agent/connect/ca/leaf/"
            | "/v1/operator/keyring"
            | "/v1/operator/replication/follow"
            | "/v1/query"
            | "/v1/snapshot",
        ) => Event::SecretRead,
        (true, _) => Event::Request,
        (_, "/v1/acl/login") => Event::Login,
        _ if is_heartbeat(path) || is_query(path) => Event::Request,
        _ => Event::Write,
    }
}

fn is_heartbeat(path: &str) -> bool {
    matches!(path.strip_prefix("/v1/agent/check/"), Some("fail/" | "pass/" | "update/" | "warn/"))
        || matches!(path, "/v1/coordinate/update" | "/v1/session/renew/")
}

/// These routes take a body, but change nothing.
fn is_query(path: &str) -> bool {
    matches!(
        path,
        "/v1/acl/templated-policy/preview/"
            | "/v1/agent/connect/authorize"
            | "/v1/discovery-chain/"
            | "/v1/internal/acl/authorize"
            | "/v1/internal/intentions/plan"
            | "/v1/internal/ui/parse-config-entry"
    )
}

pub(crate) fn finish(record: &mut Record, path: &str, response: &Response) {
    let status = response.status;
    record.status = Some(status.as_u16());
    let is_forwarded = !record.forwarded_to.is_empty();
    let may_have_changed = record.is_submitted
        || is_forwarded
        || DIRECT_WRITE_PATHS.iter().any(|it| path.starts_with(it));
    // Other error messages can quote the request's body.
    if status == StatusCode::FORBIDDEN {
        return record.deny(&String::from_utf8_lossy(&response.body));
    }
    if is_forwarded
        && path == "/v1/txn"
        && status == StatusCode::CONFLICT
        && let Some(reason) = transaction_denial(&response.body)
    {
        return record.deny(&reason);
    }
    record.result = match record.result {
        Outcome::Unknown if is_forwarded && response.body.trim_ascii() == b"false" => {
            Outcome::Unchanged
        }
        Outcome::Unknown if status.is_success() => Outcome::Ok,
        Outcome::Unknown if status.is_server_error() && may_have_changed => Outcome::Unknown,
        Outcome::Unknown => Outcome::Failed,
        known => known,
    };
}

fn transaction_denial(response: &[u8]) -> Option<String> {
    let response: serde_json::Value = serde_json::from_slice(response).ok()?;
    let mut errors = response["Errors"].as_array()?.iter().filter_map(|it| it["What"].as_str());
    errors.rfind(|it| it.starts_with("Permission denied")).map(str::to_owned)
}

/// Records a request that is rejected before its dispatch. `path` is that of its route.
pub(crate) fn record_rejection(
    agent: &Agent,
    path: &str,
    mut head: Parts,
    peer: Peer,
    response: &Response,
) {
    // The query may be malformed.
    head.uri = head.uri.path().parse().unwrap_or_default();
    if let Ok(request) = Request::new(head, Bytes::new(), peer) {
        let mut record =
            Record { event: event(path, request.method(), ""), ..begin(agent, &request) };
        finish(&mut record, path, response);
        agent.audit.write(&record);
    }
}

/// Returns the message of a denial that does not become the status 403.
pub(crate) fn note_denial(error: impl Display) -> String {
    let message = error.to_string();
    audit::note(|it| it.deny(&message));
    message
}

pub(crate) fn note_submission(agent: &Agent, command: &Command) {
    audit::note(|record| {
        (record.is_submitted, record.result) = (true, Outcome::Unknown);
        record.objects.extend(objects::of(command, || agent.store.snapshot()));
    });
}

pub(crate) fn note_commit(result: &Result<Committed, lictor_server::ServerError>) {
    use lictor_server::ServerError::{NoLeader, Rejected, TooLarge};
    audit::note(|record| {
        record.index = result.as_ref().map_or(record.index, |it| Some(it.index));
        record.result = match result.as_ref().map(|it| &it.response) {
            Ok(fsm::Response::Applied(false)) => Outcome::Unchanged,
            Ok(fsm::Response::Transaction(it)) if !it.errors.is_empty() => Outcome::Unchanged,
            Ok(_) => Outcome::Ok,
            Err(NoLeader | Rejected(_) | TooLarge(_)) => Outcome::Failed,
            Err(_) => Outcome::Unknown,
        };
    });
}
