//! Computes the rules and the aliases that a pod gets from Services with other names.
//!
//! INVARIANT: a Service counts only if the pod's namespace owns its name.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_api::{
    contract::{META_K8S_SERVICE_NAME, META_POD_IDENTITY, SIDECAR_PROXY_SUFFIX},
    types::{
        catalog::NodeService,
        kubernetes::{PodSettings, PortsByService},
    },
};
use lictor_operator_base::{
    claims::{self, HEADLESS_CLUSTER_IP, Name, Owners},
    contract::GATEWAY_OWNER,
    pod, protocols,
};

use super::{PodContext, instance_id};

/// Maximum number of a pod's aliases. Further Services still govern the pod.
const MAX_ALIASES: usize = 8;

/// The Services whose selection of a pod has changed. See docs/development/internals/selection.md.
#[derive(Debug, Clone, Copy, Default)]
pub struct Transitions<'a> {
    /// The selecting Services whose rules the sidecar may not have yet.
    pub joining: &'a [&'a Service],
    /// The Services whose calls may still arrive. Their selectors match the pod.
    pub lingering: &'a [&'a Service],
    /// The Services whose connections may still be open.
    pub former: &'a [&'a Service],
}

/// The Services of one pod that have other names than the pod.
pub(super) struct OtherServices<'a> {
    pod: &'a Pod,
    context: PodContext<'a>,
    /// Each list has the Services with their mesh names.
    selecting: Vec<(String, &'a Service)>,
    lingering: Vec<(String, &'a Service)>,
    former: Vec<(String, &'a Service)>,
}

impl<'a> OtherServices<'a> {
    pub(super) fn find(
        pod: &'a Pod,
        names: &[Name],
        selecting: &[&'a Service],
        context: PodContext<'a>,
        owners: &Owners,
    ) -> Self {
        let (namespace, naming) = (pod.namespace().unwrap_or_default(), context.naming);
        let named = |service: &&'a Service| {
            let (name, _) = naming.name_and_namespace(service)?;
            let is_own = |own: &Name| {
                naming.matches_catalog_name(&service.name_any(), &namespace, &own.service)
            };
            let counts = context.supports_selection
                && claims::owner(owners, &name) == Some(&*namespace)
                && !service.annotations().contains_key(GATEWAY_OWNER)
                && !names.iter().any(is_own);
            counts.then_some((name, *service))
        };
        let Transitions { lingering, former, .. } = context.transitions;
        let [selecting, lingering, former] =
            [selecting, lingering, former].map(|all| all.iter().filter_map(named).collect());
        Self { pod, context, selecting, lingering, former }
    }

    /// Adds the Services to the settings of one of the pod's proxies. A proxy that is not the first
    /// one serves only `default_port`.
    pub(super) fn add_to(&self, settings: &mut PodSettings, is_first: bool, default_port: u16) {
        let is_served = |port: &u16| {
            !settings.foreign_ports.contains(port) && (is_first || *port == default_port)
        };
        let with_ports = |(name, service): &(String, &Service)| {
            let mut ports = BTreeSet::from_iter(pod::target_ports(self.pod, service));
            // A headless Service needs no ports to lead to those of its pods.
            if service
                .spec
                .as_ref()
                .is_some_and(|spec| spec.ports.as_ref().is_none_or(Vec::is_empty))
            {
                ports.extend(&settings.own_ports);
            }
            ports.retain(is_served);
            (!ports.is_empty()).then(|| (name.clone(), ports))
        };
        let current: PortsByService =
            self.selecting.iter().chain(&self.lingering).filter_map(with_ports).collect();
        settings.formerly_selected_by = self.former.iter().filter_map(with_ports).collect();
        settings.selected_by = current;
    }

    /// Returns the default port of a pod that only these Services lead to.
    pub(super) fn default_port(&self, registered: Option<u16>) -> Option<u16> {
        let serving =
            self.selecting.iter().filter(|(_, service)| !protocols::is_for_monitoring(service));
        let services = Vec::from_iter(serving.clone().map(|(_, service)| *service));
        let mut main_ports = serving.clone().filter_map(|other| self.main_port(other, registered));
        if main_ports.any(|port| Some(port) == registered) {
            return registered;
        }
        let workloads = pod::workloads(self.pod);
        let best = *claims::best_ranked_services(self.pod, &services, &workloads).first()?;
        self.main_port(
            serving.into_iter().find(|(_, service)| std::ptr::eq(*service, best))?,
            registered,
        )
    }

    fn main_port(&self, (name, service): &(String, &Service), current: Option<u16>) -> Option<u16> {
        let protocol = self.context.protocols.map(|protocols| protocols.of(name));
        protocols::main_port(self.pod, service, protocol, current)
    }

    /// Returns an instance and a proxy for each Service that leads to the pod's default port.
    /// `instance` and `proxy` are the pod's own.
    pub(super) fn aliases(&self, instance: &NodeService, proxy: &NodeService) -> Vec<NodeService> {
        let joining = self.context.transitions.joining;
        let has_alias = |other: &&(String, &Service)| {
            let (_, service) = other;
            let address = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
            address != Some(HEADLESS_CLUSTER_IP)
                && joining.iter().all(|new| new.metadata.name != service.metadata.name)
                && self.main_port(other, Some(instance.port)) == Some(instance.port)
        };
        let uid = self.pod.uid().filter(|_| self.context.has_id_conflict);
        let alias = |(name, service): &(String, &Service)| {
            let id = instance_id(&self.pod.name_any(), name, uid.as_deref());
            [(instance, ""), (proxy, SIDECAR_PROXY_SUFFIX)].map(|(own, suffix)| {
                let mut alias = own.clone();
                (alias.id, alias.service) =
                    (format!("{id}{suffix}").into(), format!("{name}{suffix}").into());
                alias.meta.insert(META_POD_IDENTITY.to_owned(), instance.service.to_string());
                alias.meta.insert(META_K8S_SERVICE_NAME.to_owned(), service.name_any());
                if !suffix.is_empty() {
                    alias.proxy.destination_service_name.clone_from(name);
                    alias.proxy.destination_service_id.clone_from(&id);
                }
                alias
            })
        };
        self.selecting.iter().filter(has_alias).take(MAX_ALIASES).flat_map(alias).collect()
    }
}
