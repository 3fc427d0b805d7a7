//! Routes a whole connection: that of a TCP listener, or by its TLS server name.

use std::{net::IpAddr, sync::Arc};

use lictor_api::mesh::v1::listener_section::Mode;
use lictor_rules::gateway::Route;
use lictor_sidecar_authorization::access_policy::SelectedPolicies;
use lictor_sidecar_base::outcome::{Class, Outcome};
use rand::RngExt as _;

use super::listener::ListenerConfig;
use crate::outbound::Outbound;

/// Selects a connection's route in each configuration.
pub(super) enum TcpRouting {
    OfListener,
    /// The name is empty if the client has sent none.
    ByServerName {
        name: String,
        passes_through: bool,
    },
}

impl TcpRouting {
    pub(super) fn passes_through(&self) -> bool {
        matches!(self, Self::ByServerName { passes_through: true, .. })
    }

    /// Applies the access policies to a new connection.
    pub(super) fn admit(&self, config: &ListenerConfig, client: IpAddr) -> Result<(), Outcome> {
        select_policies(config, self.find_route(config)?)?.admit_connection(client)
    }

    /// Applies the access policies to an open connection. It outlives the removal of its route.
    pub(super) fn recheck(&self, config: &ListenerConfig, client: IpAddr) -> Result<(), Outcome> {
        let Ok(route) = self.find_route(config) else { return Ok(()) };
        select_policies(config, route)?.check_connection(client)
    }

    pub(super) fn draw_backend(&self, config: &ListenerConfig) -> Result<Arc<Outbound>, Outcome> {
        let route = self.find_route(config)?;
        let drawn = route.draw_split(|total| rand::rng().random_range(0..total));
        let Some(split) = drawn.map(|at| &route.splits[at]).filter(|it| it.error_status.is_none())
        else {
            let reason = "the route has no valid backend for this connection; see its status";
            return Err(Outcome::because(Class::InvalidRoute, reason));
        };
        let backend = config.backends.get(&split.backend).cloned();
        backend.ok_or_else(|| Outcome::because(Class::NoEndpoints, "the listener has no backend"))
    }

    fn find_route<'a>(&self, config: &'a ListenerConfig) -> Result<&'a Route, Outcome> {
        let Self::ByServerName { name, passes_through } = self else {
            let route = config.settings.tcp_route.as_ref();
            return route
                .ok_or_else(|| Outcome::because(Class::NoRoute, "the listener has no route"));
        };
        // The name can move to another kind of listener during the handshake.
        let mode = if *passes_through { Mode::Passthrough } else { Mode::Terminate };
        let hosts =
            config.find_hosts(name).filter(|_| config.settings.sections.mode(name) == Some(mode));
        hosts.and_then(|it| it.connection_route()).ok_or_else(|| no_route(name))
    }
}

fn select_policies<'a>(
    config: &'a ListenerConfig,
    route: &Route,
) -> Result<SelectedPolicies<'a>, Outcome> {
    if !route.guard.jwt.is_empty() {
        return Err(Outcome::because(Class::InvalidRoute, "a JWT requirement needs HTTP"));
    }
    config.policies.access.select(&route.guard.policies)
}

pub(super) fn no_route(server_name: &str) -> Outcome {
    Outcome::because(
        Class::NoRoute,
        format_args!("no TLSRoute has the server name {server_name:?}"),
    )
}
