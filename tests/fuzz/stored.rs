//! Fuzz targets for persisted data: log entries, snapshots, archives and ACL policy rules.

use std::io::Write;

use aws_lc_rs::digest;
use flate2::{Compression, write::GzEncoder};
use lictor_consensus::Keyring;
use lictor_core::{
    acl::{Access, DefaultPolicy, Permissions, Rules},
    fsm::{self, Command},
    state::{State, watch::ChangedTopics},
};
use lictor_server::{archive, consul_import};

fn compress_with_gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(bytes).expect("writing to a Vec cannot fail");
    gzip.finish().expect("writing to a Vec cannot fail")
}

fn build_tar_archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, name, *content).expect("writing to a Vec cannot fail");
    }
    tar.into_inner().expect("writing to a Vec cannot fail")
}

fn checksum_line(name: &str, content: &[u8]) -> String {
    let sum = digest::digest(&digest::SHA256, content);
    let digits: String = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{digits}  {name}\n")
}

/// Prepends a valid snapshot header to `body`.
fn add_snapshot_header(body: &[u8]) -> Vec<u8> {
    let mut bytes = b"LICTSNAP".to_vec();
    bytes.extend(1u32.to_be_bytes());
    bytes.extend(crc32fast::hash(body).to_be_bytes());
    bytes.extend((body.len() as u64).to_be_bytes());
    bytes.extend(body);
    bytes
}

/// Unpacks the input in three ways: as a whole snapshot archive, as the tar file inside an archive,
/// and as the files inside the tar with valid checksums added. Checks that every accepted archive
/// can be packed and unpacked again unchanged.
pub(crate) fn check_archive_round_trip(input: &[u8]) {
    let (meta, body) = match input.iter().position(|byte| *byte == b'\n') {
        Some(end) => (&input[..end], &input[end + 1..]),
        None => (input, &b""[..]),
    };
    let state = add_snapshot_header(body);
    let sums = checksum_line("meta.json", meta) + &checksum_line("state.bin", &state);
    let files = [("meta.json", meta), ("state.bin", &state[..]), ("SHA256SUMS", sums.as_bytes())];
    for bytes in
        [input.to_vec(), compress_with_gzip(input), compress_with_gzip(&build_tar_archive(&files))]
    {
        let Ok(read) = archive::unpack(&bytes[..]) else { continue };
        let servers = read.meta.configuration.servers.clone();
        let packed =
            archive::pack(&read.state, &<_>::default(), read.meta.term, servers, 0, Vec::new())
                .expect("an unpacked archive can be packed");
        let again = archive::unpack(&packed[..]).expect("a packed archive can be unpacked");
        let state = |state: &State| state.to_snapshot().expect("it encodes");
        assert_eq!(state(&again.state), state(&read.state.without_pending_restore()));
        assert_eq!(again.meta.configuration, read.meta.configuration);
    }
}

/// Checks that an accepted Raft log command can be encoded and decoded unchanged, and that the
/// state can still be saved and loaded after applying the command.
pub(crate) fn check_log_command_round_trip(input: &[u8]) {
    let Ok(command) = Command::decode(input) else { return };
    let written = command.encode().expect("a command can be encoded");
    let again = Command::decode(&written).expect("an encoded command can be decoded");
    assert_eq!(again.encode().expect("a command can be encoded"), written);
    let mut state = State::default();
    for (index, command) in [(1, command.clone()), (2, again), (3, command)] {
        fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
        assert_state_round_trip(&state);
    }
}

/// Asserts that saving and loading a state does not change it.
fn assert_state_round_trip(state: &State) {
    let bytes = state.to_snapshot().expect("a state can be saved");
    let loaded = State::from_snapshot(&bytes).expect("a saved state can be loaded");
    assert_eq!(loaded.to_snapshot().expect("a state can be saved"), bytes);
}

/// Checks that an accepted state snapshot can be saved and loaded unchanged. The input is used as
/// the snapshot's body. If the input has a snapshot header, that header is replaced with a valid
/// one.
pub(crate) fn check_snapshot_round_trip(input: &[u8]) {
    let body =
        if input.starts_with(b"LICTSNAP") { input.get(24..).unwrap_or_default() } else { input };
    assert!(State::from_snapshot(input).is_err() || input.starts_with(b"LICTSNAP"));
    if let Ok(state) = State::from_snapshot(&add_snapshot_header(body)) {
        // Loading and saving a snapshot sorts its records and drops duplicates. Save once to
        // normalize the data, and check the round trip on the result.
        let bytes = state.to_snapshot().expect("a state can be saved");
        assert_state_round_trip(
            &State::from_snapshot(&bytes).expect("a saved state can be loaded"),
        );
    }
}

/// Converts the input as the records of a state that Consul saved. Checks that the servers can load
/// every converted state, and that each lock has a session.
pub(crate) fn check_consul_state_conversion(input: &[u8]) {
    let saved = [consul_import::CONSUL_STATE_PREFIX, &[9u8][..], input].concat();
    let Ok((state, _)) = consul_import::convert_consul_state(&mut &saved[..], 16 << 20) else {
        return;
    };
    let bytes = state.to_snapshot().expect("a converted state can be saved");
    let loaded = State::from_snapshot(&bytes).expect("a converted state can be loaded");
    assert_state_round_trip(&loaded);
    for pair in loaded.kv.list("") {
        assert!(pair.session.is_empty() || loaded.sessions.get(&pair.session).is_some());
    }
}

/// Checks two properties of every accepted set of ACL rules:
///
/// - Access that is permitted with the default policy `deny` is also permitted with the default
///   policy `allow`.
/// - Permission to write all keys under a prefix includes the key that equals the prefix.
pub(crate) fn check_acl_rule_consistency(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Ok(rules) = Rules::parse(&text) else { return };
    let denied = Permissions::new([&rules], DefaultPolicy::Deny);
    let allowed = Permissions::new([&rules], DefaultPolicy::Allow);
    for key in ["", "a", "a/b", &text] {
        for write in [false, true] {
            let access = Access::Key { key, write };
            assert!(!denied.allow(&access) || allowed.allow(&access), "{access}");
        }
        let tree = Access::KeyTree { prefix: key };
        assert!(!denied.allow(&tree) || denied.allow(&Access::Key { key, write: true }), "{tree}");
    }
}

/// Checks that sealed input opens unchanged, and that the input cannot pass as sealed data.
pub(crate) fn check_sealed_data(input: &[u8]) {
    let keyring = Keyring::parse(&String::from_utf8_lossy(input))
        .or_else(|_| Keyring::parse(&("A".repeat(43) + "=")))
        .expect("32 zeros are a key");
    let key = keyring.first().expect("a key file has a key");
    let sealed = key.seal(input).expect("sealing into a Vec cannot fail");
    assert_eq!(keyring.open(&sealed).ok().as_deref(), Some(input));
    for kept in [0, 16, 32] {
        assert!(keyring.open(&[&sealed[..kept], input].concat()).is_err());
    }
}
