//! JWTs, CORS and error responses of an API gateway.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use harness::ports;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::fixture::{Edge, filtered_rule, prefix_rule};
use crate::rig::{application::INTERCEPT, jwt::TokenIssuer};

const REFUSED: &str = "403 jwt_refused";

/// The provider forwards a token's payload in the header `x-claims`.
fn write_provider(edge: &Edge, name: &str) -> TokenIssuer {
    let issuer = TokenIssuer::generate();
    let provider = json!({
        "Issuer": "login.test",
        "JSONWebKeySet": { "Local": { "JWKS": STANDARD.encode(issuer.key_set().to_string()) } },
        "Forwarding": { "HeaderName": "x-claims" },
    });
    edge.mesh.write_entry("jwt-provider", name, provider);
    issuer
}

/// Returns a listener policy or rule filters that require one claim.
fn require_claim(provider: &str, claim: &str, value: &str) -> Value {
    let claims = json!([{ "Path": [claim], "Value": value }]);
    json!({ "JWT": { "Providers": [{ "Name": provider, "VerifyClaims": claims }] } })
}

fn claims(tenant: &str, role: &str) -> Value {
    let expiry = Timestamp::now().as_second() + 600;
    json!({ "iss": "login.test", "exp": expiry, "tenant": tenant, "role": role })
}

fn bearer(issuer: &TokenIssuer, claims: &Value) -> String {
    format!("authorization: Bearer {}", issuer.sign(claims))
}

pub(super) fn listener_and_route_requirements_combine(edge: &mut Edge) {
    let issuer = write_provider(edge, "staff");
    let listener = json!({
        "Override": require_claim("staff", "tenant", "acme"),
        "Default": require_claim("staff", "role", "reader"),
    });
    let admin = filtered_rule("/admin", require_claim("staff", "role", "admin"));
    let client = edge.serve("policies", listener, &[prefix_rule("/", "blue"), admin]);
    client.wait_for_outcome("GET /", REFUSED);
    for (request, tenant, role, expected) in [
        ("GET /", "acme", "reader", "blue"),
        ("GET /", "acme", "admin", REFUSED),
        ("GET /", "other", "reader", REFUSED),
        ("GET /admin", "acme", "admin", "blue"),
        ("GET /admin", "acme", "reader", REFUSED),
        ("GET /admin", "other", "admin", REFUSED),
    ] {
        let token = bearer(&issuer, &claims(tenant, role));
        assert_eq!(client.outcome(request, &[&token]), expected, "{request} {tenant} {role}");
    }
    let (valid, mut expired) = (claims("acme", "reader"), claims("acme", "reader"));
    expired["exp"] = json!(Timestamp::now().as_second() - 600);
    for token in [bearer(&issuer, &expired), bearer(&TokenIssuer::generate(), &valid)] {
        assert_eq!(client.outcome("GET /", &[&token]), REFUSED);
    }
}

pub(super) fn protected_path_cannot_be_bypassed(edge: &mut Edge) {
    let issuer = write_provider(edge, "admins");
    let admin = filtered_rule("/admin", require_claim("admins", "role", "admin"));
    let client = edge.serve("protected", json!({}), &[prefix_rule("/", "blue"), admin]);
    client.wait_for_outcome("GET /public", "blue");
    edge.blue.take_requests();
    for path in ["/admin", "/public/../admin", "/public/%2e%2E/admin", "/%61dmin"] {
        assert_eq!(
            client.outcome(&format!("GET {path}"), &["x-claims: forged"]),
            REFUSED,
            "{path}"
        );
    }
    // Backends disagree about these paths, so the gateway may also reject them as ambiguous.
    for path in ["//admin", "/public/..%2fadmin"] {
        let status = client.send(&format!("GET {path}"), &[]).status();
        assert!(matches!(status, 400 | 403), "{path}: {status}");
    }
    assert!(edge.blue.take_requests().is_empty());

    let valid = claims("acme", "admin");
    assert_eq!(
        client.outcome("GET /admin", &[&bearer(&issuer, &valid), "x-claims: forged"]),
        "blue"
    );
    let request = edge.blue.take_last_request();
    assert_eq!(request.header_values("x-claims"), [URL_SAFE_NO_PAD.encode(valid.to_string())]);
    assert_eq!(client.outcome("GET /public", &["x-claims: forged"]), "blue");
    let request = edge.blue.take_last_request();
    assert!(request.header_values("x-claims").is_empty(), "{request:?}");
}

pub(super) fn cors_allows_only_listed_origins(edge: &mut Edge) {
    let policy = json!({
        "AllowOrigins": ["https://*.shop.test"], "AllowMethods": ["GET", "PUT"],
        "AllowHeaders": ["x-cart"], "ExposeHeaders": ["x-total"],
        "AllowCredentials": true, "MaxAge": "10m",
    });
    let client = edge.serve("cors", json!({}), &[filtered_rule("/", json!({ "CORS": policy }))]);
    client.wait_for_outcome("GET /", "blue");
    edge.blue.take_requests();
    for (origin, is_listed) in [("https://app.shop.test", true), ("https://other.test", false)] {
        let if_listed = |value: &'static str| Vec::from_iter(is_listed.then_some(value));
        let origin_header = format!("origin: {origin}");
        let headers = [origin_header.as_str(), "access-control-request-method: PUT"];
        let preflight = client.start_request("OPTIONS /", &headers).read_head().unwrap();
        assert!(!is_listed || (200..300).contains(&preflight.status()), "{preflight:?}");
        for (name, value) in [
            ("access-control-allow-origin", origin),
            ("access-control-allow-methods", "GET, PUT"),
            ("access-control-allow-headers", "x-cart"),
            ("access-control-allow-credentials", "true"),
            ("access-control-max-age", "600"),
        ] {
            assert_eq!(preflight.header_values(name), if_listed(value), "{origin} {name}");
        }
        assert!(edge.blue.take_requests().is_empty(), "the preflight request was forwarded");

        let mut connection = client.start_request("GET /", &[&origin_header, INTERCEPT]);
        let (_, mut server) = edge.blue.intercepted_request();
        server.send_response_head(204, &["access-control-allow-origin: *"]);
        let response = connection.read_head().unwrap();
        assert_eq!(response.header_values("access-control-allow-origin"), if_listed(origin));
        assert_eq!(response.header_values("access-control-expose-headers"), if_listed("x-total"));
        assert_eq!(response.header_values("vary"), ["origin"]);
    }
}

pub(super) fn errors_reveal_no_internal_details(edge: &mut Edge) {
    edge.mesh.start_sidecar("internal-stopped", "stopped", ports::free(), 1);
    let rules = [prefix_rule("/a", "internal-stopped"), prefix_rule("/b", "internal-missing")];
    let client = edge.serve("errors", json!({}), &rules);
    let assert_hides_details = |request: &str, outcome: &str| {
        client.wait_for_outcome(request, outcome);
        let response = client.send(request, &[]);
        let shown = format!("{:?} {}", response.headers, String::from_utf8_lossy(&response.body));
        for detail in ["127.0.0.1", "internal-", "spiffe", ".consul", "os error"] {
            assert!(!shown.contains(detail), "{request}: {shown}");
        }
    };
    // The destination's sidecar makes the first response, and the gateway makes the others.
    assert_hides_details("GET /a", "503 dial_failed");
    assert_hides_details("GET /b", "503 no_endpoints");
    assert_hides_details("GET /c", "404 no_route");
}
