use lictor_api::types::config_entry::ConfigEntry;
use serde_json::json;

use super::*;

#[tokio::test]
async fn ingress_host_that_the_certificate_omits_gets_a_warning() {
    let agent = TestAgent::start().await;
    let defaults = r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#;
    agent.check("PUT /v1/config", defaults, 200, &[], "true").await;
    for has_tls in [false, true] {
        let services = json!([{"Name": "web", "Hosts": ["shop.test", "localhost:8080"]}]);
        let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "TLS": {"Enabled": has_tls},
            "Listeners": [{"Port": 8080, "Protocol": "http", "Services": services}]});
        let written = agent.send("PUT /v1/config", entry.to_string()).await;
        assert_eq!(written.status, 200, "{}", written.text());
        let warning = written.header("x-lictor-warning").unwrap_or_default();
        let expected = r#"certificate: "localhost:8080" (it could identify a server or an agent"#;
        assert_eq!(warning.contains(expected), has_tls, "{warning}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn intentions_are_written_read_and_deleted() {
    let agent = TestAgent::start().await;
    let entry = r#"{"Kind":"service-intentions","Name":"api","Sources":[{"Name":"web","Action":"allow","Precedence":9,"Type":"consul"}],"CreateIndex":N,"ModifyIndex":N}"#;
    let list = format!("[{entry}]");
    let missing = "Config entry not found for \"service-intentions\" / \"api\"";
    for (request, body, status, expected) in [
        ("GET /v1/config/service-intentions/api", "", 404, missing),
        ("GET /v1/config/service-intentions", "", 200, "[]"),
        ("DELETE /v1/config/service-intentions/api", "", 200, "{}"),
        (
            "PUT /v1/config",
            r#"{"kind":"service-intentions","name":"api","sources":[{"name":"web","action":"allow"}]}"#,
            200,
            "true",
        ),
        ("GET /v1/config/service-intentions/api", "", 200, entry),
        ("GET /v1/config/service-intentions", "", 200, &list),
        (
            "PUT /v1/config?cas=0",
            r#"{"Kind":"service-intentions","Name":"api","Sources":[{"Name":"web","Action":"deny"}]}"#,
            200,
            "false",
        ),
        ("DELETE /v1/config/service-intentions/api?cas=1", "", 200, "false"),
        ("DELETE /v1/config/service-intentions/api", "", 200, "{}"),
        ("GET /v1/config/service-intentions/api", "", 404, missing),
        ("GET /v1/config/service-defaults", "", 200, "[]"),
        ("GET /v1/config/", "", 404, "Must provide either a kind or both kind and name"),
        ("DELETE /v1/config/x", "", 404, "Must provide both a kind and name to delete"),
    ] {
        agent.check(request, body, status, &[], expected).await;
    }
    agent.stop().await;
}

#[tokio::test]
async fn route_status_wakes_blocking_queries_and_is_ignored_in_writes() {
    let agent = TestAgent::start().await;
    let route = r#"{"Kind":"tcp-route","Name":"db","Parents":[{"Name":"edge"}],
        "Services":[{"Name":"db"}]}"#;
    agent.check("PUT /v1/config", route, 200, &[], "true").await;
    let unbound = agent.get("/v1/config/tcp-route/db").await;
    assert_eq!(unbound.json()["Status"]["Conditions"][1]["Reason"], "GatewayNotFound");

    let blocked = format!("/v1/config/tcp-route/db?index={}&wait=60s", unbound.index());
    let (bound, ()) = tokio::join!(agent.get(&blocked), async {
        agent.wait_for_blocked_query().await;
        let gateway = r#"{"Kind":"api-gateway","Name":"edge",
            "Listeners":[{"Name":"db","Port":5432,"Protocol":"tcp"}]}"#;
        agent.check("PUT /v1/config", gateway, 200, &[], "true").await;
    });
    assert_eq!(bound.json()["Status"]["Conditions"][1]["Reason"], "Bound");
    assert!(bound.index() > unbound.index());
    let filter = "Status.Conditions.Reason==Bound";
    let listed = agent.get(&format!("/v1/config/tcp-route?filter={filter}")).await;
    assert_eq!(listed.json(), json!([bound.json()]));

    let write = format!("PUT /v1/config?cas={}", bound.json()["ModifyIndex"]);
    agent.check(&write, bound.text(), 200, &[], "true").await;
    assert_eq!(agent.get("/v1/config/tcp-route/db").await.json(), bound.json());
    agent.stop().await;
}

#[tokio::test]
async fn converts_hcl_entry_to_json_without_storing_it() {
    let agent = TestAgent::start().await;
    let request = "POST /v1/internal/ui/parse-config-entry";
    let hcl = "\u{feff}kind = \"service-intentions\"\r\nname = \"api\"\r\n\
               sources = [{ name = \"web\", action = \"allow\" }]\r\n";
    let json = agent.send(request, hcl.to_owned()).await.text().to_string();
    agent.check("GET /v1/config/service-intentions", "", 200, &[], "[]").await;
    agent.check("PUT /v1/config", &json, 200, &[], "true").await;
    let stored = r#"{"Kind":"service-intentions","Name":"api","Sources":[{"Name":"web","Action":"allow","Precedence":9,"Type":"consul"}],"CreateIndex":N,"ModifyIndex":N}"#;
    agent.check("GET /v1/config/service-intentions/api", "", 200, &[], stored).await;

    for (text, expected) in [
        ("kind = \"mesh\"\nname = ]".to_owned(), "at line 2 column 8"),
        ("#".repeat(200_000), "the entry has 200000 bytes"),
    ] {
        let response = agent.send(request, text).await;
        assert_eq!(response.status, 400, "{}", response.text());
        assert!(response.text().contains(expected), "{}", response.text());
    }
    agent.stop().await;
}

#[tokio::test]
async fn rejects_invalid_entry() {
    let agent = TestAgent::start().await;
    let sources = |sources: &str| {
        format!(r#"{{"Kind":"service-intentions","Name":"api","Sources":{sources}}}"#)
    };
    for (body, status, expected) in [
        ("{}".to_owned(), 400, "Payload does not contain a kind/Kind key"),
        ("[]".to_owned(), 400, "Payload does not contain a kind/Kind key"),
        (r#"{"Kind":"x"}"#.to_owned(), 400, "decoding failed: invalid config entry kind: x"),
        (sources("1"), 400, "Request decoding failed: "),
        (sources("[]"), 500, "At least one source is required"),
        (sources(r#"[{"Action":"allow"}]"#), 500, "Sources[0].Name is required"),
        (sources(r#"[{"Name":"a*","Action":"allow"}]"#), 500, "Sources[0].Name: wildcard"),
        (sources(r#"[{"Name":"a"}]"#), 500, "Sources[0].Action must be set to 'allow' or 'deny'"),
        (sources(r#"[{"Name":"a","Action":"maybe"}]"#), 500, "Sources[0].Action must be set to"),
        (
            sources(r#"[{"Name":"a","Action":"deny"},{"Name":"a","Action":"allow"}]"#),
            500,
            "Sources[1] defines \"a\" more than once",
        ),
    ] {
        let answer = agent.send("PUT /v1/config", body.clone()).await;
        assert_eq!(answer.status, status, "{body}: {}", answer.text());
        assert!(answer.text().contains(expected), "{body}: {}", answer.text());
    }
    assert_eq!(agent.get("/v1/config/service-intentions").await.text(), "[]");
    agent.stop().await;
}

#[tokio::test]
async fn entry_names_are_case_insensitive() {
    let agent = TestAgent::start().await;
    let put = |name: &str, source: &str, action: &str| {
        format!(
            r#"{{"Kind":"service-intentions","Name":"{name}","Sources":[{{"Name":"{source}","Action":"{action}"}}]}}"#
        )
    };
    agent.check("PUT /v1/config", &put("DB", "Web", "deny"), 200, &[], "true").await;
    let stored = r#"{"Kind":"service-intentions","Name":"DB","Sources":[{"Name":"Web","Action":"deny","Precedence":9,"Type":"consul"}],"CreateIndex":N,"ModifyIndex":N}"#;
    for name in ["db", "DB", "Db"] {
        let get = format!("GET /v1/config/service-intentions/{name}");
        agent.check(&get, "", 200, &[], stored).await;
    }
    agent.check("PUT /v1/config?cas=0", &put("dB", "web", "allow"), 200, &[], "false").await;
    agent.check("PUT /v1/config", &put("dB", "api", "allow"), 200, &[], "true").await;
    let list = agent.get("/v1/config/service-intentions").await.json();
    assert_eq!(list.as_array().map(Vec::len), Some(1), "{list}");

    let twice = r#"{"Kind":"service-intentions","Name":"db","Sources":[{"Name":"web","Action":"deny"},{"Name":"WEB","Action":"allow"}]}"#;
    let text = "Sources[1] defines \"WEB\" more than once";
    agent.check("PUT /v1/config", twice, 500, &[], text).await;

    agent.check("DELETE /v1/config/service-intentions/DB", "", 200, &[], "{}").await;
    agent.check("GET /v1/config/service-intentions", "", 200, &[], "[]").await;
    agent.stop().await;
}

#[tokio::test]
async fn entries_round_trip_in_consul_format() {
    let agent = TestAgent::start().await;
    let web = r#"{"Kind":"service-defaults","Name":"Web","Protocol":"http","TransparentProxy":{},"MeshGateway":{},"Expose":{},"Meta":{"team":"x"},"CreateIndex":N,"ModifyIndex":N}"#;
    let api = r#"{"Kind":"service-defaults","Name":"api","Protocol":"","TransparentProxy":{},"MeshGateway":{},"Expose":{},"CreateIndex":N,"ModifyIndex":N}"#;
    let mesh = r#"{"Kind":"mesh","TransparentProxy":{"MeshDestinationsOnly":true},"CreateIndex":N,"ModifyIndex":N}"#;
    let (all, one) = (format!("[{api},{web}]"), format!("[{web}]"));
    let missing = "Config entry not found for \"service-defaults\" / \"web\"";
    for (request, body, status, expected) in [
        (
            "PUT /v1/config",
            r#"{"kind":"service-defaults","name":"Web","protocol":"HTTP","meta":{"team":"x"}}"#,
            200,
            "true",
        ),
        ("PUT /v1/config", r#"{"Kind":"service-defaults","Name":"api"}"#, 200, "true"),
        (
            "PUT /v1/config",
            r#"{"kind":"mesh","transparent_proxy":[{"mesh_destinations_only":true}]}"#,
            200,
            "true",
        ),
        ("GET /v1/config/service-defaults/web", "", 200, web),
        ("GET /v1/config/mesh/mesh", "", 200, mesh),
        ("GET /v1/config/service-defaults", "", 200, &all),
        ("GET /v1/config/service-defaults?filter=Meta.team==x", "", 200, &one),
        ("PUT /v1/config?cas=0", r#"{"Kind":"service-defaults","Name":"api"}"#, 200, "false"),
        ("DELETE /v1/config/service-defaults/WEB?cas=1", "", 200, "false"),
        ("DELETE /v1/config/service-defaults/WEB", "", 200, "{}"),
        ("GET /v1/config/service-defaults/web", "", 404, missing),
    ] {
        agent.check(request, body, status, &[], expected).await;
    }
    for (body, text) in [
        (
            r#"{"Kind":"service-resolver","Name":"web","Subsets":{"v1":{"Filter":"=="}}}"#,
            "Filter for subset \"v1\" is not a valid expression: ",
        ),
        (r#"{"Kind":"proxy-defaults","Name":"x"}"#, "invalid name (\"x\"), only \"global\""),
    ] {
        let answer = agent.send("PUT /v1/config", body).await;
        assert_eq!(answer.status, 500, "{body}");
        assert!(answer.text().starts_with(text), "{}", answer.text());
    }
    let bound = r#"{"Kind":"bound-api-gateway","Name":"x"}"#;
    let refusal = "Permission denied: only writeable by controller";
    agent.check("PUT /v1/config", bound, 403, &[], refusal).await;
    let answer = agent.get("/v1/config/service-defaults?filter=Bogus==1").await;
    assert_eq!(answer.status, 500, "{}", answer.text());
    agent.stop().await;
}

#[tokio::test]
async fn writes_bootstrap_entries_in_new_cluster() {
    let agent = TestAgent::start_with(|config| {
        let entry = json!({"kind": "service-defaults", "name": "web", "protocol": "http"});
        config.connect.bootstrap_entries = vec![ConfigEntry::read(entry).unwrap()];
    })
    .await;
    let written = agent.get("/v1/config/service-defaults/web?index=1&wait=20s").await;
    assert_eq!(written.json()["Protocol"], "http");
    agent.stop().await;
}

#[tokio::test]
async fn unapplied_entries_are_written_with_a_warning_and_listed() {
    let agent = TestAgent::start().await;
    let put = async |path: &str, body: &str| {
        let answer = agent.send(&format!("PUT {path}"), body.to_owned()).await;
        (answer.text().trim().to_owned(), answer.header("x-lictor-warning").map(str::to_owned))
    };
    let defaults = r#"{"Kind":"service-defaults","Name":"db","Protocol":"http"}"#;
    assert_eq!(put("/v1/config", defaults).await, ("true".to_owned(), None));
    let empty = agent.get("/v1/internal/unapplied-config").await;
    assert_eq!(empty.json()["Entries"], json!([]));

    let mesh = r#"{"Kind":"mesh","ValidateClusters":true}"#;
    let warning = "ValidateClusters is stored but not applied: neither lictor's sidecar nor Envoy \
                   receives such settings";
    assert_eq!(put("/v1/config", mesh).await, ("true".to_owned(), Some(warning.to_owned())));
    assert_eq!(put("/v1/config?cas=0", mesh).await, ("false".to_owned(), None));
    let gateway = r#"{"Kind":"terminating-gateway","Name":"out"}"#;
    assert_eq!(put("/v1/config", gateway).await, ("true".to_owned(), None));
    let splitter = r#"{"Kind":"service-splitter","Name":"db","Splits":[{"Weight":100}]}"#;
    assert_eq!(put("/v1/config", splitter).await, ("true".to_owned(), None));

    let report = agent.get("/v1/internal/unapplied-config").await;
    assert!(report.index() > empty.index());
    let expected = json!([
        {"Kind": "mesh", "Name": "mesh", "Partial": true, "Warning": warning},
    ]);
    assert_eq!(report.json()["Entries"], expected);
    agent.stop().await;
}

#[tokio::test]
async fn mistakes_against_the_catalog_get_a_warning_and_empty_targets_are_listed() {
    let agent = TestAgent::start().await;
    for service in [
        json!({"Service": "web"}),
        json!({"Kind": "connect-proxy", "Service": "web-sidecar-proxy", "Port": 21000,
            "Meta": {"version": "v1"}, "Proxy": {"DestinationServiceName": "web"}}),
    ] {
        let registration = json!({"Node": "n", "Address": "192.0.2.1", "Service": service});
        agent.check("PUT /v1/catalog/register", &registration.to_string(), 200, &[], "true").await;
    }
    for (filter, count) in [("Service.Meta.Version == v1", 1), ("Service.Meta.version == v1", 0)] {
        let resolver = json!({"Kind": "service-resolver", "Name": "web", "DefaultSubset": "v1",
            "Subsets": {"v1": {"Filter": filter}}});
        let written = agent.send("PUT /v1/config", resolver.to_string()).await;
        let warning = written.header("x-lictor-warning").unwrap_or_default();
        assert_eq!(warning.matches(r#"write "Service.Meta.version""#).count(), count, "{warning}");
        let listed = agent.get("/v1/internal/empty-targets").await.json();
        assert_eq!(listed.as_array().map(Vec::len), Some(count), "{listed}");
    }
    let request = "PUT /v1/connect/intentions/exact?source=wbe&destination=db";
    let written = agent.send(request, r#"{"Action":"deny"}"#).await;
    assert!(written.header("x-lictor-warning").unwrap().ends_with(r#"did you mean "web"?"#));
    agent.stop().await;
}

#[tokio::test]
async fn intention_endpoints_show_and_keep_the_jwt_requirement() {
    let agent = TestAgent::start().await;
    let jwt = json!({"Providers": [{"Name": "okta"}]});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}),
        json!({"Kind": "jwt-provider", "Name": "okta",
            "JSONWebKeySet": {"Local": {"Filename": "keys.json"}}}),
        json!({"Kind": "service-intentions", "Name": "db", "JWT": jwt,
            "Sources": [{"Name": "web", "Action": "allow"}]}),
    ] {
        agent.check("PUT /v1/config", &entry.to_string(), 200, &[], "true").await;
    }
    let path = "/v1/connect/intentions/exact?source=api&destination=db";
    let put = format!("PUT {path}");
    agent.check(&put, r#"{"Action":"allow"}"#, 200, &[], "true").await;
    let mut intention = agent.get(path).await.json();
    assert_eq!(intention["JWT"], jwt);
    agent.check(&put, &intention.to_string(), 200, &[], "true").await;
    intention["JWT"]["Providers"][0]["Name"] = "other".into();
    let changed = agent.send(&put, intention.to_string()).await;
    assert!(changed.text().starts_with("JWT cannot be changed here"), "{}", changed.text());
    assert_eq!(agent.get("/v1/config/service-intentions/db").await.json()["JWT"], jwt);
    agent.stop().await;
}

#[tokio::test]
async fn a_required_envoy_extension_is_rejected_on_every_path() {
    let agent = TestAgent::start().await;
    let extensions = json!([{"Name": "builtin/ext-authz", "Required": true}]);
    let entry = |kind, name| json!({"Kind": kind, "Name": name, "EnvoyExtensions": extensions});
    let proxy = json!({"DestinationServiceName": "web", "EnvoyExtensions": extensions});
    let local = json!({"Kind": "connect-proxy", "Name": "p", "Port": 1, "Proxy": proxy});
    let sidecar = json!({"Name": "web", "Connect": {"SidecarService": {"Proxy": proxy}}});
    let service = json!({"Kind": "connect-proxy", "Service": "p", "Port": 1, "Proxy": proxy});
    let row = json!({"Node": "n", "Address": "127.0.0.1", "Service": service});
    let txn = json!([{"Service": {"Verb": "set", "Node": "n", "Service": service}}]);
    for (path, body) in [
        ("/v1/config", entry("service-defaults", "web")),
        ("/v1/config", entry("proxy-defaults", "global")),
        ("/v1/agent/service/register", local),
        ("/v1/agent/service/register", sidecar),
        ("/v1/catalog/register", row),
        ("/v1/txn", txn),
    ] {
        let answer = agent.send(&format!("PUT {path}"), body.to_string()).await;
        let text = answer.text();
        assert!(answer.status >= 400 && text.contains("EnvoyExtensions"), "{path}: {text}");
    }
    agent.check("GET /v1/config/service-defaults", "", 200, &[], "[]").await;
    agent.stop().await;
}

#[tokio::test]
async fn discovery_chain_reflects_entries() {
    let agent = TestAgent::start().await;
    let path = "/v1/discovery-chain/web";
    let before = agent.get(path).await;
    assert_eq!(before.json()["Chain"]["StartNode"], "resolver:web.default.default.dc1");
    let resolver = r#"{"Kind":"service-resolver","Name":"web","Redirect":{"Datacenter":"dc3"}}"#;
    agent.check("PUT /v1/config", resolver, 200, &[], "true").await;
    let after = agent.get(&format!("{path}?compile-dc=dc2")).await;
    assert_eq!(after.json()["Chain"]["Datacenter"], "dc2");
    assert_eq!(after.json()["Chain"]["StartNode"], "resolver:web.default.default.dc3");
    assert!(after.index() > before.index());

    let body = r#"{"override_protocol":"grpc","OverrideConnectTimeout":22000000000}"#;
    let customized = agent.send(&format!("POST {path}"), body).await.json();
    assert_eq!(customized["Chain"]["Protocol"], "grpc");
    let target = &customized["Chain"]["Targets"]["web.default.default.dc3"];
    assert_eq!(target["ConnectTimeout"], "22s");
    for (request, body, status, text) in [
        ("GET /v1/discovery-chain/", "", 400, "Missing chain name"),
        (
            "POST /v1/discovery-chain/web",
            r#"{"OverrideMeshGateway":{"Mode":"x"}}"#,
            400,
            "Invalid OverrideMeshGateway.Mode parameter",
        ),
        (
            "PUT /v1/config",
            r#"{"Kind":"service-splitter","Name":"web","Splits":[{"Weight":100}]}"#,
            500,
            "discovery chain \"web\" uses a protocol \"tcp\" that does not permit advanced routing or splitting behavior; set Protocol = \"http\" in a service-defaults entry named \"web\"",
        ),
    ] {
        agent.check(request, body, status, &[TEXT], text).await;
    }
    agent.stop().await;
}

#[tokio::test]
async fn settings_from_terraform_read_back() {
    let agent = TestAgent::start().await;
    let target = json!({"Service": "b", "Namespace": "default", "Partition": "default"});
    let split = |group| json!({"Weight": 50, "Namespace": "default", "RequestHeaders": {"Set": {"x-group": group}}});
    for (kind, name, key, value) in [
        ("proxy-defaults", "global", "Config", json!({"protocol": "http"})),
        ("service-router", "a", "Routes", json!([{"Destination": target}])),
        ("service-splitter", "a", "Splits", json!([split("1"), split("2")])),
        ("service-resolver", "c", "Redirect", target.clone()),
    ] {
        let written = agent
            .send("PUT /v1/config", json!({"Kind": kind, "Name": name, key: value}).to_string())
            .await;
        assert_eq!(
            agent.get(&format!("/v1/config/{kind}/{name}")).await.json()[key],
            value,
            "{}",
            written.text()
        );
    }
    let ca = json!({"Provider": "consul", "Config": {"RotationPeriod": "90h"}});
    agent.send("PUT /v1/connect/ca/configuration", ca.to_string()).await;
    assert_eq!(agent.get("/v1/connect/ca/configuration").await.json()["Config"], ca["Config"]);
    agent.stop().await;
}
