//! A Vault server in development mode.

use std::{process::Command, time::Duration};

use tempfile::TempDir;

use crate::{fetch, ports, process::Process, tools, wait::within};

/// An unsealed in-memory Vault on loopback, with a KV version 2 engine at `secret/`.
pub struct Vault {
    /// The URL of the API, such as `http://127.0.0.1:22001`.
    pub address: String,
    pub process: Process,
    _home: TempDir,
}

impl Vault {
    pub const ROOT_TOKEN: &str = "vault-test-root-token";

    /// Starts Vault and waits until it accepts the root token.
    pub fn start() -> Self {
        let home = tempfile::tempdir().expect("the temporary directory is writable");
        // Vault also listens on the next port, for cluster traffic.
        let port = ports::consecutive(2);
        let mut command = Command::new(tools::vault());
        command.args(["server", "-dev", "-dev-no-store-token"]);
        command.arg(format!("-dev-root-token-id={}", Self::ROOT_TOKEN));
        command.arg(format!("-dev-listen-address=127.0.0.1:{port}"));
        command.env_clear().env("HOME", home.path());
        let process = Process::start(&mut command, &home.path().join("vault.log"));
        within(Duration::from_secs(60), "Vault to start", || {
            process.log().contains("Root Token:").then_some(())
        });
        Self { address: format!("http://127.0.0.1:{port}"), process, _home: home }
    }

    /// Sends a request with the root token to a path below `/v1/`, and returns the response body.
    /// `body` is JSON, or empty. Panics if Vault responds with an error message.
    pub fn request(&self, method: &str, path: &str, body: &str) -> String {
        let url = format!("{}/v1/{path}", self.address);
        let header = format!("X-Vault-Token: {}\r\n", Self::ROOT_TOKEN);
        let response = fetch::send_with_headers(method, &url, &header, Some(body));
        let response = response.expect("Vault responds");
        assert!(!response.starts_with("{\"errors\""), "{method} {path}: {response}");
        response
    }
}
