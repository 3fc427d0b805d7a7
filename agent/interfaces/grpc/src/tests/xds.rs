//! Authorization and isolation of xDS streams. tests/tutorials/envoy has the tests with Envoy.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use lictor_api::{mesh::ACL_TOKEN, traffic::SmallBufferCodec};
use lictor_node::tickets::Ticket;
use lictor_xds::Kind;
use tokio::sync::mpsc;
use tonic::{Request, Status, client::Grpc as Client};

use super::{rights::start_agent_with_acls, *};
use crate::xds::DELTA_PATH;

/// The fields of `DeltaDiscoveryRequest` that these tests send.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Subscription {
    #[prost(message, optional, tag = "1")]
    node: Option<Named>,
    #[prost(string, tag = "2")]
    type_url: String,
    #[prost(string, repeated, tag = "3")]
    names: Vec<String>,
    #[prost(string, tag = "6")]
    nonce: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Named {
    #[prost(string, tag = "1")]
    id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct XdsResponse {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    resources: Vec<Bytes>,
    #[prost(string, tag = "5")]
    nonce: String,
}

impl Subscription {
    pub(super) fn new(proxy_id: &str, kind: Kind, names: &[&str]) -> Self {
        Self {
            node: Some(Named { id: proxy_id.to_owned() }),
            type_url: kind.type_url().to_owned(),
            names: names.iter().map(|&name| name.to_owned()).collect(),
            nonce: String::new(),
        }
    }
}

struct XdsStream {
    requests: mpsc::UnboundedSender<Subscription>,
    responses: Streaming<XdsResponse>,
    type_url: String,
}

impl XdsStream {
    async fn open(agent: &TestAgent, token: &str, first: Subscription) -> Result<Self, Status> {
        let (requests, mut receiver) = mpsc::unbounded_channel();
        let type_url = first.type_url.clone();
        let rest = stream::poll_fn(move |cx| receiver.poll_recv(cx));
        let mut request = Request::new(stream::iter([first]).chain(rest));
        request.metadata_mut().insert(ACL_TOKEN, token.parse().unwrap());
        let mut client = Client::new(agent.channel.clone());
        client.ready().await.unwrap();
        let codec = SmallBufferCodec::default();
        let response = client.streaming(request, DELTA_PATH.parse().unwrap(), codec).await?;
        Ok(Self { requests, responses: response.into_inner(), type_url })
    }

    /// Acknowledges the next response, and returns its resources as text.
    async fn next(&mut self) -> Result<Vec<String>, Status> {
        let response = timeout(Duration::from_secs(10), self.responses.message()).await;
        let XdsResponse { resources, nonce } = response.expect("a response in time")?.unwrap();
        let type_url = self.type_url.clone();
        drop(self.requests.send(Subscription { type_url, nonce, ..Subscription::default() }));
        Ok(resources.iter().map(|it| String::from_utf8_lossy(it).into_owned()).collect())
    }
}

#[tokio::test]
async fn stream_gets_only_the_key_of_a_service_that_its_token_may_write() {
    let agent = start_agent_with_acls().await;
    agent.register_web();
    agent.store_service_token("web-token", "web", false).await;
    agent.store_service_token("db-token", "db", false).await;
    let secrets = || Subscription::new("web-sidecar-proxy", Kind::Secret, &["certificate", "db"]);
    for (token, code) in [("db-token", Code::PermissionDenied), ("typo", Code::Unauthenticated)] {
        let refused = XdsStream::open(&agent, token, secrets()).await.err();
        assert_eq!(refused.map(|status| status.code()), Some(code), "{token}");
    }
    let mut stream = XdsStream::open(&agent, "web-token", secrets()).await.unwrap();
    let resources = stream.next().await.unwrap();
    let authority = agent.running.agent().authority().unwrap();
    let token = agent.running.agent().store.snapshot().acl.token("accessor-of-web-token");
    let node = agent.running.agent().config.load().node_name.clone();
    let proxy = format!("{:?}", (Some(node.as_str()), Some("web-sidecar-proxy")));
    let leaf = authority
        .proxy_leaf_certificate("web", token.as_deref(), &proxy, 0, Duration::ZERO)
        .await
        .unwrap();
    assert!(matches!(&resources[..], [only] if only.contains(&leaf.private_key_pem)));
    agent.store_service_token("web-token", "db", true).await;
    assert_eq!(stream.next().await.unwrap_err().code(), Code::PermissionDenied);
    drop(stream);
    agent.stop().await;
}

#[tokio::test]
async fn each_proxy_has_its_own_ticket_and_key() {
    let agent = super::rights::start_agent_with_acls().await;
    agent.register_web();
    agent.register(r#"{"ID":"b","Name":"web","Port":8081,"Connect":{"SidecarService":{"Port":21001,"Check":{"TTL":"1h"}}}}"#);
    agent.store_service_token("web-token", "web", false).await;
    let (own, other) = ("web-sidecar-proxy", "b-sidecar-proxy");
    let secrets = |id: &str| Subscription::new(id, Kind::Secret, &["certificate"]);
    for allows_sidecar in [false, true] {
        let [token, proxy_id, service] = ["web-token", own, "web"].map(str::to_owned);
        let ticket = Ticket { token, proxy_id, service, allows_sidecar, ..Ticket::default() };
        let ticket = agent.running.agent().tickets.issue(&ticket).await.unwrap();
        let mut keys = Vec::new();
        for (token, id) in [(&*ticket, own), ("web-token", other)] {
            let mut stream = XdsStream::open(&agent, token, secrets(id)).await.unwrap();
            let resources = stream.next().await.unwrap();
            keys.push(resources[0].split("PRIVATE KEY").nth(1).unwrap().to_owned());
        }
        assert_ne!(keys[0], keys[1]);
        for (token, id, code) in
            [(&*ticket, other, Code::PermissionDenied), (&ticket[..60], own, Code::Unauthenticated)]
        {
            let refused = XdsStream::open(&agent, token, secrets(id)).await.err();
            assert_eq!(refused.map(|status| status.code()), Some(code));
        }
        let mut client = agent.client.clone();
        for (id, is_allowed) in [(own, allows_sidecar), (other, false)] {
            let subject = Some(Subject::ProxyId(id.to_owned()));
            let watch =
                WatchRequest { protocol_version: PROTOCOL_VERSION, subject, ..<_>::default() };
            assert_eq!(client.watch(with_token(&ticket, watch)).await.is_ok(), is_allowed);
        }
        for (service, is_allowed) in [("web", allows_sidecar), (own, false)] {
            let csr = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap());
            let sign = sign_request(service, csr.unwrap().der().to_vec());
            assert_eq!(client.sign(with_token(&ticket, sign)).await.is_ok(), is_allowed);
        }
    }
    agent.stop().await;
}

#[tokio::test]
async fn sends_no_envoy_key_over_plaintext() {
    let agent = super::rights::start_agent_with_acls().await;
    agent.register_web();
    agent.store_service_token("web-token", "web", false).await;
    let secrets = Subscription::new("web-sidecar-proxy", Kind::Secret, &["certificate"]);
    let mut local = XdsStream::open(&agent, "web-token", secrets.clone()).await.unwrap();
    assert!(local.next().await.unwrap()[0].contains("PRIVATE KEY"));
    let mut request = Request::new(stream::iter([secrets]).chain(stream::pending()));
    request.metadata_mut().insert(ACL_TOKEN, "web-token".parse().unwrap());
    request.metadata_mut().insert(lictor_cluster::message::PLAINTEXT_HEADER, 1_u32.into());
    let mut client = Client::new(agent.channel.clone());
    client.ready().await.unwrap();
    let codec = SmallBufferCodec::default();
    let response = client.streaming(request, DELTA_PATH.parse().unwrap(), codec).await;
    let mut responses: Streaming<XdsResponse> = response.unwrap().into_inner();
    let refusal = async {
        let server = agent.running.agent().server().unwrap();
        while !format!(
            "{:?}",
            server.sidecar_report("agent-one", "web-sidecar-proxy").map(|it| it.status)
        )
        .contains("plaintext-keys")
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(10), refusal).await.unwrap();
    // The stream stays open until its token loses the permission.
    agent.store_service_token("web-token", "db", true).await;
    let end = loop {
        match timeout(Duration::from_secs(10), responses.message()).await.unwrap() {
            Ok(response) => assert!(response.unwrap().resources.is_empty()),
            Err(status) => break status,
        }
    };
    assert_eq!(end.code(), Code::PermissionDenied);
    drop((local, client, responses));
    agent.stop().await;
}

#[tokio::test]
async fn first_request_must_name_a_registered_sidecar() {
    let agent = TestAgent::start().await;
    agent.register_web();
    agent.register(r#"{"Kind": "mesh-gateway", "Name": "border", "Port": 8443}"#);
    for (id, expected) in [
        ("", "node.id must be"),
        ("typo", "unknown service ID: typo"),
        ("web", "service web is not a proxy"),
        ("border", "'lictor connect proxy -gateway mesh -proxy-id border'"),
    ] {
        let refused = XdsStream::open(&agent, "", Subscription::new(id, Kind::Cluster, &[])).await;
        let message = refused.err().unwrap().message().to_owned();
        assert!(message.contains(expected), "{id}: {message}");
    }
    let report = agent.running.agent().server().unwrap().sidecar_report("agent-one", "border");
    assert!(report.unwrap().status.failures[0].error.contains("Envoy cannot run the gateway"));
    agent.stop().await;
}

#[tokio::test]
async fn silent_stream_delays_no_other_and_unaffected_stream_gets_nothing() {
    let agent = TestAgent::start().await;
    agent.register_web();
    agent.register(r#"{"Name": "solo", "Port": 1, "Connect": {"SidecarService": {}}}"#);
    let open = |id| XdsStream::open(&agent, "", Subscription::new(id, Kind::Cluster, &[]));
    let silent = open("web-sidecar-proxy").await.unwrap();
    let mut affected = open("web-sidecar-proxy").await.unwrap();
    let mut unaffected = open("solo-sidecar-proxy").await.unwrap();
    affected.next().await.unwrap();
    unaffected.next().await.unwrap();
    for (status, has_identity) in [("passing", true), ("critical", false), ("passing", true)] {
        agent.register_db(status).await;
        assert_eq!(affected.next().await.unwrap()[0].contains("/svc/db"), has_identity);
    }
    // Responses keep their order, so an unneeded one would arrive first.
    agent.register(r#"{"Name": "solo", "Port": 1, "Connect": {"SidecarService": {"Proxy": {"LocalServiceAddress": "127.0.0.7"}}}}"#);
    assert!(unaffected.next().await.unwrap().concat().contains("127.0.0.7"));
    drop((silent, affected, unaffected));
    agent.stop().await;
}

#[tokio::test]
async fn audit_record_of_a_certificate_has_the_address_of_its_stream() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let agent = super::audit::start_agent(file.path()).await;
    agent.register_web();
    let secrets = Subscription::new("web-sidecar-proxy", Kind::Secret, &["certificate"]);
    XdsStream::open(&agent, "", secrets).await.unwrap().next().await.unwrap();
    agent.stop().await;
    super::audit::assert_record(file.path(), &["serial", r#""address":"127.0.0.1""#]);
}
