//! The ACL tokens of agents that joined with a join token.

use std::time::Duration;

use jiff::Timestamp;
use lictor_api::{
    Secret,
    types::acl::{GLOBAL_MANAGEMENT_ID, Link, NodeIdentity, TemplatedPolicy, Token},
};
use lictor_cluster::acl;
use lictor_config::RuntimeConfig;
use lictor_core::{
    acl::{Caller, Principal, identity},
    fsm::{Command, JoinCommand},
    state::acl::StoredToken,
};
use lictor_runtime::clock::unix_now;
use tokio::time::timeout;
use uuid::Uuid;

use crate::Agent;

const DEFAULT_NODE_TOKEN_TTL: Duration = Duration::from_secs(90 * 86_400);
/// INVARIANT: stored accessor IDs are derived from this value.
const ACCESSOR_NAMESPACE: Uuid = Uuid::from_u128(0x5f0c_9a1e_7d42_4b6a_9c31_e2b8_40d7_a6f3);
/// A certificate is still issued if the cluster has no leader to extend the token.
const EXTENSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum number of certificate lifetimes per token lifetime, so that an extension may fail.
const CERTIFICATES_PER_TOKEN: u32 = 3;

pub(super) struct Expiry {
    /// Unix seconds.
    pub(super) expires: u64,
    /// RFC 3339.
    pub(super) expiration_time: String,
}

impl Expiry {
    pub(super) fn after(ttl: Duration) -> Self {
        let expires = unix_now() + ttl.as_secs();
        let time = Timestamp::from_second(expires.cast_signed()).unwrap_or(Timestamp::MAX);
        Self { expires, expiration_time: time.to_string() }
    }
}

pub(super) fn node_token_ttl(config: &RuntimeConfig) -> Duration {
    config.auto_encrypt.node_token_ttl.unwrap_or(DEFAULT_NODE_TOKEN_TTL)
}

pub(super) fn node_accessor(node: &str, datacenter: &str) -> String {
    Uuid::new_v5(&ACCESSOR_NAMESPACE, format!("node/{datacenter}/{node}").as_bytes()).to_string()
}

pub(super) fn replication_accessor(datacenter: &str) -> String {
    Uuid::new_v5(&ACCESSOR_NAMESPACE, format!("replication/{datacenter}").as_bytes()).to_string()
}

/// Returns a token that registers a node, and serves its DNS requests.
pub(super) fn for_node(node: &str, datacenter: &str, secret: Secret) -> Token {
    let mut dns = TemplatedPolicy { template_name: "builtin/dns".to_owned(), ..<_>::default() };
    identity::check_template(&dns).unwrap_or_default().clone_into(&mut dns.template_id);
    let identity = NodeIdentity { node_name: node.to_owned(), datacenter: datacenter.to_owned() };
    Token {
        accessor_id: node_accessor(node, datacenter),
        secret_id: secret,
        description: format!("Agent {node} in {datacenter}"),
        node_identities: vec![identity],
        templated_policies: vec![dns],
        ..Token::default()
    }
}

/// Replication needs `acl:write`, which can create any token. A narrower policy would protect
/// nothing.
pub(super) fn for_replication(datacenter: &str) -> Token {
    Token {
        accessor_id: replication_accessor(datacenter),
        secret_id: Secret::new(Uuid::new_v4().to_string()),
        description: format!("Replication to {datacenter}"),
        policies: vec![Link { id: GLOBAL_MANAGEMENT_ID.to_owned(), name: String::new() }],
        ..Token::default()
    }
}

pub(super) fn stored(mut token: Token, ttl: Option<Duration>) -> StoredToken {
    let (expires, expiration_time) =
        ttl.map(Expiry::after).map(|it| (it.expires, it.expiration_time)).unzip();
    (token.create_time, token.expiration_time) = (Timestamp::now().to_string(), expiration_time);
    StoredToken { secret_hash: acl::hash(token.secret_id.expose()), token, expires }
}

impl Agent {
    /// Extends the token of a joined client that requests a certificate. Returns the maximum
    /// lifetime of that certificate, which makes the client return before its token expires.
    pub async fn extend_node_token(&self, caller: &Caller, node: &str) -> Option<Duration> {
        let config = self.config.load_full();
        let (accessor, cert_ttl) =
            (node_accessor(node, &config.datacenter), config.auto_encrypt.cert_ttl);
        let is_own = matches!(caller.principal(), Principal::Token(own) if **own == *accessor);
        let end = self.store.snapshot().acl.token(&accessor).and_then(|it| it.expires);
        let (Some(end), Some(server)) = (end.filter(|_| is_own), self.server()) else {
            return cert_ttl;
        };
        let ttl = node_token_ttl(&config);
        let Expiry { expires, expiration_time } = Expiry::after(ttl);
        // A mass restart must not cause a write per agent.
        if expires > end + ttl.as_secs() / 100 {
            let command = JoinCommand::ExtendNodeToken { accessor, expires, expiration_time };
            let proposal = server.propose(Command::Join(Box::new(command)));
            if !matches!(timeout(EXTENSION_TIMEOUT, proposal).await, Ok(Ok(_))) {
                tracing::warn!(node, "failed to extend the node's ACL token");
            }
        }
        let limit = ttl / CERTIFICATES_PER_TOKEN;
        Some(cert_ttl.map_or(limit, |it| it.min(limit)))
    }
}
