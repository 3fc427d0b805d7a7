//! Records the tokens and datacenters that hold certificates, so that they can be revoked.

use std::time::Duration;

use lictor_api::{holder::HolderId, names::ANY};
use lictor_core::{
    feature_level::HOLDERS_LEVEL,
    fsm::HolderCommand,
    state::{
        CertificateAuthority, State,
        acl::StoredToken,
        catalog::fold,
        holder::{Holder, HolderKind},
        holders::SERVICE_SHARE,
    },
};
use lictor_runtime::clock::unix_now;
use x509_parser::parse_x509_certificate;

use super::{CaError, MeshCa, limiter::Priority, roots, sign::ServiceGrant};

const RECORD_INTERVAL: Duration = Duration::from_secs(30);
/// Covers the difference between clocks, and saves writes for short certificates.
pub(crate) const EXPIRY_MARGIN_SECS: u64 = 3600;

/// Refuses a revoked token, and a new holder for which the table has no room.
pub(super) fn admit(
    state: &State,
    grant: ServiceGrant<'_>,
    priority: Priority,
) -> Result<(), CaError> {
    let token = grant.token.map(StoredToken::holder_id);
    if token.is_some_and(|id| state.holders.is_revoked(id)) {
        return Err(CaError::Revoked);
    }
    if state.holders.has_room(token, grant.service) {
        return Ok(());
    }
    // A pod needs its row only when it ends, so a running one may renew.
    let is_new_pod = grant.pod.is_some() && matches!(priority, Priority::Urgent);
    let ended_pods = state
        .catalog
        .revoked_pods_of_service(&fold(&grant.service.into()))
        .map_or(0, |it| it.len());
    match token.is_some() || is_new_pod && ended_pods >= SERVICE_SHARE {
        true => Err(CaError::TableFull(grant.service.to_owned())),
        false => Ok(()),
    }
}

pub(super) fn certificate_id(der: &[u8]) -> Option<HolderId> {
    Some(HolderId::of_certificate(parse_x509_certificate(der).ok()?.1.raw_serial()))
}

pub(super) fn intermediate_ids(ca: &CertificateAuthority) -> impl Iterator<Item = HolderId> {
    let chain = ca.active_root().into_iter().flat_map(|it| &it.intermediate_certs);
    chain.filter_map(|pem| certificate_id(&roots::parse_pem_certificate(pem).ok()?))
}

pub(crate) fn has_revoked_intermediate(state: &State, ca: &CertificateAuthority) -> bool {
    let revoked = &state.holders.revoked().intermediates;
    !revoked.is_empty() && intermediate_ids(ca).any(|id| revoked.contains_key(&id))
}

pub(crate) fn of_intermediate(datacenter: &str, pem: &str) -> Result<Holder, CaError> {
    let der = roots::parse_pem_certificate(pem)?;
    let (_, parsed) = parse_x509_certificate(&der).map_err(|_| CaError::BadRoot)?;
    let kind = HolderKind::Intermediate {
        datacenter: datacenter.to_owned(),
        subject_der: parsed.subject().as_raw().to_vec().into(),
    };
    let until = parsed.validity().not_after.timestamp().unsigned_abs() + EXPIRY_MARGIN_SECS;
    Ok(Holder::new(HolderId::of_certificate(parsed.raw_serial()), kind, until).for_service(ANY))
}

/// Returns whether this datacenter has authorized `token` since the last restore.
pub fn is_confirmed(state: &State, token: &StoredToken) -> bool {
    state.holders.get(token.holder_id()).is_some_and(|row| row.confirmed_at > state.reset_at())
}

impl MeshCa {
    /// Makes the token's row cover a certificate that expires at `not_after`.
    pub(super) async fn record_token(
        &self,
        token: &StoredToken,
        service: &str,
        not_after: u64,
    ) -> Result<(), CaError> {
        let (state, id) = (self.server.store().snapshot(), token.holder_id());
        let is_covered = state.holders.get(id).is_some_and(|it| {
            it.holder.covers(service) && it.holder.until >= not_after + EXPIRY_MARGIN_SECS / 2
        });
        if state.holders.is_revoked(id) {
            return Err(CaError::Revoked);
        } else if is_covered && is_confirmed(&state, token)
            || state.cluster.feature_level < HOLDERS_LEVEL
        {
            return Ok(());
        }
        if !state.holders.has_room(Some(id), service) {
            return Err(CaError::TableFull(service.to_owned()));
        }
        // A row that is recorded late must also cover the certificates before it.
        let expiry = match state.ca.as_ref().filter(|_| not_after == 0) {
            Some(ca) => ca.latest_leaf_expiry(unix_now()),
            None => not_after,
        };
        drop(state);
        let holder = Holder::of_token(token, expiry + EXPIRY_MARGIN_SECS).for_service(service);
        let is_valid = self.server.propose(HolderCommand::Record(holder).into()).await?;
        is_valid.then_some(()).ok_or(CaError::Revoked)
    }

    pub(super) async fn record_signed_intermediate(
        &self,
        datacenter: &str,
        pem: &str,
    ) -> Result<(), CaError> {
        if self.server.store().snapshot().cluster.feature_level >= HOLDERS_LEVEL {
            self.server
                .propose(HolderCommand::Record(of_intermediate(datacenter, pem)?).into())
                .await?;
        }
        Ok(())
    }

    /// Records the tokens of connected proxies after an upgrade or a restore. Never returns.
    pub(super) async fn record_connected_tokens(&self) {
        let reset_at = || self.server.store().snapshot().reset_at();
        loop {
            // After a restore, a stream can stay open until its token's change has replicated.
            let earlier = reset_at();
            tokio::time::sleep(RECORD_INTERVAL).await;
            for (token, service) in self.token_streams.all() {
                if earlier == reset_at()
                    && let Err(error) = self.record_token(&token, &service, 0).await
                {
                    tracing::debug!(service, %error, "the token of a proxy is not recorded");
                }
            }
        }
    }
}
