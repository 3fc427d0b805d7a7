//! Regular expressions that must match a whole value.
//!
//! Users write them in the RE2 syntax, as they do for Envoy.

use lictor_api::pattern::Compiler;
use regex::Regex;
use regex_syntax::ast::{Ast, parse::Parser};

use crate::error::InvalidRule;

const MAX_SOURCE_BYTES: usize = 4 << 10;
const MAX_COMPILED_BYTES: usize = 256 << 10;
/// Maximum number of expressions in one list of routes or permissions.
const MAX_EXPRESSIONS: usize = 2_000;
/// The budget of a [`Compiler`] is too small for a large router, so each group of this many
/// expressions gets its own.
const EXPRESSIONS_PER_BUDGET: usize = 100;

#[derive(Debug, Clone)]
pub(crate) struct Expression {
    regex: Regex,
    literal_prefix: String,
}

impl Expression {
    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        // An invalid byte counts as one character. Otherwise a client could add such a byte to a
        // header to evade a deny rule like `.*admin.*`.
        self.regex.is_match(&String::from_utf8_lossy(text))
    }

    /// Returns a text with which every matching ASCII value starts, if case is ignored.
    pub(crate) fn literal_prefix(&self) -> &str {
        &self.literal_prefix
    }

    /// Returns whether one of `characters` is a literal outside of all choices and repetitions.
    pub(crate) fn requires_any(&self, characters: &[char]) -> bool {
        Parser::new().parse(self.regex.as_str()).is_ok_and(|tree| requires_any(&tree, characters))
    }
}

/// Compiles the expressions of one list of rules, and bounds their total cost.
pub(crate) struct ExpressionCompiler {
    budget: Compiler,
    count: usize,
}

impl ExpressionCompiler {
    pub(crate) fn new() -> Self {
        Self { budget: new_budget(), count: 0 }
    }

    pub(crate) fn compile(&mut self, source: &str) -> Result<Expression, InvalidRule> {
        if source.len() > MAX_SOURCE_BYTES {
            return Err(InvalidRule(format!(
                "a regular expression has {} bytes: use at most {MAX_SOURCE_BYTES}",
                source.len()
            )));
        }
        if self.count == MAX_EXPRESSIONS {
            return Err(InvalidRule(format!(
                "there are more than {MAX_EXPRESSIONS} regular expressions: use exact or prefix \
                 matches instead"
            )));
        }
        let regex = self.budget.compile_anchored(source).map_err(|error| {
            InvalidRule(format!("invalid regular expression {source:?}: {error}"))
        })?;
        self.count += 1;
        if self.count.is_multiple_of(EXPRESSIONS_PER_BUDGET) {
            self.budget = new_budget();
        }
        let mut literal_prefix = String::new();
        if let Ok(tree) = Parser::new().parse(regex.as_str()) {
            collect_literal_prefix(&tree, &mut literal_prefix);
        }
        Ok(Expression { regex, literal_prefix })
    }
}

fn new_budget() -> Compiler {
    Compiler::new(MAX_COMPILED_BYTES).with_max_length(MAX_SOURCE_BYTES)
}

/// Appends the ASCII characters with which every match of `tree` starts. Returns whether they are
/// the whole match. The parser limits the depth of the tree.
fn collect_literal_prefix(tree: &Ast, prefix: &mut String) -> bool {
    match tree {
        Ast::Empty(_) | Ast::Flags(_) | Ast::Assertion(_) => true,
        Ast::Literal(literal) if literal.c.is_ascii() => {
            prefix.push(literal.c);
            true
        }
        Ast::Group(group) => collect_literal_prefix(&group.ast, prefix),
        Ast::Concat(parts) => parts.asts.iter().all(|part| collect_literal_prefix(part, prefix)),
        _ => false,
    }
}

fn requires_any(tree: &Ast, characters: &[char]) -> bool {
    match tree {
        Ast::Literal(literal) => characters.contains(&literal.c),
        Ast::Group(group) => requires_any(&group.ast, characters),
        Ast::Concat(parts) => parts.asts.iter().any(|part| requires_any(part, characters)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(source: &str) -> Result<Expression, InvalidRule> {
        ExpressionCompiler::new().compile(source)
    }

    #[test]
    fn expressions_match_whole_values_with_re2_syntax() {
        for (source, matching, other) in [
            ("a|b", "b", "ab"),
            ("^/id/[0-9]+$", "/id/42", "/id/42/x"),
            (r"\d+", "42", "٤٢"),
            (r"[\w-.]{1,255}", "a-b.c", "ä"),
            (r"[.-\w]+", "a-b.c", "/"),
            (r"\\d", r"\d", "1"),
            (r"\Q/a.b\E/\S", "/a.b/c", "/axb/c"),
            (r"\<a\>", "<a>", "a"),
        ] {
            let expression = compile(source).unwrap();
            assert!(expression.matches(matching.as_bytes()), "{source}");
            assert!(!expression.matches(other.as_bytes()), "{source}");
        }
    }

    #[test]
    fn invalid_utf8_does_not_evade_a_wildcard() {
        assert!(compile(".*admin.*").unwrap().matches(b"\xff admin"));
    }

    #[test]
    fn rejects_malformed_and_costly_expressions_in_one_line() {
        let (long, costly) = ("a".repeat(MAX_SOURCE_BYTES + 1), r"(?i)\p{Any}{0}".repeat(8));
        for source in ["a)|(b", "(", "a\\", r"\p{Nothing}", "(.{999}){999}", &long, &costly] {
            let message = compile(source).unwrap_err().0;
            assert!(message.contains("regular expression") && !message.contains('\n'), "{message}");
        }
    }

    #[test]
    fn limits_the_number_of_expressions() {
        let mut compiler = ExpressionCompiler { budget: new_budget(), count: MAX_EXPRESSIONS - 1 };
        compiler.compile("a").unwrap();
        assert!(compiler.compile("a").unwrap_err().0.contains("more than 2000"));
    }

    #[test]
    fn the_literal_prefix_ends_at_the_first_choice() {
        for (source, prefix) in
            [(r"(?i)^/a\.(b)/\d", "/a.b/"), ("/ab?", "/a"), ("/a|/b", ""), ("/(a|b)c", "/")]
        {
            assert_eq!(compile(source).unwrap().literal_prefix(), prefix);
        }
    }
}
