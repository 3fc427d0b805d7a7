//! Converts the filters of a rule or a backend.

use std::collections::BTreeSet;

use lictor_api::mesh::v1;
use lictor_validation::quote;

use super::mirrors;
use crate::{
    objects::{
        CorsFilter, Filter, Header, HeaderFilter, PathModifier, RedirectFilter, RewriteFilter,
    },
    problem::{Problem, check_fields},
};

#[derive(Default)]
pub(super) struct Filters {
    pub(super) request_headers: Vec<v1::HeaderChanges>,
    pub(super) response_headers: Vec<v1::HeaderChanges>,
    pub(super) redirect: Option<v1::Redirect>,
    pub(super) rewrite: Option<Rewrite>,
    /// The `Host` that a header filter sets.
    pub(super) host: Option<String>,
    pub(super) cors: Option<v1::Cors>,
    /// The rule converts this filter itself, because it also applies if the rule is invalid.
    pub(super) has_external_auth: bool,
}

#[derive(Clone, Default)]
pub(super) struct Rewrite {
    pub(super) host: String,
    pub(super) path: Option<v1::PathChange>,
}

impl Filters {
    pub(super) fn convert(specs: &[Filter]) -> Result<Self, Problem> {
        let mut filters = Self::default();
        for spec in specs {
            filters.insert(spec)?;
            check_fields("filters", &spec.unknown)?;
        }
        if filters.redirect.is_some() && filters.rewrite.is_some() {
            return Err(incompatible("RequestRedirect and URLRewrite exclude each other"));
        }
        Ok(filters)
    }

    fn insert(&mut self, spec: &Filter) -> Result<(), Problem> {
        let kind = spec.r#type.as_str();
        let is_repeated = match kind {
            "RequestHeaderModifier" => {
                let mut changes =
                    header_changes(settings(spec, spec.request_header_modifier.as_ref())?)?;
                for header in changes.set.extract_if(.., |it| it.name.eq_ignore_ascii_case("host"))
                {
                    self.host = Some(header.value);
                }
                self.request_headers.push(changes);
                false
            }
            "ResponseHeaderModifier" => {
                let changes =
                    header_changes(settings(spec, spec.response_header_modifier.as_ref())?);
                self.response_headers.push(changes?);
                false
            }
            "RequestRedirect" => {
                let converted = redirect(settings(spec, spec.request_redirect.as_ref())?)?;
                self.redirect.replace(converted).is_some()
            }
            "URLRewrite" => {
                let converted = rewrite(settings(spec, spec.url_rewrite.as_ref())?)?;
                self.rewrite.replace(converted).is_some()
            }
            "ExternalAuth" => {
                let own = settings(spec, spec.external_auth.as_ref());
                own.map_err(|problem| Problem::restriction(problem.message))?;
                std::mem::replace(&mut self.has_external_auth, true)
            }
            // The rule converts this filter itself, because its backend is resolved later.
            mirrors::FILTER_TYPE => spec
                .request_mirror
                .as_ref()
                .map(|it| settings(spec, Some(it)))
                .transpose()
                .map(|_| false)?,
            "CORS" => self.cors.replace(cors(settings(spec, spec.cors.as_ref())?)?).is_some(),
            _ => {
                let message = format!("the filter {} is not supported: remove it", quote(kind));
                return Err(Problem::restriction(message));
            }
        };
        if is_repeated {
            return Err(incompatible(&format!("the filter {kind} is repeated")));
        }
        Ok(())
    }
}

pub(super) fn incompatible(cause: &str) -> Problem {
    Problem::new("IncompatibleFilters", format!("{cause}: remove one of them"))
}

/// Converts a number. One that is out of range stays out of range for the proxy's checks.
pub(super) fn saturate(number: i64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Returns the settings for the filter's type. Older CRDs do not check that they are the only ones.
fn settings<'a, T>(filter: &Filter, own: Option<&'a T>) -> Result<&'a T, Problem> {
    let present = [
        filter.request_header_modifier.is_some(),
        filter.response_header_modifier.is_some(),
        filter.request_redirect.is_some(),
        filter.url_rewrite.is_some(),
        filter.cors.is_some(),
        filter.external_auth.is_some(),
        filter.request_mirror.is_some(),
    ];
    let count = present.into_iter().filter(|is_present| *is_present).count();
    own.filter(|_| count == 1).ok_or_else(|| {
        Problem::unsupported(format!(
            "the settings of the filter {} do not match its type: set only the field for this type",
            filter.r#type
        ))
    })
}

fn header_changes(spec: &HeaderFilter) -> Result<v1::HeaderChanges, Problem> {
    check_fields("filters", &spec.unknown)?;
    if spec.add.iter().any(|it| it.name.eq_ignore_ascii_case("host")) {
        let message = "a header filter cannot add a second Host: use set";
        return Err(Problem::unsupported(message));
    }
    let (set, add) = (headers("set", &spec.set)?, headers("add", &spec.add)?);
    Ok(v1::HeaderChanges { remove: spec.remove.clone(), add, set })
}

/// Only the first of the headers with the same name counts.
fn headers(field: &str, specs: &[Header]) -> Result<Vec<v1::Header>, Problem> {
    let (mut seen, mut headers) = (BTreeSet::new(), Vec::new());
    for Header { name, value, unknown } in specs {
        check_fields(field, unknown)?;
        if seen.insert(name.to_ascii_lowercase()) {
            // The proxy reads a single percent sign as the start of a variable.
            headers.push(v1::Header { name: name.clone(), value: value.replace('%', "%%") });
        }
    }
    Ok(headers)
}

fn redirect(spec: &RedirectFilter) -> Result<v1::Redirect, Problem> {
    check_fields("requestRedirect", &spec.unknown)?;
    Ok(v1::Redirect {
        scheme: spec.scheme.clone(),
        host: spec.hostname.clone(),
        port: saturate(spec.port),
        path: spec.path.as_ref().map(path_change).transpose()?,
        status: saturate(spec.status_code),
    })
}

fn rewrite(spec: &RewriteFilter) -> Result<Rewrite, Problem> {
    check_fields("urlRewrite", &spec.unknown)?;
    let path = spec.path.as_ref().map(path_change).transpose()?;
    Ok(Rewrite { host: spec.hostname.clone(), path })
}

fn path_change(spec: &PathModifier) -> Result<v1::PathChange, Problem> {
    check_fields("path", &spec.unknown)?;
    let (replacement, replaces_whole_path) = match spec.r#type.as_str() {
        "ReplaceFullPath" => (spec.replace_full_path.as_str(), true),
        "ReplacePrefixMatch" => (spec.replace_prefix_match.as_str(), false),
        other => {
            let supported = "ReplaceFullPath or ReplacePrefixMatch";
            return Err(Problem::keyword("the path type", other, supported));
        }
    };
    let replacement = if replacement.is_empty() { "/" } else { replacement };
    Ok(v1::PathChange { replacement: replacement.to_owned(), replaces_whole_path })
}

fn cors(spec: &CorsFilter) -> Result<v1::Cors, Problem> {
    check_fields("cors", &spec.unknown)?;
    Ok(v1::Cors {
        allow_origins: spec.allow_origins.clone(),
        allow_methods: spec.allow_methods.clone(),
        allow_headers: spec.allow_headers.clone(),
        expose_headers: spec.expose_headers.clone(),
        allow_credentials: spec.allow_credentials,
        max_age_seconds: u64::try_from(spec.max_age).unwrap_or(0),
    })
}
