//! Decides which service names a pod has, and whether it is an instance of those services.
//!
//! INVARIANT: no Service and no label changes the name of a running pod. A new name could escape
//! the intentions that deny the old one. The exception is a stand-in name, which lasts only until the
//! pod can have a better one.
//!
//! The name is the pod's identity in certificates and intentions. Being an instance is separate:
//! only instances appear in DNS and receive connections from explicit upstreams.

use std::mem;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_api::{
    contract::{ANNOTATION_SERVICE, LICTOR_PREFIX},
    types::{health::CheckStatus, kubernetes::EndpointProxy},
};

use crate::{
    claims::{self, ClaimError, Name, Naming, Owners},
    contract::APP_NAME_LABEL,
    pod,
};

/// Whether a pod is an instance of a service, or only uses the service's name as its mTLS identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Instance,
    /// The pod uses the service's name for outbound connections, but is not an endpoint of the
    /// service.
    IdentityOnly,
}

impl Role {
    /// Returns the status of the catalog check for a pod whose readiness is `pod_status`.
    pub fn check_status(self, pod_status: CheckStatus) -> CheckStatus {
        match self {
            Self::Instance => pod_status,
            Self::IdentityOnly => CheckStatus::Critical,
        }
    }
}

/// A pod's mesh service names, with the Services and catalog records that determine whether the pod
/// may use those names.
pub struct PodIdentity<'a> {
    pod: &'a Pod,
    services: &'a [&'a Service],
    naming: Naming,
    /// The name that the pod is registered under, if its namespace still owns that name.
    held_name: Option<&'a str>,
    registered_proxies: &'a [&'a EndpointProxy],
    /// The Services that select the pod, without ignored Services.
    pub selecting: Vec<&'a Service>,
    /// `selecting`, and the Services of other versions of the pod's Argo Rollout.
    pub naming_services: Vec<&'a Service>,
    /// The reason why the pod has a stand-in instead of its usual name.
    pub refusal: Option<ClaimError>,
    pub names: Vec<Name>,
    /// The name that a new pod would take, if it differs from the name that this pod keeps.
    replacement_name: Option<Name>,
}

impl<'a> PodIdentity<'a> {
    pub fn resolve(
        pod: &'a Pod,
        held_name: Option<&'a str>,
        registered_proxies: &'a [&'a EndpointProxy],
        services: &'a [&'a Service],
        naming: Naming,
        owners: &Owners,
    ) -> Self {
        let selecting = claims::selecting_services(pod, services.iter().copied());
        let naming_services = claims::naming_services(pod, services);
        let mut names = claims::names(pod, &naming_services, services, naming);
        let (mut replacement_name, mut refusal) = (None, None);
        if let [name] = &mut names[..]
            && claims::annotated_service_name(pod).is_none()
        {
            let namespace = pod.namespace().unwrap_or_default();
            let error = claims::check_available(&name.service, &namespace, owners).err();
            refusal = error.filter(|error| !matches!(error, ClaimError::TooMany(_)));
            if refusal.is_some() {
                name.service = claims::stand_in_name(&name.service, &namespace, owners);
            }
        }
        if let (Some(held_name), [name]) = (held_name, &mut names[..])
            && name.service != held_name
            && !claims::is_stand_in_of(pod, held_name, naming)
            && claims::annotated_service_name(pod).is_none()
            // The Service may be applied just after its workload.
            && (!pod::is_pending(pod) || selecting.is_empty() && naming != Naming::Qualified)
        {
            let namespace = pod.namespace().unwrap_or_default();
            let mut candidates = selecting.iter().map(|service| service.name_any());
            let kubernetes_service =
                candidates.find(|it| naming.matches_catalog_name(it, &namespace, held_name));
            let held =
                Name { service: held_name.to_owned(), kubernetes_service, ambiguous: Vec::new() };
            (replacement_name, refusal) = (Some(mem::replace(name, held)), None);
        }
        Self {
            pod,
            services,
            naming,
            held_name,
            registered_proxies,
            selecting,
            naming_services,
            refusal,
            names,
            replacement_name,
        }
    }

    pub fn has_kept_name(&self, owners: &Owners) -> bool {
        let check = |name| self.check_claim(name, owners);
        self.replacement_name.is_some() || self.names.iter().any(|name| check(name).is_err())
    }

    fn check_claim(&self, name: &Name, owners: &Owners) -> Result<(), ClaimError> {
        claims::check_claim(self.pod, name, &self.naming_services, owners, self.naming)
    }

    /// Returns a warning if a new pod with the same spec would get another name than this pod.
    pub fn rename_warning(&self, owners: &Owners) -> Option<String> {
        let (held, next) = (self.names.first()?, self.replacement_name.as_ref()?);
        // A Service has moved on to another version, and will name that version's pods.
        if claims::is_fallback_of(self.pod, &next.service) {
            return None;
        }
        let namespace = self.pod.namespace().unwrap_or_default();
        let short = self.naming.without_suffix(&held.service, &namespace);
        let short = short.filter(|_| self.naming == Naming::Qualified).unwrap_or(&held.service);
        let (name, next) = (&held.service, &next.service);
        let account = match self.check_claim(held, owners) {
            Ok(()) => String::new(),
            Err(_) => format!(", and use a ServiceAccount named {short:?}"),
        };
        Some(format!(
            "this pod keeps the service name {name:?}, but its replacement will make its calls as \
             {next:?}; to keep the name, add the annotation \
             {LICTOR_PREFIX}{ANNOTATION_SERVICE}: {short:?} to the pod template{account}"
        ))
    }

    /// Returns whether the pod is an instance of the service `name` or identity-only. Fails if the
    /// pod may not use that service name.
    pub fn role_for_name(&self, name: &Name, owners: &Owners) -> Result<Role, ClaimError> {
        if let Some(gateway) = self.gateway_with_name(&name.service) {
            return Err(ClaimError::OfGateway {
                service: name.service.clone(),
                gateway: gateway.clone(),
            });
        }
        match self.check_claim(name, owners) {
            Ok(()) if self.is_endpoint_of(&name.service) => Ok(Role::Instance),
            Ok(()) => Ok(self.role_when_unselected(&name.service)),
            Err(_) if self.is_registered_under_owned_name(&name.service, owners) => {
                Ok(Role::IdentityOnly)
            }
            Err(error) => Err(error),
        }
    }

    fn gateway_with_name(&self, service: &str) -> Option<&String> {
        let namespace = self.pod.metadata.namespace.as_deref()?;
        self.services.iter().find_map(|it| {
            let gateway = it.annotations().get(crate::contract::GATEWAY_OWNER)?;
            self.naming.matches_catalog_name(&it.name_any(), namespace, service).then_some(gateway)
        })
    }

    /// Returns whether the pod needs a default port for `name`. A canary is no instance, but needs
    /// one for the HTTP rules of its service.
    pub fn is_called(&self, name: &Name, role: Role) -> bool {
        role == Role::Instance
            || self.naming == Naming::Qualified && name.kubernetes_service.is_some()
    }

    /// Returns whether a Service makes the pod an endpoint of `service`. Any Service counts for a
    /// single-service pod, unless it would give the pod another name. Each name of a multi-service
    /// pod has its own Service. So has a qualified name, because a canary or a database replica
    /// shares the name but must not receive its traffic.
    fn is_endpoint_of(&self, service: &str) -> bool {
        let namespace = self.pod.namespace().unwrap_or_default();
        let accepts_any_service = self.names.len() == 1
            && self.replacement_name.is_none()
            && !claims::is_fallback_of(self.pod, service)
            && !((self.naming == Naming::Qualified || self.is_of_rollout())
                && self.has_own_service(service));
        self.selecting.iter().any(|selecting| {
            accepts_any_service
                || self.naming.matches_catalog_name(&selecting.name_any(), &namespace, service)
        })
    }

    fn is_of_rollout(&self) -> bool {
        self.pod.labels().contains_key(pod::ROLLOUT_HASH_LABEL)
    }

    /// Returns whether a Service with a selector has the name `service`. That selector decides which
    /// pods are instances.
    fn has_own_service(&self, service: &str) -> bool {
        let namespace = self.pod.namespace().unwrap_or_default();
        self.services.iter().any(|other| {
            self.naming.matches_catalog_name(&other.name_any(), &namespace, service)
                && self.naming.name_and_namespace(other).is_some_and(|(_, of)| of == namespace)
        })
    }

    /// Returns whether the pod is registered as `service`, and its namespace still owns that name.
    fn is_registered_under_owned_name(&self, service: &str, owners: &Owners) -> bool {
        let is_registered = self.registered_proxies.iter().any(|proxy| proxy.service == service);
        let is_owned = claims::owner(owners, service) == self.pod.metadata.namespace.as_deref();
        self.held_name == Some(service) || (is_registered && is_owned)
    }

    /// Returns the pod's role in its existing registration as `registered`, or `None` if it may not
    /// keep that registration. The names of a multi-service pod are fixed, so only a single-service
    /// pod can be registered under a name that differs from [`Self::names`].
    pub fn role_in_existing_registration(&self, registered: &str, owners: &Owners) -> Option<Role> {
        if let [name] = &self.names[..] {
            let name = Name { service: registered.to_owned(), ..name.clone() };
            return self.role_for_name(&name, owners).ok();
        }
        let roles = self.names.iter().map(|name| self.role_for_name(name, owners).ok());
        let roles: Vec<Role> = roles.collect::<Option<_>>()?;
        Some(if roles.contains(&Role::Instance) { Role::Instance } else { Role::IdentityOnly })
    }

    /// Returns whether the pod is an instance of `service` or identity-only, given that no
    /// Kubernetes Service for that name selects the pod.
    fn role_when_unselected(&self, service: &str) -> Role {
        let (pod, namespace) = (self.pod, self.pod.namespace().unwrap_or_default());
        let matches_name = |name: &str| self.naming.matches_catalog_name(name, &namespace, service);
        let is_workload =
            pod::workloads(pod).into_iter().any(matches_name) || matches_name(&pod.name_any());
        // Charts put the same label on an application and on its workers, which have no port.
        let is_labeled_server =
            pod.labels().get(APP_NAME_LABEL).is_some_and(|label| matches_name(label))
                && !pod::service_ports(pod, pod::first_container_port(pod)).is_empty();
        let is_named =
            is_workload || is_labeled_server || claims::annotated_service_name(pod).is_some();
        if is_named && !self.has_own_service(service) && !pod::belongs_to_job(pod) {
            Role::Instance
        } else {
            Role::IdentityOnly
        }
    }
}
