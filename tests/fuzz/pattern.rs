//! Fuzz target for the translation of Go's regular expressions.

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    pattern::{AnchoredParser, Compiler},
};
use lictor_rules::TextMatcher;
use regex::{Regex, RegexBuilder};

const MAX_COMPILED_BYTES: usize = 256 << 10;

/// The input is an expression and a text, separated by a line break. Checks that:
///
/// - Errors have one line.
/// - An anchored expression never matches only a part of the text.
/// - An HTTP rule matches exactly if the `regex` crate does.
/// - An expression whose punctuation is escaped matches exactly its own source.
pub(crate) fn check_go_regex_translation(input: &[u8]) {
    let input = String::from_utf8_lossy(input);
    let (source, text) = input.split_once('\n').unwrap_or((&*input, ""));
    let mut compiler = Compiler::new(MAX_COMPILED_BYTES);
    if let Err(error) = compiler.compile(source) {
        assert!(!error.to_string().contains('\n'), "{error}");
    }
    if let Some(anchored) = compile_anchored(source) {
        assert!(anchored.find(text).is_none_or(|found| found.as_str() == text));
        let comparison = Some(Comparison::Regex(source.to_owned()));
        if let Ok(rule) = TextMatcher::compile(&v1::TextMatch { comparison, ignore_case: false }) {
            assert_eq!(rule.matches(text.as_bytes()), anchored.is_match(text));
        }
    }
    let mut escaped = String::new();
    for character in source.chars().take(256) {
        if character.is_ascii_punctuation() {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    let literal: String = source.chars().take(256).collect();
    let regex = compile_anchored(&escaped).expect("escaped text is valid");
    assert!(regex.is_match(&literal));
    assert_eq!(regex.is_match(text), text == literal);
}

fn compile_anchored(source: &str) -> Option<Regex> {
    let anchored = AnchoredParser::default().parse(source).ok()?;
    RegexBuilder::new(&anchored.translation).size_limit(MAX_COMPILED_BYTES).build().ok()
}
