//! The process's memory limit.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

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
