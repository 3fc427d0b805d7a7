//! The check of `lictor doctor` for Envoy proxies with a rejected or unsupported configuration.

use crate::diagnosis::{
    Finding, Verdict,
    envoy::{ENVOY, PROBLEMS_PATH, ProblemList, ProxyProblems, problem_advice, unchecked_finding},
    traffic::Evidence,
};

const MAX_LISTED_PROXIES: usize = 5;

/// Returns one finding for each proxy, up to a limit.
pub(super) fn findings(problems: &Evidence<ProblemList>) -> Vec<Finding> {
    let list = match problems {
        Ok(Some(visible)) => &visible.value,
        // Servers without the endpoint do not configure Envoy.
        Ok(None) => return Vec::new(),
        Err(missing) => return vec![unchecked_finding(missing)],
    };
    let listed = list.proxies.iter().take(MAX_LISTED_PROXIES);
    let mut findings = Vec::from_iter(listed.filter_map(proxy_finding));
    let more = list.proxies.len().saturating_sub(MAX_LISTED_PROXIES);
    if more > 0 {
        let bound = if list.is_truncated { "at least " } else { "" };
        let text = format!("{bound}{more} more Envoy proxies have configuration problems");
        let mend = format!("GET {PROBLEMS_PATH} lists them");
        let mut all = list.proxies.iter().filter_map(proxy_finding);
        let is_broken = all.any(|finding| finding.verdict == Verdict::Broken);
        let verdict = if is_broken { Verdict::Broken } else { Verdict::Warning };
        findings.push(Finding::new(verdict, ENVOY, text, mend));
    }
    findings
}

fn proxy_finding(proxy: &ProxyProblems) -> Option<Finding> {
    let (first, others) = proxy.failures.split_first()?;
    let (mut text, mut mend) = (proxy.describe(first), problem_advice(first).to_owned());
    if !others.is_empty() {
        text = format!("{text}; other problems of this proxy: {}", others.len());
        mend = format!("{mend}; GET {PROBLEMS_PATH} lists all problems");
    }
    // A report lists the ignored settings last.
    Some(Finding::new(proxy.verdict(first, Verdict::Broken), ENVOY, text, mend))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::diagnosis::{FetchError, traffic::Visible};

    fn proxy(seconds_since_report: i64, errors: &[&str]) -> Value {
        let failures = errors.iter().map(|it| json!({"Result": "config_rejected", "Error": it}));
        json!({"Node": "n1", "ProxyID": "db-proxy", "SecondsSinceReport": seconds_since_report,
            "Failures": Vec::from_iter(failures)})
    }

    fn texts(proxies: &[Value], is_truncated: bool) -> Vec<String> {
        let list = json!({"Proxies": proxies, "IsTruncated": is_truncated});
        let value: ProblemList = serde_json::from_value(list).unwrap();
        let found = findings(&Ok(Some(Visible { value, is_filtered: false })));
        for Finding { verdict, text, mend, .. } in &found {
            assert_eq!(*verdict == Verdict::Broken, !text.contains("last reported"), "{text}");
            assert!(!mend.is_empty());
        }
        found.into_iter().map(|it| it.text).collect()
    }

    #[test]
    fn each_proxy_has_one_finding_with_its_first_reason() {
        assert_eq!(
            texts(&[proxy(3, &["cannot bind", "bad route"]), proxy(300, &["bad route"])], false),
            [
                "the proxy db-proxy on n1: cannot bind; other problems of this proxy: 1",
                "the proxy db-proxy on n1, last reported 5 min ago: bad route",
            ]
        );
    }

    #[test]
    fn ignored_settings_are_only_warnings() {
        let proxy = json!({"Failures": [{"Result": "config_ignored", "Error": "b3"}]});
        let value = serde_json::from_value(json!({"Proxies": vec![proxy; 7]})).unwrap();
        let found = findings(&Ok(Some(Visible { value, is_filtered: false })));
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.verdict)), [Verdict::Warning; 6]);
    }

    #[test]
    fn proxies_above_the_limit_are_counted() {
        let proxies = vec![proxy(0, &["cannot bind"]); 7];
        let more = "2 more Envoy proxies have configuration problems";
        assert_eq!(texts(&proxies, false)[5..], [more]);
        assert_eq!(texts(&proxies, true)[5], format!("at least {more}"));
    }

    #[test]
    fn reason_is_one_line_without_control_characters() {
        let found = texts(&[proxy(0, &["bad\u{1b}[2J\nroute\r\n"])], false);
        assert_eq!(found, ["the proxy db-proxy on n1: bad[2J route"]);
    }

    #[test]
    fn older_server_is_skipped_and_failed_request_is_unknown() {
        assert!(findings(&Ok(None)).is_empty());
        let failed = findings(&Err(FetchError::NoResponse("timeout".to_owned())));
        assert_eq!(failed[0].verdict, Verdict::Unknown);
    }
}
