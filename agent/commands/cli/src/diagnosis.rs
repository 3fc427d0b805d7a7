//! Code shared by `lictor explain` and `lictor doctor`: requests with a short timeout, and findings
//! with suggested fixes.
//!
//! Both commands first gather facts and then evaluate them in a pure function.
//!
//! INVARIANT: a failed request also produces a finding. Data that the token cannot read is reported
//! as `unknown`, never as `ok`.

pub mod envoy;
pub mod gateway;
pub mod links;
pub mod mtls;
pub mod owners;
pub mod probe;
pub mod proxies;
pub mod reach;
pub mod replication;
pub mod reports;
pub mod traffic;

use std::{
    borrow::Cow,
    cmp::Reverse,
    fmt,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use http::{StatusCode, header::DATE};
use lictor_api::{
    client::{Answer, Client, ClientError},
    contract::{FILTERED_HEADER, MAY_BE_FILTERED_HEADER},
    error::{UNVERIFIED_TOKEN, chain, plain},
    failure::{PathCause, UnappliedCause},
    mesh::MAX_REPORTED_TEXT_BYTES,
    names::prefix,
    types::{
        config_entry::unapplied::{self, REPORT_PATH, UnappliedEntry},
        connect::CaRootList,
    },
};
use serde::{Serialize, de::DeserializeOwned};

use super::output;

/// Timeout of each request to the agent.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
// Without a leader, `explain` and `doctor` must finish within two seconds. Port probes start only
// after the agent has responded, so the request timeout and the probe timeouts add up.
const _: () = assert!(RESPONSE_TIMEOUT.as_millis() + 2 * probe::PROBE_TIMEOUT.as_millis() < 2000);
/// Prefix of the error message for a request that timed out.
const TIMEOUT_PREFIX: &str = "no response within";
/// Error message for an address that is served by a program other than an agent.
const NOT_AN_AGENT: &str = "another program responds";
/// Maximum length of external text, such as check output, quoted in a finding.
const MAX_TEXT_BYTES: usize = 200;
/// Maximum number of config entries that a report lists as stored but not applied.
const MAX_UNAPPLIED_ENTRIES_LISTED: usize = 10;
/// A certificate without automatic renewal causes a warning when it expires within this time.
const EXPIRY_WARNING_SECONDS: i64 = 30 * 24 * 3600;

/// The severity of a finding, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No problem was found.
    Ok,
    /// The checked component works, but needs attention.
    Warning,
    /// The check could not be performed.
    Unknown,
    /// The checked component does not work.
    Broken,
}

/// The result of one diagnostic check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub subject: &'static str,
    pub verdict: Verdict,
    /// One sentence that states the observation and its cause.
    pub text: String,
    /// The command or setting that fixes the problem. May be empty.
    pub mend: String,
}

/// All findings, with the overall verdict and a summary.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DiagnosisReport {
    pub verdict: Verdict,
    pub summary: String,
    pub findings: Vec<Finding>,
}

/// A failure to fetch data from the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchError {
    /// The token lacks this permission.
    Permission(String),
    /// The agent does not recognize the token.
    UnknownToken,
    /// A secondary cannot look up the token in the primary, with this error message.
    UnverifiedToken(String),
    /// The request was rejected or failed, with this error message.
    Rejected(String),
    /// No response arrived, for this reason.
    NoResponse(String),
}

/// The result of a request to the agent.
pub type Fetched<T> = Result<T, FetchError>;

impl Verdict {
    fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Broken => "broken",
        }
    }
}

impl Finding {
    /// Creates a finding. The caller must quote service and node names in `mend` with
    /// [`shell_quote`].
    pub fn new(
        verdict: Verdict,
        subject: &'static str,
        text: impl Into<String>,
        mend: impl Into<String>,
    ) -> Self {
        // Service and node names are untrusted and may contain control characters.
        let printable = |mut text: String| {
            text.retain(|character| !character.is_control());
            text
        };
        Self { subject, verdict, text: printable(text.into()), mend: printable(mend.into()) }
    }

    pub fn ok(subject: &'static str, text: impl Into<String>) -> Self {
        Self::new(Verdict::Ok, subject, text, "")
    }

    /// Creates the finding for a check whose data could not be fetched.
    pub fn unknown(subject: &'static str, missing: &FetchError) -> Self {
        let mend = match missing {
            FetchError::Permission(_) | FetchError::UnknownToken => {
                "pass a different token with -token or CONSUL_HTTP_TOKEN"
            }
            FetchError::UnverifiedToken(_) => {
                "check primary_datacenter and retry_join_wan on this datacenter's servers, and \
                 read the server's log; see docs/operations/replication.md"
            }
            FetchError::Rejected(_) | FetchError::NoResponse(_) => "",
        };
        Self::new(Verdict::Unknown, subject, missing.to_string(), mend)
    }
}

impl DiagnosisReport {
    /// Builds a report. `summary` receives the worst verdict and the text of the first finding with
    /// that verdict.
    pub fn new(findings: Vec<Finding>, summary: impl FnOnce(Verdict, &str) -> String) -> Self {
        let worst = findings.iter().min_by_key(|finding| Reverse(finding.verdict));
        let (verdict, text) = worst.map_or((Verdict::Ok, ""), |it| (it.verdict, it.text.as_str()));
        Self { verdict, summary: summary(verdict, text), findings }
    }

    /// Prints the report in `format` (`json` or `pretty`) and returns the exit code.
    pub fn print(&self, format: &str) -> anyhow::Result<ExitCode> {
        if format == "json" {
            output::print_json(self)?;
        } else {
            output::print_text(&self.to_string());
        }
        Ok(ExitCode::from(match self.verdict {
            Verdict::Ok | Verdict::Warning => 0,
            Verdict::Broken => 1,
            Verdict::Unknown => 2,
        }))
    }
}

impl fmt::Display for DiagnosisReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { subject, verdict, text, mend } in &self.findings {
            let (text, mend) = (output::escape_cell(text), output::escape_cell(mend));
            writeln!(f, "{:<9}{subject:<14}{text}", verdict.as_str())?;
            if !mend.is_empty() {
                writeln!(f, "{:23}-> {mend}", "")?;
            }
        }
        writeln!(f, "\n{}", output::escape_cell(&self.summary))
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Permission(permission) => write!(f, "not visible without {permission}"),
            Self::UnknownToken => f.write_str("the agent does not recognize the token"),
            Self::UnverifiedToken(text) | Self::Rejected(text) | Self::NoResponse(text) => {
                f.write_str(text)
            }
        }
    }
}

/// Sends a GET request and returns the response, whatever its status. `path` must already be
/// escaped.
pub async fn send(client: &Client, path: &str, query: &[(&str, &str)]) -> Fetched<Answer> {
    send_within(RESPONSE_TIMEOUT, client, path, query).await
}

async fn send_within(
    limit: Duration,
    client: &Client,
    path: &str,
    query: &[(&str, &str)],
) -> Fetched<Answer> {
    let sent = tokio::time::timeout(limit, Box::pin(client.get(path, query))).await;
    match sent {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(ClientError::Transport { reason, .. })) => Err(FetchError::NoResponse(reason)),
        Ok(Err(error)) => Err(FetchError::Rejected(chain(&error))),
        Err(_) => Err(FetchError::NoResponse(format!("{TIMEOUT_PREFIX} {limit:?}"))),
    }
}

/// Checks that the response from `/v1/agent/ready` came from an agent.
///
/// # Errors
/// Returns the reason if nothing responded or another program did.
pub fn check_is_agent(ready: &Fetched<Answer>) -> Result<(), String> {
    let response = match ready {
        Err(FetchError::NoResponse(reason)) => return Err(reason.clone()),
        Err(_) => return Ok(()),
        Ok(response) => response,
    };
    let text = response.text();
    let is_agent = match response.status.as_u16() {
        200 => text.trim() == "ready",
        // Consul agents do not have `/v1/agent/ready`, but their 404 message identifies them.
        404 => text.starts_with("Invalid URL path"),
        // An HTTPS port responds to plain HTTP with 400.
        400 => return Err(one_line(&text)),
        300..=399 | 405 => false,
        _ => true,
    };
    if is_agent { Ok(()) } else { Err(NOT_AN_AGENT.to_owned()) }
}

/// Fetches a JSON document. If ACLs filtered out every result, returns an error that names `needs`
/// as the missing permission.
pub async fn fetch<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    query: &[(&str, &str)],
    needs: &str,
) -> Fetched<T> {
    fetch_with_timeout(RESPONSE_TIMEOUT, client, path, query, needs).await
}

/// Like [`fetch`], for a response that may have to cross the WAN.
pub async fn fetch_with_timeout<T: DeserializeOwned>(
    limit: Duration,
    client: &Client,
    path: &str,
    query: &[(&str, &str)],
    needs: &str,
) -> Fetched<T> {
    let response = send_within(limit, client, path, query).await;
    decode(response.and_then(|response| check_status(response, needs)))
}

/// Fetches a list that is only meaningful when complete. If ACLs filtered out any result, returns
/// an error that names `needs` as the missing permission.
pub async fn fetch_unfiltered<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    needs: &str,
) -> Fetched<T> {
    let response = send(client, path, &[]).await?;
    if is_filtered(&response) {
        return Err(FetchError::Permission(needs.to_owned()));
    }
    decode(check_status(response, needs))
}

pub fn decode<T: DeserializeOwned>(response: Fetched<Answer>) -> Fetched<T> {
    response?.json().map_err(|error| FetchError::Rejected(chain(&error)))
}

/// Returns an error if the response has an error status, or if it is empty because ACLs filtered
/// out every result. In the second case, the error names `needs` as the missing permission.
pub fn check_status(response: Answer, needs: &str) -> Fetched<Answer> {
    let (status, text) = (response.status, response.text());
    match status {
        StatusCode::FORBIDDEN if text.contains(UNVERIFIED_TOKEN) => {
            Err(FetchError::UnverifiedToken(one_line(&text)))
        }
        StatusCode::FORBIDDEN if text.contains("ACL not found") => Err(FetchError::UnknownToken),
        StatusCode::FORBIDDEN => Err(match text.split_once("lacks permission ") {
            Some((_, rest)) => {
                let permission = rest.split(". ").next().unwrap_or(rest);
                FetchError::Permission(one_line(permission))
            }
            None => FetchError::Rejected(one_line(&text)),
        }),
        // Autopilot responds with 429 and a valid body while a server is unhealthy.
        StatusCode::TOO_MANY_REQUESTS if text.starts_with('{') => Ok(response),
        _ if !status.is_success() => Err(FetchError::Rejected(one_line(&text))),
        _ if is_filtered(&response) && matches!(text.trim(), "[]" | "{}") => {
            Err(FetchError::Permission(needs.to_owned()))
        }
        _ => Ok(response),
    }
}

/// Returns whether ACLs filtered out results, or may have done so for an anonymous caller.
pub fn is_filtered(response: &Answer) -> bool {
    [FILTERED_HEADER, MAY_BE_FILTERED_HEADER]
        .iter()
        .any(|name| response.headers.contains_key(*name))
}

/// Returns how many seconds the responder's clock is ahead of the local clock, accurate to one
/// second. Must be called right after the response arrives.
pub fn clock_ahead(response: &Answer) -> Option<i64> {
    let date = response.headers.get(DATE)?.to_str().ok()?;
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?;
    Some(date.as_second() - now())
}

/// Returns the current time in Unix seconds.
pub fn now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// Reports the expiry of a certificate that is not renewed automatically.
pub fn expiry_finding(
    subject: &'static str,
    what: &str,
    end: i64,
    now: i64,
    mend: &str,
) -> Finding {
    let left = format_duration(end - now);
    match end - now {
        ..=0 => Finding::new(Verdict::Broken, subject, format!("{what} expired {left} ago"), mend),
        1..EXPIRY_WARNING_SECONDS => {
            Finding::new(Verdict::Warning, subject, format!("{what} expires in {left}"), mend)
        }
        _ => Finding::ok(subject, format!("{what} expires in {left}")),
    }
}

/// Reports the expiry of the mesh's active root certificate.
pub fn root_expiry(roots: &CaRootList, now: i64) -> Option<Finding> {
    let active = roots.roots.iter().find(|root| root.id == roots.active_root_id)?;
    let at = active.not_after.parse::<jiff::Timestamp>().ok()?.as_second();
    let mend = "rotate it: run lictor connect ca set-config with a new PrivateKey and RootCert, \
                in the primary datacenter if the CA is shared";
    Some(expiry_finding("authority", "the mesh's root certificate", at, now, mend))
}

/// Returns the config entries that the servers store but do not fully apply. Only entries that the
/// token may read are included.
///
/// A failed request returns an empty list. Older servers do not have the endpoint, and unresponsive
/// servers are reported by other checks.
pub async fn unapplied_entries(client: &Client) -> Vec<UnappliedEntry> {
    let report: Fetched<unapplied::Report> = fetch(client, REPORT_PATH, &[], "").await;
    report.unwrap_or_default().entries
}

/// Returns whether `entry` only repeats a problem on the path to `service`.
pub fn repeats_missing_link(entry: &UnappliedEntry, cause: PathCause, service: &str) -> bool {
    entry.cause == UnappliedCause::UnlinkedDestination
        && cause == PathCause::UnlinkedDestination
        && entry.name.eq_ignore_ascii_case(service)
}

/// Returns a warning for each config entry that is not fully applied, up to a limit.
pub fn unapplied_findings<'a>(
    entries: impl IntoIterator<Item = &'a UnappliedEntry>,
) -> Vec<Finding> {
    let warning =
        |text: String, mend: String| Finding::new(Verdict::Warning, "config entry", text, mend);
    let mut entries = entries.into_iter();
    let listed = entries.by_ref().take(MAX_UNAPPLIED_ENTRIES_LISTED).map(|entry| {
        let text = format!("{}/{}: {}", entry.kind, entry.name, entry.warning);
        if entry.is_applied_by_envoy() {
            return Finding::ok("config entry", text);
        }
        let flags =
            format!("-kind {} -name {}", shell_quote(&entry.kind), shell_quote(&entry.name));
        let mend = match entry.partial {
            true if entry.cause == UnappliedCause::UnlinkedDestination => {
                "add it to Services in a terminating-gateway entry, and run that gateway".to_owned()
            }
            true if entry.cause == UnappliedCause::AttachedRoute => format!(
                "other ports and explicit upstreams still follow it: lictor config read {flags}"
            ),
            true => format!(
                "correct or remove these settings; lictor config read {flags} shows the entry"
            ),
            false => format!("if you do not need it: lictor config delete {flags}"),
        };
        warning(text, mend)
    });
    let mut findings: Vec<Finding> = listed.collect();
    let more = entries.count();
    if more > 0 {
        let text = format!("{more} more config entries are not fully applied");
        findings.push(warning(text, format!("GET {REPORT_PATH} lists all of them")));
    }
    findings
}

/// Formats a duration in one suitable unit, for example `3 days`.
pub fn format_duration(seconds: i64) -> String {
    let seconds = seconds.unsigned_abs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Prepares text from another program for display: keeps the first line, removes Rust-specific
/// wording and truncates the result.
pub fn one_line(text: &str) -> String {
    let line = text.trim().lines().next().unwrap_or_default();
    prefix(&plain(line), MAX_TEXT_BYTES).to_owned()
}

/// Like [`one_line`], for the error in a proxy's report. It is not shortened further, because it
/// ends with its fix.
pub fn reported_line(error: &str) -> String {
    let line = error.trim().lines().next().unwrap_or_default();
    prefix(&plain(line), MAX_REPORTED_TEXT_BYTES).to_owned()
}

/// Quotes a name for a shell. Service names are untrusted, and users paste suggested fixes into
/// terminals.
pub fn shell_quote(name: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:@%+=,".contains(&byte);
    if !name.is_empty() && name.bytes().all(is_plain) {
        return name.into();
    }
    format!("'{}'", name.replace('\'', r"'\''")).into()
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    fn response(status: u16, body: &str) -> Answer {
        let status = StatusCode::from_u16(status).unwrap();
        Answer::new(String::new(), status, HeaderMap::new(), body.to_owned().into())
    }

    #[test]
    fn denied_request_reports_missing_permission() {
        let denied = "Permission denied: anonymous token lacks permission 'agent:read' on \"n.1\". \
                      The anonymous token is used implicitly.";
        for (status, body, expected) in [
            (403, denied, "not visible without 'agent:read' on \"n.1\""),
            (
                403,
                "Permission denied: token with AccessorID 'x' lacks permission 'operator:read'",
                "not visible without 'operator:read'",
            ),
            (403, "ACL not found", "the agent does not recognize the token"),
            (403, UNVERIFIED_TOKEN, UNVERIFIED_TOKEN),
            (500, "No cluster leader\nmore", "No cluster leader"),
            (429, "RPC rate limit exceeded", "RPC rate limit exceeded"),
        ] {
            assert_eq!(check_status(response(status, body), "").unwrap_err().to_string(), expected);
        }
        assert!(check_status(response(429, r#"{"Healthy":false}"#), "").is_ok());
    }

    #[test]
    fn distinguishes_agent_from_other_programs() {
        for (status, body, is_agent) in [
            (200, "ready", true),
            (503, "no known servers", true),
            (403, "Endpoint is blocked by agent configuration", true),
            (404, "Invalid URL path: not a recognized HTTP API endpoint", true),
            (404, "<!DOCTYPE HTML>", false),
            (200, "<html>", false),
            (302, "", false),
            (400, "Client sent an HTTP request to an HTTPS server.", false),
        ] {
            assert_eq!(
                check_is_agent(&Ok(response(status, body))).is_ok(),
                is_agent,
                "{status} {body}"
            );
        }
    }

    #[test]
    fn filtered_results_are_not_treated_as_empty() {
        let mut empty = response(200, "[]");
        assert!(check_status(empty.clone(), "service:read").is_ok());
        empty.headers.insert("x-consul-results-filtered-by-acls", "true".parse().unwrap());
        let missing = FetchError::Permission("service:read".to_owned());
        assert_eq!(check_status(empty, "service:read").unwrap_err(), missing);
    }

    #[test]
    fn report_lists_fixes_and_summarizes_worst_finding() {
        let findings = vec![
            Finding::ok("agent", "responds"),
            Finding::unknown("servers", &FetchError::Permission("'operator:read'".to_owned())),
            Finding::new(Verdict::Broken, "clock", "is a day behind", "timedatectl set-ntp true"),
        ];
        let report = DiagnosisReport::new(findings, |verdict, text| format!("{verdict:?}: {text}"));
        assert_eq!(
            report.to_string(),
            "ok       agent         responds\n\
             unknown  servers       not visible without 'operator:read'\n\
             \x20                      -> pass a different token with -token or CONSUL_HTTP_TOKEN\n\
             broken   clock         is a day behind\n\
             \x20                      -> timedatectl set-ntp true\n\
             \nBroken: is a day behind\n"
        );
    }

    #[test]
    fn untrusted_names_are_quoted_and_sanitized() {
        for (name, expected) in [
            ("db-1.x_y", "db-1.x_y"),
            ("", "''"),
            ("*", "'*'"),
            ("db; reboot", "'db; reboot'"),
            ("it's $(id)", r"'it'\''s $(id)'"),
        ] {
            assert_eq!(shell_quote(name), expected);
        }
        let finding = Finding::ok("destination", "db\u{1b}[2J\nbroken");
        assert_eq!(finding.text, "db[2Jbroken");
    }

    #[test]
    fn clock_offset_uses_date_header() {
        let mut response = response(200, "");
        assert_eq!(clock_ahead(&response), None);
        response.headers.insert(DATE, "Thu, 01 Jan 2015 00:00:00 GMT".parse().unwrap());
        assert!(clock_ahead(&response).unwrap() < -300_000_000);
    }
}
