//! Sends one HTTP request to the instances of a backend.
//!
//! INVARIANT: a request that may have reached an instance is never sent again. Retries are left to
//! the caller's sidecar, which knows the route.

use std::{net::IpAddr, time::Instant};

use http::{HeaderValue, Response, header, request::Parts};
use lictor_l7::{
    headers::{FORWARDED_PROTO, build_request, set_https_scheme},
    pool::{SendError, UpstreamBody},
    request_body::ClientBody,
};
use lictor_sidecar_base::outcome::{Class, Outcome};

use super::dialer::{Dialer, as_dial_failure};
use crate::{
    l7::TrackedRequest,
    upstream::{
        ClusterHandle, Failover,
        cluster::Reply,
        request_result::{ClosedConnection, StaleConnections},
    },
};

pub(super) struct Forwarding<'a> {
    pub(super) cluster: &'a ClusterHandle,
    pub(super) head: &'a mut Parts,
    pub(super) upload: &'a ClientBody,
    pub(super) record: &'a mut TrackedRequest,
    pub(super) is_http2: bool,
    pub(super) rewrites_host: bool,
}

impl Forwarding<'_> {
    /// Tries instances until the request may have reached one.
    pub(super) async fn send(
        &mut self,
        mut failover: Failover<'_>,
        dialer: &Dialer<'_>,
    ) -> Result<Response<UpstreamBody>, Outcome> {
        let original_host = self.head.headers.get(header::HOST).cloned();
        // A server that trusts the header would redirect to HTTPS forever.
        if dialer.uses_tls() {
            self.head.headers.insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
        }
        let mut stale_connections = StaleConnections::default();
        while let Some((lease, attempt)) = dialer.lease_next(&mut failover, self.is_http2).await {
            let Some(body) = self.upload.begin_attempt() else { break };
            if self.rewrites_host {
                let host =
                    host_header(&attempt.instance.host, attempt.instance.port, dialer.uses_tls());
                if let Some(host) = host.or_else(|| original_host.clone()) {
                    self.head.headers.insert(header::HOST, host);
                }
            }
            let mut request = build_request(self.head, self.is_http2, body)?;
            if self.is_http2 && dialer.uses_tls() {
                set_https_scheme(&mut request);
            }
            let is_reused = lease.is_reused;
            self.record.telemetry.set_destination(lease.address());
            let attempt = self.record.attempt.insert(attempt);
            attempt.send_request(Instant::now());
            let SendError { is_unreached, reason } = match lease.send(request).await {
                Ok(response) => {
                    attempt.succeeded(Instant::now());
                    self.cluster.record_response(attempt, Reply::of(&response));
                    return Ok(response);
                }
                Err(error) => error,
            };
            let Some(mut attempt) = self.record.attempt.take() else { break };
            if let Some(failure) = self.upload.take_failure() {
                return Err(failure);
            }
            failover.set_last_failure(&attempt.instance, Class::UpstreamReset, &reason);
            if !is_unreached {
                self.cluster.record_response(&mut attempt, Reply::ServerError);
                break;
            }
            let closed = ClosedConnection { is_reused, is_http2_application: self.is_http2 };
            stale_connections.record(&mut failover, &attempt, closed, &reason);
            if !self.upload.abort_for_retry(|| true) {
                break;
            }
        }
        Err(self.upload.take_failure().unwrap_or_else(|| as_dial_failure(failover.into_failure())))
    }
}

/// Returns the `host` header for an instance, or `None` if it has only an IP address.
fn host_header(host: &str, port: u16, uses_tls: bool) -> Option<HeaderValue> {
    if host.parse::<IpAddr>().is_ok() {
        return None;
    }
    let (host, default_port) = (host.trim_end_matches('.'), if uses_tls { 443 } else { 80 });
    let authority = if port == default_port { host.to_owned() } else { format!("{host}:{port}") };
    HeaderValue::try_from(authority).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_header_omits_the_default_port_and_ip_addresses() {
        for (host, port, uses_tls, expected) in [
            ("bank.test.", 443, true, Some("bank.test")),
            ("bank.test", 80, false, Some("bank.test")),
            ("bank.test", 443, false, Some("bank.test:443")),
            ("bank.test", 80, true, Some("bank.test:80")),
            ("2001:db8::1", 80, false, None),
        ] {
            assert_eq!(host_header(host, port, uses_tls), expected.map(HeaderValue::from_static));
        }
    }
}
