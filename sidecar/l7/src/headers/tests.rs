use bytes::Bytes;
use http_body_util::Full;

use super::*;

fn head(version: Version, line: &str, headers: &[(&str, &str)]) -> Parts {
    let (method, uri) = line.split_once(' ').unwrap();
    let request = Request::builder().version(version).method(method).uri(uri);
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(()).unwrap().into_parts().0
}

/// Returns the sorted headers of the prepared request, or the class of its rejection.
fn prepared(mut head: Parts) -> Result<Vec<String>, Class> {
    prepare_request(&mut head, "web", false).map_err(|outcome| outcome.class)?;
    add_default_scheme(&mut head.headers);
    head.headers.remove(FORWARDED_PROTO).expect("the protocol is added");
    let line =
        |(name, value): (&HeaderName, &HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
    let mut lines: Vec<_> = head.headers.iter().map(line).collect();
    lines.sort();
    Ok(lines)
}

#[test]
fn removes_hop_by_hop_and_reserved_headers() {
    let headers = [
        ("host", "a"),
        ("connection", "X-Secret, host, content-length"),
        ("content-length", "3"),
        ("x-secret", "1"),
        ("keep-alive", "5"),
        ("te", "gzip, Trailers"),
        ("expect", "100-continue"),
        ("x-forwarded-client-cert", "URI=boss"),
        ("x_forwarded-client_cert", "URI=boss"),
    ];
    let kept = prepared(head(Version::HTTP_11, "PUT /", &headers)).unwrap();
    assert_eq!(kept, ["content-length: 3", "host: a", "te: trailers"]);
}

#[test]
fn rejects_ambiguous_requests() {
    let host = ("host", "a");
    for (line, headers) in [
        ("GET /", &[][..]),
        ("GET /", &[host, host]),
        ("GET /", &[("host", "user@a")]),
        ("GET *", &[host]),
        ("GET a:80", &[host]),
        ("PUT /", &[host, ("transfer-encoding", "gzip, chunked")]),
        ("PUT /", &[host, ("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")]),
    ] {
        let result = prepared(head(Version::HTTP_11, line, headers));
        assert_eq!(result, Err(Class::BadRequest), "{line} {headers:?}");
    }
}

#[test]
fn only_websocket_upgrades_pass() {
    let upgrade = |protocol| {
        let headers = [("host", "a"), ("connection", "keep-alive, Upgrade"), ("upgrade", protocol)];
        prepared(head(Version::HTTP_11, "GET /", &headers))
    };
    assert_eq!(
        upgrade("WebSocket").unwrap(),
        ["connection: upgrade", "host: a", "upgrade: websocket"]
    );
    for offer in ["h2c", "TLS/1.2", "spdy/3"] {
        assert_eq!(upgrade(offer).unwrap(), ["host: a"]);
    }
}

#[test]
fn every_version_gets_a_host_header() {
    assert_eq!(prepared(head(Version::HTTP_10, "GET /", &[])).unwrap(), ["host: web"]);
    let headers = [("host", "other"), ("cookie", "a=1"), ("cookie", "b=2")];
    let converted = prepared(head(Version::HTTP_2, "GET http://shop:80/x", &headers)).unwrap();
    assert_eq!(converted, ["cookie: a=1; b=2", "host: shop:80"]);
}

#[test]
fn builds_requests_for_both_versions() {
    let head = head(Version::HTTP_10, "GET /a?b", &[("host", "shop:80")]);
    let body = || Full::new(Bytes::from_static(b"x"));
    let http1 = build_request(&head, false, body()).unwrap();
    assert_eq!((http1.version(), http1.uri().to_string()), (Version::HTTP_11, "/a?b".into()));
    assert_eq!(http1.headers()["transfer-encoding"], "chunked");
    let http2 = build_request(&head, true, body()).unwrap();
    assert_eq!(http2.uri(), "http://shop:80/a?b");
    assert!(http2.headers().is_empty());
}

#[test]
fn empty_post_gets_a_length() {
    let length = |line| {
        let request =
            build_request(&head(Version::HTTP_2, line, &[]), false, Full::<Bytes>::default());
        request.unwrap().headers().get(header::CONTENT_LENGTH).cloned()
    };
    assert_eq!((length("POST /"), length("GET /")), (Some(0.into()), None));
}

#[test]
fn trailers_cannot_change_the_framing() {
    let fields = [("content-length", "9"), ("transfer-encoding", "gzip"), ("x-sum", "1")];
    let trailers = head(Version::HTTP_11, "GET /", &fields).headers;
    assert_eq!(encode_last_chunk(&trailers), b"0\r\nx-sum: 1\r\n\r\n");
}
