//! The steps of `lictor explain` that concern Kubernetes pods: traffic that bypasses the mesh.

use lictor_api::{
    contract::META_POD_UID,
    types::{health::CheckServiceNode, kubernetes::PodSettings, traffic::is_unidentified_caller},
};

use super::{
    facts::{CatalogEntries, ExplainFacts},
    routing::all_splits,
};
use crate::diagnosis::{Finding, Verdict, mtls::STRICT_MTLS_ADVICE};

/// Subject of the finding about a destination that accepts connections without mTLS.
pub(super) const OPEN_PORTS: &str = "open ports";

/// Returns a warning if some pods of the source service have no transparent proxy. Such pods list
/// their upstreams in an annotation that the catalog does not show, so `lictor explain` cannot
/// confirm that the destination is an upstream.
pub(super) fn unknown_upstream_finding(facts: &ExplainFacts) -> Option<Finding> {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let direct = pod_count_phrase(&facts.source, |row| !proxy_redirects_outbound_traffic(row))?;
    let text = format!(
        "{direct} no transparent proxy, and the catalog does not show their upstreams; only calls \
         to an upstream's local port use the mesh, and a call to the Service address of \
         {destination} bypasses it"
    );
    let mend = format!(
        "check that the annotation connect-service-upstreams of {source} lists {}, or set the \
         annotation lictor.dev/transparent-proxy: \"true\"",
        facts.upstream_name(destination)
    );
    Some(Finding::new(Verdict::Warning, "upstream", text, mend))
}

/// Returns a warning if pods of the destination service accept connections without mTLS.
pub(super) fn open_ports_finding(facts: &ExplainFacts) -> Option<Finding> {
    let name = &facts.destination.name;
    let warning = |text: String, mend: &str| Finding::new(Verdict::Warning, OPEN_PORTS, text, mend);
    if let Some(direct) =
        pod_count_phrase(&facts.destination, |row| !pod_has_transparent_proxy(row))
    {
        let text = format!(
            "{direct} no transparent proxy, so their ports accept connections without mTLS or \
             intentions"
        );
        let mend = "set the annotation lictor.dev/transparent-proxy: \"true\", unless a \
                    NetworkPolicy closes the ports or the application listens on 127.0.0.1";
        return Some(warning(text, mend));
    }
    let has_pods = pod_proxies(&facts.destination).next().is_some();
    (has_pods && facts.mtls.is_permissive(name)).then(|| {
        let text = format!(
            "{name} is in permissive mode, so its ports accept connections without mTLS or \
             intentions"
        );
        warning(text, STRICT_MTLS_ADVICE)
    })
}

/// A transparent pod calls a denied destination in permissive mode without mTLS, and is accepted.
pub(super) fn bypass_denials(facts: &ExplainFacts, findings: &mut [Finding]) {
    // A caller with L7 permissions keeps its route through the mesh.
    let splits = facts.explanation().into_iter().flat_map(all_splits);
    let has_route =
        splits.filter_map(|it| it.decision.as_ref()).any(|it| it.allowed || !it.detail.is_empty());
    let is_transparent = pod_proxies(&facts.source).any(proxy_redirects_outbound_traffic);
    let is_refused_by_caller = !facts.mtls.is_permissive(&facts.destination.name);
    if has_route || !is_transparent || is_refused_by_caller || open_ports_finding(facts).is_none() {
        return;
    }
    for denial in
        findings.iter_mut().filter(|it| it.subject == "intention" && it.verdict == Verdict::Broken)
    {
        denial.verdict = Verdict::Warning;
        denial.text.push_str(", but the calls bypass the mesh and reach an open port without mTLS");
    }
}

/// Explains a source that `lictor top` shows as `NAMESPACE/WORKLOAD`.
pub(super) fn caller_without_sidecar_finding(facts: &ExplainFacts) -> Option<Finding> {
    let is_source =
        |name| is_unidentified_caller(name) && facts.is_source(&facts.owners.resolve(name));
    let row = facts.traffic_rows().iter().find(|row| is_source(&row.source))?;
    if !facts.source.endpoints.as_ref().is_ok_and(Vec::is_empty) {
        return None;
    }
    let (verdict, effect) = match open_ports_finding(facts) {
        Some(open) => (Verdict::Warning, open.text),
        None => (Verdict::Broken, format!("{} requires mTLS", facts.destination.name)),
    };
    let mend = "give it a sidecar and an intention; see docs/kubernetes/adopt.md";
    Some(Finding::new(
        verdict,
        "caller",
        format!("{} has no sidecar, and {effect}", row.source),
        mend,
    ))
}

pub(super) fn pod_proxies(service: &CatalogEntries) -> impl Iterator<Item = &CheckServiceNode> {
    service.endpoints.iter().flatten().filter(|row| row.service.meta.contains_key(META_POD_UID))
}

/// Counts the pods of `service` that satisfy `matches`, and returns a phrase such as `2 of 3 pods
/// of web have`. Returns `None` if no pod matches.
fn pod_count_phrase(
    service: &CatalogEntries,
    matches: fn(&CheckServiceNode) -> bool,
) -> Option<String> {
    let count = pod_proxies(service).filter(|row| matches(row)).count();
    let all = pod_proxies(service).count();
    (count > 0).then(|| format!("{count} of {all} pods of {} have", service.name))
}

pub(super) fn proxy_redirects_outbound_traffic(row: &CheckServiceNode) -> bool {
    row.service.proxy.mode == "transparent"
}

/// Returns whether the pod of the proxy in `row` uses a transparent proxy. The pod's settings are
/// checked too, because only the first proxy of a pod with several services has the mode
/// `transparent`.
fn pod_has_transparent_proxy(row: &CheckServiceNode) -> bool {
    proxy_redirects_outbound_traffic(row)
        || PodSettings::of(&row.service).is_some_and(|pod| pod.transparent)
}
