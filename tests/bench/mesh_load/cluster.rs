//! The servers under test: their HTTP API and their processes.

use std::{env, net::Ipv4Addr, time::Duration};

use anyhow::{Context, ensure};
use harness::usage::{cpu_time, memory_kib};
use lictor_api::client::{Client, Config, Token};
use serde_json::Value;

const HTTP_PORT: u16 = 8500;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Server {
    address: Ipv4Addr,
    pub(crate) pid: u32,
    pub(crate) client: Client,
}

impl Server {
    fn new(argument: &str, token: &str) -> anyhow::Result<Self> {
        let invalid = || format!("{argument:?} is not IP=PID");
        let (address, pid) = argument.split_once('=').with_context(invalid)?;
        let address: Ipv4Addr = address.parse().with_context(invalid)?;
        let pid: u32 = pid.parse().with_context(invalid)?;
        // A signal to process 0 would go to the whole process group.
        ensure!(pid != 0, invalid());
        let config = Config {
            address: format!("{address}:{HTTP_PORT}"),
            token: Token::Acl(token.to_owned()),
            ..Config::default()
        };
        Ok(Self { address, pid, client: Client::new(config)?.with_timeout(REQUEST_TIMEOUT) })
    }

    async fn term_if_leader(&self) -> anyhow::Result<Option<u64>> {
        let agent: Value = self.client.get("/v1/agent/self", &[]).await?.success()?.document()?;
        let raft = &agent["Stats"]["raft"];
        let term: u64 = raft["term"].as_str().context("the server reports no term")?.parse()?;
        Ok((raft["state"] == "Leader").then_some(term))
    }
}

pub(crate) struct Leader<'a> {
    pub(crate) server: &'a Server,
    /// The position among the servers.
    pub(crate) position: usize,
    pub(crate) term: u64,
}

pub(crate) struct Cluster {
    servers: Vec<Server>,
}

impl Cluster {
    pub(crate) fn new(arguments: &[String]) -> anyhow::Result<Self> {
        ensure!(!arguments.is_empty(), "no server is given");
        let token =
            env::var("CONSUL_HTTP_TOKEN").context("set CONSUL_HTTP_TOKEN to a management token")?;
        let servers = arguments.iter().map(|argument| Server::new(argument, &token));
        Ok(Self { servers: servers.collect::<anyhow::Result<_>>()? })
    }

    pub(crate) fn addresses(&self) -> Vec<Ipv4Addr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    pub(crate) fn cpu_time(&self) -> anyhow::Result<Duration> {
        self.servers.iter().map(|server| cpu_time(server.pid)).sum()
    }

    pub(crate) fn anonymous_memory_kib(&self) -> anyhow::Result<u64> {
        self.servers.iter().map(|server| memory_kib(server.pid, "RssAnon")).sum()
    }

    /// Waits for a server that reports itself as the leader. Skips servers that do not respond.
    pub(crate) async fn leader(&self) -> anyhow::Result<Leader<'_>> {
        let search = async {
            loop {
                for (position, server) in self.servers.iter().enumerate() {
                    if let Ok(Some(term)) = server.term_if_leader().await {
                        return Leader { server, position, term };
                    }
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        let leader = tokio::time::timeout(LEADER_TIMEOUT, search).await;
        leader.with_context(|| format!("a leader was not found within {LEADER_TIMEOUT:?}"))
    }

    /// Returns the increase of the Raft term since `earlier` was the leader.
    pub(crate) async fn elections_since(&self, earlier: &Leader<'_>) -> anyhow::Result<u64> {
        Ok(self.leader().await?.term.saturating_sub(earlier.term))
    }
}
