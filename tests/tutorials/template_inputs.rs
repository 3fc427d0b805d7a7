//! Runs `lictor template` while its inputs are absent, deleted or invalid.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use harness::{Agent, Process, binary::binary, tools, within};
use nix::sys::signal::Signal;
use serde_json::json;

/// Allows for the delay before a pending input is reported, on a busy host.
const LIMIT: Duration = Duration::from_secs(30);

/// A running `lictor template` with the default log level.
pub(crate) struct Renderer {
    pub(crate) process: Process,
    output: PathBuf,
}

impl Renderer {
    /// Starts a command that renders to the file `out` in `dir`.
    pub(crate) fn start(command: &mut Command, dir: &Path) -> Self {
        Self { process: Process::start(command, &dir.join("out.log")), output: dir.join("out") }
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    pub(crate) fn wait_for_output(&self, expected: &str) {
        within(LIMIT, &format!("the output {expected:?}"), || {
            (self.output() == expected).then_some(())
        });
    }

    pub(crate) fn wait_for_log(&self, text: &str) {
        within(LIMIT, &format!("{text:?} in the log"), || {
            self.process.log().contains(text).then_some(())
        });
    }
}

fn template_command(dir: &Path, text: &str) -> Command {
    fs::write(dir.join("in"), text).unwrap();
    let mut command = Command::new(binary("lictor"));
    command.args(["template", "-template=in:out"]).current_dir(dir).env_clear();
    command
}

fn render(agent: &Agent, text: &str, flags: &[&str]) -> Renderer {
    let mut command = template_command(agent.dir(), text);
    command.arg(format!("-consul-addr=127.0.0.1:{}", agent.ports.http)).args(flags);
    Renderer::start(&mut command, agent.dir())
}

#[test]
fn deleted_key_keeps_its_value_only_for_key() {
    let agent = Agent::dev(json!({}));
    agent.put("/v1/kv/limit", "500");
    agent.put("/v1/kv/port", "1");
    let text =
        "{{key `limit`}} {{keyOrDefault `limit` `none`}} {{keyExists `limit`}} {{key `port`}}";
    let renderer = render(&agent, text, &[]);
    renderer.wait_for_output("500 500 true 1");
    agent.cli_stdout(&["kv", "delete", "limit"]);
    renderer.wait_for_output("500 none false 1");
    renderer.wait_for_log("limit: the key was deleted; keeping its last value");
    agent.put("/v1/kv/port", "2");
    renderer.wait_for_output("500 none false 2");
    agent.put("/v1/kv/limit", "600");
    renderer.wait_for_output("600 600 true 2");
    renderer.wait_for_log("limit: the key exists again");
    let log = renderer.process.log();
    assert_eq!(log.lines().count(), 2, "{log}");
}

#[test]
fn emptied_prefix_blocks_safe_functions_with_a_warning() {
    for function in ["safeLs", "safeTree"] {
        let agent = Agent::dev(json!({}));
        agent.put("/v1/kv/allow/a", "1");
        let text = "{{range FUNCTION `allow`}}{{.Key}}{{end}}".replace("FUNCTION", function);
        let renderer = render(&agent, &text, &[]);
        renderer.wait_for_output("a");
        agent.cli_stdout(&["kv", "delete", "allow/a"]);
        renderer.wait_for_log("allow (absent or empty)");
        assert_eq!(renderer.output(), "a");
        agent.put("/v1/kv/allow/b", "1");
        renderer.wait_for_output("b");
        renderer.wait_for_log("the template has recovered");
    }
}

#[test]
fn removed_node_is_empty_and_removed_file_keeps_its_contents() {
    let agent = Agent::dev(json!({}));
    let node = json!({"Node": "db", "Address": "127.0.0.2"}).to_string();
    agent.put("/v1/catalog/register", &node);
    fs::write(agent.dir().join("motd"), "hello").unwrap();
    let text = "{{file `motd`}} {{with (node `db`).Node}}{{.Address}}{{else}}gone{{end}}";
    let renderer = render(&agent, text, &[]);
    renderer.wait_for_output("hello 127.0.0.2");
    fs::remove_file(agent.dir().join("motd")).unwrap();
    renderer.wait_for_log("keeping its last value");
    agent.put("/v1/catalog/deregister", &node);
    renderer.wait_for_output("hello gone");
    fs::write(agent.dir().join("motd"), "again").unwrap();
    renderer.wait_for_output("again gone");
    renderer.wait_for_log("motd: the input has recovered");
    let log = renderer.process.log();
    assert_eq!(log.matches("keeping its last value").count(), 1, "{log}");
}

#[test]
fn once_names_the_absent_key() {
    let agent = Agent::dev(json!({}));
    let mut renderer = render(&agent, "{{key `late`}}", &["-once"]);
    renderer.wait_for_log("late (absent or empty)");
    renderer.wait_for_log("write the key with 'lictor kv put'");
    agent.put("/v1/kv/late", "here");
    assert!(renderer.process.wait(LIMIT).success());
    assert_eq!(renderer.output(), "here");
}

#[test]
fn key_with_a_computed_name_logs_nothing() {
    let agent = Agent::dev(json!({}));
    agent.put("/v1/kv/stage", "test");
    agent.put("/v1/kv/app/test/port", "80");
    let mut renderer = render(&agent, "{{key (printf `app/%s/port` (key `stage`))}}", &["-once"]);
    assert!(renderer.process.wait(LIMIT).success());
    assert_eq!((renderer.output().as_str(), renderer.process.log().as_str()), ("80", ""));
}

#[test]
fn input_without_a_response_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = template_command(dir.path(), "{{key `slow`}}");
    command.arg(format!("-consul-addr={}", silent.local_addr().unwrap()));
    Renderer::start(&mut command, dir.path()).wait_for_log("slow (no result yet)");
}

#[test]
fn failing_template_names_the_changed_input() {
    let agent = Agent::dev(json!({}));
    agent.put("/v1/kv/count", "1");
    agent.put("/v1/kv/name", "web");
    let renderer = render(&agent, "{{key `name`}} {{key `count` | parseInt}}", &[]);
    renderer.wait_for_output("web 1");
    agent.put("/v1/kv/count", "many");
    renderer.wait_for_log("count); leaving the file unchanged");
    agent.put("/v1/kv/count", "2");
    renderer.wait_for_output("web 2");
    renderer.wait_for_log("the template has recovered");
}

#[test]
fn dry_prints_only_files_that_would_change() {
    let dir = tempfile::tempdir().unwrap();
    for (existing, printed) in [("old", "> out\nnew"), ("new", "")] {
        fs::write(dir.path().join("out"), existing).unwrap();
        let output = template_command(dir.path(), "new").args(["-once", "-dry"]).output().unwrap();
        assert!(output.status.success());
        assert_eq!(String::from_utf8(output.stdout).unwrap(), printed);
        assert_eq!(fs::read_to_string(dir.path().join("out")).unwrap(), existing);
    }
}

#[test]
fn http_address_does_not_read_the_system_roots() {
    let dir = tempfile::tempdir().unwrap();
    // Opening a FIFO that has no writer blocks forever.
    let roots = dir.path().join("roots.pem");
    tools::stdout("mkfifo", &[roots.to_str().unwrap()]);
    let mut command = template_command(dir.path(), "text");
    command.arg("-once").env("SSL_CERT_FILE", &roots);
    let mut renderer = Renderer::start(&mut command, dir.path());
    assert!(renderer.process.wait(LIMIT).success());
}

#[test]
fn reload_with_a_failing_template_restarts_the_supervised_process() {
    let agent = Agent::dev(json!({}));
    agent.put("/v1/kv/flag", "true");
    let exec = "-exec=/bin/cat out >> starts; exec /bin/sleep 100";
    let mut command = template_command(agent.dir(), "{{key `flag` | parseBool}};");
    command.arg(format!("-consul-addr=127.0.0.1:{}", agent.ports.http)).arg(exec);
    let mut renderer = Renderer::start(command.env("PATH", "/usr/bin:/bin"), agent.dir());
    let wait_for_starts = |expected: &str| {
        within(LIMIT, &format!("the starts {expected:?}"), || {
            (fs::read_to_string(agent.dir().join("starts")).ok()? == expected).then_some(())
        });
    };
    wait_for_starts("true;");
    agent.put("/v1/kv/flag", "maybe");
    renderer.wait_for_log("is not a boolean");
    renderer.process.signal(Signal::SIGHUP);
    wait_for_starts("true;true;");
    agent.put("/v1/kv/flag", "false");
    wait_for_starts("true;true;false;");
    // A killed renderer would leave its child behind.
    renderer.process.signal(Signal::SIGTERM);
    assert!(renderer.process.wait(LIMIT).success());
}
