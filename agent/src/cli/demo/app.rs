//! `lictor demo app`: a small HTTP server that responds with its prefix followed by the responses
//! of its upstreams.
//!
//! Each upstream request uses a new connection, so that each request is load balanced separately.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, bail};
use bytes::Bytes;
use http::{Request, Response, StatusCode, Uri, header::HOST};
use http_body_util::{BodyExt, Empty, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::{error::chain, resolve::lookup_with_port};
use lictor_cli::{Subcommand, output};
use lictor_runtime::{
    Tasks,
    accept::{Accepted, ConnectionLimiter, Connections, WhenFull},
};
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

/// Timeout of one upstream request.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// Grace period at shutdown in which a newly accepted connection can still send its first request.
const REQUEST_DELAY: Duration = Duration::from_millis(100);
/// Maximum time for a change to reach the sidecars.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_PORT: u16 = 8080;
/// Maximum size of an upstream response.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Maximum number of concurrent connections, far more than the demo needs.
const MAX_CONNECTIONS: usize = 256;

/// Flags of `demo app`.
#[derive(Debug, clap::Args)]
pub struct AppCommand {
    /// Address to listen on; the default is port 8080 of all IPv4 and IPv6 addresses
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// Text at the start of each response
    #[arg(long, default_value = "")]
    prefix: String,
    /// URL whose response is appended; repeatable
    #[arg(long)]
    upstream: Vec<Uri>,
}

impl Subcommand for AppCommand {
    const PATH: &'static str = "demo app";
    const ABOUT: &'static str = "Run the demo's sample HTTP application";
    const DETAILS: &'static str = "\
Example:
  lictor demo app -prefix='Corp ' -upstream=http://127.0.0.1:5000";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let address = self.listen.unwrap_or_else(|| match lictor_config::machine::has_ipv6() {
            true => (Ipv6Addr::UNSPECIFIED, DEFAULT_PORT).into(),
            false => (Ipv4Addr::UNSPECIFIED, DEFAULT_PORT).into(),
        });
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("listening on {address}"))?;
        output::print_line(format!("listening on {address}"));
        let tasks = Tasks::new();
        let shutdown = tasks.shutdown().clone();
        let mut terminate = signal(SignalKind::terminate()).context("listening for signals")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("listening for signals")?;
        let signaled = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            shutdown.cancel();
        };
        let app = App { prefix: self.prefix, upstreams: self.upstream, pages: Vec::new() };
        tokio::join!(serve(app, listener, tasks), signaled);
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Debug, Clone)]
pub(super) struct App {
    pub(super) prefix: String,
    pub(super) upstreams: Vec<Uri>,
    /// Further paths, each with its fixed response.
    pub(super) pages: Vec<(&'static str, &'static str)>,
}

/// Serves until `tasks` shuts down, then finishes the requests in flight.
pub(super) async fn serve(app: App, listener: TcpListener, tasks: Tasks) {
    let (app, connections) = (Arc::new(app), Connections::new(&tasks, "demo.connection"));
    let (slots, shutdown) =
        (ConnectionLimiter::new(MAX_CONNECTIONS, WhenFull::Wait), tasks.shutdown().clone());
    let serve = |accepted: Accepted<TcpStream>| {
        let (app, until) = (app.clone(), shutdown.clone());
        async move {
            let Accepted { stream, slot, .. } = accepted;
            let service = service_fn(move |request| {
                let app = app.clone();
                async move { Ok::<_, !>(app.respond(request).await) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(Duration::from_secs(60))
                .serve_connection(TokioIo::new(stream), service);
            tokio::pin!(connection);
            let ending = async {
                until.cancelled().await;
                sleep(REQUEST_DELAY).await;
            };
            let ended = tokio::select! {
                ended = connection.as_mut() => ended,
                () = ending => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "connection ended");
            }
            drop(slot);
        }
    };
    shutdown.run_until_cancelled(connections.accept(&listener, &slots, serve)).await;
    // Close the listener, so that new connections are refused instead of left waiting.
    drop(listener);
    connections.drain(UPSTREAM_TIMEOUT).await;
}

impl App {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (status, text) = match request.uri().path() {
            "/healthz" => (StatusCode::OK, "ok".to_owned()),
            "/" => match self.collect().await {
                Ok(text) => (StatusCode::OK, text),
                Err(error) => (StatusCode::BAD_GATEWAY, chain(error.as_ref()) + "\n"),
            },
            path => match self.pages.iter().find(|page| page.0 == path) {
                Some((_, text)) => (StatusCode::OK, format!("{text}\n")),
                None => (StatusCode::NOT_FOUND, "not found\n".to_owned()),
            },
        };
        let mut response = Response::new(Full::new(Bytes::from(text)));
        *response.status_mut() = status;
        response
    }

    async fn collect(&self) -> anyhow::Result<String> {
        let mut text = self.prefix.clone();
        for upstream in &self.upstreams {
            let (status, body) = fetch(upstream).await?;
            if !status.is_success() {
                bail!("{upstream} returned {}: {}", status.as_u16(), body.trim_end());
            }
            text.push_str(&body);
        }
        Ok(text)
    }
}

/// Sends a GET request over a new connection and returns the status and body.
///
/// # Errors
/// Fails if the connection fails, the request takes longer than [`UPSTREAM_TIMEOUT`], or the body
/// exceeds [`MAX_RESPONSE_BYTES`].
pub(super) async fn fetch(uri: &Uri) -> anyhow::Result<(StatusCode, String)> {
    let fetched = timeout(UPSTREAM_TIMEOUT, fetch_without_timeout(uri)).await;
    fetched
        .unwrap_or_else(|_| bail!("no response within {UPSTREAM_TIMEOUT:?}"))
        .with_context(|| format!("requesting {uri}"))
}

async fn fetch_without_timeout(uri: &Uri) -> anyhow::Result<(StatusCode, String)> {
    let authority = uri.authority().context("the URL has no host")?;
    let addresses = lookup_with_port(authority.host(), authority.port_u16().unwrap_or(80)).await?;
    let stream = TcpStream::connect(&*addresses).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request =
        Request::get(uri.path()).header(HOST, authority.as_str()).body(Empty::<Bytes>::new())?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| anyhow::anyhow!("{error}"))?.to_bytes();
        anyhow::Ok((status, String::from_utf8_lossy(&body).into_owned()))
    };
    // Poll the connection so that the request makes progress. Its result is ignored, because
    // `exchange` reports connection errors.
    let driven = async {
        drop(connection.await);
        std::future::pending().await
    };
    tokio::select! {
        result = exchange => result,
        never = driven => never,
    }
}

/// Repeats a request until `required` consecutive responses are as expected.
pub(super) async fn wait_for_responses(
    url: &Uri,
    required: usize,
    is_expected: impl Fn(StatusCode, &str) -> bool,
) -> anyhow::Result<()> {
    let repeated = async {
        let mut consecutive = 0;
        while consecutive < required {
            if fetch(url).await.is_ok_and(|(status, body)| is_expected(status, &body)) {
                consecutive += 1;
            } else {
                consecutive = 0;
                sleep(Duration::from_millis(10)).await;
            }
        }
    };
    timeout(CHANGE_TIMEOUT, repeated).await.with_context(|| format!("waited {CHANGE_TIMEOUT:?}"))
}
