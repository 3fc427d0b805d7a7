//! Derives a pod's service name and decides whether the pod may use it.
//!
//! A [`Claim`] is a replicated record on the servers that assigns a service name to a Kubernetes
//! namespace. The servers use the same [`check_owner`] function as this module when they issue
//! certificates. This module performs no I/O.
//!
//! # Service name
//!
//! The first rule that applies gives the name:
//!
//! 1. The `connect-service` annotation.
//! 2. The `kubernetes-service` annotation.
//! 3. The Service that selects the pod.
//! 4. The ServiceAccount, unless it is `default`.
//! 5. The `app.kubernetes.io/name` label, the controlling workload or the pod name. The pod does
//!    not qualify for such a name. The name only tells the user which Service or account to create.
//!
//! # Ownership
//!
//! Each name belongs to one namespace, until that namespace is deleted or an administrator
//! reassigns the name. An unowned name goes to the namespace with the oldest Service of that name
//! that is part of the mesh. Without such a Service, the name goes to the namespace of the first
//! pod that qualifies. If hosts outside Kubernetes already use a name, the servers record those
//! hosts as its owner instead of the namespace.
//!
//! A pod in the owning namespace qualifies if its ServiceAccount has the name, or if a Service with
//! the name selects it. Other pods are not registered, so they get no certificate and no DNS
//! record. Otherwise any pod could receive the traffic of `payments`.
//!
//! INVARIANT: creating a Service, a ServiceAccount or a pod never takes a name from the namespace
//! that owns it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_api::{
    contract::{ANNOTATION_SERVICE, ANNOTATION_SERVICES},
    names::fold,
    types::claim::{self, Claim, ClaimedBy, check_owner},
};

use crate::{
    annotations,
    contract::{APP_NAME_LABEL, KUBERNETES_SERVICE, SERVICE_IGNORE, SERVICE_PORT},
    pod::{self, resolve_port, target_ports},
};

/// The service name of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// Service name in the catalog.
    pub service: String,
    /// The Kubernetes Service that selects the pod and matches the pod's service name, if any.
    pub kubernetes_service: Option<String>,
    /// Equally ranked Services that select the pod, the chosen Service first. Empty if the choice
    /// was unambiguous.
    pub ambiguous: Vec<String>,
}

/// The reason why a pod may not use a service name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// The service name matches neither the pod's ServiceAccount nor a Service that selects the
    /// pod.
    #[error(
        "service name {service:?} is not available to this pod: use a ServiceAccount named \
         {service:?} (currently {account:?}), or select the pod with a Service {service:?} in \
         namespace {namespace:?}"
    )]
    NotQualified { service: String, account: String, namespace: String },
    /// Every pod without its own ServiceAccount runs as `default`, so that account proves nothing.
    #[error(
        "service name \"default\" cannot be claimed through the ServiceAccount \"default\": give \
         the pod a ServiceAccount with the service's name"
    )]
    DefaultAccount,
    /// The namespace already owns the maximum number of service names.
    #[error(
        "namespace {0:?} has reached the limit of {MAX_NAMES} service names; an administrator can \
         release unused names: lictor claims release NAME"
    )]
    TooMany(String),
    /// Another namespace, or a host outside Kubernetes, owns the service name.
    #[error(transparent)]
    NotOwned(#[from] claim::ClaimError),
}

/// Maps each lowercase service name to its owner. The owner is a namespace, or [`claim::MACHINES`]
/// for hosts outside Kubernetes.
pub type Owners = BTreeMap<String, String>;

/// Services created within this many seconds of each other count as installed together.
const INSTALL_WINDOW_SECONDS: i64 = 600;

/// `clusterIP` of a headless Service.
const HEADLESS_CLUSTER_IP: &str = "None";

/// Maximum number of service names that one namespace may own. Equals the Kubernetes limit of
/// Services per namespace. A namespace still owns a name after the Service or pod with that name is
/// deleted, so the names would otherwise accumulate without limit.
const MAX_NAMES: usize = 5_000;

/// Maps Kubernetes names to catalog service names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Naming {
    /// The service name is the Kubernetes name, for example `web`.
    #[default]
    Plain,
    /// The service name has the namespace as a suffix, for example `web-staging`. Intended for
    /// clusters that use the same Service name in several namespaces.
    WithNamespace,
}

impl Naming {
    /// Returns the catalog name for `name` in `namespace`.
    fn service(self, name: &str, namespace: &str) -> String {
        match self {
            Self::Plain => name.to_owned(),
            Self::WithNamespace => format!("{name}-{namespace}"),
        }
    }

    /// Returns whether the Kubernetes object name `name` in `namespace` corresponds to the catalog
    /// name `service`. Equal names always match, because a service name from an annotation has no
    /// namespace suffix.
    pub fn matches_catalog_name(self, name: &str, namespace: &str, service: &str) -> bool {
        name == service || self.without_suffix(service, namespace) == Some(name)
    }

    /// Returns the catalog name `service` without its `-<namespace>` suffix. Returns `None` if
    /// namespace suffixes are disabled or `service` does not end in that suffix.
    pub fn without_suffix<'a>(self, service: &'a str, namespace: &str) -> Option<&'a str> {
        match self {
            Self::Plain => None,
            Self::WithNamespace => service.strip_suffix(namespace)?.strip_suffix('-'),
        }
    }

    /// Returns the catalog service name that a Kubernetes Service gives its pods, and the Service's
    /// namespace.
    ///
    /// Returns `None` if the Service is ignored or has no selector, such as an `ExternalName`
    /// alias.
    pub fn name_and_namespace(self, service: &Service) -> Option<(String, String)> {
        service_selector(service)?;
        self.addressed_name_and_namespace(service)
    }

    /// Like [`Self::name_and_namespace`], but also accepts a Service without a selector if it has a
    /// cluster IP. Such a Service can be the address of a router, splitter or resolver.
    pub fn addressed_name_and_namespace(self, service: &Service) -> Option<(String, String)> {
        let is_addressed = !is_ignored(service) && cluster_ips(service).next().is_some();
        if !is_addressed && service_selector(service).is_none() {
            return None;
        }
        let namespace = service.namespace().unwrap_or_default();
        Some((self.service(&service.name_any(), &namespace), namespace))
    }
}

/// Looks up the owner of a service name, ignoring case.
pub fn owner<'a>(owners: &'a Owners, service: &str) -> Option<&'a str> {
    owners.get(&*fold(service)).map(String::as_str)
}

/// Computes the namespace that owns each service name.
///
/// The ownership records in `claims` take precedence. A name without a record goes to the namespace
/// whose pods are already registered under it. Otherwise it goes to the namespace with the oldest
/// Service (by creation time, then UID). `registered` yields the service and namespace of each pod
/// in the catalog. `services` are the Services that are part of the mesh.
pub fn compute_owners<'a>(
    claims: &[Claim],
    registered: impl IntoIterator<Item = (&'a str, &'a str)>,
    services: &[Arc<Service>],
    naming: Naming,
) -> Owners {
    let claimed = claims.iter().map(|claim| (claim.service.clone(), claim.namespace.clone()));
    let mut owners: Owners = claimed.collect();
    for (service, namespace) in sole_namespaces_by_name(registered) {
        owners.entry(fold(service).into_owned()).or_insert_with(|| namespace.to_owned());
    }
    let given = services
        .iter()
        .filter_map(|service| Some((naming.addressed_name_and_namespace(service)?, service)));
    let mut given: Vec<_> = given.filter(|((name, _), _)| !owners.contains_key(name)).collect();
    given.sort_by_key(|(_, service)| {
        (service.creation_timestamp().map(|time| time.0), service.uid().unwrap_or_default())
    });
    for ((name, namespace), _) in given {
        if !owners.contains_key(&name) && is_below_name_limit(&owners, &namespace) {
            owners.insert(name, namespace);
        }
    }
    owners
}

fn is_below_name_limit(owners: &Owners, namespace: &str) -> bool {
    owners.values().filter(|owner| *owner == namespace).count() < MAX_NAMES
}

/// Returns each service name whose registered pods are all in one namespace, with that namespace.
/// Names with pods in several namespaces are omitted.
fn sole_namespaces_by_name<'a>(
    registered: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let mut namespaces = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (service, namespace) in registered {
        namespaces.entry(service).or_default().insert(namespace);
    }
    namespaces.into_iter().filter_map(|(service, namespaces)| match namespaces.len() {
        1 => Some((service, namespaces.into_iter().next()?)),
        _ => None,
    })
}

/// Returns a new ownership record (`Claim`) for each service name in `owners` that has no record in
/// `claims`.
pub fn new_claims(
    claims: &[Claim],
    owners: &Owners,
    services: &[Arc<Service>],
    naming: Naming,
) -> Vec<Claim> {
    let known: BTreeSet<&str> = claims.iter().map(|claim| claim.service.as_str()).collect();
    let named: BTreeSet<_> = services
        .iter()
        .filter_map(|service| naming.addressed_name_and_namespace(service))
        .collect();
    let new = owners.iter().filter(|(service, _)| !known.contains(service.as_str()));
    new.map(|(service, namespace)| {
        let (service, namespace) = (service.clone(), namespace.clone());
        let by_service = named.contains(&(service.clone(), namespace.clone()));
        let by = if by_service { ClaimedBy::Service } else { ClaimedBy::Pod };
        Claim { service, namespace, by, ..Claim::default() }
    })
    .collect()
}

/// Returns the selector of a Service, or `None` if it is empty or the Service is ignored.
pub fn service_selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    let selector = service.spec.as_ref()?.selector.as_ref()?;
    (!selector.is_empty() && !is_ignored(service)).then_some(selector)
}

fn is_ignored(service: &Service) -> bool {
    annotations::get(service.labels(), SERVICE_IGNORE) == Some("true")
}

/// Returns the cluster IPs of a Service. Headless and `ExternalName` Services have none.
pub fn cluster_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    let addresses = service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().flatten());
    addresses.filter_map(|address| address.parse::<IpAddr>().ok())
}

/// Returns the Services that select a pod, sorted by name. Skips ignored Services.
pub fn selecting_services<'a>(
    pod: &Pod,
    services: impl Iterator<Item = &'a Service>,
) -> Vec<&'a Service> {
    let selects =
        |service: &&Service| matches_selector(service, pod) && service_selector(service).is_some();
    let mut found: Vec<_> = services.filter(selects).collect();
    found.sort_by_key(|service| service.name_any());
    found
}

/// Returns whether a Service's selector matches a pod in the same namespace, even if the Service
/// has the `service-ignore` label.
pub fn matches_selector(service: &Service, pod: &Pod) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        !selector.is_empty()
            && service.metadata.namespace == pod.metadata.namespace
            && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
    })
}

/// Returns the service name in the pod's `connect-service` or `kubernetes-service` annotation.
pub fn annotated_service_name(pod: &Pod) -> Option<&str> {
    let annotation = |name| annotations::get(pod.annotations(), name);
    annotation(ANNOTATION_SERVICE).map(str::trim).or_else(|| annotation(KUBERNETES_SERVICE))
}

/// Returns the Service names that could equal the pod's mesh service name. A Service with such a
/// name affects the pod's registration even if it does not select the pod. `registered` is the
/// pod's current service name in the catalog.
pub fn related_service_names<'a>(
    pod: &'a Pod,
    registered: Option<&'a str>,
    naming: Naming,
) -> BTreeSet<&'a str> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let names = [annotated_service_name(pod), registered, Some(pod::service_account(pod))];
    let spellings = |name: &'a str| [Some(name), naming.without_suffix(name, namespace)];
    let listed = annotations::list(pod.annotations(), ANNOTATION_SERVICES);
    let listed = listed.into_iter().take(pod::MAX_SERVICES);
    names.into_iter().flatten().chain(listed).flat_map(spellings).flatten().collect()
}

/// Returns the pod's service names: one, unless the pod was created with several. The list is
/// validated again, because users can edit the annotation after admission.
pub fn names(pod: &Pod, selecting: &[&Service], naming: Naming) -> Vec<Name> {
    let several = annotations::list(pod.annotations(), ANNOTATION_SERVICES);
    if !pod::is_valid_service_list(&several) {
        return vec![name(pod, selecting, naming)];
    }
    several.into_iter().map(|service| name_from_annotation(service, selecting)).collect()
}

/// Builds a pod's service name from an annotation value. Such a name never gets a namespace suffix.
fn name_from_annotation(service: &str, selecting: &[&Service]) -> Name {
    let (service, kubernetes_service) =
        (service.to_owned(), matching_service_name(service, selecting));
    Name { service, kubernetes_service, ambiguous: Vec::new() }
}

/// Returns `name` if one of the Services has that name.
fn matching_service_name(name: &str, selecting: &[&Service]) -> Option<String> {
    selecting.iter().any(|service| service.name_any() == name).then(|| name.to_owned())
}

/// Returns the name of a single-service pod. `selecting` lists the Services that select the pod.
fn name(pod: &Pod, selecting: &[&Service], naming: Naming) -> Name {
    let namespace = pod.namespace().unwrap_or_default();
    if let Some(service) = annotations::get(pod.annotations(), ANNOTATION_SERVICE) {
        return name_from_annotation(service.trim(), selecting);
    }
    let named = |name: &str, ambiguous| Name {
        service: naming.service(name, &namespace),
        kubernetes_service: matching_service_name(name, selecting),
        ambiguous,
    };
    if let Some(service) = annotations::get(pod.annotations(), KUBERNETES_SERVICE) {
        return named(service, Vec::new());
    }
    let labeled = pod.labels().get(APP_NAME_LABEL).map(String::as_str);
    let names = labeled.into_iter().chain(pod::workloads(pod));
    let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    let mut chosen = best_ranked_services(pod, selecting, &names);
    if !chosen.is_empty() {
        let service = chosen[0].clone();
        if chosen.len() == 1 {
            chosen.clear();
        }
        return named(&service, chosen);
    }
    // Without a Service, the pod may only use the name of its ServiceAccount.
    if pod::has_own_account(pod) {
        return named(pod::service_account(pod), Vec::new());
    }
    let pod_name = pod.name_any();
    named(names.first().copied().unwrap_or(&pod_name), Vec::new())
}

/// Ranks the Services that select a pod, and returns those that tie for first place. The pod takes
/// its name from the first Service in the result.
///
/// The criteria are, in order: the Service targets the annotated port, is named after the
/// ServiceAccount, is named after the workload, and is not headless. Ties are sorted by name.
/// Services created long after the oldest tied Service sort last, so that adding a Service does not
/// rename the pods.
fn best_ranked_services(pod: &Pod, selecting: &[&Service], workload: &[&str]) -> Vec<String> {
    let annotated = annotations::get(pod.annotations(), SERVICE_PORT);
    let first = annotated.and_then(|ports| resolve_port(pod, ports.split(',').next()?.trim()));
    let rank = |service: &Service| {
        let is_target = first.is_some_and(|first| target_ports(pod, service).any(|p| p == first));
        let address = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
        let name = service.name_any();
        let is_account = name == pod::service_account(pod);
        (!is_target, !is_account, !workload.contains(&&*name), address == Some(HEADLESS_CLUSTER_IP))
    };
    let best = selecting.iter().map(|service| rank(service)).min();
    let best = selecting.iter().filter(|service| Some(rank(service)) == best);
    let mut best: Vec<_> = best.collect();
    let created =
        |service: &Service| service.creation_timestamp().map_or(0, |time| time.0.as_second());
    let first = best.iter().map(|service| created(service)).min().unwrap_or_default();
    best.sort_by_key(|service| created(service) > first + INSTALL_WINDOW_SECONDS);
    best.into_iter().map(|service| service.name_any()).collect()
}

/// Checks that the pod may use the service name: no other namespace owns the name, and the pod's
/// ServiceAccount or a selecting Service has that name. The error is published in an Event.
pub fn check_claim(
    pod: &Pod,
    name: &Name,
    selecting: &[&Service],
    owners: &Owners,
    naming: Naming,
) -> Result<(), ClaimError> {
    let service = name.service.clone();
    let namespace = pod.namespace().unwrap_or_default();
    match check_owner(&service, &namespace, owner(owners, &service)) {
        // The namespace would become the owner of this unowned service name, so it must be below
        // its limit of owned names.
        Err(claim::ClaimError::Unclaimed(_)) if !is_below_name_limit(owners, &namespace) => {
            return Err(ClaimError::TooMany(namespace));
        }
        Ok(()) | Err(claim::ClaimError::Unclaimed(_)) => {}
        Err(taken) => return Err(taken.into()),
    }
    let matches_name = |given: &str| naming.matches_catalog_name(given, &namespace, &service);
    if selecting.iter().any(|selecting| matches_name(&selecting.name_any())) {
        return Ok(());
    }
    let account = pod::service_account(pod);
    if !matches_name(account) {
        return Err(ClaimError::NotQualified { service, account: account.to_owned(), namespace });
    }
    if !pod::has_own_account(pod) {
        return Err(ClaimError::DefaultAccount);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
