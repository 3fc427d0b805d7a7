//! `lictor tls cert create`.

use std::{
    fs,
    net::IpAddr,
    path::Path,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, bail};
use lictor_api::contract::{DEFAULT_DATACENTER, DEFAULT_DOMAIN, server_name};
use rcgen::{
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls_pki_types::{CertificateDer, pem::PemObject};

use super::{CertificateAndKey, check_name, params};
use crate::{Subcommand, output};

/// Placeholder for the domain in the default CA file names.
const DOMAIN_PLACEHOLDER: &str = "#DOMAIN#";

#[derive(Debug, Default, clap::Args)]
pub struct CreateCommand {
    /// Create a server certificate
    #[arg(long)]
    pub server: bool,
    /// Create a client agent certificate
    #[arg(long)]
    pub client: bool,
    /// Create a CLI certificate
    #[arg(long)]
    pub cli: bool,
    /// Datacenter
    #[arg(long, default_value = DEFAULT_DATACENTER)]
    pub dc: String,
    /// DNS domain of the agents
    #[arg(long, default_value = DEFAULT_DOMAIN)]
    pub domain: String,
    /// Node name of the server; adds the name NODE.server.DC.DOMAIN
    #[arg(long)]
    pub node: Option<String>,
    /// Number of days the certificate is valid, limited by the CA's expiry
    #[arg(long, default_value_t = 365)]
    pub days: u64,
    /// Additional DNS name; repeatable
    #[arg(long)]
    pub additional_dnsname: Vec<String>,
    /// Additional IP address; repeatable
    #[arg(long)]
    pub additional_ipaddress: Vec<IpAddr>,
    /// CA certificate file
    #[arg(long, default_value = "#DOMAIN#-agent-ca.pem")]
    pub ca: String,
    /// CA private key file
    #[arg(long, default_value = "#DOMAIN#-agent-ca-key.pem")]
    pub key: String,
}

/// Whether a certificate is issued for a server, a client agent or the CLI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CertificateRole {
    Server,
    Client,
    Cli,
}

impl Subcommand for CreateCommand {
    const PATH: &'static str = "tls cert create";
    const ABOUT: &'static str = "Create a certificate for an agent";
    const DETAILS: &'static str = "\
Signs with the CA that 'tls ca create' wrote to the current directory. Output files are numbered.

Examples:
  lictor tls cert create -server -dc dc1 -node node1
  lictor tls cert create -client
  lictor tls cert create -cli";

    async fn run(self) -> anyhow::Result<ExitCode> {
        self.create(Path::new("."))?;
        Ok(ExitCode::SUCCESS)
    }
}

impl CreateCommand {
    pub(super) fn create(&self, dir: &Path) -> anyhow::Result<()> {
        let kind = self.kind()?;
        self.check(kind)?;
        let (ca, key) = (
            self.ca.replace(DOMAIN_PLACEHOLDER, &self.domain),
            self.key.replace(DOMAIN_PLACEHOLDER, &self.domain),
        );
        let authority = load_ca_files(dir, &ca, &key)?;
        if kind == CertificateRole::Server {
            output::print_line(
                "==> WARNING: the holder of a server's certificate can join the servers, and then \
                 read and\n    change everything, keys and tokens included. Give it to servers \
                 only, and keep\n    its key as safe as the CA's key.",
            );
        }
        output::print_line(format!("==> Using {ca} and {key}"));
        self.generate_certificate(&authority)?.save(dir, &self.unused_file_prefix(dir, kind)?)
    }

    /// Generates a key and a certificate signed by the given CA.
    pub fn generate_certificate(
        &self,
        (issuer, end): &SigningCa,
    ) -> anyhow::Result<CertificateAndKey> {
        let kind = self.kind()?;
        self.check(kind)?;
        let names = self.subject_alternative_names(kind);
        let mut params = params(names.clone(), &names[0], self.days, Some(*end))?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = match kind {
            CertificateRole::Server | CertificateRole::Client => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            CertificateRole::Cli => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        let own =
            KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("failed to generate a key")?;
        let certificate =
            params.signed_by(&own, issuer).context("failed to sign the certificate")?;
        Ok(CertificateAndKey { certificate: certificate.pem(), key: own.serialize_pem() })
    }

    fn kind(&self) -> anyhow::Result<CertificateRole> {
        match (self.server, self.client, self.cli) {
            (true, false, false) => Ok(CertificateRole::Server),
            (false, true, false) => Ok(CertificateRole::Client),
            (false, false, true) => Ok(CertificateRole::Cli),
            (false, false, false) => bail!("Please provide either -server, -client, or -cli"),
            _ => bail!("Please provide only one of -server, -client, and -cli"),
        }
    }

    fn check(&self, kind: CertificateRole) -> anyhow::Result<()> {
        check_name("dc", &self.dc, false)?;
        check_name("domain", &self.domain, true)?;
        if let Some(node) = &self.node {
            if kind != CertificateRole::Server {
                bail!("-node requires -server");
            }
            check_name("node", node, true)?;
        }
        for name in &self.additional_dnsname {
            check_name("additional-dnsname", name.strip_prefix("*.").unwrap_or(name), true)?;
            let lower = name.to_ascii_lowercase();
            if kind != CertificateRole::Server
                && (lower.starts_with("server.") || lower.starts_with("*."))
            {
                bail!("-additional-dnsname {name:?} is a server's name; only -server may carry it");
            }
        }
        Ok(())
    }

    /// Returns the certificate's subject alternative names, starting with the role name, such as
    /// `server.dc1.consul`.
    fn subject_alternative_names(&self, kind: CertificateRole) -> Vec<String> {
        let server = server_name(&self.dc, &self.domain);
        let own = |kind: &str| format!("{kind}.{}.{}", self.dc, self.domain);
        let mut names = match kind {
            CertificateRole::Server => vec![server.clone(), "localhost".to_owned()],
            CertificateRole::Client => vec![own("client"), "localhost".to_owned()],
            CertificateRole::Cli => vec![own("cli"), "localhost".to_owned()],
        };
        names.extend(self.node.iter().map(|node| format!("{node}.{server}")));
        names.extend(self.additional_dnsname.iter().cloned());
        if kind != CertificateRole::Cli {
            names.push("127.0.0.1".to_owned());
        }
        names.extend(self.additional_ipaddress.iter().map(ToString::to_string));
        names
    }

    /// Returns the first unused file name prefix: `dc1-server-consul-0`, `dc1-server-consul-1` and
    /// so on.
    fn unused_file_prefix(&self, dir: &Path, kind: CertificateRole) -> anyhow::Result<String> {
        let kind = match kind {
            CertificateRole::Server => "server",
            CertificateRole::Client => "client",
            CertificateRole::Cli => "cli",
        };
        (0..100_000)
            .map(|number| format!("{}-{kind}-{}-{number}", self.dc, self.domain))
            .find(|prefix| {
                [".pem", "-key.pem"].iter().all(|suffix| {
                    fs::symlink_metadata(dir.join(format!("{prefix}{suffix}"))).is_err()
                })
            })
            .context("no free number for the certificate's files")
    }
}

/// A CA that can sign certificates, and the time at which its own certificate expires.
pub type SigningCa = (Issuer<'static, KeyPair>, SystemTime);

/// Loads a CA from its certificate and key files.
pub fn load_ca_files(dir: &Path, ca: &str, key: &str) -> anyhow::Result<SigningCa> {
    let read = |name: &str| {
        lictor_api::text_file::read(dir.join(name))
            .with_context(|| format!("reading {name}; create a CA with 'lictor tls ca create'"))
    };
    read_authority((ca, &read(ca)?), (key, &read(key)?))
}

/// Parses a CA from its certificate and its private key. Each argument is a pair of a file name,
/// which is used in error messages, and the PEM contents.
pub fn read_authority(
    (ca, pem): (&str, &str),
    (key, key_pem): (&str, &str),
) -> anyhow::Result<SigningCa> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes())
        .with_context(|| format!("{ca} is not a certificate in PEM"))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der)
        .with_context(|| format!("{ca} is not a certificate"))?;
    if !parsed.is_ca() {
        bail!("{ca} is not a certificate authority");
    }
    let end = UNIX_EPOCH
        + Duration::from_secs(parsed.validity().not_after.timestamp().max(0).cast_unsigned());
    if end <= SystemTime::now() {
        bail!("{ca} has expired; create a new CA");
    }
    let key_pair =
        KeyPair::from_pem(key_pem).with_context(|| format!("{key} is not a private key in PEM"))?;
    if rcgen::PublicKeyData::subject_public_key_info(&key_pair) != parsed.public_key().raw {
        bail!("{key} is not the key of {ca}");
    }
    let issuer = Issuer::from_ca_cert_der(&der, key_pair).with_context(|| format!("using {ca}"))?;
    Ok((issuer, end))
}
