//! A property test that servers and sidecars reach the same decision about an HTTP request.

use http::{Request, request::Parts};
use lictor_api::types::{
    config_entry::{HttpHeaderPermission, HttpPermission, IntentionPermission, Permission},
    intention::{IntentionAction, ServiceIntentions, SourceIntention},
};
use lictor_core::state::{State, WatchSet};
use lictor_mesh::{intention, proxy, stream};
use lictor_sidecar::Policy;
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
    test_runner::RngSeed,
};

use super::put_intentions;

const DESTINATION: &str = "api";
const HEADER: &str = "x-group";

#[derive(Debug, Clone)]
struct TestRequest {
    method: String,
    path: String,
    header: Option<String>,
}

fn action(allow: bool) -> Option<IntentionAction> {
    Some(if allow { IntentionAction::Allow } else { IntentionAction::Deny })
}

fn arbitrary_header_condition() -> impl Strategy<Value = HttpHeaderPermission> {
    (0..5_u8, "[xyX]{1,2}", any::<bool>(), any::<bool>()).prop_map(
        |(kind, text, invert, ignore_case)| {
            let name = HEADER.to_owned();
            let base = HttpHeaderPermission { name, invert, ignore_case, ..<_>::default() };
            match kind {
                0 => HttpHeaderPermission { present: true, ignore_case: false, ..base },
                1 => HttpHeaderPermission { exact: text, ..base },
                2 => HttpHeaderPermission { prefix: text, ..base },
                3 => HttpHeaderPermission { suffix: text, ..base },
                _ => HttpHeaderPermission { contains: text, ..base },
            }
        },
    )
}

fn arbitrary_permission() -> impl Strategy<Value = Permission> {
    let headers = vec(arbitrary_header_condition(), 0..2);
    (any::<bool>(), 0..4_u8, "/[ab]{0,2}", headers, option::of("GET|POST")).prop_map(
        |(allow, kind, path, headers, method)| {
            let methods = method.into_iter().collect();
            let base = HttpPermission { headers, methods, ..<_>::default() };
            let http = match kind {
                0 => HttpPermission { path_exact: path, ..base },
                1 => HttpPermission { path_regex: format!("{path}."), ..base },
                2 if base != HttpPermission::default() => base,
                _ => HttpPermission { path_prefix: path, ..base },
            };
            Permission { action: action(allow), http: Some(http), jwt: None }
        },
    )
}

/// Returns sources with distinct names. Each has either an action or permissions.
fn arbitrary_sources(max_permissions: usize) -> impl Strategy<Value = Vec<SourceIntention>> {
    let rules = (any::<bool>(), vec(arbitrary_permission(), 0..=max_permissions));
    btree_map("[aB*]", rules, 0..3).prop_map(|sources| {
        let source = |(name, (allow, permissions)): (String, (bool, Vec<Permission>))| {
            let action = action(allow).filter(|_| permissions.is_empty());
            let permissions = permissions.into_iter().map(Into::into).collect();
            SourceIntention { name, action, permissions, ..SourceIntention::default() }
        };
        sources.into_iter().map(source).collect()
    })
}

fn arbitrary_request() -> impl Strategy<Value = TestRequest> {
    ("GET|POST", "/[ab]{0,3}", option::of("[xyX]{1,3}"))
        .prop_map(|(method, path, header)| TestRequest { method, path, header })
}

impl TestRequest {
    fn to_parts(&self) -> Parts {
        let target = format!("{}?a=b", self.path);
        let mut builder =
            Request::builder().method(&*self.method).uri(target).header("host", "api");
        if let Some(value) = &self.header {
            builder = builder.header(HEADER, value);
        }
        builder.body(()).unwrap().into_parts().0
    }

    fn meets_header_condition(&self, condition: &HttpHeaderPermission) -> bool {
        let Some(value) = &self.header else { return condition.present && condition.invert };
        let fold = |text: &str| match condition.ignore_case {
            true => text.to_lowercase(),
            false => text.to_owned(),
        };
        // The unused comparisons have an empty text, which every value contains.
        let value = fold(value);
        let is_match = (condition.exact.is_empty() || value == fold(&condition.exact))
            && value.starts_with(&fold(&condition.prefix))
            && value.ends_with(&fold(&condition.suffix))
            && value.contains(&fold(&condition.contains));
        is_match != condition.invert
    }

    fn meets_conditions(&self, http: &HttpPermission) -> bool {
        // Every generated pattern is a literal text, followed by any one character.
        let matches_regex = http.path_regex.strip_suffix('.').is_none_or(|literal| {
            self.path.strip_prefix(literal).is_some_and(|rest| rest.len() == 1)
        });
        matches_regex
            && (http.path_exact.is_empty() || http.path_exact == self.path)
            && self.path.starts_with(&http.path_prefix)
            && (http.methods.is_empty() || http.methods.contains(&self.method))
            && http.headers.iter().all(|condition| self.meets_header_condition(condition))
    }
}

/// A naive implementation of the documented rules. `entries` has the exact destination first.
fn reference_decision(
    entries: &[ServiceIntentions],
    source: &str,
    request: &TestRequest,
    default_allow: bool,
) -> bool {
    let deciding = entries.iter().find_map(|entry| {
        let named = |name: &str| entry.sources.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        named(source).or_else(|| named("*"))
    });
    let Some(deciding) = deciding else { return default_allow };
    if deciding.permissions.is_empty() {
        return deciding.action == action(true);
    }
    for permission in &deciding.permissions {
        let IntentionPermission::Parsed(permission) = permission else { panic!("not generated") };
        if request.meets_conditions(permission.http.as_ref().unwrap()) {
            return permission.action == action(true);
        }
    }
    default_allow
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn server_and_sidecar_match_reference_for_requests(
        own_sources in arbitrary_sources(4),
        // A wildcard destination cannot have permissions.
        wildcard_sources in arbitrary_sources(0),
        requests in vec(("[aAbc]", arbitrary_request()), 16),
        default_allow in any::<bool>(),
    ) {
        let entries = [(DESTINATION, own_sources), ("*", wildcard_sources)].map(|(name, sources)| {
            ServiceIntentions { name: name.to_owned(), sources, ..ServiceIntentions::default() }
        });
        let mut state = State::default();
        for entry in entries.iter().filter(|entry| !entry.sources.is_empty()) {
            put_intentions(&mut state, entry.clone());
        }
        let mut topics = WatchSet::default();
        let compiled = proxy::Policy::compile(&state, &mut topics, "dc1", DESTINATION, default_allow);
        let sidecar = Policy::from(stream::intentions(&compiled));
        for (source, request) in &requests {
            let expected = reference_decision(&entries, source, request, default_allow);
            let mut parts = request.to_parts();
            let by_sidecar = sidecar.allows_request(source, &parts);
            let by_server =
                intention::decide_request(&state, source, DESTINATION, default_allow, &mut parts);
            let decisions = (by_sidecar, by_server.allow);
            prop_assert_eq!(decisions, (expected, expected), "{} sends {:?}", source, request);
        }
    }
}
