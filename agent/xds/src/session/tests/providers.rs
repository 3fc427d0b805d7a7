//! The order of the filters for JWTs, and their rejection.

use lictor_api::mesh::v1::{JwtProvider, RemoteKeySet, jwt_provider::Keys};

use super::*;
use crate::inbound::preparation::REMOTE_PROVIDERS;

const LOCAL_PROVIDERS: &str = "jwt-providers.";
const AFTER: &str = "HttpFilter after-intentions";
const BEFORE: &str = "HttpFilter before-intentions jwt-providers.";
const INTENTIONS: &str = "HttpFilter intentions";

fn with_providers(providers: impl IntoIterator<Item = JwtProvider>) -> Resources {
    let mut config = config();
    config.policy.jwt_providers.extend(providers);
    translate(&config, &[])
}

fn inline(name: &str, keys: &str) -> JwtProvider {
    JwtProvider { name: name.into(), keys: Some(Keys::KeySet(keys.into())), ..<_>::default() }
}

fn named(names: &[&str]) -> Resources {
    with_providers(names.iter().map(|name| inline(name, "{}")))
}

fn with_issuer(issuer: &str) -> Resources {
    let url = "http://127.0.0.1:1/keys".to_owned();
    let keys = Some(Keys::RemoteKeySet(RemoteKeySet { url, ..<_>::default() }));
    with_providers([JwtProvider { issuer: issuer.into(), keys, ..<_>::default() }])
}

fn version(resources: &Resources, filter: &str) -> String {
    resources.of(Kind::HttpFilter)[filter].content.version.clone()
}

impl Envoy {
    fn reconnect_with_filters(&mut self, resources: Resources) {
        self.reconnect(resources);
        let held = self.held.iter().filter(|((kind, _), _)| *kind == Kind::HttpFilter as usize);
        let initial_versions =
            BTreeMap::from_iter(held.map(|(key, it)| (key.1.clone(), it.clone())));
        let subscribe = initial_versions.keys().cloned().collect();
        let request = Request { subscribe, initial_versions, ..request(Kind::HttpFilter) };
        self.session.receive(request).unwrap();
    }

    /// Answers all responses, and returns each form of one filter as text.
    fn forms_of(&mut self, filter: &str) -> Vec<String> {
        let mut forms = Vec::new();
        while let Some((kind, response)) = self.next() {
            let found = response.resources.iter().filter(|it| it.name == filter);
            let text = |it: &Any| String::from_utf8_lossy(&it.value).into_owned();
            forms.extend(found.filter_map(|it| it.resource.as_ref().map(text)));
            self.answer(kind, &response);
        }
        forms
    }
}

#[test]
fn intentions_always_have_their_providers() {
    let mut envoy = Envoy::connected(named(&[]));
    assert_eq!(envoy.change(named(&["a"])), [AFTER, BEFORE, INTENTIONS]);
    assert_eq!(envoy.change(named(&["b"])), [AFTER, BEFORE, INTENTIONS, BEFORE, AFTER]);
    let expected = version(&named(&["b"]), LOCAL_PROVIDERS);
    assert_eq!(envoy.version_of(Kind::HttpFilter, LOCAL_PROVIDERS), Some(&expected));
    assert_eq!(envoy.change(named(&[])), [INTENTIONS, BEFORE, AFTER]);
}

#[test]
fn next_stream_knows_what_the_intentions_need() {
    for (before, after, first) in
        [(&["a"][..], &["a", "b"][..], AFTER), (&["a", "b"], &["a"], INTENTIONS)]
    {
        let mut envoy = Envoy::connected(named(before));
        envoy.reconnect_with_filters(named(after));
        assert_eq!(envoy.settle().iter().find(|it| it.starts_with("HttpFilter")).unwrap(), first);
    }
}

#[test]
fn replaced_provider_stays_only_with_its_newest_keys() {
    let mut envoy = Envoy::connected(with_providers([inline("a", "REVOKED")]));
    envoy.change(with_providers([inline("a", "CURRENT")]));
    envoy.session.set_resources(with_providers([inline("b", "NEXT")]));
    let keys = |form: &String| ["REVOKED", "CURRENT", "NEXT"].map(|it| form.contains(it));
    let forms = envoy.forms_of(LOCAL_PROVIDERS);
    assert_eq!(Vec::from_iter(forms.iter().map(keys)), [[false, true, true], [false, false, true]]);
}

#[test]
fn only_the_unusable_providers_are_left_out() {
    let file = |name: &str| JwtProvider {
        keys: Some(Keys::KeySetFile(format!("/keys/{name}"))),
        ..inline(name, "")
    };
    let providers = (0..40).map(|it| inline(&format!("good-{it}"), "{}"));
    let resources = || {
        let others =
            [inline("named", "NAMED"), inline("unnamed", "UNNAMED"), file("x"), file("x2")];
        with_providers(providers.clone().chain(others))
    };
    let mut envoy = Envoy::connected(named(&[]));
    envoy.unusable = vec![
        ("/keys/x2", "Invalid path: /keys/x2"),
        ("\x07UNNAMED", "error"),
        ("\x05NAMED", "Provider 'named/second' has invalid keys"),
    ];
    envoy.session.set_resources(resources());
    for _ in 0..2 {
        let last = envoy.forms_of(LOCAL_PROVIDERS).pop().unwrap();
        assert!((0..40).all(|it| last.contains(&format!("good-{it}/first"))));
        assert!(last.contains("x/first") && !last.contains("NAMED") && !last.contains("/keys/x2"));
        let names = envoy.problems().into_iter().filter_map(|it| it.split('"').nth(1));
        assert_eq!(Vec::from_iter(names), ["named", "unnamed", "x2"]);
        envoy.session.retry();
    }
    envoy.unusable.clear();
    envoy.settle();
    assert!(envoy.problems().is_empty());
}

#[test]
fn two_faults_without_a_name_deny_all_tokens() {
    let mut envoy = Envoy::connected(named(&[]));
    envoy.unusable = vec![("BAD", "error")];
    envoy.change(with_providers([inline("a", "BAD"), inline("b", "BAD"), inline("c", "{}")]));
    let expected = version(&named(&[]), LOCAL_PROVIDERS);
    assert_eq!(envoy.version_of(Kind::HttpFilter, LOCAL_PROVIDERS), Some(&expected));
    assert_eq!(envoy.problems(), ["Envoy rejected the HTTP filter \"jwt-providers.\": error"]);
}

#[test]
fn remote_filter_that_an_earlier_stream_may_have_rejected_follows_other_bytes() {
    let whole = with_issuer("b").of(Kind::HttpFilter)[REMOTE_PROVIDERS].content.bytes.clone();
    let whole = String::from_utf8_lossy(&whole);
    let mut envoy = Envoy::connected(with_issuer("a"));
    envoy.reconnect_with_filters(with_issuer("b"));
    let forms = envoy.forms_of(REMOTE_PROVIDERS);
    assert!(
        matches!(&forms[..], [first, last] if !first.contains("#jwt-refresh") && *last == whole)
    );
    envoy.reconnect_with_filters(with_issuer("b"));
    assert_eq!(envoy.forms_of(REMOTE_PROVIDERS), [whole]);
}

#[test]
fn background_downloads_end_before_their_filter_is_replaced() {
    let mut envoy = Envoy::connected(with_issuer("a"));
    for (next, removals) in [(with_issuer("b"), &[0, 1][..]), (named(&[]), &[1])] {
        let version = version(&next, REMOTE_PROVIDERS);
        envoy.session.set_resources(next);
        for count in removals {
            let (kind, clusters) = envoy.next().unwrap();
            assert_eq!((kind, clusters.removed_resources.len()), (Kind::Cluster, *count));
            assert!(clusters.removed_resources.iter().all(|it| is_refresh_cluster(it)));
            assert_eq!(envoy.settle().concat().contains(REMOTE_PROVIDERS), *count > 0);
            envoy.answer(kind, &clusters);
        }
        assert_eq!(envoy.version_of(Kind::HttpFilter, REMOTE_PROVIDERS), Some(&version));
    }
}

#[test]
fn cluster_of_a_removed_provider_stays_between_two_retries() {
    let mut envoy = Envoy::connected(with_issuer("a"));
    envoy.change(named(&[]));
    for expected in [&[][..], &["Cluster -jwt-provider::keys"]] {
        assert!(envoy.session.needs_retries());
        envoy.session.retry();
        assert_eq!(envoy.settle(), expected);
    }
    assert!(!envoy.session.needs_retries());
}
