//! `lictor init`: generates the configuration for a cluster that is secure from its first start,
//! and for agents that join it later.
//!
//! INVARIANT: all contents are generated before the first file is written, nothing is overwritten,
//! and only the owner can read the files. Paths in the configuration are relative, so an agent's
//! folder can be copied anywhere.

mod add;
mod agents;
mod existing;
mod files;
mod script;

use std::{fs, path::PathBuf, process::ExitCode};

use anyhow::{bail, ensure};
use lictor_api::contract::{DEFAULT_DATACENTER, DEFAULT_DOMAIN};
use serde_json::{Value, json};

pub use self::agents::{LEAF_CERT_TTL, QUOTAS};
use super::{
    Subcommand, keygen, output,
    tls::{ca, cert},
};
use agents::{
    Agent, CA_ENCRYPTION_KEY_FILE, CERTIFICATE_VALIDITY_DAYS, Datacenter, ServerSettings,
    folder_rows, random_uuid,
};
use files::{CA_FOLDER, GeneratedFile, MANAGEMENT_TOKEN_FILE};

// The flags have no clap defaults, so that each mode can reject the flags that it does not use.
#[derive(Debug, clap::Args)]
pub struct InitCommand {
    /// Number of servers, 1 to 7; 1 by default; an even number adds no fault tolerance
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    servers: Option<u16>,
    /// Number of client agents; 0 by default
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=1000))]
    clients: Option<u16>,
    /// Datacenter; dc1 by default, or the primary with -add-client
    #[arg(long)]
    datacenter: Option<String>,
    /// DNS domain; consul by default
    #[arg(long)]
    domain: Option<String>,
    /// Address of a server for the new agents to join; repeatable
    #[arg(long)]
    retry_join: Vec<String>,
    /// Deprecated, has no effect
    #[arg(long, hide = true)]
    profile: Option<String>,
    /// Add a client agent with this node name to an existing directory
    #[arg(long)]
    add_client: Option<String>,
    /// Add a secondary datacenter with this name to an existing directory
    #[arg(long)]
    add_datacenter: Option<String>,
    /// Address of a primary server, for -add-datacenter; repeatable; the hosts in the primary's
    /// retry_join by default
    #[arg(long)]
    retry_join_wan: Vec<String>,
    /// Directory to create, or to extend with -add-client or -add-datacenter
    dir: PathBuf,
}

impl Subcommand for InitCommand {
    const PATH: &'static str = "init";
    const ABOUT: &'static str = "Generate the configuration for a secure cluster";
    const DETAILS: &'static str = "\
Generates a CA, certificates, a gossip key, tokens and one configuration folder per agent. Agents
started from these folders use TLS, encrypt gossip, and deny everything that is not allowed by a
token or an intention. Servers limit their stored data with quotas, and encrypt it with the key in
ca-encryption.key. The certificates of services last 24 hours.

The CA stays offline. For a cluster whose certificates renew automatically, use
'lictor cluster create'.

-add-client and -add-datacenter add folders to the directory of an earlier run. They also write a
script that creates the new ACL tokens. Run it on a server of the primary datacenter.

Examples:
  lictor init cluster
  lictor init -servers 3 -retry-join 10.0.0.1 -retry-join 10.0.0.2 -retry-join 10.0.0.3 cluster
  lictor init -add-client web-1 cluster
  lictor init -add-datacenter dc2 -servers 1 -retry-join 10.1.0.1 cluster
  lictor init -add-client web-2 -datacenter dc2 cluster";

    async fn run(self) -> anyhow::Result<ExitCode> {
        if self.profile.is_some() {
            output::print_error_line(
                "Warning: -profile is deprecated and has no effect: all security rules always apply",
            );
        }
        output::print_line(self.execute()?);
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns the ACL tokens that the servers create at startup: one for DNS and one for each agent.
fn initial_tokens<'a>(dc: &Datacenter, agents: impl Iterator<Item = &'a Agent>) -> Vec<Value> {
    let mut tokens = vec![json!({
        "Description": "DNS of all agents", "SecretID": dc.dns_token,
        "TemplatedPolicies": [{ "TemplateName": "builtin/dns" }],
    })];
    tokens.extend(agents.map(|Agent { name, token }| {
        json!({
            "Description": format!("Agent {name}"), "SecretID": token,
            "NodeIdentities": [{ "NodeName": name, "Datacenter": dc.name }],
        })
    }));
    tokens
}

impl InitCommand {
    /// Writes the files, and returns the next steps.
    fn execute(&self) -> anyhow::Result<String> {
        ensure!(
            self.retry_join_wan.is_empty() || self.add_datacenter.is_some(),
            "-retry-join-wan has no effect without -add-datacenter; remove it"
        );
        match (&self.add_client, &self.add_datacenter) {
            (None, None) => self.create_cluster(),
            (Some(name), None) => {
                let unused =
                    [("servers", self.servers.is_some()), ("clients", self.clients.is_some())];
                self.check_add_flags("add-client", &unused)?;
                add::client(self, name)
            }
            (None, Some(name)) => {
                let unused = [("datacenter", self.datacenter.is_some())];
                self.check_add_flags("add-datacenter", &unused)?;
                add::datacenter(self, name)
            }
            (Some(_), Some(_)) => {
                bail!("Cannot use both -add-client and -add-datacenter; run one command for each")
            }
        }
    }

    /// Each item of `unused` is a flag that `mode` does not use, and whether it was given.
    fn check_add_flags(&self, mode: &str, unused: &[(&str, bool)]) -> anyhow::Result<()> {
        for (flag, is_given) in unused.iter().copied() {
            ensure!(!is_given, "-{flag} has no effect with -{mode}; remove it");
        }
        ensure!(
            self.domain.is_none(),
            "-domain has no effect with -{mode}, which keeps the cluster's domain; remove it"
        );
        for (flag, addresses) in
            [("retry-join", &self.retry_join), ("retry-join-wan", &self.retry_join_wan)]
        {
            ensure!(
                addresses.iter().all(|address| !address.trim().is_empty()),
                "-{flag} is empty; pass the address of a server"
            );
        }
        Ok(())
    }

    /// Returns the requested servers and client agents, with `prefix` before each name.
    fn agents(&self, prefix: &str) -> (Vec<Agent>, Vec<Agent>) {
        (
            Agent::numbered(&format!("{prefix}server"), self.servers.unwrap_or(1)),
            Agent::numbered(&format!("{prefix}client"), self.clients.unwrap_or(0)),
        )
    }

    fn create_cluster(&self) -> anyhow::Result<String> {
        let (servers, clients) = self.agents("");
        if self.retry_join.is_empty() && servers.len() + clients.len() > 1 {
            bail!("Multiple agents need -retry-join with the addresses of the servers");
        }
        if fs::symlink_metadata(&self.dir).is_ok() {
            bail!(
                "{} exists already; nothing was changed. To extend it, use -add-client or \
                 -add-datacenter",
                self.dir.display()
            );
        }
        files::create_directory(&self.dir, &self.generate_files(&servers, &clients)?)?;
        Ok(self.next_steps(&servers, &clients))
    }

    fn generate_files(
        &self,
        servers: &[Agent],
        clients: &[Agent],
    ) -> anyhow::Result<Vec<GeneratedFile>> {
        let domain = self.domain.as_deref().unwrap_or(DEFAULT_DOMAIN);
        let authority = ca::CreateCommand {
            days: 5 * CERTIFICATE_VALIDITY_DAYS,
            domain: domain.to_owned(),
            ..Default::default()
        }
        .generate_certificate()?;
        let [ca, ca_key] = files::ca_file_names(domain);
        let issuer =
            cert::read_authority((&ca, &authority.certificate), (&ca_key, &authority.key))?;
        let datacenter = Datacenter {
            name: self.datacenter.as_deref().unwrap_or(DEFAULT_DATACENTER).to_ascii_lowercase(),
            primary: None,
            domain: domain.to_owned(),
            retry_join: self.retry_join.clone(),
            gossip_key: keygen::generate_gossip_key()?.expose_base64(),
            dns_token: random_uuid(),
            ca_certificate: authority.certificate.clone(),
            issuer,
        };
        let management = random_uuid();
        let initial = initial_tokens(&datacenter, servers.iter().chain(clients));

        let mut generated = vec![
            GeneratedFile::new("", MANAGEMENT_TOKEN_FILE, format!("{management}\n")),
            GeneratedFile::new(CA_FOLDER, &ca, authority.certificate),
            GeneratedFile::new(CA_FOLDER, &ca_key, authority.key),
        ];
        generated.extend(datacenter.server_files(
            servers,
            &ServerSettings::default(),
            |config| {
                config["acl"]["tokens"]["initial_management"] = management.clone().into();
                config["acl"]["initial_tokens"] = initial.clone().into();
            },
        )?);
        generated.extend(datacenter.client_files(clients)?);
        Ok(generated)
    }

    fn next_steps(&self, servers: &[Agent], clients: &[Agent]) -> String {
        let dir = self.dir.display();
        let mut rows = folder_rows(servers, clients);
        rows.push(output::table_row([
            MANAGEMENT_TOKEN_FILE,
            "management token with full access; keep it safe",
        ]));
        rows.push(output::table_row([
            CA_FOLDER,
            "CA that signs certificates; do not copy it to the agents",
        ]));
        let table = output::render_table(&rows);
        format!(
            "Created {dir} with

{table}
Back up {dir}/server-1/{CA_ENCRYPTION_KEY_FILE}. Servers need it to start and to restore a snapshot.

Copy each folder to its machine, and start the agent in it:

  cd {dir}/server-1 && lictor agent -config-dir .

or, with the Debian package:

  sudo install -o consul -m 600 -t /etc/consul.d {dir}/server-1/*
  sudo systemctl enable --now consul

If a machine has several private addresses, choose one with -bind ADDRESS or the key bind_addr.
The web UI is off. To serve it at http://127.0.0.1:8500/ui/, add -ui or set ui_config.enabled.

Then, on a server, with a copy of {MANAGEMENT_TOKEN_FILE}:

  export CONSUL_HTTP_TOKEN_FILE={dir}/{MANAGEMENT_TOKEN_FILE}
  lictor members
  lictor acl token create -service-identity web     # a token for the service web
  lictor intention create web db                    # web may connect to db

Put the new token's SecretID into the service's definition, as token = \"SECRET_ID\". Without it,
the service is not registered. The service's sidecar needs the same token in CONSUL_HTTP_TOKEN.

The agents' certificates expire after {CERTIFICATE_VALIDITY_DAYS} days. To renew them, run 'lictor tls cert create'
in {dir}/ca, install the new files and run 'lictor reload'."
        )
    }
}

#[cfg(test)]
mod tests;
