//! Mesh certificates and connection authorization (Consul "Connect HTTP API").

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{is_default, vault_ca::VaultCaConfig};
use crate::{GoDuration, wire::same_key};

/// A root certificate of the mesh CA.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaRoot {
    /// SHA-1 fingerprint of the certificate, `aa:bb:...`.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The certificate's serial number.
    pub serial_number: u64,
    /// Subject key identifier of the signing key, `aa:bb:...`.
    #[serde(rename = "SigningKeyID")]
    pub signing_key_id: String,
    /// `<uuid>`: the trust domain without `.consul`.
    pub external_trust_domain: String,
    /// Start of the certificate's validity period (RFC 3339).
    pub not_before: String,
    /// End of the certificate's validity period (RFC 3339).
    pub not_after: String,
    /// The root certificate in PEM format.
    pub root_cert: String,
    /// PEM certificates that are appended to each leaf.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub intermediate_certs: Vec<String>,
    /// Whether this root signs new leaf certificates.
    pub active: bool,
    /// `ec` or `rsa`.
    pub private_key_type: String,
    /// Size of the private key in bits, for example 256 for P-256.
    pub private_key_bits: u32,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Response of `GET /v1/agent/connect/ca/roots`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaRootList {
    /// ID of the root that signs new leaf certificates.
    #[serde(rename = "ActiveRootID")]
    pub active_root_id: String,
    /// `<uuid>.consul`.
    pub trust_domain: String,
    /// All trusted roots.
    pub roots: Vec<CaRoot>,
}

/// Response of `GET /v1/agent/connect/ca/leaf/:service`. `Debug` output redacts the private key.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LeafCert {
    /// The serial number as colon-separated hex bytes, such as `aa:bb:cc`.
    pub serial_number: String,
    /// The leaf certificate followed by its intermediates, in PEM format.
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    /// The private key, as PKCS #8 in PEM format.
    #[serde(rename = "PrivateKeyPEM")]
    pub private_key_pem: String,
    pub service: String,
    /// The service's SPIFFE ID.
    #[serde(rename = "ServiceURI")]
    pub service_uri: String,
    /// Start of the certificate's validity period (RFC 3339).
    pub valid_after: String,
    /// End of the certificate's validity period (RFC 3339).
    pub valid_before: String,
    /// Index at which the certificate was issued.
    pub create_index: u64,
    /// Index at which the certificate was issued. Blocking queries compare against it.
    pub modify_index: u64,
}

impl std::fmt::Debug for LeafCert {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeafCert")
            .field("serial_number", &self.serial_number)
            .field("service_uri", &self.service_uri)
            .field("private_key_pem", &"<redacted>")
            .finish_non_exhaustive()
    }
}

/// Body of `POST /v1/agent/connect/authorize`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthorizeRequest {
    /// The destination service.
    pub target: String,
    /// The client's SPIFFE ID.
    #[serde(rename = "ClientCertURI")]
    pub client_cert_uri: String,
    /// The client certificate's serial number.
    pub client_cert_serial: String,
}

/// Response of `POST /v1/agent/connect/authorize`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthorizeResponse {
    /// Whether the connection is allowed.
    pub authorized: bool,
    /// A human-readable explanation of the decision.
    pub reason: String,
}

/// Request and response body of `/v1/connect/ca/configuration`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaConfiguration {
    /// `consul` for the built-in CA, or `vault`.
    pub provider: String,
    /// Settings of the provider.
    pub config: BTreeMap<String, Value>,
    /// Opaque provider state. Always `null` for the built-in CA.
    pub state: Option<BTreeMap<String, String>>,
    /// Accept a new root that the old one cannot cross-sign.
    #[serde(skip_serializing_if = "is_default")]
    pub force_without_cross_signing: bool,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Settings with which the servers sign certificates, read from `connect.ca_config` and
/// `CaConfiguration.config`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BuiltinCaConfig {
    /// UUID of the trust domain. A random one is generated if empty.
    #[serde(rename = "ClusterID", skip_serializing_if = "is_default")]
    pub cluster_id: String,
    /// Lifetime of a service certificate, from 1h to 8760h. Defaults to 72h.
    #[serde(rename = "LeafCertTTL")]
    pub leaf_cert_ttl: GoDuration,
    /// Lifetime of a root certificate. Defaults to 87600h.
    #[serde(rename = "RootCertTTL")]
    pub root_cert_ttl: GoDuration,
    /// Lifetime of the intermediates of Vault and of secondary datacenters. Defaults to 8760h.
    #[serde(rename = "IntermediateCertTTL")]
    pub intermediate_cert_ttl: GoDuration,
    /// Rate limit for signing requests, above which clients must retry later. 0 disables the limit.
    #[serde(rename = "CSRMaxPerSecond", skip_serializing_if = "is_default_csr_rate")]
    pub csr_max_per_second: u32,
    /// Has no effect, as in Consul. Kept from a Consul snapshot so that clients read it back.
    #[serde(skip_serializing_if = "is_default")]
    pub rotation_period: GoDuration,
    /// COMPAT: the Go client's tests store provider state through this key and read it back.
    #[serde(rename = "test_state", skip_serializing_if = "is_default")]
    pub test_state: BTreeMap<String, String>,
    /// Set if Vault holds the root. The servers then sign with an intermediate. If the state has no
    /// key for one, the leader requests a new intermediate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vault: Option<Box<VaultCaConfig>>,
    /// The settings as the operator wrote them, without secrets. Only responses use them. `None` if
    /// they were stored while the cluster had older servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written: Option<BTreeMap<String, Value>>,
}

impl BuiltinCaConfig {
    /// Records the `settings` from which this configuration was decoded. Vault credentials are
    /// replaced with `hidden`. A private key and its root certificate are left out.
    #[must_use]
    pub fn with_written(self, mut settings: BTreeMap<String, Value>) -> Self {
        let vault = self.vault.as_deref().map(VaultCaConfig::with_hidden_credentials);
        let vault = vault.unwrap_or_default();
        let params = json!(vault.auth_method.as_ref().map(|method| &method.params));
        settings.retain(|name, value| {
            if value.is_null() || *value == "" {
                return true;
            }
            if same_key(name, "Token") {
                *value = vault.token.expose().into();
            } else if same_key(name, "AuthMethod") {
                replace_login_params(value, &params);
            }
            !same_key(name, "PrivateKey") && !same_key(name, "RootCert")
        });
        Self { written: Some(settings), ..self }
    }
}

/// Replaces the `Params` of a Vault auth method, which may be a list of HCL blocks.
fn replace_login_params(method: &mut Value, params: &Value) {
    match method {
        Value::Array(blocks) => blocks.iter_mut().for_each(|it| replace_login_params(it, params)),
        Value::Object(members) => {
            let written = members.iter_mut().filter(|(key, _)| same_key(key, "Params"));
            written.for_each(|(_, value)| value.clone_from(params));
        }
        _ => {}
    }
}

/// Returns whether the CSR rate limit has its default value. The field is then omitted, because
/// Consul's responses include it only if an operator has set it.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_default_csr_rate(rate: &u32) -> bool {
    *rate == BuiltinCaConfig::default().csr_max_per_second
}

impl Default for BuiltinCaConfig {
    fn default() -> Self {
        Self {
            cluster_id: String::new(),
            leaf_cert_ttl: GoDuration::from_secs(72 * 3600),
            root_cert_ttl: GoDuration::from_secs(87600 * 3600),
            intermediate_cert_ttl: GoDuration::from_secs(8760 * 3600),
            csr_max_per_second: 50,
            rotation_period: GoDuration::default(),
            test_state: BTreeMap::new(),
            vault: None,
            written: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;

    #[test]
    fn written_settings_keep_their_spelling_but_no_secret() {
        let login = |secret: &str| {
            let params = json!({"role": "mesh", "secret_id": secret});
            json!([{"type": "approle", "params": params}])
        };
        let shown = |secret: &str| {
            json!({"address": "https://vault", "TLSSkipVerify": "false", "token": secret,
                "auth_method": login(secret), "LeafCertTTL": "24h", "RootCert": ""})
        };
        let mut given: Map<String, Value> = serde_json::from_value(shown("HUSH")).unwrap();
        given.insert("private_key".to_owned(), "HUSH".into());
        let vault = Some(Box::new(VaultCaConfig::take_from(&mut given.clone()).unwrap()));
        let config = BuiltinCaConfig { vault, ..BuiltinCaConfig::default() };
        let config = config.with_written(given.into_iter().collect());
        assert_eq!(json!(config.written), shown("hidden"));
    }
}
