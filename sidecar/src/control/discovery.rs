//! Receives the proxy configuration from the servers' Watch stream, and reconnects when the stream
//! ends.
//!
//! Every stream starts with a snapshot, so resuming needs no state. The last configuration stays in
//! effect between streams, so a sidecar keeps serving during a server outage. When the upstream
//! annotations change, the sidecar opens a new stream with the new list.
//!
//! The sidecar also replaces its stream periodically, so that a restarted server gets its share of
//! sidecars. The old stream closes once the new one is accepted.
//!
//! A sidecar whose token is refused keeps serving and retrying, unless the servers report a
//! [`Withdrawal`]. A new token in the token file replaces the stream too.

use std::{
    error::Error as _,
    ops::ControlFlow,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use lictor_api::{
    error::chain,
    mesh::{ACL_TOKEN, CLUSTER_ID, PROTOCOL_VERSION, pacing, saved::SAVED_STATE_KEY, v1},
};
use lictor_runtime::{Backoff, backoff::jittered_delay};
use lictor_sidecar_base::outcome::{Class, Outcome, Side};
use lictor_sidecar_telemetry::{access_log::failures::FailedPeer, metrics};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Streaming, transport::Channel};

use crate::{
    config::{ServerAddress, Servers, Subject},
    control::{
        saver::{Saver, StreamDetails, owner},
        servers,
        snapshot::{Snapshot, StaleFilter},
        state::State,
        token::{Withdrawal, wait_for_other_token},
    },
    error,
};

/// A failure to open or read the stream.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("failed to open the configuration stream")]
    Servers(#[from] servers::Error),
    #[error("the configuration stream failed")]
    Status(#[from] Box<tonic::Status>),
    #[error("the server ended the configuration stream")]
    Ended,
    #[error("the server is lagging: its index {theirs} is older than the applied index {ours}")]
    Older { theirs: u64, ours: u64 },
}

impl Error {
    fn is_final(&self) -> bool {
        matches!(self, Self::Status(status) if servers::is_final(status.code()))
    }

    /// Returns whether the same cause may have ended thousands of streams. A local agent has few
    /// sidecars, but it also forwards the failure of a server.
    fn may_affect_many_sidecars(&self, addresses: &[ServerAddress]) -> bool {
        // Only the status of a broken connection has a source.
        let is_response = matches!(self, Self::Status(status) if status.source().is_none());
        !self.is_final() && (is_response || !servers::are_local(addresses))
    }

    /// Returns a message for operators. If a server responded, this is the server's message.
    fn reason(&self) -> String {
        match self {
            Self::Status(status) => status.message().to_owned(),
            other => chain(other),
        }
    }
}

/// Timeout for opening the configuration stream. It must exceed the time that a server may wait for
/// a pod's registration before responding.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum age of a stream. Jitter shortens it by up to half.
const MAX_STREAM_AGE: Duration = Duration::from_secs(20 * 60);
const NEW_TOKEN_RETRY_DELAY: Duration = Duration::from_secs(5);
const RECHECK_DELAY: Duration = Duration::from_secs(60);
/// Timeout for opening a replacement stream. The old stream is not read during this time.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Updates `state` from the stream; returns only on error. `connection` holds the connection of the
/// current stream, once a server has accepted it.
///
/// # Errors
/// A server sent a final status before any message was received. Later failures are retried.
pub(crate) async fn run(
    saver: &Saver<'_>,
    connection: &watch::Sender<Option<Channel>>,
) -> Result<!, error::Error> {
    let Saver { config, state, .. } = *saver;
    let mut backoff = Backoff::new(pacing::STREAM_RETRY.0, pacing::STREAM_RETRY.1);
    let mut served = false;
    let mut order = StaleFilter::default();
    let mut outage = OutageLogger::default();
    let (mut withdrawal, mut tokens) = (Withdrawal::default(), Tokens::default());
    loop {
        let mut received = false;
        let ended = read_stream(saver, connection, &mut order, &mut tokens, &mut received).await;
        connection.send_replace(None);
        saver.end_stream();
        metrics::server_connected(false);
        if received {
            (served, withdrawal) = (true, Withdrawal::default());
            // The stream of a pod without an identity ends regularly, which is no outage.
            outage = OutageLogger { is_unreachable: state.has_no_identity(), is_refused: false };
            backoff.reset_delay();
        }
        if matches!(&ended, Err(Error::Status(status)) if servers::rejects_token(status)) {
            saver.discard().await;
        }
        let failure = match ended {
            Ok(ControlFlow::Continue(())) => continue,
            Ok(ControlFlow::Break(())) => Error::Ended,
            Err(Error::Status(status))
                if !served && servers::is_fatal_at_startup(config, status.code()) =>
            {
                return Err(error::Error::Refused { what: "a configuration", status });
            }
            Err(failure) => failure,
        };
        metrics::stream_failed();
        state.server_failure.send_replace(Some(failure.reason()));
        outage.report(&failure, state);
        let is_spread = received
            && !state.has_no_identity()
            && failure.may_affect_many_sidecars(&config.addresses);
        let pause = if is_spread {
            pacing::first_reconnect_delay(rand::random::<f64>())
        } else {
            backoff.next_pause()
        };
        let limit = if let Error::Status(status) = &failure {
            withdrawal.record(status, state)
        } else {
            pause
        };
        drop(
            timeout(
                pause.min(limit),
                Box::pin(wait_for_other_token(&config.credential, tokens.tried.clone())),
            )
            .await,
        );
    }
}

/// The ACL tokens of the last request and of the last accepted stream.
#[derive(Default)]
struct Tokens {
    tried: Option<String>,
    accepted: Option<String>,
}

/// Limits logging during an outage, which can last hours. Unreachable servers and a rejected
/// sidecar are each reported once.
#[derive(Debug, Default)]
struct OutageLogger {
    is_unreachable: bool,
    is_refused: bool,
}

impl OutageLogger {
    fn report(&mut self, failure: &Error, state: &State) {
        let text = chain(failure);
        if failure.is_final() && !self.is_refused {
            self.is_refused = true;
            let leaf = state.certs.current().borrow().as_ref().map(|now| now.leaf().not_after);
            let until = leaf.and_then(|end| end.duration_since(SystemTime::now()).ok());
            tracing::error!(error = %text, certificate_ends_in = ?until.unwrap_or_default(),
                "rejected by the servers, keeping the last known configuration");
        } else if !failure.is_final() && !self.is_unreachable {
            self.is_unreachable = true;
            tracing::warn!(error = %text,
                "no configuration stream, keeping the last known configuration");
        } else {
            tracing::debug!(error = %text, "still no configuration stream");
        }
    }
}

/// Reads one stream until it ends. Returns `Break` if the server ended it. Returns `Continue` if
/// the local upstreams changed and a new stream should open immediately. Sets `received` when the
/// first message is applied.
async fn read_stream(
    saver: &Saver<'_>,
    connection: &watch::Sender<Option<Channel>>,
    order: &mut StaleFilter,
    tokens: &mut Tokens,
    received: &mut bool,
) -> Result<ControlFlow<()>, Error> {
    let Saver { config, state, .. } = *saver;
    let mut upstreams = state.local_upstreams.subscribe();
    let mut wanted = request(config, &upstreams.borrow_and_update());
    // A sidecar with an identity must keep its routes, or its mesh traffic would leave unencrypted.
    wanted.allows_no_identity &= state.certs.current().borrow().is_none();
    let mut stream = ConfigStream::open(saver, wanted.clone(), tokens).await?;
    order.begin_stream(&stream.details.cluster_id);
    if let Some(cluster_id) = saver.restored_cluster.get() {
        order.set_first_cluster(cluster_id);
    }
    let mut snapshot = state.snapshot.borrow().as_ref().clone();
    let mut moving = pin!(sleep(jittered_delay(MAX_STREAM_AGE)));
    let watch_file =
        |tokens: &Tokens| Box::pin(wait_for_other_token(&config.credential, tokens.tried.clone()));
    let mut other_token = Some(watch_file(tokens));
    loop {
        let message = tokio::select! {
            message = stream.messages.message() => message.map_err(Box::new)?,
            Some(()) = async { other_token.as_mut()?.await; Some(()) } => {
                other_token = None;
                moving.set(sleep(Duration::ZERO));
                continue;
            }
            () = &mut moving => {
                // The old stream is not read meanwhile, so the new snapshot cannot be older than
                // the applied one.
                match timeout(REOPEN_TIMEOUT, ConfigStream::open(saver, wanted.clone(), tokens)).await {
                    Ok(Ok(next)) => {
                        stream = next;
                        order.begin_stream(&stream.details.cluster_id);
                        connection.send_replace(Some(stream.details.channel.clone()));
                    }
                    Ok(Err(error)) if other_token.is_none() => {
                        tracing::warn!(error = %error.reason(), "the new token does not work yet, keeping the stream of the old one");
                    }
                    Ok(Err(error)) => {
                        let error = chain(&error);
                        tracing::debug!(%error, "failed to replace the configuration stream");
                    }
                    Err(_) => tracing::debug!("timed out replacing the configuration stream"),
                }
                let delay = if tokens.tried == tokens.accepted { MAX_STREAM_AGE } else { NEW_TOKEN_RETRY_DELAY };
                moving.set(sleep(jittered_delay(delay)));
                other_token = Some(watch_file(tokens));
                continue;
            }
            changed = upstreams.changed() => {
                return Ok(if changed.is_ok() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                });
            }
        };
        let Some(message) = message else { return Ok(ControlFlow::Break(())) };
        if !order.admits(&snapshot, &message, Instant::now()) {
            return Err(Error::Older { theirs: message.index, ours: snapshot.index });
        }
        if !*received {
            *received = true;
            metrics::server_connected(true);
            state.server_failure.send_replace(None);
            connection.send_replace(Some(stream.details.channel.clone()));
            tracing::info!(index = message.index, "configuration stream open");
        }
        // Only a whole configuration shows whether a change has corrected the skipped item.
        if snapshot.rejection.is_some() && !message.snapshot {
            let soon = tokio::time::Instant::now() + jittered_delay(RECHECK_DELAY);
            let deadline = moving.deadline().min(soon);
            moving.as_mut().reset(deadline);
        }
        Box::pin(saver.record(&stream.details, &message)).await;
        for rejected in snapshot.apply(message) {
            let error = chain(&rejected);
            tracing::error!(%error, "ignoring invalid configuration from the server");
        }
        wanted.allows_no_identity &= snapshot.has_no_identity();
        report_unsupported(&snapshot, state);
        state.publish(snapshot.clone());
    }
}

/// Logs each newly unsupported upstream with the reason, so that operators see it before a
/// connection fails.
fn report_unsupported(now: &Snapshot, state: &State) {
    let before = state.snapshot.borrow().clone();
    for (id, target) in &now.targets {
        let known = before.targets.get(id).and_then(|target| target.unsupported.as_ref());
        let Some(reason) = target.unsupported.as_ref().filter(|now| Some(*now) != known) else {
            continue;
        };
        let (service, bind) = (&target.service, target.bind.as_ref());
        tracing::warn!(upstream = %service, addr = bind.map(tracing::field::display), %reason,
            "upstream cannot be used, rejecting its connections");
        let outcome = Outcome::because(Class::Unsupported, reason);
        state.failures.record_failure(Side::Outbound, service, FailedPeer::default(), &outcome);
    }
}

/// An open stream, and the channel that keeps its connection alive.
struct ConfigStream {
    messages: Streaming<v1::WatchResponse>,
    details: Arc<StreamDetails>,
}

impl ConfigStream {
    /// Requests a stream from one of the servers, over a new connection.
    async fn open(
        saver: &Saver<'_>,
        message: v1::WatchRequest,
        tokens: &mut Tokens,
    ) -> Result<Self, Error> {
        let Saver { config, state, .. } = *saver;
        let request = servers::request(&config.credential, message.clone()).await?;
        tokens.tried =
            request.metadata().get(ACL_TOKEN).and_then(|it| it.to_str().ok()).map(str::to_owned);
        let channel = servers::connect(config).await?;
        let mut client = servers::mesh_client(channel.clone());
        let owner = owner(config, &request);
        let response = timeout(OPEN_TIMEOUT, client.watch(request))
            .await
            .map_err(|_| {
                let reason = format!("no response within {OPEN_TIMEOUT:?}");
                Box::new(tonic::Status::deadline_exceeded(reason))
            })?
            .map_err(Box::new)?;
        if tokens.accepted.is_some() && tokens.accepted != tokens.tried {
            tracing::info!("the servers have accepted the new token");
            state.new_token.send_replace(());
        }
        tokens.accepted.clone_from(&tokens.tried);
        let [cluster_id, saved_state] = [CLUSTER_ID, SAVED_STATE_KEY].map(|key| {
            response
                .metadata()
                .get(key)
                .and_then(|it| it.to_str().ok())
                .unwrap_or_default()
                .to_owned()
        });
        let details = StreamDetails { channel, request: message, owner, cluster_id, saved_state };
        Ok(Self { messages: response.into_inner(), details: Arc::new(details) })
    }
}

pub(super) fn request(
    config: &Servers,
    upstreams: &[lictor_api::upstream::Upstream],
) -> v1::WatchRequest {
    use v1::watch_request::Subject as Wire;
    let subject = match &config.subject {
        Subject::ProxyId(id) => Wire::ProxyId(id.clone()),
        Subject::SidecarFor(id) => Wire::SidecarFor(id.clone()),
        Subject::Service(name) | Subject::OptionalService(name) => Wire::Service(name.clone()),
    };
    let upstream = |upstream: &lictor_api::upstream::Upstream| v1::UpstreamRequest {
        service: upstream.service.clone(),
        datacenter: upstream.datacenter.clone().unwrap_or_default(),
        bind_address: upstream.bind_address.to_string(),
        bind_port: upstream.bind_port.into(),
        mesh_gateway_mode: upstream
            .mesh_gateway_mode
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
    };
    v1::WatchRequest {
        protocol_version: PROTOCOL_VERSION,
        subject: Some(subject),
        upstreams: upstreams.iter().map(upstream).collect(),
        node: String::new(),
        supports_http: true,
        supports_authorization_body: true,
        supports_namespace_wildcards: true,
        supports_gateways: true,
        supports_sni: true,
        supports_address_guard: true,
        supports_attached_routes: true,
        supports_access_policies: true,
        supports_gateway_tls: true,
        supports_peering: true,
        supports_port_rules: true,
        key_directories: config.key_directories.to_vec(),
        allows_no_identity: matches!(config.subject, Subject::OptionalService(_)),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use tonic::Status;

    use super::*;
    use crate::config::Credential;

    #[test]
    fn request_has_the_mesh_gateway_mode_of_each_upstream() {
        let (credential, subject) = (Credential::Anonymous, Subject::Service("web".to_owned()));
        let config = Servers {
            state_file: None,
            registers_later: false,
            key_directories: Box::default(),
            addresses: Vec::new(),
            tls: None,
            credential,
            subject,
        };
        let upstreams = ["api:80:dc2?mesh_gateway_mode=local", "db:81"]
            .map(|text| text.parse::<lictor_api::upstream::Upstream>().unwrap());
        let sent = request(&config, &upstreams);
        let modes: Vec<_> = sent.upstreams.iter().map(|it| it.mesh_gateway_mode.as_str()).collect();
        assert_eq!(modes, ["local", ""]);
        assert!(sent.supports_sni);
    }

    #[test]
    fn only_the_failure_of_a_server_spreads_reconnects() {
        let reset = Status::from_error(Box::new(io::Error::from(io::ErrorKind::ConnectionReset)));
        let statuses = [reset, Status::unavailable("no leader"), Status::permission_denied("no")];
        let failures = statuses.map(|status| Error::Status(Box::new(status)));
        let is_spread = |address: &str| {
            let addresses = [address.parse::<ServerAddress>().unwrap()];
            failures.each_ref().map(|failure| failure.may_affect_many_sidecars(&addresses))
        };
        for agent in ["http://127.0.0.1:8500", "http://[::1]", "http://localhost", "unix:///a"] {
            assert_eq!(is_spread(agent), [false, true, false], "{agent}");
        }
        for server in ["https://10.96.0.7:8503", "https://server.mesh.svc:8503"] {
            assert_eq!(is_spread(server), [true, true, false], "{server}");
        }
    }
}
