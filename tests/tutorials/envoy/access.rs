//! Intentions, JWTs, rate limits and external authorization, as Envoy enforces them.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use harness::{eventually, tools};
use jiff::Timestamp;
use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use serde_json::{Value, json};

use super::start_with_envoy_destination;
use crate::rig::{
    application::Application,
    jwt::TokenIssuer,
    mesh::{CALLER, Mesh, Pair, run_checks},
};

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn newest_and_oldest_envoy_authorize_each_request() {
    let [newest, .., oldest] = SUPPORTED_ENVOY_VERSIONS;
    for version in [newest, oldest] {
        let pair = start_with_envoy_destination(Mesh::start("http"), version);
        run_checks!(
            &pair,
            [
                first_matching_permission_decides,
                other_spellings_evade_no_permission,
                most_specific_source_decides_on_an_open_connection,
                each_permission_needs_the_token_of_its_provider,
                external_service_and_rate_limit_apply,
            ]
        );
    }
}

fn write_sources(pair: &Pair, sources: Value) {
    pair.mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }));
}

/// Adds a denial of `marker`, and waits for it.
fn write_permissions(pair: &Pair, marker: &str, permissions: &[(&str, Value)]) {
    let first = [("deny", json!({ "PathExact": marker }))];
    let all = first
        .iter()
        .chain(permissions)
        .map(|(action, http)| json!({ "Action": action, "HTTP": http }));
    write_sources(pair, json!([{ "Name": CALLER, "Action": "allow" }]));
    pair.client.wait_for_outcome(&format!("GET {marker}"), "api-1");
    write_sources(pair, json!([{ "Name": CALLER, "Permissions": all.collect::<Value>() }]));
    pair.client.wait_for_outcome(&format!("GET {marker}"), "403");
}

#[track_caller]
fn assert_decisions(pair: &Pair, table: &[(&str, &[&str], bool)]) {
    for (request, headers, is_allowed) in table {
        pair.application.take_requests();
        let expected = if *is_allowed { "api-1" } else { "403" };
        assert_eq!(pair.client.outcome(request, headers), expected, "{request} {headers:?}");
        assert_eq!(pair.application.take_requests().len(), usize::from(*is_allowed), "{request}");
    }
}

fn first_matching_permission_decides(pair: &Pair) {
    let header = |condition: Value| json!({ "PathPrefix": "/ops", "Header": [condition] });
    let permissions = [
        ("allow", json!({ "PathExact": "/ops/status", "Methods": ["GET"] })),
        ("deny", header(json!({ "Name": "Host", "Suffix": ".public" }))),
        ("deny", header(json!({ "Name": "x-user", "Regex": ".*guest.*" }))),
        ("allow", header(json!({ "Name": "x-role", "Exact": "on-call", "IgnoreCase": true }))),
        ("allow", header(json!({ "Name": "x-zone", "Exact": "far", "Invert": true }))),
        ("deny", json!({ "PathRegex": "/ops(/.*)?" })),
    ];
    write_permissions(pair, "/first", &permissions);
    assert_decisions(
        pair,
        &[
            ("GET /ops/status?full", &[], true),
            ("DELETE /ops/status", &[], false),
            ("GET /ops/restart", &[], false),
            ("GET /ops/restart", &["x-role: On-Call"], true),
            ("GET /ops/restart", &["x-role: on-call", "x-user: a-guest"], false),
            ("GET /ops/restart", &["x-zone: near"], true),
            ("GET /ops/restart", &["x-zone: far"], false),
            ("GET /unmatched", &[], true),
        ],
    );
    let public = pair.client.with_host("api.public");
    assert_eq!(public.outcome("GET /ops/restart", &["x-role: on-call"]), "403");
    let mut connection = pair.client.connect();
    let head = b"GET /ops/a HTTP/1.1\r\nhost: a\r\nx-role: on-call\r\nx-user: \xffguest\r\n\r\n";
    connection.try_send(head).unwrap();
    assert_eq!(connection.read_head().unwrap().status(), 403);
}

fn other_spellings_evade_no_permission(pair: &Pair) {
    let permissions = [
        ("deny", json!({ "PathPrefix": "/projects/café" })),
        ("deny", json!({ "PathExact": "/projects/db:drop" })),
        ("deny", json!({ "PathRegex": "/projects/[0-9]+/keys" })),
        ("allow", json!({ "PathPrefix": "/projects/" })),
        ("allow", json!({ "PathRegex": ".*\\.css" })),
        ("allow", json!({ "PathPrefix": "/files/a b" })),
        ("deny", json!({ "PathPrefix": "/" })),
    ];
    write_permissions(pair, "/spellings", &permissions);
    let denied = [
        "GET /projects/..%2fadmin",
        "GET /projects/%2e%2e%2Fadmin",
        "GET /projects/..;/admin",
        "GET /projects//db:drop",
        "GET /projects/db%3Adrop;v=1",
        "GET /projects;v=1/db:drop",
        "GET /projects/caf%c3%a9",
        "GET /projects/1%2Fkeys",
        "GET /projects/1/keys;v=1",
        "GET /admin;.css",
    ];
    assert_decisions(pair, &denied.map(|request| (request, &[][..], false)));
    let allowed =
        ["GET /projects/1/a%20b", "GET /site.css", "GET /files/a%20b", "GET /projects/.git"];
    assert_decisions(pair, &allowed.map(|request| (request, &[][..], true)));
}

fn most_specific_source_decides_on_an_open_connection(pair: &Pair) {
    let mut connection = pair.client.connect();
    let source = |name: &str, action: &str| json!({ "Name": name, "Action": action });
    for (sources, expected) in [
        (json!([source("WEB", "allow"), source("*", "deny")]), "api-1"),
        (json!([source("eb", "allow"), source("*", "deny")]), "403"),
        (json!([source("eb", "deny")]), "api-1"),
        (json!([source("web", "deny"), source("*", "allow")]), "403"),
    ] {
        write_sources(pair, sources);
        pair.client.wait_for_outcome("GET /", expected);
        assert_eq!(connection.exchange("GET /", &[], b"").unwrap().outcome(), expected);
    }
}

fn each_permission_needs_the_token_of_its_provider(pair: &Pair) {
    let (staff, partner) = (TokenIssuer::generate(), TokenIssuer::generate());
    let local = json!({ "Local": { "JWKS": STANDARD.encode(staff.key_set().to_string()) } });
    let forwarding = json!({ "HeaderName": "x-claims" });
    let provider = json!({ "Issuer": "staff", "JSONWebKeySet": local, "Forwarding": forwarding });
    pair.mesh.write_entry("jwt-provider", "staff", provider);
    let key_server = Application::start(&partner.key_set().to_string());
    let remote =
        json!({ "Remote": { "URI": format!("http://localhost:{}/keys", key_server.port) } });
    pair.mesh.write_entry(
        "jwt-provider",
        "partner",
        json!({ "Issuer": "partner", "JSONWebKeySet": remote }),
    );
    let needs = |path: &str, provider: Value| json!({ "Action": "allow", "HTTP": { "PathPrefix": path }, "JWT": { "Providers": [provider] } });
    let buyer =
        json!({ "Name": "staff", "VerifyClaims": [{ "Path": ["roles"], "Value": "buyer" }] });
    let permissions = [needs("/orders", buyer), needs("/stock", json!({ "Name": "partner" }))];
    write_sources(pair, json!([{ "Name": CALLER, "Permissions": permissions }]));

    let now = Timestamp::now().as_second();
    let claims =
        |issuer: &str, roles: Value, exp: i64| json!({ "iss": issuer, "roles": roles, "exp": exp });
    let bearer = |issuer: &TokenIssuer, claims: &Value| {
        format!("authorization: Bearer {}", issuer.sign(claims))
    };
    let valid = claims("staff", json!(["guest", "buyer"]), now + 600);
    let of_partner = bearer(&partner, &claims("partner", json!("buyer"), now + 600));
    eventually("the partner's token to be accepted", || {
        (pair.client.outcome("GET /stock", &[&of_partner]) == "api-1").then_some(())
    });
    assert_decisions(
        pair,
        &[
            ("GET /orders", &[], false),
            ("GET /orders", &[&of_partner], false),
            ("GET /orders", &[&bearer(&partner, &valid)], false),
            ("GET /orders", &[&bearer(&staff, &claims("staff", json!("guest"), now + 600))], false),
            ("GET /orders", &[&bearer(&staff, &claims("staff", json!("buyer"), now - 600))], false),
            ("GET /orders", &[&bearer(&staff, &claims("staff", json!("buyer"), now + 600))], true),
            ("GET /stock", &[&bearer(&staff, &valid)], false),
        ],
    );
    let forged = ["x-claims: forged", "x_claims: forged", "x-forwarded-for: 10.0.0.1"];
    let token = bearer(&staff, &valid);
    for (request, token, expected) in [
        ("GET /orders", Some(&*token), vec![URL_SAFE_NO_PAD.encode(valid.to_string())]),
        ("GET /open", None, Vec::new()),
    ] {
        let headers: Vec<&str> = forged.into_iter().chain(token).collect();
        assert_eq!(pair.client.outcome(request, &headers), "api-1");
        let received = pair.application.take_last_request();
        assert_eq!(received.header_values("x-claims"), expected);
        assert!(received.header_values("x_claims").is_empty());
    }
}

fn external_service_and_rate_limit_apply(pair: &Pair) {
    write_sources(pair, json!([{ "Name": CALLER, "Action": "allow" }]));
    pair.client.wait_for_outcome("GET /orders", "api-1");
    let authorizer = Application::start("authorizer");
    authorizer.fail_next_requests(10_000, 401);
    let target = json!({ "URI": format!("127.0.0.1:{}", authorizer.port), "Timeout": "5s" });
    let config = json!({ "HttpService": { "Target": target, "PathPrefix": "/check" } });
    let extension =
        json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": { "Config": config } });
    let route = json!({ "PathPrefix": "/search", "RequestsPerSecond": 1, "RequestsMaxBurst": 2 });
    let limits = json!({ "InstanceLevel": { "RequestsPerSecond": 10_000, "Routes": [route] } });
    let defaults =
        json!({ "Protocol": "http", "EnvoyExtensions": [extension], "RateLimits": limits });
    pair.mesh.write_entry("service-defaults", "api", defaults);
    pair.client.wait_for_outcome("GET /", "401");
    for (status, expected) in [(200, "api-1"), (500, "403")] {
        authorizer.fail_next_requests(1, status);
        assert_eq!(pair.client.outcome("GET /orders", &[]), expected);
        assert_eq!(authorizer.take_last_request().target(), "/check/orders");
    }
    eventually("the rate limit", || {
        pair.client.count_outcomes(10, "GET /search").get("429").copied()
    });
    assert_eq!(pair.client.outcome("GET /", &[]), "api-1");
}

/// A caller that sends nothing must not read the greeting of a server that speaks first.
#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn denied_tcp_caller_reads_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut mesh = Mesh::start("tcp");
    mesh.envoy = Some(tools::envoy());
    mesh.start_sidecar("db", "db", address.port(), 1);
    let [client] = mesh.start_caller(["db"]);
    // A failed `accept` ends the server.
    let stopper = socket2::Socket::from(listener.try_clone().unwrap());
    let greet = |mut stream: TcpStream| drop(stream.write_all(b"hello"));
    let server = thread::spawn(move || listener.incoming().map_while(Result::ok).for_each(greet));
    let wait_for_greeting = |expected: &str| {
        eventually(&format!("the greeting {expected:?}"), || {
            let mut text = String::new();
            drop(client.open_socket().ok()?.read_to_string(&mut text));
            (text == expected).then_some(())
        });
    };
    let source = |name: &str, action: &str| json!({ "Name": name, "Action": action });
    for (sources, expected) in [
        (json!([source("we", "deny"), source("web2", "deny")]), "hello"),
        (json!([source("Web", "deny")]), ""),
        (json!([source("web", "allow"), source("*", "deny")]), "hello"),
        (json!([source("we", "allow"), source("*", "deny")]), ""),
        (json!([source("*.default", "allow"), source("*", "deny")]), "hello"),
        (json!([source("*.default", "deny"), source("web.prod", "deny")]), ""),
    ] {
        mesh.write_entry("service-intentions", "db", json!({ "Sources": sources }));
        wait_for_greeting(expected);
    }
    mesh.delete_entry("service-intentions", "db");
    wait_for_greeting("hello");
    let config = json!({ "GrpcService": { "Target": { "URI": "127.0.0.1:1" } } });
    let extension =
        json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": { "Config": config } });
    mesh.write_entry("service-defaults", "db", json!({ "EnvoyExtensions": [extension] }));
    let count = |name: &str| mesh.admin_of("db").outcome(&format!("GET /stats?filter={name}"), &[]);
    eventually("the first failed check", || {
        client.outcome("GET /", &[]);
        count("ext_authz.public_listener.error")
            .lines()
            .any(|it| !it.ends_with(": 0"))
            .then_some(())
    });
    let connections = count("local_app.upstream_cx_total");
    assert!(client.outcome("GET /", &[]).starts_with("error"));
    assert_eq!(
        count("local_app.upstream_cx_total"),
        connections,
        "the application cannot speak first"
    );
    stopper.shutdown(Shutdown::Both).unwrap();
    server.join().unwrap();
}
