//! Compares `lictor doctor` and `lictor explain` with the model and with the real calls.
//!
//! Each problem of the model needs a finding. Each finding needs a problem, or a real call that has
//! failed recently.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use rand::{rngs::StdRng, seq::IteratorRandom as _};
use serde::Deserialize;

use super::{
    callers::{Observation, Outcome},
    deployment::Deployment,
    exclusions,
    model::{DefaultPolicy, Fault, Model, Peering, weighted_versions},
    peer::{BUYER, PEER, Side},
    pod,
    registration::Registration,
    topology::{Caller, Dc, Flow, Part, Service, Style},
};
use crate::federation::MANAGEMENT_TOKEN;

/// Verdicts cover the calls of the last minute, in slots of ten seconds.
const FAILURE_MEMORY: Duration = Duration::from_secs(90);
/// These subjects describe the machine that runs the test.
const HOST_SUBJECTS: [&str; 4] = ["disk", "dns", "resolver", "open door"];
const AGENT_SUBJECTS: [&str; 6] =
    ["gossip", "leader", "quorum", "replication", "rebuild", "certificate"];
const CALL_SUBJECTS: [&str; 3] = ["traffic", "failover", "gateway"];
/// Each operation checks this many of the flows that it has changed, and one other flow.
const EXPLAINED_CHANGES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Ok,
    Warning,
    Unknown,
    Broken,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Finding {
    subject: String,
    verdict: Verdict,
    text: String,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Command {
    Doctor(Dc),
    Explain(Flow),
}

/// The real calls that got no response from an instance.
#[derive(Default)]
pub(super) struct Failures {
    /// The key `None` stands for the calls across the peering.
    last: BTreeMap<Option<(Caller, Service)>, Instant>,
}

impl Failures {
    pub(super) fn record(&mut self, observed: &Observation) {
        self.record_as(Some((observed.flow.caller, observed.flow.service)), observed);
    }

    pub(super) fn record_peer_call(&mut self, observed: &Observation) {
        self.record_as(None, observed);
    }

    fn record_as(&mut self, pair: Option<(Caller, Service)>, observed: &Observation) {
        if !matches!(observed.outcome, Outcome::Response(_) | Outcome::StreamContinued(_)) {
            self.last.insert(pair, observed.ended);
        }
    }

    /// Returns the worst verdict that the selected calls justify.
    fn justify(&self, is_selected: impl Fn(Option<(Caller, Service)>) -> bool) -> Verdict {
        let selected = self.last.iter().filter(|(pair, _)| is_selected(**pair));
        match selected.map(|(_, time)| time).max() {
            Some(time) if time.elapsed() < FAILURE_MEMORY => Verdict::Broken,
            Some(_) => Verdict::Warning,
            None => Verdict::Ok,
        }
    }
}

/// Returns the commands that must agree after the change from `before` to `model`.
pub(super) fn commands(before: &Model, model: &Model, rng: &mut StdRng) -> Vec<Command> {
    let flows = Flow::all().into_iter().filter(|flow| match flow.style {
        Style::NewConnections => true,
        Style::PooledConnection => flow.is_admin,
        Style::LongStream => false,
    });
    let changed =
        flows.clone().filter(|it| least_verdict(before, *it) != least_verdict(model, *it));
    let explained = changed.sample(rng, EXPLAINED_CHANGES).into_iter().chain(flows.choose(rng));
    explained.map(Command::Explain).chain(Dc::ALL.map(Command::Doctor)).collect()
}

/// Runs the commands, and returns those that disagree, each with the reason.
pub(super) fn disagreements(
    commands: &[Command],
    mesh: &Deployment,
    model: &Model,
    failures: &Failures,
) -> Vec<(Command, String)> {
    let check = |command: Command| {
        let findings = command.run(mesh, model);
        let reason = match command {
            Command::Doctor(dc) => judge_doctor(model, failures, dc, &findings),
            Command::Explain(flow) => judge_explain(model, failures, flow, &findings),
        }?;
        let lines =
            findings.iter().map(|it| format!("\n    {:?} {}: {}", it.verdict, it.subject, it.text));
        Some((command, format!("{command:?} {reason}{}", String::from_iter(lines))))
    };
    thread::scope(|scope| {
        let running = Vec::from_iter(commands.iter().map(|it| scope.spawn(|| check(*it))));
        running.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
    })
}

impl Command {
    /// Returns the findings that report a problem.
    fn run(self, mesh: &Deployment, model: &Model) -> Vec<Finding> {
        let (dc, verb, arguments) = match self {
            Self::Doctor(dc) => (dc, "doctor", String::new()),
            Self::Explain(flow) => (flow.caller.dc(), "explain", explain_arguments(flow)),
        };
        let output = mesh
            .server(model, dc)
            .sh(&format!("consul {verb} -format json -token {MANAGEMENT_TOKEN} {arguments}"));
        let report: serde_json::Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let mut findings = Vec::<Finding>::deserialize(&report["Findings"]).unwrap();
        findings.retain(|it| it.verdict != Verdict::Ok && !HOST_SUBJECTS.contains(&&*it.subject));
        // Unlike the operator, the test writes no checkpoint.
        findings.retain(|it| !it.text.contains("lictor-checkpoint is missing"));
        findings
    }
}

fn explain_arguments(flow: Flow) -> String {
    let name = flow.service.name();
    let namespace = if name.contains('.') { "" } else { "default/" };
    let mut arguments = format!("{} {namespace}{name}", flow.caller.name());
    if flow.caller.names_datacenters() {
        arguments = format!("-upstream-datacenter {} {arguments}", flow.dc.name());
    }
    if flow.service != Service::Db {
        arguments += &format!(" -path {}", flow.path());
    }
    arguments
}

/// Returns the mildest verdict that `explain` may give.
fn least_verdict(model: &Model, flow: Flow) -> Verdict {
    let expected = model.expect(flow);
    // A mesh gateway can keep all of a caller's connections away from one instance.
    let mut hung = expected.hung.iter().filter(|it| it.dc() == flow.caller.dc());
    let uses_certificate = (flow.caller, flow.service) == (Caller::ApiGateway, Service::Db);
    // `explain` does not know the client's address.
    if exclusions::hides_failure(model, flow, &expected) || model.excludes_client(flow) {
        Verdict::Ok
    } else if expected.instances.is_empty() || uses_certificate && model.is_certificate_expired {
        Verdict::Unknown
    } else if flow.service == Service::Db {
        // Callers avoid an instance with hanging connections, so few calls fail. Only lictor's
        // sidecar keeps reporting them.
        if hung.any(|it| !it.has_envoy()) { Verdict::Warning } else { Verdict::Ok }
    } else {
        // Callers avoid a hung instance, and say so.
        hung.next().map_or(Verdict::Ok, |_| Verdict::Warning)
    }
}

fn judge_explain(
    model: &Model,
    failures: &Failures,
    flow: Flow,
    findings: &[Finding],
) -> Option<String> {
    let verdict = findings.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Ok);
    let (least, expected) = (least_verdict(model, flow), model.expect(flow));
    let works = least == Verdict::Ok
        && !expected.may_fail
        && !expected.may_be_denied
        && model.faults.is_empty();
    let justified = failures.justify(|pair| pair == Some((flow.caller, flow.service)));
    let is_false_alarm = |it: &Finding| {
        it.verdict > Verdict::Warning && !(it.subject == "traffic" && it.verdict <= justified)
    };
    (verdict < least || works && findings.iter().any(is_false_alarm))
        .then(|| format!("says {verdict:?}, but calls get {expected}"))
}

fn judge_doctor(
    model: &Model,
    failures: &Failures,
    dc: Dc,
    findings: &[Finding],
) -> Option<String> {
    // Each list of findings has a limit, after which a line counts the others.
    let names = |it: &Finding, text: &str| {
        it.text.contains(text)
            || it.text.split(' ').nth(1) == Some("more")
                && findings.iter().filter(|other| other.subject == it.subject).count() > 5
    };
    for (least, text) in required_findings(model, dc) {
        if !findings.iter().any(|it| it.verdict >= least && names(it, &text)) {
            return Some(format!("lacks a finding of at least {least:?} with {text:?}"));
        }
    }
    let has_failover = !model.config.resolvers.is_empty();
    let for_calls =
        failures.justify(|_| true).max(if has_failover { Verdict::Warning } else { Verdict::Ok });
    let is_justified = |it: &&Finding| {
        model.faults.iter().any(|(part, fault)| may_cause(*part, *fault, &it.subject))
            || CALL_SUBJECTS.contains(&&*it.subject) && it.verdict <= for_calls
            // On a busy machine, any instance can be slower than the others.
            || it.subject == "balancing" && it.verdict == Verdict::Warning
            || it.subject == "intentions" && model.default_policy == DefaultPolicy::DenyOnClients
            || it.subject == "peering"
                && it.verdict == Verdict::Warning
                && has_peering_problem(model, dc)
            || it.subject == "envoy" && it.text.contains(BUYER) && lacks_import(model)
            || route_problems(model, dc).iter().any(|(route, _)| it.text.contains(route))
            || broken_gateway(model, dc).is_some_and(|gateway| it.text.contains(gateway.name()))
    };
    findings.iter().find(|it| !is_justified(it)).map(|it| format!("reports {:?}", it.text))
}

fn has_peering_problem(model: &Model, dc: Dc) -> bool {
    let mut flows = Side::ALL.into_iter().flat_map(Side::flows);
    let is_closed = flows.any(|it| model.expect_across_peering(it).may_be_denied);
    let is_unnamed = |it: Peering| !it.allows[Side::Mesh as usize];
    dc == Dc::Dc1 && model.config.peering.is_some_and(|it| is_closed || is_unnamed(it))
}

fn lacks_import(model: &Model) -> bool {
    model.config.peering.is_some_and(|it| !it.is_established || !it.exports[Side::Peer as usize])
}

/// Returns a part of the text for each problem of the peering that the primary must report.
fn peering_problems(model: &Model) -> Vec<String> {
    let Some(Peering { is_established, exports, allows, .. }) = model.config.peering else {
        return Vec::new();
    };
    let (own, theirs) = (Side::Mesh as usize, Side::Peer as usize);
    let lacks_intention = is_established
        && exports[own]
        && !allows[own]
        && model.config.is_legacy_linked
        && model.default_policy == DefaultPolicy::Deny;
    let has_other_export_problem = model.config.resolvers.contains_key(&Service::Legacy)
        || !Dc::Dc1.mesh_gateways().into_iter().any(|it| model.is_passing(it));
    let problems = [
        (!is_established, format!("has no peer {PEER:?}")),
        (is_established && !exports[theirs], format!("the peer {PEER:?} does not export")),
        (lacks_intention && !has_other_export_problem, "no intention names that peer".to_owned()),
    ];
    problems.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

/// A fault of an application or a proxy must not be blamed on the agents.
fn may_cause(part: Part, fault: Fault, subject: &str) -> bool {
    let is_about_calls = subject == "proxy" || CALL_SUBJECTS.contains(&subject);
    match (part, fault) {
        (Part::Wan | Part::Agent(_) | Part::Machine(_), _) => true,
        (Part::ProxyWan, _) | (_, Fault::Hung) => is_about_calls,
        _ => !AGENT_SUBJECTS.contains(&subject),
    }
}

fn broken_gateway(model: &Model, dc: Dc) -> Option<Caller> {
    let is_taken = model.taken_port.is_some_and(|it| !model.config.unexposed.contains(&it));
    let gateways =
        [(Caller::IngressGateway, is_taken), (Caller::ApiGateway, model.is_certificate_expired)];
    gateways.into_iter().find(|(it, is_broken)| *is_broken && it.dc() == dc).map(|(it, _)| it)
}

/// Returns the attached routes that may have a finding, and whether they must have one.
fn route_problems(model: &Model, dc: Dc) -> Vec<(String, bool)> {
    let (config, mut problems) = (&model.config, Vec::new());
    for (service, percent) in config.attached_routes.iter().filter(|_| dc == Caller::Pod.dc()) {
        let overrides =
            config.splitters.contains_key(service) || config.admin_routes.contains_key(service);
        let has_empty_backend = weighted_versions(*percent).any(|version| {
            config.default_subsets.get(service).is_some_and(|subset| *subset != version)
                || !model.pods(*service, version).any(|it| model.is_healthy(it))
        });
        // A resolver can lead to other instances, which may be healthy or not.
        let is_resolved = config.resolvers.contains_key(service);
        if overrides || has_empty_backend || is_resolved {
            problems.push((pod::route_name(*service), overrides || !is_resolved));
        }
    }
    problems
}

/// Returns the mildest verdict and a part of the text for each problem that `dc` must report.
fn required_findings(model: &Model, dc: Dc) -> Vec<(Verdict, String)> {
    let gateway =
        broken_gateway(model, dc).map(|it| (Verdict::Broken, format!("{}-proxy", it.name())));
    let mut required = Vec::from_iter(gateway);
    let routes = route_problems(model, dc).into_iter().filter(|(_, is_required)| *is_required);
    required.extend(routes.map(|(route, _)| (Verdict::Warning, route)));
    let peering = peering_problems(model).into_iter().filter(|_| dc == Dc::Dc1);
    required.extend(peering.map(|text| (Verdict::Warning, text)));
    if model.default_policy == DefaultPolicy::DenyOnClients {
        required.push((Verdict::Warning, "client agents deny them".to_owned()));
    }
    for (part, fault) in
        model.faults.iter().filter(|(it, _)| it.node().is_none_or(|it| it.dc() == dc))
    {
        required.push(match (part, fault) {
            // Only calls reveal these faults.
            (Part::ProxyWan, _) | (_, Fault::Hung) => continue,
            (Part::Wan, _) => (Verdict::Warning, dc.other().name().to_owned()),
            (Part::Agent(_) | Part::Machine(_), _) => (Verdict::Broken, "gossip".to_owned()),
            (_, Fault::Killed) => (Verdict::Warning, "critical".to_owned()),
            _ if model.is_revoked(*part) => (Verdict::Warning, "critical".to_owned()),
            _ => (Verdict::Unknown, format!("of {} on", Registration::of(*part).service)),
        });
    }
    // Envoy reports no calls, and the pod reports some under the name of a Kubernetes Service.
    let is_reported = |it: &Flow| !matches!(it.caller, Caller::EnvoyShop | Caller::Pod);
    let is_counted = |it: &Flow| it.caller.dc() == dc && is_reported(it) && model.is_exposed(*it);
    // The denials of access rules are intended, and are not reported.
    for flow in Flow::all().into_iter().filter(|it| is_counted(it) && !model.excludes_client(*it)) {
        let expected = model.expect(flow);
        if expected.may_fail && least_verdict(model, flow) > Verdict::Ok {
            required.push((least_verdict(model, flow), flow.service.name().to_owned()));
        } else if expected.may_be_denied {
            required.push((Verdict::Warning, flow.service.name().to_owned()));
        }
    }
    required
}
