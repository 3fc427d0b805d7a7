//! The check of `lictor doctor` for agents that disagree about the default intention policy.

use lictor_api::{
    default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy},
    types::agent::Member,
};

use super::facts::MEMBER_STATUS_ALIVE;
use crate::{
    diagnosis::{Finding, Verdict},
    members::is_server,
};

const SAME_POLICY: &str = "set the same default_intention_policy on all agents, and reload them";

pub(super) fn findings(members: &[Member]) -> Vec<Finding> {
    let alive = members.iter().filter(|it| it.status == MEMBER_STATUS_ALIVE);
    let policy_of = |it: &Member| Some(DefaultPolicy::from_name(it.tags.get(DEFAULT_POLICY_KEY)?));
    let (servers, clients): (Vec<&Member>, Vec<_>) = alive.partition(|it| is_server(&it.tags));
    let servers = Vec::from_iter(servers.into_iter().map(policy_of));
    let describe = |differs: fn(DefaultPolicy, Option<DefaultPolicy>) -> bool| {
        let mut found = clients.iter().filter(|client| {
            policy_of(client).is_some_and(|own| servers.iter().any(|server| differs(own, *server)))
        });
        let first = &found.next()?.name;
        Some((format!("{} of {} client agents", 1 + found.count(), clients.len()), first))
    };
    let stricter = describe(|own, server| server.is_some_and(|it| own.restricts(it)));
    let stricter = stricter.map(|(count, first)| {
        let text = format!(
            "the servers allow calls without an intention, but {count} deny them, such as {first}"
        );
        (text, SAME_POLICY)
    });
    let implied = describe(|own, server| {
        (own, server) == (DefaultPolicy::ImpliedDeny, Some(DefaultPolicy::Allow))
    });
    let implied = implied.map(|(count, first)| {
        let text = format!(
            "the servers allow calls without an intention, but {count} have only \
             acl.default_policy = \"deny\", such as {first}; that denies such calls only \
             after a migration of Consul's data"
        );
        (text, SAME_POLICY)
    });
    let ignored = describe(|own, server| own == DefaultPolicy::Deny && server.is_none());
    let ignored = ignored.map(|(count, first)| {
        let text = format!("an older server ignores the default deny of {count}, such as {first}");
        (text, "upgrade the servers")
    });
    let all = [stricter, implied, ignored].into_iter().flatten();
    all.map(|(text, fix)| Finding::new(Verdict::Warning, "intentions", text, fix)).collect()
}

#[cfg(test)]
mod tests {
    use lictor_api::contract::{ROLE_SERVER, TAG_ROLE};

    use super::*;

    #[test]
    fn each_deny_that_differs_from_a_server_is_reported() {
        let member = |role: &str, policy: Option<&str>| {
            let tags =
                policy.map(|it| (DEFAULT_POLICY_KEY, it)).into_iter().chain([(TAG_ROLE, role)]);
            let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            Member { status: MEMBER_STATUS_ALIVE, tags, ..Member::default() }
        };
        for (server, client, expected) in [
            (Some("allow"), "deny", Some("client agents deny them")),
            (Some("acl-allow"), "acl-deny", Some("client agents deny them")),
            (Some("allow"), "acl-deny", Some("have only acl.default_policy")),
            (None, "deny", Some("an older server ignores")),
            (Some("deny"), "allow", None),
            (Some("acl-deny"), "acl-deny", None),
            (Some("allow"), "acl-allow", None),
        ] {
            let found = findings(&[member(ROLE_SERVER, server), member("node", Some(client))]);
            assert_eq!(found.len(), usize::from(expected.is_some()), "{server:?} {client}");
            assert!(found.iter().zip(expected).all(|(it, text)| it.text.contains(text)));
        }
    }
}
