//! Looks up gateways among the services of an agent.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{bail, ensure};
use lictor_api::types::{agent::AgentService, gateway::is_gateway};
use lictor_sidecar::handover::has_predecessor;
use tokio::{net::TcpStream, time::timeout};

use super::{address::GatewayAddress, kind::GatewayKind};

/// Timeout for connecting to the health listener of another gateway on this machine.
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
/// share its health check's address with a running gateway. Such a check would pass for both.
///
/// The registration that a crashed gateway left behind is no conflict.
pub(super) async fn check_conflicts(
    services: &Services,
    kind: GatewayKind,
    id: &str,
    address: GatewayAddress,
) -> anyhow::Result<()> {
    let target = address.check_target();
    if let Some(previous) = services.get(id) {
        ensure!(
            previous.kind == kind.service_kind(),
            "The ID {id:?} belongs to a service that is not an {}. Choose another -service or \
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
    let other =
        services.values().find(|it| is_gateway(it.kind) && check_target(it) == Some(target));
    if let Some(other) = other {
        ensure!(
            !is_listening(target).await,
            "The gateway {:?} already uses {target} for its health check. Choose another port, as \
             in -address :{}.",
            other.id,
            target.port().checked_add(1).unwrap_or(u16::MAX - 1)
        );
    }
    Ok(())
}

fn check_target(gateway: &AgentService) -> Option<SocketAddr> {
    GatewayAddress::of_service(gateway).map(GatewayAddress::check_target)
}

async fn is_listening(address: SocketAddr) -> bool {
    matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}
