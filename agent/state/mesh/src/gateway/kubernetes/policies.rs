//! Adds the operator's access policies to the routes of a Kubernetes Gateway.

use lictor_api::{
    mesh::v1,
    types::gateway_api::{ObjectName, PodGateway, PolicyRecord, RecordKind},
};
use lictor_core::state::{State, Topic, WatchSet};

use super::backends;
use crate::gateway::model::GatewayRoutes;

/// The policies and JWT requirements of a listener or a rule.
#[derive(Default)]
pub(super) struct Protection {
    pub(super) policies: Vec<String>,
    pub(super) jwt: Vec<v1::JwtRequirement>,
}

impl Protection {
    /// Also adds the policies and their authorization services to `routes`.
    pub(super) fn resolve(
        state: &State,
        topics: &mut WatchSet,
        gateway: &PodGateway,
        names: &[ObjectName],
        routes: &mut GatewayRoutes,
    ) -> Self {
        let mut protection = Self::default();
        for name in names {
            let id = format!("{}/{}", name.namespace, name.name);
            let record = state.gateway_records.policy(&gateway.cluster, name);
            if routes.policies.get(&id).is_none() {
                let kind = RecordKind::GatewayAccessPolicy.as_str();
                topics.add(Topic::kubernetes_object(&gateway.cluster, kind, name));
                let policy = record.map(|it| compile(state, topics, gateway, it, routes));
                let missing =
                    || "the operator has not stored it; see the operator's log".to_owned();
                routes.policies.insert(&id, policy.ok_or_else(missing));
            }
            protection.jwt.extend(record.and_then(|it| Some(it.jwt.as_ref()?.0.clone())));
            protection.policies.push(id);
        }
        protection
    }

    pub(super) fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// The route's own policies stay last.
    pub(super) fn add_to(&self, route: &mut v1::GatewayRoute) {
        route.access_policies.splice(..0, self.policies.iter().cloned());
        route.jwt.extend_from_slice(&self.jwt);
    }
}

fn compile(
    state: &State,
    topics: &mut WatchSet,
    gateway: &PodGateway,
    record: &PolicyRecord,
    routes: &mut GatewayRoutes,
) -> v1::AccessPolicy {
    let mut policy = record.rules.0.clone();
    if let Some((service, reference)) =
        policy.authorization.as_mut().zip(record.authorizer.as_ref())
    {
        let resolve = || backends::resolve(state, topics, gateway, reference);
        service
            .address
            .clone_from(&routes.backends.entry(reference.id()).or_insert_with(resolve).service);
        policy.authorization_backend = reference.id();
    }
    policy
}
