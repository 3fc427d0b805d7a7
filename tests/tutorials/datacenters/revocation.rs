//! An administrator takes access away, at both proxies and in all datacenters.

use harness::{tools, within};
use lictor_api::{envoy_settings::SUPPORTED_ENVOY_VERSIONS, holder::GRACE_PERIOD};
use rcgen::{BasicConstraints, CertificateParams, GeneralSubtree, IsCa, KeyPair, NameConstraints};
use serde_json::{Value, json};

use super::{
    acl::{primary_with_acls, with_acls},
    holders::{Native, Proxy, ServiceToken, is_served},
    member::{LIMIT, MANAGEMENT, Member, assert_response, intention},
};
use crate::{rig::application::INTERCEPT, text};

#[track_caller]
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    within(LIMIT, what, || holds().then_some(()));
}

/// `web` may call all services, and `api` speaks HTTP.
fn primary() -> Member {
    let primary = primary_with_acls();
    primary.write(&intention("*", "allow"));
    primary.write(&json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    primary
}

fn client_of(server: &Member) -> Member {
    let node = server.must(
        "PUT /v1/acl/token",
        &json!({"NodeIdentities": [{"NodeName": "client", "Datacenter": "dc1"}]}),
    );
    server.client(&with_acls(&json!({"tokens": {"agent": node["SecretID"]}})))
}

fn check_revocations(dc1: &Member, is_envoy: bool) {
    let agent = client_of(dc1);
    let [dc2, dc3] = ["dc2", "dc3"]
        .map(|it| dc1.secondary(it, &with_acls(&json!({"tokens": {"replication": MANAGEMENT}}))));
    let [db, api] = ["db", "api"].map(|it| ServiceToken::create(dc1, it, false));
    let proxies = [Proxy::start(&agent, &db, is_envoy), Proxy::start(&dc3, &api, is_envoy)];
    let web = Proxy::start(&dc2, &ServiceToken::create(dc1, "web", false), is_envoy);
    let other = Native::new(dc1, &ServiceToken::create(dc1, "web", false));
    for (member, command) in [
        (dc1, "acl token delete -accessor-id ACCESSOR"),
        (&dc2, "acl token delete -accessor-id ACCESSOR"),
        (&dc2, "connect ca revoke -accessor-id ACCESSOR"),
        (dc1, "connect ca revoke -serial SERIAL"),
        (dc1, "connect ca revoke -intermediates-of dc2"),
    ] {
        let token = ServiceToken::create(member, "web", member.datacenter == "dc2");
        let client = Native::new(&dc2, &token);
        let open = proxies.each_ref().map(|it| client.wait_for_connection(it));
        member.must_run(
            &command
                .replace("ACCESSOR", &token.accessor)
                .replace("SERIAL", client.leaf["SerialNumber"].as_str().unwrap()),
        );
        for (proxy, mut connection) in proxies.iter().zip(open) {
            wait_until(command, || client.connect(proxy).is_none());
            // After a deletion, an Envoy drains only once it has reported the connection.
            within(3 * LIMIT, "the end of an open connection", || {
                (!is_served(&mut connection)).then_some(())
            });
            other.wait_for_connection(proxy);
        }
        if !command.contains("ACCESSOR") {
            wait_until("a new certificate", || {
                Native::new(&dc2, &token).connect(&proxies[0]).is_some()
            });
        }
        wait_until("a call with a valid token", || web.reaches_db());
    }
    assert!(db.run(dc1, "acl token delete -dry-run").contains("db-sidecar-proxy"));
    // Without its agent, the proxy ignores its revocation. The copy keeps it among the endpoints.
    let copy = json!({"Kind": "connect-proxy", "Service": "copy", "Port": proxies[0].port, "Proxy": {"DestinationServiceName": "db"}});
    dc1.must(
        "PUT /v1/catalog/register",
        &json!({"Node": "copy", "Address": "127.0.0.1", "Service": copy}),
    );
    drop(agent);
    wait_until("a call to the copy", || web.reaches_db());
    db.run(dc1, "acl token delete");
    wait_until("the refusal of a revoked upstream", || !web.reaches_db());
    assert!(other.connect(&proxies[0]).is_some());
    wait_until("all revocations", || {
        let list = dc3.get("/v1/connect/ca/revocations");
        let rows = list["Revocations"].as_array().unwrap();
        let count = |kind: &str| rows.iter().filter(|it| it["Kind"] == kind).count();
        // A secondary that repeats its first request gets several intermediates.
        (count("token"), count("certificate")) == (4, 1) && count("intermediate") > 0
    });
}

#[test]
fn revocations_reach_the_sidecars_of_all_datacenters() {
    check_revocations(&primary(), false);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn revocations_reach_the_envoys_of_all_datacenters() {
    check_revocations(&primary(), true);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn revocations_work_under_a_root_that_restricts_email_addresses() {
    let (key, mut root) = (KeyPair::generate().unwrap(), CertificateParams::default());
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let permitted_subtrees = vec![GeneralSubtree::Rfc822Name("example.com".into())];
    root.name_constraints =
        Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    let config = json!({"PrivateKey": key.serialize_pem(), "RootCert": root.self_signed(&key).unwrap().pem()});
    for is_envoy in [true, false] {
        let server = primary();
        server.must(
            "PUT /v1/connect/ca/configuration",
            &json!({"Provider": "consul", "Config": config}),
        );
        check_revocations(&server, is_envoy);
    }
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn logout_and_deletion_drain_only_the_envoys_that_have_their_connections() {
    let (server, [newest, .., oldest]) = (primary(), SUPPORTED_ENVOY_VERSIONS);
    server.write(&json!({"Kind": "service-defaults", "Name": "chat", "Protocol": "http"}));
    let agent = client_of(&server);
    let [db, chat, api, unused] = [
        (&server, "db", newest),
        (&agent, "chat", oldest),
        (&agent, "api", newest),
        (&agent, "unused", oldest),
    ]
    .map(|(member, service, version)| {
        Proxy::start_with(
            member,
            &ServiceToken::create(&server, service, false),
            Some(tools::envoy_in_version(version)),
        )
    });
    let tokens =
        [ServiceToken::log_in(&server, "web"), ServiceToken::create(&server, "web", false)];
    let [ended, other] = tokens.each_ref().map(|it| Native::new(&server, it));
    let (mut kept, mut connection) =
        (other.wait_for_connection(&unused), ended.wait_for_connection(&db));
    let [(mut socket, mut peer), _draining] = [&chat, &api].map(|proxy| {
        let mut socket = ended.wait_for_connection(proxy);
        socket
            .send_request_head("GET /", &[INTERCEPT, "connection: upgrade", "upgrade: websocket"]);
        let (_, mut peer) = proxy.application.intercepted_request();
        peer.send("HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n");
        assert_eq!(socket.read_head().unwrap().status(), 101);
        (socket, peer)
    });

    let deleted = ServiceToken::create(&server, "web", false);
    drop(Native::new(&server, &deleted));
    deleted.run(&server, "acl token delete");
    server.send_as(&tokens[0].secret, "POST /v1/acl/logout", &Value::Null).success().unwrap();
    within(3 * LIMIT, "the end of the connection and the stream", || {
        assert!(is_served(&mut kept));
        let has_stream = peer.try_send("hi\r\n").is_ok() && socket.read_line().is_ok();
        (!is_served(&mut connection) && !has_stream).then_some(())
    });
    wait_until("the finding", || {
        text(&server.run("doctor"))
            .contains("api on client still has a connection from a revoked caller")
    });
    assert!(
        is_served(&mut kept) && [&db, &chat, &api].iter().all(|it| other.connect(it).is_some())
    );
}

#[test]
fn rotation_keeps_calls_and_ends_the_old_key() {
    let server = primary();
    let db = Proxy::start(&server, &ServiceToken::create(&server, "db", false), false);
    let [old, new] = [(); 2].map(|()| ServiceToken::create(&server, "web", false));
    let (web, stolen) = (Proxy::start(&server, &old, false), Native::new(&server, &old));
    assert_ne!(stolen.leaf["PrivateKeyPEM"], Native::new(&server, &new).leaf["PrivateKeyPEM"]);
    wait_until("a call", || web.reaches_db());
    let is_used = |token: &ServiceToken| {
        token.run(&server, "acl token delete -dry-run").contains("web-sidecar-proxy")
    };
    web.write_token("typo");
    wait_until("the warning", || web.process.log().contains("the new token does not work"));
    assert!(is_used(&old) && !is_used(&new));
    web.write_token(&new.secret);
    wait_until("the new key", || {
        assert!(web.reaches_db());
        !is_used(&old)
            && is_used(&new)
            && web.process.log().matches("certificate issued").count() == 2
    });

    assert!(stolen.connect(&db).is_some());
    assert!(old.run(&server, "acl token delete").contains("are revoked"));
    wait_until("the revocation", || stolen.connect(&db).is_none());
    assert!(web.reaches_db());
    let request = json!({"Target": "db", "ClientCertURI": stolen.leaf["ServiceURI"], "ClientCertSerial": stolen.leaf["SerialNumber"]});
    assert_response(
        &server.send("POST /v1/agent/connect/authorize", &request),
        200,
        &["false", "revoked"],
    );

    new.run(&server, "connect ca revoke");
    assert_response(
        &server.send_as(&new.secret, "GET /v1/agent/connect/ca/leaf/web", &Value::Null),
        403,
        &["revoked"],
    );
    assert!(text(&server.run("doctor")).contains("still have API access: 1"));
    for (flags, advice) in [
        ("-serial 01:02", "whole serial"),
        ("-serial x", "hexadecimal"),
        ("-accessor-id x", "token list"),
        ("-intermediates-of dc1", "secondary"),
        ("-serial 1 -accessor-id x", "exactly one"),
    ] {
        let output = server.run(&format!("connect ca revoke {flags}"));
        assert!(!output.status.success() && text(&output).contains(advice), "{}", text(&output));
    }
    assert_eq!(server.must_run("connect ca revocations").matches("manual").count(), 1);
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn withdrawal_stops_a_proxy_but_a_restore_does_not() {
    let server = primary();
    let agent = client_of(&server);
    let token = |service| ServiceToken::create(&server, service, false);
    let set_identity = |token: &ServiceToken, service: &str| {
        server.must(
            &format!("PUT /v1/acl/token/{}", token.accessor),
            &json!({"ServiceIdentities": [{"ServiceName": service}]}),
        );
    };
    let (client, widened) = (
        Native::new(&server, &token("web")),
        ServiceToken { service: "widened", ..token("other") },
    );
    let start = |member, token: &ServiceToken, is_envoy| {
        let proxy = Proxy::start(member, token, is_envoy);
        (client.wait_for_connection(&proxy), proxy)
    };
    server.must_run("snapshot save before.snap");
    set_identity(&widened, "widened");
    let mut kept = [
        start(&server, &token("lost"), false),
        start(&server, &token("lost-envoy"), true),
        start(&server, &widened, false),
    ];
    server.must_run("snapshot restore before.snap");

    let tokens = ["deleted", "db", "narrowed", "api", "deregistered"].map(token);
    let mut stopped =
        tokens.each_ref().map(|it| start(&agent, it, matches!(it.service, "db" | "api")));
    let wait_for_health = |service: &str, status: &str| {
        wait_until(&format!("{service} to be {status}"), || {
            server.get(&format!("/v1/health/checks/{service}-sidecar-proxy"))[0]["Status"] == status
        });
    };
    wait_for_health("deleted", "passing");
    agent.must("PUT /v1/agent/service/deregister/deregistered", &Value::Null);
    for token in &tokens {
        match token.service {
            "narrowed" | "api" => set_identity(token, "other"),
            _ => drop(token.run(&server, "acl token delete")),
        }
    }
    tokens[..2].iter().for_each(|it| wait_for_health(it.service, "critical"));
    assert!(
        stopped[2..4].iter().all(|it| client.connect(&it.1).is_some()),
        "valid certificates get a longer grace period"
    );
    for (token, (connection, proxy)) in tokens.iter().zip(&mut stopped) {
        within(GRACE_PERIOD + LIMIT, token.service, || {
            client.connect(proxy).is_none().then_some(())
        });
        wait_until("the end of an open connection", || !is_served(connection));
    }
    assert!(
        kept.iter_mut()
            .all(|(connection, proxy)| is_served(connection) && client.connect(proxy).is_some())
    );
    tokens[..4].iter().for_each(|it| wait_for_health(it.service, "critical"));

    let (doctor, explain) = (text(&server.run("doctor")), text(&server.run("explain web db")));
    assert_eq!(doctor.matches("write a valid token").count(), 4, "{doctor}");
    assert!(explain.contains("db on client has lost its access"), "{explain}");

    stopped[0].1.write_token(&token("deleted").secret);
    tokens[2..4].iter().for_each(|it| set_identity(it, it.service));
    for at in [0, 2, 3] {
        client.wait_for_connection(&stopped[at].1);
        wait_for_health(tokens[at].service, "passing");
    }
    wait_until("one finding", || {
        text(&server.run("doctor")).matches("write a valid token").count() == 1
    });
    agent.must_run("maint -enable -service deleted");
    wait_until("the maintenance mode", || {
        server.get("/v1/health/checks/deleted")[0]["Status"] == "critical"
    });
}
