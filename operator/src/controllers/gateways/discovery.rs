//! Finds the installed kinds of the Gateway API, and watches each in its newest version.
//!
//! Polling API discovery needs no right on CRDs.

use std::{collections::BTreeMap, convert::identity, fmt::Debug, sync::Arc, time::Duration};

use kube::{
    Api, Client, Resource,
    api::PostParams,
    core::{ApiResource, GroupVersionKind},
    runtime::watcher,
};
use lictor_gateway_api::{
    Policy, Route,
    objects::{GROUP, GatewayClass, LISTENER_SET, TLS_POLICY, new_class},
};
use lictor_operator_base::contract::{OWN_GROUP, OWN_VERSION};
use lictor_runtime::Tasks;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::view::{CacheOf, SharedView};
use crate::{
    context::Context,
    controllers::{LastError, count_failure},
    watch::follow_kind,
};

/// From newest to oldest.
const VERSIONS: [&str; 4] = ["v1", "v1beta1", "v1alpha3", "v1alpha2"];
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A kind counts as absent only after this many polls. An API server that is starting may not list
/// it yet, and the Gateways would lose their load balancers.
const POLLS_UNTIL_ABSENT: u32 = 3;
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);
/// Kept small, because a route takes several KiB until it is converted.
pub(super) const PAGE_SIZE: u32 = 100;
pub(super) const CLASS_KIND: &str = "GatewayClass";
pub(super) const GATEWAY_KINDS: [&str; 3] = [CLASS_KIND, "Gateway", LISTENER_SET];
pub(super) const POLICY_KIND: &str = "GatewayAccessPolicy";

type Resources = BTreeMap<String, ApiResource>;
type StartWatch = Box<dyn Fn(&Tasks, &ApiResource) + Send + Sync>;

struct WatchedKind {
    kind: &'static str,
    start: StartWatch,
    clear: Box<dyn Fn() + Send + Sync>,
    running: Option<(ApiResource, Tasks)>,
    /// Number of consecutive polls that did not list the kind.
    misses: u32,
}

pub(super) async fn run<S>(tasks: Tasks, context: Arc<Context<S>>, view: Arc<SharedView>) {
    let (client, same_spec) = (&context.client, Route::has_same_spec);
    let with = (client, &view);
    let mut kinds = vec![
        WatchedKind::new(with, CLASS_KIND, |it| &mut it.classes, identity, PartialEq::eq),
        WatchedKind::new(with, "Gateway", |it| &mut it.gateways, identity, PartialEq::eq),
        WatchedKind::new(with, LISTENER_SET, |it| &mut it.listener_sets, identity, PartialEq::eq),
        WatchedKind::new(with, "ReferenceGrant", |it| &mut it.grants, identity, PartialEq::eq),
        WatchedKind::new(with, TLS_POLICY, |it| &mut it.tls_policies, identity, PartialEq::eq),
        WatchedKind::new(
            with,
            POLICY_KIND,
            |it| &mut it.access_policies,
            Policy::of,
            Policy::has_same_spec,
        ),
        WatchedKind::new(with, "HTTPRoute", |it| &mut it.http_routes, Route::from_http, same_spec),
        WatchedKind::new(with, "GRPCRoute", |it| &mut it.grpc_routes, Route::from_grpc, same_spec),
        WatchedKind::new(with, "TCPRoute", |it| &mut it.tcp_routes, Route::from_tcp, same_spec),
        WatchedKind::new(with, "TLSRoute", |it| &mut it.tls_routes, Route::from_tls, same_spec),
    ];
    let has_gateways = context.config.gateway_api.enabled;
    kinds.retain(|it| has_gateways || !GATEWAY_KINDS.contains(&it.kind));
    let names = Vec::from_iter(kinds.iter().map(|it| it.kind));
    let mut last_error = LastError::default();
    loop {
        let polled = async {
            let resources = discover(client, &names).await?;
            for kind in &mut kinds {
                kind.update(&tasks, &view, resources.get(kind.kind)).await;
            }
            match resources.get(CLASS_KIND).filter(|_| has_gateways) {
                Some(resource) => create_classes(&context, &view, resource).await,
                None => Ok(()),
            }
        };
        match polled.await {
            Ok(()) => last_error = LastError::default(),
            Err(error) => {
                count_failure("gateways");
                if last_error.is_new(&error) {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "failed to set up the Gateway API");
                }
            }
        }
        let is_unsure = kinds.iter().any(|kind| (1..POLLS_UNTIL_ABSENT).contains(&kind.misses));
        sleep(if is_unsure { CONFIRMATION_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

pub(super) async fn discover(client: &Client, kinds: &[&str]) -> Result<Resources, kube::Error> {
    let mut found = Resources::new();
    let own = kinds.contains(&POLICY_KIND).then_some((OWN_GROUP, OWN_VERSION));
    for (group, version) in own.into_iter().chain(VERSIONS.map(|it| (GROUP, it))) {
        if kinds.iter().all(|it| found.contains_key(*it)) {
            break;
        }
        let listed = match client.list_api_group_resources(&format!("{group}/{version}")).await {
            Err(kube::Error::Api(status)) if status.code == 404 => continue,
            other => other?,
        };
        for resource in listed.resources.into_iter().filter(|it| !it.name.contains('/')) {
            let kind = GroupVersionKind::gvk(group, version, &resource.kind);
            let versioned = ApiResource::from_gvk_with_plural(&kind, &resource.name);
            found.entry(resource.kind).or_insert(versioned);
        }
    }
    Ok(found)
}

/// Creates the configured classes that do not exist. A class of another controller stays as it is.
async fn create_classes<S>(
    context: &Context<S>,
    view: &SharedView,
    resource: &ApiResource,
) -> Result<(), kube::Error> {
    let api = Api::<GatewayClass>::all_with(context.client.clone(), resource);
    for name in &context.config.gateway_api.class_names {
        if view.lock().classes.known.contains_key(&(String::new(), name.clone())) {
            continue;
        }
        match api.create(&PostParams::default(), &new_class(name, &resource.api_version)).await {
            Ok(_) => tracing::info!(name, "created GatewayClass"),
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl WatchedKind {
    fn new<K, V>(
        (client, view): (&Client, &Arc<SharedView>),
        kind: &'static str,
        cache: CacheOf<V>,
        keep: fn(K) -> V,
        is_equivalent: fn(&V, &V) -> bool,
    ) -> Self
    where
        K: Resource<DynamicType = ApiResource> + Clone + Debug + DeserializeOwned + Send + 'static,
        V: PartialEq + 'static,
    {
        let (client, watched, cleared) = (client.clone(), Arc::clone(view), Arc::clone(view));
        let start = move |tasks: &Tasks, resource: &ApiResource| {
            let (api, view) = (Api::<K>::all_with(client.clone(), resource), Arc::clone(&watched));
            let config = watcher::Config::default().page_size(PAGE_SIZE);
            follow_kind(tasks, api, kind.to_owned(), config, move |event| {
                view.apply(cache, event, keep, is_equivalent);
            });
        };
        let clear = Box::new(move || cleared.clear(cache));
        Self { kind, start: Box::new(start), clear, running: None, misses: 0 }
    }

    async fn update(&mut self, tasks: &Tasks, view: &SharedView, found: Option<&ApiResource>) {
        self.misses = if found.is_some() { 0 } else { self.misses.saturating_add(1) };
        let is_due = match found {
            Some(found) => self.running.as_ref().is_none_or(|(resource, _)| resource != found),
            None => self.misses == POLLS_UNTIL_ABSENT,
        };
        if !is_due {
            return;
        }
        if let Some((_, watch)) = self.running.take() {
            watch.end().await;
        }
        let Some(resource) = found else {
            tracing::info!(kind = self.kind, "waiting for a CRD of the Gateway API");
            return (self.clear)();
        };
        tracing::info!(kind = self.kind, version = resource.version, "watching Gateway API kind");
        view.lock().resources.insert(self.kind, resource.clone());
        let watch = tasks.group();
        (self.start)(&watch, resource);
        self.running = Some((resource.clone(), watch));
    }
}
