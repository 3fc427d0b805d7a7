//! Keys of the `acl` block.

use lictor_api::{GoDuration, types::acl::Token};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Secret, keys};

section! {
    /// Access control lists (ACLs).
    AclSource {
        /// Enables ACLs. Set it on client agents too, because each agent authorizes the requests
        /// that it serves.
        enabled: Option<bool> {
            default: "false", bounds: "none", reload: Restart, example: "true"
        },
        /// Decision for requests that match no rule of the caller's token.
        default_policy: Option<String> {
            default: "allow", bounds: "`allow` or `deny`", reload: Restart, example: r#""deny""#
        },
        /// Requires a `list` rule to list the keys under a prefix. Otherwise, unreadable keys are
        /// omitted from the list.
        enable_key_list_policy: Option<bool> {
            default: "false", bounds: "none", reload: Restart, example: "true"
        },
        /// Tokens that this agent uses.
        tokens: AclTokensSource { block },
        /// Tokens to create in a new cluster, in the format of `PUT /v1/acl/token`. Ignored once a
        /// management token exists.
        initial_tokens: Vec<Token> {
            default: "none", bounds: "each with `SecretID`; without policies, roles and expiration",
            reload: Restart,
            example: r#"[{"SecretID":"44b9b2a0-5ef5-4bd6-8d3f-6a3d7b2a9c11","NodeIdentities":[{"NodeName":"n1","Datacenter":"dc1"}]}]"#
        },
        /// How a client agent authorizes requests while no server responds. `extend-cache` and
        /// `async-cache` accept cached tokens and reject others. `allow` permits everything, and
        /// `deny` rejects everything. `async-cache` also refreshes cached tokens in the background.
        /// On a server of a secondary datacenter, `deny` rejects cached tokens of an unreachable
        /// primary, and unknown tokens are never allowed.
        down_policy: Option<String> {
            default: "extend-cache",
            bounds: "`allow`, `deny`, `extend-cache` or `async-cache`", reload: Restart,
            example: r#""async-cache""#
        },
        /// How long a client agent caches a token. The shortest of this key, `policy_ttl` and
        /// `role_ttl` applies. Servers see changes in their datacenter immediately. Without token
        /// replication, a secondary's servers cache the primary's tokens for this time.
        token_ttl: Option<GoDuration> {
            default: "30s", bounds: "none", reload: Restart, example: r#""10s""#
        },
        /// See `token_ttl`.
        policy_ttl: Option<GoDuration> {
            default: "30s", bounds: "none", reload: Restart, example: r#""10s""#
        },
        /// See `token_ttl`.
        role_ttl: Option<GoDuration> {
            default: "30s", bounds: "none", reload: Restart, example: r#""10s""#
        },
        /// Makes a secondary datacenter replicate the primary's global tokens, in addition to its
        /// policies and roles. Tokens that are not replicated yet are looked up in the primary.
        /// Requires `tokens.replication`.
        enable_token_replication: Option<bool> {
            default: "false", bounds: "none", reload: Restart, example: "true"
        },
        /// Saves tokens set with `PUT /v1/agent/token/` to `acl-tokens.json` in the data directory.
        /// A saved token overrides the one in `tokens` until that changes. Consul's file is
        /// imported only if this key is set to `true`.
        enable_token_persistence: Option<bool> {
            default: "true", bounds: "none", reload: Restart, example: "true"
        },
        /// Agents do not probe whether the servers enforce ACLs.
        disabled_ttl: Option<Value> { ignored, example: r#""30s""# },
        /// A feature of Consul Enterprise.
        msp_disable_bootstrap: Option<Value> { ignored, example: "true" },
    }
}

section! {
    /// Tokens that this agent uses.
    AclTokensSource {
        /// Secret of a management token. The cluster creates each secret once, so a deleted token
        /// stays deleted.
        initial_management: Option<Secret> {
            default: "none: `lictor acl bootstrap` creates one", bounds: "any string",
            reload: Restart, example: r#""6a1253d2-1785-24fd-91c2-f8e78c745511""#
        },
        /// Secret of the first management token.
        master: Option<Secret> {
            legacy_alias_of: "acl.tokens.initial_management",
            example: r#""6a1253d2-1785-24fd-91c2-f8e78c745511""#
        },
        /// Token that grants write access to this agent.
        agent_master: Option<Secret> {
            legacy_alias_of: "acl.tokens.agent_recovery",
            example: r#""0f2b8a4e-8f7b-4b8f-9b0e-1f9d7c2a3b44""#
        },
        /// Token for HTTP requests that carry no token.
        default: Option<Secret> {
            default: "none: requests are anonymous", bounds: "any string", reload: Live,
            example: r#""b1gs33cr3t""#
        },
        /// Token for DNS queries. DNS returns only the nodes and services that it may read.
        dns: Option<Secret> {
            default: "the `default` token", bounds: "any string", reload: Live,
            example: r#""4c1d4ee6-2a5c-4b5e-8a3a-3e0f6c6b7a55""#
        },
        /// Token that the agent uses to register its node and node checks.
        agent: Option<Secret> {
            default: "the `default` token", bounds: "any string", reload: Live,
            example: r#""44b9b2a0-5ef5-4bd6-8d3f-6a3d7b2a9c11""#
        },
        /// Token that grants write access to this agent and read access to nodes, even when no
        /// server is reachable.
        agent_recovery: Option<Secret> {
            default: "none", bounds: "any string", reload: Live,
            example: r#""0f2b8a4e-8f7b-4b8f-9b0e-1f9d7c2a3b44""#
        },
        /// Token that registers the services in configuration files that have no `token` of their
        /// own.
        config_file_service_registration: Option<Secret> {
            default: "the `default` token", bounds: "any string", reload: Live,
            example: r#""c7e9a1f2-3b4d-4e5f-8a6b-7c8d9e0f1a2b""#
        },
        /// A feature of Consul Enterprise.
        managed_service_provider: Option<Value> { ignored, example: r#"[{"accessor_id":"a"}]"# },
        /// Token that servers in a secondary datacenter use to replicate config entries and ACL
        /// data from the primary. It needs `acl = "write"`. Config entry writes of the Kubernetes
        /// operator and through the Unix socket are forwarded with it, and need write access to
        /// `mesh` and to all services and intentions.
        replication: Option<Secret> {
            default: "none: nothing is replicated if ACLs are enabled", bounds: "any string",
            reload: Live, example: r#""d8f0b2a3-4c5e-4f6a-9b7c-8d9e0f1a2b3c""#
        },
    }
}
