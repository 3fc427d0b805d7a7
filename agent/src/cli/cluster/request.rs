//! Finds a server, and exchanges the join token for an [`Enrollment`].

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::{StreamExt as _, future::join_all, stream};
use lictor_api::{
    Secret,
    auto_join::is_auto_join,
    error::chain,
    join_credential::{JoinCredential, looks_like_token},
    server::{
        PROTOCOL_VERSION,
        v1::{self, auto_encrypt_client::AutoEncryptClient},
    },
    tls::Purpose,
    types::join::Enrollment,
};
use lictor_cli::output;
use lictor_membership::join::{Resolve, Target};
use lictor_node::Pools;
use lictor_runtime::backoff::Backoff;
use lictor_transport::{
    pinned::{self, PinnedConnectError, PinnedConnection},
    tls::{material, role},
};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use super::{machine::Machine, pending::PendingJoin};

const SERVER_PORT: u16 = 8300;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than a server waits for a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONNECTIONS: usize = 16;
const MAX_SHOWN_PROBLEMS: usize = 3;

/// The cluster has a node with this name. That may be the agent on this machine.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NodeExists(String);

/// Why one address did not admit the agent.
struct Problem {
    text: String,
    /// Whether another attempt at this address would fail too.
    is_final: bool,
}

pub(super) struct JoinRequest<'a> {
    machine: &'a Machine,
    credential: &'a JoinCredential,
    pub(super) pending: PendingJoin<'a>,
    /// Each target with its text.
    targets: Vec<(Target, &'a str)>,
    resolver: Arc<dyn Resolve>,
    csr: Vec<u8>,
}

impl<'a> JoinRequest<'a> {
    pub(super) fn new(
        machine: &'a Machine,
        credential: &'a JoinCredential,
        addresses: &'a [String],
        csr: Vec<u8>,
    ) -> anyhow::Result<Self> {
        let parse = |text: &'a String| {
            ensure!(!looks_like_token(text), "A join token is in place of an address; use -token");
            ensure!(
                is_auto_join(text) || !text.contains("://"),
                "{text:?} is a URL; pass the server's HOST, or HOST:PORT with its RPC port"
            );
            match Target::parse_configured(text, SERVER_PORT)? {
                Target::Unusable(problem) => bail!("Invalid auto-join entry: {problem}"),
                target => Ok((target, text.as_str())),
            }
        };
        let targets = addresses.iter().map(parse).collect::<Result<_, _>>()?;
        let pending = PendingJoin::open(machine, credential.pin);
        let resolver = Pools::joins(&machine.config)?.0.resolver;
        Ok(Self { machine, credential, pending, targets, resolver, csr })
    }

    /// Returns the names and auto-join entries, which also find the servers after their replacement.
    pub(super) fn lasting_targets(&self) -> impl Iterator<Item = String> {
        self.targets.iter().filter_map(|(target, text)| match target {
            Target::Name { host, .. } => Some(host.clone()),
            _ => is_auto_join(text).then(|| (*text).to_owned()),
        })
    }

    /// Repeats the request for up to `limit`, while the servers are unreachable or have no leader.
    pub(super) async fn send(&self, limit: Duration) -> anyhow::Result<Enrollment> {
        let deadline = Instant::now() + limit;
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
        let mut last = None;
        while let Ok(attempt) = timeout_at(deadline, self.try_all_servers()).await {
            let problems = match attempt? {
                Ok(enrollment) => return Ok(enrollment),
                Err(problems) => problems,
            };
            let shown = problems.iter().take(MAX_SHOWN_PROBLEMS).map(|it| it.text.as_str());
            let text = Vec::from_iter(shown).join("; ");
            ensure!(!problems.iter().all(|it| it.is_final), "{text}");
            if last.replace(text).is_none() {
                output::print_error_line("Waiting for a server...");
            }
            sleep(backoff.next_pause().min(deadline.saturating_duration_since(Instant::now())))
                .await;
        }
        bail!(
            "no server has admitted this agent within {} ({}). Check the addresses, and the access \
             to the servers' port {SERVER_PORT}; then repeat this command",
            lictor_api::GoDuration(limit),
            last.as_deref().unwrap_or("no response")
        )
    }

    /// The outer error is a decision of the cluster, which every server would repeat.
    async fn try_all_servers(&self) -> anyhow::Result<Result<Enrollment, Vec<Problem>>> {
        let (mut addresses, mut problems) = (Vec::new(), Vec::new());
        for found in join_all(self.targets.iter().map(|it| it.0.resolve(&*self.resolver))).await {
            match found {
                Ok(found) => addresses.extend(found),
                Err(text) => problems.push(Problem { text, is_final: false }),
            }
        }
        // Spread a mass start over the servers.
        fastrand::shuffle(&mut addresses);
        let connect = async |address| (address, self.connect(address).await);
        let mut connections =
            stream::iter(addresses).map(connect).buffer_unordered(MAX_CONNECTIONS);
        while let Some((address, connected)) = connections.next().await {
            let problem = match connected {
                Ok(server) => match self.call(server).await? {
                    Ok(enrollment) => return Ok(Ok(enrollment)),
                    Err(problem) => problem,
                },
                Err(problem) => problem,
            };
            problems.push(Problem { text: format!("{address}: {}", problem.text), ..problem });
        }
        Ok(Err(problems))
    }

    async fn connect(&self, address: SocketAddr) -> Result<PinnedConnection, Problem> {
        match timeout(CONNECT_TIMEOUT, pinned::connect(address, self.credential.pin)).await {
            Ok(Ok(server)) => Ok(server),
            Ok(Err(error)) => {
                let is_final = matches!(error, PinnedConnectError::OtherCa);
                Err(Problem { text: chain(&error), is_final })
            }
            Err(_) => Err(Problem { text: "no response".to_owned(), is_final: false }),
        }
    }

    async fn call(&self, server: PinnedConnection) -> anyhow::Result<Result<Enrollment, Problem>> {
        let previous = self.previous_token(&server.chain)?;
        let send = async |secret: &Secret| {
            let request = v1::JoinRequest {
                protocol_version: PROTOCOL_VERSION,
                token_id: self.credential.id.clone(),
                token_secret: self.credential.secret.to_vec().into(),
                node: self.machine.node.clone(),
                node_token: secret.expose().to_owned(),
                previous_node_token: previous.expose().to_owned(),
                csr: self.csr.clone().into(),
            };
            let mut client = AutoEncryptClient::new(server.connection);
            let response = timeout(REQUEST_TIMEOUT, client.join(request)).await;
            response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
        };
        let status = match self.pending.during(send, is_refusal).await? {
            Ok(response) => {
                // A decoding error could quote a secret.
                let enrollment = serde_json::from_slice(&response.into_inner().enrollment).ok();
                return enrollment.map(Ok).context("the server's response is invalid");
            }
            Err(status) => status,
        };
        let text = status.message().to_owned();
        match status.code() {
            Code::AlreadyExists => Err(NodeExists(text).into()),
            Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument => {
                Err(anyhow!(text))
            }
            _ => Ok(Err(Problem { text, is_final: is_refusal(&status) })),
        }
    }

    /// Returns the token of a machine that is set up. Fails for a server of another datacenter or
    /// cluster, which must not receive it.
    fn previous_token(&self, chain: &[CertificateDer<'_>]) -> anyhow::Result<Secret> {
        let (Machine { config, dir, is_set_up: true, .. }, [leaf, cas @ ..]) =
            (self.machine, chain)
        else {
            return Ok(Secret::default());
        };
        let trusted = material::authorities(&config.tls.internal_rpc)?;
        ensure!(
            trusted.verify(Purpose::Server, leaf, cas, UnixTime::now()).is_ok()
                && role::of_certificates(chain, &config.domain).is_server_of(&config.datacenter),
            "this machine belongs to another cluster or datacenter than the token. To move it, \
             check that its cluster does not need it, stop its agent, and move {} and the contents \
             of {} aside",
            dir.join(super::machine::CONFIG_FILE).display(),
            self.machine.data_dir().display()
        );
        Ok(config.acl.tokens.agent.clone().unwrap_or_default())
    }
}

fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unauthenticated
    )
}
