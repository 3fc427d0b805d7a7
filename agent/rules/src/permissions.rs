//! Decides whether an intention allows an HTTP request.

use http::request::Parts;
use lictor_api::mesh::v1;

use crate::{error::InvalidRule, match_list::MatchList};

/// A compiled [`v1::HttpIntention`].
#[derive(Debug, Clone)]
pub struct Permissions {
    conditions: MatchList,
    /// One action for each of the `conditions`.
    actions: Vec<Action>,
    otherwise_allow: bool,
    jwt: Option<v1::JwtRequirement>,
}

#[derive(Debug, Clone)]
struct Action {
    allow: bool,
    jwt: Option<v1::JwtRequirement>,
}

/// The decision on one request, before its tokens are verified.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Verdict<'a> {
    /// Whether the request is allowed, provided that it meets the requirements in `jwt`.
    pub allow: bool,
    /// The position of the deciding permission, counted from 0. `None` if no permission matches.
    pub permission: Option<usize>,
    /// The JWT requirements of the intention and of the permission. Both are `None` for a denial.
    pub jwt: [Option<&'a v1::JwtRequirement>; 2],
}

impl Permissions {
    /// Compiles the permissions of one source.
    ///
    /// # Errors
    /// A condition is invalid. See [`MatchList::compile`].
    pub fn compile(intention: &v1::HttpIntention) -> Result<Self, InvalidRule> {
        let permissions = &intention.permissions;
        let actions = permissions.iter().map(|it| Action { allow: it.allow, jwt: it.jwt.clone() });
        Ok(Self {
            conditions: MatchList::compile(permissions.iter().map(|it| it.r#match.as_ref()))?,
            actions: actions.collect(),
            otherwise_allow: intention.otherwise_allow,
            jwt: intention.jwt.clone(),
        })
    }

    /// Decides on a request that [`normalize_request`](crate::normalize_request) has accepted.
    pub fn decide(&self, request: &Parts) -> Verdict<'_> {
        let permission = self.first_match(request);
        let action = permission.map(|position| &self.actions[position]);
        let allow = action.map_or(self.otherwise_allow, |it| it.allow);
        let jwt = [self.jwt.as_ref(), action.and_then(|it| it.jwt.as_ref())];
        Verdict { allow, permission, jwt: if allow { jwt } else { [None, None] } }
    }

    /// Returns the first permission that matches the path as it is, or with all percent escapes in
    /// upper or lower case. Otherwise `/caf%c3%a9` would evade a deny rule for `/caf%C3%A9`.
    fn first_match(&self, request: &Parts) -> Option<usize> {
        let path = request.uri.path().as_bytes();
        let mut first = self.conditions.first_match(request);
        if path.contains(&b'%') && !self.actions.is_empty() {
            let conversions: [fn(&mut [u8]); 2] =
                [<[u8]>::make_ascii_uppercase, <[u8]>::make_ascii_lowercase];
            for convert_case in conversions {
                let spelling = convert_escapes(path, convert_case);
                if spelling != path {
                    let position = self.conditions.first_match_with_path(request, &spelling);
                    first = first.into_iter().chain(position).min();
                }
            }
        }
        first
    }
}

fn convert_escapes(path: &[u8], convert_case: fn(&mut [u8])) -> Vec<u8> {
    let mut converted = path.to_vec();
    for at in memchr::memchr_iter(b'%', path) {
        if let Some(digits) = converted.get_mut(at + 1..at + 3)
            && digits.iter().all(u8::is_ascii_hexdigit)
        {
            convert_case(digits);
        }
    }
    converted
}

#[cfg(test)]
mod tests {
    use lictor_api::mesh::v1::text_match::Comparison::Prefix;

    use super::*;
    use crate::fixtures::{parse_request, path_match};

    fn requirement(name: &str) -> v1::JwtRequirement {
        let provider = v1::JwtProviderRequirement { name: name.to_owned(), claims: Vec::new() };
        v1::JwtRequirement { providers: vec![provider] }
    }

    fn prefix_permission(allow: bool, prefix: &str) -> v1::Permission {
        v1::Permission { allow, r#match: Some(path_match(Prefix, prefix)), jwt: None }
    }

    #[test]
    fn the_first_matching_permission_decides_and_adds_its_jwt_requirement() {
        let (entry, admin) = (requirement("entry"), requirement("admin"));
        for otherwise_allow in [false, true] {
            let permissions = Permissions::compile(&v1::HttpIntention {
                permissions: vec![
                    prefix_permission(false, "/api/secret"),
                    v1::Permission { jwt: Some(admin.clone()), ..prefix_permission(true, "/api") },
                ],
                otherwise_allow,
                jwt: Some(entry.clone()),
            })
            .unwrap();
            for (request, allow, permission, jwt) in [
                ("GET /api/secret", false, Some(0), [None, None]),
                ("GET /api/x", true, Some(1), [Some(&entry), Some(&admin)]),
                ("GET /", otherwise_allow, None, [otherwise_allow.then_some(&entry), None]),
            ] {
                let verdict = permissions.decide(&parse_request(request));
                assert_eq!(verdict, Verdict { allow, permission, jwt }, "{request}");
            }
        }
    }

    #[test]
    fn the_case_of_percent_escapes_does_not_evade_a_deny_rule() {
        for denied in ["/caf%C3%A9", "/caf%c3%a9"] {
            let permissions = vec![prefix_permission(false, denied), prefix_permission(true, "/")];
            let intention = v1::HttpIntention { permissions, ..Default::default() };
            let permissions = Permissions::compile(&intention).unwrap();
            for request in ["GET /caf%C3%A9", "GET /caf%c3%a9", "GET /caf%c3%A9/%"] {
                assert!(!permissions.decide(&parse_request(request)).allow, "{request}");
            }
            assert!(permissions.decide(&parse_request("GET /CAF%C3%A9")).allow);
        }
    }
}
