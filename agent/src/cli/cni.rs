//! The `consul-cni` CNI plugin. The binary acts as the plugin when it is invoked under that name.
//!
//! Nomad chains the plugin after its bridge plugin for a group with `transparent_proxy`. The plugin
//! installs the rules that redirect the group's connections to its sidecar. It never contacts an
//! agent.

use std::{io, net::IpAddr, process::ExitCode, str::FromStr};

use anyhow::{Context, anyhow, bail};
use lictor_api::{CONSUL_VERSION, contract::REDIRECTED_PORT};
use lictor_cli::output;
use lictor_redirect::{
    Rules,
    cni::protocol::{self, Plugin, enter_namespace, env_variable, namespace_path},
};
use serde::{Deserialize, de::IgnoredAny};

use super::redirect_traffic::resolver;

/// The file name under which a container runtime looks for the plugin.
pub const NAME: &str = "consul-cni";
/// The entry of `CNI_ARGS` that holds the settings.
const SETTINGS_KEY: &str = "CONSUL_IPTABLES_CONFIG";

/// The redirection settings from Nomad. COMPAT: Go encodes an empty list as null.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RedirectSettings {
    #[serde(rename = "ProxyUserID")]
    proxy_user_id: String,
    proxy_inbound_port: u16,
    proxy_outbound_port: u16,
    #[serde(rename = "ConsulDNSIP")]
    consul_dns_ip: String,
    #[serde(rename = "ConsulDNSPort")]
    consul_dns_port: u16,
    exclude_inbound_ports: Option<Vec<String>>,
    exclude_outbound_ports: Option<Vec<String>>,
    #[serde(rename = "ExcludeOutboundCIDRs")]
    exclude_outbound_cidrs: Option<Vec<String>>,
    #[serde(rename = "ExcludeUIDs")]
    exclude_uids: Option<Vec<String>>,
}

/// Runs the command in `CNI_COMMAND`.
pub fn main() -> ExitCode {
    let Some(command) = env_variable("CNI_COMMAND") else {
        // COMPAT: Nomad parses the first version in this output, and requires 1.4.2 or newer.
        output::print_line(format!("CNI {NAME} plugin v{CONSUL_VERSION} (lictor)"));
        return ExitCode::SUCCESS;
    };
    let response = protocol::respond::<NomadCniPlugin>(&command, io::stdin().lock());
    let printed = response.document.as_ref().map_or(Ok(()), output::print_json);
    if response.is_success && printed.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

struct NomadCniPlugin;

impl Plugin for NomadCniPlugin {
    const MAX_INPUT_BYTES: u64 = 1 << 20;
    type RuntimeConfig = IgnoredAny;

    fn add(_: &IgnoredAny) -> anyhow::Result<()> {
        let rules = parse_rules(&env_variable("CNI_ARGS").unwrap_or_default())?;
        enter_namespace(&namespace_path()?)?;
        rules.apply().context("installing the redirection rules")
    }

    fn check(_: &IgnoredAny) -> anyhow::Result<()> {
        enter_namespace(&namespace_path()?)?;
        protocol::check_rules()
    }
}

/// Reads the rules from `CNI_ARGS`, which has the form `KEY=VALUE;KEY=VALUE`.
fn parse_rules(arguments: &str) -> anyhow::Result<Rules> {
    let mut pairs = arguments.split(';').filter_map(|pair| pair.split_once('='));
    let (_, settings) = pairs.find(|(key, _)| *key == SETTINGS_KEY).with_context(|| {
        format!("CNI_ARGS has no {SETTINGS_KEY}; this plugin is for Nomad's transparent_proxy")
    })?;
    let settings: RedirectSettings =
        serde_json::from_str(settings).with_context(|| format!("reading {SETTINGS_KEY}"))?;
    if settings.proxy_inbound_port == 0 {
        bail!("{SETTINGS_KEY} has no ProxyInboundPort");
    }
    let mut excluded_users =
        vec![parse("ProxyUserID", "a numeric user ID", &settings.proxy_user_id)?];
    excluded_users.extend(parse_list::<u32>(
        "ExcludeUIDs",
        "a numeric user ID",
        settings.exclude_uids,
    )?);
    let mut open_ports = vec![settings.proxy_inbound_port];
    open_ports.extend(parse_list::<u16>(
        "ExcludeInboundPorts",
        "a port",
        settings.exclude_inbound_ports,
    )?);
    let dns_ip = Some(settings.consul_dns_ip).filter(|ip| !ip.is_empty());
    let dns_ip = dns_ip.map(|ip| parse::<IpAddr>("ConsulDNSIP", "an IP address", &ip));
    let nonzero = |port: u16| (port > 0).then_some(port);
    Ok(Rules {
        network_ports: Vec::new(),
        port: nonzero(settings.proxy_outbound_port).unwrap_or(REDIRECTED_PORT),
        excluded_users,
        excluded_ports: parse_list(
            "ExcludeOutboundPorts",
            "a port",
            settings.exclude_outbound_ports,
        )?,
        excluded_networks: parse_list(
            "ExcludeOutboundCIDRs",
            "a network such as 10.0.0.0/8",
            settings.exclude_outbound_cidrs,
        )?,
        open_ports,
        plaintext_port: None,
        resolver: resolver(dns_ip.transpose()?, nonzero(settings.consul_dns_port)),
    })
}

fn parse<T: FromStr>(field: &str, expected: &str, text: &str) -> anyhow::Result<T> {
    text.parse().map_err(|_| anyhow!("{field} has {text:?}, which is not {expected}"))
}

fn parse_list<T: FromStr>(
    field: &str,
    expected: &str,
    texts: Option<Vec<String>>,
) -> anyhow::Result<Vec<T>> {
    texts.iter().flatten().map(|text| parse(field, expected, text)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cni_arguments(change: impl FnOnce(&mut Value)) -> String {
        let mut settings = json!({
            "ConsulDNSIP": "10.0.0.1", "ConsulDNSPort": 8600, "ProxyUserID": "101",
            "ProxyInboundPort": 24816, "ProxyOutboundPort": 15002, "NetNS": "/run/netns/a",
            "ExcludeInboundPorts": ["25000"], "ExcludeOutboundPorts": null,
            "ExcludeOutboundCIDRs": ["10.9.0.0/16"], "ExcludeUIDs": ["7"],
        });
        change(&mut settings);
        format!("IgnoreUnknown=true;{SETTINGS_KEY}={settings};NOMAD_JOB_ID=shop")
    }

    #[test]
    fn converts_nomad_settings_to_rules() {
        let expected = Rules {
            network_ports: Vec::new(),
            port: 15002,
            excluded_users: vec![101, 7],
            excluded_ports: vec![],
            excluded_networks: vec!["10.9.0.0/16".parse().unwrap()],
            open_ports: vec![24816, 25000],
            plaintext_port: None,
            resolver: "10.0.0.1:8600".parse().ok(),
        };
        assert_eq!(parse_rules(&cni_arguments(|_| {})).unwrap(), expected);
    }

    #[test]
    fn invalid_setting_error_names_the_field() {
        for (field, value) in [
            ("ProxyUserID", json!("envoy")),
            ("ProxyInboundPort", json!(0)),
            ("ExcludeInboundPorts", json!(["70000"])),
            ("ExcludeOutboundCIDRs", json!(["10.0.0.0/40"])),
            ("ConsulDNSIP", json!("localhost")),
        ] {
            let error =
                parse_rules(&cni_arguments(|settings| settings[field] = value)).unwrap_err();
            assert!(error.to_string().contains(field), "{error}");
        }
        assert!(parse_rules("IgnoreUnknown=true").unwrap_err().to_string().contains(SETTINGS_KEY));
    }
}
