//! `PUT /v1/internal/service-virtual-ip`: assigns manual virtual IPs to a mesh service.
//!
//! Transparent proxies route these addresses to the service, in addition to its automatic virtual
//! IP. A typical example is the cluster IP of a Kubernetes Service.

use lictor_core::{
    acl::Access,
    fsm::{self, Command, VirtualAddressCommand},
};
use serde::Deserialize;
use serde_json::json;

use super::{Context, HttpError, Request, Response};
use crate::{RequestExt, ResponseExt};

/// Maximum number of manual virtual IPs per service. COMPAT: matches Consul's limit.
const MAX_ADDRESSES: usize = 8;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct VirtualIpAssignment {
    service: String,
    #[serde(rename = "ManualVIPs")]
    manual_vips: Vec<String>,
}

/// Assigns addresses to a service and unassigns them from any other service.
pub(crate) async fn assign_addresses(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Mesh { write: true })?;
    let VirtualIpAssignment { service, manual_vips } = request.decode()?;
    if manual_vips.len() > MAX_ADDRESSES {
        return Err(HttpError::TooManyAddresses(MAX_ADDRESSES));
    }
    // COMPAT: IPv6 addresses are accepted too, whereas Consul only accepts IPv4 addresses.
    let parse =
        |text: String| lictor_api::ip::parse(&text).ok_or(HttpError::InvalidIpAddress(text));
    let addresses = manual_vips.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let command = VirtualAddressCommand::new(service, addresses);
    let is_already_applied = command.is_already_applied(&*cx.current().await?);
    let response = match is_already_applied {
        true => fsm::Response::Unassigned(Vec::new()),
        false => cx.submit(Command::VirtualAddress(command)).await?,
    };
    let fsm::Response::Unassigned(others) = response else {
        // The service is not in the mesh. Nothing was changed.
        return Response::json(&json!({ "Found": false, "UnassignedFrom": null }));
    };
    let others = others.iter().map(|name| json!({ "ServiceName": { "Name": name }, "Peer": "" }));
    let others: Vec<_> = others.collect();
    // COMPAT: an empty list is `null`.
    let unassigned = (!others.is_empty()).then_some(others);
    Response::json(&json!({ "Found": true, "UnassignedFrom": unassigned }))
}
