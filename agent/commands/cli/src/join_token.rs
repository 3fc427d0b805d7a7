//! `lictor join-token create`, `list` and `delete`.

use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use lictor_api::{
    GoDuration,
    client::Client,
    join_credential::{JoinCredential, is_id},
    types::join::{
        CreatedJoinToken, JOIN_TOKEN_PATH, JOIN_TOKENS_PATH, JoinRole, JoinToken, JoinTokenRequest,
    },
};

use crate::{Subcommand, api_flags::ApiFlags, output};

#[derive(Debug, clap::Args)]
pub struct CreateCommand {
    /// Kind of agent that may join; client by default, or datacenter with -new-datacenter
    #[arg(long, value_parser = JoinRole::ALL.map(JoinRole::name))]
    role: Option<String>,
    /// Name of the secondary datacenter whose first server may join
    #[arg(long)]
    new_datacenter: Option<String>,
    /// Time until the token expires; 24h by default
    #[arg(long)]
    ttl: Option<GoDuration>,
    /// Note for 'join-token list'
    #[arg(long, default_value = "", hide_default_value = true)]
    description: String,
    /// Output format; token prints only the token
    #[arg(long, value_parser = ["pretty", "json", "token"], default_value = "pretty")]
    format: String,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for CreateCommand {
    const PATH: &'static str = "join-token create";
    const ABOUT: &'static str = "Create a token with which new agents join";
    const DETAILS: &'static str = "\
Prints the command for the new machines. Any number of clients or servers can use one token until
it expires. A token for a new datacenter admits one machine. The token cannot be shown again.

It needs 'acl:write'. A token for a server or a datacenter gives full control of the cluster.

Examples:
  lictor join-token create
  lictor join-token create -role server -ttl 1h
  lictor join-token create -ttl 8760h -description 'autoscaling group web' -format token
  lictor join-token create -new-datacenter dc2";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let role = match (self.role.as_deref().and_then(JoinRole::from_name), &self.new_datacenter)
        {
            (Some(JoinRole::Datacenter), None) => {
                bail!("-role datacenter needs -new-datacenter NAME")
            }
            (None | Some(JoinRole::Datacenter), Some(_)) => JoinRole::Datacenter,
            (Some(role), Some(_)) => bail!(
                "-new-datacenter cannot be used with -role {role}; for an existing datacenter, use \
                 -datacenter"
            ),
            (role, None) => role.unwrap_or_default(),
        };
        let new_datacenter = self.new_datacenter.unwrap_or_default();
        let request =
            JoinTokenRequest { role, new_datacenter, description: self.description, ttl: self.ttl };
        let created = create(&self.api.client()?, &request).await?;
        match &*self.format {
            "json" => output::print_json(&created)?,
            "token" => output::print_line(created.token.expose()),
            _ => print_instructions(&created),
        }
        Ok(ExitCode::SUCCESS)
    }
}

pub async fn create(
    client: &Client,
    request: &JoinTokenRequest,
) -> anyhow::Result<CreatedJoinToken> {
    let response = client.put_json(JOIN_TOKENS_PATH, &[], request).await;
    Ok(response.context("Error creating a join token")?.json()?)
}

/// The command has no `sudo`, which would write the token to its log.
pub fn print_instructions(created: &CreatedJoinToken) {
    let JoinToken { role, new_datacenter, expiration_time, .. } = &created.join_token;
    let purpose = match role {
        JoinRole::Datacenter => format!("start the datacenter {new_datacenter}"),
        role => format!("add a {role}"),
    };
    let (token, servers) = (created.token.expose(), created.servers.join(" "));
    output::print_line(format!(
        "To {purpose}, run as root before {expiration_time}:\n\n  \
         lictor cluster join -token {token} {servers}\n"
    ));
}

#[derive(Debug, clap::Args)]
pub struct ListCommand {
    /// Output format
    #[arg(long, value_parser = ["pretty", "json"], default_value = "pretty")]
    format: String,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for ListCommand {
    const PATH: &'static str = "join-token list";
    const ABOUT: &'static str = "List the join tokens that have not expired";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let listed = self.api.client()?.get_json(JOIN_TOKENS_PATH, &[]).await;
        let tokens: Vec<JoinToken> = listed.context("Error listing the join tokens")?;
        if self.format == "json" {
            output::print_json(&tokens)?;
        } else if tokens.is_empty() {
            output::print_line("There are no join tokens.");
        } else {
            let mut rows = vec![output::table_row(["ID", "Role", "Expires", "Description"])];
            rows.extend(tokens.iter().map(|it| {
                let role = format!("{} {}", it.role, it.new_datacenter);
                output::table_row([&it.id, role.trim_end(), &it.expiration_time, &it.description])
            }));
            output::print_table(&rows);
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Debug, clap::Args)]
pub struct DeleteCommand {
    /// The ID from 'join-token list', or the whole token
    id: String,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for DeleteCommand {
    const PATH: &'static str = "join-token delete";
    const ABOUT: &'static str = "Delete a join token";
    const DETAILS: &'static str = "Agents that have joined with the token stay in the cluster.";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let id = self.id.parse().map_or(self.id, |it: JoinCredential| it.id);
        ensure!(is_id(&id), "Pass a whole join token, or an ID from 'lictor join-token list'");
        let response = self.api.client()?.delete(&format!("{JOIN_TOKEN_PATH}{id}"), &[]).await;
        response.and_then(|it| it.success()).context("Error deleting the join token")?;
        output::print_line(format!("Deleted the join token {id}"));
        Ok(ExitCode::SUCCESS)
    }
}
