//! Fixtures for the authorization tests.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, request::Parts};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use lictor_api::{
    SpiffeId,
    mesh::v1::{self, text_match::Comparison},
};
use lictor_sidecar_base::{drain::Drain, outcome::Outcome};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::watch,
};
use tokio_rustls::TlsAcceptor;

use super::{Authorizer, BodySource, Caller, ConfigSource, Connector, Refusal};
use crate::policy::Policy;

pub(super) type TestAuthorizer = Authorizer<TestConfig>;

#[derive(Default)]
pub(super) struct TestConfig {
    policy: watch::Sender<Option<Arc<Policy>>>,
    proxy: watch::Sender<Option<Arc<v1::Proxy>>>,
}

impl ConfigSource for TestConfig {
    fn policy(&self) -> &watch::Sender<Option<Arc<Policy>>> {
        &self.policy
    }

    fn proxy(&self) -> Option<Arc<v1::Proxy>> {
        self.proxy.borrow().clone()
    }
}

/// A request body that has arrived completely.
pub(super) struct TestBody(pub(super) &'static [u8]);

pub(super) const NO_BODY: TestBody = TestBody(b"");

impl BodySource for TestBody {
    async fn read_prefix(&self, limit: usize) -> Result<(Bytes, bool), Outcome> {
        let length = self.0.len();
        Ok((Bytes::from_static(self.0).slice(..limit.min(length)), length <= limit))
    }
}

/// Returns a caller of the service `web`.
pub(crate) fn caller() -> Caller {
    Caller {
        port: None,
        was_admitted: false,
        id: SpiffeId::service("td.consul", "dc1", "web"),
        is_peered: false,
        holder: None,
        address: ([127, 0, 0, 2], 40000).into(),
        local_address: ([127, 0, 0, 1], 20000).into(),
        local_id: SpiffeId::service("td.consul", "dc1", "api"),
    }
}

pub(super) fn request(target: &str, headers: &[(&str, &str)]) -> Parts {
    let mut builder = Request::get(target).header("host", "api.test");
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(()).unwrap().into_parts().0
}

pub(super) fn response(
    status: u16,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Response<Bytes> {
    let mut builder = Response::builder().status(status);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(body.into()).unwrap()
}

pub(super) fn prefix_match(prefix: &str) -> v1::TextMatch {
    v1::TextMatch { comparison: Some(Comparison::Prefix(prefix.to_owned())), ignore_case: false }
}

pub(super) fn path_match(prefix: &str) -> v1::HttpMatch {
    v1::HttpMatch { path: Some(prefix_match(prefix)), ..<_>::default() }
}

pub(super) fn allow_all() -> v1::Intentions {
    v1::Intentions { default_allow: true, ..<_>::default() }
}

/// Returns intentions that decide the requests of [`caller`] with `http`.
pub(super) fn http_intentions(http: v1::HttpIntention) -> v1::Intentions {
    let intention =
        v1::Intention { source: "web".into(), allow: false, precedence: 9, http: Some(http) };
    v1::Intentions { list: vec![intention], ..<_>::default() }
}

pub(super) fn unconfigured_authorizer() -> TestAuthorizer {
    Authorizer::new(Arc::default(), Connector::new(Drain::default(), Arc::default()))
}

pub(super) fn authorizer(intentions: v1::Intentions, proxy: v1::Proxy) -> TestAuthorizer {
    let authorizer = unconfigured_authorizer();
    configure(&authorizer, intentions, proxy);
    authorizer
}

pub(super) fn configure(authorizer: &TestAuthorizer, intentions: v1::Intentions, proxy: v1::Proxy) {
    authorizer.config.proxy.send_replace(Some(Arc::new(proxy)));
    authorizer.config.policy.send_replace(Some(Arc::new(intentions.into())));
}

/// Authorizes a request of [`caller`], and returns it as the application would receive it.
pub(super) async fn authorize(
    authorizer: &TestAuthorizer,
    mut request: Parts,
) -> Result<Parts, Box<Refusal>> {
    authorizer.authorize_request(&caller(), &mut request, &NO_BODY).await?;
    Ok(request)
}

/// Moves the clock forward. It keeps running afterwards, so that real sockets do not time out.
pub(super) async fn skip_time(duration: Duration) {
    tokio::time::pause();
    tokio::time::advance(duration).await;
    tokio::time::resume();
}

/// A server for HTTP/1.1, HTTP/2 and gRPC on a loopback port. It ends with the test's runtime.
pub(super) struct MockServer {
    pub(super) address: SocketAddr,
    response: Mutex<Response<Bytes>>,
    requests: Mutex<Vec<Request<Bytes>>>,
    connections: AtomicUsize,
}

impl MockServer {
    pub(super) async fn start(tls: Option<TlsAcceptor>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            response: Mutex::new(response(404, &[], "")),
            requests: Mutex::default(),
            connections: AtomicUsize::new(0),
        });
        let accepting = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                accepting.connections.fetch_add(1, Ordering::Relaxed);
                match &tls {
                    None => accepting.serve(stream),
                    Some(tls) => {
                        if let Ok(stream) = tls.accept(stream).await {
                            accepting.serve(stream);
                        }
                    }
                }
            }
        });
        server
    }

    pub(super) fn respond_with(&self, response: Response<Bytes>) {
        *self.response.lock().unwrap() = response;
    }

    pub(super) fn requests(&self) -> Vec<Request<Bytes>> {
        self.requests.lock().unwrap().clone()
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    fn serve(self: &Arc<Self>, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let server = Arc::clone(self);
        let service = service_fn(move |request: Request<Incoming>| {
            let server = Arc::clone(&server);
            async move {
                let (head, body) = request.into_parts();
                let request = Request::from_parts(head, body.collect().await.unwrap().to_bytes());
                let response = server.response.lock().unwrap().clone();
                server.requests.lock().unwrap().push(request);
                let trailers = response.headers().get("content-type").and_then(grpc_trailers);
                let trailers = std::future::ready(trailers.map(Ok::<_, !>));
                Ok::<_, !>(response.map(|body| Full::new(body).with_trailers(trailers)))
            }
        });
        tokio::spawn(async move {
            let builder = auto::Builder::new(TokioExecutor::new());
            drop(builder.serve_connection(TokioIo::new(stream), service).await);
        });
    }
}

fn grpc_trailers(content_type: &HeaderValue) -> Option<HeaderMap> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    (content_type == "application/grpc").then_some(trailers)
}
