//! Tracks the resources of one kind on a stream.
//!
//! Envoy rejects a response as a whole, and may have applied a part of it. The resources of such a
//! response become suspects, and are sent one by one. One bad resource then blocks no other.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lictor_api::{
    mesh::{CONFIG_REJECTED, MAX_REPORTED_TEXT_BYTES},
    names::prefix,
};

use super::listeners::is_version_of_consul;
use crate::{
    inbound::filters::REMOTE_PROVIDERS,
    recording::original_version,
    request::Request,
    resource::{Content, Kind, Problem, Resource},
};

/// Estimated memory of a map entry, without its strings.
const ENTRY_BYTES: usize = 64;
/// Envoy prints a whole invalid message. The reason follows this text.
const VALIDATION_MARKER: &str = "Proto constraint validation failed";

#[derive(Default)]
pub(super) struct Channel {
    is_requested: bool,
    has_responded: bool,
    subscribed: BTreeSet<String>,
    /// The version of each resource that Envoy has. An empty version is unknown.
    versions: BTreeMap<String, String>,
    /// The filters that Envoy has accepted on an earlier stream, until it accepts them on this one.
    earlier_versions: BTreeMap<String, String>,
    suspects: BTreeSet<String>,
    rejected: BTreeMap<String, Rejected>,
    /// The nonce and the content of the response that Envoy has not acknowledged.
    in_flight: Option<(String, Batch)>,
}

struct Rejected {
    version: String,
    /// The [`Item::choice`] to use instead.
    next_choice: usize,
    problem: Problem,
}

/// The content of one response.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    pub(super) removed: Vec<String>,
}

pub(super) struct Item {
    pub(super) resource: Arc<Resource>,
    /// 0 selects the resource's own content, and 1 its first fallback.
    choice: usize,
    /// Whether Envoy may have seen these bytes last, but must apply them again.
    pub(super) may_repeat: bool,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.removed.is_empty()
    }
}

impl Item {
    pub(super) fn content(&self) -> Option<&Content> {
        match self.choice.checked_sub(1) {
            None => Some(&self.resource.content),
            Some(position) => self.resource.fallbacks.get(position)?.as_ref(),
        }
    }
}

impl Channel {
    pub(super) fn can_send(&self) -> bool {
        self.is_requested && self.in_flight.is_none()
    }

    pub(super) fn awaits_acknowledgement(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(super) fn has_responded(&self) -> bool {
        self.has_responded
    }

    pub(super) fn has_current_version(&self, resource: &Resource) -> bool {
        self.versions.get(&resource.name) == Some(&resource.content.version)
    }

    /// Returns whether Envoy has accepted or rejected any version of a resource.
    pub(super) fn has_answer_for(&self, name: &str) -> bool {
        self.versions.contains_key(name) || self.rejected.contains_key(name)
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.rejected.values().map(|rejected| &rejected.problem)
    }

    pub(super) fn is_removing(&self, name: &String) -> bool {
        self.in_flight.as_ref().is_some_and(|(_, batch)| batch.removed.contains(name))
    }

    pub(super) fn name_bytes(&self) -> usize {
        let versions = self
            .versions
            .iter()
            .chain(&self.earlier_versions)
            .map(|(name, version)| name.len() + version.len());
        let names = self.subscribed.iter().map(String::len);
        names.chain(versions).map(|bytes| bytes + ENTRY_BYTES).sum()
    }

    pub(super) fn receive(&mut self, kind: Kind, request: Request) {
        let acknowledged = self.in_flight.take_if(|(nonce, _)| *nonce == request.response_nonce);
        match (acknowledged, request.rejection) {
            (None, _) => {}
            (Some((_, batch)), None) => self.accept(batch),
            (Some((_, batch)), Some(rejection)) => self.reject(batch, &rejection.message),
        }
        let is_first = !std::mem::replace(&mut self.is_requested, true);
        if kind.is_wildcard() {
            // Consul's clusters stay, because the requests on draining connections still use them.
            let is_tracked = |version: &str| {
                is_first && !(kind == Kind::Cluster && is_version_of_consul(version))
            };
            self.versions
                .extend(request.initial_versions.into_iter().filter(|(_, it)| is_tracked(it)));
            return;
        }
        if is_first && kind == Kind::HttpFilter {
            self.earlier_versions = request.initial_versions;
        }
        // The initial versions are ignored, because a warming cluster or listener needs a response
        // even if nothing has changed.
        for name in request.unsubscribe {
            self.forget_version(&name);
            self.rejected.remove(&name);
            self.suspects.remove(&name);
            self.subscribed.remove(&name);
        }
        for name in request.subscribe {
            self.forget_version(&name);
            self.subscribed.insert(name);
        }
    }

    /// Makes the next response include a resource that Envoy has requested by name.
    pub(super) fn forget_version(&mut self, name: &str) {
        self.versions.remove(name);
        if let Some((_, batch)) = &mut self.in_flight {
            batch.items.retain(|item| item.resource.name != name);
        }
    }

    pub(super) fn forget_outdated_rejections(&mut self, all: &BTreeMap<String, Arc<Resource>>) {
        self.suspects.retain(|name| all.contains_key(name));
        self.rejected.retain(|name, rejected| {
            all.get(name).is_some_and(|resource| resource.content.version == rejected.version)
        });
    }

    pub(super) fn retry_rejected(&mut self) {
        self.suspects.extend(self.rejected.keys().cloned());
    }

    pub(super) fn reload(&mut self, name: &str) {
        self.versions.get_mut(name).into_iter().for_each(String::clear);
    }

    /// Returns the differences between `all` and what Envoy has.
    pub(super) fn changes(&self, kind: Kind, all: &BTreeMap<String, Arc<Resource>>) -> Batch {
        let mut batch = Batch::default();
        for (name, resource) in all {
            let version = self.versions.get(name);
            let is_kept = |end: &String| version.is_some_and(|it| it.ends_with(end));
            if !kind.is_wildcard() && !self.subscribed.contains(name)
                || self.has_current_version(resource)
                || resource.kept_versions.iter().any(is_kept)
            {
                continue;
            }
            let rejected = self.rejected.get(name).filter(|_| !self.suspects.contains(name));
            let choice = rejected.map_or(0, |rejected| rejected.next_choice);
            let may_repeat = resource.reads_files
                || choice > 0
                || self.suspects.contains(name)
                // A mark would replace that filter without removing its refresh clusters.
                || name != REMOTE_PROVIDERS && self
                    .earlier_versions
                    .get(name)
                    .is_some_and(|it| original_version(it) != resource.content.version);
            let item = Item { resource: resource.clone(), choice, may_repeat };
            match item.content() {
                Some(content) if version != Some(&content.version) => batch.items.push(item),
                None if choice <= resource.fallbacks.len() && version.is_some() => {
                    batch.removed.push(name.clone());
                }
                _ => {}
            }
        }
        // Envoy unsubscribes from the other kinds. Until then, it may still use their last version.
        if kind.is_wildcard() {
            let gone = self.versions.keys().filter(|name| !all.contains_key(*name));
            batch.removed.extend(gone.cloned());
        }
        batch
    }

    /// Reduces `batch` to one resource if Envoy may reject it. Removals go first, because they can
    /// free a port.
    pub(super) fn isolate_suspect(&self, batch: &mut Batch) {
        let is_suspect =
            |item: &Item| item.choice > 0 || self.suspects.contains(&item.resource.name);
        let Some(position) = batch.items.iter().position(is_suspect) else { return };
        let suspect = batch.items.swap_remove(position);
        batch.items = Vec::from_iter(batch.removed.is_empty().then_some(suspect));
    }

    pub(super) fn record_sent(&mut self, nonce: String, batch: Batch) {
        self.has_responded = true;
        self.in_flight = Some((nonce, batch));
    }

    fn accept(&mut self, batch: Batch) {
        for name in &batch.removed {
            self.versions.remove(name);
        }
        for item in &batch.items {
            let name = &item.resource.name;
            self.suspects.remove(name);
            self.earlier_versions.remove(name);
            if item.choice == 0 {
                self.rejected.remove(name);
            }
            self.versions.extend(item.content().map(|it| (name.clone(), it.version.clone())));
        }
    }

    fn reject(&mut self, batch: Batch, reason: &str) {
        match &batch.items[..] {
            // Repeating a removal would not help.
            [] => self.accept(batch),
            [item] if batch.removed.is_empty() => {
                let resource = &item.resource;
                self.suspects.remove(&resource.name);
                // The fallback is sent again, because it may read files too.
                self.versions.entry(resource.name.clone()).and_modify(String::clear);
                let rejected = self.rejected.entry(resource.name.clone()).or_insert(Rejected {
                    version: resource.content.version.clone(),
                    next_choice: 0,
                    problem: describe_rejection(resource, reason),
                });
                rejected.next_choice = match resource.kind {
                    // An earlier fallback may work by now.
                    Kind::HttpFilter => item.choice + 1,
                    _ => rejected.next_choice.max(item.choice + 1),
                };
            }
            items => {
                for name in items.iter().map(|item| &item.resource.name) {
                    self.versions.insert(name.clone(), String::new());
                    self.suspects.insert(name.clone());
                }
            }
        }
    }
}

fn describe_rejection(resource: &Resource, reason: &str) -> Problem {
    let reason = match resource.kind {
        // The reason could quote the private key.
        Kind::Secret => "see Envoy's log",
        _ => reason.find(VALIDATION_MARKER).map_or(reason, |start| &reason[start..]),
    };
    // Envoy starts with the name of the listener or cluster.
    let named = reason.split_once(&format!("(s) {}: ", resource.name));
    let reason = prefix(named.map_or(reason, |(_, rest)| rest).trim(), MAX_REPORTED_TEXT_BYTES);
    let reason = reason.replace(char::is_control, " ");
    let (noun, name) = (resource.kind.noun(), &resource.name);
    Problem {
        result: CONFIG_REJECTED,
        upstream: resource.upstream.clone(),
        message: format!("Envoy rejected the {noun} {name:?}: {reason}"),
    }
}
