//! Builds the exceptions to the security rules from the `security` block.

use lictor_api::spiffe::is_service_name;

use super::{ConfigError, runtime::Security, source::SecuritySource};

const MAX_MESH_GATEWAYS: usize = 1024;

pub(super) fn build(
    source: &SecuritySource,
    is_server: bool,
    warnings: &mut Vec<String>,
) -> Result<Security, ConfigError> {
    check_mesh_gateways(source.mesh_gateways.as_deref().unwrap_or_default())?;
    let security = Security {
        mesh_gateways: source.mesh_gateways.as_ref().map(|names| names.iter().cloned().collect()),
        allows_plaintext: source.allow_plaintext.unwrap_or(false),
    };
    if !is_server && security != Security::default() {
        warnings.push("security has no effect on a client agent; set it on the servers".to_owned());
        return Ok(Security::default());
    }
    Ok(security)
}

fn check_mesh_gateways(names: &[String]) -> Result<(), ConfigError> {
    let problem = match names.iter().find(|it| !is_service_name(it)) {
        Some(name) => {
            format!("has {name:?}: use names of 1 to 128 letters, digits, '-', '_' or '.'")
        }
        None if names.len() > MAX_MESH_GATEWAYS => {
            format!("has {} names: use at most {MAX_MESH_GATEWAYS}", names.len())
        }
        None => return Ok(()),
    };
    Err(ConfigError::invalid("security.mesh_gateways", problem))
}
