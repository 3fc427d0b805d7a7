//! The table of Gateway API records. The Kubernetes operator writes the records, and the servers
//! build the configuration of its gateways from them.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use lictor_api::types::gateway_api::{
    CertificateRecord, GatewayRecord, ObjectName, PodGateway, PolicyRecord, Record, RecordDigest,
    RecordKey, RecordKind, RecordUpdate, RouteRecord,
};

use super::{AttachedRoutes, Topic, watch::Change};

/// The records of all Kubernetes clusters.
///
/// A change to a route touches the [`Topic::kubernetes_object`] of each old and new gateway. A
/// change to any other record touches its own.
#[derive(Debug, Clone, Default)]
pub struct GatewayRecords {
    clusters: OrdMap<String, ClusterRecords>,
    attached: AttachedRoutes,
}

#[derive(Debug, Clone, Default)]
struct ClusterRecords {
    rows: OrdMap<RecordKey, Arc<RecordUpdate>>,
    /// Derived from `rows`. A gateway need not have a record.
    routes_by_gateway: OrdMap<ObjectName, OrdSet<RecordKey>>,
}

/// A record in a snapshot, with the name of its Kubernetes cluster.
pub(super) type SnapshotRow = (String, Arc<RecordUpdate>);

impl GatewayRecords {
    pub fn gateway(&self, gateway: &PodGateway) -> Option<&GatewayRecord> {
        let key = RecordKey { kind: RecordKind::Gateway, name: gateway.name.clone() };
        match self.get(&gateway.cluster, &key)? {
            Record::Gateway(record) => Some(record),
            _ => None,
        }
    }

    pub fn certificate(&self, cluster: &str, secret: &ObjectName) -> Option<&CertificateRecord> {
        let key = RecordKey { kind: RecordKind::Secret, name: secret.clone() };
        match self.get(cluster, &key)? {
            Record::Certificate(record) => Some(record),
            _ => None,
        }
    }

    pub fn ca_bundle(&self, cluster: &str, name: &ObjectName) -> Option<&str> {
        let key = RecordKey { kind: RecordKind::ConfigMap, name: name.clone() };
        match self.get(cluster, &key)? {
            Record::CaBundle { pem } => Some(pem),
            _ => None,
        }
    }

    pub fn policy(&self, cluster: &str, name: &ObjectName) -> Option<&PolicyRecord> {
        let key = RecordKey { kind: RecordKind::GatewayAccessPolicy, name: name.clone() };
        match self.get(cluster, &key)? {
            Record::Policy(record) => Some(record),
            _ => None,
        }
    }

    /// Returns the routes that are attached to a gateway, sorted by key.
    pub fn routes<'a>(
        &'a self,
        gateway: &PodGateway,
    ) -> impl Iterator<Item = (&'a RecordKey, &'a RouteRecord)> + use<'a> {
        let records = self.clusters.get(gateway.cluster.as_str());
        let keys = records.and_then(|records| records.routes_by_gateway.get(&gateway.name));
        let keys = keys.into_iter().flatten();
        keys.filter_map(move |key| Some((key, records?.rows.get(key)?.record.as_route()?)))
    }

    pub fn attached(&self) -> &AttachedRoutes {
        &self.attached
    }

    /// Returns the digests of one Kubernetes cluster's records, sorted by key.
    pub fn digests(&self, cluster: &str) -> Vec<RecordDigest> {
        let rows = self.clusters.get(cluster).into_iter().flat_map(|records| records.rows.values());
        rows.map(|row| RecordDigest { key: row.key.clone(), digest: row.digest.clone() }).collect()
    }

    /// Returns the highest [`RecordUpdate::feature_level`].
    pub(crate) fn feature_level(&self) -> Option<u32> {
        let rows = self.clusters.values().flat_map(|it| it.rows.values());
        rows.filter_map(|row| row.feature_level()).max()
    }

    pub(crate) fn get(&self, cluster: &str, key: &RecordKey) -> Option<&Record> {
        Some(&*self.clusters.get(cluster)?.rows.get(key)?.record)
    }

    /// Creates or replaces a record. Wakes no watcher if only the digest changes.
    pub(crate) fn update(&mut self, change: &mut Change<'_>, cluster: &str, update: RecordUpdate) {
        let records = self.clusters.entry(cluster.to_owned()).or_default();
        let old = records.remove(&update.key);
        if old.as_ref().is_none_or(|old| old.record != update.record) {
            for row in old.as_deref().into_iter().chain([&update]) {
                wake_watchers(change, cluster, row);
            }
        }
        old.iter().for_each(|old| self.attached.remove(cluster, old));
        self.attached.insert(cluster, &update);
        records.insert(Arc::new(update));
    }

    pub(crate) fn remove(&mut self, change: &mut Change<'_>, cluster: &str, key: &RecordKey) {
        let Some(records) = self.clusters.get_mut(cluster) else { return };
        let Some(old) = records.remove(key) else { return };
        if records.rows.is_empty() {
            self.clusters.remove(cluster);
        }
        self.attached.remove(cluster, &old);
        wake_watchers(change, cluster, &old);
    }

    pub(super) fn to_rows(&self) -> Vec<SnapshotRow> {
        let mut rows = Vec::new();
        for (cluster, records) in &self.clusters {
            rows.extend(records.rows.values().map(|row| (cluster.clone(), row.clone())));
        }
        rows
    }

    pub(super) fn from_rows(rows: Vec<SnapshotRow>) -> Self {
        let mut table = Self::default();
        for (cluster, row) in rows {
            table.attached.insert(&cluster, &row);
            table.clusters.entry(cluster).or_default().insert(row);
        }
        table
    }
}

impl ClusterRecords {
    fn insert(&mut self, row: Arc<RecordUpdate>) {
        for gateway in attached_gateways(&row.record) {
            self.routes_by_gateway.entry(gateway.clone()).or_default().insert(row.key.clone());
        }
        self.rows.insert(row.key.clone(), row);
    }

    fn remove(&mut self, key: &RecordKey) -> Option<Arc<RecordUpdate>> {
        let old = self.rows.remove(key)?;
        for gateway in attached_gateways(&old.record) {
            let Some(keys) = self.routes_by_gateway.get_mut(gateway) else { continue };
            keys.remove(key);
            if keys.is_empty() {
                self.routes_by_gateway.remove(gateway);
            }
        }
        Some(old)
    }
}

/// Returns the gateway of each attachment of a route. Other records have none.
fn attached_gateways(record: &Record) -> impl Iterator<Item = &ObjectName> {
    let attachments = record.as_route().into_iter().flat_map(|route| &route.attachments);
    attachments.map(|attachment| &attachment.gateway)
}

fn wake_watchers(change: &mut Change<'_>, cluster: &str, row: &RecordUpdate) {
    if !matches!(*row.record, Record::Route(_)) {
        change.touch(Topic::kubernetes_object(cluster, row.key.kind.as_str(), &row.key.name));
    }
    for gateway in attached_gateways(&row.record) {
        change.touch(Topic::kubernetes_object(cluster, RecordKind::Gateway.as_str(), gateway));
    }
}
