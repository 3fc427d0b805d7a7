//! `lictor validate`: checks configuration files without an agent.

use std::{path::PathBuf, process::ExitCode};

use lictor_api::{error::chain, types::agent::ServiceDefinition};
use lictor_cli::interfaces::render_address;
use lictor_cli::{Subcommand, output};
use lictor_config::{
    RuntimeConfig, Source,
    files::{self, Format},
};

/// Flags of `validate`.
#[derive(Debug, clap::Args)]
pub struct ValidateCommand {
    /// Print nothing when the files are valid
    #[arg(long)]
    quiet: bool,
    /// Format of the files, hcl or json; detected from the file extension by default
    #[arg(long, value_parser = ["hcl", "json"])]
    config_format: Option<String>,
    /// Files and directories, merged in order
    #[arg(required = true)]
    paths: Vec<PathBuf>,
}

impl ValidateCommand {
    /// Validates the files as an agent would at startup, and returns the warnings.
    fn validate_config_files(&self) -> anyhow::Result<Vec<String>> {
        let format = self.config_format.as_deref().and_then(Format::from_name);
        let mut source = files::load(&self.paths, format)?;
        let is_partial = !self.paths.iter().any(|path| path.is_dir());
        if is_partial {
            add_placeholders(&mut source);
        }
        let mut config = lictor_config::validate(source, self.paths.clone(), render_address)
            .map_err(|error| files::locate(error, &self.paths, format, &Source::default()))?;
        if is_partial {
            skip_incomplete_tls_verification(&mut config);
        }
        lictor_app::validate(&config)?;
        Ok(config.warnings)
    }
}

/// Adds the settings that a partial configuration may expect from other files. Enables local script
/// checks, and adds a placeholder for each undeclared service that a check refers to.
fn add_placeholders(source: &mut Source) {
    source.enable_local_script_checks.get_or_insert(true);
    for check in &source.checks {
        let id = check.service_id.as_str();
        let has_id = |service: &ServiceDefinition| {
            service.id == id || service.id.is_empty() && service.name == id
        };
        if !id.is_empty() && !source.services.iter().any(has_id) {
            source.services.push(ServiceDefinition { name: id.into(), ..Default::default() });
        }
    }
}

/// Turns off, with a warning, the TLS verification whose CA or certificate may be set in other
/// files. The remaining TLS settings are still validated.
fn skip_incomplete_tls_verification(config: &mut RuntimeConfig) {
    let tls = &mut config.tls;
    let mut is_incomplete = false;
    for protocol in [&mut tls.internal_rpc, &mut tls.https, &mut tls.grpc] {
        if protocol.ca_file.is_none() && protocol.ca_path.is_none() {
            is_incomplete |= protocol.verify_incoming || protocol.verify_outgoing;
            (protocol.verify_incoming, protocol.verify_outgoing) = (false, false);
        }
    }
    let rpc = &mut tls.internal_rpc;
    tls.verify_server_hostname &= rpc.verify_outgoing;
    if rpc.verify_incoming && rpc.cert_file.is_none() && !config.auto_encrypt.tls {
        (is_incomplete, rpc.verify_incoming) = (true, false);
    }
    if is_incomplete {
        let warning = "TLS verification is enabled without its CA or certificate; the agent starts \
                       only if another file sets them";
        config.warnings.push(warning.to_owned());
    }
}

impl Subcommand for ValidateCommand {
    const PATH: &'static str = "validate";
    const ABOUT: &'static str = "Check configuration files";
    const DETAILS: &'static str = "\
A directory is validated as the complete configuration of an agent. Individual files are treated as
partial: other files may enable their script checks, declare the services of their checks and set
the CA for their TLS verification.

Examples:
  lictor validate /etc/consul.d
  lictor validate web.hcl";

    async fn run(self) -> anyhow::Result<ExitCode> {
        match self.validate_config_files() {
            Ok(warnings) => {
                if !self.quiet {
                    for warning in warnings {
                        output::print_error_line(format!("Warning: {warning}"));
                    }
                    output::print_line("Configuration is valid!");
                }
                Ok(ExitCode::SUCCESS)
            }
            Err(error) => {
                let error = chain(error.as_ref());
                output::print_error_line(format!("Config validation failed: {error}"));
                Ok(ExitCode::FAILURE)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_cli::go_flags::parse;

    #[test]
    fn file_may_be_partial_but_directory_must_be_complete() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("x.hcl");
        let check = |path: &std::path::Path| {
            let subcommand: ValidateCommand = parse(&[path.to_str().unwrap()]).unwrap();
            subcommand.validate_config_files().map_err(|error| format!("{error:#}"))
        };
        for (text, missing) in [
            (
                r#"service { name = "a" check { args = ["true"] interval = "1s" } }"#,
                "Scripts are disabled on this agent",
            ),
            (r#"check { name = "x" ttl = "1s" service_id = "b" }"#, r#""b" does not exist"#),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(check(&file), Ok(vec![]), "{text}");
            let error = check(dir.path()).unwrap_err();
            assert!(error.contains(missing), "{error}");
        }
    }

    #[test]
    fn ca_for_tls_verification_may_be_in_another_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("x.hcl");
        std::fs::write(&file, "verify_incoming = true verify_server_hostname = true").unwrap();
        let check = |path: &std::path::Path| {
            parse::<ValidateCommand>(&[path.to_str().unwrap()]).unwrap().validate_config_files()
        };
        assert!(check(&file).unwrap()[0].contains("only if another file sets them"));
        let error = format!("{:#}", check(dir.path()).unwrap_err());
        assert!(error.contains("ca_file"), "{error}");
    }

    #[test]
    fn error_includes_file_line_and_column() {
        let dir = tempfile::tempdir().unwrap();
        let check = |text: &str| {
            std::fs::write(dir.path().join("x.hcl"), text).unwrap();
            let subcommand: ValidateCommand = parse(&[dir.path().to_str().unwrap()]).unwrap();
            subcommand.validate_config_files().map_err(|error| format!("{error:#}"))
        };
        assert_eq!(check("ports { http = 80 }"), Ok(vec![]));
        let error = check("ports {\n  http = 70000\n}").unwrap_err();
        assert!(error.contains("x.hcl at line 2 column 3: ports.http 70000 is not"), "{error}");
    }
}
