//! Notifications to systemd, for units with `Type=notify`.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

pub use sd_notify::NotifyState;

/// Notifies systemd. Does nothing if systemd did not start this process.
pub fn notify(state: &NotifyState<'_>) {
    if let Err(error) = send(state) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// `sd_notify::notify` would take an abstract address for a path.
fn send(state: &NotifyState<'_>) -> io::Result<()> {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match socket.as_encoded_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(format!("{state}\n").as_bytes(), &address).map(drop)
}
