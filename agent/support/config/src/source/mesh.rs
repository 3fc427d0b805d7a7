//! Keys of the `connect`, `peering`, `config_entries` and `kubernetes` blocks.

use std::collections::BTreeMap;

use lictor_api::duration::WrittenDuration;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Secret, keys};

section! {
    /// Connections to other clusters.
    PeeringSource {
        /// Enables [cluster peering](../traffic/peering.md). Set it on all servers.
        enabled: Option<bool> {
            default: "true", bounds: "needs `connect.enabled`", reload: Restart, example: "false"
        },
        /// Only a peer can register its instances.
        test_allow_peer_registrations: Option<Value> { ignored, example: "true" },
    }
}

section! {
    /// Service mesh and CA settings.
    ConnectSource {
        /// Enables the service mesh.
        enabled: Option<bool> {
            default: "true", bounds: "none; always enabled with `auto_encrypt.allow_tls`",
            reload: Restart, example: "false"
        },
        /// Applies `envoy_extra_static_listeners_json` and `envoy_extra_static_clusters_json` to this
        /// agent's Envoys although ACLs deny by default. Such listeners can bypass intentions.
        allow_bootstrap_overrides: Option<bool> {
            default: "false", bounds: "none", reload: Restart, example: "true"
        },
        /// CA provider of a new cluster.
        ca_provider: Option<String> {
            default: "consul", bounds: "`consul` (built in) or `vault`", reload: Restart,
            example: r#""consul""#
        },
        /// File with the keys that encrypt a server's Raft data and the secrets in snapshots. Each
        /// line is a key from `lictor keygen`. The first encrypts, and the others only decrypt. All
        /// servers need the same keys.
        ca_encryption_key_file: Option<String> {
            default: "none: stored data is unencrypted", bounds: "a file with 1 to 16 keys",
            reload: Restart, example: r#""/etc/consul.d/ca-encryption.key""#
        },
        /// Initial settings of the CA.
        ca_config: CaConfigSource { block },
        /// WAN federation through mesh gateways.
        enable_mesh_gateway_wan_federation: Option<Value> { ignored, example: "true" },
        /// Serverless functions in the mesh.
        enable_serverless_plugin: Option<Value> { ignored, example: "true" },
    }
}

section! {
    /// Initial settings of the CA in a new cluster. Change them later with `lictor connect ca
    /// set-config`.
    CaConfigSource {
        /// UUID that names the trust domain.
        cluster_id: Option<String> {
            default: "random", bounds: "a UUID", reload: Restart,
            example: r#""2f7f0a0c-5c1e-4c0b-8a55-6a1c43a2f3ce""#
        },
        /// Lifetime of a service's certificate.
        leaf_cert_ttl: Option<WrittenDuration> {
            default: "72h", bounds: "1h to 8760h", reload: Restart, example: r#""24h""#
        },
        /// Lifetime of a root certificate.
        root_cert_ttl: Option<WrittenDuration> {
            default: "87600h", bounds: "0s or more; must exceed `leaf_cert_ttl`",
            reload: Restart, example: r#""43800h""#
        },
        /// Lifetime of the intermediate certificates from Vault and of secondary datacenters. The
        /// primary's value applies to its secondaries.
        intermediate_cert_ttl: Option<WrittenDuration> {
            default: "8760h", bounds: "with Vault, at least three times `leaf_cert_ttl`",
            reload: Restart, example: r#""4380h""#
        },
        /// Maximum certificates that each server signs per second. Excess requests wait up to three
        /// seconds or are told to retry. A single identity may use a tenth of this rate, with a
        /// burst of half this rate.
        csr_max_per_second: Option<u32> {
            default: "50", bounds: "0 to 4294967295; 0 means no limit", reload: Restart,
            example: "20"
        },
        /// Use `csr_max_per_second` to limit signing.
        csr_max_concurrent: Option<Value> { ignored, example: "2" },
        /// Consul ignores this key too.
        rotation_period: Option<Value> { ignored, example: r#""2160h""# },
        /// URL of Vault.
        address: Option<String> {
            default: "none", bounds: "required for Vault", reload: Restart,
            example: r#""https://vault.example:8200""#
        },
        /// Vault token. The leader renews it if it is renewable.
        token: Option<Secret> {
            default: "none", bounds: "Vault needs either this or `auth_method`", reload: Restart,
            example: r#""hvs.mesh-ca-example""#
        },
        /// Vault auth method that the servers log in with.
        auth_method: VaultAuthMethodSource { block },
        /// Vault namespace of the token and the root mount.
        namespace: Option<String> {
            default: "none", bounds: "none", reload: Restart,
            example: r#""platform""#
        },
        /// Vault PKI mount that holds the root. It is created if it is missing.
        root_pki_path: Option<String> {
            default: "none", bounds: "required for Vault", reload: Restart,
            example: r#""connect-root""#
        },
        /// Vault namespace of the root mount.
        root_pki_namespace: Option<String> {
            default: "`namespace`", bounds: "none", reload: Restart,
            example: r#""security""#
        },
        /// Has no effect and logs a warning. The servers do not use an intermediate mount in Vault.
        intermediate_pki_path: Option<String> {
            default: "none", bounds: "none", reload: Restart,
            example: r#""connect-intermediate""#
        },
        /// Has no effect and logs a warning. The servers do not use an intermediate mount in Vault.
        intermediate_pki_namespace: Option<String> {
            default: "none", bounds: "none", reload: Restart,
            example: r#""mesh""#
        },
        /// PEM file with the CA certificates that verify Vault's certificate.
        ca_file: Option<String> {
            default: "the system's roots", bounds: "a file", reload: Restart,
            example: r#""/etc/vault/ca.pem""#
        },
        /// Directory of PEM files with the CA certificates that verify Vault's certificate.
        ca_path: Option<String> {
            default: "the system's roots", bounds: "a directory", reload: Restart,
            example: r#""/etc/vault/ca""#
        },
        /// PEM file with the client certificate for Vault.
        cert_file: Option<String> {
            default: "none", bounds: "requires `key_file`", reload: Restart,
            example: r#""/etc/vault/client.pem""#
        },
        /// PEM file with the key of the client certificate for Vault.
        key_file: Option<String> {
            default: "none", bounds: "requires `cert_file`", reload: Restart,
            example: r#""/etc/vault/client-key.pem""#
        },
        /// Name to verify in Vault's certificate.
        tls_server_name: Option<String> {
            default: "the host in `address`", bounds: "a host name", reload: Restart,
            example: r#""vault.internal""#
        },
        /// Accepts any certificate from Vault.
        tls_skip_verify: Option<bool> {
            default: "false", bounds: "none", reload: Restart,
            example: "true"
        },
        /// Key type of the intermediate and of a new root in Vault.
        private_key_type: Option<String> {
            default: "ec", bounds: "`ec` or `rsa`", reload: Restart,
            example: r#""rsa""#
        },
        /// Key size of the intermediate and of a new root in Vault.
        private_key_bits: Option<u32> {
            default: "256; 2048 for `rsa`", bounds: "256, 384, 521, 2048 or 4096", reload: Restart,
            example: "4096"
        },
        /// Provider state that the tests of Consul's Go client store and read back.
        test_state: BTreeMap<String, String> {
            default: "none", bounds: "none", reload: Restart, example: r#"{"a":"b"}"#
        },
    }
}

section! {
    /// A Vault auth method.
    VaultAuthMethodSource {
        /// Type of the auth method, such as `approle`, `jwt` or `kubernetes`.
        #[serde(rename = "type")]
        kind: Option<String> {
            default: "none", bounds: "required", reload: Restart,
            example: r#""kubernetes""#
        },
        /// Path below `auth/` at which the method is mounted.
        mount_path: Option<String> {
            default: "`type`", bounds: "none", reload: Restart,
            example: r#""cluster-1""#
        },
        /// Parameters of the login request.
        params: Option<Map<String, Value>> {
            default: "none", bounds: "depends on `type`", reload: Restart,
            example: r#"{"role":"mesh"}"#
        },
    }
}

section! {
    /// Cluster-wide settings, which `lictor config` reads and writes.
    ConfigEntriesSource {
        /// Config entries that a new leader writes if they do not exist. A secondary datacenter
        /// ignores them with a warning, unless it is independent.
        bootstrap: Vec<Map<String, Value>> {
            default: "none", bounds: "config entries, as for `lictor config write`",
            reload: Restart, example: r#"[{"kind":"mesh"}]"#
        },
    }
}

section! {
    /// Kubernetes integration, enabled when the block is present. It requires `acl.enabled = true`
    /// and `acl.default_policy = "deny"`. Servers outside the cluster also need `host`, `ca_cert`
    /// and `service_account_jwt`.
    KubernetesSource {
        /// Set to `false` to ignore the block.
        enabled: Option<bool> {
            default: "true", bounds: "none", reload: Restart, example: "true"
        },
        /// Audience of the ServiceAccount tokens of sidecars and the operator.
        audience: Option<String> {
            default: "lictor", bounds: "none", reload: Restart, example: r#""mesh""#
        },
        /// Namespace of the servers.
        namespace: Option<String> {
            default: "none", bounds: "required", reload: Restart, example: r#""mesh-system""#
        },
        /// ConfigMap in `namespace` to which the servers publish the mesh CA roots.
        roots_config_map: Option<String> {
            default: "lictor-roots", bounds: "none", reload: Restart, example: r#""roots""#
        },
        /// An existing Secret in which the servers keep a copy of the mesh CA, with its signing key.
        /// Servers without data continue with that CA. A secondary datacenter needs no copy.
        ca_backup_secret: Option<String> {
            default: "none", bounds: "a Secret's name", reload: Restart, example: r#""lictor-ca-backup""#
        },
        /// A key file that takes the place of `connect.ca_encryption_key_file` if it exists at startup.
        /// With it, the chart's servers still read their data after a rollback from the strict profile.
        optional_encryption_key_file: Option<String> {
            default: "none", bounds: "a path", reload: Restart, example: r#""/etc/lictor-encryption/keys""#
        },
        /// Makes a starting server withhold configuration from all proxies until the operator, its
        /// checkpoint or another server confirms the data. Otherwise, proxies on VMs can follow lost or
        /// older data. The chart's `kubernetes.json` turns this on.
        require_checkpoint: Option<bool> {
            default: "true without host", bounds: "none", reload: Restart, example: "true"
        },
        /// Names the callers without a sidecar in logs and live traffic, also if they are refused.
        /// The servers need the permission to list pods in all namespaces.
        identify_callers: Option<bool> {
            default: "false", bounds: "none", reload: Restart, example: "true"
        },
        /// ServiceAccount of the operator.
        operator_service_account: Option<String> {
            default: "none", bounds: "required; `namespace/name`", reload: Restart,
            example: r#""mesh-system/operator""#
        },
        /// Secret in `namespace` that holds the first management token. The leader bootstraps ACLs
        /// with that token, and stores a new token first if the Secret has none.
        bootstrap_token_secret: Option<String> {
            default: "none", bounds: "the name of a Secret", reload: Restart,
            example: r#""mesh-bootstrap-acl-token""#
        },
        /// Key of the token in `bootstrap_token_secret`.
        bootstrap_token_key: Option<String> {
            default: "token", bounds: "a key of a Secret", reload: Restart, example: r#""root""#
        },
        /// Makes the token in `bootstrap_token_secret` a management token even if ACLs are already
        /// bootstrapped.
        enforce_bootstrap_token: Option<bool> {
            default: "false", bounds: "none", reload: Restart, example: "true"
        },
        /// Name of an auth method for this cluster's ServiceAccounts. The leader creates the auth
        /// method if it is missing.
        auth_method: Option<String> {
            default: "none", bounds: "up to 128 letters, digits, `-` and `_`", reload: Restart,
            example: r#""kubernetes""#
        },
        /// Address of the cluster's API server.
        host: Option<String> {
            default: "the in-cluster address", bounds: "`https://HOST[:PORT]`", reload: Restart,
            example: r#""https://kubernetes.example""#
        },
        /// CA certificates of the API server, PEM.
        ca_cert: Option<String> {
            default: "read from the pod", bounds: "required with `host`", reload: Restart,
            example: r#""-----BEGIN CERTIFICATE-----""#
        },
        /// Token of the servers' ServiceAccount.
        service_account_jwt: Option<Secret> {
            default: "read from the pod", bounds: "required with `host`", reload: Restart,
            example: r#""eyJhbGciOiJSUzI1NiJ9.e30.c2ln""#
        },
    }
}
