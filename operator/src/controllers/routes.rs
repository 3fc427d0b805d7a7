//! Stores Services and their EndpointSlices on the servers as routes for transparent proxies and
//! gateways.
//!
//! ```text
//! compact  reduces Kubernetes objects to the fields of a route
//! view     caches those objects and the mesh pods, and tracks which Services changed
//! join     builds the route of one Service
//! holds    delays a route until its new pods have the Service's rules
//! changes  compares routes and groups the differences into requests
//! writer   sends the requests
//! bypass   tracks the pods that ignore the HTTPRoutes of Services
//! ```
//!
//! Only `writer` and this file perform I/O. The pod controller supplies the Services and the mesh
//! pods.
//!
//! INVARIANTS: nothing is written or removed before the Services, the EndpointSlices and the mesh
//! pods are known. A route that the servers reject does not delay other routes.

pub(super) mod bypass;
mod changes;
mod compact;
#[cfg(test)]
mod fixtures;
mod holds;
mod join;
mod lingering;
pub(crate) mod mesh_pod;
mod sidecar_pods;
mod view;
mod writer;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use k8s_openapi::api::{
    core::v1::{Pod, Service},
    discovery::v1::EndpointSlice,
};
use kube::{Api, runtime::watcher};
use lictor_operator_base::{config::Config, contract::SERVICE_NAME_LABEL};
use lictor_runtime::Tasks;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

pub use self::writer::clear;
use self::{bypass::BypassingPods, mesh_pod::MeshPods, view::RouteInputs, writer::RouteWriter};
use super::{DEBOUNCE_INTERVAL, LastError, backoff, count_failure};
use crate::{
    catalog::registration::Notice,
    context::{
        Context,
        rebuild::{Progress, Stage},
    },
    servers::{Servers, ServersError},
    watch::{cache::Key, follow},
};

/// Page size of the initial EndpointSlice list. Kept small, because a full slice takes about 80 KiB
/// until its unused fields are dropped.
const SLICE_LIST_PAGE_SIZE: u32 = 50;
/// Retry interval of the route controller while the servers are too old to store routes.
const ROUTE_SUPPORT_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Starts the route controller. Warnings about Services are queued in `events`.
pub(super) fn start<S: Servers>(
    tasks: &Tasks,
    context: &Arc<Context<S>>,
    events: mpsc::Sender<Notice>,
) -> Arc<RouteControllerHandle> {
    let handle = Arc::new(RouteControllerHandle {
        rebuild: context.rebuild.clone(),
        unprotected_services: context.unprotected_services.clone(),
        ..RouteControllerHandle::new(&context.config)
    });
    let selection =
        watcher::Config::default().labels(SERVICE_NAME_LABEL).page_size(SLICE_LIST_PAGE_SIZE);
    let (slices, shared) = (Api::<EndpointSlice>::all(context.client.clone()), Arc::clone(&handle));
    follow(tasks, slices, selection, move |event| {
        shared.update_inputs(|view| view.apply_slice_event(event))
    });
    let (context, shared) = (Arc::clone(context), Arc::clone(&handle));
    tasks.spawn_until_shutdown("controllers.routes", async move {
        run_route_controller(&context.servers, &context.config, &shared, events).await;
    });
    handle
}

/// The state that the route controller shares with the watches and the pod controller.
pub(super) struct RouteControllerHandle {
    view: Mutex<RouteInputs>,
    /// `None` unless routes can attach to Services.
    pub(super) bypassing_pods: Option<Mutex<BypassingPods>>,
    changed: Notify,
    has_former_routes: AtomicBool,
    /// The revision of the gateways' backends whose routes the servers have.
    stored_revision: watch::Sender<u64>,
    rebuild: Progress,
    /// See [`Context::unprotected_services`].
    unprotected_services: watch::Sender<Option<BTreeSet<Key>>>,
}

impl RouteControllerHandle {
    fn new(config: &Config) -> Self {
        Self {
            view: Mutex::new(RouteInputs::new(config)),
            bypassing_pods: config.gateway_api.mesh_routes.then(Mutex::default),
            changed: Notify::new(),
            has_former_routes: AtomicBool::new(config.former_cluster.is_some()),
            stored_revision: watch::Sender::new(0),
            rebuild: Progress::default(),
            unprotected_services: watch::Sender::new(None),
        }
    }

    /// Applies a watch event for Services.
    pub(super) fn apply_service_event(&self, event: watcher::Event<Service>) {
        self.update_inputs(|view| view.apply_service_event(event));
    }

    pub(super) fn apply_pod_event(&self, event: &watcher::Event<Pod>) {
        self.update_inputs(|view| view.apply_pod_event(event));
        if let Some(pods) = &self.bypassing_pods {
            pods.lock().apply(event.clone());
        }
    }

    /// Replaces the backends and parents of the Gateway API's routes. The future completes when the
    /// servers have their endpoints.
    pub(super) fn set_gateway_backends(
        &self,
        services: BTreeSet<Key>,
    ) -> impl Future<Output = ()> + use<> {
        let (mut stored, mut inputs) = (self.stored_revision.subscribe(), self.lock_inputs());
        inputs.set_gateway_backends(services);
        let wanted = inputs.backend_revision;
        if *stored.borrow() < wanted {
            self.changed.notify_one();
        }
        async move { drop(stored.wait_for(|revision| *revision >= wanted).await) }
    }

    /// Returns the lowercase names of the mesh services that a Service leads to.
    pub(super) fn mesh_services_of(&self, service: &Key) -> BTreeSet<String> {
        self.lock_inputs().mesh_services_of(service)
    }

    pub(super) fn set_supports_protocols(&self, is_supported: bool) {
        self.update_inputs(|view| view.set_supports_protocols(is_supported));
    }

    pub(super) fn set_mesh_pods(&self, pods: MeshPods) {
        self.update_inputs(|view| view.set_mesh_pods(pods));
    }

    /// Returns whether the servers may still have routes under this cluster's former name.
    pub(super) fn has_former_routes(&self) -> bool {
        self.has_former_routes.load(Ordering::Relaxed)
    }

    /// Applies `change` to the cached route inputs, and wakes the route controller if routes must
    /// be recomputed.
    fn update_inputs(&self, change: impl FnOnce(&mut RouteInputs)) {
        let mut view = self.lock_inputs();
        let was_synced = view.is_synced();
        change(&mut view);
        if view.is_synced() && (view.has_dirty_services() || !was_synced) {
            self.changed.notify_one();
        }
    }

    fn lock_inputs(&self) -> MutexGuard<'_, RouteInputs> {
        self.view.lock()
    }
}

async fn run_route_controller(
    servers: &impl Servers,
    config: &Config,
    handle: &RouteControllerHandle,
    events: mpsc::Sender<Notice>,
) {
    while !handle.lock_inputs().is_synced() {
        handle.changed.notified().await;
    }
    let mut writer = RouteWriter::new(servers, &config.cluster, events);
    let (mut backoff, mut last_error) = (backoff(), LastError::default());
    let mut is_supported = true;
    loop {
        let (started, pass) = (Instant::now(), handle.rebuild.begin_pass(&[Stage::Routes]));
        match reconcile_routes(&mut writer, servers, config, handle).await {
            Ok(()) => {
                pass.complete();
                backoff.reset_delay();
                (last_error, is_supported) = (LastError::default(), true);
                let (reload, release) =
                    (writer.next_reload_time(), handle.lock_inputs().holds.next_release());
                tokio::select! {
                    // The first change after an idle period is sent at once. Later changes are
                    // batched.
                    () = handle.changed.notified() => {
                        sleep_until(started + DEBOUNCE_INTERVAL).await;
                    }
                    () = pass.next_turn() => {}
                    () = sleep_until(release.map_or(reload, |release| release.min(reload))) => {}
                }
            }
            Err(error) if error.is_unsupported() => {
                if is_supported {
                    tracing::warn!(
                        "servers cannot store Service routes until all of them are upgraded; \
                         transparent proxies reach only the default port of each service"
                    );
                }
                is_supported = false;
                pass.complete();
                // Such servers have never stored a route, so they must not hold up a rename.
                handle.has_former_routes.store(false, Ordering::Relaxed);
                sleep(ROUTE_SUPPORT_RETRY_INTERVAL).await;
            }
            Err(error) => {
                count_failure("routes");
                log_error_unless_repeated(&mut last_error, &error);
                sleep(backoff.next_pause()).await;
            }
        }
    }
}

/// Stores the routes of the changed Services. The routes of the cluster's former name are removed
/// afterwards, so that sidecars always find a route under one of the two names.
async fn reconcile_routes<S: Servers>(
    writer: &mut RouteWriter<'_, S>,
    servers: &S,
    config: &Config,
    handle: &RouteControllerHandle,
) -> Result<(), ServersError> {
    if writer.reload_routes_if_stale().await? {
        handle.lock_inputs().mark_all_dirty(writer.stored_routes().keys().cloned());
    }
    let (desired, revision) = {
        let mut inputs = handle.lock_inputs();
        let desired = inputs.take_changed_routes(writer.stored_routes());
        handle.unprotected_services.send_if_modified(|known| {
            let is_changed = known.as_ref() != Some(&inputs.unprotected_services);
            if is_changed {
                *known = Some(inputs.unprotected_services.clone());
            }
            is_changed
        });
        (desired, inputs.complete_backend_revision())
    };
    writer.write_routes(desired).await?;
    if let Some(revision) = revision {
        handle.stored_revision.send_replace(revision);
    }
    if let Some(former) = config.former_cluster.as_deref().filter(|_| handle.has_former_routes()) {
        writer::remove_cluster_routes(servers, former).await?;
        handle.has_former_routes.store(false, Ordering::Relaxed);
    }
    Ok(())
}

fn log_error_unless_repeated(
    last_error: &mut LastError,
    error: &(dyn std::error::Error + 'static),
) {
    if last_error.is_new(error) {
        tracing::warn!(error, "failed to store Service routes");
    }
}

#[cfg(test)]
mod tests;
