//! Compiles the discovery chains and endpoints of a gateway's backends.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use lictor_api::types::{
    catalog::NodeService,
    config_entry::{IngressDefaults, ServiceDefaults},
    kubernetes::PortProtocol,
};
use lictor_core::state::{ConfigEntries, State, WatchSet};

use super::service_backends::ServiceBackendCompiler;
use crate::{
    chain::{self, is_http},
    gateway::{Backend, Guards},
    proxy::{
        config::{ClusterLimits, Entrance, ResolvedUpstream, Upstream, Upstreams},
        outbound::UpstreamCompiler,
        settings::OpaqueConfig,
        upstream_chain::ChainOptions,
        upstream_settings::{UpstreamSettings, outlier_detection},
        view::MeshView,
    },
};

pub(in crate::proxy) fn compile(
    state: &State,
    topics: &mut WatchSet,
    view: &MeshView,
    registered: &NodeService,
    default_allow: bool,
    backends: &BTreeMap<String, Backend>,
    guards: &Guards,
) -> Upstreams {
    let entries = &state.config_entries;
    let mut compiler = UpstreamCompiler::new(view);
    let mut services = ServiceBackendCompiler::new(state, view, registered, default_allow);
    let defaults = entries.find::<ServiceDefaults>(&registered.service);
    let connect_timeout = OpaqueConfig(&registered.proxy.config).milliseconds("connect_timeout_ms");
    let connect_timeout = connect_timeout.filter(|timeout| *timeout > Duration::ZERO);
    let refused = guards.refused_targets(state, topics);
    let mut compiled = Upstreams::new();
    for (id, Backend { service, protocol, limits, rejection, kubernetes }) in backends {
        let mut settings = UpstreamSettings::read(service, None, defaults);
        settings.connect_timeout = connect_timeout.or(settings.connect_timeout);
        override_limits(&mut settings.limits, limits);
        let wanted = kubernetes.as_ref().map_or((*protocol).into(), |backend| backend.protocol);
        let protocol = protocol_override(entries, service, &settings, wanted);
        let options = ChainOptions { protocol, ..view.chain_options(&settings) };
        let refused = refused.get(&service.to_ascii_lowercase());
        let resolved = match (rejection, kubernetes) {
            (Some(reason), _) => Err(reason.clone()),
            (None, Some(it)) => {
                services.resolve(topics, it, service, options, refused).map(Arc::new)
            }
            (None, None) => compiler.resolve_service(topics, service, None, options).map(|whole| {
                refused.map_or(whole, |it| {
                    view.resolve_without(&view.chain(service, options), it).into()
                })
            }),
        };
        let upstream = Upstream {
            entrance: Entrance::Gateway,
            service: service.clone(),
            settings: settings.for_clusters(view.datacenter.clone()),
            resolved: resolved.unwrap_or_else(|reason| ResolvedUpstream::rejected(reason).into()),
        };
        compiled.insert(id.clone(), upstream);
    }
    compiled
}

/// Returns the protocol override for the chain of `service`. For HTTP, it is empty if the service
/// already has an HTTP protocol, so that the targets of its chain keep their own protocols.
fn protocol_override<'a>(
    entries: &ConfigEntries,
    service: &str,
    settings: &'a UpstreamSettings,
    wanted: PortProtocol,
) -> &'a str {
    match settings.protocol() {
        _ if wanted != PortProtocol::Http => wanted.as_str(),
        configured if is_http(configured) => configured,
        _ if is_http(&chain::protocol(entries, service)) => "",
        _ => "http",
    }
}

/// The limits of an `ingress-gateway` entry take precedence over the gateway's `UpstreamConfig`.
fn override_limits(limits: &mut ClusterLimits, of_entry: &IngressDefaults) {
    for (limit, value) in [
        (&mut limits.max_connections, of_entry.max_connections),
        (&mut limits.max_concurrent_requests, of_entry.max_concurrent_requests),
        (&mut limits.max_pending_requests, of_entry.max_pending_requests),
    ] {
        if value != 0 {
            *limit = Some(value);
        }
    }
    if let Some(health) = &of_entry.passive_health_check {
        limits.outlier_detection = Some(outlier_detection(health));
    }
}
