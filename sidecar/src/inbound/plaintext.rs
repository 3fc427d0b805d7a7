//! Permissive mode: forwards inbound connections without mTLS to the application of a transparent
//! pod. The kernel redirects them to one port (see [`crate::redirect`]), which is open only while a
//! service of the pod is permissive.
//!
//! These clients have no identity, so intentions do not apply to them. They reach only what they
//! would reach without the mesh, which excludes the ports that listen on loopback.

use std::{iter, sync::Arc};

use lictor_copy::bidirectional;
use socket2::SockRef;
use tokio::net::TcpStream;

use super::Inbound;
use crate::{
    access_log::Record,
    control::{snapshot::Snapshot, state::State},
    net::listener::{Accepted, original_destination, prepare_accepted, reset},
    outcome::{Class, Outcome},
};

/// Returns whether any service of the pod accepts connections without mTLS.
pub(crate) fn has_permissive_service(state: &State) -> bool {
    let mut proxies = iter::once(state).chain(state.others.iter().map(|other| &**other));
    proxies.any(|proxy| is_permissive(&proxy.snapshot.borrow()))
}

fn is_permissive(snapshot: &Snapshot) -> bool {
    let pod = snapshot.proxy.as_ref().and_then(|proxy| proxy.pod.as_ref());
    pod.is_some_and(|pod| pod.transparent && pod.permissive)
}

/// Returns the proxy of the service that `port` belongs to. Returns `None` if that service's
/// configuration has not arrived yet.
fn find_proxy_for_port(first: &State, port: u16) -> Option<&State> {
    let proxy = first.snapshot.borrow().proxy.clone()?;
    if !proxy.pod.as_ref()?.foreign_ports.contains(&port.into()) {
        return Some(first);
    }
    first.others.iter().map(|other| &**other).find(|other| {
        other.snapshot.borrow().proxy.as_ref().is_some_and(|it| it.local_port == u32::from(port))
    })
}

impl Inbound {
    /// Serves one connection that arrived without mTLS.
    pub(crate) async fn serve_plaintext(self: Arc<Self>, accepted: Accepted) {
        let Accepted { mut stream, peer, slot } = accepted;
        let mut record = self.open_log_record(peer);
        let proxied = match slot {
            None => Err(Outcome::new(Class::TooMany)),
            Some(_) => tokio::select! {
                proxied = self.proxy_plaintext(&mut stream, &mut record) => proxied,
                () = self.drain.cut.cancelled() => Err(Outcome::new(Class::Drained)),
            },
        };
        if proxied.is_err() {
            reset(stream);
        }
        record.close(&proxied.err().unwrap_or(Outcome::new(Class::Ok)), &self.state.failures);
    }

    async fn proxy_plaintext(
        &self,
        client: &mut TcpStream,
        record: &mut Record,
    ) -> Result<(), Outcome> {
        let Some(to) = original_destination(client) else {
            let reason = "this port accepts only connections that the kernel redirected";
            return Err(Outcome::because(Class::Unsupported, reason));
        };
        let owner = find_proxy_for_port(&self.state, to.port());
        let Some(owner) = owner.filter(|owner| is_permissive(&owner.snapshot.borrow())) else {
            let reason = format_args!("the service of port {} requires mTLS", to.port());
            return Err(Outcome::because(Class::Denied, reason));
        };
        let mut settings = owner.snapshot.subscribe();
        prepare_accepted(client).map_err(|error| Outcome::because(Class::Reset, error))?;
        let _counted = self.admit_connection()?;
        let (mut application, _) =
            Box::pin(self.application.connect_at(to, record.src_addr.ip())).await?;
        record.dst_addr = Some(to);
        let becomes_strict = async { drop(settings.wait_for(|it| !is_permissive(it)).await) };
        tokio::select! {
            biased;
            () = becomes_strict => {
                Err(Outcome::because(Class::Revoked, "the service now requires mTLS"))
            }
            copied = bidirectional(client, &mut application, &record.bytes, self.group) => {
                copied.map_err(Outcome::copy_failed)
            }
            idle = record.track_until_idle(self.state.idle_timeout()) => Err(idle),
        }?;
        drop(SockRef::from(&application).set_linger(None));
        Ok(())
    }
}
