//! The state of one xDS stream: what Envoy has, and what it gets next.
//!
//! A route or listener is sent only when the clusters are ready, and a cluster is removed only when
//! nothing refers to it. Certificates and intentions never wait for other resources.
//!
//! INVARIANT: each kind has at most one unacknowledged response. A slow Envoy therefore gets the
//! newest resources in fewer responses, and nothing is queued.

mod channel;

use std::{collections::BTreeMap, sync::Arc};

use envoy_types::pb::{
    envoy::service::discovery::v3::{self as discovery, DeltaDiscoveryResponse},
    google::protobuf::Any,
};
use prost::Message as _;

use self::channel::{Batch, Channel};
use crate::{
    request::Request,
    resource::{Kind, Problem, Resource, Resources, SOCKET_MODE_MARKER},
};

/// Maximum memory for the names of one kind that Envoy requests or claims to have.
const MAX_NAME_BYTES: usize = 8 << 20;

#[derive(Debug, thiserror::Error)]
#[error("the stream's resource names exceed {MAX_NAME_BYTES} bytes")]
pub struct TooManyNames;

#[derive(Default)]
pub struct Session {
    resources: Option<Resources>,
    channels: [Channel; Kind::ALL.len()],
    /// The endpoints of the clusters in the last response. Envoy acknowledges a cluster only when
    /// it has the endpoints, so they must outlive a change of `resources`.
    promised: BTreeMap<String, Arc<Resource>>,
    responses: u64,
    is_closing_socket: bool,
}

impl Session {
    pub fn set_resources(&mut self, resources: Resources) {
        for kind in Kind::ALL {
            self.channels[kind as usize].forget_outdated_rejections(resources.of(kind));
        }
        self.resources = Some(resources);
    }

    /// Applies a request. One for an unknown type is ignored.
    ///
    /// # Errors
    /// The stream must end.
    pub fn receive(&mut self, request: Request) -> Result<(), TooManyNames> {
        let Some(kind) = Kind::of_type_url(&request.type_url) else {
            return Ok(());
        };
        let adds_names = !request.subscribe.is_empty() || !request.initial_versions.is_empty();
        let channel = &mut self.channels[kind as usize];
        channel.receive(kind, request);
        if let Some(resources) = &self.resources {
            channel.forget_outdated_rejections(resources.of(kind));
        }
        if adds_names && channel.name_bytes() > MAX_NAME_BYTES {
            return Err(TooManyNames);
        }
        if !self.channel(Kind::Cluster).awaits_acknowledgement() {
            self.promised.clear();
        }
        Ok(())
    }

    /// Returns an encoded `DeltaDiscoveryResponse`, or `None` if there is nothing to send now.
    pub fn next_response(&mut self) -> Option<Vec<u8>> {
        let resources = self.resources.as_ref()?;
        let next = |kind| Some((kind, self.next_batch(resources, kind)?));
        let (kind, batch) = Kind::ALL.into_iter().find_map(next)?;
        self.responses += 1;
        let nonce = self.responses.to_string();
        let response = encode_response(kind, &batch, nonce.clone());
        for (kind, name) in batch.items.iter().flat_map(|item| &item.resource.dependents) {
            self.channels[*kind as usize].forget_version(name);
            if let Some(endpoints) = resources.of(*kind).get(name)
                && *kind == Kind::Endpoints
            {
                self.promised.insert(name.clone(), endpoints.clone());
            }
        }
        self.is_closing_socket |= closes_socket(&batch);
        self.channels[kind as usize].record_sent(nonce, batch);
        Some(response)
    }

    /// Returns true once after Envoy has acknowledged the removal of a Unix socket. Envoy closes the
    /// socket a moment later, and until then a new listener at that path would inherit it.
    pub fn take_closed_socket(&mut self) -> bool {
        !self.channel(Kind::Listener).awaits_acknowledgement()
            && std::mem::take(&mut self.is_closing_socket)
    }

    /// Sends the rejected resources again. A port may have become free, or a file readable.
    pub fn retry_rejected(&mut self) {
        self.channels.iter_mut().for_each(Channel::retry_rejected);
    }

    /// Returns Envoy's rejections, followed by the problems of the translation.
    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        let translated = self.resources.iter().flat_map(|resources| &resources.problems);
        self.channels.iter().flat_map(Channel::problems).chain(translated)
    }

    pub fn awaits_acknowledgement(&self) -> bool {
        self.channels.iter().any(Channel::awaits_acknowledgement)
    }

    pub fn has_sent_listeners(&self) -> bool {
        self.channel(Kind::Listener).has_responded()
    }

    fn channel(&self, kind: Kind) -> &Channel {
        &self.channels[kind as usize]
    }

    fn next_batch(&self, resources: &Resources, kind: Kind) -> Option<Batch> {
        let channel = self.channel(kind);
        if !channel.can_send() {
            return None;
        }
        let mut batch = channel.changes(kind, resources.of(kind));
        match kind {
            Kind::Endpoints => {
                let mut outdated = self.promised.clone();
                outdated.retain(|name, _| !resources.of(kind).contains_key(name));
                batch.items.extend(channel.changes(kind, &outdated).items);
            }
            // Envoy acknowledges the repetition of a rejected filter without applying it, so filters
            // cannot be isolated after a rejection.
            Kind::HttpFilter => batch.items.truncate(1),
            Kind::Cluster if !batch.removed.is_empty() && !self.are_routes_current(resources) => {
                batch.removed.clear();
            }
            Kind::Listener | Kind::Routes
                if batch.items.iter().any(|item| item.resource.needs_clusters())
                    && !self.are_clusters_ready(resources) =>
            {
                // Envoy reports readiness after the first listeners, so that list must be complete.
                if kind == Kind::Listener && !channel.has_responded() {
                    return None;
                }
                batch.items.retain(|item| !item.resource.needs_clusters());
            }
            _ => {}
        }
        if closes_socket(&batch) {
            batch.items.clear();
        }
        channel.isolate_suspect(&mut batch);
        let is_awaited = kind.is_wildcard() && !channel.has_responded();
        (is_awaited || !batch.is_empty()).then_some(batch)
    }

    /// Returns whether Envoy has all clusters, each with some version of its endpoints.
    fn are_clusters_ready(&self, resources: &Resources) -> bool {
        let (clusters, all) = (self.channel(Kind::Cluster), resources.of(Kind::Cluster));
        let accepted = all.values().filter(|cluster| clusters.has_current_version(cluster));
        let mut endpoints = accepted.flat_map(|cluster| &cluster.dependents);
        clusters.can_send()
            && clusters.changes(Kind::Cluster, all).items.is_empty()
            && endpoints.all(|(kind, name)| self.channel(*kind).has_answer_for(name))
    }

    /// Returns whether no listener or route in Envoy can refer to a removed cluster.
    fn are_routes_current(&self, resources: &Resources) -> bool {
        let is_current = |kind: Kind| {
            let channel = self.channel(kind);
            !channel.awaits_acknowledgement()
                && channel.changes(kind, resources.of(kind)).is_empty()
        };
        self.channel(Kind::Listener).has_responded()
            && [Kind::HttpFilter, Kind::Listener, Kind::Routes].into_iter().all(is_current)
            && self.channel(Kind::Routes).problems().next().is_none()
    }
}

fn closes_socket(batch: &Batch) -> bool {
    batch.removed.iter().any(|name| name.contains(SOCKET_MODE_MARKER))
}

fn encode_response(kind: Kind, batch: &Batch, nonce: String) -> Vec<u8> {
    let resources = batch.items.iter().filter_map(|item| {
        let content = item.content()?;
        Some(discovery::Resource {
            name: item.resource.name.clone(),
            version: content.version.clone(),
            resource: Some(Any { type_url: kind.type_url().into(), value: content.bytes.clone() }),
            ..discovery::Resource::default()
        })
    });
    let response = DeltaDiscoveryResponse {
        type_url: kind.type_url().to_owned(),
        resources: resources.collect(),
        removed_resources: batch.removed.clone(),
        nonce,
        ..DeltaDiscoveryResponse::default()
    };
    response.encode_to_vec()
}

#[cfg(test)]
mod tests;
