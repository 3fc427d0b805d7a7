//! Validates changes to Gateway API records before they are proposed.
//!
//! The count limits are above those of the Gateway API's CRDs. References are not checked, because
//! a record may arrive before its target.
//!
//! INVARIANT: no error quotes a certificate or a private key.

use std::collections::BTreeSet;

use lictor_api::{
    limits::{LimitExceeded, MAX_NAME_BYTES, check_name},
    types::{
        gateway_api::{
            BackendReference, GatewayRecord, MAX_GATEWAY_BYTES, MAX_LISTENERS, MAX_RECORD_BYTES,
            ObjectName, Record, RecordChanges, RecordKind, RecordUpdate, RouteRecord,
        },
        route_memory::MAX_NAMESPACE_ROUTE_BYTES,
    },
};

const MAX_DIGEST_BYTES: usize = 128;
const MAX_CERTIFICATES_PER_LISTENER: usize = 256;
/// For one port or one backend.
const MAX_CA_BUNDLES: usize = 256;
const MAX_GATEWAYS_PER_ROUTE: usize = 128;
const MAX_ATTACHMENTS: usize = 4096;
const MAX_HOSTNAMES_PER_ATTACHMENT: usize = 256;
const MAX_RULES: usize = 256;
/// Applies to matches and splits separately.
const MAX_ITEMS_PER_RULE: usize = 1024;
const MAX_BACKENDS: usize = 4096;

/// The reason why changes to Gateway API records are rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecord {
    #[error("{0} must not be empty")]
    Empty(&'static str),
    #[error(transparent)]
    TooLong(#[from] LimitExceeded),
    #[error("{field} has {count} items, and the limit is {limit}")]
    TooMany { field: &'static str, count: usize, limit: usize },
    #[error("{what} has {bytes} bytes, and the limit is {limit}")]
    TooLarge { what: &'static str, bytes: usize, limit: usize },
    #[error("{field} {name:?} has port 0: use a port from 1 to 65535")]
    ZeroPort { field: &'static str, name: String },
    #[error("this kind needs a {0} record")]
    WrongKind(&'static str),
    /// Adds the record's key to another error.
    #[error("{}: {reason}", .key.escape_debug())]
    At { key: String, reason: Box<InvalidRecord> },
}

/// Checks `changes`, and returns the first error with the key of its record.
pub fn validate(changes: &RecordChanges) -> Result<(), InvalidRecord> {
    check_required("Cluster", &changes.cluster)?;
    for key in &changes.removed {
        check_object_name(["Removed.Name.Namespace", "Removed.Name.Name"], &key.name)?;
    }
    for update in &changes.updated {
        check_object_name(["Key.Name.Namespace", "Key.Name.Name"], &update.key.name)?;
        check_update(update).map_err(|reason| InvalidRecord::At {
            key: update.key.to_string(),
            reason: Box::new(reason),
        })?;
    }
    Ok(())
}

fn check_update(update: &RecordUpdate) -> Result<(), InvalidRecord> {
    use RecordKind::{
        ConfigMap, Gateway, GatewayAccessPolicy, GrpcRoute, HttpRoute, Secret, TcpRoute, TlsRoute,
    };
    check_not_empty("Digest", &update.digest)?;
    check_size("Digest", update.digest.len(), MAX_DIGEST_BYTES)?;
    let bytes = serde_json::to_vec(&update.record).map_or(usize::MAX, |json| json.len());
    check_size("the record", bytes, MAX_RECORD_BYTES)?;
    match (update.key.kind, &*update.record) {
        (Secret, Record::Certificate(record)) => {
            check_not_empty("Certificate", &record.certificate)?;
            check_not_empty("PrivateKey", record.private_key.expose())
        }
        (ConfigMap, Record::CaBundle { pem }) => check_not_empty("PEM", pem),
        (Gateway, Record::Gateway(gateway)) => check_gateway(gateway),
        (HttpRoute | GrpcRoute | TcpRoute | TlsRoute, Record::Route(route)) => check_route(route),
        (GatewayAccessPolicy, Record::Policy(policy)) => {
            policy.authorizer.iter().try_for_each(check_backend)
        }
        (GatewayAccessPolicy, _) => Err(InvalidRecord::WrongKind("Policy")),
        (Secret, _) => Err(InvalidRecord::WrongKind("Certificate")),
        (ConfigMap, _) => Err(InvalidRecord::WrongKind("CaBundle")),
        (Gateway, _) => Err(InvalidRecord::WrongKind("Gateway")),
        (HttpRoute | GrpcRoute | TcpRoute | TlsRoute, _) => Err(InvalidRecord::WrongKind("Route")),
    }
}

fn check_gateway(gateway: &GatewayRecord) -> Result<(), InvalidRecord> {
    check_count("Listeners", gateway.listeners.len(), MAX_LISTENERS)?;
    for listener in &gateway.listeners {
        check_required("Listeners.Name", &listener.name)?;
        check_port("listener", &listener.name, listener.port)?;
        check_name("Hostname", &listener.hostname, MAX_NAME_BYTES)?;
        check_count("Certificates", listener.certificates.len(), MAX_CERTIFICATES_PER_LISTENER)?;
        for secret in &listener.certificates {
            check_object_name(["Certificates.Namespace", "Certificates.Name"], secret)?;
        }
    }
    check_count("ClientValidations", gateway.client_validations.len(), MAX_LISTENERS)?;
    for validation in &gateway.client_validations {
        check_count("Ports", validation.ports.len(), MAX_LISTENERS)?;
        check_count("CaBundles", validation.ca_bundles.len(), MAX_CA_BUNDLES)?;
    }
    Ok(())
}

fn check_route(route: &RouteRecord) -> Result<(), InvalidRecord> {
    check_count("Attachments", route.attachments.len(), MAX_ATTACHMENTS)?;
    for attachment in &route.attachments {
        check_object_name(["Gateway.Namespace", "Gateway.Name"], &attachment.gateway)?;
        check_required("Listener", &attachment.listener)?;
        check_count("Hostnames", attachment.hostnames.len(), MAX_HOSTNAMES_PER_ATTACHMENT)?;
        attachment.hostnames.iter().try_for_each(|host| check_required("Hostnames entry", host))?;
    }
    check_count("Rules", route.rules.len(), MAX_RULES)?;
    for rule in &route.rules {
        check_count("Matches", rule.matches.len(), MAX_ITEMS_PER_RULE)?;
        check_count("Actions.splits", rule.actions.0.splits.len(), MAX_ITEMS_PER_RULE)?;
    }
    check_count("Backends", route.backends.len(), MAX_BACKENDS)?;
    route.backends.iter().try_for_each(check_backend)?;
    check_count("Services", route.services.len(), MAX_ATTACHMENTS)?;
    for parent in &route.services {
        check_object_name(["Services.Namespace", "Services.Name"], &parent.service)?;
        check_port("parent", &parent.service.name, parent.port)?;
    }
    check_size("the route in a sidecar", route.bytes_in_sidecar(), MAX_NAMESPACE_ROUTE_BYTES)?;
    // A small record can expand to gigabytes, because each host and match gets a copy of the rules.
    let gateways: BTreeSet<_> = route.attachments.iter().map(|it| &it.gateway).collect();
    check_count("the list of gateways", gateways.len(), MAX_GATEWAYS_PER_ROUTE)?;
    gateways.into_iter().try_for_each(|gateway| {
        check_size("the expanded route", route.bytes_on(gateway), MAX_GATEWAY_BYTES)
    })
}

fn check_backend(backend: &BackendReference) -> Result<(), InvalidRecord> {
    check_object_name(["Service.Namespace", "Service.Name"], &backend.service)?;
    let bundles = backend.tls.as_ref().map_or(0, |tls| tls.ca_bundles.len());
    check_count("CaBundles", bundles, MAX_CA_BUNDLES)?;
    check_port("backend", &backend.service.name, backend.port)
}

fn check_object_name(fields: [&'static str; 2], name: &ObjectName) -> Result<(), InvalidRecord> {
    check_required(fields[0], &name.namespace)?;
    check_required(fields[1], &name.name)
}

fn check_required(field: &'static str, name: &str) -> Result<(), InvalidRecord> {
    check_not_empty(field, name)?;
    Ok(check_name(field, name, MAX_NAME_BYTES)?)
}

fn check_not_empty(field: &'static str, text: &str) -> Result<(), InvalidRecord> {
    if text.is_empty() { Err(InvalidRecord::Empty(field)) } else { Ok(()) }
}

fn check_port(field: &'static str, name: &str, port: u16) -> Result<(), InvalidRecord> {
    if port == 0 { Err(InvalidRecord::ZeroPort { field, name: name.to_owned() }) } else { Ok(()) }
}

fn check_count(field: &'static str, count: usize, limit: usize) -> Result<(), InvalidRecord> {
    if count > limit { Err(InvalidRecord::TooMany { field, count, limit }) } else { Ok(()) }
}

fn check_size(what: &'static str, bytes: usize, limit: usize) -> Result<(), InvalidRecord> {
    if bytes > limit { Err(InvalidRecord::TooLarge { what, bytes, limit }) } else { Ok(()) }
}
