//! An instance's application. It responds with its name on one line. For a path that ends with
//! `Stream`, it repeats that line until the caller leaves. A TCP request is a path on one line.

use std::{
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use bytes::Bytes;
use harness::{Machine, local::Local};
use http::{HeaderMap, HeaderName, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    body::{Body, Frame, Incoming},
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::{interval, sleep},
};
use tokio_stream::{Stream, StreamExt as _, wrappers::IntervalStream};

use super::{
    balancing::{Defect, SLOW_RESPONSE_TIME},
    topology::{Instance, Protocol},
};

const STREAM_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// The compression flag and the length that precede a gRPC message.
pub(super) const GRPC_PREFIX_BYTES: usize = 5;

pub(super) struct Application {
    machine: Local,
    task: JoinHandle<()>,
    pub(super) is_hung: watch::Sender<bool>,
    pub(super) defect: watch::Sender<Option<Defect>>,
    /// A local address, and the time from which its HTTP requests fail.
    pub(super) retired: watch::Sender<Option<(IpAddr, Instant)>>,
}

impl Application {
    pub(super) fn start(machine: &Machine, instance: Instance) -> Self {
        let address = (machine.family().wildcard(), instance.port());
        let machine = machine.local();
        let listener = machine.run(TcpListener::bind(address)).unwrap();
        let (is_hung, hang) = watch::channel(false);
        let (defect, defects) = watch::channel(None);
        let (retired, retirement) = watch::channel(None);
        let task = machine.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(serve(
                    stream,
                    instance,
                    hang.clone(),
                    defects.clone(),
                    retirement.clone(),
                ));
            }
        });
        Self { machine, task, is_hung, defect, retired }
    }

    /// Starts an unrelated program, which closes every connection.
    pub(super) fn close_all(machine: &Machine, listener: TcpListener) -> Self {
        let machine = machine.local();
        let task = machine.spawn(async move { while listener.accept().await.is_ok() {} });
        let (is_hung, defect, retired) = Default::default();
        Self { machine, task, is_hung, defect, retired }
    }

    /// Closes the port and all connections.
    pub(super) fn kill(self) {
        self.task.abort();
        drop(self.machine.run(self.task));
    }
}

async fn serve(
    stream: TcpStream,
    instance: Instance,
    mut hang: watch::Receiver<bool>,
    defect: watch::Receiver<Option<Defect>>,
    retired: watch::Receiver<Option<(IpAddr, Instant)>>,
) -> anyhow::Result<()> {
    hang.wait_for(|is_hung| !is_hung || instance.0.protocol() != Protocol::Tcp).await?;
    stream.set_nodelay(true)?;
    let local = stream.local_addr()?.ip();
    let service = service_fn(move |request| {
        let is_retired =
            retired.borrow().is_some_and(|(ip, at)| ip == local && at < Instant::now());
        respond(
            request,
            instance,
            hang.clone(),
            *defect.borrow(),
            if is_retired { 410 } else { 200 },
        )
    });
    match instance.0.protocol() {
        Protocol::Tcp => serve_tcp(stream, instance).await?,
        Protocol::Http => {
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).await?;
        }
        Protocol::Grpc => {
            let builder = http2::Builder::new(TokioExecutor::new());
            builder.serve_connection(TokioIo::new(stream), service).await?;
        }
    }
    Ok(())
}

async fn serve_tcp(stream: TcpStream, instance: Instance) -> io::Result<()> {
    let (mut stream, mut path) = (BufReader::new(stream), String::new());
    if stream.read_line(&mut path).await? > 0 {
        let mut messages = messages(instance, path.trim_end());
        while let Some(message) = messages.next().await {
            stream.write_all(&message).await?;
        }
    }
    Ok(())
}

async fn respond(
    request: Request<Incoming>,
    instance: Instance,
    mut hang: watch::Receiver<bool>,
    defect: Option<Defect>,
    status_code: u16,
) -> anyhow::Result<Response<impl Body<Data = Bytes, Error = !>>> {
    hang.wait_for(|is_hung| !is_hung).await?;
    if defect == Some(Defect::Slow) {
        sleep(SLOW_RESPONSE_TIME).await;
    }
    let messages = messages(instance, request.uri().path());
    request.into_body().collect().await?;
    let is_grpc = instance.0.protocol() == Protocol::Grpc;
    let (status_code, grpc_status) = match defect {
        Some(Defect::Failing) if is_grpc => (status_code, 14),
        Some(Defect::Failing) => (503, 0),
        _ => (status_code, 0),
    };
    let status =
        is_grpc.then(|| Frame::trailers(HeaderMap::from_iter([(GRPC_STATUS, grpc_status.into())])));
    let frames = messages.map(Frame::data).chain(tokio_stream::iter(status)).map(Ok);
    let content_type = if is_grpc { "application/grpc" } else { "text/plain" };
    Ok(Response::builder()
        .status(status_code)
        .header("content-type", content_type)
        .body(StreamBody::new(frames))?)
}

fn messages(instance: Instance, path: &str) -> impl Stream<Item = Bytes> + Unpin + use<> {
    let mut message = format!("{instance}\n").into_bytes();
    if instance.0.protocol() == Protocol::Grpc {
        let prefix: [u8; GRPC_PREFIX_BYTES] = [0, 0, 0, 0, message.len().try_into().unwrap()];
        message.splice(..0, prefix);
    }
    let count = if path.ends_with("Stream") { usize::MAX } else { 1 };
    IntervalStream::new(interval(STREAM_INTERVAL)).take(count).map(move |_| message.clone().into())
}
