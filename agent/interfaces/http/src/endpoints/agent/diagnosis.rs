//! `GET /v1/agent/self?diagnosis`: local diagnostics for `lictor doctor`.
//!
//! This is a lictor extension. Without the parameter, the response matches Consul's.

use std::{collections::BTreeMap, path::Path};

use lictor_api::types::security::Rule;
use lictor_membership::Pool;
use lictor_node::{
    Agent,
    security_warnings::{SecurityWarning, security_warnings},
};
use lictor_server::ca::CaError;
use serde_json::{Value, json};

use crate::endpoints::HttpError;

/// The longest time before its expiry at which a certificate counts as overdue.
const WARNING_SECONDS: i64 = 30 * 86_400;

/// Collects the diagnostics:
///
/// - `OpenDoors`: security warnings about the configuration.
/// - `RejectedTicket`: the cause of the latest rejection of a proxy's ticket.
/// - `Disk`: free and total space of the data directory's file system.
/// - `Certificates`: expiration of the loaded certificate files.
/// - `Authority`: the error that prevents this server from signing sidecar certificates.
/// - `LacksIntermediate`: whether that error is a missing or expired intermediate CA.
/// - `Vault`: the error from this server's last contact with Vault, if Vault is the CA provider.
/// - `Joining`: the join error of each gossip pool in which the agent is alone.
/// - `JoinCauses`: the code for each of these errors.
/// - `Namesakes`: servers of other clusters that use the same datacenter name.
/// - `Refusal`: the error with which the servers reject this agent's registrations.
/// - `Operator`: the operator's ServiceAccount, if the servers run in Kubernetes.
pub(super) async fn collect_diagnostics(agent: &Agent) -> Result<Value, HttpError> {
    let config = agent.config.load_full();
    let is_encrypted = agent.pools.all().all(Pool::is_encrypted);
    // Report the Kubernetes operator only if the servers run in Kubernetes. Servers outside the
    // Kubernetes cluster cannot reach the operator's webhook and do not use cluster DNS.
    let cluster = config.kubernetes.as_ref().filter(|cluster| cluster.servers_run_in_cluster());
    let operator = cluster.map(|cluster| cluster.operator_service_account.clone());
    let omitted = agent.tls.omitted_names(&config).into_iter().map(|name| SecurityWarning {
        name: "auto_encrypt",
        open: format!("this agent's certificate lacks the name {name:?} (rule auto-encrypt-names)"),
        close: format!("{}; it must also start with the node's name", Rule::AutoEncryptNames.fix()),
    });
    let doors = security_warnings(&config, is_encrypted).into_iter().chain(omitted);
    let doors: Vec<Value> = doors
        .map(|door| json!({ "Name": door.name, "Open": door.open, "Close": door.close }))
        .collect();
    // Disk access may block.
    let disk = tokio::task::spawn_blocking(move || config.data_dir.as_deref().and_then(disk));
    let (disk, certificates) =
        (disk.await.map_err(|_| HttpError::Panicked)?, agent.tls.expiry_times());
    let joining = agent.pools.all().filter_map(|pool| {
        let (name, (problem, cause)) = (pool.profile().name(), pool.join_problem()?);
        Some(((name, problem), (name, cause)))
    });
    let (joining, join_causes): (BTreeMap<_, _>, BTreeMap<_, _>) = joining.unzip();
    let signing_error = agent.authority().and_then(|it| it.signing_error());
    let namesakes = agent.pools.namesakes();
    let now = jiff::Timestamp::now().as_second();
    let overdue = agent.tls.issued_expiry().filter(|it| it.is_overdue(now, WARNING_SECONDS));
    let mut external = BTreeMap::new();
    if let Some(authority) = agent.authority() {
        authority.read_external_expiries(agent.config.load_full()).await;
        let expiries = authority.external_expiries();
        let overdue = expiries.iter().filter(|(_, it)| it.is_overdue(now, WARNING_SECONDS));
        external.extend(overdue.map(|(name, it)| (name.clone(), it.end())));
    }
    Ok(json!({
        "OverdueExternalCertificates": external,
        "OpenDoors": doors,
        "Disk": disk,
        "Certificates": certificates,
        "OverdueCertificate": overdue.map(|it| it.end()),
        "Authority": signing_error.as_ref().map(ToString::to_string),
        "LacksIntermediate": matches!(signing_error, Some(CaError::NoIntermediate)),
        "Vault": agent.authority().and_then(|it| it.vault_error()),
        "Joining": joining,
        "JoinCauses": join_causes,
        "Namesakes": namesakes.iter().map(|server| &server.name).collect::<Vec<_>>(),
        "Refusal": agent.local.refusal(),
        "RejectedTicket": agent.tickets.recent_rejection(),
        "Operator": operator,
    }))
}

/// Returns the free and total space of the file system that contains `path`, or `None` on error.
fn disk(path: &Path) -> Option<Value> {
    let stat = rustix::fs::statvfs(path).ok()?;
    Some(json!({
        "FreeBytes": stat.f_bavail * stat.f_frsize,
        "TotalBytes": stat.f_blocks * stat.f_frsize,
    }))
}
