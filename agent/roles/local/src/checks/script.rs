//! Script checks: exit code 0 is passing, 1 is a warning, and any other code is critical. The
//! program's output becomes the check's output. Watch handlers and remote execution also use this
//! module to run programs.
//!
//! The program gets its own process group, which is killed on timeout or when the check is removed.
//! Stdout and stderr share one pipe, and only the end of the output is kept.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use lictor_api::{
    GoDuration,
    error::as_go,
    types::{agent::CheckDefinition, health::CheckStatus},
};
use lictor_runtime::program::feed;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    process::{Child, Command},
    time::{Instant, timeout},
};

use super::Outcome;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Total time to wait for output after the program exits. The wait is limited because a background
/// child may keep the pipe open forever.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// Time to wait for a killed program to exit. A process may survive if it is blocked on a hung disk
/// or belongs to another user, for example under sudo.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
/// Capacity of a pipe, and therefore the most unread output that a program can leave on exit.
const PIPE_CAPACITY_BYTES: usize = 64 * 1024;

/// The environment and standard input of a program.
#[derive(Debug, Clone, Copy)]
pub struct ProgramInput<'a> {
    /// Environment variables as name and value pairs.
    pub variables: &'a [(&'a str, &'a str)],
    /// Data for standard input.
    pub input: &'a [u8],
}

/// The last bytes of a program's output.
pub struct OutputTail {
    kept: Vec<u8>,
    limit: usize,
    total: usize,
}

impl OutputTail {
    /// Creates a buffer that keeps only the last `limit` bytes of a program's output.
    pub fn new(limit: usize) -> Self {
        Self { kept: Vec::new(), limit, total: 0 }
    }

    /// Appends output, discarding the oldest bytes over the limit.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len();
        self.kept.extend_from_slice(&bytes[bytes.len().saturating_sub(self.limit)..]);
        let excess = self.kept.len().saturating_sub(self.limit);
        self.kept.drain(..excess);
    }

    /// Returns the retained output, with a notice if it was truncated.
    pub fn into_text(self) -> String {
        let text = String::from_utf8_lossy(&self.kept);
        if self.total > self.limit {
            format!("Captured {} of {} bytes\n...\n{text}", self.limit, self.total)
        } else {
            text.into_owned()
        }
    }
}

/// Kills the process group on drop unless the program has exited.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn kill(&mut self) {
        if let Some(group) = self.0.take()
            && let Err(error) = killpg(group, Signal::SIGKILL)
        {
            tracing::debug!(target: "agent", %group, %error, "failed to kill script; it may have exited already");
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Holds a program that timed out and could not be killed. No replacement starts while the program
/// runs, so that stuck processes do not accumulate.
#[derive(Default)]
pub struct OrphanedProcess(Option<Box<Program>>);

/// Runs the check's program once.
pub(super) async fn run(definition: &CheckDefinition, orphan: &mut OrphanedProcess) -> Outcome {
    let limit = time_limit(definition);
    let mut tail = OutputTail::new(definition.output_max_size as usize);
    match execute(&definition.args, None, limit, &mut tail, orphan).await {
        Err(error) => Outcome::critical(error),
        Ok(None) => timeout_outcome(limit, tail),
        Ok(Some(exit)) => exit_outcome(exit.code(), tail),
    }
}

/// A running program. Its process group is killed on drop unless it has exited.
pub struct Program {
    /// The program's process group. This field is declared before `child` so that it is dropped
    /// first, which kills the whole group and not only the child process.
    group: ProcessGroup,
    child: Child,
    output: pipe::Receiver,
    /// Whether all write ends of `output` are closed.
    is_closed: bool,
    exit: Option<ExitStatus>,
    /// The number of bytes that may still be read from `output` after the program has exited.
    rest: usize,
    /// Remaining time to wait for more output after the program has exited.
    drain_budget: Duration,
}

impl Program {
    /// Starts a program.
    ///
    /// # Errors
    /// Returns a Go-style message if the program cannot be started.
    pub fn start(args: &[String], given: Option<ProgramInput<'_>>) -> Result<Self, String> {
        let (program, rest) = args.split_first().ok_or("no program to run")?;
        let failed = |error: io::Error| spawn_error_message(program, &error);
        let (reader, writer) = io::pipe().map_err(failed)?;
        let mut command = Command::from(lictor_runtime::launch::command(program));
        command.args(rest).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        command.stdout(writer.try_clone().map_err(failed)?).stderr(writer);
        if let Some(ProgramInput { variables, .. }) = given {
            command.envs(variables.iter().copied()).stdin(Stdio::piped());
        }
        // Hide systemd's notification socket. A child such as `systemctl` would send notifications
        // to it, and systemd logs a warning for each.
        command.env_remove("NOTIFY_SOCKET");
        let child = lictor_runtime::launch::spawn(|| command.spawn()).map_err(failed)?;
        // Drop `command`, because it holds the write end of the output pipe. The reader sees EOF
        // only after all write ends are closed.
        drop(command);
        let pid = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let group = ProcessGroup(pid);
        let output = pipe::Receiver::from_owned_fd(reader.into()).map_err(failed)?;
        let (rest, drain_budget) = (PIPE_CAPACITY_BYTES, OUTPUT_DRAIN_TIMEOUT);
        Ok(Self { group, child, output, is_closed: false, exit: None, rest, drain_budget })
    }

    /// Reads the program's output. Returns 0 once the program has exited and its output is drained,
    /// even if background children keep writing.
    ///
    /// # Errors
    /// Fails if the exit status cannot be read.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.exit.is_none() {
            tokio::select! {
                read = self.output.read(buffer), if !self.is_closed => match read {
                    Ok(count @ 1..) => return Ok(count),
                    Ok(0) | Err(_) => self.is_closed = true,
                },
                exit = self.child.wait() => {
                    self.exit = Some(exit?);
                    self.group.0 = None;
                }
            }
        }
        let (limit, began) = (self.rest.min(buffer.len()), Instant::now());
        let read = timeout(self.drain_budget, self.output.read(&mut buffer[..limit])).await;
        self.drain_budget = self.drain_budget.saturating_sub(began.elapsed());
        let Ok(read) = read else {
            tracing::debug!(target: "agent", "a program left a process that holds its output open");
            return Ok(0);
        };
        let count = read.unwrap_or(0);
        self.rest -= count;
        Ok(count)
    }

    /// Returns the exit code, or `None` if the program is running or was killed by a signal.
    pub fn exit_code(&self) -> Option<i32> {
        self.exit?.code()
    }

    /// Runs the program to completion. On timeout, kills the process group and returns `None`. A
    /// program that survives the kill is stored in `orphan`.
    async fn run(
        mut self,
        input: &[u8],
        limit: Duration,
        tail: &mut OutputTail,
        orphan: &mut OrphanedProcess,
    ) -> io::Result<Option<ExitStatus>> {
        let feeding = feed(self.child.stdin.take(), input);
        let finished = timeout(limit, async {
            tokio::select! {
                read = self.read_to_end(tail) => read,
                never = feeding => never.map(drop),
            }
        })
        .await;
        match finished {
            Ok(read) => read?,
            // The program exited in time. Only draining its output timed out.
            Err(_) if self.exit.is_some() => {}
            Err(_) => {
                self.group.kill();
                // Wait for the killed program to exit, and read the output that is still in its
                // pipe.
                let gone = timeout(KILL_TIMEOUT, self.read_to_end(tail)).await;
                match gone {
                    Ok(read) => read?,
                    Err(_) => orphan.0 = Some(Box::new(self)),
                }
                return Ok(None);
            }
        }
        Ok(self.exit)
    }

    async fn read_to_end(&mut self, tail: &mut OutputTail) -> io::Result<()> {
        let mut buffer = [0; 4096];
        loop {
            match self.read(&mut buffer).await? {
                0 => return Ok(()),
                count => tail.push(&buffer[..count]),
            }
        }
    }
}

/// Returns the timeout of a script check.
pub(super) fn time_limit(definition: &CheckDefinition) -> Duration {
    if definition.timeout.is_zero() { DEFAULT_TIMEOUT } else { definition.timeout.0 }
}

/// Returns the result for a program that exited. `code` is `None` if a signal killed the program.
pub(super) fn exit_outcome(code: Option<i32>, output: OutputTail) -> Outcome {
    let status = match code {
        Some(0) => CheckStatus::Passing,
        Some(1) => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    };
    Outcome { status, output: output.into_text() }
}

/// Returns the result for a program that timed out.
pub(super) fn timeout_outcome(limit: Duration, output: OutputTail) -> Outcome {
    let text = format!("Timed out ({}) running check", GoDuration(limit));
    let output = output.into_text();
    Outcome::critical(if output.is_empty() { text } else { format!("{text}\n\n{output}") })
}

/// Runs a program. On timeout, kills the process group and returns `Ok(None)`.
///
/// `orphan` holds the program of an earlier run if that program could not be killed. If it does not
/// exit within the timeout, no new program starts and the result is also `Ok(None)`.
///
/// # Errors
/// Returns a Go-style message if the program cannot be run.
pub async fn execute(
    args: &[String],
    given: Option<ProgramInput<'_>>,
    limit: Duration,
    tail: &mut OutputTail,
    orphan: &mut OrphanedProcess,
) -> Result<Option<ExitStatus>, String> {
    if let Some(last) = &mut orphan.0 {
        // Discard the result of the previous run, because that run was already reported as timed
        // out.
        let ended = timeout(limit, last.read_to_end(&mut OutputTail::new(0))).await;
        if ended.is_err() {
            return Ok(None);
        }
        orphan.0 = None;
    }
    let program = Program::start(args, given)?;
    let input = given.map(|given| given.input).unwrap_or_default();
    let ended = program.run(input, limit, tail, orphan).await;
    ended.map_err(|error| spawn_error_message(&args[0], &error))
}

/// Formats a spawn error as Go does.
fn spawn_error_message(program: &str, error: &io::Error) -> String {
    format!("fork/exec {program}: {}", as_go(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(check: &CheckDefinition) -> Outcome {
        super::run(check, &mut OrphanedProcess::default()).await
    }

    fn script(line: &str, timeout: Duration) -> CheckDefinition {
        CheckDefinition {
            args: ["/bin/sh", "-c", line].map(str::to_owned).to_vec(),
            timeout: GoDuration(timeout),
            output_max_size: 4096,
            ..CheckDefinition::default()
        }
    }

    #[tokio::test]
    async fn maps_nagios_exit_codes_to_status() {
        use CheckStatus::{Critical, Passing, Warning};
        for (code, status) in [(0, Passing), (1, Warning), (2, Critical), (3, Critical)] {
            let line = format!("echo DISK; echo OK >&2; exit {code}");
            let outcome = run(&script(&line, DEFAULT_TIMEOUT)).await;
            assert_eq!(outcome, Outcome { status, output: "DISK\nOK\n".to_owned() }, "{code}");
        }
    }

    #[tokio::test]
    async fn a_program_does_not_get_the_notification_socket() {
        let args = script("echo $OTHER ${NOTIFY_SOCKET-unset}", DEFAULT_TIMEOUT).args;
        let variables = &[("NOTIFY_SOCKET", "/nowhere"), ("OTHER", "kept")];
        let mut program =
            Program::start(&args, Some(ProgramInput { variables, input: &[] })).unwrap();
        let mut output = [0; 64];
        let length = program.read(&mut output).await.unwrap();
        assert_eq!(&output[..length], b"kept unset\n");
    }

    #[tokio::test]
    async fn keeps_tail_of_long_output() {
        let line = |count| format!("head -c {count} /dev/zero | tr '\\0' x");
        assert_eq!(run(&script(&line(4096), DEFAULT_TIMEOUT)).await.output, "x".repeat(4096));
        let kept = "x".repeat(4096);
        assert_eq!(
            run(&script(&line(4097), DEFAULT_TIMEOUT)).await.output,
            format!("Captured 4096 of 4097 bytes\n...\n{kept}")
        );
    }

    #[tokio::test]
    async fn reports_output_written_before_timeout() {
        let outcome = run(&script("echo begin; sleep 60", Duration::from_secs(3))).await;
        assert_eq!(outcome, Outcome::critical("Timed out (3s) running check\n\nbegin\n"));
    }

    #[tokio::test]
    async fn timeout_kills_process_group() {
        let dir = tempfile::tempdir().unwrap();
        let pid_file = dir.path().join("pid");
        let line = format!("sleep 1000 & echo $! > {}; wait", pid_file.display());
        let outcome = run(&script(&line, Duration::from_secs(3))).await;
        assert_eq!(outcome, Outcome::critical("Timed out (3s) running check"));
        let child = std::fs::read_to_string(&pid_file).unwrap();
        let gone = || {
            let state = std::fs::read_to_string(format!("/proc/{}/stat", child.trim()));
            state.map_or(true, |stat| stat.contains(") Z"))
        };
        let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
        while !gone() {
            assert!(tokio::time::Instant::now() < deadline, "the script's child still runs");
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn unkillable_program_times_out_and_blocks_next_run() {
        let mut program = Program::start(&["/bin/sleep", "60"].map(str::to_owned), None).unwrap();
        // Simulate a process that cannot be killed, such as a process of another user. Without the
        // process group ID, no kill signal is sent.
        program.group.0 = None;
        let (limit, mut orphan) = (Duration::from_millis(50), OrphanedProcess::default());
        let ended = program.run(b"", limit, &mut OutputTail::new(1), &mut orphan).await.unwrap();
        assert_eq!(ended, None);
        let outcome = super::run(&script("echo again", limit), &mut orphan).await;
        assert_eq!(outcome, Outcome::critical("Timed out (50ms) running check"));
        orphan.0.as_mut().unwrap().child.start_kill().unwrap();
        let outcome = super::run(&script("echo again", DEFAULT_TIMEOUT), &mut orphan).await;
        assert_eq!(outcome, Outcome::passing("again\n"));
    }

    #[tokio::test]
    async fn background_child_does_not_delay_result() {
        let outcome = run(&script("sleep 4 & echo started", Duration::from_secs(3))).await;
        assert_eq!(outcome, Outcome::passing("started\n"));
        // This background child keeps writing for as long as the pipe is open.
        let line = "while echo x; do sleep 0.02; done & echo started";
        let outcome = timeout(DEFAULT_TIMEOUT / 2, run(&script(line, DEFAULT_TIMEOUT))).await;
        assert_eq!(outcome.unwrap().status, CheckStatus::Passing);
    }

    #[tokio::test]
    async fn error_names_missing_program() {
        let check = CheckDefinition {
            args: vec!["/nonexistent/check".to_owned()],
            ..script("", DEFAULT_TIMEOUT)
        };
        assert_eq!(
            run(&check).await,
            Outcome::critical("fork/exec /nonexistent/check: no such file or directory")
        );
    }
}
