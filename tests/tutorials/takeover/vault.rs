//! One Vault is the mesh CA, and another one stores its secrets in Consul.

use std::{fs, path::Path, process::Command};

use harness::{Process, ports, tools, within};
use serde_json::{Value, json};

use super::cluster::{Cluster, LIMIT, TOKEN, ip, send};

pub(super) struct Vault {
    _process: Process,
    pub(super) url: String,
    pub(super) token: String,
}

impl Vault {
    pub(super) fn in_memory(dir: &Path) -> Self {
        let address = format!("127.0.0.1:{}", ports::consecutive(2));
        let mut command = Command::new(tools::vault());
        command
            .args(["server", "-dev", "-dev-root-token-id=root", "-dev-listen-address", &address])
            .env("HOME", dir);
        let _process = Process::start(&mut command, &dir.join("vault.log"));
        let vault = Self { _process, url: format!("http://{address}"), token: "root".to_owned() };
        vault.must("GET sys/mounts", &Value::Null);
        vault
    }

    pub(super) fn with_storage(cluster: &Cluster, node: u8) -> Self {
        let address = format!("127.0.0.1:{}", ports::consecutive(2));
        let url = format!("http://{address}");
        let config = json!({
            "disable_mlock": true, "disable_cache": true, "api_addr": url,
            "listener": { "tcp": { "address": address, "tls_disable": true } },
            "storage": { "consul": { "address": format!("{}:8500", ip(node)), "token": TOKEN } },
        });
        fs::write(cluster.dir.path().join("vault.json"), config.to_string()).unwrap();
        let _process = cluster.spawn(&tools::vault(), node, "server -config vault.json");
        let mut vault = Self { _process, url, token: String::new() };
        let keys =
            vault.must("PUT sys/init", &json!({ "secret_shares": 1, "secret_threshold": 1 }));
        vault.token = keys["root_token"].as_str().unwrap().to_owned();
        vault.must("PUT sys/unseal", &json!({ "key": keys["keys"][0] }));
        vault.must("POST sys/mounts/secret", &json!({ "type": "kv" }));
        vault
    }

    pub(super) fn api(&self, request: &str, body: &Value) -> Option<Value> {
        send(&request.replacen(' ', &format!(" {}/v1/", self.url), 1), &self.token, body)
    }

    pub(super) fn must(&self, request: &str, body: &Value) -> Value {
        within(LIMIT, request, || self.api(request, body))
    }
}
