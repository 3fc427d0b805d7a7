//! Tests of the mesh service over real sockets, with an in-memory agent and a tonic client.

mod access;
mod audit;
mod gateway;
mod limits;
mod policy;
mod rebuild;
mod rights;
mod traffic;
mod xds;

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use lictor_api::{
    mesh::{
        PROTOCOL_VERSION,
        v1::{
            ReportRequest, SignRequest, Upstream, UpstreamRequest, WatchRequest, WatchResponse,
            mesh_client::MeshClient, watch_request::Subject,
        },
    },
    types::{
        claim::Claim,
        intention::{IntentionAction, SourceIntention},
    },
    wire,
};
use lictor_app::Running;
use lictor_auth::kubernetes::{Identity, Pod};
use lictor_config::{
    RuntimeConfig, Source,
    runtime::{Listen, Rate, RequestLimits},
};
use lictor_core::{
    fsm::{ClaimCommand, Command, IntentionCommand, VirtualAddressCommand},
    state::WatchSet,
};
use lictor_http::{
    Api,
    server::{Grpc, Listener, ServerLimits, serve},
};
use lictor_local::registration;
use rcgen::{CertificateParams, KeyPair};
use tokio::{net::TcpListener, task::JoinHandle, time::timeout};
use tonic::{Code, Streaming, transport::Channel};

use super::*;

pub(super) struct TestAgent {
    pub(super) running: Running,
    http_address: SocketAddr,
    grpc_address: SocketAddr,
    channel: Channel,
    client: MeshClient<Channel>,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
}

impl TestAgent {
    pub(super) async fn start() -> Self {
        Self::start_with(|_| ()).await
    }

    pub(super) async fn start_with(edit: impl FnOnce(&mut RuntimeConfig)) -> Self {
        Self::start_with_limits(ServerLimits::default(), edit).await
    }

    async fn start_with_limits(
        limits: ServerLimits,
        edit: impl FnOnce(&mut RuntimeConfig),
    ) -> Self {
        let source = Source { node_name: Some("agent-one".into()), ..Source::default() };
        let mut config = lictor_config::build(source, true, Vec::new()).unwrap();
        config.listen = Listen::default();
        config.server_port = 0;
        (config.serf_lan_port, config.serf_wan_port) = (0, 0);
        edit(&mut config);
        let running = Running::start(config, &[]).await.unwrap();
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let grpc_listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let http_address = listener.local_addr().unwrap();
        let grpc_address = grpc_listener.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let agent = running.agent().clone();
        let routes = service(agent.clone(), shutdown.clone());
        let serving = tokio::spawn(serve(
            Api { agent, routes: lictor_http::endpoints::ROUTES },
            vec![Listener::Tcp(listener)],
            Some(Grpc { routes, listeners: vec![Listener::Tcp(grpc_listener)] }),
            limits,
            lictor_runtime::Tasks::until(shutdown.clone()),
        ));
        let channel = Channel::from_shared(format!("http://{grpc_address}")).unwrap();
        let channel = channel.connect().await.unwrap();
        let client = MeshClient::new(channel.clone());
        Self { running, http_address, grpc_address, client, channel, shutdown, serving }
    }

    pub(super) async fn stop(self) {
        drop((self.client, self.channel));
        self.shutdown.cancel();
        self.serving.await.unwrap();
        self.running.shutdown().await;
    }

    fn register(&self, json: &str) {
        let definition = wire::from_slice(json.as_bytes()).unwrap();
        let local = &self.running.agent().local;
        local.register_service(definition, registration::Source::Http, false).unwrap();
    }

    /// Returns the ticket of a bootstrap file for a registered proxy.
    async fn issue_ticket(&self, token: &str, proxy_id: &str) -> String {
        use lictor_api::client::{Client, Config, Token};
        let (address, token) = (self.http_address.to_string(), Token::Acl(token.to_owned()));
        let client = Client::new(Config { address, token, ..Config::default() }).unwrap();
        let path = format!("/v1/agent/service/{proxy_id}");
        let response = Box::pin(client.get(&path, &[("proxy-ticket", "any")])).await.unwrap();
        let issued = response.success().unwrap().document().unwrap();
        issued["Ticket"].as_str().unwrap().to_owned()
    }

    /// Registers `web` with a healthy sidecar on port 21000 and an upstream to `db` on port 5000.
    fn register_web(&self) {
        self.register(
            r#"{"Name":"web","Port":8080,"Connect":{"SidecarService":{"Port":21000,
                "Check":{"TTL":"1h","Status":"passing"},
                "Proxy":{"Upstreams":[{"DestinationName":"db","LocalBindPort":5000}]}}}}"#,
        );
    }

    /// Registers the proxy of `db` on another node, with the given check status.
    async fn register_db(&self, status: &str) {
        self.register_db_proxy_on_node("other", status).await;
    }

    pub(super) async fn register_db_proxy_on_node(&self, node: &str, status: &str) {
        let json = format!(
            r#"{{"Node":"{node}","Address":"10.0.0.2",
                "Service":{{"Kind":"connect-proxy","ID":"db-proxy","Service":"db-proxy",
                            "Port":20000,"Proxy":{{"DestinationServiceName":"db"}}}},
                "Check":{{"CheckID":"c","Name":"c","ServiceID":"db-proxy","Status":"{status}"}}}}"#
        );
        let request = wire::from_slice(json.as_bytes()).unwrap();
        self.running
            .agent()
            .server()
            .unwrap()
            .propose(Command::Register(Box::new(request)))
            .await
            .unwrap();
    }

    async fn watch(&self, subject: Subject) -> Result<Streaming<WatchResponse>, tonic::Status> {
        let upstreams = match &subject {
            Subject::Service(_) => vec![UpstreamRequest {
                service: "db".to_owned(),
                bind_port: 9191,
                ..UpstreamRequest::default()
            }],
            _ => Vec::new(),
        };
        let request = WatchRequest {
            protocol_version: PROTOCOL_VERSION,
            subject: Some(subject),
            upstreams,
            node: String::new(),
            supports_http: true,
            supports_namespace_wildcards: true,
            supports_authorization_body: true,
            allows_no_identity: false,
            supports_gateways: true,
            supports_sni: true,
            supports_address_guard: true,
            supports_attached_routes: true,
            supports_access_policies: true,
            supports_gateway_tls: true,
            supports_peering: true,
            supports_port_rules: true,
            key_directories: Vec::new(),
        };
        Ok(self.client.clone().watch(request).await?.into_inner())
    }
}

fn with_token<T>(token: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert(lictor_api::mesh::ACL_TOKEN, token.parse().unwrap());
    request
}

fn sign_request(service: &str, csr_der: Vec<u8>) -> SignRequest {
    SignRequest { protocol_version: 1, csr_der, service: service.to_owned(), ..<_>::default() }
}

async fn next_message(stream: &mut Streaming<WatchResponse>) -> WatchResponse {
    timeout(Duration::from_secs(10), stream.message())
        .await
        .expect("a message in time")
        .unwrap()
        .expect("the stream stays open")
}

/// Waits for the next update of the upstream `id`.
async fn next_upstream_update(stream: &mut Streaming<WatchResponse>, id: &str) -> Upstream {
    loop {
        let mut upstreams = next_message(stream).await.upstreams.into_iter();
        if let Some(upstream) = upstreams.find(|upstream| upstream.id == id) {
            return upstream;
        }
    }
}

#[tokio::test]
async fn watch_sends_snapshot_then_deltas() {
    let agent = TestAgent::start().await;
    agent.register_web();
    agent.register_db("passing").await;
    let mut stream = agent.watch(Subject::SidecarFor("web".to_owned())).await.unwrap();

    let first = next_message(&mut stream).await;
    assert!(first.snapshot);
    let proxy = first.proxy.unwrap();
    assert_eq!((proxy.service.as_str(), proxy.bind_port, proxy.local_port), ("web", 21000, 8080));
    assert_eq!(first.roots.unwrap().roots_der.len(), 1);
    assert!(first.intentions.unwrap().default_allow);
    assert_eq!(first.upstreams[0].id, "db:127.0.0.1:5000");
    assert_eq!(first.upstreams[0].endpoints[0].address, "10.0.0.2");

    agent.register_db("critical").await;
    let delta = next_message(&mut stream).await;
    assert!(!delta.snapshot && delta.proxy.is_none() && delta.intentions.is_none());
    assert!(delta.upstreams[0].endpoints.is_empty());
    assert!(delta.index > first.index);

    let command = IntentionCommand::Upsert {
        destination: "web".to_owned(),
        source: SourceIntention {
            name: "api".to_owned(),
            action: Some(IntentionAction::Deny),
            ..SourceIntention::default()
        },
    };
    let server = agent.running.agent().server().unwrap();
    server.propose(Command::Intention(Box::new(command))).await.unwrap();
    let delta = next_message(&mut stream).await;
    let intentions = delta.intentions.unwrap().list;
    assert_eq!((intentions[0].source.as_str(), intentions[0].allow), ("api", false));
    assert!(delta.upstreams.is_empty());
    agent.stop().await;
}

#[tokio::test]
async fn transparent_proxy_receives_services_and_virtual_addresses() {
    let agent = TestAgent::start().await;
    agent.register(
        r#"{"Name":"web","Port":8080,"Connect":{"SidecarService":{"Port":21000,
            "Proxy":{"Mode":"transparent"}}}}"#,
    );
    let mut stream = agent.watch(Subject::SidecarFor("web".to_owned())).await.unwrap();
    assert_eq!(next_message(&mut stream).await.proxy.unwrap().redirected_port, 15001);
    agent.register_db("passing").await;
    let known = next_upstream_update(&mut stream, "db:virtual").await;
    assert_eq!((known.endpoints.len(), known.virtual_addresses.len()), (1, 1));
    let address = Ipv4Addr::new(10, 96, 0, 1).into();
    let command = VirtualAddressCommand::new("db".to_owned(), [address]);
    let server = agent.running.agent().server().unwrap();
    assert!(server.propose(Command::VirtualAddress(command)).await.unwrap());
    assert_eq!(next_upstream_update(&mut stream, "db:virtual").await.virtual_addresses.len(), 2);
    agent.stop().await;
}

#[tokio::test]
async fn watch_sends_registration_changes() {
    let agent = TestAgent::start().await;
    agent.register_web();
    let mut stream = agent.watch(Subject::ProxyId("web-sidecar-proxy".to_owned())).await.unwrap();
    assert!(next_message(&mut stream).await.snapshot);
    agent.register(r#"{"Name":"web","Port":9090,"Connect":{"SidecarService":{"Port":21000}}}"#);
    let delta = next_message(&mut stream).await;
    assert_eq!(delta.proxy.unwrap().local_port, 9090);
    assert_eq!(delta.removed_upstreams, ["db:127.0.0.1:5000"]);
    agent.stop().await;
}

#[tokio::test]
async fn reloaded_default_intention_policy_reaches_open_streams() {
    let agent = TestAgent::start().await;
    let mut stream = agent.watch(Subject::Service("web2".to_owned())).await.unwrap();
    assert!(next_message(&mut stream).await.intentions.unwrap().default_allow);
    // The server checks for changes again right after it sends each message. Wait until the stream
    // is idle, so that only the reload can cause the next message.
    while let Ok(more) = timeout(Duration::from_millis(200), stream.message()).await {
        assert!(more.unwrap().is_some(), "the stream stays open");
    }
    let shared = agent.running.agent();
    let mut config = shared.config.load().as_ref().clone();
    config.connect.default_allow = false;
    shared.reload(config).await.unwrap();
    // Skip updates from the agent's startup, which can arrive late on a busy machine.
    let denied = async {
        while next_message(&mut stream).await.intentions.is_none_or(|sent| sent.default_allow) {}
    };
    timeout(Duration::from_secs(30), denied).await.expect("the new policy reaches the stream");
    agent.stop().await;
}

#[tokio::test]
async fn messages_count_against_total_body_limit() {
    let limits = ServerLimits { bodies_bytes: 64, ..ServerLimits::default() };
    let agent = TestAgent::start_with_limits(limits, |_| ()).await;
    for (bytes, expected) in [(8, Code::InvalidArgument), (64, Code::ResourceExhausted)] {
        let csr_der = vec![0; bytes];
        let request = sign_request("web", csr_der);
        let refused = agent.client.clone().sign(request).await.unwrap_err();
        assert_eq!(refused.code(), expected, "{refused}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn sign_is_rate_limited() {
    let agent = TestAgent::start_with(|config| {
        // The rate is so low that the bucket does not refill during the test.
        let one = Some(Rate { per_second: 0.0001, burst: 1.0 });
        config.limits.requests = RequestLimits { is_enforced: true, reads: None, writes: one };
    })
    .await;
    for expected in [Code::InvalidArgument, Code::ResourceExhausted] {
        let csr_der = vec![0; 8];
        let request = sign_request("web", csr_der);
        let refused = agent.client.clone().sign(request).await.unwrap_err();
        assert_eq!(refused.code(), expected, "{refused}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn limits_streams_per_address() {
    let agent = TestAgent::start_with(|config| config.limits.http_max_conns_per_client = 1).await;
    let watch = || agent.watch(Subject::Service("web".to_owned()));
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(watch().await.unwrap());
    }
    let rejected = watch().await.unwrap_err();
    assert_eq!(rejected.code(), Code::ResourceExhausted);
    assert!(rejected.message().contains("127.0.0.1 has reached its limit of 4"), "{rejected}");
    drop(streams);
    let again = async { while watch().await.is_err() {} };
    timeout(Duration::from_secs(10), again).await.expect("closed streams release their slots");
    agent.stop().await;
}

#[tokio::test]
async fn stream_ends_on_server_shutdown() {
    let agent = TestAgent::start().await;
    let mut stream = agent.watch(Subject::Service("web2".to_owned())).await.unwrap();
    let first = next_message(&mut stream).await;
    assert_eq!(first.proxy.unwrap().bind_port, 0);
    assert_eq!(first.upstreams[0].id, "db:127.0.0.1:9191");
    agent.stop().await;
    let ended = timeout(Duration::from_secs(10), stream.message()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn reports_unknown_and_ambiguous_sidecars() {
    let agent = TestAgent::start().await;
    let error = agent.watch(Subject::SidecarFor("web".to_owned())).await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::NotFound, "No sidecar proxy registered for web")
    );
    agent.register_web();
    let error = agent.watch(Subject::SidecarFor("wbe".to_owned())).await.unwrap_err();
    assert_eq!(error.message(), "No sidecar proxy registered for wbe; did you mean \"web\"?");
    // A proxy of another service must not count as a sidecar of `web`. Otherwise write access to
    // any service could keep every sidecar from starting.
    agent.register(
        r#"{"Kind":"connect-proxy","ID":"other","Name":"other","Port":21002,
            "Proxy":{"DestinationServiceName":"other","DestinationServiceID":"web"}}"#,
    );
    let mut stream = agent.watch(Subject::SidecarFor("web".to_owned())).await.unwrap();
    assert_eq!(next_message(&mut stream).await.proxy.unwrap().proxy_id, "web-sidecar-proxy");
    agent.register(
        r#"{"Kind":"connect-proxy","ID":"second","Name":"second","Port":21001,
            "Proxy":{"DestinationServiceName":"web","DestinationServiceID":"web"}}"#,
    );
    let error = agent.watch(Subject::SidecarFor("web".to_owned())).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    let text = "More than one sidecar proxy registered for web.";
    assert!(error.message().starts_with(text), "{}", error.message());
    assert!(error.message().contains("second, web-sidecar-proxy"), "{}", error.message());
    let error = agent.watch(Subject::ProxyId("web".to_owned())).await.unwrap_err();
    assert_eq!(error.message(), "service web is not a proxy");
    let error = agent.watch(Subject::Service("a/b".to_owned())).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    agent.stop().await;
}

#[tokio::test]
async fn signs_certificate_for_requested_service() {
    let agent = TestAgent::start().await;
    let csr =
        CertificateParams::default().serialize_request(&KeyPair::generate().unwrap()).unwrap();
    let request = sign_request("web", csr.der().to_vec());
    let signed = agent.client.clone().sign(request.clone()).await.unwrap().into_inner();
    assert_eq!(signed.service, "web");
    assert!(signed.spiffe_id.ends_with("/ns/default/dc/dc1/svc/web"), "{}", signed.spiffe_id);
    assert_eq!(signed.chain_der.len(), 1);
    assert_eq!(signed.roots.unwrap().roots_der.len(), 1);
    let bad = SignRequest { csr_der: b"no".to_vec(), ..request };
    let error = agent.client.clone().sign(bad).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    agent.stop().await;
}

pub(super) fn pod() -> identity::Requester {
    let pod = Pod { name: "web-0".to_owned(), uid: "u-1".to_owned() };
    identity::Requester::Pod {
        identity: Identity {
            namespace: "shop".to_owned(),
            service_account: "web-account".to_owned(),
            pod: Some(pod.clone()),
        },
        pod,
    }
}

/// Makes a Kubernetes namespace the owner of the service name `web`.
pub(super) async fn claim_web(agent: &Agent, namespace: &str) {
    let (service, namespace) = ("web".to_owned(), namespace.to_owned());
    let claim = Claim { service, namespace, ..Claim::default() };
    let command = Command::Claim(ClaimCommand::Set(claim));
    agent.server().unwrap().propose(command).await.unwrap();
}

/// Registers [`pod`] as an instance of `web`, as the operator does.
pub(super) async fn register_pod(shared: &Agent) {
    for (kind, id, service) in [("", "web-0-web", "web"), ("connect-proxy", "p", "web-proxy")] {
        let json = format!(
            r#"{{"Node":"n1-virtual","Address":"10.0.0.1","NodeMeta":{{"synthetic-node":"true"}},
                "Service":{{"Kind":"{kind}","ID":"{id}","Service":"{service}","Port":20000,
                    "Meta":{{"pod-uid":"u-1","pod-name":"web-0","k8s-namespace":"shop",
                        "managed-by":"lictor-operator","k8s-cluster":"east"}},
                    "Proxy":{{"DestinationServiceName":"web", "DestinationServiceID":"web-0-web",
                        "Config":{{"lictor_pod":{{"transparent":true}}}}}}}}}}"#
        );
        let request = wire::from_slice(json.as_bytes()).unwrap();
        shared.server().unwrap().propose(Command::Register(Box::new(request))).await.unwrap();
    }
}

/// Registers the proxy of a pod at 10.1.0.9, in the same Kubernetes cluster as [`pod`].
pub(super) async fn register_east_pod(shared: &Agent, service: &str, port: u16) {
    let request = serde_json::json!({"Node": "n2-virtual", "Address": "10.0.0.2", "Service": {
        "Kind": "connect-proxy", "ID": "q", "Service": "q", "Address": "10.1.0.9", "Port": 20000,
        "Meta": {"pod-uid": "u-2", "k8s-cluster": "east"},
        "Proxy": {"DestinationServiceName": service, "LocalServicePort": port,
            "Config": {"lictor_pod": {}}}}});
    let request = wire::from_slice(request.to_string().as_bytes()).unwrap();
    shared.server().unwrap().propose(Command::Register(Box::new(request))).await.unwrap();
}

#[tokio::test]
async fn unnamed_pod_gets_an_empty_configuration_until_it_is_registered() {
    use futures_util::{FutureExt as _, StreamExt as _};

    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    let identity::Requester::Pod { identity, pod } = pod() else { unreachable!() };
    let slots = lictor_runtime::accept::ConnectionLimiter::with_connection_limits(1, 0);
    let slot = slots.try_take_connection_slot([127, 0, 0, 1].into()).unwrap();
    let mut stream =
        unnamed_pod::config_stream(shared.clone(), (identity, pod), <_>::default(), slot);
    let config = stream.next().await.unwrap().unwrap().to_message().unwrap();
    assert!(config.upstreams.is_empty() && config.intentions.is_none());
    assert!(config.proxy.is_some_and(|proxy| proxy.has_no_identity && proxy.bind_port == 0));
    assert!(stream.next().now_or_never().is_none());
    claim_web(shared, "shop").await;
    register_pod(shared).await;
    let end = stream.next().now_or_never().expect("the registration ends the stream");
    assert_eq!(end.unwrap().err().unwrap().code(), Code::Unavailable);
    agent.stop().await;
}

#[tokio::test]
async fn pod_identity_requires_registration_and_claim() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    claim_web(shared, "shop").await;
    register_pod(shared).await;
    let requested = || Some(Subject::Service("web".to_owned()));
    let target = subject::find(shared, &pod(), requested(), "").await.unwrap();
    let follow = || target.follow(&shared.store.snapshot(), &mut WatchSet::default());
    assert!(follow().is_ok());
    claim_web(shared, "bank").await;
    assert_eq!(follow().unwrap_err().code(), Code::Unavailable);
    claim_web(shared, "shop").await;
    assert!(follow().is_ok());
    let gone = r#"{"Node":"n1-virtual","ServiceID":"p"}"#;
    let gone = Command::Deregister(wire::from_slice(gone.as_bytes()).unwrap());
    shared.server().unwrap().propose(gone).await.unwrap();
    assert_eq!(follow().unwrap_err().code(), Code::Unavailable);
    agent.stop().await;
}

#[tokio::test]
async fn pod_gets_its_registered_service_name() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    claim_web(shared, "shop").await;
    register_pod(shared).await;
    // The pod requests `payments`, but gets the service that it is registered for.
    let service = identity::authorized_service(shared, &pod(), "payments").await.unwrap();
    assert_eq!((&*service.name, service.is_linked), ("web", false));
    let requested = Some(Subject::Service("payments".to_owned()));
    let target = subject::find(shared, &pod(), requested, "").await.unwrap();
    assert_eq!(target.subject().service(), "web");
    assert!(matches!(target, subject::Target::Pod { .. }));
    agent.stop().await;
}

#[tokio::test]
async fn service_account_alone_grants_no_identity() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    let owner = pod();
    let leaf = identity::authorized_service(shared, &owner, "web-account");
    let requested = Some(Subject::Service("web-account".to_owned()));
    let watch = subject::find(shared, &owner, requested, "");
    let (leaf, watch) = tokio::join!(leaf, watch);
    for error in [leaf.unwrap_err(), watch.unwrap_err()] {
        assert_eq!(
            (error.code(), error.message()),
            (
                Code::Unavailable,
                "pod shop/web-0 is not registered; if this persists, check the pod's Events"
            )
        );
    }
    agent.stop().await;
}

#[tokio::test]
async fn pod_reports_only_for_its_own_proxy() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    claim_web(shared, "shop").await;
    register_pod(shared).await;
    agent.register_db("passing").await;
    let request = ReportRequest {
        node: "other".to_owned(),
        proxy_id: "db-proxy".to_owned(),
        service: "web".to_owned(),
        ..ReportRequest::default()
    };
    let stored = report::authorize_report(shared, &pod(), request).await.unwrap();
    assert_eq!((&*stored.node, &*stored.proxy_id, &*stored.service), ("n1-virtual", "p", "web"));
    agent.stop().await;
}
