//! Records the violations of the rule `alias-checks`. A client agent also reports them to a server.
//!
//! INVARIANT: a report is authenticated with the token of the registration, and is recorded only
//! for that token. A caller can therefore neither forge nor displace the records of another token.

use http::StatusCode;
use lictor_api::{
    NodeName, ServiceName,
    contract::SIDECAR_ALIAS_CHECK,
    names::prefix,
    types::{
        catalog::ServiceKind,
        health::HealthCheck,
        security::{Rule, Violation},
    },
};
use lictor_core::{acl::Access, state::State};
use serde::{Deserialize, Serialize};

use crate::{Context, HttpError, Peer, Request, RequestExt, Response};

const PATH: &str = "/v1/internal/security/alias-checks";
const MAX_QUOTED_BYTES: usize = 256;

/// An alias check of an instance that the caller may not read.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Report {
    node: NodeName,
    /// The owner of the check. Empty for a check of the node.
    service: ServiceName,
    alias_service: String,
    is_enforced: bool,
}

impl Report {
    fn record(&self, cx: &Context) -> Result<(), HttpError> {
        let id = prefix(&self.alias_service, MAX_QUOTED_BYTES);
        let problem = format!("an alias check reveals the health of the instance {id:?}");
        let state = cx.agent.store.snapshot();
        let found = state.cluster.security.violation(Rule::AliasChecks, "", problem);
        cx.enforce(|_| vec![Violation { is_enforced: self.is_enforced, ..found }])
    }

    fn to_request(&self) -> Option<Request> {
        let (head, ()) = http::Request::put(PATH).body(()).ok()?.into_parts();
        Request::new(head, serde_json::to_vec(self).ok()?.into(), Peer::Unix).ok()
    }
}

/// Records that `registration` gives `owner` an alias check of the instance `id`. Fails if the rule
/// is enforced.
pub(crate) fn enforce(
    cx: &Context,
    registration: &Request,
    owner: &ServiceName,
    id: &str,
) -> Result<(), HttpError> {
    let report = Report {
        node: cx.agent.local.node().name.clone(),
        service: owner.clone(),
        alias_service: id.to_owned(),
        is_enforced: cx.agent.enforces(Rule::AliasChecks),
    };
    if cx.agent.server().is_none()
        && let Some(mut request) = report.to_request()
    {
        if let Some(token) = cx.secret(registration) {
            request.set_token(&token);
        }
        cx.agent.violations.reports.push(cx.caller()?.principal(), request);
    }
    report.record(cx)
}

/// Lists the registered alias checks. The catalog knows neither their targets nor their tokens.
pub(super) fn stored(state: &State) -> impl Iterator<Item = Violation> {
    let is_default = |check: &HealthCheck| {
        let owner = state.catalog.service(&check.node, &check.service_id);
        check.name.starts_with(SIDECAR_ALIAS_CHECK)
            && owner.is_some_and(|it| it.kind == ServiceKind::ConnectProxy)
    };
    let aliases =
        state.catalog.checks().filter(move |it| it.check_type == "alias" && !is_default(it));
    aliases.map(|check| {
        let (id, node) = (check.check_id.as_str(), &check.node);
        let problem =
            format!("the alias check {id:?} on the node {node} reveals another service's health");
        state.cluster.security.violation(Rule::AliasChecks, &check.service_name, problem)
    })
}

/// `PUT /v1/internal/security/alias-checks`: needs the same permission as the check's registration.
pub(crate) async fn receive(cx: Context, request: Request) -> Result<Response, HttpError> {
    let report: Report = request.decode()?;
    cx.authorize(&match report.service.is_empty() {
        true => Access::Node { name: &report.node, write: true, synthetic: false },
        false => Access::Service { name: &report.service, write: true, of_pod: false },
    })?;
    // The refusal concerns the registration, not the report.
    drop(report.record(&cx));
    Ok(Response::empty(StatusCode::OK))
}
