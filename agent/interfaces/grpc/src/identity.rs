//! Authenticates callers of the mesh service and decides which service they may act for.
//!
//! A caller with a Kubernetes token is the pod that the token is bound to. Its service is the one
//! that the operator registered for that pod. Any other caller, such as a sidecar on a VM, gets the
//! requested service if its ACL token allows that. Servers that run in Kubernetes accept only
//! Kubernetes tokens here, not ACL tokens.

use std::{
    borrow::Cow,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use lictor_api::{
    mesh::{ACL_TOKEN, AUTHORIZATION},
    types::acl::ANONYMOUS_SECRET,
};
use lictor_auth::kubernetes::{Identity, KubernetesError, Pod};
use lictor_cluster::acl::{self, Credential};
use lictor_core::{
    acl::{Access, Caller},
    state::{
        State, Topic, WatchSet,
        acl::{SecretHash, StoredToken},
    },
};
use lictor_http::Peer;
use lictor_mesh::security::{check_certificate, links::grants_server_certificate};
use lictor_node::Agent;
use lictor_runtime::log_throttle::LogThrottle;
use lictor_server::{ca::CaError, rebuild::StartupCheck};
use lictor_telemetry::audit::{self, ActorKind};
use tonic::{Request, Status, metadata::MetadataMap};

use super::registration::PodRegistrations;

/// Maximum time that a call waits for the caller's registration to appear in the catalog.
pub(super) const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(8);

/// The authenticated caller of a mesh service.
#[derive(Debug, Clone)]
pub(super) enum Requester {
    /// A pod, authenticated by a Kubernetes TokenReview.
    Pod { identity: Identity, pod: Pod },
    /// A caller with an ACL token, an anonymous caller, or a client of the Unix socket.
    Other(Credential, Caller),
}

impl Requester {
    /// Returns the ACL token, if the caller has one. Fails if it has just been deleted.
    pub(super) fn token(&self, agent: &Agent) -> Result<Option<Arc<StoredToken>>, Status> {
        let Self::Other(credential, _) = self else { return Ok(None) };
        agent
            .acl
            .require_token(&agent.store.snapshot(), credential)
            .map_err(|it| Status::permission_denied(it.to_string()))
    }

    pub(super) fn pod(&self) -> Option<&Pod> {
        match self {
            Self::Pod { pod, .. } => Some(pod),
            Self::Other(..) => None,
        }
    }
}

/// Authenticates the caller. `peer` is the local client, or `None` if another agent forwarded the
/// call.
///
/// # Errors
/// UNAUTHENTICATED if a required token is missing or invalid. UNAVAILABLE if Kubernetes cannot
/// review the token right now, or if this server's data may be older than a pod's configuration.
pub(super) async fn identify(
    agent: &Agent,
    metadata: &MetadataMap,
    peer: Option<Peer>,
) -> Result<Requester, Status> {
    if peer == Some(Peer::Unix) {
        agent.audit_caller(&acl::local());
        return Ok(Requester::Other(Credential::Verified, acl::local()));
    }
    let Some(kubernetes) = &agent.kubernetes else {
        return identify_by_acl_token(agent, metadata, peer).await;
    };
    let token = metadata
        .get(AUTHORIZATION)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .map(|(_, token)| token.trim());
    let token = match token {
        Some(token) => token,
        None if kubernetes.servers_run_in_cluster() => {
            return Err(Status::unauthenticated("a Kubernetes token is required"));
        }
        None => return identify_by_acl_token(agent, metadata, peer).await,
    };
    match kubernetes.identify(token, peer.and_then(Peer::ip)).await.inspect(audit_pod) {
        Ok(identity) => match identity.pod.clone() {
            Some(pod) => match agent.wait_for_startup_check(StartupCheck::Done).await {
                Ok(()) => Ok(Requester::Pod { identity, pod }),
                Err(error) => Err(Status::unavailable(error.to_string())),
            },
            None => Err(Status::unauthenticated("the token is not bound to a pod")),
        },
        Err(KubernetesError::Refused(refusal)) => Err(Status::unauthenticated(refusal.to_string())),
        Err(error) => {
            static THROTTLE: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);
            if let Some(count) = THROTTLE.add("review", Instant::now()) {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, count, "failed to review token");
            }
            Err(Status::unavailable("the token cannot be reviewed right now"))
        }
    }
}

fn audit_pod(Identity { namespace, service_account, pod }: &Identity) {
    audit::note(|record| {
        record.actor.kind = ActorKind::Pod;
        record.actor.subject =
            format!("system:serviceaccount:{namespace}:{service_account}").into();
        record.actor.description = pod.as_ref().map_or("", |it| &it.name).into();
    });
}

/// The service for which a caller may get a certificate.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AuthorizedService {
    pub(super) name: String,
    /// Whether the caller is a terminating gateway, and has the name only through a link.
    pub(super) is_linked: bool,
}

/// Returns the service for which `requester` may get a certificate. For a pod, this can differ from
/// the `requested` service.
///
/// # Errors
/// PERMISSION_DENIED if the token does not allow the service. UNAVAILABLE if the pod is not
/// registered yet.
pub(super) async fn authorized_service(
    agent: &Agent,
    requester: &Requester,
    requested: &str,
) -> Result<AuthorizedService, Status> {
    match requester {
        Requester::Other(_, caller) => {
            let is_linked = !caller.may(&Access::Leaf { service: requested })
                && grants_server_certificate(&agent.store.snapshot(), caller, requested);
            if !is_linked {
                authorize_certificate(agent, requester, requested)?;
            }
            Ok(AuthorizedService { name: requested.to_owned(), is_linked })
        }
        Requester::Pod { identity, pod } => {
            let service = wait_for_registration(agent, identity, pod, |owner, state| {
                let name = owner.service_name(state, requested)?;
                let is_linked = name != requested && owner.serves_link(state, requested);
                let name = if is_linked { requested.to_owned() } else { name };
                Some(AuthorizedService { name, is_linked })
            });
            service.await
        }
    }
}

/// Waits until `find` returns a catalog registration of the pod. Also logs each service instance
/// that has the pod's UID but is ignored because its other fields do not match the pod.
///
/// # Errors
/// UNAVAILABLE if the pod is not registered within [`REGISTRATION_TIMEOUT`], or a rebuild takes
/// longer.
pub(super) async fn wait_for_registration<T>(
    agent: &Agent,
    identity: &Identity,
    pod: &Pod,
    find: impl Fn(PodRegistrations<'_>, &State) -> Option<T>,
) -> Result<T, Status> {
    let owner = PodRegistrations::new(identity, pod);
    let found = agent.store.wait_for(|state: &State, topics: &mut WatchSet| {
        topics.add(Topic::Services);
        topics.add(Topic::Claims);
        find(owner, state).filter(|_| !owner.awaits_rebuild(state, topics))
    });
    let found = tokio::time::timeout(REGISTRATION_TIMEOUT, found).await;
    for (row, differs) in owner.mismatches(&agent.store.snapshot()) {
        tracing::warn!(node = %row.node.name, instance = %row.service.id, pod = %pod.name,
            differs, "ignoring an instance that has the pod's UID but does not match the pod");
    }
    found.map_err(|_| match owner.awaits_rebuild(&agent.store.snapshot(), &mut WatchSet::default()) {
        true => Status::unavailable(
            "the servers wait for the operator to rebuild their state; if this persists, run lictor \
             doctor",
        ),
        false => not_registered_status(identity, pod),
    })
}

/// Returns the status for a pod that the operator has not registered yet, or has deregistered.
pub(super) fn not_registered_status(identity: &Identity, pod: &Pod) -> Status {
    Status::unavailable(format!(
        "pod {}/{} is not registered; if this persists, check the pod's Events",
        identity.namespace, pod.name
    ))
}

/// Checks that `requester` may act for `service` under the current tokens and policies.
///
/// Returns the caller whose permissions filter the catalog, or `None` for a pod, which sees the
/// whole catalog. Pods are not checked here, because their service comes from their registration.
///
/// # Errors
/// PERMISSION_DENIED if the token is no longer valid or does not allow the service.
pub(super) fn authorize(
    agent: &Agent,
    requester: &Requester,
    service: &str,
) -> Result<Option<Caller>, Status> {
    let Requester::Other(credential, caller) = requester else { return Ok(None) };
    let denied = |error: &dyn std::error::Error| Status::permission_denied(error.to_string());
    let caller = agent.acl.revalidate(credential, caller).map_err(|error| denied(&error))?;
    caller.authorize(&Access::Leaf { service }).map_err(|error| denied(&error))?;
    refuse_revoked(agent, credential)?;
    Ok(Some(caller))
}

/// Like [`authorize`], and also applies the security rules. A stream needs only [`authorize`], so
/// that a proxy with a valid certificate still gets new intentions.
pub(super) fn authorize_certificate(
    agent: &Agent,
    requester: &Requester,
    service: &str,
) -> Result<(), Status> {
    let Some(caller) = authorize(agent, requester, service)? else { return Ok(()) };
    let violations = check_certificate(&agent.store.snapshot(), &caller, service);
    lictor_node::violations::refuse(violations)
        .map_err(|it| Status::permission_denied(it.to_string()))
}

/// Authenticates the caller by the ACL token in the request metadata.
async fn identify_by_acl_token(
    agent: &Agent,
    metadata: &MetadataMap,
    peer: Option<Peer>,
) -> Result<Requester, Status> {
    let caller = agent.acl.caller(presented_secret(metadata, peer).as_deref()).await;
    let (credential, caller) = caller.map_err(|error| match error {
        // A rejection would delete the proxy's saved state.
        acl::AclError::NoPrimary { .. } => Status::unavailable(error.to_string()),
        _ => Status::unauthenticated(error.to_string()),
    })?;
    agent.audit_caller(&caller);
    refuse_revoked(agent, &credential)?;
    Ok(Requester::Other(credential, caller))
}

fn refuse_revoked(agent: &Agent, credential: &Credential) -> Result<(), Status> {
    let state = agent.store.snapshot();
    match agent
        .acl
        .token(&state, credential)
        .is_some_and(|it| state.holders.is_revoked(it.holder_id()))
    {
        true => Err(Status::permission_denied(CaError::Revoked.to_string())),
        false => Ok(()),
    }
}

pub(super) fn token_hash<T>(agent: &Agent, request: &Request<T>) -> SecretHash {
    agent.acl.token_hash(
        presented_secret(request.metadata(), request.extensions().get().copied()).as_deref(),
    )
}

pub(super) fn presented_secret(metadata: &MetadataMap, peer: Option<Peer>) -> Option<Cow<'_, str>> {
    let presented = metadata.get(ACL_TOKEN).filter(|token| !token.is_empty());
    // Decode lossily, so that a malformed token is rejected instead of treated as missing.
    let presented = presented.map(|token| String::from_utf8_lossy(token.as_encoded_bytes()));
    // Treat a forwarded call without a token as anonymous. This agent's default token applies only
    // to its local clients, and the forwarding agent has already added its own default token if it
    // has one.
    presented.or(peer.is_none().then_some(ANONYMOUS_SECRET.into()))
}
