//! The text forms of a peer's service, `peer:PEER/SERVICE`, and of its location, `peer:PEER`.
//!
//! INVARIANT: no certificate has such a service name, and no datacenter has such a name. Code that
//! knows nothing of peers therefore never takes a peer's service for a local one.

use std::borrow::Cow;

const PREFIX: &str = "peer:";

/// Returns `peer:PEER/SERVICE`, or `service` if `peer` is empty. `service` may be a pattern.
pub fn join<'a>(peer: &str, service: &'a str) -> Cow<'a, str> {
    match peer {
        "" => Cow::Borrowed(service),
        peer => Cow::Owned(format!("{PREFIX}{peer}/{service}")),
    }
}

/// The inverse of [`join`]. The peer of a local name is empty.
pub fn split(name: &str) -> (&str, &str) {
    let parts = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('/'));
    parts.filter(|(peer, _)| !peer.is_empty()).unwrap_or(("", name))
}

/// Returns the label that stands for a peer in place of a datacenter.
pub fn location(peer: &str) -> String {
    format!("{PREFIX}{peer}")
}

/// The inverse of [`location`]. Returns `None` for a datacenter.
pub fn of_location(location: &str) -> Option<&str> {
    location.strip_prefix(PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        namespace::{Pattern, patterns_matching},
        spiffe::is_service_name,
    };

    #[test]
    fn only_a_peers_own_patterns_match_its_service() {
        let name = join("east", "web.prod");
        assert!(split(&name) == ("east", "web.prod") && !is_service_name(&name));
        let own = ["peer:east/web.prod", "peer:east/*.prod", "peer:east/*"];
        assert_eq!(Vec::from_iter(patterns_matching(&name)), own);
        for pattern in own {
            assert!(Pattern::parse(pattern).matches(&name), "{pattern}");
            assert!(!Pattern::parse(pattern).matches("web.prod"), "{pattern}");
        }
        for pattern in ["*", "*.prod", "web.prod", "peer:west/*", "peer:east/*.dev"] {
            assert!(!Pattern::parse(pattern).matches(&name), "{pattern}");
        }
    }
}
