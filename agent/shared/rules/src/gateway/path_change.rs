//! Replaces the path of a request, or its start.

use http::{Uri, uri::PathAndQuery};
use lictor_api::mesh::v1;

use super::matches::{path_prefix, segment_prefix};
use crate::{error::InvalidRule, path::matched_length};

/// A compiled [`v1::PathChange`].
#[derive(Debug, Clone)]
pub struct PathChange {
    /// The prefix to replace. `None` replaces the whole path.
    matched: Option<String>,
    replacement: String,
}

impl PathChange {
    /// Compiles a change for the requests that match `route`.
    pub(super) fn compile(
        change: &v1::PathChange,
        route: Option<&v1::GatewayRoute>,
    ) -> Result<Self, InvalidRule> {
        let replacement = change.replacement.clone();
        if !replacement.starts_with('/')
            || replacement.contains(['?', '#'])
            || has_dot_segment(&replacement)
            || PathAndQuery::try_from(replacement.as_str()).is_err()
        {
            return Err(InvalidRule(format!(
                "Path {replacement:?} is not a path: start it with \"/\", percent-encode spaces \
                 and special characters, and use no query and no dot segments"
            )));
        }
        let prefix = route.map_or(Some("/"), |it| segment_prefix(it).or_else(|| path_prefix(it)));
        let matched = prefix.filter(|_| !change.replaces_whole_path).map(str::to_owned);
        Ok(Self { matched, replacement })
    }

    /// Returns the new path and the query of a normalized request.
    ///
    /// # Errors
    /// The result is too long, or it would lead out of the replacement.
    pub fn apply(&self, target: &Uri) -> Result<Uri, InvalidRule> {
        let mut changed = self.replacement.clone();
        if let Some(matched) = &self.matched {
            let path = target.path();
            let length = matched_length(matched, path, true).unwrap_or(matched.len());
            let rest = path.get(length..).unwrap_or_default();
            // The parts are joined with exactly one slash if the prefix ends a segment.
            if !rest.is_empty() && (rest.starts_with('/') || matched.ends_with('/')) {
                changed.truncate(changed.trim_end_matches('/').len());
                changed.push('/');
            }
            changed.push_str(
                rest.strip_prefix('/').filter(|_| !matched.ends_with('/')).unwrap_or(rest),
            );
        }
        if has_dot_segment(&changed) {
            return Err(InvalidRule("the rewritten path has a dot segment".to_owned()));
        }
        if let Some(query) = target.query() {
            changed.extend(["?", query]);
        }
        let too_long = |_| InvalidRule("the rewritten path is too long".to_owned());
        PathAndQuery::try_from(changed).map(Uri::from).map_err(too_long)
    }
}

/// Rejects the references to groups and variables that nginx and other proxies substitute. Other
/// uses of `$`, such as OData's `/$metadata`, are valid.
pub(super) fn check_is_literal(change: &v1::PathChange) -> Result<(), InvalidRule> {
    const VARIABLES: [&str; 6] = ["args", "host", "is_args", "query_string", "request_uri", "uri"];
    let replacement = &change.replacement;
    let is_reference = |(at, sign): (usize, &str)| {
        let rest = &replacement[at + sign.len()..];
        let mut words = rest.split(|next: char| !next.is_ascii_alphabetic() && next != '_');
        rest.starts_with(|next: char| next.is_ascii_digit() || next == '{')
            || sign == "$" && words.next().is_some_and(|word| VARIABLES.contains(&word))
    };
    if replacement.match_indices(['$', '\\']).any(is_reference) {
        return Err(InvalidRule(format!(
            "Path {replacement:?} refers to a group or a variable, but it is used as it is: match \
             a prefix and replace only that, or write a literal $ as %24"
        )));
    }
    Ok(())
}

/// Returns whether a backend could resolve a part of a normalized path as `.` or `..`.
///
/// A rewrite can create such a segment: replacing `/public` with `/static/` turns `/public../admin`
/// into `/static/../admin`.
pub fn has_dot_segment(path: &str) -> bool {
    if !path.contains('.') {
        return false;
    }
    let unescaped = crate::normalization::unescape_slashes(path);
    let mut segments = unescaped.as_deref().unwrap_or(path).split(['/', '\\']);
    segments.any(|segment| matches!(segment.split(';').next(), Some("." | "..")))
}
