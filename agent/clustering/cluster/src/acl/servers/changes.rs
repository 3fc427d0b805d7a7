//! Follows the changes of the cluster's ACL mode, of its listed mesh gateways and of the cached
//! tokens, with one waiting call.
//!
//! An outage extends every cached token, whatever its age. The cache must therefore learn of a
//! deletion while the servers run, even if nobody uses the token then.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use lictor_api::{
    default_policy::AclMode,
    server::{
        ACL_CHANGE_WAIT, PROTOCOL_VERSION,
        v1::{self, forward_client::ForwardClient},
    },
    types::security::SecuritySettings,
};
use lictor_core::state::acl::SecretHash;
use lictor_runtime::{Backoff, files::write_atomically};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Status;

use super::{Servers, TokenEntry};
use crate::forward::is_broken;

/// The file in the data directory with the name of the cluster's ACL mode.
const MODE_FILE: &str = "cluster-acl-mode";
/// Minimum time between two calls, each of which lists all cached tokens.
const MIN_CALL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time for a server's response, in addition to its wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_REFRESHES: usize = 16;

/// The cluster's ACL mode as the servers last reported it. It is saved, so that it also applies
/// after a restart during an outage.
pub(super) struct ClusterMode {
    current: ArcSwap<AclMode>,
    path: Option<PathBuf>,
}

impl ClusterMode {
    /// An unreadable file counts as the strictest mode, until a server responds.
    pub(super) fn load(data_dir: Option<&Path>) -> Self {
        let path = data_dir.map(|directory| directory.join(MODE_FILE));
        let mode = match path.as_ref().map(fs::read_to_string) {
            None => AclMode::Disabled,
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => AclMode::Disabled,
            Some(read) => {
                read.ok().and_then(|text| AclMode::from_name(text.trim())).unwrap_or(AclMode::Deny)
            }
        };
        Self { current: ArcSwap::from_pointee(mode), path }
    }

    pub(super) fn get(&self) -> AclMode {
        **self.current.load()
    }

    async fn set(&self, mode: AclMode) {
        self.current.store(Arc::new(mode));
        let Some(path) = self.path.clone() else { return };
        let write = move || write_atomically(&path, format!("{}\n", mode.as_str()).as_bytes());
        if let Err(error) = spawn_blocking(write).await.map_err(io::Error::other).flatten() {
            tracing::warn!(target: "agent", %error, "failed to save the cluster's ACL mode");
        }
    }
}

impl Servers {
    /// Never returns.
    pub(in crate::acl) async fn follow_changes(&self) {
        let mut backoff = Backoff::new(MIN_CALL_INTERVAL, MAX_RETRY_INTERVAL);
        let mut known_servers = self.forwarder.servers().changes();
        loop {
            let next_call = Instant::now() + MIN_CALL_INTERVAL;
            let cached = self.valid_tokens();
            let outdated = async {
                self.added.notified().await;
                sleep_until(next_call).await;
            };
            let response = tokio::select! {
                response = Box::pin(self.await_change(&cached)) => response,
                () = outdated => continue,
            };
            match response {
                Ok(None) => {}
                Ok(Some(change)) => {
                    backoff.reset_delay();
                    Box::pin(self.apply(change, &cached)).await;
                    sleep_until(next_call).await;
                }
                Err(status) => {
                    tracing::debug!(error = status.message(), "failed to follow ACL changes");
                    tokio::select! {
                        () = sleep(backoff.next_pause()) => {}
                        Ok(()) = known_servers.changed() => {}
                    }
                }
            }
        }
    }

    /// Returns the cached tokens that an outage would extend, with their versions.
    fn valid_tokens(&self) -> Vec<(SecretHash, u64, Arc<TokenEntry>)> {
        let valid = |(hash, entry): (&SecretHash, &Arc<TokenEntry>)| {
            let version = entry.resolution.load().as_ref()?.known.as_ref().ok()?.version;
            Some((*hash, version, entry.clone()))
        };
        self.entries().iter().filter_map(valid).collect()
    }

    /// Returns `None` if the call must move to another connection.
    async fn await_change(
        &self,
        cached: &[(SecretHash, u64, Arc<TokenEntry>)],
    ) -> Result<Option<v1::AclChangeResponse>, Status> {
        let tokens = cached.iter().map(|(hash, version, _)| v1::CachedToken {
            secret_hash: Bytes::copy_from_slice(hash),
            version: *version,
        });
        let request = v1::AclChangeRequest {
            protocol_version: PROTOCOL_VERSION,
            acl_mode: self.cluster_mode.get().as_str().to_owned(),
            tokens: tokens.collect(),
            mesh_gateways: self.security.load_full().map(|known| v1::MeshGatewayNames {
                names: known.mesh_gateways.iter().cloned().collect(),
            }),
        };
        let datacenter = self.forwarder.datacenter();
        let connected = self.forwarder.connect(datacenter).await;
        let (address, connection) =
            connected.map_err(|error| Status::unavailable(error.to_string()))?;
        let (replaced, mut client) = (connection.replaced(), ForwardClient::new(connection));
        let response = tokio::select! {
            response = timeout(ACL_CHANGE_WAIT + RESPONSE_TIMEOUT, client.await_acl_change(request)) => response,
            () = replaced => return Ok(None),
        };
        match response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time"))) {
            Ok(change) => Ok(Some(change.into_inner())),
            // A server of 0.5.0 lacks this call, but serves all others.
            Err(status) if status.code() == tonic::Code::Unimplemented => Err(status),
            Err(status) => {
                self.forwarder.report_failure(datacenter, address);
                if is_broken(status.code()) {
                    self.forwarder.connections().forget(address);
                }
                Err(status)
            }
        }
    }

    async fn apply(
        &self,
        change: v1::AclChangeResponse,
        cached: &[(SecretHash, u64, Arc<TokenEntry>)],
    ) {
        let mode = AclMode::from_name(&change.acl_mode).unwrap_or(AclMode::Deny);
        self.security.store(change.mesh_gateways.map(|listed| {
            let mesh_gateways = listed.names.into_iter().collect();
            Arc::new(SecuritySettings { mesh_gateways, ..SecuritySettings::default() })
        }));
        let before = self.mode();
        if mode != self.cluster_mode.get() {
            self.cluster_mode.set(mode).await;
        }
        let positions = match self.mode() == before {
            true => Vec::from_iter(change.changed.iter().map(|position| *position as usize)),
            false => {
                tracing::warn!(target: "agent", mode = self.mode().as_str(), "the servers have changed this agent's ACL mode");
                Vec::from_iter(0..cached.len())
            }
        };
        let refresh = |position: usize| async move {
            if let Some((hash, _, entry)) = cached.get(position) {
                let _guard = entry.fetch_lock.lock().await;
                self.resolve(hash, entry).await;
            }
        };
        stream::iter(positions).for_each_concurrent(MAX_CONCURRENT_REFRESHES, refresh).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn mode_survives_a_restart_and_a_damaged_file_denies() {
        let directory = tempfile::tempdir().unwrap();
        let load = || ClusterMode::load(Some(directory.path()));
        assert_eq!(load().get(), AclMode::Disabled);
        for mode in [AclMode::Deny, AclMode::Allow, AclMode::Disabled] {
            load().set(mode).await;
            assert_eq!(load().get(), mode);
        }
        for damaged in [&b""[..], b"alow", b"\xff"] {
            fs::write(directory.path().join(MODE_FILE), damaged).unwrap();
            assert_eq!(load().get(), AclMode::Deny);
        }
    }
}
