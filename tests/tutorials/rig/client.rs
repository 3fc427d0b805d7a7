//! Sends HTTP/1.1 requests to a loopback port, such as that of an upstream or a gateway.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    panic::{self, AssertUnwindSafe},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use harness::{eventually, within};
use socket2::{Domain, Socket, Type};

use super::{
    http1::{Connection, DEFAULT_HOST, Message, TIMEOUT},
    tls::{self, TlsConfig, TlsStream},
};

/// The number of responses for each [`Message::outcome`].
pub(crate) type OutcomeCounts = BTreeMap<String, usize>;

/// Each method opens its own connections.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    pub(crate) port: u16,
    /// The `host` header, and the TLS server name.
    pub(crate) host: &'static str,
    /// The loopback address to connect from.
    pub(crate) source: Option<Ipv4Addr>,
    /// Sent first on each connection, before any TLS handshake.
    pub(crate) proxy_header: &'static [u8],
    pub(crate) tls: Option<&'static TlsConfig>,
}

impl Client {
    pub(crate) fn new(port: u16) -> Self {
        Self { port, host: DEFAULT_HOST, source: None, proxy_header: b"", tls: None }
    }

    pub(crate) fn with_host(self, host: &'static str) -> Self {
        Self { host, ..self }
    }

    pub(crate) fn with_source(self, source: [u8; 4]) -> Self {
        Self { source: Some(source.into()), ..self }
    }

    pub(crate) fn with_tls(self, config: &'static TlsConfig) -> Self {
        Self { tls: Some(config), ..self }
    }

    /// Connects without a TLS handshake.
    pub(crate) fn open_socket(self) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        if let Some(source) = self.source {
            socket.bind(&SocketAddr::from((source, 0)).into())?;
        }
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, self.port)).into())?;
        let mut socket = TcpStream::from(socket);
        socket.set_nodelay(true)?;
        socket.write_all(self.proxy_header)?;
        Ok(socket)
    }

    /// Connects with `config` instead of the client's own TLS settings.
    pub(crate) fn handshake(self, config: &TlsConfig) -> io::Result<TlsStream> {
        tls::handshake(self.open_socket()?, config, self.host)
    }

    pub(crate) fn try_connect(self) -> io::Result<Connection> {
        let connection = match self.tls {
            Some(config) => Connection::new(self.handshake(config)?),
            None => Connection::new(self.open_socket()?),
        };
        Ok(connection.with_host(self.host))
    }

    #[track_caller]
    pub(crate) fn connect(self) -> Connection {
        self.try_connect().unwrap()
    }

    /// Sends a request without a body. `request` is a method and a target, as in `GET /`.
    #[track_caller]
    pub(crate) fn send(self, request: &str, headers: &[&str]) -> Message {
        self.connect().exchange(request, headers, b"").unwrap()
    }

    #[track_caller]
    pub(crate) fn post(self, path: &str, body: &[u8]) -> Message {
        self.connect().exchange(&format!("POST {path}"), &[], body).unwrap()
    }

    /// Sends only a request head, and returns the connection.
    #[track_caller]
    pub(crate) fn start_request(self, request: &str, headers: &[&str]) -> Connection {
        let mut connection = self.connect();
        connection.send_request_head(request, headers);
        connection
    }

    /// Returns the [`Message::outcome`] of a request, or the I/O error.
    pub(crate) fn outcome(self, request: &str, headers: &[&str]) -> String {
        let response = self.try_connect().and_then(|mut it| it.exchange(request, headers, b""));
        outcome_or_error(response)
    }

    /// Sends `count` requests on one connection.
    pub(crate) fn count_outcomes(self, count: usize, request: &str) -> OutcomeCounts {
        let mut connection = self.connect();
        let mut counts = OutcomeCounts::new();
        for _ in 0..count {
            let outcome = outcome_or_error(connection.exchange(request, &[], b""));
            *counts.entry(outcome).or_default() += 1;
        }
        counts
    }

    #[track_caller]
    pub(crate) fn wait_for_outcome(self, request: &str, expected: &str) {
        eventually(&format!("{request} to result in {expected}"), || {
            (self.outcome(request, &[]) == expected).then_some(())
        });
    }

    /// Waits until this admin port or health port responds to `/ready` with 200.
    pub(crate) fn wait_until_ready(self, proxy: &str) {
        within(Duration::from_secs(30), &format!("{proxy} to be ready"), || {
            let response = self.try_connect().ok()?.exchange("GET /ready", &[], b"").ok()?;
            (response.status() == 200).then_some(())
        });
    }

    /// Waits until twenty consecutive connections reach all of these applications and no other.
    #[track_caller]
    pub(crate) fn wait_for_applications(self, names: &[&str]) {
        let expected: BTreeSet<String> = names.iter().map(|&name| name.to_owned()).collect();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let found: BTreeSet<String> = (0..20).map(|_| self.outcome("GET /", &[])).collect();
            if found == expected {
                return;
            }
            assert!(Instant::now() < deadline, "expected {expected:?}, got {found:?}");
        }
    }

    /// Runs `change` while two open connections send POST requests, and asserts that none fails.
    pub(crate) fn assert_no_request_fails_during(self, change: impl FnOnce()) {
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..2 {
                let mut connection = self.connect();
                let mut send_request = move || {
                    let response = connection.exchange("POST /", &[], b"order").unwrap();
                    assert_eq!(response.status(), 200, "a request under load failed: {response:?}");
                };
                send_request();
                scope.spawn(move || {
                    while !is_done.load(Ordering::Relaxed) {
                        send_request();
                    }
                });
            }
            // The scope waits for the threads, so they must also stop if `change` panics.
            let result = panic::catch_unwind(AssertUnwindSafe(change));
            is_done.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|cause| panic::resume_unwind(cause));
        });
    }
}

fn outcome_or_error(response: io::Result<Message>) -> String {
    response.map_or_else(|error| format!("error: {error}"), |response| response.outcome())
}
