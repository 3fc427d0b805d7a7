//! The desired and the observed state of a Gateway's Deployment, Service and ServiceAccount.

use std::collections::BTreeMap;

/// The parts of a Gateway that determine its workload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkloadSpec {
    /// The name of all three objects: a valid Service name, and the Gateway's own name if possible.
    pub name: String,
    pub gateway_uid: String,
    /// The `apiVersion` of the Gateway, for owner references.
    pub api_version: String,
    pub gateway_annotations: BTreeMap<String, String>,
    /// From `spec.infrastructure`.
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The ports of the accepted listeners: sorted and without duplicates. Without any, the
    /// existing objects stay as they are, and the other fields are unused.
    pub ports: Vec<u16>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkloadState {
    /// The IP addresses and host names at which clients reach the Gateway.
    pub addresses: Vec<String>,
    /// `None` if the Service has an address and a pod is ready.
    pub problem: Option<WorkloadProblem>,
}

/// The reason why a Gateway does not serve as specified. Each message names the fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkloadProblem {
    /// An annotation of the Gateway is invalid. The workload keeps its previous settings.
    InvalidParameters(String),
    /// Another owner's object or mesh service has the name, or Kubernetes rejected an object.
    NoResources(String),
    AddressNotAssigned(String),
    /// No pod is ready yet.
    Pending(String),
}
