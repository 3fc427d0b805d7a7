//! The configuration directory and the data directory of the agent that is set up.

use std::{
    fs::{self, File, TryLockError},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::unix::fs::{fchown, lchown},
    path::{self, Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use lictor_api::types::join::{JOINABLE_NAME_RULE, is_joinable_name};
use lictor_cli::interfaces::render_address;
use lictor_config::{RuntimeConfig, Source, files};
use lictor_runtime::files::{create_private_directory, replace};
use nix::unistd::{AccessFlags, access, geteuid, gethostname};

/// Sorts before the package's `data_dir.json`.
pub(super) const CONFIG_FILE: &str = "cluster.json";
/// The directories that the package's unit reads.
const PACKAGE_DIRS: [&str; 2] = ["/etc/consul.d", "/etc/consul"];
const PACKAGE_USER: &str = "consul";
/// Other files must leave these keys to [`CONFIG_FILE`].
const OWN_KEYS: [&str; 14] = [
    "server",
    "bootstrap",
    "bootstrap_expect",
    "node_name",
    "datacenter",
    "primary_datacenter",
    "domain",
    "encrypt",
    "acl.enabled",
    "acl.default_policy",
    "acl.tokens.agent",
    "default_intention_policy",
    "tls.internal_rpc.ca_file",
    "tls.internal_rpc.cert_file",
];

#[derive(Debug, clap::Args)]
pub(super) struct MachineFlags {
    /// Name of this node; the host name without its domain by default
    #[arg(long)]
    node: Option<String>,
    /// Address for server RPC and gossip; needed if the machine has several private addresses
    #[arg(long)]
    bind: Option<String>,
    /// Directory for the configuration and the keys; its other configuration files also apply
    #[arg(long, default_value = PACKAGE_DIRS[0])]
    config_dir: PathBuf,
    /// Only write the files, and do not start the agent
    #[arg(long)]
    no_start: bool,
}

pub(super) struct Machine {
    pub(super) dir: PathBuf,
    pub(super) node: String,
    pub(super) bind: Option<String>,
    pub(super) no_start: bool,
    /// The user and group IDs of the package's unit, if the directory is the package's.
    pub(super) owner: Option<(u32, u32)>,
    /// Whether an earlier command has written [`CONFIG_FILE`].
    pub(super) is_set_up: bool,
    /// The configuration before this command, with its flags.
    pub(super) config: RuntimeConfig,
    /// Whether another file sets `data_dir`.
    pub(super) has_data_dir: bool,
    _directory: Directory,
}

/// Locks the directory. When dropped, it removes the directories that it created, if they are empty.
struct Directory {
    created: Vec<PathBuf>,
    lock: Option<File>,
}

impl Directory {
    fn open(dir: &Path) -> io::Result<Self> {
        let created = dir.ancestors().take_while(|it| !it.exists()).map(Path::to_owned).collect();
        let mut opened = Self { created, lock: None };
        create_private_directory(dir)?;
        access(dir, AccessFlags::W_OK)?;
        match opened.lock.insert(File::open(dir)?).try_lock() {
            Ok(()) => Ok(opened),
            Err(TryLockError::WouldBlock) => Err(io::Error::other("another setup is running")),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.created.iter().try_for_each(fs::remove_dir).ok();
    }
}

impl Machine {
    /// Checks everything that needs no server, so that a mistake does not use up a node name.
    pub(super) fn open(flags: MachineFlags, is_server: bool) -> anyhow::Result<Self> {
        let dir = path::absolute(&flags.config_dir).context("-config-dir")?;
        let shown = dir.to_str().context("-config-dir is not UTF-8")?;
        let directory = Directory::open(&dir).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => anyhow::anyhow!(
                "Cannot write to {shown}; run this command as root, or choose another -config-dir"
            ),
            _ => anyhow::Error::new(error).context(format!("Cannot use {shown}")),
        })?;
        let is_package = dir == Path::new(PACKAGE_DIRS[0]) && geteuid().is_root();
        let owner = is_package.then(package_user).flatten();
        let is_set_up = dir.join(CONFIG_FILE).exists();
        let sources = config_dirs(&dir, owner.is_some());
        let mut source = files::load(&sources, None)?;
        if let Some(key) = OWN_KEYS.iter().find(|key| !is_set_up && source.sets(key)) {
            bail!(
                "A file in {shown} sets {key}, so this machine has another agent's configuration. \
                 Remove that key, or choose another -config-dir"
            );
        }
        let node = node_name(flags.node, source.node_name.as_deref())?;
        let has_data_dir = source.data_dir.is_some();
        source.data_dir.get_or_insert_with(|| format!("{shown}/data"));
        source.server.get_or_insert(is_server);
        source.bind_addr = flags.bind.clone().or(source.bind_addr);
        let config = build(source, sources, &dir)?;
        ensure!(!config.listen.http.is_empty(), "The setup needs the HTTP API; enable ports.http");
        let MachineFlags { bind, no_start, .. } = flags;
        let machine = Self {
            dir,
            node,
            bind,
            no_start,
            owner,
            is_set_up,
            config,
            has_data_dir,
            _directory: directory,
        };
        machine.check_bind_address()?;
        if !is_set_up {
            machine.check_is_unused()?;
        }
        Ok(machine)
    }

    fn check_bind_address(&self) -> anyhow::Result<()> {
        let address = self.config.bind_addr;
        if let Err(error) = TcpListener::bind((address, 0)) {
            let origin = if self.bind.is_some() { "-bind" } else { "the configured bind_addr" };
            bail!(
                "Cannot listen on {origin} {address} ({error}); pass an address of this machine with -bind"
            );
        }
        Ok(())
    }

    fn check_is_unused(&self) -> anyhow::Result<()> {
        self.check_agent_is_stopped()?;
        let data_dir = self.data_dir();
        ensure!(
            !["raft", "serf/cluster", "serf/local.snapshot"]
                .iter()
                .any(|it| data_dir.join(it).exists()),
            "{} has the data of an earlier agent; move it away, or set another data_dir",
            data_dir.display()
        );
        Ok(())
    }

    /// Fails if the agent could not start. Another program on the HTTP port would also receive this
    /// agent's tokens.
    pub(super) fn check_agent_is_stopped(&self) -> anyhow::Result<()> {
        let config = &self.config;
        let lock = File::open(self.data_dir().join("lock"));
        ensure!(
            !lock.is_ok_and(|it| matches!(it.try_lock(), Err(TryLockError::WouldBlock))),
            "An agent is running in {}; stop it, and repeat this command after it has exited",
            self.data_dir().display()
        );
        let gossip = SocketAddr::new(config.serf_lan_bind, config.serf_lan_port);
        let rpc = config.server.then_some(SocketAddr::new(config.bind_addr, config.server_port));
        for address in config.listen.http.iter().chain([&gossip]).chain(&rpc) {
            if let Err(error) = TcpListener::bind(address) {
                bail!(
                    "Cannot listen on {address} ({error}); if an agent is running, stop it first"
                );
            }
        }
        Ok(())
    }

    pub(super) fn config_dirs(&self) -> Vec<PathBuf> {
        config_dirs(&self.dir, self.owner.is_some())
    }

    /// Reads the configuration as the agent will.
    pub(super) fn load_config(&self) -> anyhow::Result<RuntimeConfig> {
        build(files::load(&self.config_dirs(), None)?, self.config_dirs(), &self.dir)
    }

    pub(super) fn data_dir(&self) -> &Path {
        self.config.data_dir.as_deref().unwrap_or(&self.dir)
    }

    /// Returns the address at which this machine reaches the agent's HTTP API.
    pub(super) fn http_address(&self) -> String {
        let address = self.config.listen.http.first().map(|address| match address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, address.port()).into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, address.port()).into(),
            _ => *address,
        });
        address.as_ref().map(SocketAddr::to_string).unwrap_or_default()
    }

    /// Atomically writes a file that only the agent's user can read. A relative path starts in the
    /// configuration directory.
    pub(super) fn write(&self, path: impl AsRef<Path>, text: &str) -> anyhow::Result<()> {
        let (path, (uid, gid)) = (self.dir.join(path), self.owner.unzip());
        replace(&path, text.as_bytes(), &|file| fchown(file, uid, gid))
            .with_context(|| format!("writing {}", path.display()))
    }

    /// Creates a directory for the agent's user, unless it exists.
    pub(super) fn create_directory(&self, path: &Path) -> anyhow::Result<()> {
        if path.exists() {
            return Ok(());
        }
        let (uid, gid) = self.owner.unzip();
        create_private_directory(path)
            .and_then(|()| lchown(path, uid, gid))
            .with_context(|| format!("creating {}", path.display()))
    }
}

/// Reads the file itself, because `getpwnam` can crash in a static binary.
fn package_user() -> Option<(u32, u32)> {
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let line = users.lines().find_map(|it| it.strip_prefix(PACKAGE_USER)?.strip_prefix(':'))?;
    let mut ids = line.split(':').skip(1).map(str::parse);
    Some((ids.next()?.ok()?, ids.next()?.ok()?))
}

fn config_dirs(dir: &Path, is_package: bool) -> Vec<PathBuf> {
    let second = Some(PathBuf::from(PACKAGE_DIRS[1])).filter(|it| is_package && it.is_dir());
    [dir.to_owned()].into_iter().chain(second).collect()
}

/// The agent runs in `dir`, so a relative `data_dir` starts there.
fn build(source: Source, sources: Vec<PathBuf>, dir: &Path) -> anyhow::Result<RuntimeConfig> {
    let mut config = lictor_config::build_with_templates(source, false, sources, render_address)?;
    config.data_dir = config.data_dir.map(|it| dir.join(it));
    Ok(config)
}

fn node_name(given: Option<String>, configured: Option<&str>) -> anyhow::Result<String> {
    let name = match (given, configured) {
        (Some(given), Some(configured)) if given != configured => {
            bail!("This machine is set up as {configured:?}; omit -node {given:?}")
        }
        (_, Some(configured)) => configured.to_owned(),
        (Some(given), None) => given,
        (None, None) => {
            let host = gethostname()?.to_string_lossy().to_ascii_lowercase();
            host.split('.').next().unwrap_or_default().to_owned()
        }
    };
    ensure!(
        is_joinable_name(&name),
        "The node name {name:?} is invalid; set -node, and {JOINABLE_NAME_RULE}"
    );
    Ok(name)
}
