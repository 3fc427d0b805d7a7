//! The JSON types of the HTTP API, one module per resource.
//!
//! Field names and order match Consul's responses, because clients and scripts depend on them.
//! Input is decoded by [`crate::wire`], which accepts case-insensitive and `snake_case` keys, so
//! the structs need no aliases for those spellings.
//!
//! Fields named `create_index` and `modify_index` hold the Raft indexes at which a record was
//! created and last changed.

pub mod acl;
pub mod agent;
pub mod attached_route;
pub mod catalog;
mod check;
pub mod claim;
pub mod config_entry;
pub mod connect;
pub mod coordinate;
pub mod event;
pub mod exec;
pub mod explain;
pub mod gateway;
pub mod gateway_api;
pub mod health;
pub mod intention;
pub mod join;
pub mod kubernetes;
pub mod kv;
pub mod managed_entry;
pub mod observed;
pub mod operator;
pub mod peering;
pub mod prepared_query;
pub mod proxy_problem;
pub mod rebuild;
pub mod replication;
pub mod revocation;
pub mod route_memory;
pub mod security;
pub mod security_records;
pub mod session;
pub mod traffic;
pub mod txn;
pub mod vault_ca;

use serde::{Serialize, Serializer};

/// Returns whether Go's `omitempty` would omit the value.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Serializes an empty list or map as JSON `null`, as Go does for a nil slice or map.
pub(crate) fn null_if_empty<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
where
    T: Default + PartialEq + Serialize,
    S: Serializer,
{
    if serializer.is_human_readable() && is_default(value) {
        return serializer.serialize_none();
    }
    value.serialize(serializer)
}
