//! Runs unmodified third-party clients against a real agent: py-consul, npm's `consul` and
//! consul-template.
//!
//! [`installed`] downloads each client with its own package manager.

use std::{fs, path::Path, process::Command, time::Duration};

use harness::{
    Agent, Process, eventually,
    tools::{self, installed},
};
use serde_json::json;

/// Time limit for a client script.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a script from `clients/` against an agent whose ACL system is not yet bootstrapped.
fn run_script(interpreter: &mut Command, script: &str) {
    let agent = Agent::dev(json!({ "acl": { "enabled": true, "default_policy": "deny" } }));
    interpreter
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("compat/clients").join(script))
        .env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http))
        .env_remove("CONSUL_HTTP_TOKEN");
    let mut client = Process::start(interpreter, &agent.dir().join("client.log"));
    assert!(client.wait(SCRIPT_TIMEOUT).success(), "{}", client.log());
}

#[test]
#[ignore = "needs python3 and a download of py-consul"]
fn py_consul_works() {
    tools::require(&["python3"]);
    let install = "python3 -m pip install --quiet --target . py-consul==1.8.0";
    let library = installed("py-consul-1.8.0", install);
    run_script(Command::new("python3").env("PYTHONPATH", library), "py_consul.py");
}

#[test]
#[ignore = "needs npm and a download of its consul package"]
fn npm_consul_package_works() {
    tools::require(&["npm"]);
    let install = "npm install --loglevel=error --no-audit --no-fund --prefix . consul@2.0.1";
    let library = installed("node-consul-2.0.1", install);
    let modules = library.join("node_modules");
    run_script(Command::new("node").env("NODE_PATH", modules), "node_consul.js");
}

#[test]
#[ignore = "needs go and a download of consul-template"]
fn consul_template_updates_file() {
    let program = crate::template::consul_template();
    let agent = Agent::dev(json!({}));
    let (template, file) = (agent.dir().join("list.ctmpl"), agent.dir().join("list"));
    let text = concat!(
        r#"{{ range service "v1.web" }}{{ .Address }}:{{ .Port }} {{ end }}"#,
        r#"{{ keyOrDefault "color" "red" }}"#,
    );
    fs::write(&template, text).unwrap();
    let mut command = Command::new(program);
    command.arg(format!("-consul-addr=127.0.0.1:{}", agent.ports.http));
    command.arg(format!("-template={}:{}", template.display(), file.display()));
    let _template = Process::start(&mut command, &agent.dir().join("template.log"));
    let holds = |expected: &str| {
        eventually(&format!("the file to hold {expected:?}"), || {
            (fs::read_to_string(&file).ok()? == expected).then_some(())
        });
    };
    holds("red");
    let check = json!({ "ttl": "1h", "status": "passing" });
    let service = json!({ "name": "web", "tags": ["v1"], "port": 8080, "check": check });
    agent.put("/v1/agent/service/register", &service.to_string());
    holds("127.0.0.1:8080 red");
    agent.put("/v1/kv/color", "blue");
    holds("127.0.0.1:8080 blue");
    agent.put("/v1/agent/check/fail/service:web", "");
    holds("blue");
}
