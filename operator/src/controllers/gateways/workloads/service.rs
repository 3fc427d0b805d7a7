//! The settings of a Gateway's Service. Performs no I/O.
//!
//! INVARIANT: `spec.addresses` never becomes `externalIPs`. With those, the owner of a Gateway could
//! intercept the cluster's traffic to any address.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use k8s_openapi::{
    api::core::v1::{Service, ServicePort, ServiceSpec},
    apimachinery::pkg::util::intstr::IntOrString,
};
use lictor_api::network::Network;
use lictor_gateway_api::WorkloadSpec;
use lictor_operator_base::{
    annotations::{self, InvalidValue, Pairs, parse},
    config::{GatewayApi, ServiceType},
    contract::{
        GATEWAY_LOAD_BALANCER_CLASS, GATEWAY_NODE_PORTS, GATEWAY_SERVICE_TYPE,
        GATEWAY_SOURCE_RANGES, GATEWAY_TRAFFIC_POLICY,
    },
};

use super::state::addresses;

const LOAD_BALANCER: &str = "LoadBalancer";
const NODE_PORT: &str = "NodePort";
const CLUSTER_IP: &str = "ClusterIP";

#[derive(Debug)]
pub(super) struct ServiceSettings {
    spec: ServiceSpec,
    addresses: Vec<Option<IpAddr>>,
    /// The chart's class applies only to new load balancers.
    annotated_class: Option<String>,
    /// The first invalid annotation. The Service then follows only its listeners, its source
    /// ranges and the type `ClusterIP`.
    pub(super) invalid: Option<InvalidValue>,
}

impl ServiceSettings {
    pub(super) fn read(
        workload: &WorkloadSpec,
        settings: &Pairs,
        defaults: &GatewayApi,
        selector: Pairs,
    ) -> Self {
        let node_ports = read_node_ports(settings, &workload.ports);
        let is_internal = annotations::get(settings, GATEWAY_SERVICE_TYPE) == Some(CLUSTER_IP);
        let pinned = node_ports.as_ref().ok().filter(|_| !is_internal);
        let describe = |&port: &u16| ServicePort {
            name: Some(format!("port-{port}")),
            protocol: Some("TCP".to_owned()),
            port: port.into(),
            target_port: Some(IntOrString::Int(port.into())),
            node_port: pinned.and_then(|it| it.get(&port).copied()),
            app_protocol: None,
        };
        let ports = Some(workload.ports.iter().map(describe).collect());
        let (exposure, invalid) = match node_ports.and_then(|_| read_exposure(settings, defaults)) {
            Ok(exposure) => (exposure, None),
            Err(invalid) if is_internal => (
                ServiceSpec { type_: Some(CLUSTER_IP.to_owned()), ..<_>::default() },
                Some(invalid),
            ),
            Err(invalid) => {
                let load_balancer_source_ranges = read_ranges(settings).ok().flatten();
                (ServiceSpec { load_balancer_source_ranges, ..<_>::default() }, Some(invalid))
            }
        };
        let ip_family_policy = Some("PreferDualStack".to_owned());
        Self {
            spec: ServiceSpec { ports, ip_family_policy, selector: Some(selector), ..exposure },
            addresses: workload.addresses.clone(),
            annotated_class: annotations::get(settings, GATEWAY_LOAD_BALANCER_CLASS)
                .map(str::to_owned),
            invalid,
        }
    }

    /// Keeps the immutable fields of `existing`, so that Kubernetes accepts the other changes.
    pub(super) fn spec(&self, existing: Option<&Service>) -> ServiceSpec {
        let (mut spec, current) = (self.spec.clone(), existing.and_then(|it| it.spec.as_ref()));
        if let Some(current) = current.filter(|_| spec.type_.is_none()).cloned() {
            let ranges = spec.load_balancer_source_ranges.filter(|_| is_load_balancer(&current));
            spec.load_balancer_source_ranges = ranges.or(current.load_balancer_source_ranges);
            (spec.type_, spec.external_traffic_policy) =
                (current.type_, current.external_traffic_policy);
        }
        let mut wanted = self.addresses.iter().flatten().next().map(IpAddr::to_string);
        if !is_load_balancer(&spec) {
            spec.cluster_ip = wanted.filter(|_| existing.is_none());
            return spec;
        }
        let current = current.filter(|it| is_load_balancer(it));
        // With `Cluster`, network rules see a node's address instead of the client's. An existing load
        // balancer keeps its policy, because some providers reject `Local`.
        let policy = current
            .map_or(Some("Local".to_owned()), |current| current.external_traffic_policy.clone());
        spec.external_traffic_policy = spec.external_traffic_policy.or(policy);
        if let Some(current) = current {
            spec.load_balancer_class.clone_from(&current.load_balancer_class);
            // A mistake in the address's type must not release the address.
            wanted =
                wanted.or(current.load_balancer_ip.clone().filter(|_| !self.addresses.is_empty()));
        }
        // Some providers withdraw an address that both this field and their annotation request.
        let unrequested =
            existing.filter(|_| current.is_some_and(|it| it.load_balancer_ip.is_none()));
        spec.load_balancer_ip =
            wanted.filter(|ip| unrequested.is_none_or(|it| !addresses(it).contains(ip)));
        spec
    }

    /// Returns a message if a setting needs a new Service.
    pub(super) fn unapplied(&self, existing: Option<&Service>) -> Option<String> {
        let wanted = self.annotated_class.as_ref()?;
        (self.spec(existing).load_balancer_class.as_ref() != Some(wanted)).then(|| format!(
            "the class of an existing load balancer cannot change to {wanted:?}: delete the Service, \
             which releases its address, or restore the setting"
        ))
    }
}

fn is_load_balancer(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some(LOAD_BALANCER)
}

/// Returns the type, and the fields that depend on it.
fn read_exposure(settings: &Pairs, defaults: &GatewayApi) -> Result<ServiceSpec, InvalidValue> {
    let type_ = read_type(settings, defaults.service_type)?;
    let mut spec = ServiceSpec { type_: Some(type_.to_owned()), ..ServiceSpec::default() };
    if type_ != CLUSTER_IP {
        let known = |text: &str| matches!(text, "Cluster" | "Local").then(|| text.to_owned());
        let policy = parse(settings, GATEWAY_TRAFFIC_POLICY, "Cluster or Local", known)?;
        spec.external_traffic_policy = policy.or_else(|| defaults.external_traffic_policy.clone());
    }
    if type_ == LOAD_BALANCER {
        let class = annotations::get(settings, GATEWAY_LOAD_BALANCER_CLASS).map(str::to_owned);
        spec.load_balancer_class = class.or_else(|| defaults.load_balancer_class.clone());
        let default =
            Some(defaults.load_balancer_source_ranges.clone()).filter(|it| !it.is_empty());
        spec.load_balancer_source_ranges = read_ranges(settings)?.or(default);
    }
    Ok(spec)
}

fn read_ranges(settings: &Pairs) -> Result<Option<Vec<String>>, InvalidValue> {
    annotations::check_spelling(settings, GATEWAY_SOURCE_RANGES)?;
    let network =
        |text: &str| text.parse::<Network>().map(IpNet::from).or_else(|_| text.parse()).ok();
    let read = |text: &str| {
        text.split(',').map(|it| Some(network(it.trim())?.trunc().to_string())).collect()
    };
    parse(settings, GATEWAY_SOURCE_RANGES, "a list of networks such as 10.0.0.0/8", read)
}

/// Also rejects the annotations that have no effect on the type.
fn read_type(settings: &Pairs, default: ServiceType) -> Result<&'static str, InvalidValue> {
    let known =
        |text: &str| [LOAD_BALANCER, NODE_PORT, CLUSTER_IP].into_iter().find(|it| *it == text);
    let annotated =
        parse(settings, GATEWAY_SERVICE_TYPE, "LoadBalancer, NodePort or ClusterIP", known)?;
    let type_ = annotated.unwrap_or(match default {
        ServiceType::LoadBalancer => LOAD_BALANCER,
        ServiceType::NodePort => NODE_PORT,
        ServiceType::ClusterIp => CLUSTER_IP,
    });
    for name in [GATEWAY_LOAD_BALANCER_CLASS, GATEWAY_SOURCE_RANGES] {
        parse(settings, name, "usable without the Service type LoadBalancer", |_| {
            (type_ == LOAD_BALANCER).then_some(())
        })?;
    }
    for name in [GATEWAY_TRAFFIC_POLICY, GATEWAY_NODE_PORTS] {
        parse(settings, name, "usable with the Service type ClusterIP", |_| {
            (type_ != CLUSTER_IP).then_some(())
        })?;
    }
    Ok(type_)
}

fn read_node_ports(settings: &Pairs, ports: &[u16]) -> Result<BTreeMap<u16, i32>, InvalidValue> {
    let read = |text: &str| {
        let mut found = BTreeMap::new();
        for pair in text.split(',') {
            let (port, node_port) = pair.trim().split_once(':')?;
            let port =
                port.parse().ok().filter(|it| ports.contains(it) && !found.contains_key(it))?;
            found.insert(port, i32::from(node_port.parse::<u16>().ok().filter(|it| *it > 0)?));
        }
        Some(found)
    };
    let expected = "a list of PORT:NODE_PORT in which each PORT belongs to one of the listeners";
    Ok(parse(settings, GATEWAY_NODE_PORTS, expected, read)?.unwrap_or_default())
}
