//! Collects the names that a gateway's certificate must not have, from this server's settings, the
//! catalog and the CA.

use lictor_api::{
    contract::{CONSUL_SERVICE, META_SERVER_NAMES},
    types::{
        config_entry::INGRESS_GATEWAY,
        security::{Rule, Violation},
    },
};
use lictor_config::RuntimeConfig;
use lictor_core::state::{CertificateAuthority, State};
use lictor_mesh::gateway_names::{NameConstraints, ReservedNames, Subtree, mesh_certificate_names};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{
    extensions::{GeneralName, GeneralSubtree},
    parse_x509_certificate,
};

use super::server_tls::ListenerTls;

/// Returns the configured names in this server's certificates for HTTPS and gRPC.
pub fn own_names(config: &RuntimeConfig, tls: &ListenerTls) -> Vec<String> {
    let mut names = tls.names_in_certificate_files();
    names.extend(config.tls.auto_names.iter().cloned());
    names.sort_unstable();
    names.dedup();
    names
}

/// Returns the reserved names. They depend on the CA's roots and on the instances of
/// [`CONSUL_SERVICE`] in `state`.
pub fn reserved_names(config: &RuntimeConfig, tls: &ListenerTls, state: &State) -> ReservedNames {
    let mut reserved = reserved_on_all_servers(config, state);
    reserved.servers.extend(own_names(config, tls));
    for server in state.catalog.service_instances(CONSUL_SERVICE) {
        let published = server.node.meta.get(META_SERVER_NAMES);
        let published = published.into_iter().flat_map(|it| it.split(','));
        reserved.servers.extend(published.map(str::to_owned));
    }
    reserved
}

/// Lists the hosts of ingress gateways that match a name in this server's certificates. The
/// servers withhold such a host.
pub fn violations(config: &RuntimeConfig, tls: &ListenerTls, state: &State) -> Vec<Violation> {
    let without_rule = reserved_on_all_servers(config, state);
    let mut with_rule = without_rule.clone();
    with_rule.servers.extend(own_names(config, tls));
    let (entries, mut found) = (&state.config_entries, Vec::new());
    for entry in entries.list(INGRESS_GATEWAY) {
        let gateway = entry.name();
        let [all, kept] = [&without_rule, &with_rule]
            .map(|reserved| mesh_certificate_names(entries, gateway, &config.datacenter, reserved));
        found.extend(all.iter().filter(|host| kept.binary_search(host).is_err()).map(|host| {
            let problem = format!(
                "the host {host} of the ingress gateway {gateway:?} matches a certificate of the \
                 server {}",
                config.node_name
            );
            Rule::ServerNames.violation(gateway, problem)
        }));
    }
    found
}

/// Returns the reserved names without those from the servers' certificates.
fn reserved_on_all_servers(config: &RuntimeConfig, state: &State) -> ReservedNames {
    let mut servers = vec![config.node_name.clone(), config.advertise_addr.to_string()];
    // A server may publish no names, but its certificates usually have its node name and addresses.
    for server in state.catalog.service_instances(CONSUL_SERVICE) {
        servers.extend([server.node.name.to_string(), server.node.address.clone()]);
        servers.extend(server.node.tagged_addresses.values().cloned());
    }
    let domains = [&config.domain, &config.alt_domain];
    let ca = state.ca.as_deref();
    ReservedNames {
        domains: domains.into_iter().filter(|domain| !domain.is_empty()).cloned().collect(),
        datacenters: vec![config.datacenter.clone(), config.primary_datacenter.clone()],
        trust_domain: ca.map(CertificateAuthority::trust_domain).unwrap_or_default(),
        servers,
        has_auto_encrypt: config.auto_encrypt.allow_tls,
        ca_constraints: ca.map(constraints_of_ca).unwrap_or_default(),
    }
}

/// Includes inactive roots, because a peer can reach them through a cross-signed certificate.
fn constraints_of_ca(ca: &CertificateAuthority) -> Vec<NameConstraints> {
    ca.roots
        .iter()
        .flat_map(|root| std::iter::once(&root.root_cert).chain(&root.intermediate_certs))
        .flat_map(|pem| CertificateDer::pem_slice_iter(pem.as_bytes()).flatten())
        .filter_map(|certificate| constraints_of_certificate(&certificate))
        .collect()
}

fn constraints_of_certificate(der: &[u8]) -> Option<NameConstraints> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let extension = certificate.name_constraints().ok()??;
    Some(NameConstraints {
        permitted: subtrees(extension.value.permitted_subtrees.as_deref()),
        excluded: subtrees(extension.value.excluded_subtrees.as_deref()),
    })
}

fn subtrees(list: Option<&[GeneralSubtree<'_>]>) -> Vec<Subtree> {
    let subtrees = list.unwrap_or_default().iter().filter_map(|subtree| match subtree.base {
        GeneralName::DNSName(domain) => Some(Subtree::Dns(domain.to_ascii_lowercase())),
        GeneralName::IPAddress(network) => Some(Subtree::Network(network.to_vec())),
        _ => None,
    });
    subtrees.collect()
}
