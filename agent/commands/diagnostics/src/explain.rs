//! `lictor explain`: checks step by step whether one service can reach another in the mesh.
//!
//! The servers evaluate the same compiled routes and intentions that sidecars receive.
//! Certificates are fetched from the sidecars themselves, and live traffic from the leader.

mod attached_routes;
mod authorization;
mod catalog;
mod connection;
mod envoy;
mod envoy_facts;
mod envoys;
mod evidence;
mod facts;
mod failover;
mod gateway;
mod hop_facts;
mod hops;
mod judge;
mod naming;
mod peers;
mod pods;
mod proxies;
mod rebuild;
mod remote;
mod remote_facts;
mod replication;
mod requests;
mod routing;
mod rows;
mod service_backend;
mod traffic;
mod upstream;

use std::{collections::BTreeMap, mem, process::ExitCode, sync::Arc};

use lictor_api::{
    client::{Client, Config},
    contract::POD_ADMIN_PORT,
    peer_name,
    types::{connect::CaRoot, health::CheckServiceNode},
    upstream::{PREPARED_QUERY, is_other_datacenter},
};
use tokio::task::JoinSet;

use super::{
    Subcommand,
    api_flags::ApiFlags,
    diagnosis::{
        FetchError, Finding, RESPONSE_TIMEOUT, Verdict, check_is_agent, fetch,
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
use facts::{
    CatalogEntries, ExplainFacts, SidecarFailures, UpstreamChoice, address, host, is_healthy,
};
use requests::{catalog_entries, fetch_routing};

/// Maximum number of sidecars to probe, per service.
const MAX_PROBED_SIDECARS: usize = 8;

#[derive(Debug, clap::Args)]
pub(crate) struct ExplainCommand {
    /// Admin address (host:port) of a sidecar to query for recent failures; repeatable [default:
    /// 127.0.0.1:19000, if a sidecar listens there]
    #[arg(long)]
    sidecar: Vec<String>,
    /// Datacenter that the source's upstream names [default: that of the registered upstream]
    #[arg(long)]
    upstream_datacenter: Option<String>,
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
    /// Source service or gateway, or peer:PEER/SERVICE
    source: String,
    /// Destination service, peer:PEER/SERVICE, or prepared_query:NAME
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
  lictor explain web.shop api.shop -header 'host: api:8080'
      Follows the HTTPRoutes of port 8080 of the Service api, if web is a transparent pod.
  lictor explain -sidecar 127.0.0.1:19000 web db
      Also shows recent failures of a sidecar started with -admin-bind 127.0.0.1:19000.
  lictor explain -upstream-datacenter dc2 web db
      Checks an upstream to db in dc2 that the catalog does not show, such as that of a pod.
  lictor explain web peer:east/db
      Checks an upstream to the peer east. With peer:east/web db, it checks that peer's calls.
  lictor explain web prepared_query:nearest-db
      Checks the instances and the failover of a prepared query.
  lictor explain web.prod db
      Checks db.prod. A short destination is in the qualified namespace of the source.
  lictor explain web.staging db.svc.prod.ns
      Checks another namespace. db.prod and prod/db work too. default/db is db without a namespace.
  lictor explain '*.staging' db.prod
      Checks only the intentions, because the source is a wildcard.

The traffic step shows the calls that the sidecars have counted. With a request, it shows only the
calls of that request's route.

A target in another datacenter is checked there, so the token must be valid there too. Its
sidecars are not probed.

The gateway step shows the mesh gateways and terminating gateways before a target, and their recent
failures. It cannot see a mesh gateway mode in a sidecar's flags or a pod's upstream annotation.

Exit codes: 0 if the destination is reachable, 1 if it is not, 2 if the result is unknown. The code
is also 1 if at least 1% of the calls to a target fail, a route is shadowed, or an intention denies
a failover target. A source pod without a transparent proxy causes a warning, because the catalog
does not show its upstreams. Warnings do not change the exit code.",
        format_help!()
    );

    // Exit code 1 is reserved for the result "not reachable".
    const ERROR_CODE: u8 = 2;

    async fn run(mut self) -> anyhow::Result<ExitCode> {
        for name in [&mut self.source, &mut self.destination] {
            *name = crate::diagnosis::traffic::parse_label(name).into_owned();
        }
        let request = self.request.query_parameters()?;
        let config = self.api.config()?;
        let client = Client::new(config.clone())?;
        let report = match Box::pin(self.gather_facts(&client, &config, &request)).await {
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
    /// Collects the data for the diagnosis. Queries the agent's endpoints concurrently. Then
    /// follows the targets to other datacenters, probes the sidecars and reads the traffic.
    /// `request` holds the parameters that describe an HTTP request.
    ///
    /// # Errors
    /// Returns the reason if the agent does not respond.
    async fn gather_facts(
        &self,
        client: &Client,
        config: &Config,
        request: &[(&'static str, String)],
    ) -> Result<ExplainFacts, String> {
        // Most names resolve without the claims. Waiting for the claims first would double the
        // timeout while the servers are down.
        let assumed = self.catalog_names(&NameOwners::default());
        let (owners, is_elsewhere, facts) = tokio::join!(
            Box::pin(NameOwners::fetch(client)),
            Box::pin(selects_other_datacenter(config)),
            Box::pin(self.query_agent(client, &assumed, request)),
        );
        let mut facts = facts?;
        let resolved = self.catalog_names(&owners);
        if resolved != assumed {
            facts = Box::pin(self.query_agent(client, &resolved, request)).await?;
        }
        facts.owners = owners;
        let has_leader = facts.leader.as_ref().is_ok_and(|leader| !leader.is_empty());
        // With `-stale`, the servers also respond without a leader.
        if has_leader || facts.routing.is_ok() {
            Box::pin(self.follow_upstream(client, &mut facts, request)).await?;
            Box::pin(remote_facts::gather(config, &mut facts)).await;
        }
        // The addresses of another datacenter may belong to unrelated hosts on this network.
        if !is_elsewhere {
            facts.shown = probe_sidecars(&facts, is_local(client.base())).await;
        }
        if has_leader {
            Box::pin(hop_facts::gather(config, &mut facts)).await;
            Box::pin(envoy_facts::gather(client, &mut facts)).await;
            let (report, rebuild_wait, ()) = tokio::join!(
                Box::pin(fetch_report(client)),
                Box::pin(rebuild::fetch_rebuild_wait(client)),
                Box::pin(evidence::gather(client, &mut facts)),
            );
            facts.replication = report.ok().flatten();
            facts.rebuild_wait = rebuild_wait;
        }
        Ok(facts)
    }

    /// Replaces the routes in `facts`, if the upstream names a datacenter or a prepared query.
    async fn follow_upstream(
        &self,
        client: &Client,
        facts: &mut ExplainFacts,
        request: &[(&'static str, String)],
    ) -> Result<(), String> {
        let given = UpstreamChoice {
            datacenter: self.upstream_datacenter.clone().unwrap_or_default(),
            peer: peer_name::split(&self.destination).0.to_owned(),
            query: self.destination.strip_prefix(PREPARED_QUERY).map(str::to_owned),
        };
        let Some((choice, routing)) = upstream::explain(client, facts, given, request).await else {
            return Ok(());
        };
        let service = upstream::queried_service(&choice, &routing);
        if let Some(service) = service.filter(|service| !facts.is_destination(service)) {
            let names = (facts.source.name.clone(), service.to_owned());
            let of_service = Box::pin(self.query_agent(client, &names, request)).await?;
            *facts = ExplainFacts { owners: mem::take(&mut facts.owners), ..of_service };
        }
        if !choice.peer.is_empty() {
            // A local service with the same name is unrelated.
            facts.destination =
                CatalogEntries::new(&facts.destination.name, Ok(Vec::new()), Ok(Vec::new()));
        }
        (facts.upstream, facts.routing) = (choice, routing.map(Some));
        Ok(())
    }

    /// Returns the catalog names of the source and the destination.
    fn catalog_names(&self, owners: &NameOwners) -> (String, String) {
        let source = owners.resolve(&self.source);
        let destination = match self.destination.strip_prefix(PREPARED_QUERY) {
            // The name stands for the query's service until the servers have resolved it.
            Some(query) => query.to_owned(),
            None => match peer_name::split(&self.destination) {
                ("", name) => owners.resolve_upstream(name, &source),
                (_, name) => name.to_owned(),
            },
        };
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
            catalog_entries(RESPONSE_TIMEOUT, client, source),
            catalog_entries(RESPONSE_TIMEOUT, client, destination),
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
            upstream: UpstreamChoice::default(),
            routing,
            remote: Vec::new(),
            hops: Vec::new(),
            has_request: !request.is_empty(),
            roots,
            unapplied,
            mtls,
            replication: None,
            rebuild_wait: None,
            shown: BTreeMap::new(),
            failures,
            are_sidecars_given: !self.sidecar.is_empty(),
            traffic: no_leader(),
            earlier_rows: None,
            reported: Vec::new(),
            other_envoy_problems: Vec::new(),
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

/// Returns whether `-datacenter` names a datacenter other than the agent's. Also returns true if
/// the flag is set and the agent does not name its datacenter.
async fn selects_other_datacenter(config: &Config) -> bool {
    let Some(selected) = &config.datacenter else { return false };
    let Ok(client) = Client::new(Config { datacenter: None, ..config.clone() }) else {
        return true;
    };
    let names = fetch::<Vec<String>>(&client, "/v1/catalog/datacenters", &[], "").await;
    // The agent's own datacenter comes first.
    names.unwrap_or_default().first().is_none_or(|own| is_other_datacenter(selected, own))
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
