//! The compiled HTTP routes of one upstream. A gateway's routes are in [`virtual_host`]. This
//! module does no I/O.

pub(crate) mod port_routes;
pub(crate) mod virtual_host;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use http::request::Parts;
use lictor_api::mesh::v1;
use lictor_l7::deadlines::RequestTimeouts;
use lictor_rules::{
    HeaderEditor, InvalidRule, MatchList, PrefixRewrite, RequestHasher, RetryConditions,
};
use lictor_sidecar_base::outcome::Side;
use lictor_sidecar_telemetry::requests::RouteMetrics;
use rand::{Rng, RngExt as _};

#[derive(Debug, Clone)]
pub(crate) struct Routes {
    matches: MatchList,
    routes: Vec<Route>,
    /// The IDs of the clusters that the routes use. An empty ID is the upstream's own endpoints.
    pub(crate) cluster_ids: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) rewrite: Option<PrefixRewrite>,
    pub(crate) timeouts: RequestTimeouts,
    pub(crate) retry: Option<RetryConditions>,
    pub(crate) request_headers: HeaderEditor,
    pub(crate) response_headers: HeaderEditor,
    /// See [`v1::Route::is_lenient`].
    pub(crate) is_lenient: bool,
    /// Never empty.
    splits: Vec<Split>,
}

/// One weighted destination of a route.
#[derive(Debug, Clone)]
pub(crate) struct Split {
    /// The position in [`Routes::cluster_ids`].
    pub(crate) cluster: usize,
    pub(crate) is_http2: bool,
    pub(crate) hasher: RequestHasher,
    pub(crate) request_headers: HeaderEditor,
    pub(crate) response_headers: HeaderEditor,
    pub(crate) metrics: Arc<RouteMetrics>,
    /// The total weight of this split and the ones before it.
    cumulative_weight: u64,
}

impl Routes {
    /// Compiles the routes of the upstream `service`.
    pub(crate) fn compile(service: &str, routes: &[v1::Route]) -> Result<Self, InvalidRule> {
        let matches = MatchList::compile(routes.iter().map(|route| route.r#match.as_ref()))?;
        let mut clusters = BTreeMap::new();
        let compiled = routes.iter().map(|route| Route::compile(service, route, &mut clusters));
        let routes = compiled.collect::<Result<_, _>>()?;
        let mut cluster_ids = vec![String::new(); clusters.len()];
        for (id, position) in clusters {
            id.clone_into(&mut cluster_ids[position]);
        }
        Ok(Self { matches, routes, cluster_ids })
    }

    /// Returns these routes with the metrics of `service`, or `None` if they already have them.
    pub(crate) fn renamed(&self, service: &str) -> Option<Self> {
        if *self.routes.first()?.splits[0].metrics.service == *service {
            return None;
        }
        let mut renamed = self.clone();
        for split in renamed.routes.iter_mut().flat_map(|route| &mut route.splits) {
            let old = &split.metrics;
            split.metrics = RouteMetrics::new(Side::Outbound, service, &old.route, &old.target);
        }
        Some(renamed)
    }

    /// Returns whether only an `appProtocol` makes the upstream HTTP.
    pub(crate) fn are_lenient(&self) -> bool {
        matches!(&self.routes[..], [only] if only.is_lenient)
    }

    /// Returns the first route that matches `request`.
    pub(crate) fn find(&self, request: &Parts) -> Option<&Route> {
        self.routes.get(self.matches.first_match(request)?)
    }
}

impl Route {
    /// Compiles a route, and adds its clusters to `clusters`, which maps each ID to its position.
    fn compile<'a>(
        service: &str,
        route: &'a v1::Route,
        clusters: &mut BTreeMap<&'a str, usize>,
    ) -> Result<Self, InvalidRule> {
        let (mut splits, mut cumulative_weight) = (Vec::with_capacity(route.splits.len()), 0);
        for split in route.splits.iter().filter(|split| split.weight > 0) {
            cumulative_weight += u64::from(split.weight);
            let next_position = clusters.len();
            splits.push(Split {
                cluster: *clusters.entry(&split.cluster).or_insert(next_position),
                is_http2: matches!(split.protocol(), v1::Protocol::Http2 | v1::Protocol::Grpc),
                hasher: RequestHasher::compile(&split.hash_policies)?,
                request_headers: HeaderEditor::compile(split.request_headers.as_ref())?,
                response_headers: HeaderEditor::compile(split.response_headers.as_ref())?,
                metrics: RouteMetrics::new(Side::Outbound, service, &route.name, &split.target),
                cumulative_weight,
            });
        }
        if splits.is_empty() {
            return Err(InvalidRule(format!("route {:?} has no destination", route.name)));
        }
        Ok(Self {
            rewrite: PrefixRewrite::compile(route)?,
            timeouts: RequestTimeouts {
                total: Duration::from_millis(route.request_timeout_ms),
                idle: Duration::from_millis(route.idle_timeout_ms),
                total_setting: "RequestTimeout",
            },
            retry: route.retry.as_ref().map(RetryConditions::compile).transpose()?,
            request_headers: HeaderEditor::compile(route.request_headers.as_ref())?,
            response_headers: HeaderEditor::compile(route.response_headers.as_ref())?,
            is_lenient: route.is_lenient,
            splits,
        })
    }

    /// Draws a split at random, by weight.
    pub(crate) fn draw_split(&self, rng: &mut impl Rng) -> &Split {
        let [_, .., last] = &self.splits[..] else { return &self.splits[0] };
        let ticket = rng.random_range(0..last.cumulative_weight);
        &self.splits[self.splits.partition_point(|split| split.cumulative_weight <= ticket)]
    }
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;

    fn route(splits: &[(&str, u32)]) -> v1::Route {
        let split = |&(cluster, weight): &(&str, u32)| v1::Split {
            cluster: cluster.to_owned(),
            weight,
            ..<_>::default()
        };
        v1::Route { splits: splits.iter().map(split).collect(), ..<_>::default() }
    }

    #[test]
    fn draws_splits_by_weight() {
        let routes = Routes::compile("web", &[route(&[("b", 1), ("off", 0), ("a", 3)])]).unwrap();
        assert_eq!(routes.cluster_ids, ["b", "a"]);
        let (mut rng, mut counts) = (StdRng::seed_from_u64(1), [0; 2]);
        for _ in 0..4000 {
            counts[routes.routes[0].draw_split(&mut rng).cluster] += 1;
        }
        assert!((900..1100).contains(&counts[0]), "{counts:?}");
    }

    #[test]
    fn rejects_a_route_without_destination() {
        assert!(Routes::compile("web", &[route(&[("off", 0)])]).is_err());
    }
}
