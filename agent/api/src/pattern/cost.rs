//! Estimates the work of compiling a regular expression.
//!
//! INVARIANT: the time and memory of a compilation are bounded before it begins. The size limit of
//! the `regex` crate is not enough, because it applies after character classes are built. Case
//! folding visits every code point of a class, and `(?i)[\w\W]{0}` has a million of them but
//! compiles to nothing. The work is therefore estimated from the syntax tree first.

use regex_syntax::{
    ast::{self, Ast, ClassBracketed, ClassPerlKind, ClassSet, ClassSetItem, ClassUnicode, Flag},
    hir::{Class, HirKind},
};

use super::error::PatternError;

/// Fixed cost of compiling an expression.
const EXPRESSION_WORK: usize = 20_000;
/// Cost of looking up a class such as `\p{Greek}`.
const UNICODE_CLASS_WORK: usize = 50_000;
/// Cost of looking up `\w`, `\d` or `\s`.
const PERL_CLASS_WORK: usize = 5_000;
/// Cost of adding one item to a bracketed class.
const ITEM_WORK: usize = 500;
/// The number of code points in Unicode. The next two constants are upper bounds for the number of
/// code points that `\w` matches, and that `\d` or `\s` matches.
const ALL: usize = 0x11_0000;
const WORD: usize = 150_000;
const DIGIT_OR_SPACE: usize = 1_000;

/// Subtracts the cost of compiling `pattern`, whose syntax tree is `tree`, from `work_left`.
pub(super) fn deduct(pattern: &str, tree: &Ast, work_left: &mut usize) -> Result<(), PatternError> {
    let mut estimate = Estimate { pattern, work_left, folds_case: false };
    estimate.charge(EXPRESSION_WORK)?;
    estimate.expression(tree)
}

/// Estimates the cost of compiling a regular expression from its syntax tree, and subtracts that
/// cost from `work_left`. Recursion is bounded, because the parser limits the depth of the tree
/// to 250.
///
/// The methods for character classes return an upper bound for the number of code points in the
/// class.
struct Estimate<'a> {
    pattern: &'a str,
    work_left: &'a mut usize,
    /// Whether `(?i)` has appeared. Its scope is ignored, which can only raise the estimate.
    folds_case: bool,
}

impl Estimate<'_> {
    /// Subtracts `work` from the compilation budget. Fails if too little is left.
    fn charge(&mut self, work: usize) -> Result<(), PatternError> {
        *self.work_left = self.work_left.checked_sub(work).ok_or(PatternError::TooCostly)?;
        Ok(())
    }

    /// Subtracts the cost of case-folding `code_points` from the budget, if `(?i)` is in effect.
    fn fold(&mut self, code_points: usize) -> Result<(), PatternError> {
        self.charge(if self.folds_case { code_points } else { 0 })
    }

    fn flags(&mut self, flags: &ast::Flags) {
        self.folds_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
    }

    fn expression(&mut self, tree: &Ast) -> Result<(), PatternError> {
        match tree {
            Ast::Empty(_) | Ast::Literal(_) | Ast::Dot(_) | Ast::Assertion(_) => Ok(()),
            Ast::Flags(set) => {
                self.flags(&set.flags);
                Ok(())
            }
            Ast::ClassPerl(_) => self.charge(PERL_CLASS_WORK),
            Ast::ClassUnicode(class) => self.unicode(class).map(drop),
            Ast::ClassBracketed(class) => self.bracketed(class).map(drop),
            Ast::Repetition(repetition) => self.expression(&repetition.ast),
            Ast::Group(group) => {
                group.flags().into_iter().for_each(|flags| self.flags(flags));
                self.expression(&group.ast)
            }
            Ast::Alternation(all) => all.asts.iter().try_for_each(|part| self.expression(part)),
            Ast::Concat(all) => all.asts.iter().try_for_each(|part| self.expression(part)),
        }
    }

    fn unicode(&mut self, class: &ClassUnicode) -> Result<usize, PatternError> {
        self.charge(UNICODE_CLASS_WORK)?;
        if !self.folds_case {
            return Ok(ALL);
        }
        let text = &self.pattern[class.span.start.offset..class.span.end.offset];
        let size = match regex_syntax::parse(text).map(regex_syntax::hir::Hir::into_kind) {
            Ok(HirKind::Class(Class::Unicode(set))) if !class.is_negated() => {
                set.iter().map(|range| range.len()).sum()
            }
            _ => ALL,
        };
        self.fold(size).map(|()| size)
    }

    fn bracketed(&mut self, class: &ClassBracketed) -> Result<usize, PatternError> {
        // The `regex` crate case-folds a class before negating it, so the cost depends on the size
        // before negation.
        let size = self.set(&class.kind)?;
        self.fold(size)?;
        Ok(if class.negated { ALL } else { size })
    }

    fn set(&mut self, set: &ClassSet) -> Result<usize, PatternError> {
        match set {
            ClassSet::Item(item) => self.item(item),
            ClassSet::BinaryOp(operation) => {
                let size = self.set(&operation.lhs)? + self.set(&operation.rhs)?;
                self.fold(size).map(|()| size.min(ALL))
            }
        }
    }

    fn item(&mut self, item: &ClassSetItem) -> Result<usize, PatternError> {
        self.charge(ITEM_WORK)?;
        Ok(match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) => 1,
            ClassSetItem::Range(range) => (range.start.c as usize).abs_diff(range.end.c as usize),
            ClassSetItem::Ascii(class) if class.negated => ALL,
            ClassSetItem::Ascii(_) => 128,
            ClassSetItem::Unicode(class) => self.unicode(class)?,
            ClassSetItem::Perl(class) => {
                self.charge(PERL_CLASS_WORK)?;
                match class.kind {
                    _ if class.negated => ALL,
                    ClassPerlKind::Word => WORD,
                    ClassPerlKind::Digit | ClassPerlKind::Space => DIGIT_OR_SPACE,
                }
            }
            ClassSetItem::Bracketed(class) => self.bracketed(class)?,
            ClassSetItem::Union(union) => {
                let sizes = union.items.iter().map(|item| self.item(item));
                sizes.sum::<Result<usize, _>>()?.min(ALL)
            }
        })
    }
}
