//! The commands that need agent or sidecar code, and the program's entry point.
//!
//! The command framework and most other commands are in `lictor_cli`. Add a new command there,
//! unless it needs a crate that `lictor_cli` does not depend on. In that case, add a file under
//! `cli/` and an entry in [`AGENT_COMMANDS`].

pub mod agent;
mod bound_child;
pub mod cluster;
pub mod cni;
pub mod completion;
pub mod connect_envoy;
pub mod connect_proxy;
mod container;
pub mod demo;
pub mod redirect_traffic;
pub mod run;
pub mod snapshot;
pub mod tls_secret;
pub mod tls_server_ca;
pub mod validate;
pub mod watch;

use std::process::ExitCode;

use lictor_cli::{CommandEntry, Subcommand, command_entry, output};

/// The commands defined in this crate.
static AGENT_COMMANDS: &[CommandEntry] = &[
    command_entry::<agent::AgentCommand>(),
    command_entry::<cluster::create::CreateCommand>(),
    command_entry::<cluster::join::JoinCommand>(),
    command_entry::<completion::CompletionCommand>(),
    command_entry::<connect_envoy::EnvoyCommand>(),
    command_entry::<connect_proxy::ProxyCommand>(),
    command_entry::<redirect_traffic::RedirectCommand>(),
    command_entry::<demo::DemoCommand>(),
    command_entry::<demo::app::AppCommand>(),
    command_entry::<run::RunCommand>(),
    command_entry::<snapshot::decode::DecodeCommand>(),
    command_entry::<snapshot::inspect::InspectCommand>(),
    command_entry::<snapshot::restore::RestoreCommand>(),
    command_entry::<snapshot::save::SaveCommand>(),
    command_entry::<snapshot::take_over::TakeOverCommand>(),
    command_entry::<tls_secret::CreateCommand>(),
    command_entry::<tls_server_ca::CreateCommand>(),
    command_entry::<validate::ValidateCommand>(),
    command_entry::<watch::WatchCommand>(),
];

/// Returns all commands, sorted by name.
pub(crate) fn all_commands() -> Vec<&'static CommandEntry> {
    let tables = [lictor_cli::COMMANDS, lictor_diagnostics::COMMANDS, AGENT_COMMANDS];
    let mut commands = Vec::from_iter(tables.into_iter().flatten());
    commands.sort_by_key(|entry| entry.path());
    commands
}

/// Runs the program. `args` starts with the program name.
pub fn main(args: &[String]) -> ExitCode {
    if args.first().is_some_and(|program| program.rsplit('/').next() == Some(cni::NAME)) {
        return cni::main();
    }
    if let [name, rest @ ..] = args
        && name == lictor_runtime::launch::LAUNCHER
    {
        return bound_child::main(rest);
    }
    lictor_runtime::launch::enable_launcher();
    let args = match container::prepare_process(args) {
        Ok(args) => args,
        Err(error) => {
            output::print_error_line(format!("{error:#}"));
            return ExitCode::FAILURE;
        }
    };
    if args.get(1).is_some_and(|subcommand| subcommand == agent::AgentCommand::PATH) {
        agent::prepare_main_thread();
    }
    lictor_cli::run(&args, &all_commands())
}

#[cfg(test)]
mod tests {
    use clap::Arg;
    use lictor_cli::go_flags::read;

    use super::*;

    #[test]
    fn flag_errors_do_not_expose_rust_parser_messages() {
        const WORDS: [&str; 5] = ["invalid digit", "address syntax", "target type", "..=", "(os"];
        let mut rejected = 0;
        for entry in all_commands() {
            let command = entry.command();
            for flag in command.get_arguments().filter_map(Arg::get_long) {
                for value in ["", "x", "-1", "70000", "99999999999999999999"] {
                    let parsed = read(&command, &[format!("-{flag}={value}")]);
                    let Err(error) = parsed else { continue };
                    let message = error.to_string();
                    let found = WORDS.iter().find(|word| message.contains(**word));
                    assert_eq!(found, None, "{}: {message}", entry.path());
                    rejected += 1;
                }
            }
        }
        assert!(rejected > 100, "{rejected}");
    }
}
