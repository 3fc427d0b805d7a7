//! A fake control plane. `Sign` uses a real CA, and `Watch` sends full snapshots.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use lictor_api::{
    mesh::v1::{self, mesh_server, watch_request::Subject},
    namespace::qualify,
};
use tokio::sync::watch;
use tokio_stream::{StreamExt as _, wrappers::WatchStream};
use tonic::{Request, Response, Status};

use super::{TRUST_DOMAIN, ca::Ca, eventually, reports::Reports};

/// The state of the control plane, shared with its gRPC service.
pub(crate) struct Mesh {
    pub(crate) ca: Ca,
    /// The CA that signs certificates after a root rotation. Both CAs are trusted until the test
    /// removes the original CA.
    next_ca: OnceLock<Ca>,
    first_is_removed: AtomicBool,
    leaf_life: Duration,
    /// The token that callers must present, if any.
    pub(crate) token: Mutex<Option<&'static str>>,
    /// If set, all callers are pods in this qualified namespace.
    pub(crate) namespace: OnceLock<&'static str>,
    /// Whether all requests fail with "permission denied".
    pub(crate) refuses: AtomicBool,
    /// While true, `Watch` requests block.
    pub(crate) holds_streams: watch::Sender<bool>,
    /// Number of `Watch` requests received.
    pub(crate) watched: AtomicUsize,
    /// The client addresses of the `Watch` requests.
    pub(crate) watch_clients: Mutex<Vec<SocketAddr>>,
    /// The received `Sign` requests.
    pub(crate) sign_calls: Mutex<Vec<SignCall>>,
    /// The next `Sign` requests fail with these statuses, from the last to the first.
    pub(crate) sign_failures: Mutex<Vec<Status>>,
    pub(crate) reports: Arc<Reports>,
    /// The requests of `Mesh.Report`.
    pub(crate) unary_reports: Mutex<Vec<v1::ReportRequest>>,
    services: Mutex<BTreeMap<String, watch::Sender<v1::WatchResponse>>>,
    signed: watch::Sender<usize>,
}

#[derive(Clone, Copy)]
pub(crate) struct SignCall {
    pub(crate) shares_watch_connection: bool,
    pub(crate) is_renewal: bool,
}

impl Mesh {
    pub(super) fn new(leaf_life: Duration) -> Self {
        Self::with_ca(Ca::new(TRUST_DOMAIN), leaf_life)
    }

    pub(super) fn with_ca(ca: Ca, leaf_life: Duration) -> Self {
        Self {
            ca,
            next_ca: OnceLock::new(),
            first_is_removed: AtomicBool::new(false),
            leaf_life,
            token: Mutex::default(),
            namespace: OnceLock::new(),
            refuses: AtomicBool::default(),
            holds_streams: watch::Sender::default(),
            watched: AtomicUsize::default(),
            watch_clients: Mutex::default(),
            sign_calls: Mutex::default(),
            sign_failures: Mutex::default(),
            reports: Arc::default(),
            unary_reports: Mutex::default(),
            services: Mutex::default(),
            signed: watch::Sender::default(),
        }
    }

    /// Returns the channel that holds a service's sidecar configuration, creating it on first use.
    fn config_channel(&self, name: &str) -> watch::Sender<v1::WatchResponse> {
        let mut services = self.services.lock().unwrap();
        let initial = || {
            watch::Sender::new(v1::WatchResponse {
                index: 1,
                snapshot: true,
                roots: Some(self.roots()),
                proxy: Some(v1::Proxy { service: name.to_owned(), ..<_>::default() }),
                intentions: Some(v1::Intentions { default_allow: true, ..<_>::default() }),
                ..<_>::default()
            })
        };
        services.entry(name.to_owned()).or_insert_with(initial).clone()
    }

    /// Modifies the configuration that the control plane sends to the sidecar of `service`.
    pub(crate) fn update_sidecar_config(
        &self,
        service: &str,
        change: impl FnOnce(&mut v1::WatchResponse),
    ) {
        self.config_channel(service).send_modify(|response| {
            response.index += 1;
            change(response);
        });
    }

    /// Sends an upstream to the sidecar of the client service `of`. The upstream is named
    /// `service`, listens locally at `bind`, and has the given endpoints.
    pub(crate) fn set_upstream(
        &self,
        of: &str,
        service: &str,
        bind: SocketAddr,
        endpoints: &[v1::Endpoint],
    ) {
        self.update_sidecar_config(of, |response| {
            response.upstreams.retain(|upstream| upstream.service != service);
            response.upstreams.push(v1::Upstream {
                id: format!("{service}:{}:{}", bind.ip(), bind.port()),
                service: service.to_owned(),
                bind_address: bind.ip().to_string(),
                bind_port: bind.port().into(),
                connect_timeout_ms: 2000,
                endpoints: endpoints.to_vec(),
                ..<_>::default()
            });
        });
    }

    pub(crate) fn endpoint(&self, service: &str, address: SocketAddr) -> v1::Endpoint {
        v1::Endpoint {
            address: address.ip().to_string(),
            port: address.port().into(),
            spiffe_id: self.active_ca().id(service).to_string(),
            node: "n".into(),
            weight: 1,
            ..<_>::default()
        }
    }

    /// Replaces the intentions of `destination`.
    pub(crate) fn set_intentions(
        &self,
        destination: &str,
        default_allow: bool,
        list: &[(&str, bool)],
    ) {
        let intention = |&(source, allow): &(&str, bool)| v1::Intention {
            source: source.to_owned(),
            allow,
            precedence: if source == "*" { 8 } else { 9 },
            http: None,
        };
        let list = list.iter().map(intention).collect();
        self.update_sidecar_config(destination, |response| {
            response.intentions = Some(v1::Intentions { default_allow, list, ..<_>::default() });
        });
    }

    /// Rotates the root CA. All sidecars are told at once to trust the new root, which signs all
    /// certificates from now on.
    pub(crate) fn rotate_root_ca(&self) {
        assert!(self.next_ca.set(Ca::new(TRUST_DOMAIN)).is_ok(), "rotated once");
        self.publish_roots();
    }

    /// Removes the root that was rotated out.
    pub(crate) fn remove_first_root(&self) {
        assert!(self.next_ca.get().is_some(), "the active root is never removed");
        self.first_is_removed.store(true, Ordering::Relaxed);
        self.publish_roots();
    }

    /// Switches to a CA in another trust domain, and drops the old root in the same update.
    pub(crate) fn replace_ca(&self, trust_domain: &str) {
        assert!(self.next_ca.set(Ca::new(trust_domain)).is_ok(), "replaced once");
        self.remove_first_root();
    }

    fn active_ca(&self) -> &Ca {
        self.next_ca.get().unwrap_or(&self.ca)
    }

    fn publish_roots(&self) {
        for service in self.services.lock().unwrap().values() {
            service.send_modify(|response| response.roots = Some(self.roots()));
        }
    }

    fn roots(&self) -> v1::Roots {
        if self.first_is_removed.load(Ordering::Relaxed) {
            return self.active_ca().roots();
        }
        let mut roots = self.ca.roots();
        roots.roots_der.extend(self.next_ca.get().map(|ca| ca.der()));
        roots
    }

    fn catalog_name(&self, requested: &str) -> String {
        match self.namespace.get() {
            Some(namespace) => qualify(requested, namespace).into_owned(),
            None => requested.to_owned(),
        }
    }

    /// Authenticates a caller as a server does.
    fn authenticate<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if self.refuses.load(Ordering::Relaxed) {
            return Err(Status::permission_denied("ACL not found"));
        }
        let Some(token) = *self.token.lock().unwrap() else { return Ok(()) };
        let presented = request.metadata().get("authorization").and_then(|v| v.to_str().ok());
        if presented == Some(&format!("Bearer {token}")) {
            return Ok(());
        }
        Err(Status::unavailable("the token is not known yet"))
    }

    /// Waits for `count` more `Watch` requests.
    pub(crate) async fn wait_for_watches(&self, count: usize) {
        let known = self.watched.load(Ordering::Relaxed);
        eventually("streams are asked for again", || async {
            self.watched.load(Ordering::Relaxed) >= known + count
        })
        .await;
    }

    /// Subscribes to the number of certificates that the control plane has signed.
    pub(crate) fn watch_signed_count(&self) -> watch::Receiver<usize> {
        self.signed.subscribe()
    }
}

#[tonic::async_trait]
impl mesh_server::Mesh for Mesh {
    type WatchStream = std::pin::Pin<
        Box<dyn tokio_stream::Stream<Item = Result<v1::WatchResponse, Status>> + Send>,
    >;

    async fn sign(
        &self,
        request: Request<v1::SignRequest>,
    ) -> Result<Response<v1::SignResponse>, Status> {
        self.authenticate(&request)?;
        let is_watching = |client| self.watch_clients.lock().unwrap().contains(&client);
        let shares_watch_connection = request.remote_addr().is_some_and(is_watching);
        let is_renewal = request.get_ref().is_renewal;
        self.sign_calls.lock().unwrap().push(SignCall { shares_watch_connection, is_renewal });
        if let Some(status) = self.sign_failures.lock().unwrap().pop() {
            return Err(status);
        }
        let v1::SignRequest { csr_der, service, .. } = request.into_inner();
        if service == "forbidden" {
            return Err(Status::permission_denied("service \"forbidden\" is not yours"));
        }
        let service = self.catalog_name(&service);
        let ca = self.active_ca();
        let leaf = ca.sign(&csr_der, &service, self.leaf_life);
        self.signed.send_modify(|count| *count += 1);
        Ok(Response::new(v1::SignResponse {
            chain_der: [vec![leaf.to_vec()], ca.chain_der.clone()].concat(),
            spiffe_id: ca.id(&service).to_string(),
            service,
            roots: Some(self.roots()),
            ..<_>::default()
        }))
    }

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.watched.fetch_add(1, Ordering::Relaxed);
        self.watch_clients.lock().unwrap().extend(request.remote_addr());
        self.authenticate(&request)?;
        self.holds_streams.subscribe().wait_for(|holds| !holds).await.unwrap();
        let name = match request.into_inner().subject {
            Some(Subject::Service(name)) => name,
            Some(Subject::SidecarFor(name)) if self.namespace.get().is_some() => name,
            _ => return Err(Status::not_found("No sidecar proxy registered")),
        };
        let name = self.catalog_name(&name);
        let changes = WatchStream::new(self.config_channel(&name).subscribe());
        let accepts_traffic_reports = !self.reports.is_unimplemented.load(Ordering::SeqCst);
        Ok(Response::new(Box::pin(changes.map(move |mut config| {
            config.proxy = config.proxy.map(|proxy| v1::Proxy { accepts_traffic_reports, ..proxy });
            Ok(config)
        }))))
    }

    async fn report(
        &self,
        request: Request<v1::ReportRequest>,
    ) -> Result<Response<v1::ReportResponse>, Status> {
        self.unary_reports.lock().unwrap().push(request.into_inner());
        Ok(Response::new(v1::ReportResponse {}))
    }
}
