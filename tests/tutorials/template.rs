//! Maintains nginx's backend list with consul-template's requests and with `lictor template`.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use harness::{Agent, Process, binary::binary, eventually, tools};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::{Web, soon, stays};

/// The consul-template template from the workshop. It renders nginx's list of backends.
const BACKEND_LIST_TEMPLATE: &str = r#"upstream app {
{{range service "production.application@dc1" "passing"}}  server {{.Address}}:{{.Port}};
{{end}}}
"#;

/// Tracks nginx's backends in two ways. curl replays the blocking queries that consul-template
/// sends, and `lictor template` renders the workshop's template to a file.
struct BackendTracker<'a> {
    agent: &'a Agent,
    /// The pending blocking query.
    request: Process,
    renderer: Process,
    /// Number of nginx reloads seen so far.
    reloads: usize,
}

impl<'a> BackendTracker<'a> {
    fn start(agent: &'a Agent) -> Self {
        tools::require(&["curl"]);
        let (dir, port) = (agent.dir(), agent.ports.http);
        let config = format!(
            "consul = \"127.0.0.1:{port}\"\nretry = \"10s\"\nmax_stale = \"10m\"\n\
             template {{\n  source = \"{0}/list.ctmpl\"\n  destination = \"{0}/list.conf\"\n  \
             command = \"echo reloaded >> {0}/reloads\"\n}}\n",
            dir.display()
        );
        fs::write(dir.join("list.ctmpl"), BACKEND_LIST_TEMPLATE).unwrap();
        fs::write(dir.join("list.hcl"), config).unwrap();
        let mut renderer = Command::new(binary("lictor"));
        renderer.arg("template").arg("-config").arg(dir.join("list.hcl"));
        let renderer = Process::start(&mut renderer, &dir.join("list.log"));
        Self { agent, request: Self::start_query(agent, ""), renderer, reloads: 0 }
    }

    /// Returns the server lines that `lictor template` rendered, and the number of nginx reloads.
    fn rendered_backends(&self) -> (Option<BTreeSet<String>>, usize) {
        let read = |name: &str| fs::read_to_string(self.agent.dir().join(name)).ok();
        let servers = |text: String| -> BTreeSet<String> {
            let lines = text.lines().filter_map(|line| line.strip_prefix("  "));
            lines.map(str::to_owned).collect()
        };
        (read("list.conf").map(servers), read("reloads").unwrap_or_default().lines().count())
    }

    fn start_query(agent: &Agent, index: &str) -> Process {
        let path = "/v1/health/service/application?dc=dc1";
        let query = "passing=1&stale=&tag=production&wait=60000ms";
        let url = agent.url(&format!("{path}{index}&{query}"));
        Process::start(Command::new("curl").args(["-si", &url]), &agent.dir().join("template"))
    }

    /// Waits for the blocking query to return, and converts the response to nginx `server` lines.
    fn next_servers(&mut self) -> BTreeSet<String> {
        self.request.wait(Duration::from_secs(10));
        let response = self.request.log();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let index = head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).unwrap();
        self.request = Self::start_query(self.agent, &format!("&index={index}"));
        let instances: Vec<Value> = serde_json::from_str(body).unwrap();
        let line = |instance: &Value| {
            let own = instance["Service"]["Address"].as_str().filter(|address| !address.is_empty());
            let address = own.or(instance["Node"]["Address"].as_str()).unwrap();
            format!("server {address}:{};", instance["Service"]["Port"])
        };
        instances.iter().map(line).collect()
    }

    /// Waits until both the blocking query and the rendered file list exactly these backends.
    fn wait_for_backends(&mut self, backends: &[&Web]) {
        let line = |web: &&Web| format!("server 127.0.0.1:{};", web.port);
        let expected: BTreeSet<String> = backends.iter().map(line).collect();
        eventually(&format!("the list {expected:?}"), || {
            (self.next_servers() == expected).then_some(())
        });
        let before = self.reloads;
        soon("the same list in the file, and a reload", || {
            let (servers, reloads) = self.rendered_backends();
            self.reloads = reloads;
            servers.as_ref() == Some(&expected) && reloads > before
        });
    }
}

/// Writes a service definition file with one instance per backend, and reloads the agent.
fn register_backends(agent: &Agent, backends: &[&Web], tags: &[&str]) {
    let service = |web: &&Web| {
        json!({"id": format!("application-{}", web.port), "name": "application", "tags": tags,
            "port": web.port, "check": {"http": web.url(), "interval": "1s"}})
    };
    let services: Vec<Value> = backends.iter().map(service).collect();
    agent.write_config("application.json", &json!({"services": services}));
    agent.cli_stdout(&["reload"]);
}

#[test]
#[ignore = "needs curl"]
fn backend_list_follows_kill_and_restart() {
    let agent = Agent::dev(json!({}));
    let mut first = Web::start(agent.dir(), "application", &[]);
    let second = Web::start(agent.dir(), "application", &[]);
    register_backends(&agent, &[&first, &second], &["production"]);
    let mut template = BackendTracker::start(&agent);
    template.wait_for_backends(&[&first, &second]);
    first.stop();
    template.wait_for_backends(&[&second]);
    assert_eq!(tools::stdout("curl", &["-s", &second.url()]), "application");
    first.restart();
    template.wait_for_backends(&[&first, &second]);
}

#[test]
#[ignore = "needs curl"]
fn backend_list_is_empty_until_tag_matches() {
    let agent = Agent::dev(json!({}));
    let web = Web::start(agent.dir(), "application", &[]);
    register_backends(&agent, &[&web], &[]);
    agent.wait_for_passing("application", 1);
    let mut template = BackendTracker::start(&agent);
    template.wait_for_backends(&[]);
    stays("the next request waits", || {
        template.request.is_running()
            && template.renderer.is_running()
            && template.rendered_backends().1 == 1
    });
    register_backends(&agent, &[&web], &["production"]);
    template.wait_for_backends(&[&web]);
}

#[test]
fn template_with_syntax_error_exits_with_code_15() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("in"), "{{ key").unwrap();
    for mode in ["-once", "-parse-only"] {
        let mut command = Command::new(binary("lictor"));
        command.args(["template", "-template=in:out", mode]).current_dir(dir.path()).env_clear();
        assert_eq!(command.output().unwrap().status.code(), Some(15), "{mode}");
    }
}

#[test]
fn sigterm_stops_a_supervised_process_that_ignores_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("in"), "text").unwrap();
    let mut command = Command::new(binary("lictor"));
    command.args(["template", "-template=in:out", "-exec-kill-signal=SIGKILL"]);
    command.arg("-exec=trap '' TERM; touch started; exec sleep 30").current_dir(dir.path());
    command.env_clear().env("PATH", "/usr/bin:/bin");
    let mut process = Process::start(&mut command, &dir.path().join("log"));
    soon("the supervised process to start", || dir.path().join("started").exists());
    process.signal(Signal::SIGTERM);
    assert_eq!(process.wait(Duration::from_secs(10)).code(), Some(0));
}
