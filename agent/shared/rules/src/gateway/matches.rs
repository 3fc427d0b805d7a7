//! Finds the route of a request among the routes of one virtual host.

use std::borrow::Cow;

use http::request::Parts;
use lictor_api::mesh::v1::{self, text_match::Comparison};

use crate::{error::InvalidRule, match_list::MatchList};

/// The compiled conditions of an ordered list of gateway routes.
#[derive(Debug, Clone)]
pub struct RouteMatches {
    conditions: MatchList,
    /// The route of each condition. A prefix of whole segments needs two conditions.
    routes: Vec<usize>,
}

impl RouteMatches {
    /// Compiles the conditions of `routes`, in order.
    ///
    /// # Errors
    /// See [`MatchList::compile`].
    pub fn compile<'a>(
        routes: impl IntoIterator<Item = &'a v1::GatewayRoute>,
    ) -> Result<Self, InvalidRule> {
        let (mut conditions, mut positions) = (Vec::new(), Vec::new());
        for (position, route) in routes.into_iter().enumerate() {
            let rule = route.r#match.as_ref();
            match rule.zip(segment_prefix(route)) {
                Some((rule, prefix)) => {
                    let exact = with_path(rule, Comparison::Exact(prefix.to_owned()));
                    let below = with_path(rule, Comparison::Prefix(format!("{prefix}/")));
                    conditions.extend([exact, below].map(|it| Some(Cow::Owned(it))));
                }
                None => conditions.push(rule.map(Cow::Borrowed)),
            }
            positions.resize(conditions.len(), position);
        }
        let conditions = MatchList::compile(conditions.iter().map(Option::as_deref))?;
        Ok(Self { conditions, routes: positions })
    }

    /// Returns the position of the first route that matches a normalized request.
    pub fn first_match(&self, request: &Parts) -> Option<usize> {
        self.conditions.first_match(request).map(|condition| self.routes[condition])
    }

    /// Returns the first matching route for each other way in which a backend can read the path,
    /// such as `/admin` for `//admin`. `request` must have been normalized with `settings`.
    pub fn other_matches(
        &self,
        request: &Parts,
        settings: &v1::RequestNormalization,
    ) -> impl Iterator<Item = usize> {
        self.conditions.other_matches(request, settings).into_iter().map(|it| self.routes[it])
    }

    pub(super) fn conditions(&self) -> &MatchList {
        &self.conditions
    }
}

/// Returns only the conditions of `route`, as a backend applies them that ignores the case of paths.
/// Express and ASP.NET do that by default.
pub fn ignoring_case(route: &v1::GatewayRoute) -> v1::GatewayRoute {
    let mut conditions = route.r#match.clone();
    if let Some(path) = conditions.as_mut().and_then(|it| it.path.as_mut()) {
        path.ignore_case = true;
        if let Some(Comparison::Regex(expression)) = &mut path.comparison {
            expression.insert_str(0, "(?i)");
        }
    }
    let matches_whole_segments = route.matches_whole_segments;
    v1::GatewayRoute { r#match: conditions, matches_whole_segments, ..<_>::default() }
}

/// Returns whether the route matches every path in lower case alike with [`ignoring_case`].
pub fn has_lower_case_path(route: &v1::GatewayRoute) -> bool {
    match route.r#match.as_ref().and_then(|it| it.path.as_ref()?.comparison.as_ref()) {
        // An expression can name a capital letter by its code.
        Some(Comparison::Regex(_)) => false,
        Some(
            Comparison::Exact(text)
            | Comparison::Prefix(text)
            | Comparison::Suffix(text)
            | Comparison::Contains(text),
        ) => !text.bytes().any(|byte| byte.is_ascii_uppercase()),
        None => true,
    }
}

/// Returns the route's path prefix, if it has one.
pub(super) fn path_prefix(route: &v1::GatewayRoute) -> Option<&str> {
    match route.r#match.as_ref().and_then(|it| it.path.as_ref()?.comparison.as_ref()) {
        Some(Comparison::Prefix(prefix)) => Some(prefix),
        None => Some("/"),
        Some(_) => None,
    }
}

/// Returns a prefix of whole segments without its final slash. The root needs no special handling.
pub(super) fn segment_prefix(route: &v1::GatewayRoute) -> Option<&str> {
    let prefix = path_prefix(route).filter(|_| route.matches_whole_segments)?;
    Some(prefix.trim_end_matches('/')).filter(|prefix| !prefix.is_empty())
}

fn with_path(rule: &v1::HttpMatch, comparison: Comparison) -> v1::HttpMatch {
    let ignore_case = rule.path.as_ref().is_some_and(|path| path.ignore_case);
    let path = v1::TextMatch { comparison: Some(comparison), ignore_case };
    v1::HttpMatch { path: Some(path), ..rule.clone() }
}
