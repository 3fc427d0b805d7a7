//! Tests that a stream ends when its token loses permission, and starts only on a server with a
//! leader. Also tests the permissions that a status report needs, and the scope of a ticket.

use lictor_api::{
    client::{Client, Config},
    mesh::{
        ACL_TOKEN,
        v1::{KeepRequest, recovery_client::RecoveryClient},
    },
    traffic::v1::{Reporter, TrafficReport, traffic_client::TrafficClient},
    types::{
        acl::{Link, Policy, ServiceIdentity, Token},
        prepared_query::{PreparedQuery, ServiceQuery},
    },
    upstream::PREPARED_QUERY,
};
use lictor_cluster::acl::hash;
use lictor_core::{
    fsm::{AclCommand, PreparedQueryCommand},
    state::acl::StoredToken,
};
use lictor_http::Peer;
use lictor_testing::tls::{Ca, DAY};
use tonic::{Request, metadata::MetadataMap};

use super::*;
use crate::auto_encrypt::tests::agents::disable_listeners_and_disk;

pub(super) async fn start_agent_with_acls() -> TestAgent {
    TestAgent::start_with(|config| {
        config.acl.enabled = true;
        config.acl.default_allow = false;
    })
    .await
}

impl TestAgent {
    /// Stores the token `secret` with the service identity of `service`.
    pub(crate) async fn store_service_token(&self, secret: &str, service: &str, replaces: bool) {
        let token = Token {
            service_identities: vec![ServiceIdentity {
                service_name: service.to_owned(),
                ..ServiceIdentity::default()
            }],
            ..Token::default()
        };
        self.store(secret, token, replaces).await;
    }

    async fn store(&self, secret: &str, token: Token, replaces: bool) {
        let token = Token { accessor_id: format!("accessor-of-{secret}"), ..token };
        let token = Box::new(StoredToken { token, secret_hash: hash(secret), expires: None });
        self.apply_acl_command(AclCommand::SetToken { token, replaces }).await;
    }

    async fn apply_acl_command(&self, command: AclCommand) {
        let server = self.running.agent().server().unwrap();
        assert!(server.propose(Command::Acl(command)).await.unwrap());
    }

    async fn watch_with_token(
        &self,
        secret: &str,
        service: &str,
    ) -> Result<Streaming<WatchResponse>, tonic::Status> {
        self.watch_upstreams(secret, service, Vec::new()).await
    }

    async fn watch_upstreams(
        &self,
        secret: &str,
        service: &str,
        upstreams: Vec<UpstreamRequest>,
    ) -> Result<Streaming<WatchResponse>, tonic::Status> {
        let subject = Some(Subject::Service(service.to_owned()));
        let request = WatchRequest { subject, upstreams, ..WatchRequest::default() };
        let mut request = Request::new(request);
        request.metadata_mut().insert(ACL_TOKEN, secret.parse().unwrap());
        Ok(self.client.clone().watch(request).await?.into_inner())
    }
}

async fn wait_for_stream_error(mut stream: Streaming<WatchResponse>) -> (Code, String) {
    let ended = timeout(Duration::from_secs(10), stream.message()).await.expect("ended in time");
    let status = ended.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test]
async fn service_token_gets_no_certificate_of_a_mesh_gateway() {
    let agent = start_agent_with_acls().await;
    agent.store_service_token("secret", "edge", false).await;
    let csr = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap());
    let own = sign_request("edge", csr.unwrap().der().to_vec());
    let vouching = SignRequest { is_mesh_gateway: true, ..own.clone() };
    let mut client = agent.client.clone();
    client.sign(with_token("secret", own)).await.unwrap();
    let denied = client.sign(with_token("secret", vouching)).await.unwrap_err();
    assert!(denied.message().contains("mesh:write"), "{denied}");
    drop(client);
    agent.stop().await;
}

#[tokio::test]
async fn stream_ends_when_token_is_deleted_or_loses_permission() {
    let agent = start_agent_with_acls().await;
    for secret in ["kept", "deleted", "changed"] {
        agent.store_service_token(secret, "web", false).await;
    }
    let [mut kept, mut deleted, mut changed] = [
        agent.watch_with_token("kept", "web").await.unwrap(),
        agent.watch_with_token("deleted", "web").await.unwrap(),
        agent.watch_with_token("changed", "web").await.unwrap(),
    ];
    for stream in [&mut kept, &mut deleted, &mut changed] {
        assert!(next_message(stream).await.snapshot);
    }
    let denied = agent.watch_with_token("kept", "db").await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");

    agent.apply_acl_command(AclCommand::DeleteTokens(vec!["accessor-of-deleted".to_owned()])).await;
    assert_eq!(
        wait_for_stream_error(deleted).await,
        (Code::PermissionDenied, "ACL not found".to_owned())
    );
    agent.store_service_token("changed", "db", true).await;
    let (code, text) = wait_for_stream_error(changed).await;
    assert_eq!(code, Code::PermissionDenied, "{text}");

    // Streams with other tokens stay open.
    let intention = IntentionCommand::Upsert {
        destination: "web".to_owned(),
        source: SourceIntention {
            name: "api".to_owned(),
            action: Some(IntentionAction::Deny),
            ..SourceIntention::default()
        },
    };
    let server = agent.running.agent().server().unwrap();
    server.propose(Command::Intention(Box::new(intention))).await.unwrap();
    assert!(next_message(&mut kept).await.intentions.is_some());
    drop(kept);
    agent.stop().await;
}

#[tokio::test]
async fn streams_with_different_tokens_never_receive_each_others_view() {
    let agent = start_agent_with_acls().await;
    let set_policy = async |id: &str, node: &str, replaces| {
        let rules = format!(
            r#"service_prefix "" {{ policy = "write" }} node_prefix "{node}" {{ policy = "read" }}"#
        );
        let policy = Policy { id: id.to_owned(), name: id.to_owned(), rules, ..<_>::default() };
        agent.apply_acl_command(AclCommand::SetPolicy { policy, replaces }).await;
    };
    let db = UpstreamRequest { service: "db".to_owned(), bind_port: 5000, ..<_>::default() };
    let mut streams = Vec::new();
    for (secret, node) in [("all", ""), ("east", "east"), ("west", "west")] {
        set_policy(secret, node, false).await;
        let policies = vec![Link { id: secret.to_owned(), name: String::new() }];
        agent.store(secret, Token { policies, ..Token::default() }, false).await;
        let mut stream = agent.watch_upstreams(secret, "web", vec![db.clone()]).await.unwrap();
        assert!(next_message(&mut stream).await.snapshot);
        streams.push(stream);
    }
    // Each stream's next message is checked, so a leak cannot hide in an intermediate update.
    let mut expect = async |stream: usize, nodes: &[&str]| {
        let upstream = next_message(&mut streams[stream]).await.upstreams.remove(0);
        assert_eq!(Vec::from_iter(upstream.endpoints.iter().map(|it| &*it.node)), nodes);
    };
    agent.register_db_proxy_on_node("east-1", "passing").await;
    expect(0, &["east-1"]).await;
    expect(1, &["east-1"]).await;
    expect(2, &[]).await;
    agent.register_db_proxy_on_node("west-1", "passing").await;
    expect(0, &["east-1", "west-1"]).await;
    expect(2, &["west-1"]).await;
    agent.register_db_proxy_on_node("east-1", "critical").await;
    expect(0, &["west-1"]).await;
    expect(1, &[]).await;
    set_policy("west", "east", true).await;
    expect(2, &[]).await;
    set_policy("all", "east", true).await;
    expect(0, &[]).await;
    agent.stop().await;
}

#[tokio::test]
async fn prepared_query_upstream_uses_query_token() {
    let agent = start_agent_with_acls().await;
    agent.register_db("passing").await;
    let policy = Policy {
        id: "web-alone".to_owned(),
        name: "web-alone".to_owned(),
        rules: r#"service "web" { policy = "write" }"#.to_owned(),
        ..Policy::default()
    };
    let policies = vec![Link { id: policy.id.clone(), name: String::new() }];
    agent.apply_acl_command(AclCommand::SetPolicy { policy, replaces: false }).await;
    agent.store("proxy", Token { policies, ..Token::default() }, false).await;
    // A service identity grants read access to all services and nodes.
    agent.store_service_token("lender", "other", false).await;
    let mut upstreams = Vec::new();
    for (bind_port, name, token) in [(5000, "with", "lender"), (5001, "without", "")] {
        let query = PreparedQuery {
            id: name.to_owned(),
            name: name.to_owned(),
            token: token.into(),
            service: ServiceQuery { service: "db".to_owned(), ..ServiceQuery::default() },
            ..PreparedQuery::default()
        };
        let set = PreparedQueryCommand::Set { query: Box::new(query), replaces: false };
        let server = agent.running.agent().server().unwrap();
        server.propose(Command::PreparedQuery(set)).await.unwrap();
        let service = format!("{PREPARED_QUERY}{name}");
        upstreams.push(UpstreamRequest { service, bind_port, ..UpstreamRequest::default() });
    }
    let mut stream = agent.watch_upstreams("proxy", "web", upstreams).await.unwrap();
    let upstreams = next_message(&mut stream).await.upstreams;
    let found = upstreams.iter().map(|it| (&*it.service, it.endpoints.len()));
    assert_eq!(
        found.collect::<Vec<_>>(),
        [("prepared_query:with", 1), ("prepared_query:without", 0)],
        "{upstreams:?}"
    );

    agent.apply_acl_command(AclCommand::DeleteTokens(vec!["accessor-of-lender".to_owned()])).await;
    let without_token =
        next_upstream_update(&mut stream, "prepared_query:with:127.0.0.1:5000").await;
    assert!(without_token.endpoints.is_empty());
    assert_eq!(without_token.unsupported, "prepared query \"with\": ACL not found");
    drop(stream);
    agent.stop().await;
}

#[tokio::test]
async fn watch_and_sign_fail_without_leader() {
    let agent = TestAgent::start_with(|config| {
        // Expect three servers but start only one, so that no leader is elected.
        config.bootstrap_expect = 3;
        config.performance.rpc_hold_timeout = Duration::from_millis(50);
    })
    .await;
    let stream = agent.watch(Subject::Service("web".to_owned())).await.unwrap_err();
    let leaf = agent.client.clone().sign(SignRequest::default()).await.unwrap_err();
    for refused in [stream, leaf] {
        let status = (refused.code(), refused.message());
        assert_eq!(status, (Code::Unavailable, "no cluster leader"));
    }
    agent.stop().await;
}

/// If the server's default token applied to forwarded calls, any client of another agent could get
/// every certificate that this token allows.
#[tokio::test]
async fn default_token_does_not_apply_to_forwarded_calls() {
    let agent = TestAgent::start_with(|config| {
        config.acl.enabled = true;
        config.acl.default_allow = false;
        config.acl.tokens.default = Some("default".into());
    })
    .await;
    agent.store_service_token("default", "web", false).await;
    let shared = agent.running.agent();
    for presented in [None, Some("")] {
        let mut metadata = MetadataMap::new();
        if let Some(token) = presented {
            metadata.insert(ACL_TOKEN, token.parse().unwrap());
        }
        let may_be_web = async |peer: Option<Peer>| {
            let requester = identity::identify(shared, &metadata, peer).await.unwrap();
            identity::authorize(shared, &requester, "web").is_ok()
        };
        let own_client = Peer::Tcp(([127, 0, 0, 1], 1).into());
        assert!(may_be_web(Some(own_client)).await, "{presented:?}");
        assert!(!may_be_web(None).await, "{presented:?}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn report_requires_token_for_destination_of_registered_proxy() {
    let agent = start_agent_with_acls().await;
    agent.register_db("passing").await;
    for service in ["web", "db"] {
        agent.store_service_token(service, service, false).await;
    }
    let server = agent.running.agent().server().unwrap();
    for (secret, service, node, expected) in [
        ("unknown", "db", "other", Code::Unauthenticated),
        ("web", "db", "other", Code::PermissionDenied),
        // The token allows the service in the request, but not the proxy's destination.
        ("web", "web", "other", Code::PermissionDenied),
        // Without a node, the proxy must be registered on the receiving agent.
        ("db", "db", "", Code::NotFound),
        ("db", "db", "other", Code::Ok),
    ] {
        let mut request = Request::new(ReportRequest {
            node: node.to_owned(),
            proxy_id: "db-proxy".to_owned(),
            service: service.to_owned(),
            ..ReportRequest::default()
        });
        request.metadata_mut().insert(ACL_TOKEN, secret.parse().unwrap());
        let response = agent.client.clone().report(request).await;
        let code = response.map_or_else(|status| status.code(), |_| Code::Ok);
        let is_stored = server.sidecar_report("other", "db-proxy").is_some();
        assert_eq!((code, is_stored), (expected, expected == Code::Ok), "{secret} for {service}");
    }
    agent.stop().await;
}

const SECOND_WEB: &str = r#"{"ID":"b","Name":"web","Port":8081,
    "Connect":{"SidecarService":{"Port":21001,"Check":{"TTL":"1h"}}}}"#;

fn status_code<T>(result: Result<T, Status>) -> Code {
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test]
async fn ticket_allows_only_the_reports_of_its_proxy() {
    let agent = start_agent_with_acls().await;
    agent.register_web();
    agent.register(SECOND_WEB);
    agent.store_service_token("web-token", "web", false).await;
    let own = "web-sidecar-proxy";
    let ticket = agent.issue_ticket("web-token", own).await;
    for (token, proxy_id, node, expected) in [
        (&*ticket, own, "", Code::Ok),
        (&*ticket, "b-sidecar-proxy", "", Code::PermissionDenied),
        (&*ticket, own, "other", Code::PermissionDenied),
        (&ticket[..60], own, "", Code::Unauthenticated),
    ] {
        let [proxy_id, service, node] = [proxy_id, "web", node].map(str::to_owned);
        let reporter = Reporter { proxy_id, service, node, ..Reporter::default() };
        let mut reports = with_token(token, futures_util::stream::empty::<TrafficReport>());
        reporter.write_to(reports.metadata_mut());
        let mut traffic = TrafficClient::new(agent.channel.clone());
        assert_eq!(status_code(traffic.report(reports).await), expected, "{reporter:?}");
        let Reporter { proxy_id, service, node, .. } = reporter;
        let report = ReportRequest { proxy_id, service, node, ..ReportRequest::default() };
        let response = agent.client.clone().report(with_token(token, report)).await;
        assert_eq!(status_code(response), expected);
    }
    agent.stop().await;
}

#[tokio::test]
async fn ticket_allows_only_the_saved_state_of_its_proxy() {
    let ca = Ca::new();
    ca.issue("client", &["client.dc1.consul"], std::time::SystemTime::now() + DAY);
    let agent = TestAgent::start_with(|config| {
        *config = ca.config("client", false, disable_listeners_and_disk);
    })
    .await;
    agent.register_web();
    agent.register(SECOND_WEB);
    let own = "web-sidecar-proxy";
    let ticket = agent.issue_ticket("web-token", own).await;
    let mut client = RecoveryClient::new(agent.channel.clone());
    for (token, id, expected) in [
        // These calls reach the service, which has recorded no stream.
        (&*ticket, own, [Code::NotFound, Code::Unavailable]),
        (&*ticket, "b-sidecar-proxy", [Code::PermissionDenied; 2]),
        (&ticket[..60], own, [Code::Unauthenticated; 2]),
    ] {
        let subject = Some(Subject::ProxyId(id.to_owned()));
        let watch = WatchRequest { subject, ..WatchRequest::default() };
        let loaded = status_code(client.load(with_token(token, watch.clone())).await);
        let keep = KeepRequest { watch: Some(watch), certificates: Vec::new() };
        let kept = status_code(client.keep(with_token(token, keep)).await);
        assert_eq!([loaded, kept], expected, "{id}");
    }
    drop(client);
    agent.stop().await;
}

#[tokio::test]
async fn rejected_ticket_causes_one_warning_and_no_proxy_report() {
    let agent = TestAgent::start().await;
    agent.register_web();
    let own = "web-sidecar-proxy";
    let ticket = agent.issue_ticket("web-token", own).await;
    let address = agent.http_address.to_string();
    let http = Client::new(Config { address, ..Config::default() }).unwrap();
    for (token, expected) in [(&*ticket, 0), (&ticket[..60], 1), (&ticket[..61], 1)] {
        let subject = Some(Subject::ProxyId(own.to_owned()));
        let watch = WatchRequest { protocol_version: PROTOCOL_VERSION, subject, ..<_>::default() };
        drop(agent.client.clone().watch(with_token(token, watch)).await);
        let response = Box::pin(http.get("/v1/agent/self", &[("diagnosis", "")])).await;
        let warnings =
            response.unwrap().document().unwrap()["Diagnosis"]["RejectedTicket"].to_string();
        assert_eq!(warnings.matches("proxy-ticket.key").count(), expected, "{warnings}");
    }
    let server = agent.running.agent().server().unwrap();
    assert!(server.sidecar_report("agent-one", own).is_none());
    drop(http);
    agent.stop().await;
}
