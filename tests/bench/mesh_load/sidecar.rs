//! A simulated sidecar: one TLS connection with a `Watch` stream and the `Sign` calls.
//!
//! It starts as if it had a fresh certificate, because the CA's rate limit would delay the start.
//! Its timeouts and pings are those of `lictor-sidecar`.

use std::{
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, ensure};
use http::uri::PathAndQuery;
use lictor_api::mesh::{
    PROTOCOL_VERSION, pacing,
    v1::{Roots, SignRequest, WatchRequest, mesh_client::MeshClient, watch_request::Subject},
};
use lictor_runtime::Backoff;
use rand::seq::SliceRandom as _;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{sleep, timeout},
};
use tonic::{
    Code, Streaming,
    client::Grpc,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::{
    fleet::{Fleet, ProbeEndpoints},
    plan::Registration,
    update::Update,
};

pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(15);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The default of `leaf_cert_ttl`.
const LEAF_LIFETIME: Duration = Duration::from_secs(72 * 3600);
const GRPC_TLS_PORT: u16 = 8503;
const SERVER_NAME: &str = "server.dc1.consul";
const WATCH_PATH: &str = "/lictor.mesh.v1.Mesh/Watch";
/// Each sidecar has its own address, because the servers limit the connections per address.
const FIRST_SOURCE_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// Real sidecars do not all start at once. Reconnections have no such limit.
const MAX_STARTING_SIDECARS: usize = 64;

/// The settings that all sidecars share.
pub(crate) struct Settings {
    servers: Vec<Endpoint>,
    tls: ClientTlsConfig,
    /// The servers accept the same CSR from every sidecar.
    csr_der: Vec<u8>,
    pub(crate) starting: Semaphore,
}

impl Settings {
    pub(crate) fn new(addresses: &[Ipv4Addr], ca_pem: &[u8]) -> anyhow::Result<Self> {
        let mut servers = Vec::new();
        for address in addresses {
            let server = Endpoint::from_shared(format!("https://{address}:{GRPC_TLS_PORT}"))?
                .http2_keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true);
            servers.push(server);
        }
        let ca = Certificate::from_pem(ca_pem);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self {
            servers,
            tls: ClientTlsConfig::new().ca_certificate(ca).domain_name(SERVER_NAME),
            csr_der: CertificateParams::default().serialize_request(&key)?.der().to_vec(),
            starting: Semaphore::new(MAX_STARTING_SIDECARS),
        })
    }

    /// Tries the servers in random order. Returns the position of the first that accepts.
    pub(crate) async fn connect(&self, index: usize) -> anyhow::Result<(usize, Channel)> {
        let source = Ipv4Addr::from(u32::from(FIRST_SOURCE_ADDRESS) + u32::try_from(index)?);
        let mut positions: Vec<usize> = (0..self.servers.len()).collect();
        positions.shuffle(&mut rand::rng());
        let mut last_error = anyhow!("no server is given");
        for position in positions {
            // A new TLS configuration has no session to resume, as in `lictor-sidecar`.
            let server = self.servers[position].clone();
            let server = server.local_address(Some(source.into()));
            let server = server.tls_config(self.tls.clone())?;
            match timeout(CONNECT_TIMEOUT, Box::pin(server.connect())).await {
                Ok(Ok(channel)) => return Ok((position, channel)),
                Ok(Err(error)) => last_error = error.into(),
                Err(elapsed) => last_error = elapsed.into(),
            }
        }
        Err(last_error.context("connecting"))
    }
}

pub(crate) struct Sidecar {
    fleet: Arc<Fleet>,
    settings: Arc<Settings>,
    index: usize,
    /// The connection of the open stream.
    connection: watch::Sender<Option<Channel>>,
    roots_changed: Notify,
}

impl Sidecar {
    pub(crate) fn new(fleet: Arc<Fleet>, settings: Arc<Settings>, index: usize) -> Self {
        let (connection, roots_changed) = (watch::Sender::new(None), Notify::new());
        Self { fleet, settings, index, connection, roots_changed }
    }

    pub(crate) async fn run(self) {
        tokio::join!(Box::pin(self.keep_watching()), Box::pin(self.keep_renewing()));
    }

    fn registration(&self) -> &Registration {
        &self.fleet.plan.sidecars[self.index]
    }

    async fn keep_watching(&self) {
        let mut backoff = Backoff::new(pacing::STREAM_RETRY.0, pacing::STREAM_RETRY.1);
        let mut starting = self.settings.starting.acquire().await.ok();
        let mut roots = None;
        loop {
            let opened = Box::pin(self.open_stream(&mut roots)).await;
            drop(starting.take());
            let pause = match opened {
                Ok(updates) => {
                    Box::pin(self.read_stream(updates, &mut roots)).await;
                    backoff.reset_delay();
                    pacing::first_reconnect_delay(rand::random())
                }
                Err(error) => {
                    self.fleet.record_error(&error);
                    self.fleet.statuses()[self.index].failed_opens += 1;
                    backoff.next_pause()
                }
            };
            sleep(pause).await;
        }
    }

    /// Opens a stream on a new connection, and applies its snapshot.
    async fn open_stream(&self, roots: &mut Option<Roots>) -> anyhow::Result<Streaming<Update>> {
        let request = self.registration().authenticate(WatchRequest {
            protocol_version: PROTOCOL_VERSION,
            subject: Some(Subject::ProxyId(self.registration().proxy_id.clone())),
            node: self.registration().node.clone(),
            supports_http: true,
            supports_authorization_body: true,
            supports_namespace_wildcards: true,
            supports_gateways: true,
            ..WatchRequest::default()
        })?;
        let (server, channel) = self.settings.connect(self.index).await?;
        let mut client = Grpc::new(channel.clone());
        client.ready().await?;
        let codec = ProstCodec::<WatchRequest, Update>::default();
        let call = client.server_streaming(request, PathAndQuery::from_static(WATCH_PATH), codec);
        let response = timeout(RESPONSE_TIMEOUT, Box::pin(call)).await.context("opening Watch")?;
        let mut updates = response?.into_inner();
        let first = updates.message().await?.context("the server sent no configuration")?;
        ensure!(first.snapshot, "the first message is not a snapshot");
        self.apply(first, roots);
        self.connection.send_replace(Some(channel));
        let mut statuses = self.fleet.statuses();
        statuses[self.index].server = Some(server);
        statuses[self.index].snapshot_at = Some(Instant::now());
        Ok(updates)
    }

    async fn read_stream(&self, mut updates: Streaming<Update>, roots: &mut Option<Roots>) {
        let error = loop {
            match updates.message().await {
                Ok(Some(update)) => self.apply(update, roots),
                Ok(None) => break anyhow!("the server ended the stream"),
                Err(status) => break anyhow::Error::from(status),
            }
        };
        self.fleet.record_error(&error);
        self.connection.send_replace(None);
        self.fleet.statuses()[self.index].server = None;
    }

    fn apply(&self, update: Update, roots: &mut Option<Roots>) {
        self.fleet.statuses()[self.index].responses += 1;
        for (position, probe) in self.fleet.plan.probes.iter().enumerate() {
            let upstream = update.upstreams.iter().find(|it| it.service == probe.service);
            let Some(upstream) = upstream else { continue };
            let endpoints = ProbeEndpoints {
                count: upstream.endpoints.len(),
                has_changing_instance: upstream.endpoints.iter().any(|it| it.node == probe.node),
            };
            self.fleet.record_probe(self.index, position, endpoints);
        }
        if let Some(new) = update.roots {
            if roots.as_ref().is_some_and(|old| *old != new) {
                self.roots_changed.notify_one();
            }
            *roots = Some(new);
        }
    }

    async fn keep_renewing(&self) {
        loop {
            self.roots_changed.notified().await;
            let pause = pacing::rotation_delay(LEAF_LIFETIME, rand::random());
            sleep(pause).await;
            self.renew().await;
        }
    }

    async fn renew(&self) {
        let mut backoff = Backoff::new(pacing::SIGN_RETRY.0, pacing::SIGN_RETRY.1);
        let (mut failures, mut needs_new_connection) = (0_u32, false);
        while let Err(error) = Box::pin(self.sign(needs_new_connection)).await {
            let code = error.downcast_ref::<tonic::Status>().map(tonic::Status::code);
            let is_rate_limited = code == Some(Code::ResourceExhausted);
            if is_rate_limited {
                self.fleet.statuses()[self.index].rate_limited_signs += 1;
            } else {
                self.fleet.statuses()[self.index].failed_signs += 1;
            }
            self.fleet.record_error(&error);
            failures += 1;
            needs_new_connection =
                pacing::retries_sign_on_new_connection(failures, is_rate_limited);
            sleep(backoff.next_pause()).await;
        }
    }

    async fn sign(&self, needs_new_connection: bool) -> anyhow::Result<()> {
        let open: Option<Channel> = self.connection.borrow().clone();
        let mut client = MeshClient::new(match open {
            Some(channel) if !needs_new_connection => channel,
            _ => self.settings.connect(self.index).await?.1,
        });
        let request = self.registration().authenticate(SignRequest {
            protocol_version: PROTOCOL_VERSION,
            csr_der: self.settings.csr_der.clone(),
            service: self.registration().service.clone(),
            is_renewal: true,
            ..SignRequest::default()
        })?;
        let response = timeout(RESPONSE_TIMEOUT, client.sign(request)).await.context("signing")?;
        let chain = response?.into_inner().chain_der;
        let leaf = chain.into_iter().next().context("the response has no certificate")?;
        self.fleet.statuses()[self.index].leaf = Some((leaf, Instant::now()));
        Ok(())
    }
}
