//! Tests replication and mesh traffic between datacenters of one real server each.

mod access_defaults;
mod acl;
mod bad_input;
mod ca;
mod diagnosis;
mod dns;
mod entries;
mod envoy;
mod holders;
mod member;
mod outage;
mod promotion;
mod rebuild;
mod revocation;
mod security_rules;
mod sidecars;
mod token_files;
mod tokens;
mod upstreams;
mod workload;
