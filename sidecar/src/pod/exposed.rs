//! Ports that relay kubelet's probes and hooks to an application that kubelet cannot reach.
//!
//! Any client in the cluster can reach these ports without a certificate.
//!
//! INVARIANT: the application gets only the requests that the pod's manifest declares, and a hook
//! only from an admitted client that knows its token. A client can learn only three things:
//!
//! - the status of a declared GET request, after the application's redirects on the same port;
//! - whether a port of the application is open;
//! - the response to a declared gRPC health check.

mod http_get;
mod tcp;

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    str::FromStr,
    sync::Arc,
};

use lictor_api::pod_relay::{Relay, RelayAction};
use lictor_runtime::{Tasks, accept::Connections};

use self::{http_get::HttpGet, tcp::HealthChecks};
use super::{hook_clients::HookClients, serve};
use crate::{
    admin::{admin_http::RequestHandler, open},
    error::Error,
};

/// A port on which the sidecar accepts one of kubelet's probes or hooks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposed {
    port: u16,
    application: SocketAddr,
    action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    Http(HttpGet),
    Tcp(HealthChecks),
}

/// Error returned when parsing an [`Exposed`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither PORT=http://ADDRESS:PORT/PATH nor PORT=tcp://ADDRESS:PORT")]
pub struct InvalidExposed(String);

impl From<Relay> for Exposed {
    fn from(relay: Relay) -> Self {
        let action = match relay.action {
            RelayAction::Tcp => Action::Tcp(HealthChecks::None),
            RelayAction::Grpc { service } => Action::Tcp(HealthChecks::Of(service)),
            RelayAction::Http(declared) => Action::Http(HttpGet::Declared(declared)),
        };
        Self { port: relay.listen, application: (Ipv4Addr::LOCALHOST, relay.port).into(), action }
    }
}

impl FromStr for Exposed {
    type Err = InvalidExposed;

    /// Parses an item of `--expose`, which declares neither headers nor a gRPC service.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (port, target) = text.split_once('=')?;
            let port = port.parse().ok().filter(|port| *port > 0)?;
            let (scheme, target) = target.split_once("://")?;
            let (application, path) = target.split_at(target.find('/').unwrap_or(target.len()));
            let action = match (scheme, path) {
                ("http", "") => Action::Http(HttpGet::Path("/".to_owned())),
                // Do not validate the path. An invalid probe path in the pod spec must not keep the
                // sidecar from starting.
                ("http", path) => Action::Http(HttpGet::Path(path.split('?').next()?.to_owned())),
                ("tcp", "") => Action::Tcp(HealthChecks::Any),
                _ => return None,
            };
            Some(Self { port, application: application.parse().ok()?, action })
        };
        parse().ok_or_else(|| InvalidExposed(text.to_owned()))
    }
}

impl Exposed {
    /// Returns the port to which kubelet connects.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Serves the port until the process exits.
    ///
    /// # Errors
    /// The port is in use.
    pub(super) fn open(
        self,
        tasks: &Tasks,
        connections: &Connections,
        hook_clients: &Arc<HookClients>,
    ) -> Result<(), Error> {
        let Self { port, application, action } = self;
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        let connections = connections.clone();
        match action {
            Action::Http(get) => {
                let (listener, limit) = (open("probe", address)?, get.timeout());
                let clients = get.is_hook().then(|| Arc::clone(hook_clients));
                let pages: RequestHandler =
                    Arc::new(move |request| get.relay(request, application));
                serve(tasks, "probe", listener, connections, limit, pages, clients);
            }
            Action::Tcp(checks) => tasks.spawn_until_shutdown("probe", async move {
                match tcp::mirror_port(address, application, Arc::new(checks), connections).await {}
            }),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_targets_and_rejects_others() {
        let path = |path: &str| Action::Http(HttpGet::Path(path.to_owned()));
        let exposed: Exposed = "20300=http://127.0.0.1:8080/healthz?full".parse().unwrap();
        assert_eq!(exposed.action, path("/healthz"));
        let exposed: Exposed = "20302=http://127.0.0.1:8080/a b%2C".parse().unwrap();
        assert_eq!(exposed.action, path("/a b%2C"));
        let exposed: Exposed = "20301=tcp://[::1]:9000".parse().unwrap();
        assert_eq!((exposed.port, exposed.action), (20301, Action::Tcp(HealthChecks::Any)));
        for text in [
            "",
            "http://127.0.0.1:8080/",
            "0=http://127.0.0.1:8080/",
            "1=http://app:8080/",
            "1=https://127.0.0.1:8080/",
            "1=tcp://127.0.0.1:8080/path",
            "1=http://127.0.0.1/",
        ] {
            let refused = text.parse::<Exposed>().unwrap_err();
            assert!(refused.to_string().starts_with(&format!("{text:?} is neither")), "{refused}");
        }
    }
}
