//! Rejects the edits that would stop a serving Gateway: those of the Gateway API's objects, and an
//! application's manifests that have the name of the Gateway's workload.

use kube::{
    ResourceExt as _,
    api::DynamicObject,
    core::admission::{AdmissionRequest, AdmissionResponse},
};
use lictor_api::contract::LICTOR_PREFIX;
use lictor_gateway_api::{
    Route,
    edits::{review_class, review_gateway, review_route},
    objects::GROUP,
};
use lictor_injection::gateway::reserved_ports;
use lictor_operator_base::{
    config::Config,
    contract::{GATEWAY_NAME_LABEL, GATEWAY_OWNER, GATEWAY_WORKLOAD_NAME},
};
use serde::de::DeserializeOwned;

use super::resources::reject;
use crate::controllers::gateways::invalid_setting;

/// Returns `None` if the request is no such edit.
pub(super) fn admit(
    request: &AdmissionRequest<DynamicObject>,
    config: &Config,
) -> Option<AdmissionResponse> {
    let both = [request.old_object.as_ref()?, request.object.as_ref()?];
    let (kind, name) = (request.kind.kind.as_str(), &request.name);
    let has_routes = config.gateway_api.has_routes();
    let verdict = match (request.kind.group.as_str(), kind) {
        (GROUP, "HTTPRoute") if has_routes => review_route(decode(both)?.map(Route::from_http)),
        (GROUP, "GRPCRoute") if has_routes => review_route(decode(both)?.map(Route::from_grpc)),
        _ if !config.gateway_api.enabled => return None,
        (GROUP, "GatewayClass") => review_class(decode(both)?),
        (GROUP, "Gateway") => {
            review_gateway(decode(both)?, &reserved_ports(config), |it| invalid_setting(it, config))
        }
        (GROUP, "TCPRoute") => review_route(decode(both)?.map(Route::from_tcp)),
        (GROUP, "TLSRoute") => review_route(decode(both)?.map(Route::from_tls)),
        ("", "Service") | ("apps", "Deployment") => Err(find_takeover(both)?),
        _ => return None,
    };
    let mut response = AdmissionResponse::from(request);
    match verdict {
        Ok(warnings) => {
            response.warnings =
                Some(warnings.iter().map(|it| format!("lictor: {kind} {name}: {it}")).collect());
            Some(response)
        }
        Err(reason) => Some(reject(response, format_args!("{kind} {name}: {reason}"))),
    }
}

fn decode<T: DeserializeOwned>(both: [&DynamicObject; 2]) -> Option<[T; 2]> {
    serde_json::to_value(both).and_then(serde_json::from_value).ok()
}

fn find_takeover([old, new]: [&DynamicObject; 2]) -> Option<String> {
    // An orphaned object is no longer managed.
    let gateway =
        old.annotations().get(GATEWAY_OWNER).filter(|_| !old.owner_references().is_empty())?;
    let [before, after] = [old, new].map(|it| &it.data["spec"]["selector"]);
    // The operator must be able to restore its own two labels.
    let is_own =
        after.as_object().is_some_and(|it| it.len() == 2 && it.contains_key(GATEWAY_NAME_LABEL));
    (before != after && !is_own).then(|| format!(
        "it belongs to the Gateway {gateway:?}, so its selector cannot change; to give an application \
         this name, recreate the Gateway with the annotation {LICTOR_PREFIX}{GATEWAY_WORKLOAD_NAME}"
    ))
}
