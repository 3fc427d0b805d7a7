//! Finds the gateways whose entries are only replicated to this datacenter.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use lictor_api::{
    client::Client,
    types::gateway::{GATEWAYS_PATH, GatewayReport, GatewaySummary},
};

use super::facts::DoctorFacts;
use crate::diagnosis::traffic::{fetch_evidence, visible};

/// Removes the gateways that have no instance here, and a healthy one in another datacenter.
pub(super) async fn omit(client: &Client, facts: &mut DoctorFacts) {
    let DoctorFacts { gateways: Ok(Some(own)), critical_checks, federation, .. } = facts else {
        return;
    };
    let is_absent = |gateway: &GatewaySummary| {
        gateway.healthy_instances == Some(0)
            && gateway.kubernetes_gateway.is_none()
            && !critical_checks.iter().any(|it| it.service_name.eq_ignore_ascii_case(&gateway.name))
    };
    if !own.value.gateways.iter().any(is_absent) {
        return;
    }
    let fetch =
        async |name| fetch_evidence::<GatewayReport>(client, GATEWAYS_PATH, &[("dc", name)]).await;
    let reports = join_all(federation.sharing_datacenters().into_iter().map(fetch)).await;
    let remote = reports.iter().filter_map(visible).flat_map(|report| &report.gateways);
    let running =
        BTreeSet::from_iter(remote.filter(|it| it.healthy_instances > Some(0)).map(|it| &it.name));
    own.value.gateways.retain(|gateway| !(is_absent(gateway) && running.contains(&gateway.name)));
}
