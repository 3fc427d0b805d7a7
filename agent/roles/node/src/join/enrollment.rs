//! Collects the settings and credentials for an admitted agent from this server's own.

use lictor_api::{
    GoDuration, Secret,
    contract::{ROLE_SERVER, TAG_ROLE, server_name},
    text_file,
    types::{
        join::{Enrollment, ServerEnrollment},
        security::SecuritySettings,
    },
};
use lictor_config::{RuntimeConfig, runtime::Quotas};
use lictor_membership::{Member, MemberStatus, Pool};
use lictor_server::ca::sign::proven_public_key;
use lictor_transport::tls::server_ca::JoinAuthority;

use super::error::JoinError;
use crate::Agent;

/// The role of an admitted agent, with its ACL tokens.
pub(super) enum Grant {
    Client(Secret),
    Server(Secret),
    Datacenter { name: String, node_token: Secret, replication_token: Secret },
}

impl Agent {
    pub(super) async fn enrollment(
        &self,
        authority: &JoinAuthority,
        grant: Grant,
        csr: &[u8],
    ) -> Result<Enrollment, JoinError> {
        let config = self.config.load_full();
        let (lan, wan) = (self.pools.lan.as_ref(), self.pools.wan.as_ref());
        let common = |node_token| Enrollment {
            datacenter: config.datacenter.clone(),
            primary_datacenter: config.primary_datacenter.clone(),
            domain: config.domain.clone(),
            ca_certificates: authority.trusted.clone(),
            gossip_keys: gossip_keys(lan),
            retry_join: self.gossip_addresses(lan),
            node_token,
            acls_allow_by_default: config.acl.default_allow,
            intentions_allow_by_default: config.connect.default_allow,
            allows_plaintext: config.security.allows_plaintext,
            server: None,
        };
        Ok(match grant {
            Grant::Client(node_token) => common(node_token),
            Grant::Server(node_token) => {
                let server = ServerEnrollment {
                    server_ca: authority.ca.chain_pem(),
                    server_ca_key: Some(authority.ca.key_pem()),
                    encryption_keys: read_encryption_keys(&config).await?,
                    replication_token: self.acl.tokens().replication_token(),
                    replicates_tokens: config.acl.replicates_tokens,
                    retry_join_wan: config.join.wan.targets.clone(),
                    // With 1, the new server would start a cluster of its own.
                    bootstrap_expect: Some(config.bootstrap_expect)
                        .filter(|it| *it > 1)
                        .unwrap_or(0),
                    security: config.security.mesh_gateways.clone().map(|mesh_gateways| {
                        SecuritySettings { mesh_gateways, ..SecuritySettings::default() }
                    }),
                    ..shared_settings(&config)
                };
                Enrollment { server: Some(server), ..common(node_token) }
            }
            Grant::Datacenter { name, node_token, replication_token } => {
                let (key, server_name) =
                    (proven_public_key(csr)?, server_name(&name, &config.domain));
                let server = ServerEnrollment {
                    server_ca: authority.ca.sign_intermediate(&key, &server_name)?,
                    replication_token: Some(replication_token),
                    replicates_tokens: true,
                    retry_join_wan: self.gossip_addresses(wan),
                    bootstrap_expect: config.bootstrap_expect,
                    ..shared_settings(&config)
                };
                Enrollment {
                    datacenter: name,
                    gossip_keys: gossip_keys(wan),
                    retry_join: Vec::new(),
                    server: Some(server),
                    ..common(node_token)
                }
            }
        })
    }

    /// Returns this datacenter's servers in a pool.
    pub(super) fn live_servers(&self, pool: Option<&Pool>) -> impl Iterator<Item = Member> {
        let members = pool.map(Pool::members).unwrap_or_default();
        let servers = members.iter().filter(|it| {
            it.status == MemberStatus::Alive
                && it.datacenter() == self.forwarder.datacenter()
                && it.tags.get(TAG_ROLE).is_some_and(|role| role == ROLE_SERVER)
        });
        Vec::from_iter(servers.cloned()).into_iter()
    }

    fn gossip_addresses(&self, pool: Option<&Pool>) -> Vec<String> {
        self.live_servers(pool).map(|it| it.address.to_string()).collect()
    }
}

fn gossip_keys(pool: Option<&Pool>) -> Vec<Secret> {
    let keys = pool.map(Pool::installed_keys).unwrap_or_default();
    keys.iter().map(|key| Secret::new(key.reveal())).collect()
}

/// Returns the settings that are equal in all datacenters.
fn shared_settings(config: &RuntimeConfig) -> ServerEnrollment {
    let Quotas { kv_bytes, nodes, services, checks, sessions } = config.limits.quotas;
    let quotas = [
        ("kv_bytes", kv_bytes),
        ("nodes", nodes),
        ("services", services),
        ("checks", checks),
        ("sessions", sessions),
    ];
    ServerEnrollment {
        quotas: quotas.into_iter().map(|(key, limit)| (key.to_owned(), limit)).collect(),
        leaf_cert_ttl: config.connect.ca.leaf_cert_ttl,
        cert_ttl: config.auto_encrypt.cert_ttl.map(GoDuration),
        node_token_ttl: config.auto_encrypt.node_token_ttl.map(GoDuration),
        ..ServerEnrollment::default()
    }
}

async fn read_encryption_keys(config: &RuntimeConfig) -> Result<Option<Secret>, JoinError> {
    let Some(path) = &config.connect.ca_encryption_key_file else { return Ok(None) };
    let text = tokio::fs::read(path).await.and_then(text_file::decode);
    Ok(Some(Secret::new(text.map_err(JoinError::KeyFile)?)))
}
