//! Compiles the regular expressions that users write, such as filters, templates and HTTP routes.
//!
//! Expressions have the syntax and meaning of Go's `regexp` package, which follows RE2. They are
//! translated for the `regex` crate, so [`Regex::as_str`] does not return what the user wrote.
//!
//! COMPAT: an expression that violates Go's syntax is compiled with the `regex` crate's own syntax,
//! because stored query templates, binding rules and intentions may contain such expressions.
//!
//! INVARIANT: the state machine never compiles an expression, so versions that disagree about an
//! expression still have the same state.

mod class;
mod cost;
mod error;
mod go_syntax;
mod stored_rules;

use regex::{Regex, RegexBuilder};
use regex_syntax::{
    ast::{Ast, parse::Parser},
    hir::{Hir, translate::Translator},
};

pub use error::PatternError;

/// Maximum length of one expression in a request.
const MAX_LENGTH: usize = 4 << 10;
/// The compilation budget that all regular expressions of one request share. One unit is the work
/// of case-folding one code point.
const MAX_WORK: usize = 8_000_000;

/// Compiles the expressions of one request within a shared work budget.
#[derive(Debug)]
pub struct Compiler {
    max_length: usize,
    max_bytes: usize,
    work_left: usize,
}

impl Compiler {
    /// Returns a compiler for expressions that each take at most `max_bytes` when compiled.
    pub fn new(max_bytes: usize) -> Self {
        Self { max_length: MAX_LENGTH, max_bytes, work_left: MAX_WORK }
    }

    /// Accepts expressions of up to `max_length` bytes.
    #[must_use]
    pub fn with_max_length(self, max_length: usize) -> Self {
        Self { max_length, ..self }
    }

    /// Compiles an expression and deducts its cost from the budget.
    pub fn compile(&mut self, pattern: &str) -> Result<Regex, PatternError> {
        check_length(pattern, self.max_length)?;
        match go_syntax::translate(pattern) {
            Ok(translated) => self.build(&translated),
            Err(error) => self.build(pattern).map_err(|other| prefer_go_error(error.0, other)),
        }
    }

    /// Compiles an expression in the syntax of the `regex` crate.
    fn build(&mut self, pattern: &str) -> Result<Regex, PatternError> {
        cost::deduct(pattern, &parse(pattern)?, &mut self.work_left)?;
        let mut builder = RegexBuilder::new(pattern);
        builder.size_limit(self.max_bytes).dfa_size_limit(self.max_bytes);
        builder.build().map_err(|error| {
            // The first lines quote the translated text, which the user did not write.
            let message = error.to_string();
            let problem = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
            PatternError::Invalid(problem.to_owned())
        })
    }
}

/// A valid expression that must match a whole value, as in HTTP rules.
#[derive(Debug)]
pub struct Anchored {
    /// The expression in the syntax of the `regex` crate, with anchors at both ends.
    pub translation: String,
    /// The syntax tree of `translation`.
    pub ast: Ast,
    /// The syntax tree with its flags and character classes resolved.
    pub hir: Hir,
}

/// Parses expressions within the same work budget as a [`Compiler`], but builds no automaton.
#[derive(Debug)]
pub struct AnchoredParser {
    work_left: usize,
}

impl Default for AnchoredParser {
    fn default() -> Self {
        Self { work_left: MAX_WORK }
    }
}

impl AnchoredParser {
    /// Parses an expression and deducts its cost from the budget.
    pub fn parse(&mut self, pattern: &str) -> Result<Anchored, PatternError> {
        check_length(pattern, MAX_LENGTH)?;
        match go_syntax::translate(pattern) {
            Ok(translated) => self.anchor(&translated),
            Err(error) => {
                let rewritten = stored_rules::rewrite_escapes(pattern);
                // Parsing without the anchors rejects `a)|(b`, which would escape from them.
                parse(&rewritten)
                    .and_then(|_| self.anchor(&rewritten))
                    .map_err(|other| prefer_go_error(error.0, other))
            }
        }
    }

    /// Parses an expression in the syntax of the `regex` crate.
    fn anchor(&mut self, pattern: &str) -> Result<Anchored, PatternError> {
        let translation = format!("^(?:{pattern})$");
        let ast = parse(&translation)?;
        cost::deduct(&translation, &ast, &mut self.work_left)?;
        let hir = Translator::new()
            .translate(&translation, &ast)
            .map_err(|error| PatternError::Invalid(error.kind().to_string()))?;
        Ok(Anchored { translation, ast, hir })
    }
}

fn check_length(pattern: &str, max_length: usize) -> Result<(), PatternError> {
    if pattern.len() > max_length {
        return Err(PatternError::TooLong(max_length));
    }
    Ok(())
}

fn parse(pattern: &str) -> Result<Ast, PatternError> {
    Parser::new().parse(pattern).map_err(|error| PatternError::Invalid(error.kind().to_string()))
}

/// Selects the error to report for an expression that is invalid in both syntaxes.
fn prefer_go_error(go_error: String, other: PatternError) -> PatternError {
    match other {
        PatternError::Invalid(_) => PatternError::Invalid(go_error),
        limit => limit,
    }
}

#[cfg(test)]
mod tests;
