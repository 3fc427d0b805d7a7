//! One stream to an authorized Envoy.
//!
//! INVARIANT: the stream is polled by its connection. It reads requests and compiles updates only
//! while the connection can take a response.
//!
//! INVARIANT: responses are never logged, because they contain a private key.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use lictor_api::types::connect::LeafCert;
use lictor_core::state::acl::StoredToken;
use lictor_node::Agent;
use lictor_server::ca::CaError;
use lictor_xds::{Request, Session, Translator};
use prost::Message as _;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    Opening, Requests, invalid_request, revoked_connections::RevokedConnections,
    status::StatusReporter,
};
use crate::{
    ResponseStream,
    admission::not_a_server,
    mesh,
    watch::{Compiled, Watch},
};

/// Maximum duration of one wait for the renewal of a certificate.
const RENEWAL_WAIT: Duration = Duration::from_secs(3600);
const SIGNING_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const WITHHELD_KEY_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum time that new intentions wait for the clusters of new JWT providers.
const MAX_INTENTIONS_DELAY: Duration = Duration::from_secs(2);

pub(super) struct EnvoyStream {
    agent: Arc<Agent>,
    watch: Box<Watch>,
    /// The service of the certificate.
    service: String,
    next_leaf: BoxFuture<'static, Result<LeafCert, Status>>,
    requests: Requests,
    translator: Translator,
    session: Session,
    reporter: StatusReporter,
    revoked_connections: RevokedConnections,
    intentions_deadline: Option<Instant>,
}

impl EnvoyStream {
    pub(super) fn new(
        agent: Arc<Agent>,
        watch: Box<Watch>,
        reporter: StatusReporter,
        opening: Opening,
    ) -> Result<Box<Self>, Status> {
        let service = watch.target().subject().service().to_owned();
        let mut stream = Box::new(Self {
            next_leaf: Box::pin(leaf_after(
                agent.clone(),
                service.clone(),
                proxy_name(&watch),
                watch.token()?,
                0,
            )),
            agent,
            watch,
            service,
            requests: opening.rest,
            translator: Translator::new(opening.node.version()),
            session: Session::new(rand::random()),
            reporter,
            revoked_connections: RevokedConnections::default(),
            intentions_deadline: None,
        });
        let first = Request::decode(opening.first).map_err(invalid_request)?;
        stream.translator.set_connection_ticket(&first.connection_ticket);
        stream.receive(first)?;
        Ok(stream)
    }

    /// Returns the encoded responses. They end after the first error.
    pub(super) fn into_responses(
        self: Box<Self>,
        shutdown: CancellationToken,
    ) -> ResponseStream<Vec<u8>> {
        let next_item = |state: Option<(Box<Self>, CancellationToken)>| async move {
            let (mut stream, shutdown) = state?;
            let item = tokio::select! {
                biased;
                () = shutdown.cancelled() => Err(Status::unavailable("the server is stopping")),
                item = stream.next() => item.transpose()?,
            };
            let state = item.is_ok().then_some((stream, shutdown));
            Some((item, state))
        };
        stream::unfold(Some((self, shutdown)), next_item).boxed()
    }

    /// Returns the next response, or `None` once Envoy has ended its requests.
    async fn next(&mut self) -> Result<Option<Vec<u8>>, Status> {
        loop {
            if let Some(response) = self.session.next_response() {
                // The response may have waited for a request since the last compilation.
                self.watch.authorize()?;
                return Ok(Some(response));
            }
            self.reporter.set_problems(self.session.problems());
            self.reporter.set_waiting(self.session.awaits_acknowledgement());
            self.revoked_connections.expire();
            self.reporter
                .set_findings(self.session.key_failures(), self.revoked_connections.services());
            let needs_ticks = self.session.needs_ticks() || !self.revoked_connections.is_empty();
            let deadline =
                self.intentions_deadline.unwrap_or_else(|| Instant::now() + MAX_INTENTIONS_DELAY);
            self.intentions_deadline = self.session.holds_intentions().then_some(deadline);
            let translate = |Compiled { config, upstreams, .. }| {
                Some(self.translator.update(config.as_ref(), upstreams))
            };
            tokio::select! {
                request = self.requests.next() => match request.transpose()? {
                    Some(request) => self.receive(Request::decode(request).map_err(invalid_request)?)?,
                    None => return Ok(None),
                },
                compiled = self.watch.next(translate) => match compiled? {
                    Some(changes) => self.session.set_endpoints(changes),
                    None => self.publish()?,
                },
                leaf = &mut self.next_leaf => self.set_certificate(&leaf?)?,
                () = sleep_until(deadline), if self.session.holds_intentions() => {
                    self.session.release_intentions();
                }
                () = self.reporter.report_until_tick(needs_ticks) => self.session.tick(),
            }
        }
    }

    fn drain_if_revoked(&mut self, mailbox: &str) -> Result<(), Status> {
        if let Some(caller) = self.translator.revoked_caller(mailbox)
            && self.revoked_connections.record(mailbox, &caller.service, caller.needs_drain())
            && self.session.prepare_drain()
        {
            self.reporter.log_drain(&caller.service);
            self.revoked_connections.record_drain();
            self.publish()?;
        }
        Ok(())
    }

    fn receive(&mut self, request: Request) -> Result<(), Status> {
        // Reports have no type. Worker threads send them, even if Envoy does not read the stream.
        if !request.type_url.is_empty() {
            self.reporter.set_waiting(false);
        }
        request.connected_callers.iter().try_for_each(|it| self.drain_if_revoked(it))?;
        self.session.receive(request).map_err(|error| Status::resource_exhausted(error.to_string()))
    }

    fn set_certificate(&mut self, leaf: &LeafCert) -> Result<(), Status> {
        self.watch.authorize_certificate()?;
        let (agent, service) = (self.agent.clone(), self.service.clone());
        if let Err(reason) = self.watch.check_connection() {
            // A reload may allow plaintext.
            let retry = leaf_after(agent, service, proxy_name(&self.watch), self.watch.token()?, 0);
            self.next_leaf = Box::pin(tokio::time::sleep(WITHHELD_KEY_INTERVAL).then(|()| retry));
            self.translator.withhold_certificate(reason);
            return self.publish();
        }
        self.next_leaf = Box::pin(leaf_after(
            agent,
            service,
            proxy_name(&self.watch),
            self.watch.token()?,
            leaf.modify_index,
        ));
        self.reporter.set_certificate(leaf);
        self.translator.set_certificate(leaf);
        self.publish()
    }

    fn publish(&mut self) -> Result<(), Status> {
        if self.watch.target().subject().service() != self.service {
            return Err(Status::unavailable("the sidecar was registered for another service"));
        }
        if let Some(resources) = self.translator.resources() {
            self.session.set_resources(resources);
        }
        Ok(())
    }
}

/// Returns a name that is unique in the datacenter.
fn proxy_name(watch: &Watch) -> String {
    let target = watch.target();
    format!("{:?}", (target.node(), target.registration().map(|it| it.id.as_str())))
}

/// Returns the service's certificate and key as soon as their index differs from `index`.
async fn leaf_after(
    agent: Arc<Agent>,
    service: String,
    proxy: String,
    token: Option<Arc<StoredToken>>,
    index: u64,
) -> Result<LeafCert, Status> {
    let authority = agent.authority().ok_or_else(not_a_server)?;
    loop {
        match authority
            .proxy_leaf_certificate(&service, token.as_deref(), &proxy, index, RENEWAL_WAIT)
            .await
        {
            Ok(leaf) if leaf.modify_index == index => {}
            // The peers do not get the roots of a restored CA until the rebuild ends.
            Ok(_) if agent.require_rebuilt(&agent.store.snapshot()).is_err() => {
                agent.wait_until_rebuilt().await
            }
            Ok(leaf) => return Ok(leaf),
            // The stream stays open, so that Envoy still gets intentions and revocations.
            Err(CaError::RateLimited | CaError::NoIntermediate | CaError::Server(_)) => {
                tokio::time::sleep(SIGNING_RETRY_INTERVAL).await
            }
            Err(error) => return Err(mesh::status(error)),
        }
    }
}
