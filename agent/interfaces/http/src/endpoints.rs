//! The endpoints of Consul's `/v1/` HTTP API, with one module per endpoint family.
//!
//! [`ROUTES`] lists all endpoints. A handler takes a [`Context`] and a [`Request`], authorizes the
//! caller and returns a [`Response`].

mod acl;
mod agent;
mod attached_routes;
mod catalog;
mod claim;
mod config_entry;
mod connect;
mod coordinate;
mod discovery_chain;
mod empty_targets;
mod event;
mod gateway_record;
mod gateways;
mod health;
mod keyring;
mod kv;
mod managed_entry;
mod near;
mod operator;
mod other_servers;
mod peering;
mod pprof;
mod prepared_query;
pub(crate) mod rebuild;
mod remote_mesh;
mod routes;
mod secrets;
mod security;
mod service_route;
mod session;
mod snapshot;
mod status;
#[cfg(test)]
mod test_caller;
mod traffic;
mod txn;
mod ui;
mod write_warning;

use crate::{Context, HttpError, Request, Response};

pub use routes::ROUTES;
