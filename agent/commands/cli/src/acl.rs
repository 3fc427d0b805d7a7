//! The `lictor acl ...`, `login` and `logout` commands.
//!
//! One implementation creates, reads, updates, deletes and lists tokens, policies, roles, auth
//! methods and binding rules as JSON objects. The table in `kind.rs` describes the differences
//! between these kinds.

mod expanded;
mod flags;
mod input;
mod kind;
pub mod login;
mod print;
pub mod template;
mod token_deletion;
pub mod token_rotation;
pub mod tokens;

use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use lictor_api::{
    client::{Client, Config, escape},
    types::acl::ANONYMOUS_ACCESSOR,
};
use serde_json::{Map, Value, json};

use super::{CommandEntry, CommandFuture, api_flags::ApiFlags, go_flags, help, output};
use flags::{argument, is_set, values};
use kind::{AclObjectKind, kind};

/// An ACL object as a JSON map.
type AclObject = Map<String, Value>;

/// Returns the command table entry for `acl KIND ACTION`.
pub(super) const fn command_entry(path: &'static str, about: &'static str) -> CommandEntry {
    CommandEntry {
        path,
        about,
        error_code: 1,
        flag_order: go_flags::FlagOrder::First,
        command,
        run,
    }
}

/// Splits a command path such as `acl token read` into its kind and action.
fn kind_and_action(path: &'static str) -> (&'static AclObjectKind, &'static str) {
    let mut words = path.split(' ').skip(1);
    (kind(words.next().unwrap_or_default()), words.next().unwrap_or_default())
}

fn command(entry: &CommandEntry) -> Command {
    let (kind, action) = kind_and_action(entry.path);
    let text = |name: &str, help| argument(name.to_owned(), help, ArgAction::Set);
    let switch = |name: &str, help| argument(name.to_owned(), help, ArgAction::SetTrue);
    let mut args = Vec::new();
    if matches!(action, "create" | "update") {
        args = flags::create_or_update_flags(kind, action == "update");
    }
    if !matches!(action, "create" | "list") {
        let is_new = |args: &[Arg], name: &str| args.iter().all(|arg| arg.get_id() != name);
        for (name, help) in kind.selectors {
            if is_new(&args, name) {
                args.push(text(name, help));
            }
        }
    }
    match (kind.word, action) {
        ("token", "clone") => {
            args.push(text("description", "Description; defaults to the original's"))
        }
        ("token", "delete") => {
            args.push(switch("dry-run", "Only list the proxies that use the token"))
        }
        ("token", "read") => {
            args.push(switch("self", "Read the token used for this request"));
            args.push(switch("expanded", "Also show the rules of linked policies and roles"));
        }
        ("binding-rule", "list") => {
            args.push(text("method", "Only list rules for this auth method"))
        }
        ("policy" | "role" | "auth-method" | "binding-rule", "update") => {
            args.push(switch("no-merge", "Clear fields that are not set by a flag"));
        }
        _ => {}
    }
    if action != "delete" {
        args.push(switch("meta", "Also show indexes and hashes"));
        args.push(format_flag());
    }
    let command = ApiFlags::augment_args(Command::new(entry.path).args(args));
    let command = go_flags::with_go_semantics(command);
    help::layout::with_help(command, entry.about, help_examples(entry.path))
}

/// Returns the examples for the help of an ACL command, such as `acl token create`. Returns an
/// empty string if the command has no examples.
fn help_examples(command_path: &str) -> &'static str {
    match command_path {
        "acl policy create" => "Example:\n  lictor acl policy create -name app -rules @app.hcl",
        "acl role create" => "Example:\n  lictor acl role create -name operators -policy-name app",
        "acl token create" => {
            "\
Examples:
  lictor acl token create -service-identity web
  lictor acl token create -node-identity client-1:dc1
  lictor acl token create -policy-name app -expires-ttl 1h"
        }
        "acl token read" => "Example:\n  lictor acl token read -self",
        _ => "",
    }
}

/// Builds the `-format` flag.
fn format_flag() -> Arg {
    argument("format".to_owned(), "Output format", ArgAction::Set)
        .value_parser(["pretty", "json"])
        .default_value("pretty")
}

fn run(entry: &'static CommandEntry, matches: &ArgMatches) -> Result<CommandFuture, clap::Error> {
    let api = ApiFlags::from_arg_matches(matches)?;
    let matches = matches.clone();
    Ok(Box::pin(async move {
        let (kind, action) = kind_and_action(entry.path);
        let config = api.config()?;
        execute_action(&Client::new(config.clone())?, config, kind, action, &matches)
            .await
            .with_context(|| format!("Failed to {action} the {}", kind.word.replace('-', " ")))
    }))
}

async fn execute_action(
    client: &Client,
    config: Config,
    kind: &AclObjectKind,
    action: &str,
    matches: &ArgMatches,
) -> anyhow::Result<ExitCode> {
    let (is_json, meta) = (values(matches, "format") == ["json"], is_set(matches, "meta"));
    let is_expanded = is_set(matches, "expanded");
    if action == "list" {
        let of_method = values(matches, "method").into_iter().map(|name| ("authmethod", name));
        let query: Vec<_> = of_method.collect();
        let mut objects: Vec<Value> =
            client.get_json(&acl_endpoint_path(kind.plural), &query).await?;
        objects.sort_by(|a, b| a["Name"].as_str().cmp(&b["Name"].as_str()));
        match is_json {
            true => output::print_json(&objects)?,
            false => output::print_text(&print::render_object_list(kind, &objects, meta)),
        }
        return Ok(ExitCode::SUCCESS);
    }
    let one = acl_endpoint_path(kind.word);
    let mut object = AclObject::new();
    let response = match action {
        "create" => {
            flags::apply_flags_to_object(client, kind, matches, &mut object).await?;
            client.put_json(&one, &[], &object).await?
        }
        _ => {
            let id = match is_set(matches, "self") {
                true if is_expanded => {
                    bail!("Cannot use both -expanded and -self: select the token with -accessor-id")
                }
                true => "self".to_owned(),
                false => selected_id(client, kind, matches).await?,
            };
            let one = format!("{one}/{}", escape(&id));
            match action {
                "delete" if kind.word == "token" => {
                    Box::pin(token_deletion::run(config, &id, is_set(matches, "dry-run"))).await?;
                    return Ok(ExitCode::SUCCESS);
                }
                "delete" => {
                    client.delete(&one, &[]).await?;
                    output::print_line(format!("{} {id:?} deleted successfully", kind.title));
                    return Ok(ExitCode::SUCCESS);
                }
                "clone" => {
                    let description = values(matches, "description").concat();
                    let body = json!({ "Description": description });
                    client.put_json(&format!("{one}/clone"), &[], &body).await?
                }
                "update" => {
                    object = client.get_json(&one, &[]).await?;
                    if is_set(matches, "no-merge") {
                        object.retain(|field, _| kind.fixed.contains(&field.as_str()));
                    }
                    flags::apply_flags_to_object(client, kind, matches, &mut object).await?;
                    client.put_json(&one, &[], &object).await?
                }
                _ if is_expanded => client.get(&one, &[("expanded", "true")]).await?.success()?,
                _ => client.get(&one, &[]).await?.success()?,
            }
        }
    };
    output::print_response_warning(&response);
    let object: Value = response.json()?;
    if is_json {
        output::print_json(&object)?;
        return Ok(ExitCode::SUCCESS);
    }
    match action {
        "clone" => output::print_line("Token cloned successfully."),
        "update" => output::print_line(format!("{} updated successfully", kind.title)),
        _ => {}
    }
    output::print_text(&match is_expanded {
        true => expanded::render_expanded_token(client, &object, meta).await?,
        false => print::render_object(kind, &object, meta),
    });
    Ok(ExitCode::SUCCESS)
}

/// Returns the URL path of an ACL endpoint, given its last segment.
fn acl_endpoint_path(last: &str) -> String {
    format!("/v1/acl/{last}")
}

/// Returns the ID of the object selected by `-accessor-id`, `-id` or `-name`.
async fn selected_id(
    client: &Client,
    kind: &AclObjectKind,
    matches: &ArgMatches,
) -> anyhow::Result<String> {
    let given = |name| values(matches, name).first().copied();
    match (given("accessor-id").or(given("id")), given("name")) {
        (Some("anonymous"), _) if kind.word == "token" => Ok(ANONYMOUS_ACCESSOR.to_owned()),
        (Some(id), _) => find_object_id(client, kind, kind.id, id).await,
        (None, Some(name)) => find_object_id(client, kind, "Name", name).await,
        (None, None) => {
            let flags: Vec<_> = kind.selectors.iter().map(|(name, _)| format!("-{name}")).collect();
            bail!("Must specify the {} parameter", flags.join(" or "))
        }
    }
}

/// Looks up an object by exact name or unique ID prefix, and returns its full ID.
async fn find_object_id(
    client: &Client,
    kind: &AclObjectKind,
    field: &str,
    wanted: &str,
) -> anyhow::Result<String> {
    if field == kind.id && (field == "Name" || uuid::Uuid::parse_str(wanted).is_ok()) {
        return Ok(wanted.to_owned());
    }
    let objects: Vec<Value> = client.get_json(&acl_endpoint_path(kind.plural), &[]).await?;
    let is_wanted = |object: &&Value| match object[field].as_str() {
        Some(value) if field == "Name" => value == wanted,
        // COMPAT: Consul also accepts a name such as `global-management` as an ID.
        Some(value) => value.starts_with(wanted) || object["Name"] == wanted,
        None => false,
    };
    let mut found = objects.iter().filter(is_wanted).filter_map(|object| object[kind.id].as_str());
    match (found.next(), found.next()) {
        (Some(id), None) => Ok(id.to_owned()),
        (None, _) => bail!("No {} has the {field} {wanted:?}", kind.word),
        (Some(one), Some(other)) => {
            bail!("More than one {} ID starts with {wanted:?}: {one}, {other}", kind.word)
        }
    }
}
