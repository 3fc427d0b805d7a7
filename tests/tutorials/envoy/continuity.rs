//! Requests keep succeeding while certificates rotate and agents restart.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use harness::{Agent, tools, within};
use rcgen::KeyPair;
use serde_json::{Value, json};

use crate::rig::{client::Client, mesh::Mesh};

const LIMIT: Duration = Duration::from_secs(60);
/// Requests per upstream that must succeed after each event.
const REQUESTS_AFTER_EVENT: usize = 20;

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn no_request_fails_during_rotation_and_agent_restarts() {
    let mut server = Agent::server(json!({}));
    let mut mesh = Mesh::with_agent(Agent::client(&server));
    mesh.write_entry("service-defaults", "api", json!({ "Protocol": "http" }));
    let _plain = mesh.start_instance("plain", "plain");
    mesh.envoy = Some(tools::envoy());
    let _applications = [mesh.start_instance("api", "api"), mesh.start_instance("db", "db")];
    // Each request to the TCP services `db` and `plain` needs a new TLS handshake.
    let names = ["api", "db", "plain"];
    let clients = mesh.start_caller(names);
    clients.iter().zip(names).for_each(|(client, name)| client.wait_for_outcome("GET /", name));

    let (is_done, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut open = clients.map(Client::connect);
            while !is_done.load(Ordering::Relaxed) {
                for ((client, open), name) in clients.iter().zip(&mut open).zip(names) {
                    assert_eq!(client.outcome("GET /", &[]), name);
                    assert_eq!(open.exchange("POST /", &[], b"order").unwrap().outcome(), name);
                }
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
        let _stop = SetOnDrop(&is_done);
        let wait_for_requests = || {
            let expected = rounds.load(Ordering::Relaxed) + REQUESTS_AFTER_EVENT;
            within(LIMIT, "more requests", || {
                assert!(!load.is_finished(), "a request has failed");
                (rounds.load(Ordering::Relaxed) >= expected).then_some(())
            });
        };
        wait_for_requests();
        rotate_root(&server, &mesh);
        wait_for_requests();
        for is_server in [false, true] {
            let agent = if is_server { &mut server } else { &mut mesh.agent };
            agent.process.kill();
            wait_for_requests();
            agent.restart();
            // Only an Envoy that has reconnected gets the next certificate.
            rotate_root(&server, &mesh);
            wait_for_requests();
        }
    });
    for id in ["api", "db", "web"] {
        let log = mesh.sidecar_process(id).log();
        assert!(!log.contains("rejected") && !log.contains("PRIVATE KEY"), "{id}: {log}");
    }
    assert!(![&server, &mesh.agent].iter().any(|it| it.process.log().contains("PRIVATE KEY")));
}

/// Stops the load also if the test panics.
pub(super) struct SetOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the serial number of the certificate that the Envoy of `service` presents.
fn serial_number(mesh: &Mesh, service: &str) -> Option<String> {
    let page: Value =
        serde_json::from_str(&mesh.admin_of(service).outcome("GET /certs", &[])).ok()?;
    let mut contexts = page["certificates"].as_array()?.iter();
    contexts
        .find_map(|context| context["cert_chain"][0]["serial_number"].as_str().map(String::from))
}

/// Replaces the mesh root, and waits until each Envoy has a new certificate.
fn rotate_root(server: &Agent, mesh: &Mesh) {
    let before = ["api", "db", "web"]
        .map(|service| (service, within(LIMIT, "a certificate", || serial_number(mesh, service))));
    let (path, roots) = ("/v1/connect/ca/configuration", "/v1/connect/ca/roots");
    let (mut config, old_root) =
        (server.get_json(path), server.get_json(roots)["ActiveRootID"].clone());
    config["Config"]["PrivateKey"] = KeyPair::generate().unwrap().serialize_pem().into();
    server.put(path, &config.to_string());
    assert_ne!(server.get_json(roots)["ActiveRootID"], old_root);
    for (service, old) in before {
        within(LIMIT, &format!("the new certificate of {service}"), || {
            serial_number(mesh, service).filter(|serial| *serial != old)
        });
    }
}
