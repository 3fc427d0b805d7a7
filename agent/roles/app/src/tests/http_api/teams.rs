//! The security rules for the writes of one team.

mod alias_checks;
mod fixture;
mod random_writes;
mod report;
mod secrets;

use lictor_config::runtime::Quotas;
use serde_json::{Value, json};

use self::fixture::{SharedMesh, Write, direct_proxy, entry, on_node, proxy, registrations};
use super::acl::ROOT_TOKEN;

fn request(line: &str) -> Write {
    (line.to_owned(), Value::Null)
}

/// Returns each request of the team `blog` with the rule that it breaks.
fn takeovers() -> Vec<(&'static str, Write)> {
    let source = json!({"Sources": [{"Name": "blog", "Action": "allow"}]});
    let exact = "/v1/connect/intentions/exact?source=shop&destination=Orders";
    let mut all = vec![
        ("name-spelling", entry("service-intentions", "Orders", source)),
        ("name-spelling", entry("service-router", "Orders", json!({}))),
        ("name-spelling", request("DELETE /v1/config/service-splitter/Orders")),
        ("name-spelling", request("DELETE /v1/config/service-defaults/Payments")),
        ("name-spelling", (format!("PUT {exact}"), json!({"Action": "deny"}))),
        ("name-spelling", request(&format!("DELETE {exact}"))),
        ("name-spelling", request("GET /v1/agent/connect/ca/leaf/Orders")),
        ("name-spelling", entry("service-resolver", "Remote", json!({}))),
        ("linked-destination", entry("service-defaults", "blog-feed", json!({}))),
        ("linked-destination", request("DELETE /v1/config/service-defaults/blog-feed")),
        ("linked-destination", request("DELETE /v1/config/service-defaults/blog-feed?cas=9999")),
    ];
    for instance in [json!({"Service": "Orders"}), proxy("blog-x", "Orders")] {
        all.extend(registrations(&instance).map(|it| ("name-spelling", it)));
    }
    all
}

/// Returns the requests that only an administrator may make.
fn overreaches() -> Vec<(&'static str, Write)> {
    let mut all = vec![
        ("entry-spelling", request("GET /v1/agent/connect/ca/leaf/Cron")),
        ("reserved-suffix", request("GET /v1/agent/connect/ca/leaf/blog-job.prod")),
        ("reserved-suffix", entry("service-defaults", "blog-job.prod", json!({}))),
        ("required-authorization", request("DELETE /v1/config/service-defaults/wiki")),
    ];
    for (rule, instance) in [
        ("mesh-gateways", json!({"Kind": "mesh-gateway", "Service": "blog-gateway", "Port": 1})),
        ("direct-address", direct_proxy("blog")),
    ] {
        all.extend(registrations(&instance).map(|it| (rule, it)));
    }
    all
}

#[tokio::test]
async fn refuses_what_reaches_beyond_the_team() {
    let mesh = SharedMesh::start().await;
    for (rule, write) in takeovers().into_iter().chain(overreaches()) {
        mesh.expect(&mesh.blog, &write, Some(rule)).await;
    }
    mesh.agent.stop().await;
}

#[tokio::test]
async fn accepts_owners_administrators_and_exceptions() {
    let mesh = SharedMesh::start_with(|config| {
        config.security.mesh_gateways = Some(["blog-gateway".to_owned()].into());
    })
    .await;
    let own = [
        json!({"Service": "blog-API"}),
        json!({"Kind": "mesh-gateway", "Service": "blog-gateway", "Port": 1}),
    ];
    for write in own.iter().flat_map(registrations).chain([
        entry("service-defaults", "blog-api", json!({})),
        entry("service-resolver", "blog", json!({"Redirect": {"Service": "blog-v2"}})),
        request("GET /v1/agent/connect/ca/leaf/report.prod"),
    ]) {
        mesh.expect(&mesh.blog, &write, None).await;
    }
    for (_, write) in overreaches() {
        mesh.expect(ROOT_TOKEN, &write, None).await;
    }
    mesh.agent.stop().await;
}

#[tokio::test]
async fn guarded_team_cannot_claim_a_public_canary() {
    let mesh = SharedMesh::start().await;
    let rules = r#"service "orders" { policy = "write" } service_prefix "" { policy = "read" }"#;
    let orders = mesh.agent.create_token_with_rules("orders", rules).await;
    let failover =
        |name| entry("service-resolver", name, json!({"Failover": {"*": {"Service": "blog-v2"}}}));
    mesh.expect(&mesh.blog, &failover("blog"), None).await;
    mesh.expect(&orders, &failover("orders"), Some("gateway-jwt")).await;
    mesh.agent.stop().await;
}

#[tokio::test]
async fn route_that_stops_the_calls_of_a_split_gets_a_warning() {
    let mesh = SharedMesh::start().await;
    let splits = json!({"Splits": [{"Weight": 50}, {"Weight": 50, "Service": "blog-v2"}]});
    mesh.expect(&mesh.blog, &entry("service-splitter", "blog", splits), None).await;
    for (prefix, is_refused) in [("/", false), ("/preview", true)] {
        let matches = json!([{"Path": {"Match": "prefix", "Value": prefix}}]);
        let rules = json!([{"Matches": matches, "Services": [{"Name": "blog-v2"}]}]);
        let route = json!({"Parents": [{"Name": "edge"}], "Hostnames": ["next"], "Rules": rules});
        let response = mesh.send(ROOT_TOKEN, &entry("http-route", "preview", route)).await;
        let warning = response.header("x-lictor-warning").unwrap_or_default();
        assert_eq!(warning.contains("gateway-conditions"), is_refused, "{warning}");
    }
    mesh.agent.stop().await;
}

#[tokio::test]
async fn entries_of_one_token_have_a_share() {
    let mesh = SharedMesh::start().await;
    let large = |number| {
        let source = json!({"Name": "shop", "Action": "allow", "Description": "x".repeat(500)});
        let mut sources = vec![source; 800];
        (0..).zip(&mut sources).for_each(|(at, it)| it["Name"] = format!("caller-{at}").into());
        entry("service-intentions", &format!("blog-{number}"), json!({"Sources": sources}))
    };
    for number in 0..20 {
        mesh.expect(ROOT_TOKEN, &large(number), None).await;
    }
    mesh.expect(&mesh.blog, &large(20), Some("entry-share")).await;
    for number in 0..6 {
        mesh.expect(
            &mesh.blog,
            &request(&format!("DELETE /v1/config/service-intentions/blog-{number}")),
            None,
        )
        .await;
    }
    mesh.expect(&mesh.blog, &large(20), None).await;
    mesh.agent.stop().await;
}

#[tokio::test]
async fn one_token_cannot_use_up_a_quota() {
    fn register(body: Value) -> Write {
        ("PUT /v1/catalog/register".to_owned(), body)
    }
    let writes: [fn(&str, &str) -> Write; 5] = [
        |_, name| (format!("PUT /v1/kv/{name}"), "x".repeat(900).into()),
        |team, name| on_node(team, &json!({"Service": name})),
        |team, name| {
            register(
                json!({"Node": team, "SkipNodeUpdate": true, "Check": {"CheckID": name, "Name": name}}),
            )
        },
        |_, name| register(json!({"Node": name, "Address": "192.0.2.1"})),
        |team, _| ("PUT /v1/session/create".to_owned(), json!({"Node": team, "NodeChecks": []})),
    ];
    let quotas = Quotas { kv_bytes: 30_000, nodes: 30, services: 30, checks: 30, sessions: 30 };
    let mesh = SharedMesh::start_with(|config| config.limits.quotas = quotas).await;
    let rules = |team| {
        ["key", "service", "node", "session"]
            .map(|it| format!("{it}_prefix {team:?} {{ policy = \"write\" }}\n"))
            .concat()
    };
    let large = mesh.agent.create_token_with_rules("large", &rules("large")).await;
    let small = mesh.agent.create_token_with_rules("small", &rules("small")).await;
    for write in writes {
        let mut count = 0;
        let refusal = loop {
            let response = mesh.send(&large, &write("large", &format!("large-{count}"))).await;
            count += 1;
            if response.status != 200 || count > 30 {
                break response.text().to_string();
            }
        };
        assert!(count > 15 && refusal.contains("limits.quotas"), "{count}: {refusal}");
        assert!(refusal.contains("quota-share"), "{refusal}");
        mesh.expect(&small, &write("small", "small-1"), None).await;
        mesh.expect(ROOT_TOKEN, &write("large", "large-root"), None).await;
    }
    let local = ("PUT /v1/agent/service/register".to_owned(), json!({"Name": "large-local"}));
    mesh.expect(&large, &local, Some("quota-share")).await;
    mesh.agent.stop().await;
}

#[tokio::test]
async fn http_api_issues_tickets_but_rejects_them() {
    let mesh = SharedMesh::start().await;
    let sidecar = json!({"Name": "blog-x", "Kind": "connect-proxy", "Port": 21000, "Proxy": {"DestinationServiceName": "blog"}});
    mesh.send(ROOT_TOKEN, &("PUT /v1/agent/service/register".to_owned(), sidecar)).await;
    let read = request("GET /v1/agent/service/blog-x?proxy-ticket");
    let issued: Value = mesh.send(ROOT_TOKEN, &read).await.json();
    let refused = mesh.send(issued["Ticket"].as_str().unwrap(), &read).await;
    assert!(refused.text().contains("ACL not found"));
    mesh.agent.stop().await;
}

#[tokio::test]
async fn bootstrap_overrides_need_the_agents_exception() {
    for is_allowed in [false, true] {
        let mesh =
            SharedMesh::start_with(|config| config.connect.allows_bootstrap_overrides = is_allowed)
                .await;
        let mut traced = proxy("blog-x", "blog");
        traced["Proxy"]["Config"] = json!({"envoy_extra_static_clusters_json": "{}"});
        let [_, _, local] = registrations(&traced);
        mesh.expect(ROOT_TOKEN, &local, None).await;
        mesh.expect(ROOT_TOKEN, &on_node("agent-one", &traced), None).await;
        let read = request("GET /v1/agent/service/blog-x?envoy-bootstrap");
        let rules: Value = mesh.send(&mesh.blog, &read).await.json();
        assert_eq!(rules, json!({"IsBootstrapRestricted": !is_allowed}));
        let report = mesh.send(ROOT_TOKEN, &request("GET /v1/internal/security")).await;
        assert_eq!(report.text().contains("envoy-bootstrap"), !is_allowed, "{}", report.text());
        mesh.agent.stop().await;
    }
}
