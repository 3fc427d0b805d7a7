//! `lictor watch`: runs a command whenever the watched data changes, or prints the data once.

use std::{
    io::{self, IsTerminal},
    process::{ExitCode, Stdio},
};

use anyhow::Context;
use lictor_api::{
    client::ClientError,
    go::parse_bool,
    watch::{Parameters, Plan},
};
use lictor_app::watch::{Source, Watch, WatchEvent};
use lictor_cli::{
    Subcommand,
    api_flags::ApiFlags,
    child::{Child, ShutdownSignals},
    output,
};
use serde_json::{Map, Value};

/// Flags of `watch`.
#[derive(Debug, clap::Args)]
pub struct WatchCommand {
    /// Watch type: key, keyprefix, services, nodes, service, checks or event
    #[arg(long = "type")]
    kind: Option<String>,
    /// Key to watch, for type key
    #[arg(long)]
    key: Option<String>,
    /// Key prefix to watch, for type keyprefix
    #[arg(long)]
    prefix: Option<String>,
    /// Service name, for types service and checks
    #[arg(long)]
    service: Option<String>,
    /// Only instances and checks with this tag, for types service and checks; repeatable
    #[arg(long)]
    tag: Vec<String>,
    /// If true, only instances whose checks all pass, for type service
    #[arg(long)]
    passingonly: Option<String>,
    /// Only checks in this state: passing, warning, critical or any
    #[arg(long)]
    state: Option<String>,
    /// Only results that match this filter expression, for types services, nodes, service and
    /// checks
    #[arg(long)]
    filter: Option<String>,
    /// Only events with this name, for type event
    #[arg(long)]
    name: Option<String>,
    /// Run the command with a shell
    #[arg(long, default_value_t = true)]
    shell: bool,
    /// Command to run, with its arguments; if omitted, the current data is printed once
    #[arg(allow_hyphen_values = true)]
    command: Vec<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for WatchCommand {
    const PATH: &'static str = "watch";
    const ABOUT: &'static str = "Run a command when watched data changes";
    const DETAILS: &'static str = "\
The command receives the new data as JSON on standard input, and its index in CONSUL_INDEX. It runs
once at the start and then after each change. The watch stops if the command fails.

CONSUL_CHANGES has one line for each check whose status changed: the check, the old status, the new
status and the node. The status '-' means that the check is new or was removed. In the JSON, a
changed check has its old status in PreviousStatus.

Examples:
  lictor watch -type=checks -service=web -state=critical ./alert.sh
  lictor watch -type=checks 'echo \"$CONSUL_CHANGES\" >> changes.log'
  lictor watch -type=keyprefix -prefix=app/ ./reload.sh
  lictor watch -type=event -name=deploy -shell=false ./deploy --now
  lictor watch -type=service -service=web";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let source = Source::Client(Box::new(self.api.client()?));
        let mut watch = Watch::new(self.plan()?, source);
        let mut stop = ShutdownSignals::new()?;
        let mut has_response = false;
        loop {
            let news = tokio::select! {
                news = watch.next_event() => news,
                () = stop.wait() => return Ok(ExitCode::SUCCESS),
            };
            match news {
                Ok(news) if self.command.is_empty() => {
                    output::print_json(news.state)?;
                    return Ok(ExitCode::SUCCESS);
                }
                Ok(news) => {
                    has_response = true;
                    if let Some(code) = self.run_handler(news, &mut stop).await {
                        return Ok(code);
                    }
                }
                Err(error) if has_response || is_transient(&error) => {
                    output::print_error_line(format!(
                        "Error querying Consul agent: {error}; retrying"
                    ));
                }
                Err(error) => return Err(error).context("Error querying Consul agent"),
            }
        }
    }
}

impl WatchCommand {
    fn plan(&self) -> anyhow::Result<Plan> {
        let texts = [
            ("type", &self.kind),
            ("key", &self.key),
            ("prefix", &self.prefix),
            ("service", &self.service),
            ("state", &self.state),
            ("filter", &self.filter),
            ("name", &self.name),
        ];
        let given = texts.into_iter().filter_map(|(name, text)| {
            Some((name.to_owned(), Value::from(text.as_deref().filter(|text| !text.is_empty())?)))
        });
        let mut given: Map<String, Value> = given.collect();
        if !self.tag.is_empty() {
            given.insert("tag".to_owned(), self.tag.clone().into());
        }
        if let Some(text) = &self.passingonly {
            let passing_only = parse_bool(text)
                .with_context(|| format!("Failed to parse passingonly flag: {text:?}"))?;
            given.insert("passingonly".to_owned(), passing_only.into());
        }
        let mut parameters = Parameters::from(given);
        let plan = Plan::take(&mut parameters)?;
        parameters.finish()?;
        Ok(plan)
    }

    /// Runs the handler command for one event. Returns an exit code if the watch must stop.
    async fn run_handler(
        &self,
        news: WatchEvent<'_>,
        stop: &mut ShutdownSignals,
    ) -> Option<ExitCode> {
        let (index, input) = (news.index.to_string(), format!("{}\n", news.state));
        let variables = [("CONSUL_INDEX", &*index), ("CONSUL_CHANGES", news.changes)];
        // On a terminal, the command stays in the foreground process group so that it can prompt
        // the user.
        let own_group = !io::stdin().is_terminal();
        let stdin = Some(Stdio::piped());
        let started = Child::start(&self.command, self.shell, &variables, stdin, own_group);
        let failure = match started {
            Err(error) => format!("starting handler: {error}"),
            Ok(mut child) => {
                let ended = tokio::select! {
                    exit = child.wait_with(input.as_bytes()) => Some(exit),
                    () = stop.wait() => None,
                };
                match ended {
                    Some(Ok(exit)) if exit.success() => return None,
                    Some(Ok(exit)) => format!("executing handler: {exit}"),
                    Some(Err(error)) => format!("executing handler: {error}"),
                    None => {
                        child.end().await;
                        return Some(ExitCode::SUCCESS);
                    }
                }
            }
        };
        output::print_error_line(format!("Error {failure}"));
        Some(ExitCode::FAILURE)
    }
}

/// Returns whether an error on the first query is worth retrying: the agent responded, but has no
/// leader yet, for example.
fn is_transient(error: &ClientError) -> bool {
    // COMPAT: Consul rejects an invalid filter with 500, which otherwise indicates a transient
    // error.
    let is_filter_error = matches!(
        error,
        ClientError::Status { body, .. } if body.contains("boolean expression evaluator")
    );
    error.status().is_some() && error.is_retryable() && !is_filter_error
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_cli::go_flags::parse;

    fn plan(words: &[&str]) -> Result<Plan, String> {
        let subcommand: WatchCommand = parse(words).map_err(|error| error.to_string())?;
        subcommand.plan().map_err(|error| error.to_string())
    }

    #[test]
    fn flags_before_command_define_the_watch() {
        let words = ["-type=service", "-service", "web", "-tag=a", "-tag=b", "-passingonly=true"];
        let subcommand: WatchCommand =
            parse(&[&words[..], &["cat", "-type", "x"]].concat()).unwrap();
        assert_eq!(
            (&*subcommand.command, subcommand.shell),
            (&["cat", "-type", "x"].map(str::to_owned)[..], true)
        );
        let plan = subcommand.plan().unwrap();
        assert_eq!(plan.path(), "/v1/health/service/web");
        let query: Vec<_> = plan.query().collect();
        assert_eq!(query, [("tag", "a"), ("tag", "b"), ("passing", "")]);
    }

    #[test]
    fn rejects_invalid_flag_combinations() {
        assert_eq!(plan(&[]).unwrap_err(), "Watch type must be specified");
        assert_eq!(
            plan(&["-type=key", "-key="]).unwrap_err(),
            "Must specify a single key to watch"
        );
        assert_eq!(plan(&["-type=nodes", "-key=a"]).unwrap_err(), "Invalid parameters: [key]");
        let error = plan(&["-type=service", "-service=a", "-passingonly=perhaps"]).unwrap_err();
        assert!(error.contains("passingonly") && error.contains("perhaps"), "{error}");
    }
}
