//! Gives a starting Envoy its last configuration while the servers do not respond.
//!
//! The stream ends once Envoy has the configuration. Envoy keeps it, and retries like any other
//! Envoy in an outage.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use lictor_api::{
    mesh::{ACL_TOKEN, saved::SERVER_WAIT},
    server::{
        PROTOCOL_VERSION,
        v1::{Header, HttpRequest, forward_client::ForwardClient},
    },
};
use lictor_server::ca::sign::pem_expiry;
use lictor_xds::{Kind, Request, Session};
use prost::Message as _;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use super::Requests;
use crate::{ResponseStream, recordings::Owner, relay::Relay};

/// Envoy requests the last resources right after it has acknowledged the listeners.
const QUIET_TIME: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULTS_INTERVAL: Duration = Duration::from_secs(60);

/// Returns `None` unless `first` comes from a new Envoy that has a usable recording.
pub(super) fn start(relay: &Relay, owner: &Owner, first: &[u8]) -> Option<Box<Session>> {
    let (resources, certificate) = relay.recordings.find(owner, |it| it.envoy.replay())??;
    let first = Request::decode(first).ok()?;
    if first.type_url != Kind::Cluster.type_url() || !first.initial_versions.is_empty() {
        return None;
    }
    relay.authorize_replay(owner).ok()?;
    let proxy = owner.proxy.id.as_deref();
    if !pem_expiry(&certificate).is_ok_and(|end| end > SystemTime::now()) {
        tracing::warn!(proxy, "ignoring the saved state of Envoy: its certificate has expired");
        relay.recordings.remove(owner);
        return None;
    }
    tracing::warn!(proxy, "the servers have not responded, starting Envoy from the saved state");
    let mut session = Box::<Session>::default();
    session.set_resources(resources);
    session.receive(first).ok()?;
    Some(session)
}

pub(super) fn serve(session: Box<Session>, requests: Requests) -> ResponseStream<Vec<u8>> {
    let next = |(mut session, mut requests): (Box<Session>, Requests)| async move {
        loop {
            if let Some(response) = session.next_response() {
                return Some((Ok(response), (session, requests)));
            }
            let is_complete = session.has_sent_listeners() && !session.awaits_acknowledgement();
            let limit = if is_complete { QUIET_TIME } else { REQUEST_TIMEOUT };
            let request = timeout(limit, requests.next()).await.ok()??.ok()?;
            session.receive(Request::decode(request).ok()?).ok()?;
        }
    };
    stream::unfold((session, requests), next).boxed()
}

/// Keeps the saved `proxy-defaults` entry current, because a stream outlasts its changes.
/// Never returns.
pub(super) async fn refresh_proxy_defaults(relay: Relay, credentials: MetadataMap) {
    loop {
        tokio::time::sleep(DEFAULTS_INTERVAL).await;
        Box::pin(keep_proxy_defaults(&relay, credentials.clone())).await;
    }
}

/// `connect envoy` needs this entry for the bootstrap. A failed read keeps the earlier one.
pub(super) async fn keep_proxy_defaults(relay: &Relay, credentials: MetadataMap) {
    let config = relay.agent.config.load_full();
    let token = credentials.get(ACL_TOKEN).map(|it| Bytes::copy_from_slice(it.as_bytes()));
    let request = HttpRequest {
        protocol_version: PROTOCOL_VERSION,
        method: "GET".to_owned(),
        uri: "/v1/config/proxy-defaults/global?stale".to_owned(),
        headers: Vec::from_iter(token.map(|value| Header { name: ACL_TOKEN.to_owned(), value })),
        datacenter: config.datacenter.clone(),
        node: config.node_name.clone(),
        ..HttpRequest::default()
    };
    let read = async { ForwardClient::new(relay.connect().await?).http(request).await };
    let Ok(Ok(response)) = timeout(SERVER_WAIT, read).await else { return };
    let entry = match response.into_inner() {
        found if found.status == 200 => found.body.into(),
        missing if missing.status == 404 => b"{}".to_vec(),
        _ => return,
    };
    relay.agent.saved_proxy_defaults.store(Some(Arc::new(entry)));
}
