//! Compares the servers' state with the model.
//!
//! Retries hide a fault until a health check detects it. Traffic alone therefore cannot show that
//! an operation has taken full effect.

use std::collections::BTreeMap;

use super::{
    deployment::Deployment,
    model::Model,
    registration::Registration,
    topology::{Dc, Node, Part},
};
use crate::federation::get;

/// Returns the first difference.
pub(super) fn compare(mesh: &Deployment, model: &Model) -> Result<(), String> {
    for dc in Dc::ALL {
        let passing = passing_services_and_nodes(mesh, model, dc)?;
        let mut expected = Vec::new();
        for node in Node::all().filter(|node| node.dc() == dc) {
            let name = mesh.machine(node).name().to_owned();
            expected.push((name, model.is_passing(Part::Agent(node))));
        }
        for instance in model.instances.iter().filter(|instance| instance.dc() == dc) {
            let endpoint = instance.processes().pop().unwrap();
            expected.push((Registration::of(endpoint).id, model.is_healthy(*instance)));
        }
        for gateway in [dc.mesh_gateways(), dc.terminating_gateways()].concat() {
            expected.push((Registration::of(gateway).id, model.is_passing(gateway)));
        }
        for (name, is_passing) in expected {
            if passing.get(&name).is_some_and(|it| *it) != is_passing {
                let status = if is_passing { "passing" } else { "critical" };
                return Err(format!("the catalog of {dc:?} does not list {name} as {status}"));
            }
        }
    }
    Ok(())
}

/// Returns whether all checks pass, by service ID and by node name.
fn passing_services_and_nodes(
    mesh: &Deployment,
    model: &Model,
    dc: Dc,
) -> Result<BTreeMap<String, bool>, String> {
    // A request from the other datacenter also shows that the servers have reconnected.
    let from = if model.has_fault(Part::Wan) { dc } else { dc.other() };
    let checks = get(mesh.server(model, from), &format!("/v1/health/state/any?dc={}", dc.name()))?;
    let mut checks = Vec::from_iter(checks.as_array().unwrap().iter().map(|check| {
        ["ServiceID", "Node", "Status"].map(|key| check[key].as_str().unwrap_or_default())
    }));
    // Node checks have no service, so they come first.
    checks.sort_unstable();
    let mut passing = BTreeMap::new();
    for [service, node, status] in checks {
        let is_passing = status == "passing" && passing.get(node).is_none_or(|it| *it);
        let name = if service.is_empty() { node } else { service };
        *passing.entry(name.to_owned()).or_insert(true) &= is_passing;
    }
    Ok(passing)
}
