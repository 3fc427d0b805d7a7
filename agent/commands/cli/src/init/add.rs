//! Adds a client agent or a secondary datacenter to the directory of an earlier `lictor init`.

use std::net::Ipv6Addr;

use anyhow::{Context, ensure};
use lictor_api::auto_join::is_auto_join;
use serde_json::json;

use super::{
    InitCommand,
    agents::{
        Agent, CA_ENCRYPTION_KEY_FILE, CERTIFICATE_VALIDITY_DAYS, CONFIG_FILE, Datacenter,
        folder_rows, random_uuid,
    },
    existing,
    files::{self, CA_FOLDER, GeneratedFile, MANAGEMENT_TOKEN_FILE},
    script,
};
use crate::output;

/// Longest client name. The script's file name, `NAME-tokens.sh`, must fit in 255 bytes.
const MAX_CLIENT_NAME_BYTES: usize = 245;
/// Longest datacenter name. `DC-server-N` must fit in a DNS label of the server's certificate.
const MAX_DATACENTER_NAME_BYTES: usize = 54;

/// Returns the next steps.
pub(super) fn client(command: &InitCommand, name: &str) -> anyhow::Result<String> {
    check_name("add-client", name, MAX_CLIENT_NAME_BYTES)?;
    let is_server = name.strip_prefix("server-").is_some_and(|rest| rest.parse::<u16>().is_ok());
    ensure!(
        name != CA_FOLDER && !is_server,
        "-add-client {name:?} is reserved for the folder of the CA or a server; choose another name"
    );
    let known = existing::read_servers(&command.dir)?;
    let primary = &known[0].datacenter;
    let dc = command.datacenter.as_ref().unwrap_or(primary).to_ascii_lowercase();
    let server = known.iter().find(|server| server.datacenter == dc).with_context(|| {
        let names: Vec<_> = known.iter().map(|server| server.datacenter.as_str()).collect();
        format!(
            "{} has no datacenter {dc:?}; choose one of {}, or add it with -add-datacenter",
            command.dir.display(),
            names.join(", ")
        )
    })?;
    let mut datacenter = server.load_datacenter(&command.dir)?;
    if !command.retry_join.is_empty() {
        datacenter.retry_join.clone_from(&command.retry_join);
    }
    ensure!(
        !datacenter.retry_join.is_empty(),
        "The servers of {dc} have no retry_join to copy; add -retry-join with their addresses"
    );

    let clients = [Agent::new(name.to_owned())];
    let script_name = format!("{name}-tokens.sh");
    let mut generated = datacenter.client_files(&clients)?;
    generated.push(GeneratedFile::new("", &script_name, script::generate(&dc, &clients, None)));
    files::extend_directory(&command.dir, &generated)?;

    let rows = vec![output::table_row([name, &format!("folder of the client agent in {dc}")])];
    Ok(next_steps(command, rows, &script_name, primary, name))
}

/// Returns the next steps.
pub(super) fn datacenter(command: &InitCommand, name: &str) -> anyhow::Result<String> {
    let dc = name.to_ascii_lowercase();
    check_name("add-datacenter", &dc, MAX_DATACENTER_NAME_BYTES)?;
    let dir = command.dir.display();
    let known = existing::read_servers(&command.dir)?;
    ensure!(
        known.iter().all(|server| server.datacenter != dc),
        "{dir} already has the datacenter {dc:?}; choose another name, or use -add-client"
    );
    ensure!(
        !command.retry_join.is_empty(),
        "-add-datacenter needs -retry-join with the addresses of the servers of {dc}"
    );
    let (source, primary) = (&known[0], &known[0].datacenter);
    let wan = match command.retry_join_wan.as_slice() {
        [] => wan_hosts(&source.retry_join),
        given => given.to_vec(),
    };
    ensure!(
        !wan.is_empty(),
        "The retry_join of {primary} has no host to copy; add -retry-join-wan with the addresses \
         of the servers of {primary}"
    );
    let datacenter = Datacenter {
        name: dc.clone(),
        primary: Some(primary.clone()),
        retry_join: command.retry_join.clone(),
        ..source.load_datacenter(&command.dir)?
    };

    let (servers, clients) = command.agents(&format!("{dc}-"));
    let replication = random_uuid();
    let mut generated = datacenter.server_files(&servers, &source.settings(), |config| {
        config["retry_join_wan"] = json!(wan);
        config["acl"]["enable_token_replication"] = true.into();
        config["acl"]["tokens"]["replication"] = json!(replication);
    })?;
    generated.extend(datacenter.client_files(&clients)?);
    let script_name = format!("{dc}-tokens.sh");
    let text = script::generate(&dc, servers.iter().chain(&clients), Some(&replication));
    generated.push(GeneratedFile::new("", &script_name, text));
    files::extend_directory(&command.dir, &generated)?;

    let first = format!("{dc}-server-1");
    let steps = next_steps(command, folder_rows(&servers, &clients), &script_name, primary, &first);
    Ok(format!(
        "{steps}

Back up {dir}/{first}/{CA_ENCRYPTION_KEY_FILE}. The servers of {dc} need it to start and to
restore a snapshot.

The servers of both datacenters must reach each other on ports 8300 and 8302. To check the
federation, run 'lictor members -wan' and 'lictor operator replication status' in {primary}."
    ))
}

/// Applies the servers' rule for the names of node identities.
fn check_name(flag: &str, name: &str, max_bytes: usize) -> anyhow::Result<()> {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    ensure!(
        name.len() <= max_bytes
            && name.starts_with(is_edge)
            && name.ends_with(is_edge)
            && name.chars().all(|c| is_edge(c) || matches!(c, '-' | '_')),
        "-{flag} {name:?} is not a valid name; use up to {max_bytes} lowercase letters, digits, - \
         and _, and start and end with a letter or digit"
    );
    Ok(())
}

/// Removes the ports, which belong to LAN gossip. Skips auto-join entries and address templates,
/// because their result depends on the agent's location.
pub(super) fn wan_hosts(retry_join: &[String]) -> Vec<String> {
    let mut hosts = Vec::new();
    for address in retry_join.iter().map(|address| address.trim()) {
        if address.is_empty() || is_auto_join(address) || address.contains("{{") {
            continue;
        }
        let is_bare_ipv6 = address.ends_with(']') || address.parse::<Ipv6Addr>().is_ok();
        let host = match address.rsplit_once(':') {
            Some((host, _)) if !is_bare_ipv6 => host.to_owned(),
            _ => address.to_owned(),
        };
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}

fn next_steps(
    command: &InitCommand,
    mut rows: Vec<Vec<String>>,
    script_name: &str,
    primary: &str,
    first_folder: &str,
) -> String {
    let dir = command.dir.display();
    rows.push(output::table_row([script_name, "script that creates the ACL tokens; keep it safe"]));
    let table = output::render_table(&rows);
    format!(
        "Added to {dir}

{table}
First, create the tokens. On a server of {primary}, with copies of the script and {MANAGEMENT_TOKEN_FILE}:

  CONSUL_HTTP_TOKEN_FILE={MANAGEMENT_TOKEN_FILE} sh {script_name}

If you have rotated the gossip key, set encrypt to the current key in each new {CONFIG_FILE}.

Then copy each new folder to its machine, and start the agent in it:

  cd {dir}/{first_folder} && lictor agent -config-dir .

The new certificates expire after {CERTIFICATE_VALIDITY_DAYS} days, or earlier if the CA expires."
    )
}
