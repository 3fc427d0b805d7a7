use std::path::Path;

use lictor_config::{Source, runtime::MinVersion};
use rcgen::CertificateParams;
use rustls::{
    ClientConfig, ClientConnection, DEFAULT_VERSIONS, RootCertStore, ServerConnection,
    SupportedProtocolVersion,
    pki_types::{IpAddr, ServerName},
};

use super::*;
use crate::testing::start_single_server;

fn test_config_with_changes(edit: impl FnOnce(&mut RuntimeConfig)) -> RuntimeConfig {
    let mut config = lictor_config::build(Source::default(), true, Vec::new()).unwrap();
    edit(&mut config);
    config
}

/// Performs an in-memory TLS handshake and returns the negotiated ALPN protocol.
fn handshake(
    server: Arc<ServerConfig>,
    trusted: &[CertificateDer<'static>],
    name: ServerName<'static>,
) -> Result<Option<Vec<u8>>, rustls::Error> {
    handshake_with_versions(DEFAULT_VERSIONS, server, trusted, name)
}

/// Performs a [`handshake`] with a client that supports only `versions`.
fn handshake_with_versions(
    versions: &[&'static SupportedProtocolVersion],
    server: Arc<ServerConfig>,
    trusted: &[CertificateDer<'static>],
    name: ServerName<'static>,
) -> Result<Option<Vec<u8>>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    client.alpn_protocols = vec![b"h2".to_vec()];
    let mut client = ClientConnection::new(Arc::new(client), name)?;
    let mut server = ServerConnection::new(server)?;
    while client.is_handshaking() || server.is_handshaking() {
        let mut wire = Vec::new();
        client.write_tls(&mut wire).unwrap();
        server.read_tls(&mut &wire[..]).unwrap();
        server.process_new_packets()?;
        let mut wire = Vec::new();
        server.write_tls(&mut wire).unwrap();
        client.read_tls(&mut &wire[..]).unwrap();
        client.process_new_packets()?;
    }
    Ok(client.alpn_protocol().map(<[u8]>::to_vec))
}

async fn wait_for_server_config(tls: &TlsConfig) -> Arc<ServerConfig> {
    let found = async {
        loop {
            if let Some(config) = tls.load_full() {
                return config;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), found).await.unwrap()
}

#[tokio::test]
async fn mesh_certificate_has_server_names_and_renews_on_rotation() {
    let config = test_config_with_changes(|config| {
        config.listen.grpc_tls = vec!["127.0.0.1:0".parse().unwrap()];
        config.tls.auto_names = vec!["lictor-server.mesh.svc".to_owned(), "192.0.2.7".to_owned()];
    });
    let authority = Arc::new(MeshCa::new(start_single_server().await, "dc1"));
    authority.initialize_ca(&config.connect.ca).await.unwrap();
    let tls = Arc::new(ListenerTls::load(&config).unwrap());
    let stop = CancellationToken::new();
    let renewal_task = tokio::spawn({
        let (tls, authority, stop) = (tls.clone(), authority.clone(), stop.clone());
        async move { tls.serve_mesh_certificate(&authority, &config, stop).await }
    });

    let serving = wait_for_server_config(&tls.grpc).await;
    let trusted = authority.current_ca().await.unwrap().bundle_der();
    for name in ["server.dc1.consul", "localhost", "lictor-server.mesh.svc"] {
        let name = ServerName::try_from(name).unwrap();
        assert_eq!(handshake(serving.clone(), &trusted, name).unwrap(), Some(b"h2".to_vec()));
    }
    for address in ["127.0.0.1", "192.0.2.7"] {
        let name = ServerName::IpAddress(IpAddr::try_from(address).unwrap());
        handshake(serving.clone(), &trusted, name).unwrap();
    }
    let other = ServerName::try_from("server.dc2.consul").unwrap();
    handshake(serving.clone(), &trusted, other).unwrap_err();
    assert!(tls.https.load().is_none(), "HTTPS has no certificate without tls.auto");

    let key = KeyPair::generate().unwrap().serialize_pem();
    let settings = authority.current_ca().await.unwrap().config.clone();
    authority.update_ca_config(settings, Some(&key), None, true).await.unwrap();
    let new_root = authority.current_ca().await.unwrap().bundle_der().pop().unwrap();
    let renewed = async {
        let name = ServerName::try_from("localhost").unwrap();
        while handshake(
            wait_for_server_config(&tls.grpc).await,
            std::slice::from_ref(&new_root),
            name.clone(),
        )
        .is_err()
        {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), renewed).await.unwrap();
    stop.cancel();
    renewal_task.await.unwrap();
}

#[tokio::test]
async fn min_version_applies_to_mesh_certificate() {
    let with = |grpc| {
        test_config_with_changes(|config| {
            config.listen.https = vec!["127.0.0.1:0".parse().unwrap()];
            config.listen.grpc_tls = vec!["127.0.0.1:0".parse().unwrap()];
            config.tls.auto = true;
            config.tls.https.min_version = MinVersion::Tls13;
            config.tls.grpc.min_version = grpc;
        })
    };
    let config = with(MinVersion::Tls12);
    let authority = Arc::new(MeshCa::new(start_single_server().await, "dc1"));
    authority.initialize_ca(&config.connect.ca).await.unwrap();
    let tls = Arc::new(ListenerTls::load(&config).unwrap());
    let stop = CancellationToken::new();
    let renewal_task = tokio::spawn({
        let (tls, authority, stop) = (tls.clone(), authority.clone(), stop.clone());
        async move { tls.serve_mesh_certificate(&authority, &config, stop).await }
    });
    let (https, grpc) =
        (wait_for_server_config(&tls.https).await, wait_for_server_config(&tls.grpc).await);
    let trusted = authority.current_ca().await.unwrap().bundle_der();
    let old = |server: Arc<ServerConfig>| {
        let name = ServerName::try_from("localhost").unwrap();
        handshake_with_versions(&[&rustls::version::TLS12], server, &trusted, name)
    };
    old(https.clone()).unwrap_err();
    handshake(https, &trusted, ServerName::try_from("localhost").unwrap()).unwrap();
    old(grpc).unwrap();

    // A reload takes effect without waiting for a new certificate.
    tls.stage(ListenerFiles::load(&with(MinVersion::Tls13)).unwrap()).unwrap().commit();
    let refused = async {
        while old(wait_for_server_config(&tls.grpc).await).is_ok() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), refused).await.unwrap();
    stop.cancel();
    renewal_task.await.unwrap();
}

#[test]
fn listeners_offer_only_the_listed_cipher_suites() {
    let dir = tempfile::tempdir().unwrap();
    let trusted = [write_certificate_files(dir.path(), "localhost")];
    let name = || ServerName::try_from("localhost").unwrap();
    // The certificate has an ECDSA key.
    for (suites, has_tls12, is_warned) in [
        (
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
            true,
            false,
        ),
        ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", false, false),
        ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA", false, true),
    ] {
        let mut source = Source::default();
        source.tls.defaults.tls_cipher_suites = Some(suites.to_owned());
        for files in [&mut source.tls.https, &mut source.tls.grpc] {
            files.cert_file = Some(dir.path().join("cert.pem").display().to_string());
            files.key_file = Some(dir.path().join("key.pem").display().to_string());
        }
        let config = lictor_config::build(source, true, Vec::new()).unwrap();
        assert_eq!(config.warnings.concat().contains("never offers"), is_warned, "{suites}");
        let settings = ListenerFiles::load(&config).unwrap().settings;
        for server in [settings.https_from_files, settings.grpc_from_files].map(Option::unwrap) {
            let tls12 = [&rustls::version::TLS12];
            let old = handshake_with_versions(&tls12, server.clone(), &trusted, name());
            assert_eq!(old.is_ok(), has_tls12, "{suites}: {old:?}");
            handshake(server, &trusted, name()).unwrap();
        }
    }
}

#[tokio::test]
async fn grpc_with_mesh_certificate_refuses_a_client_without_certificate() {
    let dir = tempfile::tempdir().unwrap();
    write_certificate_files(dir.path(), "client.example");
    let config = test_config_with_changes(|config| {
        config.listen.https = vec!["127.0.0.1:0".parse().unwrap()];
        config.listen.grpc_tls = vec!["127.0.0.1:0".parse().unwrap()];
        config.tls.auto = true;
        config.tls.grpc.verify_incoming = true;
        config.tls.grpc.ca_file = Some(dir.path().join("cert.pem"));
    });
    let authority = Arc::new(MeshCa::new(start_single_server().await, "dc1"));
    authority.initialize_ca(&config.connect.ca).await.unwrap();
    let tls = Arc::new(ListenerTls::load(&config).unwrap());
    let stop = CancellationToken::new();
    let renewal_task = tokio::spawn({
        let (tls, authority, stop) = (tls.clone(), authority.clone(), stop.clone());
        async move { tls.serve_mesh_certificate(&authority, &config, stop).await }
    });
    let (https, grpc) =
        (wait_for_server_config(&tls.https).await, wait_for_server_config(&tls.grpc).await);
    let trusted = authority.current_ca().await.unwrap().bundle_der();
    let name = ServerName::try_from("localhost").unwrap();
    handshake(https, &trusted, name.clone()).unwrap();
    assert_eq!(handshake(grpc, &trusted, name), Err(rustls::Error::NoCertificatesPresented));
    stop.cancel();
    renewal_task.await.unwrap();
}

/// Writes a self-signed certificate for `name` to `cert.pem` and `key.pem` in `dir`.
fn write_certificate_files(dir: &Path, name: &str) -> CertificateDer<'static> {
    let key = KeyPair::generate().unwrap();
    let certificate =
        CertificateParams::new(vec![name.to_owned()]).unwrap().self_signed(&key).unwrap();
    std::fs::write(dir.join("cert.pem"), certificate.pem()).unwrap();
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
    certificate.der().clone()
}

fn tls_files_config(dir: &Path) -> TlsProtocol {
    TlsProtocol {
        cert_file: Some(dir.join("cert.pem")),
        key_file: Some(dir.join("key.pem")),
        ..TlsProtocol::default()
    }
}

#[tokio::test]
async fn https_serves_and_reloads_certificate_files() {
    let dir = tempfile::tempdir().unwrap();
    let first = write_certificate_files(dir.path(), "agent.example");
    let config = test_config_with_changes(|config| config.tls.https = tls_files_config(dir.path()));
    let tls = ListenerTls::load(&config).unwrap();
    let name = || ServerName::try_from("agent.example").unwrap();
    let serving = || tls.https.load_full().unwrap();
    handshake(serving(), std::slice::from_ref(&first), name()).unwrap();

    std::fs::write(dir.path().join("key.pem"), "nothing").unwrap();
    let error = ListenerFiles::load(&config).err().unwrap();
    assert!(error.to_string().starts_with("reading key /"), "{error}");
    handshake(serving(), std::slice::from_ref(&first), name()).unwrap();

    let second = write_certificate_files(dir.path(), "agent.example");
    let open = serving();
    tls.stage(ListenerFiles::load(&config).unwrap()).unwrap().commit();
    handshake(serving(), std::slice::from_ref(&second), name()).unwrap();
    handshake(serving(), std::slice::from_ref(&first), name()).unwrap_err();
    // A connection keeps the configuration that it started with.
    handshake(open, std::slice::from_ref(&first), name()).unwrap();
}

#[tokio::test]
async fn grpc_certificate_files_apply_only_to_grpc() {
    let dir = tempfile::tempdir().unwrap();
    let own = write_certificate_files(dir.path(), "agent.example");
    let config = test_config_with_changes(|config| config.tls.grpc = tls_files_config(dir.path()));
    let tls = ListenerTls::load(&config).unwrap();
    let name = ServerName::try_from("agent.example").unwrap();
    handshake(tls.grpc.load_full().unwrap(), std::slice::from_ref(&own), name).unwrap();
    assert!(tls.https.load().is_none());
}

#[test]
fn verify_incoming_requires_a_ca() {
    let config = test_config_with_changes(|config| config.tls.https.verify_incoming = true);
    let error = ListenerTls::load(&config).err().unwrap();
    assert!(matches!(error, TlsError::NoAuthorities { protocol: "https", .. }), "{error}");
}
