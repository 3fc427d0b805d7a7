//! Translates Go's character classes and escape sequences.
//!
//! Each function that takes `rest` advances it past the syntax that it recognizes.

use super::error::SyntaxError;

/// A class that matches nothing.
const EMPTY_CLASS: &str = "[a&&b]";
const FIRST_SURROGATE: u32 = 0xd800;
const LAST_SURROGATE: u32 = 0xdfff;
const POSIX_CLASS_NAMES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// Removes `prefix` from `rest`, and returns whether it was there.
pub(super) fn skip(rest: &mut &str, prefix: &str) -> bool {
    let Some(after) = rest.strip_prefix(prefix) else { return false };
    *rest = after;
    true
}

pub(super) fn take_char(rest: &mut &str) -> Option<char> {
    let mut characters = rest.chars();
    let first = characters.next()?;
    *rest = characters.as_str();
    Some(first)
}

/// Appends a code point that matches only itself. Go accepts surrogates, which no text contains.
pub(super) fn push_literal(code_point: u32, output: &mut String) {
    match char::from_u32(code_point) {
        Some(character) => regex_syntax::escape_into(character.encode_utf8(&mut [0; 4]), output),
        None => output.push_str(EMPTY_CLASS),
    }
}

/// Translates `\d`, `\s`, `\w`, `\p` or their negations. Returns `None` for any other syntax.
pub(super) fn take_escaped_class(rest: &mut &str) -> Result<Option<String>, SyntaxError> {
    let class = match rest.get(..2) {
        Some(r"\d") => "[0-9]",
        Some(r"\D") => "[^0-9]",
        Some(r"\w") => "[[:word:]]",
        Some(r"\W") => "[^[:word:]]",
        // Unlike `[[:space:]]`, Go's `\s` excludes the vertical tab.
        Some(r"\s") => r"[\t\n\f\r ]",
        Some(r"\S") => r"[^\t\n\f\r ]",
        Some(r"\p" | r"\P") => return take_unicode_class(rest).map(Some),
        _ => return Ok(None),
    };
    *rest = &rest[2..];
    Ok(Some(class.to_owned()))
}

/// Translates `\pL`, `\p{Greek}` or `\p{^Greek}`. The `regex` crate validates the name.
fn take_unicode_class(rest: &mut &str) -> Result<String, SyntaxError> {
    let start = *rest;
    let invalid = || SyntaxError::new("invalid character class range", start);
    let (name, after) = match start[2..].strip_prefix('{') {
        Some(braced) => braced.split_once('}'),
        None => start[2..].split_at_checked(1),
    }
    .ok_or_else(invalid)?;
    let is_negated = start.starts_with(r"\P") != name.starts_with('^');
    let name = name.strip_prefix('^').unwrap_or(name);
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_- ".contains(&byte)) {
        return Err(invalid());
    }
    *rest = after;
    Ok(match (name, is_negated) {
        // The `regex` crate has no table of surrogates.
        ("Cs", false) => EMPTY_CLASS.to_owned(),
        ("Cs", true) => r"\p{Any}".to_owned(),
        (_, false) => format!(r"\p{{{name}}}"),
        (_, true) => format!(r"\P{{{name}}}"),
    })
}

/// Returns the code point of the next character or escape sequence.
pub(super) fn take_code_point(rest: &mut &str) -> Result<u32, SyntaxError> {
    let start = *rest;
    let is_escape = skip(rest, "\\");
    let Some(first) = take_char(rest) else {
        return Err(SyntaxError::new("trailing backslash at end of expression", start));
    };
    let code_point = match first {
        _ if !is_escape => Some(u32::from(first)),
        'a' => Some(0x07),
        'f' => Some(0x0c),
        'n' => Some(0x0a),
        'r' => Some(0x0d),
        't' => Some(0x09),
        'v' => Some(0x0b),
        'x' => take_hexadecimal(rest),
        '0'..='7' => {
            let digits = start[1..].bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7'));
            let (digits, after) = start[1..].split_at(digits.count());
            *rest = after;
            // A single digit from 1 to 7 would be a backreference.
            u32::from_str_radix(digits, 8).ok().filter(|_| first == '0' || digits.len() > 1)
        }
        _ => (first.is_ascii() && !first.is_ascii_alphanumeric()).then_some(u32::from(first)),
    };
    code_point.ok_or_else(|| SyntaxError::between("invalid escape sequence", start, rest))
}

/// Parses the `41` of `\x41` or the `{41}` of `\x{41}`.
fn take_hexadecimal(rest: &mut &str) -> Option<u32> {
    let start = *rest;
    let (digits, after) = match start.strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None => start.split_at_checked(2)?,
    };
    *rest = after;
    let code_point = u32::from_str_radix(digits, 16).ok()?;
    (!digits.starts_with('+') && code_point <= u32::from(char::MAX)).then_some(code_point)
}

/// Translates the classes in square brackets of one expression.
#[derive(Default)]
pub(super) struct BracketTranslator {
    /// Whether the rest of the expression has no `:]`. Searching again at each `[:` would take
    /// quadratic time.
    lacks_posix_end: bool,
}

impl BracketTranslator {
    /// Translates the class at the start of `rest`. Go has no nested classes and no set operators,
    /// so `[`, `&&`, `--` and `~~` are ordinary characters.
    pub(super) fn translate(&mut self, rest: &mut &str) -> Result<String, SyntaxError> {
        let start = *rest;
        skip(rest, "[");
        let mut output = String::from(if skip(rest, "^") { "[^" } else { "[" });
        loop {
            if rest.is_empty() {
                return Err(SyntaxError::new("missing closing ]", start));
            }
            if let Some(class) = self.take_posix_class(rest)? {
                output.push_str(class);
            } else if let Some(class) = take_escaped_class(rest)? {
                output.push_str(&class);
            } else {
                translate_range(rest, &mut output)?;
            }
            // This check follows the first item, because a leading `]` is an ordinary character.
            if skip(rest, "]") {
                return Ok(output + "]");
            }
        }
    }

    fn take_posix_class<'a>(&mut self, rest: &mut &'a str) -> Result<Option<&'a str>, SyntaxError> {
        let start = *rest;
        if self.lacks_posix_end || !start.starts_with("[:") {
            return Ok(None);
        }
        let Some((name, after)) = start[2..].split_once(":]") else {
            self.lacks_posix_end = true;
            return Ok(None);
        };
        if !POSIX_CLASS_NAMES.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return Err(SyntaxError::between("invalid character class range", start, after));
        }
        *rest = after;
        Ok(Some(&start[..start.len() - after.len()]))
    }
}

/// Translates one character of a bracketed class, or a range such as `a-z`.
fn translate_range(rest: &mut &str, output: &mut String) -> Result<(), SyntaxError> {
    let start = *rest;
    let low = take_code_point(rest)?;
    if rest.len() < 2 || rest.starts_with("-]") || !skip(rest, "-") {
        push_literal(low, output);
        return Ok(());
    }
    let high = take_code_point(rest)?;
    if high < low {
        return Err(SyntaxError::between("invalid character class range", start, rest));
    }
    let surrogates = FIRST_SURROGATE..=LAST_SURROGATE;
    let low = if surrogates.contains(&low) { LAST_SURROGATE + 1 } else { low };
    let high = if surrogates.contains(&high) { FIRST_SURROGATE - 1 } else { high };
    if high < low {
        output.push_str(EMPTY_CLASS);
    } else {
        push_literal(low, output);
        output.push('-');
        push_literal(high, output);
    }
    Ok(())
}
