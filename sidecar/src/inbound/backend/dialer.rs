//! Opens connections to the instances of a backend, with or without TLS.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use lictor_l7::pool::Lease;
use lictor_sidecar_base::{
    drain::Drain,
    outcome::{Class, Outcome},
};
use lictor_sidecar_net::dial::{AddressScope, DnsCache};
use tokio::time::timeout;

use super::tls::{OriginTls, TlsClient};
use crate::{
    inbound::stream::ApplicationStream,
    upstream::{
        ClusterHandle, Failover,
        cluster::{Attempt, Instance},
        connection::{self, Timeouts},
        origin::HttpVersion,
    },
};

static PLAINTEXT: LazyLock<Arc<Option<TlsClient>>> = LazyLock::new(Arc::default);

/// The settings for the attempts of one connection or request.
pub(super) struct Dialer<'a> {
    dns: &'a Arc<DnsCache>,
    scope: AddressScope,
    timeouts: Timeouts,
    /// Also the generation of pooled connections, which therefore never outlive their settings.
    tls: Arc<Option<TlsClient>>,
    drain: &'a Drain,
}

impl<'a> Dialer<'a> {
    /// # Errors
    /// The files of `tls` cannot be used.
    pub(super) async fn new(
        cluster: &'a ClusterHandle,
        failover: &Failover<'_>,
        tls: Option<&OriginTls>,
        scope: AddressScope,
        drain: &'a Drain,
    ) -> Result<Self, Outcome> {
        let tls = match tls {
            Some(tls) => {
                tls.client().await.map_err(|error| Outcome::because(Class::DialFailed, error))?
            }
            None => Arc::clone(&PLAINTEXT),
        };
        Ok(Self { dns: &cluster.state.dns, scope, timeouts: failover.timeouts, tls, drain })
    }

    pub(super) fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Opens a new connection. `version` is `None` for a TCP stream.
    pub(super) async fn dial(
        &self,
        instance: Arc<Instance>,
        version: Option<HttpVersion>,
    ) -> Result<(ApplicationStream, SocketAddr), connection::Error> {
        if instance.spiffe_id.is_some() {
            // The servers send only instances without a sidecar.
            return Err(connection::Error::NoApplication);
        }
        let timeouts = self.timeouts;
        let (tcp, address) =
            connection::dial_tcp(self.dns, &instance, self.scope, timeouts.connect).await?;
        let Some(tls) = &*self.tls else { return Ok((ApplicationStream::Plain(tcp), address)) };
        let handshake = Box::pin(tls.connect(tcp, &instance.host, version));
        let secured = timeout(timeouts.handshake, handshake).await;
        let secured = secured.map_err(|_| connection::Error::TimedOut(timeouts.handshake))?;
        Ok((ApplicationStream::Tls(secured.map_err(connection::Error::Handshake)?), address))
    }

    /// Picks the next instance, and returns a pooled or a new HTTP connection to it.
    pub(super) async fn lease_next(
        &self,
        failover: &mut Failover<'_>,
        is_http2: bool,
    ) -> Option<(Lease, Attempt)> {
        let first = failover.pick()?;
        if let Some(lease) = self.take_pooled(&first.instance, is_http2) {
            return Some((lease, first));
        }
        Box::pin(failover.connect(Some(first), |instance| Box::pin(self.lease(instance, is_http2))))
            .await
    }

    /// Drops the connections to addresses that the instance's host name has lost, or that are forbidden.
    fn take_pooled(&self, instance: &Instance, is_http2: bool) -> Option<Lease> {
        let pools = instance.pools.current();
        loop {
            let lease = pools.http.take(is_http2, &self.tls)?;
            let address = lease.address().ip();
            if self.scope.check(address).is_ok()
                && self.dns.is_current(&instance.host, address, &self.drain.tasks)
            {
                return Some(lease);
            }
            pools.http.drop_connections_to(lease.address());
        }
    }

    async fn lease(
        &self,
        instance: Arc<Instance>,
        is_http2: bool,
    ) -> Result<Lease, connection::Error> {
        let version = HttpVersion::new(is_http2);
        let dial = async {
            let (stream, address) = self.dial(Arc::clone(&instance), Some(version)).await?;
            Ok::<_, connection::Error>((stream.into_socket(), address))
        };
        let limit = self.timeouts.response;
        instance
            .pools
            .current()
            .http
            .take_or_open(is_http2, &self.tls, self.drain, limit, dial)
            .await
    }
}

/// Converts the result of a [`Failover`]. A request that may have reached an instance keeps its
/// class, so that the caller does not send it again.
pub(super) fn as_dial_failure(failure: Outcome) -> Outcome {
    match failure.class {
        Class::UpstreamReset => failure,
        _ => Outcome { class: Class::DialFailed, ..failure },
    }
}
