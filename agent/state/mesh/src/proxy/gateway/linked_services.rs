//! Compiles the intentions, limits and TLS settings of the services behind a terminating gateway.
//!
//! INVARIANT: a gateway with an ACL token gets a service's intentions only if the token may also
//! get its certificate.

use std::{collections::BTreeMap, time::Duration};

use lictor_api::{
    mesh::v1,
    names::fold,
    spiffe::is_service_name,
    types::config_entry::{self, SERVICE_DEFAULTS, TERMINATING_GATEWAY, TerminatingGateway},
};
use lictor_core::{
    acl::{Access, Caller},
    state::{State, Topic, WatchSet, catalog::links::ALL_SERVICES},
};

use crate::{
    central,
    proxy::{
        CompileOptions, policy::Policy, request_handling::RequestHandling, settings::OpaqueConfig,
    },
    security::{links::grants_server_certificate, settings::check_key_file},
};

/// Maximum number of services of one gateway. Each one has a certificate that must be renewed.
const MAX_SERVICES: usize = 4096;
const OLD_GATEWAY: &str = "the gateway or its client agent is too old for the security rule \
                           wildcard-links: upgrade both, or name the service in the entry";

/// A service behind a terminating gateway.
#[derive(Debug, Clone)]
pub struct LinkedService {
    pub name: String,
    /// The error is the reason why the gateway refuses the service's connections.
    pub settings: Result<LinkSettings, String>,
}

#[derive(Debug, Clone)]
pub struct LinkSettings {
    pub policy: Policy,
    pub request_handling: RequestHandling,
    /// Zero means no limit.
    pub max_connections: u32,
    pub idle_timeout: Option<Duration>,
    pub tls: Option<v1::OriginTls>,
    pub rewrites_host: bool,
    pub refuses_local_addresses: bool,
}

pub(super) fn compile(
    state: &State,
    topics: &mut WatchSet,
    gateway: &str,
    options: CompileOptions<'_>,
) -> Vec<LinkedService> {
    topics.add(Topic::LinkedServices);
    topics.add(Topic::config_entry(TERMINATING_GATEWAY, gateway));
    let entry = state.config_entries.find::<TerminatingGateway>(gateway);
    let listed = entry.iter().flat_map(|entry| &entry.services);
    let listed = BTreeMap::from_iter(listed.map(|service| (fold(&service.name), service)));
    let (mut services, mut served) = (Vec::new(), 0);
    for link in state.catalog.services_linked_by(gateway) {
        let (name, named) = (link.name.as_str(), listed.get(&fold(&link.name)));
        let is_readable = options.viewer.is_none_or(|it| it.may(&Access::read_service(&link.name)));
        // The gateway's token may read its own entry, but not the services that a wildcard finds.
        let wildcard = listed.get(ALL_SERVICES).filter(|_| is_readable);
        let Some(listing) = named.or(wildcard) else { continue };
        let settings = check_link(state, name, options.viewer, served).and_then(|()| {
            let tls = origin_tls(listing)?;
            let violation =
                check_key_file(state, gateway, &listing.key_file, options.key_directories);
            if let Some(violation) = violation {
                return Err(violation.to_string());
            }
            if refuses_local_addresses(listing) && !options.supports_address_guard {
                return Err(OLD_GATEWAY.to_owned());
            }
            served += 1;
            Ok(compile_settings(state, topics, name, tls, listing, options))
        });
        services.push(LinkedService { name: name.to_owned(), settings });
    }
    services
}

fn check_link(
    state: &State,
    service: &str,
    viewer: Option<&Caller>,
    served: usize,
) -> Result<(), String> {
    if !is_service_name(service) {
        return Err(
            "a mesh service needs a name of 1 to 128 letters, digits, '-', '_' or '.'".into()
        );
    }
    if let Some(viewer) = viewer.filter(|it| !grants_server_certificate(state, it, service)) {
        viewer.authorize(&Access::Leaf { service }).map_err(|denied| denied.to_string())?;
    }
    if served >= MAX_SERVICES {
        return Err(format!(
            "a terminating gateway serves {MAX_SERVICES} services at most; divide them among \
             several gateways"
        ));
    }
    Ok(())
}

fn refuses_local_addresses(listing: &config_entry::LinkedService) -> bool {
    listing.name == ALL_SERVICES
}

fn origin_tls(listing: &config_entry::LinkedService) -> Result<Option<v1::OriginTls>, String> {
    let config_entry::LinkedService { ca_file, cert_file, key_file, sni, .. } = listing;
    if ca_file.is_empty() {
        // Consul connects without TLS, although the entry looks as if it verified the name.
        let problem = "SNI has no effect without CAFile: add CAFile to use TLS, or remove SNI";
        return if sni.is_empty() { Ok(None) } else { Err(problem.to_owned()) };
    }
    let client = (!cert_file.is_empty()).then(|| v1::KeyPairFiles {
        certificate_path: cert_file.clone(),
        private_key_path: key_file.clone(),
    });
    Ok(Some(v1::OriginTls { ca_path: ca_file.clone(), client, server_name: sni.clone() }))
}

fn compile_settings(
    state: &State,
    topics: &mut WatchSet,
    service: &str,
    tls: Option<v1::OriginTls>,
    listing: &config_entry::LinkedService,
    options: CompileOptions<'_>,
) -> LinkSettings {
    let entries = &state.config_entries;
    topics.add(Topic::config_entry(SERVICE_DEFAULTS, service));
    let config = central::merged_config(entries, service, None);
    let config = OpaqueConfig(&config);
    LinkSettings {
        policy: Policy::compile(
            state,
            topics,
            options.datacenter,
            service,
            options.admits_by_default(),
        ),
        request_handling: RequestHandling::compile(entries, topics, service, None, &[]),
        max_connections: config.number("max_inbound_connections").unwrap_or_default(),
        idle_timeout: config.milliseconds("local_idle_timeout_ms"),
        tls,
        rewrites_host: !listing.disable_auto_host_rewrite,
        refuses_local_addresses: refuses_local_addresses(listing),
    }
}
