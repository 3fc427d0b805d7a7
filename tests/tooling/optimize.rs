//! `deploy/optimize.sh` on a small workspace, and its training workload on the real programs.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Output},
};

use harness::{binary::binary, deadline};
use tempfile::TempDir;

use crate::repository_file;

const WORKSPACE: &str = "[workspace]\nresolver = '3'\nmembers = ['lictor*']\n\
    [profile.dist]\ninherits = 'release'\nlto = 'fat'\n";
const TRAINING: &str = "import subprocess, sys\n\
    subprocess.run(sys.argv[1] + '/lictor-sidecar', check=True)\n";
/// A type's ID changes whenever the symbols of its crate do.
const PROGRAM: &str = r#"struct Own; fn main() {
    println!("first {:?}{}", std::any::TypeId::of::<Own>(), option_env!("LICTOR_COMMIT").unwrap_or(""));
}"#;
const INHERITED_SETTINGS: [&str; 6] = [
    "CARGO_ENCODED_RUSTFLAGS",
    "CARGO_TARGET_DIR",
    "LICTOR_BIN_DIR",
    "LICTOR_COMMIT",
    "LICTOR_PROFILE",
    "LICTOR_REQUIRE_PGO",
];

struct Workspace(TempDir);

impl Workspace {
    fn new() -> Self {
        let workspace = Self(tempfile::tempdir().unwrap());
        let scripts =
            ["optimize", "binary", "commit", "preflight"].map(|name| format!("deploy/{name}.sh"));
        for file in scripts.iter().map(String::as_str).chain([".cargo/config.toml"]) {
            workspace.write(file, &fs::read_to_string(repository_file(file)).unwrap());
        }
        workspace.write("Cargo.toml", WORKSPACE);
        workspace.write("deploy/training/__main__.py", TRAINING);
        for name in ["lictor", "lictor-sidecar", "lictor-operator"] {
            let manifest = format!("[package]\nname = '{name}'\nedition = '2024'\n");
            workspace.write(&format!("{name}/Cargo.toml"), &manifest);
            workspace.write(&format!("{name}/src/main.rs"), PROGRAM);
        }
        let mut lock = Command::new("cargo");
        lock.args(["generate-lockfile", "--offline"]).current_dir(&workspace.0);
        assert!(deadline::output(&mut lock).unwrap().status.success());
        workspace
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Returns the script's output and its log, or the log after a failure.
    fn run(
        &self,
        command: [&str; 2],
        variables: &[(&str, &str)],
    ) -> Result<(String, String), String> {
        let mut script = Command::new("bash");
        script.args(command).current_dir(&self.0);
        for name in INHERITED_SETTINGS {
            script.env_remove(name);
        }
        script.env("CARGO_TERM_VERBOSE", "true").envs(variables.iter().copied());
        let Output { status, stdout, stderr } = deadline::output(&mut script).unwrap();
        let [output, log] = [stdout, stderr].map(|text| String::from_utf8(text).unwrap());
        if status.success() { Ok((output, log)) } else { Err(log) }
    }

    fn sidecar_output(&self, directory: &str) -> String {
        let raw_profile = self.0.path().join("unexpected.profraw");
        let mut sidecar = Command::new(self.0.path().join(directory).join("lictor-sidecar"));
        let output = deadline::output(sidecar.env("LLVM_PROFILE_FILE", &raw_profile)).unwrap();
        assert!(!raw_profile.exists(), "the result is instrumented");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the output of the built sidecar and the script's log, or the log after a failure.
    fn optimize(&self, variables: &[(&str, &str)]) -> Result<(String, String), String> {
        let (directory, log) = self.run(["deploy/optimize.sh", "lictor-sidecar"], variables)?;
        Ok((self.sidecar_output(directory.trim_end()), log))
    }
}

#[test]
#[ignore = "needs python3, and micromamba or llvm-profdata"]
fn profile_is_used_and_follows_the_source() {
    let workspace = Workspace::new();
    let (printed, log) = workspace.optimize(&[]).unwrap();
    assert!(
        printed.starts_with("first") && log.contains(&printed),
        "other symbols: {printed}{log}"
    );
    let compilation = log.lines().find(|line| line.contains("-Cprofile-use=")).expect(&log);
    for option in ["+crt-static", "lto=fat", "keep-text-section-prefix"] {
        assert!(compilation.contains(option), "{option}: {log}");
    }

    let (_, log) = workspace.optimize(&[]).unwrap();
    assert!(!log.contains("recording the profile") && !log.contains("Compiling"), "{log}");

    workspace.write("lictor-sidecar/src/main.rs", &PROGRAM.replace("first", "second"));
    let (printed, log) = workspace.optimize(&[]).unwrap();
    assert!(
        printed.starts_with("second") && log.contains("recording the profile"),
        "{printed} {log}"
    );

    workspace.write("deploy/training/__main__.py", "raise SystemExit('a phase failed')");
    let log = workspace.optimize(&[]).unwrap_err();
    assert!(log.contains("a phase failed") && !log.contains("building with the profile"), "{log}");

    workspace.write("deploy/training/__main__.py", "");
    let log = workspace.optimize(&[]).unwrap_err();
    assert!(log.contains("the training recorded no profile"), "{log}");
}

#[test]
#[ignore = "needs python3, and micromamba or llvm-profdata"]
fn packages_use_the_profile_and_keep_it_for_a_new_commit() {
    let workspace = Workspace::new();
    for (commit, records) in [("1111111", true), ("2222222", false)] {
        let (_, log) =
            workspace.run(["deploy/binary.sh", "package"], &[("LICTOR_COMMIT", commit)]).unwrap();
        assert!(log.contains("-Cprofile-use="), "{log}");
        assert_eq!(log.contains("recording the profile"), records, "{log}");
        let printed = workspace.sidecar_output("package");
        assert!(printed.trim_end().ends_with(commit), "{printed}");
    }
}

#[test]
fn missing_tool_gives_a_warning_unless_the_profile_is_required() {
    let workspace = Workspace::new();
    workspace.write("bin/python3", "#!/bin/sh\nexit 127");
    let path = format!("{}/bin:{}", workspace.0.path().display(), std::env::var("PATH").unwrap());
    let log = workspace.optimize(&[("PATH", &path), ("LICTOR_REQUIRE_PGO", "1")]).unwrap_err();
    assert!(log.contains("LICTOR_REQUIRE_PGO is set; install Python"), "{log}");

    let (printed, log) = workspace.optimize(&[("PATH", &path)]).unwrap();
    assert!(printed.starts_with("first"), "{printed}");
    assert!(log.contains("warning: building without profile-guided optimization"), "{log}");
    assert!(log.contains("lto=fat") && !log.contains("-Cprofile-"), "{log}");
}

#[test]
fn unusable_settings_are_refused() {
    let workspace = Workspace::new();
    for (name, value, error) in [
        ("RUSTFLAGS", "-Cdebuginfo=1", "unset RUSTFLAGS;"),
        ("LICTOR_REQUIRE_PGO", "false", "LICTOR_REQUIRE_PGO is 'false'; use 1 or 0"),
        ("LLVM_PROFDATA", "/bin/true", "LLVM_PROFDATA is '/bin/true'; use"),
    ] {
        let log = workspace.optimize(&[(name, value)]).unwrap_err();
        assert!(log.contains(error), "{log}");
    }
}

#[test]
fn packaging_fails_before_the_build() {
    let workspace = Workspace::new();
    let log =
        workspace.run(["deploy/binary.sh", "package"], &[("LICTOR_PROFILE", "fast")]).unwrap_err();
    assert!(log.contains("LICTOR_PROFILE is 'fast'; use dist,"), "{log}");
    let log = workspace.run(["deploy/preflight.sh", "absent-tool"], &[]).unwrap_err();
    assert!(log.contains("absent-tool is missing; install it"), "{log}");
}

#[test]
#[ignore = "needs python3"]
fn training_passes_every_phase() {
    let mut training = Command::new("python3");
    training.arg("-B").arg(repository_file("deploy/training"));
    training.arg(binary("lictor").parent().unwrap()).args(["--scale", "0.01"]);
    let output = deadline::output(&mut training).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
