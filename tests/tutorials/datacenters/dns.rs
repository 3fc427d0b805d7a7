//! A DNS lookup for another datacenter carries the asking agent's token.

use harness::eventually;
use serde_json::json;

use super::{
    acl::{TestToken, primary_with_acls, replicating_with, with_acls},
    member::{MANAGEMENT, Member},
};

const SERVICES: [&str; 3] = ["web", "db", "cache"];
const ADDRESS: &str = "127.0.0.7";

fn read_rules(service: &str) -> String {
    format!(r#"node_prefix "" {{ policy = "read" }} service "{service}" {{ policy = "read" }}"#)
}

fn set_token(member: &Member, purpose: &str, secret: &str) {
    member.must(&format!("PUT /v1/agent/token/{purpose}"), &json!({"Token": secret}));
}

/// Waits until `asker` finds `service` in `datacenter`, and none of the other services.
fn wait_for_only(asker: &Member, datacenter: &str, service: &str) {
    let finds = |name: &&str| {
        asker.agent.dig(&["+short", &format!("{name}.service.{datacenter}.consul")]) == ADDRESS
    };
    eventually(&format!("DNS to find only {service} in {datacenter}"), || {
        SERVICES.into_iter().filter(finds).eq([service]).then_some(())
    });
}

#[test]
#[ignore = "needs dig"]
fn lookup_in_another_datacenter_uses_the_token_of_the_asking_agent() {
    let primary = primary_with_acls();
    let [web, db, cache] =
        SERVICES.map(|name| TestToken::global(&primary, name, &read_rules(name)));
    let secondary = primary.secondary("dc2", &replicating_with(MANAGEMENT));
    for server in [&primary, &secondary] {
        for name in SERVICES {
            let instance =
                json!({"Node": "host", "Address": ADDRESS, "Service": {"Service": name}});
            server.must("PUT /v1/catalog/register", &instance);
        }
    }

    for (server, receiver, datacenter) in
        [(&primary, &secondary, "dc2"), (&secondary, &primary, "dc1")]
    {
        let client = server.client(&with_acls(&json!({})));
        set_token(receiver, "dns", &cache.secret);
        set_token(server, "dns", "");

        set_token(server, "default", &web.secret);
        set_token(&client, "default", &db.secret);
        wait_for_only(server, datacenter, "web");
        wait_for_only(&client, datacenter, "db");

        set_token(server, "dns", &db.secret);
        set_token(&client, "dns", &web.secret);
        wait_for_only(server, datacenter, "db");
        wait_for_only(&client, datacenter, "web");

        // The receiver does not know a local token, so its own DNS token applies.
        let local = TestToken::local(server, &format!("to-{datacenter}"), &read_rules("web"));
        for asker in [&client, server] {
            set_token(asker, "dns", &local.secret);
            wait_for_only(asker, datacenter, "cache");
        }
    }
}
