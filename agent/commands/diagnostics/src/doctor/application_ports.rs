//! The check of `lictor doctor -security` for application ports that bypass their sidecar.
//!
//! It reads this host's listening sockets, and connects only to the agent.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use lictor_api::{
    client::{Client, escape},
    names::join_host_port,
    types::catalog::{ConnectProxyConfig, NodeService, ServiceKind},
};
use lictor_cli_base::{interfaces::local_addresses, listeners::local_listeners};
use serde::Deserialize;

use super::facts::AgentSelf;
use crate::diagnosis::{
    Fetched, Finding, Verdict, fetch, fetch_unfiltered,
    probe::{is_local, is_loopback},
};

const SUBJECT: &str = "bypass";
const BYPASS: &str = "so callers can bypass mTLS and intentions";
const FIX: &str = "bind the application to 127.0.0.1, or close the port with a firewall";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Instance {
    kind: ServiceKind,
    port: u16,
    proxy: ConnectProxyConfig,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CatalogNode {
    services: Vec<NodeService>,
}

/// The address to which a sidecar forwards inbound calls.
struct Application {
    service: String,
    host: String,
    port: u16,
    sidecar_port: u16,
}

/// Checks the applications of the sidecars that are registered with the agent.
pub(super) async fn review(client: &Client) -> Vec<Finding> {
    let own: Fetched<AgentSelf> = fetch(client, "/v1/agent/self", &[], "").await;
    let node = match &own {
        Ok(own) => format!("the node {}", own.config.node_name),
        Err(_) => format!("the node at {}", client.base()),
    };
    let unchecked = format!("the application ports of {node} are not checked");
    let instances = fetch_unfiltered(client, "/v1/agent/services", "'service:read'").await;
    let mut instances: BTreeMap<String, Instance> = match instances {
        Ok(instances) => instances,
        Err(error) => {
            let fix = Finding::unknown(SUBJECT, &error).mend;
            let text = format!("{unchecked}: {error}");
            return vec![Finding::new(Verdict::Unknown, SUBJECT, text, fix)];
        }
    };
    instances.retain(|_, it| matches!(it.kind, ServiceKind::ConnectProxy));
    if let Ok(own) = &own
        && !instances.is_empty()
    {
        merge_defaults(client, &own.config.node_name, &mut instances).await;
    }
    let applications = Vec::from_iter(instances.into_values().filter_map(application));
    if applications.is_empty() {
        return judge(&node, &[], &[]);
    }
    let own = own.map_err(|error| error.to_string());
    match own.and_then(|own| listeners_of_agent_host(client, &own)) {
        Ok(listeners) => judge(&node, &applications, &listeners),
        Err(reason) => {
            let fix = "run lictor doctor -security on that node, with 'agent:read', or check the \
                       ports there with ss -ltn";
            vec![Finding::new(Verdict::Unknown, SUBJECT, format!("{unchecked}: {reason}"), fix)]
        }
    }
}

/// Config entries can make a proxy transparent. Without a response, the registered settings apply.
async fn merge_defaults(client: &Client, node: &str, instances: &mut BTreeMap<String, Instance>) {
    let path = format!("/v1/catalog/node-services/{}", escape(node));
    let query = [("merge-central-config", ""), ("stale", "")];
    let catalog: Fetched<CatalogNode> = fetch(client, &path, &query, "").await;
    for merged in catalog.unwrap_or_default().services {
        if let Some(instance) = instances.get_mut(merged.id.as_str()) {
            (instance.proxy.mode, instance.proxy.config) = (merged.proxy.mode, merged.proxy.config);
        }
    }
}

/// Returns `None` if the proxy is transparent, or its application has no TCP port.
fn application(Instance { port: sidecar_port, proxy, .. }: Instance) -> Option<Application> {
    // This key takes precedence over the fields.
    let configured = proxy.config.get("local_service_address").and_then(|it| {
        let (host, port) = it.as_str()?.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']).to_owned(), port.parse::<u16>().ok()?))
    });
    let has_port = proxy.local_service_socket_path.is_empty();
    let registered = has_port.then_some((proxy.local_service_address, proxy.local_service_port));
    let (host, port) = configured.or(registered)?;
    let service = proxy.destination_service_name;
    (port != 0 && proxy.mode != "transparent").then_some(Application {
        service,
        host,
        port,
        sidecar_port,
    })
}

/// A loopback URL can be a tunnel or lead into a container, so the agent's gossip socket must be
/// among the listeners.
fn listeners_of_agent_host(client: &Client, own: &AgentSelf) -> Result<Vec<SocketAddr>, String> {
    let listeners =
        local_listeners().map_err(|error| format!("cannot read the listening sockets: {error}"))?;
    let gossip = own.debug_config.serf_advertise.trim_start_matches("tcp://");
    let is_agent_host = gossip.parse::<SocketAddr>().is_ok_and(|gossip| {
        let has_address = match gossip.ip().is_loopback() {
            true => is_local(client.base()),
            false => local_addresses().iter().any(|it| it.ip == gossip.ip()),
        };
        has_address && listeners.iter().any(|it| it.port() == gossip.port())
    });
    match is_agent_host {
        true => Ok(listeners),
        false => Err(format!("the agent's address {gossip} does not belong to this host")),
    }
}

fn judge(node: &str, applications: &[Application], listeners: &[SocketAddr]) -> Vec<Finding> {
    let problems = Vec::from_iter(applications.iter().filter_map(|it| it.problem(node, listeners)));
    let result = match applications.len() {
        0 => format!("{node} has no application port behind a non-transparent sidecar"),
        _ if problems.is_empty() => {
            format!("the application ports of {node} listen only on loopback")
        }
        _ => format!("the review covers the application ports of {node}"),
    };
    let scope = Finding::ok(SUBJECT, format!("{result}; each other node needs its own run"));
    [scope].into_iter().chain(problems).collect()
}

impl Application {
    fn problem(&self, node: &str, listeners: &[SocketAddr]) -> Option<Finding> {
        let Self { service, host, port, sidecar_port } = self;
        let warning = |text: String, fix: &str| Finding::new(Verdict::Warning, SUBJECT, text, fix);
        let is_wildcard = host.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified());
        if !(host.is_empty() || is_wildcard || is_loopback(host)) {
            let address = join_host_port(host, *port);
            let text =
                format!("the sidecar of {service} on {node} forwards to {address}, {BYPASS}");
            return Some(warning(text, FIX));
        }
        let own = Vec::from_iter(listeners.iter().filter(|it| it.port() == *port));
        if own.is_empty() {
            let text =
                format!("port {port} of {service} on {node} is not checked: nothing listens");
            let fix = "start the application; if a container publishes the port, check its address";
            return Some(warning(text, fix));
        }
        // A sidecar can use its application's port number on another address.
        let is_open = |ip: IpAddr| ip.is_unspecified() || !ip.is_loopback() && port != sidecar_port;
        let open = own.into_iter().find(|it| is_open(it.ip()))?;
        Some(warning(format!("{service} on {node} listens on {open}, {BYPASS}"), FIX))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn findings(mut proxy: Value, listeners: &[&str]) -> Vec<Finding> {
        proxy["DestinationServiceName"] = "web".into();
        let instance = json!({"Kind": "connect-proxy", "Port": 21000, "Proxy": proxy});
        let applications = Vec::from_iter(application(serde_json::from_value(instance).unwrap()));
        let listeners =
            Vec::from_iter(listeners.iter().map(|it| it.parse::<SocketAddr>().unwrap()));
        judge("the node vm", &applications, &listeners)
    }

    #[test]
    fn warns_unless_the_application_listens_only_on_loopback() {
        let port = || json!({"LocalServicePort": 80});
        let remote = json!({"LocalServicePort": 80, "LocalServiceAddress": "192.0.2.9"});
        let configured = json!({"Config": {"local_service_address": "[::1]:81"}});
        for (proxy, listener, problem) in [
            (port(), "0.0.0.0:80", "web on the node vm listens on 0.0.0.0:80"),
            (port(), "[::]:80", "listens on [::]:80"),
            (port(), "192.0.2.1:80", "listens on 192.0.2.1:80"),
            (port(), "127.0.0.1:81", "is not checked"),
            (remote, "127.0.0.1:80", "forwards to 192.0.2.9:80"),
            (configured, "[::]:81", "listens on [::]:81"),
        ] {
            let found = findings(proxy, &[listener]);
            assert!(
                found[0].text.starts_with("the review covers the application ports of the node vm")
            );
            assert_eq!(found[1].verdict, Verdict::Warning);
            assert!(found[1].text.contains(problem), "{found:?}");
        }
    }

    #[test]
    fn accepts_loopback_sockets_and_transparent_proxies() {
        let listeners =
            ["127.0.0.1:80", "[::1]:80", "0.0.0.0:81", "127.0.0.1:21000", "192.0.2.1:21000"];
        for (proxy, result) in [
            (json!({"LocalServicePort": 80}), "only on loopback"),
            (json!({"LocalServicePort": 21000}), "only on loopback"),
            (json!({"LocalServicePort": 81, "Mode": "transparent"}), "no application port"),
            (json!({"LocalServiceSocketPath": "/run/web.sock"}), "no application port"),
        ] {
            let found = findings(proxy, &listeners);
            assert!(found.len() == 1 && found[0].text.contains(result), "{found:?}");
        }
    }
}
