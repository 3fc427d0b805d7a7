//! The listener of a terminating gateway or a mesh gateway, which routes by TLS server name.
//!
//! The sockets open once the gateway has its routes and its certificate, so a TCP health check of
//! the listener reports readiness. Open connections survive a change of the addresses.

mod dispatch;
mod next_hop;
mod passthrough;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use lictor_api::mesh::v1::{self, reported_problem::Code};
use lictor_sidecar_base::drain::Drain;
use lictor_sidecar_net::{
    listener::{Accepted, accept},
    tls::{certs::Identity, expiry::ALWAYS},
};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use self::dispatch::Dispatcher;
use super::sockets::Sockets;
use crate::{
    config::Limits,
    control::{
        problems::problem,
        snapshot::Snapshot,
        state::{GatewayStatus, State},
    },
};

/// Pause between attempts to bind a busy port.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct SniGateway {
    dispatcher: Arc<Dispatcher>,
    identities: watch::Receiver<Option<Arc<Identity>>>,
    sockets: Sockets,
    replaced: CancellationToken,
    /// The problem with the configured addresses. It is logged once.
    address_error: Option<String>,
}

impl SniGateway {
    pub(crate) fn new(
        state: &Arc<State>,
        limits: &Limits,
        drain: &Drain,
        terminates_tls: bool,
    ) -> Self {
        Self {
            dispatcher: Arc::new(Dispatcher::new(state, limits, drain, terminates_tls)),
            identities: state.certs.current().subscribe(),
            sockets: Sockets::default(),
            replaced: state.replaced.clone(),
            address_error: None,
        }
    }

    pub(crate) fn terminates_tls(&self) -> bool {
        self.dispatcher.terminates_tls()
    }

    /// Returns when [`Self::reconcile`] is due although the configuration has not changed.
    pub(crate) async fn wait_until_outdated(&mut self) {
        let has_bind_error = self.sockets.first_error().is_some();
        tokio::select! {
            _ = self.identities.changed() => {}
            () = sleep(BIND_RETRY_INTERVAL), if has_bind_error => {}
        }
    }

    /// Leaves the ports to a new process. The open connections keep following the configuration.
    pub(crate) fn release_ports(&mut self) {
        self.sockets = Sockets::default();
    }

    /// Applies the routes, and opens and closes sockets.
    pub(crate) async fn reconcile(
        &mut self,
        settings: &v1::SniListener,
        snapshot: &Snapshot,
    ) -> GatewayStatus {
        self.dispatcher.update(snapshot);
        let (addresses, error) = match parse_addresses(settings) {
            Ok(addresses) => (addresses, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        if error.is_some() && error != self.address_error {
            tracing::error!(listener = "gateway", error = error.as_deref(), "cannot listen");
        }
        self.address_error = error;
        self.sockets.close_all_except(&addresses).await;
        let has_certificate = self.identities.borrow_and_update().is_some();
        if has_certificate && !self.replaced.is_cancelled() {
            addresses.into_iter().for_each(|address| self.listen(address));
        }
        let error = self.address_error.as_ref().or(self.sockets.first_error()).cloned();
        let problems = error.iter().map(|it| (ALWAYS, problem(Code::ListenerClosed, it))).collect();
        let listener_error =
            error.or_else(|| (!has_certificate).then(|| "waiting for a certificate".to_owned()));
        GatewayStatus { problems, listener_error, ..GatewayStatus::default() }
    }

    fn listen(&mut self, address: SocketAddr) {
        let shared = &self.dispatcher;
        self.sockets.listen(address, |socket| {
            let dispatcher = Arc::clone(shared);
            let serve = move |accepted: Accepted| Arc::clone(&dispatcher).serve(accepted);
            accept(socket, &shared.slots, &shared.drain.public, &shared.drain.connections, serve)
        });
    }
}

fn parse_addresses(settings: &v1::SniListener) -> Result<Vec<SocketAddr>, String> {
    if settings.addresses.is_empty() {
        let error = "the gateway has no listen address; register it with a port, and check \
                     envoy_gateway_no_default_bind in its registration and in proxy-defaults";
        return Err(error.to_owned());
    }
    let parse = |address: &String| {
        let invalid = |_| format!("{address:?} is not a valid listen address");
        address.parse::<SocketAddr>().map_err(invalid)
    };
    settings.addresses.iter().map(parse).collect()
}
