//! Settings of the Vault CA provider (Consul "Vault as a service mesh certificate authority").

use std::{
    collections::BTreeMap,
    path::{Component, Path},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::is_default;
use crate::{
    Secret,
    go::parse_bool,
    wire::{self, DecodeError},
};

/// The value of `Provider` and `connect.ca_provider` that selects Vault.
pub const VAULT_CA_PROVIDER: &str = "vault";
/// Explains why `IntermediatePKIPath` and `IntermediatePKINamespace` are unused.
pub const UNUSED_INTERMEDIATE_MOUNT: &str = "the intermediate PKI path and namespace have no \
    effect: the servers hold the intermediate's key and sign leaf certificates themselves";
/// Warns about a credential that is part of the settings.
pub const UNENCRYPTED_CREDENTIALS: &str = "the Vault credentials are stored unencrypted in the \
    Raft log and in snapshots unless the servers have connect.ca_encryption_key_file: set it, or \
    use an auth method that reads them from files";
/// Replaces a credential in API responses.
const HIDDEN: &str = "hidden";

const SETTING_NAMES: [&str; 16] = [
    "Address",
    "Token",
    "AuthMethod",
    "Namespace",
    "RootPKIPath",
    "RootPKINamespace",
    "IntermediatePKIPath",
    "IntermediatePKINamespace",
    "CAFile",
    "CAPath",
    "CertFile",
    "KeyFile",
    "TLSServerName",
    "TLSSkipVerify",
    "PrivateKeyType",
    "PrivateKeyBits",
];
/// Login parameters that are neither credentials nor files.
const PUBLIC_PARAMETERS: [&str; 3] = ["role", "name", "username"];
/// Login parameters that name a file, whose contents the servers send to Vault.
const FILE_PARAMETERS: [&str; 4] =
    ["path", "token_path", "role_id_file_path", "secret_id_file_path"];
/// Directories whose files an API request may name. COMPAT: Consul allows the same directories.
const CREDENTIAL_DIRECTORIES: [&str; 2] = ["/run/secrets", "/var/run/secrets"];

/// How the servers reach Vault, and which of its PKI mounts holds the root.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VaultCaConfig {
    pub address: String,
    #[serde(skip_serializing_if = "is_default")]
    pub token: Secret,
    #[serde(skip_serializing_if = "is_default")]
    pub auth_method: Option<VaultAuthMethod>,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(rename = "RootPKIPath")]
    pub root_pki_path: String,
    /// Overrides `namespace` for the root mount.
    #[serde(rename = "RootPKINamespace", skip_serializing_if = "is_default")]
    pub root_pki_namespace: String,
    /// Stored only so that clients read back what they wrote.
    #[serde(rename = "IntermediatePKIPath", skip_serializing_if = "is_default")]
    pub intermediate_pki_path: String,
    /// Stored only so that clients read back what they wrote.
    #[serde(rename = "IntermediatePKINamespace", skip_serializing_if = "is_default")]
    pub intermediate_pki_namespace: String,
    #[serde(rename = "CAFile", skip_serializing_if = "is_default")]
    pub ca_file: String,
    #[serde(rename = "CAPath", skip_serializing_if = "is_default")]
    pub ca_path: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cert_file: String,
    #[serde(skip_serializing_if = "is_default")]
    pub key_file: String,
    #[serde(rename = "TLSServerName", skip_serializing_if = "is_default")]
    pub tls_server_name: String,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "is_default")]
    pub tls_skip_verify: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub private_key_type: String,
    #[serde(skip_serializing_if = "is_default")]
    pub private_key_bits: u32,
}

/// A Vault auth method that the servers log in with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VaultAuthMethod {
    #[serde(rename = "Type")]
    pub kind: String,
    /// Defaults to `kind`.
    #[serde(skip_serializing_if = "is_default")]
    pub mount_path: String,
    pub params: BTreeMap<String, Secret>,
}

impl VaultCaConfig {
    /// Removes the Vault settings from a provider's `Config` map and decodes them. The settings
    /// that all providers share stay in the map.
    pub fn take_from(settings: &mut Map<String, Value>) -> Result<Self, DecodeError> {
        let mut own = Map::new();
        for (key, value) in std::mem::take(settings) {
            match SETTING_NAMES.iter().find(|name| wire::same_key(name, &key)) {
                Some(name) => own.insert((*name).to_owned(), normalize_setting(name, value)),
                None => settings.insert(key, value),
            };
        }
        wire::from_value_weakly(Value::Object(own))
    }

    /// Returns the type and size of generated keys, with defaults applied.
    pub fn key_type_and_bits(&self) -> (&str, u32) {
        match (self.private_key_type.as_str(), self.private_key_bits) {
            ("" | "ec", 0) => ("ec", 256),
            ("", bits) => ("ec", bits),
            ("rsa", 0) => ("rsa", 2048),
            given => given,
        }
    }

    pub fn names_intermediate_mount(&self) -> bool {
        !(self.intermediate_pki_path.is_empty() && self.intermediate_pki_namespace.is_empty())
    }

    /// Validates the settings without contacting Vault. The error contains no credential.
    pub fn validate(&self, leaf_ttl: Duration, intermediate_ttl: Duration) -> Result<(), String> {
        let problem = if self.address.is_empty() || self.address.contains('@') {
            "Address must be the URL of Vault, without a user name"
        } else if self.token.is_empty() == self.auth_method.is_none() {
            "exactly one of Token and AuthMethod must be set"
        } else if self.root_pki_path.trim_matches('/').is_empty() {
            "RootPKIPath must name the PKI mount that holds the root certificate"
        } else if self.cert_file.is_empty() != self.key_file.is_empty() {
            "CertFile and KeyFile must be set together"
        } else if intermediate_ttl < leaf_ttl.saturating_mul(3) {
            // The intermediate is replaced at half its life, and must outlive its last leaves.
            "IntermediateCertTTL must be at least three times LeafCertTTL"
        } else {
            return match self.key_type_and_bits() {
                ("ec", 256 | 384 | 521) | ("rsa", 2048 | 4096) => {
                    self.auth_method.as_ref().map_or(Ok(()), VaultAuthMethod::validate)
                }
                (kind, bits) => Err(format!(
                    "PrivateKeyType {kind:?} with {bits} bits is not supported; use \"ec\" with \
                     256, 384 or 521 bits, or \"rsa\" with 2048 or 4096 bits"
                )),
            };
        };
        Err(problem.to_owned())
    }

    /// Returns whether the settings contain a credential, as opposed to the path of one.
    pub fn contains_credentials(&self) -> bool {
        let mut names = self.auth_method.iter().flat_map(|auth| auth.params.keys());
        !self.token.is_empty() || names.any(|name| is_credential(name))
    }

    /// Checks the credential files of settings from an API request, which must not be able to send
    /// arbitrary files of a server to an address of its choice.
    ///
    /// A file must be in a directory for secrets, in the server's `configured` settings, or in the
    /// `stored` settings for the same address.
    pub fn check_credential_files(
        &self,
        configured: Option<&Self>,
        stored: Option<&Self>,
    ) -> Result<(), String> {
        let stored = stored.filter(|stored| stored.address == self.address);
        let trusted = configured.into_iter().chain(stored).flat_map(Self::credential_files);
        let trusted: Vec<&str> = trusted.collect();
        let mut files = self.credential_files().into_iter();
        match files.find(|file| !trusted.contains(file) && !is_in_credential_directory(file)) {
            None => Ok(()),
            Some(file) => Err(format!(
                "the credential file {file:?} is not allowed: move it to {}, or name it in \
                 connect.ca_config.auth_method on the servers",
                CREDENTIAL_DIRECTORIES.join(" or ")
            )),
        }
    }

    fn credential_files(&self) -> Vec<&str> {
        let Some(auth) = &self.auth_method else { return Vec::new() };
        FILE_PARAMETERS.iter().filter_map(|name| auth.param(name)).collect()
    }

    /// Returns a copy for API responses, with each credential replaced by `hidden`.
    pub fn with_hidden_credentials(&self) -> Self {
        let mut shown = self.clone();
        if !shown.token.is_empty() {
            shown.token = HIDDEN.into();
        }
        for (name, value) in shown.auth_method.iter_mut().flat_map(|auth| &mut auth.params) {
            if is_credential(name) {
                *value = HIDDEN.into();
            }
        }
        shown
    }

    /// Replaces each `hidden` credential with the stored one, so that a client can write back a
    /// response. Stored credentials are never sent to another address.
    pub fn restore_hidden_credentials(&mut self, stored: Option<&Self>) -> Result<(), String> {
        let stored = stored.filter(|stored| stored.address == self.address);
        let restore = |name: &str, value: &mut Secret, stored: Option<&Secret>| {
            if value.expose() == HIDDEN {
                let missing = || format!("{name} is {HIDDEN:?}; set its value for this Address");
                *value = stored.filter(|stored| !stored.is_empty()).ok_or_else(missing)?.clone();
            }
            Ok::<(), String>(())
        };
        restore("Token", &mut self.token, stored.map(|stored| &stored.token))?;
        let stored = stored.and_then(|stored| stored.auth_method.as_ref());
        for (name, value) in self.auth_method.iter_mut().flat_map(|auth| &mut auth.params) {
            restore(name, value, stored.and_then(|stored| stored.params.get(name)))?;
        }
        Ok(())
    }
}

impl VaultAuthMethod {
    /// Converts login parameters to strings, which Vault accepts for every type of field.
    pub fn params_from_json(params: &Map<String, Value>) -> BTreeMap<String, Secret> {
        let given = params.iter().filter(|(_, value)| !value.is_null());
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        given.map(|(name, value)| (name.clone(), Secret::new(text(value)))).collect()
    }

    /// Returns a login parameter, unless it is missing or empty.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.get(name).map(Secret::expose).filter(|value| !value.is_empty())
    }

    fn validate(&self) -> Result<(), String> {
        const NO_CLOUD: &str = "; the servers do not fetch credentials from the cloud provider";
        let kind = self.kind.as_str();
        let (alternatives, hint): (&[&str], &str) = match kind {
            "" | "token" => {
                return Err("AuthMethod.Type must name a login method, such as approle".to_owned());
            }
            "approle" => (&["role_id", "role_id_file_path"], ""),
            "jwt" => (&["jwt", "path"], ""),
            "kubernetes" | "oci" => (&["role"], ""),
            "ldap" | "okta" | "radius" | "userpass" => (&["username"], ""),
            "aws" => (&["iam_request_headers", "pkcs7", "identity"], NO_CLOUD),
            "azure" | "gcp" => (&["jwt"], NO_CLOUD),
            "alicloud" => (&["identity_request_headers"], NO_CLOUD),
            _ => return Ok(()),
        };
        if alternatives.iter().any(|name| self.param(name).is_some()) {
            return Ok(());
        }
        Err(format!("the {kind} auth method needs {} in Params{hint}", alternatives.join(" or ")))
    }
}

fn is_credential(parameter: &str) -> bool {
    !PUBLIC_PARAMETERS.contains(&parameter) && !FILE_PARAMETERS.contains(&parameter)
}

/// Symbolic links are not resolved, because Kubernetes mounts secrets through them and an API
/// request cannot create one.
fn is_in_credential_directory(file: &str) -> bool {
    let path = Path::new(file);
    CREDENTIAL_DIRECTORIES.iter().any(|directory| path.starts_with(directory))
        && path.components().all(|part| part != Component::ParentDir)
}

/// COMPAT: Consul decodes these settings with weak types, and stores an HCL block as a list of one.
fn normalize_setting(name: &str, value: Value) -> Value {
    match (name, value) {
        ("TLSSkipVerify", Value::String(text)) => {
            parse_bool(&text).map_or(Value::String(text), Value::Bool)
        }
        ("PrivateKeyBits", Value::String(text)) => {
            text.parse::<u32>().map_or(Value::String(text), Value::from)
        }
        ("AuthMethod" | "Params", Value::Array(mut blocks)) if blocks.len() == 1 => {
            normalize_setting(name, blocks.remove(0))
        }
        ("AuthMethod", Value::Object(method)) => {
            let members = method.into_iter().map(|(key, value)| {
                let is_params = wire::same_key("Params", &key);
                (key, if is_params { normalize_setting("Params", value) } else { value })
            });
            Value::Object(members.collect())
        }
        ("Params", Value::Object(params)) => {
            let params = VaultAuthMethod::params_from_json(&params).into_iter();
            Value::Object(params.map(|(key, value)| (key, Value::from(value.expose()))).collect())
        }
        (_, value) => value,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn decode(changes: &Value) -> VaultCaConfig {
        let mut settings = Map::new();
        settings.insert("address".to_owned(), json!("https://vault.example"));
        settings.insert("root_pki_path".to_owned(), json!("root"));
        settings.insert("LeafCertTTL".to_owned(), json!("1h"));
        settings.extend(changes.as_object().unwrap().clone());
        let config = VaultCaConfig::take_from(&mut settings).unwrap();
        assert_eq!(Value::Object(settings), json!({"LeafCertTTL": "1h"}));
        config
    }

    #[test]
    fn decodes_both_spellings_and_weak_types() {
        let strict = decode(&json!({
            "TLSSkipVerify": true, "PrivateKeyBits": 384,
            "AuthMethod": {"Type": "cert", "MountPath": "tls", "Params": {"n": "1"}},
        }));
        let weak = decode(&json!({
            "tls_skip_verify": "true", "private_key_bits": "384",
            "auth_method": [{"type": "cert", "mount_path": "tls", "params": [{"n": 1}]}],
        }));
        assert_eq!(weak, strict);
        assert_eq!(weak.key_type_and_bits(), ("ec", 384));
        assert_eq!(weak.validate(HOUR, HOUR * 3), Ok(()));
    }

    #[test]
    fn rejects_invalid_settings() {
        for (changes, expected) in [
            (json!({}), "exactly one of"),
            (json!({"Token": "t", "AuthMethod": {"Type": "cert"}}), "exactly one of"),
            (json!({"Token": "t", "root_pki_path": "/"}), "RootPKIPath"),
            (json!({"Token": "t", "CertFile": "/c"}), "KeyFile"),
            (json!({"Token": "t", "PrivateKeyBits": 224}), "224 bits"),
            (json!({"AuthMethod": {"Type": "approle"}}), "role_id or role_id_file_path"),
            (json!({"AuthMethod": {"Type": "aws", "Params": {"role": "r"}}}), "cloud provider"),
        ] {
            let error = decode(&changes).validate(HOUR, HOUR * 3).unwrap_err();
            assert!(error.contains(expected), "{changes}: {error}");
        }
        let error = decode(&json!({"Token": "t"})).validate(HOUR, HOUR * 2).unwrap_err();
        assert!(error.contains("IntermediateCertTTL"), "{error}");
    }

    #[test]
    fn hidden_credentials_are_restored_only_for_the_same_address() {
        let login =
            json!({"AuthMethod": {"Type": "jwt", "Params": {"role": "r", "jwt": "s3cr3t"}}});
        for stored in [decode(&json!({"Token": "s3cr3t"})), decode(&login)] {
            let mut shown = stored.with_hidden_credentials();
            let printed = format!("{} {stored:?}", serde_json::to_string(&shown).unwrap());
            assert!(!printed.contains("s3cr3t"), "{printed}");
            let mut moved = VaultCaConfig { address: "https://other".to_owned(), ..shown.clone() };
            assert!(moved.restore_hidden_credentials(Some(&stored)).is_err());
            shown.restore_hidden_credentials(Some(&stored)).unwrap();
            assert_eq!(shown, stored);
        }
    }

    #[test]
    fn credential_files_must_be_in_a_secrets_directory_or_already_trusted() {
        let login = |file: &str| {
            decode(&json!({"AuthMethod": {"Type": "jwt", "Params": {"role": "r", "path": file}}}))
        };
        for (file, is_allowed) in [
            ("/var/run/secrets/kubernetes.io/serviceaccount/token", true),
            ("/run/secrets/jwt", true),
            ("/run/secrets/../jwt", false),
            ("/run/secrets-old/jwt", false),
            ("run/secrets/jwt", false),
        ] {
            assert_eq!(
                login(file).check_credential_files(None, None).is_ok(),
                is_allowed,
                "{file}"
            );
        }
        let known = login("/etc/jwt");
        let moved = VaultCaConfig { address: "https://other".to_owned(), ..known.clone() };
        assert_eq!(known.check_credential_files(None, Some(&known)), Ok(()));
        assert_eq!(moved.check_credential_files(Some(&known), None), Ok(()));
        assert!(moved.check_credential_files(None, Some(&known)).is_err());
        assert!(login("/etc/other").check_credential_files(Some(&known), Some(&known)).is_err());
        assert!(!known.contains_credentials());
        assert!(decode(&json!({"Token": "t"})).contains_credentials());
    }
}
