//! Tests of the end and the renewal of connections, over real sockets.

use std::{
    future::{Pending, pending},
    net::SocketAddr,
    sync::Arc,
};

use lictor_api::tls::Purpose;
use lictor_runtime::Tasks;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::{net::TcpListener, time::timeout};
use tonic::{body::Body, codegen::Service, server::NamedService, service::Routes};

use super::*;
use crate::{
    connections::{Connection, Connections},
    listener::{RpcLimits, serve},
    tls::{
        InternalRpc, RpcFiles,
        testing::{Ca, DAY},
    },
};

const DEADLINE: Duration = Duration::from_secs(30);
const SHORT_LIFETIME: Duration = Duration::from_secs(5);
/// The certificates of the two sides. Each name is also the name of its file.
const SERVER: &str = "server.dc1.consul";
const CLIENT: &str = "client.dc1.consul";

/// A service that never responds.
#[derive(Clone)]
struct Silent;

impl NamedService for Silent {
    const NAME: &'static str = "test.Silent";
}

impl Service<http::Request<Body>> for Silent {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = Pending<Result<Self::Response, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<Body>) -> Self::Future {
        pending()
    }
}

/// A server and a client agent, one of which has a certificate that expires soon.
struct Pair {
    ca: Ca,
    not_after: SystemTime,
    server: Arc<InternalRpc>,
    client: Arc<InternalRpc>,
    address: SocketAddr,
    pool: Connections,
}

impl Pair {
    async fn start(short_lived: &str) -> Self {
        let (ca, not_after) = (Ca::new(), SystemTime::now() + SHORT_LIFETIME);
        let [server, client] = [SERVER, CLIENT].map(|name| {
            ca.issue(name, &[name], if name == short_lived { not_after } else { not_after + DAY });
            Arc::new(InternalRpc::load(&ca.config(name, name == SERVER, |_| {})).unwrap())
        });
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let bounds = RpcLimits { connections: 0, handshake: DEADLINE, anonymous_paths: &[] };
        tokio::spawn(serve(listener, server.clone(), Routes::new(Silent), bounds, Tasks::new()));
        Self { ca, not_after, server, pool: Connections::new(client.clone()), client, address }
    }

    fn renew(&self, name: &str) {
        self.ca.issue(name, &[name], self.not_after + DAY);
        let files = RpcFiles::load(&self.ca.config(name, name == SERVER, |_| {})).unwrap();
        let tls = if name == SERVER { &self.server } else { &self.client };
        tls.stage(files).unwrap().commit();
    }

    async fn connect(&self) -> Connection {
        self.pool.connect(self.address, "dc1").await.unwrap()
    }
}

/// Returns whether the call gets a response. An unknown service responds at once.
async fn is_answered(connection: &Connection, service: &str) -> bool {
    let request = http::Request::post(format!("/{service}/Call")).body(Body::empty()).unwrap();
    timeout(DEADLINE, connection.clone().call(request)).await.expect("an end of the call").is_ok()
}

#[tokio::test]
async fn running_call_ends_when_either_certificate_expires() {
    let check = async |short_lived: &str| {
        let pair = Pair::start(short_lived).await;
        let connection = pair.connect().await;
        assert!(is_answered(&connection, "unknown").await);
        assert!(!is_answered(&connection, Silent::NAME).await);
        assert!(SystemTime::now() >= pair.not_after, "{short_lived} was still valid");
        assert!(!connection.is_replaced() && !is_answered(&connection, "unknown").await);
    };
    tokio::join!(Box::pin(check(SERVER)), Box::pin(check(CLIENT)));
}

#[tokio::test]
async fn renewed_certificate_gets_a_new_connection_before_the_old_one_ends() {
    let check = async |short_lived: &str| {
        let pair = Pair::start(short_lived).await;
        let old = pair.connect().await;
        assert!(is_answered(&old, "unknown").await);
        pair.renew(short_lived);
        timeout(DEADLINE, old.replaced()).await.expect("a replacement");
        let new = pair.connect().await;
        assert!(is_answered(&old, "unknown").await, "the old connection finishes its calls");
        assert!(!is_answered(&old, Silent::NAME).await);
        assert!(!new.is_replaced() && is_answered(&new, "unknown").await);
    };
    tokio::join!(Box::pin(check(SERVER)), Box::pin(check(CLIENT)));
}

#[test]
fn chain_expires_with_an_intermediate_only_if_it_needs_that_intermediate() {
    let now = SystemTime::now();
    let params = |name: &str, days: u32| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = (now + DAY * days).into();
        if name != "leaf" {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    };
    let [root_key, middle_key, leaf_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
    let root = params("root", 1).self_signed(&root_key).unwrap();
    let issuer = Issuer::new(params("root", 1), root_key);
    let middle = params("middle", 2).signed_by(&middle_key, &issuer).unwrap();
    let issuer = Issuer::new(params("middle", 2), middle_key);
    let leaf = params("leaf", 3).signed_by(&leaf_key, &issuer).unwrap();
    let chain = [&leaf, &middle, &root].map(|certificate| certificate.der().clone());

    let ca = Ca::new();
    ca.issue(SERVER, &[SERVER], now + DAY);
    for (trusted, first_to_expire) in [(&root, &middle), (&middle, &leaf)] {
        std::fs::write(ca.path("ca.pem"), trusted.pem()).unwrap();
        let tls = InternalRpc::load(&ca.config(SERVER, true, |_| {})).unwrap();
        assert_eq!(tls.peer_expiry(Purpose::Client, &chain), of_certificate(first_to_expire.der()));
    }
}
