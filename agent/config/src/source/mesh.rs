//! Keys of the `connect`, `config_entries` and `kubernetes` blocks.

use std::collections::BTreeMap;

use lictor_api::GoDuration;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Secret, keys};

section! {
    /// Service mesh and CA settings.
    ConnectSource {
        /// Enables the service mesh.
        enabled: Option<bool> {
            default: "true", bounds: "none; always enabled with `auto_encrypt.allow_tls`",
            reload: Restart, example: "false"
        },
        /// CA provider of the mesh.
        ca_provider: Option<String> {
            default: "consul", bounds: "`consul`, the built-in CA", reload: Restart,
            example: r#""consul""#
        },
        /// File with the key that encrypts the mesh CA's private key at rest: 32 bytes in base64,
        /// from `lictor keygen`. All servers need the same key.
        ca_encryption_key_file: Option<String> {
            default: "none: the key is unencrypted in the log and snapshots", bounds: "a file",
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
    /// Initial settings of the built-in CA in a new cluster. Change them later with `lictor connect
    /// ca set-config`.
    CaConfigSource {
        /// UUID that names the trust domain.
        cluster_id: Option<String> {
            default: "random", bounds: "a UUID", reload: Restart,
            example: r#""2f7f0a0c-5c1e-4c0b-8a55-6a1c43a2f3ce""#
        },
        /// Lifetime of a service's certificate.
        leaf_cert_ttl: Option<GoDuration> {
            default: "72h", bounds: "1h to 8760h", reload: Restart, example: r#""24h""#
        },
        /// Lifetime of a root certificate.
        root_cert_ttl: Option<GoDuration> {
            default: "87600h", bounds: "0s or more; must exceed `leaf_cert_ttl`",
            reload: Restart, example: r#""43800h""#
        },
        /// Lifetime of intermediate certificates. It is stored, but none are issued yet.
        intermediate_cert_ttl: Option<GoDuration> {
            default: "8760h", bounds: "0s or more", reload: Restart, example: r#""4380h""#
        },
        /// Maximum certificates signed per second. Excess requests are told to retry. A single
        /// identity may use a tenth of this rate, with a burst of half this rate.
        csr_max_per_second: Option<u32> {
            default: "50", bounds: "0 to 4294967295; 0 means no limit", reload: Restart,
            example: "20"
        },
        /// Use `csr_max_per_second` to limit signing.
        csr_max_concurrent: Option<Value> { ignored, example: "2" },
        /// The CA generates P-256 keys.
        private_key_bits: Option<Value> { ignored, example: "256" },
        /// The CA generates P-256 keys.
        private_key_type: Option<Value> { ignored, example: r#""ec""# },
        /// Consul ignores this key too.
        rotation_period: Option<Value> { ignored, example: r#""2160h""# },
        /// Provider state that the tests of Consul's Go client store and read back.
        test_state: BTreeMap<String, String> {
            default: "none", bounds: "none", reload: Restart, example: r#"{"a":"b"}"#
        },
    }
}

section! {
    /// Cluster-wide settings, which `lictor config` reads and writes.
    ConfigEntriesSource {
        /// Config entries that a new leader writes if they do not exist.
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
