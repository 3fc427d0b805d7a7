//! The expected behavior of the mesh, as the manual describes it.
//!
//! INVARIANT: the model uses no code of the product, and reads nothing from the running mesh.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use super::{
    peer::{PEER_INSTANCE, Side},
    topology::{Caller, Dc, Flow, Instance, Part, Protocol, Service, Version, values},
};

pub(super) const ENVOY_DRAIN_SECONDS: u64 = 2;

values! {
    pub(super) enum Source { Caller(Caller), ProdNamespace, Any }

    pub(super) enum Access { Allow, Deny, DenyAdmin }

    pub(super) enum Resolver { Redirect(Dc), FailoverToOtherDc, FailoverToSubset(Version) }

    /// The access rules of both gateways for one service. `Admit` has rules that all callers pass.
    pub(super) enum EdgeRules { Admit, Exclude, ExcludeFromAdmin }

    pub(super) enum Mode { None, Local, Remote }

    pub(super) enum DefaultPolicy { Deny, Allow, DenyOnClients }

    pub(super) enum Fault {
        Killed,
        Paused,
        CutOff,
        /// An application accepts new calls, but does not respond.
        Hung,
        /// The deletion revokes the certificates of the token.
        TokenDeleted,
        /// The token is revoked by hand, and then deleted.
        TokenRevoked,
    }
}

/// The meaning of all config entries.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Config {
    pub(super) mode: Mode,
    pub(super) intentions: BTreeMap<(Service, Source), Access>,
    pub(super) resolvers: BTreeMap<Service, Resolver>,
    pub(super) default_subsets: BTreeMap<Service, Version>,
    /// The percentage of `V1`. The rest goes to `V2`.
    pub(super) splitters: BTreeMap<Service, u8>,
    pub(super) admin_routes: BTreeMap<Service, Version>,
    /// The same percentage as in `splitters`, in a route on the service's Kubernetes Service.
    pub(super) attached_routes: BTreeMap<Service, u8>,
    /// The services whose Kubernetes Service has another name. Their own rules and routes still apply.
    pub(super) renamed_services: BTreeSet<Service>,
    pub(super) edge_rules: BTreeMap<Service, EdgeRules>,
    /// The services without a route in the ingress gateway and the API gateway.
    pub(super) unexposed: BTreeSet<Service>,
    /// The service without a listener in the ingress gateway, while the test takes its port.
    pub(super) closed_listener: Option<Service>,
    pub(super) is_legacy_linked: bool,
    /// `None` until the peer starts.
    pub(super) peering: Option<Peering>,
}

/// The arrays have one value for each [`Side`].
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Peering {
    pub(super) is_established: bool,
    pub(super) exports: [bool; 2],
    /// Whether an intention names the other side's caller.
    pub(super) allows: [bool; 2],
    /// Whether one of the peer's two mesh gateways is killed.
    pub(super) is_gateway_lost: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Model {
    pub(super) config: Config,
    /// The secondary's copy of `config`.
    replica: Config,
    pub(super) default_policy: DefaultPolicy,
    pub(super) instances: BTreeSet<Instance>,
    pub(super) in_maintenance: BTreeSet<Instance>,
    pub(super) faults: BTreeMap<Part, Fault>,
    /// Another program has the ingress gateway's port for this service.
    pub(super) taken_port: Option<Service>,
    /// Concerns the API gateway's TLS listener, which leads to [`Service::Db`].
    pub(super) is_certificate_expired: bool,
    /// Whether the host names of [`Service::Legacy`] have their second address.
    pub(super) is_legacy_moved: bool,
    pub(super) revocations: usize,
    pub(super) wan_round_trip_ms: u16,
    /// Root rotations since the last state without a fault.
    pub(super) missed_rotations: u8,
}

/// The permitted results of a call.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Expected {
    pub(super) instances: BTreeSet<Instance>,
    /// The instances that get calls, but do not respond.
    pub(super) hung: BTreeSet<Instance>,
    pub(super) may_be_denied: bool,
    pub(super) may_fail: bool,
    /// The number of targets without a reachable instance.
    pub(super) skipped_targets: usize,
    /// The parts that the call can pass through, including those of targets that it tries in vain.
    pub(super) parts: BTreeSet<Part>,
}

/// The instances of a service in one datacenter, or a subset of them.
type Target = (Dc, Option<Version>);

/// One result of a request's routing, before the resolver's redirect or failover.
struct Choice {
    subset: Option<Version>,
    /// The Kubernetes Service that an attached route has selected.
    backend: Option<Version>,
}

/// Returns the versions that get calls if `V1` gets `percent` of them.
pub(super) fn weighted_versions(percent: u8) -> impl Iterator<Item = Version> {
    [(percent > 0).then_some(Version::V1), (percent < 100).then_some(Version::V2)]
        .into_iter()
        .flatten()
}

impl Model {
    pub(super) fn initial() -> Self {
        let config = Config {
            mode: Mode::None,
            intentions: Service::ALL.map(|service| ((service, Source::Any), Access::Allow)).into(),
            resolvers: BTreeMap::new(),
            default_subsets: BTreeMap::new(),
            splitters: BTreeMap::new(),
            admin_routes: BTreeMap::new(),
            attached_routes: BTreeMap::new(),
            renamed_services: BTreeSet::new(),
            edge_rules: BTreeMap::new(),
            unexposed: BTreeSet::new(),
            closed_listener: None,
            is_legacy_linked: true,
            peering: None,
        };
        Self {
            replica: config.clone(),
            config,
            default_policy: DefaultPolicy::Deny,
            instances: Instance::all().filter(|it| !it.is_spare()).collect(),
            in_maintenance: BTreeSet::new(),
            faults: BTreeMap::new(),
            taken_port: None,
            is_certificate_expired: false,
            is_legacy_moved: false,
            revocations: 0,
            wan_round_trip_ms: 0,
            missed_rotations: 0,
        }
    }

    pub(super) fn replicate(&mut self) {
        if !self.has_fault(Part::Wan) {
            self.replica = self.config.clone();
        }
    }

    pub(super) fn config_in(&self, dc: Dc) -> &Config {
        if dc == Dc::Dc1 { &self.config } else { &self.replica }
    }

    pub(super) fn has_fault(&self, part: Part) -> bool {
        self.faults.contains_key(&part)
    }

    pub(super) fn is_silent(&self, part: Part) -> bool {
        matches!(self.faults.get(&part), Some(Fault::Paused | Fault::CutOff))
    }

    /// Returns whether a process passes its health checks. A paused one does, because its kernel
    /// accepts the check's connections.
    pub(super) fn is_passing(&self, part: Part) -> bool {
        let is_lost =
            |node| self.has_fault(Part::Agent(node)) || self.has_fault(Part::Machine(node));
        self.faults.get(&part) != Some(&Fault::Killed)
            && !self.is_revoked(part)
            && !part.node().is_some_and(is_lost)
    }

    pub(super) fn is_revoked(&self, part: Part) -> bool {
        matches!(self.faults.get(&part), Some(Fault::TokenRevoked | Fault::TokenDeleted))
    }

    pub(super) fn is_healthy(&self, instance: Instance) -> bool {
        self.instances.contains(&instance)
            && !self.in_maintenance.contains(&instance)
            && instance.processes().into_iter().all(|part| self.is_passing(part))
    }

    /// Returns whether the intentions in the destination's datacenter allow the call.
    pub(super) fn allows(&self, flow: Flow, destination: Dc) -> bool {
        match self.access(Source::Caller(flow.caller), flow.service, destination) {
            Access::Allow => true,
            Access::DenyAdmin => !flow.is_admin,
            Access::Deny => false,
        }
    }

    /// A wildcard stands for the callers that have no narrower source.
    fn access(&self, source: Source, service: Service, dc: Dc) -> Access {
        let is_prod = matches!(source, Source::Caller(it) if it.name().ends_with(".prod"));
        let by_precedence =
            [Some(source), is_prod.then_some(Source::ProdNamespace), Some(Source::Any)];
        let intentions = &self.config_in(dc).intentions;
        match by_precedence.into_iter().find_map(|it| intentions.get(&(service, it?))) {
            Some(access) => *access,
            None if self.default_policy == DefaultPolicy::Allow => Access::Allow,
            None => Access::Deny,
        }
    }

    /// Returns whether the change from `before` makes Envoy drain all connections to `instance`.
    pub(super) fn drains(&self, before: &Self, instance: Instance, is_disconnected: bool) -> bool {
        let sources = Caller::ALL.map(Source::Caller).into_iter();
        let counts_gains = is_disconnected || instance.0.protocol() == Protocol::Tcp;
        instance.has_envoy()
            && sources.chain([Source::ProdNamespace, Source::Any]).any(|source| {
                let [had, has] = [before, self]
                    .map(|it| it.access(source, instance.0, instance.dc()) != Access::Deny);
                had != has && (had || counts_gains) || has && self.revocations != before.revocations
            })
    }

    pub(super) fn is_exposed(&self, flow: Flow) -> bool {
        let config = self.config_in(flow.caller.dc());
        let is_taken =
            flow.caller == Caller::IngressGateway && self.taken_port == Some(flow.service);
        !flow.caller.is_gateway() || !(is_taken || config.unexposed.contains(&flow.service))
    }

    /// Returns whether a gateway's access rules deny the call. Only an API gateway has rules for a path.
    pub(super) fn excludes_client(&self, flow: Flow) -> bool {
        match self.config_in(flow.caller.dc()).edge_rules.get(&flow.service) {
            Some(EdgeRules::Exclude) => flow.caller.is_gateway(),
            Some(EdgeRules::ExcludeFromAdmin) => flow.caller == Caller::ApiGateway && flow.is_admin,
            Some(EdgeRules::Admit) | None => false,
        }
    }

    fn is_in_mesh(&self, instance: Instance) -> bool {
        !instance.is_external() || self.config_in(instance.dc()).is_legacy_linked
    }

    /// Returns whether an open stream has lost its permission. Health and routes do not end it.
    pub(super) fn revokes_stream(&self, flow: Flow, instance: Instance) -> bool {
        // Envoy applies permissions only when a request begins.
        !self.allows(
            Flow { is_admin: flow.is_admin && !instance.has_envoy(), ..flow },
            instance.dc(),
        ) || self.excludes_client(flow)
            || !self.is_in_mesh(instance)
            || self.is_revoked(Part::Sidecar(instance))
    }

    /// Returns the hops from `caller` to `instance`. A call needs one part of each hop.
    pub(super) fn path(&self, caller: Caller, instance: Instance) -> Vec<Vec<Part>> {
        let (from, to) = (caller.dc(), instance.dc());
        let mut hops = vec![vec![Part::Caller(caller)]];
        if from != to {
            let mode = self.config_in(from).mode;
            hops.extend((mode == Mode::Local).then(|| from.mesh_gateways().to_vec()));
            hops.extend([vec![Part::Wan], vec![Part::ProxyWan]]);
            hops.extend((mode != Mode::None).then(|| to.mesh_gateways().to_vec()));
        }
        hops.extend(instance.is_external().then(|| to.terminating_gateways().to_vec()));
        hops.extend(instance.processes().into_iter().map(|part| vec![part]));
        hops
    }

    pub(super) fn expect(&self, flow: Flow) -> Expected {
        let mut expected = Expected { parts: [Part::Caller(flow.caller)].into(), ..<_>::default() };
        if !self.is_exposed(flow) {
            return Expected { may_fail: true, ..expected };
        }
        if self.excludes_client(flow) {
            return Expected { may_be_denied: true, ..expected };
        }
        let config = self.config_in(flow.caller.dc());
        for Choice { subset, backend } in config.choices(flow) {
            let mut targets = config.targets(flow, subset);
            // A Service without pods belongs to no mesh service, and so has no resolver.
            targets.retain(|_| backend.is_none_or(|it| self.pods(flow.service, it).count() > 0));
            let mut reachable = (targets.into_iter())
                .map(|it| self.reachable(flow, it, backend, &mut expected.parts))
                .inspect(|instances| expected.skipped_targets += usize::from(instances.is_empty()));
            match reachable.find(|instances| !instances.is_empty()) {
                Some(found) if self.allows(flow, found[0].dc()) => expected.instances.extend(found),
                Some(_) => expected.may_be_denied = true,
                None => expected.may_fail = true,
            }
        }
        let hangs = |it: &Instance| self.faults.get(&Part::Application(*it)) == Some(&Fault::Hung);
        expected.hung = expected.instances.extract_if(.., hangs).collect();
        expected.may_fail |= !expected.hung.is_empty();
        expected
    }

    pub(super) fn is_peer_gateway_lost(&self) -> bool {
        self.config.peering.is_some_and(|it| it.is_gateway_lost)
    }

    pub(super) fn is_export_routed(&self) -> bool {
        let (config, service) = (&self.config, &Service::Legacy);
        config.splitters.contains_key(service) || config.admin_routes.contains_key(service)
    }

    /// Returns whether the other side may call `side`. Local intentions do not apply.
    pub(super) fn admits_peer(&self, side: Side) -> bool {
        let allows_all = side == Side::Mesh && self.default_policy == DefaultPolicy::Allow;
        self.config.peering.is_some_and(|it| {
            it.is_established
                && it.exports[side as usize]
                && (it.allows[side as usize] || allows_all)
                && (side == Side::Peer || self.config.is_legacy_linked)
        })
    }

    /// Returns the results of a call to an export. Its routes apply, but its failover does not.
    pub(super) fn expect_across_peering(&self, flow: Flow) -> Expected {
        let (side, mut expected) = (Side::of(flow), Expected::default());
        let leaves = self.config.resolvers.get(&flow.service) == Some(&Resolver::Redirect(Dc::Dc2));
        if !self.admits_peer(side) || side == Side::Mesh && leaves {
            return Expected { may_be_denied: true, ..expected };
        }
        if side == Side::Peer {
            return Expected { instances: [PEER_INSTANCE].into(), ..expected };
        }
        for Choice { subset, .. } in self.config.choices(flow) {
            let mut used = Vec::from(flow.service.instances(Dc::Dc1));
            used.retain(|it| {
                self.is_healthy(*it) && subset.is_none_or(|only| only == it.version())
            });
            expected.may_fail |= used.is_empty();
            expected.instances.extend(used);
        }
        expected
    }

    /// Returns the instances behind the Kubernetes Service of one version.
    pub(super) fn pods(
        &self,
        service: Service,
        version: Version,
    ) -> impl Iterator<Item = Instance> {
        let all = service.instances(Caller::Pod.dc()).into_iter();
        all.filter(move |it| it.version() == version && self.instances.contains(it))
    }

    /// Returns the healthy instances of a target with a working path, and adds to `parts`.
    fn reachable(
        &self,
        flow: Flow,
        (dc, subset): Target,
        backend: Option<Version>,
        parts: &mut BTreeSet<Part>,
    ) -> Vec<Instance> {
        // A Kubernetes Service selects no instances of another datacenter.
        let versions = [subset, backend.filter(|_| dc == flow.caller.dc())];
        let works = |part: &Part| self.is_passing(*part) && !self.is_silent(*part);
        let mut reachable = Vec::new();
        for instance in flow.service.instances(dc) {
            let is_selected = versions.iter().flatten().all(|it| *it == instance.version());
            if is_selected && self.is_healthy(instance) && self.is_in_mesh(instance) {
                let path = self.path(flow.caller, instance);
                reachable.extend(path.iter().all(|hop| hop.iter().any(works)).then_some(instance));
                parts.extend(path.concat());
            }
        }
        reachable
    }
}

impl Config {
    /// An attached route bypasses the router, and a route to a subset bypasses the splitter.
    fn choices(&self, flow: Flow) -> Vec<Choice> {
        let attached = self.attached_routes.get(&flow.service);
        let route = self.admin_routes.get(&flow.service).filter(|_| flow.is_admin);
        let subset = self.default_subsets.get(&flow.service).copied();
        let to_subset = |it| Choice { subset: Some(it), backend: None };
        let to_backend = |it| Choice { subset, backend: Some(it) };
        let splitter = self.splitters.get(&flow.service);
        match (attached.filter(|_| flow.caller == Caller::Pod), route, splitter) {
            (Some(percent), ..) => weighted_versions(*percent).map(to_backend).collect(),
            (None, Some(version), _) => vec![to_subset(*version)],
            (None, None, Some(percent)) => weighted_versions(*percent).map(to_subset).collect(),
            (None, None, None) => vec![Choice { subset, backend: None }],
        }
    }

    /// Applies the resolver. Returns the targets in the order of failover.
    fn targets(&self, flow: Flow, subset: Option<Version>) -> Vec<Target> {
        let own = (flow.dc, subset);
        match self.resolvers.get(&flow.service) {
            None => vec![own],
            Some(Resolver::Redirect(dc)) => vec![(*dc, subset)],
            Some(Resolver::FailoverToOtherDc) => vec![own, (flow.dc.other(), subset)],
            Some(Resolver::FailoverToSubset(version)) => vec![own, (flow.dc, Some(*version))],
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut results = Vec::from_iter(self.instances.iter().map(Instance::to_string));
        results.extend(self.may_be_denied.then(|| "a denial".to_owned()));
        results.extend(self.may_fail.then(|| "a failure".to_owned()));
        f.write_str(&results.join(" or "))
    }
}
