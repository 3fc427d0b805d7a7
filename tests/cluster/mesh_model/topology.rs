//! The fixed layout of the mesh: its machines, services, callers and flows.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Derives the traits that a value needs as a map key and in a replayed operation.
macro_rules! values {
    ($($item:item)*) => {$(
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        $item
    )*};
}
pub(super) use values;

values! {
    /// `Dc1` is the primary.
    pub(super) enum Dc { Dc1, Dc2 }

    /// `Legacy` is outside the mesh, behind the terminating gateways.
    pub(super) enum Service { Db, Api, Feed, Legacy }

    pub(super) enum Protocol { Tcp, Http, Grpc }

    pub(super) enum Version { V1, V2 }

    /// A service has the instances 1 to 3 in each datacenter.
    pub(super) struct Instance(pub(super) Service, pub(super) Dc, pub(super) u8);

    /// `Pod` has a transparent proxy, and calls Kubernetes Services.
    pub(super) enum Caller { Web, Jobs, EnvoyShop, IngressGateway, ApiGateway, Pod }

    /// A machine with an agent. Numbers start at 1.
    pub(super) enum Node { Server(Dc, u8), Callers(Dc), Apps(Dc, u8), Border(Dc, u8) }

    /// Anything that can fail.
    pub(super) enum Part {
        Application(Instance),
        Sidecar(Instance),
        MeshGateway(Dc, u8),
        TerminatingGateway(Dc, u8),
        Caller(Caller),
        Agent(Node),
        Machine(Node),
        /// The WAN for proxies. The servers stay connected, so no health check detects its loss.
        ProxyWan,
        Wan,
    }

    pub(super) enum Style { NewConnections, PooledConnection, LongStream }

    /// An endless series of equal calls.
    pub(super) struct Flow {
        pub(super) caller: Caller,
        pub(super) service: Service,
        /// The datacenter that the upstream names.
        pub(super) dc: Dc,
        pub(super) style: Style,
        /// Whether the path starts with `/admin`, which routes and intentions can match.
        pub(super) is_admin: bool,
    }
}

/// The numbers of a datacenter's application machines, border machines and gateways of each kind.
pub(super) const PAIR: [u8; 2] = [1, 2];

impl Dc {
    pub(super) const ALL: [Self; 2] = [Self::Dc1, Self::Dc2];

    pub(super) fn name(self) -> &'static str {
        ["dc1", "dc2"][self as usize]
    }

    pub(super) fn other(self) -> Self {
        Self::ALL[1 - self as usize]
    }

    pub(super) fn servers(self) -> [Node; 3] {
        [1, 2, 3].map(|number| Node::Server(self, number))
    }

    pub(super) fn clients(self) -> [Node; 5] {
        use Node::{Apps, Border, Callers};
        [Callers(self), Apps(self, 1), Apps(self, 2), Border(self, 1), Border(self, 2)]
    }

    pub(super) fn mesh_gateways(self) -> [Part; 2] {
        PAIR.map(|number| Part::MeshGateway(self, number))
    }

    pub(super) fn terminating_gateways(self) -> [Part; 2] {
        PAIR.map(|number| Part::TerminatingGateway(self, number))
    }
}

impl Service {
    pub(super) const ALL: [Self; 4] = [Self::Db, Self::Api, Self::Feed, Self::Legacy];

    pub(super) fn name(self) -> &'static str {
        ["db", "api.prod", "feed", "legacy"][self as usize]
    }

    pub(super) fn protocol(self) -> Protocol {
        match self {
            Self::Db => Protocol::Tcp,
            Self::Api | Self::Legacy => Protocol::Http,
            Self::Feed => Protocol::Grpc,
        }
    }

    pub(super) fn has_kubernetes_service(self) -> bool {
        matches!(self, Self::Api | Self::Feed)
    }

    pub(super) fn instances(self, dc: Dc) -> [Instance; 3] {
        [1, 2, 3].map(|number| Instance(self, dc, number))
    }
}

impl Protocol {
    pub(super) fn name(self) -> &'static str {
        ["tcp", "http", "grpc"][self as usize]
    }
}

impl Version {
    pub(super) fn name(self) -> &'static str {
        ["v1", "v2"][self as usize]
    }
}

impl Instance {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let in_both = |service: Service| Dc::ALL.map(|dc| service.instances(dc)).concat();
        Service::ALL.into_iter().flat_map(in_both)
    }

    pub(super) fn dc(self) -> Dc {
        self.1
    }

    /// Returns whether the instance is absent at the start.
    pub(super) fn is_spare(self) -> bool {
        self.2 == 3
    }

    pub(super) fn version(self) -> Version {
        if self.2 == 2 { Version::V2 } else { Version::V1 }
    }

    pub(super) fn node(self) -> Node {
        Node::Apps(self.1, self.2.min(2))
    }

    pub(super) fn is_external(self) -> bool {
        self.0 == Service::Legacy
    }

    pub(super) fn has_envoy(self) -> bool {
        !self.is_external() && matches!(self, Self(_, Dc::Dc1, 2) | Self(_, Dc::Dc2, 3))
    }

    pub(super) fn processes(self) -> Vec<Part> {
        let sidecar = (!self.is_external()).then_some(Part::Sidecar(self));
        [Part::Application(self)].into_iter().chain(sidecar).collect()
    }

    pub(super) fn port(self) -> u16 {
        8000 + 10 * self.0 as u16 + u16::from(self.2)
    }
}

/// The instance's ID in the catalog, and its name in responses.
impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.0.name(), self.1.name(), self.2)
    }
}

impl Caller {
    pub(super) const ALL: [Self; 6] =
        [Self::Web, Self::Jobs, Self::EnvoyShop, Self::IngressGateway, Self::ApiGateway, Self::Pod];

    pub(super) fn name(self) -> &'static str {
        ["web", "jobs.prod", "shop.prod", "edge", "public", "cart.prod"][self as usize]
    }

    pub(super) fn dc(self) -> Dc {
        if matches!(self, Self::Jobs | Self::ApiGateway) { Dc::Dc2 } else { Dc::Dc1 }
    }

    pub(super) fn is_gateway(self) -> bool {
        matches!(self, Self::IngressGateway | Self::ApiGateway)
    }

    pub(super) fn names_datacenters(self) -> bool {
        !self.is_gateway() && self != Self::Pod
    }

    pub(super) fn upstreams(self) -> impl Iterator<Item = (Service, Dc)> {
        let all = Service::ALL.into_iter().flat_map(|service| Dc::ALL.map(|dc| (service, dc)));
        all.filter(move |(_, dc)| self.names_datacenters() || *dc == self.dc())
            .filter(move |(it, _)| self != Self::Pod || it.has_kubernetes_service())
    }

    pub(super) fn upstream_port(self, service: Service, dc: Dc) -> u16 {
        9000 + 100 * self as u16 + 10 * service as u16 + dc as u16
    }
}

impl Node {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Dc::ALL.into_iter().flat_map(|dc| dc.servers().into_iter().chain(dc.clients()))
    }

    pub(super) fn dc(self) -> Dc {
        let (Self::Server(dc, _) | Self::Callers(dc) | Self::Apps(dc, _) | Self::Border(dc, _)) =
            self;
        dc
    }
}

impl Part {
    pub(super) const POD: Self = Self::Caller(Caller::Pod);

    pub(super) fn gateways() -> impl Iterator<Item = Self> {
        Dc::ALL.into_iter().flat_map(|dc| [dc.mesh_gateways(), dc.terminating_gateways()]).flatten()
    }

    pub(super) fn is_proxy(self) -> bool {
        matches!(
            self,
            Self::Sidecar(_)
                | Self::MeshGateway(..)
                | Self::TerminatingGateway(..)
                | Self::Caller(_)
        )
    }

    pub(super) fn is_envoy(self) -> bool {
        self == Self::Caller(Caller::EnvoyShop)
            || matches!(self, Self::Sidecar(it) if it.has_envoy())
    }

    pub(super) fn node(self) -> Option<Node> {
        match self {
            Self::Application(instance) | Self::Sidecar(instance) => Some(instance.node()),
            Self::MeshGateway(dc, number) | Self::TerminatingGateway(dc, number) => {
                Some(Node::Border(dc, number))
            }
            Self::Caller(caller) => Some(Node::Callers(caller.dc())),
            Self::Agent(node) | Self::Machine(node) => Some(node),
            Self::ProxyWan | Self::Wan => None,
        }
    }
}

impl Flow {
    pub(super) fn all() -> Vec<Self> {
        let mut flows = Vec::new();
        for caller in Caller::ALL {
            for (service, dc) in caller.upstreams() {
                let flow = |style, is_admin| Self { caller, service, dc, style, is_admin };
                flows.extend([flow(Style::NewConnections, false), flow(Style::LongStream, false)]);
                // A pooled TCP connection is a long stream.
                if service.protocol() != Protocol::Tcp {
                    flows.extend([false, true].map(|it| flow(Style::PooledConnection, it)));
                    flows.push(flow(Style::LongStream, true));
                }
            }
        }
        flows
    }

    /// Returns whether a denial looks like any other failure. A transparent proxy has no route to a
    /// denied service.
    pub(super) fn hides_denial(self) -> bool {
        self.service.protocol() == Protocol::Tcp || self.caller == Caller::Pod
    }

    pub(super) fn path(self) -> &'static str {
        match self.style {
            Style::LongStream if self.is_admin => "/admin/Stream",
            Style::LongStream => "/shop/Stream",
            _ if self.is_admin => "/admin/Call",
            _ => "/shop/Call",
        }
    }
}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { caller, service, dc, style, .. } = self;
        write!(f, "{caller:?} to {service:?} in {dc:?}, {} with {style:?}", self.path())
    }
}
