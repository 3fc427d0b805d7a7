//! Translates the intentions of an HTTP service into a condition for Envoy's RBAC filter.
//!
//! INVARIANT: where Envoy cannot match exactly the requests that a permission means, an allowing
//! permission matches fewer, and a restricting one matches more.

use envoy_types::pb::envoy::{
    config::rbac::v3::principal::{Authenticated, Identifier},
    r#type::matcher::v3::{PathMatcher, StringMatcher, path_matcher, string_matcher::MatchPattern},
};
use lictor_api::mesh::v1::{self, text_match::Comparison};
use lictor_mesh::proxy::{Policy, Rule};
use lictor_rules::{Permissions, TextMatcher};

use super::{
    callers::Sources,
    condition::{Condition, Step},
    jwt,
};
use crate::{
    matcher,
    path_pattern::{HIDDEN_DOT_SEGMENT, Literal, ambiguous_for},
    resource::Group,
};

/// The side to which a translated condition may err.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bound {
    AtMost,
    AtLeast,
}

struct Translation {
    /// False if the mesh has turned off path normalization, and with it these checks.
    checks_readings: bool,
}

pub(super) fn translate(policy: &Policy, checks_readings: bool, group: &mut Group) -> Condition {
    let Sources { named, others } = Sources::of(policy);
    let translation = Translation { checks_readings };
    let mut allowed = Vec::with_capacity(named.len() + 1);
    for (name, rule) in &named {
        allowed.push(Condition::all([is_caller(name), translation.rule(rule, group)]));
    }
    let is_named = Condition::any(named.keys().map(|name| is_caller(name)));
    let others = others
        .map_or(Condition::Constant(policy.default_allow), |rule| translation.rule(rule, group));
    allowed.push(Condition::all([is_named.negated(), others]));
    Condition::any(allowed)
}

/// The TLS handshake has checked the rest of the SPIFFE ID.
fn is_caller(service: &str) -> Condition {
    let match_pattern = Some(MatchPattern::Suffix(format!("/svc/{service}")));
    let principal_name = Some(StringMatcher { match_pattern, ignore_case: true });
    Identifier::Authenticated(Authenticated { principal_name }).into()
}

impl Translation {
    fn rule(&self, rule: &Rule, group: &mut Group) -> Condition {
        let Some(http) = &rule.http else { return Condition::Constant(rule.allow) };
        if let Err(reason) = check_support(http) {
            let source = &rule.source;
            group.report(format!("all requests from {source:?} are denied: {reason}"));
            return Condition::Constant(false);
        }
        let mut steps: Vec<Step> = http.permissions.iter().map(|it| self.permission(it)).collect();
        let never = Condition::Constant(false);
        steps.push(Step { allows: Condition::Constant(http.otherwise_allow), blocks: never });
        Condition::all([
            self.is_unreadable(http).negated(),
            jwt::has_token(http.jwt.as_ref()),
            Condition::first_match(&steps),
        ])
    }

    fn permission(&self, permission: &v1::Permission) -> Step {
        let matches = |bound| self.matches(permission.r#match.as_ref(), bound);
        let never = Condition::Constant(false);
        match (permission.allow, &permission.jwt) {
            (false, _) => Step { allows: never, blocks: matches(Bound::AtLeast) },
            (true, None) => Step { allows: matches(Bound::AtMost), blocks: never },
            (true, Some(token)) => Step {
                allows: Condition::all([matches(Bound::AtMost), jwt::has_token(Some(token))]),
                blocks: matches(Bound::AtLeast),
            },
        }
    }

    /// Holds for a request whose meaning for the application is unknown.
    fn is_unreadable(&self, intention: &v1::HttpIntention) -> Condition {
        let rules = || intention.permissions.iter().filter_map(|it| it.r#match.as_ref());
        let names = |rule: &v1::HttpMatch, name| rule.headers.iter().any(|it| it.name == name);
        let uses_method = rules().any(|it| !it.methods.is_empty() || names(it, ":method"));
        let uses_path = rules().any(|rule| {
            let is_selective = |it| !Literal::of(it).is_some_and(Literal::matches_every_path);
            rule.path.as_ref().is_some_and(is_selective) || names(rule, ":path")
        });
        let lower_case = matcher::header(":method", Some(matcher::regex(".*[a-z].*")));
        let method = uses_method.then(|| Identifier::Header(lower_case).into());
        let path = (uses_path && self.checks_readings).then(|| path_matches(HIDDEN_DOT_SEGMENT));
        Condition::any(method.into_iter().chain(path))
    }

    fn matches(&self, rule: Option<&v1::HttpMatch>, bound: Bound) -> Condition {
        let Some(rule) = rule else { return Condition::Constant(true) };
        let methods = matcher::methods(rule).map(|it| Identifier::Header(it).into());
        let path = rule.path.as_ref().map(|path| self.path(path, bound));
        let headers = rule.headers.iter().map(|header| self.header(header, bound));
        Condition::all(methods.into_iter().chain(path).chain(headers))
    }

    fn path(&self, rule: &v1::TextMatch, bound: Bound) -> Condition {
        match Literal::of(rule) {
            Some(literal) if literal.matches_every_path() => Condition::Constant(true),
            Some(literal) if bound == Bound::AtLeast && self.checks_readings => {
                path_matches(&literal.readings())
            }
            Some(literal) if !literal.has_one_spelling() => path_matches(&literal.spellings()),
            Some(_) => url_path(matcher::text(rule)),
            None => self.with_ambiguous_paths(url_path(matcher::text(rule)), rule, bound),
        }
    }

    /// An expression cannot be rewritten for other readings, so ambiguous paths count as a whole.
    fn with_ambiguous_paths(
        &self,
        as_written: Condition,
        rule: &v1::TextMatch,
        bound: Bound,
    ) -> Condition {
        let source = match &rule.comparison {
            Some(Comparison::Regex(source)) => source.as_str(),
            _ => "",
        };
        let Some(ambiguous) = ambiguous_for(source).filter(|_| self.checks_readings) else {
            return as_written;
        };
        let is_ambiguous = path_matches(&ambiguous);
        if bound == Bound::AtMost {
            return Condition::all([as_written, is_ambiguous.negated()]);
        }
        let start = TextMatcher::compile(rule).map(|it| it.literal_prefix().to_vec());
        let start = String::from_utf8(start.unwrap_or_default()).unwrap_or_default();
        // The rule's start could end inside an escape, or continue in the query.
        let text = start.split(['%', '?']).next().unwrap_or_default();
        let has_start =
            path_matches(&Literal { text, is_prefix: true, ignore_case: true }.readings());
        Condition::any([as_written, Condition::all([is_ambiguous, has_start])])
    }

    fn header(&self, rule: &v1::FieldMatch, bound: Bound) -> Condition {
        let as_written = Condition::from(Identifier::Header(matcher::header_condition(rule)));
        let Some(value) = &rule.value else { return as_written };
        let condition = match &value.comparison {
            // RE2 matches no invalid UTF-8, so a client could add a byte to evade `.*admin.*`.
            Some(Comparison::Regex(_)) => {
                let mut invalid = matcher::header(&rule.name, Some(matcher::regex("(?s).*")));
                invalid.invert_match = true;
                let is_invalid = Condition::from(Identifier::Header(invalid));
                match bound {
                    Bound::AtLeast => Condition::any([as_written, is_invalid]),
                    Bound::AtMost => Condition::all([as_written, is_invalid.negated()]),
                }
            }
            _ => as_written,
        };
        match (rule.name.eq_ignore_ascii_case(":path"), rule.invert) {
            (true, false) => self.with_ambiguous_paths(condition, value, bound),
            (true, true) => self.with_ambiguous_paths(condition, &v1::TextMatch::default(), bound),
            (false, _) => condition,
        }
    }
}

/// # Errors
/// The reason why the permissions cannot be translated.
fn check_support(intention: &v1::HttpIntention) -> Result<(), String> {
    Permissions::compile(intention).map_err(|error| error.to_string())?;
    let mut rules = intention.permissions.iter().filter_map(|it| it.r#match.as_ref());
    match rules.any(|rule| !rule.query_parameters.is_empty()) {
        true => Err("Envoy's permissions cannot match query parameters".to_owned()),
        false => Ok(()),
    }
}

fn path_matches(regex: &str) -> Condition {
    url_path(matcher::regex(regex))
}

fn url_path(path: StringMatcher) -> Condition {
    Identifier::UrlPath(PathMatcher { rule: Some(path_matcher::Rule::Path(path)) }).into()
}
