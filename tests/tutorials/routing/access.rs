//! L7 intentions, JWTs, the client certificate header and external authorization.

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use harness::eventually;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::rig::{
    application::Application,
    jwt::TokenIssuer,
    mesh::{CALLER, Pair, run_checks},
    stream::Stream,
};

#[test]
fn destination_sidecar_authorizes_each_request() {
    check_authorization(&Pair::start());
}

#[test]
fn terminating_gateway_authorizes_each_request() {
    check_authorization(&Pair::start_behind_gateway());
}

#[test]
fn stream_that_a_new_deny_ends_is_no_failure_of_the_application() {
    let pair = Pair::start();
    let stream = Stream::start(pair.client, "/feed", &pair.application);
    deny_path_prefix(&pair, "/feed");
    stream.assert_is_cut_off();
    eventually("only denials", || {
        let table = pair.mesh.expect_output("top -once", 0, &["denied"]);
        (!table.contains("upstream_reset") && !table.contains("failing")).then_some(())
    });
}

fn check_authorization(pair: &Pair) {
    run_checks!(
        pair,
        [
            client_certificate_header_cannot_be_forged,
            first_matching_permission_decides,
            paths_are_normalized_before_the_decision,
            ambiguous_requests_cannot_evade_a_permission,
            intention_change_applies_to_an_open_connection,
            new_permission_ends_only_its_running_requests,
            jwt_is_required_under_default_allow,
            external_service_authorizes_requests,
        ]
    );
}

/// Replaces the intentions of `api` with one source, the caller.
fn write_intention(pair: &Pair, mut source: Value) {
    source["Name"] = json!(CALLER);
    pair.mesh.write_entry("service-intentions", "api", json!({ "Sources": [source] }));
}

fn deny_path_prefix(pair: &Pair, prefix: &str) {
    let permissions = json!([{ "Action": "deny", "HTTP": { "PathPrefix": prefix } }]);
    write_intention(pair, json!({ "Permissions": permissions }));
    pair.client.wait_for_outcome(&format!("GET {prefix}"), "403 denied");
}

fn client_certificate_header_cannot_be_forged(pair: &Pair) {
    let forged = "x-forwarded-client-cert: URI=spiffe://forged.test/svc/admin";
    assert_eq!(pair.client.outcome("GET /", &[forged]), "api-1");
    let request = pair.application.take_last_request();
    let header = request.header_values("x-forwarded-client-cert").join(";");
    let identities: Vec<&str> = header.split(';').filter(|part| part.starts_with("URI=")).collect();
    assert!(matches!(identities[..], [only] if only.ends_with("/svc/web")), "{header}");
    assert!(!header.contains("forged.test"), "{header}");
}

fn first_matching_permission_decides(pair: &Pair) {
    let on_call = json!([{ "Name": "x-role", "Exact": "on-call" }]);
    let permissions = json!([
        { "Action": "allow", "HTTP": { "PathExact": "/ops/status", "Methods": ["GET"] } },
        { "Action": "allow", "HTTP": { "PathPrefix": "/ops", "Header": on_call } },
        { "Action": "deny", "HTTP": { "PathRegex": "/ops(/.*)?" } },
    ]);
    write_intention(pair, json!({ "Permissions": permissions }));
    pair.client.wait_for_outcome("GET /ops", "403 denied");
    for (request, headers, is_allowed) in [
        ("GET /ops/status?full", &[][..], true),
        ("DELETE /ops/status", &[], false),
        ("GET /ops/restart", &[], false),
        ("GET /ops/restart", &["x-role: on-call"], true),
        ("GET /ops/restart", &["x-role: guest"], false),
        ("GET /unmatched", &[], true),
    ] {
        pair.application.take_requests();
        let expected = if is_allowed { "api-1" } else { "403 denied" };
        assert_eq!(pair.client.outcome(request, headers), expected, "{request} {headers:?}");
        assert_eq!(pair.application.take_requests().len(), usize::from(is_allowed), "{request}");
    }
}

fn paths_are_normalized_before_the_decision(pair: &Pair) {
    deny_path_prefix(pair, "/secret");
    for path in ["/a/../secret", "/./secret", "/a/%2E%2e/secret", "/s%65cret", "/a\\..\\secret"] {
        assert_eq!(pair.client.outcome(&format!("GET {path}"), &[]), "403 denied", "{path}");
    }
    assert_eq!(pair.client.outcome("GET /secret/../%61/./b%2Fc?next=../d", &[]), "api-1");
    assert_eq!(pair.application.take_last_request().target(), "/a/b%2Fc?next=../d");
}

fn ambiguous_requests_cannot_evade_a_permission(pair: &Pair) {
    let permissions = json!([
        { "Action": "deny", "HTTP": { "Methods": ["DELETE"] } },
        { "Action": "deny", "HTTP": { "PathPrefix": "/projects/café" } },
        { "Action": "deny", "HTTP": { "PathExact": "/projects/db:drop" } },
        { "Action": "allow", "HTTP": { "PathPrefix": "/projects/" } },
        { "Action": "deny", "HTTP": { "PathPrefix": "/" } },
    ]);
    write_intention(pair, json!({ "Permissions": permissions }));
    pair.client.wait_for_outcome("GET /", "403 denied");
    pair.application.take_requests();
    for (request, expected) in [
        ("delete /projects/a", "400 bad_request"),
        ("GET /projects/..%2fadmin", "400 bad_request"),
        ("GET /projects//db:drop", "400 bad_request"),
        ("GET /projects/db%3Adrop", "403 denied"),
        ("GET /projects/caf%C3%A9", "403 denied"),
    ] {
        assert_eq!(pair.client.outcome(request, &[]), expected, "{request}");
    }
    assert!(pair.application.take_requests().is_empty());
    assert_eq!(pair.client.outcome("GET /projects/a%2Fb", &[]), "api-1");
    assert_eq!(pair.application.take_last_request().target(), "/projects/a%2Fb");

    write_intention(pair, json!({ "Action": "allow" }));
    pair.client.wait_for_outcome("GET /projects/..%2fadmin", "api-1");
}

fn intention_change_applies_to_an_open_connection(pair: &Pair) {
    let mut connection = pair.client.connect();
    let mut outcome = |request: &str| connection.exchange(request, &[], b"").unwrap().outcome();
    assert_eq!(outcome("GET /reports"), "api-1");
    deny_path_prefix(pair, "/reports");
    assert_eq!([outcome("GET /reports"), outcome("GET /")], ["403 denied", "api-1"]);
    for (action, expected) in [("deny", "403 denied"), ("allow", "api-1")] {
        write_intention(pair, json!({ "Action": action }));
        pair.client.wait_for_outcome("GET /", expected);
        assert_eq!(outcome("GET /"), expected);
    }
}

fn new_permission_ends_only_its_running_requests(pair: &Pair) {
    let [denied, mut allowed] =
        ["/a/../feed", "/news"].map(|path| Stream::start(pair.client, path, &pair.application));
    deny_path_prefix(pair, "/feed");
    denied.assert_is_cut_off();
    allowed.assert_continues();
}

fn jwt_is_required_under_default_allow(pair: &Pair) {
    let issuer = TokenIssuer::generate();
    let provider = json!({
        "Issuer": "login.test",
        "Audiences": ["api"],
        "JSONWebKeySet": { "Local": { "JWKS": STANDARD.encode(issuer.key_set().to_string()) } },
        "Forwarding": { "HeaderName": "x-claims" },
    });
    pair.mesh.write_entry("jwt-provider", "login", provider);
    let required_claims = json!([{ "Path": ["role"], "Value": "buyer" }]);
    let intentions = json!({
        "JWT": { "Providers": [{ "Name": "login", "VerifyClaims": required_claims }] },
        "Sources": [{ "Name": CALLER, "Action": "allow" }],
    });
    pair.mesh.write_entry("service-intentions", "api", intentions);
    pair.client.wait_for_outcome("GET /", "403 jwt_refused");

    let now = Timestamp::now().as_second();
    let valid = json!({ "iss": "login.test", "aud": "api", "role": "buyer", "exp": now + 600 });
    let outcome = |token: String| {
        let header = format!("authorization: Bearer {token}");
        pair.client.outcome("GET /", &[&header, "x-claims: forged"])
    };
    assert_eq!(outcome(issuer.sign(&valid)), "api-1");
    let request = pair.application.take_last_request();
    assert_eq!(request.header_values("x-claims"), [URL_SAFE_NO_PAD.encode(valid.to_string())]);

    assert_eq!(outcome(TokenIssuer::generate().sign(&valid)), "403 jwt_refused");
    for (claim, value) in [
        ("iss", json!("other.test")),
        ("aud", json!("other")),
        ("role", json!("guest")),
        ("exp", json!(now - 600)),
    ] {
        let mut claims = valid.clone();
        claims[claim] = value;
        assert_eq!(outcome(issuer.sign(&claims)), "403 jwt_refused", "{claims}");
    }
}

fn external_service_authorizes_requests(pair: &Pair) {
    write_intention(pair, json!({ "Action": "allow" }));
    let authorizer = Application::start("authorizer");
    authorizer.fail_next_requests(10_000, 403);
    let target = json!({ "URI": format!("127.0.0.1:{}", authorizer.port), "Timeout": "5s" });
    let config = json!({ "HttpService": { "Target": target, "PathPrefix": "/check" } });
    let arguments = json!({ "ProxyType": "connect-proxy", "Config": config });
    let extension =
        json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": arguments });
    let defaults = json!({ "Protocol": "http", "EnvoyExtensions": [extension] });
    pair.mesh.write_entry("service-defaults", "api", defaults);
    pair.client.wait_for_outcome("GET /", "403 external_denied");

    // Status 500 is a failure of the authorization service, which must not allow the request.
    for (status, expected, forwarded) in
        [(200, "api-1", 1), (403, "403 external_denied", 0), (500, "403 external_denied", 0)]
    {
        pair.application.take_requests();
        authorizer.fail_next_requests(1, status);
        assert_eq!(pair.client.outcome("GET /orders", &["authorization: Basic a"]), expected);
        assert_eq!(pair.application.take_requests().len(), forwarded, "after status {status}");
        let check = authorizer.take_last_request();
        assert_eq!(check.target(), "/check/orders");
        assert_eq!(check.header_values("authorization"), ["Basic a"]);
    }
}
