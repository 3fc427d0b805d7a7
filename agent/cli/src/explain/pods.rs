//! The steps of `lictor explain` that concern Kubernetes pods: traffic that bypasses the mesh.

use lictor_api::{
    contract::META_POD_UID,
    types::{health::CheckServiceNode, kubernetes::PodSettings},
};

use super::facts::{CatalogEntries, ExplainFacts};
use crate::diagnosis::{Finding, Verdict, mtls::STRICT_MODE_ADVICE};

/// Reports source pods whose connections are not redirected to their sidecar. Such a pod lists its
/// upstreams in an annotation, which the catalog does not show.
pub(super) fn unknown_upstream_finding(facts: &ExplainFacts) -> Option<Finding> {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let direct = count_pods(&facts.source, |row| !redirects_outbound(row))?;
    let text = format!(
        "{direct} no transparent proxy, and the catalog does not show their upstreams; only calls \
         to an upstream's local port use the mesh, and a call to the Service address of \
         {destination} bypasses it"
    );
    let mend = format!(
        "check that the annotation connect-service-upstreams of {source} lists {destination}, or \
         set the annotation lictor.dev/transparent-proxy: \"true\""
    );
    Some(Finding::new(Verdict::Warning, "upstream", text, mend))
}

/// Warns if the destination's pods accept connections without mTLS.
pub(super) fn open_ports_finding(facts: &ExplainFacts) -> Option<Finding> {
    let name = &facts.destination.name;
    let warning =
        |text: String, mend: &str| Finding::new(Verdict::Warning, "open ports", text, mend);
    if let Some(direct) = count_pods(&facts.destination, |row| !is_transparent(row)) {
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
        warning(text, STRICT_MODE_ADVICE)
    })
}

fn pod_proxies(service: &CatalogEntries) -> impl Iterator<Item = &CheckServiceNode> {
    service.endpoints.iter().flatten().filter(|row| row.service.meta.contains_key(META_POD_UID))
}

/// Returns the start of a sentence such as `2 of 3 pods of web have`, or `None` if no pod matches.
fn count_pods(service: &CatalogEntries, matches: fn(&CheckServiceNode) -> bool) -> Option<String> {
    let count = pod_proxies(service).filter(|row| matches(row)).count();
    let all = pod_proxies(service).count();
    (count > 0).then(|| format!("{count} of {all} pods of {} have", service.name))
}

fn redirects_outbound(row: &CheckServiceNode) -> bool {
    row.service.proxy.mode == "transparent"
}

/// In a transparent pod with several services, only the first proxy has the mode `transparent`.
fn is_transparent(row: &CheckServiceNode) -> bool {
    redirects_outbound(row) || PodSettings::of(&row.service).is_some_and(|pod| pod.transparent)
}
