//! `lictor run` against a server with ACLs.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use harness::{Agent, Process, binary::binary, eventually, fetch, ports, tools, within};
use nix::{pty::openpty, sys::signal::Signal, unistd::write};
use serde_json::{Value, json};

const ROOT: &str = "8f2b1c44-5a0e-4d7b-9c63-1e4f7a9d2b50";
const TIMEOUT: Duration = Duration::from_secs(30);

struct Mesh {
    agent: Agent,
    commands: AtomicUsize,
}

impl Mesh {
    fn start() -> Self {
        let acl = json!({ "enabled": true, "default_policy": "deny", "tokens": { "initial_management": ROOT } });
        let agent = Agent::server(json!({ "acl": acl }));
        agent.cli_stdout(&["intention", "create", "-token", ROOT, "web", "api"]);
        Self { agent, commands: AtomicUsize::new(0) }
    }

    fn token(&self, service: &str) -> String {
        let create =
            ["acl", "token", "create", "-token", ROOT, "-format=json", "-service-identity"];
        let created: Value =
            serde_json::from_str(&self.agent.cli_stdout(&[&create[..], &[service]].concat()))
                .unwrap();
        created["SecretID"].as_str().unwrap().to_owned()
    }

    /// Runs a shell script under `lictor run`, in the agent's directory.
    fn run(&self, token: &str, flags: &str, script: &str) -> Process {
        let mut command = Command::new(binary("lictor"));
        command.arg("run").args(flags.split(' ')).args(["--", "sh", "-c", script]);
        command.env("CONSUL_HTTP_ADDR", self.agent.url("")).env("CONSUL_HTTP_TOKEN", token);
        let log = format!("run-{}.log", self.commands.fetch_add(1, Ordering::Relaxed));
        Process::start(command.current_dir(self.agent.dir()), &self.agent.dir().join(log))
    }

    fn run_api(&self, token: &str) -> Process {
        let port = ports::free();
        let serve =
            format!("exec {} demo app -listen 127.0.0.1:{port}", binary("lictor").display());
        self.run(token, &format!("-name api -port {port} -check-path /healthz"), &serve)
    }

    fn get(&self, path: &str) -> Value {
        let (url, header) = (self.agent.url(path), format!("X-Consul-Token: {ROOT}"));
        serde_json::from_str(&tools::stdout("curl", &["-s", "-H", &header, &url]))
            .unwrap_or_default()
    }

    fn wait_for_endpoints(&self, count: usize) {
        within(TIMEOUT, &format!("{count} endpoints of api"), || {
            (self.get("/v1/health/connect/api?passing").as_array()?.len() == count).then_some(())
        });
    }

    fn wait_for_file(&self, name: &str) -> String {
        within(TIMEOUT, name, || {
            fs::read_to_string(self.agent.dir().join(name)).ok().filter(|it| it.ends_with('\n'))
        })
    }
}

#[test]
fn program_starts_with_open_upstreams_and_without_the_token() {
    let mesh = Mesh::start();
    let (_api, token, upstream) =
        (mesh.run_api(&mesh.token("api")), mesh.token("web"), ports::free());
    mesh.wait_for_endpoints(1);
    let script = "curl -sS http://$API_CONNECT_SERVICE_HOST:$API_CONNECT_SERVICE_PORT/healthz; echo; env; exit 7";
    for port in [format!(" -port {}", ports::free()), String::new()] {
        let mut web =
            mesh.run(&token, &format!("-name web -upstream api:{upstream}{port}"), script);
        assert_eq!(web.wait(TIMEOUT).code(), Some(7), "{}", web.log());
        assert!(
            web.log().lines().any(|it| it == "ok") && !web.log().contains(&token),
            "{}",
            web.log()
        );
        assert_eq!(mesh.get("/v1/agent/services").as_object().unwrap().len(), 2);
    }
}

#[test]
fn stopping_one_of_two_instances_fails_no_call() {
    let mesh = Mesh::start();
    let (token, upstream) = (mesh.token("api"), ports::free());
    let (mut first, _second) = (mesh.run_api(&token), mesh.run_api(&token));
    mesh.wait_for_endpoints(2);
    let _web = mesh.run(
        &mesh.token("web"),
        &format!("-name web -upstream api:{upstream}"),
        "echo > up; exec sleep 600",
    );
    mesh.wait_for_file("up");
    first.signal(Signal::SIGTERM);
    within(TIMEOUT, "the instance to stop", || {
        assert_eq!(fetch::get(&format!("http://127.0.0.1:{upstream}/healthz")), "ok");
        (!first.is_running()).then_some(())
    });
    assert_eq!(mesh.get("/v1/health/connect/api").as_array().unwrap().len(), 1);
}

#[test]
fn signals_reach_the_program_and_a_lost_registration_returns() {
    let mesh = Mesh::start();
    let (token, port) = (mesh.token("api"), ports::free());
    let public = ports::free();
    let flags = format!("-name api -port {port} -sidecar-port {public} -shutdown-delay 0s");
    let script = "trap 'echo > usr1' USR1; echo $$ > pid; while :; do sleep 0.1; done";
    let mut api = mesh.run(&token, &flags, script);
    let pid = mesh.wait_for_file("pid");
    api.signal(Signal::SIGUSR1);
    mesh.wait_for_file("usr1");
    assert_eq!(mesh.get(&format!("/v1/agent/service/api-{port}-sidecar-proxy"))["Port"], public);

    let mut twin = mesh.run(&token, &flags, "true");
    assert_eq!(twin.wait(TIMEOUT).code(), Some(1));
    assert!(twin.log().contains("Another 'lictor run'"), "{}", twin.log());
    mesh.agent.cli_stdout(&[
        "services",
        "deregister",
        "-token",
        ROOT,
        "-id",
        &format!("api-{port}"),
    ]);
    within(TIMEOUT, "the registration", || {
        (mesh.get("/v1/agent/services").as_object()?.len() == 2).then_some(())
    });

    api.signal(Signal::SIGTERM);
    assert_eq!(api.wait(TIMEOUT).code(), Some(128 + 15));
    assert!(!Path::new("/proc").join(pid.trim()).exists());
    assert_eq!(mesh.get("/v1/agent/services"), json!({}));
}

#[test]
fn program_in_a_terminal_gets_keys_and_signals_once() {
    let mesh = Mesh::start();
    let terminal = openpty(None, None).unwrap();
    let script = "trap 'echo int >> got' INT; trap 'echo quit >> got; exit 5' QUIT; echo > up; \
                  while :; do sleep 0.1; done";
    let mut command = Command::new("setsid");
    command.arg("--ctty").arg(binary("lictor")).args(["run", "-name", "api", "-port"]);
    command.arg(ports::free().to_string()).args(["-shutdown-delay=0s", "--", "sh", "-c", script]);
    command.env("CONSUL_HTTP_ADDR", mesh.agent.url("")).env("CONSUL_HTTP_TOKEN", mesh.token("api"));
    let log = mesh.agent.dir().join("run.log");
    let mut api =
        Process::start_with_input(command.current_dir(mesh.agent.dir()), terminal.slave, &log);
    mesh.wait_for_file("up");
    write(&terminal.master, b"\x03").unwrap();
    mesh.wait_for_file("got");
    api.signal(Signal::SIGQUIT);
    assert_eq!(api.wait(TIMEOUT).code(), Some(5), "{}", api.log());
    assert_eq!(mesh.wait_for_file("got"), "int\nquit\n");
}

#[test]
fn program_ends_with_a_killed_command() {
    let mesh = Mesh::start();
    let flags = format!("-name api -port {}", ports::free());
    let mut api = mesh.run(&mesh.token("api"), &flags, "echo $$ > pid; exec sleep 600");
    let command_line = Path::new("/proc").join(mesh.wait_for_file("pid").trim()).join("cmdline");
    api.kill();
    // A zombie has an empty command line.
    eventually("the program to end", || {
        fs::read(&command_line).unwrap_or_default().is_empty().then_some(())
    });
}

#[test]
fn mistakes_neither_start_the_program_nor_register_it() {
    let mesh = Mesh::start();
    let (token, port, taken) = (mesh.token("web"), ports::free(), mesh.agent.ports.http);
    for (flags, expected) in [
        (format!("-name api -port {port}"), "token create -service-identity api"),
        (format!("-name api -upstream db:{port} -start-timeout 3s"), "-service-identity api"),
        (format!("-name web -port {taken}"), "is in use"),
        (format!("-name web -port {port} -upstream api:{port}"), "use the same port"),
        (format!("-name web -port {port} -sidecar-port {taken}"), "is in use"),
        (format!("-name web -port {port} -upstream api"), "\"api\""),
        (format!("-name web -upstream api:{port} -check-path /"), "-check-path requires -port"),
    ] {
        let mut web = mesh.run(&token, &flags, "echo > started");
        assert_eq!(web.wait(TIMEOUT).code(), Some(1), "{flags}");
        assert!(web.log().contains(expected), "{flags}: {}", web.log());
    }
    let missing = mesh.agent.cli(&["run", "-name", "web", "-port", &port.to_string(), "./missing"]);
    assert_eq!(missing.status.code(), Some(127));
    assert!(!mesh.agent.dir().join("started").exists());
    assert_eq!(mesh.get("/v1/agent/services"), json!({}));
}
