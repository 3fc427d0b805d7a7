//! Records relayed `Watch` streams, and gives them to proxies that start without servers.

use std::time::Instant;

use futures_util::StreamExt as _;
use lictor_api::mesh::{
    ACL_TOKEN, AUTHORIZATION, CLUSTER_ID,
    saved::{FORBIDDEN, IDENTITY_SLOT, KEPT, SAVED_STATE_KEY, SERVER_WAIT},
    v1::{
        KeepRequest, KeepResponse, SavedState, WatchRequest, WatchResponse, recovery_server,
        watch_request::Subject,
    },
};
use lictor_cluster::{
    acl::{AclError, Credential},
    message::PLAINTEXT_HEADER,
};
use lictor_config::runtime::DownPolicy;
use lictor_core::acl::Access;
use tonic::{
    Code, Request, Response, Status,
    metadata::{MetadataMap, MetadataValue},
};

use super::Relay;
use crate::{
    ResponseFuture, ResponseStream,
    recordings::{Owner, ProxyName, Recorded},
    subject,
    withdrawal::is_withdrawal,
};

impl Relay {
    /// `credentials` must be those of the forwarded request.
    pub(crate) fn owner(
        &self,
        credentials: &MetadataMap,
        request: &WatchRequest,
    ) -> Result<Owner, Status> {
        let proxy = match (
            subject::local_proxy(&self.agent, request.subject.as_ref())?,
            &request.subject,
        ) {
            (Some((id, service)), _) => ProxyName { id: Some(id), service },
            (None, Some(Subject::Service(service))) => {
                ProxyName { id: None, service: service.clone() }
            }
            (None, _) => return Err(subject::SubjectError::Missing.into()),
        };
        Ok(Owner {
            proxy,
            token: self.agent.acl.token_hash(secret(credentials)),
            upstreams: request.upstreams.clone(),
        })
    }

    /// A pod's bearer token is no proof that this agent could check later.
    pub(super) fn may_save(&self, credentials: &MetadataMap) -> bool {
        !self.denies_without_servers()
            && !credentials.contains_key(AUTHORIZATION)
            && secret(credentials).is_some()
    }

    /// A recording holds private keys. A client agent does not know `security.allow_plaintext`, so it
    /// never exchanges them over a plaintext connection.
    pub(crate) fn may_record(&self, credentials: &MetadataMap) -> bool {
        self.may_save(credentials) && !credentials.contains_key(PLAINTEXT_HEADER)
    }

    fn denies_without_servers(&self) -> bool {
        self.agent.acl.is_enabled() && self.agent.config.load().acl.down_policy == DownPolicy::Deny
    }

    /// Caches the token, which the proxy's next start needs for its lookups.
    pub(crate) async fn accept_stream(&self, owner: &Owner) {
        self.recordings.prune(Instant::now());
        drop(Box::pin(self.agent.acl.refresh(&Credential::Token(owner.token))).await);
    }

    pub(crate) fn forget_if_rejected(&self, owner: &Owner, status: &Status) {
        if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) {
            self.recordings.remove(owner);
        }
    }

    /// A deregistered proxy can still run, so it must learn that its access was withdrawn.
    pub(crate) async fn find_withdrawal(&self, credentials: &MetadataMap) -> Option<Status> {
        self.agent.acl.is_enabled().then_some(())?;
        let request =
            Request::from_parts(credentials.clone(), <_>::default(), WatchRequest::default());
        let call = Box::pin(async { self.client().await?.watch(request).await });
        tokio::time::timeout(SERVER_WAIT, call).await.ok()?.err().filter(is_withdrawal)
    }

    /// Reports an invalid token instead of a missing registration, which that token cannot create.
    pub(super) async fn prefer_token_error(
        &self,
        credentials: &MetadataMap,
        status: Status,
    ) -> Status {
        if let Some(withdrawal) = self.find_withdrawal(credentials).await {
            return withdrawal;
        }
        match Box::pin(self.agent.acl.caller(secret(credentials))).await {
            Err(error @ AclError::NotFound) => Status::unauthenticated(error.to_string()),
            _ => status,
        }
    }

    /// Checks the token against the agent's cache, without a request to the servers.
    pub(crate) fn authorize_replay(&self, owner: &Owner) -> Result<(), Status> {
        let reason = match self.agent.acl.cached(&owner.token) {
            Some(Err(AclError::NoServers)) | None => return Ok(()),
            Some(Err(error)) => error.to_string(),
            Some(Ok(caller)) => {
                match caller.authorize(&Access::Leaf { service: &owner.proxy.service }) {
                    Ok(()) => return Ok(()),
                    Err(error) => error.to_string(),
                }
            }
        };
        self.recordings.remove(owner);
        Err(Status::permission_denied(reason))
    }

    /// Without an owner, the stream is only forwarded.
    pub(super) fn record(
        &self,
        owner: Option<Owner>,
        response: Response<ResponseStream<WatchResponse>>,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> Response<ResponseStream<WatchResponse>> {
        let (cluster_id, updates) =
            (response.metadata().get(CLUSTER_ID).cloned(), response.into_inner());
        let updates = updates.take_until(end);
        let mut metadata = MetadataMap::new();
        if let Some(id) = &cluster_id {
            metadata.insert(CLUSTER_ID, id.clone());
        }
        metadata.insert(
            SAVED_STATE_KEY,
            MetadataValue::from_static(if owner.is_some() { KEPT } else { FORBIDDEN }),
        );
        let Some(owner) = owner else {
            return Response::from_parts(metadata, updates.boxed(), <_>::default());
        };
        let cluster_id =
            cluster_id.as_ref().and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned();
        let earlier = self.recordings.find(&owner, |it| {
            (it.cluster_id == cluster_id).then(|| (it.config.clone(), it.certificates.clone()))
        });
        let (config, certificates) = earlier.flatten().unwrap_or_default();
        let known_index = config.as_ref().map_or(0, |it| it.index);
        let recorded = Recorded { config, certificates, cluster_id, ..Recorded::default() };
        let (relay, recorder) = (self.clone(), self.recordings.start(owner.clone(), recorded));
        let updates = updates.inspect(move |update| match update {
            Ok(update) => {
                recorder.recorded().config.get_or_insert_default().apply(update);
                // A running proxy rejects an older snapshot, but a new one accepts it.
                match update.snapshot && update.index < known_index {
                    true => relay.recordings.remove(&owner),
                    false => recorder.publish(),
                }
            }
            Err(status) => relay.forget_if_rejected(&owner, status),
        });
        Response::from_parts(metadata, updates.boxed(), <_>::default())
    }

    fn recording_owner(
        &self,
        credentials: &MetadataMap,
        request: &WatchRequest,
    ) -> Result<Owner, Status> {
        if !self.may_save(credentials) {
            return Err(Status::permission_denied("the agent's acl.down_policy forbids it"));
        }
        if !self.may_record(credentials) {
            return Err(Status::not_found("this agent keeps state only over TLS or loopback"));
        }
        self.owner(credentials, request)
    }

    fn handle_keep(&self, request: Request<KeepRequest>) -> Result<KeepResponse, Status> {
        let (credentials, _, KeepRequest { watch, certificates }) =
            self.prepare_forwarded_request(request).into_parts();
        let owner = self.recording_owner(&credentials, &watch.unwrap_or_default())?;
        self.recordings.for_each(&owner, |recorded| {
            recorded
                .certificates
                .extend(certificates.iter().map(|it| (it.slot.clone(), it.clone())));
            let config = recorded.config.as_ref();
            recorded
                .certificates
                .retain(|slot, _| config.is_some_and(|it| it.uses_certificate(slot)));
        });
        self.recordings
            .find(&owner, |_| KeepResponse {})
            .ok_or_else(|| Status::unavailable("the stream is not recorded yet"))
    }

    fn handle_load(&self, request: Request<WatchRequest>) -> Result<SavedState, Status> {
        let request = self.prepare_forwarded_request(request);
        let owner = self.recording_owner(request.metadata(), request.get_ref())?;
        self.authorize_replay(&owner)?;
        let saved = self.recordings.find(&owner, |it| {
            let config =
                it.config.as_ref().filter(|_| it.certificates.contains_key(IDENTITY_SLOT))?;
            let certificates = it
                .certificates
                .values()
                .filter(|it| config.uses_certificate(&it.slot))
                .cloned()
                .collect();
            Some(SavedState {
                config: config.encode(),
                certificates,
                cluster_id: it.cluster_id.clone(),
                ..<_>::default()
            })
        });
        saved.flatten().ok_or_else(|| Status::not_found("this agent has no state of the proxy"))
    }
}

fn secret(credentials: &MetadataMap) -> Option<&str> {
    credentials.get(ACL_TOKEN)?.to_str().ok()
}

impl recovery_server::Recovery for Relay {
    fn keep<'a: 'b, 'b>(
        &'a self,
        request: Request<KeepRequest>,
    ) -> ResponseFuture<'b, KeepResponse> {
        Box::pin(std::future::ready(self.handle_keep(request).map(Response::new)))
    }

    fn load<'a: 'b, 'b>(
        &'a self,
        request: Request<WatchRequest>,
    ) -> ResponseFuture<'b, SavedState> {
        Box::pin(std::future::ready(self.handle_load(request).map(Response::new)))
    }
}
