use lictor_api::{
    contract::NEW_NAMES_SOURCE_DESCRIPTION,
    types::{
        config_entry::ConfigEntry,
        observed::{
            PairDecision::{self, Allow, Deny, Partial, Unknown},
            PairNote, PlannedChange, Suggestion,
        },
    },
};
use lictor_core::{
    feature_level::FEATURE_LEVEL,
    fsm::{self, ClaimCommand, Command, ConfigEntryCommand},
    state::{State, observed_calls::ObservedPair, watch::ChangedTopics},
};
use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::{Value, json};

use super::*;
use lictor_mesh::{
    intention::{DefaultPolicies, decide_request},
    validation,
};

const DEFAULT_DENY: Scenario<'_> = Scenario {
    default_policies: DefaultPolicies::ALLOW,
    switches_to_deny: true,
    requires_mtls: true,
};

fn apply(state: &mut State, command: Command) {
    let index = state.index + 1;
    fsm::apply(state, index, command, &mut ChangedTopics::default());
}

fn register_on(state: &mut State, node: &str, service: Value) {
    let request = json!({"Node": node, "Address": "192.0.2.1", "Service": service});
    apply(state, Command::Register(Box::new(lictor_api::wire::from_value(request).unwrap())));
}

fn register_sidecar(state: &mut State, service: &str, version: &str) {
    let name = format!("{service}-sidecar-proxy");
    let proxy = json!({"Kind": "connect-proxy", "ID": name, "Service": name, "Port": 21000,
        "Proxy": {"DestinationServiceName": service}});
    register_on(state, &format!("{service}-{version}"), proxy);
}

fn write(state: &mut State, entry: Value) {
    let mut entry = ConfigEntry::read(entry).unwrap();
    validation::check_entry(&entry).unwrap();
    if let ConfigEntry::ServiceIntentions(entry) = &mut entry {
        entry.record_written_form();
    }
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    apply(state, Command::ConfigEntry(Box::new(command)));
}

/// Returns a state with these entries, in which all services use HTTP.
fn state_with(entries: impl IntoIterator<Item = Value>) -> State {
    let mut state = State::default();
    state.cluster.feature_level = FEATURE_LEVEL;
    write(&mut state, json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}));
    let keys = json!({"Remote": {"URI": "https://issuer.example/keys"}});
    write(&mut state, json!({"Kind": "jwt-provider", "Name": "issuer", "JSONWebKeySet": keys}));
    entries.into_iter().for_each(|entry| write(&mut state, entry));
    state
}

fn intentions(destination: &str, sources: impl IntoIterator<Item = Value>) -> Value {
    json!({"Kind": "service-intentions", "Name": destination, "Sources": Vec::from_iter(sources)})
}

fn action(source: &str, action: &str) -> Value {
    json!({"Name": source, "Action": action})
}

/// Returns a source with one permission for each action and path prefix.
fn permissions(source: &str, rules: &[(&str, &str)]) -> Value {
    let rules =
        rules.iter().map(|(action, path)| json!({"Action": action, "HTTP": {"PathPrefix": path}}));
    json!({"Name": source, "Permissions": Vec::from_iter(rules)})
}

fn with_jwt(mut entry: Value) -> Value {
    entry["JWT"] = json!({"Providers": [{"Name": "issuer"}]});
    entry
}

fn called<'a>(source: &'a str, destination: &'a str) -> ObservedPair<'a> {
    ObservedPair {
        has_plaintext: false,
        is_inferred: false,
        source,
        destination,
        last_seen: 1_767_225_600,
        has_undenied: true,
        has_denied: false,
        has_unmatched: false,
        is_from_destination: true,
    }
}

fn denied<'a>(source: &'a str, destination: &'a str) -> ObservedPair<'a> {
    ObservedPair { has_undenied: false, has_denied: true, ..called(source, destination) }
}

fn unmatched<'a>(source: &'a str, destination: &'a str) -> ObservedPair<'a> {
    ObservedPair { has_unmatched: true, ..called(source, destination) }
}

fn unreported<'a>(source: &'a str, destination: &'a str) -> ObservedPair<'a> {
    ObservedPair { is_from_destination: false, ..called(source, destination) }
}

fn sources_of(notes: &[PairNote]) -> Vec<&str> {
    notes.iter().map(|note| note.source.as_str()).collect()
}

fn documents(suggestion: &Suggestion) -> Vec<Value> {
    suggestion.entries.iter().map(ConfigEntry::to_value).collect()
}

fn plan(
    state: &State,
    entries: Vec<Value>,
    pairs: &[ObservedPair<'_>],
    scenario: Scenario<'_>,
) -> Vec<PlannedChange> {
    let mut rehearsal = Rehearsal::new(state);
    for entry in entries {
        rehearsal.write(ConfigEntry::read(entry).unwrap()).unwrap();
    }
    rehearsal.changes(pairs, scenario)
}

fn is_allowed(
    state: &State,
    (source, destination): (&str, &str),
    path: &str,
    default: bool,
) -> bool {
    let (mut request, ()) = http::Request::get(path).body(()).unwrap().into_parts();
    decide_request(state, source, destination, default, &mut request).allow
}

#[test]
fn suggestion_keeps_the_existing_entry_as_it_was_written() {
    let mut legacy = permissions("Web", &[("deny", "/admin")]);
    legacy["LegacyID"] = json!("0a2f9a1c-9d53-4f64-8d2e-6c7f5f3a1b10");
    legacy["Description"] = json!("the shop");
    let mut entry = intentions("DB", [legacy, action("batch", "deny"), action("*.prod", "allow")]);
    entry["Meta"] = json!({"team": "data"});
    let state = state_with([entry.clone()]);
    let pairs = [called("api", "db"), called("cart.prod", "db"), unmatched("web", "db")];
    let suggestion = suggest_intentions(&state, &pairs, DefaultPolicies::ALLOW, false);
    assert_eq!(sources_of(&suggestion.added), ["api", "web"]);
    assert_eq!(suggestion.added[0].last_seen, "2026-01-01");
    assert!(suggestion.skipped.is_empty());

    let widened = permissions("Web", &[("deny", "/admin"), ("allow", "/")]);
    entry["Sources"][0]["Permissions"] = widened["Permissions"].clone();
    entry["Sources"].as_array_mut().unwrap().push(action("api", "allow"));
    assert_eq!(suggestion.entries, [ConfigEntry::read(entry).unwrap()]);
}

#[test]
fn denied_pairs_need_the_flag_and_never_replace_an_exact_deny() {
    let sources = [action("exact", "deny"), action("*.dev", "deny")];
    let closed = permissions("*.test", &[("deny", "/")]);
    let state = state_with([intentions("db", sources.into_iter().chain([closed]))]);
    let pairs =
        [called("a.dev", "db"), called("a.test", "db"), called("exact", "db"), denied("web", "db")];
    let suggestion = suggest_intentions(&state, &pairs, DefaultPolicies::ALLOW, false);
    assert!(suggestion.entries.is_empty());
    assert_eq!(sources_of(&suggestion.skipped), ["a.dev", "a.test", "exact", "web"]);
    let suggestion = suggest_intentions(&state, &pairs, DefaultPolicies::ALLOW, true);
    assert_eq!(sources_of(&suggestion.added), ["a.dev", "web"]);
    assert_eq!(sources_of(&suggestion.skipped), ["a.test", "exact"]);
    assert!(
        suggest_intentions(&state, &[called("web", "db")], DefaultPolicies::DENY, false)
            .entries
            .is_empty()
    );
}

#[test]
fn unlisted_name_of_a_denied_namespace_is_not_suggested() {
    let mut marked = action("*.shop", "deny");
    marked["Description"] = json!(NEW_NAMES_SOURCE_DESCRIPTION);
    let mut state = state_with([intentions("db", [marked])]);
    let claim = json!({"Service": "web", "Namespace": "shop", "By": "administrator"});
    apply(&mut state, Command::Claim(ClaimCommand::Set(serde_json::from_value(claim).unwrap())));
    let suggestion =
        suggest_intentions(&state, &[called("web", "db")], DefaultPolicies::ALLOW, true);
    assert!(suggestion.entries.is_empty());
    assert_eq!(sources_of(&suggestion.skipped), ["web"]);
}

#[test]
fn permissions_are_widened_only_with_evidence() {
    let state = state_with([
        intentions("api", [permissions("*", &[("allow", "/v1")])]),
        with_jwt(intentions("db", [permissions("*", &[("deny", "/admin")])])),
    ]);
    let pairs =
        [called("a", "api"), unreported("b", "api"), unmatched("c", "api"), unreported("d", "db")];
    let suggestion = suggest_intentions(&state, &pairs, DefaultPolicies::ALLOW, false);
    assert_eq!(sources_of(&suggestion.added), ["c", "d"]);
    assert_eq!(sources_of(&suggestion.skipped), ["b"]);
    let copied = permissions("d", &[("deny", "/admin"), ("allow", "/")]);
    let expected = with_jwt(intentions("db", [permissions("*", &[("deny", "/admin")]), copied]));
    assert_eq!(suggestion.entries[1], ConfigEntry::read(expected).unwrap());
}

#[test]
fn new_jwt_requirement_and_operator_ownership_get_notes() {
    let mut entry = with_jwt(intentions("db", [action("api", "allow")]));
    entry["Meta"] = json!({"k8s-resource": "shop/db"});
    let (state, pairs) = (state_with([entry]), [called("web", "db")]);
    let suggestion = suggest_intentions(&state, &pairs, DefaultPolicies::ALLOW, false);
    let notes: Vec<_> = suggestion.skipped.iter().map(|it| it.note.as_str()).collect();
    assert!(notes[0].contains("requires a JWT") && notes[1].contains("\"shop/db\""), "{notes:?}");
    let changes = plan(&state, documents(&suggestion), &pairs, DEFAULT_DENY);
    assert_eq!((changes[0].before, changes[0].after), (Allow, Partial));
}

#[test]
fn plan_lists_the_changes_that_affect_observed_calls() {
    let (allow, deny) = (Some(action("web", "allow")), Some(action("web", "deny")));
    let only = |rules: &[(&str, &str)]| Some(permissions("web", rules));
    let (v1, v2) = (only(&[("allow", "/v1")]), only(&[("allow", "/v2")]));
    let (admin, widened) = (only(&[("deny", "/a")]), only(&[("deny", "/a"), ("allow", "/")]));
    let v1_and_rest = only(&[("allow", "/v1"), ("allow", "/")]);
    let check = |old: &Option<Value>, new: &Option<Value>, pair: ObservedPair<'static>| {
        let entry = |source: &Option<Value>| source.clone().map(|it| intentions("db", [it]));
        let changes =
            plan(&state_with(entry(old)), Vec::from_iter(entry(new)), &[pair], DEFAULT_DENY);
        changes.first().map(|change| -> [PairDecision; 2] { [change.before, change.after] })
    };
    assert_eq!(check(&None, &None, called("web", "db")), Some([Allow, Deny]));
    assert_eq!(check(&None, &None, denied("web", "db")), None);
    assert_eq!(check(&None, &allow, called("web", "db")), None);
    assert_eq!(check(&deny, &allow, denied("web", "db")), Some([Deny, Allow]));
    assert_eq!(check(&deny, &v1, denied("web", "db")), Some([Deny, Partial]));
    assert_eq!(check(&allow, &v1, called("web", "db")), Some([Allow, Unknown]));
    assert_eq!(check(&v1, &v2, called("web", "db")), Some([Allow, Unknown]));
    assert_eq!(check(&v1, &None, called("web", "db")), None);
    assert_eq!(check(&v1, &None, unmatched("web", "db")), Some([Allow, Partial]));
    assert_eq!(check(&v1, &None, unreported("web", "db")), Some([Allow, Unknown]));
    assert_eq!(check(&v1_and_rest, &v1, called("web", "db")), Some([Allow, Unknown]));
    assert_eq!(check(&admin, &None, unmatched("web", "db")), Some([Partial, Deny]));
    assert_eq!(check(&admin, &widened, unmatched("web", "db")), None);
}

#[test]
fn rehearsal_validates_each_entry_against_the_earlier_ones() {
    let state = State::default();
    let mut rehearsal = Rehearsal::new(&state);
    let entry = intentions("db", [permissions("web", &[("allow", "/v1")])]);
    let entry = ConfigEntry::read(entry).unwrap();
    let error = rehearsal.write(entry.clone()).unwrap_err().to_string();
    assert!(error.contains("incompatible with L7 intentions"), "{error}");
    let defaults = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"});
    rehearsal.write(ConfigEntry::read(defaults).unwrap()).unwrap();
    rehearsal.write(entry).unwrap();
}

const SERVICES: [&str; 3] = ["a", "b", "c.prod"];
const PATTERNS: [&str; 5] = ["a", "b", "c.prod", "*.prod", "*"];
const PATHS: [&str; 3] = ["/admin", "/v1", "/other"];

/// Returns one entry for each destination pattern with a source. `kinds` has a row per destination.
fn random_entries(kinds: &[[u8; 5]; 5]) -> Vec<Value> {
    let entries = PATTERNS.iter().zip(kinds).filter_map(|(destination, kinds)| {
        let sources = PATTERNS.iter().zip(kinds).filter_map(|(source, kind)| match *kind {
            0 => Some(action(source, "allow")),
            1 => Some(action(source, "deny")),
            _ if destination.contains('*') => None,
            2 => Some(permissions(source, &[("deny", "/admin")])),
            3 => Some(permissions(source, &[("deny", "/admin"), ("allow", "/v1")])),
            4 => Some(permissions(source, &[("allow", "/v1"), ("deny", "/")])),
            _ => None,
        });
        let sources: Vec<_> = sources.collect();
        (!sources.is_empty()).then(|| intentions(destination, sources))
    });
    entries.collect()
}

/// Returns the record of requests to `paths` under default allow, or `None` without requests.
fn observe<'a>(
    state: &State,
    pair: (&'a str, &'a str),
    paths: &[&str],
) -> Option<ObservedPair<'a>> {
    let passes = |path: &&str, default: bool| is_allowed(state, pair, path, default);
    (!paths.is_empty()).then(|| ObservedPair {
        has_undenied: paths.iter().any(|path| passes(path, true)),
        has_denied: paths.iter().any(|path| !passes(path, true)),
        has_unmatched: paths.iter().any(|path| passes(path, true) && !passes(path, false)),
        ..called(pair.0, pair.1)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn suggestion_with_default_deny_breaks_no_call_and_opens_nothing(
        kinds in prop::array::uniform5(prop::array::uniform5(0..12_u8)),
        requests in prop::array::uniform9(prop::sample::subsequence(PATHS.to_vec(), 0..=2)),
    ) {
        let before = state_with(random_entries(&kinds));
        let all = SERVICES.into_iter().flat_map(|to| SERVICES.map(|from| (from, to)));
        let traffic: Vec<_> = all.zip(requests).collect();
        let pairs = traffic.iter().filter_map(|(pair, paths)| observe(&before, *pair, paths));
        let pairs: Vec<_> = pairs.collect();
        let suggestion = suggest_intentions(&before, &pairs, DefaultPolicies::ALLOW, false);
        let changes = plan(&before, documents(&suggestion), &pairs, DEFAULT_DENY);
        prop_assert_eq!(changes, Vec::<PlannedChange>::new());

        let mut after = before.clone();
        documents(&suggestion).into_iter().for_each(|entry| write(&mut after, entry));
        prop_assert!(suggest_intentions(&after, &pairs, DefaultPolicies::ALLOW, false).entries.is_empty());
        for (pair, paths) in &traffic {
            let needs_default = observe(&before, *pair, paths).is_some_and(|it| it.has_unmatched);
            for path in PATHS {
                let expected = is_allowed(&before, *pair, path, needs_default);
                let actual = is_allowed(&after, *pair, path, false);
                prop_assert_eq!(actual, expected, "{:?} {}", pair, path);
            }
        }
    }
}

#[test]
fn plaintext_calls_need_a_change_only_while_they_work() {
    let mode = |mode| json!({"Kind": "service-defaults", "Name": "db", "MutualTLSMode": mode});
    let mesh = json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true});
    let mut state =
        state_with([mesh, mode("permissive"), intentions("db", [action("evil", "deny")])]);
    let meta = json!({"k8s-namespace": "shop", "pod-name": "web-7d4b9c6f5-x2x7k"});
    register_on(&mut state, "web", json!({"ID": "web", "Service": "web", "Meta": meta}));
    let pairs = ["evil", "shop/job", "shop/web", "web"]
        .map(|source| ObservedPair { has_plaintext: true, ..unreported(source, "db") });
    let suggestion = suggest_intentions(&state, &pairs, DefaultPolicies::DENY, false);
    assert_eq!(sources_of(&suggestion.added), ["web"]);
    assert_eq!(sources_of(&suggestion.skipped), ["evil", "shop/job"]);
    for (entries, requires_mtls, expected) in [
        (vec![], false, &[][..]),
        (vec![mode("strict")], false, &["evil", "shop/job", "web"]),
        (documents(&suggestion), true, &["evil", "shop/job"]),
    ] {
        let scenario =
            Scenario { default_policies: DefaultPolicies::DENY, requires_mtls, ..DEFAULT_DENY };
        let lost =
            plan(&state, entries, &pairs, scenario).into_iter().filter(|it| it.after == Deny);
        assert_eq!(Vec::from_iter(lost.map(|it| it.source)), expected);
    }
    register_sidecar(&mut state, "web", "v1");
    let direct = [ObservedPair { is_inferred: true, ..pairs[3] }];
    assert!(
        plan(&state, documents(&suggestion), &direct, DEFAULT_DENY)[0].reason.contains("upstream")
    );
    write(&mut state, mode("strict"));
    assert_eq!(suggest_intentions(&state, &pairs, DefaultPolicies::DENY, false).added, []);
    assert_eq!(
        sources_of(&suggest_intentions(&state, &pairs, DefaultPolicies::DENY, true).added),
        ["web"]
    );
}

#[test]
fn plan_and_suggestion_follow_the_agent_of_each_instance() {
    let allowed = |name| intentions(name, [action("web", "allow")]);
    let mut state = state_with(["closed", "mixed", "open"].map(allowed));
    for service in ["closed", "mixed", "open"] {
        for version in ["v1", "v2"] {
            register_sidecar(&mut state, service, version);
        }
    }
    let denying_nodes = ["closed-v1", "closed-v2", "mixed-v1"].map(String::from).into();
    let default_policies = &DefaultPolicies { servers_allow: true, denying_nodes };
    let switch = Scenario { default_policies, ..DEFAULT_DENY };
    let lost = |entries, source, scenario| {
        let pairs = ["closed", "mixed", "open"].map(|it| called(source, it));
        Vec::from_iter(plan(&state, entries, &pairs, scenario).into_iter().map(|it| it.destination))
    };
    let edit = Scenario { switches_to_deny: false, ..switch };
    let without_web = ["closed", "mixed", "open"].map(|it| intentions(it, [action("x", "allow")]));
    assert_eq!(lost(without_web.into(), "web", edit), ["closed", "mixed"]);
    assert_eq!(lost(vec![], "job", edit), [""; 0]);
    assert_eq!(lost(vec![], "job", switch), ["mixed", "open"]);

    let pairs = [denied("job", "closed"), called("job", "mixed")];
    let added = |include_denied| {
        let suggestion = suggest_intentions(&state, &pairs, default_policies, include_denied);
        Vec::from_iter(suggestion.added.into_iter().map(|it| it.destination))
    };
    assert_eq!(added(false), ["mixed"]);
    assert_eq!(added(true), ["closed", "mixed"]);
}
