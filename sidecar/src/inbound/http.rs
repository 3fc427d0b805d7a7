//! Serves an inbound connection as HTTP, and ends it when its client loses its authorization.
//!
//! Intentions decide each request (see [`super::requests`]). A client that may send no request at
//! all still gets its 403 responses, but it cannot keep the connection.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use lictor_l7::{
    server::{ClientStream, Ending, Handler, HttpServer},
    session::Session,
};
use lictor_sidecar_authorization::{Caller, client_certificate, policy::Policy};
use lictor_sidecar_base::{
    outcome::{Class, Outcome, Side},
    wake_filter::poll_when_woken,
};
use lictor_sidecar_net::{
    protocol::frame::{Answer, Stream},
    tls::{Alpn, certs::Identity, peer::Peer},
};
use lictor_sidecar_telemetry::{access_log::Record, requests::RequestSource, traffic::SeriesHint};
use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{
    AuthenticatedClient, Inbound,
    requests::{InboundRequests, admit_requests},
    routed_export::ExportRequests,
    send_response_frame,
};
use crate::l7::{TrackedRequest, revocation::REVOCATION_GRACE};

/// How long a client that is denied entirely may keep a connection.
const DENIED_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);
/// Interval at which an open connection checks that the client's certificate has not expired.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a peer may keep a connection that bypasses the routes of a mesh gateway.
const UNROUTED_LIFETIME: Duration = Duration::from_secs(2);
/// How long requests may keep running at a mesh gateway after their export has lost its routes. Only
/// the proxies of their targets still get new intentions.
const RETIRED_EXPORT_GRACE: Duration = Duration::from_secs(30);

impl Inbound {
    /// Serves the requests of a client's stream until it ends. `connected` is a connection to the
    /// application, if the stream was already confirmed as TCP.
    pub(super) async fn proxy_http(
        self: &Arc<Self>,
        client: &mut AuthenticatedClient,
        record: &mut Record,
        connected: Option<Box<TcpStream>>,
    ) -> Result<(), Outcome> {
        let mut caller = client.describe(record);
        caller.was_admitted =
            admit_requests(self.state.policy.borrow().as_deref(), &caller).is_ok();
        let is_lenient = self.proxy_settings().lenient_http.is_some();
        let is_confirmed = connected.is_some();
        let counted = self.admit_connection(lictor_copy::Work::Request);
        let source = RequestSource {
            identity: Some(client.id.clone()),
            datacenter: record.peer_datacenter.clone(),
            ..self.request_source(record.service.clone(), record.src_addr)
        };
        let requests = Arc::new(InboundRequests {
            source: Arc::new(source),
            inbound: Arc::clone(self),
            client_certificate: client_certificate::header_value(&caller, client.peer.chain()),
            caller,
            port: client.port,
            backend: client.backend.clone(),
            is_lictor_peer: client.offers_mesh && client.opened.is_none_or(|it| it == Stream::Http),
            was_http2: client.alpn == Some(Alpn::Http2),
            is_over_limit: counted.is_err(),
            has_expired: AtomicBool::new(false),
            unused_connection: connected
                .map(|stream| Box::new(Mutex::new(Some((*stream, record.dst_addr))))),
        });
        if client.opened.is_some() && !is_confirmed {
            self.confirm_http_stream(&requests, counted.is_err()).await?;
            let sent = send_response_frame(&mut client.stream, Answer::Ok).await;
            sent.map_err(|error| Outcome::because(Class::Reset, error))?;
        }
        record.is_pending_call = false;
        let session = Session::with_leniency(
            Side::Inbound,
            is_lenient,
            requests.caller.local_address,
            self.group,
        );
        if requests.is_over_limit {
            session.close();
        }
        let handler: Arc<dyn Handler<TrackedRequest>> =
            match client.backend.as_ref().and_then(|it| it.export.as_ref()) {
                Some(export) => Arc::new(ExportRequests::new(&requests, export)),
                None => Arc::clone(&requests) as _,
            };
        let server = HttpServer {
            session: &session,
            handler,
            record: &*record,
            drain: &self.drain,
            closes_on: &self.drain.begun,
            max_header_bytes: self.state.max_header_bytes(),
            idle_timeout: self.state.idle_timeout(),
        };
        let AuthenticatedClient { stream, peer, identity, .. } = client;
        let revoked = poll_when_woken(async {
            tokio::select! {
                revoked = self.wait_until_revoked(&requests.caller, &session) => revoked,
                revoked = self.watch_certificate(peer, &requests, &session) => revoked,
                ended = self.close_when_outdated(identity, &requests, &session) => ended,
            }
        });
        let ending = tokio::select! {
            biased;
            revoked = revoked => Err(revoked),
            ended = server.serve(ClientStream::Mesh(stream)) => ended,
        }?;
        if ending == Ending::OneSided {
            // The connection cannot carry another stream.
            client.opened = None;
        }
        Ok(())
    }

    pub(super) fn request_source(&self, service: String, address: SocketAddr) -> RequestSource {
        RequestSource {
            side: Side::Inbound,
            service,
            address,
            identity: None,
            datacenter: None,
            telemetry: Arc::clone(&self.state.telemetry),
            failures: Arc::clone(&self.state.failures),
            traffic: Arc::clone(&self.state.traffic),
            series_hint: SeriesHint::default(),
        }
    }

    /// Checks that a `mesh/1` stream can be served, so that its client can try another instance.
    async fn confirm_http_stream(
        &self,
        requests: &InboundRequests,
        is_over_limit: bool,
    ) -> Result<(), Outcome> {
        if is_over_limit {
            return Err(InboundRequests::over_limit());
        }
        if admit_requests(self.state.policy.borrow().as_deref(), &requests.caller).is_err() {
            return Ok(());
        }
        requests.connect_to_application().await
    }

    /// Returns when the connection of a client that is denied entirely must be reset.
    async fn wait_until_revoked(&self, caller: &Caller, session: &Session) -> Outcome {
        let mut policy = self.state.policy.subscribe();
        let check = |policy: &Option<Arc<Policy>>| admit_requests(policy.as_deref(), caller);
        'allowed: loop {
            if policy.wait_for(|it| check(it).is_err()).await.is_err() {
                // The sender was dropped, so the policy can no longer change.
                return std::future::pending().await;
            }
            for (pause, is_last) in [
                (REVOCATION_GRACE, false),
                (DENIED_CONNECTION_LIFETIME, false),
                (DENIED_CONNECTION_LIFETIME, true),
            ] {
                sleep(pause).await;
                let Err(denied) = check(&policy.borrow()) else { continue 'allowed };
                if is_last || is_streaming(session).await {
                    return Outcome::because(Class::Revoked, denied);
                }
                if pause == DENIED_CONNECTION_LIFETIME {
                    session.close();
                }
            }
        }
    }

    /// Returns when the client's root CA is removed. After the client's certificate has expired,
    /// running requests may finish, and new ones are rejected.
    async fn watch_certificate(
        &self,
        peer: &mut Peer,
        requests: &InboundRequests,
        session: &Session,
    ) -> Outcome {
        loop {
            let distrusted = peer.wait_until_distrusted(self.state.certs.current().subscribe());
            if timeout(EXPIRY_CHECK_INTERVAL, distrusted).await.is_ok() {
                return Outcome::because(
                    Class::Revoked,
                    "the peer's certificate or root CA was revoked",
                );
            }
            if peer.has_expired() {
                requests.has_expired.store(true, Relaxed);
                session.close();
            }
        }
    }

    /// Closes the connection gracefully once this sidecar has a new certificate or new roots, or
    /// once its backend or its route has changed. Returns if the connection must be reset.
    async fn close_when_outdated(
        &self,
        identity: &Arc<Identity>,
        requests: &InboundRequests,
        session: &Session,
    ) -> Outcome {
        let mut identities = self.state.certs.current().subscribe();
        let is_new = |now: &Option<_>| now.as_ref().is_none_or(|now| !Arc::ptr_eq(now, identity));
        let renewed = async {
            let renewal = async { drop(identities.wait_for(is_new).await) };
            match requests.caller.is_peered {
                true => Box::pin(self.until_routed(&requests.caller, renewal)).await,
                false => renewal.await,
            }
            // Only lictor's sidecar repeats a request that crosses the close.
            if !requests.is_lictor_peer {
                session.retire();
                std::future::pending::<()>().await;
            }
        };
        match &requests.backend {
            Some(backend) => _ = Box::pin(backend.retired.run_until_cancelled(renewed)).await,
            None => renewed.await,
        }
        session.close();
        let Some(export) = requests.backend.as_ref().filter(|it| it.export.is_some()) else {
            return std::future::pending().await;
        };
        Box::pin(export.retired.cancelled()).await;
        Box::pin(sleep(RETIRED_EXPORT_GRACE)).await;
        Outcome::because(Class::Drained, "the exported service no longer has routes")
    }

    /// Runs `other`, but returns early if a mesh gateway should route the caller's requests.
    async fn until_routed(&self, caller: &Caller, other: impl Future<Output = ()>) {
        let mut policy = self.state.policy.subscribe();
        let is_routed = |policy: &Option<Arc<Policy>>| {
            let cluster =
                policy.as_ref().and_then(|it| it.peered_cluster(caller.id.trust_domain()));
            cluster.is_some_and(|it| it.is_routed)
        };
        let routed = async {
            drop(policy.wait_for(is_routed).await);
            sleep(UNROUTED_LIFETIME).await;
        };
        tokio::select! {
            () = routed => {}
            () = other => {}
        }
    }
}

/// Returns whether a request keeps running. The rejection of a denied request takes far less time.
async fn is_streaming(session: &Session) -> bool {
    for _ in 0..5 {
        if !session.has_running_requests() {
            return false;
        }
        sleep(Duration::from_millis(10)).await;
    }
    true
}
