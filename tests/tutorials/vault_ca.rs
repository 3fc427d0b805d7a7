//! The mesh CA with a real Vault: policies, constrained roots and switches under traffic.

use std::{process::Command, time::Duration};

use harness::{Agent, Process, Vault, binary::binary, eventually, fetch, ports, within};
use serde_json::{Value, json};

use crate::{Web, text};

const MANUAL: &str = include_str!("../../docs/operations/vault-ca.md");
/// The root mount's permissions in Consul's policy for mounts that Consul manages.
const CONSUL_MANAGED_POLICY: &str = r#"
    path "/sys/mounts/own" { capabilities = ["create", "read", "update", "delete", "list"] }
    path "/own/*" { capabilities = ["create", "read", "update", "delete", "list"] }"#;
/// The root mount's permissions in Consul's policy for existing mounts.
const VAULT_MANAGED_POLICY: &str = r#"
    path "/sys/mounts/company" { capabilities = ["read"] }
    path "/company/" { capabilities = ["read"] }
    path "/company/root/sign-intermediate" { capabilities = ["update"] }"#;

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

/// Returns the policy in the first HCL block of the manual.
pub(crate) fn documented_policy() -> &'static str {
    MANUAL.split_once("```hcl\n").unwrap().1.split_once("```").unwrap().0
}

/// Returns a token with `policy` that must be renewed within `period`.
pub(crate) fn create_token(vault: &Vault, policy: &str, period: &str) -> String {
    vault.request("PUT", "sys/policies/acl/mesh", &json!({"policy": policy}).to_string());
    let request = json!({"policies": ["mesh"], "period": period}).to_string();
    let created = vault.request("PUT", "auth/token/create", &request);
    let created: Value = serde_json::from_str(&created).unwrap();
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

/// Creates a mount with a root. `uri_domains` are the root's permitted URI domains, if any.
pub(crate) fn create_root(vault: &Vault, mount: &str, uri_domains: &[&str]) {
    let settings = json!({"type": "pki", "config": {"max_lease_ttl": "87600h"}});
    vault.request("PUT", &format!("sys/mounts/{mount}"), &settings.to_string());
    let root = json!({
        "common_name": mount, "key_type": "ec", "ttl": "87600h",
        "permitted_uri_domains": uri_domains,
    });
    vault.request("PUT", &format!("{mount}/root/generate/internal"), &root.to_string());
}

pub(crate) fn vault_settings(vault: &Vault, token: &str, mount: &str) -> Value {
    json!({"Provider": "vault", "Config": {
        "Address": vault.address, "Token": token, "RootPKIPath": mount,
    }})
}

/// Creates a root whose intermediates are short-lived, and returns a short-lived token for it.
fn prepare_vault(vault: &Vault) -> String {
    create_root(vault, "connect-root", &[]);
    // Vault backdates by 30 seconds, so an intermediate reaches half its life after 5 seconds.
    let lifetimes = json!({"default_lease_ttl": "40s", "max_lease_ttl": "40s"});
    vault.request("PUT", "sys/mounts/connect-root/tune", &lifetimes.to_string());
    create_token(vault, documented_policy(), "8s")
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
        "Address": vault.address, "Token": token, "RootPKIPath": "connect-root",
        "IntermediatePKIPath": "unused",
    }}));
    let (root, renewed_at) = (mesh.active_root(), last_renewal_time(&vault, &token));
    assert_eq!(
        root["RootCert"].as_str().unwrap().trim(),
        vault.request("GET", "connect-root/ca/pem", "")
    );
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

#[test]
#[ignore = "needs micromamba"]
fn first_setup_works_with_the_documented_policy_and_with_consuls_policies() {
    let (vault, agent) = (Vault::start(), Agent::dev(json!({})));
    let switch_to = |policy: &str, mount: &str| {
        let settings = vault_settings(&vault, &create_token(&vault, policy, "1h"), mount);
        agent.put("/v1/connect/ca/configuration", &settings.to_string())
    };
    let error = switch_to(VAULT_MANAGED_POLICY, "company");
    assert!(error.contains("allow the token to update sys/mounts/company"), "{error}");
    create_root(&vault, "company", &[]);
    for (policy, mount) in [
        (documented_policy(), "connect-root"),
        (CONSUL_MANAGED_POLICY, "own"),
        (VAULT_MANAGED_POLICY, "company"),
    ] {
        assert_eq!(switch_to(policy, mount), "", "{mount}");
        let roots = agent.get_json("/v1/connect/ca/roots");
        let active = roots["Roots"].as_array().unwrap().iter().find(|it| it["Active"] == true);
        let active = active.unwrap()["RootCert"].as_str().unwrap().trim();
        assert_eq!(active, vault.request("GET", &format!("{mount}/ca/pem"), ""));
    }
}

#[test]
#[ignore = "needs micromamba"]
fn sidecars_connect_under_a_root_with_uri_constraints() {
    let (vault, mut mesh) = (Vault::start(), MeshTraffic::start());
    create_root(&vault, "foreign", &[".example"]);
    let foreign = vault_settings(&vault, Vault::ROOT_TOKEN, "foreign").to_string();
    let error = mesh.agent.put("/v1/connect/ca/configuration", &foreign);
    assert!(error.contains(r#"permitted: [".example"]"#), "{error}");

    create_root(&vault, "limited", &[".consul"]);
    mesh.set_ca_config(&vault_settings(&vault, Vault::ROOT_TOKEN, "limited"));
    mesh.add_client();
}
