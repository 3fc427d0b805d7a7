//! Tests HTTP routing, retries, limits and L7 intentions with a real agent and real sidecars.
//!
//! The applications and clients run inside the test. Starting processes takes most of the time, so
//! each test starts one mesh and runs several checks on it, in order.

mod access;
mod bad_input;
mod diagnosis;
mod differential;
mod external_authorization;
mod grpc;
mod http2;
mod limits;
mod manual;
mod memory;
mod protocols;
mod real_clients;
mod resolvers;
mod retries;
mod routers;
mod terminating_gateway;
mod timeouts;
mod traffic;
mod unusual_messages;
