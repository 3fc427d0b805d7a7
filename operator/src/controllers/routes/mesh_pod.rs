//! The registered pods, which the pod controller passes to the route controller.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use lictor_api::{pod::PodId, types::kubernetes::EndpointProxy};

/// The registered pods by IP address. A dual-stack pod has two entries.
pub(crate) type MeshPods = BTreeMap<IpAddr, Arc<MeshPod>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MeshPod {
    /// The ID derived from the pod's Kubernetes UID. `None` if the UID is not a UUID.
    pub(crate) id: Option<PodId>,
    pub(crate) namespace: String,
    /// One proxy for each service of the pod.
    pub(crate) proxies: Vec<EndpointProxy>,
    /// The names of the Services whose rules the pod has. `None` if they are not known yet.
    pub(crate) served: Option<Vec<String>>,
}
