//! Merges the settings of a move into the stored config entries of both clusters.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use lictor_api::{
    names::ANY,
    types::config_entry::{
        EXPORTED_SERVICES, GLOBAL, MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
        SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    cluster::{Cluster, EXPORTS_NAME},
    entries::{
        Export, Exports, Fields, Intentions, Mesh, ProxyDefaults, Resolver, ServiceDefaults,
        Target, is_set,
    },
    intentions,
};

const TLS_1_3: &str = "TLSv1_3";

/// An entry to write.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) kind: &'static str,
    /// `KIND/NAME`.
    pub(super) title: String,
    pub(super) purpose: &'static str,
    /// The index of the stored entry, or 0 if there is none.
    pub(super) modify_index: u64,
    pub(super) document: Value,
}

/// The changes of each cluster, in the order of their writes.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) old: Vec<Change>,
    pub(super) new: Vec<Change>,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    pub(super) fn new(service: &str, old: &Cluster, new: &Cluster) -> anyhow::Result<Self> {
        let mut warnings = find_omissions(service, old, new)?;
        let old_changes = find_changes(service, old, old, &mut warnings)?;
        let new_changes = find_changes(service, old, new, &mut warnings)?;
        Ok(Self { old: old_changes, new: new_changes, warnings })
    }
}

/// L7 permissions need the protocol, and the intentions must be in place before the export.
/// COMPAT: Consul rejects a new failover target for an exported TCP service, so the export is last.
fn find_changes(
    service: &str,
    old: &Cluster,
    cluster: &Cluster,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Vec<Change>> {
    let changes = [
        edit(cluster, (MESH, MESH), "allow TLS 1.3", |it: &mut Mesh| allow_tls_1_3(it, cluster))?,
        edit(
            cluster,
            (SERVICE_DEFAULTS, service),
            "set the protocol",
            |it: &mut ServiceDefaults| set_protocol(it, (old, cluster), service),
        )?,
        edit(
            cluster,
            (SERVICE_INTENTIONS, service),
            "apply the old cluster's intentions to callers in both clusters",
            |it: &mut Intentions| intentions::merge(it, (old, cluster), service, warnings),
        )?,
        edit(
            cluster,
            (SERVICE_RESOLVER, service),
            "fail over to the peer",
            |it: &mut Resolver| add_failover(it, cluster, service, warnings),
        )?,
        edit(cluster, (EXPORTED_SERVICES, EXPORTS_NAME), "add the export", |it: &mut Exports| {
            add_export(it, &cluster.peer, service);
            Ok(())
        })?,
    ];
    let changes = Vec::from_iter(changes.into_iter().flatten());
    for change in changes.iter().filter(|it| it.document["Meta"]["external-source"] == "kubernetes")
    {
        warnings.push(format!(
            "a custom resource manages {} in the {} cluster, and a write is refused. Change the \
             resource instead.",
            change.title, cluster.role
        ));
    }
    Ok(changes)
}

/// Applies `merge` to the settings of an entry. Returns `None` if they stay the same.
fn edit<T: Clone + PartialEq + Serialize + DeserializeOwned>(
    cluster: &Cluster,
    (kind, name): (&'static str, &str),
    purpose: &'static str,
    merge: impl FnOnce(&mut T) -> anyhow::Result<()>,
) -> anyhow::Result<Option<Change>> {
    let stored: T = cluster.settings(kind, name)?;
    let mut merged = stored.clone();
    merge(&mut merged)?;
    if merged == stored {
        return Ok(None);
    }
    let mut fields = Fields::new();
    fields.insert("Kind".to_owned(), kind.into());
    if kind != MESH {
        fields.insert("Name".to_owned(), name.into());
    }
    fields.extend(serde_json::from_value::<Fields>(serde_json::to_value(merged)?)?);
    let index = cluster.document(kind, name).and_then(|it| it["ModifyIndex"].as_u64());
    Ok(Some(Change {
        kind,
        title: format!("{kind}/{name}"),
        purpose,
        modify_index: index.unwrap_or(0),
        document: Value::Object(fields),
    }))
}

fn allow_tls_1_3(entry: &mut Mesh, cluster: &Cluster) -> anyhow::Result<()> {
    if cluster.is_consul {
        let version = &mut entry.tls.outgoing.max_version;
        ensure!(
            matches!(version.as_str(), "" | "TLS_AUTO" | TLS_1_3),
            "Consul's mesh entry sets TLS.Outgoing.TLSMaxVersion to {version:?}, but lictor's \
             sidecars need {TLS_1_3:?}. Raise or remove that limit."
        );
        TLS_1_3.clone_into(version);
    }
    Ok(())
}

fn find_protocol(cluster: &Cluster, service: &str) -> anyhow::Result<String> {
    let own: ServiceDefaults = cluster.settings(SERVICE_DEFAULTS, service)?;
    let global: ProxyDefaults = cluster.settings(PROXY_DEFAULTS, GLOBAL)?;
    let fallback = global.config.get("protocol").and_then(Value::as_str).unwrap_or_default();
    let protocol = [own.protocol.as_str(), fallback].into_iter().find(|it| !it.is_empty());
    Ok(protocol.unwrap_or("tcp").to_ascii_lowercase())
}

fn set_protocol(
    entry: &mut ServiceDefaults,
    (old, cluster): (&Cluster, &Cluster),
    service: &str,
) -> anyhow::Result<()> {
    let protocol = find_protocol(old, service)?;
    if find_protocol(cluster, service)? != protocol {
        ensure!(
            entry.protocol.is_empty(),
            "{} has the protocol {:?}, but the old cluster uses {protocol:?}. Make them equal.",
            cluster.describe(SERVICE_DEFAULTS, service),
            entry.protocol
        );
        entry.protocol = protocol;
    }
    Ok(())
}

fn includes(export: &Export, service: &str) -> bool {
    export.name == ANY || export.name == service
}

fn add_export(entry: &mut Exports, peer: &str, service: &str) {
    let has_peer = |export: &Export| export.consumers.iter().any(|it| it.peer == peer);
    if entry.services.iter().any(|it| includes(it, service) && has_peer(it)) {
        return;
    }
    let consumer = Target { peer: peer.to_owned(), ..Target::default() };
    match entry.services.iter_mut().find(|it| it.name == service) {
        Some(export) => export.consumers.push(consumer),
        None => entry.services.push(Export {
            name: service.to_owned(),
            consumers: vec![consumer],
            other: Fields::new(),
        }),
    }
}

fn add_failover(
    entry: &mut Resolver,
    cluster: &Cluster,
    service: &str,
    warnings: &mut Vec<String>,
) -> anyhow::Result<()> {
    let title = cluster.describe(SERVICE_RESOLVER, service);
    ensure!(
        !entry.other.get("Redirect").is_some_and(is_set),
        "{title} has a Redirect, which excludes failover. Remove it, or move its target instead."
    );
    if entry.other.contains_key("Subsets") {
        warnings.push(format!(
            "{title} has subsets, but a call to a peer cannot select one. A subset without healthy \
             instances fails over to the peer's default subset, unless it has its own failover."
        ));
    }
    let failover = entry.failover.entry(ANY.to_owned()).or_default();
    let mut conflicts = ["Datacenters", "Service", "ServiceSubset", "SamenessGroup"].into_iter();
    if let Some(field) = conflicts.find(|it| failover.other.get(*it).is_some_and(is_set)) {
        bail!(
            "{title} fails over with {field}, which excludes a peer. Rewrite Failover[\"*\"] as a \
             list of Targets."
        );
    }
    let is_peer =
        |it: &Target| it.peer == cluster.peer && (it.service.is_empty() || it.service == service);
    match failover.targets.iter().position(is_peer) {
        Some(0) => {}
        Some(_) => warnings.push(format!(
            "{title} prefers other failover targets to the peer {:?}, so they get the moved calls.",
            cluster.peer
        )),
        // The moved instances replace local ones, so they precede all other targets.
        None => {
            check_accepts_new_target(cluster, service)?;
            let target = Target { peer: cluster.peer.clone(), ..Target::default() };
            failover.targets.insert(0, target);
        }
    }
    Ok(())
}

fn check_accepts_new_target(cluster: &Cluster, service: &str) -> anyhow::Result<()> {
    let exports: Exports = cluster.settings(EXPORTED_SERVICES, EXPORTS_NAME)?;
    let is_exported = exports.services.iter().any(|it| includes(it, service));
    ensure!(
        !(cluster.is_consul && is_exported && find_protocol(cluster, service)? == "tcp"),
        "Consul rejects a new failover target for {service:?}, because it is an exported TCP \
         service. Remove its export from Consul, which stops the peers' calls. Then repeat this \
         command, write its entries, and restore the exports to other peers."
    );
    Ok(())
}

/// Returns warnings about the old cluster's settings that do not follow the service.
fn find_omissions(service: &str, old: &Cluster, new: &Cluster) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for kind in [SERVICE_DEFAULTS, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER] {
        let mut missing: Fields = old.settings(kind, service)?;
        let present: Fields = new.settings(kind, service)?;
        missing.retain(|key, value| {
            !matches!(key.as_str(), "Protocol" | "Failover" | "Meta")
                && is_set(value)
                && !present.get(key).is_some_and(is_set)
        });
        if !missing.is_empty() {
            warnings.push(format!(
                "the new cluster lacks these fields of {kind}/{service}: {}. Copy those that you \
                 need, and repeat this command.",
                Vec::from_iter(missing.keys().map(String::as_str)).join(", ")
            ));
        }
    }
    let exports: Exports = old.settings(EXPORTED_SERVICES, EXPORTS_NAME)?;
    let exports = exports.services.iter().filter(|it| includes(it, service));
    let peers = BTreeSet::from_iter(exports.flat_map(|it| &it.consumers).map(|it| &it.peer));
    for peer in peers.into_iter().filter(|it| !it.is_empty() && **it != old.peer) {
        warnings.push(format!(
            "the peer {peer:?} of the old cluster loses {service:?} after the move, because an \
             export ignores failover. Peer it with the new cluster."
        ));
    }
    Ok(warnings)
}
