//! `lictor intention get | list | match | check | delete`.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::Context;
use http::StatusCode;
use lictor_api::{
    client::escape,
    namespace::Pattern,
    types::{explain::IntentionDecision, intention::Intention, managed_entry::release_query},
};

use super::{create::EXACT_INTENTION_API_PATH, request_flags::RequestFlags};
use crate::{Subcommand, api_flags::ApiFlags, diagnosis::owners::NameOwners, output};

/// Arguments that select an intention.
#[derive(Debug, clap::Args)]
pub struct IntentionSelector {
    /// Source and destination service, or an ID from 'lictor intention list'
    #[arg(required = true, num_args = 1..=2, value_names = ["SOURCE", "DESTINATION"])]
    names: Vec<String>,
}

impl IntentionSelector {
    /// Returns the API path and query parameters of the selected intention.
    fn endpoint(&self) -> (String, Vec<(&'static str, &str)>) {
        match &self.names[..] {
            [source, destination] => {
                let query =
                    vec![("source", source.as_str()), ("destination", destination.as_str())];
                (EXACT_INTENTION_API_PATH.to_owned(), query)
            }
            names => (format!("/v1/connect/intentions/{}", escape(&names.concat())), Vec::new()),
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct GetCommand {
    #[command(flatten)]
    which: IntentionSelector,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for GetCommand {
    const PATH: &'static str = "intention get";
    const ABOUT: &'static str = "Show one intention";
    const DETAILS: &'static str = "\
Examples:
  lictor intention get web db
  lictor intention get '*.staging' db.prod
  lictor intention get 'staging/*' prod/db";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let (path, query) = self.which.endpoint();
        let response = self.api.client()?.get(&path, &query).await;
        let response = response.context("Error reading the intention")?;
        if response.status == StatusCode::NOT_FOUND {
            output::print_error_line(match &self.which.names[..] {
                [source, destination] => format!(
                    "Error: Intention with source {source:?} and destination {destination:?} not \
                     found."
                ),
                names => format!("Error: Intention not found with ID {:?}", names.concat()),
            });
            return Ok(ExitCode::FAILURE);
        }
        let response = response.success().context("Error reading the intention")?;
        let intention: Intention = response.json()?;
        let action = intention.action.map_or("", |action| action.as_str());
        let mut rows = vec![
            output::table_row(["Source:", &intention.source()]),
            output::table_row(["Destination:", &intention.destination_name]),
            output::table_row(["Action:", action]),
            output::table_row(["Precedence:", &intention.precedence.to_string()]),
        ];
        if let Some(jwt) = &intention.jwt {
            let names = Vec::from_iter(jwt.providers.iter().map(|it| it.name.as_str()));
            rows.push(output::table_row(["JWT providers:", &names.join(", ")]));
        }
        if !intention.id.is_empty() {
            rows.push(output::table_row(["ID:", &intention.id]));
        }
        if !intention.description.is_empty() {
            rows.push(output::table_row(["Description:", &intention.description]));
        }
        for (key, value) in &intention.meta {
            rows.push(output::table_row([&format!("Meta[{key}]:"), value]));
        }
        output::print_table(&rows);
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Debug, clap::Args)]
pub struct ListCommand {
    /// List only intentions whose source or destination is in this namespace
    #[arg(long)]
    namespace: Option<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for ListCommand {
    const PATH: &'static str = "intention list";
    const ABOUT: &'static str = "List all intentions";
    const DETAILS: &'static str = "\
Examples:
  lictor intention list
  lictor intention list -namespace prod

-namespace prod selects api.prod, '*.prod' and any plain names that prod owns, but not '*'.
-namespace default selects the names without a namespace.";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.api.client()?;
        let mut intentions: Vec<Intention> = client
            .get_json("/v1/connect/intentions", &[])
            .await
            .context("Failed to retrieve the intentions list")?;
        // COMPAT: in Consul, the namespace `*` selects all namespaces.
        if let Some(namespace) = self.namespace.as_deref().filter(|it| !matches!(*it, "" | "*")) {
            let owners = Box::pin(NameOwners::fetch(&client)).await;
            intentions.retain(|intention| involves_namespace(intention, namespace, &owners));
            if intentions.is_empty() {
                output::print_error_line(format!("There are no intentions in {namespace:?}."));
                return Ok(ExitCode::from(2));
            }
        }
        if intentions.is_empty() {
            output::print_error_line("There are no intentions.");
            return Ok(ExitCode::from(2));
        }
        let mut rows =
            vec![output::table_row(["ID", "Source", "Action", "Destination", "Precedence"])];
        rows.extend(intentions.iter().map(|intention| {
            output::table_row([
                &intention.id,
                &intention.source(),
                intention.action.map_or("", |action| action.as_str()),
                &intention.destination_name,
                &intention.precedence.to_string(),
            ])
        }));
        output::print_table(&rows);
        Ok(ExitCode::SUCCESS)
    }
}

fn involves_namespace(intention: &Intention, namespace: &str, owners: &NameOwners) -> bool {
    [&*intention.source(), &intention.destination_name].into_iter().any(|name| {
        Pattern::Namespace(namespace).matches(name)
            || owners.owner(name).is_some_and(|owner| owner.eq_ignore_ascii_case(namespace))
    })
}

#[derive(Debug, clap::Args)]
pub struct MatchCommand {
    /// Match the service as a destination (the default)
    #[arg(long)]
    destination: bool,
    /// Match the service as a source
    #[arg(long)]
    source: bool,
    /// Name of the service
    name: String,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for MatchCommand {
    const PATH: &'static str = "intention match";
    const ABOUT: &'static str = "List the intentions that match a service, by precedence";
    const DETAILS: &'static str = "\
Examples:
  lictor intention match db
  lictor intention match -source web
  lictor intention match db.prod
  lictor intention match -source staging/web";

    async fn run(self) -> anyhow::Result<ExitCode> {
        if self.source && self.destination {
            anyhow::bail!("Only one of -source or -destination may be specified.");
        }
        let by = if self.source { "source" } else { "destination" };
        let matches: BTreeMap<String, Vec<Intention>> = self
            .api
            .client()?
            .get_json("/v1/connect/intentions/match", &[("by", by), ("name", &self.name)])
            .await
            .context("Error matching the connection")?;
        for intention in matches.get(&self.name).into_iter().flatten() {
            output::print_escaped_line(super::describe(intention));
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Debug, clap::Args)]
pub struct CheckCommand {
    /// Source service
    source: String,
    /// Destination service
    destination: String,
    #[command(flatten)]
    request: RequestFlags,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for CheckCommand {
    const PATH: &'static str = "intention check";
    const ABOUT: &'static str = "Check whether one service may connect to another";
    const DETAILS: &'static str = "\
Examples:
  lictor intention check web db
  lictor intention check -path /admin -method POST web api
  lictor intention check web.staging db.prod
  lictor intention check staging/web prod/db

Names are catalog names: db is the service without a namespace, even if the source has one.

Without -path, -method and -header, the command checks a TCP connection, which an intention with
L7 permissions or a JWT requirement denies. With them, it checks an HTTP request as the destination
receives it. Use lictor explain to also follow routes and rewrites.";

    // COMPAT: exit code 1 is reserved for the result "denied".
    const ERROR_CODE: u8 = 2;

    async fn run(self) -> anyhow::Result<ExitCode> {
        let request = self.request.query_parameters()?;
        let mut query =
            vec![("source", self.source.as_str()), ("destination", self.destination.as_str())];
        query.extend(request.iter().map(|(name, value)| (*name, value.as_str())));
        let subject = if request.is_empty() { "connection" } else { "request" };
        let client = self.api.client()?;
        let decision: IntentionDecision = client
            .get_json("/v1/connect/intentions/check", &query)
            .await
            .with_context(|| format!("Error checking the {subject}"))?;
        // Older servers ignore the request's parameters, and respond without a path.
        if !request.is_empty() && decision.path.is_empty() {
            anyhow::bail!("The servers cannot check HTTP requests. Upgrade them.");
        }
        output::print_line(if decision.allowed { "Allowed" } else { "Denied" });
        if !request.is_empty() {
            print_request_details(&decision);
        }
        if self.source.contains(['.', '/']) {
            let (owners, given) = (NameOwners::fetch(&client).await, &self.destination);
            let own = owners.resolve_upstream(given, &owners.resolve(&self.source));
            if own != owners.resolve(given) {
                output::print_error_line(format!(
                    "Note: this is the result for the catalog name {given}. In the source's \
                     upstreams, {given} means {own}."
                ));
            }
        }
        Ok(if decision.allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

fn print_request_details(decision: &IntentionDecision) {
    let intention = match &decision.intention {
        Some(it) => format!("{} => {}", it.source_name, it.destination_name),
        None => "none matches".to_owned(),
    };
    let rows = [
        ("Path:", decision.path.as_str()),
        ("Intention:", intention.as_str()),
        ("Decision:", decision.detail.as_str()),
        ("x-lictor-reason:", decision.reason.as_str()),
    ];
    let rows = rows.into_iter().filter(|(_, value)| !value.is_empty());
    let rows = Vec::from_iter(rows.map(|(name, value)| output::table_row([name, value])));
    output::print_table(&rows);
}

#[derive(Debug, clap::Args)]
pub struct DeleteCommand {
    /// Change an entry that a Kubernetes resource manages, and take it from that resource
    #[arg(long)]
    release: bool,
    #[command(flatten)]
    which: IntentionSelector,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for DeleteCommand {
    const PATH: &'static str = "intention delete";
    const ABOUT: &'static str = "Delete an intention";
    const DETAILS: &'static str = "\
Examples:
  lictor intention delete web db
  lictor intention delete '*.staging' db.prod
  lictor intention delete 'staging/*' prod/db";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let (path, query) = self.which.endpoint();
        let query = Vec::from_iter(query.into_iter().chain(release_query(self.release)));
        let deleted = self.api.client()?.delete(&path, &query).await;
        let answer = deleted.context("Error deleting the intention")?;
        output::print_line("Intention deleted.");
        output::print_response_warning(&answer);
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use lictor_api::client::path_and_query;

    use super::*;
    use crate::go_flags::parse;

    #[test]
    fn namespace_filter_selects_by_suffix_or_owner() {
        let owners = NameOwners::from_pairs(&[("cart", "shop")]);
        for (source, destination, namespace, expected) in [
            ("web.prod", "db", "prod", true),
            ("*", "*.prod", "prod", true),
            ("web.staging", "prod", "prod", false),
            ("*", "cart", "shop", true),
            ("web.prod", "db", "default", true),
            ("*", "*.prod", "default", false),
        ] {
            let (source_name, destination_name) = (source.to_owned(), destination.to_owned());
            let intention = Intention { source_name, destination_name, ..Intention::default() };
            assert_eq!(
                involves_namespace(&intention, namespace, &owners),
                expected,
                "{intention:?}"
            );
        }
    }

    #[test]
    fn selects_intention_by_services_or_id() {
        for (words, target) in [
            (&["web", "*"][..], "/v1/connect/intentions/exact?source=web&destination=%2A"),
            (&["5a1b"], "/v1/connect/intentions/5a1b"),
        ] {
            let subcommand: DeleteCommand = parse(words).unwrap();
            let (path, query) = subcommand.which.endpoint();
            assert_eq!(path_and_query(&path, &query), target);
        }
        assert_eq!(parse::<GetCommand>(&[]).unwrap_err().to_string(), "Missing SOURCE argument");
    }
}
