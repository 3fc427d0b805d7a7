//! The checks of `lictor doctor` for calls that avoid healthy instances, or that hide their
//! caller's address. These calls succeed, so live traffic shows no errors.

use std::collections::BTreeMap;

use lictor_api::{
    client::Client,
    mesh::{FAILED_OVER, INSTANCE_AVOIDED, NO_CALLER_ADDRESS},
};

use crate::diagnosis::{
    Finding, Verdict,
    envoy::{PROBLEMS_PATH, ProblemList},
    reported_line,
    traffic::{Evidence, fetch_evidence},
};

const SUBJECT: &str = "failover";
const MAX_LISTED_SERVICES: usize = 5;

/// A way in which calls bypass instances that pass their checks.
struct Detour {
    /// The result with which proxies report it.
    result: &'static str,
    subject: &'static str,
    /// What the calls did.
    effect: &'static str,
    advice: &'static str,
}

const DETOURS: [Detour; 2] = [
    Detour {
        result: FAILED_OVER,
        subject: SUBJECT,
        effect: "went to a failover target",
        advice: "check the preferred applications and the network to them; the lines \
                 'endpoint ejected' in the proxy's log have details",
    },
    Detour {
        result: INSTANCE_AVOIDED,
        subject: "balancing",
        effect: "avoided an instance",
        advice: "check that instance's application and machine; the lines \
                 'endpoint avoided' in the proxy's log list all such instances",
    },
];

pub(super) async fn fetch(client: &Client) -> Evidence<ProblemList> {
    fetch_evidence(client, PROBLEMS_PATH, &[("failover", ""), ("caller-address", "")]).await
}

pub(super) fn findings(failovers: &Evidence<ProblemList>) -> Vec<Finding> {
    let list = match failovers {
        Ok(Some(visible)) => &visible.value,
        Ok(None) => return Vec::new(),
        Err(missing) => {
            let text = format!("failovers are not checked: {missing}");
            return vec![Finding { text, ..Finding::unknown(SUBJECT, missing) }];
        }
    };
    let detours = DETOURS.iter().flat_map(|detour| detour_findings(list, detour));
    detours.chain(caller_address_finding(list)).collect()
}

/// Returns one finding for each destination, up to a limit.
fn detour_findings(list: &ProblemList, detour: &Detour) -> Vec<Finding> {
    let Detour { result, subject, effect, advice } = *detour;
    let mut by_service = BTreeMap::new();
    for proxy in &list.proxies {
        // COMPAT: an older server ignores the parameter, and lists Envoy's problems.
        for failure in proxy.failures.iter().filter(|failure| failure.result == result) {
            by_service.entry(&failure.service).or_insert_with(|| proxy.describe(failure));
        }
    }
    let warn = |text: String, mend: &str| Finding::new(Verdict::Warning, subject, text, mend);
    let mut findings = Vec::new();
    for (service, cause) in by_service.iter().take(MAX_LISTED_SERVICES) {
        let service = reported_line(service);
        let text = format!("calls to {service} {effect} in the last minute; {cause}");
        findings.push(warn(text, advice));
    }
    if let more @ 1.. = by_service.len() - findings.len() {
        let text = format!("calls to {more} more services {effect}");
        findings.push(warn(text, &format!("GET {PROBLEMS_PATH}?failover lists them")));
    }
    findings
}

fn caller_address_finding(list: &ProblemList) -> Option<Finding> {
    let mut affected = list.proxies.iter().filter_map(|proxy| {
        Some(proxy.describe(proxy.failures.iter().find(|it| it.result == NO_CALLER_ADDRESS)?))
    });
    let text = match (affected.next()?, affected.count()) {
        (first, 0) => first,
        (first, more) => format!("{first}; other affected proxies: {more}"),
    };
    let mend = "see docs/kubernetes/transparent.md#the-callers-address";
    Some(Finding::new(Verdict::Warning, "pods", text, mend))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::diagnosis::traffic::Visible;

    fn texts(result: &str, services: &[&str]) -> Vec<String> {
        let proxies = services.iter().map(|service| {
            let failure = json!({"Result": result, "Service": service, "Error": "refused"});
            json!({"Node": "n1", "ProxyID": "web-proxy", "Failures": [failure]})
        });
        let value = serde_json::from_value(json!({"Proxies": Vec::from_iter(proxies)})).unwrap();
        let found = findings(&Ok(Some(Visible { value, is_filtered: false })));
        found.into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn each_destination_has_one_finding_up_to_a_limit() {
        let expected = "calls to db went to a failover target in the last minute; the proxy \
                        web-proxy on n1: refused";
        assert_eq!(texts(FAILED_OVER, &["db", "db"]), [expected]);
        let many = texts(FAILED_OVER, &["a", "b", "c", "d", "e", "f", "g"]);
        assert_eq!(many[5..], ["calls to 2 more services went to a failover target"]);
    }

    #[test]
    fn avoided_instance_is_no_failover() {
        let expected = "calls to db avoided an instance in the last minute; the proxy web-proxy \
                        on n1: refused";
        assert_eq!(texts(INSTANCE_AVOIDED, &["db"]), [expected]);
    }

    #[test]
    fn pods_without_caller_addresses_share_one_finding() {
        let expected = "the proxy web-proxy on n1: refused; other affected proxies: 1";
        assert_eq!(texts(NO_CALLER_ADDRESS, &["db", "cache"]), [expected]);
    }

    #[test]
    fn other_problems_from_an_older_server_are_skipped() {
        assert!(texts("config_rejected", &["db"]).is_empty());
    }
}
