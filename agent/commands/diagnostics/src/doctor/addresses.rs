//! The checks of `lictor doctor` for the addresses that agents advertise.

use super::facts::{DoctorFacts, MEMBER_STATUS_ALIVE, gossip_address};
use crate::diagnosis::{Finding, Verdict, probe::PortState};

pub(super) fn finding(facts: &DoctorFacts) -> Option<Finding> {
    ip_family_finding(facts).or_else(|| advertised_address_finding(facts))
}

/// Finds a member in another IP family, such as an IPv6 machine that advertises its Docker bridge.
/// Gossip keeps such a member alive, because its own messages arrive.
fn ip_family_finding(facts: &DoctorFacts) -> Option<Finding> {
    let own = facts.advertised()?;
    let members = facts.members.iter().flatten().filter(|it| it.status == MEMBER_STATUS_ALIVE);
    let (name, other) = members
        .filter_map(|member| Some((&member.name, gossip_address(member)?)))
        .find(|(_, address)| address.is_ipv6() != own.is_ipv6())?;
    let text = format!(
        "the agent advertises {own} and {name} advertises {other}, so IPv4 and IPv6 are mixed"
    );
    let mend = "set advertise_addr to an address in the same IP family on all agents";
    Some(Finding::new(Verdict::Warning, "address", text, mend))
}

/// Checks that the agent is reachable at its advertised address.
fn advertised_address_finding(facts: &DoctorFacts) -> Option<Finding> {
    let at = facts.advertised()?;
    let mut members = facts.members.iter().flatten().filter_map(gossip_address);
    let has_others = members.any(|member| !member.ip().is_loopback());
    let mend = "set advertise_addr to an address of this machine that other agents can reach";
    let broken = |text: String| Some(Finding::new(Verdict::Broken, "address", text, mend));
    if at.ip().is_loopback() && has_others {
        return broken(format!("the agent advertises loopback address {at} to other machines"));
    }
    match facts.ports.get(&at.to_string())? {
        PortState::Open => Some(Finding::ok("address", format!("the agent is reachable at {at}"))),
        PortState::Closed => broken(format!("the agent advertises {at}, where nothing listens")),
        PortState::Unreachable => Some(Finding::new(
            Verdict::Warning,
            "address",
            format!("the agent advertises {at}, which this machine cannot reach"),
            mend,
        )),
    }
}
