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
//! 3. With qualified names, the ServiceAccount, if a Service or the pod's workload has its name.
//! 4. The Service that selects the pod, or another version of its Argo Rollout.
//! 5. The ServiceAccount, unless it is `default`.
//! 6. The namespace's [`fallback_name`], which no other namespace can have.
//!
//! If the result of rules 4 and 5 has another owner, the pod gets a [`stand_in_name`].
//!
//! # Ownership
//!
//! Each name belongs to one namespace, until that namespace is deleted or an administrator
//! reassigns the name. An unowned name goes to the namespace with the oldest Service of that name
//! that is part of the mesh. Without such a Service, the name goes to the namespace of the first
//! pod that qualifies. If hosts outside Kubernetes already use a name, the servers record those
//! hosts as its owner instead of the namespace. A namespace with qualified names owns every name
//! with its suffix.
//!
//! A pod in the owning namespace qualifies if its ServiceAccount has the name, or if a Service with
//! the name selects it. Other pods get neither the name's certificate nor its DNS
//! record. Otherwise any pod could receive the traffic of `payments`.
//!
//! INVARIANT: creating a Service, a ServiceAccount or a pod never takes a name from the namespace
//! that owns it.

mod gateway;
mod naming;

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
    namespace::{self, Pattern, wildcard},
    spiffe::is_service_name,
    types::claim::{self, Claim, ClaimedBy, check_owner},
};

pub use self::{
    gateway::gateway_name_conflict,
    naming::{Naming, is_qualified},
};
use crate::{
    annotations,
    contract::{APP_NAME_LABEL, KUBERNETES_SERVICE, SERVICE_IGNORE, SERVICE_PORT},
    pod::{self, resolve_port, target_ports},
    protocols,
};

/// The service name of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// Service name in the catalog.
    pub service: String,
    /// The Kubernetes Service that selects the pod and provides its default port, if any.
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
    #[error(
        "service name {service:?} belongs to the Gateway {gateway:?}: give this pod another \
         ServiceAccount, or recreate the Gateway with the annotation lictor.dev/gateway-workload-name"
    )]
    OfGateway { service: String, gateway: String },
    /// The namespace already owns the maximum number of service names.
    #[error(
        "namespace {0:?} has reached the limit of {MAX_NAMES} service names; an administrator can \
         release unused names: lictor claims release NAME"
    )]
    TooMany(String),
    /// The name has the suffix of another namespace that has qualified names.
    #[error(
        "service name {service:?} is reserved for namespace {owner:?}: give this workload a name \
         that does not end in \".{owner}\""
    )]
    ForeignSuffix { service: String, owner: String },
    /// The name is the [`fallback_name`] of another namespace.
    #[error(
        "service name {0:?} is reserved for the pods of that namespace that have no other name: \
         give this workload another name"
    )]
    ForeignFallback(String),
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
pub const HEADLESS_CLUSTER_IP: &str = "None";

/// Maximum number of service names that one namespace may own. Equals the Kubernetes limit of
/// Services per namespace. A namespace still owns a name after the Service or pod with that name is
/// deleted, so the names would otherwise accumulate without limit.
const MAX_NAMES: usize = 5_000;

/// The start of each [`fallback_name`].
const FALLBACK_PREFIX: &str = "default.";

/// Returns the name of the pods in `namespace` that have neither a Service nor their own
/// ServiceAccount. It has the namespace as a suffix even if the other names are plain.
pub fn fallback_name(namespace: &str) -> String {
    format!("{FALLBACK_PREFIX}{namespace}")
}

/// Returns whether `service` is the [`fallback_name`] of the pod's namespace, and the pod may use it.
pub fn is_fallback_of(pod: &Pod, service: &str) -> bool {
    service.starts_with(FALLBACK_PREFIX)
        && is_stand_in_of(pod, service, Naming::Plain)
        && service.matches('.').count() == 1
}

/// Returns the name of a pod whose name `wanted` has another owner: `wanted` with the namespace as a
/// suffix, or the [`fallback_name`] if that is taken too.
pub fn stand_in_name(wanted: &str, namespace: &str, owners: &Owners) -> String {
    let own = format!("{wanted}.{namespace}");
    let is_usable = is_service_name(&own) && check_available(&own, namespace, owners).is_ok();
    if is_usable { own } else { fallback_name(namespace) }
}

/// Returns whether `service` is a name that the pod has only until it can have a better one.
pub fn is_stand_in_of(pod: &Pod, service: &str, naming: Naming) -> bool {
    let Some((short, suffix)) = service.rsplit_once('.') else { return false };
    Some(suffix) == pod.metadata.namespace.as_deref()
        && (short == "default"
            || naming != Naming::Qualified && service != pod::service_account(pod))
        && !pod::is_gateway(pod)
        && annotated_service_name(pod).is_none()
        && annotations::list(pod.annotations(), ANNOTATION_SERVICES).is_empty()
}

/// Looks up the owner of a service name, ignoring case.
pub fn owner<'a>(owners: &'a Owners, service: &str) -> Option<&'a str> {
    let service = fold(service);
    owners.get(&*service).map(String::as_str).or_else(|| suffix_owner(owners, &service))
}

/// Returns the qualified namespace whose suffix the lowercase name `service` has.
fn suffix_owner<'a>(owners: &'a Owners, service: &str) -> Option<&'a str> {
    owners.get(&wildcard(namespace::split(service)?.1)).map(String::as_str)
}

/// Returns whether `name` is `*.NAMESPACE`, which records that the namespace is qualified.
pub fn is_namespace_record(name: &str) -> bool {
    Pattern::parse(name).is_wildcard()
}

/// Computes the namespace that owns each service name.
///
/// The ownership records in `claims` take precedence. A name without a record goes to the namespace
/// whose pods are already registered under it. Otherwise it goes to the namespace with the oldest
/// Service (by creation time, then UID). `registered` yields the service and namespace of each pod
/// in the catalog. `services` are the Services that are part of the mesh. The namespaces in
/// `waiting` count as qualified already, so that no other namespace takes their names meanwhile.
pub fn compute_owners<'a>(
    claims: &[Claim],
    waiting: &BTreeSet<String>,
    registered: impl IntoIterator<Item = (&'a str, &'a str)>,
    services: &[Arc<Service>],
    naming: Naming,
) -> Owners {
    let claimed = claims.iter().map(|claim| (claim.service.clone(), claim.namespace.clone()));
    let mut owners: Owners = claimed.collect();
    owners.extend(waiting.iter().map(|namespace| (wildcard(namespace), namespace.clone())));
    for (service, namespace) in sole_namespaces_by_name(registered) {
        let service = fold(service);
        // After a conversion, pods are still registered under their former names.
        let expected = is_qualified(&owners, namespace).then_some(namespace);
        if suffix_owner(&owners, &service) == expected && !waiting.contains(namespace) {
            owners.entry(service.into_owned()).or_insert_with(|| namespace.to_owned());
        }
    }
    let given = services.iter().filter_map(|service| {
        let given = naming.of_service(&owners, service).addressed_name_and_namespace(service)?;
        (!waiting.contains(&given.1)).then_some((given, service))
    });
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
        .filter_map(|it| naming.of_service(owners, it).addressed_name_and_namespace(it))
        .collect();
    let new = owners.iter().filter(|(service, _)| !known.contains(service.as_str()));
    let new = new.filter(|(service, _)| !is_namespace_record(service));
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
    let selects = |service: &&Service| {
        pod::matches_selector(service, pod) && service_selector(service).is_some()
    };
    let mut found: Vec<_> = services.filter(selects).collect();
    found.sort_by_key(|service| service.name_any());
    found
}

/// Returns the Services that can name a pod, sorted by name. Besides the selecting ones, these are
/// the Services of its Argo Rollout, so that all versions have one name.
pub fn naming_services<'a>(pod: &Pod, services: &[&'a Service]) -> Vec<&'a Service> {
    let names = |service: &&Service| {
        (pod::matches_selector(service, pod) || pod::selects_other_version(service, pod))
            && service_selector(service).is_some()
    };
    let mut found: Vec<_> = services.iter().copied().filter(names).collect();
    found.sort_by_key(|service| service.name_any());
    found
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
///
/// `services` includes the Service that is named after the pod's ServiceAccount, if there is one.
pub fn names(
    pod: &Pod,
    selecting: &[&Service],
    services: &[&Service],
    naming: Naming,
) -> Vec<Name> {
    let several = annotations::list(pod.annotations(), ANNOTATION_SERVICES);
    if pod::is_valid_service_list(&several) {
        return several.iter().map(|it| name_from_annotation(pod, it, selecting, naming)).collect();
    }
    let is_by_account = naming == Naming::Qualified && annotated_service_name(pod).is_none();
    let by_account = is_by_account.then(|| name_from_account(pod, selecting, services));
    vec![by_account.flatten().unwrap_or_else(|| name(pod, selecting, naming))]
}

fn name_from_annotation(pod: &Pod, value: &str, selecting: &[&Service], naming: Naming) -> Name {
    let namespace = pod.namespace().unwrap_or_default();
    let service = naming.annotated_service(value, &namespace);
    let short = naming.without_suffix(&service, &namespace).filter(|_| naming == Naming::Qualified);
    let kubernetes_service = matching_service_name(short.unwrap_or(value), selecting);
    Name { service, kubernetes_service, ambiguous: Vec::new() }
}

/// Returns the qualified name of the pod's ServiceAccount, if a Service or the pod's workload has
/// that name. The pods of one application then share an identity, whichever Services select them.
fn name_from_account(pod: &Pod, selecting: &[&Service], services: &[&Service]) -> Option<Name> {
    let account = pod::service_account(pod);
    let has_name = |it: &&Service| it.metadata.name.as_deref() == Some(account) && !is_ignored(it);
    let workloads = pod::workloads(pod);
    let is_workload =
        workloads.contains(&account) || workloads.is_empty() && pod.name_any() == account;
    if !pod::has_own_account(pod) || !(is_workload || services.iter().any(has_name)) {
        return None;
    }
    // A Service for metrics must not move the default port away from the application.
    let serving = selecting.iter().filter(|it| has_name(it) || !protocols::is_for_monitoring(it));
    let serving: Vec<&Service> = serving.copied().collect();
    let kubernetes_service = best_ranked_services(pod, &serving, &workloads).first().copied();
    Some(Name {
        service: Naming::Qualified.service(account, &pod.namespace().unwrap_or_default()),
        kubernetes_service: kubernetes_service.map(Service::name_any),
        ambiguous: Vec::new(),
    })
}

/// Returns `name` if one of the Services has that name.
fn matching_service_name(name: &str, selecting: &[&Service]) -> Option<String> {
    selecting.iter().any(|service| service.name_any() == name).then(|| name.to_owned())
}

/// Returns the name of a single-service pod. `selecting` lists the Services that select the pod.
fn name(pod: &Pod, selecting: &[&Service], naming: Naming) -> Name {
    let namespace = pod.namespace().unwrap_or_default();
    if let Some(service) = annotations::get(pod.annotations(), ANNOTATION_SERVICE) {
        return name_from_annotation(pod, service.trim(), selecting, naming);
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
    let mut best = best_ranked_services(pod, selecting, &names);
    if naming != Naming::Qualified {
        move_late_services_to_end(&mut best);
    }
    let mut chosen: Vec<String> = best.into_iter().map(Service::name_any).collect();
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
    Name { service: fallback_name(&namespace), kubernetes_service: None, ambiguous: Vec::new() }
}

/// Ranks the Services that select a pod, and returns those that tie for first place. The pod takes
/// its name from the first Service in the result.
///
/// The criteria are, in order: the Service targets the annotated port, is named after the
/// ServiceAccount, is named after the workload, and is not headless. Ties are sorted by name.
pub fn best_ranked_services<'a>(
    pod: &Pod,
    selecting: &[&'a Service],
    workload: &[&str],
) -> Vec<&'a Service> {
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
    selecting.iter().copied().filter(|service| Some(rank(service)) == best).collect()
}

/// Sorts Services last if they were created long after the oldest one, so that adding a Service does
/// not rename the pods.
fn move_late_services_to_end(best: &mut [&Service]) {
    let created =
        |service: &Service| service.creation_timestamp().map_or(0, |time| time.0.as_second());
    let first = best.iter().map(|service| created(service)).min().unwrap_or_default();
    best.sort_by_key(|service| created(service) > first + INSTALL_WINDOW_SECONDS);
}

/// Checks that `namespace` owns the service name, or can become its owner.
pub fn check_available(service: &str, namespace: &str, owners: &Owners) -> Result<(), ClaimError> {
    let folded = fold(service);
    let claimed = owners.get(&*folded).map(String::as_str);
    if let Some(owner) = suffix_owner(owners, &folded)
        && owner != namespace
        && claimed != Some(namespace)
    {
        let (service, owner) = (service.to_owned(), owner.to_owned());
        return Err(ClaimError::ForeignSuffix { service, owner });
    }
    let reserved_for = folded.strip_prefix(FALLBACK_PREFIX).filter(|rest| !rest.contains('.'));
    if claimed.is_none() && reserved_for.is_some_and(|reserved_for| reserved_for != namespace) {
        return Err(ClaimError::ForeignFallback(service.to_owned()));
    }
    match check_owner(service, namespace, claimed) {
        Err(claim::ClaimError::Unclaimed(_)) if !is_below_name_limit(owners, namespace) => {
            Err(ClaimError::TooMany(namespace.to_owned()))
        }
        Ok(()) | Err(claim::ClaimError::Unclaimed(_)) => Ok(()),
        Err(taken) => Err(taken.into()),
    }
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
    check_available(&service, &namespace, owners)?;
    let matches_name = |given: &str| naming.matches_catalog_name(given, &namespace, &service);
    if is_stand_in_of(pod, &service, naming)
        || selecting.iter().any(|selecting| matches_name(&selecting.name_any()))
    {
        return Ok(());
    }
    let account = pod::service_account(pod);
    if !matches_name(account) {
        let short =
            naming.without_suffix(&service, &namespace).filter(|_| naming == Naming::Qualified);
        let service = short.unwrap_or(&service).to_owned();
        return Err(ClaimError::NotQualified { service, account: account.to_owned(), namespace });
    }
    if !pod::has_own_account(pod) {
        return Err(ClaimError::DefaultAccount);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
