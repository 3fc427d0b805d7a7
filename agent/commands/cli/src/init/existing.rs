//! Reads the settings and the CA from the directory of an earlier `lictor init`.

use std::{fs, path::Path};

use anyhow::{Context, bail};
use lictor_api::text_file;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    agents::{CONFIG_FILE, Datacenter, ServerSettings},
    files::{CA_FOLDER, ca_file_names},
};
use crate::tls::cert;

/// The part of a server's configuration that new agents inherit.
///
/// INVARIANT: this type has no field for a server's secrets, so they cannot reach a new folder.
#[derive(Deserialize)]
pub(super) struct ServerConfig {
    server: bool,
    pub datacenter: String,
    primary_datacenter: Option<String>,
    domain: String,
    #[serde(default)]
    pub retry_join: Vec<String>,
    encrypt: String,
    acl: Acl,
    security: Option<Map<String, Value>>,
    connect: Option<Connect>,
    limits: Option<Limits>,
}

#[derive(Deserialize)]
struct Acl {
    tokens: Tokens,
}

#[derive(Deserialize)]
struct Tokens {
    dns: String,
}

#[derive(Deserialize)]
struct Connect {
    ca_config: Option<CaConfig>,
}

#[derive(Deserialize)]
struct CaConfig {
    leaf_cert_ttl: Option<Value>,
}

#[derive(Deserialize)]
struct Limits {
    quotas: Option<Value>,
}

/// Reads the first server of each datacenter. The first result is the primary's.
pub(super) fn read_servers(dir: &Path) -> anyhow::Result<Vec<ServerConfig>> {
    if let Ok(false) = dir.join("server-1").join(CONFIG_FILE).try_exists() {
        bail!(
            "{} has no server-1/{CONFIG_FILE}; pass the directory that 'lictor init' created",
            dir.display()
        );
    }
    let mut servers = vec![read_config(dir, "server-1")?];
    let context = || format!("reading {}", dir.display());
    for entry in fs::read_dir(dir).with_context(context)? {
        let folder = entry.with_context(context)?.file_name().to_string_lossy().into_owned();
        if let Some(datacenter) = folder.strip_suffix("-server-1")
            && dir.join(&folder).join(CONFIG_FILE).exists()
        {
            // A client agent or a backup copy can also have a name such as `web-server-1`.
            let config = read_config(dir, &folder)?;
            if config.server && config.datacenter == datacenter {
                servers.push(config);
            }
        }
    }
    servers[1..].sort_by(|a, b| a.datacenter.cmp(&b.datacenter));
    Ok(servers)
}

fn read_config(dir: &Path, folder: &str) -> anyhow::Result<ServerConfig> {
    let path = dir.join(folder).join(CONFIG_FILE);
    let text = text_file::read(&path).with_context(|| format!("reading {}", path.display()))?;
    let mut config: ServerConfig = serde_json::from_str(&text).with_context(|| {
        format!("{} is not a configuration from 'lictor init'; fix or restore it", path.display())
    })?;
    config.datacenter.make_ascii_lowercase();
    Ok(config)
}

impl ServerConfig {
    pub(super) fn settings(&self) -> ServerSettings {
        let ca_config = self.connect.as_ref().and_then(|connect| connect.ca_config.as_ref());
        let mut security = self.security.clone().unwrap_or_default();
        // These keys have no effect, and would cause a warning on each new server.
        security.retain(|key, _| !matches!(key.as_str(), "profile" | "except"));
        ServerSettings {
            security,
            leaf_cert_ttl: ca_config.and_then(|config| config.leaf_cert_ttl.clone()),
            quotas: self.limits.as_ref().and_then(|limits| limits.quotas.clone()),
        }
    }

    /// Returns the settings of this server's datacenter, with the CA from `dir`.
    pub(super) fn load_datacenter(&self, dir: &Path) -> anyhow::Result<Datacenter> {
        let paths = ca_file_names(&self.domain).map(|name| dir.join(CA_FOLDER).join(name));
        let [ca, key] = paths.each_ref().map(|path| path.display().to_string());
        let read = |path: &Path| {
            text_file::read(path).with_context(|| {
                format!(
                    "reading {}, which is needed to sign certificates; restore it from a backup",
                    path.display()
                )
            })
        };
        let (ca_certificate, ca_key) = (read(&paths[0])?, read(&paths[1])?);
        let issuer = cert::read_authority((&ca, &ca_certificate), (&key, &ca_key))?;
        Ok(Datacenter {
            name: self.datacenter.clone(),
            primary: self.primary_datacenter.clone(),
            domain: self.domain.clone(),
            retry_join: self.retry_join.clone(),
            gossip_key: self.encrypt.clone(),
            dns_token: self.acl.tokens.dns.clone(),
            ca_certificate,
            issuer,
        })
    }
}
