//! `lictor connect proxy -register`: keeps the proxy registered with its agent while it runs.
//!
//! COMPAT: a sidecar's service name, ID and check match Consul's.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use lictor_api::client::{Client, ClientError, escape};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::registered_token::RegisteredToken;

/// Interval between heartbeats, a third of the check's TTL.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of each request to the agent. Short enough that another heartbeat fits in the TTL after
/// one times out.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Registration {
    id: String,
    definition: Value,
    /// A gateway has a TCP check instead of a TTL check.
    pub(super) is_gateway: bool,
    is_registered: bool,
}

impl Registration {
    /// Builds the registration of a proxy for `service` that listens on `listen`. The optional
    /// `suffix` distinguishes several proxies of one service.
    pub(super) fn new(service: &str, suffix: &str, listen: SocketAddr) -> Self {
        let name = format!("{service}-proxy");
        let id = if suffix.is_empty() { name.clone() } else { format!("{name}-{suffix}") };
        let ip = listen.ip();
        let definition = json!({
            "Kind": "connect-proxy",
            "ID": id,
            "Name": name,
            "Address": if ip.is_unspecified() { String::new() } else { ip.to_string() },
            "Port": listen.port(),
            "Proxy": { "DestinationServiceName": service },
            "Check": {
                "CheckID": check_id(&id),
                "Name": "proxy heartbeat",
                "TTL": "30s",
                "Status": "passing",
            },
        });
        Self { id, definition, is_gateway: false, is_registered: false }
    }

    pub(super) fn of_gateway(id: &str, definition: Value, is_registered: bool) -> Self {
        Self { id: id.to_owned(), definition, is_gateway: true, is_registered }
    }

    pub(super) async fn register(&self, client: &Client) -> Result<(), ClientError> {
        client.put_json("/v1/agent/service/register", &[], &self.definition).await.map(drop)
    }

    /// Returns whether the agent still has the registration. Also renews a sidecar's TTL check.
    async fn heartbeat(&self, client: &Client) -> bool {
        if self.is_gateway {
            let path = format!("/v1/agent/service/{}", escape(&self.id));
            return client.get(&path, &[]).await.is_ok_and(|answer| answer.status.is_success());
        }
        let path = format!("/v1/agent/check/pass/{}", escape(&check_id(&self.id)));
        client.put(&path, &[], Bytes::new()).await.is_ok()
    }

    /// Registers the proxy and sends heartbeats. Registers it again whenever a heartbeat fails or
    /// the token changes.
    pub(super) async fn maintain(&self, client: &Client, mut token: RegisteredToken) -> ! {
        let (id, mut is_registered) = (&self.id, self.is_registered);
        loop {
            // These errors are dropped, because the registration below logs any lasting failure.
            is_registered = is_registered
                && token.renew(|| self.register(client)).await.is_ok()
                && self.heartbeat(client).await;
            if !is_registered {
                match self.register(client).await {
                    Ok(()) => {
                        is_registered = true;
                        tracing::info!(target: "connect", id, "registered the proxy");
                    }
                    Err(error) => {
                        tracing::warn!(target: "connect", id, %error, "failed to register the proxy");
                    }
                }
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Deregisters the proxy. If that fails, its check becomes critical.
    pub(super) async fn deregister(&self, client: &Client) {
        let path = format!("/v1/agent/service/deregister/{}", escape(&self.id));
        if let Err(error) = client.put(&path, &[], Bytes::new()).await {
            tracing::warn!(target: "connect", id = self.id, %error, "failed to deregister the proxy");
        }
    }
}

fn check_id(id: &str) -> String {
    format!("{id}-ttl")
}
