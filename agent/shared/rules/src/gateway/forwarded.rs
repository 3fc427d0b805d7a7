//! Determines the client of a request, and replaces the headers that describe it.
//!
//! INVARIANT: behind the gateway, the first address in `x-forwarded-for` is the client. Addresses
//! that a client has supplied are removed.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue, header};
use ipnet::IpNet;
use lictor_api::{ip, mesh::v1, network::Network};

use super::hosts::is_valid_host_header;
use crate::error::InvalidRule;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const MAX_TRUSTED_HOPS: u32 = 16;
const MAX_TRUSTED_NETWORKS: usize = 1_000;

/// Headers with which proxies tell applications who the client is.
const PROXY_HEADERS: [&str; 5] =
    ["forwarded", "x-real-ip", "x-client-ip", "true-client-ip", "x-original-forwarded-for"];
/// Headers that replace a mesh identity or the routed path. Load balancers forward them from their
/// clients, so they are also removed behind a trusted proxy.
const OVERRIDING_HEADERS: [&str; 3] =
    ["x-forwarded-client-cert", "x-original-url", "x-rewrite-url"];
const PROXY_HEADER_PREFIX: &str = "x-forwarded-";
/// Prefixes of the headers that only the mesh's own proxies may send.
const MESH_HEADER_PREFIXES: [&str; 2] = ["x-envoy-", "x-lictor-"];

/// The proxies in front of a listener.
#[derive(Debug, Clone, Default)]
pub struct ForwardingTrust {
    hops: usize,
    /// Empty trusts every peer.
    networks: Vec<IpNet>,
}

/// The sender of a request, before any trusted proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Client {
    /// The port is 0 if the address comes from a header.
    pub address: SocketAddr,
    pub is_https: bool,
}

impl ForwardingTrust {
    /// Compiles the settings of a listener.
    ///
    /// # Errors
    /// A network is invalid, or there are too many hops or networks.
    pub fn compile(listener: &v1::GatewayListener) -> Result<Self, InvalidRule> {
        let (hops, networks) = (listener.trusted_hops, &listener.trusted_proxies);
        if hops > MAX_TRUSTED_HOPS {
            return Err(InvalidRule(format!(
                "Clients.TrustedHops is {hops}: use at most {MAX_TRUSTED_HOPS}"
            )));
        }
        if networks.len() > MAX_TRUSTED_NETWORKS {
            return Err(InvalidRule(format!(
                "Clients.TrustedProxies has {} items: use at most {MAX_TRUSTED_NETWORKS}",
                networks.len()
            )));
        }
        let parse = |text: &String| {
            // COMPAT: `IpNet` also accepts leading zeros.
            text.parse::<Network>().map(IpNet::from).or_else(|_| text.parse()).map_err(|_| {
                InvalidRule(format!(
                    "Clients.TrustedProxies contains {text:?}: use an IP address or a network \
                     such as 10.0.0.0/8"
                ))
            })
        };
        let networks = networks.iter().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { hops: hops as usize, networks })
    }

    /// Returns whether the TCP peer `address` may send the PROXY protocol or trusted headers.
    pub fn trusts(&self, address: IpAddr) -> bool {
        // A dual-stack listener reports an IPv4 peer as `::ffff:a.b.c.d`.
        let address = address.to_canonical();
        self.networks.is_empty() || self.networks.iter().any(|it| it.contains(&address))
    }

    /// Returns the number of proxies whose headers are trusted on a connection from `address`.
    pub fn hops_for(&self, address: IpAddr) -> usize {
        if self.hops > 0 && self.trusts(address) { self.hops } else { 0 }
    }
}

impl Client {
    /// Finds the client of a request that this peer has sent through `hops` trusted proxies, and
    /// rewrites the request's headers. `own_address` is the peer's IP address as text.
    ///
    /// # Errors
    /// The `host` header is not a host.
    pub fn resolve(
        self,
        headers: &mut HeaderMap,
        hops: usize,
        own_address: &HeaderValue,
    ) -> Result<Self, InvalidRule> {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        if !host.is_some_and(is_valid_host_header) {
            return Err(InvalidRule("the Host header is not valid".to_owned()));
        }
        let (mut client, mut forwarded_for) = (self, own_address.clone());
        if hops > 0 {
            let chain = trusted_addresses(headers, hops);
            if let Some(first) = chain.first() {
                client.address = SocketAddr::new(*first, 0);
                let list: String = chain.iter().map(|address| format!("{address}, ")).collect();
                let list = [list.as_bytes(), own_address.as_bytes()].concat();
                forwarded_for = HeaderValue::try_from(list).unwrap_or(forwarded_for);
            }
            client.is_https = trusted_scheme_is_https(headers, hops).unwrap_or(self.is_https);
        }
        let is_dropped = |name: &&HeaderName| is_reserved(name.as_str(), hops > 0);
        while let Some(name) = headers.keys().find(is_dropped).cloned() {
            headers.remove(name);
        }
        headers.insert(FORWARDED_FOR, forwarded_for);
        let scheme = if client.is_https { "https" } else { "http" };
        headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
        Ok(client)
    }

    /// Adds the optional headers to a resolved request. A trusted proxy's host and port are kept.
    pub fn add_forwarded_headers(self, headers: &mut HeaderMap) {
        if let Ok(address) = HeaderValue::try_from(self.address.ip().to_string()) {
            headers.insert(REAL_IP, address);
        }
        let Some(host) = headers.get(header::HOST).cloned() else { return };
        let host = headers.entry(FORWARDED_HOST).or_insert(host).to_str().unwrap_or_default();
        // Behind NAT, the listener has another port than the client's URL.
        let port = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.unwrap_or(if self.is_https { 443 } else { 80 });
        headers.entry(FORWARDED_PORT).or_insert(port.into());
    }
}

/// Returns the items of a header from last to first.
fn last_items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a [u8]> {
    let values = headers.get_all(name).into_iter().rev();
    values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Returns the addresses that the trusted proxies have appended, starting with the client.
fn trusted_addresses(headers: &HeaderMap, hops: usize) -> Vec<IpAddr> {
    let parse = |item: &[u8]| {
        let text = str::from_utf8(item).ok()?;
        // Some load balancers append the port.
        ip::parse(text).or_else(|| text.parse::<SocketAddr>().ok().map(|it| it.ip().to_canonical()))
    };
    let mut chain: Vec<IpAddr> =
        last_items(headers, &FORWARDED_FOR).take(hops).map_while(parse).collect();
    chain.reverse();
    chain
}

/// Some proxies append to the header, and others replace it.
fn trusted_scheme_is_https(headers: &HeaderMap, hops: usize) -> Option<bool> {
    let scheme = last_items(headers, &FORWARDED_PROTO).take(hops).last()?;
    Some(scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss"))
}

/// Returns whether a header must not pass. CGI and WSGI servers treat `_` in a name like `-`. A
/// trusted proxy overwrites only the usual spelling, so the other one never passes.
fn is_reserved(name: &str, is_from_trusted_proxy: bool) -> bool {
    if name.contains('_') {
        return is_reserved(&name.replace('_', "-"), false);
    }
    let describes_client =
        || name.starts_with(PROXY_HEADER_PREFIX) || PROXY_HEADERS.contains(&name);
    MESH_HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || OVERRIDING_HEADERS.contains(&name)
        || !is_from_trusted_proxy && describes_client()
}
