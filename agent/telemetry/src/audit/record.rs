//! The fields of an audit record. `docs/operations/audit.md` describes them for users.
//!
//! INVARIANT: a record has only names and IDs. It never has a request's body, headers or raw query.

use std::net::IpAddr;

use serde::Serialize;

const MAX_TEXT_BYTES: usize = 2048;

/// A string of bounded length.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Text(String);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Write,
    Login,
    Certificate,
    SecretRead,
    /// Any other request. It is recorded only if it is denied.
    Request,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok,
    /// A condition, such as a check-and-set index, did not hold.
    Unchanged,
    Denied,
    Failed,
    /// A change may have been applied.
    Unknown,
}

#[derive(Debug)]
pub struct Record {
    pub event: Event,
    pub operation: Text,
    pub result: Outcome,
    pub actor: Actor,
    pub source: Source,
    pub status: Option<u16>,
    pub reason: Text,
    pub index: Option<u64>,
    pub forwarded_to: Text,
    pub objects: Vec<Object>,
    /// Whether the request has reached Raft or the CA.
    pub is_submitted: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ActorKind {
    #[default]
    Unknown,
    Anonymous,
    Token,
    Login,
    Pod,
    Operator,
    UnixSocket,
    Server,
}

#[derive(Debug, Clone, Default)]
pub struct Actor {
    pub kind: ActorKind,
    pub accessor_id: Text,
    pub description: Text,
    pub auth_method: Text,
    pub subject: Text,
}

#[derive(Debug, Clone, Default)]
pub struct Source {
    /// The other end of the connection.
    pub address: Option<IpAddr>,
    /// This and `client` are claims of a forwarding agent.
    pub agent: Text,
    pub client: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Set,
    Delete,
    Read,
    Sign,
}

#[derive(Debug)]
pub struct Object {
    pub action: Action,
    pub kind: Text,
    pub name: Text,
    pub old: Text,
    pub new: Text,
    pub grants: Vec<Text>,
    pub serial: Text,
}

impl Text {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        match text.len() > MAX_TEXT_BYTES {
            true => Self(format!("{}...", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)])),
            false => Self(text.to_owned()),
        }
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        if text.len() > MAX_TEXT_BYTES { text.as_str().into() } else { Self(text) }
    }
}

impl Action {
    pub fn on(self, kind: &str, name: &str) -> Object {
        let (old, new, grants, serial) = Default::default();
        Object { action: self, kind: kind.into(), name: name.into(), old, new, grants, serial }
    }
}

impl Record {
    pub fn new(event: Event, operation: impl Into<Text>, source: Source) -> Self {
        Self {
            event,
            operation: operation.into(),
            result: Outcome::Unknown,
            actor: Actor::default(),
            source,
            status: None,
            reason: Text::default(),
            index: None,
            forwarded_to: Text::default(),
            objects: Vec::new(),
            is_submitted: false,
        }
    }

    pub fn deny(&mut self, reason: &str) {
        (self.result, self.reason) = (Outcome::Denied, reason.into());
    }

    /// Returns whether the record belongs in the log.
    pub fn is_due(&self) -> bool {
        match self.event {
            Event::Write | Event::Login | Event::Certificate => true,
            Event::SecretRead => matches!(self.result, Outcome::Ok | Outcome::Denied),
            Event::Request => self.result == Outcome::Denied,
        }
    }

    /// Returns whether any client could cause such records at any rate.
    pub(super) fn needs_no_permission(&self) -> bool {
        !self.is_submitted
            && (matches!(self.result, Outcome::Denied | Outcome::Failed)
                || matches!(self.actor.kind, ActorKind::Unknown | ActorKind::Anonymous))
    }
}
