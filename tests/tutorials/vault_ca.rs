//! Switches the mesh CA to a real Vault and back while connections pass through sidecars.

use std::{process::Command, time::Duration};

use harness::{Agent, Process, Vault, binary::binary, eventually, fetch, ports, within};
use serde_json::{Value, json};

use crate::{Web, text};

/// A web service behind a sidecar, and the client sidecars that call it.
struct MeshTraffic {
    proxies: Vec<Process>,
    /// The upstream URL of each client sidecar.
    client_urls: Vec<String>,
    web: Web,
    agent: Agent,
}

impl MeshTraffic {
    fn start() -> Self {
        let agent = Agent::dev(json!({}));
        let web = Web::start(agent.dir(), "web", &[]);
        let service = json!({"Name": "web", "Port": web.port, "Connect": {"SidecarService": {}}});
        agent.put("/v1/agent/service/register", &service.to_string());
        let mut mesh = Self { proxies: Vec::new(), client_urls: Vec::new(), web, agent };
        mesh.start_proxy(&["-sidecar-for", "web"]);
        mesh.agent.wait_for_passing("web-sidecar-proxy", 1);
        mesh.add_client();
        mesh
    }

    fn start_proxy(&mut self, flags: &[&str]) {
        let log = self.agent.dir().join(format!("proxy-{}.log", self.proxies.len()));
        let mut command = Command::new(binary("lictor"));
        command.args(["connect", "proxy"]).args(flags);
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", self.agent.ports.http));
        self.proxies.push(Process::start(&mut command, &log));
    }

    /// Starts a client sidecar, which gets a certificate from the current CA.
    fn add_client(&mut self) {
        let port = ports::free();
        self.start_proxy(&[
            "-service",
            &format!("client-{port}"),
            "-upstream",
            &format!("web:{port}"),
        ]);
        let url = format!("http://127.0.0.1:{port}/healthz");
        self.wait_under_traffic("the new sidecar to connect", || fetch::get(&url) == "ok");
        self.client_urls.push(url);
    }

    /// Waits for a condition, and asserts that every connection succeeds in the meantime.
    fn wait_under_traffic(&self, what: &str, mut condition: impl FnMut() -> bool) {
        within(Duration::from_secs(20), what, || {
            let is_met = condition();
            for url in &self.client_urls {
                assert_eq!(fetch::get(url), "ok", "{url} to port {}, before {what}", self.web.port);
            }
            is_met.then_some(())
        });
    }

    fn set_ca_config(&self, config: &Value) {
        let agent = &self.agent;
        std::thread::scope(|scope| {
            let update =
                scope.spawn(|| agent.put("/v1/connect/ca/configuration", &config.to_string()));
            self.wait_under_traffic("the CA update", || update.is_finished());
            assert_eq!(update.join().unwrap(), "");
        });
    }

    fn active_root(&self) -> Value {
        let list = self.agent.get_json("/v1/connect/ca/roots");
        let mut roots = list["Roots"].as_array().unwrap().iter();
        roots.find(|root| root["Active"] == true).unwrap().clone()
    }
}

/// Creates a root, and returns a short-lived token that may only request intermediates from it.
fn prepare_vault(vault: &Vault) -> String {
    let put = |path: &str, body: Value| vault.request("PUT", path, &body.to_string());
    put("sys/mounts/mesh", json!({"type": "pki", "config": {"max_lease_ttl": "87600h"}}));
    let root = json!({"common_name": "Mesh root", "key_type": "ec", "ttl": "87600h"});
    put("mesh/root/generate/internal", root);
    // Vault backdates by 30 seconds, so an intermediate reaches half its life after 5 seconds.
    put("sys/mounts/mesh/tune", json!({"default_lease_ttl": "40s", "max_lease_ttl": "40s"}));
    let policy = r#"path "mesh/root/sign-intermediate" { capabilities = ["update"] }"#;
    put("sys/policies/acl/mesh", json!({"policy": policy}));
    let created = put("auth/token/create", json!({"policies": ["mesh"], "period": "8s"}));
    let created: Value = serde_json::from_str(&created).unwrap();
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

fn last_renewal_time(vault: &Vault, token: &str) -> u64 {
    let found = vault.request("PUT", "auth/token/lookup", &json!({"token": token}).to_string());
    serde_json::from_str::<Value>(&found).unwrap()["data"]["last_renewal_time"].as_u64().unwrap()
}

#[test]
#[ignore = "needs micromamba"]
fn ca_switches_to_vault_and_back_without_a_failed_connection() {
    let mut vault = Vault::start();
    let mut mesh = MeshTraffic::start();
    let token = prepare_vault(&vault);

    mesh.set_ca_config(&json!({"Provider": "vault", "Config": {
        "Address": vault.address, "Token": token, "RootPKIPath": "mesh",
        "IntermediatePKIPath": "unused",
    }}));
    let (root, renewed_at) = (mesh.active_root(), last_renewal_time(&vault, &token));
    assert_eq!(root["RootCert"].as_str().unwrap().trim(), vault.request("GET", "mesh/ca/pem", ""));
    let shown = mesh.agent.get_json("/v1/connect/ca/configuration");
    assert_eq!(
        (&shown["Provider"], &shown["Config"]["Token"]),
        (&json!("vault"), &json!("hidden"))
    );
    mesh.add_client();

    mesh.wait_under_traffic("a token renewal", || {
        last_renewal_time(&vault, &token) > renewed_at + 1
    });
    mesh.wait_under_traffic("a new intermediate", || {
        mesh.active_root()["IntermediateCerts"][0] != root["IntermediateCerts"][0]
    });
    assert_eq!(mesh.active_root()["ID"], root["ID"]);

    vault.process.kill();
    mesh.add_client();
    mesh.wait_under_traffic("the outage in the log", || {
        mesh.agent.process.log().contains("cannot reach Vault")
    });
    eventually("doctor to name Vault", || {
        text(&mesh.agent.cli(&["doctor"])).contains(&vault.address).then_some(())
    });

    mesh.set_ca_config(&json!({"Provider": "consul"}));
    assert_ne!(mesh.active_root()["ID"], root["ID"]);
    mesh.add_client();
    assert!(!mesh.agent.process.log().contains(&token), "the log contains the Vault token");
}
