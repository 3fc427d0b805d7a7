//! Computes the desired catalog state of an injected pod or a gateway pod. Performs no I/O.
//!
//! IDs, metadata keys, node names and check fields match Consul on Kubernetes, so that its tools
//! work. Only `managed-by` and `k8s-cluster` are specific to lictor. Each service of a pod has one
//! instance and one proxy, each with a readiness check. An identity-only pod has only the proxy
//! ([`Role`]). Services with other names add aliases ([`selection`]). A gateway pod has only an
//! instance ([`gateway`], [`chart_gateway`]). Finished pods and pods without an IP address are not
//! registered.
//!
//! INVARIANT: an invalid edit of a running pod never takes it out of service. The pod keeps its
//! registration for as long as it may use the name.

mod chart_gateway;
mod gateway;
mod selection;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service};
use kube::{Resource as _, ResourceExt as _};
use lictor_api::{
    NodeName,
    contract::{
        ANNOTATION_PORTS, ANNOTATION_SERVICE, ANNOTATION_SERVICES, ANNOTATION_UPSTREAMS,
        META_K8S_CLUSTER, META_K8S_NAMESPACE, META_K8S_SERVICE_NAME, META_MANAGED_BY,
        META_POD_IDENTITY, META_POD_NAME, META_POD_UID, OPERATOR, POD_PROXY_PORT, REDIRECTED_PORT,
        SIDECAR_PROXY_SUFFIX,
    },
    names::fold,
    namespace,
    types::{
        catalog::{ConnectProxyConfig, Locality, Node, NodeService, ServiceKind, ServicePort},
        health::CheckStatus,
        kubernetes::{EndpointProxy, POD_SETTINGS_KEY, PORT_PROTOCOLS_KEY, PodSettings},
    },
    upstream::{self, Upstream},
};
use lictor_injection::validate::validate;
use lictor_operator_base::{
    annotations,
    claims::{self, Name, Naming, Owners},
    contract::{
        POD_NAME_VARIABLE, PROXY_CONFIG, SERVICE_META, SERVICE_PORT, SERVICE_TAGS,
        VIRTUAL_NODE_SUFFIX, WAN_ADDRESS_TAG,
    },
    identity::{PodIdentity, Role},
    pod,
    protocols::{self, ServiceProtocols},
};

pub use self::selection::Transitions;
use self::{chart_gateway::ChartGateway, selection::OtherServices, settings::pod_settings};
use crate::catalog::plan::{
    DesiredInstances, Instance, identity_only_check, readiness, virtual_node,
};

/// Maximum JSON size of a pod's catalog records, which is half of the servers' request size limit.
/// Every server stores these records, and the tags and metadata are repeated in each instance and
/// proxy.
const MAX_POD_RECORD_BYTES: usize = 256 * 1024;

/// A warning about an object, published as an Event.
#[derive(Debug, Clone, PartialEq)]
pub struct Notice {
    pub about: ObjectReference,
    /// Reason of the Event.
    pub reason: &'static str,
    /// Text of the Event.
    pub note: String,
}

impl Notice {
    fn about_pod(pod: &Pod, reason: &'static str, note: String) -> Self {
        Self { about: pod.object_ref(&()), reason, note }
    }
}

/// Inputs to registration other than the pod itself.
#[derive(Debug, Clone, Copy)]
pub struct PodContext<'a> {
    /// The Services that can affect the pod: at least those that select it, and those named in
    /// [`claims::related_service_names`].
    pub services: &'a [&'a Service],
    /// The pod's sidecar proxies that are currently registered in the catalog.
    pub registered_proxies: &'a [&'a EndpointProxy],
    /// Whether the namespace is terminating. Its objects are then deleted in any order.
    pub is_terminating: bool,
    /// Region and zone of the pod's node.
    pub locality: Option<&'a Locality>,
    /// Zone of the pod's node, or empty. Unlike `locality`, it does not require a region.
    pub zone: &'a str,
    /// Catalog node names that another cluster or an agent already uses.
    pub foreign_nodes: &'a BTreeSet<NodeName>,
    /// Whether another pod already has this pod's default instance ID.
    pub has_id_conflict: bool,
    /// This cluster's name.
    pub cluster: &'a str,
    /// The namespace of the Helm release.
    pub release_namespace: &'a str,
    /// Whether the Gateway API is on.
    pub has_gateway_api: bool,
    /// The naming of the pod's namespace.
    pub naming: Naming,
    /// Whether the servers support routes. Older servers issue no certificate to a proxy without an
    /// instance.
    pub supports_routes: bool,
    /// Whether the servers know aliases, and the rules of selecting Services.
    pub supports_selection: bool,
    pub transitions: Transitions<'a>,
    /// `None` until the config entries have been read.
    pub protocols: Option<&'a ServiceProtocols>,
}

/// The desired catalog state of a pod, and the Events to publish about it.
#[derive(Debug, Default)]
pub struct DesiredState {
    pub wanted: DesiredInstances,
    /// The catalog node on which the pod's instances are registered.
    pub node: Option<Node>,
    /// The services to register the pod under. Empty if the registration does not change.
    pub services: Vec<String>,
    /// Whether the pod has its name only because it is already registered.
    pub has_kept_name: bool,
    pub notices: Vec<Notice>,
}

/// Returns whether the pod is a gateway that asks for none of the chart's kinds.
pub fn is_api_gateway(pod: &Pod) -> bool {
    pod::is_gateway(pod) && !chart_gateway::is_requested(pod)
}

/// Computes the desired catalog state of a pod.
///
/// `registered` is the service that the pod is currently registered under (the last one, for a
/// multi-service pod). If the pod may use a service name that has no owner yet, the pod's namespace
/// is added to `owners` as the owner of that name.
pub fn desired_state(
    pod: &Pod,
    registered: Option<&str>,
    context: PodContext<'_>,
    owners: &mut Owners,
) -> DesiredState {
    let mut desired = DesiredState::default();
    let Some(place) = Placement::of(pod, context) else { return desired };
    let namespace = pod.namespace().unwrap_or_default();
    let held_name =
        registered.filter(|service| claims::owner(owners, service) == Some(&*namespace));
    let has_gateway_kind = pod::is_gateway(pod) && chart_gateway::is_requested(pod);
    let is_chart_gateway =
        has_gateway_kind && chart_gateway::is_allowed(pod, context.release_namespace);
    if pod.metadata.deletion_timestamp.is_some() || context.is_terminating {
        // The Service may be deleted before the pod, so keep the existing registration. A chart's
        // gateway may lose its WAN address with the Service.
        if held_name.is_some() {
            let status = if is_chart_gateway { CheckStatus::Critical } else { place.status };
            desired.wanted = DesiredInstances::Same(status);
        }
        return desired;
    }
    if is_chart_gateway {
        return chart_gateway_state(pod, held_name, place, context, owners);
    }
    if !pod::is_gateway(pod) {
        return sidecar_state(pod, registered, held_name, place, context, owners);
    }
    if context.has_gateway_api {
        desired = api_gateway_state(pod, held_name, place, context, owners);
    }
    if has_gateway_kind {
        let note = chart_gateway::not_allowed_message(context.release_namespace);
        desired.notices.push(Notice::about_pod(pod, "GatewayNotAllowed", note));
    }
    desired
}

/// Computes the desired catalog state of a running injected pod. `held_name` is `registered` if the
/// pod's namespace still owns that name.
fn sidecar_state(
    pod: &Pod,
    registered: Option<&str>,
    held_name: Option<&str>,
    place: Placement,
    context: PodContext<'_>,
    owners: &mut Owners,
) -> DesiredState {
    let (mut desired, namespace) = (DesiredState::default(), pod.namespace().unwrap_or_default());
    let identity = PodIdentity::resolve(
        pod,
        held_name,
        context.registered_proxies,
        context.services,
        context.naming,
        owners,
    );
    desired.has_kept_name = identity.has_kept_name(owners);
    let names = &identity.names;
    let mut notice = |reason, note| desired.notices.push(Notice::about_pod(pod, reason, note));
    pod_warnings(pod, &identity, owners).for_each(|(reason, note)| notice(reason, note));
    let others = OtherServices::find(pod, names, &identity.selecting, context, owners);
    let with_lingering = [context.services, context.transitions.lingering].concat();
    let mut instances = Vec::new();
    for (at, (name, public_port)) in names.iter().zip(POD_PROXY_PORT..).enumerate() {
        if !name.ambiguous.is_empty() {
            notice("AmbiguousService", ambiguous_service_message(name));
        }
        let role = match identity.role_for_name(name, owners) {
            Ok(role) => role,
            Err(refusal) => {
                notice("ServiceNameTaken", refusal.to_string());
                continue;
            }
        };
        let has_annotated_ports =
            names.len() > 1 || annotations::get(pod.annotations(), SERVICE_PORT).is_some();
        let (role, ports) = match ports(pod, names, at, &identity.naming_services, context) {
            Some(ports) if has_annotated_ports || identity.is_called(name, role) => (role, ports),
            Some(_) => (Role::IdentityOnly, identity_only_port(&others, context)),
            None if has_annotated_ports => {
                notice("NoPort", missing_port_message(name));
                continue;
            }
            // Kubernetes sends no traffic to a pod that lacks the Service's named target port.
            // Jobs and workers often share the application's labels, and need no warning.
            None => {
                if !pod::belongs_to_job(pod) && pod::ports(pod).next().is_some() {
                    notice("NoPort", missing_port_message(name));
                }
                (Role::IdentityOnly, identity_only_port(&others, context))
            }
        };
        if !has_annotated_ports && role == Role::Instance {
            let warning = ambiguous_port_warning(pod, name, &identity.selecting, context);
            warning.into_iter().for_each(|it| notice("AmbiguousPort", it));
        }
        owners.entry(fold(&name.service).into_owned()).or_insert_with(|| namespace.clone());
        let settings = pod_settings(pod, &with_lingering, context.zone, at, names.len());
        let service = PodService { name, role, ports, public_port, settings, others: &others };
        let context = PodContext { services: &with_lingering, ..context };
        instances.extend(place.instances(pod, service, context));
        desired.services.push(name.service.clone());
    }
    let bytes = json_size(&instances);
    if bytes > MAX_POD_RECORD_BYTES {
        notice("InvalidAnnotation", size_limit_message(bytes));
        desired.services.clear();
        instances.clear();
    }
    if desired.services.len() < names.len()
        && let Some(role) =
            registered.and_then(|name| identity.role_in_existing_registration(name, owners))
    {
        desired.services.clear();
        desired.wanted = DesiredInstances::Same(role.check_status(place.status));
    } else if !instances.is_empty() {
        desired.wanted = DesiredInstances::Instances(instances);
        desired.node = Some(place.into_node(context.cluster));
    }
    desired
}

/// Computes the desired catalog state of a Gateway's running pod. Annotations have no effect on it.
fn api_gateway_state(
    pod: &Pod,
    held_name: Option<&str>,
    place: Placement,
    context: PodContext<'_>,
    owners: &mut Owners,
) -> DesiredState {
    match gateway::service_name(pod, held_name, owners, context.naming) {
        Ok(name) => {
            let port = gateway::lowest_port(pod, context.services);
            let instance =
                place.gateway_instance(pod, ServiceKind::ApiGateway, &name, port, context);
            gateway_state(pod, instance, place, context, owners)
        }
        Err(note) => {
            let notices = vec![Notice::about_pod(pod, "ServiceNameTaken", note)];
            DesiredState { notices, ..DesiredState::default() }
        }
    }
}

/// Computes the desired catalog state of a running terminating, ingress or mesh gateway pod. Its
/// name never gets a namespace suffix, because it must match the name of its config entry.
fn chart_gateway_state(
    pod: &Pod,
    held_name: Option<&str>,
    place: Placement,
    context: PodContext<'_>,
    owners: &mut Owners,
) -> DesiredState {
    let unchanged = |reason, note| DesiredState {
        wanted: held_name
            .map_or(DesiredInstances::Nothing, |_| DesiredInstances::Same(place.status)),
        notices: vec![Notice::about_pod(pod, reason, note)],
        ..DesiredState::default()
    };
    let ChartGateway { kind, name, port, wan } = match ChartGateway::of(pod, context.services) {
        Ok(gateway) => gateway,
        Err(error) => return unchanged("InvalidAnnotation", error.to_string()),
    };
    if let Err(error) = claims::check_available(&name, context.release_namespace, owners) {
        let note = format!("{error}; you can also rename the gateway in the chart's values");
        return unchanged("ServiceNameTaken", note);
    }
    let mut instance = place.gateway_instance(pod, kind, &name, port, context);
    let mut notices = Vec::new();
    match wan {
        Ok(wan) => {
            let tagged = wan.map(|address| (WAN_ADDRESS_TAG.to_owned(), address));
            instance.service.tagged_addresses.extend(tagged);
        }
        // Without a WAN address, other datacenters would connect to the pod's own address.
        Err(problem) => {
            let note = format!(
                "the gateway is unhealthy until it has a WAN address, because {problem}; if this \
                 persists, change the gateway's service.type in the chart's values"
            );
            instance.check.status = CheckStatus::Critical;
            instance.check.output.clone_from(&note);
            notices.push(Notice::about_pod(pod, "NoWANAddress", note));
        }
    }
    DesiredState { notices, ..gateway_state(pod, instance, place, context, owners) }
}

/// Returns the state in which a gateway pod has only `instance`, and claims the instance's name.
fn gateway_state(
    pod: &Pod,
    instance: Instance,
    place: Placement,
    context: PodContext<'_>,
    owners: &mut Owners,
) -> DesiredState {
    let name = instance.service.service.to_string();
    owners.entry(fold(&name).into_owned()).or_insert_with(|| pod.namespace().unwrap_or_default());
    DesiredState {
        wanted: DesiredInstances::Instances(vec![instance]),
        node: Some(place.into_node(context.cluster)),
        services: vec![name],
        has_kept_name: false,
        notices: Vec::new(),
    }
}

/// Returns the reason and the text of each warning that does not affect the registration.
fn pod_warnings(
    pod: &Pod,
    identity: &PodIdentity<'_>,
    owners: &Owners,
) -> impl Iterator<Item = (&'static str, String)> {
    annotation_edit_warnings(pod)
        .map(|note| ("InvalidAnnotation", note))
        .chain(unknown_namespace_warning(pod, owners).map(|note| ("UnknownNamespace", note)))
        .chain(identity.rename_warning(owners).map(|note| ("ServiceNameChanges", note)))
        .chain(stand_in_warning(identity).map(|note| ("ServiceNameTaken", note)))
}

fn stand_in_warning(identity: &PodIdentity<'_>) -> Option<String> {
    let (refusal, name) = (identity.refusal.as_ref()?, identity.names.first()?);
    Some(format!("{refusal}; meanwhile this pod has the name {:?}", name.service))
}

/// Returns warnings about annotations that were edited after the pod was created. The webhook
/// rejects invalid annotations, so only a later edit can introduce one. The sidecar keeps using the
/// last valid value.
fn annotation_edit_warnings(pod: &Pod) -> impl Iterator<Item = String> + use<> {
    let invalid = validate(pod, true).err().map(|refusal| refusal.to_string());
    invalid.into_iter().chain(service_list_edit_warning(pod))
}

/// Returns a warning if the `connect-service` annotation was edited, and its old or new value lists
/// several services. Such an edit has no effect, because the sidecar keeps the list that the pod
/// was created with.
fn service_list_edit_warning(pod: &Pod) -> Option<String> {
    let list = |name| annotations::list(pod.annotations(), name);
    let (now, before) = (list(ANNOTATION_SERVICE), list(ANNOTATION_SERVICES));
    let is_edited = now != before && now.len().max(before.len()) > 1;
    is_edited.then(|| format!("{ANNOTATION_SERVICE}: {:?} applies only to new pods", now.join(",")))
}

/// Returns a warning if an upstream names a namespace that owns nothing, which suggests a typo.
fn unknown_namespace_warning(pod: &Pod, owners: &Owners) -> Option<String> {
    let annotation = |name| annotations::get(pod.annotations(), name);
    let ports = annotation(ANNOTATION_PORTS).unwrap_or_default();
    let upstreams = upstream::parse_in_pod(annotation(ANNOTATION_UPSTREAMS)?, ports).ok()?;
    upstreams.iter().find_map(|Upstream { service, .. }| {
        let given = fold(upstream::split_namespace_label(service)?.1);
        let is_known = given == namespace::DEFAULT
            || claims::is_qualified(owners, &given)
            || owners.values().any(|owner| *owner == given);
        (!is_known).then(|| {
            format!(
                "upstream {service}: namespace {given:?} is unknown to the mesh; check its spelling \
                 in the annotation {ANNOTATION_UPSTREAMS}"
            )
        })
    })
}

fn ambiguous_service_message(name: &Name) -> String {
    let services = name.ambiguous.join(", ");
    format!("several Services select this pod ({services}); it is registered as {}", name.service)
}

fn missing_port_message(name: &Name) -> String {
    format!(
        "service {:?} has no port in this pod: declare the containerPort that its Service's \
         targetPort names, or name one in annotation {SERVICE_PORT}",
        name.service
    )
}

fn size_limit_message(bytes: usize) -> String {
    format!(
        "{SERVICE_TAGS}, {SERVICE_META}*, {SERVICE_PORT} and {PROXY_CONFIG} take {bytes} bytes in \
         the catalog, which exceeds the limit of {MAX_POD_RECORD_BYTES}"
    )
}

/// Returns the JSON size of the instances in bytes.
fn json_size(instances: &[Instance]) -> usize {
    let text = |instance: &Instance| serde_json::to_vec(&instance.service);
    instances.iter().map(|instance| text(instance).map_or(0, |text| text.len())).sum()
}

/// Returns the ports of the service at index `place`, or `None` if it needs a port and has none. A
/// client-only pod, such as a Job's, needs no port.
fn ports(
    pod: &Pod,
    names: &[Name],
    place: usize,
    selecting: &[&Service],
    context: PodContext<'_>,
) -> Option<Vec<ServicePort>> {
    if names.len() > 1 {
        return Some(vec![pod::port_at_index(pod, place)?]);
    }
    let registered = registered_default_port(context).first().map(|port| port.port);
    let main_port = |service: &Service| {
        let protocol = context.protocols.map(|protocols| protocols.of(&names[place].service));
        protocols::main_port(pod, service, protocol, registered)
    };
    // A further Service must not move the default port away from the callers of an earlier one.
    let service = naming_service(&names[place], selecting).map(|best| {
        let namespace = pod.namespace().unwrap_or_default();
        let is_own = context.naming.matches_catalog_name(
            &best.name_any(),
            &namespace,
            &names[place].service,
        );
        let others = selecting.iter().copied().filter(|other| !protocols::is_for_monitoring(other));
        let mut candidates = [best].into_iter().chain(others);
        let kept = candidates.find(|service| main_port(service) == registered);
        kept.filter(|_| !is_own && registered.is_some()).unwrap_or(best)
    });
    let ports = match service.filter(|service| pod::tcp_service_ports(service).next().is_some()) {
        // Do not fall back to a container port for an unresolved `targetPort`. Traffic could then
        // bypass a proxy that the Service points to.
        Some(service) => pod::service_ports(pod, main_port(service)),
        None => pod::service_ports(pod, pod::first_container_port(pod)),
    };
    let spec = service.and_then(|service| service.spec.as_ref());
    let is_called = spec.is_some_and(|spec| spec.ports.iter().flatten().next().is_some())
        || annotations::get(pod.annotations(), SERVICE_PORT).is_some();
    (!ports.is_empty() || !is_called).then_some(ports)
}

/// Returns the Service that gives a pod its name.
fn naming_service<'a>(name: &Name, selecting: &[&'a Service]) -> Option<&'a Service> {
    let name = name.kubernetes_service.as_ref()?;
    selecting.iter().find(|service| service.metadata.name.as_ref() == Some(name)).copied()
}

fn ambiguous_port_warning(
    pod: &Pod,
    name: &Name,
    selecting: &[&Service],
    context: PodContext<'_>,
) -> Option<String> {
    let protocol = context.protocols?.of(&name.service);
    protocols::ambiguous_port_warning(pod, naming_service(name, selecting)?, protocol)
}

/// Returns the default port to register for an identity-only pod without a port annotation: the
/// default port that its proxy already has in the catalog, if any.
///
/// The sidecar also tries the default port on 127.0.0.1, so a container port as the default could
/// expose a private listener. A former instance keeps its default port, because callers with stale
/// routes and older sidecars still use it.
fn registered_default_port(context: PodContext<'_>) -> Vec<ServicePort> {
    let proxy = context.registered_proxies.iter().find(|proxy| proxy.port == POD_PROXY_PORT);
    let port = proxy.map(|proxy| proxy.default_port).filter(|port| *port > 0);
    let port = port.map(|port| ServicePort { port, default: true, ..ServicePort::default() });
    port.into_iter().collect()
}

/// Returns the default port of a pod that is no instance of its own service.
fn identity_only_port(others: &OtherServices<'_>, context: PodContext<'_>) -> Vec<ServicePort> {
    let registered = registered_default_port(context);
    match others.default_port(registered.first().map(|port| port.port)) {
        Some(port) => vec![ServicePort { port, default: true, ..ServicePort::default() }],
        None => registered,
    }
}

/// The inputs for registering one of a pod's services and its proxy in the catalog.
struct PodService<'a> {
    name: &'a Name,
    role: Role,
    /// The application's ports.
    ports: Vec<ServicePort>,
    /// The proxy's inbound mTLS port.
    public_port: u16,
    settings: PodSettings,
    others: &'a OtherServices<'a>,
}

/// The node, address and health of a running pod.
struct Placement {
    node: NodeName,
    node_address: String,
    address: String,
    status: CheckStatus,
}

impl Placement {
    /// Returns the pod's placement, or `None` if the pod has finished or has no IP address or node.
    fn of(pod: &Pod, context: PodContext<'_>) -> Option<Self> {
        let status = pod.status.as_ref()?;
        if pod::is_finished(pod) {
            return None;
        }
        let address = status.pod_ip.clone().filter(|address| !address.is_empty())?;
        let kubernetes_node = pod.spec.as_ref()?.node_name.as_deref()?;
        let mut node = NodeName::from(format!("{kubernetes_node}{VIRTUAL_NODE_SUFFIX}"));
        if context.foreign_nodes.contains(&node) {
            let cluster = context.cluster;
            node = NodeName::from(format!("{kubernetes_node}-{cluster}{VIRTUAL_NODE_SUFFIX}"));
        }
        let node_address = status.host_ip.clone().unwrap_or_else(|| address.clone());
        let status = if pod::is_ready(pod) { CheckStatus::Passing } else { CheckStatus::Critical };
        Some(Self { node, node_address, address, status })
    }

    fn into_node(self, cluster: &str) -> Node {
        virtual_node(self.node, self.node_address, cluster)
    }

    fn gateway_instance(
        &self,
        pod: &Pod,
        kind: ServiceKind,
        name: &str,
        port: u16,
        context: PodContext<'_>,
    ) -> Instance {
        let (namespace, pod_name) = (pod.namespace().unwrap_or_default(), pod.name_any());
        let uid = pod.uid().filter(|_| context.has_id_conflict);
        let service = NodeService {
            kind,
            id: instance_id(&pod_name, name, uid.as_deref()).into(),
            service: name.into(),
            address: self.address.clone(),
            port,
            meta: operator_meta(pod, pod::service_account(pod), context.cluster).into(),
            locality: context.locality.cloned().map(Box::new),
            ..NodeService::default()
        };
        let check = readiness((&namespace, &pod_name), &self.node, &service.id, self.status);
        Instance { service, check }
    }

    /// Returns the catalog records for one service of the pod.
    fn instances(
        &self,
        pod: &Pod,
        service: PodService<'_>,
        context: PodContext<'_>,
    ) -> Vec<Instance> {
        let PodService { name, role, ports, public_port, mut settings, others } = service;
        let (namespace, pod_name) = (pod.namespace().unwrap_or_default(), pod.name_any());
        let tags = annotations::get(pod.annotations(), SERVICE_TAGS).unwrap_or_default();
        let port = ports.iter().find(|port| port.default).map_or(0, |port| port.port);
        let uid = pod.uid().filter(|_| context.has_id_conflict);
        let service = NodeService {
            id: instance_id(&pod_name, &name.service, uid.as_deref()).into(),
            service: name.service.as_str().into(),
            tags: annotations::parse_tags(tags, &pod_name),
            address: self.address.clone(),
            port,
            meta: instance_meta(pod, name, &ports, context.cluster),
            ports: if ports.len() > 1 { ports } else { Vec::new() },
            locality: context.locality.cloned().map(Box::new),
            ..NodeService::default()
        };
        let mut proxy = NodeService {
            kind: ServiceKind::ConnectProxy,
            id: format!("{}{SIDECAR_PROXY_SUFFIX}", service.id).into(),
            service: format!("{}{SIDECAR_PROXY_SUFFIX}", service.service).into(),
            port: public_port,
            ports: Vec::new(),
            proxy: ConnectProxyConfig {
                destination_service_name: service.service.to_string(),
                destination_service_id: service.id.to_string(),
                local_service_address: "127.0.0.1".to_owned(),
                local_service_port: port,
                config: pod::proxy_settings(pod),
                ..proxy_mode_config(pod, public_port)
            },
            ..service.clone()
        };
        others.add_to(&mut settings, public_port == POD_PROXY_PORT, port);
        proxy.proxy.config.insert(POD_SETTINGS_KEY.to_owned(), settings.to_value());
        let mut declared = protocols::declared_protocols(pod, context.services);
        declared.0.retain(|port, _| settings.service_ports.binary_search(port).is_ok());
        if !declared.0.is_empty() {
            proxy.proxy.config.insert(PORT_PROTOCOLS_KEY.to_owned(), declared.to_value());
        }
        let instance = |service: NodeService, role: Role| {
            let pod = (namespace.as_str(), pod_name.as_str());
            let check = match role {
                Role::Instance => readiness(pod, &self.node, &service.id, self.status),
                Role::IdentityOnly => identity_only_check(pod, &self.node, &service.id),
            };
            Instance { service, check }
        };
        let aliases = others.aliases(&service, &proxy).into_iter();
        let own = if role == Role::IdentityOnly && context.supports_routes {
            proxy.proxy.destination_service_id.clear();
            vec![proxy]
        } else {
            vec![service, proxy]
        };
        let own = own.into_iter().map(|service| instance(service, role));
        own.chain(aliases.map(|alias| instance(alias, Role::Instance))).collect()
    }
}

/// Returns the ID of a pod's instance. Passing `uid` makes the ID unique.
///
/// COMPAT: the default format is that of Consul on Kubernetes. It can collide: pod `db-0` of
/// service `shop-db` and pod `db-0-shop` of service `db` get the same ID.
fn instance_id(pod: &str, service: &str, uid: Option<&str>) -> String {
    match uid {
        Some(uid) => format!("{pod}-{service}-{uid}"),
        None => format!("{pod}-{service}"),
    }
}

/// Returns the proxy mode and outbound listener port.
///
/// The mode is always set explicitly, so that mesh-wide defaults cannot make the proxy transparent.
/// In a pod without traffic redirection, the application itself may be listening on the outbound
/// listener port. In a multi-service pod, only the first proxy handles outbound traffic.
fn proxy_mode_config(pod: &Pod, public_port: u16) -> ConnectProxyConfig {
    let mut proxy = ConnectProxyConfig::default();
    if pod::is_transparent(pod) && public_port == POD_PROXY_PORT {
        "transparent".clone_into(&mut proxy.mode);
        proxy.transparent_proxy.outbound_listener_port = REDIRECTED_PORT;
    } else {
        "direct".clone_into(&mut proxy.mode);
    }
    proxy
}

fn instance_meta(
    pod: &Pod,
    name: &Name,
    ports: &[ServicePort],
    cluster: &str,
) -> BTreeMap<String, String> {
    let pod_name = pod.name_any();
    let given = annotations::starting_with(pod.annotations(), SERVICE_META);
    let given =
        given.into_iter().filter(|(key, _)| *key != META_POD_IDENTITY).map(|(key, value)| {
            let value = if value == POD_NAME_VARIABLE { &pod_name } else { value };
            (key.to_owned(), value.to_owned())
        });
    let named = ports.iter().filter(|_| ports.len() > 1);
    let named = named.map(|port| (format!("port-{}", port.name), port.port.to_string()));
    let namespace = pod.namespace().unwrap_or_default();
    let short = Naming::Qualified.without_suffix(&name.service, &namespace);
    let kubernetes_service = name.kubernetes_service.as_deref().or(short).unwrap_or(&name.service);
    // Add the operator's metadata keys last, so that annotations cannot override them.
    given.chain(named).chain(operator_meta(pod, kubernetes_service, cluster)).collect()
}

fn operator_meta(pod: &Pod, kubernetes_service: &str, cluster: &str) -> [(String, String); 6] {
    let own = [
        (META_POD_NAME, pod.name_any()),
        (META_POD_UID, pod.uid().unwrap_or_default()),
        (META_K8S_NAMESPACE, pod.namespace().unwrap_or_default()),
        (META_K8S_SERVICE_NAME, kubernetes_service.to_owned()),
        (META_MANAGED_BY, OPERATOR.to_owned()),
        (META_K8S_CLUSTER, cluster.to_owned()),
    ];
    own.map(|(key, value)| (key.to_owned(), value))
}

#[cfg(test)]
mod tests;
