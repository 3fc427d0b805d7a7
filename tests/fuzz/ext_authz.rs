//! Fuzz target for the arguments of the `builtin/ext-authz` extension.

use lictor_api::types::config_entry::{
    EnvoyExtension,
    ext_authz::{EXT_AUTHZ, ExtAuthz, ExtAuthzTarget},
};

/// Checks that an accepted, required extension fails closed and names no remote address.
pub(crate) fn check_ext_authz_arguments(input: &[u8]) {
    let Ok(arguments) = serde_json::from_slice(input) else { return };
    let name = EXT_AUTHZ.to_owned();
    let extension = EnvoyExtension { name, required: true, arguments, ..Default::default() };
    match ExtAuthz::parse(&extension) {
        Err(problem) => assert!(problem.starts_with("Arguments"), "{problem}"),
        Ok(ExtAuthz { target, settings }) => {
            assert!(!settings.allow_on_error);
            assert!(settings.request_body.is_none_or(|body| body.max_bytes > 0));
            match target {
                ExtAuthzTarget::Address(address) => assert!(address.ip().is_loopback()),
                ExtAuthzTarget::Service(name) => assert!(!name.is_empty()),
            }
        }
    }
}
