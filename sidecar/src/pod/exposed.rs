//! Ports that forward kubelet's probes to an application that kubelet cannot reach directly.
//!
//! Any client in the cluster can reach these ports without a certificate.
//!
//! INVARIANT: a client can learn only three things:
//!
//! - the status of a GET of one path, after the application's redirects on the same port;
//! - whether a port of the application is open;
//! - the response to a gRPC health check.
//!
//! No other request, response body or protocol passes through.

use std::{
    convert::Infallible,
    net::{Ipv6Addr, SocketAddr},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use hyper::{
    body::Incoming, client::conn::http2, rt::Executor, server::conn::http2::Builder,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use lictor_runtime::{
    Tasks,
    accept::{Accepted, Connections},
};
use percent_encoding::percent_decode_str;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS, serve};
use crate::{
    admin::{
        admin_http::{RequestHandler, ResponseFuture, connection_slots, not_found, text_response},
        open,
    },
    error::Error,
    net::{
        fetch::{self, Failure},
        listener::bind,
        pod_ip,
        ports::Port,
    },
};

/// Maximum duration of a probe. kubelet's own timeout is usually one second.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks that the application is listening, or that a port is free.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The method that gRPC probes call ("GRPC Health Checking Protocol").
const GRPC_HEALTH_CHECK_PATH: &str = "/grpc.health.v1.Health/Check";
/// HTTP/2 window for a health check request, which holds only a service name.
const HEALTH_CHECK_WINDOW_BYTES: u32 = 4096;
/// Headers that are removed from a probe. They describe the connection or a body, or make
/// frameworks override the request's method or path.
const STRIPPED_HEADERS: [&str; 11] = [
    "content-length",
    "expect",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-original-url",
    "x-rewrite-url",
];

/// A port on which the sidecar accepts kubelet's probes, and the application address to which it
/// forwards them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposed {
    port: u16,
    application: SocketAddr,
    /// The HTTP path, without a query. `None` for TCP and gRPC probes.
    path: Option<String>,
}

/// Error returned when parsing an [`Exposed`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither PORT=http://ADDRESS:PORT/PATH nor PORT=tcp://ADDRESS:PORT")]
pub struct InvalidExposed(String);

impl FromStr for Exposed {
    type Err = InvalidExposed;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (port, target) = text.split_once('=')?;
            let port = port.parse().ok().filter(|port| *port > 0)?;
            let (scheme, target) = target.split_once("://")?;
            let (application, path) = target.split_at(target.find('/').unwrap_or(target.len()));
            let path = match (scheme, path) {
                ("http", "") => Some("/".to_owned()),
                // Do not validate the path. An invalid probe path in the pod spec must not keep the
                // sidecar from starting.
                ("http", path) => path.split('?').next().map(str::to_owned),
                ("tcp", "") => None,
                _ => return None,
            };
            Some(Self { port, application: application.parse().ok()?, path })
        };
        parse().ok_or_else(|| InvalidExposed(text.to_owned()))
    }
}

impl Exposed {
    /// Serves the port until the process exits.
    ///
    /// # Errors
    /// The port is in use.
    pub(super) fn open(self, tasks: &Tasks, connections: &Connections) -> Result<(), Error> {
        let Self { port, application, path } = self;
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        let connections = connections.clone();
        if let Some(path) = path {
            let listener = open("probe", address)?;
            let pages: RequestHandler =
                Arc::new(move |request| forward_http_probe(request, application, &path));
            serve(tasks, "probe", listener, connections, PROBE_TIMEOUT, pages);
        } else {
            tasks.spawn_until_shutdown("probe", async move {
                match mirror_application_port(address, application, connections).await {}
            });
        }
        Ok(())
    }
}

/// Forwards a GET request for `path` to the application, including any query string. The response
/// has the application's status code and no body.
fn forward_http_probe(request: Parts, application: SocketAddr, path: &str) -> ResponseFuture {
    // Compare decoded paths, because kubelet, the webhook and the pod's author may each
    // percent-encode different characters.
    let is_exposed_path = percent_decode_str(request.uri.path()).eq(percent_decode_str(path));
    if request.method != Method::GET || !is_exposed_path {
        return not_found();
    }
    Box::pin(async move {
        let status = fetch_status(request, application).await.unwrap_or_else(|error| {
            tracing::debug!(%application, %error, "failed to forward a probe");
            StatusCode::BAD_GATEWAY
        });
        // Report a redirect that was not followed as 200, because kubelet counts it as a success.
        let status = if status.is_redirection() { StatusCode::OK } else { status };
        text_response(status, "").await
    })
}

async fn fetch_status(mut request: Parts, application: SocketAddr) -> Result<StatusCode, Failure> {
    for name in STRIPPED_HEADERS {
        request.headers.remove(name);
    }
    request.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
    let origin = probe_origin_url(&request)?;
    let get = |to: SocketAddr| fetch::get(to, &origin, target, &request.headers, 0);
    Ok(pod_ip::with_fallback(application, get).await?.status())
}

/// Returns the origin that redirects must match to be followed. As in kubelet, this is the pod's
/// address. If the probe sets a custom `Host` header, returns a placeholder, because kubelet does
/// not follow absolute redirects to that host.
fn probe_origin_url(request: &Parts) -> Result<Url, url::ParseError> {
    let host = request.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    match host.and_then(|host| host.parse::<SocketAddr>().ok()) {
        Some(pod) => Url::parse(&format!("http://{pod}")),
        None => Url::parse("http://pod.invalid"),
    }
}

/// Listens on `address` only while the application is listening on its own port.
///
/// The kernel accepts a TCP probe before this process sees the connection. Closing the port is
/// therefore the only way to make a TCP probe fail.
async fn mirror_application_port(
    address: SocketAddr,
    application: SocketAddr,
    connections: Connections,
) -> Infallible {
    let mut was_free = true;
    loop {
        while pod_ip::connect(application).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        match bind(address) {
            Ok(listener) => {
                was_free = true;
                serve_until_app_closes(&listener, application, &connections).await;
            }
            Err(error) => {
                if was_free {
                    tracing::error!(%error, "failed to listen for probes, retrying");
                }
                was_free = false;
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Serves kubelet's TCP and gRPC probes, and returns when the application's port is found closed.
async fn serve_until_app_closes(
    listener: &Port,
    application: SocketAddr,
    connections: &Connections,
) {
    let closed = CancellationToken::new();
    let slots = connection_slots(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS);
    let serve = |accepted: Accepted<TcpStream>| {
        let (streams, closed) = (StreamExecutor(connections.clone()), closed.clone());
        async move {
            let Accepted { stream, slot: Some(_slot), .. } = accepted else { return };
            if pod_ip::connect(application).await.is_err() {
                closed.cancel();
                return;
            }
            let check = {
                let streams = streams.clone();
                service_fn(move |request| {
                    forward_grpc_health_check(request, application, streams.clone())
                })
            };
            let connection = Builder::new(streams)
                .max_concurrent_streams(1)
                .initial_stream_window_size(HEALTH_CHECK_WINDOW_BYTES)
                .serve_connection(TokioIo::new(stream), check);
            // A TCP probe sends no request. hyper reports an error, but the probe has succeeded.
            if let Ok(Err(error)) = timeout(PROBE_TIMEOUT, connection).await {
                tracing::trace!(%error, "probe connection closed without a health check");
            }
        }
    };
    closed.run_until_cancelled(connections.accept(listener, &slots, serve)).await;
}

/// Forwards a gRPC health check, and nothing else.
async fn forward_grpc_health_check(
    request: Request<Incoming>,
    application: SocketAddr,
    streams: StreamExecutor,
) -> Result<Response<Incoming>, Failure> {
    if request.uri().path() != GRPC_HEALTH_CHECK_PATH {
        return Err("only health checks are forwarded".into());
    }
    let stream = TokioIo::new(pod_ip::connect(application).await?);
    let (mut sender, connection) =
        http2::handshake::<_, _, Incoming>(streams.clone(), stream).await?;
    streams.execute(async move {
        // Ignore the connection's error, because the pending request fails with it too.
        drop(connection.await);
    });
    Ok(sender.send_request(request).await?)
}

/// Runs hyper's per-stream tasks.
#[derive(Debug, Clone)]
struct StreamExecutor(Connections);

impl<F> Executor<F> for StreamExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_targets_and_rejects_others() {
        let exposed: Exposed = "20300=http://127.0.0.1:8080/healthz?full".parse().unwrap();
        assert_eq!(exposed.path.as_deref(), Some("/healthz"));
        let exposed: Exposed = "20302=http://127.0.0.1:8080/a b%2C".parse().unwrap();
        assert_eq!(exposed.path.as_deref(), Some("/a b%2C"));
        let exposed: Exposed = "20301=tcp://[::1]:9000".parse().unwrap();
        assert_eq!((exposed.port, exposed.path), (20301, None));
        for text in [
            "",
            "http://127.0.0.1:8080/",
            "0=http://127.0.0.1:8080/",
            "1=http://app:8080/",
            "1=https://127.0.0.1:8080/",
            "1=tcp://127.0.0.1:8080/path",
            "1=http://127.0.0.1/",
        ] {
            let refused = text.parse::<Exposed>().unwrap_err();
            assert!(refused.to_string().starts_with(&format!("{text:?} is neither")), "{refused}");
        }
    }
}
