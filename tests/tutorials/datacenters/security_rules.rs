//! The security rules in a federation, with their exceptions and their review.

use harness::within;
use serde_json::{Value, json};

use super::{
    acl::{primary_with_acls, replicating_with, with_acls},
    member::{LIMIT, MANAGEMENT, Member, assert_response},
};
use crate::text;

fn reload_with(server: &Member, config: &Value) {
    server.agent.write_config("security.json", config);
    server.must_run("reload");
}

#[track_caller]
fn wait_for_review(member: &Member, code: i32, fragment: &str) {
    within(LIMIT, fragment, || {
        let output = member.run("doctor -security");
        (output.status.code() == Some(code) && text(&output).contains(fragment)).then_some(())
    });
}

#[test]
fn mesh_gateways_of_the_primary_apply_everywhere_until_they_are_changed() {
    let mut primary = primary_with_acls();
    let secondary = primary.secondary("dc2", &replicating_with(MANAGEMENT));
    let client = secondary.client(&with_acls(&json!({"tokens": {"agent": MANAGEMENT}})));
    let token = secondary
        .must("PUT /v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": "border"}]}));
    let register = |member: &Member, port: u16| {
        let gateway = json!({"Kind": "mesh-gateway", "Name": "border", "Port": port});
        member.send_as(
            token["SecretID"].as_str().unwrap(),
            "PUT /v1/agent/service/register",
            &gateway,
        )
    };
    wait_for_review(&client, 0, "No stored record");
    assert_response(&register(&secondary, 1), 403, &["security.mesh_gateways"]);
    // Repeating a stored registration is always allowed, so each attempt has another port.
    let mut ports = 2..;
    let mut wait_for_status = |member: &Member, status: u16| {
        within(LIMIT, &format!("the status {status}"), || {
            (register(member, ports.next().unwrap()).status == status).then_some(())
        });
    };
    wait_for_status(&client, 403);
    assert_eq!(secondary.get("/v1/catalog/service/border"), json!([]));

    let listed = json!({"security": {"mesh_gateways": ["border"]}});
    reload_with(&secondary, &listed);
    wait_for_review(&client, 0, "move the key to the servers of the primary");
    reload_with(&secondary, &json!({}));
    reload_with(&primary, &listed);
    wait_for_status(&secondary, 200);
    wait_for_status(&client, 200);

    reload_with(&primary, &json!({}));
    primary.restart();
    wait_for_review(&primary, 0, "security.mesh_gateways lists border");
    reload_with(&primary, &json!({"security": {"mesh_gateways": []}}));
    wait_for_status(&secondary, 403);
    wait_for_status(&client, 403);
}

#[test]
fn profile_and_except_only_cause_a_warning() {
    let mut server = primary_with_acls();
    server.restart_with(&json!({"security": {"profile": "consul", "except": ["gossip-keys"]}}));
    for key in ["security.profile", "security.except"] {
        server.wait_for_logged_warning(&[key, "has no effect", "security.allow_plaintext"]);
    }
    let reader = server
        .must("PUT /v1/acl/token", &json!({"Policies": [{"Name": "builtin/global-read-only"}]}));
    let secret = reader["SecretID"].as_str().unwrap();
    let keys = server.send_as(secret, "GET /v1/operator/keyring", &Value::Null);
    assert_response(&keys, 403, &["gossip-keys"]);
}

#[test]
fn review_lists_an_application_port_that_is_open_beyond_loopback() {
    let server = primary_with_acls();
    for (address, finding) in
        [("127.0.0.1:0", "listen only on loopback"), ("0.0.0.0:0", "listens on 0.0.0.0:")]
    {
        let application = std::net::TcpListener::bind(address).unwrap();
        let proxy = json!({"DestinationServiceName": "web",
            "LocalServicePort": application.local_addr().unwrap().port()});
        let sidecar =
            json!({"Kind": "connect-proxy", "Name": "web-proxy", "Port": 1, "Proxy": proxy});
        server.must("PUT /v1/agent/service/register", &sidecar);
        wait_for_review(&server, 0, finding);
    }
}

#[test]
fn bypass_of_a_jwt_appears_in_the_warning_the_status_and_the_diagnoses() {
    let server = primary_with_acls();
    server.write(&json!({"Kind": "jwt-provider", "Name": "login", "JSONWebKeySet": {"Local": {"Filename": "/keys"}}}));
    server.write(&json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [{"Name": "l", "Port": 1, "Protocol": "http"}]}));
    server.must("PUT /v1/agent/service/register", &json!({"Kind": "api-gateway", "Name": "edge"}));
    for (name, filters) in
        [("blog", json!({})), ("orders", json!({"JWT": {"Providers": [{"Name": "login"}]}}))]
    {
        server.must(
            "PUT /v1/agent/service/register",
            &json!({"Name": name, "Port": 1, "Connect": {"Native": true}}),
        );
        server.write(&json!({"Kind": "http-route", "Name": name, "Parents": [{"Name": "edge"}],
            "Hostnames": [name], "Rules": [{"Services": [{"Name": name}], "Filters": filters}]}));
    }
    let resolver =
        json!({"Kind": "service-resolver", "Name": "blog", "Redirect": {"Service": "orders"}});
    std::fs::write(server.agent.dir().join("blog.json"), resolver.to_string()).unwrap();
    for is_reported in [true, false] {
        for command in [
            "config write blog.json",
            "config read -kind http-route -name blog",
            "doctor",
            "explain edge blog",
        ] {
            let output = text(&server.run(command));
            assert_eq!(output.contains("bypasses the JWT"), is_reported, "{command}: {output}");
        }
        server.must_run("intention create -replace blog orders");
    }
}

#[test]
fn global_secrets_need_write_access_in_the_primary() {
    let primary = primary_with_acls();
    let secondary = primary.secondary("dc2", &replicating_with(MANAGEMENT));
    let policy = json!({"Name": "dc2", "Rules": r#"acl = "write""#, "Datacenters": ["dc2"]});
    secondary.must("PUT /v1/acl/policy", &policy);
    let secrets = [(true, "global-management"), (false, "dc2")].map(|(local, policy)| {
        let token = json!({"Local": local, "Policies": [{"Name": policy}]});
        secondary.must("PUT /v1/acl/token", &token)["SecretID"].as_str().unwrap().to_owned()
    });
    let [local, global] = secrets.each_ref().map(String::as_str);
    let list = |token: &str| secondary.send_as(token, "GET /v1/acl/tokens", &Value::Null);
    for token in [local, global] {
        let listed = list(token);
        assert_response(&listed, 200, &[local, "hidden"]);
        assert!(!listed.text().contains(global), "{}", listed.text());
        let snapshot = secondary.send_as(token, "GET /v1/snapshot", &Value::Null);
        assert_response(&snapshot, 403, &["global-secrets"]);
    }
    assert_response(&list(MANAGEMENT), 200, &[local, global]);
    secondary.must_run("snapshot save secondary.snap");
}
