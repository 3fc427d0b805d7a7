//! Fuzz targets for the parsers in `lictor-api`: Go-style JSON, durations, SPIFFE IDs and
//! upstreams.

use std::collections::BTreeMap;

use lictor_api::{
    GoDuration, SpiffeId, text_file,
    upstream::{self, Reason},
    wire,
};
use serde::Deserialize;
use serde_json::{Map, Value};

/// A sample type for the JSON decoder, with scalar, list, map and nested fields.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SampleRecord {
    name: String,
    port: u16,
    offset: i64,
    enable_tag: bool,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    inner: Option<Box<SampleRecord>>,
    rows: Vec<SampleRecord>,
}

/// The JSON shapes that a field of the sample type can have. The reference JSON decoder normalizes
/// each shape differently.
enum FieldKind {
    Scalar,
    List,
    Map,
    Record,
    RecordList,
}

/// The JSON name and shape of each field of the sample type `SampleRecord`.
const SAMPLE_RECORD_FIELDS: [(&str, FieldKind); 8] = [
    ("Name", FieldKind::Scalar),
    ("Port", FieldKind::Scalar),
    ("Offset", FieldKind::Scalar),
    ("EnableTag", FieldKind::Scalar),
    ("Tags", FieldKind::List),
    ("Meta", FieldKind::Map),
    ("Inner", FieldKind::Record),
    ("Rows", FieldKind::RecordList),
];

/// Checks that the Go-style JSON decoder agrees with a reference decoder. The reference normalizes
/// the document and then decodes it with serde.
pub(crate) fn check_json_decoder(input: &[u8]) {
    let model = serde_json::from_slice(input).ok().and_then(normalize_sample_record);
    let model = model.and_then(|value| serde_json::from_value::<SampleRecord>(value).ok());
    match (wire::from_slice::<SampleRecord>(input), model) {
        (Ok(decoded), Some(model)) => assert_eq!(decoded, model),
        (Err(error), None) => assert!(!error.to_string().is_empty()),
        (decoded, model) => panic!("{decoded:?} is not {model:?}"),
    }
}

/// Prepares a JSON value for serde: converts keys to their canonical spelling and removes nulls.
/// Returns `None` if the value does not have the shape of a `SampleRecord`.
fn normalize_sample_record(value: Value) -> Option<Value> {
    let fields = match value {
        Value::Null => Map::new(),
        Value::Object(fields) => fields,
        _ => return None,
    };
    let mut last = BTreeMap::new();
    for (key, value) in fields {
        let field = SAMPLE_RECORD_FIELDS
            .iter()
            .find(|(name, _)| normalize_key(name) == normalize_key(&key))?;
        last.insert(field.0, (&field.1, value));
    }
    let mut row = Map::new();
    for (name, (kind, value)) in last {
        if value.is_null() {
            continue;
        }
        let value = match (kind, value) {
            (FieldKind::Scalar, Value::Array(_) | Value::Object(_)) => return None,
            (FieldKind::Scalar, value) => value,
            (FieldKind::Record, value) => normalize_sample_record(value)?,
            (FieldKind::List, Value::Array(items)) => {
                items.into_iter().map(null_to_empty_string).collect()
            }
            (FieldKind::RecordList, Value::Array(items)) => {
                Value::Array(items.into_iter().map(normalize_sample_record).collect::<Option<_>>()?)
            }
            (FieldKind::Map, Value::Object(entries)) => Value::Object(
                entries
                    .into_iter()
                    .map(|(key, value)| (key, null_to_empty_string(value)))
                    .collect(),
            ),
            _ => return None,
        };
        row.insert(name.to_owned(), value);
    }
    Some(Value::Object(row))
}

fn null_to_empty_string(value: Value) -> Value {
    if value.is_null() { "".into() } else { value }
}

fn normalize_key(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}

/// Checks that two JSON keys match exactly when they are equal ignoring underscores and ASCII case.
pub(crate) fn check_json_key_matching(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (a, b) = text.split_once('\n').unwrap_or((&text, ""));
    assert_eq!(wire::same_key(a, b), normalize_key(a) == normalize_key(b));
}

/// Checks that every accepted duration can be printed and parsed back to the same value, and fits
/// in an `i64` of nanoseconds.
pub(crate) fn check_duration_round_trip(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let from_json = serde_json::from_str::<GoDuration>(&text).ok();
    for duration in text.parse::<GoDuration>().ok().into_iter().chain(from_json) {
        let printed = duration.to_string();
        assert_eq!(printed.parse::<GoDuration>(), Ok(duration), "{printed}");
        assert!(duration.0.as_nanos() <= i64::MAX as u128 && printed.len() <= 32, "{printed}");
    }
}

/// Checks that an accepted SPIFFE ID prints as its input, except for the case of the trust domain,
/// and contains only valid SPIFFE characters.
pub(crate) fn check_spiffe_id_round_trip(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Ok(id) = text.parse::<SpiffeId>() else { return };
    let written = id.to_string();
    assert_eq!(written.parse::<SpiffeId>(), Ok(id));
    assert!(written.eq_ignore_ascii_case(&text) && written.starts_with("spiffe://"));
    let allowed = |c: char| c.is_ascii_alphanumeric() || "./-_".contains(c);
    assert!(written["spiffe://".len()..].chars().all(allowed), "{written}");
}

/// Checks that an accepted list of upstreams can be printed and parsed back to the same list, and
/// that no two upstreams share a bind address.
pub(crate) fn check_upstream_list_round_trip(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let list = match upstream::parse(&text) {
        Ok(list) => list,
        Err(error) => {
            let is_list_error = matches!(
                error.reason,
                Reason::Duplicate(..) | Reason::TooMany | Reason::TooManyQueries
            );
            assert!(text.contains(&error.item) || is_list_error);
            return;
        }
    };
    let printed: Vec<String> = list.iter().map(ToString::to_string).collect();
    assert_eq!(upstream::parse(&printed.join(",")).as_ref(), Ok(&list), "{printed:?}");
    for (position, one) in list.iter().enumerate() {
        assert!(list[..position].iter().all(|other| other.bind() != one.bind()));
        let name = one.env_name();
        assert!(name.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_'));
    }
}

/// Checks that a request body with an overlong `Name` field is always rejected. The fuzz input is
/// placed in the JSON array before that field.
pub(crate) fn check_name_length_limit(input: &[u8]) {
    use lictor_api::limits::{MAX_NAME_BYTES, Names, check_body};
    let name = format!(r#",{{"Name":"{}"}}]"#, "n".repeat(MAX_NAME_BYTES + 1));
    let body = [b"[", input, name.as_bytes()].concat();
    let checked = check_body(&body, Names::Limited);
    assert!(checked.is_err() || wire::parse(&body).is_err());
}

/// Any input decodes without a panic, and any text survives being saved with a byte order mark.
pub(crate) fn check_text_file_decoding(input: &[u8]) {
    if let Ok(token) = text_file::decode_token(input.to_vec()) {
        assert!(!token.contains(char::is_control));
    }
    let text = String::from_utf8_lossy(input);
    let marked = format!("\u{feff}{text}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for saved in [utf16, marked.into_bytes()] {
        assert_eq!(text_file::decode(saved).expect("the encoding is valid"), text);
    }
}

/// Checks that a parsed serial number has the digits of the input.
pub(crate) fn check_serial_round_trip(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Some(serial) = lictor_api::holder::parse_serial(&text) {
        let printed = String::from_iter(serial.iter().map(|it| format!("{it:02x}")));
        let digits = text.trim().replace(':', "").to_ascii_lowercase();
        assert_eq!(printed.trim_start_matches('0'), digits.trim_start_matches('0'));
    }
}

/// A join token has one spelling, and is recognized as a secret.
pub(crate) fn check_join_token_round_trip(input: &[u8]) {
    use lictor_api::join_credential::{JoinCredential, looks_like_token};
    let text = String::from_utf8_lossy(input);
    let is_secret = looks_like_token(&text);
    if let Ok(credential) = text.parse::<JoinCredential>() {
        assert!(is_secret);
        assert_eq!(credential.to_text().expose(), text.trim());
    }
}
