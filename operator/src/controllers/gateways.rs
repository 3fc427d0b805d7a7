//! Implements the Kubernetes Gateway API. The rules are in [`lictor_gateway_api`].
//!
//! ```text
//! discovery  watches each kind once its CRD exists, and creates the GatewayClasses
//! view       caches the watched objects
//! documents  reads the Secrets and ConfigMaps that Gateways use
//! records    stores gateways, routes and certificates on the servers
//! workloads  runs a Deployment, Service and ServiceAccount for each Gateway
//! statuses   writes the statuses
//! denials    publishes Events about backends that deny their gateway
//! conflicts  finds the config entries and callers that compete with the routes of Services
//! report     lists the objects with a problem for `lictor doctor`
//! retire     cleans up after the feature is turned off or uninstalled
//! ```
//!
//! If only routes on Services are enabled, no Gateway, Secret, ConfigMap or workload is read.
//!
//! INVARIANTS: nothing is written or removed before every kind has been listed. A backend's
//! endpoints are stored before the first route to it, and removed after the last. A status is
//! written only after its record.

mod conflicts;
mod denials;
mod discovery;
mod documents;
mod jwt_providers;
mod records;
mod report;
mod retire;
mod statuses;
mod view;
mod workloads;

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use lictor_gateway_api::{
    Inputs, ObjectMap, Outputs, ServiceConflicts, WorkloadSpec, WorkloadState, read_ca_bundle,
    read_certificate, translate,
};
use lictor_injection::gateway::reserved_ports;
use lictor_operator_base::config::GatewayApi;
use lictor_runtime::Tasks;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use self::{documents::DocumentReader, records::RecordWriter, view::SharedView};
pub use self::{
    records::clear,
    retire::{ALL_KINDS, retire_statuses},
    workloads::invalid_setting,
};
use super::{LastError, backoff, count_failure, routes::RouteControllerHandle};
use crate::{
    context::{Context, rebuild::Stage},
    servers::{Servers, ServersError},
    watch::cache::Key,
};

/// Minimum time between the starts of two passes. The first change after an idle period is
/// processed at once.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum time that routes wait for the endpoints of new backends.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(5);
const OLD_SERVERS: &str =
    "the lictor servers cannot store Gateways yet: upgrade all of them to the operator's version";

type Workloads<T> = Option<ObjectMap<T>>;
/// The result of the last pass that the servers have stored, without its records and workloads.
type Published = Option<Arc<Outputs>>;

#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Servers(#[from] ServersError),
    #[error("failed to read a Secret or a ConfigMap of a Gateway")]
    Document(#[from] kube::Error),
}

/// Starts the controller. If the Gateway API is disabled, only cleans up after an earlier use.
pub(super) fn start<S: Servers>(
    tasks: &Tasks,
    context: &Arc<Context<S>>,
    routes: &Arc<RouteControllerHandle>,
) {
    let (context, routes) = (Arc::clone(context), Arc::clone(routes));
    let GatewayApi { enabled: has_gateways, mesh_routes, .. } = context.config.gateway_api;
    if !has_gateways && !mesh_routes {
        tasks.spawn_until_shutdown("controllers.gateways", retire::run(context));
        return;
    }
    let view = SharedView::start(tasks, &context.client, has_gateways);
    let discover = discovery::run(tasks.clone(), Arc::clone(&context), Arc::clone(&view));
    tasks.spawn_until_shutdown("controllers.gateways.discovery", discover);

    let read = jwt_providers::run(Arc::clone(&context), Arc::clone(&view));
    tasks.spawn_until_shutdown("controllers.gateways.jwt_providers", read);

    let (published, outputs) = watch::channel(None);
    let write = statuses::run(context.client.clone(), Arc::clone(&view), outputs.clone());
    tasks.spawn_until_shutdown("controllers.gateways.statuses", write);
    let report = report::run(Arc::clone(&context), outputs.clone());
    tasks.spawn_until_shutdown("controllers.gateways.report", report);
    let (found_conflicts, conflicts) = watch::channel(ServiceConflicts::new());
    if mesh_routes {
        let (context, routes) = (Arc::clone(&context), Arc::clone(&routes));
        let find = conflicts::run(context, routes, outputs.clone(), found_conflicts);
        tasks.spawn_until_shutdown("controllers.gateways.conflicts", find);
    }

    let (wanted_workloads, wanted) = watch::channel(None);
    let workloads = if has_gateways {
        let report = denials::run(Arc::clone(&context), Arc::clone(&routes), outputs);
        tasks.spawn_until_shutdown("controllers.gateways.denials", report);
        workloads::start(tasks, &context, wanted)
    } else {
        tasks.spawn_until_shutdown(
            "controllers.gateways.retire",
            retire::gateways(context.client.clone()),
        );
        watch::channel(Some(ObjectMap::new())).1
    };
    tasks.spawn_until_shutdown("controllers.gateways", async move {
        let controller = Controller {
            context: &context,
            view: &view,
            routes: &routes,
            writer: RecordWriter::new(&context.servers, &context.config),
            certificates: DocumentReader::new(|it| &mut it.secrets, read_certificate),
            ca_bundles: DocumentReader::new(|it| &mut it.config_maps, read_ca_bundle),
            backends: BTreeSet::new(),
            server_problem: None,
            workloads,
            wanted_workloads,
            conflicts,
            published,
        };
        controller.run().await;
    });
}

struct Controller<'a, S> {
    context: &'a Context<S>,
    view: &'a SharedView,
    routes: &'a RouteControllerHandle,
    writer: RecordWriter<'a, S>,
    certificates: DocumentReader<Secret>,
    ca_bundles: DocumentReader<ConfigMap>,
    /// The Services that the stored routes may refer to.
    backends: BTreeSet<Key>,
    server_problem: Option<&'static str>,
    workloads: watch::Receiver<Workloads<WorkloadState>>,
    wanted_workloads: watch::Sender<Workloads<WorkloadSpec>>,
    conflicts: watch::Receiver<ServiceConflicts>,
    published: watch::Sender<Published>,
}

impl<S: Servers> Controller<'_, S> {
    async fn run(mut self) {
        while !self.view.lock().is_synced() {
            self.view.changed.notified().await;
        }
        let (mut backoff, mut last_error) = (backoff(), LastError::default());
        // The records have the names of the existing workloads.
        let wanted = self.translate().workloads;
        self.wanted_workloads.send_replace(Some(wanted));
        if self.workloads.wait_for(Option::is_some).await.is_err() {
            // The stopped task reports its own failure.
            return std::future::pending().await;
        }
        let mut feature_level = self.context.feature_level.subscribe();
        loop {
            let started = Instant::now();
            let pass = self.context.rebuild.begin_pass(&[Stage::Gateways]);
            let reconciled = self.reconcile().await;
            if reconciled.is_ok() || self.server_problem.is_some() {
                pass.complete();
            }
            if let Err(error) = reconciled {
                count_failure("gateways");
                let pause = backoff.next_pause();
                if last_error.is_new(&error) {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "failed to configure gateways");
                }
                sleep(pause).await;
                continue;
            }
            backoff.reset_delay();
            last_error = LastError::default();
            tokio::select! {
                () = self.view.changed.notified() => {}
                Ok(()) = self.workloads.changed() => {}
                Ok(()) = self.conflicts.changed() => {}
                Ok(()) = feature_level.changed() => {}
                () = pass.next_turn() => {}
                () = sleep_until(self.writer.next_reload_time()) => {}
            }
            sleep_until(started + BATCH_INTERVAL).await;
        }
    }

    async fn reconcile(&mut self) -> Result<(), PassError> {
        let reloaded = self.writer.reload_if_stale().await;
        let is_unsupported = reloaded.as_ref().is_err_and(ServersError::is_unsupported);
        self.server_problem = is_unsupported.then_some(OLD_SERVERS);
        let mut outputs = self.translate();
        let (client, view) = (&self.context.client, self.view);
        while self.certificates.refresh(client, view, &outputs.secrets).await?
            | self.ca_bundles.refresh(client, view, &outputs.config_maps).await?
        {
            outputs = self.translate();
        }
        let (records, wanted) =
            (mem::take(&mut outputs.records), mem::take(&mut outputs.workloads));
        self.wanted_workloads
            .send_if_modified(|known| known.replace(wanted).as_ref() != known.as_ref());
        if is_unsupported {
            self.publish(outputs);
            return Ok(reloaded?);
        }
        reloaded?;

        let services =
            outputs.backend_uses.iter().flat_map(|it| it.services.iter().chain(&it.parents));
        let backends: BTreeSet<Key> =
            services.map(|it| (it.namespace.clone(), it.name.clone())).collect();
        if !backends.is_subset(&self.backends) {
            self.backends.extend(backends.iter().cloned());
            let stored = self.routes.set_gateway_backends(self.backends.clone());
            if timeout(BACKEND_TIMEOUT, stored).await.is_err() {
                tracing::warn!("storing routes before the endpoints of their new backends");
            }
        }
        self.writer.write(records).await?;
        let rejected = self.writer.rejected_records();
        outputs.problems_without_status.extend(
            rejected.map(|key| format!("{key} (rejected by the servers: see the operator's log)")),
        );
        self.backends.clone_from(&backends);
        drop(self.routes.set_gateway_backends(backends));
        self.publish(outputs);
        Ok(())
    }

    fn translate(&mut self) -> Outputs {
        let no_workloads = ObjectMap::new();
        let workloads = self.workloads.borrow_and_update();
        let conflicts = self.conflicts.borrow_and_update();
        let reserved_ports = reserved_ports(&self.context.config);
        let view = self.view.lock();
        translate(Inputs {
            classes: &view.classes.known,
            default_classes: &self.context.config.gateway_api.class_names,
            gateways: &view.gateways.known,
            listener_sets: &view.listener_sets.known,
            http_routes: &view.http_routes.known,
            grpc_routes: &view.grpc_routes.known,
            tcp_routes: &view.tcp_routes.known,
            tls_routes: &view.tls_routes.known,
            grants: &view.grants.known,
            tls_policies: &view.tls_policies.known,
            access_policies: &view.access_policies.known,
            jwt_providers: view.jwt_providers.as_ref(),
            services: &view.services.known,
            namespace_labels: &view.namespace_labels.known,
            certificates: &self.certificates.contents,
            ca_bundles: &self.ca_bundles.contents,
            workloads: workloads.as_ref().unwrap_or(&no_workloads),
            server_problem: self.server_problem,
            feature_level: *self.context.feature_level.borrow(),
            reserved_ports: &reserved_ports,
            service_conflicts: self.context.config.gateway_api.mesh_routes.then_some(&*conflicts),
        })
    }

    fn publish(&self, outputs: Outputs) {
        self.published.send_replace(Some(Arc::new(outputs)));
    }
}
