//! Serves the fake control plane on a socket.
//!
//! It has its own runtime, so that a test can kill it abruptly.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_api::{mesh::v1::mesh_server, traffic::v1::traffic_server::TrafficServer};
use tokio::runtime::Runtime;
use tonic::transport::{Identity, ServerTlsConfig};

use super::{HOUR, control_plane::Mesh};

/// A running control plane, killed on drop.
pub(crate) struct Server {
    pub(crate) mesh: Arc<Mesh>,
    pub(crate) address: SocketAddr,
    runtime: Option<Runtime>,
}

impl Server {
    /// Starts a control plane whose certificates are valid for `leaf_life`.
    pub(crate) fn start(leaf_life: Duration) -> Self {
        Self::serve(Arc::new(Mesh::new(leaf_life)), (Ipv4Addr::LOCALHOST, 0).into(), None)
    }

    /// Starts the control plane of another datacenter in this trust domain.
    pub(crate) fn start_secondary(&self, datacenter: &'static str) -> Self {
        let mesh = Mesh::with_ca(self.mesh.ca.secondary(datacenter), HOUR);
        Self::serve(Arc::new(mesh), (Ipv4Addr::LOCALHOST, 0).into(), None)
    }

    /// Starts a control plane behind TLS, with a certificate for `server.dc1.consul`.
    pub(crate) fn start_tls() -> Self {
        let mesh = Arc::new(Mesh::new(HOUR));
        let identity = mesh.ca.server_leaf("server.dc1.consul");
        Self::serve_tls(mesh, identity)
    }

    /// Starts a control plane that presents the certificate of a workload.
    pub(crate) fn start_as_workload() -> Self {
        let mesh = Arc::new(Mesh::new(HOUR));
        let identity = mesh.ca.leaf(&[mesh.ca.id("db").to_string()]);
        Self::serve_tls(mesh, identity)
    }

    fn serve_tls(mesh: Arc<Mesh>, (certificate, key): (String, String)) -> Self {
        let tls = ServerTlsConfig::new().identity(Identity::from_pem(certificate, key));
        Self::serve(mesh, (Ipv4Addr::LOCALHOST, 0).into(), Some(tls))
    }

    /// Kills the server and starts it again, with the same address and state.
    pub(crate) fn restart(&mut self) {
        self.kill();
        *self = Self::serve(Arc::clone(&self.mesh), self.address, None);
    }

    fn serve(mesh: Arc<Mesh>, address: SocketAddr, tls: Option<ServerTlsConfig>) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let entered = runtime.enter();
        let listener = listen(address);
        let address = listener.local_addr().unwrap();
        let service = mesh_server::MeshServer::from_arc(Arc::clone(&mesh));
        let traffic = TrafficServer::from_arc(Arc::clone(&mesh.reports));
        let mut server = tonic::transport::Server::builder();
        if let Some(tls) = tls {
            server = server.tls_config(tls).unwrap();
        }
        runtime.spawn(async move {
            let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
            server
                .add_service(service)
                .add_service(traffic)
                .serve_with_incoming(incoming)
                .await
                .unwrap();
        });
        drop(entered);
        Self { mesh, address, runtime: Some(runtime) }
    }

    /// Kills the server and drops all its connections.
    pub(crate) fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Listens at `address`, with retries. After a restart, the old runtime or another test's
/// connection may briefly hold the port.
fn listen(address: SocketAddr) -> tokio::net::TcpListener {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        match socket.bind(address).and_then(|()| socket.listen(64)) {
            Ok(listener) => return listener,
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::yield_now();
            }
            Err(error) => panic!("listening at {address}: {error}"),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
