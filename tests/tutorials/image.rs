//! The layouts of the container image, and its documented health check.

use std::{fs, path::Path, process::Command};

use harness::{Agent, Process, binary::binary, eventually, fetch, ports, tools};
use serde_json::{Value, json};

use crate::text;

const MANUAL: &str = include_str!("../../docs/install.md");

fn images_script(output_dir: &Path, layout: &str) -> Command {
    let mut command =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/images.sh"));
    command.arg(output_dir).env("LICTOR_IMAGE_LAYOUT", layout);
    command.env("LICTOR_BIN_DIR", binary("lictor").parent().unwrap());
    command
}

/// Builds the `lictor` image, unpacks its files into `dir/root` and returns its settings.
fn unpack_image(dir: &Path, layout: &str) -> Value {
    let output = images_script(dir, layout).output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    let extract = |archive: &str, target: &Path| {
        let archive = dir.join(archive);
        tools::must("tar", &["-xf", archive.to_str().unwrap(), "-C", target.to_str().unwrap()]);
    };
    let read = |name: &str| -> Value {
        serde_json::from_slice(&fs::read(dir.join(name)).unwrap()).unwrap()
    };
    extract("lictor.tar", dir);
    let (manifest, root) = (read("manifest.json"), dir.join("root"));
    fs::create_dir(&root).unwrap();
    for layer in manifest[0]["Layers"].as_array().unwrap() {
        extract(layer.as_str().unwrap(), &root);
    }
    read(manifest[0]["Config"].as_str().unwrap())["config"].clone()
}

#[test]
#[ignore = "needs root and buildah"]
fn layout_decides_whether_consul_is_a_directory_or_the_program() {
    tools::require_root();
    tools::require(&["buildah"]);
    for (layout, entry_point, link) in [
        ("consul", "/usr/local/bin/docker-entrypoint.sh", "bin/consul"),
        ("minimal", "/lictor", "consul"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(unpack_image(dir.path(), layout)["Entrypoint"], json!([entry_point]));
        let root = dir.path().join("root");
        assert_eq!(root.join("consul/data").is_dir(), layout == "consul");
        assert!(fs::read_link(root.join(link)).unwrap().ends_with("lictor"), "{layout}");
        let version = tools::must(root.join("lictor").to_str().unwrap(), &["version"]);
        assert!(version.starts_with("lictor v"), "{layout}: {version}");
    }
}

#[test]
fn unknown_layout_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let output = images_script(dir.path(), "flat").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output).contains("'flat'; use consul or minimal"), "{}", text(&output));
}

/// Runs the health check of the manual against the API on `port`, and returns its exit code.
fn run_health_check(port: u16) -> Option<i32> {
    let line = MANUAL.lines().find_map(|line| line.strip_prefix("  test: ")).unwrap();
    let words: Vec<String> = serde_json::from_str(line).unwrap();
    assert_eq!(words[..2], ["CMD", "/lictor"]);
    let mut command = Command::new(binary("lictor"));
    command.args(&words[2..]).env_clear().env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{port}"));
    command.output().unwrap().status.code()
}

#[test]
fn health_check_needs_a_running_agent_but_no_token() {
    let mut agent = Agent::server(json!({"acl": {"enabled": true, "default_policy": "deny"}}));
    assert_eq!(run_health_check(agent.ports.http), Some(0));
    agent.process.kill();
    assert_eq!(run_health_check(agent.ports.http), Some(1));
}

#[test]
fn health_check_fails_without_a_leader() {
    for role in [&["-server", "-bootstrap-expect=3"][..], &[][..]] {
        let (dir, http) = (tempfile::tempdir().unwrap(), ports::free());
        let config = json!({
            "performance": {"rpc_hold_timeout": "100ms"},
            "ports": {
                "http": http, "server": ports::free(), "serf_lan": ports::free(),
                "serf_wan": -1, "dns": -1, "grpc": -1, "grpc_tls": -1,
            },
        });
        let mut command = Command::new(binary("lictor"));
        command.args(["agent", "-bind=127.0.0.1", "-node=node1"]).args(role);
        command.arg(format!("-hcl={config}")).arg("-data-dir").arg(dir.path().join("data"));
        let _agent = Process::start(&mut command, &dir.path().join("log"));
        let url = format!("http://127.0.0.1:{http}/v1/agent/members");
        eventually("the API to respond", || fetch::get(&url).contains("node1").then_some(()));
        assert_eq!(run_health_check(http), Some(1), "{role:?}");
    }
}
