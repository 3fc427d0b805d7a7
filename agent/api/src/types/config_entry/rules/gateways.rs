//! Validation of gateways, and of the routes and certificates of API gateways.

use std::collections::BTreeSet;

use super::{Checked, count_non_empty, reject_if, requests::check_gateway_match};
use crate::types::config_entry::{
    API_GATEWAY, ApiGateway, HttpRoute, IngressGateway, IngressService, InlineCertificate,
    ParentReference, TcpRoute, TerminatingGateway,
};

pub(super) fn check_ingress_gateway(gateway: &IngressGateway) -> Checked {
    let mut ports = BTreeSet::new();
    for listener in &gateway.listeners {
        let (port, protocol) = (listener.port, listener.protocol.as_str());
        reject_if(!ports.insert(port), &format!("port {port} declared on two listeners"))?;
        if !matches!(protocol, "tcp" | "http" | "http2" | "grpc") {
            return Err(format!(
                "protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{protocol}' is an \
                 unsupported protocol"
            ));
        }
        if listener.services.is_empty() && listener.https_redirect.is_none() {
            return Err(format!("No service declared for listener with port {port}"));
        }
        check_ingress_services(protocol == "tcp", &listener.services)
            .map_err(|problem| format!("{problem} (listener on port {port})"))?;
    }
    Ok(())
}

fn check_ingress_services(is_tcp: bool, services: &[IngressService]) -> Checked {
    reject_if(
        is_tcp && services.len() > 1,
        "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and \
         'http2'",
    )?;
    let (mut names, mut hosts) = (BTreeSet::new(), BTreeSet::new());
    for service in services {
        let (name, has_hosts) = (&service.name, !service.hosts.is_empty());
        reject_if(name.is_empty(), "Service name cannot be blank")?;
        for (is_invalid, problem) in [
            (is_tcp && name == "*", "Wildcard service name is only valid for protocol = 'http'"),
            (
                is_tcp && has_hosts,
                "Associating hosts to a service is not supported for the tcp protocol",
            ),
            (name == "*" && has_hosts, "Associating hosts to a wildcard service is not supported"),
        ] {
            reject_if(is_invalid, problem)?;
        }
        let is_new = names.insert(name);
        reject_if(!is_new, &format!("Service {name} cannot be added multiple times"))?;
        let are_new = service.hosts.iter().all(|host| hosts.insert(host));
        reject_if(!are_new, "Hosts must be unique within a specific listener")?;
    }
    Ok(())
}

pub(super) fn check_terminating_gateway(gateway: &TerminatingGateway) -> Checked {
    let mut seen = BTreeSet::new();
    for service in &gateway.services {
        let name = &service.name;
        reject_if(name.is_empty(), "Service name cannot be blank.")?;
        if !seen.insert(name) {
            return Err(format!(
                "Service {name:?} was specified more than once within a namespace"
            ));
        }
        let client_files = count_non_empty(&[&service.cert_file, &service.key_file]);
        if client_files == 1 || client_files == 2 && service.ca_file.is_empty() {
            return Err(format!(
                "Service {name:?} must have a CertFile, CAFile, and KeyFile specified for TLS \
                 origination"
            ));
        }
    }
    Ok(())
}

pub(super) fn check_api_gateway(gateway: &ApiGateway) -> Checked {
    reject_if(gateway.listeners.is_empty(), "api gateway must have at least one listener")?;
    let mut seen = BTreeSet::new();
    for listener in &gateway.listeners {
        let (name, protocol) = (&listener.name, listener.protocol.as_str());
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        if name.is_empty() || !name.bytes().all(is_allowed) {
            return Err(format!(
                "listener name {name:?} is invalid, must be at least 1 character and contain only \
                 letters, numbers, or dashes"
            ));
        }
        if !seen.insert(name) {
            return Err(format!("found multiple listeners with the name {name:?}"));
        }
        if !matches!(protocol, "tcp" | "http") {
            let hint = match protocol {
                "https" | "tls" => "; TLS.Certificates turns on TLS",
                _ => "",
            };
            return Err(format!(
                "unsupported listener protocol {protocol:?}, must be one of 'tcp', or 'http'{hint}"
            ));
        }
        reject_if(
            protocol == "tcp" && !listener.hostname.is_empty(),
            "hostname specification is not supported when using TCP",
        )?;
        for certificate in &listener.tls.certificates {
            reject_if(certificate.name.is_empty(), "certificate reference must have a name")?;
        }
    }
    Ok(())
}

fn check_parents(parents: &[ParentReference]) -> Checked {
    let mut seen = BTreeSet::new();
    for ParentReference { kind, name, section_name } in parents {
        if kind != API_GATEWAY {
            return Err(format!("unsupported parent kind: {kind:?}, must be 'api-gateway'"));
        }
        reject_if(!seen.insert((name, section_name)), "route parents must be unique")?;
    }
    Ok(())
}

pub(super) fn check_http_route(route: &HttpRoute) -> Checked {
    check_parents(&route.parents)?;
    let is_invalid = |host: &&String| host.strip_prefix("*.").unwrap_or(host).contains('*');
    if let Some(host) = route.hostnames.iter().find(is_invalid) {
        return Err(format!(
            "host {host:?} must not be a wildcard, except in the form *.example.com; omit \
             Hostnames to match all hosts"
        ));
    }
    for (index, rule) in route.rules.iter().enumerate() {
        for (position, conditions) in rule.matches.iter().enumerate() {
            check_gateway_match(conditions)
                .map_err(|problem| format!("Rule[{index}], Match[{position}], {problem}"))?;
        }
    }
    Ok(())
}

pub(super) fn check_tcp_route(route: &TcpRoute) -> Checked {
    check_parents(&route.parents)?;
    reject_if(route.services.len() > 1, "tcp-route currently only supports one service")
}

pub(super) fn check_inline_certificate(entry: &InlineCertificate) -> Checked {
    reject_if(
        entry.private_key.starts_with('/') && entry.certificate.starts_with('/'),
        "failed to parse private key PEM: for paths, use the kind file-system-certificate",
    )?;
    reject_if(
        entry.private_key == crate::types::acl::HIDDEN_SECRET,
        "failed to parse private key PEM: PrivateKey is \"<hidden>\"; set it to the key, or read \
         the entry again over TLS with 'mesh:write'",
    )?;
    let is_key = entry.private_key.contains("PRIVATE KEY-----");
    reject_if(!is_key, "failed to parse private key PEM")?;
    let is_certificate = entry.certificate.contains("-----BEGIN CERTIFICATE-----");
    reject_if(!is_certificate, "failed to parse certificate PEM")
}
