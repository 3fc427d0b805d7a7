//! Errors of regular expressions.

/// Maximum number of characters that an error quotes from the expression.
const MAX_QUOTED_CHARS: usize = 64;

/// The reason why a regular expression was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The expression is longer than this many bytes.
    #[error("it is longer than {0} bytes")]
    TooLong(usize),
    /// The regular expressions of the request would take too long to compile.
    #[error(
        "it takes too long to compile: use fewer expressions, or fewer Unicode character classes, \
         especially with (?i)"
    )]
    TooCostly,
    /// The expression has a syntax error, or is too large when compiled.
    #[error("{0}")]
    Invalid(String),
}

/// A one-line description of a violation of Go's syntax, in Go's wording.
pub(super) struct SyntaxError(pub(super) String);

impl SyntaxError {
    pub(super) fn new(problem: &str, fragment: &str) -> Self {
        let printable = fragment.chars().take_while(|character| !character.is_control());
        let quoted: String = printable.take(MAX_QUOTED_CHARS).collect();
        Self(format!("{problem}: `{quoted}`"))
    }

    /// Quotes the part of `start` that precedes its suffix `rest`.
    pub(super) fn between(problem: &str, start: &str, rest: &str) -> Self {
        Self::new(problem, &start[..start.len() - rest.len()])
    }
}
