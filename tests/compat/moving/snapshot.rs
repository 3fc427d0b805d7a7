//! Migration by snapshot: Consul saves, and lictor restores.

use std::{fs, path::Path, process::Command, time::Duration};

use harness::{Agent, Process, binary::binary, eventually, ports, tools};
use nix::sys::signal::Signal;
use serde_json::json;

use super::{ConsulServer, NEW_CLUSTER_TOKEN, OLD_CLUSTER_TOKEN, ScriptEnvironment, start_lictor};

const API_FUNCTION: &str = r#"
api() { curl -sf -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "$CONSUL_HTTP_ADDR/v1/$1" "${@:2}"; }
"#;

const POPULATE_AND_SAVE_SCRIPT: &str = r#"
api acl/policy -XPUT -d '{"Name": "app", "Rules": "key_prefix \"app/\" { policy = \"read\" }"}'
api acl/token -XPUT -d '{"SecretID": "'$READER'", "Policies": [{"Name": "app"}]}'
api catalog/register -XPUT -d '{"Node": "external", "Address": "192.0.2.1",
  "Service": {"Service": "db", "Port": 5432}, "Check": {"Name": "up", "Status": "passing"}}'
session=$(api session/create -XPUT -d '{"TTL": "1h"}' | jq -r .ID)
api "kv/app/lock?flags=42&acquire=$session" -XPUT -d holder
api config -XPUT -d '{"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}'
api connect/intentions -d '{"SourceName": "a", "DestinationName": "web", "Action": "deny"}'
api query -d '{"Name": "nearby", "Service": {"Service": "db"}}'
api snapshot -o old.snap
"#;

/// Prints what must be the same before and after the migration.
const DESCRIBE_SCRIPT: &str = r#"
CONSUL_HTTP_TOKEN=$READER api kv/app/lock | jq -cS .
api session/list | jq -c '.[] | [.ID, .Node, .TTL, .CreateIndex]'
api acl/policies | jq -c '.[] | select(.Name == "app") | [.ID, .ModifyIndex]'
api health/service/db | jq -c '.[] | [.Node.Address, .Service.Port, .Checks[].Status]'
api config/proxy-defaults/global | jq -c '[.Config, .ModifyIndex]'
api connect/intentions | jq -c '.[] | [.ID, .SourceName, .Action]'
api query | jq -c '.[] | [.ID, .Name]'
api connect/ca/roots | jq -c '[.TrustDomain, .ActiveRootID]'
"#;

const USE_RESTORED_STATE_SCRIPT: &str = r#"
consul snapshot inspect old.snap | grep -E '^ ACLToken +3 '
other=$(api session/create -XPUT -d '{"Node": "external", "NodeChecks": ["up"]}' | jq -r .ID)
[ "$(api "kv/app/lock?acquire=$other" -XPUT)" = false ]
api connect/ca/roots | jq -r '.Roots[0].RootCert' > root.pem
api agent/connect/ca/leaf/web | jq -r .CertPEM > leaf.pem
openssl verify -no_check_time -CAfile root.pem leaf.pem
"#;

const AUTHORIZE_SCRIPT: &str = r#"
set -o pipefail
uri=spiffe://$(api agent/connect/ca/roots | jq -r .TrustDomain)/ns/default/dc/dc1/svc/web
api agent/connect/authorize -d '{"Target": "api", "ClientCertURI": "'$uri'"}' | jq .Authorized
"#;

const VAULT_FUNCTION: &str = r#"
vault() {
  curl -sf -H "X-Vault-Token: $(jq -r .root_token init.json)" "$(cat vault-address)/v1/$1" "${@:2}"
}
"#;

const INITIALIZE_VAULT_SCRIPT: &str = r#"
curl -sf "$(cat vault-address)/v1/sys/init" -d '{"secret_shares": 1, "secret_threshold": 1}' \
  -o init.json
"#;

const UNSEAL_VAULT_SCRIPT: &str = r#"vault sys/unseal -d "$(jq '{key: .keys[0]}' init.json)""#;

const WRITE_SECRETS_SCRIPT: &str = r#"
vault sys/mounts/secret -d '{"type": "kv"}'
vault 'secret/item[1-100]' -d '{"password": "shared"}'
vault secret/unique -d '{"password": "äöü"}'
"#;

const READ_SECRETS_SCRIPT: &str = r#"
vault 'secret/item[1-100]' | jq -r .data.password | grep -c '^shared$'
vault secret/unique | jq -r .data.password
"#;

impl ScriptEnvironment<'_> {
    /// Runs a script that may call `api` and `vault`, and returns its output if it succeeds.
    fn try_with_functions(&self, script: &str) -> Result<String, String> {
        let (done, printed) = self.run(&[API_FUNCTION, VAULT_FUNCTION, script].concat());
        if done { Ok(printed) } else { Err(format!("{script}: {printed}")) }
    }
}

/// Restores `old.snap`, and returns the environment with the restored management token.
fn restore<'a>(agent: &'a Agent, dir: &'a Path) -> ScriptEnvironment<'a> {
    let (http, programs) = (agent.ports.http, agent.dir());
    let empty = ScriptEnvironment { http, token: NEW_CLUSTER_TOKEN, programs, dir };
    eventually("the first token", || empty.run("consul kv put ready").0.then_some(()));
    let printed = empty.try_with_functions("consul snapshot restore old.snap").unwrap();
    assert!(printed.contains("Warning: ChunkingState (1): skipped"), "{printed}");
    ScriptEnvironment { token: OLD_CLUSTER_TOKEN, ..empty }
}

/// Starts a Vault that stores its data in the cluster of `storage`, and waits until it listens.
fn start_vault(storage: &ScriptEnvironment<'_>) -> Process {
    let address = format!("127.0.0.1:{}", ports::free());
    let cluster_address = format!("127.0.0.1:{}", ports::free());
    let consul = format!("127.0.0.1:{}", storage.http);
    let config = json!({
        "disable_mlock": true,
        "api_addr": format!("http://{address}"),
        "cluster_addr": format!("https://{cluster_address}"),
        "listener": {
            "tcp": { "address": address, "cluster_address": cluster_address, "tls_disable": true },
        },
        "storage": {
            "consul": { "address": consul, "token": storage.token, "disable_registration": "true" },
        },
    });
    let file = storage.dir.join("vault.json");
    fs::write(&file, config.to_string()).unwrap();
    fs::write(storage.dir.join("vault-address"), &address).unwrap();
    let mut command = Command::new(tools::vault());
    command.args(["server", "-config"]).arg(&file).env_clear().env("HOME", storage.dir);
    let process = Process::start(&mut command, &storage.dir.join("vault.log"));
    let probe = format!("curl -sf {address}/v1/sys/seal-status");
    eventually("Vault to listen", || storage.run(&probe).0.then_some(()));
    process
}

fn unseal_vault(storage: &ScriptEnvironment<'_>) {
    storage.try_with_functions(UNSEAL_VAULT_SCRIPT).unwrap();
    eventually("Vault to be active", || storage.try_with_functions("vault sys/health").ok());
}

#[test]
#[ignore = "needs curl, jq, openssl, micromamba and a download of Consul"]
fn restores_a_snapshot_that_consul_saved() {
    tools::require(&["openssl"]);
    let mut consul = ConsulServer::start();
    let old = consul.environment();
    eventually("Consul's CA and node", || {
        let script =
            "api connect/ca/roots | jq -e '.Roots[0]'; api health/state/passing | jq -e '.[0]'";
        old.try_with_functions(script).ok()
    });
    old.try_with_functions(POPULATE_AND_SAVE_SCRIPT).unwrap();
    let before = old.try_with_functions(DESCRIBE_SCRIPT).unwrap();
    assert_eq!(before.lines().count(), 8, "{before}");
    consul.process.kill();

    let agent = start_lictor();
    let new = restore(&agent, consul.dir.path());
    assert_eq!(new.try_with_functions(DESCRIBE_SCRIPT).unwrap(), before);
    new.try_with_functions(USE_RESTORED_STATE_SCRIPT).unwrap();
}

#[test]
#[ignore = "needs curl, jq, micromamba and downloads of Consul and Vault"]
fn vault_keeps_every_secret_after_a_migration_by_snapshot() {
    let mut consul = ConsulServer::start();
    let old = consul.environment();
    let mut vault = start_vault(&old);
    old.try_with_functions(INITIALIZE_VAULT_SCRIPT).unwrap();
    unseal_vault(&old);
    old.try_with_functions(WRITE_SECRETS_SCRIPT).unwrap();
    vault.signal(Signal::SIGTERM);
    vault.wait(Duration::from_secs(30));
    old.try_with_functions("api snapshot -o old.snap").unwrap();
    consul.process.kill();

    let agent = start_lictor();
    let new = restore(&agent, consul.dir.path());
    let _vault = start_vault(&new);
    unseal_vault(&new);
    assert_eq!(new.try_with_functions(READ_SECRETS_SCRIPT).unwrap(), "100\näöü\n");
}

/// lictor ignores this listener, and with it any filter that restricts access.
const SAVE_LISTENER_OVERRIDE_SCRIPT: &str = r#"
echo '{"Kind": "proxy-defaults", "Name": "global",
  "Config": {"envoy_public_listener_json": "{}"}}' | consul config write -
consul snapshot save consul.snap
"$DEPLOY/from-consul.sh" save saved
"#;

#[test]
#[ignore = "needs curl, jq, micromamba and a download of Consul"]
fn import_that_weakens_security_needs_the_flag() {
    let mut consul = ConsulServer::start();
    consul.environment().try_with_functions(SAVE_LISTENER_OVERRIDE_SCRIPT).unwrap();
    consul.process.kill();

    let put = "curl -sS --fail-with-body -XPUT -H \"X-Consul-Token: $CONSUL_HTTP_TOKEN\" \
               --data-binary @consul.snap $CONSUL_HTTP_ADDR/v1/snapshot";
    let load = "\"$DEPLOY/from-consul.sh\" load saved";
    for (refused, accepted) in [
        (
            "consul snapshot restore consul.snap",
            "consul snapshot restore -accept-weaker-security consul.snap",
        ),
        (&format!("{put}?accept-weaker-security=false"), &format!("{put}?accept-weaker-security")),
        (load, &format!("{load} -accept-weaker-security")),
    ] {
        let agent = start_lictor();
        let (http, programs, dir) = (agent.ports.http, agent.dir(), consul.dir.path());
        let new = ScriptEnvironment { http, token: NEW_CLUSTER_TOKEN, programs, dir };
        for command in ["consul snapshot inspect consul.snap", refused] {
            let (is_done, printed) = new.run(command);
            assert!(!is_done && printed.contains("envoy_public_listener_json"), "{printed}");
        }
        let (is_imported, printed) = new.run("consul kv get ready");
        assert!(!is_imported && printed.contains("No key exists"), "{printed}");

        let (is_done, printed) = new.run(accepted);
        assert!(is_done && printed.contains("envoy_public_listener_json"), "{printed}");
        new.try_with_functions("consul kv get -token=$OLD ready").unwrap();
    }
}

#[test]
#[ignore = "needs curl, jq, micromamba and a download of Consul"]
fn servers_do_not_override_the_deny_of_a_new_client_after_a_restore() {
    let consul = ConsulServer::start();
    let old = consul.environment();
    eventually("Consul's CA", || {
        old.try_with_functions("api connect/ca/roots | jq -e '.Roots[0]'").ok()
    });
    old.try_with_functions("api snapshot -o old.snap").unwrap();

    let acl = json!({ "enabled": true, "tokens": { "initial_management": NEW_CLUSTER_TOKEN } });
    let server = Agent::server(json!({ "acl": acl, "default_intention_policy": "allow" }));
    std::os::unix::fs::symlink(binary("lictor"), server.dir().join("consul")).unwrap();
    let mut client = Agent::client(&server);
    let acl = json!({ "enabled": true, "default_policy": "deny" });
    client.write_config("acl.json", &json!({ "acl": acl }));
    client.stop();
    client.restart();
    let (programs, dir) = (server.dir(), consul.dir.path());
    let is_authorized = |agent: &Agent, token| {
        let environment = ScriptEnvironment { http: agent.ports.http, token, programs, dir };
        eventually("a decision", || environment.try_with_functions(AUTHORIZE_SCRIPT).ok()).trim()
            == "true"
    };
    assert!(is_authorized(&client, NEW_CLUSTER_TOKEN));
    restore(&server, dir);
    assert_eq!([&server, &client].map(|it| is_authorized(it, OLD_CLUSTER_TOKEN)), [true, false]);
}
