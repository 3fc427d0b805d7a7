//! Finds the registered sidecar of a service.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use lictor_api::{
    client::Client,
    similar::most_similar,
    types::{agent::AgentService, catalog::ServiceKind},
};

/// Looks up the ID of the only sidecar registered for a service on the agent.
///
/// # Errors
/// Fails with Consul's message if there is no sidecar or more than one.
pub(crate) async fn find_sidecar_id(client: &Client, service: &str) -> anyhow::Result<String> {
    let services: BTreeMap<String, AgentService> = client
        .get_json("/v1/agent/services", &[])
        .await
        .context("Failed looking up sidecar proxy info")?;
    let name = services.get(service).map(|instance| &instance.service);
    let mut sidecars = services.values().filter(|candidate| {
        let proxy = candidate.proxy.as_ref();
        candidate.kind == ServiceKind::ConnectProxy
            && proxy.is_some_and(|proxy| proxy.is_sidecar_of(service, name))
    });
    match (sidecars.next(), sidecars.next()) {
        (Some(one), None) => Ok(one.id.to_string()),
        (None, _) => bail!(
            "No sidecar proxy registered for {service}\n\n{}",
            missing_sidecar_advice(&services, service)
        ),
        (Some(_), Some(_)) => bail!(
            "More than one sidecar proxy registered for {service}.\nStart proxy with -proxy-id and one of the IDs that 'lictor catalog services' shows."
        ),
    }
}

/// Returns the next step if the service `id` has no sidecar. `services` holds only the services
/// that the token may read.
fn missing_sidecar_advice(services: &BTreeMap<String, AgentService>, id: &str) -> String {
    const TOKEN_ADVICE: &str = "pass the service's token using -token or CONSUL_HTTP_TOKEN";
    if services.contains_key(id) {
        return format!(
            "Add connect {{ sidecar_service {{}} }} to the service's definition on this agent. If \
             the sidecar is already registered, your token cannot read it: {TOKEN_ADVICE}."
        );
    }
    let applications = services.iter().filter(|(_, it)| it.kind == ServiceKind::Typical);
    let by_name = applications.clone().find(|(_, it)| it.service.eq_ignore_ascii_case(id));
    let similar = most_similar(id, applications.map(|(known, _)| known.as_str()));
    match by_name.map(|(known, _)| known.as_str()).or(similar) {
        Some(meant) => format!("This agent has no service with this ID; did you mean {meant:?}?"),
        None => format!(
            "This agent has no service with this ID. Register the service with connect {{ \
             sidecar_service {{}} }}. If it is already registered, your token cannot read it: \
             {TOKEN_ADVICE}."
        ),
    }
}
