//! Gateways as the subject of streams and reports.

mod certificates;

use lictor_api::{
    mesh::{
        ACL_TOKEN,
        v1::{ConnectionFailure, SidecarStatus, gateway_certificate},
    },
    traffic::v1::{Series, TrafficReport},
    types::config_entry::ConfigEntry,
};
use lictor_core::{
    fsm::ConfigEntryCommand,
    state::{Topic, catalog::fold},
};
use lictor_server::traffic::RowSelection;
use lictor_testing::tls::{Ca, DAY};
use serde_json::{Value, json};
use tonic::Request;

use super::{rights::start_agent_with_acls, traffic::Sidecar, *};
use crate::auto_encrypt::tests::agents::{TestServer, disable_listeners_and_disk};

/// Registers `name` in the catalog, with the service ID `gateway`.
async fn register_on_node(server: &Server, node: &str, kind: &str, name: &str) {
    let request = json!({"Node": node, "Address": "10.0.0.2", "Service": {"Kind": kind,
        "ID": "gateway", "Service": name, "Port": 1, "Proxy": {"DestinationServiceName": "web"}}});
    let request = wire::from_value(request).unwrap();
    server.propose(Command::Register(Box::new(request))).await.unwrap();
}

fn watch_request(node: &str, secret: &str) -> Request<WatchRequest> {
    let mut request = Request::new(WatchRequest {
        protocol_version: PROTOCOL_VERSION,
        subject: Some(Subject::ProxyId("gateway".to_owned())),
        node: node.to_owned(),
        supports_http: true,
        supports_gateways: true,
        supports_sni: true,
        ..WatchRequest::default()
    });
    request.metadata_mut().insert(ACL_TOKEN, secret.parse().unwrap());
    request
}

impl TestAgent {
    fn raft_server(&self) -> &Server {
        self.running.agent().server().unwrap()
    }

    async fn store_entry(&self, entry: Value) {
        let entry = ConfigEntry::read(entry).unwrap();
        let command = Box::new(ConfigEntryCommand::Upsert { entry, expected: None });
        self.raft_server().propose(Command::ConfigEntry(command)).await.unwrap();
    }

    /// Registers the service on the node `other` and opens its stream.
    async fn watch_new(
        &self,
        kind: &str,
        name: &str,
        secret: &str,
    ) -> Result<Streaming<WatchResponse>, Status> {
        register_on_node(self.raft_server(), "other", kind, name).await;
        Ok(self.client.clone().watch(watch_request("other", secret)).await?.into_inner())
    }
}

/// Skips updates until the stream ends.
async fn final_status(stream: &mut Streaming<WatchResponse>) -> Status {
    let ended = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    };
    timeout(Duration::from_secs(10), ended).await.expect("the stream ends")
}

#[tokio::test]
async fn watch_accepts_only_supported_kinds_and_capable_proxies() {
    let agent = TestAgent::start().await;
    let error = agent.watch_new("", "edge", "").await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition, "{error}");
    assert!(error.message().contains("service gateway is not a proxy"), "{error}");
    for kind in ["mesh-gateway", "terminating-gateway"] {
        let first = next_message(&mut agent.watch_new(kind, "edge", "").await.unwrap()).await;
        let listener = first.gateway.unwrap().sni_listener.unwrap();
        assert_eq!(listener.terminates_tls, kind == "terminating-gateway");
        let mut request = watch_request("other", "");
        request.get_mut().supports_sni = false;
        let error = agent.client.clone().watch(request).await.unwrap_err();
        assert!(error.message().contains("upgrade lictor-sidecar"), "{error}");
    }
    for kind in ["ingress-gateway", "api-gateway"] {
        let first = next_message(&mut agent.watch_new(kind, "edge", "").await.unwrap()).await;
        assert_eq!(first.proxy.unwrap().service, "edge");
        assert!(first.gateway.unwrap().listeners.is_empty());
        let mut request = watch_request("other", "");
        request.get_mut().supports_gateways = false;
        let error = agent.client.clone().watch(request).await.unwrap_err();
        assert_eq!(error.code(), Code::FailedPrecondition, "{error}");
        assert!(error.message().contains("upgrade lictor-sidecar"), "{error}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn change_of_kind_ends_the_stream() {
    let agent = TestAgent::start().await;
    for (old, new) in [
        ("connect-proxy", "api-gateway"),
        ("ingress-gateway", "connect-proxy"),
        ("api-gateway", "mesh-gateway"),
    ] {
        let mut stream = agent.watch_new(old, "edge", "").await.unwrap();
        assert!(next_message(&mut stream).await.snapshot);
        register_on_node(agent.raft_server(), "other", new, "edge").await;
        let status = final_status(&mut stream).await;
        assert_eq!(status.code(), Code::Unavailable, "{old} to {new}: {status}");
        assert!(status.message().contains("another kind"), "{status}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn private_keys_need_write_access_to_the_name_of_the_entry() {
    let agent = start_agent_with_acls().await;
    for service in ["edge", "EDGE", "web"] {
        agent.store_service_token(service, service, false).await;
    }
    // This stream is authorized while no entry exists.
    let mut early = agent.watch_new("api-gateway", "EDGE", "EDGE").await.unwrap();
    assert!(next_message(&mut early).await.snapshot);

    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["shop.test".to_owned()]).unwrap();
    let certificate = json!({"Kind": "inline-certificate", "Name": "shop",
        "Certificate": params.self_signed(&key).unwrap().pem(), "PrivateKey": key.serialize_pem()});
    agent.store_entry(certificate).await;
    let tls = json!({"Certificates": [{"Kind": "inline-certificate", "Name": "shop"}]});
    let listeners = json!([{"Name": "https", "Port": 8443, "Protocol": "http", "TLS": tls}]);
    agent.store_entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners})).await;
    assert_eq!(final_status(&mut early).await.code(), Code::PermissionDenied);

    // The token `web` may read every service, and may write the registration's destination.
    let denied = agent.watch_new("api-gateway", "edge", "web").await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");

    let mut stream = agent.watch_new("api-gateway", "edge", "edge").await.unwrap();
    let response = next_message(&mut stream).await;
    assert!(!format!("{response:?}").contains("PRIVATE KEY"));
    let source = response.gateway.unwrap().certificates.remove(0).source;
    let Some(gateway_certificate::Source::Inline(pair)) = source else { panic!("{source:?}") };
    assert_eq!(pair.private_key_pem.trim(), key.serialize_pem().trim());
    drop((early, stream));
    agent.stop().await;
}

#[tokio::test]
async fn sidecar_pod_cannot_act_as_a_gateway() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    claim_web(shared, "shop").await;
    register_pod(shared).await;
    register_on_node(agent.raft_server(), "other", "api-gateway", "web").await;
    let requested = Some(Subject::ProxyId("gateway".to_owned()));
    let target = subject::find(shared, &pod(), requested, "other").await.unwrap();
    assert_eq!(target.registration().unwrap().id.as_str(), "p");

    let mut gateway = crate::registration::tests::instance("web");
    gateway["Service"]["ID"] = json!("p");
    gateway["Service"]["Kind"] = json!("api-gateway");
    let command = Command::Register(Box::new(wire::from_value(gateway).unwrap()));
    agent.raft_server().propose(command).await.unwrap();
    let state = shared.store.snapshot();
    let ended = target.follow(&state, &mut WatchSet::default()).unwrap_err();
    assert_eq!(ended.code(), Code::Unavailable);
    let names = crate::gateway::authorize_entry(shared, &pod(), &state, "ingress-gateway", "web");
    assert_eq!(names.unwrap_err().code(), Code::PermissionDenied);
    agent.stop().await;
}

#[tokio::test]
async fn only_a_pod_with_its_service_account_acts_as_a_kubernetes_gateway() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    claim_web(shared, "shop").await;
    let identity::Requester::Pod { identity, pod: own } = pod() else { unreachable!() };
    for (account, is_own) in [("other", false), ("web-account", true)] {
        let mut gateway = crate::registration::tests::instance("web");
        gateway["Service"]["Kind"] = json!("api-gateway");
        gateway["Service"]["Meta"]["k8s-service-name"] = json!(account);
        let command = Command::Register(Box::new(wire::from_value(gateway).unwrap()));
        agent.raft_server().propose(command).await.unwrap();
        let owner = crate::registration::PodRegistrations::new(&identity, &own);
        let state = shared.store.snapshot();
        assert_eq!(owner.proxy(&state, Some("web")).is_some(), is_own);
        assert_eq!(owner.service_name(&state, "").is_some(), is_own);
    }
    let token = identity::Requester::Other(
        lictor_cluster::acl::Credential::Verified,
        lictor_cluster::acl::local(),
    );
    for (requester, expected) in [(pod(), Ok(())), (token, Err(Code::PermissionDenied))] {
        let requested = Some(Subject::ProxyId("web-0-web".to_owned()));
        let target = subject::find(shared, &requester, requested, "n1-virtual").await.unwrap();
        let state = shared.store.snapshot();
        let result = crate::gateway::authorize(shared, &requester, &state, &target);
        assert_eq!(result.map_err(|status| status.code()), expected);
    }
    agent.stop().await;
}

#[tokio::test]
async fn gateway_pod_has_a_linked_name_only_through_the_link() {
    let agent = TestAgent::start().await;
    let shared = agent.running.agent();
    claim_web(shared, "shop").await;
    let mut gateway = crate::registration::tests::instance("web");
    gateway["Service"]["Kind"] = json!("terminating-gateway");
    gateway["Service"]["Meta"]["k8s-service-name"] = json!("web-account");
    let command = Command::Register(Box::new(wire::from_value(gateway).unwrap()));
    agent.raft_server().propose(command).await.unwrap();
    let services = json!([{"Name": "db"}]);
    let entry = json!({"Kind": "terminating-gateway", "Name": "web", "Services": services});
    agent.store_entry(entry).await;
    for (requested, expected) in
        [("db", ("db", true)), ("web", ("web", false)), ("queue", ("web", false))]
    {
        let service = identity::authorized_service(shared, &pod(), requested).await.unwrap();
        assert_eq!((&*service.name, service.is_linked), expected);
    }
    agent.stop().await;
}

#[tokio::test]
async fn client_agent_relays_the_streams_and_reports_of_a_gateway() {
    let ca = Ca::new();
    let remote = TestServer::start(&ca, |_| ()).await;
    let server = remote.running.agent().server().unwrap().clone();
    ca.issue("client", &["client.dc1.consul"], std::time::SystemTime::now() + DAY);
    let client = TestAgent::start_with(|config| {
        *config = ca.config("client", false, |config| {
            disable_listeners_and_disk(config);
            config.node_name = "client-one".to_owned();
        });
    })
    .await;
    // The test server has no HTTP routes, so the client agent cannot sync its services.
    client.register(r#"{"Kind":"ingress-gateway","ID":"gateway","Name":"edge","Port":1}"#);
    register_on_node(&server, "client-one", "ingress-gateway", "edge").await;
    let calls = async {
        let mut stream = client.watch(Subject::ProxyId("gateway".to_owned())).await.unwrap();
        assert!(next_message(&mut stream).await.gateway.is_some());

        let failures = ["no_route", "invalid_route"]
            .map(|result| ConnectionFailure { result: result.to_owned(), ..<_>::default() });
        let report = ReportRequest {
            proxy_id: "gateway".to_owned(),
            service: "edge".to_owned(),
            status: Some(SidecarStatus { failures: failures.to_vec(), ..<_>::default() }),
            ..ReportRequest::default()
        };
        client.client.clone().report(report).await.unwrap();
        let stored = server.sidecar_report("client-one", "gateway").unwrap();
        assert_eq!((&*stored.service, &stored.status.failures[..]), ("edge", &failures[..]));

        let mut reporter = Sidecar::open(&client, "other", "gateway").await.unwrap();
        let series = vec![Series { peer: "db".to_owned(), calls: 3, ..Series::default() }];
        reporter.send(TrafficReport { sequence: 1, series, ..<_>::default() }).await.unwrap();
    };
    // The gossip task can overwrite the server list with an empty list.
    let keep_server_known = async {
        loop {
            client.running.agent().forwarder.servers().replace(remote.known_servers());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        () = keep_server_known => {}
        () = Box::pin(calls) => {}
    }
    let reading = server.read_traffic(Some(RowSelection::default())).await.unwrap();
    let row = &reading.summary.rows[0];
    assert_eq!((&*row.source, &*row.destination, row.total.requests), ("edge", "db", 3));
    client.stop().await;
    remote.stop().await;
}

#[tokio::test]
async fn sends_no_inline_key_over_plaintext() {
    let agent = super::rights::start_agent_with_acls().await;
    agent.store_service_token("edge", "edge", false).await;
    register_on_node(agent.raft_server(), "other", "api-gateway", "edge").await;
    let mut request = watch_request("other", "edge");
    request.metadata_mut().insert(lictor_cluster::message::PLAINTEXT_HEADER, 1_u32.into());
    let relay = crate::relay::Relay::new(agent.running.agent().clone(), CancellationToken::new());
    let request = relay.prepare_forwarded_request(request);
    assert!(!relay.may_record(request.metadata()));
    let mut stream = agent.client.clone().watch(request).await.unwrap().into_inner();
    assert!(next_message(&mut stream).await.snapshot);

    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["shop.test".to_owned()]).unwrap();
    let certificate = json!({"Kind": "inline-certificate", "Name": "shop",
        "Certificate": params.self_signed(&key).unwrap().pem(), "PrivateKey": key.serialize_pem()});
    agent.store_entry(certificate).await;
    let tls = json!({"Certificates": [{"Kind": "inline-certificate", "Name": "shop"}]});
    let listeners = json!([{"Name": "https", "Port": 8443, "Protocol": "http", "TLS": tls}]);
    agent.store_entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners})).await;
    let sent = loop {
        if let Some(it) =
            next_message(&mut stream).await.gateway.and_then(|mut it| it.certificates.pop())
        {
            break String::from_utf8_lossy(&prost::Message::encode_to_vec(&it)).into_owned();
        }
    };
    assert!(sent.contains("<hidden>") && !sent.contains("PRIVATE KEY"));
    let mut local = agent.watch_new("api-gateway", "edge", "edge").await.unwrap();
    assert_eq!(next_message(&mut local).await.gateway.unwrap().certificates.len(), 1);
    drop((stream, local, relay));
    agent.stop().await;
}

/// The agent has no ACLs, so only the ticket limits the calls.
#[tokio::test]
async fn ticket_allows_only_the_stream_and_certificates_of_its_gateway() {
    let agent = TestAgent::start().await;
    for (gateway, service) in [("edge", "db"), ("other", "mail")] {
        let destination = json!({"Addresses": [format!("{service}.test")], "Port": 5432});
        let defaults =
            json!({"Kind": "service-defaults", "Name": service, "Destination": destination});
        agent.store_entry(defaults).await;
        let links = json!([{"Name": service}]);
        let entry = json!({"Kind": "terminating-gateway", "Name": gateway, "Services": links});
        agent.store_entry(entry).await;
    }
    let mut client = agent.client.clone();
    for kind in ["api-gateway", "ingress-gateway", "mesh-gateway", "terminating-gateway"] {
        let registration = json!({"Kind": kind, "ID": "gateway", "Name": "edge", "Port": 8443});
        agent.register(&registration.to_string());
        // A stream ends if the catalog still has the previous kind.
        let is_synced = agent.running.agent().store.wait_for(|state, topics| {
            topics.add(Topic::Service(fold(&"edge".into())));
            let mut instances = state.catalog.instances().map(|it| it.service);
            instances.any(|it| json!(it.kind) == kind).then_some(())
        });
        timeout(Duration::from_secs(10), is_synced).await.unwrap();
        let ticket = agent.issue_ticket("edge-token", "gateway").await;
        let mut stream = client.watch(watch_request("", &ticket)).await.unwrap().into_inner();
        assert!(next_message(&mut stream).await.gateway.is_some(), "{kind}");
        let denied = client.watch(watch_request("other", &ticket)).await.unwrap_err();
        assert_eq!(denied.code(), Code::PermissionDenied, "{kind}");
        for (service, includes_gateway_names, is_allowed) in [
            ("edge", false, true),
            ("edge", true, kind == "ingress-gateway"),
            ("db", false, kind == "terminating-gateway"),
            ("db", true, false),
            ("DB", false, false),
            ("mail", false, false),
            ("web", false, false),
        ] {
            let csr = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap());
            let sign = sign_request(service, csr.unwrap().der().to_vec());
            let sign = with_token(&ticket, SignRequest { includes_gateway_names, ..sign });
            let signed = client.sign(sign).await.map_err(|status| status.code());
            let can_call = signed.map(|it| has_client_usage(&it.get_ref().chain_der[0]));
            let expected =
                if is_allowed { Ok(service == "edge") } else { Err(Code::PermissionDenied) };
            assert_eq!(can_call, expected, "{kind} for {service}");
        }
        let csr = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap());
        let sign = SignRequest {
            is_mesh_gateway: true,
            ..sign_request("edge", csr.unwrap().der().to_vec())
        };
        let signed = client.sign(with_token(&ticket, sign)).await.map_err(|status| status.code());
        let id = signed.map(|it| it.get_ref().spiffe_id.ends_with("/gateway/mesh/dc/dc1"));
        let expected = if kind == "mesh-gateway" { Ok(true) } else { Err(Code::PermissionDenied) };
        assert_eq!(id, expected, "{kind}");
    }
    drop(client);
    agent.stop().await;
}

fn has_client_usage(der: &[u8]) -> bool {
    let (_, leaf) = x509_parser::parse_x509_certificate(der).unwrap();
    leaf.extended_key_usage().unwrap().is_some_and(|it| it.value.client_auth)
}

#[tokio::test]
async fn relay_forwards_the_gateway_of_a_ticket() {
    let (agent, key) = (TestAgent::start().await, crate::gateway::SIGNING_GATEWAY_KEY);
    let relay = crate::relay::Relay::new(agent.running.agent().clone(), CancellationToken::new());
    let mut request = with_token("edge-token", SignRequest::default());
    request.metadata_mut().insert(key, "edge".parse().unwrap());
    let forwarded = relay.prepare_forwarded_request(request);
    assert_eq!(forwarded.metadata().get(key).unwrap().as_bytes(), b"edge");
    drop(relay);
    agent.stop().await;
}
