use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{Method, Response};
use lictor_api::mesh::v1;
use lictor_sidecar_base::outcome::{Class, Outcome};
use prost::Message as _;
use tokio::{
    net::{TcpListener, TcpSocket},
    time::timeout,
};

use super::{
    ExternalServices, Origin,
    grpc_service::encode_frame,
    headers::PARTIAL_BODY,
    messages::{
        AttributeContext, CheckRequest, CheckResponse, DeniedHttpResponse, HeaderField,
        HeaderValueOption, OkHttpResponse, QueryParameter, Status,
    },
};
use crate::{
    BodySource, Connector, Refusal,
    testing::{
        MockServer, NO_BODY, TestAuthorizer, TestBody, allow_all, authorize, authorizer, caller,
        prefix_match, request, response,
    },
};

fn http_service(address: SocketAddr) -> v1::ExternalAuthorization {
    v1::ExternalAuthorization { address: address.to_string(), timeout_ms: 10_000, ..<_>::default() }
}

fn grpc_service(address: SocketAddr) -> v1::ExternalAuthorization {
    v1::ExternalAuthorization { grpc: true, ..http_service(address) }
}

fn authorizer_for(service: v1::ExternalAuthorization) -> TestAuthorizer {
    authorizer(allow_all(), v1::Proxy { external_authorization: vec![service], ..<_>::default() })
}

fn grpc_response(message: &CheckResponse) -> Response<Bytes> {
    response(200, &[("content-type", "application/grpc")], encode_frame(message).unwrap())
}

fn header_option(key: &str, value: &str, append: Option<bool>) -> HeaderValueOption {
    let header = Some(HeaderField { key: key.into(), value: value.into(), raw_value: Vec::new() });
    HeaderValueOption { header, append, append_action: 0 }
}

fn first_attributes(server: &MockServer) -> AttributeContext {
    let call = server.requests().remove(0);
    assert_eq!(call.uri().path(), "/envoy.service.auth.v3.Authorization/Check");
    CheckRequest::decode(&call.body()[5..]).unwrap().attributes.unwrap()
}

#[tokio::test]
async fn gateway_sends_the_listed_certificate_headers() {
    let server = MockServer::start(None).await;
    server.respond_with(response(200, &[], "ok"));
    let allowed_headers = vec![prefix_match("x-lictor-")];
    let settings = v1::ExternalAuthorization { allowed_headers, ..http_service(server.address) };
    let connector = Connector::new(<_>::default(), <_>::default());
    let services = ExternalServices::new(&[settings], None, &connector);
    let names = ["x-lictor-client-cert", "x-forwarded-client-cert", "x-lictor-peer"];
    let (mut head, ()) = http::Request::new(()).into_parts();
    head.headers.extend(
        names.map(|name| (name.parse::<http::HeaderName>().unwrap(), http::HeaderValue::from(1))),
    );
    let origin = Origin::of_client(server.address, server.address);
    services.check_request(origin, &mut head, &NO_BODY).await.unwrap();
    let received = server.requests().remove(0);
    assert_eq!(names.map(|name| received.headers().contains_key(name)), [true, false, false]);
}

#[tokio::test]
async fn http_service_receives_selected_headers_and_changes_the_request() {
    let server = MockServer::start(None).await;
    let headers = [
        ("x-user", "anna"),
        ("x-other", "1"),
        ("x-quota", "9"),
        ("x-envoy-auth-headers-to-remove", "authorization, host"),
    ];
    server.respond_with(response(200, &headers, "ok"));
    let authorizer = authorizer_for(v1::ExternalAuthorization {
        path_prefix: "/check".into(),
        added_headers: vec![v1::Header { name: "x-key".into(), value: "k".into() }],
        allowed_headers: vec![prefix_match("X-Forwarded-")],
        upstream_headers: vec![prefix_match("x-user"), prefix_match("content-")],
        client_headers_on_success: vec![prefix_match("x-quota")],
        ..http_service(server.address)
    });
    let headers = [
        ("authorization", "secret"),
        ("content-length", "7"),
        ("x-user", "forged"),
        ("x-forwarded-client-cert", "URI=forged"),
    ];
    let mut request = request("/a?b=c", &headers);
    request.method = Method::POST;
    let added = authorizer
        .authorize_request(&caller(), &mut request, &NO_BODY)
        .await
        .unwrap()
        .response_headers
        .unwrap();

    let check = server.requests().remove(0);
    assert_eq!(check.method(), Method::POST);
    assert_eq!(check.uri(), "/check/a?b=c");
    let identity = format!("By={};URI={}", caller().local_id, caller().id);
    for (name, value) in [
        ("host", "api.test"),
        ("authorization", "secret"),
        ("content-length", "0"),
        ("x-key", "k"),
        ("x-forwarded-client-cert", identity.as_str()),
    ] {
        assert_eq!(check.headers()[name], value);
    }
    assert_eq!(check.headers().len(), 5);
    for (name, value) in [("x-user", "anna"), ("content-length", "7"), ("host", "api.test")] {
        assert_eq!(request.headers[name], value);
    }
    assert!(!request.headers.contains_key("authorization"));
    assert!(!request.headers.contains_key("x-other"));
    assert_eq!(added.keys().collect::<Vec<_>>(), ["x-quota"]);
}

#[tokio::test]
async fn http_denial_reaches_the_client_even_if_errors_are_allowed() {
    let server = MockServer::start(None).await;
    let service =
        v1::ExternalAuthorization { allow_on_error: true, ..http_service(server.address) };
    let authorizer = authorizer_for(service);
    for (body, expected) in [("log in".to_owned(), "log in"), ("a".repeat(100_000), "")] {
        server.respond_with(response(401, &[("www-authenticate", "Basic")], body));
        let refusal = authorize(&authorizer, request("/", &[])).await.unwrap_err();
        assert_eq!(refusal.outcome.class, Class::ExternalDenied);
        let denial = refusal.response.unwrap();
        assert_eq!(denial.status(), 401);
        assert_eq!(denial.headers()["www-authenticate"], "Basic");
        assert!(!denial.headers().contains_key("content-length"));
        assert_eq!(denial.body(), expected);
    }
    server.respond_with(response(500, &[], ""));
    assert!(authorize(&authorizer, request("/", &[])).await.is_ok());
}

#[tokio::test]
async fn failing_or_silent_service_denies() {
    let failing = MockServer::start(None).await;
    failing.respond_with(response(503, &[], ""));
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent_service = http_service(silent.local_addr().unwrap());
    for (service, expected) in [
        (http_service(failing.address), "status 503"),
        (grpc_service(failing.address), "status 503"),
        (v1::ExternalAuthorization { timeout_ms: 20, ..silent_service }, "no response within"),
    ] {
        let authorizer =
            authorizer_for(v1::ExternalAuthorization { status_on_error: 502, ..service });
        let refusal = *authorize(&authorizer, request("/", &[])).await.unwrap_err();
        let reason = refusal.outcome.reason.unwrap();
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(refusal.response.unwrap().status(), 502);
    }
}

#[tokio::test]
async fn http_service_denies_tcp_connections_even_if_errors_are_allowed() {
    let server = MockServer::start(None).await;
    server.respond_with(response(200, &[], ""));
    let service =
        v1::ExternalAuthorization { allow_on_error: true, ..http_service(server.address) };
    let outcome = authorizer_for(service).authorize_connection(&caller()).await.unwrap_err();
    assert!(outcome.reason.unwrap().contains("cannot authorize a TCP connection"));
}

#[tokio::test]
async fn unavailable_service_denies_unless_errors_are_allowed() {
    let unavailable =
        v1::ExternalAuthorization { unavailable: "no upstream".into(), ..<_>::default() };
    let optional =
        authorizer_for(v1::ExternalAuthorization { allow_on_error: true, ..unavailable.clone() });
    assert!(authorize(&optional, request("/", &[])).await.is_ok());
    assert!(optional.authorize_connection(&caller()).await.is_ok());
    let refusal = authorize(&authorizer_for(unavailable), request("/", &[])).await.unwrap_err();
    assert!(refusal.outcome.reason.unwrap().contains("no upstream"));
}

#[tokio::test]
async fn grpc_service_receives_attributes_and_changes_the_request() {
    let server = MockServer::start(None).await;
    let ok_response = Some(OkHttpResponse {
        headers: vec![
            header_option("x-user", "anna", None),
            header_option("x-list", "2", Some(true)),
            header_option("x-role", "in\nvalid", None),
            header_option("transfer-encoding", "chunked", None),
        ],
        headers_to_remove: vec!["authorization".into(), "host".into()],
        response_headers_to_add: vec![header_option("x-quota", "9", None)],
        query_parameters_to_set: vec![QueryParameter { key: "a".into(), value: "x&y".into() }],
        query_parameters_to_remove: vec!["b".into()],
    });
    let status = Some(Status { code: 0 });
    server.respond_with(grpc_response(&CheckResponse { status, ok_response, ..<_>::default() }));
    let authorizer = authorizer_for(grpc_service(server.address));
    let headers =
        [("x-user", "forged"), ("x-role", "forged"), ("x-list", "1"), ("authorization", "secret")];
    let mut request = request("/p?a=1&b=2", &headers);
    let added = authorizer
        .authorize_request(&caller(), &mut request, &NO_BODY)
        .await
        .unwrap()
        .response_headers
        .unwrap();

    let attributes = first_attributes(&server);
    assert_eq!(attributes.source.unwrap().principal, caller().id.to_string());
    let http = attributes.request.unwrap().http.unwrap();
    assert_eq!([http.method, http.host, http.path], ["GET", "api.test", "/p?a=1&b=2"]);
    assert_eq!(http.headers["authorization"], "secret");
    let mut headers: Vec<String> =
        request.headers.iter().map(|(name, value)| format!("{name} {value:?}")).collect();
    headers.sort();
    assert_eq!(
        headers,
        [r#"host "api.test""#, r#"x-list "1""#, r#"x-list "2""#, r#"x-user "anna""#]
    );
    assert_eq!(request.uri, "/p?a=x%26y");
    assert_eq!(added.get("x-quota").unwrap(), "9");
}

#[tokio::test]
async fn grpc_denial_applies_to_connections_and_requests() {
    let server = MockServer::start(None).await;
    server.respond_with(grpc_response(&CheckResponse {
        status: Some(Status { code: 7 }),
        denied_response: Some(DeniedHttpResponse {
            status: Some(Status { code: 302 }),
            headers: vec![header_option("location", "/login", None)],
            body: b"log in".to_vec(),
        }),
        ok_response: None,
    }));
    let authorizer = authorizer_for(grpc_service(server.address));
    let outcome = authorizer.authorize_connection(&caller()).await.unwrap_err();
    assert_eq!(outcome.class, Class::ExternalDenied);
    assert_eq!(first_attributes(&server).request, None);
    let denial = authorize(&authorizer, request("/", &[])).await.unwrap_err().response.unwrap();
    assert_eq!(denial.status(), 302);
    assert_eq!(denial.headers()["location"], "/login");
    assert_eq!(denial.body(), "log in");
}

#[tokio::test]
async fn connection_is_reused_and_closed_when_shutdown_begins() {
    for grpc in [false, true] {
        let server = MockServer::start(None).await;
        let allowed = grpc_response(&CheckResponse::default());
        server.respond_with(if grpc { allowed } else { response(200, &[], "") });
        let authorizer =
            authorizer_for(v1::ExternalAuthorization { grpc, ..http_service(server.address) });
        for _ in 0..3 {
            authorize(&authorizer, request("/", &[])).await.unwrap();
        }
        assert_eq!(server.connections(), 1);
        let drain = &authorizer.connector.drain;
        drain.begun.cancel();
        authorize(&authorizer, request("/", &[])).await.unwrap();
        timeout(Duration::from_secs(10), drain.close()).await.expect("no task remains");
    }
}

fn optional_service(address: SocketAddr, grpc: bool) -> v1::ExternalAuthorization {
    v1::ExternalAuthorization { grpc, allow_on_error: true, ..http_service(address) }
}

#[tokio::test]
async fn optional_service_allows_requests_while_it_is_down() {
    // The socket reserves the port, and refuses connections because it does not listen.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let server = MockServer::start(None).await;
    server.respond_with(response(200, &[("grpc-status", "14")], ""));
    let refusing = closed.local_addr().unwrap();
    for (address, grpc) in [(refusing, false), (refusing, true), (server.address, true)] {
        let authorizer = authorizer_for(optional_service(address, grpc));
        authorize(&authorizer, request("/", &[])).await.unwrap();
    }
}

#[tokio::test]
async fn limits_and_unusable_responses_deny_even_if_errors_are_allowed() {
    let long = "a".repeat(100_000);
    let grpc_type = [("content-type", "application/grpc")];
    let allow_with = |ok_response| {
        let (status, ok_response) = (Some(Status { code: 0 }), Some(ok_response));
        grpc_response(&CheckResponse { status, ok_response, denied_response: None })
    };
    let headers = vec![header_option("x-long", &long, None)];
    // The value fits into the response, but not into a URI once it is escaped.
    let query_parameters_to_set =
        vec![QueryParameter { key: "a".into(), value: "&".repeat(30_000) }];
    let cases = [
        (false, response(200, &[], long.clone())),
        (false, response(403, &[("x-long", long.as_str())], "")),
        (false, response(403, &[("x-many", "1"); 257], "")),
        (false, response(503, &[("x-lictor-reason", "too_many_requests")], "")),
        (true, allow_with(OkHttpResponse { headers, ..<_>::default() })),
        (true, allow_with(OkHttpResponse { query_parameters_to_set, ..<_>::default() })),
        (true, response(200, &[("x-long", long.as_str())], "")),
        (true, response(200, &grpc_type, &b"\x01\0\0\0\x02zz"[..])),
        (true, response(200, &[("grpc-status", "8")], "")),
        (true, response(200, &[("grpc-status", "14"), ("x-lictor-reason", "rate_limited")], "")),
        (true, response(431, &[], "")),
    ];
    for (index, (grpc, response)) in cases.into_iter().enumerate() {
        let server = MockServer::start(None).await;
        server.respond_with(response);
        let authorizer = authorizer_for(optional_service(server.address, grpc));
        let result = authorize(&authorizer, request("/", &[])).await;
        let class = result.err().map(|refusal| refusal.outcome.class);
        assert_eq!(class, Some(Class::ExternalFailed), "case {index}");
    }
}

#[tokio::test]
async fn grpc_denial_with_a_long_page_keeps_its_status_and_headers() {
    let server = MockServer::start(None).await;
    server.respond_with(grpc_response(&CheckResponse {
        status: Some(Status { code: 7 }),
        denied_response: Some(DeniedHttpResponse {
            status: Some(Status { code: 302 }),
            headers: vec![header_option("location", "/login", None)],
            body: vec![b'x'; 80_000],
        }),
        ok_response: None,
    }));
    let authorizer = authorizer_for(optional_service(server.address, true));
    let denial = authorize(&authorizer, request("/", &[])).await.unwrap_err().response.unwrap();
    assert_eq!((denial.status().as_u16(), denial.body().len()), (302, 0));
    assert_eq!(denial.headers()["location"], "/login");
}

/// Authorizes a request with a forged partial body header. The service gets up to four bytes.
async fn authorize_body(
    service: v1::ExternalAuthorization,
    settings: v1::AuthorizationBody,
    body: &impl BodySource,
) -> Result<(), Box<Refusal>> {
    let request_body = Some(v1::AuthorizationBody { max_bytes: 4, ..settings });
    let allowed_headers = vec![prefix_match("x-")];
    let authorizer =
        authorizer_for(v1::ExternalAuthorization { request_body, allowed_headers, ..service });
    let mut request = request("/", &[(PARTIAL_BODY, "forged")]);
    request.method = Method::POST;
    authorizer.authorize_request(&caller(), &mut request, body).await.map(drop)
}

#[tokio::test]
async fn http_service_receives_the_body_or_its_beginning() {
    let settings = v1::AuthorizationBody { allow_partial: true, ..<_>::default() };
    for (body, expected, is_partial) in
        [("", "", None), ("abcd", "abcd", Some("false")), ("abcde", "abcd", Some("true"))]
    {
        let server = MockServer::start(None).await;
        server.respond_with(response(200, &[], ""));
        let body = TestBody(body.as_bytes());
        authorize_body(http_service(server.address), settings, &body).await.unwrap();
        let check = server.requests().remove(0);
        assert_eq!(check.body(), expected);
        assert_eq!(check.headers().get(PARTIAL_BODY).map(|it| it.to_str().unwrap()), is_partial);
    }
}

#[tokio::test]
async fn grpc_service_receives_the_body_as_text_or_bytes() {
    for (pack_as_bytes, text, bytes) in
        [(false, "aä!", &b""[..]), (true, "", &b"a\xc3\xa4\xc3"[..])]
    {
        let server = MockServer::start(None).await;
        server.respond_with(grpc_response(&CheckResponse::default()));
        let settings = v1::AuthorizationBody { allow_partial: true, pack_as_bytes, max_bytes: 0 };
        let body = TestBody("aää".as_bytes());
        authorize_body(grpc_service(server.address), settings, &body).await.unwrap();
        let http = first_attributes(&server).request.unwrap().http.unwrap();
        assert_eq!((http.body.as_str(), &http.raw_body[..]), (text, bytes));
        assert_eq!(http.headers[PARTIAL_BODY], "true");
    }
}

#[tokio::test]
async fn long_or_unreadable_body_denies_even_if_errors_are_allowed() {
    struct UnreadableBody;
    impl BodySource for UnreadableBody {
        async fn read_prefix(&self, _limit: usize) -> Result<(Bytes, bool), Outcome> {
            Err(Outcome::new(Class::MemoryPressure))
        }
    }
    let server = MockServer::start(None).await;
    server.respond_with(response(200, &[], ""));
    let service = optional_service(server.address, false);
    let settings = v1::AuthorizationBody::default();
    let refusal = authorize_body(service.clone(), settings, &TestBody(b"abcde")).await.unwrap_err();
    assert_eq!(refusal.response.unwrap().status(), 413);
    let refusal = authorize_body(service, settings, &UnreadableBody).await.unwrap_err();
    assert_eq!(refusal.outcome.class, Class::MemoryPressure);
    assert!(server.requests().is_empty());
}
