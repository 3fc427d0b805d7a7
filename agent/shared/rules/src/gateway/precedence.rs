//! Orders the routes of one virtual host, as the Gateway API prescribes.

use std::{borrow::Borrow, cmp::Reverse};

use lictor_api::mesh::v1::{self, text_match::Comparison};

/// How specifically a route names a host. The more specific one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostRank {
    /// The route has no hostnames.
    Inherited,
    /// The route has a wildcard of this length, which is wider than its listener's hostname.
    Wider(usize),
    Named,
}

/// Sorts by rank, and then like [`sort_by_precedence`]. Routes without hostnames compete with those
/// of the highest rank, and lose a tie.
pub fn sort_by_rank<R: Borrow<v1::GatewayRoute>>(mut routes: Vec<(HostRank, R)>) -> Vec<R> {
    let highest = routes.iter().map(|(rank, _)| *rank).max().unwrap_or(HostRank::Named);
    routes.sort_by_cached_key(|(rank, route)| {
        let tier = if *rank == HostRank::Inherited { highest } else { *rank };
        Reverse((tier, match_specificity(route.borrow()), *rank))
    });
    routes.into_iter().map(|(_, route)| route).collect()
}

/// Puts exact paths first. Then prefers a longer path, a method, more headers and more query
/// parameters, in this order. Equal routes keep their order.
pub fn sort_by_precedence(routes: &mut [impl Borrow<v1::GatewayRoute>]) {
    routes.sort_by_cached_key(|route| Reverse(match_specificity(route.borrow())));
}

fn match_specificity(route: &v1::GatewayRoute) -> ((bool, usize), bool, usize, usize) {
    let any_request = v1::HttpMatch::default();
    let conditions = route.r#match.as_ref().unwrap_or(&any_request);
    let path = match conditions.path.as_ref().and_then(|path| path.comparison.as_ref()) {
        Some(Comparison::Exact(path)) => (true, path.len()),
        // A gRPC method of any service ranks below every service.
        Some(Comparison::Suffix(_)) => (false, "/".len() + 1),
        Some(Comparison::Prefix(path) | Comparison::Contains(path) | Comparison::Regex(path)) => {
            (false, path.len())
        }
        None => (false, "/".len()),
    };
    let v1::HttpMatch { methods, headers, query_parameters, .. } = conditions;
    (path, !methods.is_empty(), headers.len(), query_parameters.len())
}

#[cfg(test)]
mod tests {
    use super::{HostRank::*, *};

    fn sorted_names(routes: &[(HostRank, &str, &str)]) -> Vec<String> {
        let route = |&(rank, name, path): &(HostRank, &str, &str)| {
            let comparison = Some(Comparison::Prefix(path.to_owned()));
            let path = Some(v1::TextMatch { comparison, ignore_case: false });
            let r#match = Some(v1::HttpMatch { path, ..<_>::default() });
            (rank, v1::GatewayRoute { name: name.to_owned(), r#match, ..<_>::default() })
        };
        sort_by_rank(routes.iter().map(route).collect())
            .into_iter()
            .map(|route| route.name)
            .collect()
    }

    #[test]
    fn hostname_decides_before_the_path_unless_a_route_has_none() {
        let routes = [
            (Wider(5), "widest", "/a/b/c"),
            (Wider(9), "wide", "/a/b"),
            (Inherited, "any", "/"),
            (Inherited, "any-a", "/a"),
            (Named, "exact", "/"),
        ];
        assert_eq!(sorted_names(&routes), ["any-a", "exact", "any", "wide", "widest"]);
        assert_eq!(sorted_names(&routes[..4]), ["wide", "any-a", "any", "widest"]);
    }
}
