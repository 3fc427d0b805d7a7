//! Tests replication between datacenters with real agents. Each datacenter has one server.

mod acl;
mod bad_input;
mod dns;
mod entries;
mod member;
mod outage;
mod promotion;
mod sidecars;
mod tokens;
