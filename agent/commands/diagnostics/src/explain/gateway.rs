//! The steps of `lictor explain` for a source that is a gateway: its instances, listeners and
//! routes.

use lictor_api::types::{
    catalog::ServiceKind,
    config_entry::HTTP_ROUTE,
    explain::BAD_REQUEST_REASON,
    gateway::{
        GatewayExplanation, GatewayRoute, GatewaySplit, INVALID_ROUTE_REASON, NO_ROUTE_REASON,
        UnusableAuthorizer,
    },
};

use super::{
    catalog::{describe_instances, unhealthy_cause},
    facts::ExplainFacts,
};
use crate::diagnosis::{
    FetchError, Finding, Verdict,
    gateway::{
        GATEWAY, describe_command, entry_kind, gateway_label, missing_pods_advice, read_command,
        start_command, status_finding, tls_to_http_finding,
    },
    shell_quote,
};

/// The subject of findings about the routes from a listener to the destination.
pub(super) const LISTENER: &str = "listener";

const MAX_LISTED_HOSTS: usize = 3;

pub(super) fn gateway_findings(facts: &ExplainFacts, kind: ServiceKind) -> Vec<Finding> {
    let mut findings = vec![instance_finding(facts, kind)];
    match facts.gateway() {
        Some(gateway) => {
            findings.extend(listener_findings(facts, gateway));
            findings.extend(gateway.problems.iter().map(status_finding));
        }
        // The route step reports a failed request.
        None if facts.routing.is_err() => {}
        None => {
            let (text, mend) = ("the servers cannot explain gateways", "upgrade the servers");
            findings.push(Finding::new(Verdict::Unknown, LISTENER, text, mend));
        }
    }
    findings
}

/// Returns whether the given request ends at the gateway or at another backend.
pub(super) fn misses_destination(facts: &ExplainFacts) -> bool {
    facts.gateway().is_some_and(|gateway| {
        let forwards = gateway.routes.iter().any(|it| it.forwards_to(&facts.destination.name));
        let reaches = forwards && gateway.rejection.is_empty();
        facts.has_request && !gateway.are_routes_hidden && !reaches
    })
}

fn instance_finding(facts: &ExplainFacts, kind: ServiceKind) -> Finding {
    let object = facts.kubernetes_gateway();
    let (name, label) = (&facts.source.name, gateway_label(kind, object.is_some()));
    let mut rows = match &facts.source.instances {
        Err(missing) => return Finding::unknown(GATEWAY, missing),
        Ok(rows) => rows.clone(),
    };
    rows.retain(|row| row.service.kind == kind);
    let start = match &object {
        Some(object) => missing_pods_advice(object),
        None => format!("start it: {}", start_command(kind, name)),
    };
    if rows.is_empty() {
        let text = format!("no instance of the {label} {name} is registered");
        return Finding::new(Verdict::Broken, GATEWAY, text, start);
    }
    let causes = Vec::from_iter(rows.iter().filter_map(|row| unhealthy_cause(&facts.source, row)));
    let Some((why, mend)) = causes.first() else {
        return Finding::ok(GATEWAY, format!("the {label} {}", describe_instances(name, &rows)));
    };
    let healthy = rows.len() - causes.len();
    let is_running = healthy > 0 || rows.iter().any(|row| facts.is_reporting(row));
    let text = format!("{healthy} of {} instances of {name} are healthy: {why}", rows.len());
    if is_running {
        return Finding::new(Verdict::Warning, GATEWAY, text, mend.as_str());
    }
    Finding::new(Verdict::Broken, GATEWAY, text, start)
}

fn listener_findings(facts: &ExplainFacts, gateway: &GatewayExplanation) -> Vec<Finding> {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let broken =
        |text: String, mend: String| vec![Finding::new(Verdict::Broken, LISTENER, text, mend)];
    if !gateway.has_entry && gateway.kubernetes_gateway.is_none() {
        let kind = entry_kind(gateway.kind);
        let text = format!("{source} has no listeners, because no {kind} entry has its name");
        return broken(text, expose_advice(facts, gateway));
    }
    if gateway.are_routes_hidden {
        return vec![Finding::unknown(LISTENER, &FetchError::Permission("'mesh:read'".to_owned()))];
    }
    if !gateway.rejection.is_empty() {
        let text = format!(
            "{source} does not forward the request: {} (x-lictor-reason: {BAD_REQUEST_REASON})",
            gateway.rejection
        );
        let mend = "change the request, or RequestNormalization in the mesh config entry";
        return broken(text, mend.to_owned());
    }
    if gateway.routes.is_empty() {
        // The operator omits the routes, listeners and backends that have a problem.
        let state = if gateway.kubernetes_gateway.is_some() { "working " } else { "" };
        let text = format!("no listener of {source} has a {state}route to {destination}");
        return broken(text, expose_advice(facts, gateway));
    }
    let mut findings = Vec::new();
    for route in &gateway.routes {
        findings.push(route_finding(facts, gateway, route));
        for providers in route.jwt_providers.iter().filter(|_| route.forwards_to(destination)) {
            let text = format!(
                "on port {}, a request without a valid JWT from {} gets 403 (x-lictor-reason: \
                 jwt_refused)",
                route.listener.port,
                providers.join(" or ")
            );
            findings.push(Finding::ok("jwt", text));
        }
        if route.listener.requires_client_certificate {
            let text = format!(
                "on port {}, a client needs a certificate from the Gateway's CAs",
                route.listener.port
            );
            findings.push(Finding::ok("access", text));
        }
        for rule in &route.access_rules {
            findings
                .push(Finding::ok("access", format!("on port {}, {rule}", route.listener.port)));
        }
    }
    findings.extend(gateway.unusable_authorizers.iter().map(|it| authorizer_finding(source, it)));
    if !gateway.forwarded_path.is_empty() {
        let text = format!("{source} forwards the request as {}", gateway.forwarded_path);
        findings.push(Finding::ok("rewrite", text));
    }
    let sends_tls = |route: &GatewayRoute| {
        route.listener.passes_tls_through
            || route.splits.iter().all(|split| !split.tls_server_name.is_empty())
    };
    let verdict =
        if gateway.routes.iter().all(sends_tls) { Verdict::Broken } else { Verdict::Warning };
    let ports = gateway.tls_to_http_ports.iter();
    findings.extend(ports.map(|port| tls_to_http_finding(verdict, source, destination, *port)));
    for port in &gateway.other_ports {
        let text = format!(
            "a route leads to port {port} of {destination}, but the next steps describe only its \
             default port"
        );
        let mend = "routers, splitters and failover do not apply to that port; for L7 intentions, \
                    set its appProtocol in the Service";
        findings.push(Finding::new(Verdict::Warning, LISTENER, text, mend));
    }
    if gateway.is_truncated {
        let text = "more routes exist; -path and -header 'host: NAME' select one";
        findings.push(Finding::ok(LISTENER, text));
    }
    findings
}

fn authorizer_finding(gateway: &str, authorizer: &UnusableAuthorizer) -> Finding {
    let service = &authorizer.service;
    let (cause, mend) = if authorizer.is_denied {
        let names = [gateway, service].map(shell_quote).join(" ");
        (
            "intentions deny the calls to it",
            format!("allow them: lictor intention create -replace {names}"),
        )
    } else {
        (
            "it has no healthy instance",
            format!("start {service} with a sidecar, or correct its name"),
        )
    };
    let text =
        format!("requests that need the authorization service {service} get 503, because {cause}");
    Finding::new(Verdict::Broken, "access", text, mend)
}

fn expose_advice(facts: &ExplainFacts, gateway: &GatewayExplanation) -> String {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    if let Some(object) = &gateway.kubernetes_gateway {
        return format!(
            "if a route has its Service in backendRefs, check the route's status and {}; \
             otherwise attach one, such as an HTTPRoute; this command names a Service \
             with mesh pods by their service, and any other Service as NAME.NAMESPACE.svc",
            describe_command("gateway", object)
        );
    }
    if gateway.kind == ServiceKind::IngressGateway {
        return format!(
            "to expose it: lictor connect expose -ingress-gateway {} -service {} -port PORT \
             -protocol PROTOCOL",
            shell_quote(source),
            shell_quote(destination)
        );
    }
    let entry = if gateway.has_entry { "" } else { "an api-gateway entry with a listener, and " };
    format!(
        "to expose it, write {entry}an http-route or tcp-route with {source} in Parents and \
         {destination} in Services"
    )
}

fn route_finding(
    facts: &ExplainFacts,
    gateway: &GatewayExplanation,
    route: &GatewayRoute,
) -> Finding {
    let destination = &facts.destination.name;
    let (place, selection) = (describe_place(route), describe_selection(route, facts.has_request));
    let [splits, mirrors] = [&route.splits, &route.mirrors].map(|list| {
        Vec::from_iter(list.iter().map(|it| describe_split(it, route.listener.is_http))).join(", ")
    });
    if route.forwards_to(destination) {
        let copies = if mirrors.is_empty() { mirrors } else { format!("; copies go to {mirrors}") };
        return Finding::ok(LISTENER, format!("{place}: {selection} to {splits}{copies}"));
    }
    let read = read_route_command(facts, gateway, route);
    let see_routes = format!(
        "change the request, or add a route for it; lictor explain {} {} lists the routes",
        shell_quote(&facts.source.name),
        shell_quote(destination)
    );
    let (text, mend) = match route.refusal.as_str() {
        NO_ROUTE_REASON if gateway.kubernetes_gateway.is_some() && route.hosts.is_empty() => (
            "no HTTP listener has the host, so the request gets 404 or 421, or goes to a TLS \
             listener"
                .to_owned(),
            format!("if a route has this host, check its status; otherwise {see_routes}"),
        ),
        NO_ROUTE_REASON => {
            let missing = if route.hosts.is_empty() { "host" } else { "route" };
            let text = format!(
                "no {missing} matches the request, so it gets 404 (x-lictor-reason: no_route)"
            );
            let status = "if a route should match, check its status; otherwise ";
            let status = if gateway.kubernetes_gateway.is_some() { status } else { "" };
            (text, format!("{status}{see_routes}"))
        }
        _ if route.redirect_status > 0 => (
            format!("requests get a redirect with status {}", route.redirect_status),
            format!("follow the redirect, or remove it: {read}"),
        ),
        INVALID_ROUTE_REASON if !route.listener.is_http => (
            "the route or its access policy is not usable, so connections are reset".to_owned(),
            format!("correct the route: {read}"),
        ),
        INVALID_ROUTE_REASON if route.splits.iter().any(|split| split.percent > 0.0) => (
            "an access rule is not valid, so requests get 500 (x-lictor-reason: invalid_route)"
                .to_owned(),
            match gateway.kubernetes_gateway {
                Some(_) => format!("see kubectl get gatewayaccesspolicies -A, and {read}"),
                None => format!("correct the rule in the gateway's entry or in the route: {read}"),
            },
        ),
        INVALID_ROUTE_REASON => (
            "the route has no usable backend, so requests get 500 (x-lictor-reason: invalid_route)"
                .to_owned(),
            format!("correct the route: {read}"),
        ),
        "" if route.splits.iter().any(|split| facts.is_destination(&split.service))
            || route.splits.iter().all(|split| split.error_status != 0) =>
        {
            (format!("{selection} to {splits}"), format!("correct the route: {read}"))
        }
        "" => {
            let is_meant = |name: &&str| {
                name.strip_prefix(destination.as_str()).is_some_and(|it| it.starts_with('.'))
            };
            let meant = route.splits.iter().map(|split| split.service.as_str()).find(is_meant);
            let mend =
                meant.map_or(see_routes, |name| format!("if you mean {name}, use that name"));
            (format!("{selection} to {splits}, not to {destination}"), mend)
        }
        reason => (
            format!("a required JWT provider does not exist (x-lictor-reason: {reason})"),
            format!("write the jwt-provider entry, or correct its name: {read}"),
        ),
    };
    Finding::new(Verdict::Broken, LISTENER, format!("{place}: {text}"), mend)
}

/// Returns the command that shows the definition of `route`.
fn read_route_command(
    facts: &ExplainFacts,
    gateway: &GatewayExplanation,
    route: &GatewayRoute,
) -> String {
    match (&route.kubernetes_route, &gateway.kubernetes_gateway, route.name.rsplit_once('/')) {
        (Some(key), _, _) => describe_command(key.kind.as_str(), &key.name),
        (None, Some(object), _) => describe_command("gateway", object),
        (None, None, Some((name, _))) => read_command(HTTP_ROUTE, name),
        (None, None, None) => read_command(entry_kind(gateway.kind), &facts.source.name),
    }
}

/// Returns a phrase such as `port 443 (HTTPS), host shop.example.com, route shop/1`.
fn describe_place(route: &GatewayRoute) -> String {
    let protocol = match (route.listener.is_http, route.listener.has_tls) {
        (true, true) => "HTTPS",
        (true, false) => "HTTP",
        (false, true) if route.listener.passes_tls_through => "TLS passthrough",
        (false, true) => "TLS",
        (false, false) => "TCP",
    };
    let mut place = format!("port {} ({protocol})", route.listener.port);
    if !route.hosts.is_empty() {
        let (listed, more) = route.hosts.split_at(route.hosts.len().min(MAX_LISTED_HOSTS));
        let more = if more.is_empty() { String::new() } else { format!(" or {} more", more.len()) };
        place = format!("{place}, host {}{more}", listed.join(" or "));
    }
    if !route.name.is_empty() {
        place = format!("{place}, route {}", route.name);
    }
    place
}

fn describe_selection(route: &GatewayRoute, has_request: bool) -> String {
    match route.conditions.as_str() {
        _ if !route.listener.is_http => "connections go".to_owned(),
        "" if has_request => "the request goes".to_owned(),
        "" => "requests go".to_owned(),
        conditions if has_request => format!("the {conditions}, so the request goes"),
        conditions => format!("requests whose {conditions} go"),
    }
}

fn describe_split(split: &GatewaySplit, is_http: bool) -> String {
    let GatewaySplit { service, percent, error_status, tls_server_name, .. } = split;
    let service = match (service.as_str(), tls_server_name.as_str()) {
        ("", _) => "an invalid backend".to_owned(),
        (service, "") => service.to_owned(),
        (service, name) => format!("{service} over TLS as {name}"),
    };
    match error_status {
        0 if *percent >= 100.0 => service,
        0 => format!("{service} ({percent} %)"),
        status if is_http => format!("{service} ({percent} %, which get status {status})"),
        _ => format!("{service} ({percent} %, which are reset)"),
    }
}
