//! Looks up gateways among the services of an agent.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{bail, ensure};
use lictor_api::types::{
    agent::AgentService,
    catalog::ServiceAddress,
    gateway::{is_gateway, is_sni_gateway},
};
use lictor_sidecar::handover::has_predecessor;
use tokio::{net::TcpStream, time::timeout};

use super::{address::GatewayAddress, kind::GatewayKind};

/// The key of `Proxy.Config` that holds the values of `-bind-address`.
pub(super) const BIND_ADDRESSES_KEY: &str = "envoy_gateway_bind_addresses";
/// Timeout for connecting to the check's target of another gateway on this machine.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The services of an agent that the token may read, by ID.
pub(super) type Services = BTreeMap<String, AgentService>;

/// Returns the only registered gateway that matches the flags `-service` and `-proxy-id`.
///
/// COMPAT: without these flags, the only gateway of the kind matches, whatever its name.
pub(super) fn find<'a>(
    services: &'a Services,
    kind: GatewayKind,
    name: Option<&str>,
    id: Option<&str>,
) -> anyhow::Result<&'a AgentService> {
    let of_kind = Vec::from_iter(services.values().filter(|it| it.kind == kind.service_kind()));
    let has_default_name = of_kind.iter().any(|it| it.service == kind.name());
    let name = name.or_else(|| (has_default_name && id.is_none()).then(|| kind.name()));
    let matching = Vec::from_iter(of_kind.iter().copied().filter(|it| {
        name.is_none_or(|name| it.service.eq_ignore_ascii_case(name))
            && id.is_none_or(|id| it.id == id)
    }));
    let kind = kind.name();
    match matching[..] {
        [only] => Ok(only),
        [] => {
            let named = name.map(|name| format!(" named {name:?}")).unwrap_or_default();
            let with_id = id.map(|id| format!(" with the ID {id:?}")).unwrap_or_default();
            let others = match of_kind.is_empty() {
                true => String::new(),
                false => format!(" The agent has {}.", describe(&of_kind)),
            };
            bail!(
                "No {kind}{named}{with_id} is registered with this agent.{others}\n\nAdd -register \
                 to register it. If it is already registered, your token cannot read it: pass the \
                 gateway's token using -token or CONSUL_HTTP_TOKEN."
            )
        }
        _ => bail!(
            "More than one {kind} is registered with this agent: {}. Select one with -proxy-id.",
            describe(&matching)
        ),
    }
}

fn describe(gateways: &[&AgentService]) -> String {
    let each = gateways.iter().map(|it| format!("ID {:?} (service {:?})", it.id, it.service));
    Vec::from_iter(each).join(", ")
}

/// Fails if registering the gateway `id` would replace another service, or if the gateway would
/// share the `target` of its check with a running gateway. Such a check would pass for both.
///
/// The registration that a crashed gateway left behind is no conflict.
pub(super) async fn check_conflicts(
    services: &Services,
    kind: GatewayKind,
    id: &str,
    target: SocketAddr,
) -> anyhow::Result<()> {
    if let Some(previous) = services.get(id) {
        ensure!(
            previous.kind == kind.service_kind(),
            "The ID {id:?} belongs to a service whose kind is not {}. Choose another -service or \
             -proxy-id.",
            kind.name()
        );
        match check_target(previous) {
            // During a hot restart, the old process still listens at the address.
            Some(previous) if previous == target && has_predecessor() => return Ok(()),
            Some(previous) => ensure!(
                !is_listening(previous).await,
                "The gateway with the ID {id:?} is already running at {previous}. Stop it, or give \
                 this instance its own ID with -proxy-id."
            ),
            None => {}
        }
    }
    let next_port = target.port().checked_add(1).unwrap_or(u16::MAX - 1);
    if !kind.has_health_listener() {
        // Any listener would pass the check, and callers would then connect to the wrong program.
        ensure!(
            has_predecessor() || !is_listening(target).await,
            "Another program already listens at {target}. Choose another port, such as \
             {next_port}, in -address or -bind-address."
        );
    } else if let Some(other) = services.values().find(|it| check_target(it) == Some(target)) {
        ensure!(
            !is_listening(target).await,
            "The gateway {:?} already uses {target} for its health check. Choose another port, as \
             in -address :{next_port}.",
            other.id
        );
    }
    Ok(())
}

/// Returns `None` for a service that is no gateway or has no port.
fn check_target(service: &AgentService) -> Option<SocketAddr> {
    let address = GatewayAddress::of_service(service)?;
    if is_sni_gateway(service.kind) {
        return Some(address.check_target_among(&bound_sockets(service).unwrap_or_default()));
    }
    is_gateway(service.kind).then(|| address.check_target())
}

/// Reads the bind addresses in the form in which `-register` writes them.
fn bound_sockets(gateway: &AgentService) -> Option<Vec<SocketAddr>> {
    let value = gateway.proxy.as_ref()?.config.get(BIND_ADDRESSES_KEY)?;
    let addresses: BTreeMap<String, ServiceAddress> = serde_json::from_value(value.clone()).ok()?;
    addresses.values().map(|it| Some(SocketAddr::new(it.address.parse().ok()?, it.port))).collect()
}

async fn is_listening(address: SocketAddr) -> bool {
    matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}
