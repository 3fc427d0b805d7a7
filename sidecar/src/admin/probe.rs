//! `lictor-sidecar probe`: requests the sidecar's readiness from its admin listener.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{Request, header};
use lictor_sidecar_net::fetch::{self, Failure};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const MAX_RESPONSE_BYTES: usize = 4096;

/// Queries the admin listener at `admin`. Returns the status line if the sidecar is ready.
///
/// # Errors
/// The reason why the sidecar is not ready, or why the request failed.
pub async fn probe(admin: SocketAddr) -> Result<String, String> {
    let response = tokio::time::timeout(PROBE_TIMEOUT, get_ready(admin)).await;
    match response {
        Ok(Ok((true, text))) => Ok(text),
        Ok(Ok((false, text))) => Err(format!("not ready: {text}")),
        Ok(Err(error)) => Err(format!("failed to query {admin}: {error}")),
        Err(_) => Err(format!("failed to query {admin}: no response within {PROBE_TIMEOUT:?}")),
    }
}

/// Repeats [`probe`] for up to `wait`. kubelet publishes a warning for each failed probe, even if
/// the sidecar is only starting slowly.
///
/// # Errors
/// The error of the last probe.
pub async fn wait_until_ready(admin: SocketAddr, wait: Duration) -> Result<String, String> {
    let deadline = tokio::time::Instant::now() + wait;
    loop {
        let result = probe(admin).await;
        if result.is_ok() || tokio::time::Instant::now() >= deadline {
            return result;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Requests `/ready`. Returns whether the status is a success, and the body.
async fn get_ready(admin: SocketAddr) -> Result<(bool, String), Failure> {
    let request =
        Request::get("/ready").header(header::HOST, admin.to_string()).body(Bytes::new())?;
    let response = fetch::send(admin, request, MAX_RESPONSE_BYTES).await?;
    let text = String::from_utf8_lossy(response.body()).trim().to_owned();
    Ok((response.status().is_success(), text))
}
