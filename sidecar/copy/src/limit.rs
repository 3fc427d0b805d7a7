//! The process's memory limit.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use socket2::SockRef;
use tokio::net::TcpStream;

/// Below this memory limit, the receive buffers of HTTP connections have a fixed size.
const SMALL_MEMORY_LIMIT: usize = 1 << 30;
/// That size. The kernel doubles it.
const FIXED_RECEIVE_BUFFER_BYTES: usize = 128 << 10;

/// Memory limit of the process, including its sockets.
static MEMORY_LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Sets the memory limit from which all connection budgets are derived. `bytes` includes socket
/// buffers. 0 means no known limit.
pub fn limit_memory(bytes: u64) {
    let bytes = usize::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    MEMORY_LIMIT.store(bytes.unwrap_or(usize::MAX), Relaxed);
}

/// Returns the memory limit in bytes, or `usize::MAX` if none is known.
pub fn memory_limit() -> usize {
    MEMORY_LIMIT.load(Relaxed)
}

/// Keeps the kernel from growing a socket's receive buffer to megabytes if memory is scarce. This
/// is for sockets that [`crate::bidirectional`] does not manage.
pub fn limit_receive_buffer(socket: &TcpStream) {
    if memory_limit() < SMALL_MEMORY_LIMIT {
        // The call fails only on a closed socket.
        drop(SockRef::from(socket).set_recv_buffer_size(FIXED_RECEIVE_BUFFER_BYTES));
    }
}
