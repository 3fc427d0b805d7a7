//! `lictor connect redirect-traffic`: installs the kernel rules for a transparent proxy.
//!
//! COMPAT: the flags match Consul's. `lictor_redirect` implements the rules.

use std::{
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail};
use http::StatusCode;
use lictor_api::{
    client::{Client, ClientError, escape},
    contract::REDIRECTED_PORT,
    network::Network,
    types::config_entry::{EntryKind, GLOBAL, ProxyDefaults, ServiceDefaults},
};
use lictor_cli::{Subcommand, api_flags::AgentFlags, output};
use lictor_redirect::Rules;
use nix::sched::{CloneFlags, setns};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Flags of `connect redirect-traffic`.
#[derive(Debug, clap::Args)]
pub struct RedirectCommand {
    /// ID of the registered proxy to read the ports from
    #[arg(long)]
    proxy_id: Option<String>,
    /// With -proxy-id: node that the proxy is registered on; the agent's node by default
    #[arg(long)]
    node_name: Option<String>,
    /// UID that the proxy runs as; its connections are not redirected
    #[arg(long)]
    proxy_uid: Option<u32>,
    /// Without -proxy-id: the proxy's inbound port
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    proxy_inbound_port: Option<u16>,
    /// Port on which the proxy accepts redirected outbound connections; 15001 by default
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    proxy_outbound_port: Option<u16>,
    /// Inbound port that stays reachable, such as 22 for SSH; repeatable
    #[arg(long)]
    exclude_inbound_port: Vec<u16>,
    /// Outbound port that bypasses the proxy; repeatable
    #[arg(long)]
    exclude_outbound_port: Vec<u16>,
    /// Outbound network that bypasses the proxy; repeatable
    #[arg(long)]
    exclude_outbound_cidr: Vec<Network>,
    /// UID whose connections bypass the proxy; repeatable
    #[arg(long)]
    exclude_uid: Vec<u32>,
    /// Redirect all DNS queries to this address; with -consul-dns-port, only queries sent to this
    /// address
    #[arg(long, value_parser = parse_ip)]
    consul_dns_ip: Option<IpAddr>,
    /// Redirect DNS queries for 127.0.0.1, or for -consul-dns-ip, to this port
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    consul_dns_port: Option<u16>,
    /// Network namespace to install the rules in, such as /var/run/netns/web
    #[arg(long)]
    netns: Option<PathBuf>,
    #[command(flatten)]
    agent: AgentFlags,
}

impl Subcommand for RedirectCommand {
    const PATH: &'static str = "connect redirect-traffic";
    const ABOUT: &'static str = "Redirect traffic through the sidecar (transparent proxy)";
    const DETAILS: &'static str = "\
Requires root. Local programs can then call a mesh service by its virtual address, such as
http://web.virtual.consul, without declaring an upstream. Other destinations stay reachable while
the proxy runs. The proxy must be registered with mode = \"transparent\".

Inbound connections are allowed only to the proxy's port and to each -exclude-inbound-port. Exclude
22 to keep SSH access, and 8301 if an agent runs on the machine. Existing connections stay open.

The rules last until the machine restarts. To remove them, run: nft delete table inet lictor

Example:
  lictor connect redirect-traffic -proxy-id web-sidecar-proxy -proxy-uid $(id -u sidecar) \\
    -exclude-uid $(id -u consul) -exclude-inbound-port 22 -exclude-inbound-port 8301";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let rules = self.rules().await?;
        if let Some(namespace) = &self.netns {
            enter_network_namespace(namespace)
                .with_context(|| format!("entering -netns {}", namespace.display()))?;
        }
        rules.apply().context("Error setting up traffic redirection rules")?;
        // COMPAT: scripts match this line.
        output::print_line("    Successfully applied traffic redirection rules");
        Ok(ExitCode::SUCCESS)
    }
}

impl RedirectCommand {
    async fn rules(&self) -> anyhow::Result<Rules> {
        let proxy_user = self.proxy_uid.context("-proxy-uid is required")?;
        let given = (self.proxy_inbound_port, self.proxy_outbound_port);
        let (inbound, outbound) = match (&self.proxy_id, given) {
            (Some(id), (None, None)) => {
                let client = self.agent.client()?;
                let proxy = self.fetch_registration(&client, id).await?;
                let defaults = fetch_proxy_defaults(&client, &proxy).await;
                let defaults = defaults.context("Error looking up proxy defaults")?;
                proxy_ports(id, &proxy, &defaults)?
            }
            (None, (Some(inbound), outbound)) => (inbound, outbound),
            (None, (None, _)) => bail!("either -proxy-id or -proxy-inbound-port are required"),
            (Some(_), _) => bail!(
                "-proxy-inbound-port and -proxy-outbound-port cannot be given with -proxy-id: the \
                 ports come from the proxy's registration"
            ),
        };
        Ok(Rules {
            network_ports: Vec::new(),
            port: outbound.unwrap_or(REDIRECTED_PORT),
            excluded_users: [&[proxy_user][..], &self.exclude_uid].concat(),
            excluded_ports: self.exclude_outbound_port.clone(),
            excluded_networks: self.exclude_outbound_cidr.clone(),
            open_ports: [&[inbound][..], &self.exclude_inbound_port].concat(),
            plaintext_port: None,
            resolver: resolver(self.consul_dns_ip, self.consul_dns_port),
        })
    }

    /// Looks up a proxy's registration in the catalog if `-node-name` is set, otherwise on the
    /// agent.
    async fn fetch_registration(&self, client: &Client, id: &str) -> anyhow::Result<Value> {
        let failed = || format!("Error looking up proxy {id:?}");
        let Some(node) = &self.node_name else {
            let path = format!("/v1/agent/service/{}", escape(id));
            return client.get_json(&path, &[]).await.with_context(failed);
        };
        let path = format!("/v1/catalog/node-services/{}", escape(node));
        let on_node: Value = client.get_json(&path, &[]).await.with_context(failed)?;
        let mut services = on_node["Services"].as_array().into_iter().flatten();
        let proxy = services.find(|service| service["ID"] == id);
        proxy.cloned().with_context(|| format!("node {node:?} has no service with the ID {id:?}"))
    }
}

fn parse_ip(text: &str) -> Result<IpAddr, &'static str> {
    lictor_api::ip::parse(text).ok_or("write an IP address such as 127.0.0.1 or ::1")
}

/// Returns the DNS server to redirect queries to, or `None` if no redirection is needed.
pub(super) fn resolver(ip: Option<IpAddr>, port: Option<u16>) -> Option<SocketAddr> {
    match (ip, port) {
        // Queries already go to port 53, so that port needs no rule.
        (None, None) | (_, Some(53)) => None,
        (Some(ip), None) => Some(SocketAddr::new(ip, 53)),
        (ip, Some(port)) => Some(SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port)),
    }
}

/// The config entries that fill the unset settings of a proxy, in order of precedence.
type DefaultEntries = (ServiceDefaults, ProxyDefaults);

async fn fetch_proxy_defaults(
    client: &Client,
    proxy: &Value,
) -> Result<DefaultEntries, ClientError> {
    let service = proxy["Proxy"]["DestinationServiceName"].as_str().unwrap_or_default();
    Ok((entry_or_default(client, service).await?, entry_or_default(client, GLOBAL).await?))
}

async fn entry_or_default<T>(client: &Client, name: &str) -> Result<T, ClientError>
where
    T: EntryKind + DeserializeOwned + Default,
{
    match client.get_json(&format!("/v1/config/{}/{}", T::KIND, escape(name)), &[]).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(T::default()),
        result => result,
    }
}

/// Returns a registered proxy's inbound port, and its outbound listener port if one is configured.
///
/// # Errors
/// Fails if the service is not a proxy, has no port, or is not in transparent mode. The rules would
/// then break all outbound connections of the machine.
fn proxy_ports(
    id: &str,
    service: &Value,
    defaults: &DefaultEntries,
) -> anyhow::Result<(u16, Option<u16>)> {
    // The servers also accept a port written as a string.
    let port = |value: &Value| {
        let number = value.as_str().map_or_else(|| value.as_u64(), |text| text.parse().ok());
        number.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0)
    };
    if service["Kind"] != "connect-proxy" {
        bail!("service {id:?} is not a proxy; sidecar IDs usually end in -sidecar-proxy");
    }
    let proxy = &service["Proxy"];
    let modes = [proxy["Mode"].as_str().unwrap_or_default(), &defaults.0.mode, &defaults.1.mode];
    if modes.into_iter().find(|mode| !mode.is_empty()) != Some("transparent") {
        bail!(
            "proxy {id:?} is not in transparent mode: register it with mode = \"transparent\", \
             or set the mode in its service-defaults or in proxy-defaults"
        );
    }
    let inbound = port(&proxy["Config"]["bind_port"]).or_else(|| port(&service["Port"]));
    let inbound = inbound.with_context(|| format!("proxy {id:?} is registered without a port"))?;
    let central = [&defaults.0.transparent_proxy, &defaults.1.transparent_proxy];
    let central = central.iter().find_map(|it| port(&it.outbound_listener_port.into()));
    Ok((inbound, port(&proxy["TransparentProxy"]["OutboundListenerPort"]).or(central)))
}

/// Moves this thread into a network namespace. The thread only installs the rules afterwards.
fn enter_network_namespace(namespace: &Path) -> io::Result<()> {
    Ok(setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?)
}

#[cfg(test)]
mod tests {
    use lictor_cli::go_flags::parse;
    use serde_json::json;

    use super::*;

    async fn rules(flags: &str) -> anyhow::Result<Rules> {
        let subcommand: RedirectCommand = parse(&flags.split(' ').collect::<Vec<_>>())?;
        subcommand.rules().await
    }

    #[tokio::test]
    async fn converts_flags_to_rules() {
        let usual = "-proxy-uid 7 -proxy-inbound-port 21000";
        let expected = Rules {
            port: 15001,
            excluded_users: vec![7],
            open_ports: vec![21000],
            ..Rules::default()
        };
        assert_eq!(rules(usual).await.unwrap(), expected);
        let more = format!(
            "{usual} -exclude-uid 8 -exclude-uid 9 -exclude-inbound-port 22 -exclude-outbound-port \
             443 -exclude-outbound-cidr 10.0.0.0/8 -proxy-outbound-port 7000 -consul-dns-port 8600"
        );
        let expected = Rules {
            network_ports: Vec::new(),
            port: 7000,
            excluded_users: vec![7, 8, 9],
            excluded_ports: vec![443],
            excluded_networks: vec!["10.0.0.0/8".parse().unwrap()],
            open_ports: vec![21000, 22],
            plaintext_port: None,
            resolver: "127.0.0.1:8600".parse().ok(),
        };
        assert_eq!(rules(&more).await.unwrap(), expected);
        let all = rules(&format!("{usual} -consul-dns-ip 10.0.0.2")).await.unwrap();
        assert_eq!(all.resolver, "10.0.0.2:53".parse().ok());
        for (flags, error) in [
            ("-proxy-inbound-port 21000", "-proxy-uid is required"),
            ("-proxy-uid 7", "either -proxy-id or"),
            ("-proxy-uid 7 -proxy-id web -proxy-inbound-port 1", "cannot be given with -proxy-id"),
        ] {
            let refused = rules(flags).await.unwrap_err().to_string();
            assert!(refused.contains(error), "{flags}: {refused}");
        }
    }

    #[test]
    fn reads_ports_from_registration_or_config_entries() {
        let mut service = json!({ "Kind": "connect-proxy", "Port": 21000, "Proxy": {} });
        let mut defaults = DefaultEntries::default();
        defaults.1.mode = "transparent".to_owned();
        assert_eq!(proxy_ports("web", &service, &defaults).unwrap(), (21000, None));
        defaults.1.transparent_proxy.outbound_listener_port = 7000;
        assert_eq!(proxy_ports("web", &service, &defaults).unwrap(), (21000, Some(7000)));
        service["Proxy"] = json!({
            "Config": { "bind_port": "21001" },
            "TransparentProxy": { "OutboundListenerPort": 7001 },
        });
        assert_eq!(proxy_ports("web", &service, &defaults).unwrap(), (21001, Some(7001)));
        defaults.0.mode = "direct".to_owned();
        let refused = proxy_ports("web", &service, &defaults).unwrap_err().to_string();
        assert!(refused.contains("register it with mode"), "{refused}");
        service["Kind"] = json!("");
        assert!(proxy_ports("web", &service, &defaults).is_err());
    }
}
