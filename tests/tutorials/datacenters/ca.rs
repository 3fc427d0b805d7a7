//! A secondary signs with an intermediate of the primary's CA.

use harness::Vault;
use lictor_api::types::replication::{CaSource, FOLLOW_CA_COMMAND};
use serde_json::{Value, json};

use super::{
    acl::{REPLICATION_RULES, TestToken, primary_with_acls, with_acls},
    member::{Member, assert_response},
    workload::start_crossing_pairs,
};
use crate::{
    text,
    vault_ca::{create_root, create_token, documented_policy, vault_settings},
};

const ROOTS_PATH: &str = "/v1/connect/ca/roots";
const SET_CONFIG: &str = "PUT /v1/connect/ca/configuration";

/// Returns the trust domain and the ID of the active root.
fn trust(member: &Member) -> [Value; 2] {
    let list = member.get(ROOTS_PATH);
    ["TrustDomain", "ActiveRootID"].map(|field| list[field].clone())
}

fn assert_calls_cross(primary: &Member, secondary: &Member) {
    let (_apis, [in_primary, in_secondary]) = start_crossing_pairs(primary, secondary);
    in_primary.wait_for_response(0, &secondary.datacenter);
    in_secondary.wait_for_response(0, &primary.datacenter);
}

#[test]
fn intermediate_is_renewed_and_doctor_warns_before_it_expires() {
    // The renewal is overdue for the last ten seconds, which leaves `doctor` time on a busy host.
    let config = json!({"connect": {"ca_config": {"intermediate_cert_ttl": "20s"}}});
    let mut primary = Member::primary(&config);
    let secondary = primary.secondary("dc2", &json!({}));
    let first = secondary.wait_for_intermediate().intermediate_not_after;
    secondary.wait_for_report("a renewed intermediate", |report| {
        report.ca.as_ref().is_some_and(|ca| ca.intermediate_not_after > first)
    });
    assert_eq!(trust(&secondary), trust(&primary));
    assert_calls_cross(&primary, &secondary);

    primary.kill();
    // After the expiry, the message says "expired".
    secondary.wait_for_failure("expires at");
    let warns = |finding: &Value| {
        let text = finding["Text"].as_str().unwrap();
        finding["Verdict"] != "ok" && text.contains("intermediate") && text.contains("expires")
    };
    let findings = secondary.findings();
    assert!(findings.iter().any(warns), "{findings:#?}");
}

#[test]
fn only_the_replication_token_gets_an_intermediate() {
    let primary = primary_with_acls();
    let weak = TestToken::global(&primary, "weak", "operator = \"write\"\nmesh = \"write\"");
    let replication = TestToken::global(&primary, "replication", REPLICATION_RULES);
    let config = with_acls(&json!({"enable_token_replication": true}));
    let secondary = primary.federate("dc2", "dc1", &config);
    let wait_for_rejection = |reason: &str| {
        let report = secondary.wait_for_report(reason, |report| {
            let mut messages = report.problems.iter().map(|problem| &problem.message);
            messages.any(|message| message.contains("has no CA yet") && message.contains(reason))
        });
        assert_eq!(report.ca.unwrap().source, CaSource::Waiting);
    };
    wait_for_rejection("acl.tokens.replication is not set");
    secondary.must_run(&format!("acl set-agent-token replication {}", weak.secret));
    wait_for_rejection("acl:write");

    secondary.must_run(&format!("acl set-agent-token replication {}", replication.secret));
    secondary.wait_for_intermediate();
    assert_eq!(trust(&secondary), trust(&primary));
    secondary.get("/v1/agent/connect/ca/leaf/web");
}

#[test]
fn existing_secondary_keeps_its_ca_until_it_follows_the_primary() {
    let primary = Member::primary(&json!({}));
    let mut secondary = primary.federate("dc2", "dc2", &json!({}));
    let own = trust(&secondary);
    secondary.restart_with(&json!({"primary_datacenter": "dc1"}));
    assert!(secondary.wait_for_warning("has its own CA").fix.contains(FOLLOW_CA_COMMAND));

    let (_apis, [in_dc1, in_dc2]) = start_crossing_pairs(&primary, &secondary);
    primary.wait_for_logged_warning(&["dc2", "another trust domain"]);
    secondary.wait_for_logged_warning(&["dc1", "another trust domain"]);
    assert_eq!([in_dc1.call(0), in_dc2.call(0)], ["", ""]);
    let output = primary.run("explain web api");
    assert!(!output.status.success() && text(&output).contains("dc2"), "{}", text(&output));

    assert!(!secondary.run("operator replication follow-ca").status.success());
    assert_eq!(trust(&secondary), own);

    secondary.must_run("operator replication follow-ca -yes");
    assert_eq!(trust(&secondary), trust(&primary));
    in_dc1.wait_for_response(0, "dc2");
    in_dc2.wait_for_response(0, "dc1");
}

#[test]
fn secondary_rejects_root_changes_and_accepts_a_leaf_lifetime() {
    let primary = Member::primary(&json!({}));
    let secondary = primary.secondary("dc2", &json!({}));
    let shared = trust(&primary);
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let vault = json!({"Address": primary.agent.url(""), "Token": "unused", "RootPKIPath": "pki"});
    let remove_root = format!("DELETE {ROOTS_PATH}/{}", shared[1].as_str().unwrap());
    for (request, body) in [
        (SET_CONFIG, json!({"Provider": "consul", "Config": {"PrivateKey": key}})),
        (SET_CONFIG, json!({"Provider": "vault", "Config": vault})),
        (remove_root.as_str(), Value::Null),
    ] {
        assert_response(&secondary.send(request, &body), 400, &["primary datacenter", "dc1"]);
    }

    secondary.must(SET_CONFIG, &json!({"Provider": "consul", "Config": {"LeafCertTTL": "2h"}}));
    let leaf = secondary.get("/v1/agent/connect/ca/leaf/web");
    let expiry: jiff::Timestamp = leaf["ValidBefore"].as_str().unwrap().parse().unwrap();
    let seconds_left = expiry.as_second() - jiff::Timestamp::now().as_second();
    assert!((7000..=7200).contains(&seconds_left), "the leaf expires at {expiry}");
    assert_eq!(trust(&secondary), shared);
    assert_eq!(trust(&primary), shared);
}

#[test]
#[ignore = "needs micromamba"]
fn vault_of_the_primary_signs_the_intermediate() {
    let (vault, primary) = (Vault::start(), Member::primary(&json!({})));
    create_root(&vault, "connect-root", &[]);
    let token = create_token(&vault, documented_policy(), "1h");
    primary.must(SET_CONFIG, &vault_settings(&vault, &token, "connect-root"));
    let secondary = primary.secondary("dc2", &json!({}));
    assert_eq!(trust(&secondary), trust(&primary));

    let intermediate = |member: &Member| {
        let list = member.get(ROOTS_PATH);
        let active = list["Roots"].as_array().unwrap().iter().find(|root| root["Active"] == true);
        active.unwrap()["IntermediateCerts"][0].as_str().unwrap().trim().to_owned()
    };
    let read = |path: &str| -> Value {
        serde_json::from_str(&vault.request("GET", &format!("connect-root/{path}"), "")).unwrap()
    };
    let (expected, serials) = (intermediate(&secondary), read("certs?list=true"));
    assert_ne!(expected, intermediate(&primary));
    let is_issued = serials["data"]["keys"].as_array().unwrap().iter().any(|serial| {
        let issued = read(&format!("cert/{}", serial.as_str().unwrap()));
        issued["data"]["certificate"].as_str().unwrap().trim() == expected
    });
    assert!(is_issued, "Vault's root has not issued {expected}");
    assert_calls_cross(&primary, &secondary);
}
