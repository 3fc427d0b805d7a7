//! Tests of the HTTP API over real sockets, with an in-memory agent and a hyper client.

pub(crate) mod access;
mod acl;
mod agent;
mod audit;
mod blocked;
mod browser;
mod catalog;
mod claim;
mod config_entry;
mod connect;
mod forward;
mod gateway_record;
mod gossip;
mod health;
mod kv;
mod limits;
mod login;
mod managed_entry;
mod metrics;
mod monitor;
mod observed;
mod operator;
mod pprof;
mod prepared_query;
mod read_back;
mod remote_exec;
mod rename;
mod rights;
mod rules;
mod secrets;
mod service_route;
mod session;
mod sidecar_status;
mod sizes;
mod snapshot;
mod teams;
mod txn;
mod ui;
mod visibility;
mod watch;

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use lictor_config::{RuntimeConfig, Source, runtime::Listen};
use lictor_http::{
    Api,
    endpoints::ROUTES,
    server::{Listener, ServerLimits, serve},
};
use serde_json::Value;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::Running;

/// Returns a handle for calling an agent's HTTP API in process, bypassing its listeners.
fn api(running: &Running) -> Api {
    Api { agent: running.agent().clone(), routes: ROUTES }
}

/// The store waiters of an idle agent's own tasks, such as session expiry, counted once per topic.
const BACKGROUND_WAITERS: usize = 10;

/// An in-memory agent that serves HTTP on an ephemeral port.
struct TestAgent {
    running: Running,
    address: SocketAddr,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
}

/// A fully buffered HTTP response.
struct TestResponse {
    status: u16,
    headers: http::HeaderMap,
    body: Bytes,
}

impl TestResponse {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.text()))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    fn index(&self) -> u64 {
        self.header("x-consul-index").unwrap().parse().unwrap()
    }

    /// Returns the body with Raft indexes replaced by `N`.
    fn text_with_masked_indexes(&self) -> String {
        let indexes = regex::Regex::new(r#""(Create|Modify)Index":\d+"#).unwrap();
        indexes.replace_all(self.text(), "\"${1}Index\":N").into_owned()
    }
}

impl TestAgent {
    async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    async fn start_with(edit: impl FnOnce(&mut RuntimeConfig)) -> Self {
        Self::start_with_limits(ServerLimits::default(), edit).await
    }

    async fn start_with_limits(
        bounds: ServerLimits,
        edit: impl FnOnce(&mut RuntimeConfig),
    ) -> Self {
        let source = Source { node_name: Some("agent-one".into()), ..Source::default() };
        let mut config = lictor_config::build(source, true, Vec::new()).unwrap();
        config.listen = Listen::default();
        config.server_port = 0;
        (config.serf_lan_port, config.serf_wan_port) = (0, 0);
        config.pretty_json = false;
        edit(&mut config);
        let api_server = || Ok(lictor_testing::kubernetes::client());
        let running = Running::start_with_kubernetes(api_server, config, ROUTES).await.unwrap();
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let listeners = vec![Listener::Tcp(listener)];
        let tasks = lictor_runtime::Tasks::until(shutdown.clone());
        let serving = tokio::spawn(serve(api(&running), listeners, None, bounds, tasks));
        Self { running, address, shutdown, serving }
    }

    async fn stop(self) {
        self.shutdown.cancel();
        self.serving.await.unwrap();
        self.running.shutdown().await;
    }

    /// Waits until a blocking query is waiting for a change in the store. Call it before the request
    /// can arrive.
    async fn wait_for_blocked_query(&self) {
        let store = &self.running.agent().store;
        // With an outdated constant, this function would return before the request arrives.
        let idle = store.waiter_count();
        assert!(idle <= BACKGROUND_WAITERS, "raise BACKGROUND_WAITERS to {idle}");
        let deadline = Instant::now() + Duration::from_secs(10);
        while store.waiter_count() <= BACKGROUND_WAITERS {
            assert!(Instant::now() < deadline, "no query is blocking");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Sends an HTTP request with a body to the agent. `request` has the form `"METHOD /path"`.
    async fn send(&self, request: &str, body: impl Into<Bytes>) -> TestResponse {
        self.send_with(request, &[], body).await
    }

    async fn send_with(
        &self,
        request: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> TestResponse {
        let (method, path) = request.split_once(' ').unwrap();
        let mut request =
            http::Request::builder().method(method).uri(path).header("host", "lictor");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).unwrap();
        let stream = TcpStream::connect(self.address).await.unwrap();
        let (mut client, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        let connection = tokio::spawn(connection);
        let (head, body) = client.send_request(request).await.unwrap().into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        drop(client);
        connection.await.unwrap().unwrap();
        TestResponse { status: head.status.as_u16(), headers: head.headers, body }
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send(&format!("GET {path}"), "").await
    }

    /// Sends a request and asserts the status, the body and the given headers.
    async fn check(
        &self,
        request: &str,
        body: &str,
        status: u16,
        headers: &[(&str, &str)],
        expected: &str,
    ) {
        let response = self.send(request, body.to_owned()).await;
        assert_eq!(
            (response.status, &*response.text_with_masked_indexes()),
            (status, expected),
            "{request} {body}"
        );
        for (name, value) in headers {
            assert_eq!(response.header(name), Some(*value), "{request}: {name}");
        }
    }

    /// Registers node `foo` with two instances of `redis` and their checks.
    async fn register_redis(&self) {
        for (id, tag, status) in [("redis1", "v1", "passing"), ("redis2", "v2", "warning")] {
            let body = format!(
                r#"{{"Node":"foo","Address":"192.168.10.10","NodeMeta":{{"os":"linux"}},
                    "Service":{{"ID":"{id}","Service":"redis","Tags":["{tag}","x"],"Port":6379,
                                "Meta":{{"version":"{tag}"}}}},
                    "Check":{{"CheckID":"{id}-check","Name":"check of {id}","Status":"{status}",
                              "ServiceID":"{id}"}}}}"#
            );
            self.check("PUT /v1/catalog/register", &body, 200, &[], "true").await;
        }
    }
}

const JSON: (&str, &str) = ("content-type", "application/json");
const TEXT: (&str, &str) = ("content-type", "text/plain; charset=utf-8");
