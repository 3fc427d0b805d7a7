//! Implements the interfaces of the HTTP engine with the sidecar's request records and certificates.

pub(crate) mod revocation;

use std::{sync::Arc, time::Instant};

use http::{HeaderMap, StatusCode, request::Parts};
use lictor_l7::{record, transport::PeerTrust};
use lictor_sidecar_base::{capacity::Charge, outcome::Outcome, race::BoxFuture};
use lictor_sidecar_net::tls::{certs::Identity, peer::Peer};
use lictor_sidecar_telemetry::requests::{RequestRecord, RequestSource};
use tokio::sync::watch;

use crate::{
    control::state::State,
    upstream::cluster::{Attempt, Reply},
};

pub(crate) type Exchange = lictor_l7::exchange::Exchange<TrackedRequest>;
pub(crate) type ResponseBody = lictor_l7::exchange::ResponseBody<TrackedRequest>;
pub(crate) type PendingResponse = lictor_l7::server::PendingResponse<TrackedRequest>;

/// What the sidecar keeps for a request until its response has ended.
pub(crate) struct TrackedRequest {
    pub(crate) telemetry: RequestRecord,
    /// Counts an outbound request toward the load of its instance.
    pub(crate) attempt: Option<Attempt>,
    /// Counts a request toward the capacity of a gateway.
    pub(crate) charge: Option<Charge>,
}

impl TrackedRequest {
    pub(crate) fn begin(source: &Arc<RequestSource>, head: &mut Parts) -> Self {
        Self { telemetry: RequestRecord::begin(source, head), attempt: None, charge: None }
    }

    /// Records for how long the instance has kept a caller waiting that has now left.
    fn end_attempt(&mut self) {
        if let Some(mut attempt) = self.attempt.take().filter(Attempt::is_waiting) {
            attempt.end_wait(None, Instant::now());
        }
    }
}

impl Drop for TrackedRequest {
    fn drop(&mut self) {
        self.end_attempt();
    }
}

impl record::RequestRecord for TrackedRequest {
    fn set_response(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.telemetry.set_response(status, headers);
    }

    fn await_body(&mut self) {
        self.telemetry.await_body();
    }

    fn receive_body(&mut self) {
        self.telemetry.receive_body();
    }

    fn add_response_bytes(&mut self, bytes: usize) {
        if let Some(edge) = self.telemetry.edge() {
            edge.response_bytes += bytes as u64;
        }
    }

    fn set_request_bytes(&mut self, bytes: u64) {
        if let Some(edge) = self.telemetry.edge() {
            edge.request_bytes = Some(bytes);
        }
    }

    fn set_trailers(&mut self, trailers: &HeaderMap) {
        self.telemetry.set_trailers(trailers);
        if let Some(attempt) = &self.attempt
            && Reply::of_grpc_status(trailers) != Reply::Served
        {
            attempt.fail_after_headers();
        }
    }

    fn fail(&mut self, outcome: Outcome) {
        self.telemetry.fail(outcome);
        self.end_attempt();
    }

    fn complete(&mut self) {
        self.telemetry.complete();
    }
}

/// Trusts an instance until its certificate is revoked or its root CA is removed.
pub(crate) struct InstanceTrust {
    peer: Peer,
    /// This sidecar's certificate and roots.
    identities: watch::Receiver<Option<Arc<Identity>>>,
}

impl InstanceTrust {
    pub(crate) fn watch(peer: Peer, state: &State) -> Box<dyn PeerTrust> {
        let mut identities = state.certs.current().subscribe();
        // The roots may have changed during the handshake.
        identities.mark_changed();
        Box::new(Self { peer, identities })
    }
}

impl PeerTrust for InstanceTrust {
    fn is_trusted(&mut self) -> bool {
        if !self.identities.has_changed().unwrap_or(false) {
            return true;
        }
        let roots = self.identities.borrow_and_update().as_ref().map(|now| Arc::clone(now.roots()));
        roots.is_none_or(|roots| self.peer.is_trusted_by(roots))
    }

    fn wait_until_distrusted(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.peer.wait_until_distrusted(self.identities.clone()))
    }
}
