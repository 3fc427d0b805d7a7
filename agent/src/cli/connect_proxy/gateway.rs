//! The gateway flags of `connect proxy` and `connect envoy`: registers a gateway, or finds a
//! registered one.

mod address;
mod instances;
mod kind;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use anyhow::{Context, bail, ensure};
use lictor_api::{GoDuration, client::Client, network::Network, spiffe::is_service_name};
use lictor_cli::output;
use lictor_config::machine::wildcard;
use lictor_sidecar::config::parse_key_directory;
use serde_json::{Value, json};

pub(crate) use self::kind::GatewayKind;
use self::{
    address::{GatewayAddress, is_local, parse_bind_address, parse_wan_address},
    instances::{BIND_ADDRESSES_KEY, Services},
};
use super::registration::Registration;

/// COMPAT: Consul's default for `-deregister-after-critical`.
const DEREGISTER_AFTER_CRITICAL: GoDuration = GoDuration::from_secs(6 * 3600);

#[derive(Debug, clap::Args)]
pub(crate) struct GatewayFlags {
    /// Kind of gateway to run
    #[arg(long, value_enum)]
    gateway: Option<GatewayKind>,
    /// Deprecated alias of -gateway mesh
    #[arg(long, hide = true)]
    mesh_gateway: bool,
    /// With -gateway: address of the registration and its health check, as IP:PORT, :PORT or an
    /// address template; the registered address or :8443 by default
    #[arg(long)]
    address: Option<String>,
    /// With -gateway and -register: address at which other datacenters reach the gateway, as
    /// HOST:PORT or an address template; -address by default
    #[arg(long)]
    wan_address: Option<String>,
    /// With -gateway and -register: address to listen on instead of -address, as NAME=IP:PORT;
    /// ingress and API gateways take their ports from the config entry; repeatable
    #[arg(long)]
    bind_address: Vec<String>,
    /// Rejected; servers do not federate through mesh gateways
    #[arg(long, hide = true)]
    expose_servers: bool,
    /// With -gateway and -register: time after which the agent deregisters a gateway with a failing
    /// check; 6h by default
    #[arg(long)]
    deregister_after_critical: Option<GoDuration>,
    /// With -gateway api or terminating: directory that may hold key files; repeatable; by
    /// default /etc/consul-gateway/NAME and /consul/userconfig, or any unless ACLs deny by default
    #[arg(long, value_parser = parse_key_directory)]
    pub(crate) key_directory: Vec<String>,
    /// With -gateway mesh: networks that may connect, separated by commas; all by default
    #[arg(long, value_delimiter = ',')]
    pub(crate) source_cidrs: Vec<Network>,
}

/// The flags that select a gateway instance. Each command declares them, because sidecars use them
/// too.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Selection<'a> {
    pub(crate) service: Option<&'a str>,
    pub(crate) proxy_id: Option<&'a str>,
    pub(crate) register: bool,
}

/// A gateway instance on the agent.
pub(crate) struct Gateway {
    pub(crate) id: String,
    pub(crate) service: String,
    pub(crate) health_listener: Option<SocketAddr>,
    /// Present with `-register`.
    pub(super) registration: Option<Registration>,
}

/// A gateway's service definition, and the address to which its check connects.
struct Definition {
    service: Value,
    check_target: SocketAddr,
    warnings: Vec<String>,
}

impl GatewayFlags {
    /// Returns the kind of gateway to run, or `None` for a sidecar.
    pub(crate) fn kind(&self) -> Option<GatewayKind> {
        self.gateway.or(self.mesh_gateway.then_some(GatewayKind::Mesh))
    }

    /// Rejects the flags that are unsupported or that contradict each other.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.key_directory.is_empty()
                || matches!(self.kind(), Some(GatewayKind::Api | GatewayKind::Terminating)),
            "-key-directory requires -gateway api or -gateway terminating"
        );
        ensure!(
            self.source_cidrs.is_empty() || self.kind() == Some(GatewayKind::Mesh),
            "-source-cidrs requires -gateway mesh"
        );
        ensure!(
            !self.mesh_gateway || self.kind() == Some(GatewayKind::Mesh),
            "-mesh-gateway is a deprecated alias of -gateway mesh; remove it to run another kind"
        );
        ensure!(
            !self.expose_servers,
            "-expose-servers is not supported, because servers do not federate through mesh \
             gateways. Remove the flag, and connect the servers directly with retry_join_wan."
        );
        Ok(())
    }

    /// Returns the name of a flag that is set and only affects a gateway's registration.
    pub(crate) fn registration_flag(&self) -> Option<&'static str> {
        first_set_flag(&[
            ("-wan-address", self.wan_address_text().is_some()),
            ("-bind-address", !self.bind_address.is_empty()),
            ("-deregister-after-critical", self.deregister_after_critical.is_some()),
        ])
    }

    pub(super) fn has_address(&self) -> bool {
        self.address_text().is_some()
    }

    /// Returns the address of the health listener, if `-address` is set and `kind` has one.
    pub(crate) fn health_listener(&self, kind: GatewayKind) -> anyhow::Result<Option<SocketAddr>> {
        Ok(self.health_socket(kind, self.address()?))
    }

    /// Registers the gateway with `-register`, and finds it on the agent otherwise.
    pub(crate) async fn resolve(
        &self,
        kind: GatewayKind,
        selection: Selection<'_>,
        client: &Client,
    ) -> anyhow::Result<Gateway> {
        if selection.register {
            return self.register(kind, selection, Some(client)).await;
        }
        if let Some(flag) = self.registration_flag() {
            bail!("{flag} requires -register");
        }
        let address = self.address()?;
        let services = list_services(client).await?;
        let found = instances::find(&services, kind, selection.service, selection.proxy_id)?;
        let address = address.or_else(|| GatewayAddress::of_service(found));
        Ok(Gateway {
            id: found.id.to_string(),
            service: found.service.to_string(),
            health_listener: self.health_socket(kind, address),
            registration: None,
        })
    }

    /// Without a client, [`Registration::maintain`] registers the gateway later.
    pub(super) async fn register(
        &self,
        kind: GatewayKind,
        selection: Selection<'_>,
        client: Option<&Client>,
    ) -> anyhow::Result<Gateway> {
        let service = selection.service.unwrap_or(kind.name());
        let id = selection.proxy_id.unwrap_or(service);
        let address = self.address()?.unwrap_or_default();
        let definition = self.definition(kind, service, id, address)?;
        for warning in &definition.warnings {
            output::print_error_line(format!("Warning: {warning}"));
        }
        let registration = Registration::of_gateway(id, definition.service, client.is_some());
        if let Some(client) = client {
            let services = list_services(client).await?;
            instances::check_conflicts(&services, kind, id, definition.check_target).await?;
            // The proxy exits if the agent does not know its ID, so this cannot wait for `maintain`.
            let registered = registration.register(client).await;
            registered.with_context(|| format!("Error registering service {service:?}"))?;
        }
        Ok(Gateway {
            id: id.to_owned(),
            service: service.to_owned(),
            health_listener: self.health_socket(kind, Some(address)),
            registration: Some(registration),
        })
    }

    /// Builds the service definition. COMPAT: the check and the proxy settings match Consul's.
    fn definition(
        &self,
        kind: GatewayKind,
        service: &str,
        id: &str,
        address: GatewayAddress,
    ) -> anyhow::Result<Definition> {
        ensure!(
            is_service_name(service),
            "-service {service:?} must have 1 to 128 letters, digits, '-', '_' or '.'"
        );
        let bind_addresses = self.bind_addresses(kind, address)?;
        let sockets = Vec::from_iter(bind_addresses.values().copied());
        let check_target = match kind.has_health_listener() {
            true => address.check_target(),
            false => address.check_target_among(&sockets),
        };
        let warnings = self.address_warnings(kind, address, &sockets);
        let reap_after = self.deregister_after_critical.unwrap_or(DEREGISTER_AFTER_CRITICAL);
        let mut definition = json!({
            "Kind": kind.name(),
            "ID": id,
            "Name": service,
            "Port": address.port,
            "Check": {
                "Name": format!("{} listening", kind.name()),
                "TCP": check_target.to_string(),
                "Interval": "10s",
                "DeregisterCriticalServiceAfter": reap_after,
            },
        });
        if let Some(ip) = address.advertised_ip() {
            ensure!(
                is_local(ip) || !bind_addresses.is_empty(),
                "-address {ip} is not an address of this machine. Use a local address, or add \
                 -bind-address lan=0.0.0.0:{} if the gateway is behind NAT.",
                address.port
            );
            definition["Address"] = json!(ip.to_string());
            definition["TaggedAddresses"] =
                json!({ "lan": service_address(SocketAddr::new(ip, address.port)) });
        }
        if let Some(text) = self.wan_address_text() {
            let wan = parse_wan_address(text, address.port);
            let wan = wan.with_context(|| format!("-wan-address {text:?}"))?;
            definition["TaggedAddresses"]["wan"] = json!(wan);
        }
        if !bind_addresses.is_empty() {
            let config = &mut definition["Proxy"]["Config"];
            config["envoy_gateway_no_default_bind"] = json!(true);
            for (name, socket) in bind_addresses {
                config[BIND_ADDRESSES_KEY][name] = service_address(socket);
            }
        }
        Ok(Definition { service: definition, check_target, warnings })
    }

    /// Warns about registered addresses at which callers are unlikely to reach the gateway.
    fn address_warnings(
        &self,
        kind: GatewayKind,
        address: GatewayAddress,
        sockets: &[SocketAddr],
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        if !kind.has_health_listener() && address.is_closed_by(sockets) {
            let ip = address.advertised_ip().unwrap_or_else(wildcard);
            let socket = SocketAddr::new(ip, address.port);
            warnings.push(format!(
                "-bind-address replaces -address, so nothing listens at {socket} for callers in \
                 this datacenter. Add -bind-address lan={socket}, unless that port is forwarded."
            ));
        }
        let loopback = address.ip.filter(|ip| ip.is_loopback() && kind == GatewayKind::Mesh);
        if let Some(ip) = loopback.filter(|_| self.wan_address_text().is_none()) {
            warnings.push(format!(
                "other datacenters will connect to the loopback address {ip}. Set -wan-address if \
                 they run on other machines."
            ));
        }
        warnings
    }

    fn wan_address_text(&self) -> Option<&str> {
        self.wan_address.as_deref().filter(|text| !text.is_empty())
    }

    fn address_text(&self) -> Option<&str> {
        self.address.as_deref().filter(|text| !text.is_empty())
    }

    fn address(&self) -> anyhow::Result<Option<GatewayAddress>> {
        let Some(text) = self.address_text() else { return Ok(None) };
        GatewayAddress::parse(text).map(Some).with_context(|| format!("-address {text:?}"))
    }

    fn bind_addresses(
        &self,
        kind: GatewayKind,
        address: GatewayAddress,
    ) -> anyhow::Result<BTreeMap<&str, SocketAddr>> {
        let mut sockets = BTreeMap::new();
        for text in &self.bind_address {
            let (name, socket) = parse_bind_address(text, address.port)
                .with_context(|| format!("-bind-address {text:?}"))?;
            ensure!(
                kind.has_health_listener() || is_local(socket.ip()),
                "-bind-address {text:?}: {} is not an address of this machine. Use a local \
                 address or 0.0.0.0, and put a public address in -address or -wan-address.",
                socket.ip()
            );
            ensure!(
                sockets.insert(name, socket).is_none(),
                "-bind-address {text:?}: the name {name:?} is used twice"
            );
        }
        // `[::]` cannot be registered, and on an IPv4 node, the default is `0.0.0.0`.
        let any_ipv6 = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        if sockets.is_empty() && address.ip == Some(any_ipv6) {
            sockets.insert("default", SocketAddr::new(any_ipv6, address.port));
        }
        Ok(sockets)
    }

    fn health_socket(
        &self,
        kind: GatewayKind,
        address: Option<GatewayAddress>,
    ) -> Option<SocketAddr> {
        let mut address = address.filter(|_| kind.has_health_listener())?;
        // A load balancer probes the address at which it reaches the listeners.
        if address.ip.map_or(self.bind_address.is_empty(), |ip| ip == Ipv4Addr::UNSPECIFIED) {
            address.ip = Some(wildcard());
        }
        Some(address.health_listener())
    }
}

/// Returns the first name that is paired with `true`.
pub(crate) fn first_set_flag(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    flags.iter().find(|(_, is_set)| *is_set).map(|(name, _)| *name)
}

fn service_address(address: SocketAddr) -> Value {
    json!({ "Address": address.ip().to_string(), "Port": address.port() })
}

async fn list_services(client: &Client) -> anyhow::Result<Services> {
    client.get_json("/v1/agent/services", &[]).await.context("Failed looking up gateways")
}

#[cfg(test)]
mod tests;
