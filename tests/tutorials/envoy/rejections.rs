//! Configurations that Envoy rejects are reported, and affect only their own traffic.

use std::{fs, net::TcpListener, time::Duration};

use harness::{ports, tools, within};
use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use serde_json::json;

use super::start_with_envoy_destination;
use crate::{
    rig::{
        client::Client,
        jwt::TokenIssuer,
        mesh::{CALLER, Mesh},
    },
    text,
};

/// Longer than the interval at which the server retries a rejected resource.
const LIMIT: Duration = Duration::from_secs(40);

/// Waits until a command fails and prints all of `parts` on one line.
fn wait_for_finding(mesh: &Mesh, command: &[&str], parts: &[&str]) {
    within(LIMIT, &format!("{command:?} to show {parts:?}"), || {
        let output = mesh.agent.cli(command);
        let is_shown = text(&output).lines().any(|line| parts.iter().all(|it| line.contains(it)));
        (is_shown && !output.status.success()).then_some(())
    });
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn taken_port_is_reported_until_it_is_free() {
    let mut mesh = Mesh::start("http");
    let _applications = [mesh.start_instance("api", "api"), mesh.start_instance("db", "db")];
    mesh.envoy = Some(tools::envoy());
    let [api, db] = [(); 2].map(|()| Client::new(ports::free()));
    let other_program = TcpListener::bind(("127.0.0.1", db.port)).unwrap();
    mesh.start_caller_at(&[("api", api), ("db", db)]);
    api.wait_for_outcome("GET /", "api");
    let reason = [
        &format!("Envoy rejected the listener \"db:127.0.0.1:{}\"", db.port),
        "Address already in use",
    ];
    wait_for_finding(&mesh, &["doctor"], &reason);
    wait_for_finding(&mesh, &["explain", CALLER, "db"], &reason);
    assert!(!text(&mesh.agent.cli(&["explain", CALLER, "api"])).contains("rejected"));

    drop(other_program);
    within(LIMIT, "the listener to open", || (db.outcome("GET /", &[]) == "db").then_some(()));
    within(LIMIT, "the finding to end", || {
        (!text(&mesh.agent.cli(&["doctor"])).contains("rejected")).then_some(())
    });
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn rejected_key_set_denies_and_rejected_tracer_does_not() {
    let pair = start_with_envoy_destination(Mesh::start("http"), SUPPORTED_ENVOY_VERSIONS[0]);
    let missing = pair.mesh.agent.dir().join("missing.json");
    let keys = json!({ "Local": { "Filename": missing } });
    pair.mesh.write_entry("jwt-provider", "login", json!({ "JSONWebKeySet": keys }));
    let token = json!({ "Providers": [{ "Name": "login" }] });
    let permission =
        json!({ "Action": "allow", "HTTP": { "PathPrefix": "/private" }, "JWT": token });
    let sources = json!([{ "Name": CALLER, "Permissions": [permission] }]);
    pair.mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }));
    wait_for_finding(
        &pair.mesh,
        &["explain", CALLER, "api"],
        &["jwt-provider \"login\"", "missing.json"],
    );
    let outcomes = || ["GET /private", "GET /"].map(|request| pair.client.outcome(request, &[]));
    assert_eq!(outcomes(), ["403", "api-1"]);
    let issuer = TokenIssuer::generate();
    let bearer = format!("authorization: Bearer {}", issuer.sign(&json!({})));
    // The first retry must fail too, so that the second one shows that retries continue.
    let log = || pair.mesh.sidecars().next().unwrap().log();
    let rejections = || log().matches("delta config for").count();
    within(LIMIT, "a rejected retry", || (rejections() >= 2).then_some(()));
    fs::write(&missing, issuer.key_set().to_string()).unwrap();
    within(LIMIT, "the key set to be read", || {
        (pair.client.outcome("GET /private", &[&bearer]) == "api-1").then_some(())
    });

    let provider =
        json!({ "name": "typo", "typed_config": { "@type": "type.googleapis.com/Typo" } });
    let tracing = json!({ "provider": provider }).to_string();
    let config = json!({ "protocol": "http", "envoy_listener_tracing_json": tracing });
    pair.mesh.write_entry("proxy-defaults", "global", json!({ "Config": config }));
    within(LIMIT, "the report of the tracer", || {
        pair.mesh.agent.get("/v1/internal/ui/sidecar-problems").contains("typo").then_some(())
    });
    assert_eq!(outcomes(), ["403", "api-1"]);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn each_unusable_key_file_denies_only_its_own_provider() {
    let [newest, .., oldest] = SUPPORTED_ENVOY_VERSIONS;
    for version in [newest, oldest] {
        let pair = start_with_envoy_destination(Mesh::start("http"), version);
        let issuer = TokenIssuer::generate();
        let keys = issuer.key_set().to_string();
        let unusable = [("missing", None), ("text", Some("no keys")), ("invalid", Some("{}"))];
        let usable = ["a", "b", "c", "d", "e", "missing-2"].map(|it| (it, Some(&*keys)));
        let all = unusable.iter().chain(&usable).chain(&[("empty", Some(""))]);
        let permissions = Vec::from_iter(all.map(|(name, content)| {
            let file = pair.mesh.agent.dir().join(name);
            content.inspect(|it| fs::write(&file, it).unwrap());
            let keys = json!({ "Local": { "Filename": file } });
            pair.mesh.write_entry("jwt-provider", name, json!({ "JSONWebKeySet": keys }));
            let token = json!({ "Providers": [{ "Name": name }] });
            json!({ "Action": "allow", "HTTP": { "PathExact": format!("/{name}") }, "JWT": token })
        }));
        let sources = json!([{ "Name": CALLER, "Permissions": permissions }]);
        pair.mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }));
        for (name, _) in unusable {
            let finding = format!("rejected the jwt-provider {name:?}");
            wait_for_finding(&pair.mesh, &["explain", CALLER, "api"], &[&finding]);
        }
        let bearer = format!("authorization: Bearer {}", issuer.sign(&json!({})));
        let outcome = |name| pair.client.outcome(&format!("GET /{name}"), &[&bearer]);
        assert_eq!(unusable.map(|it| outcome(it.0)), ["403"; 3], "{version}");
        assert_eq!(usable.map(|it| outcome(it.0)), ["api-1"; 6], "{version}");
        // Envoy accepts an empty file, so only a request shows that it has no keys.
        assert_eq!(outcome("empty"), "403", "{version}");
        wait_for_finding(&pair.mesh, &["doctor"], &["provider empty: Envoy finds no key in"]);

        // COMPAT: version 127823c5 has this metric.
        let metric = "extension_config_discovery.http_filter.jwt-providers.config_fail: ";
        let stats = pair.mesh.admin_of("api-1").outcome("GET /stats?filter=config_fail", &[]);
        assert!(stats.contains(metric) && !stats.contains(&format!("{metric}0")), "{stats}");
    }
}
