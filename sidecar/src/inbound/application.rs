//! Connects to the local application, at the port that an inbound connection asked for.
//!
//! INVARIANT: a client chooses only the port. The address is always that of this machine or pod.
//!
//! INVARIANT: a port that listens only on loopback is reachable only if the registration names it,
//! and the sidecar's upstream ports are never reachable. A client could otherwise call other
//! services with this pod's identity.

mod pools;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Once},
    time::{Duration, Instant},
};

use lictor_api::{error::chain, mesh::v1, types::security::Rule};
use lictor_l7::pool::HttpPool;
use lictor_redirect::rules::caller_address::{self, CallerDialer};
use lictor_sidecar_authorization::Caller;
use lictor_sidecar_base::outcome::{Class, FailureCause, Outcome, Side};
use lictor_sidecar_net::{
    dial::{DialError, connect_locally},
    listener::prepare,
    ports, unix,
};
use lictor_sidecar_telemetry::access_log::failures::FailedPeer;
use parking_lot::Mutex;
use tokio::{net::TcpStream, time::timeout};

use self::pools::{PoolKey, Pools};
use super::circuit_breaker::AppCircuitBreaker;
use crate::control::state::State;

/// Timeout for connecting to the local application, unless the proxy's registration sets
/// `local_connect_timeout_ms`.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const LOOPBACK: &str = "127.0.0.1";
/// The source address for reaching 127.0.0.1 in a pod that has no IPv4 address. Istio uses the same
/// address.
const IPV6_POD_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);
/// Maximum number of ports with a circuit breaker. Clients choose the ports, so the number needs a
/// limit.
const MAX_CIRCUIT_BREAKERS: usize = 256;

/// The local application of one proxy.
#[derive(Debug)]
pub(super) struct Application {
    state: Arc<State>,
    /// The application's address from the command line. `None` uses the address in the proxy's
    /// registration.
    fixed: Option<SocketAddr>,
    /// A circuit breaker for each port, so that one unresponsive port does not block the others.
    breakers: Mutex<BTreeMap<u16, AppCircuitBreaker>>,
    pools: Pools,
    pub(super) hides_callers: bool,
    caller_dialer: CallerDialer,
}

/// A connection, with the application's address unless that is a Unix socket. The socket's own peer
/// address can be the caller's.
pub(super) type Connected = (TcpStream, Option<SocketAddr>);

/// The address at which to look for the application.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Address {
    /// A host name, an IP address or the absolute path of a Unix socket.
    Configured(String),
    /// The pod's own address. The source is the caller's address, or else the same one.
    Pod(IpAddr),
    /// 127.0.0.1 in a pod. Without a `source`, the source address is also 127.0.0.1.
    Loopback { source: Option<IpAddr> },
}

/// The port and the addresses to try for one connection.
#[derive(Debug, PartialEq, Eq)]
struct DialPlan {
    port: u16,
    first: Address,
    /// The fallback address, which is dialed if the first address refuses the connection.
    second: Option<Address>,
}

impl Application {
    pub(super) fn new(state: Arc<State>, fixed: Option<SocketAddr>) -> Self {
        Self {
            state,
            fixed,
            breakers: Mutex::default(),
            pools: Pools::default(),
            hides_callers: false,
            caller_dialer: CallerDialer::default(),
        }
    }

    fn default_port(&self, proxy: &v1::Proxy) -> u16 {
        self.fixed.map_or(u16::try_from(proxy.local_port).unwrap_or_default(), |it| it.port())
    }

    /// Returns the protocol of `port`, or of the default port. Returns `None` for TCP.
    pub(super) fn http_protocol(
        &self,
        proxy: &v1::Proxy,
        port: Option<u16>,
    ) -> Option<v1::Protocol> {
        proxy.inbound_http.as_ref().or(proxy.lenient_http.as_ref())?;
        let of_service = proxy.inbound_http.as_ref().map(v1::InboundHttp::protocol);
        let default_port = self.default_port(proxy);
        let port = port.unwrap_or(default_port);
        let mut declared = proxy.pod.iter().flat_map(|pod| &pod.port_protocols);
        match declared.find(|it| it.port == u32::from(port)) {
            Some(declared) => Some(declared.protocol()).filter(|it| *it != v1::Protocol::Tcp),
            None => of_service.filter(|_| port == default_port),
        }
    }

    /// Returns the pool of a caller's HTTP connections to `port`, or to the default port.
    pub(super) fn http_pool(
        &self,
        proxy: &v1::Proxy,
        port: Option<u16>,
        caller: &Caller,
    ) -> Arc<HttpPool> {
        let port = port.filter(|port| *port != self.default_port(proxy));
        let address = self.visible_caller(proxy, caller.address.ip());
        let identity = address.map(|_| (caller.id.clone(), caller.holder));
        self.pools.get(PoolKey { port, caller: address, identity })
    }

    fn visible_caller(&self, proxy: &v1::Proxy, caller: IpAddr) -> Option<IpAddr> {
        let is_transparent = proxy.pod.as_ref().is_some_and(|pod| pod.transparent);
        (is_transparent && !self.hides_callers).then(|| caller.to_canonical())
    }

    /// Connects to `port`, or to the default port, for a client of the mesh.
    pub(super) async fn connect(
        &self,
        port: Option<u16>,
        caller: IpAddr,
    ) -> Result<Connected, Outcome> {
        let proxy = self.state.snapshot.borrow().proxy.clone().unwrap_or_default();
        let plan = build_dial_plan(&proxy, self.fixed, port)?;
        if proxy.pod.is_some() {
            self.refuse_upstream_port(plan.port)?;
        }
        self.dial(&plan, &proxy, caller).await
    }

    /// Connects to the address and port that a client without mTLS has dialed.
    pub(super) async fn connect_at(
        &self,
        to: SocketAddr,
        caller: IpAddr,
    ) -> Result<Connected, Outcome> {
        self.refuse_upstream_port(to.port())?;
        let proxy = self.state.snapshot.borrow().proxy.clone().unwrap_or_default();
        let plan = DialPlan { port: to.port(), first: Address::Pod(to.ip()), second: None };
        self.dial(&plan, &proxy, caller).await
    }

    /// Fails if an upstream listens on `port` at an address other than loopback. [`Self::dial_at`]
    /// protects the loopback ports.
    fn refuse_upstream_port(&self, port: u16) -> Result<(), Outcome> {
        let listeners = self.state.listeners.borrow();
        let mut addresses = listeners.upstreams.keys().filter_map(|key| key.bind.address());
        match addresses.any(|address| address.port() == port && !address.ip().is_loopback()) {
            true => Err(port_refused_outcome(port, "it belongs to an upstream of the sidecar")),
            false => Ok(()),
        }
    }

    /// Connects to the application at the addresses of `plan`, within the local connect timeout.
    async fn dial(
        &self,
        plan: &DialPlan,
        proxy: &v1::Proxy,
        caller: IpAddr,
    ) -> Result<Connected, Outcome> {
        let caller = self.visible_caller(proxy, caller);
        let limit = match proxy.local_connect_timeout_ms {
            0 => LOCAL_CONNECT_TIMEOUT,
            millis => Duration::from_millis(millis.into()),
        };
        let failed = |reason: &str| {
            let at = plan.first.describe(plan.port);
            Outcome::because(Class::DialFailed, format_args!("dialing {at}: {reason}"))
                .with_cause(FailureCause::ApplicationUnreachable)
        };
        let began = Instant::now();
        if !self.with_port_circuit_breaker(plan.port, |breaker| breaker.allows_dial(began)) {
            return Err(failed("skipped because a recent attempt timed out"));
        }
        let dialing = async {
            match (self.dial_at(&plan.first, plan.port, caller).await, &plan.second) {
                (Err(DialError::Connect(error)), Some(second))
                    if error.kind() == io::ErrorKind::ConnectionRefused =>
                {
                    self.dial_at(second, plan.port, caller).await
                }
                (dialed, _) => dialed,
            }
        };
        let dialed = timeout(limit, dialing).await;
        self.with_port_circuit_breaker(plan.port, |breaker| match &dialed {
            Ok(_) => breaker.record_response(Instant::now()),
            Err(_) => breaker.record_timeout(began, Instant::now()),
        });
        let dialed = dialed.map_err(|_| failed(&format!("no response within {limit:?}")))?;
        let (stream, address) =
            dialed.map_err(|error| failed(&describe_dial_error(&error, proxy, plan.port)))?;
        prepare(&stream).map_err(|error| failed(&chain(&error)))?;
        // With zero linger, dropping the socket after an error sends a reset instead of a clean
        // close. The call fails only on a closed socket.
        drop(stream.set_zero_linger());
        Ok((stream, address))
    }

    async fn dial_at(
        &self,
        address: &Address,
        port: u16,
        caller: Option<IpAddr>,
    ) -> Result<Connected, DialError> {
        let stream = match address {
            Address::Configured(path) if path.starts_with('/') => unix::connect(path).await?,
            Address::Configured(host) => self.state.dns.dial(host, port).await?,
            Address::Pod(address) => {
                let to = SocketAddr::new(*address, port);
                return Ok((self.dial_pod(to, caller).await?, Some(to)));
            }
            Address::Loopback { .. } if ports::is_listening_on_port(port) => {
                return Err(io::Error::from(io::ErrorKind::ConnectionRefused).into());
            }
            Address::Loopback { source } => {
                connect_locally((Ipv4Addr::LOCALHOST, port).into(), *source).await?
            }
        };
        let address = stream.peer_addr().ok();
        Ok((stream, address))
    }

    async fn dial_pod(&self, to: SocketAddr, caller: Option<IpAddr>) -> io::Result<TcpStream> {
        let caller = caller.filter(|caller| caller_address::can_show(*caller, to.ip()));
        if let Some(caller) = caller
            && let Some(stream) = self.caller_dialer.connect(to, caller).await?
        {
            return Ok(stream);
        }
        let stream = connect_locally(to, None).await?;
        // Without a listener, a socket connects to itself if it gets the same port as its source.
        if stream.local_addr()? == to {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        // The application runs, so no init container is left to install the rules.
        if caller.is_some() {
            self.report_missing_rules();
        }
        Ok(stream)
    }

    fn report_missing_rules(&self) {
        static WARNING: Once = Once::new();
        let reason = "the pod lacks the NAT rules for callers' addresses, so the application sees \
                      its own address; upgrade the CNI plugin or load the kernel module nft_ct, and \
                      recreate the pod";
        WARNING.call_once(|| tracing::warn!("{reason}"));
        let proxy = self.state.snapshot.borrow().proxy.clone().unwrap_or_default();
        let (peer, outcome) =
            (FailedPeer::default(), Outcome::because(Class::NoCallerAddress, reason));
        self.state.failures.record_failure(Side::Inbound, &proxy.service, peer, &outcome);
    }

    fn with_port_circuit_breaker<T>(
        &self,
        port: u16,
        apply: impl FnOnce(&mut AppCircuitBreaker) -> T,
    ) -> T {
        let mut breakers = self.breakers.lock();
        if breakers.len() >= MAX_CIRCUIT_BREAKERS && !breakers.contains_key(&port) {
            breakers.clear();
        }
        apply(breakers.entry(port).or_default())
    }
}

impl Address {
    fn describe(&self, port: u16) -> String {
        match self {
            Self::Configured(path) if path.starts_with('/') => path.clone(),
            Self::Configured(host) => lictor_api::names::join_host_port(host, port),
            Self::Pod(address) => SocketAddr::new(*address, port).to_string(),
            Self::Loopback { .. } => format!("{LOOPBACK}:{port}"),
        }
    }
}

/// Chooses the application's port and addresses for a client that asked for the port `requested`.
fn build_dial_plan(
    proxy: &v1::Proxy,
    fixed: Option<SocketAddr>,
    requested: Option<u16>,
) -> Result<DialPlan, Outcome> {
    let registered_port = u16::try_from(proxy.local_port).unwrap_or_default();
    let (host, default_port) = match fixed {
        Some(address) => (address.ip().to_string(), address.port()),
        None if !proxy.local_socket_path.is_empty() => {
            (proxy.local_socket_path.clone(), registered_port)
        }
        None if proxy.local_address.is_empty() => (LOOPBACK.to_owned(), registered_port),
        None => (proxy.local_address.clone(), registered_port),
    };
    let port = requested.unwrap_or(default_port);
    let pod = proxy.pod.as_ref().and_then(|pod| Some((pod, pod.address.parse::<IpAddr>().ok()?)));
    let loopback = |pod: IpAddr| Address::Loopback {
        source: Some(if pod.is_ipv4() { pod } else { IPV6_POD_SOURCE.into() }),
    };
    if port != default_port {
        let Some((pod, address)) = pod else {
            return Err(port_refused_outcome(port, "the proxy is registered for another port"));
        };
        if pod.default_port_only || pod.foreign_ports.contains(&port.into()) {
            return Err(port_refused_outcome(port, "it belongs to another service of this pod"));
        }
        if pod.declared_ports.as_ref().is_some_and(|declared| is_refused(declared, port)) {
            let reason = Rule::DeclaredPorts.cite("the pod does not declare it");
            return Err(port_refused_outcome(port, &reason));
        }
        let second = pod.service_ports.contains(&port.into()).then(|| loopback(address));
        return Ok(DialPlan { port, first: Address::Pod(address), second });
    }
    if port == 0 && !host.starts_with('/') {
        return Err(Outcome::because(Class::NotReady, "the application's port is not known"));
    }
    let (first, second) = match pod.filter(|_| host == LOOPBACK) {
        Some((pod, address)) if pod.pod_ip_only_ports.contains(&port.into()) => {
            (Address::Pod(address), None)
        }
        Some((pod, address)) if pod.transparent => (Address::Pod(address), Some(loopback(address))),
        Some((_, address)) => (Address::Loopback { source: None }, Some(Address::Pod(address))),
        None => (Address::Configured(host), None),
    };
    Ok(DialPlan { port, first, second })
}

/// Applies the rule `declared-ports`.
fn is_refused(declared: &v1::DeclaredPorts, port: u16) -> bool {
    let port = u32::from(port);
    (declared.enforced || !declared.ranges.is_empty())
        && !declared.ports.contains(&port)
        && !declared.ranges.iter().any(|range| (range.first..=range.last).contains(&port))
}

fn describe_dial_error(error: &DialError, proxy: &v1::Proxy, port: u16) -> String {
    let reason = chain(error);
    if proxy.pod.as_ref().is_some_and(|pod| pod.pod_ip_only_ports.contains(&port.into())) {
        return Rule::LoopbackPorts.cite(&format!("{reason}; {LOOPBACK} was not tried"));
    }
    reason
}

fn port_refused_outcome(port: u16, reason: &str) -> Outcome {
    Outcome::because(Class::DialFailed, format_args!("port {port} is refused, because {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod_proxy(change: impl FnOnce(&mut v1::Pod)) -> v1::Proxy {
        let mut pod = v1::Pod {
            address: "10.0.0.1".to_owned(),
            transparent: true,
            service_ports: vec![8080, 7000],
            foreign_ports: vec![9090],
            ..v1::Pod::default()
        };
        change(&mut pod);
        v1::Proxy { local_port: 8080, pod: Some(pod), ..v1::Proxy::default() }
    }

    /// Lists the addresses that a connection to `port` would dial, in order. An explicit source
    /// address for loopback is included.
    fn describe_dial_attempts(proxy: &v1::Proxy, port: Option<u16>) -> String {
        let Ok(plan) = build_dial_plan(proxy, None, port) else { return "refused".to_owned() };
        let describe = |address: Address| match address {
            Address::Loopback { source: Some(source) } => {
                format!("{} from {source}", address.describe(plan.port))
            }
            _ => address.describe(plan.port),
        };
        [plan.first].into_iter().chain(plan.second).map(describe).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn transparent_pod_uses_loopback_only_for_named_ports() {
        let proxy = pod_proxy(|_| {});
        assert_eq!(
            describe_dial_attempts(&proxy, None),
            "10.0.0.1:8080, 127.0.0.1:8080 from 10.0.0.1"
        );
        assert_eq!(
            describe_dial_attempts(&proxy, Some(7000)),
            "10.0.0.1:7000, 127.0.0.1:7000 from 10.0.0.1"
        );
        assert_eq!(describe_dial_attempts(&proxy, Some(6060)), "10.0.0.1:6060");
        let ipv6 = pod_proxy(|pod| pod.address = "fd01::1".to_owned());
        assert_eq!(
            describe_dial_attempts(&ipv6, None),
            "[fd01::1]:8080, 127.0.0.1:8080 from 127.0.0.6"
        );
    }

    #[test]
    fn other_pod_tries_loopback_first_for_its_default_port() {
        let proxy = pod_proxy(|pod| pod.transparent = false);
        assert_eq!(describe_dial_attempts(&proxy, Some(8080)), "127.0.0.1:8080, 10.0.0.1:8080");
        assert_eq!(describe_dial_attempts(&proxy, Some(6060)), "10.0.0.1:6060");
    }

    #[test]
    fn port_is_refused_unless_it_is_declared_or_in_a_range() {
        for ranges in [vec![], vec![v1::PortRange { first: 7000, last: 7009 }]] {
            let has_range = !ranges.is_empty();
            let declared =
                v1::DeclaredPorts { ports: vec![6061, 9090], enforced: !has_range, ranges };
            let proxy = pod_proxy(|pod| pod.declared_ports = Some(declared));
            let is_refused = |port| describe_dial_attempts(&proxy, Some(port)) == "refused";
            assert!([6060, 6999, 7010, 9090].map(is_refused).iter().all(|refused| *refused));
            assert_eq!([7000, 7009].map(is_refused), [!has_range; 2]);
            assert_eq!(describe_dial_attempts(&proxy, Some(6061)), "10.0.0.1:6061");
            assert_ne!(describe_dial_attempts(&proxy, None), "refused");
        }
    }

    #[test]
    fn default_port_from_a_service_skips_loopback() {
        for transparent in [false, true] {
            let proxy = pod_proxy(|pod| {
                pod.transparent = transparent;
                pod.pod_ip_only_ports = vec![8080];
            });
            assert_eq!(describe_dial_attempts(&proxy, None), "10.0.0.1:8080");
            let error = DialError::from(io::Error::from(io::ErrorKind::ConnectionRefused));
            assert!(describe_dial_error(&error, &proxy, 8080).contains("loopback-ports"));
        }
    }

    #[test]
    fn ports_of_other_services_are_refused() {
        assert_eq!(describe_dial_attempts(&pod_proxy(|_| {}), Some(9090)), "refused");
        let second = pod_proxy(|pod| pod.default_port_only = true);
        assert_eq!(describe_dial_attempts(&second, Some(7000)), "refused");
        assert_ne!(describe_dial_attempts(&second, Some(8080)), "refused");
    }

    #[test]
    fn proxy_outside_a_pod_reaches_only_its_registered_address() {
        let proxy = v1::Proxy { pod: None, local_address: "db.local".into(), ..pod_proxy(|_| {}) };
        assert_eq!(describe_dial_attempts(&proxy, None), "db.local:8080");
        assert_eq!(describe_dial_attempts(&proxy, Some(8080)), "db.local:8080");
        assert_eq!(describe_dial_attempts(&proxy, Some(22)), "refused");
    }
}
