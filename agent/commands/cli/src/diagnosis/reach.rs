//! Diagnoses why an agent does not respond at its address.

use std::time::Duration;

use http::{StatusCode, Uri};
use lictor_api::client::{Client, ClientError, Config, Token};
use tokio::time::timeout;

use super::{
    Finding, NOT_AN_AGENT, RESPONSE_TIMEOUT, TIMEOUT_PREFIX, Verdict,
    probe::{self, PROBE_TIMEOUT, PortState},
};

/// Timeout for retrying with the other scheme (HTTP or HTTPS).
const OTHER_SCHEME_TIMEOUT: Duration = Duration::from_millis(500);
// Diagnosing an unreachable agent must finish within two seconds, including the first request, the
// retry with the other scheme and the port probe.
const _: () = assert!(
    RESPONSE_TIMEOUT.as_millis() + OTHER_SCHEME_TIMEOUT.as_millis() + PROBE_TIMEOUT.as_millis()
        < 2000
);

const START_OR_SET_ADDRESS: &str =
    "start the agent (systemctl start consul), or set its address with -http-addr";
/// Known reasons why an agent is unreachable. Each element holds the suffix that identifies the
/// client's error message, the text to print before the agent's address, and the suggested fix.
const CONNECTION_FAILURE_CAUSES: [(&str, &str, &str); 6] = [
    ("connection refused", "nothing listens at", START_OR_SET_ADDRESS),
    ("no such file or directory", "there is no socket at", START_OR_SET_ADDRESS),
    ("no such host", "failed to resolve the host of", START_OR_SET_ADDRESS),
    (
        "permission denied",
        "this user lacks permission to open",
        "run the command as the agent's user",
    ),
    (
        NOT_AN_AGENT,
        "a program other than an agent is listening at",
        "set the agent's address with -http-addr; if the port conflict keeps the agent from \
         starting, stop that program or change ports.http",
    ),
    (
        "CertificateRequired",
        "a client certificate is needed for",
        "set -client-cert and -client-key",
    ),
];

/// Diagnoses why the agent behind `client` did not respond. `reason` is the client's error message.
pub async fn diagnose_unreachable_agent(client: &Client, config: &Config, reason: &str) -> Finding {
    let broken = |text: String, mend: &str| Finding::new(Verdict::Broken, "agent", text, mend);
    let is_socket = config.address.starts_with("unix://");
    let address = if is_socket { config.address.as_str() } else { client.base() };
    let is_from_env = !config.address.is_empty()
        && std::env::var("CONSUL_HTTP_ADDR").is_ok_and(|set| set == config.address);
    let origin = if is_from_env { " (from CONSUL_HTTP_ADDR)" } else { "" };
    let address = format!("{address}{origin}");
    if let Some((_, what, mend)) =
        CONNECTION_FAILURE_CAUSES.iter().find(|(end, ..)| reason.ends_with(end))
    {
        return broken(format!("{what} {address}"), mend);
    }
    if reason.starts_with("invalid peer certificate") {
        let mend = "set -ca-file to the CA that signed it and -tls-server-name to a name in it, \
                    or renew it if it has expired";
        return broken(format!("the certificate of {address} is not accepted: {reason}"), mend);
    }
    // After a timeout, do not retry with HTTP and HTTPS swapped. A hung agent is far more likely
    // than a wrong scheme.
    let may_be_wrong_scheme = !is_socket && !reason.starts_with(TIMEOUT_PREFIX);
    if may_be_wrong_scheme
        && let Some((other, scheme)) = config_with_other_scheme(client.base(), config)
        && Box::pin(agent_responds(other)).await
    {
        let mend = format!("prefix the address with {scheme}");
        return broken(format!("{address} only responds to {scheme}"), &mend);
    }
    // A Unix socket needs no port probe. A failure to connect to it would have matched
    // `CONNECTION_FAILURE_CAUSES` above, so it must have accepted the connection.
    if is_socket || accepts_connections(client.base()).await {
        if reason.starts_with(TIMEOUT_PREFIX) {
            let text = format!("{address} accepts connections but is busy or hung: {reason}");
            let mend = "try again; if this persists, check the host's load and the agent's log \
                        (journalctl -u consul)";
            return Finding::new(Verdict::Unknown, "agent", text, mend);
        }
        let text = "accepts connections but does not respond like an agent";
        let mend = "check the agent's log (journalctl -u consul), and restart it if it is hung";
        return broken(format!("{address} {text}: {reason}"), mend);
    }
    let mend = "check that the machine is up and that no firewall blocks the port";
    broken(format!("{address} cannot be reached: {reason}"), mend)
}

/// Returns whether the host and port of the URL `base` accept connections.
async fn accepts_connections(base: &str) -> bool {
    let uri: Option<Uri> = base.parse().ok();
    let host = uri.as_ref().and_then(Uri::host).unwrap_or_default();
    let default = if base.starts_with("https://") { 443 } else { 80 };
    let port = uri.as_ref().and_then(Uri::port_u16).unwrap_or(default);
    probe::probe_port(host, port).await == PortState::Open
}

/// Returns a configuration for the same address with HTTP and HTTPS swapped, and the new scheme
/// prefix. The token is removed because the peer is not verified.
fn config_with_other_scheme(base: &str, config: &Config) -> Option<(Config, &'static str)> {
    let (scheme, authority) = base.split_once("://")?;
    let other = if scheme == "http" { "https://" } else { "http://" };
    let config = Config {
        address: format!("{other}{authority}"),
        tls: false,
        tls_skip_verify: true,
        token: Token::None,
        ..config.clone()
    };
    Some((config, other))
}

/// Returns whether anything responds using the scheme in `config`. A TLS alert, such as a demand
/// for a client certificate, counts as a response.
async fn agent_responds(config: Config) -> bool {
    let Ok(client) = Client::new(config) else { return false };
    match timeout(OTHER_SCHEME_TIMEOUT, client.get("/v1/agent/ready", &[])).await {
        // An HTTPS port responds to plain HTTP with 400.
        Ok(Ok(response)) => response.status != StatusCode::BAD_REQUEST,
        Ok(Err(ClientError::Transport { reason, .. })) => reason.contains("received fatal alert"),
        _ => false,
    }
}
