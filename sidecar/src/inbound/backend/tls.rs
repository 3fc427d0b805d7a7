//! TLS origination from a terminating gateway to a linked service.
//!
//! INVARIANT: while a file is unreadable or invalid, no new call is forwarded, except during
//! [`PAIR_GRACE_PERIOD`].

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use aws_lc_rs::digest::{SHA256, digest};
use lictor_api::{
    error::chain,
    mesh::v1,
    tls::{Roots, ServerVerifier},
};
use lictor_copy::{Carrier, OriginTlsStream};
use lictor_sidecar_net::tls::pem_file::{self, KeyDirectories};
use rustls_pki_types::ServerName;
use tokio::{
    net::TcpStream,
    sync::{Mutex, watch},
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};
use x509_parser::{certificate::Validity, parse_x509_certificate};

use crate::upstream::origin::{Fixes, HttpVersion, OriginClient};

/// How long the content of the files is used before they are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The same after an error.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Tools replace a certificate and its key in turn, so the previous pair stays in use this long.
const PAIR_GRACE_PERIOD: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The client is always set. The `Option` gives it the type of a pool's generation.
type Loaded = Result<Arc<Option<TlsClient>>, String>;

/// One set of TLS settings, and the latest content of its files.
#[derive(Debug)]
pub(crate) struct OriginTls {
    settings: v1::OriginTls,
    /// Set if the key file is outside the key directories.
    refusal: Option<String>,
    files: Mutex<Files>,
}

#[derive(Debug, Default)]
struct Files {
    /// The latest result, and its expiry.
    cached: Option<(Loaded, Instant)>,
    /// Kept after a timeout, so that a hanging file system blocks only one thread.
    reading: Option<JoinHandle<Loaded>>,
}

/// The TLS configurations for one content of the files.
#[derive(Debug)]
pub(super) struct TlsClient {
    settings: v1::OriginTls,
    /// The SHA-256 of the CA file, and of the client's pair.
    fingerprints: [Vec<u8>; 2],
    /// The time since which the files of the pair differ.
    replaced_since: watch::Sender<Option<Instant>>,
    validity: [Vec<Validity>; 2],
    client: OriginClient,
}

impl OriginTls {
    pub(crate) fn new(settings: v1::OriginTls, directories: &KeyDirectories) -> Self {
        let refusal =
            settings.client.as_ref().and_then(|it| directories.check(&it.private_key_path).err());
        Self { settings, refusal, files: Mutex::default() }
    }

    /// Returns the paths of the CAs, and of the client certificate and its key.
    pub(crate) fn paths(&self) -> (&str, Option<(&str, &str)>) {
        let client = self.settings.client.as_ref();
        let client = client.map(|it| (it.certificate_path.as_str(), it.private_key_path.as_str()));
        (&self.settings.ca_path, client)
    }

    /// Returns the validity of the CA file and of the client's chain, or the problem of a file.
    pub(crate) async fn check_files(&self) -> Result<[Vec<Validity>; 2], String> {
        Ok(Option::as_ref(&*self.client().await?).map(|it| it.validity.clone()).unwrap_or_default())
    }

    /// Returns the current client. Its address changes only if the files have changed.
    pub(super) async fn client(&self) -> Loaded {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        let mut files = self.files.lock().await;
        let previous = match &files.cached {
            Some((loaded, expiry)) if Instant::now() < *expiry => return loaded.clone(),
            Some((Ok(client), _)) => Some(Arc::clone(client)),
            _ => None,
        };
        files.reading.take_if(|reading| reading.is_finished());
        let settings = self.settings.clone();
        let reading =
            files.reading.get_or_insert_with(|| spawn_blocking(move || load(settings, previous)));
        let finished = timeout(READ_TIMEOUT, reading).await;
        let loaded = match finished {
            Ok(joined) => joined.unwrap_or_else(|error| Err(chain(&error))),
            Err(_) => Err(format!(
                "reading CAFile {:?} or the client certificate took more than {READ_TIMEOUT:?}; \
                 check the gateway's file system",
                self.settings.ca_path
            )),
        };
        let lifetime = if loaded.is_ok() { RELOAD_INTERVAL } else { RETRY_INTERVAL };
        files.cached = Some((loaded.clone(), Instant::now() + lifetime));
        loaded
    }
}

/// Reads the files, and blocks meanwhile. Returns `previous` if they are unchanged.
fn load(settings: v1::OriginTls, previous: Option<Arc<Option<TlsClient>>>) -> Loaded {
    let read = |field: &str, path: &str| {
        pem_file::read(path).map_err(|error| {
            format!("failed to read {field} {path:?} on the gateway's host: {}", chain(&error))
        })
    };
    let ca = read("CAFile", &settings.ca_path)?;
    let (certificate, key) = match &settings.client {
        Some(paths) => {
            (read("CertFile", &paths.certificate_path)?, read("KeyFile", &paths.private_key_path)?)
        }
        None => (String::new(), String::new()),
    };
    let fingerprints = [&ca, &format!("{certificate}\0{key}")]
        .map(|it| digest(&SHA256, it.as_bytes()).as_ref().to_vec());
    if let Some(previous) = previous
        && let Some(client) =
            Option::as_ref(&previous).filter(|it| it.fingerprints[0] == fingerprints[0])
    {
        let since = client.replaced_since.borrow().unwrap_or_else(Instant::now);
        let is_same = client.fingerprints == fingerprints;
        client.replaced_since.send_replace((!is_same).then_some(since));
        if is_same
            || since.elapsed() < PAIR_GRACE_PERIOD
                && pem_file::parse_key_pair(&certificate, &key).is_err()
        {
            return Ok(previous);
        }
    }
    let client = build_client(&settings, &ca, &certificate, &key)?;
    // A bundle can have expired CAs that no server needs.
    let last_ca = read_validity(&ca).max_by_key(|it| it.not_after);
    let validity = [Vec::from_iter(last_ca), read_validity(&certificate).collect()];
    Ok(Arc::new(Some(TlsClient {
        settings,
        fingerprints,
        replaced_since: watch::Sender::default(),
        validity,
        client,
    })))
}

fn read_validity(pem: &str) -> impl Iterator<Item = Validity> {
    let certificates = pem_file::parse_certificates(pem).unwrap_or_default().into_iter();
    certificates.filter_map(|der| Some(parse_x509_certificate(&der).ok()?.1.validity().clone()))
}

fn build_client(
    settings: &v1::OriginTls,
    ca: &str,
    certificate: &str,
    key: &str,
) -> Result<OriginClient, String> {
    let mut roots = Roots::empty();
    roots.add_parsable_certificates(pem_file::parse_certificates(ca).unwrap_or_default());
    if roots.is_empty() {
        let path = &settings.ca_path;
        return Err(format!("CAFile {path:?} is not valid; it needs certificates in PEM format"));
    }
    let own =
        settings.client.as_ref().map(|v1::KeyPairFiles { certificate_path, private_key_path }| {
            pem_file::parse_key_pair(certificate, key).map(Arc::new).map_err(|error| {
                format!("CertFile {certificate_path:?} with KeyFile {private_key_path:?}: {error}")
            })
        });
    let fixes = Fixes {
        other_name: "set SNI to a name in the server's certificate",
        unknown_ca: format!("add the server's CA to CAFile {:?}", settings.ca_path),
        no_tls: "check the port, or remove CAFile to use plaintext",
        other_protocol: "set Protocol in the service-defaults to one that the server supports",
        refusal: "check SNI, and whether the server needs a client certificate (CertFile, KeyFile)",
        client_certificate: "set CertFile and KeyFile to one that it trusts",
    };
    OriginClient::new(Arc::new(ServerVerifier(roots)), own.transpose()?, fixes)
}

impl TlsClient {
    /// Runs the handshake with the instance at `host`. `version` is `None` for a TCP stream.
    pub(super) async fn connect(
        &self,
        tcp: TcpStream,
        host: &str,
        version: Option<HttpVersion>,
    ) -> io::Result<Box<OriginTlsStream>> {
        let configured = self.settings.server_name.as_str();
        let name = if configured.is_empty() { host } else { configured };
        let name = ServerName::try_from(name.trim_end_matches('.').to_owned()).map_err(|_| {
            io::Error::other(format!("{name:?} is not a valid server name; set SNI to a DNS name"))
        })?;
        self.client.connect(Carrier::Tcp(tcp), name, version).await
    }
}
