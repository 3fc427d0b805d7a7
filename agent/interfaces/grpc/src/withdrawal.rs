//! Tells a withdrawal of a proxy's access from other refusals of its token.
//!
//! INVARIANT: a withdrawal needs evidence in the table of holders. A token that is only missing may
//! have been lost in a restore, or may not be replicated yet.

use std::time::Duration;

use lictor_api::{
    holder::{self, WITHDRAWN_AND_REVOKED, WITHDRAWN_KEY},
    mesh::v1::{ReportedProblem, SidecarStatus, reported_problem, watch_request::Subject},
    server::{PROTOCOL_VERSION, v1::StoreSidecarReportRequest},
};
use lictor_cluster::acl::Credential;
use lictor_core::state::acl::SecretHash;
use lictor_node::Agent;
use lictor_server::ca::holders::is_confirmed;
use tonic::{Code, Status, metadata::MetadataValue};

use crate::subject::local_proxy;

pub(super) fn is_withdrawal(status: &Status) -> bool {
    status.metadata().contains_key(WITHDRAWN_KEY)
}

/// Returns `None` unless `status` is a withdrawal.
pub(super) fn grace_period(status: &Status) -> Option<Duration> {
    Some(holder::grace_period(status.metadata().get(WITHDRAWN_KEY)?.as_bytes()))
}

/// Returns the error for a stream of the token `hash` that has failed to open with `refusal`.
pub(super) async fn classify(agent: &Agent, hash: SecretHash, refusal: Status) -> Status {
    if !matches!(refusal.code(), Code::Unauthenticated | Code::PermissionDenied)
        || !agent.acl.is_enabled()
    {
        return refusal;
    }
    let state = agent.store.snapshot();
    let token = agent.acl.token(&state, &Credential::Token(hash));
    let mut status = match &token {
        None if state.holders.with_revoked_secret(&hash).next().is_some() => {
            Status::unauthenticated(
                "ACL not found: the token was deleted or has expired, and its certificates are revoked",
            )
        }
        Some(token) if state.holders.is_revoked(token.holder_id()) => refusal,
        Some(token)
            if refusal.code() == Code::PermissionDenied
                && is_confirmed(&state, token)
                && reaches_primary(agent).await =>
        {
            refusal
        }
        _ => return refusal,
    };
    let is_refused_by_peers = match &token {
        Some(token) => state.holders.is_revoked(token.holder_id()),
        None => state.holders.with_revoked_secret(&hash).any(|it| !it.holder.services.is_empty()),
    };
    let mark = if is_refused_by_peers { WITHDRAWN_AND_REVOKED } else { "true" };
    status.metadata_mut().insert(WITHDRAWN_KEY, MetadataValue::from_static(mark));
    status
}

/// Tells the leader about a withdrawal, because the proxy can no longer report. `node` is empty for
/// a local proxy.
pub(super) async fn report(
    agent: &Agent,
    hash: SecretHash,
    node: &str,
    subject: Option<&Subject>,
    refusal: &Status,
) {
    if is_withdrawal(refusal)
        && let Some((server, mut report)) =
            agent.server().zip(find_proxy(agent, hash, node, subject))
    {
        let (code, detail) =
            (reported_problem::Code::AccessWithdrawn.into(), refusal.message().to_owned());
        report.status = Some(SidecarStatus {
            problems: vec![ReportedProblem { code, detail, ..<_>::default() }],
            ..<_>::default()
        });
        drop(Box::pin(server.submit_sidecar_report(report)).await);
    }
}

/// Returns `None` unless the token has held a certificate of the proxy's service.
fn find_proxy(
    agent: &Agent,
    hash: SecretHash,
    node: &str,
    subject: Option<&Subject>,
) -> Option<StoreSidecarReportRequest> {
    let (node, proxy_id) = match subject {
        Some(Subject::ProxyId(id)) if !node.is_empty() => (node.to_owned(), id.clone()),
        _ => (agent.config.load().node_name.clone(), local_proxy(agent, subject).ok()??.0),
    };
    let state = agent.store.snapshot();
    let service = state.catalog.service(&node, &proxy_id)?.proxy_identity()?.to_owned();
    let current = agent
        .acl
        .token(&state, &Credential::Token(hash))
        .and_then(|it| state.holders.get(it.holder_id()));
    state
        .holders
        .with_revoked_secret(&hash)
        .chain(current)
        .find(|it| it.holder.covers(&service))?;
    Some(StoreSidecarReportRequest {
        protocol_version: PROTOCOL_VERSION,
        node,
        proxy_id,
        service,
        status: None,
    })
}

/// A secondary that is cut off may have only a part of a change to policies.
async fn reaches_primary(agent: &Agent) -> bool {
    match agent.secondary() {
        Some(secondary) => Box::pin(secondary.primary.connect()).await.is_ok(),
        None => true,
    }
}
