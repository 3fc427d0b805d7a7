//! The cluster state from which gateways are computed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use lictor_api::types::{
    attached_route::OverriddenEntry,
    gateway_api::{ObjectName, Record, RecordKey, TLS_LEVEL},
    kubernetes::PortProtocol,
    route_memory::OpenRouteLimit,
};
use lictor_operator_base::{
    contract::GATEWAY_OWNER, pod::tcp_service_ports, protocols::declared_protocol,
};

use crate::{
    objects::{BackendTlsPolicy, Gateway, GatewayClass, ListenerSet, ReferenceGrant},
    policy::Policy,
    problem::Problem,
    route::Route,
    workload::WorkloadState,
};

/// Objects by namespace and name. The namespace is empty for cluster-scoped objects.
pub type ObjectMap<V> = BTreeMap<(String, String), V>;

/// The records of Secrets or ConfigMaps. An error is the reason why the contents are invalid.
pub type Documents = ObjectMap<Result<Arc<Record>, String>>;

#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The objects of all controllers.
    pub classes: &'a ObjectMap<GatewayClass>,
    /// The classes that the operator creates. Their Gateways keep working while they are absent.
    pub default_classes: &'a [String],
    pub gateways: &'a ObjectMap<Gateway>,
    pub listener_sets: &'a ObjectMap<ListenerSet>,
    pub http_routes: &'a ObjectMap<Route>,
    pub grpc_routes: &'a ObjectMap<Route>,
    pub tcp_routes: &'a ObjectMap<Route>,
    pub tls_routes: &'a ObjectMap<Route>,
    pub grants: &'a ObjectMap<ReferenceGrant>,
    pub tls_policies: &'a ObjectMap<BackendTlsPolicy>,
    pub access_policies: &'a ObjectMap<Policy>,
    /// The lowercase names of the servers' JWT providers, if they are known.
    pub jwt_providers: Option<&'a BTreeSet<String>>,
    pub services: &'a ObjectMap<BackendService>,
    pub namespace_labels: &'a ObjectMap<BTreeMap<String, String>>,
    /// The results of [`read_certificate`](super::read_certificate) for
    /// [`Outputs::secrets`](super::Outputs::secrets). A Secret that is absent here does not exist,
    /// or does not have the type `kubernetes.io/tls`.
    pub certificates: &'a Documents,
    /// The results of [`read_ca_bundle`](super::read_ca_bundle) for those
    /// [`Outputs::config_maps`](super::Outputs::config_maps) that exist.
    pub ca_bundles: &'a Documents,
    /// By Gateway. A new Gateway has no state yet.
    pub workloads: &'a ObjectMap<WorkloadState>,
    /// The reason why the servers cannot store records. No Gateway is programmed then.
    pub server_problem: Option<&'a str>,
    /// The servers' feature level.
    pub feature_level: u32,
    /// The ports that a gateway's pod needs for itself.
    pub reserved_ports: &'a [u16],
    /// `None` if routes cannot attach to Services.
    pub service_conflicts: Option<&'a ServiceConflicts>,
}

impl<'a> Inputs<'a> {
    pub(super) fn labels_of(self, namespace: &str) -> Option<&'a BTreeMap<String, String>> {
        self.namespace_labels.get(&(String::new(), namespace.to_owned()))
    }

    /// Fails if the servers cannot store `feature`, which is a noun in the plural.
    pub(super) fn check_tls_level(self, feature: &str) -> Result<(), Problem> {
        if self.feature_level >= TLS_LEVEL {
            return Ok(());
        }
        Err(Problem::new(
            "Pending",
            format!("{feature} need newer lictor servers: upgrade all of them"),
        ))
    }
}

/// By route and parent Service.
pub type ServiceConflicts = BTreeMap<(RecordKey, ObjectName), RouteConflicts>;

/// The settings and callers that compete with a route on a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteConflicts {
    pub overridden_entries: Vec<OverriddenEntry>,
    /// The services and workloads with an explicit upstream for one of the Service's mesh services.
    pub upstream_callers: BTreeSet<String>,
    /// The workloads whose sidecars are too old for attached routes.
    pub old_sidecars: Arc<BTreeSet<String>>,
    pub exceeded_limit: Option<OpenRouteLimit>,
}

/// The parts of a Service that routes depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackendService {
    pub(super) is_external_name: bool,
    pub(super) is_headless: bool,
    /// The Gateway for which the operator has created the Service.
    pub(super) gateway: Option<String>,
    /// Only the TCP ports.
    pub(super) ports: Vec<BackendPort>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackendPort {
    pub(super) number: u16,
    pub(super) name: String,
    pub(super) declared: Option<PortProtocol>,
}

impl BackendService {
    pub fn of(service: Service) -> Self {
        let service_type = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
        let ports = tcp_service_ports(&service).filter_map(|port| {
            Some(BackendPort {
                number: u16::try_from(port.port).ok()?,
                name: port.name.clone().unwrap_or_default(),
                declared: declared_protocol(port),
            })
        });
        let cluster_ip = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
        let gateway = service.annotations().get(GATEWAY_OWNER).cloned();
        Self {
            gateway,
            is_external_name: service_type == Some("ExternalName"),
            is_headless: cluster_ip == Some("None"),
            ports: ports.collect(),
        }
    }
}
