//! The check of `lictor doctor` for agents that disagree about the default intention policy.

use lictor_api::{
    contract::{ROLE_SERVER, TAG_ROLE},
    default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy},
    types::agent::Member,
};

use crate::diagnosis::{Finding, Verdict};

const MEMBER_STATUS_ALIVE: u8 = 1;

pub(super) fn finding(members: &[Member]) -> Option<Finding> {
    let policies = members
        .iter()
        .filter(|it| it.status == MEMBER_STATUS_ALIVE)
        .filter_map(|it| Some((it, DefaultPolicy::from_name(it.tags.get(DEFAULT_POLICY_KEY)?))));
    let (servers, clients): (Vec<_>, Vec<_>) =
        policies.partition(|it| it.0.tags.get(TAG_ROLE).is_some_and(|role| role == ROLE_SERVER));
    let mut stricter =
        clients.iter().filter(|client| servers.iter().any(|server| client.1.restricts(server.1)));
    let first = &stricter.next()?.0.name;
    let text = format!(
        "the servers allow calls without an intention, but {} of {} client agents deny them, such as {first}",
        1 + stricter.count(),
        clients.len()
    );
    let fix = "set the same default_intention_policy on all agents, and reload them";
    Some(Finding::new(Verdict::Warning, "intentions", text, fix))
}
