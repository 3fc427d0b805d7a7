//! The gateway flags of `connect proxy` and `connect envoy`: registers a gateway, or finds a
//! registered one.

mod address;
mod instances;
mod kind;

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::{Context, bail, ensure};
use lictor_api::{GoDuration, client::Client, spiffe::is_service_name};
use serde_json::{Value, json};

pub(crate) use self::kind::GatewayKind;
use self::{
    address::{GatewayAddress, is_local, parse_bind_address},
    instances::Services,
};
use super::registration::Registration;

/// COMPAT: Consul's default for `-deregister-after-critical`.
const DEREGISTER_AFTER_CRITICAL: GoDuration = GoDuration::from_secs(6 * 3600);

#[derive(Debug, clap::Args)]
pub(crate) struct GatewayFlags {
    /// Kind of gateway to run; mesh and terminating are not supported yet
    #[arg(long, value_enum)]
    pub(crate) gateway: Option<GatewayKind>,
    /// With -gateway: address of the registration and its health check, as IP:PORT, :PORT or an
    /// address template; the registered address or :8443 by default
    #[arg(long)]
    address: Option<String>,
    /// With -gateway and -register: address for the gateway's listeners, as NAME=IP:PORT; their
    /// ports come from the config entry; repeatable
    #[arg(long)]
    bind_address: Vec<String>,
    /// With -gateway and -register: time after which the agent deregisters a gateway with a failing
    /// check; 6h by default
    #[arg(long)]
    deregister_after_critical: Option<GoDuration>,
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

impl GatewayFlags {
    /// Returns the name of a flag that is set and only affects a gateway's registration.
    pub(crate) fn registration_flag(&self) -> Option<&'static str> {
        first_set_flag(&[
            ("-bind-address", !self.bind_address.is_empty()),
            ("-deregister-after-critical", self.deregister_after_critical.is_some()),
        ])
    }

    pub(super) fn has_address(&self) -> bool {
        self.address_text().is_some()
    }

    /// Returns the address of the health listener, if `-address` is set.
    pub(crate) fn health_listener(&self) -> anyhow::Result<Option<SocketAddr>> {
        Ok(self.address()?.map(GatewayAddress::health_listener))
    }

    /// Registers the gateway with `-register`, and finds it on the agent otherwise.
    pub(crate) async fn resolve(
        &self,
        kind: GatewayKind,
        selection: Selection<'_>,
        client: &Client,
    ) -> anyhow::Result<Gateway> {
        if selection.register {
            return self.register(kind, selection, client).await;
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
            health_listener: address.map(GatewayAddress::health_listener),
            registration: None,
        })
    }

    async fn register(
        &self,
        kind: GatewayKind,
        selection: Selection<'_>,
        client: &Client,
    ) -> anyhow::Result<Gateway> {
        let service = selection.service.unwrap_or(kind.name());
        let id = selection.proxy_id.unwrap_or(service);
        let address = self.address()?.unwrap_or_default();
        let definition = self.definition(kind, service, id, address)?;
        instances::check_conflicts(&list_services(client).await?, kind, id, address).await?;
        let registration = Registration::of_gateway(id, definition);
        // The proxy exits if the agent does not know its ID, so this cannot wait for `maintain`.
        let registered = registration.register(client).await;
        registered.with_context(|| format!("Error registering service {service:?}"))?;
        Ok(Gateway {
            id: id.to_owned(),
            service: service.to_owned(),
            health_listener: Some(address.health_listener()),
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
    ) -> anyhow::Result<Value> {
        ensure!(
            is_service_name(service),
            "-service {service:?} must have 1 to 128 letters, digits, '-', '_' or '.'"
        );
        let reap_after = self.deregister_after_critical.unwrap_or(DEREGISTER_AFTER_CRITICAL);
        let mut definition = json!({
            "Kind": kind.name(),
            "ID": id,
            "Name": service,
            "Port": address.port,
            "Check": {
                "Name": format!("{} listening", kind.name()),
                "TCP": address.check_target().to_string(),
                "Interval": "10s",
                "DeregisterCriticalServiceAfter": reap_after,
            },
        });
        let bind_addresses = self.bind_addresses()?;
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
        if !bind_addresses.is_empty() {
            definition["Proxy"] = json!({ "Config": {
                "envoy_gateway_no_default_bind": true,
                "envoy_gateway_bind_addresses": bind_addresses,
            } });
        }
        Ok(definition)
    }

    fn address_text(&self) -> Option<&str> {
        self.address.as_deref().filter(|text| !text.is_empty())
    }

    fn address(&self) -> anyhow::Result<Option<GatewayAddress>> {
        let Some(text) = self.address_text() else { return Ok(None) };
        GatewayAddress::parse(text).map(Some).with_context(|| format!("-address {text:?}"))
    }

    fn bind_addresses(&self) -> anyhow::Result<BTreeMap<&str, Value>> {
        let mut addresses = BTreeMap::new();
        for text in &self.bind_address {
            let (name, address) =
                parse_bind_address(text).with_context(|| format!("-bind-address {text:?}"))?;
            ensure!(
                addresses.insert(name, service_address(address)).is_none(),
                "-bind-address {text:?}: the name {name:?} is used twice"
            );
        }
        Ok(addresses)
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
