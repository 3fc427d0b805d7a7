//! Helpers for watching Kubernetes objects, as an event stream or as a cache with change
//! notifications.
//!
//! A cache holds every matching object in memory. If names and labels are enough, watch
//! `PartialObjectMeta<K>`, for which the API server sends only metadata.

pub(crate) mod cache;

use std::{fmt::Debug, hash::Hash, sync::Arc};

use futures_util::{Stream, StreamExt as _};
use kube::{
    Api, Resource,
    runtime::{
        WatchStreamExt as _,
        reflector::{self, Store},
        watcher,
    },
};
use lictor_runtime::Tasks;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

/// Each watch is restarted after this many seconds. If an API server's machine dies, its
/// connections stay open and silent, and only this timeout detects that.
const WATCH_SECONDS: u32 = 30;

/// Returns a stream of watch events. Strips `managedFields`, which is large and unused.
pub fn events<K>(
    api: Api<K>,
    config: watcher::Config,
) -> impl Stream<Item = Result<watcher::Event<K>, watcher::Error>> + Send
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    // Set `managed_fields` to `None` instead of clearing it, because a cleared `Vec` keeps its
    // allocation.
    watcher(api, config.timeout(WATCH_SECONDS))
        .modify(|object| object.meta_mut().managed_fields = None)
}

/// Calls `handle` for each of the [`events`], without caching. An interrupted watch is restarted,
/// with a new list if necessary.
pub fn follow<K>(
    tasks: &Tasks,
    api: Api<K>,
    config: watcher::Config,
    handle: impl FnMut(watcher::Event<K>) + Send + 'static,
) where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    K::DynamicType: Default,
{
    let kind = K::kind(&K::DynamicType::default()).into_owned();
    follow_kind(tasks, api, kind, config, handle);
}

/// Like [`follow`], for a type that does not know its kind.
pub fn follow_kind<K>(
    tasks: &Tasks,
    api: Api<K>,
    kind: String,
    config: watcher::Config,
    mut handle: impl FnMut(watcher::Event<K>) + Send + 'static,
) where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let events = events(api, config).default_backoff();
    tasks.spawn_until_shutdown("watch", async move {
        let mut events = std::pin::pin!(events);
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => handle(event),
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, kind, "watch interrupted");
                }
            }
        }
    });
}

/// Caches the objects that match `config`, and notifies `changed` after each change.
pub fn reflect<K>(
    tasks: &Tasks,
    api: Api<K>,
    config: watcher::Config,
    changed: &Arc<Notify>,
) -> Store<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Default + Eq + Hash + Clone + Send + Sync,
{
    let (store, mut writer) = reflector::store::<K>();
    let changed = Arc::clone(changed);
    follow(tasks, api, config, move |event| {
        writer.apply_watcher_event(&event);
        // Do not notify during a list, because the store is updated only when the list is complete.
        if !matches!(event, watcher::Event::Init | watcher::Event::InitApply(_)) {
            changed.notify_one();
        }
    });
    store
}

/// Returns a watch configuration that selects one object by name.
pub fn named(name: &str) -> watcher::Config {
    watcher::Config::default().fields(&format!("metadata.name={name}"))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;
    use tokio::sync::mpsc;

    use super::*;
    use crate::controllers::api_server;

    #[tokio::test]
    async fn watch_times_out_within_a_minute() {
        let (queries, mut asked) = mpsc::unbounded_channel();
        let (context, _server) = api_server::context(move |request| {
            let query = request.uri().query().unwrap_or_default().to_owned();
            if query.contains("watch=true") {
                drop(queries.send(query));
            }
            (200, json!({"metadata": {"resourceVersion": "1"}, "items": []}))
        })
        .await;
        let tasks = Tasks::new();
        follow(&tasks, Api::<Pod>::all(context.client.clone()), named("web"), |_| {});
        let query = asked.recv().await.unwrap();
        let seconds = query.split('&').find_map(|part| part.strip_prefix("timeoutSeconds="));
        assert!(seconds.unwrap().parse::<u32>().unwrap() < 60, "{query}");
    }
}
