//! Classifies commands by whether they remove, update or add data. A server that is low on disk
//! space uses this classification to decide which commands to reject.

use lictor_api::types::{
    catalog::RegisterRequest,
    gateway_api::{RecordChanges, RecordUpdate},
    kubernetes::{RouteChanges, RouteUpdate, ServiceRoute},
};

use super::{
    AclCommand, ClaimCommand, Command, ConfigEntryCommand, HolderCommand, IntentionCommand,
    JoinCommand, KvCommand, Operation, PeeringCommand, PreparedQueryCommand, RestoreCommand,
    SessionCommand,
    txn::{CatalogVerb, KvVerb},
};
use crate::state::State;

/// Maximum encoded size of a command that counts as a small update. Servers still accept small
/// updates when disk space is low. A larger command counts as adding data, even if it only replaces
/// existing records.
const MAX_UPDATE_BYTES: usize = 32 << 10;

/// Whether a command removes, updates or adds data. The variants are ordered from least to most
/// disk space needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskUsageClass {
    /// The command only removes data.
    Removes,
    /// The command makes a small update that a running cluster depends on, such as a health check
    /// result.
    Updates,
    /// The command may add data.
    Adds,
}

impl Command {
    /// Returns whether this command would remove, update or add data in `state`. `bytes` is the
    /// length of the encoded command.
    pub fn classify_disk_usage(&self, state: &State, bytes: usize) -> DiskUsageClass {
        use DiskUsageClass::{Adds, Removes, Updates};
        let effect = match self {
            Self::Deregister(_)
            | Self::Kv(
                KvCommand::Delete { .. }
                | KvCommand::CheckAndDelete { .. }
                | KvCommand::DeleteTree { .. },
            )
            | Self::Acl(
                AclCommand::DeleteTokens(_)
                | AclCommand::DeletePolicy(_)
                | AclCommand::DeleteRole(_)
                | AclCommand::DeleteAuthMethod(_)
                | AclCommand::DeleteBindingRule(_),
            )
            | Self::Claim(ClaimCommand::Release(_))
            | Self::PreparedQuery(PreparedQueryCommand::Delete { .. })
            | Self::Restore(RestoreCommand::Commit { .. } | RestoreCommand::Abandon { .. }) => {
                Removes
            }
            Self::ConfigEntry(command)
                if matches!(**command, ConfigEntryCommand::Delete { .. }) =>
            {
                Removes
            }
            Self::Intention(command) if matches!(**command, IntentionCommand::Delete { .. }) => {
                Removes
            }
            Self::Session(command) if !matches!(**command, SessionCommand::Create(_)) => Removes,
            Self::Holder(command) if matches!(**command, HolderCommand::DeleteTokens { .. }) => {
                Removes
            }
            Self::Join(command) => match **command {
                JoinCommand::DeleteToken(_) => Removes,
                JoinCommand::ExtendNodeToken { .. } => Updates,
                JoinCommand::CreateToken { .. } | JoinCommand::Admit { .. } => Adds,
            },
            Self::Peering(command) => match **command {
                PeeringCommand::Delete { .. } => Removes,
                PeeringCommand::Invite { .. } | PeeringCommand::Establish(_) => Adds,
                _ => Updates,
            },
            Self::Transaction(operations) => {
                let effects = operations
                    .iter()
                    .map(|operation| classify_operation_disk_usage(operation, state));
                effects.max().unwrap_or(Removes)
            }
            Self::ServiceRoutes(changes) => classify_route_disk_usage(changes, state),
            Self::GatewayRecords(changes) => classify_record_disk_usage(changes, state),
            Self::Register(request) if is_registered(request, state) => Updates,
            Self::Kv(KvCommand::Unlock { .. })
            | Self::Ca(_)
            | Self::Holder(_)
            | Self::Autopilot(_)
            | Self::Cluster(_)
            | Self::SetSecurityProfile(_)
            | Self::SetAccessDefaults(_)
            | Self::Replication(_)
            | Self::Coordinate(_) => Updates,
            Self::Register(_)
            | Self::Kv(_)
            | Self::Acl(_)
            | Self::Claim(_)
            | Self::PreparedQuery(_)
            | Self::Restore(_)
            | Self::ConfigEntry(_)
            | Self::Intention(_)
            | Self::Session(_)
            | Self::ObservedCalls(_)
            | Self::VirtualAddress(_) => Adds,
        };
        if effect == Updates && bytes > MAX_UPDATE_BYTES { Adds } else { effect }
    }
}

/// Returns whether the node, the service instance and all health checks of a registration are
/// already in the catalog.
fn is_registered(request: &RegisterRequest, state: &State) -> bool {
    let (catalog, node) = (&state.catalog, &request.node);
    let mut checks = request.checks.iter().chain(&request.check);
    catalog.node(node).is_some()
        && request.service.iter().all(|service| catalog.service(node, &service.id).is_some())
        && checks.all(|check| catalog.check(node, &check.check_id).is_some())
}

fn classify_route_disk_usage(changes: &RouteChanges, state: &State) -> DiskUsageClass {
    let classify = |update: &RouteUpdate| {
        let Some(stored) = state.service_routes.target_of(&changes.cluster, update) else {
            return DiskUsageClass::Adds;
        };
        // An update that only removes slices repeats the stored settings.
        let settings = ServiceRoute { slices: Vec::new(), ..stored.clone() };
        if update.route == settings { DiskUsageClass::Removes } else { DiskUsageClass::Updates }
    };
    changes.updated.iter().map(classify).max().unwrap_or(DiskUsageClass::Removes)
}

fn classify_record_disk_usage(changes: &RecordChanges, state: &State) -> DiskUsageClass {
    let classify = |update: &RecordUpdate| {
        let is_stored = state.gateway_records.get(&changes.cluster, &update.key).is_some();
        if is_stored { DiskUsageClass::Updates } else { DiskUsageClass::Adds }
    };
    changes.updated.iter().map(classify).max().unwrap_or(DiskUsageClass::Removes)
}

fn classify_operation_disk_usage(operation: &Operation, state: &State) -> DiskUsageClass {
    let catalog = &state.catalog;
    let (verb, exists) = match operation {
        Operation::Kv(operation) => {
            return match operation.verb {
                KvVerb::Set | KvVerb::Cas | KvVerb::Lock => DiskUsageClass::Adds,
                KvVerb::Unlock => DiskUsageClass::Updates,
                // Reads and deletes ignore a supplied value, but the value still takes space in the
                // Raft log.
                _ if !operation.value.is_empty() => DiskUsageClass::Updates,
                _ => DiskUsageClass::Removes,
            };
        }
        Operation::Node { verb, node } => (verb, catalog.node(&node.name).is_some()),
        Operation::Service { verb, node, service } => {
            (verb, catalog.service(node, &service.id).is_some())
        }
        Operation::Check { verb, check } => {
            (verb, catalog.check(&check.node, &check.check_id).is_some())
        }
    };
    match verb {
        CatalogVerb::Get | CatalogVerb::Delete | CatalogVerb::DeleteCas => DiskUsageClass::Removes,
        CatalogVerb::Set | CatalogVerb::Cas if exists => DiskUsageClass::Updates,
        CatalogVerb::Set | CatalogVerb::Cas => DiskUsageClass::Adds,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        DiskUsageClass::{Adds, Removes, Updates},
        *,
    };
    use crate::{fsm, state::watch::ChangedTopics};

    fn register(check: &str) -> Command {
        let request = json!({
            "Node": "n", "Address": "192.0.2.1", "Check": {"Node": "n", "CheckID": check},
        });
        Command::Register(Box::new(serde_json::from_value(request).unwrap()))
    }

    #[test]
    fn new_or_oversized_registration_is_classified_as_adding_data() {
        let mut state = State::default();
        assert_eq!(register("alive").classify_disk_usage(&state, 100), Adds);
        fsm::apply(&mut state, 1, register("alive"), &mut ChangedTopics::default());
        assert_eq!(register("alive").classify_disk_usage(&state, 100), Updates);
        assert_eq!(register("alive").classify_disk_usage(&state, MAX_UPDATE_BYTES + 1), Adds);
        assert_eq!(register("other").classify_disk_usage(&state, 100), Adds);
    }

    #[test]
    fn transaction_adds_data_if_any_operation_adds_data() {
        let effect = |verbs: &[CatalogVerb]| {
            let operation =
                |verb: &CatalogVerb| Operation::Node { verb: *verb, node: Box::default() };
            let command = Command::Transaction(verbs.iter().map(operation).collect());
            command.classify_disk_usage(&State::default(), 100)
        };
        assert_eq!(effect(&[CatalogVerb::Get, CatalogVerb::Delete]), Removes);
        assert_eq!(effect(&[CatalogVerb::Delete, CatalogVerb::Set]), Adds);
    }
}
