//! Multi-agent tests, with each agent in its own network namespace. They need root; see
//! `harness::Network`.
//!
//! The module `workload` runs clients and records their operations, and `linearizable` checks these
//! records. The module `nemesis` injects and verifies faults. Most other modules test one scenario.

mod behind;
mod datacenters;
mod drills;
mod faults;
mod federation;
mod flow;
mod full_disk;
mod gateways;
mod history;
mod host;
mod identity;
mod ip_families;
mod join_tokens;
mod leases;
mod linearizable;
mod locks;
mod long_run;
mod manual;
mod mesh_model;
mod moved;
mod nemesis;
mod nomad;
mod observed_traffic;
mod operator;
mod oversized;
mod partitioned_clients;
mod peering;
mod pod_api_server;
mod replaced;
mod route_memory;
mod saved_state;
mod scale;
mod server_ca;
mod settings;
mod socket_balancer;
mod startup_check;
mod tutorials;
mod upgrade;
mod upgrade_in_place;
mod workload;
mod world;
