//! Reads and describes the configuration problems of Envoy proxies.

use lictor_api::{
    client::Client,
    mesh::{CONFIG_IGNORED, CONFIG_REJECTED},
};
use serde::Deserialize;

use super::{
    FetchError, Finding, Verdict, format_duration, reported_line,
    reports::ConnectionFailure,
    traffic::{Evidence, fetch_evidence},
};

/// The subject of all findings about Envoy's configuration.
pub const ENVOY: &str = "envoy";
pub const PROBLEMS_PATH: &str = "/v1/internal/ui/sidecar-problems";

/// The servers renew the report of a connected Envoy with a problem every 15 seconds.
const MAX_CONNECTED_REPORT_AGE_SECONDS: i64 = 60;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProblemList {
    pub proxies: Vec<ProxyProblems>,
    pub is_truncated: bool,
}

/// The parts of one proxy's configuration that are rejected or unsupported.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyProblems {
    pub node: String,
    #[serde(rename = "ProxyID")]
    pub proxy_id: String,
    seconds_since_report: i64,
    pub failures: Vec<ConnectionFailure>,
}

impl ProxyProblems {
    pub fn is_connected(&self) -> bool {
        self.seconds_since_report <= MAX_CONNECTED_REPORT_AGE_SECONDS
    }

    /// Returns `worst`, unless the problem stops no traffic or belongs to an Envoy that has gone.
    pub fn verdict(&self, problem: &ConnectionFailure, worst: Verdict) -> Verdict {
        let stops_traffic = self.is_connected() && problem.result != CONFIG_IGNORED;
        if stops_traffic { worst } else { Verdict::Warning }
    }

    pub fn describe(&self, problem: &ConnectionFailure) -> String {
        // Envoy's reason can continue after a line break.
        let error = reported_line(&problem.error.replace('\n', " "));
        let (id, node) = (&self.proxy_id, &self.node);
        if self.is_connected() {
            return format!("the proxy {id} on {node}: {error}");
        }
        let age = format_duration(self.seconds_since_report);
        format!("the proxy {id} on {node}, last reported {age} ago: {error}")
    }
}

/// Returns the problems of one service's proxies, or of all proxies if `service` is empty. The
/// cluster must have a leader.
pub async fn fetch_problems(client: &Client, service: &str) -> Evidence<ProblemList> {
    fetch_evidence(client, PROBLEMS_PATH, &[("service", service)]).await
}

/// Returns whether a security rule causes the problem. Its text then includes the rule's fix.
pub fn cites_security_rule(problem: &ConnectionFailure) -> bool {
    problem.error.contains("(security rule ")
}

pub fn problem_advice(problem: &ConnectionFailure) -> &'static str {
    if cites_security_rule(problem) {
        "apply the rule's fix, or one of the exceptions in docs/operations/teams.md"
    } else if problem.result == CONFIG_REJECTED {
        "correct the cause in the proxy's registration, in the config entries or on its machine; \
         see Envoy's log and docs/vms/envoy.md"
    } else {
        "change that setting, or run lictor connect proxy instead of Envoy; see docs/vms/envoy.md"
    }
}

pub fn unchecked_finding(missing: &FetchError) -> Finding {
    let text = format!("the configuration of Envoy proxies is not checked: {missing}");
    let mend = Finding::unknown(ENVOY, missing).mend;
    let mend = if mend.is_empty() { "try again when the leader responds" } else { &mend };
    Finding::new(Verdict::Unknown, ENVOY, text, mend)
}
