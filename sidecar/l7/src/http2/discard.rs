//! Reads the rest of an upload after an early response. HTTP/2 allows a reset instead, but Java's
//! client then hangs, and others lose the response.

use std::{future::poll_fn, time::Duration};

use lictor_copy::memory_limit;
use lictor_sidecar_base::count::ConnectionCounter;
use tokio::{sync::oneshot, time::timeout};

use super::receive::ReceivedBody;

/// nginx lingers for the same times.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(30);
/// One upload is discarded at a time for each such part of the memory. The others get the reset.
const MEMORY_PER_UPLOAD: usize = 128 << 10;

static DISCARDED_UPLOADS: ConnectionCounter = ConnectionCounter::new();

pub(crate) async fn discard(rest: oneshot::Receiver<Box<ReceivedBody>>) {
    let Ok(mut body) = rest.await else { return };
    let Some(_counted) = DISCARDED_UPLOADS.add(memory_limit() / MEMORY_PER_UPLOAD) else { return };
    let read = async {
        while let Ok(Some(Ok(_))) =
            timeout(SILENCE_TIMEOUT, poll_fn(|cx| body.poll_frame(cx))).await
        {}
    };
    drop(timeout(TOTAL_TIMEOUT, read).await);
}
