//! Finds the mesh gateways and terminating gateways between a caller and a target.
//!
//! INVARIANT: a path has a problem only if proxies get no endpoints for the target.

use std::collections::BTreeMap;

use lictor_api::{
    contract::{META_POD_UID, SERF_CHECK_ID},
    failure::PathCause,
    names::{fold, join_host_port, prefix},
    spiffe::is_service_name,
    types::{
        catalog::ServiceKind,
        config_entry::{
            ConfigEntry, LinkedService, ServiceDefaults, ServiceResolver, TERMINATING_GATEWAY,
            TerminatingGateway,
        },
        explain::GatewayHop,
        gateway::PathProblem,
        health::CheckStatus,
    },
    upstream::MeshGatewayMode,
};
use lictor_core::{
    acl::{Access, Caller, Resource},
    feature_level::LINKED_SERVICES_LEVEL,
    state::{
        Instance,
        catalog::links::{ALL_SERVICES, Link},
    },
};

use crate::{
    proxy::wan_address,
    targets::{Catalogs, ResolvedTarget, has_healthy_gateway},
};

/// Maximum number of alternative gateways that are listed for one hop.
const MAX_LISTED_GATEWAYS: usize = 16;
/// Maximum number of addresses that are listed for one gateway.
const MAX_LISTED_ADDRESSES: usize = 3;
/// Maximum length of a subset filter in a problem.
const MAX_FILTER_BYTES: usize = 200;

/// The gateways on the way to one target.
#[derive(Debug, Default)]
pub(super) struct GatewayPath {
    /// The gateways that the viewer may read, in path order.
    pub(super) hops: Vec<GatewayHop>,
    /// The first reason why proxies get no endpoints.
    pub(super) problem: Option<PathProblem>,
    /// Whether the viewer may not read a gateway. The target's health would then reveal its health.
    pub(super) is_hidden: bool,
}

#[derive(Clone, Copy)]
pub(super) struct PathFinder<'a> {
    pub(super) catalogs: Catalogs<'a>,
    /// `None` may read everything.
    pub(super) viewer: Option<&'a Caller>,
}

/// The instances that share one gateway name.
struct Gateway<'a> {
    name: &'a str,
    healthy: Vec<Instance<'a>>,
    is_hidden: bool,
}

impl<'a> PathFinder<'a> {
    /// The viewer must be allowed to read the target's service. `mode` must be `None` for a local
    /// target.
    pub(super) fn find(
        self,
        target: &ResolvedTarget,
        mode: MeshGatewayMode,
        is_selective_query: bool,
    ) -> GatewayPath {
        let mut path = GatewayPath::default();
        let remote = Some(target.datacenter.as_str()).filter(|name| !name.is_empty());
        if is_selective_query && (mode != MeshGatewayMode::None || target.external.is_some()) {
            path.problem = Some(PathProblem {
                problem: "a gateway cannot apply the filters of the prepared query".to_owned(),
                fix: "remove Tags, NodeMeta, ServiceMeta, OnlyPassing and IgnoreCheckIDs from the \
                      query, or use a subset of a service-resolver"
                    .to_owned(),
                ..Default::default()
            });
        }
        if mode == MeshGatewayMode::Local {
            self.add_mesh_gateways(&mut path, None);
        }
        if mode != MeshGatewayMode::None {
            self.add_mesh_gateways(&mut path, remote);
        }
        match self.catalogs.link(remote, &target.service).filter(|_| target.external.is_some()) {
            Some(link) => self.add_terminating_gateways(&mut path, target, link),
            None if remote.is_none() => path.problem = self.missing_link(&target.service),
            None => {}
        }
        path
    }

    /// Adds the mesh gateways of one datacenter. `None` means the local datacenter.
    pub(super) fn add_mesh_gateways(self, path: &mut GatewayPath, remote: Option<&str>) {
        let datacenter = remote.unwrap_or(self.catalogs.datacenter);
        if let Some(problem) = remote.and_then(|it| self.catalogs.unavailability(it, ALL_SERVICES))
        {
            let problem = PathProblem {
                problem: problem.describe(datacenter),
                fix: problem.fix(),
                ..Default::default()
            };
            path.problem.get_or_insert(problem);
            return;
        }
        let link = self.catalogs.link(remote, ALL_SERVICES);
        let gateways = self.group(Vec::new(), link);
        if gateways.iter().all(|gateway| gateway.healthy.is_empty()) {
            let name = gateways.first().map_or("mesh-gateway", |gateway| gateway.name);
            path.problem.get_or_insert(PathProblem {
                problem: format!("datacenter {datacenter:?} has no healthy mesh gateway"),
                cause: PathCause::NoMeshGateway,
                fix: format!(
                    "run `{}` in {datacenter:?}, or set MeshGateway.Mode to \"none\" if the \
                     sidecars can reach each other directly",
                    start_command("mesh", name)
                ),
                ..Default::default()
            });
        }
        let hops = self.visible_hops(path, &gateways, ServiceKind::MeshGateway, remote);
        path.hops.extend(hops);
    }

    /// Returns why callers cannot reach an external service that has no link.
    pub(super) fn missing_link(self, service: &str) -> Option<PathProblem> {
        let (catalog, entries) =
            (&self.catalogs.state.catalog, &self.catalogs.state.config_entries);
        if catalog.link(service).is_some() || catalog.connect_instances(service).next().is_some() {
            return None;
        }
        let defaults = entries.find::<ServiceDefaults>(service);
        let has_destination = defaults.is_some_and(|entry| entry.destination.is_some());
        // In a mesh without terminating gateways, a registered service more likely needs a sidecar.
        let has_gateways = entries.list(TERMINATING_GATEWAY).next().is_some();
        let problem = if has_destination {
            format!("no terminating gateway links {service:?}, so its Destination has no effect")
        } else if has_gateways && catalog.service_instances(service).next().is_some_and(is_external)
        {
            format!(
                "{service:?} is registered without a sidecar, and no terminating gateway links it"
            )
        } else {
            return None;
        };
        let is_listed = entries.list(TERMINATING_GATEWAY).any(|entry| match &**entry {
            ConfigEntry::TerminatingGateway(entry) => {
                self.may_read(&entry.name) && listing(entry, service).is_some()
            }
            _ => false,
        });
        let is_too_old = self.catalogs.state.cluster.feature_level < LINKED_SERVICES_LEVEL;
        let fix = match is_listed && is_too_old {
            true => "upgrade all servers, because the terminating-gateway entry applies only then",
            false if has_destination => {
                "add it to Services in a terminating-gateway entry, and run that gateway"
            }
            false => "give it a sidecar, or add it to Services in a terminating-gateway entry",
        };
        let cause =
            if has_destination { PathCause::UnlinkedDestination } else { PathCause::Unknown };
        Some(PathProblem { problem, fix: fix.to_owned(), cause, service: service.to_owned() })
    }

    pub(super) fn may_read(self, service: &str) -> bool {
        self.viewer.is_none_or(|viewer| viewer.may(&Access::read_service(&service.into())))
    }

    pub(super) fn sees_all_nodes(self) -> bool {
        self.viewer.is_none_or(|viewer| viewer.may_read_all(Resource::Node))
    }

    fn add_terminating_gateways(
        self,
        path: &mut GatewayPath,
        target: &ResolvedTarget,
        link: &'a Link,
    ) {
        let service = &target.service;
        let remote = Some(target.datacenter.as_str()).filter(|name| !name.is_empty());
        // The local entries do not describe the gateways of another datacenter.
        let configured = match remote {
            Some(_) => Vec::new(),
            None => self.catalogs.linking_entries(link).map(|entry| entry.name.as_str()).collect(),
        };
        let gateways = self.group(configured, Some(link));
        if target.healthy == 0 {
            let problem = self.unmatched_filter(target, link);
            path.problem
                .get_or_insert(problem.unwrap_or_else(|| unreachable_link(target, &gateways)));
        }
        let has_no_port =
            target.external.as_ref().is_some_and(|it| it.healthy > 0 && it.addresses.is_empty());
        for mut hop in self.visible_hops(path, &gateways, ServiceKind::TerminatingGateway, remote) {
            let entry = self.catalogs.state.config_entries.find::<TerminatingGateway>(&hop.name);
            if let Some(listing) =
                entry.filter(|_| remote.is_none()).and_then(|it| listing(it, service))
            {
                describe_tls(&mut hop, listing);
            }
            if has_no_port && self.sees_all_nodes() {
                hop.problem = format!("the instances of {service:?} have no port");
                hop.fix = "register them with a Port".to_owned();
            }
            path.hops.push(hop);
        }
    }

    /// Returns a problem if only the subset's filter leaves a linked target without endpoints.
    fn unmatched_filter(self, target: &ResolvedTarget, link: &Link) -> Option<PathProblem> {
        let ResolvedTarget { service, subset, .. } = target;
        let resolver = self.catalogs.state.config_entries.find::<ServiceResolver>(service)?;
        let filter = prefix(&resolver.subsets.get(subset)?.filter, MAX_FILTER_BYTES);
        let has_instance = link.instances().any(|it| it.status != CheckStatus::Critical);
        (!filter.is_empty() && has_instance && has_healthy_gateway(link)).then(|| PathProblem {
            problem: format!(
                "the filter of subset {subset:?} matches no healthy external instance of \
                 {service:?}: {filter}"
            ),
            fix:
                "correct the filter in the service-resolver entry, or register a healthy instance \
                  that matches it"
                    .to_owned(),
            ..Default::default()
        })
    }

    /// Groups the gateways of `link` by name. The result includes `configured`, even if they do not
    /// run.
    fn group(self, configured: Vec<&'a str>, link: Option<&'a Link>) -> Vec<Gateway<'a>> {
        let configured = configured.into_iter().map(|name| (name, None));
        let registered = link.into_iter().flat_map(Link::gateways);
        let registered = registered.map(|it| {
            (it.service.service.as_str(), (it.status != CheckStatus::Critical).then_some(it))
        });
        let mut gateways = BTreeMap::new();
        for (name, healthy) in configured.chain(registered) {
            let new = Gateway { name, healthy: Vec::new(), is_hidden: false };
            let gateway = gateways.entry(fold(name)).or_insert(new);
            gateway.healthy.extend(healthy);
            // ACL rules are case-sensitive, so each spelling is checked.
            gateway.is_hidden |= !self.may_read(name);
        }
        gateways.into_values().collect()
    }

    /// Returns the gateways that the viewer may read, and marks `path` if there are others.
    fn visible_hops(
        self,
        path: &mut GatewayPath,
        gateways: &[Gateway<'_>],
        kind: ServiceKind,
        remote: Option<&str>,
    ) -> Vec<GatewayHop> {
        path.is_hidden |= gateways.iter().any(|gateway| gateway.is_hidden);
        let visible = gateways.iter().filter(|gateway| !gateway.is_hidden);
        let hops = visible.take(MAX_LISTED_GATEWAYS).map(|gateway| GatewayHop {
            kind,
            name: gateway.name.to_owned(),
            datacenter: remote.unwrap_or_default().to_owned(),
            healthy_instances: self.sees_all_nodes().then_some(gateway.healthy.len()),
            wan_addresses: match kind == ServiceKind::MeshGateway && remote.is_some() {
                true if self.sees_all_nodes() => wan_addresses(&gateway.healthy),
                _ => Vec::new(),
            },
            ..GatewayHop::default()
        });
        hops.collect()
    }
}

fn wan_addresses(instances: &[Instance<'_>]) -> Vec<String> {
    let addresses = instances.iter().take(MAX_LISTED_ADDRESSES).map(wan_address);
    addresses.map(|(host, port)| join_host_port(host, port)).collect()
}

/// Returns the command that starts a gateway. Omits a name that a shell could interpret.
pub(super) fn start_command(kind: &str, name: &str) -> String {
    let name = if is_service_name(name) { name } else { "NAME" };
    format!("lictor connect proxy -gateway {kind} -register -service {name}")
}

/// Returns why a linked target has no endpoints.
fn unreachable_link(target: &ResolvedTarget, gateways: &[Gateway<'_>]) -> PathProblem {
    let service = &target.service;
    if gateways.iter().all(|gateway| gateway.healthy.is_empty()) {
        let name = gateways.first().map_or("", |gateway| gateway.name);
        return PathProblem {
            cause: PathCause::NoTerminatingGateway,
            problem: format!("no terminating gateway of {service:?} has a healthy instance"),
            fix: format!(
                "fix the gateway's health check, or run `{}`",
                start_command("terminating", name)
            ),
            ..Default::default()
        };
    }
    let scope = if target.subset.is_empty() { "" } else { " in this subset" };
    PathProblem {
        problem: format!("{service:?} has no healthy external instance{scope}"),
        fix: "fix the health check of an instance, register one with PUT /v1/catalog/register, or \
              set Destination in its service-defaults"
            .to_owned(),
        ..Default::default()
    }
}

/// Returns whether neither an agent nor the operator has registered the instance.
fn is_external(instance: Instance<'_>) -> bool {
    instance.service.kind == ServiceKind::Typical
        && !instance.service.meta.contains_key(META_POD_UID)
        && instance.checks().all(|check| *check.check_id != *SERF_CHECK_ID)
}

/// Returns the settings of `service` in a gateway's entry. Its name takes precedence over `*`.
fn listing<'e>(entry: &'e TerminatingGateway, service: &str) -> Option<&'e LinkedService> {
    let find = |name: &str| entry.services.iter().rfind(|it| it.name.eq_ignore_ascii_case(name));
    find(service).or_else(|| find(ALL_SERVICES))
}

fn describe_tls(hop: &mut GatewayHop, listing: &LinkedService) {
    hop.uses_tls = Some(!listing.ca_file.is_empty());
    hop.sni.clone_from(&listing.sni);
    if listing.ca_file.is_empty() && !listing.sni.is_empty() {
        hop.problem = "its entry sets SNI without CAFile".to_owned();
        hop.fix =
            "in the terminating-gateway entry, add CAFile to use TLS, or remove SNI".to_owned();
    }
}
