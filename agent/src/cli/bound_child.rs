//! Starts a program that is killed when this process dies, even from SIGKILL.
//!
//! Only the child itself can request that from the kernel. Without unsafe code between `fork` and
//! `exec`, this binary runs once more under the name [`NAME`], and then executes the program.

use std::{
    io,
    os::unix::process::CommandExt as _,
    process::{self, ExitCode},
};

use lictor_cli::output;
use nix::{
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
        signal::Signal,
    },
    unistd::getppid,
};
use tokio::process::Command;

pub(super) const NAME: &str = "lictor-child";
/// The exit codes of a shell for these failures.
pub(super) const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;

/// Returns the command for the program and arguments in `words`. The program gets the current limit
/// of open files, even if this process raises its own later.
///
/// Spawn it from the main thread, because the kernel watches the spawning thread.
pub(super) fn command(words: &[String]) -> io::Result<Command> {
    let (open_files, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0(NAME).arg(process::id().to_string()).arg(open_files.to_string()).args(words);
    Ok(command)
}

pub(super) fn main(args: &[String]) -> ExitCode {
    let [parent, open_files, program, arguments @ ..] = args else { return ExitCode::FAILURE };
    let error = match prepare(parent, open_files) {
        Ok(()) => process::Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    output::print_error_line(format!("Error running {program:?}: {error}"));
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE })
}

fn prepare(parent: &str, open_files: &str) -> io::Result<()> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    if getppid().to_string() != parent {
        return Err(io::Error::other("the parent process has ended"));
    }
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, open_files.parse().map_err(io::Error::other)?, hard)?)
}
