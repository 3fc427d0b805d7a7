//! Validation of the registrations of gateways.

use std::net::IpAddr;

use lictor_api::{
    types::{
        agent::ServiceDefinition,
        catalog::ServiceKind,
        gateway::{is_gateway, is_sni_gateway},
    },
    wire::same_key,
};
use serde_json::Value;

use crate::error::RegistrationError;

const BIND_ADDRESSES_KEY: &str = "envoy_gateway_bind_addresses";
/// Keys of `proxy.config` that only gateways support.
const GATEWAY_KEYS: [&str; 4] = [
    "connect_timeout_ms",
    BIND_ADDRESSES_KEY,
    "envoy_gateway_bind_tagged_addresses",
    "envoy_gateway_no_default_bind",
];

/// Returns the additional keys of `proxy.config` that a service of this kind supports.
pub(super) fn supported_keys(kind: ServiceKind) -> &'static [&'static str] {
    if is_any_gateway(kind) { &GATEWAY_KEYS } else { &[] }
}

pub(crate) fn is_any_gateway(kind: ServiceKind) -> bool {
    is_gateway(kind) || is_sni_gateway(kind)
}

/// Validates a new registration, if it is a gateway.
pub fn validate_gateway(definition: &ServiceDefinition) -> Result<(), RegistrationError> {
    if is_sni_gateway(definition.kind) && definition.port == 0 {
        return Err(RegistrationError::Contradiction(
            "Port must be non-zero for a terminating or mesh gateway; set it to the port that \
             sidecars connect to, such as 8443",
        ));
    }
    validate_bind_addresses(definition)
}

/// Ignoring an invalid address could make the gateway listen on more interfaces than intended.
fn validate_bind_addresses(definition: &ServiceDefinition) -> Result<(), RegistrationError> {
    let proxy = definition.proxy.as_ref().filter(|_| is_any_gateway(definition.kind));
    let settings = proxy.into_iter().flat_map(|proxy| &proxy.config);
    let settings = settings.filter(|(key, _)| same_key(key, BIND_ADDRESSES_KEY));
    for block in settings.flat_map(|(_, value)| blocks(value)) {
        let Some(addresses) = block.as_object() else {
            let text = format!("expected a map from names to an address and a port, not {block}");
            return Err(RegistrationError::InvalidBindAddress(text));
        };
        for (name, value) in addresses {
            blocks(value).iter().try_for_each(check_address).map_err(|problem| {
                RegistrationError::InvalidBindAddress(format!("{name:?}: {problem}"))
            })?;
        }
    }
    Ok(())
}

/// COMPAT: a block in HCL may be decoded as a list of objects.
fn blocks(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    }
}

fn check_address(block: &Value) -> Result<(), String> {
    let field = |name: &str| {
        let mut fields = block.as_object().into_iter().flatten();
        fields.find(|(key, _)| same_key(key, name)).map_or(&Value::Null, |(_, value)| value)
    };
    let (address, port) = (field("Address"), field("Port"));
    if address.as_str().and_then(|text| text.parse::<IpAddr>().ok()).is_none() {
        return Err(format!("Address must be an IP address such as 0.0.0.0, not {address}"));
    }
    let number = port.as_u64().or_else(|| port.as_str()?.parse().ok());
    if port.is_null() || number.is_some_and(|number| u16::try_from(number).is_ok()) {
        return Ok(());
    }
    Err(format!("Port must be a whole number up to 65535, not {port}"))
}
