//! Translates Go's regular expression syntax into an equivalent expression for the `regex` crate.
//!
//! INVARIANT: the translation takes linear time and does not recurse. Its output has balanced
//! groups, and its capture groups have the same numbers as in the source.

use std::collections::HashSet;

use super::{
    class::{
        BracketTranslator, push_literal, skip, take_char, take_code_point, take_escaped_class,
    },
    error::SyntaxError,
};

const MAX_REPEAT_COUNT: usize = 1000;
/// The flags that the `regex` crate applies. The translation applies `U` itself.
const EMITTED_FLAGS: [char; 3] = ['i', 'm', 's'];
/// Go's anchors and their translations. Word boundaries consider only ASCII letters and digits.
const ANCHORS: [(&str, &str); 6] = [
    ("^", "^"),
    ("$", "$"),
    (r"\A", r"\A"),
    (r"\z", r"\z"),
    (r"\b", r"(?-u:\b)"),
    (r"\B", r"(?-u:\B)"),
];

pub(super) fn translate(source: &str) -> Result<String, SyntaxError> {
    let mut translator = Translator { rest: source, ..Translator::default() };
    let mut previous_repetition = None;
    while !translator.rest.is_empty() {
        let start = translator.rest;
        if let Some(operator) = translator.take_repetition()? {
            if let Some(previous) = previous_repetition {
                let problem = "invalid nested repetition operator";
                return Err(SyntaxError::between(problem, previous, translator.rest));
            }
            if !translator.has_operand {
                let problem = "missing argument to repetition operator";
                return Err(SyntaxError::between(problem, start, translator.rest));
            }
            translator.output.push_str(&operator);
            previous_repetition = Some(start);
        } else {
            translator.translate_element()?;
            previous_repetition = None;
        }
    }
    if !translator.outer_flags.is_empty() {
        return Err(SyntaxError::new("missing closing )", source));
    }
    Ok(translator.output)
}

#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    /// The state of each of the [`EMITTED_FLAGS`].
    emitted: [bool; 3],
    swaps_greed: bool,
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    output: String,
    /// The flags at the current position of the source.
    flags: Flags,
    /// The flags at the end of the output. A change is written only before the next operand,
    /// because Go allows `(?i)` between an operand and its repetition operator.
    output_flags: [bool; 3],
    /// For each open group, the flags that apply again after it.
    outer_flags: Vec<Flags>,
    /// Whether a repetition operator would have something to repeat.
    has_operand: bool,
    group_names: HashSet<&'a str>,
    brackets: BracketTranslator,
}

impl Translator<'_> {
    /// Translates a repetition operator. A `{` that starts no valid count is a literal in Go.
    fn take_repetition(&mut self) -> Result<Option<String>, SyntaxError> {
        let start = self.rest;
        let mut operator = if skip(&mut self.rest, "*") {
            "*".to_owned()
        } else if skip(&mut self.rest, "+") {
            "+".to_owned()
        } else if skip(&mut self.rest, "?") {
            // A plain `?` could be read as the lazy modifier of the preceding operator.
            "{0,1}".to_owned()
        } else if let Some((minimum, maximum, after)) = parse_counts(start) {
            if !(minimum..=MAX_REPEAT_COUNT).contains(&maximum.unwrap_or(minimum)) {
                return Err(SyntaxError::between("invalid repeat count", start, after));
            }
            self.rest = after;
            start[..start.len() - after.len()].to_owned()
        } else {
            return Ok(None);
        };
        if skip(&mut self.rest, "?") != self.flags.swaps_greed {
            operator.push('?');
        }
        Ok(Some(operator))
    }

    /// Translates the next piece of syntax, which is not a repetition operator.
    fn translate_element(&mut self) -> Result<(), SyntaxError> {
        let start = self.rest;
        if skip(&mut self.rest, "|") {
            self.output.push('|');
            self.has_operand = false;
        } else if skip(&mut self.rest, "(") {
            self.translate_group_start(start)?;
        } else if skip(&mut self.rest, ")") {
            let outer = self.outer_flags.pop();
            self.flags = outer.ok_or_else(|| SyntaxError::new("unexpected )", start))?;
            self.output_flags = self.flags.emitted;
            self.push_operand(")");
        } else if skip(&mut self.rest, ".") {
            self.push_operand(".");
        } else if let Some(quoted) = start.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            self.rest = after;
            if !literal.is_empty() {
                self.push_operand(&regex_syntax::escape(literal));
            }
        } else if let Some((go, anchor)) = ANCHORS.iter().find(|(go, _)| start.starts_with(*go)) {
            self.rest = &start[go.len()..];
            self.push_operand(anchor);
        } else if start.starts_with('[') {
            let class = self.brackets.translate(&mut self.rest)?;
            self.push_operand(&class);
        } else if let Some(class) = take_escaped_class(&mut self.rest)? {
            self.push_operand(&class);
        } else {
            let mut literal = String::new();
            push_literal(take_code_point(&mut self.rest)?, &mut literal);
            self.push_operand(&literal);
        }
        Ok(())
    }

    /// Translates what follows a `(`: a group, or a change of flags. `start` begins at the `(`.
    fn translate_group_start(&mut self, start: &str) -> Result<(), SyntaxError> {
        if skip(&mut self.rest, "?P<") || skip(&mut self.rest, "?<") {
            let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            let named = self.rest.split_once('>');
            let (name, after) = named
                .filter(|(name, _)| !name.is_empty() && name.bytes().all(is_name_byte))
                .ok_or_else(|| SyntaxError::new("invalid named capture", start))?;
            self.rest = after;
            // The `regex` crate rejects these names, so such a group has only its number.
            if name.as_bytes()[0].is_ascii_digit() || !self.group_names.insert(name) {
                self.open_group("(");
            } else {
                self.open_group(&format!("(?P<{name}>"));
            }
        } else if skip(&mut self.rest, "?") {
            let Some((flags, opens_group)) = self.take_flags() else {
                let problem = "invalid or unsupported Perl syntax";
                return Err(SyntaxError::between(problem, start, self.rest));
            };
            if opens_group {
                self.open_group("(?:");
            }
            self.flags = flags;
        } else {
            self.open_group("(");
        }
        Ok(())
    }

    /// Parses the `i-s)` of `(?i-s)` or the `i:` of `(?i:`. Returns the new flags, and whether a
    /// group follows.
    fn take_flags(&mut self) -> Option<(Flags, bool)> {
        let (mut flags, mut enables, mut previous) = (self.flags, true, '?');
        loop {
            let letter = take_char(&mut self.rest)?;
            match letter {
                ':' | ')' => return (previous != '-').then_some((flags, letter == ':')),
                '-' if enables => enables = false,
                'U' => flags.swaps_greed = enables,
                _ => {
                    let index = EMITTED_FLAGS.iter().position(|flag| *flag == letter)?;
                    flags.emitted[index] = enables;
                }
            }
            previous = letter;
        }
    }

    fn open_group(&mut self, opening: &str) {
        self.push_operand(opening);
        self.outer_flags.push(self.flags);
        self.has_operand = false;
    }

    /// Appends pending flag changes and then `text`.
    fn push_operand(&mut self, text: &str) {
        for (index, letter) in EMITTED_FLAGS.into_iter().enumerate() {
            let is_enabled = self.flags.emitted[index];
            if is_enabled != self.output_flags[index] {
                self.output.push_str(if is_enabled { "(?" } else { "(?-" });
                self.output.extend([letter, ')']);
            }
        }
        self.output_flags = self.flags.emitted;
        self.output.push_str(text);
        self.has_operand = true;
    }
}

/// Parses `{2}`, `{2,}` or `{2,5}`. Returns the minimum, the maximum if it is written, and the
/// remaining text.
fn parse_counts(text: &str) -> Option<(usize, Option<usize>, &str)> {
    let (minimum, rest) = parse_count(text.strip_prefix('{')?)?;
    if let Some(after) = rest.strip_prefix('}').or_else(|| rest.strip_prefix(",}")) {
        return Some((minimum, None, after));
    }
    let (maximum, rest) = parse_count(rest.strip_prefix(',')?)?;
    Some((minimum, Some(maximum), rest.strip_prefix('}')?))
}

/// Parses a decimal number without leading zeros.
fn parse_count(text: &str) -> Option<(usize, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let is_number = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
    is_number.then(|| (digits.parse().unwrap_or(usize::MAX), rest))
}
