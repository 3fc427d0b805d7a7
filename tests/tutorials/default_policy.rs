//! A client agent's default deny protects its services, as it does in Consul.

use std::{env, fs, os::unix::fs::symlink, path::PathBuf};

use harness::{Agent, binary::binary, eventually, tools};
use serde_json::{Value, json};

use crate::{
    rig::{
        client::Client,
        mesh::{Mesh, Pair},
    },
    text,
};

fn set_policy(agent: &Agent, policy: &str) {
    agent.write_config("policy.json", &json!({ "default_intention_policy": policy }));
    agent.cli_stdout(&["reload"]);
}

fn authorizes(agent: &Agent) -> bool {
    let domain = &agent.get_json("/v1/agent/connect/ca/roots")["TrustDomain"];
    let uri = format!("spiffe://{}/ns/default/dc/dc1/svc/web", domain.as_str().unwrap());
    let body = json!({ "Target": "api", "ClientCertURI": uri }).to_string();
    let request = "POST /v1/agent/connect/authorize?intention-policy=allow";
    let mut connection = Client::new(agent.ports.http).with_host("localhost").connect();
    let response = connection.exchange(request, &[], body.as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&response.body).unwrap()["Authorized"].as_bool().unwrap()
}

fn check_reloads(envoy: Option<PathBuf>) {
    let server = Agent::server(json!({}));
    let mut mesh = Mesh::with_agent(Agent::client(&server));
    mesh.envoy = envoy;
    mesh.write_entry("proxy-defaults", "global", json!({ "Config": { "protocol": "http" } }));
    let pair = Pair::start_in(mesh);
    for (policy, outcome, denies) in [("deny", "403", true), ("allow", "api-1", false)] {
        set_policy(&pair.mesh.agent, policy);
        eventually(outcome, || {
            pair.client.outcome("GET /", &[]).starts_with(outcome).then_some(())
        });
        assert_eq!(authorizes(&pair.mesh.agent), !denies);
        eventually("the findings", || {
            let findings = server.cli(&["doctor"]);
            (text(&findings).contains("client agents deny them") == denies).then_some(())
        });
        let query = "source=web&destination=api";
        let explanation = server.get_json(&format!("/v1/internal/explain?{query}"));
        let decision = &explanation["Routes"][0]["Splits"][0]["Decision"];
        assert_eq!(decision["Allowed"], !denies);
        assert_eq!(decision["Detail"].to_string().contains("the client agent"), denies);
        assert_eq!(
            server.get_json(&format!("/v1/connect/intentions/check?{query}"))["Allowed"],
            !denies
        );
    }
}

#[test]
fn sidecar_follows_the_policy_of_its_agent() {
    check_reloads(None);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn envoy_follows_the_policy_of_its_agent() {
    check_reloads(Some(tools::envoy()));
}

#[test]
fn servers_override_an_implied_deny_except_after_a_takeover() {
    let server = Agent::server(json!({ "acl": { "enabled": true } }));
    let mut client = Agent::client(&server);
    let acl = json!({ "enabled": true, "default_policy": "deny" });
    client.write_config("acl.json", &json!({ "acl": acl }));
    client.stop();
    client.restart();
    assert!(!authorizes(&client));
    set_policy(&server, "allow");
    assert!(authorizes(&client));

    client.stop();
    let data = client.dir().join("data");
    fs::create_dir(data.join("lictor-state")).unwrap();
    fs::copy(data.join("node-id"), data.join("lictor-state/node-id")).unwrap();
    client.restart();
    assert!(!authorizes(&client));
}

#[test]
#[ignore = "needs curl and jq"]
fn import_without_a_snapshot_applies_the_implied_deny_of_a_client() {
    let token = "11111111-1111-4111-8111-111111111111";
    let tokens = json!({ "initial_management": token });
    let acl = json!({ "enabled": true, "tokens": tokens });
    let server = Agent::server(json!({ "default_intention_policy": "allow", "acl": acl }));
    let mut client = Agent::client(&server);
    let acl = json!({ "enabled": true, "default_policy": "deny", "tokens": { "default": token } });
    client.write_config("acl.json", &json!({ "acl": acl }));
    client.stop();
    client.restart();
    let mesh = Mesh::with_agent(client);
    mesh.write_entry("service-defaults", "api", json!({ "Protocol": "http" }));
    let pair = Pair::start_in(mesh);
    symlink(binary("lictor"), server.dir().join("consul")).unwrap();
    let path = format!("PATH={}:{}", server.dir().display(), env::var("PATH").unwrap());
    let address = format!("CONSUL_HTTP_ADDR={}", pair.mesh.agent.url(""));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/from-consul.sh");
    for file in ["keys.json", "entries.json", "queries.json"] {
        fs::write(server.dir().join(file), "[]").unwrap();
    }
    let load = |token| {
        tools::run("env", &[&path, &address, token, script, "load", server.dir().to_str().unwrap()])
    };
    let refused = load("CONSUL_HTTP_TOKEN=anonymous");
    assert!(!refused.status.success() && text(&refused).contains("use a management token"));
    assert_eq!(pair.client.outcome("GET /", &[]), "api-1");
    let loaded = load("CONSUL_HTTP_TOKEN=");
    assert!(loaded.status.success(), "{}", text(&loaded));
    pair.client.wait_for_outcome("GET /", "403 denied");
}
