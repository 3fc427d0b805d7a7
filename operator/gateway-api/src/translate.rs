//! Computes the desired state from all objects.

use std::collections::BTreeMap;

use lictor_operator_base::contract::GATEWAY_CONTROLLER;
use lictor_validation::quote;

use crate::{
    attach::attach_routes,
    backend_tls::TlsPolicies,
    ca_bundles::CaBundles,
    class::class_status,
    gateway::ManagedGateway,
    grants::Grants,
    inputs::Inputs,
    listener_set::{add_orphan_statuses, sets_by_gateway},
    objects::new_class,
    outputs::Outputs,
    problem::Problem,
};

/// Returns the records, workloads and statuses for the Gateways of this controller.
pub fn translate(inputs: Inputs<'_>) -> Outputs {
    let mut outputs = Outputs::default();
    for (key, class) in inputs.classes {
        if class.spec.controller_name == GATEWAY_CONTROLLER {
            outputs.class_statuses.insert(key.clone(), class_status(class));
        }
    }
    let grants = Grants::new(inputs.grants);
    let mut bundles = CaBundles::new(&grants, inputs.ca_bundles);
    let mut gateways = managed_gateways(inputs, &grants, &mut bundles);
    let tls_policies = TlsPolicies::new(inputs, (!gateways.is_empty()).then_some(&mut bundles));
    let uses = attach_routes(inputs, &grants, &tls_policies, &mut gateways, &mut outputs);
    let accepted = gateways.iter().filter(|it| it.rejection.is_none());
    tls_policies.add_statuses(
        &uses,
        &accepted.map(|it| (&it.name, it.key)).collect(),
        &mut outputs,
    );
    for gateway in gateways {
        gateway.finish(inputs, &mut outputs);
    }
    add_orphan_statuses(inputs, &mut outputs);
    bundles.finish(&mut outputs);
    outputs
}

/// Returns the Gateways of this controller, oldest first. Those with a workload come before the rest.
fn managed_gateways<'a>(
    inputs: Inputs<'a>,
    grants: &'a Grants<'a>,
    bundles: &mut CaBundles<'_>,
) -> Vec<ManagedGateway<'a>> {
    let mut objects: Vec<_> = inputs.gateways.iter().collect();
    objects.sort_by_key(|(key, object)| {
        (inputs.workloads.get(key).is_none_or(|it| it.name.is_none()), object.created())
    });
    let (mut gateways, mut owners) = (Vec::new(), BTreeMap::new());
    let (default_class, sets) = (new_class("", ""), sets_by_gateway(inputs));
    for (key, object) in objects {
        let class_name = &object.spec.gateway_class_name;
        let class = inputs.classes.get(&(String::new(), class_name.clone()));
        let class = class.or(inputs.default_classes.contains(class_name).then_some(&default_class));
        // A typo in the name, or a deleted class, must not release the address of a load balancer.
        let lacks_class = class.is_none() && has_service(inputs, key);
        let class = class.or(lacks_class.then_some(&default_class));
        let Some(class) = class.filter(|it| it.spec.controller_name == GATEWAY_CONTROLLER) else {
            continue;
        };
        let sets = sets.get(&(key.0.as_str(), key.1.as_str())).map_or(&[][..], Vec::as_slice);
        let mut gateway = ManagedGateway::new((key, object), class, sets, inputs, grants, bundles);
        gateway.lacks_class = lacks_class;
        // A rejected Gateway keeps its name, so that a typo does not pass its identity to another.
        let owner = *owners.entry(gateway.name.clone()).or_insert(key.1.as_str());
        if owner != key.1 {
            let message = format!(
                "the Gateway {} has the same workload name, {}: set another one in the \
                 annotation lictor.dev/gateway-workload-name",
                quote(owner),
                quote(&gateway.name.name)
            );
            gateway.rejection = Some(Problem::new("NameConflict", message));
        }
        gateways.push(gateway);
    }
    gateways
}

fn has_service(inputs: Inputs<'_>, (namespace, gateway): &(String, String)) -> bool {
    let services = inputs.services.range((namespace.clone(), String::new())..);
    services
        .take_while(|(key, _)| key.0 == *namespace)
        .any(|(_, it)| it.gateway.as_ref() == Some(gateway))
}
