//! Forwards an outbound connection without mTLS, to a destination that has no sidecar.

use std::{net::SocketAddr, time::Duration};

use lictor_api::{error::chain, types::security::Rule};
use lictor_copy::bidirectional;
use lictor_sidecar_base::outcome::{Class, Outcome};
use lictor_sidecar_net::listener::prepare;
use lictor_sidecar_telemetry::access_log::Record;
use socket2::SockRef;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};

use super::Outbound;

/// Interval at which an idle connection to a destination outside the mesh checks that both of its
/// peers still exist.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(30);

impl Outbound {
    /// Fails if the mesh forbids destinations outside the mesh. `host` is the name that the client
    /// asked for, if it is known.
    pub(super) fn check_pass_through(
        &self,
        to: SocketAddr,
        host: Option<&str>,
    ) -> Result<(), Outcome> {
        let snapshot = self.cluster.state.snapshot.borrow();
        if !snapshot.proxy.as_ref().is_some_and(|proxy| proxy.mesh_destinations_only) {
            return Ok(());
        }
        let to = host.map_or_else(|| to.to_string(), |host| format!("{host:?} at {to}"));
        let reason = format_args!(
            "{to} is not a mesh service, and the mesh config entry forbids other destinations \
             (MeshDestinationsOnly)"
        );
        Err(Outcome::because(Class::Denied, reason))
    }

    /// Returns whether `to` is an address of the mesh that must not be reached without mTLS.
    pub(super) fn is_protected(&self, to: SocketAddr) -> bool {
        self.cluster.state.snapshot.borrow().protected_addresses.contains(&canonical(to))
    }

    /// Fails if `to`, which has no usable route, is a protected address of the mesh.
    pub(super) fn check_fallback(&self, to: SocketAddr) -> Result<(), Outcome> {
        if !self.is_protected(to) {
            return Ok(());
        }
        self.cluster.state.peer_names.report_refusal(canonical(to));
        let problem = format!("{to} belongs to the mesh, and this pod has no route to it");
        Err(Outcome::because(Class::Denied, Rule::PlaintextFallback.cite(&problem)))
    }

    /// Like [`Self::pass_through`], after [`Self::check_fallback`].
    pub(super) async fn fall_back(
        &self,
        application: &mut TcpStream,
        to: SocketAddr,
        early_data: &[u8],
        record: &mut Record,
    ) -> Outcome {
        let Err(refused) = self.check_fallback(to) else {
            return self.pass_through(application, to, early_data, record).await;
        };
        record.dst_addr = Some(to);
        // The servers then name the destination.
        record.set_plaintext(to);
        refused
    }

    /// Connects to `to`, and copies until both directions have ended. `early_data` holds the bytes
    /// that were already read from the application.
    pub(super) async fn pass_through(
        &self,
        application: &mut TcpStream,
        to: SocketAddr,
        early_data: &[u8],
        record: &mut Record,
    ) -> Outcome {
        record.dst_addr = Some(to);
        record.set_plaintext(to);
        if let Err(forbidden) = self.check_pass_through(to, None) {
            return forbidden;
        }
        let limit = self.cluster.limits.connect_timeout;
        let connecting = async {
            let mut destination = TcpStream::connect(to).await?;
            prepare(&destination)?;
            // With zero linger, dropping the socket after an error sends a reset instead of a clean
            // close.
            drop(destination.set_zero_linger());
            destination.write_all(early_data).await.map(|()| destination)
        };
        let mut destination = match timeout(limit, connecting).await {
            Ok(Ok(destination)) => destination,
            Ok(Err(error)) => return Outcome::because(Class::ConnectFailed, chain(&error)),
            Err(_) => {
                let reason = format_args!("no response within {limit:?}");
                return Outcome::because(Class::ConnectFailed, reason);
            }
        };
        *record.bytes.sent.get_mut() += early_data.len() as u64;
        let copied = tokio::select! {
            // Poll the copy first, so that the byte counts are current.
            biased;
            copied = bidirectional(application, &mut destination, &record.bytes, self.group) => {
                copied.map_err(Outcome::copy_failed)
            }
            // A connection that bypasses the mesh has no idle timeout. Its two peers decide when to
            // close it, as they would without a sidecar.
            never = wake_connection_periodically(record) => match never {},
            never = record.count_open_plaintext(&*self.cluster.state) => match never {},
        };
        if let Err(failed) = copied {
            return failed;
        }
        for ended in [&*application, &destination] {
            drop(SockRef::from(ended).set_linger(None));
        }
        Outcome::new(Class::Ok)
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Reports a connection's byte counts to the metrics, and wakes the connection's task every
/// [`LIVENESS_INTERVAL`] so that it can notice a dead peer.
async fn wake_connection_periodically(record: &Record) -> ! {
    loop {
        drop(record.track_until_idle(LIVENESS_INTERVAL).await);
    }
}
