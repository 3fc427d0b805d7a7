use http::{HeaderMap, HeaderValue};

use super::*;
use crate::InvalidRule;

const PEER: &str = "10.0.0.7:5000";

fn resolve(hops: usize, request: &str) -> Result<(Client, HeaderMap), InvalidRule> {
    let (peer, mut sent) =
        (Client { address: PEER.parse().unwrap(), is_https: false }, headers(request));
    let client = peer.resolve(&mut sent, hops, &HeaderValue::from_static("10.0.0.7"))?;
    Ok((client, sent))
}

fn trust(trusted_hops: u32, networks: &[&str]) -> Result<ForwardingTrust, InvalidRule> {
    let trusted_proxies = strings(networks);
    let listener = v1::GatewayListener { trusted_hops, trusted_proxies, ..Default::default() };
    ForwardingTrust::compile(&listener)
}

#[test]
fn client_is_counted_from_the_end_of_the_list() {
    for (hops, sent, address, forwarded) in [
        (0, "192.0.2.1", PEER, "10.0.0.7"),
        (1, "192.0.2.1, 192.0.2.2", "192.0.2.2:0", "192.0.2.2, 10.0.0.7"),
        (2, "forged,192.0.2.1 , 192.0.2.2", "192.0.2.1:0", "192.0.2.1, 192.0.2.2, 10.0.0.7"),
        (2, "::1 | x-forwarded-for: 192.0.2.2", "[::1]:0", "::1, 192.0.2.2, 10.0.0.7"),
        (2, "192.0.2.2", "192.0.2.2:0", "192.0.2.2, 10.0.0.7"),
        (1, "[2001:db8::1]:4000", "[2001:db8::1]:0", "2001:db8::1, 10.0.0.7"),
        (2, "192.0.2.1, unknown", PEER, "10.0.0.7"),
    ] {
        let (client, request) =
            resolve(hops, &format!("host: a | x-forwarded-for: {sent}")).unwrap();
        assert_eq!(client.address.to_string(), address, "{sent}");
        let expected = format!("host: a | x-forwarded-for: {forwarded} | x-forwarded-proto: http");
        assert_eq!(request, headers(&expected));
    }
}

#[test]
fn scheme_comes_only_from_a_trusted_hop() {
    for (hops, sent, expected) in [
        (0, "https", "http"),
        (1, "HTTPS", "https"),
        (1, "wss", "https"),
        (1, "https, http", "http"),
        (2, "https, http", "https"),
        (2, "https", "https"),
        (1, "gopher", "http"),
    ] {
        let (client, request) =
            resolve(hops, &format!("host: a | x-forwarded-proto: {sent}")).unwrap();
        assert_eq!(client.is_https, expected == "https", "{hops} {sent}");
        assert_eq!(request["x-forwarded-proto"], expected);
    }
}

#[test]
fn scheme_of_the_connection_is_the_default() {
    let peer = Client { address: PEER.parse().unwrap(), is_https: true };
    let mut request = headers("host: a");
    assert_eq!(peer.resolve(&mut request, 1, &HeaderValue::from_static("10.0.0.7")), Ok(peer));
    assert_eq!(request["x-forwarded-proto"], "https");
}

#[test]
fn reserved_headers_pass_only_from_a_trusted_proxy_or_never() {
    let passes = |hops, name: &str| {
        let (_, request) = resolve(hops, &format!("host: a | {name}: 1 | {name}: 2")).unwrap();
        request.contains_key(name)
    };
    for (names, expected) in [
        ("authorization x-request-id x_custom x-forwarded", [true, true]),
        ("forwarded x-real-ip true-client-ip x-forwarded-host x-forwarded-port", [false, true]),
        ("x-envoy-retry-on x-lictor-reason x_forwarded_for x_real-ip", [false, false]),
        ("x-forwarded-client-cert x-original-url x-rewrite-url", [false, false]),
    ] {
        for name in names.split(' ') {
            assert_eq!([passes(0, name), passes(1, name)], expected, "{name}");
        }
    }
}

#[test]
fn request_needs_a_valid_host() {
    assert!(resolve(0, "accept: */*").is_err());
    assert!(resolve(0, "host: a.test/b").is_err());
}

#[test]
fn only_listed_networks_are_trusted() {
    let listed = trust(2, &["10.0.0.0/8", "::ffff:192.0.2.1", "[2001:db8::]/32"]).unwrap();
    for (address, hops) in [
        ("10.255.0.1", 2),
        ("::ffff:10.0.0.1", 2),
        ("192.0.2.1", 2),
        ("2001:db8::1", 2),
        ("11.0.0.1", 0),
        ("192.0.2.2", 0),
    ] {
        let address = address.parse().unwrap();
        assert_eq!((listed.trusts(address), listed.hops_for(address)), (hops > 0, hops));
        assert_eq!(trust(1, &[]).unwrap().hops_for(address), 1);
        assert_eq!(ForwardingTrust::default().hops_for(address), 0);
    }
}

#[test]
fn rejects_invalid_trust() {
    for (compiled, problem) in [
        (trust(17, &[]), "TrustedHops is 17"),
        (trust(1, &["10.0.0.0/33"]), "\"10.0.0.0/33\""),
        (trust(1, &["::1"; 1001]), "at most 1000"),
    ] {
        assert!(compiled.unwrap_err().0.contains(problem), "{problem}");
    }
}
