//! Describes the problems of gateways, for `lictor explain` and `lictor doctor`.

use lictor_api::types::{
    catalog::ServiceKind,
    config_entry::{API_GATEWAY, INGRESS_GATEWAY, StatusCondition, TERMINATING_GATEWAY},
    gateway::StatusProblem,
    gateway_api::ObjectName,
};

use super::{Finding, Verdict, one_line, shell_quote};

/// The subject of findings about a gateway as a whole.
pub const GATEWAY: &str = "gateway";

/// Returns the kind of a gateway's config entry.
pub fn entry_kind(kind: ServiceKind) -> &'static str {
    match kind {
        ServiceKind::ApiGateway => API_GATEWAY,
        ServiceKind::TerminatingGateway => TERMINATING_GATEWAY,
        _ => INGRESS_GATEWAY,
    }
}

/// Returns the noun for a gateway in findings.
pub fn gateway_label(kind: ServiceKind, is_kubernetes: bool) -> &'static str {
    match kind {
        _ if is_kubernetes => "Kubernetes gateway",
        ServiceKind::MeshGateway => "mesh gateway",
        ServiceKind::TerminatingGateway => "terminating gateway",
        _ => entry_kind(kind),
    }
}

/// Returns the command that shows the status and the events of a Kubernetes object.
pub fn describe_command(kind: &str, object: &ObjectName) -> String {
    let (namespace, name) = (shell_quote(&object.namespace), shell_quote(&object.name));
    format!("kubectl -n {namespace} describe {} {name}", kind.to_ascii_lowercase())
}

pub fn missing_pods_advice(gateway: &ObjectName) -> String {
    format!("find out why no pod is ready: {}", describe_command("gateway", gateway))
}

pub fn read_command(kind: &str, name: &str) -> String {
    format!("lictor config read -kind {} -name {}", shell_quote(kind), shell_quote(name))
}

pub fn start_command(kind: ServiceKind, name: &str) -> String {
    let flag = gateway_label(kind, false).trim_end_matches("gateway").trim_end_matches([' ', '-']);
    format!("lictor connect proxy -gateway {flag} -register -service {}", shell_quote(name))
}

/// `port` is a port of the backend's Kubernetes Service.
pub fn tls_to_http_finding(verdict: Verdict, gateway: &str, backend: &str, port: u16) -> Finding {
    let text =
        format!("{gateway} sends TLS to port {port} of {backend}, whose sidecar expects HTTP");
    Finding::new(
        verdict,
        GATEWAY,
        text,
        "set appProtocol: https or tls on that port of the Service",
    )
}

/// An unhealthy condition is a warning, because the other routes keep working.
pub fn status_finding(problem: &StatusProblem) -> Finding {
    let StatusProblem { kind, name, condition, .. } = problem;
    let StatusCondition { condition_type, status, reason, message, resource } = condition;
    let listener = resource.as_ref().filter(|it| !it.section_name.is_empty());
    let listener = listener.map(|it| format!(" for listener {}", it.section_name));
    let text = format!(
        "{kind} {name} has the status {condition_type}={status}{} ({reason}): {}",
        listener.unwrap_or_default(),
        one_line(message)
    );
    let advice = match condition_type.as_str() {
        _ if reason == "BackendNotFound" => "start the service with a sidecar, or correct its name",
        _ if reason.contains("Certificate") => {
            "write a valid certificate entry, or correct the listener's reference"
        }
        _ if reason.contains("JWT") => "write the jwt-provider entry, or correct its name",
        "Bound" => "make Parents, Hostnames and the protocol match a listener of an api-gateway",
        "Conflicted" => "remove one of the conflicting routes or listeners",
        _ => "correct the entry",
    };
    Finding::new(
        Verdict::Warning,
        "status",
        text,
        format!("{advice}: {}", read_command(kind, name)),
    )
}
