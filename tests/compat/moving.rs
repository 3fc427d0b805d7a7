//! Migration from Consul: `deploy/from-consul.sh` copies a cluster's data, and a server rejects
//! Consul's data directory. The source is Consul 1.7.3, the newest version on conda-forge.

mod snapshot;

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use harness::{Agent, Process, binary::binary, eventually, ports, tools};
use serde_json::json;
use tempfile::TempDir;

/// Management tokens of the old and the new cluster.
const OLD_CLUSTER_TOKEN: &str = "11111111-1111-4111-8111-111111111111";
const NEW_CLUSTER_TOKEN: &str = "22222222-2222-4222-8222-222222222222";
/// Secret of a token that can read keys under `app/`.
const READER_TOKEN: &str = "33333333-3333-4333-8333-333333333333";

const POPULATE_AND_EXPORT_SCRIPT: &str = r#"
consul acl policy create -name=app -rules='key_prefix "app/" { policy = "read" }'
consul acl role create -name=reader -policy-name=app
consul acl token create -role-name=reader -secret=$READER
consul acl token update -id=00000000-0000-0000-0000-000000000002 -policy-name=app
consul kv put -flags=42 app/key value
echo '{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}' | consul config write -
consul intention create -deny -meta owner=shop a web
curl -sf -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "$CONSUL_HTTP_ADDR/v1/query" \
  -d '{"Name": "nearby", "Service": {"Service": "web"}}'
"$DEPLOY/from-consul.sh" save saved
"#;

const IMPORT_AND_READ_SCRIPT: &str = r#"
"$DEPLOY/from-consul.sh" load saved
consul config read -kind=service-defaults -name=web | jq -r .Protocol
consul config read -kind=service-intentions -name=web | jq -r '.Sources[] | .Action + " " + .LegacyMeta.owner'
curl -sf -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "$CONSUL_HTTP_ADDR/v1/query" | jq -r '.[].Name'
consul kv get -token=$READER -detailed app/key | grep Flags
CONSUL_HTTP_TOKEN= consul kv get app/key
consul acl token list -token=$OLD | grep -c SecretID
"#;

/// The environment for scripts: an agent, a token, the directory of the `consul` command and a
/// working directory.
struct ScriptEnvironment<'a> {
    http: u16,
    token: &'a str,
    programs: &'a Path,
    dir: &'a Path,
}

impl ScriptEnvironment<'_> {
    /// Runs a script and returns whether it succeeded, with its combined output.
    fn run(&self, script: &str) -> (bool, String) {
        let path = format!("{}:{}", self.programs.display(), env::var("PATH").unwrap());
        let output = Command::new("bash")
            .args(["-euo", "pipefail", "-c", &format!("exec 2>&1\n{script}")])
            .current_dir(self.dir)
            .env("PATH", path)
            .env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", self.http))
            .env("CONSUL_HTTP_TOKEN", self.token)
            .env("DEPLOY", Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy"))
            .envs([("OLD", OLD_CLUSTER_TOKEN), ("READER", READER_TOKEN)])
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }
}

/// Writes a server configuration that both Consul and lictor accept.
fn write_server_config(dir: &Path, http: u16) -> PathBuf {
    let config = json!({
        "server": true,
        "bootstrap_expect": 1,
        "bind_addr": "127.0.0.1",
        "disable_update_check": true,
        "performance": { "raft_multiplier": 1 },
        "connect": { "enabled": true },
        "data_dir": dir.join("data"),
        "ports": {
            "http": http,
            "dns": ports::free(),
            "server": ports::free(),
            "serf_lan": ports::free(),
            "serf_wan": ports::free(),
        },
        "acl": { "enabled": true, "default_policy": "deny", "tokens": { "master": OLD_CLUSTER_TOKEN } },
    });
    let file = dir.join("consul.json");
    fs::write(&file, config.to_string()).unwrap();
    file
}

/// A single Consul server with ACLs.
struct ConsulServer {
    process: Process,
    program: PathBuf,
    http: u16,
    dir: TempDir,
}

impl ConsulServer {
    /// Starts the server, and waits until it accepts the management token.
    fn start() -> Self {
        tools::require(&["curl", "jq"]);
        let program = tools::from_conda("consul", "1.7.3");
        let (dir, http) = (tempfile::tempdir().unwrap(), ports::free());
        let mut command = Command::new(&program);
        command.args(["agent", "-config-file"]).arg(write_server_config(dir.path(), http));
        let process = Process::start(&mut command, &dir.path().join("consul.log"));
        let server = Self { process, program, http, dir };
        eventually("a leader that knows the first token", || {
            server.environment().run("consul kv put ready").0.then_some(())
        });
        server
    }

    fn environment(&self) -> ScriptEnvironment<'_> {
        ScriptEnvironment {
            http: self.http,
            token: OLD_CLUSTER_TOKEN,
            programs: self.program.parent().unwrap(),
            dir: self.dir.path(),
        }
    }
}

/// Starts an empty lictor server with ACLs, whose directory has a `consul` command.
fn start_lictor() -> Agent {
    let acl = json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": { "initial_management": NEW_CLUSTER_TOKEN },
    });
    let agent = Agent::dev(json!({ "acl": acl }));
    symlink(binary("lictor"), agent.dir().join("consul")).unwrap();
    agent
}

#[test]
#[ignore = "needs curl, jq, micromamba and a download of Consul"]
fn migrates_consul_data_and_rejects_consul_files() {
    let mut consul = ConsulServer::start();
    let (done, printed) = consul.environment().run(POPULATE_AND_EXPORT_SCRIPT);
    assert!(done, "{printed}");
    consul.process.kill();

    let (agent, dir) = (start_lictor(), consul.dir.path());
    let new = ScriptEnvironment {
        http: agent.ports.http,
        token: NEW_CLUSTER_TOKEN,
        programs: agent.dir(),
        dir,
    };
    // The four tokens are the anonymous token, both management tokens and the reader's token.
    let carried = "http\ndeny shop\nnearby\nFlags            42\nvalue\n4\n";
    assert_eq!(new.run(IMPORT_AND_READ_SCRIPT), (true, carried.to_owned()));

    for (command, refusal) in [
        (
            "timeout 10 consul agent -config-file=consul.json -grpc-port=-1 -grpc-tls-port=-1",
            "has the state of HashiCorp's Consul",
        ),
        (
            "consul connect envoy -sidecar-for=web -envoy-binary=./missing",
            "'lictor connect proxy -sidecar-for web'",
        ),
    ] {
        let (done, printed) = new.run(command);
        assert!(!done && printed.contains(refusal), "{command}: {printed}");
    }
}
