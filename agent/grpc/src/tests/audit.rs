//! The audit records of gRPC calls.

use serde_json::{Value, json};

use super::*;

#[tokio::test]
async fn certificates_and_denials_are_recorded() {
    for (default_allow, expected) in [
        (true, json!(["certificate", "sign", "ok", "web"])),
        (false, json!(["request", "/lictor.mesh.v1.Mesh/Sign", "denied", null])),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut agent = TestAgent::start_with(|config| {
            (config.acl.enabled, config.acl.default_allow, config.audit.enabled) =
                (true, default_allow, true);
            config.audit.sinks[0].path = Some(file.path().into());
            config.audit.sinks[0].rotation.every = Duration::MAX;
        })
        .await;
        let csr =
            CertificateParams::default().serialize_request(&KeyPair::generate().unwrap()).unwrap();
        let request =
            SignRequest { service: "web".into(), csr_der: csr.der().to_vec(), ..<_>::default() };
        assert_eq!(agent.client.sign(request).await.is_ok(), default_allow);
        agent.stop().await;
        let text = std::fs::read_to_string(&file).unwrap();
        let mut records = text.lines().map(|it| serde_json::from_str::<Value>(it).unwrap());
        let it = records.find(|it| it["source"]["address"] == "127.0.0.1").expect(&text);
        assert_eq!(
            json!([it["event"], it["operation"], it["result"], it["objects"][0]["name"]]),
            expected
        );
    }
}
