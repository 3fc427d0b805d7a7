//! Tracks the injection settings of the namespaces, and the time since which they apply.
//!
//! Only a pod that was created after that time has missed its sidecar. An older pod must keep
//! running, because labeling a namespace or changing the chart's values restarts nothing. The first
//! installation does not count for a namespace with lictor's own label, because a GitOps tool can
//! start such pods seconds before the chart.
//!
//! The API server records when a label or the webhook configuration was last written. It does not
//! record when a label was removed, so a ConfigMap keeps the history of the namespaces in which a
//! removal could turn injection on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::{
    api::{
        admissionregistration::v1::MutatingWebhookConfiguration,
        core::v1::{ConfigMap, Namespace},
    },
    jiff::Timestamp,
};
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, ObjectMeta, Patch, PatchParams},
    core::PartialObjectMeta,
    runtime::watcher,
};
use lictor_api::contract::LICTOR_PREFIX;
use lictor_injection::namespace::NamespaceLabels;
use lictor_operator_base::{
    annotations::Pairs,
    config::Config,
    contract::{CA_BUNDLE_MANAGER, INJECT},
};
use lictor_runtime::Tasks;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::gap::NamespaceSettings;
use crate::{
    context::Context,
    watch::{cache::ObjectCache, follow},
};

/// The key of the [`History`] in its ConfigMap.
const HISTORY_KEY: &str = "namespaces.json";

type NamespaceMeta = PartialObjectMeta<Namespace>;
type LabelCache = Arc<Mutex<ObjectCache<Pairs>>>;

/// The Unix time at which each namespace was seen to turn injection on. `None` while it is off.
type History = BTreeMap<String, Option<i64>>;

#[derive(Debug, Default)]
pub(super) struct Namespaces {
    all: LabelCache,
    /// The namespaces that match the chart's selector.
    selected: LabelCache,
    settings: BTreeMap<String, NamespaceSettings>,
    /// The stored history. `None` until it has been read.
    history: Option<History>,
}

impl Namespaces {
    pub(super) fn watch<S>(tasks: &Tasks, context: &Context<S>, changed: &Arc<Notify>) -> Self {
        let namespaces = Self::default();
        let selector = context.config.inject.namespace_selector.as_str();
        for (cache, selector) in [(&namespaces.all, ""), (&namespaces.selected, selector)] {
            let (cache, changed) = (Arc::clone(cache), Arc::clone(changed));
            let api = Api::<NamespaceMeta>::all(context.client.clone());
            follow(tasks, api, watcher::Config::default().labels(selector), move |event| {
                let mut cache = cache.lock();
                if !cache.apply(event, |it| it.metadata.labels.unwrap_or_default()).is_empty() {
                    changed.notify_one();
                }
            });
        }
        namespaces
    }

    pub(super) fn is_synced(&self) -> bool {
        let caches = [&self.all, &self.selected];
        caches.iter().all(|cache| cache.lock().is_synced)
    }

    pub(super) fn settings(&self, name: &str) -> Option<NamespaceSettings> {
        self.settings.get(name).copied()
    }

    /// Recomputes the settings from the watched labels, and stores the history if it changed.
    pub(super) async fn refresh<S>(&mut self, context: &Context<S>) -> Result<(), kube::Error> {
        let config = &context.config;
        let turned_off = self.compute_settings(config);
        let maps = Api::<ConfigMap>::namespaced(context.client.clone(), &config.namespace);
        let name = format!("{}-injection-history", config.fullname);
        let stored = match self.history.take() {
            Some(history) => history,
            None => {
                let text = maps.get(&name).await?.data.unwrap_or_default().remove(HISTORY_KEY);
                text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
            }
        };
        let now = Timestamp::now().as_second();
        let existing = stored.iter().filter(|(name, _)| self.settings.contains_key(*name));
        let mut history: History =
            existing.map(|(name, since)| (name.clone(), since.or(Some(now)))).collect();
        history.extend(turned_off.into_iter().map(|name| (name, None)));
        if history != stored {
            let change = json!({"data": {HISTORY_KEY: json!(history).to_string()}});
            maps.patch(&name, &PatchParams::default(), &Patch::Merge(change)).await?;
        }
        self.history = Some(history);
        Ok(())
    }

    /// Returns the namespaces in which a label or the selector turns injection off.
    fn compute_settings(&mut self, config: &Config) -> BTreeSet<String> {
        let all = self.all.lock();
        let selected = self.selected.lock();
        let mut turned_off = BTreeSet::new();
        self.settings.clear();
        for (key @ (_, name), labels) in &all.known {
            let labels = NamespaceLabels::new(name, labels, config);
            let is_selected = selected.known.contains_key(key);
            if !config.excludes(name) && (!is_selected || labels.injects() == Ok(Some(false))) {
                turned_off.insert(name.clone());
            }
            let is_allowed = is_selected && !config.excludes(name);
            let is_transparent = labels.is_transparent().unwrap_or(Some(true));
            let settings = NamespaceSettings {
                is_allowed,
                // The chart's default does not ask for sidecars in an excluded namespace.
                injects: labels.injects_by_default(config)
                    && (is_allowed || labels.injects() != Ok(None)),
                is_transparent: is_transparent.unwrap_or(config.sidecar.transparent_proxy.enabled),
                has_transparent_label: is_transparent == Some(true),
                rejects_transparent_pods: labels.restrictive_pod_security().is_some()
                    && !config.sidecar.transparent_proxy.cni,
            };
            self.settings.insert(name.clone(), settings);
        }
        turned_off
    }

    /// Returns a Unix time since which the webhook should have injected every new pod of a
    /// namespace. Returns `None` if the namespace does not inject, or the time is unknown.
    pub(super) async fn injecting_since<S>(
        &self,
        context: &Context<S>,
        name: &str,
    ) -> Result<Option<i64>, kube::Error> {
        let (config, client) = (&context.config, &context.client);
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        let named = named.labels(&config.inject.namespace_selector);
        let namespace = Api::<NamespaceMeta>::all(client.clone()).list(&named).await?.items.pop();
        let injects = |it: &NamespaceMeta| {
            NamespaceLabels::new(name, it.labels(), config).injects_by_default(config)
        };
        let Some(namespace) = namespace.filter(injects) else { return Ok(None) };
        let webhooks = Api::<PartialObjectMeta<MutatingWebhookConfiguration>>::all(client.clone());
        let webhooks = webhooks.get(&config.webhook.configuration).await?;
        let has_own_label = namespace.labels().contains_key(&format!("{LICTOR_PREFIX}{INJECT}"));
        let labeled = last_write(&namespace.metadata, |fields| has_injection_label(fields, config));
        let configured =
            last_write(&webhooks.metadata, |fields| fields.get("f:webhooks").is_some());
        let times = [
            self.history.as_ref().and_then(|history| history.get(name).copied().unwrap_or(Some(0))),
            labeled.map(|time| unless_at_creation(time, &namespace.metadata)),
            configured.map(|time| {
                if has_own_label { unless_at_creation(time, &webhooks.metadata) } else { time }
            }),
        ];
        Ok(times.into_iter().try_fold(0, |latest, time| Some(time?.max(latest))))
    }
}

/// Returns the Unix time of a write to `object`, or 0 if that write created it.
fn unless_at_creation(time: i64, object: &ObjectMeta) -> i64 {
    let created = object.creation_timestamp.as_ref().map(|created| created.0.as_second());
    if created.is_some_and(|created| time <= created) { 0 } else { time }
}

/// Returns the Unix time of the latest write by a manager whose fields match. The fields themselves
/// may have changed earlier. Returns `None` if the object has no record of its writes.
fn last_write(object: &ObjectMeta, matches: impl Fn(&Value) -> bool) -> Option<i64> {
    let managers = object.managed_fields.as_ref()?.iter().filter(|entry| {
        entry.manager.as_deref() != Some(CA_BUNDLE_MANAGER)
            && entry.fields_v1.as_ref().is_some_and(|fields| matches(&fields.0))
    });
    let mut times = managers.map(|entry| Some(entry.time.as_ref()?.0.as_second()));
    times.try_fold(0, |latest, time| Some(time?.max(latest)))
}

/// Returns whether a manager's fields include a label that can turn injection on.
fn has_injection_label(fields: &Value, config: &Config) -> bool {
    let labels = fields.pointer("/f:metadata/f:labels").and_then(Value::as_object);
    let mut keys = labels.into_iter().flatten().filter_map(|(key, _)| key.strip_prefix("f:"));
    keys.any(|key| key.ends_with(INJECT) || config.inject.namespace_selector.contains(key))
}

#[cfg(test)]
impl Namespaces {
    /// Sets the labels of a namespace that matches the selector.
    pub(super) fn set_labels(&self, name: &str, labels: &Pairs) {
        for cache in [&self.all, &self.selected] {
            cache.lock().known.insert((String::new(), name.to_owned()), labels.clone());
        }
    }
}
