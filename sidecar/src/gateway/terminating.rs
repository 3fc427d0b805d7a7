//! Runs a terminating gateway, which acts as the sidecar of services outside the mesh.
//!
//! Each linked service has its own [`State`] and [`Inbound`], and thereby its own certificate,
//! intentions and limits. The TLS server name selects one of the service's [`Backend`]s: all its
//! instances, a subset, or one address of a destination.
//!
//! A mesh gateway serves the exports that have routes in the same way.
//!
//! INVARIANT: a backend belongs to one linked service for its whole life. A connection is therefore
//! always authorized with the intentions of the service that it reaches.

mod file_monitor;

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::mesh::v1;
use lictor_sidecar_base::drain::Drain;
use lictor_sidecar_net::{
    dial::AddressScope,
    listener::{Accepted, reset},
};
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::DropGuard;

use self::file_monitor::{FileMonitor, TlsByService};
use crate::{
    config::Limits,
    control::{snapshot::Snapshot, state::State},
    inbound::{
        Inbound,
        backend::{Backend, BackendSettings, OriginTls},
    },
};

/// The services of a terminating gateway.
#[derive(Debug)]
pub(crate) struct LinkedServices {
    /// Holds the gateway's own state and the shared limits. It serves no connection.
    gateway: Inbound,
    table: Mutex<Table>,
    file_monitor: FileMonitor,
}

#[derive(Debug, Default)]
struct Table {
    /// By service name.
    services: BTreeMap<String, Service>,
    /// By server name.
    routes: BTreeMap<String, Route>,
    /// Services with equal settings share their CAs, because a wildcard can link thousands.
    tls: BTreeMap<TlsKey, Arc<OriginTls>>,
}

/// The CA path, the server name, and the paths of the client certificate and its key.
type TlsKey = (String, String, Option<(String, String)>);

#[derive(Debug)]
struct Service {
    inbound: Arc<Inbound>,
    /// Stops the task that prefetches JWT keys. Only a service with JWT providers has one.
    prefetch: Option<DropGuard>,
}

#[derive(Debug, Clone)]
struct Route {
    inbound: Arc<Inbound>,
    backend: Arc<Backend>,
}

impl LinkedServices {
    pub(crate) fn new(state: &Arc<State>, limits: &Limits, drain: &Drain) -> Arc<Self> {
        let gateway = Inbound::new(Arc::clone(state), limits.clone(), drain.clone(), None);
        let file_monitor = FileMonitor::start(Arc::clone(state), drain);
        Arc::new(Self { gateway, table: Mutex::default(), file_monitor })
    }

    /// Applies a published configuration. Backends keep their connections and their health.
    pub(crate) fn update(&self, snapshot: &Snapshot) {
        let mut table = self.lock_table();
        self.update_services(&mut table.services, snapshot);
        let (mut routes, mut shared_tls) = (BTreeMap::new(), BTreeMap::new());
        let mut tls_by_service = TlsByService::new();
        for (id, target) in &snapshot.targets {
            let Some(v1::SniRoute { server_name, linked_service, .. }) = &target.sni_route else {
                continue;
            };
            let Some(linked) = snapshot.served_service(linked_service) else { continue };
            let Some(service) = table.services.get(linked_service) else { continue };
            let known = table.routes.get(server_name);
            let known = known.filter(|it| Arc::ptr_eq(&it.inbound, &service.inbound)).cloned();
            let route =
                known.unwrap_or_else(|| Route::new(linked_service, &service.inbound, snapshot));
            if let Some(export) = &route.backend.export {
                export.update(id, target, snapshot);
                routes.insert(server_name.clone(), route);
                continue;
            }
            let tls = linked.tls.as_ref().map(|settings| {
                Arc::clone(shared_tls.entry(tls_key(settings)).or_insert_with_key(|key| {
                    let known = table.tls.get(key).cloned();
                    let directories = &self.gateway.state.key_directories;
                    known.unwrap_or_else(|| Arc::new(OriginTls::new(settings.clone(), directories)))
                }))
            });
            tls_by_service.extend(tls.clone().map(|tls| (linked_service.clone(), tls)));
            let settings = BackendSettings {
                tls,
                rewrites_host: linked.rewrites_host,
                scope: if linked.refuses_local_addresses {
                    AddressScope::NonLocal
                } else {
                    AddressScope::Any
                },
                routes: snapshot.routes.get(id).cloned(),
            };
            route.backend.update(target, settings);
            routes.insert(server_name.clone(), route);
        }
        for (name, old) in &table.routes {
            if !routes.get(name).is_some_and(|new| Arc::ptr_eq(&new.backend, &old.backend)) {
                old.backend.retired.cancel();
            }
        }
        (table.routes, table.tls) = (routes, shared_tls);
        self.file_monitor.update(tls_by_service);
    }

    /// The states can be newer than `snapshot`. Another update then follows.
    fn update_services(&self, services: &mut BTreeMap<String, Service>, snapshot: &Snapshot) {
        let states = self.gateway.state.linked.borrow();
        services.retain(|name, service| {
            states.get(name).is_some_and(|state| Arc::ptr_eq(state, &service.inbound.state))
        });
        for (name, state) in states.iter() {
            let service = services.entry(name.clone()).or_insert_with(|| Service {
                inbound: Arc::new(self.gateway.for_linked_service(Arc::clone(state))),
                prefetch: None,
            });
            let linked = snapshot.served_service(name);
            if linked.is_none_or(|linked| linked.policy.jwt_providers().is_empty()) {
                service.prefetch = None;
            } else if service.prefetch.is_none() {
                service.prefetch = Some(start_key_prefetch(&service.inbound));
            }
        }
    }

    pub(crate) fn has_route(&self, server_name: &str) -> bool {
        self.lock_table().routes.contains_key(server_name)
    }

    /// Describes the problem of the linked service that `server_name` belongs to, if it has one.
    pub(crate) fn explain_missing_route(&self, server_name: &str) -> Option<String> {
        let linked = Arc::clone(&self.gateway.state.snapshot.borrow().linked_services);
        linked.iter().find_map(|(service, settings)| {
            let problem = settings.as_ref().err()?;
            is_server_name_of(server_name, service)
                .then(|| format!("the linked service {service:?} cannot be used: {problem}"))
        })
    }

    /// Serves a connection whose unread ClientHello has `server_name`.
    pub(crate) async fn serve(self: Arc<Self>, server_name: String, accepted: Accepted) {
        let route = self.lock_table().routes.get(&server_name).cloned();
        // An open connection must not keep the other services alive.
        drop((self, server_name));
        match route {
            Some(Route { inbound, backend }) => {
                inbound.serve_with_backend(accepted, Some(backend)).await;
            }
            None => reset(accepted.stream),
        }
    }

    fn lock_table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }
}

/// Backends get no more updates after this.
impl Drop for LinkedServices {
    fn drop(&mut self) {
        for route in self.lock_table().routes.values() {
            route.backend.retired.cancel();
        }
    }
}

impl Route {
    fn new(service: &str, inbound: &Arc<Inbound>, snapshot: &Snapshot) -> Self {
        let Inbound { state, limits, drain, .. } = &**inbound;
        let create = if snapshot.is_mesh_gateway() { Backend::for_export } else { Backend::new };
        let backend = create(service, Arc::clone(state), limits.clone(), drain.clone());
        Self { inbound: Arc::clone(inbound), backend: Arc::new(backend) }
    }
}

/// Matches `[SUBSET.]SERVICE.NAMESPACE.DATACENTER.internal.DOMAIN`. The result is only for the log,
/// because it misses hashed names.
fn is_server_name_of(server_name: &str, service: &str) -> bool {
    let labels = server_name.rsplit_once(".internal.").and_then(|(it, _)| it.rsplit_once('.'));
    let Some((labels, _datacenter)) = labels else { return false };
    let qualified = service.contains('.').then_some(labels);
    let Some(name) = labels.strip_suffix(".default").or(qualified) else { return false };
    let subset = name.strip_suffix(service.to_ascii_lowercase().as_str());
    subset.is_some_and(|subset| subset.is_empty() || subset.ends_with('.'))
}

fn tls_key(v1::OriginTls { ca_path, client, server_name }: &v1::OriginTls) -> TlsKey {
    let client =
        client.as_ref().map(|it| (it.certificate_path.clone(), it.private_key_path.clone()));
    (ca_path.clone(), server_name.clone(), client)
}

fn start_key_prefetch(inbound: &Inbound) -> DropGuard {
    let (tasks, authorizer) = (&inbound.drain.tasks, Arc::clone(&inbound.authorizer));
    let stop = tasks.shutdown().child_token();
    let guard = stop.clone().drop_guard();
    tasks.spawn_transient("JWT keys of a linked service", async move {
        stop.run_until_cancelled(authorizer.prefetch_keys()).await;
    });
    guard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_name_identifies_its_service() {
        for (labels, service, expected) in [
            ("db.default", "DB", true),
            ("v2.db.default", "db", true),
            ("api.prod", "api.prod", true),
            ("api.prod", "prod", false),
            ("mydb.default", "db", false),
        ] {
            let name = format!("{labels}.dc1.internal.td.consul");
            assert_eq!(is_server_name_of(&name, service), expected, "{name} {service}");
        }
    }
}
