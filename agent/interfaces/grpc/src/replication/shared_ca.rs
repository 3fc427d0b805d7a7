//! The calls with which a secondary datacenter follows the primary's CA.

use std::{sync::Arc, time::Duration};

use lictor_api::{error::chain, query::Consistency, server::v1, spiffe::is_service_name};
use lictor_core::{
    acl::Access,
    state::{State, Topic, WatchSet},
};
use lictor_server::{
    ca::{CaError, MeshCa, intermediate::roots_response},
    replication::ca::MAX_ROOTS_WAIT,
};
use lictor_transport::listener::Caller;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{Replication, current_state, require_primary, require_server};
use crate::{ResponseFuture, forward::secret_hash};

impl Replication {
    pub(super) fn handle_get_roots(
        &self,
        request: Request<v1::RootsRequest>,
    ) -> ResponseFuture<'_, v1::RootsResponse> {
        Box::pin(async move {
            let caller = require_server(&self.agent, &request)?.clone();
            let v1::RootsRequest { secret_hash, datacenter, known_index, wait_ms, in_use, .. } =
                request.into_inner();
            let authority = self.authorize_secondary(&caller, &datacenter, &secret_hash).await?;
            if let Some(in_use) = in_use {
                authority.record_intermediate(&datacenter, in_use).await.map_err(ca_status)?;
            }
            let changed = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::Roots);
                (state.topic_index(&Topic::Roots) != known_index).then_some(())
            });
            let wait = Duration::from_millis(wait_ms.into()).min(MAX_ROOTS_WAIT);
            tokio::select! {
                _ = timeout(wait, changed) => {}
                () = self.agent.leaving.cancelled() => {}
                () = self.server.wait_for_leader_loss() => {}
            }
            authority.current_ca().await.map_err(ca_status)?;
            let state = current_state(&self.agent, &self.server, Consistency::Default).await?;
            let ca = state.ca.as_ref().ok_or_else(|| ca_status(CaError::NotInitialized))?;
            Ok(Response::new(v1::RootsResponse {
                acl_mode: self.agent.acl.mode().as_str().to_owned(),
                ..roots_response(ca, state.topic_index(&Topic::Roots))
            }))
        })
    }

    pub(super) fn handle_sign_intermediate(
        &self,
        request: Request<v1::IntermediateRequest>,
    ) -> ResponseFuture<'_, v1::IntermediateResponse> {
        Box::pin(async move {
            let caller = require_server(&self.agent, &request)?.clone();
            let v1::IntermediateRequest { secret_hash, datacenter, csr_pem, .. } =
                request.into_inner();
            let authority = self.authorize_secondary(&caller, &datacenter, &secret_hash).await?;
            let signed = authority.sign_intermediate(&datacenter, &csr_pem).await;
            Ok(Response::new(signed.map_err(ca_status)?))
        })
    }

    /// Checks that this datacenter is a primary with a CA, and that the caller is a server of
    /// `datacenter` with the replication token. Such a caller can create any token, so an
    /// intermediate gives it no new power.
    pub(super) async fn authorize_secondary(
        &self,
        caller: &Caller,
        datacenter: &str,
        token: &[u8],
    ) -> Result<&Arc<MeshCa>, Status> {
        let config = self.agent.config.load_full();
        if !caller.role.is_server_of(datacenter) || datacenter == config.datacenter {
            let message =
                format!("a server certificate of the secondary {datacenter:?} is required");
            return Err(Status::permission_denied(message));
        }
        let state = current_state(&self.agent, &self.server, Consistency::Default).await?;
        let holder = self.agent.acl.by_hash(&secret_hash(token)?);
        let holder = holder.map_err(|error| Status::permission_denied(error.to_string()))?;
        self.agent.audit_caller(&holder);
        if !holder.may(&Access::Acl { write: true }) {
            return Err(Status::permission_denied("the token lacks permission 'acl:write'"));
        }
        if !is_service_name(datacenter) {
            return Err(Status::invalid_argument("the datacenter name is invalid"));
        }
        require_primary(&self.agent, &state)?;
        let authority = self.agent.authority().filter(|_| config.connect.enabled);
        authority.ok_or_else(|| Status::aborted("set connect.enabled on the primary's servers"))
    }
}

/// ABORTED tells the secondary that the connection works, and that the CA has failed.
fn ca_status(error: CaError) -> Status {
    match error {
        CaError::Request(error) => Status::invalid_argument(error.to_string()),
        error => Status::aborted(chain(&error)),
    }
}
