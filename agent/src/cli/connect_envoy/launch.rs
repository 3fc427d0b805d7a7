//! Checks Envoy's version and replaces this process with Envoy.
//!
//! INVARIANT: the bootstrap contains the ACL token, so it is neither in the arguments nor on disk.
//! Envoy inherits it as a memory file.

use std::{
    fs::File,
    io::{self, Write as _},
    net::{SocketAddr, TcpListener},
    os::fd::AsRawFd as _,
    process::Command,
    time::Duration,
};

use anyhow::{Context, anyhow, bail, ensure};
use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use lictor_node::tickets::TICKET_PREFIX;
use rustix::fs::{MemfdFlags, memfd_create};

/// The first version that knows all fields of the bootstrap.
const OLDEST_VERSION: (u32, u32) = (1, 28);
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
const DISABLE_HOT_RESTART: &str = "--disable-hot-restart";
/// With one of these arguments, the user has decided whether Envoy uses hot restart.
const HOT_RESTART_ARGUMENTS: [&str; 5] = [
    DISABLE_HOT_RESTART,
    "--restart-epoch",
    "--hot-restart-version",
    "--base-id",
    "--use-dynamic-base-id",
];
/// A denied caller keeps its TCP connection until a drain ends, which takes 600 seconds by default.
const DRAIN_TIME: [&str; 2] = ["--drain-time-s", "30"];
const SKIP_CHECK_ADVICE: &str = "add -ignore-envoy-compatibility to skip this check";

/// An Envoy program with its arguments.
#[derive(Debug)]
pub(super) struct Envoy {
    pub(super) program: String,
    arguments: Vec<String>,
    /// The command that runs lictor's proxy instead.
    alternative: String,
}

impl Envoy {
    /// Rejects the user's `arguments` if they name another bootstrap file.
    pub(super) fn new(
        program: Option<&str>,
        arguments: &[String],
        alternative: String,
    ) -> anyhow::Result<Self> {
        let names = Vec::from_iter(arguments.iter().filter_map(|it| it.split(['=', ' ']).next()));
        if let Some(name) = names.iter().find(|name| matches!(**name, "-c" | "--config-path")) {
            bail!(
                "Envoy's argument {name} is not allowed, because this command generates the \
                 bootstrap. To edit the file, print it with -bootstrap and run Envoy yourself."
            );
        }
        let mut all = Vec::new();
        // Hot restart allows only one Envoy per base ID on a machine.
        if !names.iter().any(|name| HOT_RESTART_ARGUMENTS.contains(name)) {
            all.push(DISABLE_HOT_RESTART.to_owned());
        }
        if !names.contains(&DRAIN_TIME[0]) {
            all.extend(DRAIN_TIME.map(str::to_owned));
        }
        all.extend_from_slice(arguments);
        Ok(Self { program: program.unwrap_or("envoy").to_owned(), arguments: all, alternative })
    }

    /// Runs `envoy --version` and returns the version.
    pub(super) async fn probe_version(&self) -> anyhow::Result<String> {
        let mut command = tokio::process::Command::new(&self.program);
        command.arg("--version").kill_on_drop(true);
        let name = format!("'{} --version'", self.program);
        let finished = tokio::time::timeout(VERSION_TIMEOUT, command.output()).await.ok();
        let output = finished
            .with_context(|| format!("{name} timed out; {SKIP_CHECK_ADVICE}"))?
            .map_err(|error| self.start_error(error))?;
        ensure!(
            output.status.success(),
            "{name} failed ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let printed = String::from_utf8_lossy(&output.stdout);
        let version = find_version(&printed)
            .with_context(|| format!("{name} printed no Envoy version; {SKIP_CHECK_ADVICE}"))?;
        Ok(version.to_owned())
    }

    /// Fails if another process has the admin port, unless Envoy takes it over by a hot restart.
    pub(super) fn check_admin_address(&self, address: SocketAddr) -> anyhow::Result<()> {
        let is_taken =
            TcpListener::bind(address).is_err_and(|it| it.kind() == io::ErrorKind::AddrInUse);
        ensure!(
            !is_taken || !self.arguments.iter().any(|it| it == DISABLE_HOT_RESTART),
            "the admin address {address} is in use; give each Envoy its own -admin-bind"
        );
        Ok(())
    }

    /// Replaces this process with Envoy. Returns only on failure.
    pub(super) fn exec(&self, bootstrap: &str) -> anyhow::Error {
        let file = match inheritable_memory_file(bootstrap) {
            Ok(file) => file,
            Err(error) => return anyhow!(error).context("writing the bootstrap to a memory file"),
        };
        self.start_error(lictor_runtime::launch::exec(&mut self.command(bootstrap, &file)))
    }

    fn command(&self, bootstrap: &str, file: &File) -> Command {
        let mut command = Command::new(&self.program);
        if bootstrap.contains(TICKET_PREFIX) {
            command.env_remove("CONSUL_HTTP_TOKEN");
        }
        command.arg("--config-path").arg(format!("/dev/fd/{}", file.as_raw_fd()));
        command.args(&self.arguments);
        command
    }

    fn start_error(&self, error: io::Error) -> anyhow::Error {
        let Self { program, alternative, .. } = self;
        if error.kind() != io::ErrorKind::NotFound {
            return anyhow!(error).context(format!("starting {program:?}"));
        }
        anyhow!(
            "Envoy was not found as {program:?}. Install it on PATH, give its path with \
             -envoy-binary, or run lictor's own proxy with '{alternative}'."
        )
    }
}

/// Fails unless the minor version of `version` is supported. Returns a warning for an untested one.
pub(super) fn check_version(version: &str) -> anyhow::Result<Option<String>> {
    let minor = minor_version(version)
        .with_context(|| format!("-envoy-version {version:?} must be a version such as 1.40.2"))?;
    let supported = Vec::from_iter(SUPPORTED_ENVOY_VERSIONS.into_iter().filter_map(minor_version));
    let names = Vec::from_iter(supported.iter().map(|(major, minor)| format!("{major}.{minor}")));
    if minor >= OLDEST_VERSION && supported.iter().all(|it| minor < *it) {
        return Ok(Some(format!(
            "Envoy {version} is not tested with lictor; upgrade to one of {}",
            names.join(", ")
        )));
    }
    ensure!(
        supported.contains(&minor),
        "Envoy {version} is not supported. Install one of the versions {}, or {SKIP_CHECK_ADVICE}.",
        names.join(", ")
    );
    Ok(None)
}

/// Finds the version in `PROGRAM  version: COMMIT/VERSION/STATE/BUILD/TLS`.
fn find_version(printed: &str) -> Option<&str> {
    let (_, build) = printed.rsplit_once("version: ")?;
    build.split('/').nth(1).filter(|version| minor_version(version).is_some())
}

fn minor_version(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn inheritable_memory_file(content: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("envoy-bootstrap", MemfdFlags::empty())?);
    file.write_all(content.as_bytes())?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envoy(program: &str, arguments: &str) -> anyhow::Result<Envoy> {
        let arguments = Vec::from_iter(arguments.split_whitespace().map(str::to_owned));
        Envoy::new(Some(program), &arguments, "lictor connect proxy".to_owned())
    }

    #[test]
    fn disables_hot_restart_and_shortens_drains_unless_the_user_decides() {
        let all = |given: &str| envoy("envoy", given).unwrap().arguments.join(" ");
        assert_eq!(all(""), "--disable-hot-restart --drain-time-s 30");
        assert_eq!(all("--drain-time-s=5"), "--disable-hot-restart --drain-time-s=5");
        let arguments = |given: &str| {
            all(given).replace("--drain-time-s 30 ", "").replace(" --drain-time-s 30", "")
        };
        assert_eq!(arguments(""), "--disable-hot-restart");
        assert_eq!(arguments("--concurrency 1"), "--disable-hot-restart --concurrency 1");
        for given in [
            "-l debug --disable-hot-restart",
            "--restart-epoch 1",
            "--restart-epoch=1",
            "--hot-restart-version",
            "--base-id=2",
            "--use-dynamic-base-id",
        ] {
            assert_eq!(arguments(given), given);
        }
    }

    #[test]
    fn ticket_removes_the_token_from_the_environment() {
        let file = tempfile::tempfile().unwrap();
        for (credential, is_removed) in [(TICKET_PREFIX, true), ("secret", false)] {
            let bootstrap = format!(r#"{{"value": "{credential}abc"}}"#);
            let command = envoy("envoy", "").unwrap().command(&bootstrap, &file);
            let mut changes = command.get_envs();
            let found = changes.any(|(name, value)| name == "CONSUL_HTTP_TOKEN" && value.is_none());
            assert_eq!(found, is_removed, "{credential}");
        }
    }

    #[test]
    fn rejects_another_bootstrap_file() {
        for given in ["-c a.json", "-l info --config-path a.json", "--config-path=a.json"] {
            let message = envoy("envoy", given).unwrap_err().to_string();
            assert!(message.contains("print it with -bootstrap"), "{given}: {message}");
        }
    }

    #[test]
    fn finds_the_version_in_envoys_output() {
        for (printed, expected) in [
            ("\n/opt/1.2/envoy  version: b2d8/1.40.2/Clean/RELEASE/BoringSSL\n\n", Some("1.40.2")),
            ("envoy  version: b2d8/1.41.0-dev/Modified/DEBUG/BoringSSL", Some("1.41.0-dev")),
            ("envoy  version: b2d8/Clean", None),
            ("lictor 1.0.0", None),
        ] {
            assert_eq!(find_version(printed), expected, "{printed}");
        }
    }

    #[test]
    fn accepts_every_patch_release_of_a_supported_minor_version() {
        for version in SUPPORTED_ENVOY_VERSIONS {
            let (minor, _) = version.rsplit_once('.').unwrap();
            check_version(&format!("{minor}.99")).unwrap();
            assert_eq!(check_version(&format!("v{minor}")).unwrap(), None);
        }
        assert!(check_version("1.31.10").unwrap().unwrap().contains("not tested"));
        for (version, expected) in [
            ("1.4.0", "-ignore-envoy-compatibility"),
            ("2.40.0", "is not supported"),
            ("latest", "must be a version"),
        ] {
            let message = check_version(version).unwrap_err().to_string();
            assert!(message.contains(expected), "{version}: {message}");
        }
    }

    #[tokio::test]
    async fn missing_program_names_the_alternative() {
        let envoy = envoy("/nonexistent/envoy", "").unwrap();
        let message = envoy.probe_version().await.unwrap_err().to_string();
        assert!(message.contains("'lictor connect proxy'"), "{message}");
    }
}
