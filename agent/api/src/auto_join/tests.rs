//! Tests of the syntax and the arguments of auto-join entries.

use super::*;

#[test]
fn arguments_follow_go_discover_quoting() {
    for (entry, key, value) in [
        ("  a=b   c=d ", "c", "d"),
        ("a = b c = d", "a", "b"),
        (r#""some key"="some \"value\"""#, "some key", "some \"value\""),
        (r#"a="x=y z"b=c"#, "a", "x=y z"),
        (r#"a="\t\\\x41\101\u00e9\303\251""#, "a", "\t\\AAéé"),
        (r"a=C:\keys\'x'", "a", r"C:\keys\'x'"),
        ("a= b=c", "a", ""),
        ("a= b=c", "b", "c"),
        ("a=", "a", ""),
        ("secret_access_key=abc== b=c", "secret_access_key", "abc=="),
        ("label_selector=app=consul", "label_selector", "app=consul"),
    ] {
        assert_eq!(parse_arguments(entry).unwrap()[key], value, "{entry}");
    }
}

#[test]
fn unusable_entries_name_the_cause_but_no_secret() {
    for (entry, cause) in [
        ("provider=aws HUSH", "argument 2 is not key=value"),
        ("provider=aws secret_access_key=\"HUSH", "argument 2 has no closing quote"),
        (r#"provider=aws secret_access_key="HUSH\q""#, "argument 2 has an invalid escape"),
        ("provider=aws tag_value=a,secret_access_key=HUSH", "argument 2 has = in its value"),
        ("provider=aws a=HUSH a=HUSH", "argument 3 repeats"),
        ("provider=aws secret_access_key=HUSH", "needs tag_key"),
        ("provider=digitalocean api_token=HUSH", "provider \"digitalocean\" is not supported"),
        ("provider=HUSH", "is not supported"),
        ("provider=gce project_name=p", "needs tag_value"),
        ("provider=gce label_key=a", "label_key and label_value must be set together"),
        ("provider=azure tag_name=a tag_value=b resource_group=c vm_scale_set=d", "either"),
        (format!("provider=aws a={}", "HUSH".repeat(5000)).as_str(), "longer than"),
    ] {
        let error = AutoJoin::parse(entry).unwrap_err();
        assert!(error.contains(cause) && !error.contains("HUSH"), "{entry}: {error}");
    }
}

#[test]
fn arguments_without_effect_give_warnings() {
    let entry = "provider=aws tag_key=a addr_type=v9 access_key_id=x ecs_family=f HUSH=1";
    let warnings = AutoJoin::parse(entry).unwrap().warnings;
    let expected = ["set together", "private_v4 is used", "<redacted>", "\"ecs_family\""];
    assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
    for (warning, words) in warnings.iter().zip(expected) {
        assert!(warning.contains(words), "{warning}");
    }
}

#[test]
fn parsed_entries_hide_their_secrets() {
    for entry in [
        "provider=aws tag_key=a access_key_id=HUSH secret_access_key=HUSH session_token=HUSH",
        "provider=aws tag_key=a endpoint=https://me:HUSH@ec2.example",
        "provider=azure tag_name=a tag_value=b secret_access_key=HUSH",
    ] {
        let parsed = AutoJoin::parse(entry).unwrap();
        let Provider::Cloud(query) = &parsed.provider else { panic!("{entry} is no cloud") };
        assert!(parsed.warnings.is_empty() && !format!("{query} {query:?}").contains("HUSH"));
    }
}
