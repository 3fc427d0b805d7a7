//! The engine's reports about connections and requests. The embedding proxy turns them into logs,
//! metrics and traces.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use lictor_copy::Bytes as ByteCounts;
use lictor_sidecar_base::outcome::Outcome;

/// Follows one client connection.
pub trait ConnectionRecord: Sync {
    fn bytes(&self) -> &ByteCounts;

    /// Returns when no byte has been counted for `limit`. [`Duration::MAX`] disables the limit. The
    /// engine polls the future in the task that counts the bytes, and after it has counted them.
    fn track_until_idle(&self, limit: Duration) -> impl Future<Output = Outcome> + Send;
}

/// Follows one request, and is dropped when the request has ended. Without a call of
/// [`Self::complete`] or [`Self::fail`], the client went away.
pub trait RequestRecord: Send + Unpin + 'static {
    fn set_response(&mut self, status: StatusCode, headers: &HeaderMap);

    /// Records that a part of the response body has arrived, and that more follows.
    fn receive_body(&mut self);

    /// Records that the client is ready for a part of the body that has not arrived.
    fn await_body(&mut self);

    fn add_response_bytes(&mut self, bytes: usize);

    /// Records how much of the request body has been read so far.
    fn set_request_bytes(&mut self, bytes: u64);

    fn set_trailers(&mut self, trailers: &HeaderMap);

    /// Records that this proxy made the response or broke it off.
    fn fail(&mut self, outcome: Outcome);

    /// Records that the response has ended normally.
    fn complete(&mut self);
}
