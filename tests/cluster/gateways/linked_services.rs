//! Registered services behind a terminating gateway, called through explicit upstreams.

use serde_json::{Value, json};

use super::egress::{
    Egress, GATEWAY, GATEWAY_ADDRESS, TLS_HOST, WEB, dig, through_gateway, upstream_port,
};
use crate::{
    federation::{MANAGEMENT_TOKEN, wait_for},
    flow::Flow,
    host::{
        NO_RESPONSE, call_upstream, wait_for_instances, write_entry, write_http_entries,
        write_intention,
    },
};

/// Returns the links of `ledger`, which every step keeps, and of `others`.
fn ledger_and(others: &[&str]) -> Value {
    ["ledger"].iter().chain(others).map(|name| json!({"Name": name})).collect()
}

/// Registers the outside server `id` as an instance of `service`, and lets [`WEB`] call it.
fn add_service(egress: &Egress, service: &str, id: &str) {
    egress.register(service, id, "passing");
    write_intention(&egress.server, WEB, service, "allow");
}

fn call(service: &str, path: &str) -> String {
    call_upstream(upstream_port(service), path)
}

fn wait_for_response(egress: &Egress, service: &str, id: &str) {
    egress.client.wait_for_output(&call(service, "/"), &through_gateway(id));
}

fn wait_for_refusal(egress: &Egress, service: &str) {
    egress.client.wait_for_output(&call(service, "/"), NO_RESPONSE);
    egress.client.assert_output(&call(service, "/"), NO_RESPONSE, 3);
}

pub(super) fn plain_and_tls_services_respond(egress: &Egress) {
    add_service(egress, "ledger", "ledger");
    add_service(egress, "billing", "secure");
    let link_with_server_name = |name: &str| {
        let billing = json!({"Name": "billing", "CAFile": egress.ca_file, "SNI": name});
        egress.link(&json!([{"Name": "ledger"}, billing]));
    };
    link_with_server_name(TLS_HOST);
    wait_for_response(egress, "ledger", "ledger");
    wait_for_response(egress, "billing", "secure");

    write_intention(&egress.server, WEB, "billing", "deny");
    wait_for_refusal(egress, "billing");
    egress.client.assert_output(&call("ledger", "/"), &through_gateway("ledger"), 1);
    write_intention(&egress.server, WEB, "billing", "allow");
    wait_for_response(egress, "billing", "secure");

    link_with_server_name("not-in-the-certificate.example.test");
    wait_for_refusal(egress, "billing");
    egress.client.assert_output(&call("ledger", "/"), &through_gateway("ledger"), 3);
}

pub(super) fn subsets_and_http_intentions_apply(egress: &Egress) {
    write_http_entries(&egress.server, WEB, "search");
    egress.register("search", "search-v1", "passing");
    egress.register("search", "search-v2", "passing");
    egress.link(&ledger_and(&["search"]));
    for (path, id) in [("/", "search-v1"), ("/v2", "search-v2")] {
        egress.client.wait_for_output(&call("search", path), &through_gateway(id));
        egress.client.assert_output(&call("search", path), &through_gateway(id), 6);
    }
    egress.client.assert_output(&call("search", "/admin"), "403", 1);
}

pub(super) fn new_links_need_no_change_of_the_token(egress: &Egress) {
    add_service(egress, "payroll", "payroll");
    add_service(egress, "archive", "archive");
    egress.link(&ledger_and(&["payroll", "archive"]));
    for service in ["archive", "payroll"] {
        wait_for_response(egress, service, service);
        egress.client.assert_output(&call(service, "/"), &through_gateway(service), 3);
    }
}

pub(super) fn client_agent_follows_links_while_traffic_flows(egress: &Egress) {
    let client = &egress.client;
    let flow = Flow::start(&client.machine, upstream_port("ledger"), &[&through_gateway("ledger")]);
    let wait_for_endpoints = |services: &[&str], address: &str| {
        for path in ["/v1/health/connect/archive", "/v1/health/connect/archive?cached"] {
            wait_for_instances(&client.machine, path, services);
        }
        client.wait_for_output(&dig("archive.connect.consul"), address);
    };
    for _ in 0..2 {
        egress.link(&ledger_and(&[]));
        wait_for_refusal(egress, "archive");
        wait_for_endpoints(&[], "");
        flow.assert_no_failures("the removal of another link");

        egress.link(&ledger_and(&["archive"]));
        wait_for_response(egress, "archive", "archive");
        wait_for_endpoints(&[GATEWAY], &GATEWAY_ADDRESS.to_string());
        client.wait_for_output(&format!("{} | cut -d. -f1", dig("archive.virtual.consul")), "240");
        flow.assert_no_failures("the addition of another link");
    }
}

pub(super) fn critical_instances_cause_failover(egress: &Egress) {
    add_service(egress, "standby", "standby");
    egress.link(&ledger_and(&["standby"]));
    let failover = json!({"*": {"Service": "standby"}});
    let resolver = json!({"Kind": "service-resolver", "Name": "ledger", "Failover": failover});
    write_entry(&egress.server, &resolver);
    for (status, id) in [("critical", "standby"), ("passing", "ledger")] {
        egress.register("ledger", "ledger", status);
        wait_for_response(egress, "ledger", id);
        egress.client.assert_output(&call("ledger", "/"), &through_gateway(id), 3);
    }
}

pub(super) fn explain_and_top_name_the_gateway(egress: &Egress) {
    for arguments in [format!("explain {WEB} ledger"), "top -once ledger".to_owned()] {
        let command = format!("CONSUL_HTTP_TOKEN={MANAGEMENT_TOKEN} consul {arguments}");
        wait_for(&format!("the gateway in `{arguments}`"), || {
            let output = egress.client.machine.stdout(&command);
            if output.contains(GATEWAY) { Ok(()) } else { Err(output) }
        });
    }
}
