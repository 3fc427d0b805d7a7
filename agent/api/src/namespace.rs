//! Qualified service names, such as `api.prod` for the service `api` in the namespace `prod`.
//!
//! The namespace of a name is the text after its last dot. Names without a dot are in [`DEFAULT`].
//! An intention names all services of a namespace as `*.prod`.
//!
//! INVARIANT: a Kubernetes namespace has qualified names only while it holds the claim on its
//! [`wildcard`]. No other namespace can then own a name with its suffix, so the text of a name is
//! enough to match intentions.

use std::borrow::Cow;

use crate::{
    names::{ANY, fold},
    peer_name,
};

/// The namespace of all unqualified names.
pub const DEFAULT: &str = "default";
/// Namespace label that requests qualified names.
pub const QUALIFIED_NAMES_LABEL: &str = "qualified-names";
/// `PUT` of this path and a namespace gives that namespace qualified names, and `DELETE` ends them.
///
/// The namespace must own no names. With `?convert`, the servers release its names first. With
/// `?convert&force`, they do so even if deny intentions could lapse.
pub const QUALIFIED_NAMESPACES_PATH: &str = "/v1/internal/qualified-namespaces/";

/// Kubernetes' limit for the name of a namespace.
pub const MAX_NAMESPACE_BYTES: usize = 63;

/// The set of services that a source or destination of an intention matches. Narrower sets sort
/// first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern<'a> {
    /// One service.
    Service(&'a str),
    /// All services of one namespace.
    Namespace(&'a str),
    /// All services.
    Any,
}

impl<'a> Pattern<'a> {
    /// Classifies `api.prod`, `*.prod` or `*`.
    pub fn parse(text: &'a str) -> Self {
        match text.strip_prefix("*.") {
            Some(namespace) if is_namespace_name(namespace) => Self::Namespace(namespace),
            _ if text == ANY => Self::Any,
            _ => Self::Service(text),
        }
    }

    /// Returns whether the pattern includes the service `name`, ignoring case. Only a peer's own
    /// patterns include its services.
    pub fn matches(self, name: &str) -> bool {
        let (peer, short) = peer_name::split(name);
        match self {
            Self::Service(pattern) if !peer.is_empty() => {
                let (own, pattern) = peer_name::split(pattern);
                own == peer && Pattern::parse(pattern).matches(short)
            }
            _ if !peer.is_empty() => false,
            Self::Service(service) => service.eq_ignore_ascii_case(name),
            Self::Namespace(namespace) => {
                name != ANY && namespace.eq_ignore_ascii_case(namespace_of(name))
            }
            Self::Any => true,
        }
    }

    /// Returns whether the pattern can match more than one service.
    pub fn is_wildcard(self) -> bool {
        !matches!(self, Self::Service(_))
    }

    /// Returns the namespace of a pattern such as `*.prod`.
    pub fn namespace(self) -> Option<&'a str> {
        match self {
            Self::Namespace(namespace) => Some(namespace),
            Self::Service(_) | Self::Any => None,
        }
    }
}

/// Returns whether `text` is a DNS label, as Kubernetes requires of a namespace. Ignores case.
pub fn is_namespace_name(text: &str) -> bool {
    (1..=MAX_NAMESPACE_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// Splits `api.prod` into `api` and `prod`. Returns `None` for an unqualified name.
pub fn split(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once('.')
        .filter(|(short, namespace)| !short.is_empty() && is_namespace_name(namespace))
}

/// Returns the namespace of a service name.
pub fn namespace_of(name: &str) -> &str {
    split(name).map_or(DEFAULT, |(_, namespace)| namespace)
}

/// Returns the name of the service `name` in `namespace`. A name that is already in that namespace
/// is unchanged.
pub fn qualify<'a>(name: &'a str, namespace: &str) -> Cow<'a, str> {
    let is_inside = |given: &str| given.eq_ignore_ascii_case(namespace);
    if is_inside(DEFAULT) || is_inside(namespace_of(name)) {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(format!("{name}.{namespace}"))
    }
}

/// Returns the service that `name` means to a pod or a resource in the qualified namespace `own`.
/// A short name stays in that namespace. `db.default` is the unqualified name `db`.
pub fn qualify_reference<'a>(name: &'a str, own: &str) -> Cow<'a, str> {
    match name.rsplit_once('.') {
        None => Cow::Owned(format!("{name}.{own}")),
        Some((short, DEFAULT)) if !short.is_empty() => Cow::Borrowed(short),
        Some(_) => Cow::Borrowed(name),
    }
}

/// Splits a name that a qualified namespace writes as `db.shop`, unless a namespace has claimed that
/// exact name. `shop` may have unqualified names, or may be a typo.
pub fn split_unclaimed(name: &str, is_claimed: impl Fn(&str) -> bool) -> Option<(&str, &str)> {
    split(name).filter(|_| !is_claimed(&fold(name)))
}

/// Returns the pattern for all services of `namespace`, such as `*.prod`.
pub fn wildcard(namespace: &str) -> String {
    format!("{ANY}.{namespace}")
}

/// Returns the texts of all patterns that include `name`, narrowest first. `name` may itself be a
/// pattern, or belong to a peer.
pub fn patterns_matching(name: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let (peer, name) = peer_name::split(name);
    let (service, namespace) = match Pattern::parse(name) {
        Pattern::Service(_) => (Some(name), Some(namespace_of(name))),
        Pattern::Namespace(namespace) => (None, Some(namespace)),
        Pattern::Any => (None, None),
    };
    let namespace = namespace.map(|namespace| Cow::Owned(wildcard(namespace)));
    let all = service.map(Cow::Borrowed).into_iter().chain(namespace).chain([Cow::Borrowed(ANY)]);
    all.map(move |it| match peer {
        "" => it,
        peer => Cow::Owned(peer_name::join(peer, &it).into_owned()),
    })
}

/// Returns the lowercase catalog name of the service `name` in `namespace`. `owner` looks up the
/// namespace that has claimed a lowercase name.
///
/// A namespace without qualified names has only the names that it has claimed. Returns `None` if
/// `name` is not one of them.
pub fn resolve<'a>(
    name: &str,
    namespace: &str,
    owner: impl Fn(&str) -> Option<&'a str>,
) -> Option<String> {
    let (name, namespace) = (fold(name), &*fold(namespace));
    let is_owned = |name: &String| owner(name) == Some(namespace);
    if namespace == DEFAULT || is_owned(&wildcard(namespace)) {
        return Some(qualify(&name, namespace).into_owned());
    }
    // The second form comes from the chart value `connectInject.addK8SNamespaceSuffix`.
    let suffixed = [format!("{name}-{namespace}"), format!("{name}.{namespace}")];
    [name.into_owned()].into_iter().chain(suffixed).find(is_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_is_the_last_label() {
        for (name, namespace) in [
            ("api", DEFAULT),
            ("api.prod", "prod"),
            ("api.prod.evil", "evil"),
            ("api.v_1", DEFAULT),
            (".prod", DEFAULT),
            ("api.", DEFAULT),
        ] {
            assert_eq!(namespace_of(name), namespace, "{name}");
        }
    }

    #[test]
    fn qualified_name_stays_in_its_namespace() {
        assert_eq!(qualify("api", "prod"), "api.prod");
        assert_eq!(qualify("api.prod", "prod"), "api.prod");
        assert_eq!(qualify("api.prod", "evil"), "api.prod.evil");
        assert_eq!(qualify("api", DEFAULT), "api");
    }

    #[test]
    fn short_reference_never_leaves_its_namespace() {
        assert_eq!(qualify_reference("db", "staging"), "db.staging");
        assert_eq!(qualify_reference("db.prod", "staging"), "db.prod");
        assert_eq!(qualify_reference("db.default", "staging"), "db");
    }

    #[test]
    fn matching_patterns_agree_with_the_match_of_each_pattern() {
        let all = ["api", "api.prod", "xprod", "*.prod", "*.default", "*.staging", "*"];
        for name in all {
            let listed: Vec<_> = patterns_matching(name).collect();
            for text in all {
                let is_listed = listed.iter().any(|it| it == text);
                assert_eq!(Pattern::parse(text).matches(name), is_listed, "{text} {name}");
            }
            assert!(listed.is_sorted_by_key(|it| Pattern::parse(it)), "{listed:?}");
        }
        assert!(Pattern::parse("*.Prod").matches("API.PROD"));
    }

    #[test]
    fn malformed_wildcard_is_not_a_namespace_pattern() {
        for text in ["*.", "*.*", "*.a.b", "*prod", "a*.prod", "*.-a"] {
            assert_eq!(Pattern::parse(text), Pattern::Service(text));
        }
    }

    #[test]
    fn resolves_unqualified_namespaces_through_their_claims() {
        let claims = [("*.prod", "prod"), ("web", "shop"), ("db-shop", "shop"), ("x.shop", "evil")];
        let owner = |name: &str| claims.iter().find(|it| it.0 == name).map(|it| it.1);
        for (name, namespace, expected) in [
            ("Web", "Prod", Some("web.prod")),
            ("web", DEFAULT, Some("web")),
            ("web", "shop", Some("web")),
            ("db", "shop", Some("db-shop")),
            ("web", "bank", None),
            ("x", "shop", None),
        ] {
            assert_eq!(resolve(name, namespace, owner).as_deref(), expected, "{name} {namespace}");
        }
    }
}
