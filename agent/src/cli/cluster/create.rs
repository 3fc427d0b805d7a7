//! `lictor cluster create`.

use std::process::ExitCode;

use anyhow::ensure;
use lictor_api::{
    GoDuration, Secret,
    contract::{DEFAULT_DATACENTER, DEFAULT_DOMAIN},
    types::join::{Enrollment, JOINABLE_NAME_RULE, ServerEnrollment, is_joinable_name},
};
use lictor_cli::{
    Subcommand,
    init::{LEAF_CERT_TTL, QUOTAS},
    keygen, output,
    tls::check_name,
};
use lictor_config::Source;
use lictor_transport::tls::server_ca::ServerCa;
use uuid::Uuid;

use super::{
    bootstrap, config_file,
    machine::{Machine, MachineFlags},
    start,
};

#[derive(Debug, clap::Args)]
pub struct CreateCommand {
    /// Planned number of servers, which becomes their bootstrap_expect
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=7))]
    servers: u32,
    /// Datacenter
    #[arg(long, default_value = DEFAULT_DATACENTER)]
    datacenter: String,
    /// DNS domain
    #[arg(long, default_value = DEFAULT_DOMAIN)]
    domain: String,
    /// Maximum lifetime of the agents' certificates; 48h for servers and 24h for clients by default
    #[arg(long)]
    cert_ttl: Option<GoDuration>,
    /// Time for which a client may be off before it must join again; 2160h by default
    #[arg(long)]
    node_token_ttl: Option<GoDuration>,
    #[command(flatten)]
    machine: MachineFlags,
}

impl Subcommand for CreateCommand {
    const PATH: &'static str = "cluster create";
    const ABOUT: &'static str = "Start the first server of a secure cluster";
    const DETAILS: &'static str = "\
Generates the keys and the configuration, starts the server, and prints the commands for the other
machines. The cluster has ACLs, TLS, gossip encryption, default deny and storage quotas. All
certificates renew by themselves, so every server has the CA's key. For an offline CA, use 'lictor
init'.

With the Debian package, the command enables and starts the unit consul. Otherwise, it runs the
agent in the foreground.

Examples:
  lictor cluster create
  lictor cluster create -servers 1 -config-dir ./lictor.d";

    async fn run(self) -> anyhow::Result<ExitCode> {
        lictor_server::ca::install_crypto_provider();
        let enrollment = self.generate()?;
        let machine = Machine::open(self.machine, true)?;
        ensure!(
            !machine.is_set_up || bootstrap::is_pending(&machine),
            "{} is set up already, in {}. If its agent is stopped, run: {}\nTo add machines, run \
             'lictor join-token create'",
            machine.node,
            machine.dir.display(),
            start::command_line(&machine)
        );
        if machine.is_set_up {
            output::print_error_line("Continuing an interrupted setup, with its earlier settings.");
            config_file::write_bind_address(&machine)?;
        } else {
            bootstrap::set_pending(&machine)?;
            config_file::write(&machine, &enrollment, true)?;
        }
        Box::pin(bootstrap::run(&machine)).await?;
        start::start(machine, false).await
    }
}

impl CreateCommand {
    fn generate(&self) -> anyhow::Result<Enrollment> {
        let datacenter = self.datacenter.to_ascii_lowercase();
        ensure!(
            is_joinable_name(&datacenter),
            "-datacenter {datacenter:?} is invalid; {JOINABLE_NAME_RULE}"
        );
        check_name("domain", &self.domain, true)?;
        self.check_lifetimes()?;
        let ca = ServerCa::generate_root()?;
        let key = || keygen::generate_gossip_key().map(|it| Secret::new(it.expose_base64()));
        let token = || Secret::new(Uuid::new_v4().to_string());
        let server = ServerEnrollment {
            server_ca: ca.chain_pem(),
            server_ca_key: Some(ca.key_pem()),
            encryption_keys: Some(key()?),
            management_token: Some(token()),
            bootstrap_expect: self.servers,
            quotas: QUOTAS.into_iter().map(|(key, limit)| (key.to_owned(), limit)).collect(),
            leaf_cert_ttl: LEAF_CERT_TTL.parse()?,
            cert_ttl: self.cert_ttl,
            node_token_ttl: self.node_token_ttl,
            ..ServerEnrollment::default()
        };
        Ok(Enrollment {
            primary_datacenter: datacenter.clone(),
            datacenter,
            domain: self.domain.clone(),
            ca_certificates: ca.chain_pem(),
            gossip_keys: vec![key()?],
            node_token: token(),
            server: Some(server),
            ..Enrollment::default()
        })
    }

    /// Applies the agent's own bounds before any file is written.
    fn check_lifetimes(&self) -> anyhow::Result<()> {
        let mut source = Source::default();
        source.auto_encrypt.cert_ttl = self.cert_ttl;
        source.auto_encrypt.node_token_ttl = self.node_token_ttl;
        Ok(lictor_config::build(source, true, Vec::new()).map(drop)?)
    }
}
