//! Validation of routers, splitters and resolvers.

use std::collections::BTreeSet;

use super::{Checked, count_non_empty, reject_if, requests::check_route_match};
use crate::types::config_entry::{
    HashPolicy, LoadBalancer, ResolverFailover, ResolverRedirect, ServiceResolver, ServiceRoute,
    ServiceRouter, ServiceSplitter, kinds::valid_values,
};

/// Maximum length of a subset name, which must fit in a DNS label.
const MAX_SUBSET_BYTES: usize = 63;
const SUBSET_ADVICE: &str = "add it to Subsets in this entry";
const HASH_FIELDS: [&str; 3] = ["header", "cookie", "query_parameter"];
const RETRY_CONDITIONS: [&str; 12] = [
    "5xx",
    "gateway-error",
    "reset",
    "connect-failure",
    "envoy-ratelimited",
    "retriable-4xx",
    "refused-stream",
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

pub(super) fn check_router(router: &ServiceRouter) -> Checked {
    for (index, route) in router.routes.iter().enumerate() {
        check_route(route).map_err(|problem| format!("Route[{index}] {problem}"))?;
    }
    Ok(())
}

fn check_route(route: &ServiceRoute) -> Checked {
    let http = route.matcher.as_ref().and_then(|matcher| matcher.http.as_ref());
    http.map_or(Ok(()), check_route_match)?;
    let Some(destination) = &route.destination else { return Ok(()) };
    let has_path =
        http.is_some_and(|http| count_non_empty(&[&http.path_exact, &http.path_prefix]) > 0);
    reject_if(
        !destination.prefix_rewrite.is_empty() && !has_path,
        "cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix",
    )?;
    let mut conditions = destination.retry_on.iter();
    match conditions.find(|condition| !RETRY_CONDITIONS.contains(&condition.as_str())) {
        Some(condition) => Err(format!(
            "contains an invalid retry condition: {condition:?}; {}",
            valid_values(&RETRY_CONDITIONS)
        )),
        None => Ok(()),
    }
}

pub(super) fn check_splitter(splitter: &ServiceSplitter) -> Checked {
    reject_if(splitter.splits.is_empty(), "no splits configured")?;
    let (mut seen, mut sum) = (BTreeSet::new(), 0.0_f64);
    for split in &splitter.splits {
        sum += split.weight.unwrap_or(0.0);
        let service = if split.service.is_empty() { &splitter.name } else { &split.service };
        let subset = &split.service_subset;
        let headers =
            serde_json::json!([split.request_headers, split.response_headers]).to_string();
        if !seen.insert((service, subset, headers)) {
            return Err(format!(
                "split destination occurs more than once: service={service:?}, subset={subset:?}, \
                 namespace=\"\", partition=\"\""
            ));
        }
    }
    let hundredths = (sum * 100.0).round();
    reject_if(
        hundredths != 10_000.0,
        &format!("the sum of all split weights must be 100, not {:.6}", hundredths / 100.0),
    )
}

pub(super) fn check_resolver(resolver: &ServiceResolver) -> Checked {
    resolver.subsets.keys().try_for_each(|name| check_subset_name(name))?;
    let default = &resolver.default_subset;
    if !default.is_empty() && !resolver.subsets.contains_key(default) {
        return Err(format!("DefaultSubset {default:?} is not a valid subset; {SUBSET_ADVICE}"));
    }
    if let Some(redirect) = &resolver.redirect {
        check_redirect(resolver, redirect)?;
    }
    for (subset, failover) in &resolver.failover {
        check_failover(resolver, subset, failover)
            .map_err(|problem| format!("Bad Failover[{subset:?}]{problem}"))?;
    }
    resolver.load_balancer.as_ref().map_or(Ok(()), check_load_balancer)
}

fn check_subset_name(name: &str) -> Checked {
    reject_if(name.is_empty(), "Subset defined with empty name")?;
    if name.len() > MAX_SUBSET_BYTES {
        return Err(format!(
            "Subset {name:?} is invalid: must be non-empty and {MAX_SUBSET_BYTES} characters or \
             fewer"
        ));
    }
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if name.starts_with('-') || name.ends_with('-') || !name.bytes().all(is_allowed) {
        return Err(format!(
            "Subset {name:?} is invalid: must be {MAX_SUBSET_BYTES} characters or fewer, begin or \
             end with lower case alphanumeric characters, and contain lower case alphanumeric \
             characters or '-' in between"
        ));
    }
    Ok(())
}

fn check_redirect(resolver: &ServiceResolver, redirect: &ResolverRedirect) -> Checked {
    let ResolverRedirect { service, service_subset, datacenter, peer, .. } = redirect;
    reject_if(!resolver.failover.is_empty(), "Redirect and Failover cannot both be set")?;
    reject_if(*redirect == ResolverRedirect::default(), "Redirect is empty")?;
    for (field, value) in [("ServiceSubset", service_subset), ("Peer", peer)] {
        if !value.is_empty() && service.is_empty() {
            return Err(format!("Redirect.{field} defined without Redirect.Service"));
        }
    }
    check_peer(peer, service_subset, datacenter, "Redirect.")?;
    check_own_subset(resolver, service, service_subset)
        .map_err(|problem| format!("Redirect.{problem}"))
}

fn check_failover(
    resolver: &ServiceResolver,
    subset: &str,
    failover: &ResolverFailover,
) -> Checked {
    let is_known = subset == "*" || resolver.subsets.contains_key(subset);
    reject_if(!is_known, &format!(": not a valid subset subset; {SUBSET_ADVICE}, or use \"*\""))?;
    reject_if(
        *failover == ResolverFailover::default(),
        ": one of Service, ServiceSubset, Namespace, Targets, or Datacenters is required",
    )?;
    for (field, is_empty) in [
        ("Datacenters", failover.datacenters.is_empty()),
        ("ServiceSubset", failover.service_subset.is_empty()),
        ("Service", failover.service.is_empty()),
    ] {
        if !failover.targets.is_empty() && !is_empty {
            return Err(format!(": Targets cannot be set with {field}"));
        }
    }
    check_own_subset(resolver, &failover.service, &failover.service_subset)
        .map_err(|problem| format!(": {problem}"))?;
    for (index, target) in failover.targets.iter().enumerate() {
        check_peer(&target.peer, &target.service_subset, &target.datacenter, "")
            .and_then(|()| check_own_subset(resolver, &target.service, &target.service_subset))
            .map_err(|problem| format!(".Targets[{index}]: {problem}"))?;
    }
    let has_empty = failover.datacenters.iter().any(String::is_empty);
    reject_if(has_empty, ".Datacenters: found empty datacenter")
}

/// Rejects a destination that sets `Peer` together with a subset or a datacenter, because the peer
/// cluster selects those itself. The error message puts `prefix` before each field name.
fn check_peer(peer: &str, subset: &str, datacenter: &str, prefix: &str) -> Checked {
    for (field, value) in [("ServiceSubset", subset), ("Datacenter", datacenter)] {
        if !peer.is_empty() && !value.is_empty() {
            return Err(format!("{prefix}Peer cannot be set with {prefix}{field}"));
        }
    }
    Ok(())
}

/// If `service` is the resolver's own service, checks that the resolver defines `subset`.
fn check_own_subset(resolver: &ServiceResolver, service: &str, subset: &str) -> Checked {
    let name = &resolver.name;
    let is_own = service.is_empty() || service == name;
    if is_own && !subset.is_empty() && !resolver.subsets.contains_key(subset) {
        return Err(format!(
            "ServiceSubset {subset:?} is not a valid subset of {name:?}; {SUBSET_ADVICE}"
        ));
    }
    Ok(())
}

fn check_load_balancer(balancer: &LoadBalancer) -> Checked {
    let policy = &balancer.policy;
    for (field, is_set, required_policy) in [
        ("RingHashConfig", balancer.ring_hash_config.is_some(), "ring_hash"),
        ("LeastRequestConfig", balancer.least_request_config.is_some(), "least_request"),
    ] {
        if is_set && policy != required_policy {
            return Err(format!(
                "Bad LoadBalancer configuration. {field} specified for incompatible load balancing \
                 policy {policy:?}"
            ));
        }
    }
    if !balancer.hash_policies.is_empty() && !balancer.is_hash_based() {
        return Err(format!(
            "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: \
             {policy:?}"
        ));
    }
    for (index, hash) in balancer.hash_policies.iter().enumerate() {
        check_hash_policy(hash)
            .map_err(|problem| format!("Bad LoadBalancer HashPolicy[{index}]: {problem}"))?;
    }
    Ok(())
}

fn check_hash_policy(hash: &HashPolicy) -> Checked {
    let field = hash.field.as_str();
    let (has_field, has_value) = (!field.is_empty(), !hash.field_value.is_empty());
    if has_field && !HASH_FIELDS.contains(&field) {
        return Err(format!("{field:?} is not a supported field; {}", valid_values(&HASH_FIELDS)));
    }
    if hash.source_ip {
        reject_if(
            has_field,
            &format!("A single hash policy cannot hash both a source address and a {field:?}"),
        )?;
        reject_if(has_value, "A FieldValue cannot be specified when hashing SourceIP")?;
    }
    if has_field && !has_value {
        return Err(format!("Field {field:?} was specified without a FieldValue"));
    }
    reject_if(has_value && !has_field, "FieldValue requires a Field to apply to")?;
    let Some(cookie) = &hash.cookie_config else { return Ok(()) };
    if field != "cookie" {
        return Err(format!("cookie_config provided for {field:?}"));
    }
    let has_ttl = !cookie.ttl.is_zero();
    reject_if(cookie.session && has_ttl, "a session cookie cannot have an associated TTL")
}
