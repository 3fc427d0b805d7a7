//! Servers, sidecars and older sidecars agree on intentions for whole namespaces.

use lictor_api::wire;
use serde_json::json;

use super::*;

const REGISTERED: [&str; 6] = ["a", "b", "a.x", "b.x", "a.y", "b.y"];
const UNREGISTERED: [&str; 3] = ["new", "new.x", "new.y"];

/// Returns 0 for the name itself, 1 for its namespace, 2 for `*`, and `None` for no match.
fn breadth(written: &str, name: &str) -> Option<usize> {
    let namespace = format!("*.{}", name.split_once('.').map_or("default", |it| it.1));
    [name, &namespace, "*"].iter().position(|it| it.eq_ignore_ascii_case(written))
}

fn expected_decision(rows: &[TestIntention], source: &str, destination: &str) -> Option<bool> {
    let rank = |row: &TestIntention| {
        Some((breadth(&row.destination, destination)?, breadth(&row.source, source)?, row.allow))
    };
    rows.iter().filter_map(rank).min().map(|(.., allow)| allow)
}

fn arbitrary_rows() -> impl Strategy<Value = Vec<TestIntention>> {
    let pattern = "(a|\\*)(\\.x|\\.X|\\.y)?|\\*\\.default";
    let row = (pattern, pattern, any::<bool>())
        .prop_map(|(source, destination, allow)| TestIntention { source, destination, allow });
    proptest::collection::vec(row, 0..12)
}

proptest! {
    #[test]
    fn all_versions_follow_the_narrowest_intention(
        rows in arbitrary_rows(),
        destination in "a(\\.x)?",
        default in any::<bool>(),
    ) {
        let mut state = state_with_intentions(&rows);
        for name in REGISTERED {
            let service = json!({"Service": name, "Connect": {"Native": true}});
            let request = json!({"Node": name, "Address": "10.0.0.1", "Service": service});
            apply(&mut state, Command::Register(wire::from_value(request).unwrap()));
        }
        let topics = &mut WatchSet::default();
        let mut expanded = proxy::Policy::compile(&state, topics, "dc1", &destination, default);
        expanded.expand_namespace_wildcards(&state, topics);
        prop_assert!(expanded.rules.iter().all(|rule| !rule.source.starts_with("*.")));
        let older = Policy::from(stream::intentions(&expanded));
        for source in REGISTERED.into_iter().chain(UNREGISTERED) {
            let expected = expected_decision(&rows, source, &destination).unwrap_or(default);
            prop_assert_eq!(server_decision(&state, source, &destination, default), expected);
            prop_assert_eq!(sidecar_decision(&state, source, &destination, default), expected);
            let may_fail_closed = UNREGISTERED.contains(&source) && !older.allows(source);
            prop_assert!(older.allows(source) == expected || may_fail_closed, "{}", source);
        }
    }
}
