//! The security rules for reads of secrets.

use bytes::Bytes;
use lictor_cluster::message::PLAINTEXT_HEADER;
use lictor_http::{Peer, Request};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::{
    super::{acl::ROOT_TOKEN, api},
    fixture::{SharedMesh, entry},
    request,
};

async fn start_with_certificate(allows_plaintext: bool) -> SharedMesh {
    let mesh =
        SharedMesh::start_with(|config| config.security.allows_plaintext = allows_plaintext).await;
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["shop.test".to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    let fields = json!({"Certificate": certificate, "PrivateKey": key.serialize_pem()});
    mesh.expect(ROOT_TOKEN, &entry("inline-certificate", "shop", fields), None).await;
    mesh
}

#[tokio::test]
async fn inline_keys_and_gossip_keys_need_write_access() {
    let mesh = start_with_certificate(false).await;
    let reader =
        mesh.agent.create_token_with_rules("reader", "mesh = \"read\"\nkeyring = \"read\"").await;
    let read = |rest: &str| request(&format!("GET /v1/config/inline-certificate{rest}"));
    for rest in ["", "/shop"] {
        assert!(mesh.send(ROOT_TOKEN, &read(rest)).await.text().contains("PRIVATE KEY"));
        let response = mesh.send(&reader, &read(rest)).await;
        assert!(response.status == 200 && !response.text().contains("PRIVATE KEY"));
    }
    let filtered = mesh.send(&reader, &read("?filter=PrivateKey%20matches%20%22BEGIN%22")).await;
    assert_eq!(filtered.json(), json!([]));
    let copy = mesh.send(&reader, &read("/shop")).await.json();
    let written = mesh.send(ROOT_TOKEN, &entry("inline-certificate", "shop", copy)).await;
    assert!(written.text().contains("set it to the key"), "{}", written.text());
    let keyring = mesh.send(&reader, &request("GET /v1/operator/keyring?local-only")).await;
    assert!(keyring.text().contains("gossip-keys"), "{}", keyring.text());
    mesh.agent.stop().await;
}

#[tokio::test]
async fn private_keys_need_tls_loopback_or_the_exception() {
    for allows_plaintext in [false, true] {
        let mesh = start_with_certificate(allows_plaintext).await;
        for path in ["/v1/agent/connect/ca/leaf/blog", "/v1/config/inline-certificate/shop"] {
            for (source, is_tls, is_plaintext) in [
                ("192.0.2.1:1", false, true),
                ("192.0.2.1:1", true, false),
                ("[::ffff:127.0.0.1]:1", false, false),
            ] {
                let head = ::http::Request::get(path).header("x-consul-token", ROOT_TOKEN);
                let (mut head, ()) = head.body(()).unwrap().into_parts();
                let peer = Peer::Tcp(source.parse().unwrap());
                peer.mark_if_plaintext(is_tls, &mut head.headers);
                let request = Request::new(head, Bytes::new(), peer).unwrap();
                let is_marked = request.forwarded_headers().any(|it| it.0 == PLAINTEXT_HEADER);
                assert_eq!(is_marked, is_plaintext);
                let response = api(&mesh.agent.running).handle(request).await;
                let has_key = String::from_utf8_lossy(&response.body).contains("PRIVATE KEY");
                assert_eq!(has_key, allows_plaintext || !is_plaintext, "{path} {source}");
            }
        }
        mesh.agent.stop().await;
    }
}
