//! Golden tests for snapshots. There is one golden file for each version of the schema, with
//! records in every table.

use serde_json::Value;

use super::{
    assert_contains_golden_fields, decode_hex, encode_hex, format_byte_arrays_as_strings,
    golden_file_path, is_golden_file_update_enabled, read_golden_file, samples, write_golden_file,
};
use crate::{
    feature_level::FEATURE_LEVEL,
    fsm,
    state::{State, snapshot, watch::ChangedTopics},
};

/// Snapshot fields that a golden file may leave empty. `graveyard_floor` is nonzero only after
/// thousands of keys are deleted. It has the same encoding as `kv_index`, which the golden files do
/// cover.
const FIELDS_ALLOWED_EMPTY: &[&str] = &["graveyard_floor"];

fn snapshot_as_json(bytes: &[u8]) -> Value {
    format_byte_arrays_as_strings(snapshot::decode_as_json(bytes))
}

fn golden_file_names() -> Vec<String> {
    let numbered = (1..).map(|number| format!("snapshot-{number}.txt"));
    numbered.take_while(|name| golden_file_path(name).exists()).collect()
}

fn parse_golden_snapshot(name: &str) -> (Vec<u8>, Value) {
    let text = read_golden_file(name);
    let (bytes, said) = text.split_at(text.find('{').unwrap());
    (decode_hex(bytes), serde_json::from_str(said).unwrap())
}

/// Returns the state after all samples are applied.
fn state_with_all_samples() -> State {
    let mut state = State::default();
    for (index, command) in (1..).zip(samples::all_commands()) {
        fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
    }
    state
}

/// Returns the names of the snapshot fields that are missing or empty in a golden file's JSON.
fn empty_snapshot_fields(said: &Value) -> Vec<String> {
    // The snapshot of an empty state omits some tables.
    let today = snapshot_as_json(&state_with_all_samples().to_snapshot().unwrap());
    let tables = today.as_object().unwrap().keys();
    let is_empty = |table: &&String| match &said[table.as_str()] {
        Value::Null => true,
        Value::Array(rows) => rows.is_empty(),
        Value::Number(number) => number.as_u64() == Some(0),
        _ => false,
    };
    tables
        .filter(is_empty)
        .filter(|name| !FIELDS_ALLOWED_EMPTY.contains(&name.as_str()))
        .cloned()
        .collect()
}

#[test]
fn golden_snapshots_load_unchanged() {
    let names = golden_file_names();
    assert!(!names.is_empty() || is_golden_file_update_enabled(), "no golden snapshot");
    names.iter().for_each(|name| assert_loads_unchanged(name));
}

fn assert_loads_unchanged(name: &str) {
    let (bytes, said) = parse_golden_snapshot(name);
    let state = State::from_snapshot(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_contains_golden_fields(&snapshot_as_json(&state.to_snapshot().unwrap()), &said, name);
}

#[test]
fn newest_golden_snapshot_covers_every_table() {
    let newest =
        golden_file_names().pop().map(|name| parse_golden_snapshot(&name).1).unwrap_or(Value::Null);
    let tables = empty_snapshot_fields(&newest);
    if tables.is_empty() {
        return;
    }
    assert!(
        is_golden_file_update_enabled(),
        "no golden has {tables:?}; UPDATE_GOLDEN=1 adds one from samples.rs"
    );
    add_golden_snapshot(&format!("snapshot-{}.txt", golden_file_names().len() + 1));
}

/// A released feature level needs a snapshot with all of its fields, even if it adds no table.
#[test]
fn released_feature_level_has_a_golden_snapshot() {
    let name = |level| format!("snapshot-level-{level}.txt");
    if std::env::var_os("RECORD_RELEASE").is_some()
        && !golden_file_path(&name(FEATURE_LEVEL)).exists()
    {
        add_golden_snapshot(&name(FEATURE_LEVEL));
    }
    let names: Vec<_> =
        (0..=FEATURE_LEVEL).map(name).filter(|name| golden_file_path(name).exists()).collect();
    assert!([9, 16, 17].iter().all(|level| names.contains(&name(*level))), "{names:?}");
    names.iter().for_each(|name| assert_loads_unchanged(name));
}

fn add_golden_snapshot(name: &str) {
    let bytes = state_with_all_samples().to_snapshot().unwrap();
    let said = snapshot_as_json(&bytes);
    assert_eq!(empty_snapshot_fields(&said), Vec::<String>::new(), "no sample writes to these");
    let said = serde_json::to_string_pretty(&said).unwrap();
    write_golden_file(name, &format!("{}{said}\n", encode_hex(&bytes)));
}

#[test]
fn snapshot_preserves_checksum_and_detects_corruption() {
    let is_whole = |mut bytes: &[u8]| snapshot::verify(&mut bytes).is_ok();
    let state = state_with_all_samples();
    let bytes = state.to_snapshot().unwrap();
    let (encoder, mut written) = (state.encoder().unwrap(), Vec::new());
    encoder.write(&mut written).unwrap();
    assert_eq!((&written, encoder.length()), (&bytes, bytes.len() as u64));
    let full = encoder.write(&mut &mut written[..100]).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::WriteZero);
    let read = State::from_snapshot(&bytes).unwrap();
    assert_eq!(read.checksum().unwrap(), state.checksum().unwrap());
    for at in [0, 12, 23, 24, bytes.len() / 2, bytes.len() - 1] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        // Corruption must not be reported as a decode error. A server interprets a decode error as
        // a snapshot from a newer version, and exits.
        let error = State::from_snapshot(&damaged).unwrap_err();
        assert!(!matches!(error, snapshot::SnapshotError::Decode(_)), "{at}");
        assert!(!is_whole(&damaged), "{at}");
    }
    assert!(is_whole(&bytes));
    for wrong in [&bytes[..20], &bytes[..bytes.len() - 1], &[&bytes[..], b"x"].concat()] {
        assert!(State::from_snapshot(wrong).is_err());
        assert!(!is_whole(wrong));
    }
}

#[test]
fn sealed_snapshot_opens_whole_and_lists_its_records_without_the_key() {
    use snapshot::SealedSecrets::{Omit, Open};
    let (state, mut sealed) = (state_with_all_samples().without_pending_restore(), Vec::new());
    let invert = |bytes: &[u8]| Ok(Vec::from_iter(bytes.iter().map(|it| !it)));
    state.sealed_encoder(&invert).unwrap().write(&mut sealed).unwrap();
    let read = |secrets| State::read_sealed_snapshot(&mut &sealed[..], secrets).unwrap();
    assert_eq!(read(Open(&invert)).checksum().unwrap(), state.checksum().unwrap());
    let public = read(Omit);
    assert_eq!(public.records().count(), state.records().count());
    assert_eq!(public.ca.unwrap().signing_key.expose(), "");
    assert!(matches!(State::from_snapshot(&sealed), Err(snapshot::SnapshotError::Sealed(_))));
}
