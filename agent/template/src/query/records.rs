//! The structs that are nested in query results, and those of peerings and exported services.

use jiff::Timestamp;
use serde_json::Value;

use super::{Field, ZeroValue};
use crate::value::record;

/// Go's zero time.
const ZERO_TIME: Timestamp = Timestamp::constant(-62_135_596_800, 0);

pub(super) const WEIGHTS: &[Field] =
    &[("Passing", "/Passing", ZeroValue::Number), ("Warning", "/Warning", ZeroValue::Number)];

pub(super) const SERVICE_ADDRESS: &[Field] =
    &[("Address", "/Address", ZeroValue::Text), ("Port", "/Port", ZeroValue::Number)];

pub(super) const CHECK: &[Field] = &[
    ("Node", "/Node", ZeroValue::Text),
    ("CheckID", "/CheckID", ZeroValue::Text),
    ("Name", "/Name", ZeroValue::Text),
    ("Status", "/Status", ZeroValue::Text),
    ("Notes", "/Notes", ZeroValue::Text),
    ("Output", "/Output", ZeroValue::Text),
    ("ServiceID", "/ServiceID", ZeroValue::Text),
    ("ServiceName", "/ServiceName", ZeroValue::Text),
    ("ServiceTags", "/ServiceTags", ZeroValue::List),
    ("Type", "/Type", ZeroValue::Text),
    ("Namespace", "/Namespace", ZeroValue::Text),
    ("Partition", "/Partition", ZeroValue::Text),
    ("ExposedPort", "/ExposedPort", ZeroValue::Number),
    ("PeerName", "/PeerName", ZeroValue::Text),
    ("Definition", "/Definition", ZeroValue::CheckDefinition),
    ("CreateIndex", "/CreateIndex", ZeroValue::Number),
    ("ModifyIndex", "/ModifyIndex", ZeroValue::Number),
];

pub(super) const EXPORTED_SERVICE: &[Field] = &[
    ("Service", "/Service", ZeroValue::Text),
    ("Partition", "/Partition", ZeroValue::Text),
    ("Namespace", "/Namespace", ZeroValue::Text),
    ("Consumers", "/Consumers", ZeroValue::Struct("ResolvedConsumers", CONSUMERS)),
];

const CONSUMERS: &[Field] = &[
    ("Peers", "/Peers", ZeroValue::EmptyList),
    ("Partitions", "/Partitions", ZeroValue::EmptyList),
];

pub(super) const PEERING: &[Field] = &[
    ("ID", "/ID", ZeroValue::Text),
    ("Name", "/Name", ZeroValue::Text),
    ("Partition", "/Partition", ZeroValue::Text),
    ("Meta", "/Meta", ZeroValue::Map),
    ("PeeringState", "/State", ZeroValue::Text),
    ("PeerID", "/PeerID", ZeroValue::Text),
    ("PeerServerName", "/PeerServerName", ZeroValue::Text),
    ("PeerServerAddresses", "/PeerServerAddresses", ZeroValue::List),
    ("StreamStatus", "/StreamStatus", ZeroValue::Struct("PeeringStreamStatus", STREAM_STATUS)),
    ("Remote", "/Remote", ZeroValue::Struct("PeeringRemoteInfo", REMOTE)),
];

const STREAM_STATUS: &[Field] = &[
    ("ImportedServices", "/ImportedServices", ZeroValue::List),
    ("ExportedServices", "/ExportedServices", ZeroValue::List),
    ("LastHeartbeat", "/LastHeartbeat", ZeroValue::OptionalTime),
    ("LastReceive", "/LastReceive", ZeroValue::OptionalTime),
    ("LastSend", "/LastSend", ZeroValue::OptionalTime),
];

const REMOTE: &[Field] =
    &[("Partition", "/Partition", ZeroValue::Text), ("Datacenter", "/Datacenter", ZeroValue::Text)];

/// Converts an RFC 3339 string to a `Time` struct in UTC. Its fields stand for methods of Go's
/// `time.Time`, except `RFC3339`, which the encoders use.
pub(super) fn time_record(written: &Value) -> Value {
    let time = written.as_str().and_then(|text| text.parse().ok()).unwrap_or(ZERO_TIME);
    let rfc3339 = time.to_string();
    let printed = rfc3339.replace('T', " ").replace('Z', " +0000 UTC");
    let unix = time.as_second();
    record(
        "Time",
        vec![("Unix", unix.into()), ("String", printed.into()), ("RFC3339", rfc3339.into())],
    )
}
