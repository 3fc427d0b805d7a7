//! The leader task that follows the primary's CA roots and renews this datacenter's intermediate.
//!
//! INVARIANT: only an administrator changes the trust domain of a datacenter that has a CA.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use lictor_api::{
    server::{PROTOCOL_VERSION, v1},
    types::{
        connect::BuiltinCaConfig,
        replication::{DatacenterRole, FollowCaPlan, FollowCaRequest},
    },
};
use lictor_cluster::primary::{ProbedServer, identity};
use lictor_core::{
    feature_level::SHARED_CA_LEVEL,
    state::{CertificateAuthority, State, Topic, WatchSet, replication::PrimaryCluster},
};
use lictor_runtime::backoff::Backoff;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{Secondary, error::ReplicationError};
use crate::ca::{
    MeshCa,
    holders::has_revoked_intermediate,
    intermediate::{self, IntermediateKey, PrimaryCa, Validity},
};

/// Maximum time that the primary holds a request for its roots.
pub const MAX_ROOTS_WAIT: Duration = Duration::from_secs(30);

/// Timeout of a call, in addition to its wait. The primary may have to ask Vault.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(100);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the task during one term.
struct CaFollower<'a> {
    secondary: &'a Secondary,
    authority: &'a MeshCa,
    initial: &'a BuiltinCaConfig,
    backoff: Backoff,
    /// The last intermediate that this task requested, and the time of its arrival.
    last_renewal: Option<(Validity, SystemTime)>,
}

impl Secondary {
    /// Creates this datacenter's CA with the settings `initial`, and keeps it current. Leaves a CA
    /// with its own root alone. Never returns.
    pub async fn replicate_ca(&self, authority: &MeshCa, initial: &BuiltinCaConfig) {
        let mut follower = CaFollower {
            secondary: self,
            authority,
            initial,
            backoff: Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL),
            last_renewal: None,
        };
        loop {
            self.wait_until_own_root_is(false).await;
            let _running = self.progress.ca.start();
            let follow = async {
                loop {
                    let interruption = self.interruption();
                    tokio::select! {
                        () = interruption => {}
                        () = self.wait_for_revocation() => {}
                        () = Box::pin(follower.follow_or_back_off()) => {}
                    }
                }
            };
            tokio::select! {
                () = self.wait_until_own_root_is(true) => {}
                () = follow => {}
            }
        }
    }

    /// Compares this datacenter's CA with that of the primary. Changes nothing.
    pub async fn plan_ca(&self) -> Result<FollowCaPlan, ReplicationError> {
        let (state, server) = (self.current_state().await?, self.connect().await?);
        let roots = self.fetch_roots(&server, v1::RootsRequest::default()).await?;
        let primary = primary_of(&server)?;
        Ok(FollowCaPlan {
            datacenter: self.server.peers().datacenter.clone(),
            primary_datacenter: primary.datacenter.clone(),
            trust_domain: state.ca.as_ref().map(|ca| ca.trust_domain()).unwrap_or_default(),
            primary_trust_domain: trust_domain(&roots),
            is_following: state.ca.is_some() && check_origin(&state, &primary, &roots).is_ok(),
        })
    }

    /// Replaces this datacenter's CA with an intermediate of the primary, if the reviewed plan is
    /// still current. The old roots are no longer trusted.
    pub async fn follow_ca(
        &self,
        authority: &MeshCa,
        initial: &BuiltinCaConfig,
        request: &FollowCaRequest,
    ) -> Result<(), ReplicationError> {
        self.server.wait_for_feature_level(SHARED_CA_LEVEL).await?;
        let (state, server) = (self.current_state().await?, self.connect().await?);
        let roots = self.fetch_roots(&server, v1::RootsRequest::default()).await?;
        let trust_domain = trust_domain(&roots);
        if trust_domain != request.primary_trust_domain {
            return Err(ReplicationError::OutdatedCaReview(trust_domain));
        }
        self.server.store_primary_acl_mode(&roots.acl_mode).await?;
        let intermediate = Some(self.fetch_intermediate(&server).await?);
        let fetched = PrimaryCa { primary: primary_of(&server)?, roots: &roots, intermediate };
        authority.store_primary_ca(state.ca.as_deref(), initial, fetched).await?;
        tracing::info!(target: "agent.server.replication.ca", trust_domain, "an administrator accepted the CA of the primary datacenter");
        Ok(())
    }

    /// Returns when a valid intermediate of this datacenter becomes revoked.
    async fn wait_for_revocation(&self) {
        for wanted in [false, true] {
            let reached = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::Roots);
                topics.add(Topic::RevokedHolders);
                (state.ca.as_ref().is_some_and(|ca| has_revoked_intermediate(state, ca)) == wanted)
                    .then_some(())
            });
            reached.await;
        }
    }

    async fn wait_until_own_root_is(&self, wanted: bool) {
        let reached = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Roots);
            (state.ca.as_ref().is_some_and(|ca| ca.primary.is_none()) == wanted).then_some(())
        });
        reached.await;
    }

    /// Adds the sender's identity to `request`.
    async fn fetch_roots(
        &self,
        server: &ProbedServer,
        request: v1::RootsRequest,
    ) -> Result<v1::RootsResponse, ReplicationError> {
        let wait = Duration::from_millis(request.wait_ms.into());
        let request = v1::RootsRequest {
            protocol_version: PROTOCOL_VERSION,
            secret_hash: self.token_hash().to_vec().into(),
            datacenter: self.server.peers().datacenter.clone(),
            ..request
        };
        self.call_ca(wait, server.get_roots(request)).await
    }

    async fn fetch_intermediate(
        &self,
        server: &ProbedServer,
    ) -> Result<(v1::IntermediateResponse, IntermediateKey), ReplicationError> {
        let (key, csr_pem) = IntermediateKey::generate()?;
        let request = v1::IntermediateRequest {
            protocol_version: PROTOCOL_VERSION,
            secret_hash: self.token_hash().to_vec().into(),
            datacenter: self.server.peers().datacenter.clone(),
            csr_pem,
        };
        Ok((self.call_ca(Duration::ZERO, server.sign_intermediate(request)).await?, key))
    }

    pub(super) async fn call_ca<T>(
        &self,
        wait: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, ReplicationError> {
        let response = timeout(wait + CALL_TIMEOUT, call).await;
        let response =
            response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time")));
        response.map_err(|status| match status.code() {
            Code::Unimplemented => ReplicationError::NoSharedCa,
            Code::Aborted => ReplicationError::PrimaryCa(status.message().to_owned()),
            _ => self.stream_error(&status),
        })
    }
}

impl CaFollower<'_> {
    async fn follow_or_back_off(&mut self) {
        let Err(error) = self.follow_one_server().await else {
            return self.secondary.pause(MIN_RETRY_INTERVAL).await;
        };
        if let Some(failure) = self.secondary.progress.ca.fail(&error) {
            tracing::warn!(target: "agent.server.replication.ca", error = failure.message, fix = failure.fix, "failed to follow the CA of the primary datacenter");
        }
        self.secondary.pause(self.backoff.next_pause()).await;
    }

    /// Follows the roots until the connection fails. Returns `Ok` if the next attempt should start
    /// at once.
    async fn follow_one_server(&mut self) -> Result<(), ReplicationError> {
        let secondary = self.secondary;
        let state = secondary.current_state().await?;
        // An administrator has detached the datacenter, or an older version has created it.
        if state.ca.is_none() && state.datacenter_role(true) == DatacenterRole::Independent {
            return Ok(self.authority.initialize_ca(self.initial).await?);
        }
        drop(state);
        secondary.server.wait_for_feature_level(SHARED_CA_LEVEL).await?;
        let server = secondary.connect().await?;
        let mut known_index = 0;
        loop {
            let ca = secondary.server.store().snapshot().ca.clone();
            let wait = self.time_until_renewal(ca.as_deref()).min(MAX_ROOTS_WAIT);
            let request = v1::RootsRequest {
                known_index,
                wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).saturating_add(1),
                in_use: ca.as_deref().and_then(intermediate::in_use),
                ..v1::RootsRequest::default()
            };
            let roots = match secondary.fetch_roots(&server, request).await {
                // A server that stops or loses its leader is no failure if another one responds.
                Err(ReplicationError::Connection(_)) if known_index != 0 => return Ok(()),
                roots => roots?,
            };
            self.apply(&server, &roots, secondary.current_state().await?).await?;
            known_index = roots.index;
            self.backoff.reset_delay();
            if secondary.progress.ca.confirm(roots.index, MAX_ROOTS_WAIT + CALL_TIMEOUT) {
                tracing::info!(target: "agent.server.replication.ca", "following the CA of the primary datacenter");
            }
        }
    }

    /// Stores the roots, together with a new intermediate if one is due.
    async fn apply(
        &mut self,
        server: &ProbedServer,
        roots: &v1::RootsResponse,
        state: Arc<State>,
    ) -> Result<(), ReplicationError> {
        let primary = primary_of(server)?;
        check_origin(&state, &primary, roots)?;
        // With an intermediate, these servers sign for the whole mesh, so its ACL mode goes first.
        self.secondary.server.store_primary_acl_mode(&roots.acl_mode).await?;
        let ca = state.ca.clone();
        drop(state);
        let (authority, initial, old) = (self.authority, self.initial, ca.as_deref());
        let store = |intermediate| {
            let fetched = PrimaryCa { primary: primary.clone(), roots, intermediate };
            authority.store_primary_ca(old, initial, fetched)
        };
        let active = old.and_then(CertificateAuthority::active_root);
        let is_rotated = active.is_none_or(|root| root.id != roots.active_root_id);
        if !is_rotated && !self.time_until_renewal(old).is_zero() {
            return Ok(store(None).await?);
        }
        let renewed = async {
            let intermediate = self.secondary.fetch_intermediate(server).await?;
            Ok::<_, ReplicationError>(store(Some(intermediate)).await?)
        };
        if let Err(error) = renewed.await {
            // The other datacenters already use the new root, so trust it without an intermediate.
            if old.is_some() {
                store(None).await?;
            }
            return Err(error);
        }
        let state = self.secondary.server.store().snapshot();
        self.last_renewal =
            state.ca.as_deref().and_then(Validity::of).map(|it| (it, SystemTime::now()));
        tracing::info!(target: "agent.server.replication.ca", root = roots.active_root_id, "the primary datacenter signed a new intermediate certificate");
        Ok(())
    }

    fn time_until_renewal(&self, ca: Option<&CertificateAuthority>) -> Duration {
        let ca = ca
            .filter(|it| !has_revoked_intermediate(&self.secondary.server.store().snapshot(), it));
        let Some(validity) = ca.and_then(Validity::of) else { return Duration::ZERO };
        let due = renewal_time(validity, self.last_renewal);
        due.duration_since(SystemTime::now()).unwrap_or_default()
    }
}

/// An intermediate that ends with its root may arrive past its midpoint. It gets half of its
/// remaining life, which prevents a renewal loop. A restored intermediate gets no such delay.
fn renewal_time(validity: Validity, last_renewal: Option<(Validity, SystemTime)>) -> SystemTime {
    let arrival = last_renewal.filter(|(renewed, _)| *renewed == validity);
    let start = arrival.map_or(validity.start, |(_, time)| time.max(validity.start));
    Validity { start, ..validity }.renewal_time()
}

/// Checks that the roots continue this datacenter's CA. They do if they have its trust domain, and
/// come from the cluster that signed its intermediate or that an administrator has accepted since.
fn check_origin(
    state: &State,
    primary: &PrimaryCluster,
    roots: &v1::RootsResponse,
) -> Result<(), ReplicationError> {
    let Some(ca) = &state.ca else { return Ok(()) };
    let is_known = [&ca.primary, &state.replication.primary].contains(&&Some(primary.clone()));
    if ca.primary.is_some() && is_known && ca.cluster_id == roots.trust_domain_id {
        return Ok(());
    }
    Err(ReplicationError::OtherCa(trust_domain(roots)))
}

fn primary_of(server: &ProbedServer) -> Result<PrimaryCluster, ReplicationError> {
    server.description.as_ref().map(identity).ok_or(ReplicationError::NoSharedCa)
}

fn trust_domain(roots: &v1::RootsResponse) -> String {
    format!("{}.consul", roots.trust_domain_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_intermediate_is_renewed_at_its_own_midpoint() {
        let hour = |n: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(n * 3600);
        let restored = Validity { start: hour(0), end: hour(100) };
        let newer = Validity { start: hour(50), end: hour(150) };
        let last_renewal = Some((newer, hour(120)));
        assert_eq!(renewal_time(restored, last_renewal), restored.renewal_time());
        assert!(renewal_time(newer, last_renewal) > hour(120));
    }
}
