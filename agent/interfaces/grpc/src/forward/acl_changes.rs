//! Tells a client agent when the ACL mode, the listed mesh gateways or one of its cached tokens change.

use futures_util::{StreamExt as _, stream};
use lictor_api::{
    default_policy::AclMode,
    query::Consistency,
    server::{ACL_CHANGE_WAIT, v1},
};
use lictor_core::state::{State, Topic, WatchSet, acl::SecretHash};
use lictor_node::Agent;
use tokio::time::sleep;
use tonic::Status;

use super::secret_hash;

/// The size of a client agent's cache.
const MAX_TOKENS: usize = 4096;
const MAX_CONCURRENT_LOADS: usize = 64;

pub(super) async fn wait(
    agent: &Agent,
    request: v1::AclChangeRequest,
) -> Result<v1::AclChangeResponse, Status> {
    let server = agent.server().ok_or_else(|| Status::unavailable("no server"))?;
    if request.tokens.len() > MAX_TOKENS {
        return Err(Status::invalid_argument(format!("more than {MAX_TOKENS} tokens")));
    }
    let decode = |token: &v1::CachedToken| Ok((secret_hash(&token.secret_hash)?, token.version));
    let tokens: Vec<(SecretHash, u64)> =
        request.tokens.iter().map(decode).collect::<Result<_, Status>>()?;
    // An outdated server would report a new token as deleted, and miss a deletion.
    let fresh = server.barrier(Consistency::Default).await;
    fresh.map_err(|error| Status::failed_precondition(error.to_string()))?;
    if agent.secondary().is_some() {
        let load = |(hash, _): (SecretHash, u64)| async move {
            agent.acl.load_global_token(&hash).await;
        };
        stream::iter(tokens.clone()).for_each_concurrent(MAX_CONCURRENT_LOADS, load).await;
    }
    let known_mode = AclMode::from_name(&request.acl_mode);
    let change = agent.store.wait_for(|state: &State, topics: &mut WatchSet| {
        topics.add(Topic::Replication);
        let mut changed = Vec::new();
        for (position, (hash, version)) in (0..).zip(&tokens) {
            agent.acl.watch(state, hash, topics);
            changed.extend((agent.acl.version(state, hash) != Some(*version)).then_some(position));
        }
        let is_current = known_mode == Some(agent.acl.mode())
            && request.mesh_gateways == Some(mesh_gateways(state));
        (!changed.is_empty() || !is_current).then_some(changed)
    });
    let changed = tokio::select! {
        changed = change => changed,
        () = sleep(ACL_CHANGE_WAIT) => Vec::new(),
        () = agent.leaving.cancelled() => {
            return Err(Status::failed_precondition("this server is leaving"));
        }
        () = server.wait_for_leader_loss() => {
            return Err(Status::failed_precondition("this server has lost contact with the leader"));
        }
    };
    Ok(v1::AclChangeResponse {
        acl_mode: agent.acl.mode().as_str().to_owned(),
        changed,
        mesh_gateways: Some(agent.store.read(mesh_gateways)),
    })
}

fn mesh_gateways(state: &State) -> v1::MeshGatewayNames {
    v1::MeshGatewayNames { names: state.cluster.security.mesh_gateways.iter().cloned().collect() }
}
