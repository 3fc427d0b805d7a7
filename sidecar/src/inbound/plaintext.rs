//! Serves the inbound connections without mTLS of a transparent pod. The kernel redirects them to
//! one port (see [`lictor_redirect::rules`]). Only permissive mode forwards them to the
//! application. In strict mode, the port is closed unless the servers ask for reports of the
//! refused callers.
//!
//! These clients have no identity, so intentions do not apply to them. They reach only what they
//! would reach without the mesh, which excludes the ports that listen on loopback.

use std::{iter, net::SocketAddr, sync::Arc, time::Duration};

use lictor_copy::bidirectional;
use lictor_sidecar_authorization::policy::Source;
use lictor_sidecar_base::outcome::{Class, Outcome};
use lictor_sidecar_net::listener::{Accepted, original_destination, prepare_accepted, reset};
use lictor_sidecar_telemetry::access_log::Record;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};

use super::Inbound;
use crate::control::{snapshot::Snapshot, state::State};

const INTENTION_WAIT: Duration = Duration::from_secs(1);

/// Returns whether any service of the pod accepts or reports connections without mTLS.
pub(crate) fn needs_listener(state: &State) -> bool {
    iter::once(state).chain(state.others.iter().map(|other| &**other)).any(|state| {
        let snapshot = state.snapshot.borrow();
        let pod = snapshot.proxy.as_ref().and_then(|proxy| proxy.pod.as_ref());
        pod.is_some_and(|pod| pod.transparent && (pod.permissive || pod.reports_refusals))
    })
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
    /// A new intention moves a caller from plaintext to mTLS. The caller can get that update before
    /// this sidecar, and its working calls must not be denied in between.
    pub(super) async fn wait_for_new_intention(&self, source: Source<'_>) {
        let mut policy = self.state.policy.subscribe();
        let admitted = policy.wait_for(|policy| {
            policy.as_ref().is_some_and(|policy| policy.admit_requests(source).is_ok())
        });
        drop(timeout(INTENTION_WAIT, admitted).await);
    }

    /// Serves one connection that arrived without mTLS.
    pub(crate) async fn serve_plaintext(self: Arc<Self>, accepted: Accepted) {
        let Accepted { mut stream, peer, slot } = accepted;
        let mut record = self.open_log_record(peer);
        let Some(to) = original_destination(&stream) else {
            reset(stream);
            let reason = "this port accepts only connections that the kernel redirected";
            return record
                .close(&Outcome::because(Class::Unsupported, reason), &self.state.failures);
        };
        let owner = find_proxy_for_port(&self.state, to.port());
        if let Some(proxy) = owner.and_then(|it| it.snapshot.borrow().proxy.clone()) {
            record.service.clone_from(&proxy.service);
        }
        record.dst_addr = Some(to);
        record.set_plaintext(peer);
        let proxied = match slot {
            None => Err(Outcome::new(Class::TooMany)),
            Some(_slot) => tokio::select! {
                proxied = self.proxy_plaintext(&mut stream, to, owner, &record) => proxied,
                () = self.drain.cut.cancelled() => Err(Outcome::new(Class::Drained)),
            },
        };
        match proxied {
            Ok(()) => drop(stream),
            Err(_) => reset(stream),
        }
        let outcome = proxied.err().unwrap_or(Outcome::new(Class::Ok));
        Box::pin(record.close_plaintext(outcome, owner.unwrap_or(&self.state))).await;
    }

    async fn proxy_plaintext(
        &self,
        client: &mut TcpStream,
        to: SocketAddr,
        owner: Option<&State>,
        record: &Record,
    ) -> Result<(), Outcome> {
        let Some(owner) = owner.filter(|owner| is_permissive(&owner.snapshot.borrow())) else {
            let reason = format_args!("the service of port {} requires mTLS", to.port());
            return Err(Outcome::because(Class::Denied, reason));
        };
        let mut settings = owner.snapshot.subscribe();
        prepare_accepted(client).map_err(|error| Outcome::because(Class::Reset, error))?;
        let _counted = self.admit_connection(lictor_copy::Work::Transfer)?;
        let (mut application, _) =
            Box::pin(self.application.connect_at(to, record.src_addr.ip())).await?;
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
            never = record.count_open_plaintext(owner) => match never {},
        }?;
        drop(SockRef::from(&application).set_linger(None));
        Ok(())
    }
}
