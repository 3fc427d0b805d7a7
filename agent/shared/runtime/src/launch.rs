//! Starts other programs without the settings that lictor changes for its own process.
//!
//! A child inherits two of them: the allocator turns off transparent huge pages, and agents and
//! proxies raise their limit of open files.
//!
//! Only the child itself can change its limit in time, or ask to be killed with its parent. Without
//! unsafe code between `fork` and `exec`, this binary then runs once more as the *launcher*.

use std::{
    env, io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::OnceLock,
};

use nix::{
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
        signal::Signal,
    },
    unistd::getppid,
};
use parking_lot::Mutex;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// The launcher's `argv[0]`. A binary that calls [`enable_launcher`] must pass the further arguments
/// to [`run_launcher`].
pub const LAUNCHER: &str = "lictor-child";
/// Replaces the parent's ID for a program that may outlive it.
const ANY_PARENT: &str = "any";

/// The soft limit of open files with which this process has started.
static INITIAL_FILE_LIMIT: OnceLock<u64> = OnceLock::new();

/// Records the settings that children get. Call this before any of them changes.
pub fn enable_launcher() {
    if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        INITIAL_FILE_LIMIT.get_or_init(|| soft);
    }
}

/// Returns the command for `program`. Start it with [`spawn`].
pub fn command(program: &str) -> Command {
    let is_raised = |initial: &&u64| {
        getrlimit(Resource::RLIMIT_NOFILE).is_ok_and(|(current, _)| current != **initial)
    };
    // A missing program needs no launcher, and fails with the usual error.
    match INITIAL_FILE_LIMIT.get().filter(is_raised).filter(|_| exists(program)) {
        Some(open_files) => launcher(ANY_PARENT, *open_files, program),
        None => Command::new(program),
    }
}

/// Like [`command`], for a program that is killed when this process dies, even from SIGKILL. Spawn
/// it from the main thread, because the kernel watches the spawning thread.
///
/// # Errors
/// The limit of open files is unknown.
pub fn bound_command(program: &str) -> io::Result<Command> {
    let (current, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let open_files = INITIAL_FILE_LIMIT.get().copied().unwrap_or(current);
    Ok(launcher(&process::id().to_string(), open_files, program))
}

fn launcher(parent: &str, open_files: u64, program: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(LAUNCHER).args([parent, &open_files.to_string(), program]);
    command
}

/// Returns whether `program` is a file, or is found in `PATH`.
pub fn exists(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).exists();
    }
    let is_in = |directory: PathBuf| directory.join(program).is_file();
    env::var_os("PATH").is_none_or(|path| env::split_paths(&path).any(is_in))
}

/// Calls `start`, which starts a child, while huge pages are allowed. A child keeps the setting that
/// it starts with.
pub fn spawn<T>(start: impl FnOnce() -> T) -> T {
    static SPAWNING: Mutex<()> = Mutex::new(());
    let _spawning = SPAWNING.lock();
    // Sandboxes that reject these calls have no huge pages.
    let was_disabled = transparent_huge_pages_are_disabled().unwrap_or(false);
    disable_transparent_huge_pages(false).ok();
    let child = start();
    disable_transparent_huge_pages(was_disabled).ok();
    child
}

/// Replaces this process with the program of `command`. Returns only on failure.
pub fn exec(command: &mut Command) -> io::Error {
    let restored = INITIAL_FILE_LIMIT.get().map_or(Ok(()), |limit| set_file_limit(*limit));
    restored.err().unwrap_or_else(|| spawn(|| command.exec()))
}

/// Executes the program that the launcher's `arguments` name. Returns it with the error, on failure.
pub fn run_launcher(arguments: &[String]) -> (&str, io::Error) {
    let [parent, open_files, program, arguments @ ..] = arguments else {
        return (LAUNCHER, io::ErrorKind::InvalidInput.into());
    };
    let prepared = bind_to(parent)
        .and_then(|()| set_file_limit(open_files.parse().map_err(io::Error::other)?));
    (
        program,
        prepared.err().unwrap_or_else(|| spawn(|| Command::new(program).args(arguments).exec())),
    )
}

fn bind_to(parent: &str) -> io::Result<()> {
    if parent == ANY_PARENT {
        return Ok(());
    }
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    if getppid().to_string() != parent {
        return Err(io::Error::other("the parent process has ended"));
    }
    Ok(())
}

fn set_file_limit(soft: u64) -> io::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, soft.min(hard), hard)?)
}
