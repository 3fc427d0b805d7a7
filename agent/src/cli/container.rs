//! The entry point of the container image, which follows the conventions of Consul's image.
//!
//! The image has no shell. Its entry point is a symbolic link to this program, which recognizes the
//! link's name. As in Consul's image, the defaults apply to the command `agent`, but not to
//! `consul agent` or to a program that is started without the entry point.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    env,
    net::Ipv4Addr,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
};

use anyhow::{Context, ensure};
use lictor_config::files::InlineFile;
use nix::unistd::{AccessFlags, Gid, Uid, access, geteuid, setgid, setgroups, setuid};

/// COMPAT: Compose files and derived images call Consul's entry script by this name.
const ENTRY_POINT: &str = "docker-entrypoint.sh";
const DEFAULT_DATA_DIR: &str = "/consul/data";
const DEFAULT_CONFIG_DIR: &str = "/consul/config";
const LOCAL_CONFIG: &str = "CONSUL_LOCAL_CONFIG";
/// The variables that the entry point turns into flags of `agent`.
const FLAG_VARIABLES: [&str; 6] = [
    "CONSUL_BIND",
    "CONSUL_BIND_INTERFACE",
    "CONSUL_CLIENT",
    "CONSUL_CLIENT_INTERFACE",
    "CONSUL_CONFIG_DIR",
    "CONSUL_DATA_DIR",
];

/// How the program was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Launch {
    /// Without the image's entry point.
    Direct,
    /// By the entry point, with a command such as `agent`.
    EntryPoint,
    /// By the entry point, with a command that names the program, such as `consul agent`.
    EntryPointWithProgram,
}

/// How the program was started, and its `CONSUL_*` environment variables.
pub(super) struct Environment {
    launch: Launch,
    variables: BTreeMap<String, String>,
}

/// Returns the arguments with the image's defaults applied. Switches the user if `CONSUL_UID` asks
/// for it, so this must be called before any thread is spawned.
pub(super) fn prepare_process(args: &[String]) -> anyhow::Result<Vec<String>> {
    let environment = Environment::from_process();
    let args = environment.rewrite_arguments(args)?;
    if environment.launch != Launch::Direct && is_agent_command(&args) {
        environment.switch_user()?;
    }
    Ok(args)
}

impl Environment {
    pub(super) fn from_process() -> Self {
        let variables = env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with("CONSUL_"))?;
            Some((name, value.to_string_lossy().into_owned()))
        });
        let args: Vec<String> = env::args().take(2).collect();
        Self::new(&args, variables.collect())
    }

    fn new(args: &[String], variables: BTreeMap<String, String>) -> Self {
        let launch = match args.first().map(|program| file_name(program)) {
            Some(ENTRY_POINT) if has_leading_program(args) => Launch::EntryPointWithProgram,
            Some(ENTRY_POINT) => Launch::EntryPoint,
            _ => Launch::Direct,
        };
        Self { launch, variables }
    }

    /// Returns the value of a variable. An empty variable counts as unset.
    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn config_dir(&self) -> &str {
        self.variable("CONSUL_CONFIG_DIR").unwrap_or(DEFAULT_CONFIG_DIR)
    }

    fn data_dir(&self) -> &str {
        self.variable("CONSUL_DATA_DIR").unwrap_or(DEFAULT_DATA_DIR)
    }

    /// Removes a leading program name, or inserts the default flags of `agent`. The defaults come
    /// first, so that the user's own flags override them.
    fn rewrite_arguments(&self, args: &[String]) -> anyhow::Result<Vec<String>> {
        if has_leading_program(args) {
            return Ok(args[1..].to_vec());
        }
        if self.launch != Launch::EntryPoint || !is_agent_command(args) {
            return Ok(args.to_vec());
        }
        let mut rewritten = args[..2].to_vec();
        rewritten.extend(self.variable("CONSUL_DATA_DIR").map(|dir| format!("-data-dir={dir}")));
        // A volume at `/consul` hides the image's own configuration directory.
        if self.config_dir() != DEFAULT_CONFIG_DIR || Path::new(DEFAULT_CONFIG_DIR).is_dir() {
            rewritten.push(format!("-config-dir={}", self.config_dir()));
        }
        for (flag, variable) in [("bind", "CONSUL_BIND"), ("client", "CONSUL_CLIENT")] {
            if let Some(flags) = self.variable(variable) {
                rewritten.extend(flags.split_whitespace().map(str::to_owned));
            } else if let Some(interface) = self.variable(&format!("{variable}_INTERFACE")) {
                let address = interface_address(interface).with_context(|| {
                    format!("{variable}_INTERFACE: no interface {interface:?} has an IPv4 address")
                })?;
                rewritten.push(format!("-{flag}={address}"));
            }
        }
        rewritten.extend_from_slice(&args[2..]);
        Ok(rewritten)
    }

    /// If the process is root and `CONSUL_UID` is set, hands the data directory to that user and
    /// drops root.
    fn switch_user(&self) -> anyhow::Result<()> {
        if !geteuid().is_root() || self.variables.contains_key("CONSUL_DISABLE_PERM_MGMT") {
            return Ok(());
        }
        let Some(user) = self.numeric_id("CONSUL_UID")? else { return Ok(()) };
        let group = self.numeric_id("CONSUL_GID")?.unwrap_or(user);
        let data_dir = self.data_dir();
        if Path::new(data_dir).is_dir() {
            chown(data_dir, Some(user), Some(group))
                .with_context(|| format!("changing the owner of {data_dir} to CONSUL_UID"))?;
        }
        setgroups(&[])
            .and_then(|()| setgid(Gid::from_raw(group)))
            .and_then(|()| setuid(Uid::from_raw(user)))
            .context("switching to CONSUL_UID and CONSUL_GID")
    }

    fn numeric_id(&self, name: &str) -> anyhow::Result<Option<u32>> {
        let Some(text) = self.variable(name) else { return Ok(None) };
        let id: u32 =
            text.parse().ok().with_context(|| format!("{name} {text:?} is not a number"))?;
        Ok(Some(id))
    }

    /// Returns `CONSUL_LOCAL_CONFIG` as the file `local.json` of the configuration directory.
    ///
    /// Nothing is written, so the directory may be read-only. The variable also applies outside the
    /// image, because ignoring it could leave an agent without its security settings.
    pub(super) fn local_config(&self) -> Option<InlineFile> {
        let text = trim_line_breaks_in_strings(self.variable(LOCAL_CONFIG)?);
        let path = Path::new(self.config_dir()).join("local.json");
        Some(InlineFile { name: LOCAL_CONFIG, path, text })
    }

    /// Returns a warning for each variable whose effect may surprise the user.
    pub(super) fn warnings(&self) -> Vec<String> {
        let is_set = |name: &&str| self.variable(name).is_some();
        let mut warnings = Vec::new();
        if self.launch == Launch::Direct && is_set(&LOCAL_CONFIG) {
            warnings.push(format!("{LOCAL_CONFIG} is set, and is applied as a configuration file"));
        }
        if self.launch != Launch::EntryPoint {
            warnings.extend(FLAG_VARIABLES.into_iter().filter(is_set).map(|name| {
                format!(
                    "{name} is not turned into a flag: only the container image does that, for a \
                     command that starts with \"agent\""
                )
            }));
        }
        let user = geteuid();
        if self.variable("CONSUL_UID").is_some_and(|wanted| wanted != user.to_string()) {
            warnings.push(format!(
                "CONSUL_UID has no effect, and the agent runs as user {user}; set the container's \
                 user instead"
            ));
        }
        warnings
    }

    /// In the image, replaces the `data_dir` of the configuration files with the image's data
    /// directory where [`prefers_image_data_dir`] says so.
    ///
    /// # Errors
    /// Fails if the image's data directory is needed but not writable.
    pub(super) fn apply_default_data_dir(
        &self,
        data_dir: &mut Option<String>,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let default = self.data_dir();
        match (self.launch, data_dir.as_deref().filter(|dir| !dir.is_empty())) {
            (Launch::Direct, _) | (Launch::EntryPointWithProgram, Some(_)) => return Ok(()),
            (Launch::EntryPoint, Some(configured))
                if Path::new(configured) != Path::new(default) =>
            {
                if !prefers_image_data_dir(Path::new(default), Path::new(configured)) {
                    return Ok(());
                }
                warnings.push(format!(
                    "the image stores data in {default} instead of data_dir {configured:?}; pass \
                     -data-dir to choose another directory"
                ));
            }
            _ => {}
        }
        ensure!(
            !Path::new(default).exists() || access(default, AccessFlags::W_OK).is_ok(),
            "{default} is not writable by user {}; change the owner of the mounted directory, or \
             run the container as its owner",
            geteuid()
        );
        *data_dir = Some(default.to_owned());
        Ok(())
    }
}

/// Returns whether the image's data directory overrides the directory in the configuration files.
///
/// Consul's image always overrides it, so users' files often name a directory that the container
/// does not have. A configured directory on a volume, such as the Helm chart's, is kept unless an
/// agent has already stored its state in the image's directory.
fn prefers_image_data_dir(image: &Path, configured: &Path) -> bool {
    let has_state = |dir: &Path| dir.join("node-id").exists();
    let is_part_of_image = image.starts_with(configured) || configured == Path::new("/tmp");
    let is_on_volume = configured.is_dir() || can_be_created_on_volume(image, configured);
    !has_state(configured) && (has_state(image) || is_part_of_image || !is_on_volume)
}

/// Returns whether a missing directory lies on a writable volume, such as `/data/consul` on a new
/// volume at `/data`. The root and a volume that holds the image's data directory do not count.
fn can_be_created_on_volume(image: &Path, missing: &Path) -> bool {
    let device = |dir: &Path| dir.metadata().ok().map(|metadata| metadata.dev());
    let Some(existing) = missing.ancestors().find(|dir| dir.is_dir()) else { return false };
    !missing.starts_with("/tmp")
        && ![device(Path::new("/")), image.parent().and_then(device)].contains(&device(existing))
        && access(existing, AccessFlags::W_OK).is_ok()
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn has_leading_program(args: &[String]) -> bool {
    args.get(1).is_some_and(|word| matches!(file_name(word), "consul" | "lictor"))
}

fn is_agent_command(args: &[String]) -> bool {
    args.get(1).is_some_and(|word| word == "agent")
}

/// Returns the first IPv4 address of a network interface.
fn interface_address(name: &str) -> Option<Ipv4Addr> {
    let interfaces = nix::ifaddrs::getifaddrs().ok()?;
    interfaces
        .filter(|interface| interface.interface_name == name)
        .find_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()))
}

/// Removes the raw line breaks at the end of JSON strings, where they are invalid. Kubernetes
/// substitutes Secrets into a variable, and a Secret from a file usually ends with a line break.
fn trim_line_breaks_in_strings(json: &str) -> String {
    let mut trimmed = String::with_capacity(json.len());
    let (mut is_in_string, mut is_escaped) = (false, false);
    for character in json.chars() {
        if character == '"' && !is_escaped {
            if is_in_string {
                trimmed.truncate(trimmed.trim_end_matches(['\r', '\n']).len());
            }
            is_in_string = !is_in_string;
        }
        is_escaped = character == '\\' && !is_escaped;
        trimmed.push(character);
    }
    trimmed
}
