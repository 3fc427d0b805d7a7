//! Protects the config entries that Kubernetes resources manage. See [`lictor_api::types::managed_entry`].
//!
//! This is no access control. It keeps a client from making a change that the operator would undo.

use lictor_api::{
    contract::META_K8S_RESOURCE,
    list::join_first,
    names::ANY,
    namespace::{self, DEFAULT},
    peer_name,
    types::{
        claim::MACHINES,
        config_entry::{
            ConfigEntry, IntentionAction, SERVICE_INTENTIONS, ServiceIntentions, SourceIntention,
            unapplied::WARNING_HEADER,
        },
        managed_entry::{KEEP_OWNER, META_EMERGENCY_DENY, OWNER_PARAMETER, RELEASE_OWNER},
    },
};
use lictor_core::{
    acl::Principal,
    fsm::{Command, ConfigEntryCommand, IntentionCommand},
    state::State,
};
use lictor_mesh::intention;

use super::{Context, HttpError, Request, Response};

/// Maximum number of sources that a warning names.
const MAX_NAMED_SOURCES: usize = 20;

/// The command to propose for a client's change.
pub(super) struct Change {
    pub(super) command: Command,
    /// Tells the client how the change affects a resource.
    pub(super) warning: Option<String>,
}

/// Adds the warning of a [`Change`] to its response.
pub(super) fn with_owner_warning(response: Response, warning: Option<String>) -> Response {
    match warning {
        Some(warning) => response.with_header(WARNING_HEADER, &warning),
        None => response,
    }
}

/// Returns the change to make for `command`, which the caller has authorized and validated.
///
/// # Errors
/// [`HttpError::ManagedEntry`] if the operator would undo the command.
pub(super) async fn respect_owner(
    cx: &Context,
    request: &Request,
    command: Command,
) -> Result<Change, HttpError> {
    let unchanged = |command: Command| Ok(Change { command, warning: None });
    let releases = match request.param(OWNER_PARAMETER) {
        None => false,
        Some(RELEASE_OWNER) => true,
        Some(KEEP_OWNER) => return unchanged(command),
        Some(other) => return Err(HttpError::OwnerParameter(other.to_owned())),
    };
    if matches!(cx.caller()?.principal(), Principal::Operator) {
        return unchanged(command);
    }
    let state = cx.current().await?;
    let stored = target(&command).and_then(|(kind, name)| state.config_entries.get(kind, name));
    let Some(managed) = stored.and_then(|entry| Managed::of(entry, &state)) else {
        return unchanged(command);
    };
    if releases {
        return Ok(managed.release(command));
    }
    // A secondary forwards its operator's writes with the replication token, so only their form
    // identifies them.
    let own_datacenter = cx.agent.forwarder.datacenter();
    let is_of_secondary = managed.entry.operator().is_some_and(|(name, _)| name != own_datacenter);
    match command {
        Command::Intention(command) => managed.of_source(&command).change_intention(*command),
        _ if is_of_secondary && request.peer.is_forwarded() && request.has("cas") => {
            unchanged(command)
        }
        _ => Err(managed.refusal("change or delete that resource instead")),
    }
}

/// Returns the kind and the name of the entry that `command` changes.
fn target(command: &Command) -> Option<(&str, &str)> {
    match command {
        Command::ConfigEntry(command) => Some(match &**command {
            ConfigEntryCommand::Upsert { entry, .. } => (entry.kind(), entry.name()),
            ConfigEntryCommand::Delete { kind, name, .. } => (kind, name),
        }),
        Command::Intention(command) => {
            let (IntentionCommand::Upsert { destination, .. }
            | IntentionCommand::Delete { destination, .. }) = &**command;
            Some((SERVICE_INTENTIONS, destination))
        }
        _ => None,
    }
}

/// A stored entry that a resource manages.
struct Managed<'a> {
    entry: &'a ConfigEntry,
    /// The resource, as `namespace/name`. Merged resources have only the plural of their kind.
    resource: &'a str,
    state: &'a State,
}

impl<'a> Managed<'a> {
    fn of(entry: &'a ConfigEntry, state: &'a State) -> Option<Self> {
        Some(Self { entry, resource: entry.managing_resource()?, state })
    }

    /// Selects the resource that has written the source of `command`, if several share the entry.
    fn of_source(self, command: &IntentionCommand) -> Self {
        let source = self.source(match command {
            IntentionCommand::Upsert { source, .. } => &source.name,
            IntentionCommand::Delete { source, .. } => source,
        });
        let listed = source.and_then(|source| source.legacy_meta.get(META_K8S_RESOURCE));
        let first = listed.and_then(|listed| listed.split(',').next());
        Self { resource: first.unwrap_or(self.resource), ..self }
    }

    fn refusal(&self, advice: &str) -> HttpError {
        let (kind, name, resource) = (self.entry.kind(), self.entry.name(), self.resource);
        // Each CRD has its entry's kind as a short name.
        let command = match resource.split_once('/') {
            Some((namespace, object)) => format!("kubectl -n {namespace} edit {kind} {object}"),
            None => format!("kubectl get {resource} -A"),
        };
        HttpError::ManagedEntry(format!(
            "the Kubernetes resource {resource} manages {kind} {name:?}, so {advice}: {command}. To \
             take the entry from the resource, pass -release (?{OWNER_PARAMETER}={RELEASE_OWNER})"
        ))
    }

    fn intentions(&self) -> Option<&'a ServiceIntentions> {
        match self.entry {
            ConfigEntry::ServiceIntentions(intentions) => Some(intentions),
            _ => None,
        }
    }

    fn source(&self, name: &str) -> Option<&'a SourceIntention> {
        self.intentions()?.sources.iter().find(|source| source.name == name)
    }

    /// Accepts an emergency deny or its removal, and refuses all other changes.
    fn change_intention(&self, command: IntentionCommand) -> Result<Change, HttpError> {
        let (destination, resource) = (self.entry.name(), self.resource);
        let lift = |source: &str| format!("lictor intention delete '{source}' '{destination}'");
        let (source, warning) = match command {
            IntentionCommand::Upsert { mut source, .. }
                if source.action == Some(IntentionAction::Deny) && !self.renames(&source) =>
            {
                source.make_emergency_deny();
                let warning = format!(
                    "this deny overrides the ServiceIntentions resource {resource} until you run: {}{}",
                    lift(&source.name),
                    self.narrower_allows(&source.name)
                );
                (source, warning)
            }
            IntentionCommand::Upsert { source, .. } => {
                let action = source.action.map_or("permissions: [...]".to_owned(), |action| {
                    format!("action: {}", action.as_str())
                });
                let fields = self.source_fields(&source.name);
                let first = match self.source(&source.name) {
                    Some(stored) if stored.is_emergency_deny() => {
                        format!("lift the emergency deny with `{}`, and ", lift(&source.name))
                    }
                    _ => String::new(),
                };
                return Err(self.refusal(&format!("{first}set the source {{{fields}, {action}}}")));
            }
            IntentionCommand::Delete { ref source, .. } => match self.source(source) {
                None => {
                    return Ok(Change {
                        command: Command::Intention(command.into()),
                        warning: None,
                    });
                }
                // Without this source, a wildcard could admit calls that the resource denies. It
                // therefore stays as an ordinary deny, which the operator replaces.
                Some(stored) if stored.is_emergency_deny() => {
                    let mut lifted = stored.clone();
                    lifted.legacy_meta.remove(META_EMERGENCY_DENY);
                    let warning = format!(
                        "the deny ends when the operator has applied the ServiceIntentions resource \
                         {resource} again, normally within two seconds"
                    );
                    (lifted, warning)
                }
                Some(_) => {
                    let fields = self.source_fields(source);
                    return Err(self.refusal(&format!("remove the source {{{fields}}}")));
                }
            },
        };
        // The mark counts against the limit of the source's meta.
        let (name, sources) = (destination.to_owned(), vec![source.clone()]);
        let entry = ServiceIntentions { name, sources, ..ServiceIntentions::default() };
        intention::validate(&entry).map_err(HttpError::InvalidIntention)?;
        let command = IntentionCommand::Upsert { destination: entry.name, source };
        Ok(Change { command: Command::Intention(command.into()), warning: Some(warning) })
    }

    /// Returns a sentence about the sources that take precedence over a deny of `denied`, if any.
    fn narrower_allows(&self, denied: &str) -> String {
        let sources = self.intentions().into_iter().flat_map(|entry| &entry.sources);
        let narrower = sources.filter(|source| {
            source.name != denied
                && source.action != Some(IntentionAction::Deny)
                && namespace::Pattern::parse(denied).matches(&source.name)
        });
        match join_first(narrower.map(|source| &source.name), MAX_NAMED_SOURCES) {
            names if names.is_empty() => names,
            names => {
                format!(". These sources are narrower and stay allowed, so deny each: {names}")
            }
        }
    }

    /// Returns whether `source` has the ID of another stored source, which the write would remove.
    fn renames(&self, source: &SourceIntention) -> bool {
        let mut stored = self.intentions().into_iter().flat_map(|entry| &entry.sources);
        !source.legacy_id.is_empty()
            && stored.any(|other| other.legacy_id == source.legacy_id && other.name != source.name)
    }

    /// Returns the fields with which a resource in any namespace names the source `name`.
    fn source_fields(&self, name: &str) -> String {
        let (peer, name) = peer_name::split(name);
        if !peer.is_empty() {
            return format!("name: {name:?}, peer: {peer}");
        }
        let claims = &self.state.claims;
        let qualified = namespace::split(name).filter(|(_, suffix)| claims.is_qualified(suffix));
        let owner = claims.owner(name).filter(|owner| *owner != MACHINES);
        let (short, namespace) = match name {
            ANY => (ANY, ANY),
            _ => qualified.unwrap_or((name, owner.unwrap_or(DEFAULT))),
        };
        format!("name: {short:?}, namespace: {namespace:?}")
    }

    /// Combines `command` with the removal of the owner, so that both apply or neither.
    fn release(&self, command: Command) -> Change {
        let released = match (command, self.intentions()) {
            (Command::ConfigEntry(command), _) => *command,
            (Command::Intention(command), Some(stored)) => match apply_to_entry(stored, &command) {
                Some(command) => command,
                None => return Change { command: Command::Intention(command), warning: None },
            },
            (command, _) => return Change { command, warning: None },
        };
        let resource = self.resource;
        let (command, warning) = match released {
            ConfigEntryCommand::Upsert { mut entry, expected } => {
                entry.release();
                let warning = format!(
                    "the Kubernetes resource {resource} no longer has any effect; to return the \
                     entry to it, delete the entry"
                );
                (ConfigEntryCommand::Upsert { entry, expected }, warning)
            }
            delete @ ConfigEntryCommand::Delete { .. } => {
                let warning = format!(
                    "the operator creates the entry again while the Kubernetes resource {resource} \
                     exists"
                );
                (delete, warning)
            }
        };
        Change { command: Command::ConfigEntry(command.into()), warning: Some(warning) }
    }
}

/// Returns the check-and-set of the whole entry that equals `command`, or `None` if the command
/// deletes a source that does not exist.
fn apply_to_entry(
    stored: &ServiceIntentions,
    command: &IntentionCommand,
) -> Option<ConfigEntryCommand> {
    let (mut entry, expected) = (stored.clone(), Some(stored.modify_index));
    match command {
        IntentionCommand::Upsert { source, .. } => {
            let has_id = |other: &SourceIntention| {
                !source.legacy_id.is_empty() && other.legacy_id == source.legacy_id
            };
            entry.sources.retain(|other| other.name != source.name && !has_id(other));
            entry.sources.push(source.clone());
        }
        IntentionCommand::Delete { source, .. } => {
            let position = entry.sources.iter().position(|other| other.name == *source)?;
            entry.sources.remove(position);
        }
    }
    Some(match entry.sources.is_empty() {
        true => ConfigEntryCommand::Delete {
            kind: SERVICE_INTENTIONS.into(),
            name: entry.name,
            expected,
        },
        false => {
            ConfigEntryCommand::Upsert { entry: ConfigEntry::ServiceIntentions(entry), expected }
        }
    })
}
