//! Configures cluster DNS to forward the mesh domain to the servers.
//!
//! The controller adds a forwarding rule to the DNS ConfigMaps that exist in `kube-system`, using
//! [`corefile`] to edit their text. These ConfigMaps are `coredns`, `coredns-custom` (if the
//! Corefile imports it) and `kube-dns`. NodeLocal DNSCache also reads `kube-dns`. The controller
//! restores the rule if it is removed, and updates the rule when the address of lictor's DNS
//! Service changes.
//!
//! This feature is opt-in. When it is disabled, the controller only removes any existing rule,
//! once.
//!
//! When the release namespace is deleted, the controller removes the rule immediately. Kubernetes
//! waits only five seconds before it deletes the namespace's contents, including the operator's
//! permissions.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ObjectReference, Pod, Service};
use kube::{
    Api, Client, Resource as _, ResourceExt as _,
    api::{DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions},
    core::PartialObjectMeta,
    runtime::reflector::Store,
};
use lictor_api::contract::OPERATOR;
use lictor_operator_base::contract::{MANAGED_BY_LABEL, STUB_DOMAIN};
use lictor_runtime::Tasks;
use tokio::sync::Notify;

use super::{DEBOUNCE_INTERVAL, PublishedNotices, RESYNC_INTERVAL, backoff, count_failure};
use lictor_operator_base::corefile::{self, EditError, Forward, Texts};

use crate::{
    catalog::registration::Notice,
    context::{Context, permanent_rejection},
    watch::{named, reflect},
};

const DNS_NAMESPACE: &str = "kube-system";
const COREDNS: &str = "coredns";
const CUSTOM_CONFIG_MAP: &str = "coredns-custom";
const KUBE_DNS: &str = "kube-dns";
const COREFILE_KEY: &str = "Corefile";
const STUB_DOMAINS_KEY: &str = "stubDomains";
/// Label selector of NodeLocal DNSCache pods.
const NODE_CACHE_SELECTOR: &str = "k8s-app=node-local-dns";

/// A failure to update a cluster DNS ConfigMap.
#[derive(Debug, thiserror::Error)]
pub enum CorednsError {
    /// The read failed. Nothing was changed.
    #[error("failed to read the cluster DNS configuration")]
    Read(#[source] kube::Error),
    /// The write failed, possibly because of a concurrent change.
    #[error("failed to write the cluster DNS configuration")]
    Write(#[source] kube::Error),
    /// The existing configuration prevents the edit.
    #[error("cannot safely edit the cluster DNS configuration")]
    Refused {
        /// The ConfigMap that could not be edited.
        about: Box<ObjectReference>,
        source: EditError,
    },
}

impl CorednsError {
    /// Returns the API server's message if the error is permanent.
    fn permanent_rejection(&self) -> Option<&str> {
        match self {
            Self::Read(error) | Self::Write(error) => permanent_rejection(error),
            Self::Refused { .. } => None,
        }
    }

    /// Returns whether a retry cannot succeed without an external change.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Refused { .. }) || self.permanent_rejection().is_some()
    }
}

type NamespaceMeta = PartialObjectMeta<Namespace>;

/// The result of configuring one kind of cluster DNS.
enum EditOutcome {
    /// The cluster does not run this kind of DNS.
    Absent,
    Unchanged,
    /// The ConfigMap was written. The string tells users when the change takes effect.
    Written(Box<ObjectReference>, &'static str),
}

pub fn start<S: Send + Sync + 'static>(tasks: &Tasks, context: &Arc<Context<S>>) {
    let (client, config) = (&context.client, &context.config);
    if !config.dns.manage {
        tasks.spawn_until_shutdown("controllers.coredns", remove(client.clone()));
        return;
    }
    let changed = Arc::new(Notify::new());
    // These watches only wake the controller. Each edit reads the current object from the API
    // server.
    let maps = Api::<ConfigMap>::namespaced(client.clone(), DNS_NAMESPACE);
    for name in [COREDNS, CUSTOM_CONFIG_MAP, KUBE_DNS] {
        reflect(tasks, maps.clone(), named(name), &changed);
    }
    let services = Api::<Service>::namespaced(client.clone(), &config.namespace);
    let services = reflect(tasks, services, named(&config.dns.service), &changed);
    let namespaces = Api::<NamespaceMeta>::all(client.clone());
    let namespaces = reflect(tasks, namespaces, named(&config.namespace), &changed);
    let work = run(Arc::clone(context), services, namespaces, changed);
    tasks.spawn_until_shutdown("controllers.coredns", work);
}

/// Removes any previous forwarding rule, then idles.
async fn remove(client: Client) {
    let mut backoff = backoff();
    while let Err(error) = clear(&client).await {
        let is_final = error.is_final();
        {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "failed to remove the mesh domain from cluster DNS");
        }
        if is_final {
            break;
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
    std::future::pending().await
}

async fn run<S: Send + Sync + 'static>(
    context: Arc<Context<S>>,
    services: Store<Service>,
    namespaces: Store<NamespaceMeta>,
    changed: Arc<Notify>,
) {
    let are_known = services.wait_until_ready().await.and(namespaces.wait_until_ready().await);
    if are_known.is_err() {
        return;
    }
    let (mut backoff, mut published) = (backoff(), PublishedNotices::default());
    loop {
        let service = services.state().pop();
        let namespace = namespaces.state().pop();
        let passed = match namespace.and_then(|own| own.metadata.deletion_timestamp.clone()) {
            Some(_) => clear(&context.client).await,
            None => reconcile(&context, service.as_deref(), &mut published).await,
        };
        let pause = match passed {
            Ok(()) => {
                backoff.reset_delay();
                RESYNC_INTERVAL
            }
            Err(error) => {
                let (error, pause): (&dyn std::error::Error, _) = (&error, backoff.next_pause());
                tracing::warn!(error, ?pause, "failed to configure cluster DNS");
                pause
            }
        };
        tokio::select! {
            () = changed.notified() => tokio::time::sleep(DEBOUNCE_INTERVAL).await,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Configures CoreDNS and kube-dns to forward the mesh domain to the cluster IP of `service`, which
/// is lictor's DNS Service. Does nothing if that Service has no cluster IP.
///
/// Tries all ConfigMaps before returning the first request error. A conflict with the existing
/// configuration is published as an Event instead.
async fn reconcile<S>(
    context: &Context<S>,
    service: Option<&Service>,
    published: &mut PublishedNotices,
) -> Result<(), CorednsError> {
    let Some((service, address)) = service.and_then(|one| Some((one, service_cluster_ip(one)?)))
    else {
        return Ok(());
    };
    let wanted = Forward { domain: context.config.domain.clone(), address };
    let route = format!("{} to {}", wanted.domain, wanted.address);
    let outcomes = [
        edit_coredns(&context.client, Some(&wanted)).await,
        edit_kube_dns(&context.client, Some(&wanted)).await,
    ];
    let (mut notices, mut result) = (Vec::new(), Ok(()));
    let notice = |about, note| Notice { about, reason: "DomainNotForwarded", note };
    if outcomes.iter().all(|outcome| matches!(outcome, Ok(EditOutcome::Absent))) {
        let note = format!(
            "{DNS_NAMESPACE} has neither ConfigMap {COREDNS} nor {KUBE_DNS}: configure cluster DNS \
             manually to forward {route}"
        );
        notices.push(notice(service.object_ref(&()), note));
    }
    // NodeLocal DNSCache sends only the cluster domain to CoreDNS. It takes other domains from the
    // `kube-dns` ConfigMap.
    if let [Ok(EditOutcome::Unchanged | EditOutcome::Written(..)), Ok(EditOutcome::Absent)] =
        &outcomes
    {
        match has_node_cache(&context.client).await {
            Ok(false) => {}
            Ok(true) => {
                let note = format!(
                    "pods use NodeLocal DNSCache, which does not forward {route} until \
                     {DNS_NAMESPACE} has a ConfigMap {KUBE_DNS}; an empty one is enough: \
                     kubectl -n {DNS_NAMESPACE} create configmap {KUBE_DNS}"
                );
                notices.push(notice(service.object_ref(&()), note));
            }
            Err(error) => result = Err(error),
        }
    }
    for outcome in outcomes {
        match outcome {
            Ok(EditOutcome::Absent | EditOutcome::Unchanged) => {}
            Ok(EditOutcome::Written(about, when)) => {
                tracing::info!(route, "configured cluster DNS");
                let note = format!("cluster DNS forwards {route} {when}");
                context.inform(&about, "DomainForwarded", "Forward", &note).await;
            }
            Err(CorednsError::Refused { about, source }) => {
                notices.push(notice(
                    *about,
                    format!("failed to configure forwarding of {route}: {source}"),
                ));
            }
            Err(error) => {
                if let Some(reason) = error.permanent_rejection() {
                    let note = format!("failed to configure forwarding of {route}: {reason}");
                    notices.push(notice(service.object_ref(&()), note));
                }
                result = result.and(Err(error));
            }
        }
    }
    published.publish(context, "Forward", notices).await;
    result.inspect_err(|_| count_failure("coredns"))
}

async fn has_node_cache(client: &Client) -> Result<bool, CorednsError> {
    let pods = Api::<PartialObjectMeta<Pod>>::namespaced(client.clone(), DNS_NAMESPACE);
    let found = pods.list(&ListParams::default().labels(NODE_CACHE_SELECTOR).limit(1)).await;
    found.map(|found| !found.items.is_empty()).map_err(CorednsError::Read)
}

fn service_cluster_ip(service: &Service) -> Option<String> {
    let address = service.spec.as_ref()?.cluster_ip.clone()?;
    (address != "None" && !address.is_empty()).then_some(address)
}

/// Removes the operator's forwarding rules. Tries all ConfigMaps before returning the first error.
///
/// If reading a ConfigMap is forbidden, the operator never added a rule. The chart grants read
/// permission when `dns.coredns.manage` is enabled, and Helm keeps that permission until the
/// release is uninstalled.
pub async fn clear(client: &Client) -> Result<(), CorednsError> {
    let edited = [edit_coredns(client, None).await, edit_kube_dns(client, None).await];
    edited.into_iter().try_for_each(|edited| match edited {
        Err(CorednsError::Read(kube::Error::Api(status))) if status.code == 403 => {
            tracing::debug!(reason = status.message, "nothing to remove from cluster DNS");
            Ok(())
        }
        edited => edited.map(drop),
    })
}

/// Writes the forwarding rule to the CoreDNS configuration, or removes the rule if `wanted` is
/// `None`.
async fn edit_coredns(
    client: &Client,
    wanted: Option<&Forward>,
) -> Result<EditOutcome, CorednsError> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), DNS_NAMESPACE);
    let Some(mut main) = read_config_map(&api, COREDNS).await? else {
        return Ok(EditOutcome::Absent);
    };
    let about = Box::new(main.object_ref(&()));
    let Some(corefile) = main.data.get_or_insert_default().get_mut(COREFILE_KEY) else {
        return Ok(EditOutcome::Absent);
    };
    let custom = read_config_map(&api, CUSTOM_CONFIG_MAP).await?;
    let keys = custom.as_ref().and_then(|custom| custom.data.clone()).unwrap_or_default();
    let texts = Texts { corefile: corefile.clone(), custom: keys };
    let edited = match corefile::edit(&texts, wanted) {
        Ok(edited) => edited,
        Err(source) => return Err(CorednsError::Refused { about, source }),
    };
    if edited == texts {
        return Ok(EditOutcome::Unchanged);
    }
    let when = if corefile::has_reload_plugin(&edited.corefile) {
        "once CoreDNS reloads: kubelet takes up to 90 seconds to update the file, and CoreDNS \
         checks it every 30 seconds"
    } else {
        "once CoreDNS is restarted, because its Corefile lacks the reload plugin: kubectl -n \
         kube-system rollout restart deployment/coredns"
    };
    // The forwarding block may be moving from the Corefile to `coredns-custom`. Write the Corefile
    // first, so that the block is never defined in both.
    if edited.corefile != texts.corefile {
        *corefile = edited.corefile;
        replace_config_map(&api, COREDNS, &main).await?;
    }
    if edited.custom != texts.custom {
        write_custom(&api, custom, edited.custom).await?;
    }
    Ok(EditOutcome::Written(about, when))
}

/// Writes the forwarding rule to the kube-dns stub domains, or removes the rule if `wanted` is
/// `None`.
async fn edit_kube_dns(
    client: &Client,
    wanted: Option<&Forward>,
) -> Result<EditOutcome, CorednsError> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), DNS_NAMESPACE);
    let Some(mut map) = read_config_map(&api, KUBE_DNS).await? else {
        return Ok(EditOutcome::Absent);
    };
    let about = Box::new(map.object_ref(&()));
    let own = map.annotations().get(STUB_DOMAIN).cloned();
    let data = map.data.get_or_insert_default();
    let before = data.get(STUB_DOMAINS_KEY).map_or("", String::as_str);
    let edited = match corefile::edit_stub_domains(before, own.as_deref(), wanted) {
        Ok(Some(edited)) => edited,
        Ok(None) => return Ok(EditOutcome::Unchanged),
        Err(source) => return Err(CorednsError::Refused { about, source }),
    };
    if edited.is_empty() {
        data.remove(STUB_DOMAINS_KEY);
    } else {
        data.insert(STUB_DOMAINS_KEY.to_owned(), edited);
    }
    let annotations = map.annotations_mut();
    annotations.remove(STUB_DOMAIN);
    annotations.extend(wanted.map(|wanted| (STUB_DOMAIN.to_owned(), wanted.domain.clone())));
    replace_config_map(&api, KUBE_DNS, &map).await?;
    Ok(EditOutcome::Written(about, "once kube-dns reloads, within two minutes"))
}

async fn read_config_map(
    api: &Api<ConfigMap>,
    name: &str,
) -> Result<Option<ConfigMap>, CorednsError> {
    api.get_opt(name).await.map_err(CorednsError::Read)
}

/// Replaces a ConfigMap. Its resource version makes a concurrent change fail with a conflict.
async fn replace_config_map(
    api: &Api<ConfigMap>,
    name: &str,
    map: &ConfigMap,
) -> Result<(), CorednsError> {
    let replaced = api.replace(name, &PostParams::default(), map).await;
    replaced.map(drop).map_err(CorednsError::Write)
}

/// Writes `keys` as the data of the `coredns-custom` ConfigMap. Creates the ConfigMap if `found` is
/// `None`. Deletes the ConfigMap if `keys` is empty and the operator created it.
async fn write_custom(
    api: &Api<ConfigMap>,
    found: Option<ConfigMap>,
    keys: BTreeMap<String, String>,
) -> Result<(), CorednsError> {
    let is_made =
        |map: &ConfigMap| map.labels().get(MANAGED_BY_LABEL).is_some_and(|by| by == OPERATOR);
    let written = match found {
        Some(map) if keys.is_empty() && is_made(&map) => {
            let unchanged = Preconditions { resource_version: map.resource_version(), uid: None };
            let parameters =
                DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
            api.delete(CUSTOM_CONFIG_MAP, &parameters).await.map(drop)
        }
        Some(mut map) => {
            map.data = Some(keys);
            return replace_config_map(api, CUSTOM_CONFIG_MAP, &map).await;
        }
        None => {
            let metadata = ObjectMeta {
                name: Some(CUSTOM_CONFIG_MAP.to_owned()),
                labels: Some([(MANAGED_BY_LABEL.to_owned(), OPERATOR.to_owned())].into()),
                ..ObjectMeta::default()
            };
            let map = ConfigMap { metadata, data: Some(keys), ..ConfigMap::default() };
            let parameters = PatchParams::apply(OPERATOR);
            api.patch(CUSTOM_CONFIG_MAP, &parameters, &Patch::Apply(map)).await.map(drop)
        }
    };
    written.map_err(CorednsError::Write)
}

#[cfg(test)]
mod tests;
