//! Applies BackendTLSPolicies to the ports of Services.
//!
//! INVARIANT: a port whose policy is invalid gets no traffic. It never gets plaintext instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lictor_api::types::gateway_api::{BackendTls, ObjectName};
use lictor_operator_base::contract::GATEWAY_CONTROLLER;
use lictor_validation::quote;

use crate::{
    ca_bundles::CaBundles,
    conditions::{ACCEPTED, Conditions, RESOLVED_REFS},
    hostnames::check_hostname,
    inputs::{BackendService, Inputs},
    objects::{
        BackendTlsPolicy, GROUP, ParentReference, PolicyTarget, RouteParentStatus, TLS_POLICY,
        TlsPolicySpec,
    },
    outputs::Outputs,
    problem::{Problem, check_fields},
};

/// The namespace and name of a policy.
pub(super) type PolicyKey<'a> = &'a (String, String);

/// A policy, and the port name in one of its targets.
type Target<'a> = (PolicyKey<'a>, Option<&'a str>);

pub(super) struct TlsPolicies<'a> {
    inputs: Inputs<'a>,
    policies: BTreeMap<PolicyKey<'a>, Resolved>,
    /// By namespace and Service, oldest first.
    by_service: BTreeMap<&'a str, BTreeMap<&'a str, Vec<Target<'a>>>>,
}

struct Resolved {
    settings: Result<Arc<BackendTls>, Problem>,
    unresolved: Option<Problem>,
}

/// The names of the gateways' records that use each policy.
pub(super) type PolicyUses<'a> = BTreeMap<PolicyKey<'a>, BTreeSet<ObjectName>>;

impl<'a> TlsPolicies<'a> {
    /// `bundles` is `None` without Gateways, because the operator may then not read ConfigMaps.
    pub(super) fn new(inputs: Inputs<'a>, mut bundles: Option<&mut CaBundles<'_>>) -> Self {
        let (mut policies, mut by_service) =
            (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, Vec<_>>>::new());
        let mut objects = Vec::from_iter(inputs.tls_policies);
        objects.sort_by_key(|(_, policy)| policy.created());
        for (key, policy) in objects {
            for target in targets(&policy.spec) {
                let own = by_service
                    .entry(key.0.as_str())
                    .or_default()
                    .entry(target.name.as_str())
                    .or_default();
                own.push((key, target.section_name.as_deref()));
            }
            if let Some(bundles) = bundles.as_deref_mut() {
                policies.insert(key, resolve(&key.0, &policy.spec, inputs, bundles));
            }
        }
        Self { inputs, policies, by_service }
    }

    /// Returns the policy of a port. A policy that names the port wins, and then the older one.
    pub(super) fn find(&self, service: &ObjectName, port_name: &str) -> Option<PolicyKey<'a>> {
        let candidates = self.candidates(&service.namespace, &service.name);
        let with_section = |wanted| candidates.iter().find(|(_, section)| *section == wanted);
        with_section(Some(port_name)).or_else(|| with_section(None)).map(|(key, _)| *key)
    }

    /// Returns the policies that need a status for a Gateway that uses this port.
    pub(super) fn concerned(
        &self,
        name: &ObjectName,
        service: &BackendService,
        port_name: &str,
    ) -> Vec<PolicyKey<'a>> {
        let is_other_port = |section: &str| section != port_name && has_port(service, section);
        let candidates = self.candidates(&name.namespace, &name.name).iter();
        candidates
            .filter(|(_, section)| !section.is_some_and(is_other_port))
            .map(|(key, _)| *key)
            .collect()
    }

    pub(super) fn settings(&self, key: PolicyKey<'_>) -> Result<Arc<BackendTls>, Problem> {
        let settings = self.policies.get(key).map(|it| it.settings.as_ref());
        settings.and_then(Result::ok).cloned().ok_or_else(|| {
            let cause = settings.and_then(Result::err).map_or("", |it| it.message.as_str());
            let message = format!("the BackendTLSPolicy {} is not valid: {cause}", quote(&key.1));
            Problem::new("PolicyInvalid", message)
        })
    }

    /// `gateways` has the namespace and name of each Gateway, by the name of its record.
    pub(super) fn add_statuses(
        &self,
        uses: &PolicyUses<'a>,
        gateways: &BTreeMap<&ObjectName, &(String, String)>,
        outputs: &mut Outputs,
    ) {
        for (key, policy) in self.inputs.tls_policies {
            let users = uses.get(key).into_iter().flatten().filter_map(|name| gateways.get(name));
            let entries =
                Vec::from_iter(users.filter_map(|gateway| self.status(key, policy, gateway)));
            // A status belongs to a Gateway, and no Gateway uses a misspelt Service.
            if entries.is_empty() && !gateways.is_empty() {
                let problems =
                    targets(&policy.spec).filter_map(|it| self.check_target(key, it).err());
                outputs.problems_without_status.extend(
                    problems.map(|it| format!("{TLS_POLICY} {}/{} ({})", key.0, key.1, it.message)),
                );
            }
            let mut stored = policy.status.iter().flat_map(|status| &status.ancestors);
            if !entries.is_empty() || stored.any(|it| it.controller_name == GATEWAY_CONTROLLER) {
                outputs.tls_policy_statuses.insert(key.clone(), entries);
            }
        }
    }

    fn candidates(&self, namespace: &str, service: &str) -> &[Target<'a>] {
        self.by_service.get(namespace).and_then(|it| it.get(service)).map_or(&[], Vec::as_slice)
    }

    fn status(
        &self,
        key: PolicyKey<'a>,
        policy: &BackendTlsPolicy,
        (namespace, name): &(String, String),
    ) -> Option<RouteParentStatus> {
        let Resolved { settings, unresolved } = self.policies.get(key)?;
        let of_targets =
            targets(&policy.spec).try_for_each(|target| self.check_target(key, target));
        let rejection = of_targets.as_ref().err().or(settings.as_ref().err());
        let mut conditions = Conditions::new(policy.metadata.generation);
        conditions.report(ACCEPTED, rejection, "the gateway uses TLS for the policy's targets");
        conditions.report(RESOLVED_REFS, unresolved.as_ref(), "all references are resolved");
        Some(RouteParentStatus {
            parent_ref: ParentReference {
                group: Some(GROUP.to_owned()),
                kind: Some("Gateway".to_owned()),
                namespace: Some(namespace.clone()),
                name: name.clone(),
                ..ParentReference::default()
            },
            controller_name: GATEWAY_CONTROLLER.to_owned(),
            conditions: conditions.list,
            ..RouteParentStatus::default()
        })
    }

    fn check_target(&self, key: PolicyKey<'a>, target: &PolicyTarget) -> Result<(), Problem> {
        let (name, section) = (quote(&target.name), target.section_name.as_deref());
        let service = self.inputs.services.get(&(key.0.clone(), target.name.clone()));
        if !service.is_some_and(|it| section.is_none_or(|port| has_port(it, port))) {
            let port =
                section.map(|it| format!(" with the port {}", quote(it))).unwrap_or_default();
            let message = format!(
                "there is no Service {name}{port}, so the policy does not protect it: correct targetRefs"
            );
            return Err(Problem::new("TargetNotFound", message));
        }
        match self.candidates(&key.0, &target.name).iter().find(|it| it.1 == section) {
            Some((winner, _)) if *winner != key => Err(Problem::new(
                "Conflicted",
                format!(
                    "the older policy {} applies to the Service {name}: remove one of them",
                    quote(&winner.1)
                ),
            )),
            _ => Ok(()),
        }
    }
}

/// Includes the targets with a misspelt group or kind, so that their Services get no plaintext.
/// The kinds of other APIs are left to their controllers.
fn targets(spec: &TlsPolicySpec) -> impl Iterator<Item = &PolicyTarget> {
    spec.target_refs.iter().chain(&spec.target_ref).filter(|it| {
        !it.group.contains('.') || it.group == GROUP || it.kind.eq_ignore_ascii_case("Service")
    })
}

fn check_kind(target: &PolicyTarget) -> Result<(), Problem> {
    if matches!(target.group.as_str(), "" | "core") && target.kind == "Service" {
        return Ok(());
    }
    let (name, kind, group) = (quote(&target.name), quote(&target.kind), quote(&target.group));
    Err(Problem::unsupported(format!(
        "the target {name} has the kind {kind} in the group {group}: use the kind Service and the \
         group \"\""
    )))
}

fn has_port(service: &BackendService, name: &str) -> bool {
    service.ports.iter().any(|port| port.name == name)
}

fn resolve(
    namespace: &str,
    spec: &TlsPolicySpec,
    inputs: Inputs<'_>,
    bundles: &mut CaBundles<'_>,
) -> Resolved {
    let mut references = spec.validation.ca_certificate_refs.clone();
    // The CRD has no such field, and the record has no place for it.
    references.iter_mut().for_each(|reference| reference.namespace = None);
    let cas = bundles.resolve((TLS_POLICY, namespace), &references, "InvalidKind");
    let settings =
        convert(spec).map_err(|it| it.with_reason("Invalid")).and_then(|mut settings| {
            if !settings.includes_system_cas {
                cas.check()?;
            }
            inputs.check_tls_level("BackendTLSPolicies")?;
            settings.ca_bundles = cas.names.iter().map(|it| it.name.clone()).collect();
            Ok(Arc::new(settings))
        });
    Resolved { settings, unresolved: cas.unresolved }
}

/// Returns the settings without the CAs of ConfigMaps.
fn convert(spec: &TlsPolicySpec) -> Result<BackendTls, Problem> {
    let validation = &spec.validation;
    check_fields("spec", &spec.unknown)?;
    targets(spec).try_for_each(check_kind)?;
    check_fields("options", &spec.options)?;
    check_fields("validation", &validation.unknown)?;
    if validation.hostname.is_empty() || validation.hostname.starts_with('*') {
        return Err(Problem::unsupported(
            "validation.hostname is empty or a wildcard: set the name of the server",
        ));
    }
    check_hostname(&validation.hostname)?;
    let includes_system_cas = match validation.well_known_cas.as_str() {
        "" => false,
        "System" => true,
        other => return Err(Problem::keyword("wellKnownCACertificates", other, "System")),
    };
    let server_name = validation.hostname.clone();
    let mut settings = BackendTls { server_name, includes_system_cas, ..BackendTls::default() };
    for name in &validation.subject_alt_names {
        check_fields("subjectAltNames", &name.unknown)?;
        match name.r#type.as_str() {
            "Hostname" => {
                check_hostname(&name.hostname)?;
                settings.dns_names.push(name.hostname.clone());
            }
            "URI" => settings.uris.push(name.uri.clone()),
            other => {
                return Err(Problem::keyword("subjectAltNames.type", other, "Hostname or URI"));
            }
        }
    }
    Ok(settings)
}
