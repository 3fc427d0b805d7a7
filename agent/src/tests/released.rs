//! Checks that every command, flag, route, configuration key and metric of a released version still
//! exists.

#[path = "../../../tests/compat/released/lists.rs"]
mod lists;

use lictor_config::{Source, keys::Kind};
use lictor_http::{endpoints::ROUTES, routes::Route};
use lictor_telemetry::metrics::TABLE;

use crate::cli;

#[test]
fn released_commands_and_flags_still_exist() {
    let commands = cli::all_commands().into_iter().map(|subcommand| {
        let mut flags = Vec::new();
        for argument in subcommand.command().get_arguments() {
            let aliases = argument.get_all_aliases().unwrap_or_default();
            let names = argument.get_long().into_iter().chain(aliases);
            flags.extend(names.map(|name| format!("-{name}")));
        }
        (subcommand.path().to_owned(), flags)
    });
    lists::check("cli.txt", commands);
}

#[test]
fn released_http_routes_still_exist() {
    let methods = |route: &Route| route.methods.iter().map(|one| one.method.to_string()).collect();
    lists::check("routes.txt", ROUTES.iter().map(|route| (route.path.to_owned(), methods(route))));
}

#[test]
fn released_config_keys_still_exist() {
    let keys = Source::table().rows().into_iter().map(|row| {
        let is_applied = row.key.kind != Kind::Ignored;
        (row.dotted(), Vec::from_iter(is_applied.then(|| "applied".to_owned())))
    });
    lists::check("config.txt", keys);
}

#[test]
fn released_metrics_still_exist() {
    lists::check("metrics.txt", TABLE.iter().map(|row| (row.name.to_owned(), Vec::new())));
}
