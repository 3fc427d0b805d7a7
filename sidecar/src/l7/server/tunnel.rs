//! Copies the bytes of a connection that has switched to WebSocket.

use std::time::Duration;

use bytes::Bytes;
use lictor_copy::{Group, bidirectional};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::socket::ClientStream;
use crate::{
    access_log::Record,
    l7::transport::{InstanceSocket, Socket},
    outcome::{Class, Outcome},
};

/// Copies until both directions have ended. Each socket comes with the bytes that were already read
/// from it.
pub(super) async fn copy_websocket(
    (client, from_client): (ClientStream<'_>, Bytes),
    (destination, from_destination): (Socket, Bytes),
    record: &Record,
    group: Group,
    idle_timeout: Duration,
) -> Result<(), Outcome> {
    let copying = async {
        match (client, destination) {
            (ClientStream::Mesh(client), Socket::Application(mut application)) => {
                send_early_bytes(&mut *client, &from_destination).await?;
                send_early_bytes(&mut application, &from_client).await?;
                // With zero linger, dropping the socket after an error sends a reset.
                drop(application.set_zero_linger());
                let copied = bidirectional(client, &mut application, &record.bytes, group).await;
                copied.map_err(Outcome::copy_failed)?;
                drop(socket2::SockRef::from(&application).set_linger(None));
                Ok(())
            }
            (ClientStream::Application(client), Socket::Instance(instance)) => {
                let InstanceSocket { mut stream, mut peer, identities } = *instance;
                send_early_bytes(&mut *client, &from_destination).await?;
                send_early_bytes(&mut stream, &from_client).await?;
                tokio::select! {
                    biased;
                    () = peer.wait_until_distrusted(identities) => {
                        Err(Outcome::because(Class::Revoked, "the peer's root CA was removed"))
                    }
                    copied = bidirectional(client, &mut stream, &record.bytes, group) => {
                        copied.map_err(Outcome::copy_failed)
                    }
                }
            }
            _ => Err(Outcome::because(Class::Unsupported, "both sockets are on the same side")),
        }
    };
    tokio::select! {
        biased;
        copied = copying => copied,
        idle = record.track_until_idle(idle_timeout) => Err(idle),
    }
}

async fn send_early_bytes(
    socket: &mut (dyn AsyncWrite + Unpin + Send),
    bytes: &[u8],
) -> Result<(), Outcome> {
    socket.write_all(bytes).await.map_err(Outcome::copy_failed)?;
    socket.flush().await.map_err(Outcome::copy_failed)
}
