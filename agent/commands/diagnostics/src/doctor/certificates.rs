//! The check of `lictor doctor` for the agent's own certificates.

use lictor_api::error::{NO_AGENT_CERTIFICATE, REJOIN_ADVICE, UNKNOWN_AGENT_TOKEN};

use super::facts::Diagnosis;
use crate::diagnosis::{FetchError, Fetched, Finding, Verdict, expiry_finding};

const SUBJECT: &str = "certificate";

pub(super) fn findings(agent: &Diagnosis, now: i64) -> Vec<Finding> {
    let files = agent.certificates.iter().map(|(file, end)| {
        let mend =
            "renew the file, for example with lictor tls cert create, then run lictor reload";
        expiry_finding(SUBJECT, &format!("the certificate in {file}"), *end, now, mend)
    });
    let issued = agent.overdue_certificate.map(|end| {
        let mend = "its renewal fails; the agent's log has the cause";
        expiry_finding(SUBJECT, "the agent's certificate from the mesh CA", end, now, mend)
    });
    let external = agent.overdue_external_certificates.iter().map(|(name, end)| {
        expiry_finding(SUBJECT, name, *end, now, "get a new one from that system, and replace it")
    });
    files.chain(issued).chain(external).collect()
}

/// Reports a client agent whose `auto_encrypt` requests fail. It reads the readiness, because an
/// agent without a certificate cannot verify the token that other requests need.
pub(super) fn request_finding(ready: &Fetched<()>) -> Option<Finding> {
    let Err(FetchError::Rejected(reason)) = ready else { return None };
    let reason = reason.strip_prefix(NO_AGENT_CERTIFICATE)?.trim_start_matches(": ");
    Some(match reason.strip_prefix(UNKNOWN_AGENT_TOKEN) {
        Some(_) => Finding::new(Verdict::Broken, SUBJECT, UNKNOWN_AGENT_TOKEN, REJOIN_ADVICE),
        None => {
            let text = format!("the agent has no certificate: {reason}");
            Finding::new(Verdict::Broken, SUBJECT, text, "run lictor doctor on a server")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiring_file_and_overdue_renewal_are_warnings() {
        let agent = serde_json::json!({
            "Certificates": {"fresh": 9_000_000, "old": 9}, "OverdueCertificate": 9,
        });
        let found = findings(&serde_json::from_value(agent).unwrap(), 0);
        let verdicts = Vec::from_iter(found.iter().map(|it| it.verdict));
        assert_eq!(verdicts, [Verdict::Ok, Verdict::Warning, Verdict::Warning]);
    }
}
