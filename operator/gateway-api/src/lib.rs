//! Translates the objects of the Kubernetes Gateway API into server records, workloads and
//! statuses. Performs no I/O.
//!
//! INVARIANT: a record refers to another namespace's Service, Secret or ConfigMap only if a
//! ReferenceGrant allows it. The exception is a route that only the pods of its own namespace follow.

#![forbid(unsafe_code)]

mod addresses;
mod attach;
mod backend_tls;
mod backends;
mod ca_bundles;
mod certificate;
mod class;
mod client_validation;
mod clients;
mod conditions;
pub mod edits;
mod gateway;
mod grants;
mod hostnames;
mod inputs;
mod listener;
mod listener_set;
mod names;
mod namespaces;
pub mod objects;
mod outputs;
mod policy;
mod problem;
mod protection;
mod retired;
mod route;
mod status;
#[cfg(test)]
mod tests;
mod translate;
mod workload;

pub use self::{
    ca_bundles::read_ca_bundle,
    certificate::read_certificate,
    inputs::{BackendService, Documents, Inputs, ObjectMap, RouteConflicts, ServiceConflicts},
    names::requested_name,
    outputs::{BackendUse, Outputs},
    policy::Policy,
    retired::{ServedObjects, retired_statuses},
    route::Route,
    status::{
        class_status_update, gateway_status_update, listener_set_status_update,
        policy_status_update, route_status_update, tls_policy_status_update,
    },
    translate::translate,
    workload::{WorkloadProblem, WorkloadSpec, WorkloadState},
};
