//! Property tests that servers and sidecars reach the same intention decision, for any intentions
//! and any letter case of service names.

mod namespaces;
mod requests;

use std::collections::BTreeMap;

use lictor_api::{
    mesh::v1,
    types::{
        config_entry::ConfigEntry,
        intention::{IntentionAction, ServiceIntentions, SourceIntention},
    },
};
use lictor_core::{
    fsm::{self, Command, ConfigEntryCommand, IntentionCommand},
    state::{State, WatchSet, watch::ChangedTopics},
};
use lictor_mesh::{intention, proxy, stream};
use lictor_sidecar::Policy;
use proptest::prelude::*;

/// An intention with its names in their original letter case.
#[derive(Debug, Clone)]
struct TestIntention {
    source: String,
    destination: String,
    allow: bool,
}

impl TestIntention {
    fn precedence(&self) -> u32 {
        match (self.source == "*", self.destination == "*") {
            (false, false) => 9,
            (true, false) => 8,
            (false, true) => 6,
            (true, true) => 5,
        }
    }

    fn to_source(&self) -> SourceIntention {
        let action = if self.allow { IntentionAction::Allow } else { IntentionAction::Deny };
        let (name, action) = (self.source.clone(), Some(action));
        SourceIntention { name, action, ..SourceIntention::default() }
    }
}

fn name_matches(written: &str, name: &str) -> bool {
    written == "*" || written.eq_ignore_ascii_case(name)
}

/// A naive implementation of the rule in Consul's "Precedence and match order" documentation.
fn reference_decision(
    rows: &[TestIntention],
    source: &str,
    destination: &str,
    default: bool,
) -> bool {
    let matches = |row: &&TestIntention| {
        name_matches(&row.source, source) && name_matches(&row.destination, destination)
    };
    let matching: Vec<&TestIntention> = rows.iter().filter(matches).collect();
    let Some(highest) = matching.iter().map(|row| row.precedence()).max() else { return default };
    matching.iter().filter(|row| row.precedence() == highest).all(|row| row.allow)
}

fn apply(state: &mut State, command: Command) {
    let index = state.index + 1;
    fsm::apply(state, index, command, &mut ChangedTopics::default());
}

fn put_intentions(state: &mut State, entry: ServiceIntentions) {
    let entry = ConfigEntry::ServiceIntentions(entry);
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    apply(state, Command::ConfigEntry(Box::new(command)));
}

/// Returns a state that contains all `rows`, with one config entry per destination.
fn state_with_intentions(rows: &[TestIntention]) -> State {
    let mut entries: BTreeMap<String, ServiceIntentions> = BTreeMap::new();
    for row in rows {
        let entry = entries.entry(row.destination.to_ascii_lowercase()).or_default();
        entry.name.clone_from(&row.destination);
        entry.sources.push(row.to_source());
    }
    let mut state = State::default();
    entries.into_values().for_each(|entry| put_intentions(&mut state, entry));
    state
}

fn server_decision(state: &State, source: &str, destination: &str, default: bool) -> bool {
    intention::decide(state, source, destination, default).allow
}

/// Returns the decision of a sidecar of `destination` whose intentions are compiled from `state`.
fn sidecar_decision(state: &State, source: &str, destination: &str, default: bool) -> bool {
    let policy =
        proxy::Policy::compile(state, &mut WatchSet::default(), "dc1", destination, default);
    let received = stream::intentions(&policy);
    Policy::from(received).allows(source)
}

/// Returns whether a sidecar allows the connection if it receives the intentions as written, with
/// their original letter case and order.
fn sidecar_unnormalized(
    rows: &[TestIntention],
    source: &str,
    destination: &str,
    default_allow: bool,
) -> bool {
    let received = rows.iter().filter(|row| name_matches(&row.destination, destination));
    let received = received.map(|row| v1::Intention {
        source: row.source.clone(),
        allow: row.allow,
        precedence: row.precedence(),
        http: None,
    });
    let list = received.collect();
    Policy::from(v1::Intentions { default_allow, list, ..<_>::default() }).allows(source)
}

fn arbitrary_intentions() -> impl Strategy<Value = Vec<TestIntention>> {
    let row = ("[aAbB*]", "[aAbB*]", any::<bool>());
    let row =
        row.prop_map(|(source, destination, allow)| TestIntention { source, destination, allow });
    proptest::collection::vec(row, 0..12)
}

proptest! {
    #[test]
    fn server_and_sidecar_match_reference(
        rows in arbitrary_intentions(),
        source in "[aAbBcC]",
        destination in "[aAbBcC]",
        default in any::<bool>(),
    ) {
        let expected = reference_decision(&rows, &source, &destination, default);
        let state = state_with_intentions(&rows);
        prop_assert_eq!(server_decision(&state, &source, &destination, default), expected);
        prop_assert_eq!(sidecar_decision(&state, &source, &destination, default), expected);
        prop_assert_eq!(sidecar_unnormalized(&rows, &source, &destination, default), expected);
    }

    #[test]
    fn allow_in_different_case_never_overrides_deny(
        mut rows in arbitrary_intentions(),
        source in "[ab]",
        destination in "[ab]",
        default in any::<bool>(),
    ) {
        rows.push(TestIntention { source: source.clone(), destination: destination.clone(), allow: false });
        let before = state_with_intentions(&rows);
        let (upper_source, upper) = (source.to_ascii_uppercase(), destination.to_ascii_uppercase());
        for (other_source, other) in
            [(&upper_source, &destination), (&source, &upper), (&upper_source, &upper)]
        {
            let added =
                TestIntention { source: other_source.clone(), destination: other.clone(), allow: true };
            let mut with_row = before.clone();
            let (to, from) = (added.destination.clone(), added.to_source());
            let command = IntentionCommand::Upsert { destination: to, source: from };
            apply(&mut with_row, Command::Intention(Box::new(command)));
            let mut with_entry = before.clone();
            let sources = vec![added.to_source()];
            let name = upper.clone();
            let entry = ServiceIntentions { name, sources, ..ServiceIntentions::default() };
            put_intentions(&mut with_entry, entry);
            for state in [&before, &with_row, &with_entry] {
                for (source, destination) in [(&source, &destination), (&upper_source, &upper)] {
                    prop_assert!(!server_decision(state, source, destination, default));
                    prop_assert!(!sidecar_decision(state, source, destination, default));
                }
            }
            let all: Vec<TestIntention> = rows.iter().cloned().chain([added]).collect();
            prop_assert!(!sidecar_unnormalized(&all, &upper_source, &destination, default));
        }
    }
}
