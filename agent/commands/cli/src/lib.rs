//! The CLI framework, with Go-style flags and Consul's exit codes, and every command that only
//! needs the HTTP API or no agent at all. `doctor`, `explain` and `top` are in
//! `lictor_diagnostics`. Commands that need agent code are in the `lictor` crate, which runs all.
//!
//! To add a command, write a `clap::Args` struct that implements [`Subcommand`], add it to
//! [`COMMANDS`], and add a row to `tests/security/cli.txt`. Parsing, `-h` and shell completion are
//! derived from the struct. A new top-level command also needs a place in `COMMAND_SECTIONS` in
//! `help.rs`.
//!
//! This crate handles user input and output. The logic behind API responses belongs in the agent.

#![forbid(unsafe_code)]

pub mod acl;
pub mod api_flags;
pub mod catalog;
pub mod claims;
pub mod config;
pub mod connect;
pub mod debug;
pub mod diagnosis;
pub mod event;
pub mod exec;
mod help;
mod hints;
pub mod info;
pub mod init;
pub mod intention;
pub mod join_token;
pub mod keygen;
pub mod keyring;
pub mod kv;
pub mod lock;
pub mod maint;
pub mod members;
pub mod monitor;
pub mod operator;
pub mod peering;
pub mod requests;
pub mod resolve;
pub mod rtt;
pub mod services;
mod session;
pub mod template;
pub mod tls;
pub mod traffic_api;
pub mod version;

use std::{future::Future, pin::Pin, process::ExitCode};

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use lictor_api::error::chain;
use lictor_cli_base::go_flags::FlagOrder;
pub use lictor_cli_base::{child, dns, go_flags, interfaces, log_level, output};
use lictor_runtime::random::seed_thread;

/// Heading in a command's help for the flags that select the agent and the credentials.
pub const CONNECTION_HEADING: &str = "Connection flags";

/// A CLI command, such as `kv put`. The implementing struct holds its flags.
pub trait Subcommand: clap::Args + 'static {
    /// The words that select the command, for example `kv put`.
    const PATH: &'static str;
    /// One-line summary for the command list.
    const ABOUT: &'static str;
    /// Explanations and examples that the help prints before the flags.
    const DETAILS: &'static str = "";

    /// Exit code for errors, including invalid flags and arguments. COMPAT: a command overrides
    /// this if exit code 1 reports a normal outcome, such as "denied" in `intention check`.
    const ERROR_CODE: u8 = 1;

    /// COMPAT: in Consul's commands, flags end at the first positional argument.
    const FLAG_ORDER: FlagOrder = FlagOrder::First;

    /// Runs the command. On error, the caller prints the error chain to stderr and exits with
    /// [`Subcommand::ERROR_CODE`].
    fn run(self) -> impl Future<Output = anyhow::Result<ExitCode>>;
}

/// A function that builds a CLI command from its parsed arguments and returns its future.
type StartCommandFn = fn(&'static CommandEntry, &ArgMatches) -> Result<CommandFuture, clap::Error>;
/// The future of a CLI command, which resolves to its exit code.
type CommandFuture = Pin<Box<dyn Future<Output = anyhow::Result<ExitCode>>>>;

/// An entry in the table of CLI commands. The `command` and `run` functions receive the entry as an
/// argument, so related commands can share one implementation.
pub struct CommandEntry {
    path: &'static str,
    about: &'static str,
    error_code: u8,
    flag_order: FlagOrder,
    command: fn(&CommandEntry) -> Command,
    run: StartCommandFn,
}

impl CommandEntry {
    /// Returns the words that select the command.
    pub fn path(&self) -> &'static str {
        self.path
    }

    /// Builds the clap command with all flags.
    pub fn command(&self) -> Command {
        (self.command)(self)
    }
}

/// Returns the entry that adds the subcommand `V` to the table of CLI commands.
pub const fn command_entry<V: Subcommand>() -> CommandEntry {
    CommandEntry {
        path: V::PATH,
        about: V::ABOUT,
        error_code: V::ERROR_CODE,
        flag_order: V::FLAG_ORDER,
        command: |_| help::layout::with_help(go_flags::command::<V>(V::PATH), V::ABOUT, V::DETAILS),
        run: |_, matches| {
            let subcommand = V::from_arg_matches(matches)?;
            Ok(Box::pin(subcommand.run()))
        },
    }
}

/// The commands implemented in this crate.
pub static COMMANDS: &[CommandEntry] = &[
    acl::command_entry("acl auth-method create", "Create an auth method"),
    acl::command_entry("acl auth-method delete", "Delete an auth method"),
    acl::command_entry("acl auth-method list", "List auth methods"),
    acl::command_entry("acl auth-method read", "Show an auth method"),
    acl::command_entry("acl auth-method update", "Update an auth method"),
    acl::command_entry("acl binding-rule create", "Create a binding rule"),
    acl::command_entry("acl binding-rule delete", "Delete a binding rule"),
    acl::command_entry("acl binding-rule list", "List binding rules"),
    acl::command_entry("acl binding-rule read", "Show a binding rule"),
    acl::command_entry("acl binding-rule update", "Update a binding rule"),
    command_entry::<acl::tokens::BootstrapCommand>(),
    acl::command_entry("acl policy create", "Create a policy"),
    acl::command_entry("acl policy delete", "Delete a policy"),
    acl::command_entry("acl policy list", "List policies"),
    acl::command_entry("acl policy read", "Show a policy"),
    acl::command_entry("acl policy update", "Update a policy"),
    acl::command_entry("acl role create", "Create a role"),
    acl::command_entry("acl role delete", "Delete a role"),
    acl::command_entry("acl role list", "List roles"),
    acl::command_entry("acl role read", "Show a role"),
    acl::command_entry("acl role update", "Update a role"),
    command_entry::<acl::tokens::SetAgentTokenCommand>(),
    command_entry::<acl::template::ListCommand>(),
    command_entry::<acl::template::PreviewCommand>(),
    command_entry::<acl::template::ReadCommand>(),
    acl::command_entry("acl token clone", "Clone a token"),
    acl::command_entry("acl token create", "Create a token"),
    acl::command_entry("acl token delete", "Delete a token"),
    acl::command_entry("acl token list", "List tokens"),
    acl::command_entry("acl token read", "Show a token"),
    command_entry::<acl::token_rotation::RotateCommand>(),
    acl::command_entry("acl token update", "Update a token"),
    command_entry::<catalog::DatacentersCommand>(),
    command_entry::<catalog::NodesCommand>(),
    command_entry::<catalog::ServicesCommand>(),
    command_entry::<claims::ListCommand>(),
    command_entry::<claims::QualifyCommand>(),
    command_entry::<claims::ReleaseCommand>(),
    command_entry::<claims::SetCommand>(),
    command_entry::<config::DeleteCommand>(),
    command_entry::<config::ListCommand>(),
    command_entry::<config::ReadCommand>(),
    command_entry::<config::WriteCommand>(),
    command_entry::<connect::ca::GetConfigCommand>(),
    command_entry::<connect::ca::RemoveRootCommand>(),
    command_entry::<connect::revoke::RevocationsCommand>(),
    command_entry::<connect::revoke::RevokeCommand>(),
    command_entry::<connect::ca::SetConfigCommand>(),
    command_entry::<connect::expose::ExposeCommand>(),
    command_entry::<debug::DebugCommand>(),
    command_entry::<event::EventCommand>(),
    command_entry::<exec::ExecCommand>(),
    command_entry::<requests::ForceLeaveCommand>(),
    command_entry::<info::InfoCommand>(),
    command_entry::<init::InitCommand>(),
    command_entry::<intention::inspect::CheckCommand>(),
    command_entry::<intention::create::CreateCommand>(),
    command_entry::<intention::inspect::DeleteCommand>(),
    command_entry::<intention::inspect::GetCommand>(),
    command_entry::<intention::inspect::ListCommand>(),
    command_entry::<intention::inspect::MatchCommand>(),
    command_entry::<intention::plan::PlanCommand>(),
    command_entry::<intention::suggest::SuggestCommand>(),
    command_entry::<requests::JoinCommand>(),
    command_entry::<join_token::CreateCommand>(),
    command_entry::<join_token::DeleteCommand>(),
    command_entry::<join_token::ListCommand>(),
    command_entry::<keyring::KeyringCommand>(),
    command_entry::<keygen::KeygenCommand>(),
    command_entry::<kv::delete::KvDeleteCommand>(),
    command_entry::<kv::transfer::KvExportCommand>(),
    command_entry::<kv::get::KvGetCommand>(),
    command_entry::<kv::transfer::KvImportCommand>(),
    command_entry::<kv::put::KvPutCommand>(),
    command_entry::<requests::LeaveCommand>(),
    command_entry::<lock::LockCommand>(),
    command_entry::<acl::login::LoginCommand>(),
    command_entry::<acl::login::LogoutCommand>(),
    command_entry::<maint::MaintCommand>(),
    command_entry::<members::MembersCommand>(),
    command_entry::<monitor::MonitorCommand>(),
    command_entry::<operator::autopilot::GetConfigCommand>(),
    command_entry::<operator::autopilot::SetConfigCommand>(),
    command_entry::<operator::autopilot::StateCommand>(),
    command_entry::<operator::raft::ListPeersCommand>(),
    command_entry::<operator::raft::RemovePeerCommand>(),
    command_entry::<operator::raft::TransferLeaderCommand>(),
    command_entry::<operator::replication::detach::DetachCommand>(),
    command_entry::<operator::replication::follow::FollowCommand>(),
    command_entry::<operator::replication::follow_ca::FollowCaCommand>(),
    command_entry::<operator::replication::status::StatusCommand>(),
    command_entry::<operator::usage::InstancesCommand>(),
    command_entry::<peering::DeleteCommand>(),
    command_entry::<peering::EstablishCommand>(),
    command_entry::<peering::ExportedServicesCommand>(),
    command_entry::<peering::GenerateTokenCommand>(),
    command_entry::<peering::ListCommand>(),
    command_entry::<peering::prepare_move::PrepareMoveCommand>(),
    command_entry::<peering::ReadCommand>(),
    command_entry::<requests::ReloadCommand>(),
    command_entry::<resolve::ResolveCommand>(),
    command_entry::<rtt::RttCommand>(),
    command_entry::<services::DeregisterCommand>(),
    command_entry::<peering::exports::ExportCommand>(),
    command_entry::<peering::exports::ListCommand>(),
    command_entry::<services::RegisterCommand>(),
    command_entry::<template::TemplateCommand>(),
    command_entry::<tls::ca::CreateCommand>(),
    command_entry::<tls::cert::CreateCommand>(),
    command_entry::<version::VersionCommand>(),
];

/// Runs the CLI. `args` are the process arguments, including the program name, and `commands` is
/// the command table.
///
/// This is not an `async fn` because a future's code is generated in the crate that polls it. The
/// binary crate would then compile a second copy of every command.
pub fn run(args: &[String], commands: &[&'static CommandEntry]) -> ExitCode {
    seed_thread();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    match builder.on_thread_start(seed_thread).enable_all().build() {
        Ok(runtime) => runtime.block_on(dispatch(args, commands)),
        Err(error) => report_result(Err(error).context("starting the runtime"), ExitCode::FAILURE),
    }
}

/// Runs one command on the caller's runtime. Tests call this directly instead of [`run`].
pub async fn dispatch(args: &[String], commands: &[&'static CommandEntry]) -> ExitCode {
    let words = &command_words(args)[..];
    match words.first().map(String::as_str) {
        None => {
            help::print_overview(commands);
            return ExitCode::from(help::EXIT_UNKNOWN_COMMAND);
        }
        Some("-h" | "-help" | "--help" | "help") => return print_help(commands, &words[1..]),
        Some("-v" | "-version" | "--version") => {
            version::print_text();
            return ExitCode::SUCCESS;
        }
        Some(_) => {}
    }
    if let Some(code) = help::report_unsupported_command(words) {
        return code;
    }
    let Some((entry, rest)) = select_command(commands, words) else {
        return help::report_unknown_command(commands, words);
    };
    let command = (entry.command)(entry);
    let started = go_flags::read_with_order(&command, rest, entry.flag_order)
        .and_then(|matches| Ok((entry.run)(entry, &matches)?));
    let error_code = ExitCode::from(entry.error_code);
    match started {
        Ok(running) => report_result(running.await, error_code),
        Err(error) => error.print(entry.path, error_code),
    }
}

/// Runs `lictor help WORDS`, which prints the help of the command or command group that `words`
/// name. Without words, prints the top-level commands.
fn print_help(commands: &[&'static CommandEntry], words: &[String]) -> ExitCode {
    if let Some(code) = help::report_unsupported_command(words) {
        return code;
    }
    if let Some((entry, _)) = select_command(commands, words) {
        output::print_text(&entry.command().render_help().to_string());
        return ExitCode::SUCCESS;
    }
    match words.first().map(String::as_str) {
        Some("-all" | "--all") => help::print_all_commands(commands),
        Some(word) if !help::is_help_flag(word) => {
            let mut words = words.to_vec();
            words.push("-h".to_owned());
            return help::report_unknown_command(commands, &words);
        }
        _ => help::print_overview(commands),
    }
    ExitCode::SUCCESS
}

/// Returns the arguments after the program name. If the binary is invoked as `consul-template`,
/// this prepends `template`, unless the first argument requests the version.
fn command_words(args: &[String]) -> Vec<String> {
    let Some((name, words)) = args.split_first() else { return Vec::new() };
    let mut words = words.to_vec();
    let version = ["-v", "-version", "--version"];
    let asks_version = words.first().is_some_and(|word| version.contains(&word.as_str()));
    if name.rsplit('/').next() == Some("consul-template") && !asks_version {
        words.insert(0, template::TemplateCommand::PATH.to_owned());
    }
    words
}

/// Returns the command with the longest path that matches the start of `words`, and the remaining
/// arguments.
fn select_command<'a>(
    commands: &[&'static CommandEntry],
    words: &'a [String],
) -> Option<(&'static CommandEntry, &'a [String])> {
    let matches = |entry: &CommandEntry| {
        let path: Vec<&str> = entry.path.split(' ').collect();
        (words.len() >= path.len() && path.iter().zip(words).all(|(a, b)| a == b))
            .then_some(path.len())
    };
    commands
        .iter()
        .filter_map(|entry| Some((*entry, matches(entry)?)))
        .max_by_key(|(_, length)| *length)
        .map(|(entry, length)| (entry, &words[length..]))
}

/// Returns the command's exit code. On error, prints the error chain and a hint, and returns
/// `error_code`.
fn report_result(result: anyhow::Result<ExitCode>, error_code: ExitCode) -> ExitCode {
    result.unwrap_or_else(|error| {
        help::print_error(&chain(error.as_ref()));
        if let Some(hint) = error.chain().find_map(hints::hint_for_error) {
            help::print_error(&format!("\n{hint}"));
        }
        error_code
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn exit_code(words: &[&str]) -> ExitCode {
        let words: Vec<String> =
            ["lictor"].iter().chain(words).map(|word| (*word).to_owned()).collect();
        dispatch(&words, &COMMANDS.iter().collect::<Vec<_>>()).await
    }

    #[tokio::test]
    async fn intention_check_errors_exit_with_2() {
        for words in [
            &["intention", "check"][..],
            &["intention", "check", "web"],
            &["intention", "check", "-bogus", "web", "db"],
            &["intention", "check", "-http-addr", "ftp://nowhere", "web", "db"],
        ] {
            assert_eq!(exit_code(words).await, ExitCode::from(2), "{words:?}");
        }
        assert_eq!(exit_code(&["intention", "check", "-h"]).await, ExitCode::SUCCESS);
        assert_eq!(exit_code(&["intention", "get"]).await, ExitCode::FAILURE);
    }

    #[tokio::test]
    async fn incomplete_or_unknown_command_exit_codes() {
        for (words, code) in [
            (&["kv"][..], 1),
            (&["kv", "bogus"], 1),
            (&["kv", "-h"], 0),
            (&["operator", "raft", "list"], 1),
            (&["keyvalue"], 127),
        ] {
            assert_eq!(exit_code(words).await, ExitCode::from(code), "{words:?}");
        }
    }

    #[test]
    fn usage_lists_positional_arguments() {
        for (path, usage) in [
            ("kv put", "lictor kv put [flags] KEY [VALUE]"),
            ("services register", "lictor services register [flags] [FILES...]"),
            ("resolve", "lictor resolve [flags] NAME [TYPE]"),
            ("intention get", "lictor intention get [flags] SOURCE [DESTINATION]"),
        ] {
            let entry = COMMANDS.iter().find(|entry| entry.path == path).unwrap();
            let help = entry.command().render_help().to_string();
            assert_eq!(help.lines().next(), Some(&*format!("Usage: {usage}")));
        }
    }

    #[tokio::test]
    async fn runs_template_when_invoked_as_consul_template() {
        let commands: Vec<_> = COMMANDS.iter().collect();
        for (flag, code) in [("-bogus", 13), ("-once", 15), ("-version", 0), ("-h", 0)] {
            let args = ["/usr/bin/consul-template", flag].map(str::to_owned);
            assert_eq!(dispatch(&args, &commands).await, ExitCode::from(code), "{flag}");
        }
    }

    #[test]
    fn commands_have_no_conflicting_arguments() {
        for entry in COMMANDS {
            (entry.command)(entry).debug_assert();
        }
    }

    #[test]
    fn flags_after_arguments_are_parsed_forwarded_or_rejected() {
        for (line, is_accepted) in [
            ("intention suggest api -format yaml", true),
            ("intention plan - -default-deny", true),
            ("claims qualify shop -force", true),
            ("kv put key -cas", true),
            ("lock jobs backup -verbose", true),
            ("intention create web api -deny", false),
            ("intention delete web -stale", false),
            ("config write web.hcl -cas", false),
            ("join 10.0.0.1 -wan", false),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let commands = Vec::from_iter(COMMANDS);
            let (entry, rest) = select_command(&commands, &words).unwrap();
            match go_flags::read_with_order(&entry.command(), rest, entry.flag_order) {
                Ok(_) => assert!(is_accepted, "{line}"),
                Err(error) => {
                    let is_misplaced = matches!(error, go_flags::FlagError::Misplaced(_));
                    assert!(!is_accepted && is_misplaced, "{line}: {error}");
                }
            }
        }
    }

    #[test]
    fn local_commands_reject_datacenter_and_stale() {
        let takes = |path: &str| {
            let entry = COMMANDS.iter().find(|entry| entry.path == path).unwrap();
            let command = (entry.command)(entry);
            ["datacenter", "stale"]
                .map(|name| command.get_arguments().any(|arg| arg.get_long() == Some(name)))
        };
        for path in ["maint", "monitor"] {
            assert_eq!(takes(path), [false, false], "{path}");
        }
        for path in ["catalog nodes", "event", "exec", "kv get", "members"] {
            assert_eq!(takes(path), [true, true], "{path}");
        }
    }
}
