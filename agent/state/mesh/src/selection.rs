//! Finds the names, settings and protocols that the selecting Kubernetes Services give a pod.
//!
//! See docs/development/internals/selection.md.

use std::{borrow::Cow, collections::BTreeSet};

use lictor_api::{
    contract::META_POD_UID,
    types::{
        catalog::NodeService,
        claim::MACHINES,
        config_entry::ServiceDefaults,
        kubernetes::{PodSettings, PortProtocol, PortProtocols, ServiceRoute, is_identity_only},
    },
};
use lictor_core::state::{ConfigEntries, State};

use crate::{
    chain,
    routing::{has_chain, service_key},
};

/// Number of a service's pods among which [`typical_pod`] chooses.
const MAX_EXAMINED_PODS: usize = 256;

/// Returns the proxy of the pod that stands for all pods of `service`. During a release, a pod that
/// gets calls is preferred.
pub(crate) fn typical_pod<'a>(state: &'a State, service: &str) -> Option<&'a NodeService> {
    let pods = || {
        let instances = state.catalog.connect_instances(service).take(MAX_EXAMINED_PODS);
        let proxies = instances.map(|instance| &**instance.service);
        proxies.take_while(|proxy| proxy.meta.contains_key(META_POD_UID))
    };
    pods()
        .find(|proxy| !is_identity_only(proxy))
        .or_else(|| pods().find(|proxy| PodSettings::of_selected(proxy).is_some()))
        .or_else(|| pods().next())
}

/// Returns the names whose intentions govern `port` of a pod, starting with its own. Returns `None`
/// if no Service with another name selects the pod.
fn governing_names(proxy: &NodeService, port: u16) -> Option<Vec<String>> {
    let pod = PodSettings::of_selected(proxy)?;
    let names = proxy.endpoint_identity().into_iter().chain(pod.services_at(port));
    Some(names.map(str::to_owned).collect())
}

/// Returns the [`governing_names`] for the calls to `service`.
pub(crate) fn names_behind(state: &State, service: &str) -> Option<Vec<String>> {
    if let Some(proxy) = typical_pod(state, service) {
        return governing_names(proxy, proxy.proxy.local_service_port);
    }
    routes_named(state, service).find_map(|route| {
        let mut proxies = route.endpoints().flat_map(|endpoint| &endpoint.proxies);
        let selected = proxies.find(|proxy| proxy.selected_by.contains(&route.own_service))?;
        let mut pods = state.catalog.connect_instances(&selected.service);
        let pod = pods.find(|pod| pod.service.address.parse() == Ok(selected.address))?;
        let settings = PodSettings::of_selected(pod.service)?;
        governing_names(pod.service, *settings.selected_by.get(&route.own_service)?.first()?)
    })
}

/// Returns the names of the pods that the Service `service` selects, except its own.
pub(crate) fn pod_services(state: &State, service: &str) -> Vec<String> {
    let names = routes_named(state, service).flat_map(ServiceRoute::mesh_services);
    let others = BTreeSet::from_iter(names.filter(|name| !name.eq_ignore_ascii_case(service)));
    others.into_iter().collect()
}

/// Returns the routes of the Services named `service` whose pods have other names. Such a Service
/// has no registrations unless it leads to their default port.
pub(crate) fn routes_named<'a>(
    state: &'a State,
    service: &'a str,
) -> impl Iterator<Item = &'a ServiceRoute> {
    let keys = state.service_routes.leading_to(&service_key(service));
    let routes = keys.filter_map(|key| state.service_routes.get(key)).map(|stored| &stored.route);
    routes.filter(move |route| route.own_service.eq_ignore_ascii_case(service))
}

/// Returns the service whose `service-defaults` entry configures the inbound side of a sidecar.
pub(crate) fn settings_service<'a>(
    entries: &ConfigEntries,
    proxy: &'a NodeService,
) -> Cow<'a, str> {
    let mut names = governing_names(proxy, proxy.proxy.local_service_port).into_iter().flatten();
    let configured = names.find(|name| entries.find::<ServiceDefaults>(name).is_some());
    configured.map_or_else(|| proxy.endpoint_identity().unwrap_or_default().into(), Cow::Owned)
}

/// Returns whether `service` has defaults or routing entries of its own.
pub(crate) fn is_configured(entries: &ConfigEntries, service: &str) -> bool {
    entries.find::<ServiceDefaults>(service).is_some() || has_chain(entries, service)
}

/// Returns the protocol in the `service-defaults` entry of `service`, which overrides `appProtocol`.
pub(crate) fn written_protocol(entries: &ConfigEntries, service: &str) -> Option<PortProtocol> {
    let written = &entries.find::<ServiceDefaults>(service)?.protocol;
    match written.to_ascii_lowercase().as_str() {
        "" => None,
        "http" => Some(PortProtocol::Http),
        "http2" => Some(PortProtocol::Http2),
        "grpc" => Some(PortProtocol::Grpc),
        _ => Some(PortProtocol::Tcp),
    }
}

/// Returns whether the `service-defaults` entry of `service` turns `appProtocol` off.
pub(crate) fn insists_on_tcp(entries: &ConfigEntries, service: &str) -> bool {
    written_protocol(entries, service) == Some(PortProtocol::Tcp)
}

/// Returns the protocols of a pod's ports. The default port of an HTTP service may be missing.
pub(crate) fn port_protocols(entries: &ConfigEntries, proxy: &NodeService) -> PortProtocols {
    let mut protocols = PortProtocols::of(proxy);
    let service = settings_service(entries, proxy);
    let is_http = chain::is_http(&chain::protocol(entries, &service));
    if insists_on_tcp(entries, &service) {
        protocols.0.clear();
    }
    let selected_by = PodSettings::of_selected(proxy).map(|pod| pod.selected_by);
    for (name, ports) in selected_by.into_iter().flatten() {
        let Some(written) = written_protocol(entries, &name) else { continue };
        for port in ports {
            match written {
                _ if is_http && port == proxy.proxy.local_service_port => {}
                PortProtocol::Tcp => _ = protocols.0.insert(port, written),
                _ => _ = protocols.0.entry(port).or_insert(written),
            }
        }
    }
    protocols
}

pub(crate) fn has_http_port(protocols: &PortProtocols) -> bool {
    protocols.0.values().any(|protocol| *protocol != PortProtocol::Tcp)
}

/// Returns whether the sidecars of `service` see requests on some port, because of its protocol or
/// of an `appProtocol`.
pub fn has_requests(state: &State, service: &str) -> bool {
    let entries = &state.config_entries;
    let is_http = |name: &str| chain::is_http(&chain::protocol(entries, name));
    let in_pod = |proxy: &NodeService| {
        is_http(&settings_service(entries, proxy)) || has_http_port(&port_protocols(entries, proxy))
    };
    let in_route = || {
        routes_named(state, service)
            .flat_map(|route| &route.ports)
            .any(|port| port.protocol.is_some())
    };
    is_http(service)
        || !insists_on_tcp(entries, service)
            && (typical_pod(state, service).is_some_and(in_pod) || in_route())
}

/// Returns whether `service` belongs to Kubernetes and has no pods, so that its `appProtocol` is
/// unknown. Its L7 intentions must be in place before the first pod starts.
pub fn may_declare_http(state: &State, service: &str) -> bool {
    state.claims.owner(service).is_some_and(|owner| owner != MACHINES)
        && state.catalog.connect_instances(service).next().is_none()
        && !insists_on_tcp(&state.config_entries, service)
}
