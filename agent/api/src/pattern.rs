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
use regex_syntax::ast::{Ast, parse::Parser};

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
        self.check_length(pattern)?;
        match go_syntax::translate(pattern) {
            Ok(translated) => self.build(&translated),
            Err(error) => self.build(pattern).map_err(|other| prefer_go_error(error.0, other)),
        }
    }

    /// Like [`Self::compile`], but the expression must match a whole value, as in HTTP rules.
    pub fn compile_anchored(&mut self, pattern: &str) -> Result<Regex, PatternError> {
        self.check_length(pattern)?;
        match go_syntax::translate(pattern) {
            Ok(translated) => self.build(&format!("^(?:{translated})$")),
            Err(error) => {
                let rewritten = stored_rules::rewrite_escapes(pattern);
                // Parsing without the anchors rejects `a)|(b`, which would escape from them.
                parse(&rewritten)
                    .and_then(|_| self.build(&format!("^(?:{rewritten})$")))
                    .map_err(|other| prefer_go_error(error.0, other))
            }
        }
    }

    fn check_length(&self, pattern: &str) -> Result<(), PatternError> {
        if pattern.len() > self.max_length {
            return Err(PatternError::TooLong(self.max_length));
        }
        Ok(())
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
