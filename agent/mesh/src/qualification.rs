//! Decides whether a Kubernetes namespace may start or stop using qualified names.
//!
//! INVARIANT: a namespace becomes qualified only if no name with its suffix belongs to anyone else.
//! Intentions match `*.prod` by the text of a name, so such a name would gain the namespace's
//! rights.

use lictor_api::{
    contract::{META_K8S_NAMESPACE, META_K8S_PINNED_SOURCES, META_K8S_RESOURCE, META_POD_UID},
    namespace::{self, Pattern, is_namespace_name, qualify, wildcard},
    types::{
        claim::{Claim, ClaimChanges, ClaimedBy},
        intention::{IntentionAction, ServiceIntentions},
    },
};
use lictor_core::{
    fsm::ClaimCommand,
    state::{Instance, State},
};

use crate::intention::{self, IntentionRef};

/// How to treat the unqualified names that a namespace already owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conversion {
    /// Refuse if there are any.
    Never,
    /// Release them, unless a deny intention could lapse.
    IfSafe,
    Forced,
}

/// The reason why a namespace keeps its kind of names, or why a name cannot change its owner.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant is its documentation")]
pub enum QualificationError {
    #[error("{0:?} is not a namespace: use up to 63 lowercase letters, digits or '-'")]
    InvalidName(String),
    #[error("the namespace \"default\" holds the unqualified names, so it cannot be qualified")]
    Default,
    #[error(
        "namespace {namespace:?} already owns the name {service:?}; to rename its services, run: \
         lictor claims qualify {namespace}"
    )]
    OwnsNames { namespace: String, service: String },
    #[error(
        "namespace {0:?} owns no service name, so there is nothing to convert; check its spelling, \
         or give it the label lictor.dev/qualified-names=true"
    )]
    NothingToConvert(String),
    #[error(
        "namespace {namespace:?} has intentions for {destination:?}, which is not its service; an \
         administrators' namespace cannot be converted, so move these intentions first"
    )]
    Administrative { namespace: String, destination: String },
    #[error(
        "the source {source_name:?} of the intentions for {destination} would mean another service \
         after the conversion; add a namespace field to it first, or accept the change with -force"
    )]
    SourceChanges { source_name: String, destination: String },
    #[error(
        "service {service:?} has the suffix of namespace {namespace:?} but does not belong to it; \
         remove that service and run \"lictor claims release {service}\", or move it into the \
         namespace with \"lictor claims set {service} {namespace}\""
    )]
    SuffixInUse { namespace: String, service: String },
    #[error(
        "namespace {namespace:?} has pods of {service:?}, and deny intentions would lapse while \
         they are renamed; scale its workloads to zero and wait until their pods are gone"
    )]
    HasPods { namespace: String, service: String },
    #[error(
        "the intention {source_name} => {destination} would not apply to the new name {renamed:?}; \
         add the same intention for that name first, or accept the change with -force"
    )]
    IntentionLapses { source_name: String, destination: String, renamed: String },
    #[error(
        "namespace {namespace:?} keeps its qualified names while it owns {service:?}; remove its \
         workloads and release their names first"
    )]
    InUse { namespace: String, service: String },
    #[error("service name {service:?} can belong only to the qualified namespace {owner:?}")]
    ForeignSuffix { service: String, owner: String },
    #[error("namespace {namespace:?} has qualified names, so assign {service}.{namespace} instead")]
    MissingSuffix { namespace: String, service: String },
}

/// Returns the command that gives `namespace` qualified names. `since` is the current time.
///
/// # Errors
/// The first obstacle.
pub fn qualify_command(
    state: &State,
    namespace: &str,
    conversion: Conversion,
    since: String,
) -> Result<ClaimCommand, QualificationError> {
    if !is_namespace_name(namespace) || namespace.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Err(QualificationError::InvalidName(namespace.to_owned()));
    }
    if namespace == namespace::DEFAULT {
        return Err(QualificationError::Default);
    }
    if state.claims.is_qualified(namespace) {
        return Ok(ClaimCommand::Update(ClaimChanges::default()));
    }
    let (mut kept, old): (Vec<Claim>, Vec<Claim>) =
        claims_of(state, namespace).cloned().partition(Claim::is_assigned_with_suffix);
    match (old.first(), conversion) {
        (Some(Claim { service, .. }), Conversion::Never) => {
            let (namespace, service) = (namespace.to_owned(), service.clone());
            return Err(QualificationError::OwnsNames { namespace, service });
        }
        (None, Conversion::Never) => {}
        (None, _) => return Err(QualificationError::NothingToConvert(namespace.to_owned())),
        (_, Conversion::Forced) => check_not_administrative(state, namespace)?,
        (_, Conversion::IfSafe) => {
            check_not_administrative(state, namespace)?;
            check_own_sources(state, namespace)?;
            check_conversion(state, namespace, &old)?;
        }
    }
    if let Some(service) = find_foreign_name(state, namespace) {
        return Err(QualificationError::SuffixInUse { namespace: namespace.to_owned(), service });
    }
    let by = match conversion {
        Conversion::Never => ClaimedBy::Service,
        Conversion::IfSafe | Conversion::Forced => ClaimedBy::Administrator,
    };
    let (service, namespace) = (wildcard(namespace), namespace.to_owned());
    let gone = Vec::from_iter((!old.is_empty()).then(|| namespace.clone()));
    kept.push(Claim { service, namespace, since, by, ..Claim::default() });
    Ok(ClaimCommand::Update(ClaimChanges { gone, made: kept, ended: Vec::new() }))
}

/// Checks that a qualified namespace may go back to unqualified names.
///
/// # Errors
/// The namespace still owns a name.
pub fn check_unqualify(state: &State, namespace: &str) -> Result<(), QualificationError> {
    let record = wildcard(namespace);
    let mut names = claims_of(state, namespace).filter(|claim| claim.service != record);
    names.next().filter(|_| state.claims.is_qualified(namespace)).map_or(Ok(()), |claim| {
        let (namespace, service) = (namespace.to_owned(), claim.service.clone());
        Err(QualificationError::InUse { namespace, service })
    })
}

/// Checks that an administrator's assignment keeps every qualified name in its namespace.
///
/// # Errors
/// The name and the namespace do not fit together.
pub fn check_assignment(state: &State, claim: &Claim) -> Result<(), QualificationError> {
    let (service, namespace) = (claim.service.clone(), claim.namespace.clone());
    match state.claims.qualified_namespace_of(&claim.service) {
        Some(owner) if !owner.eq_ignore_ascii_case(&namespace) => {
            Err(QualificationError::ForeignSuffix { service, owner: owner.to_owned() })
        }
        None if state.claims.is_qualified(&namespace) => {
            Err(QualificationError::MissingSuffix { namespace, service })
        }
        _ => Ok(()),
    }
}

fn claims_of<'a>(state: &'a State, namespace: &'a str) -> impl Iterator<Item = &'a Claim> {
    state.claims.list().map(|claim| &**claim).filter(move |claim| claim.namespace == namespace)
}

fn is_pod_in(instance: Instance<'_>, namespace: &str) -> bool {
    let meta = &instance.service.meta;
    meta.contains_key(META_POD_UID)
        && meta.get(META_K8S_NAMESPACE).is_some_and(|it| it == namespace)
}

/// Returns a claimed or registered name that has the suffix of `namespace` but another owner.
fn find_foreign_name(state: &State, namespace: &str) -> Option<String> {
    let mesh = state.catalog.mesh(None);
    let claimed = state.claims.list().map(|claim| claim.service.as_str());
    let registered = state.catalog.service_names().map(|name| name.as_str());
    let names = claimed.chain(registered).chain(mesh.services().map(|name| name.as_str()));
    let mut names = names.filter(|name| Pattern::Namespace(namespace).matches(name));
    let is_foreign = |name: &&str| match state.claims.owner(name) {
        Some(owner) => owner != namespace,
        // The pods of a deleted and recreated namespace can outlast its claims.
        None => {
            let proxies = state.catalog.connect_instances(name);
            !state.catalog.service_instances(name).chain(proxies).all(|it| is_pod_in(it, namespace))
        }
    };
    names.find(is_foreign).map(str::to_owned)
}

/// After a conversion, the namespace's resources would protect its own names instead of the mesh.
fn check_not_administrative(state: &State, namespace: &str) -> Result<(), QualificationError> {
    let is_foreign = |name: &str| {
        Pattern::parse(name).is_wildcard()
            || state.claims.owner(name).is_some_and(|it| it != namespace)
    };
    let mut own =
        state.config_entries.intentions().filter(|entry| is_resource_in(entry, namespace));
    own.find(|entry| is_foreign(&entry.name)).map_or(Ok(()), |entry| {
        let (namespace, destination) = (namespace.to_owned(), entry.name.clone());
        Err(QualificationError::Administrative { namespace, destination })
    })
}

/// Checks that the namespace's resources restrict no other namespace's service by a short name.
fn check_own_sources(state: &State, namespace: &str) -> Result<(), QualificationError> {
    let own = state.config_entries.intentions().filter(|entry| is_resource_in(entry, namespace));
    let changes = |IntentionRef { entry, source }: &IntentionRef<'_>| {
        let pinned = entry.meta.get(META_K8S_PINNED_SOURCES);
        let keeps_meaning = match Pattern::parse(&source.name) {
            // A deny for `*` still covers all namespaces, but permissions do not.
            Pattern::Any => source.permissions.is_empty(),
            pattern => {
                pattern.is_wildcard()
                    || source.name.contains('.')
                    || state.claims.owner(&source.name) == Some(namespace)
            }
        };
        source.action != Some(IntentionAction::Allow)
            && !keeps_meaning
            && !pinned.is_some_and(|names| names.split(',').any(|name| name == source.name))
    };
    intention::list(own).into_iter().find(changes).map_or(Ok(()), |it| {
        let (source_name, destination) = (it.source.name.clone(), it.entry.name.clone());
        Err(QualificationError::SourceChanges { source_name, destination })
    })
}

/// Checks that no deny intention lapses if `namespace` gives up the names in `old`.
fn check_conversion(
    state: &State,
    namespace: &str,
    old: &[Claim],
) -> Result<(), QualificationError> {
    let entries = &state.config_entries;
    for Claim { service, .. } in old {
        if state.catalog.connect_instances(service).any(|it| is_pod_in(it, namespace)) {
            let (namespace, service) = (namespace.to_owned(), service.clone());
            return Err(QualificationError::HasPods { namespace, service });
        }
        let short = service.strip_suffix(&format!("-{namespace}")).unwrap_or(service);
        let renamed = qualify(short, namespace).into_owned();
        let successors = [qualify(service, namespace).into(), renamed.clone(), wildcard(namespace)];
        let as_source = intention::for_source(entries, service).into_iter().filter(|it| {
            let has_successor = it.entry.sources.iter().any(|it| successors.contains(&it.name));
            it.source.name == *service && !has_successor
        });
        let has_successor = successors.iter().any(|name| entries.intentions_for(name).is_some());
        let as_destination =
            intention::list(entries.intentions_for(service).filter(|_| !has_successor));
        let lapses = |it: &IntentionRef<'_>| !it.allows() && !is_resource_in(it.entry, namespace);
        if let Some(IntentionRef { entry, source }) = as_source.chain(as_destination).find(lapses) {
            let (source_name, destination) = (source.name.clone(), entry.name.clone());
            return Err(QualificationError::IntentionLapses { source_name, destination, renamed });
        }
    }
    Ok(())
}

/// The operator rewrites the entries of a namespace's own resources with the new names.
fn is_resource_in(entry: &ServiceIntentions, namespace: &str) -> bool {
    let resource = entry.meta.get(META_K8S_RESOURCE).and_then(|it| it.split_once('/'));
    resource.is_some_and(|(found, _)| found == namespace)
}
