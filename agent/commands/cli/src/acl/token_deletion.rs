//! `lictor acl token delete`, which also names the affected proxies.

use std::time::Duration;

use futures_util::future::join_all;
use lictor_api::{
    client::{Client, Config, escape},
    types::revocation::{TOKEN_PROXIES_PATH, TokenProxies, TokenProxy},
};
use tokio::time::timeout;

use crate::output;

/// An unreachable datacenter must not delay the deletion of a leaked token for long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(config: Config, accessor: &str, is_dry_run: bool) -> anyhow::Result<()> {
    let (client, path) =
        (Client::new(config.clone())?, format!("/v1/acl/token/{}", escape(accessor)));
    let reports = find_proxies(&client, &config, accessor).await;
    let proxies = Vec::from_iter(reports.iter().flat_map(|(datacenter, report)| {
        report.iter().flat_map(|it| &it.proxies).map(move |it| describe(it, datacenter))
    }));
    let known = || reports.iter().filter_map(|it| it.1.as_ref());
    let has_certificates = known().any(|report| report.has_certificates);
    let incomplete = reports
        .iter()
        .filter(|it| it.1.as_ref().is_none_or(|it| !it.unanswered_servers.is_empty()));
    let incomplete = Vec::from_iter(incomplete.map(|it| it.0.as_str())).join(", ");
    if is_dry_run {
        let token = client.get(&path, &[]).await?;
        // A report proves `acl:read`, so this refusal is about the selected token.
        let is_unknown = known().next().is_some() && matches!(token.status.as_u16(), 403 | 404);
        anyhow::ensure!(!is_unknown, "no token has the accessor ID {accessor:?}");
        token.success()?;
        proxies
            .iter()
            .for_each(|it| output::print_escaped_line(format!("The token is in use by {it}.")));
        anyhow::ensure!(!reports.is_empty(), "the datacenters cannot be listed; run lictor doctor");
        anyhow::ensure!(
            incomplete.is_empty(),
            "a server in {incomplete} has not listed its proxies; check that it runs, and has this version"
        );
        if proxies.is_empty() {
            output::print_line("No connected proxy uses the token.");
        }
        if has_certificates {
            output::print_line(
                "The deletion would revoke its mesh certificates, and close their open connections.",
            );
        }
        return Ok(());
    }
    client.delete(&path, &[]).await?;
    output::print_line(format!("Token {accessor:?} deleted successfully"));
    proxies.iter().for_each(|it| {
        output::print_error_line(format!("Warning: {it} used this token; give it a new one"))
    });
    if has_certificates {
        if !incomplete.is_empty() {
            output::print_error_line(format!(
                "Warning: the proxies in {incomplete} are not all known"
            ));
        }
        output::print_error_line("The token's mesh certificates are revoked.");
    }
    Ok(())
}

async fn find_proxies(
    client: &Client,
    config: &Config,
    accessor: &str,
) -> Vec<(String, Option<TokenProxies>)> {
    let datacenters =
        timeout(LOOKUP_TIMEOUT, client.get_json::<Vec<String>>("/v1/catalog/datacenters", &[]))
            .await;
    let (datacenters, path) = (
        datacenters.ok().and_then(Result::ok).unwrap_or_default(),
        format!("{TOKEN_PROXIES_PATH}{}", escape(accessor)),
    );
    let reports = join_all(datacenters.iter().map(async |datacenter| {
        let client =
            Client::new(Config { datacenter: Some(datacenter.clone()), ..config.clone() }).ok()?;
        timeout(LOOKUP_TIMEOUT, client.get_json(&path, &[])).await.ok()?.ok()
    }))
    .await;
    datacenters.into_iter().zip(reports).collect()
}

fn describe(TokenProxy { service, node, proxy_id }: &TokenProxy, datacenter: &str) -> String {
    match proxy_id.is_empty() {
        true => format!("an unregistered proxy of {service} in {datacenter}"),
        false => format!("the proxy {proxy_id} of {service} on {node} in {datacenter}"),
    }
}
