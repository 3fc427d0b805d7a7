//! The findings of the security report about servers and policies.

use lictor_api::types::security::SecurityReport;
use lictor_core::{feature_level::SEALING_LEVEL, state::Topic};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::time::timeout;

use super::super::{
    TestAgent, TestResponse, forward::DEADLINE, service_route::send_at_feature_level,
};

fn decode(response: &TestResponse) -> SecurityReport {
    assert_eq!(response.status, 200, "{}", response.text());
    serde_json::from_value(response.json()).unwrap()
}

#[tokio::test]
async fn lists_ingress_hosts_that_match_a_name_of_the_server() {
    let agent = TestAgent::start_with(|config| {
        config.tls.auto_names = vec!["a.test".to_owned(), "b.corp.test".to_owned()];
    })
    .await;
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    let gateways = [("edge", true), ("plain", false)].map(|(name, has_tls)| {
        // `localhost` is withheld without a finding.
        let hosts = ["a.test", "*.corp.test", "shop.test", "localhost"];
        let services = json!([{"Name": "web", "Hosts": hosts}]);
        json!({"Kind": "ingress-gateway", "Name": name, "TLS": {"Enabled": has_tls},
            "Listeners": [{"Port": 8443, "Protocol": "http", "Services": services}]})
    });
    for entry in [defaults].into_iter().chain(gateways) {
        let response = agent.send("PUT /v1/config", entry.to_string()).await;
        assert_eq!(response.status, 200, "{}", response.text());
    }
    let mut found = decode(&agent.get("/v1/internal/security?all&own").await).violations;
    found.retain(|it| it.rule == "server-names");
    assert_eq!(found.len(), 2, "{found:?}");
    for (violation, host) in found.iter().zip(["*.corp.test", "a.test"]) {
        assert!(violation.service == "edge" && violation.problem.contains(host), "{violation}");
        assert!(violation.problem.contains("agent-one"), "{violation}");
    }
    assert!(decode(&agent.get("/v1/internal/security").await).violations.is_empty());
    agent.stop().await;
}

#[tokio::test]
async fn server_has_not_finished_sealing_until_all_servers_are_upgraded() {
    let key_file = NamedTempFile::new().unwrap();
    std::fs::write(&key_file, "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=\n").unwrap();
    let agent = TestAgent::start_with(|config| {
        config.connect.ca_encryption_key_file = Some(key_file.path().into());
    })
    .await;
    let running = agent.running.agent();
    let is_sealed = running.store.wait_for(|state, topics| {
        topics.add(Topic::Roots);
        topics.add(Topic::Replication);
        let is_plain = running.authority()?.signing_key_needs_encryption(state.ca.as_ref()?);
        (!is_plain && state.cluster.feature_level >= SEALING_LEVEL).then_some(())
    });
    timeout(DEADLINE, is_sealed).await.unwrap();
    assert!(decode(&agent.get("/v1/internal/security").await).server_problems.is_empty());

    let request = send_at_feature_level(&agent, SEALING_LEVEL - 1, "GET /v1/internal/security");
    let report = decode(&timeout(DEADLINE, request).await.unwrap());
    let key = &report.encryption_keys["agent-one"][0];
    let text = format!("the server agent-one has not finished sealing its data with the key {key}");
    let problem = report.server_problems.iter().find(|it| it.problem == text);
    assert_eq!(problem.map(|it| it.fix.as_str()), Some("upgrade all servers"), "{report:?}");
    agent.stop().await;
}

#[tokio::test]
async fn names_a_stored_policy_that_loses_a_deny() {
    use lictor_core::fsm::{AclCommand, Command};
    let mesh = super::fixture::SharedMesh::start().await;
    let rules = r#"key_prefix "" { policy = "read" } keys_prefix "secret/" { policy = "deny" }"#;
    let policy = json!({"ID": "p", "Name": "misspelt", "Rules": rules});
    let command =
        AclCommand::SetPolicy { policy: serde_json::from_value(policy).unwrap(), replaces: false };
    mesh.agent.running.agent().server().unwrap().propose(Command::Acl(command)).await.unwrap();
    let read = super::request("GET /v1/internal/security");
    let problems = decode(&mesh.send(super::ROOT_TOKEN, &read).await).server_problems;
    let found = problems.iter().find(|found| found.problem.contains("\"misspelt\" loses"));
    assert!(found.is_some_and(|found| found.weakens_security), "{problems:?}");
    mesh.agent.stop().await;
}
