//! The time from a root rotation until every sidecar has a certificate from the new root.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use lictor_api::{client::Client, types::connect::CaRootList};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};

use crate::{cluster::Cluster, fleet::Fleet, row};

const CONFIGURATION_PATH: &str = "/v1/connect/ca/configuration";
const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) async fn run(cluster: &Cluster, fleet: &Fleet) -> anyhow::Result<()> {
    let leader = cluster.leader().await?;
    let client = &leader.server.client;
    let mut configuration = client.get(CONFIGURATION_PATH, &[]).await?.success()?.document()?;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    configuration["Config"]["PrivateKey"] = key.serialize_pem().into();

    let started = Instant::now();
    client.put_json(CONFIGURATION_PATH, &[], &configuration).await?;
    let key_id = active_key_id(client).await?;
    let label = "Root rotation: until all have a new certificate";
    if fleet.wait_for_all(TIMEOUT, |status| status.leaf.is_some()).await {
        row::print_seconds(label, last_issue(fleet, &key_id)?.duration_since(started));
    } else {
        let renewed = fleet.count(|status| status.leaf.is_some());
        row::print_timeout(label, TIMEOUT, renewed, fleet.plan.sidecars.len());
        row::print("Root rotation: last error of a sidecar", fleet.last_error());
    }
    let rate_limited = fleet.sum(|status| status.rate_limited_signs);
    row::print("Root rotation: Sign calls rejected by a rate limit", rate_limited);
    row::print("Root rotation: other failed Sign calls", fleet.sum(|status| status.failed_signs));
    row::print("Root rotation: elections", cluster.elections_since(&leader).await?);
    Ok(())
}

async fn active_key_id(client: &Client) -> anyhow::Result<Vec<u8>> {
    let list: CaRootList = client.get_json("/v1/connect/ca/roots", &[]).await?;
    ensure!(list.roots.len() > 1, "the servers created no new root");
    let active = list.roots.iter().find(|root| root.active).context("no root is active")?;
    let bytes = active.signing_key_id.split(':').map(|hex| u8::from_str_radix(hex, 16));
    Ok(bytes.collect::<Result<Vec<u8>, _>>()?)
}

/// Returns the arrival of the last certificate. Fails unless each one contains `key_id`, as its
/// authority key identifier.
fn last_issue(fleet: &Fleet, key_id: &[u8]) -> anyhow::Result<Instant> {
    let statuses = fleet.statuses();
    let mut last = None;
    for (der, at) in statuses.iter().filter_map(|status| status.leaf.as_ref()) {
        let is_new = der.windows(key_id.len()).any(|bytes| bytes == key_id);
        ensure!(is_new, "a sidecar got a certificate from the old root");
        last = last.max(Some(*at));
    }
    last.context("no sidecar got a certificate")
}
