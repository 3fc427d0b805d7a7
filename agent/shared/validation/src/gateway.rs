//! Checks that gateways can use their listeners, routes, certificates and linked services.
//!
//! Each error starts with the path of the invalid field.

mod certificates;
mod hosts;
mod links;
mod listeners;
mod mistakes;
mod routes;
#[cfg(test)]
mod tests;
mod tls;

use lictor_api::types::config_entry::{AccessRules, JwtRequirement};
use lictor_rules::gateway::new_access_policy;

pub use self::certificates::{check_key_pair, is_ca_bundle};
pub(crate) use self::{
    certificates::{check_certificate_files, check_inline_certificate},
    links::{check_destination, check_terminating_gateway, terminating_gateway_mistakes},
    listeners::{check_api_gateway, check_ingress_gateway},
    mistakes::{
        api_gateway_mistakes, http_route_mistakes, ingress_gateway_mistakes, tcp_route_mistakes,
    },
    routes::{check_http_route, check_tcp_route},
};
use crate::request_rules::check_jwt_requirement;

/// The error is the message for the user.
type Checked = Result<(), String>;

/// Checks each item of a list. The errors of `check` continue the path, as in `.Name is required`.
fn check_each<T>(field: &str, items: &[T], mut check: impl FnMut(&T) -> Checked) -> Checked {
    items.iter().enumerate().try_for_each(|(index, item)| {
        check(item).map_err(|problem| format!("{field}[{index}]{problem}"))
    })
}

fn check_access(rules: Option<&AccessRules>, is_tcp: bool) -> Checked {
    let Some(rules) = rules else { return Ok(()) };
    if *rules == AccessRules::default() {
        let problem = "Access has no rule, so it would admit every client: add one, or remove \
                       Access; DeniedNetworks = [\"0.0.0.0/0\", \"::/0\"] admits none";
        return Err(problem.to_owned());
    }
    if is_tcp && (rules.max_body_bytes.is_some() || rules.external_auth.is_some()) {
        let problem = "Access has MaxBodyBytes or ExternalAuth, which need HTTP: set the \
                       listener's Protocol to http, or remove them";
        return Err(problem.to_owned());
    }
    new_access_policy(rules).map(drop).map_err(|error| format!("Access.{error}"))
}

fn check_jwt(requirement: Option<&JwtRequirement>) -> Checked {
    let Some(requirement) = requirement else { return Ok(()) };
    if requirement.providers.is_empty() {
        let problem = "JWT.Providers is empty, so requests would need no token: name a \
                       jwt-provider, or remove JWT";
        return Err(problem.to_owned());
    }
    check_jwt_requirement(requirement)
}
