//! Registers injected pods in the catalog and reports their readiness as health.
//!
//! The leader caches the cluster state ([`view`]) and the catalog state ([`registrar`]), and
//! reconciles only the pods that a change affects. One transaction carries the changes of many
//! pods.
//!
//! INVARIANTS: nothing is deregistered before every watched kind has been listed. A pod that the
//! servers reject does not delay other pods.

mod addresses;
mod heartbeat;
mod registrar;
mod view;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use k8s_openapi::api::{
    core::v1::{Namespace, Node, Pod, Service},
    discovery::v1::EndpointSlice,
};
use kube::{
    Api, Client, Resource as _, ResourceExt as _, core::PartialObjectMeta, runtime::watcher,
};
use lictor_operator_base::{annotations, claims::Owners, contract::registered_pods};
use lictor_runtime::Tasks;
use metrics::histogram;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

pub use self::registrar::{clear, clear_node, reasons};
use self::{
    addresses::WantedAddresses,
    registrar::{Claims, Registrar},
    view::{MANUAL_SLICES_SELECTOR, View},
};
use super::{MAX_RETRY_INTERVAL, gateways, protection, routes};
use crate::{
    catalog::registration::Notice,
    cluster,
    context::{
        Context,
        rebuild::{Pass, Stage},
    },
    metrics::RECONCILE_DURATION,
    servers::Servers,
    watch::{cache::Key, follow},
};

/// Minimum time between reconciliations, so that changes are batched. The first change after an
/// idle period is processed immediately, because pod startup depends on it. A pod that becomes
/// unready is also processed immediately.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Page size of the initial pod list. Kept small, because each pod takes about 30 KiB until its
/// unused fields are dropped.
const PAGE_SIZE: u32 = 100;
/// Capacity of the queue of unpublished Events.
const MAX_QUEUED_EVENTS: usize = 1024;

/// Starts the pod controller, and the route and protection controllers, which get their Services
/// and pods from it. Also starts the gateway controller, which needs the route controller.
pub fn start<S: Servers>(tasks: &Tasks, context: &Arc<Context<S>>) {
    let shared = Arc::new(SharedView::default());
    shared.view.lock().ignores_consul = context.config.inject.ignore_consul_annotations;
    let (events, mut queue) = mpsc::channel::<Notice>(MAX_QUEUED_EVENTS);
    let routes = routes::start(tasks, context, events.clone());
    gateways::start(tasks, context, &routes);
    let protection = protection::start(tasks, context);
    start_watches(tasks, &context.client, &shared, Arc::clone(&routes), protection);
    tasks.spawn_until_shutdown(
        "controllers.pods.names",
        copy_to_view(
            context.configured_names.subscribe(),
            Arc::clone(&shared),
            View::set_configured_names,
        ),
    );
    tasks.spawn_until_shutdown(
        "controllers.pods.chains",
        copy_to_view(context.chains.subscribe(), Arc::clone(&shared), View::set_chains),
    );
    tasks.spawn_until_shutdown(
        "controllers.pods.protocols",
        copy_to_view(context.protocols.subscribe(), Arc::clone(&shared), View::set_protocols),
    );
    tasks.spawn_until_shutdown(
        "controllers.pods.level",
        copy_to_view(
            context.feature_level.subscribe(),
            Arc::clone(&shared),
            View::set_feature_level,
        ),
    );
    let (is_current, current) = watch::channel(false);
    let (addresses, wanted) = watch::channel(WantedAddresses::default());
    tasks.spawn_until_shutdown(
        "controllers.pods",
        run(Arc::clone(context), shared, events, is_current, addresses, routes),
    );
    tasks.spawn_until_shutdown(
        "controllers.pods.sign",
        heartbeat::run(Arc::clone(context), current),
    );
    let assign = addresses::sync_addresses(Arc::clone(context), wanted);
    tasks.spawn_until_shutdown("controllers.pods.addresses", assign);
    let context = Arc::clone(context);
    tasks.spawn_until_shutdown("controllers.pods.events", async move {
        while let Some(Notice { about, reason, note }) = queue.recv().await {
            context.warn(&about, reason, "Register", &note).await;
        }
        // The queue closes only when the pod controller exits. Wait forever, so that the failure is
        // reported for that task and not for this task.
        std::future::pending().await
    });
}

/// Starts the watches that keep the cached Kubernetes objects up to date. The
/// route controller shares the Service watch, and the protection controller the pod watch.
fn start_watches(
    tasks: &Tasks,
    client: &Client,
    shared: &Arc<SharedView>,
    routes: Arc<routes::RouteControllerHandle>,
    protection: Arc<protection::InjectedPods>,
) {
    let injected = watcher::Config::default().labels(&registered_pods()).page_size(PAGE_SIZE);
    let (pods, view) = (Api::<Pod>::all(client.clone()), Arc::clone(shared));
    let pod_routes = Arc::clone(&routes);
    follow(tasks, pods, injected, move |event| {
        pod_routes.apply_pod_event(&event);
        protection.apply(event.clone());
        view.update(|view| view.pod(event));
    });
    let all = watcher::Config::default();
    let (services, view) = (Api::<Service>::all(client.clone()), Arc::clone(shared));
    follow(tasks, services, all.clone(), move |event| {
        routes.apply_service_event(event.clone());
        view.update(|view| view.service(event));
    });
    let namespaces = Api::<PartialObjectMeta<Namespace>>::all(client.clone());
    let view = Arc::clone(shared);
    follow(tasks, namespaces, all.clone(), move |event| view.update(|view| view.namespace(event)));
    let (slices, view) = (Api::<EndpointSlice>::all(client.clone()), Arc::clone(shared));
    let manual = all.clone().labels(MANUAL_SLICES_SELECTOR);
    follow(tasks, slices, manual, move |event| view.update(|view| view.manual_slice(event)));
    let nodes = Api::<PartialObjectMeta<Node>>::all(client.clone());
    let view = Arc::clone(shared);
    follow(tasks, nodes, all, move |event| view.update(|view| view.node(event)));
}

/// Keeps the pod controller's cache up to date with a value that another controller publishes.
async fn copy_to_view<T: Clone>(
    mut published: watch::Receiver<T>,
    shared: Arc<SharedView>,
    store: fn(&mut View, T),
) {
    published.mark_changed();
    while published.changed().await.is_ok() {
        let current = published.borrow_and_update().clone();
        shared.update(|view| store(view, current));
    }
    // The channel closes only when the controllers exit. Wait forever, so that the failure is not
    // reported for this task.
    std::future::pending().await
}

/// The cached Kubernetes objects and their change notifications, shared by the watches and the pod
/// controller.
#[derive(Default)]
struct SharedView {
    view: Mutex<View>,
    changed: Notify,
    urgent: Notify,
}

impl SharedView {
    /// Applies `change` to the cached objects, and wakes the pod controller if it has work to do.
    fn update(&self, change: impl FnOnce(&mut View)) {
        let (has_changes, is_urgent) = {
            let mut view = self.view.lock();
            let was_synced = view.is_synced();
            change(&mut view);
            (view.has_work() || !was_synced, view.is_urgent())
        };
        if is_urgent {
            self.urgent.notify_one();
        }
        if has_changes {
            self.changed.notify_one();
        }
    }
}

async fn run<S: Servers>(
    context: Arc<Context<S>>,
    shared: Arc<SharedView>,
    events: mpsc::Sender<Notice>,
    is_current: watch::Sender<bool>,
    addresses: watch::Sender<WantedAddresses>,
    routes: Arc<routes::RouteControllerHandle>,
) {
    while !shared.view.lock().is_synced() {
        shared.changed.notified().await;
    }
    let mut registrar = Registrar::new(&context.servers, &context.config);
    registrar.load_kept_names(&context.kept_names, &shared.view.lock());
    let [mut of_pods, mut of_services, mut of_namespaces] = std::array::from_fn(|_| {
        NoticePublisher { events: events.clone(), published: BTreeMap::new() }
    });
    // The blocking query for claims outlives a reconciliation, because cancelling it closes its
    // connection. The next write would then need a new connection, which Kubernetes refuses while
    // it reports every server as unready, as after a kubelet restart.
    let watch_claims = |index| (index, Box::pin(wait_for_claim_change(&context.servers, index)));
    let (mut watched_index, mut claim_change) = watch_claims(None);
    loop {
        let (started, pass) = (Instant::now(), begin_pass(&context, &shared));
        of_services.announce(annotation_conflict_notices(&mut shared.view.lock()));
        let notices = registrar.reconcile_dirty_pods(&shared.view).await;
        registrar.publish_exposure(&shared.view.lock(), notices.keys(), &context.pod_exposures);
        of_pods.announce(notices);
        if let Some(notices) = registrar.take_namespace_notices() {
            of_namespaces.published.retain(|key, _| notices.contains_key(key));
            of_namespaces.announce(notices);
        }
        histogram!(RECONCILE_DURATION).record(started.elapsed());
        if let Some(pods) = registrar.mesh_pods() {
            routes.set_supports_protocols(shared.view.lock().supports_selection());
            routes.set_mesh_pods(pods);
        }
        if registrar.has_more {
            continue;
        }
        publish_owners(&registrar, &context.owners);
        addresses.send_if_modified(|known| {
            let found = registrar.wanted_addresses(&shared.view.lock(), &known.by_service);
            let differs = *known != found;
            *known = found;
            differs
        });
        if registrar.is_current && registrar.known_owners().is_some() {
            pass.complete();
        }
        is_current.send_replace(registrar.is_current);
        if registrar.is_rename_complete
            && !context.has_former_entries.load(Ordering::Relaxed)
            && !routes.has_former_routes()
        {
            match cluster::record_name_in_lease(&context.client, &context.config).await {
                Ok(()) => (registrar.former, registrar.is_rename_complete) = (None, false),
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "failed to record the new cluster name in the lease");
                }
            }
        }
        let claims_index = registrar.claims.as_ref().map(|(index, _)| *index);
        if claims_index != watched_index {
            (watched_index, claim_change) = watch_claims(claims_index);
        }
        tokio::select! {
            () = shared.changed.notified() => tokio::select! {
                () = sleep_until(started + BATCH_INTERVAL) => {}
                () = shared.urgent.notified() => {}
            },
            () = pass.next_turn() => {}
            () = sleep_until(registrar.next_reconcile_time()) => {}
            claims = &mut claim_change => {
                registrar.set_claims(claims);
                // A completed future must not be polled again.
                (watched_index, claim_change) = watch_claims(None);
            }
        }
    }
}

fn begin_pass<S>(context: &Context<S>, shared: &SharedView) -> Pass {
    let pass = context.rebuild.begin_pass(&[Stage::Pods, Stage::PodPorts]);
    if pass.is_awaited() {
        // The tasks that copy these values may not have run yet.
        let mut view = shared.view.lock();
        view.set_chains(context.chains.borrow().clone());
        view.set_protocols(context.protocols.borrow().clone());
    }
    pass
}

/// Waits until the ownership records of service names (claims) change, and returns the new records.
/// For example, an administrator may reassign a name. Never returns if `index` is `None`, because
/// the next reconciliation then reads the records itself.
async fn wait_for_claim_change(servers: &impl Servers, index: Option<u64>) -> Claims {
    let Some(index) = index else { return std::future::pending().await };
    loop {
        match servers.claims(index).await {
            Ok(claims) if claims.0 != index => return claims,
            Ok(_) => {}
            Err(error) => {
                {
                    // Log at debug level, because catalog writes already warn about unreachable
                    // servers.
                    let error: &dyn std::error::Error = &error;
                    tracing::debug!(error, "failed to watch claims");
                }
                sleep(MAX_RETRY_INTERVAL).await;
            }
        }
    }
}

/// Tells the other controllers which namespace owns each service name. Keeps the previous value
/// while the owners are unknown.
fn publish_owners<S: Servers>(
    registrar: &Registrar<'_, S>,
    shared: &watch::Sender<Option<Owners>>,
) {
    let Some(owners) = registrar.stored_owners() else { return };
    shared.send_if_modified(|shared| {
        let differs = shared.as_ref() != Some(&*owners);
        if differs {
            *shared = Some(owners.into_owned());
        }
        differs
    });
}

/// The current warnings for each reconciled Kubernetes object.
type Notices = BTreeMap<Key, Vec<Notice>>;

/// Publishes each warning about an object as a Kubernetes Event. A warning is published again only
/// if it changes, or disappears and reappears.
struct NoticePublisher {
    events: mpsc::Sender<Notice>,
    published: Notices,
}

impl NoticePublisher {
    /// Queues an Event for each warning that has not been published yet.
    fn announce(&mut self, notices: Notices) {
        for (key, notices) in notices {
            let before = self.published.remove(&key).unwrap_or_default();
            // If the Event queue is full, the warning is published when the object is next
            // reconciled.
            let is_published =
                |one: &Notice| before.contains(one) || self.events.try_send(one.clone()).is_ok();
            let published: Vec<_> = notices.into_iter().filter(is_published).collect();
            if !published.is_empty() {
                self.published.insert(key, published);
            }
        }
    }
}

/// Returns warnings about conflicting annotations and labels on the Services that changed. No
/// webhook validates Services, so Events are the only way to report these conflicts.
fn annotation_conflict_notices(view: &mut View) -> Notices {
    let changed = view.take_services();
    let notices = changed.into_iter().map(|(key, service)| {
        let service = service.filter(|_| !view.is_terminating(&key.0));
        let notices = service.iter().flat_map(|service| {
            let pairs = [service.annotations(), service.labels()];
            let conflicts = pairs.into_iter().flat_map(annotations::conflicts);
            conflicts.map(move |note| {
                let about = service.object_ref(&());
                Notice { about, reason: "ConflictingAnnotations", note }
            })
        });
        let notices: Vec<_> = notices.collect();
        (key, notices)
    });
    notices.collect()
}

#[cfg(test)]
mod tests;
