//! Finds the intentions that the pods of their destination do not enforce. Performs no I/O.
//!
//! A message names no pod, so that it stays the same while pods are replaced.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{list::join_first, names::ANY, namespace::patterns_matching};
use lictor_injection::{
    exposure::{EXCLUDE_INBOUND_PORTS, PodExposures},
    overruled::SharedPorts,
};
use lictor_operator_base::{
    claims::{self, Naming},
    config::Config,
};

use super::{notices::MAX_ITEMS_PER_WARNING, rules::MeshSecurityRules};
use crate::{catalog::registration::Notice, watch::cache::Key};

/// Reason for a destination with a pod that has no sidecar.
pub(in crate::controllers) const NO_SIDECAR: &str = "NoSidecar";

/// Summary of how callers can bypass the sidecars of the pods that share one mesh service name.
#[derive(Default)]
struct IdentityExposure<'a> {
    namespace: &'a str,
    has_direct_pods: bool,
    excluded_ports: BTreeSet<u16>,
}

/// One way around the intentions of a destination.
#[derive(Clone)]
struct Bypass<'a> {
    /// The namespace of the pods.
    namespace: &'a str,
    reason: &'static str,
    note: String,
}

/// The first bypass of each destination, including wildcards.
#[derive(Default)]
struct Bypasses<'a>(BTreeMap<String, Bypass<'a>>);

impl<'a> Bypasses<'a> {
    /// Records a bypass of `service` and of the wildcards that include it. `*` includes only the
    /// services of the mesh.
    fn add(&mut self, service: &str, is_in_mesh: bool, bypass: &Bypass<'a>) {
        for pattern in patterns_matching(service).filter(|pattern| is_in_mesh || pattern != ANY) {
            self.0.entry(pattern.into_owned()).or_insert_with(|| bypass.clone());
        }
    }
}

/// Returns the first reason why each ServiceIntentions object is not enforced. `unprotected` are the
/// Services that lead to a pod without a sidecar.
pub(super) fn find_unenforced(
    pods: &PodExposures,
    unprotected: Option<&BTreeSet<Key>>,
    rules: &MeshSecurityRules,
    config: &Config,
) -> Vec<Notice> {
    let mut identities = BTreeMap::<&str, IdentityExposure<'_>>::new();
    let mut services = BTreeMap::<(&str, &str), BTreeSet<&str>>::new();
    for (namespace, pod) in pods.pods() {
        for name in pod.identities.iter().chain(pod.shared_ports.iter().flatten()) {
            let identity = identities.entry(name.as_str()).or_default();
            identity.namespace = namespace;
            identity.has_direct_pods |= !pod.is_transparent;
            identity.excluded_ports.extend(&pod.excluded_ports);
        }
        for service in &pod.services {
            let selected = services.entry((namespace, service.name.as_str())).or_default();
            selected.extend(pod.identities.iter().map(String::as_str));
        }
    }
    let mut bypasses = Bypasses::default();
    for (namespace, service) in unprotected.into_iter().flatten() {
        let note = format!(
            "any pod can connect to Service {service} in namespace {namespace} without mTLS or \
             intentions, because it has pods without a sidecar; label the namespace with \
             lictor.dev/connect-inject=true or annotate the workload, and restart it"
        );
        let bypass = Bypass { namespace, reason: NO_SIDECAR, note };
        let naming = Naming::configured(&config.inject).in_namespace(&rules.owners, namespace);
        let name = naming.service(service, namespace);
        if claims::owner(&rules.owners, &name) == Some(namespace) {
            bypasses.add(&name, rules.owners.contains_key(&name), &bypass);
        }
        // A Service of several workloads does not show to which one the other pods belong.
        let selected = services.get(&(namespace.as_str(), service.as_str()));
        if let Some(name) = selected.filter(|names| names.len() == 1).and_then(BTreeSet::first) {
            bypasses.add(name, true, &bypass);
        }
    }
    for (name, identity) in &identities {
        if let Some(note) = open_ports_message(name, identity, rules, config) {
            bypasses.add(
                name,
                true,
                &Bypass { namespace: identity.namespace, reason: "PortsOpen", note },
            );
        }
    }
    let shared = SharedPorts::new(pods, rules.intentions.iter().map(|(_, written)| written));
    let notices = rules.intentions.iter().filter_map(|(about, written)| {
        let namespace = about.namespace.as_deref().unwrap_or_default();
        let bypass = bypasses
            .0
            .get(&written.destination)
            .filter(|bypass| bypass.namespace == namespace || config.is_admin_namespace(namespace));
        let (reason, note) = match bypass {
            Some(bypass) => (bypass.reason, bypass.note.clone()),
            None => ("Conflict", shared.find_overruled(written)?),
        };
        Some(Notice { about: about.clone(), reason, note })
    });
    notices.collect()
}

/// Returns a message that explains how callers can bypass the intentions of the service `name`.
/// Returns `None` if they cannot.
fn open_ports_message(
    name: &str,
    identity: &IdentityExposure<'_>,
    rules: &MeshSecurityRules,
    config: &Config,
) -> Option<String> {
    let namespace = identity.namespace;
    if config.inject.closed_namespaces.iter().any(|closed| closed == namespace) {
        return None;
    }
    let cause = if identity.has_direct_pods {
        format!(
            "its pods have no transparent proxy; remove the setting that turns it off and restart \
             them, or add {namespace} to the chart value connectInject.networkPolicy.namespaces"
        )
    } else if rules.is_permissive(name) {
        "it is in permissive mode; set mutualTLSMode: strict in its ServiceDefaults once all \
         callers have a sidecar"
            .to_owned()
    } else if identity.excluded_ports.is_empty() {
        return None;
    } else {
        format!(
            "these ports bypass its sidecar: {}; to close them, remove them from the annotation \
             {EXCLUDE_INBOUND_PORTS}, let the sidecar relay the probes, and restart the pods",
            join_first(&identity.excluded_ports, MAX_ITEMS_PER_WARNING)
        )
    };
    Some(format!("any pod can connect to {name} without mTLS or intentions, because {cause}"))
}
