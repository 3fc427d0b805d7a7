//! The programs that lictor starts have the settings of the shell that started lictor.

use std::{fs, process::Command};

use harness::{Process, binary::binary, eventually, ports, tools};
use serde_json::json;

const LOWER_LIMIT: &str = "ulimit -Sn 1000";
/// Prints the settings that lictor's process changes, and that a child could inherit.
const PRINT_SETTINGS: &str = "ulimit -Sn; grep -E 'THP_enabled|SigBlk|SigIgn' /proc/self/status";

#[test]
fn checks_watches_and_run_keep_the_file_limit_and_huge_pages() {
    let dir = tempfile::tempdir().unwrap();
    let script = |name: &str| format!("({PRINT_SETTINGS}) > {name}.tmp; mv {name}.tmp {name}");
    let http_port = ports::free();
    let start = |arguments: &[&str]| {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{LOWER_LIMIT}; exec \"$@\""), "sh"]).arg(binary("lictor"));
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{http_port}")).current_dir(&dir);
        Process::start(command.args(arguments), &dir.path().join(format!("{}.log", arguments[0])))
    };
    let expected = tools::stdout("sh", &["-c", &format!("{LOWER_LIMIT}; {PRINT_SETTINGS}")]);
    let assert_settings = |name: &str| {
        let found = eventually(name, || fs::read_to_string(dir.path().join(name)).ok());
        assert_eq!(found.trim(), expected.trim(), "{name}");
    };
    let config = json!({
        "enable_local_script_checks": true,
        "ports": {
            "http": http_port, "dns": -1, "grpc": ports::free(), "grpc_tls": -1, "serf_wan": -1,
            "server": ports::free(), "serf_lan": ports::free(),
        },
        "checks": [{ "name": "settings", "interval": "1s", "args": ["sh", "-c", script("check")] }],
        "watches": [{ "type": "nodes", "args": ["sh", "-c", script("handler")] }],
    });
    fs::write(dir.path().join("agent.json"), config.to_string()).unwrap();
    let _agent = start(&["agent", "-dev", "-config-file=agent.json"]);
    ["check", "handler"].into_iter().for_each(assert_settings);
    let _watch = start(&["watch", "-type=nodes", &script("watch")]);
    let upstream = format!("-upstream=db:{}", ports::free());
    let _run = start(&["run", "-name=batch", &upstream, "--", "sh", "-c", &script("run")]);
    ["watch", "run"].into_iter().for_each(assert_settings);
}
