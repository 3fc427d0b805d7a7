//! Compares `lictor template` with the real consul-template. Both programs read from one agent and
//! one Vault.

mod changes;
mod expressions;
mod inputs;

use std::{path::PathBuf, process::Command};

use harness::{Agent, Vault, binary::binary, tools};
use serde_json::json;

/// Returns the path of consul-template, and installs it on first use.
pub(crate) fn consul_template() -> PathBuf {
    tools::require(&["go"]);
    let install = "GOBIN=$PWD go install github.com/hashicorp/consul-template@v0.41.1";
    tools::installed("consul-template-0.41.1", install).join("consul-template")
}

struct Servers {
    agent: Agent,
    vault: Vault,
    consul_template: PathBuf,
}

impl Servers {
    fn start() -> Self {
        let consul_template = consul_template();
        let servers = Self { agent: Agent::dev(json!({})), vault: Vault::start(), consul_template };
        // The agent's own catalog entry must not appear between the renderings of the two programs.
        servers.agent.wait_for_passing("consul", 1);
        servers
    }

    /// Returns the commands of consul-template and of lictor, in that order.
    fn commands(&self) -> [Command; 2] {
        let mut lictor = Command::new(binary("lictor"));
        lictor.arg("template");
        [Command::new(&self.consul_template), lictor].map(|mut command| {
            command
                .env_clear()
                .env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", self.agent.ports.http))
                .env("VAULT_ADDR", &self.vault.address)
                .env("VAULT_TOKEN", Vault::ROOT_TOKEN)
                .env("VAULT_RENEW_TOKEN", "false");
            command
        })
    }

    /// Sends a PUT request to a KV or catalog endpoint below `/v1/`.
    fn put(&self, path: &str, body: &str) {
        assert_eq!(self.agent.put(&format!("/v1/{path}"), body), "true", "PUT {path}: {body}");
    }
}
