//! Reports on peering resources while the chart value `global.peering.enabled` is off.
//!
//! The chart keeps its CRDs, so resources can remain, and their last status would look healthy.
//! Their peerings and exports stay unchanged on the servers.

use std::sync::Arc;

use kube::{
    Api,
    api::{DynamicObject, ListParams},
};
use lictor_crds::{
    Kind,
    peering::{PEERING_KINDS, Refusal},
};
use tokio::time::sleep;

use super::status::{self, Observed};
use crate::{
    context::Context,
    controllers::{
        RESYNC_INTERVAL,
        config_entries::{
            objects::Object,
            publish_conditions,
            status::{SyncFailure, conditions, is_same},
        },
        count_failure,
    },
};

pub(super) async fn run<S>(context: Arc<Context<S>>) {
    loop {
        for kind in PEERING_KINDS {
            Box::pin(report(&context, kind)).await;
        }
        sleep(RESYNC_INTERVAL).await;
    }
}

pub(super) async fn report<S>(context: &Context<S>, kind: &'static Kind) {
    let api = Api::<DynamicObject>::all_with(context.client.clone(), &kind.resource());
    let items = match api.list(&ListParams::default()).await {
        Ok(list) => list.items,
        // The CRD is not installed, or an older chart grants no access to it.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => return,
        Err(error) => {
            count_failure("peerings");
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, kind = kind.name, "failed to list peering resources");
            return;
        }
    };
    for data in items {
        let object = Arc::new(Object { kind, data, resolved: None });
        let before = object.conditions();
        // Consul on Kubernetes may manage the object. Only this operator sets `observedGeneration`.
        let is_own = before.iter().any(|condition| condition.observed_generation > 0);
        if context.config.inject.ignore_consul_annotations && !is_own {
            continue;
        }
        let failure = Some(SyncFailure::from(Refusal::disabled()));
        if kind.is_peering() {
            status::publish(context, object, failure, Observed::Unknown).await;
            continue;
        }
        let now = conditions(&object, failure, &context.config);
        if !is_same(&before, &now) {
            Box::pin(publish_conditions(context, object, before, now, Default::default())).await;
        }
    }
}
