//! Starts a program that is killed when this process dies, and runs [`launch::LAUNCHER`].

use std::{io, process::ExitCode};

use lictor_cli::output;
use lictor_runtime::launch;
use tokio::process::Command;

/// The exit codes of a shell for these failures.
pub(super) const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;

/// Returns the [`launch::bound_command`] for the program and arguments in `words`.
pub(super) fn command(words: &[String]) -> io::Result<Command> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::from(launch::bound_command(program)?);
    command.args(arguments);
    Ok(command)
}

pub(super) fn main(args: &[String]) -> ExitCode {
    let (program, error) = launch::run_launcher(args);
    output::print_error_line(format!("Error running {program:?}: {error}"));
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE })
}
