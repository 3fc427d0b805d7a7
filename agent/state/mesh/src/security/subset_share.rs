//! Limits the memory that the subsets of one service take in a mesh gateway or a terminating gateway.
//! Each subset has its own copy of its endpoints.

use lictor_api::types::{
    config_entry::ServiceResolver,
    security::{Rule, Violation},
};
use lictor_core::state::{
    State,
    catalog::links::{ALL_SERVICES, Link},
};

use crate::routing::SubsetFilter;

/// About 5 MiB in a gateway.
const BASE_ENDPOINTS: usize = 16_384;
/// The share grows with the service, so that a large one can have overlapping subsets.
const COPIES: usize = 8;
/// An empty subset takes the memory of this many endpoints.
const SUBSET_OVERHEAD: usize = 8;

/// The number of endpoints that further subsets may have.
pub(crate) struct SubsetShare(usize);

impl SubsetShare {
    pub(crate) fn new(endpoints: usize) -> Self {
        Self(BASE_ENDPOINTS + COPIES * endpoints)
    }

    /// Counts a subset, and returns whether there is room for another.
    pub(crate) fn take(&mut self, endpoints: usize) -> bool {
        self.0 = self.0.saturating_sub(SUBSET_OVERHEAD + endpoints);
        self.0 > 0
    }
}

/// Finds the subsets that the gateways of this datacenter omit.
pub(crate) fn check(state: &State, resolver: &ServiceResolver) -> Option<Violation> {
    let (catalog, name) = (&state.catalog, resolver.name.as_str());
    let link = catalog.link(name);
    link.or_else(|| catalog.link(ALL_SERVICES))?;
    let addresses = link.and_then(|it| it.destination.as_ref()).map_or(0, |it| it.addresses.len());
    let count = |filter: SubsetFilter| {
        let instances =
            catalog.connect_instances(name).chain(link.into_iter().flat_map(Link::instances));
        addresses + instances.filter(|it| filter.includes_healthy(it)).count()
    };
    let mut share = SubsetShare::new(count(SubsetFilter::all()));
    let mut subsets = resolver.subsets.iter();
    subsets.find(|(_, it)| SubsetFilter::compile(it).is_ok_and(|it| !share.take(count(it))));
    let (first, _) = subsets.next()?;
    let problem = format!(
        "the subsets of {name:?} exceed its share of a gateway, which omits {first:?} and all later ones"
    );
    Some(Rule::SubsetShare.traffic_violation(name, problem))
}
