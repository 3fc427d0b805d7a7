//! Compiles the routes of API gateways as a gateway does.
//!
//! Conditions and filters are compiled one by one, so that an error can name its field.

use lictor_api::{
    mesh::v1,
    types::config_entry::{
        HttpFilters, HttpResponseFilters, HttpRoute, HttpRouteRule, HttpService, ParentReference,
        RedirectFilter, TcpRoute,
    },
};
use lictor_rules::{
    MatchList, PathForm,
    gateway::{check_route, convert::http_rule},
};

use super::{Checked, check_access, check_each, check_jwt, hosts::check_host};
use crate::request_rules::check_range;

/// Maximum number of matches, services or header filters of one rule. A gateway gets a copy of the
/// services and filters for each match.
const MAX_RULE_ITEMS: usize = 100;

pub(crate) fn check_tcp_route(route: &TcpRoute) -> Checked {
    check_parents(&route.parents)?;
    check_each("Services", &route.services, |service| check_service_name(&service.name))
}

pub(crate) fn check_http_route(route: &HttpRoute) -> Checked {
    check_parents(&route.parents)?;
    check_each("Hostnames", &route.hostnames, |host| {
        check_host(host).map_err(|problem| format!(": {problem}"))
    })?;
    check_each("Rules", &route.rules, check_rule)?;
    check_conditions(&route.rules)
}

fn check_parents(parents: &[ParentReference]) -> Checked {
    check_each("Parents", parents, |parent| {
        if parent.name.trim().is_empty() {
            return Err(".Name is blank: name an api-gateway".to_owned());
        }
        Ok(())
    })
}

fn check_service_name(name: &str) -> Checked {
    match name.trim() {
        "" => Err(".Name is blank: name a service".to_owned()),
        "*" => Err(".Name is \"*\", but a route has no wildcard: name a service".to_owned()),
        _ => Ok(()),
    }
}

fn check_count(field: &str, count: usize) -> Checked {
    if count > MAX_RULE_ITEMS {
        return Err(format!("{field} has {count} items: use at most {MAX_RULE_ITEMS}"));
    }
    Ok(())
}

fn check_conditions(rules: &[HttpRouteRule]) -> Checked {
    let (mut routes, mut paths) = (Vec::new(), Vec::new());
    for (index, rule) in rules.iter().enumerate().filter(|(_, rule)| !rule.matches.is_empty()) {
        let matches = rule.matches.clone();
        routes.extend(http_rule("", &HttpRouteRule { matches, ..HttpRouteRule::default() }));
        paths.extend((0..rule.matches.len()).map(|at| format!("Rules[{index}].Matches[{at}]")));
    }
    // The regular expressions of a list share one work budget. It also bounds the loop below, which
    // checks the exact path that a prefix of whole segments includes.
    let matches: Vec<Option<v1::HttpMatch>> = routes.iter().map(|it| it.r#match.clone()).collect();
    MatchList::check(&matches, PathForm::Normalized)
        .map_err(|(index, error)| format!("{}: {error}", paths[index]))?;
    for (route, path) in routes.iter().zip(&paths).filter(|(it, _)| it.matches_whole_segments) {
        check_route(route).map_err(|error| format!("{path}: {error}"))?;
    }
    Ok(())
}

fn check_rule(rule: &HttpRouteRule) -> Checked {
    check_count(".Matches", rule.matches.len())?;
    check_count(".Services", rule.services.len())?;
    if let Some(redirect) = &rule.filters.redirect {
        check_redirect(redirect, rule).map_err(|problem| format!(".Filters.Redirect {problem}"))?;
    }
    check_filters(&rule.filters, &rule.response_filters, !rule.services.is_empty())?;
    check_each(".Services", &rule.services, check_service)
}

fn check_redirect(redirect: &RedirectFilter, rule: &HttpRouteRule) -> Result<(), &'static str> {
    if !rule.services.is_empty() {
        return Err("answers the request itself: remove Services, or remove Redirect");
    }
    if rule.filters.url_rewrite.is_some() {
        return Err("cannot be combined with URLRewrite: use Redirect.Path and Redirect.Hostname");
    }
    let RedirectFilter { scheme, hostname, port, path, .. } = redirect;
    if scheme.is_empty() && hostname.is_empty() && *port == 0 && path.is_empty() {
        return Err("would send clients to the same URL: set Scheme, Hostname, Port or Path");
    }
    Ok(())
}

fn check_service(service: &HttpService) -> Checked {
    check_service_name(&service.name)?;
    check_range(".Weight", service.weight, 0, u32::MAX.into())?;
    let filters = &service.filters;
    for (field, is_set) in [
        ("CORS", filters.cors.is_some()),
        ("Redirect", filters.redirect.is_some()),
        ("Access", filters.access.is_some()),
    ] {
        if is_set {
            return Err(format!(
                ".Filters.{field} applies before a service is chosen: move it to the Filters of \
                 the rule"
            ));
        }
    }
    check_filters(filters, &service.response_filters, true)
}

/// COMPAT: rewrites and retries are checked only if the rule `forwards` requests. The tests of
/// Consul's Go client write an invalid rewrite in a rule without services.
fn check_filters(filters: &HttpFilters, response: &HttpResponseFilters, forwards: bool) -> Checked {
    check_jwt(filters.jwt.as_ref()).map_err(|problem| format!(".Filters.{problem}"))?;
    check_access(filters.access.as_ref(), false)
        .map_err(|problem| format!(".Filters.{problem}"))?;
    check_count(".Filters.Headers", filters.headers.len())?;
    check_count(".ResponseFilters.Headers", response.headers.len())?;
    let services = if forwards { vec![HttpService::default()] } else { Vec::new() };
    let of_request =
        HttpRouteRule { filters: filters.clone(), services, ..HttpRouteRule::default() };
    let of_response =
        HttpRouteRule { response_filters: response.clone(), ..HttpRouteRule::default() };
    for (field, rule) in [("Filters", of_request), ("ResponseFilters", of_response)] {
        let checked = http_rule("", &rule).iter().try_for_each(check_route);
        checked.map_err(|error| format!(".{field}: {error}"))?;
    }
    Ok(())
}
