//! A mesh that the team `blog` shares with `shop` and `orders`.

use std::time::Duration;

use lictor_config::{RuntimeConfig, source::Secret};
use lictor_core::state::Topic;
use serde_json::{Value, json};

use super::super::{TestAgent, TestResponse, acl::ROOT_TOKEN};

pub(super) const ORDERS_ADDRESS: &str = "192.0.2.10";
pub(super) const PAYMENTS_ADDRESS: &str = "192.0.2.20";
/// The capitalized names are those of other teams.
const BLOG_RULES: &str = r#"
    service_prefix "blog" { policy = "write" intentions = "write" }
    service "Orders" { policy = "write" intentions = "write" }
    service "Payments" { policy = "write" intentions = "write" }
    service "Remote" { policy = "write" }
    service "Cron" { policy = "write" }
    service "wiki" { policy = "write" }
    service "report.prod" { policy = "write" }
    service_prefix "" { policy = "read" }
    node "blog-vm" { policy = "write" }
    node_prefix "" { policy = "read" }"#;

/// The method with the path, and the body.
pub(super) type Write = (String, Value);

pub(super) struct SharedMesh {
    pub(super) agent: TestAgent,
    pub(super) blog: String,
}

impl SharedMesh {
    pub(super) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub(super) async fn start_with(edit: impl FnOnce(&mut RuntimeConfig)) -> Self {
        let agent = TestAgent::start_with(|config| {
            (config.acl.enabled, config.acl.default_allow) = (true, false);
            config.acl.initial_management = Some(Secret::new(ROOT_TOKEN.to_owned()));
            edit(config);
        })
        .await;
        agent.wait_for_management_token(ROOT_TOKEN).await;
        let is_ready = agent.running.agent().store.wait_for(|state, topics| {
            topics.add(Topic::Roots);
            topics.add(Topic::Replication);
            (state.ca.is_some() && state.cluster.access_defaults.servers.is_some()).then_some(())
        });
        tokio::time::timeout(Duration::from_secs(20), is_ready).await.unwrap();
        let mesh = Self { blog: agent.create_token_with_rules("blog", BLOG_RULES).await, agent };
        for write in instances().into_iter().chain(entries()) {
            mesh.expect(ROOT_TOKEN, &write, None).await;
        }
        mesh
    }

    pub(super) async fn send(&self, token: &str, (request, body): &Write) -> TestResponse {
        self.agent
            .as_bearer(
                token,
                request,
                if body.is_null() { String::new() } else { body.to_string() },
            )
            .await
    }

    /// Expects a refusal by `rule`, or else success.
    pub(super) async fn expect(&self, token: &str, write: &Write, rule: Option<&str>) {
        let response = self.send(token, write).await;
        let refusal = if write.0.ends_with("/txn") { 409 } else { 403 };
        let (text, status) = (response.text(), rule.map_or(200, |_| refusal));
        assert!(
            response.status == status && text.contains(rule.unwrap_or_default()),
            "{} {:.300}: {text}",
            write.0,
            write.1.to_string()
        );
    }
}

pub(super) fn entry(kind: &str, name: &str, mut fields: Value) -> Write {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    ("PUT /v1/config".to_owned(), fields)
}

pub(super) fn proxy(name: &str, service: &str) -> Value {
    json!({"Kind": "connect-proxy", "Service": name, "Port": 21000, "Proxy": {"DestinationServiceName": service}})
}

pub(super) fn direct_proxy(service: &str) -> Value {
    let mut instance = proxy(&format!("{service}-direct"), service);
    instance["Address"] = ORDERS_ADDRESS.into();
    instance["Proxy"]["TransparentProxy"]["DialedDirectly"] = true.into();
    instance
}

/// Returns the three requests that can register an instance.
pub(super) fn registrations(instance: &Value) -> [Write; 3] {
    let (mut in_transaction, mut local) = (instance.clone(), instance.clone());
    in_transaction["ID"] = format!("{}-2", instance["Service"].as_str().unwrap()).into();
    local["Name"] = local.as_object_mut().unwrap().remove("Service").unwrap();
    [
        on_node("blog-vm", instance),
        (
            "PUT /v1/txn".to_owned(),
            json!([{"Service": {"Verb": "set", "Node": "blog-vm", "Service": in_transaction}}]),
        ),
        ("PUT /v1/agent/service/register".to_owned(), local),
    ]
}

pub(super) fn on_node(node: &str, instance: &Value) -> Write {
    (
        "PUT /v1/catalog/register".to_owned(),
        json!({"Node": node, "Address": "192.0.2.1", "Service": instance}),
    )
}

fn instances() -> Vec<Write> {
    let mut shop = proxy("shop-proxy", "shop");
    shop["Proxy"]["Mode"] = "transparent".into();
    let gateways = [("api", "edge"), ("terminating", "egress"), ("mesh", "mesh-gateway")].map(
        |(kind, name)| json!({"Kind": format!("{kind}-gateway"), "Service": name, "Port": 8443}),
    );
    let others = [shop, direct_proxy("orders"), proxy("orders-v2-proxy", "orders-v2")];
    let mut writes = Vec::from_iter(others.iter().chain(&gateways).map(|it| on_node("shared", it)));
    writes.push(on_node("blog-vm", &proxy("blog-proxy", "blog")));
    writes.push(("PUT /v1/internal/qualified-namespaces/prod".to_owned(), Value::Null));
    writes
}

fn entries() -> Vec<Write> {
    let allow = |name| json!({"Name": name, "Action": "allow"});
    let destination = |address| json!({"Destination": {"Addresses": [address], "Port": 80}});
    let route = |name, filters| {
        let rules = json!([{"Services": [{"Name": name}], "Filters": filters}]);
        entry(
            "http-route",
            name,
            json!({"Parents": [{"Name": "edge"}], "Hostnames": [name], "Rules": rules}),
        )
    };
    let authorization = json!({"Name": "builtin/ext-authz", "Required": true,
        "Arguments": {"Config": {"HttpService": {"Target": {"URI": "127.0.0.1:1"}}}}});
    vec![
        entry("proxy-defaults", "global", json!({"Config": {"protocol": "http"}})),
        entry("jwt-provider", "login", json!({"JSONWebKeySet": {"Local": {"Filename": "/keys"}}})),
        entry(
            "api-gateway",
            "edge",
            json!({"Listeners": [{"Name": "l", "Port": 80, "Protocol": "http"}]}),
        ),
        route("blog", json!({})),
        route("orders", json!({"JWT": {"Providers": [{"Name": "login"}]}})),
        entry(
            "service-splitter",
            "orders",
            json!({"Splits": [{"Weight": 90}, {"Weight": 10, "Service": "orders-v2"}]}),
        ),
        entry("service-intentions", "*", json!({"Sources": [allow("edge"), allow("shop")]})),
        entry("service-intentions", "orders", json!({"Sources": [allow("shop"), allow("cron")]})),
        entry("service-intentions", "remote", json!({"Sources": [allow("shop")]})),
        entry("service-defaults", "payments", destination(PAYMENTS_ADDRESS)),
        entry("service-defaults", "blog-feed", destination("192.0.2.30")),
        entry("service-defaults", "wiki", json!({"EnvoyExtensions": [authorization]})),
        entry("terminating-gateway", "egress", json!({"Services": [{"Name": "*"}]})),
    ]
}
