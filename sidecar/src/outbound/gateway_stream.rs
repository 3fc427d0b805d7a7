//! Forwards the TCP connection of a gateway's client to a backend, with or without mTLS.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_copy::OriginTlsStream;
use lictor_l7::{
    server::ClientStream,
    transport::{PeerTrust, while_trusted},
};
use lictor_sidecar_base::{
    count::ConnectionGuard,
    outcome::{Class, Outcome},
};
use lictor_sidecar_telemetry::access_log::Record;

use super::{NotEstablished, Outbound, destination::Destination};
use crate::{
    l7::InstanceTrust,
    upstream::{
        EstablishedStream, Failover,
        cluster::{Attempt, Instance, Selection},
        connection::Connected,
        origin::BackendTls,
    },
};

pub(crate) enum BackendStream {
    Direct(EstablishedStream),
    /// With the trust in the backend's sidecar, if it has one.
    Tls(Box<OriginTlsStream>, Option<Box<dyn PeerTrust>>, Attempt),
}

impl Outbound {
    /// Opens a TCP stream to an instance. The guard counts the stream toward the upstream's limit.
    /// If the client's own TLS `passes_through`, the backend's TLS settings do not apply.
    pub(crate) async fn connect_for_gateway(
        &self,
        record: &mut Record,
        passes_through: bool,
    ) -> Result<(BackendStream, ConnectionGuard<'_>), Outcome> {
        (record.service, record.is_pending_call) = (self.cluster.service_label(), true);
        let counted = self
            .admit_connection(self.cluster.max_connections())
            .inspect_err(|refused| self.count_connection(record, None, refused.class, &[]))?;
        if let Some(tls) = self.cluster.tls.as_deref().filter(|_| !passes_through) {
            let mut instance = None;
            let connected = self.connect_with_tls(tls, record, &mut instance).await;
            let result = connected.as_ref().map_or_else(|failure| failure.class, |_| Class::Ok);
            self.count_connection(record, instance.as_ref(), result, &[]);
            return Ok((connected?, counted));
        }
        match self.connect_to_instance(None, record, Destination::Any).await {
            Ok(established) => Ok((BackendStream::Direct(established), counted)),
            Err(NotEstablished::Failed(outcome)) => Err(outcome),
            // Unlike a sidecar, a gateway never falls back to plaintext.
            Err(NotEstablished::NoTargetPorts(..)) => {
                self.count_connection(record, None, Class::Unsupported, &[]);
                Err(Outcome::because(Class::Unsupported, "the sidecar cannot reach this port"))
            }
        }
    }

    async fn connect_with_tls(
        &self,
        tls: &BackendTls,
        record: &mut Record,
        last_instance: &mut Option<Arc<Instance>>,
    ) -> Result<BackendStream, Outcome> {
        let mut failover = Failover::begin(&self.cluster, Selection::default()).await?;
        let (state, identity) = (&*self.cluster.state, Arc::clone(&failover.identity));
        let (own, timeouts) = ((&*state.dns, &identity), failover.timeouts);
        let connecting = failover.connect(None, |to| Box::pin(tls.dial(own, to, timeouts, None)));
        let Some(((stream, address, sidecar), attempt)) = connecting.await else {
            (record.dst_addr, *last_instance) =
                (failover.last_address(), failover.last_instance().cloned());
            return Err(failover.into_failure());
        };
        attempt.succeeded(Instant::now());
        (record.dst_addr, *last_instance) = (Some(address), Some(Arc::clone(&attempt.instance)));
        record.identity.clone_from(&attempt.instance.spiffe_id);
        let trust = sidecar.map(|peer| InstanceTrust::watch(peer, state));
        Ok(BackendStream::Tls(stream, trust, attempt))
    }

    /// Copies until both directions have ended, or until `idle_timeout` has passed without data.
    pub(crate) async fn copy_for_gateway(
        &self,
        mut client: ClientStream<'_>,
        backend: BackendStream,
        record: &Record,
        idle_timeout: Duration,
    ) -> Outcome {
        let (bytes, group) = (&record.bytes, self.group);
        match backend {
            BackendStream::Direct((Connected::Mesh(upstream), attempt)) => {
                self.copy(client, (upstream, attempt), record, idle_timeout).await
            }
            BackendStream::Direct((Connected::Plaintext(mut socket), _attempt)) => {
                let copy = client.copy_to_application(&mut socket.0, bytes, group);
                until_idle(while_trusted(None, copy), record, idle_timeout).await
            }
            BackendStream::Tls(mut stream, trust, _attempt) => {
                let copy = client.copy_to_origin(&mut stream, bytes, group);
                until_idle(while_trusted(trust, copy), record, idle_timeout).await
            }
        }
    }
}

async fn until_idle(
    copy: impl Future<Output = Result<(), Outcome>>,
    record: &Record,
    idle_timeout: Duration,
) -> Outcome {
    tokio::select! {
        // Poll the copy first, so that the byte counts are current.
        biased;
        copied = copy => copied.err().unwrap_or(Outcome::new(Class::Ok)),
        idle = record.track_until_idle(idle_timeout) => idle,
    }
}
