//! The requests that `connect envoy` sends to the agent's HTTP API.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use http::StatusCode;
use lictor_api::{
    Secret,
    client::{Client, ClientError, Config, escape},
    envoy_settings::{
        ANY_PROXY, BOOTSTRAP_PARAMETER, RESTRICTED_FIELD, TICKET_FIELD, TICKET_PARAMETER,
    },
    mesh::saved::{PROXY_DEFAULTS_PATH, SERVER_WAIT},
    types::{agent::AgentService, catalog::ServiceKind},
};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Nomad retries the whole command for only a minute, so an unavailable server must not block it.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The gRPC ports in the response of `/v1/agent/self`. A disabled port is -1.
#[derive(Deserialize)]
struct AgentSelf {
    #[serde(rename = "xDS")]
    xds: Xds,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Xds {
    ports: GrpcPorts,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GrpcPorts {
    plaintext: i32,
    #[serde(rename = "TLS")]
    tls: i32,
}

/// Returns the registration of a sidecar. Nomad retries this command until the lookup succeeds, so
/// the sidecar never starts before it is registered.
pub(super) async fn sidecar(client: &Client, id: &str) -> anyhow::Result<AgentService> {
    let found = client.get_json(&format!("/v1/agent/service/{}", escape(id)), &[]).await;
    let found: AgentService = found.with_context(|| format!("looking up proxy {id:?}"))?;
    match found.kind {
        ServiceKind::ConnectProxy => Ok(found),
        ServiceKind::Typical => bail!("service {id:?} is not a proxy; did you mean -sidecar-for?"),
        _ => bail!("service {id:?} is a gateway; add -gateway with its kind"),
    }
}

/// Exchanges the client's token for a ticket. The agent needs no server for this.
pub(super) async fn ticket(client: &Client, id: &str, is_file: bool) -> anyhow::Result<Secret> {
    let path = format!("/v1/agent/service/{}", escape(id));
    let query = [(TICKET_PARAMETER, if is_file { ANY_PROXY } else { "envoy" })];
    let client = client.clone().with_timeout(SERVER_TIMEOUT);
    let response = client.get(&path, &query).await.and_then(|it| it.success()?.document());
    let response = response.with_context(|| format!("requesting a ticket for proxy {id:?}"))?;
    let ticket = response[TICKET_FIELD].as_str().context(
        "the agent issued no ticket (security rule envoy-token): point -http-addr at a lictor agent",
    )?;
    Ok(ticket.into())
}

pub(super) struct Defaults {
    pub(super) config: Map<String, Value>,
    /// True if the servers have not responded, and the agent has kept the entry.
    pub(super) is_saved: bool,
}

impl Defaults {
    fn new(entry: &Value, is_saved: bool) -> Self {
        let config = entry["Config"].as_object().cloned().unwrap_or_default();
        Self { config, is_saved }
    }
}

/// Returns whether the rule `envoy-bootstrap` applies on the agent. The agent needs no server for this.
pub(super) async fn is_restricted(client: &Client, id: &str) -> anyhow::Result<bool> {
    let path = format!("/v1/agent/service/{}", escape(id));
    let rules = client.get(&path, &[(BOOTSTRAP_PARAMETER, "")]).await?.success()?.document()?;
    Ok(rules[RESTRICTED_FIELD].as_bool() != Some(false))
}

/// Returns whether a request got no response from an agent.
pub(super) fn is_unreachable(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ClientError::Transport { .. }))
}

pub(super) async fn defaults(client: &Client) -> anyhow::Result<Defaults> {
    let mut current = Box::pin(current_defaults(client));
    let early = tokio::time::timeout(SERVER_WAIT, &mut current).await;
    if !matches!(early, Ok(Ok(_)))
        && let Ok(entry) =
            client.get(PROXY_DEFAULTS_PATH, &[]).await.and_then(|it| it.success()?.document())
    {
        return Ok(Defaults::new(&entry, true));
    }
    let entry = match early {
        Ok(result) => result?,
        Err(_) => current.await?,
    };
    Ok(Defaults::new(&entry, false))
}

/// Returns the `proxy-defaults` entry, which the agent does not merge into a local
/// registration. Every token may read the entry, and a stale read needs no leader.
async fn current_defaults(client: &Client) -> anyhow::Result<Value> {
    let client = client.clone().with_timeout(SERVER_TIMEOUT);
    let response = client.get("/v1/config/proxy-defaults/global", &[("stale", "")]).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(Value::Null);
    }
    Ok(response.success()?.document()?)
}

/// Looks up the agent's gRPC port. The plaintext port is preferred, because it needs no CA.
///
/// The HTTP listener serves gRPC too. It is used if the agent has no gRPC port, or if the token may
/// not read the agent's settings.
pub(super) async fn grpc_address(client: &Client, api: &Config) -> anyhow::Result<String> {
    let ports = match client.get_json::<AgentSelf>("/v1/agent/self", &[]).await {
        Err(ClientError::Status { status: StatusCode::FORBIDDEN, .. }) => None,
        own => Some(own.context("looking up the agent's gRPC port")?.xds.ports),
    };
    Ok(match ports {
        Some(GrpcPorts { plaintext: port @ 1.., .. }) => format!("127.0.0.1:{port}"),
        Some(GrpcPorts { tls: port @ 1.., .. }) => format!("https://127.0.0.1:{port}"),
        _ => http_address(api),
    })
}

fn http_address(api: &Config) -> String {
    let address = if api.address.is_empty() { "127.0.0.1:8500" } else { &api.address };
    let address = address.strip_prefix("http://").unwrap_or(address);
    match api.tls && !address.contains("://") {
        true => format!("https://{address}"),
        false => address.to_owned(),
    }
}

/// Fails if the token may not act as `service`. Envoy would only log the denial and keep retrying.
pub(super) async fn check_token(client: &Client, service: &str) -> anyhow::Result<()> {
    let client = client.clone().with_timeout(SERVER_TIMEOUT);
    let path = format!("/v1/agent/connect/ca/leaf/{}", escape(service));
    match client.get(&path, &[]).await.and_then(|response| response.success()) {
        // Envoy's gRPC connection can have TLS even if this one has none.
        Err(ClientError::Status { status: StatusCode::FORBIDDEN, body })
            if !body.contains(lictor_api::types::security::Rule::PlaintextKeys.name()) =>
        {
            bail!("the token cannot run a sidecar for {service:?}: {body}")
        }
        // Envoy waits for unavailable servers by itself.
        _ => Ok(()),
    }
}

/// Fails unless `name` is the agent's node name.
pub(super) async fn check_node_name(client: &Client, name: &str) -> anyhow::Result<()> {
    let read = async { client.get("/v1/agent/self", &[]).await?.success()?.document() };
    let own = read.await.context("looking up the agent's node; remove -node-name to skip this")?;
    let node = own["Config"]["NodeName"].as_str().unwrap_or_default();
    ensure!(
        node.eq_ignore_ascii_case(name),
        "-node-name {name:?} is not the agent's node {node:?}. A proxy must use the agent on which \
         it is registered; select that agent with -http-addr and -grpc-addr."
    );
    Ok(())
}
