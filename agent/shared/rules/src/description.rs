//! Describes the conditions of routes and permissions in words.

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    names::prefix,
};

const MAX_DESCRIPTION_BYTES: usize = 300;

/// Returns a phrase such as `path starts with "/admin" and method is GET or POST`. The phrase is
/// empty if every request matches.
pub fn describe_conditions(conditions: Option<&v1::HttpMatch>) -> String {
    let Some(conditions) = conditions else { return String::new() };
    let path = conditions.path.iter().map(|path| format!("path {}", describe_text(path, false)));
    let methods = (!conditions.methods.is_empty())
        .then(|| format!("method is {}", conditions.methods.join(" or ")));
    let headers = conditions.headers.iter().map(|field| describe_field("header", field));
    let parameters =
        conditions.query_parameters.iter().map(|field| describe_field("query parameter", field));
    let text = Vec::from_iter(path.chain(methods).chain(headers).chain(parameters)).join(" and ");
    if text.len() > MAX_DESCRIPTION_BYTES {
        return format!("{}...", prefix(&text, MAX_DESCRIPTION_BYTES));
    }
    text
}

fn describe_field(kind: &str, field: &v1::FieldMatch) -> String {
    let condition = match &field.value {
        Some(value) => describe_text(value, field.invert),
        None if field.invert => "is absent".to_owned(),
        None => "is present".to_owned(),
    };
    format!("{kind} {} {condition}", field.name)
}

fn describe_text(text: &v1::TextMatch, is_inverted: bool) -> String {
    let (verb, negated_verb, value) = match &text.comparison {
        Some(Comparison::Exact(value)) => ("is", "is not", value),
        Some(Comparison::Prefix(value)) => ("starts with", "does not start with", value),
        Some(Comparison::Suffix(value)) => ("ends with", "does not end with", value),
        Some(Comparison::Contains(value)) => ("contains", "does not contain", value),
        Some(Comparison::Regex(value)) => ("matches", "does not match", value),
        None => return "is present".to_owned(),
    };
    let verb = if is_inverted { negated_verb } else { verb };
    let ignores_case = text.ignore_case && !matches!(text.comparison, Some(Comparison::Regex(_)));
    format!("{verb} \"{value}\"{}", if ignores_case { " in any case" } else { "" })
}
