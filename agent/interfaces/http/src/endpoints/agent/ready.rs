//! `GET /v1/agent/ready`: a readiness probe. This lictor extension requires no token and reveals
//! only the reason why the agent is not ready.
//!
//! A server is not ready until it is a voter and has recently heard from the leader. Rolling
//! updates and node drains wait for readiness before they stop the next server, which preserves
//! quorum. Knowing the leader is not enough, because a restarted server reads that from its own
//! log.

use std::time::Duration;

use http::StatusCode;

use crate::endpoints::{Context, HttpError, Request, Response};

/// Maximum time since a follower's last contact with the leader. This spans many heartbeats, so
/// that a busy machine is not mistaken for a partitioned one.
const MAX_LAST_CONTACT: Duration = Duration::from_secs(5);

/// Responds with 200 `ready`, or with 503 and the reason.
pub(crate) async fn get_readiness(cx: Context, _: Request) -> Result<Response, HttpError> {
    let Some(server) = cx.agent.server() else {
        let knows = !cx.agent.forwarder.servers().known().is_empty();
        return Ok(match (knows, cx.agent.tls.rpc.certificate_problem()) {
            (true, None) => Response::text(StatusCode::OK, "ready"),
            (true, Some(problem)) => Response::text(StatusCode::SERVICE_UNAVAILABLE, problem),
            (false, _) => Response::text(StatusCode::SERVICE_UNAVAILABLE, "no known servers"),
        });
    };
    let is_voter = || {
        let peers = server.consensus().peers();
        peers.iter().any(|peer| peer.voter && peer.node_id == cx.agent.node_id)
    };
    let has_contact =
        || server.consensus().last_contact().is_some_and(|ago| ago < MAX_LAST_CONTACT);
    let awaits_token = cx.agent.acl.is_enabled()
        && cx.agent.role.as_ref().is_some_and(|role| {
            let state = server.store().snapshot();
            role.initial_tokens.is_management_token_pending(&state, server.is_leader())
        });
    let missing = if !server.known_leader() {
        Some("no cluster leader")
    } else if !is_voter() {
        Some("not a voter yet")
    } else if !has_contact() {
        Some("no contact with the cluster leader")
    } else if awaits_token {
        Some("no initial management token yet")
    } else if cx.agent.config.load().connect.enabled && server.store().snapshot().ca.is_none() {
        Some("no mesh roots")
    } else {
        None
    };
    Ok(match missing {
        None => Response::text(StatusCode::OK, "ready"),
        Some(missing) => Response::text(StatusCode::SERVICE_UNAVAILABLE, missing),
    })
}
