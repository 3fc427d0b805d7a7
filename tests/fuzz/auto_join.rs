//! Fuzzes the parser of auto-join entries in `retry_join`.

use lictor_api::auto_join::{AutoJoin, parse_arguments};

/// Checks that arguments survive quoting and parsing, and that no message shows a secret.
pub(crate) fn check_auto_join_arguments(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Ok(arguments) = parse_arguments(&text) else { return };
    let quote = |word: &str| format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""));
    let quoted: Vec<_> =
        arguments.iter().map(|(key, value)| format!("{}={}", quote(key), quote(value))).collect();
    let quoted = quoted.join(" ");
    // Quoting can push an entry over the length limit.
    if quoted.len() < 8 << 10 {
        assert_eq!(parse_arguments(&quoted), Ok(arguments), "{quoted}");
    }
    // The secret is longer than the input, so that the input cannot contain it.
    let secret = "S".repeat(text.len() + 20);
    let shown = format!("{:?}", AutoJoin::parse(&format!("{quoted} secret_access_key={secret}")));
    assert!(!shown.contains(&secret), "{shown}");
}
