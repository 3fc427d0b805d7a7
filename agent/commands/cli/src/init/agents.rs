//! Generates the folders of servers and client agents.

use serde_json::{Map, Value, json};

use super::files::GeneratedFile;
use crate::{keygen, output, tls::cert};

/// This name must sort before `data_dir.json`. The Debian package uses that file to override the
/// data directory, and later files take precedence.
pub(super) const CONFIG_FILE: &str = "agent.json";
/// Server file with the key that encrypts stored data.
pub(super) const CA_ENCRYPTION_KEY_FILE: &str = "ca-encryption.key";
/// Validity of the agent certificates, in days.
pub(super) const CERTIFICATE_VALIDITY_DAYS: u64 = 365;

/// Lifetime of the services' certificates in a cluster from `init` or `cluster create`.
pub const LEAF_CERT_TTL: &str = "24h";
/// The `limits.quotas` of such a cluster. The chart sets the same.
pub const QUOTAS: [(&str, usize); 5] = [
    ("kv_bytes", 64 << 20),
    ("nodes", 10_000),
    ("services", 100_000),
    ("checks", 100_000),
    ("sessions", 10_000),
];

pub(super) fn random_uuid() -> String {
    uuid::Uuid::new_v4().to_string()
}

pub(super) struct Agent {
    /// Name of both the node and its folder.
    pub name: String,
    /// Secret of the agent token.
    pub token: String,
}

impl Agent {
    pub(super) fn new(name: String) -> Self {
        Self { name, token: random_uuid() }
    }

    /// Returns the agents `PREFIX-1` to `PREFIX-COUNT`.
    pub(super) fn numbered(prefix: &str, count: u16) -> Vec<Self> {
        (1..=count).map(|number| Self::new(format!("{prefix}-{number}"))).collect()
    }
}

/// Returns the table rows that describe the agents' folders.
pub(super) fn folder_rows(servers: &[Agent], clients: &[Agent]) -> Vec<Vec<String>> {
    let row = |agents: &[Agent], description: &str| {
        let folders = match agents {
            [] => return None,
            [only] => only.name.clone(),
            [first, .., last] => format!("{} to {}", first.name, last.name),
        };
        Some(output::table_row([&folders, description]))
    };
    let rows = [row(servers, "a folder per server"), row(clients, "a folder per client agent")];
    rows.into_iter().flatten().collect()
}

/// The server settings that a secondary copies from its primary. They are written as is.
#[derive(Default)]
pub(super) struct ServerSettings {
    /// The keys of the `security` block.
    pub security: Map<String, Value>,
    /// [`LEAF_CERT_TTL`] if absent.
    pub leaf_cert_ttl: Option<Value>,
    /// [`QUOTAS`] if absent.
    pub quotas: Option<Value>,
}

impl ServerSettings {
    fn apply(&self, config: &mut Value) {
        if !self.security.is_empty() {
            config["security"] = self.security.clone().into();
        }
        config["connect"]["ca_config"]["leaf_cert_ttl"] =
            self.leaf_cert_ttl.clone().unwrap_or_else(|| json!(LEAF_CERT_TTL));
        config["limits"]["quotas"] =
            self.quotas.clone().unwrap_or_else(|| QUOTAS.into_iter().collect());
    }
}

/// The settings that all agents of a datacenter share.
pub(super) struct Datacenter {
    /// In lowercase, as agents use it. The node identities of tokens must match it exactly.
    pub name: String,
    /// The `primary_datacenter` setting. The primary itself needs none.
    pub primary: Option<String>,
    pub domain: String,
    pub retry_join: Vec<String>,
    pub gossip_key: String,
    pub dns_token: String,
    pub ca_certificate: String,
    pub issuer: cert::SigningCa,
}

impl Datacenter {
    pub(super) fn client_files(&self, clients: &[Agent]) -> anyhow::Result<Vec<GeneratedFile>> {
        let mut files = Vec::new();
        for client in clients {
            files.extend(self.agent_files(client, false, &self.config(client, false))?);
        }
        Ok(files)
    }

    /// `add_role` adds the settings of a primary or a secondary to each server's configuration.
    pub(super) fn server_files(
        &self,
        servers: &[Agent],
        settings: &ServerSettings,
        add_role: impl Fn(&mut Value),
    ) -> anyhow::Result<Vec<GeneratedFile>> {
        let key = keygen::generate_gossip_key()?.expose_base64();
        let mut files = Vec::new();
        for server in servers {
            let mut config = self.config(server, true);
            add_role(&mut config);
            config["bootstrap_expect"] = servers.len().into();
            config["default_intention_policy"] = "deny".into();
            config["connect"] = json!({ "ca_encryption_key_file": CA_ENCRYPTION_KEY_FILE });
            settings.apply(&mut config);
            files.push(GeneratedFile::new(
                &server.name,
                CA_ENCRYPTION_KEY_FILE,
                format!("{key}\n"),
            ));
            files.extend(self.agent_files(server, true, &config)?);
        }
        Ok(files)
    }

    fn config(&self, agent: &Agent, server: bool) -> Value {
        let mut config = json!({
            "node_name": agent.name,
            "server": server,
            "datacenter": self.name,
            "domain": self.domain,
            "data_dir": "data",
            "retry_join": self.retry_join,
            "encrypt": self.gossip_key,
            "acl": {
                "enabled": true,
                "default_policy": "deny",
                "tokens": { "agent": agent.token, "dns": self.dns_token },
            },
            "tls": {
                "defaults": { "ca_file": "ca.pem", "cert_file": "cert.pem", "key_file": "key.pem" },
                "internal_rpc": {
                    "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
                },
            },
        });
        if let Some(primary) = &self.primary {
            config["primary_datacenter"] = json!(primary);
        }
        config
    }

    fn agent_files(
        &self,
        agent: &Agent,
        server: bool,
        config: &Value,
    ) -> anyhow::Result<[GeneratedFile; 4]> {
        let request = cert::CreateCommand {
            server,
            client: !server,
            dc: self.name.clone(),
            domain: self.domain.clone(),
            node: server.then(|| agent.name.clone()),
            days: CERTIFICATE_VALIDITY_DAYS,
            ..Default::default()
        };
        let pair = request.generate_certificate(&self.issuer)?;
        let files = [
            (CONFIG_FILE, format!("{config:#}\n")),
            ("ca.pem", self.ca_certificate.clone()),
            ("cert.pem", pair.certificate),
            ("key.pem", pair.key),
        ];
        Ok(files.map(|(name, text)| GeneratedFile::new(&agent.name, name, text)))
    }
}
