//! Integration tests of sidecars, with real sockets, TLS and certificates.
#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod support;

mod attached_routes;
mod caller_address;
mod cni;
mod control_plane;
mod datacenters;
mod destinations;
mod distant_instances;
mod endpoints;
mod expose;
mod failover;
mod failover_targets;
mod gateway;
mod gateway_hops;
mod handover;
mod identity;
mod intentions;
mod interop;
mod lifecycle;
mod listeners;
mod memory;
mod mesh_gateway;
mod metrics;
mod namespaces;
mod pod;
mod port_protocols;
mod redirected;
mod renewal;
mod reuse;
mod settings;
mod target_ports;
mod terminating;
mod traffic;
mod transfer;
mod unix_agent;
