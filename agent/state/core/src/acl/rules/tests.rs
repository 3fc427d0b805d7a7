//! Tests of the policy forms that Consul accepts leniently.

use super::*;
use crate::acl::{Access, DefaultPolicy, Permissions};

#[test]
fn lenient_forms_have_a_warning_and_the_meaning_of_consul() {
    let node = r#"node "a" { policy = "read" }"#;
    for (text, equivalent, warning) in [
        (r#"keys "a" { policy = "read" }"#, "", "1:1: \"keys\" grants and denies nothing"),
        (r#"namespace_prefix "" { acl = "write" }"#, "", "Consul Enterprise"),
        (r#"{"partition": {"default": {"mesh": "write"}}}"#, "", "Consul Enterprise"),
        (r#"policy = "write""#, "", "belongs inside a block"),
        (r#"operator = """#, "", "operator is empty"),
        (r#"{"acl": null}"#, "", "acl is empty"),
        (r#"mesh = "read" mesh = "read""#, r#"mesh = "read""#, "1:15: mesh appears twice"),
        (r#"node "a" { policy = "read" intentions = 5 }"#, node, "1:28: \"intentions\""),
        (r#"node "a" { sentinel { code = "x" } policy = "read" }"#, node, "\"sentinel\""),
        (r#"node "a" "b" "c" { policy = "read" }"#, node, "only the first name"),
        (r#"node { policy = "read" }"#, r#"node "policy" { policy = "read" }"#, "has no name"),
        (
            r#"service "a" { policy = "read" intentions = "" }"#,
            r#"service "a" { policy = "read" }"#,
            "intentions is empty",
        ),
    ] {
        let (decoded, strict) = (DecodedRules::decode(text), DecodedRules::decode(equivalent));
        let (decoded, strict) = (decoded.unwrap(), strict.unwrap());
        assert_eq!(decoded.rules, strict.rules, "{text}");
        assert!(decoded.warning().unwrap().contains(warning), "{text}: {decoded:?}");
        assert!(decoded.needs_lenient_parser && decoded.unwritable.is_none(), "{text}");
        assert!(!strict.needs_lenient_parser && strict.warning().is_none(), "{equivalent}");
    }
}

#[test]
fn keys_ignore_letter_case() {
    let text = "ACL = \"Deny\" \"\u{17f}ervice_Prefix\" \"a\" { Policy = \"deny\" }";
    let decoded = DecodedRules::decode(text).unwrap();
    let expected = Rules::parse(r#"acl = "deny" service_prefix "a" { policy = "deny" }"#);
    assert_eq!(decoded.rules, expected.unwrap());
    assert!(decoded.needs_lenient_parser && decoded.warning().is_none());
}

#[test]
fn empty_name_matches_only_the_empty_name() {
    let text = r#"query "" { policy = "write" }
        key "" { policy = "read" }
        key_prefix "" { policy = "write" }"#;
    let decoded = DecodedRules::decode(text).unwrap();
    assert!(decoded.warning().unwrap().contains("use query_prefix \"\" for all names"));
    let permissions = Permissions::new([&decoded.rules], DefaultPolicy::Deny);
    assert!(permissions.allow(&Access::Query { name: "", write: true }));
    assert!(!permissions.allow(&Access::Query { name: "a", write: false }));
    assert!(permissions.allow(&Access::KeyTree { prefix: "a" }));
    assert!(!permissions.allow(&Access::KeyTree { prefix: "" }));
}

#[test]
fn last_of_conflicting_values_wins_unless_one_denies() {
    for (text, equivalent) in [
        (r#"acl = "write" acl = "read""#, r#"acl = "read""#),
        (r#"acl = "write" acl = """#, ""),
        (r#"acl = "deny" acl = "write""#, r#"acl = "deny""#),
        (r#"key "a" { policy = "write" policy = "read" }"#, r#"key "a" { policy = "read" }"#),
    ] {
        let decoded = DecodedRules::decode(text).unwrap();
        assert_eq!(decoded.rules, Rules::parse(equivalent).unwrap(), "{text}");
        assert!(matches!(decoded.write_error(), Some(RulesError::Repeated { .. })), "{text}");
    }
}

#[test]
fn warning_fits_into_a_header() {
    let text = format!("\"\\n{}\" = 1\n", "😀".repeat(100)).repeat(20);
    let warning = DecodedRules::decode(&text).unwrap().warning().unwrap();
    assert!(warning.len() < 4096 && warning.ends_with("; and 12 more"), "{warning}");
    assert!(warning.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()), "{warning}");
}

#[test]
fn level_with_capitals_restricts_but_grants_nothing() {
    use DefaultPolicy::{Allow, Deny};
    let operator = |write| Access::Operator { write };
    let mesh = |write| Access::Mesh { write };
    for (text, default, access, is_allowed) in [
        (r#"operator = "Read""#, Allow, operator(true), false),
        (r#"operator = "Read""#, Allow, operator(false), true),
        (r#"operator = "Read""#, Allow, mesh(true), false),
        (r#"operator = "Read""#, Deny, operator(false), false),
        (r#"operator = "Read" mesh = "write""#, Deny, mesh(true), true),
        (r#"operator = "write" mesh = "READ""#, Deny, mesh(true), false),
        (r#"operator = "read" mesh = "Write""#, Allow, mesh(true), false),
        (r#"keyring = "Read""#, Allow, Access::Keyring { write: true }, false),
        (r#"acl = "Write""#, Allow, Access::Acl { write: false }, false),
    ] {
        let decoded = DecodedRules::decode(text).unwrap();
        assert!(decoded.warning().unwrap().contains("grants nothing: write"), "{text}");
        let permissions = Permissions::new([&decoded.rules], default);
        assert_eq!(permissions.allow(&access), is_allowed, "{text}");
        assert_eq!(Rules::parse(&decoded.rules.to_string()), Ok(decoded.rules), "{text}");
    }
}

/// Broad grants, which the rules of the following tests restrict from line 2.
const BROAD_RULES: &str = concat!(
    r#"key_prefix "" { policy = "write" } operator = "write" "#,
    r#"service_prefix "" { policy = "read" intentions = "write" }"#,
);

fn decode_after_broad_rules(text: &str) -> DecodedRules {
    DecodedRules::decode(&format!("{BROAD_RULES}\n{text}")).unwrap()
}

#[test]
fn restriction_that_does_not_apply_is_reported_with_its_place_and_fix() {
    for (text, key, fix) in [
        (r#"keys_prefix "a" { policy = "deny" }"#, "keys_prefix", "expected one of acl"),
        (r#"keys_prefix "a" { policy = "Read" }"#, "keys_prefix", "expected one of acl"),
        (r#"operater = "deny""#, "operater", "expected one of acl"),
        (r#"policy = "deny""#, "policy", "inside a block"),
        (r#"identity "a" { policy = "deny" }"#, "identity", "remove it"),
        (r#"namespace "shop" { key "a" { policy = "deny" } }"#, "namespace", "top level"),
        (r#"namespace "default" { keys "a" { policy = "deny" } }"#, "namespace", "top level"),
        (r#"namespace "default" { key "a" { policy = "list" } }"#, "namespace", "top level"),
        (r#"namespace "default" { service "a" { intentions = "read" } }"#, "namespace", "top"),
        (r#"partition "default" { mesh = "read" }"#, "partition", "top level"),
        (r#"partition "b" { namespace "default" { acl = "deny" } }"#, "partition", "top level"),
        (r#"service "a" { policy = "read" intention = "deny" }"#, "intention", "expected policy"),
        (r#"key "a" { policy = "write" sentinel { code = "x" } }"#, "sentinel", "narrow the rule"),
        (r#"key "" { policy = "deny" }"#, "key", "add _prefix"),
        (r#"key { policy = "deny" }"#, "key", "write a name"),
        (r#"key "a" "b" "c" { policy = "read" }"#, "key", "one block for each name"),
    ] {
        let decoded = decode_after_broad_rules(text);
        assert_eq!(decoded.write_error(), decoded.dropped_restriction(), "{text}");
        let error = decoded.write_error().unwrap_or_else(|| panic!("{text}")).to_string();
        assert!(error.starts_with("2:") && error.contains(&format!("in \"{key}\"")), "{error}");
        assert!(error.contains(fix), "{error}");
    }
}

#[test]
fn ignored_rule_that_restricts_nothing_can_be_written() {
    for text in [
        r#"keys "a" { policy = "write" }"#,
        r#"namespace_prefix "" { node_prefix "a" { policy = "read" } acl = "read" }"#,
        r#"namespace_prefix "" { key_prefix "" { policy = "read" } }"#,
        r#"namespace "default" { service "a" { policy = "read" } }"#,
        r#"node "" { policy = "read" }"#,
        r#"query "" { policy = "deny" }"#,
    ] {
        assert_eq!(decode_after_broad_rules(text).write_error(), None, "{text}");
    }
}

#[test]
fn stored_deny_applies_if_its_block_covers_default() {
    let key = || Access::Key { key: "a", write: false };
    for (text, access) in [
        (r#"namespace "default" { key "a" { policy = "deny" } }"#, key()),
        (r#"Namespace_Prefix "def" { Key_Prefix "a" { policy = "Deny" } }"#, key()),
        (r#"partition_prefix "" { namespace "default" { key "a" { policy = "deny" } } }"#, key()),
        (r#"namespace = [{ default = { key = { a = [{ policy = "deny" }] } } }]"#, key()),
        (r#"partition "default" { operator = "deny" }"#, Access::Operator { write: false }),
        (r#"partition "default" { mesh = "deny" }"#, Access::Mesh { write: false }),
        (
            r#"namespace "default" { service "a" { policy = "write" intentions = "deny" } }"#,
            Access::Intention { destination: "a", write: false },
        ),
    ] {
        let allows = |rules: &Rules| Permissions::new([rules], DefaultPolicy::Deny).allow(&access);
        let decoded = decode_after_broad_rules(text);
        assert!(allows(&decode_after_broad_rules("").rules) && !allows(&decoded.rules), "{text}");
        assert_eq!(decoded.dropped_restriction(), None, "{text}");
        assert!(matches!(decoded.write_error(), Some(RulesError::ScopedDeny { .. })), "{text}");
        assert_eq!(Rules::parse(&decoded.rules.to_string()), Ok(decoded.rules), "{text}");
    }
}

#[test]
fn enterprise_block_grants_nothing_and_never_fails_to_parse() {
    let text = r#"namespace "default" {
        acl = "write"
        key "a" { policy = "write" }
        key = 5
        node "a" { policy = "unknown" }
        service "a" { policy = "deny" intentions = "write" }
    }
    namespace_prefix "shop" { key "b" { policy = "deny" } }"#;
    assert_eq!(Rules::parse(text), Rules::parse(r#"service "a" { policy = "deny" }"#));
}
