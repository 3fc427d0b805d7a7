//! Names, counts and logs the connections of a pod that have no mTLS.
//!
//! INVARIANT: a lookup delays only the log line, never the connection.

use std::{
    convert::Infallible,
    future::pending,
    net::SocketAddr,
    sync::OnceLock,
    time::{Duration, Instant},
};

use lictor_api::{traffic::v1::AddressName, types::traffic::UNKNOWN_CALLER};
use tokio::time::sleep;

use super::Record;
use crate::{
    control::state::State,
    outcome::{Class, Outcome, Side},
    traffic::{Labels, OpenConnection},
};

/// A strict destination accepts a connection and then resets it. One that lasts this long is open.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct PlaintextCall {
    address: SocketAddr,
    /// Set by the lookup. `None` for a destination outside the mesh, or without a server.
    peer: OnceLock<Option<AddressName>>,
    counted: OnceLock<Option<OpenConnection>>,
}

impl Record {
    /// Marks the connection as one without mTLS to or from `peer`.
    pub(crate) fn set_plaintext(&mut self, peer: SocketAddr) {
        let port = if self.side == Side::Inbound { 0 } else { peer.port() };
        let address = SocketAddr::new(peer.ip().to_canonical(), port);
        let (peer, counted) = Default::default();
        self.plaintext = Some(Box::new(PlaintextCall { address, peer, counted }));
        self.is_pending_call = false;
    }

    pub(crate) fn is_plaintext(&self) -> bool {
        self.plaintext.is_some()
    }

    /// Counts a connection that stays open. Must run beside its copy.
    pub(crate) async fn count_open_plaintext(&self, state: &State) -> Infallible {
        sleep(ESTABLISHED_AFTER).await;
        // A connection that was opened during an outage of the servers is named afterwards.
        drop(state.delivery.subscribe().wait_for(|delivery| delivery.has_stream).await);
        Box::pin(self.find_peer(state)).await;
        self.count_plaintext(state, Class::Ok);
        pending().await
    }

    /// Like [`Self::close`], but names and counts the call. The socket must be closed first.
    pub(crate) async fn close_plaintext(mut self, mut outcome: Outcome, state: &State) {
        let ended = Instant::now();
        if state.delivery.borrow().has_stream {
            self.find_peer(state).await;
        }
        self.started += ended.elapsed();
        let was_open = self.plaintext.as_ref().is_some_and(|call| call.counted.get().is_some());
        let is_unanswered = !was_open
            && matches!(outcome.class, Class::Reset | Class::ConnectFailed)
            && self.bytes.get().1 == 0;
        if let Some(peer) = self.inferred_peer().filter(|it| is_unanswered && it.requires_mtls) {
            let reason = format_args!(
                "{} requires mTLS, and this pod has no route to it; check that an intention allows \
                 the call",
                peer.name
            );
            outcome = Outcome::because(Class::Denied, reason);
        }
        let result = if outcome.class.is_failure() { outcome.class } else { Class::Ok };
        self.count_plaintext(state, result);
        self.close(&outcome, &state.failures);
    }

    pub(super) fn inferred_peer(&self) -> Option<&AddressName> {
        self.plaintext.as_ref()?.peer.get()?.as_ref()
    }

    async fn find_peer(&self, state: &State) {
        let Some(call) = self.plaintext.as_ref().filter(|it| it.peer.get().is_none()) else {
            return;
        };
        let peer = state.peer_names.find(call.address).await.and_then(|found| match self.side {
            _ if !found.name.is_empty() => Some(found),
            Side::Inbound => Some(AddressName { name: UNKNOWN_CALLER.to_owned(), ..found }),
            Side::Outbound => None,
        });
        drop(call.peer.set(peer));
    }

    /// Only the first result counts.
    fn count_plaintext(&self, state: &State, result: Class) {
        let Some((call, peer)) = self.plaintext.as_ref().zip(self.inferred_peer()) else { return };
        let labels = Labels::plaintext(self.side == Side::Inbound, &peer.name);
        call.counted.get_or_init(|| state.traffic.count_connection(&labels, result));
    }
}
