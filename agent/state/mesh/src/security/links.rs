//! The permissions and restrictions that come with the link of a terminating gateway.

use lictor_api::{
    local_address::is_local,
    types::{
        config_entry::{ConfigEntry, TERMINATING_GATEWAY, TerminatingGateway},
        security::{Rule, Violation},
    },
};
use lictor_core::{
    acl::{Access, Caller},
    state::{
        ConfigEntries, State,
        catalog::links::{ALL_SERVICES, Link},
    },
};

/// Returns whether the caller is a gateway that may accept calls for `service` without `service:write`
/// on it.
pub fn grants_server_certificate(state: &State, caller: &Caller, service: &str) -> bool {
    let link = state.catalog.link(service).filter(|it| it.name.as_str() == service);
    link.is_some_and(|link| {
        caller.may(&Access::read_service(&link.name))
            && gateways(state, link).any(|it| caller.may(&Access::Leaf { service: &it.name }))
    })
}

/// Unlike the catalog's links, this includes a service that `*` links once it has a destination.
pub(crate) fn is_linkable(entries: &ConfigEntries, service: &str) -> bool {
    entries.list(TERMINATING_GATEWAY).any(|entry| {
        matches!(&**entry, ConfigEntry::TerminatingGateway(it) if names(it, service) || names(it, ALL_SERVICES))
    })
}

/// Finds an address that a gateway refuses. Only the gateway can check other host names.
pub(crate) fn check_addresses(state: &State, service: &str) -> Option<Violation> {
    let link = state.catalog.link(service)?;
    let address = addresses(link).find(|it| is_local_host(it))?;
    gateways(state, link).find(|it| !names(it, service))?;
    let problem = format!("the link \"*\" leads to the local address {address} of {service:?}");
    Some(Rule::WildcardLinks.traffic_violation(service, problem))
}

/// Like [`check_addresses`], but only if no call can reach the service.
pub(crate) fn find_total_refusal(state: &State, service: &str) -> Option<Violation> {
    let link = state.catalog.link(service)?;
    let is_total =
        addresses(link).all(is_local_host) && gateways(state, link).all(|it| !names(it, service));
    check_addresses(state, service).filter(|_| is_total)
}

fn addresses(link: &Link) -> impl Iterator<Item = &str> {
    let configured = link.destination.iter().flat_map(|it| &it.addresses).map(String::as_str);
    configured.chain(link.instances().map(|it| it.address()))
}

fn is_local_host(host: &str) -> bool {
    host.parse().is_ok_and(is_local) || host.eq_ignore_ascii_case("localhost")
}

fn gateways<'a>(state: &'a State, link: &'a Link) -> impl Iterator<Item = &'a TerminatingGateway> {
    link.linked_by.iter().filter_map(|name| state.config_entries.find(name.as_str()))
}

fn names(gateway: &TerminatingGateway, service: &str) -> bool {
    gateway.services.iter().any(|it| it.name.eq_ignore_ascii_case(service))
}
