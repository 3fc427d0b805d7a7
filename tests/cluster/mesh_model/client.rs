//! Makes one call over TCP, HTTP/1.1 or gRPC, and reads the names in its response.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use harness::Family;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};

use super::{
    application::{GRPC_PREFIX_BYTES, GRPC_STATUS},
    pod,
    topology::{Caller, Flow, Instance, Protocol},
};

const GRPC_PERMISSION_DENIED: &str = "7";

pub(super) struct Client {
    flow: Flow,
    family: Family,
    connection: Option<Connection>,
}

enum Connection {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

pub(super) struct Messages {
    source: Source,
    unread: Vec<u8>,
    prefix_bytes: usize,
}

enum Source {
    Tcp(TcpStream),
    Http(Incoming),
}

impl Client {
    pub(super) fn new(flow: Flow, family: Family) -> Self {
        Self { flow, family, connection: None }
    }

    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends a request. Returns `None` if an HTTP response denies it.
    pub(super) async fn call(&mut self) -> Result<Option<Messages>> {
        let protocol = self.flow.service.protocol();
        let source = if protocol == Protocol::Tcp {
            let mut stream = self.connect().await?;
            stream.write_all(format!("{}\n", self.flow.path()).as_bytes()).await?;
            Source::Tcp(stream)
        } else {
            let (head, body) = self.send_http().await?.into_parts();
            let is_denied = head.status == StatusCode::FORBIDDEN
                || head.headers.get(GRPC_STATUS).is_some_and(|it| it == GRPC_PERMISSION_DENIED);
            if is_denied || !head.status.is_success() {
                let text = body.collect().await?.to_bytes();
                ensure!(is_denied, "status {}: {}", head.status, text.escape_ascii());
                return Ok(None);
            }
            check_grpc_status(&head.headers)?;
            Source::Http(body)
        };
        let prefix_bytes = if protocol == Protocol::Grpc { GRPC_PREFIX_BYTES } else { 0 };
        Ok(Some(Messages { source, unread: Vec::new(), prefix_bytes }))
    }

    async fn connect(&self) -> Result<TcpStream> {
        let Flow { caller, service, dc, .. } = self.flow;
        let address = match caller {
            Caller::Pod => pod::address_of(self.family, service),
            _ => SocketAddr::from((Ipv4Addr::LOCALHOST, caller.upstream_port(service, dc))),
        };
        let socket = if address.is_ipv6() { TcpSocket::new_v6() } else { TcpSocket::new_v4() }?;
        if caller == Caller::Pod {
            socket.bind((self.family.address(pod::SOURCE_ADDRESS), 0).into())?;
        }
        let stream = socket.connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn send_http(&mut self) -> Result<Response<Incoming>> {
        // Like any pool, replace a connection that the proxy has closed between two requests.
        let is_open = match &mut self.connection {
            Some(Connection::Http1(sender)) => sender.ready().await.is_ok(),
            Some(Connection::Http2(sender)) => sender.ready().await.is_ok(),
            None => false,
        };
        if !is_open {
            self.connection = Some(self.connect_http().await?);
        }
        let path = self.flow.path();
        Ok(match self.connection.as_mut().unwrap() {
            Connection::Http1(sender) => {
                let request = Request::get(path).header("host", "mesh.test");
                sender.send_request(request.body(Full::default())?).await?
            }
            Connection::Http2(sender) => {
                let request = Request::post(format!("http://mesh.test{path}"))
                    .header("content-type", "application/grpc")
                    .header("te", "trailers");
                sender.send_request(request.body(vec![0; GRPC_PREFIX_BYTES].into())?).await?
            }
        })
    }

    async fn connect_http(&self) -> Result<Connection> {
        let stream = TokioIo::new(self.connect().await?);
        if self.flow.service.protocol() == Protocol::Grpc {
            let (sender, driver) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(driver);
            return Ok(Connection::Http2(sender));
        }
        let (sender, driver) = http1::handshake(stream).await?;
        tokio::spawn(driver);
        Ok(Connection::Http1(sender))
    }
}

impl Messages {
    /// Returns the instance that the next message names.
    pub(super) async fn next(&mut self) -> Result<Instance> {
        loop {
            let text = self.unread.get(self.prefix_bytes..).unwrap_or_default();
            if let Some(length) = text.iter().position(|byte| *byte == b'\n') {
                let name = String::from_utf8_lossy(&text[..length]).into_owned();
                self.unread.drain(..=self.prefix_bytes + length);
                let instance = Instance::all().find(|instance| instance.to_string() == name);
                return instance.with_context(|| format!("unknown instance {name:?}"));
            }
            ensure!(self.read().await?, "the response ended early");
        }
    }

    /// Waits for a clean end, which lets the proxies reuse their connections.
    pub(super) async fn finish(&mut self) -> Result<()> {
        while self.read().await? {}
        ensure!(self.unread.is_empty(), "extra bytes: {}", self.unread.escape_ascii());
        Ok(())
    }

    /// Returns `false` at the end of the response.
    async fn read(&mut self) -> Result<bool> {
        let body = match &mut self.source {
            Source::Tcp(stream) => return Ok(stream.read_buf(&mut self.unread).await? > 0),
            Source::Http(body) => body,
        };
        let Some(frame) = body.frame().await.transpose()? else { return Ok(false) };
        frame.trailers_ref().map(check_grpc_status).transpose()?;
        self.unread.extend(frame.into_data().unwrap_or_default());
        Ok(true)
    }
}

fn check_grpc_status(headers: &HeaderMap) -> Result<()> {
    if let Some(status) = headers.get(GRPC_STATUS).filter(|status| *status != "0") {
        bail!("gRPC status {status:?}: {:?}", headers.get("grpc-message"));
    }
    Ok(())
}
