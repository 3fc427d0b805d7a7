//! Lists the records of every table, for the commands that show the contents of a snapshot.

use serde::Serialize;
use serde_json::{Value, json};

use super::SnapshotBody;
use crate::state::{
    State, gateway_record::SnapshotRow, observed_calls::PairRecord, peering::imports::ImportsRecord,
};

/// A record as JSON, with the name of its type. Types that Consul has use Consul's name.
pub type NamedRecord = (&'static str, Value);

type Table = Box<dyn Iterator<Item = NamedRecord>>;

impl State {
    /// Lists all records. The CA's key and credentials, the secrets of tokens and peerings, the
    /// configuration of auth methods, the tokens of prepared queries and the keys of Kubernetes
    /// Secrets are omitted.
    pub fn records(&self) -> impl Iterator<Item = NamedRecord> + use<> {
        let mut body = self.to_snapshot_body();
        body.remove_secrets();
        self.tables(body).into_iter().flatten()
    }

    fn tables(&self, body: SnapshotBody) -> Vec<Table> {
        // The pattern names every field, so that the compiler reports a table that is not listed.
        let SnapshotBody {
            nodes,
            services: _,
            checks,
            kv,
            graveyard,
            lock_delays,
            config_entries,
            ca,
            autopilot,
            sessions,
            coordinates,
            prepared_queries,
            acl_tokens,
            acl_policies,
            acl_roles,
            acl_auth_methods,
            acl_binding_rules,
            claims,
            revoked_pods,
            holders,
            join_tokens,
            peerings,
            imports,
            virtual_addresses,
            service_routes,
            gateway_records,
            observed_calls,
            replication,
            index: _,
            index_offset: _,
            index_floor: _,
            catalog_indexes: _,
            kv_index: _,
            graveyard_floor: _,
            config_indexes: _,
            sessions_index: _,
            coordinate_index: _,
            prepared_query_index: _,
            acl_index: _,
            acl_bootstrap_index: _,
            acl_initial_secrets: _,
            claims_index: _,
            announced_acceptors: _,
            peering_indexes: _,
            staging: _,
            cluster: _,
            sealed: _,
        } = body;
        vec![
            table("Register", nodes, to_json),
            self.instance_table(),
            table("Register", checks, to_json),
            table("KVS", kv, to_json),
            table("Tombstone", graveyard, |(key, at)| json!({ "Key": key, "ModifyIndex": at })),
            table("LockDelay", lock_delays, |(key, delay)| json!({ "Key": key, "Delay": delay })),
            table("ConfigEntry", config_entries, to_json),
            table("ConnectCA", ca.as_ref().map_or(vec![], |ca| ca.roots.clone()), to_json),
            table("ConnectCAConfig", ca, |ca| to_json(&ca.config)),
            table("Autopilot", autopilot, to_json),
            table("Session", sessions, to_json),
            table("CoordinateBatchUpdate", coordinates, |(_, entry)| to_json(entry)),
            table("PreparedQuery", prepared_queries, to_json),
            table("ACLToken", acl_tokens, |stored| to_json(&stored.token)),
            table("ACLPolicy", acl_policies, to_json),
            table("ACLRole", acl_roles, to_json),
            table("ACLAuthMethod", acl_auth_methods, to_json),
            table("ACLBindingRule", acl_binding_rules, to_json),
            table("JoinToken", join_tokens, |stored| to_json(&stored.token)),
            table("ServiceVirtualIP", virtual_addresses, service_record),
            table("ServiceClaim", claims, to_json),
            table("RevokedPods", revoked_pods, service_record),
            table("CertificateHolder", holders, |it| to_json(&it.holder)),
            table("ServiceRoute", service_routes, to_json),
            table("GatewayRecord", gateway_records, gateway_record),
            table("ObservedCall", observed_calls.into_iter().flat_map(|it| it.pairs), pair_record),
            table("Peering", peerings, to_json),
            table("ImportedService", imports.into_iter().flat_map(imported_records), |it| it),
            table("Replication", replication.filter(|it| it.primary.is_some()), to_json),
        ]
    }

    /// Lists the service instances with the original spelling of their node's name.
    fn instance_table(&self) -> Table {
        let instances = self.catalog.instances();
        let rows = instances.map(|it| (it.node.clone(), it.service.clone()));
        table("Register", rows, |(node, service)| json!({ "Node": node.name, "Service": service }))
    }
}

fn table<T: 'static>(
    name: &'static str,
    rows: impl IntoIterator<Item = T>,
    convert: fn(T) -> Value,
) -> Table {
    Box::new(Vec::from_iter(rows).into_iter().map(move |row| (name, convert(row))))
}

fn to_json<T: Serialize>(value: T) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

fn service_record<S: Serialize, T: Serialize>((service, record): (S, T)) -> Value {
    json!({ "Service": to_json(service), "Record": to_json(record) })
}

fn pair_record((source, destination, history): PairRecord) -> Value {
    json!({ "Source": source, "Destination": destination, "Record": history })
}

fn imported_records(record: ImportsRecord) -> impl Iterator<Item = Value> {
    record.services.into_iter().map(|(node, service)| json!({ "Node": node, "Service": service }))
}

fn gateway_record((cluster, row): SnapshotRow) -> Value {
    json!({ "Cluster": cluster, "Key": row.key, "Digest": row.digest, "Record": to_json(&row.record) })
}
