//! Splits an auto-join entry into `key=value` arguments, with go-discover's quoting.
//!
//! INVARIANT: errors give the position of an argument and never its text, which may be a secret.

use std::{collections::BTreeMap, str::Chars};

/// Maximum length of an entry. An AWS session token takes a few kilobytes.
const MAX_ENTRY_BYTES: usize = 16 << 10;
/// Keys whose values often contain `=`, so that they may do so without quotes. In other values, `=`
/// suggests a missing space, and the rest of the value may be a secret.
const KEYS_WITH_BARE_EQUALS: [&str; 4] =
    ["label_selector", "field_selector", "secret_access_key", "session_token"];

/// Parses `key=value key = "quoted \"value\""`.
///
/// # Errors
/// Returns a message that names the position of the malformed argument.
pub fn parse_arguments(entry: &str) -> Result<BTreeMap<String, String>, String> {
    if entry.len() > MAX_ENTRY_BYTES {
        return Err(format!("it is longer than {MAX_ENTRY_BYTES} bytes"));
    }
    let mut arguments = BTreeMap::new();
    let mut rest = entry.trim();
    while !rest.is_empty() {
        let position = arguments.len() + 1;
        let (key, value, after) =
            read_argument(rest).map_err(|problem| format!("argument {position} {problem}"))?;
        if arguments.insert(key, value).is_some() {
            return Err(format!("argument {position} repeats an earlier key"));
        }
        rest = after.trim_start();
    }
    Ok(arguments)
}

/// Returns the first argument's key and value, and the remaining text.
fn read_argument(text: &str) -> Result<(String, String, &str), &'static str> {
    let (key, rest) = read_word(text)?;
    let rest = rest.trim_start().strip_prefix('=').ok_or("is not key=value")?;
    let start = rest.trim_start();
    let (value, after) = read_word(start)?;
    if !after.trim_start().starts_with('=') {
        return Ok((key, value, after));
    }
    // In `a= b=c`, the word after the space is the next key. Empty template variables cause this.
    if start.len() < rest.len() {
        return Ok((key, String::new(), start));
    }
    if start.starts_with('"') || !KEYS_WITH_BARE_EQUALS.contains(&key.as_str()) {
        return Err("has = in its value; put the value in double quotes");
    }
    let (value, after) = start.split_once(char::is_whitespace).unwrap_or((start, ""));
    Ok((key, value.to_owned(), after))
}

/// Reads a quoted string, or bare text up to white space or `=`. Also returns the remaining text.
fn read_word(text: &str) -> Result<(String, &str), &'static str> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(text.len());
        return Ok((text[..end].to_owned(), &text[end..]));
    };
    let (mut bytes, mut rest) = (Vec::new(), quoted.chars());
    loop {
        match rest.next().ok_or("has no closing quote")? {
            '"' => break,
            '\\' => read_escape(&mut rest, &mut bytes).ok_or("has an invalid escape sequence")?,
            other => push_character(&mut bytes, other),
        }
    }
    let word = String::from_utf8(bytes).map_err(|_| "is not valid UTF-8")?;
    Ok((word, rest.as_str()))
}

/// Decodes what follows a backslash in a Go string literal, and appends it to `bytes`.
fn read_escape(rest: &mut Chars<'_>, bytes: &mut Vec<u8>) -> Option<()> {
    let code = match rest.next()? {
        'a' => 7,
        'b' => 8,
        't' => 9,
        'n' => 10,
        'v' => 11,
        'f' => 12,
        'r' => 13,
        literal @ ('"' | '\\') => u32::from(literal),
        'x' => read_digits(rest, 2, 16)?,
        first @ '0'..='7' => first.to_digit(8)? * 64 + read_digits(rest, 2, 8)?,
        letter @ ('u' | 'U') => {
            let code = read_digits(rest, if letter == 'u' { 4 } else { 8 }, 16)?;
            push_character(bytes, char::from_u32(code)?);
            return Some(());
        }
        _ => return None,
    };
    bytes.push(u8::try_from(code).ok()?);
    Some(())
}

fn read_digits(rest: &mut Chars<'_>, count: usize, radix: u32) -> Option<u32> {
    (0..count).try_fold(0, |number: u32, _| Some(number * radix + rest.next()?.to_digit(radix)?))
}

fn push_character(bytes: &mut Vec<u8>, character: char) {
    bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
}
