//! Connects a mesh gateway to a sidecar or to another gateway.
//!
//! An attempt succeeds when the ClientHello gets a response, because the kernel of a frozen process
//! still accepts connections. A ClientHello has no application data, so it is safe to send again.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use lictor_sidecar_base::outcome::Outcome;
use lictor_sidecar_net::dial::{AddressScope, DnsCache};
use lictor_sidecar_telemetry::access_log::Record;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};

use crate::upstream::{
    ClusterHandle, Failover,
    cluster::{Attempt, CallKind, Instance, Selection},
    connection::{Error, Timeouts, dial_tcp},
};

/// Returns a connection whose response to `hello` is still in the socket.
pub(super) async fn connect(
    cluster: &ClusterHandle,
    hello: Box<[u8]>,
    scope: AddressScope,
    record: &mut Record,
) -> Result<(TcpStream, Attempt), Outcome> {
    record.peer_datacenter = cluster.peer(None).and_then(|peer| peer.datacenter.clone());
    // The gateway cannot see that an application is down, so a choice by open connections would
    // prefer that instance.
    let selection = Selection { kind: CallKind::Passthrough, ..Selection::default() };
    let mut failover = Failover::begin(cluster, selection).await?;
    let (dns, timeouts) = (&cluster.state.dns, failover.timeouts);
    let connecting =
        failover.connect(None, |to| Box::pin(send_hello(dns, to, &hello, scope, timeouts)));
    let Some(((stream, address), attempt)) = connecting.await else {
        record.dst_addr = failover.last_address();
        let failure = failover.into_failure();
        return Err(cluster.add_remote_problem(&failure).unwrap_or(failure));
    };
    attempt.instance.record_connect_time(attempt.began.elapsed());
    attempt.succeeded(Instant::now());
    record.dst_addr = Some(address);
    *record.bytes.sent.get_mut() += hello.len() as u64;
    Ok((stream, attempt))
}

async fn send_hello(
    dns: &DnsCache,
    instance: Arc<Instance>,
    hello: &[u8],
    scope: AddressScope,
    timeouts: Timeouts,
) -> Result<(TcpStream, SocketAddr), Error> {
    let (mut stream, address) = dial_tcp(dns, &instance, scope, timeouts.connect).await?;
    // The connect timeout does not apply, because the caller limits its own handshake.
    let responded = timeout(timeouts.response, async {
        stream.write_all(hello).await?;
        stream.peek(&mut [0]).await
    });
    match responded.await {
        Ok(Ok(1..)) => Ok((stream, address)),
        Ok(_) => Err(Error::HelloRefused),
        Err(_) => Err(Error::TimedOut(timeouts.response)),
    }
}
