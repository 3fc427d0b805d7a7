//! Validation of conditions on HTTP requests: path, headers, query parameters and method.

use std::collections::BTreeSet;

use super::{Checked, count_non_empty, reject_if};
use crate::types::config_entry::{
    HttpMatch, HttpPermission, HttpRouteMatch, HttpValueMatch, SEGMENT_PREFIX, kinds::valid_values,
};

const METHODS: [&str; 9] =
    ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"];

pub(super) fn check_route_match(http: &HttpRouteMatch) -> Checked {
    check_path([&http.path_exact, &http.path_prefix, &http.path_regex])?;
    for (index, header) in http.headers.iter().enumerate() {
        let values = [&header.exact, &header.prefix, &header.suffix, &header.regex];
        check_comparison(&header.name, header.present, &values, "Exact, Prefix, Suffix, or Regex")
            .map_err(|problem| format!("Header[{index}] {problem}"))?;
    }
    for (index, param) in http.query_params.iter().enumerate() {
        let values = [&param.exact, &param.regex];
        check_comparison(&param.name, param.present, &values, "Exact, or Regex")
            .map_err(|problem| format!("QueryParam[{index}] {problem}"))?;
    }
    check_methods(&http.methods)
}

pub(super) fn check_http_permission(http: &HttpPermission) -> Checked {
    check_path([&http.path_exact, &http.path_prefix, &http.path_regex])?;
    for (index, header) in http.headers.iter().enumerate() {
        let values =
            [&header.exact, &header.prefix, &header.suffix, &header.contains, &header.regex];
        let fields = "Exact, Prefix, Suffix, Contains, or Regex";
        check_comparison(&header.name, header.present, &values, fields)
            .map_err(|problem| format!("Header[{index}] {problem}"))?;
    }
    check_methods(&http.methods)
}

fn check_path([exact, prefix, regex]: [&String; 3]) -> Checked {
    for (field, path) in [("PathExact", exact), ("PathPrefix", prefix)] {
        if !path.is_empty() && !path.starts_with('/') {
            return Err(format!("{field} doesn't start with '/': {path:?}"));
        }
    }
    reject_if(
        count_non_empty(&[exact, prefix, regex]) > 1,
        "should only contain at most one of PathExact, PathPrefix, or PathRegex",
    )
}

/// Checks that a header or query parameter condition has a name, and that exactly one of `present`
/// and `values` is set. `fields` lists the field names of `values` for the error message.
fn check_comparison(name: &str, present: bool, values: &[&String], fields: &str) -> Checked {
    reject_if(name.is_empty(), "missing required Name field")?;
    let comparisons = usize::from(present) + count_non_empty(values);
    reject_if(comparisons != 1, &format!("should only contain one of Present, {fields}"))
}

fn check_methods(methods: &[String]) -> Checked {
    let mut seen = BTreeSet::new();
    for method in methods {
        if !METHODS.contains(&method.as_str()) {
            return Err(format!(
                "Methods contains an invalid method {method:?}; {}",
                valid_values(&METHODS)
            ));
        }
        if !seen.insert(method) {
            return Err(format!("Methods contains {method:?} more than once"));
        }
    }
    Ok(())
}

/// Validates one element of `Matches` in an `http-route` rule.
pub(super) fn check_gateway_match(conditions: &HttpMatch) -> Checked {
    let method = conditions.method.as_str();
    if !method.is_empty() && !METHODS.contains(&method) {
        return Err(format!(
            "Method contains an invalid method {method:?}; {}",
            valid_values(&METHODS)
        ));
    }
    check_value_matches("Query", &conditions.query, &["present", "exact"])?;
    check_value_matches("Headers", &conditions.headers, &["present", "exact", "prefix", "suffix"])?;
    let (match_type, path) = (conditions.path.match_type.as_str(), &conditions.path.value);
    match match_type {
        "exact" | "prefix" | SEGMENT_PREFIX if !path.starts_with('/') => {
            Err(format!("Path, {match_type} type match doesn't start with '/': {path:?}"))
        }
        "exact" | "prefix" | "regex" | SEGMENT_PREFIX => Ok(()),
        _ => Err(format!(
            "Path, match type should be one of exact, prefix, or regex, or {SEGMENT_PREFIX} for \
             whole segments, not {match_type:?}"
        )),
    }
}

/// Checks that each condition has a name, and that its type is `regex` or one of `types`.
fn check_value_matches(field: &str, conditions: &[HttpValueMatch], types: &[&str]) -> Checked {
    for (index, HttpValueMatch { name, match_type, .. }) in conditions.iter().enumerate() {
        if name.is_empty() {
            return Err(format!("{field}[{index}], missing required Name field"));
        }
        if match_type != "regex" && !types.contains(&match_type.as_str()) {
            let types = types.join(", ");
            return Err(format!("{field}[{index}], match type should be one of {types}, or regex"));
        }
    }
    Ok(())
}
