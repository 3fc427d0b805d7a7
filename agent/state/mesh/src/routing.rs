//! Turns a compiled discovery chain into the HTTP routes that sidecars apply.

mod references;
mod subset;

use lictor_api::{
    mesh::v1,
    types::config_entry::{HeaderModifiers, LoadBalancer},
    upstream::is_other_datacenter,
};
use lictor_core::state::ConfigEntries;
use lictor_rules::gateway::convert::timeout_millis;

pub(crate) use self::{
    references::{
        CHAIN_KINDS, TARGET_KINDS, add_chain_sources, add_chain_targets, has_chain, service_key,
    },
    subset::SubsetFilter,
};
use crate::chain::{self, CompiledChain, Node, Resolver, RouteDefinition, Target};

/// The name of the last route, which matches every request.
const DEFAULT_ROUTE: &str = "default";
/// The weight of a split that gets all requests. Weights are hundredths of a percent.
const FULL_WEIGHT: u32 = 10_000;

/// The HTTP routes of a discovery chain.
#[derive(Debug, Clone, PartialEq)]
pub struct CompiledRoutes {
    /// `Split.cluster` is the key of a resolver node of the chain.
    pub routes: Vec<v1::Route>,
}

/// Compiles the HTTP routes of a discovery chain. Returns `None` for a TCP chain.
pub fn compile_routes(entries: &ConfigEntries, chain: &CompiledChain) -> Option<CompiledRoutes> {
    let compiler = RouteCompiler { entries, chain, protocol: http_protocol(&chain.protocol)? };
    let routes = match chain.nodes.get(&chain.start_node)? {
        Node::Router { routes, .. } => {
            let numbered = routes.iter().zip(1..);
            numbered.map(|(route, position)| compiler.compile_route(route, position)).collect()
        }
        Node::Splitter { .. } | Node::Resolver { .. } => {
            vec![compiler.catch_all_route(&chain.start_node)]
        }
    };
    Some(CompiledRoutes { routes })
}

/// Returns a route that stands for all connections to a TCP service, whose chain is one resolver.
pub(crate) fn tcp_route(chain: &CompiledChain) -> v1::Route {
    let cluster = chain.start_node.clone();
    let split = v1::Split { cluster, weight: FULL_WEIGHT, ..v1::Split::default() };
    v1::Route { name: DEFAULT_ROUTE.to_owned(), splits: vec![split], ..v1::Route::default() }
}

pub(crate) fn targets_in_failover_order<'a>(
    chain: &'a CompiledChain,
    resolver_node: &str,
) -> impl Iterator<Item = &'a Target> + use<'a> {
    let resolver = find_resolver(chain, resolver_node).map(|(resolver, _)| resolver);
    let failover = resolver.and_then(|resolver| resolver.failover.as_ref());
    let primary = resolver.map(|resolver| &resolver.target);
    let ids = primary.into_iter().chain(failover.into_iter().flat_map(|it| &it.targets));
    ids.filter_map(move |id| chain.targets.get(id))
}

/// Returns the datacenter of a target, unless the target is in the datacenter `own` or in a peer.
pub(crate) fn remote_datacenter<'a>(target: &'a Target, own: &str) -> Option<&'a str> {
    target.datacenter.as_deref().filter(|datacenter| is_other_datacenter(datacenter, own))
}

/// Returns whether a target is in the datacenter `own`.
pub(crate) fn is_in_datacenter(target: &Target, own: &str) -> bool {
    target.datacenter.is_some() && remote_datacenter(target, own).is_none()
}

/// Returns the only route of a service without a discovery chain, or `None` for a TCP service. The
/// route uses the upstream's own endpoints.
pub(crate) fn route_to_service(service: &str, protocol: &str) -> Option<v1::Route> {
    let split = v1::Split {
        protocol: http_protocol(protocol)?.into(),
        target: service.to_ascii_lowercase(),
        weight: FULL_WEIGHT,
        ..v1::Split::default()
    };
    Some(v1::Route { name: DEFAULT_ROUTE.to_owned(), splits: vec![split], ..v1::Route::default() })
}

/// Returns the name of a target in metrics, logs and errors.
fn target_name(target: &Target) -> String {
    match target.service_subset.as_str() {
        "" => target.service.clone(),
        subset => format!("{subset}.{}", target.service),
    }
}

struct RouteCompiler<'a> {
    entries: &'a ConfigEntries,
    chain: &'a CompiledChain,
    /// The protocol of the chain as a whole.
    protocol: v1::Protocol,
}

impl RouteCompiler<'_> {
    fn compile_route(&self, route: &chain::Route, position: usize) -> v1::Route {
        let mut compiled = self.catch_all_route(&route.next_node);
        let RouteDefinition::Configured(configured) = &route.definition else { return compiled };
        compiled.name = position.to_string();
        // COMPAT: a configured route does not inherit the timeout of its resolver.
        compiled.request_timeout_ms = 0;
        let conditions = configured.matcher.as_ref().and_then(|matcher| matcher.http.as_ref());
        compiled.r#match = conditions.map(lictor_rules::route_match);
        let Some(destination) = &configured.destination else { return compiled };
        v1::Route {
            request_timeout_ms: timeout_millis(destination.request_timeout.0),
            prefix_rewrite: destination.prefix_rewrite.clone(),
            idle_timeout_ms: timeout_millis(destination.idle_timeout.0),
            retry: lictor_rules::retry_policy(destination),
            request_headers: convert_header_changes(destination.request_headers.as_ref()),
            response_headers: convert_header_changes(destination.response_headers.as_ref()),
            ..compiled
        }
    }

    /// Returns a route that sends every request to a splitter or resolver node.
    fn catch_all_route(&self, node: &str) -> v1::Route {
        let splits: Vec<_> = match self.chain.nodes.get(node) {
            Some(Node::Splitter { splits, .. }) => self.compile_splits(splits),
            _ => self.split_to_resolver(node, FULL_WEIGHT).into_iter().collect(),
        };
        v1::Route {
            name: DEFAULT_ROUTE.to_owned(),
            request_timeout_ms: self.longest_resolver_timeout(&splits),
            splits,
            ..v1::Route::default()
        }
    }

    fn compile_splits(&self, splits: &[chain::Split]) -> Vec<v1::Split> {
        let hundredths =
            |split: &chain::Split| (split.weight.unwrap_or(0.0) * 100.0).round() as u32;
        // The weights of deeply nested splitters can all round to zero, but a route needs a split.
        let minimum = u32::from(splits.iter().all(|split| hundredths(split) == 0));
        let compile = |split: &chain::Split| {
            let weight = Some(hundredths(split).max(minimum)).filter(|weight| *weight > 0)?;
            let definition = &split.definition;
            Some(v1::Split {
                request_headers: convert_header_changes(definition.request_headers.as_ref()),
                response_headers: convert_header_changes(definition.response_headers.as_ref()),
                ..self.split_to_resolver(&split.next_node, weight)?
            })
        };
        splits.iter().filter_map(compile).collect()
    }

    fn split_to_resolver(&self, node: &str, weight: u32) -> Option<v1::Split> {
        let (resolver, balancer) = find_resolver(self.chain, node)?;
        let target = self.chain.targets.get(&resolver.target)?;
        let balancer = balancer.filter(|balancer| balancer.is_hash_based());
        Some(v1::Split {
            cluster: node.to_owned(),
            target: target_name(target),
            weight,
            protocol: self.target_protocol(target).into(),
            hash_policies: balancer.map(lictor_rules::hash_policies).unwrap_or_default(),
            ..v1::Split::default()
        })
    }

    fn target_protocol(&self, target: &Target) -> v1::Protocol {
        // An upstream's protocol override applies to all targets.
        if self.chain.customization_hash.is_some() {
            return self.protocol;
        }
        http_protocol(&chain::protocol(self.entries, &target.service)).unwrap_or(self.protocol)
    }

    /// A route has one timeout for all of its splits. The longest one applies, so that no request
    /// ends earlier than its own resolver allows. Zero means no timeout.
    fn longest_resolver_timeout(&self, splits: &[v1::Split]) -> u64 {
        let resolvers = splits.iter().filter_map(|split| find_resolver(self.chain, &split.cluster));
        let timeouts = resolvers.map(|(resolver, _)| timeout_millis(resolver.request_timeout));
        timeouts.max_by_key(|millis| (*millis == 0, *millis)).unwrap_or(0)
    }
}

fn find_resolver<'a>(
    chain: &'a CompiledChain,
    node: &str,
) -> Option<(&'a Resolver, Option<&'a LoadBalancer>)> {
    match chain.nodes.get(node)? {
        Node::Resolver { resolver, load_balancer, .. } => Some((resolver, load_balancer.as_ref())),
        Node::Router { .. } | Node::Splitter { .. } => None,
    }
}

fn http_protocol(name: &str) -> Option<v1::Protocol> {
    match name {
        "http" => Some(v1::Protocol::Http),
        "http2" => Some(v1::Protocol::Http2),
        "grpc" => Some(v1::Protocol::Grpc),
        _ => None,
    }
}

fn convert_header_changes(modifiers: Option<&HeaderModifiers>) -> Option<v1::HeaderChanges> {
    modifiers.map(lictor_rules::header_changes)
}
