//! Restarts servers whose Kubernetes API server is unreachable.

use harness::{Machine, Network};
use serde_json::json;

use crate::{
    federation::{MANAGEMENT_TOKEN, get, wait_for},
    world::World,
};

const DECISION: &str = "/v1/connect/intentions/check?source=web&destination=db";

#[test]
fn only_a_restart_of_all_servers_waits_for_kubernetes() {
    let mut world = World::prepare(Network::new(), 3, 0, 96);
    let tokens = json!({"initial_management": MANAGEMENT_TOKEN, "default": MANAGEMENT_TOKEN});
    let acl = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    world.machines.iter().for_each(|server| server.write_config("acl.json", &acl));
    world.launch();
    let mut expired = rcgen::CertificateParams::default();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let kubernetes = json!({"kubernetes": {
        "namespace": "lictor", "operator_service_account": "lictor/operator",
        "host": "https://127.0.0.1:1", "service_account_jwt": "unused", "require_checkpoint": true,
        "ca_cert": expired.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem(),
    }});
    for server in &mut world.machines {
        wait_for("a decision before the restart", || get(server, DECISION));
        server.kill();
        server.write_config("kubernetes.json", &kubernetes);
        server.restart();
        wait_for("a decision after the restart", || get(server, DECISION));
    }

    world.machines.iter_mut().for_each(Machine::kill);
    // A killed server may not know that the token is committed, so it needs a quorum to respond.
    world.machines.iter_mut().for_each(Machine::relaunch);
    world.machines.iter_mut().for_each(Machine::wait_for_http);
    world.wait_for_leader();
    let [check, doctor] = ["intention check web db", "doctor"]
        .map(|command| format!("{:?}", world.machines[0].sh(&format!("consul {command}"))));
    assert!(check.contains("Kubernetes has not confirmed"), "{check}");
    assert!(doctor.contains("all proxies wait until"), "{doctor}");
    assert!(doctor.contains("the CA in kubernetes.ca_cert expired"), "{doctor}");
    let metrics = get(&world.machines[0], "/v1/agent/metrics").unwrap().to_string();
    assert!(metrics.contains("tls.external.expiry"), "{metrics}");
}
