//! Finds pods that missed injection, and counts running sidecars by version.
//!
//! A pod misses injection if no webhook responded when it was created, or if its namespace opted in
//! later. Only a new pod can get a sidecar. The controller publishes an Event and leaves the
//! restart to the user.

mod scrapes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::{
    Api, Resource as _, ResourceExt as _,
    api::ListParams,
    core::{ApiResource, NotUsed, Object, ObjectList, PartialObjectMeta},
    runtime::{reflector::Store, watcher},
};
use lictor_api::{
    contract::{CONSUL_PREFIX, LICTOR_PREFIX},
    go::parse_bool,
};
use lictor_runtime::Tasks;
use metrics::gauge;
use serde::Deserialize;
use tokio::sync::Notify;

use super::count_failure;
use crate::{
    annotations::{self, Pairs},
    config::Config,
    context::Context,
    contract::{INJECT, INJECT_STATUS, SIDECAR, injected_pods},
    injection::validate::{Verdict, validate},
    metrics::{SIDECARS, UNINJECTED_PODS},
    watch::reflect,
};

/// Interval between searches for uninjected pods.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Number of searches for uninjected pods between two counts of the sidecar versions. Counting is
/// less frequent, because it lists full pod objects.
const CHECKS_PER_VERSION_COUNT: u64 = 10;
/// Page size of pod lists.
const PAGE_SIZE: u32 = 500;
/// Maximum number of pods fetched in full per search for uninjected pods. The rest wait for the
/// next search.
const MAX_FETCHED_PODS: usize = 100;

type PodMeta = PartialObjectMeta<Pod>;
type NamespaceMeta = PartialObjectMeta<Namespace>;

/// An injected pod, reduced to its init containers.
type InjectedPod = Object<InitContainersSpec, NotUsed>;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct InitContainersSpec {
    init_containers: Vec<Container>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Container {
    name: String,
    image: String,
}

pub fn start<S: Send + Sync + 'static>(tasks: &Tasks, context: &Arc<Context<S>>) {
    scrapes::start(tasks, context);
    let context = Arc::clone(context);
    // This notification is never awaited, because the periodic search picks up any change.
    let changed = Arc::new(Notify::new());
    let namespaces = Api::<NamespaceMeta>::all(context.client.clone());
    let selected = watcher::Config::default().labels(&context.config.inject.namespace_selector);
    let namespaces = reflect(tasks, namespaces, selected, &changed);
    tasks.spawn_until_shutdown("controllers.sidecars", async move {
        if namespaces.wait_until_ready().await.is_err() {
            return;
        }
        let (mut checked, mut versions) = (BTreeMap::new(), BTreeSet::new());
        for round in 0_u64.. {
            if round.is_multiple_of(CHECKS_PER_VERSION_COUNT) {
                log_if_failed(count_versions(&context, &mut versions).await);
            }
            log_if_failed(find_uninjected(&context, &namespaces, &mut checked).await);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    });
}

/// Logs the error and increments the failure metric, if checking the pods failed.
fn log_if_failed(round: Result<(), kube::Error>) {
    if let Err(error) = round {
        count_failure("sidecars");
        let error: &dyn std::error::Error = &error;
        tracing::warn!(error, "failed to check pods for sidecars");
    }
}

/// Finds running pods in `namespaces` that lack their sidecar, and publishes one Event for each.
/// `checked` maps the UID of each fetched pod to whether it lacks a sidecar.
async fn find_uninjected<S>(
    context: &Context<S>,
    namespaces: &Store<NamespaceMeta>,
    checked: &mut BTreeMap<String, bool>,
) -> Result<(), kube::Error> {
    let config = &context.config;
    let namespaces = namespaces.state();
    let opted: BTreeMap<_, _> = namespaces
        .iter()
        .map(|namespace| (namespace.name_any(), injects_by_default(namespace.labels(), config)))
        .collect();
    let mut listed = BTreeSet::new();
    let pods = Api::<PodMeta>::all(context.client.clone());
    let status = format!("!{LICTOR_PREFIX}{INJECT_STATUS},!{CONSUL_PREFIX}{INJECT_STATUS}");
    let mut page = ListParams::default()
        .labels(&status)
        .fields("status.phase!=Succeeded,status.phase!=Failed")
        .limit(PAGE_SIZE);
    let mut fetched = 0;
    loop {
        let found = pods.list(&page).await?;
        for pod in &found {
            let namespace = pod.namespace().unwrap_or_default();
            let Some(&by_default) = opted.get(&namespace) else { continue };
            if config.excludes(&namespace)
                || !may_want_sidecar(pod.annotations(), by_default, config)
            {
                continue;
            }
            let uid = pod.uid().unwrap_or_default();
            if fetched < MAX_FETCHED_PODS && !checked.contains_key(&uid) {
                fetched += 1;
                checked.insert(uid.clone(), check_pod(context, pod, by_default).await?);
            }
            listed.insert(uid);
        }
        match next_page_token(&found) {
            Some(token) => page.continue_token = Some(token),
            None => break,
        }
    }
    checked.retain(|uid, _| listed.contains(uid));
    let lacking = checked.values().filter(|lacks| **lacks).count();
    gauge!(UNINJECTED_PODS).set(u32::try_from(lacking).unwrap_or(u32::MAX));
    Ok(())
}

/// Fetches a pod and returns whether it would be injected if created now. If so, publishes an
/// Event.
async fn check_pod<S>(
    context: &Context<S>,
    pod: &PodMeta,
    by_default: bool,
) -> Result<bool, kube::Error> {
    let namespace = pod.namespace().unwrap_or_default();
    let pods = Api::<Pod>::namespaced(context.client.clone(), &namespace);
    let named = ListParams::default().fields(&format!("metadata.name={}", pod.name_any()));
    let Some(mut found) = pods.list(&named).await?.items.pop() else { return Ok(false) };
    remove_consul_keys(found.annotations_mut(), &context.config);
    let lacks = matches!(validate(&found, by_default), Ok(Verdict::Inject(_)));
    if lacks {
        let note = "this pod should have a sidecar but has none, because the lictor webhook did \
                    not respond when the pod was created, or its namespace was labeled later: \
                    delete it so that its controller recreates it";
        context.warn(&found.object_ref(&()), "NotInjected", "Inject", note).await;
    }
    Ok(lacks)
}

/// Returns whether a namespace with these labels enables injection by default.
fn injects_by_default(labels: &Pairs, config: &Config) -> bool {
    let mut labels = labels.clone();
    remove_consul_keys(&mut labels, config);
    let label = annotations::get(&labels, INJECT).and_then(parse_bool);
    label.unwrap_or(config.inject.default)
}

/// Returns whether a pod with these annotations may want a sidecar.
fn may_want_sidecar(pairs: &Pairs, by_default: bool, config: &Config) -> bool {
    let mut pairs = pairs.clone();
    remove_consul_keys(&mut pairs, config);
    annotations::get(&pairs, INJECT).map_or(by_default, |value| parse_bool(value) == Some(true))
}

/// Removes keys with Consul's prefix if the operator is configured to ignore them.
fn remove_consul_keys(pairs: &mut Pairs, config: &Config) {
    if config.inject.ignore_consul_annotations {
        annotations::remove_consul_keys(pairs);
    }
}

/// Counts sidecars by version. `known` holds the versions of the previous count, whose gauges may
/// need to be reset to zero.
async fn count_versions<S>(
    context: &Context<S>,
    known: &mut BTreeSet<String>,
) -> Result<(), kube::Error> {
    let kind = ApiResource::erase::<Pod>(&());
    let pods = Api::<InjectedPod>::all_with(context.client.clone(), &kind);
    let mut page = ListParams::default().labels(&injected_pods()).limit(PAGE_SIZE);
    let mut counts: BTreeMap<String, u32> =
        std::mem::take(known).into_iter().map(|version| (version, 0)).collect();
    loop {
        let found = pods.list(&page).await?;
        for container in found.iter().flat_map(|pod| &pod.spec.init_containers) {
            if container.name == SIDECAR {
                *counts.entry(image_version(&container.image).to_owned()).or_default() += 1;
            }
        }
        match next_page_token(&found) {
            Some(token) => page.continue_token = Some(token),
            None => break,
        }
    }
    for (version, count) in counts {
        gauge!(SIDECARS, "version" => version.clone()).set(count);
        if count > 0 {
            known.insert(version);
        }
    }
    Ok(())
}

/// Returns the tag or digest of an image.
fn image_version(image: &str) -> &str {
    let name = image.rsplit('/').next().unwrap_or_default();
    name.split_once('@').or_else(|| name.split_once(':')).map_or("latest", |(_, version)| version)
}

/// Returns the continue token of the next page, if any.
fn next_page_token<T: Clone>(page: &ObjectList<T>) -> Option<String> {
    page.metadata.continue_.clone().filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests;
