//! Compiles the `builtin/ext-authz` extensions of a proxy.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use lictor_api::{
    mesh::v1::{self, UpstreamRequest},
    types::{
        catalog::Upstream,
        config_entry::{
            EnvoyExtension,
            ext_authz::{EXT_AUTHZ, ExtAuthz, ExtAuthzTarget, failure_mode_allow},
        },
    },
};
use lictor_core::state::ConfigEntries;

use crate::extensions::ext_authz_extensions;

/// The explicit upstreams of a proxy.
#[derive(Debug, Clone, Copy)]
pub(super) struct DeclaredUpstreams<'a> {
    pub(super) registered: &'a [Upstream],
    /// The upstreams from the proxy's flags or annotations.
    pub(super) requested: &'a [UpstreamRequest],
}

/// Returns the authorization services that a proxy for `service` must ask. An extension that the
/// proxy cannot use denies all traffic unless it has `FailureModeAllow`.
pub(super) fn compile(
    entries: &ConfigEntries,
    service: &str,
    is_http: bool,
    upstreams: DeclaredUpstreams<'_>,
) -> Vec<v1::ExternalAuthorization> {
    let compiled = ext_authz_extensions(entries, service).map(|extension| {
        compile_extension(extension, is_http, upstreams).unwrap_or_else(|reason| {
            unavailable(&reason, failure_mode_allow(extension) == Some(true))
        })
    });
    compiled.collect()
}

/// Adapts the services to a proxy that cannot send request bodies. It would otherwise ask without
/// the body, and the service could allow a request that it must deny.
pub(super) fn disable_body_checks(services: &mut [v1::ExternalAuthorization]) {
    for service in services.iter_mut().filter(|service| service.request_body.is_some()) {
        let reason = "the sidecar or its agent does not support WithRequestBody; upgrade both";
        *service = unavailable(reason, service.allow_on_error);
    }
}

fn unavailable(reason: &str, allow_on_error: bool) -> v1::ExternalAuthorization {
    v1::ExternalAuthorization {
        unavailable: format!("the extension {EXT_AUTHZ} cannot be used: {reason}"),
        allow_on_error,
        ..v1::ExternalAuthorization::default()
    }
}

fn compile_extension(
    extension: &EnvoyExtension,
    is_http: bool,
    upstreams: DeclaredUpstreams<'_>,
) -> Result<v1::ExternalAuthorization, String> {
    let ExtAuthz { target, settings } = ExtAuthz::parse(extension)?;
    if !settings.grpc && !is_http {
        return Err("HttpService cannot authorize TCP connections; use GrpcService, or set the \
                    service's protocol to http"
            .to_owned());
    }
    let address = match target {
        ExtAuthzTarget::Address(address) => address,
        ExtAuthzTarget::Service(name) => upstreams.local_address(&name).ok_or_else(|| {
            format!("the proxy has no upstream for {name:?}; add one with a port of its own")
        })?,
    };
    let request_body = settings.request_body.filter(|_| is_http);
    Ok(v1::ExternalAuthorization { address: address.to_string(), request_body, ..settings })
}

impl DeclaredUpstreams<'_> {
    /// Returns the address at which the proxy reaches its own listener for `service`.
    fn local_address(self, service: &str) -> Option<SocketAddr> {
        let requested = self.requested.iter().filter_map(|upstream| {
            let port = u16::try_from(upstream.bind_port).ok()?;
            Some((Some(upstream.service.as_str()), dial_address(&upstream.bind_address, port)?))
        });
        let registered = self.registered.iter().filter(|it| it.local_bind_socket_path.is_empty());
        let registered = registered.filter_map(|upstream| {
            let is_service = upstream.destination_type != "prepared_query";
            let address = dial_address(&upstream.local_bind_address, upstream.local_bind_port)?;
            Some((is_service.then_some(upstream.destination_name.as_str()), address))
        });
        let (matching, others): (Vec<_>, Vec<_>) = requested
            .chain(registered)
            .partition(|(name, _)| name.is_some_and(|name| name.eq_ignore_ascii_case(service)));
        // If two upstreams claim one address, the wrong service could answer the requests.
        let is_exclusive = |address: &SocketAddr| others.iter().all(|(_, other)| other != address);
        matching.into_iter().map(|(_, address)| address).find(is_exclusive)
    }
}

/// Returns the address for connecting to a local listener that is bound to `host` and `port`.
fn dial_address(host: &str, port: u16) -> Option<SocketAddr> {
    let ip = match host {
        "" | "localhost" | "0.0.0.0" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        "::" => IpAddr::V6(Ipv6Addr::LOCALHOST),
        host => host.parse().ok()?,
    };
    (port != 0).then_some(SocketAddr::new(ip, port))
}
