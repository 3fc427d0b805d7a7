//! `lictor acl token rotate`.
//!
//! INVARIANT: the old token is deleted only after the new token has worked, and its secret has been
//! saved or printed. An interruption therefore leaves the user with a working token.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, ensure};
use lictor_api::{
    client::{Client, Config, Token as Credential, escape},
    types::acl::Token,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{find_object_id, kind::kind, print, token_deletion};
use crate::{Subcommand, api_flags::ApiFlags, output};

const OWN_TOKEN_PATH: &str = "/v1/acl/token/self";
/// Time for the new token to reach the agent, which may be in a secondary datacenter.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub struct RotateCommand {
    /// Accessor ID of the token, or a unique prefix; the token of this request by default
    #[arg(long)]
    accessor_id: Option<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for RotateCommand {
    const PATH: &'static str = "acl token rotate";
    const ABOUT: &'static str = "Replace a token with one that has a new secret";
    const DETAILS: &'static str = "\
Creates a token with the same permissions, checks that it works, and then deletes the old token. If
the old secret came from a token file, the new secret replaces it there. Otherwise, it is printed.

Examples:
  lictor acl token rotate -token-file /etc/consul.d/management.token
  lictor acl token rotate -accessor-id ACCESSOR_ID";

    async fn run(self) -> anyhow::Result<ExitCode> {
        Box::pin(self.rotate()).await.context("Failed to rotate the token")?;
        Ok(ExitCode::SUCCESS)
    }
}

impl RotateCommand {
    async fn rotate(self) -> anyhow::Result<()> {
        let config = self.api.config()?;
        let client = Client::new(config.clone())?;
        let own: Token = client.get_json(OWN_TOKEN_PATH, &[]).await?;
        // Without a token, the request gets the agent's default token, which is not the caller's.
        let has_token = config.token.read()?.is_some_and(|secret| !secret.is_empty());
        let old = match &self.accessor_id {
            Some(id) => {
                ensure!(!id.is_empty(), "-accessor-id is empty; omit it to rotate your own token");
                find_object_id(&client, kind("token"), "AccessorID", id).await?
            }
            None => {
                ensure!(has_token, "no token is set; pass -token-file, -token or -accessor-id");
                own.accessor_id.clone()
            }
        };
        let is_own = old == own.accessor_id;
        let file = if is_own { token_file(&config.token)? } else { None };

        let clone = format!("{}/clone", token_path(&old));
        let new: Token = client.put_json(&clone, &[], &json!({})).await?.json()?;
        let with_new =
            Config { token: Credential::Acl(new.secret_id.expose().to_owned()), ..config.clone() };
        let delivered = async {
            wait_until_accepted(&with_new).await.context("the new token does not work")?;
            deliver(&new, file.as_deref())
        };
        if let Err(error) = delivered.await {
            // The file may have the new secret although the write has failed. The request then uses
            // that secret, and the servers refuse to delete the token of a request.
            let removal = client.delete(&token_path(&new.accessor_id), &[]).await;
            return Err(error.context(match removal {
                Ok(_) => "nothing was changed".to_owned(),
                Err(_) => format!("both {old} and the new token {} exist", new.accessor_id),
            }));
        }
        let deleter = if is_own { with_new } else { config };
        token_deletion::run(deleter, &old, false).await.with_context(|| {
            format!(
                "the new token works, but the old one may still exist; run 'lictor acl token delete \
                 -accessor-id {old}'"
            )
        })
    }
}

fn token_path(accessor: &str) -> String {
    format!("/v1/acl/token/{}", escape(accessor))
}

/// Returns the regular file that holds the token, after following symbolic links.
fn token_file(credential: &Credential) -> anyhow::Result<Option<PathBuf>> {
    match credential {
        Credential::AclFile(path) if path.is_file() => {
            let resolved = fs::canonicalize(path);
            Ok(Some(resolved.with_context(|| format!("resolving {}", path.display()))?))
        }
        _ => Ok(None),
    }
}

async fn wait_until_accepted(config: &Config) -> anyhow::Result<()> {
    let (client, deadline) = (Client::new(config.clone())?, Instant::now() + CHECK_TIMEOUT);
    loop {
        match client.get_json::<Token>(OWN_TOKEN_PATH, &[]).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            Err(_) => sleep(CHECK_INTERVAL).await,
        }
    }
}

/// Writes the token's secret to `file`, or prints the token if there is no file.
fn deliver(token: &Token, file: Option<&Path>) -> anyhow::Result<()> {
    let Some(path) = file else {
        let text = print::render_object(kind("token"), &serde_json::to_value(token)?, false);
        output::print_text(&text);
        return Ok(());
    };
    let shown = path.display();
    replace_secret(path, token.secret_id.expose()).with_context(|| format!("writing {shown}"))?;
    output::print_line(format!(
        "Wrote the secret of the new token {:?} to {shown}",
        token.accessor_id
    ));
    Ok(())
}

/// Atomically replaces the contents of a token file, and keeps its owner and mode.
fn replace_secret(path: &Path, secret: &str) -> io::Result<()> {
    let old = fs::metadata(path)?;
    lictor_runtime::files::replace(path, format!("{secret}\n").as_bytes(), &|file| {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())
    })
}
