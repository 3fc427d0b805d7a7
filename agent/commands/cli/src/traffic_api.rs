//! Response handling that `lictor top`, `intention suggest` and `intention plan` share.

use std::collections::BTreeSet;

use anyhow::ensure;
use http::StatusCode;
use lictor_api::list::join_first;
use lictor_api::{client::Answer, types::traffic::Coverage};
use serde::de::DeserializeOwned;

/// Maximum number of silent proxies or their services in a note.
const MAX_LISTED_PROXIES: usize = 5;
const MAX_LISTED_DATACENTERS: usize = 5;

/// Decodes a successful response of a traffic endpoint.
pub fn decode_response<T: DeserializeOwned>(response: Answer) -> anyhow::Result<T> {
    ensure!(
        response.status != StatusCode::NOT_FOUND,
        "the agent or its servers do not record traffic (status 404). Upgrade the servers, the \
         agents and the sidecars."
    );
    Ok(response.success()?.json()?)
}

/// Names the proxies that do not report, or their services if there are many.
pub fn describe_silent_proxies(coverage: &Coverage) -> Option<String> {
    let silent = &coverage.silent_proxies;
    let list = match silent.len() {
        0 => return None,
        1..=MAX_LISTED_PROXIES => {
            let proxies = silent.iter().map(|it| format!("{} on {}", it.proxy_id, it.node));
            Vec::from_iter(proxies).join(", ")
        }
        _ => {
            let services = BTreeSet::from_iter(silent.iter().map(|it| it.service.as_str()));
            format!("proxies of {}", join_first(services, MAX_LISTED_PROXIES))
        }
    };
    let total = silent.len() + coverage.reporting_proxies;
    Some(format!("Proxies that do not report ({} of {total}): {list}.", silent.len()))
}

/// Lists the first datacenters, and counts the others.
pub fn list_datacenters(names: &[&str]) -> String {
    join_first(names, MAX_LISTED_DATACENTERS)
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use lictor_api::types::traffic::{SilentProxy, TrafficSummary};

    use super::*;

    fn decode(status: StatusCode, body: &'static str) -> anyhow::Result<TrafficSummary> {
        decode_response(Answer::new(String::new(), status, HeaderMap::new(), body.into()))
    }

    #[test]
    fn decodes_totals_and_recognizes_an_older_agent() {
        let summary = decode(StatusCode::OK, r#"{"Rows": [{"Source": "web", "Requests": 7}]}"#);
        assert_eq!(summary.unwrap().rows[0].total.requests, 7);
        let error = decode(StatusCode::NOT_FOUND, "Invalid URL path").unwrap_err().to_string();
        assert!(error.contains("Upgrade the servers"), "{error}");
    }

    #[test]
    fn long_list_of_datacenters_is_cut() {
        assert_eq!(list_datacenters(&["a", "b", "c", "d", "e", "f"]), "a, b, c, d, e and 1 more");
    }

    #[test]
    fn many_silent_proxies_are_grouped_by_service() {
        let describe = |count: usize| {
            let proxy = |number: usize| SilentProxy {
                service: format!("s{}", number / 2),
                node: "vm".to_owned(),
                proxy_id: format!("p{number}"),
                is_critical: false,
            };
            let silent_proxies = (0..count).map(proxy).collect();
            describe_silent_proxies(&Coverage { reporting_proxies: 1, silent_proxies })
        };
        assert_eq!(describe(0), None);
        assert_eq!(describe(1).unwrap(), "Proxies that do not report (1 of 2): p0 on vm.");
        assert!(describe(14).unwrap().ends_with("proxies of s0, s1, s2, s3, s4 and 2 more."));
    }
}
