//! The two methods that an acceptor serves. Only a secret of the peering authenticates a caller.

use std::{sync::Arc, time::Duration};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use bytes::Bytes;
use futures_util::{
    StreamExt as _, future,
    stream::{self, BoxStream},
};
use lictor_api::{Secret, query::Consistency, types::peering::RemoteCluster};
use lictor_core::{fsm::PeeringCommand, state::peering::StoredPeering};
use lictor_server::ServerError;
use prost::Message as _;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    Peers, command, new_uuid,
    session::{Incoming, OUTGOING_QUEUE, Session},
    token::check_remote,
    wire::{Envelope, Open, Payload, SecretRequest, SecretResponse},
};

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

type Messages<T> = BoxStream<'static, Result<T, Status>>;

impl Peers {
    /// Uses up a token, and returns the encoded response with the stream secret.
    pub async fn exchange_secret(&self, request: Bytes) -> Result<Vec<u8>, Status> {
        let request = SecretRequest::decode(request).map_err(|_| malformed())?;
        let establishment = Secret::new(request.establishment_secret);
        let is_valid = |row: &StoredPeering| is_secret(&row.secrets.establishment, &establishment);
        let id = self.authenticate(&request.peer_id, is_valid).await?.id.clone();
        let stream_secret = new_uuid();
        let stream = Secret::new(stream_secret.clone());
        self.apply(PeeringCommand::ExchangeSecret { id, establishment, stream }).await?;
        Ok(SecretResponse { stream_secret }.encode_to_vec())
    }

    /// Starts a dialer's stream, and returns the encoded messages for the dialer.
    pub async fn accept_stream(
        &self,
        messages: Messages<Bytes>,
    ) -> Result<Messages<Vec<u8>>, Status> {
        // COMPAT: after this code, a dialer tries the next server at once.
        let not_leader = || Status::failed_precondition("this server is not the leader");
        let term = self.streams.term().ok_or_else(not_leader)?;
        let mut incoming: Incoming =
            messages.map(|it| Envelope::decode(it?).map_err(|_| malformed())).boxed();
        let first = timeout(OPEN_TIMEOUT, incoming.next()).await.ok().flatten().transpose()?;
        let Some(Payload::Open(open)) = first.and_then(|it| it.payload) else {
            return Err(Status::invalid_argument("the first message must open the stream"));
        };
        let peering = self.admit(open).await?;
        let guard = self.streams.open(&peering.id, &peering.secrets.stream);
        let guard =
            guard.ok_or_else(|| Status::already_exists("the peering has another stream"))?;
        let (outgoing, sent) = mpsc::channel(OUTGOING_QUEUE);
        let (end, ended) = oneshot::channel();
        let session = Session { peers: self.clone(), peering, guard, outgoing };
        let until = term.shutdown().clone();
        term.spawn_transient("peering.stream", async move {
            let status = match until.run_until_cancelled(Box::pin(session.run(incoming))).await {
                Some(Some(problem)) => {
                    Status::aborted(format!("the acceptor reports: {}", problem.detail))
                }
                Some(None) => Status::aborted("the acceptor has ended the stream"),
                None => not_leader(),
            };
            end.send(status).ok();
        });
        let status = stream::once(ended).filter_map(|it| future::ready(it.ok().map(Err)));
        Ok(ReceiverStream::new(sent).map(|it| Ok(it.encode_to_vec())).chain(status).boxed())
    }

    /// Returns the peering of `open`, with the dialer's secret as its stream secret.
    async fn admit(&self, open: Open) -> Result<Arc<StoredPeering>, Status> {
        let secret = Secret::new(open.stream_secret);
        let is_current = |row: &StoredPeering| is_secret(&row.secrets.stream, &secret);
        let is_valid =
            |row: &StoredPeering| is_current(row) || is_secret(&row.secrets.next_stream, &secret);
        let row = self.authenticate(&open.peer_id, is_valid).await?;
        let remote = open.remote.unwrap_or_default();
        let remote = RemoteCluster { partition: remote.partition, datacenter: remote.datacenter };
        check_remote(&remote).map_err(Status::invalid_argument)?;
        if is_current(&row) && row.remote == remote {
            return Ok(row);
        }
        let id = row.id.clone();
        self.apply(PeeringCommand::Accept { id, secret: secret.clone(), remote }).await?;
        self.authenticate(&open.peer_id, is_current).await
    }

    async fn authenticate(
        &self,
        id: &str,
        has_secret: impl Fn(&StoredPeering) -> bool,
    ) -> Result<Arc<StoredPeering>, Status> {
        self.check_enabled().map_err(|_| Status::unavailable("peering is disabled"))?;
        self.server.barrier(Consistency::Default).await.map_err(|it| unavailable(&it))?;
        let state = self.server.store().snapshot();
        // A dialer's stored secret is valid only at its acceptor.
        let row = state.peerings.with_id(id).filter(|it| it.acceptor.is_none() && has_secret(it));
        row.cloned().ok_or_else(denied)
    }

    async fn apply(&self, change: PeeringCommand) -> Result<(), Status> {
        let is_applied = self.server.propose(command(change)).await;
        is_applied.map_err(|it| unavailable(&it))?.then_some(()).ok_or_else(denied)
    }
}

fn is_secret(stored: &Secret, given: &Secret) -> bool {
    let (stored, given) = (stored.expose().as_bytes(), given.expose().as_bytes());
    !stored.is_empty() && verify_slices_are_equal(stored, given).is_ok()
}

fn denied() -> Status {
    Status::permission_denied("the peering does not exist, or the secret is not valid")
}

fn malformed() -> Status {
    Status::invalid_argument("a message is malformed")
}

fn unavailable(error: &ServerError) -> Status {
    Status::unavailable(error.to_string())
}
