//! Keeps routes within the size limits of the servers and the gateways.

use std::collections::BTreeSet;

use lictor_api::types::gateway_api::{
    MAX_GATEWAY_BYTES, MAX_RECORD_BYTES, ObjectName, RouteRecord,
};
use lictor_validation::quote;
use prost::Message as _;

use super::parent::Parent;
use crate::{gateway::ManagedGateway, problem::Problem};

pub(super) const LIMIT_EXCEEDED: &str = "LimitExceeded";
/// More than the JSON around the values of a record, a rule, a match, an attachment or a backend.
const JSON_OVERHEAD_BYTES: usize = 96;

/// Counts a route against the limits. Rejects the parents that have no room for it, and removes
/// their attachments.
pub(super) fn admit(
    record: &mut RouteRecord,
    parents: &mut [Parent<'_>],
    gateways: &mut [ManagedGateway<'_>],
) {
    if let Err(message) = check_size(record) {
        reject(parents.iter_mut(), &message);
        record.attachments.clear();
    }
    for index in parents.iter().map(|parent| parent.gateway).collect::<BTreeSet<_>>() {
        let gateway = &mut gateways[index];
        let is_attached = record.attachments.iter().any(|it| it.gateway == gateway.name);
        if gateway.rejection.is_some() || !is_attached {
            continue;
        }
        let total = gateway.route_bytes.saturating_add(record.bytes_on(&gateway.name));
        if total <= MAX_GATEWAY_BYTES {
            gateway.route_bytes = total;
            continue;
        }
        let message = format!(
            "this route and the older routes of the Gateway {} exceed {} MiB: use fewer hostnames, \
             listeners or matches, or another Gateway",
            quote(&gateway.key.1),
            MAX_GATEWAY_BYTES >> 20
        );
        reject(parents.iter_mut().filter(|parent| parent.gateway == index), &message);
        record.attachments.retain(|it| it.gateway != gateway.name);
    }
}

fn reject<'a, 'b: 'a>(parents: impl Iterator<Item = &'a mut Parent<'b>>, message: &str) {
    for parent in parents.filter(|parent| parent.bindings.is_ok()) {
        parent.bindings = Err(Problem::new(LIMIT_EXCEEDED, message));
    }
}

pub(super) fn check_size(record: &RouteRecord) -> Result<(), String> {
    if !is_too_large(record) {
        return Ok(());
    }
    Err(format!(
        "the route and its attachments exceed {} KiB: split it into several routes",
        MAX_RECORD_BYTES >> 10
    ))
}

fn is_too_large(record: &RouteRecord) -> bool {
    let limit = MAX_RECORD_BYTES - r#"{"Route":}"#.len();
    json_bound(record) > limit && !serde_json::to_vec(record).is_ok_and(|json| json.len() <= limit)
}

/// Returns an upper bound of the JSON size, which is much cheaper than the encoding.
fn json_bound(record: &RouteRecord) -> usize {
    let of_name = |name: &ObjectName| name.namespace.len() + name.name.len() + JSON_OVERHEAD_BYTES;
    let of_message = |bytes: usize| bytes.div_ceil(3) * 4 + JSON_OVERHEAD_BYTES;
    let mut bytes = JSON_OVERHEAD_BYTES;
    for rule in &record.rules {
        bytes += of_message(rule.actions.0.encoded_len());
        bytes += rule.policies.iter().map(of_name).sum::<usize>();
        bytes += rule.matches.iter().map(|it| of_message(it.0.encoded_len())).sum::<usize>();
    }
    for attachment in &record.attachments {
        bytes += of_name(&attachment.gateway) + attachment.listener.len();
        bytes += attachment.hostnames.iter().map(|it| it.len() + r#""","#.len()).sum::<usize>();
    }
    bytes += record.services.iter().map(|parent| of_name(&parent.service)).sum::<usize>();
    bytes + record.backends.iter().map(|backend| of_name(&backend.service)).sum::<usize>()
}
