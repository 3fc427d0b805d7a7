//! Expands `connect.sidecar_service` into a proxy definition, with defaults taken from the parent
//! service (Consul's "Sidecar service registration").
//!
//! This module is pure. The caller tracks the ports in use and supplies a free port.

use lictor_api::{
    GoDuration, ServiceId, ServiceName,
    contract::{SIDECAR_ALIAS_CHECK, SIDECAR_LISTENING_CHECK, SIDECAR_PROXY_SUFFIX},
    types::{
        agent::{CheckDefinition, ServiceDefinition},
        catalog::ServiceKind,
    },
};

use super::{error::RegistrationError, registration::take_single_check};

const TCP_CHECK_INTERVAL_SECONDS: u64 = 10;

/// Returns the ID of a service's sidecar.
pub fn sidecar_id(service: &ServiceId) -> ServiceId {
    ServiceId::from(format!("{service}{SIDECAR_PROXY_SUFFIX}"))
}

/// Builds the definition of the sidecar proxy for the service `parent`. The defaults of `parent`
/// must already be filled in. Calls `free_port` if `sidecar` has no port. The caller must still
/// validate the result and fill in its general defaults, as for any other service definition.
///
/// # Errors
/// [`RegistrationError::InvalidSidecar`] for a definition that cannot be a sidecar, or when no port
/// is free.
pub fn expand(
    parent: &ServiceDefinition,
    mut sidecar: ServiceDefinition,
    is_ipv6_node: bool,
    free_port: impl FnOnce() -> Result<u16, String>,
) -> Result<ServiceDefinition, RegistrationError> {
    let refuse = |text: &str| Err(RegistrationError::InvalidSidecar(text.to_owned()));
    if !sidecar.id.is_empty() {
        return refuse(
            "sidecar_service can't specify an ID, it is always the service's ID with \"-sidecar-proxy\"",
        );
    }
    if let Some(connect) = &sidecar.connect {
        if connect.sidecar_service.is_some() {
            return refuse("sidecar_service can't have a nested sidecar_service");
        }
        if connect.native {
            return refuse("sidecar_service can't be Connect Native");
        }
    }
    if !sidecar.ports.is_empty() {
        return refuse("sidecar_service can't have named ports, it listens on one");
    }
    if parent.ports.len() > 1 {
        tracing::warn!(target: "agent", service = %parent.name, port = parent.port, "sidecar reaches the service's default port only, its others are not in the mesh");
    }
    sidecar.id = sidecar_id(&parent.id);
    if sidecar.kind == ServiceKind::Typical {
        sidecar.kind = ServiceKind::ConnectProxy;
    }
    if sidecar.name.is_empty() {
        sidecar.name = ServiceName::from(format!("{}{SIDECAR_PROXY_SUFFIX}", parent.name));
    }
    lictor_api::ip::normalize(&mut sidecar.address);
    if sidecar.address.is_empty() {
        sidecar.address.clone_from(&parent.address);
    }
    if sidecar.tags.is_empty() {
        sidecar.tags.clone_from(&parent.tags);
    }
    if sidecar.meta.is_empty() {
        sidecar.meta.clone_from(&parent.meta);
    }
    if sidecar.locality.is_none() {
        sidecar.locality.clone_from(&parent.locality);
    }
    if sidecar.token.is_empty() {
        sidecar.token.clone_from(&parent.token);
    }
    if sidecar.port == 0 && sidecar.socket_path.is_empty() {
        sidecar.port = free_port().map_err(RegistrationError::InvalidSidecar)?;
    }
    fill_proxy_defaults(parent, &mut sidecar);
    sidecar.check = take_single_check(&mut sidecar);
    if sidecar.check.is_none() && sidecar.checks.is_empty() {
        sidecar.checks = default_checks(parent, &sidecar, is_ipv6_node);
    }
    Ok(sidecar)
}

/// Fills in the sidecar's destination service and local application address from `parent`.
fn fill_proxy_defaults(parent: &ServiceDefinition, sidecar: &mut ServiceDefinition) {
    let proxy = sidecar.proxy.get_or_insert_default();
    if proxy.destination_service_name.is_empty() {
        proxy.destination_service_name = parent.name.to_string();
    }
    if proxy.destination_service_id.is_empty() {
        proxy.destination_service_id = parent.id.to_string();
    }
    if proxy.local_service_socket_path.is_empty() && proxy.local_service_port == 0 {
        proxy.local_service_socket_path.clone_from(&parent.socket_path);
    }
    if proxy.local_service_socket_path.is_empty() {
        if proxy.local_service_address.is_empty() {
            "127.0.0.1".clone_into(&mut proxy.local_service_address);
        }
        if proxy.local_service_port == 0 {
            proxy.local_service_port = parent.port;
        }
    }
}

fn default_checks(
    parent: &ServiceDefinition,
    sidecar: &ServiceDefinition,
    is_ipv6_node: bool,
) -> Vec<CheckDefinition> {
    // The check uses the callers' IP family, so that a listener in the other one fails it.
    let loopback = if is_ipv6_node { "::1" } else { "127.0.0.1" };
    let address = if sidecar.address.is_empty() { loopback } else { &sidecar.address };
    let listening = CheckDefinition {
        name: SIDECAR_LISTENING_CHECK.to_owned(),
        tcp: lictor_api::names::join_host_port(address, sidecar.port),
        interval: GoDuration::from_secs(TCP_CHECK_INTERVAL_SECONDS),
        ..CheckDefinition::default()
    };
    let aliasing = CheckDefinition {
        name: format!("{SIDECAR_ALIAS_CHECK}{}", parent.id),
        alias_service: parent.id.clone(),
        ..CheckDefinition::default()
    };
    // Omit the TCP check if the sidecar listens on a Unix socket, because there is no port to
    // connect to.
    if sidecar.port == 0 { vec![aliasing] } else { vec![listening, aliasing] }
}
