//! Proves that Consul cannot commit, and that its remaining server has every acknowledged write.
//!
//! A server counts as stopped only if its RPC port refuses connections. A silent server could still
//! belong to a quorum elsewhere.

use std::{
    io::ErrorKind,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use futures_util::future::join_all;
use lictor_api::{GoDuration, client::Client};
use serde::Deserialize;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::status::{AgentStatus, RaftStats};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
const NOT_LAST_LEADER: &str = "The server at -consul-addr may not be the last leader. It lost its quorum before its followers were seen to stop.";

pub(super) struct Leader {
    /// Allows stale reads, which need no quorum.
    pub(super) client: Client,
    consistent: Client,
    pub(super) followers: Vec<String>,
    term: String,
    election_timeout: Duration,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Server>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    node: String,
    address: SocketAddr,
    leader: bool,
    voter: bool,
}

struct Observation {
    /// Each voter, and the result of a connection attempt.
    voters: Vec<(Server, Result<(), ErrorKind>)>,
    probed_at: Instant,
    /// Read after the attempts.
    raft: RaftStats,
}

impl Observation {
    async fn read(client: &Client) -> anyhow::Result<Self> {
        let response = client.get("/v1/operator/raft/configuration", &[]).await?.success()?;
        let Configuration { servers } = serde_json::from_slice(&response.body)?;
        let probe = async |server: Server| {
            let attempt = timeout(PROBE_TIMEOUT, TcpStream::connect(server.address)).await;
            (
                server,
                attempt.map_or(Err(ErrorKind::TimedOut), |it| {
                    it.map(drop).map_err(|error| error.kind())
                }),
            )
        };
        let voters = join_all(servers.into_iter().filter(|it| it.voter).map(probe)).await;
        Ok(Self {
            voters,
            probed_at: Instant::now(),
            raft: AgentStatus::read(client).await?.stats.raft,
        })
    }

    fn running(&self) -> Vec<&str> {
        let running = self.voters.iter().filter(|it| it.1 != Err(ErrorKind::ConnectionRefused));
        running.map(|it| it.0.node.as_str()).collect()
    }

    fn is_frozen(&self) -> bool {
        self.running().len() <= self.voters.len() / 2
    }

    fn describe_quorum(&self) -> String {
        format!(
            "Consul can still commit: {} of {} voters may be running ({})",
            self.running().len(),
            self.voters.len(),
            self.running().join(", ")
        )
    }
}

impl Leader {
    pub(super) async fn find(
        client: Client,
        consistent: Client,
        election_timeout: Duration,
    ) -> anyhow::Result<Self> {
        let Observation { voters, raft, .. } = Observation::read(&client).await?;
        match voters.iter().find(|it| it.0.leader) {
            _ if raft.is_leader() => {}
            Some((it, _)) => bail!(
                "-consul-addr is not Consul's leader. Name {} at {}, with its HTTP port.",
                it.node,
                it.address.ip()
            ),
            None => bail!(
                "Consul has no leader, so its last leader is unknown. Start its servers, and run this command before the freeze."
            ),
        }
        ensure!(
            voters.len() > 1,
            "Consul's only voter can always commit. Add a server, or migrate with a maintenance window."
        );
        for (Server { node, address, .. }, attempt) in &voters {
            if let Err(error) = attempt {
                bail!(
                    "Consul's server {node} is unreachable at {address}: {error}. Start or remove it, or open that port for this host."
                );
            }
        }
        let followers = voters.into_iter().filter(|it| !it.0.leader).map(|it| it.0.node).collect();
        Ok(Self { client, consistent, followers, term: raft.term, election_timeout })
    }

    pub(super) async fn wait_for_freeze(
        &self,
        limit: GoDuration,
        prompt: impl FnOnce(),
    ) -> anyhow::Result<()> {
        let (started, mut confirmed_at) = (Instant::now(), self.confirm_leadership().await);
        prompt();
        loop {
            let now = Observation::read(&self.client).await?;
            if now.is_frozen() {
                ensure!(
                    confirmed_at.is_some_and(|at| now.probed_at - at < self.election_timeout),
                    NOT_LAST_LEADER
                );
                return Ok(());
            }
            ensure!(now.raft.is_leader() && now.raft.term == self.term, NOT_LAST_LEADER);
            ensure!(
                now.voters.len() > 1,
                "{}. Its followers have left the cluster; kill them instead.",
                now.describe_quorum()
            );
            ensure!(started.elapsed() < limit.0, "{} after {limit}.", now.describe_quorum());
            sleep(POLL_INTERVAL).await;
            confirmed_at = self.confirm_leadership().await.or(confirmed_at);
        }
    }

    /// Returns a time after which a quorum has followed this leader. Its own state is no proof, because
    /// a server that was paused still claims its old role.
    async fn confirm_leadership(&self) -> Option<Instant> {
        let asked_at = Instant::now();
        let read = self.consistent.get("/v1/kv/lictor-take-over", &[("consistent", "")]);
        let status = timeout(PROBE_TIMEOUT, read).await.ok()?.ok()?.status;
        // A former leader would have forwarded the read.
        let raft = AgentStatus::read(&self.client).await.ok()?.stats.raft;
        (matches!(status.as_u16(), 200 | 404) && raft.is_leader() && raft.term == self.term)
            .then_some(asked_at)
    }

    /// Returns the commit index, once the last responses of the followers have arrived.
    pub(super) async fn settled_index(&self) -> anyhow::Result<String> {
        sleep(POLL_INTERVAL).await;
        self.confirm_freeze().await
    }

    /// Returns the commit index.
    pub(super) async fn confirm_freeze(&self) -> anyhow::Result<String> {
        let now = Observation::read(&self.client).await?;
        ensure!(
            now.is_frozen(),
            "{}. A server has restarted; mask its unit.",
            now.describe_quorum()
        );
        Ok(now.raft.commit_index)
    }
}
