//! Publishes an Event on each route whose backend denies the gateway. The Gateway API has no
//! status for this, and clients see only status 403.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::types::{
    config_entry::SERVICE_INTENTIONS, gateway::GatewayReport, gateway_api::ObjectName,
};
use lictor_gateway_api::BackendUse;
use lictor_injection::intentions::IntentionTable;
use lictor_operator_base::claims::Naming;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::Published;
use crate::{
    context::Context,
    controllers::routes::RouteControllerHandle,
    servers::{Entry, Servers},
};

/// The pause after each check, for which the servers compile all gateways.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The additional pause while no route changes. Changes of intentions start no check.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Kubernetes deletes an Event after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_secs(45 * 60);
/// The remaining Events follow in later checks.
const MAX_EVENTS_PER_CHECK: usize = 50;

/// The lowercase names of the mesh services that each Service leads to.
type MeshServices<'a> = BTreeMap<&'a ObjectName, BTreeSet<String>>;

pub(super) async fn run<S: Servers>(
    context: Arc<Context<S>>,
    routes: Arc<RouteControllerHandle>,
    mut published: watch::Receiver<Published>,
) {
    // By the route's UID and the Event's text.
    let mut reported = BTreeMap::<(Option<String>, String), Instant>::new();
    loop {
        let outputs = published.borrow_and_update().clone();
        let uses = outputs.as_ref().map_or(&[][..], |it| &it.backend_uses);
        if let Some(denials) = find_denials(&context, &routes, uses).await {
            let (mut current, mut events) = (BTreeMap::new(), 0);
            for (route, note) in denials {
                let key = (route.uid.clone(), note);
                match reported.get(&key).filter(|at| at.elapsed() < REPEAT_INTERVAL) {
                    Some(&at) => drop(current.insert(key, at)),
                    None if events < MAX_EVENTS_PER_CHECK => {
                        events += 1;
                        context.warn(route, "IntentionDenied", "Route", &key.1).await;
                        current.insert(key, Instant::now());
                    }
                    None => {}
                }
            }
            reported = current;
        }
        drop(outputs);
        sleep(MIN_CHECK_INTERVAL).await;
        drop(timeout(IDLE_CHECK_INTERVAL, published.changed()).await);
    }
}

/// Returns each denied route with the advice for it, or `None` if the intentions are unknown.
async fn find_denials<'a, S: Servers>(
    context: &Context<S>,
    routes: &RouteControllerHandle,
    uses: &'a [BackendUse],
) -> Option<Vec<(&'a ObjectReference, String)>> {
    if uses.iter().all(|it| it.gateways.is_empty()) {
        return Some(Vec::new());
    }
    let mut mesh_services = MeshServices::new();
    for service in uses.iter().filter(|it| !it.gateways.is_empty()).flat_map(|it| &it.services) {
        let find = || routes.mesh_services_of(&(service.namespace.clone(), service.name.clone()));
        mesh_services.entry(service).or_insert_with(find);
    }
    let owners = context.owners.borrow().clone()?;
    // The other controllers already report unreachable servers.
    let report = context.servers.gateway_report().await.ok()?;
    let inject = &context.config.inject;
    let name_of = |object: &ObjectName| {
        let naming = Naming::configured(inject).in_namespace(&owners, &object.namespace);
        naming.service(&object.name, &object.namespace)
    };
    let suspects = find_suspects(uses, &mesh_services, &report, name_of);
    if suspects.is_empty() {
        return Some(Vec::new());
    }
    let entries = context.servers.entries(SERVICE_INTENTIONS).await.ok()?;
    let table = IntentionTable::new(entries.iter().filter_map(Entry::intentions), owners);
    let explain = |(route, source, destination): (_, String, String)| {
        Some((route, table.explain_denial(&source, &destination, inject)?))
    };
    Some(suspects.into_iter().filter_map(explain).collect())
}

/// Returns each route with a gateway's service name and a destination that may deny it.
///
/// The servers' report follows discovery chains, but lists only one mesh service of a Service.
fn find_suspects<'a>(
    uses: &'a [BackendUse],
    mesh_services: &MeshServices<'_>,
    report: &GatewayReport,
    name_of: impl Fn(&ObjectName) -> String,
) -> Vec<(&'a ObjectReference, String, String)> {
    let mut denied_targets = BTreeMap::new();
    for gateway in &report.gateways {
        for backend in &gateway.backends {
            denied_targets.insert((&gateway.name, &backend.service), &backend.denied_target);
        }
    }
    let mut suspects = Vec::new();
    for BackendUse { route, gateways, services, .. } in uses {
        for source in gateways.iter().map(&name_of) {
            let mut destinations = BTreeSet::new();
            for service in services {
                let target = |name: &String| denied_targets.get(&(&source, name)).copied().cloned();
                let of_pods = mesh_services.get(service).filter(|names| !names.is_empty());
                match of_pods {
                    Some(names) => destinations
                        .extend(names.iter().map(|it| target(it).unwrap_or_else(|| it.clone()))),
                    None => destinations.extend(target(&name_of(service))),
                }
            }
            destinations.remove("");
            suspects.extend(destinations.into_iter().map(|it| (route, source.clone(), it)));
        }
    }
    suspects
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn suspects_are_the_reported_targets_and_the_unreported_services() {
        let object =
            |name: &str| ObjectName { namespace: "shop".to_owned(), name: name.to_owned() };
        let services = Vec::from(["allowed", "plain", "shared", "virtual"].map(object));
        let names = |names: &[&str]| names.iter().map(|it| (*it).to_owned()).collect();
        let mesh_services =
            [(&services[0], names(&["allowed"])), (&services[2], names(&["allowed", "second"]))];
        let backends =
            json!([{"Service": "allowed"}, {"Service": "virtual", "DeniedTarget": "api"}]);
        let report = json!({"Gateways": [{"Name": "edge", "Backends": backends}]});
        let report = serde_json::from_value(report).unwrap();
        let uses = [BackendUse {
            route: ObjectReference::default(),
            gateways: vec![object("edge")],
            services: services.clone(),
            parents: Vec::new(),
        }];
        let suspects = find_suspects(&uses, &mesh_services.into(), &report, |it| it.name.clone());
        assert_eq!(Vec::from_iter(suspects.iter().map(|it| it.2.as_str())), ["api", "second"]);
    }
}
