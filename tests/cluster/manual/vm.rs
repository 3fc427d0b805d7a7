//! A machine with systemd, the Debian package and one open terminal.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use harness::{Machine, Systemd, tools, wait::pause, within};

use super::page::{self, Placeholders, Step};

/// Time limit for running one command block, and for retrying a block until it prints the expected
/// output.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// Shell code that prepares the terminal. The shell runs as root, so `sudo` just runs its
/// arguments. The machines have no SSH server, so `scp` copies files to an outbox directory, and
/// the test moves them to the destination machine.
const SHELL_SETUP_SCRIPT: &str = r#"
export HOME=/root
cd
set -o errtrace -o pipefail
trap 'failed=1' ERR
sudo() { "$@"; }
scp() {
  local target=${*: -1}
  mkdir -p "/tmp/outbox/${target%%:*}"
  cp "${@:1:$#-1}" "/tmp/outbox/${target/://}"
}
"#;

/// Shell code that runs the next command block in the terminal's own shell, so that variables and
/// background jobs persist. Those jobs keep writing to the removed file.
const RUN_BLOCK_SCRIPT: &str = "rm -f /tmp/output; failed=0; \
    source /tmp/block > /tmp/output 2>&1 < /dev/null; echo $failed > /tmp/status";

pub(super) struct Vm<'a> {
    machine: &'a Machine,
    /// This field is dropped before `terminal`. Stopping the system ends any command that is still
    /// running in the terminal.
    system: Systemd<'a>,
    terminal: Terminal,
}

struct Terminal(Child);

impl Drop for Terminal {
    fn drop(&mut self) {
        self.0.wait().ok();
    }
}

impl<'a> Vm<'a> {
    /// Boots the machine and installs the package, which stays in the home directory.
    pub(super) fn boot(machine: &'a Machine, package: &Path) -> Self {
        let system = Systemd::boot(machine);
        fs::copy(package, system.path("/root").join(package.file_name().unwrap())).unwrap();
        let shell = system.command("bash").stdin(Stdio::piped()).spawn().unwrap();
        let vm = Self { machine, system, terminal: Terminal(shell) };
        vm.send_to_shell(SHELL_SETUP_SCRIPT);
        // Delete man-db's `auto-update` file, so that dpkg skips the slow rebuild of the man page
        // index.
        vm.must("rm -f /var/lib/man-db/auto-update; dpkg -i lictor_*.deb");
        vm
    }

    pub(super) fn name(&self) -> &str {
        self.machine.name()
    }

    /// Runs a documented command block, and checks its output if the page shows a sample.
    pub(super) fn perform(&self, step: &Step) -> Placeholders {
        let Some(sample) = &step.sample else {
            self.must(&step.commands);
            return Placeholders::new();
        };
        self.expect(&step.commands, sample)
    }

    /// Runs commands that must all succeed at the first attempt, and returns their output.
    pub(super) fn must(&self, commands: &str) -> String {
        let (succeeded, output) = self.run(commands);
        assert!(succeeded, "on {}:\n{commands}\nfailed with:\n{output}", self.name());
        output
    }

    /// Repeats commands until they succeed with the expected output, as a person following the
    /// manual would.
    pub(super) fn expect(&self, commands: &str, sample: &str) -> Placeholders {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        loop {
            let (succeeded, output) = self.run(commands);
            if let Some(values) = page::compare(sample, &output).filter(|_| succeeded) {
                return values;
            }
            let name = self.name();
            assert!(
                Instant::now() < deadline,
                "on {name}:\n{commands}\nexpected:\n{sample}\ngot:\n{output}"
            );
            pause(Duration::from_millis(500));
        }
    }

    /// Lists the files that the mock `scp` command has queued for transfer, each with its
    /// destination host.
    pub(super) fn sent_files(&self) -> Vec<(String, PathBuf)> {
        let mut files = Vec::new();
        for host in fs::read_dir(self.system.path("/tmp/outbox")).into_iter().flatten() {
            let host = host.unwrap();
            let name = host.file_name().into_string().unwrap();
            let entries = fs::read_dir(host.path()).unwrap();
            files.extend(entries.map(|entry| (name.clone(), entry.unwrap().path())));
        }
        files
    }

    /// Moves a file or directory of another machine into the home directory.
    pub(super) fn receive(&self, file: &Path) {
        tools::must("mv", &[file.to_str().unwrap(), self.system.path("/root").to_str().unwrap()]);
    }

    /// Returns whether every command succeeded, and the combined output.
    fn run(&self, commands: &str) -> (bool, String) {
        let status = self.system.path("/tmp/status");
        fs::write(&status, "").unwrap();
        fs::write(self.system.path("/tmp/block"), commands).unwrap();
        self.send_to_shell(RUN_BLOCK_SCRIPT);
        let what = format!("these commands to finish on {}:\n{commands}", self.name());
        let failed = within(COMMAND_TIMEOUT, &what, || {
            fs::read_to_string(&status).ok().filter(|text| text.ends_with('\n'))
        });
        (failed == "0\n", fs::read_to_string(self.system.path("/tmp/output")).unwrap())
    }

    fn send_to_shell(&self, line: &str) {
        writeln!(self.terminal.0.stdin.as_ref().unwrap(), "{line}").unwrap();
    }
}
