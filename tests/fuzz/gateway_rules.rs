//! Fuzz targets for the rules of gateways: hosts, forwarded addresses, origins, rewrites, redirects
//! and client networks.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderValue, Request, header, uri::PathAndQuery};
use lictor_api::mesh::v1::{self, text_match::Comparison};
use lictor_rules::{
    gateway::{
        Client, Cors, HostMap, HostPattern, NetworkFilter, Route, RouteMatches, check_route,
    },
    normalize_request,
};

/// The lines of the input are a host pattern, a `host` header, an `x-forwarded-for` header, a path
/// prefix, its replacement and the target of a request.
pub(crate) fn check_gateway_rules(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut lines = text.split('\n');
    let [pattern, host, forwarded_for, prefix, replacement, target] =
        std::array::from_fn(|_| lines.next().unwrap_or_default());
    check_origin(pattern, host);
    for matches_whole_segments in [false, true] {
        let comparison = Some(Comparison::Prefix(prefix.to_owned()));
        let path = Some(v1::TextMatch { comparison, ignore_case: false });
        let r#match = Some(v1::HttpMatch { path, ..Default::default() });
        let route = v1::GatewayRoute { r#match, matches_whole_segments, ..Default::default() };
        check_path_change(route, replacement, target);
    }
    if accepts_request(host, forwarded_for) {
        check_host(pattern, host);
    }
}

/// The forwarded list has only addresses. It starts with the client and ends with the peer.
fn accepts_request(host: &str, forwarded_for: &str) -> bool {
    let request = Request::builder().header("host", host).header("x-forwarded-for", forwarded_for);
    let Ok(mut request) = request.body(()) else { return false };
    let peer = Client { address: SocketAddr::from(([10, 0, 0, 7], 5000)), is_https: false };
    let resolved = peer.resolve(request.headers_mut(), 2, &HeaderValue::from_static("10.0.0.7"));
    let Ok(client) = resolved else { return false };
    let list = request.headers()["x-forwarded-for"].to_str().expect("the list is ASCII");
    let addresses: Vec<IpAddr> =
        list.split(", ").map(|item| item.parse().expect("each item is an address")).collect();
    assert!(addresses.len() <= 3);
    assert_eq!(addresses.first(), Some(&client.address.ip()));
    assert_eq!(addresses.last(), Some(&peer.address.ip()));
    true
}

/// A map finds a pattern exactly if it matches the name that a backend would read.
fn check_host(pattern: &str, host: &str) {
    // A map treats an overlong host as unknown.
    if pattern.contains(':') || host.starts_with('[') || host.len() > 253 {
        return;
    }
    let Ok(pattern) = HostPattern::parse(pattern) else { return };
    let name = host.split(':').next().unwrap_or_default();
    let is_match = pattern.matches(&name.trim_end_matches('.').to_ascii_lowercase());
    let mut map = HostMap::default();
    map.insert(pattern, ());
    assert_eq!(map.find(host).is_some(), is_match);
}

/// An allowed origin ends with the listed host and has no path or user name.
fn check_origin(pattern: &str, host: &str) {
    let policy =
        v1::Cors { allow_origins: vec![format!("https://{pattern}")], ..Default::default() };
    let Ok(cors) = Cors::compile(&policy) else { return };
    let Ok(origin) = HeaderValue::try_from(format!("https://{host}")) else { return };
    let mut response = HeaderMap::new();
    cors.apply(Some(&origin), &mut response);
    if let Some(allowed) = response.get(header::ACCESS_CONTROL_ALLOW_ORIGIN) {
        let listed = pattern.strip_suffix(":443").unwrap_or(pattern).to_ascii_lowercase();
        let is_listed = listed.strip_prefix('*').map_or(host == listed, |it| host.ends_with(it));
        assert!(*allowed == origin && is_listed && !host.contains(['/', '@', '?', '#', '\\']));
    }
}

/// A changed path stays below its replacement and keeps the query. A redirect keeps the host.
fn check_path_change(mut route: v1::GatewayRoute, replacement: &str, target: &str) {
    let change = v1::PathChange { replacement: replacement.to_owned(), replaces_whole_path: false };
    route.splits = vec![v1::GatewaySplit { path: Some(change.clone()), ..Default::default() }];
    route.redirect = Some(v1::Redirect { path: Some(change), ..Default::default() });
    let Ok(target) = PathAndQuery::try_from(target) else { return };
    let Ok(request) = Request::get(target).header("host", "a.test").body(()) else { return };
    let (mut request, ()) = request.into_parts();
    let settings = v1::RequestNormalization::default();
    if check_route(&route).is_err() || normalize_request(&mut request, &settings).is_err() {
        return;
    }
    let matches = RouteMatches::compile([&route]).expect("the route is valid");
    if matches.first_match(&request).is_none() {
        return;
    }
    let route = Route::compile(&route).expect("the route is valid");
    let change = route.splits[0].path.as_ref().expect("the split has a path");
    let Ok(changed) = change.apply(&request.uri) else { return };
    assert!(changed.path().starts_with(replacement.trim_end_matches('/')));
    assert!(changed.path().split(['/', '\\']).all(|segment| segment != "." && segment != ".."));
    assert_eq!(changed.query(), request.uri.query());
    let redirect = route.redirect.as_ref().expect("the route has a redirect");
    if let Ok(location) = redirect.location(&request, true) {
        assert!(location.as_bytes().starts_with(b"https://a.test/"));
    }
}

/// The first line is an address. The others are allowed networks, or denied ones after a `!`.
pub(crate) fn check_client_networks(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut lines = text.split('\n');
    let address = lines.next().and_then(|line| line.parse::<IpAddr>().ok());
    let (denied, allowed): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with('!'));
    let policy = v1::AccessPolicy {
        allowed_networks: allowed.into_iter().map(str::to_owned).collect(),
        denied_networks: denied.into_iter().map(|line| line[1..].to_owned()).collect(),
        ..Default::default()
    };
    let (Ok(filter), Some(address)) = (NetworkFilter::compile(&policy), address) else { return };
    let is_in = |list: &[String]| list.iter().any(|network| contains(network, address));
    let is_allowed = policy.allowed_networks.is_empty() || is_in(&policy.allowed_networks);
    assert_eq!(filter.admits(address), is_allowed && !is_in(&policy.denied_networks));
}

/// Compares the leading bits of two addresses of the same family.
fn contains(network: &str, address: IpAddr) -> bool {
    let (start, length) = network.split_once('/').unwrap_or((network, ""));
    let start: IpAddr = start.parse().expect("an accepted network starts with an address");
    let host_bits =
        length.parse().map_or(0, |it: u32| if start.is_ipv4() { 32 - it } else { 128 - it });
    let leading_bits = |address: IpAddr| match address.to_canonical() {
        IpAddr::V4(it) => (4, u128::from(it.to_bits()).checked_shr(host_bits)),
        IpAddr::V6(it) => (6, it.to_bits().checked_shr(host_bits)),
    };
    leading_bits(start) == leading_bits(address)
}
