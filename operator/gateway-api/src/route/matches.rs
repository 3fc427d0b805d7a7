//! Converts the matches of a rule.

use std::collections::BTreeSet;

use lictor_api::mesh::v1::{self, text_match::Comparison};

use crate::{
    objects::{FieldMatch, Fields, GrpcMatch, HttpMatch, MethodMatch},
    problem::{Problem, check_fields},
};

/// One match of a rule. The default matches every request.
pub(super) trait Match: Default {
    /// Converts the known fields.
    fn convert(&self) -> Result<v1::HttpMatch, Problem>;

    /// Rejects unknown fields.
    fn check_known(&self) -> Result<(), Problem>;
}

impl Match for HttpMatch {
    fn convert(&self) -> Result<v1::HttpMatch, Problem> {
        let path = self.path.clone().unwrap_or_default();
        let value = path.value.unwrap_or_else(|| "/".to_owned());
        let path = match path.r#type.as_deref().unwrap_or("PathPrefix") {
            "PathPrefix" => Comparison::Prefix(value),
            "Exact" => Comparison::Exact(value),
            "RegularExpression" => Comparison::Regex(value),
            other => {
                let supported = "PathPrefix, Exact or RegularExpression";
                return Err(Problem::keyword("the path type", other, supported));
            }
        };
        Ok(v1::HttpMatch {
            path: Some(text_match(path)),
            headers: field_matches(&self.headers, str::to_ascii_lowercase)?,
            query_parameters: field_matches(&self.query_params, str::to_owned)?,
            methods: self.method.iter().cloned().collect(),
        })
    }

    fn check_known(&self) -> Result<(), Problem> {
        check_fields("matches", &self.unknown)?;
        self.path.iter().try_for_each(|it| check_fields("path", &it.unknown))?;
        self.headers.iter().try_for_each(|it| check_fields("headers", &it.unknown))?;
        self.query_params.iter().try_for_each(|it| check_fields("queryParams", &it.unknown))
    }
}

impl Match for GrpcMatch {
    fn convert(&self) -> Result<v1::HttpMatch, Problem> {
        Ok(v1::HttpMatch {
            path: Some(text_match(method_path(&self.method)?)),
            headers: field_matches(&self.headers, str::to_ascii_lowercase)?,
            ..v1::HttpMatch::default()
        })
    }

    fn check_known(&self) -> Result<(), Problem> {
        check_fields("matches", &self.unknown)?;
        check_fields("method", &self.method.unknown)?;
        self.headers.iter().try_for_each(|it| check_fields("headers", &it.unknown))
    }
}

/// A TCPRoute or TLSRoute has no conditions.
impl Match for Fields {
    fn convert(&self) -> Result<v1::HttpMatch, Problem> {
        Ok(v1::HttpMatch::default())
    }

    fn check_known(&self) -> Result<(), Problem> {
        check_fields("matches", self)
    }
}

/// Returns the condition on the path `/SERVICE/METHOD` of a gRPC request.
fn method_path(spec: &MethodMatch) -> Result<Comparison, Problem> {
    if is_regex(spec.r#type.as_deref())? {
        let (service, method) = (segment_regex(&spec.service), segment_regex(&spec.method));
        return Ok(Comparison::Regex(format!("/(?:{service})/(?:{method})")));
    }
    // A fully qualified protobuf name can start with a dot, which the path omits.
    Ok(match (spec.service.trim_start_matches('.'), spec.method.as_str()) {
        ("", "") => Comparison::Prefix("/".to_owned()),
        ("", method) => Comparison::Suffix(format!("/{method}")),
        (service, "") => Comparison::Prefix(format!("/{service}/")),
        (service, method) => Comparison::Exact(format!("/{service}/{method}")),
    })
}

/// Removes the anchors of an expression, because they cannot match inside a path.
fn segment_regex(source: &str) -> &str {
    if source.is_empty() {
        return "[^/]+";
    }
    let source = source.strip_prefix('^').unwrap_or(source);
    source.strip_suffix('$').filter(|rest| !rest.ends_with('\\')).unwrap_or(source)
}

/// Only the first of the conditions with the same canonical name counts.
fn field_matches(
    specs: &[FieldMatch],
    canonical_name: fn(&str) -> String,
) -> Result<Vec<v1::FieldMatch>, Problem> {
    let (mut seen, mut matches) = (BTreeSet::new(), Vec::new());
    for spec in specs {
        let name = canonical_name(&spec.name);
        if !seen.insert(name.clone()) {
            continue;
        }
        let value = spec.value.clone();
        let comparison = if is_regex(spec.r#type.as_deref())? {
            Comparison::Regex(value)
        } else {
            Comparison::Exact(value)
        };
        matches.push(v1::FieldMatch { name, value: Some(text_match(comparison)), invert: false });
    }
    Ok(matches)
}

fn is_regex(match_type: Option<&str>) -> Result<bool, Problem> {
    match match_type.unwrap_or("Exact") {
        "Exact" => Ok(false),
        "RegularExpression" => Ok(true),
        other => Err(Problem::keyword("the match type", other, "Exact or RegularExpression")),
    }
}

fn text_match(comparison: Comparison) -> v1::TextMatch {
    v1::TextMatch { comparison: Some(comparison), ignore_case: false }
}
