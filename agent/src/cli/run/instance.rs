//! Keeps the program registered with its agent.
//!
//! Besides the program's own check, the instance has a TTL check for this process and its sidecar.
//! That check also removes the instance after this process was killed.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{self, UnixDatagram},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::StatusCode;
use lictor_api::{
    GoDuration,
    client::{Client, ClientError, escape},
    contract::{SIDECAR_ALIAS_CHECK, SIDECAR_PROXY_SUFFIX},
    join_credential::secret_hash,
    types::{
        agent::{CheckDefinition, ConnectDefinition, ServiceDefinition},
        catalog::{self, ConnectProxyConfig, MeshGatewayConfig},
    },
    upstream::{Upstream, split_peer_label},
};
use lictor_sidecar::Handle;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cli::connect_proxy::registered_token::RegisteredToken;

const TTL: GoDuration = GoDuration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How soon a change of the sidecar's state is reported, and a failed request is repeated.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DEREGISTER_AFTER: GoDuration = GoDuration::from_secs(600);

pub(super) struct Instance {
    client: Client,
    definition: ServiceDefinition,
    /// Keeps a second command from replacing this registration, and removing it on its failure.
    _claim: UnixDatagram,
}

impl Instance {
    /// Adds the sidecar and the TTL check to `definition`. Sends no request.
    pub(super) fn claim(
        client: Client,
        mut definition: ServiceDefinition,
        sidecar_port: Option<u16>,
        upstreams: &[Upstream],
    ) -> anyhow::Result<Self> {
        let id = &definition.id;
        let name = [b"lictor-run/", &secret_hash(id.as_bytes())[..]].concat();
        let claim = UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name)?);
        let _claim =
            claim.with_context(|| format!("Another 'lictor run' has the instance {id}"))?;
        definition.checks.push(CheckDefinition {
            id: ttl_check_id(id).into(),
            name: "lictor run".to_owned(),
            ttl: TTL,
            deregister_critical_service_after: DEREGISTER_AFTER,
            ..CheckDefinition::default()
        });
        // The default TCP check would take up to ten seconds to pass. The TTL check replaces it.
        let alias = CheckDefinition {
            name: format!("{SIDECAR_ALIAS_CHECK}{id}"),
            alias_service: id.clone(),
            ..CheckDefinition::default()
        };
        let upstreams = upstreams.iter().map(registered_upstream).collect();
        let proxy = Some(ConnectProxyConfig { upstreams, ..ConnectProxyConfig::default() });
        let port = sidecar_port.unwrap_or_default();
        let sidecar = ServiceDefinition { port, proxy, checks: vec![alias], ..<_>::default() };
        definition.connect =
            Some(ConnectDefinition { native: false, sidecar_service: Some(Box::new(sidecar)) });
        Ok(Self { client, definition, _claim })
    }

    pub(super) fn sidecar_id(&self) -> String {
        format!("{}{SIDECAR_PROXY_SUFFIX}", self.definition.id)
    }

    pub(super) async fn register(&self) -> Result<(), ClientError> {
        let query = [("replace-existing-checks", "true")];
        self.client.put_json("/v1/agent/service/register", &query, &self.definition).await.map(drop)
    }

    /// Reports the sidecar's state, and registers again if the agent has lost the instance or the
    /// token has changed.
    pub(super) async fn maintain(&self, sidecar: &Handle, token: &mut RegisteredToken) -> ! {
        let (mut reported, mut is_failing) = (None, false);
        loop {
            let state = sidecar.check();
            let is_due = reported.as_ref().is_none_or(|(last, at): &(_, Instant)| {
                *last != state || at.elapsed() >= HEARTBEAT_INTERVAL
            });
            let mut result = token.renew(|| self.register()).await;
            if is_due && result.is_ok() {
                result = self.report_or_register(&state).await;
                if result.is_ok() {
                    reported = Some((state, Instant::now()));
                }
            }
            if let Err(error) = &result
                && !is_failing
            {
                tracing::warn!(target: "connect", %error, "failed to report to the agent, retrying");
            }
            is_failing = result.is_err();
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn report_or_register(&self, state: &Result<(), String>) -> Result<(), ClientError> {
        match self.report(state).await {
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
                self.register().await?;
                self.report(state).await
            }
            reported => reported,
        }
    }

    async fn report(&self, state: &Result<(), String>) -> Result<(), ClientError> {
        let body = match state {
            Ok(()) => json!({ "Status": "passing", "Output": "the sidecar is ready" }),
            Err(reason) => json!({ "Status": "critical", "Output": reason }),
        };
        let path = format!("/v1/agent/check/update/{}", escape(&ttl_check_id(&self.definition.id)));
        self.client.put_json(&path, &[], &body).await.map(drop)
    }

    /// Makes the instance critical, so that callers choose others.
    pub(super) async fn withdraw(&self) {
        if let Err(error) = self.report(&Err("shutting down".to_owned())).await {
            tracing::warn!(target: "connect", %error, "failed to announce the shutdown");
        }
    }

    pub(super) async fn deregister(&self) {
        let path = format!("/v1/agent/service/deregister/{}", escape(&self.definition.id));
        if let Err(error) = self.client.put(&path, &[], Bytes::new()).await {
            tracing::warn!(target: "connect", %error, "failed to deregister; the agent removes the instance after {DEREGISTER_AFTER}");
        }
    }
}

fn ttl_check_id(id: &str) -> String {
    format!("service:{id}:run")
}

fn registered_upstream(upstream: &Upstream) -> catalog::Upstream {
    let mode = upstream.mesh_gateway_mode.map(|it| it.to_string()).unwrap_or_default();
    let name = upstream.query().unwrap_or(&upstream.service);
    let (peer, name) = split_peer_label(&upstream.service)
        .filter(|_| upstream.query().is_none())
        .unwrap_or(("", name.into()));
    catalog::Upstream {
        destination_type: upstream.query().map_or("service", |_| "prepared_query").to_owned(),
        destination_name: name.into_owned(),
        destination_peer: peer.to_owned(),
        destination_port: upstream.destination_port.clone().unwrap_or_default(),
        datacenter: upstream.datacenter.clone().unwrap_or_default(),
        local_bind_address: upstream.bind_address.to_string(),
        local_bind_port: upstream.bind_port,
        mesh_gateway: MeshGatewayConfig { mode },
        ..catalog::Upstream::default()
    }
}

/// Fails if a port is taken. Another program on `port` would pass the check and get the traffic.
pub(super) fn check_ports(
    port: Option<u16>,
    sidecar_port: Option<u16>,
    upstreams: &[Upstream],
) -> anyhow::Result<()> {
    let own = [("-port", port), ("-sidecar-port", sidecar_port)].into_iter();
    let own = own.filter_map(|(flag, port)| {
        Some((format!("{flag} {}", port?), SocketAddr::from((Ipv4Addr::LOCALHOST, port?))))
    });
    let local = upstreams.iter().map(|it| (format!("-upstream {it}"), it.bind()));
    let mut flags = HashMap::new();
    for (flag, address) in own.chain(local) {
        if let Some(earlier) = flags.insert(address, flag.clone()) {
            bail!("{earlier} and {flag} use the same port; change one of them");
        }
        // Other errors are ignored: the program may have the right to a low port.
        if TcpListener::bind(address).is_err_and(|it| it.kind() == io::ErrorKind::AddrInUse) {
            bail!("{flag}: {address} is in use; stop the program on it, or choose another port");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::registered_upstream;
    use crate::cli::connect_proxy::parse_upstreams;

    #[test]
    fn upstream_in_a_peer_is_registered_with_its_peer() {
        for (flag, expected) in [
            ("api.svc.east.peer:1", ("api", "east")),
            ("api.svc.prod.ns.east.peer:1", ("api.prod", "east")),
            ("api:1", ("api", "")),
        ] {
            let upstream = registered_upstream(&parse_upstreams(&[flag.to_owned()]).unwrap()[0]);
            assert_eq!((&*upstream.destination_name, &*upstream.destination_peer), expected);
        }
        let error = parse_upstreams(&["api.svc.east.peer:1:dc2".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("cannot have a datacenter"), "{error}");
    }
}
