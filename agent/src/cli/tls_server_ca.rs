//! `lictor tls server-ca create`: lets the servers of a cluster with an offline CA renew their own
//! certificates.

use std::{path::Path, process::ExitCode};

use anyhow::Context as _;
use lictor_api::contract::{DEFAULT_DATACENTER, DEFAULT_DOMAIN, server_name};
use lictor_cli::{
    Subcommand,
    tls::{CertificateAndKey, cert, check_name},
};
use lictor_config::runtime::TlsProtocol;
use lictor_transport::tls::{
    material,
    server_ca::{ServerCa, generate_key},
};

#[derive(Debug, clap::Args)]
pub struct CreateCommand {
    /// Datacenter of the servers
    #[arg(long, default_value = DEFAULT_DATACENTER)]
    dc: String,
    /// DNS domain of the agents
    #[arg(long, default_value = DEFAULT_DOMAIN)]
    domain: String,
    /// CA certificate file; DOMAIN-agent-ca.pem by default
    #[arg(long)]
    ca: Option<String>,
    /// CA private key file; DOMAIN-agent-ca-key.pem by default
    #[arg(long)]
    key: Option<String>,
}

impl Subcommand for CreateCommand {
    const PATH: &'static str = "tls server-ca create";
    const ABOUT: &'static str = "Create a CA with which servers renew their own certificates";
    const DETAILS: &'static str = "\
Writes DC-server-ca.pem and DC-server-ca-key.pem, for cert_file and key_file in tls.internal_rpc on
all servers of one datacenter. This CA can certify only the servers of that datacenter, and expires
with the CA in the current directory. Existing files are never overwritten.

Example:
  lictor tls server-ca create -dc dc1";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let (dc, domain) = (self.dc.to_ascii_lowercase(), &self.domain);
        check_name("dc", &dc, false)?;
        check_name("domain", domain, true)?;
        let ca = self.ca.unwrap_or_else(|| format!("{domain}-agent-ca.pem"));
        let key = self.key.unwrap_or_else(|| format!("{domain}-agent-ca-key.pem"));
        // This reports a wrong key, an expired CA, and a certificate that is no CA.
        cert::load_ca_files(Path::new("."), &ca, &key)?;
        let files = TlsProtocol {
            cert_file: Some(ca.into()),
            key_file: Some(key.into()),
            ..<_>::default()
        };
        let root = ServerCa(material::identity(&files)?.context("reading the CA")?);
        let own = generate_key()?;
        let certificate =
            root.sign_intermediate(&own, &server_name(&dc, &domain.to_ascii_lowercase()))?;
        CertificateAndKey { certificate, key: own.serialize_pem() }
            .save(Path::new("."), &format!("{dc}-server-ca"))?;
        Ok(ExitCode::SUCCESS)
    }
}
