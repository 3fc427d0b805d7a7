//! Fetches the instances and the status reports of terminating gateways and mesh gateways.

use std::time::Duration;

use futures_util::future::join_all;
use lictor_api::{
    client::{Client, Config},
    types::explain::GatewayHop,
};

use super::{
    facts::{ExplainFacts, HopFacts},
    requests::catalog_entries,
    routing::all_splits,
};
use crate::diagnosis::reports::fetch_gateway_reports;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of gateways to examine.
const MAX_GATEWAYS: usize = 8;

/// Examines the gateways of the active and the primary targets. The cluster must have a leader.
pub(super) async fn gather(config: &Config, facts: &mut ExplainFacts) {
    let hops = select_hops(facts);
    let found = join_all(hops.into_iter().map(|hop| examine(config, hop))).await;
    facts.hops = found.into_iter().flatten().collect();
}

fn select_hops(facts: &ExplainFacts) -> Vec<GatewayHop> {
    let splits = facts.explanation().into_iter().flat_map(all_splits);
    let targets = splits.flat_map(|split| split.active().into_iter().chain(split.targets.first()));
    let mut hops: Vec<GatewayHop> = Vec::new();
    for hop in targets.flat_map(|target| &target.gateways) {
        let is_known = hops.iter().any(|it| it.name == hop.name && it.datacenter == hop.datacenter);
        if !is_known && hops.len() < MAX_GATEWAYS {
            hops.push(hop.clone());
        }
    }
    hops
}

async fn examine(config: &Config, hop: GatewayHop) -> Option<HopFacts> {
    let mut config = config.clone();
    if !hop.datacenter.is_empty() {
        config.datacenter = Some(hop.datacenter.clone());
    }
    let client = Client::new(config).ok()?;
    let mut entries = Box::pin(catalog_entries(TIMEOUT, &client, &hop.name)).await;
    if let Ok(rows) = &mut entries.instances {
        rows.retain(|row| row.service.kind == hop.kind);
    }
    let instances = entries.instances.as_deref().unwrap_or_default();
    let reports = Box::pin(fetch_gateway_reports(&client, instances)).await;
    Some(HopFacts { datacenter: hop.datacenter, entries, reports })
}
