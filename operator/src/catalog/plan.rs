//! Computes the transaction operations that bring a pod's catalog records to the desired state.
//! Performs no I/O.
//!
//! INVARIANT: each operation is a check-and-set on the `ModifyIndex` that was read (0 if the record
//! did not exist), so no unseen change is overwritten or deleted. This matters because a recreated
//! StatefulSet pod reuses the IDs of its predecessor.

use std::{
    hash::{DefaultHasher, Hasher as _},
    net::IpAddr,
};

use lictor_api::{
    GoDuration, NodeName, ServiceId,
    contract::{
        K8S_CHECK_NAME, K8S_CHECK_TYPE, META_K8S_CLUSTER, META_MANAGED_BY, META_POD_UID,
        META_SYNTHETIC_NODE, OPERATOR,
    },
    types::{
        catalog::{Node, NodeService, ServiceKind},
        health::{CheckStatus, HealthCheck, HealthCheckDefinition},
        kubernetes::{EndpointProxy, PodSettings, PortsByService, is_identity_only},
        rebuild::{self, HEARTBEAT_CHECK, INSTALLING_NOTE, REBUILDING_NOTE},
        txn::{CheckTxnOp, NodeTxnOp, ServiceTxnOp, TxnOp},
    },
};
use lictor_operator_base::contract::WAN_ADDRESS_TAG;

/// Transaction verb for a check-and-set write.
const CAS_WRITE_VERB: &str = "cas";
/// Transaction verb for a check-and-set delete.
const CAS_DELETE_VERB: &str = "delete-cas";
/// TTL of the operator's heartbeat check.
const HEARTBEAT_TTL: GoDuration = GoDuration::from_secs(90);
/// Output of the check of a pod that has a service's identity but is not an instance of it.
const IDENTITY_ONLY_OUTPUT: &str = "This pod has the service's identity but is not an instance of \
    it, because no Kubernetes Service of that name selects the pod. This check is always critical, \
    which keeps the pod out of DNS and upstreams. It does not indicate a failure.";

/// A service instance and its readiness check.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Instance {
    pub service: NodeService,
    /// The readiness check, which also holds the node name.
    pub check: HealthCheck,
}

/// A compact summary of an instance in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceSummary {
    pub node: NodeName,
    pub id: ServiceId,
    pub status: CheckStatus,
    /// Whether the record belongs to an identity-only pod, whose check must stay critical.
    pub is_identity_only: bool,
    pub is_mesh_gateway: bool,
    /// The proxy's routing fields. `None` unless this catalog record is a pod's sidecar proxy.
    pub proxy: Option<Box<ProxySummary>>,
    /// Hash of the instance's remaining fields that the operator writes. Only a hash is kept,
    /// because full instances would dominate the operator's memory use.
    digest: u64,
    /// `ModifyIndex` of the instance.
    index: u64,
    /// `ModifyIndex` of the check.
    check_index: u64,
}

/// The fields of a sidecar proxy's catalog record that the operator uses to compute Service routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxySummary {
    /// The pod's UID.
    pub uid: String,
    /// The proxy's service name, address and ports. Its `former_service` is always empty, because
    /// the catalog does not store that field.
    pub endpoint: EndpointProxy,
    pub second_address: Option<IpAddr>,
    /// Whether the pod runs several services and some of its ports belong to another service's
    /// proxy.
    pub has_foreign_ports: bool,
    pub selected_by: PortsByService,
}

/// The desired catalog state of a pod.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum DesiredInstances {
    #[default]
    Nothing,
    /// Keep the existing instances and set their health. An identity-only pod stays critical.
    Same(CheckStatus),
    /// Register exactly these instances.
    Instances(Vec<Instance>),
}

/// The writes for one pod, applied atomically.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Change {
    /// Empty if the catalog is already up to date.
    pub operations: Vec<TxnOp>,
    /// The pod's instances after the change.
    pub rows: Vec<InstanceSummary>,
}

/// Returns whether a lictor operator registered this instance for a pod, and `is_cluster` returns
/// true for the instance's cluster name.
pub fn is_own(service: &NodeService, is_cluster: impl Fn(&str) -> bool) -> bool {
    let meta = |key: &str| service.meta.get(key).map(String::as_str);
    meta(META_MANAGED_BY) == Some(OPERATOR)
        && meta(META_POD_UID).is_some()
        && meta(META_K8S_CLUSTER).is_some_and(is_cluster)
}

/// Returns the readiness check of an instance of the pod `pod` in `namespace`.
pub fn readiness(
    (namespace, pod): (&str, &str),
    node: &NodeName,
    id: &ServiceId,
    status: CheckStatus,
) -> HealthCheck {
    let output = match status {
        CheckStatus::Passing => "Kubernetes health checks passing".to_owned(),
        _ => format!("Pod \"{namespace}/{pod}\" is not ready"),
    };
    HealthCheck {
        node: node.clone(),
        check_id: format!("{namespace}/{id}").into(),
        name: K8S_CHECK_NAME.to_owned(),
        status,
        output,
        service_id: id.clone(),
        check_type: K8S_CHECK_TYPE.to_owned(),
        ..HealthCheck::default()
    }
}

/// Returns the health check for a pod that has a service's identity but is not an instance of it.
/// The check is always critical, which keeps the pod out of DNS and upstreams.
pub fn identity_only_check(pod: (&str, &str), node: &NodeName, id: &ServiceId) -> HealthCheck {
    let output = IDENTITY_ONLY_OUTPUT.to_owned();
    HealthCheck { output, ..readiness(pod, node, id, CheckStatus::Critical) }
}

impl Instance {
    /// Returns whether this instance has the check from [`identity_only_check`]. Servers that do
    /// not support routes require an instance for every proxy, so there only the check marks a pod
    /// as identity-only.
    fn has_identity_only_check(&self) -> bool {
        self.check.output == IDENTITY_ONLY_OUTPUT
    }
}

impl ProxySummary {
    fn from_catalog_entry(entry: &NodeService) -> Option<Self> {
        if entry.kind != ServiceKind::ConnectProxy || entry.aliased_identity().is_some() {
            return None;
        }
        let settings = PodSettings::of(entry).unwrap_or_default();
        Some(Self {
            uid: entry.meta.get(META_POD_UID)?.clone(),
            endpoint: EndpointProxy {
                service: entry.proxy.destination_service_name.clone(),
                former_service: String::new(),
                selected_by: settings.selected_by.keys().cloned().collect(),
                address: entry.address.parse().ok()?,
                port: entry.port,
                default_port: entry.proxy.local_service_port,
            },
            second_address: settings.second_address,
            has_foreign_ports: !settings.foreign_ports.is_empty(),
            selected_by: settings.selected_by,
        })
    }
}

impl InstanceSummary {
    /// Summarizes an instance.
    pub fn of(instance: &Instance) -> Self {
        let Instance { service, check } = instance;
        Self {
            node: check.node.clone(),
            id: service.id.clone(),
            status: check.status,
            is_identity_only: is_identity_only(service) || instance.has_identity_only_check(),
            is_mesh_gateway: service.kind == ServiceKind::MeshGateway,
            proxy: ProxySummary::from_catalog_entry(service).map(Box::new),
            digest: digest(instance),
            index: service.modify_index,
            check_index: check.modify_index,
        }
    }

    pub fn modify_index(&self) -> u64 {
        self.index
    }

    fn matches_instance(&self, instance: &Instance) -> bool {
        self.node == instance.check.node && self.id == instance.service.id
    }
}

/// Hashes the fields that the operator sets, except the health status.
fn digest(instance: &Instance) -> u64 {
    let service = &instance.service;
    let check = (&instance.check.check_id, instance.has_identity_only_check());
    // The servers add other tagged addresses.
    let wan = service.tagged_addresses.get(WAN_ADDRESS_TAG);
    let place = (&service.address, service.port, &service.ports, &service.locality, wan);
    let fields = (&service.kind, &service.service, &service.tags, &service.meta, &service.proxy);
    let text = serde_json::to_vec(&(check, place, fields, service.weights));
    let mut hasher = DefaultHasher::new();
    hasher.write(&text.expect("API types serialize to JSON"));
    hasher.finish()
}

// === operations ===

/// Returns the catalog operations that bring a pod's registered instances (`rows`) to the `wanted`
/// state. `pod` is the pod's namespace and name.
pub fn change(pod: (&str, &str), wanted: DesiredInstances, rows: &[InstanceSummary]) -> Change {
    let instances = match wanted {
        DesiredInstances::Nothing => Vec::new(),
        DesiredInstances::Instances(instances) => instances,
        DesiredInstances::Same(status) => return plan_health_update(pod, status, rows),
    };
    let is_gone =
        |row: &&InstanceSummary| !instances.iter().any(|instance| row.matches_instance(instance));
    let removals: Vec<_> = rows.iter().filter(is_gone).map(removal).collect();
    let mut change = Change::default();
    for instance in instances {
        let known = rows.iter().find(|row| row.matches_instance(&instance));
        let mut row = InstanceSummary::of(&instance);
        (row.index, row.check_index) = known.map_or((0, 0), |row| (row.index, row.check_index));
        match known {
            Some(known) if known.digest == row.digest => {
                if known.status != row.status {
                    change.operations.push(health_update_op(instance.check, known));
                }
            }
            _ => change.operations.extend(registration_ops(instance, row.index)),
        }
        change.rows.push(row);
    }
    // If the pod moved, register the new instances before removing the old ones.
    change.operations.extend(removals);
    change
}

/// Returns the change that sets the health status of a pod's existing instances.
fn plan_health_update(pod: (&str, &str), status: CheckStatus, rows: &[InstanceSummary]) -> Change {
    let mut change = Change::default();
    for row in rows {
        let check = match row.is_identity_only {
            true => identity_only_check(pod, &row.node, &row.id),
            false => readiness(pod, &row.node, &row.id, status),
        };
        change.rows.push(InstanceSummary { status: check.status, ..row.clone() });
        if check.status != row.status {
            change.operations.push(health_update_op(check, row));
        }
    }
    change
}

/// Creates or replaces an instance and its check.
fn registration_ops(instance: Instance, index: u64) -> [TxnOp; 2] {
    let Instance { service, check } = instance;
    let service = ServiceTxnOp {
        verb: CAS_WRITE_VERB.to_owned(),
        node: check.node.clone(),
        service: NodeService { modify_index: index, ..service },
    };
    // Write the health check without check-and-set, because its modify index also changes when the
    // instance's tags change. The check-and-set on the service in the same transaction prevents
    // lost updates.
    let check = CheckTxnOp { verb: "set".to_owned(), check };
    [
        TxnOp { service: Some(service), ..TxnOp::default() },
        TxnOp { check: Some(check), ..TxnOp::default() },
    ]
}

/// Updates only the health status of an instance.
fn health_update_op(check: HealthCheck, known: &InstanceSummary) -> TxnOp {
    let check = HealthCheck { modify_index: known.check_index, ..check };
    TxnOp { check: Some(CheckTxnOp { verb: CAS_WRITE_VERB.to_owned(), check }), ..TxnOp::default() }
}

/// Removes an instance with its check.
pub fn removal(row: &InstanceSummary) -> TxnOp {
    let service =
        NodeService { id: row.id.clone(), modify_index: row.index, ..NodeService::default() };
    let service =
        ServiceTxnOp { verb: CAS_DELETE_VERB.to_owned(), node: row.node.clone(), service };
    TxnOp { service: Some(service), ..TxnOp::default() }
}

/// Returns the operation that creates or updates a catalog node. `known` is the node's current
/// record. Returns `None` if that record is already up to date.
pub fn node(wanted: &Node, known: Option<&Node>) -> Option<TxnOp> {
    if known.is_some_and(|known| (&known.address, &known.meta) == (&wanted.address, &wanted.meta)) {
        return None;
    }
    let modify_index = known.map_or(0, |known| known.modify_index);
    let node = Node { modify_index, ..wanted.clone() };
    Some(TxnOp {
        node: Some(NodeTxnOp { verb: CAS_WRITE_VERB.to_owned(), node }),
        ..TxnOp::default()
    })
}

/// Returns the operation that deletes a catalog node and every instance on it. Callers must check
/// that the node is empty.
pub fn node_removal(known: &Node) -> TxnOp {
    let node = known.clone();
    TxnOp { node: Some(NodeTxnOp { verb: CAS_DELETE_VERB.to_owned(), node }), ..TxnOp::default() }
}

/// Returns a synthetic catalog node that belongs to `cluster` and has no agent.
pub fn virtual_node(name: NodeName, address: String, cluster: &str) -> Node {
    let meta = [(META_SYNTHETIC_NODE, "true"), (META_K8S_CLUSTER, cluster)];
    let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    Node { name, address, meta, ..Node::default() }
}

/// Returns the name of the node that holds a cluster's heartbeat check.
pub fn heartbeat_node(cluster: &str) -> NodeName {
    rebuild::heartbeat_node(cluster).into()
}

/// Returns the catalog operations for one heartbeat of the Kubernetes operator. They write a node
/// and a passing health check, whose output says that the pods of `cluster` were synced at `time`.
/// The health check has a TTL, so it turns critical when the heartbeats stop.
pub fn heartbeat(
    cluster: &str,
    operator: &str,
    time: &str,
    restored_at: Option<u64>,
) -> [TxnOp; 2] {
    let output = format!("{operator} synced the pods of {cluster} at {time}");
    let notes = restored_at.map(rebuild::synced_note).unwrap_or_default();
    set_heartbeat_check(cluster, CheckStatus::Passing, notes, output)
}

/// Returns the operations that make the servers withhold updates until the next [`heartbeat`].
pub fn rebuild_marker(cluster: &str, progress: String, has_lost_state: bool) -> [TxnOp; 2] {
    let note = if has_lost_state { REBUILDING_NOTE } else { INSTALLING_NOTE };
    set_heartbeat_check(cluster, CheckStatus::Warning, note.to_owned(), progress)
}

fn set_heartbeat_check(
    cluster: &str,
    status: CheckStatus,
    notes: String,
    output: String,
) -> [TxnOp; 2] {
    let check = HealthCheck {
        node: heartbeat_node(cluster),
        check_id: HEARTBEAT_CHECK.into(),
        name: "Kubernetes Operator".to_owned(),
        status,
        notes,
        output,
        check_type: "ttl".to_owned(),
        definition: HealthCheckDefinition {
            ttl: HEARTBEAT_TTL,
            ..HealthCheckDefinition::default()
        },
        ..HealthCheck::default()
    };
    let check = CheckTxnOp { verb: "set".to_owned(), check };
    [set_heartbeat_node(cluster), TxnOp { check: Some(check), ..TxnOp::default() }]
}

/// Returns the operation that creates the [`heartbeat_node`].
pub fn set_heartbeat_node(cluster: &str) -> TxnOp {
    let node = virtual_node(heartbeat_node(cluster), "127.0.0.1".to_owned(), cluster);
    TxnOp { node: Some(NodeTxnOp { verb: "set".to_owned(), node }), ..TxnOp::default() }
}

/// Returns whether an operation is a delete. Deletes have no entry in the transaction results.
pub fn is_removal(operation: &TxnOp) -> bool {
    let service = operation.service.as_ref().map(|operation| &operation.verb);
    let verb = service.or(operation.node.as_ref().map(|operation| &operation.verb));
    verb.is_some_and(|verb| verb == CAS_DELETE_VERB)
}

impl Change {
    /// Returns the catalog nodes that the change writes to.
    pub fn nodes(&self) -> impl Iterator<Item = NodeName> {
        let node = |operation: &TxnOp| match (&operation.service, &operation.check) {
            (Some(operation), _) => Some(operation.node.clone()),
            (None, check) => check.as_ref().map(|operation| operation.check.node.clone()),
        };
        self.operations.iter().filter_map(node)
    }

    /// Updates the instance summaries in `rows` with the new `ModifyIndex` values. `indexes` has
    /// one value per operation.
    pub fn record_modify_indexes(&mut self, indexes: &[u64]) {
        for (operation, index) in self.operations.iter().zip(indexes) {
            let (node, id) = match (&operation.service, &operation.check) {
                (Some(operation), _) => (&operation.node, &operation.service.id),
                (None, Some(operation)) => (&operation.check.node, &operation.check.service_id),
                (None, None) => continue,
            };
            let mut rows = self.rows.iter_mut();
            let Some(row) = rows.find(|row| row.node == *node && row.id == *id) else { continue };
            match operation.service {
                Some(_) => row.index = *index,
                None => row.check_index = *index,
            }
        }
    }
}

#[cfg(test)]
mod tests;
