//! The certificate that a server presents to the dialers of its peerings.
//!
//! It comes from the mesh CA even if `tls.grpc` has files, because a dialer trusts only those roots.

use std::sync::Arc;

use lictor_api::types::peering::peering_server_name;
use lictor_config::RuntimeConfig;
use lictor_core::state::{State, Topic, WatchSet};
use tokio::time::sleep;

use super::{ISSUE_RETRY_INTERVAL, ListenerTls, MeshCa};

impl ListenerTls {
    /// Issues the certificate once this cluster has generated a token. Replaces it when it is due
    /// for renewal, or when a reload changes the TLS versions or cipher suites. Never returns.
    pub async fn serve_peering_certificate(&self, authority: &MeshCa, config: &RuntimeConfig) {
        let store = authority.server.store();
        let mut settings = self.settings.subscribe();
        loop {
            let name = store.wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::Peerings);
                state.peerings.list().find(|it| it.acceptor.is_none())?;
                topics.add(Topic::Roots);
                Some(peering_server_name(&config.datacenter, &state.ca.as_ref()?.trust_domain()))
            });
            let issued = authority.issue_listener_certificate(&[name.await]).await;
            let offer = settings.borrow().grpc_offer.clone();
            let installed = issued.map_err(|error| error.to_string()).and_then(|certificate| {
                let tls = certificate.server_config(None, &offer);
                self.peering.store(Some(Arc::new(tls.map_err(|error| error.to_string())?)));
                Ok(certificate)
            });
            match installed {
                Ok(certificate) => {
                    let other_offer = async {
                        // `self` owns the sender, so the channel cannot close.
                        drop(settings.wait_for(|now| now.grpc_offer != offer).await);
                    };
                    tokio::select! {
                        () = authority.wait_until_renewal_is_due(&certificate) => {}
                        () = other_offer => {}
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to issue the peering certificate, retrying");
                    sleep(ISSUE_RETRY_INTERVAL).await;
                }
            }
        }
    }
}
