//! Follows a command that can change the routes on Kubernetes Services.
//!
//! INVARIANT: a change to a route, to its Service or to one of its backends wakes every proxy that
//! has the route before or after the change.

use super::{
    AttachedRoutes, OpenRoutes, ServiceRoutes, State, Topic, attached_route::AttachedRecord,
    open_routes::is_open_to_all, service_route::RouteKey, watch::Change,
};

/// The tables before the command.
pub(crate) struct RoutesBefore(AttachedRoutes, ServiceRoutes);

impl RoutesBefore {
    pub(crate) fn of(state: &State) -> Self {
        Self(state.gateway_records.attached().clone(), state.service_routes.clone())
    }

    /// Updates the open routes of `state`, and wakes the proxies whose routes differ.
    pub(crate) fn apply_changes(self, state: &mut State, change: &mut Change<'_>) {
        let (Self(routes, services), now) = (self, state.gateway_records.attached());
        if routes.is_empty() && now.is_empty() {
            return;
        }
        let changed = state.service_routes.changed_since(&services).collect();
        let mut parents = now.changed_parents(&routes, &changed);
        parents.extend(changed);
        for parent in &parents {
            wake_callers(change, &routes, &services, parent);
            wake_callers(change, now, &state.service_routes, parent);
        }
        state.open_routes.update(now, &state.service_routes, &parents);
    }
}

fn wake_callers(
    change: &mut Change<'_>,
    routes: &AttachedRoutes,
    services: &ServiceRoutes,
    parent: &RouteKey,
) {
    let Some(stored) = services.get(parent) else { return };
    for AttachedRecord { route, .. } in routes.of(parent) {
        let backends =
            route.backends.iter().filter_map(|it| services.get(&parent.sibling(&it.service)));
        for name in backends.chain([stored]).flat_map(|stored| stored.names()) {
            change.touch(Topic::Connect(name.clone()));
        }
        if is_open_to_all(services, parent, route) {
            change.touch(OpenRoutes::topic(&parent.cluster));
        }
    }
}
