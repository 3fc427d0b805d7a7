//! Chooses the cluster that an agent uses when its gossip pool contains servers of several
//! clusters.
//!
//! Data written to one cluster is invisible in another. An agent therefore stays with its cluster,
//! even across restarts, and waits while that cluster's servers are down. It switches in only two
//! cases:
//!
//! - A new cluster appears while none of its own servers is alive, for example after all servers
//!   were lost and replaced.
//! - Another cluster was running alongside its own, and its own servers have left the pool.
//!
//! A restarted agent can hear of another cluster before it hears of its own, so it first waits for
//! its own servers.

use std::{collections::BTreeSet, io, path::PathBuf, time::Duration};

use lictor_api::contract::TAG_CLUSTER;
use lictor_membership::{Member, MemberStatus};
use lictor_runtime::files::{create_private_directory, write_atomically};
use tokio::{task::spawn_blocking, time::Instant};
use uuid::Uuid;

/// How long a restarted agent waits for its own servers after it has first seen only other ones.
/// Joining and gossip take far less.
const OWN_SERVERS_WAIT: Duration = Duration::from_secs(3);
/// The extension of the file that lists the foreign clusters, one ID per line.
const FOREIGN_EXTENSION: &str = "foreign";

/// Tracks which cluster this agent sends its requests to when the gossip pool contains servers of
/// several clusters.
#[derive(Debug, Default)]
pub(super) struct ClusterSelector {
    /// The ID of the chosen cluster. Empty until a server advertises a cluster ID.
    id: String,
    /// IDs of other clusters that were alive at the same time as the chosen cluster.
    foreign: BTreeSet<String>,
    /// Whether this agent has already logged that only servers of other clusters are alive.
    is_waiting: bool,
    /// Whether a server of the chosen cluster has been in the pool since this agent started.
    has_seen_own: bool,
    /// When the agent may switch although it has seen no server of its own.
    patience_ends: Option<Instant>,
    /// Whether the last update has waited for that time.
    is_patient: bool,
    /// The file that stores the ID as one line of text.
    file: Option<PathBuf>,
}

impl ClusterSelector {
    /// Loads the cluster ID from `file`. An unreadable file is ignored, because the ID can be
    /// learned from the pool again.
    pub(super) async fn open(file: Option<PathBuf>) -> Self {
        let mut id = String::new();
        if let Some(path) = &file {
            match tokio::fs::read_to_string(path).await {
                Ok(text) => match Uuid::parse_str(text.trim()) {
                    Ok(stored) => id = stored.to_string(),
                    Err(_) => {
                        tracing::warn!(target: "agent", path = %path.display(), "ignoring the stored cluster ID because it is not a UUID");
                    }
                },
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(target: "agent", path = %path.display(), %error, "failed to read the stored cluster ID");
                }
            }
        }
        let mut foreign = BTreeSet::new();
        if let Some(path) = file.as_ref().map(|path| path.with_extension(FOREIGN_EXTENSION)) {
            let text = tokio::fs::read_to_string(path).await.unwrap_or_default();
            foreign.extend(text.lines().map(str::to_owned));
        }
        Self { id, foreign, file, ..Self::default() }
    }

    /// Returns when [`Self::update`] must run again, even if the pool does not change.
    pub(super) fn next_update(&self) -> Option<Instant> {
        self.patience_ends.filter(|_| self.is_patient)
    }

    /// Returns the cluster ID, or an empty string if none is known.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Chooses the cluster again from the members of the LAN pool, and writes the cluster IDs to
    /// disk if they changed.
    pub(super) async fn update(&mut self, lan: &[Member]) {
        let known = self.foreign.clone();
        if let Some(id) = self.next_cluster_id(lan) {
            if !self.id.is_empty() {
                tracing::warn!(target: "agent", before = self.id, cluster = id, "this agent's servers are gone; switching to another cluster");
            }
            (self.id, self.has_seen_own) = (id, true);
            self.record_other_clusters(&live_clusters(lan));
            store(self.file.clone(), format!("{}\n", self.id)).await;
        }
        if self.foreign != known {
            let file = self.file.as_ref().map(|path| path.with_extension(FOREIGN_EXTENSION));
            store(file, self.foreign.iter().flat_map(|id| [id.as_str(), "\n"]).collect()).await;
        }
    }

    /// Returns the cluster to switch to, if any. Prefers the cluster with the most live servers.
    fn next_cluster_id(&mut self, lan: &[Member]) -> Option<String> {
        let servers = || lan.iter().filter(|member| member.is_server());
        let alive = live_clusters(lan);
        self.is_patient = false;
        self.has_seen_own |= servers().any(|server| server.tag(TAG_CLUSTER) == self.id);
        if self.has_seen_own {
            self.foreign.retain(|id| servers().any(|server| server.tag(TAG_CLUSTER) == id));
        } else if !self.id.is_empty() && !alive.is_empty() {
            let now = Instant::now();
            self.is_patient = now < *self.patience_ends.get_or_insert(now + OWN_SERVERS_WAIT);
            if self.is_patient {
                return None;
            }
        }
        if alive.contains(&&*self.id) {
            self.record_other_clusters(&alive);
            return None;
        }
        // A server that has just started advertises no cluster ID yet, so it may belong to this
        // agent's cluster.
        let may_return = servers().any(|server| {
            ["", &self.id].contains(&server.tag(TAG_CLUSTER))
                && matches!(server.status, MemberStatus::Alive | MemberStatus::Failed)
        });
        let eligible = alive.iter().filter(|id| !may_return || !self.foreign.contains(**id));
        let chosen = eligible.max_by_key(|id| alive.iter().filter(|other| other == id).count());
        if chosen.is_none() && !alive.is_empty() && !std::mem::replace(&mut self.is_waiting, true) {
            tracing::error!(target: "agent", cluster = self.id, "no server of this agent's cluster is alive; ignoring the servers of another cluster in the pool; if the old servers will not return, remove them with force-leave");
        }
        chosen.map(|id| (*id).to_owned())
    }

    /// Records the other clusters that are currently alive.
    fn record_other_clusters(&mut self, alive: &[&str]) {
        self.foreign.extend(alive.iter().map(|id| (*id).to_owned()));
        self.foreign.remove(&self.id);
        self.is_waiting = false;
    }
}

async fn store(file: Option<PathBuf>, text: String) {
    let Some(path) = file else { return };
    let written = spawn_blocking(move || {
        path.parent().map_or(Ok(()), create_private_directory)?;
        write_atomically(&path, text.as_bytes())
    });
    if let Err(error) = written.await.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(target: "agent", %error, "failed to store the cluster ID");
    }
}

/// Returns the cluster ID of each live server that advertises one.
fn live_clusters(lan: &[Member]) -> Vec<&str> {
    let alive = lan.iter().filter(|member| member.is_server() && member.is_alive());
    alive.map(|server| server.tag(TAG_CLUSTER)).filter(|id| !id.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use MemberStatus::{Alive, Failed, Left};

    use super::{super::servers::tests::server, *};

    /// Feeds each member list to `cluster` in turn, and returns the chosen ID after each.
    async fn chosen_cluster_ids(
        cluster: &mut ClusterSelector,
        pools: &[&[(&str, MemberStatus)]],
    ) -> Vec<String> {
        let mut ids = Vec::new();
        for pool in pools {
            let members: Vec<_> =
                pool.iter().map(|(id, status)| server("s", id, *status)).collect();
            cluster.update(&members).await;
            ids.push(cluster.id().to_owned());
        }
        ids
    }

    #[tokio::test]
    async fn switches_to_coexisting_cluster_only_after_own_servers_leave() {
        let pools: [&[_]; 5] = [
            &[("x", Alive)],
            &[("y", Alive), ("y", Alive), ("x", Alive)],
            &[("y", Alive), ("x", Failed)],
            &[("y", Alive), ("", Alive)],
            &[("y", Alive), ("x", Left)],
        ];
        assert_eq!(
            chosen_cluster_ids(&mut ClusterSelector::default(), &pools).await,
            ["x", "x", "x", "x", "y"]
        );
    }

    #[tokio::test]
    async fn switches_to_cluster_bootstrapped_after_own_failed() {
        let pools: [&[_]; 3] =
            [&[("x", Alive)], &[("x", Failed), ("", Alive)], &[("x", Failed), ("y", Alive)]];
        assert_eq!(
            chosen_cluster_ids(&mut ClusterSelector::default(), &pools).await,
            ["x", "x", "y"]
        );
    }

    #[tokio::test]
    async fn picks_larger_cluster_and_keeps_it_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let open = || ClusterSelector::open(Some(dir.path().join("serf/cluster")));
        let x = &*Uuid::from_u128(1).to_string();
        let x_larger = [(x, Alive), (x, Alive), ("y", Alive)];
        assert_eq!(
            chosen_cluster_ids(&mut open().await, &[&x_larger, &[(x, Failed), ("y", Alive)]]).await,
            [x, x]
        );
        let y_larger = [(x, Alive), ("y", Alive), ("y", Alive)];
        assert_eq!(chosen_cluster_ids(&mut open().await, &[&[], &y_larger]).await, [x, x]);
    }

    #[tokio::test(start_paused = true)]
    async fn restarted_agent_waits_for_its_own_servers() {
        let dir = tempfile::tempdir().unwrap();
        let open = || ClusterSelector::open(Some(dir.path().join("cluster")));
        let x = &*Uuid::from_u128(1).to_string();
        let (both, foreign) = ([(x, Alive), ("y", Alive)], [("y", Alive)]);
        chosen_cluster_ids(&mut open().await, &[&[(x, Alive)], &both]).await;
        let with_failed = [(x, Failed), ("y", Alive)];
        assert_eq!(chosen_cluster_ids(&mut open().await, &[&foreign, &with_failed]).await, [x, x]);

        let mut replaced = open().await;
        assert_eq!(chosen_cluster_ids(&mut replaced, &[&[("z", Alive)]]).await, [x]);
        tokio::time::sleep_until(replaced.next_update().unwrap()).await;
        assert_eq!(chosen_cluster_ids(&mut replaced, &[&[("z", Alive)]]).await, ["z"]);
    }

    #[tokio::test]
    async fn ignores_invalid_stored_cluster_id() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster");
        std::fs::write(&path, "half an ID\0\0\n").unwrap();
        assert_eq!(ClusterSelector::open(Some(path)).await.id(), "");
    }
}
