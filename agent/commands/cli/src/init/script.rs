//! Generates the shell script that creates the tokens of new agents in a running cluster.
//!
//! INVARIANT: callers pass only validated names, which need no shell escaping.

use super::agents::{Agent, random_uuid};

/// Fixed accessor IDs let a second run skip existing tokens. `token create` prints the secret, so
/// its output is discarded.
const HEADER: &str = r#"#!/bin/sh
# Creates the ACL tokens of new agents. This file contains their secrets; keep it private.
# Run it on a server of the primary datacenter, with the management token. It skips existing tokens.
set -eu

create_token() {
  lictor acl token read -accessor-id "$1" >/dev/null 2>&1 ||
    lictor acl token create -accessor "$@" >/dev/null
}

"#;

const REPLICATION_RULES: &str = r#"
    acl  = "write"
    mesh = "write"
    service_prefix "" {
      policy     = "write"
      intentions = "write"
    }"#;

/// `replication_token` is the secret for the servers of a new secondary.
pub(super) fn generate<'a>(
    dc: &str,
    agents: impl IntoIterator<Item = &'a Agent>,
    replication_token: Option<&str>,
) -> String {
    let mut commands = Vec::new();
    if let Some(secret) = replication_token {
        // An existing policy named `replication` could have other rules.
        let policy = format!("replication-{dc}");
        commands.push(format!(
            "lictor acl policy read -name {policy} >/dev/null 2>&1 ||\n  \
             lictor acl policy create -name {policy} -rules '{REPLICATION_RULES}' >/dev/null"
        ));
        let grant = format!("-policy-name {policy}");
        commands.push(token_command(secret, &format!("Replication to {dc}"), &grant));
    }
    commands.extend(agents.into_iter().map(|Agent { name, token }| {
        token_command(token, &format!("Agent {name}"), &format!("-node-identity {name}:{dc}"))
    }));
    format!("{HEADER}{}\necho 'The tokens are ready.'\n", commands.join("\n"))
}

fn token_command(secret: &str, description: &str, grant: &str) -> String {
    let accessor = random_uuid();
    format!("create_token {accessor} -secret {secret} \\\n  -description '{description}' {grant}")
}
