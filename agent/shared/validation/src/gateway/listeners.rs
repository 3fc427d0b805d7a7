//! Checks the listeners of ingress gateways and API gateways.

use std::collections::BTreeSet;

use lictor_api::types::config_entry::{
    ApiGateway, ApiGatewayListener, GatewayTls, HeaderModifiers, HttpsRedirect, IngressGateway,
    IngressListener, IngressService, ListenerClients, ListenerHeaders,
};
use lictor_rules::gateway::{
    ForwardingTrust, Redirect, check_route,
    convert::{ingress_route, listener_options},
};

use super::{Checked, check_access, check_each, check_jwt, hosts::check_host, tls::TlsParameters};
use crate::{
    proxy_settings::check_header_limit,
    quote::quote,
    request_rules::{check_headers, check_range},
};

const TCP: &str = "tcp";
const MAX_HSTS_BYTES: usize = 100;
const NEEDS_HTTP: &str = "needs HTTP: set the listener's Protocol to http, or remove the field";

/// The settings that the listeners of both kinds of gateway share.
struct SharedOptions<'a> {
    clients: Option<&'a ListenerClients>,
    https_redirect: Option<&'a HttpsRedirect>,
    headers: Option<&'a ListenerHeaders>,
    is_tcp: bool,
    has_tls: bool,
}

impl SharedOptions<'_> {
    fn check(&self) -> Checked {
        let options = listener_options(self.clients, self.https_redirect, self.headers);
        ForwardingTrust::compile(&options).map_err(|error| error.to_string())?;
        if self.is_tcp && options.trusted_hops > 0 {
            return Err("Clients.TrustedHops needs HTTP: set the listener's Protocol to http, or \
                        use Clients.ProxyProtocol"
                .to_owned());
        }
        let trusts_proxies = options.proxy_protocol || options.trusted_hops > 0;
        if !trusts_proxies && !options.trusted_proxies.is_empty() {
            return Err("Clients.TrustedProxies does not restrict who may connect, and has no \
                        effect alone: set Clients.ProxyProtocol or Clients.TrustedHops, or remove \
                        it"
            .to_owned());
        }
        if self.is_tcp && (options.adds_forwarded_headers || !options.hsts.is_empty()) {
            return Err(format!("Headers {NEEDS_HTTP}"));
        }
        if !options.hsts.is_empty() {
            check_hsts(&options.hsts, self.has_tls || options.trusted_hops > 0)?;
        }
        let Some(redirect) = &options.https_redirect else { return Ok(()) };
        if self.is_tcp {
            return Err(format!("RedirectToHTTPS {NEEDS_HTTP}"));
        }
        if self.has_tls {
            return Err("RedirectToHTTPS has no effect on a listener with TLS: move it to a \
                        listener without TLS"
                .to_owned());
        }
        let compiled = Redirect::compile(redirect, None);
        compiled.map(drop).map_err(|error| format!("RedirectToHTTPS: {error}"))
    }
}

/// Browsers ignore the whole header if a directive is repeated.
fn check_hsts(value: &str, serves_https: bool) -> Checked {
    if !serves_https {
        return Err("Headers.HSTS applies only to HTTPS: move it to a listener with TLS, or set \
                    Clients.TrustedHops if a load balancer terminates TLS"
            .to_owned());
    }
    let (lower, mut names) = (value.to_ascii_lowercase(), BTreeSet::new());
    let mut directives = lower.split_terminator(';').map(|it| it.trim_matches(' '));
    let is_valid = directives.all(|directive| match directive.split_once('=') {
        Some((name @ "max-age", seconds)) => {
            !seconds.starts_with('+') && seconds.parse::<u32>().is_ok() && names.insert(name)
        }
        _ => matches!(directive, "includesubdomains" | "preload") && names.insert(directive),
    });
    if is_valid && names.contains("max-age") && value.len() <= MAX_HSTS_BYTES {
        return Ok(());
    }
    Err(format!(
        "Headers.HSTS is {}: use \"max-age=SECONDS\", optionally followed by \
         \"; includeSubDomains\" and \"; preload\"",
        quote(value)
    ))
}

pub(crate) fn check_api_gateway(gateway: &ApiGateway) -> Checked {
    check_each("Listeners", &gateway.listeners, |listener| {
        check_api_listener(listener).map_err(|problem| format!(".{problem}"))
    })
}

fn check_api_listener(listener: &ApiGatewayListener) -> Checked {
    let (is_tcp, has_tls) = (listener.protocol == TCP, !listener.tls.certificates.is_empty());
    if !listener.hostname.is_empty() {
        check_host(&listener.hostname).map_err(|problem| format!("Hostname: {problem}"))?;
    }
    check_header_limit(listener.max_request_headers_kb)?;
    let tls = TlsParameters::of_api_listener(&listener.tls);
    if tls.is_set() && !has_tls {
        return Err(
            "TLS has versions or cipher suites but no Certificates, so the listener would \
                    accept plaintext: add a certificate, or remove TLS"
                .to_owned(),
        );
    }
    tls.check()?;
    for (field, policy) in
        [("Override", &listener.override_policy), ("Default", &listener.default_policy)]
    {
        let jwt = policy.as_ref().and_then(|policy| policy.jwt.as_ref());
        if is_tcp && jwt.is_some() {
            return Err(format!("{field}.JWT {NEEDS_HTTP}"));
        }
        check_jwt(jwt).map_err(|problem| format!("{field}.{problem}"))?;
    }
    check_access(listener.access.as_ref(), is_tcp)?;
    let (clients, https_redirect) = (listener.clients.as_ref(), listener.https_redirect.as_ref());
    SharedOptions { clients, https_redirect, headers: listener.headers.as_ref(), is_tcp, has_tls }
        .check()
}

pub(crate) fn check_ingress_gateway(gateway: &IngressGateway) -> Checked {
    TlsParameters::of_ingress(&gateway.tls).check()?;
    check_each("Listeners", &gateway.listeners, |listener| {
        check_ingress_listener(listener, &gateway.tls).map_err(|problem| format!(".{problem}"))
    })
}

/// As in Consul, a listener cannot disable the TLS that its gateway enables.
pub(super) fn ingress_has_tls(listener: &IngressListener, of_gateway: &GatewayTls) -> bool {
    of_gateway.enabled || listener.tls.as_ref().is_some_and(|tls| tls.enabled)
}

fn check_ingress_listener(listener: &IngressListener, of_gateway: &GatewayTls) -> Checked {
    check_range("Port", listener.port, 1, u16::MAX.into())?;
    if let Some(tls) = &listener.tls {
        let inherited = TlsParameters::of_ingress(of_gateway);
        TlsParameters::of_ingress(tls).inherit_versions(inherited).check()?;
    }
    let (is_tcp, has_tls) = (listener.protocol == TCP, ingress_has_tls(listener, of_gateway));
    check_access(listener.access.as_ref(), is_tcp)?;
    let (clients, https_redirect) = (listener.clients.as_ref(), listener.https_redirect.as_ref());
    SharedOptions { clients, https_redirect, headers: listener.headers.as_ref(), is_tcp, has_tls }
        .check()?;
    let mut hosts = BTreeSet::new();
    check_each("Services", &listener.services, |service| {
        check_each(".Hosts", &service.hosts, |host| {
            check_host(host).map_err(|problem| format!(": {problem}"))?;
            if hosts.insert(host.to_ascii_lowercase()) {
                return Ok(());
            }
            Err(format!(
                ": Hosts must be unique within a specific listener, in any case: remove {}",
                quote(host)
            ))
        })?;
        check_ingress_service(service, is_tcp)
    })
}

/// The errors continue the path of the service.
fn check_ingress_service(service: &IngressService, is_tcp: bool) -> Checked {
    if service.name.trim().is_empty() {
        return Err(".Name: Service name cannot be blank".to_owned());
    }
    let (request, response) = (service.request_headers.as_ref(), service.response_headers.as_ref());
    let has_changes = |it: &HeaderModifiers| *it != HeaderModifiers::default();
    for (field, is_set) in [
        ("RequestHeaders", request.is_some_and(has_changes)),
        ("ResponseHeaders", response.is_some_and(has_changes)),
        ("CORS", service.cors.is_some()),
    ] {
        if is_tcp && is_set {
            return Err(format!(".{field} {NEEDS_HTTP}"));
        }
    }
    check_headers(request, response)?;
    check_access(service.access.as_ref(), is_tcp).map_err(|problem| format!(".{problem}"))?;
    check_route(&ingress_route(&service.name, service)).map_err(|error| format!(": {error}"))
}
