//! Encodes a record as one line of ASCII JSON.
//!
//! Each audited request pays for this step. Keys are therefore copied as they are, and only values
//! go through the JSON encoder.

use std::{fmt::Write as _, io::Write as _};

use serde::Serialize;

use super::record::{Actor, Object, Record, Source, Text};

/// Enough for a typical record.
const LINE_CAPACITY: usize = 512;

/// The encoded fields that name the recording agent.
#[derive(Clone)]
pub(super) struct Origin(Vec<u8>);

/// INVARIANT: a comma follows each complete value.
struct Line(Vec<u8>);

impl Origin {
    pub(super) fn new(node: &str, datacenter: &str) -> Self {
        let mut fields = Line(Vec::new());
        fields.field("node", &node);
        fields.field("datacenter", &datacenter);
        Self(fields.0)
    }

    pub(super) fn record_line(&self, record: &Record) -> Vec<u8> {
        // The patterns in this file name every field, so that the compiler reports a new one.
        let Record {
            event,
            operation,
            result,
            actor,
            source,
            status,
            reason,
            index,
            forwarded_to,
            objects,
            is_submitted: _,
        } = record;
        let mut line = self.begin();
        line.field("event", event);
        line.field("operation", operation);
        line.field("result", result);
        line.actor(actor);
        line.source(source);
        line.optional("status", status.as_ref());
        line.text("reason", reason);
        line.optional("index", index.as_ref());
        line.text("forwarded_to", forwarded_to);
        if !objects.is_empty() {
            line.open("objects", b'[');
            objects.iter().for_each(|it| line.object(it));
            line.close(b']');
        }
        line.finish()
    }

    pub(super) fn loss_line(&self, reason: &str, count: u64) -> Vec<u8> {
        let mut line = self.begin();
        line.field("event", &"dropped");
        line.field("reason", &reason);
        line.field("count", &count);
        line.finish()
    }

    fn begin(&self) -> Line {
        let mut json = Vec::with_capacity(LINE_CAPACITY);
        _ = write!(json, r#"{{"type":"audit","time":"{:.6}","#, jiff::Timestamp::now());
        json.extend_from_slice(&self.0);
        Line(json)
    }
}

impl Line {
    fn actor(&mut self, actor: &Actor) {
        let Actor { kind, accessor_id, description, auth_method, subject } = actor;
        self.open("actor", b'{');
        self.field("kind", kind);
        self.text("accessor_id", accessor_id);
        self.text("description", description);
        self.text("auth_method", auth_method);
        self.text("subject", subject);
        self.close(b'}');
    }

    fn source(&mut self, source: &Source) {
        let Source { address, agent, client } = source;
        self.open("source", b'{');
        self.optional("address", address.as_ref());
        self.text("agent", agent);
        self.optional("client", client.as_ref());
        self.close(b'}');
    }

    fn object(&mut self, object: &Object) {
        let Object { action, kind, name, old, new, grants, serial } = object;
        self.0.push(b'{');
        self.field("action", action);
        self.field("kind", kind);
        self.field("name", name);
        self.text("old", old);
        self.text("new", new);
        self.optional("grants", (!grants.is_empty()).then_some(grants));
        self.text("serial", serial);
        self.close(b'}');
    }

    fn text(&mut self, key: &'static str, text: &Text) {
        if !text.is_empty() {
            self.field(key, text);
        }
    }

    fn optional(&mut self, key: &'static str, value: Option<&impl Serialize>) {
        if let Some(value) = value {
            self.field(key, value);
        }
    }

    fn field(&mut self, key: &'static str, value: &impl Serialize) {
        self.key(key);
        serde_json::to_writer(&mut self.0, value)
            .expect("a field has no map, so it always encodes");
        self.0.push(b',');
    }

    fn key(&mut self, key: &'static str) {
        self.0.push(b'"');
        self.0.extend_from_slice(key.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn open(&mut self, key: &'static str, bracket: u8) {
        self.key(key);
        self.0.push(bracket);
    }

    fn close(&mut self, bracket: u8) {
        if self.0.last() == Some(&b',') {
            self.0.pop();
        }
        self.0.extend_from_slice(&[bracket, b',']);
    }

    fn finish(self) -> Vec<u8> {
        let mut json = self.0;
        json.pop();
        json.extend_from_slice(b"}\n");
        if json.is_ascii() { json } else { escape_to_ascii(&String::from_utf8_lossy(&json)).into() }
    }
}

/// Some readers split lines at U+2028, and terminals obey controls beyond ASCII.
fn escape_to_ascii(json: &str) -> String {
    let mut ascii = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => ascii.push(byte.into()),
            None => _ = write!(ascii, "\\u{unit:04x}"),
        }
    }
    ascii
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Actor, Object, Origin, Record, Source};
    use crate::audit::record::{Action, ActorKind, Event};

    /// Returns the fields that follow the origin.
    fn fields(record: &Record) -> Value {
        let line = Origin::new("n\"", "d").record_line(record);
        let mut all: Value = serde_json::from_slice(&line).unwrap();
        let mut take = |key: &str| all.as_object_mut().unwrap().remove(key).unwrap();
        assert_eq!([take("type"), take("node"), take("datacenter")], ["audit", "n\"", "d"]);
        take("time").as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
        all
    }

    #[test]
    fn line_has_all_fields_that_are_not_empty() {
        let mut record = Record::new(Event::SecretRead, "GET /", Source::default());
        let mut expected = json!({
            "event": "secret_read", "operation": "GET /", "result": "unknown",
            "actor": {"kind": "unknown"}, "source": {},
        });
        assert_eq!(fields(&record), expected);

        record.deny("no,");
        (record.status, record.index, record.forwarded_to) = (Some(403), Some(7), "dc2".into());
        record.actor = Actor {
            kind: ActorKind::Token,
            accessor_id: "a".into(),
            description: "d".into(),
            auth_method: "m".into(),
            subject: "s".into(),
        };
        record.source = Source {
            address: Some([10, 0, 0, 1].into()),
            agent: "g".into(),
            client: Some([10, 0, 0, 2].into()),
        };
        let token = Object {
            old: "o".into(),
            new: "n".into(),
            grants: vec!["x".into(), "y".into()],
            serial: "1".into(),
            ..Action::Set.on("token", "t")
        };
        record.objects = vec![token, Action::Delete.on("key-prefix", "")];
        expected = json!({
            "event": "secret_read", "operation": "GET /", "result": "denied",
            "status": 403, "reason": "no,", "index": 7, "forwarded_to": "dc2",
            "actor": {
                "kind": "token", "accessor_id": "a", "description": "d", "auth_method": "m",
                "subject": "s",
            },
            "source": {"address": "10.0.0.1", "agent": "g", "client": "10.0.0.2"},
            "objects": [
                {
                    "action": "set", "kind": "token", "name": "t", "old": "o", "new": "n",
                    "grants": ["x", "y"], "serial": "1",
                },
                {"action": "delete", "kind": "key-prefix", "name": ""},
            ],
        });
        assert_eq!(fields(&record), expected);
    }
}
