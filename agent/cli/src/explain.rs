//! `lictor explain`: checks step by step whether one service can reach another in the mesh.
//!
//! The servers evaluate the same compiled routes and intentions that sidecars receive.
//! Certificates are fetched from the sidecars themselves, and live traffic from the leader.

mod authorization;
mod catalog;
mod connection;
mod evidence;
mod facts;
mod gateway;
mod judge;
mod naming;
mod pods;
mod replication;
mod routing;
mod rows;
mod service_backend;
mod traffic;

use std::{collections::BTreeMap, process::ExitCode, sync::Arc};

use http::StatusCode;
use lictor_api::{
    client::{Client, Config, escape},
    contract::POD_ADMIN_PORT,
    types::{
        connect::CaRoot,
        explain::{EXPLAIN_PATH, RouteExplanation},
        health::CheckServiceNode,
    },
};
use tokio::task::JoinSet;

use super::{
    Subcommand,
    api_flags::ApiFlags,
    diagnosis::{
        FetchError, Fetched, Finding, Verdict, check_is_agent, check_status, decode, fetch,
        format_help,
        mtls::MtlsModeSettings,
        now,
        owners::NameOwners,
        probe::{self, SidecarProbe, is_local, is_loopback},
        reach,
        replication::fetch_report,
        send,
        traffic::no_leader,
        unapplied_entries,
    },
    intention::request_flags::RequestFlags,
};
use facts::{CatalogEntries, ExplainFacts, SidecarFailures, address, host, is_healthy};

/// Maximum number of sidecars to probe, per service.
const MAX_PROBED_SIDECARS: usize = 8;

#[derive(Debug, clap::Args)]
pub struct ExplainCommand {
    /// Admin address (host:port) of a sidecar to query for recent failures; repeatable [default:
    /// 127.0.0.1:19000, if a sidecar listens there]
    #[arg(long)]
    sidecar: Vec<String>,
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
    /// Source service or gateway
    source: String,
    /// Destination service
    destination: String,
    #[command(flatten)]
    request: RequestFlags,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for ExplainCommand {
    const PATH: &'static str = "explain";
    const ABOUT: &'static str = "Explain whether one service can reach another in the mesh";
    const DETAILS: &'static str = concat!(
        "\
Examples:
  lictor explain web db
  lictor explain web api -path /admin -method POST
      Shows the route, the targets, the timeouts and the deciding permission of one HTTP request.
  lictor explain edge api -path /v2/orders -header 'host: shop.example.com'
      Starts at the listeners and routes of the gateway edge. Without a host, it tries those of api.
  lictor explain edge legacy.shop.svc
      Checks the routes of a Kubernetes gateway to the Service shop/legacy, which has no sidecars.
  lictor explain -sidecar 127.0.0.1:19000 web db
      Also shows recent failures of a sidecar started with -admin-bind 127.0.0.1:19000.
  lictor explain web.prod db
      Checks db.prod. A short destination is in the qualified namespace of the source.
  lictor explain web.staging db.svc.prod.ns
      Checks another namespace. db.prod and prod/db work too. default/db is db without a namespace.
  lictor explain '*.staging' db.prod
      Checks only the intentions, because the source is a wildcard.

The traffic step shows the calls that the sidecars have counted. With a request, it shows only the
calls of that request's route.

Exit codes: 0 if the destination is reachable, 1 if it is not, 2 if the result is unknown. The code
is also 1 if at least 1% of the calls to a target fail, a route is shadowed, or an intention denies
a failover target. A source pod without a transparent proxy causes a warning, because the catalog
does not show its upstreams. Warnings do not change the exit code.",
        format_help!()
    );

    // Exit code 1 is reserved for the result "not reachable".
    const ERROR_CODE: u8 = 2;

    async fn run(self) -> anyhow::Result<ExitCode> {
        let request = self.request.query_parameters()?;
        let config = self.api.config()?;
        let client = Client::new(config.clone())?;
        let report = match Box::pin(self.gather_facts(&client, &request)).await {
            Ok(facts) => {
                let findings = judge::evaluate_facts(&facts);
                judge::build_explain_report(findings, &facts.source.name, &facts.destination.name)
            }
            Err(reason) => {
                let finding =
                    Box::pin(reach::diagnose_unreachable_agent(&client, &config, &reason)).await;
                // Report an unreachable agent as "unknown" instead of "broken", because mesh
                // traffic keeps flowing while an agent is down.
                let findings = vec![Finding { verdict: Verdict::Unknown, ..finding }];
                judge::build_explain_report(findings, &self.source, &self.destination)
            }
        };
        report.print(&self.format)
    }
}

impl ExplainCommand {
    /// Collects the data for the diagnosis. Queries the agent's endpoints concurrently, then probes
    /// the sidecars and reads the traffic. `request` holds the parameters that describe an HTTP
    /// request.
    ///
    /// # Errors
    /// Returns the reason if the agent does not respond.
    async fn gather_facts(
        &self,
        client: &Client,
        request: &[(&'static str, String)],
    ) -> Result<ExplainFacts, String> {
        // Most names resolve without the claims. Waiting for the claims first would double the
        // timeout while the servers are down.
        let assumed = self.catalog_names(&NameOwners::default());
        let (owners, facts) = tokio::join!(
            Box::pin(NameOwners::fetch(client)),
            Box::pin(self.query_agent(client, &assumed, request)),
        );
        let mut facts = facts?;
        let resolved = self.catalog_names(&owners);
        if resolved != assumed {
            facts = Box::pin(self.query_agent(client, &resolved, request)).await?;
        }
        facts.owners = owners;
        facts.shown = probe_sidecars(&facts, is_local(client.base())).await;
        if facts.leader.as_ref().is_ok_and(|leader| !leader.is_empty()) {
            let (report, ()) = tokio::join!(
                Box::pin(fetch_report(client)),
                Box::pin(evidence::gather(client, &mut facts)),
            );
            facts.replication = report.ok().flatten();
        }
        Ok(facts)
    }

    /// Returns the catalog names of the source and the destination.
    fn catalog_names(&self, owners: &NameOwners) -> (String, String) {
        let source = owners.resolve(&self.source);
        let destination = owners.resolve_upstream(&self.destination, &source);
        (source, destination)
    }

    /// Fetches the facts for two catalog names, except the claims, the probes and the traffic.
    async fn query_agent(
        &self,
        client: &Client,
        (source, destination): &(String, String),
        request: &[(&'static str, String)],
    ) -> Result<ExplainFacts, String> {
        let pair = [("source", source.as_str()), ("destination", destination.as_str())];
        let by = [("by", "destination"), ("name", destination.as_str())];
        let mut traffic = pair.to_vec();
        traffic.extend(request.iter().map(|(name, value)| (*name, value.as_str())));
        let config = async {
            tokio::join!(
                unapplied_entries(client),
                MtlsModeSettings::fetch(client),
                fetch_routing(client, &traffic),
            )
        };
        let (ready, leader, names, from, to, allowed, intentions, roots, config, failures) = tokio::join!(
            send(client, "/v1/agent/ready", &[]),
            fetch(client, "/v1/status/leader", &[], ""),
            fetch(client, "/v1/catalog/services", &[], "'service:read'"),
            catalog_entries(client, source),
            catalog_entries(client, destination),
            fetch(client, "/v1/connect/intentions/check", &pair, ""),
            fetch(client, "/v1/connect/intentions/match", &by, ""),
            fetch(client, "/v1/connect/ca/roots", &[], ""),
            Box::pin(config),
            Box::pin(self.failures()),
        );
        check_is_agent(&ready)?;
        let (unapplied, mtls, routing) = config;
        Ok(ExplainFacts {
            leader,
            names,
            source: from,
            destination: to,
            destination_argument: self.destination.clone(),
            owners: NameOwners::default(),
            allowed,
            intentions,
            routing,
            has_request: !request.is_empty(),
            roots,
            unapplied,
            mtls,
            replication: None,
            shown: BTreeMap::new(),
            failures,
            are_sidecars_given: !self.sidecar.is_empty(),
            traffic: no_leader(),
            earlier_rows: None,
            reported: Vec::new(),
            now: now(),
        })
    }

    /// Fetches recent connection failures from the sidecars given by `-sidecar`. Without that flag,
    /// this tries the default admin address and ignores any error.
    async fn failures(&self) -> Vec<SidecarFailures> {
        let is_given = !self.sidecar.is_empty();
        let usual = [format!("127.0.0.1:{POD_ADMIN_PORT}")];
        let addresses = if is_given { &self.sidecar[..] } else { &usual };
        let mut requests = JoinSet::new();
        for address in addresses {
            let config = Config { address: address.clone(), ..Config::default() };
            requests.spawn(async move {
                let address = config.address.clone();
                match Client::new(config) {
                    Ok(client) => (address, fetch(&client, "/failures", &[], "").await),
                    Err(error) => (address, Err(FetchError::Rejected(error.to_string()))),
                }
            });
        }
        let mut failures: Vec<SidecarFailures> = requests.join_all().await;
        failures.retain(|(_, response)| is_given || response.is_ok());
        failures
    }
}

/// Fetches the explanation of the routes. Returns `None` if the agent does not have the endpoint.
async fn fetch_routing(
    client: &Client,
    query: &[(&str, &str)],
) -> Fetched<Option<RouteExplanation>> {
    let response = send(client, EXPLAIN_PATH, query).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    decode(check_status(response, "")).map(Some)
}

/// Fetches the instances and mesh endpoints of a service.
async fn catalog_entries(client: &Client, name: &str) -> CatalogEntries {
    /// The ACL permissions that the token needs to read a service's health entries.
    const REQUIRED_PERMISSIONS: &str = "'service:read' and 'node:read'";
    let path = |kind: &str| format!("/v1/health/{kind}/{}", escape(name));
    let (service, connect) = (path("service"), path("connect"));
    // Ask the agent to merge in the config entries, because they can change proxy settings such as
    // the mode.
    let merged = [("merge-central-config", "")];
    let (instances, endpoints) = tokio::join!(
        fetch(client, &service, &[], REQUIRED_PERMISSIONS),
        fetch(client, &connect, &merged, REQUIRED_PERMISSIONS)
    );
    CatalogEntries { name: name.to_owned(), instances, endpoints }
}

/// Probes the source's sidecars and the destination's healthy sidecars, and returns the results by
/// address. Loopback addresses refer to the agent's machine, so they are probed only if the agent
/// is local.
async fn probe_sidecars(
    facts: &ExplainFacts,
    is_agent_local: bool,
) -> BTreeMap<String, SidecarProbe> {
    let Ok(roots) = &facts.roots else { return BTreeMap::new() };
    let roots: Arc<[CaRoot]> = roots.roots.clone().into();
    let is_reached = |row: &&CheckServiceNode| is_agent_local || !is_loopback(host(row));
    let callers = facts.source.endpoints.iter().flatten().filter(is_reached);
    let callers = callers.filter(|row| row.service.port != 0).take(MAX_PROBED_SIDECARS);
    let endpoints = facts.destination.endpoints.iter().flatten().filter(is_reached);
    let endpoints = endpoints.filter(|row| is_healthy(row)).take(MAX_PROBED_SIDECARS);
    let mut probes = JoinSet::new();
    for endpoint in callers.chain(endpoints) {
        let (address, host) = (address(endpoint), host(endpoint).to_owned());
        let (port, roots) = (endpoint.service.port, Arc::clone(&roots));
        probes.spawn(async move {
            (address, probe::probe_sidecar_certificate(&host, port, &roots).await)
        });
    }
    BTreeMap::from_iter(probes.join_all().await)
}
