//! Performs the side effects of template functions on this machine: plugins and file writes.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Read, Write},
    os::unix::{
        fs::{OpenOptionsExt, PermissionsExt, fchown},
        process::CommandExt,
    },
    path::{self, Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    sync::mpsc::{self, Receiver, Sender},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use lictor_cli_base::{interfaces, output};
use lictor_template::{FileWrite, Host, InterfaceAddress, MAX_PLUGIN_OUTPUT_BYTES, PLUGIN_TIMEOUT};
use nix::{
    fcntl::OFlag,
    sys::signal::{Signal, killpg},
    unistd::Pid,
};

use super::owner::{group_id, user_id};

/// Number of characters of a failed plugin's standard error that the error message quotes.
const MAX_QUOTED_ERROR_CHARS: usize = 1000;

pub(super) struct LocalHost;

impl Host for LocalHost {
    fn run_plugin(&self, program: &str, arguments: &[&str]) -> Result<Vec<u8>, String> {
        let output = run_with_timeout(program, arguments, PLUGIN_TIMEOUT);
        output.map_err(|error| format!("{program:?}: {error:#}"))
    }

    fn write_file(&self, file: &FileWrite<'_>) -> Result<(), String> {
        write_in_place(file).map_err(|error| format!("writing {}: {error:#}", file.path))
    }

    fn resolve_path(&self, path: &str) -> Result<PathBuf, String> {
        resolve_symlinks(Path::new(path)).map_err(|error| format!("resolving {path}: {error}"))
    }

    fn interface_addresses(&self) -> Vec<InterfaceAddress> {
        interfaces::local_addresses()
    }

    fn print_debug_output(&self, bytes: &[u8]) {
        if let Err(error) = output::print_bytes(bytes) {
            tracing::debug!(target: "template", %error, "failed to print debug output");
        }
    }
}

/// A message from one of the three threads that watch a plugin.
enum PluginEvent {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    Exit(ExitStatus),
}

type EventResult = anyhow::Result<PluginEvent>;

/// Runs a plugin and returns its standard output. If the plugin exceeds a limit, it is killed
/// together with its child processes.
fn run_with_timeout(
    program: &str,
    arguments: &[&str],
    timeout: Duration,
) -> anyhow::Result<Vec<u8>> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = lictor_runtime::launch::spawn(|| command.process_group(0).spawn())
        .context("failed to start")?;
    let group = Pid::from_raw(child.id().cast_signed());
    let (sender, events) = mpsc::channel();
    if let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) {
        read_in_thread(stdout, PluginEvent::Stdout, sender.clone());
        read_in_thread(stderr, PluginEvent::Stderr, sender.clone());
    }
    thread::spawn(move || sender.send(child.wait().map(PluginEvent::Exit).map_err(Into::into)));
    let (status, stdout, stderr) = collect_events(&events, timeout).inspect_err(|_| {
        if let Err(error) = killpg(group, Signal::SIGKILL) {
            tracing::debug!(target: "template", %error, "failed to kill plugin");
        }
    })?;
    let stderr = String::from_utf8_lossy(&stderr);
    let stderr: String = stderr.trim().chars().take(MAX_QUOTED_ERROR_CHARS).collect();
    ensure!(status.success(), "ended with {status}; its standard error is {stderr:?}");
    Ok(stdout)
}

fn read_in_thread(
    pipe: impl Read + Send + 'static,
    event: fn(Vec<u8>) -> PluginEvent,
    sender: Sender<EventResult>,
) {
    let read_all = move || -> EventResult {
        let mut bytes = Vec::new();
        pipe.take(MAX_PLUGIN_OUTPUT_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        ensure!(
            bytes.len() <= MAX_PLUGIN_OUTPUT_BYTES,
            "printed more than {MAX_PLUGIN_OUTPUT_BYTES} bytes"
        );
        Ok(event(bytes))
    };
    thread::spawn(move || sender.send(read_all()));
}

/// Waits until the plugin has exited and closed both pipes. Returns its exit status, standard
/// output and standard error.
fn collect_events(
    events: &Receiver<EventResult>,
    timeout: Duration,
) -> anyhow::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let deadline = Instant::now() + timeout;
    let (mut status, mut stdout, mut stderr) = (ExitStatus::default(), Vec::new(), Vec::new());
    for _ in 0..3 {
        let Ok(event) = events.recv_timeout(deadline.saturating_duration_since(Instant::now()))
        else {
            bail!("did not finish within {timeout:?}");
        };
        match event? {
            PluginEvent::Stdout(bytes) => stdout = bytes,
            PluginEvent::Stderr(bytes) => stderr = bytes,
            PluginEvent::Exit(exit) => status = exit,
        }
    }
    Ok((status, stdout, stderr))
}

/// COMPAT: the file is not replaced, so the path may be a bind mount or `/dev/stdout`.
fn write_in_place(request: &FileWrite<'_>) -> anyhow::Result<()> {
    let user = (!request.user.is_empty()).then(|| user_id(request.user)).transpose()?;
    let group = (!request.group.is_empty()).then(|| group_id(request.group)).transpose()?;
    let path = Path::new(request.path);
    if let Some(dir) = path.parent().filter(|_| !request.appends) {
        fs::create_dir_all(dir)?;
    }
    let mut options = OpenOptions::new();
    options.write(true).append(request.appends).create(true).truncate(!request.appends);
    // Without O_NONBLOCK, opening a FIFO that has no reader would block forever.
    let mut file = options.mode(request.mode).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
    // The owner and the mode are set first, because the content may be a private key.
    if file.metadata()?.is_file() {
        fchown(&file, user, group)?;
        file.set_permissions(Permissions::from_mode(request.mode))?;
    }
    Ok(file.write_all(request.content)?)
}

/// Resolves the longest existing part of `path`, and appends the rest.
fn resolve_symlinks(path: &Path) -> io::Result<PathBuf> {
    let absolute = path::absolute(path)?;
    let (mut existing, mut missing) = (absolute.as_path(), Vec::new());
    // A write would follow a dangling link, so it counts as existing and then fails to resolve.
    while let Err(error) = fs::symlink_metadata(existing) {
        // `file_name` is `None` for `..`, which has no meaning after a missing directory.
        let (Some(parent), Some(name)) = (existing.parent(), existing.file_name()) else {
            return Err(error);
        };
        missing.push(name);
        existing = parent;
    }
    let mut resolved = fs::canonicalize(existing)?;
    resolved.extend(missing.into_iter().rev());
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn plugins_return_their_output_and_are_stopped_at_a_limit() {
        let run = |script: &str, timeout: Duration| {
            run_with_timeout("sh", &["-c", script], timeout).map_err(|error| error.to_string())
        };
        assert_eq!(run("echo out; echo note >&2", PLUGIN_TIMEOUT).unwrap(), b"out\n");
        let failed = run("echo broken >&2; exit 3", PLUGIN_TIMEOUT).unwrap_err();
        assert_eq!(failed, "ended with exit status: 3; its standard error is \"broken\"");
        assert!(run("yes", PLUGIN_TIMEOUT).unwrap_err().starts_with("printed more than"));
        // The background process keeps the pipes open after the shell has exited.
        let late = run("sleep 60 &", Duration::from_millis(50)).unwrap_err();
        assert_eq!(late, "did not finish within 50ms");
    }

    #[test]
    fn files_are_replaced_or_appended_to_with_the_given_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/key.pem");
        for (content, appends, mode) in
            [("long", false, 0o644), ("a", false, 0o640), ("b", true, 0o600)]
        {
            let (path, content) = (path.to_str().unwrap(), content.as_bytes());
            let file = FileWrite { path, user: "", group: "", mode, appends, content };
            LocalHost.write_file(&file).unwrap();
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, mode);
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "ab");
    }

    #[test]
    fn paths_are_resolved_through_links_and_missing_directories() {
        let dir = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir(root.join("real")).unwrap();
        symlink("real", root.join("link")).unwrap();
        symlink("gone", root.join("dangling")).unwrap();
        assert_eq!(resolve_symlinks(&root.join("link/a/b")).unwrap(), root.join("real/a/b"));
        assert!(resolve_symlinks(&root.join("dangling")).is_err());
        assert!(resolve_symlinks(&root.join("real/missing/../../x")).is_err());
    }
}
