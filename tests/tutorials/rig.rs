//! The mesh, applications, clients and manual pages that the routing and gateway tests share.

pub(crate) mod application;
pub(crate) mod client;
pub(crate) mod grpc;
pub(crate) mod http1;
pub(crate) mod jwt;
pub(crate) mod mesh;
pub(crate) mod nginx;
pub(crate) mod pages;
pub(crate) mod resources;
pub(crate) mod stream;
pub(crate) mod tls;
pub(crate) mod websocket;
