//! Keeps the meaning of stored HTTP routes and permissions whose expression violates Go's syntax.
//!
//! INVARIANT: this rewriting must not change, because a stored `deny` permission may depend on it.

/// Makes `\d`, `\s` and `\w` match only ASCII characters, and rewrites `\Q`, `\<` and `\>`. The
/// rest is left in the syntax of the `regex` crate.
pub(super) fn rewrite_escapes(source: &str) -> String {
    let mut output = String::with_capacity(source.len());
    let mut characters = source.chars();
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        if let Some(class) = rest.chars().next().and_then(ascii_class)
            && character == '\\'
        {
            output.push_str(class);
            characters.next();
        } else if character == '\\' {
            match characters.next() {
                Some('Q') => {
                    let quoted = characters.as_str();
                    let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                    output.push_str(&regex::escape(literal));
                    characters = after.chars();
                }
                Some(bracket @ ('<' | '>')) => output.push(bracket),
                escaped => {
                    output.push('\\');
                    output.extend(escaped);
                }
            }
        } else if character == '-' && starts_with_class(rest) {
            // Without the backslash, `[.-\w]` would become a range that ends at `[`.
            output.push_str(r"\-");
        } else {
            output.push(character);
        }
    }
    output
}

fn ascii_class(letter: char) -> Option<&'static str> {
    match letter {
        'd' => Some("[[:digit:]]"),
        'D' => Some("[[:^digit:]]"),
        's' => Some("[[:space:]]"),
        'S' => Some("[[:^space:]]"),
        'w' => Some("[[:word:]]"),
        'W' => Some("[[:^word:]]"),
        _ => None,
    }
}

fn starts_with_class(text: &str) -> bool {
    text.strip_prefix('\\').and_then(|rest| rest.chars().next()).and_then(ascii_class).is_some()
}
