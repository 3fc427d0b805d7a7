//! Request forwarding, tested with a client agent and a server in one process over real sockets.

mod cached;
mod closed;
mod leaving;
mod lost;
mod names;
mod own_writes;
mod prepared_query;
mod replication;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use lictor_api::server::{
    PROTOCOL_VERSION,
    v1::{self, forward_client::ForwardClient},
};
use lictor_config::{
    RuntimeConfig, Source,
    runtime::{Listen, Rate},
};
use lictor_core::state::{State, view::View};
use lictor_grpc::auto_encrypt::ANONYMOUS_PATHS;
use lictor_http::{Peer, Request, Response, TO_LEADER};
use lictor_runtime::Tasks;
use lictor_telemetry::metrics;
use lictor_transport::{
    MAX_REQUEST_BYTES,
    connections::Connection,
    listener::{RpcLimits, serve},
    servers::KnownServer,
};
use tokio::{
    net::TcpListener,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{ROUTES, api};
use crate::Running;

pub(super) const DEADLINE: Duration = Duration::from_secs(20);

/// A server with an RPC listener, and a client agent that forwards to it.
pub(super) struct ServerClientPair {
    pub(super) server: Running,
    pub(super) client: Running,
    /// The server's entry in the client's server list, which gossip normally provides.
    known: KnownServer,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
}

fn agent_config(name: &str, edit: impl FnOnce(&mut RuntimeConfig)) -> RuntimeConfig {
    let source = Source { node_name: Some(name.to_owned()), ..Source::default() };
    let mut config = lictor_config::build(source, true, Vec::new()).unwrap();
    config.listen = Listen::default();
    (config.server_port, config.serf_lan_port, config.serf_wan_port) = (0, 0, 0);
    config.pretty_json = false;
    config.performance.rpc_hold_timeout = Duration::from_millis(500);
    edit(&mut config);
    config
}

/// Moves an agent to dc2. That datacenter is its own primary, so it needs no route back to dc1.
fn in_dc2(config: &mut RuntimeConfig) {
    (config.datacenter, config.primary_datacenter) = ("dc2".to_owned(), "dc2".to_owned());
}

/// Serves the server's RPC port until `shutdown` is cancelled. Returns the server's address and
/// identity, which tests add to the server lists of other agents.
async fn serve_rpc(
    server: &Running,
    shutdown: &CancellationToken,
) -> (KnownServer, JoinHandle<()>) {
    let agent = server.agent();
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let config = agent.config.load();
    let known = KnownServer {
        datacenter: config.datacenter.clone(),
        name: config.node_name.clone(),
        id: agent.node_id.clone(),
        address: listener.local_addr().unwrap(),
        expect: 1,
        started: 1,
    };
    let routes = lictor_grpc::server_services(&api(server), agent.server().unwrap(), shutdown);
    let bounds = RpcLimits::new(&config, ANONYMOUS_PATHS);
    let (tls, tasks) = (agent.tls.rpc.clone(), Tasks::until(shutdown.clone()));
    (known, tokio::spawn(serve(listener, tls, routes, bounds, tasks)))
}

impl ServerClientPair {
    pub(super) async fn start() -> Self {
        Self::start_with(|_| {}, |_| {}).await
    }

    pub(super) async fn start_with(
        server: impl FnOnce(&mut RuntimeConfig),
        client: impl FnOnce(&mut RuntimeConfig),
    ) -> Self {
        let server = Running::start(agent_config("server-one", server), ROUTES).await.unwrap();
        let shutdown = CancellationToken::new();
        let (known, serving) = serve_rpc(&server, &shutdown).await;
        let client = agent_config("client-one", |config| {
            config.server = false;
            client(config);
        });
        let client = Running::start(client, ROUTES).await.unwrap();
        let pair = Self { server, client, known, shutdown, serving };
        pair.until(async || pair.send("GET /v1/status/leader").await.status == 200).await;
        pair
    }

    /// Waits until a condition holds, refreshing the client's server list meanwhile.
    pub(super) async fn until(&self, holds: impl AsyncFn() -> bool) {
        let deadline = Instant::now() + DEADLINE;
        self.refresh_servers();
        while !holds().await {
            assert!(Instant::now() < deadline, "timed out waiting for the condition");
            tokio::task::yield_now().await;
            self.refresh_servers();
        }
    }

    /// Tells the client agent the server's address. Tests call this repeatedly, because the client
    /// agent has no gossip pool and so replaces its server list with an empty one shortly after
    /// startup.
    pub(super) fn refresh_servers(&self) {
        self.client.agent().forwarder.servers().replace(vec![self.known.clone()]);
    }

    /// Sends an HTTP request to the client agent. `request` has the form `"METHOD /path"`.
    pub(super) async fn send(&self, request: &str) -> Response {
        self.refresh_servers();
        send(&self.client, request, &[], "").await
    }

    /// Registers `body` in the catalog through the server's `/v1/catalog/register` endpoint.
    pub(super) async fn register(&self, body: &str) {
        let response = send(&self.server, "PUT /v1/catalog/register", &[], body).await;
        assert_eq!(response.status, 200, "{response:?}");
    }

    /// Stops the RPC listener, so that the client cannot reach any server.
    pub(super) async fn disconnect(&mut self) {
        self.shutdown.cancel();
        (&mut self.serving).await.unwrap();
    }

    pub(super) async fn stop(self) {
        self.client.shutdown().await;
        self.shutdown.cancel();
        if !self.serving.is_finished() {
            self.serving.await.unwrap();
        }
        self.server.shutdown().await;
    }
}

/// Sends `"METHOD /path"` to an agent in process, bypassing its listeners.
pub(super) async fn send(
    agent: &Running,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Response {
    let (method, uri) = request.split_once(' ').unwrap();
    let mut head = ::http::Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        head = head.header(*name, *value);
    }
    let (head, ()) = head.body(()).unwrap().into_parts();
    let body = Bytes::copy_from_slice(body.as_bytes());
    api(agent).handle(Request::new(head, body, Peer::Unix).unwrap()).await
}

pub(super) fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers.get(name).map(|value| value.to_str().unwrap())
}

fn text(response: &Response) -> &str {
    std::str::from_utf8(&response.body).unwrap()
}

/// Returns the string at JSON `pointer` in each element of a list response.
fn json_field_values(response: &Response, pointer: &str) -> Vec<String> {
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&response.body).unwrap();
    rows.iter().map(|row| row.pointer(pointer).unwrap().as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn near_agent_parameter_sorts_from_the_agent_that_received_the_request() {
    let pair = ServerClientPair::start().await;
    let place = |node: &str, x: f64| {
        format!(
            r#"{{"Node":"{node}","Coord":{{"Vec":[{x},0,0,0,0,0,0,0],"Error":1,"Adjustment":0,"Height":0.00001}}}}"#
        )
    };
    for (node, x) in [("client-one", 0.3), ("far", 0.0), ("close", 0.31), ("server-one", 0.0)] {
        pair.register(&format!(r#"{{"Node":"{node}","Address":"10.0.0.1"}}"#)).await;
        let put = "PUT /v1/coordinate/update";
        assert_eq!(send(&pair.server, put, &[], &place(node, x)).await.status, 200);
    }
    let first = async |near: &str| {
        let response = pair.send(&format!("GET /v1/catalog/nodes?{near}")).await;
        json_field_values(&response, "/Node")[..2].to_vec()
    };
    let near_client = ["client-one", "close"];
    pair.until(async || first("near=client-one").await == near_client).await;
    for same in ["near=_agent", "near=%5Fagent", "pretty&near=_agent"] {
        assert_eq!(first(same).await, near_client, "{same}");
    }
    let at_server = send(&pair.server, "GET /v1/catalog/nodes?near=_agent", &[], "").await;
    assert_ne!(json_field_values(&at_server, "/Node")[..2], near_client);
    pair.stop().await;
}

#[tokio::test]
async fn default_intention_policy_comes_from_servers() {
    let pair =
        ServerClientPair::start_with(|config| config.connect.default_allow = false, |_| {}).await;
    let list = pair.send("GET /v1/connect/intentions").await;
    assert_eq!(header(&list, "x-lictor-default-intention-policy"), Some("deny"));
    pair.stop().await;
}

#[tokio::test]
async fn session_node_defaults_to_receiving_agent() {
    let pair = ServerClientPair::start().await;
    for node in ["client-one", "server-one"] {
        pair.register(&format!(r#"{{"Node":"{node}","Address":"10.0.0.1"}}"#)).await;
    }
    let create = async |body: &str| {
        pair.refresh_servers();
        let created = send(&pair.client, "PUT /v1/session/create", &[], body).await;
        let created: serde_json::Value = serde_json::from_slice(&created.body).unwrap();
        let info = format!("GET /v1/session/info/{}", created["ID"].as_str().unwrap());
        json_field_values(&send(&pair.server, &info, &[], "").await, "/Node").remove(0)
    };
    for (body, node) in [
        (r#"{"NodeChecks":[]}"#, "client-one"),
        (r#"{"node":"","NodeChecks":[]}"#, "client-one"),
        (r#"{"node":"server-one","NodeChecks":[]}"#, "server-one"),
    ] {
        assert_eq!(create(body).await, node, "{body}");
    }
    pair.refresh_servers();
    let rejected = send(&pair.client, "PUT /v1/session/create", &[], "[").await;
    assert_eq!(rejected.status, 400, "{}", text(&rejected));
    pair.stop().await;
}

#[tokio::test]
async fn service_rejected_by_quota_does_not_block_other_catalog_updates() {
    let pair =
        ServerClientPair::start_with(|config| config.limits.quotas.services = 2, |_| {}).await;
    let at_server = async |path: &str, column_of: &str| {
        json_field_values(&send(&pair.server, &format!("GET {path}"), &[], "").await, column_of)
    };
    // The server's built-in `consul` service counts toward the service quota, so wait until it is
    // registered.
    let consul = "/v1/catalog/service/consul";
    pair.until(async || at_server(consul, "/ServiceID").await.len() == 1).await;
    let register = "PUT /v1/agent/service/register";
    let web = async || at_server("/v1/health/checks/web", "/Status").await;
    send(&pair.client, register, &[], r#"{"Name":"web","Check":{"TTL":"1h"}}"#).await;
    pair.until(async || web().await == ["critical"]).await;
    send(&pair.client, register, &[], r#"{"Name":"db"}"#).await;
    let is_refused = || {
        let rejection = pair.client.agent().local.refusal();
        rejection.is_some_and(|reason| reason.contains("limits.quotas.services is 2"))
    };
    pair.until(async || is_refused()).await;
    assert_eq!(pair.send("PUT /v1/agent/check/pass/service:web").await.status, 200);
    pair.until(async || web().await == ["passing"]).await;
    pair.stop().await;
}

#[tokio::test]
async fn rpc_rate_setting_limits_requests_forwarded_by_client_agent() {
    let limit = |config: &mut RuntimeConfig| {
        config.limits.rpc_rate = Some(Rate { per_second: 0.0, burst: 3.0 });
    };
    let client = Running::start(
        agent_config("client-one", |config| {
            config.server = false;
            limit(config);
        }),
        ROUTES,
    );
    let client = client.await.unwrap();
    for _ in 0..3 {
        let response = send(&client, "GET /v1/kv/a", &[], "").await;
        assert_eq!((response.status.as_u16(), text(&response)), (500, "No known Consul servers"));
    }
    let exceeded = metrics::CLIENT_RPC_EXCEEDED.total();
    let rejected = send(&client, "GET /v1/kv/a", &[], "").await;
    assert_eq!((rejected.status.as_u16(), text(&rejected)), (429, "RPC rate limit exceeded"));
    assert!(metrics::CLIENT_RPC_EXCEEDED.total() > exceeded);
    let own = send(&client, "GET /v1/agent/self", &[], "").await;
    assert_eq!(own.status, 200, "local requests are not rate limited");
    client.shutdown().await;
    // `limits.rpc_rate` applies only to client agents, so a server with that limit accepts every
    // request.
    let pair = ServerClientPair::start_with(limit, |_| {}).await;
    for _ in 0..5 {
        assert_eq!(pair.send("GET /v1/kv/a").await.status, 404);
    }
    pair.stop().await;
}

#[tokio::test]
async fn translates_remote_datacenter_addresses_to_wan() {
    // Send the requests to a server in dc1, because client agents never connect to another
    // datacenter directly.
    for translates in [true, false] {
        let far = Running::start(agent_config("far-one", in_dc2), ROUTES).await.unwrap();
        let register = r#"{"Node":"n1","Address":"10.0.0.1","TaggedAddresses":{"wan":"1.2.3.4"},
            "Service":{"Service":"web","Address":"10.0.0.9","Port":80,
                       "TaggedAddresses":{"wan":{"Address":"1.2.3.9","Port":8080}}}}"#;
        assert_eq!(send(&far, "PUT /v1/catalog/register", &[], register).await.status, 200);
        let near = agent_config("near-one", |config| config.translate_wan_addrs = translates);
        let near = Running::start(near, ROUTES).await.unwrap();
        let shutdown = CancellationToken::new();
        let (known, serving) = serve_rpc(&far, &shutdown).await;
        let from_dc2 = async |path: &str| {
            let deadline = Instant::now() + DEADLINE;
            loop {
                near.agent().forwarder.servers().replace(vec![known.clone()]);
                let answer = send(&near, &format!("GET {path}?dc=dc2"), &[], "").await;
                if answer.status == 200 {
                    return answer;
                }
                assert!(Instant::now() < deadline, "{path}: {answer:?}");
                tokio::task::yield_now().await;
            }
        };
        let health = from_dc2("/v1/health/service/web").await;
        let expected = if translates { ["1.2.3.4", "1.2.3.9"] } else { ["10.0.0.1", "10.0.0.9"] };
        let shown = ["/Node/Address", "/Service/Address"]
            .map(|at| json_field_values(&health, at).remove(0));
        assert_eq!(shown, expected);
        let translated = header(&health, "x-consul-translate-addresses");
        assert_eq!(translated, translates.then_some("true"));
        let rows = json_field_values(&from_dc2("/v1/catalog/service/web").await, "/ServiceAddress");
        assert_eq!(rows, [expected[1]]);
        let message = dns_question("web.service.dc2.consul.");
        let question = v1::DnsRequest { message, wan: translates, ..Default::default() };
        let answer = near.agent().forwarder.dns("dc2", question).await.unwrap();
        assert_eq!(dns_address(&answer), expected[1]);
        // Build the DNS query that a client agent in dc1 would forward to its server.
        let query = lictor_dns::ForwardedQuery {
            packet: dns_question("web.service.dc2.consul."),
            transport: lictor_dns::truncate::Transport::Udp,
            wan: translates,
            domain: String::new(),
            settings: None,
            token_hash: None,
            token: None,
            origin: lictor_cluster::message::Origin::default(),
        };
        let (zone, executor) = (near.agent().dns.load_full(), near.agent().executor());
        near.agent().forwarder.servers().replace(vec![known.clone()]);
        let answer = lictor_dns::answer_forwarded(query, &zone, &executor).await.unwrap();
        assert_eq!(dns_address(&answer), expected[1]);
        near.shutdown().await;
        shutdown.cancel();
        serving.await.unwrap();
        far.shutdown().await;
    }
}

#[tokio::test]
async fn forwarding_loop_stops_at_hop_limit() {
    let pair = ServerClientPair::start().await;
    // The server's list maps dc9 to its own address, so it forwards to itself.
    let itself = KnownServer { datacenter: "dc9".to_owned(), ..pair.known.clone() };
    let cross_dc = metrics::RPC_CROSS_DC.with(&["dc9"]);
    let before = cross_dc.total();
    let forwarded = async {
        loop {
            pair.server.agent().forwarder.servers().replace(vec![itself.clone()]);
            let response = send(&pair.server, "GET /v1/catalog/nodes?dc=dc9", &[], "").await;
            if pair.server.agent().forwarder.servers().datacenters() == ["dc9"] {
                return response;
            }
        }
    };
    let response = timeout(DEADLINE, forwarded).await.expect("the loop ends");
    assert_eq!((response.status.as_u16(), text(&response)), (500, "No path to datacenter"));
    assert!(cross_dc.total() >= before + 2, "{}", cross_dc.total() - before);
    pair.stop().await;
}

#[tokio::test]
async fn ignores_hop_header_from_client() {
    let pair = ServerClientPair::start().await;
    pair.refresh_servers();
    let hops = [("x-lictor-hops", "200")];
    assert_eq!(send(&pair.client, "GET /v1/kv/a", &hops, "").await.status, 404);
    pair.stop().await;
}

#[tokio::test]
async fn forwarded_response_has_date_header() {
    let pair = ServerClientPair::start().await;
    let response = pair.send("GET /v1/status/leader").await;
    assert!(header(&response, "date").is_some_and(|date| date.ends_with(" GMT")));
    pair.stop().await;
}

#[tokio::test]
async fn oversized_forwarded_request_reports_limit() {
    let pair = ServerClientPair::start().await;
    let head = ::http::Request::put("/v1/snapshot").body(()).unwrap().into_parts().0;
    let request = Request::new(head, vec![0; MAX_REQUEST_BYTES].into(), Peer::Unix).unwrap();
    pair.refresh_servers();
    let rejected = api(&pair.client).handle(request).await;
    assert_eq!(
        (rejected.status.as_u16(), text(&rejected)),
        (
            500,
            "the request is larger than the 67108864 bytes that agents forward; contact a server directly"
        )
    );
    pair.stop().await;
}

fn dns_question(name: &str) -> Bytes {
    use hickory_proto::{
        op::{Message, MessageType, OpCode, Query},
        rr::{Name, RecordType},
    };
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message.to_vec().unwrap().into()
}

fn dns_address(answer: &[u8]) -> String {
    let message = hickory_proto::op::Message::from_vec(answer).unwrap();
    let record = message.answers.first().expect("an answer");
    record.data.to_string()
}

#[tokio::test]
async fn rejects_forwarded_requests_to_agent_local_routes() {
    let pair = ServerClientPair::start().await;
    let forwarder = &pair.client.agent().forwarder;
    let about_agent = ROUTES.iter().filter(|route| route.agent_local);
    for (route, action) in
        about_agent.flat_map(|route| route.methods.iter().map(move |action| (route, action)))
    {
        let head = ::http::Request::builder().method(&action.method).uri(route.path);
        let (head, ()) = head.header(TO_LEADER, "1").body(()).unwrap().into_parts();
        let request = Request::new(head, Bytes::from_static(b"{}"), Peer::Unix).unwrap();
        pair.refresh_servers();
        let response = forwarder.http("dc1", &request, Duration::ZERO).await.unwrap();
        assert_eq!(response.status, 403, "{} {}", action.method, route.path);
        assert!(text(&response).contains(route.path), "{}", text(&response));
    }
    for request in ["GET /v1/snapshot", "GET /v1/agent/connect/ca/leaf/web"] {
        assert_eq!(pair.send(request).await.status, 200, "{request}");
    }
    pair.stop().await;
}

#[tokio::test]
async fn rejected_change_of_an_instance_does_not_freeze_its_health() {
    let pair = ServerClientPair::start_with(|it| it.limits.quotas.checks = 3, |_| {}).await;
    let register = async |tag: &str, count| {
        let checks = (0..count).map(
            |it| serde_json::json!({"CheckID": format!("c{it}"), "TTL": "1h", "Status": "passing"}),
        );
        let body =
            serde_json::json!({"Name": "web", "Tags": [tag], "Checks": Vec::from_iter(checks)});
        assert_eq!(
            send(&pair.client, "PUT /v1/agent/service/register", &[], &body.to_string())
                .await
                .status,
            200
        );
    };
    let has =
        async |status: &str| text(&pair.send("GET /v1/health/checks/web").await).contains(status);
    register("old", 1).await;
    pair.until(async || has("passing").await).await;
    register("new", 5).await;
    pair.until(async || pair.client.agent().local.refusal().is_some()).await;
    for (verb, status) in [("fail", "critical"), ("pass", "passing")] {
        assert_eq!(pair.send(&format!("PUT /v1/agent/check/{verb}/c0")).await.status, 200);
        pair.until(async || has(status).await).await;
    }
    pair.stop().await;
}
