//! `/v1/internal/security`: the exceptions and the violations of the security rules, for `lictor doctor`.

mod sealing;

use std::time::{Duration, Instant};

use lictor_api::{
    ServiceName,
    types::security::{ALL_PARAMETER, SecurityReport, ServerProblem},
};
use lictor_cluster::federation;
use lictor_core::{
    acl::{Access, resolve::dropped_restrictions},
    state::State,
};
use lictor_mesh::{inspection::Inspection, security::stored};
use lictor_runtime::pool;
use lictor_server::ca::{gateway_names, revocation};

use super::other_servers::{OWN_PARAMETER, ask_other_servers};
use crate::{Context, HttpError, Request, Response, ResponseExt};

const MAX_SEARCH_TIME: Duration = Duration::from_secs(2);
const MAX_VIOLATIONS: usize = 4096;

/// `GET /v1/internal/security`, with optional `?all`.
pub(super) async fn report(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Mesh { write: false })?;
    cx.authorize(&Access::read_service(&ServiceName::default()))?;
    let (state, lists_all) = (cx.current().await?, request.has(ALL_PARAMETER));
    let mut report = SecurityReport {
        settings: (*state.cluster.security).clone(),
        server_problems: Vec::from_iter(cx.agent.mesh_gateways_problem(&state)),
        ..SecurityReport::default()
    };
    if cx.agent.config.load().security.allows_plaintext {
        report.servers_allowing_plaintext.push(cx.agent.config.load().node_name.clone());
    }
    report.server_problems.extend(cx.agent.secondary().and_then(|it| it.holders_problem()));
    report.server_problems.extend(cx.agent.audit_problems());
    if !cx.agent.audit.is_enabled() {
        report.servers_without_audit_log.push(cx.agent.config.load().node_name.clone());
    }
    let has_file = cx.agent.config.load().connect.ca_encryption_key_file.is_some();
    pool::run_if(has_file, || sealing::add_own(&cx.agent, &state, &mut report)).await;
    if lists_all {
        report.violations.extend(cx.agent.plaintext_violation());
        let (config, tls) = (cx.agent.config.load_full(), &cx.agent.tls);
        let hosts = pool::run(|| gateway_names::violations(&config, tls, &state)).await;
        report.violations.extend(hosts);
    }
    report.violations.extend(federation::violation(&cx.agent.forwarder, &state.cluster));
    if !request.has(OWN_PARAMETER) {
        Box::pin(add_other_servers(&cx, request, &mut report)).await;
        report.server_problems.extend(sealing::compare(&report.encryption_keys));
        report.server_problems.extend(cx.agent.weaker_agents_problem());
        let may_read_policies = cx.caller()?.may(&Access::Acl { write: false });
        let overriding = cx.agent.nodes_allowing_bootstrap_overrides();
        pool::run(|| {
            let (started, datacenter) = (Instant::now(), cx.agent.forwarder.datacenter());
            let is_expired = &|| started.elapsed() >= MAX_SEARCH_TIME;
            let inspection =
                Inspection { state: &state, datacenter, remote: None, viewer: None, is_expired };
            let mut found = stored::in_traffic(inspection);
            found.extend(stored::in_bootstraps(&state, |node| {
                overriding.contains(&node.to_lowercase())
            }));
            if lists_all {
                found.extend(stored::in_catalog(inspection));
            }
            if may_read_policies {
                report.server_problems.extend(policy_problems(&state));
            }
            report.violations.splice(..0, found);
            report.server_problems.extend(revocation::problems(&state));
            report.is_truncated = is_expired();
        })
        .await;
    }
    let is_filtered = cx.retain_visible(&mut report.violations, |caller, it| {
        caller.may(&Access::read_service(&it.service.as_str().into()))
    })?;
    report.is_truncated |= report.violations.len() > MAX_VIOLATIONS;
    report.violations.truncate(MAX_VIOLATIONS);
    Ok(Response::json(&report)?.filtered(is_filtered))
}

async fn add_other_servers(cx: &Context, request: Request, report: &mut SecurityReport) {
    let (others, unanswered) = ask_other_servers::<SecurityReport>(cx, request).await;
    report.unanswered_servers = unanswered;
    let servers = others.len() + 1;
    for other in others {
        report.servers_without_audit_log.extend(other.servers_without_audit_log);
        report.encryption_keys.extend(other.encryption_keys);
        report.violations.extend(other.violations);
        report.servers_allowing_plaintext.extend(other.servers_allowing_plaintext);
        report.server_problems.extend(other.server_problems);
    }
    report.server_problems.extend(partial_audit_log(&report.servers_without_audit_log, servers));
    report.server_problems.extend(partial_plaintext(&report.servers_allowing_plaintext, servers));
}

/// Reports the stored policies with a restriction that cannot apply. New ones are refused.
fn policy_problems(state: &State) -> impl Iterator<Item = ServerProblem> {
    dropped_restrictions(&state.acl).map(|(name, error)| ServerProblem {
        problem: format!("the ACL policy {name:?} loses a restriction at {error}"),
        fix: "correct its rules with lictor acl policy update".to_owned(),
        weakens_security: true,
    })
}

/// Whether a proxy gets its key would depend on the server that it reaches.
fn partial_plaintext(allowing: &[String], servers: usize) -> Option<ServerProblem> {
    (1..servers).contains(&allowing.len()).then(|| ServerProblem {
        problem: format!("only some servers allow plaintext: {}", allowing.join(", ")),
        fix: "give all servers the same security.allow_plaintext, and reload them".to_owned(),
        weakens_security: false,
    })
}

fn partial_audit_log(unaudited: &[String], servers: usize) -> Option<ServerProblem> {
    (1..servers).contains(&unaudited.len()).then(|| ServerProblem {
        problem: format!("the audit log misses the requests to {}", unaudited.join(", ")),
        fix: "give all servers the audit block, and restart them".to_owned(),
        weakens_security: false,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn servers_without_an_audit_log_are_reported_only_if_another_has_one() {
        let names = ["a", "b", "c"].map(String::from);
        let [none, some, all] = [0, 2, 3].map(|it| super::partial_audit_log(&names[..it], 3));
        assert_eq!(some.unwrap().problem, "the audit log misses the requests to a, b");
        assert_eq!([none, all], [None, None]);
    }
}
