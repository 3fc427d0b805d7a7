//! Deadlines for blocking calls.

use std::{
    io::{self, Write},
    process::{self, Command, Output, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// Time limit for an external program. The slowest one is a `helm upgrade` of up to four minutes.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Time limit for a program that downloads or compiles.
pub const BUILD_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// Like [`Command::output`], but fails after [`COMMAND_TIMEOUT`].
pub fn output(command: &mut Command) -> io::Result<Output> {
    output_within(command, "", COMMAND_TIMEOUT)
}

/// Runs a command with `input` on stdin. After `limit`, kills the command and returns an error that
/// names it.
pub fn output_within(command: &mut Command, input: &str, limit: Duration) -> io::Result<Output> {
    let stdin = if input.is_empty() { Stdio::null() } else { Stdio::piped() };
    let mut child = command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (id, input) = (Pid::from_raw(child.id().cast_signed()), input.to_owned());
    let (sender, receiver) = mpsc::channel();
    // The thread is not joined, because a process that is blocked in the kernel survives SIGKILL.
    thread::spawn(move || {
        let written =
            child.stdin.take().map_or(Ok(()), |mut pipe| pipe.write_all(input.as_bytes()));
        let result = match child.wait_with_output() {
            Ok(output) if output.status.success() => written.map(|()| output),
            failed => failed,
        };
        sender.send(result).ok();
    });
    receiver.recv_timeout(limit).unwrap_or_else(|_| {
        kill(id, Signal::SIGKILL).ok();
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("waited {limit:?} for {command:?}")))
    })
}

/// Ends the test program unless it is dropped in time. A blocked thread cannot be interrupted.
pub struct Watchdog {
    _cancel: mpsc::Sender<()>,
}

impl Watchdog {
    /// Guards a polling loop of `limit`. Allows its last probe to run into [`COMMAND_TIMEOUT`].
    pub fn for_wait(limit: Duration, what: &str) -> Self {
        Self::start(limit + COMMAND_TIMEOUT + Duration::from_secs(10), what)
    }

    fn start(limit: Duration, what: &str) -> Self {
        let test = thread::current().name().unwrap_or("a test").to_owned();
        let message = format!("{test} is blocked: waited {limit:?} for {what}\n");
        let (cancel, cancelled) = mpsc::channel();
        thread::spawn(move || {
            if cancelled.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
                // The test harness would capture the output of `eprintln!`.
                io::stderr().write_all(message.as_bytes()).ok();
                process::exit(101);
            }
        });
        Self { _cancel: cancel }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_gets_its_input() {
        let output = output_within(&mut Command::new("cat"), "text", COMMAND_TIMEOUT).unwrap();
        assert_eq!(output.stdout, b"text");
    }

    #[test]
    fn timeout_names_the_command() {
        let result = output_within(Command::new("sleep").arg("60"), "", Duration::from_millis(10));
        assert_eq!(result.unwrap_err().to_string(), r#"waited 10ms for "sleep" "60""#);
    }

    #[test]
    fn watchdog_names_the_blocked_test() {
        // The watchdog ends its process, so the test runs itself as a child.
        if std::env::var_os("LICTOR_TEST_BLOCKS").is_some() {
            let _watchdog = Watchdog::start(Duration::from_millis(10), "a leader");
            thread::park_timeout(Duration::from_secs(60));
            panic!("the watchdog did not end the process");
        }
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.arg("watchdog_names_the_blocked_test").env("LICTOR_TEST_BLOCKS", "1");
        let output = output(&mut test).unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("blocked_test is blocked: waited 10ms for a leader"), "{error}");
        assert_eq!(output.status.code(), Some(101));
    }
}
