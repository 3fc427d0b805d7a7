//! Gateways that ask an authorization service about each request.

use std::process::Command;

use bytes::Bytes;
use harness::{Process, ports, tools};
use http::{HeaderMap, Response};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime, sync::mpsc};

use super::{
    access_rules::protected_rule,
    fixture::{Edge, GATEWAY, prefix_rule},
};
use crate::rig::{
    application::Application, client::Client, grpc, http1::Message, jwt::TokenIssuer,
};

const FAILED: &str = "503 external_denied";

/// Protects `/private`. The listener and the route have the name of the service.
fn serve_protected(edge: &mut Edge, settings: &Value) -> Client {
    let service = settings["Service"].as_str().unwrap();
    let private = protected_rule("/private", &json!({ "ExternalAuth": settings }));
    let client = edge.serve(service, json!({}), &[prefix_rule("/", "blue"), private]);
    client.wait_for_outcome("GET /", "blue");
    client
}

pub(super) fn http_service_decides_each_request(edge: &mut Edge) {
    let service = Application::start_with(Box::new(|request| {
        let lines = |lines: &[&str]| lines.iter().map(ToString::to_string).collect();
        match request.header_values("cookie").concat().as_str() {
            "user=ada" => {
                (200, lines(&["x-user: ada", "x-other: 1", "set-cookie: a=1"]), String::new())
            }
            "user=hop" => (200, lines(&["x-user: hop", "connection: x-user"]), String::new()),
            "user=anonymous" => (200, Vec::new(), String::new()),
            "user=crash" => (500, Vec::new(), "internal detail".to_owned()),
            _ => (302, lines(&["location: /login"]), "sign in".to_owned()),
        }
    }));
    edge.mesh.start_sidecar("login", "login", service.port, 1);
    let settings = json!({
        "Service": "login", "Path": "/check", "AllowedHeaders": ["cookie"],
        "AllowedResponseHeaders": ["x-user"], "ForwardBodyBytes": 6,
    });
    let client = serve_protected(edge, &settings);
    client.wait_for_outcome("GET /private", "302 external_denied");
    edge.blue.take_requests();
    let denial = client.send("GET //private", &["x-user: ada"]);
    assert_eq!(
        (denial.header_values("location"), &*denial.body),
        (vec!["/login"], &b"sign in"[..])
    );
    assert_eq!(client.outcome("GET /private", &["cookie: user=crash"]), FAILED);
    let padded = client.connect().exchange("POST /private", &["cookie: user=ada"], b"1234567");
    assert_eq!(padded.unwrap().outcome(), "413 bad_request");
    let post_chunks = |chunks: &[&str]| {
        let headers = ["cookie: user=ada", "transfer-encoding: chunked"];
        let mut connection = client.start_request("POST /private", &headers);
        chunks.iter().for_each(|chunk| connection.send_chunk(chunk));
        connection.read_message().unwrap().outcome()
    };
    assert_eq!(post_chunks(&["123456", "7"]), "413 bad_request");
    assert!(edge.blue.take_requests().is_empty());
    assert_eq!(post_chunks(&["123", "456", ""]), "blue");

    let forged = ["x-user: root", "x_user: root", "x-forwarded-uri: /public", "x-note: 1"];
    for (cookie, users, cookies) in [
        ("cookie: user=ada", &["ada"][..], "a=1"),
        ("cookie: user=anonymous", &[], ""),
        ("cookie: user=hop", &[], ""),
    ] {
        let headers = [&forged[..], &[cookie]].concat();
        let response = client.connect().exchange("POST /private?a=1", &headers, b"123456").unwrap();
        assert_eq!(response.outcome(), "blue");
        assert_eq!(response.header_values("set-cookie").concat(), cookies);
        let (check, request) = (service.take_last_request(), edge.blue.take_last_request());
        assert_eq!((check.target(), &*check.body), ("/check/private?a=1", &b"123456"[..]));
        let sent = ["x-forwarded-uri", "x-forwarded-method", "x-note"]
            .map(|it| check.header_values(it).concat());
        assert_eq!(sent, ["/private?a=1", "POST", ""]);
        assert_eq!(
            (request.header_values("x-user"), &*request.body),
            (users.to_vec(), &b"123456"[..])
        );
        assert_eq!(["x_user", "x-other"].map(|it| request.header_values(it).len()), [0, 0]);
    }

    let sources = json!({ "Sources": [{ "Name": GATEWAY, "Action": "deny" }] });
    edge.mesh.write_entry("service-intentions", "login", sources);
    client.wait_for_outcome("GET /private", FAILED);
    assert_eq!(client.outcome("GET /private", &["cookie: user=ada"]), FAILED);
    let advice = ["service login get 503", "lictor intention create -replace edge login"];
    edge.mesh.expect_output(&format!("explain {GATEWAY} blue -path /private"), 1, &advice);
}

fn protobuf_field(number: u8, value: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, value.len() as u8], value].concat()
}

/// Allows the requests that mention `secret`, and gives them the header `x-user`.
async fn respond_to_check((request, mut responder): grpc::Accepted) {
    let (mut body, mut received) = (request.into_body(), Vec::new());
    while let Some(data) = body.data().await {
        received.extend(data.unwrap());
    }
    let header = [protobuf_field(1, b"x-user"), protobuf_field(2, b"ada")].concat();
    let allowed = protobuf_field(3, &protobuf_field(2, &protobuf_field(1, &header)));
    let message = if String::from_utf8_lossy(&received).contains("secret") {
        [protobuf_field(1, &[]), allowed].concat()
    } else {
        protobuf_field(1, &[1 << 3, tonic::Code::PermissionDenied as u8])
    };
    let head = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut sender = responder.send_response(head, false).unwrap();
    let frame = [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat();
    sender.send_data(Bytes::from(frame), false).unwrap();
    sender
        .send_trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]))
        .unwrap();
}

pub(super) fn grpc_service_decides_each_request(edge: &mut Edge) {
    let runtime = Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let (port, (sender, mut calls)) =
        (listener.local_addr().unwrap().port(), mpsc::unbounded_channel());
    runtime.spawn(grpc::serve(listener, sender));
    runtime.spawn(async move {
        while let Some(call) = calls.recv().await {
            respond_to_check(call).await;
        }
    });
    edge.mesh.write_entry("service-defaults", "policy", json!({ "Protocol": "grpc" }));
    edge.mesh.start_sidecar("policy", "policy", port, 1);
    let settings = json!({ "Service": "policy", "Protocol": "grpc", "AllowedHeaders": ["x-key"] });
    let client = serve_protected(edge, &settings);
    client.wait_for_outcome("GET /private", "403 external_denied");
    assert_eq!(client.outcome("GET /private", &["x-other: secret"]), "403 external_denied");
    assert_eq!(client.outcome("GET /private", &["x-key: secret", "x-user: root"]), "blue");
    assert_eq!(edge.blue.take_last_request().header_values("x-user"), ["ada"]);
    drop(runtime);
    assert_eq!(client.outcome("GET /private", &["x-key: secret"]), FAILED);
}

pub(super) fn unusable_service_denies_only_its_route(edge: &mut Edge) {
    let client = serve_protected(edge, &json!({ "Service": "missing" }));
    edge.blue.take_requests();
    assert_eq!(client.outcome("GET /private", &[]), FAILED);
    assert!(edge.blue.take_requests().is_empty());
    edge.mesh.expect_output("config read -kind http-route -name missing", 0, &["BackendNotFound"]);
    edge.mesh.expect_output("doctor", 1, &["http-route missing has the status"]);
    let cause = "missing get 503, because it has no healthy instance";
    let port = client.port;
    edge.mesh.expect_output(
        &format!("explain {GATEWAY} blue -path /private -header host:a:{port}"),
        1,
        &[cause],
    );

    let _service = edge.mesh.start_instance("missing", "missing");
    client.wait_for_outcome("GET /private", "blue");
}

/// Signs in every user as the same person.
fn start_identity_provider() -> Application {
    let issuer = TokenIssuer::generate();
    Application::start_with(Box::new(move |request| {
        let claims = json!({
            "iss": "https://login.test", "aud": "shop", "sub": "ada", "email": "ada@shop.test",
            "exp": Timestamp::now().as_second() + 600,
        });
        let tokens = json!({ "access_token": "a", "token_type": "Bearer", "id_token": issuer.sign(&claims), "expires_in": 600 });
        let body = if request.target() == "/keys" { issuer.key_set() } else { tokens };
        (200, vec!["content-type: application/json".to_owned()], body.to_string())
    }))
}

fn start_oauth2_proxy(edge: &mut Edge, provider: &Application) -> Process {
    let (port, provider) = (ports::free(), format!("http://127.0.0.1:{}", provider.port));
    let arguments = format!(
        "--upstream=static://200 --reverse-proxy --set-xauthrequest --skip-provider-button \
         --http-address=127.0.0.1:{port} --provider=oidc --client-id=shop --client-secret=secret \
         --email-domain=shop.test --cookie-secret=0123456789abcdef --cookie-secure=false \
         --redirect-url=http://shop.test/oauth2/callback --oidc-issuer-url=https://login.test \
         --skip-oidc-discovery --login-url={provider}/authorize --redeem-url={provider}/token \
         --oidc-jwks-url={provider}/keys --oidc-enabled-signing-alg=ES256"
    );
    let mut command = Command::new(tools::from_conda("oauth2-proxy", "7.15.1"));
    let log = edge.mesh.agent.dir().join("oauth2-proxy.log");
    let process = Process::start(command.args(arguments.split(' ')), &log);
    edge.mesh.start_sidecar("sso", "sso", port, 1);
    process
}

/// Returns the header with which a browser returns the cookies of `response`.
fn cookie_header(response: &Message) -> String {
    let cookies =
        response.header_values("set-cookie").into_iter().filter_map(|it| it.split(';').next());
    format!(
        "cookie: {}",
        Vec::from_iter(cookies.filter(|it| it.find('=') != Some(it.len() - 1))).join("; ")
    )
}

pub(super) fn oauth2_proxy_signs_users_in(edge: &mut Edge) {
    let provider = start_identity_provider();
    let proxy = start_oauth2_proxy(edge, &provider);
    let access = json!({ "ExternalAuth": {
        "Service": "sso", "Path": "/check", "AllowedHeaders": ["cookie"],
        "AllowedResponseHeaders": ["x-auth-request-user", "x-auth-request-email"],
    } });
    let client = edge.serve(
        "sso",
        json!({}),
        &[prefix_rule("/oauth2/", "sso"), protected_rule("/", &access)],
    );
    client.wait_for_outcome("GET /", "302 external_denied");
    edge.blue.take_requests();
    // Without the path prefix, oauth2-proxy would respond to these paths with 200.
    for path in ["/ping", "/ready", "/robots.txt", "/%2e%2e/ping", "//ping"] {
        let response = client.send(&format!("GET {path}"), &["x-forwarded-uri: /ping"]);
        assert!(matches!(response.status(), 300..500), "{path}: {response:?}");
    }
    assert!(edge.blue.take_requests().is_empty());

    let login = client.send("GET /cart?id=7", &[]);
    let location = login.header_values("location").concat();
    let state = location.split(['?', '&']).find(|it| it.starts_with("state=")).unwrap();
    let callback =
        client.send(&format!("GET /oauth2/callback?code=1&{state}"), &[&cookie_header(&login)]);
    assert_eq!(callback.header_values("location"), ["/cart?id=7"], "{}", proxy.log());
    let headers = [&cookie_header(&callback), "x-auth-request-email: root@shop.test"];
    assert_eq!(client.outcome("POST /cart?id=7", &headers), "blue");
    let request = edge.blue.take_last_request();
    assert_eq!(request.header_values("x-auth-request-email"), ["ada@shop.test"]);
    let unclean = client.send("GET /cart//items?id=7", &headers);
    assert_eq!(unclean.header_values("location"), ["/cart/items?id=7"]);
    drop(proxy);
    assert_eq!(client.outcome("GET /cart", &headers), FAILED);
}
