//! Builds the service mesh settings from the `connect` and `kubernetes` blocks.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use lictor_api::contract::{ROOTS_CONFIG_MAP, TOKEN_AUDIENCE};
use lictor_api::duration::WrittenDuration;
use lictor_api::types::{config_entry::ConfigEntry, connect::BuiltinCaConfig};
use serde_json::{Map, Value, json};

use super::{
    ConfigError,
    runtime::{Acl, ApiServer, AutoEncrypt, Connect, Kubernetes, KubernetesAcl, RuntimeConfig},
    source::{CaConfigSource, KubernetesSource, Source},
    vault_ca,
};

pub(super) fn connect(
    source: &Source,
    auto_encrypt: &AutoEncrypt,
    acl: &Acl,
    warnings: &mut Vec<String>,
) -> Result<Connect, ConfigError> {
    let config = &source.connect;
    let default_allow = match source.default_intention_policy.as_deref() {
        None | Some("") => acl.default_allow,
        Some("allow") => true,
        Some("deny") => false,
        Some(other) => {
            return Err(ConfigError::invalid(
                "default_intention_policy",
                format!("{other:?} is neither \"allow\" nor \"deny\""),
            ));
        }
    };
    // COMPAT: as in Consul, `allow_tls` enables the mesh, whose CA signs agent certificates.
    let enabled = config.enabled.unwrap_or(true) || auto_encrypt.allow_tls;
    let ca = vault_ca::with_provider(ca_config(&config.ca_config)?, config, warnings)?;
    let written = written_ca_settings(&config.ca_config, &ca);
    Ok(Connect {
        enabled,
        allows_peering: source.peering.enabled.unwrap_or(true),
        ca_encryption_key_file: encryption_key_file(source),
        ca: ca.with_written(written),
        default_allow,
        is_default_explicit: source
            .default_intention_policy
            .as_ref()
            .is_some_and(|it| !it.is_empty()),
        allows_bootstrap_overrides: config.allow_bootstrap_overrides.unwrap_or(false),
        bootstrap_entries: entries(&source.config_entries.bootstrap)?,
    })
}

pub(super) fn with_primary_only_warning(mut config: RuntimeConfig) -> RuntimeConfig {
    if !config.kubernetes_secondaries.is_empty() && (!config.server || config.is_secondary_server())
    {
        config.kubernetes_secondaries.clear();
        let text =
            "kubernetes_secondaries is ignored; set it on the servers of the primary datacenter";
        config.warnings.push(text.to_owned());
    }
    config
}

/// Adds a warning for each setting of a root that a secondary datacenter does not create.
pub(super) fn with_secondary_ca_warnings(mut config: RuntimeConfig) -> RuntimeConfig {
    if !config.is_secondary_server() || !config.connect.enabled {
        return config;
    }
    let (ca, own, primary) = (&config.connect.ca, &config.datacenter, &config.primary_datacenter);
    for (setting, is_set) in [
        ("connect.ca_provider = \"vault\"", ca.vault.is_some()),
        ("connect.ca_config.cluster_id", !ca.cluster_id.is_empty()),
    ] {
        if is_set {
            config.warnings.push(format!(
                "{setting} applies only if the secondary datacenter {own} has its own CA; remove \
                 it if {own} uses the CA of {primary}, as a new secondary does"
            ));
        }
    }
    if config.kubernetes.as_ref().is_some_and(|it| it.ca_backup_secret.is_some()) {
        config.warnings.push(format!(
            "kubernetes.ca_backup_secret is ignored in the secondary datacenter {own}; remove it"
        ));
    }
    config
}

/// Returns the key file for the stored data. An unreadable optional file counts as present, so that
/// the server fails instead of storing plaintext.
fn encryption_key_file(source: &Source) -> Option<PathBuf> {
    let optional = || {
        let path =
            PathBuf::from(source.kubernetes.as_ref()?.optional_encryption_key_file.as_ref()?);
        path.try_exists().unwrap_or(true).then_some(path)
    };
    source.connect.ca_encryption_key_file.as_ref().map(PathBuf::from).or_else(optional)
}

fn entries(given: &[Map<String, Value>]) -> Result<Vec<ConfigEntry>, ConfigError> {
    let read = |(at, entry): (usize, &Map<String, Value>)| {
        let entry = ConfigEntry::read(entry.clone().into());
        entry.and_then(|entry| entry.check_required_extensions().map(|()| entry)).map_err(|error| {
            let problem = format!("is invalid: {}", error.to_string().trim_end());
            ConfigError::invalid(&format!("config_entries.bootstrap[{at}]"), problem)
        })
    };
    given.iter().enumerate().map(read).collect()
}

const HOUR: Duration = Duration::from_secs(3600);

fn ca_config(source: &CaConfigSource) -> Result<BuiltinCaConfig, ConfigError> {
    let default = BuiltinCaConfig::default();
    let ttl = |given: &Option<WrittenDuration>| given.as_ref().map(|given| given.value);
    let ca = BuiltinCaConfig {
        cluster_id: source.cluster_id.clone().unwrap_or_default(),
        leaf_cert_ttl: ttl(&source.leaf_cert_ttl).unwrap_or(default.leaf_cert_ttl),
        root_cert_ttl: ttl(&source.root_cert_ttl).unwrap_or(default.root_cert_ttl),
        intermediate_cert_ttl: ttl(&source.intermediate_cert_ttl)
            .unwrap_or(default.intermediate_cert_ttl),
        csr_max_per_second: source.csr_max_per_second.unwrap_or(default.csr_max_per_second),
        rotation_period: default.rotation_period,
        test_state: source.test_state.clone(),
        vault: None,
        written: None,
    };
    if !(HOUR..=8760 * HOUR).contains(&ca.leaf_cert_ttl.0) {
        return Err(ConfigError::invalid(
            "connect.ca_config.leaf_cert_ttl",
            format!("is {}; it must be between 1h and 8760h", ca.leaf_cert_ttl),
        ));
    }
    if !ca.cluster_id.is_empty() && uuid::Uuid::parse_str(&ca.cluster_id).is_err() {
        return Err(ConfigError::invalid(
            "connect.ca_config.cluster_id",
            format!("was supplied but was not a valid UUID: {:?}", ca.cluster_id),
        ));
    }
    Ok(ca)
}

/// Returns the settings of `connect.ca_config` that take effect, under their names in the API.
///
/// COMPAT: Consul adds the default of each certificate lifetime that the file does not set.
fn written_ca_settings(source: &CaConfigSource, ca: &BuiltinCaConfig) -> BTreeMap<String, Value> {
    let defaults = json!({
        "LeafCertTTL": "72h", "RootCertTTL": "87600h", "IntermediateCertTTL": "8760h",
    });
    let given = json!({
        "ClusterID": source.cluster_id,
        "LeafCertTTL": source.leaf_cert_ttl,
        "RootCertTTL": source.root_cert_ttl,
        "IntermediateCertTTL": source.intermediate_cert_ttl,
        "CSRMaxPerSecond": source.csr_max_per_second,
        // The built-in CA ignores other keys. Vault's settings contain their own.
        "PrivateKeyType": source.private_key_type.as_deref().filter(|kind| *kind == "ec"),
        "PrivateKeyBits": source.private_key_bits.filter(|bits| *bits == 256),
        "TLSSkipVerify": source.tls_skip_verify.filter(|_| ca.vault.is_some()),
    });
    let mut written = BTreeMap::new();
    for part in [defaults, given, json!(ca.vault)] {
        if let Value::Object(settings) = part {
            written.extend(settings.into_iter().filter(|(_, value)| !value.is_null()));
        }
    }
    written
}

pub(super) fn kubernetes(
    source: Option<&KubernetesSource>,
    acl: &Acl,
) -> Result<Option<Kubernetes>, ConfigError> {
    let Some(source) = source.filter(|source| source.enabled.unwrap_or(true)) else {
        return Ok(None);
    };
    if acl.default_allow {
        return Err(ConfigError::invalid(
            "acl",
            "must be {\"enabled\": true, \"default_policy\": \"deny\"} in Kubernetes: otherwise every \
             pod would have full access",
        ));
    }
    let required = |key: &str, value: &Option<String>| {
        value.clone().filter(|text| !text.is_empty()).ok_or_else(|| {
            ConfigError::invalid(
                &format!("kubernetes.{key}"),
                "is required when the block is enabled",
            )
        })
    };
    let operator_service_account =
        required("operator_service_account", &source.operator_service_account)?;
    if operator_service_account.split('/').filter(|part| !part.is_empty()).count() != 2 {
        return Err(ConfigError::invalid(
            "kubernetes.operator_service_account",
            format!("{operator_service_account:?} is not of the form namespace/name"),
        ));
    }
    Ok(Some(Kubernetes {
        audience: source.audience.clone().unwrap_or_else(|| TOKEN_AUDIENCE.to_owned()),
        namespace: required("namespace", &source.namespace)?,
        identifies_callers: source.identify_callers.unwrap_or(false),
        requires_checkpoint: source
            .require_checkpoint
            .unwrap_or(source.host.as_ref().is_none_or(String::is_empty)),
        ca_backup_secret: kubernetes_name("ca_backup_secret", &source.ca_backup_secret, 253, "-.")?,
        roots_config_map: source
            .roots_config_map
            .clone()
            .unwrap_or_else(|| ROOTS_CONFIG_MAP.to_owned()),
        operator_service_account,
        api_server: api_server(source)?,
        acl: kubernetes_acl(source)?,
    }))
}

fn kubernetes_name(
    key: &str,
    value: &Option<String>,
    max_bytes: usize,
    punctuation: &str,
) -> Result<Option<String>, ConfigError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    match value.clone().filter(|text| !text.is_empty()) {
        Some(text) if text.len() > max_bytes || !text.chars().all(is_allowed) => {
            let problem = format!(
                "{text:?} is not valid: use at most {max_bytes} letters, digits and \
                 characters of {punctuation:?}"
            );
            Err(ConfigError::invalid(&format!("kubernetes.{key}"), problem))
        }
        valid => Ok(valid),
    }
}

fn kubernetes_acl(source: &KubernetesSource) -> Result<KubernetesAcl, ConfigError> {
    let token_key =
        kubernetes_name("bootstrap_token_key", &source.bootstrap_token_key, 253, "-_.")?;
    Ok(KubernetesAcl {
        token_secret: kubernetes_name(
            "bootstrap_token_secret",
            &source.bootstrap_token_secret,
            253,
            "-.",
        )?,
        token_key: token_key.unwrap_or_else(|| "token".to_owned()),
        enforces_token: source.enforce_bootstrap_token.unwrap_or(false),
        auth_method: kubernetes_name("auth_method", &source.auth_method, 128, "-_")?,
    })
}

/// Returns the Kubernetes API server settings for servers that run outside the cluster. Returns
/// `None` if none are configured, in which case the pod's in-cluster settings apply.
fn api_server(source: &KubernetesSource) -> Result<Option<ApiServer>, ConfigError> {
    let token = source.service_account_jwt.as_ref().filter(|token| !token.is_empty());
    let [host, ca_cert] =
        [&source.host, &source.ca_cert].map(|text| text.as_ref().filter(|text| !text.is_empty()));
    let (host, ca_cert, token) = match (host, ca_cert, token) {
        (None, None, None) => return Ok(None),
        (Some(host), Some(ca_cert), Some(token)) => (host, ca_cert, token),
        _ => {
            let keys = "kubernetes.host, ca_cert and service_account_jwt must be set together";
            return Err(ConfigError::Conflict(keys.to_owned()));
        }
    };
    let authority = host.strip_prefix("https://").unwrap_or_default();
    if authority.is_empty() || authority.contains(['/', '?', '#', '@']) {
        let problem = format!("{host:?} is not of the form https://HOST[:PORT]");
        return Err(ConfigError::invalid("kubernetes.host", problem));
    }
    Ok(Some(ApiServer {
        authority: authority.to_owned(),
        ca_cert: ca_cert.clone(),
        token: token.clone(),
    }))
}
