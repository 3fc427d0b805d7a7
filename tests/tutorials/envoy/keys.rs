//! The key sets of JWT providers change and fail while Envoy runs.

use std::{fs, time::Duration};

use harness::{Agent, eventually, within};
use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use serde_json::json;

use super::{provider_changes::require_provider, start_with_envoy_destination};
use crate::rig::{
    jwt::TokenIssuer,
    mesh::{CALLER, Mesh, Pair},
    nginx::start_nginx,
    tls::ca_pem,
};

#[test]
#[ignore = "needs nginx, pip3 and a download of Envoy"]
fn each_provider_follows_only_its_own_keys() {
    let mut mesh = Mesh::start("http");
    mesh.envoy_flags = &["--drain-time-s", "1"];
    let pair = start_with_envoy_destination(mesh, SUPPORTED_ENVOY_VERSIONS[0]);
    let (dir, [old, new]) = (pair.mesh.agent.dir(), [(); 2].map(|()| TokenIssuer::generate()));
    let (key_server, [.., port]) = start_nginx(dir);
    let file = dir.join("nginx/files/keys.json");
    fs::write(&file, old.key_set().to_string()).unwrap();
    let remote = |host: &str| {
        let cluster = json!({ "TLSCertificates": { "TrustedCA": { "InlineString": ca_pem() } } });
        json!({ "Remote": { "URI": format!("https://{host}:{port}/keys.json"), "CacheDuration": "6s", "JWKSCluster": cluster } })
    };
    let providers = [
        ("file", json!({ "Local": { "Filename": file } })),
        ("missing", json!({ "Local": { "Filename": dir.join("missing.json") } })),
        ("remote", remote("localhost")),
        ("misnamed", remote("127.0.0.1")),
    ];
    let permissions = providers.each_ref().map(|(name, keys)| {
        pair.mesh.write_entry("jwt-provider", name, json!({ "JSONWebKeySet": keys }));
        json!({ "Action": "allow", "HTTP": { "PathExact": format!("/{name}") }, "JWT": { "Providers": [{ "Name": name }] } })
    });
    let set_other_caller = |action: &str| {
        let sources = json!([{ "Name": CALLER, "Permissions": permissions }, { "Name": "other", "Action": action }]);
        pair.mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }));
    };
    set_other_caller("allow");
    // Each signature differs, so Envoy has not cached the token.
    let accepting = |issuer: &TokenIssuer| {
        let token = format!("authorization: Bearer {}", issuer.sign(&json!({})));
        let names = providers.iter().map(|it| it.0);
        Vec::from_iter(
            names.filter(|name| pair.client.outcome(&format!("GET /{name}"), &[&token]) == "api-1"),
        )
    };
    eventually("the first keys", || (accepting(&old) == ["file", "remote"]).then_some(()));
    for name in ["file", "remote"] {
        for (second, is_accepted) in [(&old, true), (&new, false)] {
            let request = format!("GET /{name}?access_token={}", second.sign(&json!({})));
            let first = format!("authorization: Bearer {}", old.sign(&json!({})));
            assert_eq!(pair.client.outcome(&request, &[&first]) == "api-1", is_accepted, "{name}");
        }
    }

    // A request can overtake the first download. Its keys expire, unlike those of a refresh.
    let downloads =
        || pair.mesh.admin_of("api-1").outcome("GET /stats?filter=jwks_fetch_success", &[]);
    let before = downloads();
    eventually("a refresh of the keys", || (downloads() != before).then_some(()));
    drop(key_server);
    fs::write(&file, new.key_set().to_string()).unwrap();
    // The file is read again only after the remote keys have expired.
    within(Duration::from_secs(40), "the new keys", || (accepting(&new) == ["file"]).then_some(()));
    assert_eq!(accepting(&old), ["remote"]);

    // The key server is still down, so a new filter for `remote` would have no keys.
    let keys = &providers[0].1;
    pair.mesh.write_entry("jwt-provider", "misnamed", json!({ "JSONWebKeySet": keys }));
    eventually("the edit", || (accepting(&new) == ["file", "misnamed"]).then_some(()));
    assert_eq!(accepting(&old), ["remote"]);

    // A lost caller replaces the listener, and with it all filters.
    let counter =
        |name: &str| pair.mesh.admin_of("api-1").outcome(&format!("GET /stats?filter={name}"), &[]);
    let before = counter("listener_create_success");
    set_other_caller("deny");
    eventually("the end of the drain", || {
        (counter("listener_create_success") != before
            && counter("total_listeners_draining").ends_with(": 0\n"))
        .then_some(())
    });
    assert_eq!(accepting(&old), ["remote"]);
    let findings = pair.mesh.expect_output("doctor", 1, &["missing.json"]);
    assert!(!findings.contains("provider remote"), "a wrong signature is reported: {findings}");
}

#[test]
#[ignore = "needs nginx, pip3 and a download of Envoy"]
fn missing_keys_are_reported_and_published_keys_apply() {
    let [newest, .., oldest] = SUPPORTED_ENVOY_VERSIONS;
    for version in [newest, oldest] {
        let server = Agent::server(json!({}));
        let mesh = Mesh::with_agent(Agent::client(&server));
        mesh.write_entry("service-defaults", "api", json!({ "Protocol": "http" }));
        let Pair { mesh, client, application: _application } =
            start_with_envoy_destination(mesh, version);
        let ((_key_server, [.., port]), issuer) =
            (start_nginx(mesh.agent.dir()), TokenIssuer::generate());
        let cluster = json!({ "TLSCertificates": { "TrustedCA": { "InlineString": ca_pem() } } });
        let remote = json!({ "URI": format!("https://localhost:{port}/keys.json"), "CacheDuration": "2s", "JWKSCluster": cluster });
        mesh.write_entry("jwt-provider", "login", json!({ "JSONWebKeySet": { "Remote": remote } }));
        require_provider(&mesh, "login");
        client.wait_for_outcome("GET /", "403");
        let token = format!("authorization: Bearer {}", issuer.sign(&json!({})));
        assert_eq!(client.outcome("GET /", &[&token]), "403");
        let finding = ["rejects valid JWTs", "provider login: Envoy cannot download"];
        mesh.expect_output("doctor", 1, &finding);
        let explanation = mesh.expect_output("explain web api", 1, &finding);
        assert!(!explanation.contains("x-lictor-reason"), "{explanation}");

        let file = mesh.agent.dir().join("nginx/files/keys.json");
        fs::write(&file, issuer.key_set().to_string()).unwrap();
        eventually("the keys", || (client.outcome("GET /", &[&token]) == "api-1").then_some(()));
        mesh.expect_output("doctor", 0, &[]);

        let wait_for = |outcome: &str| {
            eventually(outcome, || (client.outcome("GET /", &[&token]) == outcome).then_some(()));
        };
        let downloads = "GET /stats?filter=^cluster.jwt-provider_login_keys.upstream_rq_total";
        let downloads = || mesh.admin_of("api-1").outcome(downloads, &[]);
        let other_key = TokenIssuer::generate().key_set();
        for revocation in [json!({ "keys": [] }), json!({ "keys": [{ "kty": "x" }] }), other_key] {
            // Only the keys of a background download never expire.
            let before = downloads();
            eventually("a refresh of the keys", || (downloads() != before).then_some(()));
            fs::write(&file, revocation.to_string()).unwrap();
            wait_for("403");
            if revocation["keys"][0]["kty"] != "EC" {
                mesh.expect_output("doctor", 1, &finding);
            }
            fs::write(&file, issuer.key_set().to_string()).unwrap();
            wait_for("api-1");
            mesh.expect_output("doctor", 0, &[]);
        }

        let mut slow = json!({ "Issuer": "slow", "JSONWebKeySet": { "Remote": remote } });
        slow["JSONWebKeySet"]["Remote"]["CacheDuration"] = json!("1h");
        mesh.write_entry("jwt-provider", "login", slow);
        let accepts = |issuer: &TokenIssuer, name| {
            let token = format!("authorization: Bearer {}", issuer.sign(&json!({ "iss": name })));
            client.outcome("GET /", &[&token]) == "api-1"
        };
        eventually("the edit", || (!accepts(&issuer, "other")).then_some(()));
        let next = TokenIssuer::generate();
        assert!(accepts(&issuer, "slow") && !accepts(&next, "slow"));
        fs::write(&file, next.key_set().to_string()).unwrap();
        within(Duration::from_secs(20), "the new key", || accepts(&next, "slow").then_some(()));
    }
}
