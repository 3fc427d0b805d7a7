//! Prints the list of commands, and the error for an unknown or unsupported command.

#![expect(clippy::print_stderr, reason = "this is the command line's output")]

pub(crate) mod layout;

use std::process::ExitCode;

use lictor_api::error::plain;
use lictor_config::files::nearest;

use super::{CommandEntry, output};

/// Exit code for an unknown top-level command, or for no command at all. COMPAT: matches Consul.
pub(super) const EXIT_UNKNOWN_COMMAND: u8 = 127;

/// The sections of `lictor -h`. Each element holds a heading and the top-level commands under it.
const COMMAND_SECTIONS: [(&str, &[&str]); 6] = [
    ("Get started", &["demo", "cluster", "run", "init", "agent", "doctor", "explain", "top"]),
    (
        "Services and mesh",
        &["services", "catalog", "connect", "intention", "config", "maint", "resolve", "claims"],
    ),
    ("Data and automation", &["kv", "lock", "template", "watch", "event", "exec"]),
    (
        "Cluster",
        &["members", "join", "leave", "force-leave", "operator", "peering", "snapshot", "rtt"],
    ),
    ("Security", &["acl", "join-token", "login", "logout", "tls", "keygen", "keyring"]),
    ("Tools", &["validate", "reload", "monitor", "info", "debug", "completion", "version"]),
];

/// Summaries for `lictor -h` of the top-level words that only group subcommands, such as `kv`.
const COMMAND_GROUP_SUMMARIES: [(&str, &str); 13] = [
    ("acl", "Manage ACL tokens, policies, roles and auth methods"),
    ("catalog", "List datacenters, nodes and services"),
    ("cluster", "Set up this machine as an agent of a secure cluster"),
    ("config", "Manage config entries"),
    ("connect", "Run sidecars and gateways, and manage the mesh CA"),
    ("intention", "Allow or deny connections between services"),
    ("join-token", "Manage the tokens with which new agents join"),
    ("kv", "Read and write the key/value store"),
    ("operator", "Manage Raft peers, autopilot and replication"),
    ("peering", "Share services with other clusters"),
    ("services", "Register, deregister and export services"),
    ("snapshot", "Back up and restore the cluster state"),
    ("tls", "Create TLS certificates for agents"),
];

/// Commands of Consul and Consul Enterprise that lictor does not implement. Each element holds the
/// words of a command and a message that names the alternative.
const UNSUPPORTED_CONSUL_COMMANDS: [(&str, &str); 8] = [
    ("connect envoy pipe-bootstrap", "Run 'lictor connect envoy -sidecar-for SERVICE'."),
    ("license", "No license key is needed."),
    (
        "namespace",
        "Only service names have namespaces, as in api.prod; see 'lictor claims -h'. Separate the \
         KV data of teams with ACL policies.",
    ),
    ("operator area", "Connect datacenters with WAN federation; see docs/vms/datacenters.md."),
    ("partition", "Only the partition \"default\" exists. Run a separate datacenter instead."),
    ("resource", "The resource API is not supported. Manage config entries with 'lictor config'."),
    ("snapshot agent", "Run 'lictor snapshot save' on a schedule; see docs/operations/backup.md."),
    (
        "troubleshoot",
        "Run 'lictor explain SOURCE DESTINATION' to check a mesh connection, or 'lictor doctor' to \
         check the agent and its ports.",
    ),
];

/// Returns whether a command-line argument requests help.
pub(super) fn is_help_flag(word: &str) -> bool {
    matches!(word, "-h" | "-help" | "--help")
}

/// Prints the top-level commands in sections, as shown by `lictor -h`.
pub(super) fn print_overview(commands: &[&CommandEntry]) {
    let mut text = "Usage: lictor [-version] [-help] <command> [flags]\n".to_owned();
    for (heading, names) in COMMAND_SECTIONS {
        text += &format!("\n{heading}:\n");
        for &name in names {
            let own = commands.iter().find(|entry| entry.path == name).map(|entry| entry.about);
            let group = COMMAND_GROUP_SUMMARIES.iter().find(|group| group.0 == name);
            if let Some(summary) = own.or(group.map(|group| group.1)) {
                text += &format!("    {name:<15}{summary}\n");
            }
        }
    }
    output::print_line(format!(
        "{text}\n\
         'lictor help <command>' shows the subcommands or flags of a command.\n\
         'lictor help -all' lists every subcommand.\n\
         Flags are written -name value or -name=value."
    ));
}

/// Prints every command with its full path, as shown by `lictor help -all`. `deploy/man.sh` parses
/// this list to generate the man page.
pub(super) fn print_all_commands(commands: &[&CommandEntry]) {
    output::print_text(&format!("Commands:\n{}", format_command_list(commands)));
}

/// Formats one line per command, with its path and summary.
fn format_command_list(commands: &[&CommandEntry]) -> String {
    let width = commands.iter().map(|entry| entry.path.len()).max().unwrap_or(0);
    let line = |entry: &&CommandEntry| format!("    {:width$}    {}\n", entry.path, entry.about);
    commands.iter().map(line).collect()
}

/// If `words` start with a Consul command that lictor does not implement, prints the alternative
/// and returns the exit code for an unknown command. Otherwise returns `None`.
pub(super) fn report_unsupported_command(words: &[String]) -> Option<ExitCode> {
    let (path, alternative) = UNSUPPORTED_CONSUL_COMMANDS.iter().find(|(path, _)| {
        let given = words.iter().map(String::as_str).take(path.split(' ').count());
        given.eq(path.split(' '))
    })?;
    eprintln!("lictor does not support Consul's {path:?} command.\n{alternative}");
    Some(ExitCode::from(if path.contains(' ') { 1 } else { EXIT_UNKNOWN_COMMAND }))
}

/// Reports arguments that match no command, and returns the exit code.
///
/// COMPAT: if the arguments start with a command group (`kv`, `kv bogus`), this lists the group's
/// subcommands and returns 1, or 0 if help was requested.
pub(super) fn report_unknown_command(commands: &[&CommandEntry], words: &[String]) -> ExitCode {
    let begins = |entry: &CommandEntry, count: usize| {
        entry.path.split(' ').take(count).eq(words[..count].iter().map(String::as_str))
    };
    let is_known = |count: &usize| commands.iter().any(|entry| begins(entry, *count));
    let known = (0..=words.len()).take_while(is_known).last().unwrap_or(0);
    let group: Vec<&CommandEntry> =
        commands.iter().copied().filter(|entry| begins(entry, known)).collect();
    let unknown = words.get(known).map(String::as_str);
    let error = unknown.filter(|word| !word.starts_with('-')).map(|word| {
        let next: Vec<&str> =
            group.iter().filter_map(|entry| entry.path.split(' ').nth(known)).collect();
        let meant = nearest(word, &next);
        let meant = meant.map_or_else(String::new, |meant| format!("; did you mean {meant:?}?"));
        format!("Unknown command {:?}{meant}", words[..=known].join(" "))
    });
    if known == 0 {
        let error = error.unwrap_or_else(|| format!("Unknown flag {:?}", words[0]));
        eprintln!("{error}\n\n'lictor -h' lists the commands.");
        return ExitCode::from(EXIT_UNKNOWN_COMMAND);
    }
    let (path, list) = (words[..known].join(" "), format_command_list(&group));
    let help = format!("Usage: lictor {path} <subcommand> [flags]\n\nSubcommands:\n{list}");
    if unknown.is_some_and(is_help_flag) {
        output::print_text(&help);
        return ExitCode::SUCCESS;
    }
    if let Some(error) = error {
        eprintln!("{error}\n");
    }
    eprint!("{help}");
    ExitCode::FAILURE
}

pub(super) fn print_error(text: &str) {
    eprintln!("{}", plain(text));
}
