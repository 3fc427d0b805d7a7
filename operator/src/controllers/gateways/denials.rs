//! Publishes an Event on each route whose backend denies the gateway. The Gateway API has no
//! status for this, and clients see only status 403.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::types::config_entry::SERVICE_INTENTIONS;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::Published;
use crate::{
    claims::Naming,
    context::Context,
    controllers::routes::RouteControllerHandle,
    gateway_api::BackendUse,
    injection::intentions::IntentionTable,
    servers::{Entry, Servers},
};

/// The pause after each check, which reads all intentions.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Changes of intentions and pods are noticed within this time.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Kubernetes deletes an Event after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_secs(45 * 60);
/// The remaining Events follow in later checks.
const MAX_EVENTS_PER_CHECK: usize = 50;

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
        drop(timeout(MAX_CHECK_INTERVAL, published.changed()).await);
    }
}

/// Returns each denied route with the advice for it, or `None` if the intentions are unknown.
async fn find_denials<'a, S: Servers>(
    context: &Context<S>,
    routes: &RouteControllerHandle,
    uses: &'a [BackendUse],
) -> Option<Vec<(&'a ObjectReference, String)>> {
    let mut mesh_services = BTreeMap::new();
    for service in uses.iter().flat_map(|it| &it.services) {
        let find = || routes.mesh_services_of(&(service.namespace.clone(), service.name.clone()));
        mesh_services.entry(service).or_insert_with(find);
    }
    if mesh_services.values().all(BTreeSet::is_empty) {
        return Some(Vec::new());
    }
    let owners = context.owners.borrow().clone()?;
    // The other controllers already report unreachable servers.
    let entries = context.servers.entries(SERVICE_INTENTIONS).await.ok()?;
    let table = IntentionTable::new(entries.iter().filter_map(Entry::intentions), owners.clone());
    let (inject, mut denials) = (&context.config.inject, Vec::new());
    for BackendUse { route, gateways, services } in uses {
        let destinations = BTreeSet::from_iter(services.iter().flat_map(|it| &mesh_services[it]));
        for gateway in gateways {
            let naming = Naming::configured(inject).in_namespace(&owners, &gateway.namespace);
            let source = naming.service(&gateway.name, &gateway.namespace);
            let notes =
                destinations.iter().filter_map(|it| table.explain_denial(&source, it, inject));
            denials.extend(notes.map(|note| (route, note)));
        }
    }
    Some(denials)
}
