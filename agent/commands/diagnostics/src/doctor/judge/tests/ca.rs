//! Findings about the mesh CA.

use jiff::Timestamp;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::*;

const DAY: i64 = 86_400;
/// 2028-01-01T00:00:00Z, the end of an intermediate that is valid for 365 days.
const END: i64 = 1_830_297_600;
const SIGNING_ERROR: &str = "cannot sign";

fn certificate() -> String {
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (date_time_ymd(2027, 1, 1), date_time_ymd(2028, 1, 1));
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
}

/// Sets the time to `days_left` before the expiry of the intermediate.
fn add_intermediate(facts: &mut DoctorFacts, days_left: i64) {
    let root = json!({
        "ID": "a", "NotAfter": "2037-01-01T00:00:00Z",
        "RootCert": certificate(), "IntermediateCerts": [certificate()],
    });
    facts.roots = Ok(from_json(json!({"ActiveRootID": "a", "Roots": [root]})));
    facts.now = END - days_left * DAY;
}

fn make_secondary(facts: &mut DoctorFacts, source: &str, error: Option<&str>) {
    let problem = |message| json!({"IsError": true, "Message": message, "Fix": "fix it"});
    let report = json!({
        "Datacenter": "dc2", "PrimaryDatacenter": "dc1", "Role": "following",
        "CA": {"Source": source}, "Problems": Vec::from_iter(error.map(problem)),
    });
    facts.federation = Federation::Reports(from_json(report), Vec::new());
}

#[test]
fn healthy_secondary_shows_the_expiry_of_its_intermediate() {
    let mut facts = healthy_facts();
    add_intermediate(&mut facts, 170);
    make_secondary(&mut facts, "primary", None);
    let findings = evaluate_facts(&facts);
    assert!(findings.iter().all(|finding| finding.verdict == Verdict::Ok), "{findings:?}");
    let expected = "the intermediate CA is valid until 2028-01-01T00:00:00Z";
    assert!(findings.iter().any(|finding| finding.text == expected), "{findings:?}");
}

#[test]
fn reports_an_overdue_or_expired_intermediate_without_a_replication_report() {
    assert_fault_is_reported(Verdict::Warning, "expires in 160 days, and its renewal", |facts| {
        add_intermediate(facts, 160);
    });
    assert_fault_is_reported(Verdict::Broken, "intermediate CA expired 3 days ago", |facts| {
        add_intermediate(facts, -3);
        facts.own.as_mut().unwrap().diagnosis.authority = Some(SIGNING_ERROR.to_owned());
        facts.own.as_mut().unwrap().diagnosis.lacks_intermediate = true;
    });
}

#[test]
fn problems_of_the_replication_report_are_not_repeated() {
    assert_fault_is_reported(Verdict::Broken, "dc2 has expired", |facts| {
        add_intermediate(facts, -3);
        make_secondary(facts, "primary", Some("the intermediate of dc2 has expired"));
        facts.own.as_mut().unwrap().diagnosis.authority = Some(SIGNING_ERROR.to_owned());
        facts.own.as_mut().unwrap().diagnosis.lacks_intermediate = true;
    });
}

#[test]
fn secondary_without_a_ca_has_one_finding() {
    for (error, verdict, text) in [
        (None, Verdict::Warning, "dc2 has no intermediate CA from dc1 yet"),
        (Some("the token is rejected"), Verdict::Broken, "the token is rejected"),
    ] {
        assert_fault_is_reported(verdict, text, |facts| {
            facts.roots = Err(FetchError::NoResponse("no response within 1s".to_owned()));
            make_secondary(facts, "waiting", error);
        });
    }
}

#[test]
fn only_the_owner_of_an_expiring_root_is_told_to_rotate_it() {
    for (source, advice) in [("own", "rotate it"), ("primary", "run lictor doctor in dc1")] {
        let mut facts = healthy_facts();
        let end = Timestamp::from_second(NOW + 3 * DAY).unwrap().to_string();
        let root = json!({"ID": "a", "NotAfter": end});
        facts.roots = Ok(from_json(json!({"ActiveRootID": "a", "Roots": [root]})));
        make_secondary(&mut facts, source, None);
        let findings = evaluate_facts(&facts);
        let root = findings.iter().find(|finding| finding.subject == "authority").unwrap();
        assert!(root.verdict == Verdict::Warning && root.mend.starts_with(advice), "{root:?}");
    }
}
