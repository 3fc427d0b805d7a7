//! Matches the SPIFFE IDs of the callers that intentions allow.
//!
//! A TCP service checks its callers in the TLS handshake. Envoy's RBAC filter would decide only when
//! the caller sends data, so a denied caller could read a server that speaks first.

use std::collections::BTreeMap;

use envoy_types::pb::envoy::r#type::matcher::v3::StringMatcher;
use lictor_api::{names::ANY, spiffe::is_service_name};
use lictor_mesh::proxy::{Policy, Rule};

use crate::matcher;

/// The intention that decides for each caller.
pub(super) struct Sources<'a> {
    /// By service name, in lower case.
    pub(super) named: BTreeMap<String, &'a Rule>,
    /// `None` leaves the other callers to the default policy.
    pub(super) others: Option<&'a Rule>,
}

impl<'a> Sources<'a> {
    /// The compiler must have replaced each `*.NAMESPACE` with the names of its services.
    pub(super) fn of(policy: &'a Policy) -> Self {
        let mut named = BTreeMap::new();
        let before_wildcard = policy.rules.iter().take_while(|rule| rule.source != ANY);
        // No certificate has any other name.
        for rule in before_wildcard.filter(|rule| is_service_name(&rule.source)) {
            named.entry(rule.source.to_ascii_lowercase()).or_insert(rule);
        }
        Self { named, others: policy.rules.iter().find(|rule| rule.source == ANY) }
    }
}

/// Matches every service of the trust domain, in any datacenter.
pub(super) fn any(trust_domain: &str) -> StringMatcher {
    with_name(trust_domain, "[^/]+")
}

pub(super) fn none() -> StringMatcher {
    matcher::exact("none")
}

/// Matches the services that may open a TCP connection.
pub(super) fn allowed(policy: &Policy, trust_domain: &str) -> StringMatcher {
    let Sources { named, others } = Sources::of(policy);
    let allows_others = others.map_or(policy.default_allow, |rule| rule.allow);
    let exceptions = named.iter().filter(|(_, rule)| rule.allow != allows_others);
    let names: Vec<&str> = exceptions.map(|(name, _)| name.as_str()).collect();
    match (allows_others, &names[..]) {
        (true, []) => any(trust_domain),
        (true, names) => with_name(trust_domain, &all_except(names)),
        (false, []) => none(),
        (false, names) => {
            let escaped: Vec<String> =
                names.iter().map(|name| regex_syntax::escape(name)).collect();
            with_name(trust_domain, &escaped.join("|"))
        }
    }
}

fn with_name(trust_domain: &str, name_pattern: &str) -> StringMatcher {
    let trust_domain = regex_syntax::escape(trust_domain);
    matcher::regex(&format!("spiffe://{trust_domain}/ns/default/dc/[^/]+/svc/(?i:{name_pattern})"))
}

/// Returns a pattern for all texts but the sorted ASCII `names`, because RE2 has no negation. The
/// length of a service name bounds the recursion.
fn all_except(names: &[&str]) -> String {
    let longer: Vec<&str> = names.iter().copied().filter(|name| !name.is_empty()).collect();
    let (mut first_characters, mut choices) = (String::new(), Vec::new());
    for same_start in longer.chunk_by(|a, b| a[..1] == b[..1]) {
        let first = regex_syntax::escape(&same_start[0][..1]);
        let rests: Vec<&str> = same_start.iter().map(|name| &name[1..]).collect();
        choices.push(format!("{first}(?:{})", all_except(&rests)));
        first_characters.push_str(&first);
    }
    choices.push(format!("[^/{first_characters}][!-~]*"));
    if longer.len() == names.len() {
        choices.push(String::new());
    }
    choices.join("|")
}

#[cfg(test)]
mod tests {
    use proptest::{
        bool::ANY as ANY_FLAG,
        prelude::{prop, prop_assert_eq, proptest},
    };

    use super::*;
    use crate::fixtures::{matches, policy};

    proptest! {
        #[test]
        fn pattern_accepts_exactly_the_allowed_callers(
            rules in prop::collection::vec(("[abB.-]{0,2}a|\\*", ANY_FLAG), 0..6),
            default_allow in ANY_FLAG,
            callers in prop::collection::vec("[abA.-]{0,3}[ab]", 16),
        ) {
            let pattern = allowed(&policy(&rules, default_allow), "td.consul");
            for caller in callers {
                let applies = |source: &str| source == "*" || source.eq_ignore_ascii_case(&caller);
                let rule = rules.iter().find(|(source, _)| applies(source));
                let id = format!("spiffe://td.consul/ns/default/dc/dc2/svc/{caller}");
                prop_assert_eq!(matches(&pattern, &id), rule.map_or(default_allow, |it| it.1), "{}", id);
            }
        }
    }

    #[test]
    fn agents_and_other_trust_domains_are_no_callers() {
        let pattern = any("td.consul");
        assert!(matches(&pattern, "spiffe://td.consul/ns/default/dc/dc1/svc/web"));
        for id in [
            "spiffe://td.consul/agent/client/dc/dc1/id/web",
            "spiffe://tdxconsul/ns/default/dc/dc1/svc/web",
            "spiffe://td.consul/ns/default/dc/dc1/svc/web/svc/db",
        ] {
            assert!(!matches(&pattern, id), "{id}");
        }
    }
}
