//! Finds the config entries and the callers that compete with the routes of Services, for the
//! statuses of both sides.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use lictor_api::types::attached_route::{AttachedRoute, OverriddenEntry};
use lictor_gateway_api::{RouteConflicts, ServiceConflicts};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::Published;
use crate::{
    context::Context,
    controllers::routes::{
        RouteControllerHandle,
        bypass::{BypassingWorkloads, Workloads},
    },
    servers::Servers,
};

const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The additional pause while no route changes. Changes of entries and pods start no check.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(8);

pub(super) async fn run<S: Servers>(
    context: Arc<Context<S>>,
    routes: Arc<RouteControllerHandle>,
    mut published: watch::Receiver<Published>,
    conflicts: watch::Sender<ServiceConflicts>,
) {
    loop {
        let outputs = published.borrow_and_update().clone();
        let is_used =
            outputs.is_none_or(|it| it.backend_uses.iter().any(|it| !it.parents.is_empty()));
        let attached = if is_used { read_routes(&context).await } else { Some(Vec::new()) };
        let owners = context.owners.borrow().clone();
        let workloads = routes.bypassing_pods.as_ref().zip(owners);
        let workloads = workloads.and_then(|(pods, owners)| pods.lock().workloads(&owners));
        if let Some((attached, workloads)) = attached.zip(workloads) {
            send_if_changed(&context.overridden_entries, overridden_entries(&attached));
            send_if_changed(&conflicts, find_conflicts(attached, &workloads));
        }
        sleep(MIN_CHECK_INTERVAL).await;
        drop(timeout(IDLE_CHECK_INTERVAL, published.changed()).await);
    }
}

/// The other controllers already report unreachable servers.
async fn read_routes<S: Servers>(context: &Context<S>) -> Option<Vec<AttachedRoute>> {
    let mut report = context.servers.attached_routes().await.ok().filter(|it| !it.is_truncated)?;
    report.routes.retain(|route| route.cluster == context.config.cluster);
    Some(report.routes)
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| std::mem::replace(known, value) != *known);
}

fn overridden_entries(routes: &[AttachedRoute]) -> BTreeMap<OverriddenEntry, String> {
    let mut warnings = BTreeMap::new();
    for route in routes {
        for entry in &route.overridden_entries {
            warnings.entry(entry.clone()).or_insert_with(|| route.override_warning());
        }
    }
    warnings
}

fn find_conflicts(routes: Vec<AttachedRoute>, workloads: &BypassingWorkloads) -> ServiceConflicts {
    let (mut all, mut old_sidecars) = (ServiceConflicts::new(), BTreeMap::new());
    for route in routes {
        let callers = route.caller_namespace();
        let names = |workloads: &Workloads| {
            let own =
                workloads.iter().filter(|it| callers.is_none_or(|namespace| it.0 == namespace));
            BTreeSet::from_iter(own.map(|(namespace, name)| format!("{namespace}/{name}")))
        };
        let of_pods = route.mesh_services.iter().filter_map(|it| workloads.by_upstream.get(it));
        let old = old_sidecars.entry(callers.map(str::to_owned));
        let old = old.or_insert_with(|| Arc::new(names(&workloads.with_old_sidecar)));
        let conflicts = RouteConflicts {
            upstream_callers: of_pods
                .flat_map(names)
                .chain(route.upstream_callers.clone())
                .collect(),
            old_sidecars: Arc::clone(old),
            overridden_entries: route.overridden_entries,
            exceeded_limit: route.exceeded_limit,
        };
        if conflicts != RouteConflicts::default() {
            all.insert((route.route, route.service), conflicts);
        }
    }
    all
}
