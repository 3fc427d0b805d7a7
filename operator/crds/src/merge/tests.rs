//! Tests of merged sources, and of the conflicts between resources.

use lictor_api::types::config_entry::ConfigEntry;
use serde_json::{Value, json};

use super::*;

fn entry(resource: &str, sources: Value, jwt: Option<&str>) -> ServiceIntentions {
    let mut entry = json!({
        "Kind": "service-intentions", "Name": "db", "Sources": sources,
        "Meta": {META_K8S_RESOURCE: resource},
    });
    if let Some(provider) = jwt {
        entry["JWT"] = json!({"Providers": [{"Name": provider}]});
    }
    let Ok(ConfigEntry::ServiceIntentions(entry)) = ConfigEntry::read(entry) else {
        panic!("{resource} is invalid")
    };
    entry
}

/// Builds a source from `NAME=allow`, `NAME=deny` or `NAME=+/allowed,-/denied`.
fn source(text: &str) -> Value {
    let (name, rule) = text.split_once('=').unwrap();
    if !rule.contains('/') {
        return json!({"Name": name, "Action": rule});
    }
    let permission = |item: &str| {
        let action = if item.starts_with('+') { "allow" } else { "deny" };
        json!({"Action": action, "HTTP": {"PathPrefix": item[1..]}})
    };
    json!({"Name": name, "Permissions": Vec::from_iter(rule.split(',').map(permission))})
}

fn sources(text: &str) -> Value {
    text.split(' ').map(source).collect()
}

fn merged(entries: &[ServiceIntentions]) -> (ServiceIntentions, Conflicts) {
    let part = |entry: &ServiceIntentions| Part::stored(entry, &entry.meta[META_K8S_RESOURCE]);
    let mut result = entries[0].clone();
    let conflicts = merge(&mut result, &Vec::from_iter(entries.iter().map(part)));
    (result, conflicts)
}

fn rules(entry: &ServiceIntentions) -> Vec<String> {
    let rule = |source: &SourceIntention| {
        let permissions = Vec::from_iter(source.permissions.iter().map(|one| one.to_value()));
        format!("{} {:?} {permissions:?}", source.name, source.action)
    };
    let mut rules = Vec::from_iter(entry.sources.iter().map(rule));
    rules.sort();
    rules
}

#[test]
fn strictest_source_wins_and_both_resources_have_the_conflict() {
    for (first, second, expected, has_conflict) in [
        ("web=allow *=deny", "job=allow *=deny", "web=allow job=allow *=deny", false),
        ("web=allow", "web=allow", "web=allow", false),
        ("web=allow", "web=deny", "web=deny", true),
        ("web=deny", "web=+/a", "web=deny", true),
        ("web=allow", "web=+/a", "web=+/a", true),
        ("web=+/a", "web=+/b,+/a", "web=+/a,+/b", false),
        ("web=+/a/b,-/a", "web=+/a/b,-/a", "web=+/a/b,-/a", false),
        ("web=+/", "web=+/a/b,-/a", "web=+/a/b,-/a,+/", true),
        ("web=+/a/b,-/a", "web=-/a/b/c,+/", "web=-/a,-/a/b/c,+/a/b,+/", true),
    ] {
        let parts = [entry("shop/a", sources(first), None), entry("shop/b", sources(second), None)];
        let (result, conflicts) = merged(&parts);
        assert_eq!(rules(&result), rules(&entry("", sources(expected), None)), "{first} {second}");
        let resources = Vec::from_iter(conflicts.keys().map(String::as_str));
        let both: &[&str] = if has_conflict { &["shop/a", "shop/b"] } else { &[] };
        assert_eq!(resources, both, "{first} {second}");
    }
}

#[test]
fn jwt_requirement_covers_the_destination_and_another_one_denies() {
    let (result, conflicts) = merged(&[
        entry("shop/a", sources("web=allow"), None),
        entry("shop/b", sources("api=allow"), Some("one")),
        entry("shop/c", sources("job=allow"), Some("two")),
    ]);
    let expected = entry("", sources("web=allow api=allow job=deny"), Some("one"));
    assert_eq!((rules(&result), &result.jwt), (rules(&expected), &expected.jwt));
    assert!(conflicts["shop/a"].contains("shop/a need that JWT too"), "{conflicts:?}");
    assert!(conflicts["shop/c"].contains("shop/c are denied"), "{conflicts:?}");
    assert!(conflicts.contains_key("shop/b"));
}

#[test]
fn merged_entry_records_the_resources_of_each_source() {
    let (result, _) = merged(&[
        entry("shop/a", sources("web=allow *=deny"), None),
        entry("shop/b", sources("job=allow *=deny"), None),
    ]);
    let names = |resource| {
        let part = Part::stored(&result, resource);
        Vec::from_iter(part.sources.into_iter().map(|source| source.name))
    };
    assert_eq!([names("shop/a"), names("shop/b")], [["*", "web"], ["*", "job"]]);
    assert!(is_merged(&result) && names("shop/c").is_empty());
}

#[test]
fn denied_namespace_keeps_its_mark() {
    let marked =
        json!([{"Name": "*.x", "Action": "deny", "Description": NEW_NAMES_SOURCE_DESCRIPTION}]);
    let (result, _) =
        merged(&[entry("shop/a", sources("*.x=deny"), None), entry("shop/b", marked, None)]);
    assert_eq!(result.sources[0].description, NEW_NAMES_SOURCE_DESCRIPTION);
}

#[test]
fn list_of_resources_fits_the_meta() {
    let long = "n".repeat(250);
    assert_eq!(list_within_limit(&[&long, &long, &long]), format!("{long},{long}"));
}
