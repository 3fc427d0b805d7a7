//! Tests of Go-compatible JSON decoding.

use serde_json::json;

use super::*;
use crate::types::{
    agent::{CheckDefinition, ServiceDefinition},
    catalog::{RegisterRequest, Weights},
};

fn service(json: &str) -> Result<ServiceDefinition, DecodeError> {
    from_slice(json.as_bytes())
}

#[test]
fn keys_ignore_case_and_underscores() {
    let decoded = service(
        r#"{"name":"web","PORT":80,"enable_tag_override":true,"Check":{"http":"http://x","tls_skip_verify":true,"CheckID":"c"},
            "connect":{"sidecar_service":{"proxy":{"upstreams":[{"destination_name":"db","local_bind_port":9191}]}}}}"#,
    )
    .unwrap();
    assert_eq!((decoded.name.as_str(), decoded.port), ("web", 80));
    let check = decoded.check.unwrap();
    assert!(decoded.enable_tag_override && check.tls_skip_verify);
    assert_eq!(check.id, "c");
    let sidecar = decoded.connect.unwrap().sidecar_service.unwrap();
    assert_eq!(sidecar.proxy.unwrap().upstreams[0].local_bind_port, 9191);
}

#[test]
fn decodes_enum_variant_with_fields() {
    #[derive(Debug, PartialEq, serde::Deserialize)]
    enum Choice {
        Plain,
        Weighted(Weights),
    }
    let decode = |value| from_value::<Choice>(value).map_err(|error| error.to_string());
    assert_eq!(decode(json!("Plain")), Ok(Choice::Plain));
    let weights = json!({"passing": 2, "warning": 1});
    let expected = Choice::Weighted(from_value(weights.clone()).unwrap());
    assert_eq!(decode(json!({"Weighted": weights})), Ok(expected));
    for invalid in [
        json!({"Weighted": {"Passing": 2, "Warning": 1, "Unknown": 1}}),
        json!({"Weighted": weights, "Plain": {}}),
        json!({"Plain": null}),
        json!({"Plain": {}}),
        json!("Weighted"),
    ] {
        assert!(decode(invalid.clone()).is_err(), "{invalid}");
    }
}

#[test]
fn reports_unknown_key_as_written() {
    assert_eq!(
        service(r#"{"Name":"web","Prot":80}"#).unwrap_err().to_string(),
        "json: unknown field \"Prot\""
    );
    let mut findings = Findings::default();
    let value = json!({"name": "a", "x": 1, "check": {"y": 2}, "checks": [{}, {"z": 3}]});
    from_document::<ServiceDefinition>(value, &mut findings).unwrap();
    let paths: Vec<_> = findings.unknown.iter().map(|unknown| unknown.path.as_str()).collect();
    assert_eq!(paths, ["x", "check.y", "checks[1].z"]);
    assert!(findings.unknown[0].known.contains(&"Port"));
}

#[test]
fn lossy_decoding_ignores_unknown_fields() {
    let response = br#"{"Name":"web","New":{"Port":1},"Check":{"TTL":"1s","Newer":2}}"#;
    let decoded: ServiceDefinition = from_slice_lossy(response).unwrap();
    assert_eq!((decoded.name.as_str(), decoded.port), ("web", 0));
    assert_eq!(decoded.check.unwrap().ttl.to_string(), "1s");
    let error = from_slice_lossy::<ServiceDefinition>(br#"{"Check":{"Name":1}}"#).unwrap_err();
    assert!(error.to_string().contains("Check.Name"), "{error}");
}

#[test]
fn only_files_interchange_object_and_single_item_list() {
    let document = json!({"name": "a", "check": [{"ttl": "1s"}], "checks": {"ttl": "2s"}});
    assert!(from_value::<ServiceDefinition>(document.clone()).is_err());
    let decoded: ServiceDefinition = from_document(document, &mut Findings::default()).unwrap();
    assert_eq!(decoded.check.unwrap().ttl.to_string(), "1s");
    assert_eq!(decoded.checks[0].ttl.to_string(), "2s");
    let mut findings = Findings::default();
    let several = json!({"check": [{"ttl": "1s"}, {"ttl": "2s"}]});
    assert!(from_document::<ServiceDefinition>(several, &mut findings).is_err());
    assert_eq!(findings.refused.as_deref(), Some("check"));
}

#[test]
fn files_require_duration_units_and_unique_keys() {
    let read = |document| {
        let mut findings = Findings::default();
        let decoded = from_document::<ServiceDefinition>(document, &mut findings);
        (decoded.map_err(|error| error.to_string()), findings)
    };
    let (decoded, _) = read(json!({"check": {"interval": "10s", "timeout": 0}}));
    assert_eq!(decoded.unwrap().check.unwrap().interval.to_string(), "10s");
    let (decoded, findings) = read(json!({"check": {"interval": 10}}));
    let text = "check.interval: expected a duration with a unit, such as \"10s\", found 10";
    assert_eq!(decoded.unwrap_err(), text);
    assert_eq!(findings.refused.as_deref(), Some("check.interval"));
    let (decoded, findings) = read(json!({"name": "a", "port": 80.0, "Name": "b"}));
    assert_eq!(decoded.unwrap().port, 80);
    assert_eq!(findings.unknown[0].path, "Name");
}

#[test]
fn null_field_is_absent() {
    let decoded =
        service(r#"{"Name":null,"Tags":null,"Port":null,"Check":null,"Meta":null,"Kind":null}"#)
            .unwrap();
    assert_eq!(decoded, ServiceDefinition::default());
    let decoded = service(r#"{"Check":{"Interval":null}}"#).unwrap();
    assert_eq!(decoded.check, Some(CheckDefinition::default()));
    let document = json!({"Name": "a", "name": null, "Weights": {"Passing": null, "Warning": 2},
        "Check": {"Args": ["true"], "ScriptArgs": null}});
    let mut findings = Findings::default();
    let of_file: ServiceDefinition = from_document(document.clone(), &mut findings).unwrap();
    assert!(findings.unknown.is_empty());
    for decoded in [of_file, from_value(document).unwrap()] {
        assert_eq!(decoded.name.as_str(), "a");
        assert_eq!(decoded.weights, Some(Weights { passing: 1, warning: 2 }));
        assert_eq!(decoded.check.unwrap().args, ["true"]);
    }
}

#[test]
fn null_list_item_and_map_value_are_zero() {
    let decoded = service(r#"{"Tags":["a",null],"Meta":{"b":null}}"#).unwrap();
    assert_eq!(decoded.tags, ["a", ""]);
    assert_eq!(decoded.meta["b"], "");
}

#[test]
fn required_list_of_a_response_may_be_null() {
    #[derive(Deserialize)]
    struct Row {
        names: Vec<String>,
    }
    assert!(from_slice_lossy::<Row>(br#"{"Names":null}"#).unwrap().names.is_empty());
}

#[test]
fn warning_weight_is_zero_if_a_request_sets_only_the_passing_weight() {
    for (given, passing, warning) in [
        (json!({}), 1, 1),
        (json!({"Passing": 5}), 5, 0),
        (json!({"Passing": 5, "Warning": null}), 5, 0),
        (json!({"Passing": 5, "Warning": 3}), 5, 3),
    ] {
        assert_eq!(from_value::<Weights>(given), Ok(Weights { passing, warning }));
    }
}

#[test]
fn skips_byte_order_mark() {
    assert_eq!(service("\u{feff}{\"Port\":80}").unwrap().port, 80);
}

#[test]
fn type_error_names_key() {
    let error = service(r#"{"Name":"web","Port":"eighty"}"#).unwrap_err().to_string();
    assert!(error.contains("Port") && error.contains("string"), "{error}");
    let error = service(r#"{"Name":"web","Port":70000}"#).unwrap_err().to_string();
    assert!(error.contains("Port") && error.contains("70000"), "{error}");
    let error = from_slice::<RegisterRequest>(br#"{"Check":{"Status":"bad"}}"#).unwrap_err();
    assert!(error.to_string().contains("Invalid check status: 'bad'"), "{error}");
}

#[test]
fn error_has_path_even_if_message_contains_key() {
    #[derive(Debug, Deserialize)]
    struct Row {
        #[serde(rename = "u16")]
        _number: u16,
    }
    let error = from_slice::<Row>(br#"{"U16":70000}"#).unwrap_err().to_string();
    assert!(error.starts_with("U16: "), "{error}");
    let error = from_slice::<Row>(br#"{"u16":70000}"#).unwrap_err().to_string();
    assert!(error.starts_with("u16: "), "{error}");
}

#[test]
fn last_spelling_of_field_wins() {
    let decoded = service(r#"{"Name":"a","NAME":"b","n_a_m_e":"c","Port":1}"#).unwrap();
    assert_eq!((decoded.name.as_str(), decoded.port), ("c", 1));
}

#[test]
fn preserves_map_keys_and_opaque_values() {
    let decoded =
        service(r#"{"Name":"a","Meta":{"Some_Key":"v"},"proxy":{"config":{"Bind_Port":1,"deep":{"A_b":[1]}}}}"#).unwrap();
    assert_eq!(decoded.meta["Some_Key"], "v");
    let config = decoded.proxy.unwrap().config;
    assert_eq!(config["Bind_Port"], 1);
    assert_eq!(config["deep"], serde_json::json!({"A_b": [1]}));
}

#[test]
fn durations_are_strings_or_nanoseconds() {
    let decoded =
        service(r#"{"Name":"a","Check":{"Interval":"10s","Timeout":1500000000}}"#).unwrap();
    let check = decoded.check.unwrap();
    assert_eq!(
        (check.interval.to_string(), check.timeout.to_string()),
        ("10s".into(), "1.5s".into())
    );
}
