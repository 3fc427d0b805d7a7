//! The process's limit on open files.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Enough files for all connection limits.
const WANTED_FILES: u64 = 65_536;

/// Raises the soft limit, which is often 1,024, as far as the hard limit allows. Returns the limit
/// that is in effect.
pub(super) fn raise() -> usize {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return usize::MAX };
    let wanted = hard.min(WANTED_FILES);
    let is_raised = soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok();
    usize::try_from(if is_raised { wanted } else { soft }).unwrap_or(usize::MAX)
}
