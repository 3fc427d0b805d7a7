//! Temporary cgroups. Their names must start with the sandbox's name, so that `tests/sandbox` can
//! remove them after a killed test.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use crate::wait::pause;

/// A cgroup that is removed on drop, with its children.
#[derive(Debug)]
pub(crate) struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup v2. Returns `None` if that hierarchy is not mounted.
    pub(crate) fn v2(name: &str) -> Option<Self> {
        Some(Self::create(v2_root()?.join(name)))
    }

    /// Creates a cgroup v2 with `cpu.max` and `io.max`. Returns `None` if their controllers are
    /// unavailable, for example because they are mounted as v1.
    pub(crate) fn v2_with_limits(name: &str) -> Option<Self> {
        // The kernel charges writeback to a cgroup only if it also has the memory controller.
        fs::write(v2_root()?.join("cgroup.subtree_control"), "+cpu +io +memory").ok()?;
        Self::v2(name)
    }

    /// Creates a cgroup v1. Returns `None` if `controller` is not mounted as v1.
    pub(crate) fn v1(controller: &str, name: &str) -> Option<Self> {
        let root = Path::new("/sys/fs/cgroup").join(controller);
        root.join("tasks").exists().then(|| Self::create(root.join(name)))
    }

    fn create(path: PathBuf) -> Self {
        fs::create_dir_all(&path).expect("root can create cgroups");
        Self { path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path.join(file)).unwrap_or_default()
    }

    pub(crate) fn write(&self, file: &str, value: &str) -> io::Result<()> {
        fs::write(self.path.join(file), value)
    }

    /// Returns a command that joins this cgroup and then becomes `command`, with the same process
    /// ID. It copies the arguments, the added variables and the working directory.
    pub(crate) fn wrap(&self, command: &Command) -> Command {
        let mut wrapped = Command::new("sh");
        wrapped.args(["-c", "echo $$ > \"$0/cgroup.procs\" && exec \"$@\""]).arg(&self.path);
        wrapped.arg(command.get_program()).args(command.get_args());
        wrapped.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(dir) = command.get_current_dir() {
            wrapped.current_dir(dir);
        }
        wrapped
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // Killed processes can take a moment to leave.
        for _ in 0..250 {
            remove_empty_cgroups(&self.path);
            if !self.path.exists() {
                break;
            }
            pause(Duration::from_millis(20));
        }
    }
}

fn v2_root() -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let mut mounts = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    mounts.find(|cells| cells.get(2) == Some(&"cgroup2")).map(|cells| PathBuf::from(cells[1]))
}

fn remove_empty_cgroups(group: &Path) {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_empty_cgroups(&entry.path());
        }
    }
    fs::remove_dir(group).ok();
}
