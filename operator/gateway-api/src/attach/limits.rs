//! Keeps routes within the size limits of the servers and the gateways.
//!
//! INVARIANT: the requests of a protected route never reach a broader route. If the route exceeds
//! a limit, its hosts deny all requests.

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

/// Counts a route against the limits. Rejects the parents that have no room for it, and removes or
/// closes their attachments.
pub(super) fn admit(
    record: &mut RouteRecord,
    parents: &mut [Parent<'_>],
    gateways: &mut [ManagedGateway<'_>],
) {
    let is_protected = record.has_policies();
    let indexes = BTreeSet::from_iter(parents.iter().map(|parent| parent.gateway));
    let mut refuse = |record: &mut RouteRecord,
                      gateway: Option<(usize, &ObjectName)>,
                      message: String| {
        let effect = if is_protected {
            "; its hosts deny all requests, because it has access rules"
        } else {
            ""
        };
        let own =
            parents.iter_mut().filter(|it| gateway.is_none_or(|(index, _)| index == it.gateway));
        for parent in own.filter(|parent| parent.bindings.is_ok()) {
            parent.bindings = Err(Problem::new(LIMIT_EXCEEDED, format!("{message}{effect}")));
        }
        record.attachments.retain_mut(|it| {
            it.is_closed |= gateway.is_none_or(|(_, name)| *name == it.gateway);
            is_protected || !it.is_closed
        });
    };
    if let Err(message) = check_size(record) {
        refuse(record, None, message);
        (record.rules, record.backends) = Default::default();
        if is_too_large(record) {
            record.attachments.iter_mut().for_each(|it| it.hostnames.clear());
        }
        return;
    }
    for index in indexes {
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
        refuse(record, Some((index, &gateway.name)), message);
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
    let of_closing = record.attachments.len() * r#","IsClosed":true"#.len();
    let of_closing = if record.has_policies() { of_closing } else { 0 };
    let limit = MAX_RECORD_BYTES.saturating_sub(r#"{"Route":}"#.len() + of_closing);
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
        bytes += of_name(&attachment.gateway)
            + attachment.listener.len()
            + attachment.wider_hostname.len();
        bytes += attachment.hostnames.iter().map(|it| it.len() + r#""","#.len()).sum::<usize>();
    }
    bytes += record.services.iter().map(|parent| of_name(&parent.service)).sum::<usize>();
    bytes += record.backends.iter().flat_map(|it| &it.tls).map(|it| it.bytes()).sum::<usize>();
    bytes + record.backends.iter().map(|backend| of_name(&backend.service)).sum::<usize>()
}
