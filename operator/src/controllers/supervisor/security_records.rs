//! Saves the servers' [`SecurityRecords`] in a ConfigMap, and restores them at the end of a rebuild.
//!
//! The records include running pods, so that a pod that ends during an outage is revoked too.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::{api::core::v1::ConfigMap, jiff::Timestamp};
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use lictor_api::{
    error::chain,
    types::{
        claim::{ClaimChanges, EndedPod},
        config_entry::{ConfigEntry, SERVICE_INTENTIONS},
        rebuild::{LastCompleteState, RecordsLoss},
        security_records::{
            ACCEPT_LOSS_KEY, Origin, RECORDS_KEY, SECURITY_RECORDS_CONFIG_MAP as NAME,
            SecurityRecords,
        },
    },
};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{POLL_INTERVAL, checkpoint::REWRITE_INTERVAL};
use crate::{
    context::{Context, rebuild::Stage},
    controllers::{LastError, backoff, count_failure},
    servers::{Servers as _, ServersError, http::HttpServers},
};

/// Limits the load on etcd while pods change constantly.
const SAVED_BYTES_PER_SECOND: u64 = 32 << 10;
/// Keeps a request below the servers' size limit.
const PODS_PER_BATCH: usize = 1000;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Kubernetes(#[from] Box<kube::Error>),
    #[error(transparent)]
    Servers(#[from] ServersError),
    #[error("the ConfigMap is damaged")]
    Damaged(#[from] serde_json::Error),
    #[error("the ConfigMap is missing, empty or forbidden")]
    Missing,
    #[error("the ConfigMap is outdated, because its last write failed: {0}")]
    Outdated(String),
    #[error(
        "the servers' data may be from another installation, whose deleted pods the ConfigMap lacks"
    )]
    OtherInstallation,
}

/// The newest records that this process has read. They replace a ConfigMap that cannot be written.
pub(super) type LastRead = watch::Sender<Option<String>>;

fn api(context: &Context<HttpServers>) -> Api<ConfigMap> {
    Api::namespaced(context.client.clone(), &context.config.namespace)
}

/// Performs the last stage of a rebuild.
pub(super) async fn restore(
    context: &Context<HttpServers>,
    checkpoint: &LastCompleteState,
    last_read: &LastRead,
) -> Option<RecordsLoss> {
    context.rebuild.wait_for(Stage::SecurityRecords).await;
    let pass = context.rebuild.begin_pass(&[Stage::SecurityRecords]);
    let (mut backoff, mut last_error) = (backoff(), LastError::default());
    loop {
        let error = match try_restore(context, checkpoint, last_read).await {
            Ok(loss) => {
                pass.complete();
                return loss;
            }
            Err(error) => error,
        };
        count_failure("checkpoint");
        if last_error.is_new(&error) {
            tracing::warn!(
                config_map = NAME,
                error = chain(&error),
                "failed to restore the security records"
            );
        }
        pass.block(format!("the records of the ConfigMap {NAME}"));
        sleep(backoff.next_pause()).await;
    }
}

async fn try_restore(
    context: &Context<HttpServers>,
    checkpoint: &LastCompleteState,
    last_read: &LastRead,
) -> Result<Option<RecordsLoss>, Error> {
    let map = match api(context).get_opt(NAME).await {
        // COMPAT: an older chart has no such ConfigMap, and grants no access to it.
        Err(kube::Error::Api(status)) if status.code == 403 => None,
        other => other.map_err(Box::new)?,
    };
    let data = map.and_then(|map| map.data).unwrap_or_default();
    let has_lost_state = context.rebuild.has_lost_state();
    // Only a state that was lost after a checkpoint is certain to have had records.
    let is_needed = has_lost_state && checkpoint.position.is_some();
    let mut saved =
        select_records(&data, last_read.borrow().as_ref(), is_needed.then_some(checkpoint))?;
    // A new installation must not get the entries in the kept records of an earlier one.
    saved.version.take_if(|_| !has_lost_state);
    let origin = apply(&context.servers, &saved).await?.filter(|_| has_lost_state);
    let is_accepted = is_loss_accepted(&data);
    let uncovered = origin.filter(|it| is_accepted || !covers(&data, &saved, it));
    if uncovered.is_some() && !is_accepted {
        // They are applied, and would hide the records that an administrator now copies in.
        last_read.send_replace(None);
        return Err(Error::OtherInstallation);
    }
    if data.contains_key(ACCEPT_LOSS_KEY) {
        let patch = Patch::Merge(json!({"data": {ACCEPT_LOSS_KEY: null}}));
        api(context).patch(NAME, &PatchParams::default(), &patch).await.map_err(Box::new)?;
    }
    Ok(uncovered.map(|origin| {
        tracing::warn!(
            config_map = NAME,
            "continuing without complete records; deleted pods may be trusted again"
        );
        RecordsLoss { time: Timestamp::now().as_second(), roots: origin.roots }
    }))
}

fn is_loss_accepted(data: &BTreeMap<String, String>) -> bool {
    data.get(ACCEPT_LOSS_KEY).is_some_and(|it| it == "true")
}

/// The ConfigMap has this key for each CA whose pods it has recorded.
fn coverage_key(origin: &Origin) -> String {
    format!("trust-domain.{}", origin.trust_domain)
}

/// Returns whether the servers or the ConfigMap know all pods of the servers' CA.
fn covers(data: &BTreeMap<String, String>, saved: &SecurityRecords, origin: &Origin) -> bool {
    origin.has_whole_history
        || data.contains_key(&coverage_key(origin))
        || saved.origin.as_ref().is_some_and(|it| it.trust_domain == origin.trust_domain)
}

/// Fails unless the records are complete for the `lost` state.
fn select_records(
    data: &BTreeMap<String, String>,
    last_read: Option<&String>,
    lost: Option<&LastCompleteState>,
) -> Result<SecurityRecords, Error> {
    let text = last_read.or(data.get(RECORDS_KEY)).ok_or(Error::Missing);
    let records = text.and_then(|text| Ok(serde_json::from_str(text)?));
    if is_loss_accepted(data) {
        return Ok(records.unwrap_or_default());
    }
    match (records, lost.map(|it| &it.records_error)) {
        (Err(Error::Missing), None) => Ok(SecurityRecords::default()),
        (_, Some(Some(error))) if last_read.is_none() => Err(Error::Outdated(error.clone())),
        (records, _) => records,
    }
}

async fn apply(servers: &HttpServers, saved: &SecurityRecords) -> Result<Option<Origin>, Error> {
    let version = saved.version.as_ref().map(|it| json!(it).to_string());
    let query = version.as_deref().map(|json| ("version", json));
    let Some(current) = servers.security_records(query.as_slice()).await? else { return Ok(None) };
    for ended in ended_pods(saved, &current).chunks(PODS_PER_BATCH) {
        servers.claim(&ClaimChanges { ended: ended.to_vec(), ..<_>::default() }).await?;
    }
    let [deleted, written] = entry_changes(saved, &current);
    for entry in deleted {
        servers.remove_entry(entry).await?;
    }
    for entry in written {
        servers.overwrite_entry(entry).await?;
    }
    Ok(current.origin)
}

/// Returns the saved pods that the rebuild has neither registered nor revoked.
fn ended_pods(saved: &SecurityRecords, current: &SecurityRecords) -> Vec<EndedPod> {
    let mut ended = Vec::new();
    for (service, pods) in &saved.pods {
        let known = current.pods.get(service);
        let missing = pods.0.iter().filter(|pod| known.is_none_or(|it| !it.0.contains(pod)));
        ended.extend(
            missing.map(|pod| EndedPod { service: service.clone(), uid: pod.uid_prefix() }),
        );
    }
    ended
}

/// Returns the entries to delete, and those to write. Secondaries cannot write to a primary that has
/// lost its history, so only then are the saved entries certain to be newer.
fn entry_changes<'a>(
    saved: &'a SecurityRecords,
    current: &'a SecurityRecords,
) -> [Vec<&'a ConfigEntry>; 2] {
    if !current.is_version_lost {
        return <_>::default();
    }
    let key = |entry: &'a ConfigEntry| (entry.kind(), entry.name());
    let mut stored = BTreeMap::from_iter(current.remote_entries.iter().map(|it| (key(it), it)));
    let written =
        saved.remote_entries.iter().filter(|it| stored.remove(&key(it)) != Some(it)).collect();
    let operators = BTreeSet::from_iter(saved.remote_entries.iter().map(ConfigEntry::operator));
    stored
        .retain(|(kind, _), it| *kind == SERVICE_INTENTIONS && operators.contains(&it.operator()));
    [stored.into_values().collect(), written]
}

/// Passes the error of each write to `report`. Never returns.
pub(super) async fn keep_saved(
    context: &Context<HttpServers>,
    last_read: &LastRead,
    report: impl Fn(Option<String>),
) {
    let (mut saved, mut rewrite_at, mut last_error) =
        (String::new(), Instant::now(), LastError::default());
    let mut pause = Duration::ZERO;
    loop {
        sleep(pause).await;
        pause = POLL_INTERVAL;
        // The other controllers report unreachable servers.
        let Ok(Some(records)) = read(context).await else { continue };
        let text = json!(records).to_string();
        last_read.send_replace(Some(text.clone()));
        pause += Duration::from_secs(text.len() as u64 / SAVED_BYTES_PER_SECOND);
        if text == saved && Instant::now() < rewrite_at {
            continue;
        }
        let mut data = BTreeMap::from([(RECORDS_KEY.to_owned(), text.as_str())]);
        data.extend(records.origin.map(|origin| (coverage_key(&origin), "")));
        let patch = Patch::Merge(json!({"data": data}));
        let Err(error) = api(context).patch(NAME, &PatchParams::default(), &patch).await else {
            (saved, rewrite_at, last_error) =
                (text, Instant::now() + REWRITE_INTERVAL, <_>::default());
            report(None);
            continue;
        };
        count_failure("checkpoint");
        let reason = match &error {
            kube::Error::Api(status) => status.message.clone(),
            other => chain(other),
        };
        if last_error.is_new(&error) {
            tracing::warn!(
                config_map = NAME,
                error = reason,
                "failed to save the security records"
            );
        }
        report(Some(reason));
    }
}

async fn read(context: &Context<HttpServers>) -> Result<Option<SecurityRecords>, ServersError> {
    let records = context.servers.security_records(&[("cluster", &context.config.cluster)]).await?;
    // The fence is checked before the read, so a restore could have come in between.
    context.servers.rebuild_status().await?;
    Ok(records)
}

#[cfg(test)]
mod tests {
    use lictor_api::{
        contract::{META_K8S_CLUSTER, META_SOURCE_DATACENTER},
        pod::PodId,
    };

    use super::*;

    #[test]
    fn rebuild_waits_for_complete_records_unless_their_loss_is_accepted() {
        let valid = r#"{"Pods": {"web": ""}}"#.to_owned();
        let [current, outdated] = [None, Some("too long".to_owned())]
            .map(|records_error| LastCompleteState { records_error, ..<_>::default() });
        // The numbers of restored services, without and with the acceptance.
        for (stored, last_read, lost, expected) in [
            (None, None, None, [Some(0); 2]),
            (None, None, Some(&current), [None, Some(0)]),
            (Some("{bad"), None, Some(&current), [None, Some(0)]),
            (Some(&*valid), None, Some(&current), [Some(1); 2]),
            (Some(&*valid), None, Some(&outdated), [None, Some(1)]),
            (Some("{}"), Some(&valid), Some(&outdated), [Some(1); 2]),
        ] {
            let found = ["false", "true"].map(|accept| {
                let mut data = BTreeMap::from([(ACCEPT_LOSS_KEY.to_owned(), accept.to_owned())]);
                data.extend(stored.map(|text| (RECORDS_KEY.to_owned(), text.to_owned())));
                select_records(&data, last_read, lost).ok().map(|it| it.pods.len())
            });
            assert_eq!(found, expected, "{stored:?} {lost:?}");
        }
    }

    #[test]
    fn records_cover_their_own_cas_and_a_new_one() {
        let origin = |name: &str| Origin { trust_domain: name.to_owned(), ..<_>::default() };
        let data = BTreeMap::from([(coverage_key(&origin("first")), String::new())]);
        let saved = SecurityRecords { origin: Some(origin("last")), ..<_>::default() };
        for (name, has_whole_history, expected) in [
            ("first", false, true),
            ("last", false, true),
            ("other", true, true),
            ("other", false, false),
        ] {
            let origin = Origin { has_whole_history, ..origin(name) };
            assert_eq!(covers(&data, &saved, &origin), expected, "{origin:?}");
        }
    }

    #[test]
    fn only_pods_that_lost_their_name_are_revoked() {
        let [saved, current] =
            [[("web", 1), ("web", 2), ("db", 3)], [("web", 1), ("api", 3), ("web", 4)]].map(
                |pods| {
                    let mut records = SecurityRecords::default();
                    for (service, id) in pods {
                        records.pods.entry(service.to_owned()).or_default().0.insert(PodId(id));
                    }
                    records
                },
            );
        let ended = ended_pods(&saved, &current);
        let ended = ended.iter().map(|it| (&*it.service, PodId::of_uid(&it.uid).unwrap().0));
        assert_eq!(Vec::from_iter(ended), [("db", 3), ("web", 2)]);
    }

    #[test]
    fn saved_entries_apply_only_after_a_loss_of_history() {
        let entry = |text: &str| {
            let [datacenter, name, action] =
                Vec::from_iter(text.split(['/', '='])).try_into().unwrap();
            let entry = json!({
                "Kind": SERVICE_INTENTIONS, "Name": name, "Sources": [{"Name": "web", "Action": action}],
                "Meta": {META_SOURCE_DATACENTER: datacenter, META_K8S_CLUSTER: "east"},
            });
            ConfigEntry::read(entry).unwrap()
        };
        let lists =
            ["dc2/a=deny dc2/b=deny dc2/c=deny", "dc2/a=deny dc2/b=allow dc2/d=allow dc3/e=deny"];
        for (is_version_lost, expected) in [(true, ["d", "bc"]), (false, ["", ""])] {
            let [saved, current] = lists.map(|list| SecurityRecords {
                remote_entries: list.split(' ').map(entry).collect(),
                is_version_lost,
                ..<_>::default()
            });
            let names =
                |list: Vec<&ConfigEntry>| String::from_iter(list.iter().map(|it| it.name()));
            assert_eq!(entry_changes(&saved, &current).map(names), expected);
        }
    }
}
