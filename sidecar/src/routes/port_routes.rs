//! The HTTPRoutes or GRPCRoutes of one port of a Kubernetes Service.
//!
//! A transparent sidecar calls few of its ports, and compiled routes need many times their encoded
//! size. They are therefore compiled at the first request.

use std::sync::OnceLock;

use lictor_api::mesh::v1;
use prost::Message as _;

use super::virtual_host::{Owner, VirtualHost};

#[derive(Debug)]
pub(crate) struct PortRoutes {
    encoded: Box<[u8]>,
    compiled: OnceLock<Box<VirtualHost>>,
}

impl PortRoutes {
    /// `encoded` is the value of [`v1::VirtualHost::encoded_routes`].
    pub(crate) fn new(encoded: Vec<u8>) -> Self {
        Self { encoded: encoded.into(), compiled: OnceLock::new() }
    }

    /// The first call asks for the dialed service, and passes it to `report` with each problem.
    pub(crate) fn compiled(
        &self,
        dialed: impl FnOnce() -> String,
        report: impl Fn(&str, &str),
    ) -> &VirtualHost {
        self.compiled.get_or_init(|| {
            let service = dialed();
            let report = |problem: String| {
                tracing::error!(upstream = %service, error = %problem, "ignoring an invalid route");
                report(&service, &problem);
            };
            let message = v1::VirtualHost::decode(&*self.encoded)
                .inspect_err(|error| report(format!("the routes cannot be decoded: {error}")))
                .unwrap_or_default();
            Box::new(VirtualHost::compile(Owner::Service(&service), message, |route, error| {
                report(format!("the route {route:?} is not valid: {error}"));
            }))
        })
    }
}
