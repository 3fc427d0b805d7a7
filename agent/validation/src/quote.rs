//! Quotes a user's text in errors and warnings.

use lictor_api::names::prefix;

/// Maximum length of a quoted value, before escaping.
const MAX_QUOTED_BYTES: usize = 80;

/// Shortens, escapes and quotes a user's text, so that it is safe in headers and terminals.
pub fn quote(text: &str) -> String {
    let shown = prefix(text, MAX_QUOTED_BYTES);
    let ellipsis = if shown.len() < text.len() { "..." } else { "" };
    format!("\"{}{ellipsis}\"", shown.escape_default())
}
