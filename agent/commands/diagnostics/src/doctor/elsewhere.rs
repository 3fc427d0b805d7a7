//! Omits the problems of gateways and services whose entries are only replicated to this datacenter.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use lictor_api::{client::Client, names::fold};
use serde::de::IgnoredAny;

use super::facts::DoctorFacts;
use crate::diagnosis::{
    Finding, one_line,
    traffic::{fetch_evidence, visible},
};

const SERVICES_PATH: &str = "/v1/catalog/services";

/// Returns the names that only other datacenters register, and that have no calls in this one.
async fn remote_names(client: &Client, facts: &DoctorFacts) -> Option<BTreeSet<String>> {
    let datacenters = Some(facts.federation.sharing_datacenters()).filter(|it| !it.is_empty())?;
    let fetch = async |name| {
        fetch_evidence::<BTreeMap<String, IgnoredAny>>(client, SERVICES_PATH, &[("dc", name)]).await
    };
    let own = &facts.federation.own_report()?.datacenter;
    let (local, others) =
        tokio::join!(fetch(own.as_str()), join_all(datacenters.into_iter().map(fetch)));
    let local = local.ok()?.filter(|it| !it.is_filtered)?;
    let remote = others.iter().filter_map(visible).flat_map(BTreeMap::keys);
    let mut names = BTreeSet::from_iter(remote.map(|name| fold(name).into_owned()));
    // A gateway that has just deregistered still has its calls.
    let ends = visible(&facts.traffic)?.rows.iter().flat_map(|row| {
        [
            (&row.source, &row.source_datacenter),
            (&row.destination, &row.destination_datacenter),
            (&row.gateway, &row.destination_datacenter),
        ]
    });
    let called = ends.filter(|(_, datacenter)| datacenter.is_empty()).map(|(name, _)| name);
    for name in local.value.keys().chain(called) {
        names.remove(&*fold(name));
    }
    Some(names)
}

/// Returns a finding that lists the omitted names.
pub(super) async fn omit(client: &Client, facts: &mut DoctorFacts) -> Option<Finding> {
    let (remote, mut omitted) = (remote_names(client, facts).await?, BTreeSet::new());
    let mut omit = |name: &String| {
        let found = remote.get(&*fold(name));
        omitted.extend(found.map(String::as_str));
        found.is_some()
    };
    if let Ok(Some(report)) = &mut facts.gateways {
        let report = &mut report.value;
        report.gateways.retain(|it| it.kubernetes_gateway.is_some() || !omit(&it.name));
        report.problems.retain(|it| it.gateways.is_empty() || !it.gateways.iter().all(&mut omit));
    }
    if let Ok(Some(targets)) = &mut facts.empty_targets {
        targets.value.retain(|it| !(it.datacenter.is_empty() && omit(&it.service)));
    }
    let names = one_line(&Vec::from_iter(omitted).join(", "));
    let text =
        format!("not checked, because they are registered only in other datacenters: {names}");
    (!names.is_empty()).then(|| Finding::ok("elsewhere", text))
}
