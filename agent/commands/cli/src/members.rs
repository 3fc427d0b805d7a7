//! `lictor members`: lists the gossip pool members known to the agent.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::Context;
use lictor_api::{
    contract::{ROLE_SERVER, TAG_ROLE},
    pattern::Compiler,
    types::agent::Member,
};

use super::{Subcommand, api_flags::LocalFlags, hints, output};

/// Gossip tag in which an agent announces its lictor version. Older agents do not set this tag.
const LICTOR_VERSION_TAG: &str = "lictor";
const MAX_STATUS_REGEX_BYTES: usize = 10 << 20;

#[derive(Debug, clap::Args)]
pub struct MembersCommand {
    /// Show each member's tags
    #[arg(long)]
    detailed: bool,
    /// List the WAN pool instead of the LAN pool
    #[arg(long)]
    wan: bool,
    /// Only list members whose status matches this regular expression
    #[arg(long, default_value = ".*")]
    status: String,
    /// Only list members that match this filter expression
    #[arg(long)]
    filter: Option<String>,
    /// Accepted for Consul compatibility; only the default segment exists
    #[arg(long)]
    segment: Option<String>,
    #[command(flatten)]
    api: LocalFlags,
}

impl Subcommand for MembersCommand {
    const PATH: &'static str = "members";
    const ABOUT: &'static str = "List the members of the cluster";
    const DETAILS: &'static str = "\
Build is the Consul version that a member is compatible with. Lictor is the member's own version,
or - if the member is too old to announce it.

Examples:
  lictor members
  lictor members -status failed";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let status = Compiler::new(MAX_STATUS_REGEX_BYTES)
            .compile(&self.status)
            .with_context(|| format!("-status {:?}", self.status))?;
        let mut query = vec![("segment", self.segment.as_deref().unwrap_or("_all"))];
        if self.wan {
            query.push(("wan", "1"));
        }
        if let Some(filter) = &self.filter {
            query.push(("filter", filter));
        }
        let mut members: Vec<Member> = self
            .api
            .client()?
            .get_json("/v1/agent/members", &query)
            .await
            .context("Error retrieving members")?;
        if members.is_empty() {
            output::print_error_line("No members are visible.");
            hints::print_empty_list_hint("node:read");
            return Ok(ExitCode::from(2));
        }
        members.retain(|member| status.is_match(status_name(member.status)));
        if members.is_empty() {
            return Ok(ExitCode::from(2));
        }
        let rank = |member: &Member| u8::from(!is_server(&member.tags));
        members.sort_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| a.name.cmp(&b.name)));
        output::print_table(&if self.detailed {
            detailed_table(&members)
        } else {
            default_table(&members)
        });
        Ok(ExitCode::SUCCESS)
    }
}

pub fn is_server(tags: &BTreeMap<String, String>) -> bool {
    tags.get(TAG_ROLE).is_some_and(|role| role == ROLE_SERVER)
}

fn status_name(status: u8) -> &'static str {
    match status {
        1 => "alive",
        2 => "leaving",
        3 => "left",
        4 => "failed",
        _ => "none",
    }
}

/// Builds the table that `lictor members` prints by default. COMPAT: scripts read Consul's columns
/// by position, so the lictor version is the last column.
fn default_table(members: &[Member]) -> Vec<Vec<String>> {
    let mut rows = vec![output::table_row([
        "Node",
        "Address",
        "Status",
        "Type",
        "Build",
        "Protocol",
        "DC",
        "Partition",
        "Segment",
        "Lictor",
    ])];
    for member in members {
        let tag = |name: &str| member.tags.get(name).map_or("", String::as_str);
        let server = is_server(&member.tags);
        let segment = match tag("segment") {
            "" if server => "<all>",
            "" => "<default>",
            other => other,
        };
        rows.push(output::table_row([
            &member.name,
            &std::net::SocketAddr::new(
                member.addr.parse().unwrap_or(std::net::Ipv4Addr::UNSPECIFIED.into()),
                member.port,
            )
            .to_string(),
            status_name(member.status),
            if server { "server" } else { "client" },
            tag("build").split(':').next().unwrap_or_default(),
            tag("vsn"),
            tag("dc"),
            "default",
            segment,
            member.tags.get(LICTOR_VERSION_TAG).map_or("-", String::as_str),
        ]));
    }
    rows
}

/// Builds the table that `lictor members -detailed` prints.
fn detailed_table(members: &[Member]) -> Vec<Vec<String>> {
    let mut rows = vec![output::table_row(["Node", "Address", "Status", "Tags"])];
    for member in members {
        let tags: Vec<String> =
            member.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
        rows.push(output::table_row([
            &member.name,
            &lictor_api::names::join_host_port(&member.addr, member.port),
            status_name(member.status),
            &tags.join(","),
        ]));
    }
    rows
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn last_column_is_lictor_version_or_dash() {
        let members: Vec<Member> = serde_json::from_value(json!([
            {"Name": "new", "Addr": "10.0.0.1", "Tags": {"build": "1.21.4:", "lictor": "0.2.0"}},
            {"Name": "old", "Addr": "10.0.0.2", "Tags": {"build": "1.21.4:"}},
        ]))
        .unwrap();
        let rows = default_table(&members);
        let versions: Vec<_> = rows.iter().map(|row| (row[4].as_str(), row[9].as_str())).collect();
        assert_eq!(versions, [("Build", "Lictor"), ("1.21.4", "0.2.0"), ("1.21.4", "-")]);
    }
}
