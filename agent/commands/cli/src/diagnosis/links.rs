//! Describes the linked services that a terminating gateway reports as unusable.

use lictor_api::{names::prefix, types::config_entry::TERMINATING_GATEWAY};

use super::{
    Finding, Verdict,
    gateway::{GATEWAY, read_command},
    reports::ConnectionFailure,
    shell_quote,
};

/// Longer than other quoted text, because a problem ends with its fix.
const MAX_PROBLEM_BYTES: usize = 600;

/// Returns the problem of `service` in the report of one instance.
pub fn link_problem<'a>(
    report: &'a [ConnectionFailure],
    service: &str,
) -> Option<&'a ConnectionFailure> {
    report.iter().find(|it| it.is_unusable_link() && it.service.eq_ignore_ascii_case(service))
}

/// Returns a warning if an instance of `gateway` cannot serve `service`.
pub fn unusable_link_finding(
    gateway: &str,
    service: &str,
    reports: &[Vec<ConnectionFailure>],
) -> Option<Finding> {
    let problems = Vec::from_iter(reports.iter().filter_map(|it| link_problem(it, service)));
    let problem = problems.first()?;
    let scope = match problems.len() < reports.len() {
        true => format!("{} of {} instances of ", problems.len(), reports.len()),
        false => String::new(),
    };
    let error = prefix(&problem.error, MAX_PROBLEM_BYTES);
    let text = format!("{scope}the terminating gateway {gateway} cannot serve {service}: {error}");
    Some(Finding::new(Verdict::Warning, GATEWAY, text, link_advice(gateway, problem)))
}

fn link_advice(gateway: &str, problem: &ConnectionFailure) -> String {
    // COMPAT: the wording of an ACL denial is part of Consul's API.
    if !problem.error.contains("lacks permission") {
        let command = read_command(TERMINATING_GATEWAY, gateway);
        return format!("correct this on the gateway's host or in its entry: {command}");
    }
    let accessor = problem.error.split_once("AccessorID '").and_then(|it| it.1.split_once('\''));
    format!(
        "extend the gateway's token: lictor acl token update -accessor-id {} \
         -append-service-identity {}",
        shell_quote(accessor.map_or("ID", |it| it.0)),
        shell_quote(&problem.service)
    )
}
