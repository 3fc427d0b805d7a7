//! The steps of `lictor explain` that use the catalog: registrations, sidecars and health.

use std::{collections::BTreeMap, net::Ipv6Addr, sync::Arc};

use lictor_api::{
    contract::{
        K8S_CHECK_TYPE, META_K8S_NAMESPACE, META_POD_NAME, SERF_CHECK_ID, SIDECAR_LISTENING_CHECK,
    },
    ip,
    names::join_host_port,
    types::{
        catalog::Upstream,
        health::{CheckServiceNode, CheckStatus, HealthCheck},
        kubernetes::is_identity_only,
    },
    upstream::is_other_datacenter,
};

use super::{
    facts::{CatalogEntries, ExplainFacts, address, host, is_healthy},
    naming::{most_similar_name, other_namespace_advice, unregistered_service_message},
};
use crate::diagnosis::{
    Finding, Verdict,
    envoy::problem_advice,
    one_line,
    probe::{PortState, SidecarProbe, is_loopback},
    shell_quote,
};

/// Advice for Kubernetes users. It is appended to suggested fixes that otherwise apply only to
/// services on VMs.
const KUBERNETES_HINT: &str = "; pods with a sidecar are registered automatically, and new pods \
                               get a sidecar with the annotation \
                               lictor.dev/connect-inject: \"true\"";

/// Reports where the source runs. An unregistered source is only a warning, because it can still
/// have a sidecar.
pub(super) fn source_service_finding(facts: &ExplainFacts) -> Finding {
    let CatalogEntries { name, instances, endpoints, .. } = &facts.source;
    match instances {
        Err(missing) => Finding::unknown("source", missing),
        Ok(rows) if rows.is_empty() && endpoints.as_ref().is_ok_and(Vec::is_empty) => {
            let mend = format!(
                "register it, or run a sidecar with its name: lictor connect proxy -service {} \
                 -upstream {}:PORT{KUBERNETES_HINT}",
                shell_quote(name),
                shell_quote(&facts.upstream_name(&facts.destination.name))
            );
            Finding::new(
                Verdict::Warning,
                "source",
                unregistered_service_message(facts, name),
                mend,
            )
        }
        Ok(rows) => Finding::ok("source", describe_instances(name, rows)),
    }
}

/// Reports the source's stopped and critical sidecars. A critical sidecar that runs still forwards
/// calls, so it causes only a warning.
pub(super) fn source_sidecar_finding(facts: &ExplainFacts) -> Option<Finding> {
    let rows = facts.source.endpoints.as_ref().ok()?;
    let causes = Vec::from_iter(rows.iter().filter_map(|row| source_sidecar_problem(facts, row)));
    let healthy = rows.len() - causes.len();
    let (why, mend) = causes.into_iter().next()?;
    let is_running = healthy > 0 || rows.iter().any(|row| is_source_sidecar_running(facts, row));
    let verdict = if is_running { Verdict::Warning } else { Verdict::Broken };
    let name = &facts.source.name;
    let text = format!("{healthy} of {} sidecars of {name} are healthy: {why}", rows.len());
    Some(Finding::new(verdict, "caller", text, mend))
}

/// Envoy reports no traffic, so its certificate or its rejection shows that it runs.
fn is_source_sidecar_running(facts: &ExplainFacts, row: &CheckServiceNode) -> bool {
    let envoys = &facts.source.envoys;
    let responds = matches!(facts.shown.get(&address(row)), Some(SidecarProbe::Certificate(_)));
    facts.is_reporting(row)
        || (responds && envoys.contains_row(row))
        || envoys.inbound_rejection(row).is_some()
}

fn source_sidecar_problem(
    facts: &ExplainFacts,
    row: &CheckServiceNode,
) -> Option<(String, String)> {
    // The check of an identity-only proxy is always critical.
    if is_identity_only(&row.service) {
        return None;
    }
    let at = address(row);
    // A check notices a stopped sidecar only after its interval.
    let is_closed = facts.shown.get(&at) == Some(&SidecarProbe::NoResponse(PortState::Closed));
    if let Some((proxy, rejection)) = facts.source.envoys.inbound_rejection(row)
        && (is_closed || !is_healthy(row))
    {
        return Some((proxy.describe(rejection), problem_advice(rejection).to_owned()));
    }
    if is_closed && !facts.is_reporting(row) {
        let (id, node) = (&row.service.id, &row.node.name);
        let why = format!("{id} on {node} is stopped; nothing listens at {at}");
        return Some((why, stopped_sidecar_advice(&facts.source, row)));
    }
    unhealthy_cause(&facts.source, row)
}

/// Reports the local address on which the source service's sidecar accepts connections for the
/// destination service, or warns if no such upstream is registered.
pub(super) fn upstream_finding(facts: &ExplainFacts) -> Option<Finding> {
    let CatalogEntries { name: source, instances, endpoints, .. } = &facts.source;
    let (instances, proxies) = match (instances, endpoints) {
        (Ok(instances), Ok(proxies)) => (instances, proxies),
        (Ok(_), Err(missing)) => return Some(Finding::unknown("upstream", missing)),
        (Err(_), _) => return None,
    };
    let destination = &facts.destination.name;
    let written = facts.upstream_name(destination);
    if proxies.is_empty() {
        return (!instances.is_empty()).then(|| {
            let mend = format!(
                "if no sidecar is running, start one: lictor connect proxy -service {} \
                 -upstream {}:PORT",
                shell_quote(source),
                shell_quote(&written)
            );
            let text = format!("{source} is registered without a sidecar for outbound connections");
            Finding::new(Verdict::Warning, "upstream", text, mend)
        });
    }
    if let Some((proxy, upstream)) = facts.registered_upstream() {
        return Some(registered_upstream_finding(facts, proxy, upstream));
    }
    if !facts.upstream.is_plain() {
        let wanted = facts.upstream.describe(destination);
        let text = format!("no registered sidecar of {source} has an upstream for {wanted}");
        let mend = format!(
            "add it to connect.sidecar_service.proxy.upstreams of {source}, unless its sidecar has \
             -upstream or its pod has connect-service-upstreams"
        );
        return Some(Finding::new(Verdict::Warning, "upstream", text, mend));
    }
    if proxies.iter().any(|row| row.service.proxy.mode == "transparent") {
        let text = format!("connections from {source} are redirected to its sidecar");
        return Some(Finding::ok("upstream", text));
    }
    let text = format!("no registered sidecar of {source} has an upstream for {destination}");
    let upstreams = proxies.iter().flat_map(|row| &row.service.proxy.upstreams);
    let resolved = Vec::from_iter(upstreams.map(|it| facts.resolve_upstream(&it.destination_name)));
    let similar = most_similar_name(destination, resolved.iter());
    let is_unknown =
        |name: &&String| facts.names.as_ref().is_ok_and(|names| !names.contains_key(*name));
    let (text, mend) = match similar.filter(is_unknown) {
        Some(name) => (
            format!("{text}; found one for unknown service {name}"),
            format!("correct the name in connect.sidecar_service.proxy.upstreams of {source}"),
        ),
        None => (
            text,
            format!(
                "add {written} to connect.sidecar_service.proxy.upstreams of {source}, unless \
                 its sidecar has -upstream"
            ),
        ),
    };
    Some(Finding::new(Verdict::Warning, "upstream", text, mend))
}

fn registered_upstream_finding(
    facts: &ExplainFacts,
    proxy: &CheckServiceNode,
    upstream: &Upstream,
) -> Finding {
    let at = upstream_listen_address(upstream);
    let broken = |reason: &str, mend: &str| {
        Finding::new(Verdict::Broken, "upstream", format!("{at} cannot be used: {reason}"), mend)
    };
    let is_remote = is_other_datacenter(&upstream.datacenter, &proxy.node.datacenter);
    if !upstream.destination_peer.is_empty() && (is_remote || facts.upstream.query.is_some()) {
        let mend = "remove the upstream's destination_peer, or name only a service";
        return broken("a peer has no datacenters or prepared queries", mend);
    }
    if is_remote && facts.upstream.query.is_some() {
        let mend = "remove the upstream's datacenter, and set Failover in the query";
        return broken("a prepared query runs in the sidecar's own datacenter", mend);
    }
    let destination = facts.upstream.describe(&facts.destination.name);
    Finding::ok("upstream", format!("{at} on {} forwards to {destination}", proxy.node.name))
}

/// Reports where the destination runs, or suggests a similar service name.
pub(super) fn destination_service_finding(facts: &ExplainFacts) -> Finding {
    let CatalogEntries { name, instances, endpoints, .. } = &facts.destination;
    match instances {
        Err(missing) => Finding::unknown("destination", missing),
        Ok(rows) if rows.is_empty() && endpoints.as_ref().is_ok_and(Vec::is_empty) => {
            let mend = other_namespace_advice(facts).unwrap_or_else(|| {
                format!(
                    "correct the name, or register it where it runs: lictor services register \
                     -name={} -port=PORT{KUBERNETES_HINT}",
                    shell_quote(name)
                )
            });
            Finding::new(
                Verdict::Broken,
                "destination",
                unregistered_service_message(facts, name),
                mend,
            )
        }
        Ok(rows) => Finding::ok("destination", describe_instances(name, rows)),
    }
}

/// Reports an instance that is registered on two nodes with the same address. One registration is
/// stale.
pub(super) fn duplicate_instance_finding(facts: &ExplainFacts) -> Option<Finding> {
    // Equal loopback addresses on different machines are not duplicates.
    let key = |row: &CheckServiceNode| {
        let machine = if is_loopback(host(row)) { row.node.address.as_str() } else { "" };
        format!("{machine} {}", address(row))
    };
    let mut seen: BTreeMap<String, &CheckServiceNode> = BTreeMap::new();
    let rows = facts.destination.instances.iter().flatten();
    let (first, second) = rows
        .filter(|row| row.service.port != 0)
        .find_map(|row| Some((seen.insert(key(row), row)?, row)))?;
    let (id, at) = (&second.service.id, address(second));
    let (one, other) = (&first.node.name, &second.node.name);
    Some(Finding::new(
        Verdict::Warning,
        "destination",
        format!("{id} at {at} is registered twice, on {one} and {other}"),
        format!(
            "lictor services deregister -id={} on the node where it no longer runs",
            shell_quote(id)
        ),
    ))
}

/// Reports how many of a target's sidecars are healthy, and the first cause of failure.
pub(super) fn sidecar_health_finding(facts: &ExplainFacts, target: &CatalogEntries) -> Finding {
    let name = &target.name;
    let rows = match &target.endpoints {
        Err(missing) => return Finding::unknown("sidecars", missing),
        Ok(rows) => rows,
    };
    if rows.is_empty() {
        let instances = target.instances.iter().flatten();
        let id = instances.map(|row| row.service.id.as_str()).next().unwrap_or(name);
        let mend = format!(
            "add connect {{ sidecar_service {{}} }} to its definition, lictor reload, and run \
             lictor connect proxy -sidecar-for {}; or link it in a terminating-gateway entry",
            shell_quote(id)
        );
        let text = format!("{name} is registered without a sidecar to accept mesh connections");
        return Finding::new(Verdict::Broken, "sidecars", text, mend);
    }
    // The check of an identity-only proxy is always critical, which is not a failure.
    let rows: Vec<&CheckServiceNode> =
        rows.iter().filter(|row| !is_identity_only(&row.service)).collect();
    if rows.is_empty() {
        let text = format!(
            "the pods of {name} have its identity but are not instances, so upstreams and DNS do \
             not lead to them; transparent pods can call them by pod or Service address"
        );
        let service = match (facts.owners.qualified_namespace_of(name), name.rsplit_once('.')) {
            (Some(namespace), Some((short, _))) => format!("{short} in namespace {namespace}"),
            _ => name.clone(),
        };
        let mend = format!("to make them instances, select them with a Service named {service}");
        return Finding::new(Verdict::Unknown, "sidecars", text, mend);
    }
    let causes: Vec<(String, String)> =
        rows.iter().filter_map(|row| unhealthy_cause(target, row)).collect();
    let healthy = rows.len() - causes.len();
    let verdict = if healthy == 0 { Verdict::Broken } else { Verdict::Warning };
    let count = format!("{healthy} of {} sidecars of {name} are healthy", rows.len());
    match causes.into_iter().next() {
        None => Finding::ok("sidecars", count),
        Some((why, mend)) => Finding::new(verdict, "sidecars", format!("{count}: {why}"), mend),
    }
}

/// Reports the addresses that a connection passes through, from the source service to the
/// destination application. Returns `None` unless the upstream and a healthy destination sidecar
/// are registered.
pub(super) fn connection_path_finding(facts: &ExplainFacts) -> Option<Finding> {
    let (_, upstream) = facts.registered_upstream()?;
    let endpoint = facts.destination.endpoints.iter().flatten().find(|row| is_healthy(row))?;
    let proxy = &endpoint.service.proxy;
    let application = match (&*proxy.local_service_socket_path, proxy.local_service_port) {
        ("", 0) => String::new(),
        ("", port) => format!(" -> {}", sidecar_local_address(&proxy.local_service_address, port)),
        (path, _) => format!(" -> {path}"),
    };
    let text = format!(
        "{} -> {} -> {}{application}",
        facts.source.name,
        upstream_listen_address(upstream),
        address(endpoint)
    );
    Some(Finding::ok("way", text))
}

/// Formats the address or Unix socket path on which an upstream listens.
fn upstream_listen_address(upstream: &Upstream) -> String {
    match &upstream.local_bind_socket_path {
        path if path.is_empty() => {
            sidecar_local_address(&upstream.local_bind_address, upstream.local_bind_port)
        }
        path => path.clone(),
    }
}

/// Formats an address on the sidecar's machine. The host defaults to 127.0.0.1.
fn sidecar_local_address(host: &str, port: u16) -> String {
    join_host_port(if host.is_empty() { "127.0.0.1" } else { host }, port)
}

/// Describes the nodes on which a service runs. If the registered service name differs from `name`
/// in letter case, the description includes the registered name.
pub(super) fn describe_instances(name: &str, rows: &[CheckServiceNode]) -> String {
    let mut nodes: Vec<&str> = rows.iter().map(|row| row.node.name.as_str()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let spelled = match rows.first() {
        Some(row) if row.service.service != *name => format!(" (as {})", row.service.service),
        _ => String::new(),
    };
    match nodes[..] {
        [] => format!("{name} has sidecars only"),
        [node] if rows.len() == 1 => format!("{name}{spelled} runs on {node}"),
        _ => format!("{name}{spelled} has {} instances, on {}", rows.len(), nodes.join(", ")),
    }
}

/// Returns why a sidecar is unhealthy and a suggested fix, or `None` if it is healthy.
pub(super) fn unhealthy_cause(
    service: &CatalogEntries,
    row: &CheckServiceNode,
) -> Option<(String, String)> {
    if is_healthy(row) {
        return None;
    }
    let (node, proxy) = (&row.node.name, &row.service.proxy);
    // List the application's checks first, because the sidecar's alias check only mirrors them.
    let is_application = |other: &&CheckServiceNode| {
        other.node.name == *node && *other.service.id == *proxy.destination_service_id
    };
    let behind = service.instances.iter().flatten().filter(is_application);
    let checks = behind.chain([row]).flat_map(|row| &row.checks);
    let critical: Vec<&Arc<HealthCheck>> =
        checks.filter(|check| check.status == CheckStatus::Critical).collect();
    if critical.iter().any(|check| *check.check_id == *SERF_CHECK_ID) {
        return Some((
            format!("the agent of node {node} is dead or unreachable"),
            format!(
                "start it, or run lictor force-leave {} if it is permanently gone",
                shell_quote(node)
            ),
        ));
    }
    let check = critical.first()?;
    let of = match check.service_id.as_str() {
        "" => format!("node {node}"),
        id => format!("{id} on {node}"),
    };
    let output = one_line(if check.output.is_empty() { &check.notes } else { &check.output });
    Some((
        format!("check {:?} of {of} is critical: {output}", check.name),
        critical_check_advice(check, service, row),
    ))
}

/// Returns the suggested fix for a critical check.
fn critical_check_advice(
    check: &HealthCheck,
    entries: &CatalogEntries,
    sidecar: &CheckServiceNode,
) -> String {
    let node = shell_quote(&sidecar.node.name);
    if &*check.check_id == "_node_maintenance" {
        format!("end the maintenance on {node}: lictor maint -disable")
    } else if check.check_id.starts_with("_service_maintenance:") {
        let id = shell_quote(&check.service_id);
        format!("end the maintenance on {node}: lictor maint -disable -service={id}")
    } else if check.name == SIDECAR_LISTENING_CHECK || check.check_type == K8S_CHECK_TYPE {
        stopped_sidecar_advice(entries, sidecar)
    } else {
        format!("fix the problem reported by the check on {node}")
    }
}

/// Returns advice for a sidecar that does not listen: start it, inspect its pod, or correct the
/// configuration that Envoy rejected.
pub(super) fn stopped_sidecar_advice(
    entries: &CatalogEntries,
    sidecar: &CheckServiceNode,
) -> String {
    if entries.envoys.inbound_rejection(sidecar).is_some() {
        return "correct the configuration that Envoy rejected".to_owned();
    }
    let CheckServiceNode { node, service, .. } = sidecar;
    let meta = |key: &str| service.meta.get(key).map(|value| shell_quote(value));
    if let (Some(namespace), Some(pod)) = (meta(META_K8S_NAMESPACE), meta(META_POD_NAME)) {
        return format!(
            "find out why the pod is not ready: kubectl -n {namespace} describe pod {pod}"
        );
    }
    let (id, node) = (shell_quote(&service.proxy.destination_service_id), shell_quote(&node.name));
    let command = if entries.envoys.contains_row(sidecar) { "envoy" } else { "proxy" };
    let start = format!("start it on {node}: lictor connect {command} -sidecar-for {id}");
    let configured = service.proxy.config.get("bind_address").and_then(|it| it.as_str());
    let bind = configured.and_then(ip::parse);
    let has_ipv6_address = ip::is_ipv6(host(sidecar));
    let is_remote = ip::parse(host(sidecar)).is_some_and(|it| !it.is_loopback());
    let family = if has_ipv6_address { "IPv6" } else { "IPv4" };
    match bind {
        // `::` accepts both families.
        Some(bind) if bind.is_ipv6() != has_ipv6_address && bind != Ipv6Addr::UNSPECIFIED => {
            format!(
                "callers use {family}, which its bind_address {bind} does not accept: remove that setting"
            )
        }
        Some(bind) if bind.is_loopback() && is_remote => {
            format!("callers cannot reach its bind_address {bind}: remove that setting")
        }
        None if has_ipv6_address => {
            format!(
                "{start}; if it runs, it must accept {family}: check bind_address in proxy-defaults"
            )
        }
        _ => start,
    }
}
